/* shard_status.h judges the shards of the store, for the status, the health checks and the removal of nodes. All
 * functions run on the event loop thread. */
#ifndef CAKE_CLUSTER_SHARD_STATUS_H
#define CAKE_CLUSTER_SHARD_STATUS_H

#include <datacake/shards.h>

#include "store/sharding/shards.h"

/* Returns the members that seem to be up, and still have the disks that the layout names. */
cake__members_t cake__shard_members_up(const cake__store_shard_t *shard);

/* Returns the state that the shard has if these members are up. */
cake_shard_state_t cake__shard_health(const cake__store_shard_t *shard, cake__members_t up);

cake_shard_phase_t cake__shard_phase(const cake__layout_t *layout);

/* A tally counts shards, and keeps the first of them for a message. A zeroed tally is empty. */
#define CAKE__NAMED_SHARDS_MAX 8u
typedef struct cake__shard_tally {
    unsigned count;
    unsigned named;                           /* This many indexes are set. */
    uint16_t indexes[CAKE__NAMED_SHARDS_MAX]; /* These shards are in `keyspace`. */
    unsigned replicas;
    char keyspace[CAKE_KEYSPACE_NAME_MAX + 1];
} cake__shard_tally_t;

typedef struct cake__shard_phrase {
    char text[CAKE_KEYSPACE_NAME_MAX + 128];
} cake__shard_phrase_t;

void cake__shard_tally_add(cake__shard_tally_t *tally, const cake__store_shard_t *shard);

/* Returns "shard 3 of keyspace orders", or "shards 3, 7 of keyspace orders and 12 more". */
cake__shard_phrase_t cake__phrase_shards(const cake__shard_tally_t *tally);

#endif
