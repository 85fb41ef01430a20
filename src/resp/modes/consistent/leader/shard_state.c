#include "resp/modes/consistent/leader/runner.h"
#include "storage/storage.h"

#define STATE_RECORD CAKE__SHARD_STATE_RECORDS "state"
#define IS_EXCLUSIVE 1u
#define IS_OVERDUE   2u
#define LOCK_USE     4u

/* ---- Records ----------------------------------------------------------------------------------------------------- */

cake_slice_t cake__record_value(const cake__dataset_t *dataset, cake_slice_t name)
{
    const cake__object_t *record = cake__dataset_find(dataset, CAKE__DATASET_META, name);
    return record == NULL ? cake__slice(NULL, 0) : cake__object_string(record);
}

cake_slice_t cake__record_name(const char *prefix, uint64_t id, cake__record_name_t *buffer)
{
    buffer->len = strlen(prefix);
    memcpy(buffer->bytes, prefix, buffer->len);
    cake__store_le(buffer->bytes + buffer->len, id, sizeof id);
    return cake__slice(buffer->bytes, buffer->len + sizeof id);
}

/* The prefix ends with a slash, so the same name with the next character sorts after all its records. */
size_t cake__records_count(const cake__dataset_t *dataset, const char *prefix)
{
    const cake__order_t *names = &dataset->dbs[CAKE__DATASET_META]->by_name;
    cake__record_name_t end;
    (void)cake__record_name(prefix, 0, &end);
    end.bytes[end.len - 1]++;
    return cake__name_rank(names, cake__slice(end.bytes, end.len)) - cake__name_rank(names, cake__slice_str(prefix));
}

static void store_buffer(cake__runner_t *runner, cake_slice_t name, cake__buf_t *value)
{
    cake__txn_fail(&runner->context.txn, value->err);
    cake__raw_put(&runner->context.txn, name, cake__buf_slice(value));
    cake__buf_free(value);
}

void cake__shard_state_store(cake__runner_t *runner, const cake__stored_state_t *state)
{
    cake__buf_t value = {.alloc = runner->context.alloc};
    CAKE_ASSERT(state->is_retired || !runner->shard_state.stored.is_retired);
    cake__put_varint(&value, state->fence);
    cake__put_varint(&value, state->arrival_version);
    cake__put_varint(&value, state->foreign_dbs);
    cake__put_varint(&value, state->is_retired);
    bool has_horizons = false;
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++)
        has_horizons |= state->horizons[db] != state->arrival_version;
    if (state->loss_ms != 0 || has_horizons) {
        cake__put_varint(&value, state->loss_ms);
        cake__put_varint(&value, state->loss_buckets);
    }
    for (unsigned db = 0; has_horizons && db < CAKE_REDIS_DBS_MAX; db++)
        cake__put_varint(&value, state->horizons[db]);
    store_buffer(runner, cake__slice_str(STATE_RECORD), &value);
}

void cake__shard_state_store_maps(cake__runner_t *runner, cake_slice_t maps)
{
    cake__bucket_maps_t merged = {.alloc = runner->context.alloc};
    cake__buf_t value = {.alloc = runner->context.alloc};
    value.err = cake__bucket_maps_merge(&merged,
                                        cake__record_value(runner->direct.dataset, cake__slice_str(CAKE__MAPS_RECORD)));
    if (value.err == 0)
        value.err = cake__bucket_maps_merge(&merged, maps);
    cake__bucket_maps_encode(&merged, &value);
    cake__bucket_maps_free(&merged);
    store_buffer(runner, cake__slice_str(CAKE__MAPS_RECORD), &value);
}

void cake__shard_state_store_owner(cake__runner_t *runner, unsigned db, const cake__bucket_set_t *buckets,
                                   uint16_t owner, uint32_t epoch)
{
    cake__buf_t encoded = {.alloc = runner->context.alloc};
    cake__bucket_owner_encode(db, buckets, owner, epoch, &encoded);
    cake__txn_fail(&runner->context.txn, encoded.err);
    cake__shard_state_store_maps(runner, cake__buf_slice(&encoded));
    cake__buf_free(&encoded);
}

/* ---- Prepared transactions --------------------------------------------------------------------------------------- */

void cake__shard_state_store_prepared(cake__runner_t *runner, const cake__prepared_t *prepared, cake_slice_t effects)
{
    const uint64_t numbers[] = {prepared->kind,        prepared->decider, prepared->fence, prepared->version,
                                prepared->patience_ms, prepared->db,      prepared->epoch};
    cake__buf_t value = {.alloc = runner->context.alloc};
    cake__record_name_t name;
    for (size_t i = 0; i < CAKE_COUNT_OF(numbers); i++)
        cake__put_varint(&value, numbers[i]);
    if (prepared->kind == CAKE__LOCKS_BUCKETS)
        cake__put_bytes(&value, &prepared->buckets, sizeof prepared->buckets);
    cake__put_string(&value, prepared->keys);
    cake__put_bytes(&value, effects.data, effects.len);
    store_buffer(runner, cake__record_name(CAKE__PREPARED_RECORDS, prepared->id, &name), &value);
}

/* Returns the effects. Only shard_state.c writes the record, so it is well-formed. */
static cake_slice_t read_prepared(cake_slice_t value, cake__prepared_t *out)
{
    cake__reader_t reader = cake__reader(value.data, value.len);
    out->kind = (cake__lock_kind_t)cake__get_at_most(&reader, CAKE__LOCKS_BUCKETS);
    out->decider = (uint16_t)cake__get_varint(&reader);
    out->fence = cake__get_varint(&reader);
    out->version = cake__get_varint(&reader);
    out->patience_ms = cake__get_varint(&reader);
    out->db = (unsigned)cake__get_at_most(&reader, CAKE_REDIS_DBS_MAX - 1);
    out->epoch = (uint32_t)cake__get_varint(&reader);
    const uint8_t *buckets = out->kind == CAKE__LOCKS_BUCKETS ? cake__get_bytes(&reader, sizeof out->buckets) : NULL;
    if (buckets != NULL)
        memcpy(&out->buckets, buckets, sizeof out->buckets);
    out->keys = cake__get_string(&reader, SIZE_MAX);
    out->has_effects = cake__reader_left(&reader) > 0;
    return cake__get_rest(&reader);
}

static cake_slice_t find_prepared_record(const cake__runner_t *runner, uint64_t id)
{
    cake__record_name_t name;
    return cake__record_value(runner->direct.dataset, cake__record_name(CAKE__PREPARED_RECORDS, id, &name));
}

cake_slice_t cake__shard_state_prepared_effects(const cake__runner_t *runner, uint64_t id)
{
    return read_prepared(find_prepared_record(runner, id), &(cake__prepared_t){.id = id});
}

/* The value of a key's lock is the number of its uses by prepared transactions, times LOCK_USE, plus the two flags. */
static uintptr_t get_lock(const cake__shard_state_t *shard_state, uint64_t hash)
{
    return (uintptr_t)cake__map_get_u64(&shard_state->key_locks, hash);
}

static void put_lock(cake__shard_state_t *shard_state, uint64_t hash, uintptr_t value)
{
    cake__map_t *locks = &shard_state->key_locks;
    if (value >= LOCK_USE)
        shard_state->is_valid &= cake__map_put_u64(locks, hash, (void *)value) == 0;
    else if (cake__map_remove_u64(locks, hash) != NULL && locks->count == 0)
        cake__map_clear(locks);
}

cake__key_lock_t cake__key_lock_find(const cake__shard_state_t *shard_state, uint64_t key_hash)
{
    const uintptr_t value = shard_state->key_locks.count == 0 ? 0 : get_lock(shard_state, key_hash);
    return value == 0 ? CAKE__KEY_IS_FREE : (value & IS_EXCLUSIVE) != 0 ? CAKE__KEY_IS_EXCLUSIVE : CAKE__KEY_IS_SHARED;
}

bool cake__key_lock_is_overdue(const cake__shard_state_t *shard_state, uint64_t key_hash)
{
    return (get_lock(shard_state, key_hash) & IS_OVERDUE) != 0;
}

void cake__shard_state_note_question(cake__shard_state_t *shard_state, cake__prepared_t *prepared, uint64_t now_ns)
{
    cake__reader_t keys = cake__reader(prepared->keys.data, prepared->keys.len);
    for (uint64_t hash; prepared->asked_ns == 0 && cake__key_hash_read(&keys, &hash);)
        put_lock(shard_state, hash, get_lock(shard_state, hash) | IS_OVERDUE);
    prepared->asked_ns = now_ns;
}

static void count_uses(cake__shard_state_t *shard_state, const cake__prepared_t *prepared, bool is_added)
{
    cake__reader_t keys = cake__reader(prepared->keys.data, prepared->keys.len);
    for (uint64_t hash; cake__key_hash_read(&keys, &hash);) {
        const uintptr_t value = get_lock(shard_state, hash);
        put_lock(shard_state, hash, is_added ? value + LOCK_USE : value - cake__min_u64(value, LOCK_USE));
    }
}

static bool make_exclusive(void *shard_state, unsigned db, cake_slice_t key)
{
    const uint64_t hash = cake__key_hash(db, key);
    put_lock(shard_state, hash, get_lock(shard_state, hash) | IS_EXCLUSIVE);
    return true;
}

static void add_prepared(cake__runner_t *runner, uint64_t id, cake_slice_t value, cake__claimant_t claimant)
{
    cake__shard_state_t *shard_state = &runner->shard_state;
    cake__prepared_t found = {.id = id, .since_ns = runner->context.phase.now_ns, .claimant = claimant};
    const cake_slice_t effects = read_prepared(value, &found);
    cake__prepared_t *prepared = cake__malloc(shard_state->maps.alloc, sizeof *prepared + found.keys.len);
    if (prepared == NULL) {
        shard_state->is_valid = false;
        return;
    }
    *prepared = found;
    if (found.keys.len > 0)
        prepared->keys.data = memcpy(prepared + 1, found.keys.data, found.keys.len);
    cake__list_init(&prepared->link);
    cake__list_push_back(&shard_state->prepared, &prepared->link);
    shard_state->is_valid &= cake__map_put_u64(&shard_state->prepared_by_id, id, prepared) == 0;
    if (prepared->kind != CAKE__LOCKS_KEYS)
        *(prepared->kind == CAKE__LOCKS_SHARD ? &shard_state->shard_lock : &shard_state->bucket_lock) = prepared;
    count_uses(shard_state, prepared, true);
    (void)cake__effects_visit_keys(effects, make_exclusive, shard_state);
}

static void remove_prepared(cake__shard_state_t *shard_state, cake__prepared_t *prepared)
{
    count_uses(shard_state, prepared, false);
    shard_state->claims.has_changed = !cake__list_is_empty(&shard_state->claims.list);
    if (shard_state->shard_lock == prepared)
        shard_state->shard_lock = NULL;
    if (shard_state->bucket_lock == prepared)
        shard_state->bucket_lock = NULL;
    (void)cake__map_remove_u64(&shard_state->prepared_by_id, prepared->id);
    cake__list_remove(&prepared->link);
    cake__free(shard_state->maps.alloc, prepared);
}

void cake__shard_state_update_locks(cake__runner_t *runner, uint64_t id)
{
    cake__prepared_t *known = cake__map_get_u64(&runner->shard_state.prepared_by_id, id);
    const cake_slice_t value = find_prepared_record(runner, id);
    if (known == NULL && value.len > 0)
        add_prepared(runner, id, value, runner->shard_state.invocation.claimant);
    else if (known != NULL && value.len == 0)
        remove_prepared(&runner->shard_state, known);
}

void cake__shard_state_raise_commit_versions(cake__shard_state_t *shard_state)
{
    for (size_t i = 0; i < CAKE__COMMIT_VERSIONS; i++)
        shard_state->commit_versions[i] = shard_state->dataset->version;
}

/* ---- Loading ----------------------------------------------------------------------------------------------------- */

void cake__shard_state_read_records(cake__runner_t *runner)
{
    cake__shard_state_t *shard_state = &runner->shard_state;
    const cake__dataset_t *dataset = runner->direct.dataset;
    const cake_slice_t state = cake__record_value(dataset, cake__slice_str(STATE_RECORD));
    cake__reader_t reader = cake__reader(state.data, state.len);
    cake__shard_plan_t plan = {.alloc = shard_state->maps.alloc};
    shard_state->stored.fence = cake__get_varint(&reader);
    shard_state->stored.arrival_version = cake__get_varint(&reader);
    shard_state->stored.foreign_dbs = (uint32_t)cake__get_varint(&reader);
    shard_state->stored.is_retired = cake__get_varint(&reader) != 0;
    shard_state->stored.loss_ms = cake__get_varint(&reader);
    shard_state->stored.loss_buckets = (uint32_t)cake__get_varint(&reader);
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++)
        shard_state->stored.horizons[db] =
            cake__reader_left(&reader) > 0 ? cake__get_varint(&reader) : shard_state->stored.arrival_version;
    const cake_slice_t unsettled = cake__record_value(dataset, cake__slice_str(CAKE__UNSETTLED_RECORD));
    reader = cake__reader(unsettled.data, unsettled.len);
    shard_state->unsettled_ms = cake__get_varint(&reader);
    shard_state->is_new = cake__get_varint(&reader) != 0;
    shard_state->is_valid &=
        cake__bucket_maps_merge(&shard_state->maps, cake__record_value(dataset, cake__slice_str(CAKE__MAPS_RECORD))) ==
            0 &&
        cake__plan_decode(cake__record_value(dataset, cake__slice_str(CAKE__PLAN_RECORD)), &plan) == 0;
    shard_state->sharded_dbs = shard_state->number == CAKE__HOME ? plan.sharded_dbs : UINT16_MAX;
    cake__plan_free(&plan);
    /* The home group can only learn from another shard that its plan has lost a database. */
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        for (unsigned bucket = 0; shard_state->maps.dbs[db] != NULL && bucket < CAKE__BUCKETS; bucket++)
            shard_state->sharded_dbs |= (uint32_t)!cake__shard_state_owns(shard_state, db, bucket) << db;
    }
}

bool cake__shard_state_end_unit(cake__runner_t *runner)
{
    if (cake__runner_end_unit(runner) != 0)
        return cake__refuse(runner, CAKE__REFUSED_FAILED);
    cake__shard_state_read_records(runner);
    return true;
}

static void clear_shard_state(cake__shard_state_t *shard_state)
{
    while (!cake__list_is_empty(&shard_state->prepared))
        remove_prepared(shard_state, CAKE_CONTAINER_OF(shard_state->prepared.next, cake__prepared_t, link));
    cake__map_free(&shard_state->prepared_by_id);
    cake__map_free(&shard_state->key_locks);
    cake__bucket_maps_free(&shard_state->maps);
    cake__outflow_end(shard_state);
    cake__size_scan_reset(shard_state);
    cake__buf_free(&shard_state->reports);
    cake__claims_clear(&shard_state->claims);
    cake__shared_time_forget(shard_state, 0);
    shard_state->inflow.id = shard_state->order.id = 0;
}

static bool load_prepared(void *runner, const cake__found_t *record)
{
    const uint8_t *id = (const uint8_t *)record->key.data + record->key.len - sizeof(uint64_t);
    add_prepared(runner, cake__load_le(id, sizeof(uint64_t)), record->value, (cake__claimant_t){0});
    return true;
}

bool cake__shard_state_is_current(const cake__shard_state_t *shard_state, const cake__dataset_t *dataset)
{
    return shard_state->is_valid && shard_state->dataset == dataset && dataset->has_shard_state &&
           shard_state->version == dataset->version;
}

/* Within one term, only this runner adds effects, and a rebuild can only remove the latest ones. */
void cake__shard_state_enter(cake__runner_t *runner, uint64_t term)
{
    cake__shard_state_t *shard_state = &runner->shard_state;
    shard_state->piece_bytes = cake__runner_piece_bytes(runner);
    shard_state->walked_keys = runner->loop_budget / 4;
    cake__claims_expire(&shard_state->claims, runner->context.phase.now_ns);
    if (shard_state->term == term && cake__shard_state_is_current(shard_state, runner->direct.dataset))
        return;
    clear_shard_state(shard_state);
    shard_state->is_valid = true;
    shard_state->dataset = runner->direct.dataset;
    runner->direct.dataset->has_shard_state = true;
    shard_state->term = term;
    shard_state->version = shard_state->dataset->version;
    cake__shard_state_raise_commit_versions(shard_state);
    cake__shared_time_forget(shard_state, runner->wall_ms);
    cake__shard_state_read_records(runner);
    runner->context.txn.err = 0;
    cake__raw_scan(&runner->context.txn, &(cake__range_t){.prefix = cake__slice_str(CAKE__PREPARED_RECORDS)},
                   load_prepared, runner);
    shard_state->dirty_dbs = 0;
    cake__sweep_restart(shard_state, shard_state->stored.foreign_dbs);
}

bool cake__shard_state_owns_all(const cake__shard_state_t *shard_state, unsigned db, const cake__bucket_set_t *buckets)
{
    for (unsigned bucket = 0; bucket < CAKE__BUCKETS; bucket++) {
        if (cake__bucket_set_has(buckets, bucket) && !cake__shard_state_owns(shard_state, db, bucket))
            return false;
    }
    return true;
}

void cake__shard_state_init(cake__shard_state_t *shard_state, const cake_alloc_t *alloc, uint16_t number)
{
    *shard_state = (cake__shard_state_t){.number = number};
    shard_state->maps.alloc = shard_state->reports.alloc = shard_state->invocation.data.alloc =
        shard_state->invocation.keys.alloc = shard_state->dialog.answer.alloc = alloc;
    shard_state->outflow.deferred.alloc = shard_state->outflow.blocks.alloc = shard_state->outflow.scratch.alloc =
        alloc;
    cake__claims_init(&shard_state->claims, alloc);
    cake__host_init(&shard_state->host, alloc);
    cake__list_init(&shard_state->prepared);
    cake__map_init(&shard_state->prepared_by_id, alloc);
    cake__map_init_unordered(&shard_state->key_locks, alloc);
}

void cake__shard_state_free(cake__shard_state_t *shard_state)
{
    clear_shard_state(shard_state);
    cake__host_free(&shard_state->host);
    cake__buf_free(&shard_state->invocation.data);
    cake__buf_free(&shard_state->invocation.keys);
    cake__buf_free(&shard_state->dialog.answer);
}
