/* zset.c has the commands on sorted sets. Of two concurrent scores the later one wins, but concurrent increments by
 * integers add up. */
#include <math.h>

#include "resp/commands/args.h"
#include "resp/commands/types/collections.h"
#include "types/engine/direct.h"

#define EXACT_INTEGER_MAX 9007199254740992.0 /* A double represents every integer up to this one exactly. */

/* ---- Setting scores ---------------------------------------------------------------------------------------------- */

/* The options of ZADD have one bit each, in the order of their names in run_zadd. */
enum { IF_MISSING = 1, IF_EXISTS = 2, IF_GREATER = 4, IF_LESS = 8, COUNTS_CHANGED = 16, INCREMENTS = 32 };

static bool find_score(cake__resp_call_t *call, cake_slice_t member, double *score)
{
    cake__element_t element;
    bool exists = cake__element_get(call->txn, CAKE__KEY_SORTED, call->argv[1], member, &element);
    *score = exists ? cake__entry_of(CAKE__KEY_SORTED, &element).score : 0;
    return exists;
}

static bool is_wanted(unsigned options, bool exists, double old, double score)
{
    if ((options & (exists ? IF_MISSING : IF_EXISTS)) != 0)
        return false;
    return !exists || !(((options & IF_GREATER) != 0 && score <= old) || ((options & IF_LESS) != 0 && score >= old));
}

/* The increment is in argument `at`, and the member follows it. */
static void add_to_score(cake__resp_call_t *call, unsigned options, size_t at)
{
    const cake_slice_t key = call->argv[1], member = call->argv[at + 1];
    double by, old;
    int64_t unused;
    if (!cake__arg_double(call, call->argv[at], &by))
        return;
    bool adds_up = !call->db.has_dataset && fabs(by) <= EXACT_INTEGER_MAX && by == (double)(int64_t)by &&
                   cake__element_may_add(key, member);
    if ((!adds_up && !cake__require_atomic(call)) || !cake__check_type(call, key, CAKE__KEY_SORTED))
        return;
    bool exists = find_score(call, member, &old);
    double score = old + by;
    if (!is_wanted(options, exists, old, score)) {
        cake__reply_null(&call->reply);
        return;
    }
    if (isnan(score)) {
        (void)cake__reject(call, "ERR resulting score is not a number (NaN)");
        return;
    }
    cake__notify_new(call, key);
    if (adds_up && cake__element_add(call->txn, CAKE__KEY_SORTED, key, member, (int64_t)by, &unused) == CAKE__ADDED)
        (void)find_score(call, member, &score);
    else if (cake__require_atomic(call))
        cake__entry_put(call->txn, CAKE__KEY_SORTED, key, &(cake__entry_t){.name = member, .score = score});
    else
        return;
    if (!exists || score != old)
        cake__notify_change(call, CAKE__KEY_SORTED, "zincr", key);
    cake__reply_double(&call->reply, score);
}

static void set_scores(cake__resp_call_t *call, unsigned options, size_t first)
{
    int64_t added = 0, changed = 0;
    double score = 0;
    cake__parts_t set;
    cake__element_t member;
    for (size_t end = call->argc; end > first; end -= 2) { /* This order leaves the first score in `score`. */
        if (!cake__arg_double(call, call->argv[end - 2], &score))
            return;
    }
    if (!cake__check_type(call, call->argv[1], CAKE__KEY_SORTED))
        return;
    if ((options & IF_EXISTS) == 0)
        cake__notify_new(call, call->argv[1]);
    const bool is_open = ((options & IF_EXISTS) != 0 ? cake__elements_find : cake__elements_open)(
        call->txn, CAKE__KEY_SORTED, call->argv[1], &set);
    for (size_t i = first; is_open && i < call->argc; i += 2) {
        if (i > first)
            (void)cake__parse_double(call->argv[i], &score);
        const bool exists = cake__elements_get(&set, call->argv[i + 1], &member);
        const double old = exists ? cake__entry_of(CAKE__KEY_SORTED, &member).score : 0;
        if (!is_wanted(options, exists, old, score))
            continue;
        cake__elements_put_score(&set, call->argv[i + 1], score, 0);
        added += !exists;
        changed += !exists || score != old;
    }
    if (changed > 0)
        cake__notify_change(call, CAKE__KEY_SORTED, "zadd", call->argv[1]);
    cake__reply_integer(&call->reply, (options & COUNTS_CHANGED) != 0 ? changed : added);
}

static void run_zadd(cake__resp_call_t *call)
{
    static const char *const names[] = {"nx", "xx", "gt", "lt", "ch", "incr", NULL};
    unsigned options = 0;
    size_t first = 2;
    for (int option; first < call->argc && (option = cake__arg_index(call->argv[first], names)) >= 0; first++)
        options |= 1u << option;
    size_t left = call->argc - first;
    if (left == 0 || left % 2 != 0)
        (void)cake__syntax_error(call);
    else if ((options & IF_MISSING) != 0 && (options & IF_EXISTS) != 0)
        (void)cake__reject(call, "ERR XX and NX options at the same time are not compatible");
    else if (__builtin_popcount(options & (IF_MISSING | IF_GREATER | IF_LESS)) > 1)
        (void)cake__reject(call, "ERR GT, LT, and/or NX options at the same time are not compatible");
    else if ((options & INCREMENTS) == 0)
        set_scores(call, options, first);
    else if (left > 2)
        (void)cake__reject(call, "ERR INCR option supports a single increment-element pair");
    else
        add_to_score(call, options, first);
}

static void run_zincrby(cake__resp_call_t *call)
{
    add_to_score(call, INCREMENTS, 2);
}

/* ---- Ranges ------------------------------------------------------------------------------------------------------ */

/* Two searches convert a range of ranks, scores or names to a span, however many members it has. The variant of a row
 * is the kind of its range, and may include REVERSE. */
typedef enum { BY_RANK, BY_SCORE, BY_LEX } by_t;
enum { REVERSE = 4 };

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

static range_t range_of_command(const cake__command_t *command)
{
    return (range_t){.by = (by_t)(command->variant & ~(unsigned)REVERSE),
                     .is_reverse = (command->variant & REVERSE) != 0,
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
        if (cake__arg_is(option, "withscores") && !cake__has_flag(call, CMD_WRITE)) {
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
    *range = range_of_command(call->command);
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

static void trim_dataset(cake__resp_call_t *call)
{
    range_t range;
    cake__span_t span;
    if (!find_span(call, 1, &range, &span))
        return;
    cake__direct_trim(call->txn, CAKE__KEY_SORTED, call->argv[1], span.first, span.count);
    if (span.count > 0)
        cake__notify_removed(call, CAKE__KEY_SORTED, call->command->name, call->argv[1]);
    cake__reply_integer(&call->reply, (int64_t)span.count);
}

static void run_zremrange(cake__resp_call_t *call)
{
    range_t range;
    cake__listing_t listing;
    if (call->db.has_dataset) {
        trim_dataset(call);
        return;
    }
    if (!list_range(call, 1, &range, &listing))
        return;
    cake__listing_remove(&listing, call, CAKE__KEY_SORTED, call->argv[1], call->command->name);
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
    cake__reply_integer(&call->reply, call->command->variant == REVERSE ? (int64_t)order->count - 1 - rank : rank);
    if (has_score)
        cake__reply_double(&call->reply, cake__score_of(score));
}

/* ---- Pops, scans and random members ------------------------------------------------------------------------------ */

static void reply_empty(const cake__reply_t *reply)
{
    cake__reply_array(reply, 0);
}

static void run_zpop(cake__resp_call_t *call)
{
    cake__pop_t pop = cake__pop_of(call);
    if (cake__pop_parse_count(call, &pop.most) && cake__pop_find(call, &pop, reply_empty))
        cake__pop_finish(call, &pop, call->argc > 2 ? CAKE__AS_RESP3_PAIRS : 0);
}

static void run_zscan(cake__resp_call_t *call)
{
    cake__reply_page(call, CAKE__KEY_SORTED, CAKE__WITH_SCORES);
}

static void run_zrandmember(cake__resp_call_t *call)
{
    cake__reply_random(call, "withscores", CAKE__WITH_SCORES);
}

/* ---- Rows -------------------------------------------------------------------------------------------------------- */

#define AGGREGATION "[WEIGHTS weight...] [AGGREGATE (SUM|MIN|MAX)]"

/* clang-format off */
const cake__command_t cake__zset_commands[] = {
    {"bzmpop", cake__run_mpop, -5, CMD_WRITE | CMD_ALLOW_OOM | CMD_BLOCKING | CMD_ATOMIC, GROUP_SORTED_SET,
     {KEY_COUNT(2, KEY_RW | KEY_ACCESS | KEY_DELETE)},
     "timeout numkeys key... (MIN|MAX) [COUNT count]", "Works like ZMPOP, but waits for a member.",
     .describe_wait = cake__pop_describe_wait,
     .narrow_excerpt = cake__pop_narrow_excerpt},
    {"bzpopmax", cake__run_blocking_pop, -3, CMD_WRITE | CMD_ALLOW_OOM | CMD_BLOCKING | CMD_FAST | CMD_ATOMIC,
     GROUP_SORTED_SET, {KEY_RANGE(1, -2, 1, KEY_RW | KEY_ACCESS | KEY_DELETE)},
     "key... timeout", "Waits for a member, and pops the highest score.", .variant = CAKE__POP_LAST,
     .describe_wait = cake__pop_describe_wait,
     .narrow_excerpt = cake__pop_narrow_excerpt},
    {"bzpopmin", cake__run_blocking_pop, -3, CMD_WRITE | CMD_ALLOW_OOM | CMD_BLOCKING | CMD_FAST | CMD_ATOMIC,
     GROUP_SORTED_SET, {KEY_RANGE(1, -2, 1, KEY_RW | KEY_ACCESS | KEY_DELETE)},
     "key... timeout", "Waits for a member, and pops the lowest score.", .variant = CAKE__POP_FIRST,
     .describe_wait = cake__pop_describe_wait,
     .narrow_excerpt = cake__pop_narrow_excerpt},
    {"zadd", run_zadd, -4, CMD_WRITE | CMD_FAST, GROUP_SORTED_SET, {KEY(1, KEY_RW | KEY_UPDATE)},
     "key [NX|XX] [GT|LT] [CH] [INCR] (score member)...", "Adds members, or changes their scores.",
     .doc_in_data = "`INCR` by integers only"},
    {"zcard", cake__run_count, 2, CMD_READONLY | CMD_FAST, GROUP_SORTED_SET, {KEY(1, KEY_RO)},
     "key", "Counts the members."},
    {"zcount", run_zcount, 4, CMD_READONLY | CMD_FAST, GROUP_SORTED_SET, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key min max", "Counts the members between two scores.", .variant = BY_SCORE},
    {"zdiff", cake__run_set_algebra, -3, CMD_READONLY | CMD_VALIDATED, GROUP_SORTED_SET,
     {KEY_COUNT(1, KEY_RO | KEY_ACCESS)},
     "numkeys key... [WITHSCORES]", "Lists the members that only the first sorted set has.",
     .variant = CAKE__DIFFERENCE,
     .narrow_excerpt = cake__set_algebra_narrow_excerpt},
    {"zdiffstore", cake__run_set_algebra, -4, CMD_WRITE | CMD_VALIDATED, GROUP_SORTED_SET,
     {KEY(1, KEY_OW | KEY_UPDATE), KEY_COUNT(2, KEY_RO | KEY_ACCESS)},
     "destination numkeys key...", "Stores the result of ZDIFF.", .variant = CAKE__DIFFERENCE,
     .narrow_excerpt = cake__set_algebra_narrow_excerpt},
    {"zincrby", run_zincrby, 4, CMD_WRITE | CMD_FAST, GROUP_SORTED_SET, {KEY(1, KEY_RW | KEY_ACCESS | KEY_UPDATE)},
     "key increment member", "Adds to the score of a member.", .doc_in_data = "integers only"},
    {"zinter", cake__run_set_algebra, -3, CMD_READONLY | CMD_VALIDATED, GROUP_SORTED_SET,
     {KEY_COUNT(1, KEY_RO | KEY_ACCESS)},
     "numkeys key... " AGGREGATION " [WITHSCORES]", "Lists the members that all sorted sets have.",
     .variant = CAKE__INTERSECTION,
     .narrow_excerpt = cake__set_algebra_narrow_excerpt},
    {"zintercard", cake__run_set_algebra, -3, CMD_READONLY | CMD_VALIDATED, GROUP_SORTED_SET,
     {KEY_COUNT(1, KEY_RO | KEY_ACCESS)},
     "numkeys key... [LIMIT count]", "Counts the members that all sorted sets have.",
     .variant = CAKE__INTERSECTION_SIZE,
     .narrow_excerpt = cake__set_algebra_narrow_excerpt},
    {"zinterstore", cake__run_set_algebra, -4, CMD_WRITE | CMD_VALIDATED, GROUP_SORTED_SET,
     {KEY(1, KEY_OW | KEY_UPDATE), KEY_COUNT(2, KEY_RO | KEY_ACCESS)},
     "destination numkeys key... " AGGREGATION, "Stores the result of ZINTER.", .variant = CAKE__INTERSECTION,
     .narrow_excerpt = cake__set_algebra_narrow_excerpt},
    {"zlexcount", run_zcount, 4, CMD_READONLY | CMD_FAST, GROUP_SORTED_SET, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key min max", "Counts the members between two names.", .variant = BY_LEX},
    {"zmpop", cake__run_mpop, -4, CMD_WRITE | CMD_ALLOW_OOM | CMD_ATOMIC, GROUP_SORTED_SET,
     {KEY_COUNT(1, KEY_RW | KEY_ACCESS | KEY_DELETE)},
     "numkeys key... (MIN|MAX) [COUNT count]", "Pops members from the first sorted set that has some.",
     .narrow_excerpt = cake__pop_narrow_excerpt},
    {"zmscore", cake__run_get_elements, -3, CMD_READONLY | CMD_FAST | CMD_VALIDATED, GROUP_SORTED_SET,
     {KEY(1, KEY_RO | KEY_ACCESS)}, "key member...", "Reads the scores of several members."},
    {"zpopmax", run_zpop, -2, CMD_WRITE | CMD_ALLOW_OOM | CMD_FAST | CMD_ATOMIC, GROUP_SORTED_SET,
     {KEY(1, KEY_RW | KEY_ACCESS | KEY_DELETE)},
     "key [count]", "Pops the members with the highest scores.", .variant = CAKE__POP_LAST},
    {"zpopmin", run_zpop, -2, CMD_WRITE | CMD_ALLOW_OOM | CMD_FAST | CMD_ATOMIC, GROUP_SORTED_SET,
     {KEY(1, KEY_RW | KEY_ACCESS | KEY_DELETE)},
     "key [count]", "Pops the members with the lowest scores.", .variant = CAKE__POP_FIRST},
    {"zrandmember", run_zrandmember, -2, CMD_READONLY, GROUP_SORTED_SET, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key [count [WITHSCORES]]", "Picks members at random."},
    {"zrange", run_zrange, -4, CMD_READONLY, GROUP_SORTED_SET, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key from to [BYSCORE|BYLEX] [REV] [LIMIT offset count] [WITHSCORES]", "Lists members by rank, score or name."},
    {"zrangebylex", run_zrange, -4, CMD_READONLY, GROUP_SORTED_SET, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key min max [LIMIT offset count]", "Lists the members between two names.", .variant = BY_LEX},
    {"zrangebyscore", run_zrange, -4, CMD_READONLY, GROUP_SORTED_SET, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key min max [WITHSCORES] [LIMIT offset count]", "Lists the members between two scores.", .variant = BY_SCORE},
    {"zrangestore", run_zrangestore, -5, CMD_WRITE | CMD_VALIDATED, GROUP_SORTED_SET,
     {KEY(1, KEY_OW | KEY_UPDATE), KEY(2, KEY_RO | KEY_ACCESS)},
     "destination source from to [BYSCORE|BYLEX] [REV] [LIMIT offset count]", "Stores the result of ZRANGE."},
    {"zrank", run_zrank, -3, CMD_READONLY | CMD_FAST, GROUP_SORTED_SET, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key member [WITHSCORE]", "Counts the members before a member."},
    {"zrem", cake__run_remove_elements, -3, CMD_WRITE | CMD_ALLOW_OOM | CMD_FAST | CMD_BLIND, GROUP_SORTED_SET,
     {KEY(1, KEY_RW | KEY_DELETE)}, "key member...", "Deletes members."},
    {"zremrangebylex", run_zremrange, 4, CMD_WRITE | CMD_ALLOW_OOM, GROUP_SORTED_SET, {KEY(1, KEY_RW | KEY_DELETE)},
     "key min max", "Deletes the members between two names.", .variant = BY_LEX},
    {"zremrangebyrank", run_zremrange, 4, CMD_WRITE | CMD_ALLOW_OOM, GROUP_SORTED_SET, {KEY(1, KEY_RW | KEY_DELETE)},
     "key start end", "Deletes the members between two ranks."},
    {"zremrangebyscore", run_zremrange, 4, CMD_WRITE | CMD_ALLOW_OOM, GROUP_SORTED_SET, {KEY(1, KEY_RW | KEY_DELETE)},
     "key min max", "Deletes the members between two scores.", .variant = BY_SCORE},
    {"zrevrange", run_zrange, -4, CMD_READONLY, GROUP_SORTED_SET, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key start end [WITHSCORES]", "Lists members by rank, from the highest score.", .variant = REVERSE},
    {"zrevrangebylex", run_zrange, -4, CMD_READONLY, GROUP_SORTED_SET, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key max min [LIMIT offset count]", "Works like ZRANGEBYLEX in reverse order.", .variant = BY_LEX | REVERSE},
    {"zrevrangebyscore", run_zrange, -4, CMD_READONLY, GROUP_SORTED_SET, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key max min [WITHSCORES] [LIMIT offset count]", "Works like ZRANGEBYSCORE in reverse order.",
     .variant = BY_SCORE | REVERSE},
    {"zrevrank", run_zrank, -3, CMD_READONLY | CMD_FAST, GROUP_SORTED_SET, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key member [WITHSCORE]", "Counts the members after a member.", .variant = REVERSE},
    {"zscan", run_zscan, -3, CMD_READONLY, GROUP_SORTED_SET, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key cursor [MATCH pattern] [COUNT count] [NOSCORES]", "Returns the next page of members."},
    {"zscore", cake__run_get_element, 3, CMD_READONLY | CMD_FAST, GROUP_SORTED_SET, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key member", "Reads the score of a member."},
    {"zunion", cake__run_set_algebra, -3, CMD_READONLY | CMD_VALIDATED, GROUP_SORTED_SET,
     {KEY_COUNT(1, KEY_RO | KEY_ACCESS)},
     "numkeys key... " AGGREGATION " [WITHSCORES]", "Lists the members that any of the sorted sets has.",
     .variant = CAKE__UNION},
    {"zunionstore", cake__run_set_algebra, -4, CMD_WRITE | CMD_VALIDATED, GROUP_SORTED_SET,
     {KEY(1, KEY_OW | KEY_UPDATE), KEY_COUNT(2, KEY_RO | KEY_ACCESS)},
     "destination numkeys key... " AGGREGATION, "Stores the result of ZUNION.", .variant = CAKE__UNION},
    {NULL},
};
/* clang-format on */
