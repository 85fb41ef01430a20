/* sharded.h is the built-in workload for sharded databases. It extends the workload of consistent.h, whose logs, queues
 * and blocked clients are then spread over the shards.
 *
 *   sharded_workload.c  draws the plan, turns the option on and off, and runs the final round
 *   sharded_clients.c   sends the Redis commands that span slots, and checks each reply
 *   sharded_api.c       sends transactions and scans through cake_consistent_async
 *   sharded_moves.c     orders further moves, and aims requests and faults at them
 *   sharded_programs.h  compares random commands and scripts with an unsharded database
 *   sharded_swaps.c     exchanges two databases with SWAPDB
 *   sharded_watches.c   watches missing keys while their buckets move
 *   sharded_caches.c    sends PING after a write of a cached key
 *   check_queues.c      checks that the shards wake up the requests that wait
 *   check_shards.c      checks the owners of the buckets, and the final state of the shards
 *
 * The requests of the kind CAKE__DEMAND_SPREAD use four further families of keys, each of which spans several slots:
 *
 * - A transfer moves an amount between two *accounts*, so the sum of all accounts is always 0.
 * - All *cells* are written and deleted together, so they behave like one register.
 * - The *token* is one list, which RENAME moves between several names.
 * - *Lasting keys* are never deleted, so every later scan must return them. */
#ifndef CAKE_SIM_WORKLOADS_SHARDED_H
#define CAKE_SIM_WORKLOADS_SHARDED_H

#include "sim/workloads/consistent.h"

#define CAKE__LEADERS_MAX  64u
#define CAKE__ACCOUNTS     6u
#define CAKE__CELLS        3u
#define CAKE__TOKEN_NAMES  3u
#define CAKE__LASTING_KEYS 6u /* One request writes this many lasting keys. */

typedef enum cake__spread_verb {
    CAKE__TRANSFER,
    CAKE__READ_ACCOUNTS,
    CAKE__SET_CELLS, /* If the target is 1, the command is MSETNX. */
    CAKE__DELETE_CELLS,
    CAKE__READ_CELLS, /* The request stores the number that it has read in `element`. */
    CAKE__CREATE_TOKEN,
    CAKE__RENAME_TOKEN,
    CAKE__COUNT_TOKENS,
    CAKE__ADD_LASTING,
    CAKE__COUNT_KEYS,
    CAKE__LIST_LASTING,
    CAKE__SCAN_LASTING, /* The target is the number of the first request of the scan. */
    CAKE__SPREAD_VERBS,

    /* Only sharded_episodes.c sends the next three verbs. */
    CAKE__RUN_PROGRAM, /* The target is the role of the program, and `element` is its position in the episode. */
    CAKE__LOAD_LIBRARY,
    CAKE__RAISE_COUNTER,
    CAKE__FOLLOW_COUNTER, /* If the target is 1, the script only reads. */

    /* Only sharded_watches.c sends the next four verbs. Their target is the number of the watch. */
    CAKE__WATCH_MISSING, /* The request `element` has changed the key, unless that number is 0. */
    CAKE__EXEC_WATCHED,  /* The client has held the transaction back until the tick `element`. */
    CAKE__TOUCH_WATCHED,
    CAKE__TOUCH_NEIGHBOR,

    /* Only sharded_caches.c sends the next three verbs. Their target is the number of the read. */
    CAKE__READ_CACHED,
    CAKE__WRITE_CACHED,
    CAKE__PING_CACHED,

    /* Only sharded_swaps.c sends the remaining verbs. They store the generation of their reply in `element`. */
    CAKE__SWAP_DATABASES,
    CAKE__READ_GENERATION,
} cake__spread_verb_t;

typedef struct cake__sharded_run {
    uint32_t dbs;     /* The option names these databases. */
    uint32_t verbs;   /* This mask has a bit for each verb that the run uses. */
    unsigned salt;    /* The names of the keys contain this number, so each run uses other slots. */
    unsigned cell_db; /* This database has the cell keys. Unless it is 0, clients also clear it with FLUSHDB. */
    uint32_t token;   /* This request creates the token, unless the number is 0. */
    bool uses_api;
    bool swaps; /* The nodes also have swapped_dbs. */
    unsigned swapped_dbs[2];
    bool watches;
    bool caches;
    bool mixes_pipelines;
    bool crosses_slots;             /* The scripts on the logs, the moves and the blocked clients use several slots. */
    uint32_t episode_one_in;        /* Of this many steps, one starts an episode. The value 0 means none. */
    struct cake__episode *episodes; /* The latest episode comes first. */
    uint32_t library;               /* This request is the latest one that loads the functions, unless it is 0. */
    uint32_t known_lengths[CAKE__LOGS]; /* The latest read through the API has found these lengths and versions. */
    uint64_t known_versions[CAKE__LOGS];
    uint32_t move_one_in; /* Of this many steps, one orders a move. The value 0 leaves all moves to the planner. */
    uint32_t probes_left; /* So many further probes follow the latest order. */
    uint32_t aimed_faults_left;
    bool wants_option; /* A node gets the option at its next start. */
    bool has_option[CAKE__TRIAL_NODES_MAX];
    uint32_t steps_until_switch; /* The operator reverses wants_option after this many steps, or never if it is 0. */
} cake__sharded_run_t;

static inline bool cake__crosses_slots(const cake__consistent_run_t *run)
{
    return run->sharded != NULL && run->sharded->crosses_slots;
}

/* As in Redis, a script that runs out of memory does not undo the other commands of its transaction. */
static inline bool cake__may_scripts_fail(const cake__consistent_run_t *run)
{
    return run->policy != NULL || (run->trial->plan.kinds & CAKE_SIM_ALLOC) != 0;
}

/* sharded_workload.c */
/* Changes the run of the consistent workload, which has just been drawn. */
void cake__sharded_begin(cake__consistent_run_t *run);
/* Returns the value of the option sharded_dbs for a node that is starting. */
uint32_t cake__sharded_option(cake__consistent_run_t *run, uint16_t node_id);
void cake__sharded_step(cake__consistent_run_t *run, cake__trial_node_t *node);
/* Completes a rolling restart, and waits until no bucket moves. Returns false after a violation. */
bool cake__sharded_settle(cake__consistent_run_t *run);
/* Reads all families of keys, and checks the requests that use them. */
void cake__sharded_check(cake__consistent_run_t *run);

/* sharded_clients.c */
cake__demand_t cake__draw_spread(cake__consistent_run_t *run);
/* Sends a pipeline of commands, scripts and transactions on one slot or several, none of which blocks. */
void cake__send_mixed_pipeline(cake__consistent_run_t *run, cake__trial_node_t *node);
void cake__add_spread_commands(cake__pipeline_t *pipeline, cake__demand_t *demand);
/* Checks a reply that is not an error. The function may change the outcome, and may continue a scan. */
void cake__check_spread_reply(cake__consistent_run_t *run, cake__demand_t *demand, cake_slice_t bytes);
/* Records a lasting key that a scan has returned, and returns whether the scan has returned it before. */
bool cake__note_scanned(cake__consistent_run_t *run, cake__demand_t *first, cake_slice_t key);
void cake__check_complete_scan(cake__consistent_run_t *run, const cake__demand_t *first);
void cake__check_cell_history(cake__consistent_run_t *run);

/* sharded_api.c. Call this function on the node's event loop. */
void cake__send_api_request(cake__consistent_run_t *run, cake__trial_node_t *node);

/* sharded_moves.c */
/* Call this function on the node's event loop. */
void cake__order_random_move(cake__consistent_run_t *run, cake__trial_node_t *node);
/* Sometimes injects a fault if a shard holds a lock. Do not call this function on the event loop of a node. */
void cake__aim_at_locks(cake__consistent_run_t *run);

/* sharded_episodes.c */
void cake__start_episode(cake__consistent_run_t *run);
void cake__add_program_commands(cake__pipeline_t *pipeline, cake__demand_t *demand);
void cake__keep_program_reply(cake__demand_t *demand, cake_slice_t bytes);
/* Reads the keys of all episodes, and checks their histories. Time passes in this function. */
void cake__end_episodes(cake__consistent_run_t *run);
void cake__free_episodes(cake__sharded_run_t *sharded);

/* sharded_swaps.c */
void cake__swaps_begin(cake__consistent_run_t *run);
void cake__send_swap_request(cake__consistent_run_t *run, cake__trial_node_t *node);
void cake__add_swap_commands(cake__pipeline_t *pipeline, cake__demand_t *demand);
void cake__check_swap_reply(cake__consistent_run_t *run, cake__demand_t *demand, cake_slice_t bytes);
/* Checks the keys after the faults. Time passes in this function. */
void cake__end_swaps(cake__consistent_run_t *run);

/* sharded_watches.c */
void cake__start_watch(cake__consistent_run_t *run, cake__trial_node_t *node);
void cake__add_watch_commands(cake__pipeline_t *pipeline, cake__demand_t *demand);
void cake__check_watch_reply(cake__consistent_run_t *run, const cake__demand_t *demand, cake_slice_t bytes);

/* sharded_caches.c */
void cake__start_cache(cake__consistent_run_t *run, cake__trial_node_t *node);
void cake__add_cache_commands(cake__pipeline_t *pipeline, cake__demand_t *demand);
void cake__check_cache_reply(cake__consistent_run_t *run, const cake__demand_t *demand);

/* check_queues.c */
void cake__check_wakeups(cake__consistent_run_t *run);

/* check_shards.c */
/* Logs the envelope that the leader has just run, at the level debug. */
void cake__trace_envelope(const cake__shard_t *shard, const cake__execution_t *execution,
                          cake__execution_outcome_t outcome);
/* Lists the shards whose leaders have a current shard state, and returns their number. */
size_t cake__list_leaders(const cake__consistent_run_t *run, const cake__shard_t *out[CAKE__LEADERS_MAX]);
void cake__check_owners(cake__consistent_run_t *run);
bool cake__are_shards_settled(cake__trial_t *trial, char *why, size_t size);
/* Returns the key from the first shard that has it, or NULL. */
const cake__object_t *cake__find_in_shards(const cake__consistent_run_t *run, unsigned db, cake_slice_t key);

#endif
