/* erase.h declares how a node deletes its copy of a shard that has moved away.
 *
 * One batch removes the copy's causal context and stores a marker. Further batches erase the rows, and the last one
 * removes the marker. A keyspace with a marker is not loaded after a restart, so a partly erased copy never serves.
 *
 * An *orphan* is a local keyspace of a sharded keyspace that has left the plan. A deletion waits for the erasures of all
 * replicas of the store, so only a node that was removed from the cluster and has returned can have orphans. */
#ifndef CAKE_STORE_ERASE_H
#define CAKE_STORE_ERASE_H

#include "store/documents/task.h"
#include "store/sharding/shards.h"

/* A store erases one keyspace at a time. */
typedef struct cake__eraser {
    struct erasure *running;
    cake__held_t *failed; /* The latest failure concerned this keyspace. */
    bool may_have_orphans;
} cake__eraser_t;

/* Hides the orphans after the stored plan has been taken. */
void cake__erase_load(cake_store_t *store);

/* Returns whether this node still has to erase the hidden keyspace of a deleted keyspace with this name. */
bool cake__erase_is_pending(const cake_store_t *store, cake_slice_t name);

/* Starts to erase a copy that is no longer needed, or resumes after an error. */
void cake__erase_next(cake_store_t *store);
void cake__erase_stop(cake_store_t *store);

#endif
