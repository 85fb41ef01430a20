/* Commands on sorted sets. Each member has a record; of two scores that it gets on two nodes the later one stays. */
#include <math.h>
#include <stdio.h>

#include "resp/clients/channels.h"
#include "resp/commands/table.h"
#include "resp/commands/items.h"
#include "resp/protocol/request.h"
#include "types/order.h"

static bool is_sorted(cake__resp_call_t *call, cake_slice_t key)
{
    return cake__key_is(call, key, CAKE__KEY_SORTED);
}

static bool find(cake__resp_call_t *call, cake_slice_t key, cake_slice_t member, double *score)
{
    cake__element_t found;
    bool is_there =
        cake__element_get(call->plan, CAKE__KEY_SORTED, key, member, &found) && found.value.len == sizeof(uint64_t);
    *score = is_there ? cake__score_of(cake__load_be(found.value.data, sizeof(uint64_t))) : 0;
    return is_there;
}

void cake__sorted_put(cake__resp_call_t *call, cake_slice_t key, cake_slice_t member, double score)
{
    uint64_t sortable;
    uint8_t value[sizeof sortable];
    (void)cake__score_sortable(score, &sortable);
    cake__store_be(value, sortable, sizeof value);
    cake__element_put(call->plan, CAKE__KEY_SORTED, key, member, cake__slice(value, sizeof value), 0);
}

/* ---- adding -------------------------------------------------------------------------------------------------------*/

typedef struct {
    bool only_new, only_old, only_greater, only_less, counts_changes, adds;
} how_t;

static size_t read_how(const cake__resp_call_t *call, how_t *out)
{
    size_t i = 2;
    for (; i < call->count; i++) {
        bool *const flags[] = {&out->only_new,  &out->only_old,       &out->only_greater,
                               &out->only_less, &out->counts_changes, &out->adds};
        static const char *const names[] = {"nx", "xx", "gt", "lt", "ch", "incr"};
        size_t k = 0;
        while (k < CAKE_COUNT_OF(names) && !cake__word_is(call->words[i], names[k]))
            k++;
        if (k == CAKE_COUNT_OF(names))
            break;
        *flags[k] = true;
    }
    return i;
}

/* 1: added, 2: changed, 0: neither; -1: the sum is no number. */
static int add_member(cake__resp_call_t *call, const how_t *how, cake_slice_t member, double *score)
{
    double old;
    bool is_there = find(call, call->words[1], member, &old);
    if ((how->only_new && is_there) || (how->only_old && !is_there))
        return 0;
    *score += how->adds ? old : 0;
    if (isnan(*score))
        return -1;
    if (is_there && ((how->only_greater && *score <= old) || (how->only_less && *score >= old)))
        return 0;
    if (!is_there || *score != old)
        cake__sorted_put(call, call->words[1], member, *score);
    return !is_there ? 1 : *score != old ? 2 : 3;
}

static void run_zadd(cake__resp_call_t *call)
{
    how_t how = {0};
    size_t first = read_how(call, &how), pairs = (call->count - first) / 2;
    int64_t added = 0, changed = 0;
    double score = 0;
    if (pairs == 0 || (call->count - first) % 2 != 0) {
        cake__syntax_error(call);
        return;
    }
    if (how.only_new && how.only_old) {
        cake__reply_error(&call->reply, "ERR XX and NX options at the same time are not compatible");
        return;
    }
    if (how.only_greater + how.only_less + how.only_new > 1) {
        cake__reply_error(&call->reply, "ERR GT, LT, and/or NX options at the same time are not compatible");
        return;
    }
    if (how.adds && pairs > 1) {
        cake__reply_error(&call->reply, "ERR INCR option supports a single increment-element pair");
        return;
    }
    for (size_t i = first; i < call->count; i += 2) {
        if (!cake__word_double(call, call->words[i], &score))
            return;
    }
    if (!is_sorted(call, call->words[1]))
        return;
    int did = 0;
    for (size_t i = first; i < call->count; i += 2) {
        (void)cake__word_double(call, call->words[i], &score);
        did = add_member(call, &how, call->words[i + 1], &score);
        if (did < 0) {
            cake__reply_error(&call->reply, "ERR resulting score is not a number (NaN)");
            return;
        }
        added += did == 1;
        changed += did == 2;
    }
    if (added + changed > 0)
        cake__notify(call, 'z', how.adds ? "zincr" : "zadd", call->words[1]);
    if (!how.adds)
        cake__reply_integer(&call->reply, added + (how.counts_changes ? changed : 0));
    else if (did == 0)
        cake__reply_null(&call->reply);
    else
        cake__reply_double(&call->reply, score);
}

static void run_zincrby(cake__resp_call_t *call)
{
    const how_t how = {.adds = true};
    double score;
    if (!cake__word_double(call, call->words[2], &score) || !is_sorted(call, call->words[1]))
        return;
    if (add_member(call, &how, call->words[3], &score) < 0) {
        cake__reply_error(&call->reply, "ERR resulting score is not a number (NaN)");
        return;
    }
    cake__notify(call, 'z', "zincr", call->words[1]);
    cake__reply_double(&call->reply, score);
}

/* ---- one member ---------------------------------------------------------------------------------------------------*/

static void reply_score(cake__resp_call_t *call, cake_slice_t member)
{
    double score;
    if (find(call, call->words[1], member, &score))
        cake__reply_double(&call->reply, score);
    else
        cake__reply_null(&call->reply);
}

static void run_zscore(cake__resp_call_t *call)
{
    if (is_sorted(call, call->words[1]))
        reply_score(call, call->words[2]);
}

static void run_zmscore(cake__resp_call_t *call)
{
    if (!is_sorted(call, call->words[1]))
        return;
    cake__reply_array(&call->reply, call->count - 2);
    for (size_t i = 2; i < call->count; i++)
        reply_score(call, call->words[i]);
}

static void run_zcard(cake__resp_call_t *call)
{
    if (is_sorted(call, call->words[1]))
        cake__reply_integer(&call->reply, (int64_t)cake__elements_count(call->plan, CAKE__KEY_SORTED, call->words[1]));
}

static void tell_removed(cake__resp_call_t *call, const char *event, size_t removed)
{
    if (removed > 0)
        cake__notify(call, 'z', event, call->words[1]);
    if (removed > 0 && cake__key_kind(call->plan, call->words[1]) == CAKE__KEY_NONE)
        cake__notify(call, 'g', "del", call->words[1]);
}

static void run_zrem(cake__resp_call_t *call)
{
    size_t removed = 0;
    double score;
    if (!is_sorted(call, call->words[1]))
        return;
    for (size_t i = 2; i < call->count; i++) {
        removed += find(call, call->words[1], call->words[i], &score);
        cake__element_delete(call->plan, CAKE__KEY_SORTED, call->words[1], call->words[i]);
    }
    tell_removed(call, "zrem", removed);
    cake__reply_integer(&call->reply, (int64_t)removed);
}

static void rank(cake__resp_call_t *call, bool is_reverse)
{
    bool has_score = call->count == 4 && cake__word_is(call->words[3], "withscore");
    if (call->count > 3 && !has_score) {
        cake__syntax_error(call);
        return;
    }
    if (!is_sorted(call, call->words[1]))
        return;
    cake__items_t items = cake__items_of(call, CAKE__KEY_SORTED, call->words[1]);
    size_t at = 0;
    while (at < items.count && !cake__slice_equal(items.all[at].name, call->words[2]))
        at++;
    int64_t place = (int64_t)(is_reverse ? items.count - 1 - at : at);
    if (at == items.count && has_score) {
        cake__reply_null_array(&call->reply);
    } else if (at == items.count) {
        cake__reply_null(&call->reply);
    } else if (has_score) {
        cake__reply_array(&call->reply, 2);
        cake__reply_integer(&call->reply, place);
        cake__reply_double(&call->reply, items.all[at].score);
    } else {
        cake__reply_integer(&call->reply, place);
    }
    cake__items_free(&items);
}

static void run_zrank(cake__resp_call_t *call)
{
    rank(call, false);
}

static void run_zrevrank(cake__resp_call_t *call)
{
    rank(call, true);
}

/* As HRANDFIELD. */
static void run_zrandmember(cake__resp_call_t *call)
{
    int64_t count = 1;
    bool has_scores = call->count == 4 && cake__word_is(call->words[3], "withscores");
    if (call->count > 2 && !cake__word_integer(call, call->words[2], &count))
        return;
    if (call->count > 3 && !has_scores) {
        cake__syntax_error(call);
        return;
    }
    if (count < -INT64_MAX / 2 || (has_scores && (count < -INT64_MAX / 4 || count > INT64_MAX / 2))) {
        cake__reply_error(&call->reply, "ERR value is out of range");
        return;
    }
    if (!is_sorted(call, call->words[1]))
        return;
    cake__items_t items = cake__items_of(call, CAKE__KEY_SORTED, call->words[1]), drawn;
    cake__items_init(&drawn, call->plan->alloc);
    cake_env_t *env = call->plan->store->env;
    uint64_t most = count < 0 ? 1u << 20 : items.count;
    size_t told = items.count == 0 ? 0 : (size_t)cake__min_u64((uint64_t)(count < 0 ? -count : count), most);
    for (size_t i = 0; i < told; i++) {
        size_t at = count < 0 ? (size_t)(cake__draw_u64(env) % items.count)
                              : i + (size_t)(cake__draw_u64(env) % (items.count - i));
        const cake__item_t item = items.all[at];
        if (count >= 0) {
            items.all[at] = items.all[i];
            items.all[i] = item;
        }
        cake__items_add(&drawn, &item);
    }
    cake__items_sort(&drawn, false);
    if (call->count > 2)
        cake__sorted_reply(call, &drawn, has_scores);
    else if (drawn.count > 0)
        cake__reply_bulk(&call->reply, drawn.all[0].name);
    else
        cake__reply_null(&call->reply);
    cake__items_free(&drawn);
    cake__items_free(&items);
}

/* ---- ranges -------------------------------------------------------------------------------------------------------*/

typedef enum { BY_PLACE, BY_SCORE, BY_NAME } by_t;

typedef struct {
    by_t by;
    bool is_reverse, has_scores, has_limit;
    int64_t from, to;         /* places */
    double least, most;       /* scores */
    cake_slice_t first, last; /* names; data NULL: no bound */
    bool without_least, without_most, is_nothing;
    int64_t skip, limit; /* limit below 0: all */
} range_t;

static bool read_score(cake__resp_call_t *call, cake_slice_t text, double *out, bool *is_without)
{
    cake__buf_t spare;
    *is_without = text.len > 0 && *(const char *)text.data == '(';
    if (*is_without)
        text = cake__slice((const char *)text.data + 1, text.len - 1);
    cake__buf_init(&spare, call->plan->alloc);
    cake__resp_call_t quiet = *call;
    quiet.reply.out = &spare;
    bool is_number = cake__word_double(&quiet, text, out);
    cake__buf_free(&spare);
    if (!is_number)
        cake__reply_error(&call->reply, "ERR min or max is not a float");
    return is_number;
}

/* [a: from a on, (a: behind it, - and +: the ends. */
static bool read_name(cake__resp_call_t *call, cake_slice_t text, char end, cake_slice_t *out, bool *is_without,
                      bool *is_nothing)
{
    const char *at = text.data;
    *out = cake__slice(NULL, 0);
    *is_without = text.len > 0 && *at == '(';
    if (text.len == 1 && (*at == '-' || *at == '+')) {
        *is_nothing |= *at != end;
        return true;
    }
    if (text.len > 0 && (*at == '(' || *at == '[')) {
        *out = cake__slice(at + 1, text.len - 1);
        return true;
    }
    cake__reply_error(&call->reply, "ERR min or max not valid string range item");
    return false;
}

static bool read_bounds(cake__resp_call_t *call, cake_slice_t from, cake_slice_t to, range_t *range)
{
    if (range->by == BY_PLACE)
        return cake__word_integer(call, from, &range->from) && cake__word_integer(call, to, &range->to);
    const cake_slice_t least = range->is_reverse ? to : from, most = range->is_reverse ? from : to;
    if (range->by == BY_SCORE)
        return read_score(call, least, &range->least, &range->without_least) &&
               read_score(call, most, &range->most, &range->without_most);
    return read_name(call, least, '-', &range->first, &range->without_least, &range->is_nothing) &&
           read_name(call, most, '+', &range->last, &range->without_most, &range->is_nothing);
}

/* From word `i` on. all: also BYSCORE, BYLEX and REV */
static bool read_options(cake__resp_call_t *call, size_t i, bool all, range_t *range)
{
    range->limit = -1;
    for (; i < call->count; i++) {
        if (cake__word_is(call->words[i], "withscores")) {
            range->has_scores = true;
        } else if (cake__word_is(call->words[i], "limit") && i + 2 < call->count) {
            if (!cake__word_integer(call, call->words[i + 1], &range->skip) ||
                !cake__word_integer(call, call->words[i + 2], &range->limit))
                return false;
            range->has_limit = true;
            i += 2;
        } else if (all && cake__word_is(call->words[i], "byscore") && range->by != BY_NAME) {
            range->by = BY_SCORE;
        } else if (all && cake__word_is(call->words[i], "bylex") && range->by != BY_SCORE) {
            range->by = BY_NAME;
        } else if (all && cake__word_is(call->words[i], "rev")) {
            range->is_reverse = true;
        } else {
            cake__syntax_error(call);
            return false;
        }
    }
    if (range->has_limit && range->by == BY_PLACE) {
        cake__reply_error(&call->reply,
                          "ERR syntax error, LIMIT is only supported in combination with either BYSCORE or BYLEX");
        return false;
    }
    if (range->has_scores && range->by == BY_NAME) {
        cake__reply_error(&call->reply, "ERR syntax error, WITHSCORES not supported in combination with BYLEX");
        return false;
    }
    return true;
}

static int compare(cake_slice_t a, cake_slice_t b)
{
    size_t len = (size_t)cake__min_u64(a.len, b.len);
    int order = len == 0 ? 0 : memcmp(a.data, b.data, len);
    return order != 0 ? order : (a.len > b.len) - (a.len < b.len);
}

static bool fits(const range_t *range, const cake__item_t *item)
{
    if (range->by == BY_SCORE)
        return (range->without_least ? item->score > range->least : item->score >= range->least) &&
               (range->without_most ? item->score < range->most : item->score <= range->most);
    int above = range->first.data == NULL ? 1 : compare(item->name, range->first);
    int below = range->last.data == NULL ? -1 : compare(item->name, range->last);
    return !range->is_nothing && (range->without_least ? above > 0 : above >= 0) &&
           (range->without_most ? below < 0 : below <= 0);
}

/* Leaves in items, in the order of the answer, those of the range. */
static void cut(const range_t *range, cake__items_t *items)
{
    size_t kept = 0, first = 0, last = 0;
    for (size_t i = 0, end = items->count; range->is_reverse && i + 1 < end; i++) {
        const cake__item_t item = items->all[i];
        items->all[i] = items->all[--end];
        items->all[end] = item;
    }
    bool has_some = range->by != BY_PLACE || cake__items_range(items->count, range->from, range->to, &first, &last);
    int64_t skip = range->skip;
    for (size_t i = 0; i < items->count && has_some; i++) {
        bool is_in = range->by == BY_PLACE ? i >= first && i <= last : fits(range, &items->all[i]);
        if (!is_in || skip-- > 0)
            continue;
        if (range->limit >= 0 && (int64_t)kept >= range->limit)
            break;
        items->all[kept++] = items->all[i];
    }
    items->count = range->skip < 0 ? 0 : kept;
}

void cake__sorted_reply(cake__resp_call_t *call, const cake__items_t *items, bool has_scores)
{
    bool are_pairs = has_scores && call->reply.version > 2;
    cake__reply_array(&call->reply, items->count * (has_scores && !are_pairs ? 2 : 1));
    for (size_t i = 0; i < items->count; i++) {
        if (are_pairs)
            cake__reply_array(&call->reply, 2);
        cake__reply_bulk(&call->reply, items->all[i].name);
        if (has_scores)
            cake__reply_double(&call->reply, items->all[i].score);
    }
}

static void tell_range(cake__resp_call_t *call, range_t range, bool all)
{
    if (!read_options(call, 4, all, &range) || !read_bounds(call, call->words[2], call->words[3], &range) ||
        !is_sorted(call, call->words[1]))
        return;
    cake__items_t items = cake__items_of(call, CAKE__KEY_SORTED, call->words[1]);
    cut(&range, &items);
    cake__sorted_reply(call, &items, range.has_scores);
    cake__items_free(&items);
}

static void run_zrange(cake__resp_call_t *call)
{
    tell_range(call, (range_t){0}, true);
}

static void run_zrevrange(cake__resp_call_t *call)
{
    tell_range(call, (range_t){.is_reverse = true}, false);
}

static void run_zrangebyscore(cake__resp_call_t *call)
{
    tell_range(call, (range_t){.by = BY_SCORE}, false);
}

static void run_zrevrangebyscore(cake__resp_call_t *call)
{
    tell_range(call, (range_t){.by = BY_SCORE, .is_reverse = true}, false);
}

static void run_zrangebylex(cake__resp_call_t *call)
{
    tell_range(call, (range_t){.by = BY_NAME}, false);
}

static void run_zrevrangebylex(cake__resp_call_t *call)
{
    tell_range(call, (range_t){.by = BY_NAME, .is_reverse = true}, false);
}

static void run_zrangestore(cake__resp_call_t *call)
{
    range_t range = {0};
    if (!read_options(call, 5, true, &range) || !read_bounds(call, call->words[3], call->words[4], &range) ||
        !is_sorted(call, call->words[2]))
        return;
    if (range.has_scores) {
        cake__syntax_error(call);
        return;
    }
    cake__items_t items = cake__items_of(call, CAKE__KEY_SORTED, call->words[2]);
    cut(&range, &items);
    (void)cake__key_delete(call->plan, call->words[1]);
    for (size_t i = 0; i < items.count; i++)
        cake__sorted_put(call, call->words[1], items.all[i].name, items.all[i].score);
    cake__reply_integer(&call->reply, (int64_t)items.count);
    cake__items_free(&items);
}

static void count_range(cake__resp_call_t *call, by_t by)
{
    range_t range = {.by = by, .limit = -1};
    if (!read_bounds(call, call->words[2], call->words[3], &range) || !is_sorted(call, call->words[1]))
        return;
    cake__items_t items = cake__items_of(call, CAKE__KEY_SORTED, call->words[1]);
    cut(&range, &items);
    cake__reply_integer(&call->reply, (int64_t)items.count);
    cake__items_free(&items);
}

static void run_zcount(cake__resp_call_t *call)
{
    count_range(call, BY_SCORE);
}

static void run_zlexcount(cake__resp_call_t *call)
{
    count_range(call, BY_NAME);
}

static void remove_range(cake__resp_call_t *call, by_t by, const char *event)
{
    range_t range = {.by = by, .limit = -1};
    if (!read_bounds(call, call->words[2], call->words[3], &range) || !is_sorted(call, call->words[1]))
        return;
    cake__items_t items = cake__items_of(call, CAKE__KEY_SORTED, call->words[1]);
    cut(&range, &items);
    for (size_t i = 0; i < items.count; i++)
        cake__element_delete(call->plan, CAKE__KEY_SORTED, call->words[1], items.all[i].name);
    tell_removed(call, event, items.count);
    cake__reply_integer(&call->reply, (int64_t)items.count);
    cake__items_free(&items);
}

static void run_zremrangebyrank(cake__resp_call_t *call)
{
    remove_range(call, BY_PLACE, "zremrangebyrank");
}

static void run_zremrangebyscore(cake__resp_call_t *call)
{
    remove_range(call, BY_SCORE, "zremrangebyscore");
}

static void run_zremrangebylex(cake__resp_call_t *call)
{
    remove_range(call, BY_NAME, "zremrangebylex");
}

static void pop(cake__resp_call_t *call, bool is_max)
{
    int64_t count = 1;
    if (call->count > 3) {
        cake__syntax_error(call);
        return;
    }
    if (call->count > 2 && (!cake__resp_integer(call->words[2], &count) || count < 0)) {
        cake__reply_error(&call->reply, "ERR value is out of range, must be positive");
        return;
    }
    if (!is_sorted(call, call->words[1]))
        return;
    cake__items_t items = cake__items_of(call, CAKE__KEY_SORTED, call->words[1]);
    const range_t range = {.is_reverse = is_max, .to = count - 1, .limit = count};
    if (count == 0)
        items.count = 0;
    cut(&range, &items);
    for (size_t i = 0; i < items.count; i++)
        cake__element_delete(call->plan, CAKE__KEY_SORTED, call->words[1], items.all[i].name);
    tell_removed(call, is_max ? "zpopmax" : "zpopmin", items.count);
    if (call->count == 2 && call->reply.version > 2 && items.count == 1) {
        cake__reply_array(&call->reply, 2);
        cake__reply_bulk(&call->reply, items.all[0].name);
        cake__reply_double(&call->reply, items.all[0].score);
    } else {
        cake__sorted_reply(call, &items, true);
    }
    cake__items_free(&items);
}

static void run_zpopmin(cake__resp_call_t *call)
{
    pop(call, false);
}

static void run_zpopmax(cake__resp_call_t *call)
{
    pop(call, true);
}

static void run_zscan(cake__resp_call_t *call)
{
    cake_slice_t pattern = {NULL, 0};
    bool without_scores = false;
    size_t kept = 0;
    if (call->count > 3 && cake__word_is(call->words[call->count - 1], "noscores")) {
        without_scores = true;
        call->count--;
    }
    if (!cake__read_scan(call, &pattern, NULL) || !is_sorted(call, call->words[1]))
        return;
    cake__items_t items = cake__items_of(call, CAKE__KEY_SORTED, call->words[1]);
    for (size_t i = 0; i < items.count; i++) {
        if (pattern.data == NULL || cake__glob(pattern, items.all[i].name))
            items.all[kept++] = items.all[i];
    }
    cake__reply_array(&call->reply, 2);
    cake__reply_text(&call->reply, "0");
    cake__reply_array(&call->reply, kept * (without_scores ? 1 : 2));
    for (size_t i = 0; i < kept; i++) {
        char room[40];
        cake__reply_bulk(&call->reply, items.all[i].name);
        if (!without_scores)
            cake__reply_bulk(&call->reply, cake__slice(room, cake__double_text(items.all[i].score, room)));
    }
    cake__items_free(&items);
}

const cake__command_t cake__sorted_commands[] = {
    {"zadd", run_zadd, -4, CAKE__COMMAND_WRITES, 1, 1, 1},
    {"zcard", run_zcard, 2, 0, 1, 1, 1},
    {"zcount", run_zcount, 4, 0, 1, 1, 1},
    {"zincrby", run_zincrby, 4, CAKE__COMMAND_WRITES | CAKE__COMMAND_EXCLUSIVE, 1, 1, 1},
    {"zlexcount", run_zlexcount, 4, 0, 1, 1, 1},
    {"zmscore", run_zmscore, -3, 0, 1, 1, 1},
    {"zpopmax", run_zpopmax, -2, CAKE__COMMAND_WRITES | CAKE__COMMAND_EXCLUSIVE, 1, 1, 1},
    {"zpopmin", run_zpopmin, -2, CAKE__COMMAND_WRITES | CAKE__COMMAND_EXCLUSIVE, 1, 1, 1},
    {"zrandmember", run_zrandmember, -2, 0, 1, 1, 1},
    {"zrange", run_zrange, -4, 0, 1, 1, 1},
    {"zrangebylex", run_zrangebylex, -4, 0, 1, 1, 1},
    {"zrangebyscore", run_zrangebyscore, -4, 0, 1, 1, 1},
    {"zrangestore", run_zrangestore, -5, CAKE__COMMAND_WRITES, 1, 2, 1},
    {"zrank", run_zrank, -3, 0, 1, 1, 1},
    {"zrem", run_zrem, -3, CAKE__COMMAND_WRITES, 1, 1, 1},
    {"zremrangebylex", run_zremrangebylex, 4, CAKE__COMMAND_WRITES, 1, 1, 1},
    {"zremrangebyrank", run_zremrangebyrank, 4, CAKE__COMMAND_WRITES, 1, 1, 1},
    {"zremrangebyscore", run_zremrangebyscore, 4, CAKE__COMMAND_WRITES, 1, 1, 1},
    {"zrevrange", run_zrevrange, -4, 0, 1, 1, 1},
    {"zrevrangebylex", run_zrevrangebylex, -4, 0, 1, 1, 1},
    {"zrevrangebyscore", run_zrevrangebyscore, -4, 0, 1, 1, 1},
    {"zrevrank", run_zrevrank, -3, 0, 1, 1, 1},
    {"zscan", run_zscan, -3, 0, 1, 1, 1},
    {"zscore", run_zscore, 3, 0, 1, 1, 1},
    {NULL},
};
