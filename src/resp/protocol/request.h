/* request.h: commands as clients of Redis send them. Pure: no connection, no store.
 *
 *      *2 \r\n $3 \r\n GET \r\n $1 \r\n k \r\n      words with their lengths: may have any bytes
 *      GET "a key"\r\n                             words in a line, as people type them
 *
 * Bytes arrive in pieces, and in a buffer that may move between them. Words are not copied, except those of a line with
 * quotes. So a command of many megabytes costs its bytes once, however small the pieces are. */
#ifndef CAKE_RESP_PROTOCOL_REQUEST_H
#define CAKE_RESP_PROTOCOL_REQUEST_H

#include "base/bytes.h"

#define CAKE__RESP_LINE_MAX 65536u /* bytes of a line, and of one with a number */

#define CAKE__COMMAND_WORDS_MAX (1u << 21) /* This allows a million pairs, such as fields with their values. */
#define CAKE__RESP_PEEKED       3u         /* words */

typedef struct cake__resp_limits {
    uint64_t words, word_bytes;
    uint64_t bytes; /* of a command, together */
    bool is_before_auth;
} cake__resp_limits_t;

/* Zeroes, except for alloc: nothing has been read. */
typedef struct cake__resp_request {
    const cake_alloc_t *alloc;
    cake_slice_t *words; /* once a command is whole: in the bytes that were given, or in `line` */
    size_t count, capacity;
    cake__buf_t line;  /* words that had quotes */
    uint64_t expected; /* how many words; 0: the next command has not begun */
    uint64_t word_len; /* of the next one */
    bool has_len;
    size_t at;        /* so much of the command is read */
    char problem[64]; /* after CAKE_EPARSE: what to tell the client */
} cake__resp_request_t;

/* Reads on in a command that begins at `data`. CAKE_EBUSY: it is not whole yet; give the same bytes again, and more.
 * 0: it is, and took *used bytes; words may be none. CAKE_EPARSE, CAKE_ENOMEM: the connection has to end. */
int cake__resp_read(cake__resp_request_t *request, const cake__resp_limits_t *limits, cake_slice_t data, size_t *used);
/* A look ahead: how many bytes the command has that begins there, and its first words (empty, if it has none).
 * 0: it is not whole, in a line, or long. What cake__resp_read would refuse may pass. */
size_t cake__resp_peek(cake_slice_t data, cake_slice_t words[CAKE__RESP_PEEKED]);
void cake__resp_free(cake__resp_request_t *request);

/* A whole number as commands have it: no spaces, no plus, no zeros in front. */
bool cake__resp_integer(cake_slice_t text, int64_t *out);

#endif
