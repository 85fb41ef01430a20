/* groups.h connects Raft groups to Python. cffi reads this file too, so it has no directives.
 *
 * A worker thread of the C library never enters Python. It queues each callback of a state machine at the node's host,
 * and waits until a Python thread has run the callback. A closing node can therefore abandon a callback that hangs. */

typedef struct machine_host machine_host_t;

typedef enum { MACHINE_CREATE, MACHINE_DESTROY, MACHINE_APPLY, MACHINE_QUERY, MACHINE_SAVE, MACHINE_LOAD } machine_op_t;

/* These are the outcomes of a callback. The library retries after MACHINE_NO_MEMORY and MACHINE_IO_ERROR. */
typedef enum { MACHINE_OK, MACHINE_NO_MEMORY, MACHINE_IO_ERROR, MACHINE_FAILED } machine_outcome_t;

/* This struct describes one callback. It stays valid until Python passes it back to machine_host_next. */
typedef struct {
    machine_op_t op;
    unsigned kind;    /* This is the position of the kind in the order of the calls to machine_host_add. */
    uint64_t replica; /* This number identifies the state among those of the host. */
    uint64_t index, time_ms, version; /* These members are those of cake_entry_t. */
    cake_slice_t input;               /* This is the name of the group, a command, a query or a snapshot. */
    bool needs_thread; /* This member is true if no other Python thread is waiting for the next callback. */
} machine_call_t;

/* Returns a host for kind_count kinds, or NULL. gate is the node's gate, and must outlive the host. */
machine_host_t *machine_host_new(gate_t *gate, unsigned kind_count);
void machine_host_free(machine_host_t *host);

/* Returns the definition of the next kind. name must stay valid until the groups are open. */
const cake_machine_t *machine_host_add(machine_host_t *host, const char *name, uint64_t version,
                                       uint64_t oldest_version);

/* Completes the call `done`, which may be NULL, and waits for the next call. Returns NULL once the host is closed. */
machine_call_t *machine_host_next(machine_host_t *host, machine_call_t *done, machine_outcome_t outcome,
                                  const char *output, size_t len);

/* Releases the Python threads. The node must have stopped. */
void machine_host_close(machine_host_t *host);

/* This cake_group_fn posts a letter whose document holds the result. */
void on_group_result(int err, cake_slice_t result, void *letter);

/* Runs CAKE_GROUPS_SNAPSHOT behind the gate, until it has finished, the gate is shut or *is_canceled is set. After an
 * error, message has an explanation of up to 256 bytes, or is unchanged. */
int group_snapshot(gate_t *gate, cake_node_t *node, const char *name, const bool *is_canceled, char *message);

/* on_replica_state copies the cake_group_state_t of the group `name` into this struct. */
typedef struct {
    const char *name;
    bool is_found;
    uint16_t leader;
    uint64_t term, commit_index, applied_index, snapshot_index, version;
    size_t member_count;
    cake_group_member_t members[8];
    char why[256];
} replica_report_t;

void on_replica_state(const cake_group_state_t *state, void *report);
