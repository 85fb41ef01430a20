#include "server/admin/settings.h"

#include "common/json_fields.h"
#include "server/admin/host.h"

#include <stdio.h>

/* ---- Changes ----------------------------------------------------------------------------------------------------- */

int settings_run_change(http_t *http, const cake__settings_request_t *request, int64_t *moved_keys,
                        char why[ARGS_MESSAGE_MAX])
{
    if (request->value_len <= SETTING_VALUE_MAX &&
        (request->value_len == 0 || is_utf8_name(request->value, request->value_len)))
        return http->options.host->change_setting(http, request, moved_keys, why);
    (void)snprintf(why, ARGS_MESSAGE_MAX,
                   "a value must be one line of UTF-8, without a line break, of at most %u bytes", SETTING_VALUE_MAX);
    return CAKE_EINVAL;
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
        request->own = http->options.host->describe_settings(http);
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
