/* The simulator has found these bugs in how the store handles a failing disk, a rejected write or a closing peer. */
#include "store/cluster_test.h"

#include <stdlib.h>

/* ---- opening ----------------------------------------------------------------------------------------------------- */

static int fail_to_read_base(cake_storage_t *storage, unsigned lane, cake_slice_t prefix, cake_meta_fn fn, void *arg)
{
    const refusing_t *disk = (const refusing_t *)(uintptr_t)storage->ops;
    if (cake__slice_equal(prefix, cake__slice_str("base")))
        return CAKE_EIO;
    return disk->inner->metas(storage, lane, prefix, fn, arg);
}

/* The store has already loaded its peers. They have timers, and the simulated host aborts if a thread other than the
 * loop cancels a timer. */
static void a_store_that_fails_to_open_is_freed_on_the_loop(void **state)
{
    cluster_t cluster = {0};
    refusing_t disk;
    cluster_open(&cluster, 2, 1, NULL);
    cluster_wait(&cluster, cluster_takes_levels, 20000);
    member_t *member = &cluster.members[1];
    cluster_crash(&cluster, 1);
    cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    config.env = cake__host_start(member->host);
    config.node_id = 1;
    config.listen_addr = "10.0.0.1:7000";
    assert_int_equal(cake_node_start(&config, &member->node), 0);
    refuse_documents(member->storage, &disk, 0);
    disk.ops.metas = fail_to_read_base;
    assert_int_equal(cake_store_open(member->node, member->storage, NULL, &member->store), CAKE_EIO);
    member->storage->ops = disk.inner;
    assert_int_equal(cake_store_open(member->node, member->storage, NULL, &member->store), 0);
    cluster_close(&cluster);
}

/* ---- rejected writes --------------------------------------------------------------------------------------------- */

/* The disk has no room for this value, except in the trial row of room.c, which the same batch erases again. */
static const char large_value[32768];

static int reject_large_values(cake_storage_t *storage, const cake_batch_t *batch)
{
    const refusing_t *disk = (const refusing_t *)(uintptr_t)storage->ops;
    const bool is_trial = batch->write_count == 2 && batch->writes[1].kind == CAKE_WRITE_ERASE;
    for (size_t i = 0; !is_trial && i < batch->write_count; i++) {
        if (batch->writes[i].value.len >= sizeof large_value)
            return CAKE_ENOSPC;
    }
    return disk->inner->write(storage, batch);
}

/* A failed condition makes a batch without rows. Its success must not let the next write go to the peers early. */
static void an_empty_batch_does_not_prove_that_a_full_disk_has_room(void **state)
{
    cluster_t cluster = {0};
    refusing_t disk;
    cluster_open(&cluster, 2, 1, NULL);
    cluster_crash(&cluster, 1);
    refuse_documents(cluster.members[1].storage, &disk, 0);
    disk.ops.flags &= ~(uint32_t)CAKE_STORAGE_INLINE;
    disk.ops.write = reject_large_values;
    cluster_start(&cluster, 1);
    cluster_wait(&cluster, cluster_takes_levels, 20000);
    assert_int_equal(put_text(&cluster, 1, "k", "v", CAKE_ALL), 0);
    cake_store_t *store = cluster.members[1].store;
    assert_int_equal(cake_store_put(store, "ks", cake_key_str("a"), large_value, sizeof large_value, CAKE_NONE),
                     CAKE_ENOSPC);
    cake__world_run_for(cluster.world, SECOND_NS / 10);
    assert_int_equal(cake_store_put_if(store, "ks", cake_key_str("k"), "w", 1, 0, CAKE_NONE), CAKE_ECONFLICT);
    assert_int_equal(cake_store_put(store, "ks", cake_key_str("b"), large_value, sizeof large_value, CAKE_ALL),
                     CAKE_ENOSPC);
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_text(&cluster, 2, "b", NULL);
    cluster_close(&cluster);
}

static int fetch_nothing(cake_storage_t *storage, cake_slice_t keyspace, const cake_id_t *ids, size_t count,
                         cake_row_fn fn, void *arg)
{
    return CAKE_EIO;
}

static bool has_purged(void *cluster)
{
    return ((const cluster_t *)cluster)->members[1].store->stats.tombstones_purged > 0;
}

/* Node 2 cannot send its write until node 1 has purged a later tombstone. From then on, node 1 accepts that write only
 * from a sync session. Its read repair therefore stores nothing, although it reports no error. */
static void read_repair_does_not_send_a_write_that_its_node_has_ignored(void **state)
{
    cluster_t cluster = {0};
    refusing_t disk;
    cake_doc_t *doc = NULL;
    cluster_open(&cluster, 3, 1, NULL);
    cluster_cut_off(&cluster, 2, true);
    assert_int_equal(put_text(&cluster, 2, "k", "v", CAKE_NONE), 0);
    cluster_crash(&cluster, 2); /* The restart empties its send queues. */
    cluster_start(&cluster, 2);
    refuse_documents(cluster.members[2].storage, &disk, 0);
    disk.ops.fetch = fetch_nothing;
    cake__world_run_for(cluster.world, SECOND_NS);
    cake_store_t *store = cluster.members[1].store;
    assert_int_equal(cake_store_del(store, "ks", cake_key_str("other"), CAKE_QUORUM), 0);
    cluster_cut_off(&cluster, 2, false);
    cluster_wait(&cluster, has_purged, 120000);
    disk.ops.fetch = disk.inner->fetch;
    const uint64_t batches = store->stats.batches_sent;
    assert_int_equal(cake_store_get_at(store, "ks", cake_key_str("k"), CAKE_ALL, &doc), 0);
    cake_doc_free(doc);
    cake__world_run_for(cluster.world, 10 * CAKE_NS_PER_MS);
    assert_text(&cluster, 1, "k", NULL);
    assert_int_equal(store->stats.batches_sent + cake__peer_find(store, 3)->queue_count, batches);
    cluster_close(&cluster);
}

/* ---- peers that close -------------------------------------------------------------------------------------------- */

static void reply_that_the_store_closes(cake_rpc_call_t *call, void *arg)
{
    cake_rpc_fail(call, CAKE_ECLOSED, NULL);
}

/* A closing store replies with CAKE_ECLOSED only for a moment, so a service that keeps doing so takes its place. */
static void a_replica_that_closes_does_not_end_a_verification(void **state)
{
    static const cake_rpc_method_t compare = {"compare", reply_that_the_store_closes, 0};
    const cake_rpc_service_t closing = {CAKE__STORE_SERVICE, &compare, 1, NULL, NULL};
    cluster_t cluster = {0};
    cake_verify_report_t report;
    cluster_open(&cluster, 2, 1, NULL);
    assert_int_equal(put_text(&cluster, 1, "k", "v", CAKE_ALL), 0);
    assert_int_equal(cake_store_close(cluster.members[2].store), 0);
    assert_int_equal(cake_node_add_service(cluster.members[2].node, &closing), 0);
    assert_int_equal(cake_store_verify(cluster.members[1].store, NULL, &report), 0);
    assert_int_equal(report.not_compared, 1);
    cluster_close(&cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_store_that_fails_to_open_is_freed_on_the_loop),
        cmocka_unit_test(an_empty_batch_does_not_prove_that_a_full_disk_has_room),
        cmocka_unit_test(read_repair_does_not_send_a_write_that_its_node_has_ignored),
        cmocka_unit_test(a_replica_that_closes_does_not_end_a_verification),
    };
    if (getenv("CAKE_TEST_ONLY") != NULL)
        cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
