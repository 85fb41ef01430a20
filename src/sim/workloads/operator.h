/* operator.h is the built-in workload in which an operator performs the documented procedures during faults.
 *
 *   operator_workload.c    draws the plan, runs the clients and the storms, and checks the final state
 *   operator_commands.c    runs commands through cake_cluster_operate_async, and repeats interrupted commands
 *   operator_procedures.c  has the procedures, such as a replacement or a recovery
 *   operator_backup.c      backs up a cluster, and restores it on a simulated disk
 *   operator_settings.c    changes the settings of the cluster during the procedures, and checks every copy
 *   catastrophe.h          has a last phase, in which many disks are lost together
 *   check_signals.c        checks that the signals of the nodes are true
 *
 * The operator decides only by the results of commands. The checkers and the choice of faults also look inside the
 * nodes. A *storm* is a few seconds of random faults. Most procedures begin with a storm, and must finish soon after
 * it. A storm destroys no disk, so only a procedure can lose data. A *member* is a node that is not out of service.
 *
 * The clients and their checkers are those of the other workloads (clients.c, registers.h and consistent.h). Some
 * runs of the sharded workload (sharded.h) also have an operator. */
#ifndef CAKE_SIM_WORKLOADS_OPERATOR_H
#define CAKE_SIM_WORKLOADS_OPERATOR_H

#include "sim/workloads/sharded.h"

#include <datacake/cluster.h>

#define CAKE__OPERATORS      2u
#define CAKE__DEFAULT_VOTERS 3u
#define CAKE__FINDING_BYTES  240u

typedef enum cake__attempt_state {
    CAKE__ATTEMPT_DONE,
    CAKE__ATTEMPT_DUE, /* The next attempt starts at due_ns, if a suitable node is up. */
    CAKE__ATTEMPT_RUNNING
} cake__attempt_state_t;

typedef struct cake__instruction {
    cake_cluster_operation_t operation;
    cake__trial_node_t *through; /* Every attempt uses this node. If it is NULL, each attempt draws a member. */
    bool may_confirm;            /* The operator confirms if the command asks for that. */
    bool is_tried_once;          /* The command ends after its first attempt, whatever the result is. */

    /* The remaining members belong to operator_commands.c. */
    cake__attempt_state_t state;
    cake__trial_node_t *node; /* The latest attempt ran on this node. */
    uint32_t starts;          /* This number identifies the process of that node. */
    uint64_t due_ns;
    cake_post_t post;
    char message[240]; /* This is the latest progress or outcome. */
    int err;           /* This member and the next one are the result of the latest attempt. */
    cake_cluster_outcome_t outcome;
    char lines[16384]; /* This text is the whole message of the latest attempt, with a space after each line. */
} cake__instruction_t;

typedef struct cake__operator_run {
    cake__trial_t *trial;
    cake__consistent_run_t *database;
    cake__instruction_t commands[CAKE__OPERATORS];
    uint64_t storm_ends_ns;
    uint64_t clock_ahead_ms;   /* The current period of faults has set one node's clock ahead by this much. */
    uint32_t client_ms;        /* This is the mean time between two requests. */
    uint32_t requested_counts; /* Bit N is set if an operator has asked for N replicas. */
    bool are_clients_paused;
} cake__operator_run_t;

static inline uint32_t cake__operator_below(const cake__operator_run_t *run, uint64_t bound)
{
    return (uint32_t)cake__below(run->trial, CAKE__TRIAL_DRAW_WORKLOAD, bound);
}

static inline void cake__expect_replicas(const cake__operator_run_t *run, uint32_t count)
{
    run->database->replicas = cake__observed_group(run->trial, CAKE_REDIS_GROUP)->replicas = count;
}

/* operator_workload.c. Time passes in these functions. */
/* Starts a storm in three of four calls, unless the run has no faults. */
void cake__storm_begin(cake__operator_run_t *run);
void cake__storm_end(cake__operator_run_t *run);
/* Lets time pass, ends the storm when it is due, and then restarts the members that are down. */
void cake__operator_pass(cake__operator_run_t *run, uint64_t duration_ms);
/* Pauses the clients, and waits until their requests have ended. */
void cake__operator_pause_clients(cake__operator_run_t *run);

/* operator_commands.c. These functions return false after a violation. */
/* Runs the commands concurrently, and repeats each of them until it succeeds. */
bool cake__operate_together(cake__operator_run_t *run, const cake__instruction_t *commands, size_t count);
bool cake__operate(cake__operator_run_t *run, cake__instruction_t command);
bool cake__await_signal(cake__operator_run_t *run, cake__trial_node_t *node, cake_signal_t signal);
bool cake__await_signal_of_all(cake__operator_run_t *run, cake_signal_t signal);

/* operator_procedures.c */
void cake__run_procedures(cake__operator_run_t *run);
/* These two functions also put the node into service, or take it out of service. */
void cake__operator_start(cake__trial_node_t *node);
void cake__operator_kill(cake__trial_node_t *node);
/* The node gets its backup if it has one, and an empty disk otherwise. */
void cake__operator_replace_disk(cake__operator_run_t *run, cake__trial_node_t *node);
/* Informs the checkers that a recovery may have changed the logs. */
void cake__operator_forget_logs(cake__operator_run_t *run);
void cake__operator_set_replicas(cake__operator_run_t *run, uint32_t count);

/* operator_settings.c. Half of the runs without shards have settings. In other runs, these functions do nothing. */
void cake__settings_begin(cake__operator_run_t *run);
void cake__settings_lose_copy(cake__trial_node_t *node);
/* A recovery may lose all earlier changes. A restore keeps the changes that are committed now. */
void cake__settings_permit_loss(cake__trial_t *trial, bool keeps_acknowledged);
bool cake__have_changes_ended(const cake__trial_t *trial);
/* Upgrades the old nodes, and requires that all copies converge and that a last change succeeds. Time passes. */
void cake__check_settings(cake__operator_run_t *run);

/* catastrophe.c. The cluster must be healthy, and its other clients must have stopped. */
void cake__run_catastrophe(cake__operator_run_t *run);
void cake__catastrophe_free(cake__trial_t *trial);

/* check_signals.c */
/* Returns whether all members are up and have no critical finding. Otherwise, the function describes one problem. */
bool cake__is_cluster_healthy(cake__trial_t *trial, char *why, size_t size);
/* Returns a write that the node lacks, although it was acknowledged before that time at that level or a higher one. */
const cake__op_t *cake__find_missing_write(const cake__trial_node_t *node, cake_consistency_t level,
                                           uint64_t before_ns);
/* Checks that a node whose wait has succeeded belongs to the cluster of the members. */
void cake__check_cluster_of(const cake__trial_node_t *node);
/* Checks a node that has just reported that it is ready. The caller runs on the node's event loop. */
void cake__check_ready(cake__trial_node_t *node);
/* Ends the storm, and requires that the store, the registers and the database accept a write through the node. */
void cake__check_available(cake__operator_run_t *run, cake__trial_node_t *node);

#endif
