/* datacake/health.h declares the health of a node and its cluster: three signals, and the findings that explain them.
 * The result covers the store, the registers, the groups and the Redis port, as far as they are open on the node. */
#ifndef DATACAKE_HEALTH_H
#define DATACAKE_HEALTH_H

#include <datacake/group.h>

#ifdef __cplusplus
extern "C" {
#endif

/* These are the signals that a node gives. */
typedef enum cake_signal {
    /* The node is serving, accepts writes, and has caught up since its start. A node has caught up when it holds its
     * assigned data and votes, and no quorum counts its previous disk. */
    CAKE_SIGNAL_READY,
    /* The node can read its store and its Redis databases, and receives their notifications. */
    CAKE_SIGNAL_SERVING,
    /* Every quorum survives the loss of the node. */
    CAKE_SIGNAL_SAFE_TO_STOP
} cake_signal_t;

/* This is the number of signals. */
#define CAKE_SIGNAL_COUNT 3u

/* These are the severities of findings. */
typedef enum cake_severity {
    /* Requests fail now, or are about to fail. */
    CAKE_SEVERITY_CRITICAL,
    /* The cluster works, but needs attention. */
    CAKE_SEVERITY_WARNING,
    /* The configuration could be better. */
    CAKE_SEVERITY_ADVICE
} cake_severity_t;

/* This struct describes one problem. */
typedef struct cake_finding {
    /* This stable name identifies the kind of the problem, for example "no_quorum". */
    const char *code;
    /* This member says how urgent the problem is. */
    cake_severity_t severity;
    /* These sentences say what is wrong. */
    const char *cause;
    /* These sentences say what the operator should do. */
    const char *remedy;
    /* This is the name of the affected group, or NULL. */
    const char *group;
    /* This array has the IDs of the node_count nodes that need attention, in ascending order. */
    const uint16_t *nodes;
    /* This is the number of entries in nodes, at most 64. */
    size_t node_count;
    /* This member is true if the problem is the node's own. Otherwise, other nodes may report the same problem. */
    bool is_local;
} cake_finding_t;

/* A function of this type receives a finding. It runs on the event loop thread and must not block. *finding is valid
 * only until the function returns. */
typedef void (*cake_finding_fn)(const cake_finding_t *finding, void *arg);

/* This struct says whether a node gives a signal. */
typedef struct cake_signal_state {
    /* This is 0 if the node gives the signal, or an error code. */
    int err;
    /* If err is not 0, this text says why, and what to do. Otherwise it is empty. */
    char why[508];
} cake_signal_state_t;

/* This struct describes a set of nodes of which a majority must be up. */
typedef struct cake_quorum {
    /* These members count the nodes that vote, and those of them that are up. */
    uint32_t voters, up;
    /* This many more voters can fail. The number is also 0 if the majority is already lost. */
    uint32_t failure_tolerance;
} cake_quorum_t;

/* This struct holds the health of a node. Initialize it with CAKE_HEALTH_INIT. */
typedef struct cake_health {
    /* CAKE_HEALTH_INIT sets this member to the size of the struct. */
    size_t size;
    /* This array is indexed by cake_signal_t.
     *
     * A voter may have failed a moment ago, so a node is safe to stop only after the other voters have confirmed that
     * they are up. If only that confirmation is missing, the error is CAKE_EUNCERTAIN. The action CAKE_CLUSTER_WAIT of
     * cake_cluster_operate asks the voters. */
    cake_signal_state_t signals[CAKE_SIGNAL_COUNT];
    /* These are the quorums of the store and of the registers. They are zero if the part is not open. */
    cake_quorum_t store, registers;
    /* These members count the shards of all sharded keyspaces, and the shards of which this node is a replica. */
    uint32_t shards, local_shards;
    /* These members count the shards that this node sees in a state or a move (shards.h). */
    uint32_t unavailable_shards, under_replicated_shards, moving_shards;
} cake_health_t;

/* This macro initializes a cake_health_t. */
#define CAKE_HEALTH_INIT CAKE_SIZED(cake_health_t)

/* Fills in *out, and passes each finding to fn, causes before their consequences. fn may be NULL. Any thread may call
 * this function, including the event loop thread. The call does not wait for other nodes.
 *
 * A node with groups has to ask the other nodes which replicas they expect of it. The first call starts to ask, so the
 * node is ready in a later call at the earliest. To wait for a signal, call cake_cluster_operate.
 *
 * Returns 0, CAKE_EINVAL, CAKE_ENOMEM or CAKE_ECLOSED. After the last two errors, *out denies all signals. */
CAKE_API int cake_cluster_health(cake_node_t *node, cake_health_t *out, cake_finding_fn fn, void *arg);

/* Returns the quorum of a group, as one of its replicas sees it. */
CAKE_API cake_quorum_t cake_group_quorum(const cake_group_state_t *state);

#ifdef __cplusplus
}
#endif
#endif
