#include "types/dataset/key_table.h"

#define XXH_INLINE_ALL
#include <xxhash.h>

#define LINE_BYTES       64u
#define PREFETCHED_BYTES 2048u
#define SPLIT_COUNT      800u /* A full segment with this many keys splits instead of growing. */
#define MERGE_COUNT      200u /* Two neighbors with fewer keys together become one segment. */
#define DOUBLED_COUNT    128u /* A segment with fewer keys doubles when it grows. */
#define DEPTH_MAX        22u
#define LINEAR_PROBES    12u
#define PICK_TRIES       64u
#define WALK_AHEAD       12 /* A walk prefetches the object that is this many slots ahead. */

typedef struct __attribute__((packed, aligned(4))) cake__key_slot {
    uint32_t hash;
    cake__object_t *object; /* This is NULL in an empty slot. */
} key_slot_t;

/* Invariant: no key is before its home slot, no empty slot lies between the two, and the last slot is empty. */
typedef struct {
    uint32_t epoch;
    uint32_t count;
    uint32_t capacity;
    key_slot_t slots[];
} segment_t;

/* The hashes of a range have the same first `depth` bits. All entries of the directory for those hashes are equal. */
typedef struct cake__key_range {
    segment_t *segment;
    uint32_t homes; /* The hashes are spread over this many slots. The remaining slots are for overflow. */
    uint32_t depth;
} key_range_t;

static uint64_t width_of(unsigned depth)
{
    return CAKE__HASH_END >> depth;
}

static uint64_t first_hash_of(uint64_t hash, unsigned depth)
{
    return hash & ~(width_of(depth) - 1);
}

static key_range_t *range_of(const cake__key_table_t *table, uint64_t hash)
{
    return &table->directory[hash >> (32 - table->depth)];
}

static size_t home_of(const key_range_t *range, uint32_t hash)
{
    return (size_t)((uint64_t)(uint32_t)(hash << range->depth) * range->homes >> 32);
}

uint32_t cake__key_table_hash(const cake__key_table_t *table, cake_slice_t key)
{
    return (uint32_t)XXH3_64bits_withSeed(key.data, key.len, table->seed);
}

/* ---- Reading ----------------------------------------------------------------------------------------------------- */

static bool is_before(const key_slot_t *slot, uint32_t hash)
{
    return slot->hash < hash && slot->object != NULL;
}

/* Returns the first slot from the home on that is empty or has at least this hash. A snapshot is loaded in the order of
 * the hashes, which crowds the start of each segment, so a long probe becomes a binary search. */
static key_slot_t *seek_hash(const key_range_t *range, uint32_t hash)
{
    key_slot_t *slot = &range->segment->slots[home_of(range, hash)];
    for (unsigned probes = 0; probes < LINEAR_PROBES; probes++, slot++) {
        if (!is_before(slot, hash))
            return slot;
    }
    const key_slot_t *last = &range->segment->slots[range->segment->capacity - 1];
    ptrdiff_t step = LINEAR_PROBES;
    for (; step < last - slot && is_before(slot + step, hash); step *= 2)
        slot += step;
    for (ptrdiff_t left = step < last - slot ? step : last - slot; left > 0; left /= 2) {
        if (is_before(slot + left / 2, hash)) {
            slot += left / 2 + 1;
            left--;
        }
    }
    return slot;
}

cake__object_t *cake__key_table_find(cake__key_table_t *table, cake_slice_t key)
{
    if (table->recent != NULL && cake__slice_equal(cake__object_key(table->recent->object), key))
        return table->recent->object;
    table->recent = NULL;
    if (table->count == 0)
        return NULL;
    const uint32_t hash = cake__key_table_hash(table, key);
    for (key_slot_t *slot = seek_hash(range_of(table, hash), hash); slot->hash == hash && slot->object != NULL;
         slot++) {
        if (cake__slice_equal(cake__object_key(slot->object), key)) {
            table->recent = slot;
            return slot->object;
        }
    }
    return NULL;
}

cake__object_t *cake__key_table_with_hash(const cake__key_table_t *table, uint32_t hash, size_t index)
{
    if (table->count == 0)
        return NULL;
    for (const key_slot_t *slot = seek_hash(range_of(table, hash), hash); slot->hash == hash && slot->object != NULL;
         slot++) {
        if (index-- == 0)
            return slot->object;
    }
    return NULL;
}

static void prefetch_bytes(const void *start, size_t len)
{
    for (size_t at = 0; at < len; at += LINE_BYTES)
        __builtin_prefetch((const char *)start + at);
}

/* Each loop waits for the misses of the previous one. */
static void prefetch_values(const cake__object_t *const *objects, size_t count)
{
    const cake__collection_t *collections[CAKE__PREFETCHED_KEYS];
    size_t found = 0;
    for (size_t i = 0; i < count; i++) {
        const cake_slice_t value = cake__object_value(objects[i]);
        if (!cake__object_has_body(objects[i]))
            prefetch_bytes(value.data, (size_t)cake__min_u64(value.len + LINE_BYTES / 2, PREFETCHED_BYTES));
        else if ((collections[found] = cake__object_collection(objects[i])) != NULL)
            prefetch_bytes(collections[found++], sizeof(cake__collection_t));
    }
    for (size_t i = 0; i < found; i++)
        prefetch_bytes(collections[i]->by_name.root, (size_t)5 * LINE_BYTES);
    for (size_t i = 0; i < found; i++) { /* A queue or a stream is used at its ends. */
        const cake__page_t *root = collections[i]->by_name.root;
        if (root != NULL && root->level == 1) {
            prefetch_bytes(cake__page_link(root, 0).child, (size_t)2 * LINE_BYTES);
            prefetch_bytes(cake__page_link(root, root->count - 1u).child, (size_t)2 * LINE_BYTES);
        }
    }
}

void cake__key_table_prefetch(const cake__key_table_t *table, const cake_slice_t *keys, size_t count)
{
    const cake__object_t *objects[CAKE__PREFETCHED_KEYS];
    uint32_t hashes[CAKE__PREFETCHED_KEYS];
    size_t found = 0;
    for (size_t i = 0; i < count; i++) {
        hashes[i] = cake__key_table_hash(table, keys[i]);
        const key_range_t *range = range_of(table, hashes[i]);
        const char *home = (const char *)&range->segment->slots[home_of(range, hashes[i])];
        __builtin_prefetch(home);
        __builtin_prefetch(home + LINE_BYTES / 2);
    }
    for (size_t i = 0; i < count; i++) {
        const key_slot_t *slot = seek_hash(range_of(table, hashes[i]), hashes[i]);
        if (slot->hash == hashes[i] && slot->object != NULL)
            prefetch_bytes(objects[found++] = slot->object, (size_t)2 * LINE_BYTES);
    }
    prefetch_values(objects, found);
}

cake__object_t *cake__key_table_next(cake__key_walk_t *walk)
{
    for (;;) {
        while (walk->slot != walk->end) {
            const key_slot_t *slot = walk->slot++;
            if (walk->end - slot > WALK_AHEAD && slot[WALK_AHEAD].object != NULL) {
                __builtin_prefetch(slot[WALK_AHEAD].object);
                __builtin_prefetch((const char *)slot[WALK_AHEAD].object + LINE_BYTES);
            }
            if (slot->object != NULL) {
                walk->hash = slot->hash;
                return slot->hash < walk->to ? slot->object : NULL;
            }
        }
        if (walk->from >= walk->to)
            return NULL;
        const key_range_t *range = range_of(walk->table, walk->from);
        walk->slot = seek_hash(range, (uint32_t)walk->from);
        walk->end = range->segment->slots + range->segment->capacity;
        walk->from = first_hash_of(walk->from, range->depth) + width_of(range->depth);
    }
}

/* Taking the successor of a random hash would favor the keys after large gaps, so that is only the last resort. */
cake__object_t *cake__key_table_pick(const cake__key_table_t *table, uint64_t random)
{
    for (unsigned i = 0; i < PICK_TRIES; i++, random = cake__mix64(random + i)) {
        const segment_t *segment = range_of(table, random >> 32)->segment;
        cake__object_t *object = segment->slots[(random & UINT32_MAX) * segment->capacity >> 32].object;
        if (object != NULL)
            return object;
    }
    cake__key_walk_t after = cake__key_table_walk(table, random >> 32, CAKE__HASH_END);
    cake__key_walk_t all = cake__key_table_walk(table, 0, CAKE__HASH_END);
    cake__object_t *object = cake__key_table_next(&after);
    return object != NULL ? object : cake__key_table_next(&all);
}

/* ---- Resizing ---------------------------------------------------------------------------------------------------- */

static unsigned part_of(const cake__garbage_t *garbage, const key_range_t *range, uint64_t hash)
{
    if (range->segment->epoch == garbage->pages.epoch)
        return CAKE__NO_PART;
    return cake__part_of_hash((uint32_t)(hash | (width_of(range->depth) - 1)));
}

static bool is_shared(const cake__garbage_t *garbage, const key_range_t *range, uint64_t hash)
{
    return cake__garbage_has_snapshot(garbage) && cake__page_hold_covers(&garbage->hold, part_of(garbage, range, hash));
}

static size_t segment_bytes(size_t capacity)
{
    return sizeof(segment_t) + capacity * sizeof(key_slot_t);
}

static size_t round_capacity(size_t capacity)
{
    return (cake__size_class(segment_bytes(capacity)) - sizeof(segment_t)) / sizeof(key_slot_t);
}

/* Returns the end of the slots that the keys of a range occupy, and fills them in if the range has a segment. */
static size_t place_keys(const cake__key_table_t *table, const key_range_t *range, uint64_t first, size_t *count)
{
    const uint64_t last = first + width_of(range->depth) - 1;
    size_t end = 0;
    *count = 0;
    for (uint64_t at = first; at <= last; at += width_of(range_of(table, at)->depth)) {
        const segment_t *source = range_of(table, at)->segment;
        for (const key_slot_t *slot = source->slots; slot < source->slots + source->capacity; slot++) {
            if (slot->object == NULL || slot->hash < first || slot->hash > last)
                continue;
            end = (size_t)cake__max_u64(end, home_of(range, slot->hash)) + 1;
            ++*count;
            if (range->segment != NULL)
                range->segment->slots[end - 1] = *slot;
        }
    }
    return end;
}

/* Builds a segment for about `expected` keys, with room for more, from the current segments of its range. */
static bool build_range(const cake__key_table_t *table, const cake__garbage_t *garbage, uint64_t first, unsigned depth,
                        size_t expected, key_range_t *out)
{
    const size_t wanted = expected < DOUBLED_COUNT ? 2 * expected + 4 : expected * 11 / 8;
    const size_t rounded = round_capacity(wanted), overflow = 2 + (size_t)cake__min_u64(rounded / 8, 24);
    size_t count;
    *out = (key_range_t){NULL, (uint32_t)(rounded - overflow), depth};
    const size_t end = place_keys(table, out, first, &count);
    const size_t capacity = end + 2 <= rounded ? rounded : round_capacity(end + 2);
    if ((out->segment = cake__calloc(garbage->pages.alloc, 1, segment_bytes(capacity))) == NULL)
        return false;
    out->segment->epoch = garbage->pages.epoch;
    out->segment->count = (uint32_t)count;
    out->segment->capacity = (uint32_t)capacity;
    (void)place_keys(table, out, first, &count);
    return true;
}

static void install_range(cake__key_table_t *table, uint64_t first, key_range_t range)
{
    key_range_t *entries = range_of(table, first);
    for (size_t i = 0; i < (size_t)1 << (table->depth - range.depth); i++)
        entries[i] = range;
    table->recent = NULL;
}

static bool rebuild_segment(cake__key_table_t *table, cake__garbage_t *garbage, uint32_t hash, size_t expected)
{
    const key_range_t old = *range_of(table, hash);
    key_range_t range;
    if (!build_range(table, garbage, first_hash_of(hash, old.depth), old.depth, expected, &range))
        return false;
    install_range(table, first_hash_of(hash, old.depth), range);
    cake__garbage_add(garbage, (cake__garbage_item_t){old.segment, CAKE__GARBAGE_BLOCK, part_of(garbage, &old, hash)},
                      segment_bytes(old.segment->capacity));
    return true;
}

static bool double_directory(cake__key_table_t *table, const cake_alloc_t *alloc)
{
    const size_t count = (size_t)2 << table->depth;
    key_range_t *directory = cake__realloc(alloc, table->directory, count * sizeof *directory);
    if (directory == NULL)
        return false;
    for (size_t i = count - 1; i > 0; i--)
        directory[i] = directory[i / 2];
    table->directory = directory;
    table->depth++;
    return true;
}

/* No snapshot may share the segment. */
static bool split_segment(cake__key_table_t *table, const cake__garbage_t *garbage, uint32_t hash)
{
    const key_range_t old = *range_of(table, hash);
    const uint64_t first = first_hash_of(hash, old.depth), middle = first + width_of(old.depth + 1);
    key_range_t low = {.depth = old.depth + 1}, high = {0};
    size_t low_count;
    (void)place_keys(table, &low, first, &low_count);
    if ((old.depth == table->depth && !double_directory(table, garbage->pages.alloc)) ||
        !build_range(table, garbage, first, old.depth + 1, low_count, &low) ||
        !build_range(table, garbage, middle, old.depth + 1, old.segment->count - low_count, &high)) {
        cake__free(garbage->pages.alloc, low.segment);
        return false;
    }
    install_range(table, first, low);
    install_range(table, middle, high);
    cake__free(garbage->pages.alloc, old.segment);
    return true;
}

/* Returns false if the segment and its neighbor stay as they are. */
static bool merge_segment(cake__key_table_t *table, const cake__garbage_t *garbage, uint32_t hash)
{
    const key_range_t own = *range_of(table, hash);
    if (own.depth == 0 || own.segment->count >= MERGE_COUNT)
        return false;
    const uint64_t other_hash = hash ^ width_of(own.depth), first = first_hash_of(hash, own.depth - 1);
    const key_range_t other = *range_of(table, other_hash);
    const size_t count = own.segment->count + other.segment->count;
    key_range_t merged;
    if (other.depth != own.depth || count >= MERGE_COUNT || is_shared(garbage, &other, other_hash) ||
        !build_range(table, garbage, first, own.depth - 1, count, &merged))
        return false;
    if (merged.depth == 0)
        table->depth = 0; /* The next doubling shrinks the allocation. */
    install_range(table, first, merged);
    cake__free(garbage->pages.alloc, own.segment);
    cake__free(garbage->pages.alloc, other.segment);
    return true;
}

/* ---- Changing ---------------------------------------------------------------------------------------------------- */

static bool create_directory(cake__key_table_t *table, const cake__garbage_t *garbage)
{
    segment_t *segment = cake__calloc(garbage->pages.alloc, 1, segment_bytes(4));
    table->directory = segment == NULL ? NULL : cake__malloc(garbage->pages.alloc, sizeof *table->directory);
    if (table->directory == NULL) {
        cake__free(garbage->pages.alloc, segment);
        return false;
    }
    *segment = (segment_t){garbage->pages.epoch, .capacity = 4};
    *table->directory = (key_range_t){segment, .homes = 2};
    return true;
}

static bool insert_object(cake__key_table_t *table, cake__garbage_t *garbage, uint32_t hash, cake__object_t *object)
{
    for (;;) {
        const key_range_t *range = range_of(table, hash);
        segment_t *segment = range->segment;
        key_slot_t *slot = seek_hash(range, hash), *empty = slot;
        while (empty->object != NULL)
            empty++;
        if ((uint64_t)segment->count * 20 < (uint64_t)range->homes * 17 &&
            empty < &segment->slots[segment->capacity - 1]) {
            memmove(slot + 1, slot, (size_t)(empty - slot) * sizeof *slot);
            *slot = (key_slot_t){hash, object};
            segment->count++;
            table->count++;
            table->recent = slot;
            return true;
        }
        const bool splits = segment->count >= SPLIT_COUNT && range->depth < DEPTH_MAX;
        if (!(splits ? split_segment(table, garbage, hash) : rebuild_segment(table, garbage, hash, segment->count + 1)))
            return false;
    }
}

/* Later keys move back into the hole, so the table needs no tombstones. */
static void remove_slot(cake__key_table_t *table, cake__garbage_t *garbage, key_slot_t *slot)
{
    const uint32_t hash = slot->hash;
    const key_range_t *range = range_of(table, hash);
    segment_t *segment = range->segment;
    for (; slot[1].object != NULL && &segment->slots[home_of(range, slot[1].hash)] <= slot; slot++)
        slot[0] = slot[1];
    *slot = (key_slot_t){0};
    segment->count--;
    table->count--;
    table->recent = NULL;
    if (merge_segment(table, garbage, hash)) {
        while (merge_segment(table, garbage, hash))
            continue;
    } else if (segment->capacity > 4 * (uint64_t)segment->count + 32) {
        (void)rebuild_segment(table, garbage, hash, segment->count);
    }
}

bool cake__key_table_exchange(cake__key_table_t *table, cake__garbage_t *garbage, const cake__object_t *old_object,
                              cake__object_t *object)
{
    const bool is_recent = table->recent != NULL && table->recent->object == old_object;
    const uint32_t hash = is_recent
                              ? table->recent->hash
                              : cake__key_table_hash(table, cake__object_key(object != NULL ? object : old_object));
    if (table->directory == NULL && !create_directory(table, garbage))
        return false;
    const key_range_t *range = range_of(table, hash);
    if (is_shared(garbage, range, hash)) {
        table->copied_count += range->segment->count;
        if (!rebuild_segment(table, garbage, hash, range->segment->count * 15 / 16))
            return false;
    }
    if (old_object == NULL)
        return insert_object(table, garbage, hash, object);
    key_slot_t *slot = is_recent && table->recent != NULL ? table->recent : seek_hash(range, hash);
    while (slot->object != old_object)
        slot++;
    if (object == NULL) {
        remove_slot(table, garbage, slot);
    } else {
        slot->object = object;
        table->recent = slot;
    }
    return true;
}

/* ---- Whole tables ------------------------------------------------------------------------------------------------ */

bool cake__key_table_freeze(const cake__key_table_t *table, const cake_alloc_t *alloc, cake__key_table_t *out)
{
    *out = (cake__key_table_t){.depth = table->depth, .count = table->count};
    if (table->count > 0)
        out->directory = cake__memdup(alloc, table->directory, sizeof *table->directory << table->depth);
    return table->count == 0 || out->directory != NULL;
}

cake__object_t *cake__key_table_drain(cake__key_table_t *table, const cake_alloc_t *alloc)
{
    while (table->directory != NULL && table->drained < (size_t)1 << table->depth) {
        const key_range_t *range = &table->directory[table->drained];
        segment_t *segment = range->segment;
        while (segment->capacity > 0) {
            const key_slot_t *slot = &segment->slots[--segment->capacity];
            if (segment->capacity >= WALK_AHEAD)
                __builtin_prefetch(slot[-WALK_AHEAD].object);
            if (slot->object != NULL)
                return slot->object;
        }
        table->drained += (size_t)1 << (table->depth - range->depth);
        cake__free(alloc, segment);
    }
    cake__free(alloc, table->directory);
    *table = (cake__key_table_t){0};
    return NULL;
}
