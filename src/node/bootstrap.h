/* bootstrap.h has the one rule by which empty nodes create a cluster. The store (store/replicas/join.c) and the
 * registers (register/forming.c) both apply it, and groups need the registers.
 *
 * Nodes that have lost their disks look exactly like a new cluster until a survivor contacts them. Empty nodes
 * therefore create a cluster only if all of these conditions hold:
 *
 *   1. The option bootstrap_expect does not forbid it.
 *   2. Every seed is a live member, and no known member or replica is down.
 *   3. At least bootstrap_expect nodes are empty.
 *   4. The members have not changed for CAKE__BOOTSTRAP_QUIET_MS.
 *
 * A survivor contacts a missing replica or seed every 300 ms (gossip/seek.c), and pings a member that it still
 * considers alive every second. A reachable survivor therefore becomes a member within that period, and the layers
 * then find its data.
 *
 * No survivor can contact a node whose port the operating system has just chosen. If such a node has no seeds and has
 * met no member, it is *isolated*, and a layer that keeps its data in memory skips the quiet period. */
#ifndef CAKE_NODE_BOOTSTRAP_H
#define CAKE_NODE_BOOTSTRAP_H

#include <datacake/node.h>

#define CAKE__BOOTSTRAP_QUIET_MS 1100u /* The period outlasts the ping period of one second with its jitter. */
#define CAKE__BOOTSTRAP_POLL_MS  200u
#define CAKE__BOOTSTRAP_TEXT_MAX 256u

/* The first condition that does not hold. The first four causes last until an operator acts or another node starts. */
typedef enum cake__bootstrap_cause {
    CAKE__BOOTSTRAP_FORBIDDEN,
    CAKE__BOOTSTRAP_SEED_MISSING,
    CAKE__BOOTSTRAP_NODE_DOWN,
    CAKE__BOOTSTRAP_TOO_FEW,
    CAKE__BOOTSTRAP_LISTENING, /* Only the quiet period remains. */
    CAKE__BOOTSTRAP_PERMITTED,
} cake__bootstrap_cause_t;

/* A layer reports what it knows about the other nodes. */
typedef struct cake__bootstrap_view {
    uint16_t down_id;     /* A node that may have data is down. 0 means that no such node is known. */
    uint64_t empty_count; /* The number of live nodes on which the layer is open and empty, including this node. */
    uint64_t quiet_ms;    /* The layer requires this quiet period. */
    bool is_restored;     /* The nodes continue a cluster from copies, so bootstrap_expect does not apply. */
} cake__bootstrap_view_t;

typedef struct cake__bootstrap_status {
    cake__bootstrap_cause_t cause;
    const char *seed; /* The missing seed, which is valid as long as the node. */
    uint16_t down_id;
    uint64_t empty_count, expected_count;
    uint64_t left_ms; /* The rest of the quiet period. */
} cake__bootstrap_status_t;

typedef struct cake__bootstrap {
    uint64_t expect;     /* bootstrap_expect of the node's configuration */
    uint64_t quiet_ns;   /* The node has listened for this long since the members last changed. */
    uint64_t polled_ns;  /* quiet_ns covers the time until then. */
    bool is_address_new; /* The operating system has chosen the public port in this run. */
} cake__bootstrap_t;

/* All functions run on the loop thread. */

/* Applies the rule. A paused node has not listened to anybody, so the quiet period advances only while a layer calls
 * this function as often as cake__bootstrap_poll_ms says. */
cake__bootstrap_status_t cake__bootstrap_poll(cake_node_t *node, const cake__bootstrap_view_t *view);
uint64_t cake__bootstrap_poll_ms(const cake__bootstrap_status_t *status);
/* Returns whether the node is isolated, so that the quiet period cannot reveal an existing cluster. */
bool cake__bootstrap_is_isolated(const cake_node_t *node);
/* Restarts the quiet period, because a member has joined, restarted or changed its status. */
void cake__bootstrap_restart(cake_node_t *node);

/* Writes what the node waits for and what an operator can do, as the continuation of "is waiting for ". */
void cake__bootstrap_explain(const cake__bootstrap_status_t *status, char out[CAKE__BOOTSTRAP_TEXT_MAX]);

/* Returns whether a seed has this address, and no seed is a live member other than this node (seeds.c). */
bool cake__node_depends_on_seed(const cake_node_t *node, const cake_addr_t *seed_addr);

/* Returns the smallest number of nodes, including this node, that would create a second cluster if they lost their
 * disks while all other nodes were unreachable. Returns CAKE_BOOTSTRAP_NEVER if this node never bootstraps. */
uint64_t cake__bootstrap_min_founders(const cake_node_t *node);

#endif
