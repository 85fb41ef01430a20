/* metrics.c reports the counters of a Redis port to the application. */
#include "resp/modes/consistent/leader/runner.h"
#include "resp/server/server.h"

typedef struct {
    const cake__resp_server_t *server;
    cake_redis_stats_t stats;
} stats_request_t;

/* The state of a client in a step may belong to another thread, but such a client is not blocked. */
static uint64_t count_blocked_clients(const cake__resp_server_t *server)
{
    uint64_t count = 0;
    CAKE_LIST_FOR_EACH(link, &server->context.sessions)
    {
        const cake__resp_client_t *client = CAKE_CONTAINER_OF(link, cake__resp_client_t, session.link);
        count += client->session.status != CAKE__SESSION_RUNNING && !client->session.is_closing &&
                 client->session.state.blocked_until_ms != 0;
    }
    return count;
}

static void add_lookups(cake_redis_stats_t *stats, const cake__statistics_t *statistics)
{
    stats->keyspace_hits += cake__stat_read(&statistics->keyspace_hits);
    stats->keyspace_misses += cake__stat_read(&statistics->keyspace_misses);
}

static void add_pending_keys(cake_redis_stats_t *stats, const cake__shard_state_t *shard_state)
{
    if (shard_state == NULL)
        return;
    stats->reserved_keys += shard_state->claims.key_count;
    cake__order_walk_t walk = cake__staged_walk(shard_state->dataset);
    while (cake__staged_next(shard_state->dataset, &walk) != NULL)
        stats->staged_keys++;
}

/* A node has replicas of only some shards, so it uses the reports in the plan. As in INFO, the size is that of the
 * fullest shard, scaled to the whole of maxmemory. */
static void add_consistent_dbs(cake_redis_stats_t *stats, const cake__consistent_t *consistent)
{
    const cake__shard_plan_t *plan = &consistent->sharding.plan;
    const bool is_sharded = plan->count > 1;
    for (size_t i = 0; i < (is_sharded ? plan->count : 1); i++) {
        const uint64_t *keys = is_sharded ? plan->shards[i].report.keys : consistent->status.keys;
        const uint64_t bytes = is_sharded ? plan->shards[i].report.bytes : consistent->status.bytes;
        stats->consistent_bytes = cake__max_u64(stats->consistent_bytes, i == 0 ? bytes : bytes * plan->memory_share);
        for (size_t db = 0; db < CAKE_REDIS_DBS_MAX; db++)
            stats->consistent_keys += keys[db];
    }
    if (consistent->home.runner == NULL)
        return;
    CAKE__SHARDS_FOR_EACH(shard, &consistent->sharding)
    {
        add_lookups(stats, &shard->runner->context.statistics);
        stats->consistent_evicted_keys += cake__stat_read(&shard->runner->status.evicted_keys);
        add_pending_keys(stats, cake__shard_state_of(shard));
    }
    stats->cross_shard_transactions = consistent->sharding.crossings;
    stats->cross_shard_rounds = consistent->sharding.crossing_rounds;
    stats->cross_shard_retries = consistent->sharding.crossing_retries;
}

static int copy_stats(void *arg)
{
    stats_request_t *request = arg;
    const cake__resp_server_t *server = request->server;
    const cake__dataset_status_t *status = &server->consistent.status;
    request->stats = (cake_redis_stats_t){.size = request->stats.size,
                                          .clients = server->context.by_id.count,
                                          .client_memory_bytes = server->protection.buffered,
                                          .connections = server->accepted,
                                          .rejected_connections = server->rejected,
                                          .disconnected_clients = server->protection.disconnected,
                                          .failed_logins = server->protection.failed_logins,
                                          .commands = server->context.commands,
                                          .errors = server->context.errors,
                                          .evicted_keys = cake__evictor_count(server->merging.evictor),
                                          .lost_messages = server->relay.lost,
                                          .is_leaderless = atomic_load(&server->sentinel.is_leaderless),
                                          .consistent_max_bytes = status->settings[CAKE__SETTING_MAX_MEMORY],
                                          .misconfigured_dbs = cake__overruled_dbs(server),
                                          .max_clients = server->max_clients,
                                          .blocked_clients = count_blocked_clients(server),
                                          .received_bytes = server->bytes_in,
                                          .sent_bytes = server->bytes_out,
                                          .command_duration = server->command_duration};
    add_lookups(&request->stats, &server->context.statistics);
    add_consistent_dbs(&request->stats, &server->consistent);
    return 0;
}

int cake_redis_stats(cake_redis_t *redis, cake_redis_stats_t *out)
{
    if (redis == NULL || out == NULL || out->size < sizeof out->size)
        return CAKE_EINVAL;
    stats_request_t request = {(cake__resp_server_t *)redis, {.size = out->size}};
    int err = cake__store_run(request.server->store, copy_stats, &request);
    memcpy(out, &request.stats, (size_t)cake__min_u64(out->size, sizeof *out));
    return err;
}

typedef struct {
    const cake__resp_server_t *server;
    cake__stops_t *stops;
} stops_request_t;

static int copy_stops(void *arg)
{
    const stops_request_t *request = arg;
    memcpy(request->stops->entries, request->server->consistent.sharding.stops, sizeof request->stops->entries);
    request->stops->now_ns = cake__now_ns(request->server->store->env);
    return 0;
}

int cake__redis_stops(cake_redis_t *redis, cake__stops_t *out)
{
    stops_request_t request = {(cake__resp_server_t *)redis, out};
    return cake__store_run(request.server->store, copy_stops, &request);
}

typedef struct {
    const cake__resp_server_t *server;
    cake_redis_command_stats_fn fn;
    void *arg;
} command_stats_request_t;

static int report_commands(void *arg)
{
    const command_stats_request_t *request = arg;
    for (size_t i = 0; i < CAKE__COMMAND_SLOTS; i++) {
        const cake__command_slot_t *slot = &request->server->context.runtime.table.slots[i];
        if (slot->command == NULL)
            continue;
        const cake_redis_command_stats_t stats = {.name = slot->command->name,
                                                  .calls = cake__stat_read(&slot->calls),
                                                  .failed = cake__stat_read(&slot->failed),
                                                  .rejected = cake__stat_read(&slot->rejected),
                                                  .run_ns = cake__stat_read(&slot->ns)};
        if (stats.calls + stats.rejected > 0)
            request->fn(&stats, request->arg);
    }
    return 0;
}

int cake_redis_command_stats(cake_redis_t *redis, cake_redis_command_stats_fn fn, void *arg)
{
    if (redis == NULL || fn == NULL)
        return CAKE_EINVAL;
    command_stats_request_t request = {(cake__resp_server_t *)redis, fn, arg};
    return cake__store_run(request.server->store, report_commands, &request);
}
