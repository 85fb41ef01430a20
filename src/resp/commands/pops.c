/* Commands that take from the first list or sorted set that has something, and those that wait until one has. Only one
 * client may win it, so databases of kind data refuse them. */

#include "resp/clients/channels.h"
#include "resp/commands/table.h"
#include "resp/commands/items.h"
#include "resp/protocol/request.h"
#include "resp/server.h"

/* Whether the command runs again once something was written. False: its time is over, or it must not wait. */
static bool waits(cake__resp_call_t *call, uint64_t until_ms)
{
    cake__resp_client_t *client = call->client;
    if (client->is_in_multi)
        return false;
    if (client->waits_until_ms == 0)
        client->waits_until_ms = until_ms;
    client->wants_to_wait = call->plan->now_ms < client->waits_until_ms;
    return client->wants_to_wait;
}

/* False, with the error. */
static bool read_timeout(cake__resp_call_t *call, cake_slice_t text, uint64_t *until_ms)
{
    double seconds;
    cake__buf_t spare;
    cake__resp_call_t quiet = *call;
    cake__buf_init(&spare, call->plan->alloc);
    quiet.reply.out = &spare;
    bool is_number = cake__word_double(&quiet, text, &seconds) && seconds < 1e12;
    cake__buf_free(&spare);
    if (!is_number || seconds < 0) {
        cake__reply_error(&call->reply,
                          is_number ? "ERR timeout is negative" : "ERR timeout is not a float or out of range");
        return false;
    }
    uint64_t ms = (uint64_t)(seconds * 1000);
    ms += (double)ms < seconds * 1000; /* what is less than one waits, too */
    *until_ms = seconds == 0 ? UINT64_MAX : call->plan->now_ms + ms;
    return true;
}

typedef struct {
    cake__key_kind_t kind;
    size_t first, count; /* the words that are keys */
    bool from_end;       /* the last item, the greatest score */
    size_t limit;        /* how many to take */
} pop_t;

/* The first key that has something. -1: another type, and answered; 0: none has. */
static int find(cake__resp_call_t *call, const pop_t *pop, cake_slice_t *key)
{
    for (size_t i = pop->first; i < pop->first + pop->count; i++) {
        *key = call->words[i];
        if (!cake__key_is(call, *key, pop->kind))
            return -1;
        if (cake__key_kind(call->plan, *key) != CAKE__KEY_NONE)
            return 1;
    }
    return 0;
}

static cake__items_t take(cake__resp_call_t *call, const pop_t *pop, cake_slice_t key)
{
    cake__items_t items = cake__items_of(call, pop->kind, key);
    size_t taken = items.count < pop->limit ? items.count : pop->limit;
    bool is_all = taken == items.count, is_list = pop->kind == CAKE__KEY_LIST;
    for (size_t i = 0; i < taken && pop->from_end; i++) {
        const cake__item_t item = items.all[i];
        if (i >= items.count - 1 - i)
            break;
        items.all[i] = items.all[items.count - 1 - i];
        items.all[items.count - 1 - i] = item;
    }
    items.count = taken;
    for (size_t i = 0; i < taken; i++)
        cake__element_delete(call->plan, pop->kind, key, items.all[i].name);
    cake__notify(call, is_list ? 'l' : 'z',
                 is_list         ? (pop->from_end ? "rpop" : "lpop")
                 : pop->from_end ? "zpopmax"
                                 : "zpopmin",
                 key);
    if (is_all)
        cake__notify(call, 'g', "del", key);
    return items;
}

/* ---- one, or wait for it: BLPOP key ... timeout -------------------------------------------------------------------*/

static void pop_or_wait(cake__resp_call_t *call, cake__key_kind_t kind, bool from_end)
{
    const pop_t pop = {.kind = kind, .first = 1, .count = call->count - 2, .from_end = from_end, .limit = 1};
    uint64_t until_ms;
    cake_slice_t key;
    if (!read_timeout(call, call->words[call->count - 1], &until_ms))
        return;
    int found = find(call, &pop, &key);
    if (found < 0 || (found == 0 && waits(call, until_ms)))
        return;
    if (found == 0) {
        cake__reply_null_array(&call->reply);
        return;
    }
    cake__items_t items = take(call, &pop, key);
    cake__reply_array(&call->reply, kind == CAKE__KEY_LIST ? 2 : 3);
    cake__reply_bulk(&call->reply, key);
    cake__reply_bulk(&call->reply, kind == CAKE__KEY_LIST ? items.all[0].value : items.all[0].name);
    if (kind == CAKE__KEY_SORTED)
        cake__reply_double(&call->reply, items.all[0].score);
    cake__items_free(&items);
}

static void run_blpop(cake__resp_call_t *call)
{
    pop_or_wait(call, CAKE__KEY_LIST, false);
}

static void run_brpop(cake__resp_call_t *call)
{
    pop_or_wait(call, CAKE__KEY_LIST, true);
}

static void run_bzpopmin(cake__resp_call_t *call)
{
    pop_or_wait(call, CAKE__KEY_SORTED, false);
}

static void run_bzpopmax(cake__resp_call_t *call)
{
    pop_or_wait(call, CAKE__KEY_SORTED, true);
}

static void move_or_wait(cake__resp_call_t *call, void (*move)(cake__resp_call_t *call))
{
    const pop_t pop = {.kind = CAKE__KEY_LIST, .first = 1, .count = 1};
    uint64_t until_ms;
    cake_slice_t key;
    if (!read_timeout(call, call->words[call->count - 1], &until_ms))
        return;
    int found = find(call, &pop, &key);
    if (found > 0)
        move(call);
    else if (found == 0 && !waits(call, until_ms))
        cake__reply_null(&call->reply);
}

static void run_blmove(cake__resp_call_t *call)
{
    move_or_wait(call, cake__command_lmove);
}

static void run_brpoplpush(cake__resp_call_t *call)
{
    move_or_wait(call, cake__command_rpoplpush);
}

/* ---- several: LMPOP numkeys key ... LEFT|RIGHT [COUNT n] ----------------------------------------------------------*/

static bool read_many(cake__resp_call_t *call, size_t at, pop_t *pop)
{
    int64_t keys, limit = 1;
    const char *front = pop->kind == CAKE__KEY_LIST ? "left" : "min",
               *end = pop->kind == CAKE__KEY_LIST ? "right" : "max";
    if (!cake__resp_integer(call->words[at], &keys) || keys <= 0) {
        cake__reply_error(&call->reply, "ERR numkeys should be greater than 0");
        return false;
    }
    pop->first = at + 1;
    pop->count = (size_t)cake__min_u64((uint64_t)keys, call->count);
    size_t where = pop->first + pop->count;
    pop->from_end = where < call->count && cake__word_is(call->words[where], end);
    bool is_known = pop->from_end || (where < call->count && cake__word_is(call->words[where], front));
    bool has_limit = where + 3 == call->count && cake__word_is(call->words[where + 1], "count");
    if (!is_known || (where + 1 != call->count && !has_limit)) {
        cake__syntax_error(call);
        return false;
    }
    if (has_limit && (!cake__resp_integer(call->words[where + 2], &limit) || limit <= 0)) {
        cake__reply_error(&call->reply, "ERR count should be greater than 0");
        return false;
    }
    pop->limit = (size_t)limit;
    return true;
}

static void pop_many(cake__resp_call_t *call, cake__key_kind_t kind, bool may_wait)
{
    pop_t pop = {.kind = kind};
    uint64_t until_ms = 0;
    cake_slice_t key;
    if ((may_wait && !read_timeout(call, call->words[1], &until_ms)) || !read_many(call, may_wait ? 2 : 1, &pop))
        return;
    int found = find(call, &pop, &key);
    if (found < 0 || (found == 0 && may_wait && waits(call, until_ms)))
        return;
    if (found == 0) {
        cake__reply_null_array(&call->reply);
        return;
    }
    cake__items_t items = take(call, &pop, key);
    cake__reply_array(&call->reply, 2);
    cake__reply_bulk(&call->reply, key);
    cake__reply_array(&call->reply, items.count);
    for (size_t i = 0; i < items.count; i++) {
        if (kind == CAKE__KEY_LIST) {
            cake__reply_bulk(&call->reply, items.all[i].value);
        } else {
            cake__reply_array(&call->reply, 2);
            cake__reply_bulk(&call->reply, items.all[i].name);
            cake__reply_double(&call->reply, items.all[i].score);
        }
    }
    cake__items_free(&items);
}

static void run_lmpop(cake__resp_call_t *call)
{
    pop_many(call, CAKE__KEY_LIST, false);
}

static void run_blmpop(cake__resp_call_t *call)
{
    pop_many(call, CAKE__KEY_LIST, true);
}

static void run_zmpop(cake__resp_call_t *call)
{
    pop_many(call, CAKE__KEY_SORTED, false);
}

static void run_bzmpop(cake__resp_call_t *call)
{
    pop_many(call, CAKE__KEY_SORTED, true);
}

const cake__command_t cake__pop_commands[] = {
    {"blmove", run_blmove, 6, CAKE__COMMAND_WRITES | CAKE__COMMAND_EXCLUSIVE, 1, 2, 1},
    {"blmpop", run_blmpop, -5, CAKE__COMMAND_WRITES | CAKE__COMMAND_EXCLUSIVE, 0, 0, 0},
    {"blpop", run_blpop, -3, CAKE__COMMAND_WRITES | CAKE__COMMAND_EXCLUSIVE, 1, -2, 1},
    {"brpop", run_brpop, -3, CAKE__COMMAND_WRITES | CAKE__COMMAND_EXCLUSIVE, 1, -2, 1},
    {"brpoplpush", run_brpoplpush, 4, CAKE__COMMAND_WRITES | CAKE__COMMAND_EXCLUSIVE, 1, 2, 1},
    {"bzmpop", run_bzmpop, -5, CAKE__COMMAND_WRITES | CAKE__COMMAND_EXCLUSIVE, 0, 0, 0},
    {"bzpopmax", run_bzpopmax, -3, CAKE__COMMAND_WRITES | CAKE__COMMAND_EXCLUSIVE, 1, -2, 1},
    {"bzpopmin", run_bzpopmin, -3, CAKE__COMMAND_WRITES | CAKE__COMMAND_EXCLUSIVE, 1, -2, 1},
    {"lmpop", run_lmpop, -4, CAKE__COMMAND_WRITES | CAKE__COMMAND_EXCLUSIVE, 0, 0, 0},
    {"zmpop", run_zmpop, -4, CAKE__COMMAND_WRITES | CAKE__COMMAND_EXCLUSIVE, 0, 0, 0},
    {NULL},
};
