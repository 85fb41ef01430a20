/* cluster_time.h gives all nodes nearly the same Unix time, which a minority of wrong clocks cannot change.
 *
 * The time advances with the monotonic clock, and heartbeats correct it. A *timekeeper* is a voter of the home group
 * that has measured a majority of that group's voters (clocks.h). It keeps its time within the bounds of their median.
 * A delayed heartbeat only widens the bounds, so it changes nothing. Within those bounds, a timekeeper catches up with
 * the times of the other timekeepers. All other nodes follow the median of the timekeepers.
 *
 * Suppose that the clocks of three voters show 100, 100 and 900, and that node 3 has restarted while node 1 is down.
 * Node 2 remembers the clock of node 1, and finds the median 100. Node 3 knows only that the median lies between 100
 * and 900. It starts at the lower bound, and would follow node 2 to any later time.
 *
 * Suppose instead that all nodes have restarted, and that only two voters are up, whose clocks show 60 and 100. Nobody
 * knows which clock is right, so the time starts at 60. The third voter then returns, and shows 100. A step forward
 * would end the leases that were granted meanwhile, so the time *lags* behind the median, and catches up slowly.
 *
 * Before the third voter returns, the median may be 40 higher than the time. That amount is the *doubt*.
 *
 * While a lag or a doubt exists, each timekeeper stores a *lag record* every second, and sends it in its heartbeats.
 * The record has the current time, and the moment at which the time will have caught up. After a restart of all nodes,
 * the time resumes with the largest recorded lag, but not before the latest recorded time. */
#ifndef CAKE_GROUP_PLACEMENT_CLUSTER_TIME_H
#define CAKE_GROUP_PLACEMENT_CLUSTER_TIME_H

#include <datacake/group.h>

#include <stdbool.h>
#include <stdint.h>

/* A correction backward halves the speed of the time. Only a larger correction than this one sets the time back. */
#define CAKE__TIME_STEP_MS 5000u

/* clocks.h defines the term epoch. */
typedef struct cake__cluster_time {
    bool is_known; /* Until this member becomes true, the time is that of the local clock. */
    bool is_timekeeper;
    bool has_seen_leader; /* The home group or a shard has had a leader since this node started. */
    bool is_in_use;       /* The node has been a timekeeper since then, so TTLs may rely on its time. */
    bool has_reported_lag;
    uint64_t voters; /* This hash detects changes of the Raft configuration. It is 0 except on a timekeeper. */
    int64_t epoch_ms;
    int64_t goal_ms;       /* A higher epoch falls to this one. */
    int64_t own_epoch_ms;  /* The goal is based on this epoch of the local clock. */
    int64_t doubt_ms;      /* Voters whose clocks are unknown could raise the median clock by this much. */
    uint64_t lag_until_ms; /* The time may lag until the monotonic clock has this value. */
    uint64_t read_ms;      /* The time has last been read at this time of the monotonic clock. */
    uint64_t latest_ms;    /* That reading has had this result. */
} cake__cluster_time_t;

/* Returns the cluster time. All functions run on the event loop thread. */
uint64_t cake__cluster_time_ms(cake_groups_t *groups);
bool cake__cluster_time_is_known(const cake_groups_t *groups);
/* Returns how far the time may be behind the clocks, or 0 if the lag has been too small for the log. */
uint64_t cake__cluster_time_lag_ms(const cake_groups_t *groups);
/* Corrects the time by the current estimates of the clocks. */
void cake__cluster_time_correct(cake_groups_t *groups);

/* Returns the later of the current time and an earlier reading, unless the time has been set back meanwhile. */
static inline uint64_t cake__time_after(uint64_t now_ms, uint64_t earlier_ms)
{
    return earlier_ms > now_ms && earlier_ms - now_ms <= CAKE__TIME_STEP_MS ? earlier_ms : now_ms;
}

#endif
