/* exclusive_run.h: running a unit across shards once, while the shards run nothing else.
 *
 * Rounds (hosted.c) repeat a unit for each dependent call, and need the same calls in each run. If they do not pay,
 * the host waits for the result of each call instead:
 *
 *   exclusive.c       the node's turn, the claims on all shards, and the outcome
 *   exclusive_run.c   one run, in which the node passes the calls and results between the leaders (formats/dialog.h)
 *
 * The run is an ordinary two-phase commit whose items stay open. The host decides only after the node has seen the
 * prepares of all owners, and an owner prepares only the calls that the node has passed to that same unit. */
#ifndef CAKE_RESP_MODES_CONSISTENT_ROUTING_EXCLUSIVE_RUN_H
#define CAKE_RESP_MODES_CONSISTENT_ROUTING_EXCLUSIVE_RUN_H

#include "resp/modes/consistent/routing/hosted.h"

/* exclusive.c */
/* Starts the next attempt of the script, or waits until the other scripts of this node have had their runs. */
void cake__exclusive_start(cake__routing_t *route);
/* Lets the next route of this node have an exclusive run, if it is this route's turn. */
void cake__exclusive_end_turn(cake__routing_t *route);

/* Makes the next attempts wait for the leader of this shard, and for all its locks. */
static inline void cake__exclusive_note_need(cake__routing_t *route, uint16_t shard)
{
    route->hosting.exclusivity.needed_shard = shard;
    route->hosting.exclusivity.has_needed_shard = true;
}

/* exclusive_run.c */
/* Sends the items of all parts. The route takes its step when all verdicts have arrived. Returns false if there is no
 * memory. */
bool cake__exclusive_run_begin(cake__routing_t *route);
/* The verdict or the error of a part has arrived. */
void cake__exclusive_run_note_verdict(cake__route_part_t *part);
/* Ends the dialogs, and frees the run. Returns the part that has caused the outcome, which is the host after a
 * decision. */
cake__route_part_t *cake__exclusive_run_end(cake__routing_t *route);

#endif
