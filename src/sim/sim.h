/* sim: whole clusters of production code on simulated hosts, from one seed, with faults, clients and checkers.
 *
 *   sim.c        one seed, from beginning to end         plan.c       which faults a seed has, and how often
 *   cluster.c    nodes: start, stop, crash, replace      chaos.c      lets the faults happen
 *   single_faults.c  one fault at a time                 gray.c       faults of the disks and clocks of live nodes
 *   needs.c      the nodes that a request depends on     waivers.c    which errors a fault explains
 *   disk.c       storages that survive their host        files.c      SQLite on a disk that fails
 *   backup.c     copies of disks, and starts with them   fetches.c    storages that ask the node of origin
 *   clients.c    reads and writes, and their answers     calls.c      calls between the nodes
 *   streams.c    calls with streaming bodies             names.c      keys published through gossip
 *   followers.c  applications that follow a keyspace     operators.c  waiting for others, looking for damage
 *   kinds.c      all that a keyspace can hold            model.h      the results that the merge rules allow
 *   redis*.c     clients of Redis                        registers.h  registers, their clients and acceptors
 *   workload.c   code of users: services, clients        check_*.c    the checkers, one each
 *   settle.c     healing, and what must hold then        last.c       all levels, asked for once more
 *   failures.c   one failure alone                       members.c    the membership core alone, a thousand of it
 *   trace.c      what happened, as lines                 picture.c    what happened, drawn
 *   load.c       sustained load, memory and TTLs         groups.h     Raft groups and their workload
 *   consistent.h the workload for consistent Redis databases
 *   sharded.h    the workload for sharded databases
 *   store_shards.h  the workload for sharded keyspaces
 *   services.h   the workload for shard services
 *   operator.h   the workload in which an operator performs the documented procedures
 *   catastrophe.h  the loss of many disks, and the operator's recovery
 *   range.c      many seeds, determinism, shrinking      explore.c    every interleaving of small cases
 *
 *      trial --- world of sim/env --- host n --- environment while it is up
 *        |                                          |
 *        +------ node n: disk (survives), cake_node_t, cake_store_t (gone with a crash)
 *        +------ ops: what clients asked for, what they were answered
 *
 * Everything here belongs to one thread and is no part of a simulated heap. Nothing in this layer changes how
 * production code runs: it sees an environment and a storage. */
#ifndef CAKE_SIM_SIM_H
#define CAKE_SIM_SIM_H

#include <datacake/sim.h>

#include "base/bytes.h"
#include "base/random.h"
#include "hlc/classes.h"
#include "sim/env/simenv.h"
#include "store/store.h"

#define CAKE__TRIAL_NODES_MAX     64u
#define CAKE__TRIAL_KEYS_MAX      4096u /* per keyspace */
#define CAKE__TRIAL_KEYSPACES_MAX 400u
#define CAKE__TRIAL_OPS_MAX       1000000u
#define CAKE__TRIAL_LANES_MAX     16u
#define CAKE__TRIAL_PORT          7000u
#define CAKE__OP_ITEMS_MAX        8u
#define CAKE__NAMES               3u /* that each node publishes */
#define CAKE__OP_NONE             UINT32_MAX
#define CAKE__KIND_SPACES         2u /* keyspaces of kinds.c */

#define CAKE__SECOND_NS (1000 * CAKE_NS_PER_MS)

typedef struct cake_sim cake__trial_t; /* hooks of users get it as cake_sim_t */
typedef struct cake__trial_node cake__trial_node_t;
typedef struct cake__asked cake__asked_t; /* a call and what became of it */
typedef struct cake__streaming cake__streaming_t;

/* ---- plan.c: what a seed draws ------------------------------------------------------------------------------------*/

typedef struct cake__plan {
    uint32_t kinds;         /* CAKE_SIM_... that are on */
    bool has_single_faults; /* The faults come one at a time (single_faults.c), and the clients are busy. */
    uint32_t crowd;         /* The clients are this many times as numerous as among overlapping faults. */
    cake__faults_t net;
    uint64_t latency_max_ns;
    uint64_t clock_offset_ms, clock_drift_ppm;
    /* mean time between two faults of a kind, in the whole cluster, in ms; 0: never */
    uint32_t partition_ms, pause_ms, slow_ms, crash_ms, stop_ms, jump_ms, disk_loss_ms, join_ms, absence_ms, double_ms,
        full_ms, backup_ms, replace_ms, hang_ms;
    uint32_t partition_shapes; /* bits of cake__shape */
    uint32_t partition_len_ms, pause_len_ms, down_len_ms, full_len_ms, gray_len_ms;
    double write_error_rate, read_error_rate, ambiguous_share;
    /* the workload */
    uint32_t keys, keyspaces, lanes;
    uint32_t many_share, delete_share, read_share, scan_share, condition_share; /* percent */
    uint32_t levels; /* bits of cake_consistency_t that clients use */
    uint32_t max_value_bytes;
    uint32_t streams;
    uint32_t data_centers, chunk_records, calls, follower_credit; /* follower_credit 0: no followers */
    uint32_t wait_share;                                          /* percent of the starts */
    bool has_fetches;
    bool has_names;   /* keys published through gossip */
    bool has_kinds;   /* documents that expire, counters, collections, drops (kinds.h) */
    bool has_redis;   /* and clients of Redis (redis.h) */
    bool has_reserve; /* A full disk reports its free space to the groups, and accepts their writes into a reserve. */
    bool has_fold_incident; /* The run stages fold_incident.c after the faults. */
    uint32_t load_one_in;   /* Of this many suitable runs, one has the sustained load of load.c. */
    bool has_travellers;    /* clients that go from node to node with the stamp of their last answer */
    bool all_have_seeds;    /* the first node, too: none is there before the others */
    uint64_t unpacked;      /* bits of nodes that do not compress */
    bool has_versions;      /* about half of the starts are of version 0.1.0 (node/features.h) */
    uint64_t tombstone_min_age_ms, hole_age_ms, timeout_ms, forget_after_ms, max_tombstones;
    uint32_t queue_bytes, batch_bytes, pending_bytes, max_sessions; /* 0: the defaults, which no run reaches */
} cake__plan_t;

void cake__plan_draw(cake__trial_t *trial);
uint64_t cake__plan_hole_age_ms(uint32_t kinds); /* long, unless what fills holes may be lost: then repairs do */
void cake__plan_print(const cake__trial_t *trial, char *out, size_t size);

/* ---- disk.c -------------------------------------------------------------------------------------------------------*/

/* A write in the total order. hlc 0: none. */
typedef struct cake__stamp {
    cake_hlc_t hlc;
    cake_dot_t dot;
    uint32_t op;                   /* CAKE__OP_NONE for tombstones */
    bool is_tombstone, was_killed; /* killed: erased while it was live */
} cake__stamp_t;

/* A batch that was refused, and may have reached the disk all the same: the next start finds it there or not. */
typedef struct cake__pending {
    cake_batch_t batch; /* one block with all that it points to; writes NULL and metas NULL: none */
    void *block;
} cake__pending_t;

/* Invariant: seen[k] is the greatest write of key k that was ever durable here since the disk was new. */
typedef struct cake__disk {
    cake_storage_t base; /* what the store is given */
    cake__trial_t *trial;
    cake__trial_node_t *node;
    cake_storage_ops_t ops; /* with the flags of the storage behind it */
    bool is_open, is_empty;
    bool has_hidden_rows; /* The node has written to a sharded keyspace before it knew the plan. */
    uint32_t lane_count;
    cake_storage_t *lanes[CAKE__TRIAL_LANES_MAX]; /* a storage in memory for each lane; or, if rows is not NULL, all
                                                     the same one while it is open: SQLite's or a user's */
    struct cake__files *files;                    /* SQLite's; or NULL */
    cake__stamp_t *rows;                          /* what each key shows; NULL: lanes has storages in memory */
    bool is_unsure[CAKE__TRIAL_LANES_MAX];        /* the last write failed */
    cake__pending_t pending[CAKE__TRIAL_LANES_MAX];
    cake__stamp_t *seen; /* keyspace * plan.keys + key */
    /* These are the greatest writes in the erased copies of shards. `seen` covers only the present copies. */
    cake__stamp_t *erased;
    uint64_t read_error_end_ns; /* The last failed read happened just before this time. It is 0 if none has failed. */
    uint32_t generation;        /* counts losses */
    bool may_fail;
    bool is_full;      /* for a while: refuses all batches */
    uint64_t heals_ns; /* A gray failure of the disk ends at this time. The value is 0 if there is none. */
    bool is_refusing[CAKE__TRIAL_LANES_MAX]; /* the last batch of this run failed */
    uint64_t batches[CAKE__TRIAL_LANES_MAX]; /* that were written */
    struct cake__backup *backup;             /* or NULL */
    cake__buf_t shard_backup;                /* This buffer has the chunks of the sharded keyspaces of a backup. */
    struct cake__votes *votes;               /* the storage of registers; or NULL */
    struct cake__votes *wal, *snapshots;     /* These are the storages of groups, or NULL. */
} cake__disk_t;

void cake__pending_keep(cake__pending_t *pending, const cake_batch_t *batch);
void cake__pending_drop(cake__pending_t *pending);
unsigned cake__disk_lane(cake__disk_t *disk, uint32_t keyspace, uint32_t key);
void cake__disk_new(cake__trial_t *trial, cake__trial_node_t *node);
void cake__disk_free(cake__disk_t *disk);
void cake__disk_age(cake__disk_t *disk); /* while it is open: leaves only what version 0.1.0 writes */
void cake__disk_lose(cake__disk_t *disk);
int cake__disk_open(cake__disk_t *disk); /* draws which refused batches turn up; returns the storage's error */
void cake__disk_crash(cake__disk_t *disk, bool with_power); /* the process is gone; with_power: its machine, too */
bool cake__stamp_is_above(const cake__stamp_t *a, const cake__stamp_t *b);
void cake__disk_damage(cake__disk_t *disk, uint32_t keyspace, uint32_t key); /* erases the row behind the store */
/* Whether the last batch of the key's lane failed, and how many were written there. */
bool cake__disk_is_refusing(cake__disk_t *disk, uint32_t keyspace, uint32_t key, uint64_t *batches);
/* The row of a key as the disk has it now; false: none. */
bool cake__disk_row(cake__disk_t *disk, uint32_t keyspace, uint32_t key, cake__stamp_t *out);

/* ---- backup.c -----------------------------------------------------------------------------------------------------*/

typedef struct cake__backup cake__backup_t;

void cake__backup_lane(cake__disk_t *disk, unsigned lane);
void cake__backup_restore(cake__disk_t *disk); /* once all lanes are copied; while the node is down */
void cake__backup_free(cake__disk_t *disk);

/* ---- files.c ------------------------------------------------------------------------------------------------------*/

typedef struct cake__files cake__files_t;

typedef enum cake__end {
    CAKE__END_CLOSED, /* by the store */
    CAKE__END_KILLED, /* what was written is there */
    CAKE__END_POWER   /* what was synced is there */
} cake__end_t;

cake__files_t *cake__files_new(cake__disk_t *disk); /* NULL, and a violation: this machine has no place for them */
void cake__files_free(cake__files_t *files);
int cake__files_open(cake__files_t *files, cake_storage_t **storage);
void cake__files_end(cake__files_t *files, cake_storage_t *storage, cake__end_t how); /* closes it */
void cake__files_lose(cake__files_t *files);
void cake__files_clean(cake__trial_t *trial); /* after those of all nodes are freed */

/* ---- cluster.c ----------------------------------------------------------------------------------------------------*/

typedef enum cake__process_state {
    CAKE__IS_DOWN,
    CAKE__IS_STARTING,
    CAKE__IS_UP,
    CAKE__IS_LEAVING /* a graceful stop is under way */
} cake__process_state_t;

struct cake__trial_node {
    cake__trial_t *trial;
    uint16_t id;
    cake__host_t *host;
    cake__process_state_t state;
    bool is_paused, is_slow, has_lost_disk;
    bool is_out_of_service; /* An operator has stopped or removed the node, so nothing restarts or checks it. */
    bool had_duplicate;     /* A second process has had the ID of this node. */
    bool lacks_data;        /* The cluster has lost this node's data, by a removal or by a damaged log. */
    bool is_drained;        /* An operator has begun to remove the node while it was running. */
    uint64_t settled_ns; /* At this time, a procedure has removed the node or replaced its disk. It is 0 until then. */
    /* This is the number of client operations that had begun before the node last lost its disk. */
    uint32_t ops_before_disk_loss;
    uint32_t starts;
    uint64_t started_ns; /* This is the time of the last start. */
    /* A request last began at these times while this node had not joined, or did not count toward a quorum. */
    uint64_t outside_ns, catching_up_ns;
    uint64_t generation;
    uint32_t center; /* the number of its data centre, from 0 */
    char address[CAKE_ADDR_TEXT_MAX], data_center[16];
    cake_node_t *node;
    cake_store_t *store;
    struct cake_registers *registers;
    struct cake__group_host *group_host;
    struct cake__service_host *service_host;
    cake_watch_t *watch;
    cake__disk_t disk;
    cake_hlc_t now_floor;               /* the greatest stamp that its application took, below the bound on disk */
    cake_hlc_t write_floor, read_floor; /* the greatest stamps its clients got: of writes; of reads, in this run */
    cake_watch_t *changes;
    struct cake__follower *follower;
    cake_hlc_t *told, *written; /* last stamps per key, in this run: told by the watch; written to the disk */
    uint32_t waiting;           /* application threads that wait for it: it is not crashed or stopped meanwhile */
    cake_post_t stop_post, forget_post, keyspace_post;
    bool is_forgetting, is_retrying, is_changing_keyspace;
    bool was_refused_at_start; /* A start has failed because another process had the ID. */
    uint16_t forget_id;
    bool is_stopped;  /* gracefully; its environment closes in a later event */
    uint32_t pauses;  /* of this process */
    bool is_upgraded; /* by its next start: its disk is one of version 0.1.0 */
    bool has_counted; /* before it crashed, by these lengths of the others */
    uint32_t counted[CAKE__TRIAL_NODES_MAX];
    bool is_asking, is_streaming, is_publishing;
    cake_post_t ask_post, stream_post, publish_post;
    uint32_t published[CAKE__NAMES], shown[CAKE__TRIAL_NODES_MAX * CAKE__NAMES]; /* last values: by this run; to it */
    bool has_workload, is_stepping; /* the user's code knows of this start; a step is under way */
    cake_post_t step_post;
    struct cake_types *types[CAKE__KIND_SPACES]; /* of kinds.c */
};

void cake__cluster_new(cake__trial_t *trial);
void cake__cluster_free(cake__trial_t *trial);
cake__trial_node_t *cake__cluster_add(cake__trial_t *trial);
void cake__node_move(cake__trial_node_t *node); /* while it is down: to another machine, with another address */
void cake__node_place(cake__trial_node_t *node, uint32_t center); /* while it is down: in this data centre */
void cake__node_impersonate(cake__trial_node_t *node);            /* starts a second one with its id */
void cake__impostor_end(cake__trial_t *trial);
void cake__node_replace(cake__trial_node_t *old); /* while it is paused: by a new one with its id, on an empty disk */
bool cake__has_given_way(cake__trial_t *trial, char *why, size_t size); /* the process that was replaced */
void cake__replaced_end(cake__trial_t *trial);
void cake__node_unrefuse(cake__trial_node_t *node);            /* stops one that was refused for its id */
void cake__node_up(cake__trial_node_t *node, bool with_seeds); /* from outside of events; tries again when it fails */
/* Returns whether a thread waits for the node. Such a node must not crash or stop. */
bool cake__node_has_waiter(const cake__trial_node_t *node);
void cake__node_crash(cake__trial_node_t *node, cake__crash_t how);
void cake__node_leave(cake__trial_node_t *node);          /* gracefully, in its own time */
bool cake__node_is_ready(const cake__trial_node_t *node); /* up, joined, and knows all others as replicas */
/* The members are the nodes that are not out of service. Returns the member after `node`, the first member if `node` is
 * NULL, or NULL at the end. */
cake__trial_node_t *cake__next_member(const cake__trial_t *trial, const cake__trial_node_t *node);
uint32_t cake__member_count(const cake__trial_t *trial);

#define CAKE__MEMBERS_FOR_EACH(node, trial)                                                                            \
    for (cake__trial_node_t *node = cake__next_member(trial, NULL); node != NULL; node = cake__next_member(trial, node))

/* ---- clients.c ----------------------------------------------------------------------------------------------------*/

typedef enum cake__op_kind { CAKE__OP_PUT, CAKE__OP_DEL, CAKE__OP_GET, CAKE__OP_GET_AT, CAKE__OP_SCAN } cake__op_kind_t;

typedef enum cake__op_state {
    CAKE__OP_PENDING,
    CAKE__OP_ACKED,
    CAKE__OP_REFUSED, /* nothing may have been written */
    CAKE__OP_UNKNOWN  /* may go either way: a timeout, a crash, an error of a disk that cannot tell */
} cake__op_state_t;

typedef struct cake__op {
    cake__trial_t *trial;
    cake__trial_node_t *node;
    uint32_t number;
    uint16_t node_id;
    uint8_t center; /* of the node, when it was asked */
    uint8_t kind, level, state, count;
    uint16_t keyspace;
    uint8_t deletes;        /* of puts: a bit for each item that is deleted instead */
    bool has_condition;     /* for the first item */
    bool was_refusing;      /* its lane's last batch before had failed */
    bool was_seen;          /* on some disk */
    bool may_turn_up;       /* refused by a disk that cannot tell */
    bool is_of_refused;     /* its node had been refused for its id before */
    bool met_full_disk;     /* A disk has refused the write with CAKE_ENOSPC, so another voter may repeat it. */
    bool lacked_plan;       /* Its node was new, and did not know that the keyspace is sharded. */
    bool is_forfeited;      /* The write may be missing, because a simulated loss of disks or a restore discarded it. */
    bool follows_forwarded; /* An earlier write to its slot was being forwarded, so this write may be forwarded too. */
    bool has_barrier;       /* The scan uses its level. */
    uint8_t parts;          /* Unless this number is 0, a split write consists of so many operations in a row. */
    uint16_t keys[CAKE__OP_ITEMS_MAX];
    uint32_t starts; /* of the node */
    int err;
    uint64_t issued_ns, done_ns;
    cake_hlc_t timestamp;
    cake_hlc_t expected;     /* with a condition */
    uint32_t expected_op;    /* in scenes: that wrote what its client has seen */
    cake_hlc_t first_stamp;  /* of puts that a disk has: of the first document */
    cake_hlc_t last_reissue; /* A repair has written a value anew with this timestamp, which a restore keeps. */
    uint64_t lane_batches;   /* that its lane had written before */
    cake_hlc_t node_floor;   /* the greatest stamp that the node's clients had got when it was asked */
    cake_hlc_t key_floor;    /* of reads at a level: the greatest stamp that its majority had acknowledged */
    cake__stamp_t seen;      /* what the disk of its node had when it was asked */
    /* Any voter may run an operation on a shard, so the operation also notes what each of these disks had. */
    uint32_t disk_count;
    cake__stamp_t seen_by[];
} cake__op_t;

static inline bool cake__op_deletes(const cake__op_t *op, uint32_t item)
{
    return op->kind == CAKE__OP_DEL || (op->kind == CAKE__OP_PUT && (op->deletes >> item & 1) != 0);
}

/* The index of an item's key in arrays that have a place for each key of each keyspace. */
static inline size_t cake__place(const cake__op_t *op, uint32_t item);

/* The stamps of one call are the next ones of their class, and the answer names the last. */
static inline cake_hlc_t cake__stamp_of(const cake__op_t *op, uint32_t item)
{
    return op->timestamp - (op->count - 1 - item) * CAKE__STAMP_CLASSES;
}

void cake__clients_start(cake__trial_t *trial);
cake__op_t *cake__op_new(cake__trial_t *trial, cake__trial_node_t *node);
void cake__op_ask(cake__op_t *op);              /* once kind, level and keys are filled in */
void cake__ask_store(cake__trial_node_t *node); /* Sends a random request. */
void cake__clients_free(cake__trial_t *trial);
void cake__clients_node_gone(cake__trial_node_t *node); /* its callbacks will not come */
/* Keys, values and names of keyspaces: made, and read back. */
size_t cake__key_text(const cake__trial_t *trial, uint32_t key, char out[64]);
bool cake__key_parse(const cake__trial_t *trial, cake_slice_t text, uint32_t *key);
bool cake__keyspace_parse(const cake__trial_t *trial, cake_slice_t name, uint32_t *keyspace); /* or of a shard */
bool cake__value_parse(cake_slice_t value, uint32_t *op, uint32_t *item);
void cake__keyspace_name(uint32_t keyspace, char out[32]);
/* Writes the name under which the storage has the key, which is that of a shard if the keyspace is sharded. */
void cake__stored_keyspace(const cake__trial_t *trial, uint32_t keyspace, uint32_t key, char out[32]);

/* ---- workload.c: code of users ------------------------------------------------------------------------------------*/

void cake__workload_begin(cake__trial_t *trial);
void cake__workload_end(cake__trial_t *trial);
void cake__workload_clients(cake__trial_t *trial);
int cake__workload_started(cake__trial_node_t *node);
void cake__workload_gone(cake__trial_node_t *node);
void cake__workload_gone_all(cake__trial_t *trial);
bool cake__is_foreign(const cake__trial_t *trial, cake_slice_t keyspace); /* of a workload */

/* ---- fetches.c ----------------------------------------------------------------------------------------------------*/

int cake__fetches_serve(cake__trial_node_t *node);
int cake__fetch_batch(cake__disk_t *disk, const cake_batch_t *batch); /* before it is written */

/* ---- followers.c --------------------------------------------------------------------------------------------------*/

typedef struct cake__follower cake__follower_t;

void cake__followers_begin(cake__trial_t *trial);
int cake__follower_start(cake__trial_node_t *node);
void cake__follower_stop(cake__trial_node_t *node); /* on its loop */
void cake__follower_gone(cake__trial_node_t *node); /* with the process */
void cake__follower_free(cake__trial_node_t *node);
bool cake__are_followers_told(cake__trial_t *trial, char *why, size_t size);

/* ---- calls.c ------------------------------------------------------------------------------------------------------*/

int cake__calls_serve(cake__trial_node_t *node);
void cake__calls_start(cake__trial_t *trial);
bool cake__are_calls_over(cake__trial_t *trial, char *why, size_t size);
void cake__calls_free(cake__trial_t *trial);

/* ---- streams.c ----------------------------------------------------------------------------------------------------*/

int cake__streams_serve(cake__trial_node_t *node);
void cake__streams_start(cake__trial_t *trial);
bool cake__are_streams_over(const cake__trial_t *trial, char *why, size_t size);
void cake__streams_free(cake__trial_t *trial);

/* ---- names.c ------------------------------------------------------------------------------------------------------*/

void cake__names_start(cake__trial_t *trial);
void cake__names_gone(cake__trial_node_t *node); /* with the process */
bool cake__are_names_known(cake__trial_t *trial, char *why, size_t size);

/* ---- kinds.c ------------------------------------------------------------------------------------------------------*/

void cake__kinds_new(cake__trial_t *trial);   /* before any node starts */
void cake__kinds_start(cake__trial_t *trial); /* the clients */
int cake__kinds_open(cake__trial_node_t *node);
void cake__kinds_changed(const cake__trial_node_t *node, const cake_change_t *change);
void cake__kinds_gone(const cake__trial_node_t *node); /* with the process */
void cake__kinds_free(cake__trial_t *trial);
bool cake__are_kinds_over(cake__trial_t *trial, char *why, size_t size);
void cake__check_kinds(cake__trial_t *trial); /* once all replicas are equal */
bool cake__is_of_kinds(cake_slice_t keyspace);
uint64_t cake__kinds_live(const cake__trial_node_t *node); /* documents */

/* ---- redis.c ------------------------------------------------------------------------------------------------------*/

void cake__redis_new(cake__trial_t *trial);   /* before any node starts */
void cake__redis_start(cake__trial_t *trial); /* the clients */
int cake__redis_open(cake__trial_node_t *node);
void cake__redis_changed(const cake__trial_node_t *node, const cake_change_t *change);
void cake__redis_free(cake__trial_t *trial);
bool cake__are_talks_over(cake__trial_t *trial, char *why, size_t size);
void cake__check_redis(cake__trial_t *trial); /* once all replicas are equal; time passes */
bool cake__is_of_redis(cake_slice_t keyspace);
uint64_t cake__redis_live(const cake__trial_node_t *node); /* documents */

/* ---- registers.h --------------------------------------------------------------------------------------------------*/

void cake__registers_new(cake__trial_t *trial);   /* before any node starts */
void cake__registers_start(cake__trial_t *trial); /* before the faults; time passes */
int cake__registers_open(cake__trial_node_t *node);
void cake__registers_gone(cake__trial_node_t *node); /* with the process */
void cake__registers_free(cake__trial_t *trial);
/* Once all is mended, in this order, and only in runs that have registers. */
bool cake__are_acceptors_whole(cake__trial_t *trial, char *why, size_t size); /* and does what an operator would */
void cake__registers_last_round(cake__trial_t *trial);
bool cake__have_registers_answered(cake__trial_t *trial, char *why, size_t size);
void cake__check_registers(cake__trial_t *trial);
bool cake__are_registers_gone(cake__trial_t *trial, char *why, size_t size);
void cake__histories_end(cake__trial_t *trial);     /* Checks the histories, and gives the clients new keys. */
void cake__ask_registers(cake__trial_node_t *node); /* Sends a random call. */
int cake__write_register(cake__trial_node_t *node); /* Waits for the result of a write, and returns it. */
void cake__acceptors_forget(cake__trial_t *trial);  /* No member knows the configurations anymore. */
/* Returns whether the latest configuration counts an earlier disk of the node. */
bool cake__is_previous_disk_acceptor(const cake__trial_node_t *node);
/* Their storages; NULL is fine. */
void cake__votes_new(cake__disk_t *disk);
void cake__votes_lose(struct cake__votes *votes);
void cake__votes_back_up(struct cake__votes *votes);
void cake__votes_restore(struct cake__votes *votes);
void cake__votes_free(struct cake__votes *votes);

/* ---- chaos.c, settle.c --------------------------------------------------------------------------------------------*/

void cake__chaos_start(cake__trial_t *trial);
void cake__chaos_free(cake__trial_t *trial);
/* Returns whether a fault may begin now. A run with single faults first needs a healthy stretch. */
bool cake__is_fault_due(const cake__trial_t *trial);
/* The next three functions inject a fault at a critical moment of a workload, if the run has that kind of fault and a
 * fault is due. */
void cake__chaos_isolate(cake__trial_node_t *node, uint64_t duration_ms);
void cake__chaos_crash(cake__trial_node_t *node);
void cake__chaos_pause(cake__trial_node_t *node, uint64_t duration_ms);
/* Stops a node that is up, and starts it again soon. */
void cake__chaos_restart(cake__trial_node_t *node);
/* All nodes crash together after the delay. Until then, the disks of the other nodes are full, if disks may fail. */
void cake__chaos_cut_power(cake__trial_node_t *node, uint64_t delay_ms);
void cake__chaos_end(cake__trial_t *trial); /* mends everything, starts whoever is down */
void cake__settle(cake__trial_t *trial);    /* waits until all is well again, and checks it */
void cake__keep_up(cake__trial_t *trial);   /* Starts the members that are down. */
bool cake__stop_all(cake__trial_t *trial);  /* Returns false after a violation. */
/* Uses all connections, which finds those that have died silently, and gives earlier calls the time to end. */
void cake__use_connections(cake__trial_t *trial);

/* ---- operators.c --------------------------------------------------------------------------------------------------*/

void cake__node_up_and_wait(cake__trial_node_t *node);
void cake__verify_some(cake__trial_t *trial);
void cake__verify_damaged(cake__trial_t *trial);
/* The node's disk has lost the row of this key: that is found, and mended. */
void cake__verify_lost(cake__trial_node_t *node, uint32_t keyspace, uint32_t key);

/* ---- operator.h ---------------------------------------------------------------------------------------------------*/

bool cake__has_operator_workload(const cake__trial_t *trial);
/* Gives the node's disk a backup of the whole cluster, which must be healthy. */
void cake__back_up_cluster(cake__trial_node_t *node);
/* Turns the disk, which holds such a backup, into a new cluster. The node must be down. */
void cake__restore_cluster(cake__trial_node_t *node);
/* Loads the sharded keyspaces of that backup into the new cluster, which is running. */
void cake__restore_shards(cake__trial_node_t *node);
void cake__operator_plan(cake__trial_t *trial);
void cake__operator_run(cake__trial_t *trial); /* Runs all phases, from the first start to the shutdown. */
/* The next functions do nothing in a run without cluster settings (operator_settings.c). */
bool cake__lacks_settings(const cake__trial_node_t *node); /* Returns whether the node's version has no settings. */
int cake__settings_open(cake__trial_node_t *node);
void cake__settings_close(cake__trial_node_t *node); /* The caller runs on the node's event loop. */
void cake__settings_gone(cake__trial_node_t *node);  /* The process has ended. */
void cake__settings_free(cake__trial_t *trial);

/* ---- last.c -------------------------------------------------------------------------------------------------------*/

#define CAKE__LAST_STEPS 5

void cake__last_begin(cake__trial_t *trial);
void cake__last_step(cake__trial_t *trial, int step);
bool cake__is_step_over(cake__trial_t *trial, char *why, size_t size);

/* ---- failures.c ---------------------------------------------------------------------------------------------------*/

bool cake__fail_once(cake__trial_t *trial); /* false: there was none in this run, or a checker objects */

/* ---- load.c -------------------------------------------------------------------------------------------------------*/

/* Runs the sustained load phase. Returns false if this run has no such phase. */
bool cake__sustain_load(cake__trial_t *trial);
bool cake__is_load_reclaimed(cake__trial_t *trial, char *why, size_t size);
void cake__load_free(cake__trial_t *trial);

/* ---- checkers -----------------------------------------------------------------------------------------------------*/

void cake__check_acked(cake__trial_t *trial, const cake__op_t *op); /* check_acked.c */
void cake__check_refused(cake__trial_t *trial, const cake__op_t *op);
void cake__check_kept(cake__trial_t *trial);
bool cake__do_levels_hold(const cake__trial_t *trial);
bool cake__do_quorums_hold(const cake__trial_t *trial, uint32_t keyspace); /* of all replicas; also after a lost disk */
bool cake__disk_has(const cake__trial_node_t *node, const cake__op_t *op); /* or what came later */
void cake__raise_floors(cake__trial_t *trial, const cake__op_t *op);       /* check_reads.c */
cake_hlc_t *cake__floor_of(const cake__trial_t *trial, uint32_t majority, size_t place);
cake_hlc_t cake__floor_of_read(const cake__trial_t *trial, const cake__op_t *op);
bool cake__does_level_hold(const cake__trial_t *trial, const cake__op_t *op);
void cake__check_read(cake__trial_t *trial, const cake__op_t *op, const cake_result_t *result);
void cake__check_scanned(cake__trial_t *trial, const cake__op_t *read, cake_hlc_t found);
void cake__check_condition(cake__trial_t *trial, const cake__op_t *op, cake_hlc_t found);
void cake__check_order(cake__trial_t *trial, const cake__op_t *op);
void cake__check_row(cake__disk_t *disk, const cake_write_t *write); /* check_rows.c: every row written */
void cake__check_together(cake__disk_t *disk, const cake_write_t *write);
bool cake__is_as_sent(const cake_write_t *write);
void cake__note_full_disk(cake__trial_t *trial, const cake_write_t *write);
void cake__check_may_turn_up(cake__trial_t *trial, const cake_write_t *write);
void cake__note_counted(cake__trial_node_t *node);                  /* check_counting.c: before it crashes */
void cake__check_counted(cake__trial_node_t *node);                 /* as it has started */
void cake__check_clock(cake__trial_t *trial, const cake__op_t *op); /* check_clock.c */
void cake__check_now(cake__trial_node_t *node);
void cake__check_followed(cake__trial_node_t *node, cake_hlc_t stamp);
void cake__check_change(cake__trial_node_t *node, const cake_change_t *change); /* check_watch.c */
void cake__check_told(cake__trial_t *trial);
bool cake__is_converged(cake__trial_t *trial, char *why, size_t size); /* check_convergence.c */
void cake__check_final(cake__trial_t *trial);
void cake__check_strict(cake__trial_t *trial);
void cake__check_purged(cake__trial_t *trial);
bool cake__are_tombstones_gone(cake__trial_t *trial, char *why, size_t size);
bool cake__has_lost_disks(const cake__trial_t *trial);  /* or what counts as one */
bool cake__may_lose_writes(const cake__trial_t *trial); /* or a repair may have written some anew */
/* check_state.c: what nodes say of themselves. */
typedef struct cake__counted {
    uint64_t live, tombstones;
} cake__counted_t;

void cake__ask_keyspaces(cake__trial_node_t *node, cake_keyspace_info_t *infos); /* zeroed, one per keyspace */
void cake__check_keyspace(cake__trial_node_t *node, uint32_t keyspace, const cake_keyspace_info_t *info,
                          const cake__counted_t *counted);
void cake__check_peers(cake__trial_node_t *node);
void cake__check_lag(cake__trial_node_t *node); /* on its loop */
void cake__check_membership_change(cake__trial_node_t *node, cake_membership_kind_t kind, const cake_member_t *member);
void cake__check_refusal(const cake__trial_node_t *node);
bool cake__is_membership_exact(cake__trial_t *trial, char *why, size_t size); /* check_membership.c */
void cake__check_heap(cake__trial_node_t *node, bool is_stopped);             /* check_resources.c */
bool cake__are_queues_empty(cake__trial_t *trial, char *why, size_t size);

/* ---- the trial ----------------------------------------------------------------------------------------------------*/

typedef enum cake__trial_draw {
    CAKE__TRIAL_DRAW_PLAN,
    CAKE__TRIAL_DRAW_CLIENTS,
    CAKE__TRIAL_DRAW_CHAOS,
    CAKE__TRIAL_DRAW_DISK,
    CAKE__TRIAL_DRAW_WORKLOAD,
    CAKE__TRIAL_DRAW_SHAPE,
    CAKE__TRIAL_DRAW_CALLS,
    CAKE__TRIAL_DRAW_FOLLOWERS,
    CAKE__TRIAL_DRAW_ADDED, /* for later additions, so that the draws of the others stay as they were */
    CAKE__TRIAL_DRAW_LAST,
    CAKE__TRIAL_DRAW_FAILURES,
    CAKE__TRIAL_DRAW_STREAMS,
    CAKE__TRIAL_DRAW_NAMES,
    CAKE__TRIAL_DRAW_REPLACED,
    CAKE__TRIAL_DRAW_SCENES,
    CAKE__TRIAL_DRAW_KINDS,
    CAKE__TRIAL_DRAW_REDIS,
    CAKE__TRIAL_DRAW_REGISTERS,
    CAKE__TRIAL_DRAW_LOCKS,
    CAKE__TRIAL_DRAW_WIPES,
    CAKE__TRIAL_DRAW_LOAD,
    CAKE__TRIAL_DRAW_GROUPS,
    CAKE__TRIAL_DRAW_SHARDS,
    CAKE__TRIAL_DRAW_SETTINGS,
    CAKE__TRIAL_DRAW_GRAY,
    CAKE__TRIAL_DRAW_COUNT
} cake__trial_draw_t;

struct cake_sim {
    uint64_t seed;
    cake_sim_options_t options;
    cake_sim_workload_t workload; /* what options point to, when there is one */
    cake__plan_t plan;
    cake__random_t draws[CAKE__TRIAL_DRAW_COUNT];
    cake__world_t *world;
    cake_log_t log;
    cake__trial_node_t *nodes[CAKE__TRIAL_NODES_MAX];
    cake__trial_node_t *replaced; /* a process that was replaced while it stood still; or NULL */
    bool was_replaced_in_time;    /* a member had heard of the new process before the old one went on */
    cake__host_t *impostor;       /* the host of a second node with an id that is taken; NULL: none */
    cake_node_t *impostor_node;
    cake_store_t *impostor_store;
    cake_storage_t *impostor_votes; /* of its registers */
    bool is_impostor_starting;
    char impostor_address[CAKE_ADDR_TEXT_MAX]; /* of the last one */
    bool was_taken_over; /* it was taken for the first while that was out of sight: counts as a lost disk */
    uint32_t node_count, first_count; /* all nodes; those at the beginning */
    uint32_t ops_before_first_nodes;  /* This many operations had begun before all first nodes were replicas. */
    uint32_t blocking;                /* calls of ours that wait at a gate now */
    bool is_chaotic, is_over;
    bool is_last_round;          /* all replicas are equal and count: nothing is excused */
    bool is_failing;             /* one thing is wrong (failures.c) */
    bool was_failing;            /* is_failing has been true */
    bool has_default_writes;     /* a seed may draw fewer */
    bool was_tomorrow;           /* some clock was a day ahead */
    bool disks_hold;             /* the cluster is forming: disks do not fail yet */
    struct cake__scenes *scenes; /* scenes.h; NULL: this run has chaos */
    uint64_t chaos_ends_ns, calm_since_ns;
    uint32_t chaos_starts;                     /* The faults have started this many times. */
    cake__list_t happenings;                   /* of chaos.c, to come */
    struct cake__single_faults *single_faults; /* The pointer is NULL until such faults begin. */

    cake__op_t **ops;
    uint32_t op_count, op_capacity;
    uint32_t step_op; /* the first of this step of the last round */
    bool is_step_late;
    cake__asked_t **asked;
    uint64_t asked_count;
    cake__streaming_t **streaming;
    uint64_t streaming_count;
    uint32_t last_published;
    struct cake__kinds *kinds;               /* NULL: none */
    struct cake__redis *redis;               /* NULL: none */
    struct cake__load *load;                 /* NULL: none */
    struct cake__trial_registers *registers; /* NULL: none */
    struct cake__trial_groups *groups;       /* NULL: none */
    struct cake__trial_shards *shards;       /* NULL: no keyspace is sharded */
    struct cake__trial_services *services;   /* NULL: none */
    struct cake__catastrophe *catastrophe;   /* The pointer is NULL until that phase begins. */
    struct cake__trial_settings *settings;   /* The pointer is NULL unless the operator changes settings. */
    cake_hlc_t told;                         /* the stamp in the last answer to any client */
    uint32_t writes_left;
    void *run; /* of the workload */
    uint32_t steps_left;
    cake_id_t *key_ids;
    uint16_t *key_slots;
    cake_hlc_t *floors;  /* per majority (check_reads.c) and place: the greatest stamp that it has acknowledged */
    cake_hlc_t *deleted; /* per place: the greatest tombstone that ever was durable, on lost disks too */

    uint64_t requests;  /* The built-in clients have sent this many requests for data. */
    uint64_t successes; /* This many of those requests have a result. A failed condition is also a result. */
    uint64_t second, second_events; /* the virtual second under way, and the events before it */
    uint64_t hash;
    cake_sim_result_t *result;
    struct cake__picture *picture; /* or NULL */
    char scratch[40];              /* directory of all files; empty: none yet */
};

static inline size_t cake__place(const cake__op_t *op, uint32_t item)
{
    return (size_t)op->keyspace * op->trial->plan.keys + op->keys[item];
}

/* Returns the node that ran the write. A node without the key's shard forwards the write to a replica, whose ID is in
 * the low bits of the timestamp. Until the reply has arrived, the function returns the node that the client asked. */
static inline cake__trial_node_t *cake__writer_of(const cake__op_t *op)
{
    const bool is_known = op->trial->shards != NULL && op->kind <= CAKE__OP_DEL && op->timestamp != 0;
    const uint64_t id = is_known ? op->timestamp % CAKE__STAMP_CLASSES : op->node_id;
    return id == op->node_id ? op->node : op->trial->nodes[id - 1];
}

static inline size_t cake__seen_bytes(const cake__trial_t *trial)
{
    return (size_t)trial->plan.keyspaces * trial->plan.keys * sizeof(cake__stamp_t);
}

static inline uint64_t cake__below(cake__trial_t *trial, cake__trial_draw_t draw, uint64_t bound)
{
    return cake__random_below(&trial->draws[draw], bound);
}

static inline bool cake__chance(cake__trial_t *trial, cake__trial_draw_t draw, double rate)
{
    return cake__random_unit(&trial->draws[draw]) < rate;
}

static inline cake__trial_node_t *cake__first_member(const cake__trial_t *trial)
{
    return cake__next_member(trial, NULL);
}

static inline cake__trial_node_t *cake__draw_member(cake__trial_t *trial, cake__trial_draw_t draw)
{
    for (;;) {
        cake__trial_node_t *node = trial->nodes[cake__below(trial, draw, trial->node_count)];
        if (!node->is_out_of_service)
            return node;
    }
}

/* Half of the seeds free expired values as the in-memory backend does, which reads those values on the event loop. */
static inline bool cake__frees_expired_values(const cake__trial_t *trial)
{
    return trial->seed % 2 == 0;
}

/* Returns whether the options ask for catastrophes. Only a run with an operator has one. */
static inline bool cake__has_catastrophe(const cake__trial_t *trial)
{
    return (trial->options.faults & CAKE_SIM_CATASTROPHE) == CAKE_SIM_CATASTROPHE;
}

static inline bool cake__has_failed(const cake__trial_t *trial)
{
    return trial->result->violation[0] != '\0';
}

/* Only the first one counts. */
void cake__violation(cake__trial_t *trial, const char *checker, const char *format, ...) CAKE_PRINTF(3, 4);
void cake__trace_row(const cake__trial_node_t *node, const cake_write_t *row); /* with the log of debug; not hashed */
static inline unsigned cake__trace_id(const cake_id_t *id)                     /* by which such lines are found */
{
    return (unsigned)cake__hash_bytes(id, sizeof *id);
}
void cake__dump(cake__trial_t *trial); /* the state of all replicas into the trace, when there is one */
/* Something that happened: a line of the trace (and of its hash), with the time in front, and a mark in the picture. */
typedef enum cake__mark {
    CAKE__MARK_NONE, /* the picture has it from elsewhere */
    CAKE__MARK_EVENT,
    CAKE__MARK_DEATH
} cake__mark_t;

void cake__note(cake__trial_t *trial, const char *format, ...) CAKE_PRINTF(2, 3); /* to the cluster */
void cake__note_of(cake__trial_node_t *node, cake__mark_t mark, const char *format, ...) CAKE_PRINTF(3, 4);

/* ---- picture.c ----------------------------------------------------------------------------------------------------*/

typedef struct cake__picture cake__picture_t;

typedef enum cake__look {
    CAKE__LOOKS_DOWN,
    CAKE__LOOKS_UP,
    CAKE__LOOKS_PAUSED,
    CAKE__LOOKS_SLOW,
    CAKE__LOOKS_CUT
} cake__look_t;

/* These do nothing if no picture is drawn. Row 0 is the net. */
void cake__picture_look(cake__trial_t *trial, uint32_t row, cake__look_t look);
void cake__picture_mark(cake__trial_t *trial, uint32_t row, cake__mark_t mark, const char *text);
void cake__picture_flight(void *trial, uint32_t from, uint32_t to, uint64_t arrives_ns, size_t bytes, bool is_stream);
void cake__picture_end(cake__trial_t *trial); /* draws what was gathered; before the trial goes */
int cake__sim_check_core(void); /* CAKE_EVERSION, said why on standard error: libdatacake is of another version */
/* This function is in sim.c. Unless `writes` is NULL, it receives the number of writes that the seed has drawn. */
int cake__sim_run(uint64_t seed, const cake_sim_options_t *options, cake_sim_result_t *result, cake__picture_t *picture,
                  uint32_t *writes);

cake_log_t cake__trace_log(cake__trial_t *trial);

void *cake__sim_alloc(size_t size); /* zeroed; stops the program when there is none */

/* Calls on_client again after a drawn time, until the chaos ends. Returns the node that is asked now; NULL: it is
 * not up. In clients.c. */
cake__trial_node_t *cake__next_client(cake__trial_t *trial, cake__trial_draw_t draw, uint32_t mean_ms,
                                      void (*on_client)(void *trial));

#endif
