/* quick_hash.h: a hash for tables in memory. Unlike cake__hash_bytes, it is never stored or sent to another node. */
#ifndef CAKE_BASE_QUICK_HASH_H
#define CAKE_BASE_QUICK_HASH_H

#include "base/bytes.h"
#include "base/map.h"

#define CAKE__QUICK_HASH_BLOCK 16u

/* The sum keeps the earlier blocks in the result when one of the factors is zero. */
static inline uint64_t cake__quick_hash_block(uint64_t hash, const uint8_t *block)
{
    const uint64_t first = cake__load_le(block, 8) ^ UINT64_C(0xd6e8feb86659fd93);
    const uint64_t second = cake__load_le(block + 8, 8) ^ hash;
    __extension__ const unsigned __int128 product = (unsigned __int128)first * second;
    return ((uint64_t)product ^ (uint64_t)(product >> 64)) + first + second;
}

/* The last block may overlap the previous one. The hash does not resist keys that were chosen to collide. */
static inline uint64_t cake__quick_hash(cake_slice_t key)
{
    const uint8_t *bytes = key.data;
    uint64_t hash = UINT64_C(0x9e3779b97f4a7c15) * key.len;
    if (key.len <= CAKE__QUICK_HASH_BLOCK)
        return cake__hash_bytes(bytes, key.len);
    for (size_t at = 0; at < key.len - CAKE__QUICK_HASH_BLOCK; at += CAKE__QUICK_HASH_BLOCK)
        hash = cake__quick_hash_block(hash, bytes + at);
    return cake__mix64(cake__quick_hash_block(hash, bytes + key.len - CAKE__QUICK_HASH_BLOCK));
}

#endif
