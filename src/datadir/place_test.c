/* File systems that tell little. tests/operations/registers_test.py has real copies. */
#include "datadir/place.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

static void the_best_mark_that_both_have_decides(void **state)
{
    const cake__place_marks_t both = {.born_ns = 5, .inode = 7};
    assert_true(cake__place_is_same(both, (cake__place_marks_t){.born_ns = 5, .inode = 8})); /* another mount */
    assert_false(
        cake__place_is_same(both, (cake__place_marks_t){.born_ns = 6, .inode = 7})); /* the inode is used again */
    assert_true(cake__place_is_same(both, (cake__place_marks_t){.inode = 7}));
    assert_true(cake__place_is_same((cake__place_marks_t){.inode = 7}, both));
    assert_false(cake__place_is_same(both, (cake__place_marks_t){.inode = 8}));
    assert_true(cake__place_is_same((cake__place_marks_t){0}, (cake__place_marks_t){0}));
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(the_best_mark_that_both_have_decides)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
