/* swapping.c is a shard's side of SWAPDB on a sharded database (formats/swaps.h).
 *
 * The unit has a host, and locks all owners of the two databases. Each shard commits its exchange of the tables
 * together with the new owners, which the client's node has computed. To the rest of the system, a bucket with a new
 * owner looks like one that has moved: it has a higher epoch, and its keys have higher versions than before.
 *
 * A shard misses a swap if it, or the decider, is rescued from an outdated replica. The lineages in the epochs reveal
 * that, and the shard repeats the swap before it learns the new owners. Otherwise it would delete its keys. */
#include "resp/modes/consistent/leader/runner.h"

/* ---- Within the unit --------------------------------------------------------------------------------------------- */

static void exchange_maps(cake__shard_state_t *shard_state, unsigned first, unsigned second)
{
    cake__bucket_map_t *map = shard_state->maps.dbs[first];
    shard_state->maps.dbs[first] = shard_state->maps.dbs[second];
    shard_state->maps.dbs[second] = map;
    if (((shard_state->sharded_dbs >> first ^ shard_state->sharded_dbs >> second) & 1) != 0)
        shard_state->sharded_dbs ^= 1u << first | 1u << second;
    cake__swaps_add(&shard_state->invocation.swaps, first, second);
    shard_state->invocation.checked_key.len = 0;
}

void cake__swap_apply(cake__runner_t *runner, unsigned first, unsigned second)
{
    cake__direct_apply(&runner->context.txn, &(cake__effect_t){CAKE__EFFECT_SWAP, first, .other_db = second});
    exchange_maps(&runner->shard_state, first, second);
}

uint32_t cake__swap_restore_maps(cake__shard_state_t *shard_state)
{
    cake__swaps_t *swaps = &shard_state->invocation.swaps;
    const uint32_t dbs = swaps->dbs;
    for (unsigned db = 0; dbs >> db != 0; db++) {
        while (cake__swaps_origin(swaps, db) != db)
            exchange_maps(shard_state, db, cake__swaps_origin(swaps, db));
    }
    swaps->dbs = 0;
    return dbs;
}

/* The command checks its arguments and the rights of the user. */
void cake__swap_on_all_shards(cake__resp_call_t *call)
{
    cake__runner_t *runner = cake__runner_of(call);
    cake__host_run_t *host = &runner->shard_state.host;
    const uint64_t changes = runner->direct.changes;
    int64_t first, second;
    call->command->run(call);
    if (call->txn->err != 0 || runner->direct.changes == changes || !cake__resp_integer(call->argv[1], &first) ||
        !cake__resp_integer(call->argv[2], &second))
        return;
    exchange_maps(&runner->shard_state, (unsigned)first, (unsigned)second);
    cake__remote_call_begin(&host->call, CAKE__REMOTE_SWAP, (unsigned)first, cake__slice("", 0));
    cake__put_u8(&host->call, (uint8_t)second);
    (void)cake__host_call(runner);
}

/* ---- Voting ------------------------------------------------------------------------------------------------------ */

/* Returns whether the node has computed the new owners of a database from maps that agree with the shard. */
static bool fits_owners(const cake__shard_state_t *shard_state, const cake__bucket_maps_t *owners, unsigned db)
{
    const cake__bucket_set_t owned = cake__buckets_of(&shard_state->maps, db, shard_state->number);
    for (unsigned bucket = 0; bucket < CAKE__BUCKETS; bucket++) {
        const uint32_t epoch = cake__bucket_epoch(owners, db, bucket);
        if (epoch != 0 && epoch / CAKE__LINEAGES <= cake__bucket_epoch(&shard_state->maps, db, bucket) / CAKE__LINEAGES)
            return false;
    }
    return memcmp(cake__envelope_set(&shard_state->invocation.envelope, db), &owned, sizeof owned) == 0;
}

bool cake__swap_admit(cake__runner_t *runner)
{
    const cake__envelope_t *envelope = &runner->shard_state.invocation.envelope;
    cake__bucket_maps_t owners = {.alloc = runner->context.alloc};
    const int err = cake__bucket_maps_merge(&owners, envelope->new_owners);
    bool fits = true;
    for (unsigned db = 0; envelope->dbs >> db != 0; db++)
        fits = fits && ((envelope->dbs >> db & 1) == 0 || fits_owners(&runner->shard_state, &owners, db));
    cake__bucket_maps_free(&owners);
    if (err != 0 || !fits)
        return cake__refuse(runner, err != 0 ? CAKE__REFUSED_FAILED : CAKE__REFUSED_MOVED);
    return runner->direct.dataset->version < envelope->new_version || cake__refuse(runner, CAKE__REFUSED_CHANGED);
}

/* Returns whether the shard and the new owners agree on the original database of the keys that the shard now has in
 * `db`. SWAPDB has already exchanged the shard's maps, so their epochs are read with the previous database number. */
static bool fits_lineages(const cake__shard_state_t *shard_state, const cake__bucket_maps_t *owners, unsigned db)
{
    const unsigned origin = cake__swaps_origin(&shard_state->invocation.swaps, db);
    for (unsigned bucket = 0; bucket < CAKE__BUCKETS; bucket++) {
        if (cake__shard_state_owns(shard_state, db, bucket) &&
            cake__epoch_lineage(cake__bucket_epoch(&shard_state->maps, db, bucket), origin) !=
                cake__bucket_lineage(owners, db, bucket))
            return false;
    }
    return true;
}

void cake__swap_check_lineages(cake__runner_t *runner)
{
    const cake__invocation_t *invocation = &runner->shard_state.invocation;
    if ((invocation->envelope.flags & CAKE__SWAPS) == 0 || runner->context.txn.err != 0)
        return;
    cake__bucket_maps_t owners = {.alloc = runner->context.alloc};
    const int err = cake__bucket_maps_merge(&owners, invocation->envelope.new_owners);
    bool fits = err == 0;
    for (unsigned db = 0; invocation->swaps.dbs >> db != 0; db++)
        fits = fits && ((invocation->swaps.dbs >> db & 1) == 0 || fits_lineages(&runner->shard_state, &owners, db));
    cake__bucket_maps_free(&owners);
    if (!fits)
        (void)cake__refuse(runner, err != 0 ? CAKE__REFUSED_FAILED : CAKE__REFUSED_MOVED);
}

/* ---- Committing -------------------------------------------------------------------------------------------------- */

/* The keys that the shard hides have changed their database too. */
void cake__swap_store_state(cake__runner_t *runner, uint32_t dbs, uint64_t version)
{
    cake__stored_state_t state = runner->shard_state.stored;
    state.foreign_dbs |= (state.foreign_dbs & dbs) != 0 ? dbs : 0;
    cake__note_arrival(&state, cake__max_u64(version, runner->direct.dataset->version + 1), dbs);
    cake__shard_state_store(runner, &state);
}

int cake__swap_end_unit(cake__runner_t *runner, uint32_t dbs)
{
    cake__shard_state_t *shard_state = &runner->shard_state;
    const int err = cake__runner_end_unit(runner);
    if (err != 0)
        return err;
    cake__shard_state_read_records(runner);
    if ((dbs >> shard_state->inflow.db & 1) != 0)
        cake__inflow_abandon(shard_state);
    cake__sweep_restart(shard_state, shard_state->stored.foreign_dbs & dbs);
    cake__size_scan_reset(shard_state);
    cake__shared_time_forget(shard_state, runner->wall_ms);
    return 0;
}

int cake__swap_decide(cake__runner_t *runner, uint32_t dbs)
{
    const uint64_t first_version = runner->first_version;
    runner->first_version = runner->shard_state.invocation.envelope.new_version;
    cake__swap_store_state(runner, dbs, runner->first_version);
    const int err = cake__swap_end_unit(runner, dbs);
    runner->first_version = first_version;
    return err;
}

/* ---- Missed swaps ------------------------------------------------------------------------------------------------ */

/* Stores the exchanged maps with epochs just below the newest ones. The shard may have missed moves too, so it learns
 * the owners afterward, as any rescued shard does. */
static void store_outdated_maps(cake__runner_t *runner, const cake__bucket_maps_t *newest)
{
    const cake__shard_state_t *shard_state = &runner->shard_state;
    cake__buf_t value = {.alloc = runner->context.alloc};
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        const bool is_swapped = (shard_state->invocation.swaps.dbs >> db & 1) != 0;
        cake__bucket_map_t map;
        for (unsigned bucket = 0; bucket < CAKE__BUCKETS; bucket++) {
            const uint32_t epoch = cake__bucket_epoch(is_swapped ? newest : &shard_state->maps, db, bucket);
            if (is_swapped && epoch < CAKE__SWAPPED_EPOCHS + CAKE__LINEAGES)
                value.err = CAKE_EPARSE;
            map.owners[bucket] = cake__bucket_owner(&shard_state->maps, db, bucket);
            map.epochs[bucket] = is_swapped ? epoch - CAKE__LINEAGES : epoch;
        }
        if (is_swapped || shard_state->maps.dbs[db] != NULL)
            cake__bucket_map_encode(&map, db, &value);
    }
    cake__txn_fail(&runner->context.txn, value.err);
    cake__raw_put(&runner->context.txn, cake__slice_str(CAKE__MAPS_RECORD), cake__buf_slice(&value));
    cake__buf_free(&value);
}

static void repeat_swaps(cake__runner_t *runner, const cake__swaps_t *missed, const cake__bucket_maps_t *newest)
{
    cake__shard_state_t *shard_state = &runner->shard_state;
    const cake__swaps_t *done = &shard_state->invocation.swaps;
    cake__runner_begin_maintenance(runner);
    for (unsigned db = 0; db < CAKE_REDIS_DBS_MAX; db++) {
        unsigned place = db;
        while (cake__swaps_origin(done, place) != cake__swaps_origin(missed, db))
            place++;
        if (place != db)
            cake__swap_apply(runner, db, place);
    }
    store_outdated_maps(runner, newest);
    cake__swap_store_state(runner, cake__swap_restore_maps(shard_state), 0);
    if (cake__runner_end_unit(runner) != 0)
        (void)cake__refuse(runner, CAKE__REFUSED_FAILED);
    shard_state->is_valid = false; /* The next item loads the maps, which may have lower epochs than before. */
}

#define REPETITION_TICKET UINT64_MAX /* No route has this ticket. */

/* A shard with a sealed move still owns buckets that another shard may have taken and swapped. */
bool cake__serve_repeat_swaps(cake__runner_t *runner)
{
    const cake__shard_state_t *shard_state = &runner->shard_state;
    cake__bucket_maps_t newest = {.alloc = runner->context.alloc};
    const int err = cake__bucket_maps_merge(&newest, shard_state->invocation.envelope.data);
    const cake__swaps_t missed = cake__swaps_find_missed(&shard_state->maps, shard_state->number, &newest);
    if (err != 0)
        (void)cake__refuse(runner, CAKE__REFUSED_FAILED);
    else if (missed.dbs != 0 && !cake__list_is_empty(&shard_state->prepared))
        cake__waiting_hold_back(runner, REPETITION_TICKET, CAKE__LOCKS_SHARD);
    else if (missed.dbs != 0)
        repeat_swaps(runner, &missed, &newest);
    cake__bucket_maps_free(&newest);
    return true;
}
