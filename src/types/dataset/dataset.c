/* dataset.c changes a dataset. Every *step* exchanges a part of the dataset with the contents of an entry of the undo
 * log. A rollback therefore performs the same steps again, in reverse order.
 *
 * A step changes an order by name first, and fails cleanly if there is no memory. A later failure leaves another index
 * incomplete, and breaks the dataset. */
#include "types/dataset/dataset.h"

#include "base/map.h"
#include "types/dataset/checksum.h"

#define UNDO_KEPT      1024u
#define EFFECT_STEPS   4u  /* One effect adds at most this many steps to the undo log, and this much garbage. */
#define COLLECT_MARGIN 64u /* A commit frees this much more garbage than it adds. */
#define STAMPED_BYTES  (512u << 10) /* A commit visits the keys of a flushed or swapped database up to this size. */

typedef enum { STEP_OBJECT, STEP_STRING, STEP_MEMBER, STEP_EXPIRY, STEP_HANDOVER, STEP_FLUSH, STEP_SWAP } step_kind_t;

typedef struct cake__undo {
    step_kind_t kind;
    unsigned db;
    cake__object_t *object; /* The step changes this object. STEP_OBJECT exchanges it with `item`; one may be NULL. */
    void *item;             /* The undo entry owns this replaced object, string or database until the commit. */
    union {
        struct {
            uint64_t expires_ms;
            uint64_t version;
            uint32_t string_len;
        };
        struct {
            cake__scored_t member;
            bool is_removal; /* The member has only a name. */
        };
        cake__object_t *heir; /* A handover exchanges the members of this object with those of `object`. */
        unsigned other_db;
        bool is_new_collection; /* STEP_OBJECT has created `object` without members. */
    };
} undo_t;

static const cake__garbage_kind_t garbage_kinds[STEP_SWAP + 1] = {
    [STEP_OBJECT] = CAKE__GARBAGE_OBJECT, [STEP_STRING] = CAKE__GARBAGE_BLOCK, [STEP_FLUSH] = CAKE__GARBAGE_DATABASE};

/* Comparing a long key is much faster than hashing it, so the search uses the order by name. */
cake__object_t *cake__dataset_search(const cake__dataset_t *dataset, unsigned db, cake_slice_t key)
{
    cake__database_t *database = dataset->dbs[db];
    if (key.data == database->searched_key.data && key.len == database->searched_key.len &&
        database->searched_pin == dataset->pin_count)
        return database->searched_object;
    cake__scored_t entry;
    cake__object_t *object = cake__order_find(&database->by_name, 0, key, &entry) ? cake__order_pointer(&entry) : NULL;
    if ((uintptr_t)key.data - (uintptr_t)dataset->pinned.data < dataset->pinned.len) {
        database->searched_key = key;
        database->searched_pin = dataset->pin_count;
        database->searched_object = object;
    }
    return object;
}

uint64_t cake__dataset_bytes(const cake__dataset_t *dataset)
{
    uint64_t bytes = 0;
    for (size_t i = 0; i < CAKE__DATASET_DBS; i++)
        bytes += dataset->dbs[i]->bytes;
    return bytes;
}

static size_t bucket_of(unsigned db, cake_slice_t key)
{
    return (size_t)((cake__hash_bytes(key.data, key.len) + db) % CAKE__DELETION_BUCKETS);
}

bool cake__dataset_has_changed(const cake__dataset_t *dataset, unsigned db, cake_slice_t key, uint64_t version,
                               bool has_existed)
{
    const cake__object_t *object = cake__dataset_find(dataset, db, key);
    if (object == NULL)
        return has_existed || dataset->deleted[bucket_of(db, key)] > version;
    const uint64_t changed = object->kind == CAKE__KEY_STREAM ? object->collection->watched_version : object->version;
    return changed > version || dataset->dbs[db]->version > version;
}

/* ---- Steps ------------------------------------------------------------------------------------------------------- */

/* Moves a name within an order whose entries have no value. The score 0 means that the order lacks the name. */
static void change_score(cake__dataset_t *dataset, cake__order_t *order, cake_slice_t name, uint64_t from, uint64_t to)
{
    if (from == to || dataset->is_broken)
        return;
    dataset->is_broken = (from != 0 && cake__order_remove(&dataset->pages, order, from, name, NULL) != 0) ||
                         (to != 0 && cake__order_put(&dataset->pages, order, &(cake__scored_t){to, name}, NULL) != 0);
}

static void update_due(cake__dataset_t *dataset, unsigned db, const cake__object_t *object, uint64_t old_due_ms)
{
    change_score(dataset, &dataset->dbs[db]->by_due, cake__object_key(object), old_due_ms, cake__object_due_ms(object));
}

/* Returns false, without any change, if there is no memory. */
static bool index_object(cake__dataset_t *dataset, cake__database_t *database, const cake__object_t *old_object,
                         cake__object_t *object)
{
    database->searched_key.len = 0;
    if (object == NULL) {
        if (cake__order_remove(&dataset->pages, &database->by_name, 0, cake__object_key(old_object), NULL) != 0)
            return false;
        cake__key_table_remove(&database->objects, dataset->alloc, old_object);
        return true;
    }
    cake__scored_t entry = {0, cake__object_key(object), cake__slice((const void *)&object, sizeof(void *))};
    if (!cake__key_table_reserve(&database->objects, dataset->alloc) ||
        cake__order_put(&dataset->pages, &database->by_name, &entry, NULL) != 0)
        return false;
    cake__key_table_put(&database->objects, object);
    return true;
}

static uint64_t checksum_term(const cake__object_t *object)
{
    return object == NULL ? 0 : cake__checksum_weight(object) * cake__checksum_value(object);
}

static bool exchange_object(cake__dataset_t *dataset, undo_t *step)
{
    cake__database_t *database = dataset->dbs[step->db];
    cake__object_t *old_object = step->object, *object = step->item;
    CAKE_ASSERT(old_object != NULL || object != NULL);
    if (!index_object(dataset, database, old_object, object))
        return false;
    database->bytes +=
        (object == NULL ? 0 : cake__object_bytes(object)) - (old_object == NULL ? 0 : cake__object_bytes(old_object));
    database->checksum += checksum_term(object) - checksum_term(old_object);
    change_score(dataset, &database->by_due, cake__object_key(object != NULL ? object : old_object),
                 old_object == NULL ? 0 : cake__object_due_ms(old_object),
                 object == NULL ? 0 : cake__object_due_ms(object));
    step->object = object;
    step->item = old_object;
    return true;
}

static void exchange_expiry(cake__dataset_t *dataset, undo_t *step)
{
    const uint64_t expires_ms = step->expires_ms, due_ms = cake__object_due_ms(step->object);
    step->expires_ms = step->object->expires_ms;
    step->object->expires_ms = expires_ms;
    update_due(dataset, step->db, step->object, due_ms);
}

static void exchange_string(cake__dataset_t *dataset, undo_t *step)
{
    cake__object_t *object = step->object;
    const cake__object_t old_object = *object;
    dataset->dbs[step->db]->bytes += (uint64_t)step->string_len - object->string_len;
    object->string = step->item;
    object->string_len = step->string_len;
    object->version = step->version;
    step->item = old_object.string;
    step->string_len = old_object.string_len;
    step->version = old_object.version;
    exchange_expiry(dataset, step);
}

/* Exchanges the string or the expiry time of an object. */
static void exchange_value(cake__dataset_t *dataset, undo_t *step)
{
    const uint64_t before = cake__checksum_value(step->object);
    (step->kind == STEP_STRING ? exchange_string : exchange_expiry)(dataset, step);
    dataset->dbs[step->db]->checksum +=
        cake__checksum_weight(step->object) * (cake__checksum_value(step->object) - before);
}

/* Returns the score of a member in the order by rank, or 0 if that order lacks the member. */
static uint64_t rank_score(const cake__scored_t *member, cake__key_kind_t kind)
{
    return kind == CAKE__KEY_SORTED ? cake__load_be(member->value.data, sizeof(uint64_t)) : member->expires_ms;
}

/* Returns 0, CAKE_ENOMEM, or CAKE_ECORRUPT if a member that is to be removed does not exist. */
static int exchange_member(cake__dataset_t *dataset, undo_t *step)
{
    const cake__object_t *object = step->object;
    cake__collection_t *collection = object->collection;
    cake__scored_t *member = &step->member, old;
    const int err = step->is_removal ? cake__order_remove(&dataset->pages, &collection->by_name, 0, member->name, &old)
                                     : cake__order_put(&dataset->pages, &collection->by_name, member, &old);
    if (err != 0)
        return err == CAKE_ENOTFOUND ? CAKE_ECORRUPT : err;
    const bool has_existed = old.name.data != NULL;
    const uint64_t growth = (step->is_removal ? 0 : cake__member_bytes(member, object->kind)) -
                            (has_existed ? cake__member_bytes(&old, object->kind) : 0);
    const uint64_t from = has_existed ? rank_score(&old, object->kind) : 0;
    const uint64_t to = step->is_removal ? 0 : rank_score(member, object->kind);
    const uint64_t difference =
        (step->is_removal ? 0 : cake__checksum_member(member)) - (has_existed ? cake__checksum_member(&old) : 0);
    collection->checksum += difference;
    dataset->dbs[step->db]->checksum += collection->weight * difference;
    collection->bytes += growth;
    dataset->dbs[step->db]->bytes += growth;
    change_score(dataset, &collection->by_rank, member->name, from, to);
    if (object->kind == CAKE__KEY_HASH && from != to) {
        const uint64_t due_ms = cake__object_due_ms(object);
        collection->field_due_ms = cake__order_at(&collection->by_rank, 0).score;
        update_due(dataset, step->db, object, due_ms);
    }
    if (has_existed)
        *member = old;
    step->is_removal = !has_existed;
    return 0;
}

/* Neither object may be in a database, whose size and order by expiry time would become wrong. */
static void exchange_collections(cake__object_t *first, cake__object_t *second)
{
    const cake__collection_t collection = *first->collection;
    *first->collection = *second->collection;
    *second->collection = collection;
    second->collection->weight = first->collection->weight;
    first->collection->weight = collection.weight;
}

static int perform_step(cake__dataset_t *dataset, undo_t *step)
{
    cake__database_t **database = &dataset->dbs[step->db], *before = *database;
    switch (step->kind) {
    case STEP_OBJECT:
        return exchange_object(dataset, step) ? 0 : CAKE_ENOMEM;
    case STEP_MEMBER:
        return exchange_member(dataset, step);
    case STEP_STRING:
    case STEP_EXPIRY:
        exchange_value(dataset, step);
        break;
    case STEP_HANDOVER:
        exchange_collections(step->object, step->heir);
        break;
    case STEP_FLUSH:
        *database = step->item;
        step->item = before;
        break;
    case STEP_SWAP:
        *database = dataset->dbs[step->other_db];
        dataset->dbs[step->other_db] = before;
        break;
    }
    return 0;
}

/* The step owns its item, even if it fails. */
static int take_step(cake__dataset_t *dataset, const undo_t *wanted)
{
    undo_t *step = &dataset->undo[dataset->undo_count];
    *step = *wanted;
    const int err = dataset->is_broken ? CAKE_ENOMEM : perform_step(dataset, step);
    if (err != 0) {
        cake__dataset_discard(dataset, garbage_kinds[step->kind], step->item);
        return err;
    }
    dataset->undo_count++;
    return dataset->is_broken ? CAKE_ENOMEM : 0;
}

/* ---- Effects ----------------------------------------------------------------------------------------------------- */

/* Replaces an object that a snapshot shares with a copy. That is no visible change, so a rollback keeps the copy. */
static cake__object_t *unshare_object(cake__dataset_t *dataset, unsigned db, cake__object_t *object)
{
    if (!cake__page_pool_shares(&dataset->pages, object->epoch))
        return object;
    cake__object_t *copy = cake__object_copy(dataset, object);
    if (copy == NULL || !index_object(dataset, dataset->dbs[db], object, copy)) {
        cake__free(dataset->alloc, copy);
        return NULL;
    }
    cake__dataset_discard(dataset, CAKE__GARBAGE_BLOCK, object);
    return copy;
}

static int replace_object(cake__dataset_t *dataset, unsigned db, cake__object_t *old_object, cake__object_t *new_object)
{
    return take_step(dataset, &(undo_t){STEP_OBJECT, db, old_object, new_object});
}

/* Returns NULL if there is no memory. */
static char *build_string(const cake_alloc_t *alloc, const cake__effect_t *effect, cake_slice_t before, size_t len)
{
    char *bytes = cake__malloc(alloc, len + (len == 0) + cake__checksum_trailer_bytes(len));
    if (bytes != NULL && effect->head > 0)
        memcpy(bytes, before.data, (size_t)effect->head);
    if (bytes != NULL && effect->value.len > 0)
        memcpy(bytes + effect->head, effect->value.data, effect->value.len);
    if (bytes != NULL && effect->tail > 0)
        memcpy(bytes + len - effect->tail, (const char *)before.data + before.len - effect->tail, (size_t)effect->tail);
    if (bytes != NULL && cake__checksum_trailer_bytes(len) > 0)
        cake__checksum_seal_string(bytes, len, effect, before);
    return bytes;
}

static int set_string(cake__dataset_t *dataset, const cake__effect_t *effect, cake__object_t *old_object)
{
    const bool was_string = old_object != NULL && old_object->kind == CAKE__KEY_STRING;
    const cake_slice_t before = was_string ? cake__object_string(old_object) : cake__slice("", 0);
    const uint64_t len = effect->head + effect->value.len + effect->tail;
    if ((effect->type == CAKE__EFFECT_PATCH && !was_string) || effect->head > before.len ||
        effect->tail > before.len - effect->head || len > UINT32_MAX)
        return CAKE_ECORRUPT;
    char *string = build_string(dataset->alloc, effect, before, (size_t)len);
    cake__object_t *object = string == NULL ? NULL
                             : was_string   ? unshare_object(dataset, effect->db, old_object)
                                            : cake__object_new(dataset, CAKE__KEY_STRING, effect->key);
    if (object == NULL) {
        cake__free(dataset->alloc, string);
        return CAKE_ENOMEM;
    }
    if (was_string)
        return take_step(dataset, &(undo_t){STEP_STRING, effect->db, object, string, .expires_ms = effect->expires_ms,
                                            .version = dataset->version + 1, .string_len = (uint32_t)len});
    object->string = string;
    object->string_len = (uint32_t)len;
    object->expires_ms = effect->expires_ms;
    object->used_ms = old_object == NULL ? 0 : old_object->used_ms;
    return replace_object(dataset, effect->db, old_object, object);
}

static bool has_just_created(const cake__dataset_t *dataset, const cake__object_t *object)
{
    if (dataset->undo_count == 0)
        return false;
    const undo_t *last = &dataset->undo[dataset->undo_count - 1];
    return last->kind == STEP_OBJECT && last->is_new_collection && last->object == object;
}

/* A rollback removes a new collection as a whole, so the members that directly follow its creation need no entries in
 * the undo log. Those entries would be several times as large as small members. */
static int put_member(cake__dataset_t *dataset, const cake__effect_t *effect, cake__object_t *object)
{
    int err = object == NULL || object->kind == effect->kind ? 0 : CAKE_ECORRUPT;
    if (object == NULL) {
        object = cake__object_new(dataset, effect->kind, effect->key);
        err = object == NULL
                  ? CAKE_ENOMEM
                  : take_step(dataset, &(undo_t){STEP_OBJECT, effect->db, NULL, object, .is_new_collection = true});
    }
    if (err != 0)
        return err;
    const bool is_new = has_just_created(dataset, object);
    err = take_step(dataset, &(undo_t){STEP_MEMBER, effect->db, object,
                                       .member = {0, effect->name, effect->value, effect->expires_ms}});
    if (err == 0 && is_new) {
        dataset->undo_count--;
        dataset->steps_without_undo++;
    }
    return err;
}

static int remove_member(cake__dataset_t *dataset, const cake__effect_t *effect, cake__object_t *object)
{
    if (object->kind == CAKE__KEY_STRING)
        return CAKE_ECORRUPT;
    const cake__order_t *members = &object->collection->by_name;
    if (members->count == 1 && cake__slice_equal(cake__order_at(members, 0).name, effect->name))
        return replace_object(dataset, effect->db, object, NULL);
    return take_step(dataset,
                     &(undo_t){STEP_MEMBER, effect->db, object, .member.name = effect->name, .is_removal = true});
}

static int change_key(cake__dataset_t *dataset, const cake__effect_t *effect)
{
    cake__object_t *object = cake__dataset_find(dataset, effect->db, effect->key);
    if (effect->type == CAKE__EFFECT_SET || effect->type == CAKE__EFFECT_PATCH)
        return set_string(dataset, effect, object);
    if (object == NULL)
        return effect->type == CAKE__EFFECT_PUT ? put_member(dataset, effect, NULL) : CAKE_ECORRUPT;
    if (effect->type == CAKE__EFFECT_DELETE)
        return replace_object(dataset, effect->db, object, NULL);
    if ((object = unshare_object(dataset, effect->db, object)) == NULL)
        return CAKE_ENOMEM;
    if (effect->type == CAKE__EFFECT_EXPIRE)
        return take_step(dataset, &(undo_t){STEP_EXPIRY, effect->db, object, .expires_ms = effect->expires_ms});
    return (effect->type == CAKE__EFFECT_PUT ? put_member : remove_member)(dataset, effect, object);
}

/* Each step in the undo log will discard one item, so neither a commit nor a rollback needs memory for garbage. */
static bool reserve_steps(cake__dataset_t *dataset)
{
    if (dataset->undo_capacity < dataset->undo_count + EFFECT_STEPS) {
        undo_t *undo =
            cake__grow(dataset->alloc, dataset->undo, dataset->undo_capacity, &dataset->undo_capacity, sizeof *undo);
        if (undo == NULL)
            return false;
        dataset->undo = undo;
    }
    return cake__dataset_reserve_garbage(dataset, dataset->undo_count + EFFECT_STEPS);
}

/* The object contains its key, so a new object takes over the members. That takes constant time. */
static int rename_collection(cake__dataset_t *dataset, const cake__effect_t *effect, cake__object_t *source)
{
    cake__object_t *heir = NULL;
    if ((source = unshare_object(dataset, (unsigned)effect->other_db, source)) == NULL ||
        (heir = cake__object_new(dataset, source->kind, effect->key)) == NULL)
        return CAKE_ENOMEM;
    heir->expires_ms = source->expires_ms;
    int err = replace_object(dataset, (unsigned)effect->other_db, source, NULL);
    if (err == 0)
        err = take_step(dataset, &(undo_t){STEP_HANDOVER, .object = source, .heir = heir});
    if (err == 0)
        return replace_object(dataset, effect->db, NULL, heir);
    cake__dataset_discard(dataset, CAKE__GARBAGE_OBJECT, heir);
    return err;
}

static int rename_key(cake__dataset_t *dataset, const cake__effect_t *effect)
{
    cake__object_t *source = cake__dataset_find(dataset, (unsigned)effect->other_db, effect->name);
    if (source == NULL || cake__dataset_find(dataset, effect->db, effect->key) != NULL)
        return CAKE_ECORRUPT;
    if (source->kind != CAKE__KEY_STRING)
        return rename_collection(dataset, effect, source);
    const cake__effect_t set = {CAKE__EFFECT_SET, effect->db, effect->key, .value = cake__object_string(source),
                                .expires_ms = source->expires_ms};
    const int err = set_string(dataset, &set, NULL);
    return err == 0 ? replace_object(dataset, (unsigned)effect->other_db, source, NULL) : err;
}

int cake__dataset_change(cake__dataset_t *dataset, const cake__effect_t *effect)
{
    cake__database_t *empty;
    if (effect->type == CAKE__EFFECT_COMMIT) {
        dataset->version = effect->version;
        dataset->unsaved_count++;
        cake__dataset_commit(dataset);
        return 0;
    }
    if (dataset->is_broken || !reserve_steps(dataset))
        return CAKE_ENOMEM;
    switch (effect->type) {
    case CAKE__EFFECT_MESSAGE:
    case CAKE__EFFECT_AUTHOR:
        return 0;
    case CAKE__EFFECT_SWAP:
        return take_step(dataset, &(undo_t){STEP_SWAP, effect->db, .other_db = (unsigned)effect->other_db});
    case CAKE__EFFECT_FLUSH:
        if ((empty = cake__database_new(dataset->alloc)) == NULL)
            return CAKE_ENOMEM;
        return take_step(dataset, &(undo_t){STEP_FLUSH, effect->db, .item = empty});
    case CAKE__EFFECT_RENAME:
        return rename_key(dataset, effect);
    default:
        return change_key(dataset, effect);
    }
}

/* The leader that has recorded the effect had another state. For example, version 0.3.0 evicted keys without logging
 * it. An effect that creates a key shows that the key did not exist for the clients, so the old value gives way. A
 * patch for another string, or the renaming of a missing key, leaves a value that is unknown here. */
static int force_effect(cake__dataset_t *dataset, const cake__effect_t *effect)
{
    const bool writes_key =
        effect->type == CAKE__EFFECT_PUT || effect->type == CAKE__EFFECT_RENAME || effect->type == CAKE__EFFECT_PATCH;
    dataset->misfit_count++;
    if (!writes_key)
        return 0;
    int err = cake__dataset_change(dataset, &(cake__effect_t){CAKE__EFFECT_DELETE, effect->db, effect->key});
    if (err == 0)
        err = cake__dataset_change(dataset, effect);
    return err == CAKE_ECORRUPT ? 0 : err;
}

int cake__dataset_apply(cake__dataset_t *dataset, cake_slice_t effects)
{
    cake__reader_t reader = cake__reader(effects.data, effects.len);
    cake__effect_t effect = {0};
    int err = 0;
    cake__dataset_pin(dataset, effects);
    while (err == 0 && cake__effect_read(&reader, &effect)) {
        err = cake__dataset_change(dataset, &effect);
        if (err == CAKE_ECORRUPT)
            err = force_effect(dataset, &effect);
    }
    cake__dataset_pin(dataset, cake__slice(NULL, 0));
    return err != 0 ? err : reader.err != 0 || dataset->undo_count > 0 ? CAKE_EPARSE : 0;
}

/* ---- Commit and rollback ----------------------------------------------------------------------------------------- */

static void stamp_object(const cake__dataset_t *dataset, const undo_t *step)
{
    step->object->version = dataset->version;
    if (step->object->kind != CAKE__KEY_STREAM)
        return;
    const cake_slice_t name = step->kind == STEP_MEMBER ? step->member.name : cake__slice(NULL, 0);
    if (name.len == 0 || *(const uint8_t *)name.data >= CAKE__STREAM_ENTRY_TAG)
        step->object->collection->watched_version = dataset->version;
}

/* Notes that the keys of a database have left the number `db`. If the database is large or unknown (NULL), all missing
 * keys count as deleted. */
static void stamp_departure(cake__dataset_t *dataset, unsigned db, const cake__database_t *database)
{
    if (database == NULL || database->bytes > STAMPED_BYTES) {
        for (size_t i = 0; i < CAKE__DELETION_BUCKETS; i++)
            dataset->deleted[i] = dataset->version;
        return;
    }
    for (cake__order_walk_t walk = cake__order_from(&database->by_name, 0, false); walk.left > 0;)
        dataset->deleted[bucket_of(db, cake__order_next(&walk)->name)] = dataset->version;
}

/* Later steps of the same commit may have changed the two databases since the swap. */
static void stamp_swap(cake__dataset_t *dataset, const undo_t *step)
{
    const bool is_last = step == &dataset->undo[dataset->undo_count - 1];
    dataset->dbs[step->db]->version = dataset->dbs[step->other_db]->version = dataset->version;
    stamp_departure(dataset, step->db, is_last ? dataset->dbs[step->other_db] : NULL);
    stamp_departure(dataset, step->other_db, is_last ? dataset->dbs[step->db] : NULL);
}

static void stamp_step(cake__dataset_t *dataset, const undo_t *step)
{
    if (step->object != NULL)
        stamp_object(dataset, step);
    else if (step->kind == STEP_OBJECT)
        dataset->deleted[bucket_of(step->db, cake__object_key(step->item))] = dataset->version;
    else if (step->kind == STEP_FLUSH)
        stamp_departure(dataset, step->db, step->item);
    else if (step->kind == STEP_SWAP)
        stamp_swap(dataset, step);
}

static void end_changes(cake__dataset_t *dataset, size_t step_count)
{
    step_count += dataset->steps_without_undo;
    dataset->undo_count = dataset->steps_without_undo = 0;
    if (dataset->undo_capacity > UNDO_KEPT) {
        cake__free(dataset->alloc, dataset->undo);
        dataset->undo = NULL;
        dataset->undo_capacity = 0;
    }
    cake__dataset_collect(dataset, 2 * step_count + COLLECT_MARGIN);
}

void cake__dataset_commit(cake__dataset_t *dataset)
{
    for (size_t i = 0; i < dataset->undo_count; i++) {
        const undo_t *step = &dataset->undo[i];
        if (!dataset->is_broken)
            stamp_step(dataset, step);
        cake__dataset_discard(dataset, garbage_kinds[step->kind], step->item);
    }
    end_changes(dataset, dataset->undo_count);
}

void cake__dataset_roll_back(cake__dataset_t *dataset)
{
    const size_t step_count = dataset->undo_count;
    for (; dataset->undo_count > 0 && !dataset->is_broken; dataset->undo_count--) {
        undo_t *step = &dataset->undo[dataset->undo_count - 1];
        if (perform_step(dataset, step) != 0) {
            dataset->is_broken = true;
            return;
        }
        cake__dataset_discard(dataset, garbage_kinds[step->kind], step->item);
    }
    if (!dataset->is_broken)
        end_changes(dataset, step_count);
}
