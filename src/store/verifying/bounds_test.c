/* Tests of the verification of replicas that never have the same writes at the same time. */
#include "store/verifying/damage_test.h"

#include <stdlib.h>

typedef struct {
    cluster_t *cluster;
    int id, written;
    bool is_over;
} writer_t;

static void on_written(const cake_result_t *result, void *arg)
{
}

/* Overwrites and deletes the keys from k100 on, 200 times per second. */
static void write_again(void *arg)
{
    writer_t *writer = arg;
    cake_store_t *store = writer->cluster->members[writer->id].store;
    char key[16];
    if (writer->is_over)
        return;
    snprintf(key, sizeof key, "k%d", 100 + (int)(cake__mix64((uint64_t)writer->written++ * 4 + writer->id) % 400));
    const int err = writer->written % 3 == 0
                        ? cake_store_del_async(store, "ks", cake_key_str(key), CAKE_NONE, on_written, NULL)
                        : cake_store_put_async(store, "ks", cake_key_str(key), "v", 1, CAKE_NONE, on_written, NULL);
    assert_int_equal(err, 0);
    cake__world_at(writer->cluster->world, cake__world_now_ns(writer->cluster->world) + SECOND_NS / 200, write_again,
                   writer);
}

/* All links are slow, so some write is always on its way. */
static void start_writers(cluster_t *cluster, writer_t writers[3])
{
    for (int id = 1; id <= 3; id++) {
        cake__world_slow_link(cluster->world, id, id % 3 + 1, SECOND_NS / 20);
        cake__world_slow_link(cluster->world, id % 3 + 1, id, SECOND_NS / 50);
        writers[id - 1] = (writer_t){cluster, id};
        write_again(&writers[id - 1]);
    }
    cake__world_run_for(cluster->world, SECOND_NS / 4);
}

static void stop_writers(cluster_t *cluster, writer_t writers[3])
{
    for (int i = 0; i < 3; i++)
        writers[i].is_over = true;
    cluster_wait(cluster, cluster_is_equal, 20000);
}

static void assert_no_damage(cluster_t *cluster, int id)
{
    found_t found;
    const cake_verify_report_t report = verify(cluster, id, false, &found);
    assert_int_equal(found.count, 0);
    assert_int_equal(report.not_compared, 0);
    assert_int_equal(report.ranges_different, 0);
}

static void steady_writes_are_no_damage(void **state)
{
    cluster_t cluster = {0};
    writer_t writers[3];
    open_filled(&cluster, 3, 1);
    start_writers(&cluster, writers);
    for (int round = 0; round < 6; round++)
        assert_no_damage(&cluster, round % 3 + 1);
    stop_writers(&cluster, writers);
    cluster_close(&cluster);
}

/* The node loads its set without the lost row, so only the comparison with a replica finds the damage. */
static void damage_is_repaired_under_steady_writes(void **state)
{
    for (int verifier = 1; verifier <= 2; verifier++) {
        cluster_t cluster = {0};
        writer_t writers[3];
        found_t found;
        open_filled(&cluster, 3, 2);
        cluster_crash(&cluster, 2);
        lose_row(&cluster, 2, "k7");
        cluster_start(&cluster, 2);
        cluster_wait(&cluster, cluster_has_joined, 20000);
        start_writers(&cluster, writers);
        const cake_verify_report_t report = verify(&cluster, verifier, false, &found);
        assert_int_equal(report.not_compared, 0);
        assert_int_equal(report.different, 1);
        assert_int_equal(report.healed, 1);
        assert_string_equal(found.last_key, "k7");
        stop_writers(&cluster, writers);
        assert_text(&cluster, 2, "k7", "value");
        cluster_close(&cluster);
    }
}

typedef struct {
    cluster_t cluster;
    refusing_t disk;
    bool drops;
} delay_t;

static void accept_documents(void *delay)
{
    ((delay_t *)delay)->disk.err = 0;
}

static void write_on_node_3(void *arg)
{
    delay_t *delay = arg;
    cake_store_t *store = delay->cluster.members[3].store;
    const int err = delay->drops
                        ? cake_store_drop_async(store, "ks", NULL, on_written, NULL)
                        : cake_store_put_async(store, "ks", cake_key_str("new"), "v", 1, CAKE_NONE, on_written, NULL);
    assert_int_equal(err, 0);
    cake__world_at(delay->cluster.world, cake__world_now_ns(delay->cluster.world) + SECOND_NS, accept_documents, delay);
}

/* Node 3 writes at one of many moments during the verification. The disk of either the verifying node or the other
 * replica accepts that write a second later. */
static void a_write_on_its_way_is_no_damage(void **state)
{
    for (unsigned variant = 0; variant < 4 * 12; variant++) {
        delay_t delay = {.drops = variant % 4 < 2};
        cluster_t *cluster = &delay.cluster;
        cluster_open(cluster, 3, 3, NULL);
        assert_int_equal(put_text(cluster, 3, "old", "value", CAKE_ALL), 0);
        cake__world_run_for(cluster->world, 10 * SECOND_NS);
        cake__world_slow_link(cluster->world, 1, 2, SECOND_NS / 20);
        cake__world_slow_link(cluster->world, 2, 1, SECOND_NS / 20);
        refuse_documents(cluster->members[1 + variant % 2].storage, &delay.disk, CAKE_ENOSPC);
        cake__world_at(cluster->world, cake__world_now_ns(cluster->world) + variant / 4 * SECOND_NS / 50,
                       write_on_node_3, &delay);
        assert_no_damage(cluster, 1);
        cluster_close(cluster);
    }
}

/* An expired document is a tombstone in the set, but keeps its row, so the first pass over the storage suspects it. */
static void many_expired_documents_hide_no_damage(void **state)
{
    enum { BATCH = 1000, BATCHES = 66 };
    static char keys[BATCH][16];
    static cake_edit_t edits[BATCH];
    cluster_t cluster = {0};
    found_t found;
    open_filled(&cluster, 2, 4);
    cluster_crash(&cluster, 2); /* The tombstones stay while a replica is down. */
    for (int i = 0; i < BATCH * BATCHES; i++) {
        snprintf(keys[i % BATCH], sizeof *keys, "brief %d", i);
        edits[i % BATCH] = (cake_edit_t){cake_key_str(keys[i % BATCH]), "v", 1, .ttl_ms = 1000};
        if (i % BATCH == BATCH - 1)
            assert_int_equal(cake_store_write(cluster.members[1].store, "ks", edits, BATCH, NULL, NULL), 0);
    }
    cake__world_run_for(cluster.world, 30 * SECOND_NS);
    lose_row(&cluster, 1, "k7");
    const cake_verify_report_t report = verify(&cluster, 1, true, &found);
    assert_int_equal(report.missing, 1);
    assert_int_equal(found.count, 1);
    cluster_close(&cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(steady_writes_are_no_damage),
        cmocka_unit_test(damage_is_repaired_under_steady_writes),
        cmocka_unit_test(a_write_on_its_way_is_no_damage),
        cmocka_unit_test(many_expired_documents_hide_no_damage),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
