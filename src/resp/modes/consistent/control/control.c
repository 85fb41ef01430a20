#include "resp/modes/consistent/control/control.h"

#include "group/group.h"
#include "node/fanout.h"
#include "store/frontend.h"

#define SAMPLES_MS (CAKE__REVIEW_MS / 2) /* Every review of the planner then finds a report of each busy node. */

/* The local replica may have a newer plan than this node has fetched. */
static bool may_have_shards(const cake__consistent_t *consistent)
{
    const cake__sharding_t *sharding = &consistent->sharding;
    const cake__dataset_t *dataset = cake__executor_state(&consistent->home.executor);
    const cake_slice_t stored =
        dataset == NULL ? cake__slice(NULL, 0) : cake__record_value(dataset, cake__slice_str(CAKE__PLAN_RECORD));
    cake__reader_t reader = cake__reader(stored.data, stored.len);
    return atomic_load(&sharding->dbs) != 0 || sharding->by_number.count > 0 || sharding->plan.count > 1 ||
           sharding->plan.wanted_dbs != 0 || sharding->planner.is_storing ||
           cake__get_varint(&reader) > sharding->plan.version;
}

/* A shard that has had no leader may have missed subscriptions. Without the home group, the shards report the maps. */
static void watch_shard(cake__shard_t *shard)
{
    cake__consistent_t *consistent = shard->consistent;
    const bool is_ready = cake__shard_is_ready(shard);
    if (is_ready && !shard->was_ready && cake__has_subscribers(consistent->context))
        consistent->epoch = consistent->renewal_ns = 0;
    shard->was_ready = is_ready;
    cake__executor_avoid_leading(&shard->executor, consistent->home.executor.avoids_leading);
    if (is_ready && !cake__shard_is_ready(&consistent->home) &&
        cake__now_ns(consistent->store->env) >= shard->surveyed_ns + 4 * CAKE__PLAN_POLL_MS * CAKE_NS_PER_MS)
        cake__shard_survey(shard, NULL);
    if (cake__plan_has_deleted(&consistent->sharding.plan, shard->number) &&
        cake__executor_quorum(&shard->executor) == 0 && !cake__shards_own_buckets(consistent, shard->number) &&
        !cake__owners_need_shard(shard))
        cake__shard_release(shard);
}

/* If the announcement of a move is lost, the Cluster ports of the source and the target could redirect clients to each
 * other. The shard state may be ahead of the commit, so the node asks the shard for its maps. */
static void follow_own_moves(cake__shard_t *shard)
{
    const cake__shard_state_t *shard_state = cake__shard_is_outside(shard) ? NULL : cake__shard_state_of(shard);
    for (unsigned db = 0; shard_state != NULL && db < CAKE_REDIS_DBS_MAX; db++) {
        const cake__bucket_map_t *own = shard_state->maps.dbs[db], *known = shard->consistent->sharding.maps.dbs[db];
        for (unsigned bucket = 0; own != NULL && bucket < CAKE__BUCKETS; bucket++) {
            if (own->epochs[bucket] > (known == NULL ? 0 : known->epochs[bucket])) {
                cake__shard_survey(shard, NULL);
                return;
            }
        }
    }
}

static void count_samples(cake__consistent_t *consistent, cake_slice_t report)
{
    if (consistent->sharding.planner.since_ns != 0 && !consistent->sharding.is_stopped)
        cake__traffic_add(&consistent->sharding.planner.traffic, consistent->alloc, report);
}

void cake__control_serve_samples(cake_rpc_call_t *call, cake__consistent_t *consistent)
{
    count_samples(consistent, cake_rpc_body(call));
    (void)cake_rpc_reply(call, NULL, 0);
}

static void on_samples_sent(cake_reply_t *reply, void *arg)
{
    cake_reply_free(reply);
}

/* A lost report is not repeated, and a node without samples sends none. */
static void send_samples(cake__consistent_t *consistent)
{
    cake__sampler_t *sampler = &consistent->sharding.sampler;
    cake_store_t *store = consistent->store;
    if (cake__now_ns(store->env) < sampler->report_ns)
        return;
    const cake_slice_t report = cake__buf_slice(&sampler->report);
    const uint16_t planner =
        report.len == 0 || sampler->report.err != 0 ? 0 : cake__executor_leader(&consistent->home.executor);
    if (planner == store->node->id)
        count_samples(consistent, report);
    else if (planner != 0 && cake__node_understands(store->node, planner, CAKE__FEATURE_CROSS_SHARD))
        (void)cake__store_call_path(store, planner, "/" CAKE__RESP_SERVICE "/samples", &report, 1, CAKE__REVIEW_MS,
                                    on_samples_sent, NULL, NULL);
    sampler->report_ns = cake__deadline_ns(store->env, SAMPLES_MS);
    cake__sampler_restart(sampler);
}

void cake__control_tick(cake__consistent_t *consistent)
{
    cake__sharding_t *sharding = &consistent->sharding;
    cake__shards_update(consistent);
    consistent->home.executor.needs_shards = may_have_shards(consistent);
    const cake__shard_state_t *shard_state = cake__shard_state_of(&consistent->home);
    const bool is_unsettled =
        (shard_state != NULL && shard_state->unsettled_ms != 0) || consistent->home.holdings.unsettled_ms != 0;
    if (cake__owners_expect_shards(consistent))
        (void)cake__shard_port_set(consistent->store->node, (cake__shard_port_t){&cake__shard_port_ops, consistent});
    cake__owners_tick(consistent);
    cake__settlement_repeat_calls(consistent);
    if (!consistent->home.executor.needs_shards && sharding->asked_dbs == 0 &&
        !is_unsettled) { /* Other clusters send no polls. */
        if (shard_state != NULL &&
            shard_state->shard_lock != NULL) /* The lock of a backup can outlast the last shard. */
            cake__resolver_tick(&consistent->home);
        return;
    }
    if (cake__now_ns(consistent->store->env) >= sharding->poll_ns)
        cake__shards_refresh(consistent);
    CAKE__SHARDS_FOR_EACH(shard, sharding)
    cake__settlement_tick(shard);
    send_samples(consistent);
    cake__planner_tick(consistent);
    CAKE_LIST_FOR_EACH_SAFE(link, &sharding->shards)
    {
        cake__shard_t *shard = CAKE_CONTAINER_OF(link, cake__shard_t, link);
        cake__mover_tick(shard);
        follow_own_moves(shard);
        cake__resolver_tick(shard);
        if (shard->number != CAKE__HOME)
            watch_shard(shard);
    }
}

void cake__control_stop(cake__consistent_t *consistent)
{
    consistent->sharding.is_stopped = true;
    (void)cake__shard_port_set(consistent->store->node, (cake__shard_port_t){NULL});
    if (consistent->sharding.owners != NULL) {
        cake__fanout_cancel(consistent->sharding.owners->roll.fanout);
        cake__settlement_repeat_calls(consistent);
    }
    cake__traffic_free(&consistent->sharding.planner.traffic);
    cake__shards_stop(consistent);
    cake__routes_stop(consistent);
    cake__shard_locker.unlock(&consistent->home.executor, NULL, NULL);
}
