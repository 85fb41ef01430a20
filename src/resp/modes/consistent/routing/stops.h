/* stops.h: which scripts of this node's clients have stopped the shards with exclusive runs (exclusive_run.h). */
#ifndef CAKE_RESP_MODES_CONSISTENT_ROUTING_STOPS_H
#define CAKE_RESP_MODES_CONSISTENT_ROUTING_STOPS_H

#include "resp/modes/consistent/routing/route_parts.h"

/* Sets the name under which the route's runs count. The function suits cake__route_compute. */
void cake__stops_name(cake__routing_t *route);
/* Counts a run of the route that has just ended. */
void cake__stops_note(const cake__routing_t *route, uint64_t duration_ns);

#endif
