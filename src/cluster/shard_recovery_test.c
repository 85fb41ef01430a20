/* These tests run `recover` while erased nodes are still joining, when the plan cannot show their losses yet. */
#include "cluster/sharded_test.h"

#define NODES 5

/* Only the last node keeps its disks. */
static void erase_majority(voting_t *voting)
{
    for (int id = 1; id < NODES; id++) {
        member_t *member = &voting->cluster.members[id];
        crash(voting, id);
        cake_storage_close(member->storage);
        member->storage = NULL;
        lose_disk(voting, id);
    }
    for (int id = 1; id < NODES; id++) {
        cluster_start(&voting->cluster, id);
        open_registers(voting, id);
    }
}

static void check_listing(int id, uint64_t delay_ms)
{
    const cake_cluster_operation_t recovery = {.size = sizeof recovery, .action = CAKE_CLUSTER_RECOVER};
    cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
    voting_t voting = {0};
    sharded_open(&voting, NODES, 1, NODES, NULL);
    assert_int_equal(put_text(&voting.cluster, 1, "key", "value", CAKE_QUORUM), 0);
    pass_ms(&voting, 3000);
    erase_majority(&voting);
    pass_ms(&voting, delay_ms);
    assert_int_equal(cake_cluster_operate(voting.cluster.members[id].node, &recovery, &outcome), CAKE_ECONFLICT);
    if (strstr(outcome.message, "The majority of shard 0 of keyspace ks would be lost") == NULL)
        fail_msg("after %u ms, node %d lists: %s", (unsigned)delay_ms, id, outcome.message);
    voting_close(&voting);
}

static void a_survivor_lists_the_shards_of_joining_nodes(void **state)
{
    for (uint64_t delay_ms = 2; delay_ms < 1000; delay_ms *= 2)
        check_listing(NODES, delay_ms);
}

static void a_joining_node_lists_the_shards_of_joining_nodes(void **state)
{
    for (uint64_t delay_ms = 2; delay_ms < 1000; delay_ms *= 2)
        check_listing(2, delay_ms);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_survivor_lists_the_shards_of_joining_nodes),
        cmocka_unit_test(a_joining_node_lists_the_shards_of_joining_nodes),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
