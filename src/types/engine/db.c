#include "types/engine/db.h"

#include "crdt/replica.h"
#include "storage/storage.h"
#include "store/documents/clearing.h"
#include "store/documents/keyspace.h"
#include "types/engine/evictor.h"
#include "types/engine/reclaimer.h"

#define LATE_BYTES     (64u << 20) /* If more changes arrive during one read, the directory is rebuilt. */
#define PREFETCH_LEAST 3u
#define SEEN_RUNS_MAX  1024u /* A causal context with more gaps is too expensive to copy for each transaction. */

void cake__db_init(cake__db_t *db, cake_store_t *store, const char *keyspace, uint64_t run)
{
    *db = (cake__db_t){.store = store, .name = cake__slice(db->keyspace, strlen(keyspace))};
    memcpy(db->keyspace, keyspace, db->name.len);
    cake__directory_init(&db->directory, store->alloc, run);
    cake__map_seed(&db->directory.keys, store->documents->seed);
    cake__buf_init(&db->late, store->alloc);
    cake__context_init(&db->seen, store->alloc);
    cake__buf_init(&db->candidates, store->alloc);
    db->late.max = LATE_BYTES;
}

void cake__db_free(cake__db_t *db)
{
    if (db->reclaimer != NULL)
        cake__reclaimer_detach(db);
    cake__directory_free(&db->directory);
    cake__buf_free(&db->late);
    cake__buf_free(&db->candidates);
    cake__context_free(&db->seen);
}

/* If the copy fails, the older context stays, and a TTL that should have been removed may be kept. */
void cake__db_copy_context(cake__db_t *db)
{
    const cake__held_t *keyspace = cake__keyspace_get(db->store, db->name);
    db->repair_floor = keyspace == NULL ? 0 : cake__orswot_floor(keyspace->set);
    if (db->is_seen_current)
        return;
    db->is_seen_current = keyspace == NULL || !keyspace->has_deadlines ||
                          (cake__context_runs(cake__keyspace_context(keyspace)) <= SEEN_RUNS_MAX &&
                           cake__context_copy(&db->seen, cake__keyspace_context(keyspace)) == 0);
}

void cake__db_open_unindexed(cake__db_t *db, cake__txn_t *txn)
{
    txn->db = db;
    txn->cleared_below = cake__cleared_below(db->store, db->name);
}

void cake__db_open(cake__db_t *db, cake__txn_t *txn)
{
    if (txn->db != NULL) {
        CAKE_ASSERT(txn->db == db);
        cake__txn_fail(txn, db->directory.read.is_over ? 0 : CAKE__PAUSED);
        return;
    }
    cake__db_open_unindexed(db, txn);
    txn->has_directory = true;
    txn->borrows_rows =
        db->has_one_type_per_key && cake__db_reads_on_loop(db) && cake__memory_can_peek(db->store->storage);
    if (!db->directory.is_partial)
        cake__directory_open(&db->directory, txn);
}

/* Guesses which record a command will read. The result is the command's key or points into `room`. */
static cake_slice_t likely_record(cake__db_t *db, const cake__prefetch_t *command, cake__record_key_t *room)
{
    const cake__directory_entry_t *entry = cake__directory_find(&db->directory, command->key);
    uint8_t run[sizeof(uint64_t)];
    cake__key_kind_t kind = CAKE__KEY_STRING;
    while (entry != NULL && kind < CAKE__KEY_LIST && (entry->has & CAKE__HAS_PARTS(kind)) == 0)
        kind++;
    const cake_slice_t rest = kind == CAKE__KEY_STRING ? cake__slice(run, sizeof run) : command->name;
    if (entry == NULL || kind == CAKE__KEY_LIST || rest.len == 0 || !cake__prefix_of(kind, command->key, room) ||
        rest.len > sizeof room->data - room->len)
        return command->key;
    cake__store_be(run, db->directory.run, sizeof run);
    memcpy(room->data + room->len, rest.data, rest.len);
    room->len += rest.len;
    return cake__record_bytes(room);
}

void cake__db_prefetch(cake__db_t *db, const cake__prefetch_t *all, size_t count)
{
    cake__record_key_t rooms[CAKE__PREFETCH_MAX];
    cake_slice_t records[CAKE__PREFETCH_MAX];
    CAKE_ASSERT(count <= CAKE__PREFETCH_MAX);
    if (!cake__db_reads_on_loop(db) || count < PREFETCH_LEAST)
        return;
    for (size_t i = 0; i < count; i++)
        cake__map_prefetch(&db->directory.keys, all[i].key);
    for (size_t i = 0; i < count; i++)
        records[i] = likely_record(db, &all[i], &rooms[i]);
    cake__memory_prefetch(db->store->storage, db->name, records, count);
}

/* ---- changes ------------------------------------------------------------------------------------------------------*/

static void touch(cake__db_t *db, const cake__owner_t *owner, bool is_delete, bool is_own)
{
    if (cake__directory_touch_owner(&db->directory, owner,
                                    is_delete ? CAKE__TOUCH_DELETE
                                    : is_own  ? CAKE__TOUCH_COMMIT
                                              : CAKE__TOUCH_PUT) != 0)
        db->late.err = CAKE_ENOMEM;
}

/* Returns whether a peer's change may have left the lease of this type without any parts. */
static bool may_orphan_lease(const cake__db_t *db, const cake__directory_entry_t *entry, const cake__owner_t *owner,
                             bool is_delete, cake__key_kind_t kind)
{
    const unsigned has = entry != NULL ? entry->has : 0;
    if (owner->role == CAKE__ROLE_DOCUMENT)
        return is_delete && (has & CAKE__HAS_SUMS) != 0 && (has & CAKE__HAS_LIFE(kind)) != 0;
    return owner->role == CAKE__ROLE_LEASE && owner->kind == kind && !is_delete &&
           (entry == NULL || (has & CAKE__HAS_PARTS(kind)) == 0 || entry->era != db->directory.era);
}

static void check_conflicts(cake__db_t *db, const cake__owner_t *owner, const cake__key_change_t *change)
{
    const cake__directory_entry_t *entry = cake__directory_find(&db->directory, owner->key);
    for (cake__key_kind_t kind = CAKE__KEY_STRING; kind <= CAKE__KEY_LIST && !change->is_local; kind++) {
        if (may_orphan_lease(db, entry, owner, change->is_delete, kind))
            cake__reclaimer_check_lease(db->reclaimer, kind, owner->key);
    }
    cake__reclaimer_check_conflicts(db->reclaimer, owner, change, entry != NULL ? entry->has : 0);
}

/* A DEL during a repair cannot always mark the lease of the collection as emptied (cake__elements_delete_seen).
 * The reclaimer therefore checks whether a lease has outlived its elements. */
static void check_leases(const cake__db_t *db, cake_slice_t key)
{
    for (cake__key_kind_t kind = CAKE__KEY_HASH; kind <= CAKE__KEY_LIST; kind++)
        cake__reclaimer_check_lease(db->reclaimer, kind, key);
}

void cake__db_changed(cake__db_t *db, const cake_change_t *change, unsigned flags)
{
    const bool is_own = (flags & CAKE__CHANGED_BY_OWNER) != 0;
    cake__owner_t owner;
    if (!cake__owner_of(change->key, &owner))
        return;
    const cake__key_change_t summary = {.timestamp = change->timestamp,
                                        .expires_ms = change->expires_ms,
                                        .is_delete = change->is_delete || change->expires_ms == CAKE__GONE_MS,
                                        .is_local = change->is_local,
                                        .may_conflict = db->has_one_type_per_key && !is_own};
    if (db->evictor != NULL && !summary.is_delete)
        cake__evictor_written(db, owner.key, change->key.len + change->value.len);
    if (owner.role == CAKE__ROLE_DOCUMENT && is_own && summary.is_delete && db->repair_floor != 0 &&
        db->has_one_type_per_key && db->reclaimer != NULL)
        check_leases(db, owner.key);
    if (owner.role == CAKE__ROLE_DOCUMENT && !summary.may_conflict)
        return;
    if (owner.role == CAKE__ROLE_PART && !summary.is_delete && db->reclaimer != NULL)
        cake__reclaimer_check_share(db->reclaimer, &owner, change);
    if (owner.role == CAKE__ROLE_LEASE && db->reclaimer != NULL)
        cake__reclaimer_note_lease(db->reclaimer, &owner, change);
    db->is_seen_current &= owner.role == CAKE__ROLE_DOCUMENT;
    if ((flags & CAKE__CHANGED_DURING_READ) != 0) {
        cake__put_bytes(&db->late, &summary, sizeof summary);
        cake__put_string(&db->late, change->key);
        return;
    }
    if (summary.may_conflict)
        check_conflicts(db, &owner, &summary);
    touch(db, &owner, summary.is_delete, is_own);
    if (db->late.len > 0 || db->late.err != 0)
        cake__db_catch_up(db);
}

void cake__db_catch_up(cake__db_t *db)
{
    cake__reader_t reader = cake__reader(db->late.data, db->late.len);
    while (db->late.err == 0 && cake__reader_left(&reader) > 0) {
        cake__key_change_t change;
        cake__owner_t owner;
        memcpy(&change, cake__get_bytes(&reader, sizeof change), sizeof change);
        const cake_slice_t record = cake__get_string(&reader, CAKE_KEY_MAX);
        if (!cake__owner_of(record, &owner))
            continue;
        if (change.may_conflict)
            check_conflicts(db, &owner, &change);
        touch(db, &owner, change.is_delete, false);
    }
    if (db->late.err != 0)
        cake__directory_free(&db->directory);
    cake__buf_clear(&db->late);
}
