/* replica_reads.h lets the local replica answer the calls of its own node that only read, also on a follower.
 *
 * The node collects such calls in a *round*, and sends a PROBE to the leader. If those two nodes are no quorum, the
 * other voters get the probe too. Each receiver answers with an ECHO, and keeps no state:
 *
 *      PROBE   u64 run | round
 *      ECHO    u64 run | round | term | member ID | u8 is granted | index | index of the configuration | wall clock
 *
 * The numbers are varints. Only the leader grants a read, and the last three numbers are its own. The round runs when a
 * quorum, including the leader, has echoed the replica's term, and the replica has applied the leader's index. This is
 * ReadIndex (Raft thesis, section 6.4) with the follower counting the quorum, so it takes one round trip and depends on
 * no clock. A leader of a later term would have needed a vote from that quorum, so it was not elected before the calls
 * began. Keys expire by the leader's clock.
 *
 * A finished round also shows that the replica has every write that was acknowledged before the round's probe. A call
 * that accepts a state of that age runs without a round. While such calls arrive, rounds run in the background.
 *
 * A call goes to the leader instead whenever anything is unusual: the replica lags, the term changes, an echo is late,
 * or the call would have effects. All functions run on the event loop thread. */
#ifndef CAKE_GROUP_EXECUTOR_REPLICA_READS_H
#define CAKE_GROUP_EXECUTOR_REPLICA_READS_H

#include "base/list.h"
#include "group/wire.h"

struct cake__group_peer;

/* A read accepts a state that has all writes which were acknowledged up to a time of the monotonic clock. */
typedef struct cake__staleness {
    uint64_t max_ms;   /* That time may be this long ago. With 0, the read is linearizable. */
    uint64_t since_ns; /* That time must not be earlier than this one. */
} cake__staleness_t;

typedef struct cake__replica_reads {
    cake__list_t arrivals; /* These calls wait for the next round. */
    cake__list_t rounds;   /* The oldest round comes first. */
    cake__list_t ready;    /* These calls may run. */
    uint64_t last_round;
    uint64_t probed_ns; /* The latest round has begun at this time. */
    uint64_t rest_ns;   /* No round begins before this time, because the previous one has failed. */

    /* All rounds belong to this term and this configuration. */
    uint64_t term;
    uint64_t config_index;
    uint64_t echoed[CAKE__RAFT_MEMBERS_MAX]; /* The member at each position has echoed the rounds up to this one. */

    /* The log of this history has, up to fresh_index, all writes that were acknowledged before fresh_ns. */
    uint64_t history;
    uint64_t fresh_index;
    uint64_t fresh_ns;
    uint64_t wall_ms; /* The leader's clock had passed this time at wall_ns. */
    uint64_t wall_ns;
    uint64_t refresh_ms; /* Until refresh_until_ns, a round begins at this interval even without calls. */
    uint64_t refresh_until_ns;
} cake__replica_reads_t;

void cake__replica_reads_init(cake__replica_reads_t *reads);
/* Takes over the call that has just been submitted to the group's executor, if the local replica can answer it. The
 * call must have no effects other than those of time, such as deleting an expired key. */
void cake__replica_reads_adopt(cake_group_t *group, cake__staleness_t staleness);
/* Returns all calls to the queue for the leader. */
void cake__replica_reads_release(cake_group_t *group);
/* The turn calls this function for every touched group. */
void cake__replica_reads_advance(cake_group_t *group);

void cake__replica_reads_on_probe(cake_group_t *group, struct cake__group_peer *peer, cake_slice_t body);
void cake__replica_reads_on_echo(cake_group_t *group, const struct cake__group_peer *peer, cake_slice_t body);

#endif
