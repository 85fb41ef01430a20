/* clocks.h compares the wall clock of this node with those of its peers, because the wall clocks expire keys.
 *
 * A heartbeat carries the sender's wall clock and monotonic clock, and echoes the receiver's monotonic clock.
 * As in NTP, the sender has read its wall clock between the echoed time and the arrival, so a delay only widens the
 * estimate. The estimate is relative to this node's monotonic clock. A jump of the local wall clock therefore shows
 * immediately, and a peer that is down remains a witness. The same echoes measure the round trip to the peer. */
#ifndef CAKE_GROUP_PLACEMENT_CLOCKS_H
#define CAKE_GROUP_PLACEMENT_CLOCKS_H

#include "group/group.h"

typedef enum cake__clock_verdict {
    CAKE__CLOCK_UNKNOWN, /* No round trip has been measured yet. */
    CAKE__CLOCK_UNTOLD,  /* The peer runs version 0.3.0, whose heartbeats have no time. */
    CAKE__CLOCK_CLOSE,
    CAKE__CLOCK_AHEAD,  /* The peer's clock is more than 5 seconds ahead, but within the node's max_drift_ms. */
    CAKE__CLOCK_BEHIND, /* The peer's clock is behind by such an amount. */
    CAKE__CLOCK_FAR,    /* The clocks differ by more than max_drift_ms. */
} cake__clock_verdict_t;

/* An *epoch* is the time of a wall clock at which this node's monotonic clock was 0, in Unix milliseconds. */
typedef struct cake__epoch_range {
    int64_t earliest_ms;
    int64_t latest_ms;
} cake__epoch_range_t;

/* The limit keeps the differences of epochs from overflowing. */
static inline int64_t cake__epoch_of(uint64_t wall_ms, uint64_t monotonic_ns)
{
    return (int64_t)cake__min_u64(wall_ms, UINT64_C(1) << 60) - (int64_t)(monotonic_ns / CAKE_NS_PER_MS);
}

typedef struct cake__peer_clock {
    cake__clock_verdict_t verdict;
    cake__epoch_range_t epoch;
    bool is_timekeeper; /* The latest heartbeat has carried the cluster time (cluster_time.h). */
    bool has_new_time;  /* This node has yet to catch up with that time. */
    cake__epoch_range_t cluster_epoch;
    cake__time_lag_t lag;
    uint64_t echo_ns;    /* This was the peer's monotonic clock in its latest heartbeat. */
    uint64_t arrived_ns; /* That heartbeat has arrived at this time. */
    uint64_t trip_ns;    /* This is the shortest round trip of the current and the previous period, or 0 if unknown. */
    uint64_t period_trip_ns; /* This is the shortest round trip of the current period. */
    uint64_t period_ns;      /* The current period ends at this time. */
} cake__peer_clock_t;

typedef struct cake__group_clocks {
    int64_t epoch_ms;    /* The verdicts are based on this epoch of the local clock. */
    uint64_t changed_ns; /* A verdict has last changed at this time. */
    bool has_skew;       /* At least one peer is ahead, behind or far. */
} cake__group_clocks_t;

void cake__clocks_stamp(const cake__group_peer_t *peer, cake__group_heartbeat_t *heartbeat);
void cake__clocks_on_heartbeat(cake__group_peer_t *peer, const cake__group_heartbeat_t *heartbeat);
/* Reads the local clocks, and updates the verdicts if the wall clock has jumped. */
void cake__clocks_refresh(cake_groups_t *groups);
/* Returns how far the local clock is ahead of the peer's clock at least. The result is negative if it is behind. */
int64_t cake__clocks_offset_ms(const cake__group_peer_t *peer);

/* Returns whether a voter's clock is far from the local one, and no majority of the voters confirms the local one. */
bool cake__replica_has_wrong_clock(const cake__group_replica_t *replica);
/* Returns whether the clock is wrong, or whether a reachable majority is ahead of it, or is behind it. */
bool cake__replica_has_skewed_clock(const cake__group_replica_t *replica);
/* Returns whether a leader may run commands by its clock now. Otherwise, the group is touched when that changes. */
bool cake__replica_may_use_clock(cake__group_replica_t *replica);
/* Returns whether a leader's clock has been wrong for some time, and no successor exists. */
bool cake__replica_has_clock_dispute(cake__group_replica_t *replica);
/* Returns the time of the slowest clock among the local one and the voters' clocks that are far from it. */
uint64_t cake__replica_earliest_wall_ms(const cake__group_replica_t *replica);
/* Returns whether the clock is wrong, and the other reachable voters are no majority that could serve instead. */
bool cake__replica_lacks_clock_majority(const cake__group_replica_t *replica);

#endif
