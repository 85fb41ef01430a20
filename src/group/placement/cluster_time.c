#include "group/placement/cluster_time.h"

#include "group/replica.h"

#include <stdlib.h>

#define ROUNDING_MS     1                  /* Two readings of one clock can give epochs that differ by this much. */
#define BIAS            (INT64_C(1) << 62) /* Adding this number to an epoch makes it positive. */
#define SLEW_RATIO      128 /* A lag of one millisecond lasts for this many, so no TTL is shortened by 1% or more. */
#define REPORTED_LAG_MS 1000
#define LAG_STORE_MS    1000 /* A lag is stored this often. A lag that ends sooner is not stored at all. */
#define LINK_MAX_MS     250  /* A longer round trip is assumed to come from queued messages, not from the network. */

/* Returns false if the clock of the member is unknown. */
static bool find_epoch(const cake__group_replica_t *replica, unsigned position, cake__epoch_range_t *out)
{
    const cake__group_peers_t *peers = replica->group->groups->peers;
    const cake__group_peer_t *peer = cake__replica_peer(replica, replica->raft.config.members[position].id);
    if (peer == peers->self)
        *out = (cake__epoch_range_t){peers->time.own_epoch_ms, peers->time.own_epoch_ms};
    else if (peer != NULL)
        *out = peer->clock.epoch;
    return peer == peers->self || (peer != NULL && peer->clock.verdict >= CAKE__CLOCK_CLOSE);
}

/* An unknown clock may show any time. Returns false unless a majority of the voters is near the median. A new replica
 * passes through old configurations while it catches up, so only a voter can trust its list of the voters. */
static bool bound_median(const cake__group_replica_t *replica, cake__epoch_range_t *out)
{
    const cake__raft_config_t *config = &replica->raft.config;
    const int64_t near_ms = (int64_t)replica->group->groups->node->clock.max_drift_ms;
    uint64_t earliest[CAKE__RAFT_MEMBERS_MAX] = {0}, negated_latest[CAKE__RAFT_MEMBERS_MAX] = {0};
    cake__epoch_range_t epoch;
    cake__raft_set_t near = 0;
    if (!cake__raft_config_is_voter(config, replica->raft.self))
        return false;
    for (unsigned i = 0; i < config->count; i++) {
        if (!find_epoch(replica, i, &epoch))
            continue;
        earliest[i] = (uint64_t)(BIAS + epoch.earliest_ms);
        negated_latest[i] = (uint64_t)(BIAS - epoch.latest_ms);
    }
    out->earliest_ms = (int64_t)cake__raft_config_quorum_value(config, earliest) - BIAS;
    out->latest_ms = BIAS - (int64_t)cake__raft_config_quorum_value(config, negated_latest);
    for (unsigned i = 0; i < config->count; i++) {
        if (find_epoch(replica, i, &epoch) && epoch.earliest_ms - near_ms <= out->earliest_ms &&
            out->earliest_ms <= epoch.latest_ms + near_ms)
            near |= cake__raft_bit(i);
    }
    return cake__raft_config_is_quorum(config, near);
}

/* Returns how far the unknown clocks could raise the median. Unlike the upper bound, the result ignores the delays of
 * the heartbeats. */
static int64_t measure_doubt(const cake__group_replica_t *replica, int64_t earliest_ms)
{
    const cake__raft_config_t *config = &replica->raft.config;
    uint64_t negated[CAKE__RAFT_MEMBERS_MAX] = {0};
    cake__raft_set_t unknown = 0;
    cake__epoch_range_t epoch;
    for (unsigned i = 0; i < config->count; i++) {
        if (find_epoch(replica, i, &epoch))
            negated[i] = (uint64_t)(BIAS - epoch.earliest_ms);
        else
            unknown |= cake__raft_bit(i);
    }
    if ((unknown & cake__raft_config_voters(config)) == 0)
        return 0;
    return BIAS - (int64_t)cake__raft_config_quorum_value(config, negated) - earliest_ms;
}

static void insert_sorted(int64_t *epochs, size_t count, int64_t epoch_ms)
{
    for (; count > 0 && epochs[count - 1] > epoch_ms; count--)
        epochs[count] = epochs[count - 1];
    epochs[count] = epoch_ms;
}

/* Bounds the median of the timekeepers that this node hears. Returns false if there is none. */
static bool bound_timekeepers(const cake_groups_t *groups, cake__epoch_range_t *out)
{
    int64_t earliest[CAKE__RAFT_MEMBERS_MAX], latest[CAKE__RAFT_MEMBERS_MAX];
    size_t count = 0;
    CAKE__GROUP_PEERS_FOR_EACH(peer, groups)
    {
        if (peer->heard_ns == 0 || !peer->clock.is_timekeeper || count == CAKE__RAFT_MEMBERS_MAX)
            continue;
        insert_sorted(earliest, count, peer->clock.cluster_epoch.earliest_ms - ROUNDING_MS);
        insert_sorted(latest, count++, peer->clock.cluster_epoch.latest_ms);
    }
    if (count == 0)
        return false;
    *out = (cake__epoch_range_t){earliest[(count - 1) / 2], latest[count / 2]};
    return true;
}

/* The time of a timekeeper may be slowed, so each heartbeat counts only once. */
static void catch_up(cake_groups_t *groups, int64_t latest_ms)
{
    cake__cluster_time_t *time = &groups->peers->time;
    CAKE__GROUP_PEERS_FOR_EACH(peer, groups)
    {
        const int64_t epoch_ms = peer->clock.cluster_epoch.earliest_ms - ROUNDING_MS;
        if (peer->clock.has_new_time && epoch_ms > time->epoch_ms && epoch_ms <= latest_ms)
            time->epoch_ms = epoch_ms;
        peer->clock.has_new_time = false;
    }
}

/* The lower bounds lag by the delay of a message. A local clock that explains this lag is the better estimate. */
static bool trusts_own_clock(const cake_groups_t *groups, cake__epoch_range_t bounds)
{
    const cake__cluster_time_t *time = &groups->peers->time;
    uint64_t trip_ns = 0;
    CAKE__GROUP_PEERS_FOR_EACH(peer, groups)
    {
        trip_ns = peer->heard_ns != 0 ? cake__max_u64(trip_ns, peer->clock.trip_ns) : trip_ns;
    }
    return time->own_epoch_ms + ROUNDING_MS >= bounds.earliest_ms && time->own_epoch_ms <= bounds.latest_ms &&
           llabs(time->own_epoch_ms - time->epoch_ms) <=
               (int64_t)cake__min_u64(trip_ns / CAKE_NS_PER_MS, LINK_MAX_MS) + 2 * ROUNDING_MS;
}

static int64_t lag_of(const cake__cluster_time_t *time)
{
    return (int64_t)((time->lag_until_ms - cake__min_u64(time->lag_until_ms, time->read_ms)) / SLEW_RATIO);
}

static void allow_lag(cake__cluster_time_t *time, int64_t lag_ms)
{
    time->lag_until_ms = time->read_ms + (uint64_t)lag_ms * SLEW_RATIO;
}

static void allow_more_lag(cake__cluster_time_t *time, int64_t lag_ms)
{
    if (lag_ms > lag_of(time))
        allow_lag(time, lag_ms);
}

static uint64_t hash_voters(const cake__raft_config_t *config)
{
    uint64_t hash = cake__mix64(cake__mix64(config->old_voters) + config->new_voters);
    for (unsigned i = 0; i < config->count; i++)
        hash = cake__mix64(hash + config->members[i].id);
    return hash;
}

/* Returns the largest reached_ms and the largest end_ms among the lag records of all nodes. A peer's time has advanced
 * since its heartbeat arrived, so the function adds the age of that heartbeat to the peer's reached_ms. */
static cake__time_lag_t merge_lags(const cake_groups_t *groups)
{
    cake__time_lag_t lag = groups->wal->lag;
    CAKE__GROUP_PEERS_FOR_EACH(peer, groups)
    {
        const uint64_t age_ms = groups->peers->time.read_ms - peer->clock.arrived_ns / CAKE_NS_PER_MS;
        if (peer->clock.lag.reached_ms != 0)
            lag.reached_ms = cake__max_u64(lag.reached_ms, peer->clock.lag.reached_ms + age_ms);
        lag.end_ms = cake__max_u64(lag.end_ms, peer->clock.lag.end_ms);
    }
    return lag;
}

/* The stored lag includes the doubt, because the unknown clocks may be the ones that are up after a restart. */
static void store_lag(cake_groups_t *groups, cake__epoch_range_t bounds)
{
    const cake__cluster_time_t *time = &groups->peers->time;
    const int64_t widest_gap_ms = bounds.latest_ms - time->epoch_ms, permitted_ms = lag_of(time) + time->doubt_ms;
    const int64_t lag_ms = permitted_ms < widest_gap_ms ? permitted_ms : widest_gap_ms;
    const uint64_t now_ms = (uint64_t)time->epoch_ms + time->read_ms;
    cake__time_lag_t lag = {0}, *stored = &groups->wal->lag;
    if (lag_ms > LAG_STORE_MS / SLEW_RATIO)
        lag = (cake__time_lag_t){now_ms, now_ms + (uint64_t)lag_ms * (SLEW_RATIO + 1)};
    const bool is_old = lag.reached_ms < stored->reached_ms || lag.reached_ms - stored->reached_ms >= LAG_STORE_MS;
    if (!is_old && lag.end_ms <= stored->end_ms + LAG_STORE_MS)
        return;
    *stored = lag;
    groups->wal->is_lag_due = true;
}

/* This function runs when the node becomes a timekeeper, or when the Raft configuration changes. The median may then be
 * ahead of the cluster time although no clock has jumped. A step forward would expire keys early, so the function lets
 * the time lag by that difference. After a restart of all nodes, only the stored lags show the difference. */
static void adopt_lag(cake_groups_t *groups, cake__epoch_range_t bounds)
{
    cake__cluster_time_t *time = &groups->peers->time;
    const int64_t end_epoch_ms = cake__epoch_of(merge_lags(groups).end_ms, time->read_ms * CAKE_NS_PER_MS);
    allow_more_lag(time, (end_epoch_ms - bounds.earliest_ms) / SLEW_RATIO);
    cake__epoch_range_t used = {time->epoch_ms, time->epoch_ms};
    if ((!time->is_in_use && !bound_timekeepers(groups, &used)) || used.latest_ms >= bounds.earliest_ms ||
        bounds.earliest_ms - used.latest_ms > (int64_t)groups->node->clock.max_drift_ms + lag_of(time))
        return;
    allow_more_lag(time, bounds.earliest_ms - used.earliest_ms);
}

static void start_time(cake_groups_t *groups, cake__epoch_range_t bounds)
{
    cake__cluster_time_t *time = &groups->peers->time;
    time->is_known = true;
    time->epoch_ms = bounds.earliest_ms - lag_of(time);
    time->latest_ms = 0;
    catch_up(groups, bounds.latest_ms + CAKE__TIME_STEP_MS); /* The other nodes may still be slowing down. */
}

/* A stored lag is only an upper bound, so it could set the time back. This function raises the time to the highest
 * value that a node has reached. Such a step is safe only before any node uses the time. */
static void resume_time(cake_groups_t *groups, cake__epoch_range_t bounds)
{
    cake__cluster_time_t *time = &groups->peers->time;
    const int64_t reached_ms =
        cake__epoch_of(merge_lags(groups).reached_ms, time->read_ms * CAKE_NS_PER_MS) - ROUNDING_MS;
    const int64_t epoch_ms = reached_ms < bounds.latest_ms ? reached_ms : bounds.latest_ms;
    if (epoch_ms > time->epoch_ms)
        time->epoch_ms = epoch_ms;
}

/* One clock can raise the lower bound by the doubt, so that part of a rise becomes a lag. A gap that far exceeds the
 * permitted lag means that most clocks have jumped, so the time follows them. A late heartbeat lowers the lower bound,
 * so only the upper bound can prove that the lag has shrunk. */
static void follow_lower_bound(cake__cluster_time_t *time, cake__epoch_range_t bounds)
{
    const int64_t gap_ms = bounds.earliest_ms - time->epoch_ms, widest_gap_ms = bounds.latest_ms - time->epoch_ms;
    const int64_t rise_ms = gap_ms - lag_of(time);
    if (rise_ms > 2 * ROUNDING_MS)
        allow_more_lag(time, lag_of(time) + (rise_ms < time->doubt_ms ? rise_ms : time->doubt_ms));
    if (gap_ms > lag_of(time) + CAKE__TIME_STEP_MS || widest_gap_ms <= 0)
        time->lag_until_ms = 0;
    else if (widest_gap_ms < lag_of(time))
        allow_lag(time, widest_gap_ms);
    if (gap_ms > lag_of(time))
        time->epoch_ms = bounds.earliest_ms - lag_of(time);
}

static void report_lag(cake_groups_t *groups, int64_t gap_ms)
{
    cake__cluster_time_t *time = &groups->peers->time;
    if (gap_ms > REPORTED_LAG_MS && !time->has_reported_lag)
        cake__log(groups->node->log, CAKE_LOG_WARN,
                  "the time of the consistent databases is %.0f seconds behind, because the clocks have disagreed "
                  "during a restart; it catches up within %.0f minutes, so that no key expires early",
                  (double)gap_ms / 1000, (double)gap_ms * SLEW_RATIO / 60000);
    time->has_reported_lag = lag_of(time) > 0 && (time->has_reported_lag || gap_ms > REPORTED_LAG_MS);
}

static void follow_bounds(cake_groups_t *groups, cake__epoch_range_t bounds)
{
    cake__cluster_time_t *time = &groups->peers->time;
    if (!time->is_known) {
        start_time(groups, bounds);
    } else if (time->epoch_ms > bounds.latest_ms + CAKE__TIME_STEP_MS) {
        cake__log(groups->node->log, CAKE_LOG_WARN,
                  "the time of the consistent databases has stepped back by %.0f seconds, because most clocks of the "
                  "voters of their group show an earlier time; synchronize the clocks with NTP",
                  (double)(time->epoch_ms - bounds.latest_ms) / 1000);
        time->epoch_ms = bounds.latest_ms;
        time->latest_ms = 0;
    }
    if (time->is_timekeeper && !time->is_in_use && !bound_timekeepers(groups, &(cake__epoch_range_t){0}))
        resume_time(groups, bounds);
    follow_lower_bound(time, bounds);
    report_lag(groups, bounds.earliest_ms - time->epoch_ms);
    if (time->is_timekeeper)
        catch_up(groups, bounds.latest_ms);
    time->goal_ms = trusts_own_clock(groups, bounds)    ? time->own_epoch_ms
                    : time->epoch_ms > bounds.latest_ms ? bounds.latest_ms
                                                        : time->epoch_ms;
    if (time->epoch_ms < time->goal_ms)
        time->epoch_ms = time->goal_ms;
}

static void correct(cake_groups_t *groups, int64_t own_epoch_ms)
{
    cake__cluster_time_t *time = &groups->peers->time;
    const cake__group_replica_t *replica = cake__group_active(groups->database);
    cake__epoch_range_t bounds;
    time->own_epoch_ms = own_epoch_ms;
    time->is_timekeeper = replica != NULL && bound_median(replica, &bounds);
    const uint64_t voters = time->is_timekeeper ? hash_voters(&replica->raft.config) : 0;
    if (time->is_timekeeper && voters != time->voters)
        adopt_lag(groups, bounds);
    time->voters = voters;
    if (time->is_timekeeper || bound_timekeepers(groups, &bounds))
        follow_bounds(groups, bounds);
    time->doubt_ms = 0;
    if (!time->is_timekeeper || !time->has_seen_leader)
        return;
    time->is_in_use = true;
    time->doubt_ms = measure_doubt(replica, bounds.earliest_ms);
    store_lag(groups, bounds);
}

static uint64_t read_time(cake_groups_t *groups, bool corrects)
{
    cake__cluster_time_t *time = &groups->peers->time;
    const uint64_t wall_ms = cake__wall_ms(groups->env), now_ns = cake__now_ns(groups->env);
    const uint64_t now_ms = now_ns / CAKE_NS_PER_MS;
    const int64_t own_epoch_ms = cake__epoch_of(wall_ms, now_ns);
    if (time->epoch_ms > time->goal_ms)
        time->epoch_ms -=
            (int64_t)cake__min_u64((uint64_t)(time->epoch_ms - time->goal_ms), now_ms / 2 - time->read_ms / 2);
    time->read_ms = now_ms;
    if (corrects || llabs(own_epoch_ms - time->own_epoch_ms) > ROUNDING_MS)
        correct(groups, own_epoch_ms);
    if (!time->is_known)
        return wall_ms;
    const bool is_own = llabs(time->epoch_ms - own_epoch_ms) <= ROUNDING_MS;
    const int64_t corrected_ms = time->epoch_ms + (int64_t)now_ms;
    time->latest_ms = cake__max_u64(time->latest_ms, is_own ? wall_ms : corrected_ms > 0 ? (uint64_t)corrected_ms : 0);
    return time->latest_ms;
}

uint64_t cake__cluster_time_ms(cake_groups_t *groups)
{
    return read_time(groups, !groups->peers->time.is_known);
}

bool cake__cluster_time_is_known(const cake_groups_t *groups)
{
    return groups->peers->time.is_known;
}

uint64_t cake__cluster_time_lag_ms(const cake_groups_t *groups)
{
    return groups->peers->time.has_reported_lag ? (uint64_t)lag_of(&groups->peers->time) : 0;
}

void cake__cluster_time_correct(cake_groups_t *groups)
{
    (void)read_time(groups, true);
}
