/* range_tree.h: the dead ranges of one keyspace (dead_ranges.h), in the order of their keys. The ranges do not overlap.
 * If memory runs out, a range is left out. The caller provides the locking. */
#ifndef CAKE_STORE_DOCUMENTS_RANGE_TREE_H
#define CAKE_STORE_DOCUMENTS_RANGE_TREE_H

#include "base/base.h"

/* The condition under which a scan regards a row, or all rows of a range, as dead. */
typedef struct cake__dead_if {
    uint64_t expires_ms; /* This time must be over for the scan. The value 0 sets no condition. */
    bool hides_wipes;    /* The scan must hide collection tombstones. */
} cake__dead_if_t;

typedef struct cake__dead_range {
    cake_slice_t start, end; /* Both bounds are exclusive, and start is less than end. */
    cake__dead_if_t condition;
    uint64_t generation; /* The store had this generation after the range was recorded. */
} cake__dead_range_t;

typedef struct cake__range_tree cake__range_tree_t;

/* Returns NULL if memory runs out. The tree keeps a copy of the keyspace's name. */
cake__range_tree_t *cake__range_tree_new(const cake_alloc_t *alloc, cake_slice_t name);
void cake__range_tree_free(cake__range_tree_t *tree);
cake_slice_t cake__range_tree_name(const cake__range_tree_t *tree);
size_t cake__range_tree_count(const cake__range_tree_t *tree);

/* Finds the first range that ends after the key. Its bounds are valid until the tree changes. */
bool cake__range_tree_find(const cake__range_tree_t *tree, cake_slice_t key, cake__dead_range_t *out);
/* Adds a range, and removes the ranges that it overlaps. */
void cake__range_tree_add(cake__range_tree_t *tree, const cake__dead_range_t *range);
/* Splits the range that contains the key, if there is one. */
void cake__range_tree_split(cake__range_tree_t *tree, cake_slice_t key);

#endif
