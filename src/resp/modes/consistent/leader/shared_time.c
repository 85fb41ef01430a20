/* shared_time.c lets all shards of a transaction use one clock reading, for TTLs, expiry and TIME.
 *
 * That reading is a little older than the leader's clock, so the leader may already have deleted a key that was alive
 * at that time. Two keys expire at 100, the transaction has the time 99, and only the first shard has reached 100: the
 * transaction would see just the second key. The leader therefore remembers when it has expired which key, and refuses
 * the transaction, which starts again with a newer time. */
#include "resp/modes/consistent/leader/runner.h"

#define SKEW_MAX_MS 1000u /* A shard ignores the time of a node whose clock differs more, which protects its keys. */
#define SLOTS       4096u

typedef struct cake__expired_key {
    uint64_t hash;
    uint64_t expired_ms;
    uint64_t displaced_ms; /* The earlier keys of this slot have expired by this time. */
} cake__expired_key_t;

void cake__shared_time_adopt(cake__runner_t *runner)
{
    cake__invocation_t *invocation = &runner->shard_state.invocation;
    const cake__envelope_t *envelope = &invocation->envelope;
    const uint64_t begun_ms = runner->wall_ms - cake__min_u64(runner->wall_ms, envelope->waited_ms);
    const bool has_close_clock =
        envelope->begun_ms <= begun_ms + SKEW_MAX_MS && begun_ms <= envelope->begun_ms + SKEW_MAX_MS;
    invocation->claimant =
        (cake__claimant_t){envelope->route, has_close_clock ? envelope->begun_ms : begun_ms, envelope->waited_ms};
    invocation->has_shared_time = envelope->clock_ms != 0 && runner->context.txn.clock_lag_ms == 0 &&
                                  envelope->clock_ms <= runner->wall_ms + SKEW_MAX_MS &&
                                  begun_ms <= envelope->clock_ms + SKEW_MAX_MS;
    if (invocation->has_shared_time)
        runner->context.txn.now_ms = envelope->clock_ms;
}

void cake__shared_time_leave(cake__runner_t *runner)
{
    runner->shard_state.invocation.has_shared_time = false;
    runner->context.txn.now_ms = runner->wall_ms - runner->context.txn.clock_lag_ms;
}

/* An earlier leader may have expired any key. */
void cake__expiries_reset(cake__shard_state_t *shard_state, uint64_t now_ms)
{
    cake__free(shard_state->maps.alloc, shard_state->expiries.slots);
    shard_state->expiries = (cake__expiries_t){.unknown_ms = now_ms, .latest_ms = now_ms};
}

void cake__expiries_note(cake__runner_t *runner, cake_slice_t key)
{
    cake__expiries_t *expiries = &runner->shard_state.expiries;
    const uint64_t now_ms = runner->context.txn.now_ms;
    expiries->latest_ms = cake__max_u64(expiries->latest_ms, now_ms);
    if (expiries->slots == NULL && runner->shard_state.sharded_dbs != 0)
        expiries->slots = cake__calloc(runner->context.alloc, SLOTS, sizeof *expiries->slots);
    if (expiries->slots == NULL) {
        expiries->unknown_ms = expiries->latest_ms;
        return;
    }
    const uint64_t hash = cake__key_hash(runner->direct.db, key);
    cake__expired_key_t *slot = &expiries->slots[hash % SLOTS];
    *slot = (cake__expired_key_t){hash, now_ms, cake__max_u64(slot->displaced_ms, slot->expired_ms)};
}

/* A time beyond the tolerance comes from a clock that has been set back since. */
static bool is_later(const cake__runner_t *runner, uint64_t expired_ms)
{
    return expired_ms > runner->context.txn.now_ms && expired_ms <= runner->wall_ms + SKEW_MAX_MS;
}

bool cake__has_expired_later(const cake__runner_t *runner, cake_slice_t key)
{
    const cake__expiries_t *expiries = &runner->shard_state.expiries;
    if (expiries->latest_ms <= runner->context.txn.now_ms)
        return false;
    const cake__object_t *object = cake__dataset_find(runner->direct.dataset, runner->direct.db, key);
    if (object != NULL && object->kind != CAKE__KEY_HASH)
        return false;
    const unsigned db = cake__swaps_origin(&runner->shard_state.invocation.swaps, runner->direct.db);
    const uint64_t hash = cake__key_hash(db, key);
    const cake__expired_key_t slot = expiries->slots == NULL ? (cake__expired_key_t){0} : expiries->slots[hash % SLOTS];
    return is_later(runner, expiries->unknown_ms) || is_later(runner, slot.displaced_ms) ||
           (slot.hash == hash && is_later(runner, slot.expired_ms));
}
