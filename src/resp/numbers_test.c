/* A number consists of several records, but no read ever shows a value that nobody wrote. */
#include "resp/history_test.h"
#include "store/documents/keyspace.h"
#include "types/engine/counter.h"
#include "types/engine/db.h"
#include "types/engine/key.h"
#include "types/engine/reclaimer.h"

#define INT64_MAX_TEXT "9223372036854775807"

/* ---- transactions that the test runs itself ---------------------------------------------------------------------- */

typedef struct {
    cake__txn_t txn;
    cake__db_t db;
    bool is_written;
} script_t;

static void begin_txn(script_t *script)
{
    cake__txn_begin(&script->txn);
    cake__db_open_unindexed(&script->db, &script->txn);
}

static void begin_script(script_t *script, const site_t *site, int id)
{
    cake__txn_init(&script->txn, site->cluster.members[id].store);
    cake__db_init(&script->db, script->txn.store, "data", script->txn.run);
    script->db.assumed = CAKE__HAS_ANY_PARTS | CAKE__HAS_ANY_LIFE | CAKE__HAS_SUMS;
    begin_txn(script);
}

static void on_script_written(const cake_result_t *result, void *script)
{
    ((script_t *)script)->is_written = result->err == 0;
}

static void commit_txn(script_t *script, const site_t *site)
{
    assert_int_equal(script->txn.err, 0);
    script->is_written = script->txn.count == 0;
    if (!script->is_written)
        assert_int_equal(cake__txn_write(&script->txn, CAKE_NONE, on_script_written, script), 0);
    run_for_ms(site, 150);
    assert_true(script->is_written);
    cake__txn_end(&script->txn, true);
}

static void end_script(script_t *script, const site_t *site)
{
    commit_txn(script, site);
    cake__txn_free(&script->txn);
    cake__db_free(&script->db);
}

/* ---- folding ----------------------------------------------------------------------------------------------------- */

/* Runs the compaction of the counter k, as the node's reclaimer does after a barrier with this context. */
static void compact(const site_t *site, int id, const cake__context_t *stable)
{
    script_t script;
    cake__record_key_t prefix;
    begin_script(&script, site, id);
    assert_true(cake__prefix_of(CAKE__KEY_STRING, cake__slice_str("k"), &prefix));
    (void)cake__compact(&script.txn, cake__record_bytes(&prefix),
                        &(cake__compaction_t){.stable = stable, .may_fold = true});
    end_script(&script, site);
}

static bool has_folded(void *cluster)
{
    return ((cluster_t *)cluster)->members[1].store->stats.writes > 0;
}

static void copy_context(const site_t *site, int id, cake__context_t *out)
{
    cake_store_t *store = site->cluster.members[id].store;
    const cake__held_t *keyspace = cake__keyspace_get(store, cake__slice_str("data"));
    cake__context_init(out, store->alloc);
    assert_int_equal(cake__context_copy(out, cake__keyspace_context(keyspace)), 0);
}

/* Leaves two shares of ended runs of node 1, which add up to 105. */
static void leave_two_shares(site_t *site)
{
    assert_answer(&site->clients[1], "INCRBY k 100", ":100\r\n");
    restart(site, 1);
    assert_answer(&site->clients[1], "INCRBY k 5", ":105\r\n");
    restart(site, 1);
}

static void a_folded_share_is_not_counted_twice(void **state)
{
    site_t site;
    cake__context_t stable;
    open_site(&site, 0, DATA);
    leave_two_shares(&site);

    /* Node 1 folds one of its two old shares into the other, and every node receives the result. */
    cluster_wait(&site.cluster, has_folded, 60000);
    converge(&site);
    copy_context(&site, 1, &stable);

    /* Node 3 deletes the folded share. Node 1 receives that delete, but node 2 does not. */
    cake__world_cut_both(site.cluster.world, 2, 3, true);
    compact(&site, 3, &stable);
    assert_int_equal(stats_of(&site, 1).live, 1);

    /* Node 1 compacts again, and node 2 receives whatever node 1 writes. */
    compact(&site, 1, &stable);
    assert_int_equal(stats_of(&site, 2).live, 2);
    assert_answer(&site.clients[2], "GET k", "$3\r\n105\r\n");

    cake__context_free(&stable);
    heal_and_expect(&site, 1);
    assert_everywhere(&site, "GET k", "$3\r\n105\r\n");
    close_site(&site);
}

static void a_share_stays_until_every_replica_has_its_fold(void **state)
{
    site_t site;
    cake__context_t stable;
    open_site(&site, 0, DATA);
    leave_two_shares(&site);
    send_and_replicate(&site, 1, "SET other 1", "+OK\r\n");
    converge(&site);
    copy_context(&site, 1, &stable);
    const uint64_t writes = stats_of(&site, 1).writes;

    /* Node 1 folds its shares. Node 3 receives the result, but node 2 does not. */
    cake__world_cut_both(site.cluster.world, 1, 2, true);
    compact(&site, 1, &stable);
    assert_int_equal(stats_of(&site, 1).writes, writes + 1);

    /* Node 3 compacts, and node 2 receives whatever node 3 writes. */
    compact(&site, 3, &stable);
    assert_answer(&site.clients[2], "GET k", "$3\r\n105\r\n");
    assert_int_equal(stats_of(&site, 2).live, 3);

    cake__context_free(&stable);
    close_site(&site);
}

/* ---- expiry ------------------------------------------------------------------------------------------------------ */

static void increment(script_t *script, int64_t by)
{
    const cake_slice_t key = cake__slice_str("k");
    cake__string_t string = {0};
    cake__parts_t shares;
    cake__counter_t counter;
    assert_true(cake__string_find_shares(&script->txn, key, &string, &shares));
    cake__counter_open(&counter, &shares, NULL);
    assert_true(cake__counter_add(&counter, by));
    cake__string_flush_counter(&string, &counter);
    cake__counter_free(&counter);
}

/* The first write of node 1 sets the TTL, and the second one makes the expiry final. */
static bool has_written_again(void *cluster)
{
    return ((cluster_t *)cluster)->members[1].store->stats.writes > 1;
}

/* Node 3 reads its share of 10 before the expiry time. Node 1 then catches up with node 3 and makes the expiry final.
 * Node 3 writes 11 before it receives the collection tombstone, so only the reset of node 1 hides the 10. */
static void a_late_write_of_a_share_does_not_bring_back_expired_increments(void **state)
{
    site_t site;
    script_t script;
    open_site(&site, 0, DATA);
    begin_script(&script, &site, 3);
    increment(&script, 10);
    commit_txn(&script, &site);
    begin_txn(&script);
    increment(&script, 1);
    send_and_replicate(&site, 1, "PEXPIRE k 1000", ":1\r\n");
    cluster_wait(&site.cluster, has_written_again, 60000);
    cluster_cut_off(&site.cluster, 3, true);
    end_script(&script, &site);
    assert_answer(&site.clients[1], "EXISTS k", ":0\r\n");
    cluster_cut_off(&site.cluster, 3, false);
    assert_everywhere(&site, "GET k", "$1\r\n1\r\n");
    close_site(&site);
}

/* ---- documents that replace counters ----------------------------------------------------------------------------- */

static void keep_error(const cake_result_t *result, void *err)
{
    *(int *)err = result->err;
}

static int overwrite(const site_t *site, cake_types_t *types, const cake_edit_t *edits, size_t count)
{
    int err = 1;
    assert_int_equal(cake_counter_overwrite_async(types, edits, count, NULL, keep_error, &err), 0);
    run_for_ms(site, 150);
    return err;
}

static cake_edit_t put_of(const char *key, const char *value)
{
    return (cake_edit_t){.key = cake_key_str(key), .value = value, .len = strlen(value)};
}

static void documents_replace_their_counters_in_one_write(void **state)
{
    const cake_edit_t edits[] = {put_of("a", "100"), {.key = cake_key_str("b"), .is_delete = true}, put_of("c", "3")};
    site_t site;
    open_site(&site, 0, DATA);
    cake_types_t *types = open_types(&site, 1);
    send_and_replicate(&site, 1, "INCRBY a 7\r\nEXPIRE a 60\r\nSET b 5\r\nINCR b", ":7\r\n:1\r\n+OK\r\n:6\r\n");
    assert_int_equal(cake_counter_add(types, cake_key_str("a"), 1, CAKE_ALL, NULL), 0);
    const uint64_t writes = stats_of(&site, 1).writes;
    assert_int_equal(overwrite(&site, types, edits, CAKE_COUNT_OF(edits)), 0);
    assert_int_equal(stats_of(&site, 1).writes, writes + 1);
    assert_everywhere(&site, "MGET a b c\r\nTTL a", "*3\r\n$3\r\n100\r\n$-1\r\n$1\r\n3\r\n:-1\r\n");
    heal_and_expect(&site, 2);
    close_site(&site);
}

static void a_rejected_document_leaves_its_counter(void **state)
{
    cake_edit_t edit = put_of("k", "100");
    site_t site;
    edit.has_condition = true;
    open_site(&site, 0, DATA);
    send_and_replicate(&site, 1, "SET k 5\r\nINCR k", "+OK\r\n:6\r\n");
    assert_int_equal(overwrite(&site, open_types(&site, 1), &edit, 1), CAKE_ECONFLICT);
    assert_everywhere(&site, "GET k", "$1\r\n6\r\n");
    close_site(&site);
}

static void keep_counter_error(const cake_result_t *result, int64_t value, void *err)
{
    keep_error(result, err);
}

/* The increment reads the share before the overwrite has deleted it, and writes the share afterward. */
static void an_increment_of_the_same_handle_may_race_with_a_document(void **state)
{
    const cake_edit_t edit = put_of("k", "100");
    site_t site;
    int err = 1;
    open_site(&site, 0, DATA);
    cake_types_t *types = open_types(&site, 1);
    assert_int_equal(cake_counter_add(types, edit.key, 7, CAKE_NONE, NULL), 0);
    assert_int_equal(cake_counter_add_async(types, edit.key, 1, CAKE_NONE, keep_counter_error, &err), 0);
    assert_int_equal(overwrite(&site, types, &edit, 1), 0);
    assert_int_equal(err, 0);
    assert_everywhere(&site, "GET k", "$3\r\n101\r\n");
    close_site(&site);
}

static void documents_are_written_where_counters_are_not_allowed(void **state)
{
    const cake_edit_t edit = put_of("k", "100");
    site_t site;
    cake_types_t *types;
    open_site(&site, 0, DATA);
    cake_store_t *store = site.cluster.members[1].store;
    assert_int_equal(cake_store_put(store, "own", cake_key_str("\xff!"), "", 0, CAKE_NONE), 0);
    assert_int_equal(cake_types_open(store, "own", NULL, &types), 0);
    assert_int_equal(overwrite(&site, types, &edit, 1), 0);
    heal_and_expect(&site, 2);
    close_site(&site);
}

static void a_new_node_overwrites_a_counter_after_it_has_joined(void **state)
{
    const cake_edit_t edit = put_of("k", "100");
    site_t site;
    int err = 1;
    cake_write_options_t options = CAKE_WRITE_OPTIONS_INIT;
    options.timeout_ms = 15000;
    open_site(&site, 0, DATA);
    send_and_replicate(&site, 1, "INCRBY k 7", ":7\r\n");
    client_close(&site.clients[3]);
    cluster_crash(&site.cluster, 3);
    cake_storage_close(site.cluster.members[3].storage);
    assert_int_equal(cake_memory_open(&site.cluster.members[3].storage), 0);
    cluster_start(&site.cluster, 3);
    assert_false(site.cluster.members[3].store->is_joined);
    assert_int_equal(cake_counter_overwrite_async(open_types(&site, 3), &edit, 1, &options, keep_error, &err), 0);
    run_for_ms(&site, 20000);
    assert_int_equal(err, 0);
    connect_again(&site, 3);
    assert_everywhere(&site, "GET k", "$3\r\n100\r\n");
    close_site(&site);
}

/* ---- a write that commits between two reads ---------------------------------------------------------------------- */

typedef struct {
    cake_storage_ops_t ops; /* This must be the first member. */
    const cake_storage_ops_t *inner;
    client_t *client;
    const char *command, *reply;
} interruption_t;

/* Runs the command before the first scan, which reads the shares after their document has been read. */
static int interrupt_scan(cake_storage_t *storage, cake_slice_t keyspace, const cake_scan_t *range, cake_row_fn fn,
                          void *arg)
{
    const interruption_t *interruption = (const interruption_t *)storage->ops;
    storage->ops = interruption->inner;
    assert_answer(interruption->client, interruption->command, interruption->reply);
    return storage->ops->scan(storage, keyspace, range, fn, arg);
}

static void interrupt_next_read(site_t *site, interruption_t *interruption, const char *command, const char *reply)
{
    cake_storage_t *storage = site->cluster.members[1].storage;
    *interruption = (interruption_t){*storage->ops, storage->ops, &site->clients[1], command, reply};
    interruption->ops.scan = interrupt_scan;
    storage->ops = &interruption->ops;
}

static void a_read_is_repeated_if_its_number_is_replaced_meanwhile(void **state)
{
    const cake_slice_t hundred = cake__slice_str("100");
    site_t site;
    script_t script;
    interruption_t interruption;
    cake__string_t string;
    cake__element_t field;
    int64_t sum;
    open_site(&site, 0, DATA);
    assert_answer(&site.clients[1], "INCRBY read 7\r\nINCRBY added 7\r\nHINCRBY hash n 7", ":7\r\n:7\r\n:7\r\n");
    begin_script(&script, &site, 1);
    script.db.is_off_loop = true;

    interrupt_next_read(&site, &interruption, "SET read 100", "+OK\r\n");
    cake__string_get(&script.txn, cake__slice_str("read"), &string);
    assert_true(string.exists && cake__slice_equal(string.text, hundred));

    interrupt_next_read(&site, &interruption, "HSET hash n 100", ":0\r\n");
    assert_true(cake__element_get(&script.txn, CAKE__KEY_HASH, cake__slice_str("hash"), cake__slice_str("n"), &field));
    assert_true(cake__slice_equal(field.value, hundred));

    interrupt_next_read(&site, &interruption, "SET added 100", "+OK\r\n");
    assert_int_equal(cake__string_add(&script.txn, cake__slice_str("added"), 1, &sum), CAKE__ADDED);
    assert_int_equal(sum, 101);
    end_script(&script, &site);
    close_site(&site);
}

/* ---- overflow ---------------------------------------------------------------------------------------------------- */

static void the_increments_of_one_node_may_exceed_64_bits(void **state)
{
    const cake_key_t key = cake_key_str("counter");
    site_t site;
    int64_t value;
    open_site(&site, 0, DATA);
    cake_types_t *adding = open_types(&site, 1), *subtracting = open_types(&site, 2);
    for (int round = 0; round < 3; round++) {
        send_and_replicate(&site, 1, "HINCRBY hash n " INT64_MAX_TEXT, ":" INT64_MAX_TEXT "\r\n");
        send_and_replicate(&site, 2, "HINCRBY hash n -" INT64_MAX_TEXT, ":0\r\n");
        assert_int_equal(cake_counter_add(adding, key, INT64_MAX, CAKE_ALL, NULL), 0);
        assert_int_equal(cake_counter_add(adding, key, 1, CAKE_ALL, NULL), CAKE_ETOOBIG);
        assert_int_equal(cake_counter_add(subtracting, key, -INT64_MAX, CAKE_ALL, &value), 0);
        assert_int_equal(value, 0);
    }
    assert_everywhere(&site, "HGET hash n\r\nGET counter", "$1\r\n0\r\n$1\r\n0\r\n");
    assert_answer(&site.clients[1], "DEL hash counter", ":2\r\n");
    heal_and_expect(&site, 0);
    close_site(&site);
}

static void the_increments_of_all_nodes_may_exceed_64_bits(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    send_and_replicate(&site, 1, "HSET hash n -" INT64_MAX_TEXT "\r\nSET k -" INT64_MAX_TEXT, ":1\r\n+OK\r\n");
    cluster_cut_off(&site.cluster, 3, true);
    send_and_replicate(&site, 1, "HINCRBY hash n " INT64_MAX_TEXT "\r\nINCRBY k " INT64_MAX_TEXT, ":0\r\n:0\r\n");
    send_and_replicate(&site, 2, "HINCRBY hash n 5", ":5\r\n");
    send_and_replicate(&site, 3, "INCRBY k 7", ":-9223372036854775800\r\n");
    cluster_cut_off(&site.cluster, 3, false);
    assert_everywhere(&site, "HGET hash n\r\nGET k", "$1\r\n5\r\n$1\r\n7\r\n");
    assert_answer(&site.clients[2], "HINCRBY hash n " INT64_MAX_TEXT, "-ERR increment or decrement would overflow\r\n");
    send_and_replicate(&site, 2, "DECR k", ":6\r\n");
    assert_everywhere(&site, "GET k", "$1\r\n6\r\n");
    close_site(&site);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_folded_share_is_not_counted_twice),
        cmocka_unit_test(a_share_stays_until_every_replica_has_its_fold),
        cmocka_unit_test(a_late_write_of_a_share_does_not_bring_back_expired_increments),
        cmocka_unit_test(documents_replace_their_counters_in_one_write),
        cmocka_unit_test(a_rejected_document_leaves_its_counter),
        cmocka_unit_test(an_increment_of_the_same_handle_may_race_with_a_document),
        cmocka_unit_test(documents_are_written_where_counters_are_not_allowed),
        cmocka_unit_test(a_new_node_overwrites_a_counter_after_it_has_joined),
        cmocka_unit_test(a_read_is_repeated_if_its_number_is_replaced_meanwhile),
        cmocka_unit_test(the_increments_of_one_node_may_exceed_64_bits),
        cmocka_unit_test(the_increments_of_all_nodes_may_exceed_64_bits),
    };
    if (getenv("CAKE_TEST_ONLY") != NULL)
        cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
