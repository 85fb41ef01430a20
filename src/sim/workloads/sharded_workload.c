/* sharded_workload.c has the parts of a run that only the sharded workload has. See sharded.h. */
#include "sim/workloads/sharded.h"

#include "resp/modes/consistent/leader/runner.h"
#include "resp/modes/consistent/routing/route_parts.h"

#include <stdio.h>

#define REPLACE_AFTER_NS     (300 * CAKE__SECOND_NS) /* By default, the shard of a lost node stays for this long. */
#define SETTLING_NS          (120 * CAKE__SECOND_NS)
#define EXCLUSIVE_LATENCY_NS (10 * CAKE_NS_PER_MS) /* On slower links, an exclusive run can exceed its time. */
#define HOSTED_MAX           4u                    /* A node with more units that need a host has a backlog. */
#define EXAGGERATION         64u
#define MOVING_MESSAGES      2000u /* The moves of a shard send at most this many messages, one after the other. */

static uint32_t draw_below(const cake__consistent_run_t *run, uint64_t bound)
{
    return cake__consistent_below(run, bound);
}

/* ---- The plan ---------------------------------------------------------------------------------------------------- */

/* Some logs share a slot, so that a script can use several logs. */
static void name_keys(cake__consistent_run_t *run)
{
    for (unsigned log = 0; log < CAKE__LOGS; log++) {
        run->log_slots[log] =
            log >= CAKE__LIST_LOGS && run->log_dbs[log] == 0 && draw_below(run, 4) == 0 ? log - CAKE__LIST_LOGS : log;
        snprintf(run->log_keys[log], sizeof run->log_keys[log], "log%u{%u}", log,
                 run->sharded->salt + run->log_slots[log]);
    }
    run->move_tag = run->sharded->crosses_slots ? "" : "{queue1}";
}

/* A quarter of the runs start without the option, and another quarter remove it. */
void cake__sharded_begin(cake__consistent_run_t *run)
{
    cake__sharded_run_t *sharded = run->sharded = cake__sim_alloc(sizeof *sharded);
    const uint32_t steps = run->trial->options.steps;
    sharded->salt = draw_below(run, 10000);
    sharded->dbs = 1u | draw_below(run, 2) << run->log_dbs[1];
    sharded->cell_db = draw_below(run, 2) == 0 ? 0 : run->scratch_db;
    sharded->dbs |= 1u << sharded->cell_db;
    if (cake__has_catastrophe(run->trial) && draw_below(run, 2) == 0) /* The home group then has no keys. */
        sharded->dbs |= 1u << run->scratch_db | 1u << run->log_dbs[1];
    sharded->verbs = draw_below(run, 1u << CAKE__SPREAD_VERBS);
    sharded->verbs |= draw_below(run, 1u << CAKE__SPREAD_VERBS) | 1u << CAKE__ADD_LASTING;
    sharded->uses_api = draw_below(run, 2) == 0;
    sharded->mixes_pipelines = draw_below(run, 3) != 0;
    sharded->wants_option = true;
    if (!cake__has_operator_workload(run->trial) && cake__may_requests_fail(run) &&
        (run->trial->options.faults & CAKE_SIM_STOP) != 0 && draw_below(run, 2) == 0) {
        run->trial->plan.kinds |= CAKE_SIM_STOP;
        sharded->wants_option = draw_below(run, 2) == 0;
        sharded->steps_until_switch = 1 + draw_below(run, steps / 4 + 1) + (sharded->wants_option ? steps / 4 : 0);
    }
    sharded->move_one_in = draw_below(run, 4) == 0 ? 0 : 2u << draw_below(run, 4);
    sharded->aimed_faults_left = draw_below(run, 8);
    sharded->crosses_slots = draw_below(run, 2) == 0;
    sharded->episode_one_in = draw_below(run, 4) == 0 ? 0 : 4u << draw_below(run, 3);
    if (!cake__has_operator_workload(run->trial) && !cake__has_catastrophe(run->trial)) {
        sharded->watches = sharded->salt / 8 % 4 == 0;
        sharded->caches = sharded->salt / 8 % 4 == 1;
    }
    name_keys(run);
    cake__swaps_begin(run);
    run->leaders_only_read = false;
    cake__note(run->trial, "the option for the databases %x is %s, and the cells are in database %u",
               (unsigned)sharded->dbs, sharded->wants_option ? "set" : "not yet set", sharded->cell_db);
}

static uint64_t settling_ns(const cake__trial_t *trial)
{
    return SETTLING_NS + MOVING_MESSAGES * trial->plan.latency_max_ns;
}

/* Frequent faults can keep the planner from starting, so most runs wait for the shards first. */
void cake__sharded_warm_up(cake__trial_t *trial)
{
    const cake__consistent_run_t *run = trial->run;
    if (run->sharded->wants_option && draw_below(run, 4) != 0)
        (void)cake__await(trial, "shards", cake__are_shards_settled, settling_ns(trial));
}

/* ---- Rolling restarts -------------------------------------------------------------------------------------------- */

uint32_t cake__sharded_option(cake__consistent_run_t *run, uint16_t node_id)
{
    cake__sharded_run_t *sharded = run->sharded;
    sharded->has_option[node_id - 1] = sharded->wants_option;
    return sharded->wants_option ? sharded->dbs : 0;
}

static bool is_option_outdated(const cake__consistent_run_t *run, const cake__trial_node_t *node)
{
    return run->sharded->has_option[node->id - 1] != run->sharded->wants_option;
}

static bool are_all_up(const cake__trial_t *trial)
{
    CAKE__MEMBERS_FOR_EACH(node, trial)
    {
        if (node->state != CAKE__IS_UP)
            return false;
    }
    return true;
}

static void continue_rolling_restart(cake__consistent_run_t *run, cake__trial_node_t *node)
{
    cake__sharded_run_t *sharded = run->sharded;
    if (sharded->steps_until_switch > 0 && --sharded->steps_until_switch == 0) {
        sharded->wants_option = !sharded->wants_option;
        sharded->steps_until_switch = draw_below(run, 3) == 0 ? 1 + draw_below(run, run->trial->options.steps / 2) : 0;
        cake__note(run->trial, "a rolling restart %s the option", sharded->wants_option ? "sets" : "removes");
    }
    if (is_option_outdated(run, node) && are_all_up(run->trial))
        cake__chaos_restart(node);
}

/* ---- Clients ----------------------------------------------------------------------------------------------------- */

/* Returns NULL if the node serves no Redis port. */
static cake__sharding_t *sharding_of(const cake__consistent_run_t *run, const cake__trial_node_t *node)
{
    cake__resp_server_t *port = node->state == CAKE__IS_UP ? run->ports[node->id - 1] : NULL;
    return port == NULL ? NULL : &port->consistent.sharding;
}

static size_t count_hosted(const cake__sharding_t *sharding)
{
    size_t count = 0;
    CAKE_LIST_FOR_EACH(link, &sharding->routes)
    count += CAKE_CONTAINER_OF(link, cake__routing_t, link)->isolation == CAKE__HOSTED;
    return count;
}

/* The programs are too short for an exclusive run, so in every fourth seed, their first report leads to one. That rule
 * applies to only two nodes. It pauses while such runs are waiting, or while a node has a backlog, because all units
 * with a host together would overload the shards. */
static void provoke_exclusive_runs(const cake__consistent_run_t *run)
{
    bool is_pausing = run->trial->seed % 4 != 0 || run->trial->plan.latency_max_ns > EXCLUSIVE_LATENCY_NS;
    CAKE__MEMBERS_FOR_EACH(node, run->trial)
    {
        const cake__sharding_t *sharding = sharding_of(run, node);
        is_pausing |= sharding != NULL && (sharding->exclusive_route != NULL || count_hosted(sharding) > HOSTED_MAX);
    }
    CAKE__MEMBERS_FOR_EACH(node, run->trial)
    {
        cake__sharding_t *sharding = sharding_of(run, node);
        if (sharding != NULL)
            sharding->poor_rounds_max = is_pausing || node->id > 2 ? CAKE__POOR_ROUNDS : 0;
    }
}

void cake__sharded_step(cake__consistent_run_t *run, cake__trial_node_t *node)
{
    /* The clients are too slow to make the planner gather or spread buckets, so half of the runs exaggerate them. */
    run->ports[node->id - 1]->consistent.sharding.sampler.exaggeration = run->sharded->salt % 2 * EXAGGERATION;
    provoke_exclusive_runs(run);
    cake__check_owners(run);
    cake__check_wakeups(run);
    if (run->sharded->uses_api && run->bursts_left > 0 && cake__may_send_more(run) && draw_below(run, 3) == 0)
        cake__send_api_request(run, node);
    if (run->sharded->mixes_pipelines && run->bursts_left > 0 && cake__may_send_more(run) && draw_below(run, 5) == 0)
        cake__send_mixed_pipeline(run, node);
    if (run->sharded->episode_one_in != 0 && run->bursts_left > 0 && draw_below(run, run->sharded->episode_one_in) == 0)
        cake__start_episode(run);
    if (run->sharded->swaps && run->bursts_left > 0 && cake__may_send_more(run) && draw_below(run, 4) == 0)
        cake__send_swap_request(run, node);
    if (run->sharded->watches && run->bursts_left > 0 && cake__may_send_more(run) && draw_below(run, 2) == 0)
        cake__start_watch(run, node);
    if (run->sharded->caches && run->bursts_left > 0 && cake__may_send_more(run) && draw_below(run, 2) == 0)
        cake__start_cache(run, node);
    if (run->sharded->move_one_in != 0 && draw_below(run, run->sharded->move_one_in) == 0)
        cake__order_random_move(run, node);
    continue_rolling_restart(run, node);
}

/* ---- The final round --------------------------------------------------------------------------------------------- */

bool cake__sharded_settle(cake__consistent_run_t *run)
{
    cake__trial_t *trial = run->trial;
    CAKE__MEMBERS_FOR_EACH(node, trial)
    {
        if (!is_option_outdated(run, node))
            continue;
        trial->calm_since_ns = cake__world_now_ns(trial->world);
        cake__node_crash(node, CAKE__CRASH_RESET);
        cake__node_up(node, true);
    }
    const uint64_t within_ns =
        settling_ns(trial) + (trial->groups->options.replace_after_ms == 0 ? REPLACE_AFTER_NS : 0);
    return cake__await(trial, "shards", cake__are_shards_settled, within_ns) && cake__await_recovery(trial);
}

static void check_lasting_keys(cake__consistent_run_t *run, const cake__demand_t *write)
{
    unsigned count = 0;
    for (unsigned i = 0; i < CAKE__LASTING_KEYS; i++) {
        char key[32];
        snprintf(key, sizeof key, "lasting%u.%u", (unsigned)write->number, i);
        count += cake__find_in_shards(run, 0, cake__slice_str(key)) != NULL;
    }
    cake__check_outcome(run, write, count > 0);
    (void)cake__demand_require(run, write->number, count % CAKE__LASTING_KEYS == 0, "has run only in part");
    (void)cake__demand_require(run, write->number, count > 0 || !write->is_found, "was read, but is lost");
}

void cake__sharded_check(cake__consistent_run_t *run)
{
    static const cake__spread_verb_t verbs[] = {CAKE__TRANSFER, CAKE__READ_ACCOUNTS, CAKE__READ_CELLS,
                                                CAKE__COUNT_TOKENS, CAKE__LIST_LASTING};
    for (size_t i = 0; i < CAKE_COUNT_OF(verbs); i++)
        cake__require_success(run, cake__draw_member(run->trial, CAKE__TRIAL_DRAW_WORKLOAD),
                              (cake__demand_t){.kind = CAKE__DEMAND_SPREAD, .verb = verbs[i]});
    cake__end_swaps(run);
    cake__end_episodes(run);
    if (!cake__sharded_settle(run))
        return;
    cake__check_cell_history(run);
    for (uint32_t i = 1; i < run->demand_count; i++) {
        if (run->demands[i]->kind == CAKE__DEMAND_SPREAD && run->demands[i]->verb == CAKE__ADD_LASTING)
            check_lasting_keys(run, run->demands[i]);
    }
}
