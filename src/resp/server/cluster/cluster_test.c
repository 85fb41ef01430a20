/* These tests follow the Cluster port through elections and failures.
 * ctest: no-tsan: the simulated cluster has no threads */
#include "resp/server/scene_test.h"
#include "resp/modes/consistent/site_test.h"

#define NULL_REPLY "$-1\r\n"
#define KEYS       100
#define ROUNDS     150 /* The first moves end within this many pauses of 100 ms. */

/* Nodes 1 and 2 have a Cluster port, node 1 leads, and the client is on node 2. */
static void open_with_client(site_t *site, client_t *client)
{
    *site = (site_t){.cluster_nodes = 1 << 1 | 1 << 2};
    open_led_site(site);
    wait_ms(&site->test, 2000);
    client_open(client, &site->test.voting.cluster, 2);
    assert_answer(client, "GET a", "-MOVED 15495 10.0.0.1:6379\r\n");
}

static void close_with_client(site_t *site, client_t *client)
{
    client_close(client);
    test_close(&site->test);
}

static void a_new_leader_gets_clients_after_a_second(void **state)
{
    site_t site;
    client_t client;
    open_with_client(&site, &client);
    lead_from(&site, 2);
    wait_ms(&site.test, 2000);
    assert_answer(&client, "GET a", NULL_REPLY);
    lead_from(&site, 1);
    wait_ms(&site.test, 500);
    assert_contains(&client, "CLUSTER NODES", "10.0.0.1:6379@0 master - 0 0 1 connected 0-16383");
    assert_answer(&client, "GET a", NULL_REPLY);
    wait_ms(&site.test, 1000);
    assert_contains(&client, "GET a", "-MOVED ");
    close_with_client(&site, &client);
}

static void a_leader_without_the_port_gets_forwarded_commands(void **state)
{
    site_t site;
    client_t client;
    open_with_client(&site, &client);
    lead_from(&site, 3);
    wait_ms(&site.test, 2000);
    assert_contains(&client, "CLUSTER NODES", "10.0.0.1:6379@0 master - 0 0 1 connected 0-16383");
    assert_answer(&client, "GET a", NULL_REPLY);
    close_with_client(&site, &client);
}

static void a_node_without_a_majority_replies_clusterdown(void **state)
{
    site_t site;
    client_t client;
    open_with_client(&site, &client);
    crash_node(&site.test, 1);
    crash_node(&site.test, 3);
    wait_ms(&site.test, 30000);
    assert_contains(&client, "CLUSTER INFO", "cluster_state:fail");
    assert_contains(&client, "CLUSTER NODES", "myself,master - 0 0 2 connected 0-16383");
    assert_contains(&client, "GET a", "-CLUSTERDOWN a majority");
    close_with_client(&site, &client);
}

static void open_before_moves(site_t *site)
{
    voting_open(&site->test.voting, NODES);
    for (int id = 1; id <= NODES; id++)
        open_redis(site, id);
    wait_ms(&site->test, 3000);
}

static int count_keys(client_t *client)
{
    cake__buf_clear(&client->in);
    say(client, "DBSIZE\r\n");
    client->awaits = 1;
    assert_true(client_wait(client, client_is_answered) && client->in.data[0] == ':');
    cake__put_u8(&client->in, 0);
    return (int)strtol((const char *)client->in.data + 1, NULL, 10);
}

/* Node 3 has no Cluster port, so node 1 reports the keys of its shard too. */
static void the_primaries_cover_each_key_once_while_buckets_move(void **state)
{
    site_t site = {.cluster_nodes = 1 << 1 | 1 << 2, .is_sharded = true};
    client_t first, second;
    open_before_moves(&site);
    for (int i = 0; i < KEYS; i++) {
        char command[32];
        (void)snprintf(command, sizeof command, "SET key:%d v\r\n", i);
        assert_reply(&site, 1, command, OK);
    }
    client_open(&first, &site.test.voting.cluster, 1);
    client_open(&second, &site.test.voting.cluster, 2);
    unsigned misses = 0;
    for (int round = 0; round < ROUNDS; round++) {
        misses = count_keys(&first) + count_keys(&second) < KEYS ? misses + 1 : 0;
        assert_true(misses <= 3);
        wait_ms(&site.test, 100);
    }
    assert_int_equal(count_keys(&first) + count_keys(&second), KEYS);
    assert_in_range(count_keys(&second), KEYS / 5, KEYS / 2);
    client_close(&second);
    close_with_client(&site, &first);
}

/* Database 1 stays in the home group, so these commands would be transfers between two shards. */
static void a_key_cannot_leave_database_0(void **state)
{
    site_t site = {.cluster_nodes = 1 << 1, .is_sharded = true, .has_second_db = true};
    client_t client;
    open_site(&site);
    wait_ms(&site.test, 10000);
    client_open(&client, &site.test.voting.cluster, 1);
    assert_answer(&client, "SET a 1", OK);
    assert_contains(&client, "MOVE a 1", "only database 0");
    assert_contains(&client, "COPY a b DB 1", "only database 0");
    assert_answer(&client, "COPY a b DB 0", ":1\r\n");
    close_with_client(&site, &client);
}

static void flushall_is_authorized_under_its_own_name(void **state)
{
    site_t site = {.cluster_nodes = 1 << 1, .is_sharded = true, .has_second_db = true};
    client_t client, plain;
    open_site(&site);
    wait_ms(&site.test, 10000);
    client_open(&client, &site.test.voting.cluster, 1);
    client_open(&plain, &site.test.voting.cluster, 2);
    assert_answer(&plain, "MSET a 1 b 1 c 1\r\nSELECT 1\r\nSET a 1", OK OK OK);
    assert_answer(&plain, "ACL SETUSER app on >word ~* +@all -flushall", OK);
    assert_answer(&client, "AUTH app word", OK);
    assert_contains(&client, "FLUSHALL", "no permissions to run the 'flushall' command");
    assert_answer(&client, "EXISTS a b c", ":3\r\n");
    assert_answer(&plain, "ACL SETUSER app +flushall -flushdb", OK);
    assert_answer(&client, "FLUSHALL", OK);
    assert_answer(&client, "EXISTS a b c", ":0\r\n");
    assert_answer(&plain, "DBSIZE", ":1\r\n");
    client_close(&plain);
    close_with_client(&site, &client);
}

static void a_script_needs_the_right_to_call_wait(void **state)
{
    site_t site;
    client_t client;
    open_with_client(&site, &client);
    assert_answer(&client, "ACL SETUSER app on >word ~* +@all -wait\r\nAUTH app word\r\nREADONLY", OK OK OK);
    assert_contains(&client, "EVAL_RO \"return redis.pcall('wait', 0, 0)\" 0", "-NOPERM ");
    assert_answer(&client, "EVAL_RO \"return redis.pcall('waitaof', 0, 0, 0)\" 0", "*2\r\n:0\r\n:0\r\n");
    close_with_client(&site, &client);
}

static void exec_without_multi_is_an_error(void **state)
{
    site_t site;
    client_t client;
    open_with_client(&site, &client);
    assert_answer(&client, "EXEC", "-ERR EXEC without MULTI\r\n");
    close_with_client(&site, &client);
}

static void get_slots(client_t *client)
{
    cake__buf_clear(&client->in);
    say(client, "CLUSTER SLOTS\r\n");
    assert_true(client_wait(client, has_line));
}

static void all_nodes_show_a_move_at_the_same_time(void **state)
{
    site_t site = {.cluster_nodes = 1 << 1 | 1 << 2 | 1 << 3, .is_sharded = true};
    client_t clients[NODES];
    open_before_moves(&site);
    for (int i = 0; i < NODES; i++)
        client_open(&clients[i], &site.test.voting.cluster, i + 1);
    for (int round = 0, disagreements = 0; round < 5 * ROUNDS; round++) {
        bool agrees = true;
        for (int i = 0; i < NODES; i++) {
            get_slots(&clients[i]);
            agrees &= cake__slice_equal(cake__buf_slice(&clients[i].in), cake__buf_slice(&clients[0].in));
        }
        disagreements = agrees ? 0 : disagreements + 1;
        assert_in_range(disagreements, 0, 1);
        wait_ms(&site.test, 20);
    }
    cake__buf_clear(&clients[0].in);
    assert_contains(&clients[0], "CLUSTER INFO", "cluster_size:3");
    for (int i = 1; i < NODES; i++)
        client_close(&clients[i]);
    close_with_client(&site, &clients[0]);
}

/* Each shard has this many replicas, and all buckets have reached their shards. */
static void open_with_shards(site_t *site, client_t *client, uint8_t replicas)
{
    *site = (site_t){.cluster_nodes = 1 << 1 | 1 << 2 | 1 << 3, .is_sharded = true};
    voting_open(&site->test.voting, NODES);
    for (int id = 1; id <= NODES; id++) {
        open_redis(site, id);
        redis_group_on(site, id)->opened_replicas = replicas;
    }
    wait_ms(&site->test, 30000);
    client_open(client, &site->test.voting.cluster, 1);
    assert_contains(client, "CLUSTER INFO", "cluster_size:3");
}

static void introduce(client_t *client, const char *library, const char *version)
{
    char lines[128];
    (void)snprintf(lines, sizeof lines, "READONLY\r\nCLIENT SETINFO LIB-NAME %s\r\nCLIENT SETINFO LIB-VER %s", library,
                   version);
    assert_answer(client, lines, OK OK OK);
}

/* Returns how often the reply to a command contains a text. */
static size_t count_in_reply(client_t *client, const char *line, const char *part)
{
    size_t count = 0;
    say(client, line);
    assert_true(client_wait(client, has_line));
    cake__world_run_for(client->cluster->world, 10 * CAKE_NS_PER_MS);
    cake__put_u8(&client->in, 0);
    for (const char *at = (const char *)client->in.data; (at = strstr(at, part)) != NULL; at++)
        count++;
    cake__buf_clear(&client->in);
    return count;
}

static size_t count_replicas(client_t *client)
{
    return count_in_reply(client, "CLUSTER SHARDS\r\n", "\r\nreplica\r\n");
}

static void only_clients_that_accept_two_roles_see_the_replicas_of_shards(void **state)
{
    static const struct {
        const char *name, *version;
        size_t replicas;
    } libraries[] = {
        {"redis-py", "9.1.0", 0},
        {"GlidePy", "2.5.3", 0},
        {"\"\"", "\"\"", 0},
        {"go-redis(,go1.26)", "9.12.1", 6},
        {"go-redis(,go1.26)", "9.13.0", 0},
        {"jedis", "6.0.0", 0},
        {"jedis", "unknown", 0},
        {"jedis", "6.2.0", 6},
        {"jedis(app)", "10", 6},
        {"rueidis", "1.0.80", 6},
    };
    site_t site;
    client_t client;
    open_with_shards(&site, &client, 3);
    const size_t ranges = count_in_reply(&client, "CLUSTER SLOTS\r\n", "10.0.0.");
    for (size_t i = 0; i < CAKE_COUNT_OF(libraries); i++) {
        introduce(&client, libraries[i].name, libraries[i].version);
        assert_int_equal(count_replicas(&client), libraries[i].replicas);
        assert_int_equal(count_in_reply(&client, "CLUSTER SLOTS\r\n", "10.0.0."),
                         libraries[i].replicas != 0 ? 3 * ranges : ranges);
        assert_int_equal(count_in_reply(&client, "CLUSTER NODES\r\n", "master"), 3);
    }
    assert_answer(&client, "READWRITE", OK);
    assert_int_equal(count_replicas(&client), 0);
    close_with_client(&site, &client);
}

/* Checks that CLUSTER SLOTS lists the nodes that have a replica of each slot of the primary. */
static void assert_true_replicas(const site_t *site, client_t *client, int primary)
{
    const cake__consistent_t *consistent = &server_on(site, 1)->consistent;
    char expected[512];
    int len = snprintf(expected, sizeof expected, "10.0.0.%d\r\n:6379\r\n$40\r\n%040d\r\n*0\r\n", primary, primary);
    for (int id = 1; id <= NODES; id++) {
        bool has_all = id != primary;
        for (unsigned bucket = 0; has_all && bucket < CAKE__BUCKETS; bucket++) {
            const cake__shard_t *shard = cake__shards_find(&server_on(site, id)->consistent,
                                                           cake__bucket_owner(&consistent->sharding.maps, 0, bucket));
            has_all = cake__consistent_slot_leader(consistent, 0, bucket * CAKE__SLOTS_PER_BUCKET) != primary ||
                      shard->executor.group->replica != NULL;
        }
        if (has_all)
            len += snprintf(expected + len, sizeof expected - (size_t)len,
                            "*4\r\n$8\r\n10.0.0.%d\r\n:6379\r\n$40\r\n%040d\r\n*0\r\n", id, id);
    }
    assert_contains(client, "CLUSTER SLOTS", expected);
}

static void the_replicas_of_a_primary_have_all_its_slots(void **state)
{
    site_t site;
    client_t client;
    open_with_shards(&site, &client, 2);
    introduce(&client, "rueidis", "1.0.80");
    assert_int_equal(count_replicas(&client), 3);
    for (int id = 1; id <= NODES; id++)
        assert_true_replicas(&site, &client, id);

    /* The other member takes over a shard. No third node has replicas of both its shards. */
    const cake__planned_shard_t *planned = &server_on(&site, 1)->consistent.sharding.plan.shards[1];
    const cake__shard_t *shard = cake__shards_find(&server_on(&site, planned->members[0])->consistent, planned->number);
    assert_int_equal(cake_group_transfer(shard->executor.group, planned->members[1]), 0);
    wait_ms(&site.test, 100);
    assert_contains(&client, "CLUSTER INFO", "cluster_size:2");
    assert_int_equal(count_replicas(&client), 1);
    close_with_client(&site, &client);
}

static void a_replica_that_is_down_leaves_the_map_before_its_death(void **state)
{
    site_t site;
    client_t client;
    open_with_shards(&site, &client, 3);
    introduce(&client, "rueidis", "1.0.80");
    crash_node(&site.test, 3);
    wait_ms(&site.test, 2000);
    assert_contains(&client, "CLUSTER INFO", "cluster_nodes_fail:0");
    assert_int_equal(count_replicas(&client), 2);
    close_with_client(&site, &client);
}

#define NAME(id) "000000000000000000000000000000000000000" #id

static bool has_suspect(void *arg)
{
    const cake__cluster_map_t *map = arg;
    return map->node_count == NODES && map->nodes[NODES - 1].is_suspect;
}

static void a_crashed_primary_is_marked_as_failed_until_it_returns(void **state)
{
    site_t site;
    client_t client;
    open_with_shards(&site, &client, 3);
    assert_answer(&client, "CLUSTER COUNT-FAILURE-REPORTS " NAME(3), ":0\r\n");
    assert_int_equal(count_in_reply(&client, "CLUSTER LINKS\r\n", "direction"), 4);
    crash_node(&site.test, 3);
    assert_true(cake__world_run_until(client.cluster->world, has_suspect, &server_on(&site, 1)->cluster,
                                      cake__world_now_ns(client.cluster->world) + 30000 * CAKE_NS_PER_MS));
    assert_contains(&client, "CLUSTER INFO", "cluster_nodes_pfail:1\r\ncluster_nodes_fail:0\r\n");
    assert_int_equal(count_in_reply(&client, "CLUSTER COUNT-FAILURE-REPORTS " NAME(3) "\r\n", ":0"), 0);

    wait_ms(&site.test, 30000);
    assert_contains(&client, "CLUSTER NODES", NAME(3) " 10.0.0.3:6379@0 slave,fail ");
    assert_int_equal(count_in_reply(&client, "CLUSTER NODES\r\n", "disconnected"), 1);
    assert_contains(&client, "CLUSTER SHARDS", "*2\r\n*4\r\n$5\r\nslots");
    assert_contains(&client, "CLUSTER INFO", "cluster_nodes_fail:1\r\ncluster_known_nodes:3\r\ncluster_size:2");
    assert_int_equal(count_in_reply(&client, "CLUSTER SHARDS\r\n", "\r\nfail\r\n"), 1);
    assert_int_equal(count_in_reply(&client, "CLUSTER SLOTS\r\n", "10.0.0.3"), 0);
    assert_int_equal(count_in_reply(&client, "CLUSTER LINKS\r\n", NAME(2)), 2);
    assert_int_equal(count_in_reply(&client, "CLUSTER LINKS\r\n", NAME(3)), 0);
    assert_answer(&client, "CLUSTER COUNT-FAILURE-REPORTS " NAME(3), ":1\r\n");

    restart(&site.test.voting, 3);
    open_redis(&site, 3);
    wait_ms(&site.test, 10000);
    assert_contains(&client, "CLUSTER INFO", "cluster_nodes_fail:0\r\ncluster_known_nodes:3");
    assert_answer(&client, "CLUSTER COUNT-FAILURE-REPORTS " NAME(3), ":0\r\n");
    close_with_client(&site, &client);
}

/* All nodes have a Cluster port, node 1 leads the unsharded database, and the client is on node 2. */
static void open_with_replicas(site_t *site, client_t *client)
{
    *site = (site_t){.cluster_nodes = 1 << 1 | 1 << 2 | 1 << 3};
    open_led_site(site);
    wait_ms(&site->test, 2000);
    client_open(client, &site->test.voting.cluster, 2);
}

static void a_failed_replica_stays_until_an_operator_removes_it(void **state)
{
    site_t site;
    client_t client;
    open_with_replicas(&site, &client);
    crash_node(&site.test, 3);
    wait_ms(&site.test, 30000);
    assert_contains(&client, "CLUSTER REPLICAS " NAME(1),
                    "10.0.0.3:6379@0 slave,fail " NAME(1) " 0 0 1 disconnected\r");
    assert_contains(&client, "CLUSTER SLAVES " NAME(1), "*2\r\n");
    assert_contains(&client, "CLUSTER REPLICAS " NAME(2), "-ERR The specified node is not a master");
    assert_contains(&client, "CLUSTER REPLICAS 1", "-ERR Unknown node 1");
    assert_contains(&client, "CLUSTER SLOTS", "*1\r\n*4\r\n");
    assert_int_equal(count_replicas(&client), 2);
    assert_int_equal(cake_store_forget(site.test.voting.cluster.members[1].store, 3), 0);
    wait_ms(&site.test, 10000);
    assert_contains(&client, "CLUSTER INFO", "cluster_nodes_fail:0\r\ncluster_known_nodes:2");
    assert_contains(&client, "CLUSTER COUNT-FAILURE-REPORTS " NAME(3), "-ERR Unknown node");
    close_with_client(&site, &client);
}

static void a_closed_port_is_failed_until_its_node_restarts_without_it(void **state)
{
    site_t site;
    client_t client;
    open_with_replicas(&site, &client);
    cake_redis_close(site.redis[3]);
    wait_ms(&site.test, 3000);
    assert_contains(&client, "CLUSTER NODES", "10.0.0.3:6379@0 slave,fail ");
    crash_node(&site.test, 3);
    site.cluster_nodes &= ~(1u << 3);
    restart(&site.test.voting, 3);
    open_redis(&site, 3);
    wait_ms(&site.test, 10000);
    assert_contains(&client, "CLUSTER INFO", "cluster_nodes_fail:0\r\ncluster_known_nodes:2");
    close_with_client(&site, &client);
}

static void a_shard_with_all_slots_keeps_its_id(void **state)
{
    site_t site;
    client_t client;
    open_with_replicas(&site, &client);
    for (int leader = 1; leader <= 2; leader++) {
        lead_from(&site, leader);
        assert_contains(&client, "CLUSTER MYSHARDID", "$40\r\na000000000000000000000000000000000000000\r\n");
    }
    close_with_client(&site, &client);
}

static void cluster_replicas_lists_replicas_only_for_supported_clients(void **state)
{
    site_t site;
    client_t client;
    open_with_shards(&site, &client, 3);
    assert_contains(&client, "CLUSTER MYSHARDID", "a000000000000000000000000000000000000001");
    assert_answer(&client, "CLUSTER REPLICAS " NAME(2), "*0\r\n");
    introduce(&client, "jedis", "6.2.0");
    assert_int_equal(count_in_reply(&client, "CLUSTER REPLICAS " NAME(2) "\r\n", "slave " NAME(2) " 0 0 2 connected\r"),
                     2);
    close_with_client(&site, &client);
}

#define STATS(slot, keys) "*2\r\n:" #slot "\r\n*2\r\n$9\r\nkey-count\r\n:" #keys "\r\n"

static void slot_stats_orders_the_slots_by_their_keys(void **state)
{
    static const char *const invalid[] = {
        "SLOTSRANGE 2 1",   "SLOTSRANGE 0 16384",      "SLOTSRANGE -1 0",           "SLOTSRANGE 1",
        "ORDERBY cpu-usec", "ORDERBY key-count LIMIT", "ORDERBY key-count LIMIT 0", "ORDERBY key-count ASC DESC",
        "ORDERBY"};
    site_t site;
    client_t client;
    open_with_replicas(&site, &client);
    assert_answer(&client, "MSET a 1 {a}2 1 b 1 c 1", OK);
    assert_answer(&client, "CLUSTER SLOT-STATS ORDERBY KEY-COUNT LIMIT 3",
                  "*3\r\n" STATS(15495, 2) STATS(3300, 1) STATS(7365, 1));
    assert_answer(&client, "CLUSTER SLOT-STATS ORDERBY key-count ASC LIMIT 1\r\nMGET x y",
                  "*1\r\n" STATS(0, 0) "*2\r\n" NULL_REPLY NULL_REPLY);
    assert_answer(&client, "CLUSTER SLOT-STATS SLOTSRANGE 3299 3300", "*2\r\n" STATS(3299, 0) STATS(3300, 1));
    for (size_t i = 0; i < CAKE_COUNT_OF(invalid); i++) {
        say(&client, "CLUSTER SLOT-STATS ");
        assert_contains(&client, invalid[i], "-ERR ");
    }
    assert_contains(&client, "MULTI\r\nCLUSTER SLOT-STATS SLOTSRANGE 0 0\r\nEXEC", "not allowed inside a transaction");
    close_with_client(&site, &client);
}

/* Node 3 has no Cluster port, so node 1 joins the counts of two shards. */
static void slot_stats_of_the_primaries_cover_each_slot_once(void **state)
{
    site_t site = {.cluster_nodes = 1 << 1 | 1 << 2, .is_sharded = true};
    size_t slots = 0, keys = 0;
    open_before_moves(&site);
    assert_reply(&site, 1, "MSET a 1 b 1 c 1 d 1 e 1 f 1 g 1 h 1\r\n", OK);
    wait_ms(&site.test, 30000);
    for (int id = 1; id <= 2; id++) {
        client_t client;
        client_open(&client, &site.test.voting.cluster, id);
        slots += count_in_reply(&client, "CLUSTER SLOT-STATS SLOTSRANGE 0 16383\r\n", "key-count");
        keys += count_in_reply(&client, "CLUSTER SLOT-STATS ORDERBY key-count LIMIT 8\r\n", "key-count\r\n:1\r\n");
        client_close(&client);
    }
    assert_int_equal(slots, CAKE__SLOTS);
    assert_int_equal(keys, 8);
    test_close(&site.test);
}

static size_t count_messages(const client_t *client)
{
    size_t count = 0;
    for (size_t i = 0; i < client->in.len; i++)
        count += client->in.data[i] == '*';
    return count;
}

/* The home group has all slots at first, and changes its leader. The slots then move to the new shards. The client of
 * node 3 uses the Redis port, and therefore receives all events. */
static void one_primary_delivers_each_keyspace_event(void **state)
{
    site_t site = {.cluster_nodes = 1 << 1 | 1 << 2, .is_sharded = true};
    client_t writer, listeners[NODES];
    open_before_moves(&site);
    client_open(&writer, &site.test.voting.cluster, 3);
    assert_answer(&writer, "CONFIG SET notify-keyspace-events E$", OK);
    for (int i = 0; i < NODES; i++) {
        client_open(&listeners[i], &site.test.voting.cluster, i + 1);
        assert_contains(&listeners[i], "SUBSCRIBE __keyevent@0__:set news", "subscribe");
        wait_ms(&site.test, 100);
        cake__buf_clear(&listeners[i].in);
    }
    for (int round = 0; round < ROUNDS; round++) {
        if (round < NODES)
            lead_from(&site, round + 1);
        assert_answer(&writer, "MSET a 1 b 1 c 1 d 1 e 1 f 1 g 1 h 1", OK);
        wait_ms(&site.test, 100);
    }
    assert_answer(&writer, "PUBLISH news 1", ":3\r\n");
    wait_ms(&site.test, 1000);
    assert_in_range(count_messages(&listeners[1]), ROUNDS, 7 * ROUNDS);
    assert_int_equal(count_messages(&listeners[0]) + count_messages(&listeners[1]), 8 * ROUNDS + 2);
    assert_int_equal(count_messages(&listeners[2]), 8 * ROUNDS + 1);
    for (int i = 0; i < NODES; i++)
        client_close(&listeners[i]);
    close_with_client(&site, &writer);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_new_leader_gets_clients_after_a_second),
        cmocka_unit_test(a_leader_without_the_port_gets_forwarded_commands),
        cmocka_unit_test(a_node_without_a_majority_replies_clusterdown),
        cmocka_unit_test(the_primaries_cover_each_key_once_while_buckets_move),
        cmocka_unit_test(a_key_cannot_leave_database_0),
        cmocka_unit_test(flushall_is_authorized_under_its_own_name),
        cmocka_unit_test(a_script_needs_the_right_to_call_wait),
        cmocka_unit_test(exec_without_multi_is_an_error),
        cmocka_unit_test(all_nodes_show_a_move_at_the_same_time),
        cmocka_unit_test(only_clients_that_accept_two_roles_see_the_replicas_of_shards),
        cmocka_unit_test(the_replicas_of_a_primary_have_all_its_slots),
        cmocka_unit_test(a_replica_that_is_down_leaves_the_map_before_its_death),
        cmocka_unit_test(a_crashed_primary_is_marked_as_failed_until_it_returns),
        cmocka_unit_test(a_failed_replica_stays_until_an_operator_removes_it),
        cmocka_unit_test(a_closed_port_is_failed_until_its_node_restarts_without_it),
        cmocka_unit_test(a_shard_with_all_slots_keeps_its_id),
        cmocka_unit_test(cluster_replicas_lists_replicas_only_for_supported_clients),
        cmocka_unit_test(slot_stats_orders_the_slots_by_their_keys),
        cmocka_unit_test(slot_stats_of_the_primaries_cover_each_slot_once),
        cmocka_unit_test(one_primary_delivers_each_keyspace_event),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
