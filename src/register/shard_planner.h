/* shard_planner.h declares the planner of the store's sharded keyspaces, which runs on the coordinator of the voters.
 *
 * A round surveys all nodes, decides on the next plan (store/sharding/placement.h), and writes that plan to a register
 * by compare-and-set. The planner needs no state between rounds, so a second planner can only waste work. All functions
 * run on the event loop thread. */
#ifndef CAKE_REGISTER_SHARD_PLANNER_H
#define CAKE_REGISTER_SHARD_PLANNER_H

#include "register/registers.h"
#include "store/sharding/marks.h"
#include "store/sharding/placement.h"

#define CAKE__PLAN_REGISTER "\1plan\0p" /* No keyspace has such a name. */

/* These are the steps of a load (store/sharding/layout.h). Each step requires that the keyspace still has the
 * expected load, because the node that has chosen the step may have had an outdated plan. */
typedef enum cake__load_step {
    CAKE__LOAD_NONE,
    CAKE__LOAD_CLOSE, /* The shards get the load, and stop serving. */
    CAKE__LOAD_EMPTY, /* The shards lose their members, which then erase their copies. */
    CAKE__LOAD_PLACE, /* The shards get new members. */
    CAKE__LOAD_OPEN,  /* The load ends, and the shards serve again. */
} cake__load_step_t;

typedef struct cake__shard_planner {
    cake_timer_t timer;
    bool is_running;
    cake__planned_keyspace_t wish; /* An operation on this node wants to create this keyspace until wish_end_ns. */
    uint64_t wish_end_ns;
    cake__load_step_t step; /* If this is set, the wish is for this step of `load` in an existing keyspace. */
    uint64_t expected_load, load;
    bool is_withdrawn;  /* The creation has failed, so the wish is only to open the name again. */
    uint16_t occupied;  /* This node has documents in the keyspace of the wish, unless the ID is 0. */
    bool is_creating;   /* The running round proposes a plan with a further keyspace. */
    uint64_t creations; /* This many such proposals have been written, or may have been. */
    /* Until change_end_ns, an operation on this node wants to give this keyspace the counts of `change`, or to delete
     * it if those have no replicas. The change requires that the keyspace still has this definition. */
    cake__planned_keyspace_t changed, change;
    uint64_t change_end_ns;
    uint16_t serving;             /* A Redis database of this node prevents the deletion, unless the ID is 0. */
    cake__shard_marks_t accepted; /* An operator has accepted the loss of these shards, until acceptance_end_ns. */
    uint64_t acceptance_end_ns;
    cake__buf_t next;         /* The running round proposes this plan. */
    bool has_next;            /* The running round has a proposal, and does not only read the register. */
    bool is_writing;          /* The round waits for the result of its write. */
    bool knows_register;      /* This coordinator has adopted the plan of its latest read or write. */
    uint64_t base;            /* The proposal is derived from this version. */
    bool has_all;             /* Every replica of the store has taken part in the survey. */
    bool has_all_live;        /* Every live replica has taken part, so the survey has found all available copies. */
    bool is_urgent;           /* A move is running, so the next round follows soon. */
    uint64_t balanced_inputs; /* The latest round that has changed nothing had inputs with this hash. */
    uint64_t live_peers;      /* This is a hash of the processes that were up in the latest round. */
    /* The latest round has found nothing to do. Until rest_end_ns, only a change of this hash starts another one. */
    uint64_t local_inputs;
    uint64_t rest_end_ns;
} cake__shard_planner_t;

/* Schedules a round if this node is the planner. The caller repeats the call regularly. */
void cake__shard_planner_wake(cake_registers_t *registers);
void cake__shard_planner_stop(cake_registers_t *registers);

/* Makes this node try for a moment to add the keyspace to the plan. The caller repeats the call until the store knows
 * the keyspace, and all nodes have stored it. */
void cake__shard_planner_create(cake_registers_t *registers, const cake__planned_keyspace_t *keyspace);

/* Ends the wish for this keyspace, and makes this node open the name again. */
void cake__shard_planner_withdraw(cake_registers_t *registers, const char *name);

/* Makes this node try for a moment to open a lost shard, whose loss an operator has accepted. The
 * caller repeats the call until the shard is open, so a confirmation ends with its operation. */
void cake__shard_planner_open(cake_registers_t *registers, const cake__store_shard_t *shard);
/* Ends those tries for a shard that is no longer lost, so that they cannot cover a later loss. */
void cake__shard_planner_keep_closed(cake_registers_t *registers, const cake__store_shard_t *shard);

/* Makes this node try for a moment to give the keyspace these counts, or to delete the keyspace if `counts` is NULL.
 * The caller repeats the call until the plan shows the change, and then withdraws the change. */
void cake__shard_planner_change(cake_registers_t *registers, const cake__planned_keyspace_t *keyspace,
                                const cake__planned_keyspace_t *counts);
void cake__shard_planner_withdraw_change(cake_registers_t *registers, const char *name);

/* Describes a node as the planner sees it. `peer` is NULL for this node. */
cake__shard_host_t cake__shard_planner_host(const cake_registers_t *registers, const cake__store_survey_t *survey,
                                            const cake__peer_t *peer);

/* Finds out whether a round with this survey would change the plan, and reports the nodes that lack the room for a
 * missing replica. Returns 0 or CAKE_ENOMEM. */
int cake__shard_planner_predict(const cake_registers_t *registers, const cake__store_survey_t *survey,
                                bool *would_change, void (*on_crowded)(uint16_t node_id, void *arg), void *arg);

/* Runs cake__place_successors on the current plan. Returns 0 or CAKE_ENOMEM. */
int cake__shard_planner_find_successors(const cake_registers_t *registers, const cake__store_survey_t *survey,
                                        uint16_t node_id, cake__successor_fn fn, void *arg);

/* Works like cake__shard_planner_create, for a step of a load. CAKE__LOAD_NONE withdraws the wish. */
void cake__shard_planner_load(cake_registers_t *registers, const cake__planned_keyspace_t *keyspace,
                              cake__load_step_t step, uint64_t expected_load, uint64_t load);

#endif
