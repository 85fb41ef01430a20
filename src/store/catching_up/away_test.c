/* What a replica brings that was away until the others had forgotten it. */
#include "store/cluster_test.h"
#include "store/documents/keyspace.h"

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

static bool node_4_counts(void *arg)
{
    const cake_store_t *store = ((cluster_t *)arg)->members[4].store;
    return !cake__settle_is_outside(store) && store->settling->is_settled[CAKE__EVERYWHERE];
}

static bool node_4_hears_5(void *arg)
{
    const cake__peer_t *peer = cake__peer_find(((cluster_t *)arg)->members[4].store, 5);
    return cake__peer_is_there(peer) && cake__peer_is_outside(peer);
}

/* The document has some 48 s left. */
static void forget_two(cluster_t *cluster)
{
    const cake_edit_t edit = {.key = cake_key_str("a"), .value = "old", .len = 3, .ttl_ms = 300000};
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    options.level = CAKE_QUORUM;
    *cluster = (cluster_t){.options = {.forget_after_ms = 200000, .chunk_records = 1}};
    cluster_open(cluster, 5, 645, NULL);
    assert_int_equal(cake_store_write(cluster->members[1].store, "ks", &edit, 1, &options, NULL), 0);
    assert_int_equal(put_text(cluster, 1, "other", "x", CAKE_ALL), 0);
    cake__world_run_for(cluster->world, 2 * SECOND_NS);
    cut_off(cluster, 4, 0, true);
    cut_off(cluster, 5, 0, true);
    assert_int_equal(cake_store_del(cluster->members[1].store, "ks", cake_key_str("other"), CAKE_QUORUM), 0);
    for (uint64_t key = 0; key < 50; key++)
        assert_int_equal(cake_store_put(cluster->members[2].store, "ks", cake_key_u64(key), "", 0, CAKE_QUORUM), 0);
    cake__world_run_for(cluster->world, 250 * SECOND_NS);
}

/* Nodes 4 and 5 were forgotten. Node 4 is back, and 1 is cut off. Node 5 reaches only 4, and is long in catching up. */
static void come_back_in_turn(cluster_t *cluster)
{
    forget_two(cluster);
    cut_off(cluster, 4, 5, false);
    cluster_wait(cluster, node_4_counts, 20000);
    cake__world_run_for(cluster->world, 5 * SECOND_NS);
    cut_off(cluster, 1, 0, true);
    cake__world_cut_both(cluster->world, 4, 5, false);
    cake__world_slow_link(cluster->world, 5, 4, SECOND_NS / 4);
    cluster_wait(cluster, node_4_hears_5, 20000);
}

/* Node 5 has got the extension of 4, and meets 1, which has seen the document expire. */
static void meet_after_deadline(cluster_t *cluster, bool has_majority)
{
    cake_store_stats_t stats;
    cake__world_run_for(cluster->world, 2 * SECOND_NS);
    cut_off(cluster, 5, 0, true);
    cake__world_run_for(cluster->world, 45 * SECOND_NS);
    assert_text(cluster, 5, "a", "old");
    assert_int_equal(cake_store_stats(cluster->members[1].store, &stats), 0);
    assert_int_equal(stats.tombstones_purged, 2);
    if (has_majority) {
        cake__world_cut_both(cluster->world, 1, 2, false);
        cake__world_cut_both(cluster->world, 1, 3, false);
        cake__world_run_for(cluster->world, 5 * SECOND_NS);
    }
    cake__world_cut_both(cluster->world, 1, 5, false);
    cake__world_run_for(cluster->world, 20 * SECOND_NS);
    cake__world_heal(cluster->world);
    cluster_wait(cluster, cluster_is_equal, 60000);
}

static void what_a_quorum_has_extended_is_not_ended_by_a_node_that_has_missed_it(void **state)
{
    (void)state;
    cluster_t cluster;
    const cake_write_options_t options = {sizeof options, CAKE_QUORUM, 0};
    come_back_in_turn(&cluster);
    assert_int_equal(cake_store_expire(cluster.members[4].store, "ks", cake_key_str("a"), 0, &options, NULL), 0);
    meet_after_deadline(&cluster, false);
    for (int id = 1; id <= 5; id++)
        assert_text(&cluster, id, "a", "old");
    cluster_close(&cluster);
}

static void on_done(const cake_result_t *result, void *err)
{
    *(int *)err = result->err;
}

/* The call is ready to wait until long after the repair. */
static void nor_is_an_extension_on_its_way_to_a_quorum(void **state)
{
    (void)state;
    cluster_t cluster;
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    int err = 1;
    options.level = CAKE_QUORUM;
    options.timeout_ms = 200000;
    come_back_in_turn(&cluster);
    cut_off(&cluster, 4, 5, true);
    cake_store_t *writer = cluster.members[4].store;
    assert_int_equal(cake_store_expire_async(writer, "ks", cake_key_str("a"), 0, &options, on_done, &err), 0);
    meet_after_deadline(&cluster, true);
    cake__world_run_for(cluster.world, 10 * SECOND_NS);
    assert_true(err <= 0);
    for (int id = 1; id <= 5; id++)
        assert_text(&cluster, id, "a", "old");
    cluster_close(&cluster);
}

static void put_many(cluster_t *cluster, int id, uint64_t from, cake_consistency_t level)
{
    for (uint64_t key = from; key < from + 50; key++)
        assert_int_equal(cake_store_put(cluster->members[id].store, "ks", cake_key_u64(key), "", 0, level), 0);
}

/* Nodes 4 and 5 were forgotten, with a document that only they have. Node 1 has dropped a tombstone since, and is cut
 * off. Then 4 is back, and extends the document; for 5 it ends. */
static cake__held_t *extend_what_1_has_never_seen(cluster_t *cluster, uint64_t deletes, cake_dot_t *dot)
{
    cake_edit_t edit = {.key = cake_key_str("other"), .value = "old", .len = 3, .ttl_ms = 270000};
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    cake__held_t *ks;
    cake_doc_t *doc;
    *cluster = (cluster_t){.options = {.forget_after_ms = 200000, .chunk_records = 1}};
    cluster_open(cluster, 5, 645, NULL);
    for (int id = 2; id <= 5; id++)
        cluster->members[id].store->options.tombstone_min_age_ms = 3600000;
    options.level = CAKE_ALL;
    assert_int_equal(cake_store_write(cluster->members[1].store, "ks", &edit, 1, &options, NULL), 0);
    cut_off(cluster, 4, 5, true);
    cut_off(cluster, 5, 4, true);
    edit = (cake_edit_t){.key = cake_key_str("a"), .value = "old", .len = 3, .ttl_ms = 280000};
    options.level = CAKE_NONE;
    assert_int_equal(cake_store_write(cluster->members[5].store, "ks", &edit, 1, &options, NULL), 0);
    assert_int_equal(cake_store_get(cluster->members[5].store, "ks", edit.key, &doc), 0);
    *dot = cake_doc_dot(doc);
    cake_doc_free(doc);
    cake__world_run_for(cluster->world, 2 * SECOND_NS);
    assert_int_equal(cake_store_del(cluster->members[1].store, "ks", cake_key_str("other"), CAKE_QUORUM), 0);
    for (uint64_t key = 100; key < 100 + deletes; key++) /* 5 will not get all of these before the extension */
        assert_int_equal(cake_store_del(cluster->members[1 + key % 3].store, "ks", cake_key_u64(key), CAKE_QUORUM), 0);
    cake__world_run_for(cluster->world, 250 * SECOND_NS);
    assert_int_equal(cluster->members[1].store->stats.tombstones_purged, 1 + deletes);
    assert_int_equal(cake__keyspace_find(cluster->members[1].store, cake__slice_str("ks"), false, &ks), 0);
    cut_off(cluster, 1, 0, true);
    cut_off(cluster, 5, 0, true);
    put_many(cluster, 5, 0, CAKE_NONE);
    cake__world_cut_both(cluster->world, 4, 2, false);
    cake__world_cut_both(cluster->world, 4, 3, false);
    cluster_wait(cluster, node_4_counts, 20000);
    options.level = CAKE_QUORUM;
    assert_int_equal(cake_store_expire(cluster->members[4].store, "ks", edit.key, 0, &options, NULL), 0);
    put_many(cluster, 4, 50, CAKE_QUORUM);
    cake__world_run_for(cluster->world, 30 * SECOND_NS);
    assert_text(cluster, 5, "a", NULL);
    return ks;
}

/* Node 1 drops the document as it comes from 5, in a repair that does not end before 5 has got the extension. */
static void drop_on_arrival(bool breaks_off)
{
    cluster_t cluster;
    cake_dot_t dot;
    const cake__held_t *ks = extend_what_1_has_never_seen(&cluster, breaks_off ? 60 : 0, &dot);
    cake__world_cut_both(cluster.world, 1, 5, false);
    cake__world_slow_link(cluster.world, 5, 1, SECOND_NS / 5);
    for (int i = 0; i < 300 && !cake__context_contains(cake__keyspace_context(ks), dot); i++)
        cake__world_run_for(cluster.world, SECOND_NS / 10);
    assert_true(cake__context_contains(cake__keyspace_context(ks), dot));
    cake__world_cut_both(cluster.world, 1, 5, breaks_off);
    cake__world_cut_both(cluster.world, 4, 5, false);
    cake__world_slow_link(cluster.world, 5, 4, SECOND_NS / 10);
    cake_doc_t *doc = NULL;
    for (int i = 0; i < 300 && cake_store_get(cluster.members[5].store, "ks", cake_key_str("a"), &doc) != 0; i++)
        cake__world_run_for(cluster.world, SECOND_NS / 10);
    assert_non_null(doc);
    cake_doc_free(doc);
    assert_int_equal(cluster.members[1].store->stats.repairs_finished, 0);
    cake__world_cut_both(cluster.world, 4, 5, true);
    cake__world_run_for(cluster.world, breaks_off ? 10 * SECOND_NS : 0);
    cake__world_cut_both(cluster.world, 1, 5, false);
    cake__world_run_for(cluster.world, 30 * SECOND_NS);
    cake__world_heal(cluster.world);
    cluster_wait(&cluster, cluster_is_equal, 120000);
    for (int id = 1; id <= 5; id++)
        assert_text(&cluster, id, "a", "old");
    cluster_close(&cluster);
}

static void what_a_repair_drops_on_arrival_may_have_been_extended_by_a_quorum(void **state)
{
    (void)state;
    drop_on_arrival(true);
}

static void also_while_that_repair_goes_on(void **state)
{
    (void)state;
    drop_on_arrival(false);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(what_nobody_knows_of_is_kept),
        cmocka_unit_test(it_wins_over_no_later_write),
        cmocka_unit_test(it_wins_over_no_later_delete),
        cmocka_unit_test(no_watch_begins_anew_for_it),
        cmocka_unit_test(what_a_quorum_has_extended_is_not_ended_by_a_node_that_has_missed_it),
        cmocka_unit_test(nor_is_an_extension_on_its_way_to_a_quorum),
        cmocka_unit_test(what_a_repair_drops_on_arrival_may_have_been_extended_by_a_quorum),
        cmocka_unit_test(also_while_that_repair_goes_on),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
