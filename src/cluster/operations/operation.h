/* operation.h declares how an action of cake_cluster_operate runs on the event loop.
 *
 * An action is a step function, which is called repeatedly. Each step looks at the state of the cluster, starts the
 * next missing change, and reports what it waits for. The cluster itself holds all state that a repetition of the
 * operation needs, so the node may crash between any two steps. */
#ifndef CAKE_CLUSTER_OPERATIONS_OPERATION_H
#define CAKE_CLUSTER_OPERATIONS_OPERATION_H

#include "cluster/cluster.h"
#include "store/sharding/marks.h"

#define CAKE__OPERATIONS_MAX     64u
#define CAKE__OPERATION_LINE_MAX 1024u /* A line of a message has fewer bytes. */
/* A step returns this value if the operation is unfinished. Errors are negative. */
#define CAKE__OPERATION_WAITS 1

typedef struct cake__operation cake__operation_t;

typedef struct cake__cluster_action {
    size_t state_size; /* The operation's state has this size, and is initially zero. */
    /* Returns the result of the operation, or CAKE__OPERATION_WAITS. No step runs while a call is pending. */
    int (*step)(cake__operation_t *operation);
    /* This optional function ends the pending calls early. It runs once, if the operation ends while it has any. */
    void (*cancel)(cake__operation_t *operation);
    /* This optional function frees the memory that the state points to. No call is pending. */
    void (*release)(cake__operation_t *operation);
} cake__cluster_action_t;

extern const cake__cluster_action_t cake__cluster_wait, cake__cluster_forget, cake__cluster_replicas,
    cake__cluster_recover, cake__cluster_create_keyspace, cake__cluster_alter_keyspace, cake__cluster_delete_keyspace,
    cake__cluster_pause, cake__cluster_resume;

struct cake__operation {
    cake_node_t *node;
    cake_cluster_operation_t request;
    cake__cluster_parts_t parts; /* The parts are valid only during a step. */
    uint64_t started_ns, deadline_ns;
    /* The same processes have been the live members since this time. A survey that began earlier is outdated, because
     * it may have missed a node. */
    uint64_t members_ns;
    void *state;
    /* The confirmation of this operation covers these shards of keyspaces (shard_removal.c). */
    cake__shard_marks_t accepted_shards;
    cake__planned_keyspace_t
        counts;             /* These are the counts of the request. Invalid quotas leave them without replicas. */
    uint64_t reports_ns;    /* The latest wait for the reports of the stores began at this time, unless it is 0. */
    bool has_store_reports; /* All live stores have responded since that wait began. */
    uint16_t silent_store;  /* The report of this live node was missing in the latest survey. It may be 0. */
    cake__buf_t losses;     /* These are the hashes of the losses that the operation has reported (loss_list.h). */
    bool is_silent;         /* cake__operation_say discards its lines. */

    /* The remaining members belong to operation.c. */
    struct cake__operations *all;
    const cake__cluster_action_t *action;
    cake_timer_t tick;
    uint64_t versions_ns;  /* The wait for an unknown version ends at this time. It is 0 while all are known. */
    uint64_t members_hash; /* This hash covers the ID and the generation of each live member. */
    size_t pending;
    int result; /* The result is CAKE__OPERATION_WAITS until the operation ends. */
    cake_cluster_outcome_t outcome;
    size_t last_line_at; /* In a full message, each further line replaces the one at this offset. It is 0 before. */
    char progress[CAKE_CLUSTER_MESSAGE_MAX / 2];
    char group[CAKE_GROUP_NAME_MAX + 1];
    char keyspace[CAKE_KEYSPACE_NAME_MAX + 1];
    cake_cluster_outcome_fn fn;
    void *arg;
};

/* Works like cake_cluster_operate_async. If action is not NULL, it replaces request->action. */
int cake__operation_start(cake_node_t *node, const cake__cluster_action_t *action,
                          const cake_cluster_operation_t *request, cake_cluster_outcome_fn fn, void *arg);

/* These two functions enclose each asynchronous call, which must have a timeout. The operation lives until its last
 * call has ended. Its next step runs at the next tick. */
void cake__operation_begin_call(cake__operation_t *operation);
void cake__operation_end_call(cake__operation_t *operation);

/* Reports what the operation waits for, unless the sentence is unchanged. Returns CAKE__OPERATION_WAITS. */
__attribute__((format(printf, 2, 3))) int cake__operation_wait(cake__operation_t *operation, const char *format, ...);
/* Appends a line to the message of the outcome. Returns result, which the step returns if it is the last one.
 * sentence.h adds lists that may need several lines. */
__attribute__((format(printf, 3, 4))) int cake__operation_say(cake__operation_t *operation, int result,
                                                              const char *format, ...);
/* Marks the outcome as needing confirm, after the step has said what would be lost. Returns CAKE_ECONFLICT. */
int cake__operation_ask_to_confirm(cake__operation_t *operation);

#endif
