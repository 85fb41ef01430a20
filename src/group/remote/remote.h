/* remote.h declares the RPC methods through which any node inspects and operates the groups of other nodes.
 *
 *   method    request                                        reply
 *   inspect   a prefix of names, and whether to list them    a record of metrics, and one record for each replica
 *   operate   an action, a node ID, a name and a directory   the error code of the action
 *   count     a replica count, 1 to set it, and a name       the error code of the leader (placement.h)
 *   owners    nothing                                        the record of the shards (wal.h), which may be empty
 *   export    see export.h
 *   salvage   see salvage.h
 *
 *   remote_wire.c   the formats                 remote.c           calls to other nodes, and inspections
 *   remote_serve.c  the node that is called     remote_operate.c   choosing the node for an action (survey.h)
 *
 * Texts and records start with a varint length, and texts include their final zero byte. Readers ignore additional
 * bytes at the end of a request or record, so later versions can append fields. Version 0.4.0 has appended the
 * IDs of groups, the progress of the inventory, and a byte with the cause of an inspection. */
#ifndef CAKE_GROUP_REMOTE_REMOTE_H
#define CAKE_GROUP_REMOTE_REMOTE_H

#include "group/inventory/inventory.h"
#include "node/fanout.h"

#define CAKE__GROUPS_INSPECT_PATH       "/" CAKE__GROUPS "/inspect"
#define CAKE__GROUPS_OPERATE_PATH       "/" CAKE__GROUPS "/operate"
#define CAKE__GROUPS_COUNT_PATH         "/" CAKE__GROUPS "/count"
#define CAKE__GROUPS_OWNERS_PATH        "/" CAKE__GROUPS "/owners"
#define CAKE__GROUPS_INSPECT_TIMEOUT_MS 2000u
#define CAKE__GROUPS_ACTION_TIMEOUT_MS  12000u /* This exceeds the default timeout of a group, whose error says more. */
/* This limit leaves room for the names of a backup's files in a path of 1,024 bytes. */
#define CAKE__GROUPS_DIR_MAX 900u

/* The other actions apply to a group. */
static inline bool cake__groups_acts_on_node(cake_groups_action_t action)
{
    return action == CAKE_GROUPS_DRAIN || action == CAKE_GROUPS_UNDRAIN || action == CAKE_GROUPS_BACKUP;
}

/* The actions that copy files have no timeout. */
static inline uint64_t cake__groups_action_timeout_ms(cake_groups_action_t action)
{
    return action == CAKE_GROUPS_BACKUP || action == CAKE_GROUPS_KEEP ? CAKE_NO_TIMEOUT
                                                                      : CAKE__GROUPS_ACTION_TIMEOUT_MS;
}

/* A caller may append one of these values to an inspection. Every cause except the first makes the node run a
 * census. */
typedef enum cake__inspection_cause {
    CAKE__INSPECTION_PLAIN,
    CAKE__INSPECTION_DISPUTE, /* The caller's census has found a disputed name. */
    /* The node also reports each group that it knows without having a replica, and checks whether that group is lost.
     * Such a report has is_lost, but its error is CAKE_EUNAVAILABLE until the loss is certain. */
    CAKE__INSPECTION_RECOVERY,
} cake__inspection_cause_t;

/* remote_wire.c */
/* If prefix is NULL, the request asks only for the metrics. */
void cake__groups_inspection_encode(const char *prefix, cake__buf_t *out);
bool cake__groups_inspection_decode(cake_slice_t bytes, const char **prefix);
cake__inspection_cause_t cake__groups_inspection_cause(cake_slice_t bytes);
/* Appends the record of the metrics, with the progress of the node's inventory. */
void cake__groups_metrics_encode(const cake_groups_report_t *report, const cake__inventory_progress_t *progress,
                                 cake__buf_t *scratch, cake__buf_t *out);
/* Reads a reply that cake__groups_reports_decode has accepted. The progress of a node of version 0.3.0 is all zeros. */
cake__inventory_progress_t cake__groups_progress_decode(cake_slice_t bytes);
/* Appends the record of a replica or of the metrics. scratch is an empty buffer, and is left empty. */
void cake__groups_report_encode(const cake_groups_report_t *report, cake__buf_t *scratch, cake__buf_t *out);
/* Reports the replicas and then the metrics. Returns 0, or CAKE_EPARSE without having reported the metrics. */
int cake__groups_reports_decode(uint16_t node_id, cake_slice_t bytes, cake_groups_report_fn fn, void *arg);
/* Returns NULL if the operation is valid, and otherwise a message that says what is wrong. */
const char *cake__groups_operation_check(const cake_groups_operation_t *operation);
void cake__groups_operation_encode(const cake_groups_operation_t *operation, cake__buf_t *out);
/* Restricts an encoded deletion to a group that has lost all its replicas. A node that does not consider the group lost
 * then replies CAKE_EUNAVAILABLE, or erases its replica and replies CAKE_EBUSY if that replica's snapshot is damaged.
 * Version 0.4.0 ignores the restriction. */
void cake__groups_deletion_restrict(cake__buf_t *encoded);
/* Accepts only valid operations. The strings of *operation point into bytes. */
bool cake__groups_operation_decode(cake_slice_t bytes, cake_groups_operation_t *operation, bool *is_restricted);
/* Reads the reply to an operation. Returns 0 or CAKE_EPARSE. */
int cake__groups_result_decode(cake_slice_t bytes, int *result);

/* operator.c */
/* Reports and doubts the groups that this node knows without having a replica, unless they are known to be lost. */
void cake__groups_list_suspects(const cake_groups_t *groups, cake_group_state_fn fn, void *arg);

/* remote_snapshot.c */
/* Makes the local replica of the group take a snapshot soon. Returns 0 or CAKE_ENOTFOUND. */
int cake__group_start_snapshot(void *group);
/* Runs CAKE_GROUPS_SNAPSHOT on all members, and blocks until they have finished. */
int cake__groups_snapshot_replicas(cake_node_t *node, const cake_groups_operation_t *operation,
                                   cake_groups_outcome_t *outcome);

/* export.c */
void cake__groups_serve_export(cake_rpc_call_t *call, void *arg);

/* remote_serve.c */
/* Appends this node's reply to an inspection. Returns 0, CAKE_EUNAVAILABLE if groups is NULL, or another error. */
int cake__groups_answer_inspection(cake_groups_t *groups, cake_slice_t request, cake__buf_t *reply);
void cake__groups_serve_inspect(cake_rpc_call_t *call, void *arg);
void cake__groups_serve_owners(cake_rpc_call_t *call, void *arg);
/* Asks the group's leader to set its replica count, or to check the count. fn runs unless the function fails. */
int cake__groups_request_count(cake_groups_t *groups, const char *name, uint8_t count, bool is_change, cake_group_fn fn,
                               void *arg);
void cake__groups_serve_count(cake_rpc_call_t *call, void *arg);
/* This handler blocks, so it runs on a worker thread. */
void cake__groups_serve_operate(cake_rpc_call_t *call, void *arg);

/* remote.c: The functions block, and their caller holds the node (cake__node_hold). */
/* If prefix is NULL, the nodes report only their metrics. */
int cake__groups_inspect_members(cake_node_t *node, const char *prefix, cake_groups_report_fn fn, void *arg);
/* Calls a method of the target's groups. operation->is_canceled can end the call. The caller always frees *reply. */
int cake__groups_call(cake_node_t *node, uint16_t target, const char *path, const cake__buf_t *request,
                      uint64_t timeout_ms, const cake_groups_operation_t *operation, cake_reply_t **reply);
/* Waits briefly before the next attempt. Returns 0, CAKE_ETIMEDOUT after the deadline, CAKE_ECANCELED or
 * CAKE_ECLOSED. */
int cake__groups_pause(cake_node_t *node, const cake_groups_operation_t *operation, uint64_t deadline_ns);
int cake__groups_pause_ms(cake_node_t *node, const cake_groups_operation_t *operation, uint64_t deadline_ns,
                          uint64_t delay_ms);
/* Runs the operation on the target. Returns 0 if the target has replied, and then stores its result in *result. */
int cake__groups_call_operate(cake_node_t *node, uint16_t target, const cake_groups_operation_t *operation,
                              int *result);

#endif
