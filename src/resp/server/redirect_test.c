/* In these tests, a client of node 1 redirects its invalidations to node 2. No fault may leave its cache stale.
 * ctest: no-tsan: the simulated cluster has no threads */
#include "resp/server/ids_test.h"

#define MESSAGE "*3\r\n$7\r\nmessage\r\n$20\r\n__redis__:invalidate\r\n"
#define PRICE   MESSAGE "*1\r\n$5\r\nprice\r\n"
#define FLUSH   MESSAGE NIL
#define BROKEN  ">2\r\n$21\r\ntracking-redir-broken\r\n:#\r\n"

typedef struct {
    scene_t *scene;
    client_t *tracker, *target, *writer;
    uint64_t target_id;
} cache_t;

static cache_t open_cache(void **state)
{
    scene_t *scene = scene_open(state, 3);
    cache_t cache = {scene, scene_client(scene, 1), scene_client(scene, 2), scene_client(scene, 1), 0};
    cache.target_id = id_of(cache.target);
    assert_contains(cache.target, "SUBSCRIBE __redis__:invalidate", "subscribe");
    assert_contains(cache.tracker, "HELLO 3", "proto");
    assert_answer(cache.tracker, WITH_ID("CLIENT TRACKING ON REDIRECT #\r\nGET price", cache.target_id), OK "_\r\n");
    return cache;
}

static void invalidations_reach_another_node(void **state)
{
    const cache_t cache = open_cache(state);
    scene_pass(cache.scene, 20000);
    assert_answer(scene_client(cache.scene, 3), "SET price 1", OK);
    assert_heard(cache.target, PRICE);
    assert_answer(cache.writer, "FLUSHDB", OK);
    assert_heard(cache.target, FLUSH);
    assert_answer(cache.tracker,
                  WITH_ID("CLIENT TRACKING OFF\r\nMULTI\r\nCLIENT TRACKING ON BCAST PREFIX p REDIRECT #\r\nEXEC",
                          cache.target_id),
                  OK OK QUEUED "*1\r\n" OK);
    scene_pass(cache.scene, 20000);
    assert_answer(cache.writer, "SET other 1\r\nSET price 2", OK OK);
    assert_heard(cache.target, PRICE);
    assert_contains(cache.writer, WITH_ID("CLIENT TRACKING ON REDIRECT #", cache.target_id + 100), "does not exist");
}

static void a_tracker_that_leaves_does_not_disturb_its_target(void **state)
{
    const cache_t cache = open_cache(state);
    say(cache.tracker, "QUIT\r\n");
    say(cache.writer, WITH_ID("CLIENT TRACKING ON REDIRECT #\r\n", cache.target_id));
    scene_pass(cache.scene, 0);
    assert_int_equal(cake__run_on_loop(cache.writer->env, client_end, cache.writer), 0);
    scene_pass(cache.scene, 20000);
    assert_true(!cache.target->is_closed && cache.target->in.len == 0);
    assert_int_equal(scene_server(cache.scene, 2)->redirects.by_number.count, 0);
}

/* The keys are not lost in the network, but the receiver refuses them as it does when its queue is full. */
static void a_lost_invalidation_becomes_a_flush(void **state)
{
    const cache_t cache = open_cache(state);
    cake__buf_t *received = &scene_server(cache.scene, 2)->relay.received;
    received->max = 1;
    assert_answer(cache.writer, "SET price 1", OK);
    scene_pass(cache.scene, 200);
    received->max = 0;
    assert_heard(cache.target, FLUSH);
    assert_answer(cache.tracker, "GET price", "$1\r\n1\r\n");
    assert_answer(cache.writer, "SET price 2", OK);
    assert_heard(cache.target, PRICE);
}

static void a_partition_disconnects_the_target_and_warns_the_tracker(void **state)
{
    const cache_t cache = open_cache(state);
    cluster_cut_off(&cache.scene->cluster, 2, true);
    assert_true(client_wait(cache.target, client_is_closed));
    assert_heard(cache.tracker, WITH_ID(BROKEN, cache.target_id));
    assert_contains(cache.tracker, "CLIENT TRACKINGINFO", "broken_redirect");
}

static void the_end_of_the_trackers_node_disconnects_the_target(void **state)
{
    const cache_t cache = open_cache(state);
    cluster_stop(&cache.scene->cluster, 1);
    assert_true(client_wait(cache.target, client_is_closed));
}

static void a_tracker_learns_that_its_target_has_gone(void **state)
{
    const cache_t cache = open_cache(state);
    assert_answer(cache.target, "QUIT", OK);
    assert_heard(cache.tracker, WITH_ID(BROKEN, cache.target_id));
    assert_answer(cache.writer, "SET price 1", OK);
    assert_heard(cache.tracker, WITH_ID(BROKEN, cache.target_id));
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        ON_BOTH(invalidations_reach_another_node),
        IN_MEMORY(a_tracker_that_leaves_does_not_disturb_its_target),
        IN_MEMORY(a_lost_invalidation_becomes_a_flush),
        IN_MEMORY(a_partition_disconnects_the_target_and_warns_the_tracker),
        IN_MEMORY(the_end_of_the_trackers_node_disconnects_the_target),
        IN_MEMORY(a_tracker_learns_that_its_target_has_gone),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
