/* plan.h declares the *plan*, which lists the sharded keyspaces and the layouts of their shards. A register decides
 * each version of the plan, and every node stores the latest version that it knows.
 *
 *     plan       format u8, version varint, count varint, keyspaces, from format 2 on: closure, histories,
 *                and in format 3: renumbered varint, counts
 *     keyspace   name string, created varint, replicas u8, count varint, layouts
 *     layout     epoch varint, phase u8 (plus 128 if a load follows), load varint, count u8, members
 *     member     node ID u16, flags u8, disk u32, zone u32
 *     closure    epoch varint, and unless that is 0: name string
 *     history    lineage varint, time of the loss varint (one history for each layout)
 *     counts     is_resizing u8, count u8, quotas (one such entry for each keyspace)
 *     quota      data center string, replicas u8
 *
 * Version 0.4.0 reads only format 1, so a plan has the lowest format that can express it. */
#ifndef CAKE_STORE_PLAN_H
#define CAKE_STORE_PLAN_H

#include <datacake/key.h>

#include "base/bytes.h"
#include "store/sharding/layout.h"

#define CAKE__KEYSPACE_SHARDS_MAX 1024u
#define CAKE__PLAN_SHARDS_MAX     4096u /* With this many shards, the largest plan still fits in a register. */
#define CAKE__PLAN_KEYSPACES_MAX  256u
#define CAKE__SHARDED_NAME_MAX    (CAKE_KEYSPACE_NAME_MAX - 8u) /* The name of a shard is up to 8 bytes longer. */

#define CAKE__QUOTAS_MAX         5u
#define CAKE__QUOTA_NAME_MAX     63u
#define CAKE__QUOTA_REPLICAS_MAX 9u /* The quotas of a keyspace have this many replicas together. */

/* A quota is the number of replicas that each shard of a keyspace has in one data center. */
typedef struct cake__quota {
    char data_center[CAKE__QUOTA_NAME_MAX + 1];
    uint32_t zone;
    unsigned replicas;
} cake__quota_t;

typedef struct cake__planned_keyspace {
    char name[CAKE_KEYSPACE_NAME_MAX + 1];
    uint64_t created; /* The keyspace has appeared in this version of the plan. */
    unsigned replicas;
    unsigned shard_count;
    unsigned first;   /* This is the position of its first shard in the layouts of the plan. */
    bool is_cache;    /* This node serves the keyspace as a Redis cache. The member is not encoded. */
    bool is_resizing; /* The replica counts have changed, and some shard does not have the new counts yet. */
    unsigned
        quota_count; /* Without quotas, the replicas may be in any data center. Otherwise, `replicas` is their sum. */
    cake__quota_t quotas[CAKE__QUOTAS_MAX];
} cake__planned_keyspace_t;

/* Returns how many replicas of a shard may be in this zone. */
unsigned cake__keyspace_quota(const cake__planned_keyspace_t *keyspace, uint32_t zone);

/* The *counts* of a keyspace are its number of replicas and its quotas. */
bool cake__keyspace_has_counts(const cake__planned_keyspace_t *keyspace, const cake__planned_keyspace_t *counts);
void cake__keyspace_set_counts(cake__planned_keyspace_t *keyspace, const cake__planned_keyspace_t *counts);

/* Adds a quota, and raises the number of replicas. Returns false for an invalid or repeated name, and at a limit. */
bool cake__keyspace_add_quota(cake__planned_keyspace_t *keyspace, cake_slice_t data_center, uint64_t replicas);

/* While a keyspace shrinks to one replica, its shards still have writes that several replicas have acknowledged. */
static inline bool cake__keyspace_is_unreplicated(const cake__planned_keyspace_t *keyspace)
{
    return keyspace->replicas == 1 && !keyspace->is_resizing;
}

/* Returns whether a lost shard of the keyspace continues without a confirmation. */
static inline bool cake__keyspace_tolerates_loss(const cake__planned_keyspace_t *keyspace)
{
    return cake__keyspace_is_unreplicated(keyspace) || keyspace->is_cache;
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
    /* This version has last removed a keyspace, or the member is 0. Older versions give the shards other numbers. */
    uint64_t renumbered;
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

/* Returns the keyspace with this name, or NULL. */
cake__planned_keyspace_t *cake__store_plan_find(const cake__store_plan_t *plan, const char *name);

/* Removes one of the plan's keyspaces, and renumbers the shards of the later keyspaces. */
void cake__store_plan_remove(cake__store_plan_t *plan, cake__planned_keyspace_t *keyspace);

void cake__store_plan_encode(const cake__store_plan_t *plan, cake__buf_t *out);

/* Empty bytes are the plan of version 0. Returns 0, CAKE_EPARSE, CAKE_EVERSION or CAKE_ENOMEM. After an error, *out is
 * empty. */
int cake__store_plan_decode(cake_slice_t bytes, const cake_alloc_t *alloc, cake__store_plan_t *out);

/* Returns the version of an encoded plan, or 0. */
uint64_t cake__store_plan_version(cake_slice_t bytes);

#endif
