/* resume.h: lets a channel recover promptly after a network partition.
 *
 * TCP doubles its retransmission timeout during a partition, so a connection can stay silent for many seconds after the
 * network is back. Connection attempts back off in the same way. A node learns sooner that a peer is reachable, because
 * gossip datagrams arrive again. If the channel does not move shortly after that, it starts a new connection. */
#ifndef CAKE_RPC_RESUME_H
#define CAKE_RPC_RESUME_H

#include <datacake/rpc.h>

void cake__channel_resume_init(cake_channel_t *channel);

/* Reports that a datagram of the channel's peer has arrived. is_regular says that such datagrams are expected every
 * second, so that a gap indicates an outage. If a stuck connection is replaced, its calls fail with CAKE_ECONNECTION.
 * Only the event loop thread may call this function. */
void cake__channel_peer_heard(cake_channel_t *channel, bool is_regular);

#endif
