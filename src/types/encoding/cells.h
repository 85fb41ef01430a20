/* cells.h: an allocator for the values of a dataset, which wastes less memory than the usual ones.
 *
 *      slab   header | cell, cell, ...          cell   u16 offset of the block in its slab | block
 *
 * The usual allocators have four sizes per power of two, so a block of 1,034 bytes occupies 1,280. Such a block gets a
 * *cell* in a *slab* instead. A block that fits its size class comes from the underlying allocator. Only the size of a
 * block decides this, so the caller passes the size again when it frees the block. One thread at a time may use the
 * allocator.
 *
 * New blocks go to the slab that was full most recently, so sparse slabs drain and are freed as their values change. */
#ifndef CAKE_TYPES_CELLS_H
#define CAKE_TYPES_CELLS_H

#include "base/base.h"
#include "base/list.h"

#define CAKE__CELL_CLASSES    96u
#define CAKE__SMALL_BLOCK_MAX 14336u /* jemalloc adds 4 KiB to each larger block. */

typedef struct cake__cell_class {
    cake__list_t open; /* These slabs have a free cell. */
    size_t count;      /* This many cells are in use. */
} cake__cell_class_t;

typedef struct cake__cells {
    const cake_alloc_t *alloc;
    cake__cell_class_t classes[CAKE__CELL_CLASSES];
} cake__cells_t;

/* Returns the distance between the size classes of the usual allocators. Above 128 bytes, they have four classes per
 * power of two. */
static inline size_t cake__size_step(size_t bytes)
{
    return bytes <= 128 ? 16 : (size_t)1 << (63 - __builtin_clzll(bytes - 1) - 2);
}

/* Returns the size of a block in those allocators. */
static inline size_t cake__size_class(size_t bytes)
{
    const size_t step = cake__size_step(bytes);
    return (bytes + step - 1) & ~(step - 1);
}

void cake__cells_init(cake__cells_t *cells, const cake_alloc_t *alloc);
/* Returns a block that is aligned to 8 bytes, or NULL. */
void *cake__cells_new(cake__cells_t *cells, size_t size);
void cake__cells_free(cake__cells_t *cells, void *block, size_t size);
/* Works like realloc for a block that grows. */
void *cake__cells_grow(cake__cells_t *cells, void *block, size_t size, size_t new_size);
/* Returns how much memory a block of this size occupies. */
size_t cake__cells_bytes(size_t size);

#endif
