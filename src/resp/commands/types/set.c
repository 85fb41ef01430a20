/* set.c has the commands on sets. A member is written even if it exists, because another node may have removed it a
 * moment ago, and the later write wins. */
#include "resp/commands/types/collections.h"

static int64_t add_members(cake__resp_call_t *call, cake_slice_t key, size_t first)
{
    cake__parts_t set;
    int64_t added = 0;
    cake__notify_new(call, key);
    if (!cake__elements_open(call->txn, CAKE__KEY_SET, key, &set))
        return 0;
    for (size_t i = first; i < call->argc; i++)
        added += cake__elements_add(&set, call->argv[i], cake__slice(NULL, 0));
    if (added > 0)
        cake__notify_change(call, CAKE__KEY_SET, "sadd", key);
    return added;
}

static void run_sadd(cake__resp_call_t *call)
{
    if (cake__check_type(call, call->argv[1], CAKE__KEY_SET))
        cake__reply_integer(&call->reply, add_members(call, call->argv[1], 2));
}

static void run_smove(cake__resp_call_t *call)
{
    const cake_slice_t from = call->argv[1], to = call->argv[2];
    cake__element_t element;
    if (cake__key_kind(call->txn, from) != CAKE__KEY_NONE &&
        (!cake__check_type(call, from, CAKE__KEY_SET) || !cake__check_type(call, to, CAKE__KEY_SET)))
        return;
    bool exists = cake__element_get(call->txn, CAKE__KEY_SET, from, call->argv[3], &element);
    if (exists && !cake__slice_equal(from, to)) {
        cake__element_delete(call->txn, CAKE__KEY_SET, from, call->argv[3]);
        cake__notify_removed(call, CAKE__KEY_SET, "srem", from);
        if (!cake__element_get(call->txn, CAKE__KEY_SET, to, call->argv[3], &element))
            (void)add_members(call, to, 3);
    }
    cake__reply_integer(&call->reply, exists);
}

static void run_smembers(cake__resp_call_t *call)
{
    cake__reply_all(call, CAKE__KEY_SET, NULL, CAKE__WITH_NAMES | CAKE__AS_SET);
}

static void run_sscan(cake__resp_call_t *call)
{
    cake__reply_page(call, CAKE__KEY_SET, 0);
}

static void run_srandmember(cake__resp_call_t *call)
{
    cake__reply_random(call, NULL, 0);
}

static void run_spop(cake__resp_call_t *call)
{
    int64_t count;
    cake__listing_t sample;
    if (!cake__pop_parse_count(call, &count) || !cake__check_type(call, call->argv[1], CAKE__KEY_SET))
        return;
    const size_t members = cake__elements_count(call->txn, CAKE__KEY_SET, call->argv[1]);
    if (!cake__txn_has_room(call->txn, (size_t)cake__min_u64(members, (uint64_t)count), 0))
        return;
    cake__pick_elements(call, count, false, &sample);
    cake__listing_remove(&sample, call, CAKE__KEY_SET, call->argv[1], "spop");
    cake__listing_reply(&sample, &call->reply, CAKE__WITH_NAMES | (call->argc == 2 ? CAKE__AS_BARE : CAKE__AS_SET));
    cake__listing_free(&sample);
}

/* ---- Rows -------------------------------------------------------------------------------------------------------- */

/* clang-format off */
const cake__command_t cake__set_commands[] = {
    {"sadd", run_sadd, -3, CMD_WRITE | CMD_FAST | CMD_BLIND, GROUP_SET, {KEY(1, KEY_RW | KEY_INSERT)},
     "key member...", "Adds members."},
    {"scard", cake__run_count, 2, CMD_READONLY | CMD_FAST, GROUP_SET, {KEY(1, KEY_RO)}, "key", "Counts the members."},
    {"sdiff", cake__run_set_algebra, -2, CMD_READONLY | CMD_VALIDATED, GROUP_SET,
     {KEY_RANGE(1, -1, 1, KEY_RO | KEY_ACCESS)},
     "key...", "Lists the members that only the first set has.", .variant = CAKE__DIFFERENCE,
     .narrow_excerpt = cake__set_algebra_narrow_excerpt},
    {"sdiffstore", cake__run_set_algebra, -3, CMD_WRITE | CMD_VALIDATED, GROUP_SET,
     {KEY(1, KEY_OW | KEY_UPDATE), KEY_RANGE(2, -1, 1, KEY_RO | KEY_ACCESS)},
     "destination key...", "Stores the result of SDIFF.", .variant = CAKE__DIFFERENCE,
     .narrow_excerpt = cake__set_algebra_narrow_excerpt},
    {"sinter", cake__run_set_algebra, -2, CMD_READONLY | CMD_VALIDATED, GROUP_SET,
     {KEY_RANGE(1, -1, 1, KEY_RO | KEY_ACCESS)},
     "key...", "Lists the members that all sets have.", .variant = CAKE__INTERSECTION,
     .narrow_excerpt = cake__set_algebra_narrow_excerpt},
    {"sintercard", cake__run_set_algebra, -3, CMD_READONLY | CMD_VALIDATED, GROUP_SET,
     {KEY_COUNT(1, KEY_RO | KEY_ACCESS)},
     "numkeys key... [LIMIT count]", "Counts the members that all sets have.", .variant = CAKE__INTERSECTION_SIZE,
     .narrow_excerpt = cake__set_algebra_narrow_excerpt},
    {"sinterstore", cake__run_set_algebra, -3, CMD_WRITE | CMD_VALIDATED, GROUP_SET,
     {KEY(1, KEY_OW | KEY_UPDATE), KEY_RANGE(2, -1, 1, KEY_RO | KEY_ACCESS)},
     "destination key...", "Stores the result of SINTER.", .variant = CAKE__INTERSECTION,
     .narrow_excerpt = cake__set_algebra_narrow_excerpt},
    {"sismember", cake__run_get_element, 3, CMD_READONLY | CMD_FAST, GROUP_SET, {KEY(1, KEY_RO)},
     "key member", "Checks whether a set has a member."},
    {"smembers", run_smembers, 2, CMD_READONLY, GROUP_SET, {KEY(1, KEY_RO | KEY_ACCESS)}, "key", "Lists all members."},
    {"smismember", cake__run_get_elements, -3, CMD_READONLY | CMD_FAST | CMD_VALIDATED, GROUP_SET,
     {KEY(1, KEY_RO | KEY_ACCESS)}, "key member...", "Checks which members a set has."},
    {"smove", run_smove, 4, CMD_WRITE | CMD_ALLOW_OOM | CMD_FAST | CMD_ATOMIC | CMD_VALIDATED, GROUP_SET,
     {KEY(1, KEY_RW | KEY_ACCESS | KEY_DELETE), KEY(2, KEY_RW | KEY_INSERT)},
     "source destination member", "Moves a member to another set."},
    {"spop", run_spop, -2, CMD_WRITE | CMD_ALLOW_OOM | CMD_FAST | CMD_ATOMIC, GROUP_SET,
     {KEY(1, KEY_RW | KEY_ACCESS | KEY_DELETE)}, "key [count]", "Pops members at random."},
    {"srandmember", run_srandmember, -2, CMD_READONLY, GROUP_SET, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key [count]", "Picks members at random."},
    {"srem", cake__run_remove_elements, -3, CMD_WRITE | CMD_ALLOW_OOM | CMD_FAST | CMD_BLIND, GROUP_SET,
     {KEY(1, KEY_RW | KEY_DELETE)}, "key member...", "Deletes members."},
    {"sscan", run_sscan, -3, CMD_READONLY, GROUP_SET, {KEY(1, KEY_RO | KEY_ACCESS)},
     "key cursor [MATCH pattern] [COUNT count]", "Returns the next page of members."},
    {"sunion", cake__run_set_algebra, -2, CMD_READONLY | CMD_VALIDATED, GROUP_SET,
     {KEY_RANGE(1, -1, 1, KEY_RO | KEY_ACCESS)},
     "key...", "Lists the members that any of the sets has.", .variant = CAKE__UNION},
    {"sunionstore", cake__run_set_algebra, -3, CMD_WRITE | CMD_VALIDATED, GROUP_SET,
     {KEY(1, KEY_OW | KEY_UPDATE), KEY_RANGE(2, -1, 1, KEY_RO | KEY_ACCESS)},
     "destination key...", "Stores the result of SUNION.", .variant = CAKE__UNION},
    {NULL},
};
/* clang-format on */
