/* shards_api.c has the functions of datacake/redis.h that inspect and control sharding. */
#include "resp/modes/consistent/shard_check.h"
#include "resp/server/server.h"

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
    if (redis == NULL || db >= CAKE_REDIS_DBS_MAX || !server->context.dbs[db].capabilities.has_dataset ||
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
