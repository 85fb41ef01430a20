/* cluster_map.c maintains the map of the Cluster port, as cluster.h describes. */
#include <stdio.h>

#include "base/sort.h"
#include "resp/server/server.h"
#include "store/frontend.h"

#define ADDRESS_NAME "datacake.redis.cluster" /* A node publishes "HOST:PORT" under this name. */
#define ADDRESS_MAX  (CAKE__CLUSTER_HOST_MAX + sizeof "[]:65535")
#define HOST_LETTERS "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789.-_"
#define REFRESH_MS   100u
#define STABLE_MS    1000u /* All nodes know a new leader by then, so they do not redirect a client to each other. */

/* ---- Addresses --------------------------------------------------------------------------------------------------- */

/* Parses "IP:PORT" or "NAME:PORT" into the host and the port of a node. */
static bool parse_address(const char *text, cake__cluster_node_t *out)
{
    cake_addr_t addr;
    int64_t port;
    if (cake_addr_parse(text, &addr) == 0) {
        cake__format_ip(&addr, out->host);
        out->port = addr.port;
        return !cake__listener_is_wildcard(&addr);
    }
    const size_t len = strspn(text, HOST_LETTERS);
    if (len == 0 || len >= sizeof out->host || text[len] != ':' ||
        !cake__resp_integer(cake__slice_str(text + len + 1), &port) || port < 0 || port > UINT16_MAX)
        return false;
    (void)snprintf(out->host, sizeof out->host, "%.*s", (int)len, text);
    out->port = (uint16_t)port;
    return true;
}

bool cake_redis_is_cluster_announce(const char *text)
{
    cake__cluster_node_t node;
    return text != NULL && parse_address(text, &node);
}

/* Fills in the parts of this node's address that cluster_announce has left open. */
static int complete_own_address(cake__resp_server_t *server)
{
    cake__cluster_node_t *self = &server->cluster.self;
    cake_addr_t addr = server->listeners.cluster_addr;
    self->id = cake_node_id(server->store->node);
    self->port = self->port != 0 ? self->port : addr.port;
    if (self->host[0] != '\0')
        return 0;
    if (cake__listener_is_wildcard(&addr) && cake_addr_parse(cake_node_address(server->store->node), &addr) != 0)
        return CAKE_EINVAL;
    cake__format_ip(&addr, self->host);
    return 0;
}

static int publish_address(cake__resp_server_t *server)
{
    const cake__cluster_node_t *self = &server->cluster.self;
    char text[ADDRESS_MAX];
    (void)snprintf(text, sizeof text, strchr(self->host, ':') != NULL ? "[%s]:%u" : "%s:%u", self->host, self->port);
    return cake_node_publish(server->store->node, ADDRESS_NAME, text, strlen(text));
}

/* ---- Nodes ------------------------------------------------------------------------------------------------------- */

static bool read_published_address(cake__resp_server_t *server, cake__cluster_node_t *node)
{
    char text[ADDRESS_MAX] = "";
    size_t len = sizeof text - 1;
    return cake_node_published(server->store->node, node->id, ADDRESS_NAME, text, &len) == 0 &&
           parse_address(text, node);
}

/* A node withdraws its address when it closes the port, so only the previous map still has that address. */
static bool recall_address(const cake__cluster_map_t *map, cake__cluster_node_t *node)
{
    for (size_t i = 0; i < map->known_count; i++) {
        const cake__cluster_node_t *known = &map->nodes[i];
        if (known->id == node->id && known->generation == node->generation) {
            memcpy(node->host, known->host, sizeof node->host);
            node->port = known->port;
            return true;
        }
    }
    return false;
}

/* Gossip still remembers a node that an operator has removed, but the store no longer counts it as a replica. */
static bool is_store_replica(const cake_store_t *store, uint16_t id)
{
    for (cake__peer_view_t view = {0}; cake__store_next_peer(store, &view);) {
        if (view.node_id == id)
            return view.is_replica;
    }
    return false;
}

/* Returns whether the member belongs in the map. */
static bool read_member(cake__resp_server_t *server, const cake_member_t *member, cake__cluster_node_t *out)
{
    if (member->is_self) {
        *out = server->cluster.self;
        return true;
    }
    *out = (cake__cluster_node_t){.id = member->node_id, .generation = member->generation};
    const bool has_address = read_published_address(server, out);
    out->has_failed = !has_address || member->status == CAKE_DEAD || member->status == CAKE_LEFT;
    out->is_suspect = !out->has_failed && member->status == CAKE_SUSPECT;
    return !out->has_failed ||
           ((has_address || recall_address(&server->cluster, out)) && is_store_replica(server->store, out->id));
}

static int by_failure_and_id(const void *a, const void *b)
{
    const cake__cluster_node_t *one = a, *two = b;
    return one->has_failed != two->has_failed ? one->has_failed - two->has_failed : one->id - two->id;
}

/* After an error, the previous nodes stay in the map. */
static int list_nodes(cake__resp_server_t *server)
{
    cake__cluster_map_t *map = &server->cluster;
    cake_member_t *members;
    size_t count;
    const int err = cake_node_members(server->store->node, &members, &count);
    if (err != 0)
        return err;
    cake__cluster_node_t *nodes = cake__calloc(server->alloc, count, sizeof *nodes);
    if (nodes != NULL) {
        size_t known_count = 0;
        for (size_t i = 0; i < count; i++)
            known_count += read_member(server, &members[i], &nodes[known_count]);
        cake__sort(nodes, known_count, sizeof *nodes, by_failure_and_id);
        cake__free(server->alloc, map->nodes);
        map->nodes = nodes;
        map->node_count = map->known_count = known_count;
        while (nodes[map->node_count - 1].has_failed) /* This node never counts as failed. */
            map->node_count--;
        map->are_nodes_stale = false;
    }
    cake_members_free(members);
    return nodes == NULL ? CAKE_ENOMEM : 0;
}

/* ---- Buckets ----------------------------------------------------------------------------------------------------- */

/* Returns the index of the node, or 0 if the map lacks the node. */
static uint16_t find_owner(const cake__cluster_map_t *map, uint16_t leader)
{
    size_t low = 0, high = map->node_count;
    while (high - low > 1) {
        const size_t middle = (low + high) / 2;
        *(map->nodes[middle].id <= leader ? &low : &high) = middle;
    }
    return map->nodes[low].id == leader ? (uint16_t)low : 0;
}

static void note_leader(cake__cluster_bucket_t *bucket, uint16_t leader, uint64_t now_ns)
{
    if (leader == 0) {
        bucket->stable_ns = CAKE_NEVER;
    } else if (leader != bucket->leader || bucket->stable_ns == CAKE_NEVER) {
        bucket->leader = leader;
        bucket->stable_ns = now_ns + STABLE_MS * CAKE_NS_PER_MS;
    }
}

void cake__cluster_map_refresh(cake__resp_server_t *server)
{
    cake__cluster_map_t *map = &server->cluster;
    cake__bucket_set_t own = {0};
    bool has_one_owner = true;
    if (map->are_nodes_stale)
        (void)list_nodes(server);
    map->refreshed_ns = cake__now_ns(server->store->env);
    for (unsigned i = 0; i < CAKE__BUCKETS; i++) {
        cake__cluster_bucket_t *bucket = &map->buckets[i];
        note_leader(bucket, cake__consistent_slot_leader(&server->consistent, 0, i * CAKE__SLOTS_PER_BUCKET),
                    map->refreshed_ns);
        bucket->owner = find_owner(map, bucket->leader);
        if (cake__cluster_owner(map, i)->id == map->self.id)
            cake__bucket_set_add(&own, i);
        has_one_owner &= bucket->owner == map->buckets[0].owner;
    }
    map->sole_owner = has_one_owner ? cake__cluster_owner(map, 0) : NULL;
    if (has_one_owner)
        memset(&own, 0xff, sizeof own);
    map->epoch += memcmp(&own, &map->own_buckets, sizeof own) != 0;
    map->own_buckets = own;
}

bool cake__cluster_is_mapped_elsewhere(cake__resp_context_t *context, uint16_t leader)
{
    const cake__cluster_map_t *map = &cake__server_of(context)->cluster;
    if (map->are_nodes_stale)
        cake__cluster_map_refresh(cake__server_of(context));
    return map->nodes[find_owner(map, leader)].id != map->self.id;
}

/* The leader may have changed since the latest refresh, so the function asks again before it redirects. */
const cake__cluster_node_t *cake__cluster_redirection(const cake__resp_server_t *server, unsigned slot)
{
    const cake__cluster_map_t *map = &server->cluster;
    const cake__cluster_bucket_t *bucket = &map->buckets[slot / CAKE__SLOTS_PER_BUCKET];
    const cake__cluster_node_t *owner = &map->nodes[bucket->owner];
    const bool is_redirected = owner->id != map->self.id && owner->id == bucket->leader && !owner->is_suspect &&
                               bucket->stable_ns <= map->refreshed_ns &&
                               owner->id == cake__consistent_slot_leader(&server->consistent, 0, slot);
    return is_redirected ? owner : NULL;
}

/* ---- Lifetime ---------------------------------------------------------------------------------------------------- */

static void on_timer(void *arg)
{
    cake__resp_server_t *server = arg;
    cake__cluster_map_refresh(server);
    cake__timer_arm_ms(server->store->env, &server->cluster.timer, REFRESH_MS);
}

static void on_membership(void *arg, cake_membership_kind_t kind, const cake_member_t *member)
{
    cake__cluster_map_t *map = arg;
    map->are_nodes_stale = true;
}

int cake__cluster_map_init(cake__resp_server_t *server, const cake_redis_options_t *options)
{
    cake__cluster_map_t *map = &server->cluster;
    if (options->cluster_addr == NULL)
        return options->cluster_announce == NULL ? 0 : CAKE_EINVAL;
    if ((options->consistent_dbs & 1) == 0 ||
        (options->cluster_announce != NULL && !parse_address(options->cluster_announce, &map->self)))
        return CAKE_EINVAL;
    map->timer = CAKE_TIMER_INIT(on_timer, server);
    map->buckets = cake__calloc(server->alloc, CAKE__BUCKETS, sizeof *map->buckets);
    return map->buckets == NULL ? CAKE_ENOMEM : 0;
}

int cake__cluster_map_start(cake__resp_server_t *server)
{
    cake__cluster_map_t *map = &server->cluster;
    if (map->buckets == NULL)
        return 0;
    int err = complete_own_address(server);
    if (err == 0)
        err = list_nodes(server);
    if (err == 0)
        err = cake_node_watch(server->store->node, on_membership, map, &map->watch);
    if (err == 0)
        err = publish_address(server);
    if (err == 0)
        on_timer(server);
    return err;
}

void cake__cluster_map_stop(cake__resp_server_t *server)
{
    cake__cluster_map_t *map = &server->cluster;
    if (map->watch == NULL)
        return;
    cake_watch_stop(map->watch);
    map->watch = NULL;
    server->store->env->ops->timer_cancel(server->store->env, &map->timer);
    (void)cake_node_publish(server->store->node, ADDRESS_NAME, NULL, 0);
}

void cake__cluster_map_free(cake__resp_server_t *server)
{
    cake__free(server->alloc, server->cluster.nodes);
    cake__free(server->alloc, server->cluster.buckets);
}
