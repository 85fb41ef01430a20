/* Commands on whole strings, and on the numbers among them. */
#include "resp/commands/rows.h"
#include "types/engine/db.h"

static void reply_string(cake__resp_call_t *call, const cake__string_t *string)
{
    cake__answer_value(call, string->is_there ? &string->text : NULL);
}

static void run_get(cake__resp_call_t *call)
{
    cake__string_t string;
    if (cake__read_string(call, call->words[1], &string))
        reply_string(call, &string);
}

/* Prefetches the keys from word `first` on, as many as one prefetch accepts. */
static void prefetch_keys(cake__resp_call_t *call, size_t first)
{
    cake__prefetch_t keys[CAKE__PREFETCH_MAX];
    const size_t count = (size_t)cake__min_u64(call->count - first, CAKE__PREFETCH_MAX);
    for (size_t i = 0; i < count; i++)
        keys[i] = (cake__prefetch_t){.key = call->words[first + i]};
    cake__db_prefetch(call->txn->db, keys, count);
}

static void run_mget(cake__resp_call_t *call)
{
    cake__reply_array(&call->reply, call->count - 1);
    for (size_t i = 1; i < call->count; i++) {
        cake__string_t string;
        size_t held = call->txn->read_count;
        if (call->txn->has_directory && (i - 1) % CAKE__PREFETCH_MAX == 0)
            prefetch_keys(call, i);
        cake__string_get(call->txn, call->words[i], &string);
        ++*(string.is_there ? &call->hits : &call->misses);
        reply_string(call, &string);
        cake__txn_release_to(call->txn, held);
    }
}

static void run_getdel(cake__resp_call_t *call)
{
    cake__string_t string;
    if (!cake__read_string(call, call->words[1], &string))
        return;
    reply_string(call, &string);
    if (string.is_there)
        (void)cake__delete(call, call->words[1]);
}

static void run_delifeq(cake__resp_call_t *call)
{
    cake__string_t string;
    if (cake__read_string(call, call->words[1], &string))
        cake__reply_integer(&call->reply, string.is_there && cake__slice_equal(string.text, call->words[2]) &&
                                              cake__delete(call, call->words[1]));
}

void cake__write_string(cake__resp_call_t *call, cake_slice_t key, cake_slice_t text, uint64_t expires_ms,
                        const char *event)
{
    cake__notify_new(call, key);
    cake__string_set(call->txn, key, text, expires_ms);
    cake__notify_change(call, CAKE__KEY_STRING, event, key);
}

/* ---- SET and its relatives ----------------------------------------------------------------------------------------*/

/* Their options, in the order of their names; those of the deadline as cake__time_unit_t. */
enum { TIMES = 15, IF_EQUAL = 16, ONLY_NEW = 32, ONLY_OLD = 64, GETS = 128, KEEPS = 256, PERSISTS = 512 };
enum { CONDITIONS = IF_EQUAL | ONLY_NEW | ONLY_OLD, LIVES = TIMES | KEEPS | PERSISTS };

typedef struct {
    unsigned options;
    int64_t ends_ms; /* 0: never */
    cake_slice_t equal;
} terms_t;

/* From word `i` on. */
static bool read_terms(cake__resp_call_t *call, size_t i, unsigned allowed, terms_t *out)
{
    static const char *const names[] = {"ex", "px",  "exat",    "pxat",    "ifeq", "nx",
                                        "xx", "get", "keepttl", "persist", NULL};
    cake_slice_t time = {0};
    *out = (terms_t){0};
    for (; i < call->count; i++) {
        int at = cake__word_among(call->words[i], names);
        unsigned option = at < 0 ? 0 : (1u << at) & allowed;
        bool has_value = (option & (TIMES | IF_EQUAL)) != 0;
        out->options |= option;
        if (option == 0 || (has_value && ++i == call->count) || __builtin_popcount(out->options & CONDITIONS) > 1 ||
            __builtin_popcount(out->options & LIVES) > 1)
            return cake__syntax_error(call);
        if (has_value)
            *(option == IF_EQUAL ? &out->equal : &time) = call->words[i];
    }
    return (out->options & TIMES) == 0 ||
           cake__word_deadline(call, time, (cake__time_unit_t)__builtin_ctz(out->options), 1, &out->ends_ms);
}

static void put(cake__resp_call_t *call, cake_slice_t text, int64_t ends_ms)
{
    if (ends_ms != 0 && ends_ms <= (int64_t)call->txn->now_ms) {
        (void)cake__delete(call, call->words[1]);
        return;
    }
    cake__write_string(call, call->words[1], text, (uint64_t)ends_ms, "set");
    if (call->txn->copy != NULL)
        call->txn->copy->is_renewed = true;
    if (ends_ms != 0)
        cake__notify_change(call, CAKE__KEY_NONE, "expire", call->words[1]);
}

static void set(cake__resp_call_t *call, const terms_t *terms)
{
    const cake_slice_t key = call->words[1];
    cake__string_t old = {0};
    uint64_t kept_ms = 0;
    bool may = true;
    if (((terms->options & (ONLY_NEW | GETS | IF_EQUAL)) != 0 && !cake__may_exclude(call)) ||
        ((terms->options & (GETS | IF_EQUAL)) != 0 && !cake__read_string(call, key, &old)))
        return;
    if ((terms->options & IF_EQUAL) != 0)
        may = old.is_there && cake__slice_equal(old.text, terms->equal);
    else if ((terms->options & CONDITIONS) != 0)
        may = (cake__key_kind(call->txn, key) == CAKE__KEY_NONE) == ((terms->options & ONLY_NEW) != 0);
    if (may && (terms->options & KEEPS) != 0 && cake__key_expires(call->txn, key, &kept_ms))
        cake__write_string(call, key, call->words[2], kept_ms, "set");
    else if (may)
        put(call, call->words[2], terms->ends_ms);
    if ((terms->options & GETS) != 0)
        reply_string(call, &old);
    else if (may)
        cake__reply_status(&call->reply, "OK");
    else
        cake__reply_null(&call->reply);
}

static void run_set(cake__resp_call_t *call)
{
    terms_t terms;
    if (read_terms(call, 3, TIMES | CONDITIONS | GETS | KEEPS, &terms))
        set(call, &terms);
}

static void run_getset(cake__resp_call_t *call)
{
    set(call, &(terms_t){.options = GETS});
}

static void run_setex(cake__resp_call_t *call)
{
    int64_t ends_ms;
    if (!cake__word_deadline(call, call->words[2], cake__is_named(call, "setex") ? CAKE__EX : CAKE__PX, 1, &ends_ms))
        return;
    put(call, call->words[3], ends_ms);
    cake__reply_status(&call->reply, "OK");
}

static void run_getex(cake__resp_call_t *call)
{
    terms_t terms;
    cake__string_t string;
    if (!read_terms(call, 2, TIMES | PERSISTS, &terms) || !cake__read_string(call, call->words[1], &string))
        return;
    reply_string(call, &string);
    if (string.is_there && terms.ends_ms != 0)
        cake__expire(call, call->words[1], terms.ends_ms);
    else if (terms.options == PERSISTS)
        (void)cake__persist(call, call->words[1]);
}

/* SETNX is MSETNX of one. */
static void run_mset(cake__resp_call_t *call)
{
    bool only_new = !cake__is_named(call, "mset"), may = true;
    if (call->count % 2 == 0 && !cake__wrong_count(call))
        return;
    for (size_t i = 1; i < call->count && only_new && may; i += 2)
        may = cake__key_kind(call->txn, call->words[i]) == CAKE__KEY_NONE;
    for (size_t i = 1; i < call->count && may; i += 2)
        cake__write_string(call, call->words[i], call->words[i + 1], 0, "set");
    if (only_new)
        cake__reply_integer(&call->reply, may);
    else
        cake__reply_status(&call->reply, "OK");
}

/* ---- numbers ------------------------------------------------------------------------------------------------------*/

static void add(cake__resp_call_t *call, bool is_less)
{
    int64_t by = 1, sum;
    if ((call->count > 2 && !cake__word_integer(call, call->words[2], &by)) ||
        (is_less && by == INT64_MIN && !cake__answer_error(call, "ERR decrement would overflow")) ||
        !cake__key_is(call, call->words[1], CAKE__KEY_STRING))
        return;
    cake__notify_new(call, call->words[1]);
    cake__added_t added = cake__string_add(call->txn, call->words[1], is_less ? -by : by, &sum);
    if (added != CAKE__ADDED) {
        (void)cake__answer_error(call, added == CAKE__ADDED_TOO_MUCH ? "ERR " CAKE__OVERFLOW : "ERR " CAKE__NO_INTEGER);
        return;
    }
    cake__notify_change(call, CAKE__KEY_STRING, "incrby", call->words[1]);
    cake__reply_integer(&call->reply, sum);
}

static void run_incr(cake__resp_call_t *call)
{
    add(call, false);
}

static void run_decr(cake__resp_call_t *call)
{
    add(call, true);
}

/* Fractions have no shares: of two nodes that add at once, one would be lost. */
static void run_incrbyfloat(cake__resp_call_t *call)
{
    cake__string_t string;
    char room[CAKE__FRACTION_TEXT];
    if (!cake__read_string(call, call->words[1], &string))
        return;
    cake_slice_t text = string.is_there ? string.text : cake__slice_str("0");
    if (!cake__word_add(call, call->words[2], "ERR value is not a valid float", room, &text))
        return;
    cake__write_string(call, call->words[1], text, string.expires_ms, "incrbyfloat");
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
