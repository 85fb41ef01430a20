/* datacake/cluster.h declares the operations that change a cluster as a whole. Each operation covers the store, the
 * registers and the groups that are open on the nodes, and runs through any member.
 *
 * An operation can be repeated after a timeout or a crash. The repetition continues the work, or finds it done. */
#ifndef DATACAKE_CLUSTER_H
#define DATACAKE_CLUSTER_H

#include <datacake/health.h>

#ifdef __cplusplus
extern "C" {
#endif

/* These are the actions of cake_cluster_operate. */
typedef enum cake_cluster_action {
    /* This action waits until the calling node gives the signal. */
    CAKE_CLUSTER_WAIT = 1,
    /* This action removes node_id from the cluster, and moves its votes to other nodes. The node must be stopped unless
     * drain is set. With confirm, the quorums shrink if no node can take over the votes. Otherwise, such a drain is
     * refused, and a stopped node keeps its votes until another node joins. The store of a drained node rejects writes,
     * and cannot be opened again (CAKE_ENOTJOINED). The shards of sharded keyspaces move too. The action requires
     * confirm if no node can take the shards of a running node, or if a stopped node has a shard's last copy or
     * majority. */
    CAKE_CLUSTER_FORGET,
    /* This action changes the number of voters to count. If group is set, it changes only that group. */
    CAKE_CLUSTER_REPLICAS,
    /* This action continues the cluster on its live nodes after a majority has been lost. It can lose acknowledged
     * writes, and therefore requires confirm. If a group is split, keep_id selects the side that survives. */
    CAKE_CLUSTER_RECOVER,
    /* This action creates the sharded keyspace `keyspace`, in which each of the `shards` shards has `count` replicas,
     * or the replicas of `data_centers`. The name must not have documents yet. All nodes must be up, and must have
     * opened the registers with their store. The action succeeds if the keyspace exists with the same numbers, or with
     * any numbers if if_missing is set. */
    CAKE_CLUSTER_CREATE_KEYSPACE,
    /* This action stops the moves that only improve the placement of shards and groups. The replicas of lost and
     * draining nodes still move. The action fails with CAKE_EVERSION while a node would ignore the pause. */
    CAKE_CLUSTER_PAUSE_MOVES,
    /* This action ends that pause. */
    CAKE_CLUSTER_RESUME_MOVES,
    /* This action gives each shard of the sharded keyspace `keyspace` either `count` replicas or the replicas of
     * `data_centers`. It ends when the plan has the new numbers, and the shards move afterward. The action requires
     * confirm while shards of the keyspace are moving. */
    CAKE_CLUSTER_ALTER_KEYSPACE,
    /* This action deletes the sharded keyspace `keyspace` with all its data. If a node is down, the action ends when
     * the other nodes know of the deletion, and the name stays reserved until that node has returned or is removed. */
    CAKE_CLUSTER_DELETE_KEYSPACE
} cake_cluster_action_t;

/* This struct says how many replicas of each shard are in one data center. */
typedef struct cake_data_center_replicas {
    /* This is the name of the data center, as in cake_node_config_t. */
    const char *name;
    /* This is the number of replicas, from 1 to 7. */
    uint32_t replicas;
} cake_data_center_replicas_t;

/* This struct describes an operation. Initialize it with CAKE_CLUSTER_OPERATION_INIT. An action ignores the members
 * that it does not mention, except for the timeout and the callbacks. */
typedef struct cake_cluster_operation {
    /* CAKE_CLUSTER_OPERATION_INIT sets this member to the size of the struct. */
    size_t size;
    /* This member selects the action. It is required. */
    cake_cluster_action_t action;
    /* This is the signal to wait for. Default: CAKE_SIGNAL_READY. */
    cake_signal_t signal;
    /* This is the ID of a node. */
    uint16_t node_id;
    /* If this member is true, the node may be running, and delivers its queued writes before it leaves. */
    bool drain;
    /* This member permits a step that can lose data or fault tolerance. */
    bool confirm;
    /* This is a number of voters or replicas. A new keyspace has 1 to 7 replicas. Default for a keyspace: 3. */
    uint32_t count;
    /* This is the name of a group, or NULL. */
    const char *group;
    /* This is the ID of a group, as in cake_group_state_t, or 0. */
    uint64_t keep_id;
    /* The operation fails with CAKE_ETIMEDOUT after this time. Default: 5 minutes. */
    uint64_t timeout_ms;
    /* If this callback is set, the event loop thread calls it with a sentence whenever the operation waits for
     * something new. The sentence is valid until the callback returns. The callback must not block. */
    void (*on_progress)(const char *message, void *arg);
    /* If this callback is set, the event loop thread calls it regularly. The result true ends the operation with
     * CAKE_ECANCELED, but does not undo its steps. The callback must not block. */
    bool (*is_canceled)(void *arg);
    /* This pointer is passed to on_progress, is_canceled and on_line. */
    void *arg;
    /* This is the name of a keyspace, with at most 119 bytes. */
    const char *keyspace;
    /* This is a number of shards, from 1 to 1,024. Default: 64. */
    uint32_t shards;
    /* If this callback is set, the event loop thread calls it with each line of the outcome's message, including the
     * lines for which that message has no room. Use it to show all losses before a confirmation. The line has no line
     * break, and is valid until the callback returns. The callback must not block. */
    void (*on_line)(const char *line, void *arg);
    /* This array lists up to 5 data centers with up to 9 replicas in total. It replaces count, which must be 0. The
     * keyspace has no replicas in other data centers. */
    const cake_data_center_replicas_t *data_centers;
    /* This is the number of data centers. Default: 0, with which the replicas spread over all data centers. */
    size_t data_center_count;
    /* A recovery and the removal of a stopped node first list their losses, with a token of 8 hexadecimal digits.
     * confirm accepts only the losses of the listing with this token, and otherwise needs confirm again. Default: the
     * latest listing of the last hour, or any losses if there is no such listing. */
    uint32_t token;
    /* Set this member in a creation that every node repeats at every start. An existing keyspace then keeps its
     * numbers, and other nodes may be down. For a new keyspace, the action waits until the required nodes are up. */
    bool if_missing;
} cake_cluster_operation_t;

/* This macro initializes a cake_cluster_operation_t. */
#define CAKE_CLUSTER_OPERATION_INIT CAKE_SIZED(cake_cluster_operation_t)

/* This is the size of the message of an outcome, including the final zero byte. */
#define CAKE_CLUSTER_MESSAGE_MAX 2048u

/* This struct receives the outcome of an operation. Initialize it with CAKE_CLUSTER_OUTCOME_INIT. */
typedef struct cake_cluster_outcome {
    /* CAKE_CLUSTER_OUTCOME_INIT sets this member to the size of the struct. */
    size_t size;
    /* This member is true if the operation has changed nothing, and would proceed with confirm. */
    bool needs_confirm;
    /* This text says what the operation has done, or why it has failed and what to do. It may have several lines.
     * A text that is too long keeps its first lines and its last line, and says that it omits the other lines. */
    char message[CAKE_CLUSTER_MESSAGE_MAX];
} cake_cluster_outcome_t;

/* This macro initializes a cake_cluster_outcome_t. */
#define CAKE_CLUSTER_OUTCOME_INIT CAKE_SIZED(cake_cluster_outcome_t)

/* Runs an operation to its end. outcome may be NULL.
 *
 * The call blocks. Returns 0 or one of these errors:
 *
 * - CAKE_ECONFLICT: The state of the cluster forbids the operation, or the operation needs confirm.
 * - CAKE_ENOTFOUND: The node, the group or the sharded keyspace does not exist.
 * - CAKE_ENOTENOUGHNODES: Too few nodes are up.
 * - CAKE_EVERSION: A member runs a version that does not support the operation.
 * - CAKE_ETIMEDOUT or CAKE_ECANCELED: The operation is unfinished. Repeat it to continue.
 * - CAKE_EBUSY: The node is already running 64 operations.
 * - CAKE_EINVAL, CAKE_ENOMEM, CAKE_ECLOSED or CAKE_EDEADLK. */
CAKE_API int cake_cluster_operate(cake_node_t *node, const cake_cluster_operation_t *operation,
                                  cake_cluster_outcome_t *outcome);

/* A function of this type receives the result of an operation on the event loop thread. *outcome is valid only until
 * the function returns. */
typedef void (*cake_cluster_outcome_fn)(int err, const cake_cluster_outcome_t *outcome, void *arg);

/* Starts an operation from any thread, and copies *operation. If the call returns 0, fn later receives the result that
 * cake_cluster_operate would return. Otherwise, fn is not called. */
CAKE_API int cake_cluster_operate_async(cake_node_t *node, const cake_cluster_operation_t *operation,
                                        cake_cluster_outcome_fn fn, void *arg);

#ifdef __cplusplus
}
#endif
#endif
