/* consistent_clocks.c compares the expiry of keys with the true time, and stages an incident with one wrong clock.
 *
 * The random faults can make most clocks wrong, so they excuse an early expiry. One wrong clock among three or more
 * voters of the home group excuses nothing, even if the cluster restarts and another node returns late. */
#include "group/placement/cluster_time.h"
#include "group/replica.h"
#include "sim/waivers.h"
#include "sim/workloads/consistent.h"

#include <stdlib.h>

#define KEYS        6u
#define TTL_MS      1500u
#define ABSENCE_MS  5000u
#define RECORD_MS   1500u /* A voter stores a lagging time every second, and that write takes some time too. */
#define POLL_MS     200u
#define ROUNDING_MS 10u
#define VOTERS_MIN  3

/* The times of two nodes can differ by about a round trip. */
static uint64_t find_slack_ns(const cake__trial_t *trial)
{
    return 2 * trial->plan.latency_max_ns + ROUNDING_MS * CAKE_NS_PER_MS;
}

static uint64_t now_ns(const cake__consistent_run_t *run)
{
    return cake__world_now_ns(run->trial->world);
}

static bool may_vanish_early(const cake__consistent_run_t *run, const cake__demand_t *write)
{
    const cake__trial_t *trial = run->trial;
    if (run->has_one_wrong_clock)
        return false;
    return run->policy != NULL || (trial->plan.kinds & CAKE_SIM_CLOCK) != 0 || cake__has_operator_workload(trial) ||
           trial->result->rescues > 0 || write->outcome != CAKE__DEMAND_SUCCEEDED;
}

void cake__check_expiry(cake__consistent_run_t *run, const cake__demand_t *read)
{
    const cake__demand_t *write = run->demands[read->target];
    const uint64_t ttl_ns = write->duration_ms * CAKE_NS_PER_MS;
    const uint64_t slew_ns = run->has_one_wrong_clock ? ttl_ns / 100 : 0; /* A time that lags runs slightly faster. */
    const bool is_early = now_ns(run) + find_slack_ns(run->trial) + slew_ns < write->sent_ns + ttl_ns;
    if (is_early && !cake__waive(run->trial, "unchecked-expiry", may_vanish_early(run, write)))
        (void)cake__demand_require(run, read->number, false, "has missed a key whose TTL has not passed");
}

/* ---- The incident ------------------------------------------------------------------------------------------------ */

static cake__trial_node_t *draw_node(const cake__consistent_run_t *run)
{
    return cake__draw_member(run->trial, CAKE__TRIAL_DRAW_WORKLOAD);
}

static bool has_enough_voters(const cake__consistent_run_t *run)
{
    CAKE__MEMBERS_FOR_EACH(node, run->trial)
    {
        const cake__resp_server_t *port = run->ports[node->id - 1];
        const cake__group_replica_t *replica =
            port == NULL ? NULL : cake__group_active(port->consistent.home.executor.group);
        if (replica != NULL)
            return __builtin_popcountll(cake__raft_config_voters(&replica->raft.config)) >= VOTERS_MIN;
    }
    return false;
}

static const cake__demand_t *ask(cake__consistent_run_t *run, cake__demand_t demand)
{
    cake__pipeline_t *pipeline = cake__send_alone(run, draw_node(run), demand, CAKE__PATIENCE_MS);
    cake__pipeline_await(pipeline);
    return run->demands[pipeline->first];
}

/* Polls the key through random nodes, and requires that it expires at most delay_ms after the end of its TTL. */
static void follow_key(cake__consistent_run_t *run, const cake__demand_t *write, uint64_t delay_ms)
{
    const uint64_t expired_ns =
        now_ns(run) + (write->duration_ms + delay_ms) * CAKE_NS_PER_MS + find_slack_ns(run->trial);
    const cake__demand_t *read;
    do {
        cake__world_run_for(run->trial->world, cake__consistent_below(run, 2 * POLL_MS) * CAKE_NS_PER_MS);
        read = ask(run, (cake__demand_t){.kind = CAKE__DEMAND_GET_TTL, .target = write->number});
    } while (read->sent_ns < expired_ns && !cake__has_failed(run->trial));
    if (read->outcome == CAKE__DEMAND_SUCCEEDED)
        (void)cake__demand_require(run, read->number, write->expired_tick != 0, "has found a key after its TTL");
}

static void restart_all_but(cake__trial_t *trial, const cake__trial_node_t *late)
{
    cake__note(trial, "all nodes restart, and node %u returns late", late->id);
    CAKE__MEMBERS_FOR_EACH(node, trial)
    {
        if (node->state == CAKE__IS_UP || node->state == CAKE__IS_LEAVING)
            cake__node_crash(node, CAKE__CRASH_RESET);
    }
    CAKE__MEMBERS_FOR_EACH(node, trial)
    {
        if (node != late)
            cake__node_up(node, true);
    }
}

/* The nodes that return first may be unable to tell which of their clocks is wrong. After a second restart, the
 * cluster time resumes at its last record, so the outage and the age of that record prolong the TTL. */
static void restart_without_one_node(cake__consistent_run_t *run, const cake__trial_node_t *wrong)
{
    cake__trial_t *trial = run->trial;
    cake__trial_node_t *late = draw_node(run);
    if (late == wrong || !cake__may_requests_fail(run) || (trial->options.faults & CAKE_SIM_CRASH) == 0)
        return;
    const bool restarts_twice = cake__consistent_below(run, 2) == 0;
    restart_all_but(trial, late);
    cake__world_run_for(trial->world, ABSENCE_MS * CAKE_NS_PER_MS);
    const cake__demand_t *write =
        ask(run, (cake__demand_t){.kind = CAKE__DEMAND_SET_TTL, .duration_ms = restarts_twice ? ABSENCE_MS : TTL_MS});
    const uint64_t crashed_ns = now_ns(run);
    if (restarts_twice)
        restart_all_but(trial, late);
    cake__node_up(late, true);
    trial->calm_since_ns = now_ns(run);
    if (write->outcome != CAKE__DEMAND_SUCCEEDED)
        return;
    /* This read waits until the cluster serves requests again, so that the permitted delay includes the outage. */
    if (restarts_twice)
        (void)ask(run, (cake__demand_t){.kind = CAKE__DEMAND_GET_TTL, .target = write->number});
    follow_key(run, write, restarts_twice ? (now_ns(run) - crashed_ns) / CAKE_NS_PER_MS + RECORD_MS : 0);
}

/* The clock jumps while a key exists. Finally, the true time catches up with a clock that is ahead, because nodes
 * reject timestamps from the future. */
void cake__falsify_one_clock(cake__consistent_run_t *run)
{
    static const int64_t errors_ms[] = {900, -900, 4000, -4000, 3600000, -3600000};
    cake__trial_t *trial = run->trial;
    if (cake__has_failed(trial) || cake__has_mixed_versions(trial) || !has_enough_voters(run))
        return;
    cake__trial_node_t *node = draw_node(run);
    const int64_t error_ms = errors_ms[cake__consistent_below(run, CAKE_COUNT_OF(errors_ms))];
    run->has_one_wrong_clock = true;
    for (unsigned i = 0; i < KEYS && !cake__has_failed(trial); i++) {
        const cake__demand_t *write = ask(run, (cake__demand_t){.kind = CAKE__DEMAND_SET_TTL, .duration_ms = TTL_MS});
        if (i == 0) {
            cake__note_of(node, CAKE__MARK_EVENT, "its clock jumps by %lld ms", (long long)error_ms);
            trial->result->jumps++;
            cake__host_jump_clock(node->host, error_ms);
        }
        if (write->outcome == CAKE__DEMAND_SUCCEEDED)
            follow_key(run, write, 0);
    }
    if (llabs(error_ms) < (int64_t)CAKE__TIME_STEP_MS && !cake__has_failed(trial))
        restart_without_one_node(run, node);
    run->has_one_wrong_clock = false;
    cake__world_jump_clock(trial->world, error_ms > 0 ? (uint64_t)error_ms : 0);
    cake__host_mend_clock(node->host);
    trial->calm_since_ns = now_ns(run);
    (void)cake__await_recovery(trial);
}
