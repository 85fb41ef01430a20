/* groups.h connects Raft groups to Python. cffi reads this file too, so it has no directives. */

enum { MACHINE_CREATE, MACHINE_DESTROY, MACHINE_APPLY, MACHINE_QUERY, MACHINE_SAVE, MACHINE_LOAD };

/* Returns the definition of a kind, or NULL. Release it with callback_kind_free once the node has stopped. The input of
 * a callback is the name of the group, a command, a query or a snapshot. name must stay valid until the groups are open. */
cake_machine_t *machine_kind_new(callback_host_t *host, unsigned number, const char *name, uint64_t version,
                                 uint64_t oldest_version);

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
