/* marks.h declares a set of shards that stays valid when a deletion renumbers the shards of the plan. */
#ifndef CAKE_STORE_MARKS_H
#define CAKE_STORE_MARKS_H

#include "store/sharding/plan.h"

/* A zeroed set is empty. Each keyspace gets a range of the bits when its first shard is added. */
typedef struct cake__shard_marks {
    struct cake__marked_keyspace {
        uint64_t created; /* No two keyspaces of a cluster have appeared in the same version of the plan. */
        unsigned first, count;
    } keyspaces[CAKE__PLAN_KEYSPACES_MAX];
    unsigned keyspace_count;
    unsigned bit_count;
    uint64_t bits[CAKE__PLAN_SHARDS_MAX / 64];
} cake__shard_marks_t;

bool cake__marks_have(const cake__shard_marks_t *marks, const cake__planned_keyspace_t *keyspace, unsigned index);

/* The set has room for all shards of one plan. If deleted keyspaces have used up that room, a shard is not added. */
void cake__marks_set(cake__shard_marks_t *marks, const cake__planned_keyspace_t *keyspace, unsigned index, bool is_set);

#endif
