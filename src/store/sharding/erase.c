/* erase.c implements erase.h. */
#include "store/sharding/erase.h"

#include "store/documents/keyspace.h"
#include "store/documents/lane.h"
#include "store/frontend.h"
#include "store/sharding/lineage.h"
#include "store/sharding/poll.h"
#include "store/replicas/peers.h"
#include "store/writing/write.h"

#define STEP_ROWS 512u /* Other writes wait for a batch of this many erasures. */
#define PAUSE_MS  1u

/* An erasure is in the lane, is reading, or waits for its timer. */
typedef struct erasure {
    cake__task_t task;
    cake_work_t work;
    cake_timer_t timer;
    cake__held_t *held;
    cake__keyspace_metas_t metas;
    int err;
    size_t count;
    cake_write_t rows[STEP_ROWS];
} erasure_t;

static bool is_orphan(const cake__held_t *held)
{
    return held->is_unlisted && held->shard == NULL &&
           cake__sharded_find(held->store, cake__slice_str(held->name)) == NULL;
}

static bool has_rows(const cake__held_t *held)
{
    return held->is_erasing || !cake__context_is_empty(cake__keyspace_context(held));
}

static void end_erasure(erasure_t *erasure)
{
    cake_store_t *store = erasure->held->store;
    store->env->ops->timer_cancel(store->env, &erasure->timer);
    store->sharding->eraser->running = NULL;
    cake__free(store->alloc, erasure);
}

/* The keyspace waits until no other one needs to be erased, and then starts again with the marker. */
static void note_failure(cake__held_t *held, int err)
{
    cake__eraser_t *eraser = held->store->sharding->eraser;
    if (eraser->failed != held)
        cake__log(held->store->log, CAKE_LOG_WARN, "cannot erase the obsolete copy of keyspace %s: %s; retrying",
                  held->name + (held->shard != NULL ? CAKE__SHARD_MARK_BYTES : 0), cake_strerror(err));
    eraser->failed = held;
}

static void on_written(cake__task_t *task, int err)
{
    erasure_t *erasure = CAKE_CONTAINER_OF(task, erasure_t, task);
    cake__held_t *held = erasure->held;
    const bool is_last = task->row_count == 0 && task->meta_count == 1;
    if (err == 0 && !is_last && held->store->state == CAKE__STORE_RUNNING) {
        cake__timer_arm_ms(held->store->env, &erasure->timer, PAUSE_MS);
        return;
    }
    end_erasure(erasure);
    if (err != 0)
        note_failure(held, err);
    if (err != 0 || !is_last)
        return;
    CAKE_ASSERT(held->is_erasing);
    held->is_erasing = false;
    if (held->store->sharding->eraser->failed == held)
        held->store->sharding->eraser->failed = NULL;
    if (held->shard != NULL) {
        char text[CAKE__SHARD_TEXT_MAX];
        cake__log(held->store->log, CAKE_LOG_INFO, "%s",
                  cake__shard_say(held->shard, text, "this node has erased its copy"));
        cake__shard_take_role(held->shard);
    }
    cake__erase_next(held->store);
}

static void submit(erasure_t *erasure, size_t meta_count)
{
    cake__held_t *held = erasure->held;
    erasure->task = (cake__task_t){.finish = on_written,
                                   .metas = erasure->metas.writes,
                                   .meta_count = meta_count,
                                   .rows = erasure->rows,
                                   .row_count = erasure->count,
                                   .is_apart = true,
                                   .may_overdraw = true};
    cake__lane_submit(held->lane, &erasure->task);
}

static int on_row(void *arg, const cake_row_t *row)
{
    erasure_t *erasure = arg;
    erasure->rows[erasure->count++] =
        (cake_write_t){.kind = CAKE_WRITE_ERASE, .keyspace = cake__slice_str(erasure->held->name), .id = row->id};
    return erasure->count == STEP_ROWS ? CAKE_ETOOBIG : 0;
}

static void find_rows(void *arg)
{
    erasure_t *erasure = arg;
    cake_storage_t *storage = erasure->held->store->storage;
    erasure->count = 0;
    erasure->err = storage->ops->metadata(storage, cake__slice_str(erasure->held->name), on_row, erasure);
}

static void on_rows(void *arg)
{
    erasure_t *erasure = arg;
    cake_store_t *store = erasure->held->store;
    store->lanes->reads_running--;
    erasure->metas.writes[0].value = cake__slice(NULL, 0);
    const bool has_failed = erasure->err != 0 && erasure->count < STEP_ROWS;
    if (has_failed)
        note_failure(erasure->held, erasure->err);
    if (has_failed || store->state != CAKE__STORE_RUNNING)
        end_erasure(erasure);
    else
        submit(erasure, erasure->count == 0 ? 1 : 0);
    cake__store_check_stopped(store);
}

static void read_rows(void *arg)
{
    erasure_t *erasure = arg;
    cake_store_t *store = erasure->held->store;
    store->lanes->reads_running++;
    erasure->work = (cake_work_t){.run = find_rows, .done = on_rows, .arg = erasure};
    cake__store_read(store, cake__slice_str(erasure->held->name), &erasure->work);
}

static void start_erasure(cake__held_t *held)
{
    cake_store_t *store = held->store;
    CAKE_ASSERT(store->sharding->eraser->running == NULL);
    CAKE_ASSERT(held->shard == NULL || !cake__shard_receives(held->shard));
    erasure_t *erasure = cake__calloc(store->alloc, 1, sizeof *erasure);
    if (erasure == NULL || (!held->is_erasing && cake__keyspace_discard(held) != 0)) {
        cake__free(store->alloc, erasure);
        return;
    }
    erasure->held = held;
    erasure->timer = CAKE_TIMER_INIT(read_rows, erasure);
    store->sharding->eraser->running = erasure;
    cake__keyspace_erasing_metas(held, &erasure->metas);
    submit(erasure, CAKE_COUNT_OF(erasure->metas.writes));
    if (held->shard != NULL) {
        held->shard->sample = (cake__shard_sample_t){0};
        held->shard->generation++;
        cake__member_progress_reset(held->shard);
        cake__shard_take_role(held->shard);
    }
}

/* ---- Which copies are erased ------------------------------------------------------------------------------------- */

/* A copy that has not joined has only writes of other members. Any other copy may have the last instance of a write
 * that no quorum has acknowledged, so it stays until every voter has reported all its writes. A full voter is
 * skipped if another voter has the writes, because only erasures can relieve a cluster whose disks are all full.
 * A voter that is down is skipped if a majority has the writes, so that it delays no drain. */
static bool is_handed_over(const cake__store_shard_t *shard)
{
    const cake__members_t voters = cake__layout_voters(&shard->layout);
    if (shard->copy_state == CAKE__COPY_OUTDATED)
        return !cake__shard_is_set_aside(shard);
    if (shard->layout.count == 0)
        return true;
    if (!cake__orswot_is_joined(shard->held->set)) /* Without a voter, a partial copy may be all that is left. */
        return voters != 0 || cake_orswot_live(shard->held->set) == 0;
    if (shard->own == 0 || shard->layout.phase != CAKE__SHARD_STABLE ||
        voters != cake__layout_with(&shard->layout, CAKE__MEMBER_CURRENT))
        return false;
    cake__members_t covering = 0, full = 0;
    for (unsigned i = 0; i < shard->layout.count; i++) {
        const cake__acked_t *acked = cake__keyspace_acked(shard->held, shard->layout.members[i].node_id, false);
        const cake__peer_t *peer = cake__shard_peer(shard, i);
        covering |=
            acked != NULL && cake__context_covers(&acked->context, cake__keyspace_context(shard->held)) ? 1u << i : 0;
        full |= peer != NULL && peer->refuses ? 1u << i : 0;
    }
    const bool has_majority = 2 * cake__members_count(voters & covering) > cake__members_count(voters);
    const cake__members_t skipped = full | (has_majority ? ~cake__shard_live_members(shard) : 0);
    return (voters & covering) != 0 && (voters & ~covering & ~skipped) == 0;
}

static bool is_obsolete(const cake__store_shard_t *shard)
{
    const cake__store_sharding_t *sharding = shard->store->sharding;
    return sharding->disk != 0 && sharding->stored_version >= shard->layout.epoch && !cake__shard_receives(shard) &&
           cake__shard_has_copy(shard) && atomic_load(&shard->pins) == CAKE__SHARD_CLOSED &&
           cake__keyspace_is_idle(shard->held) && is_handed_over(shard);
}

/* An unsharded keyspace with the name of a sharded one is hidden. It is erased when it has no documents, or when the
 * sharded keyspace is deleted. */
static bool is_leftover(const cake__held_t *held, const cake__sharded_t *keyspace)
{
    if (held == NULL || held->is_erasing)
        return held != NULL;
    return has_rows(held) && (cake_orswot_live(held->set) == 0 || cake__sharded_is_deleted(keyspace)) &&
           cake__keyspace_is_idle(held);
}

/* Frees the names whose hidden keyspaces are empty, and returns an orphan that can be erased now, or NULL. */
static cake__held_t *review_orphans(cake_store_t *store)
{
    const cake__store_sharding_t *sharding = store->sharding;
    cake__eraser_t *eraser = sharding->eraser;
    if (!eraser->may_have_orphans || sharding->stored_version < sharding->renumbered)
        return NULL;
    cake__held_t *held, *found = NULL;
    bool has_freed = false, is_pending = false;
    for (size_t cursor = 0; (held = cake__map_next(&store->documents->keyspaces, &cursor)) != NULL;) {
        if (!held->is_deleted && !is_orphan(held))
            continue;
        if (held->is_erasing || (held->is_deleted && has_rows(held))) {
            is_pending = true;
            found = held != eraser->failed && cake__keyspace_is_idle(held) ? held : found;
            continue;
        }
        held->is_deleted &= eraser->has_list;
        if (!eraser->has_list && is_orphan(held) && cake__keyspace_is_hidden(held)) {
            cake__keyspace_relist(held);
            has_freed = true;
        }
    }
    eraser->may_have_orphans = is_pending || eraser->has_list;
    eraser->is_list_due = eraser->has_list && !is_pending;
    if (has_freed)
        cake__writes_release_held(store);
    return found;
}

void cake__erase_put_list(cake_store_t *store, cake__buf_t *out)
{
    cake__eraser_t *eraser = store->sharding->eraser;
    const cake__held_t *held;
    eraser->is_list_due = false;
    for (size_t cursor = 0;
         eraser->may_have_orphans && (held = cake__map_next(&store->documents->keyspaces, &cursor)) != NULL;) {
        if (held->is_deleted && has_rows(held)) {
            cake__put_string(out, cake__slice_str(held->name));
            eraser->has_list = true;
        }
    }
}

static int on_list(void *list, cake_slice_t name, cake_slice_t value)
{
    if (cake__slice_equal(name, cake__slice_str(CAKE__DELETED_META)))
        cake__put_bytes(list, value.data, value.len);
    return 0;
}

/* A name whose keyspace is already erased gets an empty one, because it must stay closed until the list is removed. */
static int load_list(cake_store_t *store)
{
    cake__buf_t list = {.alloc = store->alloc};
    int err = store->storage->ops->metas(store->storage, 0, cake__slice_str(CAKE__DELETED_META), on_list, &list);
    err = err != 0 ? err : list.err;
    store->sharding->eraser->has_list = list.len > 0;
    for (cake__reader_t reader = cake__reader(list.data, list.len); err == 0 && cake__reader_left(&reader) > 0;) {
        const cake_slice_t name = cake__get_string(&reader, CAKE_KEYSPACE_NAME_MAX);
        cake__held_t *held;
        err =
            cake__is_name(name, CAKE_KEYSPACE_NAME_MAX) ? cake__keyspace_find(store, name, true, &held) : CAKE_ECORRUPT;
        if (err == 0)
            held->is_deleted = held->shard == NULL;
    }
    cake__buf_free(&list);
    return err;
}

int cake__erase_load(cake_store_t *store)
{
    cake__held_t *held;
    if (store->sharding->version == 0)
        return 0;
    store->sharding->eraser->may_have_orphans = true;
    const int err = load_list(store);
    for (size_t cursor = 0; (held = cake__map_next(&store->documents->keyspaces, &cursor)) != NULL;) {
        if (held->is_erasing || held->is_deleted)
            cake__keyspace_unlist(held);
    }
    return err;
}

bool cake__erase_is_pending(const cake_store_t *store, cake_slice_t name)
{
    const cake__held_t *held = cake__map_get(&store->documents->keyspaces, name);
    return held != NULL && cake__keyspace_is_hidden(held) && has_rows(held);
}

bool cake__name_is_orphaned(const cake_store_t *store, cake_slice_t name)
{
    const cake__held_t *held = cake__map_get(&store->documents->keyspaces, name);
    return held != NULL && !cake__is_shard_keyspace(name) && is_orphan(held);
}

static cake__held_t *find_obsolete(cake_store_t *store)
{
    cake__held_t *failed = store->sharding->eraser->failed;
    const bool is_steady = cake__shards_are_steady(store);
    for (cake__sharded_t *keyspace = store->sharded; keyspace != NULL; keyspace = keyspace->next) {
        cake__held_t *hidden = cake__keyspace_get(store, cake__slice_str(keyspace->definition.name));
        if (hidden != failed && is_leftover(hidden, keyspace))
            return hidden;
        for (unsigned i = 0; !is_steady && i < keyspace->definition.shard_count; i++) {
            cake__held_t *held = keyspace->shards[i].held;
            if (held->is_erasing ? held != failed : is_obsolete(&keyspace->shards[i]))
                return held;
        }
    }
    return failed != NULL && failed->is_erasing ? failed : NULL;
}

void cake__erase_next(cake_store_t *store)
{
    if (store->state != CAKE__STORE_RUNNING)
        return;
    cake__held_t *orphan = review_orphans(store);
    if (store->sharding->eraser->running != NULL)
        return;
    cake__held_t *held = orphan != NULL ? orphan : find_obsolete(store);
    if (held != NULL)
        start_erasure(held);
}

void cake__erase_stop(cake_store_t *store)
{
    erasure_t *erasure = store->sharding->eraser->running;
    if (erasure != NULL && erasure->timer.is_armed)
        end_erasure(erasure);
}
