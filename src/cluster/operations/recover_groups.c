/* recover_groups.c decides from a survey what each group needs in a recovery, and describes those needs. */
#include "cluster/operations/recover.h"

#include "cluster/operations/loss_list.h"
#include "cluster/shard_port.h"
#include "group/group.h"

#include <inttypes.h>

#define HOME_GROUP  "datacake.redis" /* This is CAKE_REDIS_GROUP, which belongs to a higher layer. */
#define ACTIONS_MAX 16u              /* Each running action occupies a worker thread of its node. */
#define RECLAIM_MS  10000u           /* A group without a rival takes its register back within this time. */

cake__group_need_t cake__recovery_need(const cake__recovered_group_t *group)
{
    const cake__survey_t *survey = &group->survey;
    const cake__surveyed_group_t *latest = &survey->latest;
    if (survey->winner != 0 && survey->dissenter != 0 &&
        (cake__survey_is_split(survey) || group->done == CAKE_GROUPS_KEEP))
        return CAKE__NEEDS_KEEP;
    if (cake__survey_is_split(survey))
        return CAKE__NEEDS_CHOICE;
    if (latest->informed.node_id == 0)
        return survey->lost_on != 0    ? CAKE__NEEDS_DELETION
               : survey->known_on != 0 ? CAKE__NEEDS_VERDICT
                                       : CAKE__NEEDS_NOTHING;
    if (group->is_deleted)
        return CAKE__NEEDS_NOTHING;
    if (latest->informed.leader == 0 && cake__survey_is_damaged(survey, &group->terms))
        return group->is_erasable && latest->damaged_on != 0 ? CAKE__NEEDS_ERASURE : CAKE__NEEDS_BACKUP;
    if (latest->informed.leader == 0 && latest->newest.lacks_majority)
        return CAKE__NEEDS_RESCUE;
    const bool is_uncommitted = group->done == CAKE_GROUPS_RESCUE && latest->chosen.node_id != 0 &&
                                !cake__survey_shows_rescue(survey, group->rescued_index);
    return is_uncommitted ? CAKE__NEEDS_COMMIT : CAKE__NEEDS_NOTHING;
}

void cake__recovery_plan_erasures(const cake__recovery_t *recovery)
{
    CAKE__RECOVERED_GROUPS_FOR_EACH(group, recovery)
    {
        group->is_erasable = !group->has_old_damage && group->survey.latest.informed.leader == 0 &&
                             cake__survey_is_damaged(&group->survey, &group->terms);
    }
}

/* The counts never fall, although each repair removes a group from the next survey. */
bool cake__recovery_add_losses(const cake__recovery_t *recovery, cake__recorded_losses_t *losses)
{
    cake__extent_t database = CAKE__LOST_NOTHING;
    uint16_t rescued = 0, emptied = 0;
    CAKE__RECOVERED_GROUPS_FOR_EACH(group, recovery)
    {
        const cake__group_need_t need = cake__recovery_need(group);
        const bool loses_writes = need == CAKE__NEEDS_RESCUE;
        const bool loses_all = need == CAKE__NEEDS_ERASURE || need == CAKE__NEEDS_DELETION;
        if (strcmp(group->name, HOME_GROUP) == 0) {
            database = loses_all ? CAKE__LOST_ALL : loses_writes ? CAKE__LOST_WRITES : CAKE__LOST_NOTHING;
            continue;
        }
        rescued += loses_writes && rescued < UINT16_MAX;
        emptied += loses_all && !cake__is_shard_name(group->name) && emptied < UINT16_MAX;
    }
    const bool is_news = recovery->registers_loss > losses->registers || database > losses->database ||
                         rescued > losses->rescued_groups || emptied > losses->emptied_groups;
    losses->registers = (uint8_t)cake__max_u64(losses->registers, recovery->registers_loss);
    losses->database = (uint8_t)cake__max_u64(losses->database, database);
    losses->rescued_groups = (uint16_t)cake__max_u64(losses->rescued_groups, rescued);
    losses->emptied_groups = (uint16_t)cake__max_u64(losses->emptied_groups, emptied);
    return is_news;
}

/* ---- Messages ---------------------------------------------------------------------------------------------------- */

/* A function of this type adds the lines about a group, if there is anything to say. */
typedef void (*describe_fn)(cake__operation_t *operation, const cake__recovered_group_t *group);

static bool loses_all_data(const cake__recovered_group_t *group)
{
    const cake__group_need_t need = cake__recovery_need(group);
    return need == CAKE__NEEDS_ERASURE || need == CAKE__NEEDS_VERDICT || need == CAKE__NEEDS_DELETION ||
           group->done == CAKE_GROUPS_DELETE;
}

/* The groups that lose all their data come first, so that smaller losses cannot hide them. */
static void describe_groups(cake__operation_t *operation, describe_fn describe)
{
    const cake__recovery_t *recovery = operation->state;
    for (unsigned pass = 0; pass < 2; pass++) {
        CAKE__RECOVERED_GROUPS_FOR_EACH(group, recovery)
        {
            if (loses_all_data(group) == (pass == 0))
                describe(operation, group);
        }
    }
}

/* The name of the home group does not tell an operator which data is affected. */
static void explain_name(cake__operation_t *operation, const cake__recovered_group_t *group)
{
    if (strcmp(group->name, HOME_GROUP) == 0)
        cake__operation_say(operation, 0, "  That group holds all consistent Redis databases that are not sharded.");
}

static void describe_sides(cake__operation_t *operation, const cake__recovered_group_t *group)
{
    for (const cake__split_side_t *side = group->sides; side < group->sides + CAKE__RECOVERY_SIDES_MAX && side->id != 0;
         side++)
        cake__operation_say(operation, 0, "  Side %016" PRIx64 " has %" PRIu64 " bytes, on these nodes: %s.", side->id,
                            side->stored_bytes, side->nodes);
}

static void describe_obstacle(cake__operation_t *operation, const cake__recovered_group_t *group)
{
    const cake__group_need_t need = cake__recovery_need(group);
    if (need == CAKE__NEEDS_CHOICE) {
        cake__operation_say(operation, 0,
                            "The group \"%s\" is split, and rejects writes until you choose a side with: datacake "
                            "recover --keep ID --confirm",
                            group->name);
        describe_sides(operation, group);
    } else if (need == CAKE__NEEDS_BACKUP) {
        cake__operation_say(operation, 0,
                            "The group \"%s\" cannot continue, because the snapshots of all its replicas are damaged. "
                            "Restore a backup.",
                            group->name);
        cake__operation_say(operation, 0, "  To start that group again empty, %srepeat the recovery.",
                            group->has_old_damage ? "upgrade all nodes and " : "");
    }
}

static const char *name_hosts(const cake__recovered_group_t *group)
{
    for (size_t i = 0; i < CAKE__RECOVERY_SIDES_MAX; i++) {
        if (group->sides[i].id == group->survey.latest.id)
            return group->sides[i].nodes;
    }
    return "see datacake groups";
}

static void describe_intent(cake__operation_t *operation, const cake__recovered_group_t *group)
{
    const cake__surveyed_replica_t *newest = &group->survey.latest.newest;
    const cake__group_need_t need = cake__recovery_need(group);
    if (need == CAKE__NEEDS_RESCUE || loses_all_data(group))
        cake__loss_list_add(operation, CAKE__LOSS_GROUP, group->name, need == CAKE__NEEDS_RESCUE ? newest->node_id : 0);
    if (need == CAKE__NEEDS_RESCUE) {
        cake__loss_list_add(operation, CAKE__LOSS_LOG_END, group->name, (uint32_t)newest->last_index);
        cake__operation_say(operation, 0,
                            "The group \"%s\" would continue from node %u. Writes after its log entry %" PRIu64
                            " would be lost.",
                            group->name, newest->node_id, newest->last_index);
        explain_name(operation, group);
        if (group->survey.latest.stranded_index > newest->last_index)
            cake__operation_say(operation, 0,
                                "  At least %" PRIu64 " entries would be lost, because no live node has supplied an "
                                "intact copy of the first one. A node that is down may have that copy.",
                                group->survey.latest.stranded_index - newest->last_index);
    } else if (need == CAKE__NEEDS_ERASURE) {
        cake__operation_say(operation, 0,
                            "The group \"%s\" has only replicas with missing or damaged snapshots. It would lose all "
                            "its data, and start again empty.",
                            group->name);
        explain_name(operation, group);
        cake__operation_say(
            operation, 0, "  Its replicas on these nodes would be erased: %s. If you have a backup, restore it first.",
            name_hosts(group));
    } else if (need == CAKE__NEEDS_VERDICT || need == CAKE__NEEDS_DELETION) {
        cake__operation_say(
            operation, 0,
            "The group \"%s\" has no replica on a live node. It would lose all its data, and start again empty.",
            group->name);
        explain_name(operation, group);
    } else if (need == CAKE__NEEDS_KEEP) {
        cake__operation_say(operation, 0,
                            "The split group \"%s\" would keep side %016" PRIx64
                            ". Each node of another side would copy "
                            "that side to its directory \"diverged\", if it has one, and then erase it.",
                            group->name, group->terms.keep_id);
        describe_sides(operation, group);
    } else {
        describe_obstacle(operation, group);
    }
}

void cake__recovery_describe_plan(cake__operation_t *operation)
{
    const cake__shard_port_t port = cake__shard_port(operation->node);
    if (port.ops != NULL)
        port.ops->describe(port.arg, operation);
    describe_groups(operation, describe_intent);
}

static void describe_result(cake__operation_t *operation, const cake__recovered_group_t *group)
{
    if (group->done == CAKE_GROUPS_RESCUE)
        cake__operation_say(operation, 0, "The group \"%s\" continues from log entry %" PRIu64 " of node %u.",
                            group->name, group->rescued_index, group->terms.chosen);
    else if (group->done == CAKE_GROUPS_DELETE)
        cake__operation_say(operation, 0, "The group \"%s\" was lost, and starts again empty.", group->name);
    else if (group->done == CAKE_GROUPS_KEEP)
        cake__operation_say(operation, 0, "The group \"%s\" continues with side %016" PRIx64 ".", group->name,
                            group->terms.keep_id);
}

static void report_progress(cake__operation_t *operation, const cake__recovered_group_t *group, cake__group_need_t need)
{
    const char *what = need == CAKE__NEEDS_KEEP       ? "ending the split of"
                       : need == CAKE__NEEDS_CHOICE   ? "looking for another side of"
                       : need == CAKE__NEEDS_ERASURE  ? "erasing the damaged replicas of"
                       : need == CAKE__NEEDS_VERDICT  ? "asking all members for a replica of"
                       : need == CAKE__NEEDS_DELETION ? "freeing the name of"
                                                      : "rescuing";
    if (group->failure == 0 || group->failure == CAKE_EBUSY)
        cake__operation_wait(operation, "%s the group \"%s\"", what, group->name);
    else
        cake__operation_wait(operation, "%s the group \"%s\", which has failed on node %u: %s", what, group->name,
                             group->terms.chosen, cake_strerror(group->failure));
}

/* ---- Actions ----------------------------------------------------------------------------------------------------- */

/* The winner of a split acts first, because it writes the register. A node can still report a group as lost after
 * its deletion. On a node of version 0.4.0, a second deletion would destroy the group that clients have created
 * since. */
static void start_action(cake__operation_t *operation, cake__recovered_group_t *group, cake__group_need_t need)
{
    const cake__survey_t *survey = &group->survey;
    if (need == CAKE__NEEDS_RESCUE) {
        group->rescued_index = survey->latest.newest.last_index;
        cake__recovery_start_action(operation, group, CAKE_GROUPS_RESCUE, survey->latest.newest.node_id);
    } else if (need == CAKE__NEEDS_ERASURE) {
        cake__recovery_start_action(operation, group, CAKE_GROUPS_DELETE, survey->latest.damaged_on);
    } else if (need == CAKE__NEEDS_DELETION && group->done != CAKE_GROUPS_DELETE) {
        cake__recovery_start_action(operation, group, CAKE_GROUPS_DELETE, survey->lost_on);
    } else if (need == CAKE__NEEDS_KEEP) {
        cake__recovery_start_action(operation, group, CAKE_GROUPS_KEEP,
                                    group->done != CAKE_GROUPS_KEEP ? survey->winner : survey->dissenter);
    }
}

/* A replica counts as split as soon as the rescued register names another group. If that group has no replicas, the
 * split ends without the operator. */
static bool may_reclaim(const cake__operation_t *operation, cake__recovered_group_t *group)
{
    const uint64_t now_ns = cake__now_ns(operation->node->env);
    if (group->split_ns == 0)
        group->split_ns = now_ns;
    return !group->survey.latest.has_rivals && now_ns - group->split_ns < RECLAIM_MS * CAKE_NS_PER_MS;
}

int cake__recovery_repair_groups(cake__operation_t *operation)
{
    const cake__recovery_t *recovery = operation->state;
    bool is_waiting = false;
    int result = 0;
    CAKE__RECOVERED_GROUPS_FOR_EACH(group, recovery)
    {
        const cake__group_need_t need = cake__recovery_need(group);
        if (need == CAKE__NEEDS_BACKUP || (need == CAKE__NEEDS_CHOICE && !may_reclaim(operation, group))) {
            result = need == CAKE__NEEDS_CHOICE ? CAKE_ECONFLICT : CAKE_ECORRUPT;
        } else if (need != CAKE__NEEDS_NOTHING) {
            if (!is_waiting)
                report_progress(operation, group, need);
            is_waiting = true;
            if (operation->pending < ACTIONS_MAX)
                start_action(operation, group, need);
        }
    }
    const cake__shard_port_t port = cake__shard_port(operation->node);
    if (is_waiting || (result == 0 && port.ops != NULL && !port.ops->repair(port.arg, operation)))
        return CAKE__OPERATION_WAITS;
    describe_groups(operation, describe_result);
    describe_groups(operation, describe_obstacle);
    return result == 0 ? 0 : cake__operation_say(operation, result, "The recovery has not repaired all groups.");
}
