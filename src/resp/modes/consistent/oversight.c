/* oversight.c serves the planner (planner.c) on the leader of a shard or of the home group. */
#include "resp/modes/consistent/runner.h"

/* ---- Surveys ----------------------------------------------------------------------------------------------------- */

static cake__shard_report_t describe_shard(const cake__runner_t *runner)
{
    const cake__ledger_t *ledger = &runner->ledger;
    const cake__dataset_t *dataset = runner->direct.dataset;
    cake__shard_report_t report = {.quorum = runner->status.quorum,
                                   .bytes = cake__dataset_bytes(dataset),
                                   .commands = runner->command_count,
                                   .prepared = ledger->prepared_by_id.count,
                                   .is_receiving = ledger->inflow.id != 0,
                                   .is_sweeping = ledger->dirty_dbs != 0,
                                   .is_retired = ledger->state.is_retired,
                                   .catalog_digest = cake__catalog_digest(dataset),
                                   .moving_buckets =
                                       ledger->order.id == 0 ? 0 : cake__bucket_set_count(&ledger->order.buckets),
                                   .move_db = ledger->order.db,
                                   .move_target = ledger->last_target,
                                   .obstacle = ledger->obstacle};
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++)
        report.keys[db] = dataset->dbs[db]->objects.count;
    if (!cake__list_is_empty(&ledger->prepared))
        report.oldest_lock_ms = (runner->context.phase.now_ns -
                                 CAKE_CONTAINER_OF(ledger->prepared.next, cake__prepared_t, link)->since_ns) /
                                CAKE_NS_PER_MS;
    return report;
}

bool cake__serve_survey(cake__runner_t *runner)
{
    cake__ledger_t *ledger = &runner->ledger;
    const cake__envelope_t *envelope = &ledger->passage.envelope;
    const cake__bucket_set_t *buckets = cake__envelope_set(envelope, envelope->db);
    if (buckets != NULL && ledger->order.id == 0 && cake__ledger_owns_all(ledger, envelope->db, buckets)) {
        ledger->order = (cake__move_t){cake__draw_u64(runner->context.store->env) | 1, envelope->db, *buckets};
        ledger->order_bytes = envelope->position;
        ledger->last_target = envelope->peer;
    }
    const cake__shard_report_t report = describe_shard(runner);
    cake__buf_t weights = {.alloc = runner->context.alloc};
    cake__weights_encode(ledger, &weights);
    cake__shard_report_encode(&report, &ledger->passage.data);
    cake__put_string(&ledger->passage.data, weights.err == 0 ? cake__buf_slice(&weights) : cake__slice(NULL, 0));
    cake__buf_free(&weights);
    cake__bucket_maps_encode(&ledger->maps, &ledger->passage.data);
    return true;
}

/* Returns the databases in which the other maps take buckets from this shard, or give it some. */
static uint32_t find_disputed_dbs(const cake__ledger_t *ledger, const cake__bucket_maps_t *others, bool are_gains)
{
    uint32_t dbs = 0;
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        const cake__bucket_map_t *own = ledger->maps.dbs[db], *other = others->dbs[db];
        for (unsigned bucket = 0; other != NULL && bucket < CAKE__BUCKETS; bucket++) {
            if (other->epochs[bucket] > (own == NULL ? 0 : own->epochs[bucket]) &&
                (other->owners[bucket] == ledger->number) == are_gains &&
                cake__ledger_owns(ledger, db, bucket) != are_gains)
                dbs |= 1u << db;
        }
    }
    return dbs;
}

/* Normally, a shard only learns of other shards' moves here. After a rescue, it may also lose buckets that have moved
 * on, or gain buckets whose keys are lost. A gained bucket starts empty, so the left-over keys are swept first. */
bool cake__serve_reconcile(cake__runner_t *runner)
{
    cake__ledger_t *ledger = &runner->ledger;
    cake__bucket_maps_t others = {.alloc = runner->context.alloc};
    cake__ledger_state_t state = ledger->state;
    const int err = cake__bucket_maps_merge(&others, ledger->passage.envelope.data);
    const uint32_t gains = find_disputed_dbs(ledger, &others, true), losses = find_disputed_dbs(ledger, &others, false);
    cake__bucket_maps_free(&others);
    if (err != 0 || ledger->bucket_lock != NULL || (gains != 0 && (state.foreign_dbs != 0 || state.is_retired)))
        return cake__decline(runner, CAKE__REFUSED_LOCKED);
    state.foreign_dbs |= losses;
    if (gains != 0)
        state.arrival_version = runner->direct.dataset->version + 1;
    cake__runner_begin_upkeep(runner);
    cake__ledger_store_state(runner, &state);
    cake__ledger_store_maps(runner, ledger->passage.envelope.data);
    if (!cake__ledger_end_unit(runner))
        return true;
    ledger->passage.verdict.is_true = gains != 0;
    if (losses != 0) {
        cake__outflow_end(ledger);
        cake__sweep_restart(ledger, losses);
    }
    return true;
}

bool cake__serve_retire(cake__runner_t *runner)
{
    const cake__ledger_t *ledger = &runner->ledger;
    cake__ledger_state_t state = ledger->state;
    bool is_needed = ledger->number == CAKE__HOME || ledger->inflow.id != 0 || ledger->prepared_by_id.count > 0 ||
                     cake__records_count(runner->direct.dataset, CAKE__COMMIT_RECORDS) > 0;
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        const cake__bucket_set_t owned = cake__buckets_of(&ledger->maps, db, ledger->number);
        is_needed |= cake__bucket_set_count(&owned) > 0;
    }
    if (is_needed)
        return cake__decline(runner, CAKE__REFUSED_LOCKED);
    state.is_retired = true;
    cake__runner_begin_upkeep(runner);
    cake__ledger_store_state(runner, &state);
    (void)cake__ledger_end_unit(runner);
    return true;
}

/* ---- The plan ---------------------------------------------------------------------------------------------------- */

static cake_slice_t find_plan(const cake__runner_t *runner)
{
    return cake__record_value(runner->direct.dataset, cake__slice_str(CAKE__PLAN_RECORD));
}

bool cake__serve_get_plan(cake__runner_t *runner)
{
    cake__ledger_t *ledger = &runner->ledger;
    cake__buf_t *data = &ledger->passage.data;
    cake__put_string(data, find_plan(runner));
    cake__put_string(data, cake__buf_slice(&ledger->reports));
    cake__bucket_maps_encode(&ledger->maps, data);
    ledger->passage.verdict.is_true =
        data->err == 0 && cake__hash_bytes(data->data, data->len) == ledger->passage.envelope.id;
    if (ledger->passage.verdict.is_true)
        cake__buf_clear(data);
    return true;
}

static void store_plan(cake__runner_t *runner, cake__shard_plan_t *plan)
{
    cake__buf_t value = {.alloc = plan->alloc};
    plan->version++;
    cake__plan_encode(plan, &value);
    cake__runner_begin_upkeep(runner);
    cake__txn_fail(&runner->context.txn, value.err);
    cake__raw_put(&runner->context.txn, cake__slice_str(CAKE__PLAN_RECORD), cake__buf_slice(&value));
    cake__raw_put(&runner->context.txn, cake__slice_str(CAKE__SHARE_RECORD), cake__slice(&plan->memory_share, 1));
    runner->ledger.passage.verdict.is_true = cake__ledger_end_unit(runner);
    cake__buf_free(&value);
}

/* A database with a fence is being converted. A database stops being sharded only when the guard has nothing to
 * hide. */
static uint32_t settle_sharded_dbs(cake__runner_t *runner, uint32_t wanted_dbs)
{
    cake__ledger_t *ledger = &runner->ledger;
    uint32_t dbs = wanted_dbs & ~(runner->context.fenced_dbs & ~ledger->sharded_dbs);
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        const cake__bucket_set_t owned = cake__buckets_of(&ledger->maps, db, CAKE__HOME);
        const bool is_whole = cake__bucket_set_count(&owned) == CAKE__BUCKETS && ledger->bucket_lock == NULL &&
                              (ledger->outflow.move.id == 0 || ledger->outflow.move.db != db) &&
                              (ledger->state.foreign_dbs >> db & 1) == 0;
        dbs |= (uint32_t)!is_whole << db & ledger->sharded_dbs;
    }
    return dbs;
}

/* The reports are kept even if the plan is outdated. An empty plan only delivers reports. */
bool cake__serve_put_plan(cake__runner_t *runner)
{
    cake__ledger_t *ledger = &runner->ledger;
    cake__reader_t reader = cake__reader(ledger->passage.envelope.data.data, ledger->passage.envelope.data.len);
    cake__shard_plan_t stored = {.alloc = runner->context.alloc}, next = stored;
    const cake_slice_t encoded = cake__get_string(&reader, SIZE_MAX);
    cake__buf_clear(&ledger->reports);
    cake__put_bytes(&ledger->reports, reader.at, cake__reader_left(&reader));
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
    plan.is_paused = runner->ledger.passage.envelope.position != 0;
    store_plan(runner, &plan);
    cake__plan_free(&plan);
    return true;
}
