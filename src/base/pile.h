/* pile.h: room for many small things that all end together, one behind the other. malloc keeps only a few freed blocks
 * of a size at hand, and has to search for more.
 *
 * It may lack room for anything, so nothing here can fail: it grows to what was asked of it the last time. */
#ifndef CAKE_BASE_PILE_H
#define CAKE_BASE_PILE_H

#include "base/base.h"

#define CAKE__PILE_LEAST (8u << 10) /* bytes: for less there is none */
#define CAKE__PILE_MAX   (1u << 20)

/* Zeroes: it has no room. */
typedef struct cake__pile {
    uint8_t *data;
    size_t size, used, asked;
} cake__pile_t;

/* From the allocator if the pile has no room. NULL: no memory. */
static inline void *cake__pile_take(cake__pile_t *pile, const cake_alloc_t *alloc, size_t size)
{
    size_t taken = size + -size % sizeof(uint64_t);
    pile->asked += size <= CAKE__PILE_LEAST ? taken : 0;
    if (size > CAKE__PILE_LEAST || taken > pile->size - pile->used)
        return cake__malloc(alloc, size);
    pile->used += taken;
    return pile->data + pile->used - taken;
}

static inline bool cake__pile_has(const cake__pile_t *pile, const void *block)
{
    return (uintptr_t)block - (uintptr_t)pile->data < pile->used;
}

/* What was taken, or any block of the allocator, or NULL. */
static inline void cake__pile_give(const cake__pile_t *pile, const cake_alloc_t *alloc, void *block)
{
    if (!cake__pile_has(pile, block))
        cake__free(alloc, block);
}

/* Once all is given back. */
static inline void cake__pile_clear(cake__pile_t *pile, const cake_alloc_t *alloc)
{
    if (pile->asked > cake__max_u64(pile->size, CAKE__PILE_LEAST) && pile->size < CAKE__PILE_MAX) {
        size_t size = (size_t)cake__min_u64(2 * (uint64_t)pile->asked, CAKE__PILE_MAX);
        cake__free(alloc, pile->data);
        pile->data = cake__malloc(alloc, size);
        pile->size = pile->data == NULL ? 0 : size;
    }
    pile->used = pile->asked = 0;
}

static inline void cake__pile_free(cake__pile_t *pile, const cake_alloc_t *alloc)
{
    cake__free(alloc, pile->data);
    *pile = (cake__pile_t){0};
}

#endif
