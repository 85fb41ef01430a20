/* peer_state.c answers questions about a peer from its struct alone, so that every module may ask them. */
#include "store/replicas/features.h"
#include "store/replicas/peers.h"

cake__peer_t *cake__peer_find(cake_store_t *store, uint16_t node_id)
{
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if (peer->node_id == node_id)
            return peer;
    }
    return NULL;
}

bool cake__peer_is_there(const cake__peer_t *peer)
{
    return peer->is_member && (peer->status == CAKE_ALIVE || peer->status == CAKE_SUSPECT);
}

bool cake__peer_is_outside(const cake__peer_t *peer)
{
    return peer->actor != 0 && (!peer->is_joined || peer->is_alone);
}

bool cake__peer_is_forgotten(const cake__peer_t *peer)
{
    return peer->length > 0 && !peer->is_replica && !cake__peer_is_there(peer);
}

/* The function uses the monotonic clock. If a wall clock that was a day behind is corrected, the replicas that are
 * down at that moment must not count as silent for a day. */
uint64_t cake__peer_silent_ms(const cake__peer_t *peer)
{
    return (cake__now_ns(peer->store->env) - peer->heard_ns) / CAKE_NS_PER_MS + peer->silent_before_ms;
}

/* That this node has not heard a replica may be the fault of this node, or of one line. */
uint64_t cake__peer_missing_ms(const cake__peer_t *peer)
{
    return cake__peer_is_there(peer) ? 0 : cake__peer_silent_ms(peer) - peer->vouched_ms;
}

bool cake__peer_is_silent(const cake__peer_t *peer)
{
    return cake__peer_missing_ms(peer) > peer->store->options.forget_after_ms;
}

/* With the default of forget_after_ms, that is one minute. */
bool cake__peer_is_overdue(const cake__peer_t *peer)
{
    return cake__peer_missing_ms(peer) > peer->store->options.forget_after_ms / 1440;
}

/* A member whose store is still joining counts, too, and so does a new member that may still be opening its store: if a
 * level passed over them, it would promise less than it says. */
bool cake__peer_counts(const cake__peer_t *peer)
{
    if (peer->is_replica && !cake__peer_is_silent(peer))
        return true;
    bool may_have_store = cake__now_ns(peer->store->env) - peer->joined_ns < CAKE__MEET_MS * CAKE_NS_PER_MS;
    return cake__peer_is_there(peer) && (peer->has_store || may_have_store);
}

/* For levels a replica counts until it is forgotten, however long it is silent: two halves that are apart must not both
 * have a majority some day. */
bool cake__peer_has_vote(const cake__peer_t *peer)
{
    return peer->is_replica || cake__peer_counts(peer);
}

/* Its messages say that it is later than 0.1.0, but its membership has not brought the version yet. */
bool cake__peer_awaits_version(const cake__peer_t *peer)
{
    return peer->version.text[0] == '\0' && cake__version_understands(&peer->version, CAKE__FEATURE_TELLS);
}

bool cake__peer_understands(const cake__peer_t *peer, cake__feature_t feature)
{
    return !cake__peer_awaits_version(peer) && cake__version_understands(&peer->version, feature);
}
