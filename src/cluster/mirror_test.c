/* Tests of the copy of a keyspace that clients keep changing. */
#include "cluster/sharded_test.h"

#include <datacake/backup.h>
#include <datacake/types.h>
#include <stdlib.h>

#include "base/random.h"

#define KEYS        12
#define HOUR_MS     3600000u
#define LARGE_BYTES 300000u

/* A client on node 1 makes a random change every few milliseconds, from before the copy until `left` reaches 0. */
typedef struct {
    voting_t voting;
    const char *source;
    cake_types_t *types;
    cake_timer_t timer;
    uint64_t step, left;
} site_t;

static void ignore(const cake_result_t *result, void *arg)
{
}

static void ignore_value(const cake_result_t *result, int64_t value, void *arg)
{
}

static int change_types(site_t *site, uint64_t draw, cake_key_t key, const cake_edit_t *element)
{
    switch (draw % 8) {
    case 0:
        return cake_counter_del_async(site->types, key, CAKE_NONE, ignore_value, NULL);
    case 1:
        return cake_map_clear_async(site->types, key, CAKE_NONE, ignore, NULL);
    case 2:
        return cake_types_expire_async(site->types, draw / 8 % 2 ? CAKE_MAP : CAKE_COUNTER, key,
                                       draw / 16 % 2 ? HOUR_MS : 0, CAKE_NONE, ignore, NULL);
    case 3:
    case 4:
        return cake_counter_add_async(site->types, key, 1 + (int64_t)(draw % 100), CAKE_NONE, ignore_value, NULL);
    default:
        return cake_map_write_async(site->types, key, element, 1, NULL, ignore, NULL);
    }
}

static void change(void *arg)
{
    static const char zeroes[LARGE_BYTES];
    site_t *site = arg;
    cake_store_t *store = store_at(&site->voting, 1);
    const uint64_t draw = cake__mix64(++site->step);
    const char name = (char)('a' + draw % KEYS), field = (char)('a' + (draw >> 8) % 4);
    cake_edit_t edit = {cake_key_bytes(&field, 1), &site->step, sizeof site->step, (draw >> 12) % 4 == 0};
    const cake_key_t key = cake_key_bytes(&name, 1);
    int err;
    if ((draw >> 16) % 2 == 0) {
        err = change_types(site, draw >> 20, key, &edit);
    } else if ((draw >> 20) % 4 == 0) {
        err = cake_store_expire_async(store, site->source, key, (draw >> 24) % 2 ? HOUR_MS + site->step : 0, NULL,
                                      ignore, NULL);
    } else {
        edit = (draw >> 24) % 8 == 0 ? (cake_edit_t){key, zeroes, sizeof zeroes} : edit;
        edit.key = key;
        err = cake_store_write_async(store, site->source, &edit, 1, NULL, ignore, NULL);
    }
    assert_int_equal(err, 0);
    if (--site->left > 0)
        cake__timer_arm_ms(store->env, &site->timer, 5);
}

static int start_changes(void *arg)
{
    site_t *site = arg;
    site->timer = CAKE_TIMER_INIT(change, site);
    change(site);
    return 0;
}

/* The keyspace "ks" is sharded, and any other source is unsharded. */
static void open_site(site_t *site, const char *source, uint64_t changes)
{
    site->source = source;
    site->left = changes;
    sharded_open(&site->voting, 4, 4, 3, NULL);
    assert_int_equal(cake_types_open(store_at(&site->voting, 1), source, NULL, &site->types), 0);
    assert_int_equal(cake_store_put(store_at(&site->voting, 1), source, cake_key_str("old"), "v", 1, CAKE_QUORUM), 0);
    assert_int_equal(cake__run_on_loop(store_at(&site->voting, 1)->env, start_changes, site), 0);
    pass_ms(&site->voting, 500);
}

static int add_doc(void *hash, const cake_doc_t *doc)
{
    *(uint64_t *)hash += cake__mix64(cake__hash_bytes(cake_doc_value(doc).data, cake_doc_value(doc).len) +
                                     cake_doc_timestamp(doc) + cake_doc_expires(doc));
    return 0;
}

/* Returns a hash of all that a client can read under this name. */
static uint64_t read_all(site_t *site, const char *keyspace, char name)
{
    cake_store_t *store = store_at(&site->voting, 3);
    const cake_types_options_t options = {.size = sizeof options, .read_level = CAKE_ALL};
    const cake_scan_t range = {.prefix = cake__slice(&name, 1)};
    const cake_key_t key = cake_key_bytes(&name, 1);
    cake_types_t *types;
    uint64_t hash = 0, map_ms = 0, counter_ms = 0;
    int64_t value = 0;
    assert_int_equal(cake_types_open(store, keyspace, &options, &types), 0);
    assert_int_equal(cake_store_scan_at(store, keyspace, &range, CAKE_ALL, add_doc, &hash, NULL, 0), 0);
    assert_int_equal(cake_map_scan(types, key, NULL, add_doc, &hash), 0);
    (void)cake_counter_get(types, key, &value);
    (void)cake_types_ends(types, CAKE_MAP, key, &map_ms);
    (void)cake_types_ends(types, CAKE_COUNTER, key, &counter_ms);
    assert_int_equal(cake_types_close(types), 0);
    return hash + cake__mix64((uint64_t)value) + 3 * map_ms + 5 * counter_ms;
}

static void copy_until_idle(const char *source, uint64_t first_step)
{
    site_t site = {.step = first_step};
    cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
    const cake_copy_options_t options = {
        .size = sizeof options, .from = source, .to = "new", .shards = 3, .idle_ms = 2000};
    open_site(&site, source, 1500);
    const int err = cake_keyspace_copy(site.voting.cluster.members[2].node, &options, &outcome);
    if (err != 0 || strstr(outcome.message, "concurrent changes") == NULL ||
        strstr(outcome.message, "verified") == NULL)
        fail_msg("%s", outcome.message);
    assert_int_equal(site.left, 0);
    for (int i = 0; i < KEYS; i++)
        assert_int_equal(read_all(&site, "new", (char)('a' + i)), read_all(&site, source, (char)('a' + i)));
    voting_close(&site.voting);
}

static void a_copy_follows_all_kinds_of_changes_until_its_source_is_idle(void **state)
{
    for (uint64_t seed = 0; seed < 2; seed++) {
        copy_until_idle("unsharded", seed << 32);
        copy_until_idle("ks", seed << 32);
    }
}

static void a_copy_of_a_changing_source_succeeds_only_as_unverified(void **state)
{
    site_t site = {0};
    cake_doc_t *doc;
    cake_cluster_outcome_t outcome = CAKE_CLUSTER_OUTCOME_INIT;
    cake_copy_options_t options = {.size = sizeof options, .from = "unsharded", .to = "new", .shards = 3};
    open_site(&site, options.from, UINT64_MAX);
    assert_int_equal(cake_keyspace_copy(site.voting.cluster.members[2].node, &options, &outcome), CAKE_ECONFLICT);
    assert_true(outcome.needs_confirm && strstr(outcome.message, "--unverified") != NULL);
    assert_int_equal(cake_store_get_at(store_at(&site.voting, 4), "new", cake_key_str("old"), CAKE_QUORUM, &doc),
                     CAKE_EUNAVAILABLE);
    options.may_be_unverified = true;
    assert_int_equal(cake_keyspace_copy(site.voting.cluster.members[2].node, &options, &outcome), 0);
    assert_non_null(strstr(outcome.message, "still changing"));
    assert_int_equal(cake_store_get_at(store_at(&site.voting, 4), "new", cake_key_str("old"), CAKE_QUORUM, &doc), 0);
    cake_doc_free(doc);
    site.left = 1;
    pass_ms(&site.voting, 100);
    voting_close(&site.voting);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_copy_follows_all_kinds_of_changes_until_its_source_is_idle),
        cmocka_unit_test(a_copy_of_a_changing_source_succeeds_only_as_unverified),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
