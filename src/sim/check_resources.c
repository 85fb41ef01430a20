/* Checker "resources": a node's heap stays below a cap, and nothing of it is left after a graceful stop. Once all is
 * quiet, every queue is empty. */
#include "sim/sim.h"
#include "store/documents/lane.h"
#include "store/documents/wipe.h"
#include "store/reading/read.h"
#include "store/replicas/peers.h"
#include "store/sending/distributor.h"
#include "store/writing/write.h"

#include <stdio.h>

#define HEAP_CAP_BYTES (64u << 20) /* far more than a few small documents need */

void cake__check_heap(cake__trial_node_t *node, bool is_stopped)
{
    cake__trial_t *trial = node->trial;
    cake__heap_stats_t heap;
    cake__host_heap_stats(node->host, &heap);
    trial->result->peak_heap_bytes = cake__max_u64(trial->result->peak_heap_bytes, heap.peak_bytes);
    if (heap.peak_bytes > HEAP_CAP_BYTES)
        cake__violation(trial, "resources", "node %u exceeded the heap limit with %zu bytes", node->id,
                        heap.peak_bytes);
    if (is_stopped && heap.live_blocks != 0)
        cake__violation(trial, "resources", "node %u stopped and leaked %zu blocks, %zu bytes", node->id,
                        heap.live_blocks, heap.live_bytes);
}

static bool is_empty(const cake__trial_node_t *node, char *why, size_t size)
{
    const cake_store_t *store = node->store;
    if (store->lanes->pending_bytes != 0 || store->writing->bytes != 0 || store->reading->bytes != 0) {
        snprintf(why, size,
                 "node %u is idle, but still accounts for %zu bytes in lanes, %zu in writes and %zu in reads",
                 (unsigned)node->id, store->lanes->pending_bytes, store->writing->bytes, store->reading->bytes);
        return false;
    }
    if (!cake__list_is_empty(&store->wipes->waiting) || !cake__list_is_empty(&store->wipes->running)) {
        snprintf(why, size, "node %u is making no progress applying collection tombstones", (unsigned)node->id);
        return false;
    }
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        bool has_all = cake__peer_oldest_ns(peer) == CAKE_NEVER ||
                       (!peer->is_replica && node->trial->nodes[peer->node_id - 1]->is_out_of_service);
        if (peer->queue_bytes == 0 && peer->queue_count == 0 && peer->flight_count == 0 && has_all)
            continue;
        snprintf(why, size,
                 "node %u has %zu writes queued for node %u and %u batches in flight%s, long after the last write",
                 (unsigned)node->id, peer->queue_count, (unsigned)peer->node_id, (unsigned)peer->flight_count,
                 has_all ? "" : ", and reports that node as lagging");
        return false;
    }
    return true;
}

bool cake__are_queues_empty(cake__trial_t *trial, char *why, size_t size)
{
    CAKE__MEMBERS_FOR_EACH(node, trial)
    {
        if (!is_empty(node, why, size))
            return false;
    }
    return true;
}
