/* keyspace_changes.c changes the replica counts of the sharded keyspaces during the faults, and deletes a keyspace.
 * If a run has several data centers, half of the creations and changes give each data center a count (a *quota*).
 *
 * The *scratch keyspace* is created before all others and has no clients. Its deletion renumbers the shards of the
 * clients while those shards move, so the usual checkers notice a message that reaches the wrong shard. */
#include <stdio.h>

#include "sim/workloads/store_shards.h"

#define SCRATCH_NAME   "scratch"
#define CHANGES_ONE_IN 3u
#define CHANGE_MS      3000u
#define TIMEOUT_MS     2000u
#define REPLICAS_MAX   5u
#define QUOTA_MAX      3u

static uint32_t below(cake__trial_t *trial, uint64_t bound)
{
    return (uint32_t)cake__below(trial, CAKE__TRIAL_DRAW_SHARDS, bound);
}

static unsigned count_nodes(const cake__trial_t *trial, uint32_t center)
{
    unsigned count = 0;
    CAKE__MEMBERS_FOR_EACH(node, trial)
    {
        count += node->center == center;
    }
    return count;
}

/* A quota of 0 omits its data center. The first nodes are in the data centers 0, 1 and 2. */
void cake__draw_quotas(cake__trial_t *trial, unsigned least, cake_cluster_operation_t *operation,
                       cake_data_center_replicas_t quotas[CAKE__SHARDED_CENTERS_MAX])
{
    size_t count = 0;
    unsigned total = 0;
    CAKE_ASSERT(trial->plan.data_centers <= CAKE__SHARDED_CENTERS_MAX);
    if (trial->plan.data_centers == 1 || below(trial, 2) == 0)
        return;
    for (uint32_t center = 0; center < trial->plan.data_centers; center++) {
        const unsigned most = (unsigned)cake__min_u64(count_nodes(trial, center), QUOTA_MAX);
        if (most == 0 || below(trial, 5) == 0)
            continue;
        quotas[count] = (cake_data_center_replicas_t){trial->nodes[center]->data_center, 1 + below(trial, most)};
        total += quotas[count++].replicas;
    }
    if (total < least)
        return;
    operation->count = 0;
    operation->data_centers = quotas;
    operation->data_center_count = count;
}

void cake__keyspace_changes_prepare(cake__trial_t *trial)
{
    trial->shards->has_changes = !cake__has_operator_workload(trial) && trial->workload.sharded_keyspace == NULL &&
                                 below(trial, CHANGES_ONE_IN) == 0;
    if (!trial->shards->has_changes)
        return;
    const cake_cluster_operation_t creation = {.size = sizeof creation,
                                               .action = CAKE_CLUSTER_CREATE_KEYSPACE,
                                               .keyspace = SCRATCH_NAME,
                                               .shards = 1 + below(trial, 2),
                                               .count = (uint32_t)cake__min_u64(trial->options.nodes, 2)};
    cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
    if (cake_cluster_operate(cake__draw_member(trial, CAKE__TRIAL_DRAW_SHARDS)->node, &creation, &outcome) != 0)
        cake__violation(trial, "placement", "the scratch keyspace was not created: %.200s", outcome.message);
}

static void on_outcome(int err, const cake_cluster_outcome_t *outcome, void *node)
{
    cake__note_of(node, CAKE__MARK_EVENT, "a change of a keyspace has ended with %s: %.200s", cake_err_name(err),
                  outcome->message);
}

/* A keyspace keeps at least two replicas, because the checkers expect that it survives the loss of a disk. */
static void start_change(void *arg)
{
    cake__trial_node_t *node = arg;
    cake__trial_t *trial = node->trial;
    node->is_changing_keyspace = false;
    const cake__observed_space_t *space = &trial->shards->spaces[below(trial, trial->shards->space_count)];
    const bool deletes = below(trial, 3) == 0;
    if (!trial->is_chaotic || node->state != CAKE__IS_UP || (!deletes && space->replicas < 2))
        return;
    cake_data_center_replicas_t quotas[CAKE__SHARDED_CENTERS_MAX];
    cake_cluster_operation_t operation = {.size = sizeof operation,
                                          .action =
                                              deletes ? CAKE_CLUSTER_DELETE_KEYSPACE : CAKE_CLUSTER_ALTER_KEYSPACE,
                                          .keyspace = deletes ? SCRATCH_NAME : space->name,
                                          .count = 2 + below(trial, REPLICAS_MAX - 1),
                                          .confirm = true,
                                          .timeout_ms = TIMEOUT_MS};
    if (!deletes)
        cake__draw_quotas(trial, 2, &operation, quotas);
    (void)cake_cluster_operate_async(node->node, &operation, on_outcome, node);
}

/* Posts the command to the node's event loop. A direct call would block the simulation while the node is paused. */
static void on_change(void *arg)
{
    cake__trial_t *trial = arg;
    cake__trial_node_t *node = cake__next_client(trial, CAKE__TRIAL_DRAW_SHARDS, CHANGE_MS, on_change);
    if (node == NULL || node->is_changing_keyspace)
        return;
    node->is_changing_keyspace = true;
    node->keyspace_post = (cake_post_t){.fn = start_change, .arg = node};
    cake_env_t *env = cake__host_env(node->host);
    env->ops->post(env, &node->keyspace_post);
}

void cake__keyspace_changes_start(cake__trial_t *trial)
{
    if (trial->shards->has_changes)
        cake__world_at(trial->world, cake__world_now_ns(trial->world), on_change, trial);
}
