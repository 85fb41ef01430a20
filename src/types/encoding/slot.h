/* slot.h: the *buckets* of 16 hash slots, in which keys move between the shards of a consistent database. */
#ifndef CAKE_TYPES_SLOT_H
#define CAKE_TYPES_SLOT_H

#include "base/bytes.h"
#include "base/slot.h"

#define CAKE__SLOTS_PER_BUCKET 16u
#define CAKE__BUCKETS          (CAKE__SLOTS / CAKE__SLOTS_PER_BUCKET)

/* A zeroed struct is the empty set. The bytes are also the encoding of the set. */
typedef struct cake__bucket_set {
    uint8_t bits[CAKE__BUCKETS / 8];
} cake__bucket_set_t;

static inline unsigned cake__bucket_of(cake_slice_t key)
{
    return cake__slot_of(key) / CAKE__SLOTS_PER_BUCKET;
}

static inline bool cake__bucket_set_has(const cake__bucket_set_t *set, unsigned bucket)
{
    return (set->bits[bucket / 8] >> bucket % 8 & 1) != 0;
}

static inline void cake__bucket_set_add(cake__bucket_set_t *set, unsigned bucket)
{
    set->bits[bucket / 8] |= (uint8_t)(1u << bucket % 8);
}

unsigned cake__bucket_set_count(const cake__bucket_set_t *set);

#endif
