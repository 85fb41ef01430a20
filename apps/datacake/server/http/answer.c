/* http/answer.c: answers: documents in JSON, errors with their status and code, the stamp that every answer carries. */
#include "server/http/relay.h"
#include "server/http/request.h"

#include <assert.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <datacake/shards.h>

typedef struct error_row {
    int err;
    unsigned status;
    const char *code;
} error_row_t;

static const error_row_t error_rows[] = {
    {CAKE_EINVAL, 400, "invalid_argument"},
    {CAKE_EPARSE, 400, "invalid_argument"},
    {CAKE_ENOTFOUND, 404, "not_found"},
    {CAKE_ECONFLICT, 409, "conflict"},
    {CAKE_ETOOBIG, 413, "too_large"},
    {CAKE_ENOTENOUGHNODES, 503, "not_enough_nodes"},
    {CAKE_ECONSISTENCY, 503, "consistency_failed"},
    {CAKE_ENOTJOINED, 503, "not_joined"},
    {CAKE_EDRIFT, 503, "clock_drift"},
    {CAKE_EDUPLICATE, 503, "duplicate"},
    {CAKE_EBUSY, 503, "busy"},
    {CAKE_ECLOSED, 503, "closing"},
    {CAKE_ETIMEDOUT, 503, "timed_out"},
    {CAKE_EUNAVAILABLE, 503, "unavailable"},
    {CAKE_ECONNECTION, 503, "unavailable"},
    {CAKE_EUNCERTAIN, 504, "uncertain"},
    {CAKE_EVERSION, 501, "not_understood"},
    {CAKE_ENOSPC, 507, "storage_full"},
    {CAKE_ENOMEM, 503, "out_of_memory"},
    {CAKE_EIO, 500, "storage_failed"},
    {CAKE_ECORRUPT, 500, "storage_damaged"},
};

static error_row_t row_of(int err)
{
    for (size_t i = 0; i < sizeof(error_rows) / sizeof(error_rows[0]); i++)
        if (error_rows[i].err == err)
            return error_rows[i];
    return (error_row_t){err, 500, "internal"};
}

/* For who asked a node, where the library's own text is for who called it. */
static const char *text_of(int err)
{
    if (err == CAKE_ECLOSED)
        return "this node is stopping";
    if (err == CAKE_EDRIFT)
        return "this node has timestamps too far ahead of its system clock, which is slow or was set back; nothing was "
               "written; check the clock";
    return cake_strerror(err);
}

/* What goes out is never below what the client has seen: one that sends back the last stamp it got stays in order. It
 * is that of a write. The time of day is none: if it is wrong, an answer would spread it. */
static void add_stamp(request_t *request, httpd_answer_t *response, cake_hlc_t stamp, char text[CAKE_HLC_TEXT_MAX])
{
    if (stamp == 0 && http_enter(request->http)) {
        stamp = cake_clock_last(cake_node_clock(request->http->options.node));
        stamp = stamp == 0 ? 1 : stamp; /* nothing was ever written */
        http_leave(request->http);
    }
    if (stamp < request->seen)
        stamp = request->seen;
    if (stamp != 0 && cake_hlc_format(stamp, text, CAKE_HLC_TEXT_MAX) > 0)
        httpd_add_header(response, "X-Datacake-Timestamp", text);
}

const uint32_t http_latency_bounds_us[HTTP_LATENCY_BOUNDS] = {
    500, 1000, 2500, 5000, 10000, 25000, 50000, 100000, 250000, 500000, 1000000, 2500000, 5000000, 10000000};

static void count_answer(request_t *request, unsigned status)
{
    assert(status < HTTP_STATUS_MAX);
    atomic_fetch_add(&request->http->answers[status], 1);
    if (request->method == 0)
        return; /* 405 */
    if (request->route != NULL && request->route->is_untimed)
        return;
    latency_t *latency = &request->http->latencies[__builtin_ctz(request->method)];
    uint64_t spent_us = monotonic_us() - request->began_us;
    size_t at = 0;
    while (at < HTTP_LATENCY_BOUNDS && spent_us > http_latency_bounds_us[at])
        at++;
    atomic_fetch_add(&latency->counts[at], 1);
    atomic_fetch_add(&latency->sum_us, spent_us);
}

httpd_next_t request_respond(request_t *request, httpd_answer_t *response, cake_hlc_t stamp)
{
    char stamp_text[CAKE_HLC_TEXT_MAX], allowed[HTTP_METHODS_MAX];
    if (request->relayed != NULL)
        return relay_respond(request->relayed, response);
    conditions_apply_to_read(request, response, stamp);
    add_stamp(request, response, stamp, stamp_text);
    httpd_add_header(response, "X-Content-Type-Options", "nosniff"); /* a document is no page, whatever it holds */
    httpd_add_header(response, "Cache-Control", "no-cache");         /* a proxy asks again, by the ETag */
    if (response->status == 405) {
        request_list_methods(request, allowed);
        httpd_add_header(response, "Allow", allowed);
    }
    if (response->status == 401)
        access_challenge(request, response);
    if (response->status == 503)
        httpd_add_header(response, "Retry-After", "1");
    response->is_last = atomic_load(&request->http->is_draining);
    count_answer(request, response->status);
    return httpd_answer(request->connection, response);
}

httpd_next_t request_stream(request_t *request, const char *type, httpd_stream_fn read, void *arg,
                            void (*free_arg)(void *arg))
{
    httpd_answer_t response = {.status = 200, .stream = read, .release = free_arg, .arg = arg};
    httpd_add_header(&response, "Content-Type", type);
    httpd_add_header(&response, "X-Accel-Buffering", "no"); /* nginx would hold events back */
    return request_respond(request, &response, 0);
}

httpd_next_t request_respond_text(request_t *request, httpd_answer_t *response, const char *type, text_t *text,
                                  cake_hlc_t stamp)
{
    if (text->failed) {
        text_free(text);
        return HTTPD_CUT;
    }
    response->body = (cake_slice_t){text->data, text->len};
    response->release = free;
    response->arg = text->data;
    atomic_fetch_add(&request->http->sent_bytes, text->len);
    httpd_add_header(response, "Content-Type", type);
    return request_respond(request, response, stamp);
}

httpd_next_t request_text(request_t *request, unsigned status, const char *type, text_t *text)
{
    return request_respond_text(request, &(httpd_answer_t){.status = status}, type, text, 0);
}

httpd_next_t request_stamped(request_t *request, text_t *json, cake_hlc_t stamp)
{
    return request_respond_text(request, &(httpd_answer_t){.status = 200}, "application/json", json, stamp);
}

httpd_next_t request_json(request_t *request, unsigned status, json_t *body, cake_hlc_t stamp)
{
    text_t text = TEXT_INIT(0);
    text_json(&text, body);
    text_append(&text, "\n", 1);
    json_decref(body);
    return request_respond_text(request, &(httpd_answer_t){.status = status}, "application/json", &text, stamp);
}

/* What became of the request, where its level decides that. */
static void describe_level(const request_t *request, char message[HTTPD_MESSAGE_MAX])
{
    const answer_t *answer = &request->answer;
    bool is_read = request->method == METHOD_GET;
    bool counts_others = request->level >= CAKE_ONE && request->level <= CAKE_THREE;
    if (answer->err == CAKE_ENOTENOUGHNODES)
        snprintf(message, HTTPD_MESSAGE_MAX, "consistency level %s requires %u %sreplica%s, but only %u %s up%s",
                 cake_consistency_name(request->level), answer->required, counts_others ? "other " : "",
                 answer->required == 1 ? "" : "s", answer->live, answer->live == 1 ? "is" : "are",
                 is_read ? "" : "; nothing was written");
    if (answer->err == CAKE_ECONSISTENCY)
        snprintf(message, HTTPD_MESSAGE_MAX, "only %u of %u required replicas %s within %llu ms%s", answer->responses,
                 answer->required, is_read ? "responded" : "acknowledged the write",
                 (unsigned long long)answer->timeout_ms,
                 is_read ? "" : "; the write is not rolled back and continues to replicate");
}

json_t *request_error_body(const request_t *request, unsigned *status)
{
    const answer_t *answer = &request->answer;
    error_row_t row = row_of(answer->err);
    *status = row.status;
    char message[HTTPD_MESSAGE_MAX];
    bool is_told = answer->message[0] != 0 && strcmp(answer->message, cake_strerror(answer->err)) != 0;
    snprintf(message, sizeof(message), "%s", is_told ? answer->message : text_of(answer->err));
    if (request->is_consistent)
        return json_pack("{s:{s:s,s:s}}", "error", "code", row.code, "message", message);
    /* The message about a shard already names the level and the nodes. A backup has a message, but no counts. */
    if (strstr(message, " of keyspace ") == NULL && (answer->required != 0 || !is_told))
        describe_level(request, message);
    if (answer->err == CAKE_ECONFLICT && !is_told)
        snprintf(message, sizeof(message),
                 "the document does not match the If-Match or If-None-Match condition; nothing was written");
    json_t *error = json_pack("{s:s,s:s}", "code", row.code, "message", message);
    if (error == NULL)
        error = json_pack("{s:s,s:s}", "code", row.code, "message", cake_strerror(answer->err));
    /* A blocking read of a collection returns only an error code and a message. */
    const bool has_counts = answer->required != 0 || request->method != METHOD_GET;
    if (has_counts && answer->err == CAKE_ENOTENOUGHNODES)
        json_object_set_new(error, "live", json_integer(answer->live));
    if (has_counts && answer->err == CAKE_ECONSISTENCY)
        json_object_set_new(error, "responses", json_integer(answer->responses));
    char stamp[CAKE_HLC_TEXT_MAX];
    if (answer->err == CAKE_ECONFLICT && answer->timestamp != 0 &&
        cake_hlc_format(answer->timestamp, stamp, sizeof(stamp)) > 0)
        json_object_set_new(error, "timestamp", json_string(stamp));
    if (has_counts && (answer->err == CAKE_ENOTENOUGHNODES || answer->err == CAKE_ECONSISTENCY))
        json_object_set_new(error, "required", json_integer(answer->required));
    if (has_counts && answer->err == CAKE_ECONSISTENCY)
        json_object_set_new(error, "timeout_ms", json_integer((json_int_t)answer->timeout_ms));
    return json_pack("{s:o}", "error", error);
}

/* The last failure of the store may be that of another request, so it counts only if it names this keyspace. */
const char *request_explain_shard(request_t *request, int err)
{
    char message[CAKE_STORE_MESSAGE_MAX], subject[CAKE_KEYSPACE_NAME_MAX + sizeof(" of keyspace : ")];
    if (err != CAKE_ENOTENOUGHNODES && err != CAKE_ECONSISTENCY && err != CAKE_EUNAVAILABLE && err != CAKE_EVERSION)
        return NULL;
    cake_store_last_message(request->http->options.store, message);
    snprintf(subject, sizeof(subject), " of keyspace %s: ", request->keyspace);
    if (strstr(message, subject) == NULL)
        return NULL;
    snprintf(request->answer.message, sizeof(request->answer.message), "%s", message);
    return request->answer.message;
}

httpd_next_t request_answer_error(request_t *request)
{
    unsigned status;
    json_t *body = request_error_body(request, &status);
    return request_json(request, status, body, request->answer.timestamp);
}

unsigned request_error_status(int err)
{
    return row_of(err).status;
}

const char *request_error_code(int err)
{
    return row_of(err).code;
}

httpd_next_t request_error(request_t *request, int err, const char *message)
{
    if (request->refusal == 0) {
        error_row_t row = row_of(err);
        request_refuse(request, row.status, row.code, "%s", message != NULL ? message : text_of(err));
    }
    json_t *body =
        json_pack("{s:{s:s,s:s}}", "error", "code", request->refusal_code, "message", request->refusal_message);
    if (body == NULL) /* the message quoted something that is not UTF-8 */
        body = json_pack("{s:{s:s,s:s}}", "error", "code", request->refusal_code, "message", "the request is invalid");
    return request_json(request, (unsigned)request->refusal, body, 0);
}
