/* prepare.c makes the round trips to the leader that precede some commands of this node, such as INFO and SUBSCRIBE. */
#include "group/placement/cluster_time.h"
#include "resp/modes/consistent/node/forward.h"
#include "resp/session/tracking.h"
#include "store/frontend.h"

static void use_preparation(forward_t *forward, bool subscribes)
{
    cake__consistent_t *consistent = forward->consistent;
    forward->stage = FORWARD_IDLE;
    if (forward->err == 0 &&
        !cake__dataset_status_decode(cake__get_string(&forward->replies, SIZE_MAX), &consistent->status))
        forward->err = CAKE_ENOMEM;
    if (subscribes && forward->err != 0)
        consistent->epoch = 0;
    if (subscribes && forward->route != NULL)
        cake__route_listen(forward->route, !cake__has_subscribers(consistent->context));
    else if (subscribes && forward->err == 0 && !cake__has_subscribers(consistent->context))
        consistent->home.subscribed_at = cake__max_u64(consistent->home.subscribed_at, forward->result.number);
}

/* A node without a replica learns the size of the majority from the leader. */
static bool reports_status(const cake__resp_call_t *call)
{
    const cake__consistent_t *consistent = cake__session_of(call)->context->consistent;
    return (call->command->role == ROLE_INFO &&
            (cake__info_includes(call, "keyspace") || cake__info_includes(call, "memory") ||
             cake__info_includes(call, "stats") || cake__info_includes(call, "persistence"))) ||
           (consistent->context->dbs[cake__session_of(call)->state.db].capabilities.has_dataset &&
            (call->command->role == ROLE_WAIT || call->command->role == ROLE_WAITAOF) &&
            cake__executor_quorum(&consistent->home.executor) == 0);
}

static bool unsubscribes(const cake__resp_call_t *call)
{
    return cake__has_flag(call, CMD_PUSHES) && call->command->role != ROLE_SUBSCRIBE &&
           cake__subscriptions(cake__session_of(call)) > 0;
}

static bool may_any_shard_be_cached(const cake__consistent_t *consistent)
{
    CAKE__SHARDS_FOR_EACH(shard, &consistent->sharding)
    {
        if (consistent->dbs != 0 && cake__shard_may_be_cached(shard))
            return true;
    }
    return false;
}

/* Returns whether the command has to ask the leader again. */
static bool continues_draining(forward_t *forward)
{
    const cake__consistent_t *consistent = forward->consistent;
    forward->stage = FORWARD_IDLE;
    if (forward->err != 0 || forward->route != NULL)
        return false;
    forward->drain_number = cake__min_u64(forward->drain_number, forward->result.number);
    forward->may_miss_writes = consistent->home.noted < forward->drain_number;
    return forward->may_miss_writes && cake__now_ns(consistent->store->env) < forward->drain_until_ns;
}

/* The reply to a write can overtake its messages and invalidations. A command that has to follow them asks the leader
 * for the number of the latest effects, and asks again until those have arrived. The command then yields once, because
 * notices are delivered after the turns. Returns true if the command may run.
 *
 * Other nodes may acknowledge writes while this node knows no leader, so the PING of a caching client waits for one.
 * If that wait fails, the client's whole cache is invalidated instead. */
static bool drain_notices(cake__session_t *session, bool is_ping)
{
    cake__consistent_t *consistent = session->context->consistent;
    forward_t *forward = session->consistent->forward;
    const bool is_first = forward == NULL || forward->draining_command != session->state.commands + 1;
    if (is_first && !(is_ping ? may_any_shard_be_cached(consistent) : cake__consistent_is_ready(consistent)))
        return true;
    if (!is_first && forward->stage != FORWARD_PREPARED) /* The command has yielded. */
        return true;
    if (!is_first && !continues_draining(forward)) {
        if (is_ping && forward->may_miss_writes)
            cake__postponement_flush(forward);
        return false;
    }
    const cake__item_t item = {CAKE__ITEM_SETTINGS, .has_ping = true, .awaits_leaders = is_ping};
    if (cake__forward_item(session, &item, FORWARD_PREPARING) != 0) {
        if (is_ping)
            cake__tracking_invalidate_all(session);
        return true;
    }
    forward = session->consistent->forward;
    forward->is_optional = true;
    if (forward->route != NULL) { /* The result is held until the effects of all shards have arrived. */
        forward->hold_ms = DRAIN_MS;
        cake__route_listen(forward->route, false);
    }
    if (is_first) {
        forward->draining_command = session->state.commands + 1;
        forward->drain_number = UINT64_MAX;
        forward->drain_until_ns = cake__deadline_ns(consistent->store->env, DRAIN_MS);
    }
    return false;
}

/* A caching client uses PING to catch up. CLIENT TRACKING must not apply its options to earlier writes. */
static bool follows_invalidations(const cake__resp_call_t *call)
{
    if (call->command->role == ROLE_CLIENT)
        return cake__command_resolve(call->command, call->argv, call->argc)->role == ROLE_TRACKING;
    return cake__session_of(call)->tracking.is_on && call->command->role == ROLE_PING;
}

/* No notices are delivered while a step writes. */
cake__outcome_t cake__forward_await_invalidations(const cake__resp_call_t *call)
{
    cake__session_t *session = cake__session_of(call);
    if (!follows_invalidations(call) || session->state.is_in_multi)
        return CAKE__PROCEED;
    if (session->context->phase.is_reading)
        return CAKE__ELSEWHERE;
    if (!session->context->phase.is_writing)
        return drain_notices(session, call->command->role == ROLE_PING) ? CAKE__PROCEED : CAKE__AGAIN;
    cake__session_defer(session);
    return CAKE__AGAIN;
}

/* A node that has just started knows only its own clock, so the command repeats round trips until a heartbeat has
 * provided the cluster time. Voters of version 0.5.0 never provide that time, so all commands share one deadline. */
cake__outcome_t cake__forward_await_time(const cake__resp_call_t *call)
{
    cake__session_t *session = cake__session_of(call);
    cake__consistent_t *consistent = session->context->consistent;
    const bool has_asked = is_in_stage(session, FORWARD_PREPARED);
    if (has_asked)
        session->consistent->forward->stage = FORWARD_IDLE;
    if (cake__cluster_time_is_known(consistent->groups) || (has_asked && session->consistent->forward->err != 0) ||
        !session->context->dbs[session->state.db].capabilities.has_dataset)
        return CAKE__PROCEED;
    if (consistent->time_wait_ns == 0)
        consistent->time_wait_ns = cake__deadline_ns(consistent->store->env, DRAIN_MS);
    if (cake__now_ns(consistent->store->env) >= consistent->time_wait_ns ||
        cake__forward_item(session, &(cake__item_t){CAKE__ITEM_SETTINGS, .awaits_leaders = true}, FORWARD_PREPARING) !=
            0)
        return CAKE__PROCEED;
    session->consistent->forward->is_optional = true;
    return CAKE__AGAIN;
}

/* INFO has to work without a majority, so it waits for a leader only while this node hears one. */
bool cake__forward_prepare(const cake__resp_call_t *call)
{
    cake__session_t *session = cake__session_of(call);
    cake__consistent_t *consistent = session->context->consistent;

    const bool is_consistent = consistent->context->dbs[session->state.db].capabilities.has_dataset;
    const bool subscribes = is_consistent && call->command->role == ROLE_SUBSCRIBE;
    if (is_consistent && unsubscribes(call))
        return drain_notices(session, false);
    if (is_in_stage(session, FORWARD_PREPARED)) {
        use_preparation(session->consistent->forward, subscribes);
        return true;
    }
    if (!subscribes && !(is_consistent && call->command->role == ROLE_CONFIG) &&
        !(reports_status(call) && cake__consistent_is_ready(consistent)))
        return true;
    cake__buf_t body = {.alloc = consistent->alloc};
    if (subscribes)
        cake__subscriptions_anticipate(call, (cake__interest_kind_t)call->command->variant, &body);
    else if (call->command->role == ROLE_CONFIG)
        session->context->host->list_shared_settings(call, &body);
    const cake__item_t item = {subscribes ? CAKE__ITEM_SUBSCRIPTIONS : CAKE__ITEM_SETTINGS,
                               .body = cake__buf_slice(&body)};
    const bool is_sent = body.err == 0 && cake__forward_item(session, &item, FORWARD_PREPARING) == 0;
    if (is_sent)
        session->consistent->forward->is_optional = call->command->role == ROLE_INFO;
    if (!is_sent && session->consistent->forward != NULL)
        session->consistent->forward->err = CAKE_ENOMEM;
    if (subscribes && !is_sent)
        consistent->epoch = 0;
    cake__buf_free(&body);
    return !is_sent;
}

int cake__forward_error(const cake__session_t *session)
{
    return session->consistent->forward == NULL ? CAKE_ENOMEM : session->consistent->forward->err;
}
