/* input.h: the lengths and strings of RDB, from memory or from an input function.
 *
 *      window:   | parsed | kept for a rewind | not parsed yet | free |
 *                start    mark                at               end
 *
 * A refill adds the parsed bytes to the checksum and discards them. The first error stays in `err`. After an error, all
 * functions return zeros and empty strings, so a loop over a count from the input must also test `err`. */
#ifndef CAKE_RDB_INPUT_H
#define CAKE_RDB_INPUT_H

#include "rdb/lzf.h"
#include "rdb/rdb.h"

#define CAKE__RDB_PROBLEM_MAX 200u
#define CAKE__RDB_SHORT_MAX   255u /* The text of a number or of a stream ID is at most this long. */

typedef struct cake__rdb_input {
    const cake_alloc_t *alloc;
    cake_rdb_input_fn read; /* This is NULL if the whole input is in memory. */
    /* This optional function receives the length of a compressed string before its expansion. Returning false fails
     * the input with CAKE_ECANCELED. */
    bool (*may_expand)(void *arg, uint64_t len);
    void *arg;
    cake__buf_t window;
    const uint8_t *start;
    const uint8_t *at;
    const uint8_t *end;
    const uint8_t *mark; /* This is NULL unless the caller may rewind. */
    size_t mark_limit;   /* A refill fails with CAKE_ETOOBIG if it would have to keep more parsed bytes. */
    uint64_t discarded;  /* This many bytes of the input precede the window. */
    uint64_t crc;        /* This is the checksum of the discarded bytes. */
    unsigned version;
    bool is_skipping; /* Strings are passed over and returned as empty, and values are not validated. */
    /* Values are validated and visited in constant memory, apart from the pending IDs of a consumer group. Only the
     * lengths of an element's strings are valid. A stream entry has no `fields`, and value.len is their length. */
    bool is_measuring;
    cake__buf_t stored; /* This buffer holds a compressed string or a container, unless the input is in memory. */
    cake__buf_t name;   /* The next two buffers hold the strings of the current element. */
    cake__buf_t value;
    int err;
    char problem[CAKE__RDB_PROBLEM_MAX];
} cake__rdb_input_t;

/* The input begins with `bytes`. To continue with an input function, pass no bytes, and set `read` and `arg`. */
void cake__rdb_input_init(cake__rdb_input_t *input, cake_slice_t bytes, const cake_alloc_t *alloc);
void cake__rdb_input_free(cake__rdb_input_t *input);

/* Records an error and its description, unless there already is an error. */
void cake__rdb_fail(cake__rdb_input_t *input, int err, const char *format, ...) CAKE_PRINTF(3, 4);
/* Records the result of an allocation or a callback, which may be 0. */
void cake__rdb_check(cake__rdb_input_t *input, int err);
/* Records that a part of the input, such as "a length", is malformed. */
void cake__rdb_malformed(cake__rdb_input_t *input, const char *part);

/* Consumes the next `len` bytes. Returns a pointer that is valid until the next read, or NULL after an error. */
const uint8_t *cake__rdb_get_bytes(cake__rdb_input_t *input, size_t len);
uint64_t cake__rdb_get_le(cake__rdb_input_t *input, size_t size);
uint64_t cake__rdb_get_be(cake__rdb_input_t *input, size_t size);
uint64_t cake__rdb_get_length(cake__rdb_input_t *input);
void cake__rdb_skip_lengths(cake__rdb_input_t *input, unsigned count);
/* Returns a string, which is valid until `storage` is used again. */
cake_slice_t cake__rdb_get_string(cake__rdb_input_t *input, cake__buf_t *storage);
/* Returns a string without expanding it. The bytes are valid until the next string is read. */
cake__rdb_stored_t cake__rdb_get_stored(cake__rdb_input_t *input);
/* Works like cake__rdb_source_take, but discards a long string if the input is measuring. */
cake_slice_t cake__rdb_take_string(cake__rdb_input_t *input, cake__rdb_source_t *source, uint64_t len,
                                   cake__buf_t *storage);

/* Returns the checksum of all parsed bytes. */
uint64_t cake__rdb_input_crc(const cake__rdb_input_t *input);

/* Converts a stored expiry time. The result is never 0, which would mean that there is no TTL. */
static inline uint64_t cake__rdb_expiry(int64_t ms)
{
    return ms > 0 ? (uint64_t)ms : 1;
}

#endif
