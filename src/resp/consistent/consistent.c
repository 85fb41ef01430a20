#include "resp/consistent/runner.h"

#define TICK_MS          100u
#define COLLECT_PER_TICK 20000u

static cake__resp_server_t *server_of(cake__executor_t *executor)
{
    return CAKE_CONTAINER_OF(executor, cake__resp_server_t, consistent.executor);
}

int cake__consistent_submit(cake__resp_server_t *server, const cake__item_t *item, cake_group_fn fn, void *arg)
{
    cake__buf_t *bytes = &server->consistent.scratch;
    cake__item_encode(item, bytes);
    const int err = bytes->err != 0
                        ? bytes->err
                        : cake__executor_submit(&server->consistent.executor, cake__buf_slice(bytes), fn, arg);
    cake__buf_reuse(bytes);
    return err;
}

bool cake__consistent_is_ready(const cake__resp_server_t *server)
{
    return cake__feed_state(server->consistent.executor.group).hears_leader;
}

static void on_setting_changed(int err, cake_slice_t result, void *arg)
{
    const cake__resp_server_t *server = arg;
    if (err != 0)
        cake__log(server->store->node->log, CAKE_LOG_WARN,
                  "CONFIG SET may not have reached the consistent databases: %s", cake_strerror(err));
}

void cake__consistent_set(cake__resp_server_t *server, cake__shared_setting_t setting, uint64_t value)
{
    cake__buf_t body = {.alloc = server->alloc};
    cake__put_varint(&body, setting);
    cake__put_varint(&body, value);
    const cake__item_t item = {CAKE__ITEM_SETTINGS, .body = cake__buf_slice(&body)};
    const int err = body.err != 0 ? body.err : cake__consistent_submit(server, &item, on_setting_changed, server);
    on_setting_changed(err, cake__slice(NULL, 0), server);
    server->consistent.status.settings[setting] = value;
    cake__buf_free(&body);
}

/* ---- The timer --------------------------------------------------------------------------------------------------- */

static void start_upkeep(cake__resp_server_t *server);

static void on_upkeep_done(int err, cake_slice_t result, void *arg)
{
    cake__resp_server_t *server = arg;
    server->consistent.is_upkeep_running = false;
    if (err == 0)
        start_upkeep(server);
}

static void start_upkeep(cake__resp_server_t *server)
{
    cake__consistent_t *consistent = &server->consistent;
    const cake__dataset_t *dataset = cake__executor_state(&consistent->executor);
    if (consistent->is_upkeep_running || dataset == NULL || consistent->executor.is_busy ||
        cake__executor_leader(&consistent->executor) != server->store->node->id ||
        !cake__upkeep_is_due(consistent->runner, dataset, cake__wall_ms(server->store->env)))
        return;
    consistent->is_upkeep_running =
        cake__consistent_submit(server, &(cake__item_t){.type = CAKE__ITEM_UPKEEP}, on_upkeep_done, server) == 0;
}

static void update_status(cake__resp_server_t *server, const cake__dataset_t *dataset)
{
    cake__consistent_t *consistent = &server->consistent;
    const uint64_t now_ns = cake__now_ns(server->store->env);
    const uint64_t elapsed_ms = (now_ns - consistent->sampled_ns) / CAKE_NS_PER_MS;
    if (dataset != NULL)
        cake__runner_describe(consistent->runner, dataset, &consistent->status);
    if (!consistent->executor.is_busy)
        consistent->runner->status.quorum = cake__executor_quorum(&consistent->executor);
    consistent->peak_bytes = cake__max_u64(consistent->peak_bytes, consistent->status.bytes);
    if (elapsed_ms < 1000)
        return;
    const uint64_t commands = server->commands - cake__min_u64(server->commands, consistent->sampled_commands);
    consistent->commands_per_second = commands * 1000 / elapsed_ms;
    consistent->sampled_commands = server->commands;
    consistent->sampled_ns = now_ns;
}

static void on_tick(void *arg)
{
    cake__resp_server_t *server = arg;
    cake__dataset_t *dataset = cake__executor_state(&server->consistent.executor);
    if (dataset != NULL)
        cake__dataset_collect(dataset, COLLECT_PER_TICK);
    if (!server->step.is_reading) /* INFO in a script on another database reads the status. */
        update_status(server, dataset);
    start_upkeep(server);
    cake__subscriptions_renew(server);
    cake__outage_check(server);
    cake__timer_arm_ms(server->store->env, &server->consistent.timer, TICK_MS);
}

/* ---- Startup and shutdown ---------------------------------------------------------------------------------------- */

static cake__execution_outcome_t execute_item(cake__executor_t *executor, const cake__execution_t *execution)
{
    cake__resp_server_t *server = server_of(executor);
    if (!execution->is_on_worker)
        cake__runner_use_users(server->consistent.runner, server->users);
    const cake__execution_outcome_t outcome = cake__runner_execute(server->consistent.runner, execution);
    if (outcome == CAKE__POSTPONED && !execution->is_on_worker)
        cake__busy_watch(server);
    return outcome;
}

static void on_executor_idle(cake__executor_t *executor)
{
    cake__server_check_ended(server_of(executor));
}

int cake__consistent_init(cake__resp_server_t *server, const cake_redis_options_t *options)
{
    cake__consistent_t *consistent = &server->consistent;
    const char *policy_name = options->max_memory_policy != NULL ? options->max_memory_policy : "noeviction";
    const int policy = cake__arg_index(cake__slice_str(policy_name), cake__eviction_policies);
    if (options->consistent_dbs == 0)
        return 0;
    if (options->groups == NULL || options->consistent_dbs >> CAKE_REDIS_DBS_MAX != 0 || policy < 0)
        return CAKE_EINVAL;
    for (unsigned i = 0; i < CAKE_REDIS_DBS_MAX; i++) {
        cake__resp_db_t *db = &server->dbs[i];
        if ((options->consistent_dbs >> i & 1) != 0)
            cake__db_make_consistent(db);
        if (db->is_consistent && (!db->is_there || db->is_cache || db->is_strong || db->level != CAKE_NONE))
            return CAKE_EINVAL;
    }
    *consistent = (cake__consistent_t){
        .dbs = options->consistent_dbs,
        .groups = options->groups,
        .replicas = options->replicas,
        .script_timeout_ms = (uint64_t)server->script_timeout_ms,
        .executor = {.execute = execute_item,
                     .on_committed = cake__notices_note,
                     .on_skipped = cake__notices_skip,
                     .wants_effects = cake__notices_are_wanted,
                     .is_client_write = cake__is_client_write,
                     .on_reset = cake__notices_reset,
                     .on_idle = on_executor_idle},
        .status.settings = {server->events, options->max_memory_bytes, (uint64_t)policy, CAKE__STREAM_BATCH},
        .timer = CAKE_TIMER_INIT(on_tick, server),
        .scratch.alloc = server->alloc,
        .changes.alloc = server->alloc,
        .messages.alloc = server->alloc};
    consistent->runner = cake__runner_new(server);
    return consistent->runner == NULL ? CAKE_ENOMEM : 0;
}

/* The first node creates the group alone, and the group grows as other nodes join. */
int cake__consistent_start(cake__resp_server_t *server)
{
    cake__consistent_t *consistent = &server->consistent;
    const cake_group_options_t options = {sizeof options, .replicas = consistent->replicas, .min_replicas = 1};
    int err = cake__outage_start(server);
    if (err != 0 || consistent->dbs == 0)
        return err;
    err = cake__executor_attach(&consistent->executor, consistent->groups, CAKE_REDIS_GROUP, &options);
    if (err == 0)
        cake__timer_arm_ms(server->store->env, &consistent->timer, 0);
    return err;
}

void cake__consistent_stop(cake__resp_server_t *server)
{
    cake__outage_stop(server);
    if (server->consistent.dbs == 0)
        return;
    server->store->env->ops->timer_cancel(server->store->env, &server->consistent.timer);
    server->store->env->ops->timer_cancel(server->store->env, &server->consistent.busy.timer);
    cake__executor_detach(&server->consistent.executor);
}

void cake__consistent_free(cake__resp_server_t *server)
{
    if (server->consistent.dbs == 0)
        return;
    cake__runner_free(server->consistent.runner);
    cake__buf_free(&server->consistent.scratch);
    cake__buf_free(&server->consistent.changes);
    cake__buf_free(&server->consistent.messages);
}
