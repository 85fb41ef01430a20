/* These tests upgrade a state machine (versions.h), and force snapshots.
 * ctest: no-tsan: the simulated cluster has no threads */
#include "group/versions.h"

#include <stdio.h>

#include "group/cluster_test.h"

static void start_with(test_cluster_t *test, int id, uint64_t oldest_version, uint64_t version)
{
    test->nodes[id].oldest_version = oldest_version;
    test->nodes[id].version = version;
    test->nodes[id].versions_sum = 0;
    restart_node(test, id);
}

static void deploy(test_cluster_t *test, int id, uint64_t oldest_version, uint64_t version)
{
    crash_node(test, id);
    start_with(test, id, oldest_version, version);
    wait_ms(test, 3000);
}

static void deploy_all_together(test_cluster_t *test, uint64_t oldest_version, uint64_t version)
{
    for (int id = 1; id <= 3; id++)
        crash_node(test, id);
    for (int id = 1; id <= 3; id++)
        start_with(test, id, oldest_version, version);
}

static int snapshot(test_cluster_t *test, cake_groups_outcome_t *outcome)
{
    const cake_groups_operation_t operation = {.size = sizeof operation, .action = CAKE_GROUPS_SNAPSHOT, .group = "g"};
    return cake_groups_operate(test->voting.cluster.members[1].node, &operation, outcome);
}

static void assert_applied(test_cluster_t *test, uint64_t versions_sum, uint64_t version)
{
    wait_ms(test, 1000);
    for (int id = 1; id <= 3; id++) {
        assert_three_healthy_voters(test, id);
        assert_int_equal(test->nodes[id].versions_sum, versions_sum);
        assert_int_equal(replica_on(test, id).version, version);
    }
}

static void check_why(const cake_group_state_t *state, void *advice)
{
    assert_int_equal(state->err, CAKE_EVERSION);
    assert_non_null(strstr(state->why, advice));
}

static void assert_stopped(test_cluster_t *test, int id, const char *advice)
{
    char text[64];
    (void)snprintf(text, sizeof text, "%s", advice);
    assert_int_equal(stats_on(test, id).replicas, 1);
    assert_int_equal(cake_groups_list(test->nodes[id].groups, check_why, text), 0);
}

static void open_with_commands(test_cluster_t *test, int64_t count)
{
    test_open(test, 3);
    add_until(test, 1, count);
    wait_ms(test, 1000);
}

static void a_rolling_upgrade_switches_all_replicas_at_one_command(void **state)
{
    test_cluster_t test = {0};
    open_with_commands(&test, 2);
    for (int id = 1; id <= 3; id++) {
        assert_int_equal(add(&test, id), 2 + id);
        assert_applied(&test, 2 + (uint64_t)id, 1);
        deploy(&test, id, 1, 2);
    }
    assert_int_equal(add(&test, 2), 6);
    assert_applied(&test, 5 + 2, 2);
    deploy(&test, 2, 1, 2);
    assert_applied(&test, 5 + 2, 2);
    assert_int_equal(snapshot(&test, NULL), 0);
    for (int id = 1; id <= 3; id++) {
        deploy(&test, id, 0, 2);
        assert_int_equal(add(&test, id), 6 + id);
    }
    assert_int_equal(test.nodes[1].versions_sum, 3 * 2);
    test_close(&test);
}

static void new_code_stops_at_old_commands_and_can_be_rolled_back(void **state)
{
    test_cluster_t test = {0};
    open_with_commands(&test, 6);
    deploy(&test, 1, 0, 2);
    assert_int_equal(add(&test, 1), 7);
    assert_stopped(&test, 1, "oldest_version 1");
    assert_int_equal(test.nodes[1].versions_sum, 0);
    cake_groups_outcome_t outcome = CAKE_GROUPS_OUTCOME_INIT;
    assert_int_equal(snapshot(&test, &outcome), CAKE_EUNAVAILABLE);
    assert_non_null(strstr(outcome.message, "node 1 has taken no snapshot"));
    deploy(&test, 1, 0, 0);
    assert_applied(&test, 7, 1);
    test_close(&test);
}

static void old_code_stops_at_new_commands_and_snapshots(void **state)
{
    test_cluster_t test = {0};
    open_with_commands(&test, 1);
    for (int id = 1; id <= 3; id++)
        deploy(&test, id, 1, 2);
    assert_int_equal(add(&test, 1), 2);
    deploy(&test, 3, 0, 0);
    assert_stopped(&test, 3, "with version 2");
    assert_int_equal(add(&test, 3), 3);
    assert_int_equal(test.nodes[3].versions_sum, 1);
    deploy(&test, 3, 1, 2);
    assert_applied(&test, 1 + 2 + 2, 2);
    assert_int_equal(snapshot(&test, NULL), 0);
    deploy(&test, 3, 0, 0);
    assert_stopped(&test, 3, "with version 2");
    deploy(&test, 3, 1, 2);
    assert_int_equal(replica_on(&test, 3).version, 2);
    test_close(&test);
}

static void a_member_that_is_down_holds_the_version_back(void **state)
{
    test_cluster_t test = {0};
    cake_groups_outcome_t outcome = CAKE_GROUPS_OUTCOME_INIT;
    open_with_commands(&test, 1);
    crash_node(&test, 3);
    deploy(&test, 1, 1, 2);
    deploy(&test, 2, 1, 2);
    assert_int_equal(add(&test, 1), 2);
    assert_int_equal(snapshot(&test, &outcome), CAKE_ENOTENOUGHNODES);
    assert_int_equal(outcome.node_id, 3);
    assert_int_equal(replica_on(&test, 2).snapshot_index, replica_on(&test, 2).last_index);
    assert_int_equal(replica_on(&test, 1).version, 1);
    test_close(&test);
}

static void one_new_node_does_not_force_its_version_on_the_group(void **state)
{
    test_cluster_t test = {0};
    open_with_commands(&test, 1);
    assert_int_equal(snapshot(&test, NULL), 0);
    deploy(&test, 1, 0, 2); /* Node 1 is the preferred leader. */
    wait_ms(&test, 10000);
    assert_int_equal(add(&test, 2), 2);
    wait_ms(&test, 1000);
    assert_three_healthy_voters(&test, 2);
    assert_int_equal(replica_on(&test, 2).version, 1);
    assert_stopped(&test, 1, "oldest_version 1");
    test_close(&test);
}

/* The copy of the replica stands for a leader that has not applied its log yet. */
static void a_leader_applies_the_old_log_before_it_raises_the_version(void **state)
{
    test_cluster_t test = {0};
    open_with_commands(&test, 1);
    deploy_all_together(&test, 1, 2);
    wait_ms(&test, 10000);
    cake__group_replica_t replica = *group_on(&test, 1, "g")->replica;
    cake_machine_t kind = *replica.machine.kind;
    replica.machine.kind = &kind;
    assert_int_equal(cake__versions_stamp(&replica), 2);
    replica.applied = 0;
    assert_int_equal(cake__versions_stamp(&replica), 1);
    kind.oldest_version = 2;
    assert_int_equal(cake__versions_stamp(&replica), 0);
    test_close(&test);
}

static void after_a_snapshot_new_code_needs_no_old_version(void **state)
{
    test_cluster_t test = {0};
    open_with_commands(&test, 6);
    deploy_all_together(&test, 0, 2);
    assert_true(add(&test, 1) < 0);
    deploy_all_together(&test, 0, 0);
    assert_int_equal(count_on(&test, 1), 6);
    assert_int_equal(snapshot(&test, NULL), 0);
    deploy_all_together(&test, 0, 2);
    assert_int_equal(add(&test, 1), 7);
    assert_applied(&test, 2, 2);
    test_close(&test);
}

static void an_empty_replica_gets_the_snapshot_instead_of_old_commands(void **state)
{
    test_cluster_t test = {0};
    open_with_commands(&test, 2);
    for (int id = 1; id <= 3; id++)
        deploy(&test, id, 1, 2);
    assert_int_equal(add(&test, 1), 3);
    assert_int_equal(snapshot(&test, NULL), 0);
    crash_node(&test, 3);
    disk_lose(&test.nodes[3].wal);
    disk_lose(&test.nodes[3].snapshots);
    start_with(&test, 3, 0, 2);
    wait_ms(&test, 15000);
    assert_three_healthy_voters(&test, 3);
    assert_int_equal(replica_on(&test, 3).version, 2);
    test_close(&test);
}

static void invalid_versions_are_rejected(void **state)
{
    test_cluster_t test = {.nodes[1] = {.version = 2, .oldest_version = 3}};
    voting_open(&test.voting, 3);
    assert_int_equal(try_open_groups(&test, 1, disk_open(&test.nodes[1].wal), disk_open(&test.nodes[1].snapshots)),
                     CAKE_EINVAL);
    test_close(&test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_rolling_upgrade_switches_all_replicas_at_one_command),
        cmocka_unit_test(new_code_stops_at_old_commands_and_can_be_rolled_back),
        cmocka_unit_test(old_code_stops_at_new_commands_and_snapshots),
        cmocka_unit_test(a_member_that_is_down_holds_the_version_back),
        cmocka_unit_test(one_new_node_does_not_force_its_version_on_the_group),
        cmocka_unit_test(a_leader_applies_the_old_log_before_it_raises_the_version),
        cmocka_unit_test(after_a_snapshot_new_code_needs_no_old_version),
        cmocka_unit_test(an_empty_replica_gets_the_snapshot_instead_of_old_commands),
        cmocka_unit_test(invalid_versions_are_rejected),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
