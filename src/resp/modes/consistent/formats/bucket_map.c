#include "resp/modes/consistent/formats/bucket_map.h"

cake__bucket_set_t cake__buckets_of(const cake__bucket_maps_t *maps, unsigned db, uint16_t shard)
{
    cake__bucket_set_t set = {{0}};
    if (maps->dbs[db] == NULL && shard == CAKE__HOME)
        memset(&set, UINT8_MAX, sizeof set);
    for (unsigned bucket = 0; maps->dbs[db] != NULL && bucket < CAKE__BUCKETS; bucket++) {
        if (maps->dbs[db]->owners[bucket] == shard)
            cake__bucket_set_add(&set, bucket);
    }
    return set;
}

void cake__bucket_map_encode(const cake__bucket_map_t *map, unsigned db, cake__buf_t *out)
{
    cake__put_varint(out, db);
    for (unsigned first = 0, end = 0; first < CAKE__BUCKETS; first = end) {
        while (end < CAKE__BUCKETS && map->owners[end] == map->owners[first] && map->epochs[end] == map->epochs[first])
            end++;
        cake__put_varint(out, end - first);
        cake__put_varint(out, map->owners[first]);
        cake__put_varint(out, map->epochs[first]);
    }
}

void cake__bucket_owner_encode(unsigned db, const cake__bucket_set_t *buckets, uint16_t owner, uint32_t epoch,
                               cake__buf_t *out)
{
    cake__bucket_map_t change = {{0}};
    for (unsigned bucket = 0; bucket < CAKE__BUCKETS; bucket++) {
        if (!cake__bucket_set_has(buckets, bucket))
            continue;
        change.owners[bucket] = owner;
        change.epochs[bucket] = epoch;
    }
    cake__bucket_map_encode(&change, db, out);
}

void cake__bucket_maps_encode(const cake__bucket_maps_t *maps, cake__buf_t *out)
{
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        if (maps->dbs[db] != NULL)
            cake__bucket_map_encode(maps->dbs[db], db, out);
    }
}

static bool merge_runs(cake__bucket_map_t *map, cake__reader_t *reader)
{
    for (unsigned bucket = 0; bucket < CAKE__BUCKETS;) {
        const uint64_t len = cake__get_varint(reader);
        const uint64_t owner = cake__get_varint(reader);
        const uint64_t epoch = cake__get_varint(reader);
        if (reader->err != 0 || len == 0 || len > CAKE__BUCKETS - bucket || owner > UINT16_MAX || epoch > UINT32_MAX)
            return false;
        for (const uint64_t end = bucket + len; bucket < end; bucket++) {
            if (epoch <= map->epochs[bucket])
                continue;
            map->owners[bucket] = (uint16_t)owner;
            map->epochs[bucket] = (uint32_t)epoch;
        }
    }
    return true;
}

int cake__bucket_maps_merge(cake__bucket_maps_t *maps, cake_slice_t encoded)
{
    for (cake__reader_t reader = cake__reader(encoded.data, encoded.len); cake__reader_left(&reader) > 0;) {
        const uint64_t db = cake__get_varint(&reader);
        if (reader.err != 0 || db >= CAKE_REDIS_DBS_MAX)
            return CAKE_EPARSE;
        if (maps->dbs[db] == NULL && (maps->dbs[db] = cake__calloc(maps->alloc, 1, sizeof *maps->dbs[db])) == NULL)
            return CAKE_ENOMEM;
        if (!merge_runs(maps->dbs[db], &reader))
            return CAKE_EPARSE;
    }
    return 0;
}

void cake__bucket_maps_free(cake__bucket_maps_t *maps)
{
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        cake__free(maps->alloc, maps->dbs[db]);
        maps->dbs[db] = NULL;
    }
}
