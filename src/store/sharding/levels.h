/* levels.h decides which members a request on a shard waits for, and which responses suffice.
 *
 * A response counts only if this node's plan is at least as new as the plan of its sender. The sender then had the
 * write before it reported any later epoch, so the next replicas will copy the write. */
#ifndef CAKE_STORE_SHARDING_LEVELS_H
#define CAKE_STORE_SHARDING_LEVELS_H

#include "store/sharding/shards.h"

/* Returns whether the responses of these members suffice for the level. */
bool cake__shard_suffices(const cake__store_shard_t *shard, cake_consistency_t level, cake__members_t responded);

/* Returns whether this node knows the peer's plan, so that the peer's responses count. */
bool cake__shard_counts_peer(const cake__peer_t *peer);

/* Adds as few of the live members to *chosen as the level requires. Returns 0, or
 * CAKE_ENOTENOUGHNODES with the counts in *result. */
int cake__shard_choose(const cake__store_shard_t *shard, cake_consistency_t level, cake__members_t *chosen,
                       cake_result_t *result);

/* Returns the number of responses that the level requires from the current replicas. */
uint32_t cake__shard_required(const cake__store_shard_t *shard, cake_consistency_t level);

/* Returns how many of the required responses these members give. */
uint32_t cake__shard_counted(const cake__store_shard_t *shard, cake_consistency_t level, cake__members_t responded);

/* Returns how many of the required responses the live members can give to a request that runs on this voter. */
uint32_t cake__shard_count_live(const cake__store_shard_t *shard, cake_consistency_t level, uint16_t voter);

/* Returns the message of a failed request, which names the shard and the cause. */
const char *cake__shard_explain(const cake__store_shard_t *shard, cake_consistency_t level, const cake_result_t *result,
                                char out[CAKE__SHARD_TEXT_MAX]);

/* Returns whether the peer gets the writes of the shard. */
bool cake__shard_sends_to(const cake__store_shard_t *shard, uint16_t node_id);

/* Discards the responses after the layout has changed, and sends the waiting writes again. */
void cake__shard_writes_restart(cake__store_shard_t *shard);

#endif
