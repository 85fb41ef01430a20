/* restore.h declares the parts of a backup and a restore that data directories use too. The functions block, and no
 * node may have opened the storage backends that they receive. */
#ifndef CAKE_CLUSTER_BACKUP_RESTORE_H
#define CAKE_CLUSTER_BACKUP_RESTORE_H

#include <datacake/backup.h>

/* Works like cake_backup. Unless copy_store is NULL, it copies the store into a new directory in place of the function
 * `backup` of the store's backend, and receives options->arg. */
typedef int (*cake__copy_store_fn)(const char *path, void *arg);
CAKE_API int cake__backup_with(cake_node_t *node, const cake_backup_options_t *options, cake__copy_store_fn copy_store,
                               cake_cluster_outcome_t *outcome);

/* Works like cake_restore. `stream` is the ID of the backup's chunks, from cake_shard_check. The sharded keyspaces then
 * accept only those chunks. With the ID 0, they accept the chunks of any backup. */
CAKE_API int cake__restore(const cake_restore_options_t *options, uint64_t stream, cake_cluster_outcome_t *outcome);

/* A new cluster starts without the cluster record. This function reads the operators' choices from that record, and
 * leaves both results unchanged if the backend has none. Returns 0, CAKE_ECORRUPT or an error of the backend. */
CAKE_API int cake__read_stored_choices(cake_storage_t *registers, unsigned *voters, bool *is_paused);

typedef struct cake__copied_groups {
    /* The backend `wal` or `snapshots` is NULL if the backup lacks it. */
    cake_storage_t *registers, *wal, *snapshots;
    void (*on_omitted)(const char *name, void *arg);
    void *arg;
    /* cake__find_omitted_groups sets these members for the groups that the backup has. */
    uint64_t program_count;
    bool has_database;
} cake__copied_groups_t;

/* Calls on_omitted for each group that the registers of a backup name, but of which the backup has no replica. The
 * shards of the Redis databases are left to cake_redis_check_backup. Returns 0, or an error of
 * cake__registers_list_stored or of a backend. */
CAKE_API int cake__find_omitted_groups(cake__copied_groups_t *groups);

#endif
