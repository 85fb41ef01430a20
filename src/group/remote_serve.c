/* remote_serve.c handles the methods of remote.h on a node that hosts groups. */
#include "group/remote.h"

typedef struct {
    const char *prefix; /* This is NULL if the caller wants only the metrics. */
    cake__buf_t scratch;
    cake__buf_t reply;
} report_writer_t;

static void write_replica(const cake_group_state_t *state, void *arg)
{
    report_writer_t *writer = arg;
    if (strncmp(state->name, writer->prefix, strlen(writer->prefix)) == 0)
        cake__groups_report_encode(&(cake_groups_report_t){.replica = state}, &writer->scratch, &writer->reply);
}

static int write_reports(cake_groups_t *groups, report_writer_t *writer)
{
    cake_groups_stats_t stats = CAKE_GROUPS_STATS_INIT;
    int err = cake_groups_stats(groups, &stats);
    if (err != 0)
        return err;
    const cake_groups_report_t report = {.stats = &stats, .is_draining = groups->is_draining};
    const cake__inventory_progress_t progress = cake__inventory_progress(groups);
    cake__groups_metrics_encode(&report, &progress, &writer->scratch, &writer->reply);
    if (writer->prefix != NULL) {
        err = cake_groups_list(groups, write_replica, writer);
        cake__groups_list_lost(groups, write_replica, writer);
    }
    return err != 0 ? err : writer->reply.err;
}

void cake__groups_serve_inspect(cake_rpc_call_t *call, void *arg)
{
    cake_groups_t *groups = arg;
    report_writer_t writer = {.scratch.alloc = groups->alloc, .reply.alloc = groups->alloc};
    const bool is_valid = cake__groups_inspection_decode(cake_rpc_body(call), &writer.prefix);
    groups->inventory->is_census_wanted |= cake__groups_inspection_has_dispute(cake_rpc_body(call));
    const int err = is_valid ? write_reports(groups, &writer) : CAKE_EPARSE;
    (void)(err != 0 ? cake_rpc_fail(call, err, NULL) : cake_rpc_reply(call, writer.reply.data, writer.reply.len));
    cake__buf_free(&writer.scratch);
    cake__buf_free(&writer.reply);
}

static int run_on_group(cake_groups_t *groups, const cake_groups_operation_t *operation)
{
    cake_group_t *group;
    int err = cake_group_open(groups, operation->group, NULL, NULL, &group);
    if (err != 0)
        return err;
    if (operation->action == CAKE_GROUPS_TRANSFER)
        err = cake_group_transfer(group, operation->node_id);
    else if (operation->action == CAKE_GROUPS_RESCUE)
        err = cake_group_rescue(group);
    else if (operation->action == CAKE_GROUPS_KEEP)
        err = cake__group_keep(group, operation->group_id);
    else if ((err = cake__group_delete_lost(group)) == CAKE_EUNAVAILABLE)
        err = cake_group_delete(group);
    cake_group_close(group);
    return err;
}

static int run_operation(cake_groups_t *groups, const cake_groups_operation_t *operation)
{
    if (!cake__groups_acts_on_node(operation->action))
        return run_on_group(groups, operation);
    if (operation->action == CAKE_GROUPS_BACKUP)
        return cake_groups_backup(groups, operation->dir);
    return cake_groups_drain(groups, operation->action == CAKE_GROUPS_DRAIN);
}

/* The result travels in the body, so that the caller can tell a failed action from a failed call. The groups outlive
 * this handler, because they close only after their service has answered all calls. */
void cake__groups_serve_operate(cake_rpc_call_t *call, void *arg)
{
    cake_groups_operation_t operation;
    uint8_t result[4];
    const bool is_valid = cake__groups_operation_decode(cake_rpc_body(call), &operation);
    cake__store_le(result, (uint32_t)(is_valid ? run_operation(arg, &operation) : CAKE_EPARSE), sizeof result);
    (void)cake_rpc_reply(call, result, sizeof result);
}
