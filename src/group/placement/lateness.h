/* lateness.h notices a hung leader long before its node counts as down (peers.c).
 *
 * A peer is *late* if its next heartbeat is overdue by a margin that follows the delays of its recent heartbeats. A
 * late peer counts neither as a leader nor as a successor, and gets no new replica. An election still needs a majority
 * that has lost its leader, so the mistake of a single follower deposes nobody. */
#ifndef CAKE_GROUP_PLACEMENT_LATENESS_H
#define CAKE_GROUP_PLACEMENT_LATENESS_H

#include "group/group.h"

#define CAKE__HEARTBEAT_MS 200u

typedef struct cake__peer_lateness {
    bool is_late;
    uint64_t ended_ns;     /* The peer has last stopped being late at this time. */
    uint64_t delays_ns[2]; /* These are the longest delays of the current and the previous period. */
    uint64_t period_ns;    /* The current period ends at this time. */
} cake__peer_lateness_t;

typedef struct cake__lateness_check {
    cake_timer_t timer;  /* The timer is armed only if a peer would become late before the next tick. */
    uint64_t due_ns;     /* The next check should run at this time. */
    uint64_t tick_ns;    /* The next tick should run at this time. */
    uint64_t resumed_ns; /* The latest stall of this node ended at this time. */
} cake__lateness_check_t;

void cake__lateness_start(cake_groups_t *groups);
void cake__lateness_stop(cake_groups_t *groups);
/* Marks the peers that have become late. Call this function at each tick. */
void cake__lateness_tick(cake_groups_t *groups);
/* Records that bytes have arrived after this much silence. */
void cake__lateness_on_silence(cake__group_peer_t *peer, uint64_t silence_ns);
/* Records the round trip of a heartbeat that this node has sent at this time. */
void cake__lateness_on_trip(cake__group_peer_t *peer, uint64_t sent_ns, uint64_t trip_ns);

#endif
