/* resume.h: lets a channel recover promptly after a network partition.
 *
 * TCP doubles its retransmission timeout during a partition, so a connection can stay silent for many seconds after the
 * network is back. Each direction backs off independently, and so do connection attempts. A node learns sooner that a
 * peer is reachable, because gossip datagrams arrive again. The channel then checks its connection:
 *
 * 1. The channel sends an HTTP/2 ping. A reply proves that both directions work, and completes the check.
 * 2. If the ping makes no progress, the connection is stuck or the peer is slow. No timeout can distinguish the two
 *    cases, so the channel opens a trial connection to the same address and sends a second ping there.
 * 3. If the second ping overtakes the first, the old connection is stuck, and the channel reconnects.
 *
 * The same check finds a connection that has broken silently, for example in a firewall, while datagrams still pass. */
#ifndef CAKE_RPC_RESUME_H
#define CAKE_RPC_RESUME_H

#include <datacake/rpc.h>

/* This is the state of one check. All members are zero between checks.
 *
 * A connection numbers its pings from 1, so ping n has its reply once cake__h2_pings_back returns at least n. */
typedef struct cake__resume_check {
    uint64_t began_ns;        /* The check concerns only a connection or an attempt from before this time. */
    uint64_t ping;            /* This is the number of the ping on the channel's connection, or 0 before it is sent. */
    bool is_ping_delivered;   /* The peer's kernel has acknowledged that ping, so only the reply is missing. */
    uint64_t progress_ns;     /* This is when that ping or its reply last made progress. */
    struct cake__conn *trial; /* This is the trial connection, or NULL. The channel's list of connections owns it. */
    uint64_t trial_until_ns;  /* The check is abandoned if the trial connection is not ready by this time. */
    bool is_trial_ready;      /* The peer has sent its HTTP/2 settings on the trial connection. */
    uint64_t trial_ping;      /* This is the number of the ping on the trial connection, or 0 before it is sent. */
} cake__resume_check_t;

void cake__channel_resume_init(cake_channel_t *channel);

/* Stops the check, if one is in progress, and closes its trial connection. */
void cake__channel_resume_stop(cake_channel_t *channel);

/* Reports that a datagram of the channel's peer has arrived. is_regular says that such datagrams are expected every
 * second, so that a gap indicates an outage. If a stuck connection is replaced, its calls fail with CAKE_ECONNECTION.
 * Only the event loop thread may call this function. */
void cake__channel_peer_heard(cake_channel_t *channel, bool is_regular);

/* Checks the connection if nothing has arrived on it for a second. The call belongs on the event loop thread. */
void cake__channel_probe(cake_channel_t *channel);

/* Returns whether an outage has ended so recently that the connections to and from the peer may still be stuck. */
bool cake__channel_is_recovering(const cake_channel_t *channel);

#endif
