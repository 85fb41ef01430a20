#include "resp/modes/merging/shard_dbs.h"

#include "base/quick_hash.h"
#include "resp/modes/merging/merging.h"
#include "types/engine/reclaimer.h"

#define VERSIONS       65536u
#define FEED_LINGER_MS 30000u /* A worker that blocks again and again keeps the feed running. */
#define RETRY_MS       2000u

typedef struct {
    cake__resp_db_t db;
    cake__merging_db_t state;
} shard_db_t;

cake__resp_db_t *cake__shard_db_at(cake__list_t *link)
{
    return &CAKE_CONTAINER_OF(link, shard_db_t, state.link)->db;
}

void cake__shard_dbs_catch_up(cake__merging_t *merging)
{
    while (!cake__list_is_empty(&merging->shard_dbs.late)) {
        cake__list_t *link = cake__list_pop_front(&merging->shard_dbs.late);
        cake__db_catch_up(&CAKE_CONTAINER_OF(link, shard_db_t, state.late_link)->db.keys);
    }
}

cake__resp_db_t *cake__shard_db_find(const cake__merging_t *merging, const cake__store_shard_t *shard)
{
    for (unsigned i = 0; shard != NULL && merging->shard_dbs.sharded_dbs >> i != 0; i++) {
        if (merging->dbs[i].sharded == shard->keyspace && merging->dbs[i].shards != NULL)
            return merging->dbs[i].shards[shard->index];
    }
    return NULL;
}

/* ---- Following the plan ------------------------------------------------------------------------------------------ */

static void free_shard_db(cake__resp_db_t *db)
{
    CAKE_ASSERT(db->merging->holds == 0);
    cake__list_remove(&db->merging->link);
    cake__receipts_free(&db->merging->receipts);
    cake__db_free(&db->keys);
    cake__free(db->context->alloc, CAKE_CONTAINER_OF(db, shard_db_t, db));
}

/* Returns NULL if there is no memory. */
static cake__resp_db_t *new_shard_db(cake__merging_t *merging, const cake__resp_db_t *whole, cake__store_shard_t *shard)
{
    shard_db_t *created = cake__calloc(merging->alloc, 1, sizeof *created);
    if (created == NULL)
        return NULL;
    cake__resp_db_t *db = &created->db;
    *db = (cake__resp_db_t){.context = whole->context, .number = whole->number, .merging = &created->state};
    cake__db_init(&db->keys, merging->store, shard->name, whole->keys.directory.run);
    created->state.shard = shard;
    created->state.generation = shard->generation;
    created->state.receipts = (cake__receipts_t){.store = merging->store, .keyspace = db->keys.name};
    cake__list_init(&created->state.link);
    cake__list_init(&created->state.late_link);
    cake__list_push_back(&merging->shard_dbs.all, &created->state.link);
    int err = cake__reclaimer_attach(&db->keys, true);
    if (err == 0)
        err = cake_store_watch(merging->store, shard->name, cake__watcher_on_change, db, &created->state.watch);
    if (err == 0 && whole->keys.evictor != NULL)
        err = cake__evictor_add(whole->keys.evictor, &db->keys);
    if (err == 0)
        return db;
    cake_watch_stop(created->state.watch);
    free_shard_db(db);
    return NULL;
}

/* No watch reports the records of a copy that is erased. */
static void forget_copy(cake__resp_db_t *db)
{
    cake__merging_db_t *state = db->merging;
    cake__directory_free(&db->keys.directory);
    cake__context_free(&db->keys.seen);
    db->keys.is_seen_current = false;
    cake__receipts_free(&state->receipts);
    state->receipts = (cake__receipts_t){.store = db->context->store, .keyspace = db->keys.name};
    state->counter = (cake__key_counter_t){0};
    state->has_missed_level = false;
    state->generation = state->shard->generation;
}

/* Returns false if there is no memory. */
static bool follow_shard(cake__merging_t *merging, cake__resp_db_t *whole, cake__store_shard_t *shard)
{
    cake__resp_db_t **db = &whole->merging->shards[shard->index];
    if (*db == NULL && cake__shard_receives(shard) && (*db = new_shard_db(merging, whole, shard)) == NULL)
        return false;
    if (*db == NULL)
        return true;
    cake__merging_db_t *state = (*db)->merging;
    if (state->generation != shard->generation)
        forget_copy(*db);
    merging->watcher.has_missed_changes |= state->was_local != cake__shard_is_local(shard);
    state->was_local = cake__shard_is_local(shard);
    return true;
}

/* A port without sharded databases never pays for the mode that routes commands. */
static void start_routing(cake__resp_context_t *context)
{
    memmove(&context->modes[1], &context->modes[0], (CAKE__MODES_MAX - 1) * sizeof(const cake__mode_t *));
    context->modes[0] = &cake__routing_mode;
}

/* Returns false if there is no memory. A database never follows a second sharded keyspace, so a deletion refuses a
 * keyspace that is served. */
static bool follow_db(cake__merging_t *merging, cake__resp_db_t *db)
{
    cake__merging_db_t *state = db->merging;
    cake__sharded_t *keyspace = cake__sharded_find(merging->store, db->keys.name);
    if (keyspace == NULL || (state->sharded != NULL ? state->sharded != keyspace : cake__sharded_is_deleted(keyspace)))
        return true;
    if (state->sharded == NULL) {
        cake_watch_stop(state->watch);
        state->watch = NULL;
        if (db->mode != &cake__merging_mode)
            return true;
        if (merging->context->modes[0] != &cake__routing_mode)
            start_routing(merging->context);
        merging->shard_dbs.sharded_dbs |= 1u << db->number;
        state->sharded = keyspace;
        keyspace->is_served = true;
        keyspace->definition.is_cache = state->is_cache;
        state->counter = (cake__key_counter_t){0};
    }
    if (state->shards == NULL)
        state->shards = cake__calloc(merging->alloc, keyspace->definition.shard_count, sizeof(cake__resp_db_t *));
    bool is_complete = state->shards != NULL;
    for (unsigned i = 0; state->shards != NULL && i < keyspace->definition.shard_count; i++)
        is_complete &= follow_shard(merging, db, &keyspace->shards[i]);
    return is_complete;
}

void cake__shard_dbs_update(cake__merging_t *merging)
{
    CAKE_ASSERT(!merging->context->phase.is_reading &&
                !merging->context->phase.is_writing); /* The thread of a step uses the shard databases. */
    if (!merging->shard_dbs.is_outdated)
        return;
    merging->shard_dbs.is_outdated = false;
    for (unsigned i = 0; i < CAKE_REDIS_DBS_MAX && !merging->context->is_closing; i++) {
        if (merging->context->dbs[i].exists)
            merging->shard_dbs.is_outdated |= !follow_db(merging, &merging->context->dbs[i]);
    }
}

static void on_shard_changed(cake__shard_listener_t *listener, cake__store_shard_t *shard)
{
    cake__merging_t *merging = CAKE_CONTAINER_OF(listener, cake__merging_t, shard_dbs.listener);
    (void)shard;
    merging->shard_dbs.is_outdated = true;
    cake__step_request(merging);
}

/* ---- Feeds ------------------------------------------------------------------------------------------------------- */

/* The feed may come from another voter than the one that has served an attempt, and may therefore report an element too
 * early. Blocked commands are retried for that reason. */
void cake__shard_dbs_update_feeds(cake__merging_t *merging)
{
    cake__shard_dbs_t *dbs = &merging->shard_dbs;
    cake__resp_context_t *context = merging->context;
    if (dbs->sharded_dbs == 0 || context->is_closing)
        return;
    cake_env_t *env = merging->store->env;
    const uint64_t now_ns = cake__now_ns(env);
    if (context->events != 0 || cake__waiters_exist(&context->waiters) || context->interests.counts[CAKE__TRACKER] > 0)
        dbs->feed_until_ns = cake__deadline_ns(env, FEED_LINGER_MS);
    if (now_ns >= dbs->retry_ns) {
        dbs->retry_ns = cake__deadline_ns(env, RETRY_MS);
        cake__waiters_doubt_all(&context->waiters, dbs->sharded_dbs);
    }
    for (unsigned i = 0; dbs->sharded_dbs >> i != 0; i++) {
        cake__merging_db_t *state = &merging->dbs[i];
        if (state->sharded == NULL || (state->watch != NULL) == (now_ns < dbs->feed_until_ns))
            continue;
        if (state->watch != NULL) {
            cake_watch_stop(state->watch);
            state->watch = NULL;
        } else {
            cake__watcher_open_feed(&context->dbs[i]);
        }
    }
    cake__silence_review(merging, now_ns);
}

/* ---- WATCH ------------------------------------------------------------------------------------------------------- */

bool cake__versions_start(cake__merging_t *merging)
{
    if (merging->shard_dbs.versions == NULL)
        merging->shard_dbs.versions = cake__calloc(merging->alloc, VERSIONS, sizeof(uint64_t));
    return merging->shard_dbs.versions != NULL;
}

void cake__versions_note(cake__merging_t *merging, cake_slice_t record)
{
    cake__owner_t owner;
    if (merging->shard_dbs.versions != NULL && cake__owner_of(record, &owner))
        merging->shard_dbs.versions[cake__quick_hash(owner.key) % VERSIONS] = ++merging->shard_dbs.changes;
}

bool cake__versions_exceed(const cake__merging_t *merging, cake_slice_t key, uint64_t version)
{
    const uint64_t *versions = merging->shard_dbs.versions;
    return versions == NULL || versions[cake__quick_hash(key) % VERSIONS] > version;
}

uint64_t cake__shard_copy_id(const cake__resp_db_t *db)
{
    const uint64_t copy = cake__mix64(db->context->run_id + db->merging->shard->generation);
    return cake__mix64(copy ^ cake__cleared_below(db->context->store, db->keys.name));
}

/* ---- Proxy sessions ---------------------------------------------------------------------------------------------- */

/* The commands of a lost write may have had an effect, so they must get their errors here. */
bool cake__proxy_may_continue(cake__session_t *session)
{
    cake__proxy_state_t *proxy = &session->merging->proxy;
    /* The timestamps of a write must all fit below the limit, so the last millisecond is not used. */
    const cake_hlc_t soon = cake__txn_now(cake__current_txn(session->context)) + cake_hlc_from_parts(1, 0);
    proxy->is_stopped = session->state.commands >= session->merging->lost.until &&
                        (!cake__shard_is_local(proxy->db->merging->shard) || soon >= proxy->stamp_limit ||
                         session->context->phase.now_ns >= proxy->until_ns);
    return !proxy->is_stopped;
}

/* ---- Lifetime ---------------------------------------------------------------------------------------------------- */

void cake__shard_dbs_start(cake__merging_t *merging)
{
    merging->shard_dbs.listener.changed = on_shard_changed;
    merging->shard_dbs.is_listening = true;
    cake__shards_listen(merging->store, &merging->shard_dbs.listener);
    if (cake__sharded_first(merging->store) != NULL)
        on_shard_changed(&merging->shard_dbs.listener, NULL);
}

void cake__shard_dbs_remove(cake__resp_db_t *whole)
{
    cake__merging_db_t *state = whole->merging;
    if (state->sharded == NULL)
        return;
    for (unsigned i = 0; state->shards != NULL && i < state->sharded->definition.shard_count; i++) {
        if (state->shards[i] == NULL)
            continue;
        cake_watch_stop(state->shards[i]->merging->watch);
        free_shard_db(state->shards[i]);
    }
    cake__free(whole->context->alloc, state->shards);
    state->sharded->is_served = state->sharded->definition.is_cache = false;
    whole->context->merging->shard_dbs.sharded_dbs &= ~(1u << whole->number);
}

void cake__shard_dbs_stop(cake__merging_t *merging)
{
    if (merging->shard_dbs.is_listening)
        cake__list_remove(&merging->shard_dbs.listener.link);
    CAKE_LIST_FOR_EACH(link, &merging->shard_dbs.all)
    cake_watch_stop(cake__shard_db_at(link)->merging->watch);
    for (size_t i = 0; i < CAKE_REDIS_DBS_MAX; i++) {
        if (merging->dbs[i].sharded != NULL)
            merging->dbs[i].sharded->definition.is_cache = false;
    }
}

void cake__shard_dbs_free(cake__merging_t *merging)
{
    while (!cake__list_is_empty(&merging->shard_dbs.all))
        free_shard_db(cake__shard_db_at(merging->shard_dbs.all.next));
    for (size_t i = 0; i < CAKE_REDIS_DBS_MAX; i++)
        cake__free(merging->alloc, merging->dbs[i].shards);
    cake__free(merging->alloc, merging->shard_dbs.versions);
}
