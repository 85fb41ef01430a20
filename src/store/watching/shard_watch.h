/* shard_watch.h declares the watches of single shards (cake_store_watch_shards). */
#ifndef CAKE_STORE_SHARD_WATCH_H
#define CAKE_STORE_SHARD_WATCH_H

#include "store/store.h"

/* Works like cake_watch_grant. Returns CAKE_EINVAL for any other kind of watch. */
int cake__shard_watch_grant(cake_watch_t *base, uint64_t events);

/* Lets the watches follow a change of the plan or of this node's roles. */
void cake__shard_watches_review(cake_store_t *store);

void cake__shard_watches_tick(cake_store_t *store);
void cake__shard_watches_free(cake_store_t *store);

#endif
