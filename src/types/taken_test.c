/* What a wipe takes becomes a tombstone under its own dot, so contexts do not tell who has taken it. Replicas end equal
 * all the same where one of them has dropped the wipe. */
#include "store/cluster_test.h"
#include "types/types.h"

#define OUR     cake_key_str("our")
#define MEMBER  cake_key_str("a")
#define HOUR_MS 3600000

static cake_types_t *types_of(cluster_t *cluster, int id)
{
    cake_types_t *types;
    assert_int_equal(cake_types_open(cluster->members[id].store, "ks", NULL, &types), 0);
    return types;
}

static cake_store_stats_t stats_of(cluster_t *cluster, int id)
{
    cake_store_stats_t stats;
    assert_int_equal(cake_store_stats(cluster->members[id].store, &stats), 0);
    return stats;
}

static void none_ends_with_the_member(cluster_t *cluster)
{
    cake__world_heal(cluster->world);
    cake__world_run_for(cluster->world, 60 * SECOND_NS);
    for (int id = 1; id <= cluster->count; id++) {
        assert_int_equal(cake_set_has(types_of(cluster, id), OUR, MEMBER), CAKE_ENOTFOUND);
        assert_true(stats_of(cluster, id).fingerprint == stats_of(cluster, 1).fingerprint);
    }
    cluster_close(cluster);
}

static void drop_queues_of(cluster_t *cluster, int id)
{
    static const char large[600];
    cake_store_t *writer = cluster->members[id].store;
    for (uint64_t key = 0; key < 2; key++)
        assert_int_equal(cake_store_put(writer, "ks", cake_key_u64(key), large, sizeof large, CAKE_NONE), 0);
}

/* Node 1 lacks a write before the member, which holds up its tombstone. */
static void the_wipe_is_dropped_before_what_it_has_taken(void **state)
{
    (void)state;
    cluster_t cluster = {.options.queue_bytes = 1000};
    cluster_open(&cluster, 2, 1000, NULL);
    cake_types_t *types = types_of(&cluster, 2);
    drop_queues_of(&cluster, 2);
    assert_int_equal(cake_set_add(types, OUR, MEMBER, CAKE_ALL), 0);
    cluster_cut_off(&cluster, 2, true);
    assert_int_equal(cake_set_clear(types_of(&cluster, 1), OUR, CAKE_NONE), 0);
    cake__world_run_for(cluster.world, 20 * SECOND_NS);
    assert_int_equal(cake_store_forget(cluster.members[1].store, 2), 0);
    cake__world_run_for(cluster.world, 30 * SECOND_NS);
    assert_int_equal(stats_of(&cluster, 1).tombstones_purged, 1);
    assert_int_equal(stats_of(&cluster, 1).tombstones, 1);
    cluster.members[1].store->options.tombstone_min_age_ms = HOUR_MS;
    none_ends_with_the_member(&cluster);
}

static int fail_to_scan(cake_storage_t *storage, cake_slice_t keyspace, const cake_scan_t *range, cake_row_fn fn,
                        void *arg)
{
    (void)storage, (void)keyspace, (void)range, (void)fn, (void)arg;
    return CAKE_EIO;
}

/* Only node 3 has the member. It gets the wipe from 2, and is slow to take the member when it meets 1. */
static void a_node_has_not_taken_yet_what_it_would_send(void **state)
{
    (void)state;
    cluster_t cluster = {.options.forget_after_ms = 30000};
    refusing_t slow;
    cluster_open(&cluster, 3, 1001, NULL);
    for (int id = 2; id <= 3; id++)
        cluster.members[id].store->options.tombstone_min_age_ms = HOUR_MS;
    cluster_cut_off(&cluster, 3, true);
    assert_int_equal(cake_set_add(types_of(&cluster, 3), OUR, MEMBER, CAKE_NONE), 0);
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_int_equal(cake_set_clear(types_of(&cluster, 1), OUR, CAKE_QUORUM), 0);
    cake__world_run_for(cluster.world, 100 * SECOND_NS);
    assert_int_equal(stats_of(&cluster, 1).tombstones_purged, 1);
    refuse_documents(cluster.members[3].storage, &slow, 0);
    slow.ops.scan = fail_to_scan;
    cluster_cut_off(&cluster, 1, true);
    cake__world_cut_both(cluster.world, 2, 3, false);
    cake__world_run_for(cluster.world, 10 * SECOND_NS);
    assert_int_equal(stats_of(&cluster, 3).tombstones, 1);
    cake__world_cut_both(cluster.world, 1, 3, false);
    cake__world_run_for(cluster.world, 20 * SECOND_NS);
    slow.ops.scan = slow.inner->scan;
    none_ends_with_the_member(&cluster);
}

/* Node 1 drops the wipe and keeps the tombstone of the member, as above; 2 keeps both. 3 is forgotten meanwhile, and
 * has the member in a version that the wipe takes, too: the one that 4 wrote, or one of its own, or both in turn. */
static void leave_a_tombstone(cluster_t *cluster, bool gets_first, bool writes_again)
{
    *cluster = (cluster_t){.options = {.queue_bytes = 1000, .forget_after_ms = 30000}};
    cluster_open(cluster, 4, 1002, NULL);
    cluster_wait(cluster, cluster_takes_levels, 20000);
    for (int id = 2; id <= 3; id++)
        cluster->members[id].store->options.tombstone_min_age_ms = HOUR_MS;
    cake_types_t *types = types_of(cluster, 4);
    cluster_cut_off(cluster, 3, !gets_first);
    drop_queues_of(cluster, 4);
    assert_int_equal(cake_set_add(types, OUR, MEMBER, gets_first ? CAKE_ALL : CAKE_TWO), 0);
    cluster_crash(cluster, 4);
    cluster_cut_off(cluster, 3, true);
    cluster->count = 3;
    cake__world_run_for(cluster->world, SECOND_NS);
    if (writes_again)
        assert_int_equal(cake_set_add(types_of(cluster, 3), OUR, MEMBER, CAKE_NONE), 0);
    cake__world_run_for(cluster->world, SECOND_NS);
    assert_int_equal(cake_set_clear(types_of(cluster, 1), OUR, CAKE_NONE), 0);
    cake__world_run_for(cluster->world, 20 * SECOND_NS);
    drop_queues_of(cluster, 1); /* 3 has something to get */
    for (uint16_t id = 3; id <= 4; id++)
        assert_int_equal(cake_store_forget(cluster->members[1].store, id), 0);
    cake__world_run_for(cluster->world, 30 * SECOND_NS);
    assert_int_equal(stats_of(cluster, 1).tombstones_purged, 1);
    assert_int_equal(stats_of(cluster, 1).tombstones, 1);
    cluster->options.tombstone_min_age_ms = HOUR_MS;
    cluster_crash(cluster, 1); /* or it would still send the wipe */
    cluster_start(cluster, 1);
    cake__world_run_for(cluster->world, 10 * SECOND_NS);
    cake_storage_close(cluster->members[4].storage);
}

/* Nodes 1 and 3 meet, and at first only one of them gets what the other has. */
static void meet_over_a_tombstone(int waiting, bool gets_first)
{
    cluster_t cluster;
    refusing_t refusing;
    leave_a_tombstone(&cluster, gets_first, true);
    refuse_documents(cluster.members[waiting].storage, &refusing, CAKE_EIO);
    cluster_cut_off(&cluster, 2, true);
    cake__world_cut_both(cluster.world, 1, 3, false);
    cake__world_run_for(cluster.world, 20 * SECOND_NS);
    refusing.err = 0;
    cake__world_run_for(cluster.world, 20 * SECOND_NS);
    none_ends_with_the_member(&cluster);
}

static void a_later_version_comes_to_the_tombstone(void **state)
{
    (void)state;
    meet_over_a_tombstone(3, true);
}

static void a_later_version_is_compared_with_the_tombstone(void **state)
{
    (void)state;
    meet_over_a_tombstone(1, true);
}

static void the_tombstone_comes_to_a_later_version(void **state)
{
    (void)state;
    meet_over_a_tombstone(1, false);
}

static int fail_to_fetch(cake_storage_t *storage, cake_slice_t keyspace, const cake_id_t *ids, size_t count,
                         cake_row_fn fn, void *arg)
{
    (void)storage, (void)keyspace, (void)ids, (void)count, (void)fn, (void)arg;
    return CAKE_EIO;
}

/* It is made once the two see each other; node 1 has something to send, and cannot, so 3 finishes no session. */
static void an_extension_is_sent_to_the_tombstone(void **state)
{
    (void)state;
    cluster_t cluster;
    refusing_t slow;
    leave_a_tombstone(&cluster, true, false);
    refuse_documents(cluster.members[1].storage, &slow, 0);
    slow.ops.fetch = fail_to_fetch;
    cluster_cut_off(&cluster, 2, true);
    cake__world_cut_both(cluster.world, 1, 3, false);
    cake__world_run_for(cluster.world, 20 * SECOND_NS);
    assert_int_equal(cake_set_expire(types_of(&cluster, 3), OUR, MEMBER, HOUR_MS, NULL, NULL), 0);
    cake__world_run_for(cluster.world, SECOND_NS);
    slow.ops.fetch = slow.inner->fetch;
    cake__world_run_for(cluster.world, 20 * SECOND_NS);
    none_ends_with_the_member(&cluster);
}

/* Node 2 has the member extended, and 6 as it was before; both are forgotten. Of the rest only node 1 stays in reach,
 * which has dropped the wipe. Its row is no tombstone, but has a deadline that has passed; and without a majority no
 * deadline comes after a start. */
static void leave_a_taken_extension(cluster_t *cluster)
{
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    options.level = CAKE_ALL;
    options.timeout_ms = 100;
    *cluster = (cluster_t){.options.queue_bytes = 1000};
    cluster_open(cluster, 6, 1004, NULL);
    cluster_wait(cluster, cluster_takes_levels, 20000);
    assert_int_equal(cake_set_add(types_of(cluster, 2), OUR, MEMBER, CAKE_ALL), 0);
    cluster_crash(cluster, 6);
    drop_queues_of(cluster, 2);
    assert_int_equal(cake_set_expire(types_of(cluster, 2), OUR, MEMBER, HOUR_MS, &options, NULL), CAKE_ECONSISTENCY);
    cluster_cut_off(cluster, 2, true);
    assert_int_equal(cake_set_clear(types_of(cluster, 3), OUR, CAKE_NONE), 0);
    cake__world_run_for(cluster->world, 20 * SECOND_NS);
    for (uint16_t id = 2; id <= 6; id += 4)
        assert_int_equal(cake_store_forget(cluster->members[1].store, id), 0);
    cake__world_run_for(cluster->world, 30 * SECOND_NS);
    assert_int_equal(stats_of(cluster, 1).tombstones_purged, 1);
    assert_int_equal(stats_of(cluster, 1).tombstones, 1);
    cluster_cut_off(cluster, 1, true);
    cluster_cut_off(cluster, 6, true);
    cluster_start(cluster, 6);
}

static void meet(cluster_t *cluster, uint32_t one, uint32_t other)
{
    cake__world_cut_both(cluster->world, one, other, false);
    cake__world_run_for(cluster->world, 30 * SECOND_NS);
}

static void an_extension_stays_taken_after_a_restart(void **state)
{
    (void)state;
    cluster_t cluster;
    leave_a_taken_extension(&cluster);
    cluster_crash(&cluster, 1);
    cluster_start(&cluster, 1);
    meet(&cluster, 1, 2);
    none_ends_with_the_member(&cluster);
}

static void an_extension_stays_taken_where_it_is_sent(void **state)
{
    (void)state;
    cluster_t cluster;
    leave_a_taken_extension(&cluster);
    meet(&cluster, 1, 6);
    meet(&cluster, 2, 6);
    none_ends_with_the_member(&cluster);
}

/* The node that would write the wipe is gone. The wipe is as of an end below H, so only a session brings it. */
static void a_new_end_comes_with_the_wipe_of_the_old_one(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cluster_open(&cluster, 3, 1003, NULL);
    assert_int_equal(cake_set_add(types_of(&cluster, 3), OUR, MEMBER, CAKE_ALL), 0);
    assert_int_equal(cake_types_expire(types_of(&cluster, 3), CAKE_SET, OUR, 1000, CAKE_ALL), 0);
    cluster_crash(&cluster, 3);
    cake__world_run_for(cluster.world, 15 * SECOND_NS);
    assert_int_equal(cake_store_forget(cluster.members[1].store, 3), 0);
    assert_int_equal(cake_store_del(cluster.members[1].store, "ks", cake_key_u64(1), CAKE_NONE), 0);
    cake__world_run_for(cluster.world, 15 * SECOND_NS);
    assert_int_equal(stats_of(&cluster, 2).tombstones_purged, 1);
    assert_int_equal(cake_set_add(types_of(&cluster, 1), OUR, cake_key_str("b"), CAKE_ALL), 0);
    assert_int_equal(cake_types_expire(types_of(&cluster, 1), CAKE_SET, OUR, HOUR_MS, CAKE_ALL), 0);
    assert_int_equal(cake_set_has(types_of(&cluster, 2), OUR, MEMBER), CAKE_ENOTFOUND);
    cluster_close(&cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_wipe_is_dropped_before_what_it_has_taken),
        cmocka_unit_test(a_node_has_not_taken_yet_what_it_would_send),
        cmocka_unit_test(a_later_version_comes_to_the_tombstone),
        cmocka_unit_test(a_later_version_is_compared_with_the_tombstone),
        cmocka_unit_test(the_tombstone_comes_to_a_later_version),
        cmocka_unit_test(an_extension_is_sent_to_the_tombstone),
        cmocka_unit_test(an_extension_stays_taken_after_a_restart),
        cmocka_unit_test(an_extension_stays_taken_where_it_is_sent),
        cmocka_unit_test(a_new_end_comes_with_the_wipe_of_the_old_one),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
