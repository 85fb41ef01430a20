/* restore.h declares the parts of a restore that the backups of data directories use too. The functions block, and no
 * node may have opened the storage backends. */
#ifndef CAKE_CLUSTER_BACKUP_RESTORE_H
#define CAKE_CLUSTER_BACKUP_RESTORE_H

#include <datacake/backup.h>

/* Works like cake_restore. `stream` is the ID of the backup's chunks, from cake_shard_check. The sharded keyspaces then
 * accept only those chunks. With the ID 0, they accept the chunks of any backup. */
int cake__restore(const cake_restore_options_t *options, uint64_t stream, cake_cluster_outcome_t *outcome);

#endif
