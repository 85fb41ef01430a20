/* Listings of counters, maps and sets on simulated clusters. */
#include "store/cluster_test.h"
#include "types/api/handle.h"

#define STORE(cluster) ((cluster)->members[1].store)

static const uint8_t odd[] = {'a', 0}, first_bytes[] = {0xff, 'f', 'x'};

static int tell(void *arg, const cake_listed_t *listed)
{
    char *text = arg;
    size_t at = strlen(text);
    for (size_t i = 0; i < listed->key.len; i++) {
        char c = ((const char *)listed->key.data)[i];
        text[at++] = c == 0 ? '0' : c;
    }
    snprintf(text + at, 24, "=%lld ", (long long)listed->value);
    return 0;
}

static void assert_list(cake_types_t *types, cake_kind_t kind, const cake_scan_t *range, const char *expected)
{
    char text[1000] = "";
    assert_int_equal(cake_types_list(types, kind, range, tell, text), 0);
    assert_string_equal(text, expected);
}

static cake_types_t *open_one(cluster_t *cluster)
{
    cake_types_t *types;
    memset(cluster, 0, sizeof *cluster);
    cluster_open(cluster, 1, 5, NULL);
    assert_int_equal(cake_types_open(STORE(cluster), "ks", NULL, &types), 0);
    return types;
}

static void each_is_listed_once_as_long_as_it_is_there(void **state)
{
    (void)state;
    cluster_t cluster;
    cake_types_t *types = open_one(&cluster);
    const cake_key_t keys[] = {cake_key_bytes(odd, 2), cake_key_str("a"), cake_key_str("ab"), cake_key_str("b")};
    for (size_t i = 0; i < CAKE_COUNT_OF(keys); i++) {
        assert_int_equal(cake_map_put(types, keys[i], cake_key_str("x"), "1", 1, CAKE_NONE), 0);
        assert_int_equal(cake_map_put(types, keys[i], cake_key_str("y"), "1", 1, CAKE_NONE), 0);
        assert_int_equal(cake_counter_add(types, keys[i], (int64_t)i, CAKE_NONE, NULL), 0);
        assert_int_equal(cake_counter_add(types, keys[i], 1, CAKE_QUORUM, NULL), 0); /* another run */
    }
    assert_list(types, CAKE_MAP, NULL, "a=0 a0=0 ab=0 b=0 ");
    assert_list(types, CAKE_COUNTER, NULL, "a=2 a0=1 ab=3 b=4 ");
    assert_list(types, CAKE_SET, NULL, "");
    assert_list(types, CAKE_MAP, &(cake_scan_t){.prefix = cake_slice_str("a"), .limit = 2}, "a=0 a0=0 ");
    assert_list(types, CAKE_MAP, &(cake_scan_t){.prefix = cake__slice(odd, 2)}, "a0=0 ");
    assert_list(types, CAKE_MAP, &(cake_scan_t){.after = cake_slice_str("a")}, "a0=0 ab=0 b=0 ");
    assert_list(types, CAKE_MAP, &(cake_scan_t){.after = cake__slice(odd, 2), .limit = 1}, "ab=0 ");
    assert_int_equal(cake_map_clear(types, keys[2], CAKE_NONE), 0);
    assert_int_equal(cake_map_del(types, keys[3], cake_key_str("x"), CAKE_NONE), 0);
    assert_int_equal(cake_counter_del(types, keys[3], CAKE_NONE), 0);
    assert_list(types, CAKE_MAP, NULL, "a=0 a0=0 b=0 ");
    assert_list(types, CAKE_COUNTER, NULL, "a=2 a0=1 ab=3 ");
    cluster_close(&cluster);
}

static int take_end(void *arg, const cake_listed_t *listed)
{
    *(uint64_t *)arg = listed->ends_ms;
    return 0;
}

static void what_has_ended_is_not_listed(void **state)
{
    (void)state;
    cluster_t cluster;
    cake_types_t *types = open_one(&cluster);
    const cake_key_t key = cake_key_str("a");
    uint64_t ends_ms = 0, told_ms;
    assert_int_equal(cake_map_put(types, key, cake_key_str("x"), "1", 1, CAKE_NONE), 0);
    assert_int_equal(cake_counter_add(types, key, 5, CAKE_NONE, NULL), 0);
    for (int kind = CAKE_COUNTER; kind <= CAKE_MAP; kind++) {
        assert_int_equal(cake_types_expire(types, (cake_kind_t)kind, key, 60000, CAKE_NONE), 0);
        assert_int_equal(cake_types_ends(types, (cake_kind_t)kind, key, &ends_ms), 0);
        assert_int_equal(cake_types_list(types, (cake_kind_t)kind, NULL, take_end, &told_ms), 0);
        assert_true(ends_ms != 0 && told_ms == ends_ms);
    }
    cake__world_run_for(cluster.world, 61 * SECOND_NS);
    assert_list(types, CAKE_MAP, NULL, "");
    assert_list(types, CAKE_COUNTER, NULL, "");
    cluster_close(&cluster);
}

static int add_up(void *arg, const cake_doc_t *doc)
{
    double score;
    assert_int_equal(cake_doc_value(doc).len, sizeof score);
    memcpy(&score, cake_doc_value(doc).data, sizeof score);
    *(double *)arg += score;
    return 0;
}

static void scores_are_told_by_name(void **state)
{
    (void)state;
    cluster_t cluster;
    cake_types_t *types = open_one(&cluster);
    const cake_key_t key = cake_key_str("best");
    double sum = 0;
    assert_int_equal(cake_sorted_put(types, key, cake_key_str("ada"), -2.5, CAKE_NONE), 0);
    assert_int_equal(cake_sorted_put(types, key, cake_key_str("bob"), 12, CAKE_NONE), 0);
    assert_int_equal(cake_sorted_scan(types, key, NULL, add_up, &sum), 0);
    assert_true(sum == 9.5);
    cluster_close(&cluster);
}

static void documents_of_a_program_are_told_from_records(void **state)
{
    (void)state;
    cluster_t cluster;
    cake_types_t *types = open_one(&cluster);
    const cake_key_t own = cake_key_bytes(first_bytes, sizeof first_bytes);
    char text[10] = "";
    assert_int_equal(cake_set_add(types, cake_key_str("a"), cake_key_str("x"), CAKE_NONE), 0);
    assert_int_equal(cake_types_allowed(STORE(&cluster), "ks"), 0);
    assert_int_equal(cake_types_allowed(STORE(&cluster), "none"), 0);
    assert_int_equal(cake_counter_add(types, cake_key_str("c"), 1, CAKE_NONE, NULL), 0);
    assert_int_equal(cake_store_put(STORE(&cluster), "ks", cake_key_str("\xffz"), "", 0, CAKE_NONE), 0);
    assert_int_equal(cake_types_allowed(STORE(&cluster), "ks"), CAKE_ECONFLICT);
    assert_int_equal(cake_store_put(STORE(&cluster), "own", own, "", 0, CAKE_NONE), 0);
    assert_int_equal(cake_types_allowed(STORE(&cluster), "own"), CAKE_ECONFLICT);
    assert_int_equal(cake_types_open(STORE(&cluster), "own", NULL, &types), 0);
    assert_int_equal(cake_types_list(types, CAKE_MAP, NULL, tell, text), 0);
    assert_int_equal(cake_types_list(types, (cake_kind_t)(CAKE_LIST + 1), NULL, tell, text), CAKE_EINVAL);
    cluster_close(&cluster);
}

static int count_role(void *counts, const cake_doc_t *doc)
{
    ((int *)counts)[cake_types_role(doc)]++;
    return 0;
}

static int count_listed(void *count, const cake_listed_t *listed)
{
    ++*(int *)count;
    return 0;
}

/* The keys have the form of records, but their values or names are impossible. */
static void keys_that_look_like_records_hide_no_counter_or_collection(void **state)
{
    static const char kinds[] = "iklmoswz";
    cluster_t cluster;
    cake_types_t *types = open_one(&cluster);
    int roles[CAKE_DOC_INTERNAL + 1] = {0}, counters = 0;
    assert_int_equal(cake_counter_add(types, cake_key_str("z"), 1, CAKE_NONE, NULL), 0);
    assert_int_equal(cake_set_add(types, cake_key_str("z"), cake_key_str("x"), CAKE_NONE), 0);
    for (const char *kind = kinds; *kind != '\0'; kind++) {
        const uint8_t key[13] = {0xff, (uint8_t)*kind, 'a', 0, 0, 1};
        assert_int_equal(cake_store_put(STORE(&cluster), "ks", cake_key_bytes(key, sizeof key), "mine", 4, CAKE_NONE),
                         0);
    }
    assert_int_equal(cake_types_open(STORE(&cluster), "ks", NULL, &types), 0);
    assert_int_equal(cake_types_list(types, CAKE_COUNTER, NULL, count_listed, &counters), 0);
    assert_int_equal(counters, 1);
    assert_int_equal(cake_set_scan(types, cake_key_str("a"), NULL, count_role, roles), 0);
    assert_int_equal(cake_sorted_scan(types, cake_key_str("a"), NULL, count_role, roles), 0);
    assert_int_equal(cake_list_scan(types, cake_key_str("a"), NULL, count_role, roles), 0);
    assert_int_equal(roles[CAKE_DOC_PLAIN], 0);
    assert_int_equal(cake_store_scan(STORE(&cluster), "ks", NULL, count_role, roles), 0);
    assert_int_equal(roles[CAKE_DOC_PLAIN], strlen(kinds));
    assert_true(roles[CAKE_DOC_ELEMENT] == 1 && roles[CAKE_DOC_INTERNAL] == 1);
    cluster_close(&cluster);
}

/* Returns how many calls it took. */
static unsigned assert_unlisted(cake_types_t *types, const char *prefix, const char *expected)
{
    char text[1000] = "";
    uint8_t place[CAKE_KEY_MAX];
    size_t len = 0;
    unsigned calls = 0;
    while (calls++ == 0 || len > 0)
        assert_int_equal(cake_types_unlisted(types, cake__slice_str(prefix), place, &len, tell, text), 0);
    assert_string_equal(text, expected);
    return calls - 1;
}

#define PUT_RECORD(cluster, key)                                                                                       \
    assert_int_equal(cake_store_put(STORE(cluster), "ks", cake_key_bytes(key, sizeof key - 1), "", 0, CAKE_NONE), 0)

static void a_key_that_is_no_record_ends_no_listing(void **state)
{
    (void)state;
    cluster_t cluster;
    cake_types_t *types = open_one(&cluster);
    assert_int_equal(cake_set_add(types, cake_key_str("a"), cake_key_str("x"), CAKE_NONE), 0);
    assert_int_equal(cake_set_add(types, cake_key_str("c"), cake_key_str("x"), CAKE_NONE), 0);
    PUT_RECORD(&cluster, "\377mb");
    PUT_RECORD(&cluster, "\377mb\0\1");
    PUT_RECORD(&cluster, "\377mc\0\0");
    assert_list(types, CAKE_SET, &(cake_scan_t){.limit = 2}, "a=0 c=0 ");
    assert_unlisted(types, "", "c=0 ");
    cluster_close(&cluster);
}

static void what_only_redis_shows_is_named(void **state)
{
    cluster_t cluster = {0};
    (void)state;
    cake_types_t *types = open_one(&cluster);
    assert_int_equal(cake_set_add(types, cake_key_str("plain"), cake_key_str("a"), CAKE_NONE), 0);
    assert_int_equal(cake_set_add(types, cake_key_str("set"), cake_key_str("a"), CAKE_NONE), 0);
    assert_unlisted(types, "", "");
    PUT_RECORD(&cluster, "\377ilist\0\0001");
    PUT_RECORD(&cluster, "\377ilist\0\0002");
    PUT_RECORD(&cluster, "\377kk\0\0");
    PUT_RECORD(&cluster, "\377kk\377x\0\0");
    PUT_RECORD(&cluster, "\377mset\0\0");
    PUT_RECORD(&cluster, "\377fsum\0\0" CAKE__SHARE_MARK "12345678");
    assert_unlisted(types, "", "list=0 =0 \377x=0 sum=0 set=0 ");
    assert_unlisted(types, "se", "set=0 ");
    assert_int_equal(cake_set_clear(types, cake_key_str("set"), CAKE_NONE), 0);
    assert_unlisted(types, "se", "");
    for (uint64_t i = 0; i < 1100; i++)
        assert_int_equal(cake_set_add(types, cake_key_u64(i + 1), cake_key_str("a"), CAKE_NONE), 0);
    PUT_RECORD(&cluster, "\377mlast\0\0");
    PUT_RECORD(&cluster, "\377oa\0\0");
    assert_int_equal(assert_unlisted(types, "", "list=0 =0 \377x=0 sum=0 last=0 a=0 "), 3);
    cluster_close(&cluster);
}

static void assert_sum(cluster_t *cluster, cake_types_t *types, const char *expected)
{
    cake_doc_t *doc;
    (void)cake_store_get(STORE(cluster), "ks", cake_key_str("k"), &doc);
    assert_int_equal(cake_counter_sum(types, cake_key_str("k"), &doc), 0);
    assert_true(expected == NULL ? doc == NULL : cake__slice_equal(cake_doc_value(doc), cake__slice_str(expected)));
    cake_doc_free(doc);
}

static void a_number_is_a_document_and_its_counter(void **state)
{
    cluster_t cluster = {0};
    (void)state;
    cake_types_t *types = open_one(&cluster);
    assert_sum(&cluster, types, NULL);
    assert_int_equal(cake_counter_add(types, cake_key_str("k"), -2, CAKE_NONE, NULL), 0);
    assert_sum(&cluster, types, "-2");
    assert_int_equal(put_text(&cluster, 1, "k", "text", CAKE_NONE), 0);
    assert_sum(&cluster, types, "text");
    assert_int_equal(put_text(&cluster, 1, "k", "7", CAKE_NONE), 0);
    assert_sum(&cluster, types, "5");
    assert_int_equal(cake_counter_del(types, cake_key_str("k"), CAKE_NONE), 0);
    assert_sum(&cluster, types, "7");
    cluster_close(&cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(each_is_listed_once_as_long_as_it_is_there),
        cmocka_unit_test(what_has_ended_is_not_listed),
        cmocka_unit_test(scores_are_told_by_name),
        cmocka_unit_test(documents_of_a_program_are_told_from_records),
        cmocka_unit_test(keys_that_look_like_records_hide_no_counter_or_collection),
        cmocka_unit_test(a_key_that_is_no_record_ends_no_listing),
        cmocka_unit_test(what_only_redis_shows_is_named),
        cmocka_unit_test(a_number_is_a_document_and_its_counter),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
