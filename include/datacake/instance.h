/* datacake/instance.h opens a node together with its data directory, its store, its registers and its groups. It also
 * changes the settings of the cluster, and backs up and restores the cluster. The server, the Python package and these
 * functions use the same data directories, settings and backups. Link with datacake-instance.
 *
 * All functions block, and must not be called on an event loop thread. Each outcome may be NULL. After an error, its
 * message says what has failed. */
#ifndef DATACAKE_INSTANCE_H
#define DATACAKE_INSTANCE_H

#include <datacake/cluster.h>
#include <datacake/group.h>
#include <datacake/node.h>
#include <datacake/registers.h>
#include <datacake/store.h>

#ifdef __cplusplus
extern "C" {
#endif

/* An instance is a running node with its parts. The library allocates this struct, and the program only reads it. */
typedef struct cake_instance {
    cake_node_t *node;
    cake_store_t *store;
    cake_registers_t *registers;
    /* This member is NULL unless the options have asked for groups. */
    cake_groups_t *groups;
} cake_instance_t;

/* This struct describes an instance. Initialize it with CAKE_INSTANCE_OPTIONS_INIT. */
typedef struct cake_instance_options {
    /* CAKE_INSTANCE_OPTIONS_INIT sets this member to the size of the struct. */
    size_t size;
    /* This is the data directory, which is created if necessary. Default: all data is kept in memory. */
    const char *path;
    /* The store and the registers use this backend in the directory: "sqlite" or "lmdb". Default: "sqlite". */
    const char *storage;
    /* This configuration is required. The data directory provides its generation, and the backends use its log. */
    const cake_node_config_t *node;
    /* These options may be NULL. The instance sets the members `store` and `place` of the registers' options. */
    const cake_store_options_t *store;
    const cake_registers_options_t *registers;
    /* The instance sets the members `registers`, `wal`, `snapshots` and `place` of these options. Their diverged_dir
     * defaults to a subdirectory of the data directory. Default: the node has no groups. */
    const cake_groups_options_t *groups;
    /* Bit N says that the program serves Redis database N as a consistent database. The data directory and its backups
     * record these databases, so that the server does not open them in another mode. If the keyspace redis-N has keys
     * of another mode on this node, database N is not recorded, and the node logs a warning. */
    uint32_t consistent_dbs;
    /* If this callback is set, it opens a custom backend for the store on the calling thread, and returns 0 or an
     * error. The instance closes that backend. The registers then use SQLite in the data directory, and the member
     * `storage` must be NULL. The directory does not open without the callback. At the first start in the directory of
     * a restore with "sqlite", the backend must be empty, and receives the restored store. */
    int (*open_store)(cake_storage_t **storage, void *arg);
    /* This pointer is passed to open_store and prepare. */
    void *arg;
    /* If this member is true, the files of the store and the registers never return disk space. Default: false. */
    bool never_shrinks;
    /* If this member is true, the store and the registers neither write nor verify checksums. Default: false. */
    bool omits_checksums;
    /* This optional callback runs on the calling thread, after all parts have opened and before the node serves its
     * peers. A program adds its services here, and must not wait for the cluster. An error ends the start. */
    int (*prepare)(cake_instance_t *instance, void *arg);
    /* These options open the operator's endpoint (datacake/http.h). Default: the instance has no endpoint. */
    const struct cake_http_options *http;
} cake_instance_options_t;

/* This macro initializes a cake_instance_options_t. */
#define CAKE_INSTANCE_OPTIONS_INIT CAKE_SIZED(cake_instance_options_t)

/* Starts a node and opens its parts, without waiting for other nodes. In a copy of a data directory, the registers and
 * the groups do not vote until the cluster has admitted them again. After an error, *instance is NULL. The
 * message for a bad setting names the member and its value.
 *
 * Returns 0, an error of cake_node_start, of a backend or of a part, or one of these errors:
 *
 * - CAKE_EBUSY: Another node is using the directory.
 * - CAKE_ECONFLICT: The directory belongs to another node ID, cluster or backend, or is a backup, or has an unfinished
 *   restore. */
CAKE_API int cake_instance_open(const cake_instance_options_t *options, cake_instance_t **instance,
                                cake_cluster_outcome_t *outcome);

/* Works like cake_node_stop, and then releases the directory and frees the instance, which may be NULL. No other call
 * on the instance may be running. After an error, the instance is still open. */
CAKE_API int cake_instance_close(cake_instance_t *instance);

/* This struct describes a cluster setting. The names and the values are those of `datacake config`. */
typedef struct cake_setting {
    const char *name;
    const char *value;
    /* This member is true if the cluster stores the value. Otherwise, the value comes from this node's options. */
    bool is_stored;
} cake_setting_t;

/* A function of this type runs on the calling thread. *setting is valid only until the function returns. */
typedef void (*cake_setting_fn)(const cake_setting_t *setting, void *arg);

/* Calls fn for each setting that applies to this node, and for each value that the cluster stores for its servers,
 * except passwords. The call needs no majority. The node's Redis port must not close during this call or the next one.
 *
 * Returns 0, CAKE_EINVAL, CAKE_ENOMEM or CAKE_ECLOSED. */
CAKE_API int cake_instance_list_settings(cake_instance_t *instance, cake_setting_fn fn, void *arg);

/* Stores the value of a setting in the cluster, and waits until all live servers and instances have applied it. A
 * stored value overrides the options of every node. If value is NULL, the call deletes the stored value.
 *
 * Returns 0 or one of these errors. Nothing has changed, unless the message says so.
 *
 * - CAKE_EINVAL or CAKE_ETOOBIG: The value is invalid, or a node could not honor it.
 * - CAKE_ENOTFOUND: The setting does not exist, or it applies only to servers and no server is up.
 * - CAKE_ECONFLICT: Another client has changed the setting concurrently, or the state of the cluster forbids the value.
 * - CAKE_ENOTENOUGHNODES: A majority of the voters is not reachable.
 * - CAKE_EVERSION: A member runs version 0.4.0 or older.
 * - CAKE_EUNCERTAIN: The change may or may not take effect. Repeat the call.
 * - CAKE_EUNAVAILABLE: The servers are stopping. Repeat the call.
 * - CAKE_EBUSY, CAKE_ETIMEDOUT, CAKE_ENOMEM or CAKE_ECLOSED. */
CAKE_API int cake_instance_set_setting(cake_instance_t *instance, const char *name, const char *value,
                                       cake_cluster_outcome_t *outcome);

/* This struct describes one backup or restore. Initialize it with CAKE_INSTANCE_JOB_INIT. */
typedef struct cake_instance_job {
    /* CAKE_INSTANCE_JOB_INIT sets this member to the size of the struct. */
    size_t size;
    /* This is the directory of the backup. It is required. */
    const char *backup;
    /* The calling thread passes a description of each step to this optional callback. */
    void (*on_progress)(const char *message, void *arg);
    /* If this optional callback returns true, the job ends with CAKE_ECANCELED. The callback runs on the calling thread
     * and on the event loop thread, and must not block. The job does not call it while a backend copies or checks one
     * database, which takes longer with more data. */
    bool (*is_canceled)(void *arg);
    /* This pointer is passed to both callbacks. */
    void *arg;
    /* The job sets these members to the settings of the node that has made the backup. */
    uint16_t node_id;
    char cluster_id[256];
    char storage[32];
    /* A backup and a restore set this text to the warnings of a partial backup. Each line names something that the
     * backup may lack. */
    char warnings[1024];
} cake_instance_job_t;

/* This macro initializes a cake_instance_job_t. */
#define CAKE_INSTANCE_JOB_INIT CAKE_SIZED(cake_instance_job_t)

/* Backs up the cluster as cake_backup does, checks the copy, and adds checksums. The directory job->backup must be
 * empty or not exist, and its parent must exist. An error leaves nothing behind. After a crash, repeat the call.
 *
 * If the cluster has a group that no live node runs, the backup is partial, and job->warnings says so. The backup has
 * the rows of a custom backend in SQLite, so job->storage is then "sqlite".
 *
 * Returns 0, an error of cake_backup, or one of these errors:
 *
 * - CAKE_ENOTENOUGHNODES: The cluster has consistent Redis databases that no live node runs.
 * - CAKE_EINVAL: The instance has no data directory, or the two directories overlap.
 * - CAKE_ECONFLICT: The directory is not empty.
 * - CAKE_ENOTFOUND: Its parent does not exist.
 * - CAKE_EBUSY: Another job is writing to it or copying the custom backend, or the store has outrun that copy. */
CAKE_API int cake_instance_backup(cake_instance_t *instance, cake_instance_job_t *job, cake_cluster_outcome_t *outcome);

/* Verifies a backup, and creates the data directory `path` of a new cluster with one node, as cake_restore does. Open
 * that directory with the settings that the job receives. Empty nodes can then join the cluster. The rules and errors
 * of the directory are those of cake_instance_backup.
 *
 * Returns 0, an error of cake_restore, or one of these errors:
 *
 * - CAKE_ENOTFOUND: job->backup is not a finished backup with checksums.
 * - CAKE_ECORRUPT, CAKE_EIO or CAKE_ENOSPC: The backup is damaged, or a disk has failed or is full. */
CAKE_API int cake_instance_restore(const char *path, cake_instance_job_t *job, cake_cluster_outcome_t *outcome);

/* Loads the sharded keyspaces of a backup into the cluster that was restored from that backup. Start all nodes first.
 * The call does nothing if the cluster and the backup have no sharded keyspaces. After an error, repeat the call.
 *
 * Returns 0, or an error of cake_instance_restore or of cake_shard_load. */
CAKE_API int cake_instance_restore_shards(cake_instance_t *instance, cake_instance_job_t *job,
                                          cake_cluster_outcome_t *outcome);

#ifdef __cplusplus
}
#endif
#endif
