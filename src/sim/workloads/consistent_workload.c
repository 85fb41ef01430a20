/* consistent_workload.c has the hooks of the workload for consistent Redis databases. See consistent.h. */
#include "sim/workloads/sharded.h"
#include "sim/waivers.h"

#include "group/peers.h"
#include "resp/modes/consistent/leader/runner.h"

#include <stdio.h>

#define FIRST_VOTERS_NS         (30 * CAKE__SECOND_NS)
#define POLL_NS                 (CAKE__SECOND_NS / 2)
#define ENTRY_DIVISOR           2048u                 /* A log entry then has at most 223 KiB. */
#define SMALL_ENTRY_STEPS_MAX   400u                  /* The replies of a longer run could fill such an entry. */
#define BULK_LATENCY_NS         (20 * CAKE_NS_PER_MS) /* A bulk request needs dozens of round trips. */
#define SHARDED_OPERATOR_ONE_IN 5u /* Of this many runs of the sharded workload, one has the operator's phases. */
#define CLOCK_INCIDENT_ONE_IN   5u
#define CROWD_MAX               32u /* At most this many clients of the crowd wait for replies. */
#define PLAIN_REQUESTS_MAX      8u
#define PLAIN_KINDS                                                                                                    \
    (1u << CAKE__DEMAND_COMMAND | 1u << CAKE__DEMAND_PUSH | 1u << CAKE__DEMAND_POP | 1u << CAKE__DEMAND_SET_TTL |      \
     1u << CAKE__DEMAND_GET_TTL)
#define ALL_LOGS ((1u << CAKE__LOGS) - 1)

/* A node without a replica can miss the last write while its stream reconnects. The node notices that when it renews
 * its lease, which it does every five seconds (resp/modes/consistent/node/subscriptions.c). */
#define GAP_NOTICED_NS (6000 * CAKE_NS_PER_MS)

static uint32_t draw_below(const cake__consistent_run_t *run, uint64_t bound)
{
    return cake__consistent_below(run, bound);
}

/* ---- Requests ---------------------------------------------------------------------------------------------------- */

/* In some runs of the sharded workload, a script uses only the logs of one slot. */
static void confine_script(const cake__consistent_run_t *run, cake__demand_t *script)
{
    const unsigned chosen = draw_below(run, CAKE__LOGS);
    const unsigned slot = run->log_slots[run->log_dbs[chosen] == 0 ? chosen : 0];
    unsigned logs = 0;
    for (unsigned log = 0; log < CAKE__LOGS; log++)
        logs |= (unsigned)(run->log_slots[log] == slot) << log;
    script->reads = (script->reads & logs) != 0 ? script->reads & logs : logs;
    script->appends = (script->appends & logs) != 0 || script->appends == 0 ? script->appends & logs : logs;
}

/* A single command cannot publish, so it does not append to log 0. */
static cake__demand_t draw_transaction(const cake__consistent_run_t *run, cake__demand_kind_t kind)
{
    cake__demand_t demand = {.kind = kind};
    if (kind == CAKE__DEMAND_COMMAND && draw_below(run, 3) == 0) {
        demand.appends = 2u << draw_below(run, CAKE__LOGS - 1);
    } else if (kind == CAKE__DEMAND_COMMAND) {
        demand.reads = 1u << draw_below(run, CAKE__LOGS);
    } else {
        demand.appends = kind <= CAKE__DEMAND_SCRIPT && draw_below(run, 4) == 0 ? 0 : 1 + draw_below(run, ALL_LOGS);
        demand.reads = 1 + draw_below(run, ALL_LOGS);
    }
    if (run->sharded != NULL && !cake__crosses_slots(run) && kind >= CAKE__DEMAND_SCRIPT)
        confine_script(run, &demand);
    return demand;
}

static void add_watched_transaction(cake__pipeline_t *pipeline)
{
    const unsigned log = draw_below(pipeline->run, CAKE__LOGS);
    cake__demand_t transaction = draw_transaction(pipeline->run, CAKE__DEMAND_MULTI);
    transaction.reads &= ~(1u << log);
    (void)cake__pipeline_add(pipeline, (cake__demand_t){.kind = CAKE__DEMAND_WATCH, .target = log});
    (void)cake__pipeline_add(pipeline, (cake__demand_t){.kind = CAKE__DEMAND_COMMAND, .reads = 1u << log});
    (void)cake__pipeline_add(pipeline, transaction);
}

/* There are more pops than pushes, so many pops find nothing. */
static cake__demand_kind_t draw_kind(cake__consistent_run_t *run, uint32_t kinds)
{
    static const uint8_t weights[] = {
        [CAKE__DEMAND_COMMAND] = 16,       [CAKE__DEMAND_MULTI] = 6,     [CAKE__DEMAND_SCRIPT] = 4,
        [CAKE__DEMAND_LONG_SCRIPT] = 1,    [CAKE__DEMAND_WATCH] = 4,     [CAKE__DEMAND_PUSH] = 7,
        [CAKE__DEMAND_FAILING_SCRIPT] = 1, [CAKE__DEMAND_POP] = 5,       [CAKE__DEMAND_MOVE] = 5,
        [CAKE__DEMAND_SET_TTL] = 1,        [CAKE__DEMAND_GET_TTL] = 8,   [CAKE__DEMAND_PUBLISH] = 2,
        [CAKE__DEMAND_LOAD_SCRIPT] = 1,    [CAKE__DEMAND_LIST_KEYS] = 2, [CAKE__DEMAND_FILL_CACHE] = 6,
        [CAKE__DEMAND_LIMIT_MEMORY] = 3,   [CAKE__DEMAND_BULK] = 1};
    for (;;) {
        const cake__demand_kind_t kind = draw_below(run, CAKE_COUNT_OF(weights));
        if (((run->kinds & kinds) >> kind & 1) == 0 || draw_below(run, weights[CAKE__DEMAND_COMMAND]) >= weights[kind])
            continue;
        if ((kind == CAKE__DEMAND_LONG_SCRIPT && --run->long_scripts_left == 0) ||
            (kind == CAKE__DEMAND_BULK && --run->bulks_left == 0))
            run->kinds &= ~(1u << kind);
        return kind == CAKE__DEMAND_GET_TTL && run->latest_ttl == 0 ? CAKE__DEMAND_SET_TTL : kind;
    }
}

static bool believes_it_leads(const cake__consistent_run_t *run, const cake__trial_node_t *node)
{
    const cake__resp_server_t *port = run->ports[node->id - 1];
    return node->state == CAKE__IS_UP && port != NULL &&
           cake__executor_leader(&port->consistent.home.executor) == node->id;
}

/* The limit follows the keys that cannot be evicted, because it would otherwise soon reject every write. */
static uint32_t draw_memory_limit(const cake__consistent_run_t *run)
{
    uint32_t bytes = (uint32_t)run->permanent_bytes + 1000 + draw_below(run, 12000);
    if (run->sharded != NULL) /* The replicas of one node share the limit. */
        bytes *= (uint32_t)cake__min_u64(run->replicas, run->trial->node_count);
    for (uint32_t i = 1; i < run->demand_count; i++) {
        if (run->demands[i]->kind == CAKE__DEMAND_LIMIT_MEMORY && run->demands[i]->target == bytes) {
            bytes++;
            i = 0;
        }
    }
    return bytes;
}

static void add_request(cake__pipeline_t *pipeline, uint32_t kinds)
{
    cake__consistent_run_t *run = pipeline->run;
    if (run->leaders_only_read && believes_it_leads(run, pipeline->node)) {
        (void)cake__pipeline_add(pipeline,
                                 (cake__demand_t){.kind = CAKE__DEMAND_MULTI, .reads = 1 + draw_below(run, ALL_LOGS)});
        return;
    }
    if (run->sharded != NULL && kinds != PLAIN_KINDS && draw_below(run, 5) < 2) {
        (void)cake__pipeline_add(pipeline, cake__draw_spread(run));
        return;
    }
    cake__demand_t demand = {.kind = draw_kind(run, kinds)};
    if (demand.kind == CAKE__DEMAND_WATCH) {
        add_watched_transaction(pipeline);
        return;
    }
    if (demand.kind < CAKE__DEMAND_WATCH)
        demand = draw_transaction(run, demand.kind);
    else if (demand.kind == CAKE__DEMAND_PUSH || demand.kind == CAKE__DEMAND_PUBLISH)
        demand.target = draw_below(run, 2);
    else if (demand.kind == CAKE__DEMAND_LIMIT_MEMORY)
        demand.target = draw_memory_limit(run);
    else if (demand.kind == CAKE__DEMAND_GET_TTL)
        demand.target = run->latest_ttl;
    else if (demand.kind == CAKE__DEMAND_SET_TTL || (kinds != PLAIN_KINDS && draw_below(run, 3) == 0))
        demand.duration_ms = 1 + draw_below(run, 1000);
    const uint32_t number = cake__pipeline_add(pipeline, demand);
    if (demand.kind == CAKE__DEMAND_SET_TTL)
        run->latest_ttl = number;
}

void cake__pipeline_add_any(cake__pipeline_t *pipeline)
{
    add_request(pipeline, UINT32_MAX);
}

static cake__trial_node_t *draw_node(const cake__consistent_run_t *run)
{
    return cake__draw_member(run->trial, CAKE__TRIAL_DRAW_WORKLOAD);
}

cake__pipeline_t *cake__send_alone(cake__consistent_run_t *run, cake__trial_node_t *node, cake__demand_t demand,
                                   uint64_t patience_ms)
{
    cake__pipeline_t *pipeline = cake__pipeline_new(run, node);
    (void)cake__pipeline_add(pipeline, demand);
    cake__pipeline_send(pipeline, patience_ms);
    return pipeline;
}

void cake__send_any(cake__consistent_run_t *run, cake__trial_node_t *node, uint64_t patience_ms)
{
    cake__pipeline_t *pipeline = cake__pipeline_new(run, node);
    for (uint32_t count = 1 + draw_below(run, 4); count > 0; count--)
        cake__pipeline_add_any(pipeline);
    cake__pipeline_send(pipeline, patience_ms);
}

/* As in an application, most requests are single commands, and a client waits for its replies before it continues. */
void cake__send_crowd(cake__consistent_run_t *run, uint64_t patience_ms)
{
    for (uint32_t left = draw_below(run, 2 * run->trial->plan.crowd - 1); left > 0 && run->crowd < CROWD_MAX; left--) {
        cake__trial_node_t *node = draw_node(run);
        if (node->state != CAKE__IS_UP || node->is_drained)
            continue;
        cake__pipeline_t *pipeline = cake__pipeline_new(run, node);
        for (uint32_t count = 1 + draw_below(run, PLAIN_REQUESTS_MAX); count > 0; count--)
            add_request(pipeline, PLAIN_KINDS);
        pipeline->is_of_crowd = true;
        run->crowd++;
        cake__pipeline_send(pipeline, patience_ms);
    }
}

/* A read that accepts an old state must still see the earlier write of its connection. */
static void send_stale_read(cake__consistent_run_t *run, cake__trial_node_t *node)
{
    const unsigned log = 1u << draw_below(run, CAKE__LOGS);
    cake__pipeline_t *pipeline = cake__pipeline_new(run, node);
    if (draw_below(run, 3) == 0)
        (void)cake__pipeline_add(pipeline, (cake__demand_t){.kind = CAKE__DEMAND_MULTI, .appends = log});
    (void)cake__pipeline_add(
        pipeline,
        (cake__demand_t){.kind = CAKE__DEMAND_COMMAND, .staleness_ms = 16u << draw_below(run, 8), .reads = log});
    cake__pipeline_send(pipeline, CAKE__PATIENCE_MS);
}

/* Random faults seldom expose a stale or uncommitted read. An isolated leader can serve a stale read until it steps
 * down. Followers with full disks confirm the leadership but not the writes, which a power cut then destroys. */
static void aim_fault(cake__consistent_run_t *run, cake__trial_node_t *leader)
{
    const uint32_t choice = draw_below(run, 16);
    if (!cake__is_fault_due(run->trial))
        return;
    if (choice == 0 && run->isolations_left > 0) {
        run->isolations_left--;
        cake__chaos_isolate(leader, 1500 + draw_below(run, 2000));
    } else if (choice == 1 && run->power_cuts_left > 0) {
        run->power_cuts_left--;
        cake__chaos_cut_power(leader, draw_below(run, 800));
    }
}

/* Some clients disconnect while their commands are running or blocked. */
static void send_burst(void *arg, cake_sim_t *sim, uint16_t node_id, cake_node_t *handle, cake_store_t *store)
{
    cake__consistent_run_t *run = arg;
    cake__trial_node_t *node = sim->nodes[node_id - 1];
    if (sim->result->steps % 4 == 0)
        cake__check_datasets(run);
    cake__check_stalls(run);
    if (run->sharded != NULL)
        cake__sharded_step(run, node);
    if (run->bursts_left == 0 || !cake__may_send_more(run))
        return;
    if (--run->bursts_left == 0) {
        const uint64_t delay_ms = draw_below(run, 8000);
        for (uint32_t i = 0; i < sim->node_count; i++)
            cake__start_workers(run, sim->nodes[i], delay_ms);
        return;
    }
    if (believes_it_leads(run, node))
        aim_fault(run, node);
    if ((run->kinds >> CAKE__DEMAND_WAIT & 1) != 0 && draw_below(run, 10) == 0)
        cake__start_workers(run, node, draw_below(run, 1u << draw_below(run, 12)));
    if ((run->kinds >> CAKE__DEMAND_SUBSCRIBE & 1) != 0 && draw_below(run, 25) == 0)
        (void)cake__send_alone(run, node, (cake__demand_t){.kind = CAKE__DEMAND_SUBSCRIBE},
                               draw_below(run, 2) == 0 ? 0 : 1 + draw_below(run, 3000));
    if (draw_below(run, 4) == 0)
        send_stale_read(run, node);
    for (uint32_t left = 1 + draw_below(run, 2); left > 0; left--, node = draw_node(run))
        cake__send_any(run, node, draw_below(run, 40) == 0 ? 1 + draw_below(run, 300) : CAKE__PATIENCE_MS);
    cake__send_crowd(run, CAKE__PATIENCE_MS);
}

/* ---- The final round --------------------------------------------------------------------------------------------- */

bool cake__has_recovered(const cake__consistent_run_t *run)
{
    return cake__world_now_ns(run->trial->world) >= run->trial->calm_since_ns + CAKE__RECOVERY_NS;
}

void cake__require_success(cake__consistent_run_t *run, cake__trial_node_t *node, cake__demand_t demand)
{
    cake__trial_t *trial = run->trial;
    while (!cake__has_failed(trial)) {
        const bool must_succeed = cake__has_recovered(run);
        cake__pipeline_t *pipeline = cake__send_alone(run, node, demand, CAKE__PATIENCE_MS);
        cake__pipeline_await(pipeline);
        cake__check_datasets(run);
        const bool has_succeeded = run->demands[pipeline->first]->outcome == CAKE__DEMAND_SUCCEEDED;
        if (must_succeed)
            (void)cake__demand_require(run, pipeline->first, has_succeeded, "has failed long after the faults");
        if (has_succeeded || must_succeed)
            return;
        cake__world_run_for(trial->world, POLL_NS);
    }
}

static void remove_memory_limit(cake__consistent_run_t *run)
{
    if (run->policy != NULL)
        cake__require_success(run, draw_node(run), (cake__demand_t){.kind = CAKE__DEMAND_LIMIT_MEMORY});
    run->kinds &= ~(1u << CAKE__DEMAND_LIMIT_MEMORY);
}

static void require_progress(cake__consistent_run_t *run)
{
    const cake__demand_t transaction = {.kind = CAKE__DEMAND_MULTI, .reads = ALL_LOGS, .appends = ALL_LOGS};
    remove_memory_limit(run);
    for (uint32_t i = 0; i < run->trial->node_count; i++)
        cake__require_success(run, run->trial->nodes[i], transaction);
}

/* A node that has restarted before it could store its first voters waits for an existing cluster. That wait lasts for
 * half of the registers' patience (registers.h), and can outlast the recovery from the faults. */
static void await_first_voters(const cake__trial_t *trial)
{
    for (uint64_t ns = 0; cake__lacks_first_voters(trial) && ns < FIRST_VOTERS_NS; ns += POLL_NS)
        cake__world_run_for(trial->world, POLL_NS);
}

/* Returns NULL after reporting a violation. The first pause lets the last messages reach the subscribers. */
static const cake__dataset_t *await_agreement(cake__consistent_run_t *run)
{
    const cake__dataset_t *dataset = NULL;
    await_first_voters(run->trial);
    for (uint64_t waited_ns = 0; dataset == NULL && waited_ns < CAKE__RECOVERY_NS; waited_ns += 2 * POLL_NS) {
        cake__world_run_for(run->trial->world, 2 * POLL_NS);
        cake__check_datasets(run);
        dataset = cake__agreed_dataset(run);
    }
    if (dataset == NULL)
        cake__violation(run->trial, "consistent", "the datasets of the replicas differ");
    return dataset;
}

static void count_outcomes(const cake__consistent_run_t *run, cake_sim_result_t *totals)
{
    for (uint32_t i = 1; i < run->demand_count; i++) {
        const cake__demand_t *demand = run->demands[i];
        totals->reads += demand->reads != 0 && demand->outcome == CAKE__DEMAND_SUCCEEDED;
        if (demand->appends == 0)
            continue;
        totals->writes_asked++;
        totals->writes_acked += demand->outcome == CAKE__DEMAND_SUCCEEDED;
        totals->writes_refused += demand->outcome == CAKE__DEMAND_REJECTED;
        totals->writes_unknown += demand->outcome == CAKE__DEMAND_UNCERTAIN;
    }
}

void cake__check_database(cake__consistent_run_t *run)
{
    cake__check_stalls(run);
    const cake__dataset_t *dataset = cake__has_failed(run->trial) ? NULL : await_agreement(run);
    if (dataset != NULL)
        cake__check_consistent_history(run, dataset);
}

/* Returns false if the history proves nothing, or if no replica is left to compare it with. */
static bool repair_damage(cake__consistent_run_t *run)
{
    cake__trial_t *trial = run->trial;
    if (trial->groups->has_lost_registers && !cake__may_groups_form_twice(trial) && !cake__repair_registers(trial))
        return false;
    cake__check_datasets(run);
    if (!cake__is_any_group_lost(trial))
        return true;
    if (run->sharded != NULL) { /* A rescue of one shard can leave a transaction half applied. */
        (void)cake__waive(trial, "unchecked-final-state", true);
        cake__note(trial, "a group has lost its majority, so the final state is not checked");
        return false;
    }
    cake__forget_outcomes(run, 1);
    if (!cake__rescue_database(run))
        return false;
    require_progress(run);
    return cake__await_recovery(trial);
}

/* The blocked clients are checked first, because a further write could wake them. */
static void run_final_round(cake__consistent_run_t *run)
{
    if (run->sharded != NULL)
        remove_memory_limit(run);
    if (run->sharded != NULL && !cake__sharded_settle(run))
        return;
    const cake__dataset_t *dataset = await_agreement(run);
    if (dataset != NULL)
        cake__check_blocked_clients(run, dataset);
    require_progress(run);
    if (run->has_small_entries)
        cake__require_success(run, draw_node(run), (cake__demand_t){.kind = CAKE__DEMAND_BULK});
    const uint32_t demand_count = run->demand_count;
    if (run->sharded != NULL)
        cake__sharded_check(run);
    else
        cake__run_incidents(run);
    if (run->trial->seed % CLOCK_INCIDENT_ONE_IN == 1 && run->trial->plan.kinds != 0 &&
        (run->trial->options.faults & CAKE_SIM_CLOCK) != 0)
        cake__falsify_one_clock(run);
    if (run->demand_count != demand_count) {
        require_progress(run);
        cake__world_run_for(run->trial->world, GAP_NOTICED_NS);
    }
    cake__check_database(run);
}

static void check_run(void *run, cake_sim_t *sim)
{
    if (repair_damage(run))
        run_final_round(run);
    count_outcomes(run, sim->result);
}

/* ---- Starting and stopping --------------------------------------------------------------------------------------- */

/* With the real limits, only megabytes of data would move a command to a worker, fill a log entry, or give a
 * move several pieces. */
static void draw_limits(cake__consistent_run_t *run)
{
    static const char *const policies[] = {"volatile-lru", "volatile-random", "volatile-ttl", "volatile-lfu"};
    const uint32_t evicting_kinds = 1u << CAKE__DEMAND_FILL_CACHE | 1u << CAKE__DEMAND_LIMIT_MEMORY;
    if (draw_below(run, 4) != 0) {
        run->loop_budget = 16u << draw_below(run, 4);
        run->keys_per_unit = 1 + draw_below(run, 3);
        run->long_scripts_left = 12;
    }
    if (draw_below(run, 3) == 0)
        run->policy = policies[draw_below(run, CAKE_COUNT_OF(policies))];
    run->kinds = run->policy != NULL ? run->kinds | evicting_kinds : run->kinds & ~evicting_kinds;
    run->has_small_entries = draw_below(run, 3) != 0 &&
                             run->trial->options.steps * run->trial->plan.crowd <= SMALL_ENTRY_STEPS_MAX &&
                             run->trial->plan.latency_max_ns <= BULK_LATENCY_NS;
    run->bulks_left = 2;
    if (!run->has_small_entries)
        run->kinds &= ~(1u << CAKE__DEMAND_BULK);
    cake__note(run->trial, "the loop budget is %u, the eviction policy is %s, and log entries are %s",
               (unsigned)run->loop_budget, run->policy != NULL ? run->policy : "unused",
               run->has_small_entries ? "small" : "large");
}

void cake__lower_budget(const cake__consistent_run_t *run, cake__runner_t *runner)
{
    runner->loop_budget = run->loop_budget;
    runner->keys_per_unit = run->keys_per_unit;
}

/* The limit of a record stays, because a record may also carry a megabyte of small entries, or of a snapshot. */
static void lower_limits(const cake__consistent_run_t *run, const cake__consistent_t *consistent)
{
    cake__group_limits_t *limits = &consistent->groups->peers->limits;
    if (run->loop_budget != 0)
        cake__lower_budget(run, consistent->home.runner);
    if (run->has_small_entries) {
        const size_t record_bytes = limits->record_bytes;
        *limits = cake__group_limits(ENTRY_DIVISOR);
        limits->record_bytes = record_bytes;
    }
}

/* Each run leaves out about a quarter of the kinds of requests. */
static void *begin_run(cake_sim_t *sim, void *arg)
{
    static const uint8_t replicas[] = {1, 3, 3, 3, 3, 3, 3, 5};
    cake__consistent_run_t *run = cake__sim_alloc(sizeof *run);
    run->trial = sim;
    run->demand_count = 1;
    run->replicas = replicas[draw_below(run, CAKE_COUNT_OF(replicas))];
    run->kinds = draw_below(run, 2u << CAKE__DEMAND_SUBSCRIBE);
    run->kinds |= draw_below(run, 2u << CAKE__DEMAND_SUBSCRIBE) | 1u << CAKE__DEMAND_COMMAND;
    run->long_scripts_left = draw_below(run, 16) == 0 ? 12 : 1;
    run->bursts_left = draw_below(run, 3) == 0 ? 1 + draw_below(run, sim->options.steps / 2) +
                                                     (sim->plan.has_single_faults ? sim->options.steps / 2 : 0)
                                               : UINT32_MAX;
    run->log_dbs[1] = run->log_dbs[3] = draw_below(run, 2) == 0 ? 0 : 1 + draw_below(run, CAKE_REDIS_DBS_MAX - 1);
    run->scratch_db = run->log_dbs[1] == 1 ? 2 : 1;
    run->has_events = draw_below(run, 2) == 0;
    if (run->replicas >= 3 && sim->options.nodes >= 3) {
        run->leaders_only_read = draw_below(run, 2) == 0;
        run->isolations_left = draw_below(run, 4);
    }
    run->power_cuts_left = draw_below(run, 3);
    draw_limits(run);
    for (unsigned log = 0; log < CAKE__LOGS; log++)
        snprintf(run->log_keys[log], sizeof run->log_keys[log], "log%u", log);
    run->move_tag = "";
    if (cake__has_sharded_workload(sim))
        cake__sharded_begin(run);
    cake__list_init(&run->pipelines);
    cake__observed_group(sim, CAKE_REDIS_GROUP)->replicas = run->replicas;
    cake__note(sim, "the consistent databases have %u replicas", (unsigned)run->replicas);
    return run;
}

static void end_run(void *arg)
{
    cake__consistent_run_t *run = arg;
    while (!cake__list_is_empty(&run->pipelines))
        cake__pipeline_free(CAKE_CONTAINER_OF(run->pipelines.next, cake__pipeline_t, link));
    for (uint32_t i = 1; i < run->demand_count; i++) {
        cake__free(&cake__libc_alloc, run->demands[i]->scanned);
        cake__free(&cake__libc_alloc, run->demands[i]);
    }
    if (run->sharded != NULL)
        cake__free_episodes(run->sharded);
    cake__free(&cake__libc_alloc, run->sharded);
    cake__free(&cake__libc_alloc, run);
}

static int open_port(void *arg, cake_sim_t *sim, uint16_t node_id, cake_node_t *node, cake_store_t *store)
{
    cake__consistent_run_t *run = arg;
    cake_redis_options_t options = CAKE_REDIS_OPTIONS_INIT;
    char address[CAKE_ADDR_TEXT_MAX];
    cake_addr_t addr;
    cake_redis_t *port;
    cake__host_addr(sim->nodes[node_id - 1]->host, CAKE__REDIS_PORT, &addr);
    cake_addr_format(&addr, address);
    options.listen_addr = address;
    options.trusts_network = true;
    cake_redis_db_t dbs[5] = {{.keyspace = CAKE__REDIS_KEYSPACE}, {.number = run->scratch_db, .keyspace = "scratch"}};
    options.dbs = dbs;
    options.db_count = 2;
    if (run->log_dbs[1] != 0)
        dbs[options.db_count++] = (cake_redis_db_t){.number = run->log_dbs[1], .keyspace = "second"};
    if (run->sharded != NULL && run->sharded->swaps) {
        dbs[options.db_count++] = (cake_redis_db_t){.number = run->sharded->swapped_dbs[0], .keyspace = "live"};
        dbs[options.db_count++] = (cake_redis_db_t){.number = run->sharded->swapped_dbs[1], .keyspace = "spare"};
    }
    for (size_t i = 0; i < options.db_count; i++)
        options.consistent_dbs |= 1u << dbs[i].number;
    options.events = run->has_events ? "Kl" : NULL;
    options.groups = cake_sim_groups(sim, node_id);
    options.sharded_dbs = run->sharded != NULL ? cake__sharded_option(run, node_id) : 0;
    options.replicas = run->replicas;
    options.max_memory_policy = run->policy;
    const int err = cake_redis_open(store, &options, &port);
    run->ports[node_id - 1] = err == 0 ? (cake__resp_server_t *)port : NULL;
    if (err != 0)
        return err;
    cake__consistent_t *consistent = &run->ports[node_id - 1]->consistent;
    consistent->home.executor.execute = cake__execute_charged;
    lower_limits(run, consistent);
    return 0;
}

static void forget_port(void *arg, cake_sim_t *sim, uint16_t node_id)
{
    ((cake__consistent_run_t *)arg)->ports[node_id - 1] = NULL;
}

/* cake__trial_groups_plan adds the state machine, whose address is not a constant. */
const cake_sim_workload_t *cake_sim_consistent_workload(void)
{
    static const cake_sim_workload_t workload = {.size = sizeof workload,
                                                 .name = "consistent",
                                                 .begin = begin_run,
                                                 .end = end_run,
                                                 .start = open_port,
                                                 .gone = forget_port,
                                                 .step = send_burst,
                                                 .check = check_run};
    return &workload;
}

const cake_sim_workload_t *cake_sim_sharded_workload(void)
{
    static const char name[] = "sharded"; /* Unlike a literal, the array has an address that no other name shares. */
    static const cake_sim_workload_t workload = {.size = sizeof workload,
                                                 .name = name,
                                                 .begin = begin_run,
                                                 .end = end_run,
                                                 .start = open_port,
                                                 .gone = forget_port,
                                                 .step = send_burst,
                                                 .check = check_run};
    return &workload;
}

/* The operator (operator.h) uses the same Redis ports, but has its own phases. */
const cake_sim_workload_t *cake_sim_operator_workload(void)
{
    static const cake_sim_workload_t workload = {.size = sizeof workload,
                                                 .name = "operator",
                                                 .begin = begin_run,
                                                 .end = end_run,
                                                 .start = open_port,
                                                 .gone = forget_port};
    return &workload;
}

bool cake__has_operator_workload(const cake__trial_t *trial)
{
    if (cake__has_sharded_workload(trial))
        return cake__has_catastrophe(trial) || cake__mix64(trial->seed) % SHARDED_OPERATOR_ONE_IN == 0;
    return trial->workload.begin == begin_run && trial->workload.check == NULL;
}

bool cake__has_sharded_workload(const cake__trial_t *trial)
{
    return trial->workload.name == cake_sim_sharded_workload()->name;
}

bool cake__has_consistent_workload(const cake__trial_t *trial)
{
    return trial->workload.begin == begin_run;
}
