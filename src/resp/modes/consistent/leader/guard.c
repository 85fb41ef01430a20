/* guard.c checks every key that a command looks up, so scripts and the C API need no checks of their own.
 *
 * A key that belongs to another shard, or is locked, *refuses* the envelope. The unit is rolled back, and the client's
 * node sends the command to the owner, or again when the key is free (waiting.c). A command never waits here, because
 * it would block the request that unlocks its key. */
#include "resp/commands/slots.h"
#include "resp/modes/consistent/leader/runner.h"
#include "resp/protocol/reply_reader.h"

#include <inttypes.h>

/* These limits apply to a key that RENAME, COPY or MOVE transfers between shards until all nodes have been upgraded.
 * The target runs no other command while it restores the key, and no single command can write more elements. */
#define TRANSFER_BYTES_MAX    (128u << 20)
#define TRANSFER_ELEMENTS_MAX CAKE__RESP_ARGS_MAX

#define CLAIMED_BYTES  (4u << 20) /* A unit claims only the keys of its first uses, up to this size. */
#define BACKLOG_PIECES 64u        /* Commands on moving buckets wait while the target is this many pieces behind. */

static cake__runner_t *runner_of(const cake__direct_t *direct)
{
    return CAKE_CONTAINER_OF((uintptr_t)direct, cake__runner_t, direct);
}

static bool is_sharded(const cake__shard_state_t *shard_state, unsigned db)
{
    return (shard_state->sharded_dbs >> db & 1) != 0;
}

bool cake__refuse(cake__runner_t *runner, cake__shard_refusal_t refusal)
{
    cake__shard_verdict_t *verdict = &runner->shard_state.invocation.verdict;
    if (verdict->refusal == CAKE__ACCEPTED)
        verdict->refusal = refusal;
    cake__txn_fail(&runner->context.txn, CAKE_EBUSY);
    return false;
}

/* Returns false after a refusal if the group has yet to learn which buckets it still owns (owners.h). */
static bool is_settled(cake__runner_t *runner)
{
    return runner->shard_state.unsettled_ms == 0 || cake__refuse(runner, CAKE__REFUSED_LOCKED);
}

/* Makes the current item the only one with locks. A command without keys needs the lock of the whole shard. */
static bool lock_shard(cake__runner_t *runner)
{
    runner->shard_state.invocation.envelope.flags |= CAKE__LOCKS_ALL;
    return is_settled(runner) &&
           cake__waiting_admit(runner, &(cake__wait_need_t){CAKE__NEEDS_SHARD, CAKE__YIELDS_TO_ALL});
}

/* ---- Keys -------------------------------------------------------------------------------------------------------- */

static cake__wait_need_t describe_key(unsigned db, cake_slice_t key, unsigned bucket, cake__key_lock_t weakest)
{
    return (cake__wait_need_t){CAKE__NEEDS_KEY, CAKE__YIELDS_TO_NONE, weakest,
                               (uint16_t)db,    (uint16_t)bucket,     cake__key_hash(db, key)};
}

/* Returns false after a refusal if the item has to wait for the key. */
static bool await_key(cake__runner_t *runner, unsigned db, cake_slice_t key, unsigned bucket, cake__key_lock_t weakest)
{
    const cake__shard_state_t *shard_state = &runner->shard_state;
    const cake__invocation_t *invocation = &shard_state->invocation;
    if (cake__list_is_empty(&shard_state->prepared) && cake__list_is_empty(&shard_state->claims.list))
        return true;
    cake__wait_need_t need = describe_key(db, key, bucket, weakest);
    if (invocation->envelope.verb == CAKE__VERB_PREPARE || (invocation->envelope.flags & CAKE__RESERVES) != 0)
        need.yield = CAKE__YIELDS_TO_ALL;
    else if (invocation->may_write)
        need.yield = CAKE__YIELDS_TO_PINS;
    return cake__waiting_admit(runner, &need);
}

/* A large key that is renamed during each of its copies would keep the move from ending. */
static bool is_throttled(const cake__runner_t *runner, unsigned db, unsigned bucket)
{
    const cake__outflow_t *outflow = &runner->shard_state.outflow;
    return (outflow->backlog > BACKLOG_PIECES * runner->shard_state.piece_bytes || outflow->recopies > 1) &&
           cake__move_covers(&outflow->move, db, bucket) && runner->context.phase.now_ns < outflow->move.expires_ns;
}

static bool has_changed(const cake__runner_t *runner, cake_slice_t key, uint64_t version)
{
    const cake__dataset_t *dataset = runner->direct.dataset;
    const cake__object_t *object = cake__dataset_find(dataset, runner->direct.db, key);
    return (object != NULL && object->version > version) || version < runner->first_version ||
           version < runner->shard_state.stored.arrival_version ||
           cake__dataset_change_since(dataset, runner->direct.db, key, version, false) != CAKE__KEY_UNCHANGED;
}

/* The key may have been locked in the known version, which a validation need not consider. */
static bool is_as_known(const cake__runner_t *runner, cake_slice_t key)
{
    const uint64_t version = runner->shard_state.invocation.envelope.known_version;
    return runner->shard_state.commit_versions[cake__commit_version_index(key)] <= version &&
           !has_changed(runner, key, version);
}

/* A key that the unit has changed already has a provisional version, and was checked before that change. */
static void note_newer_key(cake__runner_t *runner, cake_slice_t key)
{
    cake__invocation_t *invocation = &runner->shard_state.invocation;
    const cake__dataset_t *dataset = runner->direct.dataset;
    if (invocation->timely_version >= dataset->version || (invocation->verdict.notes & CAKE__HAS_NEWER_KEYS) != 0)
        return;
    const cake__object_t *object = cake__dataset_find(dataset, runner->direct.db, key);
    if ((object == NULL || object->version <= dataset->version) && has_changed(runner, key, invocation->timely_version))
        invocation->verdict.notes |= CAKE__HAS_NEWER_KEYS;
}

/* A command looks up its key several times, and a script often uses one key repeatedly. */
static void record_key(cake__runner_t *runner, cake_slice_t key)
{
    cake__invocation_t *invocation = &runner->shard_state.invocation;
    cake__buf_t *keys = &invocation->keys;
    if (invocation->envelope.verb != CAKE__VERB_PREPARE && keys->len >= CLAIMED_BYTES)
        return;
    if (keys->len >= CAKE__EFFECTS_MAX) {
        cake__txn_refuse(&runner->context.txn, "the names of the keys that the transaction uses exceed 256 MiB");
        return;
    }
    if (keys->len > 0) {
        cake__reader_t last = cake__reader(keys->data + invocation->last_key_at, keys->len - invocation->last_key_at);
        if (cake__get_u8(&last) == runner->direct.db && cake__slice_equal(cake__get_string(&last, SIZE_MAX), key))
            return;
    }
    invocation->last_key_at = keys->len;
    cake__put_u8(keys, (uint8_t)runner->direct.db);
    cake__put_string(keys, key);
    cake__txn_fail(&runner->context.txn, keys->err);
}

/* Notes that a command has left the slot of its declared keys. Returns false if the unit fails for that reason. */
static bool allow_roaming(cake__runner_t *runner)
{
    cake__invocation_t *invocation = &runner->shard_state.invocation;
    if (!invocation->may_cross) {
        invocation->has_crossed = true;
        cake__txn_fail(&runner->context.txn, CAKE_EINVAL);
        return false;
    }
    invocation->verdict.notes |= CAKE__HAS_ROAMED;
    if (invocation->script.data != NULL)
        invocation->verdict.script_id = cake__script_id(invocation->script);
    invocation->script.data = NULL;
    invocation->slot = CAKE__MANY_SLOTS;
    return true;
}

/* Returns the weakest lock that the current command has to wait for. A rollback does not restore the lease of a staged
 * value, so the command that takes the value passes no lock. */
static cake__key_lock_t find_weakest_obstacle(const cake__runner_t *runner)
{
    const bool is_staged = (runner->shard_state.invocation.envelope.flags & CAKE__IS_STAGED) != 0;
    return is_staged || !runner->has_shared_locks ? CAKE__KEY_IS_SHARED : CAKE__KEY_IS_EXCLUSIVE;
}

static bool check_key(cake__runner_t *runner, cake_slice_t key)
{
    cake__shard_state_t *shard_state = &runner->shard_state;
    cake__invocation_t *invocation = &shard_state->invocation;
    const unsigned db = runner->direct.db;
    const unsigned slot = is_sharded(shard_state, db) ? cake__slot_of(key) : 0, bucket = slot / CAKE__SLOTS_PER_BUCKET;
    if (!is_settled(runner))
        return false;
    if (invocation->slot != CAKE__MANY_SLOTS &&
        (is_sharded(shard_state, db) ? invocation->slot != slot || invocation->slot_db != db
                                     : invocation->slot != CAKE__NO_SLOT) &&
        !allow_roaming(runner))
        return false;
    if (!cake__shard_state_owns(shard_state, db, bucket))
        return shard_state->host.is_active ? cake__copies_provide(runner, key)
                                           : cake__refuse(runner, CAKE__REFUSED_MOVED);
    CAKE_ASSERT(shard_state->number == CAKE__HOME || cake__bucket_epoch(&shard_state->maps, db, bucket) > 0);
    CAKE_ASSERT(!shard_state->stored.is_retired); /* A shard retires without buckets, and gains none afterward. */
    if (!await_key(runner, db, key, bucket, find_weakest_obstacle(runner)))
        return false;
    if ((runner->context.phase.now_ns < shard_state->transfers.held_until_ns && cake__transfer_delays(runner, key)) ||
        is_throttled(runner, db, bucket)) {
        invocation->verdict.key_hash = cake__key_hash(db, key);
        return cake__refuse(runner, CAKE__REFUSED_LOCKED);
    }
    if (invocation->envelope.verb == CAKE__VERB_VALIDATE
            ? has_changed(runner, key, invocation->envelope.version)
            : invocation->has_shared_time && cake__has_expired_later(runner, key))
        return cake__refuse(runner, CAKE__REFUSED_CHANGED);
    if (invocation->envelope.verb == CAKE__VERB_PREPARE ||
        (invocation->envelope.flags & (CAKE__HOSTS | CAKE__RESERVES)) != 0)
        record_key(runner, key);
    if (invocation->has_shared_time)
        note_newer_key(runner, key);
    shard_state->host.has_local_use = true;
    invocation->is_unchanged = invocation->is_unchanged && is_as_known(runner, key);
    return runner->context.txn.err == 0;
}

static bool admits_key(cake__txn_t *txn, cake_slice_t key)
{
    cake__runner_t *runner = runner_of(txn->direct);
    cake__invocation_t *invocation = &runner->shard_state.invocation;
    const cake_slice_t item = txn->direct->dataset->pinned;
    if (!invocation->is_open || (key.data == invocation->checked_key.data && key.len == invocation->checked_key.len &&
                                 txn->direct->db == invocation->checked_db && key.len > 0))
        return true;
    if (txn->err != 0 || !check_key(runner, key))
        return false;
    if ((uintptr_t)key.data - (uintptr_t)item.data < item.len) {
        invocation->checked_key = key;
        invocation->checked_db = txn->direct->db;
    }
    return true;
}

static bool may_drop_key(const cake__direct_t *direct, unsigned db, cake_slice_t key)
{
    const cake__shard_state_t *shard_state = &runner_of(direct)->shard_state;
    const unsigned bucket = is_sharded(shard_state, db) ? cake__bucket_of(key) : 0;
    const cake__wait_need_t need = describe_key(db, key, bucket, CAKE__KEY_IS_SHARED);
    return shard_state->is_valid && cake__shard_state_owns(shard_state, db, bucket) &&
           !cake__waiting_meets_lock(shard_state, &need) && !cake__transfer_holds(runner_of(direct), db, key);
}

/* ---- Listings ---------------------------------------------------------------------------------------------------- */

static const cake__bucket_set_t *find_listed_buckets(const cake__invocation_t *invocation, unsigned db)
{
    return cake__envelope_set(&invocation->envelope, cake__swaps_origin(&invocation->swaps, db));
}

static bool lists_key(const cake__direct_t *direct, cake_slice_t key)
{
    const cake__bucket_set_t *buckets = find_listed_buckets(&runner_of(direct)->shard_state.invocation, direct->db);
    return buckets == NULL || cake__bucket_set_has(buckets, cake__bucket_of(key));
}

/* A census takes several envelopes, so that other commands run in between. An exclusive run would have to start again
 * for each of them. */
static size_t count_keys(cake__txn_t *txn)
{
    cake__runner_t *runner = runner_of(txn->direct);
    const cake__shard_state_t *shard_state = &runner->shard_state;
    const unsigned db = txn->direct->db;
    const cake__database_t *database = txn->direct->dataset->dbs[db];
    const cake__bucket_set_t *buckets = find_listed_buckets(&shard_state->invocation, db);
    const unsigned origin = cake__swaps_origin(&shard_state->invocation.swaps, db);
    const cake__bucket_set_t owned = cake__buckets_of(&shard_state->maps, db, shard_state->number);
    if (buckets == NULL ||
        ((shard_state->stored.foreign_dbs >> origin & 1) == 0 && memcmp(buckets, &owned, sizeof owned) == 0))
        return database->objects.count;
    const size_t most = cake__is_exclusive(shard_state) ? SIZE_MAX : 2 * shard_state->walked_keys;
    const int err = cake__dataset_count_keys(txn->direct->dataset, db, most);
    if (err == CAKE_EBUSY)
        (void)cake__refuse(runner, CAKE__REFUSED_LOCKED);
    cake__txn_fail(txn, err);
    size_t count = 0;
    for (unsigned bucket = 0; err == 0 && bucket < CAKE__BUCKETS; bucket++)
        count += cake__bucket_set_has(buckets, bucket) ? (size_t)database->census->counts[bucket] : 0;
    return count;
}

const cake__guard_t cake__shard_guard = {
    admits_key, lists_key, may_drop_key, count_keys, cake__copies_contain, cake__host_call_owner};

/* A transaction may have been acknowledged before its shards have applied it. A listing or a PING therefore waits for
 * the transactions that were prepared when it first arrived. */
static bool has_earlier_writes(const cake__shard_state_t *shard_state, uint64_t version)
{
    CAKE_LIST_FOR_EACH(link, &shard_state->prepared)
    {
        const cake__prepared_t *prepared = CAKE_CONTAINER_OF(link, cake__prepared_t, link);
        if (prepared->has_effects &&
            (prepared->kind != CAKE__LOCKS_KEYS || version == 0 || prepared->version <= version))
            return true;
    }
    return false;
}

bool cake__guard_follow_writes(cake__runner_t *runner)
{
    const cake__envelope_t *envelope = &runner->shard_state.invocation.envelope;
    return (envelope->flags & CAKE__FOLLOWS_WRITES) == 0 ||
           !has_earlier_writes(&runner->shard_state, envelope->version) || cake__refuse(runner, CAKE__REFUSED_LOCKED);
}

bool cake__guard_admit_listing(cake__runner_t *runner, unsigned db)
{
    cake__shard_state_t *shard_state = &runner->shard_state;
    const cake__envelope_t *envelope = &shard_state->invocation.envelope;
    const bool names_buckets = find_listed_buckets(&shard_state->invocation, db) != NULL;
    if (!is_settled(runner))
        return false;
    if (is_sharded(shard_state, db) && !names_buckets)
        return cake__refuse(runner, CAKE__REFUSED_MOVED);
    if ((envelope->verb == CAKE__VERB_PREPARE || shard_state->host.is_active ||
         (envelope->flags & CAKE__RESERVES) != 0) &&
        !lock_shard(runner))
        return false;
    if (envelope->verb == CAKE__VERB_VALIDATE && envelope->version != runner->direct.dataset->version)
        return cake__refuse(runner, CAKE__REFUSED_CHANGED);
    if (shard_state->shard_lock != NULL || shard_state->bucket_lock != NULL ||
        has_earlier_writes(shard_state, envelope->version))
        return cake__refuse(runner, CAKE__REFUSED_LOCKED);
    shard_state->invocation.is_unchanged = false;
    shard_state->invocation.verdict.table_seed = runner->direct.dataset->dbs[db]->objects.seed;
    runner->direct.has_shared_cursors = names_buckets; /* The database may have just stopped being sharded. */
    return true;
}

/* ---- Commands ---------------------------------------------------------------------------------------------------- */

static bool names_sharded_db(const cake__resp_call_t *call, const cake__shard_state_t *shard_state)
{
    for (size_t i = call->command->spread == SPREAD_SWAP   ? 1
                    : call->command->spread == SPREAD_MOVE ? 2
                                                           : 3;
         i < call->argc; i++) {
        int64_t db;
        if (cake__resp_integer(call->argv[i], &db) && db >= 0 && db < CAKE_REDIS_DBS_MAX &&
            is_sharded(shard_state, (unsigned)db))
            return true;
    }
    return false;
}

static bool involves_sharded_db(const cake__resp_call_t *call, const cake__shard_state_t *shard_state, unsigned db)
{
    const cake__spread_t spread = call->command->spread;
    return is_sharded(shard_state, db) || (call->command->role == ROLE_FLUSHALL && shard_state->sharded_dbs != 0) ||
           ((spread == SPREAD_SWAP || spread == SPREAD_MOVE || spread == SPREAD_COPY) &&
            names_sharded_db(call, shard_state));
}

/* The sender of FLUSHALL must know of all sharded databases, and only the home group can tell it. */
static bool admit_flush(cake__runner_t *runner, const cake__command_t *command, unsigned db)
{
    const cake__shard_state_t *shard_state = &runner->shard_state;
    const uint32_t flushed_dbs = command->role == ROLE_FLUSHALL && shard_state->number == CAKE__HOME ? UINT16_MAX
                                 : command->role == ROLE_FLUSHALL                                    ? 0
                                                                                                     : 1u << db;
    if ((flushed_dbs & shard_state->sharded_dbs & ~shard_state->invocation.envelope.dbs) != 0)
        return cake__refuse(runner, CAKE__REFUSED_MOVED);
    return lock_shard(runner);
}

/* Replies with an error and returns false if a key is too large for RENAME, COPY or MOVE between shards. The check
 * precedes each command of the source, so such a key is never dumped. */
static bool admit_transfer(cake__resp_call_t *call)
{
    const cake__envelope_t *envelope = &cake__runner_of(call)->shard_state.invocation.envelope;
    if ((envelope->flags & CAKE__KNOWS_HOSTS) != 0)
        return cake__transfer_admit(call);
    if (envelope->verb != CAKE__VERB_PREPARE)
        return true;
    const cake__object_t *object = cake__direct_peek(call->txn, call->argv[1]);
    const uint64_t bytes = object == NULL ? 0 : cake__object_bytes(object);
    const uint64_t count = object == NULL || object->kind == CAKE__KEY_STRING ? 0 : cake__object_members(object).count;
    if (bytes <= TRANSFER_BYTES_MAX && count <= TRANSFER_ELEMENTS_MAX)
        return true;
    const bool has_too_many = count > TRANSFER_ELEMENTS_MAX;
    cake__reply_error(&call->reply,
                      "ERR the key has %" PRIu64
                      " %s, but the limit between shards is %u; nothing was written. Give both "
                      "keys the same hash tag in the same database, as in {tag}:name, or copy the value in parts",
                      has_too_many ? count : bytes, has_too_many ? "elements" : "bytes",
                      has_too_many ? TRANSFER_ELEMENTS_MAX : TRANSFER_BYTES_MAX);
    return false;
}

/* Once any database is sharded, even a SWAPDB of two unsharded databases runs as a transaction across shards. Only that
 * path records each key's original database, which a rescued shard needs in order to repeat a lost swap. */
static bool admit_swap(cake__resp_call_t *call, cake__nesting_t nesting)
{
    cake__runner_t *runner = cake__runner_of(call);
    const cake__shard_state_t *shard_state = &runner->shard_state;
    if (!shard_state->host.is_active && (shard_state->sharded_dbs == 0 || !shard_state->invocation.may_cross))
        return lock_shard(runner);
    (void)allow_roaming(runner);
    if (!shard_state->host.is_active)
        return cake__refuse(runner, CAKE__REFUSED_MOVED);
    cake__host_admit(runner, call, nesting == CAKE__IN_SCRIPT);
    call->substitute = cake__swap_on_all_shards;
    return true;
}

/* Within a script or transaction, a command on a whole sharded database needs a host. */
static bool admit_database_command(cake__resp_call_t *call, cake__nesting_t nesting)
{
    cake__runner_t *runner = cake__runner_of(call);
    const cake__shard_state_t *shard_state = &runner->shard_state;
    const cake__command_t *command = call->command;
    const unsigned db = runner->direct.db;
    if (nesting != CAKE__AT_TOP_LEVEL && !shard_state->invocation.has_calls &&
        involves_sharded_db(call, shard_state, db)) {
        (void)allow_roaming(runner);
        if (!shard_state->host.is_active)
            return cake__refuse(runner, CAKE__REFUSED_MOVED);
        if (!cake__host_admit_database(runner, call))
            return true;
    }
    return command->spread == SPREAD_FLUSH ? admit_flush(runner, command, db) : cake__guard_admit_listing(runner, db);
}

/* A script needs its declared keys even if it does not use them. A host checks only the keys that the script uses. */
static bool begin_command(cake__resp_call_t *call)
{
    cake__runner_t *runner = cake__runner_of(call);
    cake__shard_state_t *shard_state = &runner->shard_state;
    cake__invocation_t *invocation = &shard_state->invocation;
    const unsigned db = runner->direct.db;
    invocation->slot = CAKE__MANY_SLOTS;
    invocation->script.data = NULL;
    invocation->checked_key.len = 0;
    if (!cake__has_undeclared_keys(call->command))
        return true;
    invocation->slot =
        is_sharded(shard_state, db) ? cake__command_slot(call->command, call->argv, call->argc) : CAKE__NO_SLOT;
    invocation->slot_db = db;
    if (invocation->slot == CAKE__MANY_SLOTS)
        (void)allow_roaming(runner);
    else if (cake__runs_scripts(call->command))
        invocation->script = call->argv[1];
    if (invocation->slot == CAKE__MANY_SLOTS && shard_state->host.is_active && invocation->verdict.script_id == 0)
        invocation->verdict.script_id = CAKE__ALWAYS_ROAMS; /* The planner needs the undeclared keys too. */
    for (size_t at = 0; !shard_state->host.is_active && (at = cake__next_key(call, at)) != 0;) {
        if (!admits_key(call->txn, call->argv[at]))
            return false;
    }
    return true;
}

/* The guard never sees the keys of a command that runs on their owner. */
static void note_remote_command(const cake__resp_call_t *call)
{
    cake__runner_t *runner = cake__runner_of(call);
    const cake__invocation_t *invocation = &runner->shard_state.invocation;
    if (invocation->slot != CAKE__MANY_SLOTS &&
        (invocation->slot_db != runner->direct.db ||
         invocation->slot != cake__command_slot(call->command, call->argv, call->argc)))
        (void)allow_roaming(runner);
}

bool cake__guard_admit_command(cake__resp_call_t *call)
{
    cake__runner_t *runner = cake__runner_of(call);
    cake__invocation_t *invocation = &runner->shard_state.invocation;
    const cake__command_t *command = call->command;
    const cake__nesting_t nesting = call->reply.out != &runner->session.out ? CAKE__IN_SCRIPT
                                    : runner->session.state.is_in_multi     ? CAKE__IN_TRANSACTION
                                                                            : CAKE__AT_TOP_LEVEL;
    const char *rejection = !invocation->may_cross && involves_sharded_db(call, &runner->shard_state, runner->direct.db)
                                ? cake__sharding_rejection(command, call->argv, call->argc, nesting)
                                : NULL;
    if (rejection != NULL && nesting == CAKE__IN_SCRIPT)
        (void)allow_roaming(runner);
    if (rejection != NULL)
        return cake__reject(call, rejection);
    /* Only a route passes changed functions on to the shards. */
    if (!invocation->is_wrapped && runner->shard_state.sharded_dbs != 0 && command->role == ROLE_FUNCTION)
        return cake__refuse(runner, CAKE__REFUSED_MOVED);
    if (runner->context.event_alias != NULL && !admit_transfer(call))
        return false;
    invocation->may_write = !cake__has_no_effects(command);
    if (nesting != CAKE__IN_SCRIPT && !begin_command(call))
        return false;
    if (command->spread >= SPREAD_FLUSH)
        return command->spread == SPREAD_SWAP ? admit_swap(call, nesting) : admit_database_command(call, nesting);
    invocation->unadmitted -= nesting == CAKE__IN_TRANSACTION;
    if (runner->shard_state.host.is_active)
        cake__host_admit(runner, call, nesting == CAKE__IN_SCRIPT);
    if (call->substitute != NULL && cake__has_keys(command))
        note_remote_command(call);
    return true;
}

/* ---- Items and units --------------------------------------------------------------------------------------------- */

bool cake__guard_admit_item(cake__runner_t *runner)
{
    cake__shard_state_t *shard_state = &runner->shard_state;
    const cake__envelope_t *envelope = &shard_state->invocation.envelope;
    shard_state->invocation.keys.len = 0; /* A refusal must not claim the keys of the previous item. */
    if (!shard_state->is_valid)
        return cake__refuse(runner, CAKE__REFUSED_FAILED);
    if (!cake__shared_time_admit(runner))
        return false;
    if ((envelope->flags & CAKE__BUNDLE) != 0 && runner->is_on_worker)
        return cake__refuse(runner, CAKE__REFUSED_FULL);
    for (unsigned db = 0; envelope->dbs >> db != 0; db++) {
        const cake__bucket_set_t *buckets = cake__envelope_set(envelope, db);
        if (buckets != NULL && !cake__shard_state_owns_all(shard_state, db, buckets))
            return cake__refuse(runner, CAKE__REFUSED_MOVED);
    }
    if (envelope->verb == CAKE__VERB_DECIDE &&
        (envelope->fence != shard_state->stored.fence || shard_state->stored.is_retired))
        return cake__refuse(runner, CAKE__REFUSED_FENCED);
    if ((envelope->flags & CAKE__SWAPS) != 0)
        return lock_shard(runner) && cake__swap_admit(runner);
    if ((envelope->flags & CAKE__LOCKS_ALL) != 0)
        return lock_shard(runner);
    return envelope->verb != CAKE__VERB_PREPARE ||
           cake__waiting_admit(runner, &(cake__wait_need_t){CAKE__NEEDS_ENTRY, CAKE__YIELDS_TO_ALL});
}

void cake__guard_begin_unit(cake__runner_t *runner)
{
    static const char *const aliases[] = {[CAKE__AS_RENAME_FROM] = "rename_from",
                                          [CAKE__AS_RENAME_TO] = "rename_to",
                                          [CAKE__AS_MOVE_FROM] = "move_from",
                                          [CAKE__AS_MOVE_TO] = "move_to",
                                          [CAKE__AS_COPY_TO] = "copy_to"};
    cake__invocation_t *invocation = &runner->shard_state.invocation;
    cake__runner_begin_unit(runner);
    cake__runner_allow_clones(runner);
    if (runner->direct.guard == NULL)
        return;
    invocation->is_open = invocation->may_write = true;
    invocation->script.data = NULL;
    if (invocation->has_calls || (invocation->envelope.flags & CAKE__HOSTS) != 0)
        runner->direct.random_state =
            cake__mix64(cake__mix64(invocation->envelope.route) + runner->shard_state.number) | 1;
    if ((invocation->envelope.flags & CAKE__HOSTS) != 0)
        cake__host_begin_unit(runner);
    invocation->has_crossed = invocation->has_read_time = runner->direct.has_shared_cursors = false;
    invocation->is_unchanged = invocation->envelope.verb == CAKE__VERB_RUN && invocation->envelope.known_version != 0 &&
                               invocation->envelope.known_version <= runner->direct.dataset->version;
    invocation->slot = CAKE__MANY_SLOTS;
    invocation->checked_key.len = 0;
    cake__buf_reuse(&invocation->keys);
    runner->context.event_alias =
        aliases[invocation->envelope.event_alias < CAKE_COUNT_OF(aliases) ? invocation->envelope.event_alias : 0];
    if (cake__is_exclusive(&runner->shard_state))
        cake__dialog_open(runner);
}

bool cake__guard_is_veto(const cake__runner_t *runner, cake_slice_t reply)
{
    const unsigned flags = runner->shard_state.invocation.envelope.flags;
    const uint8_t *bytes = reply.data;
    if ((flags & CAKE__HOSTS) != 0) /* A script keeps its writes even if it ends with an error. */
        return false;
    if (cake__reply_is_error(reply) || cake__reply_is_null(reply))
        return true;
    if ((flags & CAKE__ERROR_VETOES) != 0 && reply.len > 4 && bytes[0] == '*' && bytes[3] == '\n' && bytes[4] == '-')
        return true;
    return (flags & CAKE__ZERO_VETOES) != 0 && reply.len > 1 && bytes[0] == ':' && bytes[1] == '0';
}

/* A command that is rejected within a transaction has another error than on its own, and its other shards commit. The
 * later commands of a transaction would also escape maxmemory. */
static bool exceeds_limits(const cake__runner_t *runner)
{
    const cake__invocation_t *invocation = &runner->shard_state.invocation;
    const size_t reply_max =
        (invocation->envelope.flags & CAKE__BUNDLE) != 0 ? CAKE__BUNDLE_REPLY_MAX : CAKE__SHORT_REPLY_MAX;
    return ((invocation->envelope.flags & CAKE__SHORT_REPLY) != 0 && runner->session.out.len > reply_max) ||
           ((invocation->envelope.flags & CAKE__BUNDLE) != 0 &&
            (invocation->unadmitted != 0 || (cake__runner_has_written(runner) && cake__runner_is_full(runner))));
}

static bool admit_change(void *arg, unsigned db, cake_slice_t key)
{
    cake__runner_t *runner = arg;
    if (cake__key_lock_find(&runner->shard_state, cake__key_hash(db, key)) == CAKE__KEY_IS_FREE)
        return true;
    return await_key(runner, db, key, is_sharded(&runner->shard_state, db) ? cake__bucket_of(key) : 0,
                     CAKE__KEY_IS_SHARED);
}

/* A command passes shared locks, because only its effects show which keys it changes. A write may
 * change nothing, and a script may only read. */
static void check_shared_locks(cake__runner_t *runner)
{
    const cake__buf_t *effects = &runner->direct.effects.bytes;
    const size_t start = runner->direct.command_start;
    if (runner->context.txn.err == 0 && runner->shard_state.key_locks.count > 0 && effects->len > start)
        (void)cake__effects_visit_keys(cake__slice(effects->data + start, effects->len - start), admit_change, runner);
}

/* Ends a unit that prepares or decides. */
static int vote(cake__runner_t *runner, bool is_vetoed, uint32_t swapped_dbs)
{
    const cake__envelope_t *envelope = &runner->shard_state.invocation.envelope;
    if (is_vetoed) {
        if (cake__runner_has_written(runner))
            cake__runner_undo_unit(runner);
        return cake__runner_end_unit(runner);
    }
    if (swapped_dbs != 0)
        cake__shard_state_store_maps(runner, envelope->new_owners);
    if (envelope->verb == CAKE__VERB_PREPARE) {
        cake__participant_prepare(runner, swapped_dbs);
        return cake__runner_end_unit(runner);
    }
    cake__participant_decide(runner, envelope->data);
    return swapped_dbs != 0 ? cake__swap_decide(runner, swapped_dbs) : cake__runner_end_unit(runner);
}

int cake__guard_end_unit(cake__runner_t *runner, bool is_vetoed)
{
    cake__invocation_t *invocation = &runner->shard_state.invocation;
    const cake__shard_verb_t verb = invocation->envelope.verb;
    if (runner->shard_state.host.is_active)
        cake__host_end_unit(runner);
    cake__buf_reuse(&runner->shard_state.dialog.answer);
    uint32_t swapped_dbs = 0;
    if (invocation->swaps.dbs != 0) {
        cake__swap_check_lineages(runner);
        swapped_dbs = cake__swap_restore_maps(&runner->shard_state);
    }
    invocation->is_open = runner->direct.has_shared_cursors = false;
    runner->direct.random_state = 0;
    runner->context.event_alias = NULL;
    if (runner->context.txn.err == 0 && exceeds_limits(runner))
        (void)cake__refuse(runner, CAKE__REFUSED_FULL);
    check_shared_locks(runner);
    cake__shared_time_end_unit(runner);
    /* A read that has effects has deleted an expired key. */
    invocation->verdict.is_unchanged = invocation->is_unchanged && runner->context.txn.err == 0 &&
                                       runner->direct.effects.bytes.len == runner->direct.command_start;
    if (invocation->claimant.ticket != 0)
        cake__waiting_end_unit(runner);
    invocation->has_voted = verb == CAKE__VERB_VALIDATE && runner->context.txn.err == 0;
    if ((verb != CAKE__VERB_PREPARE && verb != CAKE__VERB_DECIDE) || runner->context.txn.err != 0) {
        const int err = cake__runner_end_unit(runner);
        invocation->verdict.version =
            runner->direct.dataset->version; /* An eviction may follow, and change the keys. */
        return err;
    }
    const int err = vote(runner, is_vetoed, swapped_dbs);
    invocation->has_voted = err == 0 && !is_vetoed;
    if (invocation->has_voted && verb == CAKE__VERB_PREPARE)
        cake__shard_state_update_locks(runner, invocation->envelope.id);
    return err;
}
