/* locker.c lets a backup (cluster/backup/backup_shards.c) or an RDB download (freeze.h) list and lock the shards. A
 * node holds at most one such lock. */
#include "resp/modes/consistent/routing/route.h"

/* An empty shard is listed too, because a restored cluster would otherwise report it as lost. */
static void list_shards(cake__executor_t *executor, void (*fn)(void *arg, const cake__executor_t *shard), void *arg)
{
    cake__consistent_t *consistent = cake__shard_of(executor)->consistent;
    cake__shards_refresh(consistent); /* The reply precedes the lock, after which the backup lists the shards again. */
    CAKE__SHARDS_FOR_EACH(shard, &consistent->sharding)
    {
        if (shard->number == CAKE__HOME || cake__plan_find(&consistent->sharding.plan, shard->number) != NULL ||
            cake__shards_own_buckets(consistent, shard->number))
            fn(arg, &shard->executor);
    }
}

static void on_lock_changed(int err, cake__routing_t *route, void *arg)
{
    cake__backup_lock_t *lock = arg;
    const cake__backup_lock_t call = *lock;
    CAKE_ASSERT(call.route == NULL && (route == NULL || err == 0));
    *lock = (cake__backup_lock_t){.route = route};
    if (call.done != NULL)
        call.done(err, call.arg);
}

static void lock_shards(cake__executor_t *executor, uint64_t patience_ms, void (*done)(int err, void *arg), void *arg)
{
    cake__consistent_t *consistent = cake__shard_of(executor)->consistent;
    cake__backup_lock_t *lock = &consistent->sharding.backup_lock;
    if (lock->route != NULL || lock->done != NULL) {
        done(CAKE_EBUSY, arg);
        return;
    }
    *lock = (cake__backup_lock_t){.done = done, .arg = arg};
    const int err = cake__shards_lock(consistent, patience_ms, on_lock_changed, lock);
    if (err != 0)
        on_lock_changed(err, NULL, lock);
}

static void unlock_shards(cake__executor_t *executor, void (*done)(int err, void *arg), void *arg)
{
    cake__backup_lock_t *lock = &cake__shard_of(executor)->consistent->sharding.backup_lock;
    cake__routing_t *route = lock->route;
    if (route != NULL) {
        *lock = (cake__backup_lock_t){.done = done, .arg = arg};
        cake__shards_unlock(route, on_lock_changed, lock);
    } else if (done != NULL) {
        done(CAKE_ECONFLICT, arg);
    }
}

const cake__shard_locker_t cake__shard_locker = {list_shards, lock_shards, unlock_shards};
