#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "types/engine/rank_index.h"

#define NOW_MS 1000000u

/* Uses `count` indexes of this size, and returns how many of them are kept until `later_ms` afterward. */
static size_t count_kept(size_t count, size_t bytes, uint64_t later_ms)
{
    cake__rank_index_t **homes = cake__calloc(&cake__libc_alloc, count, sizeof(void *));
    cake__rank_indexes_t indexes;
    size_t kept = 0;
    assert_non_null(homes);
    cake__rank_indexes_init(&indexes, &cake__libc_alloc);
    for (size_t i = 0; i < count; i++) {
        assert_non_null(cake__rank_index_new(&indexes, &homes[i]));
        homes[i]->bytes = bytes;
        cake__rank_index_use(&indexes, homes[i], NOW_MS);
    }
    cake__rank_indexes_trim(&indexes, NOW_MS + later_ms);
    for (size_t i = 0; i < count; i++)
        kept += homes[i] != NULL;
    cake__rank_indexes_free(&indexes);
    cake__free(&cake__libc_alloc, homes);
    return kept;
}

/* Rebuilding a large index reads the whole collection, so a push would cost as much as the list is long. */
static void large_indexes_stay_while_they_are_in_use(void **state)
{
    (void)state;
    assert_int_equal(count_kept(100, 1u << 20, 1000), 100);
    assert_int_equal(count_kept(100, 1u << 20, 3600000), 0);
}

static void small_indexes_share_a_budget(void **state)
{
    (void)state;
    assert_int_equal(count_kept(5000, 8u << 10, 1000), 4096);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(large_indexes_stay_while_they_are_in_use),
        cmocka_unit_test(small_indexes_share_a_budget),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
