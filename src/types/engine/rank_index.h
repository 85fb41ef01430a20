/* rank_index.h: the names of a collection's elements in memory, in order. The index answers questions about the size,
 * ranks, ranges and random elements. It is built on first use (ranks.c), and dropped when it has been idle for long.
 *
 * A change is not applied to the index. It only marks the element as stale, and the next user reads the element again.
 * The order of the marks therefore does not matter, nor whether a pending edit is written in the end. Only a
 * transaction's own edits of a list are applied immediately.
 *
 * Invariant: up to the cursor `loaded`, the index has exactly the existing elements, except for the stale ones. */
#ifndef CAKE_TYPES_RANK_INDEX_H
#define CAKE_TYPES_RANK_INDEX_H

#include "types/encoding/owner.h"
#include "types/engine/transaction.h"

typedef struct cake__rank_index {
    cake__list_t link;              /* This links the index into one of the lists of cake__rank_indexes_t. */
    struct cake__rank_index **home; /* The directory points to the index from here. It is NULL after a drop. */
    cake__key_kind_t kind;
    cake_hlc_t cutoff;   /* Older elements were deleted when the index was created. */
    uint64_t repairs;    /* This was txn->repairs at that time. */
    uint64_t expired_ms; /* The index may lack elements that expired up to this time. */
    uint64_t used_ms;
    size_t bytes;
    size_t small_bytes;  /* The index contributes this much to the member of that name in cake__rank_indexes_t. */
    cake__order_t order; /* An entry has the suffix of its record key as its value, unless the suffix is the name. */
    /* The other entries can be found by their suffix. For those with a score or a value, this order maps the suffix to
     * the score and the name. The name is left out if it is the suffix. */
    cake__order_t by_suffix;
    cake__order_t expiring; /* This order has the expiry times and suffixes of the elements with a TTL of their own. */
    cake__buf_t stale;      /* Each stale element is stored as its suffix, followed by the length as 16 bits. */
    size_t stale_count;
    bool is_awaited;       /* A command has paused until the index is up to date. */
    size_t stale_at_pause; /* This was stale_count when that command paused. */
    cake__cursor_t loaded;
} cake__rank_index_t;

/* These are the indexes of one database. A small index is cheap to rebuild and has a high fixed cost, so the small ones
 * share a memory budget. A large index stays while it is in use, or commands would cost as much as the collection. */
typedef struct cake__rank_indexes {
    cake__page_pool_t pool;
    cake__list_t small, large; /* Each list begins with the least recently used index. */
    cake__list_t dropped;      /* The running command may still refer to these indexes. */
    size_t small_bytes;
} cake__rank_indexes_t;

typedef struct cake__ranked {
    cake_slice_t suffix; /* This is the part of the record key after the collection's prefix. */
    cake_slice_t name;
    uint64_t score;
    uint64_t expires_ms;
} cake__ranked_t;

void cake__rank_indexes_init(cake__rank_indexes_t *indexes, const cake_alloc_t *alloc);
/* Drops and frees some indexes. Call it between commands. */
void cake__rank_indexes_trim(cake__rank_indexes_t *indexes, uint64_t now_ms);
void cake__rank_indexes_free(cake__rank_indexes_t *indexes);

/* Returns NULL if there is no memory. */
cake__rank_index_t *cake__rank_index_new(cake__rank_indexes_t *indexes, cake__rank_index_t **home);
void cake__rank_index_use(cake__rank_indexes_t *indexes, cake__rank_index_t *index, uint64_t now_ms);
/* The index may be NULL. */
void cake__rank_index_drop(cake__rank_indexes_t *indexes, cake__rank_index_t *index);

/* Marks an element as stale. Drops the index if rebuilding it would be cheaper than rereading the stale elements. */
void cake__rank_index_mark_stale(cake__rank_indexes_t *indexes, cake__rank_index_t *index, cake_slice_t suffix);
cake_slice_t cake__rank_index_last_stale(const cake__rank_index_t *index);
void cake__rank_index_pop_stale(cake__rank_index_t *index);
/* Returns the earliest expiry time of an element, and stores its suffix. Returns 0 if no element has a TTL. */
uint64_t cake__rank_index_next_expiry(const cake__rank_index_t *index, cake_slice_t *suffix);

bool cake__rank_index_find(const cake__rank_index_t *index, cake_slice_t suffix, cake__scored_t *out);

/* Adds or replaces an element. After CAKE_ENOMEM, the index has to be dropped. */
int cake__rank_index_put(cake__rank_indexes_t *indexes, cake__rank_index_t *index, const cake__ranked_t *element);
void cake__rank_index_remove(cake__rank_indexes_t *indexes, cake__rank_index_t *index, cake_slice_t suffix);

#endif
