#include "rdb/packed.h"

#define TERMINATOR     0xffu
#define COUNT_UNKNOWN  0xffffu
#define LISTPACK_FRAME 7u /* The header and the terminator have this many bytes. */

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

/* An item is an integer if string.data is NULL. */
typedef struct {
    cake_slice_t string;
    int64_t number;
} packed_item_t;

/* ---- Reading ----------------------------------------------------------------------------------------------------- */

cake__rdb_cursor_t cake__rdb_cursor(cake__rdb_packing_t packing, cake_slice_t container)
{
    cake__rdb_cursor_t cursor = {.packing = packing, .items = cake__reader(container.data, container.len)};
    cake__reader_t *items = &cursor.items;
    const uint32_t size = cake__get_u32(items);
    if (packing == CAKE__RDB_INTSET) {
        cursor.width = size;
        cursor.expected = cake__get_u32(items);
        if (size != 2 && size != 4 && size != 8)
            items->err = CAKE_EPARSE;
        return cursor;
    }
    if (packing == CAKE__RDB_ZIPLIST)
        (void)cake__get_u32(items);
    const uint16_t count = cake__get_u16(items);
    cursor.expected = count == COUNT_UNKNOWN ? CAKE_RDB_UNKNOWN : count;
    if (size == container.len && cake__reader_left(items) > 0 && items->end[-1] == TERMINATOR)
        items->end--;
    else
        items->err = CAKE_EPARSE;
    return cursor;
}

static packed_item_t get_string_item(cake__reader_t *items, size_t len)
{
    return (packed_item_t){.string = cake__slice(cake__get_bytes(items, len), len)};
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
    const uint8_t *start = items->at;
    const unsigned first = cake__get_u8(items);
    packed_item_t item = {0};
    if (first < LP_STRING_6)
        item.number = first;
    else if (first < LP_INT_13)
        item = get_string_item(items, first - LP_STRING_6);
    else if (first < LP_STRING_12)
        item.number = cake__rdb_signed(first << 8 | cake__get_u8(items), 13);
    else if (first < LP_STRING_32)
        item = get_string_item(items, (first - LP_STRING_12) << 8 | cake__get_u8(items));
    else if (first == LP_STRING_32)
        item = get_string_item(items, cake__get_u32(items));
    else if (first <= LP_INT_64)
        item = get_integer_item(items, listpack_int_sizes[first - LP_INT_16]);
    else
        items->err = CAKE_EPARSE;
    const uint8_t *back_size = cake__get_bytes(items, back_size_bytes((size_t)(items->at - start)));
    if (back_size != NULL && back_size[0] == 0) /* See put_back_size. */
        (void)cake__get_u8(items);
    return item;
}

static packed_item_t get_ziplist_item(cake__reader_t *items)
{
    if (cake__get_u8(items) == ZL_LONG_PREVIOUS)
        (void)cake__get_u32(items);
    const unsigned first = cake__get_u8(items);
    switch (first) {
    case ZL_STRING_32:
        return get_string_item(items, __builtin_bswap32(cake__get_u32(items)));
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
        return get_string_item(items, first);
    if (first < ZL_STRING_32)
        return get_string_item(items, (first - ZL_STRING_14) << 8 | cake__get_u8(items));
    if (first < ZL_ZERO || first == TERMINATOR)
        items->err = CAKE_EPARSE;
    return (packed_item_t){.number = first - ZL_ZERO};
}

static packed_item_t next_item(cake__rdb_cursor_t *cursor)
{
    cake__reader_t *items = &cursor->items;
    if (items->err != 0)
        return (packed_item_t){0};
    const packed_item_t item = cursor->packing == CAKE__RDB_LISTPACK  ? get_listpack_item(items)
                               : cursor->packing == CAKE__RDB_ZIPLIST ? get_ziplist_item(items)
                                                                      : get_integer_item(items, cursor->width);
    cursor->count++;
    return items->err == 0 ? item : (packed_item_t){0};
}

cake_slice_t cake__rdb_next_string(cake__rdb_cursor_t *cursor, cake__rdb_digits_t *digits)
{
    const packed_item_t item = next_item(cursor);
    if (item.string.data != NULL)
        return item.string;
    return cake__slice(digits->text, cake__number_text(item.number, digits->text));
}

int64_t cake__rdb_next_integer(cake__rdb_cursor_t *cursor)
{
    packed_item_t item = next_item(cursor);
    if (item.string.data != NULL && !cake__number_of(item.string, &item.number))
        cursor->items.err = CAKE_EPARSE;
    return item.number;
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
