#include "server/admin/shards.h"

#include "cluster/operations/for_server.h"
#include "server/http/store_shards.h"

#define PAUSE_TIMEOUT_MS 15000u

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

json_t *shards_describe(const http_options_t *options)
{
    json_t *result = NULL;
    const int is_paused = cake__cluster_is_paused(options->node);
    if (is_paused < 0)
        return NULL;
    if (options->redis == NULL)
        describe_layout(&(cake_redis_layout_t){0}, (void *)&result);
    else
        (void)cake_redis_get_layout(options->redis, describe_layout, (void *)&result);
    if (is_paused) {
        json_object_set_new(result, "paused", json_true());
        json_object_set_new(result, "all_data", json_true());
    }
    return result;
}

httpd_next_t shards_get(request_t *request)
{
    if (store_shards_await(request))
        return HTTPD_GO_ON;
    if (request->answer.err != 0)
        return request_answer_error(request);
    json_t *result = shards_describe(&request->http->options);
    if (json_object_set_new(result, "store", store_shards_describe(request->own)) == 0)
        return request_json(request, 200, result, 0);
    json_decref(result);
    return request_error(request, CAKE_ENOMEM, NULL);
}

/* ---- Pausing ----------------------------------------------------------------------------------------------------- */

/* The pause is stored in the cluster record. While a node is too old for that, only the sharded databases can pause,
 * and their home group stores the pause. A resume clears both places. */
typedef enum { STAGE_RECORD, STAGE_HOME_GROUP } pause_stage_t;

static void on_recorded(int err, const cake_cluster_outcome_t *outcome, void *request)
{
    request_done(&(cake_result_t){.err = err == CAKE_ECANCELED ? CAKE_ECLOSED : err, .message = outcome->message},
                 request);
}

static bool is_server_stopping(void *http)
{
    return atomic_load(&((http_t *)http)->is_stopping);
}

static httpd_next_t change_record(request_t *request, bool is_paused)
{
    http_t *http = request->http; /* The request may be freed as soon as the operation has started. */
    const cake_cluster_operation_t operation = {.size = sizeof operation,
                                                .action =
                                                    is_paused ? CAKE_CLUSTER_PAUSE_MOVES : CAKE_CLUSTER_RESUME_MOVES,
                                                .timeout_ms = PAUSE_TIMEOUT_MS,
                                                .is_canceled = is_server_stopping,
                                                .arg = http};
    if (!http_enter(http))
        return request_error(request, CAKE_ECLOSED, NULL);
    request->number = STAGE_RECORD;
    request_suspend(request);
    const int err = cake_cluster_operate_async(http->options.node, &operation, on_recorded, request);
    http_leave(http);
    if (err != 0)
        request_not_started(request, err);
    return HTTPD_GO_ON;
}

static void on_home_group_changed(int err, void *request)
{
    request_done(&(cake_result_t){.err = err, .message = ""}, request);
}

static httpd_next_t change_home_group(request_t *request, bool is_paused)
{
    request->number = STAGE_HOME_GROUP;
    request->answer.err = 0;
    request_suspend(request);
    const int err =
        cake_redis_pause_moves_async(request->http->options.redis, is_paused, on_home_group_changed, request);
    if (err != 0)
        request_not_started(request, err);
    return HTTPD_GO_ON;
}

static httpd_next_t set_paused(request_t *request, bool is_paused)
{
    if (!request->is_started)
        return change_record(request, is_paused);
    const int err = request->answer.err;
    const bool is_record = request->number == STAGE_RECORD;
    if (is_record && request->http->options.redis_modes->consistent_dbs != 0 && err == (is_paused ? CAKE_EVERSION : 0))
        return change_home_group(request, is_paused);
    if (err == 0)
        log_line(request->http->options.log, CAKE_LOG_INFO, "an operator has %s the moves of %s",
                 is_paused ? "paused" : "resumed", is_paused && !is_record ? "the sharded databases" : "all data");
    if (err == 0)
        return request_json(request, 200,
                            is_paused ? json_pack("{s:b,s:b}", "paused", true, "all_data", is_record)
                                      : json_pack("{s:b}", "paused", false),
                            0);
    if (is_record)
        return request_error(request, err, request->answer.message);
    return request_error(request, err,
                         err == CAKE_EVERSION
                             ? "a node's version has no shards; finish the upgrade first"
                             : "the home group has not confirmed the change; run datacake doctor, and try again");
}

httpd_next_t shards_pause(request_t *request)
{
    return set_paused(request, true);
}

httpd_next_t shards_resume(request_t *request)
{
    return set_paused(request, false);
}
