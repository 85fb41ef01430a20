/* store_shards.h is the built-in workload that tests the sharded keyspaces of the store.
 *
 *   store_shards.c        draws and creates the keyspaces, follows their layouts, and causes moves
 *   keyspace_changes.c    draws and changes replica counts, and deletes a keyspace
 *   keyspace_copy.c       copies a keyspace under writes, and checks the target
 *   store_upgrade.c       starts nodes as version 0.4.0, and upgrades them
 *   check_store_shards.c  checks the copies of acknowledged writes, and the placement after the faults
 *
 * The clients and their checkers are those of the default workload (clients.c, kinds.h and redis.h), or those of
 * the operator (operator.h). This file tells the checkers which nodes are the replicas of a key. */
#ifndef CAKE_SIM_WORKLOADS_STORE_SHARDS_H
#define CAKE_SIM_WORKLOADS_STORE_SHARDS_H

#include <datacake/backup.h>
#include <datacake/cluster.h>

#include "sim/needs.h"
#include "store/sharding/shards.h"

#define CAKE__SHARDED_SPACES_MAX  4u /* The clients of clients.c use at most this many keyspaces. */
#define CAKE__OBSERVED_SPACES_MAX (CAKE__SHARDED_SPACES_MAX + CAKE__KIND_SPACES + 2)
#define CAKE__SPACE_SHARDS_MAX    6u
#define CAKE__SHARDED_NODES_MAX   12u
#define CAKE__SHARDED_CENTERS_MAX 3u
#define CAKE__WITNESS_KEYSPACE    "witness" /* The clients of a catastrophe use this keyspace. */
#define CAKE__COPY_KEYSPACE       "copy"    /* This keyspace is the target of keyspace_copy.c. */

/* A node has known these current replicas of a shard since this time. In the set, bit i stands for the ID i. */
typedef struct cake__shard_view {
    uint16_t node_id;
    uint64_t replicas;
    uint64_t since_ns;
} cake__shard_view_t;

typedef struct cake__observed_shard {
    struct cake__observed_space *space;
    unsigned index;
    char name[CAKE_KEYSPACE_NAME_MAX + 1];
    cake__layout_t layout;   /* This is the newest layout that any member has known. */
    bool had_overdue_member; /* A move has ignored a replica in its data center, so local quorums may miss writes. */
    /* Each node has last been a voter in this period, according to its own plan. */
    uint64_t voter_from_ns[CAKE__TRIAL_NODES_MAX], voter_until_ns[CAKE__TRIAL_NODES_MAX];
    cake__shard_view_t *views; /* The array has every view that any node has had, with the oldest first. */
    size_t view_count, view_capacity;
} cake__observed_shard_t;

typedef struct cake__observed_space {
    char name[CAKE__SHARDED_NAME_MAX + 1];
    uint32_t number; /* The keyspaces of clients.c come first, and those of kinds.h and redis.h follow. */
    unsigned shard_count, replicas;
    unsigned fewest_replicas; /* A drain with --confirm can leave fewer replicas than the keyspace asks for. */
    unsigned quotas[CAKE__SHARDED_CENTERS_MAX]; /* These are the replicas per data center, unless all are 0. */
    cake__observed_shard_t shards[CAKE__SPACE_SHARDS_MAX];
} cake__observed_space_t;

typedef struct cake__trial_copy {
    cake_copy_options_t options;
    uint32_t source;    /* This is the number of the source keyspace. */
    uint32_t attempts;  /* The run has no copy if this number is 0. */
    uint64_t cancel_ns; /* The running attempt is canceled at this time. */
    bool is_done;
    bool is_exact;      /* The source was idle during the attempt that has succeeded. */
    cake_hlc_t *floors; /* A quorum had acknowledged these timestamps of the keys before the first attempt. */
} cake__trial_copy_t;

struct cake__trial_shards {
    bool is_created;
    bool has_changes; /* An operator changes and deletes keyspaces (keyspace_changes.c). */
    bool has_watches; /* Every node watches all keyspaces, which is too costly for most runs. */
    bool has_upgrade; /* Some nodes start as version 0.4.0. */
    uint8_t old_starts[CAKE__TRIAL_NODES_MAX]; /* So many starts of each node are of version 0.4.0. */
    uint32_t split_share;                      /* This percentage of the puts has keys in several slots. */
    cake__trial_copy_t copy;
    uint32_t space_count;
    cake__observed_space_t spaces[CAKE__OBSERVED_SPACES_MAX];
    uint32_t resize_ms;        /* This is the mean time between two changes of a node's capacity, or 0. */
    uint32_t aim_share;        /* This percentage of the new layouts attracts a fault. */
    uint32_t replace_after_ms; /* The shards leave a node that has been down for this long. */
    uint32_t moves, moves_in_faults, canceled_moves;
    cake__trial_node_t *target; /* A fault is about to hit this node, unless it is NULL. */
    struct cake__shards_observer {
        cake__shard_listener_t listener;
        cake__trial_node_t *node;
    } observers[CAKE__TRIAL_NODES_MAX + 1]; /* The first one belongs to a process that has replaced another. */
};

#define CAKE__OBSERVED_SHARDS_FOR_EACH(shard, trial)                                                                   \
    for (cake__observed_shard_t *shard = cake__next_shard(trial, NULL); shard != NULL;                                 \
         shard = cake__next_shard(trial, shard))

static inline bool cake__has_quotas(const cake__observed_space_t *space)
{
    return space->quotas[0] + space->quotas[1] + space->quotas[2] > 0;
}

/* ---- keyspace_changes.c ---- */

void cake__keyspace_changes_prepare(cake__trial_t *trial); /* Time passes in this function. */
void cake__keyspace_changes_start(cake__trial_t *trial);
/* In some runs with several data centers, replaces the operation's count with at least `least` replicas in `quotas`. */
void cake__draw_quotas(cake__trial_t *trial, unsigned least, cake_cluster_operation_t *operation,
                       cake_data_center_replicas_t quotas[CAKE__SHARDED_CENTERS_MAX]);

/* ---- keyspace_copy.c. Time passes in these functions, and they do nothing in other workloads. ---- */

void cake__keyspace_copy_run(cake__trial_t *trial);   /* Makes the first attempt during the faults of some runs. */
void cake__keyspace_copy_check(cake__trial_t *trial); /* Finishes the copy after the recovery, and reads the target. */

/* ---- store_upgrade.c ---- */

void cake__upgrade_plan(cake__trial_t *trial);
bool cake__is_old_node(const cake__trial_node_t *node); /* Returns whether its latest start was of version 0.4.0. */
cake__version_t cake__old_version(void);
/* Returns whether a replica of version 0.4.0 explains CAKE_EVERSION for a request, and counts a waiver. */
bool cake__excuse_old_version(const cake__needs_t *needs);
/* Checks that the node's plan has no change of the keyspace that a replica of version 0.4.0 could not read. */
void cake__check_upgrade(cake__trial_node_t *node, const cake__sharded_t *keyspace);

/* ---- store_shards.c. The functions of the first group do nothing in other workloads. ---- */

void cake__store_shards_new(cake__trial_t *trial); /* Runs before the plan is drawn. */
void cake__store_shards_plan(cake__trial_t *trial);
void cake__store_shards_create(cake__trial_t *trial); /* Time passes in this function. */
void cake__store_shards_start(cake__trial_t *trial);  /* The faults are beginning. */
void cake__store_shards_heal(cake__trial_t *trial);
void cake__store_shards_open(cake__trial_node_t *node);
void cake__store_shards_report(cake__trial_t *trial);
void cake__store_shards_free(cake__trial_t *trial);
/* Forgets the layouts and the erased copies, because the nodes with the newest layouts and copies may be gone. */
void cake__store_shards_forget(cake__trial_t *trial);
/* Returns the fewest replicas that any shard has or may have had, or UINT32_MAX if no keyspace is sharded. */
uint32_t cake__fewest_shard_replicas(const cake__trial_t *trial);
uint32_t cake__most_shard_replicas(const cake__trial_t *trial); /* Returns 0 if no keyspace is sharded. */

/* Gives a node that is up a random capacity, so that the planner moves shards. */
void cake__resize_node(cake__trial_node_t *node);
/* Returns the keyspace of a catastrophe's clients, or NULL if that keyspace is not sharded. */
const cake__observed_space_t *cake__witness_space(const cake__trial_t *trial);
cake_cluster_operation_t cake__creation_of(const cake__observed_space_t *space);
cake__observed_shard_t *cake__next_shard(const cake__trial_t *trial, const cake__observed_shard_t *shard);
cake__observed_shard_t *cake__shard_of_key(const cake__trial_t *trial, uint32_t keyspace, uint32_t key);
cake__observed_shard_t *cake__observed_shard(const cake__trial_t *trial, cake_slice_t name); /* or NULL */

/* Returns whether the node is a voter in the newest layout. Every node is a replica of a key that is not sharded. */
bool cake__is_replica_of_key(const cake__trial_node_t *node, uint32_t keyspace, uint32_t key);
/* Returns whether the node has been a voter for the operation's key at some time since the operation began. */
bool cake__may_have_run(const cake__trial_node_t *node, const cake__op_t *op);
/* Returns whether the operation has certainly run on the node that the client asked. */
bool cake__has_run_locally(const cake__op_t *op);

/* ---- check_store_shards.c ---- */

/* Makes the checker "placement" expect these counts. */
void cake__expect_counts(const cake__trial_t *trial, cake__observed_space_t *space,
                         const cake__planned_keyspace_t *counts);
bool cake__do_local_quorums_hold(const cake__trial_t *trial, const cake__observed_shard_t *shard);
/* Checks that an acknowledged write has reached its level in a layout that its voter has used. */
void cake__check_shard_copies(cake__trial_t *trial, const cake__op_t *op);
/* Checks that the majorities of the shard's newest layout have the writes that majorities have acknowledged. */
void cake__check_majorities(cake__trial_t *trial, const cake__observed_shard_t *shard);
bool cake__are_shards_placed(cake__trial_t *trial, char *why, size_t size);
void cake__check_no_foreign_shard(cake__trial_node_t *node);
void cake__check_forwarded_order(cake__trial_t *trial);
/* Checks that a part of an acknowledged split write has reached a disk, or that later writes have replaced it. */
void cake__check_part_replaced(cake__trial_t *trial, const cake__op_t *part);

#endif
