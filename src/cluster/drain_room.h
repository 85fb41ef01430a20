/* drain_room.h estimates whether the other nodes have room for the groups of a node that is about to drain. A drain
 * cannot be canceled, and the groups replace a draining voter whatever that costs, so the estimate must come first.
 * The sharded keyspaces need none, because their planner cancels a move to a node that fills up (shard_removal.h). */
#ifndef CAKE_CLUSTER_DRAIN_ROOM_H
#define CAKE_CLUSTER_DRAIN_ROOM_H

#include "cluster/operation.h"

#define CAKE__RECEIVERS_MAX 256u /* The disks of further nodes are not checked. */

/* These nodes could receive replicas. A count of 0 starts a new estimate. */
typedef struct cake__drain_room {
    size_t count;
    struct cake__receiver {
        uint16_t node_id;
        uint64_t share_bytes;   /* The node receives this much if each group picks any possible node equally often. */
        uint64_t largest_bytes; /* This is the largest replica that the node could receive. */
    } receivers[CAKE__RECEIVERS_MAX];
} cake__drain_room_t;

/* Adds a replica of the operation's node. The registers must be open. */
void cake__drain_room_add(cake__drain_room_t *room, const cake__operation_t *operation,
                          const cake_group_state_t *replica);
/* Adds a line to the outcome for each of memory and disk that would not suffice. Returns whether there is such a
 * line. */
bool cake__drain_room_say_lack(const cake__drain_room_t *room, cake__operation_t *operation);

#endif
