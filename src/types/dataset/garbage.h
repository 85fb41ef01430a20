/* garbage.h: the memory of a dataset that is no longer part of it.
 *
 * A snapshot saves the keys in the order of their hashes, and each of its parts (encoding/page.h) is a range of hashes.
 * Garbage is freed immediately, unless it existed when the snapshot began and its part has not been saved yet. Large
 * garbage is freed in small portions, so that deleting a collection or flushing a database does not block the loop. */
#ifndef CAKE_TYPES_GARBAGE_H
#define CAKE_TYPES_GARBAGE_H

#include "types/encoding/page.h"

typedef enum cake__garbage_kind {
    CAKE__GARBAGE_BLOCK,
    CAKE__GARBAGE_STRING, /* The item is the body of a string. */
    CAKE__GARBAGE_OBJECT,
    CAKE__GARBAGE_LEAF,
    CAKE__GARBAGE_DATABASE,
} cake__garbage_kind_t;

typedef struct cake__garbage_item {
    void *block;
    cake__garbage_kind_t kind;
    unsigned part;
} cake__garbage_item_t;

typedef struct cake__garbage_list {
    cake__garbage_item_t *items;
    size_t count, capacity;
} cake__garbage_list_t;

typedef struct cake__garbage {
    cake__page_pool_t pages;       /* This pool has the pages of the collections, and the current epoch. */
    cake__page_pool_t index_pages; /* No snapshot uses the indexes of the databases. */
    cake__cells_t cells;           /* The values of the dataset are allocated here. */
    cake__page_hold_t hold;
    cake__garbage_list_t arrivals; /* The next collection sorts these items into `held`. */
    cake__garbage_list_t held[CAKE__SNAPSHOT_PARTS];
    size_t held_count;
    struct cake__database *databases; /* These flushed databases are being freed. */
} cake__garbage_t;

static inline unsigned cake__part_of_hash(uint32_t hash)
{
    return CAKE__SNAPSHOT_PARTS - 1 - (unsigned)((uint64_t)hash * CAKE__SNAPSHOT_PARTS >> 32);
}

static inline bool cake__garbage_has_snapshot(const cake__garbage_t *garbage)
{
    return cake__page_hold_covers(&garbage->hold, 0);
}

/* Returns false if cake__garbage_collect certainly has nothing to free. */
static inline bool cake__garbage_exists(const cake__garbage_t *garbage)
{
    return garbage->pages.retired != NULL || garbage->pages.dropped != NULL || garbage->index_pages.retired != NULL ||
           garbage->index_pages.dropped != NULL || garbage->databases != NULL ||
           garbage->hold.count + garbage->arrivals.count + garbage->held_count > 0;
}

/* The struct must be zeroed. */
void cake__garbage_init(cake__garbage_t *garbage, const cake_alloc_t *alloc);
/* Frees all garbage. No snapshot may be running. */
void cake__garbage_free(cake__garbage_t *garbage);
/* Makes room for this many calls of cake__garbage_add. Returns false if there is no memory. */
bool cake__garbage_reserve(cake__garbage_t *garbage, size_t count);
/* Frees an item of about this many bytes as soon as the snapshot has saved its part, which may be CAKE__NO_PART. */
void cake__garbage_add(cake__garbage_t *garbage, cake__garbage_item_t item, uint64_t bytes);
/* Works like cake__garbage_add for a real part, but keeps the item at least until the next collection. */
void cake__garbage_hold(cake__garbage_t *garbage, cake__garbage_item_t item, uint64_t bytes);
/* Frees about this many blocks. Returns whether more may be ready. Call the function between commands. */
bool cake__garbage_collect(cake__garbage_t *garbage, size_t budget);
/* Returns the size of the garbage that the running snapshot still needs. */
uint64_t cake__garbage_held_bytes(const cake__garbage_t *garbage);

#endif
