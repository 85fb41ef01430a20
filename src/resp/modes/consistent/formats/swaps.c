#include "resp/modes/consistent/formats/swaps.h"

/* The other buckets may still have their entries from before the latest swap. */
static unsigned find_newest_bucket(const cake__bucket_maps_t *maps, unsigned db)
{
    unsigned newest = 0;
    for (unsigned bucket = 1; bucket < CAKE__BUCKETS; bucket++)
        newest = cake__bucket_epoch(maps, db, bucket) > cake__bucket_epoch(maps, db, newest) ? bucket : newest;
    return newest;
}

void cake__swaps_encode_owners(const cake__swaps_t *swaps, const cake__bucket_maps_t *maps, cake__buf_t *out)
{
    for (unsigned db = 0; swaps->dbs >> db != 0; db++) {
        if ((swaps->dbs >> db & 1) == 0)
            continue;
        const unsigned origin = cake__swaps_origin(swaps, db);
        const uint64_t highest =
            cake__max_u64(cake__bucket_epoch(maps, db, find_newest_bucket(maps, db)), CAKE__SWAPPED_EPOCHS);
        const uint64_t epoch = (highest / CAKE__LINEAGES + 1) * CAKE__LINEAGES +
                               cake__bucket_lineage(maps, origin, find_newest_bucket(maps, origin));
        cake__bucket_map_t map;
        for (unsigned bucket = 0; bucket < CAKE__BUCKETS; bucket++) {
            map.owners[bucket] = cake__bucket_owner(maps, origin, bucket);
            map.epochs[bucket] = (uint32_t)epoch;
        }
        cake__bucket_map_encode(&map, db, out);
        if (epoch > UINT32_MAX)
            out->err = CAKE_ETOOBIG;
    }
}

/* Finds the database that has the keys of each lineage. Returns false if the maps do not determine it, for example
 * after moves by version 0.4.0, which ignores lineages. */
static bool locate_lineages(const cake__bucket_maps_t *maps, uint8_t dbs[CAKE__LINEAGES])
{
    uint32_t lineages = 0;
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        const unsigned lineage = cake__bucket_lineage(maps, db, 0);
        for (unsigned bucket = 1; maps->dbs[db] != NULL && bucket < CAKE__BUCKETS; bucket++) {
            if (cake__bucket_lineage(maps, db, bucket) != lineage)
                return false;
        }
        lineages |= 1u << lineage;
        dbs[lineage] = (uint8_t)db;
    }
    return lineages == (1u << CAKE_REDIS_DBS_MAX) - 1;
}

/* Returns a bucket that the shard owns, or CAKE__BUCKETS. */
static unsigned find_bucket(const cake__bucket_maps_t *own, uint16_t shard, unsigned db)
{
    if (own->dbs[db] == NULL)
        return shard == CAKE__HOME ? 0 : CAKE__BUCKETS;
    unsigned bucket = 0;
    while (bucket < CAKE__BUCKETS && own->dbs[db]->owners[bucket] != shard)
        bucket++;
    return bucket;
}

/* A swap involves all owners, so the buckets that a shard owns in one database have the same lineage. */
cake__swaps_t cake__swaps_find_missed(const cake__bucket_maps_t *own, uint16_t shard, const cake__bucket_maps_t *newest)
{
    cake__swaps_t swaps = {0};
    uint8_t dbs[CAKE__LINEAGES];
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        const unsigned bucket = find_bucket(own, shard, db);
        if (bucket == CAKE__BUCKETS ||
            cake__bucket_lineage(own, db, bucket) == cake__bucket_lineage(newest, db, bucket))
            continue;
        if (cake__bucket_epoch(own, db, bucket) > cake__bucket_epoch(newest, db, bucket) ||
            (swaps.dbs == 0 && !locate_lineages(newest, dbs)))
            return (cake__swaps_t){0};
        const unsigned target = dbs[cake__bucket_lineage(own, db, bucket)];
        unsigned place = 0;
        while (cake__swaps_origin(&swaps, place) != db)
            place++;
        if (place != target)
            cake__swaps_add(&swaps, place, target);
    }
    return swaps;
}
