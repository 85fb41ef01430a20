/* SORT: the items or members of a key by their own values, or by those of the keys that a pattern makes of them. So it
 * may read any key, although its rows name only the first. */
#include "base/sort.h"
#include "resp/commands/rows.h"

#define LOOKUPS_MAX (1u << 22) /* by GET: a client chooses how many for each element */

typedef struct {
    const cake_slice_t *by, *target; /* NULL: none */
    bool is_descending, is_text;
    int64_t skipped, limit; /* limit below 0: all */
    size_t gets;
} terms_t;

/* How many words the option at word `i` has; 0: it is none. */
static size_t words_of(const cake__resp_call_t *call, size_t i)
{
    static const char *const names[] = {"asc", "desc", "alpha", "by", "get", "store", "limit", NULL};
    static const size_t counts[] = {0, 1, 1, 1, 2, 2, 2, 3};
    size_t count = counts[1 + cake__word_among(call->words[i], names)];
    return i + count <= call->count ? count : 0;
}

static bool read_terms(cake__resp_call_t *call, terms_t *out)
{
    *out = (terms_t){.limit = -1};
    for (size_t i = 2; i < call->count; i += words_of(call, i)) {
        const cake_slice_t *words = call->words + i;
        if (words_of(call, i) == 0 || (cake__word_is(*words, "store") && cake__is_named(call, "sort_ro")))
            return cake__syntax_error(call);
        if (cake__word_is(*words, "limit") &&
            (!cake__word_integer(call, words[1], &out->skipped) || !cake__word_integer(call, words[2], &out->limit)))
            return false;
        out->is_descending = cake__word_is(*words, "desc") || (out->is_descending && !cake__word_is(*words, "asc"));
        out->is_text |= cake__word_is(*words, "alpha");
        out->by = cake__word_is(*words, "by") ? words + 1 : out->by;
        out->target = cake__word_is(*words, "store") ? words + 1 : out->target;
        out->gets += cake__word_is(*words, "get");
    }
    return true;
}

size_t cake__sort_target(const cake_slice_t *words, size_t count)
{
    const cake__resp_call_t call = {.words = words, .count = count};
    size_t target = 0;
    for (size_t i = 2; i < count && words_of(&call, i) > 0; i += words_of(&call, i))
        target = cake__word_is(words[i], "store") ? i + 1 : target;
    return target;
}

static const char *star_of(cake_slice_t pattern)
{
    return pattern.len == 0 ? NULL : memchr(pattern.data, '*', pattern.len);
}

/* Adds an entry with this name whose value is what the pattern gives: # the name itself, a*b the string of the key that
 * has the name for the star, a*b->c a field of that key. Its score is 1 if there is such a value. */
static void look_up(cake__listing_t *to, cake_slice_t pattern, cake_slice_t name)
{
    const char *text = pattern.data, *star = star_of(pattern);
    cake__entry_t entry = {.name = name, .value = name, .score = 1};
    cake__string_t string;
    cake__element_t field;
    cake__buf_t key;
    size_t held = to->txn->read_count;
    cake__buf_init(&key, to->txn->alloc);
    if (star != NULL) {
        const char *end = text + pattern.len, *arrow = memmem(star, (size_t)(end - star) - 1, "->", 2);
        cake__put_bytes(&key, text, (size_t)(star - text));
        cake__put_bytes(&key, name.data, name.len);
        cake__put_bytes(&key, star + 1, (size_t)((arrow != NULL ? arrow : end) - star - 1));
        cake__txn_fail(to->txn, key.err);
        cake__string_get(to->txn, cake__buf_slice(&key), &string);
        if (arrow == NULL)
            entry = (cake__entry_t){.name = name, .value = string.text, .score = string.is_there};
        else if (!string.is_there && cake__element_get(to->txn, CAKE__KEY_HASH, cake__buf_slice(&key),
                                                       cake__slice(arrow + 2, (size_t)(end - arrow - 2)), &field))
            entry.value = field.value;
        else
            entry = (cake__entry_t){.name = name};
    } else if (!cake__word_is(pattern, "#")) {
        entry = (cake__entry_t){.name = name};
    }
    (void)cake__listing_add(to, &entry);
    cake__txn_release_to(to->txn, held);
    cake__buf_free(&key);
}

static int by_text(const void *a, const void *b)
{
    const cake__entry_t *one = a, *two = b;
    int order =
        one->score != two->score ? (one->score < two->score ? -1 : 1) : cake__slice_compare(one->value, two->value);
    return order != 0 ? order : cake__slice_compare(one->name, two->name);
}

/* A BY pattern without a star leaves the elements in their order. */
static bool keeps_order(const terms_t *terms)
{
    return terms->by != NULL && star_of(*terms->by) == NULL;
}

/* Returns the positions that LIMIT and DESC select among `count` elements. */
static cake__span_t selected_span(const terms_t *terms, size_t count)
{
    const size_t first = (size_t)cake__min_u64(terms->skipped < 0 ? 0 : (uint64_t)terms->skipped, count);
    return (cake__span_t){first, (size_t)cake__min_u64((uint64_t)terms->limit, count - first), terms->is_descending};
}

/* Fails the transaction if the result for so many elements needs too many lookups or writes. */
static void check_result_size(cake__resp_call_t *call, const terms_t *terms, size_t count)
{
    if (!call->is_consistent && count * (terms->gets == 0 ? 0 : call->count / 2) > LOOKUPS_MAX)
        cake__txn_refuse(call->txn, "SORT with GET would look up too many values: the limit is about 4 million");
    if (terms->target != NULL)
        (void)cake__txn_has_room(call->txn, count * (terms->gets == 0 ? 1 : terms->gets), 0);
}

/* The names of the entries are the items or members. If the order is kept, only the selected elements are read. */
static void read_elements(cake__resp_call_t *call, const terms_t *terms, cake__key_kind_t kind, cake__listing_t *out)
{
    const cake__order_t *order = cake__elements_order(call->txn, kind, call->words[1]);
    const cake__span_t selected = selected_span(terms, order->count);
    const cake__span_t span = keeps_order(terms) ? selected : (cake__span_t){.count = order->count};
    const cake_slice_t pattern = terms->by != NULL ? *terms->by : cake__slice_str("#");
    cake__order_walk_t walk = cake__order_from(order, span.first, span.is_descending);
    check_result_size(call, terms, selected.count);
    for (size_t i = 0, held = call->txn->read_count; i < span.count && call->txn->err == 0; i++) {
        const cake_slice_t name = cake__order_next(&walk)->name;
        cake__element_t item;
        if (kind != CAKE__KEY_LIST)
            look_up(out, pattern, name);
        else if (cake__element_get(call->txn, kind, call->words[1], name, &item))
            look_up(out, pattern, item.value);
        cake__txn_release_to(call->txn, held);
    }
}

static bool read_sorted(cake__resp_call_t *call, const terms_t *terms, cake__key_kind_t kind, cake__listing_t *out)
{
    read_elements(call, terms, kind, out);
    if (call->txn->err != 0 || out->count == 0 || keeps_order(terms))
        return call->txn->err == 0;
    for (cake__entry_t *entry = out->all; entry < out->all + out->count && !terms->is_text; entry++) {
        entry->score = 0;
        if (entry->value.len > 0 && !cake__double_of(entry->value, &entry->score))
            return cake__answer_error(call, "ERR One or more scores can't be converted into double");
        entry->value.len = 0;
    }
    cake__sort(out->all, out->count, sizeof *out->all, by_text);
    return true;
}

static void read_told(cake__resp_call_t *call, const terms_t *terms, const cake__listing_t *sorted,
                      cake__listing_t *out)
{
    const cake__span_t span =
        keeps_order(terms) ? (cake__span_t){.count = sorted->count} : selected_span(terms, sorted->count);
    for (size_t at = span.first; at < span.first + span.count && call->txn->err == 0; at++) {
        const cake_slice_t name = sorted->all[span.is_descending ? sorted->count - 1 - at : at].name;
        if (terms->gets == 0)
            look_up(out, cake__slice_str("#"), name);
        for (size_t i = 2; i < call->count && terms->gets > 0; i += words_of(call, i)) {
            if (cake__word_is(call->words[i], "get"))
                look_up(out, call->words[i + 1], name);
        }
    }
}

static void answer(cake__resp_call_t *call, const terms_t *terms, const cake__listing_t *told)
{
    if (terms->target == NULL) {
        cake__reply_array(&call->reply, told->count);
        for (size_t i = 0; i < told->count; i++)
            cake__answer_value(call, told->all[i].score != 0 ? &told->all[i].value : NULL);
        return;
    }
    cake__reply_integer(&call->reply, (int64_t)told->count);
    if (told->count == 0) {
        (void)cake__delete(call, *terms->target);
        return;
    }
    cake__notify_new(call, *terms->target);
    (void)cake__key_delete(call->txn, *terms->target);
    for (size_t i = 0; i < told->count; i++)
        (void)cake__put_at_end(call, *terms->target, &told->all[i].value, 1, false);
    cake__notify_change(call, CAKE__KEY_LIST, "sortstore", *terms->target);
}

static void run_sort(cake__resp_call_t *call)
{
    cake__key_kind_t kind = cake__key_kind(call->txn, call->words[1]);
    cake__listing_t sorted, told;
    terms_t terms;
    const bool is_sortable = kind != CAKE__KEY_STRING && kind != CAKE__KEY_HASH && kind != CAKE__KEY_STREAM;
    if (!read_terms(call, &terms) || (!is_sortable && !cake__wrong_type(call)))
        return;
    cake__listing_init(&sorted, call);
    cake__listing_init(&told, call);
    if (read_sorted(call, &terms, kind == CAKE__KEY_NONE ? CAKE__KEY_LIST : kind, &sorted)) {
        read_told(call, &terms, &sorted, &told);
        answer(call, &terms, &told);
    }
    cake__listing_free(&told);
    cake__listing_free(&sorted);
}

const cake__command_t cake__sort_rows[] = {
    {"sort", run_sort, -2, WRITES, 1, 1, 1},
    {"sort_ro", run_sort, -2, READS, 1, 1, 1},
    {NULL},
};
