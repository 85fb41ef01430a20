/* evictor.h: eviction from the Redis caches of a node whose in-memory backend has a limit.
 *
 *      above 90%   A background round selects up to 1,000 keys at the clock hand and asks the other nodes about them.
 *                  It deletes the keys that no node has used recently, until the node is back at 90%.
 *      above 97%   A transaction that writes to a cache also deletes strings and small collections that this node has
 *                  not used recently, without asking other nodes.
 *
 * "Recently" means in the current or the previous period. Each period has a bitmap that is indexed by the hash of a
 * key. A period ends when an eighth of the limit has been written, or when the hand has gone round without finding a
 * key to evict.
 *
 * Each local shard of a sharded cache has its own hand, and only its replicas are asked. The rounds end a period only
 * when the hands of all shards have found nothing.
 *
 * An evicted key is deleted. A concurrent write on another node may be deleted with it, as any key of a cache may be.
 *
 * All functions run on the event loop thread, as all transactions do with the in-memory backend. */
#ifndef CAKE_TYPES_EVICTOR_H
#define CAKE_TYPES_EVICTOR_H

#include "types/engine/db.h"

typedef struct cake__evictor cake__evictor_t;

/* Sets `evictor` in each cache. The caches must outlive the evictor. *out is NULL if the backend has no limit or there
 * is no cache. Returns 0 or CAKE_ENOMEM. */
int cake__evictor_start(cake_store_t *store, cake__db_t *const *caches, size_t count, cake__evictor_t **out);
/* Adds a shard of a cache. Returns 0 or CAKE_ENOMEM. */
int cake__evictor_add(cake__evictor_t *evictor, cake__db_t *cache);
/* Frees the evictor, and calls `ended` later. */
void cake__evictor_stop(cake__evictor_t *evictor, cake_event_fn ended, void *arg);
/* Returns the number of evicted keys. The evictor may be NULL. */
uint64_t cake__evictor_count(const cake__evictor_t *evictor);

/* Call this after the last command of every transaction. */
void cake__evictor_make_room(cake__txn_t *txn);

/* These two functions record a read on this node, and a write on any node. The database must have an evictor. */
void cake__evictor_used(const cake__db_t *db, cake_slice_t key);
void cake__evictor_written(const cake__db_t *db, cake_slice_t key, size_t bytes);

#endif
