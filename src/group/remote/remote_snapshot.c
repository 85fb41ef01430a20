/* remote_snapshot.c implements the action CAKE_GROUPS_SNAPSHOT. A node only starts its snapshot, and the caller polls
 * the replicas, so a large snapshot occupies no RPC worker. */
#include "group/remote/remote.h"
#include "group/replica.h"

#include <stdio.h>

#define SNAPSHOT_WAIT_MS 600000u
#define LEADER_WAIT_MS   10000u /* A leader, and a member that has just been invited, must appear within this time. */
#define REPLICAS_MAX     (2 * CAKE__RAFT_MEMBERS_MAX) /* Removed members may still report their replicas. */

typedef struct {
    uint16_t node_id;
    int err;
    uint64_t id, applied_index, snapshot_index;
    char why[200];
} replica_progress_t;

typedef struct {
    const char *name;
    cake_group_state_t leader; /* The strings are invalid. The term is 0 if no leader has reported. */
    replica_progress_t replicas[REPLICAS_MAX];
    size_t count;
} snapshot_poll_t;

int cake__group_start_snapshot(void *group)
{
    cake__group_replica_t *replica = ((cake_group_t *)group)->replica;
    if (replica == NULL)
        return CAKE_ENOTFOUND;
    replica->is_snapshot_due |= replica->applied > replica->raft.snapshot.index;
    cake__group_touch(group);
    return 0;
}

static void note_replica(const cake_groups_report_t *report, void *arg)
{
    snapshot_poll_t *poll = arg;
    const cake_group_state_t *state = report->replica;
    if (state == NULL || strcmp(state->name, poll->name) != 0 || poll->count == CAKE_COUNT_OF(poll->replicas))
        return;
    if (state->leader == report->node_id && state->term > poll->leader.term)
        poll->leader = *state;
    replica_progress_t *replica = &poll->replicas[poll->count++];
    *replica = (replica_progress_t){.node_id = report->node_id,
                                    .err = state->err,
                                    .id = state->id,
                                    .applied_index = state->applied_index,
                                    .snapshot_index = state->snapshot_index};
    (void)snprintf(replica->why, sizeof replica->why, "%.199s", state->why);
}

static const replica_progress_t *find_replica(const snapshot_poll_t *poll, uint16_t node_id)
{
    for (size_t i = 0; i < poll->count; i++) {
        if (poll->replicas[i].node_id == node_id &&
            (poll->replicas[i].id == poll->leader.id || poll->replicas[i].id == 0 || poll->leader.id == 0))
            return &poll->replicas[i];
    }
    return NULL;
}

typedef struct {
    cake_node_t *node;
    const cake_groups_operation_t *operation;
    cake_groups_outcome_t *outcome;
    uint64_t index;      /* Every snapshot must cover the log up to this index. */
    uint64_t missing_ns; /* From this time on, a leader or member that does not report is an error. */
} snapshot_order_t;

static int blame(const snapshot_order_t *order, int err, uint16_t node_id, const char *why)
{
    order->outcome->node_id = node_id;
    (void)snprintf(order->outcome->message, sizeof order->outcome->message, "node %u has taken no snapshot: %s",
                   node_id, why);
    return err;
}

/* Returns 0 if the member has its snapshot, CAKE_EBUSY if it may still take it, or an error. */
static int advance_member(const snapshot_order_t *order, const snapshot_poll_t *poll, uint16_t node_id)
{
    const replica_progress_t *replica = find_replica(poll, node_id);
    int result = 0;
    if (replica == NULL && cake__now_ns(order->node->env) < order->missing_ns)
        return CAKE_EBUSY;
    if (replica == NULL)
        return blame(order, CAKE_ENOTENOUGHNODES, node_id, "the node is down; start or remove it, and try again");
    if (replica->snapshot_index >= order->index)
        return 0;
    const bool is_slow = replica->err == CAKE_ETIMEDOUT || replica->err == CAKE_EBUSY;
    if (replica->applied_index >= order->index &&
        cake__groups_call_operate(order->node, node_id, order->operation, &result) == 0 && result == CAKE_EPARSE)
        return blame(order, CAKE_EVERSION, node_id, "the node runs Datacake 0.3.0; upgrade it first");
    /* A diverged replica keeps running, and a snapshot is the way to clear its report. */
    if (replica->err != 0 && !is_slow && replica->err != CAKE_ECONFLICT)
        return blame(order, CAKE_EUNAVAILABLE, node_id, replica->why);
    return CAKE_EBUSY;
}

/* A member that fails does not keep the other members from finishing. A new leader may have a shorter log. */
static int advance_members(snapshot_order_t *order, const snapshot_poll_t *poll)
{
    int err = 0;
    bool is_waiting = false;
    order->index = cake__min_u64(order->index, poll->leader.last_index);
    for (size_t i = 0; i < poll->leader.member_count; i++) {
        const int result = advance_member(order, poll, poll->leader.members[i].node_id);
        is_waiting |= result == CAKE_EBUSY;
        err = result != 0 ? result : err;
    }
    return is_waiting ? CAKE_EBUSY : err;
}

static int give_up(cake_groups_outcome_t *outcome, int err, const char *why)
{
    (void)snprintf(outcome->message, sizeof outcome->message, "%s", why);
    return err;
}

int cake__groups_snapshot_replicas(cake_node_t *node, const cake_groups_operation_t *operation,
                                   cake_groups_outcome_t *outcome)
{
    const uint64_t deadline_ns = cake__deadline_ns(node->env, SNAPSHOT_WAIT_MS);
    snapshot_order_t order = {node, operation, outcome, UINT64_MAX, cake__deadline_ns(node->env, LEADER_WAIT_MS)};
    for (uint64_t leaderless_ns = order.missing_ns;;) {
        snapshot_poll_t poll = {.name = operation->group};
        outcome->message[0] = 0;
        int err = cake__groups_inspect_members(node, operation->group, note_replica, &poll);
        if (err != 0)
            return err;
        if (poll.leader.term != 0) {
            leaderless_ns = cake__deadline_ns(node->env, LEADER_WAIT_MS);
            if ((err = advance_members(&order, &poll)) == 0)
                outcome->last_index = order.index;
            if (err != CAKE_EBUSY)
                return err;
        } else if (cake__now_ns(node->env) >= leaderless_ns) {
            return give_up(outcome, CAKE_ENOTENOUGHNODES,
                           "cannot take snapshots, because the group has no leader; check with datacake groups");
        }
        if (cake__groups_pause(node, operation, deadline_ns) != 0)
            return give_up(outcome, CAKE_EUNCERTAIN,
                           "the snapshots are not complete yet; check with datacake groups, and try again");
    }
}
