/* watcher.h: collects the changes that the store reports, until they can be delivered (session/changes.h). */
#ifndef CAKE_RESP_MODES_MERGING_WATCHER_H
#define CAKE_RESP_MODES_MERGING_WATCHER_H

#include "resp/session/context.h"

typedef struct cake__watcher {
    cake__buf_t changes;     /* If the buffer has an error, changes were lost, and all keys count as changed. */
    uint64_t noted;          /* So many changes have ever been added to `changes`. */
    uint32_t dropped;        /* The mask has a bit for each database that this node has flushed. */
    bool has_missed_changes; /* Changes of a sharded database may not have been reported. */
    bool is_sweeping;        /* The next change only cleans up after a collection tombstone or a drop. */
    bool has_receipts;       /* Replicas have confirmed more writes. */
} cake__watcher_t;

void cake__watcher_init(cake__watcher_t *watcher, const cake_alloc_t *alloc);
/* The watch of a keyspace calls this function. */
void cake__watcher_on_change(void *db, const cake_change_t *change);
/* Starts the feed of a sharded database (shard_dbs.h). If that fails, db->merging->watch stays NULL. */
void cake__watcher_open_feed(cake__resp_db_t *db);
/* The store calls this function for a record that it removes itself (cake__witness_t). */
void cake__watcher_on_removed(void *merging, const cake_change_t *change);
/* Call this function between steps. */
void cake__watcher_deliver(struct cake__merging *merging);

#endif
