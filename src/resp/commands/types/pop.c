/* pop.c removes elements from one end of a list or sorted set, and blocks until there are some. Only one client may
 * receive an element, so mode data rejects these commands. */
#include "resp/commands/args.h"
#include "resp/commands/types/collections.h"
#include "resp/commands/registry.h"
#include "resp/protocol/request.h"

#define TIMEOUT_MAX_S 9e15 /* In milliseconds, this timeout still fits 63 bits. */

cake__pop_t cake__pop_of(const cake__resp_call_t *call)
{
    return (cake__pop_t){.kind = cake__kind_of_command(call),
                         .keys = call->argv + 1,
                         .key_count = 1,
                         .from_end = call->command->variant == CAKE__POP_LAST,
                         .most = 1};
}

bool cake__pop_parse_count(cake__resp_call_t *call, int64_t *count)
{
    *count = 1;
    if (call->argc > 3)
        return cake__kind_of_command(call) == CAKE__KEY_LIST ? cake__wrong_arity(call) : cake__syntax_error(call);
    return call->argc == 2 ||
           cake__arg_at_least(call, call->argv[2], 0, "ERR value is out of range, must be positive", count);
}

bool cake__pop_parse_end(cake__resp_call_t *call, cake_slice_t arg, cake__key_kind_t kind, bool *is_last)
{
    *is_last = cake__arg_is(arg, kind == CAKE__KEY_LIST ? "right" : "max");
    return *is_last || cake__arg_is(arg, kind == CAKE__KEY_LIST ? "left" : "min") || cake__syntax_error(call);
}

bool cake__pop_parse_timeout(cake__resp_call_t *call, cake_slice_t arg, cake__pop_t *pop)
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

bool cake__pop_find(cake__resp_call_t *call, cake__pop_t *pop, void (*none)(const cake__reply_t *reply))
{
    for (size_t i = 0; i < pop->key_count; i++) {
        pop->key = pop->keys[i];
        /* A command that has already blocked continues to wait if the key has another type. */
        const bool fits = cake__key_fits(call->txn, pop->key, pop->kind);
        if (!fits && call->caller->ops->block_state(call) != CAKE__BLOCK_RESUMED)
            return cake__wrong_type(call);
        const size_t count =
            fits && !call->caller->is_overtaking ? cake__elements_count(call->txn, pop->kind, pop->key) : 0;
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

void cake__pop_finish(cake__resp_call_t *call, cake__pop_t *pop, unsigned format)
{
    bool is_list = pop->kind == CAKE__KEY_LIST;
    const char *event = is_list ? (pop->from_end ? "rpop" : "lpop") : pop->from_end ? "zpopmax" : "zpopmin";
    cake__listing_remove(&pop->elements, call, pop->kind, pop->key, event);
    cake__listing_reply(&pop->elements, &call->reply,
                        format | (is_list ? CAKE__WITH_VALUES : CAKE__WITH_NAMES | CAKE__WITH_SCORES));
    cake__listing_free(&pop->elements);
}

void cake__run_blocking_pop(cake__resp_call_t *call)
{
    cake__pop_t pop = cake__pop_of(call);
    pop.key_count = call->argc - 2;
    if (!cake__pop_parse_timeout(call, call->argv[call->argc - 1], &pop) ||
        !cake__pop_find(call, &pop, cake__reply_null_array))
        return;
    cake__reply_array(&call->reply, pop.kind == CAKE__KEY_LIST || pop.elements.count == 0 ? 2 : 3);
    cake__reply_bulk(&call->reply, pop.key);
    cake__pop_finish(call, &pop, CAKE__AS_BARE);
}

/* Parses "numkeys key... LEFT|RIGHT [COUNT count]" from argument `at` on. */
static bool parse_mpop(cake__resp_call_t *call, size_t at, cake__pop_t *pop)
{
    int64_t keys;
    if (!cake__arg_at_least(call, call->argv[at++], 1, "ERR numkeys should be greater than 0", &keys))
        return false;
    if ((uint64_t)keys >= call->argc - at)
        return cake__syntax_error(call);
    pop->keys = call->argv + at;
    pop->key_count = (size_t)keys;
    at += pop->key_count;
    if (!cake__pop_parse_end(call, call->argv[at++], pop->kind, &pop->from_end))
        return false;
    if (at + 1 < call->argc && cake__arg_is(call->argv[at], "count")) {
        if (!cake__arg_at_least(call, call->argv[at + 1], 1, "ERR count should be greater than 0", &pop->most))
            return false;
        at += 2;
    }
    return at == call->argc || cake__syntax_error(call);
}

void cake__run_mpop(cake__resp_call_t *call)
{
    cake__pop_t pop = cake__pop_of(call);
    const bool blocks = cake__has_flag(call, CMD_BLOCKING);
    if (!parse_mpop(call, blocks ? 2 : 1, &pop) || (blocks && !cake__pop_parse_timeout(call, call->argv[1], &pop)) ||
        !cake__pop_find(call, &pop, cake__reply_null_array))
        return;
    cake__reply_array(&call->reply, 2);
    cake__reply_bulk(&call->reply, pop.key);
    cake__pop_finish(call, &pop, CAKE__AS_PAIRS);
}

/* Only the commands with a number of keys have COUNT. The members at both ends keep the copy from becoming empty. */
void cake__pop_narrow_excerpt(const cake__resp_call_t *call, cake_slice_t key, cake__excerpt_t *excerpt)
{
    int64_t count;
    const bool has_count = call->command->keys[0].search == CAKE__KEYS_BY_COUNT &&
                           cake__resp_integer(call->argv[call->argc - 1], &count) && count > 0;
    excerpt->has_string = false;
    excerpt->ends = has_count ? (uint64_t)count : 1;
}

cake__wait_t cake__pop_describe_wait(const cake__resp_call_t *call)
{
    const cake__key_spec_t *spec = &call->command->keys[0];
    int64_t key_count = spec->last < 0 ? (int64_t)call->argc - 2 : 1, most = 1;
    size_t first = 1;
    if (spec->search == CAKE__KEYS_BY_COUNT) {
        first = 3;
        (void)cake__resp_integer(call->argv[2], &key_count);
        key_count = (int64_t)cake__min_u64((uint64_t)key_count, call->argc - first);
        if (first + (size_t)key_count + 1 < call->argc)
            (void)cake__resp_integer(call->argv[call->argc - 1], &most);
    }
    return (cake__wait_t){cake__kind_of_command(call), call->argv + first, (size_t)key_count, .most = (uint64_t)most};
}
