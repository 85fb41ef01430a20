/* staged.h: the keys of the hidden database that receive a large value in pieces, and are then renamed.
 *
 *      name   CAKE__STAGED_RECORDS | u64 ID, whose upper half is the final length of a string
 *
 * No step may copy a whole staged string. The string therefore gets its final capacity immediately, and a snapshot
 * notes the current bytes instead of sharing the object. Appending, expiring and renaming leave those bytes alone. */
#ifndef CAKE_TYPES_STAGED_H
#define CAKE_TYPES_STAGED_H

#include "types/dataset/dataset.h"

#define CAKE__STAGED_RECORDS      "shard/staged/"
#define CAKE__STAGED_NAME_BYTES   (sizeof CAKE__STAGED_RECORDS - 1 + sizeof(uint64_t))
#define CAKE__STAGED_LENGTH_SHIFT 32u

static inline bool cake__is_staged_name(cake_slice_t name)
{
    return name.len == CAKE__STAGED_NAME_BYTES &&
           memcmp(name.data, CAKE__STAGED_RECORDS, sizeof CAKE__STAGED_RECORDS - 1) == 0;
}

static inline uint64_t cake__staged_id(cake_slice_t name)
{
    return cake__load_le((const uint8_t *)name.data + name.len - sizeof(uint64_t), sizeof(uint64_t));
}

static inline bool cake__is_staged_string(unsigned db, const cake__object_t *object)
{
    return db == CAKE__DATASET_META && object->kind == CAKE__KEY_STRING && cake__object_has_body(object) &&
           cake__is_staged_name(cake__object_key(object));
}

/* The staged keys are the first ones of the walk. */
static inline cake__order_walk_t cake__staged_walk(const cake__dataset_t *dataset)
{
    const cake__order_t *names = &dataset->dbs[CAKE__DATASET_META]->by_name;
    return cake__order_from(names, cake__name_rank(names, cake__slice_str(CAKE__STAGED_RECORDS)), false);
}

/* Returns NULL after the last staged key. */
static inline const cake__object_t *cake__staged_next(const cake__dataset_t *dataset, cake__order_walk_t *walk)
{
    const cake__scored_t *entry = cake__order_next(walk);
    return entry != NULL && cake__is_staged_name(entry->name)
               ? cake__dataset_find(dataset, CAKE__DATASET_META, entry->name)
               : NULL;
}

#endif
