/* consistent_upgrade.c starts some nodes of a run with the features of version 0.5.0. The restarts among the faults
 * upgrade most of them, and no node returns to the old version.
 *
 * An old node runs the present code, so these runs test only the decisions that depend on feature bits. Such a cluster
 * polls its locks, orders a pipeline per slot, has no common time, and moves buckets without their deletions. */
#include "sim/workloads/consistent.h"

/* Node 1 is always old at first, so that no such run lacks an old node. */
bool cake__has_previous_version(const cake__trial_node_t *node)
{
    static const uint8_t starts[] = {1, 1, 2, UINT8_MAX, 0, 0};
    const cake__trial_t *trial = node->trial;
    const uint64_t choices = CAKE_COUNT_OF(starts) - (node->id == 1 ? 2 : 0);
    return cake__has_mixed_versions(trial) && node->id <= trial->options.nodes &&
           node->starts <= starts[cake__mix64(trial->seed + node->id) % choices];
}

/* Read barriers are the last feature of version 0.5.0. */
cake__version_t cake__previous_version(void)
{
    const uint64_t known = (UINT64_C(2) << CAKE__FEATURE_READ_BARRIERS) - 1;
    return (cake__version_t){cake__version_own().features & known, "0.5.0"};
}
