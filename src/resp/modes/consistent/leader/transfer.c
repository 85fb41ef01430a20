#include "resp/modes/consistent/leader/runner.h"
#include "types/dataset/checksum.h"

#define HOLD_MS     2000u /* A hold ends this long after its latest piece. */
#define WHOLE_SHARE 4u    /* A value travels as one dump if it has at most this fraction of a piece. */
#define LOOP_PIECES 4u    /* A member that is larger than so many pieces needs a worker thread. */

/* ---- Leases ------------------------------------------------------------------------------------------------------ */

/* Returns CAKE__TRANSFERS_MAX if the ID has no lease. */
static size_t find_lease(const cake__transfer_lease_t *leases, uint64_t id, uint64_t now_ns)
{
    size_t at = 0;
    while (at < CAKE__TRANSFERS_MAX && (leases[at].id != id || leases[at].expires_ns <= now_ns))
        at++;
    return at;
}

/* Starts or extends a lease. Returns false if all leases are in use. */
static bool renew_lease(cake__transfer_lease_t *leases, uint64_t id, uint64_t now_ns, uint64_t ms)
{
    size_t at = find_lease(leases, id, now_ns);
    for (size_t i = 0; at == CAKE__TRANSFERS_MAX && i < CAKE__TRANSFERS_MAX; i++)
        at = leases[i].expires_ns <= now_ns ? i : at;
    if (at < CAKE__TRANSFERS_MAX)
        leases[at] = (cake__transfer_lease_t){id, now_ns + ms * CAKE_NS_PER_MS};
    return at < CAKE__TRANSFERS_MAX;
}

static void end_lease(cake__transfer_lease_t *leases, uint64_t id)
{
    for (size_t i = 0; i < CAKE__TRANSFERS_MAX; i++)
        leases[i].expires_ns = leases[i].id == id ? 0 : leases[i].expires_ns;
}

/* ---- The source -------------------------------------------------------------------------------------------------- */

bool cake__transfer_holds(const cake__runner_t *runner, unsigned db, cake_slice_t key)
{
    const cake__transfers_t *transfers = &runner->shard_state.transfers;
    const uint64_t now_ns = runner->context.phase.now_ns;
    return now_ns < transfers->held_until_ns &&
           find_lease(transfers->holds, cake__key_hash(db, key), now_ns) < CAKE__TRANSFERS_MAX;
}

/* A read would change the value if it met an expired field. */
bool cake__transfer_delays(const cake__runner_t *runner, cake_slice_t key)
{
    const cake__invocation_t *invocation = &runner->shard_state.invocation;
    if (!cake__transfer_holds(runner, runner->direct.db, key))
        return false;
    const cake__object_t *object = cake__dataset_find(runner->direct.dataset, runner->direct.db, key);
    return invocation->may_write || invocation->envelope.verb == CAKE__VERB_PREPARE ||
           (object != NULL && cake__direct_is_due(&runner->context.txn, object));
}

static bool hold_key(cake__runner_t *runner, unsigned db, cake_slice_t key)
{
    cake__transfers_t *transfers = &runner->shard_state.transfers;
    transfers->held_until_ns = runner->context.phase.now_ns + HOLD_MS * CAKE_NS_PER_MS;
    return renew_lease(transfers->holds, cake__key_hash(db, key), runner->context.phase.now_ns, HOLD_MS);
}

/* A hash has also expired when its last field has. */
static bool has_expired(const cake__object_t *object, uint64_t now_ms)
{
    const cake__collection_t *hash = cake__object_field_expiry(object) != 0 ? cake__object_collection(object) : NULL;
    return cake__has_expired(cake__object_expiry(object), now_ms) ||
           (hash != NULL && hash->by_rank.count == hash->by_name.count &&
            cake__has_expired(cake__order_at(&hash->by_rank, hash->by_rank.count - 1).score, now_ms));
}

/* Returns NULL after a refusal unless the key still has the value of the envelope. Expired fields travel too, and the
 * target deletes them, because a hash whose fields keep expiring would otherwise never arrive. */
static const cake__object_t *find_source(cake__runner_t *runner, unsigned db, cake_slice_t key)
{
    const cake__object_t *object = cake__dataset_find(runner->direct.dataset, db, key);
    if (object != NULL && cake__checksum_value(object) == runner->shard_state.invocation.envelope.checksum &&
        !has_expired(object, runner->context.txn.now_ms))
        return object;
    (void)cake__refuse(runner, CAKE__REFUSED_FULL);
    return NULL;
}

/* The next two functions write one piece of a value, and return where the following piece starts. That position counts
 * bytes in a string, and members in a collection. */
static size_t write_bytes(const cake__runner_t *runner, cake_slice_t string, size_t from, cake__effect_writer_t *out)
{
    const size_t len = (size_t)cake__min_u64(string.len - from, runner->shard_state.piece_bytes);
    const cake_slice_t part = cake__slice((const uint8_t *)string.data + from, len);
    cake__effect_write(out, &(cake__effect_t){CAKE__EFFECT_EXTEND, .value = part, .head = from});
    return from + len;
}

static size_t write_members(const cake__runner_t *runner, const cake__object_t *object, size_t from,
                            cake__effect_writer_t *out)
{
    const cake__shard_state_t *shard_state = &runner->shard_state;
    const cake__order_t members = cake__object_members(object);
    size_t count = 0;
    for (cake__order_walk_t walk = cake__order_from(&members, from, false); walk.left > 0; count++) {
        const cake__effect_t put = cake__member_effect(cake__order_next(&walk), object->kind);
        const size_t len = out->bytes.len + put.name.len + put.value.len;
        if (count > 0 ? len > shard_state->piece_bytes || count >= shard_state->walked_keys / 2
                      : len > LOOP_PIECES * shard_state->piece_bytes && !runner->is_on_worker)
            break;
        cake__effect_write(out, &put);
    }
    return from + count;
}

/* A piece consists of effects without a key. The shard need not own the key, because PREPARE checks that later. For a
 * string, the upper 32 bits of the offset carry its total length, so the target can allocate the string once. */
bool cake__serve_read_piece(cake__runner_t *runner)
{
    cake__invocation_t *invocation = &runner->shard_state.invocation;
    const cake__envelope_t *envelope = &invocation->envelope;
    const cake__object_t *object = find_source(runner, envelope->db, envelope->item);
    if (object == NULL)
        return true;
    const bool is_string = object->kind == CAKE__KEY_STRING;
    const size_t total = is_string ? cake__object_string(object).len : cake__object_members(object).count;
    const size_t from = (size_t)(is_string ? envelope->offset & UINT32_MAX : envelope->offset);
    if (from > 0 && from >= total)
        return cake__decline(runner, CAKE__REFUSED_FULL);
    cake__effect_writer_t piece = {.bytes = invocation->data};
    const size_t end = is_string ? write_bytes(runner, cake__object_string(object), from, &piece)
                                 : write_members(runner, object, from, &piece);
    if (end == total && cake__object_expiry(object) != 0)
        cake__effect_write(&piece, &(cake__effect_t){CAKE__EFFECT_EXPIRE, .expires_ms = cake__object_expiry(object)});
    invocation->data = piece.bytes;
    invocation->verdict.offset = end | (is_string ? (uint64_t)total << CAKE__STAGED_LENGTH_SHIFT : 0);
    invocation->verdict.is_last_piece = end == total;
    runner->work += (is_string ? 0 : end - from) + piece.bytes.len / CAKE__CLONED_BYTES_PER_STEP;
    (void)hold_key(runner, envelope->db, envelope->item);
    return end > from || end == total;
}

/* This function replaces DEL, or the DUMP of a COPY. The lock takes the place of the hold. */
static void prepare_source(cake__resp_call_t *call)
{
    cake__runner_t *runner = cake__runner_of(call);
    const cake_slice_t key = call->argv[1];
    end_lease(runner->shard_state.transfers.holds, cake__key_hash(runner->direct.db, key));
    if (!runner->direct.guard->admits(call->txn, key) || find_source(runner, runner->direct.db, key) == NULL)
        return;
    if (!cake__only_reads(call->command)) {
        cake__direct_change(call->txn, (cake__effect_t){CAKE__EFFECT_DELETE, .key = key});
        cake__notify_change(call, CAKE__KEY_NONE, "del", key);
    }
    cake__reply_ok(&call->reply);
}

/* ---- The target -------------------------------------------------------------------------------------------------- */

static const cake__object_t *find_staged(const cake__runner_t *runner, cake_slice_t name)
{
    return cake__dataset_find(runner->direct.dataset, CAKE__DATASET_META, name);
}

static void delete_staged(cake__runner_t *runner, cake_slice_t name)
{
    if (find_staged(runner, name) != NULL)
        cake__direct_apply(&runner->context.txn, &(cake__effect_t){CAKE__EFFECT_DELETE, CAKE__DATASET_META, name});
}

/* The data of the verdict is the error for the client. */
static bool decline_without_room(cake__runner_t *runner, size_t bytes)
{
    const cake__reply_t reply = {&runner->shard_state.invocation.data, 2};
    if (runner->full_disk != NULL && runner->direct.effects.bytes.len + bytes > runner->room_bytes)
        cake__reply_failure(&reply, CAKE_ENOSPC, runner->full_disk);
    else
        cake__reply_error(&reply, CAKE__OVER_MAXMEMORY);
    return cake__decline(runner, CAKE__REFUSED_VETOED);
}

static void apply_piece(cake__runner_t *runner, cake_slice_t name, cake_slice_t piece)
{
    cake__txn_t *txn = &runner->context.txn;
    cake__reader_t reader = cake__reader(piece.data, piece.len);
    for (cake__effect_t effect = {.db = 0}; txn->err == 0 && cake__effect_read(&reader, &effect);) {
        effect.db = CAKE__DATASET_META;
        effect.key = name;
        if (effect.type == CAKE__EFFECT_EXTEND || effect.type == CAKE__EFFECT_PUT || effect.type == CAKE__EFFECT_EXPIRE)
            cake__direct_apply(txn, &effect);
        else
            cake__txn_fail(txn, CAKE_ECORRUPT);
    }
    cake__txn_fail(txn, reader.err);
}

/* No transfer starts during the lock of a backup, which has deleted the staged keys. */
bool cake__serve_store_piece(cake__runner_t *runner)
{
    cake__shard_state_t *shard_state = &runner->shard_state;
    const cake__envelope_t *envelope = &shard_state->invocation.envelope;
    cake__record_name_t buffer;
    const cake_slice_t name = cake__record_name(CAKE__STAGED_RECORDS, envelope->id, &buffer);
    if (envelope->offset > 0 && find_staged(runner, name) == NULL)
        return cake__decline(runner, CAKE__REFUSED_FULL);
    if (envelope->offset == 0 && (envelope->flags & CAKE__ZERO_VETOES) != 0 &&
        cake__dataset_find(runner->direct.dataset, envelope->db, envelope->item) != NULL)
        return cake__decline(runner, CAKE__REFUSED_CHANGED);
    if (!cake__shard_has_room(runner, envelope->data.len))
        return decline_without_room(runner, envelope->data.len);
    if ((envelope->offset == 0 && shard_state->shard_lock != NULL) ||
        !renew_lease(shard_state->transfers.staged, envelope->id, runner->context.phase.now_ns, CAKE__MOVE_SILENCE_MS))
        return cake__decline(runner, CAKE__REFUSED_LOCKED);
    if (envelope->data.len > LOOP_PIECES * shard_state->piece_bytes && !runner->is_on_worker)
        return false;
    cake__runner_begin_maintenance(runner);
    apply_piece(runner, name, envelope->data);
    if (cake__runner_end_unit(runner) != 0)
        return cake__decline(runner, CAKE__REFUSED_FAILED);
    (void)cake__runner_evict(runner);
    return true;
}

/* This function replaces RESTORE, whose payload is the ID of the transfer. A sixth argument is REPLACE. */
static void adopt_staged(cake__resp_call_t *call)
{
    cake__runner_t *runner = cake__runner_of(call);
    cake__txn_t *txn = call->txn;
    cake__record_name_t buffer;
    cake__reader_t payload = cake__reader(call->argv[3].data, call->argv[3].len);
    const uint64_t id = cake__get_u64(&payload);
    const cake_slice_t key = call->argv[1], name = cake__record_name(CAKE__STAGED_RECORDS, id, &buffer);
    if (cake__direct_peek(txn, key) != NULL && call->argc < 6) {
        (void)cake__reject(call, "BUSYKEY Target key name already exists.");
        return;
    }
    const cake__object_t *staged = find_staged(runner, name);
    if (txn->err != 0) {
        (void)renew_lease(runner->shard_state.transfers.staged, id, runner->context.phase.now_ns,
                          CAKE__MOVE_SILENCE_MS);
        return;
    }
    if (staged == NULL || cake__checksum_value(staged) != runner->shard_state.invocation.envelope.checksum) {
        (void)cake__refuse(runner, CAKE__REFUSED_FULL);
        return;
    }
    (void)cake__direct_delete(txn, key);
    cake__direct_change(
        txn, (cake__effect_t){CAKE__EFFECT_RENAME, .key = key, .name = name, .other_db = CAKE__DATASET_META});
    if (txn->err != 0)
        return;
    cake__object_t *object = cake__dataset_find(runner->direct.dataset, runner->direct.db, key);
    if (runner->direct.counts_uses)
        cake__usage_set_frequency(object, CAKE__LFU_INITIAL, txn->now_ms);
    else
        cake__usage_set_time(object, txn->now_ms);
    call->caller->ops->notify(call, 'n', "new", key);
    cake__notify_change(call, CAKE__KEY_NONE, "restore", key);
    cake__reply_ok(&call->reply);
    end_lease(runner->shard_state.transfers.staged, id);
}

cake_slice_t cake__staged_find_expired(const cake__transfers_t *transfers, const cake__dataset_t *dataset,
                                       uint64_t now_ns)
{
    cake__order_walk_t walk = cake__staged_walk(dataset);
    for (const cake__object_t *object; (object = cake__staged_next(dataset, &walk)) != NULL;) {
        if (find_lease(transfers->staged, cake__staged_id(cake__object_key(object)), now_ns) == CAKE__TRANSFERS_MAX)
            return cake__object_key(object);
    }
    return cake__slice(NULL, 0);
}

void cake__staged_delete_expired(cake__runner_t *runner, uint64_t now_ns)
{
    while (runner->context.txn.err == 0) {
        const cake_slice_t name =
            cake__staged_find_expired(&runner->shard_state.transfers, runner->direct.dataset, now_ns);
        if (name.data == NULL)
            return;
        delete_staged(runner, name);
    }
}

/* ---- Both sides -------------------------------------------------------------------------------------------------- */

/* A pipeline of version 0.5.0 sends CAKE__SHORT_REPLY. Its route gives up after the refusal, and runs again later. */
bool cake__transfer_admit(cake__resp_call_t *call)
{
    cake__runner_t *runner = cake__runner_of(call);
    cake__invocation_t *invocation = &runner->shard_state.invocation;
    const cake__envelope_t *envelope = &invocation->envelope;
    const bool is_source = envelope->verb == CAKE__VERB_PREPARE;
    if (call->argc < (is_source ? 2u : 5u))
        return true;
    if ((envelope->flags & CAKE__IS_STAGED) != 0) {
        call->substitute = is_source ? prepare_source : adopt_staged;
        return true;
    }
    const cake_slice_t key = call->argv[1];
    const cake__object_t *object = is_source ? cake__direct_peek(call->txn, key) : NULL;
    if (object == NULL || cake__object_bytes(object) <= key.len + runner->shard_state.piece_bytes / WHOLE_SHARE)
        return true;
    if ((envelope->flags & CAKE__SHORT_REPLY) == 0 && !hold_key(runner, runner->direct.db, key))
        return cake__refuse(runner, CAKE__REFUSED_LOCKED);
    cake__runner_undo_unit(runner); /* The refusal brings back the fields that the lookup has found expired. */
    object = cake__dataset_find(runner->direct.dataset, runner->direct.db, key);
    invocation->verdict.checksum = object == NULL ? 0 : cake__checksum_value(object);
    return cake__refuse(runner, CAKE__REFUSED_FULL);
}

bool cake__serve_end_transfer(cake__runner_t *runner)
{
    const cake__envelope_t *envelope = &runner->shard_state.invocation.envelope;
    cake__record_name_t name;
    end_lease(runner->shard_state.transfers.holds, envelope->key_hash);
    end_lease(runner->shard_state.transfers.staged, envelope->id);
    cake__runner_begin_maintenance(runner);
    delete_staged(runner, cake__record_name(CAKE__STAGED_RECORDS, envelope->id, &name));
    (void)cake__runner_end_unit(runner);
    return true;
}
