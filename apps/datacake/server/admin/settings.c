#include "server/admin/settings.h"

#include "common/json_fields.h"
#include "resp/server/for_server.h"
#include "server/admin/mode_change.h"
#include "server/admin/settings_change.h"

#include <stdio.h>

/* ---- Changes ----------------------------------------------------------------------------------------------------- */

_Static_assert(ARGS_MESSAGE_MAX == CAKE__SETTINGS_REASON_TEXT, "The library and the server share these buffers.");

static int change_dataset(const http_options_t *options, const char *name, const char *value,
                          char why[ARGS_MESSAGE_MAX])
{
    const int err = options->redis == NULL ? CAKE_ENOTFOUND : cake__redis_set_shared(options->redis, name, value, why);
    if (err != CAKE_ENOTFOUND)
        return err;
    (void)snprintf(why, ARGS_MESSAGE_MAX,
                   "%s belongs to the consistent databases, and this node has none; to create one, run: datacake "
                   "config set db.N consistent",
                   name);
    return CAKE_ECONFLICT;
}

static int change_value(http_t *http, const cluster_setting_t *setting, const char *value, int64_t *moved_keys,
                        char why[ARGS_MESSAGE_MAX])
{
    switch (setting->kind) {
    case CAKE__FLAG_DATASET:
        return change_dataset(&http->options, setting->name, value, why);
    case CAKE__FLAG_DATABASE:
        return mode_change_run(http, setting, value, moved_keys, why);
    case CAKE__FLAG_PREFIXES:
        return mode_change_set_prefixes(http, setting, value, why);
    default:
        return settings_change(http, setting, value, why);
    }
}

static int check_request(const cake__settings_request_t *request, char why[ARGS_MESSAGE_MAX])
{
    if (cluster_setting_find(request->name) == NULL) {
        (void)snprintf(why, ARGS_MESSAGE_MAX,
                       "the cluster has no setting %.60s; to list its settings, run: datacake config", request->name);
        return CAKE_ENOTFOUND;
    }
    if (request->value_len <= SETTING_VALUE_MAX &&
        (request->value_len == 0 || is_utf8_name(request->value, request->value_len)))
        return 0;
    (void)snprintf(why, ARGS_MESSAGE_MAX,
                   "a value must be one line of UTF-8, without a line break, of at most %u bytes", SETTING_VALUE_MAX);
    return CAKE_EINVAL;
}

int settings_run_change(http_t *http, const cake__settings_request_t *request, int64_t *moved_keys,
                        char why[ARGS_MESSAGE_MAX])
{
    const cluster_setting_t *setting = cluster_setting_find(request->name);
    const char *value = request->value;
    int err = check_request(request, why);
    if (err != 0 || (err = change_value(http, setting, value, moved_keys, why)) != 0)
        return err;
    const bool shows_value =
        value != NULL && setting->kind == CAKE__FLAG_DATASET; /* Each node logs the other values. */
    log_line(http->options.log, CAKE_LOG_INFO, "%s has %s the setting %s%s%s", request->author,
             value != NULL ? "set" : "unset", setting->name, shows_value ? " to " : "", shows_value ? value : "");
    return 0;
}

bool settings_begin_job(http_t *http, char why[ARGS_MESSAGE_MAX])
{
    if (atomic_fetch_add(&http->settings_jobs, 1) < HTTP_SETTINGS_JOBS_MAX)
        return true;
    settings_end_job(http);
    (void)snprintf(why, ARGS_MESSAGE_MAX, "%u requests for settings are already in progress; try again",
                   HTTP_SETTINGS_JOBS_MAX);
    return false;
}

void settings_end_job(http_t *http)
{
    atomic_fetch_sub(&http->settings_jobs, 1);
}

/* ---- The routes -------------------------------------------------------------------------------------------------- */

static int change_setting(const request_t *request, int64_t *moved_keys, char why[ARGS_MESSAGE_MAX])
{
    const cake__settings_request_t change = {.author =
                                                 request->user != NULL ? cake_user_name(request->user) : "a client",
                                             .name = request->keyspace,
                                             .value = request->method == METHOD_DELETE ? NULL
                                                      : request->body.len == 0         ? ""
                                                                                       : request->body.data,
                                             .value_len = request->body.len};
    return settings_run_change(request->http, &change, moved_keys, why);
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
        if (http->options.redis != NULL)
            cake__redis_refresh_shared(http->options.redis);
        request->own = node_settings_describe(http->options.settings, http->options.redis);
        const bool is_admin = request->user == NULL || (cake_user_rights(request->user) & CAKE_MAY_ADMIN) != 0;
        err = request->own != NULL && (is_admin || hide_location(request->own)) ? 0 : CAKE_ENOMEM;
    }
    if (err == 0 && moved_keys >= 0)
        (void)json_object_set_new(request->own, "moved_keys", json_integer(moved_keys));
    settings_end_job(http);
    http_leave(http);
    request_done(&(cake_result_t){.err = err, .message = why}, request);
    return NULL;
}

httpd_next_t settings_finish(request_t *request)
{
    http_t *http = request->http;
    char why[ARGS_MESSAGE_MAX];
    if (request->is_started && request->answer.err != 0)
        return request_error(request, request->answer.err,
                             request->answer.message[0] != '\0' ? request->answer.message : NULL);
    if (request->is_started)
        return request_json(request, 200, json_incref(request->own), 0);
    if (!settings_begin_job(http, why))
        request_refuse(request, 503, "busy", "%s", why);
    if (request->refusal != 0)
        return request_error(request, 0, NULL);
    if (!job_start(request, run_request))
        settings_end_job(http);
    return HTTPD_GO_ON;
}

void settings_end(request_t *request)
{
    if (request->body.data != NULL) /* The body may be a password. */
        explicit_bzero(request->body.data, request->body.len);
    json_decref(request->own);
    request->own = NULL;
}
