/* Tests of the hash slots. */
#include "types/encoding/slot.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

static unsigned slot_of(const char *key)
{
    return cake__slot_of(cake__slice_str(key));
}

/* The first value is the check value of CRC-16/XMODEM. */
static void keys_have_the_slots_of_redis_cluster(void **state)
{
    assert_int_equal(slot_of("123456789"), 0x31c3);
    assert_int_equal(slot_of("foo"), 12182);
    assert_int_equal(slot_of(""), 0);
}

static void only_the_first_hash_tag_counts_unless_it_is_empty(void **state)
{
    assert_int_equal(slot_of("{user}.following"), slot_of("user"));
    assert_int_equal(slot_of("a{b}{c}"), slot_of("b"));
    assert_int_equal(slot_of("a{{b}}c"), slot_of("{b"));
    assert_int_not_equal(slot_of("a{}{b}"), slot_of("b"));
    assert_int_not_equal(slot_of("a{}{b}"), slot_of(""));
    assert_int_not_equal(slot_of("}a{b"), slot_of("b"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(keys_have_the_slots_of_redis_cluster),
        cmocka_unit_test(only_the_first_hash_tag_counts_unless_it_is_empty),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
