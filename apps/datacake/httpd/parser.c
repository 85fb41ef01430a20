/* parser.c: see parser.h. */
#include "httpd/parser.h"

#include <string.h>
#include <strings.h>

#define KEPT_BYTES  4096u /* of the room of a head, for the next one */
#define VERSION_LEN 8u    /* HTTP/1.1 */
#define NO_HTTP     "malformed HTTP/1 request"
#define ONE_HOST    "an HTTP/1.1 request must have exactly one Host header"
#define ONE_LENGTH  "ambiguous body length; send either one Content-Length header or Transfer-Encoding: chunked"
#define BAD_CHUNKS  "malformed chunked encoding in the request body"

/* Returns what makes http-parser stop. */
static int refuse(parser_t *parser, unsigned status, const char *why)
{
    if (parser->stage != PARSER_REFUSED) {
        parser->stage = PARSER_REFUSED;
        parser->status = status;
        parser->why = why;
    }
    return -1;
}

static int keep(parser_t *parser, const char *data, size_t len)
{
    if (len > PARSER_HEAD_MAX - parser->head.len)
        return parser->stage == PARSER_LINE ? refuse(parser, 414, "the request line is too long")
                                            : refuse(parser, 431, "the headers are too long");
    text_append(&parser->head, data, len);
    return parser->head.failed ? refuse(parser, 503, "out of memory; try again") : 0;
}

/* ---- headers ----------------------------------------------------------------------------------------------------- */

static const char *name_at(const parser_t *parser, size_t i)
{
    return parser->head.data + parser->headers[i].at;
}

static const char *value_at(const parser_t *parser, size_t i)
{
    return name_at(parser, i) + parser->headers[i].name_len + 1;
}

static bool is_named(const parser_t *parser, size_t i, cake_slice_t name)
{
    return parser->headers[i].name_len == name.len && strcasecmp(name_at(parser, i), name.data) == 0;
}

const char *parser_header(const parser_t *parser, const char *name)
{
    for (size_t i = 0; i < parser->header_count; i++)
        if ((*name_at(parser, i) | ' ') == (*name | ' ') && is_named(parser, i, cake_slice_str(name)))
            return value_at(parser, i);
    return NULL;
}

static int end_value(parser_t *parser)
{
    text_t *head = &parser->head;
    while (head->data[head->len - 1] == ' ' || head->data[head->len - 1] == '\t') /* a zero is before the value */
        head->len--;
    parser->is_in_value = false;
    return keep(parser, "", 1);
}

static int on_name(http_parser *framing, const char *data, size_t len)
{
    parser_t *parser = framing->data;
    if (parser->stage != PARSER_HEADERS)
        return 0; /* trailers mean nothing here */
    if (parser->header_count == 0 || parser->is_in_value) {
        if (parser->header_count == PARSER_HEADERS_MAX)
            return refuse(parser, 431, "there are too many headers");
        if (parser->is_in_value && end_value(parser) != 0)
            return -1;
        parser->headers[parser->header_count].at = (uint16_t)parser->head.len;
        parser->headers[parser->header_count++].name_len = 0;
    }
    if (memchr(data, ' ', len) != NULL) /* "Content-Length : 5", which some take for a length (RFC 9112, 5.1) */
        return refuse(parser, 400, "a header name contains a space");
    parser->headers[parser->header_count - 1].name_len += (uint16_t)len;
    return keep(parser, data, len);
}

static int on_value(http_parser *framing, const char *data, size_t len)
{
    parser_t *parser = framing->data;
    if (parser->stage != PARSER_HEADERS)
        return 0;
    if (!parser->is_in_value && keep(parser, "", 1) != 0)
        return -1;
    parser->is_in_value = true;
    return memchr(data, 0, len) != NULL ? refuse(parser, 400, NO_HTTP) : keep(parser, data, len);
}

/* A proxy in front of this server may go by the other of two lengths or hosts, and see other requests than it does. */
static int on_head(http_parser *framing)
{
    parser_t *parser = framing->data;
    unsigned hosts = 0, lengths = 0;
    if (parser->header_count > 0 && !parser->is_in_value)
        return refuse(parser, 400, NO_HTTP);
    if (parser->header_count > 0 && end_value(parser) != 0)
        return -1;
    for (size_t i = 0; i < parser->header_count; i++) {
        bool is_coding = is_named(parser, i, cake_slice_str("Transfer-Encoding"));
        hosts += is_named(parser, i, cake_slice_str("Host"));
        lengths += is_coding || is_named(parser, i, cake_slice_str("Content-Length"));
        if (lengths > 1 || (is_coding && strcasecmp(value_at(parser, i), "chunked") != 0))
            return refuse(parser, 400, ONE_LENGTH);
        parser->chunks.are_there |= is_coding;
    }
    if (hosts > 1 || (hosts == 0 && !parser->is_old))
        return refuse(parser, 400, ONE_HOST);
    /* http-parser goes by Proxy-Connection, too; who sends only that waits for the end of the connection. */
    parser->keeps_alive =
        http_should_keep_alive(framing) != 0 && (!parser->is_old || parser_header(parser, "Connection") != NULL);
    parser->stage = PARSER_BODY;
    return 0;
}

/* ---- the body ---------------------------------------------------------------------------------------------------- */

static int on_body(http_parser *framing, const char *data, size_t len)
{
    parser_t *parser = framing->data;
    if (parser->body_len == 0)
        parser->body += data - parser->body;
    else
        memmove(parser->body + parser->body_len, data, len); /* over what stood between two chunks */
    parser->body_len += len;
    return 0;
}

static int on_chunk(http_parser *framing)
{
    parser_t *parser = framing->data;
    parser->chunks.left = framing->content_length;
    return 0;
}

static int on_whole(http_parser *framing)
{
    parser_t *parser = framing->data;
    parser->stage = PARSER_WHOLE;
    http_parser_pause(framing, 1);
    return 0;
}

static size_t frame(parser_t *parser, const char *data, size_t len)
{
    static const http_parser_settings settings = {.on_header_field = on_name,
                                                  .on_header_value = on_value,
                                                  .on_headers_complete = on_head,
                                                  .on_body = on_body,
                                                  .on_chunk_header = on_chunk,
                                                  .on_message_complete = on_whole};
    size_t taken = http_parser_execute(&parser->framing, &settings, data, len);
    enum http_errno err = HTTP_PARSER_ERRNO(&parser->framing);
    if (err == HPE_UNEXPECTED_CONTENT_LENGTH || err == HPE_INVALID_CONTENT_LENGTH)
        refuse(parser, 400, ONE_LENGTH);
    else if (err != HPE_OK && err != HPE_PAUSED)
        refuse(parser, err == HPE_HEADER_OVERFLOW ? 431 : 400, parser->stage == PARSER_BODY ? BAD_CHUNKS : NO_HTTP);
    return taken;
}

/* A line may end with a bare newline, but not behind an extension: a proxy may take that for a part of it. */
static size_t take_chunks(parser_t *parser, const char *data, size_t len)
{
    chunks_t *chunks = &parser->chunks;
    if (chunks->left > 0) {
        len = len < chunks->left ? len : (size_t)chunks->left;
        chunks->left -= len;
        chunks->is_behind = true;
        return frame(parser, data, len);
    }
    if (*data == '\n' && (parser->has_return || !chunks->has_extension)) {
        *chunks = (chunks_t){.are_there = true};
        frame(parser, "\r\n", 2);
    } else if (*data == '\n' || (chunks->is_behind && *data != '\r')) {
        refuse(parser, 400, BAD_CHUNKS);
    } else if (*data != '\r') {
        chunks->has_extension |= *data == ';';
        frame(parser, data, 1);
    }
    parser->has_return = *data == '\r';
    return 1;
}

/* ---- the first line ---------------------------------------------------------------------------------------------- */

/* METHOD TARGET HTTP/1.1, without its end. */
static void cut_line(parser_t *parser, char *line, size_t len)
{
    char *before_target = memchr(line, ' ', len), *before_version = memrchr(line, ' ', len);
    if (before_target == line || before_version == NULL || before_version - before_target < 2 ||
        line + len - before_version != 1 + VERSION_LEN || memcmp(before_version, " HTTP/", 6) != 0 ||
        memchr(line, '\r', len) != NULL) {
        refuse(parser, 400, NO_HTTP);
        return;
    }
    if (memcmp(before_version + 6, "1.", 2) != 0 || line[len - 1] < '0' || line[len - 1] > '9') {
        refuse(parser, 505, "unsupported HTTP version; use HTTP/1.1");
        return;
    }
    *before_target = *before_version = 0;
    parser->target_at = (uint16_t)(before_target + 1 + strspn(before_target + 1, " ") - line);
    parser->is_old = line[len - 1] == '0';
    parser->stage = PARSER_HEADERS;
    const char *like_it = parser->is_old ? "PUT / HTTP/1.0\n" : "PUT / HTTP/1.1\n";
    frame(parser, like_it, strlen(like_it));
}

static size_t line_len(const char *data, size_t len)
{
    const char *end = memchr(data, '\n', len);
    return end == NULL ? len : (size_t)(end + 1 - data);
}

static size_t take_line(parser_t *parser, const char *data, size_t len)
{
    if (parser->head.len == 0 && (*data == '\r' || *data == '\n'))
        return 1; /* some clients end a body so */
    size_t taken = line_len(data, len);
    if (memchr(data, 0, taken) != NULL || (parser->head.len == 0 && (unsigned char)*data < ' '))
        refuse(parser, 400, NO_HTTP); /* at once: what begins TLS may have no end of a line */
    else if (keep(parser, data, taken) == 0 && data[taken - 1] == '\n')
        cut_line(parser, parser->head.data, parser->head.len - 1 - (parser->head.data[parser->head.len - 2] == '\r'));
    return taken;
}

/* ---- all of it --------------------------------------------------------------------------------------------------- */

void parser_begin(parser_t *parser)
{
    if (parser->head.size > KEPT_BYTES)
        text_free(&parser->head);
    text_clear(&parser->head);
    parser->stage = PARSER_LINE;
    parser->header_count = 0;
    parser->is_in_value = parser->has_return = parser->is_old = parser->keeps_alive = false;
    parser->chunks = (chunks_t){0};
    http_parser_init(&parser->framing, HTTP_REQUEST);
    parser->framing.data = parser;
}

/* A line at most, so that http-parser stops before the body. It would take any byte behind a return for a newline. */
static size_t take_header(parser_t *parser, const char *data, size_t len)
{
    len = line_len(data, len);
    const char *stray = memchr(data, '\r', len - 1);
    if (stray != NULL && stray[1] != '\n')
        len = (size_t)(stray + 1 - data);
    parser->has_return = data[len - 1] == '\r';
    return frame(parser, data, len);
}

static size_t take(parser_t *parser, const char *data, size_t len)
{
    if (parser->has_return && *data != '\n') {
        refuse(parser, 400, parser->stage == PARSER_BODY ? BAD_CHUNKS : NO_HTTP);
        return 1;
    }
    if (parser->stage == PARSER_LINE)
        return take_line(parser, data, len);
    if (parser->stage == PARSER_HEADERS)
        return take_header(parser, data, len);
    return parser->chunks.are_there ? take_chunks(parser, data, len) : frame(parser, data, len);
}

cake_slice_t parser_feed(parser_t *parser, char **data, size_t *len)
{
    parser->body = *data;
    parser->body_len = 0;
    while (*len > 0 && parser->stage < PARSER_WHOLE) {
        size_t taken = take(parser, *data, *len);
        *data += taken;
        *len -= taken;
    }
    return (cake_slice_t){parser->body, parser->body_len};
}

void parser_free(parser_t *parser)
{
    text_free(&parser->head);
}
