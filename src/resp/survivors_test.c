/* A write that survives a concurrent delete keeps the TTL of its key, and a key that is created again has none. */
#include "crdt/replica.h"
#include "resp/history_test.h"
#include "store/documents/keyspace.h"

#define LARGE 300 /* A collection of this size is deleted with a collection tombstone. */

typedef struct {
    const char *create; /* Each command is about the key k, and its reply is ignored. */
    const char *write;
    const char *delete;
} race_t;

/* Only a cache accepts the pops. */
static const race_t races[] = {
    {"HSET k a 1", "HSET k b 1", "HDEL k a"},
    {"HSET k a 1", "HSET k b 1", "DEL k"},
    {"HSET k a 1", "HINCRBY k a 1", "HDEL k a"},
    {"HSET k a 1\r\nHINCRBY k n 1", "HINCRBY k n 1", "DEL k"},
    {"SADD k a", "SADD k b", "SREM k a"},
    {"SADD k a", "SADD k b", "DEL k"},
    {"ZADD k 1 a", "ZINCRBY k 1 a", "ZPOPMIN k"},
    {"ZADD k 1 a", "ZADD k 1 b", "DEL k"},
    {"RPUSH k a", "RPUSH k b", "LPOP k"},
    {"RPUSH k a", "RPUSH k b", "DEL k"},
    {"INCR k", "INCR k", "DEL k"},
};

static bool has_pong(void *client)
{
    const cake__buf_t *in = &((client_t *)client)->in;
    return in->len >= 7 && memcmp(in->data + in->len - 7, "+PONG\r\n", 7) == 0;
}

static void run(site_t *site, int id, const char *commands)
{
    client_t *client = &site->clients[id];
    client_send(client, cake__slice_str(commands));
    client_send(client, cake__slice_str("\r\nPING\r\n"));
    assert_true(client_wait(client, has_pong));
    assert_null(memchr(client->in.data, '-', client->in.len));
    cake__buf_clear(&client->in);
    run_for_ms(site, 50);
}

/* Gives the key a TTL of 80 s, which runs out during heal_and_expect, and cuts node 3 off. */
static void start_race(site_t *site, const char *create)
{
    run(site, 1, create);
    run(site, 1, "EXPIRE k 80");
    converge(site);
    cluster_cut_off(&site->cluster, 3, true);
}

static void heal(site_t *site)
{
    cluster_cut_off(&site->cluster, 3, false);
    converge(site);
    run_for_ms(site, 15000);
}

static void expect_survivor_to_expire(site_t *site)
{
    heal(site);
    assert_everywhere(site, "EXISTS k", ":1\r\n");
    heal_and_expect(site, 0);
}

static void expect_key_without_ttl(site_t *site)
{
    heal(site);
    assert_everywhere(site, "TTL k", ":-1\r\n");
}

static void add_many_fields(site_t *site)
{
    cake__buf_t command;
    cake__buf_init(&command, site->clients[1].in.alloc);
    cake__put_text(&command, "HSET k");
    for (int i = 0; i < LARGE; i++)
        cake__put_text(&command, " f%d 1", i);
    cake__put_u8(&command, 0);
    run(site, 1, (const char *)command.data);
    cake__buf_free(&command);
}

/* The partition lasts longer than a compaction waits, so the TTL must stay for as long as node 3 is missing. */
static void a_write_after_a_concurrent_delete_keeps_the_ttl(void **state)
{
    site_t site;
    open_site(&site, 0, CACHE);
    for (const race_t *race = races; race < races + CAKE_COUNT_OF(races); race++) {
        start_race(&site, race->create);
        run(&site, 1, race->delete);
        run(&site, 3, race->write);
        run_for_ms(&site, 10000);
        expect_survivor_to_expire(&site);
    }
    close_site(&site);
}

static void a_write_before_the_removal_of_the_last_element_keeps_the_ttl(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    start_race(&site, "HSET k a 1");
    run(&site, 3, "HSET k b 1");
    run(&site, 1, "HDEL k a");
    expect_survivor_to_expire(&site);
    close_site(&site);
}

static void a_key_that_is_created_again_has_no_ttl(void **state)
{
    site_t site;
    open_site(&site, 0, CACHE);
    for (const race_t *race = races; race < races + CAKE_COUNT_OF(races); race++) {
        for (int creator = 1; creator <= 2; creator++) {
            start_race(&site, race->create);
            run(&site, 1, race->delete);
            run_for_ms(&site, 200);
            assert_answer(&site.clients[creator], "TTL k", ":-2\r\n");
            run(&site, creator, race->write);
            expect_key_without_ttl(&site);
            run(&site, 1, "DEL k");
        }
    }
    close_site(&site);
}

static void a_deleted_key_leaves_no_ttl_behind(void **state)
{
    site_t site;
    open_site(&site, 0, CACHE);
    for (const race_t *race = races; race < races + CAKE_COUNT_OF(races); race++) {
        run(&site, 1, race->create);
        run(&site, 1, "EXPIRE k 3600");
        run(&site, 1, race->delete);
        heal_and_expect(&site, 0);
    }
    close_site(&site);
}

static void a_large_collection_keeps_its_ttl(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    add_many_fields(&site);
    start_race(&site, "HINCRBY k n 1");
    run(&site, 1, "DEL k");
    run(&site, 3, "HINCRBY k n 1");
    expect_survivor_to_expire(&site);
    add_many_fields(&site);
    start_race(&site, "MULTI\r\nEXPIRE k 80\r\nDEL k\r\nHSET k a 1\r\nEXEC");
    run(&site, 1, "MULTI\r\nDEL k\r\nHSET k a 1\r\nEXEC");
    expect_key_without_ttl(&site);
    close_site(&site);
}

static void a_map_that_is_cleared_or_emptied_in_c_keeps_its_ttl(void **state)
{
    const cake_key_t key = cake_key_str("k"), field = cake_key_str("a");
    site_t site;
    open_site(&site, 0, DATA);
    cake_types_t *types = open_types(&site, 1);
    for (int clears = 0; clears <= 1; clears++) {
        start_race(&site, "HSET k a 1");
        assert_int_equal(clears ? cake_map_clear(types, key, CAKE_NONE) : cake_map_del(types, key, field, CAKE_NONE),
                         0);
        run_for_ms(&site, 50);
        run(&site, 3, "HSET k b 1");
        expect_survivor_to_expire(&site);
    }
    close_site(&site);
}

/* A document delete in C leaves the hash to conflicts.c, which uses a collection tombstone. */
static void a_hash_whose_key_is_deleted_as_a_document_keeps_its_ttl(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    start_race(&site, "HSET k a 1");
    assert_int_equal(cake_store_del(site.cluster.members[1].store, "data", cake_key_str("k"), CAKE_NONE), 0);
    run_for_ms(&site, 500);
    run(&site, 3, "HSET k b 1");
    expect_survivor_to_expire(&site);
    close_site(&site);
}

static void a_delete_does_not_undo_a_ttl_change_that_it_has_not_seen(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    start_race(&site, "SADD k a");
    run(&site, 3, "PERSIST k");
    run(&site, 1, "DEL k");
    run(&site, 3, "SADD k b");
    expect_key_without_ttl(&site);
    close_site(&site);
}

static void a_second_delete_does_not_give_a_new_key_the_old_ttl(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    start_race(&site, "SADD k a");
    run(&site, 3, "SREM k a");
    run(&site, 3, "SADD k b");
    run(&site, 1, "SREM k a");
    expect_key_without_ttl(&site);
    close_site(&site);
}

static void a_key_that_is_created_after_a_delete_does_not_get_an_unseen_ttl(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    cluster_cut_off(&site.cluster, 3, true);
    run(&site, 1, "SADD k a\r\nEXPIRE k 80");
    run(&site, 3, "DEL k\r\nSADD k b");
    expect_key_without_ttl(&site);
    assert_everywhere(&site, "SMEMBERS k", "*1\r\n$1\r\nb\r\n");
    close_site(&site);
}

static void a_hash_keeps_a_first_ttl_that_races_with_a_delete(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    run(&site, 3, "HSET k name ada\r\nHINCRBY k n 1");
    converge(&site);
    cluster_cut_off(&site.cluster, 3, true);
    run(&site, 3, "EXPIRE k 80");
    run(&site, 1, "DEL k");
    run(&site, 3, "HINCRBY k n 1");
    expect_survivor_to_expire(&site);
    close_site(&site);
}

static void a_hash_expires_although_its_first_increment_was_deleted(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    send_and_replicate(&site, 1, "HINCRBY k n 1", ":1\r\n");
    cluster_cut_off(&site.cluster, 3, true);
    send_and_replicate(&site, 3, "HINCRBY k n 1", ":2\r\n");
    send_and_replicate(&site, 2, "DEL k", ":1\r\n");
    send_and_replicate(&site, 1, "EXPIRE k 80", ":0\r\n");
    expect_survivor_to_expire(&site);
    close_site(&site);
}

/* Node 3 still sees the old key when it removes the member, and its timestamps are above those of the new key. */
static void a_removal_on_a_slow_node_does_not_make_the_next_key_expire(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    cake__host_jump_clock(site.cluster.members[3].host, -20000);
    run_for_ms(&site, 15000);
    run(&site, 1, "SADD k a\r\nEXPIRE k 1");
    run_for_ms(&site, 2000);
    cake__world_cut_both(site.cluster.world, 1, 3, true);
    send_and_replicate(&site, 1, "SADD k b", ":1\r\n");
    send_and_replicate(&site, 2, "SET other 1", "+OK\r\n");
    run(&site, 3, "SREM k a");
    run_for_ms(&site, 20000);
    expect_key_without_ttl(&site);
    close_site(&site);
}

/* Neither node sees the hash become empty, so only the scan after a restart finds its TTL. */
static void the_ttl_is_reclaimed_after_concurrent_removals(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    run(&site, 1, "HSET k a 1 b 1\r\nEXPIRE k 3600");
    run_for_ms(&site, 15000);
    cluster_cut_off(&site.cluster, 3, true);
    run(&site, 1, "HDEL k a");
    run(&site, 3, "HDEL k b");
    heal(&site);
    restart(&site, 2);
    heal_and_expect(&site, 0);
    close_site(&site);
}

static void a_deleted_key_is_not_reported_as_expired(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    run(&site, 1, "HSET k a 1\r\nHSET other a 1\r\nPEXPIRE k 500\r\nPEXPIRE other 900");
    run(&site, 1, "DEL k");
    assert_answer(&site.clients[2], "CONFIG SET notify-keyspace-events Ex", "+OK\r\n");
    assert_answer(&site.clients[2], "SUBSCRIBE __keyevent@2__:expired",
                  "*3\r\n$9\r\nsubscribe\r\n$22\r\n__keyevent@2__:expired\r\n:1\r\n");
    run_for_ms(&site, 3000);
    cake__put_u8(&site.clients[2].in, 0);
    assert_non_null(strstr((const char *)site.clients[2].in.data, "\r\nother\r\n"));
    assert_null(strstr((const char *)site.clients[2].in.data, "\r\nk\r\n"));
    close_site(&site);
}

/* Fills the cache through node 1 until that node has evicted k. The new keys descend, so that the evictor
 * reaches the end of the strings. */
static void evict_key(site_t *site, uint64_t pause_ms)
{
    for (unsigned i = 4 * LIMIT / 1000 / PIPELINE; i > 0; i--) {
        site->next_key = i * PIPELINE;
        write_new_keys(site, 20, "SETRANGE @ 999 x", ":1000\r\n");
        run_for_ms(site, pause_ms);
    }
    assert_answer(&site->clients[1], "EXISTS k", ":0\r\n");
}

/* The partition is too short for node 1 to stop waiting for node 3. */
static void a_write_after_a_concurrent_eviction_keeps_the_ttl(void **state)
{
    for (const race_t *race = races; race < races + CAKE_COUNT_OF(races); race++) {
        for (uint64_t pause_ms = 0; pause_ms <= 20; pause_ms += 20) {
            site_t site;
            open_site(&site, LIMIT, CACHE);
            start_race(&site, race->create);
            evict_key(&site, pause_ms);
            run(&site, 3, race->write);
            cluster_cut_off(&site.cluster, 3, false);
            run_for_ms(&site, 10000);
            assert_everywhere(&site, "EXISTS k", ":1\r\n");
            run_for_ms(&site, 80000);
            assert_everywhere(&site, "EXISTS k", ":0\r\n");
            close_site(&site);
        }
    }
}

static void the_ttls_of_evicted_keys_do_not_fill_a_node_that_is_cut_off(void **state)
{
    site_t site;
    open_site(&site, LIMIT, CACHE);
    cluster_cut_off(&site.cluster, 1, true);
    while (site.next_key < 10000) {
        write_new_keys(&site, 20, "SADD @ m\r\nEXPIRE @ 3600", ":1\r\n:1\r\n");
        run_for_ms(&site, 20);
    }
    close_site(&site);
}

static void increment_fields(site_t *site, int id, const char *key, unsigned count)
{
    cake__buf_t commands = {.alloc = site->clients[id].in.alloc};
    for (unsigned field = 0; field < count; field++)
        cake__put_text(&commands, "HINCRBY %s f%03u 1\r\n", key, field);
    cake__put_text(&commands, "EXPIRE %s 80", key);
    cake__put_u8(&commands, 0);
    run(site, id, (const char *)commands.data);
    cake__buf_free(&commands);
}

/* A DEL on node 1 would write a reset for each increment of node 2, and the full cache has no room for them. */
static void a_large_hash_of_counters_with_a_ttl_is_evicted(void **state)
{
    site_t site;
    open_site(&site, LIMIT, CACHE);
    increment_fields(&site, 2, "k", 3000);
    converge(&site);
    cluster_cut_off(&site.cluster, 2, true);
    cluster_cut_off(&site.cluster, 3, true);
    evict_key(&site, 20);
    run(&site, 3, "HSET k b 1");
    cluster_cut_off(&site.cluster, 2, false);
    cluster_cut_off(&site.cluster, 3, false);
    run_for_ms(&site, 10000);
    assert_everywhere(&site, "HLEN k", ":1\r\n");
    run_for_ms(&site, 80000);
    assert_everywhere(&site, "EXISTS k", ":0\r\n");
    close_site(&site);
}

static bool is_repairing(void *cluster)
{
    const cake__held_t *keyspace =
        cake__keyspace_get(((cluster_t *)cluster)->members[3].store, cake__slice_str("data"));
    return cake__orswot_floor(keyspace->set) != 0;
}

/* Node 3 is removed and misses a purge. Its repair is then interrupted, and stays open until the next heal. */
static void interrupt_repair(site_t *site)
{
    converge(site);
    cluster_cut_off(&site->cluster, 3, true);
    run(site, 1, "DEL other");
    run_for_ms(site, 30000);
    assert_int_equal(cake_store_forget(site->cluster.members[1].store, 3), 0);
    run_for_ms(site, 70000);
    cluster_cut_off(&site->cluster, 3, false);
    cluster_wait(&site->cluster, is_repairing, 60000);
    cluster_cut_off(&site->cluster, 3, true);
}

static void a_collection_with_a_ttl_can_be_deleted_during_a_repair(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    run(&site, 1, "SADD k a\r\nSADD gone a\r\nSADD again a\r\nSADD multi a");
    run(&site, 1, "EXPIRE k 3600\r\nEXPIRE gone 3600\r\nEXPIRE again 3600\r\nEXPIRE multi 3600");
    interrupt_repair(&site);
    assert_answer(&site.clients[3], "DEL k gone again", ":3\r\n");
    assert_answer(&site.clients[3], "SREM gone a", ":0\r\n");
    assert_answer(&site.clients[3], "SADD again b", ":1\r\n");
    run(&site, 3, "MULTI\r\nDEL multi\r\nSADD multi b\r\nEXEC");
    assert_true(is_repairing(&site.cluster));
    run(&site, 1, "SADD k b");
    heal_and_expect(&site, 4); /* Each of the three sets has one member, and k has its lease. */
    assert_everywhere(&site, "TTL again\r\nTTL multi\r\nPERSIST gone", ":-1\r\n:-1\r\n:0\r\n");
    assert_answer(&site.clients[1], "PERSIST k", ":1\r\n");
    close_site(&site);
}

/* The process that has written the share is gone when the document reaches its node. */
static void increments_of_a_restarted_node_expire_with_the_document(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    cluster_cut_off(&site.cluster, 2, true);
    assert_answer(&site.clients[1], "SET k 5 EX 120", "+OK\r\n");
    assert_answer(&site.clients[2], "INCR k", ":1\r\n");
    client_close(&site.clients[2]);
    cluster_crash(&site.cluster, 2);
    cluster_start(&site.cluster, 2);
    cluster_cut_off(&site.cluster, 2, false);
    cluster_wait(&site.cluster, cluster_has_joined, 60000);
    connect_again(&site, 2);
    assert_everywhere(&site, "GET k", "$1\r\n6\r\n");
    run_for_ms(&site, 120000);
    assert_everywhere(&site, "GET k", "$-1\r\n");
    close_site(&site);
}

/* Node 2 resolves the conflict in favor of its counter, and node 1 continues its share without knowing that. */
static void increments_of_a_losing_type_do_not_come_back(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    cluster_cut_off(&site.cluster, 2, true);
    send_and_replicate(&site, 1, "HINCRBY k f 100", ":100\r\n");
    send_and_replicate(&site, 2, "INCR k", ":1\r\n");
    cluster_cut_off(&site.cluster, 2, false);
    cluster_cut_off(&site.cluster, 1, true);
    run_for_ms(&site, 10000);
    assert_answer(&site.clients[3], "TYPE k", "+string\r\n");
    assert_answer(&site.clients[1], "HINCRBY k f 1", ":101\r\n");
    cluster_cut_off(&site.cluster, 1, false);
    run_for_ms(&site, 10000);
    assert_everywhere(&site, "HGET k f", "$1\r\n1\r\n");
    close_site(&site);
}

/* Node 1 makes the first expiry final in the write that sets the second TTL. Node 3 receives that write, but not the
 * increment of node 2. */
static void a_ttl_that_overtakes_the_increment_after_an_expiry_stays(void **state)
{
    site_t site;
    open_site(&site, 0, DATA);
    send_and_replicate(&site, 3, "INCR k", ":1\r\n");
    send_and_replicate(&site, 1, "PEXPIRE k 500", ":1\r\n");
    run_for_ms(&site, 400);
    cake__world_cut_both(site.cluster.world, 2, 3, true);
    send_and_replicate(&site, 2, "INCRBY k 10", ":10\r\n");
    send_and_replicate(&site, 1, "EXPIRE k 1000", ":1\r\n");
    assert_answer(&site.clients[3], "INCR k", ":1\r\n");
    cake__world_heal(site.cluster.world);
    assert_everywhere(&site, "GET k\r\nEXPIRE k 1000 NX", "$2\r\n11\r\n:0\r\n");
    close_site(&site);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_write_after_a_concurrent_delete_keeps_the_ttl),
        cmocka_unit_test(a_write_before_the_removal_of_the_last_element_keeps_the_ttl),
        cmocka_unit_test(a_key_that_is_created_again_has_no_ttl),
        cmocka_unit_test(a_deleted_key_leaves_no_ttl_behind),
        cmocka_unit_test(a_large_collection_keeps_its_ttl),
        cmocka_unit_test(a_map_that_is_cleared_or_emptied_in_c_keeps_its_ttl),
        cmocka_unit_test(a_hash_whose_key_is_deleted_as_a_document_keeps_its_ttl),
        cmocka_unit_test(a_delete_does_not_undo_a_ttl_change_that_it_has_not_seen),
        cmocka_unit_test(a_second_delete_does_not_give_a_new_key_the_old_ttl),
        cmocka_unit_test(a_key_that_is_created_after_a_delete_does_not_get_an_unseen_ttl),
        cmocka_unit_test(a_hash_keeps_a_first_ttl_that_races_with_a_delete),
        cmocka_unit_test(a_hash_expires_although_its_first_increment_was_deleted),
        cmocka_unit_test(a_removal_on_a_slow_node_does_not_make_the_next_key_expire),
        cmocka_unit_test(the_ttl_is_reclaimed_after_concurrent_removals),
        cmocka_unit_test(a_deleted_key_is_not_reported_as_expired),
        cmocka_unit_test(a_write_after_a_concurrent_eviction_keeps_the_ttl),
        cmocka_unit_test(the_ttls_of_evicted_keys_do_not_fill_a_node_that_is_cut_off),
        cmocka_unit_test(a_large_hash_of_counters_with_a_ttl_is_evicted),
        cmocka_unit_test(a_collection_with_a_ttl_can_be_deleted_during_a_repair),
        cmocka_unit_test(increments_of_a_restarted_node_expire_with_the_document),
        cmocka_unit_test(increments_of_a_losing_type_do_not_come_back),
        cmocka_unit_test(a_ttl_that_overtakes_the_increment_after_an_expiry_stays),
    };
    if (getenv("CAKE_TEST_ONLY") != NULL)
        cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
