/* shard_admin.c serves the planner (planner.c) on the leader of a shard or of the home group. */
#include "resp/modes/consistent/leader/runner.h"

#define LISTING_BYTES    16384u
#define LISTED_KEY_BYTES 40u

/* ---- Surveys ----------------------------------------------------------------------------------------------------- */

static cake__shard_report_t describe_shard(const cake__runner_t *runner)
{
    const cake__shard_state_t *shard_state = &runner->shard_state;
    const cake__dataset_t *dataset = runner->direct.dataset;
    cake__shard_report_t report = {
        .quorum = runner->status.quorum,
        .bytes = cake__dataset_bytes(dataset),
        .commands = runner->command_count,
        .prepared = shard_state->prepared_by_id.count,
        .is_receiving = shard_state->inflow.id != 0,
        .is_sweeping = shard_state->dirty_dbs != 0,
        .is_retired = shard_state->stored.is_retired,
        .catalog_digest = cake__catalog_digest(dataset),
        .moving_buckets = shard_state->order.id == 0 ? 0 : cake__bucket_set_count(&shard_state->order.buckets),
        .move_db = shard_state->order.db,
        .move_target = shard_state->last_target,
        .obstacle = shard_state->obstacle,
        .loss_ms = shard_state->stored.loss_ms,
        .loss_buckets = shard_state->stored.loss_buckets,
        .is_unsettled = shard_state->unsettled_ms != 0,
        .is_sealed = shard_state->bucket_lock != NULL || cake__shard_state_is_swapping(shard_state),
        .is_swapping = cake__shard_state_is_swapping(shard_state)};
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++)
        report.keys[db] = dataset->dbs[db]->objects.count;
    if (!cake__list_is_empty(&shard_state->prepared))
        report.oldest_lock_ms = (runner->context.phase.now_ns -
                                 CAKE_CONTAINER_OF(shard_state->prepared.next, cake__prepared_t, link)->since_ns) /
                                CAKE_NS_PER_MS;
    return report;
}

bool cake__serve_survey(cake__runner_t *runner)
{
    cake__shard_state_t *shard_state = &runner->shard_state;
    const cake__envelope_t *envelope = &shard_state->invocation.envelope;
    const cake__bucket_set_t *buckets = cake__envelope_set(envelope, envelope->db);
    if (buckets != NULL && shard_state->order.id == 0 &&
        cake__shard_state_owns_all(shard_state, envelope->db, buckets)) {
        shard_state->order = (cake__move_t){cake__draw_u64(runner->context.store->env) | 1, envelope->db, *buckets};
        shard_state->order_bytes = envelope->least_bytes;
        shard_state->last_target = envelope->peer;
    }
    const cake__shard_report_t report = describe_shard(runner);
    cake__buf_t weights = {.alloc = runner->context.alloc};
    cake__weights_encode(shard_state, &weights);
    cake__shard_report_encode(&report, &shard_state->invocation.data);
    cake__put_string(&shard_state->invocation.data,
                     weights.err == 0 ? cake__buf_slice(&weights) : cake__slice(NULL, 0));
    cake__buf_free(&weights);
    cake__bucket_maps_encode(&shard_state->maps, &shard_state->invocation.data);
    return true;
}

/* ---- Ownership --------------------------------------------------------------------------------------------------- */

/* This struct says how the newer entries of other maps would change a shard state. */
typedef struct {
    uint32_t given_dbs; /* In these databases, buckets of the shard have moved on. */
    uint32_t lost;      /* This many buckets belong to the shard, but their keys have never arrived or are gone. */
    bool has_news;
} map_change_t;

/* With keeps_losses, the function removes the entries of the lost buckets from `others`. */
static map_change_t compare_maps(const cake__shard_state_t *shard_state, cake__bucket_maps_t *others, bool keeps_losses)
{
    map_change_t change = {0};
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        cake__bucket_map_t *other = others->dbs[db];
        for (unsigned bucket = 0; other != NULL && bucket < CAKE__BUCKETS; bucket++) {
            const bool owns = cake__shard_state_owns(shard_state, db, bucket),
                       is_named = other->owners[bucket] == shard_state->number;
            if (other->epochs[bucket] <= cake__bucket_epoch(&shard_state->maps, db, bucket))
                continue;
            if (is_named && !owns && keeps_losses) {
                other->epochs[bucket] = 0;
                continue;
            }
            change.has_news = true;
            change.lost += is_named && !owns;
            change.given_dbs |= (uint32_t)(owns && !is_named) << db;
        }
    }
    return change;
}

/* Ends the current unit, after storing the maps. The sweep deletes the keys of the buckets that have moved on. */
static bool adopt_maps(cake__runner_t *runner, const cake__bucket_maps_t *others, map_change_t change)
{
    cake__shard_state_t *shard_state = &runner->shard_state;
    cake__stored_state_t state = shard_state->stored;
    cake__buf_t encoded = {.alloc = runner->context.alloc};
    CAKE_ASSERT(change.lost == 0 || (state.foreign_dbs == 0 && !state.is_retired));
    state.foreign_dbs |= change.given_dbs;
    if (change.lost > 0) {
        cake__note_arrival(&state, runner->direct.dataset->version + 1, UINT32_MAX);
        state.loss_ms = cake__max_u64(runner->wall_ms, state.loss_ms + 1);
        state.loss_buckets = change.lost;
    }
    cake__bucket_maps_encode(others, &encoded);
    cake__txn_fail(&runner->context.txn, encoded.err);
    if (change.has_news) {
        cake__shard_state_store(runner, &state);
        cake__shard_state_store_maps(runner, cake__buf_slice(&encoded));
    }
    cake__buf_free(&encoded);
    if (!cake__shard_state_end_unit(runner))
        return false;
    if (change.given_dbs != 0) {
        cake__outflow_end(shard_state);
        cake__sweep_restart(shard_state, change.given_dbs);
    }
    return true;
}

/* Normally, a shard only learns of other shards' moves here. After a rescue, it may also give up buckets that have
 * moved on. A lost bucket starts empty, so the left-over keys are swept first. */
bool cake__serve_reconcile(cake__runner_t *runner)
{
    cake__shard_state_t *shard_state = &runner->shard_state;
    const cake__envelope_t *envelope = &shard_state->invocation.envelope;
    cake__bucket_maps_t others = {.alloc = runner->context.alloc};
    const int err = cake__bucket_maps_merge(&others, envelope->data);
    const map_change_t change = compare_maps(shard_state, &others, (envelope->flags & CAKE__KEEPS_LOSSES) != 0);
    if (err != 0 || shard_state->bucket_lock != NULL || cake__shard_state_is_swapping(shard_state) ||
        (change.lost > 0 && (shard_state->stored.foreign_dbs != 0 || shard_state->stored.is_retired))) {
        (void)cake__refuse(runner, CAKE__REFUSED_LOCKED);
    } else if (change.has_news) {
        cake__runner_begin_maintenance(runner);
        shard_state->invocation.verdict.has_opened_buckets = adopt_maps(runner, &others, change) && change.lost > 0;
    }
    cake__bucket_maps_free(&others);
    return true;
}

bool cake__serve_list_transactions(cake__runner_t *runner)
{
    cake__buf_t *data = &runner->shard_state.invocation.data;
    CAKE_LIST_FOR_EACH(link, &runner->shard_state.prepared)
    {
        const cake__prepared_t *prepared = CAKE_CONTAINER_OF(link, cake__prepared_t, link);
        cake__reader_t keys = cake__reader(prepared->keys.data, prepared->keys.len);
        if (!prepared->has_effects || data->len >= LISTING_BYTES)
            continue;
        cake__put_u16(data, prepared->decider);
        cake__put_u8(data, cake__get_u8(&keys));
        const cake_slice_t key = cake__get_string(&keys, SIZE_MAX);
        cake__put_string(data, cake__slice(key.data, cake__min_u64(key.len, LISTED_KEY_BYTES)));
    }
    return true;
}

bool cake__serve_retire(cake__runner_t *runner)
{
    const cake__shard_state_t *shard_state = &runner->shard_state;
    cake__stored_state_t state = shard_state->stored;
    bool is_needed = shard_state->number == CAKE__HOME || shard_state->inflow.id != 0 ||
                     shard_state->prepared_by_id.count > 0 ||
                     cake__records_count(runner->direct.dataset, CAKE__COMMIT_RECORDS) > 0;
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        const cake__bucket_set_t owned = cake__buckets_of(&shard_state->maps, db, shard_state->number);
        is_needed |= cake__bucket_set_count(&owned) > 0;
    }
    if (is_needed)
        return cake__decline(runner, CAKE__REFUSED_LOCKED);
    state.is_retired = true;
    cake__runner_begin_maintenance(runner);
    cake__shard_state_store(runner, &state);
    (void)cake__shard_state_end_unit(runner);
    return true;
}

/* ---- The plan ---------------------------------------------------------------------------------------------------- */

static cake_slice_t find_plan(const cake__runner_t *runner)
{
    return cake__record_value(runner->direct.dataset, cake__slice_str(CAKE__PLAN_RECORD));
}

bool cake__serve_get_plan(cake__runner_t *runner)
{
    cake__shard_state_t *shard_state = &runner->shard_state;
    cake__buf_t *data = &shard_state->invocation.data;
    cake__put_string(data, find_plan(runner));
    cake__put_string(data, cake__buf_slice(&shard_state->reports));
    cake__bucket_maps_encode(&shard_state->maps, data);
    shard_state->invocation.verdict.is_unchanged =
        data->err == 0 && cake__hash_bytes(data->data, data->len) == shard_state->invocation.envelope.known_hash;
    if (shard_state->invocation.verdict.is_unchanged)
        cake__buf_clear(data);
    return true;
}

static void put_plan(cake__runner_t *runner, cake__shard_plan_t *plan)
{
    cake__buf_t value = {.alloc = plan->alloc};
    plan->version++;
    cake__plan_encode(plan, &value);
    cake__txn_fail(&runner->context.txn, value.err);
    cake__raw_put(&runner->context.txn, cake__slice_str(CAKE__PLAN_RECORD), cake__buf_slice(&value));
    cake__raw_put(&runner->context.txn, cake__slice_str(CAKE__SHARE_RECORD), cake__slice(&plan->memory_share, 1));
    cake__buf_free(&value);
}

static void store_plan(cake__runner_t *runner, cake__shard_plan_t *plan)
{
    CAKE_ASSERT(runner->shard_state.unsettled_ms == 0);
    cake__runner_begin_maintenance(runner);
    put_plan(runner, plan);
    runner->shard_state.invocation.verdict.is_stored = cake__shard_state_end_unit(runner);
}

/* The plan, the maps and the end of the mark are one log entry. */
bool cake__serve_settle(cake__runner_t *runner)
{
    cake__shard_state_t *shard_state = &runner->shard_state;
    const cake__envelope_t *envelope = &shard_state->invocation.envelope;
    cake__reader_t reader = cake__reader(envelope->data.data, envelope->data.len);
    cake__shard_plan_t plan = {.alloc = runner->context.alloc};
    cake__bucket_maps_t others = {.alloc = plan.alloc};
    if (shard_state->unsettled_ms == 0 || envelope->unsettled_ms != shard_state->unsettled_ms)
        return cake__decline(runner, CAKE__REFUSED_CHANGED);
    if (cake__shard_state_is_swapping(shard_state))
        return cake__decline(runner, CAKE__REFUSED_LOCKED);
    if (cake__plan_decode(cake__get_string(&reader, SIZE_MAX), &plan) != 0 || reader.err != 0 ||
        cake__bucket_maps_merge(&others, cake__get_rest(&reader)) != 0) {
        (void)cake__refuse(runner, CAKE__REFUSED_FAILED);
    } else {
        if (shard_state->is_new &&
            plan.count > 0) /* The shards ignore a catalog with a lower version than their own. */
            cake__history_jump(runner);
        cake__runner_begin_maintenance(runner);
        cake__raw_delete(&runner->context.txn, cake__slice_str(CAKE__UNSETTLED_RECORD));
        if (plan.count > 0 && shard_state->number == CAKE__HOME)
            put_plan(runner, &plan);
        shard_state->invocation.verdict.is_stored =
            adopt_maps(runner, &others, compare_maps(shard_state, &others, true));
    }
    cake__plan_free(&plan);
    cake__bucket_maps_free(&others);
    return true;
}

/* A database with a fence is being converted. A database stops being sharded only when the guard has nothing to
 * hide. */
static uint32_t settle_sharded_dbs(cake__runner_t *runner, uint32_t wanted_dbs)
{
    cake__shard_state_t *shard_state = &runner->shard_state;
    uint32_t dbs = wanted_dbs & ~(runner->context.fenced_dbs & ~shard_state->sharded_dbs);
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        const cake__bucket_set_t owned = cake__buckets_of(&shard_state->maps, db, CAKE__HOME);
        const bool is_whole = cake__bucket_set_count(&owned) == CAKE__BUCKETS && shard_state->bucket_lock == NULL &&
                              (shard_state->outflow.move.id == 0 || shard_state->outflow.move.db != db) &&
                              (shard_state->stored.foreign_dbs >> db & 1) == 0;
        dbs |= (uint32_t)!is_whole << db & shard_state->sharded_dbs;
    }
    return dbs;
}

/* The reports are kept even if the plan is outdated. An empty plan only delivers reports. */
bool cake__serve_put_plan(cake__runner_t *runner)
{
    cake__shard_state_t *shard_state = &runner->shard_state;
    cake__reader_t reader =
        cake__reader(shard_state->invocation.envelope.data.data, shard_state->invocation.envelope.data.len);
    cake__shard_plan_t stored = {.alloc = runner->context.alloc}, next = stored;
    const cake_slice_t encoded = cake__get_string(&reader, SIZE_MAX);
    cake__buf_clear(&shard_state->reports);
    cake__put_bytes(&shard_state->reports, reader.at, cake__reader_left(&reader));
    if (encoded.len > 0 && cake__plan_decode(find_plan(runner), &stored) == 0 &&
        cake__plan_decode(encoded, &next) == 0 && next.version == stored.version) {
        next.sharded_dbs = settle_sharded_dbs(runner, next.wanted_dbs);
        store_plan(runner, &next);
    }
    cake__plan_free(&stored);
    cake__plan_free(&next);
    return true;
}

bool cake__serve_pause(cake__runner_t *runner)
{
    cake__shard_plan_t plan = {.alloc = runner->context.alloc};
    if (cake__plan_decode(find_plan(runner), &plan) != 0)
        return cake__decline(runner, CAKE__REFUSED_FAILED);
    plan.is_paused = runner->shard_state.invocation.envelope.is_paused != 0;
    store_plan(runner, &plan);
    cake__plan_free(&plan);
    return true;
}
