/* elements.h: the elements of a collection whose parts have been opened. key.h has the same operations by key. */
#ifndef CAKE_TYPES_ELEMENTS_H
#define CAKE_TYPES_ELEMENTS_H

#include "types/engine/key.h"
#include "types/engine/parts.h"

/* Returns what follows the collection's prefix in the key of a record. */
static inline cake_slice_t cake__element_suffix(const cake__parts_t *parts, cake_slice_t record)
{
    return cake__slice((const uint8_t *)record.data + parts->prefix.len, record.len - parts->prefix.len);
}

/* The next six functions work with both engines. The first two open a collection for reading or for writing, and
 * return false in the same cases as cake__parts_find and cake__parts_open. */
bool cake__elements_find(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake__parts_t *out);
bool cake__elements_open(cake__txn_t *txn, cake__key_kind_t kind, cake_slice_t key, cake__parts_t *out);
bool cake__elements_get(cake__parts_t *parts, cake_slice_t name, cake__element_t *out);
void cake__elements_put(cake__parts_t *parts, cake_slice_t name, cake_slice_t value, uint64_t expires_ms);
/* Puts an element without a TTL. Returns whether the element is new. */
bool cake__elements_add(cake__parts_t *parts, cake_slice_t name, cake_slice_t value);
void cake__elements_put_score(cake__parts_t *parts, cake_slice_t member, double score, uint64_t expires_ms);

/* Reads the element that has this record key, including its increments. Returns false if it does not exist. */
bool cake__element_read(cake__parts_t *parts, const cake__record_key_t *record, cake__element_t *out);
/* Deletes the increments of an element that is being overwritten or deleted. */
void cake__element_reset_counter(cake__parts_t *parts, const cake__record_key_t *record);

bool cake__elements_exist(cake__parts_t *parts);
/* Call this function before adding or changing elements, so that they get the TTL of the right life of the key. */
void cake__elements_before_put(cake__parts_t *parts);
/* Returns whether a delete has already emptied the collection and left its TTL behind. During a repair, the lease may
 * lack the mark. */
bool cake__elements_are_emptied(cake__parts_t *parts);
/* Call this function after deleting elements, unless the collection was already emptied. */
void cake__elements_after_delete(cake__parts_t *parts);

/* Returns whether the collection should be deleted record by record. A collection tombstone would also delete the older
 * increments and TTL changes that this node has not seen, so a small collection that may have any does without one. */
bool cake__elements_are_deleted_singly(cake__parts_t *parts);
/* Deletes every element that this node has seen, with its increments. */
void cake__elements_delete_seen(cake__parts_t *parts);
/* Deletes all older elements with a collection tombstone, including those that this node has not seen. */
void cake__elements_clear(cake__parts_t *parts);
/* Deletes the elements that were put before this timestamp. Their increments stay. */
void cake__elements_delete_older(cake__parts_t *parts, cake_hlc_t as_of);

/* `suffix` is the part of the element's record key that follows the collection's prefix. */
typedef bool (*cake__scanned_element_fn)(void *arg, cake_slice_t suffix, const cake__element_t *element);
/* Works like cake__elements_walk, for the records in the range. The range must lie within the collection. */
void cake__elements_scan(cake__parts_t *parts, const cake__range_t *range, cake__cursor_t *cursor,
                         cake__scanned_element_fn fn, void *arg);
void cake__element_record_key(const cake__parts_t *parts, cake_slice_t suffix, cake__record_key_t *out);

/* Works like cake__elements_order. The parts must have a directory entry (ranks.c). */
const cake__order_t *cake__ranks_of(cake__parts_t *parts);
bool cake__ranks_are_loaded(const cake__parts_t *parts);
/* Call this directly after the edit of an element's record. `element` is NULL after a delete. */
void cake__ranks_follow_edit(cake__parts_t *parts, const cake__record_key_t *record, const cake__element_t *element);

#endif
