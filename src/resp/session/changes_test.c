/* What clients are told without asking. */
#include "resp/server/ids_test.h"

#define MESSAGE(text)   "*3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$1\r\n" text "\r\n"
#define INVALIDATE(key) ">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\n" key "\r\n"

static void messages_reach_other_nodes_once_and_in_order(void **state)
{
    scene_t *scene = scene_open(state, 3);
    client_t *writer = scene_client(scene, 1), *reader = scene_client(scene, 2), *late = scene_client(scene, 3);
    const cake__relay_t *relay = &scene_server(scene, 1)->relay;
    assert_contains(reader, "SUBSCRIBE c", "subscribe");
    assert_answer(writer, "PUBLISH c 1", ":0\r\n");
    assert_heard(reader, MESSAGE("1"));
    scene_pass(scene, 20);
    uint64_t sent = relay->sent;
    say(writer, "PUBLISH c 2\r\n");
    say(writer, "MULTI\r\nSET k v\r\nPUBLISH c 3\r\nEXEC\r\nPUBLISH c 4\r\n");
    assert_heard(reader, MESSAGE("2") MESSAGE("3") MESSAGE("4"));
    assert_int_equal(relay->sent - sent, 3); /* none to the node without subscribers */
    assert_contains(late, "SSUBSCRIBE c", "ssubscribe");
    say(writer, "SPUBLISH c 5\r\nPUBLISH c 6\r\n");
    assert_heard(late, "*3\r\n$8\r\nsmessage\r\n$1\r\nc\r\n$1\r\n5\r\n");
    assert_heard(reader, MESSAGE("6"));
}

static void a_released_node_gets_no_messages_and_one_that_is_away_a_limited_queue(void **state)
{
    scene_t *scene = *state;
    scene_prepare(scene, 3);
    scene->cluster.members[3].is_released = true;
    for (int id = 1; id <= 3; id++)
        scene_start(scene, id);
    cluster_wait(&scene->cluster, cluster_has_joined, 60000);
    client_t *writer = scene_client(scene, 1), *reader = scene_client(scene, 2);
    const cake__relay_t *relay = &scene_server(scene, 1)->relay;
    assert_contains(reader, "SUBSCRIBE c", "subscribe");
    assert_answer(writer, "PUBLISH c 1", ":0\r\n");
    assert_heard(reader, MESSAGE("1"));
    assert_int_equal(relay->sent, 1);
    cluster_cut_off(&scene->cluster, 2, true);
    for (int i = 0; i < 12; i++)
        assert_answer(writer, "EVAL \"return redis.call('publish', 'c', ('x'):rep(2^20))\" 0", ":0\r\n");
    assert_in_range(relay->lost, 1, 4);
}

static void what_a_released_node_would_not_know_is_refused_by_its_name(void **state)
{
    scene_t *scene = *state;
    scene_prepare(scene, 2);
    scene->cluster.members[2].is_released = true;
    for (int id = 1; id <= 2; id++)
        scene_start(scene, id);
    cluster_wait(&scene->cluster, cluster_has_joined, 60000);
    client_t *client = scene_client(scene, 1);
    assert_contains(client, "HINCRBY h f 1", "node 2 (0.1.0) does not support increments of fields");
    assert_contains(client, "SET k v EX 10", "node 2 (0.1.0) does not support documents with a TTL");
    assert_answer(client, "EXISTS h k\r\nSET k v", ":0\r\n+OK\r\n");
}

static void assert_event(client_t *client, const char *event, const char *key)
{
    char text[200];
    snprintf(text, sizeof text, "*4\r\n$8\r\npmessage\r\n$1\r\n*\r\n$%zu\r\n__keyevent@0__:%s\r\n$%zu\r\n%s\r\n",
             15 + strlen(event), event, strlen(key), key);
    assert_heard(client, text);
}

static void each_node_tells_events_once(void **state)
{
    static const char *const made[][3] = {{"SET s v PX 5000", "set", "s"},
                                          {"SET d v", "set", "d"},
                                          {"DEL d", "del", "d"},
                                          {"HSET h a 1 b 2", "hset", "h"}};
    ((scene_t *)*state)->options.events = "E$hx";
    scene_t *scene = scene_open(state, 2);
    client_t *writer = scene_client(scene, 1), *readers[] = {scene_client(scene, 1), scene_client(scene, 2)};
    for (size_t k = 0; k < 2; k++)
        assert_contains(readers[k], "PSUBSCRIBE *", "psubscribe");
    for (size_t i = 0; i < CAKE_COUNT_OF(made); i++) {
        assert_contains(writer, made[i][0], "\r\n");
        scene_pass(scene, 200);
        for (size_t k = 0; k < 2 && strcmp(made[i][1], "del") != 0; k++) /* nobody has asked for those */
            assert_event(readers[k], made[i][1], made[i][2]);
    }
    assert_answer(writer, "EXPIRE h 20", ":1\r\n");
    for (size_t i = 0; i < 2; i++) {
        scene_pass(scene, 15000);
        for (size_t k = 0; k < 2; k++)
            assert_event(readers[k], "expired", i == 0 ? "s" : "h");
    }
    assert_answer(writer, "HSET g f v", ":1\r\n");
    for (size_t k = 0; k < 2; k++)
        assert_event(readers[k], "hset", "g");
    assert_answer(writer, "DEL g", ":1\r\n"); /* that its fields go is no event */
    scene_pass(scene, 60000);
    assert_int_equal(readers[0]->in.len + readers[1]->in.len, 0);
}

static void who_caches_a_key_hears_of_its_change_on_any_node(void **state)
{
    scene_t *scene = scene_open(state, 2);
    client_t *cacher = scene_client(scene, 1), *far = scene_client(scene, 2);
    assert_contains(cacher, "HELLO 3", "proto");
    assert_answer(cacher, "CLIENT TRACKING ON NOLOOP\r\nGET k\r\nHGET h f", OK "_\r\n_\r\n");
    assert_answer(far, "SET k 1\r\nSET other 1", OK OK);
    assert_heard(cacher, INVALIDATE("k"));
    assert_answer(far, "SET k 2\r\nHSET h f v\r\nEXPIRE h 10", OK ":1\r\n:1\r\n");
    assert_heard(cacher, INVALIDATE("h"));
    scene_pass(scene, 1000);
    assert_answer(cacher, "HGET h f", "$1\r\nv\r\n");
    uint64_t began_ns = cake__world_now_ns(scene->cluster.world);
    assert_heard(cacher, INVALIDATE("h"));
    assert_true(cake__world_now_ns(scene->cluster.world) - began_ns < 9200 * CAKE_NS_PER_MS);
    assert_answer(cacher, "SET k 3\r\nGET k\r\nPING", OK "$1\r\n3\r\n+PONG\r\n");
    assert_answer(far, "WAIT 1 0", ":1\r\n");
    scene_pass(scene, 1000);
    assert_answer(far, "FLUSHDB", OK);
    assert_heard(cacher, INVALIDATE("k"));
    assert_answer(cacher, "CONFIG SET tracking-table-max-keys 1\r\nMGET a b", OK "*2\r\n_\r\n_\r\n" INVALIDATE("a"));
    assert_answer(cacher, "FLUSHDB", OK ">2\r\n$10\r\ninvalidate\r\n_\r\n");
}

static void what_was_flushed_is_not_told_again_key_by_key(void **state)
{
    scene_t *scene = scene_open(state, 1);
    client_t *listener = scene_client(scene, 1), *client = scene_client(scene, 1);
    const uint64_t id = id_of(listener);
    assert_contains(listener, "SUBSCRIBE __redis__:invalidate", "subscribe");
    assert_answer(client, WITH_ID("SET a 1\r\nSET b 1 PX 300\r\nFLUSHDB\r\nCLIENT TRACKING ON BCAST REDIRECT #", id),
                  OK OK OK OK);
    scene_pass(scene, 2000);
    assert_answer(client, "SET c 1", OK);
    assert_heard(listener, "*3\r\n$7\r\nmessage\r\n$20\r\n__redis__:invalidate\r\n*1\r\n$1\r\nc\r\n");
}

static void a_prefix_is_told_to_another_connection(void **state)
{
    scene_t *scene = scene_open(state, 1);
    client_t *listener = scene_client(scene, 1), *client = scene_client(scene, 1);
    const uint64_t id = id_of(listener);
    assert_contains(listener, "SUBSCRIBE __redis__:invalidate", "subscribe");
    assert_answer(client, WITH_ID("CLIENT TRACKING ON BCAST PREFIX a REDIRECT #\r\nMSET a1 v b v a2 v", id), OK OK);
    assert_heard(listener, "*3\r\n$7\r\nmessage\r\n$20\r\n__redis__:invalidate\r\n*2\r\n$2\r\na1\r\n$2\r\na2\r\n");
}

static void pubsub_reports_the_subscribers_of_all_nodes(void **state)
{
    scene_t *scene = scene_open(state, 3);
    client_t *client = scene_client(scene, 1);
    for (int id = 1; id <= 3; id++)
        assert_contains(scene_client(scene, id), id == 3 ? "SUBSCRIBE c d\r\nPSUBSCRIBE *" : "SUBSCRIBE c",
                        "subscribe");
    assert_answer(client, "PUBSUB NUMSUB c c\r\nPUBSUB CHANNELS d*\r\nPUBSUB NUMPAT",
                  "*4\r\n$1\r\nc\r\n:3\r\n$1\r\nc\r\n:3\r\n*1\r\n$1\r\nd\r\n:1\r\n");
    cluster_cut_off(&scene->cluster, 3, true);
    assert_answer(client, "PUBSUB NUMSUB c", "*2\r\n$1\r\nc\r\n:2\r\n");
    say(client, "PUBSUB NUMSUB c\r\n"); /* The node stops while this command waits. */
    scene_pass(scene, 10);
}

static void every_tracked_read_is_invalidated(void **state)
{
    static const char *const reads[] = {
        "CLIENT TRACKING ON\r\nSORT_RO k", "MULTI\r\nCLIENT TRACKING ON\r\nLRANGE k 0 -1\r\nEXEC",
        "CLIENT TRACKING ON OPTIN\r\nMULTI\r\nCLIENT CACHING YES\r\nLRANGE k 0 -1\r\nEXEC"};
    scene_t *scene = scene_open(state, 1);
    client_t *writer = scene_client(scene, 1);
    for (size_t i = 0; i < CAKE_COUNT_OF(reads); i++) {
        client_t *reader = scene_client(scene, 1);
        assert_contains(reader, "HELLO 3", "proto");
        assert_contains(reader, reads[i], "*");
        assert_contains(writer, "RPUSH k 1", ":");
        assert_heard(reader, INVALIDATE("k"));
    }
}

static void info_counts_expired_keys(void **state)
{
    scene_t *scene = scene_open(state, 1);
    client_t *client = scene_client(scene, 1);
    assert_answer(client, "SET a v EX 5\r\nSET b v EX 5\r\nSADD s x y\r\nEXPIRE s 5\r\nINCR n\r\nEXPIRE n 5",
                  OK OK ":2\r\n:1\r\n:1\r\n:1\r\n");
    assert_answer(client, "SADD t x\r\nEXPIRE t 5\r\nINCR m\r\nEXPIRE m 5", ":1\r\n:1\r\n:1\r\n:1\r\n");
    assert_answer(client, "DEL b t m", ":3\r\n");
    scene_pass(scene, 60000);
    assert_contains(client, "INFO stats", "expired_keys:3\r\n");
    assert_contains(client, "CONFIG RESETSTAT\r\nINFO stats", "expired_keys:0\r\n");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        IN_MEMORY(info_counts_expired_keys),
        ON_BOTH(every_tracked_read_is_invalidated),
        ON_BOTH(pubsub_reports_the_subscribers_of_all_nodes),
        ON_BOTH(messages_reach_other_nodes_once_and_in_order),
        IN_MEMORY(a_released_node_gets_no_messages_and_one_that_is_away_a_limited_queue),
        IN_MEMORY(what_a_released_node_would_not_know_is_refused_by_its_name),
        ON_BOTH(each_node_tells_events_once),
        ON_BOTH(who_caches_a_key_hears_of_its_change_on_any_node),
        IN_MEMORY(a_prefix_is_told_to_another_connection),
        IN_MEMORY(what_was_flushed_is_not_told_again_key_by_key),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
