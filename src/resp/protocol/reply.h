/* reply.h: answers in RESP2 and RESP3. What RESP2 lacks is told as what its clients expect. */
#ifndef CAKE_RESP_PROTOCOL_REPLY_H
#define CAKE_RESP_PROTOCOL_REPLY_H

#include "base/bytes.h"

typedef struct cake__reply {
    cake__buf_t *out;
    unsigned version; /* 2 or 3 */
} cake__reply_t;

void cake__reply_status(const cake__reply_t *reply, const char *text);
void cake__reply_error(const cake__reply_t *reply, const char *format, ...) __attribute__((format(printf, 2, 3)));
void cake__reply_integer(const cake__reply_t *reply, int64_t number);
void cake__reply_bulk(const cake__reply_t *reply, cake_slice_t text);
void cake__reply_text(const cake__reply_t *reply, const char *text);
void cake__reply_double(const cake__reply_t *reply, double number);
void cake__reply_null(const cake__reply_t *reply);
void cake__reply_null_array(const cake__reply_t *reply);
/* What follows are so many answers; in a map, twice as many. */
void cake__reply_array(const cake__reply_t *reply, size_t count);
void cake__reply_map(const cake__reply_t *reply, size_t count);
void cake__reply_set(const cake__reply_t *reply, size_t count);
void cake__reply_push(const cake__reply_t *reply, size_t count);

/* A number as Redis writes it: the shortest text that gives it again. room: 40 bytes */
size_t cake__double_text(double number, char *room);

#endif
