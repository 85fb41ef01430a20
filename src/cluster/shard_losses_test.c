/* Tests of shards that lose most or all of their replicas, and of copies that return from an older lineage. */
#include "cluster/sharded_test.h"
#include "register/shard_planner.h"

#include <stdlib.h>

#include <datacake/backup.h>
#include <datacake/shards.h>

#include "store/sharding/sizes.h"

#define KEYS 20

static cake_node_t *node_at(voting_t *voting, int id)
{
    return voting->cluster.members[id].node;
}

static void fill(voting_t *voting, const char *keyspace, const char *prefix)
{
    char key[16];
    for (int i = 0; i < KEYS; i++) {
        snprintf(key, sizeof key, "%s-%d", prefix, i);
        assert_int_equal(cake_store_put(store_at(voting, 1), keyspace, cake_key_str(key), "v", 1, CAKE_QUORUM), 0);
    }
    pass_ms(voting, 3000);
}

static int count_document(void *count, const cake_doc_t *doc)
{
    ++*(int *)count;
    return 0;
}

/* Returns the number of documents in "ks", or an error. */
static int count_documents(voting_t *voting)
{
    int count = 0;
    const int err = cake_store_scan(store_at(voting, 1), "ks", NULL, count_document, &count);
    return err != 0 ? err : count;
}

static void assert_says(const char *text, const char *part)
{
    if (strstr(text, part) == NULL)
        fail_msg("\"%s\" is missing in: %s", part, text);
}

static void assert_outcome(voting_t *voting, cake_cluster_operation_t operation, int err, const char *part)
{
    cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
    operation.size = sizeof operation;
    const int result = cake_cluster_operate(node_at(voting, 1), &operation, &outcome);
    assert_says(outcome.message, part);
    if (result != err)
        fail_msg("the result is %s: %s", cake_err_name(result), outcome.message);
}

static cake_cluster_operation_t recovery(bool confirm)
{
    return (cake_cluster_operation_t){.action = CAKE_CLUSTER_RECOVER, .confirm = confirm};
}

static cake_cluster_operation_t removal(int id, bool confirm)
{
    return (cake_cluster_operation_t){.action = CAKE_CLUSTER_FORGET, .node_id = (uint16_t)id, .confirm = confirm};
}

static int copy_keyspace(voting_t *voting, int id, const char *from)
{
    const cake_copy_options_t options = {.size = sizeof options, .from = from, .to = "ks"};
    return cake_keyspace_copy(node_at(voting, id), &options, NULL);
}

typedef struct {
    const char *code;
    bool is_found;
} search_t;

static void match_finding(const cake_finding_t *finding, void *arg)
{
    search_t *search = arg;
    search->is_found |= strcmp(finding->code, search->code) == 0;
}

static bool has_finding(voting_t *voting, int id, const char *code)
{
    cake_health_t health = CAKE_HEALTH_INIT;
    search_t search = {code, false};
    assert_int_equal(cake_cluster_health(node_at(voting, id), &health, match_finding, &search), 0);
    return search.is_found;
}

/* The only shard of "ks" is on the last nodes, and has documents. The voters are nodes 1 to 3. */
static void open_shard(voting_t *voting, int replicas)
{
    voting_open(voting, 3 + replicas);
    for (int id = 1; id <= 3 + replicas; id++)
        store_at(voting, id)->options.capacity_bytes = id <= 3 ? 1 : 1000;
    voting->cluster.options.capacity_bytes = 1000;
    assert_int_equal(create_keyspace(voting, "ks", 1, (unsigned)replicas, NULL), 0);
    await_placement(voting);
    for (int id = 4; id <= 3 + replicas; id++)
        assert_true(cake__shard_is_local(&sharded_at(voting, id)->shards[0]));
    fill(voting, "ks", "old");
}

/* Restarts nodes 4 and 5 together on other disks, and returns their previous disks in their place. */
static void swap_disks(voting_t *voting, cake_storage_t *disks[2])
{
    for (int id = 4; id <= 5; id++) {
        cake_storage_t *previous = voting->cluster.members[id].storage;
        crash(voting, id);
        if (disks[id - 4] == NULL)
            assert_int_equal(cake_memory_open(&disks[id - 4]), 0);
        voting->cluster.members[id].storage = disks[id - 4];
        disks[id - 4] = previous;
        lose_disk(voting, id);
    }
    restart(voting, 4);
    restart(voting, 5);
    pass_ms(voting, 30000);
}

static void replace_disks(voting_t *voting, int first, int last)
{
    for (int id = first; id <= last; id++) {
        crash(voting, id);
        cake_storage_close(voting->cluster.members[id].storage);
        assert_int_equal(cake_memory_open(&voting->cluster.members[id].storage), 0);
        lose_disk(voting, id);
    }
    for (int id = first; id <= last; id++)
        restart(voting, id);
    pass_ms(voting, 20000);
}

static void close_all(voting_t *voting, cake_storage_t *disks[2])
{
    voting_close(voting);
    cake_storage_close(disks[0]);
    cake_storage_close(disks[1]);
}

static void a_lost_shard_serves_nothing_until_its_loss_is_confirmed(void **state)
{
    voting_t voting = {0};
    cake_storage_t *disks[2] = {0};
    cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
    cake_shard_export_t *backup;
    char message[CAKE_STORE_MESSAGE_MAX];
    open_shard(&voting, 2);
    swap_disks(&voting, disks);
    assert_int_equal(put_text(&voting.cluster, 1, "key", "v", CAKE_NONE), CAKE_ENOTENOUGHNODES);
    cake_store_last_message(store_at(&voting, 1), message);
    assert_says(message, "shard 0 of keyspace ks: all its replicas (nodes 4, 5) are lost");
    assert_int_equal(count_documents(&voting), CAKE_ENOTENOUGHNODES);
    assert_int_equal(cake_shard_export_open(node_at(&voting, 1), NULL, NULL, &backup, &outcome), CAKE_ENOTENOUGHNODES);
    assert_true(has_finding(&voting, 2, "shard_lost"));
    assert_false(has_finding(&voting, 4, "node_catching_up"));

    assert_outcome(&voting, recovery(false), CAKE_ECONFLICT, "The lost hash slots are 0-16383.");
    pass_ms(&voting, 5000);
    assert_int_equal(count_documents(&voting), CAKE_ENOTENOUGHNODES);
    assert_outcome(&voting, recovery(true), 0, "The last copy of shard 0 of keyspace ks is lost.");
    fill(&voting, "ks", "new");
    assert_int_equal(count_documents(&voting), KEYS);
    assert_outcome(&voting, recovery(false), 0, "needs no recovery");
    crash(&voting, 2);
    restart(&voting, 2);
    assert_true(has_finding(&voting, 2, "shard_data_lost") && !has_finding(&voting, 2, "shard_lost"));
    sharded_at(&voting, 2)->shards[0].layout.loss_ms -= UINT64_C(24) * 3600 * 1000;
    assert_false(has_finding(&voting, 2, "shard_data_lost"));
    close_all(&voting, disks);
}

static void keep_outcome(int err, const cake_cluster_outcome_t *outcome, void *result)
{
    *(int *)result = err;
}

/* Node 3 has no replica of the lost shard, so its removal confirms nothing. */
static void a_concurrent_removal_does_not_withdraw_a_confirmation(void **state)
{
    voting_t voting = {0};
    cake_storage_t *disks[2] = {0};
    const cake_cluster_operation_t recover = {sizeof recover, CAKE_CLUSTER_RECOVER, .confirm = true};
    int result = 1;
    open_shard(&voting, 2);
    swap_disks(&voting, disks);
    crash(&voting, 3);
    pass_ms(&voting, 20000);
    assert_outcome(&voting, removal(3, true), 0, "node 3 was removed");
    assert_int_equal(count_documents(&voting), CAKE_ENOTENOUGHNODES);
    assert_int_equal(cake_cluster_operate_async(node_at(&voting, 1), &recover, keep_outcome, &result), 0);
    while (result == 1 && voting.nodes[1].registers->shard_planner->accepted.bits[0] == 0)
        pass_ms(&voting, 1);
    assert_outcome(&voting, removal(3, true), 0, "node 3 was removed");
    while (result == 1)
        pass_ms(&voting, 10);
    assert_int_equal(result, 0);
    assert_int_equal(count_documents(&voting), 0);
    close_all(&voting, disks);
}

static void a_lost_shard_continues_when_its_disks_return(void **state)
{
    voting_t voting = {0};
    cake_storage_t *disks[2] = {0};
    open_shard(&voting, 2);
    swap_disks(&voting, disks);
    swap_disks(&voting, disks);
    assert_int_equal(count_documents(&voting), KEYS);
    close_all(&voting, disks);
}

static void a_shard_without_a_write_quorum_waits_for_a_confirmation(void **state)
{
    voting_t voting = {0};
    cake_storage_t *disks[2] = {0};
    char message[CAKE_STORE_MESSAGE_MAX];
    open_shard(&voting, 3);
    swap_disks(&voting, disks);
    assert_int_equal(put_text(&voting.cluster, 1, "key", "v", CAKE_QUORUM), CAKE_ENOTENOUGHNODES);
    cake_store_last_message(store_at(&voting, 1), message);
    assert_says(message, "shard 0 of keyspace ks: consistency level quorum requires 2 replicas");
    assert_int_equal(count_documents(&voting), KEYS);
    assert_true(has_finding(&voting, 2, "shard_lost"));
    assert_false(has_finding(&voting, 4, "node_catching_up"));

    assert_outcome(&voting, recovery(false), CAKE_ECONFLICT, "The majority of shard 0 of keyspace ks would be lost");
    pass_ms(&voting, 5000);
    assert_true(has_finding(&voting, 2, "shard_lost") && !has_finding(&voting, 2, "shard_data_lost"));
    assert_outcome(&voting, recovery(true), 0, "The majority of shard 0 of keyspace ks is lost");
    fill(&voting, "ks", "new");
    assert_int_equal(count_documents(&voting), 2 * KEYS);
    assert_true(has_finding(&voting, 2, "shard_data_lost") && !has_finding(&voting, 2, "shard_lost"));
    assert_outcome(&voting, recovery(false), 0, "needs no recovery");
    close_all(&voting, disks);
}

static void recover_through(int coordinator)
{
    voting_t voting = {0};
    cake_storage_t *disks[2] = {0};
    const cake_cluster_operation_t operation = {sizeof operation, CAKE_CLUSTER_RECOVER, .confirm = true,
                                                .timeout_ms = 20000};
    open_shard(&voting, 3);
    swap_disks(&voting, disks);
    assert_int_equal(cake_cluster_operate(node_at(&voting, coordinator), &operation, NULL), 0);
    const uint64_t epoch = store_at(&voting, coordinator)->sharding->shards[0]->layout.epoch;
    for (int id = 1; id <= 6; id++)
        assert_true(store_at(&voting, id)->sharding->version >= epoch);
    for (int id = 1; id <= 6; id++)
        assert_int_equal(put_text(&voting.cluster, id, "key", "v", CAKE_QUORUM), 0);
    close_all(&voting, disks);
}

static void a_recovery_through_any_node_ends_when_all_nodes_serve(void **state)
{
    for (int id = 1; id <= 6; id++)
        recover_through(id);
}

static void store_result(int err, const cake_cluster_outcome_t *outcome, void *result)
{
    *(int *)result = err;
}

static bool is_confirmed(void *store)
{
    return ((cake_store_t *)store)->sharding->shards[0]->layout.loss_ms != 0;
}

/* Nodes 2 and 3 share no shard. While their link is cut, node 3 misses that node 2 has received the new plan. */
static void a_recovery_asks_again_for_a_plan_version_that_it_has_missed(void **state)
{
    voting_t voting = {0};
    cake_storage_t *disks[2] = {0};
    const cake_cluster_operation_t operation = {sizeof operation, CAKE_CLUSTER_RECOVER, .confirm = true,
                                                .timeout_ms = 60000};
    int result = 1;
    open_shard(&voting, 3);
    swap_disks(&voting, disks);
    cake__world_t *world = voting.cluster.world;
    assert_int_equal(cake_cluster_operate_async(node_at(&voting, 3), &operation, store_result, &result), 0);
    assert_true(cake__world_run_until(world, is_confirmed, store_at(&voting, 3),
                                      cake__world_now_ns(world) + 30000 * CAKE_NS_PER_MS));
    cake__world_cut_both(world, 2, 3, true);
    pass_ms(&voting, 15000);
    assert_int_equal(result, 1);
    cake__world_heal(world);
    pass_ms(&voting, 15000);
    assert_int_equal(result, 0);
    close_all(&voting, disks);
}

static void a_write_quorum_that_returns_needs_no_confirmation(void **state)
{
    voting_t voting = {0};
    cake_storage_t *disks[2] = {0};
    open_shard(&voting, 3);
    swap_disks(&voting, disks);
    swap_disks(&voting, disks);
    fill(&voting, "ks", "new");
    assert_int_equal(count_documents(&voting), 2 * KEYS);
    close_all(&voting, disks);
}

static void a_confirmed_shard_continues_when_its_survivor_returns(void **state)
{
    voting_t voting = {0};
    cake_storage_t *disks[2] = {0};
    open_shard(&voting, 3);
    crash(&voting, 6);
    swap_disks(&voting, disks);
    assert_outcome(&voting, recovery(true), CAKE_ECONFLICT, "are down (6); start those nodes");
    restart(&voting, 6);
    pass_ms(&voting, 30000);
    assert_true(has_finding(&voting, 2, "shard_lost"));
    crash(&voting, 6);
    pass_ms(&voting, 20000);
    assert_outcome(&voting, recovery(true), 0, "The majority of shard 0 of keyspace ks is lost");
    restart(&voting, 6);
    pass_ms(&voting, 30000);
    fill(&voting, "ks", "new");
    assert_int_equal(count_documents(&voting), 2 * KEYS);
    close_all(&voting, disks);
}

static void the_removal_of_a_majority_is_reported(void **state)
{
    voting_t voting = {0};
    open_shard(&voting, 3);
    crash(&voting, 4);
    crash(&voting, 5);
    pass_ms(&voting, 20000);
    assert_outcome(&voting, removal(4, true), 0, "node 4 was removed");
    assert_outcome(&voting, removal(5, true), 0, "The majority of shard 0 of keyspace ks is lost");
    fill(&voting, "ks", "new");
    assert_true(has_finding(&voting, 1, "shard_data_lost"));
    voting_close(&voting);
}

static void a_shard_with_one_replica_continues_but_reports_its_loss(void **state)
{
    voting_t voting = {0};
    open_shard(&voting, 1);
    replace_disks(&voting, 4, 4);
    assert_int_equal(count_documents(&voting), 0);
    assert_true(has_finding(&voting, 1, "shard_data_lost"));
    voting_close(&voting);
}

static void only_a_confirmation_removes_the_last_copy(void **state)
{
    voting_t voting = {0};
    open_shard(&voting, 2);
    crash(&voting, 4);
    crash(&voting, 5);
    pass_ms(&voting, 20000);
    assert_int_equal(cake_store_forget(store_at(&voting, 1), 4), 0);
    assert_int_equal(cake_store_forget(store_at(&voting, 1), 5), CAKE_ECONFLICT);
    assert_outcome(&voting, removal(5, false), CAKE_ECONFLICT, "The last copy of shard 0 of keyspace ks would be");
    assert_outcome(&voting, removal(5, true), 0, "node 5 was removed");
    assert_int_equal(count_documents(&voting), 0);
    assert_true(has_finding(&voting, 1, "shard_data_lost"));
    voting_close(&voting);
}

static void a_survivor_that_has_just_started_lists_the_lost_shards(void **state)
{
    voting_t voting = {0};
    open_shard(&voting, 2);
    for (int id = 1; id <= 5; id++)
        crash(&voting, id);
    restart(&voting, 1);
    assert_outcome(&voting, recovery(false), CAKE_ECONFLICT, "The last copy of shard 0 of keyspace ks would be");
    assert_outcome(&voting, recovery(true), 0, "The last copy of shard 0 of keyspace ks is lost.");
    assert_int_equal(count_documents(&voting), 0);
    voting_close(&voting);
}

/* Node 3 is neither a replica nor the planner, and has the size only on its disk. */
static void a_recovery_lists_the_last_known_size(void **state)
{
    voting_t voting = {0};
    cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
    cake_cluster_operation_t operation = recovery(false);
    operation.size = sizeof operation;
    open_shard(&voting, 2);
    fill(&voting, "ks", "new");
    pass_ms(&voting, 3 * CAKE__SIZES_MS);
    for (int id = 1; id <= 5; id++)
        crash(&voting, id);
    restart(&voting, 3);
    assert_int_equal(cake_cluster_operate(node_at(&voting, 3), &operation, &outcome), CAKE_ECONFLICT);
    assert_says(outcome.message, "The last known size is about 40 documents.");
    sharded_at(&voting, 3)->shards[0].size = (cake__shard_size_t){0};
    assert_int_equal(cake_cluster_operate(node_at(&voting, 3), &operation, &outcome), CAKE_ECONFLICT);
    assert_says(outcome.message, "The last size is unknown.");
    voting_close(&voting);
}

static void a_lost_shard_keeps_its_size_and_an_idle_cluster_sends_none(void **state)
{
    voting_t voting = {0};
    cake_storage_t *disks[2] = {0};
    uint64_t due_ns[6];
    open_shard(&voting, 2);
    swap_disks(&voting, disks);
    for (int id = 1; id <= 5; id++) {
        const cake__sizes_t *sizes = store_at(&voting, id)->sharding->sizes;
        assert_int_equal(sharded_at(&voting, id)->shards[0].size.documents, KEYS);
        due_ns[id] = sizes->send_ns + sizes->store_ns;
    }
    pass_ms(&voting, 3 * CAKE__SIZES_MS);
    for (int id = 1; id <= 5; id++) {
        const cake__sizes_t *sizes = store_at(&voting, id)->sharding->sizes;
        assert_int_equal(sizes->send_ns + sizes->store_ns, due_ns[id]);
    }
    assert_outcome(&voting, recovery(true), 0, "about 20 documents");
    pass_ms(&voting, 3 * CAKE__SIZES_MS);
    assert_int_equal(sharded_at(&voting, 3)->shards[0].size.documents, 0);
    close_all(&voting, disks);
}

static bool any_has_finding(voting_t *voting, const char *code)
{
    bool has = false;
    for (int id = 1; id <= voting->cluster.count; id++)
        has |= has_finding(voting, id, code);
    return has;
}

/* Node 1 is down while the first three disks are replaced one at a time, which loses nothing. */
static void unsharded_keyspaces_continue_but_report_the_loss_of_a_majority(void **state)
{
    voting_t voting = {0};
    voting_open(&voting, 5);
    crash(&voting, 1);
    for (int id = 3; id <= 5; id++)
        replace_disks(&voting, id, id);
    restart(&voting, 1);
    replace_disks(&voting, 4, 5);
    fill(&voting, "ks", "old");
    assert_false(any_has_finding(&voting, "store_data_lost"));

    replace_disks(&voting, 3, 5);
    fill(&voting, "ks", "new");
    assert_int_equal(count_documents(&voting), 2 * KEYS);
    for (int id = 1; id <= 5; id++) {
        crash(&voting, id);
        restart(&voting, id);
    }
    assert_true(any_has_finding(&voting, "store_data_lost"));
    voting_close(&voting);
}

/* The returning disks replace the two new replicas, so the shard is lost a second time. */
static void a_copy_from_before_a_confirmed_loss_is_set_aside(void **state)
{
    voting_t voting = {0};
    cake_storage_t *disks[2] = {0};
    open_shard(&voting, 2);
    swap_disks(&voting, disks);
    assert_outcome(&voting, recovery(true), 0, "is lost");
    await_placement(&voting);
    swap_disks(&voting, disks);
    assert_outcome(&voting, recovery(true), 0, "is lost");
    fill(&voting, "ks", "new");
    crash(&voting, 4);
    restart(&voting, 4);
    pass_ms(&voting, 30000);
    assert_int_equal(count_documents(&voting), KEYS);
    for (int id = 4; id <= 5; id++) {
        assert_true(has_finding(&voting, id, "shard_copy_set_aside"));
        assert_int_equal(copy_keyspace(&voting, id, "ks"), 0);
    }
    await_placement(&voting);
    assert_true(cake__shard_is_local(&sharded_at(&voting, 4)->shards[0]));
    crash(&voting, 4);
    restart(&voting, 4);
    assert_true(cake__shard_is_local(&sharded_at(&voting, 4)->shards[0]));
    assert_int_equal(count_documents(&voting), 2 * KEYS);
    close_all(&voting, disks);
}

static void a_copy_from_before_a_load_revives_no_document(void **state)
{
    const cake_write_options_t quorum = {.size = sizeof quorum, .level = CAKE_QUORUM};
    voting_t voting = {0};
    open_shard(&voting, 3);
    fill(&voting, "fresh", "new");
    crash(&voting, 6);
    pass_ms(&voting, 20000);
    assert_int_equal(cake_store_drop(store_at(&voting, 1), "ks", &quorum, NULL), 0);
    assert_outcome(&voting, removal(6, false), 0, "node 6 was removed");
    assert_int_equal(copy_keyspace(&voting, 1, "fresh"), 0);
    restart(&voting, 6);
    pass_ms(&voting, 30000);
    await_placement(&voting);
    assert_int_equal(count_documents(&voting), KEYS);
    assert_true(cake__shard_is_local(&sharded_at(&voting, 6)->shards[0]));
    voting_close(&voting);
}

static void keep_error(const cake_result_t *result, void *err)
{
    *(int *)err = result->err;
}

/* The stop closes the connection before the request arrives, so the origin cannot know whether the write has run. */
static void a_stop_leaves_only_a_write_in_flight_uncertain(void **state)
{
    int uncertain = 0;
    for (int id = 4; id <= 6; id++) {
        voting_t voting = {0};
        int err = 1;
        open_shard(&voting, 3);
        cake__world_slow_link(voting.cluster.world, 1, (uint32_t)id, 200 * CAKE_NS_PER_MS);
        assert_int_equal(cake_store_put_async(store_at(&voting, 1), "ks", cake_key_str("key"), "v", 1, CAKE_QUORUM,
                                              keep_error, &err),
                         0);
        cluster_stop(&voting.cluster, id);
        assert_int_equal(put_text(&voting.cluster, 1, "key", "v", CAKE_QUORUM), 0);
        pass_ms(&voting, 5000);
        assert_true(err == 0 || err == CAKE_EUNCERTAIN);
        uncertain += err == CAKE_EUNCERTAIN;
        voting_close(&voting);
    }
    assert_int_equal(uncertain, 1);
}

/* Version 0.4.0 reads only format 1 of the plan. */
static void the_plan_keeps_its_format_until_all_nodes_have_lineages(void **state)
{
    voting_t voting = {0};
    cake_storage_t *disks[2] = {0};
    open_shard(&voting, 2);
    fill(&voting, "fresh", "new");
    const uint64_t closed_ns = store_at(&voting, 1)->sharding->closed_ns;
    for (int id = 1; id <= 3; id++)
        node_at(&voting, id)->version.features &= ~(UINT64_C(1) << CAKE__FEATURE_LINEAGES);
    swap_disks(&voting, disks);
    assert_int_equal(count_documents(&voting), CAKE_ENOTENOUGHNODES);
    assert_outcome(&voting, recovery(true), 0, "is lost");
    assert_int_equal(store_at(&voting, 1)->sharding->plan.data[0], 1);
    assert_int_equal(copy_keyspace(&voting, 1, "fresh"), 0);
    assert_int_equal(create_keyspace(&voting, "other", 1, 3, NULL), 0);
    assert_int_equal(store_at(&voting, 1)->sharding->plan.data[0], 1);
    assert_int_equal(store_at(&voting, 1)->sharding->closed_ns, closed_ns);
    assert_int_equal(count_documents(&voting), KEYS);
    close_all(&voting, disks);
}

typedef struct {
    cake_watch_t *watch;
    uint8_t position[256];
    size_t position_len;
    int resets, documents;
} reader_t;

static void on_event(void *arg, const cake_shard_event_t *event)
{
    reader_t *reader = arg;
    reader->resets += event->kind == CAKE_WATCH_RESET;
    reader->documents = event->kind == CAKE_WATCH_RESET ? 0 : reader->documents + (event->kind == CAKE_WATCH_CHANGE);
    assert_in_range(event->position.len, 1, sizeof reader->position);
    memcpy(reader->position, event->position.data, reader->position_len = event->position.len);
}

static void follow(voting_t *voting, int id, reader_t *reader)
{
    const cake_slice_t position = cake__slice(reader->position, reader->position_len);
    const cake_shard_watch_options_t options = {sizeof options,   "ks", &position,
                                                position.len > 0, 1000, .only_local = true};
    assert_int_equal(cake_store_watch_shards(store_at(voting, id), &options, on_event, reader, &reader->watch), 0);
    pass_ms(voting, 10000);
}

/* Nodes 4 and 5 are lost with a write that the reader has received. Node 6 has the other documents. */
static void lose_reported_write(voting_t *voting, reader_t *reader)
{
    open_shard(voting, 3);
    assert_int_equal(put_text(&voting->cluster, 5, "kept", "v", CAKE_ALL), 0);
    crash(voting, 6);
    assert_int_equal(put_text(&voting->cluster, 5, "lost", "v", CAKE_QUORUM), 0);
    follow(voting, 5, reader);
    assert_int_equal(reader->documents, KEYS + 2);
    cake_watch_stop(reader->watch);
    crash(voting, 4);
    crash(voting, 5);
    restart(voting, 6);
    pass_ms(voting, 20000);
    assert_outcome(voting, removal(4, true), 0, "node 4 was removed");
    assert_outcome(voting, removal(5, true), 0, "The majority of shard 0 of keyspace ks is lost");
    await_placement(voting);
}

/* Without a loss, a watch waits a minute for the changes that its position includes. */
static void a_watch_does_not_wait_for_changes_that_were_lost(void **state)
{
    voting_t voting = {0};
    reader_t reader = {0};
    lose_reported_write(&voting, &reader);
    follow(&voting, 6, &reader);
    assert_int_equal(reader.resets, 1);
    assert_int_equal(reader.documents, KEYS + 1);
    voting_close(&voting);
}

/* Node 6 stops catching up when the only node with a further write crashes, so no commit wakes the watch. */
static void a_watch_waits_for_lost_changes_only_while_its_node_catches_up(void **state)
{
    voting_t voting = {0};
    reader_t reader = {0};
    refusing_t refusing[7];
    lose_reported_write(&voting, &reader);
    const int writer = cake__shard_is_local(&sharded_at(&voting, 1)->shards[0]) ? 1 : 2;
    for (int id = 1; id <= 6; id++) {
        if (id != writer && store_at(&voting, id) != NULL)
            refuse_documents(voting.cluster.members[id].storage, &refusing[id], CAKE_EIO);
    }
    assert_int_equal(put_text(&voting.cluster, writer, "late", "v", CAKE_NONE), 0);
    pass_ms(&voting, 5000);
    follow(&voting, 6, &reader);
    assert_int_equal(reader.resets, 0);
    crash(&voting, writer);
    pass_ms(&voting, 30000);
    assert_int_equal(reader.resets, 1);
    assert_int_equal(reader.documents, KEYS + 1);
    voting_close(&voting);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_lost_shard_serves_nothing_until_its_loss_is_confirmed),
        cmocka_unit_test(a_concurrent_removal_does_not_withdraw_a_confirmation),
        cmocka_unit_test(a_lost_shard_continues_when_its_disks_return),
        cmocka_unit_test(a_shard_without_a_write_quorum_waits_for_a_confirmation),
        cmocka_unit_test(a_recovery_through_any_node_ends_when_all_nodes_serve),
        cmocka_unit_test(a_recovery_asks_again_for_a_plan_version_that_it_has_missed),
        cmocka_unit_test(a_write_quorum_that_returns_needs_no_confirmation),
        cmocka_unit_test(a_confirmed_shard_continues_when_its_survivor_returns),
        cmocka_unit_test(the_removal_of_a_majority_is_reported),
        cmocka_unit_test(a_shard_with_one_replica_continues_but_reports_its_loss),
        cmocka_unit_test(only_a_confirmation_removes_the_last_copy),
        cmocka_unit_test(a_survivor_that_has_just_started_lists_the_lost_shards),
        cmocka_unit_test(a_recovery_lists_the_last_known_size),
        cmocka_unit_test(a_lost_shard_keeps_its_size_and_an_idle_cluster_sends_none),
        cmocka_unit_test(unsharded_keyspaces_continue_but_report_the_loss_of_a_majority),
        cmocka_unit_test(a_copy_from_before_a_confirmed_loss_is_set_aside),
        cmocka_unit_test(a_copy_from_before_a_load_revives_no_document),
        cmocka_unit_test(a_stop_leaves_only_a_write_in_flight_uncertain),
        cmocka_unit_test(the_plan_keeps_its_format_until_all_nodes_have_lineages),
        cmocka_unit_test(a_watch_does_not_wait_for_changes_that_were_lost),
        cmocka_unit_test(a_watch_waits_for_lost_changes_only_while_its_node_catches_up),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
