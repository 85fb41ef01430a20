/* notices.c turns committed effects into news for the clients of this node: changed keys and published messages. */
#include "resp/server.h"
#include "types/dataset/dataset.h"

#define MESSAGES_MAX (64u << 20)

/* A step that reads may be adding interests at this moment. */
static bool may_await_keys(const cake__resp_server_t *server)
{
    const size_t *counts = server->interests.counts;
    return server->step.is_reading || counts[CAKE__AWAITED] + counts[CAKE__TRACKER] + counts[CAKE__CACHED] > 0;
}

static void note_messages(cake__consistent_t *consistent, cake_slice_t messages)
{
    const bool is_full = consistent->messages.len > MESSAGES_MAX;
    if (!is_full)
        cake__put_bytes(&consistent->messages, messages.data, messages.len);
    consistent->has_lost_messages |= is_full || consistent->messages.err != 0;
}

static void note_effects(cake__resp_server_t *server, cake_slice_t effects, bool wants_keys, bool wants_messages)
{
    cake__reader_t reader = cake__reader(effects.data, effects.len);
    cake__effect_t effect = {0};
    const void *last_key = NULL;
    while (cake__effect_read(&reader, &effect)) {
        if (effect.type == CAKE__EFFECT_MESSAGE && wants_messages)
            note_messages(&server->consistent, effect.value);
        if (!wants_keys || effect.type == CAKE__EFFECT_MESSAGE || effect.type == CAKE__EFFECT_COMMIT ||
            effect.db == CAKE__DATASET_META)
            continue;
        if (effect.type == CAKE__EFFECT_RENAME)
            cake__news_note_key(server, (unsigned)effect.other_db, effect.name);
        if (effect.type == CAKE__EFFECT_FLUSH || effect.type == CAKE__EFFECT_SWAP)
            server->consistent.has_replaced_keys = true;
        else if (effect.key.data != last_key)
            cake__news_note_key(server, effect.db, effect.key);
        last_key = effect.key.data;
    }
}

void cake__notices_note(cake__executor_t *executor, uint64_t number, cake_slice_t effects)
{
    cake__resp_server_t *server = CAKE_CONTAINER_OF(executor, cake__resp_server_t, consistent.executor);
    cake__consistent_t *consistent = &server->consistent;
    const bool wants_keys = may_await_keys(server);
    const bool wants_messages = number > consistent->subscribed_at && cake__has_subscribers(server);
    if (number <= consistent->noted)
        return;
    if (number > consistent->noted + 1) {
        consistent->has_replaced_keys |= wants_keys;
        consistent->has_lost_messages |= wants_messages && number > consistent->subscribed_at + 1;
    }
    consistent->noted = number;
    if (!wants_keys)
        consistent->passed = number;
    if (!wants_keys && !wants_messages)
        return;
    note_effects(server, effects, wants_keys, wants_messages);
    cake__step_want(server);
}

/* In Redis, a subscriber loses messages only together with its connection. Clients rely on that to resynchronize. */
static void disconnect_subscribers(cake__resp_server_t *server)
{
    CAKE_LIST_FOR_EACH(link, &server->clients)
    {
        cake__resp_client_t *client = CAKE_CONTAINER_OF(link, cake__resp_client_t, link);
        if (cake__subscriptions(client) > 0 && server->dbs[client->db].is_consistent && !client->is_closing)
            cake__protection_disconnect(client, "this node has missed messages of the consistent databases");
    }
}

void cake__notices_tell(cake__resp_server_t *server)
{
    cake__consistent_t *consistent = &server->consistent;
    if (consistent->dbs == 0)
        return;
    if (consistent->has_replaced_keys)
        cake__news_touch_all(server, consistent->dbs, false);
    if (consistent->has_lost_messages)
        disconnect_subscribers(server);
    if (consistent->messages.err == 0)
        cake__messages_tell(server, cake__buf_slice(&consistent->messages), false);
    cake__buf_reuse(&consistent->messages);
    consistent->has_replaced_keys = consistent->has_lost_messages = false;
    consistent->passed = consistent->noted;
}
