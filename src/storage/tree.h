/* tree.h: rows in bytewise order of their keys: a B+ tree of pointers. Each node stores the prefix that its keys share.
 * Beside each pointer are the next four bytes of its key, so that few comparisons have to look outside the node.
 *
 *      inner   [ prefix | tag,child | tag,child | ... ]     prefix and tag i: a lower bound of all keys below child i
 *      leaf    [ prefix | tag,row   | tag,row   | ... ]
 *
 * Tags are padded with zeroes. They compare like keys, except that equal tags say nothing: then the keys themselves are
 * compared, in inner nodes that of the leftmost row below. A key that lacks the prefix belongs before or after all
 * entries.
 *
 * Invariants: every key below entry i < every key below entry i + 1; no empty nodes; a root has two children or is a
 * leaf. A node that becomes empty is removed; others are not merged. The tag of the first entry of an inner node is
 * never looked at. Putting a row needs spare nodes, which are reserved before. Nothing else allocates, so undoing a
 * change cannot fail.
 *
 * Snapshots: a copy of cake__tree_t is a snapshot. It stays as it is, and may be read without a lock, as long as every
 * later change is made with `frozen` at the copy's version or above. Such a change does not touch frozen nodes: it
 * replaces them by copies, from the leaf up to the root. So below a frozen node all nodes are frozen. Whoever changes
 * the tree keeps the replaced nodes until the snapshot has ended. */
#ifndef CAKE_STORAGE_TREE_H
#define CAKE_STORAGE_TREE_H

#include "storage/row.h"

#define CAKE__TREE_HEIGHT_MAX 16 /* a level is added only when the root has all its children */

typedef struct cake__tree_node cake__tree_node_t;

typedef struct cake__tree {
    cake__tree_node_t *root; /* NULL: empty */
} cake__tree_t;

/* Spare nodes, and the versions that changes go by. */
typedef struct cake__spares {
    cake__tree_node_t *first;
    unsigned count;
    const cake_alloc_t *alloc;
    uint64_t version;            /* that new nodes get: above that of every snapshot */
    uint64_t frozen;             /* nodes up to this version are in snapshots; 0: there are none */
    cake__tree_node_t *replaced; /* frozen, and no longer in a tree: for cake__nodes_free() once no snapshot has them */
} cake__spares_t;

/* The path of a search: the node and the entry taken at every level. */
typedef struct cake__tree_cursor {
    cake__tree_node_t *nodes[CAKE__TREE_HEIGHT_MAX];
    unsigned at[CAKE__TREE_HEIGHT_MAX];
    unsigned levels; /* 0: the tree is empty */
} cake__tree_cursor_t;

/* Enough for one cake__tree_put() or cake__tree_thaw() to this tree. 0 or CAKE_ENOMEM. */
int cake__spares_fill(cake__spares_t *spares, const cake__tree_t *tree);
void cake__spares_free(cake__spares_t *spares);
void cake__nodes_free(cake__tree_node_t *replaced, const cake_alloc_t *alloc); /* not their rows; NULL allowed */

/* Both return the row that was there, or NULL; it belongs to the caller. Removing a key takes no spares if the key was
 * put, or thawed, since `frozen` last changed. */
cake__memory_row_t *cake__tree_put(cake__tree_t *tree, cake__spares_t *spares, cake__memory_row_t *row);
cake__memory_row_t *cake__tree_remove(cake__tree_t *tree, cake__spares_t *spares, cake_slice_t key);
void cake__tree_thaw(cake__tree_t *tree, cake__spares_t *spares, cake_slice_t key); /* a key that is there */

cake__memory_row_t *cake__tree_get(const cake__tree_t *tree, cake_slice_t key);

/* At the first row whose key is not below `from`. */
void cake__tree_seek(const cake__tree_t *tree, cake_slice_t from, cake__tree_cursor_t *cursor);
const cake__memory_row_t *cake__tree_next(cake__tree_cursor_t *cursor); /* NULL at the end */
/* Implements the scan of the backend interface on a tree. */
int cake__tree_scan(const cake__tree_t *tree, const cake__dot_bases_t *bases, const cake_scan_t *range, cake_row_fn fn,
                    void *arg);

void cake__tree_free(cake__tree_t *tree, const cake_alloc_t *alloc); /* and every row */

#endif
