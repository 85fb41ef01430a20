/* hash.c has the commands on hashes. */
#include <stdio.h>

#include "resp/commands/args.h"
#include "resp/commands/types/collections.h"
#include "types/engine/direct.h"

enum { REPLY_OK = 1 }; /* HMSET has this variant. */

/* ---- Single fields ----------------------------------------------------------------------------------------------- */

static bool check_hash(cake__resp_call_t *call)
{
    return cake__check_type(call, call->argv[1], CAKE__KEY_HASH);
}

static bool get_field(cake__resp_call_t *call, cake__element_t *out)
{
    return cake__element_get(call->txn, CAKE__KEY_HASH, call->argv[1], call->argv[2], out);
}

static int64_t set_fields(cake__resp_call_t *call)
{
    cake__parts_t hash;
    int64_t added = 0;
    cake__notify_new(call, call->argv[1]);
    if (!cake__elements_open(call->txn, CAKE__KEY_HASH, call->argv[1], &hash))
        return 0;
    for (size_t i = 2; i < call->argc; i += 2)
        added += cake__elements_add(&hash, call->argv[i], call->argv[i + 1]);
    cake__notify_change(call, CAKE__KEY_HASH, "hset", call->argv[1]);
    return added;
}

static void run_hset(cake__resp_call_t *call)
{
    if ((call->argc % 2 != 0 && !cake__wrong_arity(call)) || !check_hash(call))
        return;
    int64_t added = set_fields(call);
    if (call->command->variant == REPLY_OK)
        cake__reply_status(&call->reply, "OK");
    else
        cake__reply_integer(&call->reply, added);
}

static void run_hsetnx(cake__resp_call_t *call)
{
    if (check_hash(call))
        cake__reply_integer(&call->reply, get_field(call, &(cake__element_t){0}) ? 0 : set_fields(call));
}

static void run_hexists(cake__resp_call_t *call)
{
    if (check_hash(call))
        cake__reply_integer(&call->reply, get_field(call, &(cake__element_t){0}));
}

static void run_hstrlen(cake__resp_call_t *call)
{
    cake__element_t element;
    if (check_hash(call))
        cake__reply_integer(&call->reply, get_field(call, &element) ? (int64_t)element.value.len : 0);
}

/* In a consistent database, an increment keeps the TTL of the field. */
static void put_sum(cake__resp_call_t *call, cake_slice_t text)
{
    cake__element_t field;
    const uint64_t expires_ms = call->db.has_dataset && get_field(call, &field) ? field.expires_ms : 0;
    cake__element_put(call->txn, CAKE__KEY_HASH, call->argv[1], call->argv[2], text, expires_ms);
}

/* Increments a field whose name is too long for counter shares. One of two concurrent increments would be lost. */
static cake__added_t add_in_place(cake__resp_call_t *call, int64_t by, int64_t *sum)
{
    cake__element_t element;
    char text[CAKE__NUMBER_TEXT];
    *sum = 0;
    if (get_field(call, &element) && !cake__resp_integer(element.value, sum))
        return CAKE__ADDED_TO_NO_NUMBER;
    if (__builtin_add_overflow(*sum, by, sum))
        return CAKE__ADDED_TOO_MUCH;
    (void)snprintf(text, sizeof text, "%lld", (long long)*sum);
    put_sum(call, cake__slice_str(text));
    return CAKE__ADDED;
}

static void run_hincrby(cake__resp_call_t *call)
{
    const cake_slice_t key = call->argv[1], field = call->argv[2];
    bool adds_up = !call->db.has_dataset && cake__element_may_add(key, field);
    int64_t by, sum;
    if (!cake__arg_integer(call, call->argv[3], &by) || (!adds_up && !cake__require_atomic(call)) || !check_hash(call))
        return;
    cake__notify_new(call, key);
    cake__added_t added =
        adds_up ? cake__element_add(call->txn, CAKE__KEY_HASH, key, field, by, &sum) : add_in_place(call, by, &sum);
    if (added != CAKE__ADDED) {
        (void)cake__reject(call, added == CAKE__ADDED_TOO_MUCH ? "ERR increment or decrement would overflow"
                                                               : "ERR hash value is not an integer");
        return;
    }
    cake__notify_change(call, CAKE__KEY_HASH, "hincrby", key);
    cake__reply_integer(&call->reply, sum);
}

/* Counter shares hold only integers, so one of two concurrent increments would be lost. */
static void run_hincrbyfloat(cake__resp_call_t *call)
{
    cake__element_t element;
    char buffer[CAKE__FLOAT_TEXT];
    double by;
    if (cake__parse_double(call->argv[3], &by) && by - by != 0) {
        (void)cake__reject(call, "ERR value is NaN or Infinity");
        return;
    }
    if (!check_hash(call))
        return;
    cake_slice_t text = get_field(call, &element) ? element.value : cake__slice_str("0");
    if (!cake__arg_add_float(call, call->argv[3], "ERR hash value is not a float", buffer, &text))
        return;
    cake__notify_new(call, call->argv[1]);
    put_sum(call, text);
    cake__notify_change(call, CAKE__KEY_HASH, "hincrbyfloat", call->argv[1]);
    cake__reply_bulk(&call->reply, text);
}

/* ---- All fields -------------------------------------------------------------------------------------------------- */

static void run_hgetall(cake__resp_call_t *call)
{
    cake__reply_all(call, CAKE__KEY_HASH, NULL, CAKE__WITH_NAMES | CAKE__WITH_VALUES | CAKE__AS_MAP);
}

static void run_hkeys(cake__resp_call_t *call)
{
    cake__reply_all(call, CAKE__KEY_HASH, NULL, CAKE__WITH_NAMES);
}

static void run_hvals(cake__resp_call_t *call)
{
    cake__reply_all(call, CAKE__KEY_HASH, NULL, CAKE__WITH_VALUES);
}

static void run_hscan(cake__resp_call_t *call)
{
    cake__reply_page(call, CAKE__KEY_HASH, CAKE__WITH_VALUES);
}

static void run_hrandfield(cake__resp_call_t *call)
{
    cake__reply_random(call, "withvalues", CAKE__WITH_VALUES);
}

/* ---- Fields with TTLs -------------------------------------------------------------------------------------------- */

/* Only a dataset has these commands, and all of them end with "FIELDS count field...". The dataset removes an expired
 * field when a command looks up its key (types/engine/direct.h). */

/* The TTL commands reply with one of these numbers for each field. */
enum { NO_FIELD = -2, NO_TTL = -1, NOT_CHANGED = 0, CHANGED = 1, DELETED = 2 };

/* The options of HGETEX and HSETEX start with the values of cake__time_unit_t. */
enum { NO_OPTION = -1, OPTION_PERSIST = CAKE__PXAT + 1, OPTION_KEEPTTL, OPTION_FNX, OPTION_FXX };

typedef struct {
    int ttl_option;
    int condition;
    uint64_t expires_ms; /* The time is 0 unless ttl_option is a unit of time. */
    size_t first_field;
} field_options_t;

static bool get_field_at(cake__resp_call_t *call, size_t arg, cake__element_t *out)
{
    return cake__element_get(call->txn, CAKE__KEY_HASH, call->argv[1], call->argv[arg], out);
}

static bool check_hash_with_ttls(cake__resp_call_t *call)
{
    return cake__require_dataset(call) && check_hash(call);
}

/* Checks that the argument at this position is FIELDS, and that the announced number of fields follows. */
static bool check_fields(cake__resp_call_t *call, size_t at, size_t args_per_field)
{
    int64_t count;
    if (at + 1 >= call->argc || !cake__arg_is(call->argv[at], "fields"))
        return cake__reject(call, "ERR Mandatory argument FIELDS is missing or not at the right position");
    if (!cake__arg_at_least(call, call->argv[at + 1], 1, "ERR Parameter `numFields` should be greater than 0", &count))
        return false;
    return (uint64_t)count * args_per_field == call->argc - at - 2 ||
           cake__reject(call, "ERR The `numfields` parameter must match the number of arguments");
}

/* The result is at least 1, because 0 would mean that the field has no TTL. */
static bool parse_expiry(cake__resp_call_t *call, cake_slice_t arg, cake__time_unit_t unit, uint64_t *expires_ms)
{
    const uint64_t scale = unit == CAKE__EX || unit == CAKE__EXAT ? 1000 : 1;
    const uint64_t base_ms = unit == CAKE__EX || unit == CAKE__PX ? call->txn->now_ms : 0;
    int64_t number;
    if (!cake__arg_integer(call, arg, &number))
        return false;
    if (number < 0)
        return cake__reject(call, "ERR invalid expire time, must be >= 0");
    *expires_ms = cake__max_u64(base_ms + (uint64_t)number * scale, 1);
    if ((uint64_t)number <= (CAKE__FIELD_EXPIRY_MAX - base_ms) / scale)
        return true;
    cake__reply_error(&call->reply, "ERR invalid expire time in '%s' command", call->command->name);
    return false;
}

static bool has_passed(const cake__resp_call_t *call, uint64_t expires_ms)
{
    return expires_ms != 0 && expires_ms <= call->txn->now_ms;
}

/* Writes a field with this expiry time, or deletes the field if the time has passed. */
static void write_field(cake__resp_call_t *call, cake_slice_t name, cake_slice_t value, uint64_t expires_ms)
{
    if (has_passed(call, expires_ms))
        cake__element_delete(call->txn, CAKE__KEY_HASH, call->argv[1], name);
    else
        cake__element_put(call->txn, CAKE__KEY_HASH, call->argv[1], name, value, expires_ms);
}

static void notify_expiry(cake__resp_call_t *call, uint64_t expires_ms)
{
    if (has_passed(call, expires_ms))
        cake__notify_removed(call, CAKE__KEY_HASH, "hdel", call->argv[1]);
    else
        cake__notify_change(call, CAKE__KEY_HASH, expires_ms == 0 ? "hpersist" : "hexpire", call->argv[1]);
}

/* The condition is the position of NX, XX, GT or LT in that list, or -1. A field without a TTL expires last. */
static bool meets_condition(int condition, uint64_t old_ms, uint64_t new_ms)
{
    const bool results[] = {true, old_ms == 0, old_ms != 0, old_ms != 0 && new_ms > old_ms,
                            old_ms == 0 || new_ms < old_ms};
    return results[condition + 1];
}

static void run_hexpire(cake__resp_call_t *call)
{
    static const char *const conditions[] = {"nx", "xx", "gt", "lt", NULL};
    const cake__time_unit_t unit = (cake__time_unit_t)call->command->variant;
    const int condition = cake__arg_index(call->argv[3], conditions);
    const size_t first = condition < 0 ? 5 : 6;
    uint64_t expires_ms = 0;
    bool has_changed = false;
    if (!check_hash_with_ttls(call) || !parse_expiry(call, call->argv[2], unit, &expires_ms) ||
        !check_fields(call, first - 2, 1))
        return;
    cake__reply_array(&call->reply, call->argc - first);
    for (size_t i = first; i < call->argc; i++) {
        cake__element_t field;
        if (!get_field_at(call, i, &field)) {
            cake__reply_integer(&call->reply, NO_FIELD);
        } else if (!meets_condition(condition, field.expires_ms, expires_ms)) {
            cake__reply_integer(&call->reply, NOT_CHANGED);
        } else {
            write_field(call, field.name, field.value, expires_ms);
            cake__reply_integer(&call->reply, has_passed(call, expires_ms) ? DELETED : CHANGED);
            has_changed = true;
        }
    }
    if (has_changed)
        notify_expiry(call, expires_ms);
}

static void run_httl(cake__resp_call_t *call)
{
    const cake__time_unit_t unit = (cake__time_unit_t)call->command->variant;
    const uint64_t scale = unit == CAKE__EX || unit == CAKE__EXAT ? 1000 : 1;
    const uint64_t base_ms = unit == CAKE__EX || unit == CAKE__PX ? call->txn->now_ms : 0;
    if (!check_hash_with_ttls(call) || !check_fields(call, 2, 1))
        return;
    cake__reply_array(&call->reply, call->argc - 4);
    for (size_t i = 4; i < call->argc; i++) {
        cake__element_t field;
        cake__reply_integer(&call->reply, !get_field_at(call, i, &field) ? NO_FIELD
                                          : field.expires_ms == 0
                                              ? NO_TTL
                                              : (int64_t)((field.expires_ms - base_ms + scale - 1) / scale));
    }
}

static void run_hpersist(cake__resp_call_t *call)
{
    bool has_changed = false;
    if (!check_hash_with_ttls(call) || !check_fields(call, 2, 1))
        return;
    cake__reply_array(&call->reply, call->argc - 4);
    for (size_t i = 4; i < call->argc; i++) {
        cake__element_t field;
        const int result = !get_field_at(call, i, &field) ? NO_FIELD : field.expires_ms == 0 ? NO_TTL : CHANGED;
        if (result == CHANGED)
            write_field(call, field.name, field.value, 0);
        has_changed |= result == CHANGED;
        cake__reply_integer(&call->reply, result);
    }
    if (has_changed)
        notify_expiry(call, 0);
}

/* ---- Values together with TTLs ----------------------------------------------------------------------------------- */

static bool parse_options(cake__resp_call_t *call, bool is_set, field_options_t *out)
{
    static const char *const names[] = {"ex", "px", "exat", "pxat", "persist", "keepttl", "fnx", "fxx", NULL};
    size_t at = 2;
    *out = (field_options_t){NO_OPTION, NO_OPTION};
    for (int option; at + 1 < call->argc && (option = cake__arg_index(call->argv[at], names)) >= 0; at++) {
        int *slot = option >= OPTION_FNX ? &out->condition : &out->ttl_option;
        if (*slot != NO_OPTION || (is_set ? option == OPTION_PERSIST : option > OPTION_PERSIST))
            return cake__syntax_error(call);
        *slot = option;
        if (option <= CAKE__PXAT && !parse_expiry(call, call->argv[++at], (cake__time_unit_t)option, &out->expires_ms))
            return false;
    }
    out->first_field = at + 2;
    return check_fields(call, at, is_set ? 2 : 1);
}

/* Replies with the values of the fields, and then gives them the expiry time of the options, if there is one. */
static void get_and_expire(cake__resp_call_t *call, const field_options_t *options)
{
    bool has_changed = false;
    cake__reply_array(&call->reply, call->argc - options->first_field);
    for (size_t i = options->first_field; i < call->argc; i++) {
        cake__element_t field;
        const bool exists = get_field_at(call, i, &field);
        cake__reply_value(call, exists ? &field.value : NULL);
        if (exists && options->ttl_option != NO_OPTION && field.expires_ms != options->expires_ms) {
            write_field(call, field.name, field.value, options->expires_ms);
            has_changed = true;
        }
    }
    if (has_changed)
        notify_expiry(call, options->expires_ms);
}

static void run_hgetex(cake__resp_call_t *call)
{
    field_options_t options;
    if (check_hash_with_ttls(call) && parse_options(call, false, &options))
        get_and_expire(call, &options);
}

static void run_hgetdel(cake__resp_call_t *call)
{
    if (check_hash_with_ttls(call) && check_fields(call, 2, 1))
        get_and_expire(call, &(field_options_t){CAKE__PXAT, .expires_ms = 1, .first_field = 4});
}

static void run_hsetex(cake__resp_call_t *call)
{
    field_options_t options;
    cake__element_t field;
    if (!check_hash_with_ttls(call) || !parse_options(call, true, &options))
        return;
    for (size_t i = options.first_field; options.condition != NO_OPTION && i < call->argc; i += 2) {
        if (get_field_at(call, i, &field) != (options.condition == OPTION_FXX)) {
            cake__reply_integer(&call->reply, 0);
            return;
        }
    }
    cake__notify_new(call, call->argv[1]);
    for (size_t i = options.first_field; i < call->argc; i += 2) {
        const bool keeps_ttl = options.ttl_option == OPTION_KEEPTTL && get_field_at(call, i, &field);
        write_field(call, call->argv[i], call->argv[i + 1], keeps_ttl ? field.expires_ms : options.expires_ms);
    }
    cake__notify_change(call, CAKE__KEY_HASH, "hset", call->argv[1]);
    if (options.expires_ms != 0)
        notify_expiry(call, options.expires_ms);
    cake__reply_integer(&call->reply, 1);
}

/* ---- Rows -------------------------------------------------------------------------------------------------------- */

#define FIELD_LIST "FIELDS numfields field..."

/* clang-format off */
const cake__command_t cake__hash_commands[] = {
    {"hdel", cake__run_remove_elements, -3, CMD_WRITE | CMD_ALLOW_OOM | CMD_FAST | CMD_BLIND, GROUP_HASH,
     {KEY(1, KEY_RW | KEY_DELETE)}, "key field...", "Deletes fields."},
    {"hexists", run_hexists, 3, CMD_READONLY | CMD_FAST, GROUP_HASH, {KEY(1, KEY_RO)},
     "key field", "Checks whether a field exists."},
    {"hexpire", run_hexpire, -6, CMD_WRITE | CMD_ALLOW_OOM | CMD_FAST | CMD_DATASET, GROUP_HASH,
     {KEY(1, KEY_RW | KEY_UPDATE)},
     "key seconds [NX|XX|GT|LT] " FIELD_LIST, "Sets the TTL of fields in seconds.", .variant = CAKE__EX},
    {"hexpireat", run_hexpire, -6, CMD_WRITE | CMD_ALLOW_OOM | CMD_FAST | CMD_DATASET, GROUP_HASH,
     {KEY(1, KEY_RW | KEY_UPDATE)},
     "key unix-seconds [NX|XX|GT|LT] " FIELD_LIST, "Sets the expiry time of fields in seconds.", .variant = CAKE__EXAT},
    {"hexpiretime", run_httl, -5, CMD_READONLY | CMD_FAST | CMD_DATASET, GROUP_HASH, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key " FIELD_LIST, "Returns the expiry time of fields in seconds.", .variant = CAKE__EXAT},
    {"hget", cake__run_get_element, 3, CMD_READONLY | CMD_FAST, GROUP_HASH, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key field", "Reads a field."},
    {"hgetall", run_hgetall, 2, CMD_READONLY, GROUP_HASH, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key", "Reads all fields and their values."},
    {"hgetdel", run_hgetdel, -5, CMD_WRITE | CMD_ALLOW_OOM | CMD_FAST | CMD_DATASET, GROUP_HASH,
     {KEY(1, KEY_RW | KEY_ACCESS | KEY_DELETE)}, "key " FIELD_LIST, "Reads and deletes fields."},
    {"hgetex", run_hgetex, -5, CMD_WRITE | CMD_ALLOW_OOM | CMD_FAST | CMD_DATASET, GROUP_HASH,
     {KEY(1, KEY_RW | KEY_ACCESS | KEY_UPDATE)},
     "key [" CAKE__EXPIRY_SYNTAX "|PERSIST] " FIELD_LIST, "Reads fields, and changes their TTL."},
    {"hincrby", run_hincrby, 4, CMD_WRITE | CMD_FAST, GROUP_HASH, {KEY(1, KEY_RW | KEY_ACCESS | KEY_UPDATE)},
     "key field amount", "Adds to an integer in a field."},
    {"hincrbyfloat", run_hincrbyfloat, 4, CMD_WRITE | CMD_FAST | CMD_ATOMIC | CMD_VALIDATED, GROUP_HASH,
     {KEY(1, KEY_RW | KEY_ACCESS | KEY_UPDATE)}, "key field increment", "Adds to a floating-point number in a field."},
    {"hkeys", run_hkeys, 2, CMD_READONLY, GROUP_HASH, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key", "Lists the names of all fields."},
    {"hlen", cake__run_count, 2, CMD_READONLY | CMD_FAST, GROUP_HASH, {KEY(1, KEY_RO)}, "key", "Counts the fields."},
    {"hmget", cake__run_get_elements, -3, CMD_READONLY | CMD_FAST | CMD_VALIDATED, GROUP_HASH,
     {KEY(1, KEY_RO | KEY_ACCESS)}, "key field...", "Reads several fields."},
    {"hmset", run_hset, -4, CMD_WRITE | CMD_FAST | CMD_BLIND, GROUP_HASH, {KEY(1, KEY_RW | KEY_UPDATE)},
     "key (field value)...", "Works like HSET, but replies with OK.", .variant = REPLY_OK},
    {"hpersist", run_hpersist, -5, CMD_WRITE | CMD_ALLOW_OOM | CMD_FAST | CMD_DATASET, GROUP_HASH,
     {KEY(1, KEY_RW | KEY_UPDATE)}, "key " FIELD_LIST, "Removes the TTL of fields."},
    {"hpexpire", run_hexpire, -6, CMD_WRITE | CMD_ALLOW_OOM | CMD_FAST | CMD_DATASET, GROUP_HASH,
     {KEY(1, KEY_RW | KEY_UPDATE)},
     "key milliseconds [NX|XX|GT|LT] " FIELD_LIST, "Sets the TTL of fields in milliseconds.", .variant = CAKE__PX},
    {"hpexpireat", run_hexpire, -6, CMD_WRITE | CMD_ALLOW_OOM | CMD_FAST | CMD_DATASET, GROUP_HASH,
     {KEY(1, KEY_RW | KEY_UPDATE)},
     "key unix-milliseconds [NX|XX|GT|LT] " FIELD_LIST, "Sets the expiry time of fields in milliseconds.",
     .variant = CAKE__PXAT},
    {"hpexpiretime", run_httl, -5, CMD_READONLY | CMD_FAST | CMD_DATASET, GROUP_HASH, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key " FIELD_LIST, "Returns the expiry time of fields in milliseconds.", .variant = CAKE__PXAT},
    {"hpttl", run_httl, -5, CMD_READONLY | CMD_FAST | CMD_DATASET, GROUP_HASH, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key " FIELD_LIST, "Returns the TTL of fields in milliseconds.", .variant = CAKE__PX},
    {"hrandfield", run_hrandfield, -2, CMD_READONLY, GROUP_HASH, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key [count [WITHVALUES]]", "Picks fields at random."},
    {"hscan", run_hscan, -3, CMD_READONLY, GROUP_HASH, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key cursor [MATCH pattern] [COUNT count] [NOVALUES]", "Returns the next page of fields."},
    {"hset", run_hset, -4, CMD_WRITE | CMD_FAST | CMD_BLIND, GROUP_HASH, {KEY(1, KEY_RW | KEY_UPDATE)},
     "key (field value)...", "Writes fields."},
    {"hsetex", run_hsetex, -6, CMD_WRITE | CMD_FAST | CMD_DATASET, GROUP_HASH, {KEY(1, KEY_RW | KEY_INSERT)},
     "key [FNX|FXX] [" CAKE__EXPIRY_SYNTAX "|KEEPTTL] FIELDS numfields (field value)...", "Writes fields with a TTL."},
    {"hsetnx", run_hsetnx, 4, CMD_WRITE | CMD_FAST | CMD_ATOMIC | CMD_VALIDATED, GROUP_HASH,
     {KEY(1, KEY_RW | KEY_INSERT)}, "key field value", "Writes a field unless it exists."},
    {"hstrlen", run_hstrlen, 3, CMD_READONLY | CMD_FAST, GROUP_HASH, {KEY(1, KEY_RO)},
     "key field", "Counts the bytes of a field's value."},
    {"httl", run_httl, -5, CMD_READONLY | CMD_FAST | CMD_DATASET, GROUP_HASH, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key " FIELD_LIST, "Returns the TTL of fields in seconds.", .variant = CAKE__EX},
    {"hvals", run_hvals, 2, CMD_READONLY, GROUP_HASH, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key", "Lists the values of all fields."},
    {NULL},
};
/* clang-format on */
