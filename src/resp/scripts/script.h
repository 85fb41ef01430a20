/* script.h: Lua scripts and functions, each of which runs as one command.
 *
 *      eval.c        EVAL, EVALSHA and SCRIPT           state.c       the Lua state, and the limits of a script
 *      functions.c   FCALL and FUNCTION                 sandbox.c     what scripts may use of Lua
 *      stored.c      the scripts of a dataset           redis_api.c   redis.call, and the rest of `redis`
 *      value.c       replies and Lua values             patterns.c    string.find and its relatives
 *      json.c, msgpack.c, struct.c                      cjson, cmsgpack and struct
 *
 * A script runs in a transaction like any other command, and only one script runs in a Lua state at a time, on any
 * thread. A script that exceeds its time or memory fails the transaction, and has then written nothing. No script sees
 * what an earlier one has left in the state.
 *
 * Nothing can interrupt a C function. Each one that a script can reach must therefore allocate as it works, charge
 * *steps*, or take no longer than one pass over its arguments. A step is about one Lua instruction. */
#ifndef CAKE_RESP_SCRIPTS_SCRIPT_H
#define CAKE_RESP_SCRIPTS_SCRIPT_H

#include "resp/commands/args.h"
#include "resp/scripts/caller.h"

typedef struct lua_State lua_State; /* The declaration repeats that of <lua.h>. */
typedef int (*cake__lua_fn)(lua_State *lua);

#define CAKE__SCRIPT_BYTES (64u << 20) /* A script may add this much to Lua's heap, and reply with this much. */
#define CAKE__SHA_TEXT     41u

#define CAKE__SCRIPT_NO_MEMORY "not enough memory to run the script; nothing was written"

struct cake__scripts {
    const cake_alloc_t *alloc;
    lua_State *lua;
    size_t bytes;  /* The heap has this size. */
    size_t kept;   /* The heap had this size after the last collection. */
    size_t large;  /* The heap has this many large blocks, on which a single instruction can take long. */
    size_t count;  /* So many scripts are cached, and may be evicted. */
    size_t pinned; /* So many scripts come from SCRIPT LOAD. */
    uint64_t runs;
    bool has_garbage; /* A collection would free memory that `bytes` does not include. */
    cake__buf_t out;  /* The buffer holds the reply of a nested command, or the bytes that a library is packing. */

    /* The remaining members belong to the running script. */
    cake__resp_call_t *call; /* If no script is running, the pointer is NULL, and no limits apply. */
    cake__script_kind_t kind;
    const void *arg;
    char name[64]; /* Error messages show this digest or function name. */
    cake__random_t random;
    unsigned version; /* Nested commands reply in this protocol version. */
    uint64_t steps;
    uint64_t clock_step; /* The clock is read again at this step. */
    uint64_t limit_ms, until_ns;
    char too_long[96]; /* The script fails with this message when it exceeds limit_ms. */
    size_t bytes_max;
    bool is_read_only;
    bool is_loading;      /* The code of a library is running, and may only register functions. */
    bool has_switched_db; /* The script has selected a database that it cannot use. */
    bool is_in_cjson;     /* cjson would leak its buffer if an allocation were refused. */
    const char *problem;  /* If set, the script is being aborted for this reason. */
};

/* Calls fn, which replies, in the caller's Lua state and within the limits of a script. */
void cake__script_enter(cake__resp_call_t *call, cake__script_kind_t kind, cake__lua_fn fn, const void *arg);
void cake__scripts_free(cake__scripts_t *scripts);
/* Compiles and caches the script of an EVAL without running it. The function replies only with an error. */
void cake__script_cache_only(cake__resp_call_t *call);
/* Returns whether the command is EVAL, EVALSHA or one of their read-only forms. */
bool cake__is_eval(const cake__command_t *command);
/* Appends the text of the script that such a command would run, and caches the script of EVAL. Returns false after an
 * error reply. */
bool cake__script_find_text(cake__resp_call_t *call, cake__buf_t *text);

void cake__script_digest(cake_slice_t text, char sha[CAKE__SHA_TEXT]);
/* Truncates a number. Returns INT64_MIN if the number is out of range. */
int64_t cake__script_integer(double number);

/* ---- Limits. From here on, a function that accepts a lua_State may raise a Lua error. ---------------------------- */

cake__scripts_t *cake__scripts_in(lua_State *lua);
/* Aborts the script in a way that pcall cannot catch. */
void cake__script_abort(lua_State *lua, const char *problem);
void cake__script_spend(lua_State *lua, uint64_t steps);
/* Checks the time limit. Call this function after work whose duration is unknown. */
void cake__script_check_clock(lua_State *lua);
/* Aborts the script unless this many bytes, besides the heap, fit into its memory limit. */
void cake__script_reserve(lua_State *lua, uint64_t bytes);

/* ---- Compiling, running and caching ------------------------------------------------------------------------------ */

/* Pushes the compiled function. Returns false, and pushes an error message, if the text does not compile. */
bool cake__script_compile(lua_State *lua, cake_slice_t text, const char *source);
/* Calls the function below this many arguments, and pushes its result. Returns false if that is an error table. */
bool cake__script_run(lua_State *lua, int arguments);

/* Pushes the cached value for the key on the stack. Returns false, and pushes nothing, if there is none. */
bool cake__script_cache_find(lua_State *lua);
/* Caches the value on the stack under the key below it. Both stay on the stack. */
void cake__script_cache_add(lua_State *lua);
/* Keeps that value until cake__script_cache_flush. Returns false if the loaded scripts use too much memory. */
bool cake__script_pin(lua_State *lua);
void cake__script_cache_flush(lua_State *lua);

/* ---- Libraries --------------------------------------------------------------------------------------------------- */

void cake__script_make_globals(lua_State *lua);
/* Each of the next four functions pushes a library. */
int cake__script_open_redis(lua_State *lua);
int cake__script_open_json(lua_State *lua);
int cake__script_open_msgpack(lua_State *lua);
int cake__script_open_struct(lua_State *lua);
/* Replaces the pattern functions in the string library on the stack. */
void cake__script_set_patterns(lua_State *lua);
/* Implements redis.register_function. */
int cake__script_register(lua_State *lua);

/* ---- Values ------------------------------------------------------------------------------------------------------ */

/* Pushes the value of the reply at *at, and moves *at past that reply. */
void cake__script_push_reply(lua_State *lua, const uint8_t **at);
/* Pushes the table {err = text}. */
void cake__script_push_error(lua_State *lua, const char *text);
/* Pushes scripts->out as a string. */
void cake__script_push_packed(lua_State *lua);
/* Pushes the table of keys and the table of arguments. Returns false after an error reply. */
bool cake__script_push_args(lua_State *lua);
/* Replies with the value on the stack, and pops it. */
void cake__script_reply(lua_State *lua);

/* ---- What scripts and functions have in common (eval.c) ---------------------------------------------------------- */

/* A flag is a bit, whose name is in cake__script_flags. Only the first two flags have an effect. */
#define CAKE__SCRIPT_NO_WRITES 1u
#define CAKE__SCRIPT_ALLOW_OOM 2u

/* The list ends with NULL. */
extern const char *const cake__script_flags[];
/* Returns the bit of a flag, or 0 if the name is unknown. */
unsigned cake__script_flag(cake_slice_t name);
/* Applies flags to the running script. Returns false after an error reply. */
bool cake__script_apply_flags(lua_State *lua, unsigned flags);

/* Removes a first line such as "#!lua name=x" from a text. The line feed stays, so that lines keep their numbers. */
bool cake__script_shebang(cake_slice_t *text, cake_slice_t *shebang);
/* Removes and returns the text before the next separator. */
cake_slice_t cake__script_split(cake_slice_t *text, char separator);
/* Removes a prefix in any case. Returns false if the word does not have it. */
bool cake__script_strip_prefix(cake_slice_t *word, const char *prefix);

/* The functions below serve both SCRIPT and FUNCTION, whose name `command` is. */
void cake__script_dispatch(cake__resp_call_t *call, const char *command);
/* Checks the option of FLUSH. Returns false after an error reply. */
bool cake__script_check_flush(cake__resp_call_t *call, const char *command);
void cake__script_help(cake__resp_call_t *call, const char *lines);
void cake__run_script_kill(cake__resp_call_t *call);

/* The Lua registry has these tables. */
#define CAKE__SCRIPT_GLOBALS "datacake.globals" /* Scripts see these globals through a view (sandbox.c). */
#define CAKE__SCRIPT_CACHE   "datacake.scripts" /* The key is the digest of a script, or the code of a library. */
#define CAKE__SCRIPT_PINNED  "datacake.pinned"  /* The table has the scripts from SCRIPT LOAD. */
#define CAKE__SCRIPT_LOCALS  "datacake.own"     /* Libraries keep their state for the running script here. */

#endif
