/* replicas.c changes the number of voters. The count of the registers and the database is in the cluster record, and
 * the count of any other group is in that group's log. The coordinator and the leaders do the work. */
#include "cluster/intent.h"
#include "cluster/roll.h"
#include "group/placement.h"

typedef struct {
    cake__intent_t intent;
    cake__roll_t roll;
    bool is_stored;       /* The count has been stored, so any other count belongs to a later operation. */
    bool is_database_due; /* A replica of the database has reported other voters than it will have. */
    bool has_result;
    int result; /* This is the latest reply of the group's leader. */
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

static int resize_group(cake__operation_t *operation)
{
    resizing_t *resizing = operation->state;
    const char *name = operation->request.group;
    const unsigned count = operation->request.count;
    if (strcmp(name, CAKE__DATABASE_GROUP) == 0)
        return cake__operation_say(operation, CAKE_EINVAL, "group %s follows the voters, so omit the group", name);
    if (operation->parts.groups == NULL)
        return cake__operation_say(operation, CAKE_ECONFLICT, "this node has no groups; use a node that has them");
    if (resizing->has_result && resizing->result == 0)
        return cake__operation_say(operation, 0, "the replica count of group %s is %u", name, count);
    if (resizing->result == CAKE_ECONFLICT)
        return say_overtaken(operation);
    if (resizing->result == CAKE_ENOTFOUND)
        return cake__operation_say(operation, CAKE_ENOTFOUND, "there is no group %s", name);
    if (resizing->result == CAKE_ENOTENOUGHNODES && !resizing->is_stored)
        return cake__operation_say(operation, CAKE_ENOTENOUGHNODES,
                                   "group %s has no majority, or fewer than %u nodes can host it", name, count);
    const uint8_t item[CAKE__COUNT_REQUEST_BYTES] = {(uint8_t)count, !resizing->is_stored};
    cake_group_t *group;
    int err = cake_group_open(operation->parts.groups, name, NULL, NULL, &group);
    if (err == 0)
        err = cake__group_start_call(group, CAKE__GROUP_TRANSFER, cake__slice(item, sizeof item), on_leader_reply,
                                     operation);
    cake_group_close(group);
    if (err != 0)
        return cake__operation_say(operation, err, "cannot ask group %s: %s", name, cake_strerror(err));
    cake__operation_begin_call(operation);
    return cake__operation_wait(operation, "waiting for the voters of group %s to change", name);
}

/* ---- The registers and the database ------------------------------------------------------------------------------ */

/* The database has fewer voters than the registers if some nodes do not serve it. */
static void on_database(const cake_groups_report_t *report, void *arg)
{
    const cake__operation_t *operation = arg;
    const cake_group_state_t *replica = report->replica;
    resizing_t *resizing = operation->state;
    unsigned hosts = 0, voters = 0;
    if (strcmp(replica->name, CAKE__DATABASE_GROUP) != 0)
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
    if (resizing->roll.started_ns != 0 && resizing->roll.silent == 0 && !resizing->is_database_due)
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
        cake__roll_call(&resizing->roll, operation, CAKE__DATABASE_GROUP, on_database);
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
