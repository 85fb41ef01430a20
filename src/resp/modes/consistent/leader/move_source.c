/* move_source.c is the side of the shard that gives buckets away. mover.c drives the move.
 *
 * The source walks its key table in small steps, and keeps serving the buckets. The stream therefore has each key once,
 * as of the moment at which the walk has reached it, followed by all later effects on that key. A piece leaves the
 * leader like any reply, only after everything that it includes has been committed. */
#include "resp/modes/consistent/leader/runner.h"
#include "types/dataset/snapshot.h"

#define LARGE_KEY_PIECES 4u     /* Copying a larger key needs a worker thread. */
#define LAST_PIECES      4u     /* The source seals the buckets only if the rest of the stream is this short. */
#define DEFERRED_MAX     16384u /* The move starts again if the names of the deferred keys have more bytes. */

void cake__outflow_end(cake__shard_state_t *shard_state)
{
    cake__claims_end(&shard_state->claims, shard_state->outflow.move.id);
    shard_state->outflow.move.id = 0;
    shard_state->outflow.backlog = shard_state->outflow.recopies = 0;
    cake__buf_free(&shard_state->outflow.deferred);
    cake__buf_free(&shard_state->outflow.blocks);
    cake__buf_free(&shard_state->outflow.scratch);
}

static bool is_large(const cake__shard_state_t *shard_state, size_t bytes)
{
    return bytes > LARGE_KEY_PIECES * shard_state->piece_bytes;
}

/* ---- Later effects ----------------------------------------------------------------------------------------------- */

static bool is_deferred(const cake__outflow_t *outflow, cake_slice_t key)
{
    cake__reader_t names = cake__reader(outflow->deferred.data, outflow->deferred.len);
    while (cake__reader_left(&names) > 0) {
        if (cake__slice_equal(cake__get_string(&names, SIZE_MAX), key))
            return true;
    }
    return false;
}

static bool is_queued(const cake__runner_t *runner, uint64_t db, cake_slice_t key)
{
    const cake__outflow_t *outflow = &runner->shard_state.outflow;
    return db == outflow->move.db && cake__bucket_set_has(&outflow->move.buckets, cake__bucket_of(key)) &&
           cake__key_table_hash(&runner->direct.dataset->dbs[db]->objects, key) < outflow->cursor &&
           !is_deferred(outflow, key);
}

static void end_block(cake__runner_t *runner, cake__effect_writer_t *block, cake__buf_t *blocks)
{
    if (block->bytes.len > 0) {
        cake__effect_write(block, &(cake__effect_t){CAKE__EFFECT_COMMIT, .version = runner->direct.dataset->version});
        cake__put_u32(blocks, (uint32_t)block->bytes.len);
        cake__put_bytes(blocks, block->bytes.data, block->bytes.len);
    }
    blocks->err = blocks->err != 0 ? blocks->err : block->bytes.err;
    cake__effect_writer_truncate(block, 0);
}

/* Replaces the target's copy of a key. If that would make the unit's part of the stream large, which begins at `start`,
 * the new copy is deferred. */
static void queue_again(cake__runner_t *runner, cake__effect_writer_t *block, cake_slice_t key, size_t start)
{
    cake__outflow_t *outflow = &runner->shard_state.outflow;
    const cake__object_t *object = cake__dataset_find(runner->direct.dataset, outflow->move.db, key);
    cake__effect_write(block, &(cake__effect_t){CAKE__EFFECT_DELETE, outflow->move.db, key});
    end_block(runner, block, &outflow->blocks);
    if (object == NULL)
        return;
    if (is_large(&runner->shard_state, outflow->blocks.len - start + cake__object_bytes(object)))
        cake__put_string(&outflow->deferred, key);
    else
        cake__dataset_save_key(runner->direct.dataset, outflow->move.db, object, &outflow->scratch, &outflow->blocks);
    if (outflow->deferred.err != 0 || outflow->deferred.len > DEFERRED_MAX)
        outflow->blocks.err = CAKE_ETOOBIG;
}

/* The target may lack the source of a key that is renamed or copied. A unit with such an effect therefore sends its
 * keys as they are now. */
static void queue_effects(cake__runner_t *runner, cake_slice_t effects, bool has_transfer)
{
    cake__outflow_t *outflow = &runner->shard_state.outflow;
    cake__effect_writer_t block = {.bytes.alloc = outflow->blocks.alloc};
    cake__reader_t reader = cake__reader(effects.data, effects.len);
    const size_t queued = outflow->blocks.len;
    const void *last_key = NULL;
    bool is_wanted = false;
    for (cake__effect_t effect = {.db = 0}; outflow->blocks.err == 0 && cake__effect_read(&reader, &effect);) {
        if (!cake__effect_changes_keys(&effect) || effect.type == CAKE__EFFECT_FLUSH ||
            effect.type == CAKE__EFFECT_SWAP)
            continue;
        const bool is_new_key = effect.key.data != last_key;
        last_key = effect.key.data;
        is_wanted = is_new_key ? is_queued(runner, effect.db, effect.key) : is_wanted;
        if (effect.type == CAKE__EFFECT_RENAME && is_queued(runner, effect.other_db, effect.name))
            queue_again(runner, &block, effect.name, queued);
        if (is_wanted && !has_transfer)
            cake__effect_write(&block, &effect);
        else if (is_wanted && is_new_key)
            queue_again(runner, &block, effect.key, queued);
    }
    end_block(runner, &block, &outflow->blocks);
    cake__buf_free(&block.bytes);
    outflow->backlog += outflow->blocks.len - queued;
}

void cake__moves_note(cake__runner_t *runner, cake_slice_t effects)
{
    cake__shard_state_t *shard_state = &runner->shard_state;
    cake__reader_t reader = cake__reader(effects.data, effects.len);
    const unsigned db = shard_state->outflow.move.db;
    bool has_transfer = false;
    for (cake__effect_t effect = {.db = 0}; cake__effect_read(&reader, &effect);) {
        /* A swap may have been prepared before its database became sharded. */
        if ((effect.type == CAKE__EFFECT_FLUSH && effect.db == db) ||
            (effect.type == CAKE__EFFECT_SWAP && (effect.db == db || effect.other_db == db)))
            cake__outflow_end(shard_state);
        if (effect.type == CAKE__EFFECT_FLUSH && effect.db == shard_state->inflow.db)
            cake__inflow_abandon(shard_state);
        has_transfer |= effect.type == CAKE__EFFECT_RENAME &&
                        (is_queued(runner, effect.db, effect.key) || is_queued(runner, effect.other_db, effect.name));
        has_transfer |= effect.type == CAKE__EFFECT_COPY && is_queued(runner, effect.db, effect.key);
    }
    if (shard_state->outflow.move.id != 0)
        queue_effects(runner, effects, has_transfer);
    if (shard_state->outflow.blocks.err != 0 || runner->context.phase.now_ns >= shard_state->outflow.move.expires_ns)
        cake__outflow_end(shard_state);
}

/* ---- Pulling ----------------------------------------------------------------------------------------------------- */

static bool has_queued_all(const cake__outflow_t *outflow)
{
    return outflow->cursor == CAKE__HASH_END && outflow->deferred.len == 0;
}

static void queue_deferred(cake__runner_t *runner)
{
    cake__outflow_t *outflow = &runner->shard_state.outflow;
    const cake__dataset_t *dataset = runner->direct.dataset;
    cake__reader_t names = cake__reader(outflow->deferred.data, outflow->deferred.len);
    CAKE_ASSERT(runner->is_on_worker && outflow->cursor == CAKE__HASH_END);
    while (cake__reader_left(&names) > 0) {
        const cake__object_t *object =
            cake__dataset_find(dataset, outflow->move.db, cake__get_string(&names, SIZE_MAX));
        if (object != NULL)
            cake__dataset_save_key(dataset, outflow->move.db, object, &outflow->scratch, &outflow->blocks);
    }
    cake__buf_clear(&outflow->deferred);
    outflow->recopies++;
}

/* The cursor moves only between two hashes. Returns false if the next key needs a worker. */
static bool queue_keys(cake__runner_t *runner, size_t wanted_len)
{
    const cake__shard_state_t *shard_state = &runner->shard_state;
    cake__outflow_t *outflow = &runner->shard_state.outflow;
    const cake__dataset_t *dataset = runner->direct.dataset;
    cake__key_walk_t walk =
        cake__key_table_walk(&dataset->dbs[outflow->move.db]->objects, outflow->cursor, CAKE__HASH_END);
    size_t count = 0, complete_len = outflow->blocks.len;
    for (const cake__object_t *object; (object = cake__key_table_next(&walk)) != NULL; count++) {
        CAKE_ASSERT(walk.hash >= outflow->cursor); /* A key below the cursor would be in the stream twice. */
        runner->work++;
        if (walk.hash > outflow->cursor) {
            outflow->cursor = walk.hash;
            complete_len = outflow->blocks.len;
            if (count >= shard_state->walked_keys || complete_len >= wanted_len)
                return true;
        }
        if (!cake__bucket_set_has(&outflow->move.buckets, cake__bucket_of(cake__object_key(object))))
            continue;
        if (is_large(shard_state, cake__object_bytes(object)) && !runner->is_on_worker) {
            outflow->blocks.len = complete_len;
            return false;
        }
        cake__dataset_save_key(dataset, outflow->move.db, object, &outflow->scratch, &outflow->blocks);
    }
    outflow->cursor = CAKE__HASH_END;
    return true;
}

/* Returns the rest of the stream after the envelope's position, which the target has confirmed. */
static bool find_rest(cake__runner_t *runner, cake_slice_t *rest)
{
    cake__outflow_t *outflow = &runner->shard_state.outflow;
    const cake__envelope_t *envelope = &runner->shard_state.invocation.envelope;
    cake__buf_t *blocks = &outflow->blocks;
    if (!cake__names_move(envelope, &outflow->move) || blocks->err != 0 ||
        envelope->offset - outflow->base > blocks->len)
        return cake__refuse(runner, CAKE__REFUSED_CHANGED);
    const size_t confirmed = (size_t)(envelope->offset - outflow->base), left = blocks->len - confirmed;
    if (confirmed > 0 && confirmed >= left) {
        memmove(blocks->data, blocks->data + confirmed, left);
        blocks->len = left;
        outflow->base = envelope->offset;
    }
    outflow->move.expires_ns = cake__deadline_ns(runner->context.store->env, CAKE__MOVE_SILENCE_MS);
    outflow->backlog = cake__min_u64(outflow->backlog, left);
    *rest = left == 0 ? cake__slice(NULL, 0) : cake__slice(blocks->data + blocks->len - left, left);
    return true;
}

static bool start_outflow(cake__runner_t *runner)
{
    cake__shard_state_t *shard_state = &runner->shard_state;
    const cake__envelope_t *envelope = &shard_state->invocation.envelope;
    const cake__bucket_set_t *buckets = cake__envelope_set(envelope, envelope->db);
    if (buckets == NULL || (shard_state->sharded_dbs >> envelope->db & 1) == 0 ||
        !cake__shard_state_owns_all(shard_state, envelope->db, buckets))
        return cake__refuse(runner, CAKE__REFUSED_CHANGED);
    cake__outflow_end(shard_state);
    shard_state->outflow.move = (cake__move_t){envelope->id, envelope->db, *buckets};
    shard_state->outflow.cursor = shard_state->outflow.base = shard_state->outflow.pulled = 0;
    return true;
}

/* Returns the rest of the stream after the pieces that are on their way to the target. */
static bool find_unpulled(cake__runner_t *runner, cake_slice_t *rest)
{
    cake__outflow_t *outflow = &runner->shard_state.outflow;
    const cake__envelope_t *envelope = &runner->shard_state.invocation.envelope;
    if (!find_rest(runner, rest))
        return false;
    if ((envelope->flags & CAKE__PULLS_AHEAD) == 0 || outflow->pulled < envelope->offset)
        outflow->pulled = envelope->offset;
    const size_t skipped = (size_t)(outflow->pulled - envelope->offset);
    CAKE_ASSERT(skipped <= rest->len);
    if (skipped > 0)
        *rest = cake__slice((const uint8_t *)rest->data + skipped, rest->len - skipped);
    return true;
}

/* Only the first envelope of a move has its buckets, so a move that the source has lost cannot start again. */
bool cake__serve_pull(cake__runner_t *runner)
{
    cake__shard_state_t *shard_state = &runner->shard_state;
    cake__outflow_t *outflow = &shard_state->outflow;
    cake__invocation_t *invocation = &shard_state->invocation;
    cake_slice_t rest = {NULL, 0}, block;
    if ((invocation->envelope.dbs != 0 && outflow->move.id != invocation->envelope.id && !start_outflow(runner)) ||
        !find_unpulled(runner, &rest))
        return true;
    if (rest.len < shard_state->piece_bytes && outflow->cursor < CAKE__HASH_END) {
        if (!queue_keys(runner, outflow->blocks.len - rest.len + shard_state->piece_bytes))
            return false;
    } else if (rest.len < shard_state->piece_bytes && outflow->deferred.len > 0) {
        if (!runner->is_on_worker)
            return false;
        queue_deferred(runner);
    }
    if (!find_unpulled(runner, &rest))
        return true;
    const cake_slice_t piece = rest;
    while (piece.len - rest.len < shard_state->piece_bytes && cake__dataset_take_block(&rest, &block)) {
    }
    if (rest.len < piece.len)
        cake__put_bytes(&invocation->data, piece.data, piece.len - rest.len);
    invocation->verdict.offset = outflow->pulled;
    outflow->pulled += piece.len - rest.len;
    invocation->verdict.is_last_piece = has_queued_all(outflow) && rest.len == 0;
    return true;
}

/* ---- Sealing ----------------------------------------------------------------------------------------------------- */

static bool has_locks_in(const cake__shard_state_t *shard_state, const cake__move_t *move)
{
    CAKE_LIST_FOR_EACH(link, &shard_state->prepared)
    {
        const cake__prepared_t *prepared = CAKE_CONTAINER_OF(link, cake__prepared_t, link);
        cake__reader_t keys = cake__reader(prepared->keys.data, prepared->keys.len);
        if (prepared->kind != CAKE__LOCKS_KEYS)
            return true;
        while (cake__reader_left(&keys) > 0) {
            const unsigned db = cake__get_u8(&keys);
            if (cake__move_covers(move, db, cake__bucket_of(cake__get_string(&keys, SIZE_MAX))))
                return true;
        }
    }
    return false;
}

static uint32_t next_epoch(const cake__shard_state_t *shard_state, const cake__move_t *move)
{
    const cake__bucket_map_t *map = shard_state->maps.dbs[move->db];
    uint32_t highest = 0;
    for (unsigned bucket = 0; map != NULL && bucket < CAKE__BUCKETS; bucket++) {
        if (cake__bucket_set_has(&move->buckets, bucket) && map->epochs[bucket] > highest)
            highest = map->epochs[bucket];
    }
    return cake__epoch_after(highest);
}

/* The last block of the stream lets the target decide about the watches of missing keys. */
static void put_deletions(cake__runner_t *runner, const cake__move_t *move, cake__buf_t *stream)
{
    cake__effect_writer_t block = {.bytes.alloc = stream->alloc};
    cake__buf_t exported = {.alloc = stream->alloc};
    cake__deletions_export(&runner->direct.dataset->deletions, move->db, &move->buckets,
                           cake__max_u64(runner->shard_state.stored.horizons[move->db], runner->first_version),
                           &exported);
    cake__effect_write(&block,
                       &(cake__effect_t){CAKE__EFFECT_DELETIONS, move->db, .value = cake__buf_slice(&exported)});
    if (exported.err == 0)
        end_block(runner, &block, stream);
    cake__buf_free(&exported);
    cake__buf_free(&block.bytes);
}

bool cake__serve_seal(cake__runner_t *runner)
{
    cake__shard_state_t *shard_state = &runner->shard_state;
    cake__invocation_t *invocation = &shard_state->invocation;
    const cake__move_t *move = &shard_state->outflow.move;
    cake_slice_t rest = {NULL, 0};
    if (!find_rest(runner, &rest))
        return true;
    if (!has_queued_all(&shard_state->outflow) || rest.len > LAST_PIECES * shard_state->piece_bytes)
        return cake__decline(runner, CAKE__REFUSED_LOCKED);
    if (cake__map_get_u64(&shard_state->prepared_by_id, move->id) != NULL ||
        !cake__shard_state_owns_all(shard_state, move->db, &move->buckets))
        return cake__decline(runner, CAKE__REFUSED_CHANGED);
    if (has_locks_in(shard_state, move)) {
        cake__waiting_hold_back(runner, move->id, CAKE__LOCKS_BUCKETS);
        return true;
    }
    CAKE_ASSERT(shard_state->shard_lock == NULL && shard_state->bucket_lock == NULL);
    const cake__prepared_t prepared = {.id = move->id,
                                       .kind = CAKE__LOCKS_BUCKETS,
                                       .decider = invocation->envelope.peer,
                                       .fence = invocation->envelope.fence,
                                       .patience_ms = invocation->envelope.patience_ms,
                                       .db = move->db,
                                       .epoch = next_epoch(shard_state, move),
                                       .buckets = move->buckets};
    cake__put_bytes(&invocation->data, rest.data, rest.len);
    if (runner->has_deletions_effect)
        put_deletions(runner, move, &invocation->data);
    invocation->verdict.epoch = prepared.epoch;
    cake__outflow_end(shard_state);
    cake__runner_begin_maintenance(runner);
    cake__txn_fail(&runner->context.txn, invocation->data.err);
    cake__shard_state_store_prepared(runner, &prepared, cake__slice(NULL, 0));
    if (cake__shard_state_end_unit(runner))
        cake__shard_state_update_locks(runner, prepared.id);
    /* The target may take the buckets as soon as it has this verdict, so no command may reach them anymore. */
    CAKE_ASSERT(cake__runner_has_refused(runner) || !shard_state->is_valid ||
                (shard_state->bucket_lock != NULL && shard_state->bucket_lock->epoch == invocation->verdict.epoch));
    return true;
}
