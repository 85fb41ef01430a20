/* The state is a matrix of four by four words. Each row is one vector, so one call of mix_columns() runs the function G
 * of RFC 7693, section 3.1, on all four columns. Rotating the rows turns the diagonals into columns. */
#include "base/blake2s.h"

#include "base/bytes.h"

#define BLOCK_BYTES 64u
#define ROUNDS      10
#define PARAMETERS  (UINT32_C(0x01010000) | CAKE__BLAKE2S_BYTES) /* The depth and the fanout are 1. */
#define INLINED     static inline __attribute__((always_inline))

typedef uint32_t words_t __attribute__((vector_size(16)));

static const words_t initial[2] = {{0x6a09e667, 0xbb67ae85, 0x3c6ef372, 0xa54ff53a},
                                   {0x510e527f, 0x9b05688c, 0x1f83d9ab, 0x5be0cd19}};

/* Each round reads the words of the block in another order (SIGMA in section 2.7). */
static const uint8_t schedule[ROUNDS][16] = {
    {0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15}, {14, 10, 4, 8, 9, 15, 13, 6, 1, 12, 0, 2, 11, 7, 5, 3},
    {11, 8, 12, 0, 5, 2, 15, 13, 10, 14, 3, 6, 7, 1, 9, 4}, {7, 9, 3, 1, 13, 12, 11, 14, 2, 6, 5, 10, 4, 0, 15, 8},
    {9, 0, 5, 7, 2, 4, 10, 15, 14, 1, 11, 12, 6, 8, 3, 13}, {2, 12, 6, 10, 0, 11, 8, 3, 4, 13, 7, 5, 15, 14, 1, 9},
    {12, 5, 1, 15, 14, 13, 4, 10, 0, 7, 6, 3, 9, 2, 8, 11}, {13, 11, 7, 14, 12, 1, 3, 9, 5, 0, 15, 4, 8, 6, 2, 10},
    {6, 15, 14, 9, 11, 3, 0, 8, 12, 2, 13, 7, 1, 4, 10, 5}, {10, 2, 8, 4, 7, 6, 1, 5, 15, 11, 9, 14, 3, 12, 13, 0}};

INLINED words_t rotate_bits(words_t words, unsigned bits)
{
    return words >> bits | words << (32 - bits);
}

INLINED words_t rotate_row(words_t row, unsigned by)
{
    return (words_t){row[by % 4], row[(by + 1) % 4], row[(by + 2) % 4], row[(by + 3) % 4]};
}

/* Returns every second word that `order` names, starting with column `first`. */
INLINED words_t gather_words(const uint8_t *block, const uint8_t *order, unsigned first)
{
    return (words_t){(uint32_t)cake__load_le(block + (size_t)4 * order[2 * first % 8], 4),
                     (uint32_t)cake__load_le(block + (size_t)4 * order[(2 * first + 2) % 8], 4),
                     (uint32_t)cake__load_le(block + (size_t)4 * order[(2 * first + 4) % 8], 4),
                     (uint32_t)cake__load_le(block + (size_t)4 * order[(2 * first + 6) % 8], 4)};
}

INLINED void mix_columns(words_t rows[4], words_t first, words_t second)
{
    rows[0] += first + rows[1];
    rows[3] = rotate_bits(rows[3] ^ rows[0], 16);
    rows[2] += rows[3];
    rows[1] = rotate_bits(rows[1] ^ rows[2], 12);
    rows[0] += second + rows[1];
    rows[3] = rotate_bits(rows[3] ^ rows[0], 8);
    rows[2] += rows[3];
    rows[1] = rotate_bits(rows[1] ^ rows[2], 7);
}

/* Row 1 is computed last and needed first, so it stays in place while the other rows rotate. */
INLINED void compress(words_t state[2], const uint8_t *block, uint64_t counted, bool is_last)
{
    const words_t counters = {(uint32_t)counted, (uint32_t)(counted >> 32), is_last ? UINT32_MAX : 0, 0};
    words_t rows[4] = {state[0], state[1], initial[0], initial[1] ^ counters};
#pragma GCC unroll 10
    for (int round = 0; round < ROUNDS; round++) {
        const uint8_t *order = schedule[round];
        mix_columns(rows, gather_words(block, order, 0), gather_words(block, order + 1, 0));
        rows[0] = rotate_row(rows[0], 3);
        rows[2] = rotate_row(rows[2], 1);
        rows[3] = rotate_row(rows[3], 2);
        mix_columns(rows, gather_words(block, order + 8, 3), gather_words(block, order + 9, 3));
        rows[0] = rotate_row(rows[0], 1);
        rows[2] = rotate_row(rows[2], 3);
        rows[3] = rotate_row(rows[3], 2);
    }
    state[0] ^= rows[0] ^ rows[2];
    state[1] ^= rows[1] ^ rows[3];
}

INLINED void digest_message(cake_slice_t message, uint8_t digest[CAKE__BLAKE2S_BYTES])
{
    words_t state[2] = {initial[0] ^ (words_t){PARAMETERS, 0, 0, 0}, initial[1]};
    size_t done = 0;
    do {
        uint8_t block[BLOCK_BYTES] = {0};
        const size_t len = (size_t)cake__min_u64(message.len - done, BLOCK_BYTES);
        if (len > 0)
            memcpy(block, (const uint8_t *)message.data + done, len);
        done += len;
        compress(state, block, done, done == message.len);
    } while (done < message.len);
#pragma GCC unroll 8
    for (size_t i = 0; i < 8; i++)
        cake__store_le(digest + 4 * i, state[i / 4][i % 4], 4);
}

#if defined(__x86_64__) && !defined(CAKE_NO_SIMD)
/* The same code needs a fifth fewer instructions with AVX. */
__attribute__((target("avx"))) static void digest_with_avx(cake_slice_t message, uint8_t digest[CAKE__BLAKE2S_BYTES])
{
    digest_message(message, digest);
}
#endif

void cake__blake2s(cake_slice_t message, uint8_t digest[CAKE__BLAKE2S_BYTES])
{
#if defined(__x86_64__) && !defined(CAKE_NO_SIMD)
    if (__builtin_cpu_supports("avx")) {
        digest_with_avx(message, digest);
        return;
    }
#endif
    digest_message(message, digest);
}
