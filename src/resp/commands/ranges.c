#include "resp/commands/rows.h"

typedef enum { BY_RANK, BY_SCORE, BY_LEX } by_t;

typedef struct {
    int64_t rank;
    double score;
    cake_slice_t name;
    int infinity;      /* The value -1 stands for "-", 1 for "+", and 0 for a name. */
    bool is_exclusive; /* The range excludes the score or name itself. */
} bound_t;

typedef struct {
    by_t by;
    bool is_reverse, has_scores;
    bound_t low, high;
    int64_t skipped, limit; /* A negative limit means that there is none. */
} range_t;

static range_t range_named(const cake__resp_call_t *call)
{
    const cake__command_name_t name = cake__command_name(call);
    bool is_by_score = strstr(name.text, "score") != NULL || strcmp(name.text, "zcount") == 0;
    return (range_t){.by = is_by_score                        ? BY_SCORE
                           : strstr(name.text, "lex") != NULL ? BY_LEX
                                                              : BY_RANK,
                     .is_reverse = strstr(name.text, "rev") != NULL,
                     .limit = -1};
}

static bool parse_bound(cake__resp_call_t *call, by_t by, cake_slice_t arg, bound_t *out)
{
    const char *text = arg.len > 0 ? arg.data : "";
    if (by == BY_RANK)
        return cake__arg_integer(call, arg, &out->rank);
    out->is_exclusive = text[0] == '(';
    out->name = out->is_exclusive || (by == BY_LEX && text[0] == '[') ? cake__slice(text + 1, arg.len - 1) : arg;
    if (by == BY_SCORE)
        return cake__parse_double(out->name, &out->score) || cake__reject(call, "ERR min or max is not a float");
    out->infinity = arg.len == 1 ? (text[0] == '+') - (text[0] == '-') : 0;
    return out->infinity != 0 || out->name.len < arg.len ||
           cake__reject(call, "ERR min or max not valid string range item");
}

/* With may_choose, the options BYSCORE, BYLEX and REV are allowed. */
static bool parse_range_options(cake__resp_call_t *call, size_t i, bool may_choose, range_t *range)
{
    for (; i < call->argc; i++) {
        const cake_slice_t option = call->argv[i];
        if (cake__arg_is(option, "withscores") && !cake__is_named(call, "zrangestore")) {
            range->has_scores = true;
        } else if (cake__arg_is(option, "limit") && i + 2 < call->argc) {
            if (!cake__arg_integer(call, call->argv[i + 1], &range->skipped) ||
                !cake__arg_integer(call, call->argv[i + 2], &range->limit))
                return false;
            i += 2;
        } else if (may_choose && range->by == BY_RANK && cake__arg_is(option, "byscore")) {
            range->by = BY_SCORE;
        } else if (may_choose && range->by == BY_RANK && cake__arg_is(option, "bylex")) {
            range->by = BY_LEX;
        } else if (may_choose && !range->is_reverse && cake__arg_is(option, "rev")) {
            range->is_reverse = true;
        } else {
            return cake__syntax_error(call);
        }
    }
    if (range->limit != -1 && range->by == BY_RANK)
        return cake__reject(call,
                            "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX");
    return !(range->has_scores && range->by == BY_LEX) ||
           cake__reject(call, "ERR syntax error, WITHSCORES not supported in combination with BYLEX");
}

/* Counts the members before the bound, or up to and including it. A search by name assumes that all scores are
 * equal. */
static size_t rank_of(const cake__order_t *order, by_t by, const bound_t *bound, bool is_inclusive)
{
    uint64_t score;
    if (by == BY_SCORE) {
        (void)cake__score_sortable(bound->score, &score);
        return cake__order_place(order, score + is_inclusive, cake__slice("", 0));
    }
    size_t low = bound->infinity > 0 ? order->count : 0, high = bound->infinity < 0 ? 0 : order->count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        cake__order_walk_t walk = cake__order_from(order, middle, false);
        if (cake__slice_compare(cake__order_next(&walk)->name, bound->name) < (int)is_inclusive)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

static cake__span_t span_of(const cake__order_t *order, const range_t *range)
{
    cake__span_t span = {0};
    if (range->by == BY_RANK) {
        span = cake__span_of(order->count, range->low.rank, range->high.rank);
    } else {
        size_t first = rank_of(order, range->by, &range->low, range->low.is_exclusive);
        size_t end = rank_of(order, range->by, &range->high, !range->high.is_exclusive);
        if (first < end && (uint64_t)range->skipped < end - first) {
            span.first = (range->is_reverse ? order->count - end : first) + (size_t)range->skipped;
            span.count = (size_t)cake__min_u64(end - first - (size_t)range->skipped, (uint64_t)range->limit);
        }
    }
    span.is_descending = range->is_reverse;
    return span;
}

/* The key is in argument `at`, and the bounds and the options follow it. */
static bool find_span(cake__resp_call_t *call, size_t at, range_t *range, cake__span_t *out)
{
    *range = range_named(call);
    if (!parse_range_options(call, at + 3, range->by == BY_RANK && !range->is_reverse, range))
        return false;
    size_t is_swapped = range->is_reverse && range->by != BY_RANK;
    if (!parse_bound(call, range->by, call->argv[at + 1 + is_swapped], &range->low) ||
        !parse_bound(call, range->by, call->argv[at + 2 - is_swapped], &range->high) ||
        !cake__check_type(call, call->argv[at], CAKE__KEY_SORTED))
        return false;
    *out = span_of(cake__elements_order(call->txn, CAKE__KEY_SORTED, call->argv[at]), range);
    return true;
}

static bool list_range(cake__resp_call_t *call, size_t at, range_t *range, cake__listing_t *out)
{
    cake__span_t span;
    if (!find_span(call, at, range, &span) || !cake__txn_has_room(call->txn, span.count, 0))
        return false;
    cake__listing_init(out, call);
    cake__listing_add_span(out, CAKE__KEY_SORTED, call->argv[at], span);
    return true;
}

static void run_zcount(cake__resp_call_t *call)
{
    range_t range;
    cake__span_t span;
    if (find_span(call, 1, &range, &span))
        cake__reply_integer(&call->reply, (int64_t)span.count);
}

static void run_zrange(cake__resp_call_t *call)
{
    range_t range;
    cake__span_t span;
    if (find_span(call, 1, &range, &span))
        cake__reply_span(call, CAKE__KEY_SORTED, call->argv[1], span,
                         CAKE__WITH_NAMES | CAKE__AS_RESP3_PAIRS | (range.has_scores ? CAKE__WITH_SCORES : 0));
}

static void run_zrangestore(cake__resp_call_t *call)
{
    range_t range;
    cake__listing_t listing;
    if (!list_range(call, 2, &range, &listing))
        return;
    cake__listing_store(&listing, call, CAKE__KEY_SORTED, call->argv[1], "zrangestore");
    cake__listing_free(&listing);
}

static void run_zremrange(cake__resp_call_t *call)
{
    const cake__command_name_t name = cake__command_name(call);
    range_t range;
    cake__listing_t listing;
    if (!list_range(call, 1, &range, &listing))
        return;
    cake__listing_remove(&listing, call, CAKE__KEY_SORTED, call->argv[1], name.text);
    cake__reply_integer(&call->reply, (int64_t)listing.count);
    cake__listing_free(&listing);
}

static void run_zrank(cake__resp_call_t *call)
{
    bool has_score = call->argc == 4;
    cake__element_t member;
    if ((call->argc > 4 && !cake__wrong_arity(call)) ||
        (has_score && !cake__arg_is(call->argv[3], "withscore") && !cake__syntax_error(call)) ||
        !cake__check_type(call, call->argv[1], CAKE__KEY_SORTED))
        return;
    if (!cake__element_get(call->txn, CAKE__KEY_SORTED, call->argv[1], call->argv[2], &member)) {
        (has_score ? cake__reply_null_array : cake__reply_null)(&call->reply);
        return;
    }
    const cake__order_t *order = cake__elements_order(call->txn, CAKE__KEY_SORTED, call->argv[1]);
    uint64_t score = cake__load_be(member.value.data, sizeof score);
    int64_t rank = (int64_t)cake__order_place(order, score, member.name);
    if (has_score)
        cake__reply_array(&call->reply, 2);
    cake__reply_integer(&call->reply, cake__is_named(call, "zrank") ? rank : (int64_t)order->count - 1 - rank);
    if (has_score)
        cake__reply_double(&call->reply, cake__score_of(score));
}

const cake__command_t cake__range_rows[] = {
    {"zcount", run_zcount, 4, READS, 1, 1, 1},
    {"zlexcount", run_zcount, 4, READS, 1, 1, 1},
    {"zrange", run_zrange, -4, READS, 1, 1, 1},
    {"zrangebylex", run_zrange, -4, READS, 1, 1, 1},
    {"zrangebyscore", run_zrange, -4, READS, 1, 1, 1},
    {"zrangestore", run_zrangestore, -5, STORES, 1, 2, 1},
    {"zrank", run_zrank, -3, READS, 1, 1, 1},
    {"zremrangebylex", run_zremrange, 4, WRITES, 1, 1, 1},
    {"zremrangebyrank", run_zremrange, 4, WRITES, 1, 1, 1},
    {"zremrangebyscore", run_zremrange, 4, WRITES, 1, 1, 1},
    {"zrevrange", run_zrange, -4, READS, 1, 1, 1},
    {"zrevrangebylex", run_zrange, -4, READS, 1, 1, 1},
    {"zrevrangebyscore", run_zrange, -4, READS, 1, 1, 1},
    {"zrevrank", run_zrank, -3, READS, 1, 1, 1},
    {NULL},
};
