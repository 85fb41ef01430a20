#include "resp/commands/rows.h"
#include "types/engine/direct.h"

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
    return cake__require_dataset(call) && cake__check_type(call, call->argv[1], CAKE__KEY_HASH);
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
    const cake__command_name_t name = cake__command_name(call);
    cake__reply_error(&call->reply, "ERR invalid expire time in '%s' command", name.text);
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

/* ---- Setting and reading the TTLs of fields ---------------------------------------------------------------------- */

/* The condition is the position of NX, XX, GT or LT in that list, or -1. A field without a TTL expires last. */
static bool meets_condition(int condition, uint64_t old_ms, uint64_t new_ms)
{
    const bool results[] = {true, old_ms == 0, old_ms != 0, old_ms != 0 && new_ms > old_ms,
                            old_ms == 0 || new_ms < old_ms};
    return results[condition + 1];
}

static void run_hexpire(cake__resp_call_t *call)
{
    static const char *const names[] = {"hexpire", "hpexpire", "hexpireat", "hpexpireat", NULL};
    static const char *const conditions[] = {"nx", "xx", "gt", "lt", NULL};
    const cake__time_unit_t unit = (cake__time_unit_t)cake__arg_index(call->argv[0], names);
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
    static const char *const names[] = {"httl", "hpttl", "hexpiretime", "hpexpiretime", NULL};
    const cake__time_unit_t unit = (cake__time_unit_t)cake__arg_index(call->argv[0], names);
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

const cake__command_t cake__field_ttl_rows[] = {
    {"hexpire", run_hexpire, -6, WRITES, 1, 1, 1},
    {"hexpireat", run_hexpire, -6, WRITES, 1, 1, 1},
    {"hexpiretime", run_httl, -5, READS, 1, 1, 1},
    {"hgetdel", run_hgetdel, -5, WRITES, 1, 1, 1},
    {"hgetex", run_hgetex, -5, WRITES, 1, 1, 1},
    {"hpersist", run_hpersist, -5, WRITES, 1, 1, 1},
    {"hpexpire", run_hexpire, -6, WRITES, 1, 1, 1},
    {"hpexpireat", run_hexpire, -6, WRITES, 1, 1, 1},
    {"hpexpiretime", run_httl, -5, READS, 1, 1, 1},
    {"hpttl", run_httl, -5, READS, 1, 1, 1},
    {"hsetex", run_hsetex, -6, WRITES, 1, 1, 1},
    {"httl", run_httl, -5, READS, 1, 1, 1},
    {NULL},
};
