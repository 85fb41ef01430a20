/* adoption.c lets a node learn, store and follow the plan.
 *
 * Every message about shards carries the version of its sender's plan, and the node with the older plan fetches the
 * newer one. A node follows a plan immediately, but reports an epoch only when that plan is on its disk.
 *
 *     plan   hail, version varint          reply   hail, the plan if it is newer
 */
#include <stdio.h>

#include "store/catching_up/serve.h"
#include "store/documents/keyspace.h"
#include "store/documents/lane.h"
#include "store/found.h"
#include "store/replicas/join.h"
#include "store/replicas/peers.h"
#include "store/sharding/erase.h"
#include "store/sharding/forward.h"
#include "store/sharding/levels.h"
#include "store/sharding/lineage.h"
#include "store/sharding/poll.h"
#include "store/sharding/sampling.h"
#include "store/sharding/sizes.h"
#include "store/sharding/survey.h"
#include "store/wire/wire.h"
#include "store/writing/write.h"

#define FETCH_STALL_MS 2000u
#define HEDGE_MS       250u /* After this time without the plan, another peer is asked too. */
#define TICK_MS        100u

/* This struct is one allocation for everything that cake__store_sharding_t points to. */
typedef struct {
    cake__store_sharding_t sharding;
    cake__forwarding_t forwarding;
    cake__eraser_t eraser;
    cake__capacity_t capacity;
    cake__sizes_t sizes;
    cake__sampler_t sampler;
} parts_t;

/* ---- Storing ----------------------------------------------------------------------------------------------------- */

typedef struct {
    cake__task_t task;
    cake_store_t *store;
    cake_meta_write_t metas[4];
    cake__buf_t bytes;
    uint64_t version;
} plan_write_t;

static void store_plan(cake_store_t *store);

static void on_stored(cake__task_t *task, int err)
{
    plan_write_t *write = CAKE_CONTAINER_OF(task, plan_write_t, task);
    cake_store_t *store = write->store;
    CAKE_ASSERT(store->sharding->is_storing && write->version >= store->sharding->stored_version);
    store->sharding->is_storing = false;
    if (err == 0) {
        store->sharding->stored_version = write->version;
        store->sharding->eraser->has_list = write->metas[3].value.len > 0;
    }
    cake__buf_free(&write->bytes);
    cake__free(store->alloc, write);
    CAKE_ASSERT(store->sharding->stored_version <= store->sharding->version);
    cake__lineages_stored(store, err);
    if (err != 0)
        return;
    store_plan(store);
    cake__polls_start(store);
    if (store->sharding->eraser->may_have_orphans)
        cake__erase_next(store);
}

/* The same batch raises the stored format, because an older version would copy the shards to all nodes. */
static void store_plan(cake_store_t *store)
{
    cake__store_sharding_t *sharding = store->sharding;
    if (sharding->is_storing || store->state != CAKE__STORE_RUNNING ||
        (!cake__lineages_need_storing(store) && !sharding->eraser->is_list_due &&
         sharding->stored_version == sharding->version))
        return;
    plan_write_t *write = cake__calloc(store->alloc, 1, sizeof *write);
    if (write == NULL)
        return;
    *write = (plan_write_t){.store = store, .bytes.alloc = store->alloc, .version = sharding->version};
    const size_t len = sharding->plan.len;
    cake__put_bytes(&write->bytes, sharding->plan.data, len);
    cake__put_identity(store, CAKE__STORE_FORMAT, &write->bytes);
    const size_t marks = write->bytes.len;
    cake__lineages_encode(store, &write->bytes);
    const size_t list = write->bytes.len;
    cake__erase_put_list(store, &write->bytes);
    if (write->bytes.err != 0) {
        cake__buf_free(&write->bytes);
        cake__free(store->alloc, write);
        return;
    }
    write->metas[0] = (cake_meta_write_t){cake__slice_str(CAKE__PLAN_META), cake__slice(write->bytes.data, len)};
    write->metas[1] =
        (cake_meta_write_t){cake__slice_str(CAKE__IDENTITY_META), cake__slice(write->bytes.data + len, marks - len)};
    write->metas[2] =
        (cake_meta_write_t){cake__slice_str(CAKE__OUTDATED_META), cake__slice(write->bytes.data + marks, list - marks)};
    write->metas[3] = (cake_meta_write_t){cake__slice_str(CAKE__DELETED_META),
                                          cake__slice(write->bytes.data + list, write->bytes.len - list)};
    write->task = (cake__task_t){.finish = on_stored,
                                 .metas = write->metas,
                                 .meta_count = CAKE_COUNT_OF(write->metas),
                                 .is_apart = true,
                                 .may_overdraw = true};
    sharding->is_storing = true;
    cake__lane_submit(&store->lanes->all[0], &write->task);
}

/* ---- Following --------------------------------------------------------------------------------------------------- */

static int init_shard(cake_store_t *store, cake__sharded_t *keyspace, unsigned index)
{
    cake__store_shard_t *shard = &keyspace->shards[index];
    shard->store = store;
    shard->keyspace = keyspace;
    shard->index = index;
    shard->generation = keyspace->serial << 32; /* A reused name must not repeat a generation. */
    shard->quorum_ns = store->state == CAKE__STORE_RUNNING ? cake__now_ns(store->env) : 0; /* The shard is new. */
    atomic_init(&shard->pins, CAKE__SHARD_CLOSED);
    for (unsigned i = 0; i < CAKE__MEMBERS_MAX; i++)
        cake__context_init(&shard->progress[i].awaited, store->alloc);
    (void)snprintf(shard->name, sizeof shard->name, CAKE__SHARD_MARK "%.*s/%u", (int)CAKE__SHARDED_NAME_MAX,
                   keyspace->definition.name, index % CAKE__KEYSPACE_SHARDS_MAX);
    return cake__keyspace_find(store, cake__slice_str(shard->name), true, &shard->held);
}

static void free_keyspace(cake_store_t *store, cake__sharded_t *keyspace)
{
    for (unsigned i = 0; i < keyspace->definition.shard_count; i++)
        cake__member_progress_reset(&keyspace->shards[i]);
    cake__free(store->alloc, keyspace);
}

static void free_keyspaces(cake_store_t *store, cake__sharded_t *first, const cake__sharded_t *end)
{
    for (cake__sharded_t *next; first != end; first = next) {
        next = first->next;
        free_keyspace(store, first);
    }
}

/* A name is reused after a deletion, or after a recovery has lost the end of a creation. In the second case, the
 * keyspace keeps its documents if it has the same count of shards. */
static bool is_same_keyspace(const cake__planned_keyspace_t *known, const cake__store_plan_t *plan,
                             const cake__planned_keyspace_t *definition)
{
    return definition != NULL && known->shard_count == definition->shard_count &&
           (known->created == definition->created || plan->renumbered < known->created);
}

/* Finds the keyspace, or adds it to the front of the list *added. */
static int find_shards(cake_store_t *store, const cake__store_plan_t *plan, const cake__planned_keyspace_t *definition,
                       cake__sharded_t **added, cake__store_shard_t **shards)
{
    cake__sharded_t *keyspace = cake__sharded_find(store, cake__slice_str(definition->name));
    const bool is_new = keyspace == NULL || !is_same_keyspace(&keyspace->definition, plan, definition);
    if (is_new) {
        keyspace =
            cake__calloc(store->alloc, 1, sizeof *keyspace + definition->shard_count * sizeof(cake__store_shard_t));
        if (keyspace == NULL)
            return CAKE_ENOMEM;
        keyspace->definition = *definition;
        keyspace->serial = ++store->sharding->serial;
        keyspace->next = *added;
        *added = keyspace;
    }
    cake__held_t *hidden; /* The hidden keyspace always exists, so that a removal can keep the name closed. */
    int err = cake__keyspace_find(store, cake__slice_str(definition->name), true, &hidden);
    for (unsigned i = 0; err == 0 && i < definition->shard_count; i++) {
        err = is_new ? init_shard(store, keyspace, i) : 0;
        shards[definition->first + i] = &keyspace->shards[i];
    }
    return err;
}

static int learn_members(cake_store_t *store, const cake__store_plan_t *plan)
{
    for (const cake__layout_t *layout = plan->layouts; layout < plan->layouts + plan->layout_count; layout++) {
        for (unsigned i = 0; i < layout->count; i++) {
            const uint16_t node_id = layout->members[i].node_id;
            if (node_id != store->node->id && cake__peer_learn(store, node_id) == NULL)
                return CAKE_ENOMEM;
        }
    }
    return 0;
}

/* Contexts and responses count only in the epoch in which they were reported. A session that was planned with a former
 * replica might never succeed, so the next polls plan all sessions again. */
static void change_layout(cake__store_shard_t *shard, const cake__layout_t *layout)
{
    const bool was_stable = shard->layout.phase == CAKE__SHARD_STABLE, is_stable = layout->phase == CAKE__SHARD_STABLE;
    shard->keyspace->moves.started += was_stable && !is_stable;
    shard->keyspace->moves.ended += !was_stable && is_stable;
    if (shard->layout.epoch != 0)
        cake__shard_log_change(shard, layout);
    cake__shard_update_quorum_ns(shard);
    cake__lineage_follow(shard, layout);
    shard->held->shard = shard;
    shard->held->is_deleted &= shard->keyspace->is_removed;
    shard->held->first_shard = shard->keyspace->shards[0].held;
    shard->held->replica_set = &cake__shard_members;
    shard->layout = *layout;
    cake__member_progress_reset(shard);
    cake__wants_free(shard->held);
    if (cake__layout_is_deleted(layout)) /* A session would delay the erasure until its timeout. */
        cake__servings_end_in(shard->held);
    cake__keyspace_forget_all_acked(shard->held);
    cake__shard_writes_restart(shard);
    cake__shard_take_role(shard);
}

static void follow_closure(cake_store_t *store, const cake__closure_t *closure)
{
    cake__store_sharding_t *sharding = store->sharding;
    if (sharding->closure.epoch == closure->epoch)
        return;
    if (sharding->closure.epoch != 0)
        cake__log(store->log, CAKE_LOG_INFO, "keyspace %s accepts writes again", sharding->closure.name);
    if (closure->epoch != 0)
        cake__log(store->log, CAKE_LOG_INFO,
                  "writes to keyspace %s wait while it is being created as a sharded keyspace", closure->name);
    sharding->closed_ns = cake__now_ns(store->env);
    sharding->closure = *closure;
}

/* The copies and the hidden keyspace become orphans (erase.h). A recovery can also lose a keyspace without a
 * deletion. */
static void remove_keyspace(cake_store_t *store, cake__sharded_t *keyspace)
{
    cake__log(store->log, CAKE_LOG_INFO, "the sharded keyspace %s no longer exists", keyspace->definition.name);
    keyspace->is_removed = true;
    keyspace->next_removed = store->sharding->removed;
    store->sharding->removed = keyspace;
    store->sharding->eraser->may_have_orphans = true;
    const bool is_deleted = store->sharding->renumbered >= keyspace->definition.created;
    for (unsigned i = 0; i < keyspace->definition.shard_count; i++) {
        cake__store_shard_t *shard = &keyspace->shards[i];
        shard->generation++;
        shard->held->is_deleted = is_deleted;
        change_layout(shard, &(cake__layout_t){.epoch = store->sharding->version, .load = CAKE__LOAD_DELETED});
        shard->held->shard = NULL;
        shard->held->replica_set = store->all_nodes;
    }
    cake__keyspace_get(store, cake__slice_str(keyspace->definition.name))->is_deleted = is_deleted;
}

static void log_change(const cake_store_t *store, const cake__sharded_t *keyspace, const cake__store_plan_t *plan,
                       const cake__planned_keyspace_t *next)
{
    if (cake__layout_is_deleted(&plan->layouts[next->first]) && !cake__sharded_is_deleted(keyspace))
        cake__log(store->log, CAKE_LOG_INFO, "the sharded keyspace %s is being deleted", next->name);
    else if (next->is_resizing &&
             (!keyspace->definition.is_resizing || next->replicas != keyspace->definition.replicas))
        cake__log(store->log, CAKE_LOG_INFO, "keyspace %s has new replica counts, with %u replicas in total",
                  next->name, next->replicas);
}

/* Publishes the list, and unlinks the keyspaces that the plan lacks. Other threads may be walking the list. */
static void follow_keyspaces(cake_store_t *store, const cake__store_plan_t *plan, cake__sharded_t *first)
{
    cake__sharded_t *kept = NULL;
    __atomic_store_n(&store->sharded, first, __ATOMIC_RELEASE);
    for (cake__sharded_t *keyspace = first; keyspace != NULL; keyspace = keyspace->next) {
        const cake__planned_keyspace_t *definition = cake__store_plan_find(plan, keyspace->definition.name);
        if (is_same_keyspace(&keyspace->definition, plan, definition)) {
            log_change(store, keyspace, plan, definition);
            cake__keyspace_set_counts(&keyspace->definition, definition);
            keyspace->definition.is_resizing = definition->is_resizing;
            keyspace->definition.first = definition->first;
            keyspace->definition.created = definition->created;
            kept = keyspace;
            continue;
        }
        if (kept != NULL)
            kept->next = keyspace->next;
        else
            __atomic_store_n(&store->sharded, (cake__sharded_t *)keyspace->next, __ATOMIC_RELEASE);
        remove_keyspace(store, keyspace);
    }
}

/* A request that finds a new keyspace runs on this thread, and so only after the layouts are in place. */
static void follow(cake_store_t *store, const cake__store_plan_t *plan, cake__sharded_t *keyspaces,
                   cake__store_shard_t **shards)
{
    cake__store_sharding_t *sharding = store->sharding;
    CAKE_ASSERT(plan->version >= sharding->version && sharding->stored_version <= sharding->version);
    cake__free(store->alloc, sharding->shards);
    sharding->shards = shards;
    sharding->shard_count = plan->layout_count;
    sharding->version = plan->version;
    sharding->renumbered = plan->renumbered;
    follow_closure(store, &plan->closure);
    follow_keyspaces(store, plan, keyspaces);
    for (size_t i = 0; i < plan->keyspace_count; i++) {
        cake__held_t *hidden = cake__keyspace_get(store, cake__slice_str(plan->keyspaces[i].name));
        cake__keyspace_unlist(hidden);
        cake__wants_free(hidden); /* No peer serves it anymore. */
    }
    for (size_t number = 0; number < plan->layout_count; number++) {
        if (shards[number]->layout.epoch != plan->layouts[number].epoch)
            change_layout(shards[number], &plan->layouts[number]);
    }
}

/* All memory is allocated first, so an error changes nothing. */
static int take_plan(cake_store_t *store, cake_slice_t bytes)
{
    cake__store_plan_t plan;
    cake__buf_t copy = {.alloc = store->alloc};
    cake__sharded_t *keyspaces = store->sharded;
    int err = cake__store_plan_decode(bytes, store->alloc, &plan);
    if (err != 0)
        return err;
    cake__store_shard_t **shards = cake__calloc(store->alloc, plan.layout_count + 1, sizeof(cake__store_shard_t *));
    cake__put_bytes(&copy, bytes.data, bytes.len);
    err = shards == NULL || copy.err != 0 ? CAKE_ENOMEM : learn_members(store, &plan);
    for (size_t i = 0; err == 0 && i < plan.keyspace_count; i++)
        err = find_shards(store, &plan, &plan.keyspaces[i], &keyspaces, shards);
    if (err == 0) {
        cake__buf_free(&store->sharding->plan);
        store->sharding->plan = copy;
        follow(store, &plan, keyspaces, shards);
    } else {
        free_keyspaces(store, keyspaces, store->sharded);
        cake__free(store->alloc, shards);
        cake__buf_free(&copy);
    }
    cake__store_plan_free(&plan, store->alloc);
    return err;
}

static void start_ticks(cake_store_t *store)
{
    if (!store->sharding->timer.is_armed && store->state == CAKE__STORE_RUNNING)
        cake__timer_arm_ms(store->env, &store->sharding->timer, TICK_MS);
}

int cake__plan_adopt(cake_store_t *store, cake_slice_t plan)
{
    if (cake__store_plan_version(plan) <= store->sharding->version || store->state != CAKE__STORE_RUNNING)
        return 0;
    const int err = take_plan(store, plan);
    if (err != 0 && err != store->sharding->plan_err)
        cake__log(store->log, CAKE_LOG_ERROR, "cannot follow the new plan of the sharded keyspaces: %s; retrying",
                  cake_strerror(err));
    store->sharding->plan_err = err;
    if (err != 0)
        return err;
    store_plan(store);
    start_ticks(store);
    cake__sharding_refresh(store);
    cake__writes_recount(store);
    cake__writes_release_held(store);
    cake__join_try(store);
    return 0;
}

static void refresh_roles(void *arg)
{
    cake_store_t *store = arg;
    cake__store_sharding_t *sharding = store->sharding;
    if (sharding->disk == cake__own_disk(store))
        return;
    sharding->disk = cake__own_disk(store);
    for (size_t number = 0; number < sharding->shard_count; number++)
        cake__shard_take_role(sharding->shards[number]);
}

void cake__sharding_refresh(cake_store_t *store)
{
    if (store->sharding->version != 0 && store->state == CAKE__STORE_RUNNING)
        store->env->ops->defer(store->env, &store->sharding->refresh);
}

/* ---- Fetching ---------------------------------------------------------------------------------------------------- */

static void fetch_plan(cake__peer_t *peer);

/* A peer that has failed to send the plan is not asked again before the next tick. */
static void on_fetched(cake_reply_t *reply, void *arg)
{
    cake__peer_t *peer = arg;
    cake_store_t *store = peer->store;
    const uint64_t version = store->sharding->version;
    cake__reader_t reader;
    cake__hail_t hail;
    peer->sharding.is_fetching = false;
    store->sharding->next_fetch_ns = 0;
    if (cake__open_answer(store, peer->node_id, reply, &reader, &hail) == 0)
        (void)cake__plan_adopt(store, cake__slice(reader.at, cake__reader_left(&reader)));
    cake_reply_free(reply);
    if (store->sharding->version > version)
        fetch_plan(peer);
}

static bool may_fetch_from(const cake__peer_t *peer)
{
    return !peer->sharding.is_fetching && peer->sharding.plan_version > peer->store->sharding->version &&
           cake__peer_is_there(peer);
}

/* Peers with a newer plan count for no quorum, so a source that has just failed must not delay the plan for long. */
static void fetch_plan(cake__peer_t *peer)
{
    cake_store_t *store = peer->store;
    cake__store_sharding_t *sharding = store->sharding;
    if (!may_fetch_from(peer) || cake__now_ns(store->env) < sharding->next_fetch_ns)
        return;
    cake__buf_t out = {.alloc = store->alloc};
    cake__put_hail(store, &out);
    cake__put_varint(&out, sharding->version);
    const cake_slice_t body = cake__buf_slice(&out);
    peer->sharding.is_fetching = out.err == 0 && cake__store_call_moving(store, peer->node_id, "plan", &body, 1,
                                                                         FETCH_STALL_MS, on_fetched, peer, NULL) == 0;
    if (peer->sharding.is_fetching)
        sharding->next_fetch_ns = cake__deadline_ns(store->env, HEDGE_MS);
    cake__buf_free(&out);
}

void cake__plan_heard(cake__peer_t *peer, uint64_t version)
{
    peer->sharding.plan_version = cake__max_u64(peer->sharding.plan_version, version);
    if (version <= peer->store->sharding->version)
        return;
    fetch_plan(peer);
    start_ticks(peer->store);
}

void cake__handle_plan(cake_rpc_call_t *call, void *arg)
{
    cake_store_t *store = arg;
    cake__reader_t reader;
    cake__hail_t hail;
    cake__buf_t out = {.alloc = store->alloc};
    int err = cake__open_request(store, call, &reader, &hail);
    const uint64_t version = cake__get_varint(&reader);
    if (err == 0 && !cake__reader_done(&reader))
        err = CAKE_EPARSE;
    cake__put_hail(store, &out);
    if (store->sharding->version > version)
        cake__put_bytes(&out, store->sharding->plan.data, store->sharding->plan.len);
    cake__end_request(call, err, &out);
}

void cake__sharding_forget_run(cake__peer_t *peer)
{
    peer->sharding.plan_version = peer->sharding.stored_version = peer->sharding.sizes_serial = 0;
    cake__polls_forget(peer);
    cake__forwards_forget(peer);
}

/* ---- Lifetime ---------------------------------------------------------------------------------------------------- */

/* The source of the plan is random, so that one peer that cannot be reached does not block the others. */
static void fetch_from_any(cake_store_t *store)
{
    cake__peer_t *source = NULL;
    uint64_t count = 0;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if (may_fetch_from(peer) && cake__draw_u64(store->env) % ++count == 0)
            source = peer;
    }
    if (source != NULL)
        fetch_plan(source);
}

static void tick(void *arg)
{
    cake_store_t *store = arg;
    start_ticks(store);
    refresh_roles(store);
    fetch_from_any(store);
    store_plan(store);
    cake__polls_start(store);
    cake__erase_next(store);
    cake__capacity_update(store);
    cake__sampler_start(store);
    cake__sizes_store(store);
}

int cake__sharding_init(cake_store_t *store)
{
    parts_t *parts = cake__calloc(store->alloc, 1, sizeof *parts);
    if (parts == NULL)
        return CAKE_ENOMEM;
    store->sharding = &parts->sharding;
    parts->sharding = (cake__store_sharding_t){.zone = cake__zone_of(cake_node_data_center(store->node)),
                                               .timer = CAKE_TIMER_INIT(tick, store),
                                               .refresh = CAKE_DEFERRED_INIT(refresh_roles, store),
                                               .forwarding = &parts->forwarding,
                                               .eraser = &parts->eraser,
                                               .capacity = &parts->capacity,
                                               .sizes = &parts->sizes,
                                               .sampler = &parts->sampler};
    cake__list_init(&parts->sharding.listeners);
    cake__forwarding_init(store);
    cake__capacity_init(store);
    return 0;
}

static int on_meta(void *bytes, cake_slice_t name, cake_slice_t value)
{
    if (cake__slice_equal(name, cake__slice_str(CAKE__PLAN_META)))
        cake__put_bytes(bytes, value.data, value.len);
    return 0;
}

int cake__sharding_load(cake_store_t *store)
{
    cake__buf_t bytes = {.alloc = store->alloc};
    int err = store->storage->ops->metas(store->storage, 0, cake__slice_str(CAKE__PLAN_META), on_meta, &bytes);
    err = err != 0 ? err : bytes.err;
    store->sharding->disk = cake__own_disk(store);
    if (err == 0 && bytes.len > 0)
        err = take_plan(store, cake__buf_slice(&bytes));
    store->sharding->stored_version = store->sharding->version;
    if (err == 0 && bytes.len > 0)
        err = cake__lineages_load(store);
    if (err == 0 && bytes.len > 0)
        err = cake__sizes_load(store);
    err = err != 0 ? err : cake__erase_load(store);
    cake__buf_free(&bytes);
    return err == CAKE_EPARSE ? CAKE_ECORRUPT : err;
}

void cake__sharding_start(cake_store_t *store)
{
    if (store->sharding->version != 0)
        start_ticks(store);
}

void cake__sharding_stop(cake_store_t *store)
{
    store->env->ops->timer_cancel(store->env, &store->sharding->timer);
    store->env->ops->defer_cancel(store->env, &store->sharding->refresh);
    cake__erase_stop(store);
    cake__forwarding_stop(store);
}

void cake__sharding_free(cake_store_t *store)
{
    if (store->sharding == NULL)
        return;
    free_keyspaces(store, store->sharded, NULL);
    for (cake__sharded_t *keyspace = store->sharding->removed, *next; keyspace != NULL; keyspace = next) {
        next = keyspace->next_removed;
        free_keyspace(store, keyspace);
    }
    cake__forwarding_free(store);
    cake__buf_free(&store->sharding->plan);
    cake__free(store->alloc, store->sharding->shards);
    cake__free(store->alloc, store->sharding);
}
