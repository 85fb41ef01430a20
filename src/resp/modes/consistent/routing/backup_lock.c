/* backup_lock.c locks all shards for a backup. The lock is a transaction that prepares, but never commits. */
#include "resp/modes/consistent/routing/coordinator.h"

static void report_lock(int err, cake_slice_t result, void *arg)
{
    cake__routing_t *route = arg;
    const bool holds = err == 0 && route->id != 0;
    route->lock_fn(err, holds ? route : NULL, route->lock_arg);
    if (!holds)
        cake__route_release(route);
}

int cake__shards_lock(cake__consistent_t *consistent, uint64_t patience_ms, cake__lock_fn fn, void *arg)
{
    if (consistent->dbs == 0)
        return CAKE_EINVAL;
    const cake__item_t item = {CAKE__ITEM_TRANSACTION, .db = (unsigned)__builtin_ctz(consistent->dbs), .protocol = 2};
    cake__routing_t *route = cake__route_new(consistent, &item);
    if (route == NULL)
        return consistent->sharding.is_stopped ? CAKE_ECLOSED : CAKE_ENOMEM;
    route->caller = (cake__route_caller_t){.fn = report_lock, .arg = route};
    route->splitter = &cake__lock_splitter;
    route->patience_ms = patience_ms;
    route->lock_fn = fn;
    route->lock_arg = arg;
    cake__route_launch(route, cake__coordinator_start);
    return 0;
}

static void end_unlocking(cake__routing_t *route)
{
    bool has_held = cake__coordinator_review(route) == NULL;
    CAKE__PARTS_FOR_EACH(part, route)
    has_held &= part->verdict.held_locks;
    route->id = 0;
    cake__route_answer(route, has_held ? 0 : CAKE_ECONFLICT);
}

static void unlock_parts(cake__routing_t *route)
{
    route->step = end_unlocking;
    CAKE__PARTS_FOR_EACH(part, route)
    cake__part_signal(part, &(cake__envelope_t){CAKE__VERB_ABORT, .id = route->id}, NULL);
}

void cake__shards_unlock(cake__routing_t *lock, cake__lock_fn fn, void *arg)
{
    CAKE_ASSERT(lock->splitter == &cake__lock_splitter && lock->id != 0 && lock->is_answered);
    lock->lock_fn = fn;
    lock->lock_arg = arg;
    lock->is_answered = false;
    if (lock->consistent->sharding.is_stopped)
        report_lock(CAKE_ECLOSED, cake__slice(NULL, 0), lock);
    else
        cake__route_launch(lock, unlock_parts);
}
