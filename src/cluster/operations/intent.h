/* intent.h declares how an operation reads and writes the cluster record. The registers must be open. */
#ifndef CAKE_CLUSTER_OPERATIONS_INTENT_H
#define CAKE_CLUSTER_OPERATIONS_INTENT_H

#include "cluster/operations/operation.h"
#include "register/voters.h"

typedef struct cake__intent {
    cake__operation_t *operation;
    uint64_t called_ns;
    int err;         /* This is the result of the latest call. */
    bool is_writing; /* The latest call is a write. */
    bool has_written;
} cake__intent_t;

/* Returns whether this node has read or written the record within the last second. Otherwise, a read starts. */
bool cake__intent_read(cake__intent_t *intent, cake__operation_t *operation);
/* Starts a compare-and-set, which sets has_written if it succeeds. Returns CAKE__OPERATION_WAITS. */
int cake__intent_write(cake__intent_t *intent, const cake__record_t *next);

#endif
