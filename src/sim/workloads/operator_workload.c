/* operator_workload.c runs the phases of the operator's workload. See operator.h. */
#include "sim/workloads/operator.h"
#include "sim/signals.h"
#include "sim/workloads/store_shards.h"

#include <stdio.h>

#define PATIENCE_MS    3000u
#define STEPS_MAX      600u /* The clients of a run that hangs stop here, which keeps the histories short. */
#define PROBE_MS       2000u
#define SKEW_MAX_MS    100u
#define LATENCY_MAX_NS (40 * CAKE_NS_PER_MS)

/* ---- The plan ---------------------------------------------------------------------------------------------------- */

static uint32_t shorten(uint32_t duration_ms, uint32_t divisor)
{
    return duration_ms == 0 ? 0 : 1 + duration_ms / divisor;
}

/* The procedures add and remove the nodes, and destroy the disks. The faults of a storm end by themselves. */
void cake__operator_plan(cake__trial_t *trial)
{
    cake__plan_t *plan = &trial->plan;
    const uint32_t divisor = 2u << cake__below(trial, CAKE__TRIAL_DRAW_WORKLOAD, 3);
    uint32_t *const durations[] = {&plan->partition_ms, &plan->partition_len_ms, &plan->pause_ms, &plan->pause_len_ms,
                                   &plan->slow_ms,      &plan->crash_ms,         &plan->stop_ms,  &plan->down_len_ms,
                                   &plan->full_ms,      &plan->full_len_ms,      &plan->hang_ms,  &plan->gray_len_ms};
    for (size_t i = 0; i < CAKE_COUNT_OF(durations); i++)
        *durations[i] = shorten(*durations[i], divisor);
    plan->kinds &= ~(uint32_t)(CAKE_SIM_DUPLICATE_ID | CAKE_SIM_DUPLICATE_STORE);
    plan->kinds |= CAKE_SIM_STOP | CAKE_SIM_JOIN | CAKE_SIM_FORGET | CAKE_SIM_DISK_LOSS;
    plan->disk_loss_ms = plan->backup_ms = plan->join_ms = plan->absence_ms = plan->double_ms = plan->jump_ms = 0;
    plan->forget_after_ms = plan->max_tombstones = plan->clock_drift_ppm = 0;
    plan->clock_offset_ms = cake__min_u64(plan->clock_offset_ms, SKEW_MAX_MS);
    plan->latency_max_ns = cake__min_u64(plan->latency_max_ns, LATENCY_MAX_NS);
    plan->hole_age_ms = cake__plan_hole_age_ms(plan->kinds);
    plan->has_kinds = plan->has_names = plan->has_versions = false;
    plan->levels = 1u << CAKE_NONE | 1u << CAKE_QUORUM;
    plan->scan_share = plan->wait_share = 0;
    plan->keyspaces = plan->data_centers = 1;
    plan->has_reserve = cake__below(trial, CAKE__TRIAL_DRAW_WORKLOAD, 2) == 0;
    plan->max_value_bytes = 100;
    if (cake__has_catastrophe(trial)) { /* The requests of a probe arrive together, and must all succeed. */
        plan->pending_bytes = plan->queue_bytes = plan->batch_bytes = 0;
        plan->timeout_ms = cake__max_u64(plan->timeout_ms, PROBE_MS);
    }
    trial->options.storage = CAKE_SIM_STORAGE_MEMORY;
    trial->groups->drain_ms = 0;
    if (cake__below(trial, CAKE__TRIAL_DRAW_WORKLOAD, 2) == 0)
        trial->groups->options.replace_after_ms = 0;
}

/* ---- Storms ------------------------------------------------------------------------------------------------------ */

static void falsify_clock(cake__operator_run_t *run)
{
    cake__trial_t *trial = run->trial;
    cake__trial_node_t *node = cake__draw_member(trial, CAKE__TRIAL_DRAW_WORKLOAD);
    const int64_t error_ms = INT64_C(125) << cake__operator_below(run, 16);
    const bool is_ahead = cake__operator_below(run, 2) == 0;
    if ((trial->plan.kinds & CAKE_SIM_CLOCK) == 0 || cake__member_count(trial) < 3 || node->state != CAKE__IS_UP)
        return;
    cake__note_of(node, CAKE__MARK_EVENT, "its clock jumps by %lld ms", (long long)(is_ahead ? error_ms : -error_ms));
    trial->result->jumps++;
    run->clock_ahead_ms = is_ahead ? (uint64_t)error_ms : 0;
    cake__host_jump_clock(node->host, is_ahead ? error_ms : -error_ms);
}

void cake__storm_begin(cake__operator_run_t *run)
{
    cake__trial_t *trial = run->trial;
    if (trial->is_chaotic || trial->options.faults == 0 || cake__operator_below(run, 4) == 0)
        return;
    cake__note(trial, "a storm begins");
    run->storm_ends_ns = cake__world_now_ns(trial->world) + (500 + cake__operator_below(run, 6000)) * CAKE_NS_PER_MS;
    trial->disks_hold = false;
    cake__chaos_start(trial);
    falsify_clock(run);
}

/* Nodes reject timestamps from the future, so the true time catches up with a clock that was ahead. */
void cake__storm_end(cake__operator_run_t *run)
{
    cake__trial_t *trial = run->trial;
    if (!trial->is_chaotic)
        return;
    cake__world_jump_clock(trial->world, run->clock_ahead_ms);
    run->clock_ahead_ms = 0;
    trial->disks_hold = true;
    cake__chaos_end(trial);
}

void cake__operator_pass(cake__operator_run_t *run, uint64_t duration_ms)
{
    cake__trial_t *trial = run->trial;
    cake__world_run_for(trial->world, duration_ms * CAKE_NS_PER_MS);
    if (cake__world_now_ns(trial->world) >= run->storm_ends_ns)
        cake__storm_end(run);
    if (!trial->is_chaotic)
        cake__keep_up(trial);
}

/* ---- Clients ----------------------------------------------------------------------------------------------------- */

static void send_request(cake__operator_run_t *run)
{
    cake__trial_t *trial = run->trial;
    cake__trial_node_t *node = trial->nodes[cake__operator_below(run, trial->node_count)];
    if (run->are_clients_paused || node->is_out_of_service || node->state != CAKE__IS_UP)
        return;
    const uint32_t choice = cake__operator_below(run, 3);
    if (choice == 0 && (trial->shards == NULL || trial->shards->is_created))
        cake__ask_store(node);
    else if (choice == 1)
        cake__ask_registers(node);
    else
        cake__send_any(run->database, node, PATIENCE_MS);
}

static void on_client(void *arg)
{
    cake__operator_run_t *run = arg;
    cake__trial_t *trial = run->trial;
    if (cake__has_failed(trial) || trial->result->steps >= STEPS_MAX || !cake__may_send_more(run->database))
        return;
    const uint64_t delay_ms = 1 + cake__operator_below(run, 2 * run->client_ms);
    cake__world_at(trial->world, cake__world_now_ns(trial->world) + delay_ms * CAKE_NS_PER_MS, on_client, run);
    if (run->are_clients_paused || cake__member_count(trial) == 0)
        return;
    if (++trial->result->steps % 8 == 0)
        cake__check_datasets(run->database);
    if (run->database->sharded != NULL)
        cake__check_owners(run->database);
    for (uint32_t left = 1 + cake__operator_below(run, trial->plan.crowd); left > 0; left--)
        send_request(run);
    cake__send_crowd(run->database, PATIENCE_MS);
}

static bool have_requests_ended(cake__trial_t *trial, char *why, size_t size)
{
    cake__consistent_run_t *database = trial->run;
    bool have_ended = cake__have_changes_ended(trial);
    snprintf(why, size, "a request has not completed");
    CAKE__PIPELINES_FOR_EACH(pipeline, database)
    {
        have_ended &= pipeline->is_closed;
    }
    for (uint32_t i = 0; i < trial->op_count; i++)
        have_ended &= trial->ops[i]->state != CAKE__OP_PENDING;
    return have_ended && cake__have_registers_answered(trial, why, size);
}

void cake__operator_pause_clients(cake__operator_run_t *run)
{
    run->are_clients_paused = true;
    cake__storm_end(run);
    (void)cake__await(run->trial, "answers", have_requests_ended, CAKE__OPERATOR_NS);
}

/* ---- Phases ------------------------------------------------------------------------------------------------------ */

/* The requests are limited to transactions, whose outcomes remain checkable across a recovery. */
static void simplify_clients(cake__operator_run_t *run)
{
    cake__consistent_run_t *database = run->database;
    database->kinds &= 1u << CAKE__DEMAND_COMMAND | 1u << CAKE__DEMAND_MULTI | 1u << CAKE__DEMAND_WATCH;
    database->policy = NULL;
    database->has_small_entries = database->leaders_only_read = false;
    cake__expect_replicas(run, CAKE__DEFAULT_VOTERS);
    run->client_ms = 50u << cake__operator_below(run, 3);
}

static void check_final_state(cake__operator_run_t *run)
{
    cake__trial_t *trial = run->trial;
    cake__note(trial, "the last round");
    cake__operator_pause_clients(run);
    cake__check_settings(run);
    if (!cake__await_signal_of_all(run, CAKE_SIGNAL_READY))
        return;
    CAKE__MEMBERS_FOR_EACH(node, trial)
    {
        cake__check_available(run, node);
    }
    cake__registers_last_round(trial);
    if (!cake__await(trial, "registers", cake__have_registers_answered, CAKE__OPERATOR_NS) ||
        !cake__await_recovery(trial))
        return;
    cake__check_registers(trial);
    cake__check_final(trial);
    CAKE__MEMBERS_FOR_EACH(node, trial)
    {
        const cake__op_t *lost = cake__find_missing_write(node, CAKE_NONE, CAKE_NEVER);
        if (lost != NULL)
            cake__violation(trial, "acknowledged", "acknowledged operation %u at %s on node %u was lost", lost->number,
                            cake_consistency_name((cake_consistency_t)lost->level), lost->node_id);
    }
    if (run->database->sharded != NULL)
        cake__sharded_check(run->database);
    cake__check_database(run->database);
    cake__check_domains(trial);
}

void cake__operator_run(cake__trial_t *trial)
{
    cake__operator_run_t run = {.trial = trial, .database = trial->run};
    simplify_clients(&run);
    trial->first_count = 1; /* A node that fails during the first start need not count as a replica. */
    for (uint32_t i = 0; i < trial->options.nodes; i++)
        (void)cake__cluster_add(trial);
    on_client(&run);
    cake__settings_begin(&run);
    cake__run_procedures(&run);
    if (!cake__has_failed(trial))
        check_final_state(&run);
    if (!cake__has_failed(trial) && cake__has_catastrophe(trial))
        cake__run_catastrophe(&run);
    if (cake__has_failed(trial))
        cake__dump(trial);
    else if (!trial->options.no_shutdown_check)
        (void)cake__stop_all(trial);
    cake__catastrophe_free(trial);
}
