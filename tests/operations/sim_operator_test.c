/* These tests run the simulated operator.
 * ctest: no-tsan sim: one thread */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <datacake/sim.h>

static int report_failure(void *arg, const cake_sim_result_t *result)
{
    if (!result->ok)
        print_message("seed %llu: %s\n", (unsigned long long)result->seed, result->violation);
    return 0;
}

/* Every twentieth seed runs twice, and must give the same hash. */
static void run_seeds(uint32_t faults)
{
    const cake_sim_options_t options = {
        .size = sizeof options, .workload = cake_sim_operator_workload(), .faults = faults};
    const cake_sim_range_t range = {.size = sizeof range, .from = 1, .count = 20, .done = report_failure};
    assert_int_equal(cake_sim_run_range(&range, &options), 0);
}

static void procedures_succeed_without_faults(void **state)
{
    run_seeds(CAKE_SIM_NOTHING);
}

static void procedures_succeed_under_all_faults(void **state)
{
    run_seeds(CAKE_SIM_ALL | CAKE_SIM_ALLOC);
}

static void a_catastrophe_has_a_name(void **state)
{
    char text[64];
    uint32_t faults;
    assert_int_equal(cake_sim_faults_parse("none,disk-loss", &faults), 0);
    assert_int_equal(faults, CAKE_SIM_DISK_LOSS);
    cake_sim_faults_format(faults, text, sizeof text);
    assert_string_equal(text, "disk-loss");
    assert_int_equal(cake_sim_faults_parse("none,catastrophe", &faults), 0);
    assert_int_equal(faults, CAKE_SIM_CATASTROPHE);
    cake_sim_faults_format(faults, text, sizeof text);
    assert_string_equal(text, "disk-loss,catastrophe");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(procedures_succeed_without_faults),
        cmocka_unit_test(procedures_succeed_under_all_faults),
        cmocka_unit_test(a_catastrophe_has_a_name),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
