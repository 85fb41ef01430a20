#include "types/dataset/key_table.h"

#define XXH_INLINE_ALL
#include <xxhash.h>

#include "types/dataset/dataset.h"

#define CAPACITY_MIN 8u
#define LINE_BYTES   64u

typedef struct __attribute__((packed)) cake__key_slot {
    uint32_t hash;
    cake__object_t *object; /* This is NULL in an empty slot. */
} key_slot_t;

static uint32_t hash_key(const cake__key_table_t *table, cake_slice_t key)
{
    return (uint32_t)XXH3_64bits_withSeed(key.data, key.len, table->seed);
}

/* Returns the slot of the key, or the empty slot where the key belongs. */
static key_slot_t *find_slot(const cake__key_table_t *table, cake_slice_t key, uint32_t hash)
{
    const size_t mask = table->capacity - 1;
    for (size_t i = hash & mask;; i = (i + 1) & mask) {
        key_slot_t *slot = &table->slots[i];
        if (slot->object == NULL || (slot->hash == hash && cake__slice_equal(cake__object_key(slot->object), key)))
            return slot;
    }
}

static bool resize_table(cake__key_table_t *table, const cake_alloc_t *alloc, size_t capacity)
{
    key_slot_t *slots = cake__calloc(alloc, capacity, sizeof *slots);
    if (slots == NULL)
        return false;
    for (size_t i = 0; i < table->capacity; i++) {
        if (table->slots[i].object == NULL)
            continue;
        size_t at = table->slots[i].hash & (capacity - 1);
        while (slots[at].object != NULL)
            at = (at + 1) & (capacity - 1);
        slots[at] = table->slots[i];
    }
    cake__free(alloc, table->slots);
    table->slots = slots;
    table->capacity = capacity;
    return true;
}

void cake__key_table_free(cake__key_table_t *table, const cake_alloc_t *alloc)
{
    cake__free(alloc, table->slots);
}

cake__object_t *cake__key_table_find(cake__key_table_t *table, cake_slice_t key)
{
    if (table->recent == NULL || !cake__slice_equal(cake__object_key(table->recent), key))
        table->recent = table->count == 0 ? NULL : find_slot(table, key, hash_key(table, key))->object;
    return table->recent;
}

void cake__key_table_prefetch(const cake__key_table_t *table, const cake_slice_t *keys, size_t count)
{
    const size_t mask = table->capacity - 1;
    const cake__object_t *objects[CAKE__PREFETCHED_KEYS];
    uint32_t hashes[CAKE__PREFETCHED_KEYS];
    for (size_t i = 0; i < count; i++) {
        hashes[i] = hash_key(table, keys[i]);
        __builtin_prefetch(&table->slots[hashes[i] & mask]);
    }
    for (size_t i = 0; i < count; i++) {
        size_t at = hashes[i] & mask;
        while (table->slots[at].object != NULL && table->slots[at].hash != hashes[i])
            at = (at + 1) & mask;
        if ((objects[i] = table->slots[at].object) != NULL) {
            __builtin_prefetch(objects[i]);
            __builtin_prefetch((const char *)(objects[i] + 1) + keys[i].len);
        }
    }
    for (size_t i = 0; i < count; i++) {
        if (objects[i] == NULL)
            continue;
        const char *value = objects[i]->kind == CAKE__KEY_STRING ? objects[i]->string
                                                                 : (const char *)objects[i]->collection->by_name.root;
        __builtin_prefetch(value);
        __builtin_prefetch(value + LINE_BYTES);
    }
}

bool cake__key_table_reserve(cake__key_table_t *table, const cake_alloc_t *alloc)
{
    return (table->count + 1) * 4 <= table->capacity * 3 ||
           resize_table(table, alloc, (size_t)cake__max_u64(2 * table->capacity, CAPACITY_MIN));
}

void cake__key_table_put(cake__key_table_t *table, cake__object_t *object)
{
    const uint32_t hash = hash_key(table, cake__object_key(object));
    key_slot_t *slot = find_slot(table, cake__object_key(object), hash);
    table->count += slot->object == NULL;
    *slot = (key_slot_t){hash, object};
    table->recent = object;
}

/* Later entries move back into the hole, so the table needs no tombstones. */
void cake__key_table_remove(cake__key_table_t *table, const cake_alloc_t *alloc, const cake__object_t *object)
{
    const cake_slice_t key = cake__object_key(object);
    const size_t mask = table->capacity - 1;
    size_t hole = (size_t)(find_slot(table, key, hash_key(table, key)) - table->slots);
    for (size_t i = (hole + 1) & mask; table->slots[i].object != NULL; i = (i + 1) & mask) {
        if (((i - table->slots[i].hash) & mask) >= ((i - hole) & mask)) {
            table->slots[hole] = table->slots[i];
            hole = i;
        }
    }
    table->slots[hole].object = table->recent = NULL;
    if (--table->count < table->capacity / 16 && table->capacity >= 4 * CAPACITY_MIN)
        (void)resize_table(table, alloc, table->capacity / 4);
}
