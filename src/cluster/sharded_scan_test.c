/* Tests of scans and of the verification of sharded keyspaces. */
#include "cluster/sharded_test.h"

#include <stdlib.h>

#define KEYS 300

typedef struct {
    voting_t *voting;
    int next, count;
    bool keys_only;
    void (*halfway)(voting_t *voting);
} scanned_t;

/* Every tenth value exceeds the first page of its shard. */
static size_t len_of(int number)
{
    return number % 10 == 0 ? 100000 : 700;
}

/* Writes all keys, gives every fifth one a TTL, and deletes every third one. */
static void fill(voting_t *voting)
{
    static char value[100000];
    const cake_write_options_t options = {.size = sizeof options, .level = CAKE_ALL};
    for (int i = 0; i < KEYS; i++) {
        char key[16];
        snprintf(key, sizeof key, "key-%03d", i);
        value[0] = (char)i;
        cake_edit_t edit = {cake_key_str(key), value, len_of(i), .ttl_ms = i % 5 == 0 ? 3600000 : 0};
        assert_int_equal(cake_store_write(store_at(voting, 1), "ks", &edit, 1, &options, NULL), 0);
        if (i % 3 == 0)
            assert_int_equal(cake_store_del(store_at(voting, 2), "ks", edit.key, CAKE_ALL), 0);
    }
}

static int check_doc(void *arg, const cake_doc_t *doc)
{
    scanned_t *scanned = arg;
    char key[16];
    scanned->next += scanned->next % 3 == 0;
    const int number = scanned->next++;
    snprintf(key, sizeof key, "key-%03d", number);
    assert_string_equal(cake_doc_key(doc).data, key);
    assert_int_equal(cake_doc_expires(doc) != 0, number % 5 == 0);
    assert_int_equal(cake_doc_value(doc).len, scanned->keys_only ? 0 : len_of(number));
    if (!scanned->keys_only)
        assert_int_equal(*(const uint8_t *)cake_doc_value(doc).data, (uint8_t)number);
    if (++scanned->count == 20 && scanned->halfway != NULL)
        scanned->halfway(scanned->voting);
    return 0;
}

static int count_scanned(voting_t *voting, int id, cake_scan_t range, int first)
{
    scanned_t scanned = {.next = first, .keys_only = range.keys_only};
    assert_int_equal(cake_store_scan(store_at(voting, id), "ks", &range, check_doc, &scanned), 0);
    return scanned.count;
}

static void any_node_scans_any_range_in_key_order(void **state)
{
    voting_t voting = {0};
    sharded_open(&voting, 4, 8, 2, NULL);
    fill(&voting);
    for (int id = 1; id <= 4; id++)
        assert_int_equal(count_scanned(&voting, id, (cake_scan_t){.keys_only = id == 4}, 0), 200);
    assert_int_equal(count_scanned(&voting, 1, (cake_scan_t){.prefix = cake__slice_str("key-1")}, 100), 67);
    assert_int_equal(count_scanned(&voting, 2, (cake_scan_t){.after = cake__slice_str("key-289")}, 290), 7);
    assert_int_equal(count_scanned(&voting, 2, (cake_scan_t){.prefix = cake__slice_str("other")}, 0), 0);
    for (size_t limit = 1; limit < 200; limit *= 3)
        assert_int_equal(count_scanned(&voting, 3, (cake_scan_t){.limit = limit}, 0), limit);
    voting_close(&voting);
}

static void move_and_crash(voting_t *voting)
{
    add_node(voting);
    await_placement(voting);
    crash(voting, 2);
}

static void a_scan_survives_moves_and_a_crash(void **state)
{
    voting_t voting = {0};
    scanned_t scanned = {.voting = &voting, .halfway = move_and_crash};
    sharded_open(&voting, 3, 8, 2, NULL);
    fill(&voting);
    assert_int_equal(cake_store_scan(store_at(&voting, 1), "ks", NULL, check_doc, &scanned), 0);
    assert_int_equal(scanned.count, 200);
    voting_close(&voting);
}

static int fail_scan(cake_storage_t *storage, cake_slice_t keyspace, const cake_scan_t *range, cake_row_fn fn,
                     void *arg)
{
    return CAKE_EIO;
}

static void another_voter_serves_a_page_that_the_local_disk_cannot_read(void **state)
{
    voting_t voting = {0};
    sharded_open(&voting, 3, 2, 3, NULL);
    fill(&voting);
    cake_storage_t *storage = store_at(&voting, 1)->storage;
    const cake_storage_ops_t *working = storage->ops;
    cake_storage_ops_t failing = *working;
    failing.scan = fail_scan;
    storage->ops = &failing;
    assert_int_equal(count_scanned(&voting, 1, (cake_scan_t){0}, 0), 200);
    storage->ops = working;
    voting_close(&voting);
}

static void crash_node_3(voting_t *voting)
{
    crash(voting, 3);
}

static void a_shard_without_a_replica_fails_the_scan(void **state)
{
    voting_t voting = {0};
    scanned_t scanned = {.voting = &voting, .halfway = crash_node_3};
    char why[200];
    sharded_open(&voting, 3, 8, 1, NULL);
    fill(&voting);
    assert_int_equal(cake_store_scan_explained(store_at(&voting, 1), "ks", NULL, check_doc, &scanned, why, sizeof why),
                     CAKE_ENOTENOUGHNODES);
    assert_non_null(strstr(why, " of keyspace ks: all its replicas (node 3) are down"));
    voting_close(&voting);
}

static void note_damage(void *arg, const cake_damage_t *damage)
{
    assert_string_equal(damage->keyspace, "ks");
    assert_true(damage->is_sharded && damage->is_healed);
    *(uint32_t *)arg = damage->shard;
}

static cake_verify_report_t verify_at(voting_t *voting, int id, uint32_t *shard)
{
    cake_verify_options_t options = {.size = sizeof options, .found = note_damage};
    cake_verify_report_t report;
    options.arg = shard;
    assert_int_equal(cake_store_verify(store_at(voting, id), &options, &report), 0);
    assert_int_equal(report.not_compared, 0);
    return report;
}

/* Erases the row of a document on one replica behind the store's back, and returns that node. */
static int lose_row(voting_t *voting, cake_slice_t key)
{
    int id = 2;
    while (!cake__shard_is_local(cake__shard_of_record(sharded_at(voting, id), key)))
        id++;
    cake_storage_t *storage = store_at(voting, id)->storage;
    cake_write_t erase = {.kind = CAKE_WRITE_ERASE,
                          .keyspace = cake__slice_str(cake__shard_of_record(sharded_at(voting, id), key)->name)};
    assert_int_equal(cake__key_id(key, &erase.id), 0);
    assert_int_equal(storage->ops->write(storage, &(cake_batch_t){.writes = &erase, .write_count = 1}), 0);
    return id;
}

static void verify_repairs_a_shard_from_its_other_voter(void **state)
{
    const cake_slice_t key = cake__slice_str("key-001");
    voting_t voting = {0};
    uint32_t shard = UINT32_MAX;
    uint64_t documents = 0;
    sharded_open(&voting, 3, 8, 2, NULL);
    fill(&voting);
    add_node(&voting);
    await_placement(&voting);
    for (int id = 1; id <= 4; id++)
        documents += verify_at(&voting, id, &shard).documents;
    assert_int_equal(documents, 2 * 200);
    assert_int_equal(shard, UINT32_MAX);

    assert_int_equal(verify_at(&voting, lose_row(&voting, key), &shard).missing, 1);
    assert_int_equal(shard, cake__shard_of_record(sharded_at(&voting, 1), key)->index);
    const int id = lose_row(&voting, key);
    crash(&voting, id);
    restart(&voting, id);
    assert_int_equal(verify_at(&voting, id, &shard).different, 1);
    assert_int_equal(verify_at(&voting, id, &shard).different, 0);
    assert_int_equal(count_scanned(&voting, id, (cake_scan_t){0}, 0), 200);
    voting_close(&voting);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(any_node_scans_any_range_in_key_order),
        cmocka_unit_test(a_scan_survives_moves_and_a_crash),
        cmocka_unit_test(another_voter_serves_a_page_that_the_local_disk_cannot_read),
        cmocka_unit_test(a_shard_without_a_replica_fails_the_scan),
        cmocka_unit_test(verify_repairs_a_shard_from_its_other_voter),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
