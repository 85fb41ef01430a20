/* http/blocking.c runs the blocking calls on sharded keyspaces. Such a call can wait seconds for a silent replica, so
 * it must not run on a worker, which many connections share. A thread exits when the queue of its pool is empty. */
#include "common/threads.h"
#include "server/http/request.h"

#include <datacake/shards.h>

#define STACK_BYTES (512u << 10)

/* A scan buffers pages of all shards, so few scans run concurrently. */
static const unsigned threads_max[BLOCKING_KINDS] = {[BLOCKING_READ] = 128, [BLOCKING_SCAN] = 8};

/* Returns the next request of the pool. If there is none, the calling thread no longer counts. */
static request_t *take_next(http_t *http, blocking_pool_t *pool)
{
    pthread_mutex_lock(&http->lock);
    request_t *request = pool->first;
    if (request != NULL)
        pool->first = request->blocking.next;
    else
        pool->threads--;
    pthread_mutex_unlock(&http->lock);
    return request;
}

/* The server exists only as long as a request is suspended, so the thread takes the next request before it resumes. */
static void *run_calls(void *first)
{
    thread_use_c_locale();
    for (request_t *request = first, *next; request != NULL; request = next) {
        http_t *http = request->http;
        request->blocking.result = atomic_load(&http->is_stopping) ? CAKE_ECLOSED : request->blocking.call(request);
        next = take_next(http, request->blocking.pool);
        http_leave(http);
        request_resume(request);
    }
    return NULL;
}

static bool start_thread(request_t *request)
{
    pthread_t thread;
    pthread_attr_t attributes;
    pthread_attr_init(&attributes);
    pthread_attr_setdetachstate(&attributes, PTHREAD_CREATE_DETACHED);
    pthread_attr_setstacksize(&attributes, STACK_BYTES);
    const int failed = pthread_create(&thread, &attributes, run_calls, request);
    pthread_attr_destroy(&attributes);
    return failed == 0;
}

/* Returns false if the pool has no thread, and cannot start one. */
static bool submit(request_t *request, blocking_kind_t kind)
{
    http_t *http = request->http;
    blocking_pool_t *pool = request->blocking.pool = &http->pools[kind];
    request->blocking.next = NULL;
    pthread_mutex_lock(&http->lock);
    if (pool->threads < threads_max[kind] && start_thread(request)) {
        pool->threads++;
    } else if (pool->threads > 0) {
        *(pool->first == NULL ? &pool->first : &pool->last->blocking.next) = request;
        pool->last = request;
    }
    const bool has_thread = pool->threads > 0;
    pthread_mutex_unlock(&http->lock);
    return has_thread;
}

int request_call(request_t *request, blocking_kind_t kind, int (*call)(request_t *request))
{
    if (request->blocking.call == NULL && request->read_level == CAKE_NONE &&
        cake_store_shard_count(request->http->options.store, request->keyspace) == 0)
        return call(request);
    return request_call_apart(request, kind, call);
}

int request_call_apart(request_t *request, blocking_kind_t kind, int (*call)(request_t *request))
{
    http_t *http = request->http;
    if (request->blocking.call != NULL) {
        request->blocking.call = NULL;
        return request->blocking.result;
    }
    if (!http_enter(http))
        return CAKE_ECLOSED;
    request->blocking.call = call;
    request_pause(request);
    if (!submit(request, kind)) {
        request->blocking.result = CAKE_ENOMEM;
        http_leave(http);
        request_resume(request);
    }
    return REQUEST_WAITS;
}
