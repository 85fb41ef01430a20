/* Tests of the calls and the states of shard services. */
#include "cluster/services_test.h"
#include "store/documents/expiry.h"

static void a_call_reaches_every_shard_once_or_the_shard_of_its_key(void **state)
{
    scene_t scene = {0};
    scene_open(&scene, 4, 3);
    for (int id = 1; id <= 4; id++) {
        write_keys(&scene, id, 0, KEYS, (uint8_t)id, 0);
        assert_int_equal(call_all(&scene, 5 - id).with_version[id], KEYS);
    }
    const cake_key_t key = cake_key_str("7");
    const found_t found = call_with(&scene, 2, (cake_shard_call_t){.key = &key, .level = CAKE_QUORUM});
    assert_int_equal(found.count, 1);
    assert_in_range(found.keys, KEYS / 8, KEYS / 2);
    for (int i = 0; i < 100; i++)
        assert_keys(&scene, 1, KEYS);
    for (int id = 1; id <= 4; id++)
        assert_in_range(scene.machines[id].queries, 15 * SHARDS, 36 * SHARDS);
    voting_close(&scene.voting);
}

static void bad_arguments_and_bad_requests_get_their_errors(void **state)
{
    scene_t scene = {0};
    scene_open(&scene, 3, 3);
    cake_store_t *store = store_at(&scene.voting, 1);
    cake_shard_service_t service = {sizeof service, "table", "ks", .open = open_table, .apply = apply_to_table};
    assert_int_equal(cake_shard_service_add(store, &service), CAKE_EINVAL);
    service.query = query_table;
    assert_int_equal(cake_shard_service_add(store, &service), CAKE_EDUPLICATE);
    cake_shard_call_t call = CAKE_SHARD_CALL_INIT;
    assert_int_equal(call.level, CAKE_QUORUM);
    assert_int_equal(cake_shard_call(store, &call, collect, NULL), CAKE_EINVAL);
    call = (cake_shard_call_t){sizeof call, "table", "ks", cake__slice("", CAKE_SHARD_REQUEST_MAX + 1)};
    assert_int_equal(cake_shard_call_async(store, &call, collect, NULL), CAKE_ETOOBIG);

    found_t found = call_with(&scene, 1, (cake_shard_call_t){.request = cake__slice_str("invalid")});
    assert_int_equal(found.err, CAKE_EINVAL);
    assert_string_equal(found.message, "the request has a syntax error");
    found = call_with(&scene, 1, (cake_shard_call_t){.request = cake__slice_str("endless")});
    assert_int_equal(found.missing, SHARDS);
    assert_contains(found.message, "query has failed: the result exceeds the limit of 16 MiB");
    found = call_with(&scene, 1, (cake_shard_call_t){.service = "other"});
    assert_contains(found.message, "service other has no answer for shards 0, 1, 2, 3 of keyspace ks");
    assert_contains(found.message, "node 2: the node does not run the service");
    assert_contains(finding_of(&scene, 2, "service_missing").text, "refuses the calls of service other");
    pass_ms(&scene.voting, 61000);
    assert_string_equal(finding_of(&scene, 2, "service_missing").text, "");
    voting_close(&scene.voting);
}

static void a_full_paused_or_cut_off_replica_gives_no_old_answer(void **state)
{
    for (int fault = 0; fault < 4; fault++) {
        scene_t scene = {0};
        refusing_t refusing;
        scene_open(&scene, 3, 3);
        member_t *victim = &scene.voting.cluster.members[3];
        write_keys(&scene, 1, 0, KEYS, 1, 0);
        pass_ms(&scene.voting, 1000);
        refuse_documents(victim->storage, &refusing, fault == 0 ? CAKE_ENOSPC : 0);
        cluster_cut_off(&scene.voting.cluster, 3, fault == 1);
        scene.machines[3].holds = fault == 2 ? ~0u : 0;
        if (fault == 3)
            cake__host_pause(victim->host);
        for (uint8_t version = 2; version < 30; version++) {
            write_keys(&scene, 1, 0, 40, version, 0);
            const uint64_t start_ms = now_ms(&scene.voting);
            assert_int_equal(call_all(&scene, 1 + version % 2).with_version[version], 40);
            assert_in_range(now_ms(&scene.voting) - start_ms, 0, 500); /* This is virtual time. */
        }
        if (fault == 1) {
            assert_int_equal(call_all(&scene, 3).missing, SHARDS);
            assert_int_equal(call_with(&scene, 3, (cake_shard_call_t){.level = CAKE_NONE}).with_version[1], KEYS);
        }
        if (fault == 3)
            cake__host_resume(victim->host);
        release(&scene, 3);
        voting_close(&scene.voting);
    }
}

static void an_earlier_barrier_counts_only_within_its_maximum_age(void **state)
{
    scene_t scene = {0};
    scene_open(&scene, 3, 3);
    write_keys(&scene, 1, 0, KEYS, 1, 0);
    for (int i = 0; i < 20; i++)
        assert_keys(&scene, 3, KEYS);
    cluster_cut_off(&scene.voting.cluster, 3, true);
    const cake_shard_call_t call = {.level = CAKE_QUORUM, .max_age_ms = 5000, .timeout_ms = 3000};
    assert_int_equal(call_with(&scene, 3, call).keys, KEYS);
    pass_ms(&scene.voting, 5000);
    assert_int_equal(call_with(&scene, 3, call).missing, SHARDS);
    voting_close(&scene.voting);
}

static void an_answer_after_a_keyspace_drop_has_no_dropped_key(void **state)
{
    scene_t scene = {0};
    const cake_write_options_t options = {.size = sizeof options, .level = CAKE_QUORUM};
    scene_open(&scene, 1, 1);
    write_keys(&scene, 1, 0, KEYS, 1, 0);
    assert_keys(&scene, 1, KEYS);
    assert_int_equal(cake_store_drop(store_at(&scene.voting, 1), "ks", &options, NULL), 0);
    assert_keys(&scene, 1, 0);
    assert_int_equal(scene.machines[1].drops, 0);
    voting_close(&scene.voting);
}

/* While this backend reads the key of an expired document, the keyspace is dropped, and the service is called. */
typedef struct {
    refusing_t wrapper;
    scene_t *scene;
    cake_gate_t gate;
    bool is_armed;
    found_t found;
} slow_read_t;

static void call_after_drop(const cake_result_t *result, void *arg)
{
    slow_read_t *slow = arg;
    const cake_shard_call_t call = {sizeof call, "table", "ks", .level = CAKE_QUORUM};
    assert_int_equal(result->err, 0);
    assert_int_equal(cake_shard_call_async(store_at(&slow->scene->voting, 1), &call, collect, &slow->found), 0);
}

static void end_slow_read(void *arg)
{
    slow_read_t *slow = arg;
    slow->scene->machines[1].env->ops->gate_open(slow->scene->machines[1].env, &slow->gate);
}

static int fetch_slowly(cake_storage_t *storage, cake_slice_t keyspace, const cake_id_t *ids, size_t count,
                        cake_row_fn fn, void *arg)
{
    static const cake_write_options_t options = {.size = sizeof options, .level = CAKE_QUORUM};
    slow_read_t *slow = (slow_read_t *)(uintptr_t)storage->ops;
    cake_store_t *store = slow->is_armed ? store_at(&slow->scene->voting, 1) : NULL;
    if (store != NULL && store->expiry->keys_read > 0) {
        cake__world_t *world = slow->scene->voting.cluster.world;
        slow->is_armed = false;
        assert_int_equal(cake_store_drop_async(store, "ks", &options, call_after_drop, slow), 0);
        store->env->ops->gate_init(store->env, &slow->gate);
        cake__world_at(world, cake__world_now_ns(world) + 1000 * CAKE_NS_PER_MS, end_slow_read, slow);
        store->env->ops->gate_wait(store->env, &slow->gate);
        store->env->ops->gate_destroy(store->env, &slow->gate);
    }
    return slow->wrapper.inner->fetch(storage, keyspace, ids, count, fn, arg);
}

static void an_answer_after_a_drop_has_no_key_whose_expiry_was_being_reported(void **state)
{
    scene_t scene = {0};
    slow_read_t slow = {.scene = &scene};
    const cake_write_options_t options = {.size = sizeof options, .level = CAKE_QUORUM};
    const cake_edit_t edit = {cake_key_str("7 is a key that is too long for an ID to hold"), "1", 1, .ttl_ms = 1000};
    scene_open(&scene, 1, 1);
    crash(&scene.voting, 1);
    refuse_documents(scene.voting.cluster.members[1].storage, &slow.wrapper, 0);
    slow.wrapper.ops.fetch = fetch_slowly;
    slow.wrapper.ops.flags &= ~(uint32_t)CAKE_STORAGE_INLINE;
    restart_serving(&scene, 1);
    pass_ms(&scene.voting, 5000);
    assert_int_equal(cake_store_write(store_at(&scene.voting, 1), "ks", &edit, 1, &options, NULL), 0);
    assert_keys(&scene, 1, 1);
    slow.is_armed = true;
    pass_ms(&scene.voting, 5000);
    assert_int_equal(slow.found.count, SHARDS);
    assert_string_equal(slow.found.message, "");
    assert_int_equal(slow.found.keys, 0);
    voting_close(&scene.voting);
}

/* The poisoned documents leave each position in the middle of a round. Neither the rest of that round nor the next
 * round has any records after the purge. */
static void a_state_becomes_current_after_two_empty_rounds(void **state)
{
    scene_t scene = {0};
    scene_open(&scene, 1, 1);
    cake_store_t *store = store_at(&scene.voting, 1);
    assert_int_equal(cake_shard_service_remove(store, "ks", "table"), 0);
    write_keys(&scene, 1, 0, 12, 1, 0);
    write_keys(&scene, 1, 12, 12, POISON, 0);
    serve(&scene, 1);
    pass_ms(&scene.voting, 10000);
    assert_int_equal(scene.machines[1].puts, 12);
    assert_int_equal(cake_shard_service_remove(store, "ks", "table"), 0);
    write_keys(&scene, 1, 0, 24, 0, 0);
    pass_ms(&scene.voting, 60000);
    serve(&scene, 1);
    const uint64_t start_ms = now_ms(&scene.voting);
    assert_keys(&scene, 1, 0);
    assert_in_range(now_ms(&scene.voting) - start_ms, 0, 500); /* This is virtual time. */
    voting_close(&scene.voting);
}

static void a_restart_applies_only_the_changed_and_expired_documents(void **state)
{
    scene_t scene = {.machines[2].lacks_keys = true};
    scene_open(&scene, 5, 5);
    write_keys(&scene, 1, 0, KEYS, 1, 3600000);
    write_keys(&scene, 1, 0, 50, 1, 8000);
    pass_ms(&scene.voting, 2000);
    for (int id = 2; id <= 3; id++)
        assert_int_equal(cake_shard_service_remove(store_at(&scene.voting, id), "ks", "table"), 0);
    assert_int_equal(cake_shard_service_remove(store_at(&scene.voting, 2), "ks", "table"), CAKE_ENOTFOUND);
    write_keys(&scene, 1, 100, 7, 2, 0);
    write_keys(&scene, 1, 200, 3, 0, 0);
    pass_ms(&scene.voting, 60000);
    assert_int_equal(cake_orswot_tombstones(sharded_at(&scene.voting, 3)->shards[0].held->set), 0);
    for (int id = 2; id <= 3; id++) {
        crash(&scene.voting, id);
        restart_serving(&scene, id);
        assert_int_equal(await_signal(&scene, id, CAKE_SIGNAL_READY, NULL), 0);
    }
    assert_int_equal(scene.machines[3].drops, 0);
    assert_int_equal(scene.machines[3].puts, 7);
    assert_int_equal(scene.machines[3].deletes, 53);
    assert_int_equal(scene.machines[2].drops, SHARDS);
    assert_int_equal(scene.machines[2].puts, KEYS - 53);

    pass_ms(&scene.voting, 1000); /* Without an expiry, even a service without `keys` keeps its states. */
    crash(&scene.voting, 2);
    restart_serving(&scene, 2);
    assert_int_equal(await_signal(&scene, 2, CAKE_SIGNAL_READY, NULL), 0);
    assert_int_equal(scene.machines[2].puts + scene.machines[2].drops, 0);
    voting_close(&scene.voting);
}

static void a_crash_during_a_reconciliation_repeats_it(void **state)
{
    scene_t scene = {0};
    scene_open(&scene, 1, 1);
    write_keys(&scene, 1, 0, KEYS, 1, 3000);
    pass_ms(&scene.voting, 1000);
    assert_int_equal(cake_shard_service_remove(store_at(&scene.voting, 1), "ks", "table"), 0);
    pass_ms(&scene.voting, 60000);
    serve(&scene, 1);
    while (scene.machines[1].deletes == 0)
        assert_true(cake__world_step(scene.voting.cluster.world));
    assert_in_range(scene.machines[1].deletes, 1, KEYS / 4);
    crash(&scene.voting, 1);
    restart_serving(&scene, 1);
    assert_keys(&scene, 1, 0);
    assert_int_equal(scene.machines[1].drops, 0);
    voting_close(&scene.voting);
}

static void a_deleted_damaged_or_corrupt_state_is_built_again(void **state)
{
    scene_t scene = {0};
    machine_t *machine = &scene.machines[1];
    scene_open(&scene, 1, 1);
    write_keys(&scene, 1, 0, KEYS, 1, 0);
    assert_keys(&scene, 1, KEYS);
    crash(&scene.voting, 1);
    machine->tables[0] = (table_t){0};
    machine->tables[1].position_len = 3;
    machine->tables[2].position[7] ^= 1;
    restart_serving(&scene, 1);
    assert_keys(&scene, 1, KEYS);
    assert_int_equal(machine->drops, 2);
    machine->query_err = CAKE_ECORRUPT;
    assert_contains(call_all(&scene, 1).message, "query has failed: stored or received data is damaged");
    machine->query_err = 0;
    pass_ms(&scene.voting, 2000);
    assert_keys(&scene, 1, KEYS);
    assert_int_equal(machine->drops, 2 + SHARDS);
    voting_close(&scene.voting);
}

static void a_document_that_never_applies_is_named_and_stops_no_write(void **state)
{
    scene_t scene = {0};
    scene_open(&scene, 3, 3);
    assert_int_equal(await_signal(&scene, 1, CAKE_SIGNAL_READY, NULL), 0);
    write_keys(&scene, 1, 0, 100, 1, 0);
    write_keys(&scene, 1, 100, 1, POISON, 0);
    write_keys(&scene, 1, 101, 100, 1, 0);
    pass_ms(&scene.voting, 5000);
    const found_t found = call_all(&scene, 2);
    assert_int_equal(found.err, CAKE_EUNAVAILABLE);
    assert_int_equal(found.missing, 1);
    assert_contains(found.message, "node 3: apply has failed for the key \"100\": the document is poisoned");
    assert_contains(finding_of(&scene, 1, "service_failed").text, "for the key \"100\"");
    assert_int_equal(await_signal(&scene, 1, CAKE_SIGNAL_READY, NULL), 0);
    assert_int_equal(await_signal(&scene, 1, CAKE_SIGNAL_SAFE_TO_STOP, NULL), 0);
    write_keys(&scene, 1, 100, 1, 0, 0);
    pass_ms(&scene.voting, 31000);
    assert_keys(&scene, 2, 200);
    assert_string_equal(finding_of(&scene, 1, "service_failed").text, "");
    assert_int_equal(scene.machines[1].drops, 0);
    voting_close(&scene.voting);
}

static void a_state_in_memory_names_its_bad_document_too(void **state)
{
    scene_t scene = {.machines[1].is_in_memory = true};
    scene_open(&scene, 1, 1);
    write_keys(&scene, 1, 0, KEYS - 20, 1, 0);
    assert_keys(&scene, 1, KEYS - 20);
    scene.machines[1].holds = ~0u;
    write_keys(&scene, 1, KEYS - 20, 19, 1, 0);
    write_keys(&scene, 1, KEYS - 1, 1, POISON, 0);
    release(&scene, 1);
    for (int i = 0; i < 5; i++) {
        pass_ms(&scene.voting, 20000);
        assert_contains(finding_of(&scene, 1, "service_failed").text, "for the key \"399\"");
    }
    voting_close(&scene.voting);
}

static void a_corrupt_state_is_dropped_before_its_service_stops(void **state)
{
    scene_t scene = {0};
    scene_open(&scene, 1, 1);
    write_keys(&scene, 1, 0, KEYS, 1, 0);
    assert_keys(&scene, 1, KEYS);
    scene.machines[1].query_err = CAKE_ECORRUPT;
    assert_int_equal(call_all(&scene, 1).missing, SHARDS);
    assert_int_equal(cake_shard_service_remove(store_at(&scene.voting, 1), "ks", "table"), 0);
    assert_int_equal(count_tables(&scene, 1), 0);
    voting_close(&scene.voting);
}

static void a_stuck_callback_affects_only_its_shard(void **state)
{
    scene_t scene = {0};
    scene_open(&scene, 1, 1);
    scene.machines[1].holds = 1u << 2;
    write_keys(&scene, 1, 0, KEYS, 1, 0);
    pass_ms(&scene.voting, 11000);
    const found_t found = call_all(&scene, 1);
    assert_int_equal(found.missing, 1);
    assert_contains(found.message, "shard 2 of keyspace ks (node 1: apply has not returned for 10 seconds)");
    assert_contains(finding_of(&scene, 1, "service_stuck").text, "shard 2 of keyspace ks");
    release(&scene, 1);
    pass_ms(&scene.voting, 10);
    assert_keys(&scene, 1, KEYS);
    voting_close(&scene.voting);
}

static void a_service_follows_the_creation_and_deletion_of_its_keyspace(void **state)
{
    scene_t scene = {0};
    const cake_cluster_operation_t deletion = {sizeof deletion, .action = CAKE_CLUSTER_DELETE_KEYSPACE,
                                               .keyspace = "ks", .confirm = true};
    voting_begin(&scene.voting, 3, NULL);
    for (int id = 1; id <= 3; id++)
        serve(&scene, id);
    assert_int_equal(call_all(&scene, 2).count, 1);
    assert_int_equal(create_keyspace(&scene.voting, "ks", SHARDS, 3, NULL), 0);
    write_keys(&scene, 1, 0, KEYS, 1, 0);
    assert_keys(&scene, 3, KEYS);
    pass_ms(&scene.voting, 1000);
    assert_int_equal(cake_shard_service_remove(store_at(&scene.voting, 3), "ks", "table"), 0);
    assert_int_equal(cake_cluster_operate(scene.voting.cluster.members[1].node, &deletion, NULL), 0);
    pass_ms(&scene.voting, 10000);
    serve(&scene, 3);
    write_keys(&scene, 1, 0, 5, 1, 0);
    pass_ms(&scene.voting, 1000);
    for (int id = 1; id <= 3; id++) {
        assert_int_equal(count_tables(&scene, id), 1);
        assert_keys(&scene, id, 5);
    }
    voting_close(&scene.voting);
}

static void closing_the_store_ends_a_waiting_call(void **state)
{
    scene_t scene = {0};
    found_t found = {0};
    const cake_shard_call_t call = {sizeof call, "table", "ks", .level = CAKE_QUORUM};
    scene_open(&scene, 3, 3);
    cluster_cut_off(&scene.voting.cluster, 1, true);
    assert_int_equal(cake_shard_call_async(store_at(&scene.voting, 1), &call, collect, &found), 0);
    voting_close(&scene.voting);
    assert_int_not_equal(found.err, 0);
    assert_int_equal(found.missing, SHARDS);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_call_reaches_every_shard_once_or_the_shard_of_its_key),
        cmocka_unit_test(bad_arguments_and_bad_requests_get_their_errors),
        cmocka_unit_test(a_full_paused_or_cut_off_replica_gives_no_old_answer),
        cmocka_unit_test(an_earlier_barrier_counts_only_within_its_maximum_age),
        cmocka_unit_test(an_answer_after_a_keyspace_drop_has_no_dropped_key),
        cmocka_unit_test(an_answer_after_a_drop_has_no_key_whose_expiry_was_being_reported),
        cmocka_unit_test(a_state_becomes_current_after_two_empty_rounds),
        cmocka_unit_test(a_restart_applies_only_the_changed_and_expired_documents),
        cmocka_unit_test(a_crash_during_a_reconciliation_repeats_it),
        cmocka_unit_test(a_deleted_damaged_or_corrupt_state_is_built_again),
        cmocka_unit_test(a_document_that_never_applies_is_named_and_stops_no_write),
        cmocka_unit_test(a_state_in_memory_names_its_bad_document_too),
        cmocka_unit_test(a_corrupt_state_is_dropped_before_its_service_stops),
        cmocka_unit_test(a_stuck_callback_affects_only_its_shard),
        cmocka_unit_test(a_service_follows_the_creation_and_deletion_of_its_keyspace),
        cmocka_unit_test(closing_the_store_ends_a_waiting_call),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
