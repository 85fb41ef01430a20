/* row.h: a row of the in-memory backend. Each row is one allocation, so every byte here counts once per record.
 *
 *      [ header 18 | key | id 15 | wide part 21 | value ]
 *
 * A row has the id only if the id is a hash. Any other id is computed from the key.
 *
 * Nearly all dots come from a few actors. The actor and the upper half of the seq are therefore stored once, as a *dot
 * base*, and the header has the number of that base. A row has the wide part only if it does not fit into the header:
 * its value is long, there was no room for its base, or its id does not end with the usual byte. */
#ifndef CAKE_STORAGE_ROW_H
#define CAKE_STORAGE_ROW_H

#include "storage/storage.h"

#define CAKE__DOT_BASES    256u
#define CAKE__ROW_ID_BYTES 15u
#define CAKE__ROW_ID_LAST  0xffu

typedef struct cake__memory_row {
    cake_hlc_t hlc;
    uint32_t seq_low;
    uint16_t value_len; /* A wide row has the length in its wide part. */
    uint16_t key_len : 9;
    uint16_t has_id : 1;
    uint16_t is_wide : 1;
    uint16_t is_tombstone : 1;
    uint16_t expires : 1; /* The seq has the bit CAKE__SEQ_EXPIRES. */
    uint8_t dot_base;
    bool is_erased; /* The row is removed when the current batch commits. Snapshots do not read this byte. */
    uint8_t bytes[];
} cake__memory_row_t;

typedef struct __attribute__((packed)) cake__row_wide_part {
    uint8_t id_last;
    uint64_t actor;
    uint64_t seq;
    uint32_t value_len;
} cake__row_wide_part_t;

/* This is a hash table that only the writer adds to. An entry never changes, so readers need no lock. */
typedef struct cake__dot_bases {
    cake_dot_t all[CAKE__DOT_BASES]; /* The lowest bit of the seq is set in the entries that are in use. */
} cake__dot_bases_t;

/* This struct says how a write will be stored. */
typedef struct cake__row_layout {
    size_t size;
    size_t value_len;
    uint8_t dot_base;
    bool has_id;
    bool is_wide;
} cake__row_layout_t;

/* Chooses the layout for a put or a tombstone, and adds its dot base if there is room. */
cake__row_layout_t cake__row_layout(cake__dot_bases_t *bases, const cake_write_t *write);
/* Stores the write in a block of layout->size bytes. */
void cake__row_fill(cake__memory_row_t *row, const cake__row_layout_t *layout, const cake_write_t *write);

static inline cake_slice_t cake__row_key(const cake__memory_row_t *row)
{
    return cake__slice(row->bytes, row->key_len);
}

static inline const cake__row_wide_part_t *cake__row_wide_part(const cake__memory_row_t *row)
{
    return (const void *)(row->bytes + row->key_len + (row->has_id ? CAKE__ROW_ID_BYTES : 0));
}

static inline cake_slice_t cake__row_value(const cake__memory_row_t *row)
{
    const cake__row_wide_part_t *wide = cake__row_wide_part(row);
    return row->is_wide ? cake__slice(wide + 1, wide->value_len) : cake__slice(wide, row->value_len);
}

static inline size_t cake__row_size(const cake__memory_row_t *row)
{
    const cake_slice_t value = cake__row_value(row);
    const size_t size = (size_t)((const uint8_t *)value.data - (const uint8_t *)row) + value.len;
    return size < sizeof *row ? sizeof *row : size;
}

static inline cake_dot_t cake__row_dot(const cake__dot_bases_t *bases, const cake__memory_row_t *row)
{
    if (row->is_wide)
        return (cake_dot_t){cake__row_wide_part(row)->actor, cake__row_wide_part(row)->seq};
    const cake_dot_t *base = &bases->all[row->dot_base];
    return (cake_dot_t){base->actor, base->seq - 1 + row->seq_low};
}

/* Returns zeroes unless the row stores its id. */
static inline cake_id_t cake__row_stored_id(const cake__memory_row_t *row)
{
    cake_id_t id = {{0}};
    if (row->has_id) {
        memcpy(id.bytes, row->bytes + row->key_len, CAKE__ROW_ID_BYTES);
        id.bytes[CAKE__ROW_ID_BYTES] = row->is_wide ? cake__row_wide_part(row)->id_last : CAKE__ROW_ID_LAST;
    }
    return id;
}

static inline bool cake__row_stores_id(const cake__memory_row_t *row, const cake_id_t *id)
{
    return row->has_id && memcmp(row->bytes + row->key_len, id->bytes, CAKE__ROW_ID_BYTES) == 0 &&
           id->bytes[CAKE__ROW_ID_BYTES] == (row->is_wide ? cake__row_wide_part(row)->id_last : CAKE__ROW_ID_LAST);
}

/* The id of the result is zero if the id holds the key. */
static inline cake_row_t cake__row_view(const cake__dot_bases_t *bases, const cake__memory_row_t *row, bool with_value)
{
    return (cake_row_t){.id = cake__row_stored_id(row),
                        .key = cake__row_key(row),
                        .value = with_value ? cake__row_value(row) : cake__slice(NULL, 0),
                        .hlc = row->hlc,
                        .dot = cake__row_dot(bases, row),
                        .is_tombstone = row->is_tombstone};
}

#endif
