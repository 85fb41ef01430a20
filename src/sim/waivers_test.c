/* These tests check which faults excuse an error. Their trial has five nodes, but runs no code on them. */
#include <setjmp.h>
#include <stdarg.h>
#include <stddef.h>
#include <stdint.h>

#include <cmocka.h>

#include "node/identity_state.h"
#include "sim/waivers.h"
#include "sim/workloads/groups.h"
#include "store/replicas/settle.h"

#define NODES 5u

typedef struct fixture {
    cake__trial_t trial;
    cake_sim_result_t result;
    cake__trial_node_t nodes[NODES];
    cake_node_t node;
    cake_store_t store;
    cake__settling_t settling;
    struct cake__trial_groups groups;
    cake__observed_group_t group;
} fixture_t;

static int set_up(void **state)
{
    fixture_t *fixture = *state = cake__sim_alloc(sizeof *fixture);
    cake__trial_t *trial = &fixture->trial;
    assert_int_equal(cake__world_new(&(cake__world_options_t){.seed = 1}, &trial->world), 0);
    trial->result = &fixture->result;
    trial->node_count = trial->first_count = NODES;
    trial->plan = (cake__plan_t){.timeout_ms = 1000, .latency_max_ns = CAKE_NS_PER_MS, .data_centers = 1};
    trial->workload.name = "test";
    fixture->store.is_joined = fixture->settling.is_settled[CAKE__EVERYWHERE] = true;
    fixture->store.settling = &fixture->settling;
    fixture->store.node = &fixture->node;
    for (uint16_t i = 0; i < NODES; i++) {
        fixture->nodes[i] = (cake__trial_node_t){.trial = trial, .id = i + 1, .state = CAKE__IS_UP};
        fixture->nodes[i].host = cake__world_add_host(trial->world);
        fixture->nodes[i].store = &fixture->store;
        trial->nodes[i] = &fixture->nodes[i];
    }
    cake__world_run_for(trial->world, 60 * CAKE__SECOND_NS);
    return 0;
}

static int tear_down(void **state)
{
    fixture_t *fixture = *state;
    cake__world_free(fixture->trial.world);
    cake__free(&cake__libc_alloc, fixture);
    return 0;
}

static uint64_t now_ns(const fixture_t *fixture)
{
    return cake__world_now_ns(fixture->trial.world);
}

static cake__host_t *host_of(const fixture_t *fixture, unsigned id)
{
    return fixture->nodes[id - 1].host;
}

/* Returns whether a request that node 1 receives now may be unavailable. */
static bool may_fail(const fixture_t *fixture, cake_consistency_t level)
{
    const cake__needs_t needs = cake__needs_of_store(&fixture->nodes[0], now_ns(fixture), 0, 0, level);
    return cake__excuse_store_unavailable(&needs);
}

static bool may_group_fail(const fixture_t *fixture)
{
    const cake__needs_t needs = cake__needs_of_groups(&fixture->nodes[0], now_ns(fixture), &fixture->group);
    return cake__excuse_unavailable(&needs);
}

static void a_quorum_must_tolerate_the_faults_of_a_minority(void **state)
{
    fixture_t *fixture = *state;
    assert_false(may_fail(fixture, CAKE_ALL));
    cake__host_pause(host_of(fixture, 2));
    assert_true(may_fail(fixture, CAKE_ALL));
    fixture->nodes[2].disk.is_full = true;
    assert_false(may_fail(fixture, CAKE_QUORUM));
    cake__world_cut(fixture->trial.world, 4, 5, true);
    assert_false(may_fail(fixture, CAKE_QUORUM));
    cake__world_cut(fixture->trial.world, 4, 1, true);
    assert_true(may_fail(fixture, CAKE_QUORUM));
    assert_false(may_fail(fixture, CAKE_ONE));
    assert_false(may_fail(fixture, CAKE_NONE));
}

static void a_node_that_catches_up_needs_all_replicas(void **state)
{
    fixture_t *fixture = *state;
    fixture->settling.is_settled[CAKE__EVERYWHERE] = false;
    assert_false(may_fail(fixture, CAKE_QUORUM));
    cake__host_pause(host_of(fixture, 2));
    assert_true(may_fail(fixture, CAKE_QUORUM));
    cake__needs_observe(&fixture->trial);
    fixture->settling.is_settled[CAKE__EVERYWHERE] = true;
    assert_true(may_fail(fixture, CAKE_QUORUM));
    cake__world_run_for(fixture->trial.world, 1);
    assert_false(may_fail(fixture, CAKE_QUORUM));
}

static void a_fault_excuses_nothing_once_the_cluster_has_resumed(void **state)
{
    fixture_t *fixture = *state;
    const cake__needs_t earlier = cake__needs_of_node(&fixture->nodes[0], now_ns(fixture));
    cake__host_hang_disk(host_of(fixture, 1), true);
    cake__world_run_for(fixture->trial.world, 10 * CAKE__SECOND_NS);
    cake__host_hang_disk(host_of(fixture, 1), false);
    cake__world_run_for(fixture->trial.world, CAKE__SECOND_NS);
    assert_true(may_fail(fixture, CAKE_NONE));
    cake__world_run_for(fixture->trial.world, 2 * CAKE__SECOND_NS);
    assert_false(may_fail(fixture, CAKE_NONE));
    assert_true(cake__excuse_unavailable(&earlier));
}

static void an_error_that_names_its_cause_needs_that_cause(void **state)
{
    fixture_t *fixture = *state;
    const cake__needs_t needs = cake__needs_of_call(&fixture->nodes[0], now_ns(fixture), 2);
    cake__host_pause(host_of(fixture, 2));
    cake__host_record_fault(host_of(fixture, 3), CAKE__FAULT_ALLOC);
    assert_false(cake__excuse_store_error(&needs, CAKE_ENOMEM));
    cake__host_record_fault(host_of(fixture, 2), CAKE__FAULT_ALLOC);
    assert_true(cake__excuse_store_error(&needs, CAKE_ENOMEM));
    assert_false(cake__excuse_store_error(&needs, CAKE_EIO));
}

static void a_clock_that_is_slightly_wrong_excuses_nothing(void **state)
{
    fixture_t *fixture = *state;
    const cake__needs_t needs = cake__needs_of_node(&fixture->nodes[0], now_ns(fixture));
    cake__host_jump_clock(host_of(fixture, 1), 900);
    assert_false(may_fail(fixture, CAKE_ALL));
    assert_false(cake__excuse_store_error(&needs, CAKE_EDRIFT));
    cake__host_jump_clock(host_of(fixture, 1), -120000);
    assert_true(cake__excuse_store_error(&needs, CAKE_EDRIFT));
}

static void a_group_needs_its_leader_and_a_majority(void **state)
{
    fixture_t *fixture = *state;
    fixture->trial.groups = &fixture->groups;
    cake__list_init(&fixture->groups.observed);
    cake__list_init(&fixture->group.link);
    cake__list_push_back(&fixture->groups.observed, &fixture->group.link);
    cake__role_assign(&fixture->group.voters, 0x7, now_ns(fixture));
    cake__role_assign(&fixture->group.essential, 0x2, now_ns(fixture));
    cake__host_pause(host_of(fixture, 4));
    cake__host_pause(host_of(fixture, 5));
    assert_false(may_group_fail(fixture));
    cake__host_pause(host_of(fixture, 2));
    assert_true(may_group_fail(fixture));

    cake__role_assign(&fixture->group.essential, 0x4, now_ns(fixture));
    assert_true(may_group_fail(fixture));
    cake__world_run_for(fixture->trial.world, 3 * CAKE__SECOND_NS);
    assert_false(may_group_fail(fixture));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(a_quorum_must_tolerate_the_faults_of_a_minority, set_up, tear_down),
        cmocka_unit_test_setup_teardown(a_node_that_catches_up_needs_all_replicas, set_up, tear_down),
        cmocka_unit_test_setup_teardown(a_fault_excuses_nothing_once_the_cluster_has_resumed, set_up, tear_down),
        cmocka_unit_test_setup_teardown(an_error_that_names_its_cause_needs_that_cause, set_up, tear_down),
        cmocka_unit_test_setup_teardown(a_clock_that_is_slightly_wrong_excuses_nothing, set_up, tear_down),
        cmocka_unit_test_setup_teardown(a_group_needs_its_leader_and_a_majority, set_up, tear_down),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
