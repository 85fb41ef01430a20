/* shared_time.c lets all shards of a transaction use one clock reading, for TTLs, expiry and TIME.
 *
 * That reading is a little older than the leader's clock, so the leader may already have deleted a key that was alive
 * at that time. Two keys expire at 100, the transaction has the time 99, and only the first shard has reached 100: the
 * transaction would see just the second key. The leader therefore remembers when it has expired which key, and refuses
 * the transaction, which starts again with a newer time.
 *
 * A shard cannot tell a delayed envelope from a clock that is behind. It therefore refuses a reading that is too old,
 * until the coordinator has ruled out a delay.
 *
 * A reading that is ahead must expire nothing early, or a second client could get a lock that is still held. If the key
 * is about to expire anyway, the transaction waits. Otherwise, it starts again, and the shard uses its own clock. */
#include "resp/modes/consistent/leader/runner.h"

#define SKEW_MAX_MS 1000u /* A shard ignores the time of a node whose clock differs more, which protects its keys. */
#define AWAITED_MS  50u   /* A transaction waits this long for an expiry, so that all shards keep its time. */
#define SETS        2048u
#define WAYS        32u

/* A set has the latest expiries of the keys whose hashes select it. A displaced expiry refuses all missing keys of its
 * set. The sets are large, because a script that creates thousands of keys would otherwise meet such a set in every
 * attempt. They rarely overflow before 25,000 keys have expired. */
typedef struct cake__expiry_set {
    struct {
        uint64_t hash;
        uint64_t expired_ms;
    } keys[WAYS];
    uint64_t displaced_ms; /* The earlier keys of this set have expired by this time. */
    unsigned oldest;
} cake__expiry_set_t;

void cake__shared_time_adopt(cake__runner_t *runner)
{
    cake__invocation_t *invocation = &runner->shard_state.invocation;
    const cake__envelope_t *envelope = &invocation->envelope;
    const uint64_t begun_ms = runner->wall_ms - cake__min_u64(runner->wall_ms, envelope->waited_ms);
    const bool has_close_clock =
        envelope->begun_ms <= begun_ms + SKEW_MAX_MS && begun_ms <= envelope->begun_ms + SKEW_MAX_MS;
    invocation->claimant =
        (cake__claimant_t){envelope->route, has_close_clock ? envelope->begun_ms : begun_ms, envelope->waited_ms};
    const uint64_t lead_ms = (envelope->flags & CAKE__NEEDS_TIME) != 0 ? SKEW_MAX_MS : 0;
    invocation->has_shared_time = envelope->clock_ms != 0 && runner->context.txn.clock_lag_ms == 0 &&
                                  envelope->clock_ms <= runner->wall_ms + lead_ms &&
                                  begun_ms <= envelope->clock_ms + SKEW_MAX_MS;
    if (invocation->has_shared_time)
        runner->context.txn.now_ms = envelope->clock_ms;
}

static bool refuse_time(cake__runner_t *runner)
{
    runner->shard_state.invocation.verdict.notes |= CAKE__IS_LATE;
    return cake__refuse(runner, CAKE__REFUSED_CHANGED);
}

bool cake__shared_time_admit(cake__runner_t *runner)
{
    const cake__envelope_t *envelope = &runner->shard_state.invocation.envelope;
    if ((envelope->flags & CAKE__NEEDS_TIME) == 0 || envelope->clock_ms == 0 ||
        runner->wall_ms <= envelope->clock_ms + envelope->waited_ms + SKEW_MAX_MS)
        return true;
    return refuse_time(runner);
}

/* The transaction stops waiting after a second, because the fields of a hash may keep expiring. */
void cake__shared_time_check_expiry(cake__runner_t *runner, uint64_t expires_ms)
{
    if (!runner->shard_state.invocation.has_shared_time || expires_ms <= runner->wall_ms)
        return;
    if (expires_ms <= runner->wall_ms + AWAITED_MS && runner->shard_state.invocation.envelope.waited_ms < SKEW_MAX_MS)
        (void)cake__refuse(runner, CAKE__REFUSED_LOCKED);
    else
        (void)refuse_time(runner);
}

void cake__shared_time_leave(cake__runner_t *runner)
{
    runner->shard_state.invocation.has_shared_time = false;
    runner->context.txn.now_ms = runner->wall_ms - runner->context.txn.clock_lag_ms;
}

/* An earlier leader may have expired any key. */
void cake__expiries_reset(cake__shard_state_t *shard_state, uint64_t now_ms)
{
    cake__free(shard_state->maps.alloc, shard_state->expiries.sets);
    shard_state->expiries = (cake__expiries_t){.unknown_ms = now_ms, .latest_ms = now_ms};
}

void cake__expiries_note(cake__runner_t *runner, cake_slice_t key)
{
    cake__expiries_t *expiries = &runner->shard_state.expiries;
    const uint64_t now_ms = runner->context.txn.now_ms;
    expiries->latest_ms = cake__max_u64(expiries->latest_ms, now_ms);
    if (expiries->sets == NULL && runner->shard_state.sharded_dbs != 0)
        expiries->sets = cake__calloc(runner->context.alloc, SETS, sizeof *expiries->sets);
    if (expiries->sets == NULL) {
        expiries->unknown_ms = expiries->latest_ms;
        return;
    }
    const uint64_t hash = cake__key_hash(runner->direct.db, key);
    cake__expiry_set_t *set = &expiries->sets[hash % SETS];
    set->displaced_ms = cake__max_u64(set->displaced_ms, set->keys[set->oldest].expired_ms);
    set->keys[set->oldest].hash = hash;
    set->keys[set->oldest].expired_ms = now_ms;
    set->oldest = (set->oldest + 1) % WAYS;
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
    const cake__expiry_set_t *set = expiries->sets == NULL ? NULL : &expiries->sets[hash % SETS];
    for (size_t i = 0; set != NULL && i < WAYS; i++) {
        if (set->keys[i].hash == hash && is_later(runner, set->keys[i].expired_ms))
            return true;
    }
    return is_later(runner, expiries->unknown_ms) || (set != NULL && is_later(runner, set->displaced_ms));
}
