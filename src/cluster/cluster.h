/* The cluster layer presents the store, the registers and the groups as one cluster. It has no protocol of its own,
 * and no program opens it: each call finds the parts that are open on the node.
 *
 *   parts.c      finds the open parts          operation.c  runs an operation step by step
 *   roll.c       lists the members of groups   intent.c     reads and writes the cluster record
 *   wait.c, forget.c, replicas.c, recover.c,   the steps of the actions
 *   create_keyspace.c
 *   backup.c, restore.c                        cake_backup and cake_restore
 *   backup_shards.c                            one point in time across the shards
 *   shard_status.c, shard_removal.c            the state of the store's shards, and what a removal does to them
 *   group_list.c                               what a backup or a recovery knows about each group */
#ifndef CAKE_CLUSTER_CLUSTER_H
#define CAKE_CLUSTER_CLUSTER_H

#include <datacake/cluster.h>
#include <datacake/group.h>

#include "node/node.h"

/* A part is NULL if it is not open, or is closing. */
typedef struct cake__cluster_parts {
    cake_store_t *store;
    cake_registers_t *registers;
    cake_groups_t *groups;
} cake__cluster_parts_t;

/* The caller runs on the event loop thread, and may use the parts until it returns to the event loop. */
cake__cluster_parts_t cake__cluster_parts(cake_node_t *node);
/* Returns whether a member has announced a part, or any other name. Any thread may call this function. */
bool cake__node_publishes(cake_node_t *node, uint16_t node_id, const char *name);

#endif
