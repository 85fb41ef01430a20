/* subscriptions.c reports the subscribers of this node to the leaders, which store their numbers (subscribers.c). */
#include "resp/modes/consistent/node/consistent.h"

#define RETRY_MS 500u

static void put_topic(cake__buf_t *body, cake__interest_kind_t kind, cake_slice_t name, size_t count)
{
    cake__put_u8(body, (uint8_t)kind);
    cake__put_string(body, name);
    cake__put_varint(body, count);
}

static void begin_body(cake__consistent_t *consistent, cake__buf_t *body)
{
    const bool is_new = consistent->epoch == 0;
    if (is_new)
        consistent->epoch = cake__draw_u64(consistent->store->env) | 1;
    cake__put_u16(body, consistent->store->node->id);
    cake__put_u64(body, consistent->epoch);
    for (cake__interest_kind_t kind = CAKE__CHANNEL; is_new && kind <= CAKE__SHARD; kind++) {
        CAKE_LIST_FOR_EACH(link, &consistent->context->interests.topics[kind])
        put_topic(body, kind, cake__topic_at(link)->name, cake__topic_at(link)->count);
    }
}

static void on_reported(int err, cake_slice_t bytes, void *arg)
{
    cake__shard_t *shard = arg;
    cake__consistent_t *consistent = shard->consistent;
    cake__item_result_t result;
    const bool is_early = shard->early_reports > 0;
    shard->early_reports -= is_early;
    shard->subscription_reports--;
    if (err != 0 || !cake__item_result_decode(bytes, &result) || result.replies.len == 0) {
        consistent->epoch = 0;
        consistent->renewal_ns = cake__deadline_ns(consistent->store->env, RETRY_MS);
    } else if (!is_early) {
        shard->undated_until = cake__min_u64(shard->undated_until, result.number);
    }
}

static void send_report(cake__consistent_t *consistent, const cake__topic_t *topic)
{
    cake__buf_t body = {.alloc = consistent->alloc};
    begin_body(consistent, &body);
    if (topic != NULL)
        put_topic(&body, topic->kind, topic->name, topic->count);
    const cake__item_t item = {CAKE__ITEM_SUBSCRIPTIONS, .body = cake__buf_slice(&body)};
    consistent->renewal_ns = cake__deadline_ns(consistent->store->env, CAKE__SUBSCRIBERS_RENEWAL_MS);
    /* A script or a transaction may publish on any shard. A shard that has no leader now gets a new epoch later. */
    CAKE__SHARDS_FOR_EACH(shard, &consistent->sharding)
    {
        if (shard->number != CAKE__HOME && !cake__shard_is_ready(shard))
            continue;
        shard->subscription_reports++;
        if (body.err != 0 || cake__shard_submit(shard, &item, on_reported, shard) != 0)
            on_reported(CAKE_ENOMEM, cake__slice(NULL, 0), shard);
    }
    cake__buf_free(&body);
}

void cake__subscriptions_report(cake__consistent_t *consistent, const cake__topic_t *topic)
{
    if (topic->kind <= CAKE__SHARD && consistent->home.executor.group != NULL)
        send_report(consistent, topic);
}

/* A node without a replica may lose the latest effects. Replicas of version 0.3.0 report no progress
 * (group/executor/feed.h), so the node then notices the gap only when further effects arrive. Renewing the lease causes
 * such effects. */
static bool may_miss_changes(const cake__consistent_t *consistent)
{
    const size_t *counts = consistent->context->interests.counts;
    return cake__executor_state(&consistent->home.executor) == NULL && consistent->home.executor.feed.source == 0 &&
           (consistent->context->phase.is_reading || cake__waiters_exist(&consistent->context->waiters) ||
            counts[CAKE__TRACKER] + counts[CAKE__CACHED] > 0);
}

/* The first report of a node also makes it find or create the group. Clients of shards can subscribe while the home
 * group has no leader, so that group then needs a new epoch. */
void cake__subscriptions_renew(cake__consistent_t *consistent)
{
    const bool is_ready = cake__shard_is_ready(&consistent->home);
    if (is_ready && !consistent->home.was_ready && atomic_load(&consistent->sharding.dbs) != 0 &&
        cake__has_subscribers(consistent->context))
        consistent->epoch = consistent->renewal_ns = 0;
    consistent->home.was_ready = is_ready;
    if ((consistent->epoch == 0 || cake__has_subscribers(consistent->context) || may_miss_changes(consistent) ||
         !is_ready) &&
        cake__now_ns(consistent->store->env) >= consistent->renewal_ns)
        send_report(consistent, NULL);
}

void cake__subscriptions_anticipate(const cake__resp_call_t *call, cake__interest_kind_t kind, cake__buf_t *body)
{
    cake__consistent_t *consistent = cake__session_of(call)->context->consistent;
    begin_body(consistent, body);
    for (size_t i = 1; i < call->argc; i++) {
        const cake__topic_t *topic = cake__topic_find(&consistent->context->interests, kind, call->argv[i]);
        if (cake__interest_find(cake__session_of(call), kind, call->argv[i], 0) == NULL)
            put_topic(body, kind, call->argv[i], topic == NULL ? 1 : topic->count + 1);
    }
}
