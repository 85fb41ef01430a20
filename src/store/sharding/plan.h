/* plan.h declares the *plan*, which lists the sharded keyspaces and the layouts of their shards. A register decides
 * each version of the plan, and every node stores the latest version that it knows.
 *
 *     plan       format u8, version varint, count varint, keyspaces, and in format 2: closure, histories
 *     keyspace   name string, created varint, replicas u8, count varint, layouts
 *     layout     epoch varint, phase u8 (plus 128 if a load follows), load varint, count u8, members
 *     member     node ID u16, flags u8, disk u32, zone u32
 *     closure    epoch varint, and unless that is 0: name string
 *     history    lineage varint, time of the loss varint (one history for each layout)
 *
 * Version 0.4.0 reads only format 1. A plan has format 2 only if it has a closure, a lineage or a loss. */
#ifndef CAKE_STORE_PLAN_H
#define CAKE_STORE_PLAN_H

#include <datacake/key.h>

#include "base/bytes.h"
#include "store/sharding/layout.h"

#define CAKE__KEYSPACE_SHARDS_MAX 1024u
#define CAKE__PLAN_SHARDS_MAX     4096u /* With this many shards, the largest plan still fits in a register. */
#define CAKE__PLAN_KEYSPACES_MAX  256u
#define CAKE__SHARDED_NAME_MAX    (CAKE_KEYSPACE_NAME_MAX - 8u) /* The name of a shard is up to 8 bytes longer. */

typedef struct cake__planned_keyspace {
    char name[CAKE_KEYSPACE_NAME_MAX + 1];
    uint64_t created; /* The keyspace has appeared in this version of the plan. */
    unsigned replicas;
    unsigned shard_count;
    unsigned first; /* This is the position of its first shard in the layouts of the plan. */
    bool is_cache;  /* This node serves the keyspace as a Redis cache. The member is not encoded. */
} cake__planned_keyspace_t;

/* Returns whether a lost shard of the keyspace continues without a confirmation. */
static inline bool cake__keyspace_tolerates_loss(const cake__planned_keyspace_t *keyspace)
{
    return keyspace->replicas == 1 || keyspace->is_cache;
}

/* No node writes to an ordinary keyspace while its name is closed. The planner can therefore check that the keyspace
 * is empty on all nodes, and then make it sharded. */
typedef struct cake__closure {
    uint64_t epoch; /* The name was closed in this version of the plan. The epoch is 0 if no name is closed. */
    char name[CAKE_KEYSPACE_NAME_MAX + 1];
} cake__closure_t;

/* A zeroed plan has version 0 and no keyspaces. The position of a layout is the *number* of its shard. */
typedef struct cake__store_plan {
    uint64_t version;
    cake__planned_keyspace_t *keyspaces;
    size_t keyspace_count;
    cake__layout_t *layouts;
    size_t layout_count;
    cake__closure_t closure;
} cake__store_plan_t;

/* Returns whether the current replicas other than the survivors could have acknowledged a quorum write alone. */
bool cake__layout_lacks_quorum(const cake__layout_t *layout, cake__members_t survivors);

/* Returns whether the shard needs a confirmation to continue with only these survivors among its voters. */
bool cake__layout_needs_confirmation(const cake__layout_t *layout, cake__members_t survivors);

/* Returns whether the shard has lost a whole write quorum or all its replicas, and waits for a confirmation. */
static inline bool cake__layout_is_lost(const cake__layout_t *layout)
{
    return layout->phase == CAKE__SHARD_STABLE && cake__layout_needs_confirmation(layout, cake__layout_voters(layout));
}

/* Returns whether the layout may be in a plan of this version. A node refuses a plan with any other layout. */
bool cake__layout_is_valid(const cake__layout_t *layout, uint64_t version);

void cake__store_plan_free(cake__store_plan_t *plan, const cake_alloc_t *alloc);

/* Appends a keyspace whose layouts have no members, and ignores keyspace->first. Returns 0, CAKE_EINVAL,
 * CAKE_EDUPLICATE, CAKE_ETOOBIG or CAKE_ENOMEM. */
int cake__store_plan_add(cake__store_plan_t *plan, const cake_alloc_t *alloc, const cake__planned_keyspace_t *keyspace);

void cake__store_plan_encode(const cake__store_plan_t *plan, cake__buf_t *out);

/* Empty bytes are the plan of version 0. Returns 0, CAKE_EPARSE, CAKE_EVERSION or CAKE_ENOMEM. After an error, *out is
 * empty. */
int cake__store_plan_decode(cake_slice_t bytes, const cake_alloc_t *alloc, cake__store_plan_t *out);

/* Returns the version of an encoded plan, or 0. */
uint64_t cake__store_plan_version(cake_slice_t bytes);

#endif
