/* usage.h: counts the bytes in the in-memory backend, and decides whether a batch fits into its limit.
 *
 * Tombstones wait for every replica, so they pile up while a replica is down. They have a budget of their own, or they
 * would crowd out the live data. The budget is as large as the limit, and at least 16 MiB. Only the tombstones beyond
 * the budget count toward the limit.
 *
 * A limit on the footprint also counts a fixed overhead for each row, and is divided between live data and tombstones.
 * The footprint is computed and not measured, so that all replicas of the same data agree on whether a write fits. */
#ifndef CAKE_STORAGE_USAGE_H
#define CAKE_STORAGE_USAGE_H

#include "storage/row.h"

typedef struct cake__usage {
    uint64_t max_bytes;        /* This is the limit, or 0 if there is none. */
    uint64_t tombstone_budget; /* So many bytes of tombstones do not count toward the limit. */
    uint64_t bytes;            /* This is the size of all keys and values, in rows and in metadata. */
    uint64_t tombstone_bytes;  /* This is the part of `bytes` that belongs to tombstones. */
    bool counts_overhead;      /* The size of a row includes cake__row_overhead. */
} cake__usage_t;

/* Returns the usage of an empty backend. */
cake__usage_t cake__usage_of_options(const cake_memory_options_t *options);

/* Updates the counts when the row `added` takes the place of the row `removed`. Either row may be NULL. */
void cake__usage_replace(cake__usage_t *usage, const cake__memory_row_t *removed, const cake__memory_row_t *added);

/* Returns the bytes that count toward the limit. */
uint64_t cake__usage_charged(const cake__usage_t *usage);

/* Returns whether a batch may change the usage from `before` to `after`. `peak` is the highest charge that was reached
 * in the middle of the batch. */
bool cake__usage_allows(const cake__usage_t *before, const cake__usage_t *after, uint64_t peak,
                        const cake_batch_t *batch, bool may_overdraw);

/* Returns whether there is a limit, and the tombstones use more than this percentage of their budget. */
bool cake__usage_has_tombstones(const cake__usage_t *usage, unsigned percent);

#endif
