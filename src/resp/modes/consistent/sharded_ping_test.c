/* These tests check what the PING of a caching client waits for in a sharded database. */
#include "resp/modes/consistent/routes_test.h"

/* The transaction may have been acknowledged. Its invalidations follow only its commit, which is late here. */
static void a_ping_waits_for_a_prepared_write(void **state)
{
    site_t site;
    char command[32];
    open_shards(&site);
    cake__shard_t *shard = shard_led_by(&site, 3, 1);
    const cake__envelope_t prepare = {CAKE__VERB_PREPARE, .id = 7, .patience_ms = 4000};
    (void)snprintf(command, sizeof command, "INCR %s\r\n", key_on(&site, 3, 0).text);
    assert_int_equal(call_shard(&site, shard, prepare, command).refusal, CAKE__ACCEPTED);
    test_pipeline_t *pipeline = new_pipeline(&site);
    pipeline->sees_all_shards = true;
    queue_command(pipeline, "GET %s", key_on(&site, 1, 0).text);
    queue_command(pipeline, "GET %s", key_on(&site, 2, 0).text);
    start_pipeline(pipeline);
    wait_ms(&site.test, 300);
    assert_false(pipeline->is_done);
    assert_true(call_shard(&site, shard, (cake__envelope_t){CAKE__VERB_COMMIT, .id = 7}, "").held_locks);
    assert_in_range(finish_pipeline(&site, pipeline), 0, 100);
    assert_replies(&site, pipeline, "$-1;$-1;");

    assert_int_equal(call_shard(&site, shard, prepare, command).refusal, CAKE__ACCEPTED);
    (pipeline = new_pipeline(&site))->sees_all_shards = true;
    queue_command(pipeline, "GET %s", key_on(&site, 1, 0).text);
    queue_command(pipeline, "GET %s", key_on(&site, 2, 0).text);
    assert_in_range(finish_pipeline(&site, pipeline), 1000, 1100);
    assert_replies(&site, pipeline, "$-1;$-1;");
    test_close(&site.test);
}

static void post_both(void *calls)
{
    post_envelope(calls);
    post_envelope((test_envelope_t *)calls + 1);
}

/* The node of the caching client has also run the transaction, so its commit and the PING share one request. */
static void a_ping_covers_a_commit_in_its_own_request(void **state)
{
    site_t site;
    char command[32];
    open_shards(&site);
    cake__shard_t *shard = shard_led_by(&site, 3, 1);
    const cake__envelope_t prepare = {CAKE__VERB_PREPARE, .id = 7, .patience_ms = 4000};
    (void)snprintf(command, sizeof command, "INCR %s\r\n", key_on(&site, 3, 0).text);
    assert_int_equal(call_shard(&site, shard, prepare, command).refusal, CAKE__ACCEPTED);
    test_envelope_t calls[] = {{shard, {CAKE__VERB_COMMIT, .id = 7}, ""},
                               {shard, {CAKE__VERB_RUN, .flags = CAKE__FOLLOWS_WRITES}, ""}};
    cake_post_t post = {.fn = post_both, .arg = calls};
    shard->consistent->store->env->ops->post(shard->consistent->store->env, &post);
    wait_ms(&site.test, 50);
    assert_true(calls[0].verdict.held_locks && calls[1].is_done);
    assert_int_equal(calls[1].verdict.number, shard->noted);
    test_close(&site.test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(a_ping_waits_for_a_prepared_write),
                                       cmocka_unit_test(a_ping_covers_a_commit_in_its_own_request)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
