/* Tests of how moves, readiness and "safe to stop" wait for the states of shard services. */
#include <datacake/shards.h>

#include "cluster/services_test.h"

static int drain(scene_t *scene, uint16_t id, bool confirm, cake_cluster_outcome_t *outcome)
{
    const cake_cluster_operation_t operation = {sizeof operation,   .action = CAKE_CLUSTER_FORGET,
                                                .node_id = id,      .drain = true,
                                                .confirm = confirm, .timeout_ms = 60000};
    return cake_cluster_operate(scene->voting.cluster.members[1].node, &operation, outcome);
}

static int count_moves(scene_t *scene)
{
    int count = 0;
    for (int i = 0; i < SHARDS; i++)
        count += sharded_at(&scene->voting, 1)->shards[i].layout.phase != CAKE__SHARD_STABLE;
    return count;
}

static void a_move_waits_for_the_new_state_and_drops_the_old_one(void **state)
{
    scene_t scene = {.machines[2].holds = ~0u};
    scene_open(&scene, 1, 1);
    write_keys(&scene, 1, 0, KEYS, 1, 0);
    serve(&scene, add_node(&scene.voting));
    pass_ms(&scene.voting, 9000);
    assert_int_equal(count_moves(&scene), SHARDS / 2);
    assert_int_equal(count_local_shards(&scene, 1), SHARDS);
    assert_keys(&scene, 2, KEYS);
    release(&scene, 2);
    await_placement(&scene.voting);
    assert_int_equal(count_tables(&scene, 1), SHARDS / 2);
    assert_int_equal(count_tables(&scene, 2), SHARDS / 2);
    assert_keys(&scene, 1, KEYS);
    voting_close(&scene.voting);
}

static void a_failed_state_cancels_its_move_but_no_repair(void **state)
{
    scene_t scene = {.machines[4].open_err = CAKE_EIO};
    const cake_cluster_operation_t removal = {sizeof removal, .action = CAKE_CLUSTER_FORGET, .node_id = 3};
    scene_open(&scene, 3, 3);
    write_keys(&scene, 1, 0, KEYS, 1, 0);
    serve(&scene, add_node(&scene.voting));
    pass_ms(&scene.voting, 20000);
    const uint64_t version = store_at(&scene.voting, 1)->sharding->version;
    assert_int_equal(count_moves(&scene) + count_local_shards(&scene, 4), 0);
    assert_contains(finding_of(&scene, 4, "service_failed").text, "open has failed: the disk is gone");
    cake_shards_t *shards;
    assert_int_equal(cake_cluster_shards(scene.voting.cluster.members[1].node, &shards), 0);
    assert_true(shards->hosts[3]->declined_keyspaces == 1 && shards->hosts[2]->declined_keyspaces == 0);
    cake_shards_free(shards);
    pass_ms(&scene.voting, 10000);
    assert_int_equal(store_at(&scene.voting, 1)->sharding->version, version);
    crash(&scene.voting, 3);
    pass_ms(&scene.voting, 20000);
    assert_int_equal(cake_cluster_operate(scene.voting.cluster.members[1].node, &removal, NULL), 0);
    assert_int_equal(count_local_shards(&scene, 4), SHARDS);
    assert_keys(&scene, 4, KEYS);
    voting_close(&scene.voting);
}

static void a_failed_service_does_not_end_the_wait_for_another_service(void **state)
{
    scene_t scene = {.machines[2].holds = ~0u};
    machine_t broken = {.open_err = CAKE_EIO};
    const cake_shard_service_t service = {
        sizeof service,       "broken",      "ks", .open = open_table, .apply = apply_to_table,
        .query = query_table, .arg = &broken};
    scene_open(&scene, 1, 1);
    write_keys(&scene, 1, 0, KEYS, 1, 0);
    assert_int_equal(cake_shard_service_add(store_at(&scene.voting, 1), &service), 0);
    serve(&scene, add_node(&scene.voting));
    pass_ms(&scene.voting, 8000);
    assert_true(count_moves(&scene) > 0);
    assert_int_equal(count_local_shards(&scene, 1), SHARDS);
    release(&scene, 2);
    voting_close(&scene.voting);
}

static void a_confirmed_drain_ends_although_the_new_states_fail(void **state)
{
    scene_t scene = {.machines[4].open_err = CAKE_EIO};
    cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
    cake_cluster_operation_t drain = {sizeof drain, .action = CAKE_CLUSTER_FORGET, .node_id = 3, .drain = true};
    scene_open(&scene, 3, 3);
    write_keys(&scene, 1, 0, KEYS, 1, 0);
    serve(&scene, add_node(&scene.voting));
    pass_ms(&scene.voting, 20000);
    assert_int_not_equal(cake_cluster_operate(scene.voting.cluster.members[1].node, &drain, &outcome), 0);
    assert_contains(outcome.message, "fail to build the states");
    drain.confirm = true;
    assert_int_equal(cake_cluster_operate(scene.voting.cluster.members[1].node, &drain, NULL), 0);
    assert_int_equal(count_local_shards(&scene, 4), SHARDS);
    voting_close(&scene.voting);
}

static void a_document_that_fails_on_all_replicas_blocks_no_drain(void **state)
{
    scene_t scene = {0};
    cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
    const cake_cluster_operation_t drain = {sizeof drain, .action = CAKE_CLUSTER_FORGET, .node_id = 3, .drain = true};
    scene_open(&scene, 4, 3);
    write_keys(&scene, 1, 0, KEYS, 1, 0);
    assert_keys(&scene, 1, KEYS);
    write_keys(&scene, 1, 0, 20, POISON, 0);
    pass_ms(&scene.voting, 2000);
    (void)cake_cluster_operate(scene.voting.cluster.members[1].node, &drain, &outcome);
    assert_int_equal(count_local_shards(&scene, 4), SHARDS);
    assert_int_equal(count_local_shards(&scene, 1), SHARDS);
    voting_close(&scene.voting);
}

static void a_node_is_not_safe_to_stop_while_the_queries_of_the_others_fail(void **state)
{
    scene_t scene = {.machines[2].query_err = CAKE_EIO, .machines[3].query_err = CAKE_EIO};
    scene_open(&scene, 3, 3);
    write_keys(&scene, 1, 0, KEYS, 1, 0);
    for (int i = 0; i < 60; i++)
        assert_keys(&scene, 1 + i % 3, KEYS);
    assert_contains(finding_of(&scene, 2, "service_failed").text, "query has failed");
    assert_int_not_equal(await_signal(&scene, 1, CAKE_SIGNAL_SAFE_TO_STOP, NULL), 0);
    assert_int_equal(await_signal(&scene, 2, CAKE_SIGNAL_SAFE_TO_STOP, NULL), 0);
    voting_close(&scene.voting);
}

static void a_call_fails_without_delay_after_the_loss_of_most_disks(void **state)
{
    scene_t scene = {0};
    scene_open(&scene, 3, 3);
    write_keys(&scene, 1, 0, KEYS, 1, 0);
    for (int id = 2; id <= 3; id++) {
        crash(&scene.voting, id);
        cake_storage_close(scene.voting.cluster.members[id].storage);
        scene.voting.cluster.members[id].storage = NULL;
        lose_disk(&scene.voting, id);
    }
    restart_serving(&scene, 2);
    restart_serving(&scene, 3);
    pass_ms(&scene.voting, 20000);
    for (int id = 1; id <= 2; id++) {
        const uint64_t start_ms = now_ms(&scene.voting);
        const found_t found = call_all(&scene, id);
        assert_int_equal(found.missing, SHARDS);
        assert_contains(found.message, "too few replicas remain for a quorum");
        assert_contains(found.message, "node 2: the replica is lost");
        assert_in_range(now_ms(&scene.voting) - start_ms, 0, 500); /* This is virtual time. */
    }
    const cake_consistency_t levels[] = {CAKE_LOCAL_QUORUM, CAKE_EACH_QUORUM, CAKE_ALL};
    for (size_t i = 0; i < CAKE_COUNT_OF(levels); i++) {
        const uint64_t start_ms = now_ms(&scene.voting);
        assert_contains(call_with(&scene, 1, (cake_shard_call_t){.level = levels[i]}).message, "too few replicas");
        assert_in_range(now_ms(&scene.voting) - start_ms, 0, 500);
    }
    assert_int_equal(call_with(&scene, 1, (cake_shard_call_t){.level = CAKE_NONE}).with_version[1], KEYS);
    voting_close(&scene.voting);
}

static void a_call_on_a_starting_node_waits_for_the_news_of_the_replicas(void **state)
{
    scene_t scene = {0};
    scene_open(&scene, 4, 3);
    write_keys(&scene, 1, 0, KEYS, 1, 0);
    pass_ms(&scene.voting, 2000);
    crash(&scene.voting, 4);
    cluster_cut_off(&scene.voting.cluster, 4, true);
    restart_serving(&scene, 4);
    cluster_cut_off(&scene.voting.cluster, 4, false);
    assert_keys(&scene, 4, KEYS);
    voting_close(&scene.voting);
}

static void only_a_confirmed_drain_moves_shards_to_a_node_without_the_service(void **state)
{
    scene_t scene = {0};
    cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
    scene_open(&scene, 3, 3);
    write_keys(&scene, 1, 0, KEYS, 1, 0);
    (void)add_node(&scene.voting);
    pass_ms(&scene.voting, 20000);
    assert_int_equal(count_local_shards(&scene, 4), 0);
    assert_keys(&scene, 4, KEYS);
    assert_int_not_equal(drain(&scene, 3, false, &outcome), 0);
    assert_contains(outcome.message, "from node 3 lack its shard services");
    assert_int_equal(drain(&scene, 3, true, &outcome), 0);
    assert_int_equal(count_local_shards(&scene, 4), SHARDS);
    for (int i = 0; i < 10; i++)
        assert_keys(&scene, 4, KEYS);
    assert_contains(finding_of(&scene, 4, "service_missing").text, "service table");
    voting_close(&scene.voting);
}

static void a_drain_prefers_a_node_with_the_service(void **state)
{
    scene_t scene = {0};
    scene_open(&scene, 4, 3);
    write_keys(&scene, 1, 0, KEYS, 1, 0);
    (void)add_node(&scene.voting);
    await_placement(&scene.voting);
    assert_int_equal(drain(&scene, 4, false, NULL), 0);
    assert_int_equal(count_local_shards(&scene, 5), 0);
    voting_close(&scene.voting);
}

static void a_state_is_dropped_if_its_shard_has_left_meanwhile(void **state)
{
    scene_t scene = {0};
    scene_open(&scene, 1, 1);
    write_keys(&scene, 1, 0, KEYS, 1, 0);
    assert_keys(&scene, 1, KEYS);
    assert_int_equal(cake_shard_service_remove(store_at(&scene.voting, 1), "ks", "table"), 0);
    serve(&scene, add_node(&scene.voting));
    pass_ms(&scene.voting, 20000);
    assert_int_equal(count_tables(&scene, 1), SHARDS);
    serve(&scene, 1);
    assert_keys(&scene, 1, KEYS);
    assert_int_equal(count_tables(&scene, 1), SHARDS / 2);
    assert_int_equal(scene.machines[1].puts, 0);
    voting_close(&scene.voting);
}

static void the_signals_keep_a_change_of_the_version_from_causing_an_outage(void **state)
{
    scene_t scene = {0};
    cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
    scene_open(&scene, 3, 3);
    write_keys(&scene, 1, 0, KEYS, 1, 0);
    pass_ms(&scene.voting, 1000);
    for (int id = 1; id <= 2; id++) {
        assert_int_equal(await_signal(&scene, id, CAKE_SIGNAL_SAFE_TO_STOP, NULL), 0);
        crash(&scene.voting, id);
        scene.machines[id].version = 2;
        scene.machines[id].holds = ~0u;
        restart_serving(&scene, id);
        assert_int_not_equal(await_signal(&scene, id, CAKE_SIGNAL_READY, &outcome), 0);
        assert_contains(outcome.message, "is building the state of service table");
        assert_keys(&scene, id, KEYS);
    }
    assert_int_not_equal(await_signal(&scene, 3, CAKE_SIGNAL_SAFE_TO_STOP, &outcome), 0);
    assert_contains(outcome.message, "Without node 3, service table has no answer for shards 0, 1, 2, 3");
    for (int id = 1; id <= 2; id++) {
        release(&scene, id);
        assert_int_equal(await_signal(&scene, id, CAKE_SIGNAL_READY, NULL), 0);
        assert_int_equal(scene.machines[id].drops, SHARDS);
        assert_int_equal(scene.machines[id].puts, KEYS);
    }
    assert_int_equal(await_signal(&scene, 3, CAKE_SIGNAL_SAFE_TO_STOP, NULL), 0);
    voting_close(&scene.voting);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_move_waits_for_the_new_state_and_drops_the_old_one),
        cmocka_unit_test(a_failed_state_cancels_its_move_but_no_repair),
        cmocka_unit_test(a_failed_service_does_not_end_the_wait_for_another_service),
        cmocka_unit_test(a_confirmed_drain_ends_although_the_new_states_fail),
        cmocka_unit_test(a_document_that_fails_on_all_replicas_blocks_no_drain),
        cmocka_unit_test(a_node_is_not_safe_to_stop_while_the_queries_of_the_others_fail),
        cmocka_unit_test(a_call_fails_without_delay_after_the_loss_of_most_disks),
        cmocka_unit_test(a_call_on_a_starting_node_waits_for_the_news_of_the_replicas),
        cmocka_unit_test(only_a_confirmed_drain_moves_shards_to_a_node_without_the_service),
        cmocka_unit_test(a_drain_prefers_a_node_with_the_service),
        cmocka_unit_test(a_state_is_dropped_if_its_shard_has_left_meanwhile),
        cmocka_unit_test(the_signals_keep_a_change_of_the_version_from_causing_an_outage),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
