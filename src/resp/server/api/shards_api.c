/* shards_api.c has the functions of datacake/redis.h that inspect and control sharding. */
#include "group/placement/ring.h"
#include "resp/modes/consistent/control/control.h"
#include "resp/modes/consistent/node/shard_check.h"
#include "resp/server/server.h"
#include "store/frontend.h"

/* ---- The layout -------------------------------------------------------------------------------------------------- */

typedef struct layout_request {
    const cake__resp_server_t *server;
    cake_redis_layout_fn fn;
    void *arg;
} layout_request_t;

/* An interrupted move is simply tried again, so it has no obstacle. */
static const char *describe_obstacle(uint64_t obstacle)
{
    if (obstacle == CAKE__MOVE_TARGET_FULL)
        return "the keys exceed the target's share of maxmemory, or its disk";
    return obstacle == CAKE__MOVE_TARGET_UNREACHABLE ? "the target has no majority" : NULL;
}

/* After a SWAPDB, the shards have the keys of a database before the plan says so. */
static uint32_t find_sharded_dbs(const cake__consistent_t *consistent)
{
    return consistent->sharding.plan.sharded_dbs | atomic_load(&consistent->sharding.dbs);
}

/* The reports come through the home group. The leader is known from heartbeats, also while the home group is down. */
static cake_redis_shard_t describe_shard(const cake__consistent_t *consistent, const cake__planned_shard_t *planned)
{
    const cake__shard_t *local = cake__shards_find(consistent, planned->number);
    const bool has_leader = local != NULL && cake__shard_is_ready(local);
    const cake__shard_report_t *report = &planned->report;
    cake_redis_shard_t shard = {.number = planned->number,
                                .leader = has_leader ? cake__executor_leader(&local->executor) : 0,
                                .members = planned->members,
                                .member_count = planned->member_count,
                                .is_leaving = planned->is_leaving,
                                .bytes = report->bytes,
                                .commands = report->commands,
                                .locks = report->prepared,
                                .oldest_lock_ms = report->oldest_lock_ms,
                                .moving_buckets = (uint32_t)report->moving_buckets,
                                .move_db = (unsigned)report->move_db,
                                .move_target = (unsigned)report->move_target,
                                .obstacle = describe_obstacle(report->obstacle)};
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++)
        shard.keys += (find_sharded_dbs(consistent) >> db & 1) != 0 ? report->keys[db] : 0;
    return shard;
}

static void count_buckets(const cake__shard_plan_t *plan, const uint16_t *owners, cake_redis_shard_t *shards,
                          cake_redis_layout_t *layout)
{
    for (unsigned bucket = 0; bucket < CAKE__BUCKETS; bucket++) {
        const cake__planned_shard_t *planned = cake__plan_find(plan, owners[bucket]);
        cake_redis_shard_t *shard = planned == NULL ? NULL : &shards[planned - plan->shards];
        if (shard != NULL)
            shard->buckets++;
        layout->unserved_buckets += shard == NULL || shard->leader == 0;
    }
}

static int report_layout(void *arg)
{
    static const uint16_t all_at_home[CAKE__BUCKETS];
    const layout_request_t *request = arg;
    const cake_alloc_t *alloc = request->server->alloc;
    const cake__shard_plan_t *plan = &request->server->consistent.sharding.plan;
    const cake__bucket_maps_t *maps = &request->server->consistent.sharding.maps;
    const cake_groups_t *groups = request->server->consistent.dbs == 0 ? NULL : request->server->consistent.groups;
    const uint32_t sharded_dbs = plan->count == 0 ? 0 : find_sharded_dbs(&request->server->consistent);
    cake_redis_shard_t *shards = cake__calloc(alloc, plan->count + 1, sizeof *shards);
    const cake_redis_shard_t **pointers =
        (const cake_redis_shard_t **)cake__calloc(alloc, plan->count + 1, sizeof(void *));
    const int err = shards == NULL || pointers == NULL ? CAKE_ENOMEM : 0;
    cake_redis_layout_t layout = {.shards = pointers,
                                  .shard_count = sharded_dbs != 0 || plan->count > 1 ? plan->count : 0,
                                  .returning_dbs = sharded_dbs & ~plan->wanted_dbs,
                                  .misplaced_buckets = request->server->consistent.sharding.misplaced_buckets,
                                  .is_paused = plan->is_paused || (groups != NULL && cake__groups_are_paused(groups))};
    for (size_t i = 0; err == 0 && i < plan->count; i++) {
        shards[i] = describe_shard(&request->server->consistent, &plan->shards[i]);
        pointers[i] = &shards[i];
        layout.unserved_buckets += shards[i].leader == 0 ? 0 : (uint32_t)plan->shards[i].report.lost_buckets;
    }
    for (unsigned db = 0; err == 0 && db < CAKE_REDIS_DBS_MAX; db++) {
        if ((sharded_dbs >> db & 1) == 0)
            continue;
        layout.owners[db] = maps->dbs[db] == NULL ? all_at_home : maps->dbs[db]->owners;
        count_buckets(plan, layout.owners[db], shards, &layout);
    }
    /* A shard reports its obstacle until its next move, even if no move is needed anymore. */
    for (size_t i = 0; err == 0 && i < plan->count; i++) {
        const cake__planned_shard_t *target = cake__plan_find(plan, (uint16_t)shards[i].move_target);
        if (layout.misplaced_buckets == 0 || target == NULL || target->is_leaving ||
            (target->number == CAKE__HOME && layout.returning_dbs == 0))
            shards[i].obstacle = NULL;
    }
    if (err == 0)
        request->fn(&layout, request->arg);
    cake__free(alloc, shards);
    cake__free(alloc, (void *)pointers);
    return err;
}

int cake_redis_get_layout(cake_redis_t *redis, cake_redis_layout_fn fn, void *arg)
{
    _Static_assert(CAKE_REDIS_BUCKETS == CAKE__BUCKETS, "the public header repeats the number of buckets");
    if (redis == NULL || fn == NULL)
        return CAKE_EINVAL;
    layout_request_t request = {(cake__resp_server_t *)redis, fn, arg};
    return cake__store_run(request.server->store, report_layout, &request);
}

/* ---- Pausing ----------------------------------------------------------------------------------------------------- */

typedef struct pause_call {
    cake__resp_server_t *server;
    bool is_paused;
    cake_redis_pause_fn fn;
    void *arg;
} pause_call_t;

static void on_paused(int err, const cake__shard_verdict_t *verdict, void *arg)
{
    const pause_call_t call = *(const pause_call_t *)arg;
    cake__free(call.server->alloc, arg);
    call.fn(err == 0 && verdict->refusal != CAKE__ACCEPTED ? CAKE_EUNAVAILABLE : err, call.arg);
}

static int start_pause(void *arg)
{
    const pause_call_t *wanted = arg;
    cake__resp_server_t *server = wanted->server;
    /* Pausing stores the list of shards, after which replicas of version 0.3.0 would receive no more log entries. */
    if (!cake__store_understands(server->store, CAKE__FEATURE_SHARDS))
        return CAKE_EVERSION;
    pause_call_t *call = cake__memdup(server->alloc, wanted, sizeof *call);
    if (call == NULL)
        return CAKE_ENOMEM;
    const cake__envelope_t envelope = {CAKE__VERB_PAUSE, .is_paused = call->is_paused};
    const int err = cake__settlement_call_home(&server->consistent, &envelope, on_paused, call);
    if (err != 0)
        cake__free(server->alloc, call);
    return err;
}

int cake_redis_pause_moves_async(cake_redis_t *redis, bool is_paused, cake_redis_pause_fn fn, void *arg)
{
    pause_call_t call = {(cake__resp_server_t *)redis, is_paused, fn, arg};
    if (redis == NULL || fn == NULL || atomic_load(&call.server->databases.consistent) == 0)
        return CAKE_EINVAL;
    return cake__store_run(call.server->store, start_pause, &call);
}

/* ---- The shard check --------------------------------------------------------------------------------------------- */

typedef struct check_request {
    cake__resp_context_t *context;
    unsigned db;
    uint64_t duration_ms;
    cake_redis_shard_check_fn fn;
    void *arg;
} check_request_t;

static int start_check(void *arg)
{
    const check_request_t *request = arg;
    return cake__shard_check_start(request->context, request->db, request->duration_ms);
}

int cake_redis_start_shard_check(cake_redis_t *redis, unsigned db, uint64_t duration_ms)
{
    cake__resp_server_t *server = (cake__resp_server_t *)redis;
    if (redis == NULL || !cake__is_db_in(&server->databases.consistent, db) ||
        duration_ms > CAKE_REDIS_SHARD_CHECK_MAX_MS)
        return CAKE_EINVAL;
    check_request_t request = {&server->context, db, duration_ms};
    return cake__store_run(server->store, start_check, &request);
}

static int report_check(void *arg)
{
    const check_request_t *request = arg;
    return cake__shard_check_report(request->context, request->fn, request->arg);
}

int cake_redis_read_shard_check(cake_redis_t *redis, cake_redis_shard_check_fn fn, void *arg)
{
    cake__resp_server_t *server = (cake__resp_server_t *)redis;
    if (redis == NULL || fn == NULL)
        return CAKE_EINVAL;
    check_request_t request = {&server->context, .fn = fn, .arg = arg};
    return cake__store_run(server->store, report_check, &request);
}
