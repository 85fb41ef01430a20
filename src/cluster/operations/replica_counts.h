/* replica_counts.h checks and describes the counts (store/sharding/plan.h) that an operation requests for a sharded
 * keyspace. The functions that return an int return 0, or the result of the operation's step. */
#ifndef CAKE_CLUSTER_OPERATIONS_REPLICA_COUNTS_H
#define CAKE_CLUSTER_OPERATIONS_REPLICA_COUNTS_H

#include "cluster/operations/operation.h"

typedef struct cake__counts_phrase {
    char text[32 + CAKE__QUOTAS_MAX * (CAKE__QUOTA_NAME_MAX + 8)];
} cake__counts_phrase_t;

/* Copies the counts out of a request. *counts has no replicas if the request has none, or has invalid data centers. */
void cake__counts_read(const cake_cluster_operation_t *request, cake__planned_keyspace_t *counts);

/* Checks the keyspace's name and the counts of the request, and that this node can change the plan. */
int cake__counts_check_request(cake__operation_t *operation);

/* Checks that the cluster, and each data center with a quota, has enough nodes that are not being removed. */
int cake__counts_check_nodes(cake__operation_t *operation, const cake__planned_keyspace_t *counts);

/* Checks that all nodes can read a plan with quotas, changes and deletions. */
int cake__counts_check_versions(cake__operation_t *operation);

/* Adds a line to the outcome if the stop of one node would make local_quorum requests fail. */
void cake__counts_warn(cake__operation_t *operation, const cake__planned_keyspace_t *counts);

/* Returns "3 replicas each", or "5 replicas each (3 in east, 2 in west)". */
cake__counts_phrase_t cake__phrase_counts(const cake__planned_keyspace_t *counts);

#endif
