/* items.h: all members of a sorted set, or items of a list, in memory and in their order. */
#ifndef CAKE_RESP_ITEMS_H
#define CAKE_RESP_ITEMS_H

#include "resp/commands/command.h"

typedef struct cake__item {
    cake_slice_t name, value; /* of a list: name is its place */
    double score;
    uint64_t expires_ms;
} cake__item_t;

typedef struct cake__items {
    const cake_alloc_t *alloc;
    cake__item_t *all;
    size_t count, capacity;
    cake__buf_t bytes;
    int err;
} cake__items_t;

void cake__items_init(cake__items_t *items, const cake_alloc_t *alloc);
void cake__items_free(cake__items_t *items);
void cake__items_add(cake__items_t *items, const cake__item_t *item); /* copies */
void cake__items_sort(cake__items_t *items, bool by_score);           /* then by name; after the last one was added */
void cake__items_order(cake__items_t *items);                         /* by score, once they are sorted */
/* Those of a key. An error is that of the plan. */
cake__items_t cake__items_of(cake__resp_call_t *call, cake__key_kind_t kind, cake_slice_t key);

void cake__command_lmove(cake__resp_call_t *call);
void cake__command_rpoplpush(cake__resp_call_t *call);
void cake__sorted_put(cake__resp_call_t *call, cake_slice_t key, cake_slice_t member, double score);
void cake__sorted_reply(cake__resp_call_t *call, const cake__items_t *items, bool has_scores);

/* The places from..to that a command names, of `count`: from the end if they are negative. False: none. */
bool cake__items_range(size_t count, int64_t from, int64_t to, size_t *first, size_t *last);

#endif
