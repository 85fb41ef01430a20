/* cluster_replicas.c decides which clients see the replicas of a sharded database, and finds those replicas.
 *
 * In such a database, a node is the primary of some slots and a replica of others. Redis Cluster never has such nodes,
 * and no form of the map suits all clients:
 *
 *      redis-py        After MOVED to a replica, it takes the old primary for a replica, and SCAN skips that node.
 *      Valkey GLIDE    It assigns each address to one shard, and would send commands to the wrong primary.
 *      ioredis, node-redis
 *                      They send no READONLY to a node that is a primary, so their reads would be redirected.
 *      Lettuce         It reads CLUSTER NODES, whose format has one role for each node.
 *
 * Only the libraries below therefore see these replicas, and only after READONLY. */
#include <limits.h>
#include <stdlib.h>

#include "group/peers.h"
#include "resp/server/server.h"

#define VERSION(major, minor) ((major)*1000ul + (minor))

/* These libraries keep the roles for each slot, and send READONLY to primaries too. */
static const struct {
    const char *name; /* Applications can append a suffix to the name. */
    unsigned long first_version;
    unsigned long end_version; /* The range stops before this version. */
} libraries[] = {
    /* Later versions subscribe on a replica, which does not deliver the keyspace events of the slot. */
    {"go-redis", VERSION(9, 0), VERSION(9, 13)},
    /* Earlier versions keep the closed connection pool of a replica that has left the map, and their reads fail. */
    {"jedis", VERSION(6, 2), ULONG_MAX},
    {"rueidis", VERSION(1, 0), ULONG_MAX},
};

static unsigned long parse_version(const char *text)
{
    char *end;
    const unsigned long major = strtoul(text, &end, 10);
    return VERSION(major, *end == '.' ? strtoul(end + 1, NULL, 10) : 0);
}

bool cake__cluster_accepts_two_roles(const cake__resp_client_t *client)
{
    if (!client->reads_from_replicas)
        return false;
    const unsigned long version = parse_version(client->library_version);
    for (size_t i = 0; i < CAKE_COUNT_OF(libraries); i++) {
        if (strncmp(client->library, libraries[i].name, strlen(libraries[i].name)) == 0)
            return version >= libraries[i].first_version && version < libraries[i].end_version;
    }
    return false;
}

static bool has_id(const uint16_t *ids, size_t count, uint16_t id)
{
    for (size_t i = 0; i < count; i++) {
        if (ids[i] == id)
            return true;
    }
    return false;
}

/* Gossip needs seconds to declare a node dead. A client that retried a read on that node would give up before then. */
static bool is_up(const cake__resp_server_t *server, uint16_t id)
{
    const cake__group_peer_t *peer = cake__group_peer_find(server->consistent.groups, id);
    return peer != NULL && peer->is_up;
}

static void keep_members(const cake__resp_server_t *server, cake__cluster_node_t *node,
                         const cake__planned_shard_t *shard)
{
    uint8_t kept = 0;
    for (size_t i = 0; i < node->member_count; i++) {
        if (has_id(shard->members, shard->member_count, node->members[i]) && is_up(server, node->members[i]))
            node->members[kept++] = node->members[i];
    }
    node->member_count = kept;
}

/* Every node has the plan, whereas only a replica has the configuration. A planned member that has no replica yet
 * forwards the reads. The plan names no members of the home group, which has buckets only until they have moved. */
static const cake__planned_shard_t *shard_of(const cake__resp_server_t *server, unsigned bucket)
{
    static const cake__planned_shard_t unplanned = {0};
    const cake__sharding_t *sharding = &server->consistent.sharding;
    const cake__planned_shard_t *shard =
        cake__plan_find(&sharding->plan, cake__bucket_owner(&sharding->maps, 0, bucket));
    return shard != NULL ? shard : &unplanned;
}

/* A node that leads several shards gets their common members, because rueidis keeps one list for each primary. */
void cake__cluster_find_members(cake__resp_server_t *server)
{
    cake__cluster_map_t *map = &server->cluster;
    for (size_t i = 0; i < map->node_count; i++)
        map->nodes[i].member_count = 0;
    for (unsigned bucket = 0; bucket < CAKE__BUCKETS; bucket++) {
        const cake__planned_shard_t *shard = shard_of(server, bucket);
        cake__cluster_node_t *owner = &map->nodes[map->buckets[bucket].owner];
        owner->member_count = shard->member_count;
        memcpy(owner->members, shard->members, sizeof owner->members);
    }
    for (unsigned bucket = 0; bucket < CAKE__BUCKETS; bucket++)
        keep_members(server, &map->nodes[map->buckets[bucket].owner], shard_of(server, bucket));
}

bool cake__cluster_is_member(const cake__cluster_node_t *node, const cake__cluster_node_t *primary)
{
    return has_id(primary->members, primary->member_count, node->id);
}
