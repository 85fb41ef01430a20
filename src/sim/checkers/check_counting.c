/* Checker "counting": a node that starts again counts at once only by the registry by which it has counted before. If
 * it knows a newer one, it has to catch up first (docs/internals/quorums.md): else a quorum misses what was
 * acknowledged. */
#include "sim/sim.h"
#include "store/replicas/peers.h"
#include "store/replicas/settle.h"

void cake__note_counted(cake__trial_node_t *node)
{
    const cake__trial_t *trial = node->trial;
    node->has_counted = node->store->settling->has_base;
    for (uint32_t i = 0; i < trial->node_count; i++) {
        const cake__peer_t *peer = cake__peer_find(node->store, trial->nodes[i]->id);
        node->counted[i] = peer == NULL ? 0 : peer->settling.base[CAKE__EVERYWHERE];
    }
}

void cake__check_counted(cake__trial_node_t *node)
{
    const cake_store_t *store = node->store;
    bool counts_at_once = node->has_counted && store->settling->is_settled[CAKE__EVERYWHERE], has_others = false;
    uint16_t newer = 0;
    node->has_counted = false;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        counts_at_once &= !peer->settling.is_caught_up && peer->settling.is_followed == 0;
        has_others |= peer->is_replica; /* if not, there is nobody to catch up with */
        newer = peer->length > node->counted[peer->node_id - 1] ? peer->node_id : newer;
    }
    if (counts_at_once && has_others && newer != 0)
        cake__violation(node->trial, "counting",
                        "node %u counted toward quorums immediately after a restart, although it has not caught up "
                        "since the replica status of node %u changed",
                        node->id, newer);
}
