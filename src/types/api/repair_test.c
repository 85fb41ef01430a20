/* Clearing a set where others cannot hear of it, until a repair tells them. */
#include "store/cluster_test.h"
#include "types/api/handle.h"

#define OUR cake_key_str("our")

static cake_types_t *types_of(cluster_t *cluster, int id)
{
    cake_types_t *types;
    assert_int_equal(cake_types_open(cluster->members[id].store, "ks", NULL, &types), 0);
    return types;
}

/* Node 3 clears the set while it is cut off, with a member that it has not seen, and is forgotten. Then the others add
 * another one, and drop a tombstone that node 3 has not seen. is_full: the disk of node 3 takes the clearing, and
 * nothing more until it comes back. */
static void clear_apart(uint64_t seed, bool is_full)
{
    cluster_t cluster = {.options.chunk_records = 1};
    refusing_t refusing;
    cake_store_stats_t stats;
    cluster_open(&cluster, 3, seed, NULL);
    assert_int_equal(cake_set_add(types_of(&cluster, 1), OUR, cake_key_str("old"), CAKE_ALL), 0);
    cluster_cut_off(&cluster, 3, true);
    assert_int_equal(cake_set_add(types_of(&cluster, 2), OUR, cake_key_str("unseen"), CAKE_NONE), 0);
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_int_equal(cake_set_clear(types_of(&cluster, 3), OUR, CAKE_NONE), 0);
    refuse_documents(cluster.members[3].storage, &refusing, is_full ? CAKE_ENOSPC : 0);
    cake__world_run_for(cluster.world, 2 * SECOND_NS);
    assert_int_equal(cake_set_add(types_of(&cluster, 1), OUR, cake_key_str("new"), CAKE_QUORUM), 0);
    assert_int_equal(put_text(&cluster, 1, "c", "value", CAKE_QUORUM), 0);
    assert_int_equal(cake_store_del(cluster.members[1].store, "ks", cake_key_str("c"), CAKE_QUORUM), 0);
    while (cake_store_forget(cluster.members[1].store, 3) == CAKE_EBUSY)
        cake__world_run_for(cluster.world, SECOND_NS);
    cake__world_run_for(cluster.world, 60 * SECOND_NS);
    refusing.err = 0;
    cluster_cut_off(&cluster, 3, false);
    cake__world_run_for(cluster.world, 120 * SECOND_NS);
    assert_int_equal(cake_store_stats(cluster.members[3].store, &stats), 0);
    assert_true(stats.repairs_finished > 0);
    assert_true(cluster_is_equal(&cluster));
    for (int id = 1; id <= 3; id++) {
        assert_int_equal(cake_set_has(types_of(&cluster, id), OUR, cake_key_str("new")), 0);
        assert_int_equal(cake_set_has(types_of(&cluster, id), OUR, cake_key_str("old")), CAKE_ENOTFOUND);
        assert_int_equal(cake_set_has(types_of(&cluster, id), OUR, cake_key_str("unseen")), CAKE_ENOTFOUND);
    }
    cluster_close(&cluster);
}

static void what_was_cleared_apart_is_gone_everywhere(void **state)
{
    (void)state;
    clear_apart(916, false);
    clear_apart(911, true);
}

/* Node 3 has the counter in memory, and hears nothing of its end until not even the wipe is left. */
static void a_counter_that_a_repair_has_removed_is_gone(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    int64_t value;
    cluster_open(&cluster, 3, 5, NULL);
    cake_types_t *here = types_of(&cluster, 1), *away = types_of(&cluster, 3);
    assert_int_equal(cake_counter_add(here, OUR, 10, CAKE_ALL, NULL), 0);
    assert_int_equal(cake_counter_add(away, OUR, 100, CAKE_ALL, NULL), 0);
    cluster_cut_off(&cluster, 3, true);
    assert_int_equal(cake_types_expire(here, CAKE_COUNTER, OUR, 1000, CAKE_NONE), 0);
    while (cake_store_forget(cluster.members[1].store, 3) == CAKE_EBUSY)
        cake__world_run_for(cluster.world, SECOND_NS);
    cake__world_run_for(cluster.world, 200 * SECOND_NS);
    cluster_cut_off(&cluster, 3, false);
    cake__world_run_for(cluster.world, 120 * SECOND_NS);
    assert_int_equal(cake_counter_get(types_of(&cluster, 3), OUR, &value), CAKE_ENOTFOUND);
    assert_int_equal(cake_counter_add(away, OUR, 1, CAKE_ALL, &value), 0);
    assert_int_equal(value, 1);
    assert_int_equal(cake_counter_get(here, OUR, &value), 0);
    assert_int_equal(value, 1);
    cluster_close(&cluster);
}

static void add_many(cake_types_t *types, const char *set, int from, int to)
{
    char name[16];
    for (int i = from; i < to; i++) {
        snprintf(name, sizeof name, "%d", i);
        assert_int_equal(cake_set_add(types, cake_key_str(set), cake_key_str(name), CAKE_NONE), 0);
    }
}

static void on_cleared(const cake_result_t *result, void *arg)
{
    assert_int_equal(result->err, 0);
    ++*(int *)arg;
}

static bool are_cleared(void *arg)
{
    return *(const int *)arg == 2;
}

/* Two sets are cleared at once, and the disk refuses the first step of that. In the next one the first set, with its
 * lease, is as large as a step. */
static void a_set_is_cleared_after_the_disk_has_refused_it(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    refusing_t refusing;
    int cleared = 0;
    uint64_t size;
    cluster_open(&cluster, 1, 913, NULL);
    cake_types_t *types = types_of(&cluster, 1);
    refuse_documents(cluster.members[1].storage, &refusing, 0);
    add_many(types, "a", 0, 10);
    add_many(types, "b", 0, 10);
    assert_int_equal(cake_types_expire(types, CAKE_SET, cake_key_str("a"), 3600000, CAKE_NONE), 0);
    assert_int_equal(cake_set_clear_async(types, cake_key_str("a"), CAKE_NONE, on_cleared, &cleared), 0);
    assert_int_equal(cake_set_clear_async(types, cake_key_str("b"), CAKE_NONE, on_cleared, &cleared), 0);
    uint64_t until_ns = cake__world_now_ns(cluster.world) + SECOND_NS;
    assert_true(cake__world_run_until(cluster.world, are_cleared, &cleared, until_ns));
    refusing.err = CAKE_ENOSPC;
    cake__world_run_for(cluster.world, SECOND_NS / 100);
    refusing.err = 0;
    add_many(types, "a", 10, 499);
    cake__world_run_for(cluster.world, 120 * SECOND_NS);
    assert_int_equal(cake_set_size(types, cake_key_str("a"), &size), 0);
    assert_int_equal(size, 489);
    assert_int_equal(cake_set_size(types, cake_key_str("b"), &size), 0);
    assert_int_equal(size, 0);
    cluster_close(&cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(what_was_cleared_apart_is_gone_everywhere),
        cmocka_unit_test(a_set_is_cleared_after_the_disk_has_refused_it),
        cmocka_unit_test(a_counter_that_a_repair_has_removed_is_gone),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
