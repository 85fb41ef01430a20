/* service_operator.c is the operator of the workload in services.h. The checker "availability" requires that no call
 * fails while shards move, and while nodes restart and drain as their signals allow. */
#include "sim/workloads/groups.h"
#include "sim/workloads/services.h"

#define STEP_NS     (120 * CAKE__SECOND_NS)
#define RESTARTS    3u
#define CALM_ONE_IN 2u

static bool operate(cake__trial_node_t *node, cake_cluster_operation_t operation)
{
    cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
    operation.size = sizeof operation;
    operation.timeout_ms = STEP_NS / CAKE_NS_PER_MS;
    if (!cake__has_failed(node->trial) && cake_cluster_operate(node->node, &operation, &outcome) != 0)
        cake__violation(node->trial, "availability", "an operation on node %u has failed: %.300s", node->id,
                        outcome.message);
    return !cake__has_failed(node->trial);
}

static void stop(cake__trial_node_t *node)
{
    cake__trial_t *trial = node->trial;
    if (cake__services_below(trial, 2) == 0)
        cake__node_crash(node, CAKE__CRASH_RESET);
    else
        cake__node_leave(node);
    for (unsigned i = 0; node->state != CAKE__IS_DOWN && i < STEP_NS / CAKE__SECOND_NS; i++)
        cake__world_run_for(trial->world, CAKE__SECOND_NS);
    if (node->state != CAKE__IS_DOWN)
        cake__violation(trial, "availability", "node %u does not stop", node->id);
}

/* The operator trusts only the signal "safe to stop", so each node but the first stops while another one rebuilds. */
static void change_version(cake__trial_t *trial)
{
    trial->services->version++;
    for (uint32_t i = 0; i < cake__min_u64(RESTARTS, trial->node_count); i++) {
        cake__trial_node_t *node = trial->nodes[i];
        if (!operate(node, (cake_cluster_operation_t){.action = CAKE_CLUSTER_WAIT, .signal = CAKE_SIGNAL_SAFE_TO_STOP}))
            return;
        trial->calm_since_ns = cake__world_now_ns(trial->world);
        stop(node);
        if (!cake__has_failed(trial))
            cake__node_up(node, true);
    }
}

static bool has_spare_node(const cake__trial_t *trial)
{
    bool has_quotas = false;
    for (uint32_t i = 0; i < trial->shards->space_count; i++)
        has_quotas |= cake__has_quotas(&trial->shards->spaces[i]);
    return !has_quotas && trial->node_count > cake__max_u64(cake__most_shard_replicas(trial), 3);
}

void cake__check_service_availability(cake__trial_t *trial)
{
    if (cake__has_failed(trial) || cake__services_below(trial, CALM_ONE_IN) != 0)
        return;
    cake__note(trial, "the operator moves shards and restarts nodes, while clients call the service");
    cake__use_connections(trial);
    trial->is_last_round = false;
    trial->services->is_calm = true;
    cake__service_clients_start(trial);
    for (uint32_t i = 0; i < 2; i++) {
        cake__resize_node(cake__draw_member(trial, CAKE__TRIAL_DRAW_WORKLOAD));
        cake__world_run_for(trial->world, 2 * CAKE__SECOND_NS);
    }
    if (cake__fewest_shard_replicas(trial) >= 3 && !trial->shards->has_changes) /* The scratch keyspace has two. */
        change_version(trial);
    cake__trial_node_t *last = trial->nodes[trial->node_count - 1];
    if (has_spare_node(trial)) {
        last->is_drained = true;
        if (operate(trial->nodes[0],
                    (cake_cluster_operation_t){
                        .action = CAKE_CLUSTER_FORGET, .node_id = last->id, .drain = true, .confirm = true})) {
            last->is_out_of_service = true;
            trial->calm_since_ns = cake__world_now_ns(trial->world);
            stop(last);
        }
    }
    cake__world_run_for(trial->world, CAKE__SECOND_NS);
    trial->services->is_calm = false;
    (void)cake__await(trial, "states", cake__are_states_equal, STEP_NS);
}
