/* state.c owns the Lua state, and limits the time and memory of a script.
 *
 * The allocator aborts a script. Once there is a problem, the script gets no more memory, and Lua unwinds without
 * calling any of the script's handlers. A script that catches the error fails again at its next instruction. */
#include <stdio.h>

#include <lauxlib.h>

#include "resp/scripts/script.h"
#include "types/engine/direct.h"

#define STEPS_PER_MS     400000u /* Simulated time stands still, so there the number of steps limits a script. */
#define STEPS_GUARANTEED 5000u   /* A script gets this many steps even if the machine or its disk stalls. */
#define CLOCK_STEPS      2000u   /* The clock is read after this many steps. */
#define HOOK_AFTER       200     /* The hook runs after this many instructions. */
#define HOOK_LARGE       8       /* The hook runs more often while the heap has large blocks. */
#define LARGE            (256u << 10)
#define PIECE            4096u       /* The compiler gets its source in pieces of this size. */
#define GARBAGE_MAX      (8u << 20)  /* At most this much garbage stays from one script to the next. */
#define CACHED_MAX       1000u       /* The cache is emptied beyond this many scripts, and clients send them again. */
#define KEPT_MAX         (64u << 20) /* The cache is also emptied beyond this size of the heap. */

/* ---- Limits ------------------------------------------------------------------------------------------------------ */

cake__scripts_t *cake__scripts_in(lua_State *lua)
{
    void *scripts;
    (void)lua_getallocf(lua, &scripts);
    return scripts;
}

static void on_instructions(lua_State *lua, lua_Debug *debug);

/* Each coroutine has a hook of its own. */
static void set_hook(lua_State *lua)
{
    const cake__scripts_t *scripts = cake__scripts_in(lua);
    int after = scripts->large > 0 ? HOOK_LARGE : HOOK_AFTER;
    lua_sethook(lua, on_instructions, LUA_MASKCOUNT, scripts->problem != NULL ? 1 : after);
}

static void on_instructions(lua_State *lua, lua_Debug *debug)
{
    (void)debug;
    cake__scripts_in(lua)->steps += (uint64_t)lua_gethookcount(lua);
    set_hook(lua);
    cake__script_check_clock(lua);
}

static void note_problem(cake__scripts_t *scripts, const char *problem)
{
    scripts->problem = scripts->problem != NULL ? scripts->problem : problem;
    set_hook(scripts->lua);
}

static const char *killed_text(const cake__scripts_t *scripts)
{
    return scripts->kind == CAKE__SCRIPT_FUNCTION ? CAKE__FUNCTION_KILLED : CAKE__SCRIPT_KILLED;
}

static void note_steps(cake__scripts_t *scripts, uint64_t steps)
{
    scripts->steps += steps;
    if (scripts->steps < scripts->clock_step || scripts->steps < STEPS_GUARANTEED)
        return;
    scripts->clock_step = scripts->steps + CLOCK_STEPS;
    if (cake__script_ops(scripts->call)->is_killed(scripts->call))
        note_problem(scripts, killed_text(scripts));
    if (scripts->steps > scripts->limit_ms * STEPS_PER_MS ||
        cake__now_ns(scripts->call->txn->store->env) > scripts->until_ns) {
        snprintf(scripts->too_long, sizeof scripts->too_long,
                 "the script exceeded the time limit of %u ms; nothing was written", (unsigned)scripts->limit_ms);
        note_problem(scripts, scripts->too_long);
    }
}

void cake__script_abort(lua_State *lua, const char *problem)
{
    note_problem(cake__scripts_in(lua), problem);
    (void)lua_newuserdata(lua, 1);
}

void cake__script_spend(lua_State *lua, uint64_t steps)
{
    cake__scripts_t *scripts = cake__scripts_in(lua);
    note_steps(scripts, steps);
    if (scripts->problem != NULL)
        cake__script_abort(lua, scripts->problem);
}

void cake__script_check_clock(lua_State *lua)
{
    cake__scripts_in(lua)->clock_step = 0;
    cake__script_spend(lua, 0);
}

void cake__script_reserve(lua_State *lua, uint64_t bytes)
{
    const cake__scripts_t *scripts = cake__scripts_in(lua);
    if (scripts->bytes + bytes > scripts->bytes_max)
        cake__script_abort(lua, CAKE__SCRIPT_TOO_LARGE);
}

static bool may_grow(cake__scripts_t *scripts, size_t by)
{
    if (scripts->call == NULL || scripts->is_in_cjson)
        return true;
    if (by > CAKE__SCRIPT_BYTES || scripts->bytes + by > scripts->bytes_max)
        note_problem(scripts, CAKE__SCRIPT_TOO_LARGE);
    else
        note_steps(scripts, 8 + by / 64);
    return scripts->problem == NULL;
}

static void *resize(void *arg, void *data, size_t old_size, size_t size)
{
    cake__scripts_t *scripts = arg;
    void *moved = NULL;
    if (size > old_size && !may_grow(scripts, size - old_size))
        return NULL;
    if (size == 0)
        cake__free(scripts->alloc, data);
    else if ((moved = cake__realloc(scripts->alloc, data, size)) == NULL && size <= old_size)
        moved = data; /* Lua relies on shrinking to succeed. */
    if (moved == NULL && size > 0) {
        if (scripts->call != NULL)
            note_problem(scripts, CAKE__SCRIPT_NO_MEMORY);
        return NULL;
    }
    scripts->bytes = scripts->bytes - old_size + size;
    scripts->large = scripts->large - (old_size >= LARGE) + (size >= LARGE);
    if (size >= LARGE && scripts->call != NULL)
        set_hook(scripts->lua);
    return moved;
}

/* ---- Compiling and running --------------------------------------------------------------------------------------- */

/* Some sources take quadratic time to compile, so the limits are checked between pieces. */
static const char *read_piece(lua_State *lua, void *arg, size_t *len)
{
    cake_slice_t *left = arg;
    const char *piece = left->data;
    cake__script_check_clock(lua);
    *len = (size_t)cake__min_u64(left->len, PIECE);
    if (*len > 0)
        *left = cake__slice(piece + *len, left->len - *len);
    return piece;
}

bool cake__script_compile(lua_State *lua, cake_slice_t text, const char *source)
{
    if (text.len > 0 && *(const char *)text.data == LUA_SIGNATURE[0]) { /* Lua does not verify bytecode. */
        lua_pushliteral(lua, "loading precompiled Lua bytecode is not allowed");
        return false;
    }
    int err = lua_load(lua, read_piece, &text, source);
    cake__script_spend(lua, 0);
    return err == 0;
}

/* Converts any error to {err = ...}, with the position at which it was raised. */
static int on_error(lua_State *lua)
{
    lua_Debug debug = {.currentline = 0};
    for (int level = 1; debug.currentline <= 0 && lua_getstack(lua, level, &debug) != 0; level++)
        (void)lua_getinfo(lua, "Sl", &debug);
    const char *text = lua_tostring(lua, 1);
    if (lua_type(lua, 1) == LUA_TTABLE) {
        lua_pushliteral(lua, "err");
        lua_rawget(lua, 1);
        text = lua_tostring(lua, -1);
    } else if (text != NULL) {
        text = lua_pushfstring(lua, "ERR %s", text);
    }
    text = text == NULL ? "ERR unknown error" : text;
    cake__script_push_error(lua, lua_pushfstring(lua, "%s script: %s, on @%s:%d.", text, cake__scripts_in(lua)->name,
                                                 debug.short_src, debug.currentline));
    return 1;
}

bool cake__script_run(lua_State *lua, int arguments)
{
    int handler = lua_gettop(lua) - arguments;
    lua_pushcfunction(lua, on_error);
    lua_insert(lua, handler);
    int err = lua_pcall(lua, arguments, 1, handler);
    lua_remove(lua, handler);
    cake__script_spend(lua, 0);
    if (err != 0 && err != LUA_ERRRUN) { /* The handler has not run. */
        lua_pop(lua, 1);
        cake__script_push_error(lua, "ERR the script failed");
    }
    return err == 0;
}

/* ---- The Lua state ----------------------------------------------------------------------------------------------- */

static void replace_table(lua_State *lua, const char *name)
{
    lua_newtable(lua);
    lua_setfield(lua, LUA_REGISTRYINDEX, name);
}

static void evict_cached(lua_State *lua)
{
    replace_table(lua, CAKE__SCRIPT_CACHE);
    cake__scripts_in(lua)->count = 0;
}

void cake__script_cache_flush(lua_State *lua)
{
    evict_cached(lua);
    replace_table(lua, CAKE__SCRIPT_PINNED);
    cake__scripts_in(lua)->pinned = 0;
}

/* Pushes the value that the table has for the key at this negative stack index, if there is one. */
static bool find_in(lua_State *lua, const char *table, int key)
{
    lua_getfield(lua, LUA_REGISTRYINDEX, table);
    lua_pushvalue(lua, key - 1);
    lua_rawget(lua, -2);
    lua_remove(lua, -2);
    if (!lua_isnil(lua, -1))
        return true;
    lua_pop(lua, 1);
    return false;
}

static void store_in(lua_State *lua, const char *table)
{
    lua_getfield(lua, LUA_REGISTRYINDEX, table);
    lua_pushvalue(lua, -3);
    lua_pushvalue(lua, -3);
    lua_rawset(lua, -3);
    lua_pop(lua, 1);
}

bool cake__script_cache_find(lua_State *lua)
{
    return find_in(lua, CAKE__SCRIPT_PINNED, -1) || find_in(lua, CAKE__SCRIPT_CACHE, -1);
}

void cake__script_cache_add(lua_State *lua)
{
    if (cake__scripts_in(lua)->count == CACHED_MAX)
        evict_cached(lua);
    store_in(lua, CAKE__SCRIPT_CACHE);
    cake__scripts_in(lua)->count++;
}

bool cake__script_pin(lua_State *lua)
{
    cake__scripts_t *scripts = cake__scripts_in(lua);
    if (find_in(lua, CAKE__SCRIPT_PINNED, -2)) {
        lua_pop(lua, 1);
        return true;
    }
    if (scripts->kept > KEPT_MAX)
        return false;
    store_in(lua, CAKE__SCRIPT_PINNED);
    scripts->pinned++;
    lua_pushvalue(lua, -2);
    lua_pushnil(lua);
    store_in(lua, CAKE__SCRIPT_CACHE);
    lua_pop(lua, 2);
    scripts->count--;
    return true;
}

/* Lua grows the stack of a coroutine before it resumes the coroutine, and would exit the process if that failed. The
 * main thread is in a protected call at that time, so the error is raised there instead. */
static int on_unprotected_error(lua_State *coroutine)
{
    lua_State *main_thread = cake__scripts_in(coroutine)->lua;
    CAKE_ASSERT(main_thread != coroutine);
    cake__script_abort(main_thread, CAKE__SCRIPT_NO_MEMORY);
    return 0;
}

static int make_state(lua_State *lua)
{
    (void)lua_atpanic(lua, on_unprotected_error);
    cake__script_cache_flush(lua);
    cake__script_make_globals(lua);
    return 0;
}

static cake__scripts_t *make_scripts(const cake_alloc_t *alloc)
{
    cake__scripts_t *scripts = cake__calloc(alloc, 1, sizeof *scripts);
    if (scripts == NULL)
        return NULL;
    scripts->alloc = alloc;
    cake__buf_init(&scripts->out, alloc);
    scripts->lua = lua_newstate(resize, scripts);
    if (scripts->lua != NULL && lua_cpcall(scripts->lua, make_state, NULL) == 0)
        return scripts;
    cake__scripts_free(scripts);
    return NULL;
}

void cake__scripts_free(cake__scripts_t *scripts)
{
    if (scripts == NULL)
        return;
    if (scripts->lua != NULL)
        lua_close(scripts->lua);
    cake__buf_free(&scripts->out);
    cake__free(scripts->alloc, scripts);
}

static void clear_last_run(lua_State *lua)
{
    replace_table(lua, CAKE__SCRIPT_LOCALS);
    lua_getfield(lua, LUA_REGISTRYINDEX, CAKE__SCRIPT_GLOBALS);
    lua_pushnil(lua);
    lua_setfield(lua, -2, "KEYS");
    lua_pushnil(lua);
    lua_setfield(lua, -2, "ARGV");
    lua_pop(lua, 1);
}

static int begin(lua_State *lua)
{
    const cake__lua_fn *fn = lua_touserdata(lua, 1);
    lua_settop(lua, 0);
    clear_last_run(lua);
    return (*fn)(lua);
}

static int collect(lua_State *lua)
{
    cake__scripts_t *scripts = cake__scripts_in(lua);
    clear_last_run(lua);
    (void)lua_gc(lua, LUA_GCCOLLECT, 0);
    if (scripts->bytes > KEPT_MAX) {
        evict_cached(lua);
        (void)lua_gc(lua, LUA_GCCOLLECT, 0);
    }
    scripts->kept = scripts->bytes;
    scripts->has_garbage = false;
    return 0;
}

static void set_limits(cake__scripts_t *scripts, cake__resp_call_t *call, const cake__script_start_t *start)
{
    scripts->limit_ms = start->limit_ms;
    scripts->call = call;
    scripts->version = 2;
    scripts->steps = scripts->clock_step = 0;
    scripts->until_ns = start->since_ns + scripts->limit_ms * CAKE_NS_PER_MS;
    scripts->out.max = call->txn->result_max = CAKE__SCRIPT_BYTES;
    scripts->bytes_max = scripts->bytes + CAKE__SCRIPT_BYTES;
    scripts->is_read_only = scripts->is_loading = scripts->has_switched_db = scripts->is_in_cjson = false;
    scripts->problem = NULL;
    const bool is_repeatable = call->txn->direct != NULL && call->txn->direct->random_state != 0;
    cake__random_init(&scripts->random, is_repeatable ? cake__txn_random(call->txn) : start->seed + ++scripts->runs);
    set_hook(scripts->lua);
}

void cake__script_enter(cake__resp_call_t *call, cake__script_kind_t kind, cake__lua_fn fn, const void *arg)
{
    const cake__script_ops_t *ops = cake__script_ops(call);
    const size_t reply_start = call->reply.out->len;
    cake__scripts_t **state = ops->state(call);
    cake__script_start_t start;
    bool has_timed_out = false;
    if (call->txn->err != 0) /* An earlier command of the transaction has failed. */
        return;
    if (*state == NULL)
        *state = make_scripts(call->txn->alloc);
    cake__scripts_t *scripts = *state;
    if (scripts == NULL) {
        cake__reply_error(&call->reply, "OOM not enough memory to run scripts");
        return;
    }
    ops->begin(call, kind, &start);
    set_limits(scripts, call, &start);
    scripts->kind = kind;
    scripts->arg = arg;
    if (lua_cpcall(scripts->lua, begin, &fn) != 0) {
        call->reply.out->len = reply_start;
        cake__reply_error(&call->reply, "ERR %s", scripts->problem != NULL ? scripts->problem : "the script failed");
        has_timed_out = scripts->problem == scripts->too_long && call->txn->err == 0;
        if (scripts->problem != NULL && call->txn->err == 0)
            cake__txn_refuse(call->txn, scripts->problem);
    }
    if (ops->end(call, &start, has_timed_out))
        cake__txn_refuse(call->txn, killed_text(scripts));
    scripts->call = NULL;
    call->txn->result_max = 0;
    if (scripts->has_garbage || scripts->bytes > scripts->kept + GARBAGE_MAX)
        (void)lua_cpcall(scripts->lua, collect, NULL);
    lua_settop(scripts->lua, 0);
    if (scripts->out.capacity >= LARGE) {
        cake__buf_free(&scripts->out);
        cake__buf_init(&scripts->out, scripts->alloc);
    }
}
