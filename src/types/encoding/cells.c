#include "types/encoding/cells.h"

#ifdef __SANITIZE_ADDRESS__
void __asan_poison_memory_region(const volatile void *start, size_t len);
void __asan_unpoison_memory_region(const volatile void *start, size_t len);
#define ASAN_POISON_MEMORY_REGION   __asan_poison_memory_region
#define ASAN_UNPOISON_MEMORY_REGION __asan_unpoison_memory_region
#else
#define ASAN_POISON_MEMORY_REGION(start, len)   ((void)(start), (void)(len))
#define ASAN_UNPOISON_MEMORY_REGION(start, len) ((void)(start), (void)(len))
#endif

#define SLAB_BYTES   CAKE__SMALL_BLOCK_MAX
#define FIRST_BLOCK  32u /* The first block of a slab has this offset. */
#define ROOM_BYTES   (SLAB_BYTES - FIRST_BLOCK)
#define OFFSET_BYTES sizeof(uint16_t)
#define STEP_BYTES   8u
#define SMALL_BYTES  512u /* Up to this size, each step is a class. Larger cells are classed by how many fill a slab. */
#define CELLS_MIN    3u
#define GROWTH_SHARE 4u          /* A new slab enlarges its class by this fraction, so a rare size costs little. */
#define ROUNDED_MAX  (16u << 10) /* The unused end of a larger block is not resident. */

/* The offsets are those of blocks. A free cell holds the offset of the next free one instead of its own. */
typedef struct {
    cake__list_t link;
    uint16_t size;
    uint16_t count; /* This many cells are in use. */
    uint16_t freed; /* This cell was freed last. The offset is 0 if no cell has been freed. */
    uint16_t fresh; /* The cells from this offset on have never been used. */
} slab_t;

_Static_assert(sizeof(slab_t) + OFFSET_BYTES <= FIRST_BLOCK, "the first cell follows the header");
_Static_assert(SMALL_BYTES / STEP_BYTES + ROOM_BYTES / (SMALL_BYTES + 1) < CAKE__CELL_CLASSES, "each class has a slot");

typedef struct {
    unsigned bytes; /* This is 0 if a cell would save no memory. */
    unsigned class_index;
} cell_size_t;

static inline cell_size_t choose_cell(size_t size)
{
    if (size > ROOM_BYTES / CELLS_MIN)
        return (cell_size_t){0};
    const unsigned bytes = (unsigned)(size + OFFSET_BYTES + STEP_BYTES - 1) & ~(STEP_BYTES - 1);
    if (bytes >= cake__size_class(size))
        return (cell_size_t){0};
    if (bytes <= SMALL_BYTES)
        return (cell_size_t){bytes, bytes / STEP_BYTES};
    const unsigned count = ROOM_BYTES / bytes;
    if (count * cake__size_class(size) <= SLAB_BYTES)
        return (cell_size_t){0};
    return (cell_size_t){ROOM_BYTES / count & ~(STEP_BYTES - 1), SMALL_BYTES / STEP_BYTES + count};
}

size_t cake__cells_bytes(size_t size)
{
    const cell_size_t cell = choose_cell(size);
    return cell.bytes != 0 ? cell.bytes : size <= ROUNDED_MAX ? cake__size_class(size) : size;
}

void cake__cells_init(cake__cells_t *cells, const cake_alloc_t *alloc)
{
    *cells = (cake__cells_t){alloc};
    for (size_t i = 0; i < CAKE__CELL_CLASSES; i++)
        cake__list_init(&cells->classes[i].open);
}

static uint16_t *offset_before(void *block)
{
    return (uint16_t *)block - 1;
}

static bool is_full(const slab_t *slab, cell_size_t cell)
{
    return slab->freed == 0 && slab->fresh + cell.bytes > slab->size;
}

static CAKE__NOINLINE bool add_slab(const cake_alloc_t *alloc, cake__cell_class_t *class, cell_size_t cell)
{
    const uint64_t wanted = FIRST_BLOCK + cell.bytes * cake__max_u64(class->count / GROWTH_SHARE, 1);
    const size_t size = cake__size_class((size_t)cake__min_u64(wanted, SLAB_BYTES));
    slab_t *slab = cake__malloc(alloc, size);
    if (slab == NULL)
        return false;
    *slab = (slab_t){.size = (uint16_t)size, .fresh = FIRST_BLOCK};
    cake__list_init(&slab->link);
    cake__list_push_front(&class->open, &slab->link);
    return true;
}

void *cake__cells_new(cake__cells_t *cells, size_t size)
{
    const cell_size_t cell = choose_cell(size);
    if (cell.bytes == 0)
        return cake__malloc(cells->alloc, size);
    cake__cell_class_t *class = &cells->classes[cell.class_index];
    if (cake__list_is_empty(&class->open) && !add_slab(cells->alloc, class, cell))
        return NULL;
    slab_t *slab = CAKE_CONTAINER_OF(class->open.next, slab_t, link);
    const uint16_t offset = slab->freed != 0 ? slab->freed : slab->fresh;
    void *block = (uint8_t *)slab + offset;
    if (slab->freed != 0)
        slab->freed = *offset_before(block);
    else
        slab->fresh = (uint16_t)(offset + cell.bytes);
    *offset_before(block) = offset;
    slab->count++;
    class->count++;
    if (is_full(slab, cell))
        cake__list_remove(&slab->link);
    ASAN_UNPOISON_MEMORY_REGION(block, cell.bytes - STEP_BYTES);
    return block;
}

void cake__cells_free(cake__cells_t *cells, void *block, size_t size)
{
    const cell_size_t cell = choose_cell(size);
    if (cell.bytes == 0) {
        cake__free(cells->alloc, block);
        return;
    }
    cake__cell_class_t *class = &cells->classes[cell.class_index];
    const uint16_t offset = *offset_before(block);
    slab_t *slab = (void *)((uint8_t *)block - offset);
    CAKE_ASSERT(slab->count > 0 && offset < slab->fresh);
    if (is_full(slab, cell))
        cake__list_push_front(&class->open, &slab->link);
    *offset_before(block) = slab->freed;
    slab->freed = offset;
    class->count--;
    ASAN_POISON_MEMORY_REGION(block, cell.bytes - STEP_BYTES);
    if (--slab->count > 0)
        return;
    cake__list_remove(&slab->link);
    ASAN_UNPOISON_MEMORY_REGION(slab, slab->size);
    cake__free(cells->alloc, slab);
}

void *cake__cells_grow(cake__cells_t *cells, void *block, size_t size, size_t new_size)
{
    if (choose_cell(size).bytes == 0 && choose_cell(new_size).bytes == 0)
        return cake__realloc(cells->alloc, block, new_size);
    void *larger = cake__cells_new(cells, new_size);
    if (larger != NULL) {
        memcpy(larger, block, size);
        cake__cells_free(cells, block, size);
    }
    return larger;
}
