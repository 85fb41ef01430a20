/* These tests run the consistent Redis databases in the simulator. tests/mutants uses them to find deliberate bugs.
 * ctest: no-tsan sim: one thread */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include <stdlib.h>

#include <datacake/sim.h>

/* Each run has the given number of nodes and all of the faults. If the number is 0, the seed chooses both. */
static uint64_t run_workload(const cake_sim_workload_t *workload, uint64_t seed, const char *faults, uint32_t nodes)
{
    cake_sim_result_t result;
    cake_sim_options_t options = {.size = sizeof options,
                                  .workload = workload,
                                  .nodes = nodes,
                                  .seconds = 30,
                                  .force_faults = nodes != 0,
                                  .storage = CAKE_SIM_STORAGE_MEMORY};
    assert_int_equal(cake_sim_faults_parse(faults, &options.faults), 0);
    assert_int_equal(cake_sim_run(seed, &options, &result), 0);
    if (!result.ok) {
        print_message("seed %llu with the faults %s: %s\n", (unsigned long long)seed, faults, result.violation);
        (void)fflush(stdout);
        fail();
    }
    return result.trace_hash;
}

static uint64_t run_seed(uint64_t seed, const char *faults, uint32_t nodes)
{
    return run_workload(cake_sim_consistent_workload(), seed, faults, nodes);
}

static void requests_are_serializable_without_faults(void **state)
{
    for (uint64_t seed = 1; seed <= 4; seed++)
        (void)run_seed(seed, "none", 3);
}

static void requests_are_serializable_across_failovers(void **state)
{
    for (uint64_t seed = 1; seed <= 12; seed++)
        (void)run_seed(seed, "partition,pause,delay,clock", 3);
}

static void requests_are_serializable_under_all_faults(void **state)
{
    for (uint64_t seed = 1; seed <= 4; seed++)
        (void)run_seed(seed, "all,alloc", 0);
}

/* The only node cannot store its first voters, restarts, and then waits for an existing cluster. */
static void the_checker_waits_for_a_late_first_start(void **state)
{
    (void)run_seed(902129, "all,alloc", 0);
}

/* A disk is lost while the voters change from nodes 1 and 2 to nodes 2 and 3, so the group has no majority. */
static void the_checker_knows_both_sets_of_a_joint_configuration(void **state)
{
    (void)run_seed(937509, "all,alloc", 0);
}

static void a_run_is_deterministic(void **state)
{
    assert_int_equal(run_seed(5, "all,alloc", 0), run_seed(5, "all,alloc", 0));
}

static void sharded_requests_are_serializable_under_all_faults(void **state)
{
    for (uint64_t seed = 1; seed <= 6; seed++)
        (void)run_workload(cake_sim_sharded_workload(), seed, "all,alloc", 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(requests_are_serializable_without_faults),
        cmocka_unit_test(requests_are_serializable_across_failovers),
        cmocka_unit_test(requests_are_serializable_under_all_faults),
        cmocka_unit_test(the_checker_waits_for_a_late_first_start),
        cmocka_unit_test(the_checker_knows_both_sets_of_a_joint_configuration),
        cmocka_unit_test(a_run_is_deterministic),
        cmocka_unit_test(sharded_requests_are_serializable_under_all_faults),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
