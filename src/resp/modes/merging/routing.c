#include "resp/modes/merging/routing.h"

#include "resp/modes/merging/merging.h"
#include "resp/session/multi.h"
#include "resp/session/tracking.h"

static cake__scatter_t *scatter_of(const cake__session_t *session)
{
    return session->merging->routing.scatter;
}

/* ---- Which commands are routed ----------------------------------------------------------------------------------- */

cake__sharded_t *cake__sharded_db(const cake__resp_context_t *context, unsigned db)
{
    return db < CAKE_REDIS_DBS_MAX ? context->merging->dbs[db].sharded : NULL;
}

/* The store divides a drop among the shards, so FLUSHDB and FLUSHALL run in a step. So does a WATCH that has to
 * fail. */
bool cake__is_routed(const cake__resp_call_t *call)
{
    const cake__session_t *session = cake__session_of(call);
    const cake__command_t *command = call->command;
    if (cake__sharded_db(session->context, session->state.db) == NULL || !cake__needs_data(command) ||
        cake__is_on_register(call) || session->state.is_in_multi)
        return false;
    if (cake__has_flag(call, CMD_WATCH))
        return session->interests.counts[CAKE__WATCHED] + call->argc - 1 <= CAKE__INTERESTS_MAX;
    return (command->spread >= SPREAD_COUNT && command->spread <= SPREAD_RANDOM) || cake__next_key(call, 0) != 0;
}

static bool is_routed_transaction(const cake__session_t *session)
{
    const cake__multi_t *multi = &session->state.multi;
    const cake__list_t *watched = &session->interests.lists[CAKE__WATCHED];
    if (!session->state.is_in_multi || multi->is_refused || session->queued.err != 0 || cake__multi_is_strong(session))
        return false;
    bool is_routed = cake__sharded_db(session->context, multi->db) != NULL && !multi->drops;
    for (cake__list_t *link = watched->next; link != watched && !is_routed; link = link->next)
        is_routed = cake__sharded_db(session->context, (unsigned)cake__interest_of_session(link)->db) != NULL;
    return is_routed;
}

static bool claims(const cake__resp_call_t *call)
{
    const cake__session_t *session = cake__session_of(call);
    if (cake__is_proxy(session))
        return false;
    return cake__is_exec(call->command) ? is_routed_transaction(session) : cake__is_routed(call);
}

static bool has_started(const cake__session_t *session)
{
    return scatter_of(session) != NULL && !scatter_of(session)->is_probe;
}

static bool is_in_flight(const cake__session_t *session)
{
    return scatter_of(session) != NULL && scatter_of(session)->in_flight > 0;
}

/* An invalidation must not go to a session that may still be rolled back. */
static cake__outcome_t schedule(cake__resp_call_t *call)
{
    cake__session_t *session = cake__session_of(call);
    if (session->context->phase.is_reading)
        return CAKE__ELSEWHERE;
    if (!session->context->phase.is_writing || session->tracking.redirect == 0)
        return CAKE__PROCEED;
    cake__session_defer(session);
    return CAKE__AGAIN;
}

/* ---- Running ----------------------------------------------------------------------------------------------------- */

static cake__outcome_t resume(cake__resp_call_t *call);

static cake__outcome_t run(cake__resp_call_t *call)
{
    cake__session_t *session = cake__session_of(call);
    const bool is_exec = cake__is_exec(call->command);
    const uint64_t until_ms = session->state.blocked_until_ms;
    cake__scatter_t *scatter = cake__scatter_begin(session);
    int err = scatter == NULL ? CAKE_ENOMEM : 0;
    if (scatter != NULL && (is_exec ? cake__split_transaction(scatter, call) : cake__split_pipeline(scatter, call))) {
        scatter->batch.blocked_until_ms = until_ms == 0 ? 0 : until_ms <= call->txn->now_ms ? 1 : UINT64_MAX;
        cake__waiter_begin_attempt(&session->waiter);
        err = cake__scatter_send(scatter);
        if (err == 0)
            return resume(call);
    }
    if (err != 0)
        cake__reply_failure(&call->reply, err, NULL);
    cake__scatter_end(session);
    if (is_exec)
        cake__multi_end(session);
    return CAKE__DONE;
}

/* A change may have been reported while the attempt was in flight, so the first attempt counts as stale. */
static cake__outcome_t block(cake__resp_call_t *call, uint64_t wait_ms)
{
    cake__session_t *session = cake__session_of(call);
    uint64_t *until_ms = &session->state.blocked_until_ms;
    cake__scatter_end(session);
    if (*until_ms == 0 && __builtin_add_overflow(call->txn->now_ms, wait_ms, until_ms))
        *until_ms = UINT64_MAX;
    if (!cake__await_keys(call, true)) {
        cake__reply_failure(&call->reply, CAKE_ENOMEM, NULL);
        return CAKE__DONE;
    }
    session->blocking.is_requested = cake__session_has_gone(session) ||
                                     (call->txn->now_ms < *until_ms && session->waiter.state == CAKE__WAITER_ASLEEP);
    return session->blocking.is_requested ? CAKE__AGAIN : CAKE__PROCEED;
}

/* Only the voter decides whether a watched key has changed, so the changes that this node sees are ignored. */
static bool keep_watches(cake__session_t *session, const cake__scatter_t *scatter, uint64_t copy_id)
{
    cake__reader_t reader = cake__reader(scatter->watches.data, scatter->watches.len);
    cake__routing_session_t *routing = &session->merging->routing;
    session->is_watch_broken |= session->interests.counts[CAKE__WATCHED] > 0 && routing->copy_id != copy_id;
    routing->copy_id = copy_id;
    for (cake__shard_watch_t watch; cake__shard_watch_decode(&reader, &watch);) {
        if (cake__interest_find(session, CAKE__WATCHED, watch.key, session->state.db) != NULL)
            continue;
        cake__interest_t *watched = cake__interest_add(session, CAKE__WATCHED, watch.key, session->state.db);
        if (watched == NULL)
            return false;
        watched->first_change = UINT64_MAX;
        watched->version = watch.version;
        watched->expires_ms = watch.expires_ms;
    }
    return true;
}

static cake__outcome_t resume(cake__resp_call_t *call)
{
    cake__session_t *session = cake__session_of(call);
    cake__scatter_t *scatter = scatter_of(session);
    const cake__scatter_part_t *part = scatter->pieces[scatter->next].part;
    if (part->err == 0 && part->result.wait_ms != 0 && cake__has_flag(call, CMD_BLOCKING))
        return block(call, part->result.wait_ms);
    const size_t pieces = cake__scatter_collect(scatter);
    if (pieces == 0)
        return CAKE__AGAIN;
    if (part->task == CAKE__TASK_WATCH && part->err == 0 && !keep_watches(session, scatter, part->result.copy_id)) {
        cake__scatter_end(session);
        cake__reply_failure(&call->reply, CAKE_ENOMEM, NULL);
        return CAKE__DONE;
    }
    cake__gather_replies(scatter, call, pieces);
    if (cake__is_exec(call->command))
        cake__multi_end(session);
    return CAKE__DONE;
}

/* An invalidation may have overtaken the reply that it concerns, and the client would then keep the outdated value. */
static void repeat_invalidations(cake__session_t *session, const cake__scatter_t *scatter)
{
    cake__reader_t keys = cake__reader(scatter->cached.data, scatter->cached.len);
    const bool has_sent_any = session->tracking.sent != scatter->invalidations;
    while (has_sent_any && cake__reader_left(&keys) > 0) {
        const cake_slice_t key = cake__get_string(&keys, SIZE_MAX);
        if (cake__interest_find(session, CAKE__CACHED, key, 0) == NULL)
            cake__tracking_invalidate(session, key);
    }
}

static void finish(cake__session_t *session)
{
    const cake__scatter_t *scatter = scatter_of(session);
    if (scatter == NULL || scatter->next < scatter->count)
        return;
    repeat_invalidations(session, scatter);
    cake__scatter_end(session);
}

static void cancel(cake__session_t *session)
{
    cake__scatter_end(session);
    cake__probes_free(session);
}

const cake__mode_t cake__routing_mode = {
    .claims = claims,
    .has_started = has_started,
    .schedule = schedule,
    .resume = resume,
    .run = run,
    .prepare = cake__probes_prepare,
    .is_in_flight = is_in_flight,
    .finish = finish,
    .cancel = cancel,
};
