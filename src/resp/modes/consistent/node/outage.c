/* outage.c notifies the clients that depend on a silent unit (units.c), or on a node that is not serving.
 *
 * A blocked, subscribed or caching client sends no command that could fail, so silence looks to it like a database in
 * which nothing happens. The node therefore acts once the silence has lasted for CAKE__OUTAGE_MS. A shorter
 * interruption, such as an election, disturbs no client.
 *
 *   The whole database   PING fails, and all such clients lose their connections.
 *   Some buckets         The clients that are blocked on those buckets lose their connections, and caches are flushed.
 *                        Subscribers lose their connections once, because a shard sends keyspace events and the
 *                        messages of scripts. They can subscribe again to hear the other shards.
 *   The home group       The subscribers of channels lose their connections, because PUBLISH runs there. */
#include "resp/modes/consistent/node/consistent.h"
#include "resp/session/tracking.h"
#include "storage/storage.h"

static bool uses_dataset(const cake__session_t *session)
{
    return session->context->dbs[session->state.db].capabilities.has_dataset;
}

bool cake__outage_is_stranded(const cake__session_t *session)
{
    return session->id <= session->context->consistent->last_stranded_id && uses_dataset(session);
}

bool cake__outage_affects(const cake__session_t *session)
{
    return (atomic_load(&session->context->consistent->outage_dbs) >> session->state.db & 1) != 0;
}

void cake__outage_reply(cake__resp_call_t *call)
{
    cake__reply_error(&call->reply,
                      "NOREPLICAS this node has not been able to serve the consistent databases for %u seconds; "
                      "connect to another node, and run datacake doctor",
                      CAKE__OUTAGE_MS / 1000);
}

/* ---- The dependencies of a client -------------------------------------------------------------------------------- */

static bool awaits_silent_key(const cake__session_t *session)
{
    const cake__bucket_set_t *silent = &session->context->consistent->silent_buckets[session->state.db];
    for (size_t i = 0; session->waiter.state != CAKE__WAITER_IDLE && i < session->waiter.place_count; i++) {
        if (cake__bucket_set_has(silent, cake__bucket_of(cake__waiter_key(&session->waiter, i))))
            return true;
    }
    return false;
}

/* The node itself sends the invalidations and the messages of SENTINEL, so those channels depend on no unit. */
static bool awaits_messages(const cake__session_t *session, bool counts_events)
{
    for (cake__interest_kind_t kind = CAKE__CHANNEL; kind <= CAKE__SHARD; kind++) {
        const cake__list_t *interests = &session->interests.lists[kind];
        for (cake__list_t *link = interests->next; link != interests; link = link->next) {
            const cake_slice_t name = cake__interest_of_session(link)->topic->name;
            if (!cake__slice_equal(name, cake__slice_str(CAKE__INVALIDATIONS)) &&
                !cake__slice_equal(name, cake__slice_str(CAKE__SWITCH_CHANNEL)) &&
                (counts_events || !cake__slice_has_prefix(name, cake__slice_str(CAKE__KEYSPACE_EVENTS))))
                return true;
        }
    }
    return false;
}

static bool depends_on_silence(const cake__session_t *session)
{
    const cake__consistent_t *consistent = session->context->consistent;
    if (cake__outage_affects(session))
        return session->waiter.state != CAKE__WAITER_IDLE || cake__subscriptions(session) > 0 ||
               session->tracking.is_on;
    const bool has_missed_shard = session->id <= consistent->last_uninformed_id;
    return uses_dataset(session) &&
           (awaits_silent_key(session) ||
            ((has_missed_shard || consistent->home.unit.is_silent) && awaits_messages(session, has_missed_shard)));
}

/* ---- Outages ----------------------------------------------------------------------------------------------------- */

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
 * connection, so all caches are flushed. */
static void flush_caches(cake__consistent_t *consistent)
{
    consistent->flush_ns = cake__deadline_ns(consistent->store->env, CAKE__OUTAGE_MS);
    consistent->has_stale_caches = consistent->has_notices = true;
    cake__resp_context_request_step(consistent->context);
}

static void begin_outage(cake__consistent_t *consistent, bool is_total)
{
    const cake_log_t *log = consistent->store->node->log;
    if (is_total)
        cake__log(log, CAKE_LOG_WARN,
                  "this node has not been serving for %u seconds; PING fails on the consistent databases, and their "
                  "blocked, subscribed and caching clients are disconnected",
                  CAKE__OUTAGE_MS / 1000);
    else
        cake__log(log, CAKE_LOG_WARN,
                  "a shard has been silent for %u seconds; client caches are flushed, and subscribers and the clients "
                  "that are blocked on its keys are disconnected",
                  CAKE__OUTAGE_MS / 1000);
    CAKE_LIST_FOR_EACH(link, &consistent->context->sessions)
    consistent->last_uninformed_id =
        cake__max_u64(consistent->last_uninformed_id, CAKE_CONTAINER_OF(link, cake__session_t, link)->id);
    flush_caches(consistent);
}

void cake__outage_postpone(cake__consistent_t *consistent)
{
    consistent->outage_ns = cake__deadline_ns(consistent->store->env, CAKE__OUTAGE_MS);
}

void cake__outage_check(cake__consistent_t *consistent)
{
    const cake__unit_review_t review = cake__units_review(consistent);
    const uint64_t now_ns = cake__now_ns(consistent->store->env);
    if (cake__health_serving(consistent->store->node).err == 0)
        cake__outage_postpone(consistent);
    const uint32_t dbs = now_ns >= consistent->outage_ns ? consistent->dbs : review.silent_dbs;
    CAKE_ASSERT((dbs & ~consistent->dbs) == 0); /* cake__outage_affects does not check the mode. */
    const uint32_t new_dbs = dbs & ~atomic_exchange(&consistent->outage_dbs, dbs);
    if (new_dbs != 0 || review.has_new_silence)
        begin_outage(consistent, dbs == consistent->dbs);
    else if (review.has_unfed_leader && now_ns >= consistent->flush_ns) /* Reads still succeed, and fill the caches. */
        flush_caches(consistent);
    if (!review.has_silence)
        consistent->last_uninformed_id = 0;
    if (dbs != 0 || review.has_silence || consistent->home.unit.is_silent)
        cake__outage_release(consistent, depends_on_silence);
}
