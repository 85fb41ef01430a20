/* backup_catch_up.c brings a node up to date before its snapshot, as backup_catch_up.h describes. */
#include "server/admin/backup_catch_up.h"

#include "common/clock.h"

#include <stdio.h>
#include <string.h>

#include <datacake/backup.h>
#include <datacake/shards.h>

#define LOG_WAIT_MS  5000u
#define LOG_PAUSE_NS 20000000

/* All unsharded keyspaces catch up together, and no keyspace with this reserved name is sharded. */
#define ANY_UNSHARDED_KEYSPACE "datacake.backup"

/* This struct holds what the leader of the consistent databases knows about the local replica. */
typedef struct leader_view {
    uint16_t local_id;
    /* This is the leader's term, or 0 if no leader has responded. */
    uint64_t term;
    /* The leader's log ends at this index. */
    uint64_t last_index;
    bool is_member;
    /* The local replica has the leader's log on disk up to this index. */
    uint64_t durable_index;
} leader_view_t;

static void add_warning(char warnings[CAKE__BACKUP_WARNING_MAX], const char *warning)
{
    const size_t len = strlen(warnings);
    snprintf(warnings + len, CAKE__BACKUP_WARNING_MAX - len, "%s\n", warning);
}

static bool read_quorum(const http_options_t *server, const staging_t *staging)
{
    char why[CAKE_STORE_MESSAGE_MAX];
    const int err =
        cake_store_quorum_scan_begin(server->store, ANY_UNSHARDED_KEYSPACE, staging->is_canceled, staging->arg, why);
    if (err == 0)
        cake_store_quorum_scan_end(server->store);
    return err == 0;
}

/* The sync leaves out the nodes that are down or do not serve, so its success does not prove a quorum. */
static void catch_up_documents(const http_options_t *server, const staging_t *staging,
                               char warnings[CAKE__BACKUP_WARNING_MAX])
{
    cake_readiness_t readiness = CAKE_READINESS_INIT;
    if (cake_store_sync_cancelable(server->store, staging->is_canceled, staging->arg) != 0)
        add_warning(warnings, "recent documents may be missing, because the node could not catch up with the other "
                              "nodes; check datacake status, or back up another node");
    else if (cake_store_readiness(server->store, &readiness) != 0 || readiness.err != 0)
        add_warning(warnings, "recent documents may be missing, because the node was not ready; check datacake "
                              "status, or back up another node");
    else if (!read_quorum(server, staging))
        add_warning(warnings, "recent documents may be missing, because the node could not catch up with a majority "
                              "of the replicas; check datacake status, or back up another node");
}

static void note_leader(const cake_groups_report_t *report, void *arg)
{
    leader_view_t *view = arg;
    const cake_group_state_t *state = report->replica;
    if (state == NULL || strcmp(state->name, CAKE_REDIS_GROUP) != 0 || state->leader != report->node_id ||
        state->term < view->term)
        return;
    *view = (leader_view_t){.local_id = view->local_id, .term = state->term, .last_index = state->last_index};
    for (size_t i = 0; i < state->member_count; i++) {
        if (state->members[i].node_id == view->local_id) {
            view->is_member = true;
            view->durable_index = state->last_index - state->members[i].lag;
        }
    }
}

/* A leader's log contains every acknowledged write, so the end of that log is the target. Only the leader can report
 * whether the target is reached. The local last_index also counts entries that are not on disk yet. A
 * fetch that has found no leader has already waited for one. Neither leader of a split group has all writes. */
static void catch_up_consistent_dbs(const http_options_t *server, const staging_t *staging, int fetch_err,
                                    char warnings[CAKE__BACKUP_WARNING_MAX])
{
    const bool has_no_leader = fetch_err == CAKE_ENOTENOUGHNODES || fetch_err == CAKE_ECONFLICT;
    const uint64_t deadline_ms = monotonic_ms() + (has_no_leader ? 0 : LOG_WAIT_MS);
    uint64_t target = UINT64_MAX;
    while (monotonic_ms() < deadline_ms && !staging->is_canceled(staging->arg)) {
        leader_view_t view = {.local_id = cake_node_id(server->node)};
        if (cake_groups_inspect(server->node, CAKE_REDIS_GROUP, note_leader, &view) != 0)
            break;
        if (view.term != 0 && !view.is_member) {
            add_warning(warnings, "the consistent Redis databases are missing, because the node has no replica of "
                                  "them; back up a member that datacake groups lists");
            return;
        }
        if (view.term != 0 && view.last_index < target)
            target = view.last_index;
        if (view.durable_index >= target || (view.term == 0 && server->groups == NULL))
            return;
        nanosleep(&(struct timespec){.tv_nsec = LOG_PAUSE_NS}, NULL);
    }
    add_warning(warnings, "recent writes to the consistent Redis databases may be missing, because the node could not "
                          "catch up with a leader; check datacake groups, or back up another node");
}

/* The function runs after a failed fetch. A majority may have acknowledged a change without this voter. */
static void check_registers(const http_options_t *server, char warnings[CAKE__BACKUP_WARNING_MAX])
{
    cake_registers_state_t state = CAKE_REGISTERS_STATE_INIT;
    bool is_acceptor = false;
    const bool is_known = server->registers != NULL && cake_registers_state(server->registers, &state) == 0;
    if (is_known && state.set == 0)
        return; /* The cluster has no acceptors yet, and thus no registers. */
    for (size_t i = 0; i < state.count; i++) {
        const cake_acceptor_t *acceptor = &state.acceptors[i];
        is_acceptor |= acceptor->node_id == cake_node_id(server->node) && !acceptor->is_lost && !acceptor->is_joining;
    }
    if (!is_acceptor)
        add_warning(warnings,
                    "registers and locks are missing or outdated, because the node is not a voter and could not "
                    "fetch them; check datacake doctor, or back up a voter");
    else if (state.err != 0 || state.count > 1)
        add_warning(warnings, "recent changes to registers may be missing, because the registers were unavailable; "
                              "check datacake doctor");
}

int backup_catch_up(const http_options_t *server, staging_t *staging, char warnings[CAKE__BACKUP_WARNING_MAX])
{
    warnings[0] = 0;
    (void)staging_fetch_part(staging, server->node, CAKE_BACKUP_REGISTERS, strcmp(server->storage_name, "lmdb") == 0);
    if (!staging_has_part(staging, "registers"))
        check_registers(server, warnings);
    const int err = staging_fetch_part(staging, server->node, CAKE_BACKUP_GROUPS, false);
    if (!staging_has_part(staging, CAKE__DATADIR_SNAPSHOTS))
        catch_up_consistent_dbs(server, staging, err, warnings);
    catch_up_documents(server, staging, warnings);
    return staging->is_canceled(staging->arg) ? CAKE_ECLOSED : 0;
}
