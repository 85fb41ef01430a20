/* http/relay.c implements relay.h. A relayed request has a thread on each of the two nodes. */
#include "server/http/relay.h"

#include "common/threads.h"
#include "common/addressee.h"
#include "common/json_fields.h"

#include <errno.h>
#include <semaphore.h>
#include <stdio.h>
#include <stdlib.h>

#define SERVICE_NAME "datacake.relay"
#define RELAYS_MAX   16u /* A node takes part in at most this many relayed requests, in both roles together. */
#define POLL_MS      100 /* A waiting relay notices within this time that its client has gone. */

static bool reserve_relay(http_t *http)
{
    if (atomic_fetch_add(&http->relay_count, 1) < RELAYS_MAX)
        return true;
    atomic_fetch_sub(&http->relay_count, 1);
    return false;
}

/* ---- The node of the client -------------------------------------------------------------------------------------- */

typedef struct pending_call {
    cake_reply_t *reply;
    sem_t has_reply;
} pending_call_t;

/* Returns 0 if the parameter is not a node ID. */
static uint16_t target_of(const request_t *request)
{
    uint64_t id;
    return parse_number(request_query(request, "node"), 1, UINT16_MAX, &id) == 0 ? (uint16_t)id : 0;
}

bool relay_is_requested(const request_t *request)
{
    return request->route->relay_timeout_ms != 0 && request->relayed == NULL &&
           request_query(request, "node") != NULL && target_of(request) != request->http->node_id;
}

/* A client may send any bytes, but JSON must be UTF-8, so the bytes outside ASCII are percent-encoded. */
static void add_query_value(text_t *target, const char *value)
{
    for (const unsigned char *at = (const unsigned char *)value; *at != 0; at++)
        text_printf(target, *at < 0x80 ? "%c" : "%%%02X", *at);
}

static void encode_call(const request_t *request, text_t *out)
{
    text_t target = TEXT_INIT(0);
    text_add(&target, request->path);
    for (size_t i = 0; i < request->query_count; i++) {
        text_printf(&target, "%c%s=", i == 0 ? '?' : '&', request->query[i].name);
        add_query_value(&target, request->query[i].value);
    }
    json_t *call = json_pack("{s:b,s:s,s:s*}", "is_post", request->method == METHOD_POST, "target",
                             target.failed ? NULL : target.data, "user",
                             request->user == NULL ? NULL : cake_user_name(request->user));
    if (call != NULL)
        text_json(out, call);
    out->failed |= call == NULL;
    json_decref(call);
    text_free(&target);
}

static void store_reply(cake_reply_t *reply, void *arg)
{
    pending_call_t *pending = arg;
    pending->reply = reply;
    sem_post(&pending->has_reply);
}

static bool wait_briefly(sem_t *semaphore)
{
    struct timespec until;
    clock_gettime(CLOCK_REALTIME, &until);
    until.tv_nsec += POLL_MS * 1000000L;
    until.tv_sec += until.tv_nsec / 1000000000L;
    until.tv_nsec %= 1000000000L;
    return sem_timedwait(semaphore, &until) == 0;
}

/* Stores the reply, which the caller frees in any case. */
static int call_target(request_t *request, const text_t *body, cake_reply_t **reply)
{
    http_t *http = request->http;
    pending_call_t pending = {0};
    addressee_t target;
    cake_call_t *call = NULL;
    sem_init(&pending.has_reply, 0, 0);
    int err = addressee_init(&target, http->options.node, target_of(request), request->route->relay_timeout_ms);
    if (err == 0)
        err =
            cake_channel_call_async(target.channel, "/" SERVICE_NAME "/request", &(cake_slice_t){body->data, body->len},
                                    1, &target.options, store_reply, &pending, &call);
    while (err == 0 && !wait_briefly(&pending.has_reply)) {
        if (atomic_load(&http->is_stopping) || request_is_abandoned(request))
            cake_call_cancel(call);
    }
    cake_call_free(call);
    sem_destroy(&pending.has_reply);
    *reply = pending.reply;
    return err != 0 ? err : cake_reply_err(pending.reply);
}

/* Leaves the target's status in request->number, and the body of its response in request->body. */
static int read_reply(request_t *request, cake_slice_t bytes)
{
    json_t *reply = json_loadb(bytes.data, bytes.len, 0, NULL);
    const json_t *body = json_object_get(reply, "body");
    request->number = number_of(reply, "status");
    const bool is_valid = json_is_string(body) && request->number >= 200 && request->number < HTTP_STATUS_MAX;
    if (is_valid)
        text_append(&request->body, json_string_value(body), json_string_length(body));
    json_decref(reply);
    return is_valid ? 0 : CAKE_EPARSE;
}

static void explain_failure(request_t *request, int err)
{
    const unsigned id = target_of(request);
    if (err == CAKE_ENOTFOUND)
        request_refuse(request, 404, "not_found", "node %u is not a member of the cluster; see: datacake members", id);
    else if (err == CAKE_EUNAVAILABLE)
        request_refuse(request, 501, "not_understood",
                       "node %u accepts no relayed requests, because it is starting, is older than version 0.5.0 or "
                       "embeds the library without the option http; send the request to its own HTTP port",
                       id);
    else if (err == CAKE_ECONFLICT)
        request_refuse(request, 503, "unavailable", "the address of node %u leads to another node; check its --public",
                       id);
    else
        request_refuse(request, 503, "unavailable", "the request to node %u has failed: %s; try again", id,
                       cake_strerror(err));
}

static void *run_relay(void *arg)
{
    request_t *request = arg;
    text_t body = TEXT_INIT(0);
    cake_reply_t *reply = NULL;
    encode_call(request, &body);
    int err = body.failed ? CAKE_ENOMEM : call_target(request, &body, &reply);
    if (err == 0)
        err = read_reply(request, cake_reply_body(reply));
    if (err != 0)
        explain_failure(request, err);
    cake_reply_free(reply);
    text_free(&body);
    atomic_fetch_sub(&request->http->relay_count, 1);
    http_leave(request->http);
    request_resume(request);
    return NULL;
}

httpd_next_t relay_finish(request_t *request)
{
    http_t *http = request->http;
    if (request->is_started && request->answer.err != 0)
        return request_answer_error(request);
    if (request->is_started) {
        text_t body = request->body;
        request->body = TEXT_INIT(0);
        return request_text(request, (unsigned)request->number, "application/json", &body);
    }
    if (target_of(request) == 0)
        return request_error(request, CAKE_EINVAL, "node must be a node ID from 1 to 65535");
    if (!reserve_relay(http))
        return request_error(request, CAKE_EBUSY, "this node is relaying too many requests; try again later");
    if (!job_start(request, run_relay))
        atomic_fetch_sub(&http->relay_count, 1);
    return HTTPD_GO_ON;
}

/* ---- The target -------------------------------------------------------------------------------------------------- */

typedef struct relayed {
    http_t *http;
    cake_rpc_call_t *call;
    sem_t is_resumed;
    bool has_responded;
    text_t reply; /* The reply is empty if the process was out of memory. */
} relayed_t;

void relay_resume(relayed_t *relayed)
{
    sem_post(&relayed->is_resumed);
}

bool relay_is_abandoned(const relayed_t *relayed)
{
    return cake_rpc_is_canceled(relayed->call);
}

httpd_next_t relay_respond(relayed_t *relayed, const httpd_answer_t *response)
{
    json_t *reply =
        json_pack("{s:i,s:s%}", "status", (int)response->status, "body", response->body.data, response->body.len);
    if (reply != NULL)
        text_json(&relayed->reply, reply);
    json_decref(reply);
    if (response->release != NULL)
        response->release(response->arg);
    relayed->has_responded = true;
    return HTTPD_GO_ON;
}

static int run_request(relayed_t *relayed, const json_t *call)
{
    http_t *http = relayed->http;
    request_t *request =
        request_begin_relayed(http, relayed, is_so(call, "is_post") ? METHOD_POST : METHOD_GET, text_of(call, "target"),
                              json_string_value(json_object_get(call, "user")));
    if (request == NULL)
        return CAKE_ENOMEM;
    while (request_handlers.finish(request) == HTTPD_GO_ON && !relayed->has_responded) {
        while (sem_wait(&relayed->is_resumed) != 0 && errno == EINTR)
            continue;
    }
    request_handlers.end(request);
    return relayed->reply.len == 0 || relayed->reply.failed ? CAKE_ENOMEM : 0;
}

/* The server may be gone once the call has its reply. */
static void *serve_request(void *arg)
{
    relayed_t relayed = *(relayed_t *)arg;
    free(arg);
    const cake_slice_t bytes = cake_rpc_body(relayed.call);
    json_t *call = json_loadb(bytes.data, bytes.len, 0, NULL);
    sem_init(&relayed.is_resumed, 0, 0);
    const int err = call == NULL ? CAKE_EPARSE : run_request(&relayed, call);
    sem_destroy(&relayed.is_resumed);
    json_decref(call);
    atomic_fetch_sub(&relayed.http->relay_count, 1);
    if (err != 0)
        (void)cake_rpc_fail(relayed.call, err, NULL);
    else
        (void)cake_rpc_reply(relayed.call, relayed.reply.data, relayed.reply.len);
    text_free(&relayed.reply);
    return NULL;
}

/* A request can run for hours, so it must not occupy one of the few threads for blocking methods. */
static void on_request(cake_rpc_call_t *call, void *arg)
{
    http_t *http = arg;
    if (!reserve_relay(http)) {
        (void)cake_rpc_fail(call, CAKE_EBUSY, NULL);
        return;
    }
    relayed_t *relayed = malloc(sizeof *relayed);
    if (relayed != NULL)
        *relayed = (relayed_t){.http = http, .call = call};
    if (relayed != NULL && thread_start_detached(serve_request, relayed))
        return;
    free(relayed);
    atomic_fetch_sub(&http->relay_count, 1);
    (void)cake_rpc_fail(call, CAKE_ENOMEM, NULL);
}

int relay_service_start(http_t *http)
{
    static const cake_rpc_method_t methods[] = {{"request", on_request, CAKE_RPC_BLOCKING}};
    const cake_rpc_service_t service = {.name = SERVICE_NAME, .methods = methods, .count = 1, .arg = http};
    return cake_node_add_service(http->options.node, &service);
}

void relay_service_stop(http_t *http)
{
    if (http != NULL)
        (void)cake_node_remove_service(http->options.node, SERVICE_NAME); /* The start may have failed to add it. */
}
