/* remote_serve.c handles the methods of remote.h on a node that hosts groups. */
#include "group/placement/placement.h"
#include "group/remote/remote.h"
#include "group/replica.h"
#include "group/log/wal.h"

#include <inttypes.h>
#include <stdio.h>

typedef struct {
    const char *prefix; /* This is NULL if the caller wants only the metrics. */
    cake__inspection_cause_t cause;
    cake__buf_t scratch;
    cake__buf_t *reply;
} report_writer_t;

static void write_replica(const cake_group_state_t *state, void *arg)
{
    report_writer_t *writer = arg;
    if (strncmp(state->name, writer->prefix, strlen(writer->prefix)) == 0)
        cake__groups_report_encode(&(cake_groups_report_t){.replica = state}, &writer->scratch, writer->reply);
}

static int write_reports(cake_groups_t *groups, report_writer_t *writer)
{
    cake_groups_stats_t stats = CAKE_GROUPS_STATS_INIT;
    int err = cake_groups_stats(groups, &stats);
    if (err != 0)
        return err;
    const cake_groups_report_t report = {.stats = &stats, .is_draining = groups->is_draining};
    const cake__inventory_progress_t progress = cake__inventory_progress(groups);
    cake__groups_metrics_encode(&report, &progress, &writer->scratch, writer->reply);
    if (writer->prefix != NULL) {
        err = cake_groups_list(groups, write_replica, writer);
        cake__groups_list_lost(groups, write_replica, writer);
        if (writer->cause == CAKE__INSPECTION_RECOVERY)
            cake__groups_list_suspects(groups, write_replica, writer);
    }
    return err != 0 ? err : writer->reply->err;
}

int cake__groups_answer_inspection(cake_groups_t *groups, cake_slice_t request, cake__buf_t *reply)
{
    if (groups == NULL)
        return CAKE_EUNAVAILABLE;
    report_writer_t writer = {
        .cause = cake__groups_inspection_cause(request), .scratch.alloc = groups->alloc, .reply = reply};
    groups->inventory->is_census_wanted |= writer.cause != CAKE__INSPECTION_PLAIN;
    const int err =
        cake__groups_inspection_decode(request, &writer.prefix) ? write_reports(groups, &writer) : CAKE_EPARSE;
    cake__buf_free(&writer.scratch);
    return err;
}

void cake__groups_serve_inspect(cake_rpc_call_t *call, void *arg)
{
    cake_groups_t *groups = arg;
    cake__buf_t reply = {.alloc = groups->alloc};
    const int err = cake__groups_answer_inspection(groups, cake_rpc_body(call), &reply);
    (void)(err != 0 ? cake_rpc_fail(call, err, NULL) : cake_rpc_reply(call, reply.data, reply.len));
    cake__buf_free(&reply);
}

/* The groups serve the record, because the Redis port that has stored it opens later, or not at all. */
void cake__groups_serve_owners(cake_rpc_call_t *call, void *arg)
{
    const cake__buf_t *record = &((const cake_groups_t *)arg)->wal->owners;
    (void)cake_rpc_reply(call, record->data, record->len);
}

/* The result travels in the body, so that the caller can tell a failed action from a failed call. */
static void reply_with_result(cake_rpc_call_t *call, int err)
{
    uint8_t result[4];
    cake__store_le(result, (uint32_t)err, sizeof result);
    (void)cake_rpc_reply(call, result, sizeof result);
}

int cake__groups_request_count(cake_groups_t *groups, const char *name, uint8_t count, bool is_change, cake_group_fn fn,
                               void *arg)
{
    const uint8_t item[CAKE__COUNT_REQUEST_BYTES] = {count, is_change};
    cake_group_t *group;
    int err = cake_group_open(groups, name, NULL, NULL, &group);
    if (err != 0)
        return err;
    err = cake__group_start_call(group, CAKE__GROUP_TRANSFER, cake__slice(item, sizeof item), fn, arg);
    cake_group_close(group);
    return err;
}

static void on_count_result(int err, cake_slice_t result, void *call)
{
    reply_with_result(call, err);
}

void cake__groups_serve_count(cake_rpc_call_t *call, void *arg)
{
    const cake_slice_t body = cake_rpc_body(call);
    const uint8_t *bytes = body.data;
    int err = CAKE_EPARSE;
    if (body.len > 2 && memchr(bytes + 2, 0, body.len - 2) != NULL)
        err = cake__groups_request_count(arg, (const char *)bytes + 2, bytes[0], bytes[1] != 0, on_count_result, call);
    if (err != 0)
        (void)cake_rpc_fail(call, err, NULL);
}

typedef struct {
    cake_group_t *group;
    uint64_t keep_id;
    uint64_t other_id; /* This node has a replica of this other side. It is 0 if there is none. */
} split_sides_t;

static int find_other_side(void *arg)
{
    split_sides_t *sides = arg;
    for (const cake_group_t *group = sides->group; group != NULL; group = group->namesake) {
        if (group->replica != NULL && group->id != sides->keep_id)
            sides->other_id = group->id;
    }
    return 0;
}

/* Both sides reject writes, so a repeated attempt can keep the parts that an earlier attempt has copied. */
static int save_other_side(cake_group_t *group, uint64_t keep_id)
{
    cake_groups_t *groups = group->groups;
    split_sides_t sides = {.group = group, .keep_id = keep_id};
    char dir[CAKE__GROUPS_DIR_MAX];
    const int err = cake__groups_run(groups, find_other_side, &sides);
    if (err != 0 || sides.other_id == 0 || groups->options.diverged_dir == NULL)
        return err;
    const int len = snprintf(dir, sizeof dir, "%s/split-%016" PRIx64, groups->options.diverged_dir, sides.other_id);
    return len < 0 || (size_t)len >= sizeof dir ? CAKE_EINVAL : cake__groups_back_up(groups, dir, true);
}

static int keep_side(cake_group_t *group, uint64_t keep_id)
{
    const int err = save_other_side(group, keep_id);
    return err != 0 ? err : cake__group_keep(group, keep_id);
}

/* The group counts as lost once a census has found that all its replicas are gone. */
static int erase_damaged_replica(void *arg)
{
    cake_group_t *group = arg;
    if (group->replica == NULL || group->replica->storage != CAKE__STORAGE_DAMAGED || group->is_split)
        return CAKE_EUNAVAILABLE;
    cake__log(group->groups->node->log, CAKE_LOG_WARN,
              "erasing the damaged replica of group \"%s\", because an operator has accepted the loss of the group",
              group->name);
    cake__replica_retire(group->replica);
    return CAKE_EBUSY;
}

static int delete_group(cake_group_t *group, bool is_restricted)
{
    const int err = cake__group_delete_lost(group);
    if (err != CAKE_EUNAVAILABLE)
        return err;
    return is_restricted ? cake__groups_run(group->groups, erase_damaged_replica, group) : cake_group_delete(group);
}

static int run_on_group(cake_groups_t *groups, const cake_groups_operation_t *operation, bool is_restricted)
{
    cake_group_t *group;
    int err = cake_group_open(groups, operation->group, NULL, NULL, &group);
    if (err != 0)
        return err;
    if (operation->action == CAKE_GROUPS_TRANSFER)
        err = cake_group_transfer(group, operation->node_id);
    else if (operation->action == CAKE_GROUPS_RESCUE)
        err = cake_group_rescue(group);
    else if (operation->action == CAKE_GROUPS_SNAPSHOT)
        err = cake__groups_run(groups, cake__group_start_snapshot, group);
    else if (operation->action == CAKE_GROUPS_KEEP)
        err = keep_side(group, operation->group_id);
    else
        err = delete_group(group, is_restricted);
    cake_group_close(group);
    return err;
}

static int run_operation(cake_groups_t *groups, const cake_groups_operation_t *operation, bool is_restricted)
{
    if (!cake__groups_acts_on_node(operation->action))
        return run_on_group(groups, operation, is_restricted);
    if (operation->action == CAKE_GROUPS_BACKUP)
        return cake_groups_backup(groups, operation->dir);
    return cake_groups_drain(groups, operation->action == CAKE_GROUPS_DRAIN);
}

/* The groups outlive this handler, because they close only after their service has answered all calls. */
void cake__groups_serve_operate(cake_rpc_call_t *call, void *arg)
{
    cake_groups_operation_t operation;
    bool is_restricted;
    const bool is_valid = cake__groups_operation_decode(cake_rpc_body(call), &operation, &is_restricted);
    reply_with_result(call, is_valid ? run_operation(arg, &operation, is_restricted) : CAKE_EPARSE);
}
