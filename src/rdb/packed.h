/* packed.h: the compact containers that Redis stores as one string. Each item is a string or an integer.
 *
 *      listpack:   u32 bytes | u16 items | (item | size of the item, for walking backwards)... | 0xff
 *      ziplist:    u32 bytes | u32 offset of the last item | u16 items | (size of the previous item | item)... | 0xff
 *      intset:     u32 bytes per item | u32 items | item... */
#ifndef CAKE_RDB_PACKED_H
#define CAKE_RDB_PACKED_H

#include "base/number.h"
#include "rdb/rdb.h"

typedef enum cake__rdb_packing {
    CAKE__RDB_UNPACKED,
    CAKE__RDB_LISTPACK,
    CAKE__RDB_ZIPLIST,
    CAKE__RDB_INTSET,
} cake__rdb_packing_t;

/* A cursor reads the items in order. After a malformed item or a read past the end, it returns zeros. */
typedef struct cake__rdb_cursor {
    cake__rdb_packing_t packing;
    cake__reader_t items; /* items.err reports a malformed container. */
    size_t width;         /* This is the size of an item of an intset. */
    uint64_t expected;    /* The header has this number of items, or CAKE_RDB_UNKNOWN. */
    uint64_t count;       /* This many items have been read. */
} cake__rdb_cursor_t;

/* This struct holds the text of an item that is stored as an integer. */
typedef struct cake__rdb_digits {
    char text[CAKE__INTEGER_TEXT];
} cake__rdb_digits_t;

cake__rdb_cursor_t cake__rdb_cursor(cake__rdb_packing_t packing, cake_slice_t container);
cake_slice_t cake__rdb_next_string(cake__rdb_cursor_t *cursor, cake__rdb_digits_t *digits);
int64_t cake__rdb_next_integer(cake__rdb_cursor_t *cursor);

static inline bool cake__rdb_cursor_has_more(const cake__rdb_cursor_t *cursor)
{
    return cursor->items.err == 0 && cake__reader_left(&cursor->items) > 0;
}

/* Returns whether all items have been read and the container was valid. */
static inline bool cake__rdb_cursor_is_complete(const cake__rdb_cursor_t *cursor)
{
    return cake__reader_done(&cursor->items) &&
           (cursor->expected == CAKE_RDB_UNKNOWN || cursor->expected == cursor->count);
}

/* A section is a sequence of encoded things whose number has to be written before them. */
typedef struct cake__rdb_section {
    cake__buf_t bytes;
    uint64_t count;
    bool pads_sizes; /* The items of a listpack are written as Redis 7 writes them. See put_back_size. */
} cake__rdb_section_t;

/* These two functions append an item of a listpack. */
void cake__rdb_pack_string(cake__rdb_section_t *items, cake_slice_t string);
void cake__rdb_pack_integer(cake__rdb_section_t *items, int64_t number);
/* Appends the listpack that has the items of these sections. */
void cake__rdb_put_listpack(cake__buf_t *out, const cake__rdb_section_t *const *sections, size_t count);

#endif
