/* admin/cluster.c runs an operation of the cluster for a request, and can stream its progress as lines of JSON.
 *
 * The operation runs on the node's event loop and needs no thread. It is canceled when its client has gone. */
#include "server/admin/cluster.h"

#include "cluster/operations/for_server.h"
#include "server/http/consistent.h"

#include <stdlib.h>
#include <string.h>

#include <datacake/cluster.h>
#include <datacake/group.h>

#define TIMEOUT_MAX_MS   (7 * 24 * 3600 * 1000)
#define VERIFY_MAX_MS    (3600 * 1000)
#define UNSENT_MAX       (64u << 10) /* Progress is dropped while the client has this many bytes left to read. */
#define DATA_CENTERS_MAX 16u
#define NEEDS_CONFIRM    "needs_confirm"

#define TOO_MANY "this node is already running too many operations; wait until one has ended, or use another node"

/* The request and the operation share this struct, and the last of them to end frees it. */
typedef struct {
    pthread_mutex_t lock; /* The lock protects all members. */
    request_t *request;   /* This is NULL after the request has ended. */
    bool is_running;
    bool is_suspended;
    bool is_streamed;
    uint16_t forgotten;
    text_t unsent;
    text_t message; /* This text has all lines of the outcome, whose own message has a limited size. */
    int err;
    bool needs_confirm;
} cluster_job_t;

/* Unlocks the job, and frees it if neither the request nor the operation needs it. */
static void release_job(cluster_job_t *job)
{
    const bool is_unused = job->request == NULL && !job->is_running;
    pthread_mutex_unlock(&job->lock);
    if (!is_unused)
        return;
    pthread_mutex_destroy(&job->lock);
    text_free(&job->unsent);
    text_free(&job->message);
    free(job);
}

/* The response breaks if the message is incomplete, because a client must not confirm losses that it has not seen. */
static void write_outcome(const cluster_job_t *job, text_t *json)
{
    json->failed |= job->message.failed;
    if (job->err != 0)
        text_printf(json, "{\"error\":{\"code\":\"%s\",",
                    job->needs_confirm ? NEEDS_CONFIRM : request_error_code(job->err));
    else if (job->forgotten != 0)
        text_printf(json, "{\"forgotten\":%u,", job->forgotten);
    else
        text_add(json, "{");
    text_add(json, "\"message\":");
    text_json_bytes(json, cake_slice_str(job->message.data != NULL ? job->message.data : ""));
    text_add(json, job->err != 0 ? "}}\n" : "}\n");
}

/* ---- Callbacks of the operation ---------------------------------------------------------------------------------- */

static void wake_request(cluster_job_t *job)
{
    if (job->is_suspended)
        httpd_resume(job->request->connection);
    job->is_suspended = false;
}

static void on_progress(const char *message, void *arg)
{
    cluster_job_t *job = arg;
    pthread_mutex_lock(&job->lock);
    if (job->is_streamed && job->unsent.len < UNSENT_MAX) {
        text_add(&job->unsent, "{\"progress\":");
        text_json_bytes(&job->unsent, cake_slice_str(message));
        text_add(&job->unsent, "}\n");
        wake_request(job);
    }
    pthread_mutex_unlock(&job->lock);
}

static void on_line(const char *line, void *arg)
{
    cluster_job_t *job = arg;
    pthread_mutex_lock(&job->lock);
    text_printf(&job->message, "%s%s", job->message.len > 0 ? "\n" : "", line);
    pthread_mutex_unlock(&job->lock);
}

static bool is_canceled(void *arg)
{
    cluster_job_t *job = arg;
    pthread_mutex_lock(&job->lock);
    const request_t *request = job->request;
    const bool has_ended = request == NULL || atomic_load(&request->http->is_stopping) ||
                           (job->is_suspended && httpd_has_gone(request->connection));
    pthread_mutex_unlock(&job->lock);
    return has_ended;
}

static void on_outcome(int err, const cake_cluster_outcome_t *outcome, void *arg)
{
    cluster_job_t *job = arg;
    pthread_mutex_lock(&job->lock);
    job->is_running = false;
    job->err = err == CAKE_ECANCELED ? CAKE_ECLOSED : err; /* Only a stop of the server cancels a waiting client. */
    job->needs_confirm = outcome->needs_confirm;
    if (job->err == CAKE_ECLOSED) {
        text_clear(&job->message);
        text_add(&job->message, "this node is stopping; repeat the command against another node to continue");
    }
    write_outcome(job, &job->unsent);
    wake_request(job);
    release_job(job);
}

/* ---- Responses --------------------------------------------------------------------------------------------------- */

static void suspend_request(cluster_job_t *job)
{
    job->is_suspended = true;
    httpd_suspend(job->request->connection);
}

static ssize_t read_lines(void *arg, char *out, size_t max)
{
    cluster_job_t *job = arg;
    text_t *unsent = &job->unsent;
    pthread_mutex_lock(&job->lock);
    ssize_t len = (ssize_t)(unsent->len < max ? unsent->len : max);
    if (unsent->failed) {
        len = HTTPD_STREAM_BREAKS;
    } else if (len > 0) {
        memcpy(out, unsent->data, (size_t)len);
        unsent->len -= (size_t)len;
        memmove(unsent->data, unsent->data + len, unsent->len);
    } else if (job->is_running) {
        suspend_request(job);
    } else {
        len = HTTPD_STREAM_ENDS;
    }
    pthread_mutex_unlock(&job->lock);
    return len;
}

static httpd_next_t respond_when_done(request_t *request, cluster_job_t *job)
{
    pthread_mutex_lock(&job->lock);
    const bool is_running = job->is_running;
    if (is_running)
        suspend_request(job);
    pthread_mutex_unlock(&job->lock);
    if (is_running)
        return HTTPD_GO_ON;
    text_t json = job->unsent;
    job->unsent = TEXT_INIT(0); /* The response owns the text from here on. */
    return request_text(request, job->err == 0 ? 200 : request_error_status(job->err), "application/json", &json);
}

/* ---- Requests ---------------------------------------------------------------------------------------------------- */

/* Reads a number of replicas, or an object with a number for each data center. The operation checks the limits. */
static bool read_replicas(json_t *replicas, cake_cluster_operation_t *operation,
                          cake_data_center_replicas_t data_centers[DATA_CENTERS_MAX])
{
    const char *name;
    json_t *count;
    if (!json_is_object(replicas)) {
        operation->count = (uint32_t)json_integer_value(replicas);
        return json_integer_value(replicas) >= 1 && json_integer_value(replicas) <= UINT16_MAX;
    }
    operation->data_centers = data_centers;
    json_object_foreach(replicas, name, count)
    {
        const json_int_t number = json_integer_value(count);
        if (operation->data_center_count == DATA_CENTERS_MAX || number < 1 || number > UINT16_MAX)
            return false;
        data_centers[operation->data_center_count++] = (cake_data_center_replicas_t){name, (uint32_t)number};
    }
    return operation->data_center_count > 0;
}

/* Returns NULL, or an example of a valid body if the body is invalid. The strings of *operation point into body. */
static const char *read_operation(json_t *body, cake_cluster_operation_t *operation,
                                  cake_data_center_replicas_t data_centers[DATA_CENTERS_MAX])
{
    json_int_t number = 1, timeout_ms = 0;
    int drain = 0, confirm = 0;
    const char *keep = NULL, *token = NULL, *example;
    json_t *replicas = NULL;
    bool is_valid;
    if (operation->action == CAKE_CLUSTER_FORGET) {
        example = "{\"node\":4,\"drain\":true,\"confirm\":false}, with a node ID from 1 to 65535";
        is_valid = json_unpack(body, "{s:I,s?b,s?b,s?s,s?I!}", "node", &number, "drain", &drain, "confirm", &confirm,
                               "token", &token, "timeout_ms", &timeout_ms) == 0;
        operation->node_id = (uint16_t)number;
    } else if (operation->action == CAKE_CLUSTER_REPLICAS) {
        example = "{\"count\":5} or {\"count\":5,\"group\":\"accounts\"}, with a positive count and a group's name";
        is_valid =
            json_unpack(body, "{s:I,s?s,s?I!}", "count", &number, "group", &operation->group, "timeout_ms",
                        &timeout_ms) == 0 &&
            (operation->group == NULL || (operation->group[0] != 0 && strlen(operation->group) <= CAKE_GROUP_NAME_MAX));
        operation->count = (uint32_t)number;
    } else if (operation->action == CAKE_CLUSTER_CREATE_KEYSPACE) {
        json_int_t shards = 64;
        example = "{\"name\":\"orders\",\"shards\":64,\"replicas\":3}, with 1 to 1024 shards and 1 to 7 replicas";
        is_valid = json_unpack(body, "{s:s,s?I,s?o,s?I!}", "name", &operation->keyspace, "shards", &shards, "replicas",
                               &replicas, "timeout_ms", &timeout_ms) == 0 &&
                   shards >= 1 && shards <= UINT16_MAX;
        operation->shards = (uint32_t)shards;
    } else if (operation->action == CAKE_CLUSTER_ALTER_KEYSPACE) {
        example = "{\"name\":\"orders\",\"replicas\":5} or {\"name\":\"orders\",\"replicas\":{\"east\":3,\"west\":3}}";
        is_valid = json_unpack(body, "{s:s,s:o,s?b,s?I!}", "name", &operation->keyspace, "replicas", &replicas,
                               "confirm", &confirm, "timeout_ms", &timeout_ms) == 0;
    } else if (operation->action == CAKE_CLUSTER_DELETE_KEYSPACE) {
        example = "{\"name\":\"orders\"}";
        is_valid = json_unpack(body, "{s:s,s?I!}", "name", &operation->keyspace, "timeout_ms", &timeout_ms) == 0;
    } else {
        example = "{\"confirm\":true} or {\"confirm\":true,\"keep\":\"5f3a9c0e12d47b61\"}, with the 16 hexadecimal "
                  "digits of a group's ID";
        is_valid = json_unpack(body, "{s?s,s?b,s?s,s?I!}", "keep", &keep, "confirm", &confirm, "token", &token,
                               "timeout_ms", &timeout_ms) == 0 &&
                   (keep == NULL || (operation->keep_id = parse_group_id(keep)) != 0);
    }
    if (is_valid && token != NULL && (operation->token = parse_token(token)) == 0)
        return "{\"confirm\":true,\"token\":\"5f3a9c0e\"}, with the 8 hexadecimal digits of the listing's token";
    operation->drain = drain != 0;
    operation->confirm = confirm != 0;
    operation->timeout_ms = (uint64_t)timeout_ms;
    is_valid &= number >= 1 && number <= UINT16_MAX && timeout_ms >= 0 && timeout_ms <= TIMEOUT_MAX_MS;
    return is_valid && (replicas == NULL || read_replicas(replicas, operation, data_centers)) ? NULL : example;
}

typedef int (*operation_start_fn)(cake_node_t *node, const cake_cluster_operation_t *operation,
                                  cake_cluster_outcome_fn fn, void *arg);

static int start_job(request_t *request, operation_start_fn start, cake_cluster_operation_t *operation,
                     bool is_streamed)
{
    operation->on_progress = on_progress;
    operation->is_canceled = is_canceled;
    operation->on_line = on_line;
    cluster_job_t *job = request->own = operation->arg = calloc(1, sizeof *job);
    if (job == NULL)
        return CAKE_ENOMEM;
    *job = (cluster_job_t){
        .request = request, .is_running = true, .is_streamed = is_streamed, .forgotten = operation->node_id};
    pthread_mutex_init(&job->lock, NULL);
    int err = CAKE_ECLOSED;
    if (http_enter(request->http)) {
        err = start(request->http->options.node, operation, on_outcome, job);
        http_leave(request->http);
    }
    if (err != 0)
        job->is_running = false;
    return err;
}

static httpd_next_t serve_operation(request_t *request, cake_cluster_action_t action)
{
    if (request->own != NULL)
        return respond_when_done(request, request->own);
    const text_t *text = &request->body;
    const bool is_streamed = request_query_flag(request, "progress");
    cake_cluster_operation_t operation = {.size = sizeof operation, .action = action};
    json_t *body = text->len == 0 ? json_object() : json_loadb(text->data, text->len, JSON_REJECT_DUPLICATES, NULL);
    cake_data_center_replicas_t data_centers[DATA_CENTERS_MAX];
    const char *example = read_operation(body, &operation, data_centers);
    if (example != NULL)
        request_refuse(request, 400, "invalid_argument", "the body must look like %s", example);
    else if (action == CAKE_CLUSTER_CREATE_KEYSPACE)
        consistent_refuse_sharding(request, operation.keyspace);
    const int err = request->refusal != 0 ? 0 : start_job(request, cake_cluster_operate_async, &operation, is_streamed);
    json_decref(body);
    if (request->refusal != 0 || err != 0)
        return request_error(request, err, err == CAKE_EBUSY ? TOO_MANY : NULL);
    if (is_streamed)
        return request_stream(request, "application/x-ndjson", read_lines, request->own, NULL);
    return respond_when_done(request, request->own);
}

httpd_next_t cluster_forget(request_t *request)
{
    return serve_operation(request, CAKE_CLUSTER_FORGET);
}

httpd_next_t cluster_replicas(request_t *request)
{
    return serve_operation(request, CAKE_CLUSTER_REPLICAS);
}

httpd_next_t cluster_recover(request_t *request)
{
    return serve_operation(request, CAKE_CLUSTER_RECOVER);
}

httpd_next_t cluster_create_keyspace(request_t *request)
{
    return serve_operation(request, CAKE_CLUSTER_CREATE_KEYSPACE);
}

httpd_next_t cluster_alter_keyspace(request_t *request)
{
    return serve_operation(request, CAKE_CLUSTER_ALTER_KEYSPACE);
}

httpd_next_t cluster_delete_keyspace(request_t *request)
{
    return serve_operation(request, CAKE_CLUSTER_DELETE_KEYSPACE);
}

httpd_next_t cluster_verify_registers(request_t *request)
{
    cake_cluster_operation_t operation = {.size = sizeof operation, .timeout_ms = VERIFY_MAX_MS};
    const int err = request->own != NULL ? 0 : start_job(request, cake__cluster_verify_registers, &operation, false);
    return err != 0 ? request_error(request, err, err == CAKE_EBUSY ? TOO_MANY : NULL)
                    : respond_when_done(request, request->own);
}

void cluster_end_operation(request_t *request)
{
    cluster_job_t *job = request->own;
    if (job == NULL)
        return;
    pthread_mutex_lock(&job->lock);
    job->request = NULL;
    release_job(job);
}
