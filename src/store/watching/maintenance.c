/* maintenance.c connects the feeds and relays of a store (feed.h) to its timer, its plan and its peers. */
#include "store/documents/keyspace.h"
#include "store/watching/feed.h"
#include "store/watching/shard_watch.h"
#include "store/watching/watch.h"
#include "store/watching/watch_from.h"
#include "store/wire/wire.h"

#define TICK_MS 1000u

static void sweep_later(cake_store_t *store)
{
    if (store->state == CAKE__STORE_RUNNING)
        store->env->ops->defer(store->env, &store->watching->sweep);
}

/* ---- Signals ----------------------------------------------------------------------------------------------------- */

/* Returns whether the sender must be told to close its relay. */
static bool take_signal(cake_store_t *store, uint16_t sender, unsigned kind, uint64_t feed_id, unsigned shard)
{
    if (kind == CAKE__SIGNAL_KEEP) {
        cake__relays_renew(store, feed_id);
        return false;
    }
    if (kind == CAKE__SIGNAL_RING && cake__feeds_ring(store, sender, feed_id, shard))
        return false;
    if (kind == CAKE__SIGNAL_RING && sender != store->node->id)
        return true;
    cake__relays_expire(store, feed_id, shard);
    sweep_later(store);
    return false;
}

static void on_signaled(cake_reply_t *reply, void *arg)
{
    cake_reply_free(reply);
}

void cake__watch_signal(cake_store_t *store, uint16_t node_id, cake__signal_kind_t kind, uint64_t feed_id,
                        unsigned shard)
{
    if (store->state != CAKE__STORE_RUNNING)
        return;
    if (node_id == store->node->id) {
        (void)take_signal(store, node_id, kind, feed_id, shard);
        return;
    }
    cake__buf_t out = {.alloc = store->alloc};
    cake__put_hail(store, &out);
    cake__put_u8(&out, (uint8_t)kind);
    cake__put_u64(&out, feed_id);
    cake__put_varint(&out, shard);
    const cake_slice_t body = cake__buf_slice(&out);
    if (out.err == 0)
        (void)cake__store_call(store, node_id, "signal", &body, 1, store->options.timeout_ms, on_signaled, NULL);
    cake__buf_free(&out);
}

void cake__handle_signal(cake_rpc_call_t *call, void *arg)
{
    cake_store_t *store = arg;
    cake__reader_t reader;
    cake__hail_t hail;
    int err = cake__open_request(store, call, &reader, &hail);
    const unsigned kind = cake__get_u8(&reader);
    const uint64_t feed_id = cake__get_u64(&reader);
    const unsigned shard = (unsigned)cake__min_u64(cake__get_varint(&reader), CAKE__ALL_SHARDS);
    if (err == 0 && (!cake__reader_done(&reader) || kind > CAKE__SIGNAL_KEEP))
        err = CAKE_EPARSE;
    if (err == 0 && take_signal(store, hail.node_id, kind, feed_id, shard))
        cake__watch_signal(store, hail.node_id, CAKE__SIGNAL_CLOSE, feed_id, shard);
    cake__end_request(call, err, &(cake__buf_t){.alloc = store->alloc});
}

/* ---- Maintenance ------------------------------------------------------------------------------------------------- */

/* Watches that are older than a sharded keyspace get their feeds here. */
static void sweep(void *arg)
{
    cake_store_t *store = arg;
    cake__relays_sweep(store);
    cake__feeds_end_deleted(store);
    cake__shard_watches_review(store);
    if (store->watching->serial == store->sharding->serial)
        return;
    for (const cake__sharded_t *keyspace = store->sharded; keyspace != NULL; keyspace = keyspace->next) {
        cake__held_t *hidden = cake__keyspace_get(store, cake__slice_str(keyspace->definition.name));
        if (hidden != NULL)
            cake__watches_wake(hidden);
    }
    if (cake__watches_add_feeds(store) == 0)
        store->watching->serial = store->sharding->serial;
    else
        cake__watching_keep_up(store);
}

static void tick(void *arg)
{
    cake_store_t *store = arg;
    sweep(store);
    cake__feeds_tick(store);
    cake__shard_watches_tick(store);
    if (!cake__list_is_empty(&store->watching->by_shard) || !cake__list_is_empty(&store->watching->feeds) ||
        !cake__list_is_empty(&store->watching->relays))
        cake__watching_keep_up(store);
}

void cake__watching_keep_up(cake_store_t *store)
{
    if (!store->watching->timer.is_armed && store->state == CAKE__STORE_RUNNING)
        cake__timer_arm_ms(store->env, &store->watching->timer, TICK_MS);
}

static void on_shard_changed(cake__shard_listener_t *listener, cake__store_shard_t *shard)
{
    sweep_later(shard->store);
}

void cake__watching_init(cake_store_t *store)
{
    cake__watching_t *watching = store->watching;
    for (size_t i = 0; i < CAKE__SHARD_WATCH_LISTS; i++)
        cake__list_init(&watching->of_shards[i]);
    cake__list_init(&watching->feeds);
    cake__list_init(&watching->relays);
    cake__list_init(&watching->waiters);
    cake__list_init(&watching->by_shard);
    cake__map_init(&watching->relays_by_key, store->alloc);
    watching->timer = CAKE_TIMER_INIT(tick, store);
    watching->sweep = CAKE_DEFERRED_INIT(sweep, store);
    watching->listener.changed = on_shard_changed;
    cake__shards_listen(store, &watching->listener);
    cake__forward_handle(store, CAKE__FORWARD_WATCH, cake__serve_fetch, NULL);
}

void cake__watching_stop(cake_store_t *store)
{
    store->env->ops->timer_cancel(store->env, &store->watching->timer);
    store->env->ops->defer_cancel(store->env, &store->watching->sweep);
    cake__relays_sweep(store);
    cake__feeds_tick(store);
    cake__map_free(&store->watching->relays_by_key);
}
