/* postponement.c keeps the invalidations of a caching client behind the reply to its write, as in Redis.
 *
 * The shards of a transaction commit one after the other, and the reply waits for the last one. The invalidations that
 * arrive meanwhile are therefore *postponed* until the session has taken its reply, or for at most DRAIN_MS. */
#include "resp/modes/consistent/node/forward.h"
#include "resp/session/tracking.h"
#include "store/frontend.h"

static void end_postponement(void *arg)
{
    forward_t *forward = arg;
    cake__consistent_t *consistent = forward->consistent;
    if (!cake__list_is_linked(&forward->postponement.link))
        cake__list_push_back(&consistent->ended_postponements, &forward->postponement.link);
    consistent->has_notices = true;
    cake__resp_context_request_step(consistent->context);
}

void cake__postponement_init(forward_t *forward)
{
    forward->postponement.invalidations.alloc = forward->consistent->alloc;
    forward->postponement.timer = CAKE_TIMER_INIT(end_postponement, forward);
    cake__list_init(&forward->postponement.link);
}

void cake__postponement_begin(forward_t *forward)
{
    CAKE_ASSERT(!forward->postponement.timer.is_armed);
    forward->session->tracking.postponed = &forward->postponement.invalidations;
    cake__timer_arm_ms(forward->consistent->store->env, &forward->postponement.timer, DRAIN_MS);
}

void cake__postponement_end(forward_t *forward)
{
    cake_env_t *env = forward->consistent->store->env;
    if (!forward->postponement.timer.is_armed)
        return;
    env->ops->timer_cancel(env, &forward->postponement.timer);
    end_postponement(forward);
}

void cake__postponement_flush(forward_t *forward)
{
    forward->postponement.flushes = true;
    end_postponement(forward);
}

void cake__postponement_cancel(forward_t *forward)
{
    cake_env_t *env = forward->consistent->store->env;
    env->ops->timer_cancel(env, &forward->postponement.timer);
    cake__list_remove(&forward->postponement.link);
    cake__buf_free(&forward->postponement.invalidations);
    forward->session->tracking.postponed = NULL;
}

/* The turn that has taken the reply may have sent the next write, whose postponement continues. */
void cake__postponements_deliver(cake__consistent_t *consistent)
{
    for (cake__list_t *link; (link = cake__list_pop_front(&consistent->ended_postponements)) != NULL;) {
        forward_t *forward = CAKE_CONTAINER_OF(link, forward_t, postponement.link);
        if (forward->postponement.flushes)
            cake__tracking_invalidate_all(forward->session);
        forward->postponement.flushes = false;
        if (!forward->postponement.timer.is_armed)
            forward->session->tracking.postponed = NULL;
        cake__tracking_push_postponed(forward->session, &forward->postponement.invalidations);
    }
}
