/* request.h: the parser for commands, as Redis clients send them. The parser does no I/O.
 *
 *      *2 \r\n $3 \r\n GET \r\n $1 \r\n k \r\n      a multibulk request, whose arguments may have any bytes
 *      GET "a key"\r\n                             an inline request, as people type it
 *
 * Bytes arrive in pieces, and their buffer may move between two pieces. Arguments are not copied, except those of an
 * inline request. Parsing a large command therefore takes linear time, however small the pieces are. */
#ifndef CAKE_RESP_PROTOCOL_REQUEST_H
#define CAKE_RESP_PROTOCOL_REQUEST_H

#include "base/bytes.h"

#define CAKE__COMMAND_MAX   (64u << 20) /* A command has at most this many bytes. */
#define CAKE__RESP_LINE_MAX 65536u      /* An inline request or a header has at most this many bytes. */
#define CAKE__RESP_ARGS_MAX (1u << 21)  /* The limit allows a million pairs, such as fields with their values. */
#define CAKE__RESP_PEEKED   3u          /* cake__resp_peek returns this many arguments. */

typedef struct cake__resp_limits {
    uint64_t argc;
    uint64_t arg_bytes;
    uint64_t bytes; /* The limit applies to the whole command. */
    bool is_before_auth;
} cake__resp_limits_t;

/* These limits suit input that is checked elsewhere, such as the commands that MULTI has queued. */
extern const cake__resp_limits_t cake__resp_widest_limits;

/* Initialize the struct with zeros, except for `alloc`. */
typedef struct cake__resp_request {
    const cake_alloc_t *alloc;
    cake_slice_t *argv; /* The arguments of a complete command point into the input, or into `line`. */
    size_t argc;
    size_t capacity;
    cake__buf_t line;  /* The arguments of an inline request are decoded into this buffer. */
    uint64_t expected; /* The command has this many arguments. The value is 0 before its header has arrived. */
    uint64_t arg_len;  /* The next argument has this length, if has_len is set. */
    bool has_len;
    size_t at;        /* The parser has consumed this many bytes of the command. */
    char problem[64]; /* After CAKE_EPARSE, the client gets this message. */
} cake__resp_request_t;

/* Continues to parse the command that starts at `data`.
 *
 * Returns 0 if the command is complete. It then has *used bytes, and may have no arguments.
 * Returns CAKE_EBUSY if the command is incomplete. Call the function again with the same bytes and further ones.
 * Returns CAKE_EPARSE or CAKE_ENOMEM if the connection must be closed. */
int cake__resp_read(cake__resp_request_t *request, const cake__resp_limits_t *limits, cake_slice_t data, size_t *used);
/* Looks ahead at the command that starts at `data`. Returns its length, and stores its first arguments, of which
 * missing ones are empty. Returns 0 if the command is incomplete, inline or long. The function checks no limits. */
size_t cake__resp_peek(cake_slice_t data, cake_slice_t args[CAKE__RESP_PEEKED]);
void cake__resp_free(cake__resp_request_t *request);

/* Parses an integer in its canonical form, without spaces, a plus sign or leading zeros. */
bool cake__resp_integer(cake_slice_t text, int64_t *out);

#endif
