/* Promises of verifying where an old row is back, and a restart has loaded it: the newest write stays. */
#include "store/verifying/damage_test.h"

/* k7 of node 2, which put_back gives it again when it is down. */
typedef struct {
    cake_storage_t *storage;
    cake_id_t id;
    cake_record_t record;
} old_row_t;

static old_row_t keep_row(cluster_t *cluster)
{
    old_row_t old = {.storage = cluster->members[2].storage, .record = nothing};
    assert_int_equal(cake__key_id(cake__slice_str("k7"), &old.id), 0);
    assert_int_equal(old.storage->ops->fetch(old.storage, cake__slice_str("ks"), &old.id, 1, take_record, &old.record),
                     0);
    return old;
}

static void put_back(const old_row_t *old)
{
    cake_write_t write = {.kind = CAKE_WRITE_PUT,
                          .keyspace = cake__slice_str("ks"),
                          .key = cake__slice_str("k7"),
                          .value = cake__slice_str("value"),
                          .id = old->id,
                          .hlc = old->record.hlc,
                          .dot = old->record.dot};
    const cake_batch_t batch = {.writes = &write, .write_count = 1};
    assert_int_equal(old->storage->ops->write(old->storage, &batch), 0);
}

/* An old version of a row is back, as after a wrong restore: the newest copy stays. */
static void an_old_row_that_a_restart_has_loaded_gives_way(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    found_t found;
    open_filled(&cluster, 2, 307);
    const old_row_t old = keep_row(&cluster);
    assert_int_equal(put_text(&cluster, 1, "k7", "new", CAKE_ALL), 0);
    cluster_crash(&cluster, 2);
    put_back(&old);
    cluster_start(&cluster, 2);
    assert_int_equal(cake_store_wait_for(cluster.members[1].store, (uint16_t[]){1, 2}, 2, 30000), 0);
    assert_text(&cluster, 2, "k7", "value");
    cake_verify_report_t report = verify(&cluster, 1, false, &found);
    assert_true(report.different == 1 && report.healed == 1);
    assert_string_equal(found.last_key, "k7");
    assert_whole(&cluster);
    assert_text(&cluster, 2, "k7", "new");
    cluster_close(&cluster);
}

/* The same with a delete: the old row is back, and the tombstone is gone. From either side it is found, and stays
 * deleted. */
static void an_old_row_does_not_undo_a_delete(void **state)
{
    (void)state;
    for (int from = 1; from <= 3; from++) {
        cluster_t cluster = {.options = {.tombstone_min_age_ms = 3600000}};
        found_t found;
        open_filled(&cluster, 3, 309);
        const old_row_t old = keep_row(&cluster);
        assert_int_equal(cake_store_del(cluster.members[1].store, "ks", cake_key_str("k7"), CAKE_ALL), 0);
        cluster_crash(&cluster, 2);
        put_back(&old);
        cluster_start(&cluster, 2);
        for (int i = 1; i <= 3; i++)
            assert_int_equal(cake_store_wait_for(cluster.members[i].store, (uint16_t[]){1, 2, 3}, 3, 30000), 0);
        assert_text(&cluster, 2, "k7", "value");
        cake_verify_report_t report = verify(&cluster, from, false, &found);
        assert_true(report.different >= 1 && report.healed >= 1);
        cluster_wait(&cluster, cluster_is_equal, 20000);
        for (int i = 1; i <= 3; i++)
            assert_text(&cluster, i, "k7", NULL);
        cluster_close(&cluster);
    }
}

/* The old row has replaced one with a deadline, which is near or over. If node 3 is cut off, it takes that away in
 * time. */
static void mend_what_ends(uint64_t ttl_ms, bool is_kept, int from)
{
    cluster_t cluster = {.options = {.tombstone_min_age_ms = 3600000}};
    const cake_edit_t edit = {.key = cake_key_str("k7"), .value = "new", .len = 3, .ttl_ms = ttl_ms};
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    found_t found;
    options.level = CAKE_ALL;
    open_filled(&cluster, 3, 309);
    const old_row_t old = keep_row(&cluster);
    assert_int_equal(cake_store_write(cluster.members[1].store, "ks", &edit, 1, &options, NULL), 0);
    if (is_kept) {
        cluster_cut_off(&cluster, 3, true);
        assert_int_equal(cake_store_expire(cluster.members[3].store, "ks", edit.key, 0, NULL, NULL), 0);
    }
    cluster_crash(&cluster, 2);
    put_back(&old);
    cluster_start(&cluster, 2);
    cake__world_run_for(cluster.world, 30 * SECOND_NS);
    assert_text(&cluster, 2, "k7", "value");
    assert_int_equal(verify(&cluster, from, false, &found).healed, 1);
    cake__world_heal(cluster.world);
    cake__world_run_for(cluster.world, 60 * SECOND_NS);
    for (int i = 1; i <= 3; i++)
        assert_text(&cluster, i, "k7", is_kept ? "new" : NULL);
    cluster_close(&cluster);
}

static void nor_a_deadline(void **state)
{
    (void)state;
    for (int from = 1; from <= 3; from++) {
        mend_what_ends(10000, false, from);
        mend_what_ends(60000, false, from);
    }
}

static void and_a_deadline_that_an_absent_replica_has_taken_away_ends_nothing(void **state)
{
    (void)state;
    for (int from = 1; from <= 2; from++)
        mend_what_ends(10000, true, from);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(an_old_row_that_a_restart_has_loaded_gives_way),
        cmocka_unit_test(an_old_row_does_not_undo_a_delete),
        cmocka_unit_test(nor_a_deadline),
        cmocka_unit_test(and_a_deadline_that_an_absent_replica_has_taken_away_ends_nothing),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
