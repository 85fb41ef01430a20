/* Commands on hashes. Nodes may change different fields of one at the same time. */
#include <stdio.h>

#include "resp/clients/channels.h"
#include "resp/commands/table.h"
#include "resp/commands/items.h"
#include "resp/protocol/request.h"

static bool is_hash(cake__resp_call_t *call)
{
    return cake__key_is(call, call->words[1], CAKE__KEY_HASH);
}

static bool find(cake__resp_call_t *call, cake_slice_t field, cake__element_t *out)
{
    return cake__element_get(call->plan, CAKE__KEY_HASH, call->words[1], field, out);
}

static void put(cake__resp_call_t *call, cake_slice_t field, cake_slice_t value)
{
    cake__element_put(call->plan, CAKE__KEY_HASH, call->words[1], field, value, 0);
}

static int64_t set_fields(cake__resp_call_t *call)
{
    int64_t added = 0;
    cake__element_t found;
    if (call->count % 2 != 0) {
        cake__reply_error(&call->reply, "ERR wrong number of arguments for '%.*s' command", (int)call->words[0].len,
                          (const char *)call->words[0].data);
        return -1;
    }
    if (!is_hash(call))
        return -1;
    for (size_t i = 2; i < call->count; i += 2) {
        added += !find(call, call->words[i], &found);
        put(call, call->words[i], call->words[i + 1]);
    }
    cake__notify(call, 'h', "hset", call->words[1]);
    return added;
}

static void run_hset(cake__resp_call_t *call)
{
    int64_t added = set_fields(call);
    if (added >= 0)
        cake__reply_integer(&call->reply, added);
}

static void run_hmset(cake__resp_call_t *call)
{
    if (set_fields(call) >= 0)
        cake__reply_status(&call->reply, "OK");
}

static void run_hsetnx(cake__resp_call_t *call)
{
    cake__element_t found;
    if (!is_hash(call))
        return;
    bool is_there = find(call, call->words[2], &found);
    if (!is_there)
        put(call, call->words[2], call->words[3]);
    cake__reply_integer(&call->reply, !is_there);
}

static void reply_field(cake__resp_call_t *call, cake_slice_t field)
{
    cake__element_t found;
    if (find(call, field, &found))
        cake__reply_bulk(&call->reply, found.value);
    else
        cake__reply_null(&call->reply);
}

static void run_hget(cake__resp_call_t *call)
{
    if (is_hash(call))
        reply_field(call, call->words[2]);
}

static void run_hmget(cake__resp_call_t *call)
{
    if (!is_hash(call))
        return;
    cake__reply_array(&call->reply, call->count - 2);
    for (size_t i = 2; i < call->count; i++)
        reply_field(call, call->words[i]);
}

static void run_hdel(cake__resp_call_t *call)
{
    int64_t count = 0;
    cake__element_t found;
    if (!is_hash(call))
        return;
    for (size_t i = 2; i < call->count; i++) {
        bool is_there = find(call, call->words[i], &found);
        cake__element_delete(call->plan, CAKE__KEY_HASH, call->words[1], call->words[i]);
        count += is_there;
    }
    if (count > 0)
        cake__notify(call, 'h', "hdel", call->words[1]);
    if (count > 0 && cake__key_kind(call->plan, call->words[1]) == CAKE__KEY_NONE)
        cake__notify(call, 'g', "del", call->words[1]);
    cake__reply_integer(&call->reply, count);
}

static void run_hexists(cake__resp_call_t *call)
{
    cake__element_t found;
    if (is_hash(call))
        cake__reply_integer(&call->reply, find(call, call->words[2], &found));
}

static void run_hstrlen(cake__resp_call_t *call)
{
    cake__element_t found;
    if (is_hash(call))
        cake__reply_integer(&call->reply, find(call, call->words[2], &found) ? (int64_t)found.value.len : 0);
}

static void run_hlen(cake__resp_call_t *call)
{
    if (is_hash(call))
        cake__reply_integer(&call->reply, (int64_t)cake__elements_count(call->plan, CAKE__KEY_HASH, call->words[1]));
}

/* ---- all fields ---------------------------------------------------------------------------------------------------*/

typedef struct {
    cake__buf_t text;
    cake__reply_t reply;
    cake_slice_t pattern;
    bool has_names, has_values;
    size_t count;
} list_t;

static bool on_field(void *arg, const cake__element_t *found)
{
    list_t *list = arg;
    if (list->pattern.data != NULL && !cake__glob(list->pattern, found->name))
        return true;
    if (list->has_names)
        cake__reply_bulk(&list->reply, found->name);
    if (list->has_values)
        cake__reply_bulk(&list->reply, found->value);
    list->count++;
    return list->text.err == 0;
}

static void list_fields(cake__resp_call_t *call, list_t *list, bool has_names, bool has_values)
{
    cake__buf_init(&list->text, call->plan->alloc);
    list->reply = (cake__reply_t){.out = &list->text, .version = call->reply.version};
    list->has_names = has_names;
    list->has_values = has_values;
    cake__elements_walk(call->plan, CAKE__KEY_HASH, call->words[1], NULL, 0, on_field, list);
    if (list->text.err != 0)
        call->plan->err = list->text.err;
}

static void end_list(cake__resp_call_t *call, list_t *list)
{
    cake__put_bytes(call->reply.out, list->text.data, list->text.len);
    cake__buf_free(&list->text);
}

static void run_hgetall(cake__resp_call_t *call)
{
    list_t list = {0};
    if (!is_hash(call))
        return;
    list_fields(call, &list, true, true);
    cake__reply_map(&call->reply, list.count);
    end_list(call, &list);
}

static void run_hkeys(cake__resp_call_t *call)
{
    list_t list = {0};
    if (!is_hash(call))
        return;
    list_fields(call, &list, true, false);
    cake__reply_array(&call->reply, list.count);
    end_list(call, &list);
}

static void run_hvals(cake__resp_call_t *call)
{
    list_t list = {0};
    if (!is_hash(call))
        return;
    list_fields(call, &list, false, true);
    cake__reply_array(&call->reply, list.count);
    end_list(call, &list);
}

bool cake__read_scan(cake__resp_call_t *call, cake_slice_t *pattern, bool *without_values)
{
    int64_t cursor, count;
    if (!cake__resp_integer(call->words[2], &cursor) || cursor < 0) {
        cake__reply_error(&call->reply, "ERR invalid cursor");
        return false;
    }
    for (size_t i = 3; i < call->count; i++) {
        if (i + 1 < call->count && cake__word_is(call->words[i], "match")) {
            *pattern = call->words[++i];
        } else if (i + 1 < call->count && cake__word_is(call->words[i], "count")) {
            if (!cake__word_integer(call, call->words[++i], &count))
                return false;
        } else if (without_values != NULL && cake__word_is(call->words[i], "novalues")) {
            *without_values = true;
        } else {
            cake__syntax_error(call);
            return false;
        }
    }
    return true;
}

static void run_hscan(cake__resp_call_t *call)
{
    list_t list = {0};
    bool without_values = false;
    if (!cake__read_scan(call, &list.pattern, &without_values) || !is_hash(call))
        return;
    list_fields(call, &list, true, !without_values);
    cake__reply_array(&call->reply, 2);
    cake__reply_text(&call->reply, "0");
    cake__reply_array(&call->reply, list.count * (without_values ? 1 : 2));
    end_list(call, &list);
}

/* As SRANDMEMBER: a negative count may tell a field twice. */
static void run_hrandfield(cake__resp_call_t *call)
{
    int64_t count = 1;
    bool has_values = call->count == 4 && cake__word_is(call->words[3], "withvalues");
    if (call->count > 2 && !cake__word_integer(call, call->words[2], &count))
        return;
    if (call->count > 3 && !has_values) {
        cake__syntax_error(call);
        return;
    }
    if (count < -INT64_MAX / 2 || (has_values && (count < -INT64_MAX / 4 || count > INT64_MAX / 2))) {
        cake__reply_error(&call->reply, "ERR value is out of range");
        return;
    }
    if (!is_hash(call))
        return;
    cake__items_t items = cake__items_of(call, CAKE__KEY_HASH, call->words[1]);
    cake_env_t *env = call->plan->store->env;
    bool is_one = call->count == 2, are_pairs = has_values && call->reply.version > 2;
    size_t told = items.count == 0 ? 0
                                   : (size_t)cake__min_u64((uint64_t)(count < 0 ? -count : count),
                                                           count < 0 ? 1u << 20 : items.count);
    if (is_one && told == 0)
        cake__reply_null(&call->reply);
    else if (!is_one)
        cake__reply_array(&call->reply, has_values && !are_pairs ? 2 * told : told);
    for (size_t i = 0; i < told; i++) {
        size_t at = count < 0 ? (size_t)(cake__draw_u64(env) % items.count)
                              : i + (size_t)(cake__draw_u64(env) % (items.count - i));
        const cake__item_t item = items.all[at];
        if (count >= 0) {
            items.all[at] = items.all[i];
            items.all[i] = item;
        }
        if (are_pairs)
            cake__reply_array(&call->reply, 2);
        cake__reply_bulk(&call->reply, item.name);
        if (has_values)
            cake__reply_bulk(&call->reply, item.value);
    }
    cake__items_free(&items);
}

/* ---- numbers: of two nodes that add at once one would be lost, so only in a cache ---------------------------------*/

static void run_hincrby(cake__resp_call_t *call)
{
    cake__element_t found;
    int64_t by, number = 0;
    char text[24];
    if (!cake__word_integer(call, call->words[3], &by) || !is_hash(call))
        return;
    if (find(call, call->words[2], &found) && !cake__resp_integer(found.value, &number)) {
        cake__reply_error(&call->reply, "ERR hash value is not an integer");
        return;
    }
    if (__builtin_add_overflow(number, by, &number)) {
        cake__reply_error(&call->reply, "ERR increment or decrement would overflow");
        return;
    }
    cake__notify(call, 'h', "hincrby", call->words[1]);
    int len = snprintf(text, sizeof text, "%lld", (long long)number);
    put(call, call->words[2], cake__slice(text, (size_t)len));
    cake__reply_integer(&call->reply, number);
}

static void run_hincrbyfloat(cake__resp_call_t *call)
{
    cake__element_t found;
    double by, number = 0;
    char text[40];
    if (!cake__word_double(call, call->words[3], &by) || !is_hash(call))
        return;
    if (find(call, call->words[2], &found) && !cake__word_double(call, found.value, &number))
        return;
    number += by;
    if (number - number != 0) {
        cake__reply_error(&call->reply, "ERR value is NaN or Infinity");
        return;
    }
    const cake_slice_t value = cake__slice(text, cake__double_text(number, text));
    put(call, call->words[2], value);
    cake__reply_bulk(&call->reply, value);
}

const cake__command_t cake__hash_commands[] = {
    {"hdel", run_hdel, -3, CAKE__COMMAND_WRITES, 1, 1, 1},
    {"hexists", run_hexists, 3, 0, 1, 1, 1},
    {"hget", run_hget, 3, 0, 1, 1, 1},
    {"hgetall", run_hgetall, 2, 0, 1, 1, 1},
    {"hincrby", run_hincrby, 4, CAKE__COMMAND_WRITES | CAKE__COMMAND_EXCLUSIVE, 1, 1, 1},
    {"hincrbyfloat", run_hincrbyfloat, 4, CAKE__COMMAND_WRITES | CAKE__COMMAND_EXCLUSIVE, 1, 1, 1},
    {"hkeys", run_hkeys, 2, 0, 1, 1, 1},
    {"hlen", run_hlen, 2, 0, 1, 1, 1},
    {"hmget", run_hmget, -3, 0, 1, 1, 1},
    {"hmset", run_hmset, -4, CAKE__COMMAND_WRITES, 1, 1, 1},
    {"hrandfield", run_hrandfield, -2, 0, 1, 1, 1},
    {"hscan", run_hscan, -3, 0, 1, 1, 1},
    {"hset", run_hset, -4, CAKE__COMMAND_WRITES, 1, 1, 1},
    {"hsetnx", run_hsetnx, 4, CAKE__COMMAND_WRITES | CAKE__COMMAND_EXCLUSIVE, 1, 1, 1},
    {"hstrlen", run_hstrlen, 3, 0, 1, 1, 1},
    {"hvals", run_hvals, 2, 0, 1, 1, 1},
    {NULL},
};
