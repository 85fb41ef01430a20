#include <stdio.h>

#include <lauxlib.h>

#include "resp/commands/table.h"
#include "resp/scripts/script.h"
#include "resp/server.h"

#define GARBAGE_MAX (8u << 20) /* that stays from one script to the next */

typedef struct {
    cake__scripts_t *scripts;
    cake__resp_call_t *call;
    const cake_slice_t *text; /* NULL: it is known by its digest */
    size_t keys;              /* from word 3 on; arguments behind them */
} job_t;

/* ---- known scripts ------------------------------------------------------------------------------------------------*/

/* What a first line like "#!lua flags=no-writes" says. False: it is not understood. The line itself is left empty. */
static bool take_heading(cake_slice_t *text, bool *only_reads)
{
    const char *line = text->data, *end = text->len == 0 ? NULL : memchr(line, '\n', text->len);
    if (text->len < 2 || line[0] != '#' || line[1] != '!')
        return true;
    size_t len = end == NULL ? text->len : (size_t)(end - line);
    *only_reads = len > 9 && memmem(line, len, "no-writes", 9) != NULL;
    *text = cake__slice(line + len, text->len - len);
    return len >= 5 && memcmp(line, "#!lua", 5) == 0 && (len == 5 || line[5] == ' ');
}

/* Leaves {function, only_reads} on the stack, and notes it. False: answered. */
static bool compile(lua_State *lua, const job_t *job)
{
    cake__scripts_t *scripts = job->scripts;
    cake_slice_t text = *job->text;
    bool only_reads = false;
    if (!take_heading(&text, &only_reads)) {
        cake__reply_error(&job->call->reply, "ERR Unexpected engine in script shebang");
        return false;
    }
    bool is_text = text.len == 0 || *(const char *)text.data != LUA_SIGNATURE[0];
    if (!is_text || luaL_loadbuffer(lua, text.data, text.len, "@user_script") != 0) {
        cake__reply_error(&job->call->reply, "ERR Error compiling script (new function): %s",
                          is_text ? lua_tostring(lua, -1) : "this is no text");
        return false;
    }
    lua_createtable(lua, 2, 0);
    lua_insert(lua, -2);
    lua_rawseti(lua, -2, 1);
    lua_pushboolean(lua, only_reads);
    lua_rawseti(lua, -2, 2);
    if (scripts->count == CAKE__SCRIPTS_MAX) {
        lua_newtable(lua);
        lua_setfield(lua, LUA_REGISTRYINDEX, CAKE__SCRIPT_KNOWN);
        scripts->count = 0;
    }
    lua_getfield(lua, LUA_REGISTRYINDEX, CAKE__SCRIPT_KNOWN);
    lua_pushvalue(lua, -2);
    lua_setfield(lua, -2, scripts->sha);
    lua_pop(lua, 1);
    scripts->count++;
    return true;
}

static bool is_known(lua_State *lua, const char *sha)
{
    lua_getfield(lua, LUA_REGISTRYINDEX, CAKE__SCRIPT_KNOWN);
    lua_getfield(lua, -1, sha);
    lua_remove(lua, -2);
    if (!lua_isnil(lua, -1))
        return true;
    lua_pop(lua, 1);
    return false;
}

/* ---- running ------------------------------------------------------------------------------------------------------*/

/* Any error becomes {err = ...} with the place where it was made. */
static int on_error(lua_State *lua)
{
    const cake__scripts_t *scripts = lua_touserdata(lua, lua_upvalueindex(1));
    lua_Debug debug;
    int line = 0;
    for (int level = 1; line <= 0 && lua_getstack(lua, level, &debug) != 0; level++) {
        (void)lua_getinfo(lua, "l", &debug);
        line = debug.currentline;
    }
    const char *text = lua_tostring(lua, 1);
    if (lua_type(lua, 1) == LUA_TTABLE) {
        lua_pushliteral(lua, "err");
        lua_rawget(lua, 1);
        text = lua_tostring(lua, -1);
    } else if (text != NULL) {
        text = lua_pushfstring(lua, "ERR %s", text);
    }
    cake__script_push_error(lua,
                            lua_pushfstring(lua, "%s script: %s, on @user_script:%d.",
                                            text == NULL ? "ERR the script has failed" : text, scripts->sha, line));
    return 1;
}

static void set_words(lua_State *lua, const char *name, const cake_slice_t *words, size_t count)
{
    lua_pushstring(lua, name);
    lua_createtable(lua, (int)count, 0);
    for (size_t i = 0; i < count; i++) {
        lua_pushlstring(lua, words[i].data, words[i].len);
        lua_rawseti(lua, -2, (int)i + 1);
    }
    lua_rawset(lua, -3);
}

static int run_script(lua_State *lua)
{
    const job_t *job = lua_touserdata(lua, 1);
    cake__scripts_t *scripts = job->scripts;
    const cake__resp_call_t *call = job->call;
    lua_pushlightuserdata(lua, scripts);
    lua_pushcclosure(lua, on_error, 1);
    if (!is_known(lua, scripts->sha)) {
        if (job->text == NULL) {
            cake__reply_error(&call->reply, "NOSCRIPT No matching script. Please use EVAL.");
            return 0;
        }
        if (!compile(lua, job))
            return 0;
    }
    lua_rawgeti(lua, -1, 2);
    scripts->only_reads |= lua_toboolean(lua, -1);
    lua_getfield(lua, LUA_REGISTRYINDEX, CAKE__SCRIPT_GLOBALS);
    set_words(lua, "KEYS", call->words + 3, job->keys);
    set_words(lua, "ARGV", call->words + 3 + job->keys, call->count - 3 - job->keys);
    lua_pop(lua, 2);
    lua_rawgeti(lua, -1, 1);
    if (lua_pcall(lua, 0, 1, 2) == LUA_ERRMEM) /* of others there is a table with `err`, to answer with */
        scripts->problem = "the script takes more than 64 MiB, and has written nothing";
    if (scripts->problem == NULL)
        cake__script_answer(lua, scripts, &call->reply);
    return 0;
}

/* Runs a function in the state for this call. */
static void enter(job_t *job, lua_CFunction function)
{
    cake__scripts_t *scripts = job->scripts;
    cake__resp_call_t *call = job->call;
    size_t answered = call->reply.out->len;
    scripts->call = call;
    scripts->version = 2;
    scripts->steps = 0;
    scripts->problem = NULL;
    scripts->until_ns = cake__deadline_ns(call->plan->store->env, CAKE__SCRIPT_MS);
    cake__random_init(&scripts->random, 0); /* as in Redis: each run draws the same */
    cake__script_watch(scripts->lua);
    int err = lua_cpcall(scripts->lua, function, job);
    if (err != 0) {
        call->reply.out->len = answered;
        cake__reply_error(&call->reply, "%s",
                          err == LUA_ERRMEM ? "OOM the script takes too much memory" : "ERR the script has failed");
        lua_settop(scripts->lua, 0);
    }
    if (scripts->bytes > GARBAGE_MAX)
        (void)lua_gc(scripts->lua, LUA_GCCOLLECT, 0);
    if (scripts->problem != NULL && call->plan->err == 0)
        cake__plan_refuse(call->plan, scripts->problem);
    scripts->call = NULL;
}

static void eval(cake__resp_call_t *call, bool is_digest, bool only_reads)
{
    int64_t keys;
    if (!cake__word_integer(call, call->words[2], &keys))
        return;
    if (keys < 0 || (uint64_t)keys > call->count - 3) {
        cake__reply_error(&call->reply, keys < 0 ? "ERR Number of keys can't be negative"
                                                 : "ERR Number of keys can't be greater than number of args");
        return;
    }
    job_t job = {cake__scripts_of(call), call, is_digest ? NULL : &call->words[1], (size_t)keys};
    if (job.scripts == NULL) {
        cake__reply_error(&call->reply, "OOM there is no memory for scripts");
        return;
    }
    char *sha = job.scripts->sha;
    const cake_slice_t name = call->words[1];
    if (!is_digest) {
        cake__script_digest(name, sha);
    } else {
        size_t len = name.len < CAKE__SHA_TEXT ? name.len : 0;
        for (size_t i = 0; i < len; i++)
            sha[i] = (char)(((const char *)name.data)[i] | 32);
        sha[len] = '\0';
    }
    job.scripts->only_reads = only_reads;
    enter(&job, run_script);
}

static void run_eval(cake__resp_call_t *call)
{
    eval(call, false, false);
}

static void run_evalsha(cake__resp_call_t *call)
{
    eval(call, true, false);
}

static void run_eval_ro(cake__resp_call_t *call)
{
    eval(call, false, true);
}

static void run_evalsha_ro(cake__resp_call_t *call)
{
    eval(call, true, true);
}

/* ---- SCRIPT -------------------------------------------------------------------------------------------------------*/

static int load(lua_State *lua)
{
    const job_t *job = lua_touserdata(lua, 1);
    if (is_known(lua, job->scripts->sha) || compile(lua, job))
        cake__reply_text(&job->call->reply, job->scripts->sha);
    return 0;
}

static int tell_known(lua_State *lua)
{
    const job_t *job = lua_touserdata(lua, 1);
    const cake__resp_call_t *call = job->call;
    cake__reply_array(&call->reply, call->count - 2);
    for (size_t i = 2; i < call->count; i++) {
        lua_getfield(lua, LUA_REGISTRYINDEX, CAKE__SCRIPT_KNOWN);
        lua_pushlstring(lua, call->words[i].data, call->words[i].len);
        lua_rawget(lua, -2);
        cake__reply_integer(&call->reply, !lua_isnil(lua, -1));
        lua_pop(lua, 2);
    }
    return 0;
}

static int forget(lua_State *lua)
{
    const job_t *job = lua_touserdata(lua, 1);
    lua_newtable(lua);
    lua_setfield(lua, LUA_REGISTRYINDEX, CAKE__SCRIPT_KNOWN);
    job->scripts->count = 0;
    cake__reply_status(&job->call->reply, "OK");
    return 0;
}

static void run_subcommand(cake__resp_call_t *call)
{
    const cake_slice_t what = call->words[1];
    job_t job = {cake__scripts_of(call), call, call->count > 2 ? &call->words[2] : NULL, 0};
    if (job.scripts == NULL) {
        cake__reply_error(&call->reply, "OOM there is no memory for scripts");
    } else if (cake__word_is(what, "load") && call->count == 3) {
        cake__script_digest(call->words[2], job.scripts->sha);
        enter(&job, load);
    } else if (cake__word_is(what, "exists") && call->count > 2) {
        enter(&job, tell_known);
    } else if (cake__word_is(what, "flush") &&
               (call->count == 2 || (call->count == 3 && (cake__word_is(call->words[2], "async") ||
                                                          cake__word_is(call->words[2], "sync"))))) {
        enter(&job, forget);
    } else if (cake__word_is(what, "flush")) {
        cake__reply_error(&call->reply, "ERR SCRIPT FLUSH only support SYNC|ASYNC option");
    } else if (cake__word_is(what, "kill") && call->count == 2) {
        cake__reply_error(&call->reply, "NOTBUSY No scripts in execution right now.");
    } else {
        cake__reply_error(&call->reply,
                          "ERR unknown subcommand or wrong number of arguments for '%.*s'. Try SCRIPT "
                          "HELP.",
                          (int)cake__min_u64(what.len, 128), (const char *)what.data);
    }
}

const cake__command_t cake__script_commands[] = {
    {"eval", run_eval, -3, CAKE__COMMAND_NO_SCRIPT, 0, 0, 0},
    {"eval_ro", run_eval_ro, -3, CAKE__COMMAND_NO_SCRIPT, 0, 0, 0},
    {"evalsha", run_evalsha, -3, CAKE__COMMAND_NO_SCRIPT, 0, 0, 0},
    {"evalsha_ro", run_evalsha_ro, -3, CAKE__COMMAND_NO_SCRIPT, 0, 0, 0},
    {"script", run_subcommand, -2, CAKE__COMMAND_NO_SCRIPT, 0, 0, 0},
    {NULL},
};
