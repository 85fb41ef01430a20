#include "group/group.h"
#include "resp/modes/consistent/shards/owners.h"
#include "store/frontend.h"

#include <inttypes.h>

static uint64_t now_ns_of(const cake__consistent_t *consistent)
{
    return cake__now_ns(consistent->store->env);
}

/* ---- The structs of the shards ----------------------------------------------------------------------------------- */

cake__runner_t *cake__shard_new_runner(const cake__shard_t *shard)
{
    const cake__consistent_t *consistent = shard->consistent;
    return cake__runner_new(&(cake__runner_options_t){
        .context = consistent->context,
        .dbs = consistent->dbs,
        .executor = &shard->executor,
        .shard_number = shard->number,
        .script_timeout_ms = consistent->script_timeout_ms,
        .defaults = shard->number == CAKE__HOME ? consistent->status.settings : consistent->home.runner->defaults});
}

static int init_shard(cake__shard_t *shard, cake__consistent_t *consistent, uint16_t number)
{
    *shard = (cake__shard_t){.consistent = consistent, .number = number, .executor = *consistent->sharding.callbacks};
    if (number == CAKE__HOME)
        shard->executor.abridge = NULL;
    cake__list_init(&shard->link);
    shard->holdings.claims.alloc = shard->holdings.transactions.alloc = consistent->alloc;
    shard->runner = cake__shard_new_runner(shard);
    return shard->runner == NULL ? CAKE_ENOMEM : 0;
}

cake__shard_t *cake__shards_find(const cake__consistent_t *consistent, uint16_t number)
{
    if (number == CAKE__HOME)
        return cake__shards_next(&consistent->sharding, &consistent->sharding.shards);
    return cake__map_get_u64(&consistent->sharding.by_number, number);
}

static cake__shard_t *open_shard(cake__consistent_t *consistent, uint64_t seed, uint16_t own_number, uint16_t number)
{
    cake__sharding_t *sharding = &consistent->sharding;
    cake__shard_t *shard = cake__shards_find(consistent, number);
    char name[CAKE_GROUP_NAME_MAX + 1];
    if (shard != NULL || seed == 0 || sharding->is_stopped ||
        (shard = cake__malloc(consistent->alloc, sizeof *shard)) == NULL)
        return shard;
    cake__shard_name_format(seed, own_number, name);
    if (init_shard(shard, consistent, number) != 0 || cake__map_put_u64(&sharding->by_number, number, shard) != 0 ||
        cake__executor_attach(&shard->executor, consistent->groups, name, NULL, NULL) != 0) {
        (void)cake__map_remove_u64(&sharding->by_number, number);
        cake__runner_free(shard->runner);
        cake__free(consistent->alloc, shard);
        return NULL;
    }
    shard->runner->shard_state.number = shard->own_number = own_number;
    shard->seed = seed;
    shard->attached_ns = now_ns_of(consistent);
    shard->runner->is_durable = cake__executor_is_durable(&shard->executor);
    shard->runner->loop_budget = consistent->home.runner->loop_budget;
    shard->runner->keys_per_unit = consistent->home.runner->keys_per_unit;
    shard->executor.execute = consistent->home.executor.execute;
    cake__list_push_back(&sharding->shards, &shard->link);
    return shard;
}

cake__shard_t *cake__shards_open(cake__consistent_t *consistent, uint16_t number)
{
    return open_shard(consistent, number < CAKE__STRAY ? consistent->sharding.seed : 0, number, number);
}

cake__shard_t *cake__shards_open_stray(cake__consistent_t *consistent, uint64_t seed, uint16_t number)
{
    CAKE_ASSERT(seed != consistent->sharding.seed);
    CAKE__SHARDS_FOR_EACH(shard, &consistent->sharding)
    {
        if (shard->seed == seed && shard->own_number == number && shard->number >= CAKE__STRAY)
            return shard;
    }
    for (unsigned unused = CAKE__STRAY; unused <= UINT16_MAX; unused++) {
        if (cake__shards_find(consistent, (uint16_t)unused) == NULL)
            return open_shard(consistent, seed, number, (uint16_t)unused);
    }
    return NULL;
}

void cake__shards_open_known(cake__consistent_t *consistent)
{
    const cake__sharding_t *sharding = &consistent->sharding;
    for (size_t i = 1; i < sharding->plan.count; i++)
        (void)cake__shards_open(consistent, sharding->plan.shards[i].number);
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        for (unsigned bucket = 0; sharding->maps.dbs[db] != NULL && bucket < CAKE__BUCKETS; bucket++)
            (void)cake__shards_open(consistent, sharding->maps.dbs[db]->owners[bucket]);
    }
}

void cake__shard_release(cake__shard_t *shard)
{
    cake__sharding_t *sharding = &shard->consistent->sharding;
    CAKE_ASSERT(shard->number != CAKE__HOME);
    (void)cake__map_remove_u64(&sharding->by_number, shard->number);
    cake__list_remove(&shard->link);
    cake__list_push_back(&sharding->released, &shard->link);
    cake__executor_detach(&shard->executor);
    shard->consistent->store->env->ops->timer_cancel(shard->consistent->store->env, &shard->mover.timer);
}

static void release_all_shards(cake__consistent_t *consistent)
{
    while (consistent->sharding.shards.prev != &consistent->home.link)
        cake__shard_release(CAKE_CONTAINER_OF(consistent->sharding.shards.prev, cake__shard_t, link));
}

static void clear_shard(cake__shard_t *shard)
{
    cake__buf_free(&shard->delayed);
    cake__buf_free(&shard->holdings.transactions);
    cake__bucket_maps_free(&shard->holdings.claims);
    cake__runner_free(shard->runner);
}

static void free_released_shards(cake__consistent_t *consistent)
{
    CAKE_LIST_FOR_EACH_SAFE(link, &consistent->sharding.released)
    {
        cake__shard_t *shard = CAKE_CONTAINER_OF(link, cake__shard_t, link);
        if (shard->executor.is_busy || shard->calls > 0)
            continue;
        cake__list_remove(link);
        clear_shard(shard);
        cake__free(consistent->alloc, shard);
    }
}

bool cake__shards_are_busy(const cake__consistent_t *consistent)
{
    const cake__list_t *lists[] = {&consistent->sharding.shards, &consistent->sharding.released};
    for (size_t i = 0; i < CAKE_COUNT_OF(lists) && cake__consistent_is_open(consistent); i++) {
        CAKE_LIST_FOR_EACH(link, lists[i])
        {
            if (CAKE_CONTAINER_OF(link, cake__shard_t, link)->executor.is_busy)
                return true;
        }
    }
    return false;
}

cake__shard_state_t *cake__shard_state_of(const cake__shard_t *shard)
{
    const cake__dataset_t *dataset = cake__executor_state(&shard->executor);
    return dataset != NULL && !shard->executor.is_busy &&
                   cake__executor_leader(&shard->executor) == shard->consistent->store->node->id &&
                   cake__shard_state_is_current(&shard->runner->shard_state, dataset)
               ? &shard->runner->shard_state
               : NULL;
}

/* ---- What this node knows ---------------------------------------------------------------------------------------- */

static void update_routed_dbs(cake__consistent_t *consistent)
{
    cake__sharding_t *sharding = &consistent->sharding;
    atomic_store(&sharding->dbs, sharding->home_dbs | sharding->scattered_dbs);
    consistent->home.executor.needs_shards |= atomic_load(&sharding->dbs) != 0;
}

void cake__shards_learn_maps(cake__consistent_t *consistent, cake_slice_t maps)
{
    cake__sharding_t *sharding = &consistent->sharding;
    (void)cake__bucket_maps_merge(&sharding->maps, maps);
    uint64_t epoch_sum = 0;
    sharding->scattered_dbs = 0;
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        const cake__bucket_map_t *map = sharding->maps.dbs[db];
        for (unsigned bucket = 0; map != NULL && bucket < CAKE__BUCKETS; bucket++) {
            CAKE_ASSERT(map->epochs[bucket] > 0 || map->owners[bucket] == CAKE__HOME); /* Only a move names a shard. */
            sharding->scattered_dbs |= (uint32_t)(map->owners[bucket] != CAKE__HOME) << db;
            epoch_sum += map->epochs[bucket];
        }
    }
    if (epoch_sum != sharding->epoch_sum)
        sharding->learned_ns = now_ns_of(consistent);
    sharding->epoch_sum = epoch_sum;
    update_routed_dbs(consistent);
}

bool cake__shards_own_buckets(const cake__consistent_t *consistent, uint16_t number)
{
    const cake__sharding_t *sharding = &consistent->sharding;
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        for (unsigned bucket = 0; sharding->maps.dbs[db] != NULL && bucket < CAKE__BUCKETS; bucket++) {
            if (sharding->maps.dbs[db]->owners[bucket] == number)
                return true;
        }
    }
    return false;
}

bool cake__consistent_is_sharded(const cake__consistent_t *consistent, unsigned db)
{
    return (atomic_load_explicit(&consistent->sharding.dbs, memory_order_relaxed) >> db & 1) != 0;
}

uint16_t cake__consistent_slot_leader(const cake__consistent_t *consistent, unsigned db, unsigned slot)
{
    if (consistent->dbs == 0)
        return 0;
    const cake__shard_t *shard = cake__shards_find(
        consistent, cake__bucket_owner(&consistent->sharding.maps, db, slot / CAKE__SLOTS_PER_BUCKET));
    return shard == NULL ? 0 : cake__executor_leader(&shard->executor);
}

/* ---- Envelopes --------------------------------------------------------------------------------------------------- */

bool cake__consistent_has_timed_out(const cake__consistent_t *consistent, int err, uint64_t start_ns)
{
    return (err == CAKE_ENOTENOUGHNODES || err == CAKE_EUNCERTAIN) &&
           now_ns_of(consistent) - start_ns >= consistent->groups->options.timeout_ms / 2 * CAKE_NS_PER_MS;
}

#define USAGE_REPORTS_MAX 16u /* A node has at most this many reports in flight for each shard. */

static void on_usage_reported(int err, cake_slice_t result, void *shard)
{
    ((cake__shard_t *)shard)->usage_reports--;
}

void cake__shard_report_usage(cake__shard_t *shard)
{
    cake__buf_t *report = &shard->runner->usage_report;
    if (shard->executor.is_busy || report->len == 0 || shard->usage_reports >= USAGE_REPORTS_MAX)
        return;
    cake__buf_t head = {.alloc = shard->consistent->alloc};
    cake__item_encode(&(cake__item_t){CAKE__ITEM_USAGE}, &head);
    const cake_slice_t parts[] = {cake__buf_slice(&head), cake__buf_slice(report)};
    if (head.err == 0 && cake__executor_submit_parts(&shard->executor, parts, on_usage_reported, shard) == 0)
        shard->usage_reports++;
    cake__buf_free(&head);
    cake__buf_reuse(report);
}

/* The body comes last in the encoding, so the call can copy it directly. */
int cake__shard_submit(cake__shard_t *shard, const cake__item_t *item, cake_group_fn fn, void *arg)
{
    cake__buf_t *bytes = &shard->consistent->scratch;
    cake_slice_t body = {NULL, 0};
    /* The item may ask for an idle time or for the hit rate. */
    if (item != NULL && !shard->executor.is_busy &&
        (!item->suits_replica || shard->runner->usage_report.len >= CAKE__USAGE_REPORT_MAX / 4))
        cake__shard_report_usage(shard);
    if (item != NULL) {
        cake__item_t head = *item;
        body = item->body;
        head.body.len = 0;
        cake__item_encode(&head, bytes);
    }
    const cake_slice_t parts[] = {cake__buf_slice(bytes), body};
    const int err = bytes->err != 0 ? bytes->err : cake__executor_submit_parts(&shard->executor, parts, fn, arg);
    cake__buf_reuse(bytes);
    return err;
}

int cake__consistent_submit(cake__consistent_t *consistent, const cake__item_t *item, cake_group_fn fn, void *arg)
{
    return cake__shard_submit(&consistent->home, item, fn, arg);
}

typedef struct {
    cake__shard_t *shard; /* Detaching the shard ends the call. */
    cake__verdict_fn fn;
    cake__group_abandoned_fn is_abandoned;
    void *arg;
    cake__shard_verb_t verb;
    uint64_t sent_ns;
    bool suits_replica; /* The verdict may describe the local replica instead of the leader. */
} shard_call_t;

/* The latency falls immediately, but needs several slow envelopes in a row to rise. */
static void note_verdict(const shard_call_t *call, const cake__shard_verdict_t *verdict)
{
    cake__shard_t *shard = call->shard;
    shard->fence = verdict->fence;
    if (call->verb > CAKE__VERB_FORGET)
        return;
    shard->version = verdict->version;
    if (call->verb == CAKE__VERB_FORGET) /* The envelope has waited on this node. */
        return;
    shard->latency_ns =
        cake__min_u64(now_ns_of(shard->consistent) - call->sent_ns, 2 * shard->latency_ns + CAKE_NS_PER_MS);
}

uint64_t cake__shards_time_ms(cake__consistent_t *consistent)
{
    const uint64_t now_ms = cake__cluster_time_ms(consistent->groups);
    if (!cake__cluster_time_is_known(consistent->groups))
        return now_ms;
    return consistent->sharding.latest_ms = cake__time_after(now_ms, consistent->sharding.latest_ms);
}

static void on_verdict(int err, cake_slice_t bytes, void *arg)
{
    const shard_call_t call = *(const shard_call_t *)arg;
    cake__consistent_t *consistent = call.shard->consistent;
    cake__shard_verdict_t verdict;
    cake__free(consistent->alloc, arg);
    if (err == 0 && !cake__shard_verdict_decode(bytes, &verdict))
        err = CAKE_EUNCERTAIN;
    if (err == 0)
        consistent->sharding.latest_ms = cake__max_u64(consistent->sharding.latest_ms, verdict.time_ms);
    if (err == 0 && !call.suits_replica)
        note_verdict(&call, &verdict);
    if (err == 0 && verdict.refusal == CAKE__REFUSED_MOVED && call.shard->number < CAKE__STRAY)
        cake__shards_learn_maps(consistent, verdict.data);
    if (err == 0 && !call.suits_replica && call.shard->number == CAKE__HOME) {
        consistent->sharding.home_dbs = verdict.sharded_dbs;
        update_routed_dbs(consistent);
    }
    if (call.fn != NULL)
        call.fn(err, err == 0 ? &verdict : NULL, call.arg);
}

static bool is_call_abandoned(void *arg, bool is_delayed)
{
    const shard_call_t *call = arg;
    return call->is_abandoned(call->arg, is_delayed);
}

/* The largest member comes last in the encoding, so the group can copy it directly. */
int cake__shard_send(cake__shard_t *shard, const cake__envelope_t *envelope, const cake__item_t *item,
                     cake__verdict_fn fn, cake__group_abandoned_fn is_abandoned, void *arg)
{
    if (shard == NULL)
        return CAKE_ENOTFOUND;
    cake__buf_t *head = &shard->consistent->scratch;
    shard_call_t *call = cake__malloc(shard->consistent->alloc, sizeof *call);
    if (call == NULL)
        return CAKE_ENOMEM;
    *call = (shard_call_t){shard,
                           fn,
                           is_abandoned,
                           arg,
                           envelope->verb,
                           now_ns_of(shard->consistent),
                           item != NULL && item->suits_replica};
    cake__envelope_encode(envelope, head);
    const int err = cake__shard_submit(shard, item, on_verdict, call);
    if (err != 0)
        cake__free(shard->consistent->alloc, call);
    else if (is_abandoned != NULL)
        cake__group_client_allow_drop(shard->executor.group, is_call_abandoned);
    if (err == 0 && item != NULL && item->suits_replica)
        cake__replica_reads_adopt(shard->executor.group, item->staleness);
    return err;
}

int cake__shard_call(cake__shard_t *shard, const cake__envelope_t *envelope, cake__verdict_fn fn, void *arg)
{
    return cake__shard_send(shard, envelope, NULL, fn, NULL, arg);
}

#define NOTIFICATION_MS 1000u

static void on_notified(cake_reply_t *reply, void *arg)
{
    cake__consistent_t *consistent = arg;
    cake_reply_free(reply);
    consistent->context->calls--;
    cake__resp_context_check_closed(consistent->context);
}

void cake__consistent_notify(cake__consistent_t *consistent, uint16_t node_id, const char *path, cake_slice_t body)
{
    consistent->context->calls += cake__store_call_path(consistent->store, node_id, path, &body, 1, NOTIFICATION_MS,
                                                        on_notified, consistent, NULL) == 0;
}

/* ---- Following the plan ------------------------------------------------------------------------------------------ */

/* A restarted node finds its shards by their names, even if the home group is down or has been lost. */
static void open_local_shard(void *arg, const char *name)
{
    cake__consistent_t *consistent = arg;
    uint64_t seed;
    uint16_t number;
    if (!cake__shard_name_parse(name, &seed, &number))
        return;
    if (consistent->sharding.seed == 0)
        consistent->sharding.seed = seed;
    if (consistent->sharding.seed == seed)
        (void)cake__shards_open(consistent, number);
    else if (cake__owners_accept_stray(consistent, number))
        (void)cake__shards_open_stray(consistent, seed, number);
}

static bool has_local_shard(const cake__sharding_t *sharding)
{
    CAKE__SHARDS_FOR_EACH(shard, sharding)
    {
        if (shard->number != CAKE__HOME && cake__executor_quorum(&shard->executor) != 0)
            return true;
    }
    return false;
}

/* A plan with another seed belongs to another cluster, which this node has joined. */
static void follow_plan(cake__consistent_t *consistent)
{
    cake__sharding_t *sharding = &consistent->sharding;
    const cake__shard_plan_t *plan = &sharding->plan;
    if (plan->seed != sharding->seed && (plan->seed != 0 || !has_local_shard(sharding))) {
        const uint64_t old_seed = sharding->seed;
        sharding->seed = 0;
        release_all_shards(consistent);
        sharding->seed = plan->seed;
        if (old_seed != 0) {
            cake__bucket_maps_free(&sharding->maps);
            cake__log(consistent->store->node->log, CAKE_LOG_WARN,
                      "the home group no longer lists the shards datacake.shard.%016" PRIx64
                      ".*, so this node has stopped routing commands to them",
                      old_seed);
        }
    }
    for (size_t i = 1; i < plan->count; i++) {
        cake__shard_t *shard = cake__shards_open(consistent, plan->shards[i].number);
        if (shard != NULL)
            cake__executor_prefer(&shard->executor, plan->shards[i].members, plan->shards[i].member_count);
    }
    for (size_t i = 0; i < plan->count; i++) {
        cake__shard_t *shard = cake__shards_find(consistent, plan->shards[i].number);
        if (shard != NULL)
            cake__holdings_note_size(shard, &plan->shards[i].report);
    }
}

/* A recovery of version 0.4.0 may have given a bucket a second owner. All nodes then follow the home group's map. */
static void follow_home_maps(cake__consistent_t *consistent, cake_slice_t encoded)
{
    cake__sharding_t *sharding = &consistent->sharding;
    cake__bucket_maps_t home = {.alloc = consistent->alloc};
    const bool is_usable = sharding->plan.count > 0 && cake__bucket_maps_merge(&home, encoded) == 0;
    for (unsigned db = 0; is_usable && db < CAKE_REDIS_DBS_MAX; db++) {
        cake__bucket_map_t *known = sharding->maps.dbs[db];
        for (unsigned bucket = 0; known != NULL && bucket < CAKE__BUCKETS; bucket++) {
            const uint16_t owner = cake__bucket_owner(&home, db, bucket);
            const uint32_t epoch = cake__bucket_epoch(&home, db, bucket);
            if (known->owners[bucket] == owner ||
                (known->epochs[bucket] != epoch && cake__plan_find(&sharding->plan, known->owners[bucket]) != NULL))
                continue;
            known->owners[bucket] = owner;
            known->epochs[bucket] = epoch;
        }
    }
    cake__bucket_maps_free(&home);
    cake__shards_learn_maps(consistent, encoded);
}

static void on_plan(int err, const cake__shard_verdict_t *verdict, void *arg)
{
    cake__consistent_t *consistent = arg;
    cake__sharding_t *sharding = &consistent->sharding;
    const uint64_t started_ns = sharding->poll_ns;
    sharding->is_polling = false;
    sharding->poll_ns = started_ns + CAKE__PLAN_POLL_MS * CAKE_NS_PER_MS;
    sharding->owners->is_refused = err == 0 && verdict->refusal == CAKE__REFUSED_LOCKED;
    if (err != 0 || verdict->refusal != CAKE__ACCEPTED)
        return;
    if (!verdict->is_unchanged) {
        cake__buf_clear(&sharding->polled);
        cake__put_bytes(&sharding->polled, verdict->data.data, verdict->data.len);
    }
    cake__reader_t reader = cake__reader(sharding->polled.data, sharding->polled.len);
    if (sharding->polled.err != 0 || cake__plan_decode(cake__get_string(&reader, SIZE_MAX), &sharding->plan) != 0)
        return;
    const cake_slice_t encoded = cake__get_string(&reader, SIZE_MAX);
    cake__reader_t reports = cake__reader(encoded.data, encoded.len);
    if (encoded.len > 0) /* A new planner has not published anything yet. */
        sharding->misplaced_buckets = (uint32_t)cake__get_varint(&reports);
    while (cake__reader_left(&reports) > 0) {
        cake__planned_shard_t unlisted, *shard = cake__plan_find(&sharding->plan, cake__get_u16(&reports));
        cake__shard_report_decode(&reports, &(shard != NULL ? shard : &unlisted)->report);
    }
    sharding->polled_ns = started_ns;
    follow_plan(consistent);
    follow_home_maps(consistent, cake__get_rest(&reader));
}

void cake__shards_refresh(cake__consistent_t *consistent)
{
    cake__sharding_t *sharding = &consistent->sharding;
    if (sharding->is_polling)
        return;
    sharding->poll_ns = now_ns_of(consistent);
    const cake__envelope_t envelope = {CAKE__VERB_GET_PLAN,
                                       .known_hash = cake__hash_bytes(sharding->polled.data, sharding->polled.len)};
    sharding->is_polling = cake__shard_call(&consistent->home, &envelope, on_plan, consistent) == 0;
}

void cake__shards_update(cake__consistent_t *consistent)
{
    cake__sharding_t *sharding = &consistent->sharding;
    free_released_shards(consistent);
    cake__owners_load(consistent);
    if (now_ns_of(consistent) >= sharding->listing_ns) {
        sharding->listing_ns = cake__deadline_ns(consistent->store->env, CAKE__PLAN_POLL_MS);
        cake__groups_list_names(consistent->groups, CAKE__SHARD_PREFIX, open_local_shard, consistent);
    }
}

/* ---- Lifetime ---------------------------------------------------------------------------------------------------- */

int cake__shards_init(cake__consistent_t *consistent, uint32_t option_dbs, const cake__executor_t *callbacks)
{
    cake__sharding_t *sharding = &consistent->sharding;
    sharding->option_dbs = option_dbs;
    sharding->callbacks = callbacks;
    sharding->poor_rounds_max = CAKE__POOR_ROUNDS;
    sharding->last_ticket = cake__draw_u64(consistent->store->env) / 2;
    sharding->polled.alloc = sharding->plan.alloc = sharding->maps.alloc = consistent->alloc;
    sharding->sampler.report.alloc = consistent->alloc;
    cake__list_init(&sharding->shards);
    cake__list_init(&sharding->released);
    cake__list_init(&sharding->routes);
    cake__list_init(&sharding->open_bundles);
    cake__list_init(&sharding->running_bundles);
    cake__map_init(&sharding->by_number, consistent->alloc);
    const int err = init_shard(&consistent->home, consistent, CAKE__HOME);
    cake__list_push_back(&sharding->shards, &consistent->home.link);
    return err != 0 ? err : cake__owners_init(consistent);
}

void cake__shards_stop(cake__consistent_t *consistent)
{
    cake_env_t *env = consistent->store->env;
    CAKE_ASSERT(consistent->sharding.is_stopped);
    release_all_shards(consistent);
    cake__executor_detach(&consistent->home.executor);
    env->ops->timer_cancel(env, &consistent->home.mover.timer);
}

void cake__shards_free(cake__consistent_t *consistent)
{
    cake__sharding_t *sharding = &consistent->sharding;
    free_released_shards(consistent);
    clear_shard(&consistent->home);
    cake__owners_free(consistent);
    cake__weights_free(sharding->planner.weights, consistent->alloc);
    cake__map_free(&sharding->by_number);
    cake__buf_free(&sharding->sampler.report);
    cake__buf_free(&sharding->polled);
    cake__plan_free(&sharding->plan);
    cake__bucket_maps_free(&sharding->maps);
}
