/* inventory.h: which groups exist. The replicas prove that a group exists, and the registers only arbitrate creation.
 *
 * Registers lose data when they are rescued, or when a new set of acceptors is formed. Either event starts a new
 * *history*. In each history, a missing register permits a creation only after an *inventory*:
 *
 *   1. Every node compares each group that it knows with the group's register, and writes a missing descriptor back.
 *   2. A *census* asks all members for their replicas, and whether they have finished step 1.
 *   3. If they all have, a marker register records that fact, so that members may be down during later creations.
 *
 * A node of version 0.3.0 skips step 1. The census notes the names of its replicas instead, and only those names stay
 * blocked. The marker waits until no such name is left.
 *
 *   inventory.c  the three steps     census.c  asking the members     splits.c  groups that are split or lost */
#ifndef CAKE_GROUP_INVENTORY_INVENTORY_H
#define CAKE_GROUP_INVENTORY_INVENTORY_H

#include "group/group.h"

/* A node reports this struct to a census. */
typedef struct cake__inventory_progress {
    uint64_t history;    /* The node has finished step 1 in this history. It is 0 if the node has not. */
    uint64_t live_count; /* The node knows this many live members. */
    uint16_t missing;    /* According to the node's store, this member is down. It may be 0. */
    bool has_groups;
} cake__inventory_progress_t;

typedef enum cake__delay_cause {
    CAKE__DELAY_NONE,
    CAKE__DELAY_DOWN,
    CAKE__DELAY_SILENT,
    CAKE__DELAY_STARTING,
    CAKE__DELAY_CLOSED,
    CAKE__DELAY_CHECKING,
    CAKE__DELAY_JOINING,
} cake__delay_cause_t;

typedef struct cake__delay {
    cake__delay_cause_t cause;
    uint16_t node_id;
} cake__delay_t;

typedef struct cake__census {
    struct cake__fanout *fanout; /* This is NULL unless a census is running. */
    size_t asked_count;          /* This count includes the local node. */
    uint16_t *heard;             /* These nodes have reported their replicas. */
    size_t heard_count;
    uint64_t started_ns;
    uint64_t ended_ns;
    uint64_t replica_count;
    cake__delay_t absent;     /* This member has not reported its replicas. */
    cake__delay_t unfinished; /* This member has not finished step 1. */
    uint64_t hostless_hash;   /* This hash covers the members that have responded without having groups. */
    uint16_t hostless;        /* This is one of those members, or 0. */
    uint64_t steady_hash;     /* hostless_hash has had this value since steady_ns. */
    uint64_t steady_ns;
    cake__map_t old_names; /* This map has the layout of the inventory's map. */
} cake__census_t;

typedef enum cake__inventory_stage {
    CAKE__INVENTORY_NEEDED,
    CAKE__INVENTORY_PARTIAL, /* The inventory is complete except for old_names. */
    CAKE__INVENTORY_COMPLETE,
} cake__inventory_stage_t;

typedef enum cake__marker_state {
    CAKE__MARKER_UNREAD,
    CAKE__MARKER_MISSING,
    CAKE__MARKER_STORED,
} cake__marker_state_t;

typedef struct cake__inventory {
    uint64_t history;    /* This is 0 while the registers have no acceptors. */
    uint64_t history_ns; /* The node has learned of the history at this time. */
    bool is_rescued;
    /* If this run of the node has formed the first acceptors, and so begun the history, this hash covers the runs of
     * the members at that time. Otherwise it is 0. */
    uint64_t founders_hash;
    cake__inventory_stage_t stage;
    cake__delay_t delay; /* This member keeps the stage at CAKE__INVENTORY_NEEDED. */
    cake__marker_state_t marker;
    uint64_t marker_history; /* The running call to the marker belongs to this history. It is 0 if there is no call. */
    cake__list_t unchecked;  /* These groups wait for step 1. */
    cake__list_t checking;   /* These groups are in step 1, and have a running call to their register. */
    /* This map holds the replicas on nodes of version 0.3.0: hash of the name -> incarnation << 16 | node ID. */
    cake__map_t old_names;
    bool is_awaited;       /* A creation has been refused since the latest census began. */
    bool is_census_wanted; /* A group is doubted, a peer has returned, or another node has reported a dispute. */
    uint64_t returned_ns;  /* A peer has last come up at this time. */
    cake_timer_t tick;
    cake__census_t census;
} cake__inventory_t;

/* inventory.c */
void cake__inventory_init(cake_groups_t *groups);
void cake__inventory_start(cake_groups_t *groups);
void cake__inventory_stop(cake_groups_t *groups);
void cake__inventory_free(cake_groups_t *groups);
/* Includes the group in step 1. */
void cake__inventory_check(cake_group_t *group);
/* Reports the end of a call to the group's register. is_checked says that the register needs no write. */
void cake__inventory_on_lookup(cake_group_t *group, bool is_checked);
/* Returns whether no group with this name and at least this incarnation can exist without its register. */
bool cake__inventory_permits(cake_group_t *group, uint64_t incarnation);
/* Returns whether this node may invite the first members of the group. Otherwise the function requests a census. */
bool cake__inventory_permits_start(cake_group_t *group);
cake__inventory_progress_t cake__inventory_progress(cake_groups_t *groups);
void cake__inventory_on_census(cake_groups_t *groups);
/* Writes why groups cannot be created, or an empty string. */
void cake__inventory_explain(const cake_groups_t *groups, char why[CAKE__GROUP_OBSTACLE_BYTES]);

/* census.c */
/* Returns a member that is down and has not been removed, if there is one. */
cake__delay_t cake__census_find_missing(const cake_groups_t *groups);
/* Returns a hash that is never 0, and changes when a member starts or stops, or opens or closes its groups. */
uint64_t cake__census_hash_live(const cake_groups_t *groups);
uint64_t cake__census_count_live(const cake_groups_t *groups);
/* Returns a member that has responded without groups, if that member may still be about to open them. */
cake__delay_t cake__census_find_starting(const cake_groups_t *groups);
/* Withdraws the announcement of this node's groups. If replicas may remain on its disk, the node announces that fact
 * instead, so that no census takes it for a node without groups. */
CAKE_API void cake__census_withdraw(cake_node_t *node, bool may_have_replicas);
void cake__census_start(cake_groups_t *groups);
void cake__census_cancel(cake_groups_t *groups);
/* Returns whether the node has reported its replicas to the census that is ending. */
bool cake__census_has_heard(const cake_groups_t *groups, uint16_t node_id);

/* splits.c */
#define CAKE__GROUP_LOST_COUNTS 4u /* The first members of a new group need a moment to start their replicas. */

static inline bool cake__group_is_lost(const cake_group_t *group)
{
    return group->empty_counts >= CAKE__GROUP_LOST_COUNTS && group->replica == NULL;
}

/* Requests censuses until they have explained the state of the group. */
void cake__group_doubt(cake_group_t *group);
void cake__group_set_naming(cake_group_t *group, cake__group_naming_t naming);
/* Returns whether the local replica must not be discarded merely because its name has a later incarnation. */
bool cake__group_may_be_alive(const cake_group_t *group);
/* Reports the splits that recovery has found in the log, and lets a census check them. */
void cake__splits_resume(cake_groups_t *groups);
/* Clears the tallies. Returns whether the name of any group is disputed. */
bool cake__splits_begin(cake_groups_t *groups);
void cake__splits_count(cake_groups_t *groups, uint16_t node_id, const cake_group_state_t *replica);
/* is_complete says that every member has reported its replicas. */
void cake__splits_conclude(cake_groups_t *groups, bool is_complete);
/* The following functions block. The first one discards this node's groups that have the name but another ID. */
int cake__group_keep(cake_group_t *group, uint64_t id);
/* Frees the name of a lost group. Returns CAKE_EUNAVAILABLE if the group is not known to be lost. */
int cake__group_delete_lost(cake_group_t *group);

#endif
