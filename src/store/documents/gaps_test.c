/* Tombstones that follow a gap in the causal context (gaps.h). */
#include "store/cluster_test.h"

static cake__held_t *keyspace_of(const cluster_t *cluster, int id)
{
    return cake__keyspace_get(cluster->members[id].store, cake__slice_str("ks"));
}

static size_t count_tombstones(const cluster_t *cluster, int id)
{
    const cake__held_t *keyspace = keyspace_of(cluster, id);
    return keyspace == NULL ? 0 : cake_orswot_tombstones(keyspace->set);
}

static int fail_to_fetch(cake_storage_t *storage, cake_slice_t keyspace, const cake_id_t *ids, size_t count,
                         cake_row_fn fn, void *arg)
{
    return CAKE_EIO;
}

/* Node 3 writes "lost" while it is cut off, and afterwards deletes "old" on all nodes. No sync session can copy "lost",
 * because node 3 cannot read its rows. */
static void delete_after_a_gap(cluster_t *cluster, refusing_t *backend)
{
    cluster_open(cluster, 3, 350, NULL);
    cluster_wait(cluster, cluster_takes_levels, 20000);
    assert_int_equal(put_text(cluster, 1, "old", "v", CAKE_ALL), 0);
    refuse_documents(cluster->members[3].storage, backend, 0);
    backend->ops.fetch = fail_to_fetch;
    cluster_cut_off(cluster, 3, true);
    cake__world_run_for(cluster->world, 30 * SECOND_NS);
    assert_int_equal(put_text(cluster, 3, "lost", "v", CAKE_NONE), 0);
    cake__world_run_for(cluster->world, 30 * SECOND_NS);
    cluster_cut_off(cluster, 3, false);
    cake__world_run_for(cluster->world, 30 * SECOND_NS);
    assert_int_equal(cake_store_del(cluster->members[3].store, "ks", cake_key_str("old"), CAKE_ALL), 0);
    assert_text(cluster, 1, "lost", NULL);
    assert_int_equal(count_tombstones(cluster, 1), 1);
}

static void assert_purged_without_repair(const cluster_t *cluster)
{
    for (int id = 1; id <= cluster->count; id++) {
        assert_int_equal(count_tombstones(cluster, id), 0);
        assert_int_equal(cluster->members[id].store->stats.repairs_finished, 0);
    }
}

static void a_write_that_was_lost_with_a_disk_delays_no_purge(void **state)
{
    cluster_t cluster = {0};
    refusing_t backend;
    delete_after_a_gap(&cluster, &backend);
    cluster_crash(&cluster, 3);
    cake_storage_close(cluster.members[3].storage);
    cluster.members[3].storage = NULL;
    cluster_start(&cluster, 3);
    cake__world_run_for(cluster.world, 30 * SECOND_NS);
    assert_true(cluster_has_joined(&cluster) && cluster_is_equal(&cluster));
    assert_purged_without_repair(&cluster);
    cluster_close(&cluster);
}

static void a_gap_delays_the_purge_while_a_replica_has_the_write(void **state)
{
    cluster_t cluster = {0};
    refusing_t backend;
    delete_after_a_gap(&cluster, &backend);
    cake__world_run_for(cluster.world, 60 * SECOND_NS);
    assert_int_equal(count_tombstones(&cluster, 1), 1);
    backend.ops.fetch = backend.inner->fetch;
    cake__world_run_for(cluster.world, 30 * SECOND_NS);
    assert_text(&cluster, 1, "lost", "v");
    assert_purged_without_repair(&cluster);
    cluster_close(&cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_write_that_was_lost_with_a_disk_delays_no_purge),
        cmocka_unit_test(a_gap_delays_the_purge_while_a_replica_has_the_write),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
