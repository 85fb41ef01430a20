/* The cluster layer presents the store, the registers and the groups as one cluster. No program opens it:
 * each call finds the parts that are open on the node.
 *
 *   health/          the signals and the findings of a node
 *   operations/      wait, forget, replicas, recover, and creating and copying keyspaces
 *   backup/          cake_backup and cake_restore
 *
 * config_replica.h replicates the users and the settings, and for_server.h offers the settings to the server.
 * settings_request.h lets a server change a setting. The other files in this folder serve the three modules:
 *
 *   parts.c          finds the open parts                 shard_status.h   the state of the store's shards
 *   quorum_scan.c    scans that read a quorum             shard_port.h     the shards of the Redis port
 *   transfer.h       moves records out of or into shards  group_list.h     what is known about each group */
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
