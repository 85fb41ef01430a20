/* http/room.c: what all requests together may hold in memory: bodies, documents on their way out, lines and pages.
 *
 *   held by requests |######################..........| max_body_bytes
 *                                           ^ who finds no room waits for some, ROOM_WAIT_MS in all: others end at any
 *                                             moment
 *
 * Whoever waits holds nothing that another may wait for: a body gets the room for all of it at once, or for a batch of
 * its lines; a document or a page is let go and read again. Only a body that does not say its length, and lines and
 * pages that are long, ask for more while they hold some: two of those may stand still until the first is refused. What
 * is small needs no room, so that large ones hold it up nowhere. */
#include "server/http/request.h"

#define ROOM_WAIT_MS 5000u
#define SMALL_BYTES  HTTPD_PIECE_BYTES /* a connection has as much in any case */

/* One that is alone gets what it needs, as it would not get it later either: the largest document bounds that. */
static bool hold(request_t *request, uint64_t bytes)
{
    http_t *http = request->http;
    uint64_t before = atomic_fetch_add(&http->body_bytes, bytes);
    if (before == request->charged || before + bytes <= http->options.max_body_bytes) {
        request->charged += bytes;
        return true;
    }
    atomic_fetch_sub(&http->body_bytes, bytes);
    return false;
}

void request_give_back(request_t *request)
{
    if (request->charged == 0)
        return;
    atomic_fetch_sub(&request->http->body_bytes, request->charged);
    request->charged = 0;
    http_wake_for_room(request->http);
}

void http_wake_for_room(http_t *http)
{
    pthread_mutex_lock(&http->lock);
    request_t *request = http->wants_room, *next;
    http->wants_room = NULL;
    for (; request != NULL; request = next) {
        next = request->next_for_room;
        request->wait_for_room_ms += monotonic_ms();
        request_resume(request);
    }
    pthread_mutex_unlock(&http->lock);
}

bool request_take_room(request_t *request, uint64_t bytes)
{
    http_t *http = request->http;
    request->wanted = bytes > request->wanted ? bytes : request->wanted;
    bytes = request->wanted > request->charged ? request->wanted - request->charged : 0;
    if (request->wanted <= SMALL_BYTES || bytes == 0 || hold(request, bytes))
        return true;
    pthread_mutex_lock(&http->lock);
    bool is_held = hold(request, bytes); /* who gives some back from here on sees who waits */
    bool waits = !is_held && request->wait_for_room_ms < ROOM_WAIT_MS && !atomic_load(&http->is_stopping);
    if (waits) {
        request->wait_for_room_ms -= monotonic_ms(); /* http_wake_for_room adds the end of it */
        request_pause(request);
        request->next_for_room = http->wants_room;
        http->wants_room = request;
    }
    pthread_mutex_unlock(&http->lock);
    if (!is_held && !waits)
        request_refuse(request, 503, "busy", "too many concurrent large requests (see --max-body-mib); try again");
    return is_held;
}

httpd_next_t request_wait_or_refuse(request_t *request)
{
    return request->refusal == 0 ? HTTPD_GO_ON : request_error(request, 0, NULL);
}

httpd_next_t request_read_again(request_t *request)
{
    cake_doc_free(request->answer.doc);
    request->answer.doc = NULL;
    request->is_started = false;
    return request_wait_or_refuse(request);
}

void request_drop_body(request_t *request)
{
    text_free(&request->body);
    request_give_back(request);
}
