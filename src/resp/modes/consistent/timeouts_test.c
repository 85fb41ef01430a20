/* These tests let requests to shards time out at moments that the random faults of the simulator hit too rarely. */
#include "resp/modes/consistent/routes_test.h"

#define TIMEOUT_MS 200u

static size_t count_commit_records(const site_t *site)
{
    return cake__records_count(shard_led_by(site, 1, 1)->runner->shard_state.dataset, CAKE__COMMIT_RECORDS);
}

static bool is_deciding(void *site)
{
    return count_commit_records(site) > 0;
}

static void delay_messages_to_node_1(site_t *site, uint64_t delay_ms)
{
    for (uint32_t id = 2; id <= NODES; id++)
        cake__world_slow_link(site->test.voting.cluster.world, id, 1, delay_ms * CAKE_NS_PER_MS);
}

static void assert_values(site_t *site, test_key_t first, test_key_t second, const char *reply)
{
    test_pipeline_t *read = new_pipeline(site);
    queue_command(read, "MGET %s %s", first.text, second.text);
    assert_replies(site, read, reply);
}

static void commands_with_an_unknown_outcome_are_not_sent_again(void **state)
{
    site_t site;
    open_shards(&site);
    const test_key_t first = key_on(&site, 1, 0), second = key_on(&site, 1, 1);
    test_pipeline_t *pipeline = new_pipeline(&site);
    queue_command(pipeline, "GET %s", key_on(&site, 2, 0).text); /* This reply gives the other commands new time. */
    queue_command(pipeline, "INCR %s", first.text);
    queue_command(pipeline, "INCR %s", second.text);
    pipeline->item.has_slot_order = true;
    site.test.nodes[2].wal.refusing.err = site.test.nodes[3].wal.refusing.err = CAKE_EIO;
    start_pipeline(pipeline);
    wait_ms(&site.test, pipeline->consistent->groups->options.timeout_ms + 500);
    site.test.nodes[2].wal.refusing.err = site.test.nodes[3].wal.refusing.err = 0;
    wait_ms(&site.test, 15000);
    assert_replies(&site, pipeline, "$-1;failed;failed;");
    assert_values(&site, first, second, "*2$11$11;");
    test_close(&site.test);
}

/* Node 1 stops waiting before the lock is overdue, and before the other nodes would elect new leaders. */
static void a_decision_that_commits_after_its_timeout_applies_to_all_shards(void **state)
{
    site_t site;
    open_shards(&site);
    consistent_of(&site, 1)->groups->options.timeout_ms = TIMEOUT_MS;
    const test_key_t first = key_on(&site, 1, 0), second = key_on(&site, 2, 0);
    test_pipeline_t *pipeline = new_pipeline(&site);
    queue_command(pipeline, "MSET %s a %s b", first.text, second.text);
    queue_command(pipeline, "INCR %s", key_on(&site, 1, 1).text);
    start_pipeline(pipeline);
    assert_true(cake__world_run_until(site.test.voting.cluster.world, is_deciding, &site, CAKE_NEVER));
    delay_messages_to_node_1(&site, TIMEOUT_MS + 100);
    (void)finish_pipeline(&site, pipeline);
    delay_messages_to_node_1(&site, 0);
    wait_ms(&site.test, 15000);
    assert_replies(&site, pipeline, "failed;failed;");
    assert_values(&site, first, second, "*2$1a$1b;");
    test_close(&site.test);
}

/* The test plays a coordinator. A participant that found no record later would abort its part of the transaction. */
static void a_commit_record_stays_until_every_participant_has_committed(void **state)
{
    enum { SILENT_SHARD = 99 };
    site_t site;
    open_shards(&site);
    cake__shard_t *decider = shard_led_by(&site, 1, 1);
    const uint16_t participants[] = {shard_led_by(&site, 2, 1)->number, SILENT_SHARD};
    for (size_t i = 0; i < CAKE_COUNT_OF(participants); i++) {
        uint8_t others[2];
        cake__store_le(others, participants[i], sizeof others);
        const cake__envelope_t decision = {CAKE__VERB_DECIDE, .id = 1 + i, .fence = decider->fence,
                                           .data = {others, sizeof others}};
        assert_int_equal(call_shard(&site, decider, decision, "").refusal, CAKE__ACCEPTED);
        wait_ms(&site.test, 40000);
        assert_int_equal(count_commit_records(&site), participants[i] == SILENT_SHARD);
    }
    test_close(&site.test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(commands_with_an_unknown_outcome_are_not_sent_again),
        cmocka_unit_test(a_decision_that_commits_after_its_timeout_applies_to_all_shards),
        cmocka_unit_test(a_commit_record_stays_until_every_participant_has_committed),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
