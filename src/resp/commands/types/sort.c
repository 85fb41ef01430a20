/* sort.c has SORT, which orders the elements of a key by their own values, or by the values of the keys that a pattern
 * derives from them. The command may therefore read any key. */
#include "base/sort.h"
#include "resp/commands/args.h"
#include "resp/commands/types/list.h"
#include "resp/commands/listing.h"
#include "resp/commands/registry.h"

#define LOOKUPS_MAX (1u << 22) /* The client chooses the number of GET patterns, so their lookups need a limit. */

typedef struct {
    const cake_slice_t *by, *target; /* An absent option is NULL. */
    bool is_descending, is_text;
    int64_t skipped, limit; /* A negative limit means that there is none. */
    size_t gets;
} options_t;

/* Returns how many arguments the option at position `i` has, including its name, or 0 if it is invalid. */
static size_t option_length(const cake_slice_t *argv, size_t argc, size_t i)
{
    static const char *const names[] = {"asc", "desc", "alpha", "by", "get", "store", "limit", NULL};
    static const size_t counts[] = {0, 1, 1, 1, 2, 2, 2, 3};
    size_t count = counts[1 + cake__arg_index(argv[i], names)];
    return i + count <= argc ? count : 0;
}

static bool parse_options(cake__resp_call_t *call, options_t *out)
{
    *out = (options_t){.limit = -1};
    for (size_t i = 2; i < call->argc; i += option_length(call->argv, call->argc, i)) {
        const cake_slice_t *args = call->argv + i;
        if (option_length(call->argv, call->argc, i) == 0 ||
            (cake__arg_is(*args, "store") && cake__has_flag(call, CMD_READONLY)))
            return cake__syntax_error(call);
        if (cake__arg_is(*args, "limit") &&
            (!cake__arg_integer(call, args[1], &out->skipped) || !cake__arg_integer(call, args[2], &out->limit)))
            return false;
        out->is_descending = cake__arg_is(*args, "desc") || (out->is_descending && !cake__arg_is(*args, "asc"));
        out->is_text |= cake__arg_is(*args, "alpha");
        out->by = cake__arg_is(*args, "by") ? args + 1 : out->by;
        out->target = cake__arg_is(*args, "store") ? args + 1 : out->target;
        out->gets += cake__arg_is(*args, "get");
    }
    return true;
}

/* The last STORE option counts. */
static size_t find_store_key(const cake__command_t *command, const cake_slice_t *argv, size_t argc, size_t after)
{
    size_t target = 0;
    for (size_t i = 2; i < argc && option_length(argv, argc, i) > 0; i += option_length(argv, argc, i))
        target = cake__arg_is(argv[i], "store") ? i + 1 : target;
    return target > after ? target : 0;
}

static const char *star_of(cake_slice_t pattern)
{
    return pattern.len == 0 ? NULL : memchr(pattern.data, '*', pattern.len);
}

/* Adds an entry with this name, and with the value that the pattern yields. "#" yields the name itself, "a*b" the
 * string whose key has the name in place of the star, and "a*b->c" a field of that key. The score of the entry is 1 if
 * the value exists. */
static void look_up(cake__listing_t *to, cake_slice_t pattern, cake_slice_t name)
{
    const char *text = pattern.data, *star = star_of(pattern);
    cake__entry_t entry = {.name = name, .value = name, .score = 1};
    cake__string_t string;
    cake__element_t field;
    cake__buf_t key;
    size_t read_mark = to->txn->read_count;
    cake__buf_init(&key, to->txn->alloc);
    if (star != NULL) {
        const char *end = text + pattern.len, *arrow = memmem(star, (size_t)(end - star) - 1, "->", 2);
        cake__put_bytes(&key, text, (size_t)(star - text));
        cake__put_bytes(&key, name.data, name.len);
        cake__put_bytes(&key, star + 1, (size_t)((arrow != NULL ? arrow : end) - star - 1));
        cake__txn_fail(to->txn, key.err);
        cake__string_get(to->txn, cake__buf_slice(&key), &string);
        if (arrow == NULL)
            entry = (cake__entry_t){.name = name, .value = string.text, .score = string.exists};
        else if (!string.exists && cake__element_get(to->txn, CAKE__KEY_HASH, cake__buf_slice(&key),
                                                     cake__slice(arrow + 2, (size_t)(end - arrow - 2)), &field))
            entry.value = field.value;
        else
            entry = (cake__entry_t){.name = name};
    } else if (!cake__arg_is(pattern, "#")) {
        entry = (cake__entry_t){.name = name};
    }
    (void)cake__listing_add(to, &entry);
    cake__txn_release_to(to->txn, read_mark);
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
static bool keeps_order(const options_t *options)
{
    return options->by != NULL && star_of(*options->by) == NULL;
}

/* Returns the positions that LIMIT and DESC select among `count` elements. */
static cake__span_t selected_span(const options_t *options, size_t count)
{
    const size_t first = (size_t)cake__min_u64(options->skipped < 0 ? 0 : (uint64_t)options->skipped, count);
    return (cake__span_t){first, (size_t)cake__min_u64((uint64_t)options->limit, count - first),
                          options->is_descending};
}

/* Fails the transaction if the result for so many elements needs too many lookups or writes. */
static void check_result_size(cake__resp_call_t *call, const options_t *options, size_t count)
{
    if (!call->db.has_dataset && count * (options->gets == 0 ? 0 : call->argc / 2) > LOOKUPS_MAX)
        cake__txn_refuse(call->txn, "SORT with GET would look up too many values: the limit is about 4 million");
    if (options->target != NULL)
        (void)cake__txn_has_room(call->txn, count * (options->gets == 0 ? 1 : options->gets), 0);
}

/* The names of the entries are the items or members. If the order is kept, only the selected elements are read. */
static void read_elements(cake__resp_call_t *call, const options_t *options, cake__key_kind_t kind,
                          cake__listing_t *out)
{
    const cake__order_t *order = cake__elements_order(call->txn, kind, call->argv[1]);
    const cake__span_t selected = selected_span(options, order->count);
    const cake__span_t span = keeps_order(options) ? selected : (cake__span_t){.count = order->count};
    const cake_slice_t pattern = options->by != NULL ? *options->by : cake__slice_str("#");
    cake__order_walk_t walk = cake__order_from(order, span.first, span.is_descending);
    check_result_size(call, options, selected.count);
    for (size_t i = 0, read_mark = call->txn->read_count; i < span.count && call->txn->err == 0; i++) {
        const cake_slice_t name = cake__order_next(&walk)->name;
        cake__element_t item;
        if (kind != CAKE__KEY_LIST)
            look_up(out, pattern, name);
        else if (cake__element_get(call->txn, kind, call->argv[1], name, &item))
            look_up(out, pattern, item.value);
        cake__txn_release_to(call->txn, read_mark);
    }
}

static bool read_sorted(cake__resp_call_t *call, const options_t *options, cake__key_kind_t kind, cake__listing_t *out)
{
    read_elements(call, options, kind, out);
    if (call->txn->err != 0 || out->count == 0 || keeps_order(options))
        return call->txn->err == 0;
    for (cake__entry_t *entry = out->entries; entry < out->entries + out->count && !options->is_text; entry++) {
        entry->score = 0;
        if (entry->value.len > 0 && !cake__parse_double(entry->value, &entry->score))
            return cake__reject(call, "ERR One or more scores can't be converted into double");
        entry->value.len = 0;
    }
    cake__sort(out->entries, out->count, sizeof *out->entries, by_text);
    return true;
}

static void read_result(cake__resp_call_t *call, const options_t *options, const cake__listing_t *sorted,
                        cake__listing_t *out)
{
    const cake__span_t span =
        keeps_order(options) ? (cake__span_t){.count = sorted->count} : selected_span(options, sorted->count);
    for (size_t at = span.first; at < span.first + span.count && call->txn->err == 0; at++) {
        const cake_slice_t name = sorted->entries[span.is_descending ? sorted->count - 1 - at : at].name;
        if (options->gets == 0)
            look_up(out, cake__slice_str("#"), name);
        for (size_t i = 2; i < call->argc && options->gets > 0; i += option_length(call->argv, call->argc, i)) {
            if (cake__arg_is(call->argv[i], "get"))
                look_up(out, call->argv[i + 1], name);
        }
    }
}

static void deliver_result(cake__resp_call_t *call, const options_t *options, const cake__listing_t *result)
{
    if (options->target == NULL) {
        cake__reply_array(&call->reply, result->count);
        for (size_t i = 0; i < result->count; i++)
            cake__reply_value(call, result->entries[i].score != 0 ? &result->entries[i].value : NULL);
        return;
    }
    cake__reply_integer(&call->reply, (int64_t)result->count);
    if (result->count == 0) {
        (void)cake__delete(call, *options->target);
        return;
    }
    cake__notify_new(call, *options->target);
    (void)cake__key_delete(call->txn, *options->target);
    for (size_t i = 0; i < result->count; i++)
        (void)cake__list_add(call, *options->target, &result->entries[i].value, 1, false);
    cake__notify_change(call, CAKE__KEY_LIST, "sortstore", *options->target);
}

static void run_sort(cake__resp_call_t *call)
{
    cake__key_kind_t kind = cake__key_kind(call->txn, call->argv[1]);
    cake__listing_t sorted, result;
    options_t options;
    if (!parse_options(call, &options) || (!cake__data_types[kind].is_sortable && !cake__wrong_type(call)))
        return;
    /* Redis sorts a set by name for STORE and for scripts. Only a flat set is in another order. */
    if (kind == CAKE__KEY_SET && keeps_order(&options) &&
        cake__elements_order(call->txn, kind, call->argv[1])->flat != NULL) {
        options.by = NULL;
        options.is_text = true;
    }
    cake__listing_init(&sorted, call);
    cake__listing_init(&result, call);
    if (read_sorted(call, &options, kind == CAKE__KEY_NONE ? CAKE__KEY_LIST : kind, &sorted)) {
        read_result(call, &options, &sorted, &result);
        deliver_result(call, &options, &result);
    }
    cake__listing_free(&result);
    cake__listing_free(&sorted);
}

/* ---- Rows -------------------------------------------------------------------------------------------------------- */

/* clang-format off */
const cake__command_t cake__sort_commands[] = {
    {"sort", run_sort, -2, CMD_WRITE | CMD_ANY_KEY | CMD_VALIDATED, GROUP_GENERIC,
     {KEY(1, KEY_RO | KEY_ACCESS), KEY_AFTER("STORE", 2, KEY_OW | KEY_UPDATE)},
     "key [BY pattern] [LIMIT offset count] [GET pattern]... [ASC|DESC] [ALPHA] [STORE destination]",
     "Sorts the elements of a collection.", .categories = ACL_LIST | ACL_SET | ACL_SORTED_SET | ACL_DANGEROUS,
     .find_key = find_store_key},
    {"sort_ro", run_sort, -2, CMD_READONLY | CMD_ANY_KEY | CMD_VALIDATED, GROUP_GENERIC, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key [BY pattern] [LIMIT offset count] [GET pattern]... [ASC|DESC] [ALPHA]", "Works like SORT without STORE.",
     .categories = ACL_LIST | ACL_SET | ACL_SORTED_SET | ACL_DANGEROUS},
    {NULL},
};
/* clang-format on */
