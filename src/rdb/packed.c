#include "rdb/packed.h"

#define TERMINATOR     0xffu
#define COUNT_UNKNOWN  0xffffu
#define LISTPACK_FRAME 7u  /* The header and the terminator have this many bytes. */
#define HEADER_MAX     16u /* No header of a container or of an item is longer. */

/* These are the first bytes of the items of a listpack. A byte below LP_STRING_6 is an integer. */
enum { LP_STRING_6 = 0x80, LP_INT_13 = 0xc0, LP_STRING_12 = 0xe0, LP_STRING_32 = 0xf0, LP_INT_16, LP_INT_64 = 0xf4 };

/* These are the first bytes of the items of a ziplist. A byte below ZL_STRING_14 is the length of a string. */
enum {
    ZL_STRING_14 = 0x40,
    ZL_STRING_32 = 0x80,
    ZL_INT_16 = 0xc0,
    ZL_INT_32 = 0xd0,
    ZL_INT_64 = 0xe0,
    ZL_INT_24 = 0xf0,
    ZL_ZERO = 0xf1, /* The bytes from here on are the integers 0 to 12. */
    ZL_INT_8 = 0xfe,
};

#define ZL_LONG_PREVIOUS 0xfeu /* The size of the previous item follows in four bytes. */

static const uint8_t listpack_int_sizes[] = {2, 3, 4, 8};

/* This struct describes an item whose header has been read. The bytes of a string come next in the source. */
typedef struct {
    bool is_string;
    uint32_t len;
    int64_t number;
} packed_item_t;

/* ---- Reading ----------------------------------------------------------------------------------------------------- */

static size_t terminator_bytes(const cake__rdb_cursor_t *cursor)
{
    return cursor->packing == CAKE__RDB_INTSET ? 0 : 1;
}

/* Fails the input if the condition is false, if a read has failed, or if a read has consumed the terminator. */
static void require(cake__rdb_cursor_t *cursor, bool is_valid)
{
    const cake__rdb_source_t *source = &cursor->source;
    if (!is_valid || cake__rdb_source_has_failed(source) || cake__rdb_source_left(source) < terminator_bytes(cursor))
        cake__rdb_malformed(cursor->input, source->compressed.err != 0 ? "a compressed string" : cursor->part);
}

/* Returns a reader that has the next header. */
static cake__reader_t *fill_header(cake__rdb_cursor_t *cursor)
{
    if (cake__reader_left(&cursor->source.ready) < HEADER_MAX)
        cake__rdb_source_fill(&cursor->source, HEADER_MAX);
    return &cursor->source.ready;
}

void cake__rdb_cursor_open(cake__rdb_cursor_t *cursor, cake__rdb_input_t *input, cake__rdb_packing_t packing,
                           cake__rdb_stored_t container, const char *part)
{
    cursor->input = input;
    cursor->part = part;
    cursor->packing = packing;
    cursor->count = 0;
    cake__rdb_source_open(&cursor->source, container);
    cake__reader_t *header = fill_header(cursor);
    const uint32_t size = cake__get_u32(header);
    cursor->width = size;
    if (packing == CAKE__RDB_INTSET) {
        cursor->expected = cake__get_u32(header);
        require(cursor, size == 2 || size == 4 || size == 8);
        return;
    }
    if (packing == CAKE__RDB_ZIPLIST)
        (void)cake__get_u32(header);
    const uint16_t count = cake__get_u16(header);
    cursor->expected = count == COUNT_UNKNOWN ? CAKE_RDB_UNKNOWN : count;
    require(cursor, size == container.len);
}

uint64_t cake__rdb_cursor_left(const cake__rdb_cursor_t *cursor)
{
    return cursor->input->err != 0 ? 0 : cake__rdb_source_left(&cursor->source) - terminator_bytes(cursor);
}

void cake__rdb_cursor_finish(cake__rdb_cursor_t *cursor)
{
    const cake__reader_t *rest = fill_header(cursor);
    const size_t len = terminator_bytes(cursor);
    require(cursor, cake__reader_left(rest) == len && (len == 0 || *rest->at == TERMINATOR) &&
                        (cursor->expected == CAKE_RDB_UNKNOWN || cursor->expected == cursor->count));
}

static packed_item_t string_item(uint32_t len)
{
    return (packed_item_t){.is_string = true, .len = len};
}

static packed_item_t get_integer_item(cake__reader_t *items, size_t size)
{
    return (packed_item_t){.number = cake__rdb_signed(cake__get_le(items, size), 8 * (unsigned)size)};
}

/* The size after an item of a listpack has seven bits in each byte. */
static size_t back_size_bytes(size_t item_size)
{
    size_t bytes = 1;
    while ((item_size >>= 7) != 0)
        bytes++;
    return bytes;
}

static packed_item_t get_listpack_item(cake__reader_t *items)
{
    const unsigned first = cake__get_u8(items);
    packed_item_t item = {0};
    if (first < LP_STRING_6)
        item.number = first;
    else if (first < LP_INT_13)
        item = string_item(first - LP_STRING_6);
    else if (first < LP_STRING_12)
        item.number = cake__rdb_signed(first << 8 | cake__get_u8(items), 13);
    else if (first < LP_STRING_32)
        item = string_item((first - LP_STRING_12) << 8 | cake__get_u8(items));
    else if (first == LP_STRING_32)
        item = string_item(cake__get_u32(items));
    else if (first <= LP_INT_64)
        item = get_integer_item(items, listpack_int_sizes[first - LP_INT_16]);
    else
        items->err = CAKE_EPARSE;
    return item;
}

static packed_item_t get_ziplist_item(cake__reader_t *items)
{
    if (cake__get_u8(items) == ZL_LONG_PREVIOUS)
        (void)cake__get_u32(items);
    const unsigned first = cake__get_u8(items);
    switch (first) {
    case ZL_STRING_32:
        return string_item(__builtin_bswap32(cake__get_u32(items)));
    case ZL_INT_8:
        return get_integer_item(items, 1);
    case ZL_INT_16:
        return get_integer_item(items, 2);
    case ZL_INT_24:
        return get_integer_item(items, 3);
    case ZL_INT_32:
        return get_integer_item(items, 4);
    case ZL_INT_64:
        return get_integer_item(items, 8);
    default:
        break;
    }
    if (first < ZL_STRING_14)
        return string_item(first);
    if (first < ZL_STRING_32)
        return string_item((first - ZL_STRING_14) << 8 | cake__get_u8(items));
    if (first < ZL_ZERO || first == TERMINATOR)
        items->err = CAKE_EPARSE;
    return (packed_item_t){.number = first - ZL_ZERO};
}

static packed_item_t begin_item(cake__rdb_cursor_t *cursor)
{
    if (cursor->input->err != 0)
        return (packed_item_t){0};
    cake__reader_t *items = fill_header(cursor);
    cursor->item_left = cake__rdb_source_left(&cursor->source);
    return cursor->packing == CAKE__RDB_LISTPACK  ? get_listpack_item(items)
           : cursor->packing == CAKE__RDB_ZIPLIST ? get_ziplist_item(items)
                                                  : get_integer_item(items, cursor->width);
}

/* Returns whether the item was valid. */
static bool end_item(cake__rdb_cursor_t *cursor)
{
    if (cursor->input->err != 0)
        return false;
    if (cursor->packing == CAKE__RDB_LISTPACK) {
        const uint64_t size = cursor->item_left - cake__rdb_source_left(&cursor->source);
        cake__reader_t *items = fill_header(cursor);
        const uint8_t *back_size = cake__get_bytes(items, back_size_bytes(size));
        if (back_size != NULL && back_size[0] == 0) /* See put_back_size. */
            (void)cake__get_u8(items);
    }
    cursor->count++;
    require(cursor, true);
    return cursor->input->err == 0;
}

cake_slice_t cake__rdb_next_string(cake__rdb_cursor_t *cursor, cake__buf_t *storage)
{
    const packed_item_t item = begin_item(cursor);
    cake_slice_t string = {0};
    if (item.is_string) {
        string = cake__rdb_take_string(cursor->input, &cursor->source, item.len, storage);
    } else {
        char digits[CAKE__INTEGER_TEXT];
        string.len = cake__number_text(item.number, digits);
        uint8_t *out = storage == NULL ? NULL : cake__buf_extend(storage, string.len);
        string.data = out == NULL ? NULL : memcpy(out, digits, string.len);
        cake__rdb_check(cursor->input, storage == NULL ? 0 : storage->err);
    }
    return end_item(cursor) ? string : cake__slice("", 0);
}

int64_t cake__rdb_next_integer(cake__rdb_cursor_t *cursor)
{
    packed_item_t item = begin_item(cursor);
    if (item.is_string) {
        cake__rdb_source_fill(&cursor->source, CAKE__INTEGER_TEXT);
        const uint8_t *text = item.len > CAKE__INTEGER_TEXT ? NULL : cake__get_bytes(&cursor->source.ready, item.len);
        require(cursor, text != NULL && cake__number_of(cake__slice(text, item.len), &item.number));
    }
    return end_item(cursor) ? item.number : 0;
}

/* ---- Writing listpacks ------------------------------------------------------------------------------------------- */

/* Ends the item that began at offset `start`. Redis 7 gives the sizes 2^14 - 1, 2^21 - 1 and 2^28 - 1 a leading zero
 * byte, and Valkey 9 and Redis 8.8 do not. Each server rejects the other form, and no encoding suits all of them. */
static void put_back_size(cake__rdb_section_t *items, size_t start)
{
    const size_t size = items->bytes.len - start,
                 bytes = back_size_bytes(items->pads_sizes && size > 127 ? size + 1 : size);
    for (size_t i = 0; i < bytes; i++)
        cake__put_u8(&items->bytes, (uint8_t)((size >> 7 * (bytes - 1 - i) & 0x7f) | (i > 0 ? 0x80 : 0)));
    items->count++;
}

void cake__rdb_pack_string(cake__rdb_section_t *items, cake_slice_t string)
{
    cake__buf_t *out = &items->bytes;
    const size_t start = out->len;
    if (string.len < 1u << 6) {
        cake__put_u8(out, (uint8_t)(LP_STRING_6 | string.len));
    } else if (string.len < 1u << 12) {
        cake__put_u8(out, (uint8_t)(LP_STRING_12 | string.len >> 8));
        cake__put_u8(out, (uint8_t)string.len);
    } else {
        cake__put_u8(out, LP_STRING_32);
        cake__put_u32(out, (uint32_t)string.len);
    }
    cake__put_bytes(out, string.data, string.len);
    put_back_size(items, start);
}

void cake__rdb_pack_integer(cake__rdb_section_t *items, int64_t number)
{
    cake__buf_t *out = &items->bytes;
    const size_t start = out->len;
    if (number >= 0 && number < LP_STRING_6) {
        cake__put_u8(out, (uint8_t)number);
    } else {
        size_t choice = 0;
        while (cake__rdb_signed((uint64_t)number, 8u * listpack_int_sizes[choice]) != number)
            choice++;
        cake__put_u8(out, (uint8_t)(LP_INT_16 + choice));
        cake__put_le(out, (uint64_t)number, listpack_int_sizes[choice]);
    }
    put_back_size(items, start);
}

void cake__rdb_put_listpack(cake__buf_t *out, const cake__rdb_section_t *const *sections, size_t count)
{
    uint64_t size = LISTPACK_FRAME, items = 0;
    for (size_t i = 0; i < count; i++) {
        size += sections[i]->bytes.len;
        items += sections[i]->count;
    }
    if (size > UINT32_MAX && out->err == 0)
        out->err = CAKE_EINVAL;
    cake__put_u32(out, (uint32_t)size);
    cake__put_u16(out, (uint16_t)cake__min_u64(items, COUNT_UNKNOWN));
    for (size_t i = 0; i < count; i++)
        cake__put_bytes(out, sections[i]->bytes.data, sections[i]->bytes.len);
    cake__put_u8(out, TERMINATOR);
}
