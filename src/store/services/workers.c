/* workers.c runs the jobs of a service on its threads.
 *
 * All threads take their jobs from one queue, so a slow callback delays only its own shard. A stuck callback does not
 * count toward the number of threads, because a few bad documents would otherwise stop all shards. */
#include "store/services/services.h"

static cake__service_job_t *take_job(cake__shard_service_t *service)
{
    cake__lock_take(&service->lock);
    cake__list_t *link = cake__list_pop_front(&service->jobs);
    cake__lock_give(&service->lock);
    return link == NULL ? NULL : CAKE_CONTAINER_OF(link, cake__service_job_t, link);
}

static bool has_jobs(cake__shard_service_t *service)
{
    cake__lock_take(&service->lock);
    const bool has = !cake__list_is_empty(&service->jobs);
    cake__lock_give(&service->lock);
    return has;
}

/* This function runs on the worker's thread. */
static void run_jobs(void *arg)
{
    cake__shard_service_t *service = ((cake__service_worker_t *)arg)->service;
    cake_env_t *env = service->store->env;
    for (cake__service_job_t *job; (job = take_job(service)) != NULL;) {
        cake__service_run_job(CAKE_CONTAINER_OF(job, cake__service_state_t, job));
        env->ops->post(env, &job->post);
    }
}

/* A job may have arrived after the worker has found the queue empty. */
static void on_idle(void *arg)
{
    cake__service_worker_t *worker = arg;
    worker->is_busy = false;
    worker->service->busy_count--;
    cake__service_wake_workers(worker->service);
}

/* If a thread cannot start, the next tick tries again. */
void cake__service_wake_workers(cake__shard_service_t *service)
{
    cake_env_t *env = service->store->env;
    const uint64_t limit = cake__min_u64(service->spec.threads + service->stuck_count, CAKE__SERVICE_THREADS_MAX);
    if (service->busy_count >= limit || !has_jobs(service))
        return;
    cake__service_worker_t *worker = service->workers;
    while (worker->is_busy)
        worker++;
    if (worker->lane == NULL) {
        const int err = env->ops->lane_open(env, "cake-service", &worker->lane);
        if (err != 0 && !service->lacks_thread)
            cake__log(service->store->log, CAKE_LOG_WARN, "service %s cannot start a thread, and keeps trying: %s",
                      service->name, cake_strerror(err));
        service->lacks_thread = err != 0;
        if (err != 0)
            return;
        worker->service = service;
        service->worker_count++;
    }
    worker->is_busy = true;
    service->busy_count++;
    worker->work = (cake_work_t){.run = run_jobs, .done = on_idle, .arg = worker};
    env->ops->lane_submit(worker->lane, &worker->work);
}

void cake__service_submit(cake__service_state_t *state)
{
    cake__shard_service_t *service = state->service;
    CAKE_ASSERT(!state->is_busy);
    state->is_busy = true;
    cake__lock_take(&service->lock);
    cake__list_push_back(&service->jobs, &state->job.link);
    cake__lock_give(&service->lock);
    cake__service_wake_workers(service);
}

static void on_closed(void *arg)
{
    cake__shard_service_t *service = arg;
    service->worker_count--;
    cake__service_review_later(service);
}

void cake__service_close_workers(cake__shard_service_t *service, cake_event_fn closed)
{
    CAKE_ASSERT(service->state_count == 0 && !has_jobs(service));
    for (cake__service_worker_t *worker = service->workers; worker < service->workers + CAKE__SERVICE_THREADS_MAX;
         worker++) {
        if (worker->lane != NULL)
            service->store->env->ops->lane_close(worker->lane, on_closed, service);
        worker->lane = NULL;
    }
    if (service->worker_count == 0)
        closed(service);
}
