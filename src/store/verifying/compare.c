/* Comparing sets and rows with another node.
 *
 *   request  hail, keyspace string, kind u8, bits u8, then by kind
 *     SUMS     bound?                      answer  hail, hash of the context u64, a sum u64 per range of `bits`
 *     LIST     index u32, bound?           answer  hail, hash of the context u64, count varint,
 *                                                  (id, hlc u64, actor u64, seq varint)..., context if bounded
 *     ROW      id                          answer  hail, (actor u64, operation)? where there is a row, live or dead;
 *                                                  CAKE_EBUSY while a wipe may have to take it
 *     VALUES   id...                       answer  hail, (version u64, value u64) for the first ids (values.h)
 *
 * A bound is a context (verify_peers.c). Version 0.4.0 rejects a request that has one. VALUES requires version 0.6.0.
 *
 * Sets are walked through in pieces, each in a turn of the loop of its own. */
#include "store/documents/expiry.h"
#include "store/documents/keyspace.h"
#include "store/documents/wipe.h"
#include "store/reading/read.h"
#include "store/sharding/shards.h"
#include "store/store.h"
#include "store/verifying/values.h"
#include "store/verifying/verify.h"
#include "store/wire/wire.h"

#define COMPARE_TIMEOUT_MS 60000u
#define BOUND_POLL_MS      20u
#define BOUND_POLLS_MAX    100u /* A request waits this many times for the writes of its bound. */
#define NEXTS_PER_STEP     16u  /* of cake_ranges_next: about half a millisecond */

/* A wipe takes its documents a part at a time. Another node may be done, and have dropped the wipe: there nothing would
 * tell that what is still here is no damage. */
bool cake__sums_are_final(const cake__held_t *keyspace, const cake_ranges_t *ranges)
{
    return cake_ranges_are_exact(ranges) && !cake__wipes_are_taking(keyspace, UINT64_MAX);
}

bool cake__has_applied(const cake__held_t *keyspace, const cake__context_t *bound, cake_hlc_t *last_wipe)
{
    if (!cake__context_covers(cake__keyspace_context(keyspace), bound))
        return false;
    *last_wipe = cake__min_u64(*last_wipe, cake__wipes_latest(keyspace));
    return !cake__wipes_are_taking(keyspace, *last_wipe);
}

bool cake__wipe_may_have_passed(const cake__held_t *keyspace, cake_slice_t key, uint64_t epoch)
{
    return keyspace->has_wipes && cake__may_be_collected(key) && cake__orswot_epoch(keyspace->set) != epoch;
}

bool cake__compare_is_gone(const cake_record_t *record, const cake__value_t *value)
{
    return record->is_tombstone || cake__value_expires_ms(value) == CAKE__GONE_MS;
}

/* ---- lists --------------------------------------------------------------------------------------------------------*/

int cake__range_list_init(cake__range_list_t *list, cake__held_t *keyspace, const cake__context_t *bound, uint32_t bits,
                          uint32_t index)
{
    *list = (cake__range_list_t){.alloc = keyspace->store->alloc};
    int err = cake__ranges_new_within(keyspace->set, bits, bound, &list->ranges);
    if (err == 0)
        cake_ranges_seek(list->ranges, bits, index);
    return err;
}

static int reserve(cake__range_list_t *list)
{
    if (list->count + CAKE_RANGES_PART <= list->capacity)
        return 0;
    if (list->count >= CAKE__COMPARE_RECORDS)
        return CAKE_ETOOBIG;
    size_t capacity = list->capacity * 2 + CAKE_RANGES_PART;
    cake_record_t *records = cake__realloc(list->alloc, list->records, capacity * sizeof *records);
    if (records == NULL)
        return CAKE_ENOMEM;
    list->records = records;
    list->capacity = capacity;
    return 0;
}

int cake__range_list_step(cake__range_list_t *list)
{
    for (unsigned i = 0; i < NEXTS_PER_STEP; i++) {
        size_t count;
        int err = reserve(list);
        if (err != 0)
            return err;
        if (cake_ranges_next(list->ranges, list->records + list->count, &count) == 0)
            return 0;
        list->count += count;
    }
    return 1;
}

void cake__range_list_free(cake__range_list_t *list)
{
    if (list->alloc == NULL)
        return;
    cake_ranges_free(list->ranges);
    cake__free(list->alloc, list->records);
    list->ranges = NULL;
    list->records = NULL;
}

/* ---- asking: any thread but the loop ------------------------------------------------------------------------------*/

void cake__compare_put_head(cake__buf_t *out, const char *keyspace, cake__compare_kind_t kind, uint32_t bits)
{
    cake__put_string(out, cake__slice_str(keyspace));
    cake__put_u8(out, (uint8_t)kind);
    cake__put_u8(out, (uint8_t)bits);
}

typedef struct {
    cake_store_t *store;
    uint16_t node_id;
    cake_slice_t request;
    cake_gate_t gate;
    cake__compare_answer_t *out;
    int err;
} asking_t;

/* CAKE_ECLOSED from a peer means that the peer closes or has left, not that this store does. */
static int own_view(const cake_store_t *store, int err)
{
    return err == CAKE_ECLOSED && !cake__store_is_stopping(store) ? CAKE_EUNAVAILABLE : err;
}

static void on_answered(cake_reply_t *reply, void *arg)
{
    asking_t *asking = arg;
    cake__hail_t hail;
    asking->out->reply = reply;
    int err = cake__open_answer(asking->store, asking->node_id, reply, &asking->out->reader, &hail);
    asking->err = own_view(asking->store, err);
    asking->store->env->ops->gate_open(asking->store->env, &asking->gate);
}

static int begin_asking(void *arg)
{
    asking_t *asking = arg;
    cake__buf_t head;
    cake__buf_init(&head, asking->store->alloc);
    cake__put_hail(asking->store, &head);
    const cake_slice_t parts[] = {cake__buf_slice(&head), asking->request};
    int err = head.err;
    if (err == 0)
        err = cake__store_call(asking->store, asking->node_id, "compare", parts, CAKE_COUNT_OF(parts),
                               COMPARE_TIMEOUT_MS, on_answered, asking);
    cake__buf_free(&head);
    return own_view(asking->store, err);
}

int cake__compare_ask(cake_store_t *store, uint16_t node_id, const cake__buf_t *request, cake__compare_answer_t *out)
{
    asking_t asking = {.store = store, .node_id = node_id, .request = cake__buf_slice(request), .out = out};
    *out = (cake__compare_answer_t){0};
    if (request->err != 0)
        return request->err;
    int err = cake__run_and_wait(store->env, begin_asking, &asking, &asking.gate);
    if (err == 0)
        err = asking.err;
    if (err != 0)
        cake__compare_end(out);
    return err;
}

bool cake__compare_get_row(cake__compare_answer_t *comparison, cake__compared_row_t *out)
{
    if (cake__reader_left(&comparison->reader) == 0)
        return false;
    uint64_t actor = cake__get_u64(&comparison->reader);
    cake__get_operation(&comparison->reader, actor, &out->record, &out->value);
    return cake__reader_done(&comparison->reader);
}

void cake__compare_end(cake__compare_answer_t *comparison)
{
    cake_reply_free(comparison->reply);
    comparison->reply = NULL;
}

/* ---- answering ----------------------------------------------------------------------------------------------------*/

/* A request that is being answered. The store outlives it, since stopping waits until every call is answered. */
typedef struct {
    cake_store_t *store;
    cake_rpc_call_t *call;
    cake__held_t *keyspace;
    cake__store_shard_t *shard; /* The shard is pinned, unless it is NULL. */
    cake__compare_kind_t kind;
    uint32_t bits, index;
    bool is_bounded;
    cake__context_t bound;
    cake_hlc_t last_wipe;
    uint32_t polls;
    cake__range_list_t list;
    cake_timer_t timer;
    cake_work_t work;
    cake_id_t id;
    cake_record_t record;  /* of its row */
    cake__wipe_key_t live; /* its key, unless it is gone */
    uint64_t epoch;        /* of the set, before the row was read */
    cake__digests_t *digests;
    int err;
    cake__buf_t out;
} answering_t;

static void end_answering(void *arg)
{
    answering_t *answering = arg;
    cake_store_t *store = answering->store;
    if (answering->err == 0)
        answering->err = answering->out.err;
    if (answering->err == 0)
        cake_rpc_reply(answering->call, answering->out.data, answering->out.len);
    else
        cake_rpc_fail(answering->call, answering->err, NULL);
    cake__range_list_free(&answering->list);
    cake__context_free(&answering->bound);
    if (answering->shard != NULL)
        cake__shard_unpin(answering->shard);
    cake__buf_free(&answering->out);
    cake__free(store->alloc, answering->digests);
    cake__free(store->alloc, answering);
}

static void put_sums(answering_t *answering)
{
    cake__put_u64(&answering->out, cake__context_hash(cake__keyspace_context(answering->keyspace)));
    if (!answering->is_bounded && !cake__sums_are_final(answering->keyspace, answering->list.ranges))
        answering->err = CAKE_EBUSY;
    for (uint32_t i = 0; i >> answering->bits == 0; i++)
        cake__put_u64(&answering->out, cake_ranges_fingerprint(answering->list.ranges, answering->bits, i, NULL));
}

static void put_list(answering_t *answering)
{
    const cake__range_list_t *list = &answering->list;
    cake__put_u64(&answering->out, cake__context_hash(cake__keyspace_context(answering->keyspace)));
    cake__put_varint(&answering->out, list->count);
    for (size_t i = 0; i < list->count; i++) {
        const cake_record_t *record = &list->records[i];
        cake__put_bytes(&answering->out, record->id.bytes, sizeof record->id.bytes);
        cake__put_u64(&answering->out, record->hlc);
        cake__put_u64(&answering->out, record->dot.actor);
        cake__put_varint(&answering->out, record->dot.seq);
    }
    if (answering->is_bounded)
        cake__context_encode(cake__keyspace_context(answering->keyspace), &answering->out);
}

/* Sums only clear ranges, so they need not wait for wipes. */
static bool may_begin(answering_t *answering)
{
    const cake__held_t *keyspace = answering->keyspace;
    return !answering->is_bounded || (answering->kind == CAKE__COMPARE_LIST
                                          ? cake__has_applied(keyspace, &answering->bound, &answering->last_wipe)
                                          : cake__context_covers(cake__keyspace_context(keyspace), &answering->bound));
}

/* Returns 1 if there is more to do, 0 at the end, or an error. */
static int walk_on(answering_t *answering)
{
    cake__range_list_t *list = &answering->list;
    if (list->ranges == NULL && !may_begin(answering))
        return ++answering->polls > BOUND_POLLS_MAX ? CAKE_EBUSY : 1;
    const cake__context_t *bound = answering->is_bounded ? &answering->bound : NULL;
    const int err = list->ranges != NULL
                        ? 0
                        : cake__range_list_init(list, answering->keyspace, bound, answering->bits, answering->index);
    if (err != 0)
        return err == CAKE_EINVAL ? CAKE_EPARSE : err;
    return answering->kind == CAKE__COMPARE_LIST ? cake__range_list_step(list) : cake_ranges_step(list->ranges);
}

static void on_step(void *arg)
{
    answering_t *answering = arg;
    cake_env_t *env = answering->store->env;
    bool is_list = answering->kind == CAKE__COMPARE_LIST;
    int more = cake__store_is_stopping(answering->store) ? CAKE_ECLOSED : walk_on(answering);
    if (more > 0) {
        const uint64_t pause_ms = answering->list.ranges == NULL ? BOUND_POLL_MS : 0;
        env->ops->timer_arm(env, &answering->timer, cake__deadline_ns(env, pause_ms));
        return;
    }
    answering->err = more;
    if (more == 0 && is_list)
        put_list(answering);
    else if (more == 0)
        put_sums(answering);
    end_answering(answering);
}

static int on_row(void *arg, const cake_row_t *row)
{
    answering_t *answering = arg;
    const cake__value_t value = cake__row_value(row);
    answering->record = cake__row_record(row);
    bool is_gone = cake__compare_is_gone(&answering->record, &value);
    answering->live.len = is_gone || row->key.len > sizeof answering->live.data ? 0 : row->key.len;
    if (answering->live.len > 0)
        memcpy(answering->live.data, row->key.data, row->key.len);
    return cake__put_row(&answering->out, row);
}

static void run_fetch(void *arg)
{
    answering_t *answering = arg;
    cake_storage_t *storage = answering->store->storage;
    answering->err =
        storage->ops->fetch(storage, cake__slice_str(answering->keyspace->name), &answering->id, 1, on_row, answering);
}

/* Who asks may have dropped the wipe, and would keep a row that is still to be taken here. */
static void on_fetched(void *arg)
{
    answering_t *answering = arg;
    const cake_slice_t key = cake__slice(answering->live.data, answering->live.len);
    if (answering->err == 0 && cake__wipe_takes(answering->keyspace, NULL, key, &answering->record))
        answering->err = CAKE_EBUSY;
    if (answering->err == 0 && cake__wipe_may_have_passed(answering->keyspace, key, answering->epoch))
        answering->err = CAKE_EBUSY;
    end_answering(answering);
}

static void run_digests(void *arg)
{
    answering_t *answering = arg;
    cake__digests_t *digests = answering->digests;
    digests->keyspace = answering->keyspace;
    cake__digests_read(digests);
    answering->err = digests->err;
    for (size_t i = 0; i < digests->count; i++) {
        cake__put_u64(&answering->out, digests->digests[i].version);
        cake__put_u64(&answering->out, digests->digests[i].value);
    }
}

static int read_ids(answering_t *answering, cake__reader_t *reader)
{
    const size_t count = cake__min_u64(cake__reader_left(reader) / sizeof(cake_id_t), CAKE__DIGESTS_MAX);
    if (count == 0)
        return CAKE_EPARSE;
    answering->digests = cake__malloc(answering->store->alloc, sizeof *answering->digests);
    if (answering->digests == NULL)
        return CAKE_ENOMEM;
    answering->digests->count = count;
    memcpy(answering->digests->ids, cake__get_bytes(reader, count * sizeof(cake_id_t)), count * sizeof(cake_id_t));
    return 0;
}

/* Only a voter has a complete copy of a shard. */
static int pin_copy(answering_t *answering)
{
    cake__store_shard_t *shard = answering->keyspace->shard;
    if (shard == NULL || !cake__shard_pin(shard))
        return CAKE_EUNAVAILABLE;
    answering->shard = shard;
    return 0;
}

static int read_request(answering_t *answering, cake__reader_t *reader)
{
    cake_slice_t name = cake__get_string(reader, CAKE_KEYSPACE_NAME_MAX);
    uint8_t kind = cake__get_u8(reader);
    answering->bits = cake__get_u8(reader);
    if (reader->err != 0 || kind > CAKE__COMPARE_VALUES || answering->bits > CAKE__COMPARE_BITS)
        return CAKE_EPARSE;
    answering->kind = (cake__compare_kind_t)kind;
    const uint8_t *id = kind == CAKE__COMPARE_ROW ? cake__get_bytes(reader, sizeof answering->id) : NULL;
    if (kind == CAKE__COMPARE_LIST)
        answering->index = cake__get_u32(reader);
    answering->is_bounded = kind < CAKE__COMPARE_ROW && reader->err == 0 && cake__reader_left(reader) > 0;
    int err = answering->is_bounded ? cake__context_decode(&answering->bound, reader) : 0;
    if (kind == CAKE__COMPARE_VALUES)
        err = read_ids(answering, reader);
    if (err == 0 && (!cake__reader_done(reader) || answering->bound.reference != 0))
        err = CAKE_EPARSE;
    if (err == 0 && id != NULL)
        memcpy(&answering->id, id, sizeof answering->id);
    if (err == 0)
        err = cake__keyspace_find(answering->store, name, false, &answering->keyspace);
    if (err == 0 && answering->keyspace->is_unlisted)
        err = pin_copy(answering);
    return err == CAKE_EINVAL ? CAKE_EPARSE : err;
}

void cake__handle_compare(cake_rpc_call_t *call, void *arg)
{
    cake_store_t *store = arg;
    cake__reader_t reader;
    cake__hail_t hail;
    answering_t *answering = NULL;
    int err = cake__open_request(store, call, &reader, &hail);
    if (err == 0 && (answering = cake__calloc(store->alloc, 1, sizeof *answering)) == NULL)
        err = CAKE_ENOMEM;
    if (err != 0) {
        cake_rpc_fail(call, err, NULL);
        return;
    }
    answering->store = store;
    answering->call = call;
    answering->timer = CAKE_TIMER_INIT(on_step, answering);
    answering->last_wipe = UINT64_MAX;
    cake__context_init(&answering->bound, store->alloc);
    cake__buf_init(&answering->out, store->alloc);
    answering->err = read_request(answering, &reader);
    cake__put_hail(store, &answering->out);
    if (answering->err != 0) {
        end_answering(answering);
    } else if (answering->kind == CAKE__COMPARE_VALUES) {
        answering->work = (cake_work_t){.run = run_digests, .done = end_answering, .arg = answering};
        cake__store_read(store, cake__slice_str(answering->keyspace->name), &answering->work);
    } else if (answering->kind != CAKE__COMPARE_ROW) {
        on_step(answering);
    } else {
        answering->epoch = cake__orswot_epoch(answering->keyspace->set);
        answering->work = (cake_work_t){.run = run_fetch, .done = on_fetched, .arg = answering};
        cake__store_read(store, cake__slice_str(answering->keyspace->name), &answering->work);
    }
}
