/* order.h: the members of a set by their scores, and their places. Pure: no store, no clock.
 *
 *   blocks   [ a b c | d e f g | h i ]     by score, members of one score by name; each block has 1 to 512
 *
 * A full block is split in half, and an empty block is removed. The sizes of the blocks form a Fenwick tree, so a rank
 * is found in logarithmic time. */
#ifndef CAKE_TYPES_ORDER_H
#define CAKE_TYPES_ORDER_H

#include "base/base.h"

#include <datacake/hlc.h>

#define CAKE__ORDER_BLOCK 512u

typedef struct cake__scored {
    uint64_t score;    /* as it sorts */
    bool may_end;      /* The member has a TTL of its own. */
    cake_slice_t name; /* behind the struct */
} cake__scored_t;

typedef struct cake__order_block cake__order_block_t;

typedef struct cake__order {
    cake__order_block_t **blocks;
    size_t block_count, capacity;
    size_t count; /* members */
    const cake_alloc_t *alloc;
} cake__order_t;

/* Numbers that sort as their scores do. False: it is no number. */
bool cake__score_sortable(double score, uint64_t *out);
double cake__score_of(uint64_t sortable);

void cake__order_free(cake__order_t *order); /* not the members */
/* CAKE_ENOMEM: nothing has changed. Score and name of a member must not change while it is here. */
int cake__order_add(cake__order_t *order, cake__scored_t *member);
void cake__order_remove(cake__order_t *order, const cake__scored_t *member);
/* Puts `next` in the place of `member`. Both must have the same score and name. */
void cake__order_replace(cake__order_t *order, const cake__scored_t *member, const cake__scored_t *next);
/* Makes a second order of the same members. Returns 0, or CAKE_ENOMEM with an empty copy. */
int cake__order_copy(const cake__order_t *order, cake__order_t *copy);
/* How many members come before this score and name. */
size_t cake__order_place(const cake__order_t *order, uint64_t score, cake_slice_t name);

/* Walks from a place, in one direction or the other. */
typedef struct cake__order_walk {
    const cake__order_t *order;
    size_t block, at, left; /* left: members from here to the end of the walk */
    bool is_descending;
} cake__order_walk_t;

/* place: from the front; if the walk is descending, from the back. */
cake__order_walk_t cake__order_from(const cake__order_t *order, size_t place, bool is_descending);
const cake__scored_t *cake__order_next(cake__order_walk_t *walk); /* NULL: the end */

#endif
