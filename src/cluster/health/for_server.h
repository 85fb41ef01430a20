/* for_server.h declares what only the server needs from the health of a node. */
#ifndef CAKE_CLUSTER_HEALTH_FOR_SERVER_H
#define CAKE_CLUSTER_HEALTH_FOR_SERVER_H

#include <datacake/cluster.h>

/* Call this function before a node that has been ready opens its groups. The node then does not wait for its votes,
 * because all nodes would become unready together. The call blocks. Returns 0, CAKE_ENOMEM or CAKE_ECLOSED. */
int cake__cluster_stay_ready(cake_node_t *node);

/* Returns the state of CAKE_SIGNAL_READY. Unlike cake_cluster_health, the call omits the checks that visit every shard
 * but cannot deny this signal, so the server can repeat it often. The call blocks. */
CAKE_API cake_signal_state_t cake__cluster_readiness(cake_node_t *node);

#endif
