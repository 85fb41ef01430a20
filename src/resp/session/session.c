#include "resp/session/context.h"

#include "resp/commands/listing.h"
#include "resp/session/multi.h"
#include "resp/session/rights.h"
#include "resp/session/tracking.h"
#include "resp/session/caller.h"

#define TO(status) (1u << CAKE__SESSION_##status)

/* Each row has the statuses that may follow. A step releases a session through CAKE__SESSION_IDLE. */
static const unsigned transitions[] = {
    [CAKE__SESSION_IDLE] = TO(READY) | TO(PAUSED) | TO(DEFERRED) | TO(LOCKING) | TO(HELD) | TO(GONE),
    [CAKE__SESSION_READY] = TO(RUNNING) | TO(GONE),
    [CAKE__SESSION_RUNNING] = TO(IDLE),
    [CAKE__SESSION_PAUSED] = TO(IDLE) | TO(GONE),
    [CAKE__SESSION_DEFERRED] = TO(RUNNING) | TO(GONE),
    [CAKE__SESSION_LOCKING] = TO(RUNNING) | TO(GONE),
    [CAKE__SESSION_HELD] = TO(IDLE) | TO(GONE),
    [CAKE__SESSION_GONE] = 0,
};

void cake__session_move(cake__session_t *session, cake__session_status_t status, cake__list_t *list)
{
    CAKE_ASSERT((transitions[session->status] >> status & 1) != 0);
    session->status = status;
    cake__list_remove(&session->queue_link);
    if (list != NULL)
        cake__list_push_back(list, &session->queue_link);
}

static void reset_buffers(cake__session_t *session, const cake_alloc_t *alloc)
{
    cake__buf_t *const buffers[] = {&session->in,     &session->late_input, &session->out,
                                    &session->queued, &session->gaps,       &session->caller.resume};
    for (size_t i = 0; i < CAKE_COUNT_OF(buffers); i++) {
        cake__buf_free(buffers[i]);
        cake__buf_init(buffers[i], alloc);
    }
}

void cake__session_init(cake__session_t *session, cake__resp_context_t *context)
{
    *session = (cake__session_t){.context = context,
                                 .caller = {.ops = &cake__session_ops.caller, .runtime = &context->runtime},
                                 .request.alloc = context->alloc,
                                 .protocol = 2};
    reset_buffers(session, context->alloc);
    for (size_t kind = 0; kind < CAKE__INTEREST_KINDS; kind++)
        cake__list_init(&session->interests.lists[kind]);
    cake__waiter_init(&session->waiter);
    cake__list_init(&session->link);
    cake__list_init(&session->queue_link);
    cake__log_out(session);
}

void cake__session_reset(cake__session_t *session)
{
    session->protocol = 2;
    session->state.db = session->state.skips = 0;
    session->name[0] = '\0';
    cake__log_out(session);
    session->is_silent = session->keeps_idle_times = session->is_catching_up = session->has_max_staleness = false;
    session->has_pipeline_order = false;
    session->quorum_ns = session->conversion = session->as_of = 0;
    cake__multi_end(session);
    cake__unwatch(session);
    cake__tracking_end(session);
    for (cake__interest_kind_t kind = 0; kind < CAKE__INTEREST_KINDS; kind++)
        cake__interests_end(session, kind);
}

void cake__session_free(cake__session_t *session)
{
    cake__session_reset(session);
    cake__waiter_leave(&session->context->waiters, &session->waiter, cake__slice(NULL, 0));
    cake__acl_change_drop(session->access.change);
    cake__listing_drop(&session->caller.listing);
    for (const cake__mode_t *const *mode = session->context->modes; *mode != NULL; mode++) {
        if ((*mode)->cancel != NULL)
            (*mode)->cancel(session);
    }
    cake__list_remove(&session->link);
    cake__list_remove(&session->queue_link);
    cake__resp_free(&session->request);
    reset_buffers(session, NULL);
}

void cake__session_roll_back(cake__session_t *session, const cake__checkpoint_t *checkpoint)
{
    const uint64_t blocked_until_ms = session->state.blocked_until_ms;
    if (session->state.commands != checkpoint->state.commands) /* The waiter belongs to a later command. */
        cake__waiter_leave(&session->context->waiters, &session->waiter, cake__slice(NULL, 0));
    session->state = checkpoint->state;
    if (session->state.blocked_until_ms == 0) /* A blocked command keeps its timeout when it is repeated. */
        session->state.blocked_until_ms = blocked_until_ms;
    session->out.len = checkpoint->out_len;
    session->queued.len = checkpoint->queued_len;
    session->request.at = session->gaps.len = 0;
    session->needs_input = session->blocking.is_blocked = session->unwatches = false;
}

cake__resp_call_t cake__call_of(cake__session_t *session, const cake_slice_t *argv, size_t argc)
{
    const cake__command_t *command = argc == 0 ? NULL : cake__command_find(&session->context->runtime.table, argv[0]);
    return cake__call_with(session, command, argv, argc);
}

bool cake__await_keys(const cake__resp_call_t *call, bool is_stale)
{
    cake__session_t *session = cake__session_of(call);
    cake__waiters_t *waiters = &session->context->waiters;
    if (session->waiter.state != CAKE__WAITER_IDLE) {
        cake__waiter_sleep(waiters, &session->waiter);
        return true;
    }
    const cake__wait_t wait = call->command->describe_wait(call);
    return cake__waiter_join(waiters, &session->waiter, session->state.db, &wait, is_stale);
}
