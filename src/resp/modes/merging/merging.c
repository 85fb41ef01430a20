#include "resp/modes/merging/merging.h"

#include "types/engine/reclaimer.h"

/* ---- The mode ---------------------------------------------------------------------------------------------------- */

static bool admit_nested(cake__resp_call_t *call)
{
    if (cake__selected_db(cake__session_of(call))->merging->sharded != NULL && !cake__fits_slot(call))
        return false;
    cake__read_set_add_command(call);
    return true;
}

static cake__outcome_t schedule(cake__resp_call_t *call)
{
    cake__session_t *session = cake__session_of(call);
    if (!session->context->phase.is_writing || cake__may_overtake(call))
        return CAKE__PROCEED;
    cake__session_defer(session);
    return CAKE__AGAIN;
}

/* INFO waits for one step, in which the first page of keys is counted. Keys cannot be counted during a write, so an
 * INFO that overtakes one reports the previous count. */
static bool prepare(const cake__resp_call_t *call)
{
    const cake__session_t *session = cake__session_of(call);
    if (call->command->role != ROLE_INFO || session->merging->has_counted_keys ||
        !cake__info_includes(call, "keyspace"))
        return true;
    session->merging->has_counted_keys = true;
    return !cake__housekeeping_count_keys(session->context->merging) || session->context->phase.is_writing;
}

static void finish(cake__session_t *session)
{
    session->merging->has_counted_keys = false;
}

static void cancel(cake__session_t *session)
{
    cake__buf_free(&session->merging->provisional);
}

static cake__db_settings_t report_settings(const cake__resp_db_t *db)
{
    cake__db_settings_t settings = cake__keyspace_settings(db);
    if (db->merging->is_cache && settings.max_memory != 0)
        settings.eviction_policy = "allkeys-lru";
    return settings;
}

/* The count of a large database may be outdated. If there are only strings, the number of records is exact. */
cake__key_count_t cake__merging_count(const cake__resp_db_t *db)
{
    const size_t records = cake__store_live_records(db->context->store, db->keys.name);
    cake__key_count_t count = db->merging->counter.last;
    const bool has_only_strings = db->keys.directory.read.is_over && db->keys.directory.keys.count == 0;
    count.keys = has_only_strings ? records : cake__min_u64(count.keys, records);
    return count;
}

static void put_keyspace(const cake__resp_db_t *db, cake__buf_t *text)
{
    const cake__merging_db_t *state = db->merging;
    const char *kind = state->is_cache ? "cache" : "data";
    const cake__key_count_t count = state->sharded != NULL ? state->total.count : cake__merging_count(db);
    if (count.keys > 0)
        cake__put_text(text, "db%u:keys=%zu,expires=%zu,avg_ttl=%.0f\r\n", cake__db_number(db), (size_t)count.keys,
                       (size_t)cake__min_u64(count.expiring, count.keys),
                       count.ttl_sum_ms / (double)cake__max_u64(count.expiring, 1));
    if (state->sharded == NULL)
        cake__keyspace_put_summary(db, kind, text);
    else
        cake__put_text(text, "datacake_db%u:kind=%s,keyspace=%s,level=%s,records=%zu,shards=%u,counted_shards=%u\r\n",
                       cake__db_number(db), kind, db->keys.keyspace, cake_consistency_name(db->level),
                       (size_t)state->total.records, state->sharded->definition.shard_count, state->total.shards);
}

const cake__mode_t cake__merging_mode = {
    .admit = cake__keyspace_admit,
    .admit_nested = admit_nested,
    .guard_key = cake__read_set_add_key,
    .settings = report_settings,
    .put_memory = cake__keyspace_put_memory,
    .put_keyspace = put_keyspace,
    .schedule = schedule,
    .run = cake__step_run,
    .prepare = prepare,
    .finish = finish,
    .cancel = cancel,
};

/* ---- Lifetime ---------------------------------------------------------------------------------------------------- */

void cake__merging_init(cake__merging_t *merging, cake__resp_context_t *context)
{
    context->merging = merging;
    merging->context = context;
    merging->store = context->store;
    merging->alloc = context->alloc;
    for (size_t i = 0; i < CAKE_COUNT_OF(merging->dbs); i++)
        context->dbs[i].merging = &merging->dbs[i];
    cake__watcher_init(&merging->watcher, merging->alloc);
    cake__step_init(merging);
    cake__list_init(&merging->shard_dbs.all);
    cake__list_init(&merging->shard_dbs.late);
    cake__isolation_init(&merging->isolation, merging->alloc);
}

void cake__merging_add_session(cake__session_t *session, cake__merging_session_t *state)
{
    session->merging = state;
    cake__buf_init(&state->provisional, session->context->alloc);
    cake__map_init_unordered(&state->routing.writes, session->context->alloc);
    cake__list_init(&state->routing.by_age);
    state->routing.replicas = INT64_MAX;
}

void cake__merging_adopt(cake__resp_db_t *db, bool is_cache)
{
    db->mode = &cake__merging_mode;
    db->merging->is_cache = db->capabilities.allows_atomic = is_cache;
    db->merging->receipts = (cake__receipts_t){.store = db->context->store, .keyspace = db->keys.name};
}

/* Other writers can change the keyspace of any database that has no dataset, so all those keyspaces are watched. */
int cake__merging_attach_db(cake__resp_db_t *db)
{
    cake__merging_t *merging = db->context->merging;
    const bool is_sharded = cake__sharded_find(merging->store, db->keys.name) != NULL;
    const int err = db->mode == &cake__merging_mode ? cake__reclaimer_attach(&db->keys, true) : 0;
    merging->shard_dbs.is_outdated |= is_sharded;
    if (err != 0 || db->capabilities.has_dataset || is_sharded)
        return err;
    return cake_store_watch(merging->store, db->keys.keyspace, cake__watcher_on_change, db, &db->merging->watch);
}

int cake__merging_attach(cake__merging_t *merging)
{
    int err = 0;
    for (size_t i = 0; i < CAKE_REDIS_DBS_MAX && err == 0; i++)
        err = merging->context->dbs[i].exists ? cake__merging_attach_db(&merging->context->dbs[i]) : 0;
    return err;
}

void cake__merging_detach(cake__merging_t *merging)
{
    for (size_t i = 0; i < CAKE_REDIS_DBS_MAX; i++) {
        cake__resp_db_t *db = &merging->context->dbs[i];
        cake_watch_stop(db->merging->watch);
        if (db->keys.reclaimer != NULL)
            cake__reclaimer_detach(&db->keys);
    }
}

void cake__merging_start(cake__merging_t *merging)
{
    cake__levels_start(merging);
    cake__housekeeping_start(merging);
    cake__shard_dbs_start(merging);
}

int cake__merging_start_evictor(cake__merging_t *merging)
{
    cake__db_t *caches[CAKE_REDIS_DBS_MAX];
    size_t count = 0;
    if (merging->evictor != NULL)
        return 0;
    for (size_t i = 0; i < CAKE_REDIS_DBS_MAX; i++) {
        if (merging->dbs[i].is_cache)
            caches[count++] = &merging->context->dbs[i].keys;
    }
    int err = cake__evictor_start(merging->store, caches, count, &merging->evictor);
    CAKE_LIST_FOR_EACH(link, &merging->shard_dbs.all)
    {
        cake__resp_db_t *shard_db = cake__shard_db_at(link);
        if (err == 0 && merging->evictor != NULL && merging->dbs[shard_db->number].is_cache)
            err = cake__evictor_add(merging->evictor, &shard_db->keys);
    }
    return err;
}

static void on_evictor_stopped(void *arg)
{
    cake__merging_t *merging = arg;
    merging->evictor = NULL;
    merging->is_evictor_stopping = false;
    cake__resp_context_check_closed(merging->context);
}

static void stop_evictor(cake__merging_t *merging)
{
    if (merging->evictor == NULL || merging->is_evictor_stopping)
        return;
    merging->is_evictor_stopping = true;
    cake__evictor_stop(merging->evictor, on_evictor_stopped, merging);
}

/* The evictor stops last, because the other caches reject writes if they fill up without it. */
bool cake__merging_drain(cake__merging_t *merging, uint32_t dbs, uint32_t next_caches)
{
    uint32_t busy_dbs = merging->isolation.wanted_dbs | merging->isolation.locked_dbs, caches = next_caches;
    for (unsigned i = 0; i < CAKE_REDIS_DBS_MAX; i++) {
        busy_dbs |= (uint32_t)(merging->dbs[i].holds > 0) << i;
        caches |= (uint32_t)merging->dbs[i].is_cache << i;
    }
    CAKE_LIST_FOR_EACH(link, &merging->shard_dbs.all)
    busy_dbs |= (uint32_t)(cake__shard_db_at(link)->merging->holds > 0) << cake__shard_db_at(link)->number;
    if ((busy_dbs & dbs) != 0)
        return false;
    if ((caches & dbs) != 0)
        stop_evictor(merging);
    return !merging->is_evictor_stopping;
}

/* The database keeps a mode, because its last sessions may still be closing. The reclaimer may now fold the counter
 * shares of this run, so the run must not write to the keyspace again. */
void cake__merging_remove_db(cake__resp_db_t *db)
{
    cake__merging_db_t *state = db->merging;
    CAKE_ASSERT(state->holds == 0 && state->part == NULL && db->keys.evictor == NULL);
    if (db->keys.reclaimer != NULL)
        db->context->txn.run = cake__run_renew(db->context->store, db->context->txn.run);
    cake_watch_stop(state->watch);
    cake__shard_dbs_remove(db);
    cake__receipts_free(&state->receipts);
    cake__db_free(&db->keys);
    *state = (cake__merging_db_t){0};
    db->mode = &cake__merging_mode;
    db->prefix_mode = NULL;
    db->capabilities = (cake__capabilities_t){0};
    db->exists = false;
}

void cake__merging_stop(cake__merging_t *merging)
{
    merging->store->env->ops->timer_cancel(merging->store->env, &merging->step.deferral);
    stop_evictor(merging);
}

static void on_script_thread_closed(void *arg)
{
    cake__merging_t *merging = arg;
    merging->step.script_thread = NULL;
    merging->step.is_running = false;
    cake__resp_context_check_closed(merging->context);
}

bool cake__merging_close(cake__merging_t *merging)
{
    cake_env_t *env = merging->store->env;
    if (merging->step.is_wanted || merging->step.is_running || merging->levels.holds > 0 || merging->evictor != NULL ||
        merging->isolation.wanted_dbs != 0)
        return false;
    if (merging->step.script_thread != NULL) {
        merging->step.is_running = true;
        env->ops->lane_close(merging->step.script_thread, on_script_thread_closed, merging);
        return false;
    }
    env->ops->timer_cancel(env, &merging->housekeeping.timer);
    for (size_t i = 0; i < CAKE_REDIS_DBS_MAX; i++)
        cake_watch_stop(merging->dbs[i].watch);
    cake__shard_dbs_stop(merging);
    return true;
}

void cake__merging_free(cake__merging_t *merging)
{
    cake__levels_free(merging);
    cake__shard_dbs_free(merging);
    cake__map_free(&merging->step.written_keys);
    cake__isolation_free(&merging->isolation, merging->alloc);
    cake__buf_free(&merging->watcher.changes);
}
