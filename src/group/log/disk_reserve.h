/* disk_reserve.h keeps a reserve on the disk, so that a group can still delete data when the disk is full.
 *
 * A delete is a log entry, and frees space only through the next snapshot, which is written before the previous one is
 * erased. The reserve is therefore room for some log, and for two snapshots that include the present log. A node's
 * *room* is the amount of further log that leaves the reserve intact. Heartbeats carry that number, and a disk without
 * room is *full*. When the room gets small, the node takes snapshots early, which shortens the log. */
#ifndef CAKE_GROUP_LOG_DISK_RESERVE_H
#define CAKE_GROUP_LOG_DISK_RESERVE_H

#include "group/group.h"

#define CAKE__FULL_DISK_BYTES (CAKE__SPACE_PATH_BYTES + 128u)

typedef struct cake__group_room {
    cake_work_t work;
    bool is_measuring;
    bool is_unknown;        /* Neither storage backend knows its space. */
    int errs[2];            /* The lane owns this member and the next one while it measures. */
    cake__space_t disks[2]; /* These are the disks of the log and of the snapshots. */
    uint64_t measure_ns;    /* The next measurement starts at this time, or once the log has grown by credit_bytes. */
    uint64_t credit_bytes;
    uint64_t saving_since_ns; /* The node has asked for early snapshots at this time, unless it is 0. */
    uint64_t save_ns;         /* The node asks for no early snapshots before this time. */
} cake__group_room_t;

/* Measures the disks if that is due. The log has grown by written_bytes since the previous call. */
void cake__room_advance(cake_groups_t *groups, uint64_t written_bytes);
/* Updates the room of a peer or of the local node. path names the disk if bytes is 0. */
void cake__room_note(cake__group_peer_t *peer, uint64_t bytes, cake_slice_t path);

/* Returns whether this node's disk is full, although a majority of the voters has room. */
bool cake__replica_is_crowded(const cake__group_replica_t *replica);
/* Returns how many bytes of new data a leader may append. The function writes the error for larger data to `problem`,
 * unless the result exceeds the size of every entry. */
uint64_t cake__replica_room(const cake__group_replica_t *replica, char problem[CAKE__FULL_DISK_BYTES]);

#endif
