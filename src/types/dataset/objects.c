/* objects.c allocates and frees the parts of a dataset. Garbage is freed in small portions, so that deleting a large
 * collection or flushing a database does not block the event loop. */
#include "types/dataset/checksum.h"

#define OBJECT_INDEX_BYTES 48u /* The indexes of a database need this much for an object, and a copy of its key. */
#define ENTRY_BYTES        8u  /* An entry of an order needs this much in addition to its contents. */
#define GARBAGE_KEPT       1024u

/* ---- Allocating -------------------------------------------------------------------------------------------------- */

/* A state machine has no source of randomness, so the seed comes from the randomized layout of the address space. */
cake__database_t *cake__database_new(const cake_alloc_t *alloc)
{
    cake__database_t *database = cake__malloc(alloc, sizeof *database);
    if (database != NULL)
        *database = (cake__database_t){.objects.seed = cake__mix64((uintptr_t)database) ^ (uintptr_t)&database};
    return database;
}

cake__dataset_t *cake__dataset_new(const cake_alloc_t *alloc)
{
    cake__dataset_t *dataset = cake__calloc(alloc, 1, sizeof *dataset);
    if (dataset == NULL)
        return NULL;
    dataset->alloc = dataset->pages.alloc = alloc;
    for (size_t i = 0; i < CAKE__DATASET_DBS; i++) {
        if ((dataset->dbs[i] = cake__database_new(alloc)) == NULL) {
            cake__dataset_free(dataset);
            return NULL;
        }
    }
    return dataset;
}

cake__object_t *cake__object_new(const cake__dataset_t *dataset, cake__key_kind_t kind, cake_slice_t key)
{
    const size_t alignment = _Alignof(cake__collection_t);
    const size_t key_end = (sizeof(cake__object_t) + key.len + alignment - 1) / alignment * alignment;
    cake__object_t *object =
        cake__malloc(dataset->alloc, key_end + (kind == CAKE__KEY_STRING ? 0 : sizeof(cake__collection_t)));
    if (object == NULL)
        return NULL;
    *object = (cake__object_t){
        .version = dataset->version + 1, .epoch = dataset->pages.epoch, .key_len = (uint32_t)key.len, .kind = kind};
    if (key.len > 0)
        memcpy(object + 1, key.data, key.len);
    if (kind != CAKE__KEY_STRING) {
        object->collection = (void *)((char *)object + key_end);
        *object->collection = (cake__collection_t){.weight = cake__checksum_name(key)};
    }
    return object;
}

cake__object_t *cake__object_copy(const cake__dataset_t *dataset, const cake__object_t *object)
{
    cake__object_t *copy = cake__object_new(dataset, object->kind, cake__object_key(object));
    if (copy == NULL)
        return NULL;
    copy->expires_ms = object->expires_ms;
    copy->version = object->version;
    copy->used_ms = object->used_ms;
    copy->string_len = object->string_len;
    if (object->kind == CAKE__KEY_STRING)
        copy->string = object->string;
    else
        *copy->collection = *object->collection;
    return copy;
}

uint64_t cake__object_bytes(const cake__object_t *object)
{
    return OBJECT_INDEX_BYTES + sizeof *object + 2 * (uint64_t)object->key_len +
           (object->kind == CAKE__KEY_STRING ? object->string_len
                                             : 2 * sizeof(cake__collection_t) + object->collection->bytes);
}

uint64_t cake__member_bytes(const cake__scored_t *member, cake__key_kind_t kind)
{
    const bool has_rank = kind == CAKE__KEY_SORTED || member->expires_ms != 0;
    return ENTRY_BYTES + member->name.len + member->value.len +
           (has_rank ? ENTRY_BYTES + sizeof member->score + member->name.len : 0);
}

/* ---- Freeing ----------------------------------------------------------------------------------------------------- */

bool cake__dataset_reserve_garbage(cake__dataset_t *dataset, size_t count)
{
    while (dataset->garbage_capacity < dataset->garbage_count + count) {
        void *larger = cake__grow(dataset->alloc, dataset->garbage, dataset->garbage_capacity,
                                  &dataset->garbage_capacity, sizeof *dataset->garbage);
        if (larger == NULL)
            return false;
        dataset->garbage = larger;
    }
    return true;
}

void cake__dataset_discard(cake__dataset_t *dataset, cake__garbage_kind_t kind, void *item)
{
    if (item == NULL)
        return;
    CAKE_ASSERT(dataset->garbage_count < dataset->garbage_capacity);
    dataset->garbage[dataset->garbage_count++] = (cake__garbage_t){.item = item, .kind = kind};
}

static void free_object(cake__dataset_t *dataset, cake__object_t *object)
{
    if (object->kind == CAKE__KEY_STRING) {
        cake__free(dataset->alloc, object->string);
    } else {
        cake__order_clear(&dataset->pages, &object->collection->by_name);
        cake__order_clear(&dataset->pages, &object->collection->by_rank);
    }
    cake__free(dataset->alloc, object);
}

/* Frees objects from position *freed on, until *budget is 0. Returns whether the database is gone. */
static bool free_database(cake__dataset_t *dataset, cake__database_t *database, size_t *freed, size_t *budget)
{
    cake__order_walk_t walk = cake__order_from(&database->by_name, *freed, false);
    for (; walk.left > 0 && *budget > 0; ++*freed, --*budget)
        free_object(dataset, cake__order_pointer(cake__order_next(&walk)));
    if (walk.left > 0)
        return false;
    cake__key_table_free(&database->objects, dataset->alloc);
    cake__order_clear(&dataset->pages, &database->by_name);
    cake__order_clear(&dataset->pages, &database->by_due);
    cake__free(dataset->alloc, database);
    return true;
}

static bool free_garbage(cake__dataset_t *dataset, cake__garbage_t *garbage, size_t *budget)
{
    if (garbage->kind == CAKE__GARBAGE_DATABASE)
        return free_database(dataset, garbage->item, &garbage->freed, budget);
    if (garbage->kind == CAKE__GARBAGE_OBJECT)
        free_object(dataset, garbage->item);
    else
        cake__free(dataset->alloc, garbage->item);
    return true;
}

void cake__dataset_collect(cake__dataset_t *dataset, size_t count)
{
    for (size_t left = count; dataset->garbage_count > 0 && left > 0 && !atomic_load(&dataset->pages.is_shared) &&
                              free_garbage(dataset, &dataset->garbage[dataset->garbage_count - 1], &left);) {
        dataset->garbage_count--;
        left -= left > 0;
    }
    cake__page_pool_collect(&dataset->pages, count);
    if (dataset->garbage_count == 0 && dataset->garbage_capacity > GARBAGE_KEPT) {
        cake__free(dataset->alloc, dataset->garbage);
        dataset->garbage = NULL;
        dataset->garbage_capacity = 0;
    }
}

void cake__dataset_free(cake__dataset_t *dataset)
{
    if (dataset == NULL)
        return;
    dataset->is_broken = true;
    cake__dataset_commit(dataset);
    for (size_t i = 0; i < CAKE__DATASET_DBS && dataset->dbs[i] != NULL; i++)
        (void)free_database(dataset, dataset->dbs[i], &(size_t){0}, &(size_t){SIZE_MAX});
    cake__dataset_collect(dataset, SIZE_MAX);
    cake__free(dataset->alloc, dataset->garbage);
    cake__free(dataset->alloc, dataset->undo);
    cake__free(dataset->alloc, dataset);
}
