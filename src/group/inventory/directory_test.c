/* These tests cover the deletion of groups and the release of handles.
 * ctest: no-tsan: the simulated cluster has no threads */
#include "group/cluster_test.h"

static cake_group_t *existing_group_on(test_cluster_t *test, int id)
{
    cake_group_t *group;
    assert_int_equal(cake_group_open(test->nodes[id].groups, "g", NULL, NULL, &group), 0);
    return group;
}

static void delete_and_create_again(uint64_t snapshot_after_bytes)
{
    test_cluster_t test = {.options.snapshot_after_bytes = snapshot_after_bytes, .nodes[4].lacks_kind = true};
    test_open(&test, 4);
    open_groups(&test, 4);
    add_until(&test, 1, 5);
    cake_group_t *group = existing_group_on(&test, 4);
    assert_int_equal(cake_group_delete(group), 0);
    assert_int_equal(cake_group_query(group, NULL, 0, NULL), CAKE_ENOTFOUND);
    assert_int_equal(cake_group_delete(group_on(&test, 2, "g")), CAKE_ENOTFOUND);
    wait_ms(&test, 1000);
    for (int id = 1; id <= 3; id++) {
        assert_int_equal(stats_on(&test, id).replicas, 0);
        assert_int_equal(count_rows(&test.nodes[id].snapshots, "chunks"), 0);
        crash_node(&test, id);
        restart_node(&test, id);
        assert_int_equal(stats_on(&test, id).replicas, 0);
    }
    assert_int_equal(add(&test, 3), 1);
    assert_int_equal(cake_group_submit(group, "add", 3, NULL), 0);
    assert_int_equal(count_on(&test, 1), 2);
    test_close(&test);
}

static void a_deleted_group_frees_its_name_and_its_data(void **state)
{
    delete_and_create_again(1);
    delete_and_create_again(1u << 20);
}

/* Node 3 invites the other first members, which have discarded all records of the group. */
static void a_returning_replica_does_not_revive_its_group(void **state)
{
    for (int is_recreated = 0; is_recreated <= 1; is_recreated++) {
        test_cluster_t test = {0};
        test_open(&test, 3);
        add_until(&test, 1, 5);
        crash_node(&test, 3);
        assert_int_equal(cake_group_delete(group_on(&test, 2, "g")), 0);
        if (is_recreated)
            assert_int_equal(add(&test, 1), 1);
        restart_node(&test, 3);
        assert_int_equal(count_on(&test, 3), is_recreated);
        wait_ms(&test, 10000);
        assert_three_healthy_voters(&test, 3);
        test_close(&test);
    }
}

/* Node 1 returns before it steps down. The next group does not include node 1, so no invitation reaches that node. */
static void a_leader_that_missed_a_deletion_erases_its_replica(void **state)
{
    test_cluster_t test = {0};
    test_open(&test, 4);
    open_groups(&test, 4);
    wait_ms(&test, 3000);
    cluster_cut_off(&test.voting.cluster, 1, true);
    assert_int_equal(cake_group_delete(group_on(&test, 2, "g")), 0);
    assert_int_equal(add(&test, 2), 1);
    cluster_cut_off(&test.voting.cluster, 1, false);
    assert_int_equal(replica_on(&test, 1).leader, 1);
    wait_ms(&test, 10000);
    assert_int_equal(stats_on(&test, 1).replicas, 0);
    assert_three_healthy_voters(&test, 2);
    assert_int_equal(count_on(&test, 1), 1);
    test_close(&test);
}

static void a_node_that_missed_a_deletion_deletes_the_current_group(void **state)
{
    test_cluster_t test = {0};
    test_open(&test, 3);
    wait_ms(&test, 1000);
    cluster_cut_off(&test.voting.cluster, 3, true);
    assert_int_equal(cake_group_delete(group_on(&test, 1, "g")), 0);
    assert_int_equal(add(&test, 1), 1);
    cluster_cut_off(&test.voting.cluster, 3, false);
    assert_int_equal(cake_group_delete(group_on(&test, 3, "g")), 0);
    assert_int_equal(count_on(&test, 1), 0);
    test_close(&test);
}

static void a_group_whose_machines_have_failed_can_be_deleted(void **state)
{
    test_cluster_t test = {0};
    test_open(&test, 3);
    for (int id = 1; id <= 3; id++)
        test.nodes[id].apply_err = CAKE_EINTERNAL;
    assert_int_equal(add(&test, 1), CAKE_EUNCERTAIN);
    assert_int_equal(cake_group_delete(group_on(&test, 2, "g")), 0);
    for (int id = 1; id <= 3; id++)
        test.nodes[id].apply_err = 0;
    assert_int_equal(add(&test, 2), 1);
    test_close(&test);
}

static void ignore_result(int err, cake_slice_t result, void *arg)
{
}

static int postpone_recheck(void *arg)
{
    cake_group_t *group = arg;
    group->lookup_ns = cake__groups_after_ms(group->groups, 60000);
    return 0;
}

/* Nodes 1 and 2 remain acceptors, but close their groups, so only the register reveals the deletion. */
static void a_deleted_group_is_not_rescued(void **state)
{
    test_cluster_t test = {0};
    test_open(&test, 3);
    add_until(&test, 1, 5);
    crash_node(&test, 3);
    assert_int_equal(cake_group_delete(group_on(&test, 2, "g")), 0);
    for (int id = 1; id <= 2; id++)
        assert_int_equal(cake_groups_close(test.nodes[id].groups), 0);
    restart_node(&test, 3);
    cake_group_t *group = existing_group_on(&test, 3);
    assert_int_equal(cake__groups_run(group->groups, postpone_recheck, group), 0);
    wait_ms(&test, 6000);
    assert_int_equal(stats_on(&test, 3).leaderless, 1);
    assert_int_equal(cake_group_rescue(group), CAKE_ENOTFOUND);
    assert_int_equal(stats_on(&test, 3).replicas, 0);
    test_close(&test);
}

static void watch_metrics(test_cluster_t *test)
{
    for (int ms = 0; ms < 500; ms++) {
        wait_ms(test, 1);
        for (int id = 1; id <= 3; id++)
            assert_int_equal(stats_on(test, id).leaderless + stats_on(test, id).unhealthy, 0);
    }
}

static void only_a_slow_creation_or_deletion_counts_as_a_fault(void **state)
{
    test_cluster_t test = {0};
    test_open(&test, 3);
    cake_group_t *group = group_on(&test, 1, "job");
    assert_int_equal(cake_group_submit_async(group, "add", 3, ignore_result, NULL), 0);
    watch_metrics(&test);
    wait_ms(&test, 6000);
    for (int id = 1; id <= 3; id++)
        test.voting.nodes[id].refusing.err = CAKE_EIO;
    assert_int_equal(cake_group_delete_async(group, ignore_result, NULL), 0);
    watch_metrics(&test);
    wait_ms(&test, 8000);
    assert_int_equal(stats_on(&test, 1).unhealthy, 1);
    test_close(&test);
}

static void closed_handles_and_deleted_groups_leave_nothing_behind(void **state)
{
    test_cluster_t test = {.nodes[4].lacks_kind = true};
    char name[16];
    test_open(&test, 4);
    open_groups(&test, 4);
    for (int i = 0; i < 20; i++) {
        snprintf(name, sizeof name, "job-%d", i);
        cake_group_t *group = group_on(&test, 1 + i % 4, name);
        assert_int_equal(cake_group_submit(group, "add", 3, NULL), 0);
        assert_int_equal(cake_group_delete(group), 0);
        cake_group_close(group);
    }
    for (int64_t count = 1; count <= 2; count++) {
        cake_group_t *group = existing_group_on(&test, 4);
        assert_int_equal(cake_group_submit_async(group, "add", 3, ignore_result, NULL), 0);
        cake_group_close(group);
        wait_ms(&test, 10000);
        assert_int_equal(count_on(&test, 1), count);
    }
    for (int id = 1; id <= 4; id++)
        assert_int_equal(test.nodes[id].groups->by_name.count, id <= 3);
    test_close(&test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_deleted_group_frees_its_name_and_its_data),
        cmocka_unit_test(a_returning_replica_does_not_revive_its_group),
        cmocka_unit_test(a_leader_that_missed_a_deletion_erases_its_replica),
        cmocka_unit_test(a_node_that_missed_a_deletion_deletes_the_current_group),
        cmocka_unit_test(a_group_whose_machines_have_failed_can_be_deleted),
        cmocka_unit_test(a_deleted_group_is_not_rescued),
        cmocka_unit_test(only_a_slow_creation_or_deletion_counts_as_a_fault),
        cmocka_unit_test(closed_handles_and_deleted_groups_leave_nothing_behind),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
