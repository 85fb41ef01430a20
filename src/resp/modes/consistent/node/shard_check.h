/* shard_check.h observes the commands of this node's clients on an unsharded database for a while, and counts those
 * that would need a transaction across shards or be rejected. The functions run on the event loop thread. */
#ifndef CAKE_RESP_MODES_CONSISTENT_NODE_SHARD_CHECK_H
#define CAKE_RESP_MODES_CONSISTENT_NODE_SHARD_CHECK_H

#include "resp/session/context.h"

/* Replaces the previous check and its results. Returns 0 or CAKE_ENOMEM. */
int cake__shard_check_start(cake__resp_context_t *context, unsigned db, uint64_t duration_ms);
/* Examines a command whose reply has arrived. Call this function only if context->is_checking_shards is set. */
void cake__shard_check_note(const cake__resp_call_t *call, cake_slice_t trace);
/* Reports the results so far. Returns 0, CAKE_ENOMEM, or CAKE_ENOTFOUND if no check has been started. */
int cake__shard_check_report(cake__resp_context_t *context, cake_redis_shard_check_fn fn, void *arg);

#endif
