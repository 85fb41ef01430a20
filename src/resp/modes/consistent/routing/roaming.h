/* roaming.h: which commands may use keys outside the slot of their declared keys. Such a command *roams*.
 *
 * Only a run shows whether a script roams, so a node remembers what the leaders have reported. It assumes that an
 * unknown script roams. Any thread may call these functions. */
#ifndef CAKE_RESP_MODES_CONSISTENT_ROUTING_ROAMING_H
#define CAKE_RESP_MODES_CONSISTENT_ROUTING_ROAMING_H

#include "resp/modes/consistent/routing/route_parts.h"

/* Returns the ID of the script in route->request, CAKE__ALWAYS_ROAMS, or 0 if the command names all its keys. */
uint64_t cake__roaming_id(const cake__routing_t *route, const cake__command_t *command);
bool cake__may_roam(const cake__routing_t *route, uint64_t id);
/* Notes the outcome of a run. A script that has roamed once keeps that mark. */
void cake__roaming_note(const cake__routing_t *route, uint64_t id, bool has_roamed);

#endif
