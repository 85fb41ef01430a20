/* histogram.h records durations in a cake_histogram_t. Its bounds are powers of two, so recording needs no search. */
#ifndef CAKE_STORE_HISTOGRAM_H
#define CAKE_STORE_HISTOGRAM_H

#include <datacake/store.h>

/* Records `count` events that each took `ns` nanoseconds. */
static inline void cake__histogram_record(cake_histogram_t *histogram, uint64_t ns, uint64_t count)
{
    const uint64_t us = ns / 1000;
    const int bits = us == 0 ? 0 : 64 - __builtin_clzll(us);
    histogram->counts[bits < CAKE_HISTOGRAM_BUCKETS ? bits : CAKE_HISTOGRAM_BUCKETS - 1] += count;
    histogram->sum_ns += ns * count;
}

#endif
