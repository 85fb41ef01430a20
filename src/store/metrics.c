/* metrics.c reports the commit latency and the memory of a store, and the clock offsets of its peers. */
#include "storage/storage.h"
#include "store/documents/lane.h"
#include "store/documents/stamps.h"
#include "store/replicas/peers.h"
#include "store/store.h"

typedef struct {
    const cake_store_t *store;
    cake_store_metrics_t *out;
} metrics_request_t;

static int copy_metrics(void *arg)
{
    const metrics_request_t *request = arg;
    const cake_store_t *store = request->store;
    const cake_store_metrics_t metrics = {.size = request->out->size,
                                          .commit_duration = store->lanes->commit_duration,
                                          .memory_bytes = cake__memory_bytes(store->storage),
                                          .max_memory_bytes = cake__memory_limit(store->storage)};
    memcpy(request->out, &metrics, (size_t)cake__min_u64(metrics.size, sizeof metrics));
    return 0;
}

int cake_store_metrics(cake_store_t *store, cake_store_metrics_t *out)
{
    if (out == NULL || out->size < sizeof out->size || out->size > CAKE__OPTIONS_MAX)
        return CAKE_EINVAL;
    return cake__store_run(store, copy_metrics, &(metrics_request_t){store, out});
}

typedef struct {
    cake_store_t *store;
    uint16_t node_id;
    int64_t offset_ms;
    uint64_t error_ms;
} offset_request_t;

static int find_clock_offset(void *arg)
{
    offset_request_t *request = arg;
    const cake__peer_t *peer = cake__peer_find(request->store, request->node_id);
    return peer != NULL && cake__peer_clock_offset(peer, &request->offset_ms, &request->error_ms) ? 0 : CAKE_ENOTFOUND;
}

int cake_store_clock_offset(cake_store_t *store, uint16_t node_id, int64_t *offset_ms, uint64_t *error_ms)
{
    if (offset_ms == NULL || error_ms == NULL)
        return CAKE_EINVAL;
    offset_request_t request = {.store = store, .node_id = node_id};
    const int err = cake__store_run(store, find_clock_offset, &request);
    *offset_ms = request.offset_ms;
    *error_ms = request.error_ms;
    return err;
}
