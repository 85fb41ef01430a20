#include "store/documents/settled.h"

#include "storage/storage.h"
#include "store/documents/agent.h"
#include "store/documents/lease.h"
#include "store/documents/purge.h"
#include "store/replicas/peers.h"
#include "store/store.h"

/* A replica reads for a transaction before it writes. A transaction that has read before a write arrived is concurrent
 * with that write, so a barrier gives such transactions this long to commit. */
#define IN_FLIGHT_MS 2000u

/* An expired collection or a deleted counter counts as this many tombstones, because it still has its content. */
#define GARBAGE_WEIGHT 100u

static void begin_round(cake__held_t *keyspace)
{
    cake__settled_t *settled = keyspace->settled;
    settled->is_begun = cake__context_copy(&settled->next, cake__keyspace_context(keyspace)) == 0;
    if (!settled->is_begun)
        return;
    cake__keyspace_note_shard_change(keyspace);
    settled->round++;
    settled->version = keyspace->changed_version;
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

typedef struct {
    uint32_t replicas;  /* This is the number of replicas, including this node. */
    uint32_t ready;     /* This is the number of replicas that have confirmed the writes, including this node. */
    uint32_t skippable; /* This is the number of replicas that are down and need not be waited for. */
} tally_t;

bool cake__may_be_replica(const cake__peer_t *peer)
{
    return cake__peer_has_vote(peer) || cake__purges_wait_for(peer);
}

static void tally_add(tally_t *tally, const cake__peer_t *peer, bool is_ready)
{
    tally->replicas++;
    tally->ready += is_ready;
    tally->skippable += !is_ready && !cake__peer_is_there(peer) &&
                        (peer->holds_up_garbage || cake__memory_limit(peer->store->storage) != 0);
}

static bool tally_suffices(const tally_t *tally)
{
    return 2 * tally->ready > tally->replicas && tally->ready + tally->skippable == tally->replicas;
}

static bool has_too_much_garbage(const cake_store_t *store)
{
    uint64_t waiting = store->leases->by_id.count;
    const cake__agent_t *agent;
    for (size_t cursor = 0; (agent = cake__map_next(&store->agents, &cursor)) != NULL;)
        waiting += agent->backlog(agent);
    return waiting * GARBAGE_WEIGHT > store->options.max_tombstones;
}

/* A replica stays skipped until it returns, so that the garbage does not build up again and again. */
void cake__settled_review_peers(cake_store_t *store)
{
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        peer->holds_up_garbage = cake__may_be_replica(peer) && cake__peer_is_overdue(peer) &&
                                 (peer->holds_up_garbage || has_too_much_garbage(store));
    }
}

static tally_t tally_caught_up(cake__held_t *keyspace, uint64_t ns)
{
    cake_store_t *store = keyspace->store;
    tally_t tally = {.replicas = 1, .ready = 1};
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if (keyspace->replica_set->is_replica(keyspace, peer))
            tally_add(&tally, peer, keyspace->replica_set->catch_up(keyspace, peer, ns));
    }
    return tally;
}

bool cake__settled_since(cake__held_t *keyspace, uint64_t ns)
{
    const tally_t tally = tally_caught_up(keyspace, ns);
    return tally_suffices(&tally);
}

int cake__barrier_start(cake__barrier_t *barrier, const cake__held_t *keyspace)
{
    barrier->version = keyspace->is_unlisted ? UINT64_MAX : keyspace->store->documents->version;
    barrier->acked_ns = CAKE_NEVER;
    return cake__context_copy(&barrier->context, cake__keyspace_context(keyspace));
}

static tally_t tally_acked(const cake__barrier_t *barrier, cake__held_t *keyspace)
{
    tally_t tally = {.replicas = 1, .ready = 1};
    CAKE_LIST_FOR_EACH(link, &keyspace->store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        const cake__acked_t *acked = cake__keyspace_acked(keyspace, peer->node_id, false);
        bool was_equal = peer->equal_version != 0 && peer->equal_version >= barrier->version;
        if (keyspace->replica_set->is_replica(keyspace, peer))
            tally_add(&tally, peer,
                      was_equal || (acked != NULL && cake__context_covers(&acked->context, &barrier->context)));
    }
    return tally;
}

bool cake__barrier_poll(cake__barrier_t *barrier, cake__held_t *keyspace)
{
    cake_store_t *store = keyspace->store;
    uint64_t now_ns = cake__now_ns(store->env);
    if (!store->is_joined || store->is_alone)
        return false;
    if (barrier->acked_ns == CAKE_NEVER) {
        const tally_t acked = tally_acked(barrier, keyspace);
        if (!tally_suffices(&acked))
            return false;
        barrier->is_complete = acked.ready == acked.replicas;
        barrier->acked_ns = now_ns + (acked.replicas > 1 ? IN_FLIGHT_MS * CAKE_NS_PER_MS : 0);
    }
    if (now_ns < barrier->acked_ns)
        return false;
    const tally_t caught_up = tally_caught_up(keyspace, barrier->acked_ns);
    if (!tally_suffices(&caught_up))
        return false;
    barrier->is_complete &= caught_up.ready == caught_up.replicas;
    return true;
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
        if (keyspace->replica_set->awaits(keyspace, peer) && !has_told(keyspace, peer))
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
    } else {
        return false;
    }
    return true; /* The round has only just begun, or there was no memory for it. */
}
