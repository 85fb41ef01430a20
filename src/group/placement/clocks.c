#include "group/placement/clocks.h"

#include "group/placement/fitness.h"
#include "group/replica.h"

#define CLOSE_MS       5000 /* A leader whose clock differs more from a majority hands over, if it has a successor. */
#define TRIP_PERIOD_NS (1000 * CAKE_NS_PER_MS)
#define PRECISE_MS     1000  /* A wider estimate replaces the previous one only if they contradict each other. */
#define DISPUTE_MS     2000u /* A jump of all clocks looks like a dispute until the next heartbeats. */
#define JUMP_MS        100

/* ---- Peers ------------------------------------------------------------------------------------------------------- */

int64_t cake__clocks_offset_ms(const cake__group_peer_t *peer)
{
    const int64_t own_ms = peer->groups->peers->clocks.epoch_ms;
    if (own_ms > peer->clock.epoch.latest_ms)
        return own_ms - peer->clock.epoch.latest_ms;
    return own_ms < peer->clock.epoch.earliest_ms ? own_ms - peer->clock.epoch.earliest_ms : 0;
}

static cake__clock_verdict_t judge(const cake__group_peer_t *peer)
{
    const int64_t offset_ms = cake__clocks_offset_ms(peer);
    const uint64_t distance_ms = (uint64_t)(offset_ms < 0 ? -offset_ms : offset_ms);
    if (distance_ms > peer->groups->node->clock.max_drift_ms)
        return CAKE__CLOCK_FAR;
    if (distance_ms <= CLOSE_MS)
        return CAKE__CLOCK_CLOSE;
    return offset_ms < 0 ? CAKE__CLOCK_AHEAD : CAKE__CLOCK_BEHIND;
}

static void set_verdict(cake__group_peer_t *peer, cake__clock_verdict_t verdict)
{
    cake_groups_t *groups = peer->groups;
    if (verdict == peer->clock.verdict)
        return;
    if (verdict == CAKE__CLOCK_FAR)
        cake__log(groups->node->log, CAKE_LOG_WARN,
                  "the clock of this node differs from that of node %u by %.0f seconds; a node whose clock no majority "
                  "confirms runs no commands as a leader, so synchronize the clocks with NTP",
                  peer->node_id, (double)cake__clocks_offset_ms(peer) / 1000);
    peer->clock.verdict = verdict;
    groups->peers->clocks.changed_ns = groups->now_ns;
    groups->peers->clocks.has_skew = false;
    CAKE__GROUP_PEERS_FOR_EACH(other, groups)
    {
        groups->peers->clocks.has_skew |= other->clock.verdict > CAKE__CLOCK_CLOSE;
    }
    cake__groups_review_fitness(groups);
}

void cake__clocks_refresh(cake_groups_t *groups)
{
    cake__group_clocks_t *clocks = &groups->peers->clocks;
    const int64_t epoch_ms = cake__epoch_of(cake__wall_ms(groups->env), cake__now_ns(groups->env));
    if (epoch_ms - clocks->epoch_ms < JUMP_MS && clocks->epoch_ms - epoch_ms < JUMP_MS)
        return;
    clocks->epoch_ms = epoch_ms;
    CAKE__GROUP_PEERS_FOR_EACH(peer, groups)
    {
        if (peer->clock.verdict >= CAKE__CLOCK_CLOSE)
            set_verdict(peer, judge(peer));
    }
}

void cake__clocks_stamp(const cake__group_peer_t *peer, cake__group_heartbeat_t *heartbeat)
{
    cake_groups_t *groups = peer->groups;
    heartbeat->has_clock = true;
    heartbeat->sent_ns = cake__now_ns(groups->env);
    heartbeat->wall_ms = cake__wall_ms(groups->env);
    heartbeat->lag = groups->wal->lag;
    if (groups->peers->time.is_timekeeper && groups->peers->time.is_in_use)
        heartbeat->cluster_ms = cake__cluster_time_ms(groups);
    else if (groups->peers->time.is_timekeeper) /* The voters must agree on the time before they elect a leader. */
        heartbeat->lag.reached_ms = cake__cluster_time_ms(groups);
    heartbeat->echo_ns = peer->clock.echo_ns;
    heartbeat->held_ns = heartbeat->sent_ns - cake__min_u64(peer->clock.arrived_ns, heartbeat->sent_ns) + 1;
}

/* Busy nodes and full streams only lengthen a round trip, so the shortest one describes the link. */
static void note_trip(cake__peer_clock_t *clock, uint64_t trip_ns)
{
    if (clock->period_ns <= clock->arrived_ns) {
        const bool is_recent = clock->period_ns != 0 && clock->arrived_ns - clock->period_ns < TRIP_PERIOD_NS;
        clock->trip_ns = is_recent ? clock->period_trip_ns : trip_ns;
        clock->period_trip_ns = trip_ns;
        clock->period_ns = clock->arrived_ns + TRIP_PERIOD_NS;
    }
    clock->period_trip_ns = cake__min_u64(clock->period_trip_ns, trip_ns);
    clock->trip_ns = cake__min_u64(clock->trip_ns, trip_ns);
}

/* The sender has read the time after first_ns, and has rounded it down. */
static cake__epoch_range_t bound_epoch(uint64_t time_ms, uint64_t first_ns, uint64_t arrived_ns)
{
    return (cake__epoch_range_t){cake__epoch_of(time_ms, arrived_ns), cake__epoch_of(time_ms, first_ns) + 1};
}

static void note_epoch(cake__group_peer_t *peer, cake__epoch_range_t epoch)
{
    cake__peer_clock_t *clock = &peer->clock;
    if (clock->verdict >= CAKE__CLOCK_CLOSE && epoch.latest_ms - epoch.earliest_ms > PRECISE_MS &&
        epoch.earliest_ms <= clock->epoch.earliest_ms && epoch.latest_ms >= clock->epoch.latest_ms)
        return;
    clock->epoch = epoch;
    if (judge(peer) != clock->verdict)
        cake__clocks_refresh(peer->groups);
    set_verdict(peer, judge(peer));
}

void cake__clocks_on_heartbeat(cake__group_peer_t *peer, const cake__group_heartbeat_t *heartbeat)
{
    cake_groups_t *groups = peer->groups;
    cake__peer_clock_t *clock = &peer->clock;
    clock->echo_ns = heartbeat->sent_ns;
    clock->arrived_ns = groups->now_ns;
    clock->is_timekeeper = false;
    if (!heartbeat->has_clock) {
        set_verdict(peer, CAKE__CLOCK_UNTOLD);
        return;
    }
    /* The monotonic clock of an earlier run means nothing to this run. */
    if (heartbeat->yours.run != groups->wal->position.run || heartbeat->echo_ns == 0 ||
        heartbeat->echo_ns > groups->now_ns)
        return;
    const uint64_t echoed_ns = groups->now_ns - heartbeat->echo_ns;
    const uint64_t held_ns = heartbeat->held_ns == 0 ? 0 : cake__min_u64(heartbeat->held_ns - 1, echoed_ns);
    if (heartbeat->held_ns != 0) {
        note_trip(clock, echoed_ns - held_ns);
        cake__lateness_on_trip(peer, heartbeat->echo_ns, echoed_ns - held_ns);
    }
    note_epoch(peer, bound_epoch(heartbeat->wall_ms, heartbeat->echo_ns + held_ns, groups->now_ns));
    clock->is_timekeeper = clock->has_new_time = heartbeat->cluster_ms != 0;
    clock->cluster_epoch = bound_epoch(heartbeat->cluster_ms, heartbeat->echo_ns + held_ns, groups->now_ns);
    clock->lag = heartbeat->lag;
    cake__cluster_time_correct(groups);
}

/* ---- Replicas ---------------------------------------------------------------------------------------------------- */

/* sets[verdict] receives the members whose clocks have that verdict. */
static void sort_members(const cake__group_replica_t *replica, cake__raft_set_t sets[CAKE__CLOCK_FAR + 1])
{
    const cake__raft_config_t *config = &replica->raft.config;
    memset(sets, 0, (CAKE__CLOCK_FAR + 1) * sizeof *sets);
    for (unsigned i = 0; i < config->count; i++) {
        const cake__group_peer_t *peer = cake__replica_peer(replica, config->members[i].id);
        if (peer == replica->group->groups->peers->self)
            sets[CAKE__CLOCK_CLOSE] |= cake__raft_bit(i);
        else if (peer != NULL && cake__raft_config_is_voter(config, config->members[i].id))
            sets[peer->clock.verdict] |= cake__raft_bit(i);
    }
}

/* A voter of version 0.3.0 cannot settle a dispute, so it counts only while there is none. */
static bool is_confirmed(const cake__group_replica_t *replica, const cake__raft_set_t *sets)
{
    const cake__raft_set_t untold = sets[CAKE__CLOCK_FAR] == 0 ? sets[CAKE__CLOCK_UNTOLD] : 0;
    return cake__raft_config_is_quorum(&replica->raft.config, sets[CAKE__CLOCK_CLOSE] | sets[CAKE__CLOCK_AHEAD] |
                                                                  sets[CAKE__CLOCK_BEHIND] | untold);
}

bool cake__replica_has_wrong_clock(const cake__group_replica_t *replica)
{
    cake__raft_set_t sets[CAKE__CLOCK_FAR + 1];
    if (!replica->group->groups->peers->clocks.has_skew)
        return false;
    sort_members(replica, sets);
    return sets[CAKE__CLOCK_FAR] != 0 && !is_confirmed(replica, sets);
}

bool cake__replica_has_skewed_clock(const cake__group_replica_t *replica)
{
    cake__raft_set_t sets[CAKE__CLOCK_FAR + 1];
    if (!replica->group->groups->peers->clocks.has_skew)
        return false;
    sort_members(replica, sets);
    const cake__raft_set_t reachable = cake__replica_reachable(replica);
    return cake__replica_has_wrong_clock(replica) ||
           cake__raft_config_is_quorum(&replica->raft.config, sets[CAKE__CLOCK_AHEAD] & reachable) ||
           cake__raft_config_is_quorum(&replica->raft.config, sets[CAKE__CLOCK_BEHIND] & reachable);
}

/* A small skew stops the commands only until a successor takes over, so it never causes an outage. */
bool cake__replica_may_use_clock(cake__group_replica_t *replica)
{
    cake__raft_set_t sets[CAKE__CLOCK_FAR + 1];
    cake__clocks_refresh(replica->group->groups);
    sort_members(replica, sets);
    return is_confirmed(replica, sets) &&
           (!cake__replica_has_skewed_clock(replica) || cake__replica_eligible(replica) == 0);
}

bool cake__replica_has_clock_dispute(cake__group_replica_t *replica)
{
    const uint64_t changed_ns = replica->group->groups->peers->clocks.changed_ns;
    return cake__replica_has_wrong_clock(replica) && cake__replica_eligible(replica) == 0 &&
           cake__group_is_due(replica->group, changed_ns + DISPUTE_MS * CAKE_NS_PER_MS);
}

uint64_t cake__replica_earliest_wall_ms(const cake__group_replica_t *replica)
{
    const cake__raft_config_t *config = &replica->raft.config;
    const uint64_t wall_ms = cake__wall_ms(replica->group->groups->env);
    cake__raft_set_t sets[CAKE__CLOCK_FAR + 1];
    int64_t ahead_ms = 0;
    sort_members(replica, sets);
    for (unsigned i = 0; i < config->count; i++) {
        if ((sets[CAKE__CLOCK_FAR] & cake__raft_bit(i)) == 0)
            continue;
        const int64_t offset_ms = cake__clocks_offset_ms(cake__replica_peer(replica, config->members[i].id));
        ahead_ms = offset_ms > ahead_ms ? offset_ms : ahead_ms;
    }
    return wall_ms - cake__min_u64(wall_ms, (uint64_t)ahead_ms);
}

bool cake__replica_lacks_clock_majority(const cake__group_replica_t *replica)
{
    cake__raft_set_t sets[CAKE__CLOCK_FAR + 1];
    if (!cake__replica_has_wrong_clock(replica))
        return false;
    sort_members(replica, sets);
    const cake__raft_set_t others = sets[CAKE__CLOCK_FAR] | sets[CAKE__CLOCK_UNTOLD];
    return !cake__raft_config_is_quorum(&replica->raft.config, others & cake__replica_reachable(replica));
}
