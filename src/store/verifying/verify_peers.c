/* Verifying this node's set against the replicas. Two replicas that have seen the same writes must have the same
 * documents. If the sums of a range differ all the same, there is damage: a row was lost, or came back, while a node
 * was down, and the node loaded what was there. The contexts do not show that, so no session would ever mend it.
 *
 * The first attempt needs a moment at which both contexts are equal. Under steady writes there is none, so the second
 * attempt is *bounded*: both sides consider only the records of one fixed context, the bound, which both have seen.
 * Later writes can only remove such records, and they do that at different times on the two sides. Therefore:
 *
 *   1. A range whose sums are equal once has no damage. The sums are repeated while they clear further ranges.
 *   2. The remaining ranges are listed.
 *   3. The bound is raised to everything that either side has seen by then, and those ranges are listed again. Any
 *      write that explained a difference has now reached both sides, so a difference in both lists is no delay. */

#include "store/documents/keyspace.h"
#include "store/sharding/shards.h"
#include "store/store.h"
#include "store/syncing/wait.h"
#include "store/verifying/verify.h"

#include <stdlib.h>

#define TRIES_MAX         5u  /* A busy comparison, or a step of a bounded one, is tried this often. */
#define SUM_ROUNDS_MAX    64u /* A bounded comparison repeats its sums at most this often. */
#define RECORDS_PER_RANGE 64u /* about, in the finest */
#define SENT_TIMEOUT_MS   1000u
#define RANGES            (1u << CAKE__COMPARE_BITS)

/* One side of a comparison. */
typedef struct {
    cake__verifying_t *verifying;
    uint16_t node_id; /* This is the other side. */
    uint32_t bits, index;
    cake_ranges_t *ranges;
    cake__range_list_t list;
    uint64_t context_hash;
    uint64_t *sums;
    bool is_exact;
    /* Documents that differ. They are healed only once all have been found: healing is a write, and changes the
     * contexts. */
    cake__differences_t differences;
    cake__buf_t bound;         /* This is the encoding of differences.seen. It is empty unless that is a bound. */
    cake__buf_t their_context; /* The other side had this encoded context at the end of its last bounded list. */
    cake_hlc_t last_wipe;      /* See cake__has_applied. */
    bool is_partial;           /* A limit has kept some differing ranges from being listed. */
    bool is_clear[RANGES];     /* These ranges have no damage. */
} ours_t;

static const cake__context_t *bound_of(const ours_t *ours)
{
    return ours->bound.len > 0 ? &ours->differences.seen : NULL;
}

/* ---- this node's set: on the loop ---------------------------------------------------------------------------------*/

static int begin_sums(void *arg)
{
    ours_t *ours = arg;
    cake_orswot_t *set = ours->verifying->keyspace->set;
    ours->bits = bound_of(ours) != NULL ? CAKE__COMPARE_BITS : 0;
    while (ours->bits < CAKE__COMPARE_BITS && cake_orswot_live(set) >> ours->bits > RECORDS_PER_RANGE)
        ours->bits += CAKE_RANGE_BITS_STEP;
    return cake__ranges_new_within(set, ours->bits, bound_of(ours), &ours->ranges);
}

static int step_sums(void *arg)
{
    ours_t *ours = arg;
    return cake_ranges_step(ours->ranges);
}

static int end_sums(void *arg)
{
    ours_t *ours = arg;
    const cake_alloc_t *alloc = ours->verifying->store->alloc;
    ours->is_exact = ours->ranges != NULL &&
                     (bound_of(ours) != NULL || cake__sums_are_final(ours->verifying->keyspace, ours->ranges));
    ours->context_hash = cake__context_hash(cake__keyspace_context(ours->verifying->keyspace));
    cake__free(alloc, ours->sums);
    ours->sums = ours->is_exact ? cake__malloc(alloc, sizeof(uint64_t) << ours->bits) : NULL;
    for (uint32_t i = 0; ours->sums != NULL && i >> ours->bits == 0; i++)
        ours->sums[i] = cake_ranges_fingerprint(ours->ranges, ours->bits, i, NULL);
    cake_ranges_free(ours->ranges);
    ours->ranges = NULL;
    return ours->is_exact && ours->sums == NULL ? CAKE_ENOMEM : 0;
}

static int sum_ours(ours_t *ours)
{
    cake_env_t *env = ours->verifying->store->env;
    int more = cake__run_on_loop(env, begin_sums, ours);
    for (int err = more; err == 0;) {
        more = cake__run_on_loop(env, step_sums, ours);
        err = more > 0 ? 0 : 1;
    }
    int err = cake__run_on_loop(env, end_sums, ours);
    return more < 0 ? more : err;
}

static int begin_list(void *arg)
{
    ours_t *ours = arg;
    cake__held_t *keyspace = ours->verifying->keyspace;
    if (bound_of(ours) != NULL && !cake__has_applied(keyspace, bound_of(ours), &ours->last_wipe))
        return CAKE_EBUSY;
    return cake__range_list_init(&ours->list, keyspace, bound_of(ours), ours->bits, ours->index);
}

static int step_list(void *arg)
{
    ours_t *ours = arg;
    int more = cake__range_list_step(&ours->list);
    const cake__context_t *context = cake__keyspace_context(ours->verifying->keyspace);
    if (more == 0)
        ours->context_hash = cake__context_hash(context);
    cake__context_t *seen = &ours->differences.seen;
    return more == 0 && bound_of(ours) == NULL && cake__context_is_empty(seen) ? cake__context_copy(seen, context)
                                                                               : more;
}

static int end_list(void *arg)
{
    cake__range_list_free(arg);
    return 0;
}

/* Sets the bound to everything that this node has seen, and that the other side had seen in its last list. */
static int raise_bound(void *arg)
{
    ours_t *ours = arg;
    cake__context_t *seen = &ours->differences.seen, theirs;
    cake__reader_t reader = cake__reader(ours->their_context.data, ours->their_context.len);
    cake__context_init(&theirs, seen->alloc);
    int err = cake__context_copy(seen, cake__keyspace_context(ours->verifying->keyspace));
    if (err == 0 && ours->their_context.len > 0 && (err = cake__context_decode(&theirs, &reader)) == 0)
        err = cake__context_join(seen, &theirs);
    cake__context_free(&theirs);
    ours->last_wipe = UINT64_MAX;
    cake__buf_free(&ours->bound);
    cake__context_encode(seen, &ours->bound);
    return err != 0 ? err : ours->bound.err;
}

static int forget_seen(void *arg)
{
    cake__context_free(arg);
    return 0;
}

static int list_ours(ours_t *ours)
{
    cake_env_t *env = ours->verifying->store->env;
    int err = cake__run_on_loop(env, begin_list, ours), more = 1;
    while (err == 0 && more > 0) {
        more = cake__run_on_loop(env, step_list, ours);
        err = more < 0 ? more : 0;
    }
    if (err == 0 && ours->list.count > 1)
        cake__sort(ours->list.records, ours->list.count, sizeof *ours->list.records, cake__by_id);
    return err;
}

/* ---- one range ----------------------------------------------------------------------------------------------------*/

static int read_list(cake__compare_answer_t *answer, const cake_alloc_t *alloc, uint64_t *context_hash,
                     cake_record_t **records, size_t *count)
{
    cake__reader_t *reader = &answer->reader;
    *context_hash = cake__get_u64(reader);
    uint64_t claimed = cake__get_varint(reader);
    if (reader->err != 0 || claimed > cake__reader_left(reader) / 33) /* bytes that a record takes at least */
        return CAKE_EPARSE;
    *records = cake__calloc(alloc, (size_t)claimed, sizeof **records);
    if (*records == NULL)
        return CAKE_ENOMEM;
    for (*count = 0; *count < claimed && reader->err == 0; *count += 1) {
        cake_record_t *record = &(*records)[*count];
        const uint8_t *id = cake__get_bytes(reader, sizeof record->id.bytes);
        if (id != NULL)
            memcpy(record->id.bytes, id, sizeof record->id.bytes);
        record->hlc = cake__get_u64(reader);
        record->dot.actor = cake__get_u64(reader);
        record->dot.seq = cake__get_varint(reader);
    }
    if (*count > 1)
        cake__sort(*records, *count, sizeof **records, cake__by_id);
    return reader->err == 0 ? 0 : CAKE_EPARSE;
}

/* Only a bounded list is followed by a context. */
static int read_list_end(ours_t *ours, cake__reader_t *reader)
{
    const size_t len = cake__reader_left(reader);
    if ((len > 0) != (bound_of(ours) != NULL))
        return CAKE_EPARSE;
    cake__buf_free(&ours->their_context);
    cake__put_bytes(&ours->their_context, cake__get_bytes(reader, len), len);
    return ours->their_context.err;
}

static int compare_lists(ours_t *ours, const cake_record_t *theirs, size_t count)
{
    const cake__range_list_t *list = &ours->list;
    size_t i = 0, k = 0;
    int err = 0;
    while (err == 0 && (i < list->count || k < count)) {
        int order = i == list->count ? 1 : k == count ? -1 : cake__by_id(&list->records[i], &theirs[k]);
        const cake__difference_t difference = {.id = order <= 0 ? list->records[i].id : theirs[k].id,
                                               .live = {order <= 0 ? list->records[i].dot : (cake_dot_t){0},
                                                        order >= 0 ? theirs[k].dot : (cake_dot_t){0}}};
        if (order != 0 || !cake__dot_equal(list->records[i].dot, theirs[k].dot))
            err = cake__differences_add(&ours->differences, &difference);
        i += order <= 0;
        k += order >= 0;
    }
    return err;
}

/* CAKE_EBUSY: one of both was written to since the sums, or has not applied the bound. */
static int compare_range(ours_t *ours)
{
    cake__verifying_t *verifying = ours->verifying;
    const cake_alloc_t *alloc = verifying->store->alloc;
    cake__compare_answer_t answer = {0};
    cake_record_t *theirs = NULL;
    uint64_t summed_hash = ours->context_hash, their_hash = 0;
    size_t count = 0;
    cake__buf_t request;
    cake__buf_init(&request, alloc);
    cake__compare_put_head(&request, verifying->keyspace->name, CAKE__COMPARE_LIST, ours->bits);
    cake__put_u32(&request, ours->index);
    cake__put_bytes(&request, ours->bound.data, ours->bound.len);
    int err = list_ours(ours);
    if (err == 0)
        err = cake__compare_ask(verifying->store, ours->node_id, &request, &answer);
    if (err == 0)
        err = read_list(&answer, alloc, &their_hash, &theirs, &count);
    if (err == 0)
        err = read_list_end(ours, &answer.reader);
    if (err == 0 && bound_of(ours) == NULL && (their_hash != summed_hash || ours->context_hash != summed_hash))
        err = CAKE_EBUSY;
    if (err == 0)
        err = compare_lists(ours, theirs, count);
    cake__buf_free(&request);
    cake__free(alloc, theirs);
    cake__compare_end(&answer);
    (void)cake__run_on_loop(verifying->store->env, end_list, &ours->list);
    return err;
}

/* ---- one replica --------------------------------------------------------------------------------------------------*/

/* CAKE_EBUSY: the contexts are not equal now, or the other side lacks a part of the bound. */
static int sum_both(ours_t *ours, cake__compare_answer_t *answer)
{
    cake__verifying_t *verifying = ours->verifying;
    cake__buf_t request;
    int err = sum_ours(ours);
    cake__buf_init(&request, verifying->store->alloc);
    cake__compare_put_head(&request, verifying->keyspace->name, CAKE__COMPARE_SUMS, ours->bits);
    cake__put_bytes(&request, ours->bound.data, ours->bound.len);
    if (err == 0)
        err = ours->is_exact ? cake__compare_ask(verifying->store, ours->node_id, &request, answer) : CAKE_EBUSY;
    cake__buf_free(&request);
    if (err != 0)
        return err;
    if (cake__get_u64(&answer->reader) != ours->context_hash && bound_of(ours) == NULL)
        return CAKE_EBUSY;
    return cake__reader_left(&answer->reader) == sizeof(uint64_t) << ours->bits ? 0 : CAKE_EPARSE;
}

static int compare_exactly(ours_t *ours)
{
    cake__compare_answer_t answer = {0};
    uint32_t looked_into = 0;
    int err = sum_both(ours, &answer);
    uint64_t hash = ours->context_hash;
    for (ours->index = 0; err == 0 && ours->index >> ours->bits == 0; ours->index++) {
        if (cake__get_u64(&answer.reader) == ours->sums[ours->index])
            continue;
        if (looked_into++ == CAKE__COMPARE_RANGES)
            break;
        err = compare_range(ours);
        ours->context_hash = hash;
    }
    ours->is_partial = looked_into > CAKE__COMPARE_RANGES;
    if (err == 0)
        ours->verifying->report->ranges_different += looked_into;
    cake__compare_end(&answer);
    return err;
}

/* ---- The bounded comparison -------------------------------------------------------------------------------------- */

static bool is_worth_a_try(int err)
{
    return err == CAKE_EBUSY || err == CAKE_ENOTFOUND; /* it has not got the keyspace yet */
}

/* Returns CAKE_ECLOSED or 0, because the next comparison finds out whether the wait has helped. */
static int exchange_writes(const cake__verifying_t *verifying, uint16_t node_id)
{
    int err = cake__wait_sent(verifying->store, SENT_TIMEOUT_MS);
    if (err != CAKE_ECLOSED) /* cake__sync_once does not wait for shards. */
        err =
            verifying->shard != NULL ? cake__sync_shard(verifying->shard, node_id) : cake__sync_once(verifying->store);
    return err == CAKE_ECLOSED ? err : 0;
}

static int run_step(ours_t *ours, int (*step)(ours_t *ours))
{
    int err = step(ours);
    for (uint32_t tries = 1; is_worth_a_try(err) && tries < TRIES_MAX; tries++) {
        err = exchange_writes(ours->verifying, ours->node_id);
        err = err != 0 ? err : step(ours);
    }
    return err;
}

static int clear_equal_ranges(ours_t *ours)
{
    cake__compare_answer_t answer = {0};
    const int err = sum_both(ours, &answer);
    for (uint32_t i = 0; err == 0 && i < RANGES; i++)
        ours->is_clear[i] |= cake__get_u64(&answer.reader) == ours->sums[i];
    cake__compare_end(&answer);
    return err;
}

static uint32_t count_unclear(const ours_t *ours)
{
    uint32_t count = 0;
    for (uint32_t i = 0; i < RANGES; i++)
        count += !ours->is_clear[i];
    return count;
}

static int clear_by_sums(ours_t *ours)
{
    int err = 0;
    for (uint32_t round = 0, before = RANGES + 1; err == 0 && round < SUM_ROUNDS_MAX; round++) {
        const uint32_t unclear = count_unclear(ours);
        if (unclear == 0 || unclear == before)
            break;
        before = unclear;
        err = run_step(ours, clear_equal_ranges);
    }
    return err;
}

/* Lists the first ranges that are not clear, and clears those without a difference. */
static int list_unclear(ours_t *ours, uint32_t count)
{
    int err = 0;
    for (ours->index = 0; err == 0 && count > 0 && ours->index < RANGES; ours->index++) {
        const size_t before = ours->differences.count;
        if (ours->is_clear[ours->index])
            continue;
        err = run_step(ours, compare_range);
        ours->is_clear[ours->index] = ours->differences.count == before && before < CAKE__DIFFERENCES_MAX;
        count--;
    }
    return err;
}

static int by_difference_id(const void *a, const void *b)
{
    return memcmp(&((const cake__difference_t *)a)->id, &((const cake__difference_t *)b)->id, sizeof(cake_id_t));
}

static void keep_repeated(cake__differences_t *differences, cake__difference_t *earlier, size_t earlier_count)
{
    size_t kept = 0;
    cake__sort(earlier, earlier_count, sizeof *earlier, by_difference_id);
    for (size_t i = 0; i < differences->count; i++) {
        const cake__difference_t *now = &differences->items[i];
        const cake__difference_t *then = bsearch(now, earlier, earlier_count, sizeof *earlier, by_difference_id);
        if (then != NULL && cake__dot_equal(now->live[0], then->live[0]) &&
            cake__dot_equal(now->live[1], then->live[1]))
            differences->items[kept++] = *now;
    }
    differences->count = kept;
}

static int list_twice(ours_t *ours)
{
    cake__differences_t *differences = &ours->differences;
    const uint32_t unclear = count_unclear(ours);
    const uint32_t unlisted = unclear > CAKE__COMPARE_RANGES ? unclear - CAKE__COMPARE_RANGES : 0;
    ours->is_partial = unlisted > 0;
    int err = list_unclear(ours, unclear - unlisted);
    if (err != 0 || differences->count == 0)
        return err;
    cake__difference_t *earlier = differences->items;
    const size_t earlier_count = differences->count;
    differences->items = NULL;
    differences->count = differences->capacity = 0;
    err = cake__run_on_loop(ours->verifying->store->env, raise_bound, ours);
    if (err == 0)
        err = list_unclear(ours, count_unclear(ours) - unlisted);
    keep_repeated(differences, earlier, earlier_count);
    cake__free(ours->verifying->store->alloc, earlier);
    return err;
}

/* Returns CAKE_EPARSE if the other side is too old to know bounds. */
static int compare_within_bound(ours_t *ours)
{
    int err = cake__run_on_loop(ours->verifying->store->env, raise_bound, ours);
    for (uint32_t tries = 0; err == 0 && ours->differences.count == 0 && count_unclear(ours) > 0; tries++) {
        err = tries == TRIES_MAX ? CAKE_EBUSY : clear_by_sums(ours);
        err = err != 0 ? err : list_twice(ours);
    }
    if (err == 0)
        ours->verifying->report->ranges_different += cake__min_u64(count_unclear(ours), CAKE__COMPARE_RANGES);
    return err;
}

/* ---- All replicas ------------------------------------------------------------------------------------------------ */

static int compare_with(cake__verifying_t *verifying, uint16_t node_id, int (*compare)(ours_t *ours))
{
    const cake_alloc_t *alloc = verifying->store->alloc;
    ours_t ours = {verifying, node_id, .differences.verifying = verifying, .bound.alloc = alloc,
                   .their_context.alloc = alloc};
    cake__context_init(&ours.differences.seen, alloc);
    int err = compare(&ours);
    if (err == 0)
        err = cake__differences_report(&ours.differences, node_id);
    if (err == 0 && (ours.is_partial || ours.differences.count == CAKE__DIFFERENCES_MAX))
        err = CAKE_ETOOBIG;
    (void)cake__run_on_loop(verifying->store->env, forget_seen, &ours.differences.seen);
    cake__free(alloc, ours.sums);
    cake__free(alloc, ours.differences.items);
    cake__buf_free(&ours.bound);
    cake__buf_free(&ours.their_context);
    return err;
}

static int verify_peer(cake__verifying_t *verifying, uint16_t node_id)
{
    int err = compare_with(verifying, node_id, compare_exactly);
    if (!is_worth_a_try(err) || (err = compare_with(verifying, node_id, compare_within_bound)) != CAKE_EPARSE)
        return err;
    err = CAKE_EBUSY; /* With version 0.4.0 and earlier, only a gap between the writes helps. */
    for (uint32_t tries = 1; is_worth_a_try(err) && tries < TRIES_MAX; tries++) {
        err = exchange_writes(verifying, node_id);
        err = err != 0 ? err : compare_with(verifying, node_id, compare_exactly);
    }
    return err;
}

int cake__verify_peers(cake__verifying_t *verifying)
{
    verifying->renewed = (cake_dot_t){0};
    for (size_t i = 0; i < verifying->peer_count; i++) {
        int err = verify_peer(verifying, verifying->peers[i]);
        if (err == CAKE_ENOTFOUND && verifying->shard == NULL &&
            cake__context_is_empty(cake__keyspace_context(verifying->keyspace)))
            err = 0; /* A watch or a deletion has left an empty keyspace in the memory of this node only. */
        if (err == CAKE_ECLOSED || err == CAKE_ENOMEM)
            return err;
        err = err != 0 ? err : verifying->values_errs[i];
        verifying->values_errs[i] = 0;
        verifying->report->not_compared += err != 0;
        if (err != 0)
            cake__log(verifying->store->log, CAKE_LOG_WARN,
                      "verify: the comparison of keyspace %s with node %u is incomplete: %s",
                      verifying->shard != NULL ? verifying->shard->keyspace->definition.name
                                               : verifying->keyspace->name,
                      verifying->peers[i],
                      err == CAKE_ETOOBIG ? "it has too many differences for one run" : cake_strerror(err));
    }
    return 0;
}
