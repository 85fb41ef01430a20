#include "types/dataset/checksum.h"

#define XXH_INLINE_ALL
#include <xxhash.h>

#define BLOCK_BYTES CAKE__CHECKSUM_BLOCK_BYTES

static uint64_t hash_bytes(cake_slice_t bytes, uint64_t seed)
{
    return XXH3_64bits_withSeed(bytes.data == NULL ? "" : bytes.data, bytes.len, seed);
}

/* The result is that of the seed 0, but the constant seed saves instructions. */
static uint64_t hash_unseeded(cake_slice_t bytes)
{
    return XXH3_64bits(bytes.data == NULL ? "" : bytes.data, bytes.len);
}

/* Returns the sum over the blocks that start before `to`, beginning with the block that contains `from`. */
static uint64_t sum_blocks(cake_slice_t string, size_t from, size_t to)
{
    uint64_t sum = 0;
    for (size_t at = from - from % BLOCK_BYTES; at < to; at += BLOCK_BYTES) {
        const size_t len = (size_t)cake__min_u64(string.len - at, BLOCK_BYTES);
        sum += hash_bytes(cake__slice((const char *)string.data + at, len), at / BLOCK_BYTES);
    }
    return sum;
}

static uint64_t sum_string(cake_slice_t string)
{
    if (cake__checksum_trailer_bytes(string.len) == 0)
        return string.len == 0 ? 0 : hash_unseeded(string);
    return cake__load_le((const uint8_t *)string.data + string.len, sizeof(uint64_t));
}

/* A patch that changes the length moves the tail, so the blocks of the tail change too. */
void cake__checksum_seal_string(char *string, size_t len, const cake__effect_t *effect, cake_slice_t before)
{
    const size_t head = (size_t)effect->head, tail = len == before.len ? (size_t)effect->tail : 0;
    uint64_t sum = sum_blocks(cake__slice(string, len), head, len - tail);
    if (head + tail > 0)
        sum += sum_string(before) - sum_blocks(before, head, before.len - tail);
    cake__store_le((uint8_t *)string + len, sum, sizeof sum);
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
    return object->kind == CAKE__KEY_STRING ? cake__checksum_name(cake__object_key(object))
                                            : object->collection->weight;
}

uint64_t cake__checksum_value(const cake__object_t *object)
{
    const uint64_t sum =
        object->kind == CAKE__KEY_STRING ? sum_string(cake__object_string(object)) : object->collection->checksum;
    return sum + cake__mix64(object->expires_ms ^ cake__mix64(object->kind + 1u));
}

uint64_t cake__dataset_checksum(const cake__dataset_t *dataset)
{
    uint8_t sums[CAKE__DATASET_DBS * sizeof(uint64_t)];
    for (size_t db = 0; db < CAKE__DATASET_DBS; db++)
        cake__store_le(sums + db * sizeof(uint64_t), dataset->dbs[db]->checksum, sizeof(uint64_t));
    return XXH3_64bits(sums, sizeof sums);
}
