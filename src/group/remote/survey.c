/* survey.c adds the reports of nodes to a survey (survey.h). */
#include "group/remote/survey.h"

/* Logs are compared as in an election (Raft paper, section 5.4.1). The node ID breaks ties, so that two operators who
 * rescue a group concurrently choose the same replica. */
static bool is_newer(const cake__surveyed_replica_t *a, const cake__surveyed_replica_t *b)
{
    if (a->last_term != b->last_term)
        return a->last_term > b->last_term;
    if (a->last_index != b->last_index)
        return a->last_index > b->last_index;
    return a->is_healthy != b->is_healthy ? a->is_healthy : a->node_id < b->node_id;
}

/* Old disks that return can elect a leader among themselves, but that leader lacks the writes since the rescue. */
static bool is_better_informed(const cake__surveyed_replica_t *a, const cake__surveyed_replica_t *b)
{
    return a->rescues != b->rescues ? a->rescues > b->rescues : a->leader != 0;
}

static bool is_damaged(const cake__survey_terms_t *terms, uint16_t node_id)
{
    for (size_t i = 0; i < terms->damaged_count; i++) {
        if (terms->damaged[i] == node_id)
            return true;
    }
    return false;
}

static unsigned count_voters(const cake_group_state_t *state, bool must_be_reachable)
{
    unsigned count = 0;
    for (size_t i = 0; i < state->member_count; i++)
        count += state->members[i].is_voter && (!must_be_reachable || state->members[i].is_reachable);
    return count;
}

static void note_identity(cake__surveyed_group_t *group, uint16_t node_id, const cake_group_state_t *state)
{
    group->has_rivals |= state->id != 0 && group->id != 0 && state->id != group->id;
    group->id = state->id != 0 ? state->id : group->id;
    group->leader_count += state->leader == node_id;
    if (state->leader == node_id && state->id == 0)
        group->old_leader = node_id;
}

static void add_replica(cake__surveyed_group_t *group, const cake__survey_terms_t *terms, uint16_t node_id,
                        const cake_group_state_t *state)
{
    if (state->incarnation < group->incarnation)
        return;
    if (state->incarnation > group->incarnation)
        *group = (cake__surveyed_group_t){.incarnation = state->incarnation};
    note_identity(group, node_id, state);
    const cake__surveyed_replica_t replica = {.node_id = node_id,
                                              .leader = state->leader,
                                              .is_healthy = state->err == 0,
                                              .lacks_majority = state->lacks_majority,
                                              .voter_count = count_voters(state, false),
                                              .rescues = (uint32_t)(state->term >> 32),
                                              .last_term = state->last_term,
                                              .last_index = state->last_index,
                                              .commit_index = state->commit_index};
    group->has_backed_leader |= state->leader == node_id && 2 * count_voters(state, true) > replica.voter_count;
    group->healthy_count += replica.is_healthy && replica.last_index != 0;
    for (size_t i = 0; state->leader == 0 && i < state->member_count; i++) {
        if (state->members[i].lag > 0 && state->last_index + state->members[i].lag > group->stranded_index)
            group->stranded_index = state->last_index + state->members[i].lag;
    }
    if (group->informed.node_id == 0 || is_better_informed(&replica, &group->informed))
        group->informed = replica;
    if (cake__report_shows_damage(state))
        group->damaged_on = node_id;
    else if (!is_damaged(terms, node_id) && (group->newest.node_id == 0 || is_newer(&replica, &group->newest)))
        group->newest = replica;
    if (node_id == terms->chosen)
        group->chosen = replica;
}

void cake__survey_add(cake__survey_t *survey, const cake__survey_terms_t *terms, uint16_t node_id,
                      const cake_group_state_t *state)
{
    survey->has_split_mark |= state->is_split;
    if (state->is_split || state->id != terms->keep_id)
        survey->dissenter = node_id;
    if (state->is_lost) {
        survey->known_on = node_id;
        if (state->err == CAKE_ECORRUPT)
            survey->lost_on = node_id;
        return;
    }
    if (state->id == 0)
        survey->old = node_id;
    else if (state->id == terms->keep_id)
        survey->winner = node_id;
    add_replica(&survey->latest, terms, node_id, state);
}
