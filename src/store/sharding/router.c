/* router.c implements common/router.h with the functions of this module. */
#include "store/common/router.h"

#include "store/documents/keyspace.h"
#include "store/replicas/peers.h"
#include "store/sharding/closure.h"
#include "store/sharding/levels.h"
#include "store/sharding/route.h"
#include "store/sharding/scan.h"

static cake__store_shard_t *pin_key(cake__sharded_t *keyspace, cake_slice_t key, cake_slice_t *name)
{
    cake__store_shard_t *shard = cake__shard_of_record(keyspace, key);
    *name = cake__slice_str(shard->name);
    return cake__shard_pin(shard) ? shard : NULL;
}

static cake__store_shard_t *pin_counted(cake_store_t *store, cake_slice_t name)
{
    cake__store_shard_t *shard = cake__shard_named(store, name);
    if (shard == NULL || !cake__shard_receives(shard) || (shard->own & cake__layout_counted(&shard->layout)) == 0)
        return NULL;
    cake__shard_retain(shard);
    return shard;
}

static uint64_t plan_version(const cake_store_t *store)
{
    return store->sharding->version;
}

/* A batch can fail after this node has left the shard. The node then no longer polls the members, and would never learn
 * that the peer has caught up. */
static uint64_t oldest_missed_ns(const cake__peer_t *peer)
{
    uint64_t oldest = CAKE_NEVER;
    for (size_t number = 0; number < peer->store->sharding->shard_count; number++) {
        const cake__store_shard_t *shard = peer->store->sharding->shards[number];
        const cake__acked_t *acked = cake__keyspace_acked(shard->held, peer->node_id, false);
        if (shard->own != 0 && acked != NULL && cake__acked_lacks_missed(acked) &&
            cake__shard_sends_to(shard, peer->node_id))
            oldest = cake__min_u64(oldest, acked->missed_ns);
    }
    return oldest;
}

const cake__router_t cake__shard_router = {
    .find = cake__sharded_find,
    .call_keys = cake__route_keys,
    .scan = cake__scan_sharded,
    .pin_key = pin_key,
    .unpin = cake__shard_unpin,
    .pin_counted = pin_counted,
    .write = cake__route_write,
    .is_closed = cake__name_is_closed,
    .plan_version = plan_version,
    .has_last_copy = cake__peer_has_last_copy,
    .oldest_missed_ns = oldest_missed_ns,
    .on_plan_heard = cake__plan_heard,
    .on_peer_restarted = cake__sharding_forget_run,
    .on_peer_left = cake__forwards_forget,
    .on_disk_changed = cake__sharding_refresh,
};
