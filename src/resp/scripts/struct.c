/* struct.c provides struct.pack, unpack and size, which convert between values and bytes. A format has the same meaning
 * on all machines, and consists of these letters:
 *
 *      >  <  =      big-endian; little-endian; little-endian    !n     align to n bytes (default: 8)
 *      b  h  l  T   integers of 1, 2, 8 and 8 bytes             x      a zero byte
 *      in           an integer of n bytes (default: 4)          f  d   floats of 4 and 8 bytes
 *      B  H  L  In  the unsigned integers                       s      a string that ends with a zero byte
 *      cn           n bytes; c0 packs a whole string, and unpacks as many bytes as the preceding number says */
#include <float.h>
#include <math.h>

#include <lauxlib.h>

#include "resp/scripts/script.h"

#define INTEGER_MAX 32u /* An integer has at most this many bytes. */

typedef enum { SIGNED, UNSIGNED, REAL, BYTES, TEXT, GAP } kind_t;

typedef struct {
    lua_State *lua;
    const char *at;
    bool is_big;
    size_t align;
    /* The remaining members describe the current item. */
    kind_t kind;
    size_t size, padding;
} format_t;

static format_t format_of(lua_State *lua)
{
    return (format_t){.lua = lua, .at = luaL_checkstring(lua, 1), .align = 1};
}

static size_t take_size(format_t *format, size_t otherwise, size_t most)
{
    size_t digits = strspn(format->at, "0123456789"), size = digits == 0 ? otherwise : 0;
    for (size_t i = 0; i < digits; i++) {
        size = size * 10 + (size_t)(*format->at++ - '0');
        if (size > most)
            luaL_error(format->lua, "size is larger than the limit of %d", (int)most);
    }
    return size;
}

/* Returns false if the letter is not an item, but sets the byte order or the alignment. */
static bool take_letter(format_t *format)
{
    static const struct {
        char letter;
        kind_t kind;
        size_t size;
    } items[] = {{'b', SIGNED, 1},   {'B', UNSIGNED, 1}, {'h', SIGNED, 2}, {'H', UNSIGNED, 2}, {'l', SIGNED, 8},
                 {'L', UNSIGNED, 8}, {'T', UNSIGNED, 8}, {'i', SIGNED, 4}, {'I', UNSIGNED, 4}, {'f', REAL, 4},
                 {'d', REAL, 8},     {'c', BYTES, 1},    {'s', TEXT, 0},   {'x', GAP, 1}};
    char letter = *format->at++;
    cake__script_spend(format->lua, 4);
    for (size_t i = 0; i < CAKE_COUNT_OF(items); i++) {
        if (items[i].letter != letter)
            continue;
        format->kind = items[i].kind;
        format->size = items[i].size;
        if (strchr("iIc", letter) != NULL)
            format->size = take_size(format, format->size, letter == 'c' ? INT32_MAX : INTEGER_MAX);
        return true;
    }
    if (letter == '!')
        format->align = take_size(format, 8, INT32_MAX);
    else if (strchr("<>=", letter) != NULL)
        format->is_big = letter == '>';
    else if (letter != ' ')
        luaL_error(format->lua, "invalid format option '%c'", letter);
    if (format->align == 0 || (format->align & (format->align - 1)) != 0)
        luaL_error(format->lua, "alignment %d is not a power of 2", (int)format->align);
    return false;
}

/* Advances to the next item, which starts at this offset. Returns false at the end of the format. */
static bool next_item(format_t *format, size_t offset)
{
    do {
        if (*format->at == '\0')
            return false;
    } while (!take_letter(format));
    size_t align = format->kind == BYTES ? 0 : (size_t)cake__min_u64(format->size, format->align);
    format->padding = align == 0 ? 0 : (align - (offset & (align - 1))) & (align - 1);
    return true;
}

/* Returns the offset of a byte, where weight 0 is the least significant one. */
static size_t offset_of(const format_t *format, size_t weight)
{
    return format->is_big ? format->size - 1 - weight : weight;
}

static uint64_t bits_of(const format_t *format, double number)
{
    if (format->kind != REAL)
        return number >= 0 && number < 0x1p64 ? (uint64_t)number : (uint64_t)cake__script_integer(number);
    float small = fabs(number) > FLT_MAX ? (number < 0 ? -INFINITY : INFINITY) : (float)number;
    uint32_t small_bits;
    uint64_t bits;
    memcpy(&small_bits, &small, sizeof small);
    memcpy(&bits, &number, sizeof bits);
    return format->size == sizeof small ? small_bits : bits;
}

static double number_of(const format_t *format, const uint8_t *bytes)
{
    size_t size = (size_t)cake__min_u64(format->size, 8);
    uint64_t bits = 0, sign = size == 0 ? 0 : UINT64_C(1) << (8 * size - 1);
    for (size_t i = 0; i < size; i++)
        bits |= (uint64_t)bytes[offset_of(format, i)] << (8 * i);
    if (format->kind != REAL)
        return format->kind == SIGNED ? (double)(int64_t)((bits ^ sign) - sign) : (double)bits;
    uint32_t small_bits = (uint32_t)bits;
    float small;
    double number;
    memcpy(&small, &small_bits, sizeof small);
    memcpy(&number, &bits, sizeof number);
    return size == sizeof small ? (double)small : number;
}

static int pack(lua_State *lua)
{
    static const uint8_t zeros[INTEGER_MAX + 1];
    format_t format = format_of(lua);
    cake__buf_t *out = &cake__scripts_in(lua)->out;
    cake__buf_clear(out);
    for (int argument = 2; next_item(&format, out->len); argument += format.kind != GAP) {
        uint8_t bytes[INTEGER_MAX] = {0};
        size_t len = 0;
        cake__put_bytes(out, zeros, format.padding + (format.kind == GAP));
        if (format.kind == BYTES || format.kind == TEXT) {
            const char *text = luaL_checklstring(lua, argument, &len);
            luaL_argcheck(lua, len >= format.size, argument, "string too short");
            cake__script_reserve(lua, out->len + len);
            cake__put_bytes(out, text, format.size == 0 ? len + (format.kind == TEXT) : format.size);
        } else if (format.kind != GAP) {
            uint64_t bits = bits_of(&format, luaL_checknumber(lua, argument));
            for (size_t i = 0; i < format.size && i < 8; i++)
                bytes[offset_of(&format, i)] = (uint8_t)(bits >> (8 * i));
            cake__put_bytes(out, bytes, format.size);
        }
    }
    cake__script_push_packed(lua);
    return 1;
}

static int unpack(lua_State *lua)
{
    format_t format = format_of(lua);
    size_t len;
    const char *data = luaL_checklstring(lua, 2, &len);
    int64_t first = cake__script_integer(luaL_optnumber(lua, 3, 1));
    luaL_argcheck(lua, first > 0 && (uint64_t)first - 1 <= len, 3, "offset is out of range");
    size_t at = (size_t)first - 1;
    lua_settop(lua, 2);
    for (; next_item(&format, at); at += format.size) {
        at += format.padding;
        luaL_checkstack(lua, 2, "too many results");
        if (format.kind == BYTES && format.size == 0) {
            luaL_argcheck(lua, lua_gettop(lua) > 2 && lua_isnumber(lua, -1), 1, "format 'c0' needs a previous size");
            format.size = (size_t)cake__script_integer(lua_tonumber(lua, -1));
            lua_pop(lua, 1);
        } else if (format.kind == TEXT) {
            format.size = strlen(data + at) + 1; /* Lua ends every string with a zero byte. */
        }
        luaL_argcheck(lua, at <= len && format.size <= len - at, 2, "data string too short");
        if (format.kind == BYTES || format.kind == TEXT)
            lua_pushlstring(lua, data + at, format.size - (format.kind == TEXT));
        else if (format.kind != GAP)
            lua_pushnumber(lua, number_of(&format, (const uint8_t *)data + at));
    }
    lua_pushnumber(lua, (double)at + 1);
    return lua_gettop(lua) - 2;
}

static int packed_size(lua_State *lua)
{
    format_t format = format_of(lua);
    size_t size = 0;
    for (; next_item(&format, size); size += format.padding + format.size)
        luaL_argcheck(lua, format.size > 0 || format.kind < BYTES, 1, "options 'c0' and 's' have no fixed size");
    lua_pushnumber(lua, (double)size);
    return 1;
}

int cake__script_open_struct(lua_State *lua)
{
    static const luaL_Reg functions[] = {{"pack", pack}, {"unpack", unpack}, {"size", packed_size}, {NULL, NULL}};
    lua_newtable(lua);
    luaL_register(lua, NULL, functions);
    return 1;
}
