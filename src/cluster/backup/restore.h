/* restore.h declares the parts of a restore that the backups of data directories use too. The functions block, and no
 * node may have opened the storage backends. */
#ifndef CAKE_CLUSTER_BACKUP_RESTORE_H
#define CAKE_CLUSTER_BACKUP_RESTORE_H

#include <datacake/backup.h>

/* Works like cake_restore. `stream` is the ID of the backup's chunks, from cake_shard_check. The sharded keyspaces then
 * accept only those chunks. With the ID 0, they accept the chunks of any backup. */
int cake__restore(const cake_restore_options_t *options, uint64_t stream, cake_cluster_outcome_t *outcome);

/* Calls on_group for each group that the registers of a backup name, but of which the backup has no snapshot. The
 * shards of the Redis databases are left to cake_redis_check_backup. `snapshots` is NULL if the backup has no groups.
 * Returns 0, or an error of cake__registers_list_stored or of a backend. */
int cake__find_omitted_groups(cake_storage_t *registers, cake_storage_t *snapshots,
                              void (*on_group)(const char *name, void *arg), void *arg);

/* Counts the snapshots of a backup that belong to the groups of programs. *are_alone says whether there are such
 * snapshots, but none of the consistent databases. Returns 0 or an error of the backend. */
int cake__count_program_groups(cake_storage_t *snapshots, uint64_t *count, bool *are_alone);

#endif
