/* dead_ranges.h: ranges of keys in which a scan would find nothing, so that scans can skip them.
 *
 * A row is *dead* if it is a tombstone, has expired, or was deleted by a keyspace drop. Dead rows stay in the storage
 * backend until they are purged, which takes a day if a replica is down. A scan that passes many adjacent dead rows
 * records them as a range, and later scans seek to the end of that range (cake_scan_skip_key). Each dead row is
 * therefore read about once, instead of once per scan.
 *
 *      rows     A  b c d e f g h  I  j k  L        capital letters are live rows
 *      range       (b          h)                  both bounds are exclusive
 *      put E       (b    E)(E  h)                  a put splits the range before the backend has the row
 *
 * Invariants: the ranges of a keyspace do not overlap. No range contains a live row, nor a key of a batch that is being
 * written. Ranges are only a cache, so any range may be discarded at any time, for example if memory runs out.
 *
 * A scan reads a snapshot while other threads write, which requires two rules:
 *
 *   - A scan collects the keys that are written while it runs, and splits the ranges that it records at those keys.
 *   - A range that another scan has recorded in the meantime may contain a row that is still live in the snapshot. The
 *     scan skips such a range only up to the next collected key.
 *
 * Any thread may call these functions, unless a comment says otherwise. */
#ifndef CAKE_STORE_DOCUMENTS_DEAD_RANGES_H
#define CAKE_STORE_DOCUMENTS_DEAD_RANGES_H

#include "base/bytes.h"
#include "storage/skipping.h"
#include "store/documents/range_tree.h"
#include "store/store.h"

/* The dead ranges of a store. */
typedef struct cake__dead_ranges {
    cake__lock_t lock;     /* The lock protects all other members. It is never held during a call of the backend. */
    cake__map_t keyspaces; /* The map has a cake__range_tree_t for each keyspace that has ranges. */
    cake__list_t scans;    /* These scans are running. */
    cake__list_t batches;  /* These batches are being written. */
    uint64_t generation;   /* The generation increases each time that a scan records ranges. */
    bool has_any;          /* The map is not empty. The member is atomic, and may be read without the lock. */
} cake__dead_ranges_t;

typedef struct cake__dead_bound {
    size_t len;
    uint8_t data[CAKE_KEY_MAX];
} cake__dead_bound_t;

/* The part of a scan that uses and finds dead ranges. A *run* is a series of consecutive dead rows. */
typedef struct cake__dead_scan {
    cake__list_t link; /* The scan is in ranges->scans. */
    cake_store_t *store;
    cake_slice_t keyspace;
    uint64_t as_of_ms;
    bool hides_wipes;
    uint64_t generation;      /* The store had this generation when the scan began. */
    bool has_ranges;          /* The store had ranges when the scan began. */
    cake_hlc_t cleared_below; /* The scan hides older rows, because the keyspace was dropped. */
    cake__buf_t written;      /* These keys have been written since the scan began. The lock protects the buffer. */
    size_t written_count;     /* So many rows have been written since then. The lock protects the number. */
    bool has_erasures; /* Rows have been erased since then, whose keys are unknown. The lock protects the flag. */
    cake__buf_t found; /* The scan will record these ranges at its end. */
    cake__skipping_t skipping;
    size_t run_cost;    /* The current run has cost as much as this many rows. The value 0 means that there is none. */
    size_t lookup_cost; /* The scan looks for a range when the run reaches this cost. */
    cake__dead_if_t run_condition;
    cake__dead_bound_t run_start, run_end;
} cake__dead_scan_t;

void cake__dead_ranges_init(cake_store_t *store);
void cake__dead_ranges_free(cake_store_t *store);

/* Writes a batch to the storage backend, and returns the result of the backend. Every row must be written this way. */
int cake__dead_ranges_write(cake_store_t *store, const cake_batch_t *batch);
/* Discards the ranges of a keyspace if it has too few dead rows to justify them. Call it on the event loop thread. */
void cake__dead_ranges_trim(const cake__held_t *keyspace);

void cake__dead_scan_begin(cake__dead_scan_t *scan, cake_store_t *store, cake_slice_t keyspace, uint64_t as_of_ms,
                           bool hides_wipes);
/* Calls the scan of the backend. fn may also get tombstones, and passes each row to one of the next two functions. */
int cake__dead_scan_run(cake__dead_scan_t *scan, const cake_scan_t *range, cake_row_fn fn, void *arg);
void cake__dead_scan_note_dead(cake__dead_scan_t *scan, cake_slice_t key, cake__dead_if_t condition);
void cake__dead_scan_note_live(cake__dead_scan_t *scan);
void cake__dead_scan_end(cake__dead_scan_t *scan);

#endif
