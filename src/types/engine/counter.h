/* counter.h: the counter of a string, a field or a score, in a transaction. encoding/share.h has the merge rule. */
#ifndef CAKE_TYPES_COUNTER_H
#define CAKE_TYPES_COUNTER_H

#include "types/engine/key.h"
#include "types/engine/parts.h"

typedef struct cake__counter {
    cake__parts_t *parts; /* These are the parts of the key that the counter belongs to. */
    cake__shares_t shares;
    bool has_value;
    bool is_new;   /* The counter did not exist when it was opened. */
    int64_t value; /* This is `sum`, limited to 64 bits. */
    cake__sum_t sum;
    cake__share_t *changed;    /* This share has increments that cake__counter_flush has not yet stored. */
    cake__record_key_t prefix; /* The key of each share is this prefix and the run. */
} cake__counter_t;

/* Reads the shares that have the prefix, or those of the string if the prefix is NULL. Free the counter afterward. */
void cake__counter_open(cake__counter_t *counter, cake__parts_t *parts, const cake__record_key_t *prefix);
void cake__counter_free(cake__counter_t *counter);

/* Returns the timestamp of the last change that contributes to the value, or 0. */
cake_hlc_t cake__counter_written(const cake__counter_t *counter);

/* Adds to the counter in memory. Returns false, and adds nothing, if the counter of a string would
 * overflow. The counter of an element is read only together with its base value, so the caller checks their sum. */
bool cake__counter_add(cake__counter_t *counter, int64_t by);
/* Stores the increments in the transaction. */
void cake__counter_flush(cake__counter_t *counter);
/* Deletes the increments that this node has seen. Concurrent increments count from 0. */
void cake__counter_reset(cake__counter_t *counter);
/* Works like cake__counter_reset, but also replaces older settings that this node has not seen. A NULL value
 * deletes. */
void cake__counter_set(cake__counter_t *counter, const int64_t *value);
/* Deletes the counter of a string that has a TTL. Returns false, and changes nothing, if the caller can simply reset
 * the counter and remove the TTL. */
bool cake__counter_delete_with_ttl(cake__counter_t *counter);
/* Returns whether the shares of a key show that another node has removed an increment of this writer. */
bool cake__counters_show_removed_increment(const cake__parts_t *parts);
/* Reads the document that has the counter's key. Outside a Redis database the two are unrelated, so none is found. */
void cake__string_get_for_counter(cake__txn_t *txn, cake_slice_t key, cake__string_t *out);
/* Stores the increments of a string in the transaction, and makes them expire together with that string. */
void cake__string_flush_counter(const cake__string_t *string, cake__counter_t *counter);

void cake__counter_put_share(const cake__counter_t *counter, const cake__share_t *share);
/* Deletes the version of the share that was read. */
void cake__counter_delete_share(const cake__counter_t *counter, const cake__share_t *share);

/* Works like cake__txn_get_last_dot, for the share of this run. */
bool cake__counter_get_last_dot(const cake__counter_t *counter, uint64_t run, cake_dot_t *out);

/* Adds an amount to the text of a number, which may be NULL. */
cake__added_t cake__number_add(const cake_slice_t *number, int64_t by, int64_t *sum);

/* ---- for parts.c --------------------------------------------------------------------------------------------------*/

/* Appends the parts of other writers' shares, for the lease of a string. */
void cake__counter_append_baseline(cake__parts_t *parts, cake__buf_t *out);
/* Writes the reset that has to accompany the collection tombstone of an expired string. */
void cake__counter_reset_expired(cake__parts_t *parts);
/* Finds the anchor for the lease of a string or counter, which is the newest share that adds to its value. A reset or
 * an expired share would not do, because a node that has only those finds no key. Returns false if there is none. */
bool cake__counter_find_anchor(cake__parts_t *parts, cake_dot_t *out);
/* Computes the resets that have to accompany the collection tombstone of a hash or a sorted set. as_of is the timestamp
 * of that tombstone, or CAKE__PENDING. Returns false if the collection has too many records for that. */
bool cake__counters_prepare_resets(cake__parts_t *parts, cake_hlc_t as_of, cake__buf_t *resets);
void cake__counters_put_resets(cake__txn_t *txn, cake_slice_t resets);

#endif
