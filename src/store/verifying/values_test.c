/* These tests change the values of rows, with and without a checksum that detects the change. */
#include "store/verifying/damage_test.h"

#include "storage/checksum.h"
#include "store/for_server.h"
#include "store/verifying/repairs.h"

#include <stdlib.h>

#define LONG_KEY "a key of many more bytes than fit into an id"

/* This wrapper fails each read of one row as a backend with checksums does, until the row is written again. */
typedef struct {
    cake_storage_ops_t ops; /* The member is first, so that storage->ops leads back to the struct. */
    const cake_storage_ops_t *inner;
    cake__verifier_t verifier;
    const char *key;
    cake_id_t id;
    bool is_damaged;
} rotting_t;

static rotting_t *rotting_of(cake_storage_t *storage)
{
    return (rotting_t *)(uintptr_t)storage->ops;
}

static int check_id(rotting_t *rotting, cake_slice_t keyspace, const cake_id_t *id)
{
    const bool is_damaged = rotting->is_damaged && memcmp(id, &rotting->id, sizeof *id) == 0;
    return is_damaged ? cake__verify_row(&rotting->verifier, keyspace,
                                         &(cake_row_t){*id, cake__slice_str(rotting->key)}, true, 1)
                      : 0;
}

static int get_rotting(cake_storage_t *storage, cake_slice_t keyspace, cake_slice_t key, cake_doc_t **doc)
{
    cake_id_t id;
    assert_int_equal(cake__key_id(key, &id), 0);
    const int err = check_id(rotting_of(storage), keyspace, &id);
    return err != 0 ? err : rotting_of(storage)->inner->get(storage, keyspace, key, doc);
}

static int fetch_rotting(cake_storage_t *storage, cake_slice_t keyspace, const cake_id_t *ids, size_t count,
                         cake_row_fn fn, void *arg)
{
    int err = 0;
    for (size_t i = 0; err == 0 && i < count; i++) {
        err = check_id(rotting_of(storage), keyspace, &ids[i]);
        err = err != 0 ? err : rotting_of(storage)->inner->fetch(storage, keyspace, &ids[i], 1, fn, arg);
    }
    return err;
}

static int write_rotting(cake_storage_t *storage, const cake_batch_t *batch)
{
    rotting_t *rotting = rotting_of(storage);
    for (size_t i = 0; i < batch->write_count; i++)
        rotting->is_damaged &= memcmp(&batch->writes[i].id, &rotting->id, sizeof rotting->id) != 0;
    return rotting->inner->write(storage, batch);
}

static int metas_rotting(cake_storage_t *storage, unsigned lane, cake_slice_t prefix, cake_meta_fn fn, void *arg)
{
    rotting_t *rotting = rotting_of(storage);
    return cake__verifier_accept(&rotting->verifier, prefix) ? 0
                                                             : rotting->inner->metas(storage, lane, prefix, fn, arg);
}

static void restart_with_damage(cluster_t *cluster, int id, rotting_t *rotting, const char *key)
{
    cake_storage_t *storage = cluster->members[id].storage;
    cluster_crash(cluster, id);
    *rotting = (rotting_t){.ops = *storage->ops, .inner = storage->ops, .key = key, .is_damaged = true};
    rotting->ops.get = get_rotting;
    rotting->ops.fetch = fetch_rotting;
    rotting->ops.write = write_rotting;
    rotting->ops.metas = metas_rotting;
    assert_int_equal(cake__key_id(cake__slice_str(key), &rotting->id), 0);
    storage->ops = &rotting->ops;
    cluster_start(cluster, id);
    cake__world_run_for(cluster->world, 20 * SECOND_NS);
}

/* Returns the error of a local read, which must otherwise give the original value. */
static int read_value(cluster_t *cluster, int id, const char *key)
{
    cake_doc_t *doc = NULL;
    const int err = cake_store_get(cluster->members[id].store, "ks", cake_key_str(key), &doc);
    assert_true(err != 0 || cake__slice_equal(cake_doc_value(doc), cake__slice_str("value")));
    cake_doc_free(doc);
    return err;
}

static void pass_time(cluster_t *cluster, uint64_t ms)
{
    cake__world_run_for(cluster->world, ms * CAKE_NS_PER_MS);
}

static void a_failed_read_starts_a_repair(void **state)
{
    cluster_t cluster = {0};
    rotting_t rotting;
    open_filled(&cluster, 3, 1);
    restart_with_damage(&cluster, 3, &rotting, LONG_KEY);
    assert_int_equal(read_value(&cluster, 3, LONG_KEY), CAKE_ECORRUPT);
    pass_time(&cluster, 100);
    assert_int_equal(read_value(&cluster, 3, LONG_KEY), 0);
    assert_int_equal(cake__store_damaged_documents(cluster.members[3].store), 0);
    assert_whole(&cluster);
    cluster_close(&cluster);
}

static void repair_after_outage(bool restarts)
{
    cluster_t cluster = {0};
    rotting_t rotting;
    open_filled(&cluster, 2, 1);
    restart_with_damage(&cluster, 2, &rotting, "k7");
    cluster_crash(&cluster, 1);
    pass_time(&cluster, 20000);
    assert_int_equal(read_value(&cluster, 2, "k7"), CAKE_ECORRUPT);
    pass_time(&cluster, 20000);
    if (restarts) {
        cluster_crash(&cluster, 2);
        cluster_start(&cluster, 2);
    }
    assert_int_equal(cake__store_damaged_documents(cluster.members[2].store), 1);
    cluster_start(&cluster, 1);
    pass_time(&cluster, 20000);
    assert_int_equal(cake__store_damaged_documents(cluster.members[2].store), 0);
    assert_int_equal(read_value(&cluster, 2, "k7"), 0);
    cluster_close(&cluster);
}

static void a_repair_waits_for_a_replica_that_is_down(void **state)
{
    repair_after_outage(false);
    repair_after_outage(true);
}

static void only_a_verification_gives_up_the_last_copy(void **state)
{
    cluster_t cluster = {0};
    rotting_t rotting;
    found_t found;
    open_filled(&cluster, 1, 1);
    restart_with_damage(&cluster, 1, &rotting, LONG_KEY);
    assert_int_equal(verify(&cluster, 1, true, &found).wrong, 1);
    pass_time(&cluster, 20000);
    assert_int_equal(read_value(&cluster, 1, LONG_KEY), CAKE_ECORRUPT);
    assert_int_equal(verify(&cluster, 1, false, &found).wrong, 1);
    assert_int_equal(found.healed, 0);
    assert_string_equal(found.last_key, LONG_KEY);
    assert_int_equal(read_value(&cluster, 1, LONG_KEY), CAKE_ENOTFOUND);
    pass_time(&cluster, 5000);
    assert_int_equal(cake__store_damaged_documents(cluster.members[1].store), 0);
    cluster_crash(&cluster, 1);
    cluster_start(&cluster, 1);
    assert_int_equal(cluster.members[1].store->repairs->lost_count, 1);
    cluster_close(&cluster);
}

static void a_document_that_is_damaged_on_all_replicas_is_removed(void **state)
{
    cluster_t cluster = {0};
    rotting_t rotting[3];
    found_t found;
    open_filled(&cluster, 3, 1);
    for (int id = 1; id <= 3; id++)
        restart_with_damage(&cluster, id, &rotting[id - 1], "k7");
    for (int id = 1; id <= 3; id++) {
        assert_int_equal(verify(&cluster, id, false, &found).wrong, 1);
        assert_int_equal(read_value(&cluster, id, "k7"), CAKE_ENOTFOUND);
        assert_int_equal(cluster.members[id].store->repairs->lost_count, 1);
    }
    assert_int_equal(put_text(&cluster, 1, "k7", "value", CAKE_ALL), 0);
    assert_whole(&cluster);
    cluster_close(&cluster);
}

static void a_changed_value_without_a_checksum_is_reported(void **state)
{
    cluster_t cluster = {0};
    found_t found;
    open_filled(&cluster, 3, 1);
    write_row(&cluster, 2, LONG_KEY, "velue", 0, (cake_dot_t){0});
    assert_int_equal(verify(&cluster, 1, false, &found).different, 1);
    assert_true(found.healed == 0 && found.last_node == 2);
    assert_string_equal(found.last_key, LONG_KEY);
    assert_int_equal(verify(&cluster, 2, false, &found).different, 2);
    assert_int_equal(put_text(&cluster, 1, LONG_KEY, "value", CAKE_ALL), 0);
    assert_whole(&cluster);
    cluster_close(&cluster);
}

static void a_new_replica_receives_the_documents_around_a_damaged_one(void **state)
{
    cluster_t cluster = {0};
    rotting_t rotting;
    cake_store_stats_t stats;
    open_filled(&cluster, 1, 1);
    restart_with_damage(&cluster, 1, &rotting, "k7");
    cluster_add(&cluster);
    cluster_start(&cluster, 2);
    pass_time(&cluster, 20000);
    assert_int_equal(cake_store_stats(cluster.members[2].store, &stats), 0);
    assert_int_equal(stats.live, KEYS - 1);
    assert_int_equal(put_text(&cluster, 1, "k7", "value", CAKE_NONE), 0);
    pass_time(&cluster, 60000);
    assert_whole(&cluster);
    cluster_close(&cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_failed_read_starts_a_repair),
        cmocka_unit_test(a_repair_waits_for_a_replica_that_is_down),
        cmocka_unit_test(only_a_verification_gives_up_the_last_copy),
        cmocka_unit_test(a_document_that_is_damaged_on_all_replicas_is_removed),
        cmocka_unit_test(a_changed_value_without_a_checksum_is_reported),
        cmocka_unit_test(a_new_replica_receives_the_documents_around_a_damaged_one),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
