/* for_server.h declares the operations that only the server offers. */
#ifndef CAKE_CLUSTER_OPERATIONS_FOR_SERVER_H
#define CAKE_CLUSTER_OPERATIONS_FOR_SERVER_H

#include <datacake/cluster.h>

/* Compares the registers of all voters, and rewrites those that differ. The outcome is an error if a voter was left
 * out. The function works like cake_cluster_operate_async, but ignores operation->action. */
CAKE_API int cake__cluster_verify_registers(cake_node_t *node, const cake_cluster_operation_t *operation,
                                            cake_cluster_outcome_fn fn, void *arg);

/* Returns 1 if this node knows of a pause, 0 if it does not, or an error. The function blocks, unless it runs on the
 * event loop thread. */
CAKE_API int cake__cluster_is_paused(cake_node_t *node);

/* Reports each sharded keyspace in which moves have started or ended since the previous call. The function blocks, and
 * the callback runs on the event loop thread. Returns 0 or CAKE_ECLOSED. */
typedef void (*cake__moves_fn)(void *arg, const char *keyspace, unsigned started, unsigned ended, unsigned running);
CAKE_API int cake__cluster_take_moves(cake_node_t *node, cake__moves_fn fn, void *arg);

#endif
