/* answer.c: the bytes of an answer: its head, and its body whole, in chunks, or up to the end of the connection. */
#include "httpd/connection.h"

#include <assert.h>
#include <stdio.h>
#include <string.h>

#define COPIED_BYTES (16u << 10) /* a body up to this goes out with its head, in one write */
#define CHUNK_BYTES  (32u << 10)
#define KEPT_BYTES   4096u /* of the room of an answer, for the next one */

/* ---- the head ---------------------------------------------------------------------------------------------------- */

static void add_number(text_t *text, uint64_t number)
{
    char digits[20], *end = digits + sizeof(digits);
    const char *first = digits_before(end, number);
    text_append(text, first, (size_t)(end - first));
}

static const char *date_of(worker_t *worker)
{
    time_t now_s = time(NULL);
    struct tm parts;
    if (now_s != worker->date_s && (gmtime_r(&now_s, &parts) == NULL ||
                                    strftime(worker->date, DATE_BYTES, "Date: %a, %d %b %Y %T GMT\r\n", &parts) == 0))
        worker->date[0] = 0;
    worker->date_s = now_s;
    return worker->date;
}

/* The reason phrase is optional (RFC 9112, 4), so a status that is not listed has none. */
static const char *reason_of(unsigned status)
{
    static const struct {
        unsigned status;
        const char *reason;
    } reasons[] = {
        {200, "OK"},
        {304, "Not Modified"},
        {400, "Bad Request"},
        {401, "Unauthorized"},
        {403, "Forbidden"},
        {404, "Not Found"},
        {405, "Method Not Allowed"},
        {409, "Conflict"},
        {412, "Precondition Failed"},
        {413, "Payload Too Large"},
        {414, "URI Too Long"},
        {431, "Request Header Fields Too Large"},
        {500, "Internal Server Error"},
        {501, "Not Implemented"},
        {503, "Service Unavailable"},
        {504, "Gateway Timeout"},
        {505, "HTTP Version Not Supported"},
        {507, "Insufficient Storage"},
    };
    for (size_t i = 0; i < sizeof(reasons) / sizeof(reasons[0]); i++)
        if (reasons[i].status == status)
            return reasons[i].reason;
    return "";
}

static void write_head(httpd_connection_t *connection, const httpd_answer_t *answer)
{
    text_t *text = &connection->out.text;
    text_add(text, "HTTP/1.1 ");
    add_number(text, answer->status);
    text_add(text, " ");
    text_add(text, reason_of(answer->status));
    text_add(text, "\r\n");
    text_add(text, date_of(connection->worker));
    for (size_t i = 0; i < answer->header_count; i++) {
        text_append(text, answer->headers[i].name.data, answer->headers[i].name.len);
        text_add(text, ": ");
        text_append(text, answer->headers[i].value.data, answer->headers[i].value.len);
        text_add(text, "\r\n");
    }
    if (connection->out.is_last)
        text_add(text, "Connection: close\r\n");
    else if (connection->parser.is_old)
        text_add(text, "Connection: Keep-Alive\r\n");
    if (answer->stream == NULL || answer->stream_len != 0) {
        text_add(text, "Content-Length: ");
        add_number(text, answer->stream == NULL ? answer->body.len : answer->stream_len);
        text_add(text, "\r\n\r\n");
    } else {
        /* Python's client would wait for the chunks of a 304 response. */
        text_add(text,
                 connection->parser.is_old || answer->status == 304 ? "\r\n" : "Transfer-Encoding: chunked\r\n\r\n");
    }
}

httpd_next_t httpd_answer(httpd_connection_t *connection, const httpd_answer_t *answer)
{
    const parser_t *parser = &connection->parser;
    outgoing_t *out = &connection->out;
    assert(connection->stage != STAGE_ANSWER && !connection->is_suspended && out->text.len == 0);
    bool is_head = parser->target_at != 0 && !parser->head.failed && strcmp(httpd_method(connection), "HEAD") == 0;
    bool has_body = !is_head && answer->status != 304;
    out->is_last = answer->is_last || !parser->keeps_alive || connection->stage != STAGE_FINISH ||
                   (answer->stream != NULL && parser->is_old);
    out->is_chunked = answer->stream_len == 0 && !parser->is_old;
    out->release = answer->release;
    out->arg = answer->arg;
    out->stream = has_body ? answer->stream : NULL;
    connection->stage = STAGE_ANSWER;
    write_head(connection, answer);
    if (has_body && answer->body.len > COPIED_BYTES)
        out->body = answer->body;
    else if (has_body && answer->body.len > 0)
        text_append(&out->text, answer->body.data, answer->body.len);
    return out->text.failed ? HTTPD_CUT : HTTPD_GO_ON;
}

void answer_refusal(httpd_connection_t *connection)
{
    char body[HTTPD_MESSAGE_MAX];
    unsigned status = connection->parser.status;
    snprintf(body, sizeof(body), "{\"error\":{\"code\":\"%s\",\"message\":\"%s\"}}\n",
             status == 503 ? "out_of_memory" : "invalid_argument", connection->parser.why);
    httpd_answer_t answer = {.status = status, .body = cake_slice_str(body)};
    httpd_add_header(&answer, "Content-Type", "application/json");
    httpd_answer(connection, &answer); /* without memory answer_next fails */
}

/* ---- sending ----------------------------------------------------------------------------------------------------- */

static int take_chunk(httpd_connection_t *connection)
{
    outgoing_t *out = &connection->out;
    char chunk[CHUNK_BYTES];
    ssize_t given = out->stream(out->arg, chunk, sizeof(chunk));
    assert((given == 0) == connection->is_suspended);
    if (given == 0 || given == HTTPD_STREAM_BREAKS)
        return given == 0 ? 0 : CAKE_EIO;
    size_t len = given == HTTPD_STREAM_ENDS ? 0 : (size_t)given;
    if (len == 0)
        out->stream = NULL;
    if (out->is_chunked)
        text_printf(&out->text, "%zx\r\n", len);
    text_append(&out->text, chunk, len);
    if (out->is_chunked)
        text_add(&out->text, "\r\n");
    return 0;
}

int answer_next(httpd_connection_t *connection, cake_slice_t *next)
{
    outgoing_t *out = &connection->out;
    int err = out->text.len == 0 && out->stream != NULL ? take_chunk(connection) : 0;
    *next =
        out->text.len == 0 ? out->body : (cake_slice_t){out->text.data + out->text_at, out->text.len - out->text_at};
    return out->text.failed ? CAKE_EIO : err;
}

void answer_sent(outgoing_t *out, size_t len)
{
    if (out->text.len == 0) {
        out->body = (cake_slice_t){(const char *)out->body.data + len, out->body.len - len};
    } else if ((out->text_at += len) == out->text.len) {
        text_clear(&out->text);
        out->text_at = 0;
    }
}

void answer_end(outgoing_t *out)
{
    if (out->release != NULL)
        out->release(out->arg);
    if (out->text.size > KEPT_BYTES)
        text_free(&out->text);
    text_clear(&out->text);
    *out = (outgoing_t){.text = out->text};
}
