/* http/consistent_scan.c lists the keys of a consistent database, one JSON line each. The next page is read from the
 * leader when the client has received the previous one, so only a single page is a point-in-time view. */
#include "server/http/consistent.h"

#include "command.h"
#include "common/lines.h"

#include <stdlib.h>
#include <string.h>

#define PAGE_KEYS 1000u

typedef struct key_scan {
    text_t prefix, after, page;
    size_t sent; /* This many bytes of the page have been sent. */
    uint64_t left;
    cake_consistent_content_t content;
    bool has_after;
    bool has_more;
    bool is_reading; /* The request is suspended for a page, or has just been resumed with it. */
} key_scan_t;

void consistent_end_scan(request_t *request)
{
    key_scan_t *scan = request->own;
    if (scan == NULL)
        return;
    text_free(&scan->prefix);
    text_free(&scan->after);
    text_free(&scan->page);
    free(scan);
}

static void start_page(request_t *request, key_scan_t *scan)
{
    const cake_consistent_operation_t operation = {CAKE_CONSISTENT_SCAN, .key = {scan->prefix.data, scan->prefix.len},
                                                   .content = scan->content,
                                                   .after = {scan->after.len > 0 ? scan->after.data
                                                             : scan->has_after   ? ""
                                                                                 : NULL,
                                                             scan->after.len},
                                                   .limit = scan->left < PAGE_KEYS ? (uint32_t)scan->left : PAGE_KEYS};
    scan->is_reading = true;
    request_suspend(request);
    consistent_submit(request, NULL, 0, &operation, 1);
}

static void add_line(key_scan_t *scan, const cake_consistent_entry_t *entry)
{
    if (scan->content != CAKE_CONSISTENT_DUMPS) {
        consistent_add_entry(&scan->page, entry, scan->content == CAKE_CONSISTENT_STRINGS);
        text_add(&scan->page, "\n");
    } else if (strcmp(entry->type, "string") == 0) {
        line_write(&scan->page, entry->key, &entry->value, 0, entry->expires_ms);
    } else {
        line_write_dump(&scan->page, entry->key, entry->value, entry->expires_ms);
    }
}

/* Returns 0, or the error for which there is no page. */
static int take_page(request_t *request, key_scan_t *scan)
{
    scan->is_reading = false;
    if (request->answer.err != 0)
        return request->answer.err;
    const cake_consistent_outcome_t *outcome = request->result->outcomes;
    text_clear(&scan->page);
    scan->sent = 0;
    for (size_t i = 0; i < outcome->count; i++)
        add_line(scan, &outcome->entries[i]);
    scan->left -= outcome->count;
    scan->has_more = outcome->has_more && scan->left > 0;
    if (scan->has_more) {
        const cake_slice_t last = outcome->entries[outcome->count - 1].key;
        text_clear(&scan->after);
        text_append(&scan->after, last.data, last.len);
        scan->has_after = true;
    }
    cake_consistent_result_free(request->result);
    request->result = NULL;
    return request->answer.err = scan->page.failed || scan->after.failed ? CAKE_ENOMEM : 0;
}

static ssize_t read_lines(void *arg, char *out, size_t max)
{
    request_t *request = arg;
    key_scan_t *scan = request->own;
    if (scan->is_reading && take_page(request, scan) != 0)
        return HTTPD_STREAM_BREAKS;
    if (!request_take_room(request, scan->page.size))
        return request->refusal == 0 ? 0 : HTTPD_STREAM_BREAKS;
    const size_t len = scan->page.len - scan->sent < max ? scan->page.len - scan->sent : max;
    if (len == 0 && !scan->has_more)
        return HTTPD_STREAM_ENDS;
    if (len == 0) {
        start_page(request, scan);
        return 0;
    }
    memcpy(out, scan->page.data + scan->sent, len);
    scan->sent += len;
    atomic_fetch_add(&request->http->sent_bytes, len);
    return (ssize_t)len;
}

/* Returns false if the request has been refused, or if there is no memory. */
static bool read_range(request_t *request, key_scan_t *scan)
{
    const char *limit = request_query(request, "limit");
    const bool has_values = request_query_flag(request, "values");
    scan->content = request_query_flag(request, "export") ? CAKE_CONSISTENT_DUMPS
                    : has_values                          ? CAKE_CONSISTENT_STRINGS
                                                          : CAKE_CONSISTENT_KEYS_ONLY;
    scan->left = UINT64_MAX;
    scan->has_after = request_query(request, "after") != NULL;
    if (limit != NULL && parse_number(limit, 1, INT64_MAX, &scan->left) != 0)
        request_refuse(request, 400, "invalid_argument", "limit must be a whole number of at least 1");
    return request_query_bytes(request, "prefix", &scan->prefix) == 0 &&
           request_query_bytes(request, "after", &scan->after) == 0 && request->refusal == 0;
}

/* The response starts after the first page has arrived, so that an error of that page gets its own status. */
httpd_next_t consistent_scan(request_t *request)
{
    if (request->is_started && take_page(request, request->own) != 0)
        return consistent_answer_error(request);
    if (request->is_started)
        return request_stream(request, "application/x-ndjson", read_lines, request, NULL);
    key_scan_t *scan = request->own = calloc(1, sizeof(*scan));
    if (scan == NULL || !read_range(request, scan))
        return request_error(request, CAKE_ENOMEM, NULL);
    start_page(request, scan);
    return HTTPD_GO_ON;
}
