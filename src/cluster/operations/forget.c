/* forget.c removes a node. The operation only stores the intent and reports the progress, and register/decommission.c
 * describes who does the work.
 *
 * A stopped node always leaves the store, as in version 0.3.0. If its votes cannot move, the operation still succeeds,
 * and says what to do next. A running node is drained only if its votes can move, or if they may end. */
#include "cluster/operations/drain_room.h"
#include "cluster/operations/intent.h"
#include "cluster/operations/loss_list.h"
#include "cluster/operations/roll.h"
#include "cluster/operations/shard_removal.h"
#include "group/group.h"
#include "group/placement/ring.h"
#include "register/view.h"
#include "store/replicas/join.h"
#include "store/replicas/peers.h"
#include "store/replicas/removal.h"

#include <stdio.h>

#define SUCCESSOR_MS 10000u /* A successor that is only restarting returns within this time. */

/* A quorum is that of the registers or of a group. The later outlooks are worse. */
typedef enum {
    HAS_MOVED,       /* The quorum does not count the node. */
    CAN_MOVE,        /* Another node can take the vote. */
    CAN_SHRINK,      /* The quorum can continue with one voter less. */
    NEEDS_NODE,      /* The remaining voters would have no live majority. */
    HAS_NO_MAJORITY, /* The quorum cannot change. */
    OUTLOOKS
} outlook_t;

typedef struct {
    cake__intent_t intent;
    cake__roll_t roll;
    char groups[OUTLOOKS][CAKE_GROUP_NAME_MAX + 1]; /* The latest roll call has found a group with this outlook. */
    unsigned outlooks, previous_outlooks;           /* These sets belong to the latest two roll calls. */
    bool is_draining;                               /* The record has had the node's drain. */
    bool has_seen_stop;                             /* The latest step has found the draining node down. */
    bool is_removed;                                /* The drain has finished, or the node was stopped. */
    uint64_t storage;                               /* The drain concerns this disk. */
    uint64_t confirm_ns; /* A drain that has lost its successor asks for confirm at this time, unless it is 0. */
    cake__shard_drain_t shards;
    cake__drain_room_t room;
} removal_t;

/* ---- The node's votes -------------------------------------------------------------------------------------------- */

static bool is_listed(const cake_group_state_t *replica, uint16_t node_id, bool as_voter)
{
    for (size_t i = 0; i < replica->member_count; i++) {
        if (replica->members[i].node_id == node_id && (!as_voter || replica->members[i].is_voter))
            return true;
    }
    return false;
}

/* Every removal makes several shards exchange members, and such a shard has extra voters for a while. */
static unsigned count_needed_voters(const cake__operation_t *operation, const char *group, unsigned voters)
{
    const cake_groups_t *groups = operation->parts.groups;
    const unsigned wanted = groups != NULL && cake__is_shard_name(group) ? cake__groups_wanted_replicas(groups) : 0;
    return wanted != 0 && wanted < voters ? wanted : voters;
}

static outlook_t judge_group(const cake__operation_t *operation, const cake_group_state_t *replica)
{
    const uint16_t node_id = operation->request.node_id;
    unsigned voters = 0, reachable = 0, staying = 0, alive = 0, spare = 0;
    if (!is_listed(replica, node_id, true))
        return is_listed(replica, node_id, false) ? CAN_MOVE : HAS_MOVED;
    for (size_t i = 0; i < replica->member_count; i++) {
        const cake_group_member_t *member = &replica->members[i];
        const bool stays =
            member->node_id != node_id && !cake__is_departing(operation->parts.registers, member->node_id);
        voters += member->is_voter;
        reachable += member->is_voter && member->is_reachable;
        staying += member->is_voter && stays;
        alive += member->is_voter && stays && member->is_reachable;
    }
    for (size_t i = 0; i < operation->node->told_count; i++) {
        const cake_member_t *member = &operation->node->told[i].member;
        spare += member->node_id != node_id && !is_listed(replica, member->node_id, true) &&
                 cake__roll_can_host(operation, member, replica->kind);
    }
    if (2 * reachable <= voters && replica->leader == 0)
        return HAS_NO_MAJORITY;
    if (staying + spare >= count_needed_voters(operation, replica->name, voters))
        return CAN_MOVE;
    return 2 * (alive + spare) > staying + spare ? CAN_SHRINK : NEEDS_NODE;
}

static void on_replica(const cake_groups_report_t *report, void *arg)
{
    const cake__operation_t *operation = arg;
    removal_t *removal = operation->state;
    const outlook_t outlook = judge_group(operation, report->replica);
    removal->outlooks |= 1u << outlook;
    if (outlook != HAS_MOVED && report->node_id == operation->request.node_id)
        cake__drain_room_add(&removal->room, operation, report->replica);
    snprintf(removal->groups[outlook], sizeof removal->groups[0], "%s", report->replica->name);
}

static outlook_t judge_registers(cake_registers_t *registers, uint16_t node_id)
{
    const cake__configuration_t *configuration = cake__configuration(registers);
    bool is_counted = false;
    for (unsigned i = 0; i < configuration->count; i++)
        is_counted |= configuration->voters[i].node_id == node_id;
    if (!cake__is_voter(registers, node_id))
        return is_counted ? CAN_MOVE : HAS_MOVED;
    const cake__voter_forecast_t forecast = cake__voters_without(registers, node_id);
    if (2 * forecast.alive <= forecast.count)
        return NEEDS_NODE;
    const cake__voters_t voters = configuration->new != 0 ? configuration->new : configuration->old;
    const unsigned chosen = cake__record(registers)->replicas;
    return forecast.count >= (unsigned)__builtin_popcount(voters) || forecast.count == chosen ? CAN_MOVE : CAN_SHRINK;
}

typedef struct {
    outlook_t outlook;
    char quorum[CAKE_GROUP_NAME_MAX + sizeof "group "];
} verdict_t;

/* Returns the worst outlook up to the limit. Manual voters of the registers do not count. */
static verdict_t judge_votes(const cake__operation_t *operation, outlook_t limit)
{
    const removal_t *removal = operation->state;
    cake_registers_t *registers = operation->parts.registers;
    verdict_t verdict = {judge_registers(registers, operation->request.node_id), "the cluster"};
    if (registers->options.is_manual || verdict.outlook > limit)
        verdict.outlook = HAS_MOVED;
    for (outlook_t outlook = limit; outlook > verdict.outlook; outlook--) {
        if (removal->groups[outlook][0] != 0) {
            verdict.outlook = outlook;
            snprintf(verdict.quorum, sizeof verdict.quorum, "group %s", removal->groups[outlook]);
        }
    }
    return verdict;
}

static int call_roll(cake__operation_t *operation)
{
    removal_t *removal = operation->state;
    if (removal->roll.silent != 0)
        (void)cake__operation_wait(operation, "waiting for node %u to report its replicas", removal->roll.silent);
    if (cake__roll_is_due(&removal->roll, operation)) {
        removal->previous_outlooks = removal->outlooks;
        removal->outlooks = 0;
        memset(removal->groups, 0, sizeof removal->groups);
        removal->room.groups.count = 0;
        cake__roll_call(&removal->roll, operation, "", on_replica);
    }
    return CAKE__OPERATION_WAITS;
}

/* During joint consensus, a group reports the node and its successor as voters, and so seems to lack a successor. An
 * obstacle therefore counts only after two roll calls. */
static bool has_roll(const removal_t *removal)
{
    return cake__roll_is_current(&removal->roll) && removal->roll.silent == 0 &&
           (removal->outlooks & ~removal->previous_outlooks) >> CAN_SHRINK == 0;
}

static int wait_for_vote(cake__operation_t *operation, const verdict_t *verdict)
{
    const removal_t *removal = operation->state;
    if (removal->roll.silent == 0)
        (void)cake__operation_wait(operation, "waiting for node %u to lose its vote in %s", operation->request.node_id,
                                   verdict->quorum);
    return call_roll(operation);
}

static int store_decommission(cake__operation_t *operation, cake__decommission_stage_t stage)
{
    removal_t *removal = operation->state;
    cake__record_t next = *cake__record(operation->parts.registers);
    const cake__decommission_t decommission = {removal->storage, stage, operation->request.node_id,
                                               operation->request.confirm};
    if (!cake__record_put(&next, decommission))
        return cake__operation_say(operation, CAKE_ECONFLICT, "%u nodes are draining already", CAKE__DECOMMISSIONS_MAX);
    if (operation->request.confirm)
        (void)cake__confirm_removals(operation->parts.registers, &next);
    return cake__intent_write(&removal->intent, &next);
}

/* Returns whether the operator has passed --confirm, but the cluster record does not yet let the quorums drop this node
 * and all removed nodes without successors. */
static bool has_new_confirmation(const cake__operation_t *operation, const cake__decommission_t *decommission)
{
    cake__record_t next = *cake__record(operation->parts.registers);
    return operation->request.confirm &&
           (!decommission->may_shrink || cake__confirm_removals(operation->parts.registers, &next));
}

/* ---- A stopped node ---------------------------------------------------------------------------------------------- */

static int say_removed(cake__operation_t *operation)
{
    cake__loss_list_retire(operation);
    return cake__operation_say(operation, 0, "node %u was removed from the cluster", operation->request.node_id);
}

static int finish_removal(cake__operation_t *operation)
{
    cake_registers_t *registers = operation->parts.registers;
    const verdict_t verdict = judge_votes(operation, HAS_NO_MAJORITY);
    (void)say_removed(operation);
    cake__shards_say_shortage(operation);
    if (verdict.outlook == HAS_NO_MAJORITY)
        return cake__operation_say(operation, 0, "%s has no majority: start its other nodes, or run datacake recover",
                                   verdict.quorum);
    if (verdict.outlook == NEEDS_NODE)
        return cake__operation_say(operation, 0, "its vote in %s moves when you add a node", verdict.quorum);
    if (verdict.outlook == CAN_SHRINK)
        return cake__operation_say(
            operation, 0,
            "its vote in %s moves when you add a node; to continue with fewer voters instead, repeat with --confirm",
            verdict.quorum);
    if (registers->options.is_manual && cake__is_voter(registers, operation->request.node_id))
        return cake__operation_say(operation, 0,
                                   "it is still a manual voter: replace it with datacake acceptors --set");
    return 0;
}

static int move_votes(cake__operation_t *operation)
{
    removal_t *removal = operation->state;
    cake_registers_t *registers = operation->parts.registers;
    char why[CAKE__RECORD_OBSTACLE_BYTES];
    if (registers == NULL || cake__configuration(registers)->set == 0)
        return say_removed(operation);
    if (!cake__has_majority(registers) && (removal->intent.err != 0 || cake__registers_refusal(registers) != 0))
        return cake__operation_say(operation, say_removed(operation),
                                   "the voters have no majority, so only the store has changed: start the other nodes "
                                   "and repeat this command, or run datacake recover");
    if (cake__record_needs_upgrade(registers, why))
        return cake__operation_say(operation, say_removed(operation), "its votes may move only later, because %s", why);
    if (!cake__intent_read(&removal->intent, operation))
        return CAKE__OPERATION_WAITS;
    const cake__decommission_t *decommission = cake__record_find(cake__record(registers), operation->request.node_id);
    const bool was_drained = decommission != NULL && decommission->stage == CAKE__IS_REMOVED;
    removal->storage = was_drained ? decommission->storage : 0;
    if (decommission == NULL || decommission->stage == CAKE__IS_DRAINING ||
        has_new_confirmation(operation, decommission))
        return store_decommission(operation, was_drained ? CAKE__IS_REMOVED : CAKE__IS_FORGOTTEN);
    const verdict_t verdict = judge_votes(operation, decommission->may_shrink ? CAN_SHRINK : CAN_MOVE);
    if (verdict.outlook != HAS_MOVED)
        return wait_for_vote(operation, &verdict);
    if (cake__shards_await_replacement(operation, operation->request.node_id))
        return CAKE__OPERATION_WAITS;
    return has_roll(removal) ? finish_removal(operation) : call_roll(operation);
}

static bool is_known(const cake__operation_t *operation, const cake__peer_t *peer)
{
    const cake_registers_t *registers = operation->parts.registers;
    const uint16_t node_id = operation->request.node_id;
    return (peer != NULL && peer->length > 0) || cake__node_told(operation->node, node_id) != NULL ||
           (registers != NULL &&
            (cake__is_voter(registers, node_id) || cake__record_find(cake__record(registers), node_id) != NULL));
}

static bool may_have_shards(const cake_store_t *store)
{
    return store != NULL && (store->sharding->version != 0 || cake__join_is_outside(store));
}

static void list_losses(cake__operation_t *operation)
{
    (void)cake__shards_say_missing_reports(operation);
    (void)cake__shards_say_losses(operation, operation->request.node_id);
}

static bool are_losses_accepted(cake__operation_t *operation)
{
    const uint16_t node_id = operation->request.node_id;
    cake__loss_list_check(operation, list_losses);
    const bool lacks_reports = cake__shards_say_missing_reports(operation);
    const bool has_losses = cake__shards_say_losses(operation, node_id);
    if (operation->request.confirm || !(has_losses || lacks_reports))
        return true;
    cake__loss_list_publish(operation);
    if (has_losses)
        (void)cake__operation_say(
            operation, 0,
            "shards depend on node %u; start the node and add --drain, or repeat with --confirm to accept the loss",
            node_id);
    else
        (void)cake__operation_say(operation, 0, "to remove node %u despite that risk, repeat with --confirm", node_id);
    return false;
}

static int remove_stopped(cake__operation_t *operation)
{
    removal_t *removal = operation->state;
    cake_store_t *store = operation->parts.store;
    const uint16_t node_id = operation->request.node_id;
    const cake__peer_t *peer = store == NULL ? NULL : cake__peer_find(store, node_id);
    if (!removal->is_removed && may_have_shards(store) && cake__shards_await_reports(operation))
        return CAKE__OPERATION_WAITS;
    if (!removal->is_removed && !is_known(operation, peer))
        return cake__operation_say(operation, CAKE_ENOTFOUND, "there is no such replica");
    if (!removal->is_removed && !are_losses_accepted(operation))
        return cake__operation_ask_to_confirm(operation);
    removal->is_removed = true;
    if (peer != NULL && peer->length == 0)
        (void)cake__store_remove(store, node_id); /* A member that never joined blocks a bootstrap too. */
    if (peer != NULL && (peer->is_replica || peer->settling.stored != peer->length)) {
        if (peer->is_replica)
            (void)cake__store_remove(store, node_id);
        return cake__operation_wait(operation, "removing node %u from the store", node_id);
    }
    return move_votes(operation);
}

/* ---- A running node ---------------------------------------------------------------------------------------------- */

static int ask_to_shrink(cake__operation_t *operation, const verdict_t *verdict)
{
    (void)cake__operation_say(operation, 0,
                              "no other node can take the vote of node %u, so %s would have fewer voters and "
                              "tolerate fewer failures; add a node first, or repeat with --confirm",
                              operation->request.node_id, verdict->quorum);
    return cake__operation_ask_to_confirm(operation);
}

static int begin_drain(cake__operation_t *operation)
{
    removal_t *removal = operation->state;
    cake_registers_t *registers = operation->parts.registers;
    const uint16_t node_id = operation->request.node_id;
    if (registers->options.is_manual && cake__is_voter(registers, node_id))
        return cake__operation_say(operation, CAKE_ECONFLICT,
                                   "node %u is a manual voter: first replace it with datacake acceptors --set",
                                   node_id);
    if (!has_roll(removal))
        return call_roll(operation);
    if (!cake__drain_room_survey(&removal->room, operation) || !cake__shard_drain_survey(&removal->shards, operation))
        return CAKE__OPERATION_WAITS;
    const verdict_t verdict = judge_votes(operation, HAS_NO_MAJORITY);
    if (verdict.outlook >= NEEDS_NODE)
        return cake__operation_say(operation, CAKE_ENOTENOUGHNODES,
                                   "%s would have no majority without node %u: first start or add another node",
                                   verdict.quorum, node_id);
    if (cake__drain_room_say_lack(&removal->room, operation))
        return CAKE_ECONFLICT;
    /* A confirmation also accepts this risk, so every request for a confirmation must mention the risk. */
    const bool may_lack_room = !operation->request.confirm && cake__drain_room_say_risk(&removal->room, operation);
    if (cake__shard_drain_is_blocked(&removal->shards, operation->request.confirm))
        return cake__shard_drain_refuse(&removal->shards);
    if (verdict.outlook == CAN_SHRINK && !operation->request.confirm)
        return ask_to_shrink(operation, &verdict);
    if (may_lack_room)
        return cake__operation_ask_to_confirm(operation);
    return store_decommission(operation, CAKE__IS_DRAINING);
}

/* A node can get a vote just before its decommission reaches the last stage, and then stays until that vote has
 * moved. */
static int watch_drain(cake__operation_t *operation, const cake__decommission_t *decommission)
{
    removal_t *removal = operation->state;
    const uint16_t node_id = operation->request.node_id;
    if (has_new_confirmation(operation, decommission))
        return store_decommission(operation, decommission->stage);
    if (!cake__shard_drain_survey(&removal->shards, operation))
        return CAKE__OPERATION_WAITS;
    const verdict_t verdict = judge_votes(operation, HAS_NO_MAJORITY);
    const bool is_blocked = cake__shard_drain_is_blocked(&removal->shards, decommission->may_shrink);
    if (!is_blocked && (verdict.outlook != CAN_SHRINK || decommission->may_shrink))
        removal->confirm_ns = 0;
    else if (removal->confirm_ns == 0)
        removal->confirm_ns = cake__deadline_ns(operation->node->env, SUCCESSOR_MS);
    else if (cake__now_ns(operation->node->env) >= removal->confirm_ns)
        return is_blocked ? cake__shard_drain_refuse(&removal->shards) : ask_to_shrink(operation, &verdict);
    if (verdict.outlook > CAN_SHRINK && has_roll(operation->state))
        (void)cake__operation_wait(operation, "waiting for a node that can take the vote of node %u in %s", node_id,
                                   verdict.quorum);
    else if (verdict.outlook != HAS_MOVED)
        return wait_for_vote(operation, &verdict);
    else if (decommission->stage == CAKE__IS_REMOVED)
        (void)cake__operation_wait(operation, "waiting for node %u to leave", node_id);
    else if (!cake__shard_drain_wait(&removal->shards) && has_roll(operation->state))
        (void)cake__operation_wait(operation, "waiting for node %u to deliver its writes", node_id);
    return call_roll(operation);
}

static int drain_running(cake__operation_t *operation)
{
    removal_t *removal = operation->state;
    cake_registers_t *registers = operation->parts.registers;
    const uint16_t node_id = operation->request.node_id;
    char why[CAKE__RECORD_OBSTACLE_BYTES];
    cake__acceptor_status_t acceptor_status;
    if (!removal->is_draining && cake__record_needs_upgrade(registers, why))
        return cake__operation_say(operation, CAKE_EVERSION, "%s", why);
    if (!removal->is_draining && removal->intent.err == CAKE_ENOTENOUGHNODES && !cake__has_majority(registers))
        return cake__operation_say(operation, CAKE_ENOTENOUGHNODES,
                                   "the voters have no majority; start the missing nodes, or run datacake recover");
    if (!cake__intent_read(&removal->intent, operation))
        return CAKE__OPERATION_WAITS;
    removal->is_draining |= removal->intent.has_written;
    if (!cake__acceptor_status_of(registers, node_id, &acceptor_status))
        return removal->is_draining
                   ? cake__operation_wait(operation, "waiting for node %u to start", node_id)
                   : cake__operation_say(operation, CAKE_ECONFLICT,
                                         "node %u has no registers, so it cannot be drained; stop it first", node_id);
    if (removal->is_draining && acceptor_status.storage != removal->storage)
        return cake__operation_say(operation, CAKE_ECONFLICT, "node %u has joined again with another disk", node_id);
    removal->storage = acceptor_status.storage;
    const cake__decommission_t *decommission = cake__decommission_of(registers, node_id);
    removal->is_draining |= decommission != NULL;
    return decommission == NULL ? begin_drain(operation) : watch_drain(operation, decommission);
}

/* A node that is down may have writes that no other node has. It may also just seem down to a node that has restarted.
 * A drained node leaves right after its last write of the record, so only a later read shows the end of its drain. */
static int drain_stopped(cake__operation_t *operation)
{
    removal_t *removal = operation->state;
    cake_registers_t *registers = operation->parts.registers;
    if (!removal->has_seen_stop)
        removal->intent.called_ns = 0;
    removal->has_seen_stop = true;
    if (!cake__intent_read(&removal->intent, operation))
        return CAKE__OPERATION_WAITS;
    const cake__decommission_t *decommission = cake__record_find(cake__record(registers), operation->request.node_id);
    cake_store_t *store = operation->parts.store;
    const cake__peer_t *peer = store == NULL ? NULL : cake__peer_find(store, operation->request.node_id);
    const cake__decommission_stage_t stage = decommission == NULL ? CAKE__IS_FORGOTTEN : decommission->stage;
    if (stage == CAKE__IS_REMOVED || (stage == CAKE__IS_FORGOTTEN && (peer == NULL || !peer->is_replica)))
        return remove_stopped(operation);
    return cake__operation_wait(operation,
                                "node %u is down, and may have undelivered writes: start it, or repeat without --drain",
                                operation->request.node_id);
}

static int step(cake__operation_t *operation)
{
    removal_t *removal = operation->state;
    cake_registers_t *registers = operation->parts.registers;
    const uint16_t node_id = operation->request.node_id;
    const cake_member_t *member = cake__node_told(operation->node, node_id);
    const bool is_self = node_id == operation->node->id, may_drain = operation->request.drain && registers != NULL;
    if (node_id == 0)
        return cake__operation_say(operation, CAKE_EINVAL, "the node ID must be 1 to 65535");
    if (registers != NULL && cake__voter_facts(registers).is_removed)
        return is_self ? say_removed(operation)
                       : cake__operation_say(operation, CAKE_ECONFLICT, "this node has been removed; use another node");
    if (!is_self && (member == NULL || !cake__member_is_live(member)))
        return may_drain && !removal->is_removed ? drain_stopped(operation) : remove_stopped(operation);
    removal->has_seen_stop = false;
    if (!is_self && member->status == CAKE_SUSPECT)
        return cake__operation_wait(operation, "waiting to see whether node %u is down", node_id);
    if (removal->is_removed)
        return cake__operation_say(operation, CAKE_ECONFLICT, "node %u has started again during its removal", node_id);
    if (may_drain)
        return drain_running(operation);
    if (is_self)
        return cake__operation_say(operation, CAKE_ECONFLICT,
                                   "this node cannot remove itself while it is alive; stop it, then run datacake "
                                   "forget against another node%s",
                                   registers != NULL ? ", or add --drain" : "");
    return cake__operation_say(operation, CAKE_ECONFLICT, "cannot remove a node that is alive; stop it first%s",
                               registers != NULL ? ", or add --drain" : "");
}

const cake__cluster_action_t cake__cluster_forget = {.state_size = sizeof(removal_t), .step = step};
