/* script.h: programs in Lua that run as one command.
 *
 *      state.c       the one Lua state of a server; the time and memory that a script has
 *      sandbox.c     what scripts may use of Lua
 *      patterns.c    string.find and its relatives, which end in time
 *      json.c, msgpack.c, struct.c     cjson, cmsgpack, struct
 *      call.c        redis.call and what else there is of `redis`
 *      value.c       answers <-> values
 *      commands.c    EVAL, EVALSHA, SCRIPT: scripts that are known by their digests
 *      stored.c      the scripts of the consistent databases
 *      functions.c   FCALL, FUNCTION: libraries of functions
 *
 * A script runs within a step, as any command: what it writes is pending, and one step runs at a time, on whichever
 * thread. A script that takes too long or too much fails its step, and has written nothing. What it leaves in the state
 * no later script sees.
 *
 * Nothing interrupts a function in C. So each that a script can reach either allocates as it goes, or spends steps, or
 * takes no longer than one pass over its arguments. */
#ifndef CAKE_RESP_SCRIPTS_SCRIPT_H
#define CAKE_RESP_SCRIPTS_SCRIPT_H

#include "base/random.h"
#include "resp/commands/command.h"

typedef struct lua_State lua_State; /* as <lua.h> has it */
typedef int (*cake__lua_fn)(lua_State *lua);

#define CAKE__SCRIPT_MS    50u /* A script runs this long before it is moved to the script thread (clients/step.h). */
#define CAKE__SCRIPT_BYTES (64u << 20) /* that one may add to Lua's heap; and of its answer */
#define CAKE__SHA_TEXT     41u

#define CAKE__SCRIPT_NO_MEMORY "not enough memory to run the script; nothing was written"

typedef struct cake__scripts {
    const cake_alloc_t *alloc;
    lua_State *lua;
    size_t bytes, kept; /* of the heap: now, and after the last collection */
    size_t large;       /* blocks in it, with which one instruction can take long */
    size_t count;       /* This is the number of cached scripts, which may be evicted. */
    size_t pinned;      /* This is the number of scripts from SCRIPT LOAD. */
    uint64_t runs;
    bool has_garbage; /* of which `bytes` does not tell */
    cake__buf_t out;  /* what a command has answered the script, or what is being packed */
    /* the one that runs */
    cake__resp_call_t *call; /* NULL: none does, and there are no limits */
    const void *arg;
    char name[64]; /* a digest, or of a function */
    cake__random_t random;
    unsigned version;           /* of the protocol, in which commands answer it */
    uint64_t steps, clock_step; /* a step is about an instruction; then the clock is read again */
    uint64_t limit_ms, until_ns;
    char too_long[96]; /* This is the message for exceeding limit_ms. */
    size_t bytes_max;
    bool is_read_only, is_loading; /* is_loading: a library, which only registers functions */
    bool has_switched_db;          /* it has selected another database */
    bool is_in_cjson;              /* which would lose its buffer if an allocation were refused */
    const char *problem;           /* why it may not go on */
} cake__scripts_t;

/* Calls fn, which answers, in the state of the client's server, with the limits of a script. */
void cake__script_enter(cake__resp_call_t *call, cake__lua_fn fn, const void *arg);
void cake__scripts_free(cake__scripts_t *scripts);
void cake__script_digest(cake_slice_t text, char sha[CAKE__SHA_TEXT]);
int64_t cake__script_integer(double number); /* INT64_MIN: it is none */

/* ---- within Lua: these may leave by lua_error ---------------------------------------------------------------------*/

cake__scripts_t *cake__scripts_in(lua_State *lua);
void cake__script_abort(lua_State *lua, const char *problem); /* so that no pcall lets it go on */
void cake__script_spend(lua_State *lua, uint64_t steps);
void cake__script_check_clock(lua_State *lua);             /* at the clock: after what may have taken any time */
void cake__script_reserve(lua_State *lua, uint64_t bytes); /* beside the heap */
/* Pushes a function. False: instead, why the text is none. */
bool cake__script_compile(lua_State *lua, cake_slice_t text, const char *source);
/* Calls the function below so many arguments, and leaves its result. False: an error instead, to answer with. */
bool cake__script_run(lua_State *lua, int arguments);

/* What is known under the key on the stack is pushed; false: nothing is. */
bool cake__script_cache_find(lua_State *lua);
void cake__script_cache_add(lua_State *lua); /* the value on the stack, under the key below it; both stay */
/* Keeps that value until cake__script_cache_flush. Returns false if the loaded scripts use too much memory. */
bool cake__script_pin(lua_State *lua);
void cake__script_cache_flush(lua_State *lua);

void cake__script_make_globals(lua_State *lua);
/* These push a library. */
int cake__script_open_redis(lua_State *lua);
int cake__script_open_json(lua_State *lua);
int cake__script_open_msgpack(lua_State *lua);
int cake__script_open_struct(lua_State *lua);
void cake__script_set_patterns(lua_State *lua); /* in the table on the stack */
int cake__script_register(lua_State *lua);      /* redis.register_function */

/* Pushes what an answer says, of which *at moves behind it. */
void cake__script_push_reply(lua_State *lua, const uint8_t **at);
void cake__script_push_error(lua_State *lua, const char *text); /* a table with `err` */
void cake__script_push_packed(lua_State *lua);                  /* scripts->out */
/* Pushes the table of keys, and that of arguments. False: answered. */
bool cake__script_push_args(lua_State *lua);
/* Answers with the value on the stack, and removes it. */
void cake__script_reply(lua_State *lua);

/* ---- what scripts and functions have in common --------------------------------------------------------------------*/

#define CAKE__SCRIPT_NO_WRITES 1u                              /* This is the first of these flags. */
#define CAKE__SCRIPT_ALLOW_OOM 2u                              /* This is the second. The others change nothing here. */
extern const char *const cake__script_flags[];                 /* up to NULL */
unsigned cake__script_flag(cake_slice_t name);                 /* 0: unknown */
bool cake__script_apply_flags(lua_State *lua, unsigned flags); /* for this run. False: answered */
/* Takes a first line like "#!lua name=x" out of a text, but for its end, so that lines keep their numbers. */
bool cake__script_shebang(cake_slice_t *text, cake_slice_t *heading);
cake_slice_t cake__script_split(cake_slice_t *text, char separator);         /* takes what is before the next one */
bool cake__script_strip_prefix(cake_slice_t *word, const char *prefix);      /* which it takes away */
bool cake__script_check_flush(cake__resp_call_t *call, const char *command); /* without nonsense. False: answered */
void cake__script_unknown(cake__resp_call_t *call, const char *command);     /* answers: no such subcommand */
void cake__script_help(cake__resp_call_t *call, const char *lines);
void cake__command_fcall(cake__resp_call_t *call);
void cake__command_function(cake__resp_call_t *call);

/* In the registry, by name: */
#define CAKE__SCRIPT_GLOBALS "datacake.globals" /* behind the view that scripts have of them */
#define CAKE__SCRIPT_CACHE   "datacake.scripts" /* what was compiled: by digest, or by the code of a library */
#define CAKE__SCRIPT_PINNED  "datacake.pinned"  /* This table has the scripts from SCRIPT LOAD. */
#define CAKE__SCRIPT_LOCALS  "datacake.own"     /* what libraries keep for the script that runs */

#endif
