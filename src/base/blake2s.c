#include "base/blake2s.h"

#include "base/bytes.h"

#define BLOCK_BYTES 64u
#define ROUNDS      10u

/* These are the initialization vector and the message schedule of RFC 7693, sections 2.6 and 2.7. */
static const uint32_t initial[8] = {0x6a09e667, 0xbb67ae85, 0x3c6ef372, 0xa54ff53a,
                                    0x510e527f, 0x9b05688c, 0x1f83d9ab, 0x5be0cd19};
static const uint8_t schedule[ROUNDS][16] = {
    {0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15}, {14, 10, 4, 8, 9, 15, 13, 6, 1, 12, 0, 2, 11, 7, 5, 3},
    {11, 8, 12, 0, 5, 2, 15, 13, 10, 14, 3, 6, 7, 1, 9, 4}, {7, 9, 3, 1, 13, 12, 11, 14, 2, 6, 5, 10, 4, 0, 15, 8},
    {9, 0, 5, 7, 2, 4, 10, 15, 14, 1, 11, 12, 6, 8, 3, 13}, {2, 12, 6, 10, 0, 11, 8, 3, 4, 13, 7, 5, 15, 14, 1, 9},
    {12, 5, 1, 15, 14, 13, 4, 10, 0, 7, 6, 3, 9, 2, 8, 11}, {13, 11, 7, 14, 12, 1, 3, 9, 5, 0, 15, 4, 8, 6, 2, 10},
    {6, 15, 14, 9, 11, 3, 0, 8, 12, 2, 13, 7, 1, 4, 10, 5}, {10, 2, 8, 4, 7, 6, 1, 5, 15, 11, 9, 14, 3, 12, 13, 0}};

/* The function G of section 3.1 mixes two words of the block into four words of the work vector. As a macro, it lets
 * the vector stay in registers, and it needs no calls in an unoptimized build. */
#define ROTATED(word, bits) ((word) >> (bits) | (word) << (32 - (bits)))
#define HALF_MIX(a, b, c, d, word, first_bits, second_bits)                                                            \
    ((a) += (b) + (word), (d) = ROTATED((d) ^ (a), first_bits), (c) += (d), (b) = ROTATED((b) ^ (c), second_bits))
#define MIX(a, b, c, d, first, second) (HALF_MIX(a, b, c, d, first, 16, 12), HALF_MIX(a, b, c, d, second, 8, 7))

/* The function F of section 3.2 adds one block to the state. `total_bytes` includes the input in this block. */
static void compress(uint32_t state[8], const uint8_t *block, uint64_t total_bytes, bool is_last)
{
    uint32_t words[16], v[16];
    for (size_t i = 0; i < 16; i++)
        words[i] = (uint32_t)cake__load_le(block + 4 * i, 4);
    memcpy(v, state, sizeof initial);
    memcpy(v + 8, initial, sizeof initial);
    v[12] ^= (uint32_t)total_bytes;
    v[13] ^= (uint32_t)(total_bytes >> 32);
    v[14] ^= is_last ? UINT32_MAX : 0;
#pragma GCC unroll 10
    for (size_t round = 0; round < ROUNDS; round++) {
        const uint8_t *order = schedule[round];
        MIX(v[0], v[4], v[8], v[12], words[order[0]], words[order[1]]);
        MIX(v[1], v[5], v[9], v[13], words[order[2]], words[order[3]]);
        MIX(v[2], v[6], v[10], v[14], words[order[4]], words[order[5]]);
        MIX(v[3], v[7], v[11], v[15], words[order[6]], words[order[7]]);
        MIX(v[0], v[5], v[10], v[15], words[order[8]], words[order[9]]);
        MIX(v[1], v[6], v[11], v[12], words[order[10]], words[order[11]]);
        MIX(v[2], v[7], v[8], v[13], words[order[12]], words[order[13]]);
        MIX(v[3], v[4], v[9], v[14], words[order[14]], words[order[15]]);
    }
    for (size_t i = 0; i < 8; i++)
        state[i] ^= v[i] ^ v[i + 8];
}

void cake__blake2s(cake_slice_t input, uint8_t digest[CAKE__BLAKE2S_BYTES])
{
    const uint8_t *bytes = input.data;
    uint8_t last[BLOCK_BYTES] = {0};
    uint32_t state[8];
    size_t done = 0;
    memcpy(state, initial, sizeof state);
    state[0] ^= 0x01010000 | CAKE__BLAKE2S_BYTES; /* The parameters are a depth of 1, a fanout of 1 and no key. */
    for (; input.len - done > BLOCK_BYTES; done += BLOCK_BYTES)
        compress(state, bytes + done, done + BLOCK_BYTES, false);
    if (input.len > 0)
        memcpy(last, bytes + done, input.len - done);
    compress(state, last, input.len, true);
    for (size_t i = 0; i < 8; i++)
        cake__store_le(digest + 4 * i, state[i], 4);
}
