#include "resp/modes/consistent/routing/wakeups.h"

#include "resp/modes/consistent/routing/route_parts.h"
#include "store/frontend.h"

#define BATCH_NODES 8u /* One pass collects the tickets of this many nodes at a time. */

typedef struct {
    cake__consistent_t *consistent;
    size_t count;
    uint16_t node_ids[BATCH_NODES];
    cake__buf_t tickets[BATCH_NODES];
} batches_t;

void cake__wakeups_serve(cake_rpc_call_t *call, cake__consistent_t *consistent)
{
    if (cake__consistent_is_open(consistent))
        cake__routes_wake(consistent, cake_rpc_body(call));
    (void)cake_rpc_reply(call, NULL, 0);
}

static void send_batches(batches_t *batches)
{
    cake__consistent_t *consistent = batches->consistent;
    for (size_t i = 0; i < batches->count; i++) {
        const cake_slice_t body = cake__buf_slice(&batches->tickets[i]);
        if (batches->node_ids[i] == consistent->store->node->id)
            cake__routes_wake(consistent, body);
        else
            cake__consistent_notify(consistent, batches->node_ids[i], "/" CAKE__RESP_SERVICE "/wake", body);
        cake__buf_free(&batches->tickets[i]);
    }
    batches->count = 0;
}

static void add_wakeup(void *arg, uint16_t node_id, uint64_t ticket)
{
    batches_t *batches = arg;
    size_t at = 0;
    while (at < batches->count && batches->node_ids[at] != node_id)
        at++;
    if (at == BATCH_NODES) {
        send_batches(batches);
        at = 0;
    }
    if (at == batches->count) {
        batches->node_ids[batches->count++] = node_id;
        batches->tickets[at] = (cake__buf_t){.alloc = batches->consistent->alloc};
    }
    cake__put_u64(&batches->tickets[at], ticket);
}

void cake__wakeups_send(void *arg)
{
    batches_t batches = {.consistent = arg};
    CAKE__SHARDS_FOR_EACH(shard, &batches.consistent->sharding)
    {
        cake__shard_state_t *shard_state = cake__shard_state_of(shard);
        if (shard_state != NULL && shard_state->claims.has_changed)
            cake__waiting_wake(shard_state, add_wakeup, &batches);
    }
    send_batches(&batches);
}

void cake__wakeups_schedule(const cake__shard_t *shard)
{
    cake__sharding_t *sharding = &shard->consistent->sharding;
    if (shard->runner->shard_state.claims.has_changed && !sharding->wakeup_timer.is_armed && !sharding->is_stopped)
        cake__timer_arm_ms(shard->consistent->store->env, &sharding->wakeup_timer, 0);
}
