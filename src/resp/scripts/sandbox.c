/* sandbox.c decides what scripts may use of Lua.
 *
 * All scripts share the globals and the libraries, and therefore see them through *views*. A view is an empty table
 * that reads from the real table and rejects changes. A field that was set in the view itself would hide the real one,
 * so every function that bypasses metamethods checks for views. */
#include <lauxlib.h>
#include <lua-bitop.h>
#include <lualib.h>

#include "resp/scripts/script.h"

#define RESULTS_MAX 8000 /* A C function returns at most this many values. */

/* ---- Views ------------------------------------------------------------------------------------------------------- */

static int refuse_change(lua_State *lua)
{
    return luaL_error(lua, "Attempt to modify a readonly table");
}

static int refuse_unknown(lua_State *lua)
{
    return luaL_error(lua, "Script attempted to access nonexistent global variable '%s'", luaL_optstring(lua, 2, "?"));
}

/* Replaces the table on the stack with a view of it. */
static void protect(lua_State *lua)
{
    lua_newtable(lua);
    lua_createtable(lua, 0, 3);
    lua_pushvalue(lua, -3);
    lua_setfield(lua, -2, "__index");
    lua_pushcfunction(lua, refuse_change);
    lua_setfield(lua, -2, "__newindex");
    lua_pushvalue(lua, -2); /* getmetatable returns the view, because the real metatable could be changed. */
    lua_setfield(lua, -2, "__metatable");
    lua_setmetatable(lua, -2);
    lua_remove(lua, -2);
}

/* Examines the first argument, which must be a table. */
static bool is_view(lua_State *lua)
{
    luaL_checktype(lua, 1, LUA_TTABLE);
    if (luaL_getmetafield(lua, 1, "__newindex") == 0)
        return false;
    bool is = lua_tocfunction(lua, -1) == refuse_change;
    lua_pop(lua, 1);
    return is;
}

static int next_pair(lua_State *lua)
{
    if (is_view(lua) && luaL_getmetafield(lua, 1, "__index") != 0)
        lua_replace(lua, 1);
    lua_settop(lua, 2);
    if (lua_next(lua, 1) != 0)
        return 2;
    lua_pushnil(lua);
    return 1;
}

static int all_pairs(lua_State *lua)
{
    luaL_checktype(lua, 1, LUA_TTABLE);
    lua_pushcfunction(lua, next_pair);
    lua_pushvalue(lua, 1);
    lua_pushnil(lua);
    return 3;
}

/* ---- Guards, each of which has Lua's own function as its upvalue ------------------------------------------------- */

static int call_original(lua_State *lua)
{
    return lua_tocfunction(lua, lua_upvalueindex(1))(lua);
}

static void set_integer(lua_State *lua, int argument, lua_Integer number)
{
    lua_pushinteger(lua, number);
    lua_replace(lua, argument);
}

static int guard_change(lua_State *lua)
{
    return is_view(lua) ? refuse_change(lua) : call_original(lua);
}

/* A table with thirty members can have a length of a billion, and an index can be equally far below 0. */
static void spend_from(lua_State *lua, int64_t index)
{
    int64_t len = (int64_t)lua_objlen(lua, 1);
    cake__script_spend(lua, index < len ? (uint64_t)(len - index) : 0);
}

static int guard_insert(lua_State *lua)
{
    if (lua_istable(lua, 1) && lua_gettop(lua) == 3)
        spend_from(lua, luaL_checkint(lua, 2));
    return guard_change(lua);
}

static int guard_remove(lua_State *lua)
{
    if (lua_istable(lua, 1) && !lua_isnoneornil(lua, 2))
        spend_from(lua, luaL_checkint(lua, 2));
    return call_original(lua);
}

/* Charges for a call of the upvalue, which may be a C function. If the upvalue is nil, the call compares with `<`. */
static int call_counted(lua_State *lua)
{
    cake__script_spend(lua, cake__scripts_in(lua)->large > 0 ? 40 : 8);
    if (lua_isnil(lua, lua_upvalueindex(1))) {
        lua_pushboolean(lua, lua_lessthan(lua, 1, 2));
        return 1;
    }
    lua_pushvalue(lua, lua_upvalueindex(1));
    lua_insert(lua, 1);
    lua_call(lua, 2, 1);
    return 1;
}

static int guard_calls(lua_State *lua)
{
    lua_settop(lua, 2);
    lua_pushcclosure(lua, call_counted, 1);
    return call_original(lua);
}

/* Lua's own count of the results can overflow. */
static int guard_unpack(lua_State *lua)
{
    luaL_checktype(lua, 1, LUA_TTABLE);
    int64_t first = luaL_optint(lua, 2, 1), last = luaL_optint(lua, 3, (int)lua_objlen(lua, 1));
    return last - first >= RESULTS_MAX ? luaL_error(lua, "too many results to unpack") : call_original(lua);
}

static int guard_repeat(lua_State *lua)
{
    size_t len;
    (void)luaL_checklstring(lua, 1, &len);
    int count = luaL_checkint(lua, 2);
    if (len == 0 || count < 0)
        set_integer(lua, 2, 0);
    else
        cake__script_reserve(lua, (uint64_t)len * (uint64_t)count);
    return call_original(lua);
}

/* With the most negative number of digits, the library would write outside its buffer. */
static int guard_hex(lua_State *lua)
{
    double digits = luaL_optnumber(lua, 2, 8);
    if (!(digits >= -8 && digits <= 8))
        set_integer(lua, 2, digits < 0 ? -8 : 8);
    return call_original(lua);
}

/* As in Redis, pcall returns the text of an error from redis.call. */
static int guard_pcall(lua_State *lua)
{
    int results = call_original(lua);
    if (lua_toboolean(lua, 1) || !lua_istable(lua, -1))
        return results;
    lua_pushliteral(lua, "err");
    lua_rawget(lua, -2);
    lua_remove(lua, lua_isstring(lua, -1) ? -2 : -1);
    return results;
}

/* ---- Replacements for Lua's own functions ------------------------------------------------------------------------ */

static int load_text(lua_State *lua)
{
    size_t len;
    const char *text = luaL_checklstring(lua, 1, &len);
    if (cake__script_compile(lua, cake__slice(text, len), luaL_optstring(lua, 2, text)))
        return 1;
    lua_pushnil(lua);
    lua_insert(lua, -2);
    return 2;
}

/* Stopping or tuning the collector would affect later scripts, so those options do nothing. */
static int collect_garbage(lua_State *lua)
{
    static const char *const options[] = {"count",   "collect",  "step",       "stop",
                                          "restart", "setpause", "setstepmul", NULL};
    const int option = luaL_checkoption(lua, 1, "collect", options);
    if (option > 2) {
        lua_pushinteger(lua, 0);
        return 1;
    }
    cake__script_spend(lua, option == 0 ? 0 : cake__scripts_in(lua)->bytes / 16);
    return call_original(lua);
}

static int random_number(lua_State *lua)
{
    cake__random_t *random = &cake__scripts_in(lua)->random;
    int count = lua_gettop(lua);
    if (count == 0) {
        lua_pushnumber(lua, cake__random_unit(random));
        return 1;
    }
    int64_t from = count == 1 ? 1 : cake__script_integer(luaL_checknumber(lua, 1));
    int64_t to = cake__script_integer(luaL_checknumber(lua, count));
    luaL_argcheck(lua, from > INT64_MIN && from <= to, count, "interval is empty");
    lua_pushnumber(lua, (double)from + (double)cake__random_below(random, (uint64_t)to - (uint64_t)from + 1));
    return 1;
}

static int seed(lua_State *lua)
{
    cake__random_init(&cake__scripts_in(lua)->random, (uint64_t)cake__script_integer(luaL_checknumber(lua, 1)));
    return 0;
}

static int clock_s(lua_State *lua)
{
    lua_pushnumber(lua, (double)cake__now_ns(cake__scripts_in(lua)->call->txn->store->env) / 1e9);
    return 1;
}

/* ---- The globals ------------------------------------------------------------------------------------------------- */

static int open_empty(lua_State *lua)
{
    lua_newtable(lua);
    return 1;
}

static int open_string(lua_State *lua)
{
    (void)luaopen_string(lua);
    cake__script_set_patterns(lua);
    return 1;
}

/* Pushes a library. Each replacement gets the original function as its upvalue, and NULL removes a function. */
static void open_library(lua_State *lua, lua_CFunction open, const luaL_Reg *changes)
{
    lua_pushcfunction(lua, open);
    lua_call(lua, 0, 1);
    for (; changes != NULL && changes->name != NULL; changes++) {
        if (changes->func == NULL) {
            lua_pushnil(lua);
        } else {
            lua_getfield(lua, -1, changes->name);
            lua_pushcclosure(lua, changes->func, 1);
        }
        lua_setfield(lua, -2, changes->name);
    }
}

static void open_libraries(lua_State *lua)
{
    static const luaL_Reg table[] = {{"insert", guard_insert}, {"remove", guard_remove},  {"sort", guard_calls},
                                     {"foreach", guard_calls}, {"foreachi", guard_calls}, {NULL, NULL}};
    static const luaL_Reg string[] = {{"rep", guard_repeat}, {NULL, NULL}};
    static const luaL_Reg math[] = {{"random", random_number}, {"randomseed", seed}, {NULL, NULL}};
    static const luaL_Reg os[] = {{"clock", clock_s}, {NULL, NULL}};
    static const luaL_Reg bit[] = {{"tohex", guard_hex}, {NULL, NULL}};
    static const struct {
        const char *name;
        lua_CFunction open;
        const luaL_Reg *changes;
    } libraries[] = {{"table", luaopen_table, table},
                     {"string", open_string, string},
                     {"math", luaopen_math, math},
                     {"os", open_empty, os},
                     {"bit", luaopen_bit, bit},
                     {"cjson", cake__script_open_json, NULL},
                     {"cmsgpack", cake__script_open_msgpack, NULL},
                     {"struct", cake__script_open_struct, NULL},
                     {"redis", cake__script_open_redis, NULL}};
    for (size_t i = 0; i < CAKE_COUNT_OF(libraries); i++) {
        open_library(lua, libraries[i].open, libraries[i].changes);
        protect(lua);
        lua_setglobal(lua, libraries[i].name);
    }
    lua_getglobal(lua, "coroutine");
    protect(lua);
    lua_setglobal(lua, "coroutine");
    lua_getglobal(lua, "redis");
    lua_setglobal(lua, "server");
    lua_pushliteral(lua, ""); /* The methods of strings need protection too. */
    (void)lua_getmetatable(lua, -1);
    lua_getglobal(lua, "string");
    lua_setfield(lua, -2, "__metatable");
    lua_pop(lua, 2);
}

void cake__script_make_globals(lua_State *lua)
{
    static const luaL_Reg base[] = {{"dofile", NULL},
                                    {"loadfile", NULL},
                                    {"load", NULL},
                                    {"print", NULL},
                                    {"newproxy", NULL},
                                    {"getfenv", NULL},
                                    {"setfenv", NULL},
                                    {"collectgarbage", collect_garbage},
                                    {"gcinfo", NULL},

                                    {"rawset", guard_change},
                                    {"setmetatable", guard_change},
                                    {"unpack", guard_unpack},
                                    {"pcall", guard_pcall},
                                    {"next", next_pair},
                                    {"pairs", all_pairs},
                                    {"loadstring", load_text},
                                    {NULL, NULL}};
    open_library(lua, luaopen_base, base);
    open_libraries(lua);
    lua_createtable(lua, 0, 1); /* Reading an undefined global is an error. */
    lua_pushcfunction(lua, refuse_unknown);
    lua_setfield(lua, -2, "__index");
    lua_setmetatable(lua, -2);
    lua_pushvalue(lua, -1);
    lua_setfield(lua, LUA_REGISTRYINDEX, CAKE__SCRIPT_GLOBALS);
    protect(lua);
    lua_pushvalue(lua, -1);
    lua_setglobal(lua, "_G");
    lua_replace(lua, LUA_GLOBALSINDEX);
}
