/* Tests of the creation of a sharded keyspace that races writes, a timeout, a crash or another creation. */
#include "cluster/sharded_test.h"

#include <datacake/health.h>

#include <stdlib.h>

#define PENDING 1

typedef struct {
    int err;
    cake_cluster_outcome_t outcome;
} result_t;

static void keep_result(int err, const cake_cluster_outcome_t *outcome, void *arg)
{
    *(result_t *)arg = (result_t){err, *outcome};
}

static void start_creation(voting_t *voting, int id, const char *name, uint64_t timeout_ms, result_t *result)
{
    const cake_cluster_operation_t operation = {.size = sizeof operation,
                                                .action = CAKE_CLUSTER_CREATE_KEYSPACE,
                                                .keyspace = name,
                                                .shards = 2,
                                                .timeout_ms = timeout_ms};
    result->err = PENDING;
    assert_int_equal(cake_cluster_operate_async(voting->cluster.members[id].node, &operation, keep_result, result), 0);
}

static bool is_sharded(voting_t *voting, const char *name)
{
    return cake__sharded_find(store_at(voting, 2), cake__slice_str(name)) != NULL;
}

static int put_key(voting_t *voting, int id, const char *keyspace, cake_consistency_t level)
{
    return cake_store_put(store_at(voting, id), keyspace, cake_key_str("key"), "v", 1, level);
}

static bool is_closed(void *store)
{
    return ((cake_store_t *)store)->sharding->closure.epoch != 0;
}

static void await_closure(voting_t *voting, int id)
{
    assert_true(cake__world_run_until(voting->cluster.world, is_closed, store_at(voting, id),
                                      (now_ms(voting) + 5000) * CAKE_NS_PER_MS));
}

static void a_creation_hides_no_write(void **state)
{
    voting_t voting = {0};
    unsigned refusals = 0, creations = 0;
    voting_open(&voting, 4);
    for (unsigned delay_ms = 0; delay_ms < 200; delay_ms += 1 + delay_ms / 8) {
        char name[16];
        result_t result;
        cake_doc_t *doc;
        snprintf(name, sizeof name, "ks-%u", delay_ms);
        start_creation(&voting, 1, name, 0, &result);
        pass_ms(&voting, delay_ms);
        assert_int_equal(put_key(&voting, 3, name, CAKE_NONE), 0);
        pass_ms(&voting, 2000);
        assert_int_equal(result.err, is_sharded(&voting, name) ? 0 : CAKE_ECONFLICT);
        assert_false(is_closed(store_at(&voting, 1)));
        assert_int_equal(cake_store_get(store_at(&voting, 2), name, cake_key_str("key"), &doc), 0);
        cake_doc_free(doc);
        refusals += result.err != 0;
        creations += result.err == 0;
    }
    assert_true(refusals > 0 && creations > 0);
    voting_close(&voting);
}

static void a_creation_sees_a_document_that_its_node_lacks(void **state)
{
    voting_t voting = {0};
    refusing_t disk;
    voting_open(&voting, 4);
    refuse_documents(voting.cluster.members[1].storage, &disk, CAKE_EBUSY);
    assert_int_equal(put_key(&voting, 3, "ks", CAKE_NONE), 0);
    assert_int_equal(create_keyspace(&voting, "ks", 2, 3, NULL), CAKE_ECONFLICT);
    pass_ms(&voting, 2000);
    assert_false(is_sharded(&voting, "ks"));
    voting_close(&voting);
}

static void a_creation_that_times_out_has_no_effect_or_says_so(void **state)
{
    voting_t voting = {0};
    unsigned without_effect = 0;
    voting_open(&voting, 4);
    for (unsigned timeout_ms = 1; timeout_ms < 300; timeout_ms += 25) {
        char name[16];
        result_t result;
        snprintf(name, sizeof name, "ks-%u", timeout_ms);
        start_creation(&voting, 1, name, timeout_ms, &result);
        pass_ms(&voting, 3000);
        if (result.err == 0 || strstr(result.outcome.message, "repeat the command") != NULL)
            continue;
        assert_int_equal(result.err, CAKE_ETIMEDOUT);
        assert_false(is_sharded(&voting, name) || is_closed(store_at(&voting, 1)));
        without_effect++;
    }
    assert_true(without_effect > 0);
    voting_close(&voting);
}

static void a_name_opens_again_after_its_creator_has_crashed(void **state)
{
    voting_t voting = {0};
    result_t result;
    voting_open(&voting, 4);
    start_creation(&voting, 4, "ks", 0, &result);
    await_closure(&voting, 2);
    cluster_cut_off(&voting.cluster, 4, true);
    assert_int_equal(put_key(&voting, 2, "other", CAKE_QUORUM), 0);
    assert_int_equal(put_key(&voting, 2, "ks", CAKE_NONE), CAKE_EUNAVAILABLE);
    crash(&voting, 4);
    pass_ms(&voting, 20000);
    assert_int_equal(put_key(&voting, 2, "ks", CAKE_QUORUM), 0);
    voting_close(&voting);
}

static void find_closure(const cake_finding_t *finding, void *is_found)
{
    *(bool *)is_found |= strcmp(finding->code, "keyspace_closed") == 0;
}

static bool reports_closure(voting_t *voting, int id)
{
    cake_health_t health = CAKE_HEALTH_INIT;
    bool is_found = false;
    assert_int_equal(cake_cluster_health(voting->cluster.members[id].node, &health, find_closure, &is_found), 0);
    return is_found;
}

static void a_name_that_stays_closed_is_reported(void **state)
{
    voting_t voting = {0};
    result_t result;
    voting_open(&voting, 4);
    start_creation(&voting, 4, "ks", 0, &result);
    await_closure(&voting, 2);
    crash(&voting, 4);
    crash(&voting, 1);
    crash(&voting, 3);
    assert_false(reports_closure(&voting, 2));
    pass_ms(&voting, 20000);
    assert_true(reports_closure(&voting, 2));
    restart(&voting, 1);
    pass_ms(&voting, 10000);
    assert_false(reports_closure(&voting, 2));
    voting_close(&voting);
}

static void concurrent_creations_take_turns(void **state)
{
    static const char *const names[] = {"a", "b", "c", "c"};
    voting_t voting = {0};
    result_t results[4];
    voting_open(&voting, 4);
    for (int i = 0; i < 4; i++)
        start_creation(&voting, i < 3 ? 1 : 2, names[i], 4000, &results[i]);
    pass_ms(&voting, 5000);
    for (int i = 0; i < 4; i++)
        assert_int_equal(results[i].err, 0);
    voting_close(&voting);
}

static cake_cluster_operation_t describe_start(bool if_missing)
{
    return (cake_cluster_operation_t){.size = sizeof(cake_cluster_operation_t),
                                      .action = CAKE_CLUSTER_CREATE_KEYSPACE,
                                      .keyspace = "ks",
                                      .shards = 2,
                                      .count = 3,
                                      .timeout_ms = 30000,
                                      .if_missing = if_missing};
}

static int create_at_start(voting_t *voting, int id, bool if_missing, cake_cluster_outcome_t *outcome)
{
    const cake_cluster_operation_t operation = describe_start(if_missing);
    return cake_cluster_operate(voting->cluster.members[id].node, &operation, outcome);
}

static void a_start_accepts_another_replica_count(void **state)
{
    voting_t voting = {0};
    cake_cluster_operation_t change = describe_start(false);
    change.action = CAKE_CLUSTER_ALTER_KEYSPACE;
    change.count = 2;
    sharded_open(&voting, 3, 2, 3, NULL);
    assert_int_equal(cake_cluster_operate(voting.cluster.members[1].node, &change, NULL), 0);
    assert_int_equal(create_at_start(&voting, 1, false, NULL), CAKE_ECONFLICT);
    assert_int_equal(create_at_start(&voting, 1, true, NULL), 0);
    assert_int_equal(sharded_at(&voting, 1)->definition.replicas, 2);
    voting_close(&voting);
}

static void a_restart_needs_no_other_node(void **state)
{
    voting_t voting = {0};
    sharded_open(&voting, 3, 2, 3, NULL);
    for (int id = 1; id <= 3; id++)
        crash(&voting, id);
    restart(&voting, 2);
    assert_int_equal(create_at_start(&voting, 2, true, NULL), 0);
    restart(&voting, 1);
    pass_ms(&voting, 2000);
    assert_int_equal(create_at_start(&voting, 1, false, NULL), CAKE_ETIMEDOUT);
    assert_int_equal(create_at_start(&voting, 1, true, NULL), 0);
    voting_close(&voting);
}

static void the_first_start_waits_for_the_other_nodes(void **state)
{
    const cake_cluster_operation_t operation = describe_start(true);
    cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
    voting_t voting = {0};
    result_t results[4];
    voting.options.size = sizeof voting.options;
    cluster_open(&voting.cluster, 1, 1, NULL);
    open_registers(&voting, 1);
    assert_int_equal(create_at_start(&voting, 1, true, &outcome), CAKE_ENOTENOUGHNODES);
    assert_non_null(strstr(outcome.message, "the cluster has only 1 node"));
    for (int i = 0; i < 4; i++) {
        const int id = i == 0 ? 1 : add_node(&voting);
        results[i].err = PENDING;
        assert_int_equal(
            cake_cluster_operate_async(voting.cluster.members[id].node, &operation, keep_result, &results[i]), 0);
        pass_ms(&voting, i == 0 ? 1000 : 0);
    }
    pass_ms(&voting, 30000);
    for (int i = 0; i < 4; i++)
        assert_int_equal(results[i].err, 0);
    voting_close(&voting);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_creation_hides_no_write),
        cmocka_unit_test(a_creation_sees_a_document_that_its_node_lacks),
        cmocka_unit_test(a_creation_that_times_out_has_no_effect_or_says_so),
        cmocka_unit_test(a_name_opens_again_after_its_creator_has_crashed),
        cmocka_unit_test(a_name_that_stays_closed_is_reported),
        cmocka_unit_test(concurrent_creations_take_turns),
        cmocka_unit_test(a_start_accepts_another_replica_count),
        cmocka_unit_test(a_restart_needs_no_other_node),
        cmocka_unit_test(the_first_start_waits_for_the_other_nodes),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
