/* These tests check the settings client-output-buffer-limit and timeout, with clients that stall.
 * ctest: no-tsan: the simulated cluster has no threads */
#include "resp/server/scene_test.h"

#define SET_LIMITS    "CONFIG SET client-output-buffer-limit "
#define GET_LIMITS    "CONFIG GET client-output-buffer-limit"
#define MESSAGE_BYTES (100000 + sizeof "*3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$100000\r\n\r\n" - 1)

static int pause_client(void *client)
{
    ((client_t *)client)->env->ops->stream_pause(((client_t *)client)->stream);
    return 0;
}

static int resume_client(void *client)
{
    ((client_t *)client)->env->ops->stream_resume(((client_t *)client)->stream);
    return 0;
}

static client_t *open_stalled(scene_t *scene, const char *command, const char *reply)
{
    client_t *client = scene_client(scene, 1);
    assert_contains(client, command, reply);
    assert_int_equal(cake__run_on_loop(client->env, pause_client, client), 0);
    return client;
}

/* Publishes messages of 100 kB in one burst. */
static void publish(client_t *publisher, int count)
{
    char script[128];
    (void)snprintf(script, sizeof script, "EVAL \"for i = 1, %d do redis.call('publish', 'c', ('x'):rep(1e5)) end\" 0",
                   count);
    assert_answer(publisher, script, NIL);
}

static void receive(client_t *subscriber, size_t count)
{
    assert_int_equal(cake__run_on_loop(subscriber->env, resume_client, subscriber), 0);
    subscriber->awaits = count * MESSAGE_BYTES;
    assert_true(client_wait(subscriber, client_is_answered));
    assert_int_equal(subscriber->in.len, subscriber->awaits);
    cake__buf_clear(&subscriber->in);
    assert_int_equal(cake__run_on_loop(subscriber->env, pause_client, subscriber), 0);
}

static uint64_t disconnected_after(scene_t *scene, uint64_t ms)
{
    cake_redis_stats_t stats = CAKE_REDIS_STATS_INIT;
    scene_pass(scene, ms);
    assert_int_equal(cake_redis_stats(scene->redis[1], &stats), 0);
    return stats.disconnected_clients;
}

static void by_default_a_burst_arrives_and_a_stalled_subscriber_is_disconnected(void **state)
{
    ((scene_t *)*state)->options.script_timeout_ms = 60000;
    scene_t *scene = scene_open(state, 1);
    client_t *publisher = scene_client(scene, 1), *subscriber = open_stalled(scene, "SUBSCRIBE c", "subscribe");
    publish(publisher, 120);
    receive(subscriber, 120);
    assert_int_equal(disconnected_after(scene, 70000), 0);
    publish(publisher, 120);
    assert_int_equal(disconnected_after(scene, 59000), 0);
    assert_int_equal(disconnected_after(scene, 2000), 1);
    assert_contains(publisher, "INFO stats", "client_output_buffer_limit_disconnections:1\r\n");
}

static void the_soft_limit_counts_only_uninterrupted_time(void **state)
{
    ((scene_t *)*state)->options.output_buffer_limits = "pubsub 0 1mb 10";
    scene_t *scene = scene_open(state, 1);
    client_t *publisher = scene_client(scene, 1), *subscriber = open_stalled(scene, "SUBSCRIBE c", "subscribe");
    for (int round = 0; round < 2; round++) {
        publish(publisher, 30);
        assert_int_equal(disconnected_after(scene, 8000), 0);
        receive(subscriber, 30);
    }
}

static void the_hard_limit_applies_to_subscribers_and_monitors(void **state)
{
    scene_t *scene = scene_open(state, 1);
    client_t *publisher = scene_client(scene, 1), *subscriber = open_stalled(scene, "SUBSCRIBE c", "subscribe");
    assert_answer(publisher, SET_LIMITS "\"pubsub 50kb 0 0\"", OK);
    publish(publisher, 1);
    receive(subscriber, 1);
    (void)open_stalled(scene, "MONITOR", OK);
    publish(publisher, 30);
    assert_int_equal(disconnected_after(scene, 100), 2);
}

static void the_normal_limit_applies_to_replies(void **state)
{
    scene_t *scene = scene_open(state, 1);
    client_t *client = scene_client(scene, 1), *subscriber = open_stalled(scene, "SUBSCRIBE c", "subscribe");
    assert_answer(client, "SETRANGE big 199999 x", ":200000\r\n");
    assert_answer(client, SET_LIMITS "\"normal 150kb 0 0\"", OK);
    publish(client, 10);
    receive(subscriber, 10);
    assert_answer(client, "GET big", "");
    assert_true(client_wait(client, client_is_closed));
    assert_int_equal(disconnected_after(scene, 100), 1);
}

static void a_bad_value_changes_nothing(void **state)
{
    static const char *const bad[] = {
        "pubsub 1 2",    "normal 1 1 1 master 1 2 3", "pubsub 1x 0 0", "pubsub -1 0 0", "pubsub 0 0 1kb",
        "pubsub 0 0 -1", "pubsub 99999999999gb 0 0"};
    scene_t *scene = scene_open(state, 1);
    client_t *client = scene_client(scene, 1);
    char line[128];
    for (size_t i = 0; i < CAKE_COUNT_OF(bad); i++) {
        (void)snprintf(line, sizeof line, SET_LIMITS "\"%s\"", bad[i]);
        assert_contains(client, line, "-ERR CONFIG SET failed");
        assert_non_null(cake_redis_check_output_limits(bad[i]));
    }
    assert_contains(client, GET_LIMITS, "\nnormal 0 0 0 slave 268435456 67108864 60 pubsub 33554432 8388608 60\r");
    assert_answer(client, SET_LIMITS "\"Replica 1k 2KB 3  pubsub 4mb 5 6\"", OK);
    assert_contains(client, GET_LIMITS, "\nnormal 0 0 0 slave 1000 2048 3 pubsub 4194304 5 6\r");
}

static void the_idle_timeout_spares_clients_that_wait(void **state)
{
    scene_t *scene = scene_open(state, 1);
    client_t *idle = scene_client(scene, 1), *active = scene_client(scene, 1), *blocked = scene_client(scene, 1);
    client_t *subscriber = scene_client(scene, 1);
    assert_contains(subscriber, "SUBSCRIBE c", "subscribe");
    say(blocked, "BLPOP jobs 0\r\n");
    assert_answer(active, "CONFIG SET timeout 5", OK);
    for (int second = 0; second < 8; second++) {
        assert_true(second > 4 || !idle->is_closed);
        assert_answer(active, "PING", "+PONG\r\n");
        scene_pass(scene, 1000);
    }
    assert_true(idle->is_closed && !blocked->is_closed && !subscriber->is_closed);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        IN_MEMORY(by_default_a_burst_arrives_and_a_stalled_subscriber_is_disconnected),
        ON_BOTH(the_soft_limit_counts_only_uninterrupted_time),
        ON_BOTH(the_hard_limit_applies_to_subscribers_and_monitors),
        IN_MEMORY(the_normal_limit_applies_to_replies),
        IN_MEMORY(a_bad_value_changes_nothing),
        IN_MEMORY(the_idle_timeout_spares_clients_that_wait),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
