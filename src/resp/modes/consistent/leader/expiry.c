/* expiry.c deletes the keys that expire without being read, and evicts keys at the memory limit.
 *
 * As in Redis, LRU and LFU eviction are approximate: the least used key of a random sample is evicted. */
#include "resp/modes/consistent/leader/for_server.h"
#include "resp/modes/consistent/leader/runner.h"
#include "types/dataset/expiry_index.h"

#define OPERATIONS_PER_KEY 4u  /* A unit ends early if its keys take more operations than this on average. */
#define EXPIRED_PER_TURN   16u /* Each database deletes this many keys or fields before the next one does. */
#define RESAMPLES          64u

typedef enum policy {
    NO_EVICTION,
    ALL_KEYS_LRU,
    ALL_KEYS_RANDOM,
    VOLATILE_LRU,
    VOLATILE_RANDOM,
    VOLATILE_TTL,
    ALL_KEYS_LFU, /* A leader of version 0.3.0 treats the last two policies like VOLATILE_RANDOM. */
    VOLATILE_LFU,
} policy_t;

const char *const cake__eviction_policies[] = {"noeviction",   "allkeys-lru",     "allkeys-random",
                                               "volatile-lru", "volatile-random", "volatile-ttl",
                                               "allkeys-lfu",  "volatile-lfu",    NULL};

typedef struct victim {
    const cake__object_t *object;
    unsigned db;
} victim_t;

bool cake__runner_counts_uses(uint64_t policy)
{
    return policy == ALL_KEYS_LFU || policy == VOLATILE_LFU;
}

/* Returns whether the current unit, which has deleted this many keys or fields, has to leave the others to a later
 * unit. */
static bool is_unit_full(const cake__runner_t *runner, size_t count)
{
    return count >= runner->keys_per_unit || cake__runner_is_entry_full(runner) ||
           runner->given_budget - runner->direct.budget >= OPERATIONS_PER_KEY * runner->keys_per_unit;
}

/* ---- Expiry ------------------------------------------------------------------------------------------------------ */

/* The databases take turns, so that a mass expiry in one of them does not delay the others. */
void cake__runner_expire(cake__runner_t *runner)
{
    cake__txn_t *txn = &runner->context.txn;
    for (size_t count = 0, earlier = SIZE_MAX; count != earlier;) {
        earlier = count;
        for (runner->direct.db = 0; runner->direct.db < CAKE_REDIS_DBS_MAX && !is_unit_full(runner, count);
             runner->direct.db++)
            count +=
                cake__direct_expire_due(txn, (size_t)cake__min_u64(runner->keys_per_unit - count, EXPIRED_PER_TURN),
                                        OPERATIONS_PER_KEY * runner->keys_per_unit);
    }
    runner->direct.db = 0;
}

bool cake__runner_expire_all(cake__runner_t *runner, size_t most_bytes)
{
    while (runner->direct.effects.bytes.len < most_bytes) {
        const uint64_t expiries = runner->direct.expiries;
        cake__runner_begin_unit(runner);
        cake__runner_expire(runner);
        if (cake__runner_end_unit(runner) != 0 || runner->direct.expiries == expiries)
            return true;
    }
    return false;
}

/* ---- Eviction ---------------------------------------------------------------------------------------------------- */

static bool is_volatile(uint64_t policy)
{
    return policy >= VOLATILE_LRU && policy != ALL_KEYS_LFU;
}

static size_t count_in(const cake__database_t *database, uint64_t policy)
{
    return is_volatile(policy) ? database->by_expiry.count : database->objects.count;
}

static size_t count_candidates(const cake__dataset_t *dataset, uint64_t policy)
{
    size_t count = 0;
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX && policy != NO_EVICTION; db++)
        count += count_in(dataset->dbs[db], policy);
    return count;
}

static victim_t draw_candidate(const cake__dataset_t *dataset, uint64_t policy, size_t count, uint64_t random)
{
    size_t position = (size_t)(random % count);
    unsigned db = 0;
    for (; position >= count_in(dataset->dbs[db], policy); db++)
        position -= count_in(dataset->dbs[db], policy);
    if (!is_volatile(policy))
        return (victim_t){cake__key_table_pick(&dataset->dbs[db]->objects, cake__mix64(random)), db};
    const cake__order_t *order = &dataset->dbs[db]->by_expiry;
    const cake__scored_t entry = cake__order_at(order, policy == VOLATILE_TTL ? 0 : position);
    return (victim_t){cake__expiry_index_object(dataset->dbs[db], order, &entry), db};
}

/* The key with the highest rating is evicted. */
static uint64_t rate_candidate(const cake__object_t *object, uint64_t policy, uint64_t now_ms)
{
    if (policy == VOLATILE_TTL)
        return UINT64_MAX - cake__object_expiry(object);
    return cake__runner_counts_uses(policy) ? UINT8_MAX - cake__usage_frequency(object, now_ms)
                                            : cake__usage_idle_seconds(object, now_ms);
}

/* All candidates are drawn before the first one is read, so that their cache misses overlap. */
static victim_t choose_victim(const cake__runner_t *runner, uint64_t policy, uint64_t *random)
{
    const uint64_t now_ms = runner->context.txn.now_ms;
    const size_t count = count_candidates(runner->direct.dataset, policy);
    const size_t samples = count == 0                                               ? 0
                           : policy == ALL_KEYS_RANDOM || policy == VOLATILE_RANDOM ? 1
                                                                                    : CAKE__LRU_SAMPLES;
    victim_t drawn[CAKE__LRU_SAMPLES], best = {NULL, 0};
    for (size_t i = 0; i < samples; i++) {
        drawn[i] = draw_candidate(runner->direct.dataset, policy, count, cake__mix64(++*random));
        __builtin_prefetch(drawn[i].object);
    }
    for (size_t i = 0; i < samples; i++) {
        if ((best.object == NULL ||
             rate_candidate(drawn[i].object, policy, now_ms) > rate_candidate(best.object, policy, now_ms)) &&
            cake__direct_may_drop(&runner->direct, drawn[i].db, cake__object_key(drawn[i].object)))
            best = drawn[i];
    }
    return best;
}

/* The orders of a broken dataset can name keys that do not exist, so nothing is evicted from it. */
static bool is_over_limit(const cake__runner_t *runner, const cake__dataset_t *dataset)
{
    const uint64_t limit = runner->status.settings[CAKE__SETTING_MAX_MEMORY];
    return limit != 0 && !runner->is_split && !dataset->is_broken && cake__dataset_bytes(dataset) > limit;
}

void cake__runner_limit_conversion(cake__runner_t *runner)
{
    cake__txn_t *txn = &runner->context.txn;
    if (txn->err != 0 || cake__is_load_fence(runner->session.conversion & ~CAKE__CONVERSION_BIT) ||
        !is_over_limit(runner, runner->direct.dataset))
        return;
    txn->err = CAKE_ENOSPC;
    txn->problem = "the keys exceed maxmemory; run datacake config set maxmemory SIZE, or raise --redis-maxmemory";
}

bool cake__runner_is_full(const cake__runner_t *runner)
{
    return runner->status.settings[CAKE__SETTING_POLICY] == NO_EVICTION &&
           is_over_limit(runner, runner->direct.dataset);
}

bool cake__runner_evict(cake__runner_t *runner)
{
    const uint64_t policy = runner->status.settings[CAKE__SETTING_POLICY];
    cake__txn_t *txn = &runner->context.txn;
    size_t count = 0;
    if (!is_over_limit(runner, runner->direct.dataset))
        return true;
    uint64_t random = cake__draw_u64(runner->context.store->env);
    cake__runner_begin_maintenance(runner);
    for (; !is_unit_full(runner, count) && txn->err == 0 && is_over_limit(runner, runner->direct.dataset); count++) {
        victim_t victim = choose_victim(runner, policy, &random);
        /* The sample may consist of keys that are locked or belong to other shards. */
        for (unsigned i = 0; victim.object == NULL && runner->direct.guard != NULL && i < RESAMPLES; i++)
            victim = choose_victim(runner, policy == VOLATILE_TTL ? VOLATILE_RANDOM : policy, &random);
        if (victim.object == NULL)
            break;
        runner->direct.db = victim.db;
        cake__direct_change(txn, (cake__effect_t){CAKE__EFFECT_DELETE, .key = cake__object_key(victim.object)});
        cake__runner_notify(runner, 'e', "evicted", cake__object_key(victim.object));
    }
    const bool is_full = is_unit_full(runner, count);
    if (cake__runner_end_unit(runner) != 0)
        return false;
    cake__stat_add(&runner->status.evicted_keys, count);
    return is_full || cake__runner_is_entry_full(runner) || !is_over_limit(runner, runner->direct.dataset);
}

bool cake__runner_needs_maintenance(const cake__runner_t *runner, const cake__dataset_t *dataset, uint64_t now_ms)
{
    const uint64_t policy = runner->status.settings[CAKE__SETTING_POLICY];
    bool is_due = is_over_limit(runner, dataset) && count_candidates(dataset, policy) > 0;
    now_ms = cake__import_clock_now(dataset, now_ms);
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++)
        is_due |= cake__has_expired(cake__order_at(&dataset->dbs[db]->by_expiry, 0).score, now_ms) ||
                  cake__has_expired(cake__order_at(&dataset->dbs[db]->by_field_expiry, 0).score, now_ms);
    return is_due;
}
