/* report.c collects the facts that report.h lists. No function here contacts another node. */
#include "server/admin/report.h"

#include "common/clock.h"
#include "diagnosis/findings.h"
#include "resp/modes/consistent/shards/for_server.h"
#include "server/http/health.h"
#include "server/admin/host.h"
#include "server/admin/shard_check.h"
#include "server/metrics/resources.h"
#include "store/for_server.h"

#include <limits.h>
#include <stdio.h>
#include <strings.h>
#include <unistd.h>

#define SERVICE_NAME "datacake.server"

static void set_number(json_t *object, const char *name, uint64_t value)
{
    json_object_set_new(object, name, json_integer(value > INT64_MAX ? INT64_MAX : (json_int_t)value));
}

static json_t *report_store(cake_store_t *store)
{
    cake_readiness_t readiness = CAKE_READINESS_INIT;
    if (cake_store_readiness(store, &readiness) != 0)
        return NULL;
    return json_pack("{s:i,s:s,s:i,s:i}", "error", readiness.err, "why", readiness.why, "replicas",
                     (int)readiness.replicas, "replicas_down", (int)readiness.replicas_away);
}

static json_t *report_lag(cake_store_t *store)
{
    cake_peer_info_t *peers = NULL;
    size_t count = 0;
    if (cake_store_peers(store, &peers, &count) != 0)
        return NULL;
    json_t *lag = json_object();
    for (size_t i = 0; i < count; i++) {
        char id[8];
        snprintf(id, sizeof id, "%u", peers[i].node_id);
        if (peers[i].lag_ms > 0)
            set_number(lag, id, peers[i].lag_ms);
    }
    cake_peers_free(peers);
    return lag;
}

static json_t *report_resources(const http_t *http)
{
    resources_t resources;
    resources_read(&http->options, &resources);
    json_t *report = json_object();
    if (resources.has_disk) {
        set_number(report, "disk_free_bytes", resources.disk_available_bytes);
        set_number(report, "disk_total_bytes", resources.disk_bytes);
    }
    set_number(report, "damaged_documents", cake__store_damaged_documents(http->options.store));
    set_number(report, "damaged_snapshots", atomic_load(&http->has_damaged_snapshot));
    set_number(report, "memory_bytes", resources.resident_bytes);
    set_number(report, "memory_limit_bytes", resources.memory_limit_bytes);
    set_number(report, "open_files", resources.open_files);
    set_number(report, "max_files", resources.max_files);
    return report;
}

static json_t *report_certificates(http_t *http)
{
    static const struct {
        certificate_use_t use;
        const char *flag;
    } rows[] = {{CERTIFICATE_NODE, "--tls-cert"},
                {CERTIFICATE_CA, "--tls-ca"},
                {CERTIFICATE_HTTP, "--http-cert"},
                {CERTIFICATE_REDIS, "--redis-cert"}};
    json_t *certificates = json_object();
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++) {
        const int64_t expiry = http_certificate_expiry(http, rows[i].use);
        if (expiry != 0)
            json_object_set_new(certificates, rows[i].flag, json_integer(expiry - (int64_t)(wall_ms() / 1000)));
    }
    return certificates;
}

static json_t *report_registers(cake_registers_t *registers, cake_quorum_t quorum)
{
    cake_registers_state_t state = CAKE_REGISTERS_STATE_INIT;
    if (registers == NULL)
        return json_pack("{s:b}", "is_disabled", true);
    if (cake_registers_state(registers, &state) != 0)
        return NULL;
    json_t *down = json_array();
    for (size_t i = 0; i < state.count; i++) {
        if (!state.acceptors[i].is_alive)
            json_array_append_new(down, json_integer(state.acceptors[i].node_id));
    }
    return json_pack("{s:s*,s:i,s:o,s:i}", "why", state.err == 0 ? NULL : state.why, "acceptors", (int)state.count,
                     "down", down, "failure_tolerance", (int)quorum.failure_tolerance);
}

static void add_replica(const cake_group_state_t *state, void *groups)
{
    if (state->is_settling && !state->is_split)
        return;
    json_t *members = json_array();
    for (size_t i = 0; i < state->member_count; i++) {
        const cake_group_member_t *member = &state->members[i];
        json_array_append_new(members,
                              json_pack("{s:i,s:b,s:b,s:I}", "id", member->node_id, "is_voter", member->is_voter,
                                        "is_reachable", member->is_reachable, "lag", (json_int_t)member->lag));
    }
    json_object_set_new(groups, state->name,
                        json_pack("{s:b,s:i,s:I,s:i,s:s*,s:o}", "is_split", state->is_split, "leader", state->leader,
                                  "term", (json_int_t)state->term, "error", state->err, "why",
                                  state->err == 0 ? NULL : state->why, "members", members));
}

static json_t *report_groups(cake_groups_t *groups)
{
    json_t *report = json_object();
    if (groups != NULL)
        (void)cake_groups_list(groups, add_replica, report); /* Groups that are closing have nothing to report. */
    return report;
}

/* A replica that has differed from the others leaves its previous data in this directory. */
static bool has_diverged_copy(const http_options_t *options)
{
    char path[PATH_MAX];
    return options->data_dir != NULL &&
           snprintf(path, sizeof path, "%s/diverged/1", options->data_dir) < (int)sizeof path &&
           access(path, F_OK) == 0;
}

static json_t *report_group_host(const http_options_t *options)
{
    cake_groups_stats_t stats = CAKE_GROUPS_STATS_INIT;
    if (options->groups == NULL || cake_groups_stats(options->groups, &stats) != 0)
        return NULL;
    return json_pack("{s:b}", "has_diverged", stats.divergences > 0 || has_diverged_copy(options));
}

static void add_quota(json_t *quotas, const char *flag, uint64_t used, uint64_t limit)
{
    if (limit > 0)
        json_object_set_new(quotas, flag, json_pack("{s:I,s:I}", "used", (json_int_t)used, "limit", (json_int_t)limit));
}

static bool has_cache_database(const http_options_t *options)
{
    const redis_modes_t *modes = options->redis_modes;
    for (size_t i = 0; i < modes->db_count; i++) {
        if (modes->dbs[i].is_cache)
            return true;
    }
    return false;
}

/* Memory with eviction is meant to be full, so it has no quota. */
static json_t *report_quotas(const http_t *http)
{
    const http_options_t *options = &http->options;
    cake_store_metrics_t store = CAKE_STORE_METRICS_INIT;
    cake_redis_stats_t redis = CAKE_REDIS_STATS_INIT;
    json_t *quotas = json_object();
    add_quota(quotas, "--max-connections", httpd_stats(http->httpd).connections, options->max_connections);
    if (!has_cache_database(options) && cake_store_metrics(options->store, &store) == 0)
        add_quota(quotas, "--max-memory-mib", store.memory_bytes, store.max_memory_bytes);
    if (cake_redis_stats(options->redis, &redis) != 0)
        return quotas;
    add_quota(quotas, "--redis-max-clients", redis.clients, redis.max_clients);
    if (strcasecmp(options->max_memory_policy, "noeviction") == 0 && redis.consistent_evicted_keys == 0)
        add_quota(quotas, "--redis-maxmemory", redis.consistent_bytes, redis.consistent_max_bytes);
    return quotas;
}

static json_t *report_stops(cake_redis_t *redis)
{
    cake__stops_t stops = {0};
    json_t *report = json_array();
    (void)cake__redis_stops(redis, &stops);
    for (const cake__stop_t *stop = stops.entries; stop < stops.entries + CAKE__STOPS; stop++) {
        if (stop->runs > 0)
            json_array_append_new(report,
                                  json_pack("{s:s,s:I,s:I,s:I}", "script", stop->name, "runs", (json_int_t)stop->runs,
                                            "duration_ms", (json_int_t)(stop->duration_ns / CAKE_NS_PER_MS), "age_ms",
                                            (json_int_t)((stops.now_ns - stop->latest_ns) / CAKE_NS_PER_MS)));
    }
    return report;
}

static json_t *report_redis(cake_redis_t *redis)
{
    cake_redis_stats_t stats = CAKE_REDIS_STATS_INIT;
    if (cake_redis_stats(redis, &stats) != 0)
        return NULL;
    return json_pack("{s:b,s:b,s:o}", "is_leaderless", stats.is_leaderless != 0, "rejects_databases",
                     stats.misconfigured_dbs != 0, "exclusive_runs", report_stops(redis));
}

/* A node knows the backups of all nodes with the same location. Without a backup, the age is that of the schedule. */
static json_t *report_backups(const http_t *http)
{
    const uint64_t interval_s = atomic_load(&http->backups.interval_s), latest_s = atomic_load(&http->backups.latest_s);
    const uint64_t since_ms = atomic_load(&http->backups.since_ms);
    const json_int_t waited_s = (json_int_t)((monotonic_ms() - since_ms) / 1000);
    if (interval_s == 0)
        return NULL;
    return json_pack("{s:I,s:I,s:b}", "interval_s", (json_int_t)interval_s, "age_s",
                     latest_s == 0 ? waited_s : (json_int_t)(wall_ms() / 1000) - (json_int_t)latest_s, "has_failed",
                     atomic_load(&http->backups.failed_s) > latest_s);
}

static void add_finding(const cake_finding_t *finding, void *findings)
{
    json_t *nodes = json_array();
    for (size_t i = 0; i < finding->node_count; i++)
        json_array_append_new(nodes, json_integer(finding->nodes[i]));
    json_array_append_new(findings,
                          json_pack("{s:s,s:s,s:o,s:s,s:s,s:s*,s:b}", "check", finding->code, "severity",
                                    severity_name(finding->severity), "nodes", nodes, "message", finding->cause,
                                    "action", finding->remedy, "group", finding->group, "is_local", finding->is_local));
}

json_t *report_create(http_t *http, const json_t *body)
{
    const http_options_t *options = &http->options;
    json_t *findings = json_array();
    cake_health_t health;
    health_read(http, &health, add_finding, findings);
    json_t *report = json_pack(
        "{s:o,s:o,s:o,s:o,s:o,s:o,s:o,s:o,s:o*,s:o*,s:o*}", "findings", findings, "store", report_store(options->store),
        "lag_ms", report_lag(options->store), "resources", report_resources(http), "quotas", report_quotas(http),
        "certificates", report_certificates(http), "registers", report_registers(options->registers, health.registers),
        "groups", report_groups(options->groups), "group_host", report_group_host(options), "redis",
        report_redis(options->redis), "backups", report_backups(http));
    if (json_object_update_new(report, options->host->report(http)) == 0)
        return report;
    json_decref(report);
    return NULL;
}

static void serve_json(cake_rpc_call_t *call, http_t *http, report_fn serve)
{
    if (!http_enter(http)) {
        (void)cake_rpc_fail(call, CAKE_ECLOSED, NULL);
        return;
    }
    const cake_slice_t bytes = cake_rpc_body(call);
    json_t *body = bytes.len == 0 ? NULL : json_loadb(bytes.data, bytes.len, 0, NULL);
    json_t *report = bytes.len > 0 && body == NULL ? NULL : serve(http, body);
    http_leave(http);
    json_decref(body);
    text_t text = TEXT_INIT(0);
    if (report != NULL)
        text_json(&text, report);
    if (report == NULL || text.failed)
        (void)cake_rpc_fail(call, CAKE_ENOMEM, NULL);
    else
        (void)cake_rpc_reply(call, text.data, text.len);
    text_free(&text);
    json_decref(report);
}

static void serve_report(cake_rpc_call_t *call, void *http)
{
    serve_json(call, http, report_create);
}

static void serve_shard_check(cake_rpc_call_t *call, void *http)
{
    serve_json(call, http, shard_check_serve);
}

static void serve_settings_check(cake_rpc_call_t *call, void *http)
{
    serve_json(call, http, ((const http_t *)http)->options.host->check_settings);
}

static void serve_mode_change(cake_rpc_call_t *call, void *arg)
{
    http_t *http = arg;
    const cake_slice_t body = cake_rpc_body(call);
    const uint8_t *bytes = body.data;
    int err = body.len < 2 || bytes[0] >= CHANGE_COUNT || bytes[1] >= CAKE_REDIS_DBS_MAX ? CAKE_EINVAL : CAKE_ECLOSED;
    if (err != CAKE_EINVAL && http_enter(http)) {
        err = http->options.host->record_change(&http->options, (mode_change_t)bytes[0], bytes[1]);
        http_leave(http);
    }
    if (err != 0)
        (void)cake_rpc_fail(call, err, NULL);
    else
        (void)cake_rpc_reply(call, NULL, 0);
}

int report_service_start(http_t *http)
{
    static const cake_rpc_method_t methods[] = {{"report", serve_report, CAKE_RPC_BLOCKING},
                                                {"shard-check", serve_shard_check, CAKE_RPC_BLOCKING},
                                                {"record-mode", serve_mode_change, CAKE_RPC_BLOCKING},
                                                {"settings-check", serve_settings_check, CAKE_RPC_BLOCKING}};
    /* Servers recognize a program by its lack of the last two methods. */
    const size_t count = http->options.host->check_settings != NULL ? 4 : 2;
    const cake_rpc_service_t service = {.name = SERVICE_NAME, .methods = methods, .count = count, .arg = http};
    return cake_node_add_service(http->options.node, &service);
}

void report_service_stop(http_t *http)
{
    if (http != NULL)
        (void)cake_node_remove_service(http->options.node, SERVICE_NAME); /* The start may have failed to add it. */
}
