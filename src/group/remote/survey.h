/* survey.h sums up what the nodes report about one name of a group, and chooses the replicas for an operator's action.
 * The blocking cake_groups_operate and the steps of a cluster's recovery both decide from a survey. */
#ifndef CAKE_GROUP_REMOTE_SURVEY_H
#define CAKE_GROUP_REMOTE_SURVEY_H

#include <datacake/group.h>

#include <string.h>

#define CAKE__SURVEY_DAMAGED_MAX 32u /* A rescue skips at most this many damaged replicas. */

/* This text identifies a damaged replica in the reports of all versions, so it must not change. */
#define CAKE__DAMAGED_SNAPSHOT "The snapshot is missing or damaged. The replica waits to be replaced."

/* Returns whether the replica has no usable state, so that no rescue can continue from it. */
static inline bool cake__report_shows_damage(const cake_group_state_t *state)
{
    return state->err == CAKE_ECORRUPT && strcmp(state->why, CAKE__DAMAGED_SNAPSHOT) == 0;
}

/* This struct holds what an action knows besides the reports. It outlives the surveys of that action. */
typedef struct cake__survey_terms {
    uint64_t keep_id; /* The action keeps this side of a split. It may be 0. */
    uint16_t chosen;  /* This node has last run the action. It may be 0. */
    uint16_t damaged_count;
    uint16_t damaged[CAKE__SURVEY_DAMAGED_MAX]; /* These nodes have refused a rescue, because of a damaged snapshot. */
} cake__survey_terms_t;

typedef struct cake__surveyed_replica {
    uint16_t node_id; /* This is 0 if there is no such replica. */
    uint16_t leader;
    bool is_healthy;
    bool lacks_majority;
    unsigned voter_count; /* During a change of the voters, this count includes the old and the new ones. */
    uint32_t rescues;     /* The replica knows of this many rescues of its group. */
    uint64_t last_term;
    uint64_t last_index;
    uint64_t commit_index;
} cake__surveyed_replica_t;

/* This struct describes the replicas with the greatest incarnation. Earlier ones are left over from deleted groups. */
typedef struct cake__surveyed_group {
    uint64_t incarnation;
    uint64_t id;                       /* This is 0 if no node has reported the ID. */
    cake__surveyed_replica_t informed; /* This replica knows a leader if any replica of the latest rescue does. */
    cake__surveyed_replica_t newest;   /* This replica has the most up-to-date log, and is not known to be damaged. */
    cake__surveyed_replica_t chosen;   /* This is the replica on the chosen node. */
    uint16_t damaged_on;               /* This node reports that the snapshot of its replica is damaged. */
    bool has_rivals;                   /* The replicas belong to more than one group. */
    uint16_t old_leader;               /* This leader runs version 0.3.0, and does not report the ID of its group. */
    unsigned leader_count;
    bool has_backed_leader;  /* A leader has reported that it reaches a majority of its voters. */
    uint64_t stranded_index; /* A damaged log has entries up to this index after a gap, unless it is 0. */
    unsigned healthy_count;  /* This many replicas are healthy, and have a log. */
} cake__surveyed_group_t;

/* A survey begins as all zeros. A node ID of 0 means that there is no such node. */
typedef struct cake__survey {
    cake__surveyed_group_t latest;
    bool has_split_mark; /* A replica of any incarnation is marked as split. */
    uint16_t lost_on;    /* This node reports that the group is lost. */
    uint16_t known_on;   /* This node knows the group, but has no replica. */
    uint16_t old;        /* This node has a replica, but runs version 0.3.0. */
    uint16_t winner;     /* This node has a replica of the side to keep. */
    uint16_t dissenter;  /* This node knows another side, or still marks its replica as split. */
} cake__survey_t;

void cake__survey_add(cake__survey_t *survey, const cake__survey_terms_t *terms, uint16_t node_id,
                      const cake_group_state_t *state);

static inline bool cake__survey_is_split(const cake__survey_t *survey)
{
    return survey->has_split_mark || survey->latest.has_rivals;
}

/* Returns whether the group has replicas, but only damaged ones. */
static inline bool cake__survey_is_damaged(const cake__survey_t *survey, const cake__survey_terms_t *terms)
{
    return survey->latest.informed.node_id != 0 &&
           (survey->latest.newest.node_id == 0 || terms->damaged_count == CAKE__SURVEY_DAMAGED_MAX);
}

/* Returns whether the newest replica reports no majority, although enough healthy replicas for one may exist. After a
 * restart, a replica needs some seconds for its connections. It also does not know that its latest configuration is
 * committed, and doubts the majority until an election has succeeded. */
static inline bool cake__survey_may_elect(const cake__survey_t *survey)
{
    const cake__surveyed_group_t *latest = &survey->latest;
    return latest->informed.leader == 0 && latest->newest.lacks_majority && latest->healthy_count > 1 &&
           2 * latest->healthy_count >= latest->newest.voter_count;
}

/* Returns whether a replica still follows a leader that has lost its own replica or its majority. */
static inline bool cake__survey_may_lose_leader(const cake__survey_t *survey)
{
    return survey->latest.informed.leader != 0 && !survey->latest.has_backed_leader;
}

/* A rescue appends a configuration after last_index. A crash undoes the rescue until that entry is committed. */
static inline bool cake__survey_shows_rescue(const cake__survey_t *survey, uint64_t last_index)
{
    return survey->latest.chosen.leader != 0 && survey->latest.chosen.commit_index > last_index;
}

#endif
