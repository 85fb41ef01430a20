/* check_groups.c implements the checkers "elections", "groups" and "idle", which apply to any state machine. A node
 * reports its replicas whenever it writes to its WAL, which every new leader and every new configuration causes. */
#include "sim/workloads/groups.h"
#include "sim/waivers.h"

#include "group/inventory/inventory.h"
#include "group/replica.h"

#include <inttypes.h>
#include <stdio.h>

#define IDLE_NS       (2 * CAKE__SECOND_NS)
#define WAL_BYTES_MAX (8u << 20)

static cake__observed_group_t *group_of(cake__list_t *link)
{
    return CAKE_CONTAINER_OF(link, cake__observed_group_t, link);
}

cake__observed_group_t *cake__observed_group(cake__trial_t *trial, const char *name)
{
    CAKE_LIST_FOR_EACH(link, &trial->groups->observed)
    {
        if (strcmp(group_of(link)->name, name) == 0)
            return group_of(link);
    }
    cake__observed_group_t *group = cake__sim_alloc(sizeof *group);
    snprintf(group->name, sizeof group->name, "%s", name);
    cake__map_init(&group->leaders, &cake__libc_alloc);
    cake__list_init(&group->link);
    cake__list_push_back(&trial->groups->observed, &group->link);
    return group;
}

static uint64_t nodes_with_lost_disks(const cake__trial_t *trial)
{
    uint64_t lost = 0;
    for (uint32_t i = 0; i < trial->node_count; i++)
        lost |= (uint64_t)trial->nodes[i]->has_lost_disk << i;
    return lost;
}

/* The inventory finds a group unless its only replica is lost too. */
bool cake__may_groups_form_twice(const cake__trial_t *trial)
{
    const struct cake__trial_groups *all = trial->groups;
    if (all->is_restoring || !all->has_lost_registers)
        return false;
    CAKE_LIST_FOR_EACH(link, &all->observed)
    {
        if ((group_of(link)->essential_nodes & nodes_with_lost_disks(trial)) != 0)
            return true;
    }
    return false;
}

/* ---- Reports of replicas ----------------------------------------------------------------------------------------- */

static uint64_t voting_nodes(const cake_group_state_t *state)
{
    uint64_t nodes = 0;
    for (size_t i = 0; i < state->member_count; i++)
        nodes |= state->members[i].is_voter ? cake__node_bit(state->members[i].node_id) : 0;
    return nodes;
}

static void check_leader(cake__trial_t *trial, cake__observed_group_t *group, const cake_group_state_t *state)
{
    const cake__trial_node_t *known = cake__map_get_u64(&group->leaders, state->term);
    if (known == NULL) {
        const int err = cake__map_put_u64(&group->leaders, state->term, trial->nodes[state->leader - 1]);
        CAKE_ASSERT(err == 0);
    } else if (known->id != state->leader && !cake__waive_second_group(trial)) {
        cake__violation(trial, "elections", "nodes %u and %u both led group %s in term %" PRIu64, known->id,
                        state->leader, group->name, state->term);
    }
}

/* A group without any leader has acknowledged nothing, and may have reached no disk before its register was lost. */
static void check_identity(const cake__trial_node_t *node, cake__observed_group_t *group,
                           const cake_group_state_t *state)
{
    if (group->id == 0 || (group->leaders.count == 0 && node->trial->groups->has_lost_registers))
        group->id = state->id;
    if (state->id != group->id && !cake__waive_second_group(node->trial))
        cake__violation(node->trial, "groups", "node %u has a replica of a second group %s", node->id, group->name);
}

static void trace_replica(cake__trial_node_t *node, const cake_group_state_t *state)
{
    char members[20 * CAKE_COUNT_OF(state->members)] = "";
    for (size_t i = 0, len = 0; i < state->member_count; i++)
        len += (size_t)snprintf(members + len, sizeof members - len, " %u%s", state->members[i].node_id,
                                state->members[i].is_voter ? "" : " (learner)");
    cake__note_of(node, CAKE__MARK_NONE,
                  "group %s: term %" PRIu64 ", leader %u, last %" PRIu64 ", commit %" PRIu64 ", applied %" PRIu64
                  ", snapshot %" PRIu64 ", members%s%s%s",
                  state->name, state->term, state->leader, state->last_index, state->commit_index, state->applied_index,
                  state->snapshot_index, members, state->err != 0 ? ": " : "", state->why);
}

static void start_incarnation(cake__observed_group_t *group, uint64_t incarnation)
{
    cake__map_free(&group->leaders);
    memset(group->states, 0, sizeof group->states);
    group->outdated_holders |= group->holders;
    group->id = group->holders = group->commit_index = group->essential_nodes = group->rescued_term =
        group->leader_term = 0;
    group->may_be_deleted = false;
    group->incarnation = incarnation;
}

/* Returns the nodes without which the group has no majority: those in a set of only one or two voters. A joint
 * configuration has two sets to check, the old voters and the new ones. */
static uint64_t find_essential_nodes(const cake__trial_node_t *node, const char *name)
{
    const cake_group_t *group = cake__map_get(&node->group_host->groups->by_name, cake__slice_str(name));
    if (group == NULL || group->replica == NULL)
        return 0;
    const cake__raft_config_t *config = &group->replica->raft.config;
    const cake__raft_set_t sets[] = {config->old_voters, config->new_voters};
    uint64_t essential = 0;
    for (size_t set = 0; set < CAKE_COUNT_OF(sets); set++) {
        uint64_t nodes = 0;
        for (unsigned i = 0; i < config->count; i++)
            nodes |=
                (sets[set] & cake__raft_bit(i)) != 0 ? cake__node_bit(cake__raft_node_of(config->members[i].id)) : 0;
        essential |= __builtin_popcountll(nodes) <= 2 ? nodes : 0;
    }
    return essential;
}

static void on_replica(const cake_group_state_t *state, void *arg)
{
    cake__trial_node_t *node = arg;
    cake__observed_group_t *group = cake__observed_group(node->trial, state->name);
    cake_group_state_t *previous = &group->states[node->id - 1];
    const uint64_t voters = voting_nodes(state);
    if (state->incarnation > group->incarnation)
        start_incarnation(group, state->incarnation);
    if (state->incarnation < group->incarnation) {
        group->outdated_holders |= cake__node_bit(node->id);
        return;
    }
    check_identity(node, group, state);
    group->may_be_deleted |= state->err == CAKE_ENOTFOUND;
    if (state->term != previous->term || state->leader != previous->leader || state->err != previous->err ||
        state->member_count != previous->member_count || voters != voting_nodes(previous) ||
        state->snapshot_index != previous->snapshot_index)
        trace_replica(node, state);
    *previous = *state;
    previous->name = previous->kind = previous->why = NULL;
    group->holders |= cake__node_bit(node->id);
    if (state->term >= group->rescued_term)
        group->commit_index = cake__max_u64(group->commit_index, state->commit_index);
    const uint64_t essential = find_essential_nodes(node, state->name), now_ns = cake__world_now_ns(node->trial->world);
    group->essential_nodes |= essential;
    if (state->leader == node->id && state->term >= group->leader_term) {
        group->leader_term = state->term;
        cake__role_assign(&group->voters, voters, now_ns);
        cake__role_assign(&group->essential, essential | cake__node_bit(node->id), now_ns);
    }
    if (state->leader != 0)
        check_leader(node->trial, group, state);
}

void cake__observe_groups(cake__trial_node_t *node)
{
    CAKE_LIST_FOR_EACH(link, &node->trial->groups->observed)
    {
        group_of(link)->holders &= ~cake__node_bit(node->id);
        group_of(link)->outdated_holders &= ~cake__node_bit(node->id);
    }
    if (!node->is_out_of_service)
        (void)cake_groups_list(node->group_host->groups, on_replica, node);
}

/* ---- Recovery ---------------------------------------------------------------------------------------------------- */

static const cake_group_state_t *find_leader(const cake__trial_t *trial, const cake__observed_group_t *group)
{
    for (uint32_t i = 0; i < trial->node_count; i++) {
        if ((group->holders >> i & 1) != 0 && group->states[i].leader == i + 1)
            return &group->states[i];
    }
    return NULL;
}

/* A run loses at most one disk. If no replica has ever reported, that disk may have been the only member. A deleted
 * group has no leader either, but is not lost. */
bool cake__is_group_lost(const cake__trial_t *trial, const cake__observed_group_t *group)
{
    uint64_t lost = cake__has_operator_workload(trial) ? 0 : nodes_with_lost_disks(trial);
    bool has_reported = false;
    for (uint32_t i = 0; i < trial->node_count; i++)
        has_reported |= group->states[i].member_count > 0;
    if (has_reported)
        lost &= group->may_be_deleted && group->holders == 0 ? 0 : group->essential_nodes;
    return cake__may_groups_form_twice(trial) ||
           (lost != 0 && group->rescued_term == 0 && find_leader(trial, group) == NULL);
}

bool cake__is_any_group_lost(const cake__trial_t *trial)
{
    CAKE_LIST_FOR_EACH(link, &trial->groups->observed)
    {
        if (cake__is_group_lost(trial, group_of(link)))
            return true;
    }
    return false;
}

/* Returns what keeps one node from agreeing with the leader, or NULL. */
static const char *find_replica_problem(const cake__observed_group_t *group, const cake_group_state_t *leader,
                                        uint16_t id)
{
    const cake_group_state_t *state = &group->states[id - 1];
    const bool is_voter = (voting_nodes(leader) & cake__node_bit(id)) != 0;
    if ((group->holders & cake__node_bit(id)) == 0)
        return is_voter ? "is missing" : NULL;
    if (!is_voter)
        return "exists, but is not a voter";
    if (state->err != 0)
        return "reports an error";
    if (state->leader != leader->leader || state->term != leader->term)
        return "does not follow the leader";
    return state->applied_index < group->commit_index ? "has not applied all committed entries" : NULL;
}

/* A replica can apply an entry that only the other replicas have stored. A rescue from that replica loses the entry
 * if its node crashes first. */
static bool has_stored_commits(const cake__trial_node_t *node, const cake__observed_group_t *observed)
{
    if ((observed->holders & cake__node_bit(node->id)) == 0)
        return true;
    CAKE__GROUPS_FOR_EACH(group, node->group_host->groups)
    {
        if (group->id == observed->id && group->replica != NULL)
            return group->replica->raft.log.stable >= observed->commit_index;
    }
    return true;
}

static bool is_group_recovered(const cake__trial_t *trial, const cake__observed_group_t *group, char *why, size_t size)
{
    const cake_group_state_t *leader = find_leader(trial, group);
    if (group->outdated_holders != 0) {
        snprintf(why, size, "node %d still has a replica of the deleted group %s",
                 __builtin_ctzll(group->outdated_holders) + 1, group->name);
        return false;
    }
    if (leader == NULL) {
        snprintf(why, size, "group %s has no leader", group->name);
        return group->holders == 0 && (group->commit_index == 0 || group->may_be_deleted);
    }
    for (uint32_t id = 1; id <= trial->node_count; id++) {
        const char *problem = find_replica_problem(group, leader, (uint16_t)id);
        if (problem == NULL && !has_stored_commits(trial->nodes[id - 1], group))
            problem = "has not stored all committed entries";
        if (problem != NULL) {
            snprintf(why, size, "the replica of group %s on node %u %s", group->name, (unsigned)id, problem);
            return false;
        }
    }
    const size_t voters = (size_t)__builtin_popcountll(voting_nodes(leader));
    snprintf(why, size, "group %s has %zu members and %zu voting nodes", group->name, leader->member_count, voters);
    return voters == leader->member_count &&
           (group->replicas == 0 || voters == cake__min_u64(group->replicas, cake__member_count(trial)));
}

bool cake__are_groups_recovered(cake__trial_t *trial, char *why, size_t size)
{
    for (uint32_t i = 0; i < trial->node_count; i++) {
        if (trial->nodes[i]->state != CAKE__IS_UP && !trial->nodes[i]->is_out_of_service) {
            snprintf(why, size, "node %u is not up", trial->nodes[i]->id);
            return false;
        }
        cake__observe_groups(trial->nodes[i]);
    }
    CAKE_LIST_FOR_EACH(link, &trial->groups->observed)
    {
        if (!cake__is_group_lost(trial, group_of(link)) && !is_group_recovered(trial, group_of(link), why, size))
            return false;
    }
    return true;
}

/* A group can be created again with one member, whose disk is lost before its replica has ever reported. */
static bool has_lost_new_group(const cake__trial_t *trial, const cake_groups_t *groups)
{
    CAKE__GROUPS_FOR_EACH(group, groups)
    {
        if (!cake__group_is_lost(group))
            continue;
        const cake__raft_config_t first = cake__group_describe(group).config;
        if (first.count == 1 && trial->nodes[cake__raft_node_of(first.members[0].id) - 1]->has_lost_disk)
            return true;
    }
    return false;
}

/* The nodes keep looking for the replicas of a lost group, and its survivors keep asking for votes. */
bool cake__are_groups_idle(cake__trial_t *trial, char *why, size_t size)
{
    struct cake__trial_groups *all = trial->groups;
    uint64_t activity = 0;
    for (uint32_t i = 0; i < trial->node_count; i++) {
        cake_groups_t *groups = cake_sim_groups(trial, trial->nodes[i]->id);
        cake_groups_stats_t stats = CAKE_GROUPS_STATS_INIT;
        if (groups != NULL && has_lost_new_group(trial, groups))
            return true;
        (void)cake_groups_stats(groups, &stats);
        activity += stats.messages_sent + stats.wal_writes;
    }
    const uint64_t now_ns = cake__world_now_ns(trial->world);
    if (activity != all->activity)
        all->quiet_since_ns = now_ns;
    all->activity = activity;
    snprintf(why, size, "groups without requests still send messages or write to the WAL");
    return now_ns >= all->quiet_since_ns + IDLE_NS || cake__is_any_group_lost(trial);
}

/* Stranded entries pin their rows until the WAL has reached the limit of their replica (group/log/salvage.h). */
void cake__check_wal_size(cake__trial_node_t *node)
{
    const cake_groups_t *groups = cake_sim_groups(node->trial, node->id);
    uint64_t pinned_bytes = 0;
    if (groups == NULL)
        return;
    CAKE__GROUPS_FOR_EACH(group, groups)
    {
        if (cake__salvage_first_row(group->replica) != UINT64_MAX)
            pinned_bytes = cake__max_u64(pinned_bytes, group->replica->salvage->limit_bytes);
    }
    if (groups->stats.wal_bytes > pinned_bytes + WAL_BYTES_MAX)
        cake__violation(node->trial, "resources", "the WAL of node %u still has %" PRIu64 " bytes", node->id,
                        groups->stats.wal_bytes);
}
