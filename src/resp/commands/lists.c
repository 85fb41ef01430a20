/* Commands on lists. An item is a record whose name is its place, and items stand in the order of these:
 *
 *      pushed       the middle, less or plus the time | tag         but always before the first or behind the last one
 *      inserted     bytes that sort between its neighbours | tag
 *
 * The tag is drawn. So what two nodes add at the same time stays, and a place that was deleted is not used again.
 *
 * A consistent database has one writer, and needs neither times nor tags. A place there is a sequence of 64-bit digits:
 * one digit for a pushed item, and more for an inserted one. */
#include "resp/commands/rows.h"
#include "resp/server.h"
#include "types/engine/direct.h"

#define MIDDLE       (UINT64_C(1) << 63)
#define TICKS_PER_MS 4096u
#define BULK_PUSH    16u
#define DIGIT_BYTES  sizeof(uint64_t)
#define INSERT_STEP  (UINT64_C(1) << 32)

static bool is_list(cake__resp_call_t *call)
{
    return cake__key_is(call, call->words[1], CAKE__KEY_LIST);
}

static const cake__order_t *order_of(cake__resp_call_t *call, cake_slice_t key)
{
    return cake__elements_order(call->txn, CAKE__KEY_LIST, key);
}

/* Empty if there is none. */
static cake_slice_t place_at(const cake__order_t *order, size_t index)
{
    return index < order->count ? cake__order_at(order, index).name : cake__slice("", 0);
}

/* It does not end with a zero, so that there is room before each place. */
static uint64_t draw_tag(cake__resp_call_t *call)
{
    return cake__random_u64(&call->client->server->list_tags) | 1;
}

size_t cake__put_at_end(cake__resp_call_t *call, cake_slice_t key, const cake_slice_t *values, size_t count,
                        bool in_front)
{
    uint8_t place[2 * sizeof(uint64_t)];
    const cake__order_t *order = order_of(call, key);
    const cake_slice_t end = place_at(order, in_front ? 0 : order->count - 1);
    const size_t place_len = call->is_consistent ? DIGIT_BYTES : sizeof place;
    uint64_t ticks = call->is_consistent ? 0 : call->txn->now_ms * TICKS_PER_MS;
    uint64_t at = end.len >= sizeof at ? cake__load_be(end.data, sizeof at) : MIDDLE;
    size_t len = order->count + count;
    if (!call->is_consistent)
        cake__store_be(place + sizeof at, draw_tag(call), sizeof at);
    for (size_t i = 0; i < count; i++) {
        at = in_front ? cake__min_u64(at - 1, MIDDLE - ticks) : cake__max_u64(at + 1, MIDDLE + ticks);
        cake__store_be(place, at, sizeof at);
        cake__element_put(call->txn, CAKE__KEY_LIST, key, cake__slice(place, place_len), values[i], 0);
    }
    if (count > BULK_PUSH) /* Otherwise the next command on the list would pay for indexing these items. */
        (void)order_of(call, key);
    return len;
}

size_t cake__push(cake__resp_call_t *call, cake_slice_t key, const cake_slice_t *values, size_t count, bool in_front)
{
    cake__notify_new(call, key);
    size_t len = cake__put_at_end(call, key, values, count, in_front);
    cake__notify_change(call, CAKE__KEY_LIST, in_front ? "lpush" : "rpush", key);
    return len;
}

static void run_push(cake__resp_call_t *call)
{
    bool only_old = cake__is_named(call, "lpushx") || cake__is_named(call, "rpushx");
    bool in_front = cake__is_named(call, "lpush") || cake__is_named(call, "lpushx");
    if (!is_list(call))
        return;
    if (only_old && order_of(call, call->words[1])->count == 0)
        cake__reply_integer(&call->reply, 0);
    else
        cake__reply_integer(&call->reply,
                            (int64_t)cake__push(call, call->words[1], call->words + 2, call->count - 2, in_front));
}

/* ---- by their indices ---------------------------------------------------------------------------------------------*/

static bool read_span(cake__resp_call_t *call, size_t *len, cake__span_t *out)
{
    int64_t from, to;
    if (!cake__word_integer(call, call->words[2], &from) ||
        !cake__word_integer(call, call->words[call->count - 1], &to) || !is_list(call))
        return false;
    *len = order_of(call, call->words[1])->count;
    *out = cake__span_of(*len, from, to);
    return true;
}

/* LINDEX is a range of one. */
static void run_lrange(cake__resp_call_t *call)
{
    cake__span_t span;
    size_t len;
    if (read_span(call, &len, &span))
        cake__reply_span(call, CAKE__KEY_LIST, call->words[1], span,
                         CAKE__SHOW_VALUES | (call->count == 3 ? CAKE__SHOW_BARE : 0));
}

static void run_ltrim(cake__resp_call_t *call)
{
    const cake_slice_t key = call->words[1];
    cake__listing_t listing;
    cake__span_t kept;
    size_t len;
    if (!read_span(call, &len, &kept) || !cake__txn_has_room(call->txn, len - kept.count, 0))
        return;
    cake__listing_init(&listing, call);
    listing.omits_values = true;
    cake__listing_add_span(&listing, CAKE__KEY_LIST, key, (cake__span_t){.count = kept.first});
    cake__listing_add_span(&listing, CAKE__KEY_LIST, key,
                           (cake__span_t){.first = kept.first + kept.count, .count = len});
    cake__listing_remove(&listing, call, CAKE__KEY_LIST, key, "ltrim");
    if (len > 0 && listing.count == 0)
        cake__notify_change(call, CAKE__KEY_LIST, "ltrim", key);
    cake__reply_status(&call->reply, "OK");
    cake__listing_free(&listing);
}

static void run_lset(cake__resp_call_t *call)
{
    int64_t index;
    if (!is_list(call))
        return;
    const cake__order_t *order = order_of(call, call->words[1]);
    if ((order->count == 0 && !cake__answer_error(call, "ERR no such key")) ||
        !cake__word_integer(call, call->words[2], &index))
        return;
    const cake__span_t span = cake__span_of(order->count, index, index);
    if (span.count == 0) {
        (void)cake__answer_error(call, "ERR index out of range");
        return;
    }
    cake__element_put(call->txn, CAKE__KEY_LIST, call->words[1], place_at(order, span.first), call->words[3], 0);
    cake__notify_change(call, CAKE__KEY_LIST, "lset", call->words[1]);
    cake__reply_status(&call->reply, "OK");
}

/* ---- by their values ----------------------------------------------------------------------------------------------*/

typedef struct {
    cake_slice_t value;
    bool from_end;
    uint64_t skipped;      /* of those that are equal */
    uint64_t most, looked; /* to find, and to look at; 0: all */
} search_t;

static bool read_item(cake__resp_call_t *call, const cake__scored_t *entry, cake__element_t *out)
{
    if (!call->is_consistent)
        return cake__element_get(call->txn, CAKE__KEY_LIST, call->words[1], entry->name, out);
    out->name = entry->name;
    out->value = entry->value;
    return cake__direct_spend(call->txn, 1);
}

/* The score of each is its index. */
static void search_items(cake__resp_call_t *call, search_t search, cake__listing_t *out)
{
    const cake__order_t *order = order_of(call, call->words[1]);
    cake__order_walk_t walk = cake__order_from(order, 0, search.from_end);
    cake__element_t item;
    size_t held = call->txn->read_count;
    cake__listing_init(out, call);
    for (size_t i = 0; i < order->count && call->txn->err == 0 && (search.looked == 0 || i < search.looked); i++) {
        cake__txn_release_to(call->txn, held);
        if (!read_item(call, cake__order_next(&walk), &item) || !cake__slice_equal(item.value, search.value))
            continue;
        const cake__entry_t entry = {.name = item.name, .score = (double)(search.from_end ? order->count - 1 - i : i)};
        if (search.skipped > 0)
            search.skipped--;
        else if (!cake__listing_add(out, &entry) || out->count == search.most)
            return;
    }
}

static uint64_t magnitude(int64_t number)
{
    return number < 0 ? 0 - (uint64_t)number : (uint64_t)number;
}

static void run_lrem(cake__resp_call_t *call)
{
    cake__listing_t found;
    int64_t count;
    if (!cake__word_integer(call, call->words[2], &count) || !is_list(call))
        return;
    search_items(call, (search_t){.value = call->words[3], .from_end = count < 0, .most = magnitude(count)}, &found);
    cake__listing_remove(&found, call, CAKE__KEY_LIST, call->words[1], "lrem");
    cake__reply_integer(&call->reply, (int64_t)found.count);
    cake__listing_free(&found);
}

static bool read_search(cake__resp_call_t *call, search_t *out, bool *has_count)
{
    static const char *const names[] = {"rank", "count", "maxlen", NULL};
    static const char *const errors[] = {"ERR value is out of range", "ERR COUNT can't be negative",
                                         "ERR MAXLEN can't be negative"};
    int64_t numbers[] = {1, 1, 0};
    for (size_t i = 3; i < call->count; i += 2) {
        int option = i + 1 < call->count ? cake__word_among(call->words[i], names) : -1;
        if (option < 0)
            return cake__syntax_error(call);
        if ((option == 0 && !cake__word_integer(call, call->words[i + 1], &numbers[0])) ||
            !cake__word_at_least(call, call->words[i + 1], option == 0 ? -INT64_MAX : 0, errors[option],
                                 &numbers[option]))
            return false;
        *has_count |= option == 1;
    }
    *out = (search_t){call->words[2], numbers[0] < 0, magnitude(numbers[0]) - 1, (uint64_t)numbers[1],
                      (uint64_t)numbers[2]};
    return numbers[0] != 0 ||
           cake__answer_error(call,
                              "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... "
                              "or use negative to start from the end of the list");
}

static void run_lpos(cake__resp_call_t *call)
{
    cake__listing_t found;
    search_t search = {0};
    bool has_count = false;
    if (!read_search(call, &search, &has_count) || !is_list(call))
        return;
    search_items(call, search, &found);
    if (has_count)
        cake__reply_array(&call->reply, found.count);
    else if (found.count == 0)
        cake__reply_null(&call->reply);
    for (size_t i = 0; i < found.count; i++)
        cake__reply_integer(&call->reply, (int64_t)found.all[i].score);
    cake__listing_free(&found);
}

/* Bytes that sort between two places, whatever follows them. */
static void put_between(cake_slice_t low, cake_slice_t high, cake__buf_t *out)
{
    bool is_below_high = false;
    for (size_t i = 0;; i++) {
        int from = i < low.len ? ((const uint8_t *)low.data)[i] : -1;
        int to = is_below_high || i >= high.len ? UINT8_MAX + 1 : ((const uint8_t *)high.data)[i];
        int byte = to - from > 1 ? (from + to) / 2 : from < 0 ? 0 : from;
        cake__put_u8(out, (uint8_t)byte);
        if (to - from > 1)
            return;
        is_below_high |= byte < to;
    }
}

/* Appends a place between two places of a consistent database. If only one neighbor has a digit at some position, the
 * new digit stays close to it, so two billion insertions before or after the same item need no further digit. The last
 * digit is never 0, which leaves room before every place. */
static void put_digits_between(cake_slice_t low, cake_slice_t high, cake__buf_t *out)
{
    bool is_below_high = false;
    for (size_t at = 0;; at += DIGIT_BYTES) {
        const bool has_low = at < low.len, has_high = !is_below_high && at < high.len;
        const uint64_t from = has_low ? cake__load_be((const uint8_t *)low.data + at, DIGIT_BYTES) : 0;
        const uint64_t to = has_high ? cake__load_be((const uint8_t *)high.data + at, DIGIT_BYTES) : UINT64_MAX;
        const uint64_t half = (to - from) / 2, step = has_low == has_high ? half : cake__min_u64(half, INSERT_STEP);
        uint8_t digit[DIGIT_BYTES];
        cake__store_be(digit, has_low || step == 0 ? from + step : to - step, sizeof digit);
        cake__put_bytes(out, digit, sizeof digit);
        if (step > 0)
            return;
        is_below_high |= from < to;
    }
}

/* So that it gets this index. */
static void insert(cake__resp_call_t *call, const cake__order_t *order, size_t index)
{
    uint8_t tag[sizeof(uint64_t)];
    cake__buf_t place;
    if (index == 0 || index >= order->count) {
        (void)cake__put_at_end(call, call->words[1], &call->words[4], 1, index == 0);
        return;
    }
    cake__buf_init(&place, call->txn->alloc);
    if (call->is_consistent) {
        put_digits_between(place_at(order, index - 1), place_at(order, index), &place);
    } else {
        put_between(place_at(order, index - 1), place_at(order, index), &place);
        cake__store_be(tag, draw_tag(call), sizeof tag);
        cake__put_bytes(&place, tag, sizeof tag);
    }
    cake__txn_fail(call->txn, place.err);
    cake__element_put(call->txn, CAKE__KEY_LIST, call->words[1], cake__buf_slice(&place), call->words[4], 0);
    cake__buf_free(&place);
}

static void run_linsert(cake__resp_call_t *call)
{
    static const char *const sides[] = {"before", "after", NULL};
    int side = cake__word_among(call->words[2], sides);
    cake__listing_t found;
    if ((side < 0 && !cake__syntax_error(call)) || !is_list(call))
        return;
    search_items(call, (search_t){.value = call->words[3], .most = 1}, &found);
    const cake__order_t *order = order_of(call, call->words[1]);
    int64_t len = (int64_t)order->count;
    if (found.count > 0) {
        insert(call, order, (size_t)found.all[0].score + (size_t)side);
        cake__notify_change(call, CAKE__KEY_LIST, "linsert", call->words[1]);
    }
    cake__reply_integer(&call->reply, found.count > 0 ? len + 1 : len == 0 ? 0 : -1);
    cake__listing_free(&found);
}

const cake__command_t cake__list_rows[] = {
    {"lindex", run_lrange, 3, READS, 1, 1, 1}, {"linsert", run_linsert, 5, WRITES, 1, 1, 1},
    {"lpos", run_lpos, -3, READS, 1, 1, 1},    {"lpush", run_push, -3, WRITES, 1, 1, 1},
    {"lpushx", run_push, -3, WRITES, 1, 1, 1}, {"lrange", run_lrange, 4, READS, 1, 1, 1},
    {"lrem", run_lrem, 4, WRITES, 1, 1, 1},    {"lset", run_lset, 4, WRITES, 1, 1, 1},
    {"ltrim", run_ltrim, 4, WRITES, 1, 1, 1},  {"rpush", run_push, -3, WRITES, 1, 1, 1},
    {"rpushx", run_push, -3, WRITES, 1, 1, 1}, {NULL},
};
