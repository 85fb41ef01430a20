/* barrier.h brings the local copy of a keyspace or shard up to a consistency level, for any read that follows.
 *
 * A *read barrier* is a read with a level (read_at.c) that has no key. Each replica replies with its causal context,
 * and its reply counts when the local copy has all writes of that context. A sync session fetches the missing ones.
 *
 * For example, node 1 adds 5 to a counter at quorum, which nodes 1 and 2 acknowledge. Node 3 has missed the write. Its
 * barrier at quorum asks node 2, finds the write in the context of node 2, and fetches it. The local read then returns
 * 5. Comparing single records would not suffice, because a counter or a collection consists of many records. */
#ifndef CAKE_STORE_READING_BARRIER_H
#define CAKE_STORE_READING_BARRIER_H

#include "store/common/replica_set.h"

/* Starts a barrier on an unsharded keyspace or on the local copy of a shard. Any thread may call this function. After
 * 0, fn runs once on the event loop thread, with 0, CAKE_EVERSION during an upgrade, or an error of
 * cake_store_get_at. */
int cake__read_barrier(cake_store_t *store, cake_slice_t keyspace, cake_consistency_t level, cake_done_fn fn,
                       void *arg);

/* Waits for a barrier on a thread that has entered the store or holds a handle of it. Returns 0 immediately at the
 * level none. After a failure, `why` has the message unless it is NULL. */
int cake__read_barrier_wait(cake_store_t *store, cake_slice_t keyspace, cake_consistency_t level,
                            char why[CAKE__SHARD_TEXT_MAX]);

#endif
