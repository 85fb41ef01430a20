/* hyperloglog.c has PFADD, PFCOUNT and PFMERGE. Where writes have one order, a HyperLogLog is a string, as in Redis.
 *
 * Concurrent writes of a string would overwrite each other, so the modes data and cache store a HyperLogLog as a set.
 * The set has a member "hll:REGISTER:RANK" for each register that is not empty, and the highest rank of a register
 * counts. For example, node 1 adds hll:00007:02 while node 2 adds hll:00007:05. Both nodes end up with both members,
 * and read rank 5. The next write to register 7 removes the lower member. An empty HyperLogLog has hll:00000:00. */
#include <stdio.h>

#include "resp/commands/types/string.h"
#include "types/encoding/hyperloglog.h"
#include "types/engine/direct.h"

#define MEMBER_SHAPE "hll:00000:00"
#define MEMBER_BYTES (sizeof MEMBER_SHAPE - 1)
#define REMOVED_MAX  (2 * CAKE__HLL_REGISTERS) /* The limit keeps a command within the size of one write. */
#define NO_HLL       "WRONGTYPE Key is not a valid HyperLogLog string value."

#define BYTES_PER_OPERATION 32u /* Decoding so many bytes takes about as long as one operation on the dataset. */

typedef struct {
    unsigned index;
    unsigned rank;
} hll_member_t;

typedef struct {
    cake__key_kind_t kind;
    uint64_t expires_ms; /* Only a string has its expiry time here. */
} hll_key_t;

/* ---- Sets -------------------------------------------------------------------------------------------------------- */

static cake_slice_t format_member(hll_member_t member, char text[CAKE__NUMBER_TEXT])
{
    (void)snprintf(text, CAKE__NUMBER_TEXT, "hll:%05u:%02u", member.index % CAKE__HLL_REGISTERS, member.rank % 64);
    return cake__slice(text, MEMBER_BYTES);
}

static bool parse_member(cake_slice_t name, hll_member_t *out)
{
    const char *text = name.data;
    unsigned digits = 0;
    if (name.len != MEMBER_BYTES)
        return false;
    for (size_t i = 0; i < MEMBER_BYTES; i++) {
        if (MEMBER_SHAPE[i] == '0' && text[i] >= '0' && text[i] <= '9')
            digits = digits * 10 + (unsigned)(text[i] - '0');
        else if (text[i] != MEMBER_SHAPE[i])
            return false;
    }
    *out = (hll_member_t){digits / 100, digits % 100};
    return out->index < CAKE__HLL_REGISTERS && out->rank <= CAKE__HLL_RANK_MAX;
}

/* Adds the registers of a set to the sketch. Without a sketch, only the first member is checked. */
static bool read_set(cake__resp_call_t *call, cake_slice_t key, cake__hll_t *hll)
{
    cake__order_walk_t walk = cake__order_from(cake__elements_order(call->txn, CAKE__KEY_SET, key), 0, false);
    for (hll_member_t member; walk.left > 0;) {
        if (!parse_member(cake__order_next(&walk)->name, &member))
            return cake__wrong_type(call);
        if (hll == NULL)
            break;
        (void)cake__hll_raise(hll, member.index, member.rank);
    }
    return true;
}

/* Clears the registers of the sketch that the set already covers, and lists the members that are superseded. */
static void compare_with_set(cake__hll_t *hll, const cake__order_t *order, cake__listing_t *superseded)
{
    char text[CAKE__NUMBER_TEXT];
    for (size_t i = 0; (i = cake__hll_next(hll, i)) < CAKE__HLL_REGISTERS; i++) {
        const size_t end = cake__order_place(order, 0, format_member((hll_member_t){(unsigned)i, 63}, text));
        cake__order_walk_t walk = cake__order_from(order, order->count - end, true);
        const cake__scored_t *entry;
        hll_member_t member;
        bool is_highest = true;
        while ((entry = cake__order_next(&walk)) != NULL && parse_member(entry->name, &member) && member.index == i) {
            if (is_highest && member.rank >= hll->ranks[i])
                hll->ranks[i] = 0;
            else if (superseded->count < REMOVED_MAX)
                (void)cake__listing_add(superseded, &(cake__entry_t){.name = entry->name});
            is_highest = false;
        }
    }
}

static void put_member(cake__resp_call_t *call, hll_member_t member)
{
    char text[CAKE__NUMBER_TEXT];
    cake__element_put(call->txn, CAKE__KEY_SET, call->argv[1], format_member(member, text), cake__slice("", 0), 0);
}

/* Raises the registers of the set to those of the sketch, and returns whether any has changed. A string, such as one
 * that was copied from Redis, becomes a set. Members are added first, because an empty set would lose its TTL. */
static bool write_set(cake__resp_call_t *call, const hll_key_t *stored, cake__hll_t *hll)
{
    const cake_slice_t key = call->argv[1];
    cake__listing_t superseded;
    cake__listing_init(&superseded, call);
    if (stored->kind == CAKE__KEY_SET)
        compare_with_set(hll, cake__elements_order(call->txn, CAKE__KEY_SET, key), &superseded);
    else if (stored->kind == CAKE__KEY_STRING)
        (void)cake__key_delete(call->txn, key);
    const bool has_ranks = cake__hll_next(hll, 0) < CAKE__HLL_REGISTERS;
    if (!has_ranks && stored->kind != CAKE__KEY_SET)
        put_member(call, (hll_member_t){0});
    for (size_t i = 0; (i = cake__hll_next(hll, i)) < CAKE__HLL_REGISTERS; i++)
        put_member(call, (hll_member_t){(unsigned)i, hll->ranks[i]});
    for (size_t i = 0; i < superseded.count; i++)
        cake__element_delete(call->txn, CAKE__KEY_SET, key, superseded.entries[i].name);
    if (stored->expires_ms != 0)
        cake__key_expire(call->txn, key, stored->expires_ms);
    cake__listing_free(&superseded);
    return has_ranks || stored->kind != CAKE__KEY_SET;
}

/* ---- Commands ---------------------------------------------------------------------------------------------------- */

/* Adds the value of a key to the sketch. A set that is the target of a write is only checked, because write_set reads
 * just the registers that it needs. */
static bool read_key(cake__resp_call_t *call, cake_slice_t key, bool is_target, cake__hll_t *hll, hll_key_t *out)
{
    const size_t read_mark = call->txn->read_count;
    cake__string_t string;
    *out = (hll_key_t){cake__key_kind(call->txn, key)};
    if (out->kind == CAKE__KEY_SET && !call->db.orders_writes)
        return read_set(call, key, is_target ? NULL : hll);
    if (out->kind != CAKE__KEY_STRING)
        return out->kind == CAKE__KEY_NONE || cake__wrong_type(call);
    cake__string_get(call->txn, key, &string);
    out->expires_ms = string.expires_ms;
    if (call->db.has_dataset)
        (void)cake__direct_spend(call->txn, string.text.len / BYTES_PER_OPERATION);
    const cake__hll_status_t status = cake__hll_merge_string(hll, string.text);
    cake__txn_release_to(call->txn, read_mark);
    return status == CAKE__HLL_VALID ||
           cake__reject(call, status == CAKE__HLL_CORRUPT ? "INVALIDOBJ Corrupted HLL object detected" : NO_HLL);
}

static bool read_sources(cake__resp_call_t *call, size_t first, cake__hll_t *hll)
{
    hll_key_t source;
    for (size_t i = first; i < call->argc && call->txn->err == 0; i++) {
        if (!read_key(call, call->argv[i], false, hll, &source))
            return false;
    }
    return true;
}

/* Most of a HyperLogLog stays as it was, so a dataset logs only the difference. */
static void write_string(cake__resp_call_t *call, cake_slice_t string, uint64_t expires_ms)
{
    if (call->db.has_dataset)
        cake__direct_revise_string(call->txn, call->argv[1], string);
    else
        cake__string_set(call->txn, call->argv[1], string, expires_ms);
}

/* Returns whether the key has changed. */
static bool write_target(cake__resp_call_t *call, const hll_key_t *stored, cake__hll_t *hll)
{
    uint8_t string[CAKE__HLL_STRING_MAX];
    cake__notify_new(call, call->argv[1]);
    if (call->db.orders_writes)
        write_string(call, cake__slice(string, cake__hll_encode(hll, string)), stored->expires_ms);
    else if (!write_set(call, stored, hll))
        return false;
    cake__notify_change(call, CAKE__KEY_STRING, "pfadd", call->argv[1]);
    return true;
}

/* A large HyperLogLog is usually a dense string. Returns false, without a reply, if the key is anything else. */
static bool add_to_dense_string(cake__resp_call_t *call)
{
    uint8_t copy[CAKE__HLL_STRING_MAX];
    cake__string_t string;
    bool has_changed = false;
    cake__string_get(call->txn, call->argv[1], &string);
    if (!cake__hll_is_dense(string.text))
        return false;
    memcpy(copy, string.text.data, sizeof copy);
    for (size_t i = 2; i < call->argc; i++)
        has_changed |= cake__hll_add_dense(copy, call->argv[i]);
    if (has_changed) {
        write_string(call, cake__slice(copy, sizeof copy), string.expires_ms);
        cake__notify_change(call, CAKE__KEY_STRING, "pfadd", call->argv[1]);
    }
    cake__reply_integer(&call->reply, has_changed);
    return true;
}

static void run_pfadd(cake__resp_call_t *call)
{
    if (call->db.orders_writes && add_to_dense_string(call))
        return;
    cake__hll_t hll = {0};
    hll_key_t stored;
    if (!read_key(call, call->argv[1], true, &hll, &stored))
        return;
    bool may_change = stored.kind == CAKE__KEY_NONE;
    for (size_t i = 2; i < call->argc; i++)
        may_change |= cake__hll_add(&hll, call->argv[i]);
    cake__reply_integer(&call->reply, may_change && write_target(call, &stored, &hll));
}

static void run_pfcount(cake__resp_call_t *call)
{
    cake__hll_t hll = {0};
    if (read_sources(call, 1, &hll))
        cake__reply_integer(&call->reply, cake__hll_count(&hll));
}

static void run_pfmerge(cake__resp_call_t *call)
{
    cake__hll_t hll = {0};
    hll_key_t stored;
    if (!read_key(call, call->argv[1], true, &hll, &stored) || !read_sources(call, 2, &hll))
        return;
    (void)write_target(call, &stored, &hll);
    cake__reply_ok(&call->reply);
}

/* ---- Rows -------------------------------------------------------------------------------------------------------- */

/* clang-format off */
const cake__command_t cake__hyperloglog_commands[] = {
    {"pfadd", run_pfadd, -2, CMD_WRITE | CMD_FAST | CMD_BLIND | CMD_STRONG, GROUP_HYPERLOGLOG,
     {KEY(1, KEY_RW | KEY_INSERT)}, "key [element...]", "Adds elements to a HyperLogLog."},
    {"pfcount", run_pfcount, -2, CMD_READONLY | CMD_STRONG, GROUP_HYPERLOGLOG,
     {KEY_RANGE(1, -1, 1, KEY_RO | KEY_ACCESS)}, "key...", "Estimates the number of distinct elements."},
    {"pfmerge", run_pfmerge, -2, CMD_WRITE, GROUP_HYPERLOGLOG,
     {KEY(1, KEY_RW | KEY_ACCESS | KEY_INSERT), KEY_RANGE(2, -1, 1, KEY_RO | KEY_ACCESS)},
     "destination [key...]", "Adds HyperLogLogs to the destination."},
    {NULL},
};
/* clang-format on */
