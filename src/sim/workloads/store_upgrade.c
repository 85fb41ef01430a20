/* store_upgrade.c starts some nodes of a run with the features of version 0.4.0. The restarts among the faults upgrade
 * most of them, and no node returns to the old version.
 *
 * An old node runs the present code, so these runs test only the decisions that depend on feature bits.
 *
 * Checker "upgrade": while a replica has version 0.4.0, no keyspace changes its replica count or is deleted. */
#include "sim/waivers.h"
#include "sim/workloads/store_shards.h"

#define UPGRADE_ONE_IN 5u

void cake__upgrade_plan(cake__trial_t *trial)
{
    static const uint8_t starts[] = {0, 1, 1, 1, 1, 2, UINT8_MAX};
    struct cake__trial_shards *all = trial->shards;
    if (cake__has_operator_workload(trial) || cake__below(trial, CAKE__TRIAL_DRAW_SHARDS, UPGRADE_ONE_IN) != 0)
        return;
    for (uint32_t i = 0; i < trial->options.nodes; i++) {
        all->old_starts[i] = starts[cake__below(trial, CAKE__TRIAL_DRAW_SHARDS, sizeof starts)];
        all->has_upgrade |= all->old_starts[i] > 0;
    }
}

bool cake__is_old_node(const cake__trial_node_t *node)
{
    return node->trial->shards != NULL && node->starts <= node->trial->shards->old_starts[node->id - 1];
}

/* Sharded keyspaces are the last feature of version 0.4.0. */
cake__version_t cake__old_version(void)
{
    const uint64_t known = (UINT64_C(2) << CAKE__FEATURE_STORE_SHARDS) - 1;
    return (cake__version_t){cake__version_own().features & known, "0.4.0"};
}

/* An upgrade is a restart, and further faults may delay the news of it. The request needs that news from every node
 * that has had the old version, and not only from its replicas. */
bool cake__excuse_old_version(const cake__needs_t *needs)
{
    const cake__trial_t *trial = needs->node->trial;
    if (trial->shards == NULL || !trial->shards->has_upgrade)
        return false;
    bool has_old_node = false;
    cake__needs_t news = *needs;
    for (uint32_t i = 0; i < trial->first_count; i++) {
        has_old_node |= cake__is_old_node(trial->nodes[i]);
        news.essential |= (uint64_t)(trial->shards->old_starts[i] > 0) << i;
    }
    return cake__waive(trial, "error-of-old-version", has_old_node) || cake__excuse_unavailable(&news);
}

void cake__check_upgrade(cake__trial_node_t *node, const cake__sharded_t *keyspace)
{
    cake__trial_t *trial = node->trial;
    if (!keyspace->definition.is_resizing && !cake__sharded_is_deleted(keyspace))
        return;
    for (uint32_t i = 0; i < trial->first_count; i++) {
        /* A node that was removed is no replica, and a second process with its ID has the new version. */
        if (cake__is_old_node(trial->nodes[i]) &&
            !cake__waive(trial, "unchecked-upgrade",
                         cake__may_have_removed_node(trial) || trial->impostor_address[0] != '\0'))
            cake__violation(trial, "upgrade", "keyspace %.32s is changing, but node %u has version 0.4.0",
                            keyspace->definition.name, trial->nodes[i]->id);
    }
}
