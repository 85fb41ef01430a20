#include "server/admin/settings_service.h"

#include "common/threads.h"
#include "server/admin/settings.h"

#include <stdio.h>

#define REQUEST_MAX (SETTING_VALUE_MAX + 256u)

typedef struct {
    http_t *http;
    cake_rpc_call_t *call;
} job_t;

static int change_requested(http_t *http, cake_slice_t body, char why[ARGS_MESSAGE_MAX])
{
    char text[REQUEST_MAX + 1];
    cake__settings_request_t request;
    int64_t moved_keys;
    int err = cake__settings_read_request(body, text, sizeof text, &request);
    if (err == CAKE_ETOOBIG)
        (void)snprintf(why, ARGS_MESSAGE_MAX, "a value can have at most %u bytes", SETTING_VALUE_MAX);
    if (err == 0)
        err = settings_run_change(http, &request, &moved_keys, why);
    explicit_bzero(text, sizeof text);
    return err;
}

/* CAKE_ECLOSED would tell the caller that its own node has stopped. */
static void reply(cake_rpc_call_t *call, int err, const char *why)
{
    why = err == CAKE_ECLOSED ? "the server is stopping; repeat the change" : why;
    err = err == CAKE_ECLOSED ? CAKE_EUNAVAILABLE : err;
    char bytes[1 + ARGS_MESSAGE_MAX] = {(char)-err};
    if (err != 0)
        (void)snprintf(bytes + 1, ARGS_MESSAGE_MAX, "%s", *why != '\0' ? why : cake_strerror(err));
    (void)cake_rpc_reply(call, bytes, 1 + strlen(bytes + 1));
}

static void *run_job(void *arg)
{
    const job_t job = *(job_t *)arg;
    char why[ARGS_MESSAGE_MAX] = "";
    free(arg);
    reply(job.call, change_requested(job.http, cake_rpc_body(job.call), why), why);
    settings_end_job(job.http);
    http_leave(job.http);
    return NULL;
}

/* A change can take minutes, so it gets a thread instead of one of the node's few workers. */
static void serve_change(cake_rpc_call_t *call, void *arg)
{
    http_t *http = arg;
    char why[ARGS_MESSAGE_MAX];
    if (!http_enter(http)) {
        reply(call, CAKE_ECLOSED, "");
        return;
    }
    if (settings_begin_job(http, why)) {
        job_t *job = malloc(sizeof *job);
        if (job != NULL)
            *job = (job_t){http, call};
        if (job != NULL && thread_start_detached(run_job, job))
            return;
        free(job);
        settings_end_job(http);
        (void)snprintf(why, sizeof why, JOB_LACKS_THREAD);
    }
    reply(call, CAKE_EBUSY, why);
    http_leave(http);
}

int settings_service_start(http_t *http)
{
    static const cake_rpc_method_t methods[] = {{"change", serve_change, 0}};
    const cake_rpc_service_t service = {.name = CAKE__SETTINGS_SERVER, .methods = methods, .count = 1, .arg = http};
    return cake_node_add_service(http->options.node, &service);
}

void settings_service_stop(http_t *http)
{
    if (http != NULL)
        (void)cake_node_remove_service(http->options.node, CAKE__SETTINGS_SERVER); /* The start may have failed. */
}
