/* salvage.h lets the damaged logs of a group repair each other before a rescue.
 *
 * A damaged row ends the log of a replica. The entries in later rows are *stranded*, and form one *run* for each gap:
 *
 *      node 1    1 2 3 4 . 6 7 8        The longest log is that of node 1. It gets entry 5 from node 2, and then
 *      node 2    1 . 3 4 5 6 . 8        continues with its own run.
 *
 * A replica with runs starts a repair whenever a member returns, and any replica does so before its rescue. The replica
 * asks all nodes for the entries that follow the index and term of its last entry. By the log matching property, some
 * leader has had the longer log. A replica never replaces an entry in this way.
 *
 * A node also serves the entries before its first gap, but only to fill a gap, or if its damaged snapshot excludes it
 * from a rescue.
 *
 *      request   group ID u64, index, term, the index at which the next run of the requester continues or 0
 *      reply     the term and the index of the latest entry that the node has, entries
 *
 * All functions run on the event loop thread, or during recovery. */
#ifndef CAKE_GROUP_LOG_SALVAGE_H
#define CAKE_GROUP_LOG_SALVAGE_H

#include "group/group.h"
#include "raft/log.h"

#define CAKE__SALVAGE_TIMEOUT_MS 3000u

typedef struct cake__log_salvage {
    cake__raft_log_t *runs; /* The runs are in the order of their rows. Their entries are evicted. */
    size_t run_count;
    size_t run_capacity;
    uint64_t resident;     /* The fetched entries from this index on are still in memory, unless it is 0. */
    uint64_t exhausted_ns; /* No node has had further entries in the round that began at this time. */
    uint64_t limit_bytes;  /* The runs are dropped when the write-ahead log exceeds this size. */
    uint16_t silent;       /* The node of this member has not replied in the latest round, unless it is 0. */
    bool is_due;
    bool is_fetching;
} cake__log_salvage_t;

/* Recovery passes each entry that does not continue the log. Returns 0 or CAKE_ENOMEM. */
int cake__salvage_keep(cake__group_replica_t *replica, uint64_t index, uint64_t previous_term,
                       cake__raft_entry_t entry);
/* Drops the runs that cannot extend a log. A replica that votes has lost nothing, and keeps no run. */
void cake__salvage_prune(cake__group_replica_t *replica);
/* Returns the oldest row of the stranded entries, or UINT64_MAX. */
uint64_t cake__salvage_first_row(const cake__group_replica_t *replica);
/* Returns whether the runs still pin their rows. Runs that have pinned too many later rows are dropped. */
bool cake__salvage_keeps_rows(cake__group_replica_t *replica);
/* Returns by how many entries the latest run is ahead of the log. */
uint64_t cake__salvage_stranded(const cake__group_replica_t *replica);
void cake__salvage_free(cake__group_replica_t *replica);

/* Makes the replica fetch entries until no node has further ones. Without memory, the call has no effect. */
void cake__salvage_start(cake__group_replica_t *replica);
void cake__salvage_advance(cake__group_replica_t *replica);
void cake__salvage_serve(cake_rpc_call_t *call, void *groups);

#endif
