/* groups.c reports the problems of the groups, as the replicas of this node see them. A group without a majority
 * denies a signal only through the Redis port, and only if the port has no other group with keys. */
#include "cluster/health/health.h"
#include "group/inventory/inventory.h"
#include "group/replica.h"

#include <inttypes.h>

#define LAG_ENTRIES_MAX 10000u /* The alert rules in packaging/monitoring have the same threshold. */
#define WAL_HANG_MS     10000u

cake_quorum_t cake_group_quorum(const cake_group_state_t *state)
{
    unsigned voters = 0, up = 0;
    for (size_t i = 0; state != NULL && i < state->member_count; i++) {
        voters += state->members[i].is_voter;
        up += state->members[i].is_voter && state->members[i].is_reachable;
    }
    return cake__quorum_of(voters, up);
}

static void check_lag(cake__assessment_t *assessment, const cake_group_state_t *state)
{
    for (size_t i = 0; i < state->member_count; i++) {
        const cake_group_member_t *member = &state->members[i];
        if (!member->is_reachable || member->lag <= LAG_ENTRIES_MAX)
            continue;
        const cake__node_set_t nodes = {{member->node_id}, 1};
        cake__assessment_report(
            assessment, (cake__problem_t){"group_lag", CAKE_SEVERITY_WARNING, .group = state->name, .nodes = &nodes},
            "Node %u lags %" PRIu64 " log entries behind the leader of group %s.\n"
            "If the lag does not shrink, check the disk, the CPU load and the network of node %u.",
            member->node_id, member->lag, state->name, member->node_id);
    }
}

/* A voter has lost its replica if its node is up although the voter is unreachable. */
static void find_missing(const cake_groups_t *groups, const cake_group_state_t *state, cake__node_set_t *down,
                         cake__node_set_t *lost)
{
    for (size_t i = 0; i < state->member_count; i++) {
        const cake_group_member_t *member = &state->members[i];
        if (!member->is_voter || member->is_reachable)
            continue;
        const cake__group_peer_t *peer = cake__group_peer_find(groups, member->node_id);
        cake__node_set_add(down, member->node_id);
        if (peer != NULL && peer->is_up)
            cake__node_set_add(lost, member->node_id);
    }
}

static bool is_executed_kind(const char *kind)
{
    return strncmp(kind, CAKE__EXECUTED_KINDS, strlen(CAKE__EXECUTED_KINDS)) == 0;
}

/* Returns whether most voters have lost their data, which explains the errors of their replicas. */
static bool check_voters(cake__assessment_t *assessment, const cake_group_state_t *state)
{
    const cake_quorum_t quorum = cake_group_quorum(state);
    const unsigned members = cake__count_live_members(assessment->node);
    const char *name = state->name;
    cake__node_set_t down = {0}, lost = {0};
    find_missing(assessment->parts.groups, state, &down, &lost);
    cake__problem_t leaderless = {"group_no_leader", CAKE_SEVERITY_CRITICAL, .group = name, .nodes = &down};
    cake__problem_t fragile = {"group_redundancy", CAKE_SEVERITY_WARNING, .group = name, .nodes = &down};
    const bool is_lost = lost.count > 0 && 2 * lost.count >= quorum.voters;
    if (is_lost) {
        leaderless.nodes = &lost;
        cake__assessment_report(assessment, leaderless,
                                "Group %s has no leader and is unavailable, because its data on %s is lost, damaged or "
                                "restored from a backup.\n"
                                "A recovery loses the writes that all running replicas lack, so first start every node "
                                "that has a replica. Damaged logs repair each other up to the first write without an "
                                "intact copy. To continue with the running replicas, run: datacake recover",
                                name, cake__phrase_nodes(&lost).text);
    } else if (down.count > 0 && 2 * quorum.up <= quorum.voters) {
        cake__assessment_report(assessment, leaderless,
                                "Group %s has no leader and is unavailable, because only %u of %u voters are up.\n"
                                "%s. If the majority is permanently lost, run: datacake recover",
                                name, quorum.up, quorum.voters, cake__phrase_revival(assessment->node, &down).text);
    } else if (down.count > 0 && state->lacks_majority) {
        cake__assessment_report(assessment, leaderless,
                                "Group %s has no leader and is unavailable, because its voters were changing, and it "
                                "needs a majority of both the old and the new voters.\n"
                                "%s. If the majority is permanently lost, run: datacake recover",
                                name, cake__phrase_revival(assessment->node, &down).text);
    } else if (state->leader == 0) {
        cake__assessment_report(assessment, leaderless,
                                "Group %s has no leader and is unavailable, although %u of %u voters are up.\n"
                                "An election takes a few seconds. If the state persists, run: datacake groups",
                                name, quorum.up, quorum.voters);
    } else if (down.count > 0) {
        cake__assessment_report(assessment, fragile,
                                "Only %u of %u voters of group %s are up, so the group %s.\n"
                                "%s. If a node is permanently lost, replace it, or run: datacake forget ID",
                                quorum.up, quorum.voters, name, cake__phrase_tolerance(quorum).text,
                                cake__phrase_revival(assessment->node, &down).text);
    } else if (quorum.voters < CAKE__REDUNDANT_VOTERS && members >= CAKE__REDUNDANT_VOTERS) {
        const bool follows_voters = is_executed_kind(state->kind);
        fragile.severity = CAKE_SEVERITY_ADVICE;
        cake__assessment_report(assessment, fragile,
                                "Group %s has only %u voter%s among %u nodes, so one failure can make it unavailable.\n"
                                "Give at least three nodes the same %s, and run: datacake replicas 3%s%s",
                                name, quorum.voters, quorum.voters == 1 ? "" : "s", members,
                                follows_voters ? "--redis-db flags" : "state machine",
                                follows_voters ? "" : " --group ", follows_voters ? "" : name);
    }
    return is_lost;
}

/* A new replica has the group's first configuration until it has received the leader's snapshot or log. */
static bool is_copying(const cake__group_replica_t *replica)
{
    const cake__raft_t *raft = &replica->raft;
    return raft->leader != 0 && cake__raft_config_select(&raft->config, raft->self) == 0;
}

/* A restored server keeps the groups of programs until the programs have joined, and must serve meanwhile. */
static bool awaits_program(const cake_group_t *group)
{
    const cake_groups_t *groups = group->groups;
    size_t executed = 0;
    for (size_t i = 0; i < groups->options.machine_count; i++)
        executed += is_executed_kind(groups->kinds[i].kind);
    return executed == groups->options.machine_count && !is_executed_kind(group->kind);
}

static void check_replica(const cake_group_state_t *state, void *arg)
{
    cake__assessment_t *assessment = arg;
    const cake_group_t *group = cake__map_get_u64(&assessment->parts.groups->by_id, state->id);
    const unsigned id = assessment->node->id;
    /* A split denies no signal, because an unready node would stop the rolling upgrade that the remedy requires. */
    if (state->is_split) {
        cake__assessment_report(
            assessment, (cake__problem_t){"group_split", CAKE_SEVERITY_CRITICAL, .group = state->name},
            "Group %s is split: it was created twice, so its replicas reject writes, and reads depend on "
            "the node.\n"
            "No data has been discarded. Upgrade all nodes. To compare the sides and keep one, run: datacake recover",
            state->name);
        return;
    }
    if (state->is_settling)
        return;
    check_lag(assessment, state);
    const bool is_lost = !is_copying(group->replica) && check_voters(assessment, state);
    const bool blocks_port = cake__group_executor(group) != NULL && cake__replica_is_log_full(group->replica);
    const unsigned denied = (group->replica->failure != 0 && !awaits_program(group)) || blocks_port ? CAKE__UNREADY : 0;
    const bool is_explained = is_lost && denied == 0 && group->replica->storage != CAKE__STORAGE_DAMAGED &&
                              !cake__replica_is_active(group->replica);
    if (state->err != 0 && !is_explained)
        cake__assessment_report(
            assessment,
            (cake__problem_t){"group_replica_error", CAKE_SEVERITY_WARNING, denied, state->err, state->name},
            "The replica of group %s on node %u has an error. %s\nRead the log of node %u, and run: datacake groups",
            state->name, id, state->why, id);
}

static void report_lost(const cake_group_state_t *state, void *assessment)
{
    const cake__node_set_t nobody = {0};
    cake__assessment_report(
        assessment, (cake__problem_t){"group_lost", CAKE_SEVERITY_CRITICAL, .group = state->name, .nodes = &nobody},
        "Group %s is lost, because no member has a replica of it.\n"
        "Restore a backup. To start again with an empty group instead, run: datacake recover",
        state->name);
}

/* The replicas of a shard report its problems, but all of them may be down. */
static void check_remote_shards(cake__assessment_t *assessment)
{
    CAKE__GROUPS_FOR_EACH(group, assessment->parts.groups)
    {
        if (group->is_shard && group->id != 0 && group->replica == NULL && !cake__group_is_lost(group) &&
            cake__feed_state(group).is_silent)
            cake__assessment_report(
                assessment, (cake__problem_t){"group_no_leader", CAKE_SEVERITY_CRITICAL, .group = group->name},
                "Group %s has no leader that the node can reach, so the keys of that shard are "
                "unavailable.\n"
                "Start the nodes that are down. If they are permanently lost, run: datacake recover",
                group->name);
    }
}

static void check_wal(cake__assessment_t *assessment)
{
    const cake__wal_t *wal = assessment->parts.groups->wal;
    const bool hangs = wal->state == CAKE__WAL_WRITING &&
                       cake__now_ns(assessment->node->env) - wal->started_ns > WAL_HANG_MS * CAKE_NS_PER_MS;
    const int err = hangs ? CAKE_ETIMEDOUT : wal->failure;
    if (err != 0)
        cake__assessment_report(assessment,
                                (cake__problem_t){"log_unwritable", CAKE_SEVERITY_CRITICAL, CAKE__UNREADY, err},
                                "Node %u cannot write the log of its groups (%s), so its replicas do not vote.\n"
                                "Check the disk and its free space, and read the log of node %u.",
                                assessment->node->id, cake_strerror(err), assessment->node->id);
}

void cake__health_check_groups(cake__assessment_t *assessment)
{
    cake_groups_t *groups = assessment->parts.groups;
    if (groups == NULL)
        return;
    check_wal(assessment);
    cake__groups_list_lost(groups, report_lost, assessment);
    check_remote_shards(assessment);
    const int err = cake_groups_list(groups, check_replica, assessment);
    if (err != 0)
        cake__assessment_deny(assessment, CAKE__UNREADY | CAKE__UNSAFE, err, "this node is closing its groups");
}
