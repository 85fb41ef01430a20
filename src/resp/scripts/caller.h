/* caller.h: what scripts need from the code that runs them. A caller whose command table has the rows of this module
 * must point to the first member of a cake__script_ops_t. */
#ifndef CAKE_RESP_SCRIPTS_CALLER_H
#define CAKE_RESP_SCRIPTS_CALLER_H

#include "resp/commands/call.h"

#define CAKE__SCRIPT_KILLED   "Script killed by user with SCRIPT KILL; nothing was written"
#define CAKE__FUNCTION_KILLED "Script killed by user with FUNCTION KILL; nothing was written"

typedef struct cake__scripts cake__scripts_t;

typedef enum cake__script_kind { CAKE__SCRIPT_EVAL, CAKE__SCRIPT_FUNCTION } cake__script_kind_t;

/* The caller fills this struct when a script begins, and gets it back when the script ends. */
typedef struct cake__script_start {
    uint64_t since_ns; /* The time limit counts from this time. */
    uint64_t limit_ms;
    uint64_t seed; /* math.random starts from this number and the number of earlier scripts. */
    unsigned db;   /* The script may select other databases, so the caller returns to this one. */
} cake__script_start_t;

typedef struct cake__script_ops {
    cake__caller_ops_t caller;

    /* Returns where the Lua state is kept. The first script creates it, and the owner calls cake__scripts_free. */
    cake__scripts_t **(*state)(const cake__resp_call_t *call);
    void (*begin)(cake__resp_call_t *call, cake__script_kind_t kind, cake__script_start_t *out);
    /* Returns whether SCRIPT KILL or FUNCTION KILL has aborted the running script. */
    bool (*is_killed)(const cake__resp_call_t *call);
    /* Returns whether the script has been killed, in which case it must fail even if it has finished. After a timeout,
     * the caller may run the script again on a thread where it gets more time. */
    bool (*end)(cake__resp_call_t *call, const cake__script_start_t *start, bool has_timed_out);

    /* The remaining functions receive the call of a command within the script. */

    /* Returns false after an error reply if the user may not run the command. */
    bool (*check)(cake__resp_call_t *call);
    /* Works like `check` for a command that is about to run. Pauses the transaction if the script has to wait. */
    bool (*admit)(cake__resp_call_t *call);
    /* Returns whether the command has blocked, and undoes that. */
    bool (*cancel_block)(cake__resp_call_t *call);
    /* Reports the finished command for statistics and MONITOR. */
    void (*record)(const cake__resp_call_t *call, bool is_rejected);
    bool (*has_db)(const cake__resp_call_t *call, int64_t number);
} cake__script_ops_t;

extern const cake__command_t cake__eval_commands[], cake__function_commands[];

static inline const cake__script_ops_t *cake__script_ops(const cake__resp_call_t *call)
{
    return (const cake__script_ops_t *)call->caller->ops;
}

#endif
