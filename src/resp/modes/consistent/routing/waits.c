/* waits.c delays the next attempt of a route, and keeps track of the route's claims (leader/claims.h).
 *
 * A route that is in the queue of a shard waits for a wakeup (wakeups.h). Other obstacles have no queue, such as a
 * missing leader or a leader of version 0.5.0, so the route polls them. */
#include "group/group.h"
#include "resp/modes/consistent/routing/route_parts.h"
#include "store/frontend.h"

#define POLL_SHARE  32u /* A poll is delayed by at most 2 ms plus this fraction of the time waited so far. */
#define POLL_MAX_MS 30u
#define STUCK_MS    1000u /* The first of several woken clients counts as stuck after this time. */

/* ---- Claims ------------------------------------------------------------------------------------------------------ */

/* Returns the offset of the shard in route->claims, or the length of that buffer. */
static size_t find_claim(const cake__routing_t *route, uint16_t shard)
{
    size_t at = 0;
    while (at < route->claims.len && cake__load_le(route->claims.data + at, sizeof shard) != shard)
        at += sizeof shard;
    return at;
}

void cake__route_note_claim(cake__routing_t *route, uint16_t shard)
{
    if (find_claim(route, shard) == route->claims.len)
        cake__put_u16(&route->claims, shard);
}

void cake__route_forget_claim(cake__routing_t *route, uint16_t shard)
{
    cake__buf_t *claims = &route->claims;
    const size_t at = find_claim(route, shard);
    if (at == claims->len)
        return;
    claims->len -= sizeof shard;
    memmove(claims->data + at, claims->data + claims->len, sizeof shard);
}

static bool awaits_overdue_lock(const cake__routing_t *route, uint16_t shard)
{
    CAKE__PARTS_FOR_EACH(part, route)
    {
        if (part->shard == shard)
            return (part->wait_notes & CAKE__IS_OVERDUE) != 0;
    }
    return false;
}

void cake__route_drop_claims(cake__routing_t *route, bool keeps_waiting)
{
    for (size_t at = route->claims.len; at > 0 && !route->consistent->sharding.is_stopped;) {
        at -= sizeof(uint16_t);
        const uint16_t shard = (uint16_t)cake__load_le(route->claims.data + at, sizeof shard);
        if (keeps_waiting && awaits_overdue_lock(route, shard))
            continue;
        (void)cake__shard_call(cake__shards_find(route->consistent, shard),
                               &(cake__envelope_t){CAKE__VERB_ABORT, .route = route->ticket}, NULL, NULL);
        cake__route_forget_claim(route, shard);
    }
}

/* ---- Woken clients ----------------------------------------------------------------------------------------------- */

/* The list of routes is sorted by age. */
static cake__routing_t *first_in_line(const cake__routing_t *member)
{
    CAKE_LIST_FOR_EACH(link, &member->consistent->sharding.routes)
    {
        cake__routing_t *route = CAKE_CONTAINER_OF(link, cake__routing_t, link);
        if (route->is_in_line && route->woken_slot == member->woken_slot)
            return route;
    }
    return NULL;
}

static bool is_behind(const cake__routing_t *route)
{
    return route->is_in_line && first_in_line(route) != route;
}

bool cake__route_join_line(cake__routing_t *route)
{
    if (route->woken_slot != 0 && !route->is_in_line) {
        route->is_in_line = true;
        route->turn_ns = cake__now_ns(route->consistent->store->env);
    }
    return is_behind(route);
}

void cake__route_leave_line(cake__routing_t *route)
{
    cake_env_t *env = route->consistent->store->env;
    const bool is_first = route->is_in_line && !is_behind(route);
    route->is_in_line = false;
    cake__routing_t *next = is_first ? first_in_line(route) : NULL;
    if (next == NULL)
        return;
    next->turn_ns = cake__now_ns(env);
    if (next->timer.is_armed)
        cake__timer_arm_ms(env, &next->timer, 0);
}

/* ---- Delays ------------------------------------------------------------------------------------------------------ */

/* The polls come at random times, so that one of several conflicting transactions wins. */
static uint64_t draw_poll_ms(const cake__routing_t *route, uint64_t waited_ms)
{
    cake_env_t *env = route->consistent->store->env;
    const uint64_t polled_ms = cake__min_u64(waited_ms, (cake__now_ns(env) - route->turn_ns) / CAKE_NS_PER_MS);
    return 1 + cake__draw_u64(env) % cake__min_u64(2 + polled_ms / POLL_SHARE, POLL_MAX_MS);
}

/* An attempt renews the claims on the shards that it reaches, so the route waits for at most half of their lease. */
bool cake__route_wait(cake__routing_t *route, unsigned wakeups, bool is_urgent)
{
    cake_env_t *env = route->consistent->store->env;
    const uint64_t waited_ms = (cake__now_ns(env) - route->start_ns - route->untimed_ns) / CAKE_NS_PER_MS;
    const uint64_t timeout_ms = cake__min_u64(route->limit_ms, route->consistent->groups->options.timeout_ms);
    if (route->consistent->sharding.is_stopped || waited_ms >= timeout_ms ||
        (route->caller.is_abandoned != NULL &&
         route->caller.is_abandoned(route->caller.arg, waited_ms >= CAKE__DELAYED_MS)))
        return false;
    uint64_t delay_ms = cake__min_u64(CAKE__CLAIM_MS / 2, timeout_ms - waited_ms);
    route->awaited_wakeups = route->gets_wakeups ? wakeups : 0;
    if (route->awaited_wakeups > 0)
        delay_ms = route->wakeups >= wakeups ? 0 : delay_ms;
    else if (!is_behind(route))
        delay_ms = is_urgent && route->waits < 2 ? 0 : draw_poll_ms(route, waited_ms);
    cake__timer_arm_ms(env, &route->timer, delay_ms);
    route->waits++;
    return true;
}

/* A woken client passes only an earlier client that is stuck, for example on a shard that no other client needs. */
bool cake__route_end_wait(cake__routing_t *route)
{
    route->wakeups = route->awaited_wakeups = 0;
    return !is_behind(route) ||
           cake__now_ns(route->consistent->store->env) - first_in_line(route)->turn_ns >= STUCK_MS * CAKE_NS_PER_MS ||
           !cake__route_wait(route, 0, false);
}

/* A wakeup can overtake the refusal, which waits for a commit. The routes are sorted by ticket, and a leader lists the
 * tickets by age, so each search continues where the previous search has ended. */
void cake__routes_wake(cake__consistent_t *consistent, cake_slice_t tickets)
{
    cake__list_t *routes = &consistent->sharding.routes;
    if (cake__list_is_empty(routes))
        return;
    cake__routing_t *route = CAKE_CONTAINER_OF(routes->next, cake__routing_t, link);
    for (cake__reader_t reader = cake__reader(tickets.data, tickets.len);
         cake__reader_left(&reader) >= sizeof(uint64_t);) {
        const uint64_t ticket = cake__get_u64(&reader);
        while (route->ticket > ticket && route->link.prev != routes)
            route = CAKE_CONTAINER_OF(route->link.prev, cake__routing_t, link);
        while (route->ticket < ticket && route->link.next != routes)
            route = CAKE_CONTAINER_OF(route->link.next, cake__routing_t, link);
        if (route->ticket == ticket && ++route->wakeups == route->awaited_wakeups && route->timer.is_armed)
            cake__timer_arm_ms(consistent->store->env, &route->timer, 0);
    }
}
