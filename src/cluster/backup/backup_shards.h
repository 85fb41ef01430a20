/* backup_shards.h copies the group of the consistent databases and all its shards at one point in time. */
#ifndef CAKE_CLUSTER_BACKUP_BACKUP_SHARDS_H
#define CAKE_CLUSTER_BACKUP_BACKUP_SHARDS_H

#include <datacake/cluster.h>

#include "group/remote/export.h"

/* The caller holds the node, and the call blocks. Returns 0, or an error of cake_backup with a message in *outcome. */
int cake__back_up_shards(cake_node_t *node, const cake_groups_operation_t *cancellation, cake__snapshot_disk_t *disk,
                         cake_cluster_outcome_t *outcome);

#endif
