#include "server/http/consistent.h"

#include "command.h"
#include "common/lines.h"

#include <inttypes.h>
#include <stdio.h>
#include <string.h>

#define NUMBER_MAX 24u /* A 64-bit number in quotes fits in this many bytes. */

/* ---- Keyspaces --------------------------------------------------------------------------------------------------- */

static bool has_root(const request_t *request, const char *root)
{
    return strncmp(request->route->path, root, strlen(root)) == 0;
}

/* Registers and locks have keyspaces of their own, and the paths under /members, /redis and /ui name none. */
void consistent_check_keyspace(request_t *request)
{
    const http_options_t *options = &request->http->options;
    const redis_modes_t *modes = options->redis_modes;
    if (modes->consistent_dbs == 0 || has_root(request, "/registers/") || has_root(request, "/locks/") ||
        has_root(request, "/members/") || has_root(request, "/redis/") || has_root(request, "/ui/"))
        return;
    const cake_redis_db_t *db = redis_modes_find_keyspace(modes, request->keyspace);
    request->is_consistent = redis_modes_is_consistent(modes, db);
    if (request->is_consistent)
        request->db = db->number;
    if (request->is_consistent && !has_root(request, "/consistent/") && request->route->finish != bulk_finish)
        request_refuse(request, 400, "consistent_keyspace",
                       "this keyspace belongs to the consistent Redis database %u; use a Redis client, the HTTP routes "
                       "under /consistent/, or datacake get, put, del, ls, export, import and drop --db",
                       request->db);
    else if (request->is_consistent && (cake_redis_held_dbs(options->redis) >> request->db & 1) != 0)
        request_refuse(request, 409, "conflict",
                       "the keys of Redis database %u are still stored in its previous mode; to move them, run: "
                       "datacake convert %u --from MODE",
                       request->db, request->db);
}

void consistent_refuse_sharding(request_t *request, const char *keyspace)
{
    const redis_modes_t *modes = request->http->options.redis_modes;
    const cake_redis_db_t *db = redis_modes_find_keyspace(modes, keyspace);
    if (redis_modes_is_consistent(modes, db))
        request_refuse(request, 409, "conflict",
                       "this keyspace belongs to the consistent Redis database %u; choose another name, or shard "
                       "that database with: datacake config set db.%u consistent,sharded",
                       db->number, db->number);
}

json_t *consistent_list_keyspaces(const request_t *request)
{
    const redis_modes_t *modes = request->http->options.redis_modes;
    json_t *list = json_array();
    for (size_t i = 0; i < modes->db_count; i++) {
        const char *name = modes->dbs[i].keyspace;
        const unsigned db = modes->dbs[i].number;
        if ((modes->consistent_dbs >> db & 1) != 0 &&
            (request->user == NULL ||
             cake_user_check(request->user, CAKE_ACCESS_SELECT, name, cake_slice_str("")) == CAKE_PERMITTED))
            json_array_append_new(list, json_pack("{s:s,s:i}", "name", name, "database", (int)db));
    }
    return list;
}

void consistent_begin(request_t *request)
{
    if (!request->is_consistent)
        request_refuse(request, 404, "not_consistent",
                       "this keyspace does not belong to a consistent Redis database on this node; see --redis-db");
}

void consistent_begin_with_body(request_t *request)
{
    consistent_begin(request);
    kv_expect_body(request);
}

/* ---- Calls ------------------------------------------------------------------------------------------------------- */

static const char *explain_error(int err)
{
    if (err == CAKE_ENOTENOUGHNODES)
        return "the consistent databases have no leader that this node can reach, so nothing was written; check that a "
               "majority of the replicas is up";
    if (err == CAKE_EUNCERTAIN)
        return "the outcome is unknown: the write may have been applied, or may still be; read the keys to find out";
    return cake_strerror(err);
}

static void on_result(int err, cake_consistent_result_t *result, void *arg)
{
    request_t *request = arg;
    request->result = result;
    request->answer.err = err;
    snprintf(request->answer.message, sizeof(request->answer.message), "%s",
             result != NULL ? result->message : explain_error(err));
    request_resume(request);
}

void consistent_submit(request_t *request, const cake_consistent_condition_t *conditions, size_t condition_count,
                       const cake_consistent_operation_t *operations, size_t operation_count)
{
    const cake_consistent_request_t transaction = {sizeof(transaction), request->db, conditions,
                                                   condition_count,     operations,  operation_count,
                                                   request_is_abandoned};
    cake_consistent_result_free(request->result);
    request->result = NULL;
    int err = CAKE_ECLOSED;
    if (http_enter(request->http)) {
        http_t *http = request->http; /* The request may be freed as soon as the call has started. */
        err = cake_consistent_async(http->options.redis, &transaction, on_result, request);
        http_leave(http);
    }
    if (err != 0)
        on_result(err, NULL, request);
}

httpd_next_t consistent_answer_error(request_t *request)
{
    const cake_consistent_result_t *result = request->result;
    char version[NUMBER_MAX];
    if (request->answer.err != CAKE_ECONFLICT || result == NULL)
        return request_answer_error(request);
    snprintf(version, sizeof(version), "%" PRIu64, result->current_version);
    json_t *error = json_pack("{s:s,s:s,s:I,s:s}", "code", "conflict", "message", result->message, "condition",
                              (json_int_t)result->failed_condition, "version", version);
    return request_json(request, 412, json_pack("{s:o}", "error", error), 0);
}

void consistent_add_entry(text_t *text, const cake_consistent_entry_t *entry, bool has_value)
{
    char time[CAKE_HLC_TEXT_MAX];
    text_add(text, "{\"key\":");
    text_json_bytes(text, entry->key);
    text_printf(text, ",\"type\":\"%s\",\"version\":\"%" PRIu64 "\"", entry->type, entry->version);
    if (has_value && strcmp(entry->type, "string") == 0) {
        text_add(text, ",\"value\":");
        text_json_bytes(text, entry->value);
    }
    if (entry->expires_ms != 0)
        text_printf(text, ",\"expires\":\"%s\"", line_time(entry->expires_ms, time));
    text_add(text, "}");
}

/* ---- Single keys ------------------------------------------------------------------------------------------------- */

/* Returns NULL if the key does not exist. */
static const cake_consistent_entry_t *first_entry(const request_t *request)
{
    return request->result->outcomes[0].count > 0 ? request->result->outcomes[0].entries : NULL;
}

static void add_etag(httpd_answer_t *response, uint64_t version, char text[NUMBER_MAX])
{
    snprintf(text, NUMBER_MAX, "\"%" PRIu64 "\"", version);
    httpd_add_header(response, "ETag", text);
}

/* The request keeps the result until the value is sent. request_respond evaluates If-Match and If-None-Match. */
static httpd_next_t answer_value(request_t *request, const cake_consistent_entry_t *entry)
{
    httpd_answer_t response = {.status = 200, .body = entry->value};
    const uint64_t now_ms = wall_ms();
    char tag[NUMBER_MAX], ttl[NUMBER_MAX];
    add_etag(&response, entry->version, tag);
    snprintf(ttl, sizeof(ttl), "%" PRIu64, entry->expires_ms > now_ms ? (entry->expires_ms - now_ms + 999) / 1000 : 1);
    if (entry->expires_ms != 0)
        httpd_add_header(&response, "X-Datacake-TTL", ttl);
    httpd_add_header(&response, "Content-Type", "application/octet-stream");
    atomic_fetch_add(&request->http->sent_bytes, entry->value.len);
    return request_respond(request, &response, 0);
}

httpd_next_t consistent_get(request_t *request)
{
    const cake_consistent_operation_t get = {CAKE_CONSISTENT_GET, .key = {request->key, request->key_len}};
    if (!request->is_started && !request_take_room(request, 0))
        return request_wait_or_refuse(request);
    if (!request->is_started) {
        request_suspend(request);
        consistent_submit(request, NULL, 0, &get, 1);
        return HTTPD_GO_ON;
    }
    if (request->answer.err != 0)
        return consistent_answer_error(request);
    const cake_consistent_entry_t *entry = first_entry(request);
    if (entry == NULL)
        return request_error(request, CAKE_ENOTFOUND, "the key does not exist");
    if (strcmp(entry->type, "string") != 0) {
        request_refuse(request, 409, "wrong_type", "the key is a %s, not a string; read it with a Redis client",
                       entry->type);
        return request_error(request, 0, NULL);
    }
    if (request_take_room(request, entry->value.len))
        return answer_value(request, entry);
    cake_consistent_result_free(request->result);
    request->result = NULL;
    return request_read_again(request);
}

/* Returns the number of conditions, which is 0 or 1, or -1 if the headers are invalid. */
static int read_condition(const request_t *request, cake_consistent_condition_t *out)
{
    const char *match = httpd_header(request->connection, "If-Match");
    const char *none = httpd_header(request->connection, "If-None-Match");
    char digits[NUMBER_MAX];
    if (none != NULL) {
        out->test = CAKE_CONSISTENT_IF_ABSENT;
        return match == NULL && strcmp(none, "*") == 0 ? 1 : -1;
    }
    if (match == NULL)
        return 0;
    out->test = strcmp(match, "*") == 0 ? CAKE_CONSISTENT_IF_EXISTS : CAKE_CONSISTENT_IF_VERSION;
    const bool is_valid =
        out->test == CAKE_CONSISTENT_IF_EXISTS ||
        (kv_unquote_tag(match, digits, sizeof(digits)) && parse_number(digits, 0, UINT64_MAX, &out->version) == 0);
    return is_valid ? 1 : -1;
}

static httpd_next_t start_change(request_t *request)
{
    const cake_consistent_operation_t change = {
        request->method == METHOD_PUT ? CAKE_CONSISTENT_PUT : CAKE_CONSISTENT_DELETE,
        .key = {request->key, request->key_len}, .value = {request->body.data, request->body.len},
        .ttl_ms = request->ttl_ms};
    cake_consistent_condition_t condition = {.key = change.key};
    const int count = read_condition(request, &condition);
    if (count < 0)
        return request_error(request, CAKE_EINVAL,
                             "invalid condition; use If-Match with * or with one version (a decimal number in quotes), "
                             "or use If-None-Match: *");
    request_suspend(request);
    consistent_submit(request, &condition, (size_t)count, &change, 1);
    return HTTPD_GO_ON;
}

httpd_next_t consistent_change(request_t *request)
{
    if (!request->is_started)
        return start_change(request);
    request_drop_body(request);
    if (request->answer.err != 0)
        return consistent_answer_error(request);
    const cake_consistent_entry_t *entry = first_entry(request);
    if (entry == NULL)
        return request_error(request, CAKE_ENOTFOUND, "the key does not exist");
    httpd_answer_t response = {.status = 200};
    text_t body = TEXT_INIT(0);
    char tag[NUMBER_MAX];
    if (request->method == METHOD_PUT)
        add_etag(&response, entry->version, tag);
    consistent_add_entry(&body, entry, false);
    text_add(&body, "\n");
    return request_respond_text(request, &response, "application/json", &body, 0);
}
