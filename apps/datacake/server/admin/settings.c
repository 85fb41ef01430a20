#include "server/admin/settings.h"

#include "common/json_fields.h"
#include "resp/server/for_server.h"
#include "server/admin/mode_change.h"
#include "server/admin/settings_change.h"

#include <semaphore.h>
#include <stdio.h>

/* ---- The settings of the consistent databases -------------------------------------------------------------------- */

typedef struct {
    sem_t is_done;
    int err;
    char line[ARGS_MESSAGE_MAX]; /* This is the first line of the reply. */
} redis_call_t;

static void on_redis_reply(int err, cake_slice_t replies, void *arg)
{
    redis_call_t *call = arg;
    call->err = err;
    const char *end = err == 0 ? memchr(replies.data, '\r', replies.len) : NULL;
    if (end != NULL)
        (void)snprintf(call->line, sizeof call->line, "%.*s", (int)(end - (const char *)replies.data),
                       (const char *)replies.data);
    sem_post(&call->is_done);
}

/* Runs a command in a consistent database, and waits for its reply. Returns false if the node has no such database. */
static bool call_redis(const http_options_t *options, const cake_slice_t *words, size_t count, redis_call_t *call)
{
    const uint32_t dbs = options->redis_modes->consistent_dbs;
    if (dbs == 0)
        return false;
    const cake_redis_command_t command = {words, count};
    const cake_redis_batch_t batch = {sizeof batch, (unsigned)__builtin_ctz(dbs), NULL, &command, 1};
    *call = (redis_call_t){0};
    sem_init(&call->is_done, 0, 0);
    const int err = cake_redis_run_async(options->redis, &batch, on_redis_reply, call);
    while (err == 0 && sem_wait(&call->is_done) != 0)
        continue;
    sem_destroy(&call->is_done);
    call->err = err != 0 ? err : call->err;
    return true;
}

static int change_dataset(const http_options_t *options, const char *name, const char *value,
                          char why[ARGS_MESSAGE_MAX])
{
    redis_call_t call;
    const cake_slice_t words[] = {cake_slice_str("CONFIG"), cake_slice_str("SET"),
                                  cake_slice_str(value != NULL ? name : CAKE__REDIS_UNSET),
                                  cake_slice_str(value != NULL ? value : name)};
    if (!call_redis(options, words, 4, &call)) {
        (void)snprintf(why, ARGS_MESSAGE_MAX,
                       "%s belongs to the consistent databases, and this node has none; to create one, run: datacake "
                       "config set db.N consistent",
                       name);
        return CAKE_ECONFLICT;
    }
    if (call.err != 0 || call.line[0] == '+')
        return call.err;
    const char *reason = strstr(call.line, ") - ");
    (void)snprintf(why, ARGS_MESSAGE_MAX, "%s: %.500s", name, reason != NULL ? reason + 4 : call.line + 1);
    return reason != NULL ? CAKE_EINVAL : CAKE_EUNCERTAIN;
}

/* A node without a replica learns the values from the leader's reply to INFO. That command needs no majority. */
static void refresh_dataset(const http_options_t *options)
{
    const cake_slice_t words[] = {cake_slice_str("INFO"), cake_slice_str("memory")};
    redis_call_t call;
    (void)call_redis(options, words, 2, &call);
}

/* ---- The routes -------------------------------------------------------------------------------------------------- */

static int change_value(http_t *http, const cluster_setting_t *setting, const char *value, int64_t *moved_keys,
                        char why[ARGS_MESSAGE_MAX])
{
    switch (setting->kind) {
    case KIND_DATASET:
        return change_dataset(&http->options, setting->name, value, why);
    case KIND_DATABASE:
        return mode_change_run(http, setting, value, moved_keys, why);
    case KIND_PREFIXES:
        return mode_change_set_prefixes(http, setting, value, why);
    default:
        return settings_change(http, setting, value, why);
    }
}

static int change_setting(request_t *request, int64_t *moved_keys, char why[ARGS_MESSAGE_MAX])
{
    const cluster_setting_t *setting = cluster_setting_find(request->keyspace);
    const char *value = request->method == METHOD_DELETE ? NULL : request->body.len == 0 ? "" : request->body.data;
    const int err = change_value(request->http, setting, value, moved_keys, why);
    const bool shows_value = value != NULL && setting->kind == KIND_DATASET; /* Each node logs the other values. */
    if (err == 0)
        log_line(request->http->options.log, CAKE_LOG_INFO, "%s has %s the setting %s%s%s",
                 request->user != NULL ? cake_user_name(request->user) : "a client", value != NULL ? "set" : "unset",
                 setting->name, shows_value ? " to " : "", shows_value ? value : "");
    return err;
}

/* Only an administrator may learn where the backups are, and a problem may name that location too. */
static bool hide_location(json_t *description)
{
    const json_t *list = json_object_get(description, "settings");
    bool is_hidden = json_object_get(description, "problem") == NULL ||
                     json_object_set_new(description, "problem", json_string(SETTING_HIDDEN)) == 0;
    for (size_t i = 0; i < json_array_size(list); i++) {
        json_t *setting = json_array_get(list, i);
        if (strcmp(text_of(setting, "name"), "backup-to") != 0)
            continue;
        (void)json_object_del(setting, "configured");
        is_hidden &= json_object_set_new(setting, "value", json_string(SETTING_HIDDEN)) == 0;
    }
    return is_hidden;
}

static void *run_request(void *arg)
{
    request_t *request = arg;
    http_t *http = request->http;
    char why[ARGS_MESSAGE_MAX] = "";
    int64_t moved_keys = -1;
    int err = request->method == METHOD_GET ? 0 : change_setting(request, &moved_keys, why);
    if (err == 0) {
        refresh_dataset(&http->options);
        request->own = node_settings_describe(http->options.settings, http->options.redis);
        const bool is_admin = request->user == NULL || (cake_user_rights(request->user) & CAKE_MAY_ADMIN) != 0;
        err = request->own != NULL && (is_admin || hide_location(request->own)) ? 0 : CAKE_ENOMEM;
    }
    if (err == 0 && moved_keys >= 0)
        (void)json_object_set_new(request->own, "moved_keys", json_integer(moved_keys));
    atomic_fetch_sub(&http->settings_jobs, 1);
    http_leave(http);
    request_done(&(cake_result_t){.err = err, .message = why}, request);
    return NULL;
}

static void check_request(request_t *request)
{
    if (request->method != METHOD_GET && cluster_setting_find(request->keyspace) == NULL)
        request_refuse(request, 404, "not_found",
                       "the cluster has no setting %.60s; to list its settings, run: datacake config",
                       request->keyspace);
    else if (request->body.len > 0 && !is_utf8_name(request->body.data, request->body.len))
        request_refuse(request, 400, "invalid_argument", "a value must be one line of UTF-8, without a line break");
    else if (atomic_fetch_add(&request->http->settings_jobs, 1) < HTTP_SETTINGS_JOBS_MAX)
        return;
    else {
        atomic_fetch_sub(&request->http->settings_jobs, 1);
        request_refuse(request, 503, "busy", "%u requests for settings are already in progress; try again",
                       HTTP_SETTINGS_JOBS_MAX);
    }
}

httpd_next_t settings_finish(request_t *request)
{
    http_t *http = request->http;
    if (request->is_started && request->answer.err != 0)
        return request_error(request, request->answer.err,
                             request->answer.message[0] != '\0' ? request->answer.message : NULL);
    if (request->is_started)
        return request_json(request, 200, json_incref(request->own), 0);
    check_request(request);
    if (request->refusal != 0)
        return request_error(request, 0, NULL);
    if (!job_start(request, run_request))
        atomic_fetch_sub(&http->settings_jobs, 1);
    return HTTPD_GO_ON;
}

void settings_end(request_t *request)
{
    if (request->body.data != NULL) /* The body may be a password. */
        explicit_bzero(request->body.data, request->body.len);
    json_decref(request->own);
    request->own = NULL;
}
