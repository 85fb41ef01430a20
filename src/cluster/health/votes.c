/* votes.c checks whether this node is an up-to-date voter in its Raft groups, and whether each group would keep a
 * majority without this node. */
#include "cluster/health/health.h"
#include "group/placement/placement.h"
#include "group/placement/ring.h"

#include <stdio.h>

static cake__raft_set_t members_on(const cake__raft_config_t *config, uint16_t node_id)
{
    cake__raft_set_t members = 0;
    for (unsigned i = 0; i < config->count; i++)
        members |= cake__raft_node_of(config->members[i].id) == node_id ? cake__raft_bit(i) : 0;
    return members;
}

/* ---- Readiness --------------------------------------------------------------------------------------------------- */

static bool has_majority(const cake__group_replica_t *replica)
{
    return replica->raft.leader != 0 ||
           cake__raft_config_is_quorum(&replica->raft.config, cake__replica_reachable(replica));
}

/* A group without a majority cannot make progress, and must not keep the node from serving the other groups. Without
 * shards, the Redis port has no other group. A replica without its state machine never loads its data, and has a
 * finding of its own. */
static bool affects_readiness(const cake__assessment_t *assessment, const cake__group_replica_t *replica)
{
    const bool is_essential = cake__group_executor(replica->group) != NULL &&
                              !(assessment->port.has_shards && cake__has_had_first_contact(assessment));
    return !replica->raft.config.is_deleted && replica->machine.kind != NULL && (is_essential || has_majority(replica));
}

static bool counts_previous_disk(const cake__group_replica_t *replica)
{
    const cake__raft_config_t *config = &replica->raft.config;
    const cake__raft_set_t running =
        cake__replica_is_active(replica) ? cake__raft_config_select(config, replica->raft.self) : 0;
    return (members_on(config, replica->group->groups->node->id) & ~running & cake__raft_config_voters(config)) != 0;
}

static bool votes(const cake__raft_t *raft)
{
    const cake__raft_set_t self = cake__raft_config_select(&raft->config, raft->self);
    return (self & raft->config.old_voters) != 0 && raft->config_index <= raft->commit;
}

/* A commit index is current only if its entry is from the leader's term (Raft paper, section 8). */
static bool knows_commit(const cake__raft_t *raft)
{
    return raft->leader != 0 && cake__raft_log_term(&raft->log, raft->commit) == raft->hard.term;
}

/* Returns the index that was committed when the replica first knew the current one, or 0. A moving target would keep a
 * follower under load unready. */
static uint64_t find_target(cake__health_t *health, const cake__group_replica_t *replica)
{
    const cake__raft_t *raft = &replica->raft;
    uint64_t target = (uintptr_t)cake__map_get_u64(&health->targets, replica->group->id);
    if (target != 0 || !knows_commit(raft))
        return target;
    target = cake__max_u64(raft->commit, raft->following.commit);
    (void)cake__map_put_u64(&health->targets, replica->group->id, (void *)(uintptr_t)target); /* Or it moves. */
    return target;
}

/* No election can help a group in which too many voters run on copies. */
static const char *advise_on_previous_disk(const cake__assessment_t *assessment, const cake__group_replica_t *replica)
{
    if (has_majority(replica))
        return CAKE__WAIT_REMEDY;
    if (cake__replica_is_active(replica) || !cake__has_had_first_contact(assessment) ||
        cake__is_any_node_missing(assessment))
        return cake__advise_on_majority(assessment);
    return "A data directory that was damaged, copied, or moved to another file system does not vote. If the original "
           "will never run again, run: datacake recover";
}

static void check_replica(cake__assessment_t *assessment, const cake__group_replica_t *replica)
{
    const char *name = replica->group->name;
    const unsigned id = assessment->node->id;
    if (counts_previous_disk(replica)) {
        cake__assessment_report(assessment, cake__catching_up(name),
                                "Group %s still counts the previous disk of node %u as a voter.\n%s", name, id,
                                advise_on_previous_disk(assessment, replica));
        return;
    }
    if (assessment->health->has_group_votes)
        return;
    const uint64_t target = find_target(assessment->health, replica);
    if (!votes(&replica->raft))
        cake__assessment_report(assessment, cake__catching_up(name),
                                "Node %u is copying group %s, and does not vote yet.\n" CAKE__WAIT_REMEDY, id, name);
    else if (target == 0 && replica->raft.leader == 0)
        cake__assessment_deny(assessment, CAKE__UNREADY, CAKE_ENOTENOUGHNODES,
                              "Node %u is waiting for a leader of group %s.", id, name);
    else if (target == 0 || replica->applied < target)
        cake__assessment_report(assessment, cake__catching_up(name),
                                "Node %u is loading the data of group %s.\n" CAKE__WAIT_REMEDY, id, name);
}

static void end_catching_up(cake__health_t *health)
{
    cake__expectations_reset(&health->expectations);
    cake__map_free(&health->targets);
    cake__map_init(&health->targets, health->node->alloc);
}

/* ---- Safety of a stop -------------------------------------------------------------------------------------------- */

/* A reachable node with a wrong clock or a full disk still votes, but no majority should depend on it. If this
 * node has the same fault, its stop makes nothing worse, and the repair may require that stop. */
static cake__raft_set_t find_fit(const cake__group_replica_t *replica)
{
    const bool trusts_own_clock = !cake__replica_has_wrong_clock(replica);
    const bool has_room = replica->group->groups->peers->self->room_bytes > 0;
    cake__raft_set_t fit = cake__replica_reachable(replica);
    for (unsigned i = 0; i < replica->raft.config.count; i++) {
        const cake__group_peer_t *peer = cake__replica_peer(replica, replica->raft.config.members[i].id);
        if (peer != NULL && ((peer->flags & CAKE__GROUP_UNFIT) || (has_room && peer->room_bytes == 0) ||
                             (trusts_own_clock && peer->clock.verdict == CAKE__CLOCK_FAR)))
            fit &= (cake__raft_set_t)~cake__raft_bit(i);
    }
    return fit;
}

/* The confirmed voters must also reach each other, or one of them could not win an election. */
static bool is_confirmed(const cake__raft_t *raft, const cake__probe_group_t *group, cake__raft_set_t expected)
{
    if (group == NULL || group->config_index != raft->config_index)
        return false;
    const cake__raft_set_t confirmed = expected & group->confirmed;
    for (unsigned i = 0; i < raft->config.count; i++) {
        if ((confirmed & cake__raft_bit(i)) &&
            cake__raft_config_is_quorum(&raft->config, confirmed & group->reached[i]))
            return true;
    }
    return false;
}

/* A shard may still grow while this node does not know the replica count. */
static bool may_get_enough_voters(const cake__group_replica_t *replica)
{
    return cake__replica_wanted_voters(replica) >= CAKE__REDUNDANT_VOTERS ||
           (replica->group->is_shard && cake__groups_wanted_replicas(replica->group->groups) == 0);
}

static void check_survival(cake__assessment_t *assessment, const cake__group_replica_t *replica)
{
    const cake__raft_t *raft = &replica->raft;
    const cake__raft_config_t *config = &raft->config;
    const cake__probe_group_t *asked =
        assessment->probe == NULL ? NULL : cake__map_get_u64(&assessment->probe->groups, replica->group->id);
    const cake__raft_set_t others = cake__raft_config_voters(config) & ~members_on(config, assessment->node->id);
    const cake__raft_set_t expected = others & find_fit(replica);
    char subject[CAKE_GROUP_NAME_MAX + sizeof "group "];
    snprintf(subject, sizeof subject, "group %s", replica->group->name);
    cake__survival_t survival = {.subject = subject,
                                 .voters = (unsigned)__builtin_popcount(config->new_voters),
                                 .is_expected = cake__raft_config_is_quorum(config, expected),
                                 .is_confirmed = is_confirmed(raft, asked, expected)};
    if (!may_get_enough_voters(replica) && config->count == survival.voters)
        survival.remedy = "To add voters, see: datacake help replicas";
    const cake__raft_set_t silent = asked == NULL ? 0 : expected & ~asked->confirmed;
    const cake__raft_set_t absent = !survival.is_expected ? others & ~expected : silent != 0 ? silent : expected;
    for (unsigned i = 0; i < config->count; i++) {
        if (absent & cake__raft_bit(i))
            cake__node_set_add(&survival.absent, cake__raft_node_of(config->members[i].id));
    }
    /* A learner may get its vote at any moment, and an uncommitted configuration may still be undone. */
    if (survival.is_expected && !(knows_commit(raft) && votes(raft)))
        cake__assessment_deny(assessment, CAKE__UNSAFE, CAKE_EBUSY,
                              "Group %s is electing a leader or changing its voters.", replica->group->name);
    cake__assessment_judge_survival(assessment, &survival);
}

void cake__health_check_group_votes(cake__assessment_t *assessment)
{
    const cake_groups_t *groups = assessment->parts.groups;
    cake__health_t *health = assessment->health;
    if (groups == NULL) {
        health->has_group_votes = health->stays_ready;
        end_catching_up(health);
        return;
    }
    CAKE__GROUPS_FOR_EACH(group, groups)
    {
        const cake__group_replica_t *replica = group->replica;
        if (replica != NULL && affects_readiness(assessment, replica))
            check_replica(assessment, replica);
        else if (!health->has_group_votes && cake__group_executor(group) != NULL && cake__group_awaits_vote(group))
            cake__health_report_expectation(assessment, group->name);
        if (replica != NULL && cake__replica_is_active(replica) && !replica->raft.config.is_deleted)
            check_survival(assessment, replica);
    }
    if (!health->has_group_votes && cake__assessment_is_ready(assessment) &&
        cake__health_check_expectations(assessment)) {
        health->has_group_votes = true;
        end_catching_up(health);
    }
}
