/* remote.h declares the RPC methods through which any node inspects and operates the groups of other nodes.
 *
 *   method    request                                        reply
 *   inspect   a prefix of names, and whether to list them    a record of metrics, and one record for each replica
 *   operate   an action, a node ID, a name and a directory   the error code of the action
 *
 *   remote_wire.c   the formats                 remote.c           calls to other nodes, and inspections
 *   remote_serve.c  the node that is called     remote_operate.c   choosing the node for an action
 *
 * Texts and records start with a varint length, and texts include their final zero byte. Readers ignore additional
 * bytes at the end of a request or record, so later versions can append fields. Version 0.4.0 has appended the
 * IDs of groups, the progress of the inventory, and a byte by which a census reports a disputed name. */
#ifndef CAKE_GROUP_REMOTE_H
#define CAKE_GROUP_REMOTE_H

#include "group/inventory.h"

#define CAKE__GROUPS_INSPECT_PATH "/" CAKE__GROUPS "/inspect"
/* This limit leaves room for the names of a backup's files in a path of 1,024 bytes. */
#define CAKE__GROUPS_DIR_MAX 900u

/* The other actions apply to a group. */
static inline bool cake__groups_acts_on_node(cake_groups_action_t action)
{
    return action == CAKE_GROUPS_DRAIN || action == CAKE_GROUPS_UNDRAIN || action == CAKE_GROUPS_BACKUP;
}

/* remote_wire.c */
/* If prefix is NULL, the request asks only for the metrics. */
void cake__groups_inspection_encode(const char *prefix, cake__buf_t *out);
bool cake__groups_inspection_decode(cake_slice_t bytes, const char **prefix);
bool cake__groups_inspection_has_dispute(cake_slice_t bytes);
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
/* Accepts only valid operations. The strings of *operation point into bytes. */
bool cake__groups_operation_decode(cake_slice_t bytes, cake_groups_operation_t *operation);

/* remote_serve.c */
void cake__groups_serve_inspect(cake_rpc_call_t *call, void *arg);
/* This handler blocks, so it runs on a worker thread. */
void cake__groups_serve_operate(cake_rpc_call_t *call, void *arg);

/* remote.c: The functions block, and their caller holds the node (cake__node_hold). */
/* If prefix is NULL, the nodes report only their metrics. */
int cake__groups_inspect_members(cake_node_t *node, const char *prefix, cake_groups_report_fn fn, void *arg);
/* Runs the operation on the target. Returns 0 if the target has replied, and then stores its result in *result. */
int cake__groups_call_operate(cake_node_t *node, uint16_t target, const cake_groups_operation_t *operation,
                              uint64_t timeout_ms, int *result);

#endif
