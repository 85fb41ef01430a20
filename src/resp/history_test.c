/* The state and the cost of a key depend on its live data, and not on what has happened to it before. */
#include "resp/history_test.h"
#include "store/documents/wipe.h"
#include "store/reading/read.h"
#include "types/engine/db.h"
#include "types/engine/key.h"

/* ---- deleted counters -------------------------------------------------------------------------------------------- */

static void deleted_counters_leave_no_record(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    increment_everywhere(&site, "INCR visits", 0);
    increment_everywhere(&site, "HINCRBY cart apples 1", 0);
    increment_everywhere(&site, "HINCRBY stock pears 1", 0);
    increment_everywhere(&site, "INCR window", 0);
    assert_answer(&site.clients[2], "DEL visits cart\r\nHDEL stock pears\r\nEXPIRE window 1", ":2\r\n:1\r\n:1\r\n");
    heal_and_expect(&site, 0);
    close_site(&site);
}

static void a_counter_with_one_writer_is_deleted_without_a_reset(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    cluster_cut_off(&site.cluster, 3, true);
    write_new_keys(&site, 20, "INCR @", ":1\r\n");
    site.next_key = 0;
    write_new_keys(&site, 20, "DEL @", ":1\r\n");
    assert_int_equal(stats_of(&site, 1).live, 0);
    close_site(&site);
}

static void deleted_counters_are_freed_while_a_replica_is_down(void **state)
{
    site_t site;
    open_site(&site, LIMIT, DATA);
    increment_everywhere(&site, "INCR visits", 0);
    cluster_cut_off(&site.cluster, 3, true);
    assert_answer(&site.clients[1], "DEL visits", ":1\r\n");
    run_for_ms(&site, 60000);
    assert_int_equal(stats_of(&site, 2).live, 0);
    heal_and_expect(&site, 0);
    close_site(&site);
}

static void a_full_node_deletes_the_counters_of_other_nodes(void **state)
{
    site_t site;
    open_site(&site, LIMIT, DATA);
    write_new_keys(&site, 20, "HINCRBY @ field 1", ":1\r\n");
    converge(&site);
    cluster_cut_off(&site.cluster, 2, true);
    for (size_t len = 65536; len > 0; len /= 2) {
        static const char zeros[65536];
        while (cake_store_put(site.cluster.members[2].store, "filler", cake_key_u64(site.next_key++), zeros, len - 1,
                              CAKE_NONE) == 0)
            continue;
    }
    assert_answer(&site.clients[2], "DEL k0000000000000000001", ":1\r\n");
    assert_int_equal(cake_map_clear(open_types(&site, 2), cake_key_str("k0000000000000000002"), CAKE_NONE), 0);
    close_site(&site);
}

static void an_increment_that_survives_a_delete_keeps_the_ttl(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    assert_answer(&site.clients[1], "INCR limiter\r\nEXPIRE limiter 30", ":1\r\n:1\r\n");
    converge(&site);
    cluster_cut_off(&site.cluster, 3, true);
    assert_answer(&site.clients[3], "INCR limiter", ":2\r\n");
    assert_answer(&site.clients[1], "DEL limiter", ":1\r\n");
    cluster_cut_off(&site.cluster, 3, false);
    assert_everywhere(&site, "GET limiter", "$1\r\n1\r\n");
    heal_and_expect(&site, 0);
    close_site(&site);
}

static void the_ttl_of_a_deleted_counter_is_reclaimed(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    assert_answer(&site.clients[1], "INCR before\r\nEXPIRE before 3600\r\nINCR racing", ":1\r\n:1\r\n:1\r\n");
    converge(&site);
    cluster_cut_off(&site.cluster, 3, true);
    assert_answer(&site.clients[1], "DEL before racing\r\nTTL before", ":2\r\n:-2\r\n");
    assert_answer(&site.clients[3], "EXPIRE racing 3600", ":1\r\n");
    heal_and_expect(&site, 0);
    close_site(&site);
}

/* These deletes name versions that are older than the last purged tombstone. Both nodes delete the same score. */
static void deletes_of_old_counters_need_no_sync_session(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    increment_everywhere(&site, "INCR old", 0);
    assert_answer(&site.clients[1], "HINCRBY cart apples 1\r\nSET purged 1\r\nDEL purged", ":1\r\n+OK\r\n:1\r\n");
    heal_and_expect(&site, 4);
    assert_answer(&site.clients[2], "DEL old", ":1\r\n");
    run_for_ms(&site, 200);
    assert_answer(&site.clients[3], "EXISTS old", ":0\r\n");
    assert_answer(&site.clients[2], "HDEL cart apples", ":1\r\n");
    assert_answer(&site.clients[3], "MULTI\r\nHDEL cart apples\r\nSET marker 1\r\nEXEC",
                  "+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n:1\r\n+OK\r\n");
    run_for_ms(&site, 200);
    assert_answer(&site.clients[2], "EXISTS marker", ":1\r\n");
    close_site(&site);
}

/* Node 3 has a slow clock, so the expiry is not final yet, and EXPIRE has to write the collection tombstone itself. */
static void a_new_ttl_after_an_old_expiry_needs_no_sync_session(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    for (int id = 1; id <= NODES; id++)
        site.cluster.members[id].store->options.tombstone_min_age_ms = 1;
    cake__host_jump_clock(site.cluster.members[3].host, -20000);
    run_for_ms(&site, 15000);
    assert_answer(&site.clients[1], "INCR limiter\r\nEXPIRE limiter 1", ":1\r\n:1\r\n");
    run_for_ms(&site, 2000);
    assert_answer(&site.clients[1], "SET purged 1\r\nDEL purged", "+OK\r\n:1\r\n");
    run_for_ms(&site, 8000);
    assert_answer(&site.clients[1], "INCR limiter\r\nEXPIRE limiter 100", ":1\r\n:1\r\n");
    run_for_ms(&site, 200);
    assert_answer(&site.clients[2], "GET limiter\r\nPERSIST limiter", "$1\r\n1\r\n:1\r\n");
    close_site(&site);
}

/* Version 0.2.0 deleted a counter by replacing its share with a reset, which it never removed. */
static void resets_from_an_earlier_version_are_reclaimed(void **state)
{
    static const char key[] = "\xffsold\0\0\0\0\0\0\0\0\0\7";
    static const uint8_t reset[] = {1, 5, 0, 0, 0, 0, 0, 0, 0, 2, 9, 0, 0, 0, 0, 0, 0, 0, 3, 0, 0, 0, 0,
                                    0, 0, 0, 0, 1, 7, 0, 0, 0, 0, 0, 0, 0, 2, 9, 0, 0, 0, 0, 0, 0, 0};
    site_t site;
    open_site(&site, 0, DATA);
    cake_store_t *store = site.cluster.members[1].store;
    assert_int_equal(cake_store_put(store, "old", cake_key_bytes(key, sizeof key - 1), reset, sizeof reset, CAKE_ALL),
                     0);
    heal_and_expect(&site, 1);
    cake_types_t *types;
    assert_int_equal(cake_types_open(site.cluster.members[2].store, "old", NULL, &types), 0);
    heal_and_expect(&site, 0);
    close_site(&site);
}

/* Version 0.2.0 writes no resets with a collection tombstone, so a continued share would bring old increments back. */
static void a_clear_from_an_earlier_version_deletes_whole_shares(void **state)
{
    static const char key[] = "\xffwfcart\0\0";
    const cake_edit_t clear = {.key = cake_key_bytes(key, sizeof key - 1),
                               .value = CAKE__WIPE_VALUE,
                               .len = strlen(CAKE__WIPE_VALUE),
                               .ttl_ms = 1};
    site_t site;
    open_site(&site, 0, DATA);
    send_and_replicate(&site, 3, "HINCRBY cart apples 10", ":10\r\n");
    cluster_cut_off(&site.cluster, 3, true);
    assert_int_equal(cake_store_write(site.cluster.members[1].store, "data", &clear, 1, NULL, NULL), 0);
    run_for_ms(&site, 1000);
    send_and_replicate(&site, 3, "HINCRBY cart apples 1", ":11\r\n");
    heal_and_expect(&site, 0);
    close_site(&site);
}

/* ---- restarts ---------------------------------------------------------------------------------------------------- */

static void increment_in_several_runs(site_t *site, int runs)
{
    char reply[16];
    for (int run = 1; run <= runs; run++) {
        snprintf(reply, sizeof reply, ":%d\r\n", run);
        assert_answer(&site->clients[3], "INCR hits", reply);
        restart(site, 3);
    }
}

static void restarts_do_not_add_shares(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    increment_in_several_runs(&site, 10);
    heal_and_expect(&site, 1);
    assert_everywhere(&site, "GET hits", "$2\r\n10\r\n");
    close_site(&site);
}

static bool has_folded(void *cluster)
{
    return ((cluster_t *)cluster)->members[3].store->stats.writes > 0;
}

static void a_delete_that_races_with_folding_removes_all_increments(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    increment_in_several_runs(&site, 3);
    cluster_wait(&site.cluster, has_folded, 60000);
    cluster_cut_off(&site.cluster, 3, true);
    assert_int_equal(stats_of(&site, 1).live, 3);
    assert_answer(&site.clients[1], "DEL hits", ":1\r\n");
    heal_and_expect(&site, 0);
    close_site(&site);
}

static void closed_handles_do_not_add_shares(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    for (int i = 0; i < 10; i++) {
        cake_types_t *types = open_types(&site, 1);
        assert_int_equal(cake_counter_add(types, cake_key_str("hits"), 1, CAKE_NONE, NULL), 0);
        assert_int_equal(cake_types_close(types), 0);
    }
    heal_and_expect(&site, 1);
    assert_everywhere(&site, "GET hits", "$2\r\n10\r\n");
    close_site(&site);
}

static void the_size_of_a_set_follows_a_repair(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    send_and_replicate(&site, 3, "SADD set a b", ":2\r\n");
    send_and_replicate(&site, 3, "SCARD set", ":2\r\n");
    cluster_cut_off(&site.cluster, 3, true);
    send_and_replicate(&site, 1, "SREM set a", ":1\r\n");
    run_for_ms(&site, 30000);
    assert_int_equal(cake_store_forget(site.cluster.members[1].store, 3), 0);
    run_for_ms(&site, 30000);
    heal_and_expect(&site, 1);
    assert_everywhere(&site, "SCARD set", ":1\r\n");
    close_site(&site);
}

/* ---- TTLs -------------------------------------------------------------------------------------------------------- */

/* Node 3 pushes the timestamps of node 1 past the expiry time, while node 1 still treats the keys as alive. */
static void a_write_before_the_expiry_time_expires_although_its_timestamp_is_later(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    assert_answer(&site.clients[2], "INCR limit\r\nEXPIRE limit 10\r\nSADD seen a\r\nEXPIRE seen 10",
                  ":1\r\n:1\r\n:1\r\n:1\r\n");
    run_for_ms(&site, 7000);
    cake__host_jump_clock(site.cluster.members[3].host, 5000);
    assert_answer(&site.clients[3], "SET other 1", "+OK\r\n");
    run_for_ms(&site, 500);
    assert_answer(&site.clients[1], "INCR limit\r\nSADD seen b", ":2\r\n:1\r\n");
    run_for_ms(&site, 2600);
    assert_everywhere(&site, "EXISTS limit seen", ":0\r\n");
    heal_and_expect(&site, 1);
    close_site(&site);
}

static void a_ttl_that_arrives_before_its_key_is_kept(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    cake__world_cut_both(site.cluster.world, 1, 3, true);
    send_and_replicate(&site, 1, "INCR counter\r\nHSET hash a 1\r\nSADD set a", ":1\r\n:1\r\n:1\r\n");
    send_and_replicate(&site, 2, "EXPIRE counter 30\r\nEXPIRE hash 30\r\nEXPIRE set 30", ":1\r\n:1\r\n:1\r\n");
    send_and_replicate(&site, 3, "INCR counter\r\nHSET hash a 2\r\nSREM set b", ":1\r\n:1\r\n:0\r\n");
    heal_and_expect(&site, 0);
    close_site(&site);
}

/* Each node first increments an unrelated key, so that all nodes are connected before the partition begins. */
static void open_site_and_cut_all_links(site_t *site)
{
    open_site(site, 0, DATA);
    increment_everywhere(site, "INCR other", 0);
    for (int id = 1; id <= NODES; id++)
        cluster_cut_off(&site->cluster, id, true);
}

/* Lets only the writes of node 1 through, so that the other two nodes react to them independently. */
static void deliver_writes_of_node_1(site_t *site)
{
    cake__world_cut(site->cluster.world, 1, 2, false);
    cake__world_cut(site->cluster.world, 1, 3, false);
    run_for_ms(site, 500);
}

static void heal_all_links(site_t *site)
{
    cake__world_heal(site->cluster.world);
    run_for_ms(site, 5000);
}

/* A collection replaces the string on node 2, while node 3 adds an increment to that string. The only order of the
 * commands that gives 1 is SET, HSET, INCR, and it leaves no TTL. */
static void race_string_collection_and_counter(bool is_delete_first)
{
    site_t site;
    open_site_and_cut_all_links(&site);
    assert_answer(&site.clients[1], "SET a 200 EX 100\r\nSET b 200 EX 100", "+OK\r\n+OK\r\n");
    send_and_replicate(&site, 2, "HSET a f 1\r\nSADD b m", ":1\r\n:1\r\n");
    assert_answer(&site.clients[3], "INCR a", ":1\r\n");
    deliver_writes_of_node_1(&site);
    assert_answer(&site.clients[2], "TYPE a\r\nTYPE b", "+hash\r\n+set\r\n");
    assert_answer(&site.clients[3], "GET a\r\nINCR b", "$3\r\n201\r\n:201\r\n");
    if (is_delete_first) {
        cake__world_cut(site.cluster.world, 2, 1, false);
        run_for_ms(&site, 500);
        assert_answer(&site.clients[3], "GET a", "$1\r\n1\r\n");
    }
    heal_all_links(&site);
    assert_everywhere(&site, "GET a\r\nTTL a\r\nGET b\r\nTTL b", "$1\r\n1\r\n:-1\r\n$1\r\n1\r\n:-1\r\n");
    close_site(&site);
}

/* Node 3 can receive the delete of the string either together with the collection, or earlier from node 1. */
static void a_counter_does_not_keep_the_ttl_of_a_replaced_string(void **state)
{
    race_string_collection_and_counter(false);
    race_string_collection_and_counter(true);
}

/* The order is SET, HSET, INCR, EXPIRE. A rate limiter depends on that TTL. */
static void a_counter_keeps_its_own_ttl_after_a_race_of_types(void **state)
{
    site_t site;
    open_site_and_cut_all_links(&site);
    assert_answer(&site.clients[1], "SET a 200 EX 100\r\nSET b 200", "+OK\r\n+OK\r\n");
    send_and_replicate(&site, 2, "HSET a f 1\r\nHSET b f 1", ":1\r\n:1\r\n");
    assert_answer(&site.clients[3], "INCR a\r\nEXPIRE a 60\r\nINCR b\r\nEXPIRE b 60", ":1\r\n:1\r\n:1\r\n:1\r\n");
    deliver_writes_of_node_1(&site);
    heal_all_links(&site);
    assert_everywhere(&site, "MGET a b", "*2\r\n$1\r\n1\r\n$1\r\n1\r\n");
    run_for_ms(&site, 100000);
    assert_everywhere(&site, "EXISTS a b", ":0\r\n");
    close_site(&site);
}

static void the_ttl_of_a_deleted_collection_is_reclaimed(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    send_and_replicate(&site, 1, "HSET session user ada\r\nRPUSH feed a", ":1\r\n:1\r\n");
    cluster_cut_off(&site.cluster, 3, true);
    send_and_replicate(&site, 1, "DEL session feed", ":2\r\n");
    send_and_replicate(&site, 3, "EXPIRE session 3600\r\nEXPIRE feed 3600", ":1\r\n:1\r\n");
    heal_and_expect(&site, 0);
    close_site(&site);
}

static void a_delete_that_has_not_seen_its_collection_leaves_no_ttl(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    assert_answer(&site.clients[1], "HSET session user ada\r\nRPUSH feed a", ":1\r\n:1\r\n");
    run_for_ms(&site, 10);
    assert_answer(&site.clients[3], "DEL session feed", ":0\r\n");
    run_for_ms(&site, 10);
    send_and_replicate(&site, 1, "EXPIRE session 3600\r\nEXPIRE feed 3600", ":1\r\n:1\r\n");
    heal_and_expect(&site, 0);
    close_site(&site);
}

static void a_limiter_expires_although_its_first_increment_was_deleted(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    send_and_replicate(&site, 1, "INCR limiter", ":1\r\n");
    cluster_cut_off(&site.cluster, 3, true);
    send_and_replicate(&site, 3, "INCR limiter", ":2\r\n");
    send_and_replicate(&site, 2, "DEL limiter", ":1\r\n");
    send_and_replicate(&site, 1, "EXPIRE limiter 30", ":0\r\n");
    heal_and_expect(&site, 0);
    close_site(&site);
}

/* Node 2 has a slow clock. It makes the old TTL cover its own increment, and with it the first one of the new key. */
static void a_limiter_expires_although_its_first_increment_has_expired(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    cake__host_jump_clock(site.cluster.members[2].host, -10000);
    run_for_ms(&site, 15000);
    send_and_replicate(&site, 1, "INCR limiter\r\nEXPIRE limiter 1", ":1\r\n:1\r\n");
    run_for_ms(&site, 1000);
    send_and_replicate(&site, 1, "INCR limiter", ":1\r\n");
    cluster_cut_off(&site.cluster, 3, true);
    send_and_replicate(&site, 2, "INCR limiter", ":3\r\n");
    send_and_replicate(&site, 1, "EXPIRE limiter 30", ":0\r\n");
    send_and_replicate(&site, 3, "INCR limiter", ":2\r\n");
    heal_and_expect(&site, 0);
    close_site(&site);
}

static void an_expiry_waits_for_the_slowest_clock(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    cake__host_jump_clock(site.cluster.members[3].host, -20000);
    run_for_ms(&site, 15000);
    send_and_replicate(&site, 1, "INCR limiter\r\nEXPIRE limiter 1", ":1\r\n:1\r\n");
    run_for_ms(&site, 10000);
    send_and_replicate(&site, 3, "INCR limiter", ":2\r\n");
    heal_and_expect(&site, 0);
    close_site(&site);
}

static void set_replaces_expired_increments_whose_ttl_was_extended_elsewhere(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    send_and_replicate(&site, 3, "INCRBY number 10\r\nEXPIRE number 2", ":10\r\n:1\r\n");
    cluster_cut_off(&site.cluster, 3, true);
    send_and_replicate(&site, 3, "EXPIRE number 3600", ":1\r\n");
    run_for_ms(&site, 3000);
    send_and_replicate(&site, 1, "SET number 100", "+OK\r\n");
    send_and_replicate(&site, 3, "INCR number", ":11\r\n");
    cluster_cut_off(&site.cluster, 3, false);
    assert_everywhere(&site, "GET number", "$3\r\n101\r\n");
    close_site(&site);
}

static void a_hash_of_counters_keeps_its_ttl_for_an_increment_that_survives_a_delete(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    send_and_replicate(&site, 1, "HINCRBY limiter n 1\r\nEXPIRE limiter 30", ":1\r\n:1\r\n");
    send_and_replicate(&site, 1, "HINCRBY idle n 1\r\nEXPIRE idle 3600", ":1\r\n:1\r\n");
    assert_answer(&site.clients[3], "HINCRBY limiter n 1", ":2\r\n");
    assert_answer(&site.clients[1], "DEL limiter idle", ":2\r\n");
    assert_everywhere(&site, "HGET limiter n", "$1\r\n1\r\n");
    heal_and_expect(&site, 0);
    close_site(&site);
}

static void a_counter_that_is_deleted_after_its_expiry_leaves_no_record(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    cake__host_jump_clock(site.cluster.members[3].host, -20000);
    run_for_ms(&site, 15000);
    send_and_replicate(&site, 1, "INCR limiter\r\nEXPIRE limiter 1", ":1\r\n:1\r\n");
    run_for_ms(&site, 1000);
    send_and_replicate(&site, 2, "DEL limiter", ":0\r\n");
    heal_and_expect(&site, 0);
    close_site(&site);
}

static void a_huge_ttl_is_reduced_for_every_type(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    assert_answer(&site.clients[1], "INCR n\r\nEXPIRE n 9999999999\r\nTTL n", ":1\r\n:1\r\n:3155760000\r\n");
    assert_answer(&site.clients[1], "SADD s a\r\nEXPIRE s 9999999999\r\nTTL s", ":1\r\n:1\r\n:3155760000\r\n");
    close_site(&site);
}

/* Virtual time stands still during a command, so the test runs a transaction itself and moves the clock within it. */
static void no_key_expires_within_a_transaction(void **state)
{
    static const char *const keys[] = {"string", "counter", "hash"};
    site_t site;
    cake__txn_t txn;
    cake__db_t db;
    open_site(&site, 0, DATA);
    assert_answer(&site.clients[1], "SET string 1 EX 1\r\nINCR counter\r\nEXPIRE counter 1", "+OK\r\n:1\r\n:1\r\n");
    assert_answer(&site.clients[1], "HSET hash f v\r\nEXPIRE hash 1", ":1\r\n:1\r\n");
    cake__txn_init(&txn, site.cluster.members[1].store);
    cake__db_init(&db, txn.store, "data", txn.run);
    cake__txn_begin(&txn);
    cake__db_open(&db, &txn);
    cake__host_jump_clock(site.cluster.members[1].host, 2000);
    for (size_t i = 0; i < CAKE_COUNT_OF(keys); i++)
        assert_int_not_equal(cake__key_kind(&txn, cake__slice_str(keys[i])), CAKE__KEY_NONE);
    cake__txn_read_clock(&txn);
    for (size_t i = 0; i < CAKE_COUNT_OF(keys); i++)
        assert_int_equal(cake__key_kind(&txn, cake__slice_str(keys[i])), CAKE__KEY_NONE);
    cake__txn_end(&txn, false);
    cake__txn_free(&txn);
    cake__db_free(&db);
    close_site(&site);
}

static void a_map_that_was_emptied_in_c_loses_its_ttl(void **state)
{
    const cake_key_t cart = cake_key_str("cart");
    site_t site;
    cake_types_t *types;
    open_site(&site, 0, DATA);
    assert_int_equal(cake_types_open(site.cluster.members[1].store, "shop", NULL, &types), 0);
    assert_int_equal(cake_map_put(types, cart, cake_key_str("old"), "1", 1, CAKE_NONE), 0);
    assert_int_equal(cake_types_expire(types, CAKE_MAP, cart, 3000, CAKE_NONE), 0);
    assert_int_equal(cake_map_del(types, cart, cake_key_str("old"), CAKE_NONE), 0);
    assert_int_equal(cake_map_put(types, cart, cake_key_str("new"), "2", 1, CAKE_NONE), 0);
    heal_and_expect(&site, 1);
    close_site(&site);
}

static int copy_record(void *store, const cake_doc_t *doc)
{
    const cake_slice_t key = cake_doc_key(doc), value = cake_doc_value(doc);
    return cake_store_put(store, "data", cake_key_bytes(key.data, key.len), value.data, value.len, CAKE_NONE);
}

/* Node 3 gets the new lease alone, as it does in a session that sends the collection tombstone later. */
static void send_only_lease(const site_t *site, int from_id)
{
    const cake_scan_t leases = {.prefix = cake__slice_str("\xffl")};
    cake_store_t *from = site->cluster.members[from_id].store, *to = site->cluster.members[3].store;
    assert_int_equal(cake__store_scan(from, "data", &leases, 0, copy_record, to), 0);
}

static void expire_without_node_3(site_t *site)
{
    converge(site);
    cluster_cut_off(&site->cluster, 3, true);
    run_for_ms(site, 4000);
}

static void expired_members_stay_hidden_under_a_new_ttl(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    assert_answer(&site.clients[1], "SADD set expired\r\nEXPIRE set 3", ":1\r\n:1\r\n");
    expire_without_node_3(&site);
    assert_answer(&site.clients[1], "SADD set new\r\nEXPIRE set 100", ":1\r\n:1\r\n");
    send_only_lease(&site, 1);
    assert_answer(&site.clients[3], "SMEMBERS set", "*0\r\n");
    close_site(&site);
}

/* If the clock of node 2 is ahead, the increment has the last timestamp that expires. */
static void expired_increments_stay_hidden_when_the_new_ttl_is_removed(void **state)
{
    for (int ahead_ms = 0; ahead_ms <= 10000; ahead_ms += 10000) {
        site_t site;
        open_site(&site, 0, DATA);
        cake__host_jump_clock(site.cluster.members[2].host, ahead_ms);
        send_and_replicate(&site, 2, "HSET k old 1", ":1\r\n");
        assert_answer(&site.clients[1], "MULTI\r\nEXPIRE k 3\r\nHINCRBY k n 100\r\nEXEC",
                      "+OK\r\n+QUEUED\r\n+QUEUED\r\n*2\r\n:1\r\n:100\r\n");
        expire_without_node_3(&site);
        assert_answer(&site.clients[1], "HSET k new 1\r\nEXPIRE k 100", ":1\r\n:1\r\n");
        send_only_lease(&site, 1);
        assert_answer(&site.clients[3], "HLEN k\r\nDEL k\r\nHINCRBY k n 1", ":0\r\n:0\r\n:1\r\n");
        assert_answer(&site.clients[3], "PERSIST k", ":0\r\n");
        assert_answer(&site.clients[3], "HGETALL k", "*2\r\n$1\r\nn\r\n$1\r\n1\r\n");
        cluster_cut_off(&site.cluster, 3, false);
        assert_everywhere(&site, "HMGET k old n", "*2\r\n$-1\r\n$1\r\n1\r\n");
        assert_answer(&site.clients[1], "DEL k", ":1\r\n");
        heal_and_expect(&site, 0);
        close_site(&site);
    }
}

/* Node 3 makes the expiry final while it has only the lease. Node 1 continues its share without knowing the TTL. */
static void an_expiry_covers_a_share_that_its_node_lacks(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    cluster_cut_off(&site.cluster, 3, true);
    send_and_replicate(&site, 1, "INCRBY k 100", ":100\r\n");
    cluster_cut_off(&site.cluster, 1, true);
    send_and_replicate(&site, 2, "EXPIRE k 3", ":1\r\n");
    send_only_lease(&site, 2);
    run_for_ms(&site, 4000);
    assert_answer(&site.clients[1], "INCRBY k 10", ":110\r\n");
    assert_answer(&site.clients[3], "INCR k\r\nEXPIRE k 1000", ":1\r\n:1\r\n");
    cake__world_heal(site.cluster.world);
    assert_everywhere(&site, "GET k", "$2\r\n11\r\n");
    run_for_ms(&site, 90000);
    assert_everywhere(&site, "GET k", "$2\r\n11\r\n");
    close_site(&site);
}

static void send_only_shares(const site_t *site, int from_id, int to_id)
{
    const cake_scan_t shares = {.prefix = cake__slice_str("\xffs")};
    cake_store_t *from = site->cluster.members[from_id].store, *to = site->cluster.members[to_id].store;
    assert_int_equal(cake__store_scan(from, "data", &shares, 0, copy_record, to), 0);
    run_for_ms(site, 50);
}

/* Node 2 has the document and the new share, but not the DEL between them. */
static void a_lagging_node_gives_a_new_counter_no_old_ttl(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    send_and_replicate(&site, 1, "SET k 5 EX 1000", "+OK\r\n");
    cake__world_cut_both(site.cluster.world, 1, 2, true);
    send_and_replicate(&site, 1, "DEL k", ":1\r\n");
    send_and_replicate(&site, 3, "INCR k", ":1\r\n");
    cake__world_heal(site.cluster.world);
    assert_everywhere(&site, "GET k\r\nTTL k", "$1\r\n1\r\n:-1\r\n");
    close_site(&site);
}

/* Node 2 has the reset of node 1, which has seen the 100, and an older version of the share of node 3. */
static void a_second_delete_keeps_what_the_first_has_seen(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    send_and_replicate(&site, 1, "INCR k", ":1\r\n");
    send_and_replicate(&site, 3, "DEL k", ":1\r\n");
    cluster_cut_off(&site.cluster, 2, true);
    send_and_replicate(&site, 3, "INCRBY k 100", ":100\r\n");
    cluster_cut_off(&site.cluster, 3, true);
    send_and_replicate(&site, 1, "DEL k", ":1\r\n");
    send_only_shares(&site, 1, 2);
    send_and_replicate(&site, 2, "INCR k\r\nDEL k", ":1\r\n:1\r\n");
    send_only_shares(&site, 3, 2);
    assert_answer(&site.clients[2], "GET k", "$-1\r\n");
    close_site(&site);
}

/* Node 3 receives the next version of the share from node 2, but not the TTL extension from node 1. */
static void an_expiry_covers_the_share_of_the_ttls_writer(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    send_and_replicate(&site, 2, "INCRBY k 100\r\nEXPIRE k 3", ":100\r\n:1\r\n");
    cluster_cut_off(&site.cluster, 3, true);
    send_and_replicate(&site, 1, "EXPIRE k 1000", ":1\r\n");
    run_for_ms(&site, 4000);
    assert_answer(&site.clients[2], "INCRBY k 10", ":110\r\n");
    send_only_shares(&site, 2, 3);
    assert_answer(&site.clients[3], "GET k\r\nEXPIRE k 2000", "$2\r\n10\r\n:1\r\n");
    cluster_cut_off(&site.cluster, 3, false);
    assert_everywhere(&site, "GET k", "$2\r\n10\r\n");
    close_site(&site);
}

/* The clock of node 3 is ahead, so the reset of node 2 has a timestamp after the expiry time. */
static void an_expire_that_finds_only_its_own_reset_sets_no_ttl(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    cake__host_jump_clock(site.cluster.members[3].host, 10000);
    send_and_replicate(&site, 3, "HINCRBY k n 1", ":1\r\n");
    cluster_cut_off(&site.cluster, 3, true);
    send_and_replicate(&site, 2, "EXPIRE k 1\r\nDEL k", ":1\r\n:1\r\n");
    run_for_ms(&site, 2000);
    send_and_replicate(&site, 3, "HINCRBY k other 1", ":1\r\n");
    send_and_replicate(&site, 2, "EXPIRE k 1000", ":0\r\n");
    cluster_cut_off(&site.cluster, 3, false);
    assert_everywhere(&site, "TTL k", ":-1\r\n");
    close_site(&site);
}

static cake_doc_t *get_tombstone_of_set(const site_t *site, int id)
{
    cake__record_key_t prefix;
    cake__wipe_key_t wipe;
    cake_doc_t *doc = NULL;
    assert_true(cake__prefix_of(CAKE__KEY_SET, cake__slice_str("set"), &prefix));
    assert_true(cake__wipe_key(cake__record_bytes(&prefix), &wipe));
    const cake_key_t key = cake_key_bytes(wipe.data, wipe.len);
    assert_int_equal(cake__store_get_with_wipes(site->cluster.members[id].store, "data", &key, 1, &doc), 0);
    assert_non_null(doc);
    return doc;
}

/* A peer may receive this write and have only the floor of the lease. */
static void the_removal_of_a_ttl_repeats_the_collection_tombstone(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    assert_answer(&site.clients[1], "SADD set expired\r\nEXPIRE set 3", ":1\r\n:1\r\n");
    expire_without_node_3(&site);
    send_and_replicate(&site, 1, "SADD set new\r\nEXPIRE set 100", ":1\r\n:1\r\n");
    cake_doc_t *before = get_tombstone_of_set(&site, 2);
    send_and_replicate(&site, 1, "PERSIST set", ":1\r\n");
    cake_doc_t *after = get_tombstone_of_set(&site, 2);
    assert_false(cake__dot_equal(cake_doc_dot(before), cake_doc_dot(after)));
    assert_int_equal(cake_doc_timestamp(before), cake_doc_timestamp(after));
    assert_true(cake__slice_equal(cake_doc_value(before), cake_doc_value(after)));
    cake_doc_free(before);
    cake_doc_free(after);
    heal_and_expect(&site, 1);
    close_site(&site);
}

/* ---- types ------------------------------------------------------------------------------------------------------- */

static void a_document_that_is_put_in_c_replaces_a_hash(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    cake_store_t *store = site.cluster.members[1].store;
    assert_answer(&site.clients[1], "HSET k field old\r\nHINCRBY k count 1", ":1\r\n:1\r\n");
    assert_int_equal(cake_store_put(store, "data", cake_key_str("k"), "new", 3, CAKE_NONE), 0);
    assert_int_equal(cake_store_del(store, "data", cake_key_str("k"), CAKE_NONE), 0);
    heal_and_expect(&site, 0);
    close_site(&site);
}

static void a_write_of_another_type_is_rejected_in_c(void **state)
{
    const cake_key_t name = cake_key_str("name"), list = cake_key_str("list");
    site_t site;
    open_site(&site, 0, DATA);
    cake_types_t *types = open_types(&site, 1);
    assert_answer(&site.clients[1], "SET name Ada\r\nRPUSH list a", "+OK\r\n:1\r\n");
    assert_int_equal(cake_map_put(types, name, name, "1", 1, CAKE_NONE), CAKE_EINVAL);
    assert_int_equal(cake_counter_add(types, name, 1, CAKE_NONE, NULL), CAKE_EINVAL);
    assert_int_equal(cake_set_add(types, list, name, CAKE_NONE), CAKE_EINVAL);
    assert_int_equal(cake_counter_set(types, list, 1, CAKE_NONE), CAKE_EINVAL);
    heal_and_expect(&site, 2);
    close_site(&site);
}

static void serving_a_keyspace_keeps_values_that_share_a_key(void **state)
{
    const cake_key_t key = cake_key_str("user");
    site_t site;
    open_site(&site, 0, DATA);
    converge(&site);
    client_close(&site.clients[1]);
    for (int id = 1; id <= NODES; id++) {
        cluster_crash(&site.cluster, id);
        cluster_start(&site.cluster, id);
    }
    cluster_wait(&site.cluster, cluster_has_joined, 60000);
    assert_int_equal(cake_map_put(open_types(&site, 1), key, key, "1", 1, CAKE_NONE), 0);
    assert_int_equal(cake_store_put(site.cluster.members[1].store, "data", key, "doc", 3, CAKE_NONE), 0);
    cluster_answer(&site.cluster, 3);
    run_for_ms(&site, 5000);
    restart(&site, 1);
    assert_answer(&site.clients[1], "GET user", "$3\r\ndoc\r\n");
    heal_and_expect(&site, 2);
    close_site(&site);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(deleted_counters_leave_no_record),
        cmocka_unit_test(a_counter_with_one_writer_is_deleted_without_a_reset),
        cmocka_unit_test(deleted_counters_are_freed_while_a_replica_is_down),
        cmocka_unit_test(a_full_node_deletes_the_counters_of_other_nodes),
        cmocka_unit_test(an_increment_that_survives_a_delete_keeps_the_ttl),
        cmocka_unit_test(the_ttl_of_a_deleted_counter_is_reclaimed),
        cmocka_unit_test(deletes_of_old_counters_need_no_sync_session),
        cmocka_unit_test(a_new_ttl_after_an_old_expiry_needs_no_sync_session),
        cmocka_unit_test(resets_from_an_earlier_version_are_reclaimed),
        cmocka_unit_test(a_clear_from_an_earlier_version_deletes_whole_shares),
        cmocka_unit_test(restarts_do_not_add_shares),
        cmocka_unit_test(a_delete_that_races_with_folding_removes_all_increments),
        cmocka_unit_test(closed_handles_do_not_add_shares),
        cmocka_unit_test(the_size_of_a_set_follows_a_repair),
        cmocka_unit_test(a_write_before_the_expiry_time_expires_although_its_timestamp_is_later),
        cmocka_unit_test(a_ttl_that_arrives_before_its_key_is_kept),
        cmocka_unit_test(the_ttl_of_a_deleted_collection_is_reclaimed),
        cmocka_unit_test(a_counter_does_not_keep_the_ttl_of_a_replaced_string),
        cmocka_unit_test(a_counter_keeps_its_own_ttl_after_a_race_of_types),
        cmocka_unit_test(a_delete_that_has_not_seen_its_collection_leaves_no_ttl),
        cmocka_unit_test(a_limiter_expires_although_its_first_increment_was_deleted),
        cmocka_unit_test(a_limiter_expires_although_its_first_increment_has_expired),
        cmocka_unit_test(an_expiry_waits_for_the_slowest_clock),
        cmocka_unit_test(set_replaces_expired_increments_whose_ttl_was_extended_elsewhere),
        cmocka_unit_test(a_hash_of_counters_keeps_its_ttl_for_an_increment_that_survives_a_delete),
        cmocka_unit_test(a_counter_that_is_deleted_after_its_expiry_leaves_no_record),
        cmocka_unit_test(a_huge_ttl_is_reduced_for_every_type),
        cmocka_unit_test(no_key_expires_within_a_transaction),
        cmocka_unit_test(a_map_that_was_emptied_in_c_loses_its_ttl),
        cmocka_unit_test(expired_members_stay_hidden_under_a_new_ttl),
        cmocka_unit_test(expired_increments_stay_hidden_when_the_new_ttl_is_removed),
        cmocka_unit_test(an_expiry_covers_a_share_that_its_node_lacks),
        cmocka_unit_test(a_lagging_node_gives_a_new_counter_no_old_ttl),
        cmocka_unit_test(a_second_delete_keeps_what_the_first_has_seen),
        cmocka_unit_test(an_expiry_covers_the_share_of_the_ttls_writer),
        cmocka_unit_test(an_expire_that_finds_only_its_own_reset_sets_no_ttl),
        cmocka_unit_test(the_removal_of_a_ttl_repeats_the_collection_tombstone),
        cmocka_unit_test(a_document_that_is_put_in_c_replaces_a_hash),
        cmocka_unit_test(a_write_of_another_type_is_rejected_in_c),
        cmocka_unit_test(serving_a_keyspace_keeps_values_that_share_a_key),
    };
    if (getenv("CAKE_TEST_ONLY") != NULL)
        cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
