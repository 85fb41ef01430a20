/* These tests break links and stop nodes, and check that each waiting client gets its news or loses its connection.
 * ctest: no-tsan: the simulated cluster has no threads */
#include "cluster/health/port.h"
#include "node/features.h"
#include "node/identity.h"
#include "cluster/health/health_test.h"
#include "resp/server/scene_test.h"
#include "resp/modes/consistent/site_test.h"

#define FLUSHED ">2\r\n$10\r\ninvalidate\r\n_\r\n"
#define OUTAGE  "-NOREPLICAS this node has not been able to serve"

typedef struct {
    client_t worker, consumer, subscriber, cache;
} waiting_t;

static cluster_t *cluster_of(site_t *site)
{
    return &site->test.voting.cluster;
}

static void open_waiting(waiting_t *waiting, site_t *site, int id)
{
    client_open(&waiting->worker, cluster_of(site), id);
    client_open(&waiting->consumer, cluster_of(site), id);
    client_open(&waiting->subscriber, cluster_of(site), id);
    client_open(&waiting->cache, cluster_of(site), id);
    say(&waiting->worker, "BLPOP jobs 0\r\n");
    assert_answer(&waiting->consumer, "XGROUP CREATE events group $ MKSTREAM", OK);
    say(&waiting->consumer, "XREADGROUP GROUP group me BLOCK 0 STREAMS events >\r\n");
    assert_contains(&waiting->subscriber, "SUBSCRIBE news", "subscribe");
    assert_contains(&waiting->cache, "HELLO 3", "proto");
    assert_answer(&waiting->cache, "CLIENT TRACKING ON", OK);
    assert_answer(&waiting->cache, "GET price", "_\r\n");
    wait_ms(&site->test, 1000);
}

static void close_waiting(waiting_t *waiting)
{
    client_close(&waiting->worker);
    client_close(&waiting->consumer);
    client_close(&waiting->subscriber);
    client_close(&waiting->cache);
}

static int count_closed(const waiting_t *waiting)
{
    return waiting->worker.is_closed + waiting->consumer.is_closed + waiting->subscriber.is_closed +
           waiting->cache.is_closed;
}

static void write_news(site_t *site, int id)
{
    assert_reply(site, id, "RPUSH jobs a\r\nXADD events 1-1 f v\r\nPUBLISH news hello\r\nSET price 2\r\n", OK);
}

/* A blocked command is repeated once a minute anyway, so the job has to arrive sooner. */
static void assert_job_heard(client_t *worker)
{
    cake__world_run_for(worker->cluster->world, 20 * SECOND_NS);
    assert_int_not_equal(worker->in.len, 0);
    assert_heard(worker, "*2\r\n$4\r\njobs\r\n$1\r\na\r\n");
}

static void assert_keys_heard(waiting_t *waiting)
{
    assert_job_heard(&waiting->worker);
    assert_heard(&waiting->consumer,
                 "*1\r\n*2\r\n$6\r\nevents\r\n*1\r\n*2\r\n$3\r\n1-1\r\n*2\r\n$1\r\nf\r\n$1\r\nv\r\n");
}

static void assert_news_heard(waiting_t *waiting)
{
    assert_keys_heard(waiting);
    assert_heard(&waiting->subscriber, "*3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$5\r\nhello\r\n");
    assert_heard(&waiting->cache, ">2\r\n$10\r\ninvalidate\r\n*1\r\n$5\r\nprice\r\n");
    assert_int_equal(count_closed(waiting), 0);
}

static bool is_serving(site_t *site, int id)
{
    return cake__health_serving(cluster_of(site)->members[id].node).err == 0;
}

/* The news is written while the link is broken but still counts as up, so the follower has to replay it. */
static void relay_to_node_3(site_t *site)
{
    waiting_t waiting;
    open_waiting(&waiting, site, 3);
    wait_ms(&site->test, 5000); /* No lease on an earlier leader is left. */
    cake__world_cut_both(cluster_of(site)->world, 1, 3, true);
    write_news(site, 1);
    assert_news_heard(&waiting);
    for (int second = 0; second < 20; second++) {
        wait_ms(&site->test, 1000);
        assert_true(is_serving(site, 3));
    }
    assert_reply(site, 3, "PUBLISH news again\r\n", ":1\r\n");
    assert_heard(&waiting.subscriber, "*3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$5\r\nagain\r\n");
    cake__world_heal(cluster_of(site)->world);
    wait_ms(&site->test, 10000);
    assert_reply(site, 1, "PUBLISH news last\r\n", ":1\r\n");
    assert_heard(&waiting.subscriber, "*3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$4\r\nlast\r\n");
    close_waiting(&waiting);
    test_close(&site->test);
}

static void news_reaches_a_node_without_a_replica_around_a_broken_link(void **state)
{
    site_t site = {0};
    open_with_two_replicas(&site);
    relay_to_node_3(&site);
}

static void news_reaches_a_follower_around_a_broken_link(void **state)
{
    site_t site = {0};
    open_led_site(&site);
    relay_to_node_3(&site);
}

static void a_node_that_is_cut_off_releases_its_waiting_clients(void **state)
{
    site_t site = {0};
    waiting_t waiting;
    client_t idle, moved;
    open_led_site(&site);
    open_waiting(&waiting, &site, 3);
    client_open(&idle, cluster_of(&site), 3);
    client_open(&moved, cluster_of(&site), 3);
    assert_contains(&moved, "HELLO 3", "proto");
    assert_answer(&moved, "CLIENT TRACKING ON\r\nGET price\r\nSELECT 1", OK "_\r\n" OK);
    cluster_cut_off(cluster_of(&site), 3, true);
    wait_ms(&site.test, 9000);
    assert_int_equal(count_closed(&waiting), 0);
    assert_answer(&idle, "PING", "+PONG\r\n");

    wait_ms(&site.test, 20000);
    assert_int_equal(count_closed(&waiting), 4);
    assert_contains(&idle, "PING", OUTAGE);
    assert_heard(&moved, FLUSHED);
    assert_answer(&moved, "PING", "+PONG\r\n");

    cluster_cut_off(cluster_of(&site), 3, false);
    wait_ms(&site.test, 15000);
    assert_answer(&idle, "PING", "+PONG\r\n");
    client_close(&idle);
    client_close(&moved);
    close_waiting(&waiting);
    test_close(&site.test);
}

/* The other nodes acknowledge a write while node 3 is cut off. Its client must not keep the cached key. */
static void ping_without_leader(bool is_sharded)
{
    site_t site = {.is_sharded = is_sharded};
    waiting_t waiting;
    client_t writer;
    open_site(&site);
    wait_ms(&site.test, 15000);
    client_open(&writer, cluster_of(&site), 1);
    open_waiting(&waiting, &site, 3);
    assert_answer(&waiting.cache, "PING", "+PONG\r\n");
    cluster_cut_off(cluster_of(&site), 3, true);
    wait_ms(&site.test, 3500);
    assert_answer(&writer, "SET price 2", OK);
    assert_answer(&waiting.cache, "PING", FLUSHED "+PONG\r\n");
    client_close(&writer);
    close_waiting(&waiting);
    test_close(&site.test);
}

static void a_ping_that_reaches_no_leader_flushes_the_cache(void **state)
{
    ping_without_leader(false);
    ping_without_leader(true);
}

static void time_on_a_starting_node_ignores_its_wrong_clock(void **state)
{
    site_t site = {0};
    client_t client;
    open_led_site(&site);
    crash_node(&site.test, 3);
    cake__host_jump_clock(cake__world_host(cluster_of(&site)->world, 3), 40000);
    start_registers(&site.test, 3);
    open_redis(&site, 3);
    client_open(&client, cluster_of(&site), 3);
    assert_false(cake__cluster_time_is_known(server_on(&site, 3)->consistent.groups));
    say(&client, "TIME\r\n");
    wait_ms(&site.test, 1500);
    cake__put_u8(&client.in, 0);
    const uint64_t true_s = cake__world_wall_ms(cluster_of(&site)->world) / 1000;
    assert_in_range(strtoull((const char *)client.in.data + strlen("*2\r\n$10\r\n"), NULL, 10), true_s - 2, true_s);
    client_close(&client);
    test_close(&site.test);
}

static void only_the_first_commands_wait_for_a_time_that_never_comes(void **state)
{
    site_t site = {0};
    client_t client;
    open_led_site(&site);
    crash_node(&site.test, 3);
    cluster_cut_off(cluster_of(&site), 3, true);
    start_registers(&site.test, 3);
    open_redis(&site, 3);
    client_open(&client, cluster_of(&site), 3);
    say_often(&client, "TIME\r\n", 9);
    say(&client, "ECHO end\r\n");
    wait_ms(&site.test, 2000);
    cake__put_u8(&client.in, 0);
    assert_non_null(strstr((const char *)client.in.data, "end"));
    client_close(&client);
    test_close(&site.test);
}

static void an_election_disturbs_no_waiting_client(void **state)
{
    site_t site = {0};
    waiting_t waiting;
    open_led_site(&site);
    open_waiting(&waiting, &site, 3);
    cluster_cut_off(cluster_of(&site), 1, true);
    wait_ms(&site.test, 20000);
    write_news(&site, 2);
    assert_news_heard(&waiting);
    close_waiting(&waiting);
    test_close(&site.test);
}

/* The leader steps down, but its node stays reachable. */
static void an_idle_node_without_a_replica_notices_a_lost_majority(void **state)
{
    site_t site = {0};
    open_with_two_replicas(&site);
    wait_ms(&site.test, 5000);
    assert_true(is_serving(&site, 3));
    crash_node(&site.test, 2);
    wait_ms(&site.test, 10000);
    assert_false(is_serving(&site, 3));
    test_close(&site.test);
}

/* While node 3 is cut off, the leader compacts the entry of a push. No further effects follow the reconnection. */
static void compact_a_push(site_t *site)
{
    client_t worker;
    client_open(&worker, cluster_of(site), 3);
    say(&worker, "BLPOP jobs 0\r\n");
    wait_ms(&site->test, 1000);
    cake__consistent_t *consistent = &server_on(site, 3)->consistent;
    consistent->renewal_ns = CAKE_NEVER;
    cluster_cut_off(cluster_of(site), 3, true);
    wait_ms(&site->test, 2500);
    assert_reply(site, 1, "RPUSH jobs a\r\n", ":1\r\n");
    if (redis_group_on(site, 3)->replica != NULL) /* No source reveals the gap before the snapshot does. */
        consistent->home.executor.feed.listen_ns = CAKE_NEVER;
    const cake__raft_t *leader = &redis_group_on(site, 1)->replica->raft;
    const uint64_t push_index = leader->log.last;
    while (leader->log.base <= push_index || leader->snapshot.index < leader->log.last) {
        assert_reply(site, 1, "INCR other\r\nSET another value\r\n", OK);
        wait_ms(&site->test, 20);
    }
    redis_group_on(site, 1)->replica->speculation->checksums.poll.next_ns = CAKE_NEVER; /* A checkpoint has effects. */
    cluster_cut_off(cluster_of(site), 3, false);
    assert_job_heard(&worker);
    client_close(&worker);
    test_close(&site->test);
}

static void a_follower_notices_the_changes_in_a_snapshot(void **state)
{
    site_t site = {.test.options.snapshot_after_bytes = 1};
    open_led_site(&site);
    compact_a_push(&site);
}

static void a_listener_notices_effects_that_no_log_has(void **state)
{
    site_t site = {.test.options.snapshot_after_bytes = 1};
    open_with_two_replicas(&site);
    compact_a_push(&site);
}

/* The leader is idle for so long that the message and the push leave its memory. */
static void a_listener_gets_effects_from_the_disk_of_the_leader(void **state)
{
    site_t site = {0};
    waiting_t waiting;
    open_with_two_replicas(&site);
    open_waiting(&waiting, &site, 3);
    cluster_cut_off(cluster_of(&site), 3, true);
    wait_ms(&site.test, 1600); /* The leader no longer writes to the stream. */
    const cake__group_replica_t *leader = redis_group_on(&site, 1)->replica;
    const uint64_t last = leader->raft.log.last;
    write_news(&site, 1);
    assert_reply(&site, 1, "EVAL \"redis.call('set', 'pad', string.rep('x', 20000))\" 0\r\n", "$-1\r\n");
    while (cake__log_cache_find_evicted(leader, last, UINT64_MAX) == 0)
        wait_ms(&site.test, 10);
    cluster_cut_off(cluster_of(&site), 3, false);
    assert_news_heard(&waiting);
    close_waiting(&waiting);
    test_close(&site.test);
}

/* Node 3 has a replica that cannot apply anything, because its state machine counts as failed. */
static void a_node_whose_replica_has_stopped_listens_to_the_leader(void **state)
{
    site_t site = {0};
    waiting_t waiting;
    open_led_site(&site);
    open_waiting(&waiting, &site, 3);
    cake__group_replica_t *replica = redis_group_on(&site, 3)->replica;
    replica->failure = CAKE_EPARSE;
    replica->phase = CAKE__MACHINE_UNLOADED;
    replica->phase_ns = CAKE_NEVER;
    write_news(&site, 1);
    assert_news_heard(&waiting);
    close_waiting(&waiting);
    test_close(&site.test);
}

static int publish_features(void *node)
{
    return cake__features_publish(node);
}

/* Node 3 has no replica, and the other nodes understand no LISTEN record. */
static void open_with_old_replicas(site_t *site)
{
    open_with_two_replicas(site);
    for (int id = 1; id <= 2; id++) {
        cake_node_t *node = cluster_of(site)->members[id].node;
        node->version.features &= ~(UINT64_C(1) << CAKE__FEATURE_FEEDS);
        assert_int_equal(cake__run_on_loop(node->env, publish_features, node), 0);
    }
    wait_ms(&site->test, 5000);
}

static void old_replicas_serve_a_new_node_or_make_it_release_its_clients(void **state)
{
    site_t site = {0};
    waiting_t waiting;
    open_with_old_replicas(&site);
    assert_int_equal(server_on(&site, 3)->consistent.home.executor.feed.source, 0);
    open_waiting(&waiting, &site, 3);
    wait_ms(&site.test, 20000);
    write_news(&site, 1);
    assert_news_heard(&waiting);
    cake__world_cut_both(cluster_of(&site)->world, 1, 3, true);
    wait_ms(&site.test, 30000);
    assert_true(waiting.subscriber.is_closed && waiting.cache.is_closed);
    assert_reply(&site, 3, "GET price\r\n", "$1\r\n2\r\n");
    close_waiting(&waiting);
    test_close(&site.test);
}

static void a_new_node_notices_effects_that_old_replicas_have_lost(void **state)
{
    site_t site = {0};
    waiting_t waiting;
    open_with_old_replicas(&site);
    open_waiting(&waiting, &site, 3);
    client_close(&waiting.subscriber); /* Its lease would cause effects too. */
    wait_ms(&site.test, 1000);
    cluster_cut_off(cluster_of(&site), 3, true);
    wait_ms(&site.test, 2500);
    write_news(&site, 1);
    cluster_cut_off(cluster_of(&site), 3, false);
    assert_keys_heard(&waiting);
    client_open(&waiting.subscriber, cluster_of(&site), 3);
    close_waiting(&waiting);
    test_close(&site.test);
}

/* The call would otherwise wait for its timeout, which is longer than the patience of the test's client. */
static void info_on_node_3_needs_no_majority(site_t *site)
{
    client_t client;
    client_open(&client, cluster_of(site), 3);
    cluster_cut_off(cluster_of(site), 3, true);
    assert_contains(&client, "INFO memory", "used_memory");
    client_close(&client);
    test_close(&site->test);
}

static void info_does_not_wait_for_a_lost_leader(void **state)
{
    site_t follower = {.test.options.timeout_ms = 120000}, proxy = follower;
    open_led_site(&follower);
    info_on_node_3_needs_no_majority(&follower);
    open_with_two_replicas(&proxy);
    info_on_node_3_needs_no_majority(&proxy);
}

static int supersede_without_node_3(void *node)
{
    static const uint16_t survivors[] = {1, 2};
    return cake__identity_supersede(node, survivors, CAKE_COUNT_OF(survivors));
}

static void a_superseded_node_names_the_cause_and_releases_its_clients(void **state)
{
    site_t site = {0};
    waiting_t waiting;
    client_t client;
    open_led_site(&site);
    open_waiting(&waiting, &site, 3);
    cake_node_t *survivor = cluster_of(&site)->members[1].node;
    assert_int_equal(cake__run_on_loop(survivor->env, supersede_without_node_3, survivor), 0);
    wait_ms(&site.test, 40000);
    assert_int_equal(count_closed(&waiting), 4);
    client_open(&client, cluster_of(&site), 3);
    assert_contains(&client, "GET price", "-MISCONF ");
    client_close(&client);
    close_waiting(&waiting);
    test_close(&site.test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(news_reaches_a_node_without_a_replica_around_a_broken_link),
        cmocka_unit_test(news_reaches_a_follower_around_a_broken_link),
        cmocka_unit_test(a_node_that_is_cut_off_releases_its_waiting_clients),
        cmocka_unit_test(a_ping_that_reaches_no_leader_flushes_the_cache),
        cmocka_unit_test(time_on_a_starting_node_ignores_its_wrong_clock),
        cmocka_unit_test(only_the_first_commands_wait_for_a_time_that_never_comes),
        cmocka_unit_test(an_election_disturbs_no_waiting_client),
        cmocka_unit_test(an_idle_node_without_a_replica_notices_a_lost_majority),
        cmocka_unit_test(a_follower_notices_the_changes_in_a_snapshot),
        cmocka_unit_test(a_listener_notices_effects_that_no_log_has),
        cmocka_unit_test(a_listener_gets_effects_from_the_disk_of_the_leader),
        cmocka_unit_test(a_node_whose_replica_has_stopped_listens_to_the_leader),
        cmocka_unit_test(old_replicas_serve_a_new_node_or_make_it_release_its_clients),
        cmocka_unit_test(a_new_node_notices_effects_that_old_replicas_have_lost),
        cmocka_unit_test(a_superseded_node_names_the_cause_and_releases_its_clients),
        cmocka_unit_test(info_does_not_wait_for_a_lost_leader),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
