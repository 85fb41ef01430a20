#include "types/dataset/checksum.h"

#define XXH_INLINE_ALL
#include <xxhash.h>

#define BLOCK_BYTES 1024u

_Static_assert(CAKE__INLINE_STRING_MAX <= BLOCK_BYTES, "a string without a body must be a single block");

static uint64_t hash_bytes(cake_slice_t bytes, uint64_t seed)
{
    return XXH3_64bits_withSeed(bytes.data == NULL ? "" : bytes.data, bytes.len, seed);
}

/* The result is that of the seed 0, but the constant seed saves instructions. */
static uint64_t hash_unseeded(cake_slice_t bytes)
{
    return XXH3_64bits(bytes.data == NULL ? "" : bytes.data, bytes.len);
}

uint64_t cake__checksum_blocks(cake_slice_t string, size_t from, size_t to)
{
    uint64_t sum = 0;
    for (size_t at = from - from % BLOCK_BYTES; at < to && at < string.len; at += BLOCK_BYTES) {
        const size_t len = (size_t)cake__min_u64(string.len - at, BLOCK_BYTES);
        sum += hash_bytes(cake__slice((const char *)string.data + at, len), at / BLOCK_BYTES);
    }
    return sum;
}

uint64_t cake__checksum_member(const cake__scored_t *member)
{
    return hash_bytes(member->value, hash_bytes(member->name, member->expires_ms));
}

uint64_t cake__checksum_name(cake_slice_t key)
{
    return hash_unseeded(key) | 1;
}

uint64_t cake__checksum_weight(const cake__object_t *object)
{
    const cake__collection_t *collection = cake__object_collection(object);
    return collection != NULL ? collection->weight : cake__checksum_name(cake__object_key(object));
}

static uint64_t sum_value(const cake__object_t *object)
{
    uint64_t sum = 0;
    if (cake__object_has_body(object))
        return cake__object_body(object)->checksum;
    if (object->kind == CAKE__KEY_STRING) {
        const cake_slice_t string = cake__object_string(object);
        return string.len == 0 ? 0 : hash_unseeded(string);
    }
    for (cake__order_walk_t walk = cake__object_walk(object); walk.left > 0;)
        sum += cake__checksum_member(cake__order_next(&walk));
    return sum;
}

uint64_t cake__checksum_header(const cake__object_t *object)
{
    return cake__mix64(cake__object_expiry(object) ^ cake__mix64(object->kind + 1u));
}

uint64_t cake__checksum_value(const cake__object_t *object)
{
    return sum_value(object) + cake__checksum_header(object);
}

uint64_t cake__dataset_checksum(const cake__dataset_t *dataset)
{
    uint8_t sums[CAKE__DATASET_DBS * sizeof(uint64_t)];
    for (size_t db = 0; db < CAKE__DATASET_DBS; db++)
        cake__store_le(sums + db * sizeof(uint64_t), dataset->dbs[db]->checksum, sizeof(uint64_t));
    return XXH3_64bits(sums, sizeof sums);
}
