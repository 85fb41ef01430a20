/* Commands on sets. What one node adds while another removes it stays, if it is later. */
#include "resp/clients/channels.h"
#include "resp/commands/table.h"
#include "resp/protocol/request.h"

static bool is_set(cake__resp_call_t *call, cake_slice_t key)
{
    return cake__key_is(call, key, CAKE__KEY_SET);
}

static bool has(cake__resp_call_t *call, cake_slice_t key, cake_slice_t member)
{
    cake__element_t found;
    return cake__element_get(call->plan, CAKE__KEY_SET, key, member, &found);
}

static void run_sadd(cake__resp_call_t *call)
{
    int64_t added = 0;
    if (!is_set(call, call->words[1]))
        return;
    for (size_t i = 2; i < call->count; i++) {
        added += !has(call, call->words[1], call->words[i]);
        cake__element_put(call->plan, CAKE__KEY_SET, call->words[1], call->words[i], cake__slice(NULL, 0), 0);
    }
    if (added > 0)
        cake__notify(call, 's', "sadd", call->words[1]);
    cake__reply_integer(&call->reply, added);
}

static void run_srem(cake__resp_call_t *call)
{
    int64_t removed = 0;
    if (!is_set(call, call->words[1]))
        return;
    for (size_t i = 2; i < call->count; i++) {
        removed += has(call, call->words[1], call->words[i]);
        cake__element_delete(call->plan, CAKE__KEY_SET, call->words[1], call->words[i]);
    }
    if (removed > 0)
        cake__notify(call, 's', "srem", call->words[1]);
    if (removed > 0 && cake__key_kind(call->plan, call->words[1]) == CAKE__KEY_NONE)
        cake__notify(call, 'g', "del", call->words[1]);
    cake__reply_integer(&call->reply, removed);
}

static void run_sismember(cake__resp_call_t *call)
{
    if (is_set(call, call->words[1]))
        cake__reply_integer(&call->reply, has(call, call->words[1], call->words[2]));
}

static void run_smismember(cake__resp_call_t *call)
{
    if (!is_set(call, call->words[1]))
        return;
    cake__reply_array(&call->reply, call->count - 2);
    for (size_t i = 2; i < call->count; i++)
        cake__reply_integer(&call->reply, has(call, call->words[1], call->words[i]));
}

static void run_scard(cake__resp_call_t *call)
{
    if (is_set(call, call->words[1]))
        cake__reply_integer(&call->reply, (int64_t)cake__elements_count(call->plan, CAKE__KEY_SET, call->words[1]));
}

/* ---- members in memory --------------------------------------------------------------------------------------------*/

typedef struct {
    const cake_alloc_t *alloc;
    cake__buf_t names;
    cake_slice_t *items; /* until `end`: places in names */
    size_t count, capacity;
    cake_slice_t pattern;
    int err;
} members_t;

static bool on_member(void *arg, const cake__element_t *found)
{
    members_t *members = arg;
    if (members->pattern.data != NULL && !cake__glob(members->pattern, found->name))
        return true;
    cake_slice_t *items =
        cake__grow(members->alloc, members->items, members->count, &members->capacity, sizeof *members->items);
    if (items == NULL) {
        members->err = CAKE_ENOMEM;
        return false;
    }
    members->items = items;
    items[members->count++] = cake__slice((const void *)(uintptr_t)members->names.len, found->name.len);
    cake__put_bytes(&members->names, found->name.data, found->name.len);
    return members->names.err == 0;
}

static members_t members_of(cake__resp_call_t *call, cake_slice_t key, cake_slice_t pattern)
{
    members_t members = {.alloc = call->plan->alloc, .pattern = pattern};
    cake__buf_init(&members.names, call->plan->alloc);
    cake__elements_walk(call->plan, CAKE__KEY_SET, key, NULL, 0, on_member, &members);
    if (members.err != 0 || members.names.err != 0)
        call->plan->err = CAKE_ENOMEM;
    for (size_t i = 0; i < members.count; i++)
        members.items[i].data = members.names.data + (uintptr_t)members.items[i].data;
    return members;
}

static void free_members(members_t *members)
{
    cake__free(members->alloc, members->items);
    cake__buf_free(&members->names);
}

static void reply_members(cake__resp_call_t *call, const members_t *members)
{
    cake__reply_set(&call->reply, members->count);
    for (size_t i = 0; i < members->count; i++)
        cake__reply_bulk(&call->reply, members->items[i]);
}

static const cake_slice_t everything = {NULL, 0};

static void run_smembers(cake__resp_call_t *call)
{
    if (!is_set(call, call->words[1]))
        return;
    members_t members = members_of(call, call->words[1], everything);
    reply_members(call, &members);
    free_members(&members);
}

static void run_sscan(cake__resp_call_t *call)
{
    cake_slice_t pattern = everything;
    if (!cake__read_scan(call, &pattern, NULL) || !is_set(call, call->words[1]))
        return;
    members_t members = members_of(call, call->words[1], pattern);
    cake__reply_array(&call->reply, 2);
    cake__reply_text(&call->reply, "0");
    cake__reply_array(&call->reply, members.count);
    for (size_t i = 0; i < members.count; i++)
        cake__reply_bulk(&call->reply, members.items[i]);
    free_members(&members);
}

/* Puts `count` members that are drawn in front. */
static void draw(cake__resp_call_t *call, const members_t *members, size_t count)
{
    for (size_t i = 0; i < count && i + 1 < members->count; i++) {
        size_t other = i + (size_t)(cake__draw_u64(call->plan->store->env) % (members->count - i));
        cake_slice_t moved = members->items[i];
        members->items[i] = members->items[other];
        members->items[other] = moved;
    }
}

static void run_srandmember(cake__resp_call_t *call)
{
    int64_t count = 1;
    if (call->count > 2 && !cake__word_integer(call, call->words[2], &count))
        return;
    if (call->count > 3) {
        cake__syntax_error(call);
        return;
    }
    if (count < -INT64_MAX / 2) {
        cake__reply_error(&call->reply, "ERR value is out of range");
        return;
    }
    if (!is_set(call, call->words[1]))
        return;
    members_t members = members_of(call, call->words[1], everything);
    if (call->count == 2) {
        draw(call, &members, 1);
        if (members.count > 0)
            cake__reply_bulk(&call->reply, members.items[0]);
        else
            cake__reply_null(&call->reply);
    } else if (count >= 0) {
        size_t told = (size_t)cake__min_u64((uint64_t)count, members.count);
        draw(call, &members, told);
        cake__reply_array(&call->reply, told);
        for (size_t i = 0; i < told; i++)
            cake__reply_bulk(&call->reply, members.items[i]);
    } else {
        size_t told = members.count == 0 ? 0 : (size_t)cake__min_u64((uint64_t)-count, 1u << 20);
        cake__reply_array(&call->reply, told);
        for (size_t i = 0; i < told; i++)
            cake__reply_bulk(&call->reply, members.items[cake__draw_u64(call->plan->store->env) % members.count]);
    }
    free_members(&members);
}

static void run_spop(cake__resp_call_t *call)
{
    int64_t count = 1;
    if (call->count > 2 && !cake__resp_integer(call->words[2], &count))
        count = -1;
    if (count < 0 || call->count > 3) {
        cake__reply_error(&call->reply, "ERR value is out of range, must be positive");
        return;
    }
    if (!is_set(call, call->words[1]))
        return;
    members_t members = members_of(call, call->words[1], everything);
    size_t taken = (size_t)cake__min_u64((uint64_t)count, members.count);
    draw(call, &members, taken);
    if (call->count > 2)
        cake__reply_set(&call->reply, taken);
    else if (taken == 0)
        cake__reply_null(&call->reply);
    for (size_t i = 0; i < taken; i++) {
        cake__reply_bulk(&call->reply, members.items[i]);
        cake__element_delete(call->plan, CAKE__KEY_SET, call->words[1], members.items[i]);
    }
    free_members(&members);
}

static void run_smove(cake__resp_call_t *call)
{
    if (!is_set(call, call->words[1]) || !is_set(call, call->words[2]))
        return;
    bool is_there = has(call, call->words[1], call->words[3]);
    if (is_there) {
        cake__element_delete(call->plan, CAKE__KEY_SET, call->words[1], call->words[3]);
        bool was_new = !has(call, call->words[2], call->words[3]);
        cake__element_put(call->plan, CAKE__KEY_SET, call->words[2], call->words[3], everything, 0);
        cake__notify(call, 's', "srem", call->words[1]);
        if (was_new)
            cake__notify(call, 's', "sadd", call->words[2]);
    }
    cake__reply_integer(&call->reply, is_there);
}

/* ---- several sets -------------------------------------------------------------------------------------------------*/

typedef enum { INTER, UNION, DIFF } how_t;

/* The members of the first set (of all, for a union) that belong to the answer. False: a key is no set. */
static bool combine(cake__resp_call_t *call, how_t how, size_t first, size_t count, members_t *out)
{
    for (size_t i = first; i < first + count; i++) {
        if (!is_set(call, call->words[i]))
            return false;
    }
    *out = members_of(call, call->words[first], everything);
    for (size_t i = first + 1; i < first + count && how == UNION; i++) {
        members_t more = members_of(call, call->words[i], everything);
        size_t had = out->count;
        for (size_t k = 0; k < had; k++) /* back to places, since the names may move */
            out->items[k].data =
                (const void *)(uintptr_t)((const uint8_t *)out->items[k].data - (const uint8_t *)out->names.data);
        for (size_t k = 0; k < more.count && out->err == 0; k++) {
            bool is_known = false;
            for (size_t earlier = first; earlier < i && !is_known; earlier++)
                is_known = has(call, call->words[earlier], more.items[k]);
            const cake__element_t found = {.name = more.items[k]};
            if (!is_known)
                (void)on_member(out, &found);
        }
        for (size_t k = 0; k < out->count; k++)
            out->items[k].data = out->names.data + (uintptr_t)out->items[k].data;
        free_members(&more);
    }
    size_t kept = 0;
    for (size_t k = 0; k < out->count && how != UNION; k++) {
        bool stays = true;
        for (size_t i = first + 1; i < first + count && stays; i++)
            stays = has(call, call->words[i], out->items[k]) == (how == INTER);
        if (stays)
            out->items[kept++] = out->items[k];
    }
    out->count = how == UNION ? out->count : kept;
    return true;
}

static void tell(cake__resp_call_t *call, how_t how)
{
    members_t members;
    if (!combine(call, how, 1, call->count - 1, &members))
        return;
    reply_members(call, &members);
    free_members(&members);
}

static void store(cake__resp_call_t *call, how_t how)
{
    members_t members;
    if (!combine(call, how, 2, call->count - 2, &members))
        return;
    (void)cake__key_delete(call->plan, call->words[1]);
    for (size_t i = 0; i < members.count; i++)
        cake__element_put(call->plan, CAKE__KEY_SET, call->words[1], members.items[i], everything, 0);
    cake__reply_integer(&call->reply, (int64_t)members.count);
    free_members(&members);
}

static void run_sinter(cake__resp_call_t *call)
{
    tell(call, INTER);
}

static void run_sunion(cake__resp_call_t *call)
{
    tell(call, UNION);
}

static void run_sdiff(cake__resp_call_t *call)
{
    tell(call, DIFF);
}

static void run_sinterstore(cake__resp_call_t *call)
{
    store(call, INTER);
}

static void run_sunionstore(cake__resp_call_t *call)
{
    store(call, UNION);
}

static void run_sdiffstore(cake__resp_call_t *call)
{
    store(call, DIFF);
}

static void run_sintercard(cake__resp_call_t *call)
{
    int64_t keys, limit = 0;
    members_t members;
    if (!cake__resp_integer(call->words[1], &keys) || keys <= 0) {
        cake__reply_error(&call->reply, "ERR numkeys should be greater than 0");
        return;
    }
    if ((uint64_t)keys > call->count - 2) {
        cake__reply_error(&call->reply, "ERR Number of keys can't be greater than number of args");
        return;
    }
    size_t left = call->count - 2 - (size_t)keys;
    if (left != 0 && (left != 2 || !cake__word_is(call->words[call->count - 2], "limit"))) {
        cake__syntax_error(call);
        return;
    }
    if (left == 2 && (!cake__resp_integer(call->words[call->count - 1], &limit) || limit < 0)) {
        cake__reply_error(&call->reply, "ERR LIMIT can't be negative");
        return;
    }
    if (!combine(call, INTER, 2, (size_t)keys, &members))
        return;
    uint64_t count = limit == 0 ? members.count : cake__min_u64(members.count, (uint64_t)limit);
    cake__reply_integer(&call->reply, (int64_t)count);
    free_members(&members);
}

const cake__command_t cake__set_commands[] = {
    {"sadd", run_sadd, -3, CAKE__COMMAND_WRITES, 1, 1, 1},
    {"scard", run_scard, 2, 0, 1, 1, 1},
    {"sdiff", run_sdiff, -2, 0, 1, -1, 1},
    {"sdiffstore", run_sdiffstore, -3, CAKE__COMMAND_WRITES, 1, -1, 1},
    {"sinter", run_sinter, -2, 0, 1, -1, 1},
    {"sintercard", run_sintercard, -3, 0, 0, 0, 0},
    {"sinterstore", run_sinterstore, -3, CAKE__COMMAND_WRITES, 1, -1, 1},
    {"sismember", run_sismember, 3, 0, 1, 1, 1},
    {"smembers", run_smembers, 2, 0, 1, 1, 1},
    {"smismember", run_smismember, -3, 0, 1, 1, 1},
    {"smove", run_smove, 4, CAKE__COMMAND_WRITES | CAKE__COMMAND_EXCLUSIVE, 1, 2, 1},
    {"spop", run_spop, -2, CAKE__COMMAND_WRITES | CAKE__COMMAND_EXCLUSIVE, 1, 1, 1},
    {"srandmember", run_srandmember, -2, 0, 1, 1, 1},
    {"srem", run_srem, -3, CAKE__COMMAND_WRITES, 1, 1, 1},
    {"sscan", run_sscan, -3, 0, 1, 1, 1},
    {"sunion", run_sunion, -2, 0, 1, -1, 1},
    {"sunionstore", run_sunionstore, -3, CAKE__COMMAND_WRITES, 1, -1, 1},
    {NULL},
};
