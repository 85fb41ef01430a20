/* These tests script histories in which the simulator once found a group that did not recover.
 * ctest: no-tsan: the simulated cluster has no threads */
#include "group/cluster_test.h"

/* A replacement would leave two voters, because the draining node is never added again. */
static void two_voters_grow_to_three_before_one_is_replaced(void **state)
{
    const cake_group_options_t options = {.size = sizeof options, .replicas = 3, .min_replicas = 2};
    test_cluster_t test = {0};
    cake_group_t *group;
    voting_open(&test.voting, 3);
    open_groups(&test, 1);
    open_groups(&test, 2);
    wait_ms(&test, 3000);
    assert_int_equal(cake_group_open(test.nodes[1].groups, "g", "tally", &options, &group), 0);
    assert_int_equal(cake_group_transfer(group, 1), 0);
    assert_int_equal(replica_on(&test, 1).member_count, 2);
    assert_int_equal(cake_groups_drain(test.nodes[2].groups, true), 0);
    open_groups(&test, 3);
    wait_ms(&test, 10000);
    assert_three_healthy_voters(&test, 1);
    test_close(&test);
}

static void add_until_save_fails(test_cluster_t *test, int id)
{
    test->nodes[id].save_err = CAKE_EPARSE;
    while (replica_on(test, id).err != CAKE_EPARSE) {
        assert_in_range(add(test, 1), 1, 100);
        wait_ms(test, 10);
    }
}

static void a_received_snapshot_ends_the_report_of_a_failed_save(void **state)
{
    test_cluster_t test = {.options.snapshot_after_bytes = 1000};
    test_open(&test, 3);
    add_until_save_fails(&test, 3);
    cluster_cut_off(&test.voting.cluster, 3, true);
    wait_ms(&test, 3000);
    const uint64_t snapshots = stats_on(&test, 1).snapshots_taken;
    while (stats_on(&test, 1).snapshots_taken < snapshots + 10) {
        assert_true(add(&test, 1) > 0);
        wait_ms(&test, 10);
    }
    cluster_cut_off(&test.voting.cluster, 3, false);
    wait_ms(&test, 10000);
    assert_int_equal(stats_on(&test, 3).snapshots_received, 1);
    assert_three_healthy_voters(&test, 3);
    test_close(&test);
}

/* The default threshold rises when a node loses replicas. */
static void a_failed_save_is_repeated_although_the_threshold_rises(void **state)
{
    test_cluster_t test = {.options.snapshot_after_bytes = 1000};
    test_open(&test, 3);
    add_until_save_fails(&test, 2);
    test.nodes[2].groups->options.snapshot_after_bytes = 1000000;
    test.nodes[2].save_err = 0;
    wait_ms(&test, 10000);
    assert_int_equal(stats_on(&test, 2).snapshots_taken, 1);
    assert_three_healthy_voters(&test, 2);
    test_close(&test);
}

/* Node 2 has a nonblocking state machine. */
static void the_last_command_starts_a_due_snapshot(void **state)
{
    static const uint8_t command[2000];
    test_cluster_t test = {.options.snapshot_after_bytes = 1000};
    test_open(&test, 3);
    wait_ms(&test, 3000);
    assert_int_equal(cake_group_submit(group_on(&test, 1, "g"), command, sizeof command, NULL), 0);
    wait_ms(&test, 3000);
    assert_int_equal(stats_on(&test, 2).snapshots_taken, 1);
    test_close(&test);
}

/* Nodes 2 and 3 keep their storage IDs, but their replicas are unusable. Node 1 is first intact, and then a copy. */
static void a_rescue_does_not_count_nodes_without_a_replica(void **state)
{
    for (uint64_t place = 0; place <= 1; place++) {
        test_cluster_t test = {.options.snapshot_after_bytes = 1000};
        test_open(&test, 3);
        add_until(&test, 1, 100);
        wait_ms(&test, 1000);
        for (int id = 1; id <= 3; id++)
            crash_node(&test, id);
        for (int id = 2; id <= 3; id++) {
            disk_lose(&test.nodes[id].snapshots);
            restart_node(&test, id);
        }
        test.options.place = place;
        restart_node(&test, 1);
        wait_ms(&test, 15000);
        assert_int_equal(cake_group_rescue(group_on(&test, 1, "g")), 0);
        assert_int_equal(add(&test, 1), 101);
        test_close(&test);
    }
}

static bool has_appended_new_voters(void *replica)
{
    const cake__raft_config_t *config = &((const cake__group_replica_t *)replica)->raft.config;
    return config->count == 3 && cake__raft_node_of(config->members[2].id) == 4;
}

/* Node 4 replaces node 3, and only node 1 stores the final configuration. Nodes 2 and 4 are a majority of that
 * configuration, but they still have the joint configuration, which also needs node 1 or node 3. */
static void a_rescue_does_not_rely_on_an_uncommitted_configuration(void **state)
{
    test_cluster_t test = {0};
    test_open(&test, 4);
    open_groups(&test, 4);
    assert_int_equal(add(&test, 1), 1);
    wait_ms(&test, 3000);
    cake__group_replica_t *leader = group_on(&test, 1, "g")->replica;
    cake__world_t *world = test.voting.cluster.world;
    assert_int_equal(cake_groups_drain(test.nodes[3].groups, true), 0);
    assert_true(cake__world_run_until(world, has_appended_new_voters, leader,
                                      cake__world_now_ns(world) + 10000 * CAKE_NS_PER_MS));
    for (int id = 2; id <= 4; id++)
        crash_node(&test, id);
    wait_ms(&test, 100);
    crash_node(&test, 1);
    restart_node(&test, 2);
    restart_node(&test, 4);
    test.options.place = 1;
    restart_node(&test, 1);
    assert_int_equal(count_on(&test, 2), CAKE_ENOTENOUGHNODES);
    assert_int_equal(cake_group_rescue(group_on(&test, 1, "g")), 0);
    assert_int_equal(add(&test, 1), 2);
    test_close(&test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(two_voters_grow_to_three_before_one_is_replaced),
        cmocka_unit_test(a_received_snapshot_ends_the_report_of_a_failed_save),
        cmocka_unit_test(a_failed_save_is_repeated_although_the_threshold_rises),
        cmocka_unit_test(the_last_command_starts_a_due_snapshot),
        cmocka_unit_test(a_rescue_does_not_count_nodes_without_a_replica),
        cmocka_unit_test(a_rescue_does_not_rely_on_an_uncommitted_configuration),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
