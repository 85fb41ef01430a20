/* datacake/backup.h declares how a program backs up its whole cluster through one node, and how it turns such a backup
 * into a new cluster. */
#ifndef DATACAKE_BACKUP_H
#define DATACAKE_BACKUP_H

#include <datacake/cluster.h>
#include <datacake/storage.h>

#ifdef __cplusplus
extern "C" {
#endif

/* These flags select the parts of a backup. */
#define CAKE_BACKUP_STORE     1u /* The documents go to dir/store, and the sharded keyspaces to dir/shards. */
#define CAKE_BACKUP_REGISTERS 2u /* The registers and locks go to dir/registers. */
#define CAKE_BACKUP_GROUPS    4u /* The groups go to dir/wal and dir/snapshots. */

/* This struct describes a backup. Initialize it with CAKE_BACKUP_OPTIONS_INIT. */
typedef struct cake_backup_options {
    /* CAKE_BACKUP_OPTIONS_INIT sets this member to the size of the struct. */
    size_t size;
    /* The backup goes to this new directory. The path has at most 4,096 bytes. It is required. */
    const char *dir;
    /* This callback creates a storage backend with one lane in the directory `path`, as cake_sqlite_open does. It runs
     * on the calling thread. It is required for the registers, the groups and the sharded keyspaces. */
    int (*open)(const char *path, cake_storage_t **storage, void *arg);
    /* This is a combination of the flags above. Default: all parts. */
    unsigned parts;
    /* The backup contains the groups whose names start with this prefix. The shards of the Redis databases count as
     * parts of CAKE_REDIS_GROUP. Default: all groups. */
    const char *group_prefix;
    /* If this callback is set, the event loop thread calls it regularly. The result true ends the backup with
     * CAKE_ECANCELED. The callback must not block. */
    bool (*is_canceled)(void *arg);
    /* This pointer is passed to open and is_canceled. */
    void *arg;
} cake_backup_options_t;

/* This macro initializes a cake_backup_options_t. */
#define CAKE_BACKUP_OPTIONS_INIT CAKE_SIZED(cake_backup_options_t)

/* Backs up a running cluster. The node does not have to be a voter or have replicas of groups. The backup has every
 * change of a register or group that was acknowledged before the call, and every document of the live nodes. It omits
 * the store and the registers if the node has not opened them, and the groups that have no replica on a live node.
 *
 * The backup has every write to a keyspace that a quorum had acknowledged before the call. To send the sharded
 * keyspaces elsewhere than to a storage backend, use cake_shard_export_open.
 *
 * Sharded Redis databases are copied at one point in time. That requires a node that serves those databases, and pauses
 * their commands until the leaders of all shards have begun a snapshot.
 *
 * After an error, the directory is incomplete, and the caller removes it. outcome may be NULL.
 *
 * The call blocks. Returns 0, an error of a storage backend or of the callback, or one of these errors:
 *
 * - CAKE_ENOTENOUGHNODES: The store, the registers, a group or a shard lack a majority, or a live node has not reported
 *   its groups for 30 seconds. cake_groups_backup can still copy one node.
 * - CAKE_ECONFLICT: A group is split, a restore is unfinished, or the directory already contains a backup.
 * - CAKE_EUNAVAILABLE: The store's backend does not support backups, or this node does not serve the sharded databases.
 * - CAKE_EVERSION: The leader of a group runs a version before 0.4.0.
 * - CAKE_ECONSISTENCY: No replica of a shard has caught up with a quorum in time.
 * - CAKE_EINVAL, CAKE_ENOMEM, CAKE_ETIMEDOUT, CAKE_ECANCELED, CAKE_ECLOSED or CAKE_EDEADLK. */
CAKE_API int cake_backup(cake_node_t *node, const cake_backup_options_t *options, cake_cluster_outcome_t *outcome);

/* This struct lists the storage backends of a restore. Initialize it with CAKE_RESTORE_OPTIONS_INIT. Each backend is
 * open on a copy of the backup's directory with the same name, and is NULL if the program does not use that part. */
typedef struct cake_restore_options {
    /* CAKE_RESTORE_OPTIONS_INIT sets this member to the size of the struct. */
    size_t size;
    /* This backend is for cake_store_open. */
    cake_storage_t *store;
    /* This backend is for cake_registers_open. */
    cake_storage_t *registers;
    /* These backends are for cake_groups_open. Set both or neither. They require the registers. */
    cake_storage_t *wal, *snapshots;
    /* This environment provides the time and the random bits of the new UUID. Default: the operating system. */
    cake_env_t *env;
} cake_restore_options_t;

/* This macro initializes a cake_restore_options_t. */
#define CAKE_RESTORE_OPTIONS_INIT CAKE_SIZED(cake_restore_options_t)

/* Turns a copy of a backup into the data of a new cluster with one node. The node must have the node ID and the cluster
 * ID of the node that was backed up. It serves as soon as it has opened the backends, and empty nodes can then join it.
 * The new cluster has its own UUID, and exchanges nothing with the original. For sharded Redis databases, first call
 * cake_redis_check_backup. Sharded keyspaces reject all requests until cake_restore_shards has loaded them.
 *
 * No node may use the backends during the call, and the caller keeps owning them. After an error or a crash, repeat the
 * call before a node opens the backends. outcome may be NULL.
 *
 * The call blocks. Returns 0, an error of a storage backend, or one of these errors, which change nothing:
 *
 * - CAKE_ENOTFOUND: The store is missing, or the cluster had consistent Redis databases that the backup lacks. A copy
 *   of a node's files never counts as a backup of sharded databases.
 * - CAKE_ECONFLICT: A backend contains the data of another part.
 * - CAKE_EINVAL or CAKE_ENOMEM. */
CAKE_API int cake_restore(const cake_restore_options_t *options, cake_cluster_outcome_t *outcome);

/* Marks the backend of a store as an outdated copy, as the function `backup` of a backend does. Call this function
 * after other tools have restored the backend's data, and before a node opens the backend. That node then counts toward
 * quorums only after it has caught up with its cluster. The caller keeps owning the backend.
 *
 * The call blocks. Returns 0, CAKE_EINVAL, an error of the backend, or CAKE_ENOTJOINED if the backend is empty or was
 * copied before its node had joined the cluster. In that case, start the node with an empty backend. */
CAKE_API int cake_storage_mark_copy(cake_storage_t *storage);

/* Checks that a backup of sharded Redis databases has the owner of every bucket. The backend is open on the directory
 * `snapshots` that cake_backup has made, and is only read. *data_bytes receives the size of the data in all shards, as
 * maxmemory counts it. data_bytes and outcome may be NULL. A library without the Redis port lacks this function.
 *
 * The call blocks. Returns 0, CAKE_ENOTFOUND if a shard is missing, CAKE_ECORRUPT or CAKE_EPARSE if a snapshot is
 * damaged, CAKE_EVERSION, CAKE_EINVAL, CAKE_ENOMEM, or an error of the backend. */
CAKE_API int cake_redis_check_backup(cake_storage_t *snapshots, uint64_t *data_bytes, cake_cluster_outcome_t *outcome);

/* Looks for a register of the keyspace whose key starts with `prefix`, in the registers' backend of a backup or of a
 * node that has not opened its registers yet. The backend is only one acceptor's copy, which can be outdated.
 *
 * The call blocks. Returns 0 if there is such a register, CAKE_ENOTFOUND, CAKE_EINVAL, or an error of the backend. */
CAKE_API int cake_registers_find_stored(cake_storage_t *storage, const char *keyspace, cake_slice_t prefix);

/* ---- Sharded keyspaces ----------------------------------------------------------------------------------------------
 * A backup has the sharded keyspaces as a stream of *chunks*, so no node has to hold them all. Each chunk has a number
 * and a checksum. All calls below block, and each outcome may be NULL. The message of an error names the shard. */

/* Returns 0 if the backend of a store belongs to a cluster with sharded keyspaces, CAKE_ENOTFOUND if it does not, or an
 * error of the backend. Such a backend is no backup of those keyspaces. */
CAKE_API int cake_store_find_shards(cake_storage_t *storage);

/* Loads the sharded keyspaces of a backup into the cluster that cake_restore has made of that backup. Start all nodes
 * first. The backend is open on the directory `shards` of cake_backup, and is only read. After an error, repeat the
 * call. Returns 0, an error of cake_shard_load, or an error of the backend. */
CAKE_API int cake_restore_shards(cake_node_t *node, cake_storage_t *shards, cake_cluster_outcome_t *outcome);

/* No chunk is larger. Most chunks have about 4 MiB. */
#define CAKE_SHARD_CHUNK_MAX (64u << 20)

/* An export produces the chunks of one backup. */
typedef struct cake_shard_export cake_shard_export_t;

/* Begins an export of every write that a quorum has acknowledged so far. *out becomes NULL if the cluster has no
 * sharded keyspaces. is_canceled works as in cake_backup_options_t. Returns 0 or an error of cake_backup. */
CAKE_API int cake_shard_export_open(cake_node_t *node, bool (*is_canceled)(void *arg), void *arg,
                                    cake_shard_export_t **out, cake_cluster_outcome_t *outcome);

/* Produces the next chunk, which is valid until the next call. An empty chunk follows the last one. Returns 0 or an
 * error of cake_backup, after which the export cannot continue. */
CAKE_API int cake_shard_export_next(cake_shard_export_t *exporter, cake_slice_t *chunk,
                                    cake_cluster_outcome_t *outcome);

/* Frees an export, which may be NULL. */
CAKE_API void cake_shard_export_close(cake_shard_export_t *exporter);

/* This struct follows a stream from chunk to chunk. Initialize it with CAKE_SHARD_PROGRESS_INIT. */
typedef struct cake_shard_progress {
    /* CAKE_SHARD_PROGRESS_INIT sets this member to the size of the struct. */
    size_t size;
    /* This many chunks have been accepted. */
    uint64_t chunks;
    /* These numbers identify the stream, and the load of the current keyspace. */
    uint64_t stream, load;
    /* This many keyspaces and records have been checked or loaded. A record is a document, an element or a share. */
    uint64_t keyspaces, records;
    /* This member is true after the last chunk. */
    bool is_complete;
    /* The caller may set these members, which work as in cake_backup_options_t. */
    bool (*is_canceled)(void *arg);
    void *arg;
} cake_shard_progress_t;

/* This macro initializes a cake_shard_progress_t. */
#define CAKE_SHARD_PROGRESS_INIT CAKE_SIZED(cake_shard_progress_t)

/* Checks that a chunk is intact and is the next one of its stream. Returns 0, CAKE_ECORRUPT or CAKE_EINVAL. */
CAKE_API int cake_shard_check(cake_slice_t chunk, cake_shard_progress_t *progress, cake_cluster_outcome_t *outcome);

/* Checks a chunk, and loads it into a restored cluster. Each keyspace is placed on the present nodes, even if they are
 * fewer than its replicas, and serves requests after its last chunk. A keyspace that already serves requests is
 * skipped. After an error, start again with the first chunk.
 *
 * Returns 0, an error of cake_shard_check or of a write, or one of these errors:
 *
 * - CAKE_ENOTFOUND: The cluster was not restored from this backup.
 * - CAKE_ENOTENOUGHNODES: A node is down.
 * - CAKE_ECONFLICT: Another load has taken over the keyspace.
 * - CAKE_ETIMEDOUT, CAKE_ECANCELED, CAKE_ECLOSED or CAKE_EDEADLK. */
CAKE_API int cake_shard_load(cake_node_t *node, cake_slice_t chunk, cake_shard_progress_t *progress,
                             cake_cluster_outcome_t *outcome);

/* This struct describes a copy. Initialize it with CAKE_COPY_OPTIONS_INIT. */
typedef struct cake_copy_options {
    /* CAKE_COPY_OPTIONS_INIT sets this member to the size of the struct. */
    size_t size;
    /* These are the names of the source and the target. Both are required. */
    const char *from, *to;
    /* A new target gets these numbers. Default: as for CAKE_CLUSTER_CREATE_KEYSPACE. */
    uint32_t shards, replicas;
    /* If this member is true, the copy may lack any changes, and the target may be waiting for a restore. */
    bool confirm;
    /* These members work as in cake_backup_options_t. */
    bool (*is_canceled)(void *arg);
    void *arg;
    /* The copy follows the source until that has not changed for this time. Default: the copy does not wait. */
    uint64_t idle_ms;
    /* If this member is true, the call also succeeds if the source keeps changing. The copy then has every write that
     * a quorum had acknowledged before the call, but a counter that changes at the end can have a wrong value. */
    bool may_be_unverified;
} cake_copy_options_t;

/* This macro initializes a cake_copy_options_t. */
#define CAKE_COPY_OPTIONS_INIT CAKE_SIZED(cake_copy_options_t)

/* Copies a keyspace into a new or empty sharded keyspace, with its counters, collections, TTLs and timestamps. The
 * target rejects all requests until the copy has finished. After an error, repeat the call.
 *
 * Clients may keep writing to the source, and the copy applies their changes. At the end, the call verifies that both
 * keyspaces are equal. The source must be idle then, which idle_ms ensures.
 *
 * If both names are equal, the call moves the documents that this node stored before it knew that the keyspace is
 * sharded. The keyspace keeps serving.
 *
 * Returns 0, CAKE_ENOTFOUND if the source is empty, CAKE_ECONFLICT if the copy cannot be verified or the target has
 * documents, or an error of cake_shard_load or cake_cluster_operate. */
CAKE_API int cake_keyspace_copy(cake_node_t *node, const cake_copy_options_t *options, cake_cluster_outcome_t *outcome);

#ifdef __cplusplus
}
#endif
#endif
