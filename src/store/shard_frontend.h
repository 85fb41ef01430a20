/* shard_frontend.h adds to frontend.h what a server needs for sharded keyspaces: the shards, forwarding, and receipts
 * that count the replicas of one shard. */
#ifndef CAKE_STORE_SHARD_FRONTEND_H
#define CAKE_STORE_SHARD_FRONTEND_H

#include "store/frontend.h"
#include "store/sharding/forward.h"

/* Returns the shard to which the writes of a unit belong, or NULL. */
cake__store_shard_t *cake__shard_of_unit(const struct cake__unit *unit);

/* Returns the members that are known to have all writes of an actor up to `last`, and sends the queued writes to the
 * other members immediately. The receipts must belong to the shard. */
cake__members_t cake__receipts_holders(cake__receipts_t *receipts, const cake__store_shard_t *shard, cake_dot_t last);

#endif
