/* page.h: the pages of an order (order.h), and the pool that allocates them.
 *
 *      page      header | slot, slot, ... ──▶     free space     ◀── ..., entry, entry
 *      entry     u16 lengths and flags | value | name | u64 score, unless it is 0 | u64 expiry time, unless it is 0
 *
 * The slots are the offsets of the entries, in sorted order. Removing an entry removes only its slot, and leaves a
 * *hole*. A later entry can fill the latest hole, and the others are reclaimed when the page is copied.
 *
 * A long name or value is a pointer to a *blob*. If the pool *packs* values, a value of medium length stays in the page
 * instead, after a u16 with its length. In a branch, the value of an entry is a link to a child, and the key is at most
 * the least key of that child. The first key of a branch is ignored. */
#ifndef CAKE_TYPES_PAGE_H
#define CAKE_TYPES_PAGE_H

#include <stdatomic.h>

#include "types/encoding/cells.h"

#define CAKE__PAGE_BYTES       4096u /* A page grows to this size, or further if its entries are long. */
#define CAKE__BLOB_LENGTH      127u  /* A name or an unpacked value of at least this length is stored in a blob. */
#define CAKE__PACKED_VALUE_MAX 2048u
#define CAKE__DIGIT_BYTES      sizeof(uint64_t) /* The name of a pushed list item is one big-endian *digit*. */
#define CAKE__SNAPSHOT_PARTS   64u
#define CAKE__NO_PART          CAKE__SNAPSHOT_PARTS

#define CAKE__PACKED_BYTES (2 * sizeof(uint16_t) + CAKE__PACKED_VALUE_MAX + CAKE__BLOB_LENGTH + 2 * sizeof(uint64_t))

/* Entries sort by score, and then by name. */
typedef struct cake__scored {
    uint64_t score;
    cake_slice_t name; /* The data of a stored name is never NULL. */
    cake_slice_t value;
    uint64_t expires_ms;
} cake__scored_t;

/* Each page and each blob starts with this struct. */
typedef struct cake__pooled {
    struct cake__pooled *next; /* This member links the block into one of the lists of the pool. */
    uint32_t epoch;
    uint32_t size; /* The size includes this struct. */
} cake__pooled_t;

typedef struct cake__page {
    cake__pooled_t block;
    uint16_t heap; /* The entries begin at this offset. It is 0 in a run (run.h). */
    uint16_t used; /* A copy of the page needs this many bytes. */
    uint16_t count;
    uint16_t level;    /* This is 0 in a leaf. */
    uint16_t hole;     /* This is the offset of the latest hole, or 0. */
    uint16_t hole_age; /* The pool had this age when the hole appeared. */
    uint16_t slots[];
} cake__page_t;

typedef struct cake__page_link {
    cake__page_t *child;
    size_t count; /* The leaves below the child have this many entries. */
} cake__page_link_t;

/* This struct is an entry that belongs to no page yet. */
typedef struct cake__packed {
    size_t len;
    uint8_t bytes[CAKE__PACKED_BYTES];
} cake__packed_t;

/* A snapshot is saved in *parts*, from the highest number to 0, and stops using the memory of each part that it has
 * saved. To take a snapshot, the owner of a pool increments the pool's epoch and sets unsaved_parts. */
typedef struct cake__page_hold {
    atomic_uint unsaved_parts;                   /* The thread that saves the snapshot lowers this number. */
    cake__pooled_t *pages[CAKE__SNAPSHOT_PARTS]; /* These pages and blobs are retired, but the snapshot uses them. */
    uint64_t bytes[CAKE__SNAPSHOT_PARTS];        /* The snapshot has held back this much memory. */
    size_t count;
} cake__page_hold_t;

typedef struct cake__page_pool {
    const cake_alloc_t *alloc;
    cake__cells_t *cells; /* Unless this is NULL, the pages and blobs come from here. */
    uint16_t age;         /* Slices of removed entries are valid until this number changes. */
    uint16_t page_min;    /* A short-lived order saves copies if its pages start at this size. */
    bool packs_values;    /* New values of up to CAKE__PACKED_VALUE_MAX bytes are stored in their pages. */
    bool makes_runs;      /* The order is a list, whose inner leaves become runs (run.h). */
    uint32_t epoch;
    cake__page_hold_t *hold; /* This is NULL if the pool never has a snapshot. */
    unsigned part;           /* The order that is being changed belongs to this part, or to CAKE__NO_PART. */
    cake__pooled_t *retired; /* No order uses these pages and blobs. */
    cake__pooled_t *dropped; /* These pages still own their children and blobs. */
} cake__page_pool_t;

static inline bool cake__page_hold_covers(const cake__page_hold_t *hold, unsigned part)
{
    return part < atomic_load(&hold->unsaved_parts);
}

static inline bool cake__page_pool_shares(const cake__page_pool_t *pool, uint32_t epoch)
{
    return epoch != pool->epoch && cake__page_hold_covers(pool->hold, pool->part);
}

static inline void *cake__page_pool_new(const cake__page_pool_t *pool, size_t size)
{
    return pool->cells != NULL ? cake__cells_new(pool->cells, size) : cake__malloc(pool->alloc, size);
}

/* Raises the age, and frees all retired pages and about `budget` other blocks. Returns the rest of the budget. */
size_t cake__page_pool_collect(cake__page_pool_t *pool, size_t budget);

/* The remaining functions are for order.c and run.c. */

/* Returns an empty page with room for `count` entries that have this many bytes together, or NULL. */
cake__page_t *cake__page_new(cake__page_pool_t *pool, unsigned level, size_t bytes, size_t count);
/* Returns a new page with a range of the entries, or NULL. The pages share their blobs. Unless `room` is 0, a further
 * entry of that length fits. */
cake__page_t *cake__page_copy(cake__page_pool_t *pool, const cake__page_t *page, size_t from, size_t to, size_t room);
/* Returns a copy of the page that has its own children and blobs, or NULL. */
cake__page_t *cake__page_clone(cake__page_pool_t *pool, const cake__page_t *page);
/* Frees the page at the next collection, without its children and blobs. */
void cake__page_retire(cake__page_pool_t *pool, cake__page_t *page);
/* Frees the page, its children and its blobs in the next collections. */
void cake__page_drop(cake__page_pool_t *pool, cake__page_t *page);

/* Returns false if there is no memory for a blob. */
bool cake__entry_pack(cake__page_pool_t *pool, const cake__scored_t *entry, cake__packed_t *out);
void cake__entry_unpack(const uint8_t *packed, cake__scored_t *out);
void cake__entry_retire_blobs(cake__page_pool_t *pool, const uint8_t *packed);
bool cake__entry_has_blob(const uint8_t *packed);
/* Returns the size of an entry that has only a packed value of this length. */
size_t cake__entry_value_bytes(size_t len);

static inline bool cake__page_is_run(const cake__page_t *page)
{
    return page->heap == 0;
}

static inline const uint8_t *cake__page_entry(const cake__page_t *page, size_t slot)
{
    return (const uint8_t *)page + page->slots[slot];
}

static inline cake__page_link_t cake__page_link(const cake__page_t *branch, size_t slot)
{
    cake__page_link_t link;
    memcpy(&link, cake__page_entry(branch, slot) + sizeof(uint16_t), sizeof link);
    return link;
}

static inline void cake__page_set_link(cake__page_t *branch, size_t slot, cake__page_link_t link)
{
    memcpy((uint8_t *)branch + branch->slots[slot] + sizeof(uint16_t), &link, sizeof link);
}

/* Returns the size of all entries, without their slots. */
static inline size_t cake__page_entry_bytes(const cake__page_t *page)
{
    return page->used - offsetof(cake__page_t, slots) - page->count * sizeof(uint16_t);
}

static inline bool cake__page_has_room(const cake__page_t *page, const cake__packed_t *entry)
{
    return offsetof(cake__page_t, slots) + (page->count + 1u) * sizeof(uint16_t) + entry->len <= page->heap;
}

/* A search descends from the root, and remembers what the nearest smaller and greater keys so far have shown. */
typedef struct cake__search {
    uint64_t score;
    cake_slice_t name;
    /* All keys between those two have at least the smaller number of bytes in common with the name. */
    size_t low_common, high_common;
    bool has_low, has_high;
} cake__search_t;

/* Finds the slot of a key in a leaf, or of its child in a branch. Returns whether the entry there has that key. */
bool cake__page_search(const cake__page_t *page, cake__search_t *search, size_t *slot);
/* Returns whether a copy of the page would be too full for this further entry. */
bool cake__page_needs_split(const cake__page_t *page, const cake__packed_t *entry);
/* Returns whether a leaf of a list should leave the further entry to a new leaf, although it may have room. */
bool cake__page_fills_run(const cake__page_t *page, const cake__packed_t *entry);
/* Returns the slot at which the page splits into two parts of about the same size. Neither part is empty. */
size_t cake__page_middle(const cake__page_t *page);
/* The page must have room. Returns the stored entry. */
const uint8_t *cake__page_insert(cake__page_t *page, size_t slot, const cake__packed_t *entry);
/* Works like cake__page_insert, but uses the hole. Returns NULL if the hole is too small or too new. */
const uint8_t *cake__page_fill_hole(const cake__page_pool_t *pool, cake__page_t *page, size_t slot,
                                    const cake__packed_t *entry);

static inline void cake__page_note_hole(const cake__page_pool_t *pool, cake__page_t *page, uint16_t offset)
{
    page->hole = offset;
    page->hole_age = pool->age;
}

/* Returns the offset of the removed entry, which cake__page_restore accepts. */
uint16_t cake__page_remove(cake__page_t *page, size_t slot);
void cake__page_restore(cake__page_t *page, size_t slot, uint16_t offset);

#endif
