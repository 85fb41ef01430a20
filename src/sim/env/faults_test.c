#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "sim/env/faults.h"

#define STEP_NS (1000 * CAKE_NS_PER_MS)

/* Returns the set of the classes that have had a fault in the last step and a half. */
static unsigned advance(cake__world_t *world)
{
    unsigned classes = 0;
    cake__world_run_for(world, STEP_NS);
    const uint64_t since_ns = cake__world_now_ns(world) - 3 * STEP_NS / 2;
    for (cake__fault_class_t fault = 0; fault < CAKE__FAULT_CLASSES; fault++)
        classes |= (unsigned)cake__world_has_had_fault(world, fault, since_ns) << fault;
    return classes;
}

static cake__world_t *open_world(void)
{
    cake__world_t *world;
    assert_int_equal(cake__world_new(&(cake__world_options_t){.seed = 1}, &world), 0);
    (void)cake__world_add_host(world);
    (void)cake__world_add_host(world);
    cake__world_run_for(world, 10 * STEP_NS);
    return world;
}

static void an_enabled_fault_counts_only_when_it_happens(void **state)
{
    cake__world_t *world = open_world();
    cake__world_set_faults(world, &(cake__faults_t){.alloc_fail_rate = 1, .loss_rate = 1});
    assert_int_equal(advance(world), 0);
    assert_null(cake__malloc(&cake__host_env(cake__world_host(world, 1))->alloc, 1));
    assert_int_equal(advance(world), 1u << CAKE__FAULT_ALLOC);
    assert_int_equal(advance(world), 0);
    cake__world_free(world);
}

static void a_lasting_fault_counts_until_its_end(void **state)
{
    const unsigned all = 1u << CAKE__FAULT_HOST | 1u << CAKE__FAULT_NETWORK | 1u << CAKE__FAULT_CLOCK;
    cake__world_t *world = open_world();
    cake__host_t *host = cake__world_host(world, 1);
    cake__host_pause(host);
    cake__host_jump_clock(host, 5);
    cake__world_cut(world, 1, 2, true);
    for (int i = 0; i < 3; i++)
        assert_int_equal(advance(world), all);
    cake__host_resume(host);
    cake__host_mend_clock(host);
    cake__world_heal(world);
    assert_int_equal(advance(world), all);

    cake__host_mend_clock(host);
    cake__world_heal(world);
    assert_int_equal(advance(world), 0);
    cake__world_free(world);
}

static void a_limited_line_is_a_fault_of_the_network(void **state)
{
    cake__world_t *world = open_world();
    cake__host_limit_line(cake__world_host(world, 1), 1000);
    for (int i = 0; i < 3; i++)
        assert_int_equal(advance(world), 1u << CAKE__FAULT_NETWORK);
    cake__host_limit_line(cake__world_host(world, 1), 0);
    assert_int_equal(advance(world), 1u << CAKE__FAULT_NETWORK);
    assert_int_equal(advance(world), 0);
    assert_false(cake__world_has_had_silent_break(world, 0));
    cake__world_free(world);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(an_enabled_fault_counts_only_when_it_happens),
        cmocka_unit_test(a_lasting_fault_counts_until_its_end),
        cmocka_unit_test(a_limited_line_is_a_fault_of_the_network),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
