#include "resp/clients/client.h"
#include "resp/commands/rows.h"

#define TIMEOUT_MAX_S 9e15 /* In milliseconds, this timeout still fits 63 bits. */

typedef struct {
    cake__key_kind_t kind;
    const cake_slice_t *keys; /* The command pops from the first key that has elements. */
    size_t key_count;
    bool from_end;     /* The command pops the last item, or the highest score. */
    int64_t most;      /* The command pops at most this many elements. */
    uint64_t until_ms; /* The command blocks until this time, or not at all if it is 0. */
    /* cake__pop_find sets the next two members. */
    cake_slice_t key;
    cake__listing_t elements;
} pop_t;

static pop_t pop_named(const cake__resp_call_t *call)
{
    static const char *const from_end[] = {"rpop", "brpop", "zpopmax", "bzpopmax", "rpoplpush", "brpoplpush", NULL};
    return (pop_t){.kind = cake__kind_of_command(call),
                   .keys = call->argv + 1,
                   .key_count = 1,
                   .from_end = cake__arg_index(call->argv[0], from_end) >= 0,
                   .most = 1};
}

bool cake__read_taken(cake__resp_call_t *call, int64_t *count)
{
    *count = 1;
    if (call->argc > 3)
        return cake__kind_of_command(call) == CAKE__KEY_LIST ? cake__wrong_arity(call) : cake__syntax_error(call);
    return call->argc == 2 ||
           cake__arg_at_least(call, call->argv[2], 0, "ERR value is out of range, must be positive", count);
}

static bool read_end(cake__resp_call_t *call, cake_slice_t arg, cake__key_kind_t kind, bool *is_last)
{
    *is_last = cake__arg_is(arg, kind == CAKE__KEY_LIST ? "right" : "max");
    return *is_last || cake__arg_is(arg, kind == CAKE__KEY_LIST ? "left" : "min") || cake__syntax_error(call);
}

static bool read_timeout(cake__resp_call_t *call, cake_slice_t arg, pop_t *pop)
{
    double seconds;
    if (!cake__parse_double(arg, &seconds))
        return cake__reject(call, "ERR timeout is not a float or out of range");
    if (seconds < 0 || seconds > TIMEOUT_MAX_S)
        return cake__reject(call, seconds < 0 ? "ERR timeout is negative" : "ERR timeout is out of range");
    uint64_t ms = (uint64_t)(seconds * 1000);
    ms += (double)ms < seconds * 1000; /* The timeout is rounded up. */
    pop->until_ms = ms == 0 ? UINT64_MAX : call->txn->now_ms + ms;
    return true;
}

static bool find(cake__resp_call_t *call, pop_t *pop, void (*none)(const cake__reply_t *reply))
{
    for (size_t i = 0; i < pop->key_count; i++) {
        pop->key = pop->keys[i];
        bool fits = cake__key_fits(call->txn, pop->key, pop->kind);
        if (!fits && call->client->waits_until_ms == 0) /* A command that has already blocked continues to wait. */
            return cake__wrong_type(call);
        const size_t count = fits ? cake__elements_count(call->txn, pop->kind, pop->key) : 0;
        if (count == 0)
            continue;
        if (!cake__txn_has_room(call->txn, (size_t)cake__min_u64(count, (uint64_t)pop->most), 0))
            return false;
        cake__listing_init(&pop->elements, call);
        cake__listing_add_span(&pop->elements, pop->kind, pop->key,
                               (cake__span_t){.count = (size_t)pop->most, .is_descending = pop->from_end});
        return true;
    }
    if (!cake__block(call, pop->until_ms))
        none(&call->reply);
    return false;
}

static void take(cake__resp_call_t *call, pop_t *pop, unsigned format)
{
    bool is_list = pop->kind == CAKE__KEY_LIST;
    const char *event = is_list ? (pop->from_end ? "rpop" : "lpop") : pop->from_end ? "zpopmax" : "zpopmin";
    cake__listing_remove(&pop->elements, call, pop->kind, pop->key, event);
    cake__listing_reply(&pop->elements, &call->reply,
                        format | (is_list ? CAKE__WITH_VALUES : CAKE__WITH_NAMES | CAKE__WITH_SCORES));
    cake__listing_free(&pop->elements);
}

static void reply_empty(const cake__reply_t *reply)
{
    cake__reply_array(reply, 0);
}

static void run_lpop(cake__resp_call_t *call)
{
    pop_t pop = pop_named(call);
    if (cake__read_taken(call, &pop.most) &&
        find(call, &pop, call->argc > 2 ? cake__reply_null_array : cake__reply_null))
        take(call, &pop, call->argc > 2 ? 0 : CAKE__AS_BARE);
}

static void run_zpop(cake__resp_call_t *call)
{
    pop_t pop = pop_named(call);
    if (cake__read_taken(call, &pop.most) && find(call, &pop, reply_empty))
        take(call, &pop, call->argc > 2 ? CAKE__AS_RESP3_PAIRS : 0);
}

static void run_blocking(cake__resp_call_t *call)
{
    pop_t pop = pop_named(call);
    pop.key_count = call->argc - 2;
    if (!read_timeout(call, call->argv[call->argc - 1], &pop) || !find(call, &pop, cake__reply_null_array))
        return;
    cake__reply_array(&call->reply, pop.kind == CAKE__KEY_LIST || pop.elements.count == 0 ? 2 : 3);
    cake__reply_bulk(&call->reply, pop.key);
    take(call, &pop, CAKE__AS_BARE);
}

/* Parses "numkeys key... LEFT|RIGHT [COUNT count]" from argument `at` on. */
static bool parse_mpop(cake__resp_call_t *call, size_t at, pop_t *pop)
{
    int64_t keys;
    if (!cake__arg_at_least(call, call->argv[at++], 1, "ERR numkeys should be greater than 0", &keys))
        return false;
    if ((uint64_t)keys >= call->argc - at)
        return cake__syntax_error(call);
    pop->keys = call->argv + at;
    pop->key_count = (size_t)keys;
    at += pop->key_count;
    if (!read_end(call, call->argv[at++], pop->kind, &pop->from_end))
        return false;
    if (at + 1 < call->argc && cake__arg_is(call->argv[at], "count")) {
        if (!cake__arg_at_least(call, call->argv[at + 1], 1, "ERR count should be greater than 0", &pop->most))
            return false;
        at += 2;
    }
    return at == call->argc || cake__syntax_error(call);
}

static void run_many(cake__resp_call_t *call)
{
    pop_t pop = pop_named(call);
    bool blocks = cake__is_named(call, "blmpop") || cake__is_named(call, "bzmpop");
    if (!parse_mpop(call, blocks ? 2 : 1, &pop) || (blocks && !read_timeout(call, call->argv[1], &pop)) ||
        !find(call, &pop, cake__reply_null_array))
        return;
    cake__reply_array(&call->reply, 2);
    cake__reply_bulk(&call->reply, pop.key);
    take(call, &pop, CAKE__AS_PAIRS);
}

/* The push precedes the pop, so that a list with one item keeps its TTL when it is rotated. */
static void run_move(cake__resp_call_t *call)
{
    pop_t pop = pop_named(call);
    bool to_end = false, blocks = call->argc % 2 == 0;
    if (call->argc > 4 &&
        (!read_end(call, call->argv[3], pop.kind, &pop.from_end) || !read_end(call, call->argv[4], pop.kind, &to_end)))
        return;
    if ((blocks && !read_timeout(call, call->argv[call->argc - 1], &pop)) ||
        !find(call, &pop, blocks && !call->client->is_in_multi ? cake__reply_null_array : cake__reply_null))
        return;
    if (!cake__check_type(call, call->argv[2], CAKE__KEY_LIST)) {
        cake__listing_free(&pop.elements);
        return;
    }
    if (pop.elements.count > 0)
        (void)cake__push(call, call->argv[2], &pop.elements.entries[0].value, 1, !to_end);
    take(call, &pop, CAKE__AS_BARE);
}

const cake__command_t cake__pop_rows[] = {
    {"blmove", run_move, 6, WINS, 1, 2, 1},
    {"blmpop", run_many, -5, WINS | COUNTED, 2, 2, 1},
    {"blpop", run_blocking, -3, WINS, 1, -2, 1},
    {"brpop", run_blocking, -3, WINS, 1, -2, 1},
    {"brpoplpush", run_move, 4, WINS, 1, 2, 1},
    {"bzmpop", run_many, -5, WINS | COUNTED, 2, 2, 1},
    {"bzpopmax", run_blocking, -3, WINS, 1, -2, 1},
    {"bzpopmin", run_blocking, -3, WINS, 1, -2, 1},
    {"lmove", run_move, 5, WINS, 1, 2, 1},
    {"lmpop", run_many, -4, WINS | COUNTED, 1, 1, 1},
    {"lpop", run_lpop, -2, WINS, 1, 1, 1},
    {"rpop", run_lpop, -2, WINS, 1, 1, 1},
    {"rpoplpush", run_move, 3, WINS, 1, 2, 1},
    {"zmpop", run_many, -4, WINS | COUNTED, 1, 1, 1},
    {"zpopmax", run_zpop, -2, WINS, 1, 1, 1},
    {"zpopmin", run_zpop, -2, WINS, 1, 1, 1},
    {NULL},
};
