/* busy.h: BUSY errors, SCRIPT KILL and FUNCTION KILL for the consistent databases.
 *
 * A long script occupies a worker of the leader, and all items wait behind it. The nodes therefore use two RPCs that
 * bypass the group. When the script passes its threshold, the leader sends a *warning* to every node, and repeats it
 * while the script runs. A warned node sends an *inquiry* to the leader before each command, and rejects the command if
 * the script is still running. The first other response ends the warning. A late warning thus costs one round trip, and
 * never causes a BUSY error after the script has ended. SCRIPT KILL is an inquiry too, and needs no warning.
 *
 *      warning     no bytes, and an empty response
 *      inquiry     u8 the kind of script to kill, or CAKE__RUNS_NOTHING
 *      response    u8 the kind of script that has been killed or that is past its threshold, or CAKE__RUNS_NOTHING */
#ifndef CAKE_RESP_CONSISTENT_BUSY_H
#define CAKE_RESP_CONSISTENT_BUSY_H

#include <stdatomic.h>

#include <datacake/rpc.h>

#include "resp/clients/client.h"

typedef enum cake__script_activity {
    CAKE__RUNS_NOTHING,
    CAKE__RUNS_SCRIPT,
    CAKE__RUNS_FUNCTION,
    CAKE__RUNS_KILLED, /* The script has been killed, and has not noticed yet. */
} cake__script_activity_t;

typedef struct cake__busy {
    /* The real server uses these members. */
    atomic_bool is_warned; /* A step reads this member on any thread. */
    cake_timer_t timer;    /* The timer runs on the leader while a worker has an item. */
    uint64_t warning_ns;   /* The leader may repeat its warning at this time. */

    /* The runner's server uses these members. The worker shares the first two with the event loop thread. */
    _Atomic cake__script_activity_t activity;
    _Atomic uint64_t threshold_ns; /* The script causes BUSY errors from this time on. */
    uint64_t threshold_ms;         /* This is the setting busy-reply-threshold of the current item. */
} cake__busy_t;

typedef enum cake__busy_verdict {
    CAKE__BUSY_PASSED,     /* The command may run. */
    CAKE__BUSY_NEEDS_LOOP, /* The check has to be repeated on the event loop thread. */
    CAKE__BUSY_INQUIRING,  /* The client continues when the leader has responded. */
    CAKE__BUSY_REJECTED,   /* The command has an error as its reply. */
    CAKE__BUSY_ANSWERED,   /* The command was SCRIPT KILL or FUNCTION KILL, and has its reply. */
} cake__busy_verdict_t;

/* ---- The client's node ---- */
/* Call this function for a command that has passed all other checks, before it runs or is queued. */
cake__busy_verdict_t cake__busy_check(cake__resp_call_t *call);
bool cake__busy_is_inquiring(const cake__resp_client_t *client);
void cake__busy_drop(cake__resp_client_t *client);
void cake__busy_serve_warning(cake_rpc_call_t *call, void *server);

/* ---- The event loop thread of the leader ---- */
/* Call this function when an item is about to move to a worker. */
void cake__busy_watch(struct cake__resp_server *server);
void cake__busy_serve_inquiry(cake_rpc_call_t *call, void *server);

/* ---- The worker, which passes the runner's server ---- */
void cake__busy_begin_script(struct cake__resp_server *server, cake__script_activity_t activity);
/* Returns whether the script has been killed, in which case it must fail even if it has finished. */
bool cake__busy_end_script(struct cake__resp_server *server);

#endif
