/* recover_survey.c makes the calls of a recovery: it surveys the live nodes, and runs actions on their groups. */
#include "cluster/operations/recover.h"
#include "group/remote/remote.h"
#include "node/features.h"

#include <stdio.h>

void cake__node_list_add(char list[CAKE__NODE_LIST_BYTES], uint16_t node_id)
{
    const size_t len = strlen(list);
    if (len + sizeof ", 65535, ..." <= CAKE__NODE_LIST_BYTES)
        snprintf(list + len, CAKE__NODE_LIST_BYTES - len, "%s%u", len == 0 ? "" : ", ", node_id);
    else if (list[len - 1] != '.')
        snprintf(list + len, CAKE__NODE_LIST_BYTES - len, ", ...");
}

void cake__recovery_cancel(cake__operation_t *operation)
{
    cake__recovery_t *recovery = operation->state;
    cake__roll_cancel(&recovery->roll);
}

/* ---- Surveys ----------------------------------------------------------------------------------------------------- */

static void add_to_side(cake__recovered_group_t *group, uint16_t node_id, const cake_group_state_t *replica)
{
    for (cake__split_side_t *side = group->sides; side < group->sides + CAKE__RECOVERY_SIDES_MAX; side++) {
        if (side->id != 0 && side->id != replica->id)
            continue;
        side->id = replica->id;
        side->stored_bytes = cake__max_u64(side->stored_bytes, replica->stored_bytes);
        cake__node_list_add(side->nodes, node_id);
        return;
    }
}

static void on_report(const cake_groups_report_t *report, void *arg)
{
    cake__operation_t *operation = arg;
    cake__recovery_t *recovery = operation->state;
    cake__recovered_group_t *group = cake__group_list_get(&recovery->groups, report->replica->name);
    if (group == NULL) {
        recovery->err = CAKE_ENOMEM;
        return;
    }
    group->terms.keep_id = operation->request.keep_id;
    cake__survey_add(&group->survey, &group->terms, report->node_id, report->replica);
    group->has_old_damage |= cake__report_shows_damage(report->replica) &&
                             !cake__node_understands(operation->node, report->node_id, CAKE__FEATURE_OWNERS);
    if (!report->replica->is_lost)
        add_to_side(group, report->node_id, report->replica);
    for (size_t i = 0; i < report->replica->member_count; i++) {
        const cake_member_t *member = cake__node_told(operation->node, report->replica->members[i].node_id);
        if (member != NULL && cake__member_is_live(member) &&
            !cake__node_publishes(operation->node, member->node_id, CAKE_GROUPS_PUBLISHED))
            recovery->hostless = member->node_id;
    }
}

void cake__recovery_start_survey(cake__operation_t *operation)
{
    cake__recovery_t *recovery = operation->state;
    recovery->hostless = 0;
    CAKE__RECOVERED_GROUPS_FOR_EACH(group, recovery)
    {
        group->survey = (cake__survey_t){.winner = 0};
        group->has_old_damage = false;
        memset(group->sides, 0, sizeof group->sides);
    }
    cake__roll_call_for_recovery(&recovery->roll, operation, on_report);
}

/* ---- Actions ----------------------------------------------------------------------------------------------------- */

static void note_result(cake__recovered_group_t *group, cake_groups_action_t action, int result)
{
    cake__survey_terms_t *terms = &group->terms;
    group->failure = result;
    if (result == 0)
        group->done = action;
    if (action == CAKE_GROUPS_RESCUE && result == CAKE_ECORRUPT)
        terms->damaged[terms->damaged_count++] = terms->chosen;
    group->is_deleted = action == CAKE_GROUPS_RESCUE && result == CAKE_ENOTFOUND;
}

static void on_operated(cake__roll_t *roll, uint16_t node_id, cake_reply_t *reply, void *arg)
{
    cake__recovered_group_t *group = arg;
    int result, err = cake_reply_err(reply);
    if (err == 0)
        err = cake__groups_result_decode(cake_reply_body(reply), &result);
    if (err == 0)
        note_result(group, group->started, result);
    else
        group->failure = err;
}

void cake__recovery_start_action(cake__operation_t *operation, cake__recovered_group_t *group,
                                 cake_groups_action_t action, uint16_t node_id)
{
    cake__recovery_t *recovery = operation->state;
    const cake_groups_operation_t wanted = {.action = action, .group = group->name, .group_id = group->terms.keep_id};
    cake__buf_t request = {.alloc = operation->node->alloc};
    cake__groups_operation_encode(&wanted, &request);
    if (action == CAKE_GROUPS_DELETE) /* Clients may have created the group again since the survey. */
        cake__groups_deletion_restrict(&request);
    group->terms.chosen = node_id;
    group->started = action;
    const int err = cake__roll_send(&recovery->roll, node_id, CAKE__GROUPS_OPERATE_PATH,
                                    cake__groups_action_timeout_ms(action), &request, on_operated, group);
    if (err != 0)
        group->failure = err;
    cake__buf_free(&request);
}
