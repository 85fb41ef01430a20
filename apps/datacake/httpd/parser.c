/* parser.c: see parser.h. */
#include "httpd/parser.h"

#include <ctype.h>
#include <string.h>
#include <strings.h>

#define KEPT_BYTES  4096u /* of the room of a head, for the next one */
#define VERSION_LEN 8u    /* HTTP/1.1 */
#define NO_HTTP     "malformed HTTP/1 request"
#define ONE_HOST    "an HTTP/1.1 request must have exactly one Host header"
#define ONE_LENGTH  "ambiguous body length; send either one Content-Length header or Transfer-Encoding: chunked"
#define BAD_CHUNKS  "malformed chunked encoding in the request body"

/* Returns what makes the library stop. */
static int refuse(parser_t *parser, unsigned status, const char *why)
{
    if (parser->stage != PARSER_REFUSED) {
        parser->stage = PARSER_REFUSED;
        parser->status = status;
        parser->why = why;
    }
    return -1;
}

static bool is_watch(const parser_t *parser, const char *data, size_t len)
{
    static const char start[] = "GET\0/watch/";
    const size_t kept = parser->head.len < sizeof(start) - 1 ? parser->head.len : sizeof(start) - 1;
    const size_t rest = sizeof(start) - 1 - kept;
    return kept > 0 && memcmp(parser->head.data, start, kept) == 0 && len >= rest &&
           memcmp(data, start + kept, rest) == 0;
}

static int keep(parser_t *parser, const char *data, size_t len)
{
    const size_t total = parser->head.len + len;
    if (total > PARSER_HEAD_MAX && (total > PARSER_WATCH_HEAD_MAX || !is_watch(parser, data, len)))
        return parser->stage == PARSER_LINE ? refuse(parser, 414, "the request line is too long")
                                            : refuse(parser, 431, "the headers are too long");
    text_append(&parser->head, data, len);
    return parser->head.failed ? refuse(parser, 503, "out of memory; try again") : 0;
}

static size_t frame(parser_t *parser, const char *data, size_t len);

static bool is_space(char c)
{
    return c == ' ' || c == '\t';
}

static bool is_control(char c)
{
    return ((unsigned char)c < ' ' && c != '\t') || c == 0x7f;
}

static bool is_alphanumeric_or(char c, const char *others)
{
    return ((c | ' ') >= 'a' && (c | ' ') <= 'z') || (c >= '0' && c <= '9') || (c != 0 && strchr(others, c) != NULL);
}

static bool is_token(char c)
{
    return is_alphanumeric_or(c, "-!#$%&'*+.^_`|~");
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

/* Passes a header, "name:value", to the library if the header determines the length of the body. http-parser would
 * mistake other names, such as Transfer-Encoding2, for these names. */
static void frame_field(parser_t *parser, const char *field, size_t len)
{
    static const char length[] = "Content-Length:", coding[] = "Transfer-Encoding:";
    if (strncasecmp(field, length, sizeof(length) - 1) == 0 || strncasecmp(field, coding, sizeof(coding) - 1) == 0) {
        frame(parser, field, len);
        frame(parser, "\r\n", 2);
    }
}

/* Completes the header at the end of the head, and removes the whitespace around its value (RFC 9112, 5.1). */
static int end_field(parser_t *parser)
{
    char *name = parser->head.data + parser->field_at, *end = parser->head.data + parser->head.len, *colon = name;
    while (is_token(*colon)) /* A text ends with a zero. */
        colon++;
    if (colon == name || *colon != ':') /* Some proxies take "Content-Length : 5" for a length. */
        return refuse(parser, 400, *colon == ' ' ? "a header name contains a space" : NO_HTTP);
    const char *value = colon + 1;
    while (is_space(*value))
        value++;
    while (end > value && is_space(end[-1]))
        end--;
    char *to = colon + 1;
    for (; value < end; *to++ = *value++)
        if (is_control(*value))
            return refuse(parser, 400, NO_HTTP);
    frame_field(parser, name, (size_t)(to - name));
    *colon = 0;
    parser->headers[parser->header_count].at = (uint16_t)parser->field_at;
    parser->headers[parser->header_count++].name_len = (uint16_t)(colon - name);
    parser->head.len = (size_t)(to - parser->head.data);
    parser->field_at = parser->head.len + 1;
    return parser->stage == PARSER_REFUSED ? -1 : keep(parser, "", 1);
}

static bool has_connection_option(const parser_t *parser, const char *option)
{
    for (size_t i = 0; i < parser->header_count; i++) {
        if (!is_named(parser, i, cake_slice_str("Connection")))
            continue;
        for (const char *at = value_at(parser, i); *at != 0; at += strspn(at, ", \t")) {
            size_t len = strcspn(at, ", \t");
            if (len == strlen(option) && strncasecmp(at, option, len) == 0)
                return true;
            at += len;
        }
    }
    return false;
}

static bool is_host(const char *value)
{
    while (is_alphanumeric_or(*value, ".:-[]_~%!$&'()*+,;="))
        value++;
    return *value == 0;
}

/* A proxy in front of this server may go by the other of two lengths or hosts, and see other requests than it does. */
static int on_head(framing_t *framing)
{
    parser_t *parser = framing->data;
    unsigned hosts = 0, lengths = 0;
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
    if (hosts == 1 && !is_host(parser_header(parser, "Host")))
        return refuse(parser, 400, "the Host header contains an invalid character");
    parser->keeps_alive =
        !has_connection_option(parser, "close") && (!parser->is_old || has_connection_option(parser, "keep-alive"));
    if (parser->is_old && parser->chunks.are_there) /* An HTTP/1.0 proxy does not know chunks (RFC 9112, 6.1). */
        parser->keeps_alive = false;
    parser->stage = PARSER_BODY;
    return 0;
}

/* ---- the body ---------------------------------------------------------------------------------------------------- */

static int on_body(framing_t *framing, const char *data, size_t len)
{
    parser_t *parser = framing->data;
    if (parser->body_len == 0)
        parser->body += data - parser->body;
    else
        memmove(parser->body + parser->body_len, data, len); /* over what stood between two chunks */
    parser->body_len += len;
    return 0;
}

static int on_chunk(framing_t *framing)
{
    parser_t *parser = framing->data;
    parser->chunks.left = framing->content_length;
    parser->chunks.state = parser->chunks.left > 0 ? CHUNK_DATA_END : CHUNK_TRAILER_START;
    return 0;
}

static int on_whole(framing_t *framing)
{
    parser_t *parser = framing->data;
    parser->stage = PARSER_WHOLE;
    return framing_pause(framing);
}

static const framing_callbacks_t callbacks = {
    .on_headers_complete = on_head, .on_body = on_body, .on_chunk_header = on_chunk, .on_message_complete = on_whole};

static size_t frame(parser_t *parser, const char *data, size_t len)
{
    int err = framing_execute(&parser->framing, &callbacks, data, &len);
    if (err != HPE_OK && err != HPE_PAUSED) /* The syntax of the headers has been checked, but not their meaning. */
        refuse(parser, 400, parser->stage == PARSER_BODY ? BAD_CHUNKS : ONE_LENGTH);
    return len;
}

static chunk_state_t next_chunk_state(chunk_state_t state, char c)
{
    if (is_control(c))
        return CHUNK_INVALID;
    if (state == CHUNK_SIZE && isxdigit((unsigned char)c)) /* http-parser would read any byte above 127 as 0. */
        return CHUNK_SIZE;
    switch (state) {
    case CHUNK_SIZE:
    case CHUNK_SPACE:
        return c == ';' ? CHUNK_EXTENSION : is_space(c) ? CHUNK_SPACE : CHUNK_INVALID;
    case CHUNK_EXTENSION:
        return c == '"' ? CHUNK_QUOTED : CHUNK_EXTENSION;
    case CHUNK_QUOTED:
        return c == '"' ? CHUNK_EXTENSION : c == '\\' ? CHUNK_ESCAPED : CHUNK_QUOTED;
    case CHUNK_ESCAPED:
        return CHUNK_QUOTED;
    case CHUNK_TRAILER_START:
        return is_token(c) ? CHUNK_TRAILER_NAME : CHUNK_INVALID;
    case CHUNK_TRAILER_NAME:
        return c == ':' ? CHUNK_TRAILER_VALUE : is_token(c) ? CHUNK_TRAILER_NAME : CHUNK_INVALID;
    case CHUNK_TRAILER_VALUE:
        return CHUNK_TRAILER_VALUE;
    default:
        return CHUNK_INVALID;
    }
}

static void end_chunk_line(parser_t *parser)
{
    switch (parser->chunks.state) {
    case CHUNK_SIZE:
    case CHUNK_EXTENSION:
    case CHUNK_DATA_END:
    case CHUNK_TRAILER_START:
        parser->chunks.state = CHUNK_SIZE; /* After a size, on_chunk sets another state. */
        frame(parser, "\r\n", 2);
        break;
    case CHUNK_TRAILER_VALUE:
        parser->chunks.state = CHUNK_TRAILER_START;
        break;
    default:
        parser->chunks.state = CHUNK_INVALID;
    }
}

/* Extensions and trailers are discarded. Every line must end with CRLF: a proxy that reads a bare newline differently
 * would disagree with this server about where the next request starts. */
static size_t take_chunks(parser_t *parser, const char *data, size_t len)
{
    chunks_t *chunks = &parser->chunks;
    if (chunks->left > 0) {
        len = len < chunks->left ? len : (size_t)chunks->left;
        chunks->left -= len;
        chunks->overhead = 0;
        return frame(parser, data, len);
    }
    if (++chunks->overhead > PARSER_HEAD_MAX) {
        refuse(parser, 431, "the chunk extensions or trailers are too long");
    } else if (parser->has_return) {
        end_chunk_line(parser);
    } else if (*data != '\r') {
        chunks->state = next_chunk_state(chunks->state, *data);
        if (chunks->state == CHUNK_SIZE)
            frame(parser, data, 1);
    }
    if (chunks->state == CHUNK_INVALID)
        refuse(parser, 400, BAD_CHUNKS);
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
    parser->field_at = parser->head.len;
    const char *like_it = parser->is_old ? "PUT / HTTP/1.0\r\n" : "PUT / HTTP/1.1\r\n";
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
    parser->target_at = 0;
    parser->is_mid_line = parser->has_return = parser->is_old = parser->keeps_alive = false;
    parser->chunks = (chunks_t){0};
    framing_init(&parser->framing, &callbacks);
    parser->framing.data = parser;
}

/* Consumes the text of a line, or one byte of its ending. A header is complete only when the next line starts, because
 * a line that starts with whitespace continues the value (RFC 9112, 5.2). */
static size_t take_header(parser_t *parser, const char *data, size_t len)
{
    bool follows_field = !parser->is_mid_line && parser->head.len > parser->field_at;
    if (follows_field && !is_space(*data) && end_field(parser) != 0)
        return 1;
    parser->has_return = *data == '\r';
    if (*data == '\r')
        return 1;
    if (*data == '\n') {
        if (!parser->is_mid_line)
            frame(parser, "\r\n", 2);
        parser->is_mid_line = false;
        return 1;
    }
    size_t text_len = 1;
    while (text_len < len && data[text_len] != '\r' && data[text_len] != '\n')
        text_len++;
    parser->is_mid_line = true;
    if (parser->header_count == PARSER_HEADERS_MAX)
        refuse(parser, 431, "there are too many headers");
    else
        keep(parser, data, text_len);
    return text_len;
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
