#include "store/documents/stamps.h"

#include "node/level.h"
#include "store/replicas/features.h"
#include "store/replicas/peers.h"
#include "store/store.h"

#define REFUSED_MS 10000u /* so long after a refusal the time of day is taken for behind */
#define LEAD_MAX_MS                                                                                                    \
    (UINT64_C(100) * 366 * 86400 * 1000) /* 100 years: stamps must never come near the greatest, which has no next */

bool cake__stamps_lead(const cake_store_t *store)
{
    const cake_clock_t *clock = cake_node_clock(store->node);
    return cake_clock_is_too_far_ahead(clock, cake__wall_ms(store->env), cake_clock_last(clock));
}

uint64_t cake__stamps_wall_ms(const cake_store_t *store)
{
    return cake__stamps_lead(store) ? cake_hlc_unix_ms(cake_clock_last(cake_node_clock(store->node)))
                                    : cake__wall_ms(store->env);
}

bool cake__stamps_take(cake_store_t *store, bool sender_leads, cake_hlc_t stamp)
{
    cake_clock_t *clock = cake_node_clock(store->node);
    bool is_history = sender_leads && cake_hlc_unix_ms(stamp) < cake__wall_ms(store->env) + LEAD_MAX_MS;
    if (!is_history && cake_clock_is_too_far_ahead(clock, cake__stamps_wall_ms(store), stamp)) {
        if (cake__stamps_lead(store))
            store->refused_stamp_ns = cake__now_ns(store->env);
        return false;
    }
    cake_clock_advance(clock, stamp);
    return true;
}

/* Whether more than half of the replicas that are there lead, this node included. */
static bool do_most_lead(const cake_store_t *store)
{
    uint32_t replicas = 1, leading = 1;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        bool counts = peer->is_replica && cake__peer_is_there(peer);
        replicas += counts;
        leading += counts && peer->leads;
    }
    return 2 * leading > replicas;
}

/* Whether this node's time of day is behind: it would refuse what most write of those that are there. If most replicas
 * have not agreed with it in this run, one that is ahead is enough: a quorum without this node may have gone on. Of two
 * there is none. Who joins counts itself only afterwards. */
static bool is_behind(const cake_store_t *store)
{
    uint32_t replicas = 1, there = store->is_joined, ahead = 0;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        bool counts = peer->is_replica && cake__peer_is_there(peer);
        replicas += peer->is_replica;
        there += counts;
        ahead += counts && cake__stamps_refuse(peer);
    }
    return 2 * ahead > there || (ahead > 0 && replicas > 2 && !store->is_confirmed);
}

/* Until most have agreed, one that is back counts by what it told before: a write does not wait until it tells
 * again. */
bool cake__stamps_are_right(const cake_store_t *store)
{
    if ((store->was_behind || !store->is_confirmed) && is_behind(store))
        return false;
    bool has_refused = store->refused_stamp_ns != 0 && /* while it was leading */
                       cake__now_ns(store->env) - store->refused_stamp_ns < REFUSED_MS * CAKE_NS_PER_MS;
    return !has_refused || !cake__stamps_lead(store) || do_most_lead(store);
}

/* What a time that the peer has told is now; 0: unknown. */
static uint64_t now_of(const cake__peer_t *peer, uint64_t told_ms)
{
    uint64_t passed_ns = cake__now_ns(peer->store->env) - peer->told_wall_ns;
    return told_ms == 0 ? 0 : told_ms + passed_ns / CAKE_NS_PER_MS;
}

/* What the peer holds stamps against now; 0: unknown. */
static uint64_t wall_ms_of(const cake__peer_t *peer)
{
    return now_of(peer, peer->told_wall_ms);
}

/* Whether this node's time of day is ahead of this one. 0: unknown, and then it is not. */
static bool is_ahead_of(const cake_store_t *store, uint64_t theirs_ms)
{
    cake_hlc_t next = cake_hlc_from_parts(cake__wall_ms(store->env), 0);
    return theirs_ms != 0 && cake_clock_is_too_far_ahead(cake_node_clock(store->node), theirs_ms, next);
}

bool cake__stamps_are_refused(const cake__peer_t *peer)
{
    return !cake__stamps_lead(peer->store) && is_ahead_of(peer->store, wall_ms_of(peer));
}

/* Also one whose version is not known yet. */
static bool may_tell_time(const cake__peer_t *peer)
{
    return cake__version_understands(&peer->store->node->version, CAKE__FEATURE_TIMES) &&
           (peer->version.text[0] == '\0' || cake__peer_understands(peer, CAKE__FEATURE_TIMES));
}

static bool is_told(const cake__peer_t *peer)
{
    return peer->told_wall_ms != 0 || !may_tell_time(peer);
}

bool cake__stamps_wait_for(const cake__peer_t *peer)
{
    return peer->store->was_behind || (peer->is_replica && !is_told(peer));
}

/* A replica that has not reported its clock since this node started does not count as having reached the time. The
 * exception is version 0.1.0, which never reports it. A silent replica counts by its last report, because this node may
 * be the one that is cut off from the majority. */
bool cake__majority_has_reached(const cake_store_t *store, uint64_t unix_ms)
{
    uint32_t voters = 1, reached = 1;
    if (cake__wall_ms(store->env) < unix_ms)
        return false;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        bool has_reached = peer->told_day_ms != 0 ? now_of(peer, peer->told_day_ms) >= unix_ms : is_told(peer);
        voters += peer->is_replica;
        reached += peer->is_replica && has_reached;
    }
    return 2 * reached > voters;
}

uint64_t cake__slowest_clock_lag_ms(const cake_store_t *store)
{
    const uint64_t own_ms = cake__wall_ms(store->env);
    uint64_t slowest_ms = own_ms;
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        if (peer->is_replica && peer->told_day_ms != 0)
            slowest_ms = cake__min_u64(slowest_ms, now_of(peer, peer->told_day_ms));
    }
    return cake__min_u64(own_ms - slowest_ms, cake_node_clock(store->node)->max_drift_ms);
}

/* As in NTP, the peer is assumed to have read its clock in the middle of the round trip. */
bool cake__peer_clock_offset(const cake__peer_t *peer, int64_t *offset_ms, uint64_t *error_ms)
{
    if (peer->told_day_ms == 0 || !cake__peer_is_there(peer))
        return false;
    *error_ms = peer->told_round_trip_ns / 2 / CAKE_NS_PER_MS;
    *offset_ms = (int64_t)(now_of(peer, peer->told_day_ms) - *error_ms - cake__wall_ms(peer->store->env));
    return true;
}

/* What is known of the others' time of day, this node included. */
typedef struct {
    uint32_t replicas, agreeing, ahead;
    uint32_t awaited; /* they are there, and have not told yet */
    uint32_t unsure;  /* they may be dead, or have no store */
} times_t;

static times_t count_times(const cake_store_t *store)
{
    times_t times = {.replicas = 1, .agreeing = 1};
    CAKE_LIST_FOR_EACH(link, &store->peers->all)
    {
        const cake__peer_t *peer = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        bool is_known = is_told(peer), is_ahead = cake__stamps_refuse(peer);
        bool may_be_there = peer->status == CAKE_ALIVE || peer->status == CAKE_SUSPECT;
        bool is_sure = peer->is_member && (peer->has_store || peer->pulse_failures == 0);
        if (!peer->is_replica)
            continue;
        times.replicas++;
        times.agreeing += is_known && !is_ahead;
        times.ahead += is_known && is_ahead;
        times.awaited += !is_known && may_be_there && is_sure;
        times.unsure += !is_known && may_be_there && !is_sure;
    }
    return times;
}

bool cake__stamps_are_known(const cake_store_t *store, cake_consistency_t level)
{
    if (store->is_confirmed)
        return true;
    times_t times = count_times(store);
    bool are_enough = !cake__level_takes_most(level) && times.agreeing > 1 && times.ahead == 0;
    return times.awaited == 0 && (times.unsure == 0 || are_enough);
}

bool cake__stamps_told(cake__peer_t *peer, uint64_t sent_ns, uint64_t wall_ms, uint64_t day_ms)
{
    peer->told_wall_ns = sent_ns;
    peer->told_round_trip_ns = cake__now_ns(peer->store->env) - sent_ns;
    peer->told_wall_ms = wall_ms;
    peer->told_day_ms = day_ms;
    cake_store_t *store = peer->store;
    if (peer->leads && wall_ms != 0) /* what it has written may not be here yet */
        (void)cake__stamps_take(store, true, cake_hlc_from_parts(wall_ms + 1, 0));
    times_t times = count_times(store);
    bool was_behind = store->was_behind;
    store->is_confirmed |= 2 * times.agreeing > times.replicas;
    store->was_behind = is_behind(store);
    return store->was_behind && !was_behind;
}

/* Returns whether a node with this wall clock refuses what the peer writes now. The time 0 stands for unknown. */
static bool is_refused_at(const cake__peer_t *writer, uint64_t wall_ms)
{
    const cake_hlc_t next = cake_hlc_from_parts(wall_ms_of(writer), 0);
    return !writer->leads && wall_ms != 0 &&
           cake_clock_is_too_far_ahead(cake_node_clock(writer->store->node), wall_ms, next);
}

bool cake__stamps_refuse(const cake__peer_t *peer)
{
    return is_refused_at(peer, cake__stamps_wall_ms(peer->store));
}

bool cake__peer_clock_is_common(const cake__peer_t *peer)
{
    const uint64_t wall_ms = wall_ms_of(peer);
    uint32_t live = 1, agreeing = !cake__stamps_refuse(peer) && !cake__stamps_are_refused(peer);
    CAKE_LIST_FOR_EACH(link, &peer->store->peers->all)
    {
        const cake__peer_t *other = CAKE_CONTAINER_OF(link, cake__peer_t, link);
        const bool counts = other->is_replica && cake__peer_is_there(other);
        live += counts;
        agreeing += counts && !is_refused_at(peer, wall_ms_of(other)) && !is_refused_at(other, wall_ms);
    }
    return 2 * agreeing > live;
}

bool cake__stamps_outrun(const cake_store_t *store, cake_hlc_t newest, cake_hlc_t stamp, uint64_t stamped_ns)
{
    uint64_t passed_ms = (cake__now_ns(store->env) - stamped_ns) / CAKE_NS_PER_MS;
    return cake_clock_is_too_far_ahead(cake_node_clock(store->node), cake_hlc_unix_ms(stamp) + passed_ms, newest);
}
