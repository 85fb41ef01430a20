/* Opening and stopping a store.
 *
 *   OPENING -> RUNNING (hands over at last) -> STOPPING (calls end, lanes drain) -> CLOSING (storage, lanes) */

#include "store/store.h"

#include "hlc/classes.h"
#include "node/domain.h"
#include "storage/storage.h"
#include "store/catching_up/pulse.h"
#include "store/catching_up/serve.h"
#include "store/catching_up/want.h"
#include "store/common/router.h"
#include "store/documents/dead_ranges.h"
#include "store/documents/hooks.h"
#include "store/frontend.h"
#include "store/documents/agent.h"
#include "store/documents/clearing.h"
#include "store/documents/expiry.h"
#include "store/documents/keyspace.h"
#include "store/documents/lane.h"
#include "store/documents/lease.h"
#include "store/documents/wipe.h"
#include "store/documents/purge.h"
#include "store/documents/release.h"
#include "store/documents/room.h"
#include "store/reading/read.h"
#include "store/replicas/cluster_uuid.h"
#include "store/replicas/contacts.h"
#include "store/replicas/join.h"
#include "store/replicas/peers.h"
#include "store/replicas/registry.h"
#include "store/replicas/retire.h"
#include "store/replicas/settle.h"
#include "store/sending/distributor.h"
#include "store/sending/origin.h"
#include "store/sending/receive.h"
#include "store/services/services.h"
#include "store/verifying/repairs.h"
#include "store/verifying/verify.h"
#include "store/watching/watch.h"
#include "store/wire/pack.h"
#include "store/writing/write.h"
#include "store/sharding/forward.h"
#include "store/sharding/poll.h"
#include "store/sharding/sizes.h"

#define CALLERS_TICK_MS   1u
#define HAND_OVER_TICK_MS 1u
#define HAND_OVER_MS      1000u

/* What stopping and handing over needs. */
typedef struct cake__ending {
    uint32_t closing_count;
    bool service_is_removed;
    cake_work_t work;
    cake_event_fn stopped;
    void *stopped_arg;
    cake_timer_t hand_over_timer;
    uint64_t hand_over_ends_ns;
} cake__ending_t;

/* One block of memory. */
typedef struct {
    cake_store_t store; /* first */
    cake__documents_t documents;
    cake__dead_ranges_t dead_ranges;
    cake__lanes_t lanes;
    cake__purges_t purges;
    cake__expiry_t expiry;
    cake__clearings_t clearings;
    cake__releases_t releases;
    cake__wipes_t wipes;
    cake__leases_t leases;
    cake__writing_t writing;
    cake__sending_t sending;
    cake__reading_t reading;
    cake__peers_t peers;
    cake__settling_t settling;
    cake__joining_t joining;
    cake__wants_t wants;
    cake__servings_t servings;
    cake__watching_t watching;
    cake__services_t services;
    cake__repairs_t repairs;
    cake__ending_t ending;
    cake__retiring_mark_t retiring_mark;
} house_t;

static void on_close_timer(void *arg);

/* ---- stopping -----------------------------------------------------------------------------------------------------*/

static void free_store(cake_store_t *store)
{
    cake__held_t *keyspace;
    cake__servings_free(store);
    cake__watches_free(store);
    cake__leases_free(store);
    cake__retirement_free(store);
    cake__sharding_free(store);
    for (size_t cursor = 0; (keyspace = cake__map_next(&store->documents->keyspaces, &cursor)) != NULL;)
        cake__keyspace_free(keyspace);
    cake__map_free(&store->documents->keyspaces);
    cake__map_free(&store->servings->by_token);
    cake__peers_free(store);
    cake__lanes_free(store);
    cake__expiry_free(store);
    cake__releases_free(store);
    cake__wipes_free(store);
    cake__dead_ranges_free(store);
    cake__repairs_free(store);
    cake__buf_free(&store->sending->packed);
    cake__agent_t *agent;
    for (size_t cursor = 0; (agent = cake__map_next(&store->agents, &cursor)) != NULL;)
        agent->free(agent);
    cake__map_free(&store->agents);
    cake__buf_free(&store->local_state);
    cake__lock_destroy(&store->writing->failure_lock);
    cake__free(store->alloc, store);
}

static bool may_close(const cake_store_t *store)
{
    return store->state == CAKE__STORE_STOPPING && cake__lanes_are_idle(store) && store->ending->service_is_removed &&
           cake__list_is_empty(&store->outcalls) && cake__list_is_empty(&store->writing->calls) &&
           store->wants->pulls_running == 0 && store->lanes->reads_running == 0;
}

/* Closing begins in a turn of its own: the functions that have called this one still use the store. */
static void check_stopped(cake_store_t *store)
{
    if (may_close(store) && !store->peers->pulse_timer.is_armed) {
        store->peers->pulse_timer = CAKE_TIMER_INIT(on_close_timer, store);
        store->env->ops->timer_arm(store->env, &store->peers->pulse_timer, cake__now_ns(store->env));
    }
}

static void on_lane_closed(void *arg)
{
    cake_store_t *store = arg;
    CAKE_ASSERT(store->ending->closing_count > 0);
    if (--store->ending->closing_count > 0)
        return;
    cake_event_fn stopped = store->ending->stopped;
    void *stopped_arg = store->ending->stopped_arg;
    store->env->ops->defer_cancel(store->env, &store->settling->recount);
    free_store(store);
    stopped(stopped_arg);
}

static void close_storage(void *arg)
{
    cake_store_t *store = arg;
    cake__repairs_listen(store, false); /* A wrapper may keep its inner backend open. */
    cake_storage_close(store->storage);
}

static void on_storage_closed(void *arg)
{
    cake_store_t *store = arg;
    store->ending->closing_count++;
    if (store->lanes->reader != NULL)
        store->env->ops->lane_close(store->lanes->reader, on_lane_closed, store);
    for (unsigned i = 0; i < store->lanes->count; i++) {
        if (store->lanes->all[i].worker == NULL)
            continue;
        store->ending->closing_count++;
        store->env->ops->lane_close(store->lanes->all[i].worker, on_lane_closed, store);
    }
    if (store->lanes->reader == NULL)
        on_lane_closed(store);
}

static void on_close_timer(void *arg)
{
    cake_store_t *store = arg;
    if (!may_close(store))
        return;
    if (!cake__callers_shut(&store->callers)) {
        cake__timer_arm_ms(store->env, &store->peers->pulse_timer, CALLERS_TICK_MS); /* nothing tells when they leave */
        return;
    }
    store->state = CAKE__STORE_CLOSING;
    if (store->lanes->reader == NULL) {
        close_storage(store);
        on_storage_closed(store);
        return;
    }
    store->ending->work = (cake_work_t){.run = close_storage, .done = on_storage_closed, .arg = store};
    store->env->ops->lane_submit(store->lanes->reader, &store->ending->work);
}

static void on_service_removed(void *arg)
{
    cake_store_t *store = arg;
    store->ending->service_is_removed = true;
    cake__store_check_stopped(store);
}

static void stop(cake_store_t *store)
{
    cake_env_t *env = store->env;
    CAKE_ASSERT(store->state == CAKE__STORE_RUNNING);
    store->state = CAKE__STORE_STOPPING;
    cake_timer_t *timers[] = {&store->peers->pulse_timer, &store->purges->timer,   &store->expiry->timer,
                              &store->wants->timer,       &store->servings->timer, &store->joining->timer,
                              &store->clearings->timer,   &store->wipes->timer,    &store->leases->timer,
                              &store->repairs->timer};
    for (size_t i = 0; i < CAKE_COUNT_OF(timers); i++)
        env->ops->timer_cancel(env, timers[i]);
    cake__agent_t *agent;
    for (size_t cursor = 0; (agent = cake__map_next(&store->agents, &cursor)) != NULL;)
        agent->stop(agent);
    cake__room_stop(store);
    cake__services_stop(store);
    cake__watching_stop(store);
    cake__sharding_stop(store);
    cake__store_surveys_cancel(store);
    cake_watch_stop(store->peers->membership);
    CAKE_LIST_FOR_EACH(link, &store->outcalls)
    cake_call_cancel(CAKE_CONTAINER_OF(link, cake__outcall_t, link)->call);
    cake__writes_fail_all(store, CAKE_ECLOSED);
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    cake__peer_drop_queue(CAKE_CONTAINER_OF(link, cake__peer_t, link));
    cake__servings_free(store);
    if (cake_node_remove_service(store->node, CAKE__STORE_SERVICE) != 0)
        store->ending->service_is_removed = true;
    cake__store_check_stopped(store);
}

/* The last writes may be on this node only, and it may never come back. So the others get them before it stops, unless
 * that takes longer than HAND_OVER_MS. */
static void hand_over(void *arg)
{
    cake_store_t *store = arg;
    bool is_over = !cake__writes_are_staged(store) && cake__forwarding_is_idle(store);
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        cake__peer_flush_urgent(peer);
        is_over &= !cake__peer_is_there(peer) || cake__peer_oldest_ns(peer) == CAKE_NEVER;
    }
    if (is_over || cake__now_ns(store->env) >= store->ending->hand_over_ends_ns)
        stop(store);
    else
        cake__timer_arm_ms(store->env, &store->ending->hand_over_timer, HAND_OVER_TICK_MS);
}

static void stop_store(cake_node_t *node, void *arg, cake_event_fn stopped, void *stopped_arg)
{
    cake_store_t *store = arg;
    (void)node;
    store->ending->stopped = stopped;
    store->ending->stopped_arg = stopped_arg;
    (void)cake__callers_shut(&store->callers);
    store->ending->hand_over_timer = CAKE_TIMER_INIT(hand_over, store);
    store->ending->hand_over_ends_ns = cake__deadline_ns(store->env, HAND_OVER_MS);
    hand_over(store);
}

/* ---- opening ------------------------------------------------------------------------------------------------------*/

int cake__store_admit_peers(cake_store_t *store)
{
    static const cake_rpc_method_t methods[] = {
        {"batch", cake__handle_batch, 0},       {"pulse", cake__handle_pulse, 0},
        {"list", cake__handle_list, 0},         {"open", cake__handle_open, 0},
        {"next", cake__handle_next, 0},         {"read", cake__handle_read, 0},
        {"registry", cake__handle_registry, 0}, {"progress", cake__handle_progress, 0},
        {"compare", cake__handle_compare, 0},   {"contacts", cake__handle_contacts, 0},
        {"plan", cake__handle_plan, 0},         {"poll", cake__handle_poll, 0},
        {"sizes", cake__handle_sizes, 0},       {"survey", cake__handle_survey, 0},
        {"forward", cake__handle_forward, 0},   {"signal", cake__handle_signal, 0},
        {"digest", cake__handle_digest, 0},     {"query", cake__handle_query, 0}};
    const cake_rpc_service_t service = {CAKE__STORE_SERVICE, methods, CAKE_COUNT_OF(methods), store,
                                        on_service_removed};
    int err = cake__peers_start(store);
    if (err != 0)
        return err;
    err = cake_node_add_service(store->node, &service); /* last, since requests come from now on */
    if (err != 0) {
        cake_watch_stop(store->peers->membership);
        store->peers->membership = NULL;
        return err;
    }
    store->state = CAKE__STORE_RUNNING;
    store->node->is_preparing = false;
    cake__join_start(store);
    cake__pulse_start(store);
    cake__sharding_start(store);
    return 0;
}

static int start_store(cake_node_t *node, void *arg)
{
    cake_store_t *store = arg;
    store->wants->timer = CAKE_TIMER_INIT(cake__want_tick, store);
    int err = store->is_inline ? 0 : store->env->ops->lane_open(store->env, "cake-reader", &store->lanes->reader);
    if (err == 0)
        err = cake__lanes_open(store);
    if (err == 0 && !node->is_preparing)
        err = cake__store_admit_peers(store);
    if (err != 0)
        return err;
    store->state = CAKE__STORE_RUNNING;
    store->servings->timer = CAKE_TIMER_INIT(cake__serving_tick, store);
    cake__timer_arm_ms(store->env, &store->servings->timer, CAKE__SERVING_IDLE_MS / 4);
    cake__room_start(store);
    cake__purge_start(store);
    cake__expiry_start(store);
    cake__clearings_start(store);
    cake__wipes_start(store);
    cake__leases_start(store);
    cake__repairs_start(store);
    return 0;
}

static void set_time(uint64_t *value_ms, uint64_t otherwise_ms)
{
    *value_ms = cake__min_u64(*value_ms != 0 ? *value_ms : otherwise_ms, CAKE__TIME_MAX_MS);
}

static void fill_options(cake_store_options_t *options)
{
    set_time(&options->timeout_ms, 2000);
    set_time(&options->batch_interval_ms, 100);
    set_time(&options->sync_interval_ms, 10000);
    set_time(&options->join_timeout_ms, 10000);
    set_time(&options->tombstone_min_age_ms, 10000);
    set_time(&options->hole_age_ms, 3600000);
    set_time(&options->forget_after_ms, 86400000);
    options->batch_bytes = options->batch_bytes != 0 ? options->batch_bytes : 1u << 20;
    options->queue_bytes = options->queue_bytes != 0 ? options->queue_bytes : 64u << 20;
    options->pending_bytes = options->pending_bytes != 0 ? options->pending_bytes : 256u << 20;
    options->max_value_bytes = options->max_value_bytes != 0 ? options->max_value_bytes : CAKE_VALUE_MAX_DEFAULT;
    options->max_tombstones = options->max_tombstones != 0 ? options->max_tombstones : CAKE__MAX_TOMBSTONES;
    options->max_sessions = options->max_sessions != 0 ? options->max_sessions : 8;
    if (options->chunk_records == 0 || options->chunk_records > CAKE__CHUNK_RECORDS)
        options->chunk_records = CAKE__CHUNK_RECORDS;
}

/* The node's own metas, of lane 0 (and the clock's bound of every lane). */
typedef struct {
    cake_store_t *store;
    bool has_identity;
    int err;
} opening_t;

static int on_identity(opening_t *opening, cake_slice_t value)
{
    cake__reader_t reader = cake__reader(value.data, value.len);
    uint8_t format = cake__get_u8(&reader);
    uint16_t node_id = cake__get_u16(&reader);
    cake_slice_t cluster_id = cake__get_string(&reader, CAKE__NODE_NAME_MAX);
    if (!cake__reader_done(&reader))
        return CAKE_ECORRUPT;
    cake_node_t *node = opening->store->node;
    const cake_log_t *log = opening->store->log;
    if (format == 0 || format > CAKE__STORE_FORMAT) {
        cake__log(log, CAKE_LOG_ERROR,
                  "the stored data has format %u, but this version (%s) supports format %u: run the version that wrote "
                  "the data",
                  format, cake_version(), CAKE__STORE_FORMAT);
        return CAKE_EVERSION;
    }
    opening->has_identity = true;
    opening->store->lanes->has_format_2 |= format == 2;
    if (node_id == cake_node_id(node) && cake__slice_equal(cluster_id, cake__slice_str(cake_node_cluster_id(node))))
        return 0;
    cake__log(log, CAKE_LOG_ERROR,
              "the stored data belongs to node %u of cluster \"%.*s\", but this is node %u of cluster \"%s\": start "
              "the node that owns the data, or give this node its own storage",
              node_id, (int)cluster_id.len, (const char *)cluster_id.data, cake_node_id(node),
              cake_node_cluster_id(node));
    return CAKE_ECONFLICT;
}

/* The highest of those that the lanes have written. */
static int load_clock_bound(cake_store_t *store, cake_slice_t value)
{
    if (value.len != 8)
        return CAKE_ECORRUPT;
    store->lanes->clock_bound = cake__max_u64(store->lanes->clock_bound, cake__load_le(value.data, 8));
    return 0;
}

static int on_own_meta(void *arg, cake_slice_t name, cake_slice_t value)
{
    opening_t *opening = arg;
    cake_store_t *store = opening->store;
    if (cake__slice_equal(name, cake__slice_str(CAKE__IDENTITY_META)))
        opening->err = on_identity(opening, value);
    else if (cake__slice_equal(name, cake__slice_str(CAKE_JOINED_META)))
        opening->err = cake__join_load(store, value);
    else if (cake__slice_equal(name, cake__slice_str("clock")))
        opening->err = load_clock_bound(store, value);
    else if (cake__slice_equal(name, cake__slice_str(CAKE__RETIRED_META)))
        opening->err = cake__retirement_refuse(store);
    else if (cake__slice_equal(name, cake__slice_str(CAKE__RETIRING_META)))
        store->is_retiring = store->retiring_mark->is_stored = true;
    return opening->err;
}

static int write_identity(cake_store_t *store)
{
    cake__buf_t value;
    cake__buf_init(&value, store->alloc);
    cake__put_identity(store, 1, &value);
    const cake_meta_write_t meta = {cake__slice_str(CAKE__IDENTITY_META), cake__buf_slice(&value)};
    const cake_batch_t batch = {.lane = 0, .metas = &meta, .meta_count = 1};
    int err = value.err != 0 ? value.err : store->storage->ops->write(store->storage, &batch);
    cake__buf_free(&value);
    return err;
}

static int load_store(cake_store_t *store)
{
    opening_t opening = {.store = store};
    int err = 0;
    for (unsigned lane = 0; err == 0 && lane < store->lanes->count; lane++)
        err = store->storage->ops->metas(store->storage, lane, cake__slice("", 0), on_own_meta, &opening);
    err = opening.err != 0 ? opening.err : err;
    if (err == 0)
        err = cake__store_load_identity(store);
    if (err == 0 && !opening.has_identity)
        err = write_identity(store);
    if (err == 0)
        err = cake__registry_load(store);
    if (err == 0)
        err = cake__local_state_load(store);
    if (err == 0)
        err = cake__keyspaces_load(store);
    if (err == 0)
        err = cake__sharding_load(store);
    if (err == 0)
        cake_clock_advance(cake_node_clock(store->node), store->lanes->clock_bound);
    return err;
}

static void furnish(house_t *house)
{
    cake_store_t *store = &house->store;
    store->documents = &house->documents;
    store->retiring_mark = &house->retiring_mark;
    store->dead_ranges = &house->dead_ranges;
    store->lanes = &house->lanes;
    store->purges = &house->purges;
    store->expiry = &house->expiry;
    store->clearings = &house->clearings;
    store->releases = &house->releases;
    store->wipes = &house->wipes;
    store->leases = &house->leases;
    store->writing = &house->writing;
    store->sending = &house->sending;
    store->reading = &house->reading;
    store->peers = &house->peers;
    store->settling = &house->settling;
    store->joining = &house->joining;
    store->wants = &house->wants;
    store->servings = &house->servings;
    store->watching = &house->watching;
    store->services = &house->services;
    store->repairs = &house->repairs;
    store->ending = &house->ending;
    store->joining->store = store;
}

static cake_store_t *make_store(cake_node_t *node, cake_storage_t *storage, const cake_store_options_t *options)
{
    cake_env_t *env = cake_node_env(node);
    house_t *house = cake__calloc(&env->alloc, 1, sizeof *house);
    if (house == NULL)
        return NULL;
    cake_store_t *store = &house->store;
    furnish(house);
    store->hooks = &cake__document_hooks;
    store->all_nodes = &cake__all_nodes;
    store->router = &cake__shard_router;
    store->check_stopped = check_stopped;
    store->node = node;
    store->env = env;
    store->callers.is_here = cake__here(env);
    store->alloc = &env->alloc;
    store->log = &env->log;
    store->storage = storage;
    store->options = *options;
    fill_options(&store->options);
    store->is_inline = (storage->ops->flags & CAKE_STORAGE_INLINE) != 0;
    store->releases->is_enabled = cake__memory_limit(storage) != 0;
    store->writes_anywhere = env->ops->version >= 4 && (storage->ops->flags & CAKE_STORAGE_WRITES_ANYWHERE) != 0;
    store->storage_fetches = (storage->ops->flags & CAKE_STORAGE_FETCHES) != 0;
    store->reads_anywhere = (storage->ops->flags & CAKE_STORAGE_CONCURRENT_READS) != 0;
    store->actor = cake__actor_of(cake__draw_u64(env), cake_node_id(node));
    store->documents->seed = cake__draw_u64(env);
    store->lanes->drain = CAKE_DEFERRED_INIT(cake__drain_lanes, store);
    store->sending->flush = CAKE_DEFERRED_INIT(cake__flush_peers, store);
    store->settling->recount = CAKE_DEFERRED_INIT(cake__registry_changed, store);
    cake__lock_init(&store->writing->failure_lock);
    cake__dead_ranges_init(store);
    cake__repairs_init(store);
    cake__buf_init(&store->sending->packed, store->alloc);
    cake__map_init(&store->documents->keyspaces, store->alloc);
    cake__map_init(&store->servings->by_token, store->alloc);
    cake__map_init_unordered(&store->leases->by_id, store->alloc);
    cake__map_init(&store->agents, store->alloc);
    cake__list_t *lists[] = {&store->lanes->ready,    &store->documents->changed, &store->purges->with_tombstones,
                             &store->wants->sources,  &store->peers->all,         &store->outcalls,
                             &store->servings->all,   &store->writing->calls,     &store->watching->all,
                             &store->purges->crowded, &store->clearings->burying, &store->wipes->waiting,
                             &store->wipes->running,  &store->leases->over};
    for (size_t i = 0; i < CAKE_COUNT_OF(lists); i++)
        cake__list_init(lists[i]);
    unsigned lane_count = storage->ops->lanes(storage);
    store->lanes->all = cake__calloc(store->alloc, lane_count, sizeof *store->lanes->all);
    if (store->lanes->all == NULL || cake__sharding_init(store) != 0) {
        free_store(store);
        return NULL;
    }
    cake__watching_init(store);
    cake__services_init(store);
    store->lanes->count = lane_count;
    for (unsigned i = 0; i < lane_count; i++) {
        cake__commit_lane_t *lane = &store->lanes->all[i];
        lane->store = store;
        lane->index = i;
        cake__list_init(&lane->ready_link);
        cake__list_init(&lane->tasks);
        cake__list_init(&lane->batch);
        cake__list_init(&lane->sweepings);
        cake__buf_init(&lane->scratch, store->alloc);
        cake__buf_init(&lane->reissued, store->alloc);
    }
    return store;
}

/* Undoes a start that has failed half way: the lanes that were opened are closed on the loop. The storage stays the
 * caller's. */
typedef struct {
    cake_store_t *store;
    cake_env_t *env;
    cake_gate_t gate;
} undo_t;

static void on_undone(void *arg)
{
    undo_t *undo = arg;
    undo->env->ops->gate_open(undo->env, &undo->gate);
}

static int close_lanes(void *arg)
{
    undo_t *undo = arg;
    undo->store->ending->stopped = on_undone;
    undo->store->ending->stopped_arg = undo;
    on_storage_closed(undo->store);
    return 0;
}

static int free_on_loop(void *arg)
{
    free_store(arg);
    return 0;
}

static void undo_start(cake_store_t *store)
{
    undo_t undo = {.store = store, .env = store->env};
    if (store->lanes->reader == NULL || store->env->ops->on_loop(store->env)) {
        /* Peers that were loaded have timers, which only the loop may cancel. */
        (void)cake__run_on_loop(store->env, free_on_loop, store);
        return;
    }
    (void)cake__run_and_wait(undo.env, close_lanes, &undo, &undo.gate);
}

int cake_store_open(cake_node_t *node, cake_storage_t *storage, const cake_store_options_t *options, cake_store_t **out)
{
    static const cake_extension_t extension = {CAKE__STORE_EXTENSION, start_store, stop_store};
    if (out == NULL)
        return CAKE_EINVAL;
    *out = NULL;
    cake_store_options_t chosen = CAKE_STORE_OPTIONS_INIT;
    if (node == NULL || storage == NULL ||
        (options != NULL && cake__options_copy(&chosen, sizeof chosen, options) != 0))
        return CAKE_EINVAL;
    if (storage->ops->version == 0 || storage->ops->version > CAKE_STORAGE_VERSION) {
        cake__log(node->log, CAKE_LOG_ERROR,
                  "the storage backend implements version %u of datacake/storage.h, but libdatacake %s supports "
                  "versions 1 to %u: install the library version that the backend was built for",
                  (unsigned)storage->ops->version, cake_version(), CAKE_STORAGE_VERSION);
        return CAKE_EVERSION;
    }
    bool is_on_loop = node->env->ops->on_loop(node->env);
    if (is_on_loop && (storage->ops->flags & CAKE_STORAGE_INLINE) == 0)
        return CAKE_EDEADLK;
    int err = cake__node_name_machine(node, chosen.machine_name);
    if (err != 0)
        return err;
    cake_store_t *store = make_store(node, storage, &chosen);
    if (store == NULL)
        return CAKE_ENOMEM;
    err = load_store(store);
    if (err == 0) {
        cake__repairs_listen(store, true);
        if ((err = cake__repairs_load(store)) != 0 || (err = cake_node_add_extension(node, &extension, store)) != 0)
            cake__repairs_listen(store, false);
    }
    if (err != 0) {
        if (err != CAKE_ECLOSED) /* The store does not hold the node, which may be gone. */
            cake__identity_unload(node, CAKE__HOLDER_STORE);
        undo_start(store);
        return err;
    }
    *out = store;
    return 0;
}

int cake_store_close(cake_store_t *store)
{
    if (store != NULL && __atomic_load_n(&store->borrowers, __ATOMIC_RELAXED) > 0)
        return CAKE_EBUSY;
    return store == NULL ? 0 : cake_node_remove_extension(store->node, CAKE__STORE_EXTENSION);
}
