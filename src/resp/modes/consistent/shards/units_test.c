/* These tests split five nodes two against three. Each group has three voters, so exactly one side has its majority.
 * ctest: no-tsan: the simulated cluster has no threads */
#define NODES 5

#include "cluster/health/health_test.h"
#include "group/placement/clocks.h"
#include "resp/server/scene_test.h"
#include "resp/modes/consistent/site_test.h"

#define FLUSHED ">2\r\n$10\r\ninvalidate\r\n_\r\n"

/* The near side has the majority of the home group, and the far side does not. */
typedef struct {
    site_t site;
    unsigned near_side; /* Bit N is set for node N. */
    int near, far;      /* The tests connect to these nodes. The node `far` has no replica of the home group. */
    char near_key[16], far_key[16]; /* The respective side has the majority of the key's shard. */
    client_t clients[8];
    size_t client_count;
} split_t;

static cluster_t *cluster_of(split_t *split)
{
    return &split->site.test.voting.cluster;
}

static unsigned voters_of(split_t *split, uint16_t number)
{
    unsigned voters = 0;
    for (int id = 1; id <= NODES; id++) {
        const cake__shard_t *shard = cake__shards_find(&server_on(&split->site, id)->consistent, number);
        voters |= (unsigned)(cake__group_active(shard->executor.group) != NULL) << id;
    }
    assert_int_equal(__builtin_popcount(voters), 3);
    return voters;
}

static bool is_near(split_t *split, unsigned bucket)
{
    const uint16_t owner = cake__bucket_owner(&server_on(&split->site, 1)->consistent.sharding.maps, 0, bucket);
    return (voters_of(split, owner) & split->near_side) == split->near_side;
}

static void find_key(split_t *split, bool is_near_key, char key[16])
{
    for (int i = 0; i < 1000; i++) {
        (void)snprintf(key, 16, "key:%d", i);
        if (is_near(split, cake__bucket_of(S(key))) == is_near_key)
            return;
    }
    fail_msg("one side has the majorities of all shards");
}

static void open_shards(split_t *split)
{
    split->site.is_sharded = true;
    open_site(&split->site);
    wait_ms(&split->site.test, 60000);
    const unsigned home = voters_of(split, CAKE__HOME);
    split->near_side = home & (home - 1);
    split->near = __builtin_ctz(split->near_side);
    split->far = __builtin_ctz(~home & ~1u);
    find_key(split, true, split->near_key);
    find_key(split, false, split->far_key);
}

static void cut_sides(split_t *split, bool is_cut)
{
    for (uint32_t from = 1; from <= NODES; from++) {
        for (uint32_t to = 1; to <= NODES; to++) {
            if ((split->near_side >> from & 1) != (split->near_side >> to & 1))
                cake__world_cut(cluster_of(split)->world, from, to, is_cut);
        }
    }
}

static void close_split(split_t *split)
{
    while (split->client_count > 0)
        client_close(&split->clients[--split->client_count]);
    test_close(&split->site.test);
}

static client_t *connect_to(split_t *split, int id)
{
    assert_true(split->client_count < CAKE_COUNT_OF(split->clients));
    client_open(&split->clients[split->client_count], cluster_of(split), id);
    return &split->clients[split->client_count++];
}

/* Returns the command, which is valid until the next call. */
static const char *on_key(const char *verb, const char *key, const char *rest)
{
    static char line[64];
    (void)snprintf(line, sizeof line, "%s %s %s", verb, key, rest);
    return line;
}

static client_t *block_on(split_t *split, int id, const char *key)
{
    client_t *worker = connect_to(split, id);
    say(worker, on_key("BLPOP", key, "0\r\n"));
    wait_ms(&split->site.test, 500);
    return worker;
}

static client_t *subscribe_to(split_t *split, int id, const char *channel)
{
    client_t *subscriber = connect_to(split, id);
    assert_contains(subscriber, on_key("SUBSCRIBE", channel, ""), "subscribe");
    return subscriber;
}

static void an_empty_home_group_takes_no_shard_out_of_service(void **state)
{
    split_t split = {0};
    open_shards(&split);
    client_t *worker = block_on(&split, split.far, split.far_key), *client = connect_to(&split, split.far);
    cut_sides(&split, true);
    wait_ms(&split.site.test, 30000);
    assert_int_equal(signal_of(&split.site.test, split.far, CAKE_SIGNAL_SERVING).err, 0);
    assert_answer(client, "PING", "+PONG\r\n");
    assert_contains(client, "SENTINEL get-master-addr-by-name mymaster", "6379");
    assert_answer(client, on_key("RPUSH", split.far_key, "job"), ":1\r\n");
    wait_ms(&split.site.test, 1000);
    assert_false(worker->is_closed);
    assert_int_not_equal(worker->in.len, 0);
    close_split(&split);
}

/* The PING stands alone, or within a pipeline on the other shards. After the outage has begun, no cache has the key. */
static void a_ping_that_misses_a_shard_flushes_the_cache(void **state)
{
    split_t split = {0};
    char read[64], commands[160];
    open_shards(&split);
    client_t *alone = connect_to(&split, split.near), *pipelined = connect_to(&split, split.near);
    for (client_t *cache = alone; cache <= pipelined; cache++) {
        assert_contains(cache, "HELLO 3", "proto");
        assert_answer(cache, "CLIENT TRACKING ON", OK);
        assert_answer(cache, on_key("GET", split.far_key, ""), "_\r\n");
    }
    cut_sides(&split, true);
    wait_ms(&split.site.test, 4000);
    assert_answer(alone, "PING", FLUSHED "+PONG\r\n");
    client_t *writer = connect_to(&split, split.near);
    say(writer, "CLIENT TRACKING OFF\r\n");
    wait_ms(&split.site.test, 200); /* Only PING waits for the missing shard. */
    assert_int_not_equal(writer->in.len, 0);
    assert_heard(writer, OK);
    assert_answer(writer, on_key("SET", split.near_key, "1"), OK);
    (void)snprintf(read, sizeof read, "*2\r\n$3\r\nGET\r\n$%zu\r\n%s\r\n", strlen(split.near_key), split.near_key);
    (void)snprintf(commands, sizeof commands, "%s*1\r\n$4\r\nPING\r\n%s", read, read);
    say(pipelined, commands);
    assert_heard(pipelined, "$1\r\n1\r\n" FLUSHED "+PONG\r\n$1\r\n1\r\n");
    wait_ms(&split.site.test, 20000);
    assert_int_not_equal(alone->in.len, 0);
    cake__buf_clear(&alone->in);
    assert_answer(alone, "PING", "+PONG\r\n");
    close_split(&split);
}

/* Database 1 is unsharded, so its keys are in the home group, which the far side cannot reach. */
static void a_pipelined_ping_of_an_unsharded_database_flushes_the_cache(void **state)
{
    split_t split = {.site.has_second_db = true};
    open_shards(&split);
    client_t *cache = connect_to(&split, split.far);
    assert_contains(cache, "HELLO 3", "proto");
    assert_answer(cache, "SELECT 1", OK);
    assert_answer(cache, "CLIENT TRACKING ON", OK);
    assert_answer(cache, "GET price", "_\r\n");
    cut_sides(&split, true);
    wait_ms(&split.site.test, 4000);
    say(cache, "*2\r\n$4\r\nECHO\r\n$1\r\na\r\n*1\r\n$4\r\nPING\r\n");
    assert_heard(cache, "$1\r\na\r\n" FLUSHED "+PONG\r\n");
    close_split(&split);
}

static uint64_t count_exclusive_runs(split_t *split)
{
    uint64_t runs = 0;
    for (size_t i = 0; i < CAKE__STOPS; i++)
        runs += server_on(&split->site, split->far)->consistent.sharding.stops[i].runs;
    return runs;
}

/* The script uses only those of its keys that the far side serves, unless it gets the near key. */
static void only_an_exclusive_run_that_needs_a_missing_shard_waits(void **state)
{
    split_t split = {0};
    char script[512] = "EVAL \"for _,k in ipairs(ARGV) do redis.call('INCR',k) end return 1\" 0";
    open_shards(&split);
    for (int i = 0; i < 30; i++) {
        char key[16];
        (void)snprintf(key, sizeof key, " %d", i);
        if (!is_near(&split, cake__bucket_of(S(key + 1))))
            (void)snprintf(script + strlen(script), sizeof script - strlen(script), "%s", key);
    }
    server_on(&split.site, split.far)->consistent.sharding.poor_rounds_max = 0;
    client_t *client = connect_to(&split, split.far), *waiting = connect_to(&split, split.far);
    cut_sides(&split, true);
    wait_ms(&split.site.test, 30000);
    assert_answer(client, script, ":1\r\n");
    assert_int_equal(count_exclusive_runs(&split), 1);
    say(waiting, script);
    say(waiting, on_key("", split.near_key, "\r\n"));
    wait_ms(&split.site.test, 3000);
    assert_answer(client, script, ":1\r\n");
    assert_int_equal(waiting->in.len, 0);
    assert_in_range(count_exclusive_runs(&split), 2, 3);
    cut_sides(&split, false);
    assert_heard(waiting, ":1\r\n");
    close_split(&split);
}

static void a_dispute_about_the_time_in_the_home_group_leaves_a_node_serving(void **state)
{
    split_t split = {0};
    open_shards(&split);
    const int wrong = __builtin_ctz(split.near_side & (split.near_side - 1));
    crash_node(&split.site.test, __builtin_ctz(voters_of(&split, CAKE__HOME)));
    cake__host_jump_clock(cake__world_host(cluster_of(&split)->world, (uint32_t)wrong), 7200000);
    /* A restart erases the earlier clock comparison with the crashed voter, so no majority agrees with this node. */
    crash_node(&split.site.test, split.near);
    start_registers(&split.site.test, split.near);
    open_redis(&split.site, split.near);
    wait_ms(&split.site.test, 20000);
    const cake_group_t *home = server_on(&split.site, split.near)->consistent.home.executor.group;
    assert_true(cake__replica_lacks_clock_majority(cake__group_active(home)));
    assert_int_equal(signal_of(&split.site.test, split.near, CAKE_SIGNAL_SERVING).err, 0);
    close_split(&split);
}

static void a_node_that_restarts_without_the_home_group_becomes_ready(void **state)
{
    split_t split = {0};
    open_shards(&split);
    const int voter = __builtin_ctz(voters_of(&split, CAKE__HOME));
    for (int id = 1; id <= NODES; id++)
        await_ready(&split.site.test, id);
    cut_sides(&split, true);
    crash_node(&split.site.test, voter);
    start_registers(&split.site.test, voter);
    open_redis(&split.site, voter);
    wait_ms(&split.site.test, 30000);
    assert_int_equal(signal_of(&split.site.test, voter, CAKE_SIGNAL_SERVING).err, 0);
    await_ready(&split.site.test, voter);
    close_split(&split);
}

static void only_the_clients_of_a_silent_shard_are_disconnected(void **state)
{
    split_t split = {0};
    open_shards(&split);
    client_t *cache = connect_to(&split, split.near);
    const client_t *stranded = block_on(&split, split.near, split.far_key);
    const client_t *served = block_on(&split, split.near, split.near_key);
    const client_t *subscriber = subscribe_to(&split, split.near, "news");
    const client_t *target = subscribe_to(&split, split.near, "__redis__:invalidate");
    assert_contains(cache, "HELLO 3", "proto");
    assert_answer(cache, "CLIENT TRACKING ON", OK);
    assert_answer(cache, on_key("GET", split.far_key, ""), "_\r\n");
    cut_sides(&split, true);
    wait_ms(&split.site.test, 9000);
    assert_false(stranded->is_closed || subscriber->is_closed || cache->in.len > 0);

    wait_ms(&split.site.test, 11000);
    assert_true(stranded->is_closed && subscriber->is_closed);
    assert_false(served->is_closed || target->is_closed);
    assert_true(cache->in.len >= strlen(FLUSHED)); /* Each silent shard can cause a flush. */
    assert_memory_equal(cache->in.data, FLUSHED, strlen(FLUSHED));
    cake__buf_clear(&cache->in);

    subscriber = subscribe_to(&split, split.near, "news");
    wait_ms(&split.site.test, 30000);
    assert_false(subscriber->is_closed);
    assert_answer(cache, "PING", "+PONG\r\n");
    close_split(&split);
}

static void only_the_subscribers_of_channels_need_the_home_group(void **state)
{
    split_t split = {0};
    open_shards(&split);
    cut_sides(&split, true);
    wait_ms(&split.site.test, 30000);
    const uint64_t start_ms = now_ms(&split.site.test.voting);
    const client_t *events = subscribe_to(&split, split.far, "__keyevent@0__:expired");
    assert_in_range(now_ms(&split.site.test.voting) - start_ms, 0, 1000);
    const client_t *news = subscribe_to(&split, split.far, "news");
    wait_ms(&split.site.test, 1000);
    assert_true(news->is_closed);
    assert_false(events->is_closed);
    close_split(&split);
}

static void publish_on(client_t *publisher, const char *key, const char *text)
{
    char line[128];
    (void)snprintf(line, sizeof line, "EVAL \"redis.call('SET',KEYS[1],1) redis.call('PUBLISH','news','%s')\" 1 %s",
                   text, key);
    assert_answer(publisher, line, "$-1\r\n");
}

/* The first subscriber of the near node arrives while that node cannot reach the far shard. */
static client_t *subscribe_during_split(split_t *split, const char *old_message)
{
    open_shards(split);
    (void)subscribe_to(split, split->far, "news");
    (void)block_on(split, split->near, split->near_key); /* The node therefore asks for the effects that it misses. */
    cut_sides(split, true);
    wait_ms(&split->site.test, 5000);
    if (old_message != NULL)
        publish_on(connect_to(split, split->far), split->far_key, old_message);
    client_t *subscriber = subscribe_to(split, split->near, "news");
    cake__buf_clear(&subscriber->in);
    cut_sides(split, false);
    wait_ms(&split->site.test, 5000);
    return subscriber;
}

static void a_shard_that_missed_a_subscription_delivers_no_older_message(void **state)
{
    split_t split = {0};
    const client_t *subscriber = subscribe_during_split(&split, "old");
    assert_int_equal(subscriber->in.len, 0);
    assert_true(subscriber->is_closed);
    close_split(&split);
}

static void a_shard_that_missed_a_subscription_delivers_new_messages(void **state)
{
    split_t split = {0};
    client_t *subscriber = subscribe_during_split(&split, NULL);
    publish_on(connect_to(&split, split.far), split.far_key, "new");
    assert_heard(subscriber, "*3\r\n$7\r\nmessage\r\n$4\r\nnews\r\n$3\r\nnew\r\n");
    close_split(&split);
}

static void count_home_lines(void *counts, cake_log_level_t level, const char *message)
{
    ((unsigned *)counts)[level == CAKE_LOG_WARN] += strstr(message, "shard 0 of the Redis databases") != NULL;
}

static void the_silence_of_an_empty_home_group_is_logged_once(void **state)
{
    split_t split = {0};
    unsigned counts[2] = {0};
    const cake_log_t log = {count_home_lines, counts, CAKE_LOG_INFO};
    open_shards(&split);
    server_on(&split.site, split.far)->store->node->log = &log;
    cut_sides(&split, true);
    wait_ms(&split.site.test, 30000);
    assert_true(counts[1] == 1 && counts[0] == 0);
    cut_sides(&split, false);
    wait_ms(&split.site.test, 30000);
    assert_true(counts[1] == 1 && counts[0] == 1);
    close_split(&split);
}

static void ping_fails_only_on_a_database_without_a_reachable_key(void **state)
{
    split_t split = {.site.has_second_db = true};
    open_shards(&split);
    client_t *client = connect_to(&split, split.far);
    cut_sides(&split, true);
    wait_ms(&split.site.test, 30000);
    assert_answer(client, "PING", "+PONG\r\n");
    assert_answer(client, "SELECT 1", OK);
    assert_contains(client, "PING", "-NOREPLICAS");
    close_split(&split);
}

static void cluster_info_counts_the_slots_of_silent_shards(void **state)
{
    split_t split = {.site.cluster_nodes = ~0u};
    char expected[128];
    unsigned near_slots = 0;
    open_shards(&split);
    for (unsigned bucket = 0; bucket < CAKE__BUCKETS; bucket++)
        near_slots += is_near(&split, bucket) ? CAKE__SLOTS_PER_BUCKET : 0;
    cut_sides(&split, true);
    wait_ms(&split.site.test, 20000);
    for (int is_far = 0; is_far <= 1; is_far++) {
        (void)snprintf(expected, sizeof expected, "state:ok\r\ncluster_slots_assigned:16384\r\ncluster_slots_ok:%u\r\n",
                       is_far ? CAKE__SLOTS - near_slots : near_slots);
        assert_contains(connect_to(&split, is_far ? split.far : split.near), "CLUSTER INFO", expected);
    }
    close_split(&split);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(an_empty_home_group_takes_no_shard_out_of_service),
        cmocka_unit_test(a_ping_that_misses_a_shard_flushes_the_cache),
        cmocka_unit_test(a_pipelined_ping_of_an_unsharded_database_flushes_the_cache),
        cmocka_unit_test(only_an_exclusive_run_that_needs_a_missing_shard_waits),
        cmocka_unit_test(a_dispute_about_the_time_in_the_home_group_leaves_a_node_serving),
        cmocka_unit_test(a_node_that_restarts_without_the_home_group_becomes_ready),
        cmocka_unit_test(only_the_clients_of_a_silent_shard_are_disconnected),
        cmocka_unit_test(only_the_subscribers_of_channels_need_the_home_group),
        cmocka_unit_test(a_shard_that_missed_a_subscription_delivers_no_older_message),
        cmocka_unit_test(a_shard_that_missed_a_subscription_delivers_new_messages),
        cmocka_unit_test(the_silence_of_an_empty_home_group_is_logged_once),
        cmocka_unit_test(ping_fails_only_on_a_database_without_a_reachable_key),
        cmocka_unit_test(cluster_info_counts_the_slots_of_silent_shards),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
