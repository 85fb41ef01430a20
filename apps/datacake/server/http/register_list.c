/* The request collects pages until it has enough keys. request->body holds the lines of the response, request->number
 * is how many more lines are wanted, and request->key is the key after which the next page starts. */
#include "server/http/register_list.h"

#include "command.h"

#define LIMIT_DEFAULT 1000u
#define LIMIT_MAX     10000u

static void set_cursor(request_t *request, cake_slice_t key)
{
    request->key_len = key.len;
    if (key.len > 0)
        memcpy(request->key, key.data, key.len);
}

static void on_page(int err, const cake_slice_t *keys, size_t count, cake_slice_t next, void *arg)
{
    request_t *request = arg;
    for (size_t i = 0; i < count && request->number > 0; i++, request->number--) {
        text_add(&request->body, "{\"key\":");
        text_json_bytes(&request->body, keys[i]);
        text_add(&request->body, "}\n");
    }
    request->answer.err = err;
    set_cursor(request, next);
    request_resume(request);
}

static void read_range(request_t *request)
{
    const char *text = request_query(request, "limit");
    uint64_t limit = LIMIT_DEFAULT;
    text_t after = TEXT_INIT(0);
    if (text != NULL && parse_number(text, 1, LIMIT_MAX, &limit) != 0)
        request_refuse(request, 400, "invalid_argument", "limit must be a number from 1 to %u", LIMIT_MAX);
    if (request_query_bytes(request, "after", &after) == CAKE_ENOMEM)
        request_refuse(request, 503, "out_of_memory", "out of memory; try again");
    request->number = (int64_t)limit;
    set_cursor(request, (cake_slice_t){after.data, after.len});
    text_free(&after);
}

static httpd_next_t start_page(request_t *request)
{
    http_t *http = request->http; /* The request may be freed as soon as the page has been requested. */
    text_t prefix = TEXT_INIT(0);
    int err = request_query_bytes(request, "prefix", &prefix);
    if (err != 0 || request->refusal != 0 || !http_enter(http)) {
        text_free(&prefix);
        return request_error(request, err != 0 ? err : CAKE_ECLOSED, NULL);
    }
    request_suspend(request);
    err = cake_registers_list_async(http->options.registers, request->keyspace, (cake_slice_t){prefix.data, prefix.len},
                                    (cake_slice_t){request->key, request->key_len}, on_page, request);
    http_leave(http);
    text_free(&prefix);
    if (err != 0)
        request_not_started(request, err);
    return HTTPD_GO_ON;
}

httpd_next_t register_list_keys(request_t *request)
{
    const int err = request->answer.err;
    if (err == CAKE_ENOTENOUGHNODES)
        return request_error(request, err, "no majority of the voters is available; run datacake doctor to see why");
    if (err != 0)
        return request_error(request, err, err == CAKE_EINVAL ? "the prefix is longer than any register key" : NULL);
    if (!request->is_started)
        read_range(request);
    if (!request->is_started || (request->number > 0 && request->key_len > 0))
        return start_page(request);
    text_t lines = request->body;
    request->body = TEXT_INIT(0);
    return request_text(request, 200, "application/x-ndjson", &lines);
}
