/* routes.h: the table of all routes of the HTTP API. */
#ifndef DATACAKE_APP_SERVER_ROUTES_H
#define DATACAKE_APP_SERVER_ROUTES_H

#include "server/http/request.h"

extern const route_t http_routes[];
extern const size_t http_route_count;

#endif
