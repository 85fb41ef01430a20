/* parser.h: one request of HTTP/1, from bytes that come in any pieces.
 *
 * Headers and the framing of the body are http-parser's. The first line is cut here: that library knows a fixed list of
 * methods, and has its own idea of what a target may hold, while keys are any bytes. The ends of the lines between
 * chunks are found here, too: it takes any two bytes behind a chunk for one, and no bare newline. */
#ifndef DATACAKE_APP_HTTPD_PARSER_H
#define DATACAKE_APP_HTTPD_PARSER_H

#include "common/text.h"

#include <http_parser.h>

#define PARSER_HEAD_MAX    (32u << 10) /* bytes of the first line and the headers */
#define PARSER_HEADERS_MAX 256u

typedef enum parser_stage { PARSER_LINE, PARSER_HEADERS, PARSER_BODY, PARSER_WHOLE, PARSER_REFUSED } parser_stage_t;

typedef struct chunks {
    bool are_there;
    uint64_t left;                 /* bytes of this one */
    bool is_behind, has_extension; /* of the line that is under way; behind a chunk it must be empty */
} chunks_t;

/* All zero is a parser that parser_begin can begin with. What it tells of a head holds from PARSER_BODY on. */
typedef struct parser {
    parser_stage_t stage;
    unsigned status; /* of a refusal */
    const char *why; /* a constant */
    bool is_old;     /* HTTP/1.0 */
    bool keeps_alive;

    text_t head; /* method, target, version, then the name and value of each header, each with a zero behind it */
    uint16_t target_at;
    struct {
        uint16_t at, name_len;
    } headers[PARSER_HEADERS_MAX];
    size_t header_count;
    bool is_in_value;
    bool has_return; /* the last byte of a header or between chunks was one: a newline has to follow */

    http_parser framing;
    chunks_t chunks;
    char *body; /* while parser_feed runs */
    size_t body_len;
} parser_t;

/* Forgets the request before. */
void parser_begin(parser_t *parser);
/* Takes all of the bytes, or those up to the end of the request, and moves *data and *len behind them. Returns what
 * they held of the body: it lies among the bytes that were taken, which are overwritten for that. */
cake_slice_t parser_feed(parser_t *parser, char **data, size_t *len);
const char *parser_header(const parser_t *parser, const char *name);
void parser_free(parser_t *parser);

#endif
