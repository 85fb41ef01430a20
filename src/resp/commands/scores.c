/* Commands that give members of a sorted set their scores. Of two scores the later one stays; whole numbers that nodes
 * add at the same time add up. */
#include <math.h>

#include "resp/commands/rows.h"

#define WHOLE_MAX 9007199254740992.0 /* up to here a double has each whole number */

/* The options of ZADD, in the order of their names. */
enum { ONLY_NEW = 1, ONLY_OLD = 2, ONLY_GREATER = 4, ONLY_LESS = 8, COUNTS_CHANGED = 16, ADDS = 32 };

static bool find(cake__resp_call_t *call, cake_slice_t member, double *score)
{
    cake__element_t element;
    bool is_there = cake__element_get(call->txn, CAKE__KEY_SORTED, call->words[1], member, &element);
    *score = is_there ? cake__entry_of(CAKE__KEY_SORTED, &element).score : 0;
    return is_there;
}

static bool is_wanted(unsigned options, bool is_there, double old, double score)
{
    if ((options & (is_there ? ONLY_NEW : ONLY_OLD)) != 0)
        return false;
    return !is_there ||
           !(((options & ONLY_GREATER) != 0 && score <= old) || ((options & ONLY_LESS) != 0 && score >= old));
}

/* The increment is word `at`, the member follows it. */
static void add_to_score(cake__resp_call_t *call, unsigned options, size_t at)
{
    const cake_slice_t key = call->words[1], member = call->words[at + 1];
    double by, old;
    int64_t unused;
    if (!cake__word_double(call, call->words[at], &by))
        return;
    bool adds_up = !call->is_consistent && fabs(by) <= WHOLE_MAX && by == (double)(int64_t)by &&
                   cake__element_may_add(key, member);
    if ((!adds_up && !cake__may_exclude(call)) || !cake__key_is(call, key, CAKE__KEY_SORTED))
        return;
    bool is_there = find(call, member, &old);
    double score = old + by;
    if (!is_wanted(options, is_there, old, score)) {
        cake__reply_null(&call->reply);
        return;
    }
    if (isnan(score)) {
        (void)cake__answer_error(call, "ERR resulting score is not a number (NaN)");
        return;
    }
    cake__notify_new(call, key);
    if (adds_up && cake__element_add(call->txn, CAKE__KEY_SORTED, key, member, (int64_t)by, &unused) == CAKE__ADDED)
        (void)find(call, member, &score);
    else if (cake__may_exclude(call))
        cake__entry_put(call->txn, CAKE__KEY_SORTED, key, &(cake__entry_t){.name = member, .score = score});
    else
        return;
    if (!is_there || score != old)
        cake__notify_change(call, CAKE__KEY_SORTED, "zincr", key);
    cake__reply_double(&call->reply, score);
}

static void set_scores(cake__resp_call_t *call, unsigned options, size_t first)
{
    int64_t added = 0, changed = 0;
    double score;
    cake__parts_t set;
    cake__element_t member;
    for (size_t i = first; i < call->count; i += 2) {
        if (!cake__word_double(call, call->words[i], &score))
            return;
    }
    if (!cake__key_is(call, call->words[1], CAKE__KEY_SORTED))
        return;
    if ((options & ONLY_OLD) == 0)
        cake__notify_new(call, call->words[1]);
    const bool is_open = ((options & ONLY_OLD) != 0 ? cake__elements_find : cake__elements_open)(
        call->txn, CAKE__KEY_SORTED, call->words[1], &set);
    for (size_t i = first; is_open && i < call->count; i += 2) {
        (void)cake__double_of(call->words[i], &score);
        const bool is_there = cake__elements_get(&set, call->words[i + 1], &member);
        const double old = is_there ? cake__entry_of(CAKE__KEY_SORTED, &member).score : 0;
        if (!is_wanted(options, is_there, old, score))
            continue;
        cake__elements_put_score(&set, call->words[i + 1], score, 0);
        added += !is_there;
        changed += !is_there || score != old;
    }
    if (changed > 0)
        cake__notify_change(call, CAKE__KEY_SORTED, "zadd", call->words[1]);
    cake__reply_integer(&call->reply, (options & COUNTS_CHANGED) != 0 ? changed : added);
}

static void run_zadd(cake__resp_call_t *call)
{
    static const char *const names[] = {"nx", "xx", "gt", "lt", "ch", "incr", NULL};
    unsigned options = 0;
    size_t first = 2;
    for (int option; first < call->count && (option = cake__word_among(call->words[first], names)) >= 0; first++)
        options |= 1u << option;
    size_t left = call->count - first;
    if (left == 0 || left % 2 != 0)
        (void)cake__syntax_error(call);
    else if ((options & ONLY_NEW) != 0 && (options & ONLY_OLD) != 0)
        (void)cake__answer_error(call, "ERR XX and NX options at the same time are not compatible");
    else if (__builtin_popcount(options & (ONLY_NEW | ONLY_GREATER | ONLY_LESS)) > 1)
        (void)cake__answer_error(call, "ERR GT, LT, and/or NX options at the same time are not compatible");
    else if ((options & ADDS) == 0)
        set_scores(call, options, first);
    else if (left > 2)
        (void)cake__answer_error(call, "ERR INCR option supports a single increment-element pair");
    else
        add_to_score(call, options, first);
}

static void run_zincrby(cake__resp_call_t *call)
{
    add_to_score(call, ADDS, 2);
}

const cake__command_t cake__score_rows[] = {
    {"zadd", run_zadd, -4, WRITES, 1, 1, 1},
    {"zincrby", run_zincrby, 4, WRITES, 1, 1, 1},
    {NULL},
};
