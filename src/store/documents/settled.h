/* settled.h: whether all that the replicas had written up to some moment is here. Contexts tell which writes a peer
 * has, but not whether it has others that never reached this node. So what counts is that a peer has told its context
 * after that moment, while C here had all of it.
 *
 * Ends of collections wait for that (lease.h): a replica may have put one off. Wipes (wipe.h) wait for a round, since a
 * document that they take may still be on its way:
 *
 *      begin    remember C as it is now
 *      a peer   has reported a context that covers that C, and C here has since come to cover the peer's context
 *      end      all replicas that purges wait for have done so: what any of them had before it had that C is here, and
 *               the sweeps have ended that this has begun */
#ifndef CAKE_STORE_SETTLED_H
#define CAKE_STORE_SETTLED_H

#include "store/documents/keyspace.h"

typedef struct cake__settled {
    cake__context_t all, next; /* C as the last round began that has ended, and this one */
    bool is_begun;             /* false: there was no memory for it */
    uint64_t round;            /* its number, which no other round has had */
    uint64_t version;          /* This is the keyspace's changed_version at the start of the round. */
    uint64_t sweeps;           /* how many had begun when all had told (wipe.c); UINT64_MAX until then */
} cake__settled_t;

/* Notes that the peer has reported this context. */
void cake__settled_told(const cake__held_t *keyspace, cake__acked_t *peer, const cake__context_t *context);
/* Returns whether this node has every write that the replicas had at the time `ns`, and asks them if it does not. An
 * unreachable replica counts until it is removed, because this node may be the one that is cut off from the majority.
 *
 * An unreachable minority is skipped if this node has a memory limit, or if too much garbage is waiting. If a skipped
 * replica has extended a TTL, the collection expires all the same. */
bool cake__settled_since(cake__held_t *keyspace, uint64_t ns);
/* Decides which unreachable replicas hold up too much garbage. Call this function periodically. */
void cake__settled_review_peers(cake_store_t *store);
/* Ends the round if it can, and begins the next one, or the first. Returns true if the new round may settle more, even
 * if there was no memory to begin it. The caller should then look again soon. */
bool cake__settled_look(cake__held_t *keyspace);
void cake__settled_free(cake__held_t *keyspace);

/* A barrier finds out when writes have become causally stable. After the barrier has passed, every replica has the
 * writes in `context`, and this node has every write that is concurrent with them. The barrier skips an unreachable
 * minority under the same condition as cake__settled_since. */
typedef struct cake__barrier {
    cake__context_t context; /* This is the keyspace's causal context at the start of the barrier. */
    uint64_t version;        /* This is store->documents->version at that time. */
    uint64_t acked_ns;       /* The replicas were known to have `context` at this time, or CAKE_NEVER. */
    bool is_complete;        /* No replica has been skipped. */
} cake__barrier_t;

/* Starts a barrier whose context is initialized. Returns 0 or CAKE_ENOMEM. */
int cake__barrier_start(cake__barrier_t *barrier, const cake__held_t *keyspace);
/* Advances the barrier, and returns whether it has passed. */
bool cake__barrier_poll(cake__barrier_t *barrier, cake__held_t *keyspace);

/* Returns whether consistency levels or tombstones wait for the peer in the keyspaces that all nodes have. */
bool cake__may_be_replica(const cake__peer_t *peer);

#endif
