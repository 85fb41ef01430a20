/* participant.c is a shard's side of the two-phase commit. coordinator.c is the other side.
 *
 * A shard *prepares* by running its commands, storing their effects in a record, and rolling back. One shard is the
 * *decider*, whose commands commit together with a commit record. A shard that has waited too long asks the decider.
 * Without a commit record, the decider raises its fence, so that the transaction can no longer commit. Aborts therefore
 * need no records. */
#include "resp/modes/consistent/leader/runner.h"
#include "types/dataset/usage.h"

#define UNLOCKED_BYTES_PER_OPERATION 16u /* Unlocking keys of this size takes about as long as an operation. */

/* Other changes of the hidden database than the owners after a swap only cache scripts, and no lock protects them. */
static void copy_effects(cake__runner_t *runner, cake__effect_writer_t *to)
{
    const cake__buf_t *effects = &runner->direct.effects.bytes, *messages = &runner->context.messages;
    const size_t start = runner->direct.command_start;
    cake__reader_t reader =
        effects->len == start ? cake__reader(NULL, 0) : cake__reader(effects->data + start, effects->len - start);
    for (cake__effect_t effect = {.db = 0}; cake__effect_read(&reader, &effect);) {
        if (effect.db != CAKE__DATASET_META || cake__slice_equal(effect.key, cake__slice_str(CAKE__MAPS_RECORD)))
            cake__effect_write(to, &effect);
    }
    if (messages->len > 0)
        cake__effect_write(to, &(cake__effect_t){CAKE__EFFECT_MESSAGE, .value = cake__buf_slice(messages)});
    if (to->bytes.len > 0 && runner->author != 0)
        cake__effect_write(to, &(cake__effect_t){CAKE__EFFECT_AUTHOR, .version = runner->author});
}

/* Asserts that the transaction may take its locks: no other transaction has an exclusive lock on its keys or the lock
 * of the whole shard, and no older request is queued for those keys. */
static void assert_no_conflict(const cake__shard_state_t *shard_state, bool locks_all)
{
    const cake__invocation_t *invocation = &shard_state->invocation;
    cake__reader_t keys = cake__reader(invocation->keys.data, invocation->keys.len);
    CAKE_ASSERT(shard_state->shard_lock == NULL);
    CAKE_ASSERT(!locks_all || cake__list_is_empty(&shard_state->prepared));
    CAKE_ASSERT(!locks_all || !cake__claims_precede(&shard_state->claims, &invocation->claimant));
    for (uint64_t hash; cake__key_hash_read(&keys, &hash);) {
        CAKE_ASSERT(cake__key_lock_find(shard_state, hash) != CAKE__KEY_IS_EXCLUSIVE);
        CAKE_ASSERT(!cake__claims_hold_key(&shard_state->claims, &invocation->claimant, hash, CAKE__YIELDS_TO_ALL));
    }
    CAKE_ASSERT(keys.err == 0);
}

/* Only a backup locks a shard without running a command. */
static bool is_backup(const cake__envelope_t *envelope)
{
    cake__item_t item;
    return (envelope->flags & CAKE__LOCKS_ALL) != 0 && cake__item_decode(envelope->item, &item) &&
           item.type == CAKE__ITEM_TRANSACTION && item.count == 0;
}

void cake__participant_prepare(cake__runner_t *runner, uint32_t swapped_dbs)
{
    cake__invocation_t *invocation = &runner->shard_state.invocation;
    const cake__envelope_t *envelope = &invocation->envelope;
    const bool locks_all = (envelope->flags & CAKE__LOCKS_ALL) != 0;
    /* A second record with the same ID would replace the effects of the first, and its keys would not be locked. */
    if (!runner->shard_state.is_valid || cake__runner_has_refused(runner) ||
        cake__map_get_u64(&runner->shard_state.prepared_by_id, envelope->id) != NULL) {
        (void)cake__refuse(runner, runner->shard_state.is_valid ? CAKE__REFUSED_CHANGED : CAKE__REFUSED_FAILED);
        return;
    }
    CAKE_ASSERT(envelope->verb == CAKE__VERB_PREPARE);
    assert_no_conflict(&runner->shard_state, locks_all);
    const uint64_t reply_ms = runner->session.out.len / CAKE__LOCKED_BYTES_PER_MS;
    const cake__prepared_t prepared = {.id = envelope->id,
                                       .kind = locks_all ? CAKE__LOCKS_SHARD : CAKE__LOCKS_KEYS,
                                       .decider = envelope->peer,
                                       .fence = envelope->fence,
                                       .version =
                                           cake__max_u64(runner->direct.dataset->version + 1, envelope->new_version),
                                       .swapped_dbs = swapped_dbs,
                                       .patience_ms = envelope->patience_ms + reply_ms,
                                       .keys = cake__buf_slice(&invocation->keys)};
    cake__effect_writer_t effects = {.bytes.alloc = runner->context.alloc};
    copy_effects(runner, &effects);
    invocation->verdict.notes |= runner->context.messages.len > 0 ? CAKE__HAS_MESSAGES : 0;
    cake__runner_undo_unit(runner);
    cake__txn_fail(&runner->context.txn, effects.bytes.err);
    cake__shard_state_store_prepared(runner, &prepared, cake__buf_slice(&effects.bytes));
    cake__buf_free(&effects.bytes);
    if (is_backup(envelope))
        cake__staged_delete_expired(runner, UINT64_MAX);
}

/* A shard that has reported a transaction as aborted has raised its fence, and must never commit that transaction. */
void cake__participant_decide(cake__runner_t *runner, cake_slice_t others)
{
    const cake__envelope_t *envelope = &runner->shard_state.invocation.envelope;
    cake__record_name_t name;
    CAKE_ASSERT(envelope->verb == CAKE__VERB_DECIDE || envelope->verb == CAKE__VERB_TAKE);
    CAKE_ASSERT(runner->context.txn.err != 0 || envelope->fence == runner->shard_state.stored.fence);
    cake__raw_put(&runner->context.txn, cake__record_name(CAKE__COMMIT_RECORDS, envelope->id, &name), others);
}

/* ---- Versions ---------------------------------------------------------------------------------------------------- */

void cake__commit_as_of(cake__runner_t *runner, uint64_t version)
{
    cake__direct_t *direct = &runner->direct;
    runner->work += runner->given_budget - direct->budget;
    direct->budget = runner->given_budget = SIZE_MAX;
    cake__direct_apply(&runner->context.txn, &(cake__effect_t){CAKE__EFFECT_COMMIT, .version = version});
    if (runner->context.txn.err != 0)
        return;
    cake__runner_note_commit(runner);
    direct->command_start = direct->effects.bytes.len;
    direct->effects.key_at = 0;
}

/* The changes after the latest commit are rolled back if the unit has failed. The version must not stay lowered, so the
 * dataset is rebuilt if even the last commit fails. */
void cake__resume_versions(cake__runner_t *runner, uint64_t version)
{
    cake__txn_t *txn = &runner->context.txn;
    const int err = txn->err;
    cake__runner_undo_unit(runner);
    txn->err = 0;
    if (runner->direct.dataset->version < version)
        cake__commit_as_of(runner, version);
    runner->direct.dataset->is_broken |= txn->err != 0;
    CAKE_ASSERT(runner->direct.dataset->is_broken || runner->direct.dataset->version >= version);
    cake__txn_fail(txn, err);
}

/* ---- Finishing --------------------------------------------------------------------------------------------------- */

/* The prepare has rolled its new keys back, so eviction would otherwise take them for unused. */
static bool note_new_key(void *arg, unsigned db, cake_slice_t key)
{
    cake__runner_t *runner = arg;
    cake__object_t *object = cake__dataset_find(runner->direct.dataset, db, key);
    if (object != NULL && cake__usage_of(object) == 0)
        cake__direct_touch(&runner->context.txn, object);
    return true;
}

static void apply_prepared(cake__runner_t *runner, const cake__prepared_t *prepared)
{
    cake__txn_t *txn = &runner->context.txn;
    const cake_slice_t effects = cake__shard_state_prepared_effects(runner, prepared->id);
    cake__reader_t reader = cake__reader(effects.data, effects.len);
    for (cake__effect_t effect = {.db = 0}; txn->err == 0 && cake__effect_read(&reader, &effect);)
        cake__direct_apply(txn, &effect);
    if (txn->err == 0)
        (void)cake__effects_visit_keys(effects, note_new_key, runner);
    if (txn->err != CAKE_ECORRUPT)
        return;
    /* The effects do not fit if the keys have left the shard after a rescue. The locks must end nevertheless. */
    cake__runner_undo_unit(runner);
    txn->err = 0;
}

static void note_commit_version(cake__shard_state_t *shard_state, const cake__prepared_t *prepared)
{
    if (prepared->kind == CAKE__LOCKS_SHARD)
        cake__shard_state_raise_commit_versions(shard_state);
    for (cake__reader_t keys = cake__reader(prepared->keys.data, prepared->keys.len); cake__reader_left(&keys) > 0;) {
        (void)cake__get_u8(&keys);
        shard_state->commit_versions[cake__commit_version_index(cake__get_string(&keys, SIZE_MAX))] =
            shard_state->dataset->version;
    }
}

static void give_away(cake__runner_t *runner, const cake__prepared_t *move)
{
    cake__stored_state_t state = runner->shard_state.stored;
    state.foreign_dbs |= 1u << move->db;
    cake__shard_state_store(runner, &state);
    cake__shard_state_store_owner(runner, move->db, &move->buckets, move->decider, move->epoch);
}

bool cake__serve_finish(cake__runner_t *runner)
{
    cake__shard_state_t *shard_state = &runner->shard_state;
    const cake__envelope_t *envelope = &shard_state->invocation.envelope;
    const cake__prepared_t *prepared = cake__map_get_u64(&shard_state->prepared_by_id, envelope->id);
    const uint64_t version = runner->direct.dataset->version;
    cake__record_name_t name;
    shard_state->invocation.verdict.held_locks = prepared != NULL;
    cake__claims_end(&shard_state->claims, envelope->route);
    if (prepared == NULL)
        return true;
    if (envelope->verb == CAKE__VERB_ABORT && envelope->patience_ms != 0)
        cake__waiting_keep_claims(runner, prepared);
    const bool moves = envelope->verb == CAKE__VERB_COMMIT && prepared->kind == CAKE__LOCKS_BUCKETS;
    const bool writes = envelope->verb == CAKE__VERB_COMMIT && prepared->has_effects;
    const uint32_t swapped_dbs = writes && prepared->kind == CAKE__LOCKS_SHARD ? prepared->swapped_dbs : 0;
    cake__runner_begin_unit(runner);
    (void)cake__direct_spend(&runner->context.txn, prepared->keys.len / UNLOCKED_BYTES_PER_OPERATION);
    if (moves)
        give_away(runner, prepared);
    else if (writes)
        apply_prepared(runner, prepared);
    if (swapped_dbs != 0)
        cake__swap_store_state(runner, swapped_dbs, prepared->version);
    cake__raw_delete(&runner->context.txn, cake__record_name(CAKE__PREPARED_RECORDS, envelope->id, &name));
    if (writes && runner->context.txn.err == 0) {
        cake__commit_as_of(runner, prepared->version);
        cake__resume_versions(runner, version + (runner->context.txn.err == 0));
        note_commit_version(shard_state, prepared);
    }
    const bool needs_worker = runner->context.txn.err == CAKE__PAUSED;
    if (moves && cake__shard_state_end_unit(runner)) {
        cake__outflow_end(shard_state);
        cake__sweep_restart(shard_state, 1u << prepared->db);
    } else if (!moves &&
               (swapped_dbs != 0 ? cake__swap_end_unit(runner, swapped_dbs) : cake__runner_end_unit(runner)) != 0) {
        (void)cake__refuse(runner, CAKE__REFUSED_FAILED);
    }
    cake__shard_state_update_locks(runner, envelope->id);
    CAKE_ASSERT(cake__runner_has_refused(runner) ||
                cake__map_get_u64(&shard_state->prepared_by_id, envelope->id) == NULL);
    return !needs_worker;
}

bool cake__serve_resolve(cake__runner_t *runner)
{
    cake__invocation_t *invocation = &runner->shard_state.invocation;
    cake__stored_state_t state = runner->shard_state.stored;
    cake__record_name_t name;
    const cake_slice_t others = cake__record_value(
        runner->direct.dataset, cake__record_name(CAKE__COMMIT_RECORDS, invocation->envelope.id, &name));
    invocation->verdict.has_committed = others.data != NULL;
    if (invocation->verdict.has_committed)
        cake__put_bytes(&invocation->data, others.data, others.len);
    if (invocation->verdict.has_committed || state.fence > invocation->envelope.fence)
        return true;
    if (invocation->envelope.fence == UINT64_MAX) /* No decider has had this fence, and the next one would be 0. */
        return cake__decline(runner, CAKE__REFUSED_FENCED);
    state.fence = invocation->envelope.fence + 1;
    cake__runner_begin_maintenance(runner);
    cake__shard_state_store(runner, &state);
    (void)cake__shard_state_end_unit(runner);
    CAKE_ASSERT(cake__runner_has_refused(runner) || runner->shard_state.stored.fence > invocation->envelope.fence);
    return true;
}

bool cake__serve_forget(cake__runner_t *runner)
{
    cake__record_name_t name;
    cake__runner_begin_maintenance(runner);
    cake__raw_delete(&runner->context.txn,
                     cake__record_name(CAKE__COMMIT_RECORDS, runner->shard_state.invocation.envelope.id, &name));
    (void)cake__runner_end_unit(runner);
    return true;
}
