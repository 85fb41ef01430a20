/* shared_time.c lets all shards of a transaction use one reading of the cluster time, for TTLs, expiry and TIME.
 *
 * A shard waits for a time that is ahead of its own. Otherwise, a second client could get a lock that is still held.
 *
 * The reading is normally a little old, so the leader may already have deleted a key that was alive at that time. Two
 * keys expire at 100, the transaction has the time 99, and only the first shard has reached 100: the transaction would
 * see just the second key. The leader therefore remembers when it has expired which key, and refuses the transaction,
 * which starts again with a newer time. A unit that has read TIME also starts again if any of its keys is newer than
 * that time, because the key could contain a later result of TIME.
 *
 * During an upgrade, or before a restarted node has learned the cluster time, the reading and the shard's time may come
 * from different clocks. The shard then ignores a distant reading, and waits only for expiries. */
#include "resp/modes/consistent/leader/runner.h"

#define PRECISION_MS 5u    /* A shard adopts a time that is this close, because heartbeats cannot show such an error. */
#define SKEW_MAX_MS  1000u /* A reading is far if it differs more from the time at which its route can have begun. */
#define SETS         2048u
#define WAYS         32u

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

/* ---- The time of an item ----------------------------------------------------------------------------------------- */

/* The clock of an import stands still. */
static void advance_time(cake__runner_t *runner, uint64_t now_ms)
{
    cake__txn_t *txn = &runner->context.txn;
    *(txn->clock_lag_ms != 0 ? &txn->clock_lag_ms : &txn->now_ms) += now_ms - runner->wall_ms;
    runner->wall_ms = now_ms;
}

/* The time of the previous request may have been adopted. */
void cake__shared_time_begin(cake__runner_t *runner, const cake__execution_t *execution)
{
    const uint64_t previous_ms = runner->wall_ms;
    runner->knows_time = execution->knows_time;
    runner->wall_ms = runner->request_ms = execution->wall_ms;
    if (previous_ms > runner->wall_ms + SKEW_MAX_MS)
        cake__shared_time_forget(&runner->shard_state, runner->wall_ms);
    else if (previous_ms > runner->wall_ms && previous_ms <= runner->wall_ms + PRECISION_MS)
        runner->wall_ms = previous_ms;
}

static bool has_cluster_time(const cake__runner_t *runner)
{
    return (runner->shard_state.invocation.envelope.flags & CAKE__HAS_LEAST_TIME) != 0 &&
           (runner->knows_time || runner->is_on_replica);
}

static bool is_too_old(const cake__runner_t *runner)
{
    const cake__envelope_t *envelope = &runner->shard_state.invocation.envelope;
    return runner->wall_ms > envelope->clock_ms + envelope->waited_ms + SKEW_MAX_MS;
}

/* Returns the earliest time at which the item may run. */
static uint64_t find_start(const cake__runner_t *runner)
{
    const cake__invocation_t *invocation = &runner->shard_state.invocation;
    if (!has_cluster_time(runner))
        return 0;
    return cake__max_u64(cake__time_after(runner->wall_ms, invocation->envelope.least_ms),
                         invocation->has_shared_time ? invocation->envelope.clock_ms : 0);
}

/* The fields of a hash may keep expiring, so a route that has waited long ignores a reading that is ahead. */
static bool is_near(const cake__runner_t *runner)
{
    const cake__envelope_t *envelope = &runner->shard_state.invocation.envelope;
    const uint64_t lead_ms = envelope->waited_ms < SKEW_MAX_MS ? SKEW_MAX_MS : 0;
    return envelope->clock_ms <= runner->wall_ms + lead_ms && !is_too_old(runner);
}

/* A follower only estimates the leader's time, and cannot expire a key. */
void cake__shared_time_adopt(cake__runner_t *runner)
{
    cake__invocation_t *invocation = &runner->shard_state.invocation;
    const cake__envelope_t *envelope = &invocation->envelope;
    const uint64_t begun_ms = runner->wall_ms - cake__min_u64(runner->wall_ms, envelope->waited_ms);
    const bool has_close_clock =
        envelope->begun_ms <= begun_ms + SKEW_MAX_MS && begun_ms <= envelope->begun_ms + SKEW_MAX_MS;
    const bool names_age = has_close_clock || (envelope->begun_ms != 0 && has_cluster_time(runner));
    cake__waiting_identify(runner, names_age ? envelope->begun_ms : begun_ms, names_age);
    invocation->has_shared_time = envelope->clock_ms != 0 && runner->context.txn.clock_lag_ms == 0 &&
                                  (has_cluster_time(runner) || is_near(runner));
    const uint64_t start_ms = find_start(runner);
    if (start_ms > runner->wall_ms && (start_ms <= runner->request_ms + PRECISION_MS || runner->is_on_replica))
        advance_time(runner, start_ms);
    invocation->timely_version = UINT64_MAX;
    if (!invocation->has_shared_time)
        return;
    runner->context.txn.now_ms = envelope->clock_ms;
    if (has_cluster_time(runner))
        invocation->timely_version = cake__recent_versions_find(&runner->shard_state.recent, envelope->clock_ms);
}

static bool refuse_time(cake__runner_t *runner, cake__shard_refusal_t refusal)
{
    runner->shard_state.invocation.verdict.notes |= has_cluster_time(runner) ? CAKE__IS_UNTIMELY : 0;
    return cake__refuse(runner, refusal);
}

/* A reading that is too old may come from a node whose monotonic clock has stood still. */
bool cake__shared_time_admit(cake__runner_t *runner)
{
    if (find_start(runner) > runner->wall_ms)
        return refuse_time(runner, CAKE__REFUSED_LOCKED);
    return !runner->shard_state.invocation.has_shared_time || !is_too_old(runner) ||
           refuse_time(runner, CAKE__REFUSED_CHANGED);
}

void cake__shared_time_check_expiry(cake__runner_t *runner, uint64_t expires_ms)
{
    if (runner->shard_state.invocation.has_shared_time && expires_ms > runner->wall_ms)
        (void)cake__refuse(runner, CAKE__REFUSED_LOCKED);
}

void cake__shared_time_end_unit(cake__runner_t *runner)
{
    const cake__invocation_t *invocation = &runner->shard_state.invocation;
    if (invocation->has_read_time && runner->context.txn.err == 0 &&
        (invocation->verdict.notes & CAKE__HAS_NEWER_KEYS) != 0)
        (void)refuse_time(runner, CAKE__REFUSED_CHANGED);
}

void cake__shared_time_report(cake__runner_t *runner)
{
    cake__invocation_t *invocation = &runner->shard_state.invocation;
    if (!has_cluster_time(runner))
        return;
    invocation->verdict.notes |= CAKE__HAS_TIME;
    invocation->verdict.time_ms = runner->wall_ms;
}

void cake__shared_time_leave(cake__runner_t *runner)
{
    runner->shard_state.invocation.has_shared_time = false;
    runner->context.txn.now_ms = runner->wall_ms - runner->context.txn.clock_lag_ms;
}

/* ---- Recent expiries --------------------------------------------------------------------------------------------- */

void cake__shared_time_forget(cake__shard_state_t *shard_state, uint64_t now_ms)
{
    cake__recent_versions_reset(&shard_state->recent, now_ms);
    cake__free(shard_state->maps.alloc, shard_state->expiries.sets);
    shard_state->expiries = (cake__expiries_t){.unknown_ms = now_ms, .latest_ms = now_ms};
}

void cake__expiries_note_arrival(cake__runner_t *runner)
{
    cake__expiries_t *expiries = &runner->shard_state.expiries;
    expiries->unknown_ms = expiries->latest_ms = cake__max_u64(expiries->latest_ms, runner->wall_ms);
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

static bool is_later(const cake__runner_t *runner, uint64_t expired_ms)
{
    return expired_ms > runner->context.txn.now_ms;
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
