#include "sim/sim.h"

#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>

#include <cmocka.h>

static int put(cake_sim_t *sim, uint16_t id, cake_consistency_t level)
{
    return cake_store_put(cake_sim_store(sim, id), "ks", cake_key_str("a"), "", 0, level);
}

static void cut_and_mend(void *arg, cake_sim_t *sim)
{
    int *errs = arg;
    cake_sim_cut_off(sim, 3, true);
    errs[0] = put(sim, 1, CAKE_QUORUM);
    errs[1] = put(sim, 3, CAKE_QUORUM);
    cake_sim_cut_off(sim, 3, false);
    errs[2] = put(sim, 1, CAKE_QUORUM);
    cake_sim_cut_off(sim, 4, true);
}

static void a_workload_cuts_a_node_off(void **state)
{
    int errs[3] = {-1, 0, -1};
    const cake_sim_workload_t work = {.size = sizeof work, .arg = errs, .check = cut_and_mend};
    const cake_sim_options_t options = {
        .size = sizeof options, .workload = &work, .nodes = 3, .faults = CAKE_SIM_NOTHING};
    cake_sim_result_t result;
    (void)state;
    assert_int_equal(cake_sim_run(1, &options, &result), 0);
    assert_true(errs[0] == 0 && errs[1] != 0 && errs[2] == 0);
    assert_int_equal(result.partitions, 1);
    assert_non_null(strstr(result.violation, "no node 4"));
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(a_workload_cuts_a_node_off)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
