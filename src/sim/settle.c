/* After the chaos everything is mended. Then, each within a bound of virtual time, the replicas must become equal,
 * tombstones must go, and the nodes must stop and leave nothing. */
#include "register/shard_planner.h"
#include "sim/workloads/groups.h"
#include "sim/workloads/kinds.h"
#include "sim/workloads/services.h"
#include "sim/signals.h"
#include "sim/workloads/store_losses.h"
#include "sim/workloads/store_shards.h"
#include "store/documents/agent.h"
#include "store/documents/lease.h"

#include <stdio.h>

#define POLL_NS        (100 * CAKE_NS_PER_MS)
#define CHECK_NS       (20 * CAKE_NS_PER_MS)  /* The final checks take less virtual time than this. */
#define PURGE_GRACE_NS (45 * CAKE__SECOND_NS) /* a receiver that is gone delays purges by 30 s and more */
#define CONVERGENCE_NS (60 * CAKE__SECOND_NS)
#define DEADLINES_NS   (100 * CAKE__SECOND_NS) /* a clock that was ahead has given stamps */
#define RECLAIM_NS     (60 * CAKE__SECOND_NS)
#define QUEUE_NS       (15 * CAKE__SECOND_NS)
#define CALL_NS        (10 * CAKE__SECOND_NS)
#define STOP_NS        (30 * CAKE__SECOND_NS)
#define RESTART_ONE_IN 8
#define COLLECT_ONE_IN 4
#define CALM_NS        (15 * CAKE__SECOND_NS)  /* by then all calls have ended or timed out */
#define STATES_NS      (120 * CAKE__SECOND_NS) /* A retry waits up to 30 s, and a position that is ahead 60 s. */
#define FOLLOWER_NS    (60 * CAKE__SECOND_NS)  /* followers grant at least one change a second */

/* Starts nodes that are down: those that were stopping as the chaos ended, and those that were refused. */
void cake__keep_up(cake__trial_t *trial)
{
    CAKE__MEMBERS_FOR_EACH(node, trial)
    {
        cake__node_unrefuse(node);
        if (node->state == CAKE__IS_DOWN)
            cake__node_up(node, true);
        cake__services_heal(node);
    }
}

/* Polls until `holds` is true. If that takes too long, the checker of that name objects. */
static bool await(cake__trial_t *trial, const char *checker,
                  bool (*holds)(cake__trial_t *trial, char *why, size_t size), uint64_t within_ns)
{
    char why[160] = "";
    uint64_t until_ns = cake__world_now_ns(trial->world) + within_ns;
    while (!cake__has_failed(trial)) {
        if (holds(trial, why, sizeof why))
            return true;
        if (cake__world_now_ns(trial->world) >= until_ns) {
            cake__violation(
                trial, checker, "%s, %llu s after all faults were healed", why,
                (unsigned long long)((cake__world_now_ns(trial->world) - trial->calm_since_ns) / CAKE__SECOND_NS));
            return false;
        }
        cake__world_run_for(trial->world, POLL_NS);
        cake__keep_up(trial);
        cake__store_losses_resolve(trial);
    }
    return false;
}

/* The worst case is a replica that gets all documents with few of them in a message, or that fetches the large ones one
 * after the other, and that twice: while it joins, and afterwards. */
static uint64_t convergence_ns(const cake__trial_t *trial)
{
    uint64_t documents = (uint64_t)trial->plan.keys * trial->plan.keyspaces;
    uint64_t ways = trial->plan.has_fetches ? 2 * documents / 4 : 0;
    if (trial->plan.chunk_records > 0)
        ways += documents / trial->plan.chunk_records;
    return CONVERGENCE_NS + ways * 2 * trial->plan.latency_max_ns;
}

static bool is_whole(cake__trial_t *trial, char *why, size_t size)
{
    return cake__is_converged(trial, why, size) && cake__is_membership_exact(trial, why, size) &&
           cake__has_given_way(trial, why, size);
}

static bool are_shards_placed(cake__trial_t *trial, char *why, size_t size)
{
    CAKE__MEMBERS_FOR_EACH(node, trial)
    {
        snprintf(why, size, "node %u is not up", (unsigned)node->id);
        if (node->state != CAKE__IS_UP)
            return false;
    }
    return cake__are_shards_placed(trial, why, size);
}

/* The end of a collection is a write that no client asks for, and checks take some milliseconds. */
static bool is_no_end_due(cake__trial_t *trial, char *why, size_t size)
{
    CAKE__MEMBERS_FOR_EACH(node, trial)
    {
        const cake_store_t *store = node->store;
        const cake_timer_t *timer = &store->leases->timer;
        bool is_soon = timer->is_armed && timer->deadline_ns < cake__now_ns(store->env) + POLL_NS;
        if (store->leases->running == 0 && !is_soon)
            continue;
        snprintf(why, size, "node %u is making no progress expiring collections", (unsigned)node->id);
        return false;
    }
    return true;
}

/* The reclaimers of counters also write without a client. */
static bool is_no_agent_due(cake__trial_t *trial, char *why, size_t size)
{
    CAKE__MEMBERS_FOR_EACH(node, trial)
    {
        const cake_store_t *store = node->store;
        const cake__agent_t *agent;
        for (size_t cursor = 0; (agent = cake__map_next(&store->agents, &cursor)) != NULL;) {
            if (!agent->is_due(agent, cake__now_ns(store->env) + CHECK_NS))
                continue;
            snprintf(why, size, "node %u does not finish reclaiming counters", (unsigned)node->id);
            return false;
        }
    }
    return true;
}

/* All replicas are equal, and nothing is on its way to a disk, so that they can be checked at this instant. */
static bool is_still(cake__trial_t *trial, char *why, size_t size)
{
    return is_whole(trial, why, size) && cake__are_queues_empty(trial, why, size) && is_no_end_due(trial, why, size) &&
           is_no_agent_due(trial, why, size);
}

/* All of these hold at the same time. One after the other is not enough: a delete that a disk refused at the end may
 * turn up elsewhere, late, and bring a tombstone. */
static bool is_all_over(cake__trial_t *trial, char *why, size_t size)
{
    return cake__are_tombstones_gone(trial, why, size) && cake__are_followers_told(trial, why, size) &&
           cake__are_calls_over(trial, why, size) && is_still(trial, why, size);
}

static bool has_stopped(cake__trial_t *trial, char *why, size_t size)
{
    for (uint32_t i = 0; i < trial->node_count; i++) {
        if (trial->nodes[i]->state == CAKE__IS_DOWN)
            continue;
        snprintf(why, size, "node %u does not stop", (unsigned)trial->nodes[i]->id);
        return false;
    }
    return true;
}

static void sum_up(cake__trial_t *trial)
{
    for (uint32_t i = 0; i < trial->node_count; i++) {
        const cake_store_stats_t *stats = &trial->nodes[i]->store->stats;
        trial->result->sessions += stats->sessions_finished;
        trial->result->repairs += stats->repairs_finished;
        trial->result->tombstones_purged += stats->tombstones_purged;
    }
}

/* A lost acceptor is replaced only after its time, which in scenes is long. */
static bool have_registers_last_round(cake__trial_t *trial)
{
    if (trial->registers == NULL || trial->groups != NULL)
        return true;
    if (!await(trial, "acceptors", cake__are_acceptors_whole, 2 * CONVERGENCE_NS))
        return false;
    cake__registers_last_round(trial);
    if (!await(trial, "registers", cake__have_registers_answered, CALM_NS))
        return false;
    cake__check_registers(trial);
    return !cake__has_failed(trial);
}

/* Deleted registers take half a minute to go: so not every run waits for that. */
static bool have_registers_gone(cake__trial_t *trial)
{
    return trial->registers == NULL || trial->groups != NULL ||
           cake__below(trial, CAKE__TRIAL_DRAW_REGISTERS, COLLECT_ONE_IN) != 0 ||
           await(trial, "acceptors", cake__are_registers_gone, 2 * CONVERGENCE_NS);
}

/* After the last round all replicas are equal again. */
static bool has_last_round(cake__trial_t *trial)
{
    if (trial->options.writes == 0)
        return true;
    cake__note(trial, "the last round");
    if (!have_registers_last_round(trial))
        return false;
    cake__last_begin(trial);
    for (int step = 0; step < CAKE__LAST_STEPS; step++) {
        cake__last_step(trial, step);
        if (!await(trial, "levels", cake__is_step_over, CALL_NS))
            return false;
        step -= trial->is_step_late; /* repeats the step */
    }
    return await(trial, "convergence", is_still, convergence_ns(trial));
}

/* Stops all nodes at once, so that none is left to take anything over. */
bool cake__stop_all(cake__trial_t *trial)
{
    char why[160] = "";
    uint64_t until_ns = cake__world_now_ns(trial->world) + STOP_NS;
    trial->is_over = true;
    for (uint32_t i = 0; i < trial->node_count; i++) {
        if (trial->nodes[i]->state == CAKE__IS_UP)
            cake__node_leave(trial->nodes[i]);
    }
    while (!cake__has_failed(trial) && !has_stopped(trial, why, sizeof why)) {
        if (cake__world_now_ns(trial->world) >= until_ns)
            cake__violation(trial, "resources", "%s", why);
        cake__world_run_for(trial->world, POLL_NS);
    }
    return !cake__has_failed(trial);
}

void cake__use_connections(cake__trial_t *trial)
{
    for (uint32_t i = 0; i < trial->node_count; i++)
        (void)cake_store_sync(trial->nodes[i]->store);
    cake__world_run_for(trial->world, CALM_NS);
}

static bool have_groups_recovered(cake__trial_t *trial)
{
    return trial->groups == NULL || await(trial, "groups", cake__are_groups_recovered, CONVERGENCE_NS);
}

bool cake__await(cake__trial_t *trial, const char *checker, bool (*holds)(cake__trial_t *trial, char *why, size_t size),
                 uint64_t within_ns)
{
    return await(trial, checker, holds, within_ns);
}

/* A round of the planner that began during the faults may still move shards, by the capacities of that time. */
static bool is_no_move_due(cake__trial_t *trial, char *why, size_t size)
{
    CAKE__MEMBERS_FOR_EACH(node, trial)
    {
        snprintf(why, size, "node %u does not finish planning the shards", (unsigned)node->id);
        if (trial->shards != NULL && node->registers != NULL && node->registers->shard_planner->is_running)
            return false;
    }
    return true;
}

static bool has_recovered(cake__trial_t *trial, char *why, size_t size)
{
    return is_still(trial, why, size) && is_no_move_due(trial, why, size) &&
           (trial->groups == NULL || cake__are_groups_recovered(trial, why, size));
}

/* The store can become busy again while the groups recover, so the last wait requires both conditions together. */
bool cake__await_recovery(cake__trial_t *trial)
{
    return await(trial, "convergence", is_still, convergence_ns(trial)) && have_groups_recovered(trial) &&
           await(trial, "convergence", has_recovered, CONVERGENCE_NS);
}

/* Only the built-in workloads can handle a lost group. The group workload is known to send no further requests. */
static bool have_checked_groups(cake__trial_t *trial)
{
    const bool is_built_in = cake__has_group_workload(trial);
    if (!have_groups_recovered(trial))
        return false;
    if (trial->workload.check != NULL &&
        (is_built_in || cake__has_consistent_workload(trial) || !cake__is_any_group_lost(trial)))
        trial->workload.check(trial->run, trial);
    return have_groups_recovered(trial) &&
           (!is_built_in || await(trial, "idle", cake__are_groups_idle, CONVERGENCE_NS));
}

/* Runs a user's rule. It may make calls, and none of them may fail. */
static bool has_checked_workload(cake__trial_t *trial)
{
    const cake_sim_workload_t *workload = trial->options.workload;
    if (workload == NULL || (workload->check == NULL && trial->groups == NULL))
        return true;
    /* The built-in workload repeats its final round instead. It waits only to see whether a group is lost. */
    if (!cake__has_group_workload(trial) || trial->result->disk_losses > 0)
        cake__use_connections(trial);
    if (!await(trial, "convergence", is_still, convergence_ns(trial)))
        return false;
    if (trial->groups != NULL)
        return have_checked_groups(trial);
    workload->check(trial->run, trial);
    return true;
}

/* The planner needs the registers, which may need a rescue first. */
static bool have_shards_moved(cake__trial_t *trial)
{
    return trial->shards == NULL || (await(trial, "acceptors", cake__are_acceptors_whole, 2 * CONVERGENCE_NS) &&
                                     await(trial, "placement", are_shards_placed, 2 * CONVERGENCE_NS));
}

static uint64_t purge_ns(const cake__trial_t *trial)
{
    uint64_t age_ms = trial->plan.tombstone_min_age_ms + trial->plan.clock_offset_ms * 2;
    if (trial->plan.hole_age_ms < 60000)
        age_ms += trial->plan.hole_age_ms;
    return age_ms * CAKE_NS_PER_MS + PURGE_GRACE_NS;
}

static void restart_all(cake__trial_t *trial)
{
    cake__note(trial, "all nodes restart");
    trial->is_over = false;
    cake__keep_up(trial);
    if (!have_groups_recovered(trial) || !await(trial, "restart", is_still, CONVERGENCE_NS))
        return;
    cake__check_final(trial);
    if (has_last_round(trial)) {
        cake__check_final(trial);
        cake__check_kinds(trial);
        cake__check_redis(trial);
    }
}

void cake__settle(cake__trial_t *trial)
{
    uint64_t began_ns = cake__world_now_ns(trial->world);
    cake__verify_some(trial);
    if (!have_shards_moved(trial) || !await(trial, "redis", cake__are_talks_over, CONVERGENCE_NS) ||
        !await(trial, "convergence", is_whole, convergence_ns(trial)) ||
        !await(trial, "kinds", cake__are_kinds_over, DEADLINES_NS))
        return;
    trial->result->converged_ms = (cake__world_now_ns(trial->world) - began_ns) / CAKE_NS_PER_MS;
    cake__replaced_end(trial);
    cake__note(trial, "the replicas have converged");
    bool has_lost = cake__has_lost_disks(trial); /* then positions may be ahead for good, which takes a minute */
    if (!await(trial, "watch", cake__are_followers_told, has_lost ? 90 * CAKE__SECOND_NS : FOLLOWER_NS) ||
        !await(trial, "states", cake__are_states_equal, STATES_NS) ||
        !await(trial, "convergence", is_still, convergence_ns(trial)))
        return;
    cake__check_final(trial);
    cake__check_kept(trial);
    cake__check_kinds(trial);
    cake__check_told(trial);
    cake__check_redis(trial);
    cake__keyspace_copy_check(trial);
    cake__run_fold_incident(trial);
    if (!has_checked_workload(trial))
        return;
    if (!await(trial, "tombstones", cake__are_tombstones_gone, purge_ns(trial)) ||
        !await(trial, "watch", cake__are_followers_told, FOLLOWER_NS) ||
        !await(trial, "resources", cake__are_queues_empty, QUEUE_NS) ||
        !await(trial, "calls", cake__are_calls_over, QUEUE_NS) ||
        !await(trial, "published", cake__are_names_known, QUEUE_NS) ||
        !await(trial, "convergence", is_all_over, convergence_ns(trial)))
        return;
    cake__note(trial, "the tombstones are purged");
    cake__check_final(trial);
    cake__check_purged(trial);
    cake__check_redis(trial);
    if (!has_last_round(trial) || !have_registers_gone(trial))
        return;
    cake__check_told(trial);
    cake__check_strict(trial);
    cake__verify_damaged(trial);
    if (!await(trial, "convergence", is_still, convergence_ns(trial)))
        return;
    cake__check_final(trial);
    sum_up(trial);
    if (cake__fail_once(trial)) {
        if (!await(trial, "convergence", is_still, convergence_ns(trial)) || !has_last_round(trial))
            return;
        cake__check_final(trial);
    }
    if (!cake__has_failed(trial) && cake__sustain_load(trial) &&
        !(await(trial, "memory", cake__is_load_reclaimed, RECLAIM_NS) &&
          await(trial, "convergence", is_still, convergence_ns(trial))))
        return;
    if (trial->services != NULL)
        cake__check_service_availability(trial);
    else
        cake__check_signals(trial);
    if (cake__has_failed(trial) || trial->options.no_shutdown_check || !cake__stop_all(trial) ||
        trial->services != NULL)
        return;
    if (cake__below(trial, CAKE__TRIAL_DRAW_PLAN, RESTART_ONE_IN) == 0)
        restart_all(trial);
}
