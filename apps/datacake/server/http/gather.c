/* http/gather.c: the small writes and calls of registers of a worker's turn go to the node's loop together.
 *
 * One by one each would wake the loop, be a batch of its own there, and wake the worker again: more than all the rest
 * that a write costs. */
#include "server/http/request.h"

#define VALUE_MAX_BYTES 4096u /* the loop copies it */

static _Thread_local request_t *first, *last;

bool gather_add(request_t *request, void (*start)(request_t *request))
{
    if (request->route->collection != COLLECTION_NONE || request->body.len > VALUE_MAX_BYTES)
        return false;
    request->start = start;
    request->next_gathered = NULL;
    *(first == NULL ? &first : &last->next_gathered) = request;
    last = request;
    return true;
}

/* On the loop. */
static void start_all(void *list)
{
    http_t *http = ((request_t *)list)->http;
    for (request_t *request = list, *next; request != NULL; request = next) {
        next = request->next_gathered;
        request->start(request);
    }
    http_leave(http);
}

void gather_send(void *arg)
{
    http_t *http = arg;
    request_t *list = first;
    first = NULL;
    if (list != NULL && http_enter(http)) { /* until the loop has started them */
        cake_env_t *env = cake_node_env(http->options.node);
        list->post = (cake_post_t){.fn = start_all, .arg = list};
        env->ops->post(env, &list->post);
        return;
    }
    for (request_t *next; list != NULL; list = next) {
        next = list->next_gathered;
        request_not_started(list, CAKE_ECLOSED);
    }
}
