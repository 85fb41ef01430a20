/* store_losses.c implements store_losses.h. */
#include "sim/workloads/store_losses.h"

#include "register/shard_planner.h"
#include "store/documents/keyspace.h"
#include "store/sharding/lineage.h"

static bool needs_decision(const cake__trial_node_t *node, const cake__store_shard_t *shard)
{
    const bool may_accept = !cake__has_operator_workload(node->trial) && node->registers != NULL;
    return cake__shard_is_set_aside(shard) || (may_accept && cake__shard_is_lost(shard));
}

static int decide(void *arg)
{
    const cake__trial_node_t *node = arg;
    const cake__store_sharding_t *sharding = node->store->sharding;
    for (size_t number = 0; number < sharding->shard_count; number++) {
        cake__store_shard_t *shard = sharding->shards[number];
        if (!needs_decision(node, shard))
            continue;
        if (!cake__shard_is_set_aside(shard)) {
            cake__shard_planner_open(node->registers, node->store->sharding->shards[number]);
        } else if (cake__keyspace_is_idle(shard->held)) {
            (void)cake__keyspace_discard(shard->held);
        }
    }
    return 0;
}

void cake__store_losses_resolve(cake__trial_t *trial)
{
    CAKE__MEMBERS_FOR_EACH(node, trial)
    {
        if (trial->shards == NULL || node->state != CAKE__IS_UP)
            continue;
        bool is_needed = false;
        for (size_t number = 0; number < node->store->sharding->shard_count; number++)
            is_needed |= needs_decision(node, node->store->sharding->shards[number]);
        if (is_needed)
            (void)cake__store_run(node->store, decide, node);
    }
}
