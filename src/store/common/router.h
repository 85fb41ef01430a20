/* router.h: the part of sharding that is not a replica set (replica_set.h). The router passes a call on a sharded
 * keyspace to its shards, and follows the peers. The modules below sharding/ include no header of that module.
 *
 * The functions run on the event loop thread, unless a comment says otherwise. */
#ifndef CAKE_STORE_COMMON_ROUTER_H
#define CAKE_STORE_COMMON_ROUTER_H

#include "store/common/replica_set.h"

/* The name of shard 17 of "orders" is this noncharacter, U+FDD0, followed by "orders/17". */
#define CAKE__SHARD_MARK       "\xef\xb7\x90"
#define CAKE__SHARD_MARK_BYTES 3u

struct cake__store_shard;

/* Messages contain these numbers. */
typedef enum cake__forward_kind {
    CAKE__FORWARD_WRITE = 1,
    CAKE__FORWARD_EXPIRE,
    CAKE__FORWARD_GET,
    CAKE__FORWARD_GET_AT,
    CAKE__FORWARD_SCAN,
    CAKE__FORWARD_WATCH,
    CAKE__FORWARD_EXPORT,
    CAKE__FORWARD_TYPES,
    CAKE__FORWARD_REDIS,
    CAKE__FORWARD_KINDS
} cake__forward_kind_t;

typedef struct cake__keyed_call {
    cake__forward_kind_t kind; /* The kind is CAKE__FORWARD_GET, CAKE__FORWARD_GET_AT or CAKE__FORWARD_EXPIRE. */
    const cake_key_t *keys;
    size_t count;
    cake_consistency_t level;
    uint64_t timeout_ms;
    uint64_t ttl_ms;
    cake_done_fn done;
    void *arg;
} cake__keyed_call_t;

typedef struct cake__router {
    /* Any thread that has entered the store may call the functions of the first group. */
    struct cake__sharded *(*find)(const cake_store_t *store, cake_slice_t name);
    /* Starts a call on single documents. Returns 0, CAKE_EBUSY or CAKE_ENOMEM. */
    int (*call_keys)(struct cake__sharded *keyspace, const cake__keyed_call_t *call);
    /* Works like cake_store_scan_at. If a shard fails, `why` names it and the cause. */
    int (*scan)(struct cake__sharded *keyspace, const cake_scan_t *range, cake_consistency_t level, cake_doc_fn fn,
                void *arg, char why[CAKE__SHARD_TEXT_MAX]);
    /* Pins the shard with this key, so that its copy is not erased, and stores the name of that copy. Returns NULL
     * unless this node is a voter of the shard. */
    struct cake__store_shard *(*pin_key)(struct cake__sharded *keyspace, cake_slice_t key, cake_slice_t *name);
    void (*unpin)(struct cake__store_shard *shard);

    /* Pins the shard with this reserved name. Returns NULL unless the responses of this node count for that shard. */
    struct cake__store_shard *(*pin_counted)(cake_store_t *store, cake_slice_t name);
    /* Returns false if the write is to run here. Otherwise, the write has been forwarded or has failed. */
    bool (*write)(cake__write_call_t *write);
    /* Returns whether writes to the name must wait, because it is about to become sharded. */
    bool (*is_closed)(const cake_store_t *store, cake_slice_t name);
    uint64_t (*plan_version)(const cake_store_t *store);
    /* Returns whether the peer has the last copy of a shard. */
    bool (*has_last_copy)(const cake__peer_t *peer);
    /* Returns the time of the oldest write to a shard that the peer has missed, or CAKE_NEVER. */
    uint64_t (*oldest_missed_ns)(const cake__peer_t *peer);

    void (*on_plan_heard)(cake__peer_t *peer, uint64_t version);
    void (*on_peer_restarted)(cake__peer_t *peer);
    void (*on_peer_left)(cake__peer_t *peer);
    void (*on_disk_changed)(cake_store_t *store); /* This node's disk may have another number. */
} cake__router_t;

extern const cake__router_t cake__shard_router;

static inline bool cake__is_shard_keyspace(cake_slice_t name)
{
    return name.len > CAKE__SHARD_MARK_BYTES && memcmp(name.data, CAKE__SHARD_MARK, CAKE__SHARD_MARK_BYTES) == 0;
}

/* Returns whether the store has any sharded keyspace. Any thread may call this function and the next one. */
static inline bool cake__has_sharded_keyspaces(const cake_store_t *store)
{
    return __atomic_load_n(&store->sharded, __ATOMIC_ACQUIRE) != NULL;
}

/* Returns NULL if the keyspace is not sharded. */
static inline struct cake__sharded *cake__router_find(const cake_store_t *store, cake_slice_t name)
{
    return cake__has_sharded_keyspaces(store) ? store->router->find(store, name) : NULL;
}

#endif
