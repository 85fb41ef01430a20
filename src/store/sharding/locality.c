/* locality.c has the public calls that say where the shards of a keyspace are, and the scan of the local shards. */
#include "base/bits.h"
#include "store/documents/keyspace.h"
#include "store/documents/lane.h"
#include "store/for_server.h"
#include "store/replicas/peers.h"
#include "store/sharding/poll.h"
#include "store/sharding/scan.h"
#include "store/writing/write.h"

#include <stdio.h>

static int enter(cake_store_t *store, const char *keyspace, bool has_valid_arguments)
{
    const bool is_valid = has_valid_arguments && store != NULL && keyspace != NULL &&
                          cake__is_name(cake__slice_str(keyspace), CAKE_KEYSPACE_NAME_MAX);
    return is_valid ? cake__store_enter(store) : CAKE_EINVAL;
}

/* A new node learns which keyspaces are sharded before it joins. */
static int check_joined(void *store)
{
    return ((const cake_store_t *)store)->is_joined ? 0 : CAKE_ENOTJOINED;
}

int cake_store_shard_of(cake_store_t *store, const char *keyspace, cake_key_t key, uint32_t *shard)
{
    int err = enter(store, keyspace, shard != NULL && key.len > 0 && key.len <= CAKE_KEY_MAX);
    if (err != 0)
        return err;
    if (cake__sharded_find(store, cake__slice_str(keyspace)) == NULL)
        err = cake__store_run(store, check_joined, store);
    cake__sharded_t *sharded = cake__sharded_find(store, cake__slice_str(keyspace));
    const cake_slice_t bytes = cake__slice(key.data != NULL ? key.data : key.number, key.len);
    *shard = sharded == NULL ? 0 : cake__shard_of_record(sharded, bytes)->index;
    cake__store_leave(store);
    return err;
}

/* ---- The map ----------------------------------------------------------------------------------------------------- */

typedef struct {
    cake_store_t *store;
    const char *keyspace;
    cake_shard_map_t *map;
} mapping_t;

/* `shard` is NULL in an unsharded keyspace. */
static bool has_shard(const cake__peer_t *peer, const cake__store_shard_t *shard)
{
    if (shard == NULL)
        return peer->is_replica;
    const cake__layout_t *layout = &shard->layout;
    return layout->load == 0 && (cake__layout_voters(layout) & cake__layout_find(layout, peer->node_id)) != 0;
}

/* A route lists the nodes in this order. */
typedef enum { IS_CURRENT, IS_LAGGING, IS_DOWN } rank_t;

static bool has_missed_writes(const cake__peer_t *peer, cake__held_t *held)
{
    const cake__acked_t *acked = held == NULL ? NULL : cake__keyspace_acked(held, peer->node_id, false);
    return acked != NULL && acked->missed_ns != 0 &&
           cake__now_ns(peer->store->env) - acked->missed_ns > CAKE__BEHIND_MS * CAKE_NS_PER_MS;
}

/* `held` is the local copy, and may be NULL. */
static rank_t rank_of(const cake__peer_t *peer, const cake__store_shard_t *shard, cake__held_t *held)
{
    if (!cake__peer_is_there(peer))
        return IS_DOWN;
    const cake__members_t member = shard == NULL ? 0 : cake__layout_find(&shard->layout, peer->node_id);
    const bool has_said_so =
        member != 0 && shard->progress[__builtin_ctz(member)].behind_ns > cake__now_ns(peer->store->env);
    return peer->refuses || peer->status == CAKE_SUSPECT || has_said_so || has_missed_writes(peer, held) ? IS_LAGGING
                                                                                                         : IS_CURRENT;
}

static cake_shard_route_t make_route(const mapping_t *mapping, cake__store_shard_t *shard, uint16_t *node_ids)
{
    cake_store_t *store = mapping->store;
    cake__held_t *held = shard != NULL ? shard->held : cake__keyspace_get(store, cake__slice_str(mapping->keyspace));
    cake_shard_route_t route = {.node_ids = node_ids, .is_local = shard == NULL || cake__shard_is_local(shard)};
    const bool lags = route.is_local && (shard != NULL ? cake__shard_is_behind(shard) : cake__lanes_are_stuck(store));
    for (rank_t rank = IS_CURRENT; rank <= IS_DOWN; rank++) {
        route.live_count = route.count;
        if (route.is_local && rank == (lags ? IS_LAGGING : IS_CURRENT))
            node_ids[route.count++] = store->node->id;
        CAKE_LIST_FOR_EACH(link, &store->peers->all)
        {
            const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
            if (has_shard(peer, shard) && rank_of(peer, shard, held) == rank)
                node_ids[route.count++] = peer->node_id;
        }
    }
    return route;
}

/* The map, its pointers, its routes and their node IDs are one block, in this order. */
static int make_map(void *arg)
{
    mapping_t *mapping = arg;
    cake_store_t *store = mapping->store;
    cake__sharded_t *sharded = cake__sharded_find(store, cake__slice_str(mapping->keyspace));
    if (sharded == NULL && !store->is_joined)
        return CAKE_ENOTJOINED;
    const size_t count = sharded == NULL ? 1 : sharded->definition.shard_count;
    const size_t width = sharded == NULL ? store->peers->count + 1 : CAKE__MEMBERS_MAX;
    const size_t shard_bytes = sizeof(void *) + sizeof(cake_shard_route_t) + width * sizeof(uint16_t);
    cake_shard_map_t *map = cake__malloc(&cake__libc_alloc, sizeof *map + count * shard_bytes);
    if (map == NULL)
        return CAKE_ENOMEM;
    const cake_shard_route_t **pointers = (void *)(map + 1);
    cake_shard_route_t *routes = (void *)(pointers + count);
    uint16_t *node_ids = (void *)(routes + count);
    for (size_t i = 0; i < count; i++) {
        routes[i] = make_route(mapping, sharded == NULL ? NULL : &sharded->shards[i], node_ids + i * width);
        pointers[i] = &routes[i];
    }
    *map = (cake_shard_map_t){pointers, count};
    mapping->map = map;
    return 0;
}

int cake_store_shard_map(cake_store_t *store, const char *keyspace, cake_shard_map_t **map)
{
    mapping_t mapping = {store, keyspace, NULL};
    if (map == NULL)
        return CAKE_EINVAL;
    int err = enter(store, keyspace, true);
    if (err == 0) {
        err = cake__store_run(store, make_map, &mapping);
        cake__store_leave(store);
    }
    *map = mapping.map;
    return err;
}

void cake_shard_map_free(cake_shard_map_t *map)
{
    cake__free(&cake__libc_alloc, map);
}

/* ---- The local scan ---------------------------------------------------------------------------------------------- */

/* Returns 0 or CAKE_EINVAL. */
static int choose_shards(const cake__sharded_t *sharded, const uint32_t *shards, size_t count, uint64_t *chosen)
{
    const unsigned total = sharded == NULL ? 1 : sharded->definition.shard_count;
    for (unsigned i = 0; shards == NULL && i < total; i++)
        cake__bits_set(chosen, i, sharded == NULL || cake__shard_is_local(&sharded->shards[i]));
    for (size_t i = 0; shards != NULL && i < count; i++) {
        if (shards[i] >= total)
            return CAKE_EINVAL;
        cake__bits_set(chosen, shards[i], true);
    }
    return 0;
}

int cake_store_scan_local(cake_store_t *store, const char *keyspace, const uint32_t *shards, size_t count,
                          const cake_scan_t *range, cake_doc_fn fn, void *arg)
{
    const cake_scan_t wanted = range != NULL ? *range : (cake_scan_t){0};
    const bool has_bytes =
        (wanted.prefix.data != NULL || wanted.prefix.len == 0) && (wanted.after.data != NULL || wanted.after.len == 0);
    uint64_t chosen[CAKE__KEYSPACE_SHARDS_MAX / 64] = {0};
    char why[CAKE__SHARD_TEXT_MAX] = "";
    int err = enter(store, keyspace, fn != NULL && has_bytes);
    if (err != 0)
        return err;
    if (cake__sharded_find(store, cake__slice_str(keyspace)) == NULL)
        err = cake__store_run(store, check_joined, store);
    if (err == CAKE_ENOTJOINED) {
        err = CAKE_EUNAVAILABLE;
        (void)snprintf(why, sizeof why, "this node has not joined its cluster, and does not know its shards yet");
    }
    cake__sharded_t *sharded = cake__sharded_find(store, cake__slice_str(keyspace));
    err = err != 0 ? err : choose_shards(sharded, shards, count, chosen);
    if (err == 0 && sharded != NULL)
        err = cake__scan_local(sharded, chosen, &wanted, fn, arg, why);
    else if (err == 0 && cake__bits_have(chosen, 0))
        err = cake_store_scan(store, keyspace, &wanted, fn, arg);
    if (why[0] != '\0')
        cake__store_note_failure(store, &(cake_result_t){.err = err, .message = why});
    cake__store_leave(store);
    return err;
}

uint64_t cake__store_sharded_serial(const cake_store_t *store, const char *keyspace)
{
    const cake__sharded_t *sharded = cake__sharded_find(store, cake__slice_str(keyspace));
    return sharded == NULL ? 0 : sharded->serial;
}
