/* cjson, which is Lua CJSON behind guards. The library has its buffers from malloc, and cannot be stopped: so what it
 * will take at most is measured before. Its settings would outlast a script: so each gets an instance of its own. */
#include <lauxlib.h>
#include <lua-cjson.h>

#include "resp/scripts/script.h"

#define DEPTH_MAX    1000
#define SPARSE_MAX   10           /* nulls for each member of an array */
#define VALUE_BYTES  80u          /* of text: a number, and these nulls */
#define ESCAPE_BYTES 6u           /* \u0000 */
#define MEMBER_BYTES 160u         /* of Lua's heap: a table, and a place in one that has just doubled */
#define BUFFER_MAX   (256u << 10) /* that waits for the next collection */

/* Puts the library's function of this name below the arguments. */
static void find_function(lua_State *lua, const char *name)
{
    lua_getfield(lua, LUA_REGISTRYINDEX, CAKE__SCRIPT_OWN);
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

/* Adds the text of the value on the stack to *bytes. A table that is in another twice counts twice. */
static void measure(lua_State *lua, int depth, uint64_t *bytes)
{
    *bytes += VALUE_BYTES + (lua_type(lua, -1) == LUA_TSTRING ? ESCAPE_BYTES * (uint64_t)lua_objlen(lua, -1) : 0);
    cake__script_spend(lua, 48);
    cake__script_need(lua, *bytes);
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

static int encode(lua_State *lua)
{
    uint64_t bytes = 0;
    luaL_argcheck(lua, lua_gettop(lua) == 1, 1, "expected 1 argument");
    measure(lua, 1, &bytes);
    cake__scripts_in(lua)->has_garbage |= bytes > BUFFER_MAX;
    return pass_on(lua, "encode");
}

static int decode(lua_State *lua)
{
    cake__scripts_t *scripts = cake__scripts_in(lua);
    size_t len, members = 1;
    luaL_argcheck(lua, lua_gettop(lua) == 1, 1, "expected 1 argument");
    const char *text = luaL_checklstring(lua, 1, &len);
    for (size_t i = 0; i < len; i++)
        members += text[i] == ',' || text[i] == ':' || text[i] == '[';
    cake__script_need(lua, 2 * (uint64_t)len + MEMBER_BYTES * (uint64_t)members);
    cake__script_spend(lua, len / 4);
    find_function(lua, "decode");
    scripts->is_in_cjson = true;
    int err = lua_pcall(lua, 1, 1, 0);
    scripts->is_in_cjson = false;
    cake__script_look(lua);
    return err == 0 ? 1 : lua_error(lua);
}

static int set_by_name(lua_State *lua)
{
    return pass_on(lua, lua_tostring(lua, lua_upvalueindex(1)));
}

static int set_sparse(lua_State *lua)
{
    int ratio = luaL_optint(lua, 2, 1), safe = luaL_optint(lua, 3, 0);
    if (ratio < 1 || ratio > SPARSE_MAX || safe > SPARSE_MAX)
        return luaL_error(lua, "ratio and safe may be up to %d", SPARSE_MAX);
    return pass_on(lua, "encode_sparse_array");
}

/* The library would lose any other if a script were ended. */
static int keep_buffer(lua_State *lua)
{
    lua_pushboolean(lua, 1);
    return 1;
}

int cake__script_open_json(lua_State *lua)
{
    static const luaL_Reg functions[] = {{"encode", encode},
                                         {"decode", decode},
                                         {"encode_sparse_array", set_sparse},
                                         {"encode_keep_buffer", keep_buffer},
                                         {NULL, NULL}};
    static const char *const settings[] = {"encode_max_depth", "decode_max_depth", "encode_number_precision",
                                           "encode_invalid_numbers", "decode_invalid_numbers"};
    lua_newtable(lua);
    luaL_register(lua, NULL, functions);
    for (size_t i = 0; i < CAKE_COUNT_OF(settings); i++) {
        lua_pushstring(lua, settings[i]);
        lua_pushcclosure(lua, set_by_name, 1);
        lua_setfield(lua, -2, settings[i]);
    }
    lua_pushlightuserdata(lua, NULL);
    lua_setfield(lua, -2, "null");
    return 1;
}
