#include "resp/clients/housekeeping.h"

#include "resp/server.h"

#define INTERVAL_MS      500u
#define URGENT_MS        2u
#define REST_PER_PAGE_MS 250u /* This limits the CPU time that frequent INFO commands cost on a large database. */

static void on_timer(void *arg)
{
    cake__resp_server_t *server = arg;
    server->housekeeping.is_due = true;
    cake__step_want(server);
}

void cake__housekeeping_start(cake__resp_server_t *server)
{
    server->housekeeping.timer = CAKE_TIMER_INIT(on_timer, server);
    cake__timer_arm_ms(server->store->env, &server->housekeeping.timer, INTERVAL_MS);
}

bool cake__housekeeping_prepare(cake__resp_server_t *server)
{
    cake__housekeeping_t *housekeeping = &server->housekeeping;
    cake_env_t *env = server->store->env;
    bool is_urgent = false;
    const bool is_turn_of_clients = housekeeping->dbs != 0 && !cake__list_is_empty(&server->ready);
    housekeeping->dbs = 0;
    if (!housekeeping->is_due || is_turn_of_clients || server->ended != NULL)
        return false;
    for (unsigned i = 0; i < CAKE_REDIS_DBS_MAX; i++) {
        cake__resp_db_t *db = &server->dbs[i];
        const cake__cleanup_t need =
            db->is_there ? cake__directory_trim(&db->keys.directory, cake__wall_ms(env)) : CAKE__CLEANUP_NONE;
        housekeeping->dbs |= need != CAKE__CLEANUP_NONE || db->counter.is_running ? 1u << i : 0;
        is_urgent |= need == CAKE__CLEANUP_URGENT || db->counter.is_running;
    }
    cake__timer_arm_ms(env, &housekeeping->timer, is_urgent && !housekeeping->has_failed ? URGENT_MS : INTERVAL_MS);
    housekeeping->is_due = housekeeping->has_failed = false;
    return housekeeping->dbs != 0;
}

bool cake__housekeeping_count_keys(cake__resp_server_t *server)
{
    bool has_started = false;
    for (cake__resp_db_t *db = server->dbs; db < server->dbs + CAKE_REDIS_DBS_MAX; db++) {
        if (!db->is_there || db->is_strong || db->is_consistent || db->counter.is_running ||
            !server->store->is_joined || cake__now_ns(server->store->env) < db->counter.next_ns)
            continue;
        db->counter = (cake__key_counter_t){.is_running = true, .last = db->counter.last};
        server->housekeeping.is_due = has_started = true;
    }
    return has_started;
}

static bool count_key(void *arg, cake_slice_t key, cake__key_kind_t kind)
{
    cake__resp_db_t *db = arg;
    cake__txn_t *txn = &db->server->txn;
    cake__key_count_t *count = &db->counter.partial;
    uint64_t expires_ms;
    count->keys += cake__key_expires(txn, key, &expires_ms);
    count->expiring += expires_ms != 0;
    count->ttl_sum_ms += (double)(expires_ms - cake__min_u64(expires_ms, txn->now_ms));
    return true;
}

static void count_page(cake__resp_db_t *db, cake__txn_t *txn)
{
    cake__key_counter_t *counter = &db->counter;
    cake__keys_walk(txn, &counter->cursor, CAKE__STEP_RECORDS, 0, count_key, db);
    counter->is_running = txn->err == 0 && !counter->cursor.is_over;
    counter->next_ns = cake__deadline_ns(txn->store->env, counter->pages++ * REST_PER_PAGE_MS);
    if (txn->err == 0 && (counter->cursor.is_over || counter->partial.keys > counter->last.keys))
        counter->last = counter->partial;
}

void cake__housekeeping_read(void *arg)
{
    cake__resp_server_t *server = arg;
    cake__txn_t *txn = &server->txn;
    for (unsigned i = 0; i < CAKE_REDIS_DBS_MAX; i++) {
        if ((server->housekeeping.dbs >> i & 1) == 0)
            continue;
        cake__db_open(&server->dbs[i].keys, txn);
        if (txn->err == 0 && server->dbs[i].counter.is_running)
            count_page(&server->dbs[i], txn);
        server->housekeeping.has_failed |= txn->err < 0;
        cake__txn_clear(txn);
    }
}
