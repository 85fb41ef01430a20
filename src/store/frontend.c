#include "store/frontend.h"

#include "crdt/clearing.h"
#include "node/level.h"
#include "storage/storage.h"
#include "store/documents/keyspace.h"
#include "store/documents/lane.h"
#include "store/replicas/features.h"
#include "store/replicas/peers.h"
#include "store/sending/distributor.h"
#include "store/shard_frontend.h"
#include "store/sharding/levels.h"

size_t cake__store_live_records(cake_store_t *store, cake_slice_t keyspace)
{
    const cake__held_t *held = cake__keyspace_get(store, keyspace);
    return held == NULL ? 0 : cake_orswot_live(held->set);
}

bool cake__store_needs_slower_writes(cake_store_t *store)
{
    bool needs = cake__memory_has_tombstones(store->storage, CAKE__MANY_TOMBSTONES_PERCENT);
    for (cake__peer_view_t view = {0}; needs && cake__store_next_peer(store, &view);)
        needs = view.is_up || !view.is_replica;
    return needs;
}

/* ---- isolation ----------------------------------------------------------------------------------------------------*/

void cake__store_list_staged(cake_store_t *store, cake_slice_t keyspace, void (*fn)(void *arg, cake_slice_t key),
                             void *arg)
{
    const cake__held_t *held = cake__keyspace_get(store, keyspace);
    if (held == NULL || held->change == NULL)
        return;
    size_t count;
    const cake__staged_t *puts = cake__change_puts(held->change, &count);
    for (size_t i = 0; i < count; i++) {
        const cake__value_t *value = puts[i].tag;
        if (value != NULL)
            fn(arg, cake__id_clears(&puts[i].record.id) ? cake__slice(NULL, 0) : value->key);
    }
}

struct cake__keyspace_lock {
    cake__held_t *keyspace;
    cake__task_t barrier; /* This empty task finishes after the tasks that were submitted before the lock. */
    cake__list_t blocked;
    cake_event_fn granted;
    void *arg;
};

static void finish_barrier(cake__task_t *task, int err)
{
    const cake__keyspace_lock_t *lock = CAKE_CONTAINER_OF(task, cake__keyspace_lock_t, barrier);
    (void)err;
    lock->granted(lock->arg);
}

cake__keyspace_lock_t *cake__keyspace_lock(cake_store_t *store, cake_slice_t keyspace, cake_event_fn granted, void *arg)
{
    cake__held_t *held = cake__keyspace_get(store, keyspace);
    CAKE_ASSERT(held != NULL && held->blocked == NULL);
    cake__keyspace_lock_t *lock = cake__malloc(store->alloc, sizeof *lock);
    if (lock == NULL)
        return NULL;
    *lock = (cake__keyspace_lock_t){.keyspace = held, .barrier.finish = finish_barrier, .granted = granted, .arg = arg};
    cake__list_init(&lock->blocked);
    held->blocked = &lock->blocked;
    cake__lane_submit(held->lane, &lock->barrier);
    return lock;
}

void cake__keyspace_unlock(cake__keyspace_lock_t *lock)
{
    cake__held_t *held = lock->keyspace;
    held->blocked = NULL;
    while (!cake__list_is_empty(&lock->blocked)) {
        cake__task_t *task = CAKE_CONTAINER_OF(cake__list_pop_front(&lock->blocked), cake__task_t, link);
        held->store->lanes->pending_bytes -= task->bytes; /* Submitting the task counts its bytes again. */
        cake__lane_submit(held->lane, task);
    }
    cake__free(held->store->alloc, lock);
}

/* ---- local state ------------------------------------------------------------------------------------------------- */

#define LOCAL_STATE_META "frontend"

typedef struct {
    cake__task_t task;
    cake_store_t *store;
    cake_meta_write_t meta;
    cake__buf_t value;
    void (*done)(void *arg, int err);
    void *arg;
} state_write_t;

static void on_state_written(cake__task_t *task, int err)
{
    state_write_t write = *CAKE_CONTAINER_OF(task, state_write_t, task);
    cake__free(write.store->alloc, CAKE_CONTAINER_OF(task, state_write_t, task));
    cake__buf_free(err == 0 ? &write.store->local_state : &write.value);
    if (err == 0)
        write.store->local_state = write.value;
    write.done(write.arg, err);
}

int cake__local_state_save(cake_store_t *store, cake_slice_t value, void (*done)(void *arg, int err), void *arg)
{
    if (cake__store_is_stopping(store))
        return CAKE_ECLOSED;
    state_write_t *write = cake__malloc(store->alloc, sizeof *write);
    if (write == NULL)
        return CAKE_ENOMEM;
    *write = (state_write_t){.store = store, .value.alloc = store->alloc, .done = done, .arg = arg};
    cake__put_bytes(&write->value, value.data, value.len);
    if (write->value.err != 0) {
        cake__free(store->alloc, write);
        return CAKE_ENOMEM;
    }
    write->meta = (cake_meta_write_t){cake__slice_str(LOCAL_STATE_META), cake__buf_slice(&write->value)};
    write->task = (cake__task_t){
        .finish = on_state_written, .metas = &write->meta, .meta_count = 1, .is_apart = true, .may_overdraw = true};
    cake__lane_submit(&store->lanes->all[0], &write->task);
    return 0;
}

static int on_state_read(void *arg, cake_slice_t name, cake_slice_t value)
{
    cake__buf_t *state = arg;
    if (cake__slice_equal(name, cake__slice_str(LOCAL_STATE_META)))
        cake__put_bytes(state, value.data, value.len);
    return state->err;
}

int cake__local_state_load(cake_store_t *store)
{
    cake__buf_init(&store->local_state, store->alloc);
    const int err = store->storage->ops->metas(store->storage, 0, cake__slice_str(LOCAL_STATE_META), on_state_read,
                                               &store->local_state);
    return store->local_state.err != 0 ? store->local_state.err : err;
}

/* ---- peers --------------------------------------------------------------------------------------------------------*/

bool cake__store_next_peer(const cake_store_t *store, cake__peer_view_t *view)
{
    cake__list_t *next = view->peer == NULL ? store->peers->all.next : view->peer->link.next;
    if (next == &store->peers->all)
        return false;
    cake__peer_t *peer = CAKE_CONTAINER_OF(next, cake__peer_t, link);
    *view = (cake__peer_view_t){.peer = peer,
                                .node_id = peer->node_id,
                                .is_replica = peer->is_replica,
                                .is_up = cake__peer_is_there(peer),
                                .may_serve_redis = cake__peer_understands(peer, CAKE__FEATURE_TELLS),
                                .has_format_2 = cake__peer_understands(peer, CAKE__FEATURE_FORMAT_2)};
    return true;
}

bool cake__store_understands(const cake_store_t *store, cake__feature_t feature)
{
    return cake__replicas_understand(store, feature);
}

bool cake__store_lacks(const cake_store_t *store, cake__feature_t feature, char out[CAKE__STORE_LACKING_TEXT])
{
    return cake__replicas_lack(store, feature, out);
}

bool cake__store_may_ask(const cake_store_t *store, cake__feature_t feature)
{
    return cake__replicas_may_be_asked(store, feature);
}

void cake__store_flush_to(const cake__peer_view_t *view)
{
    cake__peer_flush_urgent(view->peer);
}

/* ---- receipts -----------------------------------------------------------------------------------------------------*/

typedef struct cake__receipt {
    uint16_t node_id;
    uint64_t run; /* A peer that has restarted may have lost everything, so the dots belong to this run of it. */
    cake__context_t dots;
} receipt_t;

void cake__receipts_free(cake__receipts_t *receipts)
{
    for (size_t i = 0; i < receipts->count; i++)
        cake__context_free(&receipts->all[i].dots);
    if (receipts->all != NULL)
        cake__free(receipts->store->alloc, receipts->all);
}

/* Returns NULL if memory has run out. */
static cake__context_t *dots_of(cake__receipts_t *receipts, const cake__peer_t *peer)
{
    const cake_alloc_t *alloc = receipts->store->alloc;
    size_t at = 0;
    while (at < receipts->count && receipts->all[at].node_id != peer->node_id)
        at++;
    if (at == receipts->count) {
        receipt_t *all = cake__grow(alloc, receipts->all, at, &receipts->capacity, sizeof *all);
        if (all == NULL)
            return NULL;
        receipts->all = all;
        all[receipts->count++] = (receipt_t){.node_id = peer->node_id};
        cake__context_init(&all[at].dots, alloc);
    }
    if (receipts->all[at].run != peer->actor)
        cake__context_free(&receipts->all[at].dots);
    receipts->all[at].run = peer->actor;
    return &receipts->all[at].dots;
}

/* Returns the sequence number up to which the peer has all writes of the actor. The evidence comes from acknowledged
 * batches and from the last comparison of causal contexts. */
static uint64_t base_of(cake__receipts_t *receipts, cake__held_t *keyspace, const cake__peer_t *peer, uint64_t actor)
{
    cake__context_t *dots = dots_of(receipts, peer);
    const cake__acked_t *acked = cake__keyspace_acked(keyspace, peer->node_id, false);
    uint64_t base = acked == NULL ? 0 : cake__context_base(&acked->context, actor);
    if (keyspace->changed_version <= peer->equal_version)
        base = cake__context_base(cake__keyspace_context(keyspace), actor);
    if (dots == NULL)
        return base;
    if (base > cake__context_base(dots, actor))
        (void)cake__context_add_run(dots, actor, 1, base);
    return cake__max_u64(base, cake__context_base(dots, actor));
}

void cake__receipts_before_write(cake__receipts_t *receipts)
{
    cake__list_t *peers = &receipts->store->peers->all;
    cake__held_t *keyspace =
        cake__list_is_empty(peers) ? NULL : cake__keyspace_get(receipts->store, receipts->keyspace);
    for (cake__list_t *link = peers->next; keyspace != NULL && link != peers; link = link->next)
        (void)base_of(receipts, keyspace, CAKE_CONTAINER_OF(link, cake__peer_t, link), keyspace->actor);
}

bool cake__receipts_after_write(cake__receipts_t *receipts)
{
    const cake__held_t *keyspace = cake__keyspace_get(receipts->store, receipts->keyspace);
    if (keyspace == NULL)
        return false;
    if (receipts->last.actor != keyspace->actor)
        receipts->former = receipts->last;
    receipts->last.actor = keyspace->actor;
    receipts->last.seq = cake__context_highest(cake__keyspace_context(keyspace), keyspace->actor);
    return true;
}

bool cake__receipts_delivered(cake__receipts_t *receipts, const cake__peer_t *peer, const cake__unit_t *unit)
{
    if (unit->keyspace == NULL || !cake__slice_equal(receipts->keyspace, cake__slice_str(unit->keyspace->name)))
        return false;
    cake__context_t *dots = dots_of(receipts, peer);
    if (dots != NULL)
        (void)cake__context_add_run(dots, unit->last.actor, unit->last.seq - unit->count + 1, unit->last.seq);
    (void)base_of(receipts, unit->keyspace, peer, unit->last.actor); /* This closes the gaps that lost batches left. */
    return true;
}

bool cake__receipts_cover(cake__receipts_t *receipts, const cake__peer_t *peer, cake_dot_t last)
{
    const cake_dot_t former = receipts->former;
    cake__held_t *keyspace = last.seq == 0 ? NULL : cake__keyspace_get(receipts->store, receipts->keyspace);
    return keyspace == NULL || (base_of(receipts, keyspace, peer, last.actor) >= last.seq &&
                                (former.seq == 0 || base_of(receipts, keyspace, peer, former.actor) >= former.seq));
}

cake__store_shard_t *cake__shard_of_unit(const cake__unit_t *unit)
{
    return unit->keyspace == NULL ? NULL : unit->keyspace->shard;
}

cake__members_t cake__receipts_holders(cake__receipts_t *receipts, const cake__store_shard_t *shard, cake_dot_t last)
{
    const bool is_here = cake__context_base(cake__keyspace_context(shard->held), last.actor) >= last.seq;
    cake__members_t holders = is_here ? shard->own : 0;
    for (unsigned i = 0; i < shard->layout.count; i++) {
        cake__peer_t *peer = cake__shard_peer(shard, i);
        if (cake__shard_counts_peer(peer) && cake__receipts_cover(receipts, peer, last))
            holders |= 1u << i;
        else if (peer != NULL && cake__peer_is_there(peer))
            cake__peer_flush_urgent(peer);
    }
    return holders;
}

bool cake__receipts_reach(cake__receipts_t *receipts, cake_consistency_t level, cake_dot_t last)
{
    cake_store_t *store = receipts->store;
    const cake__store_shard_t *shard = cake__shard_named(store, receipts->keyspace);
    if (shard != NULL)
        return cake__shard_suffices(shard, level, cake__receipts_holders(receipts, shard, last));
    cake_selection_t selection = {
        .level = level, .local_id = cake_node_id(store->node), .local_data_center = store->node->data_center};
    cake__tally_t tally = {0};
    if (cake__level_candidates(store, level, &selection.candidates, &selection.count, &(cake_result_t){0}) != 0 ||
        cake__tally_begin(&tally, store->alloc, &selection) != 0)
        return false;
    for (size_t i = 0; i < selection.count; i++) {
        cake__peer_t *peer = cake__peer_find(store, selection.candidates[i].node_id);
        if (peer != NULL && cake__receipts_cover(receipts, peer, last))
            cake__tally_add(&tally, cake__tally_place(&tally, selection.candidates[i].data_center));
        else if (peer != NULL && cake__peer_is_there(peer))
            cake__peer_flush_urgent(peer);
    }
    const bool is_reached = cake__tally_is_full(&tally);
    cake__tally_free(&tally, store->alloc);
    return is_reached;
}
