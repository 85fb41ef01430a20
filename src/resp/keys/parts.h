/* parts.h: the records of one kind that a key has beside its document, when they end together, and numbers that
 * nodes add to. For the files of this room. */
#ifndef CAKE_RESP_KEYS_PARTS_H
#define CAKE_RESP_KEYS_PARTS_H

#include "resp/keys/db.h"
#include "resp/keys/key.h"
#include "types/share.h"

/* The elements of a collection, or the shares of a string. */
typedef struct cake__parts {
    cake__plan_t *plan;
    cake__key_kind_t kind;
    cake__known_t *known; /* NULL: there are none */
    cake_hlc_t below;     /* older ones are gone; CAKE__PLANNED: all but those that are planned */
    cake_hlc_t gone;      /* the same, without an end that another node may turn out to have put off */
    uint64_t ends_ms;     /* Unix; 0: never */
    bool is_over;         /* their lease is, and no wipe has taken it yet */
    cake__record_key_t prefix;
} cake__parts_t;

/* False: there are none for sure, and *out is of no use. */
bool cake__parts_find(cake__plan_t *plan, cake__key_kind_t kind, cake_slice_t key, cake__parts_t *out);
/* The same, but also if only their lease is left. */
bool cake__parts_are_left(cake__plan_t *plan, cake__key_kind_t kind, cake_slice_t key, cake__parts_t *out);
/* To write some. False: the key cannot have any, and the plan is refused. */
bool cake__parts_open(cake__plan_t *plan, cake__key_kind_t kind, cake_slice_t key, cake__parts_t *out);
void cake__parts_end_at(cake__parts_t *parts, uint64_t ends_ms); /* 0: never */
void cake__refuse_key(cake__plan_t *plan);                       /* it is too long */

/* ---- key.c ---- */
uint64_t cake__key_weight(cake__plan_t *plan, cake_slice_t key); /* bytes that deleting it frees; UINT64_MAX: many */

/* ---- elements.c ---- */
bool cake__elements_are_there(cake__plan_t *plan, cake__key_kind_t kind, cake_slice_t key);

/* ---- counter.c: what nodes have added to a string, a field or a score (types/share.h) ---- */
typedef struct cake__counter {
    cake__plan_t *plan;
    cake_hlc_t below, gone;
    uint64_t run; /* whose share this node changes */
    cake__shares_t shares;
    bool has_value;
    int64_t value;
    cake__record_key_t prefix; /* of its shares */
} cake__counter_t;

/* `prefix` is set. To be freed. */
void cake__counter_read(const cake__parts_t *parts, cake__counter_t *counter);
void cake__counter_free(cake__counter_t *counter);
bool cake__counter_add(cake__counter_t *counter, int64_t by); /* false: a sum would pass 64 bits */
/* It has no value any more. What others add that this node does not know of counts on top. */
void cake__counter_take(cake__counter_t *counter);
/* What a number, which may be NULL, is with `by` added. */
cake__added_t cake__number_add(const cake_slice_t *number, int64_t by, int64_t *sum);

#endif
