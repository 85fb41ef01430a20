/* exclusive.c leads a route to its exclusive run (exclusive_run.h), and repeats that run if it is undone.
 *
 *      the node's turn ──▶ all leaders: claim the shard ──▶ the run ──▶ owners: COMMIT ──▶ reply
 *
 * The claims let the present locks end, and keep two runs from waiting for each other's shards. A node has one run at
 * a time, which enters the queues as the youngest request, so a backlog of runs cannot starve other requests.
 *
 * A long chain of dependent calls may precede many independent ones, which rounds handle much faster. The first run of
 * a script therefore has a budget of time. After that time, the host reports the calls so far and its guesses of the
 * next ones, and the rounds continue from there. If those rounds do not pay either, the next run has no budget. */
#include "group/group.h"
#include "resp/modes/consistent/routing/exclusive_run.h"
#include "store/frontend.h"

#define BUDGET_PART  8u /* The budget is this fraction of the timeout. */
#define TRIAL_ROUNDS 4u /* After a spent budget, so many further poor rounds lead to the next run. */

#define NOT_RUN "-NOREPLICAS the command has not run, because "
#define TOO_MANY_RUNS                                                                                                  \
    NOT_RUN "other scripts have kept the shards busy with their exclusive runs. See: datacake doctor\r\n"
#define LATE_RUN NOT_RUN "its exclusive run on all shards has not finished in time. See: datacake doctor\r\n"

/* ---- The node's turn --------------------------------------------------------------------------------------------- */

static void begin_turn(cake__routing_t *route)
{
    route->consistent->sharding.exclusive_route = route;
    route->hosting.exclusivity.awaits_turn = false;
    route->begun_ms = cake__shards_time_ms(route->consistent);
}

/* The list of routes is sorted by age. */
void cake__exclusive_end_turn(cake__routing_t *route)
{
    cake__consistent_t *consistent = route->consistent;
    route->hosting.exclusivity.awaits_turn = false;
    if (consistent->sharding.exclusive_route != route)
        return;
    consistent->sharding.exclusive_route = NULL;
    CAKE_LIST_FOR_EACH(link, &consistent->sharding.routes)
    {
        cake__routing_t *next = CAKE_CONTAINER_OF(link, cake__routing_t, link);
        if (!next->hosting.exclusivity.awaits_turn || consistent->sharding.is_stopped)
            continue;
        begin_turn(next);
        if (next->timer.is_armed)
            cake__timer_arm_ms(consistent->store->env, &next->timer, 0);
        return;
    }
}

/* Returns false if the route waits for its turn, or has failed. A run that started late would stop the shards in vain,
 * so the route waits for its first turn for only half of its time. */
static bool has_turn(cake__routing_t *route)
{
    cake__consistent_t *consistent = route->consistent;
    const cake__routing_t *holder = consistent->sharding.exclusive_route;
    const uint64_t now_ns = cake__now_ns(consistent->store->env);
    const bool is_resting = now_ns < route->hosting.exclusivity.rest_ns;
    const bool is_late = route->hosting.exclusivity.rest_ns == 0 &&
                         2 * (now_ns - route->start_ns) >= consistent->groups->options.timeout_ms * CAKE_NS_PER_MS;
    if (holder == route)
        return true;
    cake__route_drop_claims(route, false);
    if (holder == NULL && !is_resting) {
        begin_turn(route);
        return true;
    }
    route->hosting.exclusivity.awaits_turn = !is_resting;
    route->step = cake__coordinator_start;
    route->wakeups = 0;
    if (is_late || !cake__route_wait(route, !is_resting, false))
        cake__hosted_reject(route, cake__slice_str(is_resting ? LATE_RUN : TOO_MANY_RUNS));
    return false;
}

/* ---- Attempts ---------------------------------------------------------------------------------------------------- */

/* The route keeps its turn only for an obstacle that ends soon. If the time of this node is ahead, each new reading
 * would be ahead again, so the next claims wait for the refused reading, and the run then uses that reading. */
static void conclude(cake__routing_t *route, const cake__route_part_t *obstacle)
{
    const bool is_ahead = obstacle != NULL && obstacle->refusal == CAKE__REFUSED_LOCKED &&
                          (obstacle->wait_notes & CAKE__IS_UNTIMELY) != 0;
    route->hosting.exclusivity.awaited_ms = is_ahead ? route->clock_ms : 0;
    if (obstacle != NULL && (obstacle->wait_notes & CAKE__IS_OVERDUE) != 0)
        cake__exclusive_note_need(route, obstacle->shard);
    if (obstacle != NULL && (obstacle->wait_notes & (CAKE__IS_QUEUED | CAKE__IS_UNTIMELY)) == 0)
        cake__exclusive_end_turn(route);
    cake__hosted_conclude(route, obstacle);
}

static bool is_needed(const cake__route_part_t *part)
{
    const cake__exclusivity_t *exclusivity = &part->route->hosting.exclusivity;
    return exclusivity->has_needed_shard && exclusivity->needed_shard == part->shard;
}

static uint32_t find_dbs(const cake__route_part_t *part)
{
    const cake__bucket_set_t none = {{0}};
    uint32_t dbs = CAKE__ANY_SHARD;
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        const cake__bucket_set_t owned = cake__buckets_of(cake__route_maps(part->route), db, part->shard);
        dbs |= (uint32_t)(memcmp(&owned, &none, sizeof owned) != 0) << db;
    }
    return dbs & (CAKE__ANY_SHARD | part->route->consistent->dbs);
}

/* Adds a part for each shard that has a leader. Returns false if the attempt has ended instead. */
static bool add_parts(cake__routing_t *route)
{
    cake__exclusivity_t *exclusivity = &route->hosting.exclusivity;
    cake__route_clear_parts(route);
    route->decider = cake__route_part(route, route->hosting.host);
    (void)cake__route_part(route, CAKE__HOME);
    cake__route_cover(route, route->consistent->dbs);
    exclusivity->lacking_dbs = 0;
    if (route->err != 0) {
        cake__coordinator_fail(route, NULL, route->err);
        return false;
    }
    for (cake__route_part_t *part; (part = cake__coordinator_find_leaderless(route)) != NULL;) {
        exclusivity->lacking_dbs |= find_dbs(part);
        if (part == route->decider || is_needed(part) || (exclusivity->lacking_dbs & exclusivity->needed_dbs) != 0) {
            conclude(route, part);
            return false;
        }
        cake__route_remove_part(part);
    }
    return true;
}

static void return_to_rounds(cake__routing_t *route)
{
    cake__hosting_t *hosting = &route->hosting;
    hosting->exclusivity.is_active = false;
    hosting->exclusivity.has_spent_budget = true;
    hosting->exclusivity.rest_ns = 0;
    hosting->poor_rounds = route->consistent->sharding.poor_rounds_max;
    hosting->poor_rounds -=
        (unsigned)cake__min_u64(hosting->poor_rounds, TRIAL_ROUNDS + 1); /* The report counts too. */
}

static void end_run(cake__routing_t *route)
{
    const cake__route_part_t *cause = cake__exclusive_run_end(route);
    (void)cake__coordinator_review(route);
    const bool has_committed = route->decider->stage == CAKE__PART_ACCEPTED;
    const bool is_undone = !has_committed && !cake__may_have_decided(route->decider->err);
    if (cause->err == 0 && cause->refusal == CAKE__REFUSED_REMOTE)
        return_to_rounds(route);
    if (route->hosting.exclusivity.has_read_too_much)
        cake__hosted_reject(route, cake__slice_str(CAKE__READS_TOO_MUCH));
    else if (is_undone && cake__hosted_is_overdue(route) && cause->refusal != CAKE__REFUSED_VETOED &&
             cake__coordinator_reaches(route, cause->shard))
        cake__hosted_reject(route, cake__slice_str(LATE_RUN));
    else
        conclude(route, has_committed ? NULL : cause);
}

/* The pins serve the next attempt, in case a key turns out to be newer than the time of this one. */
static void begin_run(cake__routing_t *route)
{
    cake__hosting_t *hosting = &route->hosting;
    hosting->swaps = hosting->exclusivity.swaps.dbs != 0;
    if (cake__hosted_rejects_swap(route))
        return;
    cake__buf_clear(&hosting->new_owners);
    cake__swaps_encode_owners(&hosting->exclusivity.swaps, cake__route_maps(route), &hosting->new_owners);
    cake__coordinator_begin_commit(route);
    if (hosting->swaps)
        cake__route_announce_swap(route);
    if (hosting->exclusivity.awaited_ms == 0)
        route->clock_ms = cake__shards_time_ms(route->consistent);
    route->is_timed = true;
    CAKE__PARTS_FOR_EACH(part, route)
    {
        if (part == route->decider)
            cake__hosted_address_host(part);
        else
            cake__hosted_address_owner(part);
        cake__hosted_ask_for_pins(part);
    }
    if (!hosting->exclusivity.has_spent_budget)
        route->decider->envelope.budget_ms = route->consistent->groups->options.timeout_ms / BUDGET_PART;
    route->step = end_run;
    if (hosting->new_owners.err != 0 || !cake__exclusive_run_begin(route))
        cake__coordinator_fail(route, NULL, CAKE_ENOMEM);
}

/* The run may never use the keys of an overdue lock, so it waits for such a lock only after it has met one. */
static void end_claims(cake__routing_t *route)
{
    const cake__route_part_t *obstacle = NULL;
    (void)cake__coordinator_review(route);
    CAKE__PARTS_FOR_EACH(part, route)
    {
        const bool is_passed = (part->wait_notes & CAKE__IS_OVERDUE) != 0 && !is_needed(part);
        if (is_passed)
            part->wait_notes = 0;
        else if (part->stage != CAKE__PART_ACCEPTED && (obstacle == NULL || obstacle->err == 0))
            obstacle = part;
    }
    if (obstacle != NULL)
        conclude(route, obstacle);
    else if (add_parts(route))
        begin_run(route);
}

void cake__exclusive_start(cake__routing_t *route)
{
    if (!has_turn(route) || !add_parts(route))
        return;
    uint64_t *awaited_ms = &route->hosting.exclusivity.awaited_ms;
    if (*awaited_ms > cake__shards_time_ms(route->consistent)) /* The time has stepped back. */
        *awaited_ms = 0;
    route->clock_ms = *awaited_ms;
    route->step = end_claims;
    CAKE__PARTS_FOR_EACH(part, route)
    {
        cake__hosted_address_owner(part);
        cake__hosted_ask_for_pins(part);
        part->envelope.flags |= CAKE__LOCKS_ALL;
        cake__part_send(part);
    }
}
