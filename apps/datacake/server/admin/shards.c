#include "server/admin/shards.h"

#include "server/http/store_shards.h"

/* ---- Describing -------------------------------------------------------------------------------------------------- */

static json_t *describe_move(const cake_redis_shard_t *shard)
{
    if (shard->moving_buckets == 0 && shard->obstacle == NULL)
        return NULL;
    return json_pack("{s:i,s:i,s:i,s:s*}", "db", (int)shard->move_db, "target", (int)shard->move_target, "buckets",
                     (int)shard->moving_buckets, "blocked_by", shard->obstacle);
}

static json_t *describe_shard(const cake_redis_shard_t *shard)
{
    json_t *replicas = json_array();
    for (size_t i = 0; i < shard->member_count; i++)
        json_array_append_new(replicas, json_integer(shard->members[i]));
    return json_pack("{s:i,s:i,s:o,s:b,s:i,s:I,s:I,s:I,s:I,s:I,s:o*}", "number", (int)shard->number, "leader",
                     (int)shard->leader, "replicas", replicas, "leaving", shard->is_leaving, "buckets",
                     (int)shard->buckets, "keys", (json_int_t)shard->keys, "bytes", (json_int_t)shard->bytes,
                     "commands", (json_int_t)shard->commands, "locks", (json_int_t)shard->locks, "oldest_lock_ms",
                     (json_int_t)shard->oldest_lock_ms, "move", describe_move(shard));
}

/* Each range is [first bucket, last bucket, shard]. */
static json_t *describe_ranges(const uint16_t *owners)
{
    json_t *ranges = json_array();
    for (unsigned first = 0, end = 1; end <= CAKE_REDIS_BUCKETS; end++) {
        if (end < CAKE_REDIS_BUCKETS && owners[end] == owners[first])
            continue;
        json_array_append_new(ranges, json_pack("[i,i,i]", (int)first, (int)end - 1, (int)owners[first]));
        first = end;
    }
    return ranges;
}

static void describe_layout(const cake_redis_layout_t *layout, void *out)
{
    json_t *databases = json_array(), *shards = json_array();
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        if (layout->owners[db] != NULL)
            json_array_append_new(databases, json_pack("{s:i,s:b,s:o}", "number", (int)db, "returning",
                                                       (layout->returning_dbs >> db & 1) != 0, "ranges",
                                                       describe_ranges(layout->owners[db])));
    }
    for (size_t i = 0; i < layout->shard_count; i++)
        json_array_append_new(shards, describe_shard(layout->shards[i]));
    *(json_t **)out = json_pack("{s:b,s:i,s:i,s:o,s:o}", "paused", layout->is_paused, "misplaced_buckets",
                                (int)layout->misplaced_buckets, "unserved_buckets", (int)layout->unserved_buckets,
                                "databases", databases, "shards", shards);
}

json_t *shards_describe(cake_redis_t *redis)
{
    json_t *result = NULL;
    if (redis == NULL)
        describe_layout(&(cake_redis_layout_t){0}, (void *)&result);
    else
        (void)cake_redis_get_layout(redis, describe_layout, (void *)&result);
    return result;
}

httpd_next_t shards_get(request_t *request)
{
    if (store_shards_await(request))
        return HTTPD_GO_ON;
    if (request->answer.err != 0)
        return request_answer_error(request);
    json_t *result = shards_describe(request->http->options.redis);
    if (json_object_set_new(result, "store", store_shards_describe(request->own)) == 0)
        return request_json(request, 200, result, 0);
    json_decref(result);
    return request_error(request, CAKE_ENOMEM, NULL);
}

/* ---- Pausing ----------------------------------------------------------------------------------------------------- */

static void on_paused(int err, void *request)
{
    request_done(&(cake_result_t){.err = err, .message = ""}, request);
}

static httpd_next_t set_paused(request_t *request, bool is_paused)
{
    const http_options_t *options = &request->http->options;
    if (request->is_started && request->answer.err == 0)
        return request_json(request, 200, json_pack("{s:b}", "paused", is_paused), 0);
    if (request->is_started && request->answer.err == CAKE_EVERSION)
        return request_error(request, CAKE_EVERSION, "a node's version has no shards; finish the upgrade first");
    if (request->is_started)
        return request_error(request, request->answer.err,
                             "the home group has not confirmed the change; run datacake doctor, and try again");
    if (options->consistent_dbs == 0)
        return request_error(request, CAKE_ECONFLICT,
                             "this node has no consistent database, so it has no shards; see --redis-db");
    request_suspend(request);
    const int err = cake_redis_pause_moves_async(options->redis, is_paused, on_paused, request);
    if (err != 0)
        request_not_started(request, err);
    return HTTPD_GO_ON;
}

httpd_next_t shards_pause(request_t *request)
{
    return set_paused(request, true);
}

httpd_next_t shards_resume(request_t *request)
{
    return set_paused(request, false);
}
