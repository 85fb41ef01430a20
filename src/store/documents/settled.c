#include "store/documents/settled.h"

#include "store/documents/purge.h"
#include "store/replicas/peers.h"
#include "store/store.h"

static void begin_round(cake__held_t *keyspace)
{
    cake__settled_t *settled = keyspace->settled;
    const cake_store_t *store = keyspace->store;
    settled->is_begun = cake__context_copy(&settled->next, cake__keyspace_context(keyspace)) == 0;
    if (!settled->is_begun)
        return;
    settled->round++;
    settled->version = store->documents->version;
    settled->sweeps = UINT64_MAX;
}

static void start(cake__held_t *keyspace)
{
    const cake_alloc_t *alloc = keyspace->store->alloc;
    keyspace->settled = cake__calloc(alloc, 1, sizeof *keyspace->settled);
    if (keyspace->settled == NULL)
        return;
    cake__context_init(&keyspace->settled->all, alloc);
    cake__context_init(&keyspace->settled->next, alloc);
    begin_round(keyspace);
}

void cake__settled_free(cake__held_t *keyspace)
{
    if (keyspace->settled == NULL)
        return;
    cake__context_free(&keyspace->settled->all);
    cake__context_free(&keyspace->settled->next);
    cake__free(keyspace->store->alloc, keyspace->settled);
}

/* A peer that writes steadily is always slightly ahead of this node, so the round cannot wait for the peer's latest
 * context. It waits for the first one instead. A context with the maximum number of ranges may have been cut short. */
void cake__settled_told(const cake__held_t *keyspace, cake__acked_t *peer, const cake__context_t *context)
{
    const cake__settled_t *settled = keyspace->settled;
    const cake__context_t *own = cake__keyspace_context(keyspace);
    if (settled == NULL || cake__context_runs(context) >= CAKE__CONTEXT_TOLD_RUNS ||
        !cake__context_covers(context, &settled->next))
        return;
    bool is_awaiting = peer->awaited_round != 0 && peer->awaited_round == settled->round;
    if (cake__context_covers(own, context) || (is_awaiting && cake__context_covers(own, &peer->awaited)))
        peer->settled_round = settled->round;
    else if (!is_awaiting && cake__context_copy(&peer->awaited, context) == 0)
        peer->awaited_round = settled->round;
}

bool cake__settled_since(cake__held_t *keyspace, uint64_t ns)
{
    uint32_t replicas = 1, settled = 1, unreachable = 0;
    CAKE_LIST_FOR_EACH(link, &keyspace->store->peers->all)
    {
        cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if (cake__peer_has_vote(peer) || cake__purges_wait_for(peer)) {
            bool is_settled = cake__peer_catch_up(peer, ns);
            replicas++;
            settled += is_settled;
            unreachable += !is_settled && !cake__peer_is_there(peer);
        }
    }
    return settled + (keyspace->is_cache && 2 * settled > replicas ? unreachable : 0) == replicas;
}

static bool has_told(cake__held_t *keyspace, const cake__peer_t *peer)
{
    const cake__settled_t *settled = keyspace->settled;
    const cake__acked_t *acked = cake__keyspace_acked(keyspace, peer->node_id, false);
    bool was_equal = peer->equal_version != 0 && peer->equal_version >= settled->version;
    return was_equal || (acked != NULL && acked->settled_round == settled->round);
}

static bool has_ended(cake__held_t *keyspace)
{
    cake__settled_t *settled = keyspace->settled;
    CAKE_LIST_FOR_EACH(link, &keyspace->store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if (cake__purges_wait_for(peer) && !has_told(keyspace, peer))
            return false;
    }
    settled->sweeps = cake__min_u64(settled->sweeps, keyspace->sweeps_begun);
    return keyspace->sweeps_ended >= settled->sweeps;
}

bool cake__settled_look(cake__held_t *keyspace)
{
    cake__settled_t *settled = keyspace->settled;
    if (settled == NULL) {
        start(keyspace);
    } else if (!settled->is_begun) {
        begin_round(keyspace);
    } else if (has_ended(keyspace)) {
        cake__context_swap(&settled->all, &settled->next);
        begin_round(keyspace);
        return !cake__context_covers(&settled->all, cake__keyspace_context(keyspace));
    }
    return false;
}
