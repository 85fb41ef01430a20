/* elements.c counts, reads and deletes the elements of any type of collection. An element is deleted even if it does
 * not exist here, because another node may have added it a moment ago, and the later write wins. */
#include "resp/commands/rows.h"

static bool check_type(cake__resp_call_t *call)
{
    return cake__check_type(call, call->argv[1], cake__kind_of_command(call));
}

static bool find_element(cake__resp_call_t *call, cake_slice_t name, cake__element_t *out)
{
    return cake__element_get(call->txn, cake__kind_of_command(call), call->argv[1], name, out);
}

static bool has_element(cake__resp_call_t *call, cake_slice_t name)
{
    cake__element_t element;
    size_t read_mark = call->txn->read_count;
    bool exists = find_element(call, name, &element);
    cake__txn_release_to(call->txn, read_mark);
    return exists;
}

static void run_size(cake__resp_call_t *call)
{
    if (check_type(call))
        cake__reply_integer(&call->reply,
                            (int64_t)cake__elements_count(call->txn, cake__kind_of_command(call), call->argv[1]));
}

/* Replies with the value of a field, the score of a member, or whether a set has the member. */
static void reply_element(cake__resp_call_t *call, cake_slice_t name)
{
    cake__key_kind_t kind = cake__kind_of_command(call);
    cake__element_t element;
    bool exists = find_element(call, name, &element);
    if (kind == CAKE__KEY_SET)
        cake__reply_integer(&call->reply, exists);
    else if (kind == CAKE__KEY_SORTED && exists)
        cake__reply_double(&call->reply, cake__entry_of(kind, &element).score);
    else
        cake__reply_value(call, exists ? &element.value : NULL);
}

static void run_get(cake__resp_call_t *call)
{
    if (check_type(call))
        reply_element(call, call->argv[2]);
}

static void run_get_many(cake__resp_call_t *call)
{
    if (!check_type(call))
        return;
    cake__reply_array(&call->reply, call->argc - 2);
    for (size_t i = 2, read_mark = call->txn->read_count; i < call->argc; i++) {
        reply_element(call, call->argv[i]);
        cake__txn_release_to(call->txn, read_mark);
    }
}

static void run_remove(cake__resp_call_t *call)
{
    cake__key_kind_t kind = cake__kind_of_command(call);
    int64_t removed = 0;
    if (!check_type(call))
        return;
    for (size_t i = 2; i < call->argc; i++) {
        removed += has_element(call, call->argv[i]);
        cake__element_delete(call->txn, kind, call->argv[1], call->argv[i]);
    }
    const cake__command_name_t name = cake__command_name(call);
    if (removed > 0)
        cake__notify_removed(call, kind, name.text, call->argv[1]);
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
