#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdlib.h>

#include <cmocka.h>

#include "base/random.h"
#include "types/encoding/cells.h"

#define BLOCKS 20000u

typedef struct {
    cake__random_t random;
    uint64_t failure_odds;
    size_t bytes; /* The blocks of the underlying allocator have this size together, after rounding. */
    cake_alloc_t alloc;
    cake__cells_t cells;
    uint8_t *blocks[BLOCKS];
    size_t sizes[BLOCKS];
} heap_t;

/* The size precedes each block, which is therefore aligned to only 8 bytes. */
static void *resize(void *arg, void *block, size_t size)
{
    heap_t *heap = arg;
    size_t *start = block == NULL ? NULL : (size_t *)block - 1;
    if (size > 0 && heap->failure_odds != 0 && cake__random_below(&heap->random, heap->failure_odds) == 0)
        return NULL;
    heap->bytes -= start == NULL ? 0 : *start;
    if ((start = cake__libc_alloc.resize(NULL, start, size == 0 ? 0 : sizeof *start + size)) == NULL)
        return NULL;
    heap->bytes += *start = cake__size_class(size);
    return start + 1;
}

static heap_t *open_heap(uint64_t failure_odds)
{
    heap_t *heap = calloc(1, sizeof *heap);
    assert_non_null(heap);
    heap->failure_odds = failure_odds;
    heap->alloc = (cake_alloc_t){resize, heap};
    cake__random_init(&heap->random, 1);
    cake__cells_init(&heap->cells, &heap->alloc);
    return heap;
}

static void assert_block(const heap_t *heap, size_t i)
{
    size_t at = 0;
    while (at < heap->sizes[i] && heap->blocks[i][at] == (uint8_t)i)
        at++;
    assert_int_equal(at, heap->sizes[i]);
}

static void free_block(heap_t *heap, size_t i)
{
    assert_block(heap, i);
    if (heap->blocks[i] != NULL)
        cake__cells_free(&heap->cells, heap->blocks[i], heap->sizes[i]);
    heap->blocks[i] = NULL;
    heap->sizes[i] = 0;
}

static void grow_block(heap_t *heap, size_t i, size_t size)
{
    uint8_t *block = heap->blocks[i] == NULL ? cake__cells_new(&heap->cells, size)
                                             : cake__cells_grow(&heap->cells, heap->blocks[i], heap->sizes[i], size);
    assert_true((block != NULL || heap->failure_odds != 0) && (uintptr_t)block % 8 == 0);
    if (block == NULL)
        return;
    memset(block + heap->sizes[i], (uint8_t)i, size - heap->sizes[i]);
    heap->blocks[i] = block;
    heap->sizes[i] = size;
}

static void close_heap(heap_t *heap)
{
    for (size_t i = 0; i < BLOCKS; i++)
        free_block(heap, i);
    assert_int_equal(heap->bytes, 0);
    free(heap);
}

static void blocks_keep_their_bytes_while_allocations_fail(void **state)
{
    heap_t *heap = open_heap(5);
    for (unsigned step = 0; step < 5 * BLOCKS; step++) {
        const size_t i = (size_t)cake__random_below(&heap->random, BLOCKS / 4);
        const uint64_t growth = 1 + cake__random_below(&heap->random, 2u << cake__random_below(&heap->random, 13));
        if (cake__random_below(&heap->random, 2) == 0)
            free_block(heap, i);
        else
            grow_block(heap, i, heap->sizes[i] + (size_t)growth);
    }
    close_heap(heap);
}

static void sizes_above_a_class_waste_little(void **state)
{
    static const size_t sizes[] = {84, 130, 334, 556, 1034};
    for (size_t s = 0; s < CAKE_COUNT_OF(sizes); s++) {
        heap_t *heap = open_heap(0);
        for (size_t i = 0; i < BLOCKS; i++)
            grow_block(heap, i, sizes[s]);
        assert_in_range(heap->bytes / BLOCKS, sizes[s], sizes[s] * 108 / 100);
        assert_in_range(cake__cells_bytes(sizes[s]), heap->bytes / BLOCKS * 97 / 100, heap->bytes / BLOCKS);
        close_heap(heap);
    }
}

static void a_lone_block_of_each_size_costs_little(void **state)
{
    heap_t *heap = open_heap(0);
    size_t bytes = 0;
    for (size_t i = 1; i < 1000; i++) {
        grow_block(heap, i, 9 * i);
        bytes += 9 * i;
    }
    assert_in_range(heap->bytes, bytes, bytes * 5 / 4);
    close_heap(heap);
}

static void changes_drain_the_slabs_that_deletes_have_left_sparse(void **state)
{
    heap_t *heap = open_heap(0);
    for (size_t i = 0; i < BLOCKS; i++)
        grow_block(heap, i, 334);
    const size_t full_bytes = heap->bytes;
    for (size_t i = 0; i < BLOCKS; i++) {
        if (i % 10 != 0)
            free_block(heap, i);
    }
    for (unsigned step = 0; step < BLOCKS; step++) {
        const size_t i = 10 * (size_t)cake__random_below(&heap->random, BLOCKS / 10);
        free_block(heap, i);
        grow_block(heap, i, 334);
    }
    assert_in_range(heap->bytes, 0, full_bytes / 8);
    close_heap(heap);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(blocks_keep_their_bytes_while_allocations_fail),
        cmocka_unit_test(sizes_above_a_class_waste_little),
        cmocka_unit_test(a_lone_block_of_each_size_costs_little),
        cmocka_unit_test(changes_drain_the_slabs_that_deletes_have_left_sparse),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
