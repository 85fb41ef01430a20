/* recover_survey.c makes the calls of a recovery: it surveys the live nodes, and runs actions on their groups. */
#include "cluster/recover.h"
#include "group/remote.h"

#include <stdio.h>

typedef struct {
    cake__list_t link;
    cake__operation_t *operation;
    cake_call_t *handle;
    uint16_t node_id;
    cake__recovered_group_t *group; /* This member and the next one are set only for an action. */
    cake_groups_action_t action;
} recovery_call_t;

void cake__node_list_add(char list[CAKE__NODE_LIST_BYTES], uint16_t node_id)
{
    const size_t len = strlen(list);
    if (len + sizeof ", 65535, ..." <= CAKE__NODE_LIST_BYTES)
        snprintf(list + len, CAKE__NODE_LIST_BYTES - len, "%s%u", len == 0 ? "" : ", ", node_id);
    else if (list[len - 1] != '.')
        snprintf(list + len, CAKE__NODE_LIST_BYTES - len, ", ...");
}

/* ---- Calls ------------------------------------------------------------------------------------------------------- */

static int start_call(recovery_call_t wanted, const cake__buf_t *request, cake_reply_fn fn)
{
    cake_node_t *node = wanted.operation->node;
    cake__recovery_t *recovery = wanted.operation->state;
    const bool is_action = wanted.group != NULL;
    const cake_call_options_t options = {.size = sizeof options,
                                         .timeout_ms = is_action ? cake__groups_action_timeout_ms(wanted.action)
                                                                 : CAKE__GROUPS_INSPECT_TIMEOUT_MS};
    const cake_slice_t body = cake__buf_slice(request);
    cake_channel_t *channel;
    recovery_call_t *call = request->err == 0 ? cake__memdup(node->alloc, &wanted, sizeof wanted) : NULL;
    int err = call == NULL ? CAKE_ENOMEM : cake_node_channel(node, wanted.node_id, &channel);
    if (err == 0)
        err = cake_channel_call_async(channel, is_action ? CAKE__GROUPS_OPERATE_PATH : CAKE__GROUPS_INSPECT_PATH, &body,
                                      1, &options, fn, call, &call->handle);
    if (err != 0) {
        cake__free(node->alloc, call);
        return err;
    }
    cake__list_init(&call->link);
    cake__list_push_back(&recovery->calls, &call->link);
    cake__operation_begin_call(call->operation);
    return 0;
}

static void end_call(recovery_call_t *call, cake_reply_t *reply)
{
    cake_reply_free(reply);
    cake_call_free(call->handle);
    cake__list_remove(&call->link);
    cake__operation_end_call(call->operation);
    cake__free(call->operation->node->alloc, call);
}

void cake__recovery_cancel(cake__operation_t *operation)
{
    cake__recovery_t *recovery = operation->state;
    CAKE_LIST_FOR_EACH(link, &recovery->calls)
    cake_call_cancel(CAKE_CONTAINER_OF(link, recovery_call_t, link)->handle);
}

/* ---- Surveys ----------------------------------------------------------------------------------------------------- */

static cake__recovered_group_t *find_group(cake__operation_t *operation, const char *name)
{
    cake__recovery_t *recovery = operation->state;
    cake__recovered_group_t *group = cake__map_get(&recovery->by_name, cake__slice_str(name));
    if (group != NULL)
        return group;
    group = cake__calloc(operation->node->alloc, 1, sizeof *group + strlen(name) + 1);
    if (group == NULL)
        return NULL;
    memcpy(group->name, name, strlen(name) + 1);
    group->terms.keep_id = operation->request.keep_id;
    if (cake__map_put(&recovery->by_name, cake__slice_str(group->name), group) != 0) {
        cake__free(operation->node->alloc, group);
        return NULL;
    }
    cake__list_init(&group->link);
    cake__list_push_back(&recovery->groups, &group->link);
    return group;
}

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

/* A server announces its groups before it opens them, which can take minutes. */
static bool hosts_groups(cake_node_t *node, uint16_t node_id)
{
    return cake__node_publishes(node, node_id, CAKE_GROUPS_PUBLISHED);
}

static void on_report(const cake_groups_report_t *report, void *arg)
{
    cake__operation_t *operation = arg;
    cake__recovery_t *recovery = operation->state;
    if (report->replica == NULL)
        return;
    cake__recovered_group_t *group = find_group(operation, report->replica->name);
    if (group == NULL) {
        recovery->err = CAKE_ENOMEM;
        return;
    }
    cake__survey_add(&group->survey, &group->terms, report->node_id, report->replica);
    if (!report->replica->is_lost)
        add_to_side(group, report->node_id, report->replica);
    for (size_t i = 0; i < report->replica->member_count; i++) {
        const cake_member_t *member = cake__node_told(operation->node, report->replica->members[i].node_id);
        if (member != NULL && cake__member_is_live(member) && !hosts_groups(operation->node, member->node_id))
            recovery->hostless = member->node_id;
    }
}

static void on_inspected(cake_reply_t *reply, void *arg)
{
    recovery_call_t *call = arg;
    cake__recovery_t *recovery = call->operation->state;
    int err = cake_reply_err(reply);
    if (err == 0)
        err = cake__groups_reports_decode(call->node_id, cake_reply_body(reply), on_report, call->operation);
    if (err != 0 && (err != CAKE_EUNAVAILABLE || hosts_groups(call->operation->node, call->node_id)))
        recovery->silent = (uint16_t)cake__max_u64(recovery->silent, call->node_id); /* The message stays the same. */
    end_call(call, reply);
}

static void inspect_own_groups(cake__operation_t *operation, const cake__buf_t *request)
{
    cake__recovery_t *recovery = operation->state;
    cake_node_t *node = operation->node;
    cake__buf_t reply = {.alloc = node->alloc};
    if (operation->parts.groups == NULL) {
        if (hosts_groups(node, node->id))
            recovery->silent = node->id;
        return;
    }
    int err = request->err;
    if (err == 0)
        err = cake__groups_answer_inspection(operation->parts.groups, cake__buf_slice(request), &reply);
    if (err == 0)
        err = cake__groups_reports_decode(node->id, cake__buf_slice(&reply), on_report, operation);
    if (err != 0)
        recovery->err = err;
    cake__buf_free(&reply);
}

/* The survey also calls the nodes without groups. Their response proves that they have not just died. */
void cake__recovery_start_survey(cake__operation_t *operation)
{
    cake__recovery_t *recovery = operation->state;
    const cake_node_t *node = operation->node;
    cake__buf_t request = {.alloc = node->alloc};
    recovery->silent = recovery->hostless = 0;
    CAKE__RECOVERED_GROUPS_FOR_EACH(group, recovery)
    {
        group->survey = (cake__survey_t){.keeper = 0};
        memset(group->sides, 0, sizeof group->sides);
    }
    cake__groups_inspection_encode("", &request);
    cake__put_u8(&request, CAKE__INSPECTION_RECOVERY);
    inspect_own_groups(operation, &request);
    for (size_t i = 0; i < node->told_count; i++) {
        const cake_member_t *member = &node->told[i].member;
        const recovery_call_t call = {.operation = operation, .node_id = member->node_id};
        if (member->node_id != node->id && cake__member_is_live(member) &&
            start_call(call, &request, on_inspected) != 0)
            recovery->silent = member->node_id;
    }
    cake__buf_free(&request);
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

static void on_operated(cake_reply_t *reply, void *arg)
{
    recovery_call_t *call = arg;
    int result, err = cake_reply_err(reply);
    if (err == 0)
        err = cake__groups_result_decode(cake_reply_body(reply), &result);
    if (err == 0)
        note_result(call->group, call->action, result);
    else
        call->group->failure = err;
    end_call(call, reply);
}

void cake__recovery_start_action(cake__operation_t *operation, cake__recovered_group_t *group,
                                 cake_groups_action_t action, uint16_t node_id)
{
    const cake_groups_operation_t wanted = {.action = action, .group = group->name, .group_id = group->terms.keep_id};
    cake__buf_t request = {.alloc = operation->node->alloc};
    cake__groups_operation_encode(&wanted, &request);
    group->terms.chosen = node_id;
    const int err =
        start_call((recovery_call_t){.operation = operation, .node_id = node_id, .group = group, .action = action},
                   &request, on_operated);
    if (err != 0)
        group->failure = err;
    cake__buf_free(&request);
}
