#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "base/random.h"
#include "types/encoding/record.h"

static size_t draw_key(cake__random_t *random, uint8_t key[8])
{
    static const uint8_t bytes[] = {0, 1, 0xfe, 0xff};
    size_t len = 1 + cake__random_below(random, 7);
    for (size_t i = 0; i < len; i++)
        key[i] = bytes[cake__random_below(random, sizeof bytes)];
    return len;
}

static int order(const void *a, size_t a_len, const void *b, size_t b_len)
{
    int first = memcmp(a, b, a_len < b_len ? a_len : b_len);
    return first != 0 ? (first > 0) - (first < 0) : (a_len > b_len) - (a_len < b_len);
}

static void records_keep_the_order_of_keys_and_stand_together(void **state)
{
    cake__random_t random;
    (void)state;
    cake__random_init(&random, 1);
    for (int i = 0; i < 100000 / CAKE_TEST_PART; i++) {
        uint8_t keys[2][8], parsed[CAKE_KEY_MAX];
        cake__record_key_t records[2];
        size_t lens[2], len;
        cake_slice_t rest;
        for (int k = 0; k < 2; k++) {
            lens[k] = draw_key(&random, keys[k]);
            assert_int_equal(cake__record_prefix('s', cake__slice(keys[k], lens[k]), 1, &records[k]), 0);
            records[k].data[records[k].len++] = (uint8_t)cake__random_below(&random, 256);
            assert_true(cake__record_parse('s', cake__slice(records[k].data, records[k].len), parsed, &len, &rest));
            assert_int_equal(order(parsed, len, keys[k], lens[k]), 0);
            assert_int_equal(rest.len, 1);
        }
        int by_key = order(keys[0], lens[0], keys[1], lens[1]);
        if (by_key != 0)
            assert_int_equal(order(records[0].data, records[0].len, records[1].data, records[1].len), by_key);
    }
}

static void other_keys_are_no_records(void **state)
{
    static const char *const others[] = {"", "s", "\xff", "\xffs", "\xffsab", "\xffhab\0\0", "\xffsa\0b\0\0"};
    static const size_t lens[] = {0, 1, 1, 2, 4, 6, 7};
    uint8_t key[CAKE_KEY_MAX];
    size_t len;
    cake_slice_t rest;
    cake__record_key_t record;
    static const uint8_t longest[CAKE_KEY_MAX] = {1};
    (void)state;
    for (size_t i = 0; i < CAKE_COUNT_OF(others); i++)
        assert_false(cake__record_parse('s', cake__slice(others[i], lens[i]), key, &len, &rest));
    assert_int_equal(cake__record_prefix('s', cake__slice(longest, 0), 8, &record), CAKE_EINVAL);
    assert_int_equal(cake__record_prefix('s', cake__slice(longest, sizeof longest), 8, &record), CAKE_EINVAL);
    for (size_t i = 1; i < sizeof longest; i++) { /* the longest that fits has a record of the greatest length */
        if (cake__record_prefix('s', cake__slice(longest, i), 8, &record) == 0)
            assert_true(record.len + 8 <= CAKE_KEY_MAX);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(records_keep_the_order_of_keys_and_stand_together),
        cmocka_unit_test(other_keys_are_no_records),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
