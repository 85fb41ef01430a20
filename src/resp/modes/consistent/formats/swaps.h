/* swaps.h: the databases that a unit has exchanged with SWAPDB so far.
 *
 * Each shard exchanges the two tables, so no key travels. The bucket maps go with the tables: until the unit commits, a
 * key belongs to the owner of its bucket in the *origin* of its database. */
#ifndef CAKE_RESP_MODES_CONSISTENT_FORMATS_SWAPS_H
#define CAKE_RESP_MODES_CONSISTENT_FORMATS_SWAPS_H

#include "resp/modes/consistent/formats/bucket_map.h"

/* In a zeroed struct, each database is its own origin. */
typedef struct cake__swaps {
    uint32_t dbs;                        /* These databases have taken part in a swap. */
    uint8_t origins[CAKE_REDIS_DBS_MAX]; /* Only the elements of those databases are valid. */
} cake__swaps_t;

/* Returns the number that the keys of a database had when the unit began. */
static inline unsigned cake__swaps_origin(const cake__swaps_t *swaps, unsigned db)
{
    return (swaps->dbs >> db & 1) != 0 ? swaps->origins[db] : db;
}

static inline void cake__swaps_add(cake__swaps_t *swaps, unsigned first, unsigned second)
{
    const unsigned origin = cake__swaps_origin(swaps, first);
    swaps->origins[first] = (uint8_t)cake__swaps_origin(swaps, second);
    swaps->origins[second] = (uint8_t)origin;
    swaps->dbs |= 1u << first | 1u << second;
}

static inline bool cake__swaps_are_equal(const cake__swaps_t *swaps, const cake__swaps_t *other)
{
    bool are_equal = swaps->dbs == other->dbs;
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++)
        are_equal &= cake__swaps_origin(swaps, db) == cake__swaps_origin(other, db);
    return are_equal;
}

/* Appends the maps of the swapped databases as they are after the swaps. */
void cake__swaps_encode_owners(const cake__swaps_t *swaps, const cake__bucket_maps_t *maps, cake__buf_t *out);
/* Returns the swaps that the newest maps show, and that the shard with the other maps has missed. */
cake__swaps_t cake__swaps_find_missed(const cake__bucket_maps_t *own, uint16_t shard,
                                      const cake__bucket_maps_t *newest);

#endif
