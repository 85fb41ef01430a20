/* redis_metrics.c implements redis_metrics.h. */
#include "server/metrics/redis_metrics.h"

#include "server/metrics/exposition.h"

#include "resp/modes/consistent/shards/for_server.h"

#include <stdio.h>

#define COMMAND_CALLS   "datacake_redis_command_calls_total"
#define COMMAND_ERRORS  "datacake_redis_command_errors_total"
#define COMMAND_SECONDS "datacake_redis_command_seconds_total"
#define STOP_RUNS       "datacake_shards_exclusive_runs_total"
#define STOP_SECONDS    "datacake_shards_exclusive_seconds_total"

static void write_totals(text_t *text, const cake_redis_stats_t *stats)
{
    const struct {
        const char *name, *help;
        uint64_t value;
    } rows[] = {
        {"datacake_redis_clients", "Number of open Redis connections.", stats->clients},
        {"datacake_redis_max_clients", "Maximum number of Redis connections.", stats->max_clients},
        {"datacake_redis_blocked_clients", "Number of Redis clients that wait in a blocking command.",
         stats->blocked_clients},
        {"datacake_redis_client_memory_bytes", "Buffered commands and replies of Redis clients, in bytes.",
         stats->client_memory_bytes},
        {"datacake_redis_connections_total", "Redis connections that were opened.", stats->connections},
        {"datacake_redis_rejected_connections_total", "Redis connections above --redis-max-clients.",
         stats->rejected_connections},
        {"datacake_redis_disconnected_clients_total", "Redis clients that exceeded a buffer limit.",
         stats->disconnected_clients},
        {"datacake_redis_failed_logins_total", "Redis logins with a wrong user name or password.",
         stats->failed_logins},
        {"datacake_redis_commands_total", "Redis commands that have run.", stats->commands},
        {"datacake_redis_errors_total", "Error replies to Redis commands.", stats->errors},
        {"datacake_redis_received_bytes_total", "Bytes received from Redis clients.", stats->received_bytes},
        {"datacake_redis_sent_bytes_total", "Bytes sent to Redis clients.", stats->sent_bytes},
        {"datacake_redis_keyspace_hits_total", "Redis reads that found data (cache hits).", stats->keyspace_hits},
        {"datacake_redis_keyspace_misses_total", "Redis reads that found no data (cache misses).",
         stats->keyspace_misses},
        {"datacake_redis_evicted_keys_total", "Keys that this node has evicted from cache databases.",
         stats->evicted_keys},
        {"datacake_redis_lost_messages_total", "Pub/sub messages that did not reach another node.",
         stats->lost_messages},
        {"datacake_redis_leaderless",
         "1 if this node has known no leader of the consistent databases for 3 seconds, otherwise 0.",
         stats->is_leaderless},
        {"datacake_redis_consistent_keys", "Number of keys in the consistent databases.", stats->consistent_keys},
        {"datacake_redis_consistent_memory_bytes", "Size of the consistent databases, in bytes.",
         stats->consistent_bytes},
        {"datacake_redis_consistent_max_memory_bytes", "Memory limit of the consistent databases, in bytes, or 0.",
         stats->consistent_max_bytes},
        {"datacake_redis_consistent_evicted_keys_total",
         "Keys that this node has evicted from the consistent databases as their leader.",
         stats->consistent_evicted_keys},
        {"datacake_redis_misconfigured_databases",
         "Number of databases that this node rejects because other nodes use another mode.",
         (uint64_t)__builtin_popcountll(stats->misconfigured_dbs)},
        {"datacake_shards_transactions_total",
         "Commands, scripts and transactions across shards that this node has coordinated.",
         stats->cross_shard_transactions},
        {"datacake_shards_transaction_rounds_total",
         "Rounds of calls to other shards that scripts and commands such as LMOVE have needed.",
         stats->cross_shard_rounds},
        {"datacake_shards_transaction_retries_total",
         "Retries of transactions across shards after a lock, a move or a missing leader.", stats->cross_shard_retries},
        {"datacake_shards_reserved_keys",
         "Number of keys that requests have reserved on the shards that this node leads.", stats->reserved_keys},
        {"datacake_shards_staged_keys",
         "Number of large values that RENAME, COPY or MOVE is sending to the shards that this node leads.",
         stats->staged_keys}};
    for (size_t i = 0; i < sizeof rows / sizeof rows[0]; i++)
        expose_metric(text, rows[i].name, rows[i].help, (double)rows[i].value);
}

/* The samples of a family must be adjacent, so each family is collected separately. */
typedef struct {
    text_t calls, errors, seconds;
} command_samples_t;

static void collect_command(const cake_redis_command_stats_t *stats, void *arg)
{
    command_samples_t *samples = arg;
    char labels[64];
    (void)snprintf(labels, sizeof labels, "command=\"%s\"", stats->name);
    expose_sample(&samples->calls, COMMAND_CALLS, labels, (double)(stats->calls + stats->rejected));
    expose_sample(&samples->errors, COMMAND_ERRORS, labels, (double)(stats->failed + stats->rejected));
    expose_sample(&samples->seconds, COMMAND_SECONDS, labels, (double)stats->run_ns / 1e9);
}

static void write_commands(text_t *text, cake_redis_t *redis)
{
    command_samples_t samples = {0};
    (void)cake_redis_command_stats(redis, collect_command, &samples); /* A closing port reports no commands. */
    expose_family(text, COMMAND_CALLS, "Calls of a Redis command, including rejected calls.");
    expose_collected(text, &samples.calls);
    expose_family(text, COMMAND_ERRORS, "Calls of a Redis command that failed or were rejected.");
    expose_collected(text, &samples.errors);
    expose_family(text, COMMAND_SECONDS,
                  "Time spent running a Redis command, without waiting for commits or replication.");
    expose_collected(text, &samples.seconds);
}

static void write_stops(text_t *text, cake_redis_t *redis)
{
    cake__stops_t stops = {0};
    text_t runs = {0}, seconds = {0};
    (void)cake__redis_stops(redis, &stops); /* A closing port reports no runs. */
    for (const cake__stop_t *stop = stops.entries; stop < stops.entries + CAKE__STOPS; stop++) {
        char labels[sizeof stop->name + sizeof "script=''"];
        if (stop->runs == 0)
            continue;
        (void)snprintf(labels, sizeof labels, "script=\"%s\"", stop->name);
        expose_sample(&runs, STOP_RUNS, labels, (double)stop->runs);
        expose_sample(&seconds, STOP_SECONDS, labels, (double)stop->duration_ns / 1e9);
    }
    expose_family(text, STOP_RUNS, "Exclusive runs of a script through this node, each of which stops all shards.");
    expose_collected(text, &runs);
    expose_family(text, STOP_SECONDS, "Time for which the exclusive runs of a script have stopped all shards.");
    expose_collected(text, &seconds);
}

/* Every node has the whole layout, so the metrics are totals. Labels would give a series for each node and shard. */
static void write_shards(const cake_redis_layout_t *layout, void *text)
{
    uint64_t moving = 0, blocked = 0, oldest_lock_ms = 0, largest = 0, total = 0, responding = 0;
    for (size_t i = 0; i < layout->shard_count; i++) {
        const cake_redis_shard_t *shard = layout->shards[i];
        moving += shard->moving_buckets;
        blocked += shard->obstacle != NULL;
        oldest_lock_ms = shard->oldest_lock_ms > oldest_lock_ms ? shard->oldest_lock_ms : oldest_lock_ms;
        if (shard->number == 0 || shard->leader == 0)
            continue;
        largest = shard->bytes > largest ? shard->bytes : largest;
        total += shard->bytes;
        responding++;
    }
    expose_metric(text, "datacake_shards", "Number of shards, not counting the home group.",
                  layout->shard_count == 0 ? 0 : (double)layout->shard_count - 1);
    expose_metric(text, "datacake_shards_paused", "1 if the moves between shards are paused, otherwise 0.",
                  layout->is_paused);
    expose_metric(text, "datacake_shards_misplaced_buckets",
                  "Estimated number of buckets that have to move until the shards are balanced.",
                  layout->misplaced_buckets);
    expose_metric(text, "datacake_shards_moving_buckets", "Number of buckets that are moving now.", (double)moving);
    expose_metric(text, "datacake_shards_blocked_moves", "Number of shards whose latest move was blocked.",
                  (double)blocked);
    expose_metric(text, "datacake_shards_unserved_buckets", "Number of buckets whose shard has no leader.",
                  layout->unserved_buckets);
    expose_metric(text, "datacake_shards_oldest_lock_seconds", "Age of the oldest lock of a cross-shard transaction.",
                  (double)oldest_lock_ms / 1000);
    expose_metric(text, "datacake_shards_largest_bytes", "Size of the largest shard, in bytes.", (double)largest);
    expose_metric(text, "datacake_shards_mean_bytes", "Mean size of the shards, in bytes.",
                  responding == 0 ? 0 : (double)total / (double)responding);
}

void redis_metrics_write(cake_redis_t *redis, text_t *text)
{
    static const char latency[] = "datacake_redis_command_duration_seconds";
    cake_redis_stats_t stats = CAKE_REDIS_STATS_INIT;
    if (cake_redis_stats(redis, &stats) != 0)
        return;
    write_totals(text, &stats);
    write_stops(text, redis);
    write_commands(text, redis);
    (void)cake_redis_get_layout(redis, write_shards, text); /* A closing port reports no shards. */
    expose_histogram_family(text, latency, "Latency of Redis commands, including commits and replication.");
    expose_histogram(text, latency, "", &stats.command_duration);
}
