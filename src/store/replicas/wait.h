/* wait.h: calls that wait until this node has caught up or handed over. */
#ifndef CAKE_STORE_WAIT_H
#define CAKE_STORE_WAIT_H

#include "store/store.h"

int cake__wait_sent(cake_store_t *store, uint64_t timeout_ms); /* until no write is queued for or under way to a peer */
/* As cake_store_sync, but a replica that is there and does not answer is left out, too. */
int cake__sync_once(cake_store_t *store);
/* Waits until the unsharded keyspaces of this node have every write that a quorum had acknowledged before the call.
 * Returns 0, CAKE_ENOTENOUGHNODES if too few replicas are up, CAKE_ENOSPC if this node cannot store the missing writes,
 * CAKE_ETIMEDOUT, CAKE_ECANCELED, CAKE_ECLOSED or CAKE_EDEADLK. */
int cake__sync_quorum(cake_store_t *store, bool (*is_canceled)(void *arg), void *arg);
const char *cake__sync_quorum_failure(int err); /* Returns the cause and the remedy of such an error. */
/* Waits until this node has the writes that a peer has in one shard, or until they no longer share that shard. */
struct cake__store_shard;
int cake__sync_shard(struct cake__store_shard *shard, uint16_t node_id);

#endif
