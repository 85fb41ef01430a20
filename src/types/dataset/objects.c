/* objects.c allocates and frees the parts of a dataset. Garbage is freed in small portions, so that deleting a large
 * collection or flushing a database does not block the event loop. */
#include "types/dataset/dataset.h"

#define OBJECT_INDEX_BYTES 88u /* These are the average sizes of the entries that refer to an object or a member. */
#define MEMBER_INDEX_BYTES 32u
#define GARBAGE_KEPT       1024u

/* ---- Allocating -------------------------------------------------------------------------------------------------- */

static void *copy_bytes(void *to, cake_slice_t from)
{
    return from.len == 0 ? to : memcpy(to, from.data, from.len);
}

cake__database_t *cake__database_new(const cake_alloc_t *alloc)
{
    cake__database_t *database = cake__malloc(alloc, sizeof *database);
    if (database != NULL)
        *database = (cake__database_t){.objects.alloc = alloc, .by_name.alloc = alloc, .by_due.alloc = alloc};
    return database;
}

cake__dataset_t *cake__dataset_new(const cake_alloc_t *alloc)
{
    cake__dataset_t *dataset = cake__calloc(alloc, 1, sizeof *dataset);
    if (dataset == NULL)
        return NULL;
    dataset->alloc = alloc;
    for (size_t i = 0; i < CAKE__DATASET_DBS; i++) {
        if ((dataset->dbs[i] = cake__database_new(alloc)) == NULL) {
            cake__dataset_free(dataset);
            return NULL;
        }
    }
    return dataset;
}

cake__object_t *cake__object_new(const cake__dataset_t *dataset, cake__key_kind_t kind, cake_slice_t key,
                                 size_t string_len)
{
    const size_t collection_bytes = kind == CAKE__KEY_STRING ? 0 : sizeof(cake__collection_t);
    cake__object_t *object = cake__malloc(dataset->alloc, sizeof *object + collection_bytes + key.len + string_len);
    if (object == NULL)
        return NULL;
    const cake_slice_t name = cake__slice(copy_bytes((char *)(object + 1) + collection_bytes, key), key.len);
    *object = (cake__object_t){.by_name = {.score = cake__name_score(name), .name = name},
                               .by_due.name = name,
                               .epoch = dataset->epoch,
                               .kind = kind,
                               .string_len = string_len};
    if (kind != CAKE__KEY_STRING) {
        object->collection = (void *)(object + 1);
        *object->collection = (cake__collection_t){.by_name.alloc = dataset->alloc, .by_rank.alloc = dataset->alloc};
    }
    return object;
}

static void free_shell(const cake_alloc_t *alloc, cake__object_t *object)
{
    if (object->kind != CAKE__KEY_STRING) {
        cake__order_free(&object->collection->by_name);
        cake__order_free(&object->collection->by_rank);
    }
    cake__free(alloc, object);
}

cake__object_t *cake__object_copy(const cake__dataset_t *dataset, const cake__object_t *object)
{
    const bool is_string = object->kind == CAKE__KEY_STRING;
    cake__object_t *copy =
        cake__object_new(dataset, object->kind, object->by_name.name, is_string ? object->string_len : 0);
    if (copy == NULL)
        return NULL;
    copy->by_due.score = object->by_due.score;
    copy->expires_ms = object->expires_ms;
    copy->version = object->version;
    copy->used_ms = object->used_ms;
    if (is_string) {
        (void)copy_bytes((void *)(uintptr_t)cake__object_string(copy).data, cake__object_string(object));
        return copy;
    }
    copy->collection->bytes = object->collection->bytes;
    if (cake__order_copy(&object->collection->by_name, &copy->collection->by_name) == 0 &&
        cake__order_copy(&object->collection->by_rank, &copy->collection->by_rank) == 0)
        return copy;
    free_shell(dataset->alloc, copy);
    return NULL;
}

static size_t member_header_bytes(bool has_rank)
{
    return has_rank ? sizeof(cake__member_t) : offsetof(cake__member_t, by_rank);
}

cake__member_t *cake__member_new(const cake_alloc_t *alloc, const cake__effect_t *put)
{
    const bool has_rank = put->kind == CAKE__KEY_SORTED || put->expires_ms != 0;
    const size_t header_bytes = member_header_bytes(has_rank);
    cake__member_t *member = cake__malloc(alloc, header_bytes + put->name.len + put->value.len);
    if (member == NULL)
        return NULL;
    char *bytes = copy_bytes((char *)member + header_bytes, put->name);
    const cake_slice_t name = cake__slice(bytes, put->name.len);
    (void)copy_bytes(bytes + name.len, put->value);
    member->by_name = (cake__scored_t){cake__name_score(name), has_rank, name};
    member->value_len = put->value.len;
    if (has_rank)
        member->by_rank = (cake__scored_t){
            .score = put->kind == CAKE__KEY_SORTED ? cake__load_be(put->value.data, sizeof(uint64_t)) : put->expires_ms,
            .name = name};
    return member;
}

uint64_t cake__object_bytes(const cake__object_t *object)
{
    return OBJECT_INDEX_BYTES + sizeof *object + object->by_name.name.len +
           (object->kind == CAKE__KEY_STRING ? object->string_len
                                             : 2 * sizeof(cake__collection_t) + object->collection->bytes);
}

uint64_t cake__member_bytes(const cake__member_t *member)
{
    const bool has_rank = member->by_name.may_end;
    return member_header_bytes(has_rank) + (has_rank ? 2u : 1u) * MEMBER_INDEX_BYTES + member->by_name.name.len +
           member->value_len;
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

/* Frees members from position *freed on, until *budget is 0. Returns whether the object is gone. */
static bool free_object(const cake_alloc_t *alloc, cake__object_t *object, size_t *freed, size_t *budget)
{
    if (object->kind != CAKE__KEY_STRING) {
        cake__order_walk_t walk = cake__order_from(&object->collection->by_name, *freed, false);
        for (; walk.left > 0 && *budget > 0; --*budget, ++*freed)
            cake__free(alloc, cake__member_of(cake__order_next(&walk)));
        if (walk.left > 0)
            return false;
    }
    free_shell(alloc, object);
    return true;
}

/* Works like free_object, but frees each object in one piece. */
static bool free_database(const cake_alloc_t *alloc, cake__database_t *database, size_t *freed, size_t *budget)
{
    cake__order_walk_t walk = cake__order_from(&database->by_name, *freed, false);
    for (; walk.left > 0 && *budget > 0; ++*freed) {
        size_t members = 0;
        (void)free_object(alloc, cake__object_of(cake__order_next(&walk)), &members, &(size_t){SIZE_MAX});
        *budget -= (size_t)cake__min_u64(*budget, members + 1);
    }
    if (walk.left > 0)
        return false;
    cake__map_free(&database->objects);
    cake__order_free(&database->by_name);
    cake__order_free(&database->by_due);
    cake__free(alloc, database);
    return true;
}

static bool free_garbage(const cake_alloc_t *alloc, cake__garbage_t *garbage, size_t *budget)
{
    switch (garbage->kind) {
    case CAKE__GARBAGE_OBJECT:
        return free_object(alloc, garbage->item, &garbage->freed, budget);
    case CAKE__GARBAGE_DATABASE:
        return free_database(alloc, garbage->item, &garbage->freed, budget);
    case CAKE__GARBAGE_SHELL:
        free_shell(alloc, garbage->item);
        break;
    case CAKE__GARBAGE_MEMBER:
        cake__free(alloc, garbage->item);
        break;
    }
    return true;
}

void cake__dataset_collect(cake__dataset_t *dataset, size_t count)
{
    if (dataset->garbage_count == 0 || atomic_load(&dataset->is_shared))
        return;
    while (dataset->garbage_count > 0 && count > 0 &&
           free_garbage(dataset->alloc, &dataset->garbage[dataset->garbage_count - 1], &count)) {
        dataset->garbage_count--;
        count -= count > 0;
    }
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
    cake__dataset_collect(dataset, SIZE_MAX);
    for (size_t i = 0; i < CAKE__DATASET_DBS && dataset->dbs[i] != NULL; i++)
        (void)free_database(dataset->alloc, dataset->dbs[i], &(size_t){0}, &(size_t){SIZE_MAX});
    cake__free(dataset->alloc, dataset->garbage);
    cake__free(dataset->alloc, dataset->undo);
    cake__free(dataset->alloc, dataset);
}
