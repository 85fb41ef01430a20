#include "store/documents/gaps.h"

#include "store/documents/settled.h"
#include "store/replicas/peers.h"

typedef struct cake__gaps {
    cake__context_t final; /* This is the context of the last barrier that every replica has passed. */
    cake__barrier_t barrier;
    bool is_waiting; /* The barrier has started and has not passed. */
} cake__gaps_t;

/* A replica that is down may have the missing write. So may a replica that was removed recently, which may return. */
static bool are_all_replicas_up(const cake__held_t *keyspace)
{
    const cake_store_t *store = keyspace->store;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        const bool may_return =
            cake__peer_is_forgotten(peer) && cake__peer_silent_ms(peer) < store->options.hole_age_ms;
        if (may_return || (keyspace->replica_set->is_replica(keyspace, peer) && !cake__peer_is_there(peer)))
            return false;
    }
    return true;
}

/* Without memory, the next purge tries again. */
static void start_barrier(cake__held_t *keyspace)
{
    const cake_alloc_t *alloc = keyspace->store->alloc;
    cake__gaps_t *gaps = keyspace->purging.gaps;
    if (gaps == NULL) {
        gaps = keyspace->purging.gaps = cake__calloc(alloc, 1, sizeof *gaps);
        if (gaps == NULL)
            return;
        cake__context_init(&gaps->final, alloc);
        cake__context_init(&gaps->barrier.context, alloc);
    }
    gaps->is_waiting = cake__barrier_start(&gaps->barrier, keyspace) == 0;
}

static bool is_waiting(const cake__held_t *keyspace)
{
    return keyspace->purging.gaps != NULL && keyspace->purging.gaps->is_waiting;
}

static void advance_barrier(cake__held_t *keyspace)
{
    cake__gaps_t *gaps = keyspace->purging.gaps;
    if (!is_waiting(keyspace) || !cake__barrier_poll(&gaps->barrier, keyspace))
        return;
    gaps->is_waiting = false;
    if (gaps->barrier.is_complete && are_all_replicas_up(keyspace))
        cake__context_swap(&gaps->final, &gaps->barrier.context);
}

void cake__gaps_poll(cake__held_t *keyspace)
{
    if (!cake__orswot_has_open_gaps(keyspace->set, NULL)) {
        cake__gaps_free(keyspace);
        return;
    }
    advance_barrier(keyspace);
    if (!is_waiting(keyspace) && cake__orswot_has_open_gaps(keyspace->set, cake__gaps_final(keyspace)) &&
        are_all_replicas_up(keyspace)) {
        start_barrier(keyspace);
        advance_barrier(keyspace);
    }
}

/* Until acked_ns is set, the barrier waits for acknowledgments, and each of those triggers a purge. */
bool cake__gaps_need_poll(const cake__held_t *keyspace)
{
    return is_waiting(keyspace) && keyspace->purging.gaps->barrier.acked_ns != CAKE_NEVER;
}

const cake__context_t *cake__gaps_final(const cake__held_t *keyspace)
{
    return keyspace->purging.gaps == NULL ? NULL : &keyspace->purging.gaps->final;
}

void cake__gaps_free(cake__held_t *keyspace)
{
    cake__gaps_t *gaps = keyspace->purging.gaps;
    if (gaps == NULL)
        return;
    cake__context_free(&gaps->final);
    cake__context_free(&gaps->barrier.context);
    cake__free(keyspace->store->alloc, gaps);
    keyspace->purging.gaps = NULL;
}
