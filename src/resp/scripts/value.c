/* value.c converts between replies and Lua values:
 *
 *      integer            a number; a Lua number loses its fraction
 *      bulk string        a string
 *      null               false; nil also becomes null
 *      status             {ok = "OK"}
 *      error              {err = "ERR ..."}
 *      array              a table with the keys 1, 2, ...; a reply ends at the first nil
 *
 * After redis.setresp(3), there are also booleans, {double = 1.5}, {map = {...}} and {set = {...}}. A script may also
 * return {big_number = "1"} and {verbatim_string = {format = "txt", string = "..."}}. */
#include <stdio.h>
#include <stdlib.h>

#include <lauxlib.h>

#include "resp/scripts/script.h"

#define DEPTH_MAX 100

static const char *line_of(const uint8_t **at, size_t *len)
{
    const char *line = (const char *)*at + 1;
    *len = strcspn(line, "\r");
    *at += *len + 3;
    return line;
}

static void push_field(lua_State *lua, const char *name)
{
    lua_createtable(lua, 0, 1);
    lua_insert(lua, -2);
    lua_setfield(lua, -2, name);
}

static void push_many(lua_State *lua, const uint8_t **at, char kind, int count)
{
    lua_createtable(lua, kind == '*' ? count : 0, kind == '*' ? 0 : count);
    for (int i = 1; i <= count; i++) {
        cake__script_push_reply(lua, at);
        if (kind == '%')
            cake__script_push_reply(lua, at);
        else if (kind == '~')
            lua_pushboolean(lua, 1);
        if (kind == '*')
            lua_rawseti(lua, -2, i);
        else
            lua_rawset(lua, -3);
    }
    if (kind != '*')
        push_field(lua, kind == '%' ? "map" : "set");
}

void cake__script_push_reply(lua_State *lua, const uint8_t **at)
{
    size_t len;
    char kind = (char)**at;
    const char *line = line_of(at, &len);
    luaL_checkstack(lua, 5, "the reply is nested too deeply");
    cake__script_spend(lua, 8);
    if (kind == ':') {
        lua_pushnumber(lua, (double)strtoll(line, NULL, 10));
    } else if (kind == '+' || kind == '-') {
        lua_pushlstring(lua, line, len);
        push_field(lua, kind == '+' ? "ok" : "err");
    } else if (kind == ',') {
        lua_pushnumber(lua, strtod(line, NULL));
        push_field(lua, "double");
    } else if (kind == '#') {
        lua_pushboolean(lua, *line == 't');
    } else if (kind == '_') {
        lua_pushnil(lua);
    } else if (*line == '-') { /* RESP2 has the nulls $-1 and *-1. */
        lua_pushboolean(lua, 0);
    } else if (kind == '$') {
        len = strtoul(line, NULL, 10);
        lua_pushlstring(lua, (const char *)*at, len);
        *at += len + 2;
    } else if (kind == '=') { /* The text follows a format such as "txt:". */
        len = strtoul(line, NULL, 10);
        lua_createtable(lua, 0, 2);
        lua_pushlstring(lua, (const char *)*at, 3);
        lua_setfield(lua, -2, "format");
        lua_pushlstring(lua, (const char *)*at + 4, len - 4);
        lua_setfield(lua, -2, "string");
        push_field(lua, "verbatim_string");
        *at += len + 2;
    } else {
        push_many(lua, at, kind, (int)strtoul(line, NULL, 10));
    }
}

void cake__script_push_error(lua_State *lua, const char *text)
{
    lua_pushstring(lua, text);
    push_field(lua, "err");
}

void cake__script_push_packed(lua_State *lua)
{
    const cake__buf_t *out = &cake__scripts_in(lua)->out;
    if (out->err != 0)
        cake__script_abort(lua, CAKE__SCRIPT_NO_MEMORY);
    lua_pushlstring(lua, out->len == 0 ? "" : (const char *)out->data, out->len);
}

static void push_list(lua_State *lua, const cake_slice_t *args, size_t count)
{
    lua_createtable(lua, (int)count, 0);
    for (size_t i = 0; i < count; i++) {
        lua_pushlstring(lua, args[i].data, args[i].len);
        lua_rawseti(lua, -2, (int)i + 1);
    }
}

bool cake__script_push_args(lua_State *lua)
{
    cake__resp_call_t *call = cake__scripts_in(lua)->call;
    int64_t keys;
    if (!cake__arg_integer(call, call->argv[2], &keys))
        return false;
    if (keys < 0 || (uint64_t)keys > call->argc - 3) {
        cake__reply_error(&call->reply, keys < 0 ? "ERR Number of keys can't be negative"
                                                 : "ERR Number of keys can't be greater than number of args");
        return false;
    }
    push_list(lua, call->argv + 3, (size_t)keys);
    push_list(lua, call->argv + 3 + keys, call->argc - 3 - (size_t)keys);
    return true;
}

/* ---- From Lua values to replies ---------------------------------------------------------------------------------- */

typedef struct {
    lua_State *lua;
    const cake__reply_t *reply;
    size_t before; /* The reply starts at this offset of its buffer. */
} encoder_t;

static void reply_value(const encoder_t *to, int depth);

/* Pushes a field of the table on the stack. Returns false if the table has no field of this name and type. */
static bool get_field(lua_State *lua, const char *name, int type)
{
    lua_pushstring(lua, name);
    lua_rawget(lua, -2);
    if (lua_type(lua, -1) == type)
        return true;
    lua_pop(lua, 1);
    return false;
}

static void reply_array(const encoder_t *to, int depth)
{
    lua_State *lua = to->lua;
    const cake__reply_t *reply = to->reply;
    int count = 0;
    for (bool exists = true; exists; count += exists) {
        lua_rawgeti(lua, -1, count + 1);
        exists = !lua_isnil(lua, -1);
        lua_pop(lua, 1);
    }
    cake__reply_array(reply, (size_t)count);
    for (int i = 1; i <= count; i++) {
        lua_rawgeti(lua, -1, i);
        reply_value(to, depth + 1);
    }
}

/* Replies with the map or set on the stack. */
static void reply_members(const encoder_t *to, int depth, bool is_map)
{
    lua_State *lua = to->lua;
    const cake__reply_t *reply = to->reply;
    size_t count = 0;
    for (lua_pushnil(lua); lua_next(lua, -2) != 0; lua_pop(lua, 1))
        count++;
    if (is_map)
        cake__reply_map(reply, count);
    else
        cake__reply_set(reply, count);
    for (lua_pushnil(lua); lua_next(lua, -2) != 0;) {
        lua_pushvalue(lua, -2);
        reply_value(to, depth + 1);
        if (is_map)
            reply_value(to, depth + 1);
        else
            lua_pop(lua, 1);
    }
}

/* Replies with the string on the stack as a line of this type. Line breaks become spaces. */
static void reply_line(const encoder_t *to, char kind)
{
    const char *text = lua_tostring(to->lua, -1);
    cake__buf_t *out = to->reply->out;
    size_t len = strlen(text);
    if (kind == '$') {
        cake__reply_text(to->reply, text);
    } else {
        cake__put_u8(out, (uint8_t)kind);
        cake__put_bytes(out, text, len);
        cake__put_bytes(out, "\r\n", 2);
    }
    for (size_t i = out->len - 2 - len; out->err == 0 && i < out->len - 2; i++)
        out->data[i] = out->data[i] == '\r' || out->data[i] == '\n' ? ' ' : out->data[i];
}

/* The table {format = ..., string = ...} is on the stack. */
static void reply_verbatim(const encoder_t *to)
{
    char head[40];
    size_t len = 0;
    const char *format = "txt", *text = "";
    if (get_field(to->lua, "format", LUA_TSTRING)) {
        format = lua_tostring(to->lua, -1); /* The table keeps the strings alive. */
        lua_pop(to->lua, 1);
    }
    if (get_field(to->lua, "string", LUA_TSTRING)) {
        text = lua_tolstring(to->lua, -1, &len);
        lua_pop(to->lua, 1);
    }
    if (to->reply->version < 3) {
        cake__reply_bulk(to->reply, cake__slice(text, len));
        return;
    }
    cake__put_bytes(to->reply->out, head, (size_t)snprintf(head, sizeof head, "=%zu\r\n%-3.3s:", len + 4, format));
    cake__put_bytes(to->reply->out, text, len);
    cake__put_bytes(to->reply->out, "\r\n", 2);
}

int64_t cake__script_integer(double number)
{
    return number >= -0x1p63 && number < 0x1p63 ? (int64_t)number : INT64_MIN;
}

static void reply_table(const encoder_t *to, int depth)
{
    lua_State *lua = to->lua;
    const cake__reply_t *reply = to->reply;
    if (get_field(lua, "err", LUA_TSTRING)) {
        const char *text = lua_tostring(lua, -1);
        cake__reply_error(reply, "%s", text + (*text == '-'));
    } else if (get_field(lua, "ok", LUA_TSTRING)) {
        reply_line(to, '+');
    } else if (get_field(lua, "big_number", LUA_TSTRING)) {
        reply_line(to, reply->version < 3 ? '$' : '(');
    } else if (get_field(lua, "verbatim_string", LUA_TTABLE)) {
        reply_verbatim(to);
    } else if (get_field(lua, "double", LUA_TNUMBER)) {
        cake__reply_double(reply, lua_tonumber(lua, -1));
    } else if (get_field(lua, "map", LUA_TTABLE)) {
        reply_members(to, depth, true);
    } else if (get_field(lua, "set", LUA_TTABLE)) {
        reply_members(to, depth, false);
    } else {
        reply_array(to, depth);
        return;
    }
    lua_pop(lua, 1);
}

static void reply_value(const encoder_t *to, int depth)
{
    lua_State *lua = to->lua;
    const cake__reply_t *reply = to->reply;
    size_t len;
    const char *text;
    luaL_checkstack(lua, 5, "reached lua stack limit");
    cake__script_spend(lua, 24); /* A table that occurs twice is also written twice. */
    if (reply->out->len - to->before > CAKE__SCRIPT_BYTES)
        cake__script_abort(lua, "the script's reply exceeds the limit of 64 MiB; nothing was written");
    switch (depth > DEPTH_MAX ? LUA_TNONE : lua_type(lua, -1)) {
    case LUA_TSTRING:
        text = lua_tolstring(lua, -1, &len);
        cake__reply_bulk(reply, cake__slice(text, len));
        break;
    case LUA_TNUMBER:
        cake__reply_integer(reply, cake__script_integer(lua_tonumber(lua, -1)));
        break;
    case LUA_TBOOLEAN:
        if (cake__scripts_in(lua)->version == 3 && reply->version == 3)
            cake__put_bytes(reply->out, lua_toboolean(lua, -1) ? "#t\r\n" : "#f\r\n", 4);
        else if (cake__scripts_in(lua)->version == 3 || lua_toboolean(lua, -1))
            cake__reply_integer(reply, lua_toboolean(lua, -1));
        else
            cake__reply_null(reply);
        break;
    case LUA_TTABLE:
        reply_table(to, depth);
        break;
    case LUA_TNONE:
        cake__reply_error(reply, "ERR reached lua stack limit");
        break;
    default:
        cake__reply_null(reply);
    }
    lua_pop(lua, 1);
}

void cake__script_reply(lua_State *lua)
{
    const cake__reply_t *reply = &cake__scripts_in(lua)->call->reply;
    reply_value(&(encoder_t){lua, reply, reply->out->len}, 0);
}
