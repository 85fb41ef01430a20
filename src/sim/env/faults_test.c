#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "sim/env/faults.h"

#define STEP_NS (1000 * CAKE_NS_PER_MS)

/* Returns the set of the classes that have affected a host, or its link to another host, since that time. */
static unsigned classes_of(const cake__world_t *world, uint32_t number, uint32_t other, uint64_t since_ns)
{
    const cake__host_t *host = cake__world_host(world, number);
    unsigned classes = 0;
    for (cake__fault_class_t fault = 0; fault < CAKE__FAULT_CLASSES; fault++) {
        const bool has_had = fault < CAKE__FAULT_NETWORK
                                 ? cake__host_has_had_fault(host, fault, since_ns)
                                 : cake__link_has_had_fault(host, cake__world_host(world, other), fault, since_ns);
        assert_true(!has_had || cake__world_has_had_fault(world, fault, since_ns));
        classes |= has_had ? 1u << (unsigned)fault : 0;
    }
    return classes;
}

/* Returns the classes that have affected host 1 in the last step and a half. No test may affect host 2 or 3. */
static unsigned advance(cake__world_t *world)
{
    cake__world_run_for(world, STEP_NS);
    const uint64_t since_ns = cake__world_now_ns(world) - 3 * STEP_NS / 2;
    assert_int_equal(classes_of(world, 2, 3, since_ns), 0);
    return classes_of(world, 1, 2, since_ns);
}

static cake__world_t *open_world(void)
{
    cake__world_t *world;
    assert_int_equal(cake__world_new(&(cake__world_options_t){.seed = 1}, &world), 0);
    for (int i = 0; i < 3; i++)
        (void)cake__world_add_host(world);
    cake__world_run_for(world, 10 * STEP_NS);
    return world;
}

static void an_enabled_fault_counts_only_when_it_happens(void **state)
{
    cake__world_t *world = open_world();
    cake__world_set_faults(world, &(cake__faults_t){.alloc_fail_rate = 1, .loss_rate = 1, .victim = 1});
    const cake_alloc_t *spared = &cake__host_env(cake__world_host(world, 2))->alloc;
    void *block = cake__malloc(spared, 1);
    assert_non_null(block);
    cake__free(spared, block);
    assert_int_equal(advance(world), 0);
    assert_null(cake__malloc(&cake__host_env(cake__world_host(world, 1))->alloc, 1));
    assert_int_equal(advance(world), 1u << CAKE__FAULT_ALLOC);
    assert_int_equal(advance(world), 0);
    cake__world_free(world);
}

static void a_lasting_fault_counts_until_its_end(void **state)
{
    const unsigned all =
        1u << CAKE__FAULT_HOST | 1u << CAKE__FAULT_NETWORK | 1u << CAKE__FAULT_CLOCK | 1u << CAKE__FAULT_DISK;
    cake__world_t *world = open_world();
    cake__host_t *host = cake__world_host(world, 1);
    cake__host_pause(host);
    cake__host_jump_clock(host, 5);
    cake__host_hang_disk(host, true);
    cake__world_cut(world, 1, 2, true);
    for (int i = 0; i < 3; i++)
        assert_int_equal(advance(world), all);
    cake__host_resume(host);
    cake__host_hang_disk(host, false);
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
    cake__world_free(world);
}

static void a_clock_that_was_far_ahead_is_skewed_until_that_time_has_come(void **state)
{
    cake__world_t *world = open_world();
    cake__host_t *host = cake__world_host(world, 1);
    cake__host_jump_clock(host, 3600000);
    cake__host_mend_clock(host);
    (void)advance(world);
    assert_int_equal(advance(world), 1u << CAKE__FAULT_SKEW);
    cake__world_jump_clock(world, 3600000);
    for (uint32_t number = 1; number <= 3; number++) /* The step itself is a fault of every clock. */
        assert_true(
            cake__host_has_had_fault(cake__world_host(world, number), CAKE__FAULT_SKEW, cake__world_now_ns(world) - 1));
    cake__world_run_for(world, STEP_NS);
    assert_int_equal(advance(world), 0);
    cake__world_free(world);
}

typedef struct job {
    cake_env_t *env;
    const char *lane_name;
    cake_post_t post;
    cake_work_t work;
    bool has_run;
} job_t;

static void run_job(void *arg)
{
    ((job_t *)arg)->has_run = true;
}

static void submit_job(void *arg)
{
    job_t *job = arg;
    cake_lane_t *lane;
    job->work = (cake_work_t){.run = run_job, .done = run_job, .arg = job};
    assert_int_equal(job->env->ops->lane_open(job->env, job->lane_name, &lane), 0);
    job->env->ops->lane_submit(lane, &job->work);
}

static void start_job(job_t *job, const cake__host_t *host, const char *lane_name)
{
    *job = (job_t){.env = cake__host_env(host), .lane_name = lane_name, .post = {.fn = submit_job, .arg = job}};
    job->env->ops->post(job->env, &job->post);
}

static void a_hung_or_slow_disk_delays_only_the_lanes_that_use_it(void **state)
{
    cake__world_t *world = open_world();
    cake__host_t *host = cake__world_host(world, 1);
    job_t write, script;
    cake__host_hang_disk(host, true);
    start_job(&write, host, "group-wal");
    start_job(&script, host, "cake-script");
    (void)advance(world);
    assert_true(script.has_run && !write.has_run);
    cake__host_hang_disk(host, false);
    (void)advance(world);
    assert_true(write.has_run);

    cake__host_slow_disk(host, 3 * STEP_NS / 2);
    start_job(&write, host, "cake-lane");
    assert_int_equal(advance(world), 1u << CAKE__FAULT_DISK);
    assert_false(write.has_run);
    (void)advance(world);
    assert_true(write.has_run);
    cake__world_free(world);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(an_enabled_fault_counts_only_when_it_happens),
        cmocka_unit_test(a_lasting_fault_counts_until_its_end),
        cmocka_unit_test(a_limited_line_is_a_fault_of_the_network),
        cmocka_unit_test(a_clock_that_was_far_ahead_is_skewed_until_that_time_has_come),
        cmocka_unit_test(a_hung_or_slow_disk_delays_only_the_lanes_that_use_it),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
