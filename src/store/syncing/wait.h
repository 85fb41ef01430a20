/* wait.h: calls that wait until this node has caught up or handed over. */
#ifndef CAKE_STORE_SYNCING_WAIT_H
#define CAKE_STORE_SYNCING_WAIT_H

#include "store/frontend.h"

int cake__wait_sent(cake_store_t *store, uint64_t timeout_ms); /* until no write is queued for or under way to a peer */
/* As cake_store_sync, but a replica that is there and does not answer is left out, too. */
int cake__sync_once(cake_store_t *store);
/* Waits until the unsharded keyspaces of this node have every write that a quorum had acknowledged before the call.
 * Returns a final result of cake__store_poll_quorum, CAKE_ECANCELED or CAKE_EDEADLK. */
int cake__sync_quorum(cake_store_t *store, bool (*is_canceled)(void *arg), void *arg);
/* Waits until this node has the writes that a peer has in one shard, or until they no longer share that shard. */
struct cake__store_shard;
int cake__sync_shard(struct cake__store_shard *shard, uint16_t node_id);

#endif
