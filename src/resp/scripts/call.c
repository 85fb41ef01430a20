#include <stdio.h>

#include <lauxlib.h>
#include <openssl/evp.h>

#include "resp/commands/table.h"
#include "resp/server.h"
#include "resp/scripts/script.h"
#include "resp/server.h"

#define WRITES_MAX 65536u /* documents of a script */
#define WRITE_MAX  (48u << 20)

static cake__scripts_t *scripts_of(lua_State *lua)
{
    return lua_touserdata(lua, lua_upvalueindex(1));
}

/* The words of a command, in memory that Lua frees. */
static cake_slice_t *take_words(lua_State *lua, int count)
{
    cake_slice_t *words = lua_newuserdata(lua, (size_t)count * sizeof *words);
    for (int i = 0; i < count; i++) {
        char text[40];
        if (lua_type(lua, i + 1) == LUA_TNUMBER) {
            snprintf(text, sizeof text, "%.17g", lua_tonumber(lua, i + 1));
            lua_pushstring(lua, text);
            lua_replace(lua, i + 1);
        } else if (lua_type(lua, i + 1) != LUA_TSTRING) {
            return NULL;
        }
        words[i].data = lua_tolstring(lua, i + 1, &words[i].len);
    }
    return words;
}

/* NULL: it may run. */
static const char *refusal_of(const cake__scripts_t *scripts, const cake__resp_call_t *call,
                              const cake__command_t *command)
{
    if (command == NULL)
        return "ERR Unknown command called from script";
    if (command->words > 0 ? call->count != (size_t)command->words : call->count < (size_t)-command->words)
        return "ERR Wrong number of args calling command from script";
    if ((command->flags & (CAKE__COMMAND_STATE | CAKE__COMMAND_DROPS | CAKE__COMMAND_NO_SCRIPT)) != 0)
        return "ERR This command is not allowed from script";
    if (scripts->only_reads && (command->flags & CAKE__COMMAND_WRITES) != 0)
        return "ERR Write commands are not allowed from read-only scripts.";
    return NULL;
}

/* Leaves its answer in scripts->out. False: this is no way to call it. */
static bool run(cake__scripts_t *scripts, const cake_slice_t *words, size_t count)
{
    cake__resp_call_t call = *scripts->call;
    cake__plan_t *plan = call.plan;
    const cake__command_t *command = cake__command_find(&scripts->call->client->server->table, words[0]);
    call.words = words;
    call.count = count;
    call.reply = (cake__reply_t){.out = &scripts->out, .version = scripts->version};
    cake__buf_clear(&scripts->out);
    scripts->steps += CAKE__SCRIPT_CALL;
    const char *refusal = refusal_of(scripts, &call, command);
    if (refusal != NULL) {
        cake__reply_error(&call.reply, "%s", refusal);
        return true;
    }
    if ((command->flags & CAKE__COMMAND_WRITES) != 0 && !cake__may_exclude(&call))
        return true;
    command->run(&call);
    cake__plan_release(plan);
    if (call.client->wants_to_wait) { /* a script waits for nothing */
        call.client->wants_to_wait = false;
        cake__buf_clear(&scripts->out);
        cake__reply_null(&call.reply);
    }
    if (plan->count > WRITES_MAX || plan->bytes > WRITE_MAX)
        scripts->problem = "the script writes too much, and has written nothing";
    else if (plan->err != 0 || scripts->out.err != 0)
        scripts->problem = "a command has failed";
    return scripts->problem == NULL;
}

static int call_command(lua_State *lua, bool raises)
{
    cake__scripts_t *scripts = scripts_of(lua);
    int count = lua_gettop(lua);
    const cake_slice_t *words = count == 0 ? NULL : take_words(lua, count);
    const uint8_t *at;
    if (count == 0) {
        cake__script_push_error(lua, "ERR Please specify at least one argument for this redis.call() call");
    } else if (words == NULL) {
        cake__script_push_error(lua, "ERR Lua redis lib command arguments must be strings or integers");
    } else if (!run(scripts, words, (size_t)count)) {
        return luaL_error(lua, "%s", scripts->problem);
    } else {
        cake__put_u8(&scripts->out, 0); /* lines are looked through as text */
        if (scripts->out.err != 0)
            return luaL_error(lua, "not enough memory");
        lua_settop(lua, 0); /* as many as there is room for */
        at = scripts->out.data;
        cake__script_push(lua, &at);
    }
    if (!raises || lua_type(lua, -1) != LUA_TTABLE)
        return 1;
    lua_getfield(lua, -1, "err");
    bool is_error = lua_isstring(lua, -1);
    lua_pop(lua, 1);
    return is_error ? lua_error(lua) : 1;
}

static int call_raising(lua_State *lua)
{
    return call_command(lua, true);
}

static int call_telling(lua_State *lua)
{
    return call_command(lua, false);
}

/* ---- the rest of `redis` ------------------------------------------------------------------------------------------*/

static const char *only_text(lua_State *lua)
{
    if (lua_gettop(lua) != 1 || lua_type(lua, 1) != LUA_TSTRING)
        luaL_error(lua, "wrong number or type of arguments");
    return lua_tostring(lua, 1);
}

/* As Redis has it: an error without a code gets ERR. */
static int make_error(lua_State *lua)
{
    const char *text = only_text(lua);
    if (*text == '-')
        cake__script_push_error(lua, text + 1);
    else
        cake__script_push_error(lua, lua_pushfstring(lua, "ERR %s", text));
    return 1;
}

static int make_status(lua_State *lua)
{
    (void)only_text(lua);
    lua_createtable(lua, 0, 1);
    lua_insert(lua, 1);
    lua_setfield(lua, 1, "ok");
    return 1;
}

void cake__script_digest(cake_slice_t text, char sha[CAKE__SHA_TEXT])
{
    uint8_t digest[EVP_MAX_MD_SIZE] = {0};
    (void)EVP_Digest(text.data, text.len, digest, NULL, EVP_sha1(), NULL);
    for (size_t i = 0; i < 20; i++)
        snprintf(sha + 2 * i, 3, "%02x", digest[i]);
}

static int digest(lua_State *lua)
{
    char sha[CAKE__SHA_TEXT];
    size_t len;
    if (lua_gettop(lua) != 1)
        return luaL_error(lua, "wrong number of arguments");
    const char *text = luaL_checklstring(lua, 1, &len);
    cake__script_digest(cake__slice(text, len), sha);
    lua_pushstring(lua, sha);
    return 1;
}

static int set_version(lua_State *lua)
{
    double version = lua_gettop(lua) == 1 ? luaL_checknumber(lua, 1) : 0;
    if (version != 2 && version != 3)
        return luaL_error(lua, "RESP version must be 2 or 3.");
    scripts_of(lua)->version = (unsigned)version;
    return 0;
}

static int do_nothing(lua_State *lua)
{
    lua_pushboolean(lua, 1);
    return 1;
}

static int say_no(lua_State *lua)
{
    lua_pushboolean(lua, 0);
    return 1;
}

void cake__script_make_calls(lua_State *lua, cake__scripts_t *scripts)
{
    static const luaL_Reg functions[] = {{"call", call_raising},
                                         {"pcall", call_telling},
                                         {"error_reply", make_error},
                                         {"status_reply", make_status},
                                         {"sha1hex", digest},
                                         {"setresp", set_version},
                                         {"log", do_nothing}, /* a node's log is not for its clients */
                                         {"replicate_commands", do_nothing},
                                         {"set_repl", do_nothing},
                                         {"breakpoint", say_no}};
    static const char *const numbers[] = {"LOG_DEBUG", "LOG_VERBOSE", "LOG_NOTICE", "LOG_WARNING"};
    static const char *const copies[] = {"REPL_NONE", "REPL_AOF", "REPL_SLAVE", "REPL_ALL"};
    lua_newtable(lua);
    for (size_t i = 0; i < CAKE_COUNT_OF(functions); i++) {
        lua_pushlightuserdata(lua, scripts);
        lua_pushcclosure(lua, functions[i].func, 1);
        lua_setfield(lua, -2, functions[i].name);
    }
    for (int i = 0; i < 4; i++) {
        lua_pushinteger(lua, i);
        lua_setfield(lua, -2, numbers[i]);
        lua_pushinteger(lua, i);
        lua_setfield(lua, -2, copies[i]);
    }
    lua_pushinteger(lua, 2);
    lua_setfield(lua, -2, "REPL_REPLICA");
    lua_pushliteral(lua, CAKE__REDIS_VERSION);
    lua_setfield(lua, -2, "REDIS_VERSION");
    lua_pushinteger(lua, 0x00070204);
    lua_setfield(lua, -2, "REDIS_VERSION_NUM");
    cake__script_protect(lua);
}
