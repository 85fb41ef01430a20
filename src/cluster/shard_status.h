/* shard_status.h judges the shards of the store, for the status, the health checks and the removal of nodes. All
 * functions run on the event loop thread. */
#ifndef CAKE_CLUSTER_SHARD_STATUS_H
#define CAKE_CLUSTER_SHARD_STATUS_H

#include <datacake/shards.h>

#include "store/sharding/shards.h"

/* Returns the members that seem to be up, and still have the disks that the layout names. */
cake__members_t cake__shard_members_up(const cake__store_shard_t *shard);

/* Returns the state that the shard has if these members are up. */
cake_shard_state_t cake__shard_state(const cake__store_shard_t *shard, cake__members_t up);

cake_shard_phase_t cake__shard_phase(const cake__layout_t *layout);

#endif
