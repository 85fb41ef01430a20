/* Answers and Lua's values:
 *
 *      a number           an integer; of a number, what is before the point
 *      text               a string
 *      nothing            false; from Lua also nil
 *      OK                 {ok = "OK"}
 *      an error           {err = "ERR ..."}
 *      a list             a table with 1, 2, ...; to clients up to the first nil
 *
 * After redis.setresp(3) also booleans, {double = 1.5}, {map = {...}} and {set = {...}}; to clients also
 * {big_number = "1"} and {verbatim_string = {format = "txt", string = "..."}}. */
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
        cake__script_push(lua, at);
        if (kind == '%')
            cake__script_push(lua, at);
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

void cake__script_push(lua_State *lua, const uint8_t **at)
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
    } else if (*line == '-') { /* $-1, *-1 */
        lua_pushboolean(lua, 0);
    } else if (kind == '$') {
        len = strtoul(line, NULL, 10);
        lua_pushlstring(lua, (const char *)*at, len);
        *at += len + 2;
    } else if (kind == '=') { /* behind "txt:" */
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
        cake__script_end(lua, CAKE__SCRIPT_NO_MEMORY);
    lua_pushlstring(lua, out->len == 0 ? "" : (const char *)out->data, out->len);
}

static void push_list(lua_State *lua, const cake_slice_t *words, size_t count)
{
    lua_createtable(lua, (int)count, 0);
    for (size_t i = 0; i < count; i++) {
        lua_pushlstring(lua, words[i].data, words[i].len);
        lua_rawseti(lua, -2, (int)i + 1);
    }
}

bool cake__script_push_words(lua_State *lua)
{
    cake__resp_call_t *call = cake__scripts_in(lua)->call;
    int64_t keys;
    if (!cake__word_integer(call, call->words[2], &keys))
        return false;
    if (keys < 0 || (uint64_t)keys > call->count - 3) {
        cake__reply_error(&call->reply, keys < 0 ? "ERR Number of keys can't be negative"
                                                 : "ERR Number of keys can't be greater than number of args");
        return false;
    }
    push_list(lua, call->words + 3, (size_t)keys);
    push_list(lua, call->words + 3 + keys, call->count - 3 - (size_t)keys);
    return true;
}

/* ---- to clients ---------------------------------------------------------------------------------------------------*/

typedef struct {
    lua_State *lua;
    const cake__reply_t *reply;
    size_t before; /* of reply->out */
} answering_t;

static void answer(const answering_t *to, int depth);

/* A member of the table on the stack. False: it has none of this name and type. */
static bool get_field(lua_State *lua, const char *name, int type)
{
    lua_pushstring(lua, name);
    lua_rawget(lua, -2);
    if (lua_type(lua, -1) == type)
        return true;
    lua_pop(lua, 1);
    return false;
}

static void answer_list(const answering_t *to, int depth)
{
    lua_State *lua = to->lua;
    const cake__reply_t *reply = to->reply;
    int count = 0;
    for (bool is_there = true; is_there; count += is_there) {
        lua_rawgeti(lua, -1, count + 1);
        is_there = !lua_isnil(lua, -1);
        lua_pop(lua, 1);
    }
    cake__reply_array(reply, (size_t)count);
    for (int i = 1; i <= count; i++) {
        lua_rawgeti(lua, -1, i);
        answer(to, depth + 1);
    }
}

/* A map or set, which is on the stack. */
static void answer_members(const answering_t *to, int depth, bool is_map)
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
        answer(to, depth + 1);
        if (is_map)
            answer(to, depth + 1);
        else
            lua_pop(lua, 1);
    }
}

/* The string on the stack as a line of this kind. What would end it is a space. */
static void answer_line(const answering_t *to, char kind)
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

/* {format = ..., string = ...} is on the stack. */
static void answer_verbatim(const answering_t *to)
{
    char head[40];
    size_t len = 0;
    const char *format = "txt", *text = "";
    if (get_field(to->lua, "format", LUA_TSTRING)) {
        format = lua_tostring(to->lua, -1); /* the table keeps these */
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

static void answer_table(const answering_t *to, int depth)
{
    lua_State *lua = to->lua;
    const cake__reply_t *reply = to->reply;
    if (get_field(lua, "err", LUA_TSTRING)) {
        const char *text = lua_tostring(lua, -1);
        cake__reply_error(reply, "%s", text + (*text == '-'));
    } else if (get_field(lua, "ok", LUA_TSTRING)) {
        answer_line(to, '+');
    } else if (get_field(lua, "big_number", LUA_TSTRING)) {
        answer_line(to, reply->version < 3 ? '$' : '(');
    } else if (get_field(lua, "verbatim_string", LUA_TTABLE)) {
        answer_verbatim(to);
    } else if (get_field(lua, "double", LUA_TNUMBER)) {
        cake__reply_double(reply, lua_tonumber(lua, -1));
    } else if (get_field(lua, "map", LUA_TTABLE)) {
        answer_members(to, depth, true);
    } else if (get_field(lua, "set", LUA_TTABLE)) {
        answer_members(to, depth, false);
    } else {
        answer_list(to, depth);
        return;
    }
    lua_pop(lua, 1);
}

static void answer(const answering_t *to, int depth)
{
    lua_State *lua = to->lua;
    const cake__reply_t *reply = to->reply;
    size_t len;
    const char *text;
    luaL_checkstack(lua, 5, "reached lua stack limit");
    cake__script_spend(lua, 24); /* a table that is in another twice is answered twice */
    if (reply->out->len - to->before > CAKE__SCRIPT_BYTES)
        cake__script_end(lua, "the script's reply exceeds the limit of 64 MiB; nothing was written");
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
        answer_table(to, depth);
        break;
    case LUA_TNONE:
        cake__reply_error(reply, "ERR reached lua stack limit");
        break;
    default:
        cake__reply_null(reply);
    }
    lua_pop(lua, 1);
}

void cake__script_answer(lua_State *lua)
{
    const cake__reply_t *reply = &cake__scripts_in(lua)->call->reply;
    answer(&(answering_t){lua, reply, reply->out->len}, 0);
}
