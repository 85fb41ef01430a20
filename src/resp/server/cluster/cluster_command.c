/* cluster_command.c implements CLUSTER and ASKING. */
#include <stdio.h>

#include "group/peers.h"
#include "node/node.h"
#include "resp/commands/types/collections.h"
#include "resp/server/server.h"

#define DISABLED "ERR This instance has cluster support disabled"

/* A range has consecutive slots of one node. */
typedef struct {
    unsigned first;
    unsigned end; /* The range stops before this slot. A zeroed struct precedes the first range. */
    const cake__cluster_node_t *owner;
} slot_range_t;

typedef struct {
    char text[41];
} node_name_t;

static node_name_t name_of(const cake__cluster_node_t *node)
{
    node_name_t name;
    (void)snprintf(name.text, sizeof name.text, "%040u", node->id);
    return name;
}

/* No event reports that a failed node has been removed or forgotten, so the function lists the nodes again. */
static const cake__cluster_map_t *current_map(const cake__resp_call_t *call)
{
    cake__resp_server_t *server = cake__client_of(call)->server;
    server->cluster.are_nodes_stale |= server->cluster.known_count > server->cluster.node_count;
    cake__cluster_map_refresh(server);
    return &server->cluster;
}

/* Returns the node itself if it is a primary. A failed node is shown as a replica of the owner of slot 0, because
 * Lettuce sends commands such as KEYS to all primaries, including those that have failed. */
static const cake__cluster_node_t *primary_of(const cake__cluster_map_t *map, const cake__cluster_node_t *node)
{
    return map->sole_owner != NULL || node->has_failed ? cake__cluster_owner(map, 0) : node;
}

static bool is_replica(const cake__cluster_map_t *map, const cake__cluster_node_t *node)
{
    return primary_of(map, node) != node;
}

/* A view is the map as CLUSTER SLOTS, SHARDS and REPLICAS show it to one client. */
typedef struct {
    const cake__cluster_map_t *map;
    bool has_members;  /* The other members of a shard's Raft group are listed as replicas of its primary. */
    size_t node_count; /* The view has this many nodes of the map. */
} view_t;

static view_t current_view(const cake__resp_call_t *call)
{
    const cake__cluster_map_t *map = current_map(call);
    const view_t view = {map, cake__cluster_accepts_two_roles(cake__client_of(call)), map->known_count};
    if (view.has_members)
        cake__cluster_find_members(cake__client_of(call)->server);
    return view;
}

static bool is_replica_of(view_t view, const cake__cluster_node_t *node, const cake__cluster_node_t *primary)
{
    if (is_replica(view.map, node))
        return primary_of(view.map, node) == primary;
    return view.has_members && node != primary && cake__cluster_is_member(node, primary);
}

static size_t count_replicas(view_t view, const cake__cluster_node_t *primary)
{
    size_t count = 0;
    for (size_t i = 0; i < view.node_count; i++)
        count += is_replica_of(view, &view.map->nodes[i], primary);
    return count;
}

/* Advances to the next range of a node, or of any node if `node` is NULL. Returns false at the end. */
static bool next_range(const cake__cluster_map_t *map, const cake__cluster_node_t *node, slot_range_t *range)
{
    unsigned bucket = range->end / CAKE__SLOTS_PER_BUCKET;
    while (bucket < CAKE__BUCKETS && node != NULL && cake__cluster_owner(map, bucket) != node)
        bucket++;
    if (bucket == CAKE__BUCKETS)
        return false;
    range->first = bucket * CAKE__SLOTS_PER_BUCKET;
    range->owner = cake__cluster_owner(map, bucket);
    while (bucket < CAKE__BUCKETS && cake__cluster_owner(map, bucket) == range->owner)
        bucket++;
    range->end = bucket * CAKE__SLOTS_PER_BUCKET;
    return true;
}

static size_t count_ranges(const cake__cluster_map_t *map, const cake__cluster_node_t *node)
{
    size_t count = 0;
    for (slot_range_t range = {0}; next_range(map, node, &range);)
        count++;
    return count;
}

/* ---- The map ----------------------------------------------------------------------------------------------------- */

static void reply_endpoint(const cake__reply_t *reply, const cake__cluster_node_t *node)
{
    const node_name_t name = name_of(node);
    cake__reply_array(reply, 4);
    cake__reply_text(reply, node->host);
    cake__reply_integer(reply, node->port);
    cake__reply_text(reply, name.text);
    cake__reply_map(reply, 0);
}

/* The reply cannot mark a node as failed, so it omits such nodes. */
static void run_slots(cake__resp_call_t *call)
{
    view_t view = current_view(call);
    const cake__cluster_map_t *map = view.map;
    view.node_count = map->node_count;
    cake__reply_array(&call->reply, count_ranges(map, NULL));
    for (slot_range_t range = {0}; next_range(map, NULL, &range);) {
        cake__reply_array(&call->reply, 3 + count_replicas(view, range.owner));
        cake__reply_integer(&call->reply, range.first);
        cake__reply_integer(&call->reply, range.end - 1);
        reply_endpoint(&call->reply, range.owner);
        for (size_t i = 0; i < view.node_count; i++) {
            if (is_replica_of(view, &map->nodes[i], range.owner))
                reply_endpoint(&call->reply, &map->nodes[i]);
        }
    }
}

/* Some clients read only "port", and others expect "tls-port" when they use TLS. */
static void reply_shard_node(const cake__resp_call_t *call, const cake__cluster_node_t *node, const char *role)
{
    const cake__reply_t *reply = &call->reply;
    const bool has_tls = cake__client_of(call)->server->tls != NULL;
    const node_name_t name = name_of(node);
    cake__reply_map(reply, 7 + (size_t)has_tls);
    cake__reply_pair(reply, "id", name.text);
    cake__reply_field(reply, "port", node->port);
    if (has_tls)
        cake__reply_field(reply, "tls-port", node->port);
    cake__reply_pair(reply, "ip", node->host);
    cake__reply_pair(reply, "endpoint", node->host);
    cake__reply_pair(reply, "role", role);
    cake__reply_field(reply, "replication-offset", 0);
    cake__reply_pair(reply, "health", node->has_failed ? "fail" : "online");
}

static void run_shards(cake__resp_call_t *call)
{
    const view_t view = current_view(call);
    const cake__cluster_map_t *map = view.map;
    const cake__reply_t *reply = &call->reply;
    cake__reply_array(reply, map->sole_owner != NULL ? 1 : map->node_count);
    for (const cake__cluster_node_t *node = map->nodes; node < map->nodes + map->node_count; node++) {
        if (is_replica(map, node))
            continue;
        cake__reply_map(reply, 2);
        cake__reply_text(reply, "slots");
        cake__reply_array(reply, 2 * count_ranges(map, node));
        for (slot_range_t range = {0}; next_range(map, node, &range);) {
            cake__reply_integer(reply, range.first);
            cake__reply_integer(reply, range.end - 1);
        }
        cake__reply_text(reply, "nodes");
        cake__reply_array(reply, 1 + count_replicas(view, node));
        reply_shard_node(call, node, "master");
        for (size_t i = 0; i < view.node_count; i++) {
            if (is_replica_of(view, &map->nodes[i], node))
                reply_shard_node(call, &map->nodes[i], "replica");
        }
    }
}

/* Appends the line that shows a node as a replica of `primary`, or as a primary if both are the same node. */
static void put_node_line(cake__buf_t *text, const cake__cluster_map_t *map, const cake__cluster_node_t *node,
                          const cake__cluster_node_t *primary)
{
    const node_name_t name = name_of(node), primary_name = name_of(primary);
    const char *suspicion = node->is_suspect ? ",fail?" : "";
    cake__put_text(text, "%s %s:%u@0 %s%s%s %s 0 0 %u %s", name.text, node->host, node->port,
                   node->id == map->self.id ? "myself," : "", primary == node ? "master" : "slave",
                   node->has_failed ? ",fail" : suspicion, primary == node ? "-" : primary_name.text, primary->id,
                   node->has_failed ? "disconnected" : "connected");
    for (slot_range_t range = {0}; primary == node && next_range(map, node, &range);)
        cake__put_text(text, " %u-%u", range.first, range.end - 1);
}

static void run_nodes(cake__resp_call_t *call)
{
    const cake__cluster_map_t *map = current_map(call);
    cake__buf_t text = {.alloc = call->txn->alloc};
    for (const cake__cluster_node_t *node = map->nodes; node < map->nodes + map->known_count; node++) {
        put_node_line(&text, map, node, primary_of(map, node));
        cake__put_text(&text, "\n");
    }
    cake__reply_verbatim(&call->reply, &text);
}

/* A client that scans a node compares cluster_my_epoch to find out whether the node's slots have changed meanwhile. */
static void run_info(cake__resp_call_t *call)
{
    const cake__cluster_map_t *map = current_map(call);
    const cake__resp_server_t *server = cake__client_of(call)->server;
    const unsigned failed =
        atomic_load(&server->sentinel.is_leaderless) ? CAKE__SLOTS : atomic_load(&server->consistent.failed_slots);
    cake__buf_t text = {.alloc = call->txn->alloc};
    size_t primaries = 0, suspects = 0;
    for (size_t i = 0; i < map->node_count; i++) {
        primaries += next_range(map, &map->nodes[i], &(slot_range_t){0});
        suspects += map->nodes[i].is_suspect;
    }
    cake__put_text(&text, "cluster_state:%s\r\n", failed == CAKE__SLOTS ? "fail" : "ok");
    cake__info_put(&text, "cluster_slots_assigned", CAKE__SLOTS);
    cake__info_put(&text, "cluster_slots_ok", CAKE__SLOTS - failed);
    cake__info_put(&text, "cluster_slots_pfail", 0);
    cake__info_put(&text, "cluster_slots_fail", failed);
    cake__info_put(&text, "cluster_nodes_pfail", suspects);
    cake__info_put(&text, "cluster_nodes_fail", map->known_count - map->node_count);
    cake__info_put(&text, "cluster_known_nodes", map->known_count);
    cake__info_put(&text, "cluster_size", primaries);
    cake__info_put(&text, "cluster_current_epoch", map->epoch);
    cake__info_put(&text, "cluster_my_epoch", map->epoch);
    cake__reply_verbatim(&call->reply, &text);
}

static void run_myid(cake__resp_call_t *call)
{
    const node_name_t name = name_of(&cake__client_of(call)->server->cluster.self);
    cake__reply_text(&call->reply, name.text);
}

/* A shard that has all slots keeps its ID when its primary changes. Any other shard is named after its primary. The
 * letter keeps the IDs of shards apart from those of nodes. */
static void run_myshardid(cake__resp_call_t *call)
{
    const cake__cluster_map_t *map = current_map(call);
    node_name_t name;
    (void)snprintf(name.text, sizeof name.text, "a%039u", map->sole_owner != NULL ? 0u : map->self.id);
    cake__reply_text(&call->reply, name.text);
}

/* ---- Other nodes ------------------------------------------------------------------------------------------------- */

/* Returns the node that the subcommand's argument names, or NULL after an error reply. */
static const cake__cluster_node_t *find_named_node(const cake__resp_call_t *call, const cake__cluster_map_t *map)
{
    for (size_t i = 0; i < map->known_count; i++) {
        const node_name_t name = name_of(&map->nodes[i]);
        if (cake__arg_is(call->argv[2], name.text))
            return &map->nodes[i];
    }
    cake__reply_error(&call->reply, "ERR Unknown node %.*s", CAKE__QUOTED(call->argv[2]));
    return NULL;
}

static void run_replicas(cake__resp_call_t *call)
{
    const view_t view = current_view(call);
    const cake__cluster_node_t *primary = find_named_node(call, view.map);
    if (primary == NULL ||
        (is_replica(view.map, primary) && !cake__reject(call, "ERR The specified node is not a master")))
        return;
    cake__reply_array(&call->reply, count_replicas(view, primary));
    for (size_t i = 0; i < view.node_count; i++) {
        if (!is_replica_of(view, &view.map->nodes[i], primary))
            continue;
        cake__buf_t line = {.alloc = call->txn->alloc};
        put_node_line(&line, view.map, &view.map->nodes[i], primary);
        cake__reply_buffer(&call->reply, &line);
    }
}

/* Gossip knows the accusers of a node only until its verdict. From then on, the verdict is the only report. */
static void run_count_failure_reports(cake__resp_call_t *call)
{
    const cake__cluster_node_t *node = find_named_node(call, current_map(call));
    cake__gossip_member_t member;
    if (node == NULL)
        return;
    uint64_t reports = node->is_suspect || node->has_failed;
    if (node->is_suspect &&
        cake__gossip_find_member(cake__client_of(call)->server->store->node->gossip, node->id, &member))
        reports = cake__max_u64(reports, member.accusers);
    cake__reply_integer(&call->reply, (int64_t)reports);
}

/* The links to a node are the two streams that carry the records of Raft. Returns NULL unless both streams work. */
static const cake__group_peer_t *find_linked_peer(const cake__resp_server_t *server, const cake__cluster_node_t *node)
{
    const cake__group_peer_t *peer = cake__group_peer_find(server->consistent.groups, node->id);
    return node->id != server->cluster.self.id && peer != NULL && peer->is_up ? peer : NULL;
}

/* An incoming stream has no send buffer, because each stream carries records in one direction. */
static void reply_link(const cake__resp_call_t *call, const cake__cluster_node_t *node, const cake__group_peer_t *peer,
                       bool is_outgoing)
{
    const cake__reply_t *reply = &call->reply;
    cake_env_t *env = cake__client_of(call)->server->store->env;
    const uint64_t age_ms = (cake__now_ns(env) - peer->changed_ns) / CAKE_NS_PER_MS;
    const size_t unsent = is_outgoing ? peer->outbox.len - peer->written_len : 0;
    const node_name_t name = name_of(node);
    cake__reply_map(reply, 6);
    cake__reply_pair(reply, "direction", is_outgoing ? "to" : "from");
    cake__reply_pair(reply, "node", name.text);
    cake__reply_field(reply, "create-time", (int64_t)cake__wall_ms(env) - (int64_t)age_ms);
    cake__reply_pair(reply, "events", unsent > 0 ? "rw" : "r");
    cake__reply_field(reply, "send-buffer-allocated", is_outgoing ? (int64_t)peer->outbox.capacity : 0);
    cake__reply_field(reply, "send-buffer-used", (int64_t)unsent);
}

static void run_links(cake__resp_call_t *call)
{
    const cake__resp_server_t *server = cake__client_of(call)->server;
    const cake__cluster_map_t *map = current_map(call);
    size_t count = 0;
    for (size_t i = 0; i < map->node_count; i++)
        count += find_linked_peer(server, &map->nodes[i]) != NULL;
    cake__reply_array(&call->reply, 2 * count);
    for (size_t i = 0; i < map->node_count; i++) {
        const cake__group_peer_t *peer = find_linked_peer(server, &map->nodes[i]);
        if (peer == NULL)
            continue;
        reply_link(call, &map->nodes[i], peer, true);
        reply_link(call, &map->nodes[i], peer, false);
    }
}

/* ---- Keys -------------------------------------------------------------------------------------------------------- */

static void run_keyslot(cake__resp_call_t *call)
{
    cake__reply_integer(&call->reply, cake__slot_of(call->argv[2]));
}

/* The command is COUNTKEYSINSLOT or GETKEYSINSLOT, without the word CLUSTER (see cake__cluster_rewrite). */
static void run_keys_in_slot(cake__resp_call_t *call)
{
    int64_t slot, most = INT64_MAX;
    if (!cake__arg_integer(call, call->argv[1], &slot) ||
        (call->argc > 2 && !cake__arg_integer(call, call->argv[2], &most)))
        return;
    if (slot < 0 || slot >= CAKE__SLOTS || most < 0)
        cake__reply_error(&call->reply, "ERR Invalid slot%s", call->argc > 2 ? " or number of keys" : "");
    else
        cake__reply_slot_keys(call, (unsigned)slot, (uint64_t)most, call->argc > 2 ? CAKE__WITH_NAMES : 0);
}

/* ---- Commands ---------------------------------------------------------------------------------------------------- */

/* All ports reply to HELP and to a wrong number of arguments, because COMMAND lists the subcommands on all ports. */
static void run_cluster(cake__resp_call_t *call)
{
    const cake__command_t *subcommand = cake__command_search(call->command->subcommands, call->argv[1]);
    const bool is_about_syntax =
        subcommand != NULL && (subcommand->run == cake__run_help || !cake__arity_fits(subcommand, call->argc));
    if (cake__session_of(call)->is_cluster || is_about_syntax || cake__reject(call, DISABLED))
        cake__run_subcommand(call);
}

static void run_asking(cake__resp_call_t *call)
{
    if (cake__session_of(call)->is_cluster || cake__reject(call, DISABLED))
        cake__reply_ok(&call->reply);
}

/* clang-format off */
/* The three subcommands without a function are only described here, and run as the last three commands below. */
static const cake__command_t cluster_subcommands[] = {
    {"count-failure-reports", run_count_failure_reports, 3, 0, GROUP_CLUSTER, NO_KEYS,
     "node-id", "Counts the reports that a node has failed.", .categories = ACL_ADMIN},
    {"countkeysinslot", NULL, 3, CMD_READONLY, GROUP_CLUSTER, NO_KEYS,
     "slot", "Counts the keys of a slot.", .categories = ACL_KEYSPACE},
    {"getkeysinslot", NULL, 4, CMD_READONLY, GROUP_CLUSTER, NO_KEYS,
     "slot count", "Lists the keys of a slot.", .categories = ACL_KEYSPACE | ACL_DANGEROUS},
    {"info", run_info, 2, 0, GROUP_CLUSTER, NO_KEYS, "", "Returns the state of the cluster."},
    {"keyslot", run_keyslot, 3, 0, GROUP_CLUSTER, NO_KEYS, "key", "Returns the slot of a key."},
    {"links", run_links, 2, 0, GROUP_CLUSTER, NO_KEYS, "", "Lists the links between this node and the other nodes."},
    {"myid", run_myid, 2, 0, GROUP_CLUSTER, NO_KEYS, "", "Returns the ID of this node."},
    {"myshardid", run_myshardid, 2, 0, GROUP_CLUSTER, NO_KEYS, "", "Returns the ID of this node's shard."},
    {"nodes", run_nodes, 2, 0, GROUP_CLUSTER, NO_KEYS, "", "Lists the nodes and their slots as text."},
    {"replicas", run_replicas, 3, 0, GROUP_CLUSTER, NO_KEYS,
     "node-id", "Lists the replicas of a primary.", .categories = ACL_ADMIN},
    {"shards", run_shards, 2, 0, GROUP_CLUSTER, NO_KEYS, "", "Lists the nodes and their slots."},
    {"slaves", run_replicas, 3, 0, GROUP_CLUSTER, NO_KEYS,
     "node-id", "Works like CLUSTER REPLICAS.", .categories = ACL_ADMIN},
    {"slot-stats", NULL, -4, CMD_READONLY, GROUP_CLUSTER, NO_KEYS,
     "(SLOTSRANGE start-slot end-slot|ORDERBY metric [LIMIT limit] [ASC|DESC])",
     "Counts the keys in each slot of this node.", .categories = ACL_KEYSPACE},
    {"slots", run_slots, 2, 0, GROUP_CLUSTER, NO_KEYS, "", "Lists the ranges of slots and their nodes."},
    HELP_SUBCOMMAND(GROUP_CLUSTER),
    {NULL},
};

const cake__command_t cake__cluster_commands[] = {
    {"asking", run_asking, 1, CMD_ON_LOOP | CMD_PRIVATE | CMD_FAST | CMD_ALLOW_BUSY, GROUP_CLUSTER, NO_KEYS,
     "", "Has no effect on the Cluster port, which never replies ASK."},
    {"cluster", run_cluster, -2, CMD_ON_LOOP | CMD_PRIVATE | CMD_ALLOW_BUSY | CMD_OWN_DISPATCH, GROUP_CLUSTER, NO_KEYS,
     "", "Describes the cluster to the clients of the Cluster port.", .subcommands = cluster_subcommands,
     .doc_right = "any user (`COUNTKEYSINSLOT`, `GETKEYSINSLOT`, `SLOT-STATS`: read)"},
    {"cluster|countkeysinslot", run_keys_in_slot, 2, CMD_READONLY | CMD_NO_SCRIPT, GROUP_UNSUPPORTED,
     .categories = ACL_KEYSPACE, .spread = SPREAD_COUNT},
    {"cluster|getkeysinslot", run_keys_in_slot, 3, CMD_READONLY | CMD_NO_SCRIPT, GROUP_UNSUPPORTED,
     .categories = ACL_KEYSPACE | ACL_DANGEROUS, .spread = SPREAD_KEYS},
    {"cluster|slot-stats", cake__cluster_run_slot_stats, -3, CMD_READONLY | CMD_NO_SCRIPT | CMD_NO_MULTI,
     GROUP_UNSUPPORTED, .categories = ACL_KEYSPACE, .spread = SPREAD_KEYS},
    {NULL},
};
/* clang-format on */
