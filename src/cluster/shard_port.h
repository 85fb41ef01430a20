/* shard_port.h connects the sharded Redis databases to the recovery and to the health of their node. The Redis port is
 * a higher layer, so it attaches a table of functions. All functions run on the event loop thread. */
#ifndef CAKE_CLUSTER_SHARD_PORT_H
#define CAKE_CLUSTER_SHARD_PORT_H

#include "cluster/cluster.h"

struct cake__assessment;
struct cake__operation;

typedef struct cake__shard_damage {
    uint16_t silent;          /* This live node has not reported its shards, unless it is 0. */
    unsigned without_replica; /* This many shards own buckets, but have no replica on a live node. */
    unsigned to_repair;       /* This many other shards have lost or disputed buckets. */
    unsigned unresponsive;    /* This many shards have a leader, but have not said whether they have lost buckets. */
} cake__shard_damage_t;

typedef struct cake__shard_port_ops {
    /* Returns whether a survey that began at or after this time is complete, and otherwise starts or continues one. The
     * next three functions use the latest survey. */
    bool (*survey)(void *arg, uint64_t since_ns);
    cake__shard_damage_t (*assess)(void *arg);
    /* Adds the lines that say what a recovery would do. */
    void (*describe)(void *arg, struct cake__operation *operation);
    /* Starts the missing repairs, which an operator has confirmed. Returns true if none is left. */
    bool (*repair)(void *arg, struct cake__operation *operation);
    void (*check)(void *arg, struct cake__assessment *assessment);
} cake__shard_port_ops_t;

typedef struct cake__shard_port {
    const cake__shard_port_ops_t *ops; /* This is NULL unless the node has a Redis port that expects shards. */
    void *arg;
} cake__shard_port_t;

/* Replaces the port of the node. Returns 0, CAKE_ENOMEM or CAKE_ECLOSED. A port without functions never fails. */
int cake__shard_port_set(cake_node_t *node, cake__shard_port_t port);
cake__shard_port_t cake__shard_port(cake_node_t *node);

#endif
