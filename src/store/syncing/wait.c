/* Calls that wait until the store has caught up. They look every TICK_MS, since many things may bring that about. */
#include "store/syncing/wait.h"

#include "node/identity.h"
#include "store/catching_up/pulse.h"
#include "store/catching_up/want.h"
#include "store/documents/lane.h"
#include "store/documents/stamps.h"
#include "store/reading/read.h"
#include "store/replicas/peers.h"
#include "store/replicas/ready.h"
#include "store/store.h"
#include "store/sharding/poll.h"

#define TICK_MS         20u
#define SYNC_TIMEOUT_MS 60000u
#define QUORUM_MS       30000u
#define FULL_NS         (3000u * CAKE_NS_PER_MS) /* A full node gets this long to show that it lacks nothing. */
#define ASK_AGAIN_NS    (200u * CAKE_NS_PER_MS)

typedef struct waiting {
    cake_store_t *store;
    cake_timer_t timer;
    cake_gate_t gate;
    uint64_t timeout_ms, began_ns, deadline_ns;
    const uint16_t *ids;
    size_t count;
    cake__store_shard_t *shard;
    uint64_t sync;                            /* its number, if it is one */
    bool insists;                             /* on an answer of each peer that stays there */
    bool (*is_over)(struct waiting *waiting); /* may set err */
    /* If this optional callback returns true, the wait ends with CAKE_ECANCELED. */
    bool (*is_canceled)(void *arg);
    void *arg;
    int err;
} waiting_t;

static void look(void *arg)
{
    waiting_t *waiting = arg;
    cake_store_t *store = waiting->store;
    bool is_over = waiting->is_over(waiting), is_late = cake__now_ns(store->env) >= waiting->deadline_ns;
    /* A node stops its store only after its handlers have answered, and one of them may be who waits. */
    bool is_closed = store->state != CAKE__STORE_RUNNING || cake__node_is_stopping(store->node);
    const bool is_canceled = waiting->is_canceled != NULL && waiting->is_canceled(waiting->arg);
    if (!is_over && !is_late && !is_closed && !is_canceled) {
        cake__timer_arm_ms(store->env, &waiting->timer, TICK_MS);
        return;
    }
    if (!is_over)
        waiting->err = is_closed ? CAKE_ECLOSED : is_canceled ? CAKE_ECANCELED : CAKE_ETIMEDOUT;
    store->lanes->reads_running--;
    store->env->ops->gate_open(store->env, &waiting->gate);
    cake__store_check_stopped(store);
}

static int begin(waiting_t *waiting)
{
    cake_store_t *store = waiting->store;
    store->lanes->reads_running++; /* stopping waits for it */
    waiting->timer = CAKE_TIMER_INIT(look, waiting);
    waiting->began_ns = cake__now_ns(store->env);
    waiting->deadline_ns = cake__deadline_ns(store->env, waiting->timeout_ms);
    cake__timer_arm_ms(store->env, &waiting->timer, 0);
    return 0;
}

static int begin_meeting(void *arg)
{
    waiting_t *waiting = arg;
    if (waiting->store->state != CAKE__STORE_RUNNING)
        return CAKE_ECLOSED;
    return begin(waiting);
}

static int wait_on_loop(waiting_t *waiting, int (*start)(void *arg))
{
    int err = cake__store_enter(waiting->store);
    if (err != 0)
        return err;
    err = cake__run_and_wait(waiting->store->env, start, waiting, &waiting->gate);
    cake__store_leave(waiting->store);
    return err != 0 ? err : waiting->err;
}

/* ---- comparing now ------------------------------------------------------------------------------------------------*/

/* It is of no use to ask again one whose store has gone, or which has more keyspaces than this node takes. */
static void on_listed(cake_store_t *store, uint16_t node_id, int err)
{
    if (err != 0 && err != CAKE_EUNAVAILABLE && err != CAKE_ETOOBIG)
        cake__peer_find(store, node_id)->unsynced_ns = cake__now_ns(store->env);
}

/* The answer to a question that is under way may be older than the call. So that peer is asked again after it. */
static bool is_compared(waiting_t *waiting)
{
    cake_store_t *store = waiting->store;
    bool is_over = true;
    if (store->state != CAKE__STORE_RUNNING)
        return false;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        bool is_there = cake__peer_is_there(peer) && peer->has_store;
        bool is_owed = waiting->insists && is_there && peer->unsynced_ns != 0;
        bool is_due = is_owed && cake__now_ns(store->env) - peer->unsynced_ns >= ASK_AGAIN_NS;
        if ((peer->asked_sync < waiting->sync || is_due) && !peer->is_listing) {
            int err = is_there ? cake__list_peer(peer, on_listed) : 0;
            waiting->err = err == CAKE_ECLOSED ? 0 : err; /* it has just left */
            if (waiting->err != 0)
                return true;
            peer->asked_sync = store->peers->sync_count;
            peer->unsynced_ns = 0;
        }
        is_over &= !is_owed && !peer->is_listing && !cake__lacks_listed(store, peer->node_id);
        is_over &= !is_there || !waiting->insists || cake__shards_have_caught_up(peer, waiting->began_ns);
    }
    return is_over;
}

static int begin_sync(void *arg)
{
    waiting_t *waiting = arg;
    if (waiting->store->state != CAKE__STORE_RUNNING)
        return CAKE_ECLOSED;
    waiting->sync = ++waiting->store->peers->sync_count;
    cake__polls_hasten(waiting->store);
    return begin(waiting);
}

int cake_store_sync_cancelable(cake_store_t *store, bool (*is_canceled)(void *arg), void *arg)
{
    waiting_t waiting = {.store = store,
                         .timeout_ms = SYNC_TIMEOUT_MS,
                         .insists = true,
                         .is_over = is_compared,
                         .is_canceled = is_canceled,
                         .arg = arg};
    return wait_on_loop(&waiting, begin_sync);
}

int cake_store_sync(cake_store_t *store)
{
    return cake_store_sync_cancelable(store, NULL, NULL);
}

int cake__sync_once(cake_store_t *store)
{
    waiting_t waiting = {.store = store, .timeout_ms = SYNC_TIMEOUT_MS, .is_over = is_compared};
    return wait_on_loop(&waiting, begin_sync);
}

/* A peer is asked without the usual pause, unless it has been asked since the start of the wait. */
static bool has_writes_of(cake__peer_t *peer, uint64_t began_ns)
{
    if (!peer->is_listing && peer->asked_ns < began_ns)
        peer->asked_ns = 0;
    return cake__peer_catch_up(peer, began_ns) && !cake__peer_is_outside(peer);
}

/* A node that is not settled may not know all replicas, and so cannot tell what a majority is. */
int cake__store_poll_quorum(cake_store_t *store, uint64_t began_ns)
{
    const uint64_t waited_ns = cake__now_ns(store->env) - began_ns;
    uint32_t replicas = 1, up = 1, heard = 1;
    if (store->state != CAKE__STORE_RUNNING)
        return CAKE_ECLOSED;
    if (cake__identity_is_stopped(store->node))
        return CAKE_EUNAVAILABLE;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if (!cake__peer_has_vote(peer))
            continue;
        replicas++;
        up += peer->status == CAKE_ALIVE || peer->status == CAKE_SUSPECT;
        heard += has_writes_of(peer, began_ns);
    }
    if (store->is_joined && !store->is_alone && store->settling->is_settled[CAKE__EVERYWHERE] && 2 * heard > replicas)
        return 0;
    if (2 * up <= replicas)
        return CAKE_ENOTENOUGHNODES;
    if (cake__lanes_refuse(store) && waited_ns > FULL_NS)
        return CAKE_ENOSPC;
    return waited_ns >= QUORUM_MS * CAKE_NS_PER_MS ? CAKE_ETIMEDOUT : CAKE_EBUSY;
}

static bool has_quorum_writes(waiting_t *waiting)
{
    const int err = cake__store_poll_quorum(waiting->store, waiting->began_ns);
    waiting->err = err == CAKE_EBUSY ? 0 : err;
    return err != CAKE_EBUSY;
}

int cake__sync_quorum(cake_store_t *store, bool (*is_canceled)(void *arg), void *arg)
{
    waiting_t waiting = {
        .store = store, .timeout_ms = QUORUM_MS, .is_over = has_quorum_writes, .is_canceled = is_canceled, .arg = arg};
    return wait_on_loop(&waiting, begin_meeting);
}

static bool has_shard(waiting_t *waiting)
{
    cake__store_shard_t *shard = waiting->shard;
    const uint16_t node_id = waiting->ids[0];
    const cake__peer_t *peer = cake__peer_find(waiting->store, node_id);
    if (waiting->store->state != CAKE__STORE_RUNNING)
        return false;
    const bool is_shared = cake__shard_is_local(shard) &&
                           (cake__layout_find(&shard->layout, node_id) & cake__layout_voters(&shard->layout)) != 0;
    return !is_shared || peer == NULL || !cake__peer_is_there(peer) || !peer->has_store ||
           cake__shard_has_caught_up(shard, node_id, waiting->began_ns);
}

static int begin_shard_sync(void *arg)
{
    waiting_t *waiting = arg;
    if (waiting->store->state != CAKE__STORE_RUNNING)
        return CAKE_ECLOSED;
    cake__peer_t *peer = cake__peer_find(waiting->store, waiting->ids[0]);
    if (peer != NULL)
        peer->sharding.poll_all_ns = 0;
    return begin(waiting);
}

int cake__sync_shard(cake__store_shard_t *shard, uint16_t node_id)
{
    waiting_t waiting = {
        .store = shard->store, .timeout_ms = SYNC_TIMEOUT_MS, .ids = &node_id, .shard = shard, .is_over = has_shard};
    return wait_on_loop(&waiting, begin_shard_sync);
}

/* ---- having met others --------------------------------------------------------------------------------------------*/

static bool has_caught_up(cake_store_t *store, const cake__peer_t *peer)
{
    return peer->is_replica && peer->is_placed && peer->is_compared && !peer->is_listing &&
           !cake__lacks_listed(store, peer->node_id);
}

/* Others that are not part of the cluster yet may never be, and a clock that is ahead may stay so: nobody waits for
 * them, unless they are named. */
static bool is_replica_there(const cake__peer_t *peer)
{
    return cake__peer_is_there(peer) && peer->has_store && peer->is_replica && !cake__peer_is_outside(peer) &&
           !cake__stamps_refuse(peer);
}

static bool has_met(waiting_t *waiting)
{
    cake_store_t *store = waiting->store;
    cake_readiness_t readiness;
    cake__store_readiness(store, &readiness);
    if (readiness.err == CAKE_EDUPLICATE)
        waiting->err = CAKE_EDUPLICATE;
    if (readiness.err != 0)
        return readiness.err == CAKE_EDUPLICATE;
    for (size_t i = 0; i < waiting->count; i++) {
        const cake__peer_t *peer = cake__peer_find(store, waiting->ids[i]);
        bool is_self = waiting->ids[i] == cake_node_id(store->node);
        if (!is_self && (peer == NULL || !has_caught_up(store, peer)))
            return false;
    }
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if (waiting->count == 0 && is_replica_there(peer) && !has_caught_up(store, peer))
            return false;
    }
    return true;
}

int cake_store_wait_for(cake_store_t *store, const uint16_t *ids, size_t count, uint64_t timeout_ms)
{
    if (store == NULL || (ids == NULL && count > 0))
        return CAKE_EINVAL;
    waiting_t waiting = {.store = store, .ids = ids, .count = count, .is_over = has_met, .timeout_ms = timeout_ms};
    return wait_on_loop(&waiting, begin_meeting);
}

/* ---- having told the others ---------------------------------------------------------------------------------------*/

static bool has_sent(waiting_t *waiting)
{
    CAKE_LIST_FOR_EACH(link, &waiting->store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if (peer->queue_count > 0 || peer->flight_count > 0)
            return false;
    }
    return true;
}

int cake__wait_sent(cake_store_t *store, uint64_t timeout_ms)
{
    waiting_t waiting = {.store = store, .is_over = has_sent, .timeout_ms = timeout_ms};
    return wait_on_loop(&waiting, begin_meeting);
}
