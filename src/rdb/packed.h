/* packed.h: the compact containers that Redis stores as one string. Each item is a string or an integer.
 *
 *      listpack:   u32 bytes | u16 items | (item | size of the item, for walking backwards)... | 0xff
 *      ziplist:    u32 bytes | u32 offset of the last item | u16 items | (size of the previous item | item)... | 0xff
 *      intset:     u32 bytes per item | u32 items | item... */
#ifndef CAKE_RDB_PACKED_H
#define CAKE_RDB_PACKED_H

#include "base/number.h"
#include "rdb/input.h"

typedef enum cake__rdb_packing {
    CAKE__RDB_UNPACKED,
    CAKE__RDB_LISTPACK,
    CAKE__RDB_ZIPLIST,
    CAKE__RDB_INTSET,
} cake__rdb_packing_t;

/* A cursor reads the items in order, and never expands a whole container. Errors are left in the input. After an error,
 * the functions return zeros and empty strings. */
typedef struct cake__rdb_cursor {
    cake__rdb_input_t *input;
    const char *part; /* An error message uses this name for the container. */
    cake__rdb_packing_t packing;
    size_t width;       /* This is the size of an item of an intset. */
    uint64_t expected;  /* The header has this number of items, or CAKE_RDB_UNKNOWN. */
    uint64_t count;     /* This many items have been read. */
    uint64_t item_left; /* The source had this many bytes left before the current item. */
    cake__rdb_source_t source;
} cake__rdb_cursor_t;

void cake__rdb_cursor_open(cake__rdb_cursor_t *cursor, cake__rdb_input_t *input, cake__rdb_packing_t packing,
                           cake__rdb_stored_t container, const char *part);
/* Returns the number of bytes of the unread items, or 0 after an error. */
uint64_t cake__rdb_cursor_left(const cake__rdb_cursor_t *cursor);
/* Returns the next item as text, which is either in the container or appended to `storage`. If `storage` is NULL, only
 * the length of the result is valid. */
cake_slice_t cake__rdb_next_string(cake__rdb_cursor_t *cursor, cake__buf_t *storage);
int64_t cake__rdb_next_integer(cake__rdb_cursor_t *cursor);
/* Verifies the end of the container and its number of items, after the last item has been read. */
void cake__rdb_cursor_finish(cake__rdb_cursor_t *cursor);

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
