/* lzf.h: reads the bytes of a string in order, and expands a compressed string only as far as it has been read.
 *
 * LZF expands to as much as 88 times its size, but refers only to the last 8 KiB of its output. A source therefore
 * needs only a fixed window, whatever the length of the string.
 *
 *      window:   | consumed | ready | free |
 *                           at      end */
#ifndef CAKE_RDB_LZF_H
#define CAKE_RDB_LZF_H

#include "base/bytes.h"

#define CAKE__RDB_LZF_HISTORY 8192u

/* This struct describes a string as the input stores it. */
typedef struct cake__rdb_stored {
    cake_slice_t bytes;
    uint64_t len; /* This is the length of the expanded string. */
    bool is_compressed;
} cake__rdb_stored_t;

/* A source points into itself, and must not be copied. */
typedef struct cake__rdb_source {
    cake__reader_t ready;      /* These bytes come next. ready.err reports a read past the end of the string. */
    cake__reader_t compressed; /* compressed.err reports invalid LZF. */
    uint64_t unexpanded;       /* This many bytes of the string follow the ready ones. */
    bool is_compressed;
    uint8_t window[2 * CAKE__RDB_LZF_HISTORY];
} cake__rdb_source_t;

void cake__rdb_source_open(cake__rdb_source_t *source, cake__rdb_stored_t string);

/* Makes `len` bytes ready, or all that are left. `len` is at most CAKE__RDB_LZF_HISTORY. */
void cake__rdb_source_fill(cake__rdb_source_t *source, size_t len);

/* Consumes `len` bytes. Uncompressed bytes are returned in place, and expanded bytes are appended to `storage`. If
 * `storage` is NULL, expanded bytes are discarded, and the result has only their length. */
cake_slice_t cake__rdb_source_take(cake__rdb_source_t *source, uint64_t len, cake__buf_t *storage);

static inline uint64_t cake__rdb_source_left(const cake__rdb_source_t *source)
{
    return cake__reader_left(&source->ready) + source->unexpanded;
}

static inline bool cake__rdb_source_has_failed(const cake__rdb_source_t *source)
{
    return source->ready.err != 0 || source->compressed.err != 0;
}

#endif
