#include "resp/modes/consistent/leader/recent_versions.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>

#include <cmocka.h>

static void an_idle_period_hides_no_change_and_invents_none(void **state)
{
    cake__recent_versions_t recent;
    cake__recent_versions_reset(&recent, 100);
    cake__recent_versions_note(&recent, 110, 7);
    cake__recent_versions_note(&recent, 120, 9);
    cake__recent_versions_note(&recent, 130, 9);
    assert_int_equal(cake__recent_versions_find(&recent, 99), 0);
    assert_int_equal(cake__recent_versions_find(&recent, 100), 7);
    assert_int_equal(cake__recent_versions_find(&recent, 110), 9);
    assert_int_equal(cake__recent_versions_find(&recent, 130), UINT64_MAX);
}

/* The change at each time creates the version with the same number. */
static void old_periods_are_merged_within_a_quarter_of_their_age(void **state)
{
    const uint64_t now_ms = 1000000;
    cake__recent_versions_t recent;
    cake__recent_versions_reset(&recent, 0);
    for (uint64_t time_ms = 1; time_ms <= now_ms; time_ms++)
        cake__recent_versions_note(&recent, time_ms, time_ms - 1);
    for (uint64_t age_ms = 1; age_ms < now_ms / 2; age_ms += 1 + age_ms / 50)
        assert_in_range(cake__recent_versions_find(&recent, now_ms - age_ms), now_ms - age_ms - age_ms / 4,
                        now_ms - age_ms);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(an_idle_period_hides_no_change_and_invents_none),
        cmocka_unit_test(old_periods_are_merged_within_a_quarter_of_their_age),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
