/* Libraries of functions are documents, so every node has them, also after a restart:
 *
 *      library/NAME     its code
 *      function/NAME    the name of its library; both names in small letters
 *
 * Each FCALL runs the code anew, which registers the functions, and then calls one of these: so a call leaves nothing
 * in the library's variables, and all nodes answer alike. After two nodes have changed a library at the same time, a
 * function's document may name one that does not have it: it is not found then. */
#include <stdio.h>

#include <datacake/users.h>
#include <lauxlib.h>

#include "types/engine/db.h"
#include "resp/scripts/script.h"
#include "types/engine/direct.h"
#include "store/frontend.h"

#define LIBRARY      "library/"
#define FUNCTION     "function/"
#define NAME_LEN_MAX 200u
#define NAME_RULE    "names must consist of 1 to 200 letters, numbers, or underscores(_)"

enum { NAME = 1, CALLBACK, FLAGS, DESCRIPTION }; /* of a function that is registered */

typedef struct {
    char data[sizeof FUNCTION + NAME_LEN_MAX];
    cake_slice_t key, name;
} place_t;

/* False: this is no name. */
static bool find_place(const char *prefix, cake_slice_t name, place_t *place)
{
    size_t len = strlen(prefix);
    if (name.len == 0 || name.len > NAME_LEN_MAX)
        return false;
    memcpy(place->data, prefix, len + 1);
    for (size_t i = 0; i < name.len; i++) {
        char letter = ((const char *)name.data)[i];
        letter = (char)(letter >= 'A' && letter <= 'Z' ? letter | 32 : letter);
        if (!((letter >= 'a' && letter <= 'z') || (letter >= '0' && letter <= '9') || letter == '_'))
            return false;
        place->data[len + i] = letter;
    }
    place->key = cake__slice(place->data, len + name.len);
    place->name = cake__slice(place->data + len, name.len);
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

/* ---- running a library --------------------------------------------------------------------------------------------*/

/* Makes name, callback, flags and description the arguments. */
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
        int place = 0;
        while (names[place] != NULL &&
               (lua_type(lua, -2) != LUA_TSTRING || !cake__word_is(text_at(lua, -2), names[place])))
            place++;
        if (names[place] == NULL)
            luaL_error(lua, "unknown argument given to server.register_function");
        lua_replace(lua, 2 + place);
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
    place_t place;
    if (!cake__scripts_in(lua)->is_loading)
        return luaL_error(lua, "server.register_function can only be called on FUNCTION LOAD command");
    spread_arguments(lua);
    if (!find_place(FUNCTION, text_at(lua, 1), &place))
        return luaL_error(lua, "Function " NAME_RULE);
    if (!lua_isfunction(lua, 2))
        return luaL_error(lua, "callback argument given to server.register_function must be a function");
    if (!lua_isnil(lua, 4) && lua_type(lua, 4) != LUA_TSTRING)
        return luaL_error(lua, "description argument given to server.register_function must be a string");
    lua_pushinteger(lua, flags_at(lua, 3));
    lua_replace(lua, 3);
    lua_getfield(lua, LUA_REGISTRYINDEX, CAKE__SCRIPT_OWN);
    lua_getfield(lua, -1, "functions");
    push_text(lua, place.key);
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

/* Pushes its functions, by the keys of their documents. False: answered. */
static bool run_library(lua_State *lua, cake_slice_t code)
{
    cake__scripts_t *scripts = cake__scripts_in(lua);
    cake_slice_t heading;
    int functions = lua_gettop(lua) + 1;
    lua_newtable(lua);
    lua_getfield(lua, LUA_REGISTRYINDEX, CAKE__SCRIPT_OWN);
    lua_pushvalue(lua, functions);
    lua_setfield(lua, -2, "functions");
    push_text(lua, code);
    if (!cake__script_heading(&code, &heading)) { /* written by other means than FUNCTION */
        cake__reply_error(&scripts->call->reply, "ERR Missing library metadata");
        return false;
    }
    if (!cake__script_recall(lua)) {
        if (!cake__script_compile(lua, code, "@user_function")) {
            cake__reply_error(&scripts->call->reply, "ERR Error compiling function: %s", lua_tostring(lua, -1));
            return false;
        }
        cake__script_remember(lua);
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

/* ---- FCALL --------------------------------------------------------------------------------------------------------*/

typedef struct {
    place_t function;
    cake_slice_t code;
} wanted_t;

static int call_function(lua_State *lua)
{
    cake__scripts_t *scripts = cake__scripts_in(lua);
    const wanted_t *wanted = scripts->arg;
    note_name(lua, scripts->call->words[1]);
    if (!run_library(lua, wanted->code))
        return 0;
    push_text(lua, wanted->function.key);
    lua_rawget(lua, -2);
    if (lua_isnil(lua, -1)) {
        cake__reply_error(&scripts->call->reply, "ERR Function not found");
        return 0;
    }
    lua_rawgeti(lua, -1, FLAGS);
    scripts->only_reads = cake__word_is(scripts->call->words[0], "fcall_ro");
    if (!cake__script_take_flags(lua, (unsigned)lua_tointeger(lua, -1)))
        return 0;
    lua_rawgeti(lua, -2, CALLBACK);
    if (!cake__script_push_words(lua))
        return 0;
    (void)cake__script_run(lua, 2);
    cake__script_answer(lua);
    return 0;
}

/* Past the transaction, which is that of the client's database. *doc NULL: there is none. */
static int read_document(const cake__resp_call_t *call, const char *prefix, cake_slice_t name, place_t *place,
                         cake_doc_t **doc)
{
    if (!find_place(prefix, name, place))
        return 0;
    const cake_key_t key = cake_key_bytes(place->key.data, place->key.len);
    int err = cake__store_get_in_work(call->txn->store, CAKE_FUNCTIONS_KEYSPACE, &key, 1, doc);
    return err == CAKE_ENOTFOUND ? 0 : err;
}

static void call_from_dataset(cake__resp_call_t *call)
{
    wanted_t wanted;
    place_t place;
    cake__found_t function, library;
    if (!find_place(FUNCTION, call->words[1], &wanted.function) ||
        !cake__raw_get(call->txn, wanted.function.key, &function) || !find_place(LIBRARY, function.value, &place) ||
        !cake__raw_get(call->txn, place.key, &library)) {
        cake__reply_error(&call->reply, "ERR Function not found");
        return;
    }
    wanted.code = library.value;
    cake__script_enter(call, call_function, &wanted);
}

void cake__command_fcall(cake__resp_call_t *call)
{
    if (call->is_consistent) {
        call_from_dataset(call);
        return;
    }
    wanted_t wanted;
    place_t place;
    cake_doc_t *function = NULL, *library = NULL;
    int err = read_document(call, FUNCTION, call->words[1], &wanted.function, &function);
    if (function != NULL)
        err = read_document(call, LIBRARY, cake_doc_value(function), &place, &library);
    if (err != 0) {
        cake__reply_error(&call->reply, "ERR %s", cake_strerror(err));
    } else if (library == NULL) {
        cake__reply_error(&call->reply, "ERR Function not found");
    } else {
        wanted.code = cake_doc_value(library);
        cake__script_enter(call, call_function, &wanted);
    }
    cake_doc_free(library);
    cake_doc_free(function);
}

/* ---- FUNCTION -----------------------------------------------------------------------------------------------------*/

typedef struct {
    cake__buf_t *keys;
    const cake_slice_t *value; /* NULL: any */
} gathering_t;

static bool on_found(void *arg, const cake__found_t *found)
{
    const gathering_t *gathering = arg;
    if (gathering->value == NULL || cake__slice_equal(found->value, *gathering->value))
        cake__put_string(gathering->keys, found->key);
    return true;
}

/* Pushes a list of the keys with a prefix, and returns its length. Lua's errors may not leave a scan. */
static int push_keys(lua_State *lua, const char *prefix, const cake_slice_t *value)
{
    cake__scripts_t *scripts = cake__scripts_in(lua);
    int count = 0;
    cake__buf_clear(&scripts->out);
    const cake__range_t range = {.prefix = cake__slice_str(prefix), .keys_only = value == NULL};
    cake__raw_scan(scripts->call->txn, &range, on_found, &(gathering_t){&scripts->out, value});
    if (scripts->out.err != 0)
        cake__script_end(lua, CAKE__SCRIPT_NO_MEMORY);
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

/* Of "#!lua name=x". Returns what is wrong with it. */
static const char *read_name(cake_slice_t code, cake_slice_t *name, place_t *library)
{
    cake_slice_t heading;
    *name = cake__slice(NULL, 0);
    if (!cake__script_heading(&code, &heading))
        return "Missing library metadata";
    if (!cake__word_is(cake__script_cut(&heading, ' '), "lua"))
        return "Engine not found";
    while (heading.len > 0) {
        cake_slice_t word = cake__script_cut(&heading, ' ');
        if (word.len == 0)
            continue;
        if (name->data != NULL || !cake__script_option(&word, "name="))
            return "Invalid metadata value given";
        *name = word;
    }
    if (name->data == NULL)
        return "Library name was not given";
    return find_place(LIBRARY, *name, library) ? NULL : "Library " NAME_RULE;
}

/* Of those on the stack. False: answered. */
static bool are_functions_free(lua_State *lua, cake__resp_call_t *call, const place_t *library)
{
    bool has_some = false;
    for (lua_pushnil(lua); lua_next(lua, -2) != 0; lua_pop(lua, 1)) {
        cake__found_t found;
        place_t other;
        has_some = true;
        if (cake__raw_get(call->txn, text_at(lua, -2), &found) && !cake__slice_equal(found.value, library->name) &&
            find_place(LIBRARY, found.value, &other) && cake__raw_get(call->txn, other.key, &found)) {
            lua_rawgeti(lua, -1, NAME);
            cake__reply_error(&call->reply, "ERR Function %s already exists", lua_tostring(lua, -1));
            return false;
        }
    }
    if (!has_some)
        cake__reply_error(&call->reply, "ERR No functions registered");
    return has_some;
}

static void load(lua_State *lua, cake__resp_call_t *call)
{
    cake_slice_t code = call->words[call->count - 1], name;
    cake__found_t found;
    place_t library;
    bool replaces = call->count == 4 && cake__word_is(call->words[2], "replace");
    const char *problem = call->count > 3 && !replaces ? "Unknown option given" : read_name(code, &name, &library);
    if (problem != NULL) {
        cake__reply_error(&call->reply, "ERR %s", problem);
        return;
    }
    if (!replaces && cake__raw_get(call->txn, library.key, &found)) {
        cake__reply_error(&call->reply, "ERR Library '%.*s' already exists", (int)name.len, (const char *)name.data);
        return;
    }
    if (call->is_consistent && call->txn->direct->full_disk != NULL) {
        cake__direct_reject_growth(call->txn, call->txn->direct->full_disk);
        return;
    }
    if (call->is_consistent && call->txn->direct->is_full) {
        cake__reply_error(&call->reply, CAKE__OVER_MAXMEMORY);
        return;
    }
    note_name(lua, name);
    if (!run_library(lua, code) || !are_functions_free(lua, call, &library))
        return;
    delete_all(lua, FUNCTION, &library.name);
    cake__raw_put(call->txn, library.key, code);
    for (lua_pushnil(lua); lua_next(lua, -2) != 0; lua_pop(lua, 1))
        cake__raw_put(call->txn, text_at(lua, -2), library.name);
    cake__reply_bulk(&call->reply, name);
}

static void delete_library(lua_State *lua, cake__resp_call_t *call)
{
    cake__found_t found;
    place_t library;
    if (!find_place(LIBRARY, call->words[2], &library) || !cake__raw_get(call->txn, library.key, &found)) {
        cake__reply_error(&call->reply, "ERR Library not found");
        return;
    }
    delete_all(lua, FUNCTION, &library.name);
    cake__raw_delete(call->txn, library.key);
    cake__reply_status(&call->reply, "OK");
}

/* The one on the stack. */
static void tell_function(lua_State *lua, const cake__reply_t *reply)
{
    cake__reply_map(reply, 3);
    cake__reply_text(reply, "name");
    lua_rawgeti(lua, -1, NAME);
    cake__reply_bulk(reply, text_at(lua, -1));
    cake__reply_text(reply, "description");
    lua_rawgeti(lua, -2, DESCRIPTION);
    cake__script_answer(lua);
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

/* Its functions are on the stack. */
static void tell_library(lua_State *lua, const cake__reply_t *reply, cake_slice_t code, bool with_code)
{
    cake_slice_t name;
    place_t library;
    size_t count = 0;
    (void)read_name(code, &name, &library);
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
        tell_function(lua, reply);
    if (with_code) {
        cake__reply_text(reply, "library_code");
        cake__reply_bulk(reply, code);
    }
}

/* Pushes a list of the code of each library with such a name, and returns its length. */
static int push_libraries(lua_State *lua, cake__resp_call_t *call, cake_slice_t pattern)
{
    int all = push_keys(lua, LIBRARY, NULL), count = 0;
    for (int i = 1; i <= all; i++) {
        cake__found_t found;
        cake_slice_t name;
        place_t library;
        lua_rawgeti(lua, -1, i);
        bool is_there = cake__raw_get(call->txn, text_at(lua, -1), &found);
        lua_pop(lua, 1);
        if (is_there && read_name(found.value, &name, &library) == NULL && cake__glob(pattern, name)) {
            push_text(lua, found.value);
            lua_rawseti(lua, -2, ++count);
        }
    }
    return count;
}

static void list(lua_State *lua, cake__resp_call_t *call)
{
    cake_slice_t pattern = cake__slice_str("*");
    bool with_code = false;
    for (size_t i = 2; i < call->count; i++) {
        if (cake__word_is(call->words[i], "withcode")) {
            with_code = true;
        } else if (cake__word_is(call->words[i], "libraryname") && i + 1 < call->count) {
            pattern = call->words[++i];
        } else {
            cake__syntax_error(call);
            return;
        }
    }
    int count = push_libraries(lua, call, pattern);
    cake__reply_array(&call->reply, (size_t)count);
    for (int i = 1; i <= count; i++) {
        lua_settop(lua, 1);
        lua_rawgeti(lua, 1, i);
        if (run_library(lua, text_at(lua, 2)))
            tell_library(lua, &call->reply, text_at(lua, 2), with_code);
    }
}

static void tell_counts(lua_State *lua, const cake__reply_t *reply)
{
    cake__reply_map(reply, 2);
    cake__reply_text(reply, "running_script");
    cake__reply_null(reply);
    cake__reply_text(reply, "engines");
    cake__reply_map(reply, 1);
    cake__reply_text(reply, "LUA");
    cake__reply_map(reply, 2);
    cake__reply_text(reply, "libraries_count");
    cake__reply_integer(reply, push_keys(lua, LIBRARY, NULL));
    cake__reply_text(reply, "functions_count");
    cake__reply_integer(reply, push_keys(lua, FUNCTION, NULL));
}

static int manage(lua_State *lua)
{
    cake__resp_call_t *call = cake__scripts_in(lua)->call;
    const cake_slice_t what = call->words[1];
    if (cake__word_is(what, "load") && call->count > 2) {
        load(lua, call);
    } else if (cake__word_is(what, "delete") && call->count == 3) {
        delete_library(lua, call);
    } else if (cake__word_is(what, "flush")) {
        if (!cake__script_is_flush(call, "FUNCTION"))
            return 0;
        delete_all(lua, FUNCTION, NULL);
        delete_all(lua, LIBRARY, NULL);
        cake__reply_status(&call->reply, "OK");
    } else if (cake__word_is(what, "list")) {
        list(lua, call);
    } else if (cake__word_is(what, "stats") && call->count == 2) {
        tell_counts(lua, &call->reply);
    } else if (cake__word_is(what, "help") && call->count == 2) {
        cake__script_help(call, "FUNCTION <subcommand> [<arg> ...]. Subcommands are:\nLOAD [REPLACE] <code>\n"
                                "DELETE <library>\nLIST [LIBRARYNAME <pattern>] [WITHCODE]\nSTATS\n"
                                "FLUSH [ASYNC|SYNC]\nKILL");
    } else {
        cake__script_unknown(call, "FUNCTION");
    }
    return 0;
}

void cake__command_function(cake__resp_call_t *call)
{
    if (call->is_consistent || strcmp(call->txn->db->keyspace, CAKE_FUNCTIONS_KEYSPACE) == 0)
        cake__script_enter(call, manage, NULL);
    else
        cake__reply_error(
            &call->reply,
            "ERR FUNCTION is not allowed inside MULTI, because a transaction can write to only one database");
}
