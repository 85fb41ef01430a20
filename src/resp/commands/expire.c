/* expire.c has the commands on the TTLs of keys. */
#include "resp/commands/args.h"

/* The options of EXPIRE have one bit each, in the order of their names below. */
enum { IF_NONE = 1, IF_ANY = 2, IF_LATER = 4, IF_EARLIER = 8 };

static void run_ttl(cake__resp_call_t *call)
{
    cake__time_unit_t unit = (cake__time_unit_t)call->command->variant;
    uint64_t ms;
    bool exists = cake__key_expires(call->txn, call->argv[1], &ms);
    if (!exists || ms == 0) {
        cake__reply_integer(&call->reply, exists ? -1 : -2);
        return;
    }
    if (unit == CAKE__EX || unit == CAKE__PX)
        ms -= cake__min_u64(ms, call->txn->now_ms);
    cake__reply_integer(&call->reply, (int64_t)(unit == CAKE__EX || unit == CAKE__EXAT ? (ms + 500) / 1000 : ms));
}

static bool parse_conditions(cake__resp_call_t *call, unsigned *out)
{
    static const char *const names[] = {"nx", "xx", "gt", "lt", NULL};
    *out = 0;
    for (size_t i = 3; i < call->argc; i++) {
        int option = cake__arg_index(call->argv[i], names);
        if (option < 0) {
            cake__reply_error(&call->reply, "ERR Unsupported option %.*s", (int)cake__min_u64(call->argv[i].len, 64),
                              (const char *)call->argv[i].data);
            return false;
        }
        *out |= 1u << option;
    }
    if ((*out & IF_NONE) != 0 && *out != IF_NONE)
        return cake__reject(call, "ERR NX and XX, GT or LT options at the same time are not compatible");
    return (*out & IF_LATER) == 0 || (*out & IF_EARLIER) == 0 ||
           cake__reject(call, "ERR GT and LT options at the same time are not compatible");
}

/* A key without a TTL counts as expiring last. */
static unsigned conditions_met(uint64_t old_ms, int64_t new_ms)
{
    if (old_ms == 0)
        return IF_NONE | IF_EARLIER;
    return IF_ANY | (new_ms > (int64_t)old_ms ? IF_LATER : new_ms < (int64_t)old_ms ? IF_EARLIER : 0);
}

static void run_expire(cake__resp_call_t *call)
{
    cake__time_unit_t unit = (cake__time_unit_t)call->command->variant;
    unsigned conditions;
    int64_t new_ms;
    uint64_t old_ms;
    if (!parse_conditions(call, &conditions) || !cake__arg_expiry(call, call->argv[2], unit, INT64_MIN, &new_ms))
        return;
    const bool exists = cake__key_expires(call->txn, call->argv[1], &old_ms);
    const bool is_allowed = (conditions & ~conditions_met(old_ms, new_ms)) == 0;
    if (exists && is_allowed)
        cake__expire(call, call->argv[1], new_ms);
    else if (is_allowed && new_ms > (int64_t)call->txn->now_ms)
        cake__key_expire_survivors(call->txn, call->argv[1], (uint64_t)new_ms);
    cake__reply_integer(&call->reply, exists && is_allowed);
}

/* Every option compares with the old TTL. */
static unsigned refine_expire(const cake__command_t *command, const cake_slice_t *argv, size_t argc)
{
    return command->flags & ~(unsigned)CMD_IGNORES_VALUE;
}

static void run_persist(cake__resp_call_t *call)
{
    cake__reply_integer(&call->reply, cake__persist(call, call->argv[1]));
}

/* ---- Rows -------------------------------------------------------------------------------------------------------- */

/* clang-format off */
const cake__command_t cake__expire_commands[] = {
    {"expire", run_expire, -3, CMD_WRITE | CMD_ALLOW_OOM | CMD_FAST | CMD_BLIND | CMD_STRONG | CMD_IGNORES_VALUE,
     GROUP_GENERIC, {KEY(1, KEY_RW | KEY_UPDATE)},
     "key seconds [NX|XX|GT|LT]", "Sets a TTL in seconds.", .variant = CAKE__EX, .refine_flags = refine_expire},
    {"expireat", run_expire, -3, CMD_WRITE | CMD_ALLOW_OOM | CMD_FAST | CMD_BLIND | CMD_STRONG | CMD_IGNORES_VALUE,
     GROUP_GENERIC, {KEY(1, KEY_RW | KEY_UPDATE)},
     "key unix-seconds [NX|XX|GT|LT]", "Sets an expiry time in seconds.", .variant = CAKE__EXAT,
     .refine_flags = refine_expire},
    {"expiretime", run_ttl, 2, CMD_READONLY | CMD_FAST | CMD_STRONG, GROUP_GENERIC, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key", "Returns the expiry time in seconds.", .variant = CAKE__EXAT},
    {"persist", run_persist, 2, CMD_WRITE | CMD_ALLOW_OOM | CMD_FAST | CMD_BLIND | CMD_STRONG, GROUP_GENERIC,
     {KEY(1, KEY_RW | KEY_UPDATE)}, "key", "Removes the TTL of a key."},
    {"pexpire", run_expire, -3, CMD_WRITE | CMD_ALLOW_OOM | CMD_FAST | CMD_BLIND | CMD_STRONG | CMD_IGNORES_VALUE,
     GROUP_GENERIC, {KEY(1, KEY_RW | KEY_UPDATE)},
     "key milliseconds [NX|XX|GT|LT]", "Sets a TTL in milliseconds.", .variant = CAKE__PX,
     .refine_flags = refine_expire},
    {"pexpireat", run_expire, -3, CMD_WRITE | CMD_ALLOW_OOM | CMD_FAST | CMD_BLIND | CMD_STRONG | CMD_IGNORES_VALUE,
     GROUP_GENERIC, {KEY(1, KEY_RW | KEY_UPDATE)},
     "key unix-milliseconds [NX|XX|GT|LT]", "Sets an expiry time in milliseconds.", .variant = CAKE__PXAT,
     .refine_flags = refine_expire},
    {"pexpiretime", run_ttl, 2, CMD_READONLY | CMD_FAST | CMD_STRONG, GROUP_GENERIC, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key", "Returns the expiry time in milliseconds.", .variant = CAKE__PXAT},
    {"pttl", run_ttl, 2, CMD_READONLY | CMD_FAST | CMD_STRONG, GROUP_GENERIC, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key", "Returns the TTL in milliseconds.", .variant = CAKE__PX},
    {"ttl", run_ttl, 2, CMD_READONLY | CMD_FAST | CMD_STRONG, GROUP_GENERIC, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key", "Returns the TTL in seconds.", .variant = CAKE__EX},
    {NULL},
};
/* clang-format on */
