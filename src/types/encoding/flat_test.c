/* Tests the search in a flat collection. dataset_test.c compares all changes of such collections with a model. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "types/encoding/flat.h"

#define FLAT_BYTES 256u

/* The names have every length around that of the tail that a search compares first, and differ at either end. */
static void names_that_differ_in_one_byte_are_different_members(void **state)
{
    static const char *const names[] = {"",     "a",    "b",    "ab",    "bb",    "aab",   "bab",       "aaab",
                                        "baab", "aaaa", "abab", "aaaab", "baaab", "aaaaa", "aaaaaaaab", "baaaaaaab"};
    uint8_t buffers[2][FLAT_BYTES];
    cake_slice_t flat = cake__slice(NULL, 0);
    for (size_t added = 0; added < CAKE_COUNT_OF(names); added++) {
        const cake__scored_t member = {0, cake__slice_str(names[added]), cake__slice_str(names[added])};
        cake__scored_t found;
        cake__flat_edit_t edit;
        assert_true(cake__flat_put(flat, CAKE__KEY_HASH, &member, &found, &edit) && edit.len <= FLAT_BYTES);
        cake__flat_write(&edit, buffers[added % 2]);
        flat = cake__slice(buffers[added % 2], edit.len);
        for (size_t i = 0; i < CAKE_COUNT_OF(names); i++) {
            assert_int_equal(cake__flat_find(flat.data, cake__slice_str(names[i]), &found), i <= added);
            assert_true(i > added || cake__slice_equal(found.value, cake__slice_str(names[i])));
        }
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(names_that_differ_in_one_byte_are_different_members)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
