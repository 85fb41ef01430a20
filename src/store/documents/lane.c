/* Lanes: group commit. What arrives while a batch is being written goes into the next one. So under load one
 * transaction has hundreds of writes, and a single write waits for no others.
 *
 *      tasks ──stage──> change of each keyspace ──> rows, erasures, {C,g,H} ──write──> commit ──> finish
 *                                                       one atomic batch         └──> abort  ──> finish(err)
 *
 * If a level waits for peers, they get the batch while it is still being written here, so that all disks work at the
 * same time. That is safe: the stamps are below a bound that is durable already, and the dots are never used again,
 * whether the process dies (each run has its own actor) or the batch fails (abort_keyspace). */

#include "storage/storage.h"
#include "store/documents/hooks.h"
#include "store/documents/lane.h"

#include "crdt/clearing.h"
#include "hlc/classes.h"
#include "store/common/router.h"
#include "store/documents/expiry.h"
#include "store/documents/keyspace.h"
#include "store/documents/lease.h"
#include "store/documents/room.h"
#include "store/documents/stamps.h"
#include "store/documents/task.h"
#include "store/documents/wipe.h"
#include "store/frontend.h"
#include "store/histogram.h"
#include "store/documents/dead_ranges.h"
#include "store/store.h"

#define LAGS_MS 2000u /* A shorter timeout of the writes does not make a disk count as stuck any sooner. */

#define CLOCK_META "clock"

static void finish_batch(cake__commit_lane_t *lane, int err);

/* ---- making a batch -----------------------------------------------------------------------------------------------*/

static int touch(cake__commit_lane_t *lane, cake__held_t *keyspace)
{
    cake_store_t *store = lane->store;
    if (keyspace->change != NULL)
        return 0;
    cake__held_t **touched =
        cake__grow(store->alloc, lane->touched, lane->touched_count, &lane->touched_capacity, sizeof(cake__held_t *));
    if (touched == NULL)
        return CAKE_ENOMEM;
    lane->touched = touched;
    int err = cake__change_begin(keyspace->set, cake__stamps_wall_ms(store), &keyspace->change);
    if (err == 0)
        lane->touched[lane->touched_count++] = keyspace;
    return err;
}

/* A storage that fetches values from their node of origin fails when that node is gone, and a repair fails when a row
 * is missing. Writes of other nodes, and our own, must not fail with them. So repairs get a batch of their own, and
 * with such a storage each origin does. So does what only tries whether the disk has room. */
static bool may_join_batch(const cake__commit_lane_t *lane, const cake__task_t *task)
{
    if (cake__list_is_empty(&lane->batch))
        return true;
    const cake__task_t *first = CAKE_CONTAINER_OF(lane->batch.next, cake__task_t, link);
    if (first->is_apart || task->is_apart)
        return false;
    return !lane->store->storage_fetches || first->origin == task->origin;
}

static int stage_tasks(cake__commit_lane_t *lane)
{
    size_t bytes = 0, count = 0;
    int err = 0;
    while (!cake__list_is_empty(&lane->tasks) && count < CAKE__LANE_BATCH_TASKS && bytes < CAKE__LANE_BATCH_BYTES) {
        cake__list_t *link = cake__list_pop_front(&lane->tasks);
        cake__task_t *task = CAKE_CONTAINER_OF(link, cake__task_t, link);
        if (!may_join_batch(lane, task)) {
            cake__list_push_front(&lane->tasks, link);
            break;
        }
        cake__list_push_back(&lane->batch, link);
        lane->may_overdraw = task->may_overdraw;
        count++;
        bytes += task->bytes;
        if (err == 0 && task->keyspace != NULL)
            err = touch(lane, task->keyspace);
        if (err == 0 && task->stage != NULL)
            err = task->stage(task, task->keyspace == NULL ? NULL : task->keyspace->change);
    }
    return err;
}

static int add_write(cake__commit_lane_t *lane, const cake_write_t *write)
{
    cake_write_t *writes =
        cake__grow(lane->store->alloc, lane->writes, lane->write_count, &lane->write_capacity, sizeof *writes);
    if (writes == NULL)
        return CAKE_ENOMEM;
    lane->writes = writes;
    lane->writes[lane->write_count++] = *write;
    bool is_reissued = write->kind == CAKE_WRITE_PUT && write->key.data == NULL;
    lane->deadlines += is_reissued || (write->dot.seq & CAKE__SEQ_EXPIRES) != 0;
    return 0;
}

/* The bytes belong to the task. */
static void set_since(const void *head, const cake_record_t *record)
{
    cake__deadline_change((void *)(uintptr_t)head, cake__deadline_ms(head), cake__since(record));
}

/* A record without a tag is one of ours under a new dot: key and value are filled in from its row (fill_reissued).
 * Until then the record stands in the place of the value. */
static int add_rows(cake__commit_lane_t *lane, cake__held_t *keyspace)
{
    size_t count;
    int err = 0;
    const cake__staged_t *puts = cake__change_puts(keyspace->change, &count);
    for (size_t i = 0; err == 0 && i < count; i++) {
        const cake__value_t *value = puts[i].tag;
        bool is_plain = puts[i].record.is_tombstone && (value == NULL || !cake__is_wipe(value)); /* without a value */
        cake_write_t write = {.kind = is_plain ? CAKE_WRITE_TOMBSTONE : CAKE_WRITE_PUT,
                              .keyspace = cake__slice_str(keyspace->name),
                              .id = puts[i].record.id,
                              .hlc = puts[i].record.hlc,
                              .dot = puts[i].record.dot,
                              .value = cake__slice(&puts[i].record, sizeof puts[i].record)};
        if (value != NULL) {
            write.key = value->key;
            write.context = value->origin == NULL ? NULL : &value->origin->context;
            write.value = is_plain ? cake__slice(NULL, 0) : value->value;
            write.dot.seq = cake__row_seq(write.dot.seq, value->expires && !is_plain);
            keyspace->has_deadlines |= value->expires || cake__id_clears(&write.id);
            if (value->expires && cake__deadline_since(value->value.data) != cake__since(&puts[i].record))
                set_since(value->value.data, &puts[i].record); /* what a repair writes anew extends nothing */
            if (cake__may_be_collected(write.key) && write.kind == CAKE_WRITE_PUT) {
                lane->raises_format |= !lane->store->lanes->has_format_2 && cake__needs_format_2(value);
                err = cake__wipe_row(lane, keyspace, &puts[i], &write);
            }
        }
        lane->has_reissued |= value == NULL;
        if (err == 0)
            err = add_write(lane, &write);
    }
    const cake_id_t *erases = cake__change_erases(keyspace->change, &count);
    for (size_t i = 0; err == 0 && i < count; i++) {
        cake_write_t write = {.kind = CAKE_WRITE_ERASE, .keyspace = cake__slice_str(keyspace->name), .id = erases[i]};
        err = add_write(lane, &write);
    }
    return err;
}

static int add_piece(cake__commit_lane_t *lane, cake__meta_piece_t piece)
{
    cake__meta_piece_t *pieces =
        cake__grow(lane->store->alloc, lane->pieces, lane->piece_count, &lane->piece_capacity, sizeof *pieces);
    if (pieces == NULL)
        return CAKE_ENOMEM;
    lane->pieces = pieces;
    lane->pieces[lane->piece_count++] = piece;
    return 0;
}

typedef void (*keyspace_meta_fn)(cake__held_t *keyspace, cake__buf_t *out, size_t *name_len);

static int add_keyspace_meta(cake__commit_lane_t *lane, cake__held_t *keyspace, keyspace_meta_fn put)
{
    cake__meta_piece_t piece = {.name_at = lane->scratch.len};
    put(keyspace, &lane->scratch, &piece.name_len);
    if (lane->scratch.len == piece.name_at)
        return lane->scratch.err;
    piece.value_at = piece.name_at + piece.name_len;
    piece.value_len = lane->scratch.len - piece.value_at;
    return lane->scratch.err != 0 ? lane->scratch.err : add_piece(lane, piece);
}

/* Model, rule 1: an upper bound of all stamps is durable before they are used. It is counted from the last of them: a
 * time of day that is wrong, and in no stamp, leaves no trace on disk. It never goes back, though the time of day may:
 * up to the bound on disk stamps may have been given out. */
static int add_clock_bound(cake__commit_lane_t *lane)
{
    cake_store_t *store = lane->store;
    const cake_clock_t *clock = cake_node_clock(store->node);
    lane->clock_bound = 0;
    cake_hlc_t soon = cake_hlc_from_parts(CAKE_CLOCK_RESERVE_MS / 2, 0); /* renewed early, so that few writes wait */
    cake_hlc_t bound = store->lanes->clock_bound - cake__min_u64(store->lanes->clock_bound, soon);
    uint64_t from_ms = cake__min_u64(cake__wall_ms(store->env), cake_hlc_unix_ms(cake_clock_last(clock)));
    cake_hlc_t next;
    if (!cake_clock_needs_bound(clock, from_ms, bound, &next) || next <= store->lanes->clock_bound)
        return 0;
    lane->clock_bound = next;
    cake__meta_piece_t piece = {lane->scratch.len, strlen(CLOCK_META), lane->scratch.len + strlen(CLOCK_META), 8};
    cake__put_bytes(&lane->scratch, CLOCK_META, strlen(CLOCK_META));
    cake__put_u64(&lane->scratch, lane->clock_bound);
    return lane->scratch.err != 0 ? lane->scratch.err : add_piece(lane, piece);
}

static int add_identity(cake__commit_lane_t *lane)
{
    cake__meta_piece_t piece = {.name_at = lane->scratch.len, .name_len = strlen(CAKE__IDENTITY_META)};
    cake__put_bytes(&lane->scratch, CAKE__IDENTITY_META, piece.name_len);
    piece.value_at = lane->scratch.len;
    const bool has_plan = lane->store->router->plan_version(lane->store) != 0;
    cake__put_identity(lane->store, has_plan ? CAKE__STORE_FORMAT : 2, &lane->scratch);
    piece.value_len = lane->scratch.len - piece.value_at;
    return lane->scratch.err != 0 ? lane->scratch.err : add_piece(lane, piece);
}

static int add_meta(cake__commit_lane_t *lane, cake_slice_t name, cake_slice_t value)
{
    cake_meta_write_t *metas =
        cake__grow(lane->store->alloc, lane->metas, lane->meta_count, &lane->meta_capacity, sizeof *metas);
    if (metas == NULL)
        return CAKE_ENOMEM;
    lane->metas = metas;
    lane->metas[lane->meta_count++] = (cake_meta_write_t){name, value};
    return 0;
}

static int gather_metas(cake__commit_lane_t *lane)
{
    int err = 0;
    for (size_t i = 0; err == 0 && i < lane->piece_count; i++) {
        const cake__meta_piece_t *piece = &lane->pieces[i];
        err = add_meta(lane, cake__slice(lane->scratch.data + piece->name_at, piece->name_len),
                       cake__slice(lane->scratch.data + piece->value_at, piece->value_len));
    }
    CAKE_LIST_FOR_EACH(link, &lane->batch)
    {
        const cake__task_t *task = CAKE_CONTAINER_OF(link, cake__task_t, link);
        for (size_t i = 0; err == 0 && i < task->meta_count; i++)
            err = add_meta(lane, task->metas[i].name, task->metas[i].value);
    }
    return err;
}

static int make_batch(cake__commit_lane_t *lane)
{
    bool is_dirty = false;
    lane->write_count = lane->piece_count = lane->meta_count = lane->deadlines = 0;
    lane->has_reissued = lane->raises_format = false;
    cake__buf_clear(&lane->scratch);
    cake__buf_clear(&lane->reissued);
    int err = stage_tasks(lane);
    CAKE_LIST_FOR_EACH(link, &lane->batch) /* first, since what the changes write to the same rows is newer */
    {
        const cake__task_t *task = CAKE_CONTAINER_OF(link, cake__task_t, link);
        for (size_t i = 0; err == 0 && i < task->row_count; i++)
            err = add_write(lane, &task->rows[i]);
    }
    for (size_t i = 0; err == 0 && i < lane->touched_count; i++) {
        cake__held_t *keyspace = lane->touched[i];
        if (!cake__change_is_dirty(keyspace->change))
            continue;
        is_dirty = true;
        err = add_rows(lane, keyspace);
        if (err == 0)
            err = add_keyspace_meta(lane, keyspace, cake__keyspace_meta);
        if (err == 0)
            err = add_keyspace_meta(lane, keyspace, cake__keyspace_retired_meta);
        if (err == 0)
            err = add_keyspace_meta(lane, keyspace, cake__keyspace_sums_meta);
    }
    lane->clock_bound = 0;
    if (err == 0 && is_dirty)
        err = add_clock_bound(lane);
    if (err == 0 && lane->raises_format)
        err = add_identity(lane);
    if (err == 0)
        err = gather_metas(lane);
    if (err == 0)
        err = cake__expiry_reserve(lane->store, lane->deadlines);
    lane->deadlines = err == 0 ? lane->deadlines : 0;
    return err;
}

/* ---- writing it: on the lane's thread -----------------------------------------------------------------------------*/

typedef struct {
    cake__buf_t *into;
    const cake_record_t *record;
    size_t key_len, value_len;
    bool is_found, expires;
} reissue_t;

static int on_reissued_row(void *arg, const cake_row_t *row)
{
    reissue_t *reissue = arg;
    reissue->is_found = true;
    reissue->expires = cake__row_value(row).expires;
    reissue->key_len = row->key.len;
    reissue->value_len = row->value.len;
    cake__put_bytes(reissue->into, row->key.data, row->key.len);
    cake__put_bytes(reissue->into, row->value.data, row->value.len);
    if (reissue->into->err == 0 && reissue->expires)
        set_since(reissue->into->data + reissue->into->len - row->value.len, reissue->record);
    return reissue->into->err;
}

static int fill_reissued(cake__commit_lane_t *lane)
{
    cake_storage_t *storage = lane->store->storage;
    for (size_t i = 0; i < lane->write_count; i++) {
        cake_write_t *write = &lane->writes[i];
        if (write->kind == CAKE_WRITE_ERASE || write->key.data != NULL)
            continue;
        reissue_t reissue = {.into = &lane->reissued, .record = write->value.data};
        int err = storage->ops->fetch(storage, write->keyspace, &write->id, 1, on_reissued_row, &reissue);
        if (err != 0 || !reissue.is_found)
            return err != 0 ? err : CAKE_ECORRUPT;
        write->key = cake__slice(NULL, reissue.key_len); /* the buffer may still move */
        write->value = cake__slice(NULL, reissue.value_len);
        write->dot.seq = cake__row_seq(write->dot.seq, reissue.expires);
    }
    const uint8_t *at = lane->reissued.data;
    for (size_t i = 0; i < lane->write_count; i++) {
        cake_write_t *write = &lane->writes[i];
        if (write->kind == CAKE_WRITE_ERASE || write->key.data != NULL)
            continue;
        write->key.data = at;
        write->value.data = at + write->key.len;
        at += write->key.len + write->value.len;
    }
    return 0;
}

static void run_batch(void *arg)
{
    cake__commit_lane_t *lane = arg;
    cake_storage_t *storage = lane->store->storage;
    cake_batch_t batch = {lane->index, lane->writes, lane->write_count, lane->metas, lane->meta_count};
    lane->result = fill_reissued(lane);
    cake__memory_allow_overdraft(storage, lane->may_overdraw);
    if (lane->result == 0 && (batch.write_count > 0 || batch.meta_count > 0))
        lane->result = cake__dead_ranges_write(lane->store, &batch);
    if (lane->caller_err != NULL)
        *lane->caller_err = lane->result;
}

static void on_batch_done(void *arg)
{
    cake__commit_lane_t *lane = arg;
    finish_batch(lane, lane->result);
    if (!cake__list_is_empty(&lane->tasks) && !cake__list_is_linked(&lane->ready_link))
        cake__list_push_back(&lane->store->lanes->ready, &lane->ready_link);
    lane->store->env->ops->defer(lane->store->env, &lane->store->lanes->drain);
}

/* ---- its end ------------------------------------------------------------------------------------------------------*/

/* Called before the tasks end, which own the values. */
static void note_deadlines(const cake__commit_lane_t *lane)
{
    cake__held_t *keyspace;
    for (size_t i = 0; i < lane->write_count; i++) {
        const cake_write_t *write = &lane->writes[i];
        if ((write->dot.seq & CAKE__SEQ_EXPIRES) != 0 &&
            cake__keyspace_find(lane->store, write->keyspace, false, &keyspace) == 0)
            cake__expiry_add(keyspace, write);
    }
}

static bool erases_documents(const cake__held_t *keyspace)
{
    size_t count;
    cake_record_t record;
    const cake_id_t *erases = cake__change_erases(keyspace->change, &count);
    for (size_t i = 0; i < count; i++) {
        if (cake_orswot_get(keyspace->set, &erases[i], &record) && !record.is_tombstone)
            return true;
    }
    return false;
}

static void commit_keyspace(cake__held_t *keyspace)
{
    cake_store_t *store = keyspace->store;
    size_t count;
    (void)cake__change_puts(keyspace->change, &count);
    store->hooks->on_written(keyspace);
    store->documents->untold += erases_documents(keyspace);
    store->hooks->on_committing(keyspace);
    cake__change_commit(keyspace->change);
    keyspace->change = NULL;
    cake__keyspace_committed(keyspace);
    if (keyspace->is_unlisted && count > 0) /* purge.c finds the other keyspaces in documents->changed. */
        cake__purge_again(keyspace);
}

/* Whether the batch may be sent to peers before it is on disk here. Not with a new bound for the clock, which has to be
 * durable first; not if storages fetch the values from this node, which does not have them yet; not with reissued
 * records (rule 5) nor after refused ones (rule 6), whose dots no message brings; and not after a failure: what a full
 * disk refuses must not take effect elsewhere. Nor if a context lists many actors already: if the batch is refused, it
 * gets one more. */
static bool may_go_ahead(const cake__commit_lane_t *lane)
{
    for (size_t i = 0; i < lane->touched_count; i++) {
        const cake__held_t *keyspace = lane->touched[i];
        if (cake__list_is_linked(&keyspace->crowded_link) || cake__change_has_refused(keyspace->change))
            return false;
    }
    const cake_store_t *store = lane->store;
    bool is_bounded = cake_clock_last(cake_node_clock(store->node)) < store->lanes->clock_bound;
    bool has_room = !lane->has_failed && lane->room.err == 0;
    if (store->lanes->refused_ahead >= CAKE__REFUSED_AHEAD_MAX)
        return false;
    return is_bounded && !store->storage_fetches && !lane->has_reissued && has_room;
}

/* The batch has failed, but may have reached the disk or a peer all the same. Its dots may turn up, so they are not
 * used again (invariant I0). Those that a peer may have are lost to this actor (rule 6): the set takes a new one. */
static void abort_keyspace(cake__held_t *keyspace, bool was_ahead)
{
    cake__change_refuse(keyspace->change);
    keyspace->change = NULL;
    if (!was_ahead)
        return;
    keyspace->actor = cake__actor_of(cake__draw_u64(keyspace->store->env), cake_node_id(keyspace->store->node));
    cake__orswot_take_actor(keyspace->set, keyspace->actor);
}

static void finish_batch(cake__commit_lane_t *lane, int err)
{
    cake_store_t *store = lane->store;
    cake__list_t done;
    store->lanes->refused_ahead += err != 0 && lane->is_ahead && lane->touched_count > 0;
    if (err != 0 && lane->touched_count > 0)
        cake__room_look(lane->touched[0]);
    for (size_t i = 0; i < lane->touched_count; i++) {
        if (err == 0)
            commit_keyspace(lane->touched[i]);
        else
            abort_keyspace(lane->touched[i], lane->is_ahead);
    }
    lane->touched_count = 0;
    cake__expiry_release(store, lane->deadlines);
    if (err == 0 && lane->deadlines > 0)
        note_deadlines(lane);
    cake__wipes_finish(lane, err);
    if (err != 0 && !lane->has_failed) /* a full disk refuses every batch: one message is enough */
        cake__log(store->log, CAKE_LOG_ERROR, "the storage backend failed to write a batch of %zu rows: %s",
                  lane->write_count, cake_strerror(err));
    /* a batch without rows says nothing about the disk; nor does a small one of no use about the next large one */
    bool is_trial = lane->batch.next == &lane->room.task.link;
    if (err != 0 || (!is_trial && (lane->write_count > 0 || lane->meta_count > 0)))
        lane->has_failed = err != 0;
    if (err == 0 && lane->clock_bound > store->lanes->clock_bound)
        store->lanes->clock_bound = lane->clock_bound;
    store->lanes->has_format_2 |= err == 0 && lane->raises_format;
    if (err == 0 && (lane->write_count > 0 || lane->meta_count > 0))
        cake__histogram_record(&store->lanes->commit_duration, cake__now_ns(store->env) - lane->busy_since_ns, 1);
    store->stats.commits += err == 0;
    store->stats.commits_failed += err != 0;
    cake__list_init(&done);
    cake__list_splice(&done, &lane->batch);
    lane->is_busy = false;
    cake__list_t *link;
    while ((link = cake__list_pop_front(&done)) != NULL) {
        cake__task_t *task = CAKE_CONTAINER_OF(link, cake__task_t, link);
        CAKE_ASSERT(store->lanes->pending_bytes >= task->bytes);
        store->lanes->pending_bytes -= task->bytes;
        task->finish(task, err);
    }
    cake__store_check_stopped(store);
}

/* If the batch is a single write that a thread waits for, that thread is woken and writes it itself. Otherwise the
 * lane's thread would be woken to write it, and then the waiting one to hear of it. */
static bool is_for_caller(cake__commit_lane_t *lane)
{
    bool is_alone = lane->batch.next == lane->batch.prev;
    return is_alone && lane->store->writes_anywhere &&
           lane->store->hooks->offer_batch(CAKE_CONTAINER_OF(lane->batch.next, cake__task_t, link), lane);
}

static void start_batch(cake__commit_lane_t *lane)
{
    CAKE_ASSERT(!lane->is_busy && lane->touched_count == 0);
    lane->is_busy = true;
    lane->busy_since_ns = cake__now_ns(lane->store->env);
    lane->is_ahead = false;
    int err = make_batch(lane);
    if (err != 0) {
        finish_batch(lane, err);
        return;
    }
    bool has_rows = lane->write_count > 0 || lane->meta_count > 0;
    lane->caller_err = NULL;
    if (lane->worker != NULL && has_rows && is_for_caller(lane))
        return;
    if (lane->worker != NULL && has_rows) {
        lane->store->env->ops->lane_submit(lane->worker, &lane->work);
        lane->is_ahead = may_go_ahead(lane);
        if (lane->is_ahead)
            lane->store->hooks->on_writing(lane->store, &lane->batch);
        return;
    }
    run_batch(lane);
    finish_batch(lane, lane->result);
}

/* Runs at the end of a turn of the loop, so that all tasks of that turn go into one batch. */
void cake__drain_lanes(void *arg)
{
    cake_store_t *store = arg;
    cake__list_t *link;
    while ((link = cake__list_pop_front(&store->lanes->ready)) != NULL) {
        cake__commit_lane_t *lane = CAKE_CONTAINER_OF(link, cake__commit_lane_t, ready_link);
        if (!lane->is_busy && !cake__list_is_empty(&lane->tasks))
            start_batch(lane);
        bool has_more = !lane->is_busy && !cake__list_is_empty(&lane->tasks);
        if (has_more && !cake__list_is_linked(&lane->ready_link))
            cake__list_push_back(&store->lanes->ready, &lane->ready_link);
    }
}

void cake__lane_submit(cake__commit_lane_t *lane, cake__task_t *task)
{
    cake_store_t *store = lane->store;
    cake__list_init(&task->link);
    const bool is_blocked = task->keyspace != NULL && task->keyspace->blocked != NULL && !task->is_from_witness;
    cake__list_push_back(is_blocked ? task->keyspace->blocked : &lane->tasks, &task->link);
    store->lanes->pending_bytes += task->bytes;
    if (lane->is_busy)
        return; /* on_batch_done drains again */
    if (!cake__list_is_linked(&lane->ready_link))
        cake__list_push_back(&store->lanes->ready, &lane->ready_link);
    store->env->ops->defer(store->env, &store->lanes->drain);
}

/* ---- opening and freeing ------------------------------------------------------------------------------------------*/

int cake__lanes_open(cake_store_t *store)
{
    for (unsigned i = 0; i < store->lanes->count; i++) {
        cake__commit_lane_t *lane = &store->lanes->all[i];
        lane->work = (cake_work_t){.run = run_batch, .done = on_batch_done, .arg = lane};
        if (store->is_inline)
            continue;
        int err = store->env->ops->lane_open(store->env, "cake-lane", &lane->worker);
        if (err != 0)
            return err;
    }
    return 0;
}

bool cake__lanes_refuse(const cake_store_t *store)
{
    bool refuse = false;
    for (unsigned i = 0; i < store->lanes->count; i++)
        refuse |= store->lanes->all[i].room.err != 0;
    return refuse;
}

uint64_t cake__lane_busy_ms(const cake__commit_lane_t *lane)
{
    const bool is_busy = lane->is_busy && !lane->store->storage_fetches;
    return is_busy ? (cake__now_ns(lane->store->env) - lane->busy_since_ns) / CAKE_NS_PER_MS : 0;
}

bool cake__lanes_are_stuck(const cake_store_t *store)
{
    const uint64_t limit_ms = cake__min_u64(cake__max_u64(store->options.timeout_ms, LAGS_MS), CAKE__LANE_HANGS_MS);
    bool lags = false;
    for (unsigned i = 0; i < store->lanes->count; i++)
        lags |= cake__lane_busy_ms(&store->lanes->all[i]) >= limit_ms;
    return lags || cake__lanes_refuse(store);
}

bool cake__lanes_are_idle(const cake_store_t *store)
{
    for (unsigned i = 0; i < store->lanes->count; i++) {
        if (store->lanes->all[i].is_busy || !cake__list_is_empty(&store->lanes->all[i].tasks))
            return false;
    }
    return true;
}

void cake__lanes_free(cake_store_t *store)
{
    for (unsigned i = 0; i < store->lanes->count; i++) {
        cake__commit_lane_t *lane = &store->lanes->all[i];
        cake__free(store->alloc, lane->touched);
        cake__free(store->alloc, lane->writes);
        cake__free(store->alloc, lane->pieces);
        cake__free(store->alloc, lane->metas);
        cake__buf_free(&lane->scratch);
        cake__buf_free(&lane->reissued);
    }
    cake__free(store->alloc, store->lanes->all);
}

void cake__put_identity(const cake_store_t *store, uint8_t format, cake__buf_t *out)
{
    cake__put_u8(out, format);
    cake__put_u16(out, cake_node_id(store->node));
    cake__put_string(out, cake__slice_str(cake_node_cluster_id(store->node)));
}

void cake__store_read(cake_store_t *store, cake_slice_t keyspace, cake_work_t *work)
{
    if (store->is_inline) {
        work->run(work->arg);
        work->done(work->arg);
        return;
    }
    cake_lane_t *lane = store->lanes->reader;
    if (!store->reads_anywhere)
        lane = store->lanes->all[store->storage->ops->lane_of(store->storage, keyspace)].worker;
    store->env->ops->lane_submit(lane, work);
}
