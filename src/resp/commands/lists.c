/* Commands on lists. An item is a record whose name is its place: the time at which it was pushed, before or behind the
 * middle. So what two nodes push at the same time stays, in that order. What is popped, only one client may win. */
#include "resp/clients/channels.h"
#include "resp/commands/table.h"
#include "resp/commands/items.h"
#include "resp/protocol/request.h"
#include "resp/server.h"

#define MIDDLE (UINT64_C(1) << 63)

static bool is_list(cake__resp_call_t *call, cake_slice_t key)
{
    return cake__key_is(call, key, CAKE__KEY_LIST);
}

/* Later than any before, and nobody else's: its end is the run of this server. */
static void push(cake__resp_call_t *call, cake_slice_t key, cake_slice_t value, bool in_front)
{
    uint8_t place[2 * sizeof(uint64_t)];
    uint64_t *last = &call->client->server->last_place;
    *last = cake__max_u64(*last + 1, cake__wall_ms(call->plan->store->env) * 4096);
    cake__store_be(place, in_front ? MIDDLE - *last : MIDDLE + *last, sizeof *last);
    cake__store_be(place + sizeof *last, call->plan->run, sizeof call->plan->run);
    cake__element_put(call->plan, CAKE__KEY_LIST, key, cake__slice(place, sizeof place), value, 0);
}

static void push_all(cake__resp_call_t *call, bool in_front, bool only_old)
{
    const cake_slice_t key = call->words[1];
    if (!is_list(call, key))
        return;
    size_t count = cake__elements_count(call->plan, CAKE__KEY_LIST, key);
    if (only_old && count == 0) {
        cake__reply_integer(&call->reply, 0);
        return;
    }
    for (size_t i = 2; i < call->count; i++)
        push(call, key, call->words[i], in_front);
    cake__notify(call, 'l', in_front ? "lpush" : "rpush", key);
    cake__reply_integer(&call->reply, (int64_t)(count + call->count - 2));
}

static void run_lpush(cake__resp_call_t *call)
{
    push_all(call, true, false);
}

static void run_rpush(cake__resp_call_t *call)
{
    push_all(call, false, false);
}

static void run_lpushx(cake__resp_call_t *call)
{
    push_all(call, true, true);
}

static void run_rpushx(cake__resp_call_t *call)
{
    push_all(call, false, true);
}

static void run_llen(cake__resp_call_t *call)
{
    if (is_list(call, call->words[1]))
        cake__reply_integer(&call->reply, (int64_t)cake__elements_count(call->plan, CAKE__KEY_LIST, call->words[1]));
}

static void run_lrange(cake__resp_call_t *call)
{
    int64_t from, to;
    size_t first, last;
    if (!cake__word_integer(call, call->words[2], &from) || !cake__word_integer(call, call->words[3], &to) ||
        !is_list(call, call->words[1]))
        return;
    cake__items_t items = cake__items_of(call, CAKE__KEY_LIST, call->words[1]);
    bool has_some = cake__items_range(items.count, from, to, &first, &last);
    cake__reply_array(&call->reply, has_some ? last - first + 1 : 0);
    for (size_t i = first; has_some && i <= last; i++)
        cake__reply_bulk(&call->reply, items.all[i].value);
    cake__items_free(&items);
}

static void run_lindex(cake__resp_call_t *call)
{
    int64_t at;
    size_t first, last;
    if (!cake__word_integer(call, call->words[2], &at) || !is_list(call, call->words[1]))
        return;
    cake__items_t items = cake__items_of(call, CAKE__KEY_LIST, call->words[1]);
    bool is_there = at >= -(int64_t)items.count && cake__items_range(items.count, at, at, &first, &last);
    if (is_there && at < (int64_t)items.count)
        cake__reply_bulk(&call->reply, items.all[first].value);
    else
        cake__reply_null(&call->reply);
    cake__items_free(&items);
}

static void run_lset(cake__resp_call_t *call)
{
    int64_t at;
    size_t first, last;
    if (!cake__word_integer(call, call->words[2], &at) || !is_list(call, call->words[1]))
        return;
    cake__items_t items = cake__items_of(call, CAKE__KEY_LIST, call->words[1]);
    if (items.count == 0) {
        cake__reply_error(&call->reply, "ERR no such key");
    } else if (at < -(int64_t)items.count || at >= (int64_t)items.count ||
               !cake__items_range(items.count, at, at, &first, &last)) {
        cake__reply_error(&call->reply, "ERR index out of range");
    } else {
        cake__element_put(call->plan, CAKE__KEY_LIST, call->words[1], items.all[first].name, call->words[3], 0);
        cake__notify(call, 'l', "lset", call->words[1]);
        cake__reply_status(&call->reply, "OK");
    }
    cake__items_free(&items);
}

static void remove_item(cake__resp_call_t *call, cake_slice_t key, const cake__item_t *item)
{
    cake__element_delete(call->plan, CAKE__KEY_LIST, key, item->name);
}

static void run_lrem(cake__resp_call_t *call)
{
    int64_t count, removed = 0;
    if (!cake__word_integer(call, call->words[2], &count) || !is_list(call, call->words[1]))
        return;
    cake__items_t items = cake__items_of(call, CAKE__KEY_LIST, call->words[1]);
    int64_t most = count == 0 ? INT64_MAX : count < 0 ? -count : count;
    for (size_t i = 0; i < items.count && removed < most; i++) {
        const cake__item_t *item = &items.all[count < 0 ? items.count - 1 - i : i];
        if (!cake__slice_equal(item->value, call->words[3]))
            continue;
        remove_item(call, call->words[1], item);
        removed++;
    }
    if (removed > 0)
        cake__notify(call, 'l', "lrem", call->words[1]);
    cake__reply_integer(&call->reply, removed);
    cake__items_free(&items);
}

static void run_ltrim(cake__resp_call_t *call)
{
    int64_t from, to;
    size_t first, last;
    if (!cake__word_integer(call, call->words[2], &from) || !cake__word_integer(call, call->words[3], &to) ||
        !is_list(call, call->words[1]))
        return;
    cake__items_t items = cake__items_of(call, CAKE__KEY_LIST, call->words[1]);
    bool has_some = cake__items_range(items.count, from, to, &first, &last);
    for (size_t i = 0; i < items.count; i++) {
        if (!has_some || i < first || i > last)
            remove_item(call, call->words[1], &items.all[i]);
    }
    cake__notify(call, 'l', "ltrim", call->words[1]);
    cake__reply_status(&call->reply, "OK");
    cake__items_free(&items);
}

/* ---- what only one client may win ---------------------------------------------------------------------------------*/

static void pop(cake__resp_call_t *call, bool from_front)
{
    int64_t count = 1;
    if (call->count > 2 && (!cake__resp_integer(call->words[2], &count) || count < 0)) {
        cake__reply_error(&call->reply, "ERR value is out of range, must be positive");
        return;
    }
    if (!is_list(call, call->words[1]))
        return;
    cake__items_t items = cake__items_of(call, CAKE__KEY_LIST, call->words[1]);
    size_t taken = (size_t)cake__min_u64((uint64_t)count, items.count);
    if (items.count == 0 && call->count > 2)
        cake__reply_null_array(&call->reply);
    else if (items.count == 0)
        cake__reply_null(&call->reply);
    else if (call->count > 2)
        cake__reply_array(&call->reply, taken);
    for (size_t i = 0; i < taken; i++) {
        const cake__item_t *item = &items.all[from_front ? i : items.count - 1 - i];
        cake__reply_bulk(&call->reply, item->value);
        remove_item(call, call->words[1], item);
    }
    if (taken > 0)
        cake__notify(call, 'l', from_front ? "lpop" : "rpop", call->words[1]);
    if (taken > 0 && taken == items.count)
        cake__notify(call, 'g', "del", call->words[1]);
    cake__items_free(&items);
}

static void run_lpop(cake__resp_call_t *call)
{
    pop(call, true);
}

static void run_rpop(cake__resp_call_t *call)
{
    pop(call, false);
}

static void move(cake__resp_call_t *call, bool from_front, bool to_front)
{
    if (!is_list(call, call->words[1]) || !is_list(call, call->words[2]))
        return;
    cake__items_t items = cake__items_of(call, CAKE__KEY_LIST, call->words[1]);
    if (items.count == 0) {
        cake__reply_null(&call->reply);
    } else {
        const cake__item_t *item = &items.all[from_front ? 0 : items.count - 1];
        remove_item(call, call->words[1], item);
        push(call, call->words[2], item->value, to_front);
        cake__reply_bulk(&call->reply, item->value);
    }
    cake__items_free(&items);
}

void cake__command_rpoplpush(cake__resp_call_t *call)
{
    move(call, false, true);
}

void cake__command_lmove(cake__resp_call_t *call)
{
    bool from_front = cake__word_is(call->words[3], "left"), to_front = cake__word_is(call->words[4], "left");
    if ((!from_front && !cake__word_is(call->words[3], "right")) ||
        (!to_front && !cake__word_is(call->words[4], "right")))
        cake__syntax_error(call);
    else
        move(call, from_front, to_front);
}

const cake__command_t cake__list_commands[] = {
    {"lindex", run_lindex, 3, 0, 1, 1, 1},
    {"llen", run_llen, 2, 0, 1, 1, 1},
    {"lmove", cake__command_lmove, 5, CAKE__COMMAND_WRITES | CAKE__COMMAND_EXCLUSIVE, 1, 2, 1},
    {"lpop", run_lpop, -2, CAKE__COMMAND_WRITES | CAKE__COMMAND_EXCLUSIVE, 1, 1, 1},
    {"lpush", run_lpush, -3, CAKE__COMMAND_WRITES, 1, 1, 1},
    {"lpushx", run_lpushx, -3, CAKE__COMMAND_WRITES, 1, 1, 1},
    {"lrange", run_lrange, 4, 0, 1, 1, 1},
    {"lrem", run_lrem, 4, CAKE__COMMAND_WRITES, 1, 1, 1},
    {"lset", run_lset, 4, CAKE__COMMAND_WRITES, 1, 1, 1},
    {"ltrim", run_ltrim, 4, CAKE__COMMAND_WRITES, 1, 1, 1},
    {"rpop", run_rpop, -2, CAKE__COMMAND_WRITES | CAKE__COMMAND_EXCLUSIVE, 1, 1, 1},
    {"rpoplpush", cake__command_rpoplpush, 3, CAKE__COMMAND_WRITES | CAKE__COMMAND_EXCLUSIVE, 1, 2, 1},
    {"rpush", run_rpush, -3, CAKE__COMMAND_WRITES, 1, 1, 1},
    {"rpushx", run_rpushx, -3, CAKE__COMMAND_WRITES, 1, 1, 1},
    {NULL},
};
