/* cluster.h: the *Cluster port*, on which clients of Redis Cluster use database 0.
 *
 *      cluster_map.c       which node serves which slots       cluster_command.c   CLUSTER and ASKING
 *      cluster_routing.c   MOVED, CLUSTERDOWN, and the commands that clients send to every node
 *      cluster_replicas.c  the replicas of a sharded database  cluster_stats.c     CLUSTER SLOT-STATS
 *
 * Every node can forward every command, so the *map* only saves clients a hop. A node builds its map from the leaders
 * that it knows, and from the addresses that the other nodes publish by gossip. A bucket keeps its last leader during
 * an election. If that leader is dead or has no Cluster port, the bucket belongs to the first node with such a port.
 *
 * All nodes appear as primaries, unless one node has all slots. The other nodes then appear as its replicas, because
 * some clients forget the nodes that CLUSTER SLOTS omits, and could not find the next leader. The clients that
 * accept two roles for one node also see the other members of a primary's shards as its replicas.
 *
 * A node whose Cluster port is down stays in the map as a *failed* node, which is a replica. It leaves the map when an
 * operator removes it, when it restarts without the port, or when gossip no longer remembers it.
 *
 * The map belongs to the event loop. */
#ifndef CAKE_RESP_SERVER_CLUSTER_CLUSTER_H
#define CAKE_RESP_SERVER_CLUSTER_CLUSTER_H

#include <datacake/group.h>

#include "resp/commands/slots.h"
#include "resp/server/client.h"

#define CAKE__CLUSTER_HOST_MAX 256u /* The size includes the zero byte. */

typedef struct cake__cluster_node {
    uint16_t id;
    uint16_t port;
    uint64_t generation; /* The address was published by this run of the node. */
    bool is_suspect;
    bool has_failed;
    char host[CAKE__CLUSTER_HOST_MAX]; /* An IPv6 address has no brackets. */
    uint8_t member_count;
    uint16_t members[CAKE_GROUP_REPLICAS_MAX]; /* These nodes are up, and replicate all slots of this node. */
} cake__cluster_node_t;

typedef struct cake__cluster_bucket {
    uint64_t stable_ns; /* Clients may be redirected from this time on, which is CAKE_NEVER during an election. */
    uint16_t leader;    /* This node has led the bucket last. The ID is 0 before the first leader. */
    uint16_t owner;     /* The map assigns the bucket to the node with this index. */
} cake__cluster_bucket_t;

typedef struct cake__cluster_map {
    cake__cluster_node_t self;
    cake__cluster_node_t *nodes; /* The live nodes precede the failed nodes. Each part is in the order of the IDs. */
    size_t node_count;           /* The count covers the live nodes, which include this node. */
    size_t known_count;          /* The count covers the live and the failed nodes. */
    bool are_nodes_stale;
    cake__cluster_bucket_t *buckets;        /* The pointer is NULL if this node has no Cluster port. */
    const cake__cluster_node_t *sole_owner; /* The pointer is NULL unless one node has all slots. */
    cake__bucket_set_t own_buckets;         /* A replica has the buckets of its primary. */
    uint64_t epoch;                         /* The number grows whenever own_buckets changes. */
    uint64_t refreshed_ns;
    cake_watch_t *watch;
    cake_timer_t timer;
} cake__cluster_map_t;

static inline const cake__cluster_node_t *cake__cluster_owner(const cake__cluster_map_t *map, unsigned bucket)
{
    return &map->nodes[map->buckets[bucket].owner];
}

/* ---- cluster_map.c ----------------------------------------------------------------------------------------------- */

/* Checks the options. Returns 0, CAKE_EINVAL or CAKE_ENOMEM. */
int cake__cluster_map_init(struct cake__resp_server *server, const cake_redis_options_t *options);
/* Publishes the address of the open listener. Call cake__cluster_map_stop even after an error. */
int cake__cluster_map_start(struct cake__resp_server *server);
void cake__cluster_map_stop(struct cake__resp_server *server);
void cake__cluster_map_free(struct cake__resp_server *server);
/* Brings the map up to date. A timer also calls this function. */
void cake__cluster_map_refresh(struct cake__resp_server *server);
/* Returns the node to which a client has to send its commands on this slot, or NULL if this node forwards them. */
const cake__cluster_node_t *cake__cluster_redirection(const struct cake__resp_server *server, unsigned slot);
/* Implements the member of cake__host_t that has this name. */
bool cake__cluster_is_mapped_elsewhere(cake__resp_context_t *context, uint16_t leader);

/* ---- cluster_replicas.c ------------------------------------------------------------------------------------------ */

/* Returns whether the client reads from replicas, and works if a node is both a primary and a replica. */
bool cake__cluster_accepts_two_roles(const cake__resp_client_t *client);
/* Fills in the members of all nodes. They are valid until the next refresh of the map. */
void cake__cluster_find_members(struct cake__resp_server *server);
bool cake__cluster_is_member(const cake__cluster_node_t *node, const cake__cluster_node_t *primary);

/* ---- cluster_stats.c --------------------------------------------------------------------------------------------- */

/* Runs SLOT-STATS on a leader. Only cake__cluster_finish_slot_stats understands the reply. */
void cake__cluster_run_slot_stats(cake__resp_call_t *call);
/* Replaces the merged replies of the leaders, which start at reply_start, with the reply for the client. */
void cake__cluster_finish_slot_stats(cake__resp_call_t *call, size_t reply_start);

/* ---- cluster_routing.c. The dispatcher calls the first three functions in this order. ---------------------------- */

/* Replaces the parsed command if the Cluster port gives it another meaning. A command that the user may not run stays
 * as the client sent it, so that the checks deny it. has_started says that the command has already passed them. */
void cake__cluster_rewrite(cake__session_t *session, bool has_started);
/* Sees a command that has passed all checks, like `intercept` of cake__mode_t. */
cake__outcome_t cake__cluster_intercept(cake__resp_call_t *call);
/* Replaces a reply that Cluster clients would misunderstand. */
void cake__cluster_translate(cake__resp_call_t *call, size_t reply_start);
/* The next two functions implement the members of cake__host_t that have these names. */
bool cake__cluster_may_bypass_port(const cake__session_t *session, const cake__command_t *command, cake_slice_t bytes);
bool cake__cluster_is_bucket_mapped_here(const cake__session_t *session, unsigned bucket);

#endif
