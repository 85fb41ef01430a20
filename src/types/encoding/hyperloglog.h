/* hyperloglog.h: a sketch that estimates the number of distinct elements, with a standard error of 0.81%.
 *
 * The low 14 bits of an element's hash select a register. The element's *rank* is the position of the lowest 1 among
 * the other 50 bits, and each register keeps the highest rank that it has seen. The union of two sketches is therefore
 * the maximum of each register. The hash function and the string format are those of Redis:
 *
 *      "HYLL" | u8 encoding | 3 unused bytes | u64 cached count, whose top bit means stale | registers
 *
 *      dense (0)    6 bits for each register, starting at the lowest bit of each byte
 *      sparse (1)   00nnnnnn            n + 1 empty registers
 *                   01nnnnnn nnnnnnnn   n + 1 empty registers
 *                   1rrrrrnn            n + 1 registers with the rank r + 1
 *
 * The cached count is ignored and is always written as stale, so that counting never has to write. */
#ifndef CAKE_TYPES_HYPERLOGLOG_H
#define CAKE_TYPES_HYPERLOGLOG_H

#include "base/base.h"

#define CAKE__HLL_REGISTERS  16384u
#define CAKE__HLL_RANK_MAX   51u
#define CAKE__HLL_STRING_MAX (16u + CAKE__HLL_REGISTERS * 6 / 8)

/* A zeroed sketch is empty. Invariant: no rank exceeds CAKE__HLL_RANK_MAX. */
typedef struct cake__hll {
    uint8_t ranks[CAKE__HLL_REGISTERS];
} cake__hll_t;

typedef enum cake__hll_status { CAKE__HLL_VALID, CAKE__HLL_WRONG_HEADER, CAKE__HLL_CORRUPT } cake__hll_status_t;

/* Returns whether the sketch has changed. */
bool cake__hll_add(cake__hll_t *hll, cake_slice_t element);
int64_t cake__hll_count(const cake__hll_t *hll);
/* Adds the elements of an untrusted string to the sketch. If the string is corrupt, some may have been added. */
cake__hll_status_t cake__hll_merge_string(cake__hll_t *hll, cake_slice_t string);
/* Writes the sketch as a string, which is sparse if that needs at most 3000 bytes. Returns the length. */
size_t cake__hll_encode(const cake__hll_t *hll, uint8_t out[CAKE__HLL_STRING_MAX]);

/* The next two functions change a dense string without decoding all of it. Adding returns whether it has changed. */
bool cake__hll_is_dense(cake_slice_t string);
bool cake__hll_add_dense(uint8_t string[CAKE__HLL_STRING_MAX], cake_slice_t element);

/* Raises a register to at least this rank. Returns whether the register has changed. */
static inline bool cake__hll_raise(cake__hll_t *hll, size_t index, unsigned rank)
{
    const uint8_t old_rank = hll->ranks[index], new_rank = (uint8_t)cake__min_u64(rank, CAKE__HLL_RANK_MAX);
    hll->ranks[index] = new_rank > old_rank ? new_rank : old_rank;
    return new_rank > old_rank;
}

/* Returns the first register from this index on that is not empty, or CAKE__HLL_REGISTERS. */
size_t cake__hll_next(const cake__hll_t *hll, size_t index);

#endif
