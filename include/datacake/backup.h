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
#define CAKE_BACKUP_STORE     1u /* The documents go to dir/store. */
#define CAKE_BACKUP_REGISTERS 2u /* The registers and locks go to dir/registers. */
#define CAKE_BACKUP_GROUPS    4u /* The groups go to dir/wal and dir/snapshots. */

/* This struct describes a backup. Initialize it with CAKE_BACKUP_OPTIONS_INIT. */
typedef struct cake_backup_options {
    /* CAKE_BACKUP_OPTIONS_INIT sets this member to the size of the struct. */
    size_t size;
    /* The backup goes to this new directory. The path has at most 4,096 bytes. It is required. */
    const char *dir;
    /* This callback creates a storage backend with one lane in the directory `path`, as cake_sqlite_open does. It runs
     * on the calling thread. It is required for the registers and the groups. The store uses its own backend. */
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
 * Sharded Redis databases are copied at one point in time. That requires a node that serves those databases, and pauses
 * their commands until the leaders of all shards have begun a snapshot.
 *
 * After an error, the directory is incomplete, and the caller removes it. outcome may be NULL.
 *
 * The call blocks. Returns 0, an error of a storage backend or of the callback, or one of these errors:
 *
 * - CAKE_ENOTENOUGHNODES: The registers or a group lack a majority, or a live node has not reported its groups for 30
 *   seconds. cake_groups_backup can still copy one node.
 * - CAKE_ECONFLICT: A group is split, or the directory already contains a backup.
 * - CAKE_EUNAVAILABLE: The store's backend does not support backups, or this node does not serve the sharded databases.
 * - CAKE_EVERSION: The leader of a group runs a version before 0.4.0.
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
 * cake_redis_check_backup.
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

#ifdef __cplusplus
}
#endif
#endif
