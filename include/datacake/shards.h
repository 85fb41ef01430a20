/* datacake/shards.h declares the status of the store's sharded keyspaces. CAKE_CLUSTER_CREATE_KEYSPACE creates such a
 * keyspace, and the functions of store.h and types.h read and write it. */
#ifndef DATACAKE_SHARDS_H
#define DATACAKE_SHARDS_H

#include <datacake/cluster.h>
#include <datacake/store.h>

#ifdef __cplusplus
extern "C" {
#endif

/* Keyspace names that begin with this character, U+FDD0, are reserved for shards. A program that accepts keyspace names
 * from its users must reject them. */
#define CAKE_SHARD_PREFIX "\xef\xb7\x90"

/* These values say whether a shard can serve requests. */
typedef enum cake_shard_state {
    /* The shard has all its replicas, and they are up. */
    CAKE_SHARD_HEALTHY,
    /* A replica is down, lost or missing, but quorum requests succeed. */
    CAKE_SHARD_UNDER_REPLICATED,
    /* Quorum requests fail. */
    CAKE_SHARD_UNAVAILABLE,
    /* All requests fail until a restore or a copy has filled the shard. */
    CAKE_SHARD_LOADING,
    /* Most or all replicas are lost. Quorum requests fail until CAKE_CLUSTER_RECOVER has confirmed the loss. */
    CAKE_SHARD_LOST
} cake_shard_state_t;

/* These are the phases of a shard's move. */
typedef enum cake_shard_phase {
    /* The shard is not moving. */
    CAKE_SHARD_STABLE,
    /* The incoming replicas are copying the documents. */
    CAKE_SHARD_COPYING,
    /* Requests need a quorum of the current replicas and a quorum of the next replicas. */
    CAKE_SHARD_JOINT,
    /* A former replica hands over its last writes, and erases its copy. */
    CAKE_SHARD_ERASING
} cake_shard_phase_t;

/* This struct lists nodes of a shard. */
typedef struct cake_shard_nodes {
    /* This is the number of IDs. */
    size_t count;
    /* The IDs are in ascending order. */
    uint16_t ids[16];
} cake_shard_nodes_t;

/* This struct describes a shard. */
typedef struct cake_shard_status {
    /* The shard has this inclusive range of hash slots. */
    uint32_t first_slot, last_slot;
    /* This member says whether the shard can serve requests. */
    cake_shard_state_t state;
    /* This is the phase of the shard's move. */
    cake_shard_phase_t phase;
    /* These are the current replicas, and those of them that are down or have lost their copies. */
    cake_shard_nodes_t replicas, missing;
    /* These nodes are receiving a copy, and these nodes have a copy that they will erase. */
    cake_shard_nodes_t incoming, former;
    /* These are the counts of the responding replica with the most documents, or 0 if no replica has responded. */
    uint64_t documents, tombstones;
    /* This is the size of the shard's keys and values, estimated from a sample. */
    uint64_t bytes;
    /* The incoming replicas have copied this many bytes on average. */
    uint64_t copied_bytes;
} cake_shard_status_t;

/* This struct describes a sharded keyspace. */
typedef struct cake_sharded_keyspace {
    /* This is the name of the keyspace. */
    const char *name;
    /* Each shard should have this many replicas. */
    uint32_t replicas;
    /* These are the sums over the shards. */
    uint64_t documents, tombstones;
    /* This array is indexed by the number of the shard. */
    const cake_shard_status_t *const *shards;
    /* This is the number of shards. */
    size_t shard_count;
    /* This is the sum of the sizes of the shards. */
    uint64_t bytes;
    /* If the keyspace has a replica count for each data center, this array lists those counts. */
    const cake_data_center_replicas_t *data_centers;
    /* This is the number of data centers in the array, which may be 0. */
    size_t data_center_count;
    /* This member is true if the replica counts have changed, and some shard does not have the new counts yet. */
    bool is_resizing;
    /* This member is true if the keyspace is deleted, and a node has yet to erase its copies. It lists no shards. */
    bool is_deleted;
} cake_sharded_keyspace_t;

/* This struct describes a node's part of all sharded keyspaces. */
typedef struct cake_shard_host {
    /* This is the ID of the node. */
    uint16_t node_id;
    /* This many shards list the node as a current, incoming or former replica. */
    uint32_t shards;
    /* This member is true if the node gives up its shards, because it is being removed or has been down for long. */
    bool is_leaving;
    /* If this member is false, the node is down or too old for shards, and the following members are 0. */
    bool has_responded;
    /* This member is true if the node accepts no further shards, because its storage backend is full or failing. */
    bool is_full;
    /* The node's shards have this many documents. */
    uint64_t documents;
    /* This is the node's capacity, as in cake_store_options_t, or 0 if it is unknown. */
    uint64_t capacity_bytes;
    /* The node's shards have about this many bytes of keys and values. */
    uint64_t bytes;
    /* This member is true if a shard lacks a replica, and would be copied to this node if its disk had enough room. */
    bool lacks_room;
    /* The node declines the shards of this many keyspaces, because a shard service has recently failed there. */
    uint64_t declined_keyspaces;
} cake_shard_host_t;

/* This struct describes all sharded keyspaces. Without such a keyspace, both arrays are empty. */
typedef struct cake_shards {
    /* This member is true if a move is running, or if the planner is about to start one. */
    bool has_pending_moves;
    /* The keyspaces are in the order of their names. */
    const cake_sharded_keyspace_t *const *keyspaces;
    /* This is the number of keyspaces. */
    size_t keyspace_count;
    /* The nodes are in the order of their IDs. */
    const cake_shard_host_t *const *hosts;
    /* This is the number of nodes. */
    size_t host_count;
} cake_shards_t;

/* Asks all live nodes for the state of their shards, and stores the result for cake_shards_free in *out. The call
 * blocks for at most two seconds. Returns 0, CAKE_EINVAL, CAKE_ENOMEM, CAKE_EDEADLK, or CAKE_ECLOSED if the node has no
 * open store. */
CAKE_API int cake_cluster_shards(cake_node_t *node, cake_shards_t **out);

/* A function of this type runs on the event loop thread, and owns shards, which is NULL after an error. */
typedef void (*cake_shards_fn)(int err, cake_shards_t *shards, void *arg);

/* Starts cake_cluster_shards from any thread. If the call returns 0, fn runs once, later. */
CAKE_API int cake_cluster_shards_async(cake_node_t *node, cake_shards_fn fn, void *arg);

/* Frees a result. shards may be NULL. */
CAKE_API void cake_shards_free(cake_shards_t *shards);

/* Returns the number of shards of a keyspace, or 0 if the keyspace is not sharded. If keyspace is NULL, the function
 * counts the shards of all keyspaces. Any thread may call it, and it never waits. */
CAKE_API uint32_t cake_store_shard_count(const cake_store_t *store, const char *keyspace);

/* This is the size of the message of a failed call, including the final zero byte. */
#define CAKE_STORE_MESSAGE_MAX 384u

/* Copies the message that belongs to cake_store_last_failure. In a sharded keyspace, the message names the shard and
 * the cause. All threads share this message, so use the asynchronous calls to get the message of a particular call. */
CAKE_API void cake_store_last_message(cake_store_t *store, char out[CAKE_STORE_MESSAGE_MAX]);

/* Begins a quorum scan of a sharded or unsharded keyspace. Until cake_store_quorum_scan_end, the scans of that keyspace
 * and the reads of its counters and collections on this node either fail, or include every write that a quorum had
 * acknowledged before this call. is_canceled works as in cake_store_sync_cancelable, and may be NULL.
 *
 * The call blocks for up to 30 seconds. Returns 0, or one of these errors with a message in `why`, which may be empty:
 *
 * - CAKE_ENOTENOUGHNODES: A majority of the replicas is down.
 * - CAKE_ETIMEDOUT or CAKE_ECONSISTENCY: No copy has caught up with a majority in time.
 * - CAKE_ENOSPC: This node cannot store the writes that it lacks.
 * - CAKE_EUNAVAILABLE: A restore or a copy has not filled the keyspace yet.
 * - CAKE_EINVAL, CAKE_ENOMEM, CAKE_EBUSY, CAKE_ECANCELED, CAKE_ECLOSED or CAKE_EDEADLK. */
CAKE_API int cake_store_quorum_scan_begin(cake_store_t *store, const char *keyspace, bool (*is_canceled)(void *arg),
                                          void *arg, char why[CAKE_STORE_MESSAGE_MAX]);

/* Ends a quorum scan whose beginning has returned 0. Any thread may call this function, and it never waits. */
CAKE_API void cake_store_quorum_scan_end(cake_store_t *store);

#ifdef __cplusplus
}
#endif
#endif
