/* http/collections.c: maps, sets and sorted sets, whose fields and members are read and written as documents are
 * (http/kv.c). */
#include "server/http/request.h"

#include "command.h"
#include "common/lines.h"

#include <math.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#include <datacake/types.h>

static const struct {
    int (*write)(cake_types_t *, cake_key_t, const cake_edit_t *, size_t, const cake_write_options_t *, cake_done_fn,
                 void *);
    int (*expire)(cake_types_t *, cake_key_t, cake_key_t, uint64_t, const cake_write_options_t *, cake_done_fn, void *);
    int (*clear)(cake_types_t *, cake_key_t, cake_consistency_t, cake_done_fn, void *);
} calls[] = {
    [COLLECTION_MAP] = {cake_map_write_async, cake_map_expire_async, cake_map_clear_async},
    [COLLECTION_SET] = {cake_set_write_async, cake_set_expire_async, cake_set_clear_async},
    [COLLECTION_SORTED] = {cake_sorted_write_async, cake_sorted_expire_async, cake_sorted_clear_async},
    [COLLECTION_LIST] = {.clear = cake_list_clear_async},
};

static cake_key_t collection_of(const request_t *request)
{
    return cake_key_bytes(request->collection, request->collection_len);
}

static cake_key_t name_of(const request_t *request)
{
    return cake_key_bytes(request->key, request->key_len);
}

int collection_write(request_t *request, const cake_edit_t *edit, const cake_write_options_t *options)
{
    cake_types_t *types;
    cake_edit_t converted = *edit;
    double score;
    int err = counters_hold(request, &types);
    if (err == 0 && request->route->collection == COLLECTION_SORTED && !edit->is_delete) {
        err = read_score(edit->value, edit->len, &score) ? 0 : CAKE_EINVAL;
        converted.value = &score;
        converted.len = sizeof(score);
    }
    if (err != 0)
        return err;
    return calls[request->route->collection].write(types, collection_of(request), &converted, 1, options, request_done,
                                                   request);
}

/* The score as text, with the version of the member. */
static int get_score(request_t *request, cake_types_t *types)
{
    char text[SCORE_TEXT_MAX];
    cake_doc_t *member = NULL;
    double score;
    int err = cake_sorted_get_doc(types, collection_of(request), name_of(request), &score, &member);
    if (err != 0)
        return err;
    score_text(score, text);
    request->answer.doc = cake_doc_new(NULL, cake_doc_key(member), (cake_slice_t){text, strlen(text)},
                                       cake_doc_timestamp(member), cake_doc_dot(member));
    request->answer.expires_ms = cake_doc_expires(member);
    cake_doc_free(member);
    return request->answer.doc == NULL ? CAKE_ENOMEM : 0;
}

int collection_get(request_t *request)
{
    cake_types_t *types;
    int err = counters_hold(request, &types);
    if (err != 0)
        return err;
    if (request->route->collection == COLLECTION_SORTED)
        return get_score(request, types);
    return request->route->collection == COLLECTION_MAP
               ? cake_map_get(types, collection_of(request), name_of(request), &request->answer.doc)
               : cake_set_get(types, collection_of(request), name_of(request), &request->answer.doc);
}

int collection_expire(request_t *request, const cake_write_options_t *options)
{
    static const cake_kind_t kinds[] = {[COLLECTION_MAP] = CAKE_MAP,
                                        [COLLECTION_SET] = CAKE_SET,
                                        [COLLECTION_SORTED] = CAKE_SORTED,
                                        [COLLECTION_LIST] = CAKE_LIST};
    cake_types_t *types;
    int err = counters_hold(request, &types);
    if (err == 0 && request->key_len == 0)
        return cake_types_expire_async(types, kinds[request->route->collection], collection_of(request),
                                       request->ttl_ms, request->level, request_done, request);
    return err != 0 ? err
                    : calls[request->route->collection].expire(types, collection_of(request), name_of(request),
                                                               request->ttl_ms, options, request_done, request);
}

int collection_scan(request_t *request, const cake_scan_t *range, cake_doc_fn fn, void *arg)
{
    cake_types_t *types;
    int err = counters_hold(request, &types);
    if (err != 0)
        return err;
    if (request->route->collection == COLLECTION_LIST)
        return cake_list_scan(types, collection_of(request), range, fn, arg);
    return request->route->collection == COLLECTION_MAP ? cake_map_scan(types, collection_of(request), range, fn, arg)
                                                        : cake_set_scan(types, collection_of(request), range, fn, arg);
}

int collection_clear(request_t *request)
{
    cake_types_t *types;
    int err = counters_hold(request, &types);
    return err != 0 ? err
                    : calls[request->route->collection].clear(types, collection_of(request), request->level,
                                                              request_done, request);
}

/* An index or a value in `after` would be compared with the positions, and select arbitrary items. */
httpd_next_t list_items(request_t *request)
{
    text_t after = TEXT_INIT(0);
    int err = request_query_bytes(request, "after", &after);
    if (err == 0 && after.len > 0 && !cake_list_is_position((cake_slice_t){after.data, after.len}))
        request_refuse(request, 400, "invalid_argument",
                       "after must be a position in the list; use the key of the last item of the previous page");
    text_free(&after);
    return err != 0 || request->refusal != 0 ? request_error(request, err, NULL) : list_documents(request);
}

/* ---- members by score -------------------------------------------------------------------------------------------- */

/* JSON has no infinity: it is the text by which one puts it. */
static json_t *score_to_json(double score)
{
    return isinf(score) ? json_string(score < 0 ? "-inf" : "inf") : json_real(score);
}

static int add_line(void *arg, const cake_scored_t *scored)
{
    text_t *out = arg;
    json_t *line = json_pack("{s:o,s:o,s:I}", "key", bytes_to_json(scored->member.data, scored->member.len), "score",
                             score_to_json(scored->score), "place", (json_int_t)scored->place);
    char *text = line == NULL ? NULL : json_dumps(line, JSON_COMPACT);
    if (text != NULL)
        text_printf(out, "%s\n", text);
    free(text);
    json_decref(line);
    return text == NULL || out->failed ? CAKE_ENOMEM : 0;
}

static void take_bound(request_t *request, const char *name, bool *is_given, double *bound)
{
    const char *raw = request_query(request, name);
    char text[CAKE_KEY_MAX];
    size_t len;
    *is_given = raw != NULL;
    if (raw != NULL &&
        (percent_decode(raw, strlen(raw), text, sizeof(text), &len) != 0 || !read_score(text, len, bound)))
        request_refuse(request, 400, "invalid_argument", "%s must be a number", name);
}

static void take_number(request_t *request, const char *name, uint64_t least, uint64_t *out)
{
    const char *text = request_query(request, name);
    if (text != NULL && parse_number(text, least, UINT64_MAX / 2, out) != 0)
        request_refuse(request, 400, "invalid_argument", "%s must be an integer of at least %llu", name,
                       (unsigned long long)least);
}

/* The request has no body, so the lines of the response take its place. */
static int read_range(request_t *request)
{
    cake_types_t *types;
    cake_score_range_t range = {.size = sizeof(range)};
    request->body = TEXT_INIT(0);
    take_bound(request, "least", &range.has_least, &range.least);
    take_bound(request, "most", &range.has_most, &range.most);
    take_number(request, "skip", 0, &range.skip);
    take_number(request, "limit", 1, &range.limit);
    range.is_descending = request_query_flag(request, "descending");
    int err = request->refusal != 0 ? CAKE_EINVAL : counters_hold(request, &types);
    if (err == 0)
        err = cake_sorted_range(types, collection_of(request), &range, add_line, &request->body);
    (void)request_explain_shard(request, err);
    return err;
}

httpd_next_t sorted_list(request_t *request)
{
    const int err = request_call(request, BLOCKING_READ, read_range);
    if (err == REQUEST_WAITS)
        return HTTPD_GO_ON;
    if (err != 0)
        return request_error(request, err, request->answer.message[0] != 0 ? request->answer.message : NULL);
    text_t lines = request->body;
    request->body = TEXT_INIT(0);
    return request_text(request, 200, "application/x-ndjson", &lines);
}
