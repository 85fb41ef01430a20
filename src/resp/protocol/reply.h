/* reply.h: answers in RESP2 and RESP3. What RESP2 lacks is told as what its clients expect. */
#ifndef CAKE_RESP_PROTOCOL_REPLY_H
#define CAKE_RESP_PROTOCOL_REPLY_H

#include "base/bytes.h"

typedef struct cake__reply {
    cake__buf_t *out;
    unsigned version; /* 2 or 3 */
} cake__reply_t;

/* A word of a client in an error: for "%.*s". */
#define CAKE__QUOTED(word) (int)cake__min_u64((word).len, 128), (word).len == 0 ? "" : (const char *)(word).data

/* Empties a buffer and clears its error. The buffer keeps its memory unless that is large. */
void cake__buf_reuse(cake__buf_t *buf);

void cake__reply_ok(const cake__reply_t *reply);
void cake__reply_status(const cake__reply_t *reply, const char *text);
void cake__reply_error(const cake__reply_t *reply, const char *format, ...) __attribute__((format(printf, 2, 3)));
void cake__reply_integer(const cake__reply_t *reply, int64_t number);
void cake__reply_bulk(const cake__reply_t *reply, cake_slice_t text);
void cake__reply_text(const cake__reply_t *reply, const char *text);
void cake__reply_pair(const cake__reply_t *reply, const char *name, const char *value); /* two texts */
/* Writes one pair of a map, whose value is an integer. */
void cake__reply_field(const cake__reply_t *reply, const char *name, int64_t number);
void cake__reply_digits(const cake__reply_t *reply, uint64_t number); /* as a text */
void cake__reply_flags(const cake__reply_t *reply, const char *const *flags,
                       size_t count); /* those that are not NULL */
void cake__reply_double(const cake__reply_t *reply, double number);
void cake__reply_null(const cake__reply_t *reply);
void cake__reply_null_array(const cake__reply_t *reply);
/* What follows are so many answers; in a map, twice as many. */
void cake__reply_array(const cake__reply_t *reply, size_t count);
void cake__reply_map(const cake__reply_t *reply, size_t count);
void cake__reply_set(const cake__reply_t *reply, size_t count);
void cake__reply_push(const cake__reply_t *reply, size_t count);

/* Texts that are made piece by piece. To answer with one frees it; if it lacks a piece, so do the answers. */
void cake__put_text(cake__buf_t *text, const char *format, ...) __attribute__((format(printf, 2, 3)));
void cake__reply_made(const cake__reply_t *reply, cake__buf_t *text);
void cake__reply_verbatim(const cake__reply_t *reply, cake__buf_t *text); /* lines, for people */

/* A number as Redis writes it: the shortest text that gives it again. room: 40 bytes */
size_t cake__double_text(double number, char *room);

#endif
