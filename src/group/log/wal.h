/* wal.h: the write-ahead log that all groups of a node share. wal.c writes it, and recovery.c reads it at startup.
 *
 * Each write is one numbered row of a storage backend, and therefore one fsync:
 *
 *      row       format, node ID, hash of the cluster ID, storage ID, place, first required row, has_deletions,
 *                (node ID, position) of each peer, 0, records, checksum
 *      record    kind, group ID, origin, and then
 *        MEMBER    descriptor, member ID, the member's storage ID, term, vote, index of the snapshot
 *        ENTRIES   previous index, previous term, count, entries
 *        DELETION  nothing
 *
 * The member record of a split group's replica is followed by a *split mark*, which is an ENTRIES record with the
 * origin 0 and no entries. Version 0.3.0 skips the mark, because no replica has that origin.
 *
 * The origin identifies a replica, and is 0 in the member record of a node that has none. A group *pins* the rows from
 * its latest member record, or from the first entry after its snapshot if that entry is older. Earlier rows are erased.
 *
 * The rows cannot prove that none is missing at the end. The batch that writes a row therefore also stores the row's
 * number, with a checksum, in the meta CAKE__WAL. Version 0.3.0 stores "1" there, and ignores the value.
 *
 * The storage ID is a random number that stands for the promise to remember all votes and entries. A node that cannot
 * keep this promise takes a new storage ID, and its existing replicas stop voting. */
#ifndef CAKE_GROUP_LOG_WAL_H
#define CAKE_GROUP_LOG_WAL_H

#include "group/log/disk_reserve.h"

#define CAKE__WAL "group-wal" /* This names the keyspace of the rows and the meta with the last row's number. */

typedef enum cake__wal_record_kind { CAKE__WAL_MEMBER, CAKE__WAL_ENTRIES, CAKE__WAL_DELETION } cake__wal_record_kind_t;

typedef struct cake__wal_row {
    uint64_t number;
    uint64_t bytes;
} cake__wal_row_t;

#define CAKE__OWNERS_ROW "owners"   /* This name is both the keyspace and the key of the row. */
#define CAKE__LAG_ROW    "time-lag" /* The same holds for this name. */

typedef enum cake__wal_state {
    CAKE__WAL_IDLE,
    CAKE__WAL_WRITING,
    CAKE__WAL_FAILED, /* The next tick writes the same row again. */
} cake__wal_state_t;

typedef struct cake__wal {
    cake_storage_t *storage;
    cake_lane_t *lane;
    cake_lane_t *refetch_lane;     /* This lane is opened when it is first needed (log_cache.h). */
    cake__wal_position_t position; /* position.row is the last durable row. */
    uint64_t start_row;            /* This was the last row when the node started. */
    uint64_t identity_row;         /* The storage ID vouches for the rows from this one on. */
    cake__wal_row_t *rows;         /* The rows on disk are those from first_row up to row_count. */
    size_t first_row;
    size_t row_count;
    size_t row_capacity;
    uint64_t pinned_row;      /* No group needs a row before this one. */
    uint64_t unchecked_bytes; /* This much has been written since pinned_row was computed. */
    cake__list_t waiting;     /* These groups have something to write. */
    cake__buf_t deletions;    /* The next row starts with these records, before it can erase rows of their groups. */
    bool has_deletions;       /* This node has discarded the member record of at least one deleted group. */

    bool has_shards_meta; /* The current write, or else the latest one, leaves CAKE_SHARDS_META in the backend. */

    /* The backend has this value in the row CAKE__OWNERS_ROW, which a layer above interprets. The buffer has room for
     * the checksum. The row exists only together with CAKE_SHARDS_META. */
    cake__buf_t owners;
    bool are_owners_due; /* The next write stores that row, or erases it if the buffer is empty. */

    cake__time_lag_t lag; /* The storage backend keeps this record in the row CAKE__LAG_ROW. */
    bool is_lag_due;      /* The next write to the log stores `lag`, or erases its row if lag.end_ms is 0. */

    bool is_release_due; /* A tick has to compute pinned_row again, even if little is written. */
    bool is_refetching;  /* A lane is reading rows (log_cache.h). */
    uint64_t purged_row; /* The groups have to release the rows up to this one, however short the log is. */

    cake__group_room_t room;

    /* The remaining members describe the current write. */
    cake__wal_state_t state;
    cake__list_t writing;
    cake_work_t work;
    cake_timer_t written; /* This timer ends a write that has needed no lane. */
    cake__buf_t row;
    size_t erase_count;
    bool is_new_identity; /* The row is the first one of its storage ID. */
    bool changes_metas;   /* The row is such a first one, or the write adds or removes CAKE_SHARDS_META. */
    bool writes_owners;
    bool writes_lag;
    cake__time_lag_t written_lag;
    uint64_t started_ns;
    uint64_t stall_ns; /* The write counts as stalled at this time. */
    int result;        /* The lane owns this member while it writes. */
    int failure;       /* This is the error of the previous attempt, or 0. */
} cake__wal_t;

/* A node must not use a storage ID that a crash could still undo. */
static inline bool cake__wal_has_identity(const cake__wal_t *wal)
{
    return wal->position.row >= wal->identity_row;
}

static inline uint64_t cake__wal_cluster_hash(const cake_groups_t *groups)
{
    return cake__group_checksum(cake__slice_str(groups->node->cluster_id), 0);
}

/* wal.c */
/* Includes the group in the next write, if it has anything to write. */
void cake__wal_offer(cake_group_t *group);
/* Records the deletion of a group in the next write. Returns false if there is no memory. */
bool cake__wal_note_deletion(cake_groups_t *groups, uint64_t group_id);
/* Replaces wal->owners, and stores it soon. Returns false if the caller has to try again later. */
bool cake__wal_store_owners(cake_groups_t *groups, cake_slice_t owners);
void cake__wal_flush(cake_groups_t *groups);
void cake__wal_retry(cake_groups_t *groups);
/* Erases the rows that no group needs now, instead of after the log has grown further. */
void cake__wal_release_rows(cake_groups_t *groups);
/* Makes all groups release the rows up to this one. Returns whether those rows have been erased. */
bool cake__wal_purge(cake_groups_t *groups, uint64_t row);
bool cake__wal_is_stalled(const cake_groups_t *groups);
/* Takes a new storage ID. cause is for the log, and is NULL for a new disk. */
void cake__wal_renew_identity(cake_groups_t *groups, const char *cause);
/* Makes room for one more element of wal->rows. */
bool cake__wal_reserve_row(cake_groups_t *groups);

/* recovery.c */
/* Rebuilds all replicas from the two storage backends. This function blocks. */
int cake__groups_recover(cake_groups_t *groups);
/* Calls fn for each entry in an unsealed row that belongs to a current replica. */
typedef void (*cake__wal_entry_fn)(cake__group_replica_t *replica, uint64_t index, const cake__raft_entry_t *entry,
                                   void *arg);
void cake__wal_visit_entries(cake_groups_t *groups, uint64_t row, cake_slice_t value, cake__wal_entry_fn fn, void *arg);

#endif
