/* string.c has the commands on strings, and on the numbers that strings hold. */
#include "resp/commands/rows.h"
#include "types/engine/db.h"

static void reply_string(cake__resp_call_t *call, const cake__string_t *string)
{
    cake__reply_value(call, string->exists ? &string->text : NULL);
}

static void run_get(cake__resp_call_t *call)
{
    cake__string_t string;
    if (cake__read_string(call, call->argv[1], &string))
        reply_string(call, &string);
}

/* Prefetches the keys from argument `first` on, as many as one prefetch accepts. */
static void prefetch_keys(cake__resp_call_t *call, size_t first)
{
    cake__prefetch_t keys[CAKE__PREFETCH_MAX];
    const size_t count = (size_t)cake__min_u64(call->argc - first, CAKE__PREFETCH_MAX);
    for (size_t i = 0; i < count; i++)
        keys[i] = (cake__prefetch_t){.key = call->argv[first + i]};
    cake__db_prefetch(call->txn->db, keys, count);
}

static void run_mget(cake__resp_call_t *call)
{
    cake__reply_array(&call->reply, call->argc - 1);
    for (size_t i = 1; i < call->argc; i++) {
        cake__string_t string;
        size_t read_mark = call->txn->read_count;
        if (call->txn->has_directory && (i - 1) % CAKE__PREFETCH_MAX == 0)
            prefetch_keys(call, i);
        cake__string_get(call->txn, call->argv[i], &string);
        ++*(string.exists ? &call->hits : &call->misses);
        reply_string(call, &string);
        cake__txn_release_to(call->txn, read_mark);
    }
}

static void run_getdel(cake__resp_call_t *call)
{
    cake__string_t string;
    if (!cake__read_string(call, call->argv[1], &string))
        return;
    reply_string(call, &string);
    if (string.exists)
        (void)cake__delete(call, call->argv[1]);
}

static void run_delifeq(cake__resp_call_t *call)
{
    cake__string_t string;
    if (cake__read_string(call, call->argv[1], &string))
        cake__reply_integer(&call->reply, string.exists && cake__slice_equal(string.text, call->argv[2]) &&
                                              cake__delete(call, call->argv[1]));
}

void cake__write_string(cake__resp_call_t *call, cake_slice_t key, cake_slice_t text, uint64_t expires_ms,
                        const char *event)
{
    cake__notify_new(call, key);
    cake__string_set(call->txn, key, text, expires_ms);
    cake__notify_change(call, CAKE__KEY_STRING, event, key);
}

/* ---- SET and its relatives --------------------------------------------------------------------------------------- */

/* The options of SET and GETEX have one bit each. The lowest four bits follow cake__time_unit_t. */
enum { TIMES = 15, IF_EQUAL = 16, IF_MISSING = 32, IF_EXISTS = 64, GET_OLD = 128, KEEP_TTL = 256, PERSIST = 512 };
enum { CONDITIONS = IF_EQUAL | IF_MISSING | IF_EXISTS, TTL_OPTIONS = TIMES | KEEP_TTL | PERSIST };

typedef struct {
    unsigned flags;
    int64_t expires_ms; /* The value 0 means that the key gets no TTL. */
    cake_slice_t expected;
} set_options_t;

/* Parses the options from argument `i` on. */
static bool parse_options(cake__resp_call_t *call, size_t i, unsigned allowed, set_options_t *out)
{
    static const char *const names[] = {"ex", "px",  "exat",    "pxat",    "ifeq", "nx",
                                        "xx", "get", "keepttl", "persist", NULL};
    cake_slice_t time = {0};
    *out = (set_options_t){0};
    for (; i < call->argc; i++) {
        int at = cake__arg_index(call->argv[i], names);
        unsigned option = at < 0 ? 0 : (1u << at) & allowed;
        bool has_value = (option & (TIMES | IF_EQUAL)) != 0;
        out->flags |= option;
        if (option == 0 || (has_value && ++i == call->argc) || __builtin_popcount(out->flags & CONDITIONS) > 1 ||
            __builtin_popcount(out->flags & TTL_OPTIONS) > 1)
            return cake__syntax_error(call);
        if (has_value)
            *(option == IF_EQUAL ? &out->expected : &time) = call->argv[i];
    }
    return (out->flags & TIMES) == 0 ||
           cake__arg_expiry(call, time, (cake__time_unit_t)__builtin_ctz(out->flags), 1, &out->expires_ms);
}

static void put_string(cake__resp_call_t *call, cake_slice_t text, int64_t expires_ms)
{
    if (expires_ms != 0 && expires_ms <= (int64_t)call->txn->now_ms) {
        (void)cake__delete(call, call->argv[1]);
        return;
    }
    cake__write_string(call, call->argv[1], text, (uint64_t)expires_ms, "set");
    if (call->txn->copy != NULL)
        call->txn->copy->is_renewed = true;
    if (expires_ms != 0)
        cake__notify_change(call, CAKE__KEY_NONE, "expire", call->argv[1]);
}

static void set_generic(cake__resp_call_t *call, const set_options_t *options)
{
    const cake_slice_t key = call->argv[1];
    cake__string_t old = {0};
    uint64_t kept_ms = 0;
    bool is_allowed = true;
    if (((options->flags & (IF_MISSING | GET_OLD | IF_EQUAL)) != 0 && !cake__require_atomic(call)) ||
        ((options->flags & (GET_OLD | IF_EQUAL)) != 0 && !cake__read_string(call, key, &old)))
        return;
    if ((options->flags & IF_EQUAL) != 0)
        is_allowed = old.exists && cake__slice_equal(old.text, options->expected);
    else if ((options->flags & CONDITIONS) != 0)
        is_allowed = (cake__key_kind(call->txn, key) == CAKE__KEY_NONE) == ((options->flags & IF_MISSING) != 0);
    if (is_allowed && (options->flags & KEEP_TTL) != 0 && cake__key_expires(call->txn, key, &kept_ms))
        cake__write_string(call, key, call->argv[2], kept_ms, "set");
    else if (is_allowed)
        put_string(call, call->argv[2], options->expires_ms);
    if ((options->flags & GET_OLD) != 0)
        reply_string(call, &old);
    else if (is_allowed)
        cake__reply_status(&call->reply, "OK");
    else
        cake__reply_null(&call->reply);
}

static void run_set(cake__resp_call_t *call)
{
    set_options_t options;
    if (parse_options(call, 3, TIMES | CONDITIONS | GET_OLD | KEEP_TTL, &options))
        set_generic(call, &options);
}

static void run_getset(cake__resp_call_t *call)
{
    set_generic(call, &(set_options_t){.flags = GET_OLD});
}

static void run_setex(cake__resp_call_t *call)
{
    int64_t expires_ms;
    if (!cake__arg_expiry(call, call->argv[2], cake__is_named(call, "setex") ? CAKE__EX : CAKE__PX, 1, &expires_ms))
        return;
    put_string(call, call->argv[3], expires_ms);
    cake__reply_status(&call->reply, "OK");
}

static void run_getex(cake__resp_call_t *call)
{
    set_options_t options;
    cake__string_t string;
    if (!parse_options(call, 2, TIMES | PERSIST, &options) || !cake__read_string(call, call->argv[1], &string))
        return;
    reply_string(call, &string);
    if (string.exists && options.expires_ms != 0)
        cake__expire(call, call->argv[1], options.expires_ms);
    else if (options.flags == PERSIST)
        (void)cake__persist(call, call->argv[1]);
}

/* SETNX is MSETNX with one key. */
static void run_mset(cake__resp_call_t *call)
{
    bool only_new = !cake__is_named(call, "mset"), is_allowed = true;
    if (call->argc % 2 == 0 && !cake__wrong_arity(call))
        return;
    for (size_t i = 1; i < call->argc && only_new && is_allowed; i += 2)
        is_allowed = cake__key_kind(call->txn, call->argv[i]) == CAKE__KEY_NONE;
    for (size_t i = 1; i < call->argc && is_allowed; i += 2)
        cake__write_string(call, call->argv[i], call->argv[i + 1], 0, "set");
    if (only_new)
        cake__reply_integer(&call->reply, is_allowed);
    else
        cake__reply_status(&call->reply, "OK");
}

/* ---- Numbers ----------------------------------------------------------------------------------------------------- */

static void increment(cake__resp_call_t *call, bool is_decrement)
{
    int64_t by = 1, sum;
    if ((call->argc > 2 && !cake__arg_integer(call, call->argv[2], &by)) ||
        (is_decrement && by == INT64_MIN && !cake__reject(call, "ERR decrement would overflow")) ||
        !cake__check_type(call, call->argv[1], CAKE__KEY_STRING))
        return;
    cake__notify_new(call, call->argv[1]);
    cake__added_t added = cake__string_add(call->txn, call->argv[1], is_decrement ? -by : by, &sum);
    if (added != CAKE__ADDED) {
        (void)cake__reject(call, added == CAKE__ADDED_TOO_MUCH ? "ERR " CAKE__OVERFLOW : "ERR " CAKE__NO_INTEGER);
        return;
    }
    cake__notify_change(call, CAKE__KEY_STRING, "incrby", call->argv[1]);
    cake__reply_integer(&call->reply, sum);
}

static void run_incr(cake__resp_call_t *call)
{
    increment(call, false);
}

static void run_decr(cake__resp_call_t *call)
{
    increment(call, true);
}

/* Counter shares hold only integers, so one of two concurrent increments would be lost. */
static void run_incrbyfloat(cake__resp_call_t *call)
{
    cake__string_t string;
    char buffer[CAKE__FLOAT_TEXT];
    if (!cake__read_string(call, call->argv[1], &string))
        return;
    cake_slice_t text = string.exists ? string.text : cake__slice_str("0");
    if (!cake__arg_add_float(call, call->argv[2], "ERR value is not a valid float", buffer, &text))
        return;
    cake__write_string(call, call->argv[1], text, string.expires_ms, "incrbyfloat");
    cake__reply_bulk(&call->reply, text);
}

const cake__command_t cake__string_rows[] = {
    {"decr", run_decr, 2, WRITES, 1, 1, 1},     {"decrby", run_decr, 3, WRITES, 1, 1, 1},
    {"delifeq", run_delifeq, 3, WINS, 1, 1, 1}, {"get", run_get, 2, READS, 1, 1, 1},
    {"getdel", run_getdel, 2, WINS, 1, 1, 1},   {"getex", run_getex, -2, WRITES, 1, 1, 1},
    {"getset", run_getset, 3, WINS, 1, 1, 1},   {"incr", run_incr, 2, WRITES, 1, 1, 1},
    {"incrby", run_incr, 3, WRITES, 1, 1, 1},   {"incrbyfloat", run_incrbyfloat, 3, WINS, 1, 1, 1},
    {"mget", run_mget, -2, READS, 1, -1, 1},    {"mset", run_mset, -3, WRITES, 1, -1, 2},
    {"msetnx", run_mset, -3, WINS, 1, -1, 2},   {"psetex", run_setex, 4, WRITES, 1, 1, 1},
    {"set", run_set, -3, WRITES, 1, 1, 1},      {"setex", run_setex, 4, WRITES, 1, 1, 1},
    {"setnx", run_mset, 3, WINS, 1, 1, 1},      {NULL},
};
