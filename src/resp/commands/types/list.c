/* list.c has the commands on lists. An item is an element whose name is its *sort key*:
 *
 *      pushed     MIDDLE minus or plus the time | tag       (always before the first item or after the last one)
 *      inserted   bytes that sort between its neighbors | tag
 *
 * The tag is random. Items that two nodes add concurrently therefore both stay, and a deleted sort key is never reused.
 *
 * A consistent database has one writer, and needs neither times nor tags. A sort key there is a sequence of 64-bit
 * digits: one digit for a pushed item, and more for an inserted one. */
#include "resp/commands/types/list.h"

#include "resp/commands/args.h"
#include "resp/commands/types/collections.h"
#include "types/engine/direct.h"

#define MIDDLE       CAKE__MIDDLE_DIGIT
#define TICKS_PER_MS 4096u
#define BULK_PUSH    16u
#define DIGIT_BYTES  CAKE__DIGIT_BYTES
#define INSERT_STEP  (UINT64_C(1) << 32)

enum { AT_HEAD = 1, IF_EXISTS = 2 }; /* The variant of a push combines these bits. */

static bool check_list(cake__resp_call_t *call)
{
    return cake__check_type(call, call->argv[1], CAKE__KEY_LIST);
}

static const cake__order_t *order_of(cake__resp_call_t *call, cake_slice_t key)
{
    return cake__elements_order(call->txn, CAKE__KEY_LIST, key);
}

/* Returns an empty slice if the list has no such item. The result may point into *walk. */
static cake_slice_t sort_key_at(const cake__order_t *order, size_t index, cake__order_walk_t *walk)
{
    *walk = cake__order_from(order, index, false);
    return cake__order_next(walk) != NULL ? walk->entry.name : cake__slice("", 0);
}

/* ---- Pushes and pops --------------------------------------------------------------------------------------------- */

/* A tag never ends with a zero byte, so that an item can be inserted before any other. */
static uint64_t random_tag(cake__resp_call_t *call)
{
    return cake__random_u64(&call->caller->runtime->list_tags) | 1;
}

size_t cake__list_add(cake__resp_call_t *call, cake_slice_t key, const cake_slice_t *values, size_t count,
                      bool in_front)
{
    uint8_t sort_key[2 * sizeof(uint64_t)];
    const cake__order_t *order = order_of(call, key);
    cake__order_walk_t walk;
    const cake_slice_t end = sort_key_at(order, in_front ? 0 : order->count - 1, &walk);
    const size_t key_len = call->db.has_dataset ? DIGIT_BYTES : sizeof sort_key;
    uint64_t ticks = call->db.has_dataset ? 0 : call->txn->now_ms * TICKS_PER_MS;
    uint64_t at = end.len >= sizeof at ? cake__load_be(end.data, sizeof at) : MIDDLE;
    size_t len = order->count + count;
    if (!call->db.has_dataset)
        cake__store_be(sort_key + sizeof at, random_tag(call), sizeof at);
    for (size_t i = 0; i < count; i++) {
        at = in_front ? cake__min_u64(at - 1, MIDDLE - ticks) : cake__max_u64(at + 1, MIDDLE + ticks);
        cake__store_be(sort_key, at, sizeof at);
        cake__element_put(call->txn, CAKE__KEY_LIST, key, cake__slice(sort_key, key_len), values[i], 0);
    }
    if (count > BULK_PUSH) /* Otherwise the next command on the list would pay for indexing these items. */
        (void)order_of(call, key);
    return len;
}

static size_t push_items(cake__resp_call_t *call, cake_slice_t key, const cake_slice_t *values, size_t count,
                         bool in_front)
{
    cake__notify_new(call, key);
    size_t len = cake__list_add(call, key, values, count, in_front);
    cake__notify_change(call, CAKE__KEY_LIST, in_front ? "lpush" : "rpush", key);
    return len;
}

static void run_push(cake__resp_call_t *call)
{
    const bool needs_list = (call->command->variant & IF_EXISTS) != 0;
    const bool in_front = (call->command->variant & AT_HEAD) != 0;
    if (!check_list(call))
        return;
    if (needs_list && order_of(call, call->argv[1])->count == 0)
        cake__reply_integer(&call->reply, 0);
    else
        cake__reply_integer(&call->reply,
                            (int64_t)push_items(call, call->argv[1], call->argv + 2, call->argc - 2, in_front));
}

static void run_lpop(cake__resp_call_t *call)
{
    cake__pop_t pop = cake__pop_of(call);
    if (cake__pop_parse_count(call, &pop.most) &&
        cake__pop_find(call, &pop, call->argc > 2 ? cake__reply_null_array : cake__reply_null))
        cake__pop_finish(call, &pop, call->argc > 2 ? 0 : CAKE__AS_BARE);
}

/* The push precedes the pop, so that a list with one item keeps its TTL when it is rotated. */
static void run_lmove(cake__resp_call_t *call)
{
    cake__pop_t pop = cake__pop_of(call);
    const bool blocks = cake__has_flag(call, CMD_BLOCKING);
    const bool may_block = blocks && call->caller->ops->block_state(call) != CAKE__BLOCK_FORBIDDEN;
    bool to_end = false;
    if (call->argc > 4 && (!cake__pop_parse_end(call, call->argv[3], pop.kind, &pop.from_end) ||
                           !cake__pop_parse_end(call, call->argv[4], pop.kind, &to_end)))
        return;
    if ((blocks && !cake__pop_parse_timeout(call, call->argv[call->argc - 1], &pop)) ||
        !cake__pop_find(call, &pop, may_block ? cake__reply_null_array : cake__reply_null))
        return;
    if (!cake__check_type(call, call->argv[2], CAKE__KEY_LIST)) {
        cake__listing_free(&pop.elements);
        return;
    }
    if (pop.elements.count > 0)
        (void)push_items(call, call->argv[2], &pop.elements.entries[0].value, 1, !to_end);
    cake__pop_finish(call, &pop, CAKE__AS_BARE);
}

/* ---- Items by index ---------------------------------------------------------------------------------------------- */

static bool find_span(cake__resp_call_t *call, size_t *len, cake__span_t *out)
{
    int64_t from, to;
    if (!cake__arg_integer(call, call->argv[2], &from) || !cake__arg_integer(call, call->argv[call->argc - 1], &to) ||
        !check_list(call))
        return false;
    *len = order_of(call, call->argv[1])->count;
    *out = cake__span_of(*len, from, to);
    return true;
}

/* LINDEX is a range of one item. */
static void run_lrange(cake__resp_call_t *call)
{
    cake__span_t span;
    size_t len;
    if (find_span(call, &len, &span))
        cake__reply_span(call, CAKE__KEY_LIST, call->argv[1], span,
                         CAKE__WITH_VALUES | (call->argc == 3 ? CAKE__AS_BARE : 0));
}

/* Both ends are listed first, because the store must be read before the first edit. */
static void trim_stored(cake__resp_call_t *call, cake__span_t kept, size_t len)
{
    const cake_slice_t key = call->argv[1];
    cake__listing_t listing;
    cake__listing_init(&listing, call);
    listing.omits_values = true;
    cake__listing_add_span(&listing, CAKE__KEY_LIST, key, (cake__span_t){.count = kept.first});
    cake__listing_add_span(&listing, CAKE__KEY_LIST, key,
                           (cake__span_t){.first = kept.first + kept.count, .count = len});
    for (size_t i = 0; i < listing.count; i++)
        cake__element_delete(call->txn, CAKE__KEY_LIST, key, listing.entries[i].name);
    cake__listing_free(&listing);
}

static void run_ltrim(cake__resp_call_t *call)
{
    const cake_slice_t key = call->argv[1];
    cake__span_t kept;
    size_t len;
    if (!find_span(call, &len, &kept) || !cake__txn_has_room(call->txn, len - kept.count, 0))
        return;
    if (call->db.has_dataset) {
        cake__direct_trim(call->txn, CAKE__KEY_LIST, key, kept.first + kept.count, len - kept.first - kept.count);
        cake__direct_trim(call->txn, CAKE__KEY_LIST, key, 0, kept.first);
    } else {
        trim_stored(call, kept, len);
    }
    if (len > kept.count)
        cake__notify_removed(call, CAKE__KEY_LIST, "ltrim", key);
    else if (len > 0)
        cake__notify_change(call, CAKE__KEY_LIST, "ltrim", key);
    cake__reply_status(&call->reply, "OK");
}

static void run_lset(cake__resp_call_t *call)
{
    int64_t index;
    if (!check_list(call))
        return;
    const cake__order_t *order = order_of(call, call->argv[1]);
    if ((order->count == 0 && !cake__reject(call, "ERR no such key")) ||
        !cake__arg_integer(call, call->argv[2], &index))
        return;
    const cake__span_t span = cake__span_of(order->count, index, index);
    if (span.count == 0) {
        (void)cake__reject(call, "ERR index out of range");
        return;
    }
    cake__order_walk_t walk;
    cake__element_put(call->txn, CAKE__KEY_LIST, call->argv[1], sort_key_at(order, span.first, &walk), call->argv[3],
                      0);
    cake__notify_change(call, CAKE__KEY_LIST, "lset", call->argv[1]);
    cake__reply_status(&call->reply, "OK");
}

/* ---- Items by value ---------------------------------------------------------------------------------------------- */

typedef struct {
    cake_slice_t value;
    bool from_end;
    uint64_t skipped;            /* The search skips this many matches. */
    uint64_t most, max_examined; /* The search finds and examines at most this many items, where 0 means all. */
} search_t;

static bool read_item(cake__resp_call_t *call, const cake__scored_t *entry, cake__element_t *out)
{
    if (!call->db.has_dataset)
        return cake__element_get(call->txn, CAKE__KEY_LIST, call->argv[1], entry->name, out);
    out->name = entry->name;
    out->value = entry->value;
    return cake__direct_spend(call->txn, 1);
}

/* The score of each resulting entry is its index in the list. */
static void search_items(cake__resp_call_t *call, search_t search, cake__listing_t *out)
{
    const cake__order_t *order = order_of(call, call->argv[1]);
    cake__order_walk_t walk = cake__order_from(order, 0, search.from_end);
    cake__element_t item;
    size_t read_mark = call->txn->read_count;
    cake__listing_init(out, call);
    for (size_t i = 0; i < order->count && call->txn->err == 0 && (search.max_examined == 0 || i < search.max_examined);
         i++) {
        cake__txn_release_to(call->txn, read_mark);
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
    if (!cake__arg_integer(call, call->argv[2], &count) || !check_list(call))
        return;
    search_items(call, (search_t){.value = call->argv[3], .from_end = count < 0, .most = magnitude(count)}, &found);
    cake__listing_remove(&found, call, CAKE__KEY_LIST, call->argv[1], "lrem");
    cake__reply_integer(&call->reply, (int64_t)found.count);
    cake__listing_free(&found);
}

static bool parse_search(cake__resp_call_t *call, search_t *out, bool *has_count)
{
    static const char *const names[] = {"rank", "count", "maxlen", NULL};
    static const char *const errors[] = {"ERR value is out of range", "ERR COUNT can't be negative",
                                         "ERR MAXLEN can't be negative"};
    int64_t numbers[] = {1, 1, 0};
    for (size_t i = 3; i < call->argc; i += 2) {
        int option = i + 1 < call->argc ? cake__arg_index(call->argv[i], names) : -1;
        if (option < 0)
            return cake__syntax_error(call);
        if ((option == 0 && !cake__arg_integer(call, call->argv[i + 1], &numbers[0])) ||
            !cake__arg_at_least(call, call->argv[i + 1], option == 0 ? -INT64_MAX : 0, errors[option],
                                &numbers[option]))
            return false;
        *has_count |= option == 1;
    }
    *out = (search_t){call->argv[2], numbers[0] < 0, magnitude(numbers[0]) - 1, (uint64_t)numbers[1],
                      (uint64_t)numbers[2]};
    return numbers[0] != 0 ||
           cake__reject(call, "ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... "
                              "or use negative to start from the end of the list");
}

static void run_lpos(cake__resp_call_t *call)
{
    cake__listing_t found;
    search_t search = {0};
    bool has_count = false;
    if (!parse_search(call, &search, &has_count) || !check_list(call))
        return;
    search_items(call, search, &found);
    if (has_count)
        cake__reply_array(&call->reply, found.count);
    else if (found.count == 0)
        cake__reply_null(&call->reply);
    for (size_t i = 0; i < found.count; i++)
        cake__reply_integer(&call->reply, (int64_t)found.entries[i].score);
    cake__listing_free(&found);
}

/* Appends bytes that sort between two sort keys, whatever bytes follow them. */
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

/* Appends a sort key between two others in a consistent database. If only one neighbor has a digit at some position,
 * the new digit stays close to it, so two billion insertions before or after the same item need no further digit. The
 * last digit is never 0, which leaves space before every sort key. */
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

/* Inserts the element of LINSERT so that it gets this index. */
static void insert(cake__resp_call_t *call, const cake__order_t *order, size_t index)
{
    uint8_t tag[sizeof(uint64_t)];
    cake__buf_t sort_key;
    if (index == 0 || index >= order->count) {
        (void)cake__list_add(call, call->argv[1], &call->argv[4], 1, index == 0);
        return;
    }
    cake__order_walk_t walks[2];
    const cake_slice_t low = sort_key_at(order, index - 1, &walks[0]), high = sort_key_at(order, index, &walks[1]);
    cake__buf_init(&sort_key, call->txn->alloc);
    if (call->db.has_dataset) {
        put_digits_between(low, high, &sort_key);
    } else {
        put_between(low, high, &sort_key);
        cake__store_be(tag, random_tag(call), sizeof tag);
        cake__put_bytes(&sort_key, tag, sizeof tag);
    }
    cake__txn_fail(call->txn, sort_key.err);
    cake__element_put(call->txn, CAKE__KEY_LIST, call->argv[1], cake__buf_slice(&sort_key), call->argv[4], 0);
    cake__buf_free(&sort_key);
}

static void run_linsert(cake__resp_call_t *call)
{
    static const char *const sides[] = {"before", "after", NULL};
    int side = cake__arg_index(call->argv[2], sides);
    cake__listing_t found;
    if ((side < 0 && !cake__syntax_error(call)) || !check_list(call))
        return;
    search_items(call, (search_t){.value = call->argv[3], .most = 1}, &found);
    const cake__order_t *order = order_of(call, call->argv[1]);
    int64_t len = (int64_t)order->count;
    if (found.count > 0) {
        insert(call, order, (size_t)found.entries[0].score + (size_t)side);
        cake__notify_change(call, CAKE__KEY_LIST, "linsert", call->argv[1]);
    }
    cake__reply_integer(&call->reply, found.count > 0 ? len + 1 : len == 0 ? 0 : -1);
    cake__listing_free(&found);
}

/* ---- Rows -------------------------------------------------------------------------------------------------------- */

/* clang-format off */
const cake__command_t cake__list_commands[] = {
    {"blmove", run_lmove, 6, CMD_WRITE | CMD_BLOCKING | CMD_ATOMIC, GROUP_LIST,
     {KEY(1, KEY_RW | KEY_ACCESS | KEY_DELETE), KEY(2, KEY_RW | KEY_INSERT)},
     "source destination (LEFT|RIGHT) (LEFT|RIGHT) timeout", "Works like LMOVE, but waits for an element.",
     .describe_wait = cake__pop_describe_wait,
     .narrow_excerpt = cake__pop_narrow_excerpt},
    {"blmpop", cake__run_mpop, -5, CMD_WRITE | CMD_ALLOW_OOM | CMD_BLOCKING | CMD_ATOMIC, GROUP_LIST,
     {KEY_COUNT(2, KEY_RW | KEY_ACCESS | KEY_DELETE)},
     "timeout numkeys key... (LEFT|RIGHT) [COUNT count]", "Works like LMPOP, but waits for an element.",
     .describe_wait = cake__pop_describe_wait,
     .narrow_excerpt = cake__pop_narrow_excerpt},
    {"blpop", cake__run_blocking_pop, -3, CMD_WRITE | CMD_ALLOW_OOM | CMD_BLOCKING | CMD_ATOMIC, GROUP_LIST,
     {KEY_RANGE(1, -2, 1, KEY_RW | KEY_ACCESS | KEY_DELETE)},
     "key... timeout", "Waits for an element, and pops it from the head.", .variant = CAKE__POP_FIRST,
     .describe_wait = cake__pop_describe_wait,
     .narrow_excerpt = cake__pop_narrow_excerpt},
    {"brpop", cake__run_blocking_pop, -3, CMD_WRITE | CMD_ALLOW_OOM | CMD_BLOCKING | CMD_ATOMIC, GROUP_LIST,
     {KEY_RANGE(1, -2, 1, KEY_RW | KEY_ACCESS | KEY_DELETE)},
     "key... timeout", "Waits for an element, and pops it from the tail.", .variant = CAKE__POP_LAST,
     .describe_wait = cake__pop_describe_wait,
     .narrow_excerpt = cake__pop_narrow_excerpt},
    {"brpoplpush", run_lmove, 4, CMD_WRITE | CMD_BLOCKING | CMD_ATOMIC, GROUP_LIST,
     {KEY(1, KEY_RW | KEY_ACCESS | KEY_DELETE), KEY(2, KEY_RW | KEY_INSERT)},
     "source destination timeout", "Works like RPOPLPUSH, but waits for an element.", .variant = CAKE__POP_LAST,
     .describe_wait = cake__pop_describe_wait,
     .narrow_excerpt = cake__pop_narrow_excerpt},
    {"lindex", run_lrange, 3, CMD_READONLY, GROUP_LIST, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key index", "Reads the element at an index."},
    {"linsert", run_linsert, 5, CMD_WRITE, GROUP_LIST, {KEY(1, KEY_RW | KEY_INSERT)},
     "key (BEFORE|AFTER) pivot element", "Inserts an element next to another."},
    {"llen", cake__run_count, 2, CMD_READONLY | CMD_FAST, GROUP_LIST, {KEY(1, KEY_RO)}, "key", "Counts the elements."},
    {"lmove", run_lmove, 5, CMD_WRITE | CMD_ATOMIC, GROUP_LIST,
     {KEY(1, KEY_RW | KEY_ACCESS | KEY_DELETE), KEY(2, KEY_RW | KEY_INSERT)},
     "source destination (LEFT|RIGHT) (LEFT|RIGHT)", "Moves an element from one list to another."},
    {"lmpop", cake__run_mpop, -4, CMD_WRITE | CMD_ALLOW_OOM | CMD_ATOMIC, GROUP_LIST,
     {KEY_COUNT(1, KEY_RW | KEY_ACCESS | KEY_DELETE)},
     "numkeys key... (LEFT|RIGHT) [COUNT count]", "Pops elements from the first list that has some.",
     .narrow_excerpt = cake__pop_narrow_excerpt},
    {"lpop", run_lpop, -2, CMD_WRITE | CMD_ALLOW_OOM | CMD_FAST | CMD_ATOMIC, GROUP_LIST,
     {KEY(1, KEY_RW | KEY_ACCESS | KEY_DELETE)},
     "key [count]", "Pops elements from the head.", .variant = CAKE__POP_FIRST},
    {"lpos", run_lpos, -3, CMD_READONLY, GROUP_LIST, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key element [RANK rank] [COUNT count] [MAXLEN length]", "Finds the indexes of an element."},
    {"lpush", run_push, -3, CMD_WRITE | CMD_FAST | CMD_BLIND, GROUP_LIST, {KEY(1, KEY_RW | KEY_INSERT)},
     "key element...", "Adds elements at the head.", .variant = AT_HEAD},
    {"lpushx", run_push, -3, CMD_WRITE | CMD_FAST, GROUP_LIST, {KEY(1, KEY_RW | KEY_INSERT)},
     "key element...", "Adds elements at the head if the list exists.", .variant = AT_HEAD | IF_EXISTS},
    {"lrange", run_lrange, 4, CMD_READONLY, GROUP_LIST, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key start end", "Reads the elements between two indexes."},
    {"lrem", run_lrem, 4, CMD_WRITE | CMD_ALLOW_OOM, GROUP_LIST, {KEY(1, KEY_RW | KEY_DELETE)},
     "key count element", "Deletes occurrences of an element."},
    {"lset", run_lset, 4, CMD_WRITE, GROUP_LIST, {KEY(1, KEY_RW | KEY_UPDATE)},
     "key index element", "Replaces the element at an index."},
    {"ltrim", run_ltrim, 4, CMD_WRITE | CMD_ALLOW_OOM, GROUP_LIST, {KEY(1, KEY_RW | KEY_DELETE)},
     "key start end", "Keeps only the elements between two indexes."},
    {"rpop", run_lpop, -2, CMD_WRITE | CMD_ALLOW_OOM | CMD_FAST | CMD_ATOMIC, GROUP_LIST,
     {KEY(1, KEY_RW | KEY_ACCESS | KEY_DELETE)},
     "key [count]", "Pops elements from the tail.", .variant = CAKE__POP_LAST},
    {"rpoplpush", run_lmove, 3, CMD_WRITE | CMD_ATOMIC, GROUP_LIST,
     {KEY(1, KEY_RW | KEY_ACCESS | KEY_DELETE), KEY(2, KEY_RW | KEY_INSERT)},
     "source destination", "Moves the tail of one list to the head of another.", .variant = CAKE__POP_LAST},
    {"rpush", run_push, -3, CMD_WRITE | CMD_FAST | CMD_BLIND, GROUP_LIST, {KEY(1, KEY_RW | KEY_INSERT)},
     "key element...", "Adds elements at the tail."},
    {"rpushx", run_push, -3, CMD_WRITE | CMD_FAST, GROUP_LIST, {KEY(1, KEY_RW | KEY_INSERT)},
     "key element...", "Adds elements at the tail if the list exists.", .variant = IF_EXISTS},
    {NULL},
};
/* clang-format on */
