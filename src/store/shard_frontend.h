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

/* This set has a bit for the index of each shard of one keyspace. */
typedef struct cake__shard_set {
    uint64_t words[CAKE__KEYSPACE_SHARDS_MAX / 64];
} cake__shard_set_t;

/* Returns the shards from which the watch of a sharded keyspace has awaited a reply for at least this long. The watch
 * may be NULL. */
cake__shard_set_t cake__watch_silent_shards(cake_store_t *store, const cake_watch_t *watch, uint64_t silent_ms);

#endif
