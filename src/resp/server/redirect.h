/* redirect.h: CLIENT TRACKING with a REDIRECT to a connection of another node.
 *
 *      tracker ─▶ its node ─▶ relay.h ─▶ the target's node ─▶ target
 *
 * A query opens a *route* on the target's node. The relay then carries the route's records, and may lose some of them.
 * Two rules keep such a loss from leaving a stale cache:
 *
 * - Each record has the number of the route's invalidations so far, and an idle route sends a heartbeat every second.
 *   If the target's node finds a gap, it tells the target to flush its cache.
 * - If a route is silent for 5 seconds without having been closed, the target's node disconnects the target. A client
 *   of one Redis server sees the same when that server fails.
 *
 *      request     route u64, target u64, the tracker's user
 *      response    u8 the result of opening the route
 *      record      u8 type, route u64, tracker u64, number u64 | the keys of an invalidation (session/tracking.h)
 *
 * Routes take their numbers from the sequence of client IDs, so they are unique in the cluster too. */
#ifndef CAKE_RESP_SERVER_REDIRECT_H
#define CAKE_RESP_SERVER_REDIRECT_H

#include "resp/server/client.h"

typedef struct cake__redirects {
    cake__list_t routes; /* These routes end at this node, and are in the order of their expiry. */
    cake__map_t by_number;
    cake_timer_t timer; /* The timer runs while a route starts or ends at this node. */
    bool is_due;        /* The next step sends the heartbeats, and looks for expired routes. */
} cake__redirects_t;

void cake__redirects_init(struct cake__resp_server *server);
void cake__redirects_free(struct cake__resp_server *server);
void cake__redirect_on_call(cake_rpc_call_t *call, void *server);
/* Closes a route that may have been opened, but that no tracker uses. */
void cake__redirect_abandon(struct cake__resp_server *server, uint64_t route, uint64_t target);

/* The next three functions implement open_route, send_on_route and close_route of cake__host_t. */
uint64_t cake__redirect_open(cake__resp_call_t *call, uint64_t target);
void cake__redirect_send(cake__session_t *tracker, cake_slice_t keys);
void cake__redirect_close(cake__session_t *tracker);

/* ---- Between steps ---- */
void cake__redirect_receive(struct cake__resp_server *server, cake_slice_t header, cake_slice_t keys);
void cake__redirects_maintain(struct cake__resp_server *server);

#endif
