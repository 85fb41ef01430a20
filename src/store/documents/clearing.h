/* clearing.h: dropping a keyspace: all documents that are older than the drop are gone, on every node.
 *
 * It is a delete of one reserved key, which no program may write. So it replicates, is acknowledged, and survives
 * restarts as any delete, and takes what arrives later, too (crdt/clearing.h). Nothing is written for the documents
 * themselves: their rows stay until their tombstones are dropped (purge.h), and reads hide them. */
#ifndef CAKE_STORE_CLEARING_H
#define CAKE_STORE_CLEARING_H

#include "store/store.h"
#include "store/frontend.h"

/* Not of a length that an id can hold: its digest is CAKE__CLEARING_LOW and _HIGH. */
#define CAKE__CLEARING_KEY                                                                                             \
    "\xff"                                                                                                             \
    "the keyspace was dropped here"

#define CAKE__CLEARED_LISTS 256u

/* Of a store: keyspaces that were dropped once. They are added and never removed, so that any thread may look. */
typedef struct cake__clearings {
    cake__held_t *lists[CAKE__CLEARED_LISTS]; /* by hash of the name; atomic */
    bool has_any;                             /* atomic */
    cake__list_t burying;                     /* keyspaces that still hold some of what was cleared */
    cake_timer_t timer;
} cake__clearings_t;

static inline cake_slice_t cake__clearing_key(void)
{
    return cake__slice(CAKE__CLEARING_KEY, sizeof CAKE__CLEARING_KEY - 1);
}

/* As the fetch of storages for one id, but if the keyspace was dropped after that, or there is no such row, fn gets the
 * row of the drop. Any thread that may read. */
int cake__fetch_newest(cake_store_t *store, cake_slice_t keyspace, const cake_id_t *id, cake_row_fn fn, void *arg);

/* ---- loop thread ---- */
void cake__clearing_look(cake__held_t *keyspace); /* after a commit, and after loading */
void cake__clearings_start(cake_store_t *store);

#endif
