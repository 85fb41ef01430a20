#include "resp/session/caller.h"

#include "resp/session/rights.h"
#include "resp/session/commands.h"
#include "resp/session/events.h"

#define SCRIPT_MS 50u /* A script runs this long before it is moved to the script thread (step.h). */

/* ---- Commands ---------------------------------------------------------------------------------------------------- */

static cake__block_state_t block_state(const cake__resp_call_t *call)
{
    const cake__session_t *session = cake__session_of(call);
    if (session->state.is_in_multi)
        return CAKE__BLOCK_FORBIDDEN;
    return session->state.blocked_until_ms != 0 ? CAKE__BLOCK_RESUMED : CAKE__BLOCK_ALLOWED;
}

static bool block(cake__resp_call_t *call, uint64_t until_ms)
{
    cake__session_t *session = cake__session_of(call);
    if (session->state.blocked_until_ms == 0)
        session->state.blocked_until_ms = until_ms;
    session->blocking.is_requested = call->txn->now_ms < session->state.blocked_until_ms;
    return session->blocking.is_requested;
}

static unsigned selected_db(const cake__resp_call_t *call)
{
    return cake__session_of(call)->state.db;
}

static bool parse_target_db(cake__resp_call_t *call, cake_slice_t arg, cake_slice_t key, unsigned *db)
{
    const cake__session_t *session = cake__session_of(call);
    int64_t number;
    if (!cake__arg_integer(call, arg, &number))
        return false;
    if (call->caller->has_one_db && number != 0)
        return cake__reject(call, "ERR the Cluster port has only database 0; send this command to the Redis port");
    if (number >= 0 && number < CAKE_REDIS_DBS_MAX && !session->context->dbs[number].capabilities.has_dataset) {
        cake__reply_error(&call->reply,
                          "ERR database %u is not in mode consistent. A command can change two databases only if both "
                          "are (--redis-db N=consistent); see: datacake help convert",
                          (unsigned)number);
        return false;
    }
    if (!cake__arg_db(call, arg, db))
        return false;
    if (((session->context->fenced_dbs | session->context->held_dbs) >> *db & 1) != 0) {
        cake__reply_error(&call->reply, "MISCONF database %u " CAKE__FENCED_PROBLEM, *db);
        return false;
    }
    if (cake__may_update(session, *db, key))
        return true;
    cake__reply_error(&call->reply, "NOPERM User %s has no permissions to change these keys of database %u",
                      cake__user_name(session), *db);
    return false;
}

static void drop_keyspaces(cake__resp_call_t *call, bool is_all)
{
    cake__session_of(call)->context->phase.drops = is_all ? CAKE__DROPS_ALL : CAKE__DROPS_ONE;
}

static bool may_run_subcommand(cake__resp_call_t *call, const cake__command_t *subcommand)
{
    return (subcommand->flags & CMD_ADMIN) == 0 || cake__is_admin(call);
}

static uint64_t stream_node_entries(const cake__resp_call_t *call)
{
    const cake__resp_db_t *db = cake__selected_db(cake__session_of(call));
    return db->mode->settings(db).stream_batch;
}

/* ---- Scripts ----------------------------------------------------------------------------------------------------- */

static cake__scripts_t **script_state(const cake__resp_call_t *call)
{
    return &cake__session_of(call)->context->scripts;
}

static bool may_move_to_script_thread(const cake__resp_call_t *call)
{
    const cake__resp_context_t *context = cake__session_of(call)->context;
    return context->script_timeout_ms > SCRIPT_MS && !context->phase.is_on_script_thread &&
           (context->store->reads_anywhere || call->db.has_dataset);
}

/* The scripts of one transaction share the time before they are moved. */
static void begin_script(cake__resp_call_t *call, cake__script_kind_t kind, cake__script_start_t *out)
{
    const cake__session_t *session = cake__session_of(call);
    cake__resp_context_t *context = session->context;
    out->since_ns = may_move_to_script_thread(call) ? context->phase.now_ns : cake__now_ns(context->store->env);
    out->limit_ms = cake__min_u64((uint64_t)context->script_timeout_ms,
                                  context->phase.is_on_script_thread ? UINT64_MAX : SCRIPT_MS);
    out->seed = context->txn.run;
    out->db = session->state.db;
}

/* Only the runner of the consistent databases can kill a script, and it replaces this function. */
static bool is_script_killed(const cake__resp_call_t *call)
{
    return false;
}

static bool end_script(cake__resp_call_t *call, const cake__script_start_t *start, bool has_timed_out)
{
    cake__session_t *session = cake__session_of(call);
    if (has_timed_out && may_move_to_script_thread(call))
        session->slow_command = session->state.commands + 1;
    session->state.db = start->db;
    return false;
}

/* A script that overtakes a write is paused at its first command that may not, and starts again after the write. */
static bool admit_nested(cake__resp_call_t *call)
{
    cake__session_t *session = cake__session_of(call);
    if (!session->context->phase.is_writing || session->context->host->may_overtake(call))
        return cake__command_admit(call);
    cake__session_defer(session);
    cake__txn_fail(call->txn, CAKE__PAUSED);
    return false;
}

static bool cancel_block(cake__resp_call_t *call)
{
    cake__session_t *session = cake__session_of(call);
    if (!session->blocking.is_requested)
        return false;
    session->blocking.is_requested = false;
    if (call->db.has_dataset)
        session->state.blocked_until_ms = 0;
    return true;
}

static void record_nested(const cake__resp_call_t *call, bool is_rejected)
{
    cake__command_record(call, is_rejected, 0);
}

static bool has_db(const cake__resp_call_t *call, int64_t number)
{
    const int64_t count = call->caller->has_one_db ? 1 : CAKE_REDIS_DBS_MAX;
    return number >= 0 && number < count && cake__session_of(call)->context->dbs[number].exists;
}

const cake__script_ops_t cake__session_ops = {
    .caller.wants_events = cake__is_notified,
    .caller.notify = cake__notify,
    .caller.block_state = block_state,
    .caller.block = block,
    .caller.selected_db = selected_db,
    .caller.parse_target_db = parse_target_db,
    .caller.drop_keyspaces = drop_keyspaces,
    .caller.may_run_subcommand = may_run_subcommand,
    .caller.stream_node_entries = stream_node_entries,
    .state = script_state,
    .begin = begin_script,
    .is_killed = is_script_killed,
    .end = end_script,
    .check = cake__command_check,
    .admit = admit_nested,
    .cancel_block = cancel_block,
    .record = record_nested,
    .has_db = has_db,
};
