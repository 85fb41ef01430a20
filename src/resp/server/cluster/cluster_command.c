/* cluster_command.c implements CLUSTER and ASKING. */
#include <stdio.h>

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

static const cake__cluster_map_t *current_map(const cake__resp_call_t *call)
{
    cake__resp_server_t *server = cake__client_of(call)->server;
    cake__cluster_map_refresh(server);
    return &server->cluster;
}

static bool is_replica(const cake__cluster_map_t *map, const cake__cluster_node_t *node)
{
    return map->sole_owner != NULL && map->sole_owner != node;
}

/* A view is the map as CLUSTER SLOTS and CLUSTER SHARDS show it to one client. */
typedef struct {
    const cake__cluster_map_t *map;
    bool has_members; /* The other members of a shard's Raft group are listed as replicas of its primary. */
} view_t;

static view_t current_view(const cake__resp_call_t *call)
{
    const view_t view = {current_map(call), cake__cluster_accepts_two_roles(cake__client_of(call))};
    if (view.has_members)
        cake__cluster_find_members(cake__client_of(call)->server);
    return view;
}

static bool is_replica_of(view_t view, const cake__cluster_node_t *node, const cake__cluster_node_t *primary)
{
    return is_replica(view.map, node) ||
           (view.has_members && node != primary && cake__cluster_is_member(node, primary));
}

static size_t count_replicas(view_t view, const cake__cluster_node_t *primary)
{
    size_t count = 0;
    for (size_t i = 0; i < view.map->node_count; i++)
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

static void run_slots(cake__resp_call_t *call)
{
    const view_t view = current_view(call);
    const cake__cluster_map_t *map = view.map;
    cake__reply_array(&call->reply, count_ranges(map, NULL));
    for (slot_range_t range = {0}; next_range(map, NULL, &range);) {
        cake__reply_array(&call->reply, 3 + count_replicas(view, range.owner));
        cake__reply_integer(&call->reply, range.first);
        cake__reply_integer(&call->reply, range.end - 1);
        reply_endpoint(&call->reply, range.owner);
        for (size_t i = 0; i < map->node_count; i++) {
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
    cake__reply_pair(reply, "health", "online");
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
        for (size_t i = 0; i < map->node_count; i++) {
            if (is_replica_of(view, &map->nodes[i], node))
                reply_shard_node(call, &map->nodes[i], "replica");
        }
    }
}

static void run_nodes(cake__resp_call_t *call)
{
    const cake__cluster_map_t *map = current_map(call);
    cake__buf_t text = {.alloc = call->txn->alloc};
    for (const cake__cluster_node_t *node = map->nodes; node < map->nodes + map->node_count; node++) {
        const cake__cluster_node_t *primary = is_replica(map, node) ? map->sole_owner : node;
        const node_name_t name = name_of(node), primary_name = name_of(primary);
        cake__put_text(&text, "%s %s:%u@0 %s%s%s %s 0 0 %u connected", name.text, node->host, node->port,
                       node->id == map->self.id ? "myself," : "", primary == node ? "master" : "slave",
                       node->is_suspect ? ",fail?" : "", primary == node ? "-" : primary_name.text, primary->id);
        for (slot_range_t range = {0}; next_range(map, node, &range);)
            cake__put_text(&text, " %u-%u", range.first, range.end - 1);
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
    size_t primaries = 0;
    for (size_t i = 0; i < map->node_count; i++)
        primaries += next_range(map, &map->nodes[i], &(slot_range_t){0});
    cake__put_text(&text, "cluster_state:%s\r\n", failed == CAKE__SLOTS ? "fail" : "ok");
    cake__info_put(&text, "cluster_slots_assigned", CAKE__SLOTS);
    cake__info_put(&text, "cluster_slots_ok", CAKE__SLOTS - failed);
    cake__info_put(&text, "cluster_slots_pfail", 0);
    cake__info_put(&text, "cluster_slots_fail", failed);
    cake__info_put(&text, "cluster_known_nodes", map->node_count);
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
/* The two subcommands without a function are only described here, and run as the last two commands below. */
static const cake__command_t cluster_subcommands[] = {
    {"countkeysinslot", NULL, 3, CMD_READONLY, GROUP_CLUSTER, NO_KEYS,
     "slot", "Counts the keys of a slot.", .categories = ACL_KEYSPACE},
    {"getkeysinslot", NULL, 4, CMD_READONLY, GROUP_CLUSTER, NO_KEYS,
     "slot count", "Lists the keys of a slot.", .categories = ACL_KEYSPACE | ACL_DANGEROUS},
    {"info", run_info, 2, 0, GROUP_CLUSTER, NO_KEYS, "", "Returns the state of the cluster."},
    {"keyslot", run_keyslot, 3, 0, GROUP_CLUSTER, NO_KEYS, "key", "Returns the slot of a key."},
    {"myid", run_myid, 2, 0, GROUP_CLUSTER, NO_KEYS, "", "Returns the ID of this node."},
    {"nodes", run_nodes, 2, 0, GROUP_CLUSTER, NO_KEYS, "", "Lists the nodes and their slots as text."},
    {"shards", run_shards, 2, 0, GROUP_CLUSTER, NO_KEYS, "", "Lists the nodes and their slots."},
    {"slots", run_slots, 2, 0, GROUP_CLUSTER, NO_KEYS, "", "Lists the ranges of slots and their nodes."},
    HELP_SUBCOMMAND(GROUP_CLUSTER),
    {NULL},
};

const cake__command_t cake__cluster_commands[] = {
    {"asking", run_asking, 1, CMD_ON_LOOP | CMD_PRIVATE | CMD_FAST | CMD_ALLOW_BUSY, GROUP_CLUSTER, NO_KEYS,
     "", "Has no effect on the Cluster port, which never replies ASK."},
    {"cluster", run_cluster, -2, CMD_ON_LOOP | CMD_PRIVATE | CMD_ALLOW_BUSY | CMD_OWN_DISPATCH, GROUP_CLUSTER, NO_KEYS,
     "", "Describes the cluster to the clients of the Cluster port.", .subcommands = cluster_subcommands,
     .doc_right = "any user (`COUNTKEYSINSLOT`, `GETKEYSINSLOT`: read)"},
    {"cluster|countkeysinslot", run_keys_in_slot, 2, CMD_READONLY | CMD_NO_SCRIPT, GROUP_UNSUPPORTED,
     .categories = ACL_KEYSPACE, .spread = SPREAD_COUNT},
    {"cluster|getkeysinslot", run_keys_in_slot, 3, CMD_READONLY | CMD_NO_SCRIPT, GROUP_UNSUPPORTED,
     .categories = ACL_KEYSPACE | ACL_DANGEROUS, .spread = SPREAD_KEYS},
    {NULL},
};
/* clang-format on */
