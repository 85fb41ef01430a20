/* log_cache.h keeps only the recent log in memory, and reads older entries back from the write-ahead log.
 *
 * A replica *evicts* the data of a command that is on disk and that no reader needs soon. The entry keeps its term, its
 * length and its row. The readers are the state machine, the followers of a leader, the listeners of a feed, and the
 * copy that moves a log forward (wal.c). A reader that reaches an evicted entry waits until the entry is *refetched*.
 *
 * A node runs one refetch at a time, on a lane of its own, so that no commit waits for the reads. The groups share
 * their rows, so a refetch restores the entries of every replica that needs them. The rows that a snapshot covers get
 * erased, so a replica discards such entries instead of evicting them. All functions run on the event loop thread, or
 * during recovery. */
#ifndef CAKE_GROUP_LOG_LOG_CACHE_H
#define CAKE_GROUP_LOG_LOG_CACHE_H

#include "group/group.h"

typedef struct cake__residency {
    uint64_t trimmed;   /* No command up to this index has its data in memory. */
    uint64_t evicted;   /* No entry after this index is evicted. */
    uint64_t refetched; /* No entry after this index has been refetched. */
    uint64_t applied;   /* The replica had applied this index when it last evicted entries. */
    uint64_t last;      /* The log ended at this index when check_ns was set. */
    uint64_t check_ns;  /* The replica evicts entries at this time, unless it is 0. */
    uint64_t retry_ns;  /* A refetch has failed, so the next one does not start before this time. */
    uint64_t held;      /* A listener needs the entries from this index on, until held_ns. */
    uint64_t held_ns;
    bool has_grown; /* Entries have been refetched since the replica last evicted entries. */
} cake__residency_t;

/* Returns how many bytes of its latest entries a busy replica keeps in memory. */
uint64_t cake__log_cache_recent_bytes(const cake_groups_t *groups);
/* Returns the first evicted entry in the range (after, until], or 0. */
uint64_t cake__log_cache_find_evicted(const cake__group_replica_t *replica, uint64_t after, uint64_t until);
/* Returns whether all entries from this index on are in memory. If not, they are refetched and stay for a moment. */
bool cake__log_cache_hold(cake__group_replica_t *replica, uint64_t index);
/* Evicts the entries that no reader needs, and starts a refetch for a reader that waits. */
void cake__log_cache_advance(cake__group_replica_t *replica);

#endif
