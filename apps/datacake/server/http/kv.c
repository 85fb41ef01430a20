/* http/kv.c: single documents. */
#include "server/http/request.h"

#include "command.h"
#include "common/lines.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <datacake/shards.h>

#define STAMP_OF_NONE 1u /* no document has it */
#define TAG_MAX       64u
#define TTL_MAX       24u

static cake_key_t key_of(const request_t *request)
{
    return cake_key_bytes(request->key, request->key_len);
}

static void say_missing(request_t *request)
{
    static const char *const names[] = {"document", "field", "member", "member", "item"};
    static const char *const wholes[] = {"keyspace", "map", "set", "sorted set", "list"};
    snprintf(request->answer.message, sizeof(request->answer.message), "there is no such %s",
             (request->key_len > 0 ? names : wholes)[request->route->collection]);
}

/* ---- writing ----------------------------------------------------------------------------------------------------- */

static uint64_t max_bytes(const request_t *request)
{
    uint64_t own = request->route->max_body_bytes;
    return own != 0 ? own : request->http->options.max_value_bytes;
}

static void refuse_large(request_t *request)
{
    request_refuse(request, 413, "too_large", "the value is too large; the maximum is %llu bytes",
                   (unsigned long long)max_bytes(request));
}

bool kv_unquote_tag(const char *tag, char *out, size_t size)
{
    tag += strncmp(tag, "W/", 2) == 0 ? 2 : 0; /* a proxy that compresses makes it weak: the version is the same */
    size_t len = strlen(tag);
    if (len < 2 || len - 2 >= size || tag[0] != '"' || tag[len - 1] != '"')
        return false;
    memcpy(out, tag + 1, len - 2);
    out[len - 2] = 0;
    return true;
}

/* The stamp of a tag that this API gave, which alone decides; or the text of one, as writes and listings tell it. */
static bool parse_tag(const char *tag, cake_hlc_t *stamp)
{
    char text[64];
    unsigned long long number = 0;
    int end = 0;
    if (!kv_unquote_tag(tag, text, sizeof(text)))
        return false;
    if (cake_hlc_parse(text, stamp) != 0) {
        if (sscanf(text, "%16llx-%*16[0-9a-f]-%*16[0-9a-f]%n", &number, &end) != 1 || end == 0 || text[end] != 0)
            return false;
        *stamp = number;
    }
    return *stamp != 0;
}

/* If-Match: one version, or * for any; If-None-Match: * where there must be no document. */
static void take_condition(request_t *request)
{
    const char *match = httpd_header(request->connection, "If-Match");
    const char *none = httpd_header(request->connection, "If-None-Match");
    if (match == NULL && none == NULL)
        return;
    request->has_expected = true;
    request->expects_any = match != NULL && strcmp(match, "*") == 0;
    request->expected = request->expects_any ? STAMP_OF_NONE : 0;
    bool is_known = match == NULL ? strcmp(none, "*") == 0
                                  : none == NULL && (request->expects_any || parse_tag(match, &request->expected));
    if (!is_known)
        request_refuse(
            request, 400, "invalid_argument",
            "invalid condition; use If-Match with * or with one quoted ETag or timestamp, or use If-None-Match: *");
}

void kv_begin_delete(request_t *request)
{
    take_condition(request);
}

void kv_expect_body(request_t *request)
{
    request->wanted = request->announced;
    if (request->announced > max_bytes(request))
        refuse_large(request);
}

void kv_begin_write(request_t *request)
{
    take_condition(request);
    kv_expect_body(request);
}

void kv_take_body(request_t *request, const char *data, size_t *len)
{
    uint64_t total = request->body.len + *len;
    if (total > max_bytes(request)) {
        refuse_large(request);
    } else if (request_take_room(request, total)) {
        if (request->body.len == 0) /* A buffer that grows in steps leaves its earlier copies with the allocator. */
            (void)text_reserve(&request->body, request->wanted);
        text_append(&request->body, data, *len);
        if (request->body.failed)
            request_refuse(request, 503, "out_of_memory", "out of memory; try again");
    } else if (request->refusal == 0) {
        return; /* waits for room: the same piece comes again */
    }
    if (request->refusal != 0)
        request_drop_body(request);
    *len = 0;
}

/* If-Match: * begins with a stamp that no document has. The store refuses that, and says which one is there; it is
 * expected next, and fails only when another write came between. */
static bool is_to_be_tried_again(request_t *request)
{
    answer_t *answer = &request->answer;
    if (!request->expects_any || answer->err != CAKE_ECONFLICT || answer->timestamp == 0)
        return false;
    request->expected = answer->timestamp;
    if (!atomic_load(&request->http->is_stopping))
        return true;
    answer->err = CAKE_ECLOSED;
    answer->message[0] = 0;
    return false;
}

static httpd_next_t answer_write(request_t *request)
{
    request_drop_body(request); /* before the client can send the next */
    if (request->answer.err != 0)
        return request_answer_error(request);
    char stamp[CAKE_HLC_TEXT_MAX];
    cake_hlc_format(request->answer.timestamp, stamp, sizeof(stamp));
    text_t body = TEXT_INIT(0); /* a tree of JSON would take longer than the write */
    text_add(&body, "{\"keyspace\":");
    text_json_bytes(&body, cake_slice_str(request->keyspace));
    text_add(&body, ",\"timestamp\":\"");
    text_add(&body, stamp);
    text_add(&body, request->key_len + request->collection_len > 0 ? "\",\"key\":" : "\"");
    if (request->key_len > 0)
        text_json_bytes(&body, (cake_slice_t){request->key, request->key_len});
    else if (request->collection_len > 0) /* it was cleared; else the keyspace was dropped */
        text_json_bytes(&body, (cake_slice_t){request->collection, request->collection_len});
    text_add(&body, "}\n");
    return request_stamped(request, &body, request->answer.timestamp);
}

static void kv_write(request_t *request)
{
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    const cake_edit_t edit = {.key = key_of(request),
                              .value = request->body.len == 0 ? "" : request->body.data,
                              .len = request->body.len,
                              .is_delete = request->method == METHOD_DELETE,
                              .has_condition = request->has_expected,
                              .expected = request->expected,
                              .ttl_ms = request->ttl_ms};
    options.level = request->level;
    int err = request->route->collection != COLLECTION_NONE ? collection_write(request, &edit, &options)
                                                            : counters_write_documents(request, &edit, 1, &options);
    if (err != 0)
        request_not_started(request, err);
}

/* NULL: nothing. */
static const char *what_is_wrong_with_body(const request_t *request)
{
    double score;
    if (request->route->collection == COLLECTION_SET && request->body.len > 0)
        return "members of a set have no value; send an empty body";
    if (request->route->collection == COLLECTION_SORTED &&
        (request->body.len == 0 || !read_score(request->body.data, request->body.len, &score)))
        return "the body must be a number, the score of the sorted set member";
    return NULL;
}

httpd_next_t kv_change(request_t *request)
{
    const char *wrong =
        request->is_started || request->method == METHOD_DELETE ? NULL : what_is_wrong_with_body(request);
    if (wrong != NULL)
        return request_error(request, CAKE_EINVAL, wrong);
    if (request->is_started && !is_to_be_tried_again(request))
        return answer_write(request);
    request_suspend(request);
    if (counters_extend_documents(request) || !gather_add(request, kv_write))
        kv_write(request);
    return HTTPD_GO_ON;
}

/* Only the time to live can be changed so far. Without one the answer is that of version 0.1.0. */
void kv_begin_expire(request_t *request)
{
    if (request_query(request, "ttl") == NULL)
        request_refuse(request, 405, "method_not_allowed",
                       "PATCH changes the TTL and requires ttl=SECONDS or ttl=none");
}

httpd_next_t kv_expire(request_t *request)
{
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    if (request->is_started && request->answer.err == CAKE_ENOTFOUND)
        say_missing(request);
    if (request->is_started)
        return answer_write(request);
    options.level = request->level;
    request_suspend(request);
    int err = request->route->collection != COLLECTION_NONE
                  ? collection_expire(request, &options)
                  : cake_store_expire_async(request->http->options.store, request->keyspace, key_of(request),
                                            request->ttl_ms, &options, request_done, request);
    if (err != 0)
        request_not_started(request, err);
    return HTTPD_GO_ON;
}

httpd_next_t kv_drop(request_t *request)
{
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    if (request->is_started)
        return answer_write(request);
    options.level = request->level;
    request_suspend(request);
    int err =
        request->route->collection != COLLECTION_NONE
            ? collection_clear(request)
            : cake_store_drop_async(request->http->options.store, request->keyspace, &options, request_done, request);
    if (err != 0)
        request_not_started(request, err);
    return HTTPD_GO_ON;
}

/* ---- reading ----------------------------------------------------------------------------------------------------- */

/* As many digits as it takes, and `least` in any case. Returns their end. */
static char *write_hex(char *out, uint64_t number, unsigned least)
{
    unsigned count = least;
    while (count < 16 && number >> 4 * count != 0)
        count++;
    while (count-- > 0)
        *out++ = "0123456789abcdef"[number >> 4 * count & 15];
    return out;
}

/* The version's own name: two writes may share a stamp, never stamp and dot. Without snprintf, which is slow. */
static void format_tag(const cake_doc_t *doc, char out[TAG_MAX])
{
    cake_dot_t dot = cake_doc_dot(doc);
    *out++ = '"';
    out = write_hex(out, cake_doc_timestamp(doc), 16);
    *out++ = '-';
    out = write_hex(out, dot.actor, 16);
    *out++ = '-';
    memcpy(write_hex(out, dot.seq, 1), "\"", 2);
}

/* The seconds that are left, never 0. */
static void add_ttl(httpd_answer_t *response, uint64_t expires_ms, char text[TTL_MAX])
{
    if (expires_ms == 0)
        return;
    uint64_t now_ms = wall_ms();
    snprintf(text, TTL_MAX, "%llu", (unsigned long long)(expires_ms > now_ms ? (expires_ms - now_ms + 999) / 1000 : 1));
    httpd_add_header(response, "X-Datacake-TTL", text);
}

httpd_next_t kv_answer_value(request_t *request, bool is_known, const char *tag, uint64_t expires_ms, cake_hlc_t stamp)
{
    const cake_slice_t value = cake_doc_value(request->answer.doc);
    char ttl[TTL_MAX];
    httpd_answer_t response = {.status = is_known ? 304 : 200, .body = value}; /* the request keeps the document */
    atomic_fetch_add(&request->http->sent_bytes, is_known ? 0 : value.len);
    httpd_add_header(&response, "ETag", tag);
    add_ttl(&response, expires_ms, ttl);
    if (!is_known)
        httpd_add_header(&response, "Content-Type", "application/octet-stream");
    return request_respond(request, &response, stamp);
}

static httpd_next_t answer_document(request_t *request)
{
    const cake_doc_t *doc = request->answer.doc;
    uint64_t expires_ms = request->answer.expires_ms != 0 ? request->answer.expires_ms : cake_doc_expires(doc);
    char tag[TAG_MAX];
    format_tag(doc, tag);
    const char *known = httpd_header(request->connection, "If-None-Match");
    bool is_known = known != NULL && (strcmp(known, "*") == 0 || strstr(known, tag) != NULL);
    if (!is_known && !request_take_room(request, cake_doc_value(doc).len))
        return request_read_again(request);
    return kv_answer_value(request, is_known, tag, expires_ms, cake_doc_timestamp(doc));
}

/* Makes the blocking reads that the response still needs. */
static int complete_read(request_t *request)
{
    int err = request->answer.err;
    if (request->route->collection != COLLECTION_NONE) {
        err = request->is_started ? err : collection_get(request);
        (void)request_explain_shard(request, request->is_started ? 0 : err);
        return err;
    }
    if (!request->is_started)
        err = cake_store_get(request->http->options.store, request->keyspace, key_of(request), &request->answer.doc);
    return err == 0 || err == CAKE_ENOTFOUND ? counters_add_to_document(request) : err;
}

httpd_next_t kv_get(request_t *request)
{
    cake_store_t *store = request->http->options.store;
    if (!request_take_room(request, 0))
        return request_wait_or_refuse(request);
    const bool has_level =
        request->route->collection == COLLECTION_NONE && request->has_level && request->level != CAKE_NONE;
    const bool may_forward =
        request->route->collection == COLLECTION_NONE && cake_store_shard_count(store, request->keyspace) > 0;
    if (!request->is_started && (has_level || may_forward)) {
        request_suspend(request);
        int err = has_level ? cake_store_get_at_async(store, request->keyspace, key_of(request), request->level,
                                                      request_done, request)
                            : cake_store_get_async(store, request->keyspace, key_of(request), request_done, request);
        if (err != 0)
            request_not_started(request, err);
        return HTTPD_GO_ON;
    }
    const bool may_block = request->route->collection != COLLECTION_NONE ||
                           ((has_level || may_forward) && counters_extend_documents(request));
    const int err = may_block ? request_call(request, BLOCKING_READ, complete_read) : complete_read(request);
    if (err == REQUEST_WAITS)
        return HTTPD_GO_ON;
    request->answer.err = err;
    if (request->answer.err == 0 && request->answer.doc == NULL)
        request->answer.err = CAKE_ENOTFOUND;
    if (request->answer.err == CAKE_ENOTFOUND)
        say_missing(request);
    if (request->answer.err != 0)
        return request_answer_error(request);
    return answer_document(request);
}
