#include "resp/keys/db.h"

#include "resp/keys/evictor.h"
#include "storage/storage.h"
#include "store/documents/clearing.h"
#include "store/documents/keyspace.h"
#include "store/writing/write.h"

#define LATE_BYTES     (64u << 20) /* beyond, the catalog is made anew */
#define FORESEEN_LEAST 3u

void cake__db_init(cake__db_t *db, cake_store_t *store, const char *keyspace, uint64_t run)
{
    *db = (cake__db_t){.store = store, .name = cake__slice(db->keyspace, strlen(keyspace))};
    memcpy(db->keyspace, keyspace, db->name.len);
    cake__catalog_init(&db->catalog, store->alloc, run);
    cake__buf_init(&db->late, store->alloc);
    db->late.max = LATE_BYTES;
}

void cake__db_free(cake__db_t *db)
{
    cake__catalog_free(&db->catalog);
    cake__buf_free(&db->late);
}

void cake__db_open(cake__db_t *db, cake__plan_t *plan)
{
    if (plan->db != NULL) {
        CAKE_ASSERT(plan->db == db);
        cake__plan_fail(plan, db->catalog.read.is_over ? 0 : CAKE__PAUSED); /* this step has read its part of it */
        return;
    }
    plan->db = db;
    plan->cleared_below = cake__cleared_below(db->store, db->name);
    cake__catalog_open(&db->catalog, plan);
}

/* The key itself, or in room. */
static cake_slice_t likely_record(const cake__db_t *db, const cake__foreseen_t *command, cake__record_key_t *room)
{
    const cake__known_t *known = cake__catalog_find(&db->catalog, command->key);
    uint8_t run[sizeof(uint64_t)];
    cake__key_kind_t kind = CAKE__KEY_STRING;
    while (known != NULL && kind < CAKE__KEY_LIST && (known->has & CAKE__HAS_PARTS(kind)) == 0)
        kind++;
    const cake_slice_t rest = kind == CAKE__KEY_STRING ? cake__slice(run, sizeof run) : command->name;
    if (known == NULL || rest.len == 0 || !cake__prefix_of(kind, command->key, room) ||
        rest.len > sizeof room->data - room->len)
        return command->key;
    cake__store_be(run, db->catalog.run, sizeof run);
    memcpy(room->data + room->len, rest.data, rest.len);
    room->len += rest.len;
    return cake__record_bytes(room);
}

void cake__db_foresee(const cake__db_t *db, const cake__foreseen_t *all, size_t count)
{
    cake__record_key_t rooms[CAKE__DB_FORESEEN];
    cake_slice_t records[CAKE__DB_FORESEEN];
    CAKE_ASSERT(count <= CAKE__DB_FORESEEN);
    if (!db->store->is_inline || count < FORESEEN_LEAST)
        return;
    for (size_t i = 0; i < count; i++)
        cake__map_prefetch(&db->catalog.keys, all[i].key);
    for (size_t i = 0; i < count; i++)
        records[i] = likely_record(db, &all[i], &rooms[i]);
    cake__memory_prefetch(db->store->storage, db->name, records, count);
}

/* ---- elements that SET or DEL have overtaken ------------------------------------------------------------------------
 * These take all that is older, seen or not. But a key may be of four kinds, and to wipe them all would make each such
 * command five records. So only what is here is wiped at once, and anything else when it arrives. */

/* With the change that is being committed. */
static bool find_record(const cake__held_t *keyspace, cake_slice_t key, cake_record_t *out)
{
    cake_id_t id;
    return cake__key_id(key, &id) == 0 && cake__change_find(keyspace->change, &id, out, NULL);
}

static void on_wiped(const cake_result_t *result, void *arg)
{
    (void)result, (void)arg;
}

static void wipe_overtaken(cake__db_t *db, const cake_change_t *change, const cake__owner_t *owner)
{
    cake__held_t *keyspace;
    cake__record_key_t room;
    cake__wipe_key_t wipe;
    cake_slice_t document;
    cake_record_t ours, wiped;
    if (cake__keyspace_find(db->store, db->name, false, &keyspace) != 0 || keyspace->change == NULL ||
        !cake__document_of(owner->key, &room, &document) || !find_record(keyspace, document, &ours))
        return;
    cake_hlc_t as_of = cake__version_hlc(&ours);
    if (ours.dot.actor != keyspace->actor || as_of != ours.hlc || as_of <= change->timestamp ||
        !cake__wipe_key(change->key, &wipe))
        return;
    uint64_t hash = cake__hash_bytes(wipe.data, wipe.len) ^ cake__mix64(as_of);
    uint64_t *last = &db->overtaken[hash % CAKE__DB_OVERTAKEN];
    if (*last == hash ||
        (find_record(keyspace, cake__slice(wipe.data, wipe.len), &wiped) && cake__version_hlc(&wiped) >= as_of))
        return;
    if (cake__wipe_as_of_async(db->store, db->keyspace, &wipe, as_of, on_wiped, NULL) == 0)
        *last = hash;
}

/* ---- changes ------------------------------------------------------------------------------------------------------*/

static void touch(cake__db_t *db, cake_slice_t record, bool is_delete)
{
    if (cake__catalog_touch(&db->catalog, record, is_delete) != 0)
        db->late.err = CAKE_ENOMEM;
}

void cake__db_changed(cake__db_t *db, const cake_change_t *change, bool is_read)
{
    cake__owner_t owner;
    if (!cake__owner_of(change->key, &owner))
        return;
    if (db->evictor != NULL && !change->is_delete)
        cake__evictor_written(db, owner.key, change->key.len + change->value.len);
    if (owner.role == CAKE__ROLE_DOCUMENT)
        return;
    if (!change->is_local && !change->is_delete && owner.role == CAKE__ROLE_PART && owner.kind != CAKE__KEY_STRING)
        wipe_overtaken(db, change, &owner);
    if (is_read) {
        cake__put_u8(&db->late, change->is_delete);
        cake__put_string(&db->late, change->key);
    } else {
        touch(db, change->key, change->is_delete);
        cake__db_catch_up(db);
    }
}

void cake__db_catch_up(cake__db_t *db)
{
    cake__reader_t reader = cake__reader(db->late.data, db->late.len);
    while (db->late.err == 0 && cake__reader_left(&reader) > 0) {
        bool is_delete = cake__get_u8(&reader) != 0;
        touch(db, cake__get_string(&reader, CAKE_KEY_MAX), is_delete);
    }
    if (db->late.err != 0)
        cake__catalog_free(&db->catalog);
    cake__buf_clear(&db->late);
}
