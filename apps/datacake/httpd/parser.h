/* parser.h: one request of HTTP/1, from bytes that come in any pieces.
 *
 * A library, llhttp or http-parser (framing.h), reads the lengths and frames the body. The two libraries deviate
 * from RFC 9112 in different ways, so parser.c checks each line and passes on a canonical form that both read
 * alike. The library never sees the real first line: it knows a fixed list of methods, and has its own idea of what a
 * target may hold, while keys are any bytes. */
#ifndef DATACAKE_APP_HTTPD_PARSER_H
#define DATACAKE_APP_HTTPD_PARSER_H

#include "common/text.h"
#include "httpd/framing.h"

#define PARSER_HEAD_MAX       (32u << 10)  /* bytes of the first line and the headers */
#define PARSER_WATCH_HEAD_MAX (256u << 10) /* A request that resumes a watch has a position for each shard. */
#define PARSER_HEADERS_MAX    256u

typedef enum parser_stage { PARSER_LINE, PARSER_HEADERS, PARSER_BODY, PARSER_WHOLE, PARSER_REFUSED } parser_stage_t;

/* A state names the part of a chunked body (RFC 9112, 7.1) to which the next byte outside chunk data belongs. */
typedef enum chunk_state {
    CHUNK_SIZE,
    CHUNK_SPACE, /* Whitespace after the size is valid only before an extension. */
    CHUNK_EXTENSION,
    CHUNK_QUOTED,
    CHUNK_ESCAPED,
    CHUNK_DATA_END,
    CHUNK_TRAILER_START,
    CHUNK_TRAILER_NAME,
    CHUNK_TRAILER_VALUE,
    CHUNK_INVALID
} chunk_state_t;

typedef struct chunks {
    bool are_there;
    uint64_t left; /* bytes of this one */
    chunk_state_t state;
    size_t overhead; /* This many bytes have arrived since the last chunk data. */
} chunks_t;

/* All zero is a parser that parser_begin can begin with. What it tells of a head holds from PARSER_BODY on. */
typedef struct parser {
    parser_stage_t stage;
    unsigned status; /* of a refusal */
    const char *why; /* a constant */
    bool is_old;     /* HTTP/1.0 */
    bool keeps_alive;

    text_t head; /* method, target, version, then the name and value of each header, each with a zero behind it */
    uint16_t target_at; /* This is 0 until the first line is complete. */
    struct {
        uint16_t at, name_len;
    } headers[PARSER_HEADERS_MAX];
    size_t header_count;
    size_t field_at;  /* The header that is being read starts at this offset in head. */
    bool is_mid_line; /* The current line of the headers is not empty. */
    bool has_return;  /* the last byte of a header or between chunks was one: a newline has to follow */

    framing_t framing;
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
