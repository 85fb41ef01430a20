/* needs.h describes the nodes that a request depends on. Only a fault of those nodes, or of a link between them, can
 * excuse an error of the request (waivers.h). In a set of nodes, bit i stands for the ID i + 1. */
#ifndef CAKE_SIM_NEEDS_H
#define CAKE_SIM_NEEDS_H

#include "sim/sim.h"

#define CAKE__ANY_KEY UINT32_MAX

struct cake__observed_group;

static inline uint64_t cake__node_bit(uint16_t id)
{
    return UINT64_C(1) << (id - 1);
}

typedef struct cake__needs {
    const cake__trial_node_t *node; /* The client has sent the request to this node. */
    const cake__host_t *client;     /* The pointer is NULL if the client runs in the node, which may call itself. */
    uint64_t sent_ns;
    uint64_t essential; /* The request needs each of these nodes, in addition to its own node. */
    uint64_t replicas;  /* The request needs all but `tolerated` of these nodes. */
    unsigned tolerated;
    bool uses_registers;
} cake__needs_t;

/* A role, such as that of a leader, passes from node to node. A request may need any node that has recently had it. */
typedef struct cake__role {
    uint64_t nodes;
    uint64_t until_ns[CAKE__TRIAL_NODES_MAX]; /* Each of the other nodes has had the role until this time, or never. */
} cake__role_t;

void cake__role_assign(cake__role_t *role, uint64_t nodes, uint64_t now_ns);

/* Returns the time that the cluster may need to resume its work after a fault has ended. */
uint64_t cake__resumption_ns(const cake__trial_t *trial);

/* Records which nodes are joining, when a request to the store begins. They may have joined before it fails. */
void cake__needs_observe(const cake__trial_t *trial);

cake__needs_t cake__needs_of_node(const cake__trial_node_t *node, uint64_t sent_ns);
cake__needs_t cake__needs_of_call(const cake__trial_node_t *node, uint64_t sent_ns, uint16_t callee);
/* In a run with shards, `keyspace` is the number of a cake__observed_space_t, and `key` may be CAKE__ANY_KEY. */
cake__needs_t cake__needs_of_store(const cake__trial_node_t *node, uint64_t sent_ns, uint32_t keyspace, uint32_t key,
                                   cake_consistency_t level);
cake__needs_t cake__needs_of_registers(const cake__trial_node_t *node, uint64_t sent_ns);
/* If `group` is NULL, the request needs all groups. A request to a sharded database needs all nodes, because
 * it may wait for the locks of a transaction that any node coordinates. */
cake__needs_t cake__needs_of_groups(const cake__trial_node_t *node, uint64_t sent_ns,
                                    const struct cake__observed_group *group);

#endif
