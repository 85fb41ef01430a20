/* functions.c has FCALL and FUNCTION. Libraries are stored as raw records, so every node has them, even after a
 * restart:
 *
 *      library/NAME     the code of the library
 *      function/NAME    the name of the function's library; both names are in lowercase
 *
 * Each FCALL runs the library's code again, which registers its functions, and then calls one of them. A call therefore
 * leaves nothing in the library's variables, and all nodes reply alike. After two nodes have changed a library
 * concurrently, a function's record may name a library that lacks the function. The function is then not found. */
#include <stdio.h>

#include <datacake/users.h>
#include <lauxlib.h>

#include "rdb/decode.h"
#include "rdb/encode.h"
#include "resp/scripts/function_stats.h"
#include "resp/scripts/script.h"
#include "store/frontend.h"
#include "types/engine/db.h"
#include "types/engine/direct.h"

#define LIBRARY       CAKE__LIBRARY_PREFIX
#define FUNCTION      CAKE__FUNCTION_PREFIX
#define EXPANSION_MAX 3u /* The code in a payload may be this many times as long as the payload, or EXPANDED_MIN. */
#define EXPANDED_MIN  (1u << 20)
#define NAME_LEN_MAX  200u
#define NAME_RULE     "names must consist of 1 to 200 letters, numbers, or underscores(_)"

enum { NAME = 1, CALLBACK, FLAGS, DESCRIPTION }; /* A registered function is a table with these fields. */

typedef struct {
    char data[sizeof FUNCTION + NAME_LEN_MAX];
    cake_slice_t key, name;
} record_name_t;

/* Returns false if the name is invalid. */
static bool make_name(const char *prefix, cake_slice_t name, record_name_t *record)
{
    size_t len = strlen(prefix);
    if (name.len == 0 || name.len > NAME_LEN_MAX)
        return false;
    memcpy(record->data, prefix, len + 1);
    for (size_t i = 0; i < name.len; i++) {
        char letter = ((const char *)name.data)[i];
        letter = (char)(letter >= 'A' && letter <= 'Z' ? letter | 32 : letter);
        if (!((letter >= 'a' && letter <= 'z') || (letter >= '0' && letter <= '9') || letter == '_'))
            return false;
        record->data[len + i] = letter;
    }
    record->key = cake__slice(record->data, len + name.len);
    record->name = cake__slice(record->data + len, name.len);
    return true;
}

static cake_slice_t text_at(lua_State *lua, int index)
{
    size_t len = 0;
    const char *text = lua_tolstring(lua, index, &len);
    return cake__slice(text, len);
}

static void push_text(lua_State *lua, cake_slice_t text)
{
    lua_pushlstring(lua, text.data, text.len);
}

/* ---- Running a library ------------------------------------------------------------------------------------------- */

/* Leaves the name, the callback, the flags and the description on the stack, in both forms of the call. */
static void spread_arguments(lua_State *lua)
{
    static const char *const names[] = {"function_name", "callback", "flags", "description", NULL};
    if (lua_gettop(lua) == 2) {
        lua_settop(lua, 4);
        return;
    }
    if (lua_gettop(lua) != 1 || !lua_istable(lua, 1))
        luaL_error(lua, "wrong number of arguments to server.register_function");
    lua_settop(lua, 5);
    for (lua_pushnil(lua); lua_next(lua, 1) != 0;) {
        int record = 0;
        while (names[record] != NULL &&
               (lua_type(lua, -2) != LUA_TSTRING || !cake__arg_is(text_at(lua, -2), names[record])))
            record++;
        if (names[record] == NULL)
            luaL_error(lua, "unknown argument given to server.register_function");
        lua_replace(lua, 2 + record);
    }
    lua_remove(lua, 1);
}

static unsigned flags_at(lua_State *lua, int index)
{
    unsigned flags = 0;
    if (lua_isnil(lua, index))
        return 0;
    if (!lua_istable(lua, index))
        luaL_error(lua, "flags argument to server.register_function must be a table representing function flags");
    for (lua_pushnil(lua); lua_next(lua, index) != 0; lua_pop(lua, 1)) {
        unsigned flag = cake__script_flag(text_at(lua, -1));
        if (flag == 0)
            luaL_error(lua, "unknown flag given");
        flags |= flag;
    }
    return flags;
}

int cake__script_register(lua_State *lua)
{
    record_name_t record;
    if (!cake__scripts_in(lua)->is_loading)
        return luaL_error(lua, "server.register_function can only be called on FUNCTION LOAD command");
    spread_arguments(lua);
    if (!make_name(FUNCTION, text_at(lua, 1), &record))
        return luaL_error(lua, "Function " NAME_RULE);
    if (!lua_isfunction(lua, 2))
        return luaL_error(lua, "callback argument given to server.register_function must be a function");
    if (!lua_isnil(lua, 4) && lua_type(lua, 4) != LUA_TSTRING)
        return luaL_error(lua, "description argument given to server.register_function must be a string");
    lua_pushinteger(lua, flags_at(lua, 3));
    lua_replace(lua, 3);
    lua_getfield(lua, LUA_REGISTRYINDEX, CAKE__SCRIPT_LOCALS);
    lua_getfield(lua, -1, "functions");
    push_text(lua, record.key);
    lua_pushvalue(lua, -1);
    lua_rawget(lua, -3);
    if (!lua_isnil(lua, -1))
        return luaL_error(lua, "Function already exists in the library");
    lua_pop(lua, 1);
    lua_createtable(lua, DESCRIPTION, 0);
    for (int field = NAME; field <= DESCRIPTION; field++) {
        lua_pushvalue(lua, field);
        lua_rawseti(lua, -2, field);
    }
    lua_rawset(lua, -3);
    return 0;
}

/* Pushes a table of the library's functions, by the keys of their records. Returns false after an error reply. */
static bool run_library(lua_State *lua, cake_slice_t code)
{
    cake__scripts_t *scripts = cake__scripts_in(lua);
    cake_slice_t shebang;
    int functions = lua_gettop(lua) + 1;
    lua_newtable(lua);
    lua_getfield(lua, LUA_REGISTRYINDEX, CAKE__SCRIPT_LOCALS);
    lua_pushvalue(lua, functions);
    lua_setfield(lua, -2, "functions");
    push_text(lua, code);
    if (!cake__script_shebang(&code, &shebang)) { /* FUNCTION LOAD has not written this record. */
        cake__reply_error(&scripts->call->reply, "ERR Missing library metadata");
        return false;
    }
    if (!cake__script_cache_find(lua)) {
        if (!cake__script_compile(lua, code, "@user_function")) {
            cake__reply_error(&scripts->call->reply, "ERR Error compiling function: %s", lua_tostring(lua, -1));
            return false;
        }
        cake__script_cache_add(lua);
    }
    scripts->is_loading = true;
    if (!cake__script_run(lua, 0)) {
        lua_getfield(lua, -1, "err");
        cake__reply_error(&scripts->call->reply, "ERR Error registering functions: %s", lua_tostring(lua, -1));
        return false;
    }
    scripts->is_loading = false;
    lua_settop(lua, functions);
    return true;
}

static void note_name(lua_State *lua, cake_slice_t name)
{
    cake__scripts_t *scripts = cake__scripts_in(lua);
    snprintf(scripts->name, sizeof scripts->name, "%.*s", (int)name.len, (const char *)name.data);
}

/* ---- FCALL ------------------------------------------------------------------------------------------------------- */

typedef struct {
    record_name_t function;
    cake_slice_t code;
} wanted_t;

static int call_function(lua_State *lua)
{
    cake__scripts_t *scripts = cake__scripts_in(lua);
    const wanted_t *wanted = scripts->arg;
    note_name(lua, scripts->call->argv[1]);
    if (!run_library(lua, wanted->code))
        return 0;
    push_text(lua, wanted->function.key);
    lua_rawget(lua, -2);
    if (lua_isnil(lua, -1)) {
        cake__reply_error(&scripts->call->reply, "ERR Function not found");
        return 0;
    }
    lua_rawgeti(lua, -1, FLAGS);
    scripts->is_read_only = !cake__has_flag(scripts->call, CMD_MAY_WRITE);
    if (!cake__script_apply_flags(lua, (unsigned)lua_tointeger(lua, -1)))
        return 0;
    lua_rawgeti(lua, -2, CALLBACK);
    if (!cake__script_push_args(lua))
        return 0;
    (void)cake__script_run(lua, 2);
    cake__script_reply(lua);
    return 0;
}

/* Bypasses the transaction, which belongs to the client's database. *doc stays NULL if there is no such record. */
static int read_document(const cake__resp_call_t *call, const char *prefix, cake_slice_t name, record_name_t *record,
                         cake_doc_t **doc)
{
    if (!make_name(prefix, name, record))
        return 0;
    const cake_key_t key = cake_key_bytes(record->key.data, record->key.len);
    int err = cake__store_get_in_work(call->txn->store, CAKE_FUNCTIONS_KEYSPACE, &key, 1, doc);
    return err == CAKE_ENOTFOUND ? 0 : err;
}

static void call_from_dataset(cake__resp_call_t *call)
{
    wanted_t wanted;
    record_name_t record;
    cake__found_t function, library;
    if (!make_name(FUNCTION, call->argv[1], &wanted.function) ||
        !cake__raw_get(call->txn, wanted.function.key, &function) || !make_name(LIBRARY, function.value, &record) ||
        !cake__raw_get(call->txn, record.key, &library)) {
        cake__reply_error(&call->reply, "ERR Function not found");
        return;
    }
    wanted.code = library.value;
    cake__script_enter(call, CAKE__SCRIPT_FUNCTION, call_function, &wanted);
}

static void run_fcall(cake__resp_call_t *call)
{
    if (call->db.has_dataset) {
        call_from_dataset(call);
        return;
    }
    wanted_t wanted;
    record_name_t record;
    cake_doc_t *function = NULL, *library = NULL;
    int err = read_document(call, FUNCTION, call->argv[1], &wanted.function, &function);
    if (function != NULL)
        err = read_document(call, LIBRARY, cake_doc_value(function), &record, &library);
    if (err != 0) {
        cake__reply_error(&call->reply, "ERR %s", cake_strerror(err));
    } else if (library == NULL) {
        cake__reply_error(&call->reply, "ERR Function not found");
    } else {
        wanted.code = cake_doc_value(library);
        cake__script_enter(call, CAKE__SCRIPT_FUNCTION, call_function, &wanted);
    }
    cake_doc_free(library);
    cake_doc_free(function);
}

/* ---- FUNCTION ---------------------------------------------------------------------------------------------------- */

typedef struct {
    cake__buf_t *keys;
    const cake_slice_t *value; /* NULL matches every value. */
} key_filter_t;

static bool on_found(void *arg, const cake__found_t *found)
{
    const key_filter_t *filter = arg;
    if (filter->value == NULL || cake__slice_equal(found->value, *filter->value))
        cake__put_string(filter->keys, found->key);
    return true;
}

/* Pushes a list of the keys with a prefix, and returns its length. The keys are buffered first, because a Lua error
 * must not unwind through a scan. */
static int push_keys(lua_State *lua, const char *prefix, const cake_slice_t *value)
{
    cake__scripts_t *scripts = cake__scripts_in(lua);
    int count = 0;
    cake__buf_clear(&scripts->out);
    const cake__range_t range = {.prefix = cake__slice_str(prefix), .keys_only = value == NULL};
    cake__raw_scan(scripts->call->txn, &range, on_found, &(key_filter_t){&scripts->out, value});
    if (scripts->out.err != 0)
        cake__script_abort(lua, CAKE__SCRIPT_NO_MEMORY);
    lua_newtable(lua);
    for (cake__reader_t keys = cake__reader(scripts->out.data, scripts->out.len); cake__reader_left(&keys) > 0;) {
        push_text(lua, cake__get_string(&keys, SIZE_MAX));
        lua_rawseti(lua, -2, ++count);
    }
    return count;
}

static void delete_all(lua_State *lua, const char *prefix, const cake_slice_t *value)
{
    for (int i = push_keys(lua, prefix, value); i > 0; i--) {
        lua_rawgeti(lua, -1, i);
        cake__raw_delete(cake__scripts_in(lua)->call->txn, text_at(lua, -1));
        lua_pop(lua, 1);
    }
    lua_pop(lua, 1);
}

/* Parses "#!lua name=x". Returns NULL, or an error message. */
static const char *parse_library_name(cake_slice_t code, cake_slice_t *name, record_name_t *library)
{
    cake_slice_t shebang;
    *name = cake__slice(NULL, 0);
    if (!cake__script_shebang(&code, &shebang))
        return "Missing library metadata";
    if (!cake__arg_is(cake__script_split(&shebang, ' '), "lua"))
        return "Engine not found";
    while (shebang.len > 0) {
        cake_slice_t word = cake__script_split(&shebang, ' ');
        if (word.len == 0)
            continue;
        if (name->data != NULL || !cake__script_strip_prefix(&word, "name="))
            return "Invalid metadata value given";
        *name = word;
    }
    if (name->data == NULL)
        return "Library name was not given";
    return make_name(LIBRARY, *name, library) ? NULL : "Library " NAME_RULE;
}

/* Checks that no other library has one of the functions on the stack. Returns false after an error reply. */
static bool are_functions_free(lua_State *lua, cake__resp_call_t *call, const record_name_t *library)
{
    bool has_some = false;
    for (lua_pushnil(lua); lua_next(lua, -2) != 0; lua_pop(lua, 1)) {
        cake__found_t found;
        record_name_t other;
        has_some = true;
        if (cake__raw_get(call->txn, text_at(lua, -2), &found) && !cake__slice_equal(found.value, library->name) &&
            make_name(LIBRARY, found.value, &other) && cake__raw_get(call->txn, other.key, &found)) {
            lua_rawgeti(lua, -1, NAME);
            cake__reply_error(&call->reply, "ERR Function %s already exists", lua_tostring(lua, -1));
            return false;
        }
    }
    if (!has_some)
        cake__reply_error(&call->reply, "ERR No functions registered");
    return has_some;
}

/* The Cluster port sets POLICY_IDEMPOTENT, which works like POLICY_APPEND but accepts an identical library. */
typedef enum { POLICY_APPEND, POLICY_IDEMPOTENT, POLICY_REPLACE, POLICY_FLUSH } policy_t;

static const char *const policies[] = {"append", "idempotent", "replace", "flush", NULL};

/* Returns false after an error reply. */
static bool check_library(cake__resp_call_t *call, cake_slice_t code, policy_t policy)
{
    cake_slice_t name;
    cake__found_t found;
    record_name_t library;
    const char *problem = parse_library_name(code, &name, &library);
    if (problem != NULL)
        cake__reply_error(&call->reply, "ERR %s", problem);
    else if (policy < POLICY_REPLACE && cake__raw_get(call->txn, library.key, &found) &&
             (policy == POLICY_APPEND || !cake__slice_equal(found.value, code)))
        cake__reply_error(&call->reply, "ERR Library '%.*s' already exists", (int)name.len, (const char *)name.data);
    else if (call->db.has_dataset && call->txn->direct->full_disk != NULL)
        cake__direct_reject_growth(call->txn, call->txn->direct->full_disk);
    else if (call->db.has_dataset && call->txn->direct->is_full)
        cake__reply_error(&call->reply, CAKE__OVER_MAXMEMORY);
    else
        return true;
    return false;
}

/* Stores a library that has passed check_library, and returns its name. The name is empty after an error reply. */
static cake_slice_t store_library(lua_State *lua, cake__resp_call_t *call, cake_slice_t code)
{
    cake_slice_t name;
    record_name_t library;
    const char *problem = parse_library_name(code, &name, &library);
    CAKE_ASSERT(problem == NULL);
    note_name(lua, name);
    if (!run_library(lua, code) || !are_functions_free(lua, call, &library))
        return cake__slice(NULL, 0);
    delete_all(lua, FUNCTION, &library.name);
    cake__raw_put(call->txn, library.key, code);
    for (lua_pushnil(lua); lua_next(lua, -2) != 0; lua_pop(lua, 1))
        cake__raw_put(call->txn, text_at(lua, -2), library.name);
    return name;
}

static int load_library(lua_State *lua)
{
    cake__resp_call_t *call = cake__scripts_in(lua)->call;
    const cake_slice_t code = call->argv[call->argc - 1];
    const int policy = call->argc == 4 ? cake__arg_index(call->argv[2], policies) : POLICY_APPEND;
    if (call->argc > 3 && policy != POLICY_REPLACE && policy != POLICY_IDEMPOTENT) {
        cake__reply_error(&call->reply, "ERR Unknown option given");
    } else if (check_library(call, code, (policy_t)policy)) {
        const cake_slice_t name = store_library(lua, call, code);
        if (name.len > 0)
            cake__reply_bulk(&call->reply, name);
    }
    return 0;
}

static void run_function_load(cake__resp_call_t *call)
{
    cake__script_enter(call, CAKE__SCRIPT_FUNCTION, load_library, NULL);
}

static int delete_library(lua_State *lua)
{
    cake__resp_call_t *call = cake__scripts_in(lua)->call;
    cake__found_t found;
    record_name_t library;
    if (!make_name(LIBRARY, call->argv[2], &library) || !cake__raw_get(call->txn, library.key, &found)) {
        cake__reply_error(&call->reply, "ERR Library not found");
        return 0;
    }
    delete_all(lua, FUNCTION, &library.name);
    cake__raw_delete(call->txn, library.key);
    cake__reply_status(&call->reply, "OK");
    return 0;
}

static void run_function_delete(cake__resp_call_t *call)
{
    cake__script_enter(call, CAKE__SCRIPT_FUNCTION, delete_library, NULL);
}

/* Describes the function on the stack. */
static void reply_function(lua_State *lua, const cake__reply_t *reply)
{
    cake__reply_map(reply, 3);
    cake__reply_text(reply, "name");
    lua_rawgeti(lua, -1, NAME);
    cake__reply_bulk(reply, text_at(lua, -1));
    cake__reply_text(reply, "description");
    lua_rawgeti(lua, -2, DESCRIPTION);
    cake__script_reply(lua);
    cake__reply_text(reply, "flags");
    lua_rawgeti(lua, -2, FLAGS);
    unsigned flags = (unsigned)lua_tointeger(lua, -1);
    cake__reply_set(reply, (size_t)__builtin_popcount(flags));
    for (unsigned i = 0; cake__script_flags[i] != NULL; i++) {
        if ((flags >> i & 1) != 0)
            cake__reply_status(reply, cake__script_flags[i]);
    }
    lua_pop(lua, 2);
}

/* Describes a library, whose functions are on the stack. */
static void reply_library(lua_State *lua, const cake__reply_t *reply, cake_slice_t code, bool with_code)
{
    cake_slice_t name;
    record_name_t library;
    size_t count = 0;
    (void)parse_library_name(code, &name, &library);
    cake__reply_map(reply, 3 + (size_t)with_code);
    cake__reply_text(reply, "library_name");
    cake__reply_bulk(reply, name);
    cake__reply_text(reply, "engine");
    cake__reply_text(reply, "LUA");
    cake__reply_text(reply, "functions");
    for (lua_pushnil(lua); lua_next(lua, -2) != 0; lua_pop(lua, 1))
        count++;
    cake__reply_array(reply, count);
    for (lua_pushnil(lua); lua_next(lua, -2) != 0; lua_pop(lua, 1))
        reply_function(lua, reply);
    if (with_code) {
        cake__reply_text(reply, "library_code");
        cake__reply_bulk(reply, code);
    }
}

/* Pushes a list of the code of the libraries whose names match, and returns its length. */
static int push_libraries(lua_State *lua, cake__resp_call_t *call, cake_slice_t pattern)
{
    int all = push_keys(lua, LIBRARY, NULL), count = 0;
    for (int i = 1; i <= all; i++) {
        cake__found_t found;
        cake_slice_t name;
        record_name_t library;
        lua_rawgeti(lua, -1, i);
        bool exists = cake__raw_get(call->txn, text_at(lua, -1), &found);
        lua_pop(lua, 1);
        if (exists && parse_library_name(found.value, &name, &library) == NULL && cake__glob_match(pattern, name)) {
            push_text(lua, found.value);
            lua_rawseti(lua, -2, ++count);
        }
    }
    return count;
}

static int list_libraries(lua_State *lua)
{
    cake__resp_call_t *call = cake__scripts_in(lua)->call;
    cake_slice_t pattern = cake__slice_str("*");
    bool with_code = false;
    for (size_t i = 2; i < call->argc; i++) {
        if (cake__arg_is(call->argv[i], "withcode")) {
            with_code = true;
        } else if (cake__arg_is(call->argv[i], "libraryname") && i + 1 < call->argc) {
            pattern = call->argv[++i];
        } else {
            cake__syntax_error(call);
            return 0;
        }
    }
    int count = push_libraries(lua, call, pattern);
    cake__reply_array(&call->reply, (size_t)count);
    for (int i = 1; i <= count; i++) {
        lua_settop(lua, 1);
        lua_rawgeti(lua, 1, i);
        if (run_library(lua, text_at(lua, 2)))
            reply_library(lua, &call->reply, text_at(lua, 2), with_code);
    }
    return 0;
}

static void run_function_list(cake__resp_call_t *call)
{
    cake__script_enter(call, CAKE__SCRIPT_FUNCTION, list_libraries, NULL);
}

static int count_libraries(lua_State *lua)
{
    cake__function_stats_t stats = {.libraries = (uint64_t)push_keys(lua, LIBRARY, NULL)};
    stats.functions = (uint64_t)push_keys(lua, FUNCTION, NULL);
    cake__function_stats_reply(&cake__scripts_in(lua)->call->reply, &stats);
    return 0;
}

static void run_function_stats(cake__resp_call_t *call)
{
    cake__script_enter(call, CAKE__SCRIPT_FUNCTION, count_libraries, NULL);
}

static int flush_libraries(lua_State *lua)
{
    cake__resp_call_t *call = cake__scripts_in(lua)->call;
    if (!cake__script_check_flush(call, "FUNCTION"))
        return 0;
    delete_all(lua, FUNCTION, NULL);
    delete_all(lua, LIBRARY, NULL);
    cake__reply_ok(&call->reply);
    return 0;
}

static void run_function_flush(cake__resp_call_t *call)
{
    cake__script_enter(call, CAKE__SCRIPT_FUNCTION, flush_libraries, NULL);
}

/* ---- FUNCTION DUMP and RESTORE ----------------------------------------------------------------------------------- */

/* The payload is that of Redis: the RDB records of the libraries, a version and a checksum. */
static int dump_libraries(lua_State *lua)
{
    cake__scripts_t *scripts = cake__scripts_in(lua);
    const int count = push_libraries(lua, scripts->call, cake__slice_str("*"));
    cake__buf_clear(&scripts->out);
    for (int i = 1; i <= count; i++) {
        lua_rawgeti(lua, -1, i);
        cake__put_u8(&scripts->out, CAKE__RDB_OP_FUNCTION);
        cake__rdb_put_string(&scripts->out, text_at(lua, -1));
        lua_pop(lua, 1);
    }
    cake__rdb_dump_seal(&scripts->out, CAKE__RDB_VERSION_REDIS_7_0);
    if (scripts->out.err != 0)
        cake__script_abort(lua, CAKE__SCRIPT_NO_MEMORY);
    cake__reply_bulk(&scripts->call->reply, cake__buf_slice(&scripts->out));
    return 0;
}

static void run_function_dump(cake__resp_call_t *call)
{
    cake__script_enter(call, CAKE__SCRIPT_FUNCTION, dump_libraries, NULL);
}

/* Pushes a list of the code in a payload, and returns its length, or -1 if the payload is refused. The input owns no
 * memory, so a Lua error may unwind through this function. */
static int push_payload(lua_State *lua, cake_slice_t payload)
{
    cake__scripts_t *scripts = cake__scripts_in(lua);
    uint64_t room = cake__max_u64(EXPANDED_MIN, EXPANSION_MAX * (uint64_t)payload.len);
    cake__rdb_input_t input;
    int count = 0;
    cake__rdb_dump_unseal(&input, payload, scripts->alloc);
    lua_newtable(lua);
    while (input.err == 0 && input.at < input.end) {
        const bool is_library = cake__rdb_get_le(&input, 1) == CAKE__RDB_OP_FUNCTION;
        const cake__rdb_stored_t stored = cake__rdb_get_stored(&input);
        cake__rdb_source_t source;
        if (!is_library || input.err != 0 || stored.len > room)
            return -1;
        room -= stored.len;
        cake__rdb_source_open(&source, stored);
        cake__buf_clear(&scripts->out);
        push_text(lua, cake__rdb_take_string(&input, &source, stored.len, &scripts->out));
        lua_rawseti(lua, -2, ++count);
    }
    return input.err == 0 ? count : -1;
}

static cake_slice_t push_code(lua_State *lua, int list, int position)
{
    lua_settop(lua, list);
    lua_rawgeti(lua, list, position);
    return text_at(lua, -1);
}

static int restore_libraries(lua_State *lua)
{
    cake__resp_call_t *call = cake__scripts_in(lua)->call;
    const int policy = call->argc == 3 ? POLICY_APPEND : cake__arg_index(call->argv[3], policies);
    if (policy < 0 || call->argc > 4) {
        cake__reply_error(&call->reply,
                          "ERR Wrong restore policy given, value should be either FLUSH, APPEND or REPLACE.");
        return 0;
    }
    const int count = push_payload(lua, call->argv[2]), list = lua_gettop(lua);
    if (count < 0) {
        cake__reply_error(&call->reply,
                          "ERR DUMP payload version or checksum are wrong, or its libraries are damaged or too large");
        return 0;
    }
    for (int i = 1; i <= count; i++) {
        if (!check_library(call, push_code(lua, list, i), (policy_t)policy))
            return 0;
    }
    if (policy == POLICY_FLUSH) {
        delete_all(lua, FUNCTION, NULL);
        delete_all(lua, LIBRARY, NULL);
    }
    for (int i = 1; i <= count; i++) {
        if (store_library(lua, call, push_code(lua, list, i)).len == 0) {
            cake__txn_refuse(call->txn,
                             "a library fails to load, or one of its functions already exists; nothing was restored");
            return 0;
        }
    }
    cake__reply_ok(&call->reply);
    return 0;
}

static void run_function_restore(cake__resp_call_t *call)
{
    cake__script_enter(call, CAKE__SCRIPT_FUNCTION, restore_libraries, NULL);
}

/* ---- The commands ------------------------------------------------------------------------------------------------ */

static void run_function_help(cake__resp_call_t *call)
{
    cake__script_help(call, "FUNCTION <subcommand> [<arg> ...]. Subcommands are:\nLOAD [REPLACE] <code>\n"
                            "DELETE <library>\nLIST [LIBRARYNAME <pattern>] [WITHCODE]\nSTATS\n"
                            "FLUSH [ASYNC|SYNC]\nKILL\nDUMP\nRESTORE <payload> [FLUSH|APPEND|REPLACE]");
}

static void run_function(cake__resp_call_t *call)
{
    if (call->db.has_dataset || strcmp(call->txn->db->keyspace, CAKE_FUNCTIONS_KEYSPACE) == 0)
        cake__script_dispatch(call, "FUNCTION");
    else
        cake__reply_error(
            &call->reply,
            "ERR FUNCTION is not allowed inside MULTI, because a transaction can write to only one database");
}

/* clang-format off */
static const cake__command_t function_subcommands[] = {
    {"delete", run_function_delete, 3, CMD_ADMIN, GROUP_SCRIPTING, NO_KEYS,
     "library", "Deletes a library.", .categories = ACL_WRITE | ACL_SCRIPTING},
    {"dump", run_function_dump, 2, 0, GROUP_SCRIPTING, NO_KEYS, "", "Serializes all libraries."},
    {"flush", run_function_flush, -2, CMD_ADMIN, GROUP_SCRIPTING, NO_KEYS,
     "[ASYNC|SYNC]", "Deletes all libraries.", .categories = ACL_WRITE | ACL_SCRIPTING},
    {"kill", cake__run_script_kill, 2, CMD_ADMIN, GROUP_SCRIPTING, NO_KEYS,
     "", "Aborts a slow function.", .role = ROLE_KILL},
    {"list", run_function_list, -2, 0, GROUP_SCRIPTING, NO_KEYS,
     "[LIBRARYNAME pattern] [WITHCODE]", "Lists libraries and their functions."},
    {"load", run_function_load, -3, CMD_ADMIN, GROUP_SCRIPTING, NO_KEYS,
     "[REPLACE] code", "Stores a library.", .categories = ACL_WRITE | ACL_SCRIPTING},
    {"restore", run_function_restore, -3, CMD_ADMIN, GROUP_SCRIPTING, NO_KEYS,
     "payload [FLUSH|APPEND|REPLACE]", "Stores the libraries of a dump.", .categories = ACL_WRITE | ACL_SCRIPTING},
    {"stats", run_function_stats, 2, 0, GROUP_SCRIPTING, NO_KEYS, "", "Counts libraries and functions."},
    {"help", run_function_help, 2, CMD_ADMIN, GROUP_SCRIPTING, NO_KEYS, "", "Lists the subcommands."},
    {NULL},
};

const cake__command_t cake__function_commands[] = {
    {"fcall", run_fcall, -3, CMD_MAY_WRITE | CMD_INDIRECT | CMD_NO_SCRIPT, GROUP_SCRIPTING,
     {KEY_COUNT(2, KEY_RW | KEY_ACCESS | KEY_UPDATE)},
     "function numkeys [key...] [argument...]", "Calls a function.", .doc_in_data = "read-only"},
    {"fcall_ro", run_fcall, -3, CMD_INDIRECT | CMD_NO_SCRIPT, GROUP_SCRIPTING, {KEY_COUNT(2, KEY_RO | KEY_ACCESS)},
     "function numkeys [key...] [argument...]", "Calls a function that may not write."},
    {"function", run_function, -2, CMD_MAY_WRITE | CMD_INDIRECT | CMD_NO_SCRIPT | CMD_OWN_DISPATCH, GROUP_SCRIPTING,
     NO_KEYS,
     "", "Manages libraries of functions.", .role = ROLE_FUNCTION, .subcommands = function_subcommands,
     .doc_right = "admin (`DUMP`, `LIST`, `STATS`: any user)"},
    {NULL},
};
/* clang-format on */
