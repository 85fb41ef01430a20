/* groups.h runs Raft groups in a trial whose workload has state machines.
 *
 *   groups.c          opens the groups on each node, drains nodes, and frees the states of crashed processes
 *   check_groups.c    checks what holds for any state machine: elections, recovery, idleness and the size of the WAL
 *   group_workload.c  is the built-in workload, whose state machine and clients check linearizability
 *   group_deletion.c  adds a group that the built-in workload keeps deleting and creating */
#ifndef CAKE_SIM_WORKLOADS_GROUPS_H
#define CAKE_SIM_WORKLOADS_GROUPS_H

#include "sim/needs.h"

#define CAKE__TRIAL_MACHINES_MAX 64u

/* Each step of a simulated operator must succeed within this time. */
#define CAKE__OPERATOR_NS (60 * CAKE__SECOND_NS)

/* This struct holds what the replicas of one group have reported. In a set of nodes, bit i stands for the ID i + 1. */
typedef struct cake__observed_group {
    cake__list_t link;
    char name[CAKE_GROUP_NAME_MAX + 1];
    cake__map_t leaders;       /* This map leads from a term to the cake__trial_node_t that led in that term. */
    uint64_t id;               /* This is the ID of the group, or 0 before the first report. */
    uint64_t commit_index;     /* This is the greatest commit index that any replica has reported. */
    uint64_t essential_nodes;  /* Each of these nodes was at some time one of at most two voters. */
    uint32_t replicas;         /* The group must reach this many voters. The value is 0 if it is unknown. */
    uint64_t rescued_term;     /* A rescue started this term, and discarded earlier commits. It is 0 if none ran. */
    uint64_t holders;          /* These nodes had a replica in their latest report, which is in `states`. */
    uint64_t incarnation;      /* The other members describe this incarnation, which is the latest one reported. */
    uint64_t outdated_holders; /* These nodes had a replica of an earlier incarnation in their latest report. */
    bool may_be_deleted;       /* A replica has reported a deletion. */
    uint64_t leader_term;      /* The next two members come from the reports of the leader of this term. */
    cake__role_t voters;
    cake__role_t essential; /* These nodes are the leader, and any voter without which the group has no majority. */
    cake_group_state_t states[CAKE__TRIAL_NODES_MAX];
} cake__observed_group_t;

/* This struct is the argument of the create callback of one kind on one node. */
typedef struct cake__hosted_kind {
    cake__trial_node_t *node;
    const cake_machine_t *machine;
} cake__hosted_kind_t;

/* This struct belongs to one process of a node. */
typedef struct cake__group_host {
    cake_groups_t *groups;
    cake__list_t objects; /* These are the live states and views, with the newest first. */
    cake_post_t visit;
    bool is_visit_posted;
    bool is_draining;
    bool should_drain;
    cake__hosted_kind_t kinds[CAKE__TRIAL_MACHINES_MAX];
} cake__group_host_t;

struct cake__trial_groups {
    cake_machine_t machines[CAKE__TRIAL_MACHINES_MAX];
    cake_groups_options_t options;
    uint32_t drain_ms;     /* This is the mean time between two changes of the draining nodes, or 0. */
    uint32_t tail_loss_ms; /* This member and the next one are the mean times until those faults, or 0. */
    uint32_t register_loss_ms;
    bool has_lost_registers;
    bool has_eager_windows; /* Even a fast link gets several requests and chunks at a time. */
    bool is_restoring;     /* An operator restores a group in a healthy cluster, so no earlier fault excuses a split. */
    cake__list_t observed; /* This list holds a cake__observed_group_t for each group. */
    uint64_t activity;     /* This is the latest sum of the messages and WAL writes of all nodes. */
    uint64_t quiet_since_ns; /* The sum last changed at this time. */
};

/* These functions do nothing in a trial without state machines. */
int cake__groups_check_machines(const cake_sim_workload_t *workload); /* Returns 0 or CAKE_EINVAL. */
void cake__trial_groups_plan(cake__trial_t *trial);
void cake__trial_groups_start(cake__trial_t *trial);
int cake__trial_groups_open(cake__trial_node_t *node);
void cake__trial_groups_gone(cake__trial_node_t *node);
void cake__trial_groups_lose(cake__disk_t *disk); /* Loses the WAL, the snapshots, or both. */
/* Crashes the node, and makes the last rows of its WAL unreadable. */
void cake__trial_groups_lose_tail(cake__trial_node_t *node);
void cake__trial_groups_free(cake__trial_t *trial);
/* Makes the node's event loop report its replicas to the checker, and start or stop draining. */
void cake__trial_groups_visit(cake__trial_node_t *node);

/* Returns the node whose replica has the newest log, or NULL if the group has no replica or may exist twice. */
cake__trial_node_t *cake__newest_replica(const cake__trial_t *trial, const cake__observed_group_t *group);
/* Calls cake_group_rescue with the node's handle, informs the checkers, and returns the result of that call. */
int cake__rescue_replica(cake__trial_node_t *node, cake__observed_group_t *group, cake_group_t *handle);

/* acceptors.c */
/* Returns whether the registers can serve calls. Otherwise, the function takes the next step of an operator. */
bool cake__have_acceptors_quorum(cake__trial_t *trial, char *why, size_t size);

/* settle.c */
/* Runs the simulation until `holds` is true, and starts nodes that are down. Returns false after a violation. */
bool cake__await(cake__trial_t *trial, const char *checker, bool (*holds)(cake__trial_t *trial, char *why, size_t size),
                 uint64_t within_ns);
/* Waits until the stores have converged and the groups have recovered. Returns false after a violation. */
bool cake__await_recovery(cake__trial_t *trial);

/* Returns the record of a group, which is created on first use. */
cake__observed_group_t *cake__observed_group(cake__trial_t *trial, const char *name);
void cake__observe_groups(cake__trial_node_t *node);
/* Returns whether the group has no leader, and a lost disk may have destroyed its majority. */
bool cake__is_group_lost(const cake__trial_t *trial, const cake__observed_group_t *group);
bool cake__is_any_group_lost(const cake__trial_t *trial);
/* Returns whether the registers have lost the names of the groups, and every replica of a group may be lost too.
 * A group may then have been created again, and its history proves nothing. */
bool cake__may_groups_form_twice(const cake__trial_t *trial);
bool cake__are_groups_recovered(cake__trial_t *trial, char *why, size_t size);
bool cake__are_groups_idle(cake__trial_t *trial, char *why, size_t size);
/* Reports a violation if the node has not erased the rows of its WAL that no group needs. */
void cake__check_wal_size(cake__trial_node_t *node);

bool cake__has_group_workload(const cake__trial_t *trial);
/* This function also returns true for the workloads that extend the consistent one. */
bool cake__has_consistent_workload(const cake__trial_t *trial);
bool cake__has_sharded_workload(const cake__trial_t *trial);

/* sharded_workload.c. Time passes in this function. */
void cake__sharded_warm_up(cake__trial_t *trial);

typedef struct cake__deletion_run cake__deletion_run_t;

/* The workload must register this kind of state machine. */
extern const cake_machine_t cake__deletion_machine;

cake__deletion_run_t *cake__deletion_run_begin(cake__trial_t *trial);
void cake__deletion_run_end(cake__deletion_run_t *run);
/* Sends a command, a query or a deletion. */
void cake__deletion_run_step(cake__deletion_run_t *run, cake__trial_node_t *node);

/* check_stalls.c */
/* Applies effects to a consistent database, and charges their time to its host. */
int cake__apply_charged(void *state, const cake_entry_t *entry, cake_output_t *result);

/* Returns whether the run starts with at least one node of version 0.5.0, as every sixth run does. */
static inline bool cake__has_mixed_versions(const cake__trial_t *trial)
{
    return cake__has_consistent_workload(trial) && !cake__has_operator_workload(trial) &&
           cake__mix64(~trial->seed) % 6 == 0;
}

/* consistent_upgrade.c */
/* Returns whether the current start of the node has that version. */
bool cake__has_previous_version(const cake__trial_node_t *node);
cake__version_t cake__previous_version(void);

#endif
