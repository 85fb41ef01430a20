/* http/counters.c: counters, to which all nodes may add at the same time. */
#include "server/http/request.h"

#include "common/lines.h"

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <datacake/types.h>

#define NUMBER_BYTES 24u /* "-9223372036854775808", and a line's end */
#define SUM_TRIES    8u
#define KEEP_MS      (60u * 60u * 1000u)

/* The types of a keyspace, opened when they are first asked for. The one that was asked for last comes first. */
typedef struct counted {
    struct counted *next;
    cake_types_t *types;
    unsigned requests;             /* that use them now */
    bool is_changed;               /* a counter was */
    cake_consistency_t read_level; /* Each level has its own handle. */
    uint64_t used_ms;
    char keyspace[CAKE_KEYSPACE_NAME_MAX + 1];
} counted_t;

/* Where counters were changed types stay for a while: each time that they are opened, counters that change take some
 * more room for good. */
static bool may_close(const counted_t *counted)
{
    return counted->requests == 0 && (!counted->is_changed || monotonic_ms() - counted->used_ms >= KEEP_MS);
}

static bool may_change(const http_t *http, const counted_t *counted)
{
    unsigned changed = 0;
    for (const counted_t *other = http->counted; other != NULL; other = other->next)
        changed += other->is_changed && !may_close(other);
    return counted->is_changed || changed < HTTP_COUNTED_MAX;
}

static bool close_unused(http_t *http)
{
    counted_t **found = NULL;
    for (counted_t **at = &http->counted; *at != NULL; at = &(*at)->next)
        if (may_close(*at))
            found = at;
    if (found == NULL)
        return false;
    counted_t *counted = *found;
    *found = counted->next;
    http->counted_count--;
    cake_types_close(counted->types);
    free(counted);
    return true;
}

/* There is always room: what may not be closed is in use by a request, or is one of HTTP_COUNTED_MAX. */
static int open_counted(http_t *http, const char *keyspace, cake_consistency_t read_level, counted_t **out)
{
    while (http->counted_count >= 2 * HTTP_COUNTED_MAX && close_unused(http))
        continue;
    counted_t *counted = calloc(1, sizeof(*counted));
    if (counted == NULL)
        return CAKE_ENOMEM;
    const cake_types_options_t options = {.size = sizeof(options), .read_level = read_level};
    int err = cake_types_open(http->options.store, keyspace, &options, &counted->types);
    if (err != 0) {
        free(counted);
        return err;
    }
    snprintf(counted->keyspace, sizeof(counted->keyspace), "%s", keyspace);
    counted->read_level = read_level;
    http->counted_count++;
    *out = counted;
    return 0;
}

int counters_hold(request_t *request, cake_types_t **out)
{
    http_t *http = request->http;
    int err = 0;
    pthread_mutex_lock(&http->counted_lock); /* the loop never takes it, so opening may wait for the loop */
    counted_t **at = &http->counted, *counted;
    while (*at != NULL && ((*at)->read_level != request->read_level || strcmp((*at)->keyspace, request->keyspace) != 0))
        at = &(*at)->next;
    if ((counted = *at) != NULL)
        *at = counted->next;
    else
        err = open_counted(http, request->keyspace, request->read_level, &counted);
    if (err == 0) {
        err = request->changes_counters && !may_change(http, counted) ? CAKE_EBUSY : 0;
        counted->next = http->counted;
        http->counted = counted;
        counted->used_ms = monotonic_ms();
        if (err == 0) {
            counted->is_changed |= request->changes_counters;
            counted->requests += request->counted == NULL;
            request->counted = counted;
            *out = counted->types;
        }
    }
    pthread_mutex_unlock(&http->counted_lock);
    return err;
}

void counters_end(request_t *request)
{
    counted_t *counted = request->counted;
    if (counted == NULL)
        return;
    pthread_mutex_lock(&request->http->counted_lock);
    counted->requests--;
    pthread_mutex_unlock(&request->http->counted_lock);
    request->counted = NULL;
}

void counters_close(http_t *http)
{
    for (counted_t *counted = http->counted; counted != NULL; counted = counted->next)
        cake_types_close(counted->types);
}

void counters_free(http_t *http)
{
    while (http->counted != NULL) {
        counted_t *counted = http->counted;
        http->counted = counted->next;
        free(counted);
    }
}

/* ---- requests ---------------------------------------------------------------------------------------------------- */

/* PUT: the number is the body. POST: it is ?add=, or 1. */
void counters_begin(request_t *request)
{
    const char *add = request_query(request, "add");
    request->number = 1;
    if (request->method == METHOD_PUT && request->announced > NUMBER_BYTES)
        request_refuse(request, 413, "too_large", "the body is too long; a counter value must be a 64-bit integer");
    if (add != NULL && !read_integer(add, strlen(add), &request->number))
        request_refuse(request, 400, "invalid_argument", "add must be a whole number that fits in 64 bits");
}

static void on_counter(const cake_result_t *result, int64_t value, void *arg)
{
    request_t *request = arg;
    cake_result_t told = *result;
    request->number = value;
    if (told.err == CAKE_ETOOBIG)
        told.message = "the sum would overflow a 64-bit integer; nothing was added";
    if (told.err == CAKE_ENOTFOUND)
        told.message = "there is no such counter";
    request_done(&told, request);
}

static void on_expired(const cake_result_t *result, void *arg)
{
    on_counter(result, 0, arg);
}

/* When it ends belongs to what a read tells. */
static void on_end(const cake_result_t *result, int64_t ends_ms, void *arg)
{
    request_t *request = arg;
    request->answer.expires_ms = result->err == 0 ? (uint64_t)ends_ms : 0;
    on_counter(result->err == CAKE_ENOTFOUND ? &(cake_result_t){.message = ""} : result, request->number, request);
}

static void on_value(const cake_result_t *result, int64_t value, void *arg)
{
    request_t *request = arg;
    cake_key_t key = cake_key_bytes(request->key, request->key_len);
    request->number = value;
    if (result->err != 0) {
        on_counter(result, value, arg);
        return;
    }
    const int err = cake_types_ends_async(((counted_t *)request->counted)->types, CAKE_COUNTER, key, on_end, request);
    if (err != 0)
        on_counter(&(cake_result_t){.err = err, .message = cake_strerror(err)}, 0, arg);
}

static int ask(request_t *request, cake_types_t *types)
{
    cake_key_t key = cake_key_bytes(request->key, request->key_len);
    switch (request->method) {
    case METHOD_POST:
        return cake_counter_add_async(types, key, request->number, request->level, on_counter, request);
    case METHOD_PUT:
        return cake_counter_set_async(types, key, request->number, request->level, on_counter, request);
    case METHOD_DELETE:
        return cake_counter_del_async(types, key, request->level, on_counter, request);
    case METHOD_PATCH:
        return cake_types_expire_async(types, CAKE_COUNTER, key, request->ttl_ms, request->level, on_expired, request);
    default:
        return cake_counter_get_async(types, key, on_value, request);
    }
}

static httpd_next_t answer(request_t *request)
{
    request_drop_body(request);
    if (request->answer.err != 0)
        return request_answer_error(request);
    char stamp[CAKE_HLC_TEXT_MAX];
    json_t *body =
        json_pack("{s:s,s:o}", "keyspace", request->keyspace, "key", bytes_to_json(request->key, request->key_len));
    if (request->method != METHOD_DELETE && request->method != METHOD_PATCH)
        json_object_set_new(body, "value", json_integer(request->number));
    if (request->answer.expires_ms != 0)
        json_object_set_new(body, "expires", json_string(line_time(request->answer.expires_ms, stamp)));
    return request_json(request, 200, body, request->answer.timestamp);
}

httpd_next_t counters_finish(request_t *request)
{
    const text_t *body = &request->body;
    cake_types_t *types;
    if (request->is_started)
        return answer(request);
    bool is_number = read_integer(body->data, body->len, &request->number);
    if (request->method == METHOD_PUT && !is_number)
        return request_error(request, CAKE_EINVAL, "the body must be the new counter value, a 64-bit integer");
    request->changes_counters = request->method != METHOD_GET;
    int err = counters_hold(request, &types);
    if (err == CAKE_EBUSY)
        return request_error(
            request, err,
            "a node can change counters in at most 64 keyspaces per hour; try again later, or use another node");
    if (err != 0)
        return request_error(request, err, NULL);
    request_suspend(request);
    err = ask(request, types);
    if (err != 0)
        request_not_started(request, err);
    return HTTPD_GO_ON;
}

/* ---- numbers of Redis -------------------------------------------------------------------------------------------- */

/* The usual names count on a node without --redis, too. */
bool counters_extend_documents(const request_t *request)
{
    static const char start[] = "redis-"; /* and the number (redis.c) */
    const http_options_t *options = &request->http->options;
    const char *number = request->keyspace + strlen(start);
    if (request->route->collection != COLLECTION_NONE)
        return false;
    if (redis_modes_find_keyspace(options->redis_modes, request->keyspace) != NULL)
        return true;
    return strncmp(request->keyspace, start, strlen(start)) == 0 && *number != 0 &&
           number[strspn(number, "0123456789")] == 0;
}

/* Returns whether the document has been replaced or deleted since it had this timestamp, and then puts the current one
 * in the answer. A read with a level can have found a document or a delete that this node does not have yet.
 * answer.timestamp is then the timestamp of that write, and an older local document must not replace it. */
static bool reread_document(request_t *request, cake_hlc_t read)
{
    const bool is_local = !request->has_level || request->level == CAKE_NONE;
    cake_doc_t *doc;
    int err = cake_store_get(request->http->options.store, request->keyspace,
                             cake_key_bytes(request->key, request->key_len), &doc);
    const cake_hlc_t found = cake_doc_timestamp(doc);
    const bool is_newer = found > read && found > request->answer.timestamp;
    const bool has_changed = is_newer || (err == CAKE_ENOTFOUND && read != 0 && is_local);
    cake_doc_free(has_changed ? request->answer.doc : doc);
    if (has_changed)
        request->answer.doc = doc;
    return has_changed;
}

/* A write that commits between the two reads would leave the old document without its increments. If that happens in
 * every try, the last document was written during this request, and is a current value even without increments. */
static int add_to_document(request_t *request)
{
    cake_types_t *types;
    int err = counters_hold(request, &types);
    for (unsigned tries = 1; err == 0; tries++) {
        const cake_hlc_t read = cake_doc_timestamp(request->answer.doc);
        err = cake_counter_sum(types, cake_key_bytes(request->key, request->key_len), &request->answer.doc);
        if (err == 0 && (tries == SUM_TRIES || !reread_document(request, read)))
            break;
    }
    return err;
}

/* Until all replicas are upgraded, the level applies only to the document. */
int counters_add_to_document(request_t *request)
{
    if (!counters_extend_documents(request))
        return 0;
    int err = add_to_document(request);
    if (err == CAKE_EVERSION && request->read_level != CAKE_NONE) {
        counters_end(request);
        request->read_level = CAKE_NONE;
        err = add_to_document(request);
    }
    (void)request_explain_shard(request, err);
    return err == CAKE_ECONFLICT ? 0 : err; /* A voter of version 0.4.0 may refuse to read counters. */
}

int counters_write_documents(request_t *request, const cake_edit_t *edits, size_t count,
                             const cake_write_options_t *options)
{
    cake_types_t *types;
    if (!counters_extend_documents(request))
        return cake_store_write_async(request->http->options.store, request->keyspace, edits, count, options,
                                      request_done, request);
    int err = counters_hold(request, &types);
    return err != 0 ? err : cake_counter_overwrite_async(types, edits, count, options, request_done, request);
}
