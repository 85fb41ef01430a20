/* port.h connects the Redis port to the health of its node. The port is a higher layer, so it passes its facts
 * down through a callback. All functions run on the event loop thread. */
#ifndef CAKE_CLUSTER_HEALTH_PORT_H
#define CAKE_CLUSTER_HEALTH_PORT_H

#include <datacake/health.h>

/* A *unit* is the home group or a shard of the consistent databases. The port serves while it hears any unit that has
 * keys. */
typedef struct cake__port_facts {
    uint64_t misconfigured_dbs; /* Bit N is set if database N has another mode on other nodes. */
    bool is_leaderless;         /* The node has heard no leader of a unit with keys for longer than an election. */
    bool misses_notifications;  /* The node hears such a leader, but the notifications of no such unit arrive. */
    bool lacks_home;            /* The node hears no leader of the home group. */
    bool has_shards;            /* A unit other than the home group has keys. */
    bool has_working_shard;     /* A shard with keys responds, and its voters' clocks are not known to disagree. */
    /* The databases in the next two masks reject all commands because of datacake convert. */
    uint32_t converting_dbs; /* The conversion is running, or has been interrupted. */
    uint32_t exported_dbs;   /* The keys have moved to another mode. */
    uint32_t loading_dbs;    /* These databases reject all commands until a restore has loaded their keys. */
    uint64_t sharded_bytes;  /* The shards other than the home group have this much data, without their replicas. */
    uint64_t memory_limit;   /* This is maxmemory. It is 0 if there is no limit, or if keys may be evicted. */
} cake__port_facts_t;

typedef cake__port_facts_t (*cake__port_facts_fn)(void *port);

/* Returns 0, CAKE_ENOMEM or CAKE_ECLOSED. */
int cake__health_attach_port(cake_node_t *node, cake__port_facts_fn fn, void *port);
/* The callback is not called afterward. The port does not have to be attached. */
void cake__health_detach_port(cake_node_t *node);

/* The facts are all zero if no port is attached. */
cake__port_facts_t cake__health_port_facts(cake_node_t *node);

/* Computes only the signal "serving", which calls the port's callback. The cost does not depend on the number of
 * the application's groups. */
cake_signal_state_t cake__health_serving(cake_node_t *node);

#endif
