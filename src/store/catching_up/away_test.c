/* What a replica brings that was away until the others had forgotten it. */
#include "store/cluster_test.h"

static void cut_off(cluster_t *cluster, uint32_t id, uint32_t except, bool is_cut)
{
    for (uint32_t other = 1; other <= 5; other++) {
        if (other != id && other != except)
            cake__world_cut_both(cluster->world, id, other, is_cut);
    }
}

/* Node 5 writes a document that nobody hears of. The others forget 5, and have dropped the tombstone of another one
 * since. So nobody can tell whether that of 5 was deleted, too, and it is kept. */
static void go_away(cluster_t *cluster, uint64_t ttl_ms, uint64_t seed)
{
    const cake_edit_t old = {.key = cake_key_str("a"), .value = "old", .len = 3, .ttl_ms = ttl_ms};
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    cake_store_stats_t stats;
    options.level = CAKE_NONE;
    cluster->options.forget_after_ms = 60000;
    cluster_open(cluster, 5, seed, NULL);
    assert_int_equal(put_text(cluster, 1, "other", "x", CAKE_ALL), 0);
    cut_off(cluster, 5, 0, true);
    assert_int_equal(cake_store_write(cluster->members[5].store, "ks", &old, 1, &options, NULL), 0);
    cluster_crash(cluster, 5);
    cake__world_run_for(cluster->world, SECOND_NS);
    assert_int_equal(cake_store_del(cluster->members[1].store, "ks", cake_key_str("other"), CAKE_QUORUM), 0);
    cake__world_run_for(cluster->world, 180 * SECOND_NS);
    assert_int_equal(cake_store_stats(cluster->members[1].store, &stats), 0);
    assert_int_equal(stats.tombstones, 0);
}

/* Node 5 first meets 1, which has missed what the others have acknowledged meanwhile. */
static void come_back(cluster_t *cluster, const char *expected)
{
    cake_store_stats_t stats;
    cake__world_cut_both(cluster->world, 5, 1, false);
    cluster_start(cluster, 5);
    cake__world_run_for(cluster->world, 10 * SECOND_NS);
    assert_int_equal(cake_store_stats(cluster->members[5].store, &stats), 0);
    assert_true(stats.repairs_finished > 0);
    cake__world_heal(cluster->world);
    cluster_wait(cluster, cluster_is_equal, 60000);
    for (int id = 1; id <= 5; id++)
        assert_text(cluster, id, "a", expected);
    cluster_close(cluster);
}

static void what_nobody_knows_of_is_kept(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    go_away(&cluster, 0, 641);
    come_back(&cluster, "old");
}

static void it_wins_over_no_later_write(void **state)
{
    (void)state;
    for (uint64_t ttl_ms = 0; ttl_ms <= 5000; ttl_ms += 5000) { /* also if its deadline came meanwhile */
        cluster_t cluster = {0};
        go_away(&cluster, ttl_ms, 642);
        cut_off(&cluster, 1, 5, true);
        assert_int_equal(put_text(&cluster, 2, "a", "new", CAKE_QUORUM), 0);
        come_back(&cluster, "new");
    }
}

static void it_wins_over_no_later_delete(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    go_away(&cluster, 0, 643);
    cut_off(&cluster, 1, 5, true);
    assert_int_equal(cake_store_del(cluster.members[2].store, "ks", cake_key_str("a"), CAKE_QUORUM), 0);
    come_back(&cluster, NULL);
}

typedef struct {
    int puts, resets;
} told_t;

static void on_change(void *arg, const cake_change_t *change)
{
    told_t *told = arg;
    told->puts += !change->is_reset && !change->is_delete;
    told->resets += change->is_reset;
}

static void no_watch_begins_anew_for_it(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cake_watch_options_t options = CAKE_WATCH_OPTIONS_INIT;
    cake_position_t position = {0};
    cake_watch_t *watch;
    told_t told;
    go_away(&cluster, 0, 644);
    options.keyspace = "ks";
    assert_int_equal(put_text(&cluster, 1, "b", "x", CAKE_QUORUM), 0);
    assert_int_equal(cake_store_watch_from(cluster.members[1].store, &options, on_change, &told, &watch), 0);
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_int_equal(cake_watch_position(watch, &position), 0);
    cake_watch_stop(watch);
    cake__world_heal(cluster.world);
    cluster_start(&cluster, 5);
    cluster_wait(&cluster, cluster_is_equal, 60000);
    options.position = cake__slice(position.data, position.len);
    for (int id = 1; id <= 4; id++) { /* node 5 cannot tell which writers are newer than the position */
        told = (told_t){0};
        assert_int_equal(cake_store_watch_from(cluster.members[id].store, &options, on_change, &told, &watch), 0);
        cake__world_run_for(cluster.world, 10 * SECOND_NS);
        assert_int_equal(told.puts, 1);
        assert_int_equal(told.resets, 0);
        cake_watch_stop(watch);
    }
    cake_position_free(&position);
    cluster_close(&cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(what_nobody_knows_of_is_kept),
        cmocka_unit_test(it_wins_over_no_later_write),
        cmocka_unit_test(it_wins_over_no_later_delete),
        cmocka_unit_test(no_watch_begins_anew_for_it),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
