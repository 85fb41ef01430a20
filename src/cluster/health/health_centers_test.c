/* These tests check that a node is safe to stop only if the other replicas keep their majorities. */
#include "cluster/sharded_test.h"

#include <stdlib.h>

static const char *const centers[] = {"a", "a", "a", "b", "b", "b"};

static int await_safety(voting_t *voting, int id, cake_cluster_outcome_t *outcome)
{
    const cake_cluster_operation_t wait = {sizeof wait, CAKE_CLUSTER_WAIT, CAKE_SIGNAL_SAFE_TO_STOP,
                                           .timeout_ms = 10000};
    return cake_cluster_operate(voting->cluster.members[id].node, &wait, outcome);
}

static void assert_unsafe(voting_t *voting, int id, const char *cause)
{
    cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
    assert_int_equal(await_safety(voting, id, &outcome), CAKE_ETIMEDOUT);
    if (strstr(outcome.message, cause) == NULL)
        fail_msg("node %d should report \"%s\", but reports \"%s\"", id, cause, outcome.message);
}

static void a_stop_must_leave_the_store_a_local_majority(void **state)
{
    voting_t voting = {0};
    cluster_open(&voting.cluster, 6, 1, centers);
    assert_int_equal(await_safety(&voting, 5, NULL), 0);
    cluster_crash(&voting.cluster, 6);
    assert_unsafe(&voting, 5, "the store in its data center would have no majority, because the vote of node 6 is");
    assert_int_equal(await_safety(&voting, 1, NULL), 0);
    voting_close(&voting);
}

static void a_node_with_a_hung_disk_counts_as_down(void **state)
{
    voting_t voting = {0};
    voting_open(&voting, 3);
    refusing_t disk;
    crash(&voting, 1);
    refuse_documents(voting.cluster.members[1].storage, &disk, 0);
    disk.ops.flags &= ~CAKE_STORAGE_INLINE;
    restart(&voting, 1);
    pass_ms(&voting, 5000);
    assert_int_equal(await_safety(&voting, 2, NULL), 0);
    cake__host_hang_disk(voting.cluster.members[1].host, true);
    assert_int_equal(put_text(&voting.cluster, 2, "key", "value", CAKE_QUORUM), 0);
    pass_ms(&voting, 5000);
    assert_unsafe(&voting, 2, "the store would have no majority, because the vote of node 1 is");
    cake__host_hang_disk(voting.cluster.members[1].host, false);
    assert_int_equal(await_safety(&voting, 2, NULL), 0);
    voting_close(&voting);
}

static void a_data_center_with_two_replicas_prevents_no_stop(void **state)
{
    voting_t voting = {0};
    sharded_open(&voting, 5, 1, 5, centers);
    pass_ms(&voting, 10000);
    assert_int_equal(await_safety(&voting, 5, NULL), 0);
    voting_close(&voting);
}

/* The store in data center b survives two stops, but the shard has only three replicas there. */
static void a_stop_must_leave_a_shard_a_local_majority(void **state)
{
    static const char *const uneven[] = {"a", "a", "b", "b", "b", "b", "b"};
    voting_t voting = {0};
    int replicas[5] = {0}, count = 0;
    sharded_open(&voting, 7, 1, 5, uneven);
    pass_ms(&voting, 10000);
    for (int id = 7; id >= 3; id--) {
        if (cake__layout_find(&sharded_at(&voting, 1)->shards[0].layout, (uint16_t)id) != 0)
            replicas[count++] = id;
    }
    assert_int_equal(count, 3);
    assert_int_equal(await_safety(&voting, replicas[1], NULL), 0);
    cluster_crash(&voting.cluster, replicas[0]);
    assert_unsafe(&voting, replicas[1], "of keyspace ks in its data center would have no majority");
    voting_close(&voting);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_stop_must_leave_the_store_a_local_majority),
        cmocka_unit_test(a_node_with_a_hung_disk_counts_as_down),
        cmocka_unit_test(a_data_center_with_two_replicas_prevents_no_stop),
        cmocka_unit_test(a_stop_must_leave_a_shard_a_local_majority),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
