/* placement.h declares the decisions of the planner: which nodes hold each shard, and when a move enters its next
 * phase. The functions are pure, and register/shard_planner.c supplies their input. */
#ifndef CAKE_STORE_PLACEMENT_H
#define CAKE_STORE_PLACEMENT_H

#include "store/sharding/headroom.h"

/* A node copies at most this many shards at once, which leaves sessions for its other keyspaces. */
#define CAKE__COPIES_PER_NODE 4u

/* The later intents are stronger. */
typedef enum cake__host_intent {
    CAKE__HOST_STAYS,
    CAKE__HOST_LEAVES,    /* The node drains or has been down for long, and its replicas move if other nodes exist. */
    CAKE__HOST_MAY_END,   /* The node leaves even if its shards then have fewer replicas. */
    CAKE__HOST_FORGOTTEN, /* The node is down and no longer a replica of the store, so nothing waits for its copies. */
    CAKE__HOST_REMOVED,   /* An operator has removed the node while it was down, so its copies are lost. */
} cake__host_intent_t;

typedef struct cake__shard_host {
    uint16_t node_id;
    uint32_t zone;
    cake__host_intent_t intent;
    const cake__node_report_t *report; /* The report is NULL if the node has not responded, or has not joined. */
    uint64_t silent_ms;                /* The node has been down for this long. */
    bool is_overdue;                   /* The node has been down for so long that its replicas are replaced. */

    /* The remaining members belong to placement.c. */
    double weight;
    unsigned load;       /* The node will hold this many shards of the keyspace that is being placed. */
    unsigned total_load; /* The node will hold this many shards of all keyspaces. */
    unsigned incoming;
    uint64_t promised_bytes; /* The running moves will bring this many more bytes to the node's disk. */
    bool lacks_room;         /* A shard lacks a replica, and would be copied to this node if it fitted there. */
} cake__shard_host_t;

typedef struct cake__placement {
    cake__store_plan_t *plan;  /* The caller has raised its version, which becomes the epoch of each changed layout. */
    cake__shard_host_t *hosts; /* Every member of a layout is among the hosts. */
    size_t host_count;
    bool is_balanced; /* An earlier round has found no move for balance with the same plan and hosts. */
    bool is_paused;   /* An operator has stopped the moves for balance. */
    /* This is the Unix time if the plan may record losses and lineages, and 0 while a node cannot read them. */
    uint64_t now_ms;
} cake__placement_t;

/* Gives the shards of the plan's last keyspace their first replicas. Returns false if too few nodes accept shards. */
bool cake__place_keyspace(const cake__placement_t *placement);

/* Gives replicas to the shards of a keyspace that have no members, even if there are fewer nodes than replicas. Returns
 * false while a node has an earlier copy, or no node accepts shards. */
bool cake__place_again(const cake__placement_t *placement, const cake__planned_keyspace_t *keyspace);

/* Returns whether every node that has reported knows the layouts of the keyspace, and has no copy of any shard. */
bool cake__keyspace_is_erased(const cake__placement_t *placement, const cake__planned_keyspace_t *keyspace);

/* Lets a lost shard continue, after an operator has accepted its loss. The shard continues from its voters or from
 * the copies that live nodes have, and otherwise starts a new lineage. Returns whether the layout has changed. */
bool cake__place_lost_shard(const cake__placement_t *placement, const cake__planned_keyspace_t *keyspace,
                            unsigned index);

/* Advances the running moves, and starts new ones. Returns whether a layout has changed. */
bool cake__place_shards(const cake__placement_t *placement);

/* The successor would take over a replica of the shard with this number. is_only means that no other node could. */
typedef void (*cake__successor_fn)(size_t number, uint16_t successor, bool is_only, void *arg);

/* Reports where the replicas of a node would go if that node left. The plan does not change. */
void cake__place_successors(const cake__placement_t *placement, uint16_t node_id, cake__successor_fn fn, void *arg);

#endif
