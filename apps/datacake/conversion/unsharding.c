#include "conversion/unsharding.h"

#include "common/clock.h"
#include "conversion/reader.h"
#include "conversion/record.h"
#include "conversion/room.h"

#include <stdio.h>

#define POLL_NS      50000000
#define STALL_MS     600000u /* The wait fails after this time without a returned bucket. */
#define BLOCKED_MS   30000u  /* This shorter time applies while a shard reports an obstacle. */
#define HOME_GROUP   0u
#define BUCKET_SLOTS (16384u / CAKE_REDIS_BUCKETS)

/* This struct has the facts of the layout that concern one database. */
typedef struct placement {
    unsigned db;
    bool is_sharded, is_paused;
    bool is_away[CAKE_REDIS_BUCKETS]; /* The bucket is outside the home group. */
    uint32_t away_count;
    uint64_t home_bytes;
    char obstacle[120]; /* The text is empty unless a move has failed. */
} placement_t;

static void note_layout(const cake_redis_layout_t *layout, void *arg)
{
    placement_t *placement = arg;
    const uint16_t *owners = layout->owners[placement->db];
    placement->is_sharded = owners != NULL;
    placement->is_paused = layout->is_paused;
    for (size_t i = 0; owners != NULL && i < CAKE_REDIS_BUCKETS; i++) {
        placement->is_away[i] = owners[i] != HOME_GROUP;
        placement->away_count += placement->is_away[i];
    }
    for (size_t i = 0; i < layout->shard_count; i++) {
        const cake_redis_shard_t *shard = layout->shards[i];
        if (shard->number == HOME_GROUP)
            placement->home_bytes = shard->bytes;
        if (shard->obstacle != NULL && shard->move_db == placement->db)
            (void)snprintf(placement->obstacle, sizeof placement->obstacle, "%s", shard->obstacle);
    }
}

static bool read_placement(const conversion_host_t *host, unsigned db, placement_t *out, problem_t *problem)
{
    *out = (placement_t){db};
    const int err =
        atomic_load(host->is_stopping) ? CAKE_ECLOSED : cake_redis_get_layout(host->node->redis, note_layout, out);
    return err == 0 ||
           problem_set(problem, PROBLEM_FATAL, "cannot read the layout of the shards: %s", cake_strerror(err));
}

static bool check_unpaused(const placement_t *placement, problem_t *problem)
{
    return !placement->is_paused ||
           problem_set(problem, PROBLEM_FATAL,
                       "the keys of database %u must leave its shards, but the moves are paused; run: datacake shards "
                       "--resume",
                       placement->db);
}

bool unsharding_is_needed(const conversion_host_t *host, unsigned db, bool *is_sharded, problem_t *problem)
{
    placement_t placement;
    const bool is_known = read_placement(host, db, &placement, problem);
    *is_sharded = placement.is_sharded;
    return is_known;
}

/* ---- The room in the home group ---------------------------------------------------------------------------------- */

typedef struct measurement {
    const placement_t *placement;
    port_t port;
    uint64_t away_bytes;
} measurement_t;

static bool measure_page(void *arg, stored_key_t *keys, size_t count)
{
    measurement_t *measurement = arg;
    for (size_t i = 0; i < count; i++) {
        if (measurement->placement->is_away[cake_redis_slot(keys[i].name) / BUCKET_SLOTS])
            port_queue(&measurement->port, WORDS(WORD("MEMORY"), WORD("USAGE"), keys[i].name));
    }
    redisReply *replies = port_run(&measurement->port);
    if (replies == NULL)
        return false;
    for (size_t i = 0; i < replies->elements; i++)
        measurement->away_bytes += (uint64_t)reply_at(replies, i)->integer;
    freeReplyObject(replies);
    return true;
}

bool unsharding_check(const conversion_host_t *host, unsigned db, problem_t *problem)
{
    placement_t placement;
    measurement_t measurement = {&placement, {host->node->redis, db, .is_stopping = host->is_stopping, problem}};
    const key_source_t source = {.port = &measurement.port, .can_scan = true};
    uint64_t max_bytes = 0;
    const bool is_measured = read_placement(host, db, &placement, problem) && check_unpaused(&placement, problem) &&
                             read_max_memory(&measurement.port, &max_bytes) &&
                             (max_bytes == 0 || walk_keys(&source, measure_page, &measurement));
    port_free(&measurement.port);
    const unsigned long long needed_bytes = placement.home_bytes + measurement.away_bytes;
    if (!is_measured || max_bytes == 0 || needed_bytes <= max_bytes)
        return is_measured;
    return problem_set(problem, PROBLEM_FATAL,
                       "the keys of database %u must pass through one Raft group, which would need %llu bytes, but "
                       "maxmemory is %llu; raise the limit with: datacake config set maxmemory SIZE",
                       db, needed_bytes, (unsigned long long)max_bytes);
}

/* ---- Waiting ----------------------------------------------------------------------------------------------------- */

static bool follow_moves(const conversion_host_t *host, unsigned db, problem_t *problem)
{
    placement_t placement;
    uint32_t fewest = UINT32_MAX;
    for (uint64_t moved_ms = 0; read_placement(host, db, &placement, problem);) {
        if (!placement.is_sharded)
            return true;
        if (!check_unpaused(&placement, problem))
            return false;
        if (placement.away_count < fewest) {
            fewest = placement.away_count;
            moved_ms = monotonic_ms();
        }
        const bool is_blocked = placement.obstacle[0] != '\0';
        if (monotonic_ms() - moved_ms >= (is_blocked ? BLOCKED_MS : STALL_MS))
            return problem_set(problem, PROBLEM_FATAL,
                               "%u buckets of database %u have not left their shards%s%s; see datacake shards",
                               placement.away_count, db, is_blocked ? ", because " : "", placement.obstacle);
        atomic_store(&host->node->modes->returning_buckets, placement.away_count);
        nanosleep(&(struct timespec){.tv_nsec = POLL_NS}, NULL);
    }
    return false;
}

bool unsharding_await(const conversion_host_t *host, unsigned db, problem_t *problem)
{
    const bool has_returned = follow_moves(host, db, problem);
    atomic_store(&host->node->modes->returning_buckets, 0);
    return has_returned;
}
