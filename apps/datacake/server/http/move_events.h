/* http/move_events.h adds the moves of sharded keyspaces to the recent events of /status. */
#ifndef DATACAKE_SERVER_HTTP_MOVE_EVENTS_H
#define DATACAKE_SERVER_HTTP_MOVE_EVENTS_H

#include "server/http/request.h"

/* The caller repeats the call once a second. */
void move_events_tick(http_t *http);

#endif
