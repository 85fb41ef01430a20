/* remote_operate.c implements cake_groups_operate. It chooses the node that runs an action, and explains errors. */
#include "group/remote/remote.h"
#include "group/remote/survey.h"

#include <stdarg.h>
#include <stdio.h>

#define RESCUE_WAIT_MS 15000u /* A node refuses a rescue for 5 seconds after its start. */

/* This struct holds one call of cake_groups_operate. */
typedef struct {
    cake_node_t *node;
    cake_groups_operation_t operation;
    cake_groups_outcome_t outcome;
    cake__survey_terms_t terms;
} operator_t;

__attribute__((format(printf, 3, 4))) static int explain_failure(operator_t *self, int err, const char *format, ...)
{
    va_list arguments;
    va_start(arguments, format);
    vsnprintf(self->outcome.message, sizeof self->outcome.message, format, arguments);
    va_end(arguments);
    return err;
}

static bool is_explained(const operator_t *self)
{
    return self->outcome.message[0] != 0;
}

static int explain_uncertainty(operator_t *self, int cause)
{
    return explain_failure(self, CAKE_EUNCERTAIN,
                           "node %u did not confirm the operation (%s), but it may still take effect; check with "
                           "datacake groups",
                           self->outcome.node_id, cake_strerror(cause));
}

/* Returns the target's result. If the target has not replied, the outcome also has a message. */
static int run_on_node(operator_t *self, uint16_t target)
{
    int result = 0;
    self->outcome.node_id = self->terms.chosen = target;
    const int err = cake__groups_call_operate(self->node, target, &self->operation, &result);
    if (err == CAKE_EUNAVAILABLE || err == CAKE_ENOTFOUND)
        return explain_failure(self, CAKE_ENOTFOUND,
                               "node %u is not a live node that hosts groups; check the ID with datacake members",
                               target);
    return err != 0 ? explain_uncertainty(self, err) : result;
}

/* ---- Finding the replicas of a group ----------------------------------------------------------------------------- */

typedef struct {
    const operator_t *owner;
    cake__survey_t group;
    uint16_t silent;    /* This live node has not reported its replicas. It may be 0. */
    cake__buf_t *hosts; /* If this buffer is set, it receives the IDs of all nodes that host groups. */
} survey_t;

static void add_to_survey(const cake_groups_report_t *report, void *arg)
{
    survey_t *survey = arg;
    const cake_group_state_t *state = report->replica;
    if (report->err != 0)
        survey->silent = report->node_id;
    if (report->stats != NULL && survey->hosts != NULL)
        cake__put_u16(survey->hosts, report->node_id);
    if (state != NULL && strcmp(state->name, survey->owner->operation.group) == 0)
        cake__survey_add(&survey->group, &survey->owner->terms, report->node_id, state);
}

static int take_survey(const operator_t *self, survey_t *survey)
{
    *survey = (survey_t){.owner = self};
    return cake__groups_inspect_members(self->node, self->operation.group, add_to_survey, survey);
}

/* An action on a name would hit an arbitrary side of a split. */
static int refuse_split(operator_t *self, const survey_t *survey)
{
    if (cake__survey_is_split(&survey->group))
        return explain_failure(self, CAKE_ECONFLICT,
                               "the group is split, because its name has been given to two groups; compare them with "
                               "datacake recover, and choose one with --keep");
    if (survey->group.latest.old_leader != 0 && survey->group.latest.leader_count > 1)
        return explain_failure(self, CAKE_ECONFLICT,
                               "the group has two leaders and may be split; try again, and upgrade node %u if the "
                               "error persists",
                               survey->group.latest.old_leader);
    return 0;
}

static int explain_missing_group(operator_t *self, const survey_t *survey)
{
    if (survey->silent != 0)
        return explain_failure(self, CAKE_ENOTENOUGHNODES,
                               "no replica of the group was found, but node %u did not respond; try again later",
                               survey->silent);
    return explain_failure(self, CAKE_ENOTFOUND,
                           "no live node has a replica of the group \"%s\"; check the name with datacake groups",
                           self->operation.group);
}

/* ---- Rescuing ---------------------------------------------------------------------------------------------------- */

/* A silent node may have the newest replica or even a leader, so a rescue could lose more commands than necessary. */
static int check_survey_for_rescue(operator_t *self, const survey_t *survey)
{
    if (survey->group.latest.informed.leader != 0)
        return explain_failure(self, CAKE_ECONFLICT, "the group needs no rescue, because node %u leads it",
                               survey->group.latest.informed.leader);
    if (survey->silent != 0)
        return explain_failure(self, CAKE_ENOTENOUGHNODES,
                               "cannot rescue the group, because node %u did not respond and may have the newest "
                               "replica; wait until that node responds, or stop it and wait until it counts as dead",
                               survey->silent);
    if (survey->group.latest.informed.node_id == 0)
        return explain_missing_group(self, survey);
    if (cake__survey_is_damaged(&survey->group, &self->terms))
        return explain_failure(self, CAKE_ECORRUPT,
                               "cannot rescue the group, because the snapshots of all its replicas are damaged; start "
                               "a node on a backup, and try again");
    return 0;
}

/* Every attempt takes a new survey, because a node that is just starting may bring a newer replica. */
static int rescue_newest_replica(operator_t *self)
{
    const uint64_t deadline_ns = cake__deadline_ns(self->node->env, RESCUE_WAIT_MS);
    for (;;) {
        survey_t survey;
        int err = take_survey(self, &survey);
        if (err == 0 && survey.silent != 0 && survey.group.latest.informed.leader == 0 &&
            cake__groups_pause(self->node, &self->operation, deadline_ns) == 0)
            continue;
        if (err != 0 || (err = refuse_split(self, &survey)) != 0 || (err = check_survey_for_rescue(self, &survey)) != 0)
            return err;
        const uint16_t target = survey.group.latest.newest.node_id;
        self->outcome.last_index = survey.group.latest.newest.last_index;
        err = run_on_node(self, target);
        if (err == CAKE_ECONFLICT)
            return explain_failure(self, err,
                                   "the group needs no rescue, because node %u can reach a leader or a majority of "
                                   "the voters; check with datacake groups",
                                   target);
        if (err == CAKE_ENOTFOUND && !is_explained(self))
            return explain_failure(self, err, "cannot rescue the group \"%s\", because it has been deleted",
                                   self->operation.group);
        if (err == CAKE_ECORRUPT)
            self->terms.damaged[self->terms.damaged_count++] = target;
        else if (err != CAKE_EBUSY)
            return err;
        else if (cake__groups_pause(self->node, &self->operation, deadline_ns) != 0)
            return explain_failure(
                self, err,
                "cannot rescue the group, because node %u is still starting, is repairing the log, or "
                "cannot write; check that node's disk and its log messages, and try again",
                target);
    }
}

static int await_durable_rescue(operator_t *self)
{
    const uint64_t deadline_ns = cake__deadline_ns(self->node->env, RESCUE_WAIT_MS);
    survey_t survey;
    int err = 0;
    while (err == 0 && (err = take_survey(self, &survey)) == 0) {
        if (cake__survey_shows_rescue(&survey.group, self->outcome.last_index))
            return 0;
        err = cake__groups_pause(self->node, &self->operation, deadline_ns);
    }
    return explain_uncertainty(self, err);
}

static int rescue_from_any_node(operator_t *self)
{
    const int err = rescue_newest_replica(self);
    return err != 0 ? err : await_durable_rescue(self);
}

/* ---- Ending a split ---------------------------------------------------------------------------------------------- */

static int check_sides(operator_t *self, const survey_t *sides)
{
    if (sides->silent != 0)
        return explain_failure(self, CAKE_ENOTENOUGHNODES, "node %u did not report its replicas; try again later",
                               sides->silent);
    if (sides->group.old != 0)
        return explain_failure(self, CAKE_EVERSION, "node %u has a replica, but runs version 0.3.0; upgrade it first",
                               sides->group.old);
    if (sides->group.winner == 0)
        return explain_failure(self, CAKE_ENOTFOUND,
                               "no live node has a replica with that name and ID; check both with datacake groups");
    if (!sides->group.has_split_mark)
        return explain_failure(self, CAKE_ECONFLICT, "the group is not split, so nothing has been changed");
    return sides->hosts->err;
}

/* A node of version 0.3.0 does not know the action, but check_sides has found no replica on it. */
static int keep_on_hosts(operator_t *self, const survey_t *sides)
{
    int err = 0;
    for (cake__reader_t hosts = cake__reader(sides->hosts->data, sides->hosts->len);
         (err == 0 || err == CAKE_EPARSE) && cake__reader_left(&hosts) > 0;)
        err = run_on_node(self, cake__get_u16(&hosts));
    return err == CAKE_EPARSE ? 0 : err;
}

/* The first call writes the register. The second pass undoes what the other group has done during the first pass,
 * such as inviting a new member. */
static int keep_from_any_node(operator_t *self)
{
    cake__buf_t hosts = {.alloc = &self->node->env->alloc};
    survey_t sides = {.owner = self, .hosts = &hosts};
    self->terms.keep_id = self->operation.group_id;
    int err = cake__groups_inspect_members(self->node, self->operation.group, add_to_survey, &sides);
    if (err == 0 && (err = check_sides(self, &sides)) == 0)
        err = run_on_node(self, sides.group.winner);
    for (unsigned pass = 0; pass < 2 && err == 0; pass++)
        err = keep_on_hosts(self, &sides);
    cake__buf_free(&hosts);
    if (err == CAKE_ENOTENOUGHNODES && !is_explained(self))
        return explain_failure(self, err, "the registers are unavailable; check datacake doctor, and try again");
    return err;
}

/* ---- The other actions ------------------------------------------------------------------------------------------- */

static int run_on_informed_replica(operator_t *self)
{
    survey_t survey;
    int err = take_survey(self, &survey);
    if (err != 0 || (err = refuse_split(self, &survey)) != 0)
        return err;
    if (survey.group.latest.informed.node_id == 0 && survey.silent == 0 && survey.group.lost_on != 0 &&
        self->operation.action == CAKE_GROUPS_DELETE)
        return run_on_node(self, survey.group.lost_on);
    if (survey.group.latest.informed.node_id == 0)
        return explain_missing_group(self, &survey);
    return run_on_node(self, survey.group.latest.informed.node_id);
}

static int transfer_from_any_node(operator_t *self)
{
    const int err = run_on_informed_replica(self);
    if (err == CAKE_EUNAVAILABLE)
        return explain_failure(self, err,
                               "node %u is not a healthy voter of the group \"%s\"; check the members with datacake "
                               "groups",
                               self->operation.node_id, self->operation.group);
    return err == CAKE_ENOTENOUGHNODES && !is_explained(self) ? explain_uncertainty(self, err) : err;
}

static int delete_from_any_node(operator_t *self)
{
    const int err = run_on_informed_replica(self);
    if (is_explained(self))
        return err;
    if (err == CAKE_ENOTFOUND)
        return explain_failure(self, err, "the group \"%s\" has already been deleted", self->operation.group);
    if (err == CAKE_ENOTENOUGHNODES)
        return explain_failure(self, err,
                               "cannot delete the group, because it has no leader or the registers are unavailable; "
                               "check with datacake groups and datacake doctor");
    return err == CAKE_EUNCERTAIN ? explain_uncertainty(self, CAKE_ETIMEDOUT) : err;
}

static int back_up_from_any_node(operator_t *self)
{
    const uint16_t target = self->operation.node_id;
    const int err = run_on_node(self, target);
    if (err == 0 || err == CAKE_ENOTFOUND)
        return err;
    if (err == CAKE_ECONFLICT)
        return explain_failure(
            self, err, "cannot back up node %u, because the directory already contains node-%u; use a new directory",
            target, target);
    if (err == CAKE_EUNAVAILABLE)
        return explain_failure(self, err,
                               "cannot back up node %u, because its storage backend does not support backups", target);
    if (err == CAKE_EVERSION)
        return explain_failure(self, err,
                               "cannot back up node %u, because the copies of single nodes cannot restore sharded "
                               "databases; use datacake backup",
                               target);
    return explain_failure(self, err,
                           "the backup of node %u may be incomplete (%s); check that the node is up and can write to "
                           "the directory, and back up into a new directory",
                           target, err == CAKE_EUNCERTAIN ? "the node did not reply" : cake_strerror(err));
}

static int snapshot_from_any_node(operator_t *self)
{
    survey_t survey;
    int err = take_survey(self, &survey);
    if (err != 0 || (err = refuse_split(self, &survey)) != 0)
        return err;
    if (survey.group.latest.informed.node_id == 0)
        return explain_missing_group(self, &survey);
    return cake__groups_snapshot_replicas(self->node, &self->operation, &self->outcome);
}

static int run_action(operator_t *self)
{
    switch (self->operation.action) {
    case CAKE_GROUPS_TRANSFER:
        return transfer_from_any_node(self);
    case CAKE_GROUPS_RESCUE:
        return rescue_from_any_node(self);
    case CAKE_GROUPS_DELETE:
        return delete_from_any_node(self);
    case CAKE_GROUPS_KEEP:
        return keep_from_any_node(self);
    case CAKE_GROUPS_SNAPSHOT:
        return snapshot_from_any_node(self);
    case CAKE_GROUPS_BACKUP:
        return back_up_from_any_node(self);
    case CAKE_GROUPS_DRAIN:
    case CAKE_GROUPS_UNDRAIN:
        break;
    }
    return run_on_node(self, self->operation.node_id);
}

static int check_and_run(operator_t *self, const cake_groups_operation_t *operation)
{
    if (operation == NULL || cake__options_copy(&self->operation, sizeof self->operation, operation) != 0)
        return CAKE_EINVAL;
    const char *problem = cake__groups_operation_check(&self->operation);
    if (problem != NULL)
        return explain_failure(self, CAKE_EINVAL, "%s", problem);
    int err = cake__node_hold(self->node);
    if (err != 0)
        return err;
    err = self->node->env->ops->on_loop(self->node->env) ? CAKE_EDEADLK : run_action(self);
    cake__node_release(self->node);
    return err;
}

int cake_groups_operate(cake_node_t *node, const cake_groups_operation_t *operation, cake_groups_outcome_t *outcome)
{
    if (outcome != NULL && (outcome->size < sizeof outcome->size || outcome->size > CAKE__OPTIONS_MAX))
        return CAKE_EINVAL;
    operator_t self = {.node = node};
    const int err = check_and_run(&self, operation);
    if (err != 0 && !is_explained(&self) && self.outcome.node_id != 0)
        explain_failure(&self, err, "the operation failed on node %u (%s); check that node's log", self.outcome.node_id,
                        cake_strerror(err));
    else if (err != 0 && !is_explained(&self))
        explain_failure(&self, err, "%s", cake_strerror(err));
    if (outcome != NULL) {
        self.outcome.size = outcome->size;
        memcpy(outcome, &self.outcome, (size_t)cake__min_u64(outcome->size, sizeof self.outcome));
    }
    return err;
}
