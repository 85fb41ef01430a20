/* outage.c connects the Redis port to the health of its node, and releases the clients of a node that is not serving.
 *
 * A blocked, subscribed or caching client sends no command that could fail, so silence looks to it like a database in
 * which nothing happens. Once the node has not been serving for OUTAGE_MS, such clients of the consistent databases
 * therefore lose their connections, and PING fails. A shorter interruption, such as an election, disturbs no client. */
#include "cluster/health_port.h"
#include "resp/modes/consistent/consistent.h"

#define OUTAGE_MS 10000u

bool cake__outage_is_stranded(const cake__session_t *session)
{
    return session->id <= session->context->consistent->last_stranded_id &&
           session->context->dbs[session->state.db].capabilities.has_dataset;
}

bool cake__outage_affects(const cake__session_t *session)
{
    return atomic_load(&session->context->consistent->has_outage) &&
           session->context->dbs[session->state.db].capabilities.has_dataset;
}

void cake__outage_reply(cake__resp_call_t *call)
{
    cake__reply_error(&call->reply,
                      "NOREPLICAS this node has not been able to serve the consistent databases for %u seconds; "
                      "connect to another node, and run datacake doctor",
                      OUTAGE_MS / 1000);
}

static bool awaits_notifications(const cake__session_t *session)
{
    return cake__outage_affects(session) &&
           (session->waiter.state != CAKE__WAITER_IDLE || cake__subscriptions(session) > 0 || session->tracking.is_on);
}

/* A client whose command is in flight first receives the reply, which may carry a job that the command has taken, or
 * say whether the command may have run. */
void cake__outage_release(cake__consistent_t *consistent, bool (*matches)(const cake__session_t *session))
{
    CAKE_LIST_FOR_EACH(link, &consistent->context->sessions)
    {
        cake__session_t *session = CAKE_CONTAINER_OF(link, cake__session_t, link);
        if (session->status == CAKE__SESSION_RUNNING || session->is_closing || session->closes_after_reply ||
            !matches(session) || cake__forward_is_in_flight(session) || cake__forward_has_result(session))
            continue;
        session->closes_after_reply = true;
        cake__session_resume(session);
    }
}

/* Clients may have cached keys and then selected another database, or redirect their invalidations to another
 * connection, so all caches are flushed too. */
static void begin_outage(cake__consistent_t *consistent)
{
    cake__log(consistent->store->node->log, CAKE_LOG_WARN,
              "this node has not been serving for %u seconds; PING fails on the consistent databases, and their "
              "blocked, subscribed and caching clients are disconnected",
              OUTAGE_MS / 1000);
    consistent->has_stale_caches = consistent->has_notices = true;
    cake__resp_context_request_step(consistent->context);
}

void cake__outage_postpone(cake__consistent_t *consistent)
{
    consistent->outage_ns = cake__deadline_ns(consistent->store->env, OUTAGE_MS);
}

void cake__outage_check(cake__consistent_t *consistent)
{
    if (cake__health_serving(consistent->store->node).err == 0)
        cake__outage_postpone(consistent);
    const bool has_outage = cake__now_ns(consistent->store->env) >= consistent->outage_ns;
    if (!atomic_exchange(&consistent->has_outage, has_outage) && has_outage)
        begin_outage(consistent);
    if (has_outage)
        cake__outage_release(consistent, awaits_notifications);
}
