/* dead_keys.h: ranges of keys that have records but no value, so that a walk through all keys can skip them.
 *
 * A deleted counter leaves a reset, and an expired collection keeps its elements, until every replica has caught up.
 * The store regards those records as live, so its own dead ranges (store/documents/dead_ranges.h) cannot contain them.
 * A walk that passes a *run* of adjacent dead keys records the run as a range, and later walks seek to its end.
 *
 * Each key is represented by the prefix of its parts (encoding/owner.h). A range has keys of one type only, and its
 * bounds are exclusive. Invariant: no part, lease or collection tombstone of a key within a range or within the current
 * run has changed since a walk found the key dead. The ranges are only a cache, and may be discarded at any time. */
#ifndef CAKE_TYPES_DEAD_KEYS_H
#define CAKE_TYPES_DEAD_KEYS_H

#include "store/documents/range_tree.h"
#include "types/encoding/owner.h"
#include "types/engine/transaction.h"

typedef struct cake__dead_keys {
    cake__range_tree_t *ranges; /* The tree is NULL if there are no ranges. */
    uint64_t repairs;           /* Watches do not report a repair or a drop, so either one discards the ranges. */
    cake_hlc_t cleared_below;
    size_t run_cost;  /* The current run has cost as much as this many keys. The value 0 means that there is none. */
    uint64_t run_ms;  /* All keys of the run had expired by this time, so only later reads may skip the run. */
    bool is_end_dead; /* The walk has examined the key at run_end. Otherwise it has only skipped to that key. */
    cake__record_key_t run_start, run_end;
} cake__dead_keys_t;

void cake__dead_keys_free(cake__dead_keys_t *dead);
/* Call this function for every part, lease and collection tombstone that changes or is about to change. */
void cake__dead_keys_touch(cake__dead_keys_t *dead, const cake__owner_t *owner);
/* Discards the ranges if a database with so many counters and collections does not justify their memory. */
void cake__dead_keys_trim(cake__dead_keys_t *dead, size_t key_count);

/* A walk calls these two functions around each page. The run of the previous page continues if the cursor is at its
 * end, so that short pages find long ranges too. */
void cake__dead_keys_begin_page(cake__dead_keys_t *dead, const cake__txn_t *txn, const cake__cursor_t *cursor);
void cake__dead_keys_end_page(cake__dead_keys_t *dead, const cake__txn_t *txn);
/* If the key with this prefix is within a range, moves the cursor to the end of that range and returns true. */
bool cake__dead_keys_skip(cake__dead_keys_t *dead, const cake__txn_t *txn, cake_slice_t prefix, cake__cursor_t *cursor);
/* A walk calls this function for each key with parts that it has not skipped. */
void cake__dead_keys_note(cake__dead_keys_t *dead, const cake__txn_t *txn, cake_slice_t prefix, bool is_dead);

#endif
