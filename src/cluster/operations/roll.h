/* roll.h declares the roll call, by which an operation learns the members of the groups on all live nodes. */
#ifndef CAKE_CLUSTER_OPERATIONS_ROLL_H
#define CAKE_CLUSTER_OPERATIONS_ROLL_H

#include "cluster/operations/operation.h"

typedef struct cake__roll {
    cake__operation_t *operation;
    cake_groups_report_fn fn;
    uint64_t started_ns; /* This is 0 before the first roll call. */
    uint16_t silent;     /* This node has not reported its replicas, unless it is 0. */
    int err;             /* The local node is silent because of this error, unless it is 0. */
    bool is_for_recovery;
    struct cake__fanout *fanout; /* This is NULL unless the roll call is running. */
    cake__list_t calls;          /* These calls of cake__roll_send are running. */
} cake__roll_t;

/* The reply belongs to the roll. */
typedef void (*cake__roll_reply_fn)(cake__roll_t *roll, uint16_t node_id, cake_reply_t *reply, void *arg);

/* Passes each replica whose name starts with the prefix to fn, whose argument is the operation. The roll call is
 * complete at the operation's next step. */
void cake__roll_call(cake__roll_t *roll, cake__operation_t *operation, const char *prefix, cake_groups_report_fn fn);
/* Makes a roll call of all groups with CAKE__INSPECTION_RECOVERY, which needs no open registers. It also calls the
 * nodes without groups, whose response proves that they have not just died. */
void cake__roll_call_for_recovery(cake__roll_t *roll, cake__operation_t *operation, cake_groups_report_fn fn);
/* Starts a call after a roll call. Returns 0 if fn will run before the operation's next step. */
int cake__roll_send(cake__roll_t *roll, uint16_t node_id, const char *path, uint64_t timeout_ms,
                    const cake__buf_t *request, cake__roll_reply_fn fn, void *arg);
/* Cancels the latest roll call, and the calls that have followed it. */
void cake__roll_cancel(cake__roll_t *roll);
/* Returns whether there has been a roll call since the latest change of the live members. */
bool cake__roll_is_current(const cake__roll_t *roll);
/* Returns whether the previous roll call is old enough for another one. */
bool cake__roll_is_due(const cake__roll_t *roll, const cake__operation_t *operation);
/* Returns the live node that hosts groups and follows the given node in the circle of IDs, or 0 if there is none. */
uint16_t cake__roll_next_host(const cake_node_t *node, uint16_t after);
/* Returns whether the member is up, has this kind of state machine, and is not leaving. The registers must be open. */
bool cake__roll_can_host(const cake__operation_t *operation, const cake_member_t *member, const char *kind);

#endif
