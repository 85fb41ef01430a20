/* move_target.c is the side of the shard that receives buckets, and deletes the keys that a move has left over.
 *
 * The target *stages* the keys in its ordinary table, where the guard hides them. Taking the buckets therefore changes
 * only the bucket map. The keys of an abandoned move, and those that a source has given away, are *swept* by the
 * maintenance. A target accepts a move only when it has no such keys. */
#include "resp/modes/consistent/leader/runner.h"
#include "types/dataset/snapshot.h"

#define LOOP_PIECES 8u /* A larger block is staged on a worker thread. */

void cake__sweep_restart(cake__shard_state_t *shard_state, uint32_t dbs)
{
    shard_state->dirty_dbs |= dbs;
    shard_state->sweep_cursor = 0;
}

void cake__inflow_abandon(cake__shard_state_t *shard_state)
{
    if (shard_state->inflow.id != 0)
        cake__sweep_restart(shard_state, 1u << shard_state->inflow.db);
    shard_state->inflow.id = 0;
}

/* ---- Staging ----------------------------------------------------------------------------------------------------- */

static void extend_inflow(cake__runner_t *runner)
{
    runner->shard_state.inflow.expires_ns = cake__deadline_ns(runner->context.store->env, CAKE__MOVE_SILENCE_MS);
}

static bool owns_any(const cake__shard_state_t *shard_state, unsigned db, const cake__bucket_set_t *buckets)
{
    for (unsigned bucket = 0; bucket < CAKE__BUCKETS; bucket++) {
        if (cake__bucket_set_has(buckets, bucket) && cake__shard_state_owns(shard_state, db, bucket))
            return true;
    }
    return false;
}

/* With an eviction policy, the shard makes room after the move. */
bool cake__shard_has_room(const cake__runner_t *runner, uint64_t bytes)
{
    const uint64_t limit = runner->status.settings[CAKE__SETTING_MAX_MEMORY];
    const bool evicts = runner->status.settings[CAKE__SETTING_POLICY] != 0;
    if (runner->full_disk != NULL && runner->direct.effects.bytes.len + bytes > runner->room_bytes)
        return false;
    return limit == 0 || bytes == 0 ||
           cake__dataset_bytes(runner->direct.dataset) + bytes <= (evicts ? 2 * limit : limit);
}

/* A prepared FLUSHDB may already have committed, and would later delete the keys of a younger move. */
bool cake__serve_open(cake__runner_t *runner)
{
    cake__shard_state_t *shard_state = &runner->shard_state;
    const cake__envelope_t *envelope = &shard_state->invocation.envelope;
    const cake__bucket_set_t *buckets = cake__envelope_set(envelope, envelope->db);
    cake__stored_state_t state = shard_state->stored;
    shard_state->invocation.verdict.checks_offsets = true;
    if (buckets == NULL || state.is_retired || owns_any(shard_state, envelope->db, buckets))
        return cake__decline(runner, CAKE__REFUSED_CHANGED);
    if (shard_state->inflow.id == envelope->id) /* An envelope without effects may run twice. */
        return true;
    /* The clients of the buckets must not meet older functions. The planner updates whichever shard lags. */
    if (envelope->functions != 0 && envelope->functions != cake__functions_digest(runner->direct.dataset))
        return cake__decline(runner, CAKE__REFUSED_CHANGED);
    if (shard_state->inflow.id != 0 || (shard_state->dirty_dbs >> envelope->db & 1) != 0 ||
        shard_state->shard_lock != NULL)
        return cake__decline(runner, CAKE__REFUSED_LOCKED);
    if (!cake__shard_has_room(runner, envelope->least_bytes))
        return cake__decline(runner, CAKE__REFUSED_FULL);
    state.foreign_dbs |= 1u << envelope->db;
    cake__runner_begin_maintenance(runner);
    cake__shard_state_store(runner, &state);
    if (!cake__shard_state_end_unit(runner))
        return true;
    shard_state->inflow = (cake__move_t){envelope->id, envelope->db, *buckets};
    shard_state->staged = 0;
    extend_inflow(runner);
    return true;
}

/* The source sends DELETE for a key without knowing whether the target has it. */
static void stage_block(cake__runner_t *runner, cake_slice_t block)
{
    cake__txn_t *txn = &runner->context.txn;
    const unsigned db = runner->shard_state.inflow.db;
    cake__reader_t reader = cake__reader(block.data, block.len);
    for (cake__effect_t effect = {.db = 0}; txn->err == 0 && cake__effect_read(&reader, &effect);) {
        if (effect.type == CAKE__EFFECT_COMMIT)
            cake__commit_as_of(runner, effect.version);
        else if (effect.db != db)
            cake__txn_fail(txn, CAKE_ECORRUPT);
        else if (effect.type != CAKE__EFFECT_DELETE ||
                 cake__dataset_find(runner->direct.dataset, db, effect.key) != NULL)
            cake__direct_apply(txn, &effect);
    }
    cake__txn_fail(txn, reader.err);
}

/* Returns the size of the blocks without the one that has the latest deletions of the buckets. */
static size_t count_key_bytes(cake_slice_t blocks)
{
    size_t bytes = blocks.len;
    for (cake_slice_t block; cake__dataset_take_block(&blocks, &block);) {
        if (block.len > 0 && *(const uint8_t *)block.data == CAKE__EFFECT_DELETIONS)
            bytes -= sizeof(uint32_t) + block.len;
    }
    return bytes;
}

static void take_buckets(cake__runner_t *runner, bool has_deletions)
{
    const cake__shard_state_t *shard_state = &runner->shard_state;
    const cake__envelope_t *envelope = &shard_state->invocation.envelope;
    cake__stored_state_t state = shard_state->stored;
    uint8_t arrival[CAKE__ARRIVAL_BYTES];
    cake__expiries_note_arrival(runner);
    cake__note_arrival(&state, runner->direct.dataset->version + 1, has_deletions ? 0 : 1u << shard_state->inflow.db);
    cake__store_le(arrival, envelope->peer, sizeof(uint16_t));
    cake__store_le(arrival + sizeof(uint16_t), envelope->source_number, sizeof(uint64_t));
    cake__raw_put(&runner->context.txn, cake__slice_str(CAKE__ARRIVAL_RECORD), cake__slice(arrival, sizeof arrival));
    cake__shard_state_store(runner, &state);
    cake__shard_state_store_owner(runner, shard_state->inflow.db, &shard_state->inflow.buckets, shard_state->number,
                                  (uint32_t)envelope->epoch);
    cake__participant_decide(runner, cake__slice(arrival, sizeof(uint16_t)));
}

/* The target's version overtakes the source's, so every later change of a moved key breaks the watches on it. */
bool cake__serve_stage(cake__runner_t *runner)
{
    cake__shard_state_t *shard_state = &runner->shard_state;
    const cake__envelope_t *envelope = &shard_state->invocation.envelope;
    const uint64_t version = cake__max_u64(runner->direct.dataset->version, envelope->version) + 1;
    const bool takes = envelope->verb == CAKE__VERB_TAKE;
    if (!cake__names_move(envelope, &shard_state->inflow))
        return cake__decline(runner, CAKE__REFUSED_CHANGED);
    /* Without this stored bit, the next leader would not sweep the staged keys. */
    CAKE_ASSERT((shard_state->stored.foreign_dbs >> shard_state->inflow.db & 1) != 0 &&
                !shard_state->stored.is_retired);
    extend_inflow(runner);
    /* A piece can arrive although the one before it has been refused or lost. */
    if (shard_state->shard_lock != NULL ||
        (!takes && envelope->data.len > 0 && envelope->offset != shard_state->staged))
        return cake__decline(runner, CAKE__REFUSED_LOCKED);
    if (envelope->data.len > LOOP_PIECES * shard_state->piece_bytes && !runner->is_on_worker)
        return false;
    const size_t key_bytes = count_key_bytes(envelope->data);
    const cake__shard_refusal_t refusal = takes && envelope->fence != shard_state->stored.fence ? CAKE__REFUSED_FENCED
                                          : cake__shard_has_room(runner, key_bytes)             ? CAKE__ACCEPTED
                                                                                                : CAKE__REFUSED_FULL;
    cake__runner_begin_maintenance(runner);
    if (refusal != CAKE__ACCEPTED)
        (void)cake__refuse(runner, refusal);
    for (cake_slice_t rest = envelope->data, block;
         runner->context.txn.err == 0 && cake__dataset_take_block(&rest, &block);)
        stage_block(runner, block);
    if (refusal == CAKE__ACCEPTED && (takes || envelope->data.len > 0))
        cake__resume_versions(runner, version);
    if (takes)
        take_buckets(runner, key_bytes < envelope->data.len);
    if (!cake__shard_state_end_unit(runner))
        cake__inflow_abandon(shard_state);
    else if (takes)
        shard_state->inflow.id = 0;
    else
        shard_state->staged += envelope->data.len;
    return true;
}

/* ---- Sweeping ---------------------------------------------------------------------------------------------------- */

static uint32_t find_foreign_dbs(const cake__shard_state_t *shard_state)
{
    return shard_state->dirty_dbs | (shard_state->inflow.id == 0 ? 0 : 1u << shard_state->inflow.db);
}

static bool has_expired_staging(const cake__shard_state_t *shard_state, uint64_t now_ns)
{
    return cake__staged_find_expired(&shard_state->transfers, shard_state->dataset, now_ns).data != NULL;
}

bool cake__sweep_is_due(const cake__shard_state_t *shard_state, uint64_t now_ns)
{
    return has_expired_staging(shard_state, now_ns) || shard_state->dirty_dbs != 0 ||
           shard_state->stored.foreign_dbs != find_foreign_dbs(shard_state) ||
           (shard_state->inflow.id != 0 && now_ns >= shard_state->inflow.expires_ns) ||
           (shard_state->outflow.move.id != 0 && now_ns >= shard_state->outflow.move.expires_ns);
}

/* A deleted object stays allocated until the commit, so the keys can be collected first. Returns the next cursor. */
static uint64_t delete_left_over_keys(cake__runner_t *runner, unsigned db)
{
    const cake__shard_state_t *shard_state = &runner->shard_state;
    cake__txn_t *txn = &runner->context.txn;
    cake__key_walk_t walk =
        cake__key_table_walk(&runner->direct.dataset->dbs[db]->objects, shard_state->sweep_cursor, CAKE__HASH_END);
    cake__buf_t keys = {.alloc = txn->alloc};
    uint64_t cursor = shard_state->sweep_cursor;
    const cake__object_t *object;
    for (size_t cost = 0; (object = cake__key_table_next(&walk)) != NULL; cost++) {
        const cake_slice_t key = cake__object_key(object);
        const unsigned bucket = cake__bucket_of(key);
        const bool is_new_hash = walk.hash > cursor;
        CAKE_ASSERT(walk.hash >= cursor);
        cursor = walk.hash;
        if (is_new_hash && cost >= shard_state->walked_keys)
            break;
        if (cake__shard_state_owns(shard_state, db, bucket) || cake__move_covers(&shard_state->inflow, db, bucket))
            continue;
        cake__put_bytes(&keys, &key, sizeof key);
        cost += 1 + key.len / 64;
    }
    cake__txn_fail(txn, keys.err);
    for (size_t at = 0; at < keys.len && txn->err == 0; at += sizeof(cake_slice_t)) {
        cake__effect_t deletion = {CAKE__EFFECT_DELETE, db};
        memcpy(&deletion.key, keys.data + at, sizeof deletion.key);
        cake__direct_apply(txn, &deletion);
    }
    cake__buf_free(&keys);
    return object == NULL ? CAKE__HASH_END : cursor;
}

void cake__sweep(cake__runner_t *runner)
{
    cake__shard_state_t *shard_state = &runner->shard_state;
    const uint64_t now_ns = runner->context.phase.now_ns;
    if (!shard_state->is_valid || runner->is_split || !cake__sweep_is_due(shard_state, now_ns))
        return;
    if (now_ns >= shard_state->inflow.expires_ns)
        cake__inflow_abandon(shard_state);
    if (now_ns >= shard_state->outflow.move.expires_ns)
        cake__outflow_end(shard_state);
    cake__runner_begin_maintenance(runner);
    cake__staged_delete_expired(runner, now_ns);
    if (shard_state->dirty_dbs == 0) {
        cake__stored_state_t state = shard_state->stored;
        state.foreign_dbs = find_foreign_dbs(shard_state);
        cake__shard_state_store(runner, &state);
        (void)cake__shard_state_end_unit(runner);
        return;
    }
    const unsigned db = (unsigned)__builtin_ctz(shard_state->dirty_dbs);
    const uint64_t cursor = delete_left_over_keys(runner, db);
    if (cake__runner_end_unit(runner) != 0)
        return;
    shard_state->sweep_cursor = cursor % CAKE__HASH_END;
    shard_state->dirty_dbs &= ~((uint32_t)(cursor == CAKE__HASH_END) << db);
}
