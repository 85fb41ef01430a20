/* shortcuts.h: where rows were found lately, by the hash of their keys. The way down a large tree misses the caches of
 * the processor at each level, and more often the longer keys are alike; a shortcut misses twice.
 *
 *      lines   [ tag x 6 | row x 6 ]  ...       a line of the cache each; a new row takes the place of any other
 *
 * They may lack any row, so nothing here can fail. Readers that hold the storage's lock add to them at the same time:
 * a tag may be that of another row, which only costs a look at its key.
 *
 * Invariant: each row that is here is in the tree. */
#ifndef CAKE_STORAGE_SHORTCUTS_H
#define CAKE_STORAGE_SHORTCUTS_H

#include "storage/tree.h"

/* Zeroes: there are none. */
typedef struct cake__shortcuts {
    struct cake__shortcut_line *lines; /* in `block` */
    void *block;
    size_t mask;
} cake__shortcuts_t;

/* ---- with the lock for reading ---- */
/* As cake__tree_get. */
cake__memory_row_t *cake__shortcuts_get(const cake__shortcuts_t *shortcuts, const cake__tree_t *tree, cake_slice_t key);
cake__memory_row_t *cake__shortcuts_find(const cake__shortcuts_t *shortcuts,
                                         cake_slice_t key); /* NULL: none is known */
bool cake__shortcuts_need_prefetch(const cake__shortcuts_t *shortcuts);
/* Has the processor fetch the line of a key; some time later, its row. Only if the function above returns true. */
void cake__shortcuts_prefetch(const cake__shortcuts_t *shortcuts, cake_slice_t key, bool of_row);

/* ---- with the lock for writing ---- */
/* `row` has taken the place of `old` in the tree. Either may be NULL. */
void cake__shortcuts_replace(cake__shortcuts_t *shortcuts, const cake__memory_row_t *old, cake__memory_row_t *row);
void cake__shortcuts_fit(cake__shortcuts_t *shortcuts, size_t rows,
                         const cake_alloc_t *alloc); /* to a tree of so many */
void cake__shortcuts_free(cake__shortcuts_t *shortcuts, const cake_alloc_t *alloc);

#endif
