/* shard_removal.h says what the removal of nodes does to the sharded keyspaces. The planner moves the shards, so
 * forget.c and recover.c only warn, refuse and wait. All functions do nothing if no keyspace is sharded. */
#ifndef CAKE_CLUSTER_OPERATIONS_SHARD_REMOVAL_H
#define CAKE_CLUSTER_OPERATIONS_SHARD_REMOVAL_H

#include "cluster/operations/operation.h"
#include "cluster/shard_status.h"

/* This struct holds the result of the latest survey for the drain of the operation's node. */
typedef struct cake__shard_drain {
    cake__operation_t *operation;
    uint64_t due_ns;              /* The next survey starts at this time. It is 0 before the first survey has ended. */
    cake__shard_tally_t stranded; /* No node can take the place of the draining node in these shards. */
    cake__shard_tally_t orphaned; /* These shards would have no replica at all. */
    cake__shard_tally_t unserved; /* Only a node without working shard services can take these shards. */
    uint16_t full_node;           /* This node would take shards if it were not full. It may be 0. */
    bool has_quotas;              /* One of those shards has a replica count for each data center. */
} cake__shard_drain_t;

/* Returns whether *drain is recent. Otherwise, the function starts a survey, and the step must wait. */
bool cake__shard_drain_survey(cake__shard_drain_t *drain, cake__operation_t *operation);

/* Returns whether the drain cannot finish as it was requested. */
static inline bool cake__shard_drain_is_blocked(const cake__shard_drain_t *drain, bool may_shrink)
{
    return drain->orphaned.count > 0 || (drain->stranded.count + drain->unserved.count > 0 && !may_shrink);
}

/* Says why the drain is blocked, and returns the result of the operation. */
int cake__shard_drain_refuse(const cake__shard_drain_t *drain);

/* Reports the shards that the draining node still has, and returns false if there are none. */
bool cake__shard_drain_wait(const cake__shard_drain_t *drain);

/* Surveys the live stores, and returns whether the step must wait. Their responses show which disks are new, and bring
 * the newest plan. Without them, a list of losses would omit the shards of erased nodes. The survey also runs if this
 * node knows no sharded keyspace, and it starts again whenever the live members change. */
bool cake__shards_await_reports(cake__operation_t *operation);

/* Adds a line to the outcome if that wait has ended without the report of a live store, and returns whether it has. */
bool cake__shards_say_missing_reports(cake__operation_t *operation);

/* Adds lines to the outcome for the shards of each keyspace that lose their last copies or their majorities if this
 * node is removed. The ID 0 stands for all nodes that are down. The lines are a warning unless the request is
 * confirmed, and a confirmation covers only the shards of these lines. Returns whether there are such shards. */
bool cake__shards_say_losses(cake__operation_t *operation, uint16_t node_id);

/* These two functions concern the shards that have lost their last copies although no further node is removed. The
 * second one works like cake__shards_say_losses. */
bool cake__shards_are_lost(const cake__cluster_parts_t *parts);
void cake__shards_say_lost(cake__operation_t *operation);

/* Reports the shards that are replacing a stopped node, and returns false if there are none. The ID 0 stands for all
 * removed nodes. If the request is confirmed, the function also opens the lost shards that the operation has listed. */
bool cake__shards_await_replacement(cake__operation_t *operation, uint16_t node_id);

/* Adds a line to the outcome if a shard is still lost, because no confirmation of the operation has covered it. */
void cake__shards_say_unconfirmed(cake__operation_t *operation);

/* Adds lines to the outcome if a shard is lost or still lacks a replica after the removal. */
void cake__shards_say_shortage(cake__operation_t *operation);

#endif
