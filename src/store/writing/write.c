/* Writing: from a call to a committed batch to the answers of the peers its level waits for. */

#include "store/writing/write.h"

#include "node/identity.h"
#include "crdt/set.h"
#include "hlc/classes.h"
#include "store/common/router.h"
#include "store/documents/expiry.h"
#include "store/documents/hooks.h"
#include "store/documents/keyspace.h"
#include "store/documents/lane.h"
#include "store/documents/lease.h"
#include "store/documents/stamps.h"
#include "store/documents/wipe.h"
#include "store/documents/task.h"
#include "store/replicas/features.h"
#include "store/replicas/join.h"
#include "store/replicas/peers.h"
#include "store/replicas/settle.h"
#include "store/sending/distributor.h"
#include "store/store.h"
#include "store/wire/wire.h"

#define FORWARD_SHARE 8u /* See hold_deadline_ns. */
#define ITEMS_AHEAD   ((size_t)4)

static void report_failure(const cake__write_call_t *write, cake_result_t result)
{
    char text[CAKE__SHARD_TEXT_MAX];
    write->quorum->explain(write, &result, text);
    write->done(&result, write->arg);
}

void cake__write_complete(cake__write_call_t *write, const cake_result_t *result)
{
    cake_store_t *store = write->store;
    CAKE_ASSERT(write->phase != CAKE__WRITE_DONE);
    write->phase = CAKE__WRITE_DONE;
    store->env->ops->timer_cancel(store->env, &write->timer);
    cake__list_remove(&write->link);
    cake__list_remove(&write->keyspace_link);
    __atomic_fetch_sub(&store->writing->bytes, write->size, __ATOMIC_RELAXED);
    if (write->unit != NULL) {
        write->unit->write = NULL;
        cake__unit_release(store, write->unit);
    }
    store->stats.writes += result->err == 0 || result->err == CAKE_ECONSISTENCY;
    store->stats.writes_failed += result->err != 0;
    if (result->err != 0 && write->quorum->explain != NULL)
        report_failure(write, *result);
    else
        write->done(result, write->arg);
    if (write->selected != write->selected_here)
        cake__free(store->alloc, write->selected);
    if (write->answered != write->answered_here)
        cake__free(store->alloc, write->answered);
    cake__tally_free(&write->tally, store->alloc);
    cake__free(store->alloc, write);
    cake__store_check_stopped(store);
}

static void fail(cake__write_call_t *write, int err)
{
    cake_result_t result = {.err = err, .message = cake_strerror(err)};
    if (err == CAKE_ECONFLICT) {
        result.timestamp = write->found;
        result.conflict = write->conflict;
    }
    cake__write_complete(write, &result);
}

cake_result_t cake__write_result(const cake__write_call_t *write, int err)
{
    cake_result_t result = {.err = err,
                            .timestamp = cake__version_hlc(&write->items[write->count - 1].record),
                            .message = cake_strerror(err)};
    write->quorum->count(write, &result);
    return result;
}

static void succeed(cake__write_call_t *write)
{
    cake_result_t result = cake__write_result(write, 0);
    cake__write_complete(write, &result);
}

/* ---- levels -------------------------------------------------------------------------------------------------------*/

/* A node that is behind may lack what others have acknowledged: it waits until it is settled (settle.h). Then it has
 * that, and only its own last stamp is sure to show it: others may have answered before they had caught up. */
static bool is_reached(cake__write_call_t *write)
{
    if (write->selected_count > 0 &&
        cake__stamps_outrun(write->store, cake_clock_last(cake_node_clock(write->store->node)), write->stamp,
                            write->stamped_ns))
        return false;
    return write->quorum->is_reached(write);
}

bool cake__write_wants(const cake__write_call_t *write, uint16_t node_id)
{
    return write->quorum->wants(write, node_id);
}

void cake__write_acked(cake__write_call_t *write, uint16_t node_id)
{
    if (write->quorum->add(write, node_id) && write->phase == CAKE__WRITE_WAITING && is_reached(write))
        succeed(write);
}

void cake__writes_recount(cake_store_t *store)
{
    CAKE_LIST_FOR_EACH_SAFE(link, &store->writing->calls)
    {
        cake__write_call_t *write = CAKE_CONTAINER_OF(link, cake__write_call_t, link);
        bool is_counted = write->phase == CAKE__WRITE_STAGED || write->phase == CAKE__WRITE_WAITING;
        if (!is_counted || write->level == CAKE_NONE)
            continue;
        if (write->quorum->recount != NULL)
            write->quorum->recount(write);
        if (write->phase == CAKE__WRITE_WAITING && is_reached(write))
            succeed(write);
    }
}

void cake__writes_forget_answers(cake_store_t *store, uint16_t node_id)
{
    CAKE_LIST_FOR_EACH(link, &store->writing->calls)
    {
        cake__write_call_t *write = CAKE_CONTAINER_OF(link, cake__write_call_t, link);
        write->quorum->remove(write, node_id);
    }
}

void cake__writes_drop_answers(cake_store_t *store, uint16_t node_id)
{
    cake__writes_forget_answers(store, node_id);
    cake__writes_recount(store);
}

/* If a peer's context has every dot of a write, the peer has the write on disk, however it got there. */
void cake__writes_check_context(cake__held_t *keyspace, uint16_t node_id, const cake__context_t *context)
{
    CAKE_LIST_FOR_EACH_SAFE(link, &keyspace->writes)
    {
        cake__write_call_t *write = CAKE_CONTAINER_OF(link, cake__write_call_t, keyspace_link);
        bool has_all = true;
        for (size_t i = 0; i < write->count && has_all; i++)
            has_all = cake__context_contains(context, write->items[i].record.dot);
        if (has_all)
            cake__write_acked(write, node_id);
    }
}

void cake__writes_acked_all(cake_store_t *store, uint16_t node_id, uint64_t version)
{
    CAKE_LIST_FOR_EACH_SAFE(link, &store->writing->calls)
    {
        cake__write_call_t *write = CAKE_CONTAINER_OF(link, cake__write_call_t, link);
        if (write->phase == CAKE__WRITE_WAITING && write->task.keyspace->changed_version <= version)
            cake__write_acked(write, node_id);
    }
}

/* ---- phases -------------------------------------------------------------------------------------------------------*/

static void begin(cake__write_call_t *write);

/* After a start the time of day may be hours behind. What a level promises must not lose to what is older. */
bool cake__writes_may_begin(const cake_store_t *store, cake_consistency_t level)
{
    return store->is_joined && (level == CAKE_NONE || cake__stamps_are_known(store, level));
}

/* While a new node listens for survivors, every write stays behind a held write, which preserves their order. */
static bool must_hold(const cake__write_call_t *write)
{
    const cake_store_t *store = write->store;
    if (!cake__writes_may_begin(store, write->level) || cake__join_delays(store, write->level) ||
        store->router->is_closed(store, write->keyspace_name))
        return true;
    return store->joining->is_listening && write->link.prev != &store->writing->calls &&
           CAKE_CONTAINER_OF(write->link.prev, cake__write_call_t, link)->phase == CAKE__WRITE_HELD;
}

/* A later write can have an earlier deadline, but must not overtake the held writes of its keyspace and level. */
static void begin_with_earlier(cake__write_call_t *last)
{
    cake_store_t *store = last->store;
    CAKE_LIST_FOR_EACH_SAFE(link, &store->writing->calls)
    {
        cake__write_call_t *write = CAKE_CONTAINER_OF(link, cake__write_call_t, link);
        if (write == last)
            break;
        if (write->phase != CAKE__WRITE_HELD || write->level != last->level ||
            !cake__slice_equal(write->keyspace_name, last->keyspace_name))
            continue;
        store->env->ops->timer_cancel(store->env, &write->timer);
        begin(write);
    }
    begin(last);
}

static void on_deadline(void *arg)
{
    cake__write_call_t *write = arg;
    if (write->phase == CAKE__WRITE_HELD && !must_hold(write)) {
        cake__writes_release_held(write->store);
        return;
    }
    if (write->phase == CAKE__WRITE_HELD && write->store->router->is_closed(write->store, write->keyspace_name)) {
        const char *message = "the keyspace is being created or deleted as a sharded keyspace; try again";
        cake__write_complete(write, &(cake_result_t){.err = CAKE_EUNAVAILABLE, .message = message});
        return;
    }
    if (write->phase == CAKE__WRITE_HELD && write->store->is_joined) {
        write->is_overdue = true;
        begin_with_earlier(write); /* it stays, as any write whose level is not reached in time */
        return;
    }
    if (write->phase == CAKE__WRITE_HELD) {
        fail(write, CAKE_ENOTJOINED);
        return;
    }
    CAKE_ASSERT(write->phase == CAKE__WRITE_WAITING);
    cake_result_t result = cake__write_result(write, CAKE_ECONSISTENCY);
    result.timeout_ms = write->timeout_ms;
    cake__write_complete(write, &result);
}

/* The document as it is now, with what was staged before in this batch. False: there is none. */
static bool find_document(const cake__write_call_t *write, const cake__set_change_t *change,
                          const cake__write_item_t *item, cake_record_t *out)
{
    const cake__held_t *keyspace = write->task.keyspace;
    return cake__change_find(change, &item->id, out, NULL) && !out->is_tombstone &&
           !cake__expiry_hides(keyspace, out) && !cake__wipe_takes(keyspace, change, item->value.key, out) &&
           !cake__lease_hides(keyspace, item->value.key, out);
}

/* CAKE_ECONFLICT: the document is not the one that was expected, or was read. CAKE_EBUSY: a repair may remove the
 * version in whose place the item is to stand. */
static int check_item(cake__write_call_t *write, size_t at, const cake__set_change_t *change)
{
    const cake__write_item_t *item = &write->items[at];
    bool extends = item->extended.seq != 0;
    cake_record_t record;
    bool is_there = (extends || item->has_condition) && find_document(write, change, item, &record);
    cake_hlc_t found = is_there ? cake__version_hlc(&record) : 0, version = extends ? found : item->as_of;
    if (extends && !is_there && write->count == 1)
        return CAKE_ENOTFOUND;
    if (extends && !(is_there && cake__dot_equal(record.dot, item->extended)))
        return CAKE_ECONFLICT;
    if (item->has_condition && found != item->expected) {
        write->found = found;
        write->conflict = at;
        return CAKE_ECONFLICT;
    }
    if (item->as_of != 0 &&
        item->as_of + CAKE__SINCE_MAX / 2 < cake_hlc_from_parts(cake__wall_ms(write->store->env), 0))
        return CAKE_EINVAL; /* A record cannot store such an age, and the whole batch would fail. */
    return version != 0 && version <= cake__orswot_floor(write->task.keyspace->set) ? CAKE_EBUSY : 0;
}

/* The reads behind a write are stale if its key has come close to expiring since, or if a collection tombstone has
 * arrived that deletes a counter share which the write continues. */
static bool has_stale_reads(const cake__write_call_t *write, const cake__set_change_t *change)
{
    const cake_store_t *store = write->store;
    bool is_stale = false;
    if (write->stamp_limit != UINT64_MAX) {
        cake_hlc_t wall = cake_hlc_from_parts(cake__wall_ms(store->env), 0);
        cake_hlc_t last = cake__max_u64(wall, cake_clock_last(cake_node_clock(store->node)));
        is_stale = last + (write->count + 1) * CAKE__STAMP_CLASSES >= write->stamp_limit;
    }
    for (size_t i = 0; i < write->count && !is_stale; i++)
        is_stale = cake__wipe_takes_share(write->task.keyspace, change, &write->items[i].value);
    return is_stale;
}

/* Checks the set together with what was staged before in this batch. So of two writes to one document in one batch,
 * only the first finds the timestamp that both expect. Between its check and its staging no document ends. */
static int check_items(cake__write_call_t *write, const cake__set_change_t *change)
{
    bool reads = false;
    int err = 0;
    for (size_t i = 0; i < write->count; i++)
        reads |= write->items[i].has_condition || write->items[i].extended.seq != 0;
    if (write->task.is_from_witness && !write->store->witness->may_stage(write->arg))
        return CAKE_ECONFLICT;
    if (write->stamp_limit != 0 && has_stale_reads(write, change)) {
        write->conflict = CAKE__STALE_READS;
        return CAKE_ECONFLICT;
    }
    if (reads)
        cake__expiry_settle(write->store);
    for (size_t i = 0; i < write->count && err == 0; i++)
        err = check_item(write, i, change);
    return err;
}

/* Whether the clock has no stamps for all documents now. */
static bool is_without_stamps(const cake__write_call_t *write)
{
    const cake_store_t *store = write->store;
    const cake_clock_t *clock = cake_node_clock(store->node);
    uint64_t last = cake_clock_last(clock) + write->count * CAKE__STAMP_CLASSES;
    return !cake__stamps_are_right(store) || cake_clock_is_too_far_ahead(clock, cake__stamps_wall_ms(store), last);
}

static uint64_t expires_ms(const cake__write_item_t *item) /* 0: never */
{
    uint64_t stamp_ms = cake_hlc_unix_ms(item->record.hlc);
    if (item->is_wipe)
        return CAKE__GONE_MS;
    return item->ttl_ms != 0 ? stamp_ms + item->ttl_ms : cake__min_u64(item->ends_ms, stamp_ms + CAKE_TTL_MAX_MS);
}

static int stage_item(cake__write_item_t *item, cake__set_change_t *change)
{
    if (item->extended.seq != 0)
        return cake__change_extend(change, &item->id, &item->value, &item->record);
    if (item->as_of != 0 && item->is_wipe)
        return cake__change_delete_as_of(change, &item->id, item->as_of, &item->value, &item->record);
    if (item->as_of != 0)
        return cake__change_put_as_of(change, &item->id, item->as_of, &item->value, &item->record);
    return cake__change_write(change, &item->id, item->is_delete || item->is_wipe, &item->value, &item->record);
}

/* The bytes of the values belong to the write. */
static void cover_by_leases(const cake__write_call_t *write)
{
    for (size_t i = 0; i < write->count; i++) {
        if (write->items[i].value.expires)
            cake__lease_cover(&write->items[i].value, write->items[write->count - 1].record.hlc);
    }
}

/* To fetch their records from memory takes most of the time, and little more for several than for one. */
static void look_ahead(const cake__write_call_t *write, size_t staged)
{
    const cake__table_t *table = &write->task.keyspace->set->table;
    if (staged + 2 * ITEMS_AHEAD < write->count)
        cake__table_prefetch(table, &write->items[staged + 2 * ITEMS_AHEAD].id);
    if (staged + ITEMS_AHEAD < write->count)
        cake__table_prefetch_record(table, &write->items[staged + ITEMS_AHEAD].id);
}

/* All documents are staged, or none. So all that may stand against one is asked before the first: later the whole batch
 * would have to fail, with the tasks of others. */
static int stage_write(cake__task_t *task, cake__set_change_t *change)
{
    cake__write_call_t *write = CAKE_CONTAINER_OF(task, cake__write_call_t, task);
    cake__expiry_advance_clock(write->store);
    write->stage_err = is_without_stamps(write) ? CAKE_EDRIFT : check_items(write, change);
    if (write->stage_err == 0 && cake__change_expect_puts(change, write->count) != 0)
        return CAKE_ENOMEM;
    for (size_t i = 0; i < write->count && write->stage_err == 0; i++) {
        cake__write_item_t *item = &write->items[i];
        look_ahead(write, i);
        int err = stage_item(item, change);
        if (err == 0 && item->value.expires)
            cake__deadline_change((void *)(uintptr_t)item->value.value.data, expires_ms(item),
                                  cake__since(&item->record));
        if (err == CAKE_EDRIFT || err == CAKE_ENOTJOINED)
            write->stage_err = err;
        else if (err != 0)
            return err;
        if (write->stage_err != 0 && i > 0)
            return write->stage_err; /* the documents before it must not be written without it */
    }
    if (write->stage_err == 0 && write->has_deadlines)
        cover_by_leases(write);
    if (write->level != CAKE_NONE) {
        write->stamp = cake_clock_last(cake_node_clock(write->store->node));
        write->stamped_ns = cake__now_ns(write->store->env);
    }
    return 0;
}

/* Encoded in place: an operation takes at most 24 bytes beside its key and value. */
static cake__unit_t *make_unit(cake__write_call_t *write)
{
    size_t most = write->task.bytes + write->count * 24 + 160;
    cake__unit_t *unit = cake__unit_new(write->store, most, (uint32_t)write->count, write);
    if (unit == NULL)
        return NULL;
    cake__buf_t buf = {.data = unit->bytes, .capacity = most, .max = most};
    cake__put_string(&buf, write->keyspace_name);
    cake__put_u64(&buf, write->items[0].record.dot.actor);
    cake__put_varint(&buf, write->count);
    for (size_t i = 0; i < write->count; i++)
        cake__put_operation(&buf, &write->items[i].record, &write->items[i].value);
    CAKE_ASSERT(buf.err == 0 && buf.data == unit->bytes);
    unit->len = buf.len;
    unit->keyspace = write->task.keyspace;
    unit->last = write->items[write->count - 1].record.dot;
    return unit;
}

/* Without memory for a unit the peers get the write by a session, as after any lost message. */
static void publish(cake__write_call_t *write)
{
    cake__list_push_back(&write->task.keyspace->writes, &write->keyspace_link);
    if (write->unit == NULL)
        write->unit = make_unit(write);
    if (write->unit != NULL)
        cake__distribute(write->store, write->unit);
}

cake__write_call_t *cake__staged_write(cake__task_t *task)
{
    cake__write_call_t *write = task->stage == stage_write ? CAKE_CONTAINER_OF(task, cake__write_call_t, task) : NULL;
    return write == NULL || write->stage_err != 0 ? NULL : write;
}

static cake__write_call_t *staged_write(cake__list_t *link)
{
    return cake__staged_write(CAKE_CONTAINER_OF(link, cake__task_t, link));
}

static bool drop_units(cake__list_t *batch)
{
    CAKE_LIST_FOR_EACH(link, batch)
    {
        cake__write_call_t *write = staged_write(link);
        if (write != NULL && write->unit != NULL)
            cake__unit_release(write->store, write->unit);
        if (write != NULL)
            write->unit = NULL;
    }
    return false;
}

/* False: there was too little memory, and no write has a unit. */
static bool make_units(cake__list_t *batch, uint64_t glue)
{
    CAKE_LIST_FOR_EACH(link, batch)
    {
        cake__write_call_t *write = staged_write(link);
        if (write == NULL)
            continue;
        write->unit = make_unit(write);
        if (write->unit == NULL)
            return drop_units(batch);
        write->unit->glue = glue;
    }
    return true;
}

/* Only if a level waits for a peer; and all writes of the batch go in one message. For if this node's disk then refuses
 * the batch, or the process dies, only the peers have these dots. A peer that had got only the later ones would have a
 * hole for ever, which holds up its tombstones (rule 4). */
void cake__writes_send_ahead(cake_store_t *store, cake__list_t *batch)
{
    size_t bytes = 0, count = 0;
    bool is_waited_for = false;
    CAKE_LIST_FOR_EACH(link, batch)
    {
        const cake__write_call_t *write = staged_write(link);
        if (write == NULL)
            continue;
        bytes += write->task.bytes;
        count++;
        is_waited_for |= write->selected_count > 0;
    }
    if (!is_waited_for || (count > 1 && bytes > store->options.batch_bytes) ||
        !make_units(batch, ++store->sending->last_glue))
        return;
    CAKE_LIST_FOR_EACH(link, batch)
    {
        cake__write_call_t *write = staged_write(link);
        if (write != NULL)
            publish(write);
    }
}

/* A node without peers does not encode its writes. A node that comes later gets them by a session. */
static bool is_for_nobody(cake__write_call_t *write)
{
    return cake__list_is_empty(&write->store->peers->all) && is_reached(write);
}

static void finish_write(cake__task_t *task, int err)
{
    cake__write_call_t *write = CAKE_CONTAINER_OF(task, cake__write_call_t, task);
    cake_store_t *store = write->store;
    if (err == 0)
        err = write->stage_err;
    if (err != 0) {
        fail(write, err);
        return;
    }
    write->phase = CAKE__WRITE_WAITING;
    if (write->unit != NULL)
        write->unit->glue = 0; /* all is on disk here now: a peer may get one write without the others */
    if (!cake__list_is_linked(&write->keyspace_link) && !is_for_nobody(write))
        publish(write);
    else if (write->unit != NULL && write->has_new_peer)
        cake__distribute(store, write->unit);
    if (is_reached(write)) {
        succeed(write);
        return;
    }
    if (cake__store_is_stopping(store)) {
        fail(write, CAKE_ECLOSED);
        return;
    }
    store->env->ops->timer_arm(store->env, &write->timer, write->deadline_ns);
    if (write->was_declined) /* The write was sent ahead, and only now is it in this node's context. */
        store->hooks->send_contexts(store);
    if (write->committed != NULL)
        write->committed(write->arg);
    else if (store->witness != NULL)
        store->witness->on_committed(store->witness->arg, write->arg);
}

/* A node has failed, or its answer does not count. Peers that were to get the write with a later batch get it now. */
void cake__write_lost_peer(cake__write_call_t *write)
{
    if (write->has_lost_peer)
        return;
    write->has_lost_peer = true;
    CAKE_LIST_FOR_EACH(link, &write->store->peers->all)
    cake__peer_flush_urgent(CAKE_CONTAINER_OF(link, cake__peer_t, link));
}

static bool is_beyond_others(const cake__write_call_t *write, char lacking[CAKE__LACKING_TEXT])
{
    return (write->has_deadlines && cake__replicas_lack(write->store, CAKE__FEATURE_DEADLINES, lacking)) ||
           (write->has_sums && cake__replicas_lack(write->store, CAKE__FEATURE_SUMS, lacking)) ||
           (write->clears && cake__replicas_lack(write->store, CAKE__FEATURE_DROPS, lacking));
}

static void begin(cake__write_call_t *write)
{
    cake_store_t *store = write->store;
    cake_result_t result = {0};
    char lacking[CAKE__LACKING_TEXT];
    if (is_beyond_others(write, lacking)) {
        result = (cake_result_t){.err = CAKE_EVERSION, .message = lacking};
        cake__write_complete(write, &result);
        return;
    }
    if ((store->sharded != NULL || cake__is_shard_keyspace(write->keyspace_name)) && store->router->write(write))
        return;
    if (write->is_overdue)
        write->deadline_ns = cake__now_ns(store->env);
    int err = cake__keyspace_find(store, write->keyspace_name, true, &write->task.keyspace);
    if (err == 0)
        err = write->quorum->choose(write, &result);
    if (err != 0) {
        result.err = err;
        result.message = cake_strerror(err);
        cake__write_complete(write, &result);
        return;
    }
    write->phase = CAKE__WRITE_STAGED;
    write->task.is_from_witness = store->witness != NULL && store->witness->owns_write(store->witness->arg, write->arg);
    cake__lane_submit(write->task.keyspace->lane, &write->task);
}

/* A level can become available without a release, for example when a recovery removes a silent peer. The next write at
 * that level must not overtake the held ones. */
static void release_earlier(cake_store_t *store, cake_consistency_t level)
{
    if (!cake__writes_may_begin(store, level))
        store->writing->held_levels |= 1u << level;
    else if ((store->writing->held_levels >> level & 1) != 0)
        cake__writes_release_held(store);
}

/* A write that waits for the clocks of other nodes begins at its deadline. A replica of a shard refuses a forwarded
 * write whose time is up, so both the origin and the replica keep a share of the timeout for the rest of its way. */
static uint64_t hold_deadline_ns(const cake__write_call_t *write)
{
    const cake_store_t *store = write->store;
    const bool may_be_forwarded =
        cake__is_shard_keyspace(write->keyspace_name) || cake__router_find(store, write->keyspace_name) != NULL;
    if (!may_be_forwarded || !store->is_joined || cake__stamps_are_known(store, write->level))
        return write->deadline_ns;
    return cake__deadline_ns(store->env, write->timeout_ms - write->timeout_ms / FORWARD_SHARE);
}

static void on_posted(void *arg)
{
    cake__write_call_t *write = arg;
    cake_store_t *store = write->store;
    cake__store_leave(store);
    write->quorum = store->all_nodes->write;
    cake__list_push_back(&store->writing->calls, &write->link);
    write->deadline_ns = cake__deadline_ns(store->env, write->timeout_ms);
    if (cake__store_is_stopping(store) || cake_node_is_duplicate(store->node)) {
        fail(write, cake__store_is_stopping(store) ? CAKE_ECLOSED : CAKE_EDUPLICATE);
        return;
    }
    release_earlier(store, write->level);
    if (cake__identity_is_stopped(store->node)) {
        fail(write, CAKE_EUNAVAILABLE);
    } else if (store->is_retiring) {
        fail(write, CAKE_ENOTJOINED);
    } else if (must_hold(write)) {
        write->phase = CAKE__WRITE_HELD;
        store->env->ops->timer_arm(store->env, &write->timer, hold_deadline_ns(write));
    } else {
        begin(write);
    }
}

void cake__write_send_again(cake__write_call_t *write, cake__peer_t *peer)
{
    const cake__held_t *keyspace = write->task.keyspace;
    if (keyspace == NULL || !keyspace->replica_set->sends_to(keyspace, peer))
        return;
    if (write->phase == CAKE__WRITE_WAITING && write->unit != NULL && cake__peer_is_there(peer))
        cake__peer_enqueue(peer, write->unit, true);
    write->has_new_peer |= write->phase == CAKE__WRITE_STAGED;
}

void cake__writes_send_again(cake__peer_t *peer)
{
    CAKE_LIST_FOR_EACH(link, &peer->store->writing->calls)
    cake__write_send_again(CAKE_CONTAINER_OF(link, cake__write_call_t, link), peer);
}

static void begin_held(cake_store_t *store, bool only_forwarded)
{
    CAKE_LIST_FOR_EACH_SAFE(link, &store->writing->calls)
    {
        cake__write_call_t *write = CAKE_CONTAINER_OF(link, cake__write_call_t, link);
        if (write->phase != CAKE__WRITE_HELD || (only_forwarded && write->stamp_limit == 0) || must_hold(write))
            continue;
        store->env->ops->timer_cancel(store->env, &write->timer);
        begin(write);
    }
}

/* A released write to a local shard can start another write, which must not begin a second release. Forwarded writes
 * come first, because an overdue write that this node forwards to itself is held again, after its successors. */
void cake__writes_release_held(cake_store_t *store)
{
    for (unsigned rest = store->writing->held_levels; rest != 0; rest &= rest - 1) {
        if (cake__writes_may_begin(store, (cake_consistency_t)__builtin_ctz(rest)))
            store->writing->held_levels &= ~(1u << __builtin_ctz(rest));
    }
    begin_held(store, true);
    begin_held(store, false);
}

/* Those in a lane end with their batch. */
void cake__writes_fail_all(cake_store_t *store, int err)
{
    CAKE_LIST_FOR_EACH_SAFE(link, &store->writing->calls)
    {
        cake__write_call_t *write = CAKE_CONTAINER_OF(link, cake__write_call_t, link);
        if (write->phase == CAKE__WRITE_HELD || write->phase == CAKE__WRITE_WAITING)
            fail(write, err);
    }
}

bool cake__writes_are_staged(const cake_store_t *store)
{
    CAKE_LIST_FOR_EACH(link, &store->writing->calls)
    {
        if (CAKE_CONTAINER_OF(link, cake__write_call_t, link)->phase == CAKE__WRITE_STAGED)
            return true;
    }
    return false;
}

void cake__write_post(cake__write_call_t *write, bool is_immediate)
{
    cake_store_t *store = write->store;
    write->task.stage = stage_write;
    write->task.finish = finish_write;
    cake__list_init(&write->link);
    cake__list_init(&write->keyspace_link);
    write->timer = CAKE_TIMER_INIT(on_deadline, write);
    write->post = (cake_post_t){.fn = on_posted, .arg = write};
    if (is_immediate)
        on_posted(write);
    else
        store->env->ops->post(store->env, &write->post);
}
