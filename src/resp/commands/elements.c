/* Commands on single fields and members of the collection that word 1 names. Each has a record, so nodes may change
 * different ones at the same time; of two changes of one, the later stays. That is why a member is written though it is
 * there, and deleted though it is not: another node may have done the opposite a moment ago. */
#include <stdio.h>

#include "resp/commands/rows.h"
#include "resp/protocol/request.h"

static bool fits(cake__resp_call_t *call)
{
    return cake__key_is(call, call->words[1], cake__kind_of_command(call));
}

static bool find(cake__resp_call_t *call, cake_slice_t name, cake__element_t *out)
{
    return cake__element_get(call->txn, cake__kind_of_command(call), call->words[1], name, out);
}

static bool has(cake__resp_call_t *call, cake_slice_t name)
{
    cake__element_t element;
    size_t held = call->txn->read_count;
    bool is_there = find(call, name, &element);
    cake__txn_release_to(call->txn, held);
    return is_there;
}

/* ---- of any kind --------------------------------------------------------------------------------------------------*/

static void run_size(cake__resp_call_t *call)
{
    if (fits(call))
        cake__reply_integer(&call->reply,
                            (int64_t)cake__elements_count(call->txn, cake__kind_of_command(call), call->words[1]));
}

/* A field's value, a member's score, or whether a set has it. */
static void reply_element(cake__resp_call_t *call, cake_slice_t name)
{
    cake__key_kind_t kind = cake__kind_of_command(call);
    cake__element_t element;
    bool is_there = find(call, name, &element);
    if (kind == CAKE__KEY_SET)
        cake__reply_integer(&call->reply, is_there);
    else if (kind == CAKE__KEY_SORTED && is_there)
        cake__reply_double(&call->reply, cake__entry_of(kind, &element).score);
    else
        cake__answer_value(call, is_there ? &element.value : NULL);
}

static void run_get(cake__resp_call_t *call)
{
    if (fits(call))
        reply_element(call, call->words[2]);
}

static void run_get_many(cake__resp_call_t *call)
{
    if (!fits(call))
        return;
    cake__reply_array(&call->reply, call->count - 2);
    for (size_t i = 2, held = call->txn->read_count; i < call->count; i++) {
        reply_element(call, call->words[i]);
        cake__txn_release_to(call->txn, held);
    }
}

static void run_remove(cake__resp_call_t *call)
{
    cake__key_kind_t kind = cake__kind_of_command(call);
    int64_t removed = 0;
    if (!fits(call))
        return;
    for (size_t i = 2; i < call->count; i++) {
        removed += has(call, call->words[i]);
        cake__element_delete(call->txn, kind, call->words[1], call->words[i]);
    }
    const cake__command_name_t name = cake__command_name(call);
    if (removed > 0)
        cake__notify_removed(call, kind, name.text, call->words[1]);
    cake__reply_integer(&call->reply, removed);
}

/* ---- sets ---------------------------------------------------------------------------------------------------------*/

static int64_t add_members(cake__resp_call_t *call, cake_slice_t key, size_t first)
{
    cake__element_t element;
    int64_t added = 0;
    cake__notify_new(call, key);
    for (size_t i = first; i < call->count; i++) {
        added += !cake__element_get(call->txn, CAKE__KEY_SET, key, call->words[i], &element);
        cake__element_put(call->txn, CAKE__KEY_SET, key, call->words[i], cake__slice(NULL, 0), 0);
    }
    if (added > 0)
        cake__notify_change(call, CAKE__KEY_SET, "sadd", key);
    return added;
}

static void run_sadd(cake__resp_call_t *call)
{
    if (fits(call))
        cake__reply_integer(&call->reply, add_members(call, call->words[1], 2));
}

static void run_smove(cake__resp_call_t *call)
{
    const cake_slice_t from = call->words[1], to = call->words[2];
    cake__element_t element;
    if (cake__key_kind(call->txn, from) != CAKE__KEY_NONE && (!fits(call) || !cake__key_is(call, to, CAKE__KEY_SET)))
        return;
    bool is_there = find(call, call->words[3], &element);
    if (is_there && !cake__slice_equal(from, to)) {
        cake__element_delete(call->txn, CAKE__KEY_SET, from, call->words[3]);
        cake__notify_removed(call, CAKE__KEY_SET, "srem", from);
        if (!cake__element_get(call->txn, CAKE__KEY_SET, to, call->words[3], &element))
            (void)add_members(call, to, 3);
    }
    cake__reply_integer(&call->reply, is_there);
}

/* ---- hashes -------------------------------------------------------------------------------------------------------*/

static int64_t set_fields(cake__resp_call_t *call)
{
    int64_t added = 0;
    cake__notify_new(call, call->words[1]);
    for (size_t i = 2; i < call->count; i += 2) {
        added += !has(call, call->words[i]);
        cake__element_put(call->txn, CAKE__KEY_HASH, call->words[1], call->words[i], call->words[i + 1], 0);
    }
    cake__notify_change(call, CAKE__KEY_HASH, "hset", call->words[1]);
    return added;
}

static void run_hset(cake__resp_call_t *call)
{
    if ((call->count % 2 != 0 && !cake__wrong_count(call)) || !fits(call))
        return;
    int64_t added = set_fields(call);
    if (cake__is_named(call, "hmset"))
        cake__reply_status(&call->reply, "OK");
    else
        cake__reply_integer(&call->reply, added);
}

static void run_hsetnx(cake__resp_call_t *call)
{
    if (fits(call))
        cake__reply_integer(&call->reply, has(call, call->words[2]) ? 0 : set_fields(call));
}

static void run_hexists(cake__resp_call_t *call)
{
    if (fits(call))
        cake__reply_integer(&call->reply, has(call, call->words[2]));
}

static void run_hstrlen(cake__resp_call_t *call)
{
    cake__element_t element;
    if (fits(call))
        cake__reply_integer(&call->reply, find(call, call->words[2], &element) ? (int64_t)element.value.len : 0);
}

/* To a field whose name leaves no room for shares. Of two nodes that do so at once, one would be lost. */
static cake__added_t add_in_place(cake__resp_call_t *call, int64_t by, int64_t *sum)
{
    cake__element_t element;
    char text[CAKE__NUMBER_TEXT];
    *sum = 0;
    if (find(call, call->words[2], &element) && !cake__resp_integer(element.value, sum))
        return CAKE__ADDED_TO_NO_NUMBER;
    if (__builtin_add_overflow(*sum, by, sum))
        return CAKE__ADDED_TOO_MUCH;
    (void)snprintf(text, sizeof text, "%lld", (long long)*sum);
    cake__element_put(call->txn, CAKE__KEY_HASH, call->words[1], call->words[2], cake__slice_str(text), 0);
    return CAKE__ADDED;
}

static void run_hincrby(cake__resp_call_t *call)
{
    const cake_slice_t key = call->words[1], field = call->words[2];
    bool adds_up = cake__element_may_add(key, field);
    int64_t by, sum;
    if (!cake__word_integer(call, call->words[3], &by) || (!adds_up && !cake__may_exclude(call)) || !fits(call))
        return;
    cake__notify_new(call, key);
    cake__added_t added =
        adds_up ? cake__element_add(call->txn, CAKE__KEY_HASH, key, field, by, &sum) : add_in_place(call, by, &sum);
    if (added != CAKE__ADDED) {
        (void)cake__answer_error(call, added == CAKE__ADDED_TOO_MUCH ? "ERR increment or decrement would overflow"
                                                                     : "ERR hash value is not an integer");
        return;
    }
    cake__notify_change(call, CAKE__KEY_HASH, "hincrby", key);
    cake__reply_integer(&call->reply, sum);
}

/* Fractions have no shares: of two nodes that add at once, one would be lost. */
static void run_hincrbyfloat(cake__resp_call_t *call)
{
    cake__element_t element;
    char room[CAKE__FRACTION_TEXT];
    double by;
    if (cake__double_of(call->words[3], &by) && by - by != 0) {
        (void)cake__answer_error(call, "ERR value is NaN or Infinity");
        return;
    }
    if (!fits(call))
        return;
    cake_slice_t text = find(call, call->words[2], &element) ? element.value : cake__slice_str("0");
    if (!cake__word_add(call, call->words[3], "ERR hash value is not a float", room, &text))
        return;
    cake__notify_new(call, call->words[1]);
    cake__element_put(call->txn, CAKE__KEY_HASH, call->words[1], call->words[2], text, 0);
    cake__notify_change(call, CAKE__KEY_HASH, "hincrbyfloat", call->words[1]);
    cake__reply_bulk(&call->reply, text);
}

const cake__command_t cake__element_rows[] = {
    {"hdel", run_remove, -3, WRITES, 1, 1, 1},
    {"hexists", run_hexists, 3, READS, 1, 1, 1},
    {"hget", run_get, 3, READS, 1, 1, 1},
    {"hincrby", run_hincrby, 4, WRITES, 1, 1, 1},
    {"hincrbyfloat", run_hincrbyfloat, 4, WINS, 1, 1, 1},
    {"hlen", run_size, 2, READS, 1, 1, 1},
    {"hmget", run_get_many, -3, READS, 1, 1, 1},
    {"hmset", run_hset, -4, WRITES, 1, 1, 1},
    {"hset", run_hset, -4, WRITES, 1, 1, 1},
    {"hsetnx", run_hsetnx, 4, WINS, 1, 1, 1},
    {"hstrlen", run_hstrlen, 3, READS, 1, 1, 1},
    {"llen", run_size, 2, READS, 1, 1, 1},
    {"sadd", run_sadd, -3, WRITES, 1, 1, 1},
    {"scard", run_size, 2, READS, 1, 1, 1},
    {"sismember", run_get, 3, READS, 1, 1, 1},
    {"smismember", run_get_many, -3, READS, 1, 1, 1},
    {"smove", run_smove, 4, WINS, 1, 2, 1},
    {"srem", run_remove, -3, WRITES, 1, 1, 1},
    {"zcard", run_size, 2, READS, 1, 1, 1},
    {"zmscore", run_get_many, -3, READS, 1, 1, 1},
    {"zrem", run_remove, -3, WRITES, 1, 1, 1},
    {"zscore", run_get, 3, READS, 1, 1, 1},
    {NULL},
};
