/* executor.h: groups whose commands run only on the leader, and whose log holds the *effects* of the commands.
 *
 * Such commands may use the clock and randomness, and need not be declared as reads or writes. The leader runs them
 * *speculatively*: its state is ahead of the commit index, and it withholds each reply until that state is committed.
 * A request without effects adds nothing to the log, and waits for a round of ReadIndex instead. The followers pass the
 * effects to the `apply` callback of the state machine, which must be nonblocking. A deposed leader whose entries are
 * overwritten rebuilds its state from its snapshot and its log.
 *
 * A request without effects leaves no trace in the sessions, so a delayed copy could run again and have effects. Two
 * rules prevent that. A request names a term, and the leader of that term remembers the latest request of each client.
 * A client accepts a reply only from the latest term that it has asked, or from the log.
 *
 * A *shard* is such a group with a part of the sharded Redis databases. A planner above this layer chooses its members.
 *
 * The kinds of such groups begin with CAKE__EXECUTED_KINDS. All functions run on the event loop thread. */
#ifndef CAKE_GROUP_EXECUTOR_EXECUTOR_H
#define CAKE_GROUP_EXECUTOR_EXECUTOR_H

#include <datacake/group.h>

#include "base/bytes.h"
#include "env/env.h"
#include "group/executor/feed.h"
#include "group/executor/replica_reads.h"
#include "group/placement/cluster_time.h"
#include "node/features.h"
#include "register/voters.h"

#define CAKE__EXECUTED_KINDS    "datacake."
#define CAKE__EXECUTED_ITEM_MAX (96u << 20)
/* A leader with CAKE__FEATURE_BOUNDS accepts an item of this size. */
#define CAKE__EXECUTED_LARGE_ITEM_MAX (608u << 20)
/* Effects that begin with this byte may take long however short they are, so a follower applies them on a worker. */
#define CAKE__EXECUTED_SLOW 12u
/* The state machine may answer this query with two 64-bit numbers: a checksum of its state, and the number of effects
 * that did not fit the state. The replicas then compare their states (state_checksum.h). Two more numbers may follow:
 * the bytes of live data in memory, and the bytes that a running snapshot holds back. The query has to be fast. */
#define CAKE__EXECUTED_SUMMARY "summary"
/* A new state receives this query, followed by the group's ID as 8 little-endian bytes, before it loads or applies
 * anything. All replicas can derive the same hash seed from that ID. The result is ignored. */
#define CAKE__EXECUTED_SEED "seed"

/* Returns whether the caller has gone, and wants its call to be dropped. is_delayed is true if the call has waited
 * for a long time, or if the node has lost contact with the group. The function must not change anything. */
typedef bool (*cake__group_abandoned_fn)(void *arg, bool is_delayed);

/* This struct describes one item of a request. */
typedef struct cake__execution {
    void *state;
    cake_slice_t item;  /* An empty item stands for a call that its node has dropped, and must do nothing. */
    uint64_t number;    /* The state includes the effects with this number, and all earlier ones. */
    uint64_t history;   /* This number changes with each rescue or new creation of the group. Until then, it is 0. */
    uint16_t node_id;   /* The request comes from this node. */
    size_t batch_bytes; /* No further item runs once the results and the effects have this size together. */
    uint64_t term;      /* The leader runs the request in this term. */
    bool is_first;      /* The item is the first one of its request. */
    bool is_split;      /* The name belongs to two groups, so the item must not write. */
    bool is_on_worker;  /* The item may take long. If it is postponed nevertheless, it starts over. */
    /* The item runs on the replica of its own node (replica_reads.h), by the leader's time. If the item would have
     * effects, the executor must change nothing and postpone it. */
    bool is_on_replica;
    uint64_t wall_ms; /* The request runs at this time. */
    bool knows_time;  /* The time of the leader is the cluster time (cluster_time.h), and not just that of its clock. */
    /* If full_disk is set, the effects of the request may add at most room_bytes of data. Deletes are always allowed.
     * The string is the error for an item that adds more. */
    const char *full_disk;
    uint64_t room_bytes;
    cake__buf_t *result; /* The executor appends to this buffer and to the next one. */
    cake__buf_t *effects;
    /* The log needs the whole result of an item with effects, and nothing of any other item. The executor may store
     * another number of bytes here. The length 0 allows the item to run again, and any other prefix must be a valid
     * result. The client gets the logged version only if the leader's own reply does not arrive first. */
    size_t *logged_len;
    cake__buf_t *references; /* Unless it is NULL, the executor may call cake__reference_add (references.h). */
    unsigned position;       /* This many items of the request precede the item. */
} cake__execution_t;

/* With any outcome, the executor must have appended the effects of every change that it has made to the state. */
typedef enum cake__execution_outcome {
    CAKE__EXECUTED,
    CAKE__POSTPONED, /* The item has no result. It comes first in the next request, and after that runs on a worker. */
    CAKE__STATE_BROKEN, /* The state does not match the effects, and must be rebuilt. */
} cake__execution_outcome_t;

/* This struct describes the snapshots of a replica since its node has started. */
typedef struct cake__snapshot_report {
    uint64_t number;       /* The latest snapshot includes the effects up to this number. */
    uint64_t stored_ms;    /* The replica has last taken or received a snapshot at this Unix time, or never if 0. */
    uint64_t save_count;   /* The replica has taken this many snapshots. */
    uint64_t last_save_ms; /* The latest of those snapshots has taken this long. */
    uint64_t saving_ms;    /* If is_saving is true, the current save has been running for this long. */
    bool is_saving;
    bool has_failed; /* The latest attempt has failed, and the replica keeps trying. */
} cake__snapshot_report_t;

/* A commit costs the same system calls on all replicas, however few items it has. Under load, a node therefore waits
 * briefly for the next calls of the clients that it has just answered. */
#define CAKE__GATHER_CALLS 4u /* Fewer concurrent calls never wait. */
typedef struct cake__gathering {
    uint64_t sent_ns;  /* The node has formed its latest request at this time. */
    uint64_t until_ns; /* The next request waits at most until this time, or until it has `count` calls. */
    uint32_t count;
} cake__gathering_t;

typedef struct cake__executor cake__executor_t;

/* Through these functions of the database's executor, a backup stops all shards at one point in time. */
typedef struct cake__shard_locker {
    /* Calls fn for the database's executor and for that of each shard. */
    void (*list)(cake__executor_t *executor, void (*fn)(void *arg, const cake__executor_t *shard), void *arg);
    /* Locks all shards for at most patience_ms. `done` always runs, also when the executor stops. */
    void (*lock)(cake__executor_t *executor, uint64_t patience_ms, void (*done)(int err, void *arg), void *arg);
    /* Releases that lock. `done`, which may be NULL, gets 0 only if the lock has held throughout. */
    void (*unlock)(cake__executor_t *executor, void (*done)(int err, void *arg), void *arg);
} cake__shard_locker_t;

struct cake__executor {
    cake__execution_outcome_t (*execute)(cake__executor_t *executor, const cake__execution_t *execution);
    /* This callback runs on every node for the committed effects, which are numbered from 1. A node repeats numbers
     * when it rebuilds its state, and skips numbers when it loads a snapshot or loses a message. */
    void (*on_committed)(cake__executor_t *executor, uint64_t number, cake_slice_t effects);
    /* The effects up to this number are committed, and those that have not arrived never will. It may be NULL. */
    void (*on_skipped)(cake__executor_t *executor, uint64_t number);
    /* Returns whether a skip would do harm at this moment. NULL means that it always would. */
    bool (*wants_effects)(cake__executor_t *executor);
    /* Returns false if the effects only maintain the records of nodes. NULL means that no effects are of that kind. */
    bool (*is_client_write)(cake_slice_t effects);
    /* Returns whether a node that lacks the feature, and all later ones, cannot apply the effects. The feature is
     * RANGES, PIPELINES or DELETIONS. NULL means that all nodes can apply all effects. */
    bool (*need_feature)(cake_slice_t effects, cake__feature_t feature);
    /* Appends the version of the effects that listeners receive (feed.h). NULL means that they receive everything. */
    void (*abridge)(cake_slice_t effects, cake__buf_t *out);
    /* The group has been deleted or rescued, so the numbers of its effects may repeat with other contents. */
    void (*on_reset)(cake__executor_t *executor);
    void (*on_idle)(cake__executor_t *executor); /* is_busy has become false. */
    const cake__shard_locker_t *locker;          /* This may be NULL. */
    cake_group_t *group;
    cake__feed_t feed;
    cake__replica_reads_t reads;
    cake__gathering_t gathering;
    uint64_t history;    /* This number identifies the history of the latest effects. It is 0 before the first ones. */
    bool avoids_leading; /* The node leads only if no other member can. */
    bool is_busy;        /* A worker is using the executor, which must not be freed. */
    bool needs_shards;   /* The owner sets this member once only nodes with CAKE__FEATURE_SHARDS may have a replica. */
    uint8_t preferred_count;
    uint16_t preferred[CAKE_GROUP_REPLICAS_MAX]; /* See cake__executor_prefer. */
};

/* Opens the group. A group has at most one executor on each node, and a node without one avoids leading. If kind
 * is NULL, no call creates the group, and calls fail with CAKE_ENOTFOUND while the group does not exist. Returns 0,
 * CAKE_EINVAL if the node lacks the kind or the group has an executor, or an error of cake_group_open. */
int cake__executor_attach(cake__executor_t *executor, cake_groups_t *groups, const char *name, const char *kind,
                          const cake_group_options_t *options);
/* Lets the next call create a missing shard with the full replica count, and if possible on its preferred nodes. The
 * call waits for three voters, unless the count or the cluster is smaller. The permission ends when this node learns
 * that the shard exists. Without memory, the function has no effect. */
void cake__executor_create(cake__executor_t *executor, const char *kind);
/* Sets the nodes that should be the voters of a shard. The first node should lead. The count 0 keeps the current
 * members. The number of voters follows cake__groups_wanted_replicas (ring.h) as soon as that is known. Below that
 * number, a voter leaves without a successor only if an operator has confirmed its removal. */
void cake__executor_prefer(cake__executor_t *executor, const uint16_t *node_ids, size_t count);
/* Asks for the group's effects immediately, including the missed ones, and for at least some seconds. */
void cake__executor_listen_now(cake__executor_t *executor);
/* Calls fn with the name of each group that begins with the prefix and has a local replica. fn may attach executors. */
void cake__groups_list_names(cake_groups_t *groups, const char *prefix, void (*fn)(void *arg, const char *name),
                             void *arg);
/* Fails the calls in progress, and closes the group. */
void cake__executor_detach(cake__executor_t *executor);
/* Sends an item to the leader. The function works like cake_group_submit_async. The items of a node run, and get their
 * results, in their order. Only an item with a long result and without effects may run again after later items. */
int cake__executor_submit(cake__executor_t *executor, cake_slice_t item, cake_group_fn fn, void *arg);
/* Sends the item that consists of these two parts. */
int cake__executor_submit_parts(cake__executor_t *executor, const cake_slice_t parts[2], cake_group_fn fn, void *arg);

/* Returns the state of the local replica, or NULL if there is none or if another thread is using it. */
void *cake__executor_state(const cake__executor_t *executor);
/* Returns the node ID of the leader, or 0 if this node knows of none. */
uint16_t cake__executor_leader(const cake__executor_t *executor);
/* Returns the round trip of the heartbeats to the leader, or 0 if this node leads or does not know it. */
uint64_t cake__executor_trip_ns(const cake__executor_t *executor);
/* Returns the number of replicas that are known to have every acknowledged request, or 0 without a local replica. */
unsigned cake__executor_quorum(const cake__executor_t *executor);
/* Returns whether this node's write-ahead log is on a disk. */
bool cake__executor_is_durable(const cake__executor_t *executor);
/* Returns false, and leaves *out unchanged, whenever cake__executor_state returns NULL. */
bool cake__executor_report_snapshots(const cake__executor_t *executor, cake__snapshot_report_t *out);
/* Asks the local replica for a snapshot, unless its latest one includes the effects with this number. A snapshot may
 * start before those effects are applied, so repeat the call until the report has the number. */
void cake__executor_request_snapshot(const cake__executor_t *executor, uint64_t number);
/* Warns all nodes that this node may soon copy a value of this size (group.h). Another thread's call has no effect. */
void cake__executor_expect_copies(const cake__executor_t *executor, cake_env_t *env, size_t bytes);
void cake__executor_avoid_leading(cake__executor_t *executor, bool avoids);

#endif
