/* snapshot_policy.h lets the size of an executor's state (CAKE__EXECUTED_SUMMARY) limit its use of disk and memory.
 *
 * The *garbage* of a replica is the part of its snapshot and its log that a new snapshot would free. Overwrites and
 * deletes produce garbage, but new data does not. snapshots.c uses the garbage to decide when to take a snapshot.
 *
 * While a snapshot is being saved, the state *holds* the old versions of the data that changes. If it holds too much,
 * the save stops pausing for the log. If that does not suffice, the replica slows its writers down: a leader delays
 * requests, and a follower delays its applies. All functions run on the event loop thread. */
#ifndef CAKE_GROUP_LOG_SNAPSHOT_POLICY_H
#define CAKE_GROUP_LOG_SNAPSHOT_POLICY_H

#include "group/group.h"

typedef struct cake__snapshot_policy {
    bool is_known; /* The state reports its sizes. */
    uint64_t live_bytes;
    uint64_t held_bytes;
    uint64_t saved_bytes; /* The state had this many live bytes at the index of the replica's snapshot. */
    uint64_t applied;     /* The replica has applied no further entry since applied_ns. */
    uint64_t applied_ns;
    uint64_t resume_ns;   /* Writers wait until about this time. */
    uint64_t purge_index; /* A purge waits for a snapshot that covers this entry. */
} cake__snapshot_policy_t;

/* Takes the sizes from the latest summary of an idle machine, and charges the writers for newly held bytes. */
void cake__snapshot_policy_update(cake__group_replica_t *replica);
/* Returns the expected size of a new snapshot. For a state without sizes, it returns the size of the previous one. */
uint64_t cake__snapshot_policy_next_snapshot(const cake__group_replica_t *replica);
/* Returns whether writers have to wait. If so, the group will be touched when they may continue. */
bool cake__snapshot_policy_delays_writers(cake__group_replica_t *replica);
/* Returns whether the replica has applied nothing for some seconds. If not, the group will be touched at that time. */
bool cake__snapshot_policy_is_quiet(cake__group_replica_t *replica);

/* Takes a snapshot of each group with an executor, and erases the rows and files that it replaces. The call blocks, and
 * gives up after a minute, or when a disk fails. Returns 0 even then, or CAKE_ECLOSED. */
int cake__groups_purge(cake_groups_t *groups);

#endif
