/* callers.h: which threads are at something that another may close. Each enters before it touches the thing, and
 * leaves with its last touch. Once it is shut nobody enters, and when nobody is left it may be freed. Leaving wakes
 * nobody: who waits for it shuts it again, a moment later. Nor does anybody enter in a forked process, where the other
 * threads are missing. */
#ifndef CAKE_BASE_CALLERS_H
#define CAKE_BASE_CALLERS_H

#include <stdatomic.h>

#include "base/base.h"

#define CAKE__CALLERS_SHUT (UINT32_C(1) << 31)

typedef struct cake__callers {
    atomic_uint count;   /* of those inside, and CAKE__CALLERS_SHUT */
    const bool *is_here; /* the environment's; NULL: it can't tell */
} cake__callers_t;

static inline void cake__callers_leave(cake__callers_t *callers)
{
    atomic_fetch_sub_explicit(&callers->count, 1, memory_order_release);
}

/* 0, or CAKE_ECLOSED: then there is nothing to leave. */
static inline int cake__callers_enter(cake__callers_t *callers)
{
    if (callers->is_here != NULL && !*callers->is_here)
        return CAKE_ECLOSED;
    if (atomic_fetch_add_explicit(&callers->count, 1, memory_order_acquire) < CAKE__CALLERS_SHUT)
        return 0;
    cake__callers_leave(callers);
    return CAKE_ECLOSED;
}

/* Adds a reference for a caller that has already entered. Unlike entering again, this also works after a shutdown. */
static inline void cake__callers_retain(cake__callers_t *callers)
{
    atomic_fetch_add_explicit(&callers->count, 1, memory_order_relaxed);
}

/* True: nobody is inside. */
static inline bool cake__callers_shut(cake__callers_t *callers)
{
    return (atomic_fetch_or(&callers->count, CAKE__CALLERS_SHUT) & ~CAKE__CALLERS_SHUT) == 0;
}

#endif
