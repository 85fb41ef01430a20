/* Tests of the accuracy and the string format of HyperLogLog sketches. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

#include "types/encoding/hyperloglog.h"

#define HEADER "HYLL\1\0\0\0\0\0\0\0\0\0\0\x80"

static cake__hll_status_t read_string(const char *string, size_t len)
{
    return cake__hll_merge_string(&(cake__hll_t){0}, cake__slice(string, len));
}

static void the_standard_error_is_below_one_percent_at_every_size(void **state)
{
    enum { TRIALS = 20 };
    for (uint64_t size = 10; size <= 100000; size *= 10) {
        double squares = 0;
        for (uint64_t trial = 0; trial < TRIALS; trial++) {
            cake__hll_t hll = {0};
            for (uint64_t i = trial * size; i < (trial + 1) * size; i++)
                (void)cake__hll_add(&hll, cake__slice(&i, sizeof i));
            const double error = (double)cake__hll_count(&hll) / (double)size - 1;
            squares += error * error;
        }
        assert_true(squares / TRIALS < 0.01 * 0.01);
    }
}

static void strings_are_sparse_while_small_and_keep_every_register(void **state)
{
    uint8_t string[CAKE__HLL_STRING_MAX];
    cake__hll_t hll = {0};
    assert_int_equal(cake__hll_encode(&hll, string), 18);
    assert_memory_equal(string, HEADER "\x7f\xff", 18);
    for (uint64_t i = 1; i <= 20000; i++) {
        (void)cake__hll_add(&hll, cake__slice(&i, sizeof i));
        if (i % 250 != 0)
            continue;
        cake__hll_t copy = {0};
        const size_t len = cake__hll_encode(&hll, string);
        assert_true(i > 1000 || len < 2 * i + 200);
        assert_true(i < 5000 || len == CAKE__HLL_STRING_MAX);
        assert_int_equal(cake__hll_merge_string(&copy, cake__slice(string, len)), CAKE__HLL_VALID);
        assert_memory_equal(&copy, &hll, sizeof hll);
    }
}

static void malformed_strings_are_rejected(void **state)
{
    assert_int_equal(read_string(HEADER, 15), CAKE__HLL_WRONG_HEADER);
    assert_int_equal(read_string("HYLL\0\0\0\0\0\0\0\0\0\0\0\0\x7f\xff", 18), CAKE__HLL_WRONG_HEADER);
    assert_int_equal(read_string(HEADER "\x7f", 17), CAKE__HLL_CORRUPT);
    assert_int_equal(read_string(HEADER "\x7f\xfe", 18), CAKE__HLL_CORRUPT);
    assert_int_equal(read_string(HEADER "\x7f\xfe\x83", 19), CAKE__HLL_CORRUPT);
    assert_int_equal(read_string(HEADER "\x7f\xfe\x80", 19), CAKE__HLL_VALID);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_standard_error_is_below_one_percent_at_every_size),
        cmocka_unit_test(strings_are_sparse_while_small_and_keep_every_register),
        cmocka_unit_test(malformed_strings_are_rejected),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
