/* datacake/sim.h: whole clusters in one thread, under virtual time, from one seed. The same seed gives the same run,
 * event by event, on every machine; another seed draws other faults, another schedule and other operations.
 * docs/library/simulation.md has a program and all faults, docs/internals/simulator.md all checkers.
 *
 *   cake_sim_options_t options = CAKE_SIM_OPTIONS_INIT;
 *   cake_sim_result_t result;
 *   cake_sim_run(42, &options, &result);
 *   if (!result.ok) puts(result.violation);
 *
 * A run starts a cluster, lets faults and clients loose, heals everything, and then demands that the replicas become
 * equal, that no acknowledged write is missing, that nothing deleted has come back, that tombstones go and memory is
 * bounded. It uses no clock, socket or thread of the machine, and files only for SQLite's storage. A run belongs to the
 * thread that calls it; several threads may each have one. */
#ifndef DATACAKE_SIM_H
#define DATACAKE_SIM_H

#include <stdio.h>

#include <datacake/group.h>
#include <datacake/store.h>

#ifdef __cplusplus
extern "C" {
#endif

/* Symbol, bit, name, what happens. Replaying a seed depends on the bits, so none is ever reused. */
#define CAKE_SIM_FAULTS(X)                                                                                             \
    X(DELAY, 0, "delay", "longer ways between hosts")                                                                  \
    X(LOSS, 1, "loss", "datagrams are lost")                                                                           \
    X(DUPLICATE, 2, "duplicate", "datagrams arrive twice")                                                             \
    X(REORDER, 3, "reorder", "datagrams overtake each other")                                                          \
    X(SEGMENT, 4, "segment", "streams arrive in random pieces")                                                        \
    X(STALL, 5, "stall", "streams stand still for seconds")                                                            \
    X(RESET, 6, "reset", "streams break at any byte")                                                                  \
    X(HALF_OPEN, 7, "half-open", "streams break, and one end does not hear of it")                                     \
    X(BLACK_HOLE, 8, "black-hole", "connections lose one direction silently")                                          \
    X(CONNECT, 9, "connect", "connections are refused or get no answer")                                               \
    X(PARTITION, 10, "partition", "partitions: symmetric, one-way, partial, flapping")                                 \
    X(PAUSE, 11, "pause", "hosts stop for a while, as by SIGSTOP")                                                     \
    X(SLOW, 12, "slow", "hosts take long for everything")                                                              \
    X(CRASH, 13, "crash", "nodes die at any moment and start again")                                                   \
    X(STOP, 14, "stop", "nodes leave gracefully and come back")                                                        \
    X(CLOCK, 15, "clock", "wall clocks are off, drift and jump")                                                       \
    X(LANE, 16, "lane", "storage threads stall, and disks hang or are slow")                                           \
    X(DISK_ERROR, 17, "disk-error", "writes and reads of storages fail, also with effect")                             \
    X(DISK_LOSS, 18, "disk-loss", "a node comes back with an empty storage")                                           \
    X(JOIN, 19, "join", "new nodes join")                                                                              \
    X(ALLOC, 20, "alloc", "allocations fail; only when asked for")                                                     \
    X(FORGET, 21, "forget", "nodes away for so long that they are forgotten, and come back")                           \
    X(DUPLICATE_ID, 22, "duplicate-id", "a second node starts with the id of another")                                 \
    X(DUPLICATE_STORE, 23, "duplicate-store", "and opens a store, too")                                                \
    X(SCENES, 24, "scenes", "large events, one after the other, in place of chaos")                                    \
    X(SEEDS, 25, "few-seeds", "in scenes: nodes know only few of the others' addresses")                               \
    X(LONG, 26, "long-cut", "in scenes: cuts for longer than gossip remembers")                                        \
    X(LINE, 27, "slow-line", "in scenes: a new node behind a line with little bandwidth")                              \
    X(KEYSPACES, 28, "many-keyspaces", "in scenes: hundreds of keyspaces")                                             \
    X(MOVE, 29, "move", "in scenes: nodes move to another address or data centre")                                     \
    X(ROWS, 30, "lost-rows", "in scenes: a disk loses a row while another node catches up")

enum cake_sim_fault {
#define CAKE_SIM_FAULT_ENUM(symbol, bit, name, text) CAKE_SIM_##symbol = 1 << (bit),
    CAKE_SIM_FAULTS(CAKE_SIM_FAULT_ENUM)
#undef CAKE_SIM_FAULT_ENUM
};

/* What nodes keep their documents in. SQLite's files are on a simulated disk: it fails, it tears writes, and if its
 * machine dies it loses what was not synced. They are in a scratch directory in /dev/shm or /tmp, which is removed. */
typedef enum cake_sim_storage {
    CAKE_SIM_STORAGE_DRAWN,
    CAKE_SIM_STORAGE_MEMORY,
    CAKE_SIM_STORAGE_SQLITE
} cake_sim_storage_t;

/* What is drawn by default. Without LOSS: CAKE_SIM_ALL & ~CAKE_SIM_LOSS. */
#define CAKE_SIM_ALL     (0x7fffffff & ~CAKE_SIM_ALLOC)
#define CAKE_SIM_NOTHING (1u << 31) /* no fault at all: 0 means the default */

/* The workloads "operator", "sharded" and "sharded-store" end with the loss of many disks and a recovery. This fault is
 * not part of CAKE_SIM_ALL. All other bits are taken, so it uses the highest bit together with CAKE_SIM_DISK_LOSS. */
#define CAKE_SIM_CATASTROPHE (CAKE_SIM_NOTHING | CAKE_SIM_DISK_LOSS)

/* A member that is zero has the default, in parentheses. */
typedef struct cake_sim_options {
    size_t size;
    uint32_t nodes;         /* (drawn, 5 in half of the runs) at the beginning; at most 32 */
    uint32_t seconds;       /* (60) of virtual time; more where healing takes longer */
    uint32_t writes;        /* (drawn, up to 2,400; none with a workload) put and deleted documents */
    uint32_t keys;          /* (drawn) per keyspace, few, so that writes meet */
    uint32_t keyspaces;     /* (drawn) */
    uint32_t faults;        /* (CAKE_SIM_ALL) kinds that a seed may draw */
    bool force_faults;      /* every kind of faults is on, none is left to the seed */
    bool no_shutdown_check; /* the cluster is not stopped at the end */
    void (*trace)(void *arg, const char *line); /* gets what happens, line by line, for people */
    void *trace_arg;
    cake_log_level_t least_log; /* with has_log: the nodes' own log in the trace, from this level up */
    bool has_log;
    bool has_events;                          /* each event of each host in the trace: thousands per virtual second */
    const struct cake_sim_workload *workload; /* (none) code of yours that runs in the cluster */
    uint32_t steps;                           /* (200) of the workload's clients */
    cake_sim_storage_t storage;               /* (drawn: SQLite in one run of 16) unless the workload brings its own */
    bool no_registers;                        /* nodes have none; a workload has them only with machines */
    /* This callback runs whenever a checker accepts an error or skips a comparison. The name is a static string that
     * gives the reason, and may change between versions. Default: no callback. */
    void (*waived)(void *arg, const char *name);
    void *waived_arg;
    /* This callback runs at the end of a run, with waived_arg. It gets the numbers of the requests of the built-in
     * clients. Every request without a result counts as failed. Default: no callback. */
    void (*counted)(void *arg, uint64_t succeeded, uint64_t failed);
} cake_sim_options_t;

#define CAKE_SIM_OPTIONS_INIT CAKE_SIZED(cake_sim_options_t)

typedef struct cake_sim_result {
    uint64_t seed;
    bool ok;
    char violation[512];               /* the first one, with the checker's name and the virtual time; empty when ok */
    char faults[1024];                 /* what the seed drew, for people */
    uint64_t trace_hash;               /* equal for equal runs */
    uint64_t virtual_ms, converged_ms; /* of the whole run; from healing until all are equal */
    uint32_t nodes;                    /* at the beginning */
    cake_sim_storage_t storage;        /* that the nodes had */
    uint64_t events;
    uint64_t changes_told, scans;
    uint64_t writes_asked, writes_acked, writes_refused, writes_unknown, reads;
    uint64_t crashes, stops, disk_losses, partitions, pauses, jumps, disk_errors, joins, forgotten, ids_reused,
        ids_doubled;
    uint64_t sessions, repairs, tombstones_purged, steps, calls, calls_failed, fetches;
    uint64_t peak_heap_bytes; /* of the host with the most */
    uint64_t register_calls, acceptor_changes, rescues;
} cake_sim_result_t;

/* Runs one seed. Returns 0 also if a rule was broken: then result->ok is false. CAKE_EINVAL: the options make no sense,
 * or result is NULL. CAKE_EVERSION: libdatacake is not of the version of this library. */
CAKE_API int cake_sim_run(uint64_t seed, const cake_sim_options_t *options, cake_sim_result_t *result)
    CAKE_SYMBOL("cake_sim_run_0_2");

/* Many seeds, from `from` on, until `count` have run, `failures_max` have failed, or `done` ends it. Seeds that are
 * multiples of 20 run twice, and must give the same hash. */
typedef struct cake_sim_range {
    size_t size;
    uint64_t from, count;
    uint64_t failures_max; /* (1) */
    /* After each seed; return anything but 0 to stop. */
    int (*done)(void *arg, const cake_sim_result_t *result);
    void (*begin)(void *arg, uint64_t seed); /* before each; may be NULL */
    void *arg;
} cake_sim_range_t;

#define CAKE_SIM_RANGE_INIT CAKE_SIZED(cake_sim_range_t)

/* Returns how many seeds failed. Options that make no sense count as one. */
CAKE_API uint64_t cake_sim_run_range(const cake_sim_range_t *range, const cake_sim_options_t *options);

/* Looks for a smaller run in which the same checker objects: one with fewer kinds of faults, nodes, writes, steps or
 * seconds. It may have another seed. *options is the run that failed, and afterwards the smallest one found; *result is
 * that of the smallest, with its seed. Returns how many runs this took. */
CAKE_API unsigned cake_sim_shrink(uint64_t seed, cake_sim_options_t *options, cake_sim_result_t *result,
                                  unsigned runs_max) CAKE_SYMBOL("cake_sim_shrink_0_2");

/* ---- code of yours in simulated clusters ----------------------------------------------------------------------------
 * A workload: services, extensions, a storage, clients, and a rule that must hold.
 *
 *   options.workload = &(cake_sim_workload_t){.size = sizeof(cake_sim_workload_t),
 *                                             .start = add_services, .step = call_one, .check = compare_all};
 *
 * Nodes start, crash and come back as they do without a workload, and `start` runs each time.
 *
 * One seed gives one run only if your code does the same each time. Take the time from cake_sim_now_ms and random
 * numbers from cake_sim_draw; services get both from cake_node_env(node). Start no threads, and let nothing depend on
 * the addresses of memory.
 *
 * Every hook may be NULL. `step` runs on a node's loop. All others run outside of the loops, as threads of an
 * application do: they may make calls that wait, and hooks of other nodes run meanwhile. Only `gone` and `crashed` run
 * for a node that is down. */
typedef struct cake_sim cake_sim_t; /* a run under way */

#if defined(__GNUC__)
#define CAKE_SIM_PRINTF(format_at, args_at) __attribute__((format(printf, format_at, args_at)))
#else
#define CAKE_SIM_PRINTF(format_at, args_at)
#endif

typedef struct cake_sim_workload {
    size_t size;
    const char *name;
    void *arg;
    void *(*begin)(cake_sim_t *sim, void *arg); /* returns the `run` of the other hooks; if NULL, that is arg */
    void (*end)(void *run);                     /* the last hook: frees what begin made */

    /* Opens a node's storage, in place of the simulated disk, at each start of the node. is_empty: the node is new or
     * has lost its disk, so nothing from before may be there. Otherwise every row must be there that the storage had
     * said was written. The simulator adds errors of writes and reads by itself. */
    int (*open_storage)(void *run, cake_sim_t *sim, uint16_t node_id, bool is_empty, cake_storage_t **storage);
    /* The process of the node has died: frees the storage, and loses what is not durable. If this hook is NULL, the
     * storage is closed instead, and nothing is lost. */
    void (*crashed)(void *run, cake_sim_t *sim, uint16_t node_id, cake_storage_t *storage);

    /* A node has started and has opened its store: add services and extensions, begin to watch. After an error the node
     * is stopped and started again, so this must not fail for good. */
    int (*start)(void *run, cake_sim_t *sim, uint16_t node_id, cake_node_t *node, cake_store_t *store);
    /* The process of a node has ended, by a crash, a stop, or the end of a run that has failed. Its node and store are
     * gone, and no callback of that start comes any more. */
    void (*gone)(void *run, cake_sim_t *sim, uint16_t node_id);
    /* What a client does. Runs up to options.steps times while there are faults, each time on the loop of a node that
     * is up. So it makes only calls with callbacks, which do not come any more once `gone` has run. */
    void (*step)(void *run, cake_sim_t *sim, uint16_t node_id, cake_node_t *node, cake_store_t *store);
    /* Your rule. Everything is mended, all nodes are up, their stores are equal, and the calls of steps have ended or
     * timed out. Calls that are made here have to succeed. */
    void (*check)(void *run, cake_sim_t *sim);

    /* If there are state machines, each node opens registers and groups with these kinds on its simulated disk, before
     * `start` runs. After a crash, the simulator calls release and destroy for the node's views and states. `check` is
     * skipped if a lost disk has destroyed the majority of a group. Default: no groups. */
    const cake_machine_t *const *machines;
    /* This is the number of kinds, which is at most 64. */
    size_t machine_count;

    /* The simulator creates a sharded keyspace with this name before the first step, and keeps moving its shards. The
     * keyspace has up to six shards, with three replicas each if there are enough nodes. After a crash, the simulator
     * calls `close` for the open states of the node's shard services. Default: no keyspace is sharded. */
    const char *sharded_keyspace;
} cake_sim_workload_t;

/* Returns the built-in workload that tests Raft groups. `datacake sim --workload groups` runs it. */
CAKE_API const cake_sim_workload_t *cake_sim_group_workload(void);
/* Returns the built-in workload that tests consistent Redis databases. `datacake sim --workload consistent` runs it. */
CAKE_API const cake_sim_workload_t *cake_sim_consistent_workload(void);
/* Returns the built-in workload that tests sharded Redis databases. `datacake sim --workload sharded` runs it. */
CAKE_API const cake_sim_workload_t *cake_sim_sharded_workload(void);
/* Returns the built-in workload in which an operator adds, replaces and removes nodes, and recovers the cluster.
 * `datacake sim --workload operator` runs it. */
CAKE_API const cake_sim_workload_t *cake_sim_operator_workload(void);
/* Returns the built-in workload that tests only counters, collections and TTLs, through C and the Redis port.
 * `datacake sim --workload merging` runs it. */
CAKE_API const cake_sim_workload_t *cake_sim_merging_workload(void);
/* Returns the built-in workload that tests the sharded keyspaces of the store. `datacake sim --workload sharded-store`
 * runs it. */
CAKE_API const cake_sim_workload_t *cake_sim_sharded_store_workload(void);
/* Returns the built-in workload that tests shard services. `datacake sim --workload services` runs it. */
CAKE_API const cake_sim_workload_t *cake_sim_services_workload(void);

/* Says that your rule is broken. The run ends as failed, with the first violation. */
CAKE_API void cake_sim_fail(cake_sim_t *sim, const char *rule, const char *format, ...) CAKE_SIM_PRINTF(3, 4);
CAKE_API void cake_sim_note(cake_sim_t *sim, const char *format, ...) CAKE_SIM_PRINTF(2, 3); /* a line of the trace */
CAKE_API uint64_t cake_sim_draw(cake_sim_t *sim);             /* 64 random bits of the seed */
CAKE_API uint64_t cake_sim_now_ms(const cake_sim_t *sim);     /* virtual time */
CAKE_API bool cake_sim_is_mended(const cake_sim_t *sim);      /* the faults are over: nothing may fail any more */
CAKE_API uint32_t cake_sim_node_count(const cake_sim_t *sim); /* their ids are 1 to this */
CAKE_API cake_node_t *cake_sim_node(const cake_sim_t *sim, uint16_t id);   /* NULL while it is not up */
CAKE_API cake_store_t *cake_sim_store(const cake_sim_t *sim, uint16_t id); /* likewise */
/* Returns the groups of a node from its `start` hook on, or NULL if the node is down or there are no machines. */
CAKE_API cake_groups_t *cake_sim_groups(const cake_sim_t *sim, uint16_t id);
/* A fault of your own: cuts all ways between this node and the others, or mends them. */
CAKE_API void cake_sim_cut_off(cake_sim_t *sim, uint16_t id, bool is_cut);

/* ---- a picture --------------------------------------------------------------------------------------------------- */

#define CAKE_SIM_SVG_MAX_BYTES (4u << 20)

/* Runs the seed and draws it as SVG: a row for each node, time to the right, with messages, faults, operations and the
 * violation. Of a long run only the last part is drawn, and of its messages the last ones. result may be NULL. Returns
 * what cake_sim_run does, or CAKE_EIO. */
CAKE_API int cake_sim_draw_svg(uint64_t seed, const cake_sim_options_t *options, FILE *out, cake_sim_result_t *result)
    CAKE_SYMBOL("cake_sim_draw_svg_0_2");

/* ---- the membership core alone --------------------------------------------------------------------------------------
 * For clusters of a thousand: message by message, without hosts and stores, with crashes, pauses, partitions and loss.
 * No member that runs may be declared dead, every crash must become known to all, and in the end all must see all. */

#define CAKE_SIM_MEMBERS_MAX 5000u

typedef struct cake_sim_members_result {
    uint64_t seed;
    bool ok;
    char violation[256];
    double loss; /* of datagrams, drawn */
    uint64_t formed_ms, healed_ms, crash_known_ms_most, virtual_ms;
    uint64_t crashes, pauses, partitions, false_deaths, steps, bytes; /* bytes: sent by all */
} cake_sim_members_result_t;

/* members: 2 to CAKE_SIM_MEMBERS_MAX. seconds: of faults, in virtual time, at most a day. Otherwise CAKE_EINVAL. */
CAKE_API int cake_sim_members(uint64_t seed, uint32_t members, uint32_t seconds, cake_sim_members_result_t *result);

/* ---- every interleaving of small cases ------------------------------------------------------------------------------
 * Sets alone (<datacake/orswot.h>), in every order of writes, deletes, single operations that arrive late or never,
 * steps of sessions, purges, purges without a replica that is then forgotten, and crashes. Equal states are looked at
 * once. In each state the invariants of the model must hold, and from each one whole sessions must make all replicas
 * equal. */

#define CAKE_SIM_EXPLORE_NONE       UINT32_MAX
#define CAKE_SIM_EXPLORE_STATES_MAX UINT64_C(50000000)

/* How many of each there may be. Zero: the default, in parentheses. CAKE_SIM_EXPLORE_NONE: none. */
typedef struct cake_sim_explore_options {
    size_t size;
    uint32_t replicas;                 /* (3) 2 to 4 */
    uint32_t keys;                     /* (1) at most 3 */
    uint32_t writes;                   /* (2) puts and deletes, at most 6 */
    uint32_t sessions;                 /* (1) that may be open at once or cut, at most 4 */
    uint32_t purges, forgets, crashes; /* (1) at most 8 each */
    uint64_t max_states;               /* (20,000) then it ends, incomplete */
} cake_sim_explore_options_t;

#define CAKE_SIM_EXPLORE_OPTIONS_INIT CAKE_SIZED(cake_sim_explore_options_t)

typedef struct cake_sim_explore_result {
    bool ok, is_complete;
    uint64_t states, transitions;
    uint32_t longest; /* the most steps to a state */
    char violation[256];
    char way[2048]; /* the fewest steps that lead to it */
} cake_sim_explore_result_t;

/* options may be NULL. Returns 0 also if a rule was broken: then result->ok is false. CAKE_EINVAL (options),
 * CAKE_ENOMEM. */
CAKE_API int cake_sim_explore(const cake_sim_explore_options_t *options, cake_sim_explore_result_t *result);

/* Names to bits, and back: "loss,crash", "all", "none". CAKE_EPARSE: no such name. */
CAKE_API int cake_sim_faults_parse(const char *text, uint32_t *out);
CAKE_API void cake_sim_faults_format(uint32_t faults, char *out, size_t size);

#ifdef __cplusplus
}
#endif
#endif
