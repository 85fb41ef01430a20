/* What the end of a wipe waits for (wipe.h, settled.h), where something fails. */
#include "store/cluster_test.h"
#include "store/documents/settled.h"
#include "store/documents/wipe.h"
#include "store/writing/write.h"

static const char member[] = "\xffm1\0\0a", wipe[] = "\xffwm1\0"; /* the last zero is the end of the string */

static cake__held_t *keyspace_of(cake_store_t *store, const char *name)
{
    cake__held_t *keyspace;
    assert_int_equal(cake__keyspace_find(store, cake__slice_str(name), false, &keyspace), 0);
    return keyspace;
}

static void fill_and_clear(cake_store_t *store, const char *keyspace)
{
    const cake_edit_t edit = {.key = cake_key_bytes(wipe, sizeof wipe),
                              .value = CAKE__WIPE_VALUE,
                              .len = strlen(CAKE__WIPE_VALUE),
                              .ttl_ms = 1};
    assert_int_equal(cake_store_put(store, keyspace, cake_key_bytes(member, sizeof member - 1), "v", 1, CAKE_NONE), 0);
    assert_int_equal(cake_store_write(store, keyspace, &edit, 1, NULL, NULL), 0);
}

static int scan_but_damaged(cake_storage_t *storage, cake_slice_t keyspace, const cake_scan_t *range, cake_row_fn fn,
                            void *arg)
{
    const refusing_t *refusing = (const refusing_t *)(uintptr_t)storage->ops;
    bool fails = refusing->err != 0 && cake__slice_equal(keyspace, cake__slice_str("damaged"));
    return fails ? refusing->err : refusing->inner->scan(storage, keyspace, range, fn, arg);
}

/* No repair of a keyspace ends before its sweeps. */
static void a_sweep_that_fails_holds_up_no_other_keyspace(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    refusing_t refusing;
    cluster_open(&cluster, 1, 340, NULL);
    cake_store_t *store = cluster.members[1].store;
    refuse_documents(cluster.members[1].storage, &refusing, CAKE_ECORRUPT);
    refusing.ops.write = refusing.inner->write;
    refusing.ops.scan = scan_but_damaged;
    fill_and_clear(store, "damaged");
    fill_and_clear(store, "ks");
    cake__world_run_for(cluster.world, 5 * SECOND_NS);
    assert_int_equal(cake_orswot_live(keyspace_of(store, "ks")->set), 0);
    assert_int_equal(cake_orswot_live(keyspace_of(store, "damaged")->set), 1);
    refusing.err = 0;
    cake__world_run_for(cluster.world, 5 * SECOND_NS);
    assert_int_equal(cake_orswot_live(keyspace_of(store, "damaged")->set), 0);
    cluster_close(&cluster);
}

typedef struct {
    refusing_t slow; /* first */
    const cake__held_t *keyspace;
    size_t live;
    bool is_taking;
} closing_t;

static void look_and_close(cake_storage_t *storage)
{
    closing_t *closing = (closing_t *)(uintptr_t)storage->ops;
    closing->live = cake_orswot_live(closing->keyspace->set);
    closing->is_taking = cake__wipes_are_taking(closing->keyspace, UINT64_MAX);
    closing->slow.inner->close(storage);
}

static bool is_sweeping(void *store)
{
    return ((const cake_store_t *)store)->wipes->is_running;
}

/* The end of a repair may still wait in the lane: it would drop the wipe, and leave what that has to take. */
static void a_sweep_that_a_stop_cuts_short_has_not_ended(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    closing_t closing = {.live = 0};
    cluster_open(&cluster, 1, 342, NULL);
    cluster_crash(&cluster, 1);
    refuse_documents(cluster.members[1].storage, &closing.slow, 0);
    closing.slow.ops.flags &= ~(uint32_t)CAKE_STORAGE_INLINE;
    closing.slow.ops.close = look_and_close;
    cluster_start(&cluster, 1);
    cluster_wait(&cluster, cluster_has_joined, 20000);
    cake_store_t *store = cluster.members[1].store;
    fill_and_clear(store, "ks");
    closing.keyspace = keyspace_of(store, "ks");
    assert_true(
        cake__world_run_until(cluster.world, is_sweeping, store, cake__world_now_ns(cluster.world) + SECOND_NS));
    cluster_close(&cluster);
    assert_int_equal(closing.live, 1);
    assert_true(closing.is_taking);
}

static int fetch_nothing(cake_storage_t *storage, cake_slice_t keyspace, const cake_id_t *ids, size_t count,
                         cake_row_fn fn, void *arg)
{
    (void)storage, (void)keyspace, (void)ids, (void)count, (void)fn, (void)arg;
    return CAKE_EIO;
}

static bool has_no_tombstones(void *arg)
{
    return cake_orswot_tombstones(keyspace_of(((cluster_t *)arg)->members[1].store, "ks")->set) == 0;
}

/* Node 2 acknowledges the wipe, but cannot send what it wrote before. */
static void a_wipe_stays_until_all_is_here_that_it_may_take(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    refusing_t refusing;
    cluster_open(&cluster, 2, 345, NULL);
    refuse_documents(cluster.members[2].storage, &refusing, 0);
    refusing.ops.fetch = fetch_nothing;
    cluster_cut_off(&cluster, 2, true);
    cake__world_run_for(cluster.world, 20 * SECOND_NS);
    assert_int_equal(put_text(&cluster, 2, "a", "a", CAKE_NONE), 0);
    cake__world_run_for(cluster.world, SECOND_NS);
    fill_and_clear(cluster.members[1].store, "ks");
    cluster_cut_off(&cluster, 2, false);
    cake__world_run_for(cluster.world, 120 * SECOND_NS);
    assert_text(&cluster, 1, "a", NULL);
    assert_false(has_no_tombstones(&cluster));
    refusing.ops.fetch = refusing.inner->fetch;
    cluster_wait(&cluster, has_no_tombstones, 700000);
    assert_text(&cluster, 1, "a", "a");
    cluster_close(&cluster);
}

static void note_conflict(const cake_result_t *result, void *arg)
{
    *(size_t *)arg = result->err == CAKE_ECONFLICT ? result->conflict : 0;
}

static void a_transaction_that_continues_a_deleted_share_is_rejected_as_stale(void **state)
{
    (void)state;
    static const char its_wipe[] = "\xffws1\0", share[] = "\xffs1\0\0/the/run", began_at_1[9] = {0, 1};
    const cake_edit_t tombstone = {.key = cake_key_bytes(its_wipe, sizeof its_wipe),
                                   .value = CAKE__WIPE_VALUE,
                                   .len = strlen(CAKE__WIPE_VALUE),
                                   .ttl_ms = 1};
    const cake_edit_t edit = {
        .key = cake_key_bytes(share, sizeof share - 1), .value = began_at_1, .len = sizeof began_at_1};
    const cake__transaction_t write = {.edits = &edit, .count = 1, .stamp_limit = UINT64_MAX};
    cluster_t cluster = {0};
    size_t conflict = 0;
    cluster_open(&cluster, 1, 343, NULL);
    assert_int_equal(cake_store_write(cluster.members[1].store, "ks", &tombstone, 1, NULL, NULL), 0);
    assert_int_equal(cake__transaction_write(cluster.members[1].store, "ks", &write, note_conflict, &conflict), 0);
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_true(conflict == CAKE__STALE_READS);
    cluster_close(&cluster);
}

static void a_share_that_only_another_node_takes_is_the_same_everywhere(void **state)
{
    (void)state;
    static const char its_wipe[] = "\xffws1\0", share[] = "\xffs1\0\0/the/run", began_at_1[9] = {0, 1};
    const cake_key_t key = cake_key_bytes(share, sizeof share - 1);
    const cake_edit_t edit = {.key = cake_key_bytes(its_wipe, sizeof its_wipe),
                              .value = CAKE__WIPE_VALUE,
                              .len = strlen(CAKE__WIPE_VALUE),
                              .ttl_ms = 1};
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    cluster_t cluster = {0};
    cake_doc_t *docs[2] = {0};
    cake_store_stats_t stats;
    options.level = CAKE_ALL;
    cluster_open(&cluster, 2, 343, NULL);
    cluster.members[2].store->options.tombstone_min_age_ms = 90000;
    assert_int_equal(cake_store_write(cluster.members[1].store, "ks", &edit, 1, &options, NULL), 0);
    cake__world_run_for(cluster.world, 60 * SECOND_NS);
    assert_int_equal(cake_store_stats(cluster.members[1].store, &stats), 0);
    assert_int_equal(stats.tombstones, 0);
    assert_int_equal(cake_store_put(cluster.members[1].store, "ks", key, began_at_1, sizeof began_at_1, CAKE_ALL), 0);
    cake__world_run_for(cluster.world, 300 * SECOND_NS);
    assert_int_equal(cake_store_get(cluster.members[1].store, "ks", key, &docs[0]),
                     cake_store_get(cluster.members[2].store, "ks", key, &docs[1]));
    cake_doc_free(docs[0]);
    cake_doc_free(docs[1]);
    cluster_close(&cluster);
}

static bool is_repairing(void *keyspace)
{
    return cake__orswot_floor(((const cake__held_t *)keyspace)->set) != 0;
}

static bool is_not_repairing(void *keyspace)
{
    return !is_repairing(keyspace);
}

/* The next repair of node 1 takes longer than a source is put off, as if it had much to compare. */
static void repair_slowly(cluster_t *cluster, cake__held_t *keyspace)
{
    uint64_t until_ns = cake__world_now_ns(cluster->world) + 60 * SECOND_NS;
    assert_true(cake__world_run_until(cluster->world, is_repairing, keyspace, until_ns));
    cake__host_pause(cluster->members[1].host);
    cake__world_run_for(cluster->world, 5200 * CAKE_NS_PER_MS);
    cake__host_resume(cluster->members[1].host);
    assert_true(cake__world_run_until(cluster->world, is_not_repairing, keyspace, until_ns));
}

static bool has_sweep(void *keyspace)
{
    return cake__wipes_are_taking(keyspace, UINT64_MAX);
}

/* The share that a repair brings can be ended only between two repairs, and none of them ends before that. They are
 * long, so one of the two sources is always due. */
static void repairs_make_way_for_a_sweep_that_has_to_write(void **state)
{
    (void)state;
    static const char its_wipe[] = "\xffws1\0", share[] = "\xffs1\0\0/the/run", began_at_1[9] = {0, 1};
    const cake_key_t key = cake_key_bytes(share, sizeof share - 1);
    const cake_edit_t edit = {.key = cake_key_bytes(its_wipe, sizeof its_wipe),
                              .value = CAKE__WIPE_VALUE,
                              .len = strlen(CAKE__WIPE_VALUE),
                              .ttl_ms = 1};
    cluster_t cluster = {.options.forget_after_ms = 30000};
    refusing_t refusing[2];
    cake_doc_t *doc = NULL;
    cluster_open(&cluster, 3, 346, NULL);
    cake_store_t *store = cluster.members[1].store, *other = cluster.members[2].store;
    store->options.tombstone_min_age_ms = 3600000;
    for (uint64_t i = 0; i < 100; i++)
        assert_int_equal(cake_store_put(other, "ks", cake_key_u64(i), "v", 1, CAKE_NONE), 0);
    cluster_wait(&cluster, cluster_is_equal, 10000);
    cluster_cut_off(&cluster, 1, true);
    cake__world_run_for(cluster.world, 60 * SECOND_NS);
    assert_int_equal(cake_store_write(store, "ks", &edit, 1, NULL, NULL), 0);
    cake__world_run_for(cluster.world, SECOND_NS);
    assert_int_equal(cake_store_put(other, "ks", key, began_at_1, sizeof began_at_1, CAKE_NONE), 0);
    assert_int_equal(cake_store_del(other, "ks", cake_key_u64(1), CAKE_NONE), 0);
    cake__world_run_for(cluster.world, 30 * SECOND_NS);
    assert_int_equal(other->stats.tombstones_purged, 1);
    for (int id = 2; id <= 3; id++) /* they must not get the wipe first */
        refuse_documents(cluster.members[id].storage, &refusing[id - 2], CAKE_EIO);
    store->stats.repairs_finished = 0;
    cluster_cut_off(&cluster, 1, false);
    assert_true(cake__world_run_until(cluster.world, has_sweep, keyspace_of(store, "ks"),
                                      cake__world_now_ns(cluster.world) + 60 * SECOND_NS));
    refusing[0].err = refusing[1].err = 0;
    for (int i = 0; i < 3 && store->stats.repairs_finished == 0; i++)
        repair_slowly(&cluster, keyspace_of(store, "ks"));
    assert_int_equal(store->stats.repairs_finished, 1);
    assert_int_equal(cake_store_get(store, "ks", key, &doc), CAKE_ENOTFOUND);
    cluster_close(&cluster);
}

static void what_was_told_in_one_round_ends_no_later_one(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    cluster_open(&cluster, 2, 341, NULL);
    cluster_cut_off(&cluster, 2, true);
    assert_int_equal(put_text(&cluster, 1, "told", "v", CAKE_NONE), 0);
    cake__held_t *keyspace = keyspace_of(cluster.members[1].store, "ks");
    cake__settled_look(keyspace);
    cake__settled_told(keyspace, cake__keyspace_acked(keyspace, 2, true), cake__keyspace_context(keyspace));
    assert_int_equal(put_text(&cluster, 1, "not told", "v", CAKE_NONE), 0);
    cake__world_set_faults(cluster.world, &(cake__faults_t){.alloc_fail_rate = 1});
    cake__settled_look(keyspace);
    cake__world_set_faults(cluster.world, NULL);
    for (int i = 0; i < 3; i++)
        cake__settled_look(keyspace);
    assert_false(cake__context_is_empty(&keyspace->settled->all));
    assert_false(cake__context_covers(&keyspace->settled->all, cake__keyspace_context(keyspace)));
    cluster_close(&cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_sweep_that_fails_holds_up_no_other_keyspace),
        cmocka_unit_test(a_sweep_that_a_stop_cuts_short_has_not_ended),
        cmocka_unit_test(a_wipe_stays_until_all_is_here_that_it_may_take),
        cmocka_unit_test(a_transaction_that_continues_a_deleted_share_is_rejected_as_stale),
        cmocka_unit_test(a_share_that_only_another_node_takes_is_the_same_everywhere),
        cmocka_unit_test(repairs_make_way_for_a_sweep_that_has_to_write),
        cmocka_unit_test(what_was_told_in_one_round_ends_no_later_one),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
