/* throttle.c implements throttle.h. */
#include "store/catching_up/throttle.h"

#include "store/documents/keyspace.h"

/* A copy joins with the end of its first session. Later sessions only bring missed writes, and must not lag. */
bool cake__throttle_applies(const cake__held_t *keyspace)
{
    return keyspace->store->options.move_bytes_per_s != 0 && keyspace->shard != NULL &&
           !cake__orswot_is_joined(keyspace->set);
}

static cake__throttle_t *repay(const cake_store_t *store)
{
    cake__throttle_t *throttle = &store->wants->throttle;
    const uint64_t now_ns = cake__now_ns(store->env);
    const double paid = (double)(now_ns - throttle->time_ns) / 1e9 * (double)store->options.move_bytes_per_s;
    *throttle = (cake__throttle_t){throttle->debt_bytes > paid ? throttle->debt_bytes - paid : 0, now_ns};
    return throttle;
}

void cake__throttle_charge(cake_store_t *store, uint64_t bytes)
{
    repay(store)->debt_bytes += (double)bytes;
}

uint64_t cake__throttle_pause_ms(const cake__held_t *keyspace)
{
    const cake_store_t *store = keyspace->store;
    if (!cake__throttle_applies(keyspace))
        return 0;
    const double debt_ms = repay(store)->debt_bytes * 1000 / (double)store->options.move_bytes_per_s;
    return debt_ms < CAKE__THROTTLE_PAUSE_MS ? (uint64_t)debt_ms : CAKE__THROTTLE_PAUSE_MS;
}
