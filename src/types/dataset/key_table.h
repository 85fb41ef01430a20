/* key_table.h: a hash table that finds the objects of a database by their keys, and never pauses to grow.
 *
 *      directory, indexed by the first bits of the hash ──▶ segment: slot, slot, ...     slot: u32 hash | object
 *
 * A segment of a few kilobytes grows, shrinks, splits and merges on its own (extendible hashing). Its slots use linear
 * probing and are sorted by hash, so the whole table has one order that no resizing changes. A hash is therefore a
 * cursor that misses no key, and a part of a snapshot is a range of hashes. A snapshot copies only the directory, and
 * a segment is then copied before it changes.
 *
 * The seed keeps clients from choosing keys that collide. */
#ifndef CAKE_TYPES_KEY_TABLE_H
#define CAKE_TYPES_KEY_TABLE_H

#include "types/dataset/garbage.h"
#include "types/dataset/object.h"

#define CAKE__PREFETCHED_KEYS 16u
#define CAKE__HASH_END        (UINT64_C(1) << 32) /* All hashes are less than this number. */

/* A zeroed struct is an empty table. */
typedef struct cake__key_table {
    struct cake__key_range *directory;
    unsigned depth; /* The directory has 2^depth entries. */
    size_t count;
    uint64_t seed;
    struct cake__key_slot *recent; /* A command looks up its key several times, so the last hit is kept. */
    uint64_t copied_count;         /* This many slots have been copied because a snapshot shared them. */
    size_t drained;                /* cake__key_table_drain has freed this many entries of the directory. */
} cake__key_table_t;

/* A walk visits the objects in the order of their hashes, and is invalid after a change. */
typedef struct cake__key_walk {
    const cake__key_table_t *table;
    uint64_t from; /* The next segment is entered at this hash. */
    uint64_t to;   /* The walk ends before this hash. */
    const struct cake__key_slot *slot, *end;
    uint32_t hash; /* This is the hash of the latest object. */
} cake__key_walk_t;

/* A smaller table is usually in the CPU's cache. */
static inline bool cake__key_table_is_large(const cake__key_table_t *table)
{
    return table->count >= 2048;
}

uint32_t cake__key_table_hash(const cake__key_table_t *table, cake_slice_t key);
/* Returns NULL if the table lacks the key. */
cake__object_t *cake__key_table_find(cake__key_table_t *table, cake_slice_t key);
/* Returns one of the objects that have this hash, or NULL if at most `index` objects have it. */
cake__object_t *cake__key_table_with_hash(const cake__key_table_t *table, uint32_t hash, size_t index);
/* Starts to load at most CAKE__PREFETCHED_KEYS objects into the CPU's cache, so that the cache misses overlap. */
void cake__key_table_prefetch(const cake__key_table_t *table, const cake_slice_t *keys, size_t count);
/* Returns an object at random. The table must not be empty. */
cake__object_t *cake__key_table_pick(const cake__key_table_t *table, uint64_t random);

/* Replaces an object with another one that has the same key. One of the two may be NULL. The function needs room for
 * one item of garbage. Returns false, without a visible change, if there is no memory. */
bool cake__key_table_exchange(cake__key_table_t *table, cake__garbage_t *garbage, const cake__object_t *old_object,
                              cake__object_t *object);

static inline cake__key_walk_t cake__key_table_walk(const cake__key_table_t *table, uint64_t from, uint64_t to)
{
    return (cake__key_walk_t){.table = table, .from = table->directory == NULL ? to : from, .to = to};
}

/* Returns NULL at the end. */
cake__object_t *cake__key_table_next(cake__key_walk_t *walk);

/* Makes a table that shares the segments, and can only be walked. The caller frees out->directory. */
bool cake__key_table_freeze(const cake__key_table_t *table, const cake_alloc_t *alloc, cake__key_table_t *out);
/* Destroys the table step by step. Returns another of its objects, or NULL when the table has been freed. */
cake__object_t *cake__key_table_drain(cake__key_table_t *table, const cake_alloc_t *alloc);

#endif
