/* Tests of the status, the health signals, the removal of nodes and the recovery with sharded keyspaces. */
#include "cluster/sharded_test.h"

#include <stdlib.h>

#include <datacake/shards.h>

#define KEYS 40

static cake_node_t *node_at(voting_t *voting, int id)
{
    return voting->cluster.members[id].node;
}

static void fill(voting_t *voting, int id)
{
    char key[16];
    for (int i = 0; i < KEYS; i++) {
        snprintf(key, sizeof key, "key-%d", i);
        assert_int_equal(put_text(&voting->cluster, id, key, "value", CAKE_QUORUM), 0);
    }
}

static void open_filled(voting_t *voting, int nodes, unsigned shards, unsigned replicas)
{
    sharded_open(voting, nodes, shards, replicas, NULL);
    fill(voting, 1);
    pass_ms(voting, 10000);
}

static uint64_t documents_on(voting_t *voting, int id)
{
    cake_store_stats_t stats;
    assert_int_equal(cake_store_stats(store_at(voting, id), &stats), 0);
    return stats.live;
}

typedef struct {
    int err;
    cake_cluster_outcome_t outcome;
    char progress[8192];
} done_t;

static void keep_progress(const char *message, void *arg)
{
    done_t *done = arg;
    const size_t len = strlen(done->progress);
    snprintf(done->progress + len, sizeof done->progress - len, "%s\n", message);
}

static done_t operate(voting_t *voting, int id, cake_cluster_operation_t operation)
{
    done_t done = {.outcome = CAKE_CLUSTER_OUTCOME_INIT};
    operation.size = sizeof operation;
    operation.on_progress = keep_progress;
    operation.arg = &done;
    done.err = cake_cluster_operate(node_at(voting, id), &operation, &done.outcome);
    return done;
}

static done_t forget(voting_t *voting, int id, bool drain, bool confirm)
{
    return operate(voting, 1,
                   (cake_cluster_operation_t){
                       .action = CAKE_CLUSTER_FORGET, .node_id = (uint16_t)id, .drain = drain, .confirm = confirm});
}

static done_t await_signal(voting_t *voting, int id, cake_signal_t signal)
{
    return operate(voting, id,
                   (cake_cluster_operation_t){.action = CAKE_CLUSTER_WAIT, .signal = signal, .timeout_ms = 60000});
}

static void assert_says(const char *text, const char *part)
{
    if (strstr(text, part) == NULL)
        fail_msg("\"%s\" is missing in: %s", part, text);
}

static void assert_done(done_t done, int err, const char *part)
{
    assert_says(done.outcome.message, part);
    assert_int_equal(done.err, err);
}

static void keep_finding(const cake_finding_t *finding, void *text)
{
    const size_t len = strlen(text);
    snprintf((char *)text + len, 4096 - len, "%s: %s\n", finding->code, finding->cause);
}

static void assert_finding(voting_t *voting, int id, const char *part)
{
    cake_health_t health = CAKE_HEALTH_INIT;
    char text[4096] = "";
    assert_int_equal(cake_cluster_health(node_at(voting, id), &health, keep_finding, text), 0);
    assert_says(text, part);
}

static void the_status_predicts_moves_and_counts_each_document_once(void **state)
{
    voting_t voting = {0};
    cake_shards_t *status;
    open_filled(&voting, 3, 12, 2);
    (void)add_node(&voting);
    for (bool is_pending = true; is_pending; cake_shards_free(status)) {
        pass_ms(&voting, 20);
        assert_int_equal(cake_cluster_shards(node_at(&voting, 2), &status), 0);
        assert_int_equal(status->keyspaces[0]->documents, KEYS);
        is_pending = status->has_pending_moves || cake__own_disk(store_at(&voting, 4)) == 0;
    }
    crash(&voting, 4);
    assert_int_equal(cake_cluster_shards(node_at(&voting, 2), &status), 0);
    assert_true(status->host_count == 4 && status->hosts[3]->shards == 6 && !status->hosts[3]->has_responded);
    for (unsigned i = 0; i < 12; i++) {
        const cake_shard_status_t *shard = status->keyspaces[0]->shards[i];
        assert_int_equal(shard->state, shard->replicas.ids[1] == 4 ? CAKE_SHARD_UNAVAILABLE : CAKE_SHARD_HEALTHY);
        assert_int_equal(cake__shard_of_slot(sharded_at(&voting, 1), shard->first_slot)->index, i);
        assert_int_equal(cake__shard_of_slot(sharded_at(&voting, 1), shard->last_slot)->index, i);
    }
    cake_shards_free(status);
    voting_close(&voting);
}

/* Returns the highest other node that has a shard in common with this node. */
static int find_neighbor(voting_t *voting, uint16_t id)
{
    const cake__sharded_t *keyspace = sharded_at(voting, 1);
    for (uint16_t other = id - 1; other > 0; other--) {
        for (unsigned i = 0; i < keyspace->definition.shard_count; i++) {
            const cake__layout_t *layout = &keyspace->shards[i].layout;
            if (cake__layout_find(layout, id) != 0 && cake__layout_find(layout, other) != 0)
                return other;
        }
    }
    return 0;
}

static void a_stop_is_safe_only_if_every_shard_keeps_its_majority(void **state)
{
    voting_t voting = {0};
    open_filled(&voting, 7, 32, 3);
    assert_int_equal(await_signal(&voting, 6, CAKE_SIGNAL_SAFE_TO_STOP).err, 0);
    crash(&voting, 7);
    const int neighbor = find_neighbor(&voting, 7);
    assert_done(await_signal(&voting, neighbor, CAKE_SIGNAL_SAFE_TO_STOP), CAKE_ETIMEDOUT,
                "of keyspace ks would have no majority");
    assert_finding(&voting, 1, "shard_under_replicated: There are fewer than 3 working replicas of shards ");
    for (char key[] = "a"; key[0] <= 'z'; key[0]++)
        assert_int_equal(put_text(&voting.cluster, 1, key, "missed", CAKE_QUORUM), 0);
    cluster_start(&voting.cluster, 7);
    open_registers(&voting, 7);
    assert_int_equal(await_signal(&voting, 7, CAKE_SIGNAL_READY).err, 0);
    const uint64_t documents = documents_on(&voting, 7);
    pass_ms(&voting, 5000);
    assert_int_equal(documents_on(&voting, 7), documents);
    assert_int_equal(await_signal(&voting, neighbor, CAKE_SIGNAL_SAFE_TO_STOP).err, 0);
    assert_int_equal(create_keyspace(&voting, "solo", 7, 1, NULL), 0);
    assert_done(await_signal(&voting, 7, CAKE_SIGNAL_SAFE_TO_STOP), CAKE_ECONFLICT, "of keyspace solo");
    assert_int_equal(cake_store_drop(store_at(&voting, 7), "solo", NULL, NULL), 0);
    assert_int_equal(await_signal(&voting, 7, CAKE_SIGNAL_SAFE_TO_STOP).err, 0);
    voting_close(&voting);
}

static void a_node_with_a_new_disk_is_ready_when_its_shards_are_whole(void **state)
{
    voting_t voting = {0};
    open_filled(&voting, 4, 32, 4);
    cluster_stop(&voting.cluster, 4);
    lose_disk(&voting, 4);
    cluster_start(&voting.cluster, 4);
    open_registers(&voting, 4);
    const done_t done = await_signal(&voting, 4, CAKE_SIGNAL_READY);
    assert_int_equal(done.err, 0);
    assert_says(done.progress, "Node 4 has lost its copy of shards ");
    assert_int_equal(documents_on(&voting, 4), KEYS);
    voting_close(&voting);
}

static void a_drain_asks_before_it_reduces_the_replicas(void **state)
{
    voting_t voting = {0};
    refusing_t refusing;
    open_filled(&voting, 4, 8, 4);
    done_t done = forget(&voting, 4, true, false);
    assert_done(done, CAKE_ECONFLICT,
                "no other node can take shards 0, 1, 2, 3, 4, 5, 6, 7 of keyspace ks from node 4");
    assert_true(done.outcome.needs_confirm);

    const int id = add_node(&voting);
    refuse_documents(voting.cluster.members[id].storage, &refusing, CAKE_ENOSPC);
    pass_ms(&voting, 5000);
    assert_done(forget(&voting, 4, true, false), CAKE_ECONFLICT, "free disk space on node 5");
    assert_finding(&voting, id, "shard_node_full: ");
    done = forget(&voting, 4, true, true);
    assert_done(done, 0, "there are too few replicas of shards ");
    assert_says(done.progress, "waiting for node 4 to hand over shard");
    assert_finding(&voting, 1, "shard_under_replicated: There are fewer than 4 replicas");
    voting_close(&voting);
}

static void a_removal_asks_before_it_gives_up_a_majority(void **state)
{
    voting_t voting = {0};
    open_filled(&voting, 7, 32, 3);
    const int first = 7, second = find_neighbor(&voting, 7);
    crash(&voting, first);
    crash(&voting, second);
    pass_ms(&voting, 20000);
    assert_finding(&voting, 1, "shard_unavailable: Quorum requests fail in shard");
    assert_int_equal(forget(&voting, first, false, false).err, 0);
    assert_done(forget(&voting, second, false, false), CAKE_ECONFLICT, "The majority of shard");
    assert_int_equal(forget(&voting, second, false, true).err, 0);
    fill(&voting, 1);
    voting_close(&voting);
}

static void a_recovery_names_the_lost_shards_and_repairs_them(void **state)
{
    voting_t voting = {0};
    open_filled(&voting, 5, 10, 2);
    for (int id = 2; id <= 4; id++)
        crash(&voting, id);
    pass_ms(&voting, 20000);
    assert_finding(&voting, 1, "shard_moves_stopped: ");
    assert_done(operate(&voting, 1, (cake_cluster_operation_t){.action = CAKE_CLUSTER_RECOVER}), CAKE_ECONFLICT,
                "The last copy of shard");
    assert_done(operate(&voting, 1, (cake_cluster_operation_t){.action = CAKE_CLUSTER_RECOVER, .confirm = true}), 0,
                "Such a shard continues empty, unless");
    fill(&voting, 5);
    voting_close(&voting);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_status_predicts_moves_and_counts_each_document_once),
        cmocka_unit_test(a_stop_is_safe_only_if_every_shard_keeps_its_majority),
        cmocka_unit_test(a_node_with_a_new_disk_is_ready_when_its_shards_are_whole),
        cmocka_unit_test(a_drain_asks_before_it_reduces_the_replicas),
        cmocka_unit_test(a_removal_asks_before_it_gives_up_a_majority),
        cmocka_unit_test(a_recovery_names_the_lost_shards_and_repairs_them),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
