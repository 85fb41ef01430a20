/* eval.c has EVAL, EVALSHA and SCRIPT, which know a script by its SHA-1 digest. */
#include <lauxlib.h>

#include "resp/commands/subcommand.h"
#include "resp/scripts/script.h"
#include "resp/scripts/stored.h"

/* A cached script is a table with these fields. FLAGS is nil without a shebang. */
enum { FUNCTION = 1, FLAGS, TEXT };

/* ---- Shebang lines ----------------------------------------------------------------------------------------------- */

const char *const cake__script_flags[] = {
    "no-writes", "allow-oom", "allow-stale", "no-cluster", "allow-cross-slot-keys", NULL};

unsigned cake__script_flag(cake_slice_t name)
{
    for (unsigned i = 0; cake__script_flags[i] != NULL; i++) {
        if (cake__arg_is(name, cake__script_flags[i]))
            return 1u << i;
    }
    return 0;
}

bool cake__script_apply_flags(lua_State *lua, unsigned flags)
{
    cake__scripts_t *scripts = cake__scripts_in(lua);
    if (scripts->is_read_only && (flags & CAKE__SCRIPT_NO_WRITES) == 0) {
        cake__reply_error(&scripts->call->reply, "ERR Can not execute a script with write flag using *_ro command.");
        return false;
    }
    scripts->is_read_only = (flags & CAKE__SCRIPT_NO_WRITES) != 0;
    cake__direct_t *direct = scripts->call->txn->direct;
    if (direct == NULL || scripts->is_read_only)
        return true;
    direct->is_full &= (flags & CAKE__SCRIPT_ALLOW_OOM) == 0;
    return !direct->is_full || cake__reject(scripts->call, CAKE__OVER_MAXMEMORY);
}

cake_slice_t cake__script_split(cake_slice_t *text, char separator)
{
    const char *from = text->data, *end = text->len == 0 ? NULL : memchr(from, separator, text->len);
    cake_slice_t before = cake__slice(from, end == NULL ? text->len : (size_t)(end - from));
    *text = end == NULL ? cake__slice("", 0) : cake__slice(end + 1, text->len - before.len - 1);
    return before;
}

bool cake__script_strip_prefix(cake_slice_t *word, const char *prefix)
{
    size_t len = strlen(prefix);
    if (word->len < len || !cake__arg_is(cake__slice(word->data, len), prefix))
        return false;
    *word = cake__slice((const char *)word->data + len, word->len - len);
    return true;
}

bool cake__script_shebang(cake_slice_t *text, cake_slice_t *shebang)
{
    if (!cake__script_strip_prefix(text, "#!"))
        return false;
    cake_slice_t rest = *text;
    *shebang = cake__script_split(&rest, '\n');
    *text = cake__slice((const char *)text->data + shebang->len, text->len - shebang->len);
    *shebang = cake__script_split(shebang, '\r');
    return true;
}

static bool refuse_word(const cake__reply_t *reply, const char *problem, cake_slice_t word)
{
    cake__reply_error(reply, "ERR %s: %.*s", problem, (int)cake__min_u64(word.len, 128), (const char *)word.data);
    return false;
}

/* Parses "lua flags=no-writes,allow-oom". Returns false after an error reply. */
static bool parse_flags(const cake__reply_t *reply, cake_slice_t shebang, unsigned *flags)
{
    cake_slice_t word = cake__script_split(&shebang, ' ');
    if (!cake__arg_is(word, "lua"))
        return refuse_word(reply, "Unexpected engine in script shebang", word);
    while (shebang.len > 0) {
        word = cake__script_split(&shebang, ' ');
        if (word.len > 0 && !cake__script_strip_prefix(&word, "flags="))
            return refuse_word(reply, "Unknown lua shebang option", word);
        while (word.len > 0) {
            cake_slice_t name = cake__script_split(&word, ',');
            if (cake__script_flag(name) == 0)
                return refuse_word(reply, "Unexpected flag in script shebang", name);
            *flags |= cake__script_flag(name);
        }
    }
    return true;
}

/* ---- The cache: each function notes the digest, and pushes the digest and the script's table --------------------- */

static bool compile_script(lua_State *lua, cake_slice_t text);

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
    if (!call->db.has_dataset)
        return cake__script_cache_find(lua) && lua_istable(lua, -1);
    return cake__stored_script_find(call->txn, sha, &stored) &&
           (cake__script_cache_find(lua) || compile_script(lua, stored));
}

/* Returns false after an error reply. */
static bool expect_digest(lua_State *lua, cake_slice_t digest)
{
    if (find_by_digest(lua, digest))
        return true;
    cake__reply_error(&cake__scripts_in(lua)->call->reply, "NOSCRIPT No matching script. Please use EVAL.");
    return false;
}

/* Compiles and caches a script. Returns false after an error reply. */
static bool compile_script(lua_State *lua, cake_slice_t text)
{
    cake__scripts_t *scripts = cake__scripts_in(lua);
    cake_slice_t body = text, shebang;
    unsigned flags = 0;
    cake__script_digest(text, scripts->name);
    lua_pushstring(lua, scripts->name);
    if (cake__script_cache_find(lua))
        return true;
    lua_createtable(lua, TEXT, 0);
    if (cake__script_shebang(&body, &shebang)) {
        if (!parse_flags(&scripts->call->reply, shebang, &flags))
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
    cake__script_cache_add(lua);
    return true;
}

/* Returns false after an error reply. */
static bool compile_and_store(lua_State *lua, cake_slice_t text)
{
    const cake__scripts_t *scripts = cake__scripts_in(lua);
    if (!compile_script(lua, text))
        return false;
    if (scripts->call->db.has_dataset)
        cake__stored_script_cache(scripts->call->txn, scripts->name, text);
    return true;
}

/* ---- EVAL -------------------------------------------------------------------------------------------------------- */

enum { BY_DIGEST = 1 }; /* EVALSHA has this variant. */

static int evaluate(lua_State *lua)
{
    cake__scripts_t *scripts = cake__scripts_in(lua);
    const cake_slice_t script = scripts->call->argv[1];
    const bool is_digest = scripts->call->command->variant == BY_DIGEST;
    scripts->is_read_only = !cake__has_flag(scripts->call, CMD_MAY_WRITE);
    lua_getfield(lua, LUA_REGISTRYINDEX, CAKE__SCRIPT_GLOBALS);
    if (!cake__script_push_args(lua))
        return 0;
    lua_setfield(lua, 1, "ARGV");
    lua_setfield(lua, 1, "KEYS");
    if (!(is_digest ? expect_digest(lua, script) : compile_and_store(lua, script)))
        return 0;
    lua_rawgeti(lua, -1, FLAGS);
    if (!lua_isnil(lua, -1) && !cake__script_apply_flags(lua, (unsigned)lua_tointeger(lua, -1)))
        return 0;
    lua_rawgeti(lua, -2, FUNCTION);
    (void)cake__script_run(lua, 0);
    cake__script_reply(lua);
    return 0;
}

static void run_eval(cake__resp_call_t *call)
{
    cake__script_enter(call, CAKE__SCRIPT_EVAL, evaluate, NULL);
}

static int cache_script(lua_State *lua)
{
    (void)compile_and_store(lua, cake__scripts_in(lua)->call->argv[1]);
    return 0;
}

void cake__script_cache_only(cake__resp_call_t *call)
{
    cake__script_enter(call, CAKE__SCRIPT_EVAL, cache_script, NULL);
}

bool cake__is_eval(const cake__command_t *command)
{
    return command->run == run_eval;
}

static int copy_text(lua_State *lua)
{
    const cake__scripts_t *scripts = cake__scripts_in(lua);
    const cake_slice_t script = scripts->call->argv[1];
    size_t len;
    if (scripts->call->command->variant == BY_DIGEST ? expect_digest(lua, script) : compile_script(lua, script)) {
        lua_rawgeti(lua, -1, TEXT);
        const char *text = lua_tolstring(lua, -1, &len);
        cake__put_bytes(*(cake__buf_t *const *)scripts->arg, text, len);
    }
    return 0;
}

/* The command is not part of a transaction here, so a failure must not stay in call->txn. */
bool cake__script_find_text(cake__resp_call_t *call, cake__buf_t *text)
{
    const size_t reply_start = call->reply.out->len;
    cake__script_enter(call, CAKE__SCRIPT_EVAL, copy_text, &text);
    const bool has_failed = call->txn->err != 0 || call->reply.out->err != 0 || call->reply.out->len > reply_start;
    cake__txn_clear(call->txn);
    return !has_failed;
}

/* ---- SCRIPT ------------------------------------------------------------------------------------------------------ */

bool cake__script_check_flush(cake__resp_call_t *call, const char *command)
{
    if (call->argc == 2 ||
        (call->argc == 3 && (cake__arg_is(call->argv[2], "async") || cake__arg_is(call->argv[2], "sync"))))
        return true;
    cake__reply_error(&call->reply, "ERR %s FLUSH only supports SYNC|ASYNC option", command);
    return false;
}

void cake__script_dispatch(cake__resp_call_t *call, const char *command)
{
    if (!cake__try_subcommand(call))
        cake__reply_error(&call->reply, "ERR unknown subcommand or wrong number of arguments for '%.*s'. Try %s HELP.",
                          CAKE__QUOTED(call->argv[1]), command);
}

/* A KILL that finds a running script never gets here, because no command runs until that script has ended. */
void cake__run_script_kill(cake__resp_call_t *call)
{
    cake__reply_error(&call->reply, "NOTBUSY No scripts in execution right now.");
}

void cake__script_help(cake__resp_call_t *call, const char *lines)
{
    size_t count = 1;
    for (const char *at = lines; *at != '\0'; at++)
        count += *at == '\n';
    cake__reply_array(&call->reply, count);
    for (cake_slice_t left = cake__slice_str(lines); left.len > 0;)
        cake__reply_bulk(&call->reply, cake__script_split(&left, '\n'));
}

static int check_scripts(lua_State *lua)
{
    const cake__resp_call_t *call = cake__scripts_in(lua)->call;
    cake__reply_array(&call->reply, call->argc - 2);
    for (size_t i = 2; i < call->argc; i++) {
        cake__reply_integer(&call->reply, find_by_digest(lua, call->argv[i]));
        lua_settop(lua, 0);
    }
    return 0;
}

static void run_script_exists(cake__resp_call_t *call)
{
    cake__script_enter(call, CAKE__SCRIPT_EVAL, check_scripts, NULL);
}

static int load_script(lua_State *lua)
{
    const cake__scripts_t *scripts = cake__scripts_in(lua);
    cake__resp_call_t *call = scripts->call;
    if (!compile_script(lua, call->argv[2]))
        return 0;
    if (call->db.has_dataset ? cake__stored_script_load(call->txn, scripts->name, call->argv[2])
                             : cake__script_pin(lua))
        cake__reply_text(&call->reply, scripts->name);
    else if (call->db.has_dataset)
        cake__reply_error(&call->reply, CAKE__OVER_MAXMEMORY);
    else
        cake__reply_error(&call->reply, "OOM the loaded scripts use more than 64 MiB: remove them with SCRIPT FLUSH");
    return 0;
}

static void run_script_load(cake__resp_call_t *call)
{
    cake__script_enter(call, CAKE__SCRIPT_EVAL, load_script, NULL);
}

static int show_script(lua_State *lua)
{
    if (expect_digest(lua, cake__scripts_in(lua)->call->argv[2])) {
        lua_rawgeti(lua, -1, TEXT);
        cake__script_reply(lua);
    }
    return 0;
}

static void run_script_show(cake__resp_call_t *call)
{
    cake__script_enter(call, CAKE__SCRIPT_EVAL, show_script, NULL);
}

static int flush_scripts(lua_State *lua)
{
    cake__scripts_t *scripts = cake__scripts_in(lua);
    cake__resp_call_t *call = scripts->call;
    if (!cake__script_check_flush(call, "SCRIPT"))
        return 0;
    if (call->db.has_dataset)
        cake__stored_scripts_flush(call->txn);
    cake__script_cache_flush(lua);
    scripts->has_garbage = true;
    cake__reply_ok(&call->reply);
    return 0;
}

static void run_script_flush(cake__resp_call_t *call)
{
    cake__script_enter(call, CAKE__SCRIPT_EVAL, flush_scripts, NULL);
}

static void run_script_help(cake__resp_call_t *call)
{
    cake__script_help(call, "SCRIPT <subcommand> [<arg> ...]. Subcommands are:\nLOAD <script>\n"
                            "EXISTS <sha1> [<sha1> ...]\nSHOW <sha1>\nFLUSH [ASYNC|SYNC]\nKILL");
}

static void run_script(cake__resp_call_t *call)
{
    cake__script_dispatch(call, "SCRIPT");
}

/* clang-format off */
static const cake__command_t script_subcommands[] = {
    {"exists", run_script_exists, -3, 0, GROUP_SCRIPTING, NO_KEYS, "sha1...", "Checks which scripts are loaded."},
    {"flush", run_script_flush, -2, 0, GROUP_SCRIPTING, NO_KEYS, "[ASYNC|SYNC]", "Unloads all scripts."},
    {"kill", cake__run_script_kill, 2, 0, GROUP_SCRIPTING, NO_KEYS, "", "Aborts a slow script.", .role = ROLE_KILL},
    {"load", run_script_load, 3, 0, GROUP_SCRIPTING, NO_KEYS, "script", "Loads a script, and returns its digest."},
    {"show", run_script_show, 3, 0, GROUP_SCRIPTING, NO_KEYS, "sha1", "Returns the source of a loaded script."},
    {"help", run_script_help, 2, 0, GROUP_SCRIPTING, NO_KEYS, "", "Lists the subcommands."},
    {NULL},
};

const cake__command_t cake__eval_commands[] = {
    {"eval", run_eval, -3, CMD_MAY_WRITE | CMD_INDIRECT | CMD_NO_SCRIPT | CMD_STRONG, GROUP_SCRIPTING,
     {KEY_COUNT(2, KEY_RW | KEY_ACCESS | KEY_UPDATE)},
     "script numkeys [key...] [argument...]", "Runs a Lua script.", .doc_in_data = "read-only"},
    {"eval_ro", run_eval, -3, CMD_INDIRECT | CMD_NO_SCRIPT | CMD_STRONG, GROUP_SCRIPTING,
     {KEY_COUNT(2, KEY_RO | KEY_ACCESS)},
     "script numkeys [key...] [argument...]", "Runs a Lua script that may not write."},
    {"evalsha", run_eval, -3, CMD_MAY_WRITE | CMD_INDIRECT | CMD_NO_SCRIPT | CMD_STRONG, GROUP_SCRIPTING,
     {KEY_COUNT(2, KEY_RW | KEY_ACCESS | KEY_UPDATE)},
     "sha1 numkeys [key...] [argument...]", "Runs a loaded script.", .variant = BY_DIGEST, .doc_in_data = "read-only"},
    {"evalsha_ro", run_eval, -3, CMD_INDIRECT | CMD_NO_SCRIPT | CMD_STRONG, GROUP_SCRIPTING,
     {KEY_COUNT(2, KEY_RO | KEY_ACCESS)},
     "sha1 numkeys [key...] [argument...]", "Runs a loaded script that may not write.", .variant = BY_DIGEST},
    {"script", run_script, -2, CMD_INDIRECT | CMD_NO_SCRIPT | CMD_OWN_DISPATCH, GROUP_SCRIPTING, NO_KEYS,
     "", "Manages loaded scripts.", .subcommands = script_subcommands, .doc_right = "any user (`KILL`: admin)"},
    {NULL},
};
/* clang-format on */
