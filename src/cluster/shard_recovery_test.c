/* These tests run `recover` and `forget` while erased nodes are joining, when the plan cannot show their losses yet.
 * They also write to an intact shard during a recovery. */
#include "cluster/shard_port.h"
#include "cluster/shard_status.h"
#include "cluster/sharded_test.h"
#include "node/identity.h"
#include "store/replicas/peers.h"

#include <stdlib.h>

#define NODES 5

/* Bit N of the set stands for node N. */
static void erase_nodes(voting_t *voting, unsigned nodes)
{
    for (unsigned left = nodes; left != 0; left &= left - 1) {
        const int id = __builtin_ctz(left);
        member_t *member = &voting->cluster.members[id];
        crash(voting, id);
        cake_storage_close(member->storage);
        member->storage = NULL;
        lose_disk(voting, id);
    }
    for (unsigned left = nodes; left != 0; left &= left - 1) {
        cluster_start(&voting->cluster, __builtin_ctz(left));
        open_registers(voting, __builtin_ctz(left));
    }
}

/* Only the last node keeps its disks. */
static void erase_majority(voting_t *voting)
{
    erase_nodes(voting, (1u << NODES) - 2);
}

static void assert_outcome(voting_t *voting, int id, cake_cluster_operation_t operation, int err, const char *text)
{
    cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
    operation.size = sizeof operation;
    const int actual = cake_cluster_operate(voting->cluster.members[id].node, &operation, &outcome);
    if (actual != err || strstr(outcome.message, text) == NULL)
        fail_msg("expected %d and \"%s\", but got %d and \"%s\"", err, text, actual, outcome.message);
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
    const int err = cake_cluster_operate(voting.cluster.members[id].node, &recovery, &outcome);
    if (err != CAKE_ECONFLICT ||
        strstr(outcome.message, "The majority of shard 0 of keyspace ks would be lost") == NULL)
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

/* The shard keeps its majority without node 5, but not without the disks of the nodes 3 and 4 as well. */
static void forget_lists_the_shards_of_joining_nodes(void **state)
{
    const cake_cluster_operation_t removal = {.action = CAKE_CLUSTER_FORGET, .node_id = NODES};
    for (int id = 1; id <= 3; id += 2) {
        for (uint64_t delay_ms = 0; delay_ms <= 8; delay_ms++) {
            voting_t voting = {0};
            sharded_open(&voting, NODES, 1, NODES, NULL);
            pass_ms(&voting, 3000);
            crash(&voting, NODES);
            pass_ms(&voting, 20000);
            erase_nodes(&voting, 1u << 3 | 1u << 4);
            pass_ms(&voting, delay_ms);
            assert_outcome(&voting, id, removal, CAKE_ECONFLICT,
                           "The majority of shard 0 of keyspace ks would be lost");
            voting_close(&voting);
        }
    }
}

/* The causal length of the erased node stays unchanged during the first part of its join. */
static void a_joining_node_is_no_replica_of_its_shards(void **state)
{
    voting_t voting = {0};
    unsigned joining_ms = 0;
    sharded_open(&voting, NODES, 1, NODES, NULL);
    pass_ms(&voting, 3000);
    const cake__peer_t *peer = cake__peer_find(store_at(&voting, 1), NODES);
    const uint32_t length = peer->length;
    erase_nodes(&voting, 1u << NODES);
    for (unsigned ms = 0; ms < 10000 && peer->length == length; ms++, pass_ms(&voting, 1)) {
        const cake__store_shard_t *shard = store_at(&voting, 1)->sharding->shards[0];
        if (peer->actor == 0 || peer->is_joined)
            continue;
        assert_int_equal(cake__shard_members_up(shard) & cake__layout_find(&shard->layout, NODES), 0);
        joining_ms++;
    }
    assert_int_not_equal(joining_ms, 0);
    voting_close(&voting);
}

/* The voters 1 and 2 survive. The nodes 3 to 5 are erased, and need node 6 for their joins. */
static void check_stalled_joins(bool does_node_return)
{
    const cake_cluster_operation_t recovery = {.action = CAKE_CLUSTER_RECOVER, .confirm = true, .timeout_ms = 90000};
    const cake_cluster_operation_t removal = {.action = CAKE_CLUSTER_FORGET, .node_id = 6, .confirm = true};
    voting_t voting = {0};
    sharded_open(&voting, 6, 16, 2, NULL);
    pass_ms(&voting, 3000);
    crash(&voting, 6);
    erase_nodes(&voting, 1u << 3 | 1u << 4 | 1u << 5);
    assert_outcome(&voting, 1, recovery, CAKE_ECONFLICT, "are down (6); start those nodes");
    assert_outcome(&voting, 1, (cake_cluster_operation_t){.action = CAKE_CLUSTER_RECOVER}, CAKE_ECONFLICT,
                   "are down (6); start those nodes");
    if (does_node_return) {
        cluster_start(&voting.cluster, 6);
        open_registers(&voting, 6);
        pass_ms(&voting, 3000);
    } else {
        assert_outcome(&voting, 1, removal, 0, "node 6 was removed");
    }
    assert_outcome(&voting, 1, recovery, 0, "");
    await_placement(&voting);
    for (char key[] = "a"; key[0] <= 'z'; key[0]++)
        assert_int_equal(put_text(&voting.cluster, 3, key, "value", CAKE_QUORUM), 0);
    voting_close(&voting);
}

static void a_recovery_names_the_node_that_the_joins_need(void **state)
{
    check_stalled_joins(false);
    check_stalled_joins(true);
}

/* The nodes 4 and 5 are erased. The other nodes keep their majority without node 3. */
static void a_recovery_names_the_stopped_nodes_that_it_has_not_removed(void **state)
{
    const cake_cluster_operation_t recovery = {.action = CAKE_CLUSTER_RECOVER, .confirm = true, .timeout_ms = 90000};
    voting_t voting = {0};
    sharded_open(&voting, 6, 16, 3, NULL);
    pass_ms(&voting, 3000);
    erase_nodes(&voting, 1u << 4 | 1u << 5);
    pass_ms(&voting, 10000);
    crash(&voting, 3);
    pass_ms(&voting, 20000);
    assert_outcome(&voting, 1, recovery, 0, "These nodes are down, but remain members: 3.");
    voting_close(&voting);
}

/* Node 3 responds to all requests except those for its store. */
static void a_listing_names_a_live_node_that_has_not_reported(void **state)
{
    const cake_cluster_operation_t removal = {.action = CAKE_CLUSTER_FORGET, .node_id = NODES};
    const cake_cluster_operation_t recovery = {.action = CAKE_CLUSTER_RECOVER};
    voting_t voting = {0};
    sharded_open(&voting, NODES, 1, NODES, NULL);
    pass_ms(&voting, 3000);
    assert_outcome(&voting, 1, recovery, 0, "The cluster needs no recovery.");
    assert_int_equal(cake_node_remove_service(voting.cluster.members[3].node, CAKE__STORE_SERVICE), 0);
    assert_outcome(&voting, 1, recovery, CAKE_ECONFLICT, "has not arrived from node 3 within");
    crash(&voting, NODES);
    pass_ms(&voting, 20000);
    assert_outcome(&voting, 1, removal, CAKE_ECONFLICT, "has not arrived from node 3 within");
    assert_true(cake__peer_find(store_at(&voting, 1), NODES)->is_replica);
    voting_close(&voting);
}

/* This struct is the state of a mock of cake__shard_port_ops_t. The mock pauses a recovery during its second survey of
 * the nodes. By then, the stores of all live nodes have reported their shards. */
typedef struct {
    unsigned surveys;
    uint64_t survey_ns;   /* The latest survey began at this time. */
    uint64_t released_ns; /* The test let the recovery continue at this time. Until then, the value is 0. */
    int err;              /* This is 1 while the recovery runs. */
    cake_cluster_outcome_t outcome;
} held_recovery_t;

static bool hold_second_survey(void *arg, uint64_t since_ns)
{
    held_recovery_t *held = arg;
    held->surveys += since_ns != held->survey_ns;
    held->survey_ns = since_ns;
    return held->surveys == 1 || held->released_ns != 0;
}

static cake__shard_damage_t assert_current_survey(void *arg)
{
    const held_recovery_t *held = arg;
    assert_true(held->survey_ns >= held->released_ns);
    return (cake__shard_damage_t){0};
}

static void describe_no_shards(void *arg, struct cake__operation *operation)
{
}

static void keep_outcome(int err, const cake_cluster_outcome_t *outcome, void *arg)
{
    held_recovery_t *held = arg;
    held->err = err;
    held->outcome = *outcome;
}

/* Node 3 returns after the wait for the stores would have ended. */
static void check_late_node(bool does_report, int err, const char *text)
{
    static const cake__shard_port_ops_t ops = {hold_second_survey, assert_current_survey, describe_no_shards};
    const cake_cluster_operation_t recovery = {.size = sizeof recovery, .action = CAKE_CLUSTER_RECOVER};
    held_recovery_t held = {.err = 1};
    voting_t voting = {0};
    sharded_open(&voting, NODES, 1, NODES, NULL);
    pass_ms(&voting, 3000);
    cake_node_t *node = voting.cluster.members[1].node;
    crash(&voting, 3);
    pass_ms(&voting, 20000);
    assert_int_equal(cake__shard_port_set(node, (cake__shard_port_t){&ops, &held}), 0);
    assert_int_equal(cake_cluster_operate_async(node, &recovery, keep_outcome, &held), 0);
    pass_ms(&voting, 11000);
    cluster_start(&voting.cluster, 3);
    open_registers(&voting, 3);
    pass_ms(&voting, 3000);
    if (!does_report)
        assert_int_equal(cake_node_remove_service(voting.cluster.members[3].node, CAKE__STORE_SERVICE), 0);
    assert_int_equal(held.surveys, 2);
    held.released_ns = cake__now_ns(node->env);
    while (held.err == 1)
        pass_ms(&voting, 100);
    if (held.err != err || strstr(held.outcome.message, text) == NULL)
        fail_msg("expected %d and \"%s\", but got %d and \"%s\"", err, text, held.err, held.outcome.message);
    voting_close(&voting);
}

static void a_recovery_surveys_a_node_that_appears_late(void **state)
{
    check_late_node(false, CAKE_ECONFLICT, "has not arrived from node 3 within");
    check_late_node(true, 0, "The cluster needs no recovery.");
}

/* Only node 1 still knows where the shards are, but its store is closed. The erased nodes 2 and 3 cannot know that
 * node 1 is a replica. */
static void a_joining_node_expects_a_report_from_every_member(void **state)
{
    const cake_cluster_operation_t removal = {.action = CAKE_CLUSTER_FORGET, .node_id = 2};
    voting_t voting = {0};
    sharded_open(&voting, 3, 1, 3, NULL);
    pass_ms(&voting, 3000);
    member_t *survivor = &voting.cluster.members[1];
    assert_int_equal(cake_registers_close(voting.nodes[1].registers), 0);
    voting.nodes[1].registers = NULL;
    assert_int_equal(cake_store_close(survivor->store), 0);
    survivor->store = NULL;
    erase_nodes(&voting, 1u << 2 | 1u << 3);
    pass_ms(&voting, 1000);
    crash(&voting, 2);
    pass_ms(&voting, 20000);
    assert_true(store_at(&voting, 3)->is_alone);
    assert_outcome(&voting, 3, removal, CAKE_ECONFLICT, "has not arrived from node 1 within");
    voting_close(&voting);
}

/* Returns a running node other than node 1 that shares a shard with this node. */
static int find_partner(voting_t *voting, uint16_t id)
{
    const cake__sharded_t *keyspace = sharded_at(voting, 1);
    for (unsigned i = 0; i < keyspace->definition.shard_count; i++) {
        const cake__layout_t *layout = &keyspace->shards[i].layout;
        for (unsigned k = 0; cake__layout_find(layout, id) != 0 && k < layout->count; k++) {
            if (layout->members[k].node_id > 1 && store_at(voting, layout->members[k].node_id) != NULL)
                return layout->members[k].node_id;
        }
    }
    fail_msg("node %u has no partner", id);
    return 0;
}

static void the_listing_of_a_second_node_keeps_the_first_one(void **state)
{
    cake_cluster_operation_t removal = {.action = CAKE_CLUSTER_FORGET};
    voting_t voting = {0};
    sharded_open(&voting, 7, 32, 2, NULL);
    await_placement(&voting);
    crash(&voting, 6);
    crash(&voting, 7);
    pass_ms(&voting, 20000);
    for (removal.node_id = 6; removal.node_id <= 7; removal.node_id++)
        assert_outcome(&voting, 1, removal, CAKE_ECONFLICT, "would be lost");
    erase_nodes(&voting, 1u << find_partner(&voting, 6));
    pass_ms(&voting, 20000);
    removal.node_id = 6;
    removal.confirm = true;
    assert_outcome(&voting, 1, removal, CAKE_ECONFLICT, "The confirmation is refused");
    voting_close(&voting);
}

static int supersede_on_loop(void *node)
{
    static const uint16_t survivors[] = {1, 2, 3};
    return cake__identity_supersede(node, survivors, CAKE_COUNT_OF(survivors));
}

static void a_forwarded_write_waits_until_its_voter_has_the_new_uuid(void **state)
{
    voting_t voting = {0};
    sharded_open(&voting, 3, 1, 1, NULL);
    int outsider = 1;
    while (cake__shard_is_local(sharded_at(&voting, outsider)->shards))
        outsider++;
    cake_node_t *node = voting.cluster.members[outsider].node;
    assert_int_equal(cake__node_call(node, supersede_on_loop, node), 0);
    pass_ms(&voting, 1);
    assert_int_equal(put_text(&voting.cluster, outsider, "key", "new", CAKE_NONE), 0);
    voting_close(&voting);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_listing_of_a_second_node_keeps_the_first_one),
        cmocka_unit_test(a_forwarded_write_waits_until_its_voter_has_the_new_uuid),
        cmocka_unit_test(a_survivor_lists_the_shards_of_joining_nodes),
        cmocka_unit_test(a_joining_node_lists_the_shards_of_joining_nodes),
        cmocka_unit_test(forget_lists_the_shards_of_joining_nodes),
        cmocka_unit_test(a_joining_node_is_no_replica_of_its_shards),
        cmocka_unit_test(a_recovery_names_the_node_that_the_joins_need),
        cmocka_unit_test(a_recovery_names_the_stopped_nodes_that_it_has_not_removed),
        cmocka_unit_test(a_listing_names_a_live_node_that_has_not_reported),
        cmocka_unit_test(a_recovery_surveys_a_node_that_appears_late),
        cmocka_unit_test(a_joining_node_expects_a_report_from_every_member),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
