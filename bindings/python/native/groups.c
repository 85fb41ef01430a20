/* groups.c implements groups.h. generate.py compiles it after glue.c, in the same translation unit. */
#include <datacake/datacake.h>
#include <datacake/instance.h>

#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#ifndef HAVE_GLUE_H
#include "glue.h"
#endif
#ifndef HAVE_CALLBACKS_H
#include "callbacks.h"
#endif
#include "groups.h"

typedef struct {
    cake_machine_t machine;
    callback_host_t *host;
    unsigned number;
    uint64_t last_replica; /* This member is atomic. */
} machine_kind_t;

/* This struct is the state that the C library sees. The Python object is in a dictionary under `id`. */
typedef struct {
    machine_kind_t *kind;
    uint64_t id;
} machine_replica_t;

/* Lets Python run the callback, and writes its result to `output` unless that is NULL. */
static int machine_run(const machine_replica_t *replica, callback_t call, cake_output_t *output)
{
    callback_result_t result;
    call.kind = replica->kind->number;
    call.state = replica->id;
    int err = callback_run(replica->kind->host, &call, &result);
    if (err == 0 && output != NULL && result.len > 0)
        err = cake_output_write(output, result.data, result.len);
    free(result.data);
    return err;
}

static int machine_create(void *arg, const char *group, void **state)
{
    machine_kind_t *kind = arg;
    machine_replica_t *replica = malloc(sizeof *replica);
    if (replica == NULL)
        return CAKE_ENOMEM;
    *replica = (machine_replica_t){kind, __atomic_add_fetch(&kind->last_replica, 1, __ATOMIC_RELAXED)};
    const int err = machine_run(replica, (callback_t){.op = MACHINE_CREATE, .input = cake_slice_str(group)}, NULL);
    if (err == 0)
        *state = replica;
    else
        free(replica);
    return err;
}

/* If the call fails, Python drops the object when the node has stopped. */
static void machine_destroy(void *replica)
{
    (void)machine_run(replica, (callback_t){.op = MACHINE_DESTROY}, NULL);
    free(replica);
}

static int machine_apply(void *replica, const cake_entry_t *entry, cake_output_t *result)
{
    const callback_t call = {.op = MACHINE_APPLY,
                             .input = entry->command,
                             .index = entry->index,
                             .time_ms = entry->time_ms,
                             .version = entry->version};
    return machine_run(replica, call, result);
}

static int machine_query(void *replica, cake_slice_t query, cake_output_t *result)
{
    return machine_run(replica, (callback_t){.op = MACHINE_QUERY, .input = query}, result);
}

static int machine_save(void *replica, cake_output_t *snapshot)
{
    return machine_run(replica, (callback_t){.op = MACHINE_SAVE}, snapshot);
}

static int machine_load(void *replica, cake_input_t *snapshot)
{
    return machine_run(replica,
                       (callback_t){.op = MACHINE_LOAD, .input = {NULL, cake_input_left(snapshot)}, .source = snapshot},
                       NULL);
}

cake_machine_t *machine_kind_new(callback_host_t *host, unsigned number, const char *name, uint64_t version,
                                 uint64_t oldest_version)
{
    machine_kind_t *kind = malloc(sizeof *kind);
    if (kind == NULL)
        return NULL;
    *kind = (machine_kind_t){.host = host, .number = number};
    kind->machine = (cake_machine_t){.size = sizeof kind->machine,
                                     .kind = name,
                                     .arg = kind,
                                     .create = machine_create,
                                     .destroy = machine_destroy,
                                     .apply = machine_apply,
                                     .query = machine_query,
                                     .save = machine_save,
                                     .load = machine_load,
                                     .version = version,
                                     .oldest_version = oldest_version};
    return &kind->machine;
}

/* ---- Requests ---------------------------------------------------------------------------------------------------- */

void on_group_result(int err, cake_slice_t result, void *letter)
{
    cake_doc_t *doc = err == 0 ? cake_doc_new(NULL, cake_slice_str(""), result, 0, (cake_dot_t){0, 0}) : NULL;
    if (err == 0 && doc == NULL) /* The command has been applied, so the caller must not assume that it failed. */
        err = CAKE_EUNCERTAIN;
    on_done(&(cake_result_t){.err = err, .docs = &doc, .doc_count = 1}, letter);
}

typedef struct {
    gate_t *gate;
    const bool *is_canceled;
} snapshot_caller_t;

static bool snapshot_is_canceled(void *arg)
{
    const snapshot_caller_t *caller = arg;
    return !gate_is_open(caller->gate) || __atomic_load_n(caller->is_canceled, __ATOMIC_SEQ_CST);
}

int group_snapshot(gate_t *gate, cake_node_t *node, const char *name, const bool *is_canceled, char *message)
{
    snapshot_caller_t caller = {gate, is_canceled};
    const cake_groups_operation_t operation = {.size = sizeof operation,
                                               .action = CAKE_GROUPS_SNAPSHOT,
                                               .group = name,
                                               .is_canceled = snapshot_is_canceled,
                                               .arg = &caller};
    cake_groups_outcome_t outcome = CAKE_GROUPS_OUTCOME_INIT;
    if (!gate_enter(gate))
        return CAKE_ECLOSED;
    const int err = cake_groups_operate(node, &operation, &outcome);
    gate_count(gate, -1);
    if (err != 0 && !gate_is_open(gate))
        return CAKE_ECLOSED;
    memcpy(message, outcome.message, sizeof outcome.message);
    return err;
}

void on_replica_state(const cake_group_state_t *state, void *arg)
{
    replica_report_t *report = arg;
    _Static_assert(sizeof report->members == sizeof state->members, "groups.h must match CAKE_GROUP_REPLICAS_MAX");
    if (strcmp(state->name, report->name) != 0)
        return;
    report->is_found = true;
    report->leader = state->leader;
    report->term = state->term;
    report->commit_index = state->commit_index;
    report->applied_index = state->applied_index;
    report->snapshot_index = state->snapshot_index;
    report->version = state->version;
    report->member_count = state->member_count;
    memcpy(report->members, state->members, sizeof report->members);
    (void)snprintf(report->why, sizeof report->why, "%s", state->why);
}
