/* split_database.c sends an unchanged item to several shards: a command on the whole database, the lock of a backup, or
 * a node's request for the status.
 *
 * Each envelope names the buckets that its shard has to cover. The sets come from one map, so they cover every bucket
 * exactly once, and a shard refuses a set that it does not own. */
#include "resp/commands/shard_listings.h"
#include "resp/modes/consistent/routing/route_parts.h"
#include "store/frontend.h"

#define VERSION_MARGIN   UINT64_C(1024)
#define MARGIN_DOUBLINGS 10u

void cake__route_cover(cake__routing_t *route, uint32_t dbs)
{
    const cake__bucket_maps_t *maps = cake__route_maps(route);
    const bool has_scope = route->caller.has_scope && route->isolation == CAKE__INDEPENDENT;
    for (unsigned db = 0; dbs >> db != 0; db++) {
        for (unsigned bucket = 0; (dbs >> db & 1) != 0 && bucket < CAKE__BUCKETS; bucket++) {
            if (!has_scope || cake__bucket_set_has(&route->caller.scope, bucket))
                (void)cake__route_part(route, cake__bucket_owner(maps, db, bucket));
        }
    }
    CAKE__PARTS_FOR_EACH(part, route)
    {
        part->envelope.dbs = dbs;
        for (unsigned db = 0; dbs >> db != 0; db++) {
            if ((dbs >> db & 1) == 0)
                continue;
            cake__bucket_set_t buckets = cake__buckets_of(maps, db, part->shard);
            for (size_t i = 0; has_scope && i < sizeof buckets.bits; i++)
                buckets.bits[i] &= route->caller.scope.bits[i];
            cake__put_bytes(&part->sets, &buckets, sizeof buckets);
        }
    }
}

static void lock_all(cake__routing_t *route, uint32_t dbs)
{
    route->isolation = CAKE__WRITES;
    cake__route_cover(route, dbs);
    CAKE__PARTS_FOR_EACH(part, route)
    part->envelope.flags = CAKE__LOCKS_ALL;
}

static void divide_lock(cake__routing_t *route)
{
    (void)cake__route_part(route, CAKE__HOME);
    lock_all(route, route->consistent->dbs);
}

/* Only an error can veto a lock. */
static void merge_lock(cake__routing_t *route, const cake__route_part_t *veto)
{
    route->err = CAKE_EUNAVAILABLE;
}

const cake__splitter_t cake__lock_splitter = {.divide = divide_lock, .merge = merge_lock};

/* ---- Commands ---------------------------------------------------------------------------------------------------- */

static void divide_database(cake__routing_t *route)
{
    const uint32_t sharded_dbs = atomic_load(&route->consistent->sharding.dbs);
    const cake__command_t *command;
    if (!cake__route_read(route, &(size_t){0}, &command))
        return;
    const uint32_t dbs = command->role == ROLE_FLUSHALL ? sharded_dbs : sharded_dbs & 1u << route->item.db;
    route->isolation = CAKE__INDEPENDENT;
    if (dbs == 0 || command->role == ROLE_FLUSHALL)
        (void)cake__route_part(route, CAKE__HOME);
    if (command->spread == SPREAD_FLUSH)
        lock_all(route, dbs);
    else
        cake__route_cover(route, dbs);
    route->is_whole = route->count == 1;
}

static void merge_database(cake__routing_t *route, const cake__route_part_t *veto)
{
    cake__buf_t listings = {.alloc = route->consistent->alloc};
    const cake__command_t *command;
    if (!cake__route_read(route, &(size_t){0}, &command))
        return;
    CAKE__PARTS_FOR_EACH(part, route)
    cake__listings_add(&listings, part->verdict.table_seed, cake__part_reply(veto != NULL ? veto : part));
    route->err = route->err != 0 ? route->err : listings.err;
    if (route->err == 0)
        cake__listings_merge(cake__buf_slice(&listings), command->spread,
                             command->spread == SPREAD_RANDOM ? cake__draw_u64(route->consistent->store->env) : 0,
                             &(cake__reply_t){&route->reply, route->item.protocol});
    cake__buf_free(&listings);
}

const cake__splitter_t cake__database_splitter = {.divide = divide_database, .merge = merge_database};

/* ---- Swaps ------------------------------------------------------------------------------------------------------- */

/* A watch may have its version from any of the shards, so the new version has to exceed them all. A shard that has
 * reached it meanwhile refuses the vote, and the next attempt has a wider margin. */
void cake__route_announce_swap(cake__routing_t *route)
{
    uint64_t version = 0;
    CAKE__PARTS_FOR_EACH(part, route)
    {
        const cake__shard_t *shard = cake__shards_find(route->consistent, part->shard);
        version = cake__max_u64(version, shard == NULL ? 0 : shard->version);
    }
    version += VERSION_MARGIN << cake__min_u64(route->attempts, MARGIN_DOUBLINGS);
    CAKE__PARTS_FOR_EACH(part, route)
    {
        part->envelope.flags |= CAKE__SWAPS;
        part->envelope.new_version = version;
        part->envelope.new_owners = cake__buf_slice(&route->hosting.new_owners);
    }
}

/* ---- The items of a node ----------------------------------------------------------------------------------------- */

/* PING also waits for a shard whose leader is not known yet. */
static bool is_worth_asking(const cake__routing_t *route, const cake__shard_t *shard)
{
    if (route->caller.awaits_leaders)
        return cake__shard_is_ready(shard) || cake__shard_may_be_cached(shard);
    return shard->number == CAKE__HOME ? !shard->unit.is_down : cake__shard_is_ready(shard);
}

/* New settings go to the home group, and reach the shards with its catalog. Any other item waits for a home group
 * that is down only if no shard has a leader either. */
static void divide_broadcast(cake__routing_t *route)
{
    route->isolation = CAKE__BEST_EFFORT;
    route->changes_catalog = route->item.type == CAKE__ITEM_SETTINGS && route->item.body.len > 0;
    CAKE__SHARDS_FOR_EACH(shard, &route->consistent->sharding)
    {
        if (!route->changes_catalog && is_worth_asking(route, shard))
            (void)cake__route_part(route, shard->number);
    }
    if (route->count == 0)
        (void)cake__route_part(route, CAKE__HOME);
    CAKE__PARTS_FOR_EACH(part, route)
    part->envelope.flags = route->caller.sees_all_shards ? CAKE__FOLLOWS_WRITES : 0;
    route->is_whole = route->count == 1 && route->parts[0]->shard == CAKE__HOME;
}

/* The fullest shard determines the bytes, so they reach maxmemory when the first shard reaches its limit. */
static void merge_statuses(cake__routing_t *route, const cake__route_part_t *veto)
{
    cake__dataset_status_t sum, status;
    if (!cake__dataset_status_decode(cake__part_reply(route->parts[0]), &sum))
        return;
    for (size_t i = 1; i < route->count; i++) {
        if (route->parts[i]->err != 0 || !cake__dataset_status_decode(cake__part_reply(route->parts[i]), &status)) {
            route->consistent->epoch = route->item.type == CAKE__ITEM_SUBSCRIPTIONS ? 0 : route->consistent->epoch;
            continue;
        }
        for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
            sum.keys[db] += status.keys[db];
            sum.expiring[db] += status.expiring[db];
        }
        sum.bytes = cake__max_u64(sum.bytes, status.bytes * route->consistent->sharding.plan.memory_share);
        sum.changes += status.changes;
        sum.expired_keys += status.expired_keys;
        sum.evicted_keys += status.evicted_keys;
        sum.keyspace_hits += status.keyspace_hits;
        sum.keyspace_misses += status.keyspace_misses;
    }
    cake__dataset_status_encode(&sum, &route->reply);
}

const cake__splitter_t cake__broadcast_splitter = {.divide = divide_broadcast, .merge = merge_statuses};
