/* ring.h gives the planner of shards its view of the nodes: which nodes can host a shard, and how to spread replicas
 * over data centers and machines. All functions run on the event loop thread. */
#ifndef CAKE_GROUP_PLACEMENT_RING_H
#define CAKE_GROUP_PLACEMENT_RING_H

#include <datacake/group.h>

/* A majority of this many voters survives the failure of one voter. */
#define CAKE__REDUNDANT_VOTERS 3u

typedef enum cake__host_state {
    CAKE__HOST_READY, /* The node can host a replica, and has been up for 5 seconds or is the local node. */
    CAKE__HOST_NEW,   /* The node can host a replica, but has just started. */
    CAKE__HOST_AWAY,  /* The node is unfit, is starting, or has been down for less than replace_after_ms. */
    CAKE__HOST_GONE,  /* The node has been down for longer, is draining or removed, or lacks the kind. */
} cake__host_state_t;

cake__host_state_t cake__groups_host_state(const cake_groups_t *groups, uint16_t node_id, const char *kind);

/* intents.c: Returns the replica count of the consistent databases, which `datacake replicas` changes. The result is 0
 * while this node does not know the count. */
unsigned cake__groups_wanted_replicas(const cake_groups_t *groups);

/* intents.c: Returns whether an operator has stopped the moves that only improve the placement of data. */
bool cake__groups_are_paused(const cake_groups_t *groups);

/* Orders distinct node IDs into a ring that alternates data centers and machines. A new node with the highest ID leaves
 * the order of the other nodes unchanged. Returns the count, or 0 if there is no memory. */
size_t cake__groups_ring(const cake_groups_t *groups, uint16_t *node_ids, size_t count);
/* Chooses the members of the shard that ring[position] leads, and stores that node first. The followers are the next
 * nodes of the ring that are on other machines and in other data centers, where possible. A node that already follows
 * its share of the earlier positions comes last. Returns the number of members, or 0 if there is no memory. */
size_t cake__groups_choose_members(const cake_groups_t *groups, const uint16_t *ring, size_t count, size_t position,
                                   unsigned replicas, uint16_t *out);

#endif
