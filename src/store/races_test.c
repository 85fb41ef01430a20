/* These histories need a timing that the random faults of the simulator produce too rarely. */
#include "store/catching_up/pulse.h"
#include "store/cluster_test.h"

static int compare_with_node_2(void *store)
{
    cake__pulse_peer(cake__peer_find(store, 2));
    return 0;
}

/* Node 2 reports that both replicas are equal. That response arrives after a delete that the disk of node 2 rejects. */
static void equal_digests_do_not_release_a_later_tombstone(void **state)
{
    cluster_t cluster = {.options.tombstone_min_age_ms = 500};
    refusing_t refusing;
    cluster_open(&cluster, 2, 1, NULL);
    cluster_wait(&cluster, cluster_takes_levels, 20000);
    assert_int_equal(put_text(&cluster, 1, "k", "old", CAKE_ALL), 0);
    cake__world_run_for(cluster.world, SECOND_NS);
    refuse_documents(cluster.members[2].storage, &refusing, CAKE_EIO);
    cake__world_slow_link(cluster.world, 2, 1, 200 * CAKE_NS_PER_MS);
    cake_store_t *store = cluster.members[1].store;
    assert_int_equal(cake__run_on_loop(store->env, compare_with_node_2, store), 0);
    cake__world_run_for(cluster.world, 50 * CAKE_NS_PER_MS);
    assert_int_equal(cake_store_del(store, "ks", cake_key_str("k"), CAKE_NONE), 0);
    cake__world_run_for(cluster.world, 60 * SECOND_NS);
    assert_text(&cluster, 2, "k", "old");
    assert_int_equal(store->stats.tombstones_purged, 0);

    refusing.err = 0;
    cake__world_run_for(cluster.world, 60 * SECOND_NS);
    assert_text(&cluster, 2, "k", NULL);
    assert_int_equal(store->stats.tombstones_purged, 1);
    cluster_close(&cluster);
}

/* Only the batch of the next write records that no write has the dots of a rejected one. If a peer got that write
 * early and the batch failed too, the context of the peer would keep a hole forever. */
static void the_write_after_a_rejected_one_is_not_sent_early(void **state)
{
    cluster_t cluster = {0};
    refusing_t own;
    cluster_open(&cluster, 2, 1, NULL);
    assert_int_equal(put_text(&cluster, 1, "k", "0", CAKE_ALL), 0);
    cluster_crash(&cluster, 1);
    refuse_documents(cluster.members[1].storage, &own, 0);
    own.ops.flags &= ~(uint32_t)CAKE_STORAGE_INLINE;
    cluster_start(&cluster, 1);
    cluster_wait(&cluster, cluster_takes_levels, 20000);
    assert_int_equal(put_text(&cluster, 1, "k", "1", CAKE_ALL), 0);
    own.err = CAKE_EIO;
    assert_int_equal(put_text(&cluster, 1, "k", "sent early", CAKE_ALL), CAKE_EIO);
    assert_int_equal(put_text(&cluster, 1, "k", "never sent", CAKE_ALL), CAKE_EIO);
    own.err = 0;
    assert_int_equal(put_text(&cluster, 2, "other", "2", CAKE_ALL), 0);
    cake__world_run_for(cluster.world, 2 * SECOND_NS); /* Node 1 finds out that its disk works again (room.c). */
    own.err = CAKE_EIO;
    assert_int_equal(put_text(&cluster, 1, "k", "held back", CAKE_ALL), CAKE_EIO);
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_text(&cluster, 2, "k", "sent early");
    own.err = 0;
    cluster_close(&cluster);
}

/* The new node has learned which documents it lacks, but cannot store them until after its join timeout. */
static void a_node_does_not_join_before_it_has_the_documents(void **state)
{
    cluster_t cluster = {.options.join_timeout_ms = 5000};
    refusing_t refusing;
    cluster_open(&cluster, 2, 1, NULL);
    assert_int_equal(put_text(&cluster, 1, "k", "v", CAKE_ALL), 0);
    cluster_add(&cluster);
    assert_int_equal(cake_memory_open(&cluster.members[3].storage), 0);
    refuse_documents(cluster.members[3].storage, &refusing, CAKE_EIO);
    cluster_start(&cluster, 3);
    cake__world_run_for(cluster.world, 20 * SECOND_NS);
    assert_false(cluster.members[3].store->is_joined);

    refusing.err = 0;
    cluster_wait(&cluster, cluster_has_joined, 60000);
    assert_text(&cluster, 3, "k", "v");
    cluster_close(&cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(equal_digests_do_not_release_a_later_tombstone),
        cmocka_unit_test(the_write_after_a_rejected_one_is_not_sent_early),
        cmocka_unit_test(a_node_does_not_join_before_it_has_the_documents),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
