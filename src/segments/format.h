/* format.h describes the files of the backend. Fixed-size numbers are little-endian, and checksums are XXH3.
 *
 *      segment     header, frames, and zeroes up to a multiple of 4 KiB
 *      header      magic, version, salt, number, length of the previous segment, first required segment, checksum
 *      frame       magic, lengths of the records and the values, first required segment, checksum, records, values
 *      record      kind and flags, keyspace, key, ID, timestamp, dot, length of the value, checksum of the value
 *      position    number of the last segment, end of its last frame, checksum
 *
 * A frame is one batch. Its checksum covers the records but not the values, so opening the files need not read large
 * values. That checksum is seeded with the salt, the segment's number and the frame's offset. A frame is therefore
 * valid only in its own place, and a client cannot store a value that looks like a frame. */
#ifndef CAKE_SEGMENTS_FORMAT_H
#define CAKE_SEGMENTS_FORMAT_H

#include <datacake/storage.h>

#include "base/bytes.h"

#define CAKE__SEGMENTS_VERSION        1u
#define CAKE__SEGMENTS_HEADER_BYTES   56u
#define CAKE__SEGMENTS_FRAME_BYTES    28u /* This is the size of a frame without records and values. */
#define CAKE__SEGMENTS_POSITION_BYTES 24u
#define CAKE__SEGMENTS_FRAME_MAGIC    "\xca\x4b\xe5\xf1"
#define CAKE__SEGMENTS_MAGIC_BYTES    4u
#define CAKE__SEGMENTS_VALUE_MAX      ((UINT32_C(1) << 31) - 1)
#define CAKE__SEGMENTS_FRAME_MAX      (UINT32_C(3) << 30) /* Every offset in a segment fits into 32 bits. */

typedef struct cake__segments_header {
    uint64_t version;
    uint64_t salt; /* All segments of a directory have the same random number. */
    uint64_t number;
    uint64_t previous_bytes;
    uint64_t first;
} cake__segments_header_t;

typedef struct cake__segments_position {
    uint64_t number;
    uint64_t end;
} cake__segments_position_t;

typedef struct cake__segments_frame {
    cake_slice_t records;
    uint64_t value_bytes;
    uint64_t first; /* The segments before this one have no live rows. */
} cake__segments_frame_t;

typedef enum cake__segments_kind {
    CAKE__RECORD_PUT,
    CAKE__RECORD_TOMBSTONE,
    CAKE__RECORD_ERASE,
    CAKE__RECORD_META,
    CAKE__RECORD_META_ERASE,
    CAKE__RECORD_KEYSPACE, /* The record keeps a keyspace known after all of its rows have been erased. */
} cake__segments_kind_t;

typedef struct cake__segments_record {
    cake__segments_kind_t kind;
    cake_slice_t keyspace; /* A meta has an empty keyspace, and its name is the key. */
    cake_slice_t key;
    cake_id_t id;
    cake_hlc_t hlc;
    cake_dot_t dot;
    uint32_t value_len;
    uint32_t value_sum;
} cake__segments_record_t;

static inline bool cake__segments_is_meta(cake__segments_kind_t kind)
{
    return kind == CAKE__RECORD_META || kind == CAKE__RECORD_META_ERASE;
}

/* Returns whether a record of this kind is live until a later record replaces it. */
static inline bool cake__segments_is_stored(cake__segments_kind_t kind)
{
    return kind == CAKE__RECORD_PUT || kind == CAKE__RECORD_TOMBSTONE || kind == CAKE__RECORD_META;
}

static inline uint64_t cake__segments_frame_size(const cake__segments_frame_t *frame)
{
    return CAKE__SEGMENTS_FRAME_BYTES + frame->records.len + frame->value_bytes;
}

uint32_t cake__segments_value_sum(cake_slice_t value);
uint64_t cake__segments_seed(uint64_t salt, uint64_t number, uint64_t offset);

void cake__segments_header_encode(const cake__segments_header_t *header, uint8_t out[CAKE__SEGMENTS_HEADER_BYTES]);
bool cake__segments_header_decode(const uint8_t bytes[CAKE__SEGMENTS_HEADER_BYTES], cake__segments_header_t *out);
void cake__segments_position_encode(cake__segments_position_t position, uint8_t out[CAKE__SEGMENTS_POSITION_BYTES]);
bool cake__segments_position_decode(const uint8_t bytes[CAKE__SEGMENTS_POSITION_BYTES], cake__segments_position_t *out);

void cake__segments_frame_encode(const cake__segments_frame_t *frame, uint64_t seed,
                                 uint8_t out[CAKE__SEGMENTS_FRAME_BYTES]);
/* Decodes the fixed part of a frame, and leaves out->records.data NULL. Returns false if the magic is wrong. */
bool cake__segments_frame_decode(const uint8_t bytes[CAKE__SEGMENTS_FRAME_BYTES], cake__segments_frame_t *out);

void cake__segments_record_encode(const cake__segments_record_t *record, cake__buf_t *out);
/* Returns false at the end of the records, and after an invalid record, which also sets reader->err. */
bool cake__segments_record_decode(cake__reader_t *reader, cake__segments_record_t *out);

#endif
