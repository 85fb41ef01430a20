#include "resp/modes/merging/housekeeping.h"

#include "resp/modes/merging/merging.h"

#define INTERVAL_MS      500u
#define URGENT_MS        2u
#define REST_PER_PAGE_MS 250u /* The rest limits the CPU time that frequent INFO commands cost on a large database. */

static void on_timer(void *arg)
{
    cake__merging_t *merging = arg;
    merging->housekeeping.is_due = true;
    cake__step_request(merging);
}

void cake__housekeeping_start(cake__merging_t *merging)
{
    merging->housekeeping.timer = CAKE_TIMER_INIT(on_timer, merging);
    cake__timer_arm_ms(merging->store->env, &merging->housekeeping.timer, INTERVAL_MS);
}

/* Adds the database to the step if it has work. Returns whether more work is due than the step does. */
static bool consider(cake__housekeeping_t *housekeeping, cake__resp_db_t *db, uint64_t now_ms)
{
    const cake__cleanup_t need = cake__directory_trim(&db->keys.directory, now_ms);
    if (need == CAKE__CLEANUP_NONE && !db->merging->counter.is_running)
        return false;
    if (housekeeping->count == CAKE__HOUSEKEEPING_DBS)
        return true;
    housekeeping->dbs[housekeeping->count++] = db;
    return need == CAKE__CLEANUP_URGENT || db->merging->counter.is_running;
}

bool cake__housekeeping_prepare(cake__merging_t *merging)
{
    cake__housekeeping_t *housekeeping = &merging->housekeeping;
    cake_env_t *env = merging->store->env;
    bool is_urgent = false;
    const bool is_turn_of_clients = housekeeping->count != 0 && !cake__list_is_empty(&merging->context->ready);
    housekeeping->count = 0;
    if (!housekeeping->is_due || is_turn_of_clients || merging->context->is_closing)
        return false;
    const uint64_t now_ms = cake__wall_ms(env);
    for (unsigned i = 0; i < CAKE_REDIS_DBS_MAX; i++)
        is_urgent |= merging->context->dbs[i].exists && consider(housekeeping, &merging->context->dbs[i], now_ms);
    const size_t first_shard = housekeeping->count;
    CAKE_LIST_FOR_EACH(link, &merging->shard_dbs.all)
    is_urgent |= consider(housekeeping, cake__shard_db_at(link), now_ms);
    for (size_t i = first_shard; i < housekeeping->count; i++) { /* The other shards come first in the next step. */
        cake__list_remove(&housekeeping->dbs[i]->merging->link);
        cake__list_push_back(&merging->shard_dbs.all, &housekeeping->dbs[i]->merging->link);
    }
    cake__timer_arm_ms(env, &housekeeping->timer, is_urgent && !housekeeping->has_failed ? URGENT_MS : INTERVAL_MS);
    housekeeping->is_due = housekeeping->has_failed = false;
    return housekeeping->count != 0;
}

bool cake__housekeeping_count_db(cake__resp_db_t *db)
{
    cake__merging_t *merging = db->context->merging;
    cake__key_counter_t *counter = &db->merging->counter;
    if (counter->is_running || !merging->store->is_joined || cake__now_ns(merging->store->env) < counter->next_ns)
        return false;
    *counter = (cake__key_counter_t){.is_running = true, .last = counter->last};
    merging->housekeeping.is_due = true;
    return true;
}

bool cake__housekeeping_count_keys(cake__merging_t *merging)
{
    bool has_started = false;
    for (cake__resp_db_t *db = merging->context->dbs; db < merging->context->dbs + CAKE_REDIS_DBS_MAX; db++)
        has_started |=
            db->mode == &cake__merging_mode && db->merging->sharded == NULL && cake__housekeeping_count_db(db);
    return has_started;
}

static bool count_key(void *arg, cake_slice_t key, cake__key_kind_t kind)
{
    cake__resp_db_t *db = arg;
    cake__txn_t *txn = &db->context->txn;
    cake__key_count_t *count = &db->merging->counter.partial;
    uint64_t expires_ms;
    count->keys += cake__key_expires(txn, key, &expires_ms);
    count->expiring += expires_ms != 0;
    count->ttl_sum_ms += (double)(expires_ms - cake__min_u64(expires_ms, txn->now_ms));
    return true;
}

static void count_page(cake__resp_db_t *db, cake__txn_t *txn)
{
    cake__key_counter_t *counter = &db->merging->counter;
    cake__keys_walk(txn, &counter->cursor, CAKE__STEP_RECORDS, 0, count_key, db);
    counter->is_running = txn->err == 0 && !counter->cursor.is_over;
    counter->next_ns = cake__deadline_ns(txn->store->env, counter->pages++ * REST_PER_PAGE_MS);
    if (txn->err == 0 && (counter->cursor.is_over || counter->partial.keys > counter->last.keys))
        counter->last = counter->partial;
}

void cake__housekeeping_read(void *arg)
{
    cake__merging_t *merging = arg;
    cake__txn_t *txn = &merging->context->txn;
    for (size_t i = 0; i < merging->housekeeping.count; i++) {
        cake__resp_db_t *db = merging->housekeeping.dbs[i];
        cake__db_open(&db->keys, txn);
        if (txn->err == 0 && db->merging->counter.is_running)
            count_page(db, txn);
        merging->housekeeping.has_failed |= txn->err < 0;
        cake__txn_clear(txn);
    }
}
