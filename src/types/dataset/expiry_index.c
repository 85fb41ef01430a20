#include "types/dataset/expiry_index.h"

#define NUMBER_BYTES sizeof(uint32_t)

static uint64_t time_in(const cake__database_t *database, const cake__order_t *order, const cake__object_t *object)
{
    return order == &database->by_expiry ? cake__object_expiry(object) : cake__object_field_expiry(object);
}

/* Returns the name of the last entry that the hash has at this time, while the object's key is in the order. */
static cake_slice_t name_last_entry(const cake__database_t *database, const cake__order_t *order,
                                    const cake__object_t *object, uint32_t hash, uint64_t time_ms,
                                    uint8_t name[2 * NUMBER_BYTES])
{
    const cake__object_t *other;
    uint32_t ordinal = 0;
    for (size_t i = 0; (other = cake__key_table_with_hash(&database->objects, hash, i)) != NULL; i++)
        ordinal += other != object && time_in(database, order, other) == time_ms;
    cake__store_be(name, hash, NUMBER_BYTES);
    cake__store_be(name + NUMBER_BYTES, ordinal, NUMBER_BYTES);
    return cake__slice(name, ordinal == 0 ? NUMBER_BYTES : 2 * NUMBER_BYTES);
}

void cake__expiry_index_move(cake__dataset_t *dataset, cake__database_t *database, cake__order_t *order,
                             const cake__object_t *object, uint64_t from_ms, uint64_t to_ms)
{
    if (from_ms == to_ms || dataset->is_broken)
        return;
    cake__page_pool_t *pool = &dataset->garbage.index_pages;
    const uint32_t hash = cake__key_table_hash(&database->objects, cake__object_key(object));
    uint8_t name[2 * NUMBER_BYTES];
    if (from_ms != 0) {
        const cake_slice_t last = name_last_entry(database, order, object, hash, from_ms, name);
        const int err = cake__order_remove(pool, order, from_ms, last, NULL);
        CAKE_ASSERT(err == 0); /* No snapshot shares the pages, so the removal needs no memory. */
    }
    if (to_ms != 0) {
        cake__scored_t entry = {to_ms, name_last_entry(database, order, object, hash, to_ms, name)};
        dataset->is_broken = cake__order_put(pool, order, &entry, NULL) != 0;
    }
}

const cake__object_t *cake__expiry_index_object(const cake__database_t *database, const cake__order_t *order,
                                                const cake__scored_t *entry)
{
    const uint8_t *name = entry->name.data;
    const uint32_t hash = (uint32_t)cake__load_be(name, NUMBER_BYTES);
    uint64_t ordinal = entry->name.len > NUMBER_BYTES ? cake__load_be(name + NUMBER_BYTES, NUMBER_BYTES) : 0;
    for (size_t i = 0;; i++) {
        const cake__object_t *object = cake__key_table_with_hash(&database->objects, hash, i);
        CAKE_ASSERT(object != NULL);
        if (time_in(database, order, object) == entry->score && ordinal-- == 0)
            return object;
    }
}
