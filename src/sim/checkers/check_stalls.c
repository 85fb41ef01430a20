/* check_stalls.c charges virtual time for the work of the consistent databases, and implements the checker "stalls".
 *
 * Work on an event loop keeps its host busy, so a long step delays heartbeats as on a real machine. A full budget
 * always takes the same time. When a run lowers the runner's budget, each operation is thus slower, and a hash of a
 * thousand fields stands for one of millions. Work on a worker thread is free.
 *
 * The leader's work is the runner's own count of operations, and a follower's work is the size of the effects. The
 * checker cannot see work that neither number includes; bench/scripts/bench-growth measures real stalls. */
#include "sim/workloads/sharded.h"

#include "resp/modes/consistent/leader/runner.h"

#include <inttypes.h>

#define BUDGET_NS    (10 * CAKE_NS_PER_MS)
#define BUDGET_BYTES (1u << 20) /* A follower applies this many bytes in one step (group/apply.c). */

/* A step can run one request of each node. A request may start its last command just below the budget, and evicts keys
 * before and after that command. */
#define STEP_BUDGETS 20u

cake__execution_outcome_t cake__execute_charged(cake__executor_t *executor, const cake__execution_t *execution)
{
    const cake__consistent_t *consistent = cake__shard_of(executor)->consistent;
    const cake__runner_t *runner = cake__shard_of(executor)->runner;
    const size_t earlier_work = execution->is_first ? 0 : runner->work;
    const cake__execution_outcome_t outcome = cake__consistent_execute(executor, execution);
    cake__env_charge(consistent->store->env, (runner->work - earlier_work) * BUDGET_NS / runner->loop_budget);
    cake__trace_envelope(cake__shard_of(executor), execution, outcome);
    return outcome;
}

/* The dataset has the allocator of its environment (groups.c), whose context is the host. */
int cake__apply_charged(void *state, const cake_entry_t *entry, cake_output_t *result)
{
    const cake__dataset_t *dataset = state;
    cake__env_charge(cake__host_env(dataset->alloc->ctx), entry->command.len * BUDGET_NS / BUDGET_BYTES);
    return cake_redis_machine()->apply(state, entry, result);
}

void cake__check_stalls(cake__consistent_run_t *run)
{
    for (uint32_t i = 0; i < run->trial->node_count; i++) {
        const cake__trial_node_t *node = run->trial->nodes[i];
        const uint64_t longest_ns = cake__host_longest_step_ns(node->host);
        if (longest_ns > STEP_BUDGETS * BUDGET_NS)
            cake__violation(run->trial, "stalls",
                            "one step of the event loop of node %u has taken %" PRIu64 " ms, which is %" PRIu64
                            " times the budget",
                            node->id, longest_ns / CAKE_NS_PER_MS, longest_ns / BUDGET_NS);
    }
}
