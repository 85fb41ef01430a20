/* service.c adds and stops the services of a store, and decides which shards have a state. */
#include "base/random.h"
#include "store/documents/keyspace.h"
#include "store/documents/lane.h"
#include "store/replicas/majority.h"
#include "store/services/services.h"
#include "store/sharding/erase.h"
#include "store/sharding/poll.h"

#define TICK_MS 250u

cake__shard_service_t *cake__service_named(cake_store_t *store, cake_slice_t keyspace, cake_slice_t name)
{
    CAKE__SERVICES_FOR_EACH(service, store)
    {
        if (cake__slice_equal(name, cake__slice_str(service->name)) &&
            cake__slice_equal(keyspace, cake__slice_str(service->keyspace)))
            return service;
    }
    return NULL;
}

/* ---- The states of a service ------------------------------------------------------------------------------------- */

/* A state that was built on another disk may have writes that were lost with that disk. */
static cake__service_copy_t describe_copy(const cake__shard_service_t *service, cake__held_t *held)
{
    cake__store_shard_t *shard = held->shard;
    uint64_t identity =
        cake__mix64(held->name_hash ^ cake__mix64(cake__hash_bytes(service->name, strlen(service->name))));
    identity = cake__mix64(identity ^ service->store->settling->own_length / CAKE__DISK_STEP);
    if (shard != NULL)
        identity = cake__mix64(cake__mix64(identity ^ shard->keyspace->definition.created) ^ shard->layout.lineage);
    return (cake__service_copy_t){held, shard, held->actor, identity};
}

/* A new replica starts its state after its first session, whose documents are in no context until it ends. */
static cake__held_t *find_shard_copy(const cake__sharded_t *sharded, unsigned index)
{
    const cake__store_shard_t *shard = &sharded->shards[index];
    return cake__shard_receives(shard) && shard->layout.load == 0 && cake__orswot_is_joined(shard->held->set)
               ? shard->held
               : NULL;
}

/* Returns false if there is no memory for a state. */
static bool review_shard(cake__shard_service_t *service, unsigned index, cake__held_t *held)
{
    const cake__service_copy_t copy = held != NULL ? describe_copy(service, held) : (cake__service_copy_t){0};
    cake__service_state_t *state = service->states[index];
    if (state == NULL && (held != NULL || !service->knows_shards)) {
        if ((state = service->states[index] = cake__service_state_new(service, index)) == NULL)
            return false;
        state->copy = copy;
        state->must_drop = held == NULL;
        state->is_dropped = service->knows_shards;
    }
    if (state == NULL ||
        (state->copy.held == held && state->copy.actor == copy.actor && state->copy.identity == copy.identity))
        return true;
    cake__service_state_close(state);
    state->must_drop |= state->copy.held != NULL;
    state->copy = copy;
    state->failures = 0;
    state->retry_ns = 0;
    return true;
}

/* Until a node knows its disk, it appears to be no member of any shard, and would drop all its states. */
static bool knows_roles(const cake_store_t *store, const cake__sharded_t *sharded)
{
    return store->is_joined && !store->node->is_preparing && (sharded == NULL || store->sharding->disk != 0);
}

bool cake__service_review(cake__shard_service_t *service)
{
    cake_store_t *store = service->store;
    const cake_slice_t name = cake__slice_str(service->keyspace);
    const cake__sharded_t *sharded = cake__sharded_find(store, name);
    const unsigned count = sharded != NULL ? sharded->definition.shard_count : 1;
    cake__held_t *unsharded = NULL;
    if (service->is_closing || !knows_roles(store, sharded) ||
        (sharded == NULL && !cake__name_is_orphaned(store, name) &&
         cake__keyspace_find(store, name, true, &unsharded) != 0))
        return false;
    const unsigned free_count = service->leftovers != NULL ? service->leftovers->index : CAKE__KEYSPACE_SHARDS_MAX;
    bool is_complete = count <= free_count;
    for (unsigned i = 0; i < free_count; i++) {
        if (i < count || service->states[i] != NULL)
            is_complete &= review_shard(service, i,
                                        i >= count        ? NULL
                                        : sharded != NULL ? find_shard_copy(sharded, i)
                                                          : unsharded);
    }
    if (service->knows_shards || !is_complete)
        return is_complete;
    unsigned first = CAKE__KEYSPACE_SHARDS_MAX;
    while (first > count && service->states[first - 1] == NULL)
        first--;
    if (first < CAKE__KEYSPACE_SHARDS_MAX && service->spec.drop != NULL) {
        if ((service->leftovers = cake__service_state_new(service, first)) == NULL)
            return false;
        service->leftovers->last = CAKE__KEYSPACE_SHARDS_MAX - 1;
        service->leftovers->must_drop = true;
    }
    service->knows_shards = true;
    return true;
}

static void for_each_state(cake__shard_service_t *service, void (*fn)(cake__service_state_t *state))
{
    for (unsigned i = 0; i < CAKE__KEYSPACE_SHARDS_MAX; i++) {
        if (service->states[i] != NULL)
            fn(service->states[i]);
    }
    if (service->leftovers != NULL)
        fn(service->leftovers);
}

static void free_service(void *arg)
{
    cake__shard_service_t *service = arg;
    cake_store_t *store = service->store;
    store->env->ops->defer_cancel(store->env, &service->review);
    cake__list_remove(&service->link);
    if (cake__list_is_empty(&store->services->all))
        store->env->ops->timer_cancel(store->env, &store->services->timer);
    if (service->closed != NULL)
        store->env->ops->gate_open(store->env, service->closed);
    cake__lock_destroy(&service->lock);
    cake__free(store->alloc, service);
    store->lanes->reads_running--;
    cake__store_check_stopped(store);
}

static void review(void *arg)
{
    cake__shard_service_t *service = arg;
    if (!service->is_closing)
        (void)cake__service_review(service);
    else if (service->state_count == 0)
        cake__service_close_workers(service, free_service);
}

void cake__service_review_later(cake__shard_service_t *service)
{
    service->store->env->ops->defer(service->store->env, &service->review);
}

static void on_shard_changed(cake__shard_listener_t *listener, cake__store_shard_t *shard)
{
    CAKE__SERVICES_FOR_EACH(service, shard->store)
    {
        cake__service_review_later(service);
    }
}

/* The timer also runs while a service closes, because a stuck callback needs another worker for the other states. */
static void tick(void *arg)
{
    cake_store_t *store = arg;
    CAKE__SERVICES_FOR_EACH(service, store)
    {
        (void)cake__service_review(service);
        for_each_state(service, cake__service_state_tick);
        cake__service_wake_workers(service);
    }
    if (!cake__list_is_empty(&store->services->all))
        cake__timer_arm_ms(store->env, &store->services->timer, TICK_MS);
}

/* ---- Reports ----------------------------------------------------------------------------------------------------- */

/* The state of a new replica must have the writes of the earlier epochs, which arrive while it is being built. */
static bool has_built_state(cake__service_state_t *state, cake__store_shard_t *shard)
{
    if (state == NULL || state->copy.held != shard->held || !cake__service_state_is_current(state))
        return false;
    return cake__shard_is_voter(shard) ||
           (cake__shard_has_earlier_writes(shard) && cake__updates_have_caught_up(state));
}

/* A new replica of an empty shard needs no session, and so gets its state only in the joint phase. */
static cake__service_report_t report_services(cake__store_shard_t *shard)
{
    const bool is_current = (cake__layout_with(&shard->layout, CAKE__MEMBER_CURRENT) & shard->own) != 0;
    cake__service_report_t report = {0};
    bool has_any = false, has_all = shard->own != 0;
    const bool is_empty = !cake__orswot_is_joined(shard->held->set) && shard->layout.phase == CAKE__SHARD_COPYING;
    CAKE__SERVICES_FOR_EACH(service, shard->store)
    {
        if (service->is_closing || strcmp(service->keyspace, shard->keyspace->definition.name) != 0)
            continue;
        report.has_service = true;
        report.declines |= cake__now_ns(shard->store->env) < service->decline_ns;
        const bool is_built = is_empty || has_built_state(service->states[shard->index], shard);
        has_any |= is_built;
        has_all &= is_built;
    }
    report.has_states = has_any && (is_current || has_all);
    return report;
}

typedef struct {
    cake_store_t *store;
    cake__service_counts_t *out;
} counting_t;

static int count_states(void *arg)
{
    const counting_t *counting = arg;
    cake__service_counts_t *out = counting->out;
    *out = counting->store->services->counts;
    CAKE__SERVICES_FOR_EACH(service, counting->store)
    {
        for (unsigned i = 0; i < CAKE__KEYSPACE_SHARDS_MAX; i++) {
            const cake__service_state_t *state = service->states[i];
            if (state != NULL && state->copy.held != NULL)
                ++*(state->is_stuck                         ? &out->stuck
                    : cake__service_state_is_failing(state) ? &out->failed
                    : cake__service_state_is_current(state) ? &out->current
                                                            : &out->building);
        }
    }
    return 0;
}

int cake__store_service_counts(cake_store_t *store, cake__service_counts_t *out)
{
    *out = (cake__service_counts_t){0};
    return cake__store_run(store, count_states, &(counting_t){store, out});
}

/* ---- Adding and removing ----------------------------------------------------------------------------------------- */

void cake__services_init(cake_store_t *store)
{
    cake__services_t *services = store->services;
    cake__list_init(&services->all);
    cake__list_init(&services->calls);
    services->timer = CAKE_TIMER_INIT(tick, store);
    services->listener.changed = on_shard_changed;
    cake__shards_listen(store, &services->listener);
    store->sharding->report_services = report_services;
}

static void close_service(cake__shard_service_t *service)
{
    service->is_closing = true;
    for_each_state(service, cake__service_state_close);
    cake__service_review_later(service);
}

void cake__services_stop(cake_store_t *store)
{
    cake__service_calls_stop(store);
    CAKE__SERVICES_FOR_EACH(service, store)
    {
        close_service(service);
    }
}

static bool are_names_valid(const char *keyspace, const char *name)
{
    return keyspace != NULL && name != NULL &&
           cake__service_names_are_valid(cake__slice_str(keyspace), cake__slice_str(name));
}

typedef struct {
    cake_store_t *store;
    cake_shard_service_t spec;
    cake_gate_t gate;
} change_t;

static cake__shard_service_t *find_changed(const change_t *change)
{
    return cake__service_named(change->store, cake__slice_str(change->spec.keyspace),
                               cake__slice_str(change->spec.name));
}

static int add_service(void *arg)
{
    const change_t *change = arg;
    cake_store_t *store = change->store;
    cake_env_t *env = store->env;
    if (cake__store_is_stopping(store))
        return CAKE_ECLOSED;
    if (find_changed(change) != NULL)
        return CAKE_EDUPLICATE;
    cake__shard_service_t *service = cake__calloc(store->alloc, 1, sizeof *service);
    if (service == NULL)
        return CAKE_ENOMEM;
    service->store = store;
    service->spec = change->spec;
    service->spec.name = memcpy(service->name, change->spec.name, strlen(change->spec.name));
    service->spec.keyspace = memcpy(service->keyspace, change->spec.keyspace, strlen(change->spec.keyspace));
    if (service->spec.threads == 0)
        service->spec.threads = env->ops->version >= 9 ? env->ops->usable_cores(env) : 2;
    service->batch_limit = CAKE__SERVICE_SMALL_BATCH;
    service->review = CAKE_DEFERRED_INIT(review, service);
    cake__lock_init(&service->lock);
    cake__list_init(&service->link);
    cake__list_init(&service->waiting);
    cake__list_init(&service->jobs);
    cake__list_push_back(&store->services->all, &service->link);
    store->lanes->reads_running++;
    cake__service_review_later(service);
    cake__timer_arm_ms(env, &store->services->timer, TICK_MS);
    return 0;
}

int cake_shard_service_add(cake_store_t *store, const cake_shard_service_t *service)
{
    change_t change = {store};
    const cake_shard_service_t *spec = &change.spec;
    if (service == NULL || cake__options_copy(&change.spec, sizeof change.spec, service) != 0 ||
        !are_names_valid(spec->keyspace, spec->name) || spec->threads > CAKE__SERVICE_THREADS_MAX ||
        spec->open == NULL || spec->apply == NULL || spec->query == NULL)
        return CAKE_EINVAL;
    return cake__store_run(store, add_service, &change);
}

static int remove_service(void *arg)
{
    change_t *change = arg;
    cake__shard_service_t *service = find_changed(change);
    if (service == NULL || service->is_closing)
        return cake__store_is_stopping(change->store) ? CAKE_ECLOSED : CAKE_ENOTFOUND;
    service->closed = &change->gate;
    close_service(service);
    return 0;
}

int cake_shard_service_remove(cake_store_t *store, const char *keyspace, const char *name)
{
    change_t change = {store, {.name = name, .keyspace = keyspace}};
    int err = are_names_valid(keyspace, name) ? cake__store_enter(store) : CAKE_EINVAL;
    if (err != 0)
        return err;
    err = cake__run_and_wait(store->env, remove_service, &change, &change.gate);
    cake__store_leave(store);
    return err;
}
