/* The simulator has found these bugs in the timing of purges: a tombstone was purged too early or far too late. */
#include "store/cluster_test.h"
#include "store/documents/wipe.h"

#include <stdlib.h>

static void run_for_s(const cluster_t *cluster, uint64_t seconds)
{
    cake__world_run_for(cluster->world, seconds * SECOND_NS);
}

static cake__held_t *held_on_node_1(const cluster_t *cluster)
{
    cake__held_t *keyspace;
    assert_int_equal(cake__keyspace_find(cluster->members[1].store, cake__slice_str("ks"), false, &keyspace), 0);
    return keyspace;
}

static bool has_no_tombstones(void *cluster)
{
    return cake_orswot_tombstones(held_on_node_1(cluster)->set) == 0;
}

/* ---- collection tombstones --------------------------------------------------------------------------------------- */

static const char wipe_key[] = "\xffws1\0", share_key[] = "\xffs1\0\0/the/run", began_at_1[9] = {0, 1};

/* Writes the collection tombstone of the counter "1" on node 1. */
static void delete_counter_as(const cluster_t *cluster, const char *format)
{
    const cake_edit_t edit = {
        .key = cake_key_bytes(wipe_key, sizeof wipe_key), .value = format, .len = strlen(format), .ttl_ms = 1};
    assert_int_equal(cake_store_write(cluster->members[1].store, "ks", &edit, 1, NULL, NULL), 0);
}

static void delete_counter(const cluster_t *cluster)
{
    delete_counter_as(cluster, CAKE__WIPE_VALUE);
}

static int fail_to_scan(cake_storage_t *storage, cake_slice_t keyspace, const cake_scan_t *range, cake_row_fn fn,
                        void *arg)
{
    return CAKE_EIO;
}

/* No sweep of the node ends until resume_sweeps is called. */
static void hold_sweeps(const cluster_t *cluster, int id, refusing_t *disk)
{
    refuse_documents(cluster->members[id].storage, disk, 0);
    disk->ops.scan = fail_to_scan;
}

static void resume_sweeps(refusing_t *disk)
{
    disk->ops.scan = disk->inner->scan;
}

static bool has_sweep(void *cluster)
{
    return cake__wipes_are_taking(held_on_node_1(cluster), UINT64_MAX);
}

/* Node 2 has missed the delete and continues its share, which reaches node 1 after the round has begun. Only the
 * collection tombstone starts the sweep of that share again after a restart. */
static void a_collection_tombstone_outlives_the_sweep_of_a_late_share(void **state)
{
    const cake_key_t key = cake_key_bytes(share_key, sizeof share_key - 1);
    cluster_t cluster = {0};
    refusing_t disks[3];
    cake_doc_t *doc = NULL;
    cluster_open(&cluster, 2, 1, NULL);
    cluster_cut_off(&cluster, 2, true);
    run_for_s(&cluster, 20);
    delete_counter(&cluster);
    run_for_s(&cluster, 5);
    assert_false(has_sweep(&cluster));
    assert_int_equal(cake_store_put(cluster.members[2].store, "ks", key, began_at_1, sizeof began_at_1, CAKE_NONE), 0);
    hold_sweeps(&cluster, 1, &disks[1]);
    hold_sweeps(&cluster, 2, &disks[2]);
    disks[2].err = CAKE_ENOSPC; /* Node 2 must send the share before it stores the collection tombstone. */
    cluster_cut_off(&cluster, 2, false);
    cluster_wait(&cluster, has_sweep, 60000);
    disks[2].err = 0;
    run_for_s(&cluster, 120);
    assert_true(cluster_is_equal(&cluster));
    cluster_crash(&cluster, 1);
    resume_sweeps(&disks[1]);
    cluster_start(&cluster, 1);
    run_for_s(&cluster, 20);
    assert_int_equal(cake_store_get(cluster.members[1].store, "ks", key, &doc), CAKE_ENOTFOUND);
    cluster_close(&cluster);
}

/* One batch brings the share and purges the collection tombstone, so the sweep cannot read the tombstone's format. The
 * test erases the row in place of that purge. */
static void a_continued_share_survives_a_sweep_whose_tombstone_is_purged(void **state)
{
    const cake_key_t key = cake_key_bytes(share_key, sizeof share_key - 1);
    cake_write_t erasure = {.kind = CAKE_WRITE_ERASE, .keyspace = cake__slice_str("ks")};
    cluster_t cluster = {.options.tombstone_min_age_ms = 3600000};
    refusing_t disk;
    cake_doc_t *doc = NULL;
    cluster_open(&cluster, 2, 1, NULL);
    cluster_cut_off(&cluster, 2, true);
    delete_counter_as(&cluster, CAKE__WIPE_VALUE_2);
    run_for_s(&cluster, 5);
    assert_int_equal(cake_store_put(cluster.members[2].store, "ks", key, began_at_1, sizeof began_at_1, CAKE_NONE), 0);
    hold_sweeps(&cluster, 1, &disk);
    cluster_cut_off(&cluster, 2, false);
    cluster_wait(&cluster, has_sweep, 60000);
    assert_int_equal(cake__key_id(cake__slice(wipe_key, sizeof wipe_key), &erasure.id), 0);
    assert_int_equal(
        disk.inner->write(cluster.members[1].storage, &(cake_batch_t){.writes = &erasure, .write_count = 1}), 0);
    resume_sweeps(&disk);
    run_for_s(&cluster, 5);
    assert_false(has_sweep(&cluster));
    assert_int_equal(cake_store_get(cluster.members[1].store, "ks", key, &doc), 0);
    cake_doc_free(doc);
    cluster_close(&cluster);
}

/* Leaves node 1 with a collection tombstone and with an unfinished round that is older than the tombstone. The purge
 * therefore needs the end of that round and a whole further round. */
static void delete_during_a_round(cluster_t *cluster, int count, refusing_t *disk)
{
    cluster_open(cluster, count, 1, NULL);
    delete_counter(cluster);
    run_for_s(cluster, 1);
    cluster_wait(cluster, has_no_tombstones, 60000);
    hold_sweeps(cluster, 1, disk);
    delete_counter(cluster);
    run_for_s(cluster, 15);
    assert_false(has_no_tombstones(cluster));
}

/* The first round ends without a purge. If that counted as an idle attempt, the next attempt would come after 80 s. */
static void a_round_that_leaves_work_is_followed_by_another_soon(void **state)
{
    cluster_t cluster = {0};
    refusing_t disk;
    delete_during_a_round(&cluster, 1, &disk);
    resume_sweeps(&disk);
    cluster_wait(&cluster, has_no_tombstones, 40000);
    cluster_close(&cluster);
}

/* The replicas were equal after the delete. They never become equal again, because node 2 rejects a later write. */
static void a_change_in_another_keyspace_delays_no_purge(void **state)
{
    cluster_t cluster = {0};
    refusing_t disk, full;
    delete_during_a_round(&cluster, 2, &disk);
    refuse_documents(cluster.members[2].storage, &full, CAKE_ENOSPC);
    assert_int_equal(cake_store_put(cluster.members[1].store, "other", cake_key_str("k"), "v", 1, CAKE_NONE), 0);
    resume_sweeps(&disk);
    cluster_wait(&cluster, has_no_tombstones, 120000);
    full.err = 0;
    cluster_close(&cluster);
}

/* ---- expired documents ------------------------------------------------------------------------------------------- */

static void ignore_change(void *arg, const cake_change_t *change)
{
}

/* A watch needs the long keys of expired documents, and a slow disk takes minutes to read all of them. */
static void tombstones_are_purged_while_expired_keys_are_read(void **state)
{
    cluster_t cluster;
    refusing_t slow;
    cake_watch_t *watch;
    cluster_make_new(&cluster, 1, 1);
    cluster.members[1].has_no_seeds = true;
    refuse_documents(cluster.members[1].storage, &slow, 0);
    slow.ops.flags &= ~(uint32_t)CAKE_STORAGE_INLINE;
    cluster_start(&cluster, 1);
    cluster_wait(&cluster, cluster_has_joined, 20000);
    cake_store_t *store = cluster.members[1].store;
    assert_int_equal(cake_store_watch(store, NULL, ignore_change, NULL, &watch), 0);
    for (int i = 0; i < 100; i++) {
        char key[64];
        snprintf(key, sizeof key, "a key that is longer than an ID: %d", i);
        const cake_edit_t edit = {.key = cake_key_str(key), .value = "v", .len = 1, .ttl_ms = 2000};
        assert_int_equal(cake_store_write(store, "ks", &edit, 1, NULL, NULL), 0);
    }
    cake__world_set_faults(cluster.world, &(cake__faults_t){.lane_stall_rate = 1, .lane_stall_max_ns = 2 * SECOND_NS});
    run_for_s(&cluster, 40);
    assert_false(cake__list_is_empty(&held_on_node_1(&cluster)->key_reads));
    assert_int_not_equal(store->stats.tombstones_purged, 0);
    cake__world_set_faults(cluster.world, NULL);
    cake_watch_stop(watch);
    cluster_close(&cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_collection_tombstone_outlives_the_sweep_of_a_late_share),
        cmocka_unit_test(a_continued_share_survives_a_sweep_whose_tombstone_is_purged),
        cmocka_unit_test(a_round_that_leaves_work_is_followed_by_another_soon),
        cmocka_unit_test(a_change_in_another_keyspace_delays_no_purge),
        cmocka_unit_test(tombstones_are_purged_while_expired_keys_are_read),
    };
    if (getenv("CAKE_TEST_ONLY") != NULL)
        cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
