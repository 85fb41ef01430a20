/* relay.c is the voter's side of a feed (feed.h).
 *
 * The watch of a relay stays open between fetches, so that it also sees expiries and delays purges. While it is live,
 * it collects commits until the batch is full. Once it has fallen behind, it reads only while a fetch is waiting. */
#include "store/documents/keyspace.h"
#include "store/replicas/peers.h"
#include "store/watching/feed.h"
#include "store/watching/from_watch.h"
#include "store/watching/watch.h"

#define ALL_BYTES       (32u << 20) /* The full batches of all shards have this size together. */
#define BATCH_BYTES_MAX (256u << 10)
#define LEASE_MS        60000u
#define RING_AGAIN_MS   5000u
#define RELAYS_MAX      262144u
#define CREDIT          UINT32_MAX /* A batch is limited by its bytes. */

/* A relay pins its shard. */
typedef struct {
    cake__list_t link;
    cake__store_shard_t *shard;
    cake__from_watch_t *watch;
    cake__forwarded_t *request; /* This fetch is waiting, unless it is NULL. */
    uint64_t feed_id;
    uint64_t token; /* Only a feed that has received all earlier batches knows this number. */
    uint64_t expires_ns;
    uint64_t ring_ns; /* The relay may ring from this time on. The time is 0 unless the feed knows of changes. */
    uint16_t origin;
    bool omits_values, sends_fingerprints;
    cake__buf_t batch;
    cake__buf_t position; /* This is scratch space. */
    cake_deferred_t step;
    cake_timer_t timer;
} relay_t;

typedef struct {
    uint64_t feed_id, token;
    unsigned flags;
    cake_hlc_t since;
    cake_slice_t position;
} fetch_t;

/* Feed IDs are random, so the sum is unique. */
static uint64_t key_of(uint64_t feed_id, unsigned shard)
{
    return feed_id + shard;
}

static void ring(relay_t *relay)
{
    cake_store_t *store = relay->shard->store;
    if (cake__now_ns(store->env) < relay->ring_ns)
        return;
    relay->ring_ns = cake__deadline_ns(store->env, RING_AGAIN_MS);
    cake__watch_signal(store, relay->origin, CAKE__SIGNAL_RING, relay->feed_id, relay->shard->index);
}

static void close_relay(relay_t *relay, int refusal)
{
    cake_store_t *store = relay->shard->store;
    cake__forwarded_t *request = relay->request;
    if (relay->watch != NULL)
        cake_watch_stop(&relay->watch->base);
    store->env->ops->defer_cancel(store->env, &relay->step);
    store->env->ops->timer_cancel(store->env, &relay->timer);
    (void)cake__map_remove_u64(&store->watching->relays_by_key, key_of(relay->feed_id, relay->shard->index));
    cake__list_remove(&relay->link);
    cake__shard_unpin(relay->shard);
    cake__buf_free(&relay->batch);
    cake__buf_free(&relay->position);
    cake__free(store->alloc, relay);
    if (request != NULL)
        cake__forwarded_refuse(request, refusal);
}

/* ---- Batches ----------------------------------------------------------------------------------------------------- */

static bool is_full(const relay_t *relay)
{
    return relay->batch.len >= relay->watch->owner.bytes || relay->batch.err != 0;
}

static void put_position(relay_t *relay)
{
    cake__buf_clear(&relay->position);
    cake__from_watch_position(relay->watch, &relay->position);
    cake__put_string(&relay->batch, cake__buf_slice(&relay->position));
    relay->batch.err = relay->batch.err != 0 ? relay->batch.err : relay->position.err;
}

static void add_change(void *arg, const cake_change_t *change)
{
    relay_t *relay = arg;
    cake_env_t *env = relay->shard->store->env;
    cake__put_u8(&relay->batch,
                 (uint8_t)(CAKE__FED_CHANGE | (change->is_delete ? CAKE__FED_DELETE : 0) |
                           (change->is_expired ? CAKE__FED_EXPIRED : 0) | (change->is_reset ? CAKE__FED_RESET : 0)));
    cake__put_u64(&relay->batch, change->timestamp);
    cake__put_varint(&relay->batch, change->expires_ms);
    cake__put_string(&relay->batch, change->key);
    cake__put_string(&relay->batch, relay->omits_values ? cake__slice(NULL, 0) : change->value);
    put_position(relay);
    if (is_full(relay) && !relay->watch->tells_commit)
        relay->watch->credit = 0;
    env->ops->defer(env, &relay->step);
}

static void send_batch(void *arg)
{
    relay_t *relay = arg;
    cake_env_t *env = relay->shard->store->env;
    cake__forwarded_t *request = relay->request;
    const bool has_more = relay->watch->state != CAKE__WATCH_LIVE;
    relay->watch->owner.holds_purges = is_full(relay); /* The feed may discard such a batch. */
    cake__put_u8(&relay->batch, 0);
    cake__put_u64(&relay->batch, ++relay->token);
    cake__put_u8(&relay->batch, has_more);
    put_position(relay);
    if (relay->sends_fingerprints)
        cake__put_u64(&relay->batch, cake__from_watch_fingerprint(relay->watch));
    if (relay->batch.err != 0) {
        close_relay(relay, CAKE_ENOMEM);
        return;
    }
    env->ops->timer_cancel(env, &relay->timer);
    relay->request = NULL;
    relay->ring_ns = has_more ? cake__deadline_ns(env, RING_AGAIN_MS) : 0;
    relay->watch->credit = has_more ? 0 : CREDIT;
    if (has_more)
        cake__from_watch_wake(relay->watch); /* The watch frees its buffers if no fetch follows soon. */
    cake__forwarded_reply(request, &relay->batch);
    cake__buf_free(&relay->batch);
}

static void step(void *arg)
{
    relay_t *relay = arg;
    const bool is_live = relay->watch->state == CAKE__WATCH_LIVE;
    if (is_full(relay))
        relay->watch->credit = 0;
    if (relay->request != NULL && (is_live || relay->watch->credit == 0))
        send_batch(relay);
    else if (relay->request == NULL && (!is_live || relay->batch.len > 0 || is_full(relay)))
        ring(relay);
}

/* ---- Fetches ----------------------------------------------------------------------------------------------------- */

/* Returns whether a delete after this time may have left no trace. */
static bool may_have_purged(const cake__held_t *held, cake_hlc_t since)
{
    const cake__summary_t *summary = cake__orswot_summary(held->set);
    return cake__wall_ms(held->store->env) > cake_hlc_unix_ms(since) + held->store->options.tombstone_min_age_ms &&
           (held->has_deadlines || summary->dropped.count > 0 || summary->context.retired != NULL);
}

static int open_watch(relay_t *relay, const fetch_t *fetch)
{
    const cake_watch_options_t options = {.position = fetch->position,
                                          .only_new = (fetch->flags & CAKE__FETCH_ONLY_NEW) != 0};
    cake__held_t *held = relay->shard->held;
    const int err = cake__from_watch_open(held, &options, add_change, relay, &relay->watch);
    if (err != 0)
        return err;
    cake__from_watch_t *watch = relay->watch;
    watch->owner.step = &relay->step;
    watch->owner.bytes = cake__min_u64(ALL_BYTES / relay->shard->keyspace->definition.shard_count, BATCH_BYTES_MAX);
    watch->owner.never_replays = (fetch->flags & CAKE__FETCH_NEVER_REPLAYS) != 0;
    watch->fingerprint = relay->sends_fingerprints && fetch->position.len > 0 ? fetch->since : 0;
    if (fetch->position.len == 0 && !options.only_new && fetch->since != 0) {
        watch->round.told.hlc = fetch->since;
        watch->is_lost = !watch->owner.never_replays && may_have_purged(held, fetch->since);
    }
    if (watch->owner.never_replays)
        add_change(relay, &(cake_change_t){.is_reset = true});
    return 0;
}

static int open_relay(const cake__forwarded_t *request, const fetch_t *fetch, relay_t **out)
{
    cake_store_t *store = request->shard->store;
    cake__map_t *relays = &store->watching->relays_by_key;
    if (relays->count >= RELAYS_MAX)
        return CAKE_EBUSY;
    relay_t *relay = cake__malloc(store->alloc, sizeof *relay);
    if (relay == NULL)
        return CAKE_ENOMEM;
    *relay = (relay_t){.shard = request->shard,
                       .feed_id = fetch->feed_id,
                       .token = cake__draw_u64(store->env) >> 1,
                       .origin = request->origin,
                       .omits_values = (fetch->flags & CAKE__FETCH_OMITS_VALUES) != 0,
                       .sends_fingerprints = (fetch->flags & CAKE__FETCH_HAS_FINGERPRINT) != 0,
                       .batch.alloc = store->alloc,
                       .position.alloc = store->alloc,
                       .step = CAKE_DEFERRED_INIT(step, relay),
                       .timer = CAKE_TIMER_INIT(send_batch, relay)};
    cake__shard_retain(relay->shard);
    cake__list_init(&relay->link);
    cake__list_push_back(&store->watching->relays, &relay->link);
    int err = cake__map_put_u64(relays, key_of(relay->feed_id, relay->shard->index), relay);
    err = err != 0 ? err : open_watch(relay, fetch);
    if (err != 0)
        close_relay(relay, err);
    else
        *out = relay;
    cake__watching_keep_up(store);
    return err;
}

/* The relay reads nothing before its first fetch. */
static void open_in_advance(cake__forwarded_t *request, const fetch_t *fetch, relay_t *relay)
{
    cake_store_t *store = request->shard->store;
    if (relay == NULL) {
        const int err = open_relay(request, fetch, &relay);
        if (err != 0) {
            cake__forwarded_refuse(request, err);
            return;
        }
        relay->token = fetch->token;
        relay->expires_ns = cake__deadline_ns(store->env, LEASE_MS);
        relay->ring_ns = cake__deadline_ns(store->env, RING_AGAIN_MS);
        relay->watch->credit = 0;
    }
    cake__forwarded_reply(request, &(cake__buf_t){.alloc = store->alloc});
}

void cake__serve_fetch(cake__forwarded_t *request, void *arg)
{
    cake_store_t *store = request->shard->store;
    cake__reader_t reader = cake__reader(request->body.data, request->body.len);
    fetch_t fetch = {.feed_id = cake__get_u64(&reader)};
    fetch.token = cake__get_u64(&reader);
    fetch.flags = cake__get_u8(&reader);
    fetch.since = cake__get_u64(&reader);
    fetch.position = cake__get_string(&reader, CAKE__FORWARD_BYTES_MAX);
    relay_t *relay = cake__map_get_u64(&store->watching->relays_by_key, key_of(fetch.feed_id, request->shard->index));
    int err = cake__reader_done(&reader) ? 0 : CAKE_EPARSE;
    if (err == 0 && (fetch.flags & CAKE__FETCH_ONLY_OPENS) != 0) {
        open_in_advance(request, &fetch, relay);
        return;
    }
    if (err == 0 && relay != NULL && (relay->token != fetch.token || relay->request != NULL)) {
        close_relay(relay, CAKE_EBUSY);
        relay = NULL;
    }
    if (err == 0 && relay == NULL)
        err = open_relay(request, &fetch, &relay);
    if (err != 0) {
        cake__forwarded_refuse(request, err);
        return;
    }
    relay->request = request;
    relay->expires_ns = cake__deadline_ns(store->env, LEASE_MS);
    relay->watch->owner.since = fetch.since;
    relay->watch->owner.holds_purges = false;
    relay->watch->credit = is_full(relay) ? 0 : CREDIT;
    cake__from_watch_wake(relay->watch);
    store->env->ops->defer(store->env, &relay->step);
    cake__timer_arm_ms(store->env, &relay->timer, CAKE__RELAY_WAIT_MS);
}

/* ---- Expiry ------------------------------------------------------------------------------------------------------ */

void cake__relays_expire(cake_store_t *store, uint64_t feed_id, unsigned shard)
{
    const bool is_all = shard == CAKE__ALL_SHARDS;
    for (unsigned i = is_all ? 0 : shard; i < (is_all ? CAKE__KEYSPACE_SHARDS_MAX : shard + 1); i++) {
        relay_t *relay = cake__map_get_u64(&store->watching->relays_by_key, key_of(feed_id, i));
        if (relay != NULL)
            relay->expires_ns = 0;
    }
}

void cake__relays_renew(cake_store_t *store, uint64_t feed_id)
{
    for (unsigned i = 0; i < CAKE__KEYSPACE_SHARDS_MAX; i++) {
        relay_t *relay = cake__map_get_u64(&store->watching->relays_by_key, key_of(feed_id, i));
        if (relay != NULL && relay->expires_ns != 0)
            relay->expires_ns = cake__deadline_ns(store->env, LEASE_MS);
    }
}

void cake__relays_sweep(cake_store_t *store)
{
    const uint64_t now_ns = cake__now_ns(store->env);
    CAKE_LIST_FOR_EACH_SAFE(link, &store->watching->relays)
    {
        relay_t *relay = CAKE_CONTAINER_OF(link, relay_t, link);
        const cake__peer_t *origin = cake__peer_find(store, relay->origin);
        const bool is_orphan = origin != NULL && !cake__peer_is_there(origin);
        const bool has_moved = !cake__shard_is_local(relay->shard);
        if (!is_orphan && (has_moved || relay->ring_ns != 0))
            ring(relay);
        if (has_moved || is_orphan || now_ns >= relay->expires_ns || cake__store_is_stopping(store))
            close_relay(relay, CAKE_ENOTJOINED);
    }
}
