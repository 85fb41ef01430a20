/* random.c picks fields or members at random. */
#include "resp/commands/args.h"
#include "resp/commands/types/collections.h"
#include "resp/commands/registry.h"
#include "types/engine/direct.h"

#define REPEATED_MAX 100000 /* The client chooses the size of a sample with repetitions, so it needs a limit. */
#define FEW          64u    /* A sample of less than one in this many members is looked up by rank. */

#define REPEATED_CONSISTENT_MAX 5000000 /* The reply with this many short members stays below its limit. */

typedef struct {
    cake__listing_t *listing;
    cake__key_kind_t kind;
    cake_slice_t key;
    const cake__order_t *order;
    uint64_t seed;
    bool repeats;
} sample_t;

static size_t random_below(sample_t *sample, size_t count)
{
    return (size_t)(cake__mix64(sample->seed += UINT64_C(0x9e3779b97f4a7c15)) % count);
}

static void pick_few(sample_t *sample, size_t count)
{
    cake__txn_t *txn = sample->listing->txn;
    cake__map_t picked;
    cake__map_init_unordered(&picked, txn->alloc);
    while (count > 0 && txn->err == 0) {
        size_t rank = random_below(sample, sample->order->count);
        if (cake__map_get_u64(&picked, rank) != NULL)
            continue;
        if (--count > 0 && !sample->repeats)
            cake__txn_fail(txn, cake__map_put_u64(&picked, rank, sample));
        cake__order_walk_t walk = cake__order_from(sample->order, rank, false);
        (void)cake__listing_add_member(sample->listing, sample->kind, sample->key, cake__order_next(&walk));
    }
    cake__map_free(&picked);
}

static void pick_many(sample_t *sample, size_t count)
{
    cake__txn_t *txn = sample->listing->txn;
    size_t left = sample->order->count;
    cake__scored_t *members = cake__calloc(txn->alloc, left, sizeof *members);
    if (members == NULL) {
        cake__txn_fail(txn, CAKE_ENOMEM);
        return;
    }
    cake__order_walk_t walk = cake__order_from(sample->order, 0, false);
    for (size_t i = 0; i < left; i++)
        members[i] = *cake__order_next(&walk);
    for (; count > 0 && left > 0 && txn->err == 0; count--) {
        size_t rank = random_below(sample, left);
        (void)cake__listing_add_member(sample->listing, sample->kind, sample->key, &members[rank]);
        if (!sample->repeats)
            members[rank] = members[--left];
    }
    cake__free(txn->alloc, members);
}

void cake__pick_elements(cake__resp_call_t *call, int64_t count, bool with_values, cake__listing_t *out)
{
    const size_t wanted = (size_t)(count < 0 ? -count : count);
    sample_t sample = {.listing = out, .kind = cake__kind_of_command(call), .key = call->argv[1], .repeats = count < 0};
    cake__listing_init(out, call);
    out->omits_values = !with_values;
    sample.order = cake__elements_order(call->txn, sample.kind, sample.key);
    sample.seed = cake__txn_random(call->txn);
    if (call->db.has_dataset && !sample.repeats && wanted >= sample.order->count)
        cake__listing_add_span(out, sample.kind, sample.key, (cake__span_t){.count = wanted});
    else if (sample.order->count > 0)
        (wanted == 1 || wanted < sample.order->count / FEW ? pick_few : pick_many)(&sample, wanted);
}

void cake__reply_random(cake__resp_call_t *call, const char *option, unsigned option_format)
{
    int64_t count = 1;
    cake__listing_t sample;
    bool has_option = call->argc == 4 && option != NULL && cake__arg_is(call->argv[3], option);
    if ((call->argc > 2 && !cake__arg_integer(call, call->argv[2], &count)) ||
        (call->argc > 3 && !has_option && !cake__syntax_error(call)))
        return;
    const int repeated_max = call->db.has_dataset ? REPEATED_CONSISTENT_MAX : REPEATED_MAX;
    if (count < -repeated_max) {
        cake__reply_error(&call->reply, "ERR value is out of range, must be at least %d", -repeated_max);
        return;
    }
    if (!cake__check_type(call, call->argv[1], cake__kind_of_command(call)))
        return;
    cake__pick_elements(call, count, has_option, &sample);
    unsigned format = call->argc == 2 ? CAKE__AS_BARE : has_option ? option_format | CAKE__AS_RESP3_PAIRS : 0;
    cake__listing_reply(&sample, &call->reply, CAKE__WITH_NAMES | format);
    cake__listing_free(&sample);
}
