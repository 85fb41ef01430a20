/* script.h: EVAL: programs in Lua that run as one command.
 *
 *      state.c       the one Lua state of a server, and what scripts may use of it
 *      call.c        redis.call and what else there is of `redis`
 *      value.c       answers <-> values
 *      commands.c    EVAL, EVALSHA, SCRIPT; scripts that are known by their digests
 *
 * A script runs within a step, as any command: what it writes is planned, and one step runs at a time, on whichever
 * thread. A script that takes too long or too much fails its step, and has written nothing. What it leaves in the state
 * no later script sees. */
#ifndef CAKE_RESP_SCRIPTS_SCRIPT_H
#define CAKE_RESP_SCRIPTS_SCRIPT_H

#include "base/random.h"
#include "resp/commands/command.h"

typedef struct lua_State lua_State; /* as <lua.h> has it */

#define CAKE__SCRIPT_MS    50u
#define CAKE__SCRIPT_CALL  4u          /* steps that a command takes */
#define CAKE__SCRIPT_BYTES (64u << 20) /* of Lua's heap */
#define CAKE__SCRIPTS_MAX  1000u       /* known at a time; beyond, all are forgotten, and clients send them again */
#define CAKE__SHA_TEXT     41u

typedef struct cake__scripts {
    const cake_alloc_t *alloc;
    lua_State *lua;
    size_t bytes, count; /* of the heap; known scripts */
    cake__random_t random;
    cake__buf_t out; /* what a command has answered the script */
    /* the one that runs */
    cake__resp_call_t *call;
    char sha[CAKE__SHA_TEXT];
    unsigned version; /* of the protocol, in which commands answer it */
    unsigned steps;   /* some 1,000 a millisecond: where time stands still, these end it */
    uint64_t until_ns;
    bool only_reads;
    const char *problem; /* why it may not go on */
} cake__scripts_t;

/* Lazily, for a client's server. NULL: no memory */
cake__scripts_t *cake__scripts_of(cake__resp_call_t *call);
void cake__scripts_free(cake__scripts_t *scripts);

/* ---- within Lua: these may leave by lua_error ---------------------------------------------------------------------*/

void cake__script_make_state(lua_State *lua, cake__scripts_t *scripts); /* pushes nothing */
void cake__script_make_calls(lua_State *lua, cake__scripts_t *scripts); /* pushes the table `redis` */
void cake__script_watch(lua_State *lua);                                /* the time that the next script takes */
/* Replaces the table on the stack by a view of it that nobody can change. */
void cake__script_protect(lua_State *lua);
/* Pushes what an answer says, of which *at moves behind it. */
void cake__script_push(lua_State *lua, const uint8_t **at);
/* Answers with the value on the stack, and removes it. */
void cake__script_answer(lua_State *lua, const cake__scripts_t *scripts, const cake__reply_t *reply);
void cake__script_push_error(lua_State *lua, const char *text); /* a table with `err` */
void cake__script_digest(cake_slice_t text, char sha[CAKE__SHA_TEXT]);

/* In the registry, by name: */
#define CAKE__SCRIPT_GLOBALS "datacake.globals" /* behind the view that scripts have of them */
#define CAKE__SCRIPT_KNOWN   "datacake.scripts" /* digest -> function */

#endif
