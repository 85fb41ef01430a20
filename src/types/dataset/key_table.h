/* key_table.h: a hash table that finds the objects of a database by their keys.
 *
 * The table uses linear probing, and a slot takes 12 bytes. Nothing iterates over the table, so its seed has no visible
 * effect. The seed only keeps clients from choosing keys that collide. */
#ifndef CAKE_TYPES_KEY_TABLE_H
#define CAKE_TYPES_KEY_TABLE_H

#include "base/base.h"

#define CAKE__PREFETCHED_KEYS 16u

struct cake__object;

typedef struct cake__key_table {
    struct cake__key_slot *slots;
    size_t count;
    size_t capacity; /* This is 0 or a power of two. */
    uint64_t seed;
    struct cake__object *recent; /* A command looks up its key several times, so the last result is kept. */
} cake__key_table_t;

/* A smaller table is usually in the CPU's cache. */
static inline bool cake__key_table_is_large(const cake__key_table_t *table)
{
    return table->count >= 8192;
}

void cake__key_table_free(cake__key_table_t *table, const cake_alloc_t *alloc);
/* Returns NULL if the table lacks the key. */
struct cake__object *cake__key_table_find(cake__key_table_t *table, cake_slice_t key);
/* Starts to load at most CAKE__PREFETCHED_KEYS objects into the CPU's cache, so that the cache misses overlap. */
void cake__key_table_prefetch(const cake__key_table_t *table, const cake_slice_t *keys, size_t count);
/* Makes room for another key. Returns false if there is no memory. */
bool cake__key_table_reserve(cake__key_table_t *table, const cake_alloc_t *alloc);
/* Adds an object for which there is room, or replaces the object that has the same key. */
void cake__key_table_put(cake__key_table_t *table, struct cake__object *object);
void cake__key_table_remove(cake__key_table_t *table, const cake_alloc_t *alloc, const struct cake__object *object);

#endif
