/* upkeep.c deletes the keys that expire without being read, and evicts keys at the memory limit.
 *
 * As in Redis, LRU eviction is approximate: the least recently used key of a random sample is evicted. */
#include "resp/modes/consistent/runner.h"

typedef enum policy {
    NO_EVICTION,
    ALL_KEYS_LRU,
    ALL_KEYS_RANDOM,
    VOLATILE_LRU,
    VOLATILE_RANDOM,
    VOLATILE_TTL,
} policy_t;

const char *const cake__eviction_policies[] = {
    "noeviction", "allkeys-lru", "allkeys-random", "volatile-lru", "volatile-random", "volatile-ttl", NULL};

typedef struct victim {
    const cake__object_t *object;
    unsigned db;
} victim_t;

static bool find_due(const cake__dataset_t *dataset, unsigned db, uint64_t now_ms, cake__scored_t *first)
{
    *first = cake__order_at(&dataset->dbs[db]->by_due, 0);
    return first->score != 0 && first->score <= now_ms;
}

/* Returns whether the current unit, which has deleted this many keys, has to leave the others to a later unit. */
static bool is_unit_full(const cake__runner_t *runner, size_t count)
{
    return count >= runner->keys_per_unit || cake__runner_is_entry_full(runner);
}

void cake__upkeep_expire(cake__runner_t *runner)
{
    cake__txn_t *txn = &runner->context.txn;
    size_t count = 0;
    for (runner->direct.db = 0; runner->direct.db < CAKE_REDIS_DBS_MAX; runner->direct.db++) {
        cake__scored_t entry;
        for (; !is_unit_full(runner, count) && txn->err == 0 &&
               find_due(runner->direct.dataset, runner->direct.db, txn->now_ms, &entry);
             count++)
            (void)cake__direct_peek(txn, entry.name);
    }
    runner->direct.db = 0;
}

static const cake__order_t *candidates_in(const cake__dataset_t *dataset, unsigned db, uint64_t policy)
{
    return policy >= VOLATILE_LRU ? &dataset->dbs[db]->by_due : &dataset->dbs[db]->by_name;
}

static size_t count_candidates(const cake__dataset_t *dataset, uint64_t policy)
{
    size_t count = 0;
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX && policy != NO_EVICTION; db++)
        count += candidates_in(dataset, db, policy)->count;
    return count;
}

static victim_t draw_candidate(const cake__runner_t *runner, uint64_t policy, size_t count)
{
    const cake__dataset_t *dataset = runner->direct.dataset;
    size_t position = (size_t)(cake__draw_u64(runner->context.store->env) % count);
    unsigned db = 0;
    for (; position >= candidates_in(dataset, db, policy)->count; db++)
        position -= candidates_in(dataset, db, policy)->count;
    const cake__scored_t entry =
        cake__order_at(candidates_in(dataset, db, policy), policy == VOLATILE_TTL ? 0 : position);
    return (victim_t){cake__dataset_find(dataset, db, entry.name), db};
}

/* A hash is among the keys that are due if only its fields have TTLs, but then it is not volatile. */
static victim_t choose_victim(const cake__runner_t *runner, uint64_t policy)
{
    const size_t count = count_candidates(runner->direct.dataset, policy);
    const bool is_lru = policy == ALL_KEYS_LRU || policy == VOLATILE_LRU;
    victim_t best = {NULL, 0};
    for (unsigned i = 0; count > 0 && i < CAKE__LRU_SAMPLES && (is_lru || best.object == NULL); i++) {
        const victim_t drawn = draw_candidate(runner, policy, count);
        if ((policy < VOLATILE_LRU || drawn.object->expires_ms != 0) &&
            (best.object == NULL || drawn.object->used_ms < best.object->used_ms))
            best = drawn;
    }
    return best;
}

/* The orders of a broken dataset can name keys that do not exist, so nothing is evicted from it. */
static bool is_over_limit(const cake__runner_t *runner, const cake__dataset_t *dataset)
{
    const uint64_t limit = runner->status.settings[CAKE__SETTING_MAX_MEMORY];
    return limit != 0 && !runner->is_split && !dataset->is_broken && cake__dataset_bytes(dataset) > limit;
}

bool cake__upkeep_evict(cake__runner_t *runner)
{
    const uint64_t policy = runner->status.settings[CAKE__SETTING_POLICY];
    cake__txn_t *txn = &runner->context.txn;
    size_t count = 0;
    if (!is_over_limit(runner, runner->direct.dataset))
        return true;
    cake__runner_begin_unit(runner);
    for (; !is_unit_full(runner, count) && txn->err == 0 && is_over_limit(runner, runner->direct.dataset); count++) {
        const victim_t victim = choose_victim(runner, policy);
        if (victim.object == NULL)
            break;
        runner->direct.db = victim.db;
        cake__direct_change(txn, (cake__effect_t){CAKE__EFFECT_DELETE, .key = cake__object_key(victim.object)});
        cake__runner_notify(runner, 'e', "evicted", cake__object_key(victim.object));
    }
    if (cake__runner_end_unit(runner) != 0)
        return false;
    cake__stat_add(&runner->status.evicted_keys, count);
    return is_unit_full(runner, count) || !is_over_limit(runner, runner->direct.dataset);
}

/* A dataset in which nothing can be evicted must not keep the leader busy, so only the first policies count. */
bool cake__upkeep_is_due(const cake__runner_t *runner, const cake__dataset_t *dataset, uint64_t now_ms)
{
    const uint64_t policy = runner->status.settings[CAKE__SETTING_POLICY];
    bool is_due = policy < VOLATILE_LRU && is_over_limit(runner, dataset) && count_candidates(dataset, policy) > 0;
    now_ms = cake__import_clock_now(dataset, now_ms);
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++)
        is_due |= find_due(dataset, db, now_ms, &(cake__scored_t){0});
    return is_due;
}
