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

/* Node 1 lacks a write before the member, which holds up its tombstone. */
static void the_wipe_is_dropped_before_what_it_has_taken(void **state)
{
    (void)state;
    cluster_t cluster = {.options.queue_bytes = 1000};
    static const char large[600];
    cluster_open(&cluster, 2, 1000, NULL);
    cake_types_t *types = types_of(&cluster, 2);
    cake_store_t *writer = cluster.members[2].store;
    for (uint64_t key = 0; key < 2; key++) /* the queue is dropped */
        assert_int_equal(cake_store_put(writer, "ks", cake_key_u64(key), large, sizeof large, CAKE_NONE), 0);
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

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_wipe_is_dropped_before_what_it_has_taken),
        cmocka_unit_test(a_node_has_not_taken_yet_what_it_would_send),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
