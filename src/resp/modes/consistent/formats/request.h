/* request.h: the requests of datacake/consistent.h, as items (item.h) of the type CAKE__ITEM_REQUEST.
 *
 *   request.c   the encoding      request_run.c   running a request on the leader
 *   server/api/consistent_api.c   the public functions
 *
 *      body      number of conditions | conditions | operations until the end
 *      reply     negated error code | failed condition | its version | message with its zero byte | outcomes
 *      outcome   entries | u8 0 | u8 has_more
 *      entry     u8 cake__key_kind_t, which is not 0 | key | value | version | expiry time
 *
 * Conditions and operations are encoded in the order of their members. */
#ifndef CAKE_RESP_MODES_CONSISTENT_FORMATS_REQUEST_H
#define CAKE_RESP_MODES_CONSISTENT_FORMATS_REQUEST_H

#include <datacake/consistent.h>

#include "base/bytes.h"

#define CAKE__SCAN_KEYS  1000u /* A scan without a limit returns this many keys. */
#define CAKE__SCAN_BYTES (4u << 20)

/* Returns 0, CAKE_EINVAL or the error of the buffer. */
int cake__request_encode(const cake_consistent_request_t *request, cake__buf_t *out);
/* The next two functions return false, and set reader->err, if the bytes are malformed. */
bool cake__request_read_condition(cake__reader_t *reader, cake_consistent_condition_t *out);
bool cake__request_read_operation(cake__reader_t *reader, cake_consistent_operation_t *out);
/* A header is the part of a reply before the outcomes. Reading it returns the reply's error code. */
void cake__request_write_header(int err, const cake_consistent_result_t *header, cake__buf_t *out);
int cake__request_read_header(cake__reader_t *reader, cake_consistent_result_t *out);
/* Returns false at the end of an outcome, before its flag has_more. */
bool cake__request_read_entry(cake__reader_t *reader, cake_consistent_entry_t *out);
/* Copies a reply into a new result, and returns the reply's error code. *out is NULL if there is no memory or if the
 * reply is malformed. */
int cake__request_decode_reply(const cake_alloc_t *alloc, cake_slice_t reply, cake_consistent_result_t **out);

#endif
