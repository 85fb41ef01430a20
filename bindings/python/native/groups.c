/* groups.c implements groups.h. generate.py compiles it after glue.c, in the same translation unit. */
#include <datacake/datacake.h>
#include <datacake/instance.h>

#include <pthread.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#ifndef HAVE_GLUE_H
#include "glue.h"
#endif
#include "groups.h"

#define MACHINE_GRACE_S 3 /* A closing node waits this long for callbacks, which covers the transfer of leadership. */

typedef enum { JOB_QUEUED, JOB_RUNNING, JOB_DONE, JOB_ABANDONED } machine_job_phase_t;

/* The worker that has queued a job frees it, unless the job is abandoned. Python frees an abandoned job. */
typedef struct machine_job {
    machine_call_t call; /* This member is first, so a pointer to it is a pointer to the job. */
    struct machine_job *next;
    machine_job_phase_t phase;
    pthread_cond_t done;
    int err;
    void *output;
    size_t output_len;
    char input[];
} machine_job_t;

typedef struct {
    cake_machine_t machine;
    machine_host_t *host;
} machine_kind_t;

/* This struct is the state that the C library sees. The Python object is in a dictionary under `id`. */
typedef struct {
    machine_kind_t *kind;
    uint64_t id;
} machine_replica_t;

struct machine_host {
    gate_t *gate;
    pthread_mutex_t mutex;
    pthread_cond_t queued;
    machine_job_t *queue; /* Each worker of the C library has at most one job. */
    unsigned idle_threads;
    time_t abandon_s; /* This monotonic time is 0 until a worker notices that the node is closing. */
    bool is_closed;
    uint64_t last_replica; /* This member is atomic. */
    unsigned kind_count;
    machine_kind_t kinds[];
};

/* ---- The side of the C library ----------------------------------------------------------------------------------- */

/* The caller fills in the len bytes of job->input. Returns NULL if there is no memory. */
static machine_job_t *machine_job_new(const machine_replica_t *replica, machine_op_t op, size_t len)
{
    machine_job_t *job = malloc(sizeof *job + len);
    if (job == NULL)
        return NULL;
    const unsigned kind = (unsigned)(replica->kind - replica->kind->host->kinds);
    *job = (machine_job_t){.call = {.op = op, .kind = kind, .replica = replica->id, .input = {job->input, len}},
                           .done = PTHREAD_COND_INITIALIZER};
    return job;
}

static void machine_job_free(machine_job_t *job)
{
    pthread_cond_destroy(&job->done);
    free(job->output);
    free(job);
}

/* Returns the link that points to job, or the link at the end of the queue if job is NULL. */
static machine_job_t **machine_queue_find(machine_host_t *host, const machine_job_t *job)
{
    machine_job_t **link = &host->queue;
    while (*link != job)
        link = &(*link)->next;
    return link;
}

/* Waits with the mutex held until the job is done, or until the grace period of a closing node is over. */
static void machine_job_wait(machine_host_t *host, machine_job_t *job)
{
    struct timespec until;
    while (job->phase != JOB_DONE) {
        clock_gettime(CLOCK_MONOTONIC, &until);
        if (host->abandon_s == 0 && __atomic_load_n(&host->gate->is_shut, __ATOMIC_SEQ_CST))
            host->abandon_s = until.tv_sec + MACHINE_GRACE_S;
        if (host->abandon_s != 0 && until.tv_sec >= host->abandon_s)
            return;
        until.tv_sec++;
        (void)pthread_cond_clockwait(&job->done, &host->mutex, CLOCK_MONOTONIC, &until);
    }
}

/* Lets Python run the job, writes the job's output to `output` unless that is NULL, and disposes of the job. */
static int machine_job_run(machine_host_t *host, machine_job_t *job, cake_output_t *output)
{
    pthread_mutex_lock(&host->mutex);
    *machine_queue_find(host, NULL) = job;
    pthread_cond_signal(&host->queued);
    machine_job_wait(host, job);
    const machine_job_phase_t phase = job->phase;
    if (phase == JOB_QUEUED)
        *machine_queue_find(host, job) = job->next;
    if (phase == JOB_RUNNING)
        job->phase = JOB_ABANDONED;
    pthread_mutex_unlock(&host->mutex);
    int err = phase == JOB_DONE ? job->err : CAKE_ECLOSED;
    if (err == 0 && output != NULL && job->output_len > 0)
        err = cake_output_write(output, job->output, job->output_len);
    if (phase != JOB_RUNNING)
        machine_job_free(job);
    return err;
}

/* Runs a callback whose input is entry.command. Only apply uses the other members of the entry. */
static int machine_call(const machine_replica_t *replica, machine_op_t op, cake_entry_t entry, cake_output_t *output)
{
    machine_job_t *job = machine_job_new(replica, op, entry.command.len);
    if (job == NULL)
        return CAKE_ENOMEM;
    if (entry.command.len > 0)
        memcpy(job->input, entry.command.data, entry.command.len);
    job->call.index = entry.index;
    job->call.time_ms = entry.time_ms;
    job->call.version = entry.version;
    return machine_job_run(replica->kind->host, job, output);
}

static int machine_create(void *arg, const char *group, void **state)
{
    machine_kind_t *kind = arg;
    machine_replica_t *replica = malloc(sizeof *replica);
    if (replica == NULL)
        return CAKE_ENOMEM;
    *replica = (machine_replica_t){kind, __atomic_add_fetch(&kind->host->last_replica, 1, __ATOMIC_RELAXED)};
    const int err = machine_call(replica, MACHINE_CREATE, (cake_entry_t){.command = cake_slice_str(group)}, NULL);
    if (err == 0)
        *state = replica;
    else
        free(replica);
    return err;
}

/* If the call fails, Python drops the object when the node has stopped. */
static void machine_destroy(void *replica)
{
    (void)machine_call(replica, MACHINE_DESTROY, (cake_entry_t){0}, NULL);
    free(replica);
}

static int machine_apply(void *replica, const cake_entry_t *entry, cake_output_t *result)
{
    return machine_call(replica, MACHINE_APPLY, *entry, result);
}

static int machine_query(void *replica, cake_slice_t query, cake_output_t *result)
{
    return machine_call(replica, MACHINE_QUERY, (cake_entry_t){.command = query}, result);
}

static int machine_save(void *replica, cake_output_t *snapshot)
{
    return machine_call(replica, MACHINE_SAVE, (cake_entry_t){0}, snapshot);
}

static int machine_load(void *state, cake_input_t *snapshot)
{
    const machine_replica_t *replica = state;
    machine_job_t *job = machine_job_new(replica, MACHINE_LOAD, cake_input_left(snapshot));
    if (job == NULL)
        return CAKE_ENOMEM;
    const int err = cake_input_read(snapshot, job->input, job->call.input.len);
    if (err == 0)
        return machine_job_run(replica->kind->host, job, NULL);
    machine_job_free(job);
    return err;
}

/* ---- The side of Python ------------------------------------------------------------------------------------------ */

machine_host_t *machine_host_new(gate_t *gate, unsigned kind_count)
{
    machine_host_t *host = malloc(sizeof *host + kind_count * sizeof *host->kinds);
    if (host != NULL)
        *host = (machine_host_t){.gate = gate, .mutex = PTHREAD_MUTEX_INITIALIZER, .queued = PTHREAD_COND_INITIALIZER};
    return host;
}

void machine_host_free(machine_host_t *host)
{
    free(host);
}

const cake_machine_t *machine_host_add(machine_host_t *host, const char *name, uint64_t version,
                                       uint64_t oldest_version)
{
    machine_kind_t *kind = &host->kinds[host->kind_count++];
    kind->host = host;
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

static void machine_job_set_output(machine_job_t *job, machine_outcome_t outcome, const char *output, size_t len)
{
    static const int errors[] = {
        [MACHINE_NO_MEMORY] = CAKE_ENOMEM, [MACHINE_IO_ERROR] = CAKE_EIO, [MACHINE_FAILED] = CAKE_EINVAL};
    job->err = errors[outcome];
    if (len == 0)
        return;
    job->output = malloc(len);
    job->output_len = len;
    if (job->output != NULL)
        memcpy(job->output, output, len);
    else
        job->err = CAKE_ENOMEM;
}

machine_call_t *machine_host_next(machine_host_t *host, machine_call_t *done, machine_outcome_t outcome,
                                  const char *output, size_t len)
{
    machine_job_t *job = (machine_job_t *)done;
    if (host->gate->process != getpid()) /* A callback has forked, and this is the child. */
        return NULL;
    if (job != NULL)
        machine_job_set_output(job, outcome, output, len);
    pthread_mutex_lock(&host->mutex);
    if (job != NULL && job->phase == JOB_ABANDONED) {
        machine_job_free(job);
    } else if (job != NULL) {
        job->phase = JOB_DONE;
        pthread_cond_signal(&job->done);
    }
    host->idle_threads++;
    while (host->queue == NULL && !host->is_closed)
        pthread_cond_wait(&host->queued, &host->mutex);
    host->idle_threads--;
    job = host->queue;
    if (job != NULL) {
        host->queue = job->next;
        job->phase = JOB_RUNNING;
        job->call.needs_thread = host->idle_threads == 0;
    }
    pthread_mutex_unlock(&host->mutex);
    return (machine_call_t *)job;
}

void machine_host_close(machine_host_t *host)
{
    pthread_mutex_lock(&host->mutex);
    host->is_closed = true;
    pthread_cond_broadcast(&host->queued);
    pthread_mutex_unlock(&host->mutex);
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
