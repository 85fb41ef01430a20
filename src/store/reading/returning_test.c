/* Promises of reads at a level beside a replica that was away, and does not know it yet: it still has a document whose
 * tombstone the others have dropped.
 * ctest: no-tsan: one thread */
#include "store/cluster_test.h"

typedef enum { STANDS_STILL, IS_CUT_OFF, IS_DEAD, WAYS } way_t;

static void note_found(const cake_result_t *result, void *found)
{
    if (result->err != 0)
        return;
    cake_doc_free(result->docs[0]);
    *(int *)found += 1;
}

/* Node 3 is away. It is forgotten by command, or else after forget_after_ms. */
static void delete_without_3(cluster_t *cluster, way_t way, bool is_by_command, bool was_dropped, uint64_t seed)
{
    cluster->options.forget_after_ms = is_by_command ? 0 : 60000;
    cluster_open(cluster, 3, seed, NULL);
    cluster_wait(cluster, cluster_takes_levels, 30000);
    if (was_dropped) /* once: who knows nothing of the document answers with that */
        assert_int_equal(cake_store_drop(cluster->members[1].store, "ks", NULL, NULL), 0);
    assert_int_equal(put_text(cluster, 1, "k", "old", CAKE_ALL), 0);
    if (way == STANDS_STILL)
        cake__host_pause(cluster->members[3].host);
    else if (way == IS_DEAD)
        cluster_crash(cluster, 3);
    cluster_cut_off(cluster, 3, way == IS_CUT_OFF);
    cake__world_run_for(cluster->world, 20 * SECOND_NS);
    if (is_by_command)
        assert_int_equal(cake_store_forget(cluster->members[1].store, 3), 0);
    assert_int_equal(cake_store_del(cluster->members[1].store, "ks", cake_key_str("k"), CAKE_QUORUM), 0);
    cake__world_run_for(cluster->world, 70 * SECOND_NS);
    if (way == STANDS_STILL)
        cake__host_resume(cluster->members[3].host);
    else if (way == IS_DEAD)
        cluster_start(cluster, 3);
    cake__world_heal(cluster->world);
}

/* Reads begin all the time, until node 3 has caught up. */
static int count_found(cluster_t *cluster, int id, cake_consistency_t level)
{
    int found = 0;
    for (int i = 0; i < 20000 && !cluster_is_equal(cluster); i++) {
        cake_store_t *store = cluster->members[id].store;
        assert_int_equal(cake_store_get_at_async(store, "ks", cake_key_str("k"), level, note_found, &found), 0);
        cake__world_run_for(cluster->world, SECOND_NS / 1000);
    }
    cake__world_run_for(cluster->world, 3 * SECOND_NS);
    assert_true(cluster_is_equal(cluster));
    return found;
}

static void no_level_reads_what_was_deleted(void **state)
{
    (void)state;
    static const cake_consistency_t levels[] = {CAKE_ONE, CAKE_TWO, CAKE_QUORUM, CAKE_LOCAL_QUORUM, CAKE_ALL};
    for (uint64_t seed = 0; seed < CAKE_COUNT_OF(levels) * WAYS * 4; seed++) {
        cluster_t cluster = {0};
        delete_without_3(&cluster, (way_t)(seed % WAYS), seed % 2 == 0, seed % 7 < 3, seed + 1);
        assert_int_equal(count_found(&cluster, seed % 4 < 2 ? 3 : 1, levels[seed % CAKE_COUNT_OF(levels)]), 0);
        cluster_close(&cluster);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(no_level_reads_what_was_deleted),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
