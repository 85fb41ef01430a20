/* release.h: frees the values of expired and dropped documents in an in-memory backend.
 *
 * A document that expires, or whose keyspace is dropped, becomes a tombstone in the CRDT without any write (expiry.h).
 * Its row keeps the value until the tombstone is purged, and a purge waits for every replica. While a replica is down,
 * such values would fill the memory. This module replaces each of these rows with a tombstone row of the same dot.
 *
 * A sync session sends a tombstone row as a delete, without an expiry time. A value is therefore released only after a
 * majority of the replicas have reached its expiry time, so that one fast clock cannot delete the document elsewhere.
 *
 * An element of a collection that expires by a TTL of its own is not released.
 *
 * All functions run on the event loop thread. */
#ifndef CAKE_STORE_RELEASE_H
#define CAKE_STORE_RELEASE_H

#include "store/documents/expiry.h"

typedef struct cake__releases {
    /* Releasing reads keys on the event loop thread, so the store enables it only for a backend that never blocks. */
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
    cake__buf_t keys; /* For each row, this buffer holds the key and then room for a TTL header. */
} cake__releases_t;

/* Queues a document that has just become a tombstone. Without memory for the entry, the purge frees the value. */
void cake__release_add(const cake__deadline_t *document);

/* Releases a bounded number of the documents that are due, and asks for another call soon if more are waiting. */
void cake__release_due(cake_store_t *store);

void cake__releases_free(cake_store_t *store);

#endif
