/* database.c keeps the indexes of a database in step with its key table. */
#include "types/dataset/steps.h"

#define COPIED_SLOT_BYTES 256u /* Placing a slot in fresh memory takes about as long as copying this many bytes. */

cake__database_t *cake__database_new(const cake_alloc_t *alloc, unsigned db, uint64_t seed)
{
    cake__database_t *database = cake__malloc(alloc, sizeof *database);
    if (database != NULL)
        *database =
            (cake__database_t){.objects.seed = seed, .named_until = db == CAKE__DATASET_META ? CAKE__HASH_END : 0};
    return database;
}

static void update_names(cake__dataset_t *dataset, cake__database_t *database, cake_slice_t key, bool exists)
{
    cake__page_pool_t *pool = &dataset->garbage.index_pages;
    if (cake__key_table_hash(&database->objects, key) < database->named_until)
        dataset->is_broken |= (exists ? cake__order_put(pool, &database->by_name, &(cake__scored_t){0, key}, NULL)
                                      : cake__order_remove(pool, &database->by_name, 0, key, NULL)) != 0;
}

static void update_expiries(cake__dataset_t *dataset, cake__database_t *database, const cake__object_t *old_object,
                            const cake__object_t *object)
{
    const cake__object_t *either = object != NULL ? object : old_object;
    cake__expiry_index_move(dataset, database, &database->by_expiry, either,
                            old_object == NULL ? 0 : cake__object_expiry(old_object),
                            object == NULL ? 0 : cake__object_expiry(object));
    cake__expiry_index_move(dataset, database, &database->by_field_expiry, either,
                            old_object == NULL ? 0 : cake__object_field_expiry(old_object),
                            object == NULL ? 0 : cake__object_field_expiry(object));
}

static void update_census(const cake__database_t *database, cake_slice_t key, bool exists)
{
    if (cake__key_table_hash(&database->objects, key) < database->census->until)
        database->census->counts[cake__bucket_of(key)] += exists ? 1 : UINT64_MAX;
}

bool cake__database_exchange(cake__dataset_t *dataset, cake__database_t *database, const cake__object_t *old_object,
                             cake__object_t *object)
{
    CAKE_ASSERT(old_object != NULL || object != NULL);
    database->searched_key.len = 0;
    const uint64_t copied_count = database->objects.copied_count;
    if (!cake__key_table_exchange(&database->objects, &dataset->garbage, old_object, object))
        return false;
    dataset->unlogged_bytes += COPIED_SLOT_BYTES * (database->objects.copied_count - copied_count);
    database->bytes +=
        (object == NULL ? 0 : cake__object_bytes(object)) - (old_object == NULL ? 0 : cake__object_bytes(old_object));
    if ((old_object == NULL || object == NULL) && database->named_until != 0)
        update_names(dataset, database, cake__object_key(object != NULL ? object : old_object), object != NULL);
    if ((old_object == NULL || object == NULL) && database->census != NULL)
        update_census(database, cake__object_key(object != NULL ? object : old_object), object != NULL);
    if ((old_object != NULL && old_object->has_expiry) || (object != NULL && object->has_expiry))
        update_expiries(dataset, database, old_object, object);
    return true;
}

int cake__dataset_count_keys(cake__dataset_t *dataset, unsigned db, size_t most)
{
    cake__database_t *database = dataset->dbs[db];
    if (database->census == NULL &&
        (database->census = cake__calloc(dataset->alloc, 1, sizeof(cake__key_census_t))) == NULL)
        return CAKE_ENOMEM;
    cake__key_census_t *census = database->census;
    cake__key_walk_t walk = cake__key_table_walk(&database->objects, census->until, CAKE__HASH_END);
    size_t count = 0;
    for (const cake__object_t *object; (object = cake__key_table_next(&walk)) != NULL; count++) {
        if (count >= most && walk.hash >= census->until)
            return CAKE_EBUSY;
        census->counts[cake__bucket_of(cake__object_key(object))]++;
        census->until = (uint64_t)walk.hash + 1;
    }
    census->until = CAKE__HASH_END;
    return 0;
}

/* ---- The order by name ------------------------------------------------------------------------------------------- */

int cake__dataset_name_keys(cake__dataset_t *dataset, unsigned db, size_t most)
{
    cake__database_t *database = dataset->dbs[db];
    cake__key_walk_t walk = cake__key_table_walk(&database->objects, database->named_until, CAKE__HASH_END);
    size_t count = 0;
    for (const cake__object_t *object; (object = cake__key_table_next(&walk)) != NULL; count++) {
        cake__scored_t entry = {0, cake__object_key(object)};
        if (count >= most && walk.hash >= database->named_until)
            return 0;
        if (cake__order_put(&dataset->garbage.index_pages, &database->by_name, &entry, NULL) != 0) {
            cake__dataset_drop_names(dataset, db);
            return CAKE_ENOMEM;
        }
        database->named_until = (uint64_t)walk.hash + 1;
    }
    database->named_until = CAKE__HASH_END;
    return 0;
}

void cake__dataset_drop_names(cake__dataset_t *dataset, unsigned db)
{
    cake__order_clear(&dataset->garbage.index_pages, &dataset->dbs[db]->by_name);
    dataset->dbs[db]->named_until = 0;
}
