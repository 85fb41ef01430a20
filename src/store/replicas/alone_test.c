/* Promises of a node that has lost its disk and has met nobody yet: what it writes and deletes meanwhile brings nothing
 * back that the others have deleted, and the node is no quorum alone while a survivor can reach it. */
#include "store/cluster_test.h"
#include "store/store.h"

static bool is_two_alone(void *arg)
{
    cluster_t *cluster = arg;
    return cluster->members[2].store->is_alone;
}

/* Node 3 has missed a delete. Node 2 has lost its disk, and meets 3 before 1, which knows of the delete. */
static void what_a_lonely_node_deletes_brings_nothing_back(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 5; seed++) {
        cluster_t cluster = {0};
        cluster_open(&cluster, 3, seed, NULL);
        cluster_wait(&cluster, cluster_takes_levels, 30000);
        cake__world_run_for(cluster.world, 5 * SECOND_NS);
        assert_int_equal(put_text(&cluster, 1, "k", "old", CAKE_ALL), 0);
        cluster_crash(&cluster, 3);
        assert_int_equal(cake_store_del(cluster.members[1].store, "ks", cake_key_str("k"), CAKE_QUORUM), 0);
        cluster_crash(&cluster, 1);
        cluster_crash(&cluster, 2);
        cake_storage_close(cluster.members[2].storage);
        assert_int_equal(cake_memory_open(&cluster.members[2].storage), 0);
        cluster_start(&cluster, 2);
        cluster_wait(&cluster, is_two_alone, 60000);
        assert_int_equal(put_text(&cluster, 2, "other", "1", CAKE_NONE), 0);
        assert_int_equal(cake_store_del(cluster.members[2].store, "ks", cake_key_str("other"), CAKE_NONE), 0);
        cake__world_run_for(cluster.world, 60 * SECOND_NS);
        cluster_start(&cluster, 3);
        cake__world_run_for(cluster.world, 10 * SECOND_NS);
        cluster_start(&cluster, 1);
        cluster_wait(&cluster, cluster_takes_levels, 60000);
        cluster_wait(&cluster, cluster_is_equal, 60000);
        for (int id = 1; id <= 3; id++)
            assert_text(&cluster, id, "k", NULL);
        cluster_close(&cluster);
    }
}

static void restart_empty_without_seeds(cluster_t *cluster, uint64_t seed)
{
    cluster_open(cluster, 3, seed, NULL);
    cluster_wait(cluster, cluster_takes_levels, 30000);
    assert_int_equal(put_text(cluster, 1, "k", "old", CAKE_QUORUM), 0);
    cluster_wait(cluster, cluster_is_equal, 30000);
    cluster_crash(cluster, 1);
    cake_storage_close(cluster->members[1].storage);
    cluster->members[1].storage = NULL;
    cluster->members[1].has_no_seeds = true;
    cluster_start(cluster, 1);
}

static bool has_one_joined(void *arg)
{
    const cluster_t *cluster = arg;
    return cluster->members[1].store->is_joined;
}

static void an_empty_node_without_seeds_reads_from_the_survivors(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 5; seed++) {
        cluster_t cluster = {0};
        cake_doc_t *doc = NULL;
        restart_empty_without_seeds(&cluster, seed);
        cluster_wait(&cluster, has_one_joined, 30000);
        assert_int_equal(cake_store_get_at(cluster.members[1].store, "ks", cake_key_str("k"), CAKE_QUORUM, &doc), 0);
        assert_true(cake__slice_equal(cake_doc_value(doc), cake__slice_str("old")));
        cake_doc_free(doc);
        cluster_close(&cluster);
    }
}

static void an_empty_node_without_seeds_writes_to_the_survivors(void **state)
{
    (void)state;
    for (uint64_t seed = 1; seed <= 5; seed++) {
        cluster_t cluster = {0};
        cake_doc_t *doc = NULL;
        restart_empty_without_seeds(&cluster, seed);
        assert_int_equal(put_text(&cluster, 1, "new", "1", CAKE_QUORUM), 0);
        cluster_crash(&cluster, 1);
        cluster_wait(&cluster, cluster_takes_levels, 30000);
        assert_int_equal(cake_store_get_at(cluster.members[2].store, "ks", cake_key_str("new"), CAKE_QUORUM, &doc), 0);
        cake_doc_free(doc);
        cluster_close(&cluster);
    }
}

static void count_success(const cake_result_t *result, void *arg)
{
    int *count = arg;
    *count += result->err == 0;
}

static void the_first_calls_of_a_single_node_succeed_in_order(void **state)
{
    (void)state;
    cluster_t cluster = {.options.timeout_ms = 500};
    cake_doc_t *doc = NULL;
    int count = 0;
    cluster_open(&cluster, 1, 1, NULL);
    cake_store_t *store = cluster.members[1].store;
    assert_int_equal(cake_store_put_async(store, "ks", cake_key_str("k"), "1", 1, CAKE_QUORUM, count_success, &count),
                     0);
    assert_int_equal(cake_store_put_async(store, "ks", cake_key_str("k"), "2", 1, CAKE_NONE, count_success, &count), 0);
    assert_int_equal(cake_store_get_at(store, "ks", cake_key_str("other"), CAKE_QUORUM, &doc), CAKE_ENOTFOUND);
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_int_equal(count, 2);
    assert_text(&cluster, 1, "k", "2");
    cluster_close(&cluster);
}

static bool have_all_heard_four(void *arg)
{
    const cluster_t *cluster = arg;
    for (int id = 1; id <= 3; id++) {
        const cake__peer_t *peer = cake__peer_find(cluster->members[id].store, 4);
        if (peer == NULL || !peer->is_member)
            return false;
    }
    return true;
}

static void a_new_cluster_forms_after_the_removal_of_a_member_that_never_joined(void **state)
{
    for (uint64_t seed = 1; seed <= 12; seed++) {
        cluster_t cluster;
        cake_readiness_t readiness = CAKE_READINESS_INIT;
        cluster_make_new(&cluster, 4, seed);
        cluster.members[1].is_released = seed > 6; /* Nodes do not ask that version for its replaced disks. */
        for (int id = 1; id <= 4; id++)
            cluster_start(&cluster, id);
        cluster_wait(&cluster, have_all_heard_four, 5000);
        cake_store_t *store = cluster.members[1 + seed % 3].store;
        assert_int_equal(cake_store_forget(store, 4), CAKE_EBUSY);
        cluster_crash(&cluster, 4);
        cake__world_run_for(cluster.world, 60 * SECOND_NS);
        assert_int_equal(put_text(&cluster, 1, "k", "v", CAKE_QUORUM), CAKE_ENOTENOUGHNODES);
        assert_int_equal(cake_store_readiness(store, &readiness), 0);
        assert_non_null(strstr(readiness.why, "waiting for node 4"));
        assert_int_equal(cake_store_forget(store, 4), 0);
        cluster_wait(&cluster, cluster_takes_levels, 30000);
        for (int id = 1; id <= 3; id++)
            assert_true(cake__peer_is_forgotten(cake__peer_find(cluster.members[id].store, 4)));
        assert_int_equal(put_text(&cluster, 1, "k", "v", CAKE_ALL), 0);
        cluster_start(&cluster, 4);
        cluster_wait(&cluster, cluster_has_joined, 20000);
        assert_text(&cluster, 4, "k", "v");
        cluster_close(&cluster);
    }
}

/* Node 4 never opens a store. */
static void a_member_that_never_joined_is_not_removed_while_a_replica_is_down(void **state)
{
    cluster_t cluster = {0};
    const char *seeds[] = {"10.0.0.1:7000"};
    cluster_open(&cluster, 3, 1, NULL);
    cluster_wait(&cluster, cluster_takes_levels, 30000);
    cluster_add(&cluster);
    cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    config.env = cake__host_env(cluster.members[4].host);
    config.node_id = 4;
    config.listen_addr = "10.0.0.4:7000";
    config.seeds = seeds;
    config.seed_count = 1;
    assert_int_equal(cake_node_start(&config, &cluster.members[4].node), 0);
    cluster_wait(&cluster, have_all_heard_four, 5000);
    cluster_crash(&cluster, 3);
    cluster_crash(&cluster, 4);
    cake__world_run_for(cluster.world, 60 * SECOND_NS);
    assert_int_equal(cake_store_forget(cluster.members[1].store, 4), CAKE_ENOTFOUND);
    assert_int_equal(put_text(&cluster, 1, "k", "v", CAKE_QUORUM), 0);
    cluster_start(&cluster, 3);
    cake__world_run_for(cluster.world, 10 * SECOND_NS);
    assert_int_equal(cake_store_forget(cluster.members[1].store, 4), 0);
    assert_int_equal(put_text(&cluster, 1, "k", "v", CAKE_ALL), 0);
    cluster_close(&cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(what_a_lonely_node_deletes_brings_nothing_back),
        cmocka_unit_test(an_empty_node_without_seeds_reads_from_the_survivors),
        cmocka_unit_test(an_empty_node_without_seeds_writes_to_the_survivors),
        cmocka_unit_test(the_first_calls_of_a_single_node_succeed_in_order),
        cmocka_unit_test(a_new_cluster_forms_after_the_removal_of_a_member_that_never_joined),
        cmocka_unit_test(a_member_that_never_joined_is_not_removed_while_a_replica_is_down),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
