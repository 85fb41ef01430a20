/* mirror.c implements mirror.h. */
#include "cluster/mirror.h"

#include "store/reading/read.h"

#define PENDING_BYTES (1u << 20)

/* The watch has credit for one change at a time, because a single value can be large. Keys keep expiring after the last
 * client has stopped, so neither expiries nor collection tombstones count as changes. */
static void on_change(void *arg, const cake_change_t *change)
{
    cake__mirror_t *mirror = arg;
    if (change->is_reset && !mirror->is_reset)
        cake__log(mirror->transfer->store->log, CAKE_LOG_WARN,
                  "a copy has lost track of the changes of keyspace %s, because its watch was reset", change->keyspace);
    mirror->is_reset |= change->is_reset;
    if (mirror->is_reset)
        return;
    cake__put_changed_record(&mirror->pending, change);
    mirror->reported += !change->is_expired && !(change->is_delete && cake__is_wipe_or_lease(change->key));
    mirror->is_paused = mirror->pending.len >= PENDING_BYTES || mirror->pending.err != 0;
    if (!mirror->is_paused)
        (void)cake_watch_grant(mirror->watch, 1);
}

int cake__mirror_open(cake__mirror_t *mirror, cake__transfer_t *transfer, const char *source)
{
    const cake_watch_options_t options = {.size = sizeof options, .keyspace = source, .credit = 1, .only_new = true};
    mirror->transfer = transfer;
    mirror->pending.alloc = mirror->taken.alloc = transfer->store->alloc;
    mirror->changed_ns = cake__now_ns(transfer->node->env);
    const int err = cake_store_watch_from(transfer->store, &options, on_change, mirror, &mirror->watch);
    return err == 0
               ? 0
               : cake__outcome_say(&transfer->outcome, err, "cannot watch keyspace %s: %s", source, cake_strerror(err));
}

static int take_pending(void *arg)
{
    cake__mirror_t *mirror = arg;
    CAKE_ASSERT(mirror->taken.len == 0);
    const cake__buf_t empty = mirror->taken;
    mirror->taken = mirror->pending;
    mirror->pending = empty;
    if (mirror->changes != mirror->reported || mirror->is_paused)
        mirror->changed_ns = cake__now_ns(mirror->transfer->node->env);
    mirror->changes = mirror->reported;
    mirror->has_gap = mirror->is_reset;
    mirror->has_backlog = mirror->is_paused;
    mirror->is_paused = false;
    return mirror->has_backlog ? cake_watch_grant(mirror->watch, 1) : 0;
}

int cake__mirror_apply(cake__mirror_t *mirror, cake__sharded_t *target, uint64_t load)
{
    if (mirror->watch == NULL)
        return 0;
    int err = cake__run_on_loop(mirror->transfer->node->env, take_pending, mirror);
    err = err != 0 ? err : mirror->taken.err;
    if (err == 0 && mirror->taken.len > 0)
        err = cake__transfer_write(mirror->transfer, target, load, cake__buf_slice(&mirror->taken));
    cake__buf_free(&mirror->taken);
    return err;
}

void cake__mirror_close(cake__mirror_t *mirror)
{
    if (mirror->transfer == NULL)
        return;
    cake_watch_stop(mirror->watch);
    mirror->watch = NULL;
    cake__buf_free(&mirror->pending);
}
