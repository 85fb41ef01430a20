#include "resp/server/redirect.h"

#include "resp/server/server.h"
#include "resp/session/rights.h"
#include "resp/session/tracking.h"
#include "store/frontend.h"

#define HEARTBEAT_MS 1000u
#define LEASE_MS     5000u
#define ROUTES_MAX   (1u << 20) /* At most this many routes end at one node. */
#define HEADER_BYTES 25u

typedef enum record_type {
    RECORD_INVALIDATION,
    RECORD_HEARTBEAT,
    RECORD_CLOSE,
    RECORD_BROKEN, /* The target's node sends this record back if the route or the target does not exist. */
} record_type_t;

typedef enum open_result { OPEN_DONE, OPEN_NO_TARGET, OPEN_OTHER_USER } open_result_t;

typedef struct record {
    record_type_t type;
    uint64_t route;
    uint64_t tracker;
    uint64_t invalidations; /* The tracker has sent this many invalidations, including this record. */
} record_t;

/* The target's node keeps this end of a route. */
typedef struct route {
    cake__list_t link;
    uint64_t number;
    uint64_t target;
    uint64_t invalidations; /* The target has received this many invalidations, or a flush in their place. */
    uint64_t expires_ns;
} route_t;

static void send_record(cake__resp_server_t *server, uint64_t client_id, record_t record, cake_slice_t keys)
{
    uint8_t header[HEADER_BYTES] = {(uint8_t)record.type};
    cake__store_le(header + 1, record.route, 8);
    cake__store_le(header + 9, record.tracker, 8);
    cake__store_le(header + 17, record.invalidations, 8);
    cake__relay_add_record(server, cake__node_of_client(client_id), cake__slice(header, sizeof header), keys);
}

static void start_timer(cake__resp_server_t *server)
{
    if (!server->redirects.timer.is_armed)
        cake__timer_arm_ms(server->store->env, &server->redirects.timer, HEARTBEAT_MS);
}

/* A connection that has not logged in has the empty name. */
static cake_slice_t owner_of(const cake__session_t *session)
{
    return cake__slice_str(cake__needs_auth(session) ? "" : cake__user_name(session));
}

/* ---- The tracker's node ------------------------------------------------------------------------------------------ */

static bool has_target(const void *target, uint16_t node_id)
{
    return cake__node_of_client(*(const uint64_t *)target) == node_id;
}

static cake__query_t *request_route(cake__resp_call_t *call, uint64_t target)
{
    cake__resp_server_t *server = cake__client_of(call)->server;
    const uint64_t route = cake__next_client_id(server);
    cake__buf_t body = {.alloc = server->alloc};
    cake__put_u64(&body, route);
    cake__put_u64(&body, target);
    cake__put_string(&body, owner_of(cake__session_of(call)));
    cake__query_t *query =
        cake__query_start(call, &(cake__query_request_t){"/" CAKE__RESP_SERVICE "/redirect", CAKE__FEATURE_CLIENTS,
                                                         &body, has_target, &target});
    cake__buf_free(&body);
    if (query != NULL && query->calls > 0) {
        query->route = route;
        query->target = target;
    }
    return query;
}

uint64_t cake__redirect_open(cake__resp_call_t *call, uint64_t target)
{
    cake__resp_client_t *client = cake__client_of(call);
    cake__query_t *query = client->query != NULL ? client->query : request_route(call, target);
    if (query == NULL || client->session.awaits_nodes)
        return 0;
    const unsigned result = query->responses.len == 0 ? OPEN_NO_TARGET : query->responses.data[0];
    if (result == OPEN_DONE) {
        const uint64_t route = query->route;
        query->route = 0;
        start_timer(client->server);
        return route;
    }
    if (query->absence != CAKE__ABSENCE_NONE)
        cake__query_reply_absence(call, "the tracking options have not changed");
    else
        cake__reply_error(&call->reply, "ERR %s", result == OPEN_OTHER_USER ? CAKE__FOREIGN_TARGET : CAKE__NO_TARGET);
    return 0;
}

void cake__redirect_abandon(cake__resp_server_t *server, uint64_t route, uint64_t target)
{
    send_record(server, target, (record_t){RECORD_CLOSE, route, 0, 0}, cake__slice(NULL, 0));
}

static void send_from(const cake__session_t *tracker, record_type_t type, cake_slice_t keys)
{
    const cake__tracking_t *tracking = &tracker->tracking;
    send_record(cake__server_of(tracker->context), tracking->redirect,
                (record_t){type, tracking->route, tracker->id, tracking->routed}, keys);
}

void cake__redirect_send(cake__session_t *tracker, cake_slice_t keys)
{
    tracker->tracking.routed++;
    send_from(tracker, RECORD_INVALIDATION, keys);
}

void cake__redirect_close(cake__session_t *tracker)
{
    send_from(tracker, RECORD_CLOSE, cake__slice(NULL, 0));
}

/* The route is not closed, so its expiry disconnects a target that still exists. */
static void break_route(cake__session_t *tracker)
{
    tracker->tracking.route = 0;
    cake__tracking_report_broken(tracker);
}

static bool is_target_reachable(const cake__resp_server_t *server, uint64_t target)
{
    for (cake__peer_view_t view = {0}; cake__store_next_peer(server->store, &view);) {
        if (view.node_id == cake__node_of_client(target))
            return view.is_up && cake__node_understands(server->store->node, view.node_id, CAKE__FEATURE_CLIENTS);
    }
    return false;
}

static void send_heartbeats(cake__resp_server_t *server)
{
    const cake__topic_t *trackers = cake__trackers(&server->context);
    if (trackers == NULL)
        return;
    CAKE_LIST_FOR_EACH(link, &trackers->interests)
    {
        cake__session_t *tracker = cake__interest_of_topic(link)->session;
        if (tracker->tracking.route != 0 && !is_target_reachable(server, tracker->tracking.redirect))
            break_route(tracker);
        if (tracker->tracking.route != 0) {
            send_from(tracker, RECORD_HEARTBEAT, cake__slice(NULL, 0));
            start_timer(server);
        }
    }
}

/* ---- The target's node ------------------------------------------------------------------------------------------- */

static route_t *oldest_route(const cake__resp_server_t *server)
{
    const cake__list_t *routes = &server->redirects.routes;
    return cake__list_is_empty(routes) ? NULL : CAKE_CONTAINER_OF(routes->next, route_t, link);
}

static void remove_route(cake__resp_server_t *server, route_t *route)
{
    (void)cake__map_remove_u64(&server->redirects.by_number, route->number);
    cake__list_remove(&route->link);
    cake__free(server->alloc, route);
}

static void renew_route(cake__resp_server_t *server, route_t *route)
{
    route->expires_ns = cake__deadline_ns(server->store->env, LEASE_MS);
    cake__list_remove(&route->link);
    cake__list_push_back(&server->redirects.routes, &route->link);
    start_timer(server);
}

static int add_route(cake__resp_server_t *server, uint64_t number, uint64_t target)
{
    cake__map_t *by_number = &server->redirects.by_number;
    if (by_number->count >= ROUTES_MAX || cake__map_get_u64(by_number, number) != NULL)
        return CAKE_EBUSY;
    route_t *route = cake__memdup(server->alloc, &(route_t){.number = number, .target = target}, sizeof *route);
    if (route == NULL || cake__map_put_u64(by_number, number, route) != 0) {
        cake__free(server->alloc, route);
        return CAKE_ENOMEM;
    }
    cake__list_init(&route->link);
    renew_route(server, route);
    return 0;
}

static int answer_open(cake__resp_server_t *server, cake_slice_t request, cake__buf_t *response)
{
    cake__reader_t reader = cake__reader(request.data, request.len);
    const uint64_t number = cake__get_u64(&reader);
    const cake__resp_client_t *target = cake__client_find(server, cake__get_u64(&reader));
    const cake_slice_t user = cake__get_string(&reader, SIZE_MAX);
    if (reader.err != 0)
        return CAKE_EPARSE;
    const open_result_t result = target == NULL                                        ? OPEN_NO_TARGET
                                 : cake__slice_equal(user, owner_of(&target->session)) ? OPEN_DONE
                                                                                       : OPEN_OTHER_USER;
    cake__put_u8(response, (uint8_t)result);
    return result == OPEN_DONE ? add_route(server, number, target->session.id) : 0;
}

void cake__redirect_on_call(cake_rpc_call_t *call, void *server)
{
    cake__query_accept(server, call, answer_open);
}

static void receive_for_target(cake__resp_server_t *server, const record_t *record, cake_slice_t keys)
{
    route_t *route = cake__map_get_u64(&server->redirects.by_number, record->route);
    cake__resp_client_t *target = route == NULL ? NULL : cake__client_find(server, route->target);
    if (target != NULL) {
        const bool has_gap = record->invalidations != route->invalidations + (record->type == RECORD_INVALIDATION);
        if (has_gap || record->type == RECORD_INVALIDATION)
            cake__tracking_push(&target->session, has_gap ? cake__slice(NULL, 0) : keys);
        route->invalidations = record->invalidations;
        renew_route(server, route);
    } else if (record->type != RECORD_CLOSE) {
        send_record(server, record->tracker, (record_t){RECORD_BROKEN, record->route, record->tracker, 0},
                    cake__slice(NULL, 0));
    }
    if (route != NULL && (target == NULL || record->type == RECORD_CLOSE))
        remove_route(server, route);
}

static void expire_routes(cake__resp_server_t *server)
{
    const uint64_t now_ns = cake__now_ns(server->store->env);
    route_t *route;
    while ((route = oldest_route(server)) != NULL && route->expires_ns <= now_ns) {
        cake__resp_client_t *target = cake__client_find(server, route->target);
        if (target != NULL)
            cake__protection_disconnect(target, "the node that sends its invalidations has been silent for 5 seconds");
        remove_route(server, route);
    }
    if (route != NULL)
        start_timer(server);
}

/* ---- Both nodes -------------------------------------------------------------------------------------------------- */

void cake__redirect_receive(cake__resp_server_t *server, cake_slice_t header, cake_slice_t keys)
{
    const uint8_t *bytes = header.data;
    if (header.len < HEADER_BYTES || bytes[0] > RECORD_BROKEN)
        return;
    const record_t record = {(record_type_t)bytes[0], cake__load_le(bytes + 1, 8), cake__load_le(bytes + 9, 8),
                             cake__load_le(bytes + 17, 8)};
    if (record.type != RECORD_BROKEN) {
        receive_for_target(server, &record, keys);
        return;
    }
    cake__resp_client_t *tracker = cake__client_find(server, record.tracker);
    if (tracker != NULL && record.route != 0 && tracker->session.tracking.route == record.route)
        break_route(&tracker->session);
}

void cake__redirects_maintain(cake__resp_server_t *server)
{
    if (!server->redirects.is_due)
        return;
    server->redirects.is_due = false;
    send_heartbeats(server);
    expire_routes(server);
}

static void on_timer(void *arg)
{
    cake__resp_server_t *server = arg;
    server->redirects.is_due = true;
    cake__step_request(&server->merging);
}

void cake__redirects_init(cake__resp_server_t *server)
{
    cake__list_init(&server->redirects.routes);
    cake__map_init(&server->redirects.by_number, server->alloc);
    server->redirects.timer = CAKE_TIMER_INIT(on_timer, server);
}

void cake__redirects_free(cake__resp_server_t *server)
{
    for (route_t *route; (route = oldest_route(server)) != NULL;)
        remove_route(server, route);
    cake__map_free(&server->redirects.by_number);
}
