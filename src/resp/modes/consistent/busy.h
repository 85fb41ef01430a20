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
#ifndef CAKE_RESP_MODES_CONSISTENT_BUSY_H
#define CAKE_RESP_MODES_CONSISTENT_BUSY_H

#include <stdatomic.h>

#include <datacake/rpc.h>

#include "resp/scripts/function_stats.h"
#include "resp/session/context.h"
#include "resp/session/caller.h"

typedef enum cake__script_activity {
    CAKE__RUNS_NOTHING,
    CAKE__RUNS_SCRIPT,
    CAKE__RUNS_FUNCTION,
    CAKE__RUNS_KILLED, /* The script has been killed, and has not noticed yet. */
} cake__script_activity_t;

typedef struct cake__busy {

    atomic_bool is_warned; /* A step reads this member on any thread. */
    cake_timer_t timer;    /* The timer runs on the leader while a worker has an item. */
    uint64_t warning_ns;   /* The leader may repeat its warning at this time. */

} cake__busy_t;

/* The runner keeps this state. The worker shares the first two members with the event loop thread. */
typedef struct cake__running_script {
    _Atomic cake__script_activity_t activity;
    _Atomic uint64_t threshold_ns; /* The script causes BUSY errors from this time on. */
    uint64_t threshold_ms;         /* The current item has this value of busy-reply-threshold. */
    atomic_bool is_locked; /* The lock guards the next two members, and the event loop thread never waits for it. */
    cake__function_stats_t function; /* The worker runs this function, unless it has no name or `activity` differs. */
    uint64_t since_ns;
} cake__running_script_t;

/* ---- The client's node ---- */
/* Call this function for a command that has passed all other checks, before it runs or is queued. */
cake__outcome_t cake__busy_check(cake__resp_call_t *call);
bool cake__busy_is_inquiring(const cake__session_t *session);
void cake__busy_cancel(cake__session_t *session);
void cake__busy_serve_warning(cake_rpc_call_t *call, struct cake__consistent *consistent);

/* ---- The event loop thread of the leader ---- */
/* Call this function when an item is about to move to a worker. */
void cake__busy_watch(struct cake__consistent *consistent);
void cake__busy_serve_inquiry(cake_rpc_call_t *call, struct cake__consistent *consistent);

/* ---- The worker ---- */

/* Returns the callbacks of a session whose scripts SCRIPT KILL and FUNCTION KILL can abort. */
cake__script_ops_t cake__killable_script_ops(void);

#endif
