/* Tests of scans of sharded keyspaces. */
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

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(any_node_scans_any_range_in_key_order),
        cmocka_unit_test(a_scan_survives_moves_and_a_crash),
        cmocka_unit_test(a_shard_without_a_replica_fails_the_scan),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
