/* These tests run a recovery while a group is gaining or losing its leader, or the voters are changing.
 * ctest: no-tsan: the simulated cluster has no threads */
#include "cluster/operations/recover_test.h"
#include "register/calls.h"
#include "register/controller.h"

#include <stdlib.h>

/* Half of the voters could be a majority during a change of the voters, so the plan waits for an election. */
static void a_recovery_waits_only_once_for_an_election(void **state)
{
    test_cluster_t test = {0};
    const cake_group_options_t options = {.size = sizeof options, .replicas = 4, .min_replicas = 4};
    cake_group_t *group;
    test_open(&test, 4);
    open_groups(&test, 4);
    wait_ms(&test, SETTLE_MS);
    assert_int_equal(cake_group_open(test.nodes[1].groups, "four", "tally", &options, &group), 0);
    assert_int_equal(cake_group_transfer(group, 1), 0);
    wait_ms(&test, 1000);
    crash_nodes(&test, 3, 4);
    wait_ms(&test, DEATH_MS);
    const uint64_t began_ms = now_ms(&test.voting);
    recover(&test, 1, true, 0, 0, "\"four\" continues");
    assert_in_range(now_ms(&test.voting) - began_ms, 8000, 15999);
    assert_int_equal(add_to(&test, 2, "four"), 1);
    test_close(&test);
}

/* A leader steps down only when it has lacked its majority for some time. */
static void a_leader_without_a_majority_does_not_hide_the_loss(void **state)
{
    test_cluster_t test = {0};
    open_with_data(&test, 3);
    const int leader = replica_on(&test, 1).leader;
    for (int id = 1; id <= 3; id++) {
        if (id == leader)
            continue;
        crash_node(&test, id);
        disk_lose(&test.nodes[id].wal);
        disk_lose(&test.nodes[id].snapshots);
        cluster_start(&test.voting.cluster, id);
        open_registers(&test.voting, id);
        open_groups(&test, id);
    }
    wait_ms(&test, 50);
    assert_int_equal(replica_on(&test, leader).leader, leader);
    recover(&test, leader, false, 0, CAKE_ECONFLICT, "\"g\" would continue");
    test_close(&test);
}

/* The two surviving replicas are a majority, but learn that only when they have connected. */
static void a_recovery_waits_for_replicas_that_are_connecting(void **state)
{
    test_cluster_t test = {0};
    recovery_run_t run;
    open_with_data(&test, 4);
    crash_node(&test, 3);
    cake__world_cut_both(test.voting.cluster.world, 1, 2, true);
    wait_ms(&test, DEATH_MS);
    recover(&test, 4, false, 0, CAKE_ECONFLICT, "\"g\" would continue");
    start_recovery(&test, 4, true, 0, &run);
    wait_ms(&test, 1000);
    cake__world_heal(test.voting.cluster.world);
    assert_outcome(&test, &run, CAKE_ECONFLICT, "a majority is up");
    test_close(&test);
}

static void ignore_result(const cake_register_result_t *result, void *arg)
{
}

/* Node 2 stores the proposal as a coordinator would, but never reads the result. */
static int propose_node_4_for_node_3(void *arg)
{
    voting_t *voting = arg;
    cake_registers_t *registers = voting->nodes[2].registers;
    const cake__configuration_t *now = cake__configuration(registers);
    const cake__voter_entry_t next[] = {
        now->voters[0], now->voters[1], {4, voting->nodes[4].registers->acceptor_status.storage}};
    const cake__configuration_t joint = cake__configuration_joint(now, next, CAKE_COUNT_OF(next));
    char name[CAKE__SUCCESSOR_NAME_LEN];
    cake__buf_t value = {.alloc = registers->alloc};
    cake__put_configuration(&value, &joint);
    const int err = cake__register_own(registers, CAKE__CALL_PLAIN, cake__successor_name(now->epoch, name),
                                       &(cake__paxos_change_t){CAKE__PAXOS_PUT, .value = cake__buf_slice(&value)},
                                       ignore_result, NULL);
    cake__buf_free(&value);
    return err;
}

static void a_recovery_ends_a_change_of_the_voters_that_a_lost_node_has_proposed(void **state)
{
    test_cluster_t test = {0};
    open_with_data(&test, 5);
    assert_int_equal(cake__run_on_loop(node_of(&test, 2)->env, propose_node_4_for_node_3, &test.voting), 0);
    wait_ms(&test, 100);
    crash_node(&test, 2);
    crash_nodes(&test, 4, 5);
    recover(&test, 1, true, 0, 0, "Registers and locks continue");
    assert_register(&test.voting, 1, "lock", "held");
    test_close(&test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_recovery_waits_only_once_for_an_election),
        cmocka_unit_test(a_leader_without_a_majority_does_not_hide_the_loss),
        cmocka_unit_test(a_recovery_waits_for_replicas_that_are_connecting),
        cmocka_unit_test(a_recovery_ends_a_change_of_the_voters_that_a_lost_node_has_proposed),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
