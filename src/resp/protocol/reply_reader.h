/* reply_reader.h takes apart replies that reply.h has written, so that the replies of several shards can be merged. */
#ifndef CAKE_RESP_PROTOCOL_REPLY_READER_H
#define CAKE_RESP_PROTOCOL_REPLY_READER_H

#include "base/bytes.h"

/* Malformed bytes set reader->err, and the functions then return zeros. */

/* Returns the bytes of the next reply, including its nested replies. */
cake_slice_t cake__reply_take(cake__reader_t *reader);
/* Reads an integer, or the header of an array or a set, and returns its number. A null counts as -1. */
int64_t cake__reply_take_number(cake__reader_t *reader);
/* Returns the text of a bulk string. The data is NULL for a null. */
cake_slice_t cake__reply_take_bulk(cake__reader_t *reader);

static inline bool cake__reply_is_error(cake_slice_t reply)
{
    return reply.len == 0 || *(const char *)reply.data == '-';
}

static inline bool cake__reply_is_null(cake_slice_t reply)
{
    const char *bytes = reply.data;
    return reply.len >= 2 && (bytes[0] == '_' || ((bytes[0] == '*' || bytes[0] == '$') && bytes[1] == '-'));
}

#endif
