/* consistent_workload.c has the hooks of the workload for consistent Redis databases. See consistent.h. */
#include "sim/consistent.h"

#define PATIENCE_MS   15000u
#define RECOVERY_NS   (15 * CAKE__SECOND_NS) /* Requests may still fail for this long after the faults. */
#define POLL_NS       (CAKE__SECOND_NS / 2)
#define FINAL_DEMANDS 2000u /* The last step and the final rounds need fewer requests than this. */
#define ALL_LOGS      ((1u << CAKE__LOGS) - 1)

static uint32_t draw_below(const cake__consistent_run_t *run, uint64_t bound)
{
    return (uint32_t)cake__below(run->trial, CAKE__TRIAL_DRAW_WORKLOAD, bound);
}

/* ---- Requests ---------------------------------------------------------------------------------------------------- */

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
static cake__demand_kind_t draw_kind(cake__consistent_run_t *run)
{
    static const uint8_t weights[] = {
        [CAKE__DEMAND_COMMAND] = 16,       [CAKE__DEMAND_MULTI] = 6,   [CAKE__DEMAND_SCRIPT] = 4,
        [CAKE__DEMAND_LONG_SCRIPT] = 1,    [CAKE__DEMAND_WATCH] = 4,   [CAKE__DEMAND_PUSH] = 7,
        [CAKE__DEMAND_FAILING_SCRIPT] = 1, [CAKE__DEMAND_POP] = 5,     [CAKE__DEMAND_MOVE] = 5,
        [CAKE__DEMAND_SET_TTL] = 1,        [CAKE__DEMAND_GET_TTL] = 8, [CAKE__DEMAND_PUBLISH] = 1};
    for (;;) {
        const cake__demand_kind_t kind = draw_below(run, CAKE_COUNT_OF(weights));
        if ((run->kinds >> kind & 1) == 0 || draw_below(run, weights[CAKE__DEMAND_COMMAND]) >= weights[kind])
            continue;
        if (kind == CAKE__DEMAND_LONG_SCRIPT && --run->long_scripts_left == 0)
            run->kinds &= ~(1u << kind);
        return kind == CAKE__DEMAND_GET_TTL && run->latest_ttl == 0 ? CAKE__DEMAND_SET_TTL : kind;
    }
}

static bool believes_it_leads(const cake__consistent_run_t *run, const cake__trial_node_t *node)
{
    const cake__resp_server_t *port = run->ports[node->id - 1];
    return node->state == CAKE__IS_UP && port != NULL && cake__executor_leader(&port->consistent.executor) == node->id;
}

static void add_any_demand(cake__pipeline_t *pipeline)
{
    cake__consistent_run_t *run = pipeline->run;
    if (run->leaders_only_read && believes_it_leads(run, pipeline->node)) {
        (void)cake__pipeline_add(pipeline,
                                 (cake__demand_t){.kind = CAKE__DEMAND_MULTI, .reads = 1 + draw_below(run, ALL_LOGS)});
        return;
    }
    cake__demand_t demand = {.kind = draw_kind(run)};
    if (demand.kind == CAKE__DEMAND_WATCH) {
        add_watched_transaction(pipeline);
        return;
    }
    if (demand.kind < CAKE__DEMAND_WATCH)
        demand = draw_transaction(run, demand.kind);
    else if (demand.kind == CAKE__DEMAND_PUSH)
        demand.target = draw_below(run, 2);
    else if (demand.kind == CAKE__DEMAND_GET_TTL)
        demand.target = run->latest_ttl;
    else if (demand.kind == CAKE__DEMAND_SET_TTL || draw_below(run, 3) == 0)
        demand.duration_ms = 1 + draw_below(run, 1000);
    const uint32_t number = cake__pipeline_add(pipeline, demand);
    if (demand.kind == CAKE__DEMAND_SET_TTL)
        run->latest_ttl = number;
}

static cake__trial_node_t *draw_node(const cake__consistent_run_t *run)
{
    return run->trial->nodes[draw_below(run, run->trial->node_count)];
}

static cake__pipeline_t *send_alone(cake__consistent_run_t *run, cake__trial_node_t *node, cake__demand_t demand,
                                    uint64_t patience_ms)
{
    cake__pipeline_t *pipeline = cake__pipeline_new(run, node);
    (void)cake__pipeline_add(pipeline, demand);
    cake__pipeline_send(pipeline, patience_ms);
    return pipeline;
}

static void wake_waiter(void *arg)
{
    const cake__pipeline_t *waiter = arg;
    cake__consistent_run_t *run = waiter->run;
    if (run->trial->is_chaotic && run->demand_count < CAKE__DEMANDS_MAX - FINAL_DEMANDS)
        (void)send_alone(run, draw_node(run), (cake__demand_t){.kind = CAKE__DEMAND_WAKE, .target = waiter->first},
                         PATIENCE_MS);
}

static void start_waiter(cake__consistent_run_t *run, cake__trial_node_t *node, uint64_t delay_ms)
{
    cake__world_t *world = run->trial->world;
    cake__world_at(world, cake__world_now_ns(world) + delay_ms * CAKE_NS_PER_MS, wake_waiter,
                   send_alone(run, node, (cake__demand_t){.kind = CAKE__DEMAND_WAIT}, 0));
}

/* Random faults seldom expose a stale or uncommitted read. An isolated leader can serve a stale read until it steps
 * down. Followers with full disks confirm the leadership but not the writes, which a power cut then destroys. */
static void aim_fault(cake__consistent_run_t *run, cake__trial_node_t *leader)
{
    const uint32_t choice = draw_below(run, 16);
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
    if (run->bursts_left == 0 || run->demand_count >= CAKE__DEMANDS_MAX - FINAL_DEMANDS)
        return;
    if (--run->bursts_left == 0) {
        const uint64_t delay_ms = draw_below(run, 8000);
        for (uint32_t i = 0; i < sim->node_count; i++)
            start_waiter(run, sim->nodes[i], delay_ms);
        return;
    }
    if (believes_it_leads(run, node))
        aim_fault(run, node);
    if ((run->kinds >> CAKE__DEMAND_WAIT & 1) != 0 && draw_below(run, 10) == 0)
        start_waiter(run, node, draw_below(run, 1u << draw_below(run, 12)));
    if ((run->kinds >> CAKE__DEMAND_SUBSCRIBE & 1) != 0 && draw_below(run, 25) == 0)
        (void)send_alone(run, node, (cake__demand_t){.kind = CAKE__DEMAND_SUBSCRIBE},
                         draw_below(run, 2) == 0 ? 0 : 1 + draw_below(run, 3000));
    for (uint32_t left = 1 + draw_below(run, 2); left > 0; left--, node = draw_node(run)) {
        cake__pipeline_t *pipeline = cake__pipeline_new(run, node);
        for (uint32_t count = 1 + draw_below(run, 4); count > 0; count--)
            add_any_demand(pipeline);
        cake__pipeline_send(pipeline, draw_below(run, 40) == 0 ? 1 + draw_below(run, 300) : PATIENCE_MS);
    }
}

/* ---- The final round --------------------------------------------------------------------------------------------- */

static bool is_pipeline_closed(void *pipeline)
{
    return ((const cake__pipeline_t *)pipeline)->is_closed;
}

static void require_progress(cake__consistent_run_t *run, cake__trial_node_t *node)
{
    cake__trial_t *trial = run->trial;
    const cake__demand_t transaction = {.kind = CAKE__DEMAND_MULTI, .reads = ALL_LOGS, .appends = ALL_LOGS};
    while (!cake__has_failed(trial)) {
        const bool must_succeed = cake__world_now_ns(trial->world) >= trial->calm_since_ns + RECOVERY_NS;
        cake__pipeline_t *pipeline = send_alone(run, node, transaction, PATIENCE_MS);
        (void)cake__world_run_until(trial->world, is_pipeline_closed, pipeline, CAKE_NEVER);
        const bool has_succeeded = run->demands[pipeline->first]->outcome == CAKE__DEMAND_SUCCEEDED;
        if (must_succeed)
            (void)cake__demand_require(run, pipeline->first, has_succeeded, "has failed long after the faults");
        if (has_succeeded || must_succeed)
            return;
        cake__world_run_for(trial->world, POLL_NS);
    }
}

/* Returns NULL after reporting a violation. The first pause lets the last messages reach the subscribers. */
static const cake__dataset_t *await_agreement(cake__consistent_run_t *run)
{
    const cake__dataset_t *dataset = NULL;
    for (uint64_t waited_ns = 0; dataset == NULL && waited_ns < RECOVERY_NS; waited_ns += 2 * POLL_NS) {
        cake__world_run_for(run->trial->world, 2 * POLL_NS);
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

/* The blocked clients are checked first, because a further write could wake them. */
static void check_run(void *arg, cake_sim_t *sim)
{
    cake__consistent_run_t *run = arg;
    const cake__dataset_t *dataset = await_agreement(run);
    if (dataset != NULL)
        cake__check_blocked_clients(run, dataset);
    for (uint32_t i = 0; i < sim->node_count; i++)
        require_progress(run, sim->nodes[i]);
    if (!cake__has_failed(sim) && (dataset = await_agreement(run)) != NULL)
        cake__check_consistent_history(run, dataset);
    count_outcomes(run, sim->result);
}

/* ---- Starting and stopping --------------------------------------------------------------------------------------- */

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
    run->bursts_left = draw_below(run, 3) == 0 ? 1 + draw_below(run, sim->options.steps / 2) : UINT32_MAX;
    run->log_dbs[1] = run->log_dbs[3] = draw_below(run, 2) == 0 ? 0 : 1 + draw_below(run, CAKE_REDIS_DBS_MAX - 1);
    run->has_events = draw_below(run, 2) == 0;
    if (run->replicas >= 3 && sim->options.nodes >= 3) {
        run->leaders_only_read = draw_below(run, 2) == 0;
        run->isolations_left = draw_below(run, 4);
    }
    run->power_cuts_left = draw_below(run, 3);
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
    for (uint32_t i = 1; i < run->demand_count; i++)
        cake__free(&cake__libc_alloc, run->demands[i]);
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
    const cake_redis_db_t dbs[] = {{.keyspace = CAKE__REDIS_KEYSPACE},
                                   {.number = run->log_dbs[1], .keyspace = "second"}};
    options.dbs = dbs;
    options.db_count = run->log_dbs[1] == 0 ? 1 : 2;
    options.events = run->has_events ? "Kl" : NULL;
    options.groups = cake_sim_groups(sim, node_id);
    options.consistent_dbs = 1u | 1u << run->log_dbs[1];
    options.replicas = run->replicas;
    const int err = cake_redis_open(store, &options, &port);
    run->ports[node_id - 1] = err == 0 ? (cake__resp_server_t *)port : NULL;
    return err;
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

bool cake__has_consistent_workload(const cake__trial_t *trial)
{
    return trial->workload.begin == begin_run;
}
