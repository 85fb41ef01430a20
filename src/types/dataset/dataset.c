#include "types/dataset/steps.h"

#include "types/dataset/staged.h"

#define EFFECTS_AHEAD ((size_t)2 * CAKE__PREFETCHED_KEYS) /* A command usually has one change and a commit. */

/* ---- Lifetime ---------------------------------------------------------------------------------------------------- */

cake__dataset_t *cake__dataset_new(const cake_alloc_t *alloc)
{
    cake__dataset_t *dataset = cake__calloc(alloc, 1, sizeof *dataset);
    if (dataset == NULL)
        return NULL;
    dataset->alloc = dataset->deletions.alloc = alloc;
    cake__garbage_init(&dataset->garbage, alloc);
    for (unsigned db = 0; db < CAKE__DATASET_DBS; db++) {
        if ((dataset->dbs[db] = cake__database_new(alloc, db, 0)) == NULL) {
            cake__dataset_free(dataset);
            return NULL;
        }
    }
    return dataset;
}

void cake__dataset_seed(cake__dataset_t *dataset, uint64_t seed)
{
    for (unsigned db = 0; db < CAKE__DATASET_DBS && !dataset->has_seed; db++)
        dataset->dbs[db]->objects.seed = seed;
    dataset->has_seed = true;
}

void cake__dataset_free(cake__dataset_t *dataset)
{
    if (dataset == NULL)
        return;
    dataset->is_broken = true;
    cake__dataset_commit(dataset);
    for (size_t db = 0; db < CAKE__DATASET_DBS && dataset->dbs[db] != NULL; db++)
        cake__garbage_add(&dataset->garbage,
                          (cake__garbage_item_t){dataset->dbs[db], CAKE__GARBAGE_DATABASE, CAKE__NO_PART}, 0);
    cake__garbage_free(&dataset->garbage);
    cake__deletions_free(&dataset->deletions);
    cake__free(dataset->alloc, (void *)dataset->superseded);
    cake__free(dataset->alloc, dataset->undo);
    cake__free(dataset->alloc, dataset);
}

/* ---- Reading ----------------------------------------------------------------------------------------------------- */

cake__object_t *cake__dataset_search(const cake__dataset_t *dataset, unsigned db, cake_slice_t key)
{
    cake__database_t *database = dataset->dbs[db];
    if (key.data == database->searched_key.data && key.len == database->searched_key.len &&
        database->searched_pin == dataset->pin_count)
        return database->searched_object;
    cake__object_t *object = cake__key_table_find(&database->objects, key);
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

/* ---- Effects on whole keys --------------------------------------------------------------------------------------- */

/* Copies an object without a body. Returns NULL if there is no memory. */
static cake__object_t *copy_object(cake__dataset_t *dataset, const cake__object_t *object, cake_slice_t key,
                                   uint64_t expires_ms)
{
    const cake_slice_t value = cake__object_value(object);
    cake__object_t *copy = cake__object_new(&dataset->garbage.cells, object->kind, key, value.len, expires_ms);
    if (copy != NULL && value.len > 0)
        memcpy(cake__object_room(copy), value.data, value.len);
    return copy;
}

static int expire_key(cake__dataset_t *dataset, const cake__effect_t *effect, cake__object_t *object)
{
    if (cake__object_has_body(object)) {
        if (!cake__is_staged_string(effect->db, object) &&
            (object = cake__steps_unshare(dataset, effect->db, object)) == NULL)
            return CAKE_ENOMEM;
        cake__steps_set_expiry(dataset, effect->db, object, effect->expires_ms);
        return dataset->is_broken ? CAKE_ENOMEM : 0;
    }
    cake__object_t *copy = copy_object(dataset, object, effect->key, effect->expires_ms);
    if (copy == NULL)
        return CAKE_ENOMEM;
    const uint64_t difference = cake__checksum_header(copy) - cake__checksum_header(object);
    return cake__steps_replace(dataset, effect->db, object, copy, cake__checksum_weight(copy) * difference);
}

/* Applies RENAME or COPY. */
static int transfer_key(cake__dataset_t *dataset, const cake__effect_t *effect)
{
    const unsigned source_db = (unsigned)effect->other_db;
    cake__object_t *source = cake__dataset_find(dataset, source_db, effect->name);
    if (source == NULL || cake__dataset_find(dataset, effect->db, effect->key) != NULL)
        return CAKE_ECORRUPT;
    dataset->cloned_bytes += effect->type == CAKE__EFFECT_COPY ? cake__object_bytes(source) : 0;
    if (cake__object_has_body(source) && effect->type == CAKE__EFFECT_COPY)
        return cake__steps_clone(dataset, source, effect->db, effect->key);
    if (cake__object_has_body(source))
        return cake__steps_hand_over(dataset, source_db, source, effect->db, effect->key);
    cake__object_t *copy = copy_object(dataset, source, effect->key, cake__object_expiry(source));
    const int err = copy == NULL ? CAKE_ENOMEM : cake__steps_exchange(dataset, effect->db, NULL, copy);
    return err != 0 || effect->type == CAKE__EFFECT_COPY ? err : cake__steps_exchange(dataset, source_db, source, NULL);
}

static int change_key(cake__dataset_t *dataset, const cake__effect_t *effect)
{
    cake__object_t *object = cake__dataset_find(dataset, effect->db, effect->key);
    if (effect->type == CAKE__EFFECT_SET || effect->type == CAKE__EFFECT_PATCH || effect->type == CAKE__EFFECT_EXTEND)
        return cake__string_change(dataset, effect, object);
    if (effect->type == CAKE__EFFECT_PUT)
        return cake__member_put(dataset, effect, object);
    if (object == NULL)
        return CAKE_ECORRUPT;
    if (effect->type == CAKE__EFFECT_DELETE)
        return cake__steps_exchange(dataset, effect->db, object, NULL);
    if (effect->type == CAKE__EFFECT_EXPIRE)
        return expire_key(dataset, effect, object);
    return (effect->type == CAKE__EFFECT_TRIM ? cake__members_trim : cake__member_remove)(dataset, effect, object);
}

/* ---- Effects on databases ---------------------------------------------------------------------------------------- */

static int flush_database(cake__dataset_t *dataset, unsigned db)
{
    cake__database_t *empty = cake__database_new(dataset->alloc, db, dataset->dbs[db]->objects.seed);
    if (empty == NULL)
        return CAKE_ENOMEM;
    cake__steps_next(dataset, CAKE__STEP_FLUSH, db, NULL)->item = dataset->dbs[db];
    dataset->undo_count++;
    dataset->dbs[db] = empty;
    return 0;
}

static void swap_databases(cake__dataset_t *dataset, unsigned db, unsigned other_db)
{
    cake__database_t *database = dataset->dbs[db];
    cake__steps_next(dataset, CAKE__STEP_SWAP, db, NULL)->other_db = other_db;
    dataset->undo_count++;
    dataset->dbs[db] = dataset->dbs[other_db];
    dataset->dbs[other_db] = database;
}

/* ---- Any effect -------------------------------------------------------------------------------------------------- */

int cake__dataset_change(cake__dataset_t *dataset, const cake__effect_t *effect)
{
    if (effect->type == CAKE__EFFECT_COMMIT) {
        dataset->version = effect->version;
        dataset->unsaved_count++;
        cake__dataset_commit(dataset);
        return 0;
    }
    if (dataset->is_broken || !cake__steps_reserve(dataset))
        return CAKE_ENOMEM;
    switch (effect->type) {
    case CAKE__EFFECT_MESSAGE:
    case CAKE__EFFECT_AUTHOR:
    case CAKE__EFFECT_SLOW:
        return 0;
    case CAKE__EFFECT_DELETIONS: /* The dataset does not own the buckets yet, so a rollback need not undo this. */
        return cake__deletions_import(&dataset->deletions, effect->db, effect->value) ? 0 : CAKE_ECORRUPT;
    case CAKE__EFFECT_SWAP:
        swap_databases(dataset, effect->db, (unsigned)effect->other_db);
        return 0;
    case CAKE__EFFECT_FLUSH:
        return flush_database(dataset, effect->db);
    case CAKE__EFFECT_RENAME:
    case CAKE__EFFECT_COPY:
        return transfer_key(dataset, effect);
    default:
        return change_key(dataset, effect);
    }
}

/* The leader that has recorded the effect had another state. For example, version 0.3.0 evicted keys without logging
 * it. An effect that creates a key shows that the key did not exist for the clients, so the old value is deleted. A
 * patch for another string, or the transfer of a missing key, leaves a value that is unknown here. */
static int force_effect(cake__dataset_t *dataset, const cake__effect_t *effect)
{
    const bool writes_key = effect->type == CAKE__EFFECT_PUT || effect->type == CAKE__EFFECT_RENAME ||
                            effect->type == CAKE__EFFECT_COPY || effect->type == CAKE__EFFECT_PATCH ||
                            effect->type == CAKE__EFFECT_EXTEND;
    dataset->misfit_count++;
    if (!writes_key)
        return 0;
    int err = cake__dataset_change(dataset, &(cake__effect_t){CAKE__EFFECT_DELETE, effect->db, effect->key});
    if (err == 0)
        err = cake__dataset_change(dataset, effect);
    return err == CAKE_ECORRUPT ? 0 : err;
}

/* Reads the next effects, and prefetches the keys that they have in the database of the first one. *last is the
 * previous effect. Returns the number of effects. */
static size_t read_ahead(const cake__dataset_t *dataset, cake__reader_t *reader, cake__effect_t *last,
                         cake__effect_t effects[EFFECTS_AHEAD])
{
    cake_slice_t keys[CAKE__PREFETCHED_KEYS];
    size_t count = 0, key_count = 0;
    unsigned db = 0;
    for (const void *key = NULL;
         count < EFFECTS_AHEAD && key_count < CAKE__PREFETCHED_KEYS && cake__effect_read(reader, last);
         key = last->key.data) {
        effects[count++] = *last;
        if (last->key.len == 0 || last->key.len >= CAKE__LONG_KEY || last->key.data == key)
            continue;
        db = key_count == 0 ? last->db : db;
        keys[key_count] = last->key;
        key_count += last->db == db;
    }
    if (cake__key_table_is_large(&dataset->dbs[db]->objects))
        cake__key_table_prefetch(&dataset->dbs[db]->objects, keys, key_count);
    return count;
}

int cake__dataset_apply(cake__dataset_t *dataset, cake_slice_t effects)
{
    cake__reader_t reader = cake__reader(effects.data, effects.len);
    cake__effect_t ahead[EFFECTS_AHEAD], last = {0};
    int err = 0;
    cake__dataset_pin(dataset, effects);
    while (err == 0 && reader.err == 0 && cake__reader_left(&reader) > 0) {
        const size_t count = read_ahead(dataset, &reader, &last, ahead);
        for (size_t i = 0; i < count && err == 0; i++) {
            if ((err = cake__dataset_change(dataset, &ahead[i])) == CAKE_ECORRUPT)
                err = force_effect(dataset, &ahead[i]);
        }
        cake__dataset_end_command(dataset);
    }
    cake__dataset_pin(dataset, cake__slice(NULL, 0));
    return err != 0 ? err : reader.err != 0 || dataset->undo_count > 0 ? CAKE_EPARSE : 0;
}
