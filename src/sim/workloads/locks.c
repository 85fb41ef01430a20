/* Clients of a lock, in a quarter of the runs. They make the calls that the server makes for those who come over HTTP.
 * A holder stays with its node, so that the key is handed over to that; now and then a rival comes, or it lets go.
 *
 * Checker "locks": who gets the lock has a greater token than all who had it, and none of them still counts on its
 * lease. It counts from before it sent its last call that succeeded, until it sends a release. */
#include "sim/workloads/registers.h"

#define CALLS_MAX 48u /* of a run */

static uint64_t below(cake__trial_t *trial, uint64_t bound)
{
    return cake__below(trial, CAKE__TRIAL_DRAW_LOCKS, bound);
}

static bool has_succeeded(const cake__wish_t *wish)
{
    return wish->ended_ns != 0 && wish->err == 0;
}

static bool has_taken(const cake__wish_t *wish)
{
    return wish->request.verb == CAKE_REGISTER_PUT && has_succeeded(wish);
}

static uint64_t held_until_ns(const cake__wish_t *take)
{
    const cake__history_t *history = take->history;
    const uint64_t lease_ns = take->request.ttl_ms * CAKE_NS_PER_MS;
    uint64_t until_ns = take->began_ns + lease_ns;
    for (const cake__wish_t *wish = take + 1; wish < history->wishes + history->count; wish++) {
        if (wish->expected != take->request.number)
            continue;
        if (wish->request.verb == CAKE_REGISTER_DEL)
            return cake__min_u64(until_ns, wish->began_ns);
        if (wish->request.verb == CAKE_REGISTER_EXPIRE && has_succeeded(wish))
            until_ns = wish->began_ns + lease_ns;
    }
    return until_ns;
}

/* ---- the clients --------------------------------------------------------------------------------------------------*/

/* NULL: nobody thinks that it has the lock. */
static const cake__wish_t *holder_of(const cake__history_t *history)
{
    for (const cake__wish_t *wish = history->wishes; wish < history->wishes + history->count; wish++)
        if (has_taken(wish) && held_until_ns(wish) > cake__world_now_ns(history->trial->world))
            return wish;
    return NULL;
}

/* take NULL: of one who does not have it. */
static void ask(cake__trial_node_t *node, cake_register_verb_t verb, const cake__wish_t *take)
{
    const struct cake__trial_registers *all = node->trial->registers;
    cake__wish_t *wish = cake__wish_new(all->lock, verb);
    wish->request.condition = CAKE_REGISTER_IF_VERSION;
    wish->request.expected = take == NULL ? 0 : take->shown.version;
    wish->request.ttl_ms = verb == CAKE_REGISTER_DEL ? 0 : all->lease_ms;
    wish->expected = take == NULL ? 0 : take->request.number;
    cake__wish_try(wish, node);
}

static void on_client(void *arg)
{
    cake__trial_t *trial = arg;
    struct cake__trial_registers *all = trial->registers;
    if (all->lock_calls_left == 0)
        return;
    cake__trial_node_t *node = cake__next_client(trial, CAKE__TRIAL_DRAW_LOCKS, all->lease_ms / 4, on_client);
    if (node == NULL || cake__do_registers_rest(trial))
        return;
    all->lock_calls_left--;
    all->lock = cake__history_with_room(trial, all->lock);
    all->lock->is_lock = true;
    const cake__wish_t *take = holder_of(all->lock);
    if (take == NULL || below(trial, 16) == 0) {
        ask(node, CAKE_REGISTER_PUT, NULL);
        return;
    }
    cake__trial_node_t *own = trial->nodes[take->node_id - 1];
    if (own->state == CAKE__IS_UP)
        ask(own, below(trial, 24) == 0 ? CAKE_REGISTER_DEL : CAKE_REGISTER_EXPIRE, take);
}

void cake__locks_start(cake__trial_t *trial)
{
    struct cake__trial_registers *all = trial->registers;
    if (below(trial, 4) != 0)
        return;
    all->lease_ms = 1000 + (uint32_t)below(trial, 3000);
    all->lock_calls_left = CALLS_MAX;
    const uint64_t after_ms = 1 + below(trial, (uint64_t)trial->options.seconds * 500);
    cake__world_at(trial->world, cake__world_now_ns(trial->world) + after_ms * CAKE_NS_PER_MS, on_client, trial);
}

/* ---- the checker --------------------------------------------------------------------------------------------------*/

static const char *fault_of(const cake__wish_t *first, const cake__wish_t *next)
{
    if (first->ended_ns < next->began_ns && next->shown.version <= first->shown.version)
        return "with a fencing token no greater than that of";
    if (first->shown.version <= next->shown.version && next->ended_ns < held_until_ns(first))
        return "during the lease of";
    return NULL;
}

void cake__check_lock(const cake__history_t *history)
{
    for (const cake__wish_t *a = history->wishes; a < history->wishes + history->count; a++) {
        for (const cake__wish_t *b = history->wishes; b < history->wishes + history->count; b++) {
            const char *fault = a != b && has_taken(a) && has_taken(b) ? fault_of(a, b) : NULL;
            if (fault != NULL)
                cake__violation(history->trial, "locks", "call %u acquired lock %u %s call %u", (unsigned)b->number,
                                (unsigned)history->key, fault, (unsigned)a->number);
        }
    }
}
