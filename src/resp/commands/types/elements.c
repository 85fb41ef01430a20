/* elements.c counts, reads and deletes the elements of any type of collection. An element is deleted even if it does
 * not exist here, because another node may have added it a moment ago, and the later write wins. */
#include "resp/commands/types/collections.h"
#include "resp/commands/registry.h"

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

void cake__run_count(cake__resp_call_t *call)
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

void cake__run_get_element(cake__resp_call_t *call)
{
    if (check_type(call))
        reply_element(call, call->argv[2]);
}

void cake__run_get_elements(cake__resp_call_t *call)
{
    if (!check_type(call))
        return;
    cake__reply_array(&call->reply, call->argc - 2);
    for (size_t i = 2, read_mark = call->txn->read_count; i < call->argc; i++) {
        reply_element(call, call->argv[i]);
        cake__txn_release_to(call->txn, read_mark);
    }
}

void cake__run_remove_elements(cake__resp_call_t *call)
{
    cake__key_kind_t kind = cake__kind_of_command(call);
    int64_t removed = 0;
    if (!check_type(call))
        return;
    for (size_t i = 2; i < call->argc; i++) {
        removed += has_element(call, call->argv[i]);
        cake__element_delete(call->txn, kind, call->argv[1], call->argv[i]);
    }
    if (removed > 0)
        cake__notify_removed(call, kind, call->command->name, call->argv[1]);
    cake__reply_integer(&call->reply, removed);
}
