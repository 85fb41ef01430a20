/* set.c has the commands on sets. A member is written even if it exists, because another node may have removed it a
 * moment ago, and the later write wins. */
#include "resp/commands/rows.h"

static int64_t add_members(cake__resp_call_t *call, cake_slice_t key, size_t first)
{
    cake__parts_t set;
    int64_t added = 0;
    cake__notify_new(call, key);
    if (!cake__elements_open(call->txn, CAKE__KEY_SET, key, &set))
        return 0;
    for (size_t i = first; i < call->argc; i++) {
        added += !cake__elements_have(&set, call->argv[i]);
        cake__elements_put(&set, call->argv[i], cake__slice(NULL, 0), 0);
    }
    if (added > 0)
        cake__notify_change(call, CAKE__KEY_SET, "sadd", key);
    return added;
}

static void run_sadd(cake__resp_call_t *call)
{
    if (cake__check_type(call, call->argv[1], CAKE__KEY_SET))
        cake__reply_integer(&call->reply, add_members(call, call->argv[1], 2));
}

static void run_smove(cake__resp_call_t *call)
{
    const cake_slice_t from = call->argv[1], to = call->argv[2];
    cake__element_t element;
    if (cake__key_kind(call->txn, from) != CAKE__KEY_NONE &&
        (!cake__check_type(call, from, CAKE__KEY_SET) || !cake__check_type(call, to, CAKE__KEY_SET)))
        return;
    bool exists = cake__element_get(call->txn, CAKE__KEY_SET, from, call->argv[3], &element);
    if (exists && !cake__slice_equal(from, to)) {
        cake__element_delete(call->txn, CAKE__KEY_SET, from, call->argv[3]);
        cake__notify_removed(call, CAKE__KEY_SET, "srem", from);
        if (!cake__element_get(call->txn, CAKE__KEY_SET, to, call->argv[3], &element))
            (void)add_members(call, to, 3);
    }
    cake__reply_integer(&call->reply, exists);
}

const cake__command_t cake__set_rows[] = {
    {"sadd", run_sadd, -3, WRITES, 1, 1, 1},
    {"smove", run_smove, 4, WINS, 1, 2, 1},
    {NULL},
};
