/* bucket_map.h: which shard owns each bucket of one database.
 *
 * Every move gives its buckets a higher *epoch*. A shard's own map is exact for the buckets that it owns, and names the
 * next owner of those that it has given away. All other maps are caches, which merge by keeping the highest epoch.
 *
 * SWAPDB raises the epochs of all buckets of its databases. From then on, an epoch has its highest bit set, and its
 * four lowest bits are the *lineage* of the keys: the number that their database had before any swap.
 *
 *      maps   for each database: varint number | runs      run   varint length | varint owner | varint epoch */
#ifndef CAKE_RESP_MODES_CONSISTENT_FORMATS_BUCKET_MAP_H
#define CAKE_RESP_MODES_CONSISTENT_FORMATS_BUCKET_MAP_H

#include <datacake/redis.h>

#include "types/encoding/slot.h"

#define CAKE__HOME 0u /* The home group has this shard number. */

#define CAKE__SWAPPED_EPOCHS (UINT32_C(1) << 31) /* The epochs from this one on have a lineage. */
#define CAKE__LINEAGES       16u

_Static_assert(CAKE_REDIS_DBS_MAX <= CAKE__LINEAGES, "an epoch has room for the number of any database");

/* In a zeroed struct, the home group owns all buckets. */
typedef struct cake__bucket_map {
    uint16_t owners[CAKE__BUCKETS];
    uint32_t epochs[CAKE__BUCKETS];
} cake__bucket_map_t;

/* A database has no map until it is first sharded. */
typedef struct cake__bucket_maps {
    const cake_alloc_t *alloc;
    cake__bucket_map_t *dbs[CAKE_REDIS_DBS_MAX];
} cake__bucket_maps_t;

#define CAKE__WEIGHT_BYTES (16u << 10)

/* The *weight* of a bucket is 1 plus its size in units of CAKE__WEIGHT_BYTES. The weight 0 is unknown, and counts as
 * the mean of the others. */
typedef struct cake__bucket_weights {
    uint32_t of[CAKE__BUCKETS];
} cake__bucket_weights_t;

static inline uint16_t cake__bucket_owner(const cake__bucket_maps_t *maps, unsigned db, unsigned bucket)
{
    return maps->dbs[db] == NULL ? CAKE__HOME : maps->dbs[db]->owners[bucket];
}

static inline uint32_t cake__bucket_epoch(const cake__bucket_maps_t *maps, unsigned db, unsigned bucket)
{
    return maps->dbs[db] == NULL ? 0 : maps->dbs[db]->epochs[bucket];
}

/* Returns the next epoch with the same lineage. The result is lower if the epochs are used up. */
static inline uint32_t cake__epoch_after(uint32_t epoch)
{
    return epoch + (epoch >= CAKE__SWAPPED_EPOCHS ? CAKE__LINEAGES : 1);
}

static inline unsigned cake__epoch_lineage(uint32_t epoch, unsigned db)
{
    return epoch >= CAKE__SWAPPED_EPOCHS ? epoch % CAKE__LINEAGES : db;
}

static inline unsigned cake__bucket_lineage(const cake__bucket_maps_t *maps, unsigned db, unsigned bucket)
{
    return cake__epoch_lineage(cake__bucket_epoch(maps, db, bucket), db);
}

cake__bucket_set_t cake__buckets_of(const cake__bucket_maps_t *maps, unsigned db, uint16_t shard);
void cake__bucket_map_encode(const cake__bucket_map_t *map, unsigned db, cake__buf_t *out);
/* Encodes a map that changes only the owner of these buckets when it is merged. */
void cake__bucket_owner_encode(unsigned db, const cake__bucket_set_t *buckets, uint16_t owner, uint32_t epoch,
                               cake__buf_t *out);
void cake__bucket_maps_encode(const cake__bucket_maps_t *maps, cake__buf_t *out);
/* Copies the encoded entries that have a higher epoch. Returns 0, CAKE_EPARSE or CAKE_ENOMEM. */
int cake__bucket_maps_merge(cake__bucket_maps_t *maps, cake_slice_t encoded);
void cake__bucket_maps_free(cake__bucket_maps_t *maps);

#endif
