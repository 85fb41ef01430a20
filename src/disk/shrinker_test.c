/* These tests check when a pass begins, on a file that consists only of its numbers. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <cmocka.h>

#include "disk/shrinker.h"

#define MIB (UINT64_C(1) << 20)

typedef struct fixture {
    cake__shrinker_t shrinker;
    cake__file_usage_t usage;
    uint64_t now_ms;
    int step_err;
} fixture_t;

static int measure(void *arg, cake__file_usage_t *usage)
{
    *usage = ((fixture_t *)arg)->usage;
    return 0;
}

static int step(void *arg, bool is_first, bool *is_done)
{
    fixture_t *fixture = arg;
    const int err = fixture->step_err;
    fixture->step_err = 0;
    *is_done = err == 0;
    if (*is_done)
        fixture->usage.file_bytes = fixture->usage.used_bytes;
    return err;
}

static void start(fixture_t *fixture)
{
    static const cake__shrinker_ops_t ops = {measure, step};
    *fixture = (fixture_t){.now_ms = 0};
    cake__shrinker_init(&fixture->shrinker);
    cake__shrinker_stop(&fixture->shrinker);
    cake__shrinker_start(&fixture->shrinker, &ops, fixture, "", NULL);
}

/* Returns the seconds until the shrinker is idle again. */
static uint64_t settle(fixture_t *fixture, uint64_t file_mib, uint64_t used_mib)
{
    const uint64_t start_ms = fixture->now_ms;
    fixture->usage = (cake__file_usage_t){file_mib * MIB, used_mib * MIB, 50 * MIB, false};
    for (uint64_t ms; (ms = cake__shrinker_turn(&fixture->shrinker, fixture->now_ms)) != CAKE__SHRINKER_IDLE;)
        fixture->now_ms += ms;
    return (fixture->now_ms - start_ms) / 1000;
}

static void small_gains_and_working_space_stay_in_the_file(void **state)
{
    fixture_t fixture;
    start(&fixture);
    assert_int_equal(settle(&fixture, 100, 100), 0);
    assert_int_equal(settle(&fixture, 140, 100), 0);
    assert_int_equal(settle(&fixture, 140, 90), 0);
    assert_int_equal(fixture.usage.file_bytes, 140 * MIB);
    cake__shrinker_destroy(&fixture.shrinker);
}

static void a_file_that_regrows_waits_longer(void **state)
{
    static const uint64_t delays_s[] = {4, 64, 244};
    fixture_t fixture;
    start(&fixture);
    for (size_t i = 0; i < CAKE_COUNT_OF(delays_s); i++) {
        assert_int_equal(settle(&fixture, 100, 100), 0);
        assert_int_equal(settle(&fixture, 100, 50), delays_s[i]);
        assert_int_equal(fixture.usage.file_bytes, 50 * MIB);
    }
    cake__shrinker_destroy(&fixture.shrinker);
}

static void a_failed_pass_is_repeated(void **state)
{
    fixture_t fixture;
    start(&fixture);
    assert_int_equal(settle(&fixture, 100, 100), 0);
    fixture.step_err = CAKE_EIO;
    assert_int_equal(settle(&fixture, 100, 50), 34);
    assert_int_equal(fixture.usage.file_bytes, 50 * MIB);
    cake__shrinker_destroy(&fixture.shrinker);
}

static void count_line(void *arg, cake_log_level_t level, const char *text)
{
    ((unsigned *)arg)[level]++;
}

static void the_log_explains_a_file_that_does_not_shrink(void **state)
{
    unsigned lines[CAKE_LOG_ERROR + 1] = {0};
    const cake_log_t log = {count_line, lines, CAKE_LOG_INFO};
    fixture_t fixture;
    start(&fixture);
    fixture.shrinker.log = &log;
    assert_int_equal(settle(&fixture, 100, 100), 0);
    fixture.usage.used_bytes = 50 * MIB;
    while (fixture.now_ms < 200000) {
        assert_int_equal(lines[CAKE_LOG_WARN], fixture.now_ms > 64000);
        fixture.step_err = CAKE_EBUSY;
        fixture.now_ms += cake__shrinker_turn(&fixture.shrinker, fixture.now_ms);
    }
    assert_int_equal(lines[CAKE_LOG_INFO], 1);
    cake__shrinker_destroy(&fixture.shrinker);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(small_gains_and_working_space_stay_in_the_file),
                                       cmocka_unit_test(a_file_that_regrows_waits_longer),
                                       cmocka_unit_test(a_failed_pass_is_repeated),
                                       cmocka_unit_test(the_log_explains_a_file_that_does_not_shrink)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
