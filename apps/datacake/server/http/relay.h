/* http/relay.h passes a request with ?node=ID to that node, through the port for other nodes.
 *
 * The target runs the same route on a request without a connection, and checks the rights of the same user. Only a
 * route with relay_timeout_ms accepts the parameter. Such a route must read neither headers nor a body, and must
 * respond with JSON in one piece. The messages are JSON, and only the target accepts the call (common/addressee.h):
 *
 *   call   {"is_post": true, "target": "/verify", "user": "anna"}
 *   reply  {"status": 200, "body": "..."}
 *
 * "user" is missing if the client has all rights. A node before version 0.5.0 has no such service, and the client then
 * gets status 501. */
#ifndef DATACAKE_APP_HTTP_RELAY_H
#define DATACAKE_APP_HTTP_RELAY_H

#include "server/http/request.h"

/* ---- The node of the client -------------------------------------------------------------------------------------- */

/* Returns whether the request names another node, or an invalid one. relay_finish then replaces the route's finish. */
bool relay_is_requested(const request_t *request);
httpd_next_t relay_finish(request_t *request);

/* ---- The target -------------------------------------------------------------------------------------------------- */

/* These functions replace those of httpd for a request whose member `relayed` is set. */
void relay_resume(struct relayed *relayed);
bool relay_is_abandoned(const struct relayed *relayed);
httpd_next_t relay_respond(struct relayed *relayed, const httpd_answer_t *response);

/* Returns the result of cake_node_add_service. */
int relay_service_start(http_t *http);
/* Waits for the relayed requests, so call it after the store has closed, and before http_stop. http may be NULL. */
void relay_service_stop(http_t *http);

#endif
