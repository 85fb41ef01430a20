#include "types/encoding/hyperloglog.h"

#include "base/bytes.h"

#define INDEX_BITS       14u
#define HEADER_BYTES     16u
#define ENCODING_AT      4u
#define SPARSE_BYTES_MAX 3000u
#define SPARSE_RANK_MAX  32u
#define SHORT_GAP_MAX    64u
#define RUN_MAX          4u
#define LONG_GAP         0x40u
#define RUN              0x80u
#define STALE            0x80u

enum { DENSE, SPARSE };

/* This is MurmurHash64A with the seed that Redis uses. Stored sketches depend on it, so it can never change. */
static uint64_t hash_element(cake_slice_t element)
{
    const uint64_t factor = UINT64_C(0xc6a4a7935bd1e995);
    const uint8_t *bytes = element.data;
    uint64_t hash = UINT64_C(0xadc83b19) ^ (element.len * factor), tail = 0;
    size_t at = 0;
    for (; element.len - at >= sizeof hash; at += sizeof hash) {
        const uint64_t word = cake__load_le(bytes + at, sizeof hash) * factor;
        hash = (hash ^ ((word ^ (word >> 47)) * factor)) * factor;
    }
    for (size_t i = element.len; i > at; i--)
        tail = tail << 8 | bytes[i - 1];
    if (at < element.len)
        hash = (hash ^ tail) * factor;
    hash = (hash ^ (hash >> 47)) * factor;
    return hash ^ (hash >> 47);
}

static unsigned rank_of_hash(uint64_t hash)
{
    return hash >> INDEX_BITS == 0 ? CAKE__HLL_RANK_MAX : (unsigned)__builtin_ctzll(hash >> INDEX_BITS) + 1;
}

bool cake__hll_add(cake__hll_t *hll, cake_slice_t element)
{
    const uint64_t hash = hash_element(element);
    return cake__hll_raise(hll, hash % CAKE__HLL_REGISTERS, rank_of_hash(hash));
}

size_t cake__hll_next(const cake__hll_t *hll, size_t index)
{
    while (index + sizeof(uint64_t) <= CAKE__HLL_REGISTERS && cake__load_le(hll->ranks + index, sizeof(uint64_t)) == 0)
        index += sizeof(uint64_t);
    while (index < CAKE__HLL_REGISTERS && hll->ranks[index] == 0)
        index++;
    return index;
}

/* ---- Estimation -----------------------------------------------------------------------------------------------------
 * This is the improved estimator of Otmar Ertl, "New cardinality estimation algorithms for HyperLogLog sketches". It
 * needs no tables of corrections. The paper also corrects for registers at the highest rank, which matters only near
 * 2^64 elements and is left out. */

/* Returns x + x^2 + 2 x^4 + 4 x^8 + ..., the contribution of the empty registers. Their share x must be below 1. */
static double empty_register_term(double x)
{
    double sum = x, previous = -1, weight = 1;
    while (sum != previous) {
        previous = sum;
        x *= x;
        sum += x * weight;
        weight *= 2;
    }
    return sum;
}

int64_t cake__hll_count(const cake__hll_t *hll)
{
    const double registers = CAKE__HLL_REGISTERS, alpha = 0.72134752044448170368; /* This is 1 / (2 ln 2). */
    uint32_t histogram[CAKE__HLL_RANK_MAX + 1] = {0};
    uint32_t empty = CAKE__HLL_REGISTERS;
    for (size_t i = 0; (i = cake__hll_next(hll, i)) < CAKE__HLL_REGISTERS; i++, empty--)
        histogram[hll->ranks[i]]++;
    if (empty == CAKE__HLL_REGISTERS)
        return 0;
    double sum = 0;
    for (size_t rank = CAKE__HLL_RANK_MAX; rank > 0; rank--)
        sum = (sum + histogram[rank]) / 2;
    const double estimate = alpha * registers * registers / (sum + registers * empty_register_term(empty / registers));
    return estimate < 0x1p63 ? (int64_t)(estimate + 0.5) : INT64_MAX;
}

/* ---- Strings ----------------------------------------------------------------------------------------------------- */

/* Three bytes hold four registers. */
static void merge_dense(cake__hll_t *hll, const uint8_t *bytes)
{
    for (size_t i = 0; i < CAKE__HLL_REGISTERS; i += 4, bytes += 3) {
        const unsigned group = bytes[0] | (unsigned)bytes[1] << 8 | (unsigned)bytes[2] << 16;
        for (unsigned j = 0; j < 4; j++)
            (void)cake__hll_raise(hll, i + j, group >> 6 * j & 63);
    }
}

bool cake__hll_is_dense(cake_slice_t string)
{
    return string.len == CAKE__HLL_STRING_MAX && memcmp(string.data, "HYLL", ENCODING_AT) == 0 &&
           ((const uint8_t *)string.data)[ENCODING_AT] == DENSE;
}

bool cake__hll_add_dense(uint8_t string[CAKE__HLL_STRING_MAX], cake_slice_t element)
{
    const uint64_t hash = hash_element(element);
    const unsigned index = hash % CAKE__HLL_REGISTERS, shift = index % 4 * 6, rank = rank_of_hash(hash);
    uint8_t *bytes = string + HEADER_BYTES + index / 4 * 3;
    unsigned group = bytes[0] | (unsigned)bytes[1] << 8 | (unsigned)bytes[2] << 16;
    if ((group >> shift & 63) >= rank)
        return false;
    group = (group & ~(63u << shift)) | rank << shift;
    for (unsigned i = 0; i < 3; i++)
        bytes[i] = (uint8_t)(group >> 8 * i);
    string[HEADER_BYTES - 1] |= STALE;
    return true;
}

static bool merge_sparse(cake__hll_t *hll, cake__reader_t reader)
{
    size_t index = 0;
    while (cake__reader_left(&reader) > 0) {
        const unsigned code = cake__get_u8(&reader);
        const size_t count = 1 + (code >= RUN        ? code % RUN_MAX
                                  : code >= LONG_GAP ? (code - LONG_GAP) << 8 | cake__get_u8(&reader)
                                                     : code);
        if (count > CAKE__HLL_REGISTERS - index)
            return false;
        for (size_t i = 0; code >= RUN && i < count; i++)
            (void)cake__hll_raise(hll, index + i, (code - RUN) / RUN_MAX + 1);
        index += count;
    }
    return reader.err == 0 && index == CAKE__HLL_REGISTERS;
}

cake__hll_status_t cake__hll_merge_string(cake__hll_t *hll, cake_slice_t string)
{
    const uint8_t *bytes = string.data;
    if (string.len < HEADER_BYTES || memcmp(bytes, "HYLL", ENCODING_AT) != 0)
        return CAKE__HLL_WRONG_HEADER;
    if (bytes[ENCODING_AT] == SPARSE)
        return merge_sparse(hll, cake__reader(bytes + HEADER_BYTES, string.len - HEADER_BYTES)) ? CAKE__HLL_VALID
                                                                                                : CAKE__HLL_CORRUPT;
    if (!cake__hll_is_dense(string))
        return CAKE__HLL_WRONG_HEADER;
    merge_dense(hll, bytes + HEADER_BYTES);
    return CAKE__HLL_VALID;
}

/* Returns the length of the string, or 0 if the sketch has to be dense. */
static size_t encode_sparse(const cake__hll_t *hll, uint8_t *out)
{
    size_t len = HEADER_BYTES;
    for (size_t index = 0, count; index < CAKE__HLL_REGISTERS; index += count) {
        const unsigned rank = hll->ranks[index];
        count = rank == 0 ? cake__hll_next(hll, index) - index : 1;
        while (count < RUN_MAX && index + count < CAKE__HLL_REGISTERS && hll->ranks[index + count] == rank)
            count++;
        if (count > SHORT_GAP_MAX)
            out[len++] = (uint8_t)(LONG_GAP + ((count - 1) >> 8));
        out[len++] = (uint8_t)((rank == 0 ? 0 : RUN + (rank - 1) * RUN_MAX) + count - 1);
        if (rank > SPARSE_RANK_MAX || len > SPARSE_BYTES_MAX)
            return 0;
    }
    return len;
}

size_t cake__hll_encode(const cake__hll_t *hll, uint8_t out[CAKE__HLL_STRING_MAX])
{
    static const uint8_t header[HEADER_BYTES] = {'H', 'Y', 'L', 'L', SPARSE, [HEADER_BYTES - 1] = STALE};
    memcpy(out, header, sizeof header);
    const size_t len = encode_sparse(hll, out);
    if (len > 0)
        return len;
    out[ENCODING_AT] = DENSE;
    uint8_t *to = out + HEADER_BYTES;
    for (const uint8_t *ranks = hll->ranks; ranks < hll->ranks + CAKE__HLL_REGISTERS; ranks += 4) {
        *to++ = (uint8_t)(ranks[0] | ranks[1] << 6);
        *to++ = (uint8_t)(ranks[1] >> 2 | ranks[2] << 4);
        *to++ = (uint8_t)(ranks[2] >> 4 | ranks[3] << 2);
    }
    return CAKE__HLL_STRING_MAX;
}
