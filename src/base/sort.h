/* sort.h: sorting in place. The C library's qsort may allocate, which the seam does not allow. */
#ifndef CAKE_BASE_SORT_H
#define CAKE_BASE_SORT_H

#include "base/base.h"

/* As qsort: O(n log n) always, equal items end in any order, but in the same one wherever it runs. */
void cake__sort(void *items, size_t count, size_t size, int (*compare)(const void *a, const void *b));

/* This comparison orders values of the type uint64_t. */
static inline int cake__compare_u64(const void *left, const void *right)
{
    const uint64_t a = *(const uint64_t *)left, b = *(const uint64_t *)right;
    return (a > b) - (a < b);
}

#endif
