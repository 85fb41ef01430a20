/* http/info.c: what a node says about itself and its cluster: members, keyspaces, status and health. */
#include "server/metrics/figures.h"
#include "server/http/consistent.h"
#include "server/http/health.h"
#include "server/http/store_shards.h"
#include "store/for_server.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define STATUS_KEYSPACES_MAX 200u /* listed in /status; /kv has all */

static json_t *number(uint64_t value)
{
    return json_integer(value > INT64_MAX ? INT64_MAX : (json_int_t)value);
}

static json_t *hex(uint64_t value)
{
    char text[20];
    snprintf(text, sizeof(text), "%016llx", (unsigned long long)value);
    return json_string(text);
}

/* ---- keyspaces --------------------------------------------------------------------------------------------------- */

typedef struct keyspace_list {
    json_t *array;
    uint64_t total, max;
    const cake_user_t *user; /* NULL: anybody */
    const cake_store_t *store;
    const cake_shards_t *shards; /* If this is NULL, a sharded keyspace has the counts of this node's shards. */
} keyspace_list_t;

static void set_cluster_counts(json_t *entry, const cake_sharded_keyspace_t *keyspace)
{
    uint64_t uncounted = 0;
    for (size_t i = 0; i < keyspace->shard_count; i++)
        uncounted += keyspace->shards[i]->missing.count == keyspace->shards[i]->replicas.count;
    json_object_set_new(entry, "live", number(keyspace->documents));
    json_object_set_new(entry, "tombstones", number(keyspace->tombstones));
    json_object_set_new(entry, "replicas", number(keyspace->replicas));
    json_object_set_new(entry, "uncounted_shards", number(uncounted));
}

static void add_keyspace(void *arg, const cake_keyspace_info_t *info)
{
    keyspace_list_t *list = arg;
    bool is_hidden = list->user != NULL &&
                     cake_user_check(list->user, CAKE_ACCESS_SELECT, info->name, cake_slice_str("")) != CAKE_PERMITTED;
    if (is_hidden || list->total++ >= list->max)
        return;
    json_t *entry = json_pack("{s:s,s:o,s:o,s:o}", "name", info->name, "live", number(info->live), "tombstones",
                              number(info->tombstones), "fingerprint", hex(info->fingerprint));
    const uint32_t shard_count = cake_store_shard_count(list->store, info->name);
    if (shard_count > 0)
        json_object_set_new(entry, "shards", number(shard_count));
    for (size_t i = 0; shard_count > 0 && list->shards != NULL && i < list->shards->keyspace_count; i++) {
        if (strcmp(list->shards->keyspaces[i]->name, info->name) == 0)
            set_cluster_counts(entry, list->shards->keyspaces[i]);
    }
    json_array_append_new(list->array, entry);
}

static int pass_over(void *arg, const char *name)
{
    return 0;
}

httpd_next_t info_keyspaces(request_t *request)
{
    cake_store_t *store = request->http->options.store;
    if (store_shards_await(request))
        return HTTPD_GO_ON;
    if (request->answer.err != 0)
        return request_answer_error(request);
    keyspace_list_t list = {
        .array = json_array(), .max = UINT64_MAX, .user = request->user, .store = store, .shards = request->own};
    int err = cake_store_keyspaces(store, pass_over, NULL); /* says whether these are all */
    if (err == 0)
        err = cake_store_keyspace_info(store, add_keyspace, &list);
    if (err != 0) {
        json_decref(list.array);
        return request_error(request, err, NULL);
    }
    json_t *body = json_pack("{s:o}", "keyspaces", list.array);
    if (request->http->options.redis_modes->consistent_dbs != 0)
        json_object_set_new(body, "consistent", consistent_list_keyspaces(request));
    return request_json(request, 200, body, 0);
}

/* ---- members ----------------------------------------------------------------------------------------------------- */

static json_t *member_json(http_t *http, const cake_member_t *member)
{
    char address[CAKE_ADDR_TEXT_MAX * 2];
    size_t len = sizeof(address) - 1;
    json_t *entry = json_pack(
        "{s:i,s:s,s:s,s:s,s:o,s:b,s:b,s:f,s:s}", "id", member->node_id, "address", member->address, "data_center",
        member->data_center, "status", cake_status_name(member->status), "generation", number(member->generation),
        "self", member->is_self, "degraded", member->is_degraded, "phi", member->phi, "version", member->version);
    if (entry != NULL && cake_node_published(http->options.node, member->node_id, "http", address, &len) == 0 &&
        len < sizeof(address))
        json_object_set_new(entry, "http", json_stringn(address, len));
    return entry;
}

static json_t *members_json(http_t *http)
{
    cake_member_t *members = NULL;
    size_t count = 0;
    json_t *array = json_array();
    if (cake_node_members(http->options.node, &members, &count) != 0)
        return array;
    for (size_t i = 0; i < count; i++)
        json_array_append_new(array, member_json(http, &members[i]));
    cake_members_free(members);
    return array;
}

httpd_next_t info_members(request_t *request)
{
    return request_json(request, 200, json_pack("{s:o}", "members", members_json(request->http)), 0);
}

/* ---- status ------------------------------------------------------------------------------------------------------ */

static json_t *peers_json(http_t *http)
{
    cake_peer_info_t *peers = NULL;
    size_t count = 0;
    json_t *array = json_array();
    if (cake_store_peers(http->options.store, &peers, &count) != 0)
        return array;
    for (size_t i = 0; i < count; i++) {
        const cake_peer_info_t *peer = &peers[i];
        json_t *entry = json_pack("{s:i,s:b,s:o,s:o,s:o}", "id", peer->node_id, "replica", peer->is_replica,
                                  "queued_writes", number(peer->queued_writes), "queued_bytes",
                                  number(peer->queued_bytes), "lag_ms", number(peer->lag_ms));
        bool is_heard = peer->last_heard_ms_ago != UINT64_MAX;
        json_object_set_new(entry, "last_heard_ms_ago", is_heard ? number(peer->last_heard_ms_ago) : json_null());
        json_array_append_new(array, entry);
    }
    cake_peers_free(peers);
    return array;
}

static json_t *store_json(const cake_store_stats_t *stats)
{
    json_t *store = json_pack("{s:b,s:o}", "joined", stats->is_joined, "fingerprint", hex(stats->fingerprint));
    for (size_t i = 0; i < store_figure_count; i++)
        json_object_set_new(store, store_figures[i].name, number(figure_in(stats, &store_figures[i])));
    return store;
}

static json_t *registers_json(http_t *http)
{
    cake_registers_state_t state = CAKE_REGISTERS_STATE_INIT;
    json_t *registers = cake_registers_state(http->options.registers, &state) == 0 ? acceptors_json(&state) : NULL;
    for (size_t i = 0; registers != NULL && i < register_figure_count; i++)
        json_object_set_new(registers, register_figures[i].name, number(figure_in(&state, &register_figures[i])));
    return registers;
}

static json_t *cluster_json(const cake_node_stats_t *stats)
{
    return json_pack("{s:i,s:i,s:i,s:i,s:b,s:b,s:o,s:o,s:o,s:o,s:o,s:o}", "alive", (int)stats->alive, "suspect",
                     (int)stats->suspect, "dead", (int)stats->dead, "data_centers", (int)stats->data_centers,
                     "isolated", stats->is_isolated, "duplicate", stats->is_duplicate, "gossip_sent_bytes",
                     number(stats->gossip_sent_bytes), "gossip_received_bytes", number(stats->gossip_received_bytes),
                     "gossip_bad_frames", number(stats->gossip_bad_frames), "rpc_connections",
                     number(stats->rpc_connections), "rpc_calls_started", number(stats->rpc_calls_started),
                     "rpc_calls_failed", number(stats->rpc_calls_failed));
}

static json_t *http_json(http_t *http)
{
    uint64_t answers = 0, errors = 0;
    for (size_t i = 0; i < HTTP_STATUS_MAX; i++) {
        uint64_t count = atomic_load(&http->answers[i]);
        answers += count;
        errors += i >= 500 ? count : 0;
    }
    return json_pack("{s:o,s:o,s:o,s:o}", "answers", number(answers), "errors", number(errors), "received_bytes",
                     number(atomic_load(&http->received_bytes)), "sent_bytes", number(atomic_load(&http->sent_bytes)));
}

static json_t *events_json(http_t *http)
{
    json_t *array = json_array();
    pthread_mutex_lock(&http->lock);
    uint64_t first = http->event_count > HTTP_EVENTS_MAX ? http->event_count - HTTP_EVENTS_MAX : 0;
    for (uint64_t i = first; i < http->event_count; i++) {
        const event_t *event = &http->events[i % HTTP_EVENTS_MAX];
        json_array_append_new(array, json_pack("{s:o,s:o,s:s,s:s}", "number", number(i), "unix_ms",
                                               number(event->unix_ms), "kind", event->kind, "text", event->text));
    }
    pthread_mutex_unlock(&http->lock);
    return array;
}

/* Commands that need the Redis port find it here. */
static json_t *add_redis_port(const http_options_t *options, json_t *node)
{
    char address[CAKE_ADDR_TEXT_MAX];
    cake_addr_t addr = {0};
    if (options->redis != NULL)
        cake_redis_addr(options->redis, &addr);
    if (addr.port == 0)
        return node;
    cake_addr_format(&addr, address);
    json_object_set_new(node, "redis", json_string(address));
    json_object_set_new(node, "redis_tls", json_boolean(options->certificate_files[CERTIFICATE_REDIS] != NULL));
    return node;
}

static json_t *node_json(http_t *http)
{
    cake_node_t *node = http->options.node;
    char uuid[CAKE_UUID_TEXT_MAX], text[CAKE_HLC_TEXT_MAX];
    const cake_hlc_t point = cake__store_restore_point(http->options.store);
    return json_pack("{s:i,s:s,s:s,s:s,s:s,s:s*,s:s,s:s,s:o,s:s*}", "id", http->node_id, "address",
                     cake_node_address(node), "http", http->address, "data_center", cake_node_data_center(node),
                     "cluster_id", cake_node_cluster_id(node), "cluster_uuid",
                     cake_node_cluster_uuid(node, uuid) == 0 ? uuid : NULL, "storage", http->options.storage_name,
                     "version", cake_version(), "uptime_ms", number(monotonic_ms() - http->started_ms), "restore_point",
                     point != 0 && cake_hlc_format(point, text, sizeof text) > 0 ? text : NULL);
}

json_t *info_status_json(http_t *http)
{
    cake_store_stats_t store = {0};
    cake_node_stats_t node = {0};
    cake_health_t health;
    keyspace_list_t list = {.array = NULL, .max = STATUS_KEYSPACES_MAX, .store = http->options.store};
    if (!http_enter(http))
        return NULL;
    list.array = json_array();
    cake_node_stats(http->options.node, &node);
    cake_store_stats(http->options.store, &store);
    cake_store_keyspace_info(http->options.store, add_keyspace, &list);
    health_read(http, &health, NULL, NULL);
    json_t *status = json_object();
    json_object_set_new(status, "node", add_redis_port(&http->options, node_json(http)));
    json_object_set_new(status, "ready", json_boolean(health.signals[CAKE_SIGNAL_READY].err == 0));
    json_object_set_new(status, "not_ready", json_string(health.signals[CAKE_SIGNAL_READY].why));
    json_object_set_new(status, "serving", json_boolean(health.signals[CAKE_SIGNAL_SERVING].err == 0));
    json_object_set_new(status, "not_serving", json_string(health.signals[CAKE_SIGNAL_SERVING].why));
    json_object_set_new(status, "cluster", cluster_json(&node));
    json_object_set_new(status, "members", members_json(http));
    json_object_set_new(status, "store", store_json(&store));
    json_object_set_new(status, "registers", registers_json(http));
    json_object_set_new(status, "peers", peers_json(http));
    json_object_set_new(status, "keyspaces", list.array);
    json_object_set_new(status, "keyspaces_omitted", number(list.total > list.max ? list.total - list.max : 0));
    json_object_set_new(status, "http", http_json(http));
    json_object_set_new(status, "events", events_json(http));
    http_leave(http);
    return status;
}

httpd_next_t info_status(request_t *request)
{
    return request_json(request, 200, info_status_json(request->http), 0);
}

/* ---- health and the page ----------------------------------------------------------------------------------------- */

httpd_next_t info_health(request_t *request)
{
    return request_json(request, 200, json_pack("{s:s}", "status", "ok"), 0);
}
