/* order.h: an ordered map in memory, which also finds entries by their rank.
 *
 * An order is a B+ tree of slotted pages (page.h). It keeps its own copy of every entry, at a cost of 4 bytes in
 * addition to the name and the value. A small order is a single page of just the size that it needs.
 *
 * A change does not overwrite the bytes of an entry immediately. The slices that an order returns stay valid until the
 * age of the pool changes, even if their entry is replaced or removed. A walk is invalid after a change.
 *
 * The names of list items are the exception, because runs (run.h) and flat lists do not store them in full. Only a walk
 * returns such a name, which is valid until its next step. cake__order_at returns a name whose data is NULL instead.
 *
 * A copy of the struct is a snapshot of the order while the pool is shared, because pages are then copied on write.
 *
 * An order can also be a read-only view of a flat collection (flat.h), which keeps its own sequence of entries. */
#ifndef CAKE_TYPES_ORDER_H
#define CAKE_TYPES_ORDER_H

#include "types/encoding/page.h"

/* A zeroed struct is an empty order. */
typedef struct cake__order {
    cake__page_t *root;
    size_t count;
    const uint8_t *flat; /* This is NULL unless the order is a view. */
} cake__order_t;

/* Converts a score to a number that sorts in the same way. Returns false if the score is NaN. */
bool cake__score_sortable(double score, uint64_t *out);
double cake__score_of(uint64_t sortable);

/* Adds an entry, or replaces the entry that has the same score and name. Afterward, *entry points to the stored copy.
 * Unless `old` is NULL, it receives the replaced entry, or zeros. Returns 0, or CAKE_ENOMEM without a change. */
int cake__order_put(cake__page_pool_t *pool, cake__order_t *order, cake__scored_t *entry, cake__scored_t *old);
/* `old` may be NULL. Returns 0, CAKE_ENOTFOUND, or CAKE_ENOMEM if a read-only page cannot be copied. */
int cake__order_remove(cake__page_pool_t *pool, cake__order_t *order, uint64_t score, cake_slice_t name,
                       cake__scored_t *old);
/* Moves a whole leaf to the empty order *taken, if a leaf of at most `most` entries starts at this rank. Returns 0,
 * CAKE_ENOTFOUND or CAKE_ENOMEM. */
int cake__order_take_leaf(cake__page_pool_t *pool, cake__order_t *order, size_t rank, size_t most,
                          cake__order_t *taken);
/* Fills the empty order *clone with a copy that shares no memory. Returns false if there is no memory. */
bool cake__order_clone(cake__page_pool_t *pool, const cake__order_t *order, cake__order_t *clone);
/* Empties an order that no snapshot uses, in constant time. The pool frees the pages later. */
void cake__order_clear(cake__page_pool_t *pool, cake__order_t *order);

bool cake__order_find(const cake__order_t *order, uint64_t score, cake_slice_t name, cake__scored_t *out);
/* Returns how many entries come before this score and name. */
size_t cake__order_place(const cake__order_t *order, uint64_t score, cake_slice_t name);
/* Returns the entry with this rank, or zeros. */
cake__scored_t cake__order_at(const cake__order_t *order, size_t rank);

/* Reads the value of an entry that holds a pointer. */
static inline void *cake__order_pointer(const cake__scored_t *entry)
{
    void *pointer;
    memcpy((void *)&pointer, entry->value.data, sizeof pointer);
    return pointer;
}

typedef struct cake__order_walk {
    cake__order_t order;
    const cake__page_t *leaf; /* This is NULL if the next entry has to be found by its rank. */
    size_t slot;              /* In a view, this is the offset of the next entry, or 0 if the offset is unknown. */
    size_t left;              /* So many entries are still to come. */
    bool is_descending;
    cake__scored_t entry;
    uint8_t digit[CAKE__DIGIT_BYTES]; /* The name of the entry may be here. */
} cake__order_walk_t;

/* Starts a walk that skips some entries. A descending walk skips them at the end of the order. */
static inline cake__order_walk_t cake__order_from(const cake__order_t *order, size_t skipped, bool is_descending)
{
    return (cake__order_walk_t){
        .order = *order, .left = skipped < order->count ? order->count - skipped : 0, .is_descending = is_descending};
}

/* Returns NULL at the end. Otherwise the result points into the walk, and the next call overwrites it. */
const cake__scored_t *cake__order_next(cake__order_walk_t *walk);

#endif
