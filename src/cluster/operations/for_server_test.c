/* These tests cover the pause of sharded keyspaces, the verification of registers, and the admission of peers.
 * ctest: no-tsan: one thread */
#include <stdlib.h>

#include "cluster/for_server.h"
#include "cluster/operations/for_server.h"
#include "cluster/sharded_test.h"
#include "group/cluster_test.h"

#define VERIFY_REGISTERS ((cake_cluster_action_t)0) /* That operation has a function of its own. */

typedef struct {
    bool is_done;
    int err;
    cake_cluster_outcome_t outcome;
} operated_t;

static void on_operated(int err, const cake_cluster_outcome_t *outcome, void *arg)
{
    *(operated_t *)arg = (operated_t){true, err, *outcome};
}

static void expect(voting_t *voting, int id, cake_cluster_action_t action, int err, const char *words)
{
    const cake_cluster_operation_t operation = {sizeof operation, action};
    cake_node_t *node = voting->cluster.members[id].node;
    operated_t operated = {0};
    assert_int_equal(action == VERIFY_REGISTERS
                         ? cake__cluster_verify_registers(node, &operation, on_operated, &operated)
                         : cake_cluster_operate_async(node, &operation, on_operated, &operated),
                     0);
    while (!operated.is_done)
        pass_ms(voting, 10);
    if (operated.err != err || strstr(operated.outcome.message, words) == NULL)
        fail_msg("expected \"%s\", but got %s: %s", words, cake_err_name(operated.err), operated.outcome.message);
}

/* ---- Pausing ----------------------------------------------------------------------------------------------------- */

/* Returns the number of shards of which the node is a voter, once the moves have ended. */
static unsigned count_shards(voting_t *voting, int id)
{
    unsigned count = 0;
    pass_ms(voting, 10000);
    await_placement(voting);
    const cake__sharded_t *sharded = sharded_at(voting, 1);
    for (unsigned i = 0; i < sharded->definition.shard_count; i++) {
        const cake__layout_t *layout = &sharded->shards[i].layout;
        count += (cake__layout_find(layout, (uint16_t)id) & cake__layout_voters(layout)) != 0;
    }
    return count;
}

static void a_new_node_gets_no_shard_during_a_pause(void **state)
{
    voting_t voting = {0};
    sharded_open(&voting, 3, 8, 3, NULL);
    expect(&voting, 2, CAKE_CLUSTER_PAUSE_MOVES, 0, "");
    for (int id = 1; id <= 3; id++)
        assert_true(cake__cluster_is_paused(voting.cluster.members[id].node));
    for (int id = 1; id <= 3; id++)
        crash(&voting, id);
    for (int id = 1; id <= 3; id++)
        restart(&voting, id);
    assert_int_equal(count_shards(&voting, add_node(&voting)), 0);
    expect(&voting, 4, CAKE_CLUSTER_RESUME_MOVES, 0, "");
    assert_int_equal(count_shards(&voting, 4), 6);
    voting_close(&voting);
}

static void a_pause_stops_neither_a_drain_nor_a_replacement(void **state)
{
    voting_t voting = {.options.replace_after_ms = 20000};
    sharded_open(&voting, 3, 8, 3, NULL);
    expect(&voting, 1, CAKE_CLUSTER_PAUSE_MOVES, 0, "");
    assert_int_equal(count_shards(&voting, add_node(&voting)), 0);
    const cake_cluster_operation_t drain = {
        .size = sizeof drain, .action = CAKE_CLUSTER_FORGET, .node_id = 3, .drain = true};
    assert_int_equal(cake_cluster_operate(voting.cluster.members[1].node, &drain, NULL), 0);
    crash(&voting, 3);
    assert_int_equal(count_shards(&voting, 4), 8);

    assert_int_equal(count_shards(&voting, add_node(&voting)), 0);
    crash(&voting, 2);
    pass_ms(&voting, 40000);
    assert_int_equal(count_shards(&voting, 5), 8);
    voting_close(&voting);
}

static void an_older_node_prevents_a_pause(void **state)
{
    voting_t voting = {0};
    voting_open(&voting, 3);
    cluster_add(&voting.cluster);
    voting.cluster.members[4].is_released = true;
    cluster_start(&voting.cluster, 4);
    pass_ms(&voting, 5000);
    expect(&voting, 1, CAKE_CLUSTER_PAUSE_MOVES, CAKE_EVERSION, "cluster settings");
    assert_false(cake__cluster_is_paused(voting.cluster.members[1].node));
    expect(&voting, 1, CAKE_CLUSTER_RESUME_MOVES, 0, "");
    voting_close(&voting);
}

/* ---- Verifying --------------------------------------------------------------------------------------------------- */

/* The automatic repair is off in these clusters. */
static void a_verification_repairs_a_voter_that_has_missed_changes(void **state)
{
    voting_t voting = {0};
    voting_open(&voting, 3);
    expect(&voting, 1, VERIFY_REGISTERS, 0, "on nodes 1, 2, 3");
    crash(&voting, 3);
    pass_ms(&voting, 20000);
    assert_int_equal(put_if(&voting, 1, "a", "1", 0, NULL), 0);
    assert_int_equal(put_if(&voting, 1, "b", "1", 0, NULL), 0);
    expect(&voting, 1, VERIFY_REGISTERS, CAKE_ENOTENOUGHNODES, "not compared on node 3");
    restart(&voting, 3);
    expect(&voting, 2, VERIFY_REGISTERS, 0, "2 differed between nodes 1, 2, 3, repaired");
    expect(&voting, 3, VERIFY_REGISTERS, 0, "equal on nodes 1, 2, 3");

    crash(&voting, 2);
    crash(&voting, 3);
    expect(&voting, 1, VERIFY_REGISTERS, CAKE_ENOTENOUGHNODES, "no majority of the voters responds");
    voting_close(&voting);
}

/* ---- Admission --------------------------------------------------------------------------------------------------- */

/* Node 3 is down, so each quorum needs node 2. */
static void a_preparing_node_acknowledges_nothing(void **state)
{
    voting_t voting = {0};
    voting_open(&voting, 3);
    crash(&voting, 2);
    crash(&voting, 3);
    voting.cluster.members[2].is_preparing = true;
    restart(&voting, 2);
    pass_ms(&voting, 70000);
    cake_registers_t *registers = voting.nodes[1].registers;
    assert_int_not_equal(put_text(&voting.cluster, 1, "k", "v", CAKE_QUORUM), 0);
    assert_int_not_equal(cake_register_put(registers, "ks", cake_key_str("a"), "x", 1, NULL), 0);
    assert_int_equal(cake__cluster_admit_peers(voting.cluster.members[2].node), 0);
    pass_ms(&voting, 200);
    assert_int_equal(put_text(&voting.cluster, 1, "k", "v", CAKE_QUORUM), 0);
    assert_int_equal(cake_register_put(registers, "ks", cake_key_str("a"), "x", 1, NULL), 0);
    voting_close(&voting);
}

static void a_preparing_node_acknowledges_no_command_of_a_group(void **state)
{
    test_cluster_t test = {0};
    test_open(&test, 3);
    add_until(&test, 1, 1);
    crash_node(&test, 2);
    crash_node(&test, 3);
    test.voting.cluster.members[2].is_preparing = true;
    restart_node(&test, 2);
    wait_ms(&test, 10000);
    assert_true(add(&test, 1) < 0);
    assert_int_equal(cake__cluster_admit_peers(test.voting.cluster.members[2].node), 0);
    wait_ms(&test, 5000);
    assert_true(add(&test, 1) > 1);
    test_close(&test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_new_node_gets_no_shard_during_a_pause),
        cmocka_unit_test(a_pause_stops_neither_a_drain_nor_a_replacement),
        cmocka_unit_test(an_older_node_prevents_a_pause),
        cmocka_unit_test(a_verification_repairs_a_voter_that_has_missed_changes),
        cmocka_unit_test(a_preparing_node_acknowledges_nothing),
        cmocka_unit_test(a_preparing_node_acknowledges_no_command_of_a_group),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
