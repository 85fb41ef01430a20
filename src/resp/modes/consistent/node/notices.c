/* notices.c turns committed effects into changed keys and published messages for the clients of this node. */
#include "resp/session/tracking.h"
#include "resp/modes/consistent/node/consistent.h"
#include "types/dataset/dataset.h"
#include "resp/commands/types/stream.h"
#include "resp/session/changes.h"
#include "resp/blocking/signals.h"

#define BACKLOG_MAX      (64u << 20)
#define RECENT_COMMIT_NS (2 * CAKE_NS_PER_MS)

/* A step that reads may be adding interests at this moment. */
static bool may_await_keys(const cake__consistent_t *consistent)
{
    const size_t *counts = consistent->context->interests.counts;
    return consistent->context->phase.is_reading || cake__waiters_exist(&consistent->context->waiters) ||
           counts[CAKE__TRACKER] + counts[CAKE__CACHED] > 0;
}

static bool is_arrival(const cake__effect_t *effect)
{
    return effect->db == CAKE__DATASET_META && effect->type == CAKE__EFFECT_SET &&
           cake__slice_equal(effect->key, cake__slice_str(CAKE__ARRIVAL_RECORD));
}

/* Blocked consumers need the names of a stream's records, and the value of a group's record. */
void cake__notices_abridge(cake_slice_t effects, cake__buf_t *out)
{
    cake__effect_writer_t writer = {.bytes = *out};
    cake__reader_t reader = cake__reader(effects.data, effects.len);
    for (cake__effect_t effect = {0}; cake__effect_read(&reader, &effect);) {
        cake__effect_t notice = effect;
        cake_slice_t group;
        const bool is_group = cake__stream_is_group_record(effect.name, &group);
        if (effect.type == CAKE__EFFECT_DELETIONS ||
            (effect.db == CAKE__DATASET_META && cake__effect_changes_keys(&effect) && !is_arrival(&effect)))
            continue;
        if (effect.type != CAKE__EFFECT_MESSAGE && effect.db != CAKE__DATASET_META && effect.kind != CAKE__KEY_SORTED &&
            !(is_group && effect.kind == CAKE__KEY_STREAM))
            notice.value.len = 0;
        if (effect.type != CAKE__EFFECT_RENAME && effect.kind != CAKE__KEY_STREAM && !is_group)
            notice.name.len = 0;
        cake__effect_write(&writer, &notice);
    }
    *out = writer.bytes;
}

/* Returns the ID of the local client that has marked the effects up to the next commit, or 0. */
static uint64_t find_author(const cake__consistent_t *consistent, cake__reader_t reader, cake__effect_t effect)
{
    while (consistent->context->interests.counts[CAKE__TRACKER] > 0 && cake__effect_read(&reader, &effect) &&
           effect.type != CAKE__EFFECT_COMMIT) {
        if (effect.type == CAKE__EFFECT_AUTHOR && cake__node_of_client(effect.version) == consistent->store->node->id)
            return effect.version;
    }
    return 0;
}

static void note_key(const cake__shard_t *shard, uint64_t db, cake_slice_t key, uint64_t author_id)
{
    cake__consistent_t *consistent = shard->consistent;
    if (db == CAKE__DATASET_META || consistent->has_replaced_keys)
        return;
    /* The change counts as a rewrite, because the leader checks the watched keys. */
    cake__changed_encode(&(cake__changed_t){key, (unsigned)db, .is_rewrite = true, .is_signaled = true,
                                            .author_id = author_id,
                                            .number = shard->number == CAKE__HOME ? shard->noted : 0},
                         &consistent->changes);
    consistent->has_replaced_keys = consistent->changes.err != 0 || consistent->changes.len > BACKLOG_MAX;
}

static void note_signals(cake__consistent_t *consistent, cake_slice_t effects)
{
    if (!consistent->has_replaced_keys)
        cake__signals_note(&consistent->signals, effects);
    consistent->has_replaced_keys |= consistent->signals.err != 0 || consistent->signals.len > BACKLOG_MAX;
}

static void note_effects(cake__shard_t *shard, cake_slice_t effects, bool wants_keys, bool wants_messages)
{
    cake__consistent_t *consistent = shard->consistent;
    cake__reader_t reader = cake__reader(effects.data, effects.len);
    cake__effect_t effect = {0};
    const void *last_key = NULL;
    for (uint64_t author_id = find_author(consistent, reader, effect); cake__effect_read(&reader, &effect);) {
        if (effect.type == CAKE__EFFECT_MESSAGE && wants_messages)
            cake__messages_note(shard, effect.value);
        if (wants_messages && is_arrival(&effect))
            cake__messages_note_arrival(shard, effect.value);
        if (effect.type == CAKE__EFFECT_COMMIT) {
            author_id = find_author(consistent, reader, effect);
            last_key = NULL;
        }
        if (!wants_keys || !cake__effect_changes_keys(&effect))
            continue;
        if (effect.type == CAKE__EFFECT_RENAME)
            note_key(shard, effect.other_db, effect.name, author_id);
        if (effect.type == CAKE__EFFECT_FLUSH || effect.type == CAKE__EFFECT_SWAP)
            consistent->has_replaced_keys = true;
        else if (effect.key.data != last_key)
            note_key(shard, effect.db, effect.key, author_id);
        last_key = effect.key.data;
    }
}

void cake__notices_reset(cake__executor_t *executor)
{
    cake__shard_t *shard = cake__shard_of(executor);
    cake__consistent_t *consistent = shard->consistent;
    shard->noted = shard->passed = shard->subscribed_at = shard->undated_until = consistent->epoch = 0;
    consistent->has_replaced_keys = consistent->has_lost_messages = consistent->has_notices = true;
    cake__resp_context_request_step(consistent->context);
}

bool cake__notices_are_wanted(cake__executor_t *executor)
{
    const cake__consistent_t *consistent = cake__shard_of(executor)->consistent;
    return may_await_keys(consistent) || cake__has_subscribers(consistent->context);
}

void cake__notices_skip(cake__executor_t *executor, uint64_t number)
{
    cake__shard_t *shard = cake__shard_of(executor);
    cake__consistent_t *consistent = shard->consistent;
    if (number <= shard->noted)
        return;
    /* A new shard has no keys yet, so its first effects concern no client. */
    if (shard->noted == 0 && shard->number != CAKE__HOME && !cake__shards_own_buckets(consistent, shard->number)) {
        shard->noted = shard->passed = number;
        return;
    }
    shard->noted = number;
    cake__forward_release(consistent);
    if (may_await_keys(consistent))
        consistent->has_replaced_keys = true;
    else
        shard->passed = number;
    consistent->has_lost_messages |= number > shard->subscribed_at && cake__has_subscribers(consistent->context);
    if (!consistent->has_replaced_keys && !consistent->has_lost_messages)
        return;
    consistent->has_notices = true;
    cake__resp_context_request_step(consistent->context);
}

void cake__notices_note(cake__executor_t *executor, uint64_t number, cake_slice_t effects)
{
    cake__shard_t *shard = cake__shard_of(executor);
    cake__consistent_t *consistent = shard->consistent;
    const bool wants_keys = may_await_keys(consistent);
    const bool wants_messages = number > shard->subscribed_at && cake__has_subscribers(consistent->context);
    if (number <= shard->noted)
        return;
    cake__notices_skip(executor, number - 1);
    CAKE_ASSERT(shard->noted == number - 1 && shard->passed <= shard->noted); /* No gap goes unnoticed. */
    shard->noted = number;
    consistent->noted_ns = cake__now_ns(consistent->store->env);
    cake__forward_release(consistent);
    if (!wants_keys)
        shard->passed = number;
    if (!wants_keys && !wants_messages)
        return;
    note_effects(shard, effects, wants_keys, wants_messages);
    if (wants_keys)
        note_signals(consistent, effects);
    cake__messages_release(consistent);
    consistent->has_notices = true;
    cake__resp_context_request_step(consistent->context);
}

/* A pop that has been sent takes its element even if its client disconnects. During an outage, the client has time to
 * do that, so a pop follows a push only while commits are following each other closely. */
void cake__notices_expect(cake__consistent_t *consistent, unsigned db, cake_slice_t key)
{
    if (cake__now_ns(consistent->store->env) < consistent->noted_ns + RECENT_COMMIT_NS)
        cake__waiters_expect(&consistent->context->waiters, db, key);
}

void cake__notices_publish(cake__consistent_t *consistent, cake_slice_t channel, cake_slice_t text)
{
    cake__message_encode(&(cake__message_t){CAKE__CHANNEL, channel, text, .db = CAKE__NO_DB}, &consistent->messages);
    consistent->has_lost_messages |= consistent->messages.err != 0;
    consistent->has_notices = true;
    cake__resp_context_request_step(consistent->context);
}

/* In Redis, a subscriber loses messages only together with its connection. Clients rely on that to resynchronize. */
static void disconnect_subscribers(cake__consistent_t *consistent)
{
    CAKE_LIST_FOR_EACH(link, &consistent->context->sessions)
    {
        cake__session_t *session = CAKE_CONTAINER_OF(link, cake__session_t, link);
        if (cake__subscriptions(session) > 0 && consistent->context->dbs[session->state.db].capabilities.has_dataset &&
            !session->is_closing)
            cake__session_disconnect(session, "this node has missed messages of the consistent databases");
    }
}

void cake__notices_deliver(cake__consistent_t *consistent)
{
    if (!consistent->has_notices)
        return;
    CAKE_ASSERT(!consistent->context->phase.is_reading); /* A step that reads owns the interests and the waiters. */
    consistent->has_notices = false;
    if (consistent->changes.len > 0 && consistent->changes.err == 0)
        cake__changes_deliver(consistent->context, cake__buf_slice(&consistent->changes));
    if (consistent->signals.len > 0 && consistent->signals.err == 0)
        cake__signals_deliver(cake__buf_slice(&consistent->signals), &consistent->context->waiters);
    if (consistent->has_replaced_keys)
        cake__changes_touch_all(consistent->context, consistent->dbs, false);
    else if (consistent->has_stale_caches)
        cake__invalidate_all(consistent->context);
    cake__postponements_deliver(consistent);
    if (consistent->has_lost_messages)
        disconnect_subscribers(consistent);
    if (consistent->messages.err == 0)
        cake__messages_deliver(consistent->context, cake__buf_slice(&consistent->messages), false);
    cake__buf_reuse(&consistent->changes);
    cake__buf_reuse(&consistent->signals);
    cake__buf_reuse(&consistent->messages);
    consistent->has_replaced_keys = consistent->has_stale_caches = consistent->has_lost_messages = false;
    CAKE__SHARDS_FOR_EACH(shard, &consistent->sharding)
    shard->passed = shard->noted;
}
