/* probe.h: one round of questions to the other nodes.
 *
 * Gossip needs seconds to notice that a node has failed or lost its disk. A reply to a call that began with the probe
 * proves that the node was still up afterward. The probe sends a pulse of the store, a read of the registers, and an
 * inspection of the groups, which version 0.3.0 serves too. A node with shard services also calls those services.
 *
 * All functions run on the event loop thread. */
#ifndef CAKE_CLUSTER_HEALTH_PROBE_H
#define CAKE_CLUSTER_HEALTH_PROBE_H

#include "cluster/cluster.h"
#include "raft/config.h"

typedef struct cake__health_probe cake__health_probe_t;

typedef enum cake__probe_purpose {
    CAKE__PROBE_EXPECTATIONS, /* The probe asks which groups wait for a replica of this node. */
    CAKE__PROBE_VOTERS,       /* The probe asks whether the other voters could continue without this node. */
} cake__probe_purpose_t;

typedef enum cake__inspection_outcome {
    CAKE__INSPECTION_MISSING,
    CAKE__INSPECTION_RECEIVED,
    CAKE__INSPECTION_NO_GROUPS,
} cake__inspection_outcome_t;

typedef struct cake__probe_peer {
    cake__health_probe_t *probe;
    uint16_t node_id;
    bool is_pulsed;
    uint64_t pulse_serial; /* The store had sent this many pulses to the peer when the probe began. */
    uint64_t vote_storage; /* The registers are asked as the voter with this storage ID. */
    bool has_voted;
    cake__inspection_outcome_t inspection;
} cake__probe_peer_t;

/* This struct sums up the replies about one local replica. The sets refer to the configuration at config_index. */
typedef struct cake__probe_group {
    uint64_t config_index;
    /* A voter counts once it has applied this index. The following probes keep the target for a few seconds, because a
     * follower under load is always a little behind. */
    uint64_t target;
    uint64_t target_ns;
    cake__raft_set_t confirmed;
    cake__raft_set_t reached[CAKE__RAFT_MEMBERS_MAX]; /* Each confirmed member reaches these members. */
} cake__probe_group_t;

struct cake__health_probe {
    cake_node_t *node;
    cake__probe_purpose_t purpose;
    uint64_t started_ns;
    size_t call_count; /* A released probe is freed after its last call. */
    bool is_released;
    cake__map_t groups;                            /* Group ID -> cake__probe_group_t */
    char expecting_group[CAKE_GROUP_NAME_MAX + 1]; /* This group waits for this node, unless the name is empty. */
    char stuck_group[CAKE_GROUP_NAME_MAX + 1];     /* This group lists this node too, but has no majority. */
    unsigned unconfirmed_services; /* Other nodes have not answered for the states of this many shard services. */
    char service_cause[400];       /* This probe or the previous one has failed for this reason. It may be empty. */
    size_t peer_count;
    cake__probe_peer_t peers[]; /* The peers are the other members that were live when the probe began. */
};

/* Releases the previous probe, which may be NULL, and starts the next one. Returns NULL if there is no memory. */
cake__health_probe_t *cake__health_probe_start(cake_node_t *node, cake__probe_purpose_t purpose,
                                               cake__health_probe_t *previous);
/* probe may be NULL. */
void cake__health_probe_release(cake__health_probe_t *probe);
/* Returns whether the probe has its replies or has timed out, and whether the pause before the next probe is over. */
bool cake__health_probe_is_spent(const cake__health_probe_t *probe);
/* Returns NULL if probe is NULL or has not asked the node. */
const cake__probe_peer_t *cake__health_probe_find(const cake__health_probe_t *probe, uint16_t node_id);

#endif
