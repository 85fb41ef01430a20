/* export.h declares how a backup or SYNC fetches a fresh snapshot from a group's leader, by the RPC method "export".
 *
 *   request   group ID, term, least index, file ID, chunk number, step, holder
 *   reply     the error code, and after a success the descriptor, the snapshot, the file ID and the bytes of the chunk
 *
 * A first request has the file ID 0. The least index lies after the end of the leader's log, so a snapshot that covers
 * it has every command that was acknowledged before the backup began. The leader replies with CAKE_EBUSY until it has
 * such a snapshot. Further requests name that snapshot's file. The leader keeps no state for the caller.
 *
 * While databases are sharded, their groups refuse such a request, because snapshots of different moments would lose or
 * duplicate keys. A backup uses three *steps* instead. Each step makes the leader *hold* its snapshot for some seconds,
 * which means that it takes no other one, and that the steps of other nodes get CAKE_EBUSY. The first two steps reply
 * with the error code, the term and an index. */
#ifndef CAKE_GROUP_REMOTE_EXPORT_H
#define CAKE_GROUP_REMOTE_EXPORT_H

#include "group/group.h"

#define CAKE__EXPORT_PATH    "/" CAKE__GROUPS "/export"
#define CAKE__EXPORT_CALL_MS 30000u
#define CAKE__EXPORT_WAIT_MS 600000u         /* A leader has this long to take a snapshot. */
#define CAKE__EXPORT_SHARDED CAKE_EDUPLICATE /* A leader refuses a plain request with this error. */

typedef enum cake__export_step {
    CAKE__EXPORT_PLAIN,
    CAKE__EXPORT_HOLD, /* The leader replies with CAKE_EBUSY while it is saving an earlier snapshot. */
    /* The leader replies with CAKE_EBUSY and the least index, which it chooses if the request has none. Once a snapshot
     * that covers the least index has begun, the leader replies with the index of that snapshot. */
    CAKE__EXPORT_FREEZE,
    CAKE__EXPORT_FETCH, /* The snapshot must have exactly the least index. Its last chunk ends the hold. */
} cake__export_step_t;

typedef struct cake__export_request {
    uint64_t group_id;
    uint64_t term;
    uint64_t min_index;
    uint64_t file_id;
    uint32_t chunk;
    cake__export_step_t step;
    uint16_t holder; /* The backup runs on this node. */
} cake__export_request_t;

void cake__export_request_encode(const cake__export_request_t *request, cake__buf_t *out);
/* Sets the descriptor, the snapshot and the file ID in *manifest. Returns 0, the leader's error or CAKE_EPARSE. */
int cake__export_reply_decode(cake_slice_t body, cake__manifest_t *manifest, cake_slice_t *chunk);
/* Stores the term and the index from the reply to HOLD or FREEZE. Returns 0, the leader's error or CAKE_EPARSE. */
int cake__export_position_decode(cake_slice_t body, cake__export_request_t *request);
/* Sends a request from the event loop thread, as cake_channel_call_async does. */
int cake__export_call(cake_node_t *node, uint16_t leader, const cake__export_request_t *request,
                      void (*fn)(cake_reply_t *reply, void *arg), void *arg, cake_call_t **call);
/* Advances from the start of a snapshot to the state of its machine. Returns false, and leaves *bytes unchanged, if the
 * bytes end before that state. */
bool cake__export_skip_sessions(cake_slice_t *bytes);

/* This struct describes the copy of one snapshot. The caller sets the members up to the request, and holds the node. */
typedef struct cake__export_fetch {
    cake_node_t *node;
    uint16_t leader;
    const cake_groups_operation_t *cancellation;
    cake__snapshot_disk_t *disk;
    cake__export_request_t request;
    cake__snapshot_file_t file; /* The disk has this much of the snapshot. */
    bool is_complete;
} cake__export_fetch_t;

/* Sends the request once, and stores the reply in the request or in the disk. The call blocks. Returns 0, CAKE_EBUSY,
 * CAKE_ECONFLICT if another snapshot has replaced the file, or an error of cake__group_export. */
int cake__export_advance(cake__export_fetch_t *fetch);
/* Erases the chunks that have been copied. The call blocks. */
int cake__export_undo(cake__export_fetch_t *fetch);

/* Copies a snapshot from the leader into the disk, as a replica of this node. The caller sets the first three members
 * of the request, and holds the node. The call blocks. Returns 0, CAKE_ECANCELED, CAKE_ENOTENOUGHNODES if the leader
 * has changed, CAKE_EUNAVAILABLE if it runs version 0.3.0, CAKE__EXPORT_SHARDED, or an error of the call or of either
 * disk. */
int cake__group_export(cake_node_t *node, uint16_t leader, cake__export_request_t request,
                       const cake_groups_operation_t *cancellation, cake__snapshot_disk_t *disk);

#endif
