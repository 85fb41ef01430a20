/* purge.h: when a keyspace is looked at for tombstones that can be dropped.
 *
 * Whether one can be dropped depends on the context here, on what the replicas have acknowledged, on which replicas
 * count, and on its age. So after a look that has found nothing, a keyspace is looked at again when one of the first
 * three has changed, or else after a time that grows. Tombstones that wait for a dead replica cost next to nothing. */
#ifndef CAKE_STORE_PURGE_H
#define CAKE_STORE_PURGE_H

#include "base/heap.h"
#include "store/store.h"

struct cake__held;

/* Of a keyspace. Zeroes: it has not been looked at. */
typedef struct cake__purging {
    cake__heap_node_t node; /* in purges->due while is_waiting */
    uint64_t due_ns;
    uint32_t idle_looks; /* in a row that have found nothing */
    bool is_waiting;
    bool is_running;         /* a purge is in the lane */
    bool is_due_again;       /* something has changed meanwhile */
    struct cake__gaps *gaps; /* This member is NULL until a gap delays a purge (gaps.h). */
} cake__purging_t;

/* Of a store. */
typedef struct cake__purges {
    cake__heap_t due;
    uint64_t seen_version;  /* keyspaces that changed up to this version have been noted */
    uint64_t seen_replicas; /* hash of those that counted */
    cake_timer_t timer;
    cake__list_t with_tombstones, crowded; /* keyspaces */
} cake__purges_t;

void cake__purge_again(struct cake__held *keyspace); /* perhaps something can be dropped now */

/* Tombstones wait until that replica has seen them. */
bool cake__purges_wait_for(const struct cake__peer *peer);

/* Returns whether a keyspace has more than max_tombstones, or the backend is running out of room for tombstones. */
bool cake__purges_are_full(const cake_store_t *store);
void cake__purge_start(cake_store_t *store);

#endif
