/* erase.h declares how a node deletes its copy of a shard that has moved away.
 *
 * One batch removes the copy's causal context and stores a marker. Further batches erase the rows, and the last one
 * removes the marker. A keyspace with a marker is not loaded after a restart, so a partly erased copy never serves.
 *
 * An *orphan* is a shard or the hidden keyspace of a sharded keyspace that has left the plan. An orphan has rows only
 * if this node has missed the deletion. The hidden keyspace becomes an ordinary one when it is empty and the plan is
 * stored, because a restart with the previous plan would erase its new documents. Until then, the writes to its name
 * wait.
 *
 * Orphans get their markers one at a time, so the batch that stores the plan also stores the names of those with rows.
 * No name is freed until a later batch has removed that list. */
#ifndef CAKE_STORE_ERASE_H
#define CAKE_STORE_ERASE_H

#include "store/documents/task.h"
#include "store/sharding/shards.h"

/* A store erases one keyspace at a time. */
typedef struct cake__eraser {
    struct erasure *running;
    cake__held_t *failed; /* The latest failure concerned this keyspace. */
    bool may_have_orphans;
    bool has_list;    /* The stored list of deleted keyspaces may have entries. */
    bool is_list_due; /* All keyspaces of that list are erased, so the plan must be stored again. */
} cake__eraser_t;

#define CAKE__DELETED_META "deleted"

/* Appends the names of the deleted keyspaces that still have rows. */
void cake__erase_put_list(cake_store_t *store, cake__buf_t *out);

/* Hides the orphans after the stored plan has been taken. Returns 0, CAKE_ECORRUPT or an error of the backend. */
int cake__erase_load(cake_store_t *store);

/* Returns whether the hidden keyspace with this name has rows, and whether it is an orphan. */
bool cake__erase_is_pending(const cake_store_t *store, cake_slice_t name);
bool cake__name_is_orphaned(const cake_store_t *store, cake_slice_t name);

/* Starts to erase a copy that is no longer needed, or resumes after an error. */
void cake__erase_next(cake_store_t *store);
void cake__erase_stop(cake_store_t *store);

#endif
