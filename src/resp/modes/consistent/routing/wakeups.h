/* wakeups.h: the leader of a shard tells a node that its refused requests may continue (leader/waiting.c).
 *
 * A wakeup only saves time. A route also retries after a delay, in case a wakeup is lost or the leader has changed. */
#ifndef CAKE_RESP_MODES_CONSISTENT_ROUTING_WAKEUPS_H
#define CAKE_RESP_MODES_CONSISTENT_ROUTING_WAKEUPS_H

#include <datacake/rpc.h>

#include "resp/modes/consistent/shards/shards.h"

/* Sends the wakeups that are due on the shard, after the current request. No worker may be using the shard. */
void cake__wakeups_schedule(const cake__shard_t *shard);
/* This function is the callback of sharding.wakeup_timer, and its argument is the cake__consistent_t. */
void cake__wakeups_send(void *arg);
/* Handles the wakeups from another node. The body of the call is a sequence of u64 tickets. */
void cake__wakeups_serve(cake_rpc_call_t *call, cake__consistent_t *consistent);

#endif
