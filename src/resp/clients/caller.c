#include "resp/clients/caller.h"

#include "resp/clients/rights.h"
#include "resp/clients/session.h"

#define SCRIPT_MS 50u /* A script runs this long before it is moved to the script thread (step.h). */

extern const cake__command_t cake__census_commands[], cake__channel_commands[], cake__client_commands[],
    cake__info_commands[], cake__level_commands[], cake__multi_commands[], cake__rights_commands[],
    cake__sentinel_commands[], cake__session_commands[], cake__settings_commands[], cake__statistics_commands[];

const cake__command_t *const cake__server_commands[] = {
    cake__census_commands,     cake__channel_commands,
    cake__client_commands,     cake__eval_commands,
    cake__function_commands,   cake__info_commands,
    cake__level_commands,      cake__multi_commands,
    cake__rights_commands,     cake__sentinel_commands,
    cake__session_commands,    cake__settings_commands,
    cake__statistics_commands, NULL,
};

/* ---- Commands ---------------------------------------------------------------------------------------------------- */

static cake__block_state_t block_state(const cake__resp_call_t *call)
{
    const cake__resp_client_t *client = cake__client_of(call);
    if (client->is_in_multi)
        return CAKE__BLOCK_FORBIDDEN;
    return client->waits_until_ms != 0 ? CAKE__BLOCK_RESUMED : CAKE__BLOCK_ALLOWED;
}

static bool block(cake__resp_call_t *call, uint64_t until_ms)
{
    cake__resp_client_t *client = cake__client_of(call);
    if (client->waits_until_ms == 0)
        client->waits_until_ms = until_ms;
    client->wants_to_wait = call->txn->now_ms < client->waits_until_ms;
    return client->wants_to_wait;
}

static unsigned selected_db(const cake__resp_call_t *call)
{
    return cake__client_of(call)->db;
}

static bool parse_target_db(cake__resp_call_t *call, cake_slice_t arg, cake_slice_t key, unsigned *db)
{
    const cake__resp_client_t *client = cake__client_of(call);
    int64_t number;
    if (!cake__arg_integer(call, arg, &number))
        return false;
    if (number >= 0 && number < CAKE_REDIS_DBS_MAX && !client->server->dbs[number].is_consistent) {
        cake__reply_error(&call->reply,
                          "ERR database %u is not in mode consistent. A command can change two databases only if both "
                          "are (--redis-db N=consistent)",
                          (unsigned)number);
        return false;
    }
    if (!cake__arg_db(call, arg, db))
        return false;
    if (cake__may_update(client, *db, key))
        return true;
    cake__reply_error(&call->reply, "NOPERM User %s has no permissions to change these keys of database %u",
                      cake__user_name(client), *db);
    return false;
}

static void drop_keyspaces(cake__resp_call_t *call, bool is_all)
{
    cake__client_of(call)->server->step.drops = is_all ? CAKE__DROPS_ALL : CAKE__DROPS_ONE;
}

static bool may_run_subcommand(cake__resp_call_t *call, const cake__command_t *subcommand)
{
    return (subcommand->flags & CMD_ADMIN) == 0 || cake__is_admin(call);
}

static uint64_t stream_node_entries(const cake__resp_call_t *call)
{
    return cake__client_of(call)->server->consistent.status.settings[CAKE__SETTING_STREAM_BATCH];
}

/* ---- Scripts ----------------------------------------------------------------------------------------------------- */

static cake__scripts_t **script_state(const cake__resp_call_t *call)
{
    return &cake__client_of(call)->server->scripts;
}

static bool may_move_to_script_thread(const cake__resp_call_t *call)
{
    const cake__resp_server_t *server = cake__client_of(call)->server;
    return server->script_timeout_ms > SCRIPT_MS && !server->step.is_on_script_thread &&
           (server->store->reads_anywhere || call->db.has_dataset);
}

static bool is_killable(const cake__resp_call_t *call)
{
    return call->db.has_dataset && cake__client_of(call)->server->step.is_on_script_thread;
}

/* The scripts of one transaction share the time before they are moved. */
static void begin_script(cake__resp_call_t *call, cake__script_kind_t kind, cake__script_start_t *out)
{
    const cake__resp_client_t *client = cake__client_of(call);
    cake__resp_server_t *server = client->server;
    out->since_ns = may_move_to_script_thread(call) ? server->step.now_ns : cake__now_ns(server->store->env);
    out->limit_ms =
        cake__min_u64((uint64_t)server->script_timeout_ms, server->step.is_on_script_thread ? UINT64_MAX : SCRIPT_MS);
    out->seed = server->txn.run;
    out->db = client->db;
    if (is_killable(call))
        cake__busy_begin_script(server, kind == CAKE__SCRIPT_FUNCTION ? CAKE__RUNS_FUNCTION : CAKE__RUNS_SCRIPT);
}

static bool is_script_killed(const cake__resp_call_t *call)
{
    return atomic_load(&cake__client_of(call)->server->consistent.busy.activity) == CAKE__RUNS_KILLED;
}

static bool end_script(cake__resp_call_t *call, const cake__script_start_t *start, bool has_timed_out)
{
    cake__resp_client_t *client = cake__client_of(call);
    if (has_timed_out && may_move_to_script_thread(call))
        client->slow_command = client->commands + 1;
    client->db = start->db;
    return is_killable(call) && cake__busy_end_script(client->server);
}

static bool admit_nested(cake__resp_call_t *call)
{
    return cake__overtaking_admits(call) && cake__command_admit(call);
}

static bool cancel_block(cake__resp_call_t *call)
{
    cake__resp_client_t *client = cake__client_of(call);
    if (!client->wants_to_wait)
        return false;
    client->wants_to_wait = false;
    if (call->db.has_dataset)
        client->waits_until_ms = 0;
    return true;
}

static void record_nested(const cake__resp_call_t *call, bool is_rejected)
{
    cake__nested_record(call, is_rejected, 0);
}

static bool has_db(const cake__resp_call_t *call, int64_t number)
{
    return number >= 0 && number < CAKE_REDIS_DBS_MAX && cake__client_of(call)->server->dbs[number].is_there;
}

const cake__script_ops_t cake__client_ops = {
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
