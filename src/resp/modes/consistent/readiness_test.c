/* These tests check the signals of nodes that serve consistent databases. */
#include "cluster/health/health_test.h"
#include "cluster/health/probe.h"
#include "resp/modes/consistent/site_test.h"

static void await_ready_without_alarm(site_t *site, int id)
{
    const uint64_t deadline_ms = now_ms(&site->test.voting) + 120000;
    for (cake_signal_state_t state; (state = signal_of(&site->test, id, CAKE_SIGNAL_READY)).err != 0;) {
        if (strstr(state.why, "recover") != NULL || now_ms(&site->test.voting) > deadline_ms)
            fail_msg("node %d reports: %s", id, state.why);
        wait_ms(&site->test, 1);
    }
}

static void three_replaced_nodes_keep_the_database(void **state)
{
    site_t site = {0};
    open_led_site(&site);
    assert_reply(&site, 1, "SET key value\r\n", "+OK\r\n");
    for (int id = 1; id <= NODES; id++) {
        erase_node(&site.test, id);
        start_registers(&site.test, id);
        open_redis(&site, id);
        await_ready(&site.test, id);
        assert_non_null(dataset_on(&site, id));
    }
    assert_reply(&site, 3, "GET key\r\n", "$5\r\nvalue\r\n");
    test_close(&site.test);
}

static void a_node_without_a_replica_stops_serving_with_the_leader(void **state)
{
    site_t site = {0};
    open_with_two_replicas(&site);
    assert_null(redis_group_on(&site, 3)->replica);
    await_ready(&site.test, 3);
    crash_node(&site.test, 2);
    wait_ms(&site.test, 10000);
    for (int id = 1; id <= NODES; id += 2) {
        assert_unready(&site.test, id, "The consistent Redis databases have no leader");
        assert_int_equal(signal_of(&site.test, id, CAKE_SIGNAL_SERVING).err, CAKE_ENOTENOUGHNODES);
        assert_finding(&site.test, id, "group_no_leader", "run: datacake recover");
    }
    start_registers(&site.test, 2);
    open_redis(&site, 2);
    await_ready(&site.test, 3);
    test_close(&site.test);
}

static void the_nodes_of_a_new_cluster_are_ready_once_they_all_vote(void **state)
{
    site_t site = {0};
    site.test.voting.options.size = sizeof site.test.voting.options;
    cluster_make_new(&site.test.voting.cluster, NODES, 1);
    for (int id = 1; id <= NODES; id++) {
        start_registers(&site.test, id);
        open_redis(&site, id);
    }
    for (int id = 1; id <= NODES; id++) {
        await_ready_without_alarm(&site, id);
        const cake__group_replica_t *replica = redis_group_on(&site, id)->replica;
        assert_true(replica != NULL && cake__raft_config_is_voter(&replica->raft.config, replica->raft.self));
    }
    assert_int_equal(await_signal(&site.test, 1, CAKE_SIGNAL_SAFE_TO_STOP, 1000), 0);
    test_close(&site.test);
}

static void a_healthy_start_suggests_no_recovery(void **state)
{
    site_t site = {0};
    open_led_site(&site);
    for (int is_replaced = 0; is_replaced <= 1; is_replaced++) {
        (is_replaced ? erase_node : crash_node)(&site.test, 3);
        start_registers(&site.test, 3);
        open_redis(&site, 3);
        await_ready_without_alarm(&site, 3);
    }
    test_close(&site.test);
}

static void a_node_suggests_a_recovery_only_after_it_has_looked_for_the_others(void **state)
{
    site_t site = {0};
    open_led_site(&site);
    for (int id = 1; id <= NODES; id++)
        crash_node(&site.test, id);
    start_registers(&site.test, 3);
    open_redis(&site, 3);
    wait_ms(&site.test, 3000);
    assert_null(strstr(signal_of(&site.test, 3, CAKE_SIGNAL_SERVING).why, "recover"));
    wait_ms(&site.test, 10000);
    assert_non_null(strstr(signal_of(&site.test, 3, CAKE_SIGNAL_SERVING).why, "run: datacake recover"));
    test_close(&site.test);
}

static void moved_data_directories_are_named_as_the_cause(void **state)
{
    site_t site = {0};
    open_led_site(&site);
    for (int id = 1; id <= NODES; id++)
        crash_node(&site.test, id);
    site.test.options.place = 7;
    for (int id = 1; id <= NODES; id++) {
        start_registers(&site.test, id);
        open_redis(&site, id);
    }
    wait_ms(&site.test, 15000);
    assert_unready(&site.test, 1, "its data directory was copied");
    assert_finding(&site.test, 1, "node_catching_up", "If the original will never run again, run: datacake recover");
    test_close(&site.test);
}

typedef struct {
    cake_node_t *node;
    cake__health_probe_t *probe;
} probing_t;

static int start_probe(void *arg)
{
    probing_t *probing = arg;
    probing->probe = cake__health_probe_start(probing->node, CAKE__PROBE_EXPECTATIONS, NULL);
    return probing->probe == NULL ? CAKE_ENOMEM : 0;
}

static int release_probe(void *probe)
{
    cake__health_probe_release(probe);
    return 0;
}

/* A node can still hear of a leader that has just lost its majority. The node must not become ready in that moment. */
static void a_database_without_a_majority_still_expects_a_replaced_node(void **state)
{
    site_t site = {0};
    open_led_site(&site);
    crash_node(&site.test, 2);
    erase_node(&site.test, 3);
    start_registers(&site.test, 3);
    open_redis(&site, 3);
    wait_ms(&site.test, 20000);
    probing_t probing = {.node = node_on(&site.test, 3)};
    assert_int_equal(cake__run_on_loop(probing.node->env, start_probe, &probing), 0);
    wait_ms(&site.test, 1000);
    assert_string_equal(probing.probe->expecting_group, CAKE_REDIS_GROUP);
    assert_int_equal(cake__run_on_loop(probing.node->env, release_probe, probing.probe), 0);
    test_close(&site.test);
}

/* The first plan has only the nodes that have been up for some seconds, so it excludes node 3. */
static void a_wait_for_a_safe_stop_outlasts_the_growth_of_a_new_shard(void **state)
{
    site_t site = {.is_sharded = true};
    voting_open(&site.test.voting, NODES);
    open_redis(&site, 1);
    open_redis(&site, 2);
    wait_ms(&site.test, 10000);
    open_redis(&site, 3);
    for (unsigned waited_ms = 0; waited_ms < 10000; waited_ms += 20) {
        assert_int_not_equal(signal_of(&site.test, 1, CAKE_SIGNAL_SAFE_TO_STOP).err, CAKE_ECONFLICT);
        wait_ms(&site.test, 20);
    }
    assert_int_equal(await_signal(&site.test, 1, CAKE_SIGNAL_SAFE_TO_STOP, 10000), 0);
    test_close(&site.test);
}

static void assert_votes_in_all_shards(site_t *site, int id)
{
    const cake__sharding_t *sharding = &server_on(site, 1)->consistent.sharding;
    assert_true(sharding->by_number.count > 0);
    CAKE__SHARDS_FOR_EACH(shard, sharding)
    {
        const cake_group_t *group = cake__map_get_u64(&site->test.nodes[id].groups->by_id, shard->executor.group->id);
        const cake__group_replica_t *replica = cake__group_active(group);
        if (replica == NULL || !cake__raft_config_is_voter(&replica->raft.config, replica->raft.self))
            fail_msg("node %d is ready, but has no vote in shard %u", id, shard->number);
    }
}

/* The planner assigns replicas to a new node only after 5 seconds. If the node were ready before it votes, an operator
 * could stop another node, and a shard would lose its majority. */
static void a_new_node_is_ready_once_it_votes_in_the_shards_that_lack_voters(void **state)
{
    site_t site = {.is_sharded = true};
    voting_open(&site.test.voting, NODES);
    open_redis(&site, 1);
    for (int id = 2; id <= NODES; id++) {
        wait_ms(&site.test, 20000);
        open_redis(&site, id);
        await_ready(&site.test, id);
        assert_votes_in_all_shards(&site, id);
    }
    test_close(&site.test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(three_replaced_nodes_keep_the_database),
        cmocka_unit_test(a_node_without_a_replica_stops_serving_with_the_leader),
        cmocka_unit_test(a_database_without_a_majority_still_expects_a_replaced_node),
        cmocka_unit_test(a_healthy_start_suggests_no_recovery),
        cmocka_unit_test(a_node_suggests_a_recovery_only_after_it_has_looked_for_the_others),
        cmocka_unit_test(moved_data_directories_are_named_as_the_cause),
        cmocka_unit_test(the_nodes_of_a_new_cluster_are_ready_once_they_all_vote),
        cmocka_unit_test(a_wait_for_a_safe_stop_outlasts_the_growth_of_a_new_shard),
        cmocka_unit_test(a_new_node_is_ready_once_it_votes_in_the_shards_that_lack_voters),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
