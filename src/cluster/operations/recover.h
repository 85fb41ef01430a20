/* recover.h declares the state of the action that continues a cluster after it has lost a majority.
 *
 *   1. All survivors store a new UUID, which stops a lost node that returns.
 *   2. The store removes the lost nodes, and the registers continue with their surviving voters.
 *   3. Each group without a majority continues from its newest replica. A group without usable replicas starts
 *      again empty.
 *   4. The sharded databases open their lost buckets, and resolve their disputes (shard_port.h).
 *
 * Each step begins with a new survey of the live nodes, and does only what that survey shows to be missing. A
 * repetition therefore continues an interrupted recovery, and two recoveries choose the same replicas.
 *
 *   recover.c          the order of the steps, the store and the registers
 *   recover_survey.c   the calls to the live nodes
 *   recover_groups.c   what each group needs, and how the operator reads about it */
#ifndef CAKE_CLUSTER_OPERATIONS_RECOVER_H
#define CAKE_CLUSTER_OPERATIONS_RECOVER_H

#include "cluster/group_list.h"
#include "cluster/operations/intent.h"
#include "cluster/operations/roll.h"
#include "group/remote/survey.h"

#define CAKE__RECOVERY_SIDES_MAX 3u
#define CAKE__NODE_LIST_BYTES    64u

/* This struct describes the replicas of one group ID. Only a split name has more than one side. */
typedef struct cake__split_side {
    uint64_t id;
    uint64_t stored_bytes;
    char nodes[CAKE__NODE_LIST_BYTES];
} cake__split_side_t;

typedef struct cake__recovered_group {
    cake__list_t link;
    cake__survey_t survey; /* This member and the next one come from the latest survey. */
    cake__split_side_t sides[CAKE__RECOVERY_SIDES_MAX];
    cake__survey_terms_t terms;
    cake_groups_action_t started; /* This is the latest action. */
    /* This action has succeeded on terms.chosen, unless it is 0. A rescue has kept the log up to rescued_index. */
    cake_groups_action_t done;
    uint64_t rescued_index;
    uint64_t split_ns;   /* The repair has first found the group split at this time, unless it is 0. */
    bool is_deleted;     /* The replicas have refused a rescue, because the group has been deleted. */
    bool has_old_damage; /* A node of version 0.4.0 has a damaged replica, which it cannot erase. */
    bool is_erasable;    /* The plan has found only damaged replicas, so the confirmation covers their erasure. */
    int failure;         /* The latest action has failed with this error, or 0. */
    char name[];
} cake__recovered_group_t;

typedef enum cake__recovery_stage {
    CAKE__RECOVERY_PLANNING, /* Nothing has been changed. */
    CAKE__RECOVERY_FENCING,  /* The survivors are storing the new UUID. */
    CAKE__RECOVERY_REPAIRING,
} cake__recovery_stage_t;

typedef struct cake__recovery {
    cake__recovery_stage_t stage;
    cake__roll_t roll;
    cake__group_list_t groups;
    cake__extent_t registers_loss; /* This recovery has rescued the registers, unless they have lost nothing. */
    bool has_survey;               /* No step has acted on the latest survey yet. */
    uint64_t survey_ns;            /* The next survey starts at this time. */
    int err;                       /* The latest survey is incomplete because of this local error, or 0. */
    uint16_t hostless;  /* This live node is a member of a group, but has not opened its groups. It may be 0. */
    uint64_t hosted_ns; /* The latest survey without such a node has ended at this time. */
    uint64_t silent_ns; /* A live node was last found silent or starting at this time, unless it is 0. */
    cake__intent_t intent;
    cake__recorded_losses_t losses; /* These are the losses of this recovery so far. */
    cake__buf_t survivors; /* These are the IDs of the nodes that need the new UUID, as an array of uint16_t. */
} cake__recovery_t;

#define CAKE__RECOVERED_GROUPS_FOR_EACH(group, recovery)                                                               \
    for (cake__recovered_group_t *group = cake__recovered_group_after(recovery, &(recovery)->groups.entries);          \
         (group) != NULL; (group) = cake__recovered_group_after(recovery, &(group)->link))

static inline cake__recovered_group_t *cake__recovered_group_after(const cake__recovery_t *recovery,
                                                                   const cake__list_t *link)
{
    return link->next == &recovery->groups.entries ? NULL
                                                   : CAKE_CONTAINER_OF(link->next, cake__recovered_group_t, link);
}

/* recover_survey.c */
/* Appends the ID to a list such as "2, 3". A full list ends with "...". */
void cake__node_list_add(char list[CAKE__NODE_LIST_BYTES], uint16_t node_id);
void cake__recovery_start_survey(cake__operation_t *operation);
/* Starts an action on another node or on this one. The result arrives in group->done or group->failure. */
void cake__recovery_start_action(cake__operation_t *operation, cake__recovered_group_t *group,
                                 cake_groups_action_t action, uint16_t node_id);
void cake__recovery_cancel(cake__operation_t *operation);

/* recover_groups.c */
typedef enum cake__group_need {
    CAKE__NEEDS_NOTHING,
    CAKE__NEEDS_RESCUE,
    CAKE__NEEDS_COMMIT,   /* The rescue is not durable yet. */
    CAKE__NEEDS_ERASURE,  /* All replicas are damaged. The group is lost once they are erased. */
    CAKE__NEEDS_VERDICT,  /* No live node has a replica, but a census has yet to prove that the group is lost. */
    CAKE__NEEDS_DELETION, /* The group is lost. Its next request creates it again, once its name is free. */
    CAKE__NEEDS_KEEP,     /* The group is split, and the operator has chosen a side. */
    CAKE__NEEDS_CHOICE,   /* The group is split, and the operator has not chosen. */
    CAKE__NEEDS_BACKUP,   /* All replicas are damaged, but this recovery may not erase them. */
    CAKE__GROUP_NEEDS,
} cake__group_need_t;

cake__group_need_t cake__recovery_need(const cake__recovered_group_t *group);
/* Notes the groups whose damaged replicas the plan lists. A damage that appears later needs another confirmation. */
void cake__recovery_plan_erasures(const cake__recovery_t *recovery);
/* Adds the losses that the groups are about to suffer. Returns whether *losses has changed. */
bool cake__recovery_add_losses(const cake__recovery_t *recovery, cake__recorded_losses_t *losses);
/* Adds the lines that say what the recovery would do to the groups. */
void cake__recovery_describe_plan(cake__operation_t *operation);
/* Starts the missing actions. Returns CAKE__OPERATION_WAITS, or the result of the recovery with its message. */
int cake__recovery_repair_groups(cake__operation_t *operation);

#endif
