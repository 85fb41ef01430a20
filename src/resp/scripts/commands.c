#include <lauxlib.h>

#include "resp/commands/table.h"
#include "resp/scripts/script.h"
#include "resp/scripts/stored.h"

enum { FUNCTION = 1, FLAGS, TEXT }; /* of a known script; FLAGS: nil without a heading */

/* ---- headings -----------------------------------------------------------------------------------------------------*/

const char *const cake__script_flags[] = {
    "no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys", NULL};

unsigned cake__script_flag(cake_slice_t name)
{
    for (unsigned i = 0; cake__script_flags[i] != NULL; i++) {
        if (cake__word_is(name, cake__script_flags[i]))
            return 1u << i;
    }
    return 0;
}

bool cake__script_take_flags(lua_State *lua, unsigned flags)
{
    cake__scripts_t *scripts = cake__scripts_in(lua);
    if (scripts->only_reads && (flags & CAKE__SCRIPT_NO_WRITES) == 0) {
        cake__reply_error(&scripts->call->reply, "ERR Can not execute a script with write flag using *_ro command.");
        return false;
    }
    scripts->only_reads = (flags & CAKE__SCRIPT_NO_WRITES) != 0;
    cake__direct_t *direct = scripts->call->txn->direct;
    if (direct == NULL || scripts->only_reads)
        return true;
    direct->is_full &= (flags & CAKE__SCRIPT_ALLOW_OOM) == 0;
    return !direct->is_full || cake__answer_error(scripts->call, CAKE__OVER_MAXMEMORY);
}

cake_slice_t cake__script_cut(cake_slice_t *text, char separator)
{
    const char *from = text->data, *end = text->len == 0 ? NULL : memchr(from, separator, text->len);
    cake_slice_t before = cake__slice(from, end == NULL ? text->len : (size_t)(end - from));
    *text = end == NULL ? cake__slice("", 0) : cake__slice(end + 1, text->len - before.len - 1);
    return before;
}

bool cake__script_option(cake_slice_t *word, const char *prefix)
{
    size_t len = strlen(prefix);
    if (word->len < len || !cake__word_is(cake__slice(word->data, len), prefix))
        return false;
    *word = cake__slice((const char *)word->data + len, word->len - len);
    return true;
}

bool cake__script_heading(cake_slice_t *text, cake_slice_t *heading)
{
    if (!cake__script_option(text, "#!"))
        return false;
    cake_slice_t rest = *text;
    *heading = cake__script_cut(&rest, '\n');
    *text = cake__slice((const char *)text->data + heading->len, text->len - heading->len);
    *heading = cake__script_cut(heading, '\r');
    return true;
}

static bool refuse_word(const cake__reply_t *reply, const char *problem, cake_slice_t word)
{
    cake__reply_error(reply, "ERR %s: %.*s", problem, (int)cake__min_u64(word.len, 128), (const char *)word.data);
    return false;
}

/* "lua flags=no-writes,allow-oom". False: answered. */
static bool read_flags(const cake__reply_t *reply, cake_slice_t heading, unsigned *flags)
{
    cake_slice_t word = cake__script_cut(&heading, ' ');
    if (!cake__word_is(word, "lua"))
        return refuse_word(reply, "Unexpected engine in script shebang", word);
    while (heading.len > 0) {
        word = cake__script_cut(&heading, ' ');
        if (word.len > 0 && !cake__script_option(&word, "flags="))
            return refuse_word(reply, "Unknown lua shebang option", word);
        while (word.len > 0) {
            cake_slice_t name = cake__script_cut(&word, ',');
            if (cake__script_flag(name) == 0)
                return refuse_word(reply, "Unexpected flag in script shebang", name);
            *flags |= cake__script_flag(name);
        }
    }
    return true;
}

/* ---- known scripts: these note the digest, and push it and what is known of the script ----------------------------*/

static bool learn(lua_State *lua, cake_slice_t text);

static bool find_by_digest(lua_State *lua, cake_slice_t digest)
{
    const cake__resp_call_t *call = cake__scripts_in(lua)->call;
    cake_slice_t stored;
    char *sha = cake__scripts_in(lua)->name;
    size_t len = digest.len == CAKE__SHA_TEXT - 1 ? digest.len : 0;
    for (size_t i = 0; i < len; i++) {
        char letter = ((const char *)digest.data)[i];
        sha[i] = (char)(letter >= 'A' && letter <= 'F' ? letter | 32 : letter);
    }
    sha[len] = '\0';
    lua_pushlstring(lua, sha, len);
    if (!call->is_consistent)
        return cake__script_recall(lua) && lua_istable(lua, -1);
    return cake__stored_script_find(call->txn, sha, &stored) && (cake__script_recall(lua) || learn(lua, stored));
}

/* False: answered. */
static bool expect_digest(lua_State *lua, cake_slice_t digest)
{
    if (find_by_digest(lua, digest))
        return true;
    cake__reply_error(&cake__scripts_in(lua)->call->reply, "NOSCRIPT No matching script. Please use EVAL.");
    return false;
}

/* False: answered. */
static bool learn(lua_State *lua, cake_slice_t text)
{
    cake__scripts_t *scripts = cake__scripts_in(lua);
    cake_slice_t body = text, heading;
    unsigned flags = 0;
    cake__script_digest(text, scripts->name);
    lua_pushstring(lua, scripts->name);
    if (cake__script_recall(lua))
        return true;
    lua_createtable(lua, TEXT, 0);
    if (cake__script_heading(&body, &heading)) {
        if (!read_flags(&scripts->call->reply, heading, &flags))
            return false;
        lua_pushinteger(lua, flags);
        lua_rawseti(lua, -2, FLAGS);
    }
    if (!cake__script_compile(lua, body, "@user_script")) {
        cake__reply_error(&scripts->call->reply, "ERR Error compiling script (new function): %s",
                          lua_tostring(lua, -1));
        return false;
    }
    lua_rawseti(lua, -2, FUNCTION);
    lua_pushlstring(lua, text.data, text.len);
    lua_rawseti(lua, -2, TEXT);
    cake__script_remember(lua);
    return true;
}

/* False: answered. */
static bool learn_and_store(lua_State *lua, cake_slice_t text)
{
    const cake__scripts_t *scripts = cake__scripts_in(lua);
    if (!learn(lua, text))
        return false;
    if (scripts->call->is_consistent)
        cake__stored_script_cache(scripts->call->txn, scripts->name, text);
    return true;
}

/* ---- EVAL ---------------------------------------------------------------------------------------------------------*/

static int evaluate(lua_State *lua)
{
    cake__scripts_t *scripts = cake__scripts_in(lua);
    cake_slice_t command = scripts->call->words[0], script = scripts->call->words[1];
    bool is_digest = cake__script_option(&command, "evalsha");
    scripts->only_reads = cake__word_is(command, is_digest ? "_ro" : "eval_ro");
    lua_getfield(lua, LUA_REGISTRYINDEX, CAKE__SCRIPT_GLOBALS);
    if (!cake__script_push_words(lua))
        return 0;
    lua_setfield(lua, 1, "ARGV");
    lua_setfield(lua, 1, "KEYS");
    if (!(is_digest ? expect_digest(lua, script) : learn_and_store(lua, script)))
        return 0;
    lua_rawgeti(lua, -1, FLAGS);
    if (!lua_isnil(lua, -1) && !cake__script_take_flags(lua, (unsigned)lua_tointeger(lua, -1)))
        return 0;
    lua_rawgeti(lua, -2, FUNCTION);
    (void)cake__script_run(lua, 0);
    cake__script_answer(lua);
    return 0;
}

static void run_eval(cake__resp_call_t *call)
{
    cake__script_enter(call, evaluate, NULL);
}

/* ---- SCRIPT -------------------------------------------------------------------------------------------------------*/

bool cake__script_is_flush(cake__resp_call_t *call, const char *command)
{
    if (call->count == 2 ||
        (call->count == 3 && (cake__word_is(call->words[2], "async") || cake__word_is(call->words[2], "sync"))))
        return true;
    cake__reply_error(&call->reply, "ERR %s FLUSH only supports SYNC|ASYNC option", command);
    return false;
}

void cake__script_unknown(cake__resp_call_t *call, const char *command)
{
    const cake_slice_t what = call->words[1];
    if (cake__word_is(what, "kill") && call->count == 2) /* no command runs while one does */
        cake__reply_error(&call->reply, "NOTBUSY No scripts in execution right now.");
    else
        cake__reply_error(&call->reply, "ERR unknown subcommand or wrong number of arguments for '%.*s'. Try %s HELP.",
                          (int)cake__min_u64(what.len, 128), (const char *)what.data, command);
}

void cake__script_help(cake__resp_call_t *call, const char *lines)
{
    size_t count = 1;
    for (const char *at = lines; *at != '\0'; at++)
        count += *at == '\n';
    cake__reply_array(&call->reply, count);
    for (cake_slice_t left = cake__slice_str(lines); left.len > 0;)
        cake__reply_bulk(&call->reply, cake__script_cut(&left, '\n'));
}

static void tell_known(lua_State *lua, const cake__resp_call_t *call)
{
    cake__reply_array(&call->reply, call->count - 2);
    for (size_t i = 2; i < call->count; i++) {
        cake__reply_integer(&call->reply, find_by_digest(lua, call->words[i]));
        lua_settop(lua, 0);
    }
}

static int manage(lua_State *lua)
{
    cake__scripts_t *scripts = cake__scripts_in(lua);
    cake__resp_call_t *call = scripts->call;
    const cake_slice_t what = call->words[1];
    if (cake__word_is(what, "load") && call->count == 3) {
        if (!learn(lua, call->words[2]))
            return 0;
        if (call->is_consistent ? cake__stored_script_load(call->txn, scripts->name, call->words[2])
                                : cake__script_pin(lua))
            cake__reply_text(&call->reply, scripts->name);
        else if (call->is_consistent)
            cake__reply_error(&call->reply, CAKE__OVER_MAXMEMORY);
        else
            cake__reply_error(&call->reply,
                              "OOM the loaded scripts use more than 64 MiB: remove them with SCRIPT FLUSH");
    } else if (cake__word_is(what, "exists") && call->count > 2) {
        tell_known(lua, call);
    } else if (cake__word_is(what, "show") && call->count == 3) {
        if (!expect_digest(lua, call->words[2]))
            return 0;
        lua_rawgeti(lua, -1, TEXT);
        cake__script_answer(lua);
    } else if (cake__word_is(what, "flush")) {
        if (!cake__script_is_flush(call, "SCRIPT"))
            return 0;
        if (call->is_consistent)
            cake__stored_scripts_flush(call->txn);
        cake__script_forget_all(lua);
        scripts->has_garbage = true;
        cake__reply_status(&call->reply, "OK");
    } else if (cake__word_is(what, "help") && call->count == 2) {
        cake__script_help(call, "SCRIPT <subcommand> [<arg> ...]. Subcommands are:\nLOAD <script>\n"
                                "EXISTS <sha1> [<sha1> ...]\nSHOW <sha1>\nFLUSH [ASYNC|SYNC]\nKILL");
    } else {
        cake__script_unknown(call, "SCRIPT");
    }
    return 0;
}

static void run_script(cake__resp_call_t *call)
{
    cake__script_enter(call, manage, NULL);
}

const cake__command_t cake__script_commands[] = {
    {"eval", run_eval, -3, CAKE__COMMAND_NO_SCRIPT | CAKE__COMMAND_COUNTED, 2, 2, 1},
    {"eval_ro", run_eval, -3, CAKE__COMMAND_NO_SCRIPT | CAKE__COMMAND_COUNTED, 2, 2, 1},
    {"evalsha", run_eval, -3, CAKE__COMMAND_NO_SCRIPT | CAKE__COMMAND_COUNTED, 2, 2, 1},
    {"evalsha_ro", run_eval, -3, CAKE__COMMAND_NO_SCRIPT | CAKE__COMMAND_COUNTED, 2, 2, 1},
    {"fcall", cake__command_fcall, -3, CAKE__COMMAND_NO_SCRIPT | CAKE__COMMAND_COUNTED, 2, 2, 1},
    {"fcall_ro", cake__command_fcall, -3, CAKE__COMMAND_NO_SCRIPT | CAKE__COMMAND_COUNTED, 2, 2, 1},
    {"function", cake__command_function, -2, CAKE__COMMAND_NO_SCRIPT, 0, 0, 0},
    {"script", run_script, -2, CAKE__COMMAND_NO_SCRIPT, 0, 0, 0},
    {NULL},
};
