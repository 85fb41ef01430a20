/* for_server.h declares the operations that only the server offers. */
#ifndef CAKE_CLUSTER_OPERATIONS_FOR_SERVER_H
#define CAKE_CLUSTER_OPERATIONS_FOR_SERVER_H

#include <datacake/cluster.h>

/* These functions work like cake_cluster_operate_async, but ignore operation->action. */

/* Stops the moves that only improve the placement of data. The replicas of lost and draining nodes still move. The
 * outcome is CAKE_EVERSION while a node would ignore the pause. */
int cake__cluster_pause_moves(cake_node_t *node, const cake_cluster_operation_t *operation, cake_cluster_outcome_fn fn,
                              void *arg);
int cake__cluster_resume_moves(cake_node_t *node, const cake_cluster_operation_t *operation, cake_cluster_outcome_fn fn,
                               void *arg);
/* Compares the registers of all voters, and rewrites those that differ. The outcome is an error if a voter was left
 * out. */
int cake__cluster_verify_registers(cake_node_t *node, const cake_cluster_operation_t *operation,
                                   cake_cluster_outcome_fn fn, void *arg);

/* Returns 1 if this node knows of a pause, 0 if it does not, or an error. The function blocks, unless it runs on the
 * event loop thread. */
int cake__cluster_is_paused(cake_node_t *node);

#endif
