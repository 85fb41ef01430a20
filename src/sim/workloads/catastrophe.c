/* catastrophe.c stages a catastrophe (catastrophe.h), and follows "Recover from a lost quorum" in the manual. */
#include "sim/workloads/catastrophe.h"

#include "resp/modes/consistent/leader/runner.h"
#include "sim/signals.h"
#include "sim/waivers.h"

#include <stdio.h>

#define BUSY_MS     8u /* BUSY_MS and QUIET_MS are mean times between two requests. */
#define QUIET_MS    150u
#define STEP_MS     5u
#define AIM_STEPS   200u
#define OUTAGE_MS   30000u /* All nodes have noticed the losses after this time. */
#define RECOVERY_NS (3 * CAKE__OPERATOR_NS)
#define REPEAT_MS   2000u

static uint32_t draw_below(const cake__catastrophe_t *catastrophe, uint64_t bound)
{
    return cake__operator_below(catastrophe->run, bound);
}

static cake__trial_node_t *draw_member(const cake__catastrophe_t *catastrophe)
{
    return cake__draw_member(catastrophe->trial, CAKE__TRIAL_DRAW_WORKLOAD);
}

static bool is_in(uint64_t nodes, const cake__trial_node_t *node)
{
    return (nodes & cake__node_bit(node->id)) != 0;
}

static bool await_balance(const cake__catastrophe_t *catastrophe)
{
    cake__consistent_run_t *database = catastrophe->run->database;
    return database->sharded != NULL ? cake__sharded_settle(database) : cake__await_recovery(catastrophe->trial);
}

/* Returns the first failed request from this number on, or NULL. */
static const cake__testimony_t *find_failure(const cake__catastrophe_t *catastrophe, uint32_t first)
{
    for (uint32_t i = first; i < catastrophe->testimony_count; i++) {
        if (catastrophe->testimonies[i]->error[0] != '\0')
            return catastrophe->testimonies[i];
    }
    return NULL;
}

static void report_failure(const cake__testimony_t *request, const char *circumstance)
{
    const cake__catastrophe_t *catastrophe = request->catastrophe;
    cake__violation(catastrophe->trial, "signals", "%s, but the %s of %s in the %s fails on node %u: %s", circumstance,
                    request->is_write ? "write" : "read", catastrophe->witnesses[request->witnesses[0]].key,
                    cake__is_database_witness(request->witnesses[0]) ? "database" : "store", request->node->id,
                    request->error);
}

/* ---- Before the strike ------------------------------------------------------------------------------------------- */

static uint64_t draw_unit_voters(const cake__catastrophe_t *catastrophe)
{
    const cake__observed_space_t *space = cake__witness_space(catastrophe->trial);
    if (space == NULL || draw_below(catastrophe, 4) == 0)
        return cake__observed_group(catastrophe->trial, CAKE_REDIS_GROUP)->holders;
    const cake__layout_t *layout = &space->shards[draw_below(catastrophe, space->shard_count)].layout;
    uint64_t nodes = 0;
    for (unsigned i = 0; i < layout->count; i++)
        nodes |= cake__node_bit(layout->members[i].node_id);
    return nodes;
}

/* A random subset seldom covers all replicas of a unit, so half of the runs aim at one. One disk always survives,
 * because the manual otherwise prescribes a restore. */
static void choose_victims(cake__catastrophe_t *catastrophe)
{
    uint64_t *const fates[] = {&catastrophe->gone, &catastrophe->gone, &catastrophe->erased, &catastrophe->damaged};
    const uint64_t aimed = draw_below(catastrophe, 2) == 0 ? draw_unit_voters(catastrophe) : 0;
    const uint32_t percent = aimed != 0 ? 25 * draw_below(catastrophe, 3) : 30 + draw_below(catastrophe, 60);
    const uint32_t common_fate = draw_below(catastrophe, CAKE_COUNT_OF(fates) + 1);
    uint64_t survivors = 0;
    CAKE__MEMBERS_FOR_EACH(node, catastrophe->trial)
    {
        const uint32_t own_fate = draw_below(catastrophe, CAKE_COUNT_OF(fates));
        if (is_in(aimed, node) || draw_below(catastrophe, 100) < percent)
            *fates[common_fate < CAKE_COUNT_OF(fates) ? common_fate : own_fate] |= cake__node_bit(node->id);
        survivors |= cake__node_bit(node->id) & ~(catastrophe->gone | catastrophe->erased);
    }
    const uint64_t spared = survivors == 0 ? cake__node_bit(draw_member(catastrophe)->id) : 0;
    catastrophe->gone &= ~spared;
    catastrophe->erased &= ~spared;
}

static void on_order(void *arg)
{
    cake__trial_node_t *node = arg;
    cake__catastrophe_t *catastrophe = node->trial->catastrophe;
    catastrophe->ordering_starts[node->id - 1] = 0;
    if (node->state == CAKE__IS_UP && catastrophe->strike_tick == 0)
        cake__order_random_move(catastrophe->run->database, node);
}

static void cause_move(cake__catastrophe_t *catastrophe)
{
    cake__trial_node_t *node = draw_member(catastrophe);
    if (node->state != CAKE__IS_UP || catastrophe->ordering_starts[node->id - 1] == node->starts)
        return;
    if (catastrophe->trial->shards != NULL)
        cake__resize_node(node);
    if (catastrophe->run->database->sharded == NULL)
        return;
    cake_env_t *env = cake__host_env(node->host);
    catastrophe->ordering_starts[node->id - 1] = node->starts;
    catastrophe->orders[node->id - 1] = (cake_post_t){.fn = on_order, .arg = node};
    env->ops->post(env, &catastrophe->orders[node->id - 1]);
}

static bool is_critical_moment(const cake__catastrophe_t *catastrophe, bool wants_move)
{
    const cake__shard_t *leaders[CAKE__LEADERS_MAX];
    CAKE__OBSERVED_SHARDS_FOR_EACH(shard, catastrophe->trial)
    {
        if (shard->layout.phase != CAKE__SHARD_STABLE)
            return true;
    }
    for (size_t i = cake__list_leaders(catastrophe->run->database, leaders); i-- > 0;) {
        const cake__shard_state_t *shard_state = &leaders[i]->runner->shard_state;
        if (wants_move ? shard_state->bucket_lock != NULL : shard_state->prepared_by_id.count > 0)
            return true;
    }
    return false;
}

/* Moves and transactions are short, so the function waits briefly until one is in progress before the strike. */
static void approach_strike(cake__catastrophe_t *catastrophe)
{
    const bool has_moves = draw_below(catastrophe, 2) == 0;
    const uint32_t steps = draw_below(catastrophe, 400);
    catastrophe->client_ms = BUSY_MS;
    if (draw_below(catastrophe, 2) == 0)
        cake__storm_begin(catastrophe->run);
    for (uint32_t step = 0; step < steps + AIM_STEPS && !cake__has_failed(catastrophe->trial); step++) {
        if (step >= steps && is_critical_moment(catastrophe, has_moves) && draw_below(catastrophe, 2) == 0)
            break;
        if (has_moves && draw_below(catastrophe, 60) == 0)
            cause_move(catastrophe);
        cake__operator_pass(catastrophe->run, 1 + draw_below(catastrophe, STEP_MS));
        cake__observe_units(catastrophe);
    }
    cake__storm_end(catastrophe->run);
    cake__store_shards_heal(catastrophe->trial);
    cake__observe_units(catastrophe);
}

/* ---- The strike -------------------------------------------------------------------------------------------------- */

/* The checkers of the earlier phases have finished, and must not judge what remains of their data. */
static void forget_history(cake__catastrophe_t *catastrophe)
{
    cake__trial_t *trial = catastrophe->trial;
    for (uint32_t i = 0; i < trial->op_count; i++)
        trial->ops[i]->is_forfeited = true;
    memset(trial->floors, 0,
           (size_t)(1 + trial->plan.data_centers) * trial->plan.keyspaces * trial->plan.keys * sizeof *trial->floors);
    cake__acceptors_forget(trial);
    cake__settings_permit_loss(trial, false);
    cake__store_shards_forget(trial);
    cake__operator_forget_logs(catastrophe->run);
    cake__observed_group(trial, CAKE_REDIS_GROUP)->id = 0;
}

static void strike(cake__catastrophe_t *catastrophe)
{
    cake__trial_t *trial = catastrophe->trial;
    const bool is_power_cut = draw_below(catastrophe, 2) == 0;
    uint64_t restarting = 0;
    cake__note(trial, "a catastrophe strikes%s", is_power_cut ? ", and all survivors restart" : "");
    catastrophe->strike_tick = ++catastrophe->ticks;
    catastrophe->client_ms = QUIET_MS;
    trial->result->disk_losses++;
    CAKE__MEMBERS_FOR_EACH(node, trial)
    {
        node->lacks_data |= is_in(catastrophe->damaged, node);
        if (is_in(catastrophe->damaged, node) && node->state == CAKE__IS_UP)
            cake__trial_groups_lose_tail(node);
        if (!is_power_cut && !is_in(catastrophe->gone | catastrophe->erased | catastrophe->damaged, node))
            continue;
        cake__operator_kill(node);
        if (is_in(catastrophe->gone, node))
            cake__note_of(node, CAKE__MARK_DEATH, "is lost for good");
        if (is_in(catastrophe->erased, node))
            cake__operator_replace_disk(catastrophe->run, node);
        restarting |= cake__node_bit(node->id) & ~catastrophe->gone;
    }
    for (uint32_t i = 0; i < trial->node_count; i++)
        trial->nodes[i]->is_out_of_service &= !is_in(restarting, trial->nodes[i]);
    forget_history(catastrophe);
    cake__keep_up(trial);
}

/* ---- The outage -------------------------------------------------------------------------------------------------- */

/* A node that serves any shard must report that it is serving. The check applies only if all databases are sharded,
 * because the home group then has no keys. */
static void check_serving(const cake__catastrophe_t *catastrophe, cake__trial_node_t *node, uint32_t first)
{
    const cake__consistent_run_t *database = catastrophe->run->database;
    const uint32_t dbs = 1u | 1u << database->scratch_db | 1u << database->log_dbs[1];
    cake_health_t health = CAKE_HEALTH_INIT;
    bool has_served = false;
    for (unsigned witness = 0; witness < CAKE__DATABASE_WITNESSES; witness++)
        has_served |= catastrophe->testimonies[first + witness]->error[0] == '\0';
    if (has_served && database->sharded != NULL && database->sharded->dbs == dbs &&
        cake_cluster_health(node->node, &health, NULL, NULL) == 0 && health.signals[CAKE_SIGNAL_SERVING].err != 0)
        cake__violation(catastrophe->trial, "signals",
                        "node %u serves some shards, but denies that it is serving: %.300s", node->id,
                        health.signals[CAKE_SIGNAL_SERVING].why);
}

/* A key that no transaction and no move can have locked needs only the majority of its own unit. */
static bool must_be_served(const cake__testimony_t *request)
{
    const cake__catastrophe_t *catastrophe = request->catastrophe;
    const unsigned witness = request->witnesses[0];
    const cake__witness_key_t *key = &catastrophe->witnesses[witness];
    return witness >= CAKE__PAIRED_WITNESSES && !key->has_moved && cake__has_kept_majority(catastrophe, witness);
}

static void check_outage(cake__catastrophe_t *catastrophe)
{
    cake__trial_node_t *node = draw_member(catastrophe);
    char finding[CAKE__FINDING_BYTES];
    while (is_in(catastrophe->erased, node))
        node = draw_member(catastrophe);
    /* A node that was stopping at the end of the storm restarts after one of these steps. */
    for (uint32_t passed_ms = 0; passed_ms < OUTAGE_MS; passed_ms += REPEAT_MS)
        cake__operator_pass(catastrophe->run, REPEAT_MS);
    catastrophe->client_ms = 0;
    const bool was_healthy = cake__is_cluster_healthy(catastrophe->trial, finding, sizeof finding);
    const uint32_t first = cake__witnesses_probe(catastrophe, node, draw_below(catastrophe, 2) == 0);
    const bool is_healthy = was_healthy && cake__is_cluster_healthy(catastrophe->trial, finding, sizeof finding);
    for (const cake__testimony_t *failure = find_failure(catastrophe, first); failure != NULL;
         failure = find_failure(catastrophe, failure->number + 1)) {
        if (is_healthy)
            report_failure(failure, "no node has a critical finding");
        if (must_be_served(failure))
            report_failure(failure, "the replicas have kept their majority");
    }
    check_serving(catastrophe, node, first);
    catastrophe->client_ms = QUIET_MS;
}

/* ---- The recovery ------------------------------------------------------------------------------------------------ */

/* Runs the command once, and once more with --confirm if it asks for that. Returns the result of the last attempt. */
static int run_confirmed(cake__catastrophe_t *catastrophe, cake_cluster_operation_t operation)
{
    cake__instruction_t command = {.operation = operation, .through = draw_member(catastrophe), .is_tried_once = true};
    const cake__instruction_t *result = &catastrophe->run->commands[0];
    cake__buf_t *listings = &catastrophe->listings;
    if (!cake__operate(catastrophe->run, command))
        return CAKE_ECANCELED;
    if (!result->outcome.needs_confirm)
        return result->err;
    listings->len -= listings->len > 0;
    cake__put_bytes(listings, result->lines, strlen(result->lines) + 1);
    catastrophe->trial->result->rescues++;
    catastrophe->client_ms = BUSY_MS;
    command.operation.confirm = true;
    const int err = cake__operate(catastrophe->run, command) ? result->err : CAKE_ECANCELED;
    cake__operator_pass(catastrophe->run, 1000);
    catastrophe->client_ms = QUIET_MS;
    return err;
}

/* Runs `recover`, and returns whether it has succeeded. If the cluster has kept its majority, that command advises
 * `forget`, and the operator follows the advice. */
static bool try_recovery(cake__catastrophe_t *catastrophe)
{
    const int err = run_confirmed(catastrophe, (cake_cluster_operation_t){.action = CAKE_CLUSTER_RECOVER});
    if ((err != 0 && err != CAKE_ECONFLICT) ||
        strstr(catastrophe->run->commands[0].outcome.message, "datacake forget") == NULL)
        return err == 0;
    for (uint64_t left = catastrophe->gone; left != 0; left &= left - 1) {
        catastrophe->trial->result->forgotten++;
        (void)run_confirmed(catastrophe, (cake_cluster_operation_t){.action = CAKE_CLUSTER_FORGET,
                                                                    .node_id = (uint16_t)(__builtin_ctzll(left) + 1)});
    }
    return false;
}

static void add_replacements(cake__catastrophe_t *catastrophe)
{
    const uint32_t voters = catastrophe->run->database->replicas;
    while (cake__member_count(catastrophe->trial) <
           cake__max_u64(cake__most_shard_replicas(catastrophe->trial), voters))
        cake__operator_start(cake__cluster_add(catastrophe->trial));
}

static bool is_any_survivor_stopping(const cake__trial_t *trial)
{
    CAKE__MEMBERS_FOR_EACH(node, trial)
    {
        if (node->state == CAKE__IS_LEAVING)
            return true;
    }
    return false;
}

/* The operator first starts every node that has its disk, which may still be stopping after the storm. The operator
 * then repeats the recovery for as long as a node has a critical finding. */
static bool recover(cake__catastrophe_t *catastrophe)
{
    cake__trial_t *trial = catastrophe->trial;
    const uint64_t until_ns = cake__world_now_ns(trial->world) + RECOVERY_NS;
    char finding[CAKE__FINDING_BYTES] = "";
    bool has_replacements = false;
    while (is_any_survivor_stopping(trial) && cake__world_now_ns(trial->world) < until_ns)
        cake__operator_pass(catastrophe->run, REPEAT_MS);
    while (!cake__has_failed(trial)) {
        const bool has_succeeded = try_recovery(catastrophe);
        if (has_succeeded && !has_replacements)
            add_replacements(catastrophe);
        has_replacements |= has_succeeded;
        cake__operator_pass(catastrophe->run, REPEAT_MS);
        if (cake__is_cluster_healthy(trial, finding, sizeof finding) && has_succeeded)
            return true;
        if (cake__world_now_ns(trial->world) >= until_ns)
            cake__violation(trial, "progress", "the recovery does not end: %.180s; %s",
                            catastrophe->run->commands[0].message, finding);
    }
    return false;
}

/* Repeats a probe until it succeeds. Connections that the strike has broken silently can last for some time. */
static void require_service(cake__catastrophe_t *catastrophe, cake__trial_node_t *node, bool is_write)
{
    cake__trial_t *trial = catastrophe->trial;
    while (!cake__has_failed(trial)) {
        const uint64_t calm_ns = trial->calm_since_ns + OUTAGE_MS * CAKE_NS_PER_MS;
        const bool must_succeed = cake__world_now_ns(trial->world) >= calm_ns;
        const uint32_t first = node != NULL ? cake__witnesses_probe(catastrophe, node, is_write)
                                            : cake__witnesses_read_documents(catastrophe);
        const cake__testimony_t *failure = find_failure(catastrophe, first);
        if (failure == NULL)
            return;
        if (must_succeed)
            report_failure(failure, "all nodes are ready and have no critical finding");
        cake__operator_pass(catastrophe->run, OUTAGE_MS);
    }
}

static void note_loss_finding(const cake_finding_t *finding, void *is_reported)
{
    const bool is_of_shard = strncmp(finding->cause, "Shard ", strlen("Shard ")) == 0;
    *(bool *)is_reported |= strcmp(finding->code, "shard_data_lost") == 0 ||
                            (is_of_shard && strcmp(finding->code, "database_loss_confirmed") == 0);
}

static void check_loss_is_reported(const cake__catastrophe_t *catastrophe)
{
    bool is_reported = false;
    if (cake__has_failed(catastrophe->trial) || !catastrophe->has_lost_shard)
        return;
    CAKE__MEMBERS_FOR_EACH(node, catastrophe->trial)
    {
        cake_health_t health = CAKE_HEALTH_INIT;
        (void)cake_cluster_health(node->node, &health, note_loss_finding, &is_reported);
    }
    if (!is_reported)
        cake__violation(catastrophe->trial, "signals", "a shard has lost all its keys, but no node reports that loss");
}

static void check_recovered_cluster(cake__catastrophe_t *catastrophe)
{
    cake__trial_t *trial = catastrophe->trial;
    if (!cake__await_signal_of_all(catastrophe->run, CAKE_SIGNAL_READY))
        return;
    catastrophe->client_ms = 0;
    require_service(catastrophe, draw_member(catastrophe), false);
    require_service(catastrophe, draw_member(catastrophe), true);
    if (catastrophe->run->requested_counts != 0)
        cake__operator_set_replicas(catastrophe->run, catastrophe->run->database->replicas);
    cake__operator_forget_logs(catastrophe->run);
    if (!await_balance(catastrophe))
        return;
    CAKE__MEMBERS_FOR_EACH(node, trial)
    require_service(catastrophe, node, false);
    require_service(catastrophe, NULL, false);
    check_loss_is_reported(catastrophe);
    cake__check_domains(trial);
    cake__check_settings(catastrophe->run);
}

/* A node has started without seeds by mistake, and has accepted a write. The operator then gives it the seeds. */
static void add_stray_node(cake__catastrophe_t *catastrophe)
{
    const cake_cluster_operation_t wait = {.size = sizeof wait, .action = CAKE_CLUSTER_WAIT, .timeout_ms = 15000};
    cake__trial_node_t *node = cake__cluster_add(catastrophe->trial);
    cake__batch_t batch = {.commands.alloc = &cake__libc_alloc, .replies.alloc = &cake__libc_alloc, .count = 1};
    cake__note(catastrophe->trial, "procedure: add node %u, which has founded a cluster of its own", node->id);
    node->is_out_of_service = true;
    cake__node_up(node, false);
    cake__put_redis_command(&batch.commands, "SET stray 1");
    if (node->state == CAKE__IS_UP && cake_cluster_operate(node->node, &wait, NULL) == 0)
        cake__run_batch(catastrophe->run->database, node, &batch);
    cake__buf_free(&batch.commands);
    cake__buf_free(&batch.replies);
    cake__operator_kill(node);
    cake__node_up(node, true);
    if (node->state == CAKE__IS_UP && cake_cluster_operate(node->node, &wait, NULL) == 0)
        cake__check_cluster_of(node);
    cake__operator_kill(node);
}

void cake__run_catastrophe(cake__operator_run_t *run)
{
    cake__trial_t *trial = run->trial;
    cake__catastrophe_t *catastrophe = trial->catastrophe = cake__sim_alloc(sizeof *catastrophe);
    catastrophe->run = run;
    catastrophe->trial = trial;
    catastrophe->listings.alloc = &cake__libc_alloc;
    run->database->bursts_left = 0;
    cake__note(trial, "procedure: survive a catastrophe");
    cake__witnesses_start(catastrophe);
    require_service(catastrophe, draw_member(catastrophe), true);
    if (!await_balance(catastrophe))
        return;
    catastrophe->settled_tick = ++catastrophe->ticks;
    choose_victims(catastrophe);
    cake__observe_units(catastrophe);
    approach_strike(catastrophe);
    if (cake__has_failed(trial))
        return;
    strike(catastrophe);
    if (draw_below(catastrophe, 3) == 0)
        check_outage(catastrophe);
    else
        cake__operator_pass(run, draw_below(catastrophe, 10000));
    if (recover(catastrophe))
        check_recovered_cluster(catastrophe);
    if (!cake__has_failed(trial) && draw_below(catastrophe, 4) == 0)
        add_stray_node(catastrophe);
}

void cake__catastrophe_free(cake__trial_t *trial)
{
    if (trial->catastrophe == NULL)
        return;
    cake__witnesses_free(trial->catastrophe);
    cake__buf_free(&trial->catastrophe->listings);
    cake__free(&cake__libc_alloc, trial->catastrophe);
    trial->catastrophe = NULL;
}
