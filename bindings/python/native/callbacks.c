/* callbacks.c implements callbacks.h. generate.py compiles it after glue.c, in the same translation unit. */
#include <datacake/datacake.h>
#include <datacake/instance.h>

#include <pthread.h>
#include <stdlib.h>
#include <string.h>
#include <time.h>
#include <unistd.h>

#ifndef HAVE_GLUE_H
#include "glue.h"
#endif
#include "callbacks.h"
#define HAVE_CALLBACKS_H

#define CALLBACK_GRACE_S 3 /* A closing node waits this long for callbacks, which covers the transfer of leadership. */

typedef enum { JOB_QUEUED, JOB_RUNNING, JOB_DONE, JOB_ABANDONED } callback_phase_t;

/* The worker that has queued a job frees it, unless the job is abandoned. Python frees an abandoned job. */
typedef struct callback_job {
    callback_t call; /* This member is first, so a pointer to it is a pointer to the job. */
    struct callback_job *next;
    callback_phase_t phase;
    pthread_cond_t done;
    int err;
    callback_result_t result;
    char input[];
} callback_job_t;

struct callback_host {
    gate_t *gate;
    pthread_mutex_t mutex;
    pthread_cond_t queued;
    callback_job_t *queue; /* Each worker of the C library has at most one job. */
    unsigned idle_threads;
    time_t abandon_s; /* This monotonic time is 0 until a worker notices that the node is closing. */
    bool is_closed;
};

/* ---- The side of the C library ----------------------------------------------------------------------------------- */

static void callback_job_free(callback_job_t *job)
{
    pthread_cond_destroy(&job->done);
    free(job->result.data);
    free(job);
}

/* Returns the link that points to job, or the link at the end of the queue if job is NULL. */
static callback_job_t **callback_queue_find(callback_host_t *host, const callback_job_t *job)
{
    callback_job_t **link = &host->queue;
    while (*link != job)
        link = &(*link)->next;
    return link;
}

/* Waits with the mutex held until the job is done, or until the grace period of a closing node is over. */
static void callback_job_wait(callback_host_t *host, callback_job_t *job)
{
    struct timespec until;
    while (job->phase != JOB_DONE) {
        clock_gettime(CLOCK_MONOTONIC, &until);
        if (host->abandon_s == 0 && __atomic_load_n(&host->gate->is_shut, __ATOMIC_SEQ_CST))
            host->abandon_s = until.tv_sec + CALLBACK_GRACE_S;
        if (host->abandon_s != 0 && until.tv_sec >= host->abandon_s)
            return;
        until.tv_sec++;
        (void)pthread_cond_clockwait(&job->done, &host->mutex, CLOCK_MONOTONIC, &until);
    }
}

/* Lets Python run the job, and disposes of the job. */
static int callback_job_run(callback_host_t *host, callback_job_t *job, callback_result_t *result)
{
    pthread_mutex_lock(&host->mutex);
    *callback_queue_find(host, NULL) = job;
    pthread_cond_signal(&host->queued);
    callback_job_wait(host, job);
    const callback_phase_t phase = job->phase;
    if (phase == JOB_QUEUED)
        *callback_queue_find(host, job) = job->next;
    if (phase == JOB_RUNNING)
        job->phase = JOB_ABANDONED;
    pthread_mutex_unlock(&host->mutex);
    if (phase == JOB_RUNNING)
        return CAKE_ECLOSED;
    const int err = phase == JOB_DONE ? job->err : CAKE_ECLOSED;
    *result = job->result;
    job->result.data = NULL;
    callback_job_free(job);
    return err;
}

int callback_run(callback_host_t *host, const callback_t *call, callback_result_t *result)
{
    *result = (callback_result_t){0};
    callback_job_t *job = malloc(sizeof *job + call->input.len);
    if (job == NULL)
        return CAKE_ENOMEM;
    *job = (callback_job_t){.call = *call, .done = PTHREAD_COND_INITIALIZER};
    job->call.input.data = job->input;
    int err = 0;
    if (call->source != NULL)
        err = cake_input_read(call->source, job->input, call->input.len);
    else if (call->input.len > 0)
        memcpy(job->input, call->input.data, call->input.len);
    if (err == 0)
        return callback_job_run(host, job, result);
    callback_job_free(job);
    return err;
}

/* ---- The side of Python ------------------------------------------------------------------------------------------ */

callback_host_t *callback_host_new(gate_t *gate)
{
    callback_host_t *host = malloc(sizeof *host);
    if (host != NULL)
        *host = (callback_host_t){.gate = gate, .mutex = PTHREAD_MUTEX_INITIALIZER, .queued = PTHREAD_COND_INITIALIZER};
    return host;
}

void callback_host_free(callback_host_t *host)
{
    free(host);
}

void callback_kind_free(void *kind)
{
    free(kind);
}

/* A zero byte follows the result, so a message is a C string. */
static void callback_job_set_result(callback_job_t *job, int err, const char *output, size_t len)
{
    job->err = err;
    if (len == 0)
        return;
    char *copy = malloc(len + 1);
    if (copy == NULL) {
        job->err = CAKE_ENOMEM;
        return;
    }
    memcpy(copy, output, len);
    copy[len] = '\0';
    job->result = (callback_result_t){copy, len};
}

callback_t *callback_host_next(callback_host_t *host, callback_t *done, int err, const char *output, size_t len)
{
    callback_job_t *job = (callback_job_t *)done;
    if (host->gate->process != getpid()) /* A callback has forked, and this is the child. */
        return NULL;
    if (job != NULL)
        callback_job_set_result(job, err, output, len);
    pthread_mutex_lock(&host->mutex);
    if (job != NULL && job->phase == JOB_ABANDONED) {
        callback_job_free(job);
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
    return (callback_t *)job;
}

void callback_host_close(callback_host_t *host)
{
    pthread_mutex_lock(&host->mutex);
    host->is_closed = true;
    pthread_cond_broadcast(&host->queued);
    pthread_mutex_unlock(&host->mutex);
}
