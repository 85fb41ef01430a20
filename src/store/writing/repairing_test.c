/* Writes while a repair runs, which may remove what is old: until it has ended, that gets no other deadline. */
#include "store/cluster_test.h"
#include "store/writing/write.h"

static bool is_repairing(void *arg)
{
    cake__held_t *keyspace;
    assert_int_equal(cake__keyspace_find(((cluster_t *)arg)->members[3].store, cake__slice_str("ks"), false, &keyspace),
                     0);
    return cake__orswot_floor(keyspace->set) != 0;
}

/* Node 3 was forgotten, and the others have dropped a tombstone since. */
static void begin_repair(cluster_t *cluster)
{
    cluster->options.forget_after_ms = 30000;
    cluster_open(cluster, 3, 801, NULL);
    assert_int_equal(put_text(cluster, 1, "old", "1", CAKE_ALL), 0);
    cluster_cut_off(cluster, 3, true);
    assert_int_equal(cake_store_del(cluster->members[1].store, "ks", cake_key_str("gone"), CAKE_QUORUM), 0);
    cake__world_run_for(cluster->world, 100 * SECOND_NS);
    cake__world_heal(cluster->world);
    cluster_wait(cluster, is_repairing, 60000);
    cluster_cut_off(cluster, 3, true); /* so it stays for a while */
}

static void on_written(const cake_result_t *result, void *arg)
{
    *(int *)arg = result->err;
}

/* A batch that fails takes the writes of others with it, and what the repair has brought. */
static void a_call_that_has_to_wait_for_it_fails_alone(void **state)
{
    (void)state;
    for (int is_wipe = 0; is_wipe < 2; is_wipe++) {
        cluster_t cluster = {0};
        cake_doc_t *doc;
        int refused = 1;
        begin_repair(&cluster);
        cake_store_t *store = cluster.members[3].store;
        assert_int_equal(cake_store_get(store, "ks", cake_key_str("old"), &doc), 0);
        const cake_edit_t extension = {.key = cake_key_str("old"), .value = "1", .len = 1, .ttl_ms = 60000};
        const cake_edit_t wipe = {
            .key = cake_key_bytes("\xffwm1\0", 6), .value = CAKE__WIPE_VALUE, .len = strlen(CAKE__WIPE_VALUE)};
        const cake_edit_t edits[] = {{.key = cake_key_str("b"), .value = "2", .len = 1}, is_wipe ? wipe : extension};
        const cake__edit_terms_t terms[] = {{.as_of = 0},
                                            is_wipe ? (cake__edit_terms_t){.as_of = cake_doc_timestamp(doc)}
                                                    : (cake__edit_terms_t){.extended = cake_doc_dot(doc)}};
        cake_doc_free(doc);
        const cake__transaction_t write = {.edits = edits, .terms = terms, .count = 2};
        assert_int_equal(cake__transaction_write(store, "ks", &write, on_written, &refused), 0);
        cake__world_run_for(cluster.world, SECOND_NS);
        assert_int_equal(refused, CAKE_EBUSY);
        assert_text(&cluster, 3, "b", NULL);
        assert_int_equal(store->stats.commits_failed, 0);
        cake__world_heal(cluster.world);
        cluster_close(&cluster);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_call_that_has_to_wait_for_it_fails_alone),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
