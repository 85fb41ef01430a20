/* replicas.c changes the number of voters. The count of the registers and the database is in the cluster record, and
 * the count of any other group is in that group's log. The coordinator and the leaders do the work. */
#include "cluster/operations/intent.h"
#include "cluster/operations/roll.h"
#include "group/placement/placement.h"
#include "group/remote/remote.h"

typedef struct {
    cake__intent_t intent;
    cake__roll_t roll;
    bool is_stored;       /* The count has been stored, so any other count belongs to a later operation. */
    bool is_database_due; /* A replica of the database has reported other voters than it will have. */
    bool has_result;
    int result;        /* This is the latest reply of the group's leader. */
    uint16_t relay_id; /* A node without groups reaches the leader through this node. */
    cake_call_t *relay_call;
} resizing_t;

static int say_overtaken(cake__operation_t *operation)
{
    return cake__operation_say(operation, CAKE_ECONFLICT,
                               "another operation has changed the replica count before it had reached %u",
                               operation->request.count);
}

/* ---- One group --------------------------------------------------------------------------------------------------- */

static void on_leader_reply(int err, cake_slice_t result, void *arg)
{
    cake__operation_t *operation = arg;
    resizing_t *resizing = operation->state;
    resizing->has_result = true;
    resizing->result = err;
    resizing->is_stored |= err == CAKE_EBUSY;
    cake__operation_end_call(operation);
}

/* After a failed call, the outcome is unknown, and the next step asks another node. */
static void on_relay_reply(cake_reply_t *reply, void *arg)
{
    cake__operation_t *operation = arg;
    resizing_t *resizing = operation->state;
    int result;
    if (cake_reply_err(reply) != 0 || cake__groups_result_decode(cake_reply_body(reply), &result) != 0)
        result = CAKE_EUNCERTAIN;
    cake_reply_free(reply);
    cake_call_free(resizing->relay_call);
    on_leader_reply(result, cake__slice(NULL, 0), operation);
}

static int ask_through_relay(cake__operation_t *operation)
{
    const cake_call_options_t options = {.size = sizeof options, .timeout_ms = CAKE__GROUPS_ACTION_TIMEOUT_MS};
    resizing_t *resizing = operation->state;
    const char *name = operation->request.group;
    const uint8_t head[] = {(uint8_t)operation->request.count, !resizing->is_stored};
    const cake_slice_t parts[] = {cake__slice(head, sizeof head), cake__slice(name, strlen(name) + 1)};
    cake_channel_t *channel;
    const int err = cake_node_channel(operation->node, resizing->relay_id, &channel);
    return err != 0 ? err
                    : cake_channel_call_async(channel, CAKE__GROUPS_COUNT_PATH, parts, CAKE_COUNT_OF(parts), &options,
                                              on_relay_reply, operation, &resizing->relay_call);
}

static int resize_group(cake__operation_t *operation)
{
    resizing_t *resizing = operation->state;
    const char *name = operation->request.group;
    const unsigned count = operation->request.count;
    if (strcmp(name, CAKE__DATABASE_GROUP) == 0)
        return cake__operation_say(operation, CAKE_EINVAL, "group %s follows the voters, so omit the group", name);
    if (cake__is_shard_name(name))
        return cake__operation_say(operation, CAKE_EINVAL,
                                   "all shards have the count of the voters, so omit the group");
    if (resizing->has_result && resizing->result == 0)
        return cake__operation_say(operation, 0, "the replica count of group %s is %u", name, count);
    if (resizing->result == CAKE_ECONFLICT)
        return say_overtaken(operation);
    if (resizing->result == CAKE_ENOTFOUND)
        return cake__operation_say(operation, CAKE_ENOTFOUND, "there is no group %s", name);
    if (resizing->result == CAKE_ENOTENOUGHNODES && !resizing->is_stored)
        return cake__operation_say(operation, CAKE_ENOTENOUGHNODES,
                                   "group %s has no majority, or fewer than %u nodes can host it", name, count);
    cake_groups_t *groups = operation->parts.groups;
    if (groups == NULL && (resizing->relay_id = cake__roll_next_host(operation->node, resizing->relay_id)) == 0)
        return cake__operation_say(operation, CAKE_ENOTFOUND, "no live node hosts groups");
    const int err = groups == NULL ? ask_through_relay(operation)
                                   : cake__groups_request_count(groups, name, (uint8_t)count, !resizing->is_stored,
                                                                on_leader_reply, operation);
    if (err != 0)
        return cake__operation_say(operation, err, "cannot ask group %s: %s", name, cake_strerror(err));
    cake__operation_begin_call(operation);
    return cake__operation_wait(operation, "waiting for the voters of group %s to change", name);
}

/* ---- The registers and the database ------------------------------------------------------------------------------ */

/* The database and its shards have fewer voters than the registers if some nodes do not serve the database. */
static void on_database(const cake_groups_report_t *report, void *arg)
{
    const cake__operation_t *operation = arg;
    const cake_group_state_t *replica = report->replica;
    resizing_t *resizing = operation->state;
    unsigned hosts = 0, voters = 0;
    if (strcmp(replica->name, CAKE__DATABASE_GROUP) != 0 && !cake__is_shard_name(replica->name))
        return;
    for (size_t i = 0; i < operation->node->told_count; i++)
        hosts += cake__roll_can_host(operation, &operation->node->told[i].member, replica->kind);
    for (size_t i = 0; i < replica->member_count; i++)
        voters += replica->members[i].is_voter;
    resizing->is_database_due |= voters != replica->member_count || voters > operation->request.count ||
                                 voters < cake__min_u64(hosts, operation->request.count);
}

static int store_count(cake__operation_t *operation)
{
    resizing_t *resizing = operation->state;
    cake_registers_t *registers = operation->parts.registers;
    const unsigned candidates = cake__voter_candidates(registers);
    if (candidates < operation->request.count)
        return cake__operation_say(operation, CAKE_ENOTENOUGHNODES,
                                   "%u voters require as many nodes, but only %u can vote now; add nodes first",
                                   operation->request.count, candidates);
    cake__record_t next = *cake__record(registers);
    next.replicas = (uint8_t)operation->request.count;
    return cake__intent_write(&resizing->intent, &next);
}

static int resize_voters(cake__operation_t *operation)
{
    resizing_t *resizing = operation->state;
    cake_registers_t *registers = operation->parts.registers;
    const cake__configuration_t *configuration = cake__configuration(registers);
    const unsigned count = operation->request.count;
    if (!resizing->is_stored && resizing->intent.err == CAKE_ENOTENOUGHNODES && !cake__has_majority(registers))
        return cake__operation_say(operation, CAKE_ENOTENOUGHNODES,
                                   "the voters have no majority; start the missing nodes, or run datacake recover");
    if (!cake__intent_read(&resizing->intent, operation))
        return CAKE__OPERATION_WAITS;
    resizing->is_stored |= resizing->intent.has_written;
    if (cake__record(registers)->replicas != count)
        return resizing->is_stored ? say_overtaken(operation) : store_count(operation);
    resizing->is_stored = true;
    if (!registers->options.is_manual && (configuration->new != 0 || configuration->count != count))
        return cake__operation_wait(operation, "waiting for the number of voters to change from %d to %u",
                                    __builtin_popcount(configuration->old), count);
    if (cake__roll_is_current(&resizing->roll) && resizing->roll.silent == 0 && !resizing->is_database_due)
        return cake__operation_say(
            operation, 0, "the replica count is %u%s", count,
            registers->options.is_manual
                ? "\nthe voters of the registers are manual: change them with datacake acceptors --set"
                : "");
    if (resizing->is_database_due)
        (void)cake__operation_wait(operation, "waiting for the voters of the consistent databases to change");
    else if (resizing->roll.silent != 0)
        (void)cake__operation_wait(operation, "waiting for node %u to report its replicas", resizing->roll.silent);
    if (cake__roll_is_due(&resizing->roll, operation)) {
        resizing->is_database_due = false;
        cake__roll_call(&resizing->roll, operation, CAKE__EXECUTED_KINDS, on_database);
    }
    return CAKE__OPERATION_WAITS;
}

static int step(cake__operation_t *operation)
{
    char why[CAKE__RECORD_OBSTACLE_BYTES];
    if (operation->request.count == 0 || operation->request.count > CAKE_ACCEPTORS_MAX)
        return cake__operation_say(operation, CAKE_EINVAL, "the replica count must be 1 to %u", CAKE_ACCEPTORS_MAX);
    if (operation->parts.registers == NULL)
        return cake__operation_say(operation, CAKE_ECONFLICT, "this node has no registers; use a node that has them");
    const resizing_t *resizing = operation->state;
    if (!resizing->is_stored && cake__record_needs_upgrade(operation->parts.registers, why))
        return cake__operation_say(operation, CAKE_EVERSION, "%s", why);
    return operation->request.group != NULL ? resize_group(operation) : resize_voters(operation);
}

const cake__cluster_action_t cake__cluster_replicas = {.state_size = sizeof(resizing_t), .step = step};
