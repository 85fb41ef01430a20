/* Commands on the order of a sorted set. A range of places, scores or names becomes a span of places by two searches,
 * however many members it has. */
#include "resp/commands/rows.h"

typedef enum { BY_PLACE, BY_SCORE, BY_NAME } by_t;

typedef struct {
    int64_t place;
    double score;
    cake_slice_t name;
    int end;      /* instead of a name: -1 before all, 1 behind all */
    bool is_open; /* the score or name itself is left out */
} bound_t;

typedef struct {
    by_t by;
    bool is_reverse, has_scores;
    bound_t low, high;
    int64_t skipped, limit; /* limit below 0: all */
} range_t;

/* The name of a command says by what it goes, and in which direction. */
static range_t range_named(const cake__resp_call_t *call)
{
    const cake__command_name_t name = cake__command_name(call);
    bool is_by_score = strstr(name.text, "score") != NULL || strcmp(name.text, "zcount") == 0;
    return (range_t){.by = is_by_score                        ? BY_SCORE
                           : strstr(name.text, "lex") != NULL ? BY_NAME
                                                              : BY_PLACE,
                     .is_reverse = strstr(name.text, "rev") != NULL,
                     .limit = -1};
}

static bool read_bound(cake__resp_call_t *call, by_t by, cake_slice_t word, bound_t *out)
{
    const char *text = word.len > 0 ? word.data : "";
    if (by == BY_PLACE)
        return cake__word_integer(call, word, &out->place);
    out->is_open = text[0] == '(';
    out->name = out->is_open || (by == BY_NAME && text[0] == '[') ? cake__slice(text + 1, word.len - 1) : word;
    if (by == BY_SCORE)
        return cake__double_of(out->name, &out->score) || cake__answer_error(call, "ERR min or max is not a float");
    out->end = word.len == 1 ? (text[0] == '+') - (text[0] == '-') : 0;
    return out->end != 0 || out->name.len < word.len ||
           cake__answer_error(call, "ERR min or max not valid string range item");
}

/* may_choose: the name of the command leaves it to BYSCORE, BYLEX and REV */
static bool read_options(cake__resp_call_t *call, size_t i, bool may_choose, range_t *range)
{
    for (; i < call->count; i++) {
        const cake_slice_t option = call->words[i];
        if (cake__word_is(option, "withscores") && !cake__is_named(call, "zrangestore")) {
            range->has_scores = true;
        } else if (cake__word_is(option, "limit") && i + 2 < call->count) {
            if (!cake__word_integer(call, call->words[i + 1], &range->skipped) ||
                !cake__word_integer(call, call->words[i + 2], &range->limit))
                return false;
            i += 2;
        } else if (may_choose && range->by == BY_PLACE && cake__word_is(option, "byscore")) {
            range->by = BY_SCORE;
        } else if (may_choose && range->by == BY_PLACE && cake__word_is(option, "bylex")) {
            range->by = BY_NAME;
        } else if (may_choose && !range->is_reverse && cake__word_is(option, "rev")) {
            range->is_reverse = true;
        } else {
            return cake__syntax_error(call);
        }
    }
    if (range->limit != -1 && range->by == BY_PLACE)
        return cake__answer_error(
            call, "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX");
    return !(range->has_scores && range->by == BY_NAME) ||
           cake__answer_error(call, "ERR syntax error, WITHSCORES not supported in combination with BYLEX");
}

/* How many members come before the bound; is_behind: and those at it. By names: these rise as the scores do. */
static size_t place_of(const cake__order_t *order, by_t by, const bound_t *bound, bool is_behind)
{
    uint64_t score;
    if (by == BY_SCORE) {
        (void)cake__score_sortable(bound->score, &score);
        return cake__order_place(order, score + is_behind, cake__slice("", 0));
    }
    size_t low = bound->end > 0 ? order->count : 0, high = bound->end < 0 ? 0 : order->count;
    while (low < high) {
        size_t middle = low + (high - low) / 2;
        cake__order_walk_t walk = cake__order_from(order, middle, false);
        if (cake__slice_compare(cake__order_next(&walk)->name, bound->name) < (int)is_behind)
            low = middle + 1;
        else
            high = middle;
    }
    return low;
}

static cake__span_t span_of(const cake__order_t *order, const range_t *range)
{
    cake__span_t span = {0};
    if (range->by == BY_PLACE) {
        span = cake__span_of(order->count, range->low.place, range->high.place);
    } else {
        size_t first = place_of(order, range->by, &range->low, range->low.is_open);
        size_t end = place_of(order, range->by, &range->high, !range->high.is_open);
        if (first < end && (uint64_t)range->skipped < end - first) {
            span.first = (range->is_reverse ? order->count - end : first) + (size_t)range->skipped;
            span.count = (size_t)cake__min_u64(end - first - (size_t)range->skipped, (uint64_t)range->limit);
        }
    }
    span.is_descending = range->is_reverse;
    return span;
}

/* The key is word `at`; its bounds and the options follow. */
static bool read_span(cake__resp_call_t *call, size_t at, range_t *range, cake__span_t *out)
{
    *range = range_named(call);
    if (!read_options(call, at + 3, range->by == BY_PLACE && !range->is_reverse, range))
        return false;
    size_t is_swapped = range->is_reverse && range->by != BY_PLACE;
    if (!read_bound(call, range->by, call->words[at + 1 + is_swapped], &range->low) ||
        !read_bound(call, range->by, call->words[at + 2 - is_swapped], &range->high) ||
        !cake__key_is(call, call->words[at], CAKE__KEY_SORTED))
        return false;
    *out = span_of(cake__elements_order(call->txn, CAKE__KEY_SORTED, call->words[at]), range);
    return true;
}

static bool list_range(cake__resp_call_t *call, size_t at, range_t *range, cake__listing_t *out)
{
    cake__span_t span;
    if (!read_span(call, at, range, &span) || !cake__txn_has_room(call->txn, span.count, 0))
        return false;
    cake__listing_init(out, call);
    cake__listing_add_span(out, CAKE__KEY_SORTED, call->words[at], span);
    return true;
}

static void run_count(cake__resp_call_t *call)
{
    range_t range;
    cake__span_t span;
    if (read_span(call, 1, &range, &span))
        cake__reply_integer(&call->reply, (int64_t)span.count);
}

static void run_range(cake__resp_call_t *call)
{
    range_t range;
    cake__span_t span;
    if (read_span(call, 1, &range, &span))
        cake__reply_span(call, CAKE__KEY_SORTED, call->words[1], span,
                         CAKE__SHOW_NAMES | CAKE__SHOW_PAIRS_3 | (range.has_scores ? CAKE__SHOW_SCORES : 0));
}

static void run_store(cake__resp_call_t *call)
{
    range_t range;
    cake__listing_t listing;
    if (!list_range(call, 2, &range, &listing))
        return;
    cake__listing_store(&listing, call, CAKE__KEY_SORTED, call->words[1], "zrangestore");
    cake__listing_free(&listing);
}

static void run_remove(cake__resp_call_t *call)
{
    const cake__command_name_t name = cake__command_name(call);
    range_t range;
    cake__listing_t listing;
    if (!list_range(call, 1, &range, &listing))
        return;
    cake__listing_remove(&listing, call, CAKE__KEY_SORTED, call->words[1], name.text);
    cake__reply_integer(&call->reply, (int64_t)listing.count);
    cake__listing_free(&listing);
}

static void run_rank(cake__resp_call_t *call)
{
    bool has_score = call->count == 4;
    cake__element_t member;
    if ((call->count > 4 && !cake__wrong_count(call)) ||
        (has_score && !cake__word_is(call->words[3], "withscore") && !cake__syntax_error(call)) ||
        !cake__key_is(call, call->words[1], CAKE__KEY_SORTED))
        return;
    if (!cake__element_get(call->txn, CAKE__KEY_SORTED, call->words[1], call->words[2], &member)) {
        (has_score ? cake__reply_null_array : cake__reply_null)(&call->reply);
        return;
    }
    const cake__order_t *order = cake__elements_order(call->txn, CAKE__KEY_SORTED, call->words[1]);
    uint64_t score = cake__load_be(member.value.data, sizeof score);
    int64_t place = (int64_t)cake__order_place(order, score, member.name);
    if (has_score)
        cake__reply_array(&call->reply, 2);
    cake__reply_integer(&call->reply, cake__is_named(call, "zrank") ? place : (int64_t)order->count - 1 - place);
    if (has_score)
        cake__reply_double(&call->reply, cake__score_of(score));
}

const cake__command_t cake__range_rows[] = {
    {"zcount", run_count, 4, READS, 1, 1, 1},
    {"zlexcount", run_count, 4, READS, 1, 1, 1},
    {"zrange", run_range, -4, READS, 1, 1, 1},
    {"zrangebylex", run_range, -4, READS, 1, 1, 1},
    {"zrangebyscore", run_range, -4, READS, 1, 1, 1},
    {"zrangestore", run_store, -5, STORES, 1, 2, 1},
    {"zrank", run_rank, -3, READS, 1, 1, 1},
    {"zremrangebylex", run_remove, 4, WRITES, 1, 1, 1},
    {"zremrangebyrank", run_remove, 4, WRITES, 1, 1, 1},
    {"zremrangebyscore", run_remove, 4, WRITES, 1, 1, 1},
    {"zrevrange", run_range, -4, READS, 1, 1, 1},
    {"zrevrangebylex", run_range, -4, READS, 1, 1, 1},
    {"zrevrangebyscore", run_range, -4, READS, 1, 1, 1},
    {"zrevrank", run_rank, -3, READS, 1, 1, 1},
    {NULL},
};
