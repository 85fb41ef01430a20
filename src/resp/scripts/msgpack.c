/* msgpack.c provides cmsgpack, which converts between Lua values and MessagePack without extensions. A number is packed
 * into the fewest bytes that preserve it. A table with the keys 1 to n is an array, and any other table is a map. */
#include <float.h>
#include <math.h>

#include <lauxlib.h>

#include "resp/scripts/script.h"

#define PACKED_DEPTH 16 /* Deeper tables are packed as nil, so that a table may contain itself. */
#define READ_DEPTH   1000

/* A value starts with one of these bytes. Each further format of a type has a number of twice the size. */
enum {
    SHORT_MAP = 0x80,
    SHORT_ARRAY = 0x90,
    SHORT_TEXT = 0xa0,
    NIL = 0xc0,
    NO = 0xc2,
    YES = 0xc3,
    BYTES_8 = 0xc4,
    FLOAT = 0xca,
    DOUBLE = 0xcb,
    UNSIGNED_8 = 0xcc,
    SIGNED_8 = 0xd0,
    TEXT_8 = 0xd9,
    ARRAY_16 = 0xdc,
    MAP_16 = 0xde,
    SHORT_NEGATIVE = 0xe0
};

/* ---- Packing ----------------------------------------------------------------------------------------------------- */

static void put(cake__buf_t *out, unsigned first, uint64_t number, size_t size)
{
    uint8_t bytes[9] = {(uint8_t)first};
    cake__store_be(bytes + 1, number, size);
    cake__put_bytes(out, bytes, 1 + size);
}

/* Uses the smallest format of a type that can hold `reach`. The first format has a number of `size` bytes. */
static void put_fitting(cake__buf_t *out, unsigned first, size_t size, uint64_t number, uint64_t reach)
{
    for (; size < 8 && reach >> (8 * size) != 0; size *= 2)
        first++;
    put(out, first, number, size);
}

static void pack_number(cake__buf_t *out, double number)
{
    int64_t integer = cake__script_integer(number);
    uint64_t bits = (uint64_t)integer;
    if ((double)integer == number) {
        if (integer >= -32 && integer < 128)
            cake__put_u8(out, (uint8_t)bits);
        else
            put_fitting(out, integer < 0 ? SIGNED_8 : UNSIGNED_8, 1, bits, integer < 0 ? ~bits << 1 : bits);
    } else if (isinf(number) || (fabs(number) <= FLT_MAX && (double)(float)number == number)) {
        float small = (float)number;
        uint32_t small_bits;
        memcpy(&small_bits, &small, sizeof small);
        put(out, FLOAT, small_bits, sizeof small);
    } else {
        memcpy(&bits, &number, sizeof bits);
        put(out, DOUBLE, bits, sizeof bits);
    }
}

static void pack_value(lua_State *lua, cake__buf_t *out, int depth);

static void pack_table(lua_State *lua, cake__buf_t *out, int depth)
{
    uint64_t count = 0, last = 0;
    luaL_checkstack(lua, 4, "in cmsgpack.pack");
    for (lua_pushnil(lua); lua_next(lua, -2) != 0; lua_pop(lua, 1), count++) {
        double key = lua_type(lua, -2) == LUA_TNUMBER ? lua_tonumber(lua, -2) : 0;
        int64_t index = cake__script_integer(key);
        last = cake__max_u64(last, index > 0 && (double)index == key ? (uint64_t)index : UINT64_MAX);
    }
    bool is_array = last == count;
    if (count < 16)
        cake__put_u8(out, (uint8_t)((is_array ? SHORT_ARRAY : SHORT_MAP) | count));
    else
        put_fitting(out, is_array ? ARRAY_16 : MAP_16, 2, count, count);
    if (is_array) {
        for (int i = 1; i <= (int)count; i++) {
            lua_rawgeti(lua, -1, i);
            pack_value(lua, out, depth + 1);
        }
        return;
    }
    for (lua_pushnil(lua); lua_next(lua, -2) != 0;) {
        lua_pushvalue(lua, -2);
        pack_value(lua, out, depth + 1);
        pack_value(lua, out, depth + 1);
    }
}

/* Packs and pops the value on the stack. */
static void pack_value(lua_State *lua, cake__buf_t *out, int depth)
{
    int type = lua_type(lua, -1);
    size_t len = type == LUA_TSTRING ? lua_objlen(lua, -1) : 0;
    cake__script_spend(lua, 16 + len / 64);
    cake__script_reserve(lua, out->len + len);
    if (type == LUA_TSTRING) {
        if (len < 32)
            cake__put_u8(out, (uint8_t)(SHORT_TEXT | len));
        else
            put_fitting(out, TEXT_8, 1, len, len);
        cake__put_bytes(out, lua_tostring(lua, -1), len);
    } else if (type == LUA_TNUMBER) {
        pack_number(out, lua_tonumber(lua, -1));
    } else if (type == LUA_TBOOLEAN) {
        cake__put_u8(out, lua_toboolean(lua, -1) ? YES : NO);
    } else if (type == LUA_TTABLE && depth < PACKED_DEPTH) {
        pack_table(lua, out, depth);
    } else {
        cake__put_u8(out, NIL);
    }
    lua_pop(lua, 1);
}

static int pack(lua_State *lua)
{
    cake__buf_t *out = &cake__scripts_in(lua)->out;
    luaL_argcheck(lua, lua_gettop(lua) > 0, 1, "MessagePack pack needs input.");
    cake__buf_clear(out);
    for (int i = 1; i <= lua_gettop(lua); i++) {
        lua_pushvalue(lua, i);
        pack_value(lua, out, 0);
    }
    cake__script_push_packed(lua);
    return 1;
}

/* ---- Unpacking --------------------------------------------------------------------------------------------------- */

static const uint8_t *take(lua_State *lua, cake__reader_t *in, size_t len)
{
    const uint8_t *bytes = cake__get_bytes(in, len);
    if (in->err != 0)
        luaL_error(lua, "Missing bytes in input.");
    return bytes;
}

static uint64_t take_number(lua_State *lua, cake__reader_t *in, size_t size)
{
    return cake__load_be(take(lua, in, size), size);
}

static void push_value(lua_State *lua, cake__reader_t *in, int depth);

static void push_table(lua_State *lua, cake__reader_t *in, int depth, uint64_t count, bool is_map)
{
    lua_newtable(lua);
    for (uint64_t i = 1; i <= count; i++) {
        if (is_map)
            push_value(lua, in, depth + 1);
        else
            lua_pushnumber(lua, (double)i);
        push_value(lua, in, depth + 1);
        lua_rawset(lua, -3);
    }
}

static void push_text(lua_State *lua, cake__reader_t *in, size_t len)
{
    lua_pushlstring(lua, (const char *)take(lua, in, len), len);
}

static double number_of(lua_State *lua, cake__reader_t *in, unsigned first)
{
    size_t size = (size_t)1 << (first & 3);
    uint64_t bits = take_number(lua, in, size), sign = UINT64_C(1) << ((8 * size - 1) & 63);
    uint32_t small_bits = (uint32_t)bits;
    float small;
    double number;
    if (first >= UNSIGNED_8)
        return first >= SIGNED_8 ? (double)(int64_t)((bits ^ sign) - sign) : (double)bits;
    memcpy(&small, &small_bits, sizeof small);
    memcpy(&number, &bits, sizeof number);
    return first == FLOAT ? (double)small : number;
}

static void push_value(lua_State *lua, cake__reader_t *in, int depth)
{
    unsigned first = *take(lua, in, 1);
    cake__script_spend(lua, 16);
    if (depth > READ_DEPTH || !lua_checkstack(lua, 4))
        luaL_error(lua, "too many values at once; use unpack_one or unpack_limit instead.");
    if (first < SHORT_MAP || first >= SHORT_NEGATIVE)
        lua_pushinteger(lua, first < SHORT_MAP ? (int)first : (int)first - 256);
    else if (first < SHORT_TEXT)
        push_table(lua, in, depth, first & 15, first < SHORT_ARRAY);
    else if (first < NIL)
        push_text(lua, in, first & 31);
    else if (first == NIL)
        lua_pushnil(lua);
    else if (first == NO || first == YES)
        lua_pushboolean(lua, first == YES);
    else if (first >= BYTES_8 && first < BYTES_8 + 3)
        push_text(lua, in, take_number(lua, in, (size_t)1 << (first - BYTES_8)));
    else if (first >= FLOAT && first < SIGNED_8 + 4)
        lua_pushnumber(lua, number_of(lua, in, first));
    else if (first >= TEXT_8 && first < ARRAY_16)
        push_text(lua, in, take_number(lua, in, (size_t)1 << (first - TEXT_8)));
    else if (first >= ARRAY_16)
        push_table(lua, in, depth, take_number(lua, in, (size_t)2 << (first & 1)), first >= MAP_16);
    else
        luaL_error(lua, "Bad data format in input.");
}

/* Pushes the offset of the next value, or -1, and then at most `most` values. Returns the number of values. */
static int push_values(lua_State *lua, int64_t most, int64_t offset)
{
    size_t len;
    const char *text = luaL_checklstring(lua, 1, &len);
    if (most < 0 || offset < 0 || (uint64_t)offset > len)
        return luaL_error(lua, "Invalid request to unpack with this offset and limit.");
    cake__reader_t in = cake__reader(text + offset, len - (size_t)offset);
    int count = 0;
    lua_settop(lua, 2);
    for (; count < most && cake__reader_left(&in) > 0; count++)
        push_value(lua, &in, 0);
    lua_pushinteger(lua, cake__reader_left(&in) == 0 ? -1 : (lua_Integer)(len - cake__reader_left(&in)));
    lua_replace(lua, 2);
    return count;
}

static int unpack_all(lua_State *lua)
{
    return push_values(lua, INT64_MAX, 0);
}

static int unpack_one(lua_State *lua)
{
    return 1 + push_values(lua, 1, luaL_optint(lua, 2, 0));
}

static int unpack_some(lua_State *lua)
{
    int most = luaL_checkint(lua, 2);
    return 1 + push_values(lua, most, luaL_optint(lua, 3, 0));
}

int cake__script_open_msgpack(lua_State *lua)
{
    static const luaL_Reg functions[] = {{"pack", pack},
                                         {"unpack", unpack_all},
                                         {"unpack_one", unpack_one},
                                         {"unpack_limit", unpack_some},
                                         {NULL, NULL}};
    lua_newtable(lua);
    luaL_register(lua, NULL, functions);
    return 1;
}
