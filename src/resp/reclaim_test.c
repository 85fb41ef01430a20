/* Memory is reclaimed under steady load, with a replica down, and with skewed clocks.
 * ctest: no-tsan: the simulated cluster has no threads */
#include "resp/site_test.h"
#include "store/documents/lease.h"

/* ---- caches ------------------------------------------------------------------------------------------------------ */

/* Writes 1,000 new keys per second, ten times what the cache holds, and checks that the cache stays full. */
static void keep_cache_full(site_t *site, int key_len, const char *script, const char *reply, unsigned entry_bytes)
{
    const unsigned capacity = LIMIT / entry_bytes;
    while (site->next_key < 10 * capacity) {
        write_new_keys(site, key_len, script, reply);
        run_for_ms(site, PIPELINE);
        for (int id = 1; id <= 2 && site->next_key > 2 * capacity; id++)
            assert_in_range(stats_of(site, id).live, capacity * 3 / 4, capacity);
    }
}

static void a_cache_of_tiny_values_stays_full(void **state)
{
    (void)state;
    site_t site;
    open_site(&site, LIMIT, CACHE);
    keep_cache_full(&site, 199, "SET @ 1", "+OK\r\n", 200);
    close_site(&site);
}

static void a_cache_stays_full_while_a_replica_is_down(void **state)
{
    (void)state;
    site_t site;
    open_site(&site, LIMIT, CACHE);
    cluster_cut_off(&site.cluster, 3, true);
    keep_cache_full(&site, 100, "SET @ " VALUE, "+OK\r\n", 200);
    cluster_cut_off(&site.cluster, 3, false);
    cluster_wait(&site.cluster, cluster_is_equal, 60000);
    close_site(&site);
}

/* Node 3 has to receive the new keys before the repair tells it that its old keys are deleted. */
static void a_full_replica_that_was_removed_catches_up(void **state)
{
    site_t site;
    open_site(&site, LIMIT, DATA);
    while (site.next_key < 1800)
        write_new_keys(&site, 100, "SET @ " VALUE, "+OK\r\n");
    cluster_wait(&site.cluster, cluster_is_equal, 10000);
    cluster_cut_off(&site.cluster, 3, true);
    for (site.next_key = 0; site.next_key < 1800;)
        write_new_keys(&site, 100, "DEL @\r\nSET new@ " VALUE, ":1\r\n+OK\r\n");
    run_for_ms(&site, 30000);
    assert_int_equal(cake_store_forget(site.cluster.members[1].store, 3), 0);
    run_for_ms(&site, 30000);
    heal_and_expect(&site, 1800);
    assert_int_equal(stats_of(&site, 3).fingerprint, stats_of(&site, 1).fingerprint);
    close_site(&site);
}

static void caches_that_were_filled_apart_shrink_to_the_limit(void **state)
{
    site_t site;
    char line[64];
    open_site(&site, LIMIT, CACHE);
    cluster_cut_off(&site.cluster, 3, true);
    for (int i = 0; i < 1000; i++) {
        snprintf(line, sizeof line, "SETRANGE key%d 999 x", i);
        assert_answer(&site.clients[i % 2 == 0 ? 1 : 3], line, ":1000\r\n");
    }
    run_for_ms(&site, 30000);
    cluster_cut_off(&site.cluster, 3, false);
    run_for_ms(&site, 60000);
    assert_true(cluster_is_equal(&site.cluster));
    for (int id = 1; id <= NODES; id++)
        assert_in_range(live_bytes_of(&site, id), LIMIT / 2, LIMIT);
    close_site(&site);
}

/* The keys of sets are evicted within the write that needs the room, because these writes leave no time for a round. */
static void a_cache_of_sets_accepts_every_write(void **state)
{
    (void)state;
    site_t site;
    open_site(&site, LIMIT, CACHE);
    while (site.next_key < 4000)
        write_new_keys(&site, 20, "SADD @ " VALUE VALUE VALUE VALUE, ":1\r\n");
    assert_answer(&site.clients[1], "SETRANGE large 99999 x", ":100000\r\n");
    close_site(&site);
}

static void expired_hashes_are_freed_while_a_replica_is_down(void **state)
{
    (void)state;
    site_t site;
    open_site(&site, LIMIT, DATA);
    cluster_cut_off(&site.cluster, 3, true);
    run_for_ms(&site, 30000);
    assert_answer(&site.clients[1], "SET lasting 1", "+OK\r\n");
    while (site.next_key < 5000) {
        write_new_keys(&site, 20, "HSET @ field " VALUE "\r\nEXPIRE @ 1", ":1\r\n:1\r\n");
        run_for_ms(&site, 1000);
    }
    run_for_ms(&site, 10000);
    assert_answer(&site.clients[2], "GET lasting", "$1\r\n1\r\n");
    assert_in_range(live_bytes_of(&site, 2), 1, LIMIT / 100);
    heal_and_expect(&site, 1);
    close_site(&site);
}

/* 150 expired hashes exceed a hundredth of the tombstone budget, but their tombstones fit in that budget. */
static void many_expired_hashes_are_freed_without_a_memory_limit(void **state)
{
    (void)state;
    site_t site;
    open_site(&site, 0, DATA);
    for (int id = 1; id <= NODES; id++)
        site.cluster.members[id].store->options.max_tombstones = 10000;
    cluster_cut_off(&site.cluster, 3, true);
    while (site.next_key < 150)
        write_new_keys(&site, 20, "HSET @ field " VALUE "\r\nEXPIRE @ 1", ":1\r\n:1\r\n");
    run_for_ms(&site, 45000);
    assert_int_equal(stats_of(&site, 2).live, 300);
    run_for_ms(&site, 45000);
    assert_int_equal(stats_of(&site, 2).live, 0);
    assert_int_equal(stats_of(&site, 2).tombstones, 450);
    heal_and_expect(&site, 0);
    close_site(&site);
}

/* ---- values that have expired or were dropped -------------------------------------------------------------------- */

static void expired_strings_are_freed_while_a_replica_is_down(void **state)
{
    (void)state;
    site_t site;
    open_site(&site, LIMIT, DATA);
    cluster_cut_off(&site.cluster, 3, true);
    while (site.next_key < 10000) {
        write_new_keys(&site, 40, "SET @ " VALUE " EX 60\r\nEXPIRE @ 1", "+OK\r\n:1\r\n");
        write_new_keys(&site, 10, "SET @ " VALUE " EX 1", "+OK\r\n");
        run_for_ms(&site, 200);
    }
    run_for_ms(&site, 5000);
    for (int id = 1; id <= 2; id++)
        assert_in_range(live_bytes_of(&site, id), 1, LIMIT / 100);
    heal_and_expect(&site, 0);
    close_site(&site);
}

static void flushdb_frees_memory_while_a_replica_is_down(void **state)
{
    (void)state;
    site_t site;
    open_site(&site, LIMIT, DATA);
    while (site.next_key < 2500)
        write_new_keys(&site, 40, "SET @ " VALUE, "+OK\r\n");
    cluster_wait(&site.cluster, cluster_is_equal, 10000);
    cluster_cut_off(&site.cluster, 3, true);
    assert_answer(&site.clients[1], "FLUSHDB\r\nSET after 1", "+OK\r\n+OK\r\n");
    run_for_ms(&site, 5000);
    for (int id = 1; id <= 2; id++)
        assert_in_range(live_bytes_of(&site, id), 1, LIMIT / 100);
    heal_and_expect(&site, 1);
    assert_answer(&site.clients[3], "DBSIZE\r\nGET after", ":1\r\n$1\r\n1\r\n");
    close_site(&site);
}

static void a_ttl_extension_on_an_unreachable_replica_survives_without_a_memory_limit(void **state)
{
    (void)state;
    site_t site;
    open_site(&site, 0, DATA);
    assert_answer(&site.clients[1], "SET string v EX 5\r\nHSET hash f v\r\nEXPIRE hash 5", "+OK\r\n:1\r\n:1\r\n");
    cluster_wait(&site.cluster, cluster_is_equal, 3000);
    cluster_cut_off(&site.cluster, 3, true);
    assert_answer(&site.clients[3], "EXPIRE string 3600\r\nEXPIRE hash 3600", ":1\r\n:1\r\n");
    run_for_ms(&site, 60000);
    heal_and_expect(&site, 3);
    assert_answer(&site.clients[1], "GET string\r\nHGET hash f", "$1\r\nv\r\n$1\r\nv\r\n");
    close_site(&site);
}

/* ---- clock skew -------------------------------------------------------------------------------------------------- */

static void one_fast_clock_expires_no_collection_for_the_others(void **state)
{
    (void)state;
    site_t site;
    open_site(&site, LIMIT, DATA);
    cake__host_jump_clock(site.cluster.members[3].host, 45000);
    run_for_ms(&site, 15000);
    assert_answer(&site.clients[1], "HSET a f v\r\nEXPIRE a 20\r\nHSET b f v\r\nEXPIRE b 20",
                  ":1\r\n:1\r\n:1\r\n:1\r\n");
    run_for_ms(&site, 19000);
    assert_answer(&site.clients[2], "HGET a f\r\nEXPIRE b 3600", "$1\r\nv\r\n:1\r\n");
    heal_and_expect(&site, 2);
    assert_answer(&site.clients[3], "EXISTS a\r\nHGET b f", ":0\r\n$1\r\nv\r\n");
    close_site(&site);
}

/* Node 2 gets the string only from node 3, on which the string has already expired. */
static void one_fast_clock_frees_no_value_that_others_still_need(void **state)
{
    (void)state;
    site_t site;
    open_site(&site, LIMIT, DATA);
    cake__host_jump_clock(site.cluster.members[3].host, 55000);
    run_for_ms(&site, 15000);
    cluster_cut_off(&site.cluster, 2, true);
    assert_answer(&site.clients[1], "SET string v EX 50", "+OK\r\n");
    run_for_ms(&site, 3000);
    cake__world_cut_both(site.cluster.world, 2, 3, false);
    run_for_ms(&site, 30000);
    assert_answer(&site.clients[2], "GET string", "$1\r\nv\r\n");
    close_site(&site);
}

/* Node 3 hides the string but keeps its record, because a replica that starts empty may copy the data from node 3. */
static void one_fast_clock_purges_no_string_that_a_new_replica_needs(void **state)
{
    (void)state;
    site_t site;
    open_site(&site, LIMIT, DATA);
    cake__host_jump_clock(site.cluster.members[3].host, 55000);
    run_for_ms(&site, 15000);
    assert_answer(&site.clients[1], "SET string v EX 50", "+OK\r\n");
    run_for_ms(&site, 15000);
    assert_int_equal(stats_of(&site, 3).live, 1);
    assert_answer(&site.clients[3], "GET string", "$-1\r\n");
    close_site(&site);
}

/* Node 2 still has the string when the nodes compare their records, and has released it when its row is fetched. The
 * loop starts the verification at different times, so that it meets this window. */
static void verify_does_not_take_a_released_value_for_damage(void **state)
{
    (void)state;
    site_t site;
    open_site(&site, LIMIT, DATA);
    cake__host_jump_clock(site.cluster.members[2].host, -2000);
    cake__world_slow_link(site.cluster.world, 1, 2, 400 * CAKE_NS_PER_MS);
    cake__world_slow_link(site.cluster.world, 1, 3, 400 * CAKE_NS_PER_MS);
    for (uint64_t delay_ms = 2000; delay_ms < 7000; delay_ms += 250) {
        cake_verify_report_t result;
        assert_answer(&site.clients[1], "SET string v PX 4000", "+OK\r\n");
        run_for_ms(&site, delay_ms);
        assert_int_equal(cake_store_verify(site.cluster.members[1].store, NULL, &result), 0);
        assert_int_equal(result.different, 0);
    }
    close_site(&site);
}

/* ---- tombstones -------------------------------------------------------------------------------------------------- */

static void tombstones_are_purged_under_steady_writes_after_a_hash_was_deleted(void **state)
{
    (void)state;
    site_t site;
    open_site(&site, LIMIT, DATA);
    assert_answer(&site.clients[1], "HSET once f v", ":1\r\n");
    assert_answer(&site.clients[1], "DEL once", ":1\r\n");
    for (int tick = 0; tick < 2000; tick++) {
        if (tick == 100)
            write_new_keys(&site, 10, "DEL @", ":0\r\n");
        for (int id = 1; id <= NODES; id++)
            assert_answer(&site.clients[id], "SET heartbeat 1", "+OK\r\n");
        run_for_ms(&site, 5);
    }
    for (int id = 1; id <= NODES; id++)
        assert_int_equal(stats_of(&site, id).tombstones, 0);
    close_site(&site);
}

static bool has_no_live_records(void *cluster)
{
    cake__held_t *keyspace;
    cake_store_t *store = ((cluster_t *)cluster)->members[2].store;
    return cake__keyspace_find(store, cake__slice_str("data"), false, &keyspace) == 0 &&
           cake_orswot_live(keyspace->set) == 0;
}

static void a_replica_keeps_up_with_a_burst_of_expired_collections(void **state)
{
    (void)state;
    site_t site;
    char script[64];
    open_site(&site, 0, DATA);
    unsigned long long expiry_ms = cake__world_wall_ms(site.cluster.world) + 10000;
    snprintf(script, sizeof script, "SADD @ m\r\nPEXPIREAT @ %llu", expiry_ms);
    while (site.next_key < 30000)
        write_new_keys(&site, 8, script, ":1\r\n:1\r\n");
    cluster_wait(&site.cluster, has_no_live_records, 30000);
    run_for_ms(&site, 1100);
    assert_int_equal(site.cluster.members[2].store->leases->by_id.count, 0);
    close_site(&site);
}

static uint64_t heap_bytes_of(const site_t *site, int id)
{
    cake__heap_stats_t heap;
    cake__host_heap_stats(site->cluster.members[id].host, &heap);
    return heap.live_bytes;
}

/* The keys of each round have 1.2 MB. Node 2 receives no command, and node 1 receives none after the load. */
static void nodes_without_commands_forget_expired_keys(void **state)
{
    site_t site;
    uint64_t before[NODES + 1];
    open_site(&site, 0, DATA);
    for (unsigned round = 1; round <= 2; round++) {
        for (int id = 1; id <= NODES; id++)
            before[id] = heap_bytes_of(&site, id);
        while (site.next_key < round * 3000)
            write_new_keys(&site, 400, "SADD @ m\r\nEXPIRE @ 1", ":1\r\n:1\r\n");
        heal_and_expect(&site, 0);
    }
    for (int id = 1; id <= NODES; id++)
        assert_in_range(heap_bytes_of(&site, id), 1, before[id] + 300000);
    close_site(&site);
}

/* The tombstones need 9 MB, which is more than half of their budget. */
static void a_replica_that_holds_up_too_many_tombstones_is_removed_and_repaired(void **state)
{
    (void)state;
    site_t site;
    open_site(&site, LIMIT, DATA);
    assert_answer(&site.clients[1], "SET deleted 1\r\nSET kept 1", "+OK\r\n+OK\r\n");
    cluster_wait(&site.cluster, cluster_is_equal, 3000);
    cluster_cut_off(&site.cluster, 3, true);
    assert_answer(&site.clients[1], "DEL deleted", ":1\r\n");
    while (site.next_key < 20000)
        write_new_keys(&site, 450, "DEL @", ":0\r\n");
    run_for_ms(&site, 120000);
    assert_int_equal(stats_of(&site, 1).tombstones, 0);
    heal_and_expect(&site, 1);
    assert_answer(&site.clients[3], "GET deleted\r\nGET kept", "$-1\r\n$1\r\n1\r\n");
    close_site(&site);
}

static void a_replica_is_removed_sooner_when_writes_are_about_to_fail(void **state)
{
    (void)state;
    site_t site;
    open_site(&site, LIMIT, DATA);
    cluster_cut_off(&site.cluster, 3, true);
    while (site.next_key < 30000)
        write_new_keys(&site, 450, "DEL @", ":0\r\n");
    run_for_ms(&site, 35000);
    assert_int_equal(stats_of(&site, 1).tombstones, 0);
    close_site(&site);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_cache_of_tiny_values_stays_full),
        cmocka_unit_test(a_cache_stays_full_while_a_replica_is_down),
        cmocka_unit_test(a_full_replica_that_was_removed_catches_up),
        cmocka_unit_test(caches_that_were_filled_apart_shrink_to_the_limit),
        cmocka_unit_test(a_cache_of_sets_accepts_every_write),
        cmocka_unit_test(expired_hashes_are_freed_while_a_replica_is_down),
        cmocka_unit_test(many_expired_hashes_are_freed_without_a_memory_limit),
        cmocka_unit_test(expired_strings_are_freed_while_a_replica_is_down),
        cmocka_unit_test(flushdb_frees_memory_while_a_replica_is_down),
        cmocka_unit_test(a_ttl_extension_on_an_unreachable_replica_survives_without_a_memory_limit),
        cmocka_unit_test(one_fast_clock_expires_no_collection_for_the_others),
        cmocka_unit_test(one_fast_clock_frees_no_value_that_others_still_need),
        cmocka_unit_test(one_fast_clock_purges_no_string_that_a_new_replica_needs),
        cmocka_unit_test(verify_does_not_take_a_released_value_for_damage),
        cmocka_unit_test(tombstones_are_purged_under_steady_writes_after_a_hash_was_deleted),
        cmocka_unit_test(a_replica_keeps_up_with_a_burst_of_expired_collections),
        cmocka_unit_test(nodes_without_commands_forget_expired_keys),
        cmocka_unit_test(a_replica_that_holds_up_too_many_tombstones_is_removed_and_repaired),
        cmocka_unit_test(a_replica_is_removed_sooner_when_writes_are_about_to_fail),
    };
    if (getenv("CAKE_TEST_ONLY") != NULL)
        cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
