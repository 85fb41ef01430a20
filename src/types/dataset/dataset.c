/* dataset.c changes a dataset. Every step replaces one old item with a new item, either of which may be absent, and
 * records both in the undo log. A rollback performs the same steps in reverse, with the two items exchanged.
 *
 * The orders by name own their items. A step changes that order first, and fails cleanly if there is no memory. A later
 * failure leaves another index incomplete, and breaks the dataset. */
#include "types/dataset/dataset.h"

#define UNDO_KEPT      1024u
#define EFFECT_STEPS   4u  /* One effect adds at most this many steps to the undo log, and this much garbage. */
#define COLLECT_MARGIN 64u /* A commit frees this much more garbage than it adds. */

typedef enum { STEP_OBJECT, STEP_MEMBER, STEP_EXPIRY, STEP_HANDOVER, STEP_FLUSH, STEP_SWAP } step_kind_t;

typedef struct cake__undo {
    step_kind_t kind;
    unsigned db;
    cake__object_t *object; /* This object has the member or the expiry time. */
    void *old_item;
    void *new_item;
    union {
        uint64_t number;      /* This is the old expiry time, or the other database of a swap. */
        cake__object_t *heir; /* A handover exchanges the members of this object with those of `object`. */
    };
} undo_t;

static const cake__garbage_kind_t garbage_kinds[] = {[STEP_OBJECT] = CAKE__GARBAGE_OBJECT,
                                                     [STEP_MEMBER] = CAKE__GARBAGE_MEMBER,
                                                     [STEP_FLUSH] = CAKE__GARBAGE_DATABASE,
                                                     [STEP_SWAP] = CAKE__GARBAGE_DATABASE};

cake__member_t *cake__collection_find(const cake__collection_t *collection, cake_slice_t name)
{
    const cake__scored_t *entry = cake__order_at(&collection->by_name, cake__name_rank(&collection->by_name, name));
    return entry != NULL && cake__slice_equal(entry->name, name) ? cake__member_of(entry) : NULL;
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
    return object->version > version || dataset->dbs[db]->version > version;
}

/* ---- Steps ------------------------------------------------------------------------------------------------------- */

/* Returns false, without any change, if there is no memory. */
static bool exchange_entry(cake__order_t *order, const cake__scored_t *old_entry, cake__scored_t *new_entry)
{
    if (old_entry == NULL)
        return cake__order_add(order, new_entry) == 0;
    if (new_entry == NULL)
        cake__order_remove(order, old_entry);
    else
        cake__order_replace(order, old_entry, new_entry);
    return true;
}

static void set_due(cake__dataset_t *dataset, cake__database_t *database, cake__object_t *object, uint64_t due_ms)
{
    if (object->by_due.score == due_ms || dataset->is_broken)
        return;
    if (object->by_due.score != 0)
        cake__order_remove(&database->by_due, &object->by_due);
    object->by_due.score = due_ms;
    dataset->is_broken |= due_ms != 0 && cake__order_add(&database->by_due, &object->by_due) != 0;
}

static void update_due(cake__dataset_t *dataset, cake__database_t *database, cake__object_t *object)
{
    const cake__scored_t *field =
        object->kind == CAKE__KEY_HASH ? cake__order_at(&object->collection->by_rank, 0) : NULL;
    const bool is_field_first = field != NULL && (object->expires_ms == 0 || field->score < object->expires_ms);
    set_due(dataset, database, object, is_field_first ? field->score : object->expires_ms);
}

static bool exchange_object(cake__dataset_t *dataset, unsigned db, cake__object_t *old_object,
                            cake__object_t *new_object)
{
    cake__database_t *database = dataset->dbs[db];
    CAKE_ASSERT(old_object != NULL || new_object != NULL);
    if (!exchange_entry(&database->by_name, old_object == NULL ? NULL : &old_object->by_name,
                        new_object == NULL ? NULL : &new_object->by_name))
        return false;
    if (old_object != NULL) {
        database->bytes -= cake__object_bytes(old_object);
        set_due(dataset, database, old_object, 0);
    }
    if (new_object == NULL) {
        (void)cake__map_remove(&database->objects, old_object->by_name.name);
        return true;
    }
    database->bytes += cake__object_bytes(new_object);
    dataset->is_broken |= cake__map_put(&database->objects, new_object->by_name.name, new_object) != 0;
    new_object->by_due.score = 0;
    update_due(dataset, database, new_object);
    return true;
}

static bool exchange_member(cake__dataset_t *dataset, unsigned db, cake__object_t *object, cake__member_t *old_member,
                            cake__member_t *new_member)
{
    cake__collection_t *collection = object->collection;
    if (!exchange_entry(&collection->by_name, old_member == NULL ? NULL : &old_member->by_name,
                        new_member == NULL ? NULL : &new_member->by_name))
        return false;
    const uint64_t growth = (new_member == NULL ? 0 : cake__member_bytes(new_member)) -
                            (old_member == NULL ? 0 : cake__member_bytes(old_member));
    collection->bytes += growth;
    dataset->dbs[db]->bytes += growth;
    if (old_member != NULL && old_member->by_name.may_end)
        cake__order_remove(&collection->by_rank, &old_member->by_rank);
    if (new_member != NULL && new_member->by_name.may_end)
        dataset->is_broken |= cake__order_add(&collection->by_rank, &new_member->by_rank) != 0;
    update_due(dataset, dataset->dbs[db], object);
    return true;
}

/* Neither object may be in a database, whose size and order by expiry time would become wrong. */
static void exchange_collections(cake__object_t *first, cake__object_t *second)
{
    const cake__collection_t collection = *first->collection;
    *first->collection = *second->collection;
    *second->collection = collection;
}

/* Performs a step. Afterward, performing step->new_item and step->old_item in each other's roles undoes the step. */
static bool perform_step(cake__dataset_t *dataset, undo_t *step)
{
    cake__database_t **database = &dataset->dbs[step->db], *before = *database;
    const uint64_t number = step->number;
    switch (step->kind) {
    case STEP_OBJECT:
        return exchange_object(dataset, step->db, step->old_item, step->new_item);
    case STEP_MEMBER:
        return exchange_member(dataset, step->db, step->object, step->old_item, step->new_item);
    case STEP_EXPIRY:
        step->number = step->object->expires_ms;
        step->object->expires_ms = number;
        update_due(dataset, *database, step->object);
        break;
    case STEP_HANDOVER:
        exchange_collections(step->object, step->heir);
        break;
    case STEP_FLUSH:
        *database = step->new_item;
        break;
    case STEP_SWAP:
        *database = dataset->dbs[number];
        dataset->dbs[number] = before;
        break;
    }
    return true;
}

/* The step owns its new item, even if it fails. */
static int take_step(cake__dataset_t *dataset, undo_t step)
{
    if (dataset->is_broken || !perform_step(dataset, &step)) {
        cake__dataset_discard(dataset, garbage_kinds[step.kind], step.new_item);
        return CAKE_ENOMEM;
    }
    dataset->undo[dataset->undo_count++] = step;
    return dataset->is_broken ? CAKE_ENOMEM : 0;
}

/* ---- Effects ----------------------------------------------------------------------------------------------------- */

/* Replaces an object that a snapshot shares with a copy. That is no visible change, so a rollback keeps the copy. */
static cake__object_t *unshare_object(cake__dataset_t *dataset, unsigned db, cake__object_t *object)
{
    if (object->epoch == dataset->epoch || !atomic_load(&dataset->is_shared))
        return object;
    cake__object_t *copy = cake__object_copy(dataset, object);
    if (copy == NULL)
        return NULL;
    (void)exchange_object(dataset, db, object, copy);
    cake__dataset_discard(dataset, CAKE__GARBAGE_SHELL, object);
    return copy;
}

static int replace_object(cake__dataset_t *dataset, unsigned db, cake__object_t *old_object, cake__object_t *new_object)
{
    return take_step(dataset, (undo_t){STEP_OBJECT, db, .old_item = old_object, .new_item = new_object});
}

static int set_string(cake__dataset_t *dataset, const cake__effect_t *effect, cake__object_t *old_object)
{
    const bool is_patch = effect->type == CAKE__EFFECT_PATCH;
    if (is_patch && (old_object == NULL || old_object->kind != CAKE__KEY_STRING ||
                     effect->head > old_object->string_len || effect->tail > old_object->string_len - effect->head))
        return CAKE_ECORRUPT;
    const cake_slice_t before = is_patch ? cake__object_string(old_object) : cake__slice("", 0);
    const size_t head = (size_t)effect->head, tail = (size_t)effect->tail, len = head + effect->value.len + tail;
    cake__object_t *object = cake__object_new(dataset, CAKE__KEY_STRING, effect->key, len);
    if (object == NULL)
        return CAKE_ENOMEM;
    char *bytes = (void *)(uintptr_t)cake__object_string(object).data;
    memcpy(bytes, before.data, head);
    if (effect->value.len > 0)
        memcpy(bytes + head, effect->value.data, effect->value.len);
    memcpy(bytes + len - tail, (const char *)before.data + before.len - tail, tail);
    object->expires_ms = effect->expires_ms;
    object->used_ms = old_object == NULL ? 0 : old_object->used_ms;
    return replace_object(dataset, effect->db, old_object, object);
}

static int put_member(cake__dataset_t *dataset, const cake__effect_t *effect, cake__object_t *object)
{
    int err = object == NULL || object->kind == effect->kind ? 0 : CAKE_ECORRUPT;
    if (object == NULL) {
        object = cake__object_new(dataset, effect->kind, effect->key, 0);
        err = object == NULL ? CAKE_ENOMEM : replace_object(dataset, effect->db, NULL, object);
    }
    if (err != 0)
        return err;
    cake__member_t *member = cake__member_new(dataset->alloc, effect);
    if (member == NULL)
        return CAKE_ENOMEM;
    return take_step(dataset, (undo_t){STEP_MEMBER, effect->db, object,
                                       cake__collection_find(object->collection, effect->name), member});
}

static int remove_member(cake__dataset_t *dataset, const cake__effect_t *effect, cake__object_t *object)
{
    cake__member_t *member =
        object->kind == CAKE__KEY_STRING ? NULL : cake__collection_find(object->collection, effect->name);
    if (member == NULL)
        return CAKE_ECORRUPT;
    if (object->collection->by_name.count == 1)
        return replace_object(dataset, effect->db, object, NULL);
    return take_step(dataset, (undo_t){STEP_MEMBER, effect->db, object, .old_item = member});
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
        return take_step(dataset, (undo_t){STEP_EXPIRY, effect->db, object, .number = effect->expires_ms});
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
        (heir = cake__object_new(dataset, source->kind, effect->key, 0)) == NULL)
        return CAKE_ENOMEM;
    heir->expires_ms = source->expires_ms;
    int err = replace_object(dataset, (unsigned)effect->other_db, source, NULL);
    if (err == 0)
        err = take_step(dataset, (undo_t){STEP_HANDOVER, .object = source, .heir = heir});
    if (err == 0)
        return replace_object(dataset, effect->db, NULL, heir);
    cake__dataset_discard(dataset, CAKE__GARBAGE_OBJECT, heir);
    return err;
}

static int copy_collection(cake__dataset_t *dataset, const cake__effect_t *effect, const cake__object_t *source)
{
    cake__object_t *copy = cake__object_new(dataset, source->kind, effect->key, 0);
    if (copy == NULL)
        return CAKE_ENOMEM;
    copy->expires_ms = source->expires_ms;
    int err = replace_object(dataset, effect->db, NULL, copy);
    cake__order_walk_t walk = cake__order_from(&source->collection->by_name, 0, false);
    while (err == 0 && walk.left > 0) {
        cake__effect_t put = cake__member_effect(cake__member_of(cake__order_next(&walk)), source->kind);
        put.db = effect->db;
        err = reserve_steps(dataset) ? put_member(dataset, &put, copy) : CAKE_ENOMEM;
    }
    return err;
}

static int transfer_key(cake__dataset_t *dataset, const cake__effect_t *effect)
{
    const bool is_rename = effect->type == CAKE__EFFECT_RENAME;
    cake__object_t *source = cake__dataset_find(dataset, (unsigned)effect->other_db, effect->name);
    if (source == NULL || cake__dataset_find(dataset, effect->db, effect->key) != NULL)
        return CAKE_ECORRUPT;
    if (source->kind != CAKE__KEY_STRING)
        return is_rename ? rename_collection(dataset, effect, source) : copy_collection(dataset, effect, source);
    const cake__effect_t set = {CAKE__EFFECT_SET, effect->db, effect->key, .value = cake__object_string(source),
                                .expires_ms = source->expires_ms};
    const int err = set_string(dataset, &set, NULL);
    return err == 0 && is_rename ? replace_object(dataset, (unsigned)effect->other_db, source, NULL) : err;
}

int cake__dataset_change(cake__dataset_t *dataset, const cake__effect_t *effect)
{
    cake__database_t *empty;
    if (effect->type == CAKE__EFFECT_COMMIT) {
        dataset->version = effect->version;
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
        return take_step(dataset, (undo_t){STEP_SWAP, effect->db, .number = effect->other_db});
    case CAKE__EFFECT_FLUSH:
        if ((empty = cake__database_new(dataset->alloc)) == NULL)
            return CAKE_ENOMEM;
        return take_step(dataset,
                         (undo_t){STEP_FLUSH, effect->db, .old_item = dataset->dbs[effect->db], .new_item = empty});
    case CAKE__EFFECT_COPY:
    case CAKE__EFFECT_RENAME:
        return transfer_key(dataset, effect);
    default:
        return change_key(dataset, effect);
    }
}

int cake__dataset_apply(cake__dataset_t *dataset, cake_slice_t effects)
{
    cake__reader_t reader = cake__reader(effects.data, effects.len);
    cake__effect_t effect = {0};
    int err = 0;
    while (err == 0 && cake__effect_read(&reader, &effect))
        err = cake__dataset_change(dataset, &effect);
    return err != 0 ? err : reader.err != 0 || dataset->undo_count > 0 ? CAKE_EPARSE : 0;
}

/* ---- Commit and rollback ----------------------------------------------------------------------------------------- */

static void stamp_step(cake__dataset_t *dataset, const undo_t *step)
{
    cake__object_t *object = step->kind == STEP_OBJECT ? step->new_item : step->object;
    const cake__object_t *deleted = step->old_item;
    if (object != NULL)
        object->version = dataset->version;
    else if (step->kind == STEP_OBJECT)
        dataset->deleted[bucket_of(step->db, deleted->by_name.name)] = dataset->version;
    else if (step->kind == STEP_SWAP)
        dataset->dbs[step->db]->version = dataset->dbs[step->number]->version = dataset->version;
}

static void end_changes(cake__dataset_t *dataset, size_t step_count)
{
    dataset->undo_count = 0;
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
        cake__dataset_discard(dataset, garbage_kinds[step->kind], step->old_item);
    }
    end_changes(dataset, dataset->undo_count);
}

void cake__dataset_roll_back(cake__dataset_t *dataset)
{
    const size_t step_count = dataset->undo_count;
    for (; dataset->undo_count > 0 && !dataset->is_broken; dataset->undo_count--) {
        const undo_t *step = &dataset->undo[dataset->undo_count - 1];
        undo_t reverse = *step;
        reverse.old_item = step->new_item;
        reverse.new_item = step->old_item;
        if (!perform_step(dataset, &reverse)) {
            dataset->is_broken = true;
            return;
        }
        cake__dataset_discard(dataset, garbage_kinds[step->kind], step->new_item);
    }
    if (!dataset->is_broken)
        end_changes(dataset, step_count);
}
