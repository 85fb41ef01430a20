/* These tests check that healthy procedures work through any node and raise no alarm. ctest: no-tsan: one thread */
#include "cluster/health/health_test.h"
#include "cluster/placement_test.h"

#define SNAPSHOT_BYTES 2000000u

static void refuse_alarm(const char *message, void *arg)
{
    if (strstr(message, "is down") != NULL || strstr(message, "can take the vote") != NULL)
        fail_msg("the operation reports: %s", message);
}

static int operate(test_cluster_t *test, int id, cake_cluster_operation_t operation)
{
    operation.size = sizeof operation;
    operation.timeout_ms = 60000;
    operation.on_progress = refuse_alarm;
    return cake_cluster_operate(node_on(test, id), &operation, NULL);
}

static int resize(test_cluster_t *test, int id, const char *group, uint32_t count)
{
    return operate(test, id,
                   (cake_cluster_operation_t){.action = CAKE_CLUSTER_REPLICAS, .count = count, .group = group});
}

static void a_drained_node_is_not_reported_as_down(void **state)
{
    test_cluster_t test = {0};
    voting_open(&test.voting, 5);
    for (int id = 1; id <= 5; id++)
        await_ready(&test, id);
    for (uint16_t id = 5; id >= 2; id--) {
        const cake_cluster_operation_t drain = {
            .action = CAKE_CLUSTER_FORGET, .node_id = id, .drain = true, .confirm = true};
        assert_int_equal(operate(&test, 1, drain), 0);
    }
    test_close(&test);
}

static void leave(int err, void *registers)
{
    assert_int_equal(err, 0);
    cake__membership_leave(((cake_registers_t *)registers)->node);
}

/* Takes the last steps of a drain without a pause, so that the node has not published its write when it leaves. */
static int end_drain(void *arg)
{
    cake_registers_t *registers = arg;
    cake__record_t next = *cake__record(registers);
    next.decommissions[0].stage = CAKE__IS_REMOVED;
    return cake__record_write(registers, &next, leave, registers);
}

/* The operation's latest read of the record is less than a second old, but it precedes the end of the drain. */
static void a_drained_node_may_leave_before_gossip_has_spread_its_record(void **state)
{
    test_cluster_t test = {0};
    cake_cluster_operation_t operation = drain(4, false);
    operated_t operated;
    voting_open(&test.voting, 4);
    for (int id = 1; id <= 4; id++)
        await_ready(&test, id);
    registers_on(&test, 4)->has_replicas = true; /* The node does not end its drain on its own. */
    expect(&test, 2, operation, CAKE_ETIMEDOUT, "waiting for node 4 to deliver its writes");
    operation.on_progress = refuse_alarm;
    start(&test, 2, operation, &operated);
    wait_ms(&test, 200);
    assert_int_equal(cake__registers_run(registers_on(&test, 4), end_drain, registers_on(&test, 4)), 0);
    while (cake__member_is_live(cake__node_told(node_on(&test, 2), 4)))
        wait_ms(&test, 1);
    assert_int_equal(cake__record_find(cake__record(registers_on(&test, 2)), 4)->stage, CAKE__IS_DRAINING);
    await(&test, &operated);
    assert_int_equal(operated.err, 0);
    assert_string_equal(operated.outcome.message, "node 4 was removed from the cluster");
    test_close(&test);
}

static void a_node_without_groups_changes_the_count_of_a_group(void **state)
{
    test_cluster_t test = {0};
    voting_open(&test.voting, 5);
    assert_int_equal(resize(&test, 5, "g", 3), CAKE_ENOTFOUND);
    for (int id = 1; id <= 4; id++)
        open_groups(&test, id);
    wait_ms(&test, 4000);
    assert_int_equal(add(&test, 1), 1);
    assert_int_equal(resize(&test, 5, "h", 3), CAKE_ENOTFOUND);
    assert_int_equal(resize(&test, 5, "g", 5), CAKE_ENOTENOUGHNODES);
    assert_int_equal(resize(&test, 5, "g", 4), 0);
    wait_ms(&test, 1000);
    assert_int_equal(replica_on(&test, 4).member_count, 4);
    crash_node(&test, 1); /* Node 1 is the first relay. */
    assert_int_equal(resize(&test, 5, "g", 3), 0);
    wait_ms(&test, 1000);
    assert_int_equal(replica_on(&test, 4).member_count, 3);
    test_close(&test);
}

/* The first configuration of the group, which the new replica has until the snapshot arrives, has no majority. */
static void a_slow_copy_after_a_rescue_suggests_no_recovery(void **state)
{
    test_cluster_t test = {.options.snapshot_after_bytes = 1};
    test_open(&test, 3);
    add_until(&test, 1, 3);
    for (int id = 2; id <= 3; id++) {
        crash_node(&test, id);
        disk_lose(&test.nodes[id].wal);
        disk_lose(&test.nodes[id].snapshots);
        start_registers(&test, id);
    }
    wait_ms(&test, 10000);
    assert_int_equal(cake_group_rescue(group_on(&test, 1, "g")), 0);
    add_until(&test, 1, 20);
    test.nodes[1].padding_bytes = SNAPSHOT_BYTES;
    for (int64_t count = 21; group_on(&test, 1, "g")->replica->file.bytes < SNAPSHOT_BYTES; count++)
        assert_int_equal(add(&test, 1), count);
    cake__host_limit_line(test.voting.cluster.members[2].host, 100000);
    open_groups(&test, 2);
    wait_ms(&test, 12000);
    assert_false(replica_on(&test, 2).is_settling);
    assert_unready(&test, 2, "until datacake wait returns");
    assert_finding(&test, 2, "group_no_leader", NULL);
    await_ready(&test, 2);
    test_close(&test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_drained_node_is_not_reported_as_down),
        cmocka_unit_test(a_drained_node_may_leave_before_gossip_has_spread_its_record),
        cmocka_unit_test(a_node_without_groups_changes_the_count_of_a_group),
        cmocka_unit_test(a_slow_copy_after_a_rescue_suggests_no_recovery),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
