/* json.c provides cjson, which is Lua CJSON with guards. The library allocates its buffers with malloc, and cannot be
 * interrupted. The guards therefore compute an upper bound on its memory first, and pass long texts in pieces. Each
 * script gets its own instance, because settings would otherwise outlast the script. */
#include <lauxlib.h>
#include <lua-cjson.h>

#include "resp/scripts/script.h"

#define DEPTH_MAX    1000
#define SPARSE_MAX   10           /* A sparse array has at most this many nulls for each member. */
#define VALUE_BYTES  80u          /* The text of a number and those nulls needs at most this many bytes. */
#define ESCAPE_BYTES 6u           /* The longest escape is \u0000. */
#define MEMBER_BYTES 160u         /* Lua needs this much for a table, and a slot in a table that has just doubled. */
#define BUFFER_MAX   (256u << 10) /* A larger buffer causes a garbage collection after the script. */
/* Longer texts are decoded in pieces, because colliding strings take quadratic time. */
#define PIECE_MAX (16u << 10)

/* The functions from cjson.new keep their instance in this table. For the global cjson, the upvalue is nil. */
#define HOLDER lua_upvalueindex(2)

/* Puts the library's function of this name below the arguments. */
static void find_function(lua_State *lua, const char *name)
{
    if (lua_istable(lua, HOLDER))
        lua_pushvalue(lua, HOLDER);
    else
        lua_getfield(lua, LUA_REGISTRYINDEX, CAKE__SCRIPT_LOCALS);
    lua_getfield(lua, -1, "cjson");
    if (lua_isnil(lua, -1)) {
        lua_pop(lua, 1);
        lua_pushcfunction(lua, luaopen_cjson);
        lua_call(lua, 0, 1);
        lua_pushvalue(lua, -1);
        lua_setfield(lua, -3, "cjson");
    }
    lua_getfield(lua, -1, name);
    lua_insert(lua, 1);
    lua_pop(lua, 2);
}

static int pass_on(lua_State *lua, const char *name)
{
    find_function(lua, name);
    lua_call(lua, lua_gettop(lua) - 1, LUA_MULTRET);
    return lua_gettop(lua);
}

/* Adds an upper bound on the text of the value on the stack to *bytes. A table that occurs twice counts twice. */
static void measure(lua_State *lua, int depth, uint64_t *bytes)
{
    *bytes += VALUE_BYTES + (lua_type(lua, -1) == LUA_TSTRING ? ESCAPE_BYTES * (uint64_t)lua_objlen(lua, -1) : 0);
    cake__script_spend(lua, 48);
    cake__script_reserve(lua, *bytes);
    if (!lua_istable(lua, -1))
        return;
    if (depth > DEPTH_MAX)
        luaL_error(lua, "Cannot serialise, excessive nesting (%d)", depth);
    luaL_checkstack(lua, 4, "excessive nesting");
    for (lua_pushnil(lua); lua_next(lua, -2) != 0;) {
        measure(lua, depth + 1, bytes);
        lua_pop(lua, 1);
        if (lua_type(lua, -1) == LUA_TSTRING)
            measure(lua, depth + 1, bytes);
    }
}

/* An instance keeps its largest buffer. A block of that size on Lua's heap makes the buffer count toward the limit. */
static void charge_buffer(lua_State *lua, size_t bytes)
{
    lua_getfield(lua, HOLDER, "charged");
    if (lua_objlen(lua, -1) < bytes) {
        (void)lua_newuserdata(lua, bytes);
        lua_setfield(lua, HOLDER, "charged");
    }
    lua_pop(lua, 1);
}

static int encode(lua_State *lua)
{
    uint64_t bytes = 0;
    luaL_argcheck(lua, lua_gettop(lua) == 1, 1, "expected 1 argument");
    measure(lua, 1, &bytes);
    cake__scripts_in(lua)->has_garbage |= bytes > BUFFER_MAX;
    if (lua_istable(lua, HOLDER))
        charge_buffer(lua, (size_t)bytes);
    return pass_on(lua, "encode");
}

/* ---- Decoding, with the library's function at the bottom of the stack, and the text above it --------------------- */

typedef struct {
    const char *first, *at, *end;
    int depth_left;
} text_t;

/* Replaces the text on the stack with its value. */
static void decode_piece(lua_State *lua)
{
    cake__scripts_t *scripts = cake__scripts_in(lua);
    cake__script_spend(lua, 16 + lua_objlen(lua, -1) / 4);
    lua_pushvalue(lua, 1);
    lua_insert(lua, -2);
    scripts->is_in_cjson = true;
    int err = lua_pcall(lua, 1, 1, 0);
    scripts->is_in_cjson = false;
    if (err != 0)
        lua_error(lua);
}

/* Skips white space, and returns the next character. A Lua string ends with a zero byte. */
static char next_of(text_t *text)
{
    while (*text->at == ' ' || *text->at == '\t' || *text->at == '\r' || *text->at == '\n')
        text->at++;
    return *text->at;
}

static bool take(text_t *text, char sign)
{
    bool is_next = next_of(text) == sign;
    text->at += is_next;
    return is_next;
}

static void expect(lua_State *lua, const text_t *text, bool exists, const char *what)
{
    if (!exists)
        luaL_error(lua, "Expected %s at character %d", what, (int)(text->at - text->first) + 1);
}

/* Decodes a string, a number or a literal. */
static void decode_single(lua_State *lua, text_t *text)
{
    const char *from = text->at;
    bool is_string = take(text, '"');
    text->at += strcspn(text->at, is_string ? "\"\\" : ",:[]{}");
    if (is_string && *text->at == '"') { /* The string has no escapes. */
        cake__script_spend(lua, 16);
        lua_pushlstring(lua, from + 1, (size_t)(text->at++ - from) - 1);
        return;
    }
    while (is_string && text->at < text->end && *text->at != '"')
        text->at += *text->at == '\\' && text->end - text->at > 1 ? 2 : 1;
    text->at += is_string && text->at < text->end;
    expect(lua, text, text->at > from, "value");
    lua_pushlstring(lua, from, (size_t)(text->at - from));
    decode_piece(lua);
}

static void decode_value(lua_State *lua, text_t *text)
{
    bool is_object = take(text, '{');
    if (!is_object && !take(text, '[')) {
        decode_single(lua, text);
        return;
    }
    expect(lua, text, text->depth_left-- > 0 && lua_checkstack(lua, 6) != 0, "fewer nested data structures");
    lua_newtable(lua);
    for (int count = 0; !take(text, is_object ? '}' : ']'); count++) {
        expect(lua, text, count == 0 || take(text, ','), "comma or end");
        if (is_object) {
            expect(lua, text, next_of(text) == '"', "object key string");
            decode_single(lua, text);
            expect(lua, text, take(text, ':'), "colon");
        } else {
            lua_pushinteger(lua, count + 1);
        }
        decode_value(lua, text);
        lua_rawset(lua, -3);
    }
    text->depth_left++;
}

static int depth_max(lua_State *lua)
{
    find_function(lua, "decode_max_depth");
    lua_pushvalue(lua, 1);
    lua_remove(lua, 1);
    lua_call(lua, 0, 1);
    int depth = (int)cake__min_u64((uint64_t)lua_tointeger(lua, -1), DEPTH_MAX);
    lua_pop(lua, 1);
    return depth;
}

static int decode(lua_State *lua)
{
    size_t len, members = 1;
    luaL_argcheck(lua, lua_gettop(lua) == 1, 1, "expected 1 argument");
    const char *bytes = luaL_checklstring(lua, 1, &len);
    for (size_t i = 0; i < len; i++)
        members += bytes[i] == ',' || bytes[i] == ':' || bytes[i] == '[';
    cake__script_reserve(lua, 2 * (uint64_t)len + MEMBER_BYTES * (uint64_t)members);
    find_function(lua, "decode");
    if (len <= PIECE_MAX) {
        decode_piece(lua);
    } else {
        text_t text = {.first = bytes, .at = bytes, .end = bytes + len, .depth_left = depth_max(lua)};
        decode_value(lua, &text);
        (void)next_of(&text);
        expect(lua, &text, text.at == text.end, "the end");
    }
    cake__script_check_clock(lua);
    return 1;
}

/* ---- Settings ---------------------------------------------------------------------------------------------------- */

static int set_by_name(lua_State *lua)
{
    return pass_on(lua, lua_tostring(lua, lua_upvalueindex(1)));
}

static int set_sparse(lua_State *lua)
{
    int ratio = luaL_optint(lua, 2, 1), safe = luaL_optint(lua, 3, 0);
    if (ratio < 1 || ratio > SPARSE_MAX || safe > SPARSE_MAX)
        return luaL_error(lua, "ratio must be at least 1, and ratio and safe must be at most %d", SPARSE_MAX);
    return pass_on(lua, "encode_sparse_array");
}

/* The library always keeps its buffer, because an aborted script would leak a temporary one. */
static int keep_buffer(lua_State *lua)
{
    lua_pushboolean(lua, 1);
    return 1;
}

static int new_instance(lua_State *lua);

/* Pushes the library for the holder that is on top of the stack. */
static int push_library(lua_State *lua)
{
    static const luaL_Reg functions[] = {{"encode", encode},
                                         {"decode", decode},
                                         {"new", new_instance},
                                         {"encode_sparse_array", set_sparse},
                                         {"encode_keep_buffer", keep_buffer},
                                         {"encode_max_depth", set_by_name},
                                         {"decode_max_depth", set_by_name},
                                         {"encode_number_precision", set_by_name},
                                         {"encode_invalid_numbers", set_by_name},
                                         {"decode_invalid_numbers", set_by_name}};
    lua_newtable(lua);
    for (size_t i = 0; i < CAKE_COUNT_OF(functions); i++) {
        lua_pushstring(lua, functions[i].name);
        lua_pushvalue(lua, -3);
        lua_pushcclosure(lua, functions[i].func, 2);
        lua_setfield(lua, -2, functions[i].name);
    }
    lua_pushlightuserdata(lua, NULL);
    lua_setfield(lua, -2, "null");
    return 1;
}

static int new_instance(lua_State *lua)
{
    lua_newtable(lua);
    return push_library(lua);
}

int cake__script_open_json(lua_State *lua)
{
    lua_pushnil(lua);
    return push_library(lua);
}
