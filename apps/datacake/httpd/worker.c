/* worker.c: a thread with a loop, and the connections that it serves. Other threads reach it by its list `woken`. */
#include "common/threads.h"
#include "httpd/connection.h"

#include <errno.h>

#define TICK_MS 1000u

/* With the lock, which keeps the worker from ending meanwhile. */
static void wake_for(httpd_connection_t *connection)
{
    worker_t *worker = connection->worker;
    if (worker->woken == NULL)
        uv_async_send(&worker->wake);
    connection->next_woken = NULL;
    *worker->woken_end = connection;
    worker->woken_end = &connection->next_woken;
}

void httpd_resume(httpd_connection_t *connection)
{
    worker_t *worker = connection->worker;
    pthread_mutex_lock(&worker->lock);
    wake_for(connection);
    pthread_mutex_unlock(&worker->lock);
}

void worker_add(worker_t *worker, httpd_connection_t *connection)
{
    connection->worker = worker;
    atomic_store(&connection->quiet_since_ms, UINT64_MAX);
    atomic_fetch_add(&worker->connection_count, 1);
    pthread_mutex_lock(&worker->lock);
    connection->next = worker->connections;
    if (connection->next != NULL)
        connection->next->previous = connection;
    worker->connections = connection;
    wake_for(connection);
    pthread_mutex_unlock(&worker->lock);
}

void worker_remove(httpd_connection_t *connection)
{
    worker_t *worker = connection->worker;
    pthread_mutex_lock(&worker->lock);
    *(connection->previous != NULL ? &connection->previous->next : &worker->connections) = connection->next;
    if (connection->next != NULL)
        connection->next->previous = connection->previous;
    pthread_mutex_unlock(&worker->lock);
    atomic_fetch_sub(&worker->connection_count, 1);
    listener_wake(worker->httpd);
}

/* Others only add before the first, and a connection that is closed leaves the list in a later step of the loop. */
static void for_each(worker_t *worker, void (*fn)(httpd_connection_t *connection))
{
    pthread_mutex_lock(&worker->lock);
    httpd_connection_t *first = worker->connections;
    pthread_mutex_unlock(&worker->lock);
    for (httpd_connection_t *connection = first; connection != NULL; connection = connection->next)
        fn(connection);
}

static void close_handles(worker_t *worker)
{
    uv_close((uv_handle_t *)&worker->wake, NULL);
    uv_close((uv_handle_t *)&worker->tick, NULL);
    uv_close((uv_handle_t *)&worker->before_sleep, NULL);
}

static void on_wake(uv_async_t *wake)
{
    worker_t *worker = wake->loop->data;
    pthread_mutex_lock(&worker->lock);
    httpd_connection_t *connection = worker->woken;
    bool is_stopping = worker->is_stopping;
    worker->woken = NULL;
    worker->woken_end = &worker->woken;
    pthread_mutex_unlock(&worker->lock);
    for (httpd_connection_t *next; connection != NULL; connection = next) {
        next = connection->next_woken;
        connection_wake(connection);
    }
    if (is_stopping && worker->suspended_count == 0) {
        for_each(worker, connection_close);
        close_handles(worker);
    }
}

static void on_tick(uv_timer_t *tick)
{
    for_each(tick->loop->data, connection_tick);
}

static void before_sleep(uv_prepare_t *prepare)
{
    const httpd_options_t *options = &((worker_t *)prepare->loop->data)->httpd->options;
    options->handlers.turn_ends(options->arg);
}

static void *run(void *arg)
{
    worker_t *worker = arg;
    uv_run(&worker->loop, UV_RUN_DEFAULT);
    uv_loop_close(&worker->loop);
    return NULL;
}

static void *run_thread(void *worker)
{
    thread_use_c_locale();
    return run(worker);
}

int worker_start(worker_t *worker, httpd_t *httpd)
{
    worker->httpd = httpd;
    worker->woken_end = &worker->woken;
    int err = uv_loop_init(&worker->loop);
    if (err == 0 && (err = uv_async_init(&worker->loop, &worker->wake, on_wake)) != 0)
        uv_loop_close(&worker->loop);
    if (err != 0) {
        errno = -err;
        return CAKE_EIO;
    }
    worker->loop.data = worker;
    uv_timer_init(&worker->loop, &worker->tick);
    uv_timer_start(&worker->tick, on_tick, TICK_MS, TICK_MS);
    uv_prepare_init(&worker->loop, &worker->before_sleep);
    uv_prepare_start(&worker->before_sleep, before_sleep);
    pthread_mutex_init(&worker->lock, NULL);
    err = pthread_create(&worker->thread, NULL, run_thread, worker);
    if (err == 0)
        return 0;
    close_handles(worker);
    run(worker);
    pthread_mutex_destroy(&worker->lock);
    errno = err;
    return CAKE_EIO;
}

void worker_stop(worker_t *worker)
{
    pthread_mutex_lock(&worker->lock);
    worker->is_stopping = true;
    uv_async_send(&worker->wake);
    pthread_mutex_unlock(&worker->lock);
    pthread_join(worker->thread, NULL);
    pthread_mutex_destroy(&worker->lock);
}
