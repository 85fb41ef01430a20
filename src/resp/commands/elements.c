/* Commands that count, read or delete elements, and that work alike for all types of collections. An element is deleted
 * even if it does not exist, because another node may have added it a moment ago, and the later write wins. */
#include "resp/commands/rows.h"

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

const cake__command_t cake__element_rows[] = {
    {"hdel", run_remove, -3, WRITES, 1, 1, 1},     {"hget", run_get, 3, READS, 1, 1, 1},
    {"hlen", run_size, 2, READS, 1, 1, 1},         {"hmget", run_get_many, -3, READS, 1, 1, 1},
    {"llen", run_size, 2, READS, 1, 1, 1},         {"scard", run_size, 2, READS, 1, 1, 1},
    {"sismember", run_get, 3, READS, 1, 1, 1},     {"smismember", run_get_many, -3, READS, 1, 1, 1},
    {"srem", run_remove, -3, WRITES, 1, 1, 1},     {"zcard", run_size, 2, READS, 1, 1, 1},
    {"zmscore", run_get_many, -3, READS, 1, 1, 1}, {"zrem", run_remove, -3, WRITES, 1, 1, 1},
    {"zscore", run_get, 3, READS, 1, 1, 1},        {NULL},
};
