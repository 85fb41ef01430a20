/* Reading with a level. As many replicas as the level takes are asked, this node among them, and the newest answer is
 * returned. Those that answered with an older one are then sent the newest (read_repair.c).
 *
 * A node that has not joined neither makes such reads nor answers them: it may have little, or what others have deleted
 * and purged since it was here.
 *
 * If a replica fails, or takes a quarter of the time-out, another one is asked in its place, as long as there are any.
 *
 * A read whose time is over before the disk comes to it is left out, here and by those that were asked.
 *
 * If a replica that answers knows other replicas than this node does, those that were asked may be no majority. Once
 * both know the same (registry.c), the read asks again, as many as it then takes; until then others, if there are any.
 *
 * Answers may be of different moments. A document that one replica still had, before it heard of a delete, is gone if
 * another has dropped the tombstone since and answers that it knows nothing. Tombstones are dropped only once all have
 * seen them, this node too: if it doubts the newest answer, it asks all again.
 *
 * If the keyspace was dropped (clearing.h), the drop answers for all that is older. So it also reaches the replicas
 * that have not heard of it, as the newest answer does.
 *
 * A read of a shard asks its members instead (common/replica_set.h), and starts again if the layout changes.
 *
 *   read    hail, keyspace string, key string        answer  hail, is_known u8, (actor u64, operation)?
 *           A barrier (barrier.h) has an empty key, and its answer has a causal context in place of the operation.
 *           For a shard, both end with the version of the sender's plan as a varint. */
#include "crdt/clearing.h"
#include "node/identity.h"
#include "node/level.h"
#include "store/common/router.h"
#include "store/documents/clearing.h"
#include "store/documents/expiry.h"
#include "store/documents/keyspace.h"
#include "store/documents/lane.h"
#include "store/documents/stamps.h"
#include "store/documents/task.h"
#include "store/reading/barrier.h"
#include "store/reading/read.h"
#include "store/reading/read_at.h"
#include "store/replicas/features.h"
#include "store/replicas/join.h"
#include "store/replicas/peers.h"
#include "store/replicas/settle.h"
#include "store/store.h"
#include "store/wire/wire.h"

#define AGAIN_MS   20u
#define SLOW_PARTS 4u /* in the time-out: who has not answered after one of them may never do so */
/* A reply to a barrier needs no disk, so asking further replicas early is cheap. */
#define BARRIER_SLOW_MS 10u

typedef struct {
    cake__read_at_t *read;
    size_t index;
    uint32_t round;
} ask_t;

static cake_slice_t key_of(const cake__read_at_t *read)
{
    return cake__slice(read->names + read->keyspace_len, read->key_len);
}

static void free_best(const cake__read_at_t *read)
{
    cake__free(read->store->alloc, (void *)(uintptr_t)read->best.value.value.data);
}

/* ---- the newest answer --------------------------------------------------------------------------------------------*/

static int take_answer(cake__read_at_t *read, size_t index, const cake_record_t *record, const cake__value_t *value)
{
    struct asked *asked = &read->asked[index];
    if (record != NULL && (!read->best.is_known || cake__beats(record, &read->best.record))) {
        void *copy = cake__memdup(read->store->alloc, value->value.data, value->value.len);
        if (copy == NULL)
            return CAKE_ENOMEM; /* then this is no answer: an older one must not stand for it */
        free_best(read);
        const cake__value_t best = {.key = cake__id_clears(&record->id) ? cake__clearing_key() : key_of(read),
                                    .value = cake__slice(copy, value->value.len),
                                    .expires = value->expires};
        read->best = (cake__newest_t){*record, best, asked->node_id, true};
    }
    asked->has_answered = true;
    asked->has_nothing = record == NULL || cake__id_clears(&record->id);
    asked->dot = record == NULL ? (cake_dot_t){0} : record->dot;
    if (index > 0)
        cake__tally_add(&read->tally, asked->place);
    read->responses++;
    return 0;
}

/* ---- the end ------------------------------------------------------------------------------------------------------*/

void cake__read_at_release(cake__read_at_t *read)
{
    cake_store_t *store = read->store;
    if (--read->running > 0)
        return;
    CAKE_ASSERT(read->is_over);
    free_best(read);
    cake__free(store->alloc, read->asked);
    cake__tally_free(&read->tally, store->alloc);
    __atomic_fetch_sub(&store->reading->bytes, read->size, __ATOMIC_RELAXED);
    cake__free(store->alloc, read);
    store->lanes->reads_running--;
    cake__store_check_stopped(store);
}

static void report(const cake__read_at_t *read, cake_result_t *result)
{
    char text[CAKE__SHARD_TEXT_MAX];
    if (result->err != 0 && result->err != CAKE_ENOTFOUND && read->quorum->explain != NULL)
        read->quorum->explain(read, result, text);
    else if (result->err != 0 && cake__read_at_is_barrier(read))
        cake__barrier_explain(read, result, text);
    read->done(result, read->arg);
}

void cake__read_at_finish(cake__read_at_t *read, int err)
{
    cake_store_t *store = read->store;
    cake_doc_t *doc = NULL;
    bool is_known = !read->is_reading && read->best.is_known;
    uint32_t responses = read->is_reading ? 0 : read->responses;
    if (read->is_over)
        return;
    __atomic_store_n(&read->is_over, true, __ATOMIC_RELAXED);
    store->env->ops->timer_cancel(store->env, &read->timer);
    store->env->ops->timer_cancel(store->env, &read->slow_timer);
    bool is_live =
        is_known && !read->best.record.is_tombstone && !cake__is_over(store, cake__value_expires_ms(&read->best.value));
    if (err == 0 && !is_live && !cake__read_at_is_barrier(read))
        err = read->lacks_data ? CAKE_ENOTJOINED : CAKE_ENOTFOUND;
    if (err == 0 && is_live) {
        doc = cake__value_doc(store->alloc, &read->best.record, &read->best.value);
        err = doc == NULL ? CAKE_ENOMEM : 0;
    }
    cake_result_t result = {.err = err,
                            .timestamp = is_known ? cake__version_hlc(&read->best.record) : 0,
                            .responses = responses,
                            .required = read->required,
                            .live = responses,
                            .timeout_ms = store->options.timeout_ms,
                            .docs = &doc,
                            .doc_count = 1,
                            .message = cake_strerror(err)};
    report(read, &result);
    if (is_known && !cake__store_is_stopping(store))
        cake__read_repair(read);
    cake__read_at_release(read);
}

/* ---- who has answered ---------------------------------------------------------------------------------------------*/

/* Whether the newest answer is a document of which another replica knows nothing. That one has not got it yet, or has
 * dropped its tombstone. */
bool cake__read_at_is_contested(const cake__read_at_t *read)
{
    bool is_unknown_somewhere = false;
    for (size_t i = 0; i < read->asked_count; i++)
        is_unknown_somewhere |= read->asked[i].has_answered && read->asked[i].has_nothing;
    return read->best.is_known && !read->best.record.is_tombstone && is_unknown_somewhere;
}

/* Whether an answer counts for the level. A node outside the cluster may still have what was deleted while it was away:
 * it counts for none. */
bool cake__read_at_takes_answer(const cake__read_at_t *read, uint32_t registry, bool is_outside)
{
    return read->level == CAKE_NONE ||
           (!is_outside && cake__level_takes_answer(read->store, read->level, registry, false));
}

/* Whether the newest answer may have been deleted since it was given. */
static bool is_doubtful(const cake__read_at_t *read)
{
    const cake_store_t *store = read->store;
    const cake_record_t *best = &read->best.record;
    cake__held_t *keyspace;
    cake_record_t now;
    if (!cake__read_at_is_contested(read) ||
        cake__keyspace_find(read->store, cake__read_at_keyspace(read), false, &keyspace) != 0)
        return false;
    if (cake_orswot_get(keyspace->set, &read->id, &now) && cake__dot_equal(now.dot, best->dot))
        return false;
    return cake_orswot_will_apply(keyspace->set, cake__stamps_wall_ms(store), best, CAKE_SOURCE_EAGER) !=
           CAKE_VERDICT_NEWER;
}

void cake__read_at_ask_again(cake__read_at_t *read)
{
    read->running++;
    cake__timer_arm_ms(read->store->env, &read->again_timer, AGAIN_MS);
}

static void check_over(cake__read_at_t *read)
{
    if (read->is_over || read->again_timer.is_armed || !read->quorum->has_enough(read))
        return;
    bool is_sure =
        read->has_doubted || !is_doubtful(read); /* once is enough: what is still there then is no leftover */
    read->has_doubted |= !is_sure;
    if (is_sure && read->quorum->is_valid(read))
        cake__read_at_finish(read, read->err);
    else
        cake__read_at_ask_again(read);
}

static void on_timeout(void *arg)
{
    cake__read_at_finish(arg, CAKE_ECONSISTENCY);
}

/* ---- asking -------------------------------------------------------------------------------------------------------*/

/* Returns 0, CAKE__BARRIER_WAITS or an error. */
static int parse_answer(cake__read_at_t *read, size_t index, const cake_reply_t *reply, cake__context_t *context)
{
    cake__reader_t reader;
    cake__hail_t hail;
    cake_record_t record;
    cake__value_t value = {0};
    int err = cake__open_answer(read->store, read->asked[index].node_id, reply, &reader, &hail);
    if (err == 0) {
        read->asked[index].registry = hail.registry;
        read->asked[index].is_outside = !hail.is_joined || hail.is_alone;
        cake__peer_heard(read->store, &hail);
    }
    bool is_known = cake__get_u8(&reader) == 1;
    uint64_t actor = is_known ? cake__get_u64(&reader) : 0;
    if (is_known)
        cake__get_operation(&reader, actor, &record, &value);
    if (err == 0 && cake__read_at_is_barrier(read))
        err = is_known ? CAKE_EPARSE : cake__context_decode(context, &reader);
    if (err == 0 && read->shard != NULL)
        read->store->router->on_plan_heard(cake__peer_find(read->store, hail.node_id), cake__get_varint(&reader));
    if (err == 0 && !cake__reader_done(&reader))
        err = CAKE_EPARSE;
    if (err == 0 && is_known && !cake__stamps_take(read->store, hail.leads, record.hlc)) {
        read->is_drifted = true;
        err = CAKE_EDRIFT; /* this node could not write a newer one */
    }
    if (err == 0 && cake__read_at_is_barrier(read))
        err = cake__barrier_await(read, index, context);
    return err != 0 ? err : take_answer(read, index, is_known ? &record : NULL, &value);
}

/* This node will not answer, so another one has to. That may be one that was asked already. */
static void lose(cake__read_at_t *read, size_t index)
{
    read->asked[index].has_failed = true;
    read->quorum->replace(read, index);
}

void cake__read_at_take_context(cake__read_at_t *read, size_t index, int err)
{
    if (err == 0 && take_answer(read, index, NULL, NULL) == 0)
        check_over(read);
    else
        lose(read, index);
}

static void on_answered(cake_reply_t *reply, void *arg)
{
    ask_t *ask = arg;
    cake__read_at_t *read = ask->read;
    if (!read->is_over && read->round == ask->round) {
        read->is_early |= cake_reply_err(reply) == CAKE_ENOTJOINED;
        cake__context_t context;
        cake__context_init(&context, read->store->alloc);
        const int err = parse_answer(read, ask->index, reply, &context);
        cake__context_free(&context);
        if (err == 0)
            check_over(read);
        else if (err != CAKE__BARRIER_WAITS)
            lose(read, ask->index);
    }
    cake_reply_free(reply);
    cake__free(read->store->alloc, ask);
    cake__read_at_release(read);
}

int cake__read_at_ask(cake__read_at_t *read, size_t index)
{
    cake_store_t *store = read->store;
    ask_t *ask = cake__calloc(store->alloc, 1, sizeof *ask);
    if (ask == NULL)
        return CAKE_ENOMEM;
    *ask = (ask_t){read, index, read->round};
    cake__buf_t out;
    cake__buf_init(&out, store->alloc);
    cake__put_hail(store, &out);
    cake__put_string(&out, cake__read_at_keyspace(read));
    cake__put_string(&out, key_of(read));
    if (read->shard != NULL)
        cake__put_varint(&out, store->router->plan_version(store));
    cake_slice_t body = cake__buf_slice(&out);
    int err = out.err;
    if (err == 0)
        err = cake__store_call(store, read->asked[index].node_id, "read", &body, 1, store->options.timeout_ms,
                               on_answered, ask);
    if (err == 0)
        read->running++;
    else
        cake__free(store->alloc, ask);
    cake__buf_free(&out);
    return err;
}

struct asked *cake__read_at_find_asked(const cake__read_at_t *read, uint16_t node_id)
{
    for (size_t i = 1; i < read->asked_count; i++) {
        if (read->asked[i].node_id == node_id)
            return &read->asked[i];
    }
    return NULL;
}

void cake__read_at_watch_slow(cake__read_at_t *read)
{
    uint64_t part_ms = cake__max_u64(read->store->options.timeout_ms / SLOW_PARTS, 1);
    if (cake__read_at_is_barrier(read) && !read->is_late)
        part_ms = cake__min_u64(part_ms, BARRIER_SLOW_MS);
    cake__timer_arm_ms(read->store->env, &read->slow_timer, part_ms);
}

static void on_slow(void *arg)
{
    cake__read_at_t *read = arg;
    read->quorum->widen(read);
}

static int on_local_row(void *arg, const cake_row_t *row)
{
    cake__read_at_t *read = arg;
    const cake_record_t record = cake__row_record(row);
    const cake__value_t value = cake__row_value(row);
    return read->err = take_answer(read, 0, &record, &value);
}

static void run_local(void *arg)
{
    cake__read_at_t *read = arg;
    uint32_t before = read->responses;
    if (__atomic_load_n(&read->is_over, __ATOMIC_RELAXED))
        return;
    read->err = cake__fetch_newest(read->store, cake__read_at_keyspace(read), &read->id, on_local_row, read);
    if (read->err == 0 && read->responses == before)
        read->err = take_answer(read, 0, NULL, NULL);
}

static void ask_peers(cake__read_at_t *read)
{
    int err = read->err;
    for (size_t i = 1; err == 0 && !read->is_over && i < read->required; i++) {
        err = cake__read_at_ask(read, i);
        if (err == CAKE_ENOTFOUND) { /* a replica that this run has not met yet; that says nothing about the document */
            lose(read, i);
            err = 0;
        }
    }
    if (err != 0)
        cake__read_at_finish(read, err);
    else
        check_over(read);
    if (!read->is_over)
        cake__read_at_watch_slow(read);
}

static void on_local_read(void *arg)
{
    cake__read_at_t *read = arg;
    read->is_reading = false;
    if (!read->is_over)
        ask_peers(read);
    cake__read_at_release(read);
}

static void read_own_copy(cake__read_at_t *read)
{
    cake_store_t *store = read->store;
    read->lacks_data = store->lacks_data;
    read->is_current = cake__read_at_takes_answer(read, store->settling->registry, cake__settle_is_outside(store));
    read->is_current &= !cake__join_delays(store, read->level);
    store->env->ops->timer_cancel(store->env, &read->slow_timer); /* belongs to the loop */
    if (cake__read_at_is_barrier(read)) {
        read->err = take_answer(read, 0, NULL, NULL);
        on_local_read(read);
        return;
    }
    read->is_reading = true;
    read->work = (cake_work_t){.run = run_local, .done = on_local_read, .arg = read};
    cake__store_read(store, cake__read_at_keyspace(read), &read->work);
}

static void on_again(void *arg)
{
    cake__read_at_t *read = arg;
    cake_result_t unused;
    if (!read->is_over) {
        int err = cake__store_is_stopping(read->store) ? CAKE_ECLOSED : read->quorum->choose(read, &unused);
        if (err == 0) {
            free_best(read);
            read->best = (cake__newest_t){0}; /* it may be what others have deleted and purged */
            read->responses = 0;
            read_own_copy(read);
            return;
        }
        cake__read_at_finish(read, err);
    }
    cake__read_at_release(read);
}

static void on_posted(void *arg)
{
    cake__read_at_t *read = arg;
    cake_store_t *store = read->store;
    cake_result_t result = {0};
    store->lanes->reads_running++;
    cake__store_leave(store);
    read->running = 1;
    int err = cake__store_is_stopping(store) ? CAKE_ECLOSED : 0;
    if (err == 0 && cake__identity_is_stopped(store->node) && read->level != CAKE_NONE)
        err = CAKE_EUNAVAILABLE; /* The stopped nodes may form a quorum, but the cluster continues without them. */
    if (err == 0 && !store->is_joined && read->level != CAKE_NONE)
        err = CAKE_ENOTJOINED;
    if (err == 0 && cake__read_at_is_barrier(read) && !cake__replicas_may_be_asked(store, CAKE__FEATURE_READ_BARRIERS))
        err = CAKE_EVERSION;
    const cake_slice_t name = cake__read_at_keyspace(read);
    const cake__held_t *copy = cake__is_shard_keyspace(name) ? cake__keyspace_get(store, name) : NULL;
    read->shard = copy != NULL ? copy->shard : NULL;
    read->quorum = (copy != NULL ? copy->replica_set : store->all_nodes)->read;
    if (err == 0 && cake__router_find(store, name) != NULL)
        err = CAKE_ENOTJOINED; /* The node has learned the plan since the call began. */
    if (err == 0)
        err = read->quorum->choose(read, &result);
    if (err != 0) {
        result.err = err;
        result.message = err == CAKE_EUNAVAILABLE ? cake__sync_quorum_failure(err) : cake_strerror(err);
        read->is_over = true;
        report(read, &result);
        cake__read_at_release(read);
        return;
    }
    read->running++; /* The timers use the read until cake__read_at_finish. */
    cake__timer_arm_ms(store->env, &read->timer, store->options.timeout_ms);
    read_own_copy(read);
}

/* The caller has entered the store, and this function or on_posted leaves it. */
static int start_read(cake_store_t *store, cake_slice_t name, cake_slice_t key, const cake_id_t *id,
                      cake_consistency_t level, cake_done_fn fn, void *arg)
{
    int err = 0;
    size_t size = sizeof(cake__read_at_t) + name.len + key.len;
    cake__read_at_t *read = cake__call_new(store, &store->reading->bytes, size, &err);
    if (read == NULL) {
        cake__store_leave(store);
        return err;
    }
    memset(read, 0, size);
    read->size = size;
    read->store = store;
    read->level = level;
    read->done = fn;
    read->arg = arg;
    read->id = *id;
    read->keyspace_len = name.len;
    read->key_len = key.len;
    memcpy(read->names, name.data, name.len);
    if (key.len > 0)
        memcpy(read->names + name.len, key.data, key.len);
    read->timer = CAKE_TIMER_INIT(on_timeout, read);
    read->again_timer = CAKE_TIMER_INIT(on_again, read);
    read->slow_timer = CAKE_TIMER_INIT(on_slow, read);
    read->post = (cake_post_t){.fn = on_posted, .arg = read};
    __atomic_fetch_add(&store->reading->count, 1, __ATOMIC_RELAXED);
    store->env->ops->post(store->env, &read->post);
    return 0;
}

int cake__read_barrier(cake_store_t *store, cake_slice_t keyspace, cake_consistency_t level, cake_done_fn fn, void *arg)
{
    CAKE_ASSERT(level != CAKE_NONE && cake_consistency_name(level) != NULL);
    const int err = cake__store_enter(store);
    return err != 0 ? err : start_read(store, keyspace, cake__slice(NULL, 0), &(cake_id_t){0}, level, fn, arg);
}

int cake_store_get_at_async(cake_store_t *store, const char *keyspace, cake_key_t key, cake_consistency_t level,
                            cake_done_fn fn, void *arg)
{
    cake_id_t id;
    cake_slice_t name = cake__slice_str(keyspace == NULL ? "" : keyspace), slice = cake_key_slice(&key);
    if (store == NULL || fn == NULL || cake_consistency_name(level) == NULL ||
        !cake__is_name(name, CAKE_KEYSPACE_NAME_MAX) || cake__key_id(slice, &id) != 0)
        return CAKE_EINVAL;
    int err = cake__store_enter(store);
    if (err != 0)
        return err;
    struct cake__sharded *sharded = cake__router_find(store, name);
    if (sharded != NULL) {
        err = store->router->call_keys(
            sharded, &(cake__keyed_call_t){CAKE__FORWARD_GET_AT, &key, 1, level, .done = fn, .arg = arg});
        cake__store_leave(store);
        return err;
    }
    return start_read(store, name, slice, &id, level, fn, arg);
}

const char *cake__sync_quorum_failure(int err)
{
    if (err == CAKE_ENOTENOUGHNODES)
        return "a majority of the replicas is down, so this node may lack acknowledged writes; start those nodes";
    if (err == CAKE_EUNAVAILABLE)
        return "this node has stopped serving, so its data may be outdated; run datacake doctor";
    if (err == CAKE_ENOSPC)
        return "this node lacks acknowledged writes, and its storage rejects them; use another node";
    if (err == CAKE_ETIMEDOUT)
        return "this node has not caught up with a majority of the replicas in time; use another node, or try later";
    return cake_strerror(err);
}
