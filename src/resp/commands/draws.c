/* Commands that draw fields or members at random. */
#include "resp/commands/rows.h"

#define REPEATED_MAX 100000 /* draws that may tell a member again: a client chooses how many */
#define FEW          64u    /* one of so many members: more are not looked up one by one */

#define REPEATED_CONSISTENT_MAX 5000000 /* The reply to so many draws of short members stays below its limit. */

typedef struct {
    cake__listing_t listing;
    cake__key_kind_t kind;
    cake_slice_t key;
    const cake__order_t *order;
    uint64_t seed;
    bool repeats;
} draw_t;

static size_t below(draw_t *draw, size_t count)
{
    return (size_t)(cake__mix64(draw->seed += UINT64_C(0x9e3779b97f4a7c15)) % count);
}

static void draw_few(draw_t *draw, size_t count)
{
    cake__txn_t *txn = draw->listing.txn;
    cake__map_t drawn;
    cake__map_init_unordered(&drawn, txn->alloc);
    while (count > 0 && txn->err == 0) {
        size_t place = below(draw, draw->order->count);
        if (cake__map_get_u64(&drawn, place) != NULL)
            continue;
        if (--count > 0 && !draw->repeats)
            cake__txn_fail(txn, cake__map_put_u64(&drawn, place, draw));
        cake__order_walk_t walk = cake__order_from(draw->order, place, false);
        (void)cake__listing_add_member(&draw->listing, draw->kind, draw->key, cake__order_next(&walk));
    }
    cake__map_free(&drawn);
}

static void draw_many(draw_t *draw, size_t count)
{
    cake__txn_t *txn = draw->listing.txn;
    size_t left = draw->order->count;
    cake__scored_t *members = cake__calloc(txn->alloc, left, sizeof *members);
    if (members == NULL) {
        cake__txn_fail(txn, CAKE_ENOMEM);
        return;
    }
    cake__order_walk_t walk = cake__order_from(draw->order, 0, false);
    for (size_t i = 0; i < left; i++)
        members[i] = *cake__order_next(&walk);
    for (; count > 0 && left > 0 && txn->err == 0; count--) {
        size_t place = below(draw, left);
        (void)cake__listing_add_member(&draw->listing, draw->kind, draw->key, &members[place]);
        if (!draw->repeats)
            members[place] = members[--left];
    }
    cake__free(txn->alloc, members);
}

/* Of word 1. A negative count may tell a member twice. */
static void draw_members(cake__resp_call_t *call, int64_t count, bool with_values, draw_t *draw)
{
    size_t wanted = (size_t)(count < 0 ? -count : count);
    cake__listing_init(&draw->listing, call);
    draw->listing.omits_values = !with_values;
    draw->kind = cake__kind_of_command(call);
    draw->key = call->words[1];
    draw->order = cake__elements_order(call->txn, draw->kind, draw->key);
    draw->seed = cake__draw_u64(call->txn->store->env);
    draw->repeats = count < 0;
    if (draw->order->count > 0)
        (wanted == 1 || wanted < draw->order->count / FEW ? draw_few : draw_many)(draw, wanted);
}

/* option: the one that asks for `more`; NULL: there is none */
static void tell_drawn(cake__resp_call_t *call, const char *option, unsigned more)
{
    int64_t count = 1;
    draw_t draw;
    bool has_more = call->count == 4 && option != NULL && cake__word_is(call->words[3], option);
    if ((call->count > 2 && !cake__word_integer(call, call->words[2], &count)) ||
        (call->count > 3 && !has_more && !cake__syntax_error(call)))
        return;
    const int repeated_max = call->is_consistent ? REPEATED_CONSISTENT_MAX : REPEATED_MAX;
    if (count < -repeated_max) {
        cake__reply_error(&call->reply, "ERR value is out of range, must be at least %d", -repeated_max);
        return;
    }
    if (!cake__key_is(call, call->words[1], cake__kind_of_command(call)))
        return;
    draw_members(call, count, has_more, &draw);
    unsigned shown = call->count == 2 ? CAKE__SHOW_BARE : has_more ? more | CAKE__SHOW_PAIRS_3 : 0;
    cake__listing_reply(&draw.listing, &call->reply, CAKE__SHOW_NAMES | shown);
    cake__listing_free(&draw.listing);
}

static void run_hrandfield(cake__resp_call_t *call)
{
    tell_drawn(call, "withvalues", CAKE__SHOW_VALUES);
}

static void run_srandmember(cake__resp_call_t *call)
{
    tell_drawn(call, NULL, 0);
}

static void run_zrandmember(cake__resp_call_t *call)
{
    tell_drawn(call, "withscores", CAKE__SHOW_SCORES);
}

static void run_spop(cake__resp_call_t *call)
{
    int64_t count;
    draw_t draw;
    if (!cake__read_taken(call, &count) || !cake__key_is(call, call->words[1], CAKE__KEY_SET))
        return;
    const size_t members = cake__elements_count(call->txn, CAKE__KEY_SET, call->words[1]);
    if (!cake__txn_has_room(call->txn, (size_t)cake__min_u64(members, (uint64_t)count), 0))
        return;
    draw_members(call, count, false, &draw);
    cake__listing_remove(&draw.listing, call, CAKE__KEY_SET, call->words[1], "spop");
    cake__listing_reply(&draw.listing, &call->reply,
                        CAKE__SHOW_NAMES | (call->count == 2 ? CAKE__SHOW_BARE : CAKE__SHOW_SET));
    cake__listing_free(&draw.listing);
}

const cake__command_t cake__draw_rows[] = {
    {"hrandfield", run_hrandfield, -2, READS, 1, 1, 1},
    {"spop", run_spop, -2, WINS, 1, 1, 1},
    {"srandmember", run_srandmember, -2, READS, 1, 1, 1},
    {"zrandmember", run_zrandmember, -2, READS, 1, 1, 1},
    {NULL},
};
