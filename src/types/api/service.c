/* service.c implements service.h. */
#include "types/api/service.h"

#include "store/documents/agent.h"
#include "types/api/forwarding.h"
#include "types/engine/reclaimer.h"

#define AGENT_NAME "" /* No keyspace has this name. */

typedef struct service {
    cake__agent_t agent; /* This must be the first member. */
    cake_store_t *store;
    cake__shard_listener_t listener;
    cake__map_t handles; /* This maps the names of shards to their handles. */
} service_t;

/* The caches and the counter shares of a handle belong to one copy of the shard, so a new copy gets a new handle. */
static int update_handle(service_t *service, cake__store_shard_t *shard, cake_types_t **out)
{
    *out = cake__map_get(&service->handles, cake__slice_str(shard->name));
    if (*out != NULL && (*out)->generation != shard->generation) {
        if (!cake__queue_is_idle(&(*out)->queue))
            return CAKE_EBUSY;
        (void)cake__map_remove(&service->handles, (*out)->db.name);
        cake__types_free(*out);
        *out = NULL;
    }
    if (*out != NULL || !cake__shard_is_local(shard))
        return 0;
    int err = cake__types_open_shard(shard, out);
    if (err == 0 && (err = cake__map_put(&service->handles, (*out)->db.name, *out)) != 0)
        cake__types_free(*out);
    return err;
}

/* After an error, the next request tries again to open the handle. */
static void on_shard_changed(cake__shard_listener_t *listener, cake__store_shard_t *shard)
{
    cake_types_t *types;
    (void)update_handle(CAKE_CONTAINER_OF(listener, service_t, listener), shard, &types);
    cake__reclaimer_note_move(shard->store, shard->name);
}

static void serve(cake__forwarded_t *request, void *arg)
{
    cake_types_t *types;
    const int err = update_handle(arg, request->shard, &types);
    if (err != 0)
        cake__forwarded_refuse(request, err == CAKE_ECLOSED ? CAKE_ENOTJOINED : err);
    else
        cake__call_serve(types, request);
}

/* ---- The agent --------------------------------------------------------------------------------------------------- */

static bool is_due(const cake__agent_t *agent, uint64_t before_ns)
{
    return false;
}

static size_t backlog_of(const cake__agent_t *agent)
{
    return 0;
}

static void stop_service(cake__agent_t *agent)
{
    service_t *service = (service_t *)agent;
    cake__forward_handle(service->store, CAKE__FORWARD_TYPES, NULL, NULL);
    cake__list_remove(&service->listener.link);
}

/* The store has freed its watches, and may have freed the reclaimers. */
static void free_service(cake__agent_t *agent)
{
    service_t *service = (service_t *)agent;
    cake_types_t *types;
    for (size_t cursor = 0; (types = cake__map_next(&service->handles, &cursor)) != NULL;) {
        types->watch = NULL;
        types->db.reclaimer = NULL;
        cake__types_free(types);
    }
    cake__map_free(&service->handles);
    cake__free(service->store->alloc, service);
}

int cake__types_serve(cake_store_t *store)
{
    if (cake__agent_find(store, AGENT_NAME) != NULL || cake__store_is_stopping(store))
        return 0;
    service_t *service = cake__calloc(store->alloc, 1, sizeof *service);
    if (service == NULL || cake__map_put(&store->agents, cake__slice_str(AGENT_NAME), service) != 0) {
        cake__free(store->alloc, service);
        return CAKE_ENOMEM;
    }
    service->agent =
        (cake__agent_t){.is_due = is_due, .backlog = backlog_of, .stop = stop_service, .free = free_service};
    service->store = store;
    service->listener.changed = on_shard_changed;
    cake__map_init(&service->handles, store->alloc);
    cake__shards_listen(store, &service->listener);
    cake__forward_handle(store, CAKE__FORWARD_TYPES, serve, service);
    for (size_t number = 0; number < store->sharding->shard_count; number++)
        on_shard_changed(&service->listener, store->sharding->shards[number]);
    return 0;
}
