/* bits.h treats an array of 64-bit words as a set of small numbers. */
#ifndef CAKE_BASE_BITS_H
#define CAKE_BASE_BITS_H

#include <stdbool.h>
#include <stddef.h>
#include <stdint.h>

static inline bool cake__bits_have(const uint64_t *words, size_t number)
{
    return (words[number / 64] >> number % 64 & 1) != 0;
}

static inline void cake__bits_set(uint64_t *words, size_t number, bool is_member)
{
    words[number / 64] = (words[number / 64] & ~(UINT64_C(1) << number % 64)) | (uint64_t)is_member << number % 64;
}

#endif
