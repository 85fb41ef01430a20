/* http_gather.c: small writes that the store does at once go to the node's loop together, and are not suspended.
 *
 * Suspending and resuming a request takes five system calls, and each write would wake the loop and be woken by it:
 * more than all the rest. libmicrohttpd asks a request that has not answered again in its next round, so:
 *
 *   round 1   the writes of a thread are listed                                     is_listed
 *   round 2   the first that is asked again sends the list to the loop, and waits   GATHER_SENT
 *             each answers, or is suspended after all if the wait was in vain       GATHER_NONE; GATHER_SUSPENDED
 *
 * The thread serves nobody while it waits. So only writes to memory are gathered, at levels that have last needed no
 * other node. A connection that is not suspended may end at any time: its request is then GATHER_LEFT to the loop. */
#include "server/http_request.h"

#include <assert.h>

#define VALUE_MAX_BYTES 4096u /* the loop copies it */
#define LIST_MAX        256u
#define WAIT_NS         2000000

typedef struct list {
    request_t *first, *last;
    unsigned count;
} list_t;

static _Thread_local list_t listed;

void gather_learn(const request_t *request, const cake_result_t *result)
{
    atomic_bool *is_local = &request->http->is_local[request->level];
    bool is = result->err == 0 && result->required <= 1 && request->level != CAKE_ONE; /* one other node */
    if (atomic_load(is_local) != is)
        atomic_store(is_local, is);
}

/* ---- on the loop ------------------------------------------------------------------------------------------------- */

static void end_write(const cake_result_t *result, void *arg)
{
    request_t *request = arg;
    http_t *http = request->http;
    gather_learn(request, result);
    request_note(request, result);
    pthread_mutex_lock(&http->gather_lock);
    gather_state_t was = request->gather.state;
    request->gather.state = GATHER_NONE;
    pthread_cond_t *waiter = request->gather.waiter;
    pthread_mutex_unlock(&http->gather_lock);
    if (waiter != NULL)
        pthread_cond_broadcast(waiter);
    if (was == GATHER_SUSPENDED)
        request_resume(request);
    if (was == GATHER_LEFT)
        request_free(request);
}

static void fail_write(request_t *request, int err)
{
    end_write(&(cake_result_t){.err = err, .message = cake_strerror(err)}, request);
}

static void start_writes(void *first)
{
    http_t *http = ((request_t *)first)->http;
    for (request_t *request = first, *next; request != NULL; request = next) {
        next = request->gather.next;
        int err = kv_write(request, end_write);
        if (err != 0)
            fail_write(request, err);
    }
    http_leave(http);
}

/* ---- on a thread of libmicrohttpd -------------------------------------------------------------------------------- */

/* Writes end in their order. */
static void wait_for(request_t *last)
{
    http_t *http = last->http;
    struct timespec end;
    clock_gettime(CLOCK_MONOTONIC, &end);
    end.tv_sec += (end.tv_nsec + WAIT_NS) / 1000000000;
    end.tv_nsec = (end.tv_nsec + WAIT_NS) % 1000000000;
    int err = 0;
    pthread_mutex_lock(&http->gather_lock);
    last->gather.waiter = &http->gather_ends[http->gather_count++ % HTTP_GATHER_ENDS];
    while (err == 0 && last->gather.state == GATHER_SENT)
        err = pthread_cond_timedwait(last->gather.waiter, &http->gather_lock, &end);
    last->gather.waiter = NULL;
    pthread_mutex_unlock(&http->gather_lock);
}

static void send_list(http_t *http)
{
    const list_t list = listed;
    assert(list.first != NULL && list.last != NULL);
    bool is_open = http_enter(http); /* until the loop has started them */
    listed = (list_t){NULL, NULL, 0};
    for (request_t *request = list.first; request != NULL; request = request->gather.next) {
        request->gather.is_listed = false;
        request->gather.state = GATHER_SENT;
        if (!is_open)
            fail_write(request, CAKE_ECLOSED);
    }
    if (!is_open)
        return;
    cake_env_t *env = cake_node_env(http->options.node);
    list.first->gather.post = (cake_post_t){.fn = start_writes, .arg = list.first};
    env->ops->post(env, &list.first->gather.post);
    wait_for(list.last);
}

bool gather_add(request_t *request)
{
    http_t *http = request->http;
    if (!http->is_in_memory || !atomic_load(&http->is_local[request->level]) || request->body.len > VALUE_MAX_BYTES ||
        listed.count == LIST_MAX)
        return false;
    request->is_started = true;
    request->gather = (gather_t){.is_used = true, .is_listed = true};
    *(listed.last != NULL ? &listed.last->gather.next : &listed.first) = request;
    listed.last = request;
    listed.count++;
    return true;
}

/* Whether the store still has the write; then the request goes on in this state. */
static bool goes_on_as(request_t *request, gather_state_t state)
{
    http_t *http = request->http;
    if (!request->gather.is_used)
        return false;
    if (request->gather.is_listed)
        send_list(http);
    pthread_mutex_lock(&http->gather_lock);
    bool goes_on = request->gather.state != GATHER_NONE;
    if (goes_on && state == GATHER_SUSPENDED)
        request_pause(request);
    if (goes_on)
        request->gather.state = state;
    else
        request->gather.is_used = false;
    pthread_mutex_unlock(&http->gather_lock);
    return goes_on;
}

bool gather_suspends(request_t *request)
{
    return goes_on_as(request, GATHER_SUSPENDED);
}

bool gather_keeps(request_t *request)
{
    return goes_on_as(request, GATHER_LEFT);
}
