/* These tests check that blocked clients, caches and functions see the order of an unsharded database.
 * ctest: no-tsan: the simulated cluster has no threads */
#include "resp/server/scene_test.h"
#include "resp/modes/consistent/routes_test.h"
#include "store/replicas/peers.h"

#define INVALIDATE ">2\r\n$10\r\ninvalidate\r\n"

CAKE_PRINTF(2, 3) static void send_line(client_t *client, const char *format, ...)
{
    char line[128];
    va_list list;
    va_start(list, format);
    (void)vsnprintf(line, sizeof line, format, list);
    va_end(list);
    say(client, line);
    say(client, "\r\n");
}

static void assert_popped(client_t *client, test_key_t key, int element)
{
    char reply[64];
    (void)snprintf(reply, sizeof reply, "*2\r\n$%zu\r\n%s\r\n$1\r\n%d\r\n", strlen(key.text), key.text, element);
    assert_heard(client, reply);
}

static void pop_in_order(int node, int owner)
{
    enum { CLIENTS = 4 };
    site_t site;
    client_t clients[CLIENTS], producer;
    open_shards(&site);
    move_nodes_apart(&site);
    const test_key_t shared = key_on(&site, owner, 0),
                     others[CLIENTS] = {key_on(&site, owner % NODES + 1, 1), shared,
                                        key_on(&site, (owner + 1) % NODES + 1, 2), key_on(&site, owner, 3)};
    for (int i = 0; i < CLIENTS; i++) {
        client_open(&clients[i], &site.test.voting.cluster, node);
        send_line(&clients[i], "BLPOP %s %s 0", others[i].text, shared.text);
        wait_ms(&site.test, 500);
    }
    client_open(&producer, &site.test.voting.cluster, node);
    send_line(&producer, "RPUSH %s 0 1 2 3", shared.text);
    for (int i = 0; i < CLIENTS; i++) {
        assert_popped(&clients[i], shared, i);
        client_close(&clients[i]);
    }
    client_close(&producer);
    test_close(&site.test);
}

static void clients_with_different_keys_pop_in_the_order_in_which_they_blocked(void **state)
{
    for (int owner = 1; owner <= NODES; owner++)
        pop_in_order(1, owner);
}

/* Each run of the script reads other keys, because the counter has changed in between. */
static void a_read_of_a_busy_counter_finishes_on_slow_links(void **state)
{
    site_t site;
    client_t reader, writer;
    open_shards(&site);
    const test_key_t counter = key_on(&site, 3, 0);
    for (uint32_t from = 1; from <= NODES; from++)
        cake__world_slow_link(site.test.voting.cluster.world, from, from % NODES + 1, 400 * CAKE_NS_PER_MS);
    client_open(&reader, &site.test.voting.cluster, 1);
    client_open(&writer, &site.test.voting.cluster, 3);
    send_line(&reader,
              "EVAL \"local n=redis.call('GET',KEYS[1])or 0;for i=1,8 do redis.call('GET',n..i)end;return 7\" 1 %s",
              counter.text);
    while (!has_line(&reader)) {
        send_line(&writer, "INCR %s", counter.text);
        wait_ms(&site.test, 100);
    }
    assert_heard(&reader, ":7\r\n");
    client_close(&reader);
    client_close(&writer);
    test_close(&site.test);
}

static void cache_key(client_t *client, test_key_t key)
{
    send_line(client, "EXISTS %s", key.text);
    assert_true(client_wait(client, has_line));
    cake__buf_clear(&client->in);
}

static void open_caching_client(site_t *site, client_t *client)
{
    client_open(client, &site->test.voting.cluster, 1);
    assert_contains(client, "HELLO 3", "proto");
    assert_answer(client, "CLIENT TRACKING on", OK);
}

static void assert_invalidated(client_t *client, const char *before, test_key_t key, const char *after)
{
    char text[128];
    (void)snprintf(text, sizeof text, "%s" INVALIDATE "*1\r\n$%zu\r\n%s\r\n%s", before, strlen(key.text), key.text,
                   after);
    assert_heard(client, text);
}

static void the_reply_to_a_write_precedes_its_invalidations(void **state)
{
    site_t site;
    client_t client;
    open_shards(&site);
    move_nodes_apart(&site);
    open_caching_client(&site, &client);
    const test_key_t keys[] = {key_on(&site, 1, 0), key_on(&site, 2, 0)};
    for (size_t i = 0; i < CAKE_COUNT_OF(keys); i++) {
        cache_key(&client, keys[i]);
        send_line(&client, "MSET %s 1 %s 1", keys[0].text, keys[1].text);
        assert_invalidated(&client, OK, keys[i], "");
        cache_key(&client, keys[i]);
        send_line(&client, "MSET %s 2 %s 2\r\nPING", keys[0].text, keys[1].text);
        assert_invalidated(&client, OK, keys[i], "+PONG\r\n");
    }
    say(&client, "MULTI\r\nFLUSHDB\r\nEXEC\r\n");
    wait_ms(&site.test, 3000);
    assert_heard(&client, OK QUEUED "*1\r\n" OK INVALIDATE "_\r\n");
    client_close(&client);
    test_close(&site.test);
}

static void a_write_that_waits_does_not_keep_the_cache_outdated(void **state)
{
    site_t site;
    client_t client, writer;
    char command[64];
    open_shards(&site);
    open_caching_client(&site, &client);
    const test_key_t cached = key_on(&site, 1, 0), locked = key_on(&site, 2, 0);
    cache_key(&client, cached);
    (void)snprintf(command, sizeof command, "SET %s locked\r\n", locked.text);
    const cake__envelope_t lock = {CAKE__VERB_PREPARE, .id = 7, .patience_ms = 5000};
    assert_int_equal(call_shard(&site, shard_led_by(&site, 2, 1), lock, command).refusal, CAKE__ACCEPTED);
    send_line(&client, "SET %s 1", locked.text);
    client_open(&writer, &site.test.voting.cluster, 2);
    send_line(&writer, "SET %s 1", cached.text);
    assert_invalidated(&client, "", cached, "");
    assert_heard(&client, OK);
    client_close(&client);
    client_close(&writer);
    test_close(&site.test);
}

/* FUNCTION LOAD must reach all shards, even if the client has selected an unsharded database. */
static void a_function_reaches_all_shards_before_its_reply(void **state)
{
    site_t site = {.is_sharded = true, .has_second_db = true};
    client_t client;
    open_site(&site);
    wait_ms(&site.test, 15000);
    client_open(&client, &site.test.voting.cluster, 1);
    send_line(&client, "SELECT 1");
    assert_heard(&client, "+OK\r\n");
    send_line(&client, "FUNCTION LOAD \"#!lua name=l\\nredis.register_function('f', function() return 7 end)\"");
    assert_heard(&client, "$1\r\nl\r\n");
    const uint64_t digest = cake__functions_digest(dataset_on(&site, 1));
    for (int id = 1; id <= NODES; id++)
        assert_int_equal(cake__functions_digest(shard_led_by(&site, id, id)->runner->shard_state.dataset), digest);

    const cake__bucket_set_t none = {{0}};
    cake__envelope_t open = {CAKE__VERB_OPEN, .id = 1, .functions = digest + 2, .dbs = 1,
                             .sets = cake__slice(&none, sizeof none)};
    assert_int_equal(call_shard(&site, shard_led_by(&site, 2, 1), open, "").refusal, CAKE__REFUSED_CHANGED);
    open.functions = digest;
    assert_int_equal(call_shard(&site, shard_led_by(&site, 2, 1), open, "").refusal, CAKE__ACCEPTED);
    client_close(&client);
    test_close(&site.test);
}

static void count_rejections(const cake_redis_shard_check_t *check, void *count)
{
    for (size_t i = 0; i < check->rejection_count; i++)
        *(uint64_t *)count += check->rejections[i].count;
}

static void the_check_finds_undeclared_keys_while_a_node_is_old(void **state)
{
    site_t site = {.has_second_db = true};
    client_t client;
    uint64_t count = 0;
    open_site(&site);
    cluster_cut_off(&site.test.voting.cluster, 3, true);
    wait_ms(&site.test, 10000);
    cake__peer_find(consistent_of(&site, 1)->store, 3)->version = (cake__version_t){.text = "0.4.0"};
    assert_int_equal(cake_redis_start_shard_check(site.redis[1], 0, 60000), 0);
    client_open(&client, &site.test.voting.cluster, 1);
    send_line(&client, "EVAL \"return redis.call('INCR','a')\" 1 a");
    send_line(&client, "EVAL \"redis.call('INCR','b') return redis.call('INCR','c')\" 1 a");
    send_line(&client, "SORT list BY weight*");
    send_line(&client, "EVAL \"redis.call('SELECT',1) return redis.call('INCR','a')\" 1 a");
    send_line(&client, "EVAL \"redis.call('SELECT',1) return redis.call('INCR','a')\" 0");
    send_line(&client, "SELECT 1");
    send_line(&client, "EVAL \"redis.call('SELECT',0) return redis.call('INCR','a')\" 1 a");
    assert_heard(&client, ":1\r\n:1\r\n*0\r\n:1\r\n:2\r\n+OK\r\n:2\r\n");
    assert_int_equal(cake_redis_read_shard_check(site.redis[1], count_rejections, &count), 0);
    assert_int_equal(count, 4);
    client_close(&client);
    test_close(&site.test);
}

static void a_watch_notices_a_key_that_was_created_and_has_expired(void **state)
{
    site_t site;
    client_t watcher, writer;
    open_shards(&site);
    client_open(&watcher, &site.test.voting.cluster, 1);
    client_open(&writer, &site.test.voting.cluster, 2);
    for (int i = 0; i < 2 * NODES; i++) {
        const test_key_t lock = key_on(&site, 1 + i % NODES, 0);
        send_line(&watcher, "WATCH %s", lock.text);
        assert_heard(&watcher, "+OK\r\n");
        send_line(&writer, "SET %s 1 PX 1", lock.text);
        assert_heard(&writer, "+OK\r\n");
        wait_ms(&site.test, 2);
        /* A union across shards needs a host, which asks the owner about the watch. */
        send_line(&watcher, "MULTI\r\n%s %s %s\r\nEXEC", i < NODES ? "DEL" : "SUNIONSTORE", key_on(&site, 1, 1).text,
                  key_on(&site, 2, 2).text);
        assert_heard(&watcher, "+OK\r\n+QUEUED\r\n*-1\r\n");
    }
    client_close(&watcher);
    client_close(&writer);
    test_close(&site.test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_watch_notices_a_key_that_was_created_and_has_expired),
        cmocka_unit_test(a_read_of_a_busy_counter_finishes_on_slow_links),
        cmocka_unit_test(a_function_reaches_all_shards_before_its_reply),
        cmocka_unit_test(the_check_finds_undeclared_keys_while_a_node_is_old),
        cmocka_unit_test(clients_with_different_keys_pop_in_the_order_in_which_they_blocked),
        cmocka_unit_test(the_reply_to_a_write_precedes_its_invalidations),
        cmocka_unit_test(a_write_that_waits_does_not_keep_the_cache_outdated),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
