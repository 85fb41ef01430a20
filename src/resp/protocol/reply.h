/* reply.h: the encoder for replies in RESP2 and RESP3. A type that RESP2 lacks is written as its clients expect. */
#ifndef CAKE_RESP_PROTOCOL_REPLY_H
#define CAKE_RESP_PROTOCOL_REPLY_H

#include "base/bytes.h"

typedef struct cake__reply {
    cake__buf_t *out;
    unsigned version; /* The protocol version is 2 or 3. */
} cake__reply_t;

/* Expands to the two values for "%.*s", which quote the start of an argument in an error message. */
#define CAKE__QUOTED(arg) (int)cake__min_u64((arg).len, 128), (arg).len == 0 ? "" : (const char *)(arg).data

#define CAKE__REUSED_BYTES_MAX (64u << 10)

/* Empties a buffer and clears its error. The buffer keeps its memory unless that is large. */
static inline void cake__buf_reuse(cake__buf_t *buf)
{
    if (buf->capacity > CAKE__REUSED_BYTES_MAX)
        cake__buf_release(buf);
    cake__buf_clear(buf);
}

void cake__reply_ok(const cake__reply_t *reply);
void cake__reply_status(const cake__reply_t *reply, const char *text);
void cake__reply_error(const cake__reply_t *reply, const char *format, ...) __attribute__((format(printf, 2, 3)));
void cake__reply_integer(const cake__reply_t *reply, int64_t number);
void cake__reply_bulk(const cake__reply_t *reply, cake_slice_t text);
void cake__reply_text(const cake__reply_t *reply, const char *text);
/* The next two functions write one pair of a map. */
void cake__reply_pair(const cake__reply_t *reply, const char *name, const char *value);
void cake__reply_field(const cake__reply_t *reply, const char *name, int64_t number);
void cake__reply_digits(const cake__reply_t *reply, uint64_t number); /* The number becomes a bulk string. */
/* Writes a set of the flags that are not NULL. */
void cake__reply_flags(const cake__reply_t *reply, const char *const *flags, size_t count);
void cake__reply_double(const cake__reply_t *reply, double number);
void cake__reply_null(const cake__reply_t *reply);
void cake__reply_null_array(const cake__reply_t *reply);
/* The next four functions write a header. The caller then writes `count` replies, or `count` pairs for a map. */
void cake__reply_array(const cake__reply_t *reply, size_t count);
void cake__reply_map(const cake__reply_t *reply, size_t count);
void cake__reply_set(const cake__reply_t *reply, size_t count);
void cake__reply_push(const cake__reply_t *reply, size_t count);

/* Appends formatted text to a buffer. */
void cake__put_text(cake__buf_t *text, const char *format, ...) __attribute__((format(printf, 2, 3)));
/* The next two functions reply with a buffer and free it. An error of the buffer becomes the error of the reply. */
void cake__reply_buffer(const cake__reply_t *reply, cake__buf_t *text);
void cake__reply_verbatim(const cake__reply_t *reply, cake__buf_t *text); /* The text is meant for people. */

/* Writes the shortest text that parses to the same number, as Redis does. The buffer must have 40 bytes. */
size_t cake__double_text(double number, char *buffer);

#endif
