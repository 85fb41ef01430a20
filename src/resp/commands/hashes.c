/* hash.c has the commands on hashes. */
#include <stdio.h>

#include "resp/commands/rows.h"
#include "resp/protocol/request.h"

static bool check_hash(cake__resp_call_t *call)
{
    return cake__check_type(call, call->argv[1], CAKE__KEY_HASH);
}

static bool get_field(cake__resp_call_t *call, cake__element_t *out)
{
    return cake__element_get(call->txn, CAKE__KEY_HASH, call->argv[1], call->argv[2], out);
}

static int64_t set_fields(cake__resp_call_t *call)
{
    cake__parts_t hash;
    int64_t added = 0;
    cake__notify_new(call, call->argv[1]);
    if (!cake__elements_open(call->txn, CAKE__KEY_HASH, call->argv[1], &hash))
        return 0;
    for (size_t i = 2; i < call->argc; i += 2) {
        added += !cake__elements_have(&hash, call->argv[i]);
        cake__elements_put(&hash, call->argv[i], call->argv[i + 1], 0);
    }
    cake__notify_change(call, CAKE__KEY_HASH, "hset", call->argv[1]);
    return added;
}

static void run_hset(cake__resp_call_t *call)
{
    if ((call->argc % 2 != 0 && !cake__wrong_arity(call)) || !check_hash(call))
        return;
    int64_t added = set_fields(call);
    if (cake__is_named(call, "hmset"))
        cake__reply_status(&call->reply, "OK");
    else
        cake__reply_integer(&call->reply, added);
}

static void run_hsetnx(cake__resp_call_t *call)
{
    if (check_hash(call))
        cake__reply_integer(&call->reply, get_field(call, &(cake__element_t){0}) ? 0 : set_fields(call));
}

static void run_hexists(cake__resp_call_t *call)
{
    if (check_hash(call))
        cake__reply_integer(&call->reply, get_field(call, &(cake__element_t){0}));
}

static void run_hstrlen(cake__resp_call_t *call)
{
    cake__element_t element;
    if (check_hash(call))
        cake__reply_integer(&call->reply, get_field(call, &element) ? (int64_t)element.value.len : 0);
}

/* In a consistent database, an increment keeps the TTL of the field. */
static void put_sum(cake__resp_call_t *call, cake_slice_t text)
{
    cake__element_t field;
    const uint64_t expires_ms = call->is_consistent && get_field(call, &field) ? field.expires_ms : 0;
    cake__element_put(call->txn, CAKE__KEY_HASH, call->argv[1], call->argv[2], text, expires_ms);
}

/* Increments a field whose name is too long for counter shares. One of two concurrent increments would be lost. */
static cake__added_t add_in_place(cake__resp_call_t *call, int64_t by, int64_t *sum)
{
    cake__element_t element;
    char text[CAKE__NUMBER_TEXT];
    *sum = 0;
    if (get_field(call, &element) && !cake__resp_integer(element.value, sum))
        return CAKE__ADDED_TO_NO_NUMBER;
    if (__builtin_add_overflow(*sum, by, sum))
        return CAKE__ADDED_TOO_MUCH;
    (void)snprintf(text, sizeof text, "%lld", (long long)*sum);
    put_sum(call, cake__slice_str(text));
    return CAKE__ADDED;
}

static void run_hincrby(cake__resp_call_t *call)
{
    const cake_slice_t key = call->argv[1], field = call->argv[2];
    bool adds_up = !call->is_consistent && cake__element_may_add(key, field);
    int64_t by, sum;
    if (!cake__arg_integer(call, call->argv[3], &by) || (!adds_up && !cake__require_atomic(call)) || !check_hash(call))
        return;
    cake__notify_new(call, key);
    cake__added_t added =
        adds_up ? cake__element_add(call->txn, CAKE__KEY_HASH, key, field, by, &sum) : add_in_place(call, by, &sum);
    if (added != CAKE__ADDED) {
        (void)cake__reject(call, added == CAKE__ADDED_TOO_MUCH ? "ERR increment or decrement would overflow"
                                                               : "ERR hash value is not an integer");
        return;
    }
    cake__notify_change(call, CAKE__KEY_HASH, "hincrby", key);
    cake__reply_integer(&call->reply, sum);
}

/* Counter shares hold only integers, so one of two concurrent increments would be lost. */
static void run_hincrbyfloat(cake__resp_call_t *call)
{
    cake__element_t element;
    char buffer[CAKE__FLOAT_TEXT];
    double by;
    if (cake__parse_double(call->argv[3], &by) && by - by != 0) {
        (void)cake__reject(call, "ERR value is NaN or Infinity");
        return;
    }
    if (!check_hash(call))
        return;
    cake_slice_t text = get_field(call, &element) ? element.value : cake__slice_str("0");
    if (!cake__arg_add_float(call, call->argv[3], "ERR hash value is not a float", buffer, &text))
        return;
    cake__notify_new(call, call->argv[1]);
    put_sum(call, text);
    cake__notify_change(call, CAKE__KEY_HASH, "hincrbyfloat", call->argv[1]);
    cake__reply_bulk(&call->reply, text);
}

const cake__command_t cake__hash_rows[] = {
    {"hexists", run_hexists, 3, READS, 1, 1, 1},
    {"hincrby", run_hincrby, 4, WRITES, 1, 1, 1},
    {"hincrbyfloat", run_hincrbyfloat, 4, WINS, 1, 1, 1},
    {"hmset", run_hset, -4, WRITES, 1, 1, 1},
    {"hset", run_hset, -4, WRITES, 1, 1, 1},
    {"hsetnx", run_hsetnx, 4, WINS, 1, 1, 1},
    {"hstrlen", run_hstrlen, 3, READS, 1, 1, 1},
    {NULL},
};
