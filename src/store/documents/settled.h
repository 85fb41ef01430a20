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
    uint64_t version;          /* of the store's documents, as it began */
    uint64_t sweeps;           /* how many had begun when all had told (wipe.c); UINT64_MAX until then */
} cake__settled_t;

/* Notes that the peer has reported this context. */
void cake__settled_told(const cake__held_t *keyspace, cake__acked_t *peer, const cake__context_t *context);
/* Returns whether this node has every write that the replicas had at the time `ns`, and asks them if it does not. An
 * unreachable replica counts until it is removed, because this node may be the one that is cut off from the majority.
 *
 * A cache does not wait for an unreachable minority. If such a replica has extended a TTL, the collection expires all
 * the same, which is equivalent to an eviction. */
bool cake__settled_since(cake__held_t *keyspace, uint64_t ns);
/* Ends the round if it can, and begins the next one, or the first. True: that one will settle more. */
bool cake__settled_look(cake__held_t *keyspace);
void cake__settled_free(cake__held_t *keyspace);

#endif
