/* datacake/group.h: replicated state machines (Multi-Raft).
 *
 * A group keeps a state machine of your program, such as a queue or a ledger, on several nodes. Every replica applies
 * the same commands in the same order. A cluster can run thousands of groups. docs/concepts/groups.md explains when to
 * use a group, and examples/bank.c is a complete program.
 *
 *   const cake_machine_t *machines[] = {&ledger_machine};
 *   cake_groups_options_t options = CAKE_GROUPS_OPTIONS_INIT;
 *   options.registers = registers;
 *   options.machines = machines;
 *   options.machine_count = 1;
 *   cake_segments_open("wal", NULL, &options.wal);
 *   cake_segments_open("snapshots", NULL, &options.snapshots);
 *   cake_groups_open(node, &options, &groups);
 *   cake_group_open(groups, "accounts", "ledger", NULL, &group);
 *   cake_group_submit(group, "deposit 5", 9, NULL);
 *
 * Any thread may call these functions. On the node's event loop thread, the blocking functions return CAKE_EDEADLK.
 * The functions that send a request to a group have these common errors, after which the request has had no effect:
 *
 * - CAKE_EINVAL: An argument is invalid.
 * - CAKE_ETOOBIG: The request is larger than CAKE_GROUP_DATA_MAX.
 * - CAKE_ENOMEM: The node is out of memory.
 * - CAKE_EBUSY: The requests that are in progress on this node occupy 256 MiB.
 * - CAKE_ECLOSED: The groups are closing.
 * - CAKE_ENOTFOUND: The group does not exist, and was opened without a kind.
 * - CAKE_ECONFLICT: The group exists with a different kind. A command or deletion also fails with this error if the
 *   group is split (cake_group_state_t.is_split).
 * - CAKE_ENOTENOUGHNODES: The group could not be created, or no leader responded, within the timeout. The log
 *   says why a creation has to wait, and whether all replicas of the group are lost.
 *
 * A command can also fail with CAKE_EUNCERTAIN: it was sent, but no result arrived within the timeout. The command may
 * have been applied, or may still be applied later, but at most once. */
#ifndef DATACAKE_GROUP_H
#define DATACAKE_GROUP_H

#include <datacake/registers.h>

#ifdef __cplusplus
extern "C" {
#endif

/* This handle holds all groups of one node. cake_groups_close or cake_node_stop frees it. */
typedef struct cake_groups cake_groups_t;

/* This handle gives a node access to one group. It stays valid until cake_group_close, or until the groups close. */
typedef struct cake_group cake_group_t;

/* This is the maximum length of the name of a group or of a kind, in bytes. */
#define CAKE_GROUP_NAME_MAX 127u

/* This is the maximum size of a command, a query or a result, in bytes (4 MiB). */
#define CAKE_GROUP_DATA_MAX (4u << 20)

/* This is the maximum number of replicas of a group. */
#define CAKE_GROUP_REPLICAS_MAX 7u

/* ---- State machines ---------------------------------------------------------------------------------------------- */

/* A state machine writes a result or a snapshot to this stream. */
typedef struct cake_output cake_output_t;

/* A state machine reads a snapshot from this stream. */
typedef struct cake_input cake_input_t;

/* Appends len bytes to a result or snapshot. Returns 0, CAKE_ENOMEM, CAKE_ETOOBIG if a result exceeds
 * CAKE_GROUP_DATA_MAX, CAKE_ECLOSED, or an error of the storage backend. The stream remembers the error, so the
 * callback may either return it or ignore it. */
CAKE_API int cake_output_write(cake_output_t *output, const void *data, size_t len);

/* Reads exactly len bytes of a snapshot. Returns 0, CAKE_EPARSE if fewer bytes are left, CAKE_ECORRUPT if the snapshot
 * is damaged, CAKE_ECLOSED, or an error of the storage backend. After an error, the buffer contains zeros. */
CAKE_API int cake_input_read(cake_input_t *input, void *data, size_t len);

/* Returns the number of bytes of the snapshot that have not been read, or 0 after an error. */
CAKE_API uint64_t cake_input_left(const cake_input_t *input);

/* This struct describes a committed command. All members are the same on every replica. */
typedef struct cake_entry {
    /* This is the position of the command in the group's history. Commands are numbered 1, 2, 3 and so on. */
    uint64_t index;
    /* This is the leader's wall clock time in Unix milliseconds. It never decreases from one command to the next. */
    uint64_t time_ms;
    /* These are the submitted bytes. They are not aligned, and are valid only during the callback. */
    cake_slice_t command;
    /* apply must treat the command as this version of the state machine does. The number is between oldest_version and
     * version of the cake_machine_t, and never decreases from one command to the next. */
    uint64_t version;
} cake_entry_t;

/* This struct defines a kind of state machine. Initialize it with CAKE_MACHINE_INIT.
 *
 * The callbacks of one replica run one at a time, but not always on the same thread. The only exception is a view from
 * freeze. The callbacks of different groups run concurrently. A callback must not make blocking calls to a group. */
typedef struct cake_machine {
    /* CAKE_MACHINE_INIT sets this member to the size of the struct. */
    size_t size;
    /* This name identifies the kind on all nodes. Only nodes that have the kind hold replicas of its groups. */
    const char *kind;
    /* This pointer is passed to create. */
    void *arg;
    /* Creates an empty state for a replica of the named group. After a restart, the library rebuilds the state from the
     * latest snapshot and the log, so the state itself does not have to be durable. */
    int (*create)(void *arg, const char *group, void **state);
    /* Frees a state. */
    void (*destroy)(void *state);
    /* Applies a command and writes its result. The new state and the result must depend only on the state and the
     * entry. Report an invalid command in the result, and return 0.
     *
     * An error from create, apply or load stops this replica until the node restarts. After CAKE_ENOMEM, CAKE_EIO,
     * CAKE_ENOSPC or CAKE_EBUSY, the library instead rebuilds the state a second later. */
    int (*apply)(void *state, const cake_entry_t *entry, cake_output_t *result);
    /* Writes the result of a query without changing the state. An error is returned to the caller of the query. */
    int (*query)(void *state, cake_slice_t query, cake_output_t *result);
    /* Writes a snapshot. view is the view from freeze, or the state if freeze is NULL. After an error, the library
     * keeps the log and tries again later. */
    int (*save)(void *view, cake_output_t *snapshot);
    /* Reads a snapshot into a state that create has just returned. */
    int (*load)(void *state, cake_input_t *snapshot);
    /* Creates an immutable view of the state, on the event loop thread and without blocking. save and release then run
     * concurrently with apply and query. Default: NULL, which pauses the replica's state machine during save. */
    int (*freeze)(void *state, void **view);
    /* Frees a view after save. This callback is required if freeze is set. */
    void (*release)(void *view);
    /* If this member is true, apply and query run on the event loop thread, which is faster. They must then never
     * block. Default: false, which runs them on worker threads. */
    bool is_nonblocking;
    /* Raise this number whenever apply or the format of snapshots changes. A group moves to the new version once all of
     * its members have it. load must also read the snapshots of earlier versions. A replica stops with CAKE_EVERSION
     * at a command of a version that it does not implement, and at a snapshot of a later version. Default: 1. */
    uint64_t version;
    /* apply also implements the versions from this one on, and follows cake_entry_t.version. A rolling upgrade requires
     * the previous version here (docs/operations/groups.md). Default: version. */
    uint64_t oldest_version;
} cake_machine_t;

/* This macro initializes a cake_machine_t. */
#define CAKE_MACHINE_INIT CAKE_SIZED(cake_machine_t)

/* ---- Opening and closing ----------------------------------------------------------------------------------------- */

/* These are the options of cake_groups_open. Initialize the struct with CAKE_GROUPS_OPTIONS_INIT. A member that is zero
 * selects its default. */
typedef struct cake_groups_options {
    /* CAKE_GROUPS_OPTIONS_INIT sets this member to the size of the struct. */
    size_t size;
    /* These are the node's registers, which ensure that each group is created once. Close the groups before the
     * registers. This member is required. */
    cake_registers_t *registers;
    /* This storage backend holds the write-ahead log of all groups. It is required and must have one lane. */
    cake_storage_t *wal;
    /* This second storage backend holds the snapshots. It is required and must have one lane. */
    cake_storage_t *snapshots;
    /* These are the kinds of state machines that the node can run. The structs and their names are copied. A node
     * without any kinds can still send requests. */
    const cake_machine_t *const *machines;
    /* This is the number of kinds, which is at most 64. */
    size_t machine_count;
    /* This is the timeout of each request, in milliseconds. Default: 10,000. */
    uint64_t timeout_ms;
    /* A replica whose node has been unreachable for this many milliseconds is replaced, if another node can take it.
     * Default: replace_after_ms of the registers. */
    uint64_t replace_after_ms;
    /* A replica takes a snapshot when its log has grown by this many bytes, and by at least the size of its previous
     * snapshot. For that second condition, each entry counts as at least 4 KiB on average.
     * Default: 64 MiB divided by the number of the node's replicas, but between 16 KiB and 16 MiB. */
    uint64_t snapshot_after_bytes;
    /* This number detects copies of the files, as in cake_registers_options_t. Default: 0. */
    uint64_t place;
    /* A replica of the consistent Redis databases that differs from the other replicas backs up its node to this
     * directory before it accepts their state. The string must outlive the groups. Default: NULL, with which a replica
     * on a disk only reports the difference. */
    const char *diverged_dir;
    /* The node runs on the machine with this name. A group avoids having two replicas on one machine.
     * Default: NULL, with which the node counts as a machine of its own. */
    const char *machine_name;
} cake_groups_options_t;

/* This macro initializes a cake_groups_options_t with the defaults. */
#define CAKE_GROUPS_OPTIONS_INIT CAKE_SIZED(cake_groups_options_t)

/* While Redis databases are sharded, the write-ahead log has a meta with this name. Its value says whether the log
 * belongs to one node, which has only some shards, or to a backup of all shards. */
#define CAKE_SHARDS_META      "shards"
#define CAKE_SHARDS_ON_NODE   "\1"
#define CAKE_SHARDS_IN_BACKUP "\2"

/* Starts the groups on a node, including all replicas that the storage backends contain. On success, the groups own
 * both storage backends and close them later. After an error, the caller still owns them.
 *
 * The call blocks. Returns 0 or one of these errors:
 *
 * - CAKE_EINVAL: An option is invalid, a kind lacks a required callback, or its oldest_version exceeds its version.
 * - CAKE_ECONFLICT: The stored data belongs to another node ID, to another cluster, or to another component.
 * - CAKE_EDUPLICATE: Groups are already open on this node.
 * - CAKE_EVERSION: A newer version of Datacake wrote the data.
 * - CAKE_EDEADLK, CAKE_ECLOSED, CAKE_ENOMEM, or an error of a storage backend. */
CAKE_API int cake_groups_open(cake_node_t *node, const cake_groups_options_t *options, cake_groups_t **groups);

/* Transfers the leadership of this node's groups to other nodes, waits for running callbacks, and frees everything.
 * Requests in progress fail with CAKE_ECLOSED or CAKE_EUNCERTAIN. groups may be NULL. cake_node_stop does the same.
 *
 * The call blocks. Returns 0, CAKE_EBUSY while a Redis port uses the groups, or CAKE_EDEADLK. */
CAKE_API int cake_groups_close(cake_groups_t *groups);

/* These options apply when a group is created. Initialize the struct with CAKE_GROUP_OPTIONS_INIT. */
typedef struct cake_group_options {
    /* CAKE_GROUP_OPTIONS_INIT sets this member to the size of the struct. */
    size_t size;
    /* The group keeps this many replicas, if the cluster has enough nodes. Default: 3. */
    uint32_t replicas;
    /* The group is created once this many suitable nodes are up, and grows later. Default: a majority of replicas. */
    uint32_t min_replicas;
} cake_group_options_t;

/* This macro initializes a cake_group_options_t with the defaults. */
#define CAKE_GROUP_OPTIONS_INIT CAKE_SIZED(cake_group_options_t)

/* Stores the handle of the named group in *group, without contacting other nodes. If the group does not exist, its
 * first request creates it with the given kind. Pass NULL as kind to use only an existing group. options may be NULL.
 *
 * Returns 0, CAKE_EINVAL, CAKE_ENOMEM, CAKE_ECLOSED, or CAKE_ECONFLICT if the group is known with another kind. */
CAKE_API int cake_group_open(cake_groups_t *groups, const char *name, const char *kind,
                             const cake_group_options_t *options, cake_group_t **group);

/* Releases a handle. Opening a name twice gives the same handle, which must then be closed twice. Requests in progress
 * continue, and the group itself is not affected. group may be NULL. cake_groups_close releases all handles. */
CAKE_API void cake_group_close(cake_group_t *group);

/* Deletes a group and erases its replicas. A node that is down erases its replica when it returns. The deletion needs
 * a majority of the replicas and the registers, but not a working state machine.
 *
 * Handles stay valid, and refer to the name: the next request creates an empty group if its handle has a kind.
 * Commands that are in flight during the deletion can fail with CAKE_EUNCERTAIN.
 *
 * The call blocks. Returns 0, a common error or CAKE_EUNCERTAIN. CAKE_ENOTFOUND means that the group does not exist. */
CAKE_API int cake_group_delete(cake_group_t *group);

/* ---- Commands and queries ---------------------------------------------------------------------------------------- */

/* Submits a command, and waits until a majority has stored it and the state machine has applied it. The library resends
 * the command after a failover, and the state machine applies it exactly once.
 *
 * If result is not NULL, *result receives a document whose value (cake_doc_value) is the result, or NULL after an
 * error. The caller frees the document with cake_doc_free.
 *
 * The call blocks. Returns 0, a common error or CAKE_EUNCERTAIN. The last error also occurs if the command was applied
 * but its result was too large or could not be allocated. */
CAKE_API int cake_group_submit(cake_group_t *group, const void *command, size_t len, cake_doc_t **result);

/* Runs a linearizable query, which sees every command that had completed on any node when the call began. A query
 * writes nothing to disk. result works as in cake_group_submit.
 *
 * The call blocks. Returns 0, a common error, or the error of the state machine's query callback. */
CAKE_API int cake_group_query(cake_group_t *group, const void *query, size_t len, cake_doc_t **result);

/* A function of this type receives the outcome of an asynchronous request. It runs on the event loop thread and must
 * not block. The bytes of result are not aligned, and are valid only until the function returns. */
typedef void (*cake_group_fn)(int err, cake_slice_t result, void *arg);

/* Starts cake_group_submit without blocking. The command is copied. The commands that one thread submits to a group are
 * applied in that order. If the function returns 0, fn is called exactly once, and never from inside this call. */
CAKE_API int cake_group_submit_async(cake_group_t *group, const void *command, size_t len, cake_group_fn fn, void *arg);

/* Starts cake_group_query without blocking, in the same way. A query may overtake commands that have not completed. */
CAKE_API int cake_group_query_async(cake_group_t *group, const void *query, size_t len, cake_group_fn fn, void *arg);

/* Starts cake_group_delete without blocking, in the same way. A deletion may overtake commands too. */
CAKE_API int cake_group_delete_async(cake_group_t *group, cake_group_fn fn, void *arg);

/* ---- Operating groups -------------------------------------------------------------------------------------------- */

/* This struct describes one member of a group. */
typedef struct cake_group_member {
    /* This is the ID of the member's node. A node that has lost its disk appears twice while it rejoins. */
    uint16_t node_id;
    /* This member is false for a learner, which is still catching up. */
    bool is_voter;
    /* This member is true if the replica's node can exchange messages with the member. */
    bool is_reachable;
    /* This is the number of log entries that the member lacks. Only the leader knows it; other nodes report 0. A
     * damaged replica reports for itself how many entries it knows of after its first gap. */
    uint64_t lag;
} cake_group_member_t;

/* This struct describes a replica. One log entry can contain many commands. */
typedef struct cake_group_state {
    /* This is the name of the group. */
    const char *name;
    /* This is the kind of the group's state machine. */
    const char *kind;
    /* This is the node ID of the leader, or 0 if the replica knows no leader. */
    uint16_t leader;
    /* This is the Raft term, which increases with every election. */
    uint64_t term;
    /* These are the indexes of the last log entry that is stored, committed, applied, and covered by a snapshot. */
    uint64_t last_index, commit_index, applied_index, snapshot_index;
    /* This is the term of the last stored log entry. */
    uint64_t last_term;
    /* This is the number of valid entries in members. */
    size_t member_count;
    /* This array lists the members. */
    cake_group_member_t members[CAKE_GROUP_REPLICAS_MAX + 1];
    /* This is 0 if the replica is healthy, or an error code. */
    int err;
    /* If err is not 0, this string explains the cause. Otherwise it is empty. */
    const char *why;
    /* This many groups with the same name have been deleted before this group was created. */
    uint64_t incarnation;
    /* This member is true if the group has fewer voters than its replicas option, although another node could vote. */
    bool lacks_voters;
    /* This member is true for up to 5 seconds after the replica's creation or the start of its deletion, unless the
     * replica has another error. The metrics leaderless and unhealthy do not count such a replica. */
    bool is_settling;
    /* The replica has learned of a newly elected leader this many times since its node started. cake_groups_inspect
     * reports 0. */
    uint64_t leader_changes;
    /* This random number identifies the group. It is 0 if the replica's node runs version 0.3.0. */
    uint64_t id;
    /* This is the size of the replica's snapshot and of its log after that snapshot, in bytes. */
    uint64_t stored_bytes;
    /* This member is true if the name belongs to two groups, which reject commands until an operator keeps one. */
    bool is_split;
    /* This member is true if the report describes no replica, but a known group whose replicas are all lost. Only
     * cake_groups_inspect reports such groups. */
    bool is_lost;
    /* This member is true if the replica knows no leader, and cannot reach enough voters to elect one. */
    bool lacks_majority;
    /* The replica has applied its latest command with this version of the state machine. It is 1 before the first
     * command, and 0 if the replica's node runs Datacake 0.3.0. */
    uint64_t version;
} cake_group_state_t;

/* A function of this type receives the state of a replica. It runs on the event loop thread and must not block. *state
 * is valid only until the function returns. */
typedef void (*cake_group_state_fn)(const cake_group_state_t *state, void *arg);

/* Calls fn for each replica on this node, and then returns 0, CAKE_EINVAL or CAKE_ECLOSED. */
CAKE_API int cake_groups_list(cake_groups_t *groups, cake_group_state_fn fn, void *arg);

/* This struct holds the metrics of one node. Initialize it with CAKE_GROUPS_STATS_INIT. */
typedef struct {
    /* CAKE_GROUPS_STATS_INIT sets this member to the size of the struct. */
    size_t size;
    /* These members count the node's replicas, and those of them that lead, know no leader, or report an error. */
    uint64_t replicas, leaders, leaderless, unhealthy;
    /* This is the current size of the write-ahead log in bytes. */
    uint64_t wal_bytes;
    /* These members count the successful and the failed writes to the write-ahead log. */
    uint64_t wal_writes, wal_failures;
    /* This member counts the messages that groups have sent, without the heartbeats between nodes. */
    uint64_t messages_sent;
    /* This member counts the elections that the node has won. */
    uint64_t elections_won;
    /* These members count the snapshots that the node has taken, and those that it has received from a leader. */
    uint64_t snapshots_taken, snapshots_received;
    /* This histogram has the duration of each successful write to the write-ahead log, including its fsync.
     * cake_groups_inspect reports an empty histogram. */
    cake_histogram_t wal_write_duration;
    /* This member counts how often a replica on the node has found that its state was wrong. */
    uint64_t divergences;
    /* This member counts the groups that the node knows to be lost: no member of the cluster has a replica. */
    uint64_t lost;
    /* If the node cannot create groups because its inventory is incomplete, this string names the node that the
     * inventory waits for. Otherwise, and in the reports of cake_groups_inspect, it is empty. */
    char inventory_delay[192];
} cake_groups_stats_t;

/* This macro initializes a cake_groups_stats_t. */
#define CAKE_GROUPS_STATS_INIT CAKE_SIZED(cake_groups_stats_t)

/* Fills in *out. Returns 0, CAKE_EINVAL or CAKE_ECLOSED. */
CAKE_API int cake_groups_stats(cake_groups_t *groups, cake_groups_stats_t *out);

/* Makes a node the preferred leader of a group, and waits until it leads. Leadership returns to that node after an
 * outage. The node ID 0 restores automatic balancing. After a timeout, the preference may still take effect.
 *
 * The call blocks. Returns 0, a common error, or CAKE_EUNAVAILABLE if the node is not a healthy voter of the group. */
CAKE_API int cake_group_transfer(cake_group_t *group, uint16_t node_id);

/* Starts or stops draining this node. A draining node gives up its leaderships, and its replicas move to other nodes
 * where possible. A restart ends the draining. Returns 0, CAKE_EINVAL or CAKE_ECLOSED. */
CAKE_API int cake_groups_drain(cake_groups_t *groups, bool is_draining);

/* Copies this node's data into the new directories dir/node-ID/wal, dir/node-ID/snapshots and dir/node-ID/registers,
 * while the groups keep running. The registers are omitted if their storage backend does not support backups. To
 * restore the node, open its storage backends on these copies. A restored replica does not vote: its group replaces it,
 * or you call cake_group_rescue. After an error, the backup is incomplete and must not be restored.
 *
 * A replica of the consistent Redis databases first takes a snapshot and erases its older log, so that the copy has no
 * deleted values. The call waits at most a minute for that.
 *
 * The call blocks. Returns 0, CAKE_EINVAL, CAKE_ECLOSED, CAKE_EDEADLK, CAKE_ECONFLICT if one of the copies exists,
 * CAKE_EUNAVAILABLE if the log or the snapshots do not support backups, CAKE_EVERSION while a database is sharded,
 * which requires cake_backup, or an error of a storage backend. */
CAKE_API int cake_groups_backup(cake_groups_t *groups, const char *dir);

/* Continues a group from this node's replica, after a majority of the replicas is permanently lost or was restored from
 * backups. Acknowledged commands that this replica lacks are lost, and all other replicas are overwritten. Call the
 * function on one node only, the one with the greatest last_term and, among those, the greatest last_index. The
 * rescue is durable once a command has succeeded.
 *
 * The function asks the registers whether the group has been deleted. If they are unavailable, the rescue continues and
 * logs a warning. A deleted group then counts as split when the registers return.
 *
 * The call blocks. Returns 0, CAKE_EINVAL, CAKE_ECLOSED, CAKE_ENOMEM, CAKE_EDEADLK, or one of these errors:
 *
 * - CAKE_ENOTFOUND: This node has no replica of the group, or the group has been deleted.
 * - CAKE_ECONFLICT: The group has a leader, or a majority of its voters is reachable.
 * - CAKE_ECORRUPT: The snapshot of this replica is damaged.
 * - CAKE_EBUSY: The node has just started, or is still writing or repairing the replica. Try again soon. */
CAKE_API int cake_group_rescue(cake_group_t *group);

/* ---- Operating groups from any node ------------------------------------------------------------------------------ */

/* A node that hosts groups publishes this name, which cake_node_published finds without contacting that node. */
#define CAKE_GROUPS_PUBLISHED "datacake.groups"

/* This struct holds one finding about a node. Exactly one of replica, stats and err is set. */
typedef struct cake_groups_report {
    /* This is the ID of the inspected node. */
    uint16_t node_id;
    /* This is one of the node's replicas, or NULL. */
    const cake_group_state_t *replica;
    /* These are the node's metrics, or NULL. */
    const cake_groups_stats_t *stats;
    /* This is 0, or the reason why the node could not be inspected, such as CAKE_ETIMEDOUT after 2 seconds. */
    int err;
    /* This member is true if stats is set and the node is draining. */
    bool is_draining;
} cake_groups_report_t;

/* A function of this type receives a report on the calling thread. *report is valid only until the function returns. */
typedef void (*cake_groups_report_fn)(const cake_groups_report_t *report, void *arg);

/* Inspects all live nodes that have opened their groups. The calling node does not need open groups. For each node, fn
 * receives the replicas whose names start with prefix, and then the metrics or an error. prefix may be NULL.
 *
 * The call blocks. Returns 0 even if nodes are silent, or CAKE_EINVAL, CAKE_ENOMEM, CAKE_ECLOSED or CAKE_EDEADLK. */
CAKE_API int cake_groups_inspect(cake_node_t *node, const char *prefix, cake_groups_report_fn fn, void *arg);

/* Works like cake_groups_inspect, but reports no replicas, so each node sends only a few bytes. */
CAKE_API int cake_groups_inspect_stats(cake_node_t *node, cake_groups_report_fn fn, void *arg);

/* These are the actions of cake_groups_operate. */
typedef enum cake_groups_action {
    /* This action makes node_id the preferred leader of group, as cake_group_transfer does. */
    CAKE_GROUPS_TRANSFER = 1,
    /* This action runs cake_groups_drain(true) on node_id. */
    CAKE_GROUPS_DRAIN,
    /* This action runs cake_groups_drain(false) on node_id. */
    CAKE_GROUPS_UNDRAIN,
    /* This action runs cake_groups_backup with dir on node_id. It has no timeout. */
    CAKE_GROUPS_BACKUP,
    /* This action runs cake_group_rescue on the newest undamaged replica of group, and waits until the rescue is
     * durable. It retries for 15 seconds while that replica is busy, or while a live node is silent. */
    CAKE_GROUPS_RESCUE,
    /* This action deletes group, as cake_group_delete does. It also frees the name of a lost group. */
    CAKE_GROUPS_DELETE,
    /* This action ends a split of group. It keeps the group with the ID group_id, and erases the other groups with that
     * name on all live nodes. A node that has a diverged_dir first backs up to diverged_dir/split-ID. */
    CAKE_GROUPS_KEEP,
    /* This action makes every replica of group take a snapshot, and waits up to 10 minutes for them. No replica then
     * applies the commands that completed before the call again. If a member is down (CAKE_ENOTENOUGHNODES), has failed
     * (CAKE_EUNAVAILABLE) or runs Datacake 0.3.0 (CAKE_EVERSION), the other members still take their snapshots. */
    CAKE_GROUPS_SNAPSHOT
} cake_groups_action_t;

/* This struct describes an operation. Initialize it with CAKE_GROUPS_OPERATION_INIT. An action ignores the members that
 * it does not mention. */
typedef struct cake_groups_operation {
    /* CAKE_GROUPS_OPERATION_INIT sets this member to the size of the struct. */
    size_t size;
    /* This member selects the action. It is required. */
    cake_groups_action_t action;
    /* This is the ID of a node. */
    uint16_t node_id;
    /* This is the name of a group. */
    const char *group;
    /* This is an absolute path on the machine of node_id, with at most 900 bytes. */
    const char *dir;
    /* If this callback is set, the event loop thread calls it regularly. The result true ends the wait for the outcome,
     * but does not stop an action that has started. The callback must not block. */
    bool (*is_canceled)(void *arg);
    /* This pointer is passed to is_canceled. */
    void *arg;
    /* This is the ID of a group, as in cake_group_state_t. */
    uint64_t group_id;
} cake_groups_operation_t;

/* This macro initializes a cake_groups_operation_t. */
#define CAKE_GROUPS_OPERATION_INIT CAKE_SIZED(cake_groups_operation_t)

/* This struct receives the outcome of an operation. Initialize it with CAKE_GROUPS_OUTCOME_INIT. */
typedef struct cake_groups_outcome {
    /* CAKE_GROUPS_OUTCOME_INIT sets this member to the size of the struct. */
    size_t size;
    /* This is the ID of the node that was asked to run the action, or 0. */
    uint16_t node_id;
    /* After a rescue, this is the index of the last log entry that the group has kept. After
     * CAKE_GROUPS_SNAPSHOT, every snapshot covers the log up to this index. */
    uint64_t last_index;
    /* After an error, this string says what failed and what to do. Otherwise it is empty. */
    char message[256];
} cake_groups_outcome_t;

/* This macro initializes a cake_groups_outcome_t. */
#define CAKE_GROUPS_OUTCOME_INIT CAKE_SIZED(cake_groups_outcome_t)

/* Runs an action on a suitable node, where the action occupies one RPC worker thread. The calling node does not need
 * open groups. outcome may be NULL.
 *
 * The call blocks. Returns 0, an error of the function that the action runs, or one of these errors:
 *
 * - CAKE_ENOTFOUND: No live node has a replica of the group, or node_id does not host groups.
 * - CAKE_ECONFLICT: The group is split, and the action is not CAKE_GROUPS_KEEP, or the other way around.
 * - CAKE_ENOTENOUGHNODES: The action was not started, because a live node did not report its replicas.
 * - CAKE_EUNCERTAIN: The action was not confirmed, but may still take effect.
 * - CAKE_EINVAL, CAKE_ENOMEM, CAKE_ECLOSED or CAKE_EDEADLK. */
CAKE_API int cake_groups_operate(cake_node_t *node, const cake_groups_operation_t *operation,
                                 cake_groups_outcome_t *outcome);

#ifdef __cplusplus
}
#endif
#endif
