/* admin/load.c implements load.h. The calls of the library block, so each request gets a thread. The client carries the
 * state of a load from chunk to chunk. */
#include "server/admin/load.h"

#include "command.h"
#include "common/phrase.h"
#include "resp/modes/consistent/leader/for_server.h"
#include "server/http/consistent.h"

#include <stdio.h>
#include <stdlib.h>

#define COPY_IDLE_MAX_MS 3600000u

typedef struct load_job {
    cake_shard_progress_t progress;
    cake_copy_options_t copy; /* The names are NULL for a chunk. */
    text_t from, to;
    uint64_t claim, finish; /* These load fences are 0 unless the request names them. */
    uint32_t loading_dbs;
    cake_cluster_outcome_t outcome;
} load_job_t;

static bool is_canceled(void *arg)
{
    const request_t *request = arg;
    return atomic_load(&request->http->is_stopping) || request_is_abandoned(arg);
}

static void *run_job(void *arg)
{
    request_t *request = arg;
    load_job_t *job = request->own;
    cake_node_t *node = request->http->options.node;
    const cake_slice_t chunk = {request->body.data, request->body.len};
    const int err = job->copy.from != NULL ? cake_keyspace_copy(node, &job->copy, &job->outcome)
                                           : cake_shard_load(node, chunk, &job->progress, &job->outcome);
    if (job->copy.from != NULL || err != 0)
        log_line(request->http->options.log, err != 0 ? CAKE_LOG_WARN : CAKE_LOG_INFO, "%s: %s",
                 job->copy.from != NULL ? "keyspace copy" : "restore of the shards", job->outcome.message);
    else if (job->progress.keyspaces > 0)
        log_line(request->http->options.log, CAKE_LOG_INFO, "restore of the shards: loaded %s",
                 phrase_count((int64_t)job->progress.keyspaces, "sharded keyspace").text);
    http_leave(request->http);
    request_done(&(cake_result_t){.err = err == CAKE_ECORRUPT ? CAKE_EINVAL : err, .message = job->outcome.message},
                 request);
    return NULL;
}

static load_job_t *create_job(request_t *request)
{
    load_job_t *job = request->own = malloc(sizeof *job);
    if (job == NULL)
        return NULL;
    *job = (load_job_t){CAKE_SHARD_PROGRESS_INIT, CAKE_COPY_OPTIONS_INIT, .outcome = CAKE_CLUSTER_OUTCOME_INIT};
    job->progress.is_canceled = job->copy.is_canceled = is_canceled;
    job->progress.arg = job->copy.arg = request;
    return job;
}

static uint64_t take_number(request_t *request, const char *name, uint64_t most)
{
    const char *text = request_query(request, name);
    uint64_t number = 0;
    if (text != NULL && parse_number(text, 0, most, &number) != 0)
        request_refuse(request, 400, "invalid_argument", "%s must be a number from 0 to %llu", name,
                       (unsigned long long)most);
    return number;
}

static const char *take_name(request_t *request, const char *name, text_t *text)
{
    if (request_query(request, name) == NULL || request_query_bytes(request, name, text) != 0 || text->len == 0 ||
        text->len > CAKE_KEYSPACE_NAME_MAX || !is_utf8_name(text->data, text->len))
        request_refuse(request, 400, "invalid_argument", "%s must be the name of a keyspace", name);
    return text->data;
}

static httpd_next_t start_job(request_t *request, void *(*run)(void *arg))
{
    if (request->refusal != 0)
        return request_error(request, CAKE_EINVAL, NULL);
    job_start(request, run);
    return HTTPD_GO_ON;
}

static httpd_next_t respond(request_t *request, json_t *body)
{
    if (request->answer.err == 0)
        return request_json(request, 200, body, 0);
    json_decref(body);
    return request_error(request, request->answer.err, request->answer.message);
}

httpd_next_t load_chunk(request_t *request)
{
    load_job_t *job = request->own;
    if (request->is_started)
        return respond(request,
                       json_pack("{s:I,s:I,s:I}", "load", (json_int_t)job->progress.load, "keyspaces",
                                 (json_int_t)job->progress.keyspaces, "records", (json_int_t)job->progress.records));
    if ((job = create_job(request)) == NULL)
        return request_error(request, CAKE_ENOMEM, NULL);
    job->progress.chunks = take_number(request, "chunk", INT64_MAX);
    job->progress.load = take_number(request, "load", INT64_MAX);
    return start_job(request, run_job);
}

static int change_fence(load_job_t *job, cake_redis_t *redis, unsigned db)
{
    const uint64_t own = job->claim | job->finish;
    uint64_t fence = 0;
    const char *problem = NULL;
    int err = cake_redis_swap_fence(redis, db, 0, 0, &fence);
    if (err == 0 && cake__is_load_fence(fence)) {
        job->loading_dbs |= 1u << db;
        if (own != 0 && !cake__is_same_load(fence, own))
            problem = "the cluster was restored from another backup; use that backup";
        else if (own != 0)
            err = cake_redis_swap_fence(redis, db, job->finish != 0 ? own : fence, job->claim, &fence);
        if (own != 0 && err == 0 && problem == NULL && fence != job->claim)
            problem = "another run of datacake restore has taken over; let that run finish";
    }
    snprintf(job->outcome.message, sizeof job->outcome.message, "cannot load database %u: %s", db,
             problem != NULL ? problem : cake_strerror(err));
    return problem != NULL ? CAKE_ECONFLICT : err;
}

static void log_fences(const load_job_t *job, const log_t *log, int err)
{
    if (err != 0)
        log_line(log, CAKE_LOG_WARN, "restore of the shards: %s", job->outcome.message);
    for (uint32_t dbs = err == 0 ? job->loading_dbs : 0; dbs != 0; dbs &= dbs - 1)
        log_line(log, CAKE_LOG_INFO, "restore of the shards: %s database %d", job->claim != 0 ? "loading" : "loaded",
                 __builtin_ctz(dbs));
}

static void *change_fences(void *arg)
{
    request_t *request = arg;
    load_job_t *job = request->own;
    const http_options_t *options = &request->http->options;
    int err = 0;
    for (unsigned db = 0; err == 0 && db < CAKE_REDIS_DBS_MAX; db++)
        err = (options->redis_modes->consistent_dbs >> db & 1) != 0 ? change_fence(job, options->redis, db) : 0;
    if (job->claim != 0 || job->finish != 0)
        log_fences(job, options->log, err);
    http_leave(request->http);
    request_done(&(cake_result_t){.err = err, .message = job->outcome.message}, request);
    return NULL;
}

httpd_next_t load_databases(request_t *request)
{
    load_job_t *job = request->own;
    if (request->is_started)
        return respond(request, json_pack("{s:i}", "databases", (int)job->loading_dbs));
    if ((job = create_job(request)) == NULL)
        return request_error(request, CAKE_ENOMEM, NULL);
    job->claim = take_number(request, "claim", CAKE_REDIS_FENCE_MAX);
    job->finish = take_number(request, "finish", CAKE_REDIS_FENCE_MAX);
    if (job->claim != 0 && job->finish != 0)
        request_refuse(request, 400, "invalid_argument", "use only one of claim and finish");
    return start_job(request, change_fences);
}

httpd_next_t load_copy(request_t *request)
{
    load_job_t *job = request->own;
    if (request->is_started)
        return respond(request, json_pack("{s:s}", "message", job->outcome.message));
    if ((job = create_job(request)) == NULL)
        return request_error(request, CAKE_ENOMEM, NULL);
    job->copy.from = take_name(request, "from", &job->from);
    job->copy.to = take_name(request, "to", &job->to);
    job->copy.shards = (uint32_t)take_number(request, "shards", UINT32_MAX);
    job->copy.replicas = (uint32_t)take_number(request, "replicas", UINT32_MAX);
    job->copy.idle_ms = take_number(request, "idle_ms", COPY_IDLE_MAX_MS);
    job->copy.may_be_unverified = request_query_flag(request, "unverified");
    job->copy.confirm = request_query_flag(request, "confirm");
    if (request->refusal == 0 && job->copy.to != NULL)
        consistent_refuse_sharding(request, job->copy.to);
    return start_job(request, run_job);
}

void load_end(request_t *request)
{
    load_job_t *job = request->own;
    if (job == NULL)
        return;
    text_free(&job->from);
    text_free(&job->to);
    free(job);
}
