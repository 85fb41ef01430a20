#include "resp/consistent/busy.h"

#include "resp/clients/rights.h"
#include "resp/consistent/runner.h"
#include "store/frontend.h"

#define POLL_MS          10u
#define WARNING_MS       200u
#define CALL_MS          1000u
#define THRESHOLD_MAX_MS 5000u /* A command that waited much longer would time out with a misleading error. */

#define BUSY_TEXT "BUSY Redis is busy running a script. You can only call %s KILL."

/* While the RPC is in flight, the RPC owns this struct. Otherwise the client owns it. */
typedef struct cake__inquiry {
    cake__resp_server_t *server;
    cake__resp_client_t *client; /* This is NULL once the client has disconnected. */
    bool is_in_flight;
    int response; /* This is a cake__script_activity_t, or an error. */
} inquiry_t;

/* ---- The worker -------------------------------------------------------------------------------------------------- */

/* A script that reaches its time limit at the threshold causes no BUSY errors. */
void cake__busy_begin_script(cake__resp_server_t *server, cake__script_activity_t activity)
{
    cake__busy_t *busy = &server->consistent.busy;
    const uint64_t threshold_ms = cake__min_u64(busy->threshold_ms, THRESHOLD_MAX_MS);
    atomic_store(&busy->threshold_ns, threshold_ms < (uint64_t)server->script_timeout_ms
                                          ? cake__deadline_ns(server->store->env, threshold_ms)
                                          : CAKE_NEVER);
    atomic_store(&busy->activity, activity);
}

bool cake__busy_end_script(cake__resp_server_t *server)
{
    return atomic_exchange(&server->consistent.busy.activity, CAKE__RUNS_NOTHING) == CAKE__RUNS_KILLED;
}

/* ---- The leader -------------------------------------------------------------------------------------------------- */

static cake__script_activity_t answer_inquiry(const cake__resp_server_t *server, cake__script_activity_t victim)
{
    if (server->consistent.runner == NULL)
        return CAKE__RUNS_NOTHING;
    cake__busy_t *busy = &server->consistent.runner->server->consistent.busy;
    cake__script_activity_t activity = victim;
    if (victim != CAKE__RUNS_NOTHING && atomic_compare_exchange_strong(&busy->activity, &activity, CAKE__RUNS_KILLED))
        return victim;
    activity = atomic_load(&busy->activity);
    if (activity == CAKE__RUNS_KILLED || activity == victim ||
        cake__now_ns(server->store->env) < atomic_load(&busy->threshold_ns))
        return CAKE__RUNS_NOTHING;
    return activity;
}

void cake__busy_serve_inquiry(cake_rpc_call_t *call, void *server)
{
    const cake_slice_t body = cake_rpc_body(call);
    if (body.len == 0 || *(const uint8_t *)body.data > CAKE__RUNS_FUNCTION) {
        (void)cake_rpc_fail(call, CAKE_EPARSE, NULL);
        return;
    }
    const uint8_t response = (uint8_t)answer_inquiry(server, (cake__script_activity_t)(*(const uint8_t *)body.data));
    (void)cake_rpc_reply(call, &response, sizeof response);
}

static void on_warning_sent(cake_reply_t *reply, void *arg)
{
    cake__resp_server_t *server = arg;
    cake_reply_free(reply);
    server->relay.calls--;
    cake__server_check_ended(server);
}

static void warn_nodes(cake__resp_server_t *server)
{
    atomic_store(&server->consistent.busy.is_warned, true);
    for (cake__peer_view_t view = {0}; cake__store_next_peer(server->store, &view);) {
        server->relay.calls += view.is_up && view.has_format_2 &&
                               cake__store_call_path(server->store, view.node_id, "/" CAKE__RELAY_SERVICE "/busy", NULL,
                                                     0, CALL_MS, on_warning_sent, server, NULL) == 0;
    }
}

static void on_poll(void *arg)
{
    cake__resp_server_t *server = arg;
    cake__busy_t *busy = &server->consistent.busy;
    cake_env_t *env = server->store->env;
    if (!server->consistent.executor.is_busy)
        return;
    if (cake__now_ns(env) >= busy->warning_ns && answer_inquiry(server, CAKE__RUNS_NOTHING) != CAKE__RUNS_NOTHING) {
        busy->warning_ns = cake__deadline_ns(env, WARNING_MS);
        warn_nodes(server);
    }
    cake__timer_arm_ms(env, &busy->timer, POLL_MS);
}

void cake__busy_watch(cake__resp_server_t *server)
{
    cake__busy_t *busy = &server->consistent.busy;
    busy->warning_ns = 0;
    if (busy->timer.is_armed)
        return;
    busy->timer = CAKE_TIMER_INIT(on_poll, server);
    cake__timer_arm_ms(server->store->env, &busy->timer, POLL_MS);
}

/* ---- The client's node ------------------------------------------------------------------------------------------- */

void cake__busy_serve_warning(cake_rpc_call_t *call, void *server)
{
    atomic_store(&((cake__resp_server_t *)server)->consistent.busy.is_warned, true);
    (void)cake_rpc_reply(call, NULL, 0);
}

bool cake__busy_is_inquiring(const cake__resp_client_t *client)
{
    return client->inquiry != NULL && client->inquiry->is_in_flight;
}

void cake__busy_drop(cake__resp_client_t *client)
{
    if (cake__busy_is_inquiring(client))
        client->inquiry->client = NULL;
    else if (client->inquiry != NULL)
        cake__free(client->server->alloc, client->inquiry);
    client->inquiry = NULL;
}

static void on_inquiry_answered(cake_reply_t *reply, void *arg)
{
    inquiry_t *inquiry = arg;
    cake__resp_server_t *server = inquiry->server;
    const cake_slice_t body = cake_reply_body(reply);
    inquiry->response = cake_reply_err(reply) == 0 && body.len > 0 ? *(const uint8_t *)body.data : CAKE_EUNCERTAIN;
    inquiry->is_in_flight = false;
    cake_reply_free(reply);
    server->relay.calls--;
    if (inquiry->client != NULL)
        cake__client_go_on(inquiry->client);
    else
        cake__free(server->alloc, inquiry);
    cake__server_check_ended(server);
}

/* Returns the response or an error. The result has no meaning while the client is inquiring. */
static int inquire(cake__resp_client_t *client, cake__script_activity_t victim)
{
    cake__resp_server_t *server = client->server;
    const uint16_t leader = cake__executor_leader(&server->consistent.executor);
    const uint8_t byte = (uint8_t)victim;
    const cake_slice_t body = cake__slice(&byte, sizeof byte);
    if (client->inquiry != NULL)
        return client->inquiry->response;
    if (leader == server->store->node->id)
        return (int)answer_inquiry(server, victim);
    if (leader == 0)
        return CAKE_EUNAVAILABLE;
    if ((client->inquiry = cake__malloc(server->alloc, sizeof *client->inquiry)) == NULL)
        return CAKE_ENOMEM;
    *client->inquiry = (inquiry_t){server, client, .response = CAKE_EUNAVAILABLE};
    client->inquiry->is_in_flight =
        cake__store_call_path(server->store, leader, "/" CAKE__RELAY_SERVICE "/inquire", &body, 1, CALL_MS,
                              on_inquiry_answered, client->inquiry, NULL) == 0;
    server->relay.calls += client->inquiry->is_in_flight;
    return client->inquiry->response;
}

/* Returns the kind of script that the command kills, or CAKE__RUNS_NOTHING. */
static cake__script_activity_t victim_of(const cake__resp_call_t *call)
{
    if (call->command->subcommands == NULL || call->argc != 2 || cake__client_of(call)->is_in_multi ||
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

cake__busy_verdict_t cake__busy_check(cake__resp_call_t *call)
{
    cake__resp_client_t *client = cake__client_of(call);
    cake__resp_server_t *server = client->server;
    if (!server->dbs[client->db].is_consistent || client->admitted_command == client->commands + 1)
        return CAKE__BUSY_PASSED;
    const cake__script_activity_t victim = victim_of(call);
    if (victim == CAKE__RUNS_NOTHING &&
        (!atomic_load(&server->consistent.busy.is_warned) || cake__has_flag(call, CMD_ALLOW_BUSY))) {
        client->admitted_command = client->commands + 1;
        return CAKE__BUSY_PASSED;
    }
    if (server->step.is_reading)
        return CAKE__BUSY_NEEDS_LOOP;
    if (victim != CAKE__RUNS_NOTHING && !cake__is_admin(call))
        return CAKE__BUSY_REJECTED;
    const int response = inquire(client, victim);
    if (cake__busy_is_inquiring(client))
        return CAKE__BUSY_INQUIRING;
    if (response > CAKE__RUNS_NOTHING && response != (int)victim) {
        const bool is_exec = call->command->role == ROLE_EXEC;
        cake__reply_error(&call->reply, "%s" BUSY_TEXT, is_exec ? "EXECABORT Transaction discarded because of: " : "",
                          response == CAKE__RUNS_SCRIPT ? "SCRIPT" : "FUNCTION");
        return CAKE__BUSY_REJECTED;
    }
    if (victim != CAKE__RUNS_NOTHING) {
        reply_to_kill(call, response);
        return CAKE__BUSY_ANSWERED;
    }
    atomic_store(&server->consistent.busy.is_warned, false);
    client->admitted_command = client->commands + 1;
    return CAKE__BUSY_PASSED;
}
