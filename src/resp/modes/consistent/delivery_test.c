/* These tests script histories in which the simulator once found that a request or a message was not delivered.
 * ctest: no-tsan: the simulated cluster has no threads */
#include "resp/server/scene_test.h"
#include "resp/modes/consistent/site_test.h"
#include "resp/session/events.h"

/* The push is the last write of a client, so no later effects reveal the gap. */
static void a_node_without_a_replica_notices_effects_that_it_has_missed(void **state)
{
    site_t site = {0};
    client_t worker;
    open_with_two_replicas(&site);
    client_open(&worker, &site.test.voting.cluster, 3);
    say(&worker, "BLPOP jobs 0\r\n");
    wait_ms(&site.test, 1000);
    cluster_cut_off(&site.test.voting.cluster, 3, true);
    wait_ms(&site.test, 3000);
    assert_reply(&site, 1, "RPUSH jobs a\r\n", ":1\r\n");
    cluster_cut_off(&site.test.voting.cluster, 3, false);
    wait_ms(&site.test, 10000);
    assert_reply(&site, 1, "LLEN jobs\r\n", ":0\r\n");
    client_close(&worker);
    test_close(&site.test);
}

/* The node without a replica notices neither election, and still names the first term in its request. */
static void a_node_without_a_replica_learns_the_new_term_of_its_leader(void **state)
{
    site_t site = {0};
    open_with_two_replicas(&site);
    assert_reply(&site, 3, "INCR n\r\n", ":1\r\n");
    assert_null(redis_group_on(&site, 3)->replica);
    lead_from(&site, 2);
    lead_from(&site, 1);
    assert_reply(&site, 3, "INCR n\r\n", ":2\r\n");
    test_close(&site.test);
}

/* Runs a push against an empty dataset. Returns whether its effects include the write. */
static bool push_with_event(cake__runner_t *runner)
{
    cake__dataset_t *dataset = cake__dataset_new(&cake__libc_alloc);
    cake__buf_t item = {.alloc = &cake__libc_alloc}, result = item, effects = item;
    bool has_write = false, has_message = false;
    cake__item_encode(&(cake__item_t){CAKE__ITEM_COMMANDS, .protocol = 2, .body = S("RPUSH list x\r\n")}, &item);
    (void)cake__runner_execute(runner, &(cake__execution_t){dataset, cake__buf_slice(&item),
                                                            .batch_bytes = CAKE__GROUP_BATCH_BYTES, .is_first = true,
                                                            .result = &result, .effects = &effects});
    cake__reader_t reader = cake__reader(effects.data, effects.len);
    for (cake__effect_t effect = {0}; cake__effect_read(&reader, &effect);) {
        has_write |= effect.type == CAKE__EFFECT_PUT;
        has_message |= effect.type == CAKE__EFFECT_MESSAGE;
    }
    assert_int_equal(has_write, has_message);
    cake__buf_free(&item);
    cake__buf_free(&result);
    cake__buf_free(&effects);
    cake__dataset_free(dataset);
    return has_write;
}

/* Each round fails a later allocation of a new runner, until the runner needs fewer allocations. */
static void a_write_does_not_commit_without_its_keyspace_event(void **state)
{
    site_t site = {0};
    unsigned events;
    open_site(&site);
    assert_true(cake__events_read(S("Kl"), &events));
    cake__host_t *host = cake__world_host(site.test.voting.cluster.world, 1);
    cake__heap_stats_t heap = {0};
    for (uint64_t nth = 1; heap.failed == nth - 1; nth++) {
        cake__runner_t *runner = cake__shard_new_runner(&server_on(&site, 1)->consistent.home);
        runner->defaults[CAKE__SETTING_EVENTS] = events;
        cake__host_fail_alloc(host, nth, false);
        const bool has_written = push_with_event(runner);
        cake__host_fail_alloc(host, 0, false);
        cake__host_heap_stats(host, &heap);
        assert_true(has_written || heap.failed == nth);
        cake__runner_free(runner);
    }
    test_close(&site.test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_node_without_a_replica_learns_the_new_term_of_its_leader),
        cmocka_unit_test(a_node_without_a_replica_notices_effects_that_it_has_missed),
        cmocka_unit_test(a_write_does_not_commit_without_its_keyspace_event),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
