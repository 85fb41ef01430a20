/* An expired document is dropped without waiting for extensions that may still come: each has the value, and wins over
 * what was dropped. So none that was in time is lost, and the nodes end equal. */
#include "store/cluster_test.h"
#include "store/documents/expiry.h"
#include "store/writing/write.h"

#define KEY     cake_key_str("a")
#define TTL_MS  20000
#define HOUR_MS 3600000

static void pass(cluster_t *cluster, uint64_t seconds)
{
    cake__world_run_for(cluster->world, seconds * SECOND_NS);
}

static cake_write_options_t at(cake_consistency_t level)
{
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    options.level = level;
    return options;
}

/* Five seconds are left of it. */
static void open_with_document(cluster_t *cluster, uint64_t seed)
{
    const cake_edit_t edit = {.key = KEY, .value = "value", .len = 5, .ttl_ms = TTL_MS};
    const cake_write_options_t options = at(CAKE_ALL);
    cluster_open(cluster, 3, seed, NULL);
    assert_int_equal(cake_store_write(cluster->members[1].store, "ks", &edit, 1, &options, NULL), 0);
    pass(cluster, 15);
}

static cake_store_stats_t stats_of(cluster_t *cluster, int id)
{
    cake_store_stats_t stats;
    assert_int_equal(cake_store_stats(cluster->members[id].store, &stats), 0);
    return stats;
}

static bool others_have_dropped_it(void *arg)
{
    return stats_of(arg, 1).tombstones_purged == 1 && stats_of(arg, 2).tombstones_purged == 1;
}

static void all_end_with(cluster_t *cluster, const char *value)
{
    cake__world_heal(cluster->world);
    pass(cluster, 60);
    assert_true(cluster_is_equal(cluster));
    for (int id = 1; id <= 3; id++) {
        assert_text(cluster, id, "a", value);
        assert_int_equal(stats_of(cluster, id).repairs_finished, 0);
    }
    cluster_close(cluster);
}

static void on_done(const cake_result_t *result, void *arg)
{
    *(int *)arg = result->err;
}

static void extend_on_3(cluster_t *cluster, cake_consistency_t level, int *err)
{
    const cake_write_options_t options = at(level);
    *err = 1;
    assert_int_equal(cake_store_expire_async(cluster->members[3].store, "ks", KEY, HOUR_MS, &options, on_done, err), 0);
}

static bool is_staged_on_3(void *arg)
{
    cake__held_t *keyspace;
    return cake__keyspace_find(((cluster_t *)arg)->members[3].store, cake__slice_str("ks"), false, &keyspace) == 0 &&
           keyspace->change != NULL;
}

/* Even its own node takes the document for ended meanwhile. */
static void one_that_is_not_committed_yet_counts(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    refusing_t slow;
    int err;
    open_with_document(&cluster, 850);
    cluster_crash(&cluster, 3);
    refuse_documents(cluster.members[3].storage, &slow, 0);
    slow.ops.flags &= ~(uint32_t)CAKE_STORAGE_INLINE;
    cluster_start(&cluster, 3);
    pass(&cluster, 3);
    extend_on_3(&cluster, CAKE_NONE, &err);
    cluster_wait(&cluster, is_staged_on_3, 1000);
    cake__host_pause(cluster.members[3].host);
    cluster_wait(&cluster, others_have_dropped_it, 30000);
    cake__host_resume(cluster.members[3].host);
    cake__expiry_settle(cluster.members[3].store);
    assert_int_equal(stats_of(&cluster, 3).tombstones, 1);
    assert_int_equal(err, 1);
    all_end_with(&cluster, "value");
    assert_int_equal(err, 0);
}

/* As a single write it is ignored by then. A session brings it. */
static void so_does_one_on_its_way(void **state)
{
    (void)state;
    cluster_t cluster = {.options.timeout_ms = 60000};
    int err;
    open_with_document(&cluster, 851);
    pass(&cluster, 4);
    for (uint32_t id = 1; id <= 2; id++)
        cake__world_slow_link(cluster.world, 3, id, 3 * SECOND_NS);
    extend_on_3(&cluster, CAKE_ALL, &err);
    cluster_wait(&cluster, others_have_dropped_it, 3000);
    assert_int_equal(err, 1);
    all_end_with(&cluster, "value");
    assert_int_equal(err, 0);
}

/* By its clock node 3 is in time. */
static void and_one_by_a_clock_that_was_put_back(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    int err;
    open_with_document(&cluster, 852);
    cluster_crash(&cluster, 3);
    cluster_wait(&cluster, others_have_dropped_it, 30000);
    cake__host_start(cluster.members[3].host);
    cake__host_jump_clock(cluster.members[3].host, -TTL_MS);
    cluster_start(&cluster, 3);
    extend_on_3(&cluster, CAKE_NONE, &err);
    all_end_with(&cluster, "value");
    assert_int_equal(err, 0);
}

static void but_not_once_its_node_has_seen_the_end(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    int err;
    open_with_document(&cluster, 853);
    cluster_wait(&cluster, others_have_dropped_it, 30000);
    cake__world_run_for(cluster.world, SECOND_NS / 5);
    cake__host_jump_clock(cluster.members[3].host, -TTL_MS);
    extend_on_3(&cluster, CAKE_NONE, &err);
    all_end_with(&cluster, NULL);
    assert_int_equal(err, CAKE_ENOTFOUND);
}

/* The deadline comes between reading the document and stamping the extension: for all, or by the clock of node 3 alone,
 * which then only hides the document. */
static void nor_one_that_is_stamped_too_late(void **state)
{
    (void)state;
    for (int is_alone = 0; is_alone < 2; is_alone++) {
        cluster_t cluster = {0};
        const cake_write_options_t options = at(CAKE_NONE);
        cake_doc_t *doc;
        int err = 1;
        open_with_document(&cluster, 854);
        assert_int_equal(cake_store_get(cluster.members[3].store, "ks", KEY, &doc), 0);
        if (is_alone)
            cake__host_jump_clock(cluster.members[3].host, HOUR_MS);
        else
            cake__world_jump_clock(cluster.world, TTL_MS);
        assert_int_equal(cake__extend_async(cluster.members[3].store, "ks", doc, HOUR_MS, &options, on_done, &err), 0);
        cake_doc_free(doc);
        pass(&cluster, 1);
        assert_int_equal(err, CAKE_ENOTFOUND);
        cake__host_mend_clock(cluster.members[3].host);
        all_end_with(&cluster, NULL);
    }
}

/* What has expired is sent as it is stored. As a delete it would be later than a version that its writer never saw. */
static void an_expired_extension_takes_no_newer_version(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    const cake_write_options_t options = at(CAKE_NONE);
    open_with_document(&cluster, 856);
    cluster_cut_off(&cluster, 3, true);
    assert_int_equal(put_text(&cluster, 1, "a", "new", CAKE_QUORUM), 0);
    pass(&cluster, 1);
    assert_int_equal(cake_store_expire(cluster.members[3].store, "ks", KEY, 1, &options, NULL), 0);
    cluster_crash(&cluster, 3);
    cluster_start(&cluster, 3);
    pass(&cluster, 30);
    all_end_with(&cluster, "new");
}

/* The others are silent for node 3, but they may be the cluster, and its clock the wrong one. */
static void a_wrong_clock_that_is_cut_off_ends_nothing(void **state)
{
    (void)state;
    cluster_t cluster = {.options.forget_after_ms = 30000};
    int err;
    open_with_document(&cluster, 855);
    extend_on_3(&cluster, CAKE_ALL, &err);
    pass(&cluster, 5);
    cluster_cut_off(&cluster, 3, true);
    assert_int_equal(cake_store_del(cluster.members[3].store, "ks", cake_key_str("b"), CAKE_NONE), 0);
    pass(&cluster, 60);
    cake__host_jump_clock(cluster.members[3].host, 2 * HOUR_MS);
    pass(&cluster, 20);
    cake__host_mend_clock(cluster.members[3].host);
    cake__world_heal(cluster.world);
    pass(&cluster, 60);
    for (int id = 1; id <= 3; id++)
        assert_text(&cluster, id, "a", "value");
    cluster_close(&cluster);
}

/* Nodes 2 and 3 are forgotten, each with a version that only it has. Node 3 has the older one, and is back first. */
static void bring_what_has_expired(uint64_t seed, bool restarts)
{
    const cake_edit_t edit = {.key = KEY, .value = "old", .len = 3, .ttl_ms = TTL_MS};
    cluster_t cluster = {.options.forget_after_ms = 30000};
    cluster_open(&cluster, 3, seed, NULL);
    cluster.options.tombstone_min_age_ms = cluster.members[3].store->options.tombstone_min_age_ms = HOUR_MS;
    pass(&cluster, 3);
    cluster_cut_off(&cluster, 2, true);
    cluster_cut_off(&cluster, 3, true);
    assert_int_equal(cake_store_write(cluster.members[3].store, "ks", &edit, 1, NULL, NULL), 0);
    pass(&cluster, 1);
    assert_int_equal(put_text(&cluster, 2, "a", "new", CAKE_NONE), 0);
    pass(&cluster, 1);
    assert_int_equal(cake_store_del(cluster.members[1].store, "ks", cake_key_str("b"), CAKE_NONE), 0);
    pass(&cluster, 60);
    assert_int_equal(stats_of(&cluster, 1).tombstones_purged, 1);
    cluster.members[1].store->options.tombstone_min_age_ms = HOUR_MS;
    if (restarts) {
        cluster_crash(&cluster, 3);
        cluster_start(&cluster, 3);
    }
    cake__world_cut_both(cluster.world, 1, 3, false);
    pass(&cluster, 30);
    assert_true(stats_of(&cluster, 3).repairs_finished > 0);
    cake__world_heal(cluster.world);
    pass(&cluster, 60);
    for (int id = 1; id <= 3; id++)
        assert_text(&cluster, id, "a", "new");
    cluster_close(&cluster);
}

/* Its copy would be later than the newer version. Who asks whom first depends on the seed. */
static void no_repair_writes_anew_what_has_expired(void **state)
{
    (void)state;
    for (uint64_t seed = 860; seed < 876; seed++)
        bring_what_has_expired(seed, seed % 2 == 0);
}

/* Both clocks pass the expiry time, but only node 1 purges the document before they are set back. Each node judges a
 * row by its own clock, so node 2 shows the document again. The tombstone is now too young for a purge. */
static void a_clock_that_is_set_back_shows_an_expired_document_until_its_expiry_time(void **state)
{
    const cake_edit_t edit = {.key = KEY, .value = "value", .len = 5, .ttl_ms = TTL_MS};
    const cake_write_options_t options = at(CAKE_ALL);
    cluster_t cluster = {0};
    refusing_t refusing;
    cluster_open(&cluster, 2, 877, NULL);
    for (int id = 1; id <= 2; id++)
        cake__host_jump_clock(cluster.members[id].host, HOUR_MS);
    pass(&cluster, 15);
    assert_int_equal(cake_store_write(cluster.members[1].store, "ks", &edit, 1, &options, NULL), 0);
    refuse_documents(cluster.members[2].storage, &refusing, CAKE_EIO);
    pass(&cluster, 30);
    assert_true(stats_of(&cluster, 1).tombstones_purged == 1 && stats_of(&cluster, 2).tombstones == 1);
    assert_text(&cluster, 2, "a", NULL);

    for (int id = 1; id <= 2; id++)
        cake__host_jump_clock(cluster.members[id].host, -HOUR_MS);
    assert_text(&cluster, 1, "a", NULL);
    assert_text(&cluster, 2, "a", "value");
    refusing.err = 0;
    pass(&cluster, 30);
    assert_true(cluster_is_equal(&cluster));
    assert_text(&cluster, 2, "a", "value");

    for (int id = 1; id <= 2; id++)
        cake__host_jump_clock(cluster.members[id].host, HOUR_MS);
    assert_text(&cluster, 2, "a", NULL);
    pass(&cluster, 30);
    assert_int_equal(stats_of(&cluster, 2).tombstones_purged, 1);
    cluster_close(&cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(one_that_is_not_committed_yet_counts),
        cmocka_unit_test(so_does_one_on_its_way),
        cmocka_unit_test(and_one_by_a_clock_that_was_put_back),
        cmocka_unit_test(but_not_once_its_node_has_seen_the_end),
        cmocka_unit_test(nor_one_that_is_stamped_too_late),
        cmocka_unit_test(an_expired_extension_takes_no_newer_version),
        cmocka_unit_test(a_wrong_clock_that_is_cut_off_ends_nothing),
        cmocka_unit_test(no_repair_writes_anew_what_has_expired),
        cmocka_unit_test(a_clock_that_is_set_back_shows_an_expired_document_until_its_expiry_time),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
