/* dispatch.c parses the next command of a client, checks it, and passes it to a mode (session/mode.h). */
#include <stdio.h>

#include "resp/commands/listing.h"
#include "resp/server/server.h"
#include "resp/session/multi.h"
#include "resp/session/rights.h"

/* ---- Checks ------------------------------------------------------------------------------------------------------ */

static void refuse_unknown(cake__resp_call_t *call)
{
    char args[160] = "";
    for (size_t i = 1, len = 0; i < call->argc && len < 128; i++)
        len += (size_t)snprintf(args + len, sizeof args - len, "'%.*s' ",
                                (int)cake__min_u64(call->argv[i].len, 128 - len), (const char *)call->argv[i].data);
    cake__reply_error(&call->reply, "ERR unknown command '%.*s', with args beginning with: %s",
                      CAKE__QUOTED(call->argv[0]), args);
}

/* Scripts and transactions are checked only here, so a conflict of modes cannot stop them halfway. */
static cake__outcome_t check(const cake__resp_server_t *server, cake__resp_call_t *call)
{
    const cake__session_t *session = cake__session_of(call);
    const unsigned db = session->state.is_in_multi ? session->state.multi.selected : session->state.db;
    if (call->command == NULL) {
        refuse_unknown(call);
        return CAKE__REJECTED;
    }
    if (cake__is_proxy(session) && cake__arity_fits(call->command, call->argc))
        return CAKE__PROCEED; /* The client's node has checked the command. */
    if (!cake__command_may_run(call, db))
        return CAKE__REJECTED;
    if ((cake__needs_data(call->command) || cake__may_write(call->command)) && session->conversion == 0 &&
        !cake__mode_check_admit(server, &call->reply, db))
        return CAKE__REJECTED;
    const cake__mode_t *mode = cake__selected_db(session)->mode;
    const cake__outcome_t outcome = mode->intercept == NULL ? CAKE__PROCEED : mode->intercept(call);
    return session->is_cluster && outcome == CAKE__PROCEED ? cake__cluster_intercept(call) : outcome;
}

/* ---- Dispatching ------------------------------------------------------------------------------------------------- */

/* Returns the mode that has started the next command of the session, or NULL. */
static const cake__mode_t *find_owner(const cake__session_t *session)
{
    for (const cake__mode_t *const *mode = session->context->modes; *mode != NULL; mode++) {
        if ((*mode)->has_started != NULL && (*mode)->has_started(session))
            return *mode;
    }
    return NULL;
}

/* The selected database does not decide alone, because keys can have a strong prefix, and EXEC follows its commands. */
static const cake__mode_t *route(const cake__resp_call_t *call)
{
    const cake__mode_t *const *mode = cake__session_of(call)->context->modes;
    while ((*mode)->claims != NULL && !(*mode)->claims(call))
        mode++;
    return *mode;
}

/* A command of the server runs on the event loop, after the modes and other nodes have provided what it needs. */
static cake__outcome_t run_on_loop(cake__resp_call_t *call)
{
    const cake__resp_context_t *context = cake__session_of(call)->context;
    if (context->phase.is_reading)
        return CAKE__ELSEWHERE;
    for (const cake__mode_t *const *mode = context->modes; *mode != NULL; mode++) {
        if ((*mode)->prepare != NULL && !(*mode)->prepare(call))
            return CAKE__AGAIN;
    }
    if (call->command->role == ROLE_PUBSUB && !cake__pubsub_collect(call))
        return CAKE__DONE;
    const cake__session_t *session = cake__session_of(call);
    const cake__outcome_t outcome = session->awaits_nodes ? CAKE__AGAIN : cake__run_without_data(call);
    return session->awaits_nodes ? CAKE__AGAIN : outcome;
}

static bool is_paused(const cake__resp_call_t *call)
{
    const cake__pause_t pause = cake__session_of(call)->context->phase.pause;
    return pause == CAKE__PAUSE_ALL || (pause == CAKE__PAUSE_WRITES && cake__call_may_write(call));
}

/* A command that waits for keys gets no last attempt, which could remove an element that its client no longer expects.
 * Returns false if the command has to produce its own reply, as WAIT does. */
static bool reply_unblocked(cake__resp_call_t *call)
{
    if (cake__client_of(call)->is_unblocked_with_error)
        cake__reply_error(&call->reply, "UNBLOCKED client unblocked via CLIENT UNBLOCK");
    else if (cake__session_of(call)->waiter.state != CAKE__WAITER_IDLE)
        cake__reply_null_array(&call->reply);
    else
        return false;
    return true;
}

static cake__outcome_t dispatch(cake__resp_call_t *call, const cake__mode_t *owner)
{
    cake__session_t *session = cake__session_of(call);
    const cake__mode_t *mode = owner != NULL ? owner : route(call);
    cake__outcome_t outcome = mode->schedule(call);
    if (outcome == CAKE__PROCEED && owner != NULL)
        outcome = mode->resume(call);
    if (outcome != CAKE__PROCEED)
        return outcome;
    if (session->blocking.is_cancelled && reply_unblocked(call))
        return CAKE__DONE;
    if (cake__has_flag(call, CMD_ON_LOOP) || call->command->role == ROLE_PUBSUB)
        return run_on_loop(call);
    if (!is_paused(call) || cake__is_proxy(session))
        return mode->run(call);
    if (session->waiter.state != CAKE__WAITER_IDLE && session->state.blocked_until_ms <= call->txn->now_ms) {
        cake__reply_null_array(&call->reply); /* A timeout writes nothing, so it needs no last attempt. */
        return CAKE__DONE;
    }
    session->obstacle = CAKE__OBSTACLE_PAUSE;
    return CAKE__AGAIN;
}

/* ---- Outcomes ---------------------------------------------------------------------------------------------------- */

/* A rejected command aborts the transaction. A rejected EXEC also ends the transaction. */
static void count_rejection(const cake__resp_call_t *call, cake__command_slot_t *slot, size_t reply_start)
{
    cake__session_t *session = cake__session_of(call);
    session->state.multi.is_refused = true;
    if (slot != NULL && cake__is_exec(slot->command) && session->state.is_in_multi)
        cake__multi_end(session);
    if (slot != NULL)
        cake__stat_add(&slot->rejected, 1);
    cake__count_error(session->context, &session->out, reply_start);
}

/* The command stays in the input. MONITOR shows a blocking command when it first blocks. */
static void suspend_command(cake__resp_call_t *call, size_t reply_start, bool has_blocked_before)
{
    cake__session_t *session = cake__session_of(call);
    session->out.len = reply_start;
    if (session->blocking.is_requested && !has_blocked_before && !cake__is_proxy(session))
        cake__monitor(call);
    session->blocking.is_blocked = session->blocking.is_requested;
    session->blocking.is_requested = false;
}

static cake_slice_t find_reply(const cake__session_t *session, size_t reply_start)
{
    const bool has_reply = session->out.err == 0 && session->out.len > reply_start;
    return has_reply ? cake__slice(session->out.data + reply_start, session->out.len - reply_start)
                     : cake__slice(NULL, 0);
}

static void end_command(cake__resp_client_t *client, const cake__command_t *command, size_t reply_start)
{
    cake__session_t *session = &client->session;
    cake__session_state_t *state = &session->state;
    if (session->waiter.state != CAKE__WAITER_IDLE)
        cake__waiter_leave(&session->context->waiters, &session->waiter, find_reply(session, reply_start));
    if ((session->is_silent || state->skips > 0) && (command == NULL || (command->flags & CMD_PUSHES) == 0))
        session->out.len = reply_start;
    state->skips -= state->skips > 0;
    state->has_caching_flag &= state->is_in_multi || (command != NULL && command->role == ROLE_CLIENT);
    state->commands++;
    cake__listing_drop(&session->caller.listing); /* The command may have been rejected after a pause. */
    session->was_deferred = false;
    client->replies_end = session->out.len;
    client->active_ms = cake__current_txn(session->context)->now_ms;
    if (client->query != NULL)
        cake__query_end(client);
    for (const cake__mode_t *const *mode = session->context->modes; *mode != NULL; mode++) {
        if ((*mode)->finish != NULL)
            (*mode)->finish(session);
    }
    if (state->blocked_until_ms != 0) {
        state->blocked_until_ms = 0;
        session->blocking.is_cancelled = client->is_overdue = false;
        cake__interests_end(session, CAKE__REPLICAS);
    }
}

static cake__outcome_t run_command(cake__resp_client_t *client)
{
    cake__session_t *session = &client->session;
    if (session->is_cluster)
        cake__cluster_rewrite(session, find_owner(session) != NULL);
    cake__command_slot_t *slot = cake__command_slot_find(&session->context->runtime.table, session->request.argv[0]);
    const cake__command_t *command = slot == NULL ? NULL : slot->command;
    cake__resp_call_t call = cake__call_with(session, command, session->request.argv, session->request.argc);
    const cake__mode_t *owner = command == NULL ? NULL : find_owner(session);
    const size_t reply_start = session->out.len;
    const bool has_blocked_before = session->state.blocked_until_ms != 0;
    client->last_command = command == NULL ? NULL : command->name;
    session->caller.subcommand = NULL;

    cake__outcome_t outcome = owner != NULL ? CAKE__PROCEED : check(client->server, &call);
    const bool is_queued =
        outcome == CAKE__PROCEED && session->state.is_in_multi && !cake__has_flag(&call, CMD_NO_QUEUE);
    if (is_queued)
        cake__multi_queue(&call);
    else if (outcome == CAKE__PROCEED)
        outcome = dispatch(&call, owner);

    if (outcome == CAKE__ELSEWHERE || outcome == CAKE__AGAIN) {
        suspend_command(&call, reply_start, has_blocked_before);
        if (session->state.blocked_until_ms != 0 && session->state.commands < client->unblocked_until)
            cake__client_unblock(client);
        return outcome;
    }
    if (session->is_cluster)
        cake__cluster_translate(&call, reply_start);
    if (outcome == CAKE__DONE && cake__is_proxy(session)) /* The client's node counts the command. */
        session->context->phase.now_ns = cake__now_ns(session->context->store->env);
    else if (outcome == CAKE__DONE)
        cake__count_command(&call, slot, reply_start);
    else if (outcome == CAKE__REJECTED)
        count_rejection(&call, slot, reply_start);
    end_command(client, command, reply_start);
    return CAKE__DONE;
}

/* ---- Parsing ----------------------------------------------------------------------------------------------------- */

/* A page on another site can have a browser send a request here, with commands in its body. */
static bool is_of_browser(cake_slice_t name)
{
    return (name.len == 4 && cake__arg_is(name, "post")) || (name.len == 5 && cake__arg_is(name, "host:"));
}

/* Returns the bytes by which a command may exceed CAKE__COMMAND_MAX, if it writes a string. */
static uint32_t string_allowance(const cake__session_t *session)
{
    const bool is_forwarded =
        session->context->dbs[session->state.db].capabilities.has_dataset && !session->state.is_in_multi;
    return is_forwarded ? (uint32_t)session->context->max_string_bytes : 0;
}

/* Only the value of a string may take a command beyond CAKE__COMMAND_MAX. */
static bool is_oversized(const cake__resp_request_t *request, size_t len)
{
    static const char *const writers[] = {"set", "setnx", "getset", "append", "setex", "psetex", "setrange", NULL};
    if (len <= CAKE__COMMAND_MAX)
        return false;
    const int writer = request->argc < 3 ? -1 : cake__arg_index(request->argv[0], writers);
    return writer < 0 || len - request->argv[writer < 4 ? 2 : request->argc - 1].len > CAKE__COMMAND_MAX;
}

/* Only the event loop closes a connection, because a rollback could not undo that. */
cake__outcome_t cake__dispatch_next(cake__session_t *session)
{
    const cake__resp_limits_t usual = {CAKE__RESP_ARGS_MAX, CAKE_REDIS_STRING_MAX,
                                       CAKE__COMMAND_MAX + string_allowance(session), false};
    static const cake__resp_limits_t before_auth = {10, 16384, CAKE__COMMAND_MAX, true};
    cake__resp_request_t *request = &session->request;
    const size_t offset = session->state.offset;
    const cake_slice_t left = cake__slice(session->in.data + offset, session->in.len - offset);
    size_t used = 0;
    int err = cake__resp_read(request, cake__needs_auth(session) ? &before_auth : &usual, left, &used);
    if (err == 0 && is_oversized(request, used)) {
        (void)snprintf(request->problem, sizeof request->problem, "Protocol error: only a string may exceed 64 MiB");
        err = CAKE_EPARSE;
    }
    session->needs_input = err == CAKE_EBUSY;
    if (session->needs_input && left.len > CAKE__COMMAND_MAX)
        cake__executor_expect_copies(&session->context->consistent->home.executor, session->context->store->env,
                                     left.len);
    if (session->needs_input)
        return CAKE__AGAIN;
    if (err != 0 || (request->argc > 0 && is_of_browser(request->argv[0]))) {
        const cake__reply_t reply = cake__reply_to(session);
        if (session->context->phase.is_reading)
            return CAKE__ELSEWHERE;
        if (err != 0)
            cake__reply_failure(&reply, err, err == CAKE_EPARSE ? request->problem : NULL);
        session->closes_after_reply = true;
        return CAKE__AGAIN;
    }
    session->command_len = used;
    const cake__outcome_t outcome = request->argc == 0 ? CAKE__DONE : run_command(cake__client_of_session(session));
    session->state.offset += outcome == CAKE__DONE ? used : 0;
    return outcome;
}
