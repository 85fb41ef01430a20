/* running_script.h: the state of the script on the leader's worker. The event loop thread reads that state for BUSY
 * errors, and changes it to kill the script (busy.h). */
#ifndef CAKE_RESP_MODES_CONSISTENT_LEADER_RUNNING_SCRIPT_H
#define CAKE_RESP_MODES_CONSISTENT_LEADER_RUNNING_SCRIPT_H

#include <stdatomic.h>

#include "resp/scripts/function_stats.h"
#include "resp/session/context.h"
#include "resp/session/caller.h"

typedef enum cake__script_activity {
    CAKE__RUNS_NOTHING,
    CAKE__RUNS_SCRIPT,
    CAKE__RUNS_FUNCTION,
    CAKE__RUNS_KILLED, /* The script has been killed, and has not noticed yet. */
} cake__script_activity_t;

/* The runner keeps this state. The worker shares the first two members with the event loop thread. */
typedef struct cake__running_script {
    _Atomic cake__script_activity_t activity;
    _Atomic uint64_t threshold_ns; /* The script causes BUSY errors from this time on. */
    uint64_t threshold_ms;         /* The current item has this value of busy-reply-threshold. */
    atomic_bool is_locked; /* The lock guards the next two members, and the event loop thread never waits for it. */
    cake__function_stats_t function; /* The worker runs this function, unless it has no name or `activity` differs. */
    uint64_t since_ns;
} cake__running_script_t;

/* Returns the callbacks of a session whose scripts SCRIPT KILL and FUNCTION KILL can abort. */
cake__script_ops_t cake__killable_script_ops(void);

#endif
