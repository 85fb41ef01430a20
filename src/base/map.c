#include "base/map.h"

#include "base/quick_hash.h"

#define CLEARED_SLOTS_MAX 4096u

uint64_t cake__hash_bytes(const void *data, size_t len)
{
    const uint8_t *at = data;
    uint64_t hash = UINT64_C(0x9e3779b97f4a7c15) ^ len;
    for (; len >= 8; at += 8, len -= 8) {
        uint64_t word;
        memcpy(&word, at, 8);
        hash = cake__mix64(hash ^ word) * UINT64_C(0x9e3779b97f4a7c15);
    }
    uint64_t tail = 0;
    if (len > 0 && at != data && __BYTE_ORDER__ == __ORDER_LITTLE_ENDIAN__) {
        memcpy(&tail, at + len - 8, 8); /* one load; a copy of any length is a call, whose bytes are waited for */
        tail >>= 64 - 8 * len;
    } else {
        for (size_t i = 0; i < len; i++)
            tail |= (uint64_t)at[i] << 8 * i;
    }
    return cake__mix64(hash ^ tail ^ ((uint64_t)len << 56));
}

void cake__map_init(cake__map_t *map, const cake_alloc_t *alloc)
{
    *map = (cake__map_t){.alloc = alloc};
}

void cake__map_init_unordered(cake__map_t *map, const cake_alloc_t *alloc)
{
    const uint64_t seed = cake__mix64(cake__mix64((uintptr_t)map) ^ (uintptr_t)&cake__libc_alloc);
    *map = (cake__map_t){.alloc = alloc, .seed = seed, .is_unordered = true};
}

void cake__map_seed(cake__map_t *map, uint64_t seed)
{
    CAKE_ASSERT(map->count == 0);
    map->seed = seed;
}

void cake__map_free(cake__map_t *map)
{
    if (map->alloc != NULL)
        cake__free(map->alloc, map->slots);
    map->slots = NULL;
    map->count = map->capacity = 0;
}

void cake__map_clear(cake__map_t *map)
{
    if (map->capacity > 8 * (map->count + 1) || map->capacity > CLEARED_SLOTS_MAX)
        cake__map_free(map);
    else if (map->count > 0)
        memset(map->slots, 0, map->capacity * sizeof *map->slots);
    map->count = 0;
}

/* A number is a key without data whose length field holds it: one slot type serves both. */
static bool same_key(cake_slice_t a, cake_slice_t b)
{
    if (a.len != b.len || (a.data == NULL) != (b.data == NULL))
        return false;
    return a.data == NULL || memcmp(a.data, b.data, a.len) == 0;
}

static uint64_t hash_of(cake_slice_t key)
{
    uint64_t hash = key.data == NULL ? cake__mix64(key.len ^ UINT64_C(0x9e3779b97f4a7c15)) : cake__quick_hash(key);
    return hash == 0 ? 1 : hash;
}

/* Both factors contain a secret. Otherwise a client could make one of them 0, and the other one would not matter. */
static inline uint64_t absorb_words(uint64_t hash, uint64_t secret, uint64_t first, uint64_t second)
{
    const unsigned __int128 product = (unsigned __int128)(first ^ secret) * (second ^ hash);
    return (uint64_t)product ^ (uint64_t)(product >> 64);
}

/* The last block of a key may overlap the previous block. */
static uint64_t seeded_hash(uint64_t seed, cake_slice_t key)
{
    const uint64_t secret = (seed << 32 | seed >> 32) * UINT64_C(0x9e3779b97f4a7c15);
    const uint8_t *bytes = key.data;
    uint64_t hash = seed, first = 0, second = 0;
    if (bytes == NULL) {
        first = key.len;
    } else if (key.len < 8) {
        for (size_t i = 0; i < key.len; i++)
            first = first << 8 | bytes[i];
    } else {
        for (size_t at = 0; at + 16 < key.len; at += 16)
            hash = absorb_words(hash, secret, cake__load_le(bytes + at, 8), cake__load_le(bytes + at + 8, 8));
        first = cake__load_le(key.len < 16 ? bytes : bytes + key.len - 16, 8);
        second = cake__load_le(bytes + key.len - 8, 8);
    }
    hash = absorb_words(seed, secret, absorb_words(hash, secret, first, second), key.len);
    return hash == 0 ? 1 : hash;
}

static uint64_t hash_in(const cake__map_t *map, cake_slice_t key)
{
    return map->seed != 0 ? seeded_hash(map->seed, key) : hash_of(key);
}

/* The slot of the key, or the empty slot where it belongs. */
static cake__map_slot_t *find(const cake__map_t *map, cake_slice_t key, uint64_t hash)
{
    size_t mask = map->capacity - 1;
    for (size_t i = hash & mask;; i = (i + 1) & mask) {
        cake__map_slot_t *slot = &map->slots[i];
        if (slot->hash == 0 || (slot->hash == hash && same_key(slot->key, key)))
            return slot;
    }
}

static int resize(cake__map_t *map, size_t capacity)
{
    cake__map_slot_t *slots = cake__calloc(map->alloc, capacity, sizeof *slots);
    if (slots == NULL)
        return CAKE_ENOMEM;
    cake__map_t resized = *map;
    resized.slots = slots;
    resized.capacity = capacity;
    for (size_t i = 0; i < map->capacity; i++) {
        if (map->slots[i].hash != 0)
            *find(&resized, map->slots[i].key, map->slots[i].hash) = map->slots[i];
    }
    cake__free(map->alloc, map->slots);
    *map = resized;
    return 0;
}

/* Removals never resize, so that a loop may remove entries. The next new key shrinks a large map that is mostly
 * empty. */
static size_t capacity_for_new_key(const cake__map_t *map)
{
    size_t capacity = map->capacity;
    if ((map->count + 1) * 4 > capacity * 3)
        return capacity == 0 ? 8 : capacity * 2;
    while (capacity > CLEARED_SLOTS_MAX && map->count * 4 < capacity)
        capacity /= 2;
    return capacity;
}

/* Only a new key may need room: replacing never fails. */
static int put(cake__map_t *map, cake_slice_t key, void *value)
{
    CAKE_ASSERT(value != NULL);
    uint64_t hash = hash_in(map, key);
    cake__map_slot_t *slot = map->capacity == 0 ? NULL : find(map, key, hash);
    bool is_new = slot == NULL || slot->hash == 0;
    const size_t capacity = is_new ? capacity_for_new_key(map) : map->capacity;
    if (capacity != map->capacity) {
        int err = resize(map, capacity);
        if (err != 0 && capacity > map->capacity)
            return err;
        slot = find(map, key, hash);
    }
    map->count += is_new;
    *slot = (cake__map_slot_t){hash, key, value};
    return 0;
}

static void *get(const cake__map_t *map, cake_slice_t key)
{
    return map->count == 0 ? NULL : find(map, key, hash_in(map, key))->value;
}

static void *take(cake__map_t *map, cake_slice_t key)
{
    if (map->count == 0)
        return NULL;
    cake__map_slot_t *slot = find(map, key, hash_in(map, key));
    if (slot->hash == 0)
        return NULL;
    void *value = slot->value;
    size_t mask = map->capacity - 1, hole = (size_t)(slot - map->slots);
    for (size_t i = (hole + 1) & mask; map->slots[i].hash != 0; i = (i + 1) & mask) {
        size_t home = map->slots[i].hash & mask;
        bool may_move = ((i - home) & mask) >= ((i - hole) & mask);
        if (may_move) {
            map->slots[hole] = map->slots[i];
            hole = i;
        }
    }
    map->slots[hole] = (cake__map_slot_t){0};
    map->count--;
    return value;
}

/* An empty byte key still has a place of its own, apart from the number 0. */
static cake_slice_t bytes_key(cake_slice_t key)
{
    return key.data == NULL ? cake__slice("", 0) : key;
}

int cake__map_put(cake__map_t *map, cake_slice_t key, void *value)
{
    return put(map, bytes_key(key), value);
}

void *cake__map_get(const cake__map_t *map, cake_slice_t key)
{
    return get(map, bytes_key(key));
}

void cake__map_prefetch(const cake__map_t *map, cake_slice_t key)
{
    if (map->count > 0)
        __builtin_prefetch(&map->slots[hash_in(map, bytes_key(key)) & (map->capacity - 1)]);
}

void *cake__map_remove(cake__map_t *map, cake_slice_t key)
{
    return take(map, bytes_key(key));
}

int cake__map_put_u64(cake__map_t *map, uint64_t key, void *value)
{
    return put(map, cake__slice(NULL, (size_t)key), value);
}

void *cake__map_get_u64(const cake__map_t *map, uint64_t key)
{
    return get(map, cake__slice(NULL, (size_t)key));
}

void *cake__map_remove_u64(cake__map_t *map, uint64_t key)
{
    return take(map, cake__slice(NULL, (size_t)key));
}

void *cake__map_next(const cake__map_t *map, size_t *cursor)
{
    CAKE_ASSERT(!map->is_unordered);
    while (*cursor < map->capacity) {
        cake__map_slot_t *slot = &map->slots[(*cursor)++];
        if (slot->hash != 0)
            return slot->value;
    }
    return NULL;
}
