/* release.h: frees the values of expired and dropped documents in an in-memory backend that has a size limit.
 *
 * A document that expires, or whose keyspace is dropped, becomes a tombstone in the CRDT without any write (expiry.h).
 * Its row keeps the value until the tombstone is purged, and a purge waits for every replica. While a replica is down,
 * such values would fill the memory. This module rewrites each of these rows without its value. The new row keeps the
 * dot, and has an expiry time in the past (CAKE__GONE_MS).
 *
 * A sync session sends such a row as a document that has expired. That is safe because a document becomes a tombstone
 * only after the clocks of a majority have reached its expiry time.
 *
 * Other backends keep the value. If verification repairs a damaged replica from a released row, the repair overrides a
 * TTL extension on an unreachable replica, because the value is no longer there to be copied.
 *
 * All functions run on the event loop thread. */
#ifndef CAKE_STORE_RELEASE_H
#define CAKE_STORE_RELEASE_H

#include "store/documents/expiry.h"

typedef struct cake__releases {
    /* Releasing reads keys on the event loop thread, so it may be enabled only for a backend that never blocks. */
    bool is_enabled;
    /* The documents that wait, in the order in which they became tombstones. Those before `first` are done. Each entry
     * stands for a tombstone, so the queue is smaller than the rows that it frees. */
    cake__deadline_t *queue;
    size_t first, count, capacity;
    /* The batch that is in a lane, which covers `batch_count` entries from `first` on. It is 0 if there is no batch. */
    size_t batch_count;
    size_t turn_count; /* This many entries have been handled since the last call of cake__release_due. */
    cake__task_t task;
    cake_write_t *rows;
    cake__buf_t bytes; /* For each row, this buffer holds the key and then the TTL header. */
} cake__releases_t;

/* Queues a document that has just become a tombstone. Without memory for the entry, the purge frees the value. */
void cake__release_add(const cake__deadline_t *document);

/* Releases a bounded number of the documents that are due, and asks for another call soon if more are waiting. */
void cake__release_due(cake_store_t *store);

void cake__releases_free(cake_store_t *store);

#endif
