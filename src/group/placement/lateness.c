#include "group/placement/lateness.h"

#include "group/placement/fitness.h"
#include "group/replica.h"

#define HEARTBEAT_NS  (CAKE__HEARTBEAT_MS * CAKE_NS_PER_MS)
#define MARGIN_MIN_NS (250 * CAKE_NS_PER_MS) /* This margin outlasts the retransmission of a lost TCP segment. */
#define MARGIN_DELAYS 4u                     /* The margin is this many times the longest recent delay. */
#define PERIOD_NS     (30000 * CAKE_NS_PER_MS)
#define STALL_NS      (50 * CAKE_NS_PER_MS) /* A timer that fires this late shows a stall of the local node. */

/* ---- Measuring --------------------------------------------------------------------------------------------------- */

/* Returns how long this node has run without a stall. The timers may not have noticed the latest stall yet. */
static uint64_t measure_awake_ns(cake_groups_t *groups)
{
    cake__lateness_check_t *check = &groups->peers->lateness;
    if (groups->now_ns > check->due_ns + STALL_NS)
        check->resumed_ns = groups->now_ns;
    return groups->now_ns - check->resumed_ns;
}

static void note_delay(cake__group_peer_t *peer, uint64_t delay_ns)
{
    cake__peer_lateness_t *lateness = &peer->lateness;
    if (lateness->period_ns <= peer->groups->now_ns) {
        lateness->delays_ns[1] = lateness->delays_ns[0];
        lateness->delays_ns[0] = 0;
        lateness->period_ns = peer->groups->now_ns + PERIOD_NS;
    }
    lateness->delays_ns[0] = cake__max_u64(lateness->delays_ns[0], delay_ns);
}

static void set_late(cake__group_peer_t *peer, bool is_late)
{
    peer->lateness.is_late = is_late;
    if (!is_late)
        peer->lateness.ended_ns = peer->groups->now_ns;
    else
        cake__log(peer->groups->node->log, CAKE_LOG_INFO,
                  "node %u has been silent for %llu ms, so the groups that it leads may elect another leader",
                  peer->node_id, (unsigned long long)((peer->groups->now_ns - peer->heard_ns) / CAKE_NS_PER_MS));
    cake__groups_review_fitness(peer->groups);
    CAKE__GROUPS_FOR_EACH(group, peer->groups)
    {
        cake__group_client_reconnect(group, peer->node_id);
        cake__group_touch(group);
    }
}

/* An outage of the peer, or a stall of this node, says nothing about the usual delays of the peer. */
void cake__lateness_on_silence(cake__group_peer_t *peer, uint64_t silence_ns)
{
    silence_ns = cake__min_u64(silence_ns, measure_awake_ns(peer->groups));
    if (peer->is_up && silence_ns > HEARTBEAT_NS)
        note_delay(peer, silence_ns - HEARTBEAT_NS);
    if (peer->lateness.is_late)
        set_late(peer, false);
}

/* Under steady traffic, a short stall of the peer causes no long silence, but it lengthens a round trip. */
void cake__lateness_on_trip(cake__group_peer_t *peer, uint64_t sent_ns, uint64_t trip_ns)
{
    if (peer->is_up && sent_ns >= peer->changed_ns)
        note_delay(peer, cake__min_u64(trip_ns, measure_awake_ns(peer->groups)));
}

/* ---- Checking ---------------------------------------------------------------------------------------------------- */

/* A peer without a measured round trip is never late. After a local stall, the peer's bytes may be waiting in
 * the socket, or the peer may have stalled as well. */
static uint64_t deadline_of(const cake__group_peer_t *peer)
{
    const cake_groups_t *groups = peer->groups;
    const uint64_t *delays_ns = peer->lateness.delays_ns;
    if (peer == groups->peers->self || !peer->is_up || peer->lateness.is_late || peer->clock.trip_ns == 0 ||
        cake__groups_are_patient(groups))
        return CAKE_NEVER;
    return cake__max_u64(peer->heard_ns, groups->peers->lateness.resumed_ns) + HEARTBEAT_NS +
           cake__max_u64(MARGIN_MIN_NS, MARGIN_DELAYS * cake__max_u64(delays_ns[0], delays_ns[1]));
}

static void check_peers(void *arg)
{
    cake_groups_t *groups = arg;
    cake__lateness_check_t *check = &groups->peers->lateness;
    groups->now_ns = cake__now_ns(groups->env);
    (void)measure_awake_ns(groups);
    check->due_ns = check->tick_ns;
    CAKE__GROUP_PEERS_FOR_EACH(peer, groups)
    {
        const uint64_t deadline_ns = deadline_of(peer);
        if (deadline_ns <= groups->now_ns)
            set_late(peer, true);
        else
            check->due_ns = cake__min_u64(check->due_ns, deadline_ns);
    }
    if (check->due_ns < check->tick_ns)
        groups->env->ops->timer_arm(groups->env, &check->timer, check->due_ns);
}

void cake__lateness_tick(cake_groups_t *groups)
{
    groups->peers->lateness.tick_ns = groups->now_ns + HEARTBEAT_NS;
    check_peers(groups);
}

void cake__lateness_start(cake_groups_t *groups)
{
    groups->peers->lateness.timer = CAKE_TIMER_INIT(check_peers, groups);
}

void cake__lateness_stop(cake_groups_t *groups)
{
    groups->env->ops->timer_cancel(groups->env, &groups->peers->lateness.timer);
}
