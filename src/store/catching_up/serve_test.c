/* Promises of sessions with this node as sender. */
#include "crdt/set.h"
#include "store/cluster_test.h"
#include "store/documents/keyspace.h"
#include "store/store.h"

static void lose_row(cluster_t *cluster, int id, const char *key)
{
    cake_storage_t *storage = cluster->members[id].storage;
    cake_write_t lost = {.kind = CAKE_WRITE_ERASE, .keyspace = cake__slice_str("ks"), .key = cake__slice_str(key)};
    const cake_batch_t batch = {.writes = &lost, .write_count = 1};
    assert_int_equal(cake__key_id(lost.key, &lost.id), 0);
    assert_int_equal(storage->ops->write(storage, &batch), 0);
}

static int count_missing(cluster_t *cluster, int id)
{
    int missing = 0;
    for (char key[2] = "a"; key[0] <= 'z'; key[0]++) {
        cake_doc_t *doc = NULL;
        missing += cake_store_get(cluster->members[id].store, "ks", cake_key_str(key), &doc) != 0;
        cake_doc_free(doc);
    }
    return missing;
}

static bool has_two_the_rest(void *arg)
{
    return count_missing(arg, 2) == 2;
}

/* The disk of node 1 has lost two rows that its set still knows, and no other replica has them. */
static void a_lost_row_holds_up_no_other(void **state)
{
    (void)state;
    for (uint32_t chunk_records = 0; chunk_records <= 4; chunk_records++) {
        cluster_t cluster = {.options.chunk_records = chunk_records};
        cluster_open(&cluster, 2, 1, NULL);
        cluster_wait(&cluster, cluster_takes_levels, 30000);
        assert_int_equal(put_text(&cluster, 1, "first", "1", CAKE_ALL), 0);
        cake__world_cut_both(cluster.world, 1, 2, true);
        for (char key[2] = "a"; key[0] <= 'z'; key[0]++)
            assert_int_equal(put_text(&cluster, 1, key, "1", CAKE_NONE), 0);
        lose_row(&cluster, 1, "f");
        lose_row(&cluster, 1, "z");
        cake__world_run_for(cluster.world, 30 * SECOND_NS);
        cake__world_heal(cluster.world);
        cluster_wait(&cluster, has_two_the_rest, 30000);
        assert_false(cluster_is_equal(&cluster)); /* and node 2 does not take itself for equal */
        cluster_close(&cluster);
    }
}

static cake_store_stats_t stats_of(cluster_t *cluster, int id)
{
    cake_store_stats_t stats;
    assert_int_equal(cake_store_stats(cluster->members[id].store, &stats), 0);
    return stats;
}

static bool has_repaired(void *arg)
{
    return stats_of(arg, 2).repairs_finished > 0;
}

/* Node 2 has more ids to ask about than one question takes, and no ranges. The walk of node 1 takes longer than it lets
 * a request wait. */
static void no_question_is_lost_during_a_long_walk(void **state)
{
    (void)state;
    static char keys[5000][8];
    static cake_item_t items[5000];
    cluster_t cluster = {.options.forget_after_ms = 30000};
    cake__held_t *keyspace;
    refusing_t refusing;
    cluster_open(&cluster, 2, 2, NULL);
    cluster_cut_off(&cluster, 2, true);
    for (int i = 0; i < 5000; i++) {
        snprintf(keys[i], sizeof keys[i], "%d", i);
        items[i] = (cake_item_t){cake_key_str(keys[i]), "v", 1};
    }
    assert_int_equal(cake_store_put_many(cluster.members[2].store, "ks", items, 5000, CAKE_NONE), 0);
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_int_equal(cake_store_del(cluster.members[1].store, "ks", cake_key_str("a"), CAKE_NONE), 0);
    cake__world_run_for(cluster.world, 100 * SECOND_NS);
    assert_int_equal(stats_of(&cluster, 1).tombstones, 0);
    assert_int_equal(cake__keyspace_find(cluster.members[1].store, cake__slice_str("ks"), false, &keyspace), 0);
    keyspace->set->repair.least_bits = 12; /* 64 steps */
    cake__host_slow(cluster.members[1].host, 80 * CAKE_NS_PER_MS);
    refuse_documents(cluster.members[1].storage, &refusing, CAKE_ENOSPC); /* else it has the documents first */
    cake__world_heal(cluster.world);
    cluster_wait(&cluster, has_repaired, 120000);
    cake__host_slow(cluster.members[1].host, 0);
    cluster_close(&cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_lost_row_holds_up_no_other),
        cmocka_unit_test(no_question_is_lost_during_a_long_walk),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
