/* These tests check that all shards of a transaction use the same time. */
#include "resp/modes/consistent/cross_shard_test.h"

static void all_shards_use_the_same_time(void **state)
{
    static const char compare[] = "return R('PEXPIRETIME',own)-R('PEXPIRETIME',far)";
    fixture_t fixture;
    open_fixture(&fixture);
    move_nodes_apart(&fixture.site);
    assert_script(&fixture, "R('SET',own,1,'PX',9000) return R('SET',far,1,'PX',9000)", "+OK;");
    assert_script(&fixture, compare, ":0;");
    test_pipeline_t *pipeline = new_pipeline(&fixture.site);
    queue_command(pipeline, "MULTI");
    queue_command(pipeline, "PEXPIRE %s 9000", fixture.own.text);
    queue_command(pipeline, "PEXPIRE %s 9000", fixture.far.text);
    queue_command(pipeline, "EXEC");
    assert_replies(&fixture.site, pipeline, "*2:1:1;");
    assert_script(&fixture, compare, ":0;");
    close_fixture(&fixture);
}

static void a_delay_does_not_change_the_shared_time(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    cake__world_slow_link(fixture.site.test.voting.cluster.world, 1, 3, 1200 * CAKE_NS_PER_MS);
    assert_script(&fixture, "R('SET',own,1,'EX',90) return R('SET',far,1,'EX',90)", "+OK;");
    move_nodes_apart(&fixture.site);
    assert_script(&fixture, "return R('PEXPIRETIME',own)-R('PEXPIRETIME',far)", ":0;");
    close_fixture(&fixture);
}

static void a_clock_that_is_ahead_does_not_fail_a_script(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    cake__host_jump_clock(fixture.site.test.voting.cluster.members[3].host, 1500);
    assert_script(&fixture, "R('INCR',own) return R('INCR',far)", ":1;");
    assert_in_range(fixture.rounds, 2, 3);
    close_fixture(&fixture);
}

static cake__shard_refusal_t read_as_of(fixture_t *fixture, test_key_t key, int64_t from_now_ms)
{
    char command[64];
    const uint64_t now_ms = cake__wall_ms(consistent_of(&fixture->site, 1)->store->env);
    const cake__envelope_t envelope = {CAKE__VERB_RUN, CAKE__IS_TIMED, .begun_ms = now_ms,
                                       .clock_ms = now_ms + (uint64_t)from_now_ms};
    (void)snprintf(command, sizeof command, "GET %s\r\n", key.text);
    return call_shard(&fixture->site, shard_led_by(&fixture->site, 3, 1), envelope, command).refusal;
}

static void a_shard_refuses_a_time_before_an_expiry_and_ignores_a_wrong_clock(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    assert_script(&fixture, "return R('SET',far,1,'PX',100)", "+OK;");
    wait_ms(&fixture.site.test, 400);
    assert_int_equal(read_as_of(&fixture, fixture.far, 0), CAKE__ACCEPTED);
    assert_int_equal(read_as_of(&fixture, fixture.far, -500), CAKE__REFUSED_CHANGED);
    assert_int_equal(read_as_of(&fixture, fixture.other, -500), CAKE__ACCEPTED);
    assert_script(&fixture, "return R('SET',far,1,'EX',60)", "+OK;");
    assert_int_equal(read_as_of(&fixture, fixture.far, 3600000), CAKE__ACCEPTED);
    assert_script(&fixture, "return R('EXISTS',far)", ":1;");
    close_fixture(&fixture);
}

/* The client of the lock uses the time of node 3, and the reader that of node 1. */
static void a_clock_that_is_ahead_expires_no_lock_early(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    cake__host_jump_clock(fixture.site.test.voting.cluster.members[1].host, 900);
    for (unsigned ttl_ms = 30; ttl_ms <= 850; ttl_ms += 820) {
        test_pipeline_t *pipeline = new_pipeline(&fixture.site);
        queue_command(pipeline, "SET %s held PX %u", fixture.far.text, ttl_ms);
        assert_replies(&fixture.site, pipeline, "+OK;");
        queue_command(pipeline = new_pipeline(&fixture.site), "MGET %s %s", fixture.far.text, fixture.own.text);
        const uint64_t waited_ms = finish_pipeline(&fixture.site, pipeline);
        assert_true(ttl_ms == 850 || waited_ms >= 20);
        assert_replies(&fixture.site, pipeline, ttl_ms == 850 ? "*2$4held$-1;" : "*2$-1$-1;");
    }
    close_fixture(&fixture);
}

static void expiries_refuse_no_other_keys_and_none_is_forgotten(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    assert_script(&fixture, "for i=1,4000 do R('SET','{'..far..'}'..i,1,'PX',100) end return 1", ":1;");
    wait_ms(&fixture.site.test, 400);
    for (unsigned i = 0; i < 50; i++)
        assert_int_equal(read_as_of(&fixture, key_on(&fixture.site, 3, i), -700), CAKE__ACCEPTED);

    assert_script(&fixture, "return R('SET',far,1,'PX',1)", "+OK;");
    wait_ms(&fixture.site.test, 200);
    cake__runner_t *runner = shard_led_by(&fixture.site, 3, 3)->runner;
    for (uint64_t i = 0; i < 200000; i++)
        cake__expiries_note(runner, cake__slice(&i, sizeof i));
    assert_int_equal(read_as_of(&fixture, fixture.far, -500), CAKE__REFUSED_CHANGED);
    close_fixture(&fixture);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(all_shards_use_the_same_time),
        cmocka_unit_test(a_delay_does_not_change_the_shared_time),
        cmocka_unit_test(a_clock_that_is_ahead_does_not_fail_a_script),
        cmocka_unit_test(a_shard_refuses_a_time_before_an_expiry_and_ignores_a_wrong_clock),
        cmocka_unit_test(a_clock_that_is_ahead_expires_no_lock_early),
        cmocka_unit_test(expiries_refuse_no_other_keys_and_none_is_forgotten),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
