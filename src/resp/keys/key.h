/* key.h: keys as commands see them, made of their records (record.h). Nothing here answers a client.
 *
 * All of it runs within a step, on its plan (plan.h): a failure or a pause is left there, and from then on nothing is
 * found and nothing written. So a command that may have to read much (cake__elements_count, _order) does that before
 * it plans anything. Bytes that a call gives are valid until the command ends, unless it says otherwise. */
#ifndef CAKE_RESP_KEYS_KEY_H
#define CAKE_RESP_KEYS_KEY_H

#include "resp/keys/plan.h"
#include "resp/keys/record.h"

#define CAKE__NUMBER_TEXT 24u

typedef enum cake__added { CAKE__ADDED, CAKE__ADDED_TO_NO_NUMBER, CAKE__ADDED_TOO_MUCH } cake__added_t;

/* Each value that is read is a copy. So a command that reads as many as its client likes takes plan->read_count before
 * each, and gives it here once it is done with that value (key.c). */
void cake__let_go(cake__plan_t *plan, size_t read_count);

/* ---- whole keys (key.c) -------------------------------------------------------------------------------------------*/

cake__key_kind_t cake__key_kind(cake__plan_t *plan, cake_slice_t key);
bool cake__key_fits(cake__plan_t *plan, cake_slice_t key, cake__key_kind_t kind);   /* it is that, or nothing */
bool cake__key_delete(cake__plan_t *plan, cake_slice_t key);                        /* false: there was none */
bool cake__key_expires(cake__plan_t *plan, cake_slice_t key, uint64_t *expires_ms); /* false: there is none */
void cake__key_expire(cake__plan_t *plan, cake_slice_t key, uint64_t expires_ms);   /* it is there; 0: never */

/* ---- strings (key.c) ----------------------------------------------------------------------------------------------*/

/* Not to be copied: `text` may point into it. */
typedef struct cake__string {
    bool is_there, has_document;
    cake__found_t document;
    cake_slice_t text;
    uint64_t expires_ms; /* 0: never */
    char number[CAKE__NUMBER_TEXT];
} cake__string_t;

void cake__string_get(cake__plan_t *plan, cake_slice_t key, cake__string_t *out);
/* In place of whatever the key is. */
void cake__string_set(cake__plan_t *plan, cake_slice_t key, cake_slice_t value, uint64_t expires_ms);
/* What nodes add at the same time adds up. The key is a string, or nothing. */
cake__added_t cake__string_add(cake__plan_t *plan, cake_slice_t key, int64_t by, int64_t *sum);

/* ---- fields, members and items (elements.c) -------------------------------------------------------------------------
 * The value of a member of a sorted set is its score as it sorts (types/order.h), in 8 bytes, big-endian. */

/* Not to be copied: `value` may point into it. */
typedef struct cake__element {
    cake_slice_t name, value;
    uint64_t expires_ms; /* of this one alone; 0: never */
    char number[CAKE__NUMBER_TEXT];
} cake__element_t;

bool cake__element_get(cake__plan_t *plan, cake__key_kind_t kind, cake_slice_t key, cake_slice_t name,
                       cake__element_t *out);
void cake__element_put(cake__plan_t *plan, cake__key_kind_t kind, cake_slice_t key, cake_slice_t name,
                       cake_slice_t value, uint64_t expires_ms);
void cake__element_delete(cake__plan_t *plan, cake__key_kind_t kind, cake_slice_t key, cake_slice_t name);

/* Adds to a field's number or a member's score, so that what nodes add at the same time adds up. That is possible
 * unless key and name are longer than some 490 bytes together. *sum: of a field; a score has to be read again. */
bool cake__element_may_add(cake_slice_t key, cake_slice_t name);
cake__added_t cake__element_add(cake__plan_t *plan, cake__key_kind_t kind, cake_slice_t key, cake_slice_t name,
                                int64_t by, int64_t *sum);

/* All names in order: those of a sorted set by their scores, others bytewise, with score 0. The first call reads the
 * collection, later ones what has changed. Never NULL. It does not follow what is planned, and is valid until the next
 * call of these two, or of cake__key_kind, cake__key_fits, cake__key_delete or cake__element_delete, for this key. */
const cake__order_t *cake__elements_order(cake__plan_t *plan, cake__key_kind_t kind, cake_slice_t key);
size_t cake__elements_count(cake__plan_t *plan, cake__key_kind_t kind, cake_slice_t key);

/* ---- walks ----------------------------------------------------------------------------------------------------------
 * Each looks at up to `most` records behind the cursor (0: all; cursor may be NULL then), and tells what they stand
 * for: that may be nothing, though the cursor is not over. What is there from the first part of a walk to the last is
 * told. fn returns false to stop, and may read and plan; what it is told is valid for the call. */

typedef bool (*cake__element_fn)(void *arg, const cake__element_t *element);
void cake__elements_walk(cake__plan_t *plan, cake__key_kind_t kind, cake_slice_t key, cake__cursor_t *cursor,
                         size_t most, cake__element_fn fn, void *arg);

/* A key that becomes another kind may move from before the cursor to behind it, or the other way. With since_ms, the
 * Unix time at which the walk began, it is told then, perhaps twice; with 0 it may be missed. */
typedef bool (*cake__key_fn)(void *arg, cake_slice_t key, cake__key_kind_t kind);
void cake__keys_walk(cake__plan_t *plan, cake__cursor_t *cursor, size_t most, uint64_t since_ms, cake__key_fn fn,
                     void *arg);

#endif
