/* slot.h: the hash slots of Redis Cluster, and the *buckets* of 16 slots in which keys move between shards. */
#ifndef CAKE_TYPES_SLOT_H
#define CAKE_TYPES_SLOT_H

#include "base/bytes.h"

#define CAKE__SLOTS            16384u
#define CAKE__SLOTS_PER_BUCKET 16u
#define CAKE__BUCKETS          (CAKE__SLOTS / CAKE__SLOTS_PER_BUCKET)

/* A zeroed struct is the empty set. The bytes are also the encoding of the set. */
typedef struct cake__bucket_set {
    uint8_t bits[CAKE__BUCKETS / 8];
} cake__bucket_set_t;

/* Returns the CRC16 of the key modulo CAKE__SLOTS. If the key has a hash tag, as in "{tag}:name", only the tag
 * counts. */
unsigned cake__slot_of(cake_slice_t key);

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
