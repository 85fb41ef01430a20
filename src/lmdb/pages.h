/* pages.h describes the pages of an LMDB file (data version 1, 64 bits, little-endian). LMDB has no function that
 * shortens a file, so shrink.c and free_list.c work with the pages themselves.
 *
 *      branch or leaf     header | offsets of the nodes, u16 each | unused | nodes
 *      node               header | key | value, or the number of the value's first overflow page
 *      overflow pages     header | value */
#ifndef CAKE_LMDB_PAGES_H
#define CAKE_LMDB_PAGES_H

#include "lmdb/lmdb.h"

#define CAKE__PAGE_BRANCH   1u
#define CAKE__PAGE_LEAF     2u
#define CAKE__PAGE_OVERFLOW 4u
#define CAKE__NODE_OVERFLOW 1u
#define CAKE__TREE_DEPTH    32u /* LMDB allows no deeper tree. */

typedef struct cake__page_header {
    uint64_t number;
    uint16_t unused;
    uint16_t flags;
    union {
        struct {
            uint16_t lower; /* The offsets end here. */
            uint16_t upper; /* The nodes begin here. */
        };
        uint32_t overflow_pages;
    };
} cake__page_header_t;

typedef struct cake__node_header {
    uint32_t value_bytes; /* In a branch, this member and `flags` together are the number of the child. */
    uint16_t flags;
    uint16_t key_bytes;
} cake__node_header_t;

typedef struct cake__tree {
    uint32_t page_bytes; /* Only the tree of the free list has this value. */
    uint16_t flags;
    uint16_t depth;
    uint64_t branch_pages;
    uint64_t leaf_pages;
    uint64_t overflow_pages;
    uint64_t entries;
    uint64_t root;
} cake__tree_t;

typedef struct cake__meta_page {
    cake__page_header_t header;
    uint32_t magic;
    uint32_t version;
    uint64_t address;
    uint64_t map_bytes;
    cake__tree_t free_list;
    cake__tree_t main;
    uint64_t last_page;
    uint64_t transaction;
    uint8_t rest[360]; /* The struct fills a sector, which a disk writes atomically. */
} cake__meta_page_t;

/* A page file reads the latest commit. Only the holder of the writer's lock may use it. */
typedef struct cake__page_file {
    int fd;
    size_t page_bytes;
    cake__meta_page_t meta;
} cake__page_file_t;

typedef struct cake__page_node {
    cake_slice_t key;
    cake_slice_t value; /* The data is NULL if the value is in overflow pages. */
    uint64_t page;      /* This is the child of a branch, or the first overflow page, or 0. */
    uint16_t flags;     /* Only a node of a leaf has flags. */
} cake__page_node_t;

/* These functions return codes of LMDB. MDB_VERSION_MISMATCH means that the file has another layout. */
int cake__page_file_open(cake__lmdb_lane_t *lane, cake__page_file_t *file);
int cake__page_file_read(const cake__page_file_t *file, uint64_t number, void *to, size_t len);
/* Reads a page that must be a leaf or a branch, as `is_leaf` says. *count is the number of its nodes. */
int cake__lmdb_page_read(const cake__page_file_t *file, uint64_t number, bool is_leaf, uint8_t *page, size_t *count);
int cake__lmdb_page_node(const cake__page_file_t *file, const uint8_t *page, size_t index, cake__page_node_t *node);

static inline uint64_t cake__overflow_pages(const cake__page_file_t *file, uint64_t value_bytes)
{
    return (sizeof(cake__page_header_t) + value_bytes + file->page_bytes - 1) / file->page_bytes;
}

/* ---- free_list.c ------------------------------------------------------------------------------------------------- */

/* Truncates the file after its last used page, and makes LMDB reuse the lowest free pages first. Returns 0, CAKE_EBUSY
 * if a long read is in the way, or another CAKE_E code. */
int cake__free_list_rebuild(cake__lmdb_lane_t *lane);

/* Returns whether LMDB will reuse at least `count` pages below `limit` before it reuses a higher page. */
bool cake__free_list_begins_below(cake__lmdb_lane_t *lane, uint64_t limit, uint64_t count);

#endif
