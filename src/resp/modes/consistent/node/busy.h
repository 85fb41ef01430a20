/* busy.h: BUSY errors, SCRIPT KILL and FUNCTION KILL for the consistent databases.
 *
 * A long script occupies a worker of the leader, and all items wait behind it. The nodes therefore use two RPCs that
 * bypass the group. When the script passes its threshold, the leader sends a *warning* to every node, and repeats it
 * while the script runs. A warned node sends an *inquiry* to the leader before each command, and rejects the command if
 * the script is still running. The first other response ends the warning. A late warning thus costs one round trip, and
 * never causes a BUSY error after the script has ended. SCRIPT KILL and FUNCTION STATS are inquiries too, and need no
 * warning.
 *
 *      warning     no bytes, and an empty response
 *      inquiry     u8 the kind of script to kill, or CAKE__RUNS_NOTHING
 *      response    u8 the kind of script that has been killed or that is past its threshold, or CAKE__RUNS_NOTHING
 *                  | the statistics of a running function (function_stats.h), which version 0.3.0 omits */
#ifndef CAKE_RESP_MODES_CONSISTENT_NODE_BUSY_H
#define CAKE_RESP_MODES_CONSISTENT_NODE_BUSY_H

#include <datacake/rpc.h>

#include "resp/modes/consistent/shards/shards.h"

/* ---- The client's node ---- */
/* Call this function for a command that has passed all other checks, before it runs or is queued. */
cake__outcome_t cake__busy_check(cake__resp_call_t *call);
bool cake__busy_is_inquiring(const cake__session_t *session);
void cake__busy_cancel(cake__session_t *session);
void cake__busy_serve_warning(cake_rpc_call_t *call, struct cake__consistent *consistent);

/* ---- The event loop thread of the leader ---- */
/* Call this function when an item is about to move to a worker. */
void cake__busy_watch(struct cake__consistent *consistent);
/* Aborts the scripts and functions that run on this node. */
void cake__busy_kill_all(const struct cake__consistent *consistent);
void cake__busy_serve_inquiry(cake_rpc_call_t *call, struct cake__consistent *consistent);

#endif
