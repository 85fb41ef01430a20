/* tree.h: rows in bytewise order of their keys: a B+ tree of pointers. Beside each pointer are the first bytes of its
 * key, so that few comparisons have to look outside the node.
 *
 *      inner   [ tag,child | tag,child | ... ]          tag of entry i: a lower bound of all keys below child i
 *      leaf    [ tag,row   | tag,row   | ... ]
 *
 *      tag     the first 15 bytes of the key, zero padded, then its length; 0xff there when it is longer. Tags compare
 *              like keys, except that equal tags of long keys say nothing: then the keys themselves are compared, in
 *              inner nodes that of the leftmost row below.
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

#include "storage/storage.h"

#define CAKE__TREE_HEIGHT_MAX 16 /* a level is added only when the root has all its children */

typedef struct cake__memory_row {
    cake_id_t id;
    cake_hlc_t hlc;
    cake_dot_t dot;
    uint32_t value_len;
    uint16_t key_len;
    bool is_tombstone;
    bool is_erased;  /* goes when the batch under way commits */
    uint8_t bytes[]; /* the key, unless it is short enough to be read from the id; then the value */
} cake__memory_row_t;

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

static inline bool cake__row_is_short(const cake__memory_row_t *row)
{
    return row->key_len <= CAKE_ID_PLAIN_MAX;
}

static inline cake_slice_t cake__row_key(const cake__memory_row_t *row)
{
    return cake__slice(cake__row_is_short(row) ? row->id.bytes : row->bytes, row->key_len);
}

static inline cake_slice_t cake__row_value(const cake__memory_row_t *row)
{
    return cake__slice(row->bytes + (cake__row_is_short(row) ? 0 : row->key_len), row->value_len);
}

static inline size_t cake__row_size(const cake__memory_row_t *row)
{
    return sizeof *row + (cake__row_is_short(row) ? 0u : row->key_len) + row->value_len;
}

void cake__rows_swap(cake__memory_row_t *one, cake__memory_row_t *other); /* of one key, with values of one length */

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

void cake__tree_free(cake__tree_t *tree, const cake_alloc_t *alloc); /* and every row */

#endif
