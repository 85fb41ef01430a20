/* The end of a set, where a node was cut off for longer than forget_after_ms. */
#include "store/cluster_test.h"
#include "types/api/handle.h"

#define OUR   cake_key_str("our")
#define OLD   cake_key_str("old")
#define APART cake_key_str("apart")

static cake_types_t *types_of(cluster_t *cluster, int id)
{
    cake_types_t *types;
    assert_int_equal(cake_types_open(cluster->members[id].store, "ks", NULL, &types), 0);
    return types;
}

static void cut_off_before_the_end(cluster_t *cluster, uint64_t seed)
{
    cluster->options.forget_after_ms = 30000;
    cluster_open(cluster, 3, seed, NULL);
    assert_int_equal(cake_set_add(types_of(cluster, 1), OUR, OLD, CAKE_ALL), 0);
    assert_int_equal(cake_types_expire(types_of(cluster, 1), CAKE_SET, OUR, 20000, CAKE_ALL), 0);
    cluster_cut_off(cluster, 3, true);
}

static void come_back(cluster_t *cluster)
{
    cake__world_heal(cluster->world);
    if (cluster->members[3].store == NULL)
        cluster_start(cluster, 3);
    cake__world_run_for(cluster->world, 40 * SECOND_NS);
    assert_true(cluster_is_equal(cluster));
}

static void all_have(cluster_t *cluster, cake_key_t member, int expected)
{
    for (int id = 1; id <= 3; id++)
        assert_int_equal(cake_set_has(types_of(cluster, id), OUR, member), expected);
}

/* Node 3 cannot know that the others have put the end off. */
static void a_minority_ends_no_set(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cut_off_before_the_end(&cluster, 930);
    assert_int_equal(cake_types_expire(types_of(&cluster, 1), CAKE_SET, OUR, 0, CAKE_QUORUM), 0);
    cake__world_run_for(cluster.world, 150 * SECOND_NS);
    cake__world_heal(cluster.world);
    cluster_wait(&cluster, cluster_is_equal, 60000);
    for (int id = 1; id <= 3; id++)
        assert_int_equal(cake_set_has(types_of(&cluster, id), OUR, OLD), 0);
    cluster_close(&cluster);
}

static void a_majority_does(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cake_store_stats_t stats;
    cut_off_before_the_end(&cluster, 931);
    cake__world_run_for(cluster.world, 150 * SECOND_NS);
    assert_int_equal(cake_store_stats(cluster.members[1].store, &stats), 0);
    assert_true(stats.tombstones_purged > 0);
    cake__world_heal(cluster.world);
    cluster_wait(&cluster, cluster_is_equal, 60000);
    for (int id = 1; id <= 3; id++)
        assert_int_equal(cake_set_has(types_of(&cluster, id), OUR, OLD), CAKE_ENOTFOUND);
    cluster_close(&cluster);
}

/* The others have ended it, and dropped their wipe. Who repairs first depends on the seed. */
static void what_only_the_forgotten_had_ends_too(void **state)
{
    (void)state;
    for (uint64_t seed = 932; seed < 938; seed++) {
        cluster_t cluster = {0};
        cut_off_before_the_end(&cluster, seed);
        assert_int_equal(cake_set_add(types_of(&cluster, 3), OUR, APART, CAKE_NONE), 0);
        cake__world_run_for(cluster.world, 150 * SECOND_NS);
        assert_int_equal(cake_set_add(types_of(&cluster, 1), OUR, cake_key_str("anew"), CAKE_QUORUM), 0);
        if (seed % 3 == 0)
            cluster_crash(&cluster, 3);
        come_back(&cluster);
        all_have(&cluster, APART, CAKE_ENOTFOUND);
        all_have(&cluster, cake_key_str("anew"), 0);
        cluster_close(&cluster);
    }
}

static void so_does_what_it_has_added(void **state)
{
    (void)state;
    for (uint64_t seed = 938; seed < 944; seed++) {
        cluster_t cluster = {.options.forget_after_ms = 30000};
        int64_t value;
        cluster_open(&cluster, 3, seed, NULL);
        cake_types_t *types = types_of(&cluster, 3);
        assert_int_equal(cake_counter_add(types, OUR, 5, CAKE_ALL, NULL), 0);
        assert_int_equal(cake_types_expire(types, CAKE_COUNTER, OUR, 20000, CAKE_ALL), 0);
        cluster_cut_off(&cluster, 3, true);
        assert_int_equal(cake_counter_add(types, OUR, 1, CAKE_NONE, NULL), 0);
        cake__world_run_for(cluster.world, 150 * SECOND_NS);
        come_back(&cluster);
        assert_int_equal(cake_counter_get(types, OUR, &value), CAKE_ENOTFOUND);
        assert_int_equal(cake_counter_get(types_of(&cluster, 1), OUR, &value), CAKE_ENOTFOUND);
        cluster_close(&cluster);
    }
}

/* Nothing is left of the lease either, but the old member tells that the set has not ended. */
static void but_not_if_the_end_was_taken_away(void **state)
{
    (void)state;
    for (uint64_t seed = 944; seed < 948; seed++) {
        cluster_t cluster = {0};
        cut_off_before_the_end(&cluster, seed);
        assert_int_equal(cake_set_add(types_of(&cluster, 3), OUR, APART, CAKE_NONE), 0);
        assert_int_equal(cake_types_expire(types_of(&cluster, 1), CAKE_SET, OUR, 0, CAKE_QUORUM), 0);
        cake__world_run_for(cluster.world, 40 * SECOND_NS);
        assert_int_equal(cake_store_del(cluster.members[1].store, "ks", OLD, CAKE_QUORUM), 0);
        cake__world_run_for(cluster.world, 110 * SECOND_NS);
        come_back(&cluster);
        all_have(&cluster, APART, 0);
        all_have(&cluster, OLD, 0);
        cluster_close(&cluster);
    }
}

/* What node 2 has said before it put the end off arrives after that end. */
static void a_slow_line_ends_no_set(void **state)
{
    (void)state;
    for (uint64_t ttl_ms = 20000; ttl_ms < 23000; ttl_ms += 500) {
        cluster_t cluster = {.options.sync_interval_ms = 1000};
        cluster_open(&cluster, 2, 932, NULL);
        assert_int_equal(cake_set_add(types_of(&cluster, 1), OUR, OLD, CAKE_ALL), 0);
        assert_int_equal(cake_types_expire(types_of(&cluster, 1), CAKE_SET, OUR, ttl_ms, CAKE_ALL), 0);
        cake__world_run_for(cluster.world, 15 * SECOND_NS);
        cake__world_slow_link(cluster.world, 2, 1, 2 * SECOND_NS);
        cake__world_run_for(cluster.world, (ttl_ms - 15200) * CAKE_NS_PER_MS);
        assert_int_equal(cake_types_expire(types_of(&cluster, 2), CAKE_SET, OUR, 0, CAKE_NONE), 0);
        cake__world_run_for(cluster.world, 5 * SECOND_NS);
        cake__world_heal(cluster.world);
        cake__world_run_for(cluster.world, 30 * SECOND_NS);
        for (int id = 1; id <= 2; id++)
            assert_int_equal(cake_set_has(types_of(&cluster, id), OUR, OLD), 0);
        cluster_close(&cluster);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_minority_ends_no_set),
        cmocka_unit_test(a_majority_does),
        cmocka_unit_test(what_only_the_forgotten_had_ends_too),
        cmocka_unit_test(so_does_what_it_has_added),
        cmocka_unit_test(but_not_if_the_end_was_taken_away),
        cmocka_unit_test(a_slow_line_ends_no_set),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
