/* These tests check the order of pipelines on three shards, and the shared locks and shared bundles that keep it cheap.
 * ctest: no-tsan: the simulated cluster has no threads */
#include "resp/server/scene_test.h"
#include "node/features.h"
#include "resp/modes/consistent/locks_test.h"
#include "resp/modes/consistent/routing/route_parts.h"
#include "store/frontend.h"

/* The first write of a pipeline meets a lock. Returns whether the last write, on another shard, overtakes it. */
static bool is_overtaken(site_t *site, test_pipeline_t *pipeline, unsigned count)
{
    char command[64];
    const cake__dataset_t *dataset = shard_led_by(site, 3, 3)->runner->shard_state.dataset;
    const test_key_t last = key_on(site, 3, count);
    (void)lock_key(site, 2, key_on(site, 2, 0));
    for (unsigned i = 0; i + 1 < count; i++)
        queue_command(pipeline, "SET %s 1", key_on(site, 2 - (int)(i % 2), i).text);
    queue_command(pipeline, "SET %s 1", last.text);
    start_pipeline(pipeline);
    wait_ms(&site->test, 3000);
    const bool has_run = cake__dataset_find(dataset, 0, S(last.text)) != NULL;
    (void)end_lock(site, 2, CAKE__VERB_ABORT);
    (void)finish_pipeline(site, pipeline);
    assert_true(pipeline->count == count && strstr(pipeline->replies, "failed") == NULL);
    free_pipeline(pipeline);
    (void)snprintf(command, sizeof command, "DEL %s\r\n", last.text);
    (void)call_shard(site, shard_led_by(site, 3, 1), (cake__envelope_t){CAKE__VERB_RUN}, command);
    return has_run;
}

static void units_on_different_shards_keep_their_order_by_default(void **state)
{
    site_t site;
    open_shards(&site);
    for (unsigned count = 2; count <= 8; count += 6) {
        assert_false(is_overtaken(&site, new_pipeline(&site), count));
        test_pipeline_t *bulk = new_pipeline(&site);
        bulk->item.has_slot_order = true;
        assert_true(is_overtaken(&site, bulk, count));
    }
    test_close(&site.test);
}

static void a_connection_overrides_the_order_of_its_user(void **state)
{
    site_t site;
    client_t client;
    open_shards(&site);
    client_open(&client, &site.test.voting.cluster, 1);
    assert_answer(&client, "CLIENT PIPELINE-ORDER", "$10\r\nconnection\r\n");
    assert_answer(&client, "ACL SETUSER default pipeline-order=slot", OK);
    assert_answer(&client, "CLIENT PIPELINE-ORDER", "$4\r\nslot\r\n");
    assert_answer(&client, "ACL LIST", "*1\r\n$54\r\nuser default on nopass pipeline-order=slot ~* &* +@all\r\n");
    assert_answer(&client, "CLIENT PIPELINE-ORDER any", "-ERR the order must be CONNECTION or SLOT\r\n");
    assert_answer(&client, "CLIENT PIPELINE-ORDER connection", OK);
    assert_answer(&client, "CLIENT PIPELINE-ORDER", "$10\r\nconnection\r\n");
    assert_answer(&client, "RESET", "+RESET\r\n");
    assert_answer(&client, "CLIENT PIPELINE-ORDER", "$4\r\nslot\r\n");
    client_close(&client);
    test_close(&site.test);
}

static cake__shard_refusal_t try_command(site_t *site, cake__envelope_t envelope, const char *name, test_key_t key)
{
    char command[64];
    (void)snprintf(command, sizeof command, "%s %s\r\n", name, key.text);
    envelope.patience_ms = 60000;
    return call_shard(site, shard_led_by(site, 2, 1), envelope, command).refusal;
}

static void transactions_share_the_lock_of_a_key_that_they_only_read(void **state)
{
    const cake__envelope_t run = {CAKE__VERB_RUN}, first = {CAKE__VERB_PREPARE, .id = LOCK_ID};
    const cake__envelope_t second = {CAKE__VERB_PREPARE, .id = 8}, third = {CAKE__VERB_PREPARE, .id = 9};
    site_t site;
    open_shards(&site);
    const test_key_t key = key_on(&site, 2, 0);
    assert_int_equal(try_command(&site, first, "GET", key), CAKE__ACCEPTED);
    assert_int_equal(try_command(&site, second, "DEL", key), CAKE__ACCEPTED); /* The key is missing. */
    assert_int_equal(try_command(&site, run, "GET", key), CAKE__ACCEPTED);
    assert_int_equal(try_command(&site, third, "INCR", key), CAKE__REFUSED_LOCKED);
    (void)call_shard(&site, shard_led_by(&site, 2, 1), (cake__envelope_t){CAKE__VERB_ABORT, .id = second.id}, "");
    assert_int_equal(try_command(&site, run, "INCR", key), CAKE__REFUSED_LOCKED);
    consistent_of(&site, 2)->store->node->version.features &= ~(UINT64_C(1) << CAKE__FEATURE_SHARED_LOCKS);
    assert_int_equal(try_command(&site, second, "GET", key), CAKE__REFUSED_LOCKED);
    (void)end_lock(&site, 2, CAKE__VERB_ABORT);
    assert_int_equal(try_command(&site, run, "INCR", key), CAKE__ACCEPTED);
    test_close(&site.test);
}

/* The deletion of so many expired fields would have to precede the read, but the lock forbids it. */
static void a_read_waits_for_the_shared_lock_of_an_expired_hash(void **state)
{
    site_t site;
    char command[64];
    open_shards(&site);
    const test_key_t key = key_on(&site, 2, 0);
    shard_led_by(&site, 2, 2)->runner->keys_per_unit = 1;
    test_pipeline_t *pipeline = new_pipeline(&site);
    for (unsigned field = 0; field < 20; field++)
        queue_command(pipeline, "HSETEX %s PX 500 FIELDS 1 %u 1", key.text, field);
    (void)finish_pipeline(&site, pipeline);
    free_pipeline(pipeline);
    assert_int_equal(try_command(&site, (cake__envelope_t){CAKE__VERB_PREPARE, .id = LOCK_ID}, "HLEN", key),
                     CAKE__ACCEPTED);
    wait_ms(&site.test, 600);
    (void)snprintf(command, sizeof command, "HLEN %s\r\n", key.text);
    test_envelope_t read = {shard_led_by(&site, 2, 1), {CAKE__VERB_RUN}, command};
    cake_post_t post = {.fn = post_envelope, .arg = &read};
    read.shard->consistent->store->env->ops->post(read.shard->consistent->store->env, &post);
    wait_ms(&site.test, 100);
    assert_true(read.is_done && read.verdict.refusal == CAKE__REFUSED_LOCKED);
    test_close(&site.test);
}

static void the_new_keys_of_a_bundle_count_as_used(void **state)
{
    site_t site;
    open_shards(&site);
    test_pipeline_t *writes = new_pipeline(&site), *reads = new_pipeline(&site);
    for (int id = 1; id <= NODES; id++) {
        queue_command(writes, "SET %s 1", key_on(&site, id, 0).text);
        queue_command(reads, "OBJECT IDLETIME %s", key_on(&site, id, 0).text);
    }
    assert_replies(&site, writes, "+OK;+OK;+OK;");
    (void)finish_pipeline(&site, reads);
    assert_int_equal(strlen(reads->replies), strlen(":0;:0;:0;"));
    free_pipeline(reads);
    test_close(&site.test);
}

/* Each pipeline increments the same key of node 2. With locks on that key, they would need three round trips each. */
static void pipelines_on_the_same_shards_share_a_bundle(void **state)
{
    enum { COUNT = 12 };
    site_t site;
    test_pipeline_t *pipelines[COUNT];
    uint64_t ms = 0;
    open_shards(&site);
    move_nodes_apart(&site);
    for (unsigned i = 0; i < COUNT; i++) {
        pipelines[i] = new_pipeline(&site);
        for (int id = 1; id <= NODES; id++)
            queue_command(pipelines[i], "INCR %s", key_on(&site, id, id == 2 ? 0 : i).text);
        start_pipeline(pipelines[i]);
    }
    for (bool is_shared = false; !is_shared; ms++) {
        wait_ms(&site.test, 1);
        assert_true(ms < COUNT * ROUND_TRIP_MS);
        for (unsigned i = 0; i < COUNT; i++)
            is_shared |= !pipelines[i]->is_done && pipelines[i]->route->next_member != NULL;
    }
    for (unsigned i = 0; i < COUNT; i++) {
        ms += finish_pipeline(&site, pipelines[i]);
        assert_null(strstr(pipelines[i]->replies, "failed"));
        free_pipeline(pipelines[i]);
    }
    assert_in_range(ms / ROUND_TRIP_MS, 1, COUNT);
    test_close(&site.test);
}

/* The first pipeline runs alone. The next two share a bundle, in which only the second one needs the locked key. */
static void a_shared_bundle_gives_each_pipeline_its_own_outcome(void **state)
{
    site_t site;
    test_pipeline_t *pipelines[3];
    open_shards(&site);
    for (unsigned has_lock = 0; has_lock <= 1; has_lock++) {
        if (has_lock)
            (void)lock_key(&site, 2, key_on(&site, 2, 4));
        for (unsigned i = 0; i < CAKE_COUNT_OF(pipelines); i++) {
            pipelines[i] = new_pipeline(&site);
            for (int id = 1; id <= NODES; id++)
                queue_command(pipelines[i], "INCRBY %s %u", key_on(&site, id, 3 * has_lock + i).text, 10 * i + id);
            start_pipeline(pipelines[i]);
        }
        assert_replies(&site, pipelines[0], ":1;:2;:3;");
        assert_in_range(finish_pipeline(&site, pipelines[2]), 0, 500);
        assert_replies(&site, pipelines[2], ":21;:22;:23;");
        assert_int_equal(pipelines[1]->is_done, !has_lock);
        assert_true(!has_lock || !pipelines[1]->route->shares_bundles);
        (void)end_lock(&site, 2, CAKE__VERB_ABORT);
        assert_replies(&site, pipelines[1], ":11;:12;:13;");
    }
    test_close(&site.test);
}

/* The last pipeline uses RESP3. */
static void pipelines_of_different_sessions_share_no_bundle(void **state)
{
    site_t site;
    test_pipeline_t *pipelines[3];
    open_shards(&site);
    for (unsigned i = 0; i < CAKE_COUNT_OF(pipelines); i++) {
        pipelines[i] = new_pipeline(&site);
        pipelines[i]->item.protocol = i == 2 ? 3 : 2;
        for (int id = 1; id <= NODES; id++)
            queue_command(pipelines[i], "GETSET %s 1", key_on(&site, id, i).text);
        start_pipeline(pipelines[i]);
    }
    for (unsigned i = 0; i < CAKE_COUNT_OF(pipelines); i++)
        assert_replies(&site, pipelines[i], i == 2 ? "_;_;_;" : "$-1;$-1;$-1;");
    test_close(&site.test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(units_on_different_shards_keep_their_order_by_default),
        cmocka_unit_test(a_connection_overrides_the_order_of_its_user),
        cmocka_unit_test(transactions_share_the_lock_of_a_key_that_they_only_read),
        cmocka_unit_test(a_read_waits_for_the_shared_lock_of_an_expired_hash),
        cmocka_unit_test(the_new_keys_of_a_bundle_count_as_used),
        cmocka_unit_test(pipelines_on_the_same_shards_share_a_bundle),
        cmocka_unit_test(a_shared_bundle_gives_each_pipeline_its_own_outcome),
        cmocka_unit_test(pipelines_of_different_sessions_share_no_bundle),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
