/* gaps.h: finds the gaps in a causal context that no replica can fill.
 *
 * A gap delays the purge of its actor's later tombstones, because the missing write may still arrive (rule 4). If a
 * node loses its disk, some of its writes may never arrive. For example, node 3 writes c:1 while it is cut off. The
 * network recovers, and its delete c:2 reaches the other nodes. Node 3 then loses its disk before a sync session has
 * copied c:1, so every replica keeps the context c:2 with a gap.
 *
 * A gap is *final* if it remains after this node has received everything that every replica had. A barrier (settled.h)
 * establishes that. A mistake would cost a repair session and no data, because a purge is safe at any time.
 *
 * All functions run on the event loop thread. */
#ifndef CAKE_STORE_GAPS_H
#define CAKE_STORE_GAPS_H

#include "store/documents/keyspace.h"

/* Starts a barrier if a gap may be delaying a purge, or advances the running barrier. */
void cake__gaps_poll(cake__held_t *keyspace);
/* Returns whether the barrier is waiting for something that does not trigger a purge automatically. */
bool cake__gaps_need_poll(const cake__held_t *keyspace);
/* Returns the value for cake__purge_t.final_gaps. */
const cake__context_t *cake__gaps_final(const cake__held_t *keyspace);
void cake__gaps_free(cake__held_t *keyspace);

#endif
