/* Nodes that join at the same time must neither wait for each other nor weaken a quorum.
 * ctest: no-tsan: one thread */
#include "store/cluster_test.h"

#include <stdlib.h>

#define SEEDS      60u
#define LOSS_SEEDS 8u
#define LOAD_MS    200

static void ignore_result(const cake_result_t *result, void *arg)
{
}

static void begin_write(const cluster_t *cluster, cake_consistency_t level)
{
    cake_store_t *store = cluster->members[1].store;
    assert_int_equal(cake_store_put_async(store, "ks", cake_key_str("load"), "v", 1, level, ignore_result, NULL), 0);
}

static bool has_first_joined(void *arg)
{
    return ((const cluster_t *)arg)->members[1].store->is_joined;
}

static bool is_settled(const cluster_t *cluster, int id)
{
    return cluster->members[id].store->settling->is_settled[CAKE__EVERYWHERE];
}

/* Starts the remaining nodes at random times while node 1 writes. All nodes must settle before a join timeout ends. */
static void assert_all_join_under_load(cluster_t *cluster)
{
    const uint64_t until_ns = cake__world_now_ns(cluster->world) + 9 * SECOND_NS;
    for (int step = 0; !cluster_has_joined(cluster) || !cluster_takes_levels(cluster); step++) {
        assert_true(cake__world_now_ns(cluster->world) < until_ns);
        for (int id = 1; id <= cluster->count; id++) {
            if (cluster->members[id].store != NULL)
                assert_false(cluster->members[id].store->is_alone);
            else if (cake__world_draw(cluster->world) % 8 == 0)
                cluster_start(cluster, id);
        }
        if (step < LOAD_MS)
            begin_write(cluster, CAKE_QUORUM);
        cake__world_run_for(cluster->world, CAKE_NS_PER_MS);
    }
    for (int id = 1; id <= cluster->count; id++)
        assert_int_equal(put_text(cluster, id, "k", "v", CAKE_ALL), 0);
}

/* ---- healthy clusters ---------------------------------------------------------------------------------------------*/

/* Node 1 starts last, after delay_s, and bootstraps the cluster. */
static void start_new_cluster(cluster_t *cluster, uint64_t delay_s, bool has_waiting_write)
{
    for (int id = 2; id <= cluster->count; id++)
        cluster_start(cluster, id);
    cake__world_run_for(cluster->world, delay_s * SECOND_NS);
    cluster_start(cluster, 1);
    if (has_waiting_write)
        begin_write(cluster, CAKE_NONE);
    cluster_wait(cluster, has_first_joined, 5000);
}

static void bootstrap_under_load(uint64_t delay_s, bool is_first_released)
{
    for (uint64_t seed = 1; seed <= SEEDS; seed++) {
        cluster_t cluster;
        cluster_make_new(&cluster, 3 + (int)(seed % 3), seed);
        cluster.members[1].is_released = is_first_released;
        start_new_cluster(&cluster, delay_s, seed % 2 == 0);
        assert_all_join_under_load(&cluster);
        cluster_close(&cluster);
    }
}

static void a_new_cluster_starts_while_clients_write(void **state)
{
    bootstrap_under_load(0, false);
}

static void a_new_cluster_starts_with_a_late_node_of_the_first_release(void **state)
{
    bootstrap_under_load(4, true);
}

static void grow_under_load(bool is_first_released)
{
    for (uint64_t seed = 1; seed <= SEEDS; seed++) {
        cluster_t cluster = {.members[1].is_released = is_first_released};
        cluster_open(&cluster, 1 + (int)(seed % 3), seed, NULL);
        assert_int_equal(put_text(&cluster, 1, "k", "old", CAKE_ALL), 0);
        for (int i = 0; i < 4; i++)
            cluster_add(&cluster);
        assert_all_join_under_load(&cluster);
        cluster_close(&cluster);
    }
}

static void several_nodes_join_a_cluster_while_clients_write(void **state)
{
    grow_under_load(false);
}

static void several_nodes_join_a_node_of_the_first_release_while_clients_write(void **state)
{
    grow_under_load(true);
}

/* Node 2 waits for node 1 to settle, also if node 1 starts late or has a write waiting. */
static void the_second_node_adopts_the_base_of_the_first_one(void **state)
{
    for (uint64_t seed = 1; seed <= SEEDS; seed++) {
        cluster_t cluster;
        cluster_make_new(&cluster, 2, seed);
        start_new_cluster(&cluster, seed % 2 * 4, seed % 4 < 2);
        cluster_wait(&cluster, cluster_has_joined, 5000);
        assert_true(cluster.members[2].store->settling->gets_base);
        cluster_close(&cluster);
    }
}

/* ---- nodes that stay in the middle of their join ------------------------------------------------------------------*/

/* This storage refuses each batch with a certain meta. */
typedef struct {
    refusing_t storage; /* This member is first, so that storage->ops leads back to the struct. */
    const char *name;   /* NULL refuses nothing. */
} refusing_meta_t;

static int write_or_refuse_meta(cake_storage_t *storage, const cake_batch_t *batch)
{
    const refusing_meta_t *refusing = (const refusing_meta_t *)(uintptr_t)storage->ops;
    for (size_t i = 0; refusing->name != NULL && i < batch->meta_count; i++) {
        if (cake__slice_equal(batch->metas[i].name, cake__slice_str(refusing->name)))
            return CAKE_ENOSPC;
    }
    return write_or_refuse(storage, batch);
}

static void start_with_new_disk(cluster_t *cluster, int id, refusing_meta_t *refusing, const char *name, int err)
{
    member_t *member = &cluster->members[id];
    assert_int_equal(cake_memory_open(&member->storage), 0);
    refuse_documents(member->storage, &refusing->storage, err);
    refusing->storage.ops.write = write_or_refuse_meta;
    refusing->name = name;
    cluster_start(cluster, id);
}

/* Node 2 is in the base of node 1, but has not joined. Every majority of that base includes node 2. */
static void a_replica_that_is_still_joining_does_not_delay_the_next_one(void **state)
{
    cluster_t cluster = {0};
    refusing_meta_t disk;
    cluster_open(&cluster, 1, 1, NULL);
    assert_int_equal(put_text(&cluster, 1, "k", "old", CAKE_QUORUM), 0);
    cluster_add(&cluster);
    start_with_new_disk(&cluster, 2, &disk, "joined", 0);
    cake__world_run_for(cluster.world, 2 * SECOND_NS);
    assert_true(is_settled(&cluster, 1) && cake__peer_find(cluster.members[1].store, 2)->is_replica);
    assert_int_not_equal(put_text(&cluster, 1, "k", "refused", CAKE_QUORUM), 0);
    cluster_add(&cluster);
    cluster_start(&cluster, 3);
    cake__world_run_for(cluster.world, 2 * SECOND_NS);
    assert_false(cluster.members[2].store->is_joined);
    assert_int_equal(put_text(&cluster, 3, "k", "new", CAKE_QUORUM), 0);
    cluster_close(&cluster);
}

/* Node 1 has counted only itself, so it needs the response of node 2 to settle. */
static void a_node_that_restarts_while_joining_does_not_wait_for_a_settled_replica(void **state)
{
    cluster_t cluster = {.options.join_timeout_ms = 600000};
    refusing_meta_t disk;
    cluster_open(&cluster, 1, 1, NULL);
    cluster_add(&cluster);
    start_with_new_disk(&cluster, 2, &disk, "joined", 0);
    cake__world_run_for(cluster.world, 2 * SECOND_NS);
    const uint32_t length = cluster.members[2].store->settling->own_length;
    cluster_crash(&cluster, 2);
    disk.name = "none";
    cluster_add(&cluster);
    cluster_start(&cluster, 3);
    cake__world_run_for(cluster.world, 2 * SECOND_NS);
    assert_false(is_settled(&cluster, 1));
    cluster_start(&cluster, 2);
    cake__world_run_for(cluster.world, 2 * SECOND_NS);
    assert_int_equal(put_text(&cluster, 2, "k", "v", CAKE_ALL), 0);
    assert_int_equal(cluster.members[2].store->settling->own_length, length);
    cluster_close(&cluster);
}

/* Node 2 offers each new node a base that includes the earlier new nodes, although it has no majority. */
static void new_nodes_form_no_majority_with_a_node_of_the_first_release_that_is_cut_off(void **state)
{
    cluster_t cluster = {.options.join_timeout_ms = 600000};
    cluster_open(&cluster, 3, 1, NULL);
    cluster_crash(&cluster, 2);
    cluster.members[2].is_released = true;
    cluster_start(&cluster, 2);
    cake__world_run_for(cluster.world, 2 * SECOND_NS);
    cluster_crash(&cluster, 1);
    cluster_crash(&cluster, 3);
    for (int id = 4; id <= 6; id++) {
        cluster_add(&cluster);
        cluster_start(&cluster, id);
        cake__world_run_for(cluster.world, 2 * SECOND_NS);
    }
    for (int id = 4; id <= 6; id++)
        assert_false(is_settled(&cluster, id));
    cluster_start(&cluster, 1);
    cluster_start(&cluster, 3);
    cluster_wait(&cluster, cluster_takes_levels, 30000);
    cluster_close(&cluster);
}

/* Half of the base is removed, so node 1 must catch up with all remaining replicas, and node 4 is one of them. */
static void a_replica_that_is_still_joining_does_not_delay_a_removal(void **state)
{
    cluster_t cluster = {.options.join_timeout_ms = 600000};
    refusing_meta_t disk;
    cluster_open(&cluster, 3, 1, NULL);
    cluster_add(&cluster);
    start_with_new_disk(&cluster, 4, &disk, "joined", 0);
    cake__world_run_for(cluster.world, 2 * SECOND_NS);
    cluster_crash(&cluster, 2);
    cluster_crash(&cluster, 3);
    cake__world_run_for(cluster.world, 30 * SECOND_NS);
    assert_int_equal(cake_store_forget(cluster.members[1].store, 2), 0);
    assert_int_equal(cake_store_forget(cluster.members[1].store, 3), 0);
    cake__world_run_for(cluster.world, 2 * SECOND_NS);
    assert_false(cluster.members[4].store->is_joined);
    assert_true(is_settled(&cluster, 1));
    cluster_close(&cluster);
}

/* Nodes 2 and 3 acknowledge a write that node 1 misses. Node 2 then loses its disk, and node 3 is unreachable. The new
 * disk refuses documents, so node 2 keeps the length of the old one. */
static void lose_a_disk_with_a_write(cluster_t *cluster, refusing_meta_t *disk)
{
    cluster_open(cluster, 3, 1, NULL);
    cluster_wait(cluster, cluster_takes_levels, 30000);
    assert_int_equal(put_text(cluster, 1, "k", "old", CAKE_ALL), 0);
    cluster_add(cluster);
    cluster_cut_off(cluster, 1, true);
    assert_int_equal(put_text(cluster, 2, "k", "new", CAKE_QUORUM), 0);
    cluster_crash(cluster, 2);
    cake_storage_close(cluster->members[2].storage);
    cluster_cut_off(cluster, 1, false);
    cluster_cut_off(cluster, 3, true);
    start_with_new_disk(cluster, 2, disk, NULL, CAKE_ENOSPC);
    cake__world_run_for(cluster->world, 5 * SECOND_NS);
}

static void an_empty_disk_with_the_length_of_a_lost_one_completes_no_majority(void **state)
{
    cluster_t cluster = {0};
    refusing_meta_t disk;
    lose_a_disk_with_a_write(&cluster, &disk);
    cluster_start(&cluster, 4);
    cake__world_run_for(cluster.world, 5 * SECOND_NS);
    assert_true(cake__peer_find(cluster.members[1].store, 2)->settling.is_caught_up);
    assert_true(cake__peer_find(cluster.members[1].store, 4)->settling.is_caught_up);
    assert_false(is_settled(&cluster, 1));
    disk.storage.err = 0;
    cake__world_heal(cluster.world);
    cluster_wait(&cluster, cluster_takes_levels, 60000);
    assert_text(&cluster, 1, "k", "new");
    cluster_close(&cluster);
}

/* Until the new length is stored, the hash that the node reports still has the length of the lost disk. */
static void a_new_disk_reports_its_length_only_after_storing_it(void **state)
{
    cluster_t cluster = {0};
    refusing_meta_t disk;
    lose_a_disk_with_a_write(&cluster, &disk);
    const cake_store_t *store = cluster.members[2].store;
    disk.name = "replica/2";
    disk.storage.err = 0;
    cake__world_run_for(cluster.world, 6 * SECOND_NS);
    assert_true(store->settling->is_claimed && !store->is_joined);
    assert_int_equal(cake__settle_told(store), store->settling->stored_registry);
    cluster_close(&cluster);
}

/* ---- disks that are added and lost while a replica is down --------------------------------------------------------*/

static void lose_disk(cluster_t *cluster, int id)
{
    cluster_crash(cluster, id);
    cake_storage_close(cluster->members[id].storage);
    cluster->members[id].storage = NULL;
}

static void start_and_run(cluster_t *cluster, const char *ids)
{
    for (; *ids != '\0'; ids++)
        cluster_start(cluster, *ids - '0');
    cake__world_run_for(cluster->world, 5 * SECOND_NS);
}

/* Node 1 of three is down, and nodes 4 and 5 have not started yet. */
static void prepare_growth(cluster_t *cluster, uint64_t seed)
{
    cluster_open(cluster, 3, seed, NULL);
    cake__world_run_for(cluster->world, 3 * SECOND_NS);
    assert_int_equal(put_text(cluster, 1, "k", "old", CAKE_ALL), 0);
    cluster_crash(cluster, 1);
    cluster_add(cluster);
    cluster_add(cluster);
}

/* Afterwards all nodes are down. Only node 3 has the write, and only nodes 2 and 3 know of the lost disks. */
static void lose_two_added_disks(cluster_t *cluster, uint64_t seed)
{
    prepare_growth(cluster, seed);
    start_and_run(cluster, "4");
    start_and_run(cluster, "5");
    cluster_crash(cluster, 2);
    assert_int_equal(put_text(cluster, 3, "k", "new", CAKE_QUORUM), 0);
    cluster_crash(cluster, 3);
    lose_disk(cluster, 4);
    lose_disk(cluster, 5);
}

static void assert_all_wait_for_node_3(cluster_t *cluster)
{
    cake__world_run_for(cluster->world, 30 * SECOND_NS);
    for (int id = 1; id <= cluster->count; id++) {
        cake_doc_t *doc = NULL;
        if (id != 3)
            assert_int_not_equal(
                cake_store_get_at(cluster->members[id].store, "ks", cake_key_str("k"), CAKE_QUORUM, &doc), 0);
    }
    cluster_start(cluster, 3);
    cluster_wait(cluster, cluster_takes_levels, 60000);
    for (int id = 1; id <= cluster->count; id++)
        assert_text(cluster, id, "k", "new");
    cluster_close(cluster);
}

static void a_replica_that_missed_two_joins_counts_their_lost_disks(void **state)
{
    for (uint64_t seed = 1; seed <= LOSS_SEEDS; seed++) {
        cluster_t cluster = {0};
        lose_two_added_disks(&cluster, seed);
        start_and_run(&cluster, "245");
        start_and_run(&cluster, "1");
        assert_all_wait_for_node_3(&cluster);
    }
}

/* Nodes 4 and 5 adopt the old base of node 1, and they draw their lengths without knowing those of the lost disks. */
static void new_disks_that_join_through_such_a_replica_count_the_lost_disks(void **state)
{
    for (uint64_t seed = 1; seed <= LOSS_SEEDS; seed++) {
        cluster_t cluster = {0};
        lose_two_added_disks(&cluster, seed);
        start_and_run(&cluster, "145");
        start_and_run(&cluster, "2");
        assert_all_wait_for_node_3(&cluster);
    }
}

static cake__peer_t *peer_of(const cluster_t *cluster, int id, uint16_t peer_id)
{
    return cake__peer_find(cluster->members[id].store, peer_id);
}

static void a_node_remembers_replaced_disks_after_a_restart(void **state)
{
    cluster_t cluster = {0};
    lose_two_added_disks(&cluster, 1);
    start_and_run(&cluster, "2");
    const uint32_t lost_length = peer_of(&cluster, 2, 4)->length;
    start_and_run(&cluster, "4");
    cluster_crash(&cluster, 2);
    cluster_crash(&cluster, 4);
    start_and_run(&cluster, "2");
    assert_true(peer_of(&cluster, 2, 4)->length > lost_length);
    assert_int_equal(peer_of(&cluster, 2, 4)->settling.replaced, lost_length);
    cluster_close(&cluster);
}

/* The test puts node 1 into the state of having just learned the configuration from a message without a list. Its peers
 * already report the same hash, so nothing else causes an exchange. */
static void a_node_asks_for_replaced_disks_before_it_counts_a_replica(void **state)
{
    cluster_t cluster = {0};
    lose_two_added_disks(&cluster, 1);
    start_and_run(&cluster, "245");
    start_and_run(&cluster, "1");
    cake_store_t *store = cluster.members[1].store;
    for (uint16_t id = 2; id <= 5; id++) {
        peer_of(&cluster, 1, id)->settling.replaced = 0;
        peer_of(&cluster, 1, id)->exchanged_ns = cake__now_ns(store->env); /* This delays the next exchange. */
    }
    cake__settle_changed(store);
    assert_false(cake__settle_try(store));
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_false(is_settled(&cluster, 1));
    assert_int_not_equal(peer_of(&cluster, 1, 4)->settling.replaced, 0);
    assert_all_wait_for_node_3(&cluster);
}

/* The same replicas are up as in the tests above, but no disk was lost. */
static void two_nodes_join_together_while_a_replica_is_down(void **state)
{
    for (uint64_t seed = 1; seed <= SEEDS; seed++) {
        cluster_t cluster = {0};
        prepare_growth(&cluster, seed);
        start_and_run(&cluster, "45");
        assert_true(cluster_takes_levels(&cluster));
        assert_int_equal(put_text(&cluster, 5, "k", "new", CAKE_QUORUM), 0);
        cluster_close(&cluster);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_new_cluster_starts_while_clients_write),
        cmocka_unit_test(a_new_cluster_starts_with_a_late_node_of_the_first_release),
        cmocka_unit_test(several_nodes_join_a_cluster_while_clients_write),
        cmocka_unit_test(several_nodes_join_a_node_of_the_first_release_while_clients_write),
        cmocka_unit_test(the_second_node_adopts_the_base_of_the_first_one),
        cmocka_unit_test(a_replica_that_is_still_joining_does_not_delay_the_next_one),
        cmocka_unit_test(a_node_that_restarts_while_joining_does_not_wait_for_a_settled_replica),
        cmocka_unit_test(new_nodes_form_no_majority_with_a_node_of_the_first_release_that_is_cut_off),
        cmocka_unit_test(a_replica_that_is_still_joining_does_not_delay_a_removal),
        cmocka_unit_test(an_empty_disk_with_the_length_of_a_lost_one_completes_no_majority),
        cmocka_unit_test(a_new_disk_reports_its_length_only_after_storing_it),
        cmocka_unit_test(a_replica_that_missed_two_joins_counts_their_lost_disks),
        cmocka_unit_test(new_disks_that_join_through_such_a_replica_count_the_lost_disks),
        cmocka_unit_test(a_node_remembers_replaced_disks_after_a_restart),
        cmocka_unit_test(a_node_asks_for_replaced_disks_before_it_counts_a_replica),
        cmocka_unit_test(two_nodes_join_together_while_a_replica_is_down),
    };
    if (getenv("CAKE_TEST_ONLY") != NULL)
        cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
