/* string.h: the parts of string.c that bitmaps and HyperLogLogs also use. */
#ifndef CAKE_RESP_COMMANDS_TYPES_STRING_H
#define CAKE_RESP_COMMANDS_TYPES_STRING_H

#include "resp/commands/listing.h"

/* Reads a string, which may not exist. Returns false after an error reply if the key has another type. */
bool cake__read_string(cake__resp_call_t *call, cake_slice_t key, cake__string_t *out);
/* Calls fn with the string in argument 1, which is empty if the key does not exist, or replies with WRONGTYPE. */
void cake__visit_string(cake__resp_call_t *call, cake__text_fn fn, void *arg);
/* Replaces a key of any type with a string, and sends the event. */
void cake__write_string(cake__resp_call_t *call, cake_slice_t key, cake_slice_t text, uint64_t expires_ms,
                        const char *event);
/* Returns false after an error reply if a string may not have this length. */
bool cake__check_string_length(cake__resp_call_t *call, uint64_t len);
/* Charges the budget of a dataset for examining bytes one by one. Returns whether the command may continue. */
bool cake__spend_on_bytes(cake__resp_call_t *call, uint64_t bytes);
/* Returns a copy that is padded with zeros to `len` bytes, and that the caller frees. Returns NULL after an error. */
uint8_t *cake__copy_string(cake__resp_call_t *call, cake_slice_t text, uint64_t len);
/* Works like cake__span_of for bytes or bits. As in Redis, a range that ends before the string has its first byte. */
cake__span_t cake__string_span(size_t count, int64_t from, int64_t to);

#endif
