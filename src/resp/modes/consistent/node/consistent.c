#include "resp/modes/consistent/control/control.h"
#include "resp/modes/consistent/node/saving.h"
#include "resp/modes/consistent/routing/wakeups.h"
#include "store/frontend.h"

#define TICK_MS          100u
#define COLLECTED_BLOCKS 256u /* The collector reads the clock after freeing this many blocks. */
#define COLLECTED_ROUNDS 32u
#define NAMES_KEPT_MS    300000u /* The sorted index of keys is freed this long after the last ordered scan. */

static void on_setting_changed(int err, cake_slice_t result, void *arg)
{
    const cake__consistent_t *consistent = arg;
    if (err != 0)
        cake__log(consistent->store->node->log, CAKE_LOG_WARN,
                  "CONFIG SET may not have reached the consistent databases: %s", cake_strerror(err));
}

void cake__consistent_set(cake__consistent_t *consistent, cake__shared_setting_t setting, uint64_t value)
{
    CAKE_ASSERT(setting < CAKE__SETTINGS);
    cake__buf_t body = {.alloc = consistent->alloc};
    cake__put_varint(&body, setting);
    cake__put_varint(&body, value);
    const cake__item_t item = {CAKE__ITEM_SETTINGS, .body = cake__buf_slice(&body)};
    const int err =
        body.err != 0 ? body.err : cake__consistent_submit(consistent, &item, on_setting_changed, consistent);
    on_setting_changed(err, cake__slice(NULL, 0), consistent);
    consistent->status.settings[setting] = value;
    cake__buf_free(&body);
}

/* ---- The timer --------------------------------------------------------------------------------------------------- */

static void start_maintenance(cake__shard_t *shard);

/* Keys that are due may be locked, so maintenance that has made no progress continues only at the next tick. */
static void on_maintenance_done(int err, cake_slice_t result, void *arg)
{
    cake__shard_t *shard = arg;
    const cake__dataset_t *dataset = cake__executor_state(&shard->executor);
    const cake__shard_state_t *shard_state = cake__shard_state_of(shard);
    CAKE_ASSERT(shard->is_maintenance_running);
    shard->is_maintenance_running = false;
    if (err == 0 && dataset != NULL &&
        (dataset->version != shard->maintenance_version ||
         (shard_state != NULL && !shard->runner->is_split &&
          (shard_state->sweep_cursor != 0 || shard_state->size_scan.bucket_bytes != NULL))))
        start_maintenance(shard);
}

static void start_maintenance(cake__shard_t *shard)
{
    const cake_store_t *store = shard->consistent->store;
    const cake__dataset_t *dataset = cake__executor_state(&shard->executor);
    const cake__shard_state_t *shard_state = cake__shard_state_of(shard);
    const uint64_t now_ns = cake__now_ns(store->env);
    if (shard->is_maintenance_running || dataset == NULL || shard->executor.is_busy ||
        cake__executor_leader(&shard->executor) != store->node->id ||
        !(cake__runner_needs_maintenance(shard->runner, dataset, cake__cluster_time_ms(shard->consistent->groups)) ||
          (shard_state != NULL &&
           (cake__sweep_is_due(shard_state, now_ns) || cake__size_scan_is_due(shard_state, now_ns)))))
        return;
    shard->maintenance_version = dataset->version;
    shard->is_maintenance_running =
        cake__shard_submit(shard, &(cake__item_t){.type = CAKE__ITEM_MAINTENANCE}, on_maintenance_done, shard) == 0;
}

static void update_status(cake__consistent_t *consistent, const cake__dataset_t *dataset)
{
    const uint64_t now_ns = cake__now_ns(consistent->store->env);
    const uint64_t elapsed_ms = (now_ns - consistent->sampled_ns) / CAKE_NS_PER_MS;
    if (dataset != NULL)
        cake__runner_describe(consistent->home.runner, dataset, &consistent->status);
    consistent->peak_bytes = cake__max_u64(consistent->peak_bytes, consistent->status.bytes);
    if (elapsed_ms < 1000)
        return;
    const uint64_t commands =
        consistent->context->commands - cake__min_u64(consistent->context->commands, consistent->sampled_commands);
    consistent->commands_per_second = commands * 1000 / elapsed_ms;
    consistent->sampled_commands = consistent->context->commands;
    consistent->sampled_ns = now_ns;
}

/* The time to free a block varies widely with the state of the caches and the allocator, so a turn ends after 1 ms. */
static void collect_garbage(void *arg)
{
    cake__consistent_t *consistent = arg;
    const uint64_t end_ns = cake__now_ns(consistent->store->env) + CAKE_NS_PER_MS;
    unsigned rounds = 0;
    CAKE__SHARDS_FOR_EACH(shard, &consistent->sharding)
    {
        cake__dataset_t *dataset = cake__executor_state(&shard->executor);
        while (dataset != NULL && cake__garbage_collect(&dataset->garbage, COLLECTED_BLOCKS)) {
            if (++rounds == COLLECTED_ROUNDS || cake__now_ns(consistent->store->env) >= end_ns) {
                cake__timer_arm_ms(consistent->store->env, &consistent->collector, 1);
                return;
            }
        }
    }
}

static void drop_unused_names(cake__dataset_t *dataset, uint64_t now_ms)
{
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        if (dataset->dbs[db]->named_until != 0 && now_ms - dataset->dbs[db]->scanned_ms > NAMES_KEPT_MS)
            cake__dataset_drop_names(dataset, db);
    }
}

static void tick_shard(cake__shard_t *shard)
{
    cake__dataset_t *dataset = cake__executor_state(&shard->executor);
    if (dataset != NULL)
        drop_unused_names(dataset, cake__import_clock_now(dataset, cake__cluster_time_ms(shard->consistent->groups)));
    if (!shard->executor.is_busy)
        shard->runner->status.quorum = cake__executor_quorum(&shard->executor);
    if (dataset != NULL && shard->number != CAKE__HOME)
        cake__saving_follow(shard, dataset);
    cake__shard_report_usage(shard);
    start_maintenance(shard);
}

/* A replica that is busy keeps the previous result. */
static void review_fences(cake__consistent_t *consistent)
{
    const cake__dataset_t *dataset = cake__executor_state(&consistent->home.executor);
    if (dataset == NULL && cake__executor_quorum(&consistent->home.executor) != 0)
        return;
    cake__fences_classify(dataset, consistent->dbs, &consistent->converting_dbs, &consistent->exported_dbs);
    consistent->loading_dbs = cake__fences_find_loading(dataset);
}

static void on_tick(void *arg)
{
    cake__consistent_t *consistent = arg;
    collect_garbage(consistent);
    if (!consistent->context->phase.is_reading) /* INFO in a script on another database reads the status. */
        update_status(consistent, cake__executor_state(&consistent->home.executor));
    cake__saving_tick(consistent);
    CAKE__SHARDS_FOR_EACH(shard, &consistent->sharding)
    tick_shard(shard);
    cake__control_tick(consistent);
    cake__messages_release(consistent);
    cake__subscriptions_renew(consistent);
    review_fences(consistent);
    cake__outage_check(consistent);
    cake__timer_arm_ms(consistent->store->env, &consistent->timer, TICK_MS);
}

/* ---- Startup and shutdown ---------------------------------------------------------------------------------------- */

cake__execution_outcome_t cake__consistent_execute(cake__executor_t *executor, const cake__execution_t *execution)
{
    cake__shard_t *shard = cake__shard_of(executor);
    cake__consistent_t *consistent = shard->consistent;
    if (!execution->is_on_worker && execution->is_first) {
        cake__runner_use_users(shard->runner, consistent->context->users);
        if (shard->dbs_version != consistent->dbs_version)
            cake__runner_use_dbs(shard->runner, consistent->context, consistent->dbs);
        shard->dbs_version = consistent->dbs_version;
        shard->runner->direct.has_ranges = cake__store_understands(consistent->store, CAKE__FEATURE_RANGES);
        shard->runner->has_copy_effect = cake__store_understands(consistent->store, CAKE__FEATURE_PIPELINES);
        shard->runner->has_deletions_effect = cake__store_understands(consistent->store, CAKE__FEATURE_DELETIONS);
        shard->runner->has_shared_locks = cake__store_understands(consistent->store, CAKE__FEATURE_SHARED_LOCKS);
    }
    shard->runner->number = execution->number;
    const cake__execution_outcome_t outcome = cake__runner_execute(shard->runner, execution);
    if (outcome == CAKE__POSTPONED && !execution->is_on_worker && !execution->is_on_replica &&
        shard->number == CAKE__HOME)
        cake__busy_watch(consistent);
    if (!execution->is_on_worker)
        cake__wakeups_schedule(shard);
    return outcome;
}

static void on_executor_idle(cake__executor_t *executor)
{
    cake__wakeups_schedule(cake__shard_of(executor));
    cake__resp_context_check_closed(cake__shard_of(executor)->consistent->context);
}

static bool need_feature(cake_slice_t effects, cake__feature_t feature)
{
    CAKE_ASSERT(feature == CAKE__FEATURE_RANGES || feature == CAKE__FEATURE_PIPELINES ||
                feature == CAKE__FEATURE_DELETIONS);
    return cake__effects_newest_type(effects) >= (feature == CAKE__FEATURE_RANGES      ? CAKE__EFFECT_SLOW
                                                  : feature == CAKE__FEATURE_PIPELINES ? CAKE__EFFECT_COPY
                                                                                       : CAKE__EFFECT_DELETIONS);
}

static const cake__executor_t executor_callbacks = {.execute = cake__consistent_execute,
                                                    .on_committed = cake__notices_note,
                                                    .on_skipped = cake__notices_skip,
                                                    .wants_effects = cake__notices_are_wanted,
                                                    .is_client_write = cake__is_client_write,
                                                    .need_feature = need_feature,
                                                    .abridge = cake__notices_abridge,
                                                    .on_reset = cake__notices_reset,
                                                    .on_idle = on_executor_idle};

void cake__consistent_init(cake__consistent_t *consistent, cake__resp_context_t *context)
{
    *consistent = (cake__consistent_t){context, context->store, context->alloc};
    context->consistent = consistent;
}

void cake__consistent_adopt(cake__resp_db_t *db)
{
    db->mode = &cake__consistent_mode;
    db->capabilities = CAKE__DATASET_CAPABILITIES;
}

void cake__consistent_set_dbs(cake__consistent_t *consistent, uint32_t dbs, uint32_t sharded_dbs)
{
    consistent->dbs = dbs;
    consistent->dbs_version++;
    consistent->sharding.option_dbs = sharded_dbs;
}

int cake__consistent_open(cake__consistent_t *consistent, const cake_redis_options_t *options)
{
    cake__resp_context_t *context = consistent->context;
    const char *policy_name = options->max_memory_policy != NULL ? options->max_memory_policy : "noeviction";
    const int policy = cake__arg_index(cake__slice_str(policy_name), cake__eviction_policies);
    CAKE_ASSERT(!cake__consistent_is_open(consistent) && options->groups != NULL);
    if (policy < 0)
        return CAKE_EINVAL;
    *consistent = (cake__consistent_t){
        .context = context,
        .store = context->store,
        .alloc = context->alloc,
        .dbs = options->consistent_dbs,
        .groups = options->groups,
        .replicas = options->replicas,
        .script_timeout_ms = (uint64_t)context->script_timeout_ms,
        .status.settings = {context->events, options->max_memory_bytes, (uint64_t)policy, CAKE__STREAM_BATCH},
        .timer = CAKE_TIMER_INIT(on_tick, consistent),
        .collector = CAKE_TIMER_INIT(collect_garbage, consistent),
        .sharding.wakeup_timer = CAKE_TIMER_INIT(cake__wakeups_send, consistent),
        .scratch.alloc = consistent->alloc,
        .changes.alloc = consistent->alloc,
        .signals.alloc = consistent->alloc,
        .messages.alloc = consistent->alloc};
    cake__list_init(&consistent->held);
    cake__list_init(&consistent->ended_postponements);
    const int err = cake__shards_init(consistent, options->sharded_dbs, &executor_callbacks);
    consistent->home.executor.locker = &cake__shard_locker;
    return err;
}

/* The first node of a cluster creates the group alone, and the group grows as other nodes join. */
int cake__consistent_start(cake__consistent_t *consistent)
{
    const cake_group_options_t options = {sizeof options, .replicas = consistent->replicas, .min_replicas = 1};
    if (!cake__consistent_is_open(consistent))
        return 0;
    cake__outage_postpone(consistent);
    consistent->home.unit.has_buckets = true;
    const int err = cake__executor_attach(&consistent->home.executor, consistent->groups, CAKE_REDIS_GROUP,
                                          CAKE_REDIS_GROUP, &options);
    consistent->home.runner->is_durable = cake__executor_is_durable(&consistent->home.executor);
    if (err == 0)
        cake__timer_arm_ms(consistent->store->env, &consistent->timer, 0);
    return err;
}

void cake__consistent_stop(cake__consistent_t *consistent)
{
    if (!cake__consistent_is_open(consistent))
        return;
    consistent->store->env->ops->timer_cancel(consistent->store->env, &consistent->timer);
    consistent->store->env->ops->timer_cancel(consistent->store->env, &consistent->collector);
    consistent->store->env->ops->timer_cancel(consistent->store->env, &consistent->busy.timer);
    cake__control_stop(consistent);
    consistent->store->env->ops->timer_cancel(consistent->store->env, &consistent->sharding.wakeup_timer);
}

void cake__consistent_free(cake__consistent_t *consistent)
{
    if (!cake__consistent_is_open(consistent))
        return;
    cake__shards_free(consistent);
    cake__buf_free(&consistent->scratch);
    cake__buf_free(&consistent->changes);
    cake__buf_free(&consistent->signals);
    cake__buf_free(&consistent->messages);
}
