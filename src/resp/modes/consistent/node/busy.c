#include "resp/modes/consistent/node/busy.h"

#include "resp/modes/consistent/node/consistent.h"
#include "store/frontend.h"

#define POLL_MS    10u
#define WARNING_MS 200u
#define CALL_MS    1000u

#define BUSY_TEXT "BUSY Redis is busy running a script. You can only call %s KILL."

/* While the RPC is in flight, the RPC owns this struct. Otherwise the client owns it. */
typedef struct cake__inquiry {
    cake__consistent_t *consistent;
    cake__session_t *session; /* The session is NULL once the client has disconnected. */
    size_t in_flight;         /* This is the number of nodes that have not responded yet. */
    cake__script_activity_t victim;
    int response; /* The response is a cake__script_activity_t, or an error. */
    cake__function_stats_t function;
} inquiry_t;

/* ---- The leader -------------------------------------------------------------------------------------------------- */

static bool kill_scripts(const cake__consistent_t *consistent, cake__script_activity_t victim)
{
    bool has_killed = false;
    CAKE__SHARDS_FOR_EACH(shard, &consistent->sharding)
    {
        cake__script_activity_t activity = victim;
        has_killed |= atomic_compare_exchange_strong(&shard->runner->script.activity, &activity, CAKE__RUNS_KILLED);
    }
    return has_killed;
}

void cake__busy_kill_all(const cake__consistent_t *consistent)
{
    if (!cake__consistent_is_open(consistent))
        return;
    (void)kill_scripts(consistent, CAKE__RUNS_SCRIPT);
    (void)kill_scripts(consistent, CAKE__RUNS_FUNCTION);
}

/* A long script on a shard delays only that shard, so it causes no BUSY errors. */
static cake__script_activity_t handle_inquiry(const cake__consistent_t *consistent, cake__script_activity_t victim)
{
    if (consistent->home.runner == NULL)
        return CAKE__RUNS_NOTHING;
    if (victim != CAKE__RUNS_NOTHING && kill_scripts(consistent, victim))
        return victim;
    cake__running_script_t *script = &consistent->home.runner->script;
    const cake__script_activity_t activity = atomic_load(&script->activity);
    if (activity == CAKE__RUNS_KILLED || activity == victim ||
        cake__now_ns(consistent->store->env) < atomic_load(&script->threshold_ns))
        return CAKE__RUNS_NOTHING;
    return activity;
}

static cake__function_stats_t running_function(const cake__consistent_t *consistent)
{
    cake__running_script_t *script = consistent->home.runner == NULL ? NULL : &consistent->home.runner->script;
    if (script == NULL || atomic_load(&script->activity) != CAKE__RUNS_FUNCTION ||
        atomic_exchange(&script->is_locked, true))
        return (cake__function_stats_t){0};
    cake__function_stats_t function = script->function;
    const uint64_t since_ns = script->since_ns;
    atomic_store(&script->is_locked, false);
    const uint64_t now_ns = cake__now_ns(consistent->store->env);
    function.duration_ms = (now_ns - cake__min_u64(now_ns, since_ns)) / CAKE_NS_PER_MS;
    return function;
}

void cake__busy_serve_inquiry(cake_rpc_call_t *call, cake__consistent_t *consistent)
{
    const cake_slice_t body = cake_rpc_body(call);
    if (body.len == 0 || *(const uint8_t *)body.data > CAKE__RUNS_FUNCTION) {
        (void)cake_rpc_fail(call, CAKE_EPARSE, NULL);
        return;
    }
    const cake__function_stats_t function = running_function(consistent);
    const uint8_t activity =
        (uint8_t)handle_inquiry(consistent, (cake__script_activity_t)(*(const uint8_t *)body.data));
    cake__buf_t stats = {.alloc = consistent->alloc};
    if (function.running[0] != '\0')
        cake__function_stats_encode(&function, &stats);
    const cake_slice_t parts[] = {cake__slice(&activity, sizeof activity), cake__buf_slice(&stats)};
    (void)cake_rpc_replyv(call, parts, stats.len > 0 ? 2 : 1);
    cake__buf_free(&stats);
}

static void on_warning_sent(cake_reply_t *reply, void *arg)
{
    cake__consistent_t *consistent = arg;
    cake_reply_free(reply);
    consistent->context->calls--;
    cake__resp_context_check_closed(consistent->context);
}

static void warn_nodes(cake__consistent_t *consistent)
{
    atomic_store(&consistent->busy.is_warned, true);
    for (cake__peer_view_t view = {0}; cake__store_next_peer(consistent->store, &view);) {
        consistent->context->calls +=
            view.is_up && view.has_format_2 &&
            cake__store_call_path(consistent->store, view.node_id, "/" CAKE__RESP_SERVICE "/busy", NULL, 0, CALL_MS,
                                  on_warning_sent, consistent, NULL) == 0;
    }
}

static void on_poll(void *arg)
{
    cake__consistent_t *consistent = arg;
    cake__busy_t *busy = &consistent->busy;
    cake_env_t *env = consistent->store->env;
    if (!consistent->home.executor.is_busy)
        return;
    if (cake__now_ns(env) >= busy->warning_ns && handle_inquiry(consistent, CAKE__RUNS_NOTHING) != CAKE__RUNS_NOTHING) {
        busy->warning_ns = cake__deadline_ns(env, WARNING_MS);
        warn_nodes(consistent);
    }
    cake__timer_arm_ms(env, &busy->timer, POLL_MS);
}

void cake__busy_watch(cake__consistent_t *consistent)
{
    cake__busy_t *busy = &consistent->busy;
    busy->warning_ns = 0;
    if (busy->timer.is_armed)
        return;
    busy->timer = CAKE_TIMER_INIT(on_poll, consistent);
    cake__timer_arm_ms(consistent->store->env, &busy->timer, POLL_MS);
}

/* ---- The client's node ------------------------------------------------------------------------------------------- */

void cake__busy_serve_warning(cake_rpc_call_t *call, cake__consistent_t *consistent)
{
    atomic_store(&consistent->busy.is_warned, true);
    (void)cake_rpc_reply(call, NULL, 0);
}

bool cake__busy_is_inquiring(const cake__session_t *session)
{
    return session->consistent->inquiry != NULL && session->consistent->inquiry->in_flight > 0;
}

void cake__busy_cancel(cake__session_t *session)
{
    if (cake__busy_is_inquiring(session))
        session->consistent->inquiry->session = NULL;
    else if (session->consistent->inquiry != NULL)
        cake__free(session->context->alloc, session->consistent->inquiry);
    session->consistent->inquiry = NULL;
}

/* A kill outweighs another running script, which outweighs an error, which outweighs an idle node. */
static void add_response(inquiry_t *inquiry, int response)
{
    const bool has_killed = inquiry->victim != CAKE__RUNS_NOTHING && inquiry->response == (int)inquiry->victim;
    if (!has_killed && (response > CAKE__RUNS_NOTHING || inquiry->response == CAKE__RUNS_NOTHING))
        inquiry->response = response;
}

static void on_inquiry_response(cake_reply_t *reply, void *arg)
{
    inquiry_t *inquiry = arg;
    cake__consistent_t *consistent = inquiry->consistent;
    cake__reader_t body = cake__reader(cake_reply_body(reply).data, cake_reply_body(reply).len);
    const bool has_response = cake_reply_err(reply) == 0 && cake__reader_left(&body) > 0;
    add_response(inquiry, has_response ? cake__get_u8(&body) : CAKE_EUNCERTAIN);
    if (has_response)
        cake__function_stats_decode(&body, &inquiry->function);
    cake_reply_free(reply);
    consistent->context->calls--;
    if (--inquiry->in_flight == 0 && inquiry->session != NULL)
        cake__session_resume(inquiry->session);
    else if (inquiry->in_flight == 0)
        cake__free(consistent->alloc, inquiry);
    cake__resp_context_check_closed(consistent->context);
}

static void ask_leader(inquiry_t *inquiry, uint16_t leader)
{
    cake__consistent_t *consistent = inquiry->consistent;
    const uint8_t byte = (uint8_t)inquiry->victim;
    const cake_slice_t body = cake__slice(&byte, sizeof byte);
    if (leader == consistent->store->node->id) {
        inquiry->function = running_function(consistent);
        add_response(inquiry, (int)handle_inquiry(consistent, inquiry->victim));
    } else if (leader == 0 || cake__store_call_path(consistent->store, leader, "/" CAKE__RESP_SERVICE "/inquire", &body,
                                                    1, CALL_MS, on_inquiry_response, inquiry, NULL) != 0) {
        add_response(inquiry, CAKE_EUNAVAILABLE);
    } else {
        inquiry->in_flight++;
        consistent->context->calls++;
    }
}

/* Returns the response or an error. The result has no meaning while the client is inquiring. A kill goes to the leaders
 * of all shards. */
static int inquire(cake__session_t *session, cake__script_activity_t victim)
{
    cake__consistent_t *consistent = session->context->consistent;
    if (session->consistent->inquiry != NULL)
        return session->consistent->inquiry->response;
    inquiry_t *inquiry = session->consistent->inquiry = cake__malloc(consistent->alloc, sizeof *inquiry);
    if (inquiry == NULL)
        return CAKE_ENOMEM;
    *inquiry = (inquiry_t){consistent, session, .victim = victim, .response = CAKE__RUNS_NOTHING};
    CAKE__SHARDS_FOR_EACH(shard, &consistent->sharding)
    {
        if (shard->number == CAKE__HOME || victim != CAKE__RUNS_NOTHING)
            ask_leader(inquiry, cake__executor_leader(&shard->executor));
    }
    return inquiry->response;
}

/* Returns the kind of script that the command kills, or CAKE__RUNS_NOTHING. */
static cake__script_activity_t victim_of(const cake__resp_call_t *call)
{
    if (call->command->subcommands == NULL || call->argc != 2 || cake__session_of(call)->state.is_in_multi ||
        cake__command_resolve(call->command, call->argv, call->argc)->role != ROLE_KILL)
        return CAKE__RUNS_NOTHING;
    return call->command->role == ROLE_FUNCTION ? CAKE__RUNS_FUNCTION : CAKE__RUNS_SCRIPT;
}

static void reply_to_kill(const cake__resp_call_t *call, int response)
{
    if (response < 0)
        cake__reply_error(&call->reply, "UNCERTAIN the leader has not responded; the script may still be running");
    else if (response == CAKE__RUNS_NOTHING)
        cake__reply_error(&call->reply, "NOTBUSY No scripts in execution right now.");
    else
        cake__reply_ok(&call->reply);
}

static bool is_function_stats(const cake__resp_call_t *call)
{
    return call->command->role == ROLE_FUNCTION && call->argc == 2 && cake__arg_is(call->argv[1], "stats") &&
           !cake__session_of(call)->state.is_in_multi;
}

/* Returns false if no function runs. The leader can then run the command. */
static bool reply_running_function(const cake__resp_call_t *call)
{
    const inquiry_t *inquiry = cake__session_of(call)->consistent->inquiry;
    const cake__function_stats_t function = inquiry != NULL ? inquiry->function : (cake__function_stats_t){0};
    if (function.running[0] != '\0')
        cake__function_stats_reply(&call->reply, &function);
    return function.running[0] != '\0';
}

cake__outcome_t cake__busy_check(cake__resp_call_t *call)
{
    cake__session_t *session = cake__session_of(call);
    cake__consistent_t *consistent = session->context->consistent;
    if (session->consistent->admitted_command == session->state.commands + 1)
        return CAKE__PROCEED;
    const cake__script_activity_t victim = victim_of(call);
    if (victim == CAKE__RUNS_NOTHING && !is_function_stats(call) &&
        (!atomic_load(&consistent->busy.is_warned) || cake__has_flag(call, CMD_ALLOW_BUSY))) {
        session->consistent->admitted_command = session->state.commands + 1;
        return CAKE__PROCEED;
    }
    if (consistent->context->phase.is_reading)
        return CAKE__ELSEWHERE;
    const int response = inquire(session, victim);
    if (cake__busy_is_inquiring(session))
        return CAKE__AGAIN;
    if (is_function_stats(call) && reply_running_function(call))
        return CAKE__DONE;
    if (response > CAKE__RUNS_NOTHING && response != (int)victim) {
        const bool is_exec = call->command->role == ROLE_EXEC;
        cake__reply_error(&call->reply, "%s" BUSY_TEXT, is_exec ? "EXECABORT Transaction discarded because of: " : "",
                          response == CAKE__RUNS_SCRIPT ? "SCRIPT" : "FUNCTION");
        return CAKE__REJECTED;
    }
    if (victim != CAKE__RUNS_NOTHING) {
        reply_to_kill(call, response);
        return CAKE__DONE;
    }
    atomic_store(&consistent->busy.is_warned, false);
    session->consistent->admitted_command = session->state.commands + 1;
    return CAKE__PROCEED;
}
