/* Tests of replica counts for data centers, of changes of the counts, of deletions, and of the throttle. */
#include <stdlib.h>

#include <datacake/shards.h>

#include "cluster/sharded_test.h"
#include "store/documents/keyspace.h"
#include "store/sharding/erase.h"

#define KEYS   40
#define SHARDS 4u

typedef struct {
    char text[16];
} name_t;

static name_t name_of(int number)
{
    name_t name;
    snprintf(name.text, sizeof name.text, "key-%04d", number);
    return name;
}

static void fill(voting_t *voting, int first, int end)
{
    for (int i = first; i < end; i++)
        assert_int_equal(put_text(&voting->cluster, 1, name_of(i).text, "v", CAKE_QUORUM), 0);
}

static uint64_t rows_at(voting_t *voting, int id)
{
    cake_store_stats_t stats;
    assert_int_equal(cake_store_stats(store_at(voting, id), &stats), 0);
    return stats.live;
}

static uint64_t count_rows(voting_t *voting)
{
    uint64_t rows = 0;
    await_placement(voting);
    for (int id = 1; id <= voting->cluster.count; id++)
        rows += store_at(voting, id) != NULL ? rows_at(voting, id) : 0;
    return rows;
}

static void note_finding(const cake_finding_t *finding, void *arg)
{
    const char **sought = arg;
    if (*sought != NULL && strcmp(finding->code, *sought) == 0)
        *sought = NULL;
}

static bool has_finding(voting_t *voting, const char *code)
{
    cake_health_t health = CAKE_HEALTH_INIT;
    assert_int_equal(cake_cluster_health(voting->cluster.members[1].node, &health, note_finding, (void *)&code), 0);
    return code == NULL;
}

static bool expect(voting_t *voting, cake_cluster_operation_t operation, int err, const char *words)
{
    cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
    operation.size = sizeof operation;
    operation.keyspace = operation.keyspace != NULL ? operation.keyspace : "ks";
    const int result = cake_cluster_operate(voting->cluster.members[1].node, &operation, &outcome);
    if (result != err || strstr(outcome.message, words) == NULL)
        fail_msg("expected \"%s\", but got %s: %s", words, cake_err_name(result), outcome.message);
    return outcome.needs_confirm;
}

static cake_cluster_operation_t alter(uint32_t count)
{
    return (cake_cluster_operation_t){.action = CAKE_CLUSTER_ALTER_KEYSPACE, .count = count};
}

static cake_cluster_operation_t alter_quotas(const cake_data_center_replicas_t *data_centers, size_t count)
{
    return (cake_cluster_operation_t){
        .action = CAKE_CLUSTER_ALTER_KEYSPACE, .data_centers = data_centers, .data_center_count = count};
}

static const cake_cluster_operation_t deletion = {.action = CAKE_CLUSTER_DELETE_KEYSPACE};

static int get(voting_t *voting, int id, const char *key)
{
    cake_doc_t *doc = NULL;
    const int err = cake_store_get(store_at(voting, id), "ks", cake_key_str(key), &doc);
    cake_doc_free(doc);
    return err;
}

/* ---- Counts ------------------------------------------------------------------------------------------------------ */

static void the_replica_count_changes_under_writes(void **state)
{
    static const uint32_t counts[] = {5, 2, 1, 3};
    voting_t voting = {0};
    int keys = 0;
    sharded_open(&voting, 5, SHARDS, 3, NULL);
    for (size_t i = 0; i < CAKE_COUNT_OF(counts); i++) {
        expect(&voting, alter(counts[i]), 0, "are moving to");
        for (; sharded_at(&voting, 1)->definition.is_resizing; keys++) {
            assert_true(keys < 9999);
            fill(&voting, keys, keys + 1);
            pass_ms(&voting, 20);
        }
        assert_int_equal(count_rows(&voting), counts[i] * (uint64_t)keys);
        for (int key = 0; key < keys; key++)
            assert_text(&voting.cluster, 1 + key % 5, name_of(key).text, "v");
    }
    expect(&voting, alter(3), 0, "have 3 replicas each");
    voting_close(&voting);
}

static void a_change_with_bad_input_changes_nothing(void **state)
{
    static const char *const centers[] = {"east", "east", "west"};
    static const cake_data_center_replicas_t too_many[] = {{"east", 1}, {"west", 2}}, unknown[] = {{"north", 1}},
                                             repeated[] = {{"east", 1}, {"east", 1}};
    voting_t voting = {0};
    sharded_open(&voting, 3, SHARDS, 2, centers);
    const uint64_t version = store_at(&voting, 1)->sharding->version;
    expect(&voting, alter(4), CAKE_ENOTENOUGHNODES, "has only 3 nodes");
    expect(&voting, alter(8), CAKE_EINVAL, "1 to 7 replicas");
    expect(&voting, alter(0), CAKE_EINVAL, "requires a number");
    expect(&voting, alter_quotas(too_many, 2), CAKE_ENOTENOUGHNODES, "in data center west, which has 1 node");
    expect(&voting, alter_quotas(unknown, 1), CAKE_ENOTENOUGHNODES, "north, which has 0 nodes");
    expect(&voting, alter_quotas(repeated, 2), CAKE_EINVAL, "different data centers");
    expect(&voting, (cake_cluster_operation_t){.action = CAKE_CLUSTER_DELETE_KEYSPACE, .keyspace = "other"},
           CAKE_ENOTFOUND, "datacake drop other");
    assert_int_equal(store_at(&voting, 1)->sharding->version, version);
    voting_close(&voting);
}

static void a_paused_change_moves_nothing_and_blocks_the_next_change(void **state)
{
    voting_t voting = {0};
    sharded_open(&voting, 4, SHARDS, 2, NULL);
    fill(&voting, 0, KEYS);
    expect(&voting, (cake_cluster_operation_t){.action = CAKE_CLUSTER_PAUSE_MOVES}, 0, "");
    expect(&voting, alter(4), 0, "but moves are paused");
    assert_int_equal(count_rows(&voting), 2 * KEYS);
    cake_cluster_operation_t next = alter(3);
    assert_true(expect(&voting, next, CAKE_ECONFLICT, "still moving"));
    next.confirm = true;
    expect(&voting, next, 0, "but moves are paused");
    expect(&voting, (cake_cluster_operation_t){.action = CAKE_CLUSTER_RESUME_MOVES}, 0, "");
    assert_int_equal(count_rows(&voting), 3 * KEYS);
    voting_close(&voting);
}

static uint64_t rows_in(voting_t *voting, const char *data_center)
{
    uint64_t rows = 0;
    await_placement(voting);
    for (int id = 1; id <= voting->cluster.count; id++)
        rows += strcmp(voting->cluster.members[id].data_center, data_center) == 0 ? rows_at(voting, id) : 0;
    return rows;
}

static void each_data_center_gets_its_count(void **state)
{
    static const char *const centers[] = {"east", "east", "east", "east", "west", "west", "north"};
    static const cake_data_center_replicas_t both[] = {{"east", 3}, {"west", 1}}, west[] = {{"west", 2}};
    voting_t voting = {0};
    sharded_open(&voting, 7, SHARDS, 3, centers);
    fill(&voting, 0, KEYS);
    assert_int_equal(rows_in(&voting, "north"), KEYS);
    expect(&voting, alter_quotas(both, 2), 0, "4 replicas each (3 in east, 1 in west)");
    assert_int_equal(rows_in(&voting, "east"), 3 * KEYS);
    assert_int_equal(rows_in(&voting, "west"), KEYS);
    assert_int_equal(rows_in(&voting, "north"), 0);
    expect(&voting, alter_quotas(west, 1), 0, "--replicas west=3");
    assert_int_equal(rows_in(&voting, "west"), 2 * KEYS);
    assert_int_equal(count_rows(&voting), 2 * KEYS);
    /* The nodes of the other data centers must not count as successors. */
    const cake_cluster_operation_t drain = {.action = CAKE_CLUSTER_FORGET, .node_id = 5, .drain = true};
    assert_true(expect(&voting, drain, CAKE_ECONFLICT, "no other node can take"));
    voting_close(&voting);
}

static void a_shard_keeps_its_replicas_until_the_new_data_center_is_up(void **state)
{
    static const char *const centers[] = {"east", "east", "east", "west", "west"};
    static const cake_data_center_replicas_t east[] = {{"east", 3}}, west[] = {{"west", 2}};
    voting_t voting = {0};
    cake_shards_t *shards;
    sharded_open(&voting, 5, SHARDS, 3, centers);
    fill(&voting, 0, KEYS);
    expect(&voting, alter_quotas(east, 1), 0, "");
    assert_int_equal(rows_in(&voting, "east"), 3 * KEYS);
    crash(&voting, 5);
    expect(&voting, alter_quotas(west, 1), 0, "are moving to");
    assert_int_equal(count_rows(&voting), 3 * KEYS);
    assert_true(has_finding(&voting, "keyspace_change_blocked"));
    assert_int_equal(cake_cluster_shards(voting.cluster.members[1].node, &shards), 0);
    assert_true(shards->has_pending_moves);
    cake_shards_free(shards);
    restart(&voting, 5);
    assert_int_equal(count_rows(&voting), 2 * KEYS);
    assert_int_equal(rows_in(&voting, "west"), 2 * KEYS);
    voting_close(&voting);
}

static void a_new_data_center_takes_no_replica_from_the_old_one(void **state)
{
    static const char *const centers[] = {"east", "east", "east", "west", "west", "west", "west"};
    static const cake_data_center_replicas_t both[] = {{"east", 3}, {"west", 3}};
    voting_t voting = {0};
    sharded_open(&voting, 7, 16, 3, centers);
    fill(&voting, 0, KEYS);
    await_placement(&voting);
    expect(&voting, alter_quotas(both, 1), 0, "");
    assert_int_equal(rows_in(&voting, "east"), 3 * KEYS);
    assert_false(has_finding(&voting, "failure_domain"));
    expect(&voting, alter_quotas(both, 2), 0, "are moving to");
    for (const cake__sharded_t *keyspace = sharded_at(&voting, 1); keyspace->definition.is_resizing;
         pass_ms(&voting, 5)) {
        for (unsigned i = 0; i < 3 * keyspace->definition.shard_count; i++)
            assert_true(cake__shard_is_voter(&sharded_at(&voting, 1 + i % 3)->shards[i / 3]));
    }
    assert_int_equal(count_rows(&voting), 6 * KEYS);
    voting_close(&voting);
}

static void the_nodes_of_a_lost_data_center_are_removed_one_at_a_time(void **state)
{
    static const char *const centers[] = {"east", "east", "east", "east", "east", "north", "north"};
    static const cake_data_center_replicas_t both[] = {{"east", 3}, {"north", 2}};
    voting_t voting = {0};
    sharded_open(&voting, 7, SHARDS, 3, centers);
    fill(&voting, 0, KEYS);
    expect(&voting, alter_quotas(both, 2), 0, "");
    assert_int_equal(count_rows(&voting), 5 * KEYS);
    crash(&voting, 6);
    crash(&voting, 7);
    pass_ms(&voting, 15000);
    for (uint16_t id = 6; id <= 7; id++)
        expect(&voting, (cake_cluster_operation_t){.action = CAKE_CLUSTER_FORGET, .node_id = id, .timeout_ms = 30000},
               0, "");
    assert_int_equal(count_rows(&voting), 3 * KEYS);
    voting_close(&voting);
}

/* ---- Deletions --------------------------------------------------------------------------------------------------- */

static void a_deletion_frees_the_name_and_spares_the_other_keyspaces(void **state)
{
    voting_t voting = {0};
    cake_doc_t *doc;
    sharded_open(&voting, 4, SHARDS, 3, NULL);
    assert_int_equal(create_keyspace(&voting, "later", SHARDS, 3, NULL), 0);
    assert_int_equal(cake_store_put(store_at(&voting, 1), "later", cake_key_str("kept"), "v", 1, CAKE_ALL), 0);
    fill(&voting, 0, KEYS);
    expect(&voting, deletion, 0, "keyspace ks is deleted");
    assert_int_equal(store_at(&voting, 4)->sharding->shard_count, SHARDS);
    assert_int_equal(count_rows(&voting), 3);
    const int added = add_node(&voting);
    assert_int_equal(count_rows(&voting), 3);
    assert_int_equal(cake_store_get(store_at(&voting, added), "later", cake_key_str("kept"), &doc), 0);
    cake_doc_free(doc);

    assert_int_equal(get(&voting, 2, name_of(0).text), CAKE_ENOTFOUND);
    assert_int_equal(put_text(&voting.cluster, 2, "ordinary", "v", CAKE_ALL), 0);
    assert_int_equal(count_rows(&voting), 3 + 5);
    voting_close(&voting);
}

static void a_keyspace_that_is_deleted_right_after_its_creation_stays_deleted(void **state)
{
    voting_t voting = {0};
    sharded_open(&voting, 3, SHARDS, 3, NULL);
    expect(&voting, deletion, 0, "is deleted");
    pass_ms(&voting, 3000);
    assert_null(sharded_at(&voting, 1));
    voting_close(&voting);
}

static void a_node_that_has_not_joined_waits_for_the_plan(void **state)
{
    voting_t voting = {0};
    sharded_open(&voting, 3, SHARDS, 3, NULL);
    cluster_add(&voting.cluster);
    for (uint32_t id = 1; id <= 3; id++)
        cake__host_pause(cake__world_host(voting.cluster.world, id));
    cluster_start(&voting.cluster, 4);
    open_registers(&voting, 4);
    cake_cluster_operation_t operations[] = {alter(2), deletion};
    for (size_t i = 0; i < 2; i++) {
        cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
        operations[i].size = sizeof operations[i];
        operations[i].keyspace = "ks";
        operations[i].timeout_ms = 1000;
        assert_int_equal(cake_cluster_operate(voting.cluster.members[4].node, &operations[i], &outcome),
                         CAKE_ETIMEDOUT);
        assert_non_null(strstr(outcome.message, "waiting for this node to join"));
    }
    for (uint32_t id = 1; id <= 3; id++)
        cake__host_resume(cake__world_host(voting.cluster.world, id));
    voting_close(&voting);
}

static void a_deletion_reserves_the_name_while_a_node_is_down(void **state)
{
    voting_t voting = {0};
    cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
    sharded_open(&voting, 3, SHARDS, 3, NULL);
    fill(&voting, 0, KEYS);
    pass_ms(&voting, 2000);
    crash(&voting, 3);
    expect(&voting, deletion, 0, "node 3 is down");
    assert_int_equal(put_text(&voting.cluster, 2, "key", "v", CAKE_NONE), CAKE_EUNAVAILABLE);
    assert_int_equal(create_keyspace(&voting, "ks", SHARDS, 2, &outcome), CAKE_ECONFLICT);
    assert_non_null(strstr(outcome.message, "still being deleted"));
    assert_int_equal(count_rows(&voting), 0);
    assert_non_null(sharded_at(&voting, 1));
    assert_true(has_finding(&voting, "keyspace_reserved"));

    restart(&voting, 3);
    assert_int_equal(count_rows(&voting), 0);
    assert_null(sharded_at(&voting, 3));
    assert_int_equal(create_keyspace(&voting, "ks", SHARDS, 3, NULL), 0);
    assert_int_equal(get(&voting, 3, name_of(0).text), CAKE_ENOTFOUND);
    voting_close(&voting);
}

/* The store removes node 4 after a long silence, so that node misses both plans of the deletion. */
static void return_after_a_deletion(bool is_created_again)
{
    voting_t voting = {.cluster.options = {.size = sizeof(cake_store_options_t), .forget_after_ms = 20000}};
    sharded_open(&voting, 4, SHARDS, 3, NULL);
    fill(&voting, 0, KEYS);
    pass_ms(&voting, 2000);
    assert_true(rows_at(&voting, 4) > 0);
    crash(&voting, 4);
    expect(&voting, deletion, 0, "is deleted");
    pass_ms(&voting, 60000);
    assert_null(sharded_at(&voting, 1));
    if (is_created_again)
        assert_int_equal(create_keyspace(&voting, "ks", SHARDS, 3, NULL), 0);
    assert_int_equal(put_text(&voting.cluster, 1, "new", "v", CAKE_ALL), 0);
    restart(&voting, 4);
    pass_ms(&voting, 20000);
    assert_int_equal(count_rows(&voting), is_created_again ? 3 : 4);
    assert_text(&voting.cluster, 4, "new", "v");
    voting_close(&voting);
}

static void a_removed_node_brings_back_no_deleted_keyspace(void **state)
{
    return_after_a_deletion(false);
    return_after_a_deletion(true);
}

/* Node 4 restarts when it has stored the plan without the keyspace, but has erased only some of its shards. */
static void a_restart_does_not_interrupt_the_erasure_of_a_missed_deletion(void **state)
{
    voting_t voting = {.cluster.options = {.size = sizeof(cake_store_options_t), .forget_after_ms = 20000}};
    sharded_open(&voting, 4, 16, 3, NULL);
    fill(&voting, 0, 4 * KEYS);
    pass_ms(&voting, 2000);
    crash(&voting, 4);
    expect(&voting, deletion, 0, "is deleted");
    pass_ms(&voting, 60000);
    cluster_start(&voting.cluster, 4);
    open_registers(&voting, 4);
    for (int ms = 0; sharded_at(&voting, 4) != NULL || store_at(&voting, 4)->sharding->eraser->running == NULL; ms++) {
        assert_true(ms < 20000);
        pass_ms(&voting, 1);
    }
    assert_true(rows_at(&voting, 4) > 0);
    crash(&voting, 4);
    restart(&voting, 4);
    pass_ms(&voting, 20000);
    assert_int_equal(rows_at(&voting, 4), 0);
    assert_int_equal(put_text(&voting.cluster, 4, "new", "v", CAKE_ALL), 0);
    crash(&voting, 4);
    restart(&voting, 4);
    assert_int_equal(rows_at(&voting, 4), 1);
    assert_text(&voting.cluster, 4, "new", "v");
    voting_close(&voting);
}

static void a_redis_database_on_any_node_prevents_a_deletion(void **state)
{
    voting_t voting = {0};
    sharded_open(&voting, 4, 1, 1, NULL);
    for (int id = 1; id <= 4; id++) {
        sharded_at(&voting, id)->is_served = true;
        expect(&voting, deletion, CAKE_ECONFLICT, "a Redis database uses keyspace ks");
        sharded_at(&voting, id)->is_served = false;
    }
    expect(&voting, deletion, 0, "is deleted");
    voting_close(&voting);
}

/* ---- Bytes ------------------------------------------------------------------------------------------------------- */

static cake_shard_status_t status_of(voting_t *voting)
{
    cake_shards_t *shards;
    assert_int_equal(cake_cluster_shards(voting->cluster.members[1].node, &shards), 0);
    const cake_shard_status_t status = *shards->keyspaces[0]->shards[0];
    cake_shards_free(shards);
    return status;
}

static void a_throttled_move_shows_its_progress(void **state)
{
    enum { VALUE_BYTES = 10000, DOCUMENTS = 300, BYTES = VALUE_BYTES * DOCUMENTS, RATE = BYTES / 30 };
    static const char value[VALUE_BYTES];
    voting_t voting = {.cluster.options = {.size = sizeof(cake_store_options_t), .move_bytes_per_s = RATE}};
    sharded_open(&voting, 3, 1, 2, NULL);
    for (int i = 0; i < DOCUMENTS; i++)
        assert_int_equal(
            cake_store_put(store_at(&voting, 1), "ks", cake_key_str(name_of(i).text), value, sizeof value, CAKE_ALL),
            0);
    pass_ms(&voting, 3000);
    assert_in_range(status_of(&voting).bytes, BYTES, BYTES + BYTES / 100);
    expect(&voting, alter(3), 0, "are moving to");
    pass_ms(&voting, 15000);
    assert_in_range(status_of(&voting).copied_bytes, BYTES * 4 / 10, BYTES * 6 / 10);
    pass_ms(&voting, 20000);
    assert_int_equal(status_of(&voting).replicas.count, 3);
    voting_close(&voting);
}

static void a_shard_that_loses_all_replicas_keeps_its_partial_copy(void **state)
{
    static const char *const centers[] = {"east", "east", "east", "north", "north"};
    static const cake_data_center_replicas_t north[] = {{"north", 2}}, east[] = {{"east", 3}};
    static const char value[10000];
    voting_t voting = {.cluster.options = {.size = sizeof(cake_store_options_t), .move_bytes_per_s = 100000}};
    sharded_open(&voting, 5, 1, 2, centers);
    expect(&voting, alter_quotas(north, 1), 0, "");
    await_placement(&voting);
    for (int i = 0; i < 300; i++)
        assert_int_equal(
            cake_store_put(store_at(&voting, 4), "ks", cake_key_str(name_of(i).text), value, sizeof value, CAKE_ALL),
            0);
    expect(&voting, alter_quotas(east, 1), 0, "");
    pass_ms(&voting, 10000);
    crash(&voting, 4);
    crash(&voting, 5);
    pass_ms(&voting, 30000);
    const uint64_t copied = rows_at(&voting, 1);
    assert_in_range(copied, 1, 299);
    for (uint16_t id = 4; id <= 5; id++)
        expect(&voting, (cake_cluster_operation_t){.action = CAKE_CLUSTER_FORGET, .node_id = id, .confirm = true}, 0,
               "");
    await_placement(&voting);
    assert_in_range(rows_at(&voting, 1), copied, 299);
    voting_close(&voting);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_replica_count_changes_under_writes),
        cmocka_unit_test(a_change_with_bad_input_changes_nothing),
        cmocka_unit_test(a_paused_change_moves_nothing_and_blocks_the_next_change),
        cmocka_unit_test(each_data_center_gets_its_count),
        cmocka_unit_test(a_shard_keeps_its_replicas_until_the_new_data_center_is_up),
        cmocka_unit_test(a_new_data_center_takes_no_replica_from_the_old_one),
        cmocka_unit_test(the_nodes_of_a_lost_data_center_are_removed_one_at_a_time),
        cmocka_unit_test(a_keyspace_that_is_deleted_right_after_its_creation_stays_deleted),
        cmocka_unit_test(a_deletion_frees_the_name_and_spares_the_other_keyspaces),
        cmocka_unit_test(a_node_that_has_not_joined_waits_for_the_plan),
        cmocka_unit_test(a_deletion_reserves_the_name_while_a_node_is_down),
        cmocka_unit_test(a_removed_node_brings_back_no_deleted_keyspace),
        cmocka_unit_test(a_restart_does_not_interrupt_the_erasure_of_a_missed_deletion),
        cmocka_unit_test(a_redis_database_on_any_node_prevents_a_deletion),
        cmocka_unit_test(a_throttled_move_shows_its_progress),
        cmocka_unit_test(a_shard_that_loses_all_replicas_keeps_its_partial_copy),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
