/* The simulator has found these bugs in the rules for which replicas count. A seed stops showing its bug when the code
 * changes, so each bug is written as a scripted history. */
#include "store/cluster_test.h"

#include <stdlib.h>

#define FORGET_AFTER_MS 120000u

static void run_for_s(const cluster_t *cluster, uint64_t seconds)
{
    cake__world_run_for(cluster->world, seconds * SECOND_NS);
}

static void open_with_document(cluster_t *cluster, int count)
{
    cluster_open(cluster, count, 1, NULL);
    cluster_wait(cluster, cluster_takes_levels, 30000);
    run_for_s(cluster, 5);
    assert_int_equal(put_text(cluster, 1, "k", "old", CAKE_ALL), 0);
}

static int read_document(const cluster_t *cluster, int id, cake_consistency_t level)
{
    cake_doc_t *doc = NULL;
    const int err = cake_store_get_at(cluster->members[id].store, "ks", cake_key_str("k"), level, &doc);
    cake_doc_free(doc);
    return err;
}

static void delete_document(const cluster_t *cluster)
{
    assert_int_equal(cake_store_del(cluster->members[1].store, "ks", cake_key_str("k"), CAKE_QUORUM), 0);
}

/* Cuts the links between two sets of nodes. Each digit is a node ID. */
static void cut(const cluster_t *cluster, const char *here, const char *there)
{
    for (const char *a = here; *a != '\0'; a++) {
        for (const char *b = there; *b != '\0'; b++)
            cake__world_cut_both(cluster->world, (uint32_t)(*a - '0'), (uint32_t)(*b - '0'), true);
    }
}

static void heal(cluster_t *cluster)
{
    cake__world_heal(cluster->world);
    cluster_wait(cluster, cluster_has_joined, 120000);
    cluster_wait(cluster, cluster_takes_levels, 120000);
    cluster_wait(cluster, cluster_is_equal, 120000);
}

static bool is_settled(const cluster_t *cluster, int id)
{
    return cluster->members[id].store->settling->is_settled[CAKE__EVERYWHERE];
}

/* ---- new nodes --------------------------------------------------------------------------------------------------- */

static void a_new_node_counts_a_replica_that_is_down(void **state)
{
    cluster_t cluster = {0};
    open_with_document(&cluster, 3);
    cluster_crash(&cluster, 3);
    run_for_s(&cluster, 30);
    cluster_add(&cluster);
    cluster_start(&cluster, 4);
    run_for_s(&cluster, 30);
    assert_int_equal(put_text(&cluster, 4, "k", "new", CAKE_ALL), CAKE_ENOTENOUGHNODES);
    assert_int_equal(put_text(&cluster, 4, "k", "new", CAKE_QUORUM), 0);
    cluster_close(&cluster);
}

/* Node 1 runs version 0.1.0, which reports that it counts as soon as it knows the same replicas. It has missed a write
 * at quorum, and two new nodes join beside it. These three are a majority, but none of them has the write. */
static void new_nodes_do_not_follow_one_node_of_the_first_release(void **state)
{
    cluster_t cluster = {.members[1].is_released = true};
    open_with_document(&cluster, 3);
    cluster_add(&cluster);
    cluster_add(&cluster);
    cut(&cluster, "145", "23");
    assert_int_equal(put_text(&cluster, 2, "k", "new", CAKE_QUORUM), 0);
    cluster_start(&cluster, 4);
    cluster_start(&cluster, 5);
    for (int i = 0; i < 30; i++) {
        run_for_s(&cluster, 1);
        assert_int_not_equal(read_document(&cluster, 4 + i % 2, CAKE_QUORUM), 0);
    }
    assert_text(&cluster, 4, "k", "old");
    heal(&cluster);
    assert_text(&cluster, 4, "k", "new");
    cluster_close(&cluster);
}

/* The same, but the four new nodes have caught up with more than half of the seven replicas. Each of them has a base,
 * because it has joined through node 1, and it must therefore catch up with a majority of nodes 1 to 3. */
static void a_majority_of_new_nodes_does_not_follow_a_node_of_the_first_release(void **state)
{
    cluster_t cluster = {.members[1].is_released = true};
    open_with_document(&cluster, 3);
    for (int id = 4; id <= 7; id++)
        cluster_add(&cluster);
    cut(&cluster, "14567", "23");
    assert_int_equal(put_text(&cluster, 2, "k", "new", CAKE_QUORUM), 0);
    for (int id = 4; id <= 7; id++)
        cluster_start(&cluster, id);
    for (int i = 0; i < 30; i++) {
        run_for_s(&cluster, 1);
        assert_int_not_equal(read_document(&cluster, 4 + i % 4, CAKE_QUORUM), 0);
    }
    assert_text(&cluster, 4, "k", "old");
    heal(&cluster);
    assert_text(&cluster, 4, "k", "new");
    cluster_close(&cluster);
}

static bool is_listing(void *peer)
{
    return ((const cake__peer_t *)peer)->is_listing;
}

/* A node that is still joining has nothing to offer, and the requests of many replicas would fill a slow line. */
static void a_joining_node_is_not_asked_repeatedly_for_its_keyspaces(void **state)
{
    cluster_t cluster = {0};
    refusing_t full;
    open_with_document(&cluster, 2);
    cluster_add(&cluster);
    assert_int_equal(cake_memory_open(&cluster.members[3].storage), 0);
    refuse_documents(cluster.members[3].storage, &full, CAKE_ENOSPC);
    cluster_start(&cluster, 3);
    run_for_s(&cluster, 2);
    const uint64_t until_ns = cake__world_now_ns(cluster.world) + 20 * SECOND_NS;
    cake__peer_t *peer = cake__peer_find(cluster.members[1].store, 3);
    assert_false(cake__world_run_until(cluster.world, is_listing, peer, until_ns));
    assert_true(peer->has_store && !peer->is_joined);
    full.err = 0;
    heal(&cluster);
    cluster_close(&cluster);
}

/* ---- data centres ------------------------------------------------------------------------------------------------ */

/* Copies a registry entry without the data centre, which follows the first 13 bytes (registry.c). */
static int copy_entry_head(void *arg, cake_slice_t name, cake_slice_t value)
{
    assert_true(value.len > 13);
    memcpy(arg, value.data, 13);
    return 0;
}

/* Node 2 may be in the same data centre, and then node 1 alone is no local majority. */
static void a_replica_with_an_unknown_data_centre_prevents_a_local_quorum(void **state)
{
    cluster_t cluster = {0};
    uint8_t entry[13];
    open_with_document(&cluster, 2);
    cluster_crash(&cluster, 1);
    cluster_crash(&cluster, 2);
    cake_storage_t *storage = cluster.members[1].storage;
    const cake_meta_write_t meta = {cake__slice_str("replica/2"), cake__slice(entry, sizeof entry)};
    assert_int_equal(storage->ops->metas(storage, 0, meta.name, copy_entry_head, entry), 0);
    assert_int_equal(storage->ops->write(storage, &(cake_batch_t){.metas = &meta, .meta_count = 1}), 0);
    cluster_start(&cluster, 1);
    run_for_s(&cluster, 20);
    assert_int_equal(put_text(&cluster, 1, "k", "new", CAKE_LOCAL_QUORUM), CAKE_ENOTENOUGHNODES);
    cluster_start(&cluster, 2);
    run_for_s(&cluster, 20);
    assert_int_equal(put_text(&cluster, 1, "k", "new", CAKE_LOCAL_QUORUM), 0);
    cluster_close(&cluster);
}

/* ---- long absences ----------------------------------------------------------------------------------------------- */

/* Both nodes miss the delete. Node 5 notices its absence later than node 4, and reports until then that it counts. */
static void two_nodes_of_a_minority_do_not_settle_by_following_each_other(void **state)
{
    cluster_t cluster = {.options.forget_after_ms = FORGET_AFTER_MS};
    open_with_document(&cluster, 5);
    cut(&cluster, "4", "123");
    run_for_s(&cluster, 20);
    cut(&cluster, "5", "123");
    delete_document(&cluster);
    run_for_s(&cluster, 43); /* Node 4 has now been apart for more than half of forget_after_ms. */
    assert_true(is_settled(&cluster, 5));
    for (int i = 0; i < 10; i++) {
        assert_int_not_equal(read_document(&cluster, 4, CAKE_ONE), 0);
        assert_false(is_settled(&cluster, 4));
        run_for_s(&cluster, 1);
    }
    heal(&cluster);
    assert_int_equal(read_document(&cluster, 4, CAKE_QUORUM), CAKE_ENOTFOUND);
    cluster_close(&cluster);
}

/* Nodes 3, 4 and 5 may have acknowledged a write that nodes 1 and 2 lack. Nodes 4 and 5 are removed, but they return
 * with their disks and therefore with that write. The cluster does not have to wait for node 3. */
static void removed_replicas_that_return_with_their_disks_complete_a_majority(void **state)
{
    cluster_t cluster = {0};
    open_with_document(&cluster, 5);
    cut(&cluster, "12", "345");
    assert_int_equal(put_text(&cluster, 3, "k", "new", CAKE_QUORUM), 0);
    cluster_crash(&cluster, 3);
    run_for_s(&cluster, 30);
    assert_int_equal(cake_store_forget(cluster.members[1].store, 4), 0);
    assert_int_equal(cake_store_forget(cluster.members[1].store, 5), 0);
    run_for_s(&cluster, 10);
    assert_false(is_settled(&cluster, 1));
    cake__world_heal(cluster.world);
    run_for_s(&cluster, 60);
    assert_int_equal(put_text(&cluster, 1, "other", "v", CAKE_QUORUM), 0);
    assert_text(&cluster, 1, "k", "new");
    cluster_close(&cluster);
}

static int fetch_nothing(cake_storage_t *storage, cake_slice_t keyspace, const cake_id_t *ids, size_t count,
                         cake_row_fn fn, void *arg)
{
    return CAKE_EIO;
}

/* Node 5 returns from a long absence and reaches nodes 3 and 4, but node 3 cannot send its documents. Node 4 is settled
 * when node 5 asks it, and is no longer settled when the full disk of node 5 finally accepts its documents. */
static void a_replica_that_is_no_longer_settled_is_not_followed(void **state)
{
    cluster_t cluster = {.options.forget_after_ms = FORGET_AFTER_MS};
    refusing_t unreadable, full;
    open_with_document(&cluster, 5);
    cut(&cluster, "5", "1234");
    run_for_s(&cluster, 45);
    cut(&cluster, "4", "123");
    assert_int_equal(put_text(&cluster, 4, "other", "v", CAKE_NONE), 0);
    assert_int_equal(put_text(&cluster, 1, "k", "new", CAKE_QUORUM), 0);
    run_for_s(&cluster, 20);
    refuse_documents(cluster.members[3].storage, &unreadable, 0);
    unreadable.ops.fetch = fetch_nothing;
    refuse_documents(cluster.members[5].storage, &full, CAKE_ENOSPC);
    cake__world_cut_both(cluster.world, 5, 3, false);
    cake__world_cut_both(cluster.world, 5, 4, false);
    run_for_s(&cluster, 20);
    assert_true(is_settled(&cluster, 4));
    run_for_s(&cluster, 25);
    assert_false(is_settled(&cluster, 4));
    full.err = 0;
    run_for_s(&cluster, 30);
    assert_text(&cluster, 5, "other", "v");
    assert_text(&cluster, 5, "k", "old");
    assert_false(is_settled(&cluster, 5));
    unreadable.ops.fetch = unreadable.inner->fetch;
    heal(&cluster);
    assert_text(&cluster, 5, "k", "new");
    cluster_close(&cluster);
}

/* While its clock is ahead, node 3 stores when it has last heard the others. It later restarts at about that time, and
 * node 1 has meanwhile purged the tombstone of the document. */
static void a_clock_that_was_ahead_does_not_shorten_a_later_absence(void **state)
{
    cluster_t cluster = {.options.forget_after_ms = FORGET_AFTER_MS};
    open_with_document(&cluster, 3);
    cake__host_jump_clock(cluster.members[3].host, 220000);
    run_for_s(&cluster, 15);
    cake__host_mend_clock(cluster.members[3].host);
    run_for_s(&cluster, 15);
    cluster_crash(&cluster, 3);
    delete_document(&cluster);
    cluster_crash(&cluster, 2);
    run_for_s(&cluster, 220);
    assert_int_equal(cluster.members[1].store->stats.tombstones_purged, 1);
    cluster_start(&cluster, 3);
    for (int i = 0; i < 200; i++) {
        assert_int_not_equal(read_document(&cluster, 3, CAKE_QUORUM), 0);
        cake__world_run_for(cluster.world, SECOND_NS / 100);
    }
    assert_int_equal(read_document(&cluster, 3, CAKE_QUORUM), CAKE_ENOTFOUND);
    cluster_close(&cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_new_node_counts_a_replica_that_is_down),
        cmocka_unit_test(new_nodes_do_not_follow_one_node_of_the_first_release),
        cmocka_unit_test(a_majority_of_new_nodes_does_not_follow_a_node_of_the_first_release),
        cmocka_unit_test(a_joining_node_is_not_asked_repeatedly_for_its_keyspaces),
        cmocka_unit_test(a_replica_with_an_unknown_data_centre_prevents_a_local_quorum),
        cmocka_unit_test(two_nodes_of_a_minority_do_not_settle_by_following_each_other),
        cmocka_unit_test(removed_replicas_that_return_with_their_disks_complete_a_majority),
        cmocka_unit_test(a_replica_that_is_no_longer_settled_is_not_followed),
        cmocka_unit_test(a_clock_that_was_ahead_does_not_shorten_a_later_absence),
    };
    if (getenv("CAKE_TEST_ONLY") != NULL)
        cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
