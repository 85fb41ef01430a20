/* redis_api.c provides the table `redis`, through which a script calls commands. */
#include <stdio.h>

#include <lauxlib.h>
#include <openssl/evp.h>

#include "resp/scripts/script.h"

#define WRITES_MAX 65536u /* A script writes at most this many records. */
#define WRITE_MAX  (48u << 20)
#define CALL_STEPS 100u /* A command costs at least this many steps. */

/* Commands that expect an integer do not accept an exponent. */
static size_t number_text(double number, char text[40])
{
    const int64_t integer = cake__script_integer(number);
    return (double)integer == number ? (size_t)snprintf(text, 40, "%lld", (long long)integer)
                                     : cake__double_text(number, text);
}

/* Builds a call from the Lua arguments, which replies into scripts->out. Lua owns the memory of the arguments. Returns
 * NULL, or an error message. */
static const char *build_call(lua_State *lua, cake__resp_call_t *call)
{
    cake__scripts_t *scripts = cake__scripts_in(lua);
    int count = lua_gettop(lua);
    uint64_t bytes = 0;
    cake_slice_t *args = lua_newuserdata(lua, (size_t)count * sizeof *args);
    *call = *scripts->call;
    call->argv = args;
    call->argc = (size_t)count;
    call->command = NULL;
    call->substitute = NULL;
    call->reply = (cake__reply_t){.out = &scripts->out, .version = scripts->version};
    cake__buf_clear(&scripts->out);
    if (scripts->is_loading)
        return "ERR Commands can not be called while a library is loaded";
    for (int i = 0; i < count; i++) {
        char text[40];
        if (lua_type(lua, i + 1) == LUA_TNUMBER) {
            lua_pushlstring(lua, text, number_text(lua_tonumber(lua, i + 1), text));
            lua_replace(lua, i + 1);
        } else if (lua_type(lua, i + 1) != LUA_TSTRING) {
            return "ERR Command arguments must be strings or integers";
        }
        args[i].data = lua_tolstring(lua, i + 1, &args[i].len);
        bytes += args[i].len;
    }
    if (bytes > CAKE__COMMAND_MAX) /* The arguments may all be the same string, which the heap holds only once. */
        cake__script_abort(lua, CAKE__SCRIPT_TOO_LARGE);
    if (count == 0)
        return "ERR Please specify at least one argument for this call";
    call->command = cake__command_find(&call->caller->runtime->table, args[0]);
    return NULL;
}

/* Some scripts select the database that they already have. The database of the connection never changes. */
static void select_database(cake__scripts_t *scripts, cake__resp_call_t *call)
{
    int64_t number;
    if (!cake__arg_integer(call, call->argv[1], &number))
        return;
    if (!cake__script_ops(call)->has_db(call, number)) {
        cake__reply_error(&call->reply, "ERR DB index is out of range");
        return;
    }
    if (call->db.has_dataset) {
        call->command->run(call);
        return;
    }
    scripts->has_switched_db = number != call->caller->ops->selected_db(call);
    cake__reply_status(&call->reply, "OK");
}

/* Returns the error for a command that scripts may not call, or NULL. */
static const char *refusal_of(const cake__scripts_t *scripts, const cake__resp_call_t *call)
{
    const cake__command_t *command = call->command;
    if (command == NULL)
        return "ERR Unknown command called from script";
    if (!cake__arity_fits(command, call->argc))
        return "ERR Wrong number of args calling command from script";
    /* INFO has a form for scripts. LASTSAVE has the same role, but reads state that belongs to the event loop. */
    if (command->role == ROLE_SELECT || (command->role == ROLE_INFO && (command->flags & CMD_NO_SCRIPT) == 0))
        return NULL;
    if (scripts->has_switched_db)
        return "ERR A script can use only the database that its connection has selected";
    if (cake__has_flag(call, CMD_ON_LOOP | CMD_NO_SCRIPT | (call->db.has_dataset ? 0 : CMD_FLUSH)))
        return "ERR This command is not allowed from script";
    if (scripts->is_read_only && (cake__call_flags(call) & CMD_WRITE) != 0)
        return "ERR Write commands are not allowed from read-only scripts.";
    return NULL;
}

/* The writes of a script are not replicated before it ends. Returns false if the command has been rejected. */
static bool reply_to_wait(cake__resp_call_t *call)
{
    if (!cake__script_ops(call)->admit(call))
        return false;
    if (call->command->role == ROLE_WAITAOF) {
        cake__reply_array(&call->reply, 2);
        cake__reply_integer(&call->reply, 0);
    }
    cake__reply_integer(&call->reply, 0);
    return true;
}

/* Returns false if the command has been rejected. */
static bool run(lua_State *lua, cake__resp_call_t *call)
{
    const cake__script_ops_t *ops = cake__script_ops(call);
    if (!ops->admit(call)) {
        if (call->txn->err == CAKE__PAUSED)
            cake__script_abort(lua, "the script has to wait for a write");
        if (call->txn->err != 0 && call->reply.out->len == 0) /* A shard refuses a command without a reply. */
            cake__script_abort(lua, "a command in the script failed");
        return false;
    }
    if (cake__has_flag(call, CMD_WRITE) && !cake__require_atomic(call))
        return false;
    if (call->command->role == ROLE_SELECT)
        select_database(cake__scripts_in(lua), call);
    else
        cake__call_run(call);
    cake__txn_release(call->txn);
    if (ops->cancel_block(call)) { /* A script never blocks. */
        cake__buf_clear(&call->caller->resume);
        cake__buf_clear(call->reply.out);
        cake__reply_null(&call->reply);
    }
    if (call->txn->count > WRITES_MAX || call->txn->bytes > WRITE_MAX)
        cake__script_abort(lua, "the script exceeded the write limit of 65536 elements or 48 MiB; nothing was written");
    if (call->txn->err != 0)
        cake__script_abort(lua, "a command in the script failed");
    return true;
}

static int call_command(lua_State *lua, bool raises)
{
    cake__scripts_t *scripts = cake__scripts_in(lua);
    cake__resp_call_t call;
    const char *refusal = build_call(lua, &call);
    refusal = refusal != NULL ? refusal : refusal_of(scripts, &call);
    const bool is_wait = call.db.has_dataset && call.command != NULL &&
                         (call.command->role == ROLE_WAIT || call.command->role == ROLE_WAITAOF);
    if (refusal != NULL && !is_wait)
        cake__reply_error(&call.reply, "%s", refusal);
    const bool has_run = is_wait ? reply_to_wait(&call) : refusal == NULL && run(lua, &call);
    if (call.command != NULL)
        cake__script_ops(&call)->record(&call, !has_run);
    cake__put_u8(&scripts->out, 0); /* The parser treats lines as C strings. */
    if (scripts->out.err != 0)
        cake__script_abort(lua, scripts->out.err == CAKE_ENOMEM ? CAKE__SCRIPT_NO_MEMORY : CAKE__SCRIPT_TOO_LARGE);
    scripts->steps += CALL_STEPS;
    cake__script_check_clock(lua);
    lua_settop(lua, 0); /* The arguments may have filled the stack. */
    const uint8_t *at = scripts->out.data;
    bool is_error = *at == '-';
    cake__script_push_reply(lua, &at);
    return raises && is_error ? lua_error(lua) : 1;
}

static int call_raising(lua_State *lua)
{
    return call_command(lua, true);
}

static int call_protected(lua_State *lua)
{
    return call_command(lua, false);
}

static int check_rights(lua_State *lua)
{
    cake__resp_call_t call;
    const char *refusal = build_call(lua, &call);
    if (call.command == NULL) {
        cake__script_push_error(lua,
                                refusal != NULL ? refusal : "ERR Invalid command passed to server.acl_check_cmd()");
        return lua_error(lua);
    }
    lua_pushboolean(lua, cake__script_ops(&call)->check(&call));
    return 1;
}

/* ---- The other functions of `redis` ------------------------------------------------------------------------------ */

static const char *only_argument(lua_State *lua)
{
    if (lua_gettop(lua) != 1 || lua_type(lua, 1) != LUA_TSTRING)
        luaL_error(lua, "wrong number or type of arguments");
    return lua_tostring(lua, 1);
}

/* As in Redis, the first word is the error code, and a single word gets the code ERR. */
static int make_error(lua_State *lua)
{
    const char *text = only_argument(lua);
    text += *text == '-';
    if (strchr(text, ' ') == NULL)
        text = lua_pushfstring(lua, *text == '\0' ? "ERR%s" : "ERR %s", text);
    cake__script_push_error(lua, text);
    return 1;
}

static int make_status(lua_State *lua)
{
    (void)only_argument(lua);
    lua_createtable(lua, 0, 1);
    lua_insert(lua, 1);
    lua_setfield(lua, 1, "ok");
    return 1;
}

void cake__script_digest(cake_slice_t text, char sha[CAKE__SHA_TEXT])
{
    uint8_t digest[EVP_MAX_MD_SIZE] = {0};
    (void)EVP_Digest(text.data, text.len, digest, NULL, EVP_sha1(), NULL);
    for (size_t i = 0; i + 1 < CAKE__SHA_TEXT; i++)
        sha[i] = "0123456789abcdef"[(digest[i / 2] >> (i % 2 == 0 ? 4 : 0)) & 15];
    sha[CAKE__SHA_TEXT - 1] = '\0';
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
    cake__scripts_in(lua)->version = (unsigned)version;
    return 0;
}

/* Clients may not write to the log of a node. */
static int log_nothing(lua_State *lua)
{
    if (lua_gettop(lua) < 2)
        return luaL_error(lua, "server.log() requires two arguments or more.");
    double level = luaL_checknumber(lua, 1);
    return level >= 0 && level <= 3 ? 0 : luaL_error(lua, "Invalid log level.");
}

static int set_replication(lua_State *lua)
{
    return luaL_checknumber(lua, 1) == 3
               ? 0
               : luaL_error(lua, "Invalid replication flags: every write is replicated to all nodes");
}

static int return_true(lua_State *lua)
{
    lua_pushboolean(lua, 1);
    return 1;
}

static int return_false(lua_State *lua)
{
    lua_pushboolean(lua, 0);
    return 1;
}

int cake__script_open_redis(lua_State *lua)
{
    static const luaL_Reg functions[] = {{"call", call_raising},
                                         {"pcall", call_protected},
                                         {"acl_check_cmd", check_rights},
                                         {"error_reply", make_error},
                                         {"status_reply", make_status},
                                         {"sha1hex", digest},
                                         {"setresp", set_version},
                                         {"register_function", cake__script_register},
                                         {"log", log_nothing},
                                         {"replicate_commands", return_true},
                                         {"set_repl", set_replication},
                                         {"breakpoint", return_false},
                                         {"debug", return_false},
                                         {NULL, NULL}};
    static const struct {
        const char *name;
        int number;
    } numbers[] = {
        {"LOG_DEBUG", 0}, {"LOG_VERBOSE", 1}, {"LOG_NOTICE", 2},   {"LOG_WARNING", 3}, {"REPL_NONE", 0},
        {"REPL_AOF", 1},  {"REPL_SLAVE", 2},  {"REPL_REPLICA", 2}, {"REPL_ALL", 3},    {"REDIS_VERSION_NUM", 0x070400}};
    lua_newtable(lua);
    luaL_register(lua, NULL, functions);
    for (size_t i = 0; i < CAKE_COUNT_OF(numbers); i++) {
        lua_pushinteger(lua, numbers[i].number);
        lua_setfield(lua, -2, numbers[i].name);
    }
    lua_pushliteral(lua, CAKE__REDIS_VERSION);
    lua_setfield(lua, -2, "REDIS_VERSION");
    return 1;
}
