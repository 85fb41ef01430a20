/* headers.h: the headers of users, and our own that travel with them.
 *
 *   list   name NUL value NUL name NUL value NUL ...   in one buffer, limited by its owner */
#ifndef CAKE_RPC_HEADERS_H
#define CAKE_RPC_HEADERS_H

#include <datacake/rpc.h>

#include "base/bytes.h"
#include "rpc/h2/h2.h"

#define CAKE__HEADERS_MAX  64u /* of a user, per message */
#define CAKE__RPC_PATH_MAX (2 * CAKE_RPC_NAME_MAX + 2)
#define CAKE__HEX_BYTES    16u
#define CAKE__HEADER_MAX   40u /* bytes of one of our names and a number, each with its NUL */

typedef struct cake__headers {
    cake__buf_t buf;
    size_t count;
} cake__headers_t;

int cake__headers_check(const char *name, const char *value); /* CAKE_EINVAL: users may not send it */
int cake__headers_add(cake__headers_t *headers, cake_slice_t name, cake_slice_t value); /* CAKE_ENOMEM, CAKE_ETOOBIG */
const char *cake__headers_get(const cake__headers_t *headers, const char *name);        /* NULL: none */

bool cake__is_rpc_name(const char *name);   /* of services and methods */
bool cake__is_cluster_id(const char *text); /* NULL is fine: none is wanted */

bool cake__hex_read(cake_slice_t text, uint64_t *out);     /* 16 lower-case digits */
bool cake__decimal_read(cake_slice_t text, uint64_t *out); /* 1 to 19 digits */

/* Room for a header of ours as text: one of the names below, and a number. */
typedef struct cake__header_text {
    char room[CAKE__HEADER_MAX];
} cake__header_text_t;

cake_slice_t cake__header_hex(cake__header_text_t *text, cake_slice_t name, uint64_t value);
cake_slice_t cake__header_decimal(cake__header_text_t *text, cake_slice_t name, int64_t value);

/* The text of a constant header. name and value are string literals. */
#define CAKE__HEADER(name, value) ((cake_slice_t){name "\0" value, sizeof(name "\0" value)})

static inline cake__h2_headers_t cake__shared(cake_slice_t text)
{
    return (cake__h2_headers_t){text, false};
}

static inline cake__h2_headers_t cake__unique(cake_slice_t text)
{
    return (cake__h2_headers_t){text, true};
}

#define CAKE__LITERAL(text) ((cake_slice_t){(text), sizeof(text) - 1})

#define CAKE__NAME_CLOCK   CAKE__LITERAL("datacake-clock")
#define CAKE__NAME_CLUSTER CAKE__LITERAL("datacake-cluster")
#define CAKE__NAME_UUID    CAKE__LITERAL("datacake-uuid")
#define CAKE__NAME_TIMEOUT CAKE__LITERAL("datacake-timeout")
#define CAKE__NAME_ERROR   CAKE__LITERAL("datacake-error")
#define CAKE__NAME_MESSAGE CAKE__LITERAL("datacake-message")
#define CAKE__NAME_LENGTH  CAKE__LITERAL("content-length")

#endif
