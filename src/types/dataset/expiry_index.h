/* expiry_index.h: the two orders of a database that find keys by an expiry time, by_expiry and by_field_expiry.
 *
 *      entry   score: the expiry time   name: u32 hash of the key | u32 ordinal, unless it is 0
 *
 * An entry holds no copy of the key, because the hash leads to the object in the key table. Keys with the same hash and
 * the same time have the ordinals 0, 1, 2 and so on. Such entries stand for their keys in the order of the table, so
 * removing any of these keys removes the entry with the highest ordinal. */
#ifndef CAKE_TYPES_EXPIRY_INDEX_H
#define CAKE_TYPES_EXPIRY_INDEX_H

#include "types/dataset/dataset.h"

/* Moves the key of the object within one of the two orders. The time 0 means that the order lacks the key. The object
 * is the one in the key table, if the table has that key. A failed allocation breaks the dataset. */
void cake__expiry_index_move(cake__dataset_t *dataset, cake__database_t *database, cake__order_t *order,
                             const cake__object_t *object, uint64_t from_ms, uint64_t to_ms);
/* Returns the object that an entry of the order stands for. The dataset must not be broken. */
const cake__object_t *cake__expiry_index_object(const cake__database_t *database, const cake__order_t *order,
                                                const cake__scored_t *entry);

#endif
