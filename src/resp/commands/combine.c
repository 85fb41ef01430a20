/* Sorted sets that are made of others: what these have in common, together, or apart. Plain sets may be among them:
 * their members have a score of 1. */
#include <math.h>

#include "resp/commands/table.h"
#include "resp/commands/items.h"
#include "resp/protocol/request.h"
#include "types/order.h"

typedef enum { UNION, INTER, DIFF } how_t;
typedef enum { SUM, MIN, MAX } aggregate_t;

typedef struct {
    how_t how;
    size_t first, count; /* the words that are keys */
    size_t weights;      /* where those begin; 0: there are none */
    aggregate_t aggregate;
    bool has_scores;
    int64_t limit; /* of ZINTERCARD; 0: none */
} terms_t;

/* The number of keys is word `at`. */
static bool read_terms(cake__resp_call_t *call, size_t at, bool is_store, bool is_card, terms_t *out)
{
    int64_t count;
    if (!cake__word_integer(call, call->words[at], &count))
        return false;
    if (count < 1) {
        char name[24] = "";
        for (size_t i = 0; i < call->words[0].len && i < sizeof name - 1; i++)
            name[i] = (char)(((const char *)call->words[0].data)[i] | 32);
        cake__reply_error(&call->reply,
                          is_card ? "ERR numkeys should be greater than 0"
                                  : "ERR at least 1 input key is needed for '%s' command",
                          name);
        return false;
    }
    if ((uint64_t)count > call->count - at - 1) {
        if (is_card)
            cake__reply_error(&call->reply, "ERR Number of keys can't be greater than number of args");
        else
            cake__syntax_error(call);
        return false;
    }
    out->first = at + 1;
    out->count = (size_t)count;
    for (size_t i = out->first + out->count; i < call->count; i++) {
        size_t left = call->count - i - 1;
        if (!is_card && out->how != DIFF && cake__word_is(call->words[i], "weights") && left >= out->count) {
            double weight;
            out->weights = i + 1;
            for (size_t k = 0; k < out->count; k++) {
                cake__resp_call_t quiet = *call;
                cake__buf_t spare;
                cake__buf_init(&spare, call->plan->alloc);
                quiet.reply.out = &spare;
                bool is_number = cake__word_double(&quiet, call->words[i + 1 + k], &weight);
                cake__buf_free(&spare);
                if (!is_number) {
                    cake__reply_error(&call->reply, "ERR weight value is not a float");
                    return false;
                }
            }
            i += out->count;
        } else if (!is_card && out->how != DIFF && cake__word_is(call->words[i], "aggregate") && left > 0) {
            const cake_slice_t name = call->words[++i];
            out->aggregate = cake__word_is(name, "min") ? MIN : cake__word_is(name, "max") ? MAX : SUM;
            if (out->aggregate == SUM && !cake__word_is(name, "sum")) {
                cake__syntax_error(call);
                return false;
            }
        } else if (!is_card && !is_store && cake__word_is(call->words[i], "withscores")) {
            out->has_scores = true;
        } else if (is_card && cake__word_is(call->words[i], "limit") && left > 0) {
            if (!cake__resp_integer(call->words[++i], &out->limit) || out->limit < 0) {
                cake__reply_error(&call->reply, "ERR LIMIT can't be negative");
                return false;
            }
        } else {
            cake__syntax_error(call);
            return false;
        }
    }
    return true;
}

static double weighted(cake__resp_call_t *call, const terms_t *terms, size_t i, double score)
{
    double weight = 1;
    if (terms->weights != 0)
        (void)cake__word_double(call, call->words[terms->weights + i], &weight);
    double product = score * weight;
    return isnan(product) ? 0 : product;
}

static double together(aggregate_t aggregate, double one, double two)
{
    double sum = one + two;
    return aggregate == MIN   ? (one < two ? one : two)
           : aggregate == MAX ? (one > two ? one : two)
           : isnan(sum)       ? 0
                              : sum;
}

/* By name, so that two can be walked through together. False: a key is of another type. */
static bool read_one(cake__resp_call_t *call, const terms_t *terms, size_t i, cake__items_t *out)
{
    const cake_slice_t key = call->words[terms->first + i];
    cake__key_kind_t kind = cake__key_kind(call->plan, key);
    if (kind != CAKE__KEY_NONE && kind != CAKE__KEY_SET && kind != CAKE__KEY_SORTED) {
        cake__wrong_type(call);
        return false;
    }
    cake__items_t read = cake__items_of(call, kind == CAKE__KEY_SET ? CAKE__KEY_SET : CAKE__KEY_SORTED, key);
    cake__items_init(out, call->plan->alloc);
    for (size_t k = 0; k < read.count; k++) {
        cake__item_t item = {.name = read.all[k].name};
        item.score = weighted(call, terms, i, kind == CAKE__KEY_SET ? 1 : read.all[k].score);
        cake__items_add(out, &item);
    }
    cake__items_sort(out, false);
    cake__items_free(&read);
    return true;
}

static int compare(cake_slice_t a, cake_slice_t b)
{
    size_t len = (size_t)cake__min_u64(a.len, b.len);
    int order = len == 0 ? 0 : memcmp(a.data, b.data, len);
    return order != 0 ? order : (a.len > b.len) - (a.len < b.len);
}

static cake__items_t merge(const terms_t *terms, const cake__items_t *one, const cake__items_t *two)
{
    cake__items_t merged;
    size_t i = 0, k = 0;
    cake__items_init(&merged, one->alloc);
    while (i < one->count || k < two->count) {
        int order = i == one->count ? 1 : k == two->count ? -1 : compare(one->all[i].name, two->all[k].name);
        cake__item_t item = order > 0 ? two->all[k] : one->all[i];
        if (order == 0)
            item.score = together(terms->aggregate, one->all[i].score, two->all[k].score);
        bool stays = terms->how == UNION || (terms->how == INTER ? order == 0 : order < 0);
        if (stays)
            cake__items_add(&merged, &item);
        i += order <= 0;
        k += order >= 0;
    }
    cake__items_sort(&merged, false);
    return merged;
}

static bool combine(cake__resp_call_t *call, const terms_t *terms, cake__items_t *out)
{
    if (!read_one(call, terms, 0, out))
        return false;
    for (size_t i = 1; i < terms->count; i++) {
        cake__items_t next;
        if (!read_one(call, terms, i, &next)) {
            cake__items_free(out);
            return false;
        }
        cake__items_t merged = merge(terms, out, &next);
        cake__items_free(out);
        cake__items_free(&next);
        *out = merged;
    }
    if (out->err != 0 || out->bytes.err != 0)
        call->plan->err = CAKE_ENOMEM;
    return true;
}

static void store(cake__resp_call_t *call, how_t how)
{
    terms_t terms = {.how = how};
    cake__items_t items;
    if (!read_terms(call, 2, true, false, &terms) || !combine(call, &terms, &items))
        return;
    (void)cake__key_delete(call->plan, call->words[1]);
    for (size_t i = 0; i < items.count; i++)
        cake__sorted_put(call, call->words[1], items.all[i].name, items.all[i].score);
    cake__reply_integer(&call->reply, (int64_t)items.count);
    cake__items_free(&items);
}

static void tell(cake__resp_call_t *call, how_t how)
{
    terms_t terms = {.how = how};
    cake__items_t items;
    if (!read_terms(call, 1, false, false, &terms) || !combine(call, &terms, &items))
        return;
    cake__items_order(&items);
    cake__sorted_reply(call, &items, terms.has_scores);
    cake__items_free(&items);
}

static void run_zunion(cake__resp_call_t *call)
{
    tell(call, UNION);
}

static void run_zinter(cake__resp_call_t *call)
{
    tell(call, INTER);
}

static void run_zdiff(cake__resp_call_t *call)
{
    tell(call, DIFF);
}

static void run_zunionstore(cake__resp_call_t *call)
{
    store(call, UNION);
}

static void run_zinterstore(cake__resp_call_t *call)
{
    store(call, INTER);
}

static void run_zdiffstore(cake__resp_call_t *call)
{
    store(call, DIFF);
}

static void run_zintercard(cake__resp_call_t *call)
{
    terms_t terms = {.how = INTER};
    cake__items_t items;
    if (!read_terms(call, 1, false, true, &terms) || !combine(call, &terms, &items))
        return;
    uint64_t count = terms.limit == 0 ? items.count : cake__min_u64(items.count, (uint64_t)terms.limit);
    cake__reply_integer(&call->reply, (int64_t)count);
    cake__items_free(&items);
}

const cake__command_t cake__combine_commands[] = {
    {"zdiff", run_zdiff, -3, 0, 0, 0, 0},
    {"zdiffstore", run_zdiffstore, -4, CAKE__COMMAND_WRITES, 1, 1, 1},
    {"zinter", run_zinter, -3, 0, 0, 0, 0},
    {"zintercard", run_zintercard, -3, 0, 0, 0, 0},
    {"zinterstore", run_zinterstore, -4, CAKE__COMMAND_WRITES, 1, 1, 1},
    {"zunion", run_zunion, -3, 0, 0, 0, 0},
    {"zunionstore", run_zunionstore, -4, CAKE__COMMAND_WRITES, 1, 1, 1},
    {NULL},
};
