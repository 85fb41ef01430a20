/* consistent.h is the built-in workload for the consistent Redis databases.
 *
 *   consistent_workload.c     opens the Redis ports, draws the requests, and runs the final round
 *   consistent_clients.c      sends the requests as Redis commands, and checks each reply
 *   consistent_workers.c      lets several clients block on one list, and checks which of them are served
 *   consistent_incidents.c    isolates a node, or restores the group from a backup, after the random faults
 *   consistent_large_values.c works on large values in a further incident
 *   consistent_clocks.c       checks expiries against the true time, and gives one node a wrong clock
 *   consistent_upgrade.c      starts some nodes with the features of version 0.5.0
 *   check_stalls.c            charges virtual time for work, and checks that no step of an event loop is too long
 *   check_consistent.c        checks the whole history against the final dataset
 *   check_datasets.c          compares the datasets of the replicas throughout the run
 *
 * Every request has a unique number, which is also the value that it writes. Transactions read *logs*, and append to
 * them. A log never shrinks, so its final value shows the order of its writes, and the length that a read returns shows
 * which write the read has followed. A transaction that appends to log 0 also publishes its number.
 *
 * In half of the runs, the logs 1 and 3 are in a second database, so transactions and scripts span two databases.
 *
 * The checker needs the logs and the queues, so eviction is limited to keys with a TTL. */
#ifndef CAKE_SIM_WORKLOADS_CONSISTENT_H
#define CAKE_SIM_WORKLOADS_CONSISTENT_H

#include "resp/server/server.h"
#include "sim/workloads/groups.h"
#include "sim/workloads/redis.h"
#include "types/dataset/dataset.h"

#define CAKE__LOGS          4u
#define CAKE__LIST_LOGS     2u /* These logs are lists. The other logs are strings. */
#define CAKE__NUMBER_DIGITS 4u
#define CAKE__DEMANDS_MAX   10000u
#define CAKE__FINAL_DEMANDS 2000u /* The last step and the final rounds need fewer requests than this. */
#define CAKE__KNOWN_STATES  256u
#define CAKE__PATIENCE_MS   15000u /* A patient client waits longer than its node waits for the leader. */

/* Spaces separate the words of a command, so scripts use tabs. The first script exceeds a lowered budget of the event
 * loop, and the second one exceeds its memory limit. */
#define CAKE__SHORT_LUA   "for\ti=1,200\tdo\tredis.call('GET','x')\tend;"
#define CAKE__FAILING_LUA "string.rep('x',2^30);"

typedef enum cake__demand_kind {
    CAKE__DEMAND_COMMAND, /* One command reads a log or appends to it. */
    CAKE__DEMAND_MULTI,
    CAKE__DEMAND_SCRIPT,
    CAKE__DEMAND_LONG_SCRIPT,    /* The script writes, and is then rolled back and repeated on a worker. */
    CAKE__DEMAND_FAILING_SCRIPT, /* The script writes, and then exceeds its memory limit. */
    CAKE__DEMAND_WATCH,          /* The next two requests are a read of the watched log and a transaction. */
    CAKE__DEMAND_PUSH,           /* The target is 0 for the queue of the pops, and 1 for the queue of the moves. */
    CAKE__DEMAND_POP,
    CAKE__DEMAND_MOVE, /* The element moves to a key of this request, which shows the outcome even without a reply. */
    CAKE__DEMAND_WAIT, /* The client blocks on the key of the target, without a timeout. */
    CAKE__DEMAND_WAKE, /* The client pushes `copies` elements to the key of the target. */
    CAKE__DEMAND_SET_TTL,
    CAKE__DEMAND_GET_TTL, /* The client reads the key of the target. */
    CAKE__DEMAND_PUBLISH, /* If the target is 1, a read-only script publishes the message. */
    CAKE__DEMAND_LOAD_SCRIPT,
    CAKE__DEMAND_LIST_KEYS,
    CAKE__DEMAND_FILL_CACHE,   /* The client writes several keys that may be evicted. */
    CAKE__DEMAND_LIMIT_MEMORY, /* The target is the new maxmemory, which is unique unless it is 0. */
    CAKE__DEMAND_BULK,         /* The effects of many short commands together exceed a lowered limit of a log entry. */
    CAKE__DEMAND_SUBSCRIBE,
    CAKE__DEMAND_BATCH,  /* The sender of the batch checks the replies. The workload never draws this kind. */
    CAKE__DEMAND_SPREAD, /* The request spans slots, and its verb says what it does (sharded.h). */
} cake__demand_kind_t;

typedef struct cake__batch {
    cake__buf_t commands;
    uint32_t count;
    cake__buf_t replies; /* The buffer stays empty unless all replies arrive. */
} cake__batch_t;

typedef enum cake__demand_outcome {
    CAKE__DEMAND_UNCERTAIN, /* This is also the outcome of a request without a reply. */
    CAKE__DEMAND_SUCCEEDED,
    CAKE__DEMAND_REJECTED,
} cake__demand_outcome_t;

/* This struct describes one request. A *tick* is a position in the real-time order of all requests and replies. */
typedef struct cake__demand {
    uint32_t number; /* The first request has the number 1. */
    cake__demand_kind_t kind;
    cake__demand_outcome_t outcome;
    uint64_t sent_ns;
    uint32_t sent_tick;
    uint32_t reply_tick;
    cake__trial_node_t *node;
    uint32_t starts; /* This number identifies the process of the node. */
    /* This request has succeeded earlier on the same connection, and must have run first. The number 0 is none. */
    uint32_t predecessor;
    uint32_t target;
    uint32_t copies;
    cake__batch_t *batch;
    uint32_t blocked_tick;   /* The client has been seen blocked at this tick, unless it is 0. */
    bool is_abandoned;       /* The client has disconnected before its node could reach a leader. */
    uint32_t replies_before; /* This many replies, such as QUEUED, precede the reply that has the result. */
    uint32_t replies_after;
    uint32_t staleness_ms; /* The read accepts a state of this age, so it counts as sent that much earlier. */
    uint32_t duration_ms;  /* This is a TTL or the timeout of a blocking command. A pop does not block if it is 0. */

    unsigned reads; /* This mask and the next one have a bit for each log. The reads come first. */
    unsigned appends;
    uint32_t read_lengths[CAKE__LOGS];
    uint32_t reported_positions[CAKE__LOGS]; /* The reply has given the appended elements these positions. */
    uint32_t positions[CAKE__LOGS];          /* The reads have found them here. The first position is 1. */

    uint32_t element;      /* A pop or a move has returned this element. */
    bool is_found;         /* A pop or a committed dataset has shown the element, script or limit. */
    uint32_t present_tick; /* A reply has shown at this tick that the key with the TTL was written. */
    uint32_t expired_tick;

    unsigned verb;  /* This member and the following ones belong to the sharded workload. */
    bool is_queued; /* The command is the only one of a transaction. */
    struct cake__episode *episode;
    uint64_t cursor;
    uint8_t *scanned; /* Each byte has a bit for each lasting key of one request that this scan has returned. */
} cake__demand_t;

typedef struct cake__log_values {
    uint32_t length;
    uint16_t numbers[CAKE__DEMANDS_MAX];
} cake__log_values_t;

/* A node has had a dataset with this hash after the log entry with this index and term. */
typedef struct cake__known_state {
    uint64_t group_id;
    uint64_t index;
    uint64_t term;
    uint64_t hash;
    uint16_t node_id;
} cake__known_state_t;

typedef struct cake__consistent_run {
    cake__trial_t *trial;
    cake__host_t *host;                /* All clients run on this host, which never fails. */
    struct cake__sharded_run *sharded; /* The pointer is NULL in the other workloads. */
    uint32_t replicas;
    char log_keys[CAKE__LOGS][24];
    unsigned log_slots[CAKE__LOGS]; /* Logs with the same number are in one slot, or in unsharded databases. */
    const char *move_tag;           /* This hash tag puts the destination of a move into the slot of its queue. */
    unsigned log_dbs[CAKE__LOGS];   /* All other keys are in database 0. */
    unsigned scratch_db;            /* Only the incident with large values uses this database. */
    bool has_events;                /* Subscribers also receive the keyspace events of log 0. */
    uint32_t kinds;                 /* This mask has a bit for each kind of request that the run uses. */
    bool leaders_only_read;         /* A node has one request in flight, so a stuck write would hold up its reads. */
    uint32_t isolations_left;       /* The network isolates the leader this many more times. */
    uint32_t power_cuts_left;       /* All nodes crash together this many more times. */
    uint32_t crowd;                 /* This many pipelines of cake__send_crowd are open. */
    uint32_t long_scripts_left;
    uint32_t bursts_left;     /* Some runs fall silent early, so that no later write makes up for a missed wakeup. */
    uint32_t latest_ttl;      /* This is the number of the latest request that sets a key with a TTL. */
    bool has_one_wrong_clock; /* The incident of consistent_clocks.c is in progress. */
    uint32_t bulks_left;
    uint32_t loop_budget; /* This member and the next one replace the limits of the runner, unless they are 0. */
    uint32_t keys_per_unit;
    bool has_small_entries;   /* The size limit of a log entry is lowered. */
    const char *policy;       /* This is the eviction policy, or NULL if the run has no memory limit. */
    uint64_t permanent_bytes; /* The keys that cannot be evicted had this size in the latest dataset. */
    cake__known_state_t states[CAKE__KNOWN_STATES];
    cake__resp_server_t *ports[CAKE__TRIAL_NODES_MAX];
    cake__list_t pipelines;
    uint32_t ticks;
    cake__demand_t *demands[CAKE__DEMANDS_MAX];
    uint32_t demand_count;               /* The count includes the unused number 0. */
    cake__log_values_t logs[CAKE__LOGS]; /* These are the longest values that have been read. */
} cake__consistent_run_t;

/* A pipeline is a connection that sends its requests together. It closes after the last reply, unless it subscribes. */
typedef struct cake__pipeline {
    cake__list_t link;
    cake__consistent_run_t *run;
    cake__trial_node_t *node;
    uint32_t starts; /* This number identifies the process of the node. */
    uint32_t first;  /* The requests have the numbers from `first` to `end`, excluding `end`. */
    uint32_t end;
    uint32_t next; /* This request gets the next reply. */
    uint32_t last_success;
    uint64_t patience_ms;
    bool is_closed;
    bool is_of_crowd;
    bool has_push;     /* The client has received a push of RESP3. */
    bool has_given_up; /* The client has closed the connection before a reply was due. */
    size_t held_from;  /* The bytes of `out` from this offset on wait for cake__pipeline_resume, unless it is 0. */
    cake_post_t dial;
    cake_post_t resume;
    cake_post_t hang_up;
    cake_stream_t *stream;
    cake__buf_t in;
    size_t parsed; /* This many bytes of `in` have been processed. */
    cake__buf_t out;
    cake__buf_t messages; /* A subscriber has received these 16-bit numbers. A keyspace event is a 0. */
} cake__pipeline_t;

#define CAKE__PIPELINES_FOR_EACH(pipeline, run)                                                                        \
    for (cake__pipeline_t *pipeline = (void *)(run)->pipelines.next; &pipeline->link != &(run)->pipelines;             \
         pipeline = (void *)pipeline->link.next)

static inline uint32_t cake__consistent_below(const cake__consistent_run_t *run, uint64_t bound)
{
    return (uint32_t)cake__below(run->trial, CAKE__TRIAL_DRAW_WORKLOAD, bound);
}

/* Returns the set of the slots of these logs, with a bit for each value of log_slots. */
static inline unsigned cake__slots_of_logs(const cake__consistent_run_t *run, unsigned logs)
{
    unsigned slots = 0;
    for (unsigned log = 0; log < CAKE__LOGS; log++)
        slots |= (logs >> log & 1) << run->log_slots[log];
    return slots;
}

/* Returns whether a client may send another request. A run has a limit of requests, and saves some for its end. */
static inline bool cake__may_send_more(const cake__consistent_run_t *run)
{
    return run->demand_count < CAKE__DEMANDS_MAX - CAKE__FINAL_DEMANDS;
}

/* A node that joins or drains makes buckets move, but is no reason for an error. */
static inline bool cake__may_requests_fail(const cake__consistent_run_t *run)
{
    return (run->trial->plan.kinds & ~(uint32_t)(run->sharded != NULL ? CAKE_SIM_JOIN : 0)) != 0;
}

/* consistent_workload.c */
cake__pipeline_t *cake__send_alone(cake__consistent_run_t *run, cake__trial_node_t *node, cake__demand_t demand,
                                   uint64_t patience_ms);
/* Adds a random request, or the three requests of a watched transaction. */
void cake__pipeline_add_any(cake__pipeline_t *pipeline);
/* Sends a pipeline of a few random requests. */
void cake__send_any(cake__consistent_run_t *run, cake__trial_node_t *node, uint64_t patience_ms);
/* Sends pipelines of single commands to random nodes, in a run with single faults. */
void cake__send_crowd(cake__consistent_run_t *run, uint64_t patience_ms);
/* Repeats a request until it succeeds. Reports a violation if the request still fails long after the faults. */
void cake__require_success(cake__consistent_run_t *run, cake__trial_node_t *node, cake__demand_t demand);
/* Returns whether the faults ended so long ago that every request must succeed. */
bool cake__has_recovered(const cake__consistent_run_t *run);
void cake__lower_budget(const cake__consistent_run_t *run, struct cake__runner *runner);
/* Waits until the replicas agree, and checks the whole history against their dataset. */
void cake__check_database(cake__consistent_run_t *run);

/* consistent_workers.c */
/* Starts up to four clients that block on a new list, the first one on this node. One push follows after the delay. */
void cake__start_workers(cake__consistent_run_t *run, cake__trial_node_t *node, uint64_t delay_ms);
void cake__check_blocked_clients(cake__consistent_run_t *run, const cake__dataset_t *dataset);

/* consistent_incidents.c. Time passes in these functions. */
/* Rescues the registers, or has new acceptors chosen, if that is necessary. Returns false after a violation. */
bool cake__repair_registers(cake__trial_t *trial);
/* Rescues the group from its newest replica. Returns false if no usable replica is left. */
bool cake__rescue_database(cake__consistent_run_t *run);
/* Draws which incidents happen. The cluster must be healthy before the call, and is healthy afterward. */
void cake__run_incidents(cake__consistent_run_t *run);

/* consistent_large_values.c. Time passes in this function. */
void cake__use_large_values(cake__consistent_run_t *run);

/* consistent_clocks.c */
/* Checks a read that has not found a key with a TTL, although that key has existed. */
void cake__check_expiry(cake__consistent_run_t *run, const cake__demand_t *read);
/* Gives one node a wrong clock, and checks that keys still expire on time. The function does nothing unless the home
 * group has three voters. Simulated time passes during the call. */
void cake__falsify_one_clock(cake__consistent_run_t *run);

/* consistent_clients.c */
/* Numbers a copy of the request, which counts as sent from now on. */
cake__demand_t *cake__demand_new(cake__consistent_run_t *run, cake__trial_node_t *node, cake__demand_t demand);
cake__needs_t cake__needs_of_demand(const cake__consistent_run_t *run, const cake__demand_t *demand);
/* Returns whether a fault near the request explains that the database was unavailable. */
bool cake__excuse_outage(const cake__consistent_run_t *run, const cake__demand_t *demand);
/* Adds one command of the newest request. */
void cake__pipeline_command(cake__pipeline_t *pipeline, const char *format, ...) CAKE_PRINTF(2, 3);
cake__answer_t cake__next_answer(cake_slice_t *bytes);
/* Sends the commands on a new connection, and runs the simulation until that connection is closed. */
void cake__run_batch(cake__consistent_run_t *run, cake__trial_node_t *node, cake__batch_t *batch);
cake__pipeline_t *cake__pipeline_new(cake__consistent_run_t *run, cake__trial_node_t *node);
/* Adds a copy of the request to the newest pipeline, and returns its number. */
uint32_t cake__pipeline_add(cake__pipeline_t *pipeline, cake__demand_t demand);
/* The client disconnects after this time, unless the time is 0. */
void cake__pipeline_send(cake__pipeline_t *pipeline, uint64_t patience_ms);
/* The requests that are added after this call are not sent until cake__pipeline_resume. */
void cake__pipeline_hold(cake__pipeline_t *pipeline);
void cake__pipeline_resume(cake__pipeline_t *pipeline);
/* Runs the simulation until the connection is closed. The client must have a limited patience. */
void cake__pipeline_await(cake__pipeline_t *pipeline);
void cake__pipeline_free(cake__pipeline_t *pipeline);

/* check_consistent.c */
/* Reports a violation unless `holds` is true, and returns `holds`. */
bool cake__demand_require(cake__consistent_run_t *run, uint32_t number, bool holds, const char *problem);
/* Checks that a reader has found this request at this position of a log. */
void cake__check_log_element(cake__consistent_run_t *run, uint32_t reader, unsigned log, uint32_t position,
                             cake_slice_t element);
/* Checks all elements of a log that is a string, and records its length in the request. */
void cake__check_string_log(cake__consistent_run_t *run, cake__demand_t *reader, unsigned log, cake_slice_t value);
void cake__check_outcome(cake__consistent_run_t *run, const cake__demand_t *demand, bool has_run);
/* Returns a key of the final state, whose home group has this dataset. */
const cake__object_t *cake__find_final_key(const cake__consistent_run_t *run, const cake__dataset_t *dataset,
                                           unsigned db, const char *key);
/* Checks an element that has left a queue, or is in it at the end. Returns the number of its push, or 0. */
uint32_t cake__check_queue_element(cake__consistent_run_t *run, unsigned queue, cake_slice_t element);
/* Allows a rescue to take back the requests from this number on. A rejected request must still not have run. */
void cake__forget_outcomes(cake__consistent_run_t *run, uint32_t first);
void cake__check_consistent_history(cake__consistent_run_t *run, const cake__dataset_t *dataset);

/* check_stalls.c. The first function replaces the callback of the executor. */
cake__execution_outcome_t cake__execute_charged(cake__executor_t *executor, const cake__execution_t *execution);
void cake__check_stalls(cake__consistent_run_t *run);

/* check_datasets.c */
/* Returns the state of the node's replica, or NULL if there is none or if a worker is using it. */
const cake__dataset_t *cake__dataset_of_group(const cake_group_t *group);
/* Checks the replica of every node that is up against the replicas that have been seen before. */
void cake__check_datasets(cake__consistent_run_t *run);
/* Returns the dataset of the replicas, or NULL if they differ. */
const cake__dataset_t *cake__agreed_dataset(const cake__consistent_run_t *run);

#endif
