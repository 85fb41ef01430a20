/* spec_test.h: an executable specification of one Redis key after concurrent writes on several nodes.
 *
 * When every node has received a set of concurrent commands, all nodes hold what a single Redis server would hold after
 * running those commands in some order. Five rules adapt this statement to a cluster:
 *
 *   1. A command that failed on its own node is left out.
 *   2. An increment comes after every concurrent command that overwrites or deletes its number. An increment therefore
 *      counts unless the overwrite had seen it.
 *   3. A write of another type replaces the key, where Redis would report WRONGTYPE, because its node has accepted it.
 *   4. A write that outlives a concurrent delete of its key, or of the key's last element, keeps the TTL of that key.
 *   5. An expiry time that passes before the nodes have exchanged the commands may take effect between the commands.
 *
 * For example, a counter is 5. Node 1 runs DEL while node 2 runs INCR. Rule 2 leaves only the order DEL, INCR, so the
 * counter is 1. If node 1 runs DEL while node 2 runs EXPIRE, both orders delete the key, and no TTL remains.
 *
 * The model of Redis below implies the rest. A TTL belongs to the whole key and disappears with it. A key changes
 * without a command only at the time that TTL has reported, and content that was replaced never returns.
 *
 * The simulator's model (sim/model.h) cannot replace this specification, because it answers a weaker question. Its
 * clients never know that a node has not received a write, and it judges each write separately. It therefore accepts a
 * missing key after DEL and INCR, and half of a hash after EXPIRE and PERSIST. The test of this specification cuts all
 * links, so it knows that the commands are concurrent, and can require one order that explains the whole key. */
#ifndef CAKE_RESP_SPEC_TEST_H
#define CAKE_RESP_SPEC_TEST_H

#include <stdbool.h>
#include <stddef.h>
#include <string.h>

typedef enum spec_type { SPEC_NONE, SPEC_STRING, SPEC_HASH, SPEC_SET } spec_type_t;
typedef enum spec_ttl { SPEC_NO_TTL, SPEC_SHORT_TTL, SPEC_LONG_TTL } spec_ttl_t;

/* All values are positive integers, and 0 stands for an absent one. A string uses slot 0. A hash keeps its fields a and
 * b in the two slots, and a set has 1 in the slot of each of its members a and b. */
typedef struct spec_key {
    spec_type_t type;
    spec_ttl_t ttl;
    int slots[2];
} spec_key_t;

typedef enum spec_action { SPEC_NOTHING, SPEC_PUT, SPEC_ADD, SPEC_REMOVE, SPEC_DELETE, SPEC_EXPIRE } spec_action_t;

typedef struct spec_command {
    const char
        *text; /* In this Redis command, @ stands for the key, < for the short expiry time, > for the long one. */
    spec_action_t action;
    spec_type_t type;
    int slot, value;
    spec_ttl_t ttl;
} spec_command_t;

static inline bool spec_equal(spec_key_t one, spec_key_t other)
{
    return memcmp(&one, &other, sizeof one) == 0;
}

static inline bool spec_is_set_command(const spec_command_t *command)
{
    return command->action == SPEC_PUT && command->type == SPEC_STRING;
}

static inline bool spec_writes(const spec_command_t *command)
{
    return command->action == SPEC_PUT || command->action == SPEC_ADD;
}

/* Returns whether Redis reports WRONGTYPE for the command. */
static inline bool spec_fails(spec_key_t key, const spec_command_t *command)
{
    return command->type != SPEC_NONE && key.type != SPEC_NONE && key.type != command->type &&
           !spec_is_set_command(command);
}

static inline spec_key_t spec_apply(spec_key_t key, const spec_command_t *command)
{
    const bool writes = spec_writes(command);
    if (spec_is_set_command(command) || (writes && key.type != command->type))
        key = (spec_key_t){.type = command->type, .ttl = command->ttl};
    if (writes)
        key.slots[command->slot] = command->value + (command->action == SPEC_ADD ? key.slots[command->slot] : 0);
    if (command->action == SPEC_REMOVE && key.type == command->type)
        key.slots[command->slot] = 0;
    if (command->action == SPEC_EXPIRE)
        key.ttl = command->ttl;
    bool is_empty = command->action == SPEC_DELETE || (key.slots[0] == 0 && key.slots[1] == 0);
    return is_empty ? (spec_key_t){SPEC_NONE} : key;
}

/* Returns the key after the short expiry time has passed. */
static inline spec_key_t spec_expire(spec_key_t key)
{
    return key.ttl == SPEC_SHORT_TTL ? (spec_key_t){SPEC_NONE} : key;
}

/* Returns whether rule 2 forbids running `first` before `second`. */
static inline bool spec_loses_increment(const spec_command_t *first, const spec_command_t *second)
{
    bool is_same_number = second->type == first->type && second->slot == first->slot;
    return first->action == SPEC_ADD &&
           (second->action == SPEC_DELETE ||
            (is_same_number && (second->action == SPEC_PUT || second->action == SPEC_REMOVE)));
}

/* Returns whether the order obeys rule 2. An increment that another type has replaced is already gone. */
static inline bool spec_keeps_increments(const spec_command_t *const *order, size_t count)
{
    for (size_t i = 0; i < count; i++) {
        for (size_t k = i + 1; k < count; k++) {
            if (spec_loses_increment(order[i], order[k]))
                return false;
            if (spec_writes(order[k]) && order[k]->type != order[i]->type)
                break;
        }
    }
    return true;
}

/* Returns whether rule 4 holds: a key has lost its TTL only if a command has removed the TTL or replaced the key. */
static inline bool spec_keeps_ttl(spec_key_t start, const spec_command_t *const commands[3], spec_key_t result)
{
    bool may_lose = start.ttl == SPEC_NO_TTL || result.type != start.type;
    for (size_t i = 0; i < 3; i++) {
        const bool sets_ttl = commands[i]->action == SPEC_EXPIRE || spec_is_set_command(commands[i]);
        may_lose |= sets_ttl && commands[i]->ttl == SPEC_NO_TTL;
        may_lose |= spec_is_set_command(commands[i]) && start.type != SPEC_STRING;
    }
    return may_lose || result.ttl != SPEC_NO_TTL;
}

/* Runs the commands in this order, and returns whether that can give the result. The short expiry time passes after
 * `before_expiry` commands. It never passes if that number is above `count`. */
static inline bool spec_order_gives(spec_key_t key, const spec_command_t *const *order, size_t count,
                                    size_t before_expiry, spec_key_t result)
{
    spec_key_t kept = key; /* This has the type and the TTL that the key would have if a delete left its TTL behind. */
    bool is_deleted = false;
    for (size_t i = 0; i < count; i++) {
        key = spec_apply(i >= before_expiry ? spec_expire(key) : key, order[i]);
        is_deleted = key.type == SPEC_NONE || (is_deleted && !spec_is_set_command(order[i]));
        if (spec_is_set_command(order[i]) && order[i]->ttl != SPEC_NO_TTL)
            kept = key;
    }
    spec_key_t with_old_ttl = key;
    with_old_ttl.ttl = is_deleted && key.type == kept.type ? kept.ttl : key.ttl;
    if (before_expiry <= count)
        return spec_equal(spec_expire(key), result) || spec_equal(spec_expire(with_old_ttl), result);
    return spec_equal(key, result) || spec_equal(with_old_ttl, result);
}

/* Returns whether three concurrent commands on the key `start` may lead to `result`. If has_expired is set, the short
 * expiry time has passed before the nodes have exchanged the commands. */
static inline bool spec_allows(spec_key_t start, const spec_command_t *const commands[3], bool has_expired,
                               spec_key_t result)
{
    static const int orders[][3] = {{0, 1, 2}, {0, 2, 1}, {1, 0, 2}, {1, 2, 0}, {2, 0, 1}, {2, 1, 0}};
    if (!has_expired && !spec_keeps_ttl(start, commands, result))
        return false;
    for (size_t i = 0; i < sizeof orders / sizeof orders[0]; i++) {
        const spec_command_t *order[3];
        size_t count = 0;
        for (size_t k = 0; k < 3; k++) {
            if (!spec_fails(start, commands[orders[i][k]]))
                order[count++] = commands[orders[i][k]];
        }
        if (!spec_keeps_increments(order, count))
            continue;
        for (size_t at = has_expired ? 0 : count + 1; at <= count + !has_expired; at++) {
            if (spec_order_gives(start, order, count, at, result))
                return true;
        }
    }
    return false;
}

#endif
