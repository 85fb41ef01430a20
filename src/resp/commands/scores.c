/* zset.c has the commands on sorted sets. Of two concurrent scores the later one wins, but concurrent increments by
 * integers add up. */
#include <math.h>

#include "resp/commands/rows.h"

#define EXACT_INTEGER_MAX 9007199254740992.0 /* A double represents every integer up to this one exactly. */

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
    bool adds_up = !call->is_consistent && fabs(by) <= EXACT_INTEGER_MAX && by == (double)(int64_t)by &&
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
    double score;
    cake__parts_t set;
    cake__element_t member;
    for (size_t i = first; i < call->argc; i += 2) {
        if (!cake__arg_double(call, call->argv[i], &score))
            return;
    }
    if (!cake__check_type(call, call->argv[1], CAKE__KEY_SORTED))
        return;
    if ((options & IF_EXISTS) == 0)
        cake__notify_new(call, call->argv[1]);
    const bool is_open = ((options & IF_EXISTS) != 0 ? cake__elements_find : cake__elements_open)(
        call->txn, CAKE__KEY_SORTED, call->argv[1], &set);
    for (size_t i = first; is_open && i < call->argc; i += 2) {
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

const cake__command_t cake__score_rows[] = {
    {"zadd", run_zadd, -4, WRITES, 1, 1, 1},
    {"zincrby", run_zincrby, 4, WRITES, 1, 1, 1},
    {NULL},
};
