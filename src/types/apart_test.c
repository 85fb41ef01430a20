/* The end of a set, where a node was cut off for longer than forget_after_ms. */
#include "store/cluster_test.h"
#include "types/types.h"

#define OUR cake_key_str("our")
#define OLD cake_key_str("old")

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

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_minority_ends_no_set),
        cmocka_unit_test(a_majority_does),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
