/* These tests cover the scripts whose rounds do not pay (routing/exclusive_run.h).
 * ctest: no-tsan: the simulated cluster has no threads */
#include "group/peers.h"
#include "resp/modes/consistent/cross_shard_test.h"
#include "resp/modes/consistent/node/busy.h"

#define CHAIN   "local k,n=1,0 while k do k=R('GET',k) n=n+1 end "
#define COUNT   "for i=1,99 do R('INCR',own) R('INCR',far) end return 1"
#define NOT_RUN "-NOREPLICAS the command has not run, bec;"
#define ENDLESS "R('INCR',far) while true do R('INCR',own) R('SET',far,os.clock()) end"

static cake__sharding_t *sharding_of(const fixture_t *fixture)
{
    return &consistent_of(&fixture->site, 1)->sharding;
}

/* Each unit with a host then gets its exclusive run after one report. */
static void open_impatient_fixture(fixture_t *fixture)
{
    open_fixture(fixture);
    sharding_of(fixture)->poor_rounds_max = 0;
}

static uint64_t count_runs(const fixture_t *fixture)
{
    uint64_t runs = 0;
    for (size_t i = 0; i < CAKE__STOPS; i++)
        runs += sharding_of(fixture)->stops[i].runs;
    return runs;
}

/* Returns when the shard that this node leads has sent a few messages. */
static void await_dialog(fixture_t *fixture, int id)
{
    while (!shard_led_by(&fixture->site, id, id)->executor.is_busy || state_on(fixture, id)->dialog.sequence < 5)
        wait_ms(&fixture->site.test, 1);
}

static void a_chain_of_calls_runs_once(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    assert_script(&fixture, "for i=1,400 do R('SET',i,i+1) end return 1", ":1;");
    assert_int_equal(count_runs(&fixture), 0);
    assert_script(&fixture, "R('INCR',own) " CHAIN "return R('INCRBY',far,n)", ":401;");
    assert_in_range(fixture.rounds, CAKE__POOR_ROUNDS, CAKE__POOR_ROUNDS + 8);
    assert_int_equal(count_runs(&fixture), 1);
    assert_int_equal(strlen(sharding_of(&fixture)->stops[0].name), 40);
    assert_script(&fixture, "return R('MGET',own,far)", "*2$11$3401;");
    close_fixture(&fixture);
}

static void rounds_that_pay_continue(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    assert_script(&fixture, "for i=1,50 do R('HSET',far,i,i+1) end return 1", ":1;");
    cake__host_slow(cake__world_host(fixture.site.test.voting.cluster.world, 2), CAKE_NS_PER_MS);
    assert_script(
        &fixture,
        "local k=1 while k do k=R('HGET',far,k) for i=1,4 do R('HGET',other,k or 0) R('DEL',own) R('DEL',own) end end",
        "$-1;");
    assert_true(fixture.rounds >= 50);
    assert_int_equal(count_runs(&fixture), 0);
    close_fixture(&fixture);
}

static void many_independent_calls_stay_in_their_rounds(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    assert_script(&fixture, "for i=1,80 do R('SET',i,i+1) end return 1", ":1;");
    assert_script(&fixture, CHAIN "for i=1,9000 do R('SET','k'..i,i) end return n", ":81;");
    assert_true(fixture.rounds > CAKE__POOR_ROUNDS + 8);
    assert_int_equal(count_runs(&fixture), 0);
    close_fixture(&fixture);
}

/* A guess never passes SCAN, so no report shows the deletions before the loop has ended. */
static void independent_calls_after_a_chain_return_to_the_rounds(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    assert_script(&fixture, "for i=1,20000 do R('SET',i,i) end return 1", ":1;");
    assert_script(&fixture,
                  "local c,t='0',{} repeat local p=R('SCAN',c,'COUNT',150) c,t[#t+1]=p[1],p[2] until c=='0' "
                  "for _,p in ipairs(t) do for _,k in ipairs(p) do R('DEL',k) end end",
                  "$-1;");
    assert_int_equal(count_runs(&fixture), 1);
    assert_script(&fixture, "return R('DBSIZE')", ":0;");
    close_fixture(&fixture);
}

/* Another shard gets slightly more calls than the host, which does not justify a second series of rounds. */
static void a_wide_script_keeps_its_host(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    assert_script(&fixture, "for i=1,60 do R('SET',i,i+1) end return 1", ":1;");
    test_pipeline_t *pipeline = start_script(&fixture, "R('GET',own) for i=1,3 do R('GET',far) end " CHAIN "return n");
    for (; !pipeline->is_done; wait_ms(&fixture.site.test, 1))
        assert_true(pipeline->route == NULL || !pipeline->route->hosting.has_moved);
    finish(&fixture, pipeline, ":61;");
    close_fixture(&fixture);
}

static void a_script_need_not_be_deterministic(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    assert_script(&fixture, "local t=tostring(os.clock()) R('SET',own,t) return R('SET',far,t)", "+OK;");
    assert_int_equal(count_runs(&fixture), 1);
    assert_script(&fixture, "return R('GET',own)==R('GET',far)", ":1;");
    close_fixture(&fixture);
}

static void a_scan_sees_the_changes_of_its_own_run(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    assert_script(&fixture, "for i=1,600 do R('SET',i,i) end return 1", ":1;");
    assert_script(&fixture,
                  "local c='0' repeat local p=R('SCAN',c,'COUNT',2) c=p[1] for _,k in ipairs(p[2]) do R('DEL',k) end "
                  "until c=='0' return R('DBSIZE')",
                  ":0;");
    assert_int_equal(count_runs(&fixture), 1);
    assert_script(&fixture, "return R('DBSIZE')", ":0;");
    close_fixture(&fixture);
}

static void large_calls_and_results_travel_in_pieces(void **state)
{
    fixture_t fixture;
    open_impatient_fixture(&fixture);
    assert_script(&fixture, "local v=string.rep('abcdefg',150000) R('SET',far,v) R('INCR',own) return R('GET',far)==v",
                  ":1;");
    assert_int_equal(count_runs(&fixture), 1);
    assert_true(state_on(&fixture, 3)->dialog.sequence > 8);
    close_fixture(&fixture);
}

static void the_results_of_a_run_are_limited(void **state)
{
    fixture_t fixture;
    open_impatient_fixture(&fixture);
    assert_script(&fixture, "R('INCR',own) return R('SETRANGE',far,8000000,'x')", ":8000001;");
    assert_script(&fixture, "R('INCR',own) for i=1,17 do R('GET',far) end",
                  "-ERR the command, script or transaction ;");
    assert_script(&fixture, "return R('GET',own)", "$11;");
    close_fixture(&fixture);
}

static void an_endless_script_reaches_its_time_limit(void **state)
{
    fixture_t fixture;
    open_impatient_fixture(&fixture);
    assert_script(&fixture, ENDLESS, "-ERR the script exceeded the time limit ;");
    assert_int_equal(count_runs(&fixture), 2); /* Only the first run has a budget. Node 1 has waited without a call. */
    assert_script(&fixture, "return R('EXISTS',own,far)", ":0;");
    close_fixture(&fixture);
}

static void a_slow_run_ends_at_the_timeout(void **state)
{
    fixture_t fixture;
    open_impatient_fixture(&fixture);
    consistent_of(&fixture.site, 1)->groups->options.timeout_ms = 2000;
    assert_script(&fixture, ENDLESS, NOT_RUN);
    assert_script(&fixture, "return R('EXISTS',own,far)", ":0;");
    close_fixture(&fixture);
}

/* The script finishes only a dozen rounds in its time. It has exceeded its sandbox, so no shard is to blame. */
static void a_heavy_script_is_blamed_for_its_timeout(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    assert_script(&fixture, "for i=1,99 do R('HSET',far,i,i+1) end return 1", ":1;");
    move_nodes_apart(&fixture.site);
    consistent_of(&fixture.site, 1)->groups->options.timeout_ms = 2200;
    test_pipeline_t *pipeline = start_script(&fixture, "local k=1 while k do R('INCR',own) k=R('HGET',far,k) end");
    await_transcript(&fixture, pipeline);
    pipeline->route->hosting.needs_locks = true;
    finish(&fixture, pipeline, "-ERR the command, script or transaction ;");
    assert_in_range(fixture.rounds, 8, 15);
    test_close(&fixture.site.test);
}

static void a_run_can_be_killed(void **state)
{
    fixture_t fixture;
    open_impatient_fixture(&fixture);
    test_pipeline_t *pipeline = start_script(&fixture, ENDLESS);
    await_dialog(&fixture, 3);
    cake__busy_kill_all(consistent_of(&fixture.site, 2));
    finish(&fixture, pipeline, "-ERR Script killed by user with SCRIPT K;");
    assert_script(&fixture, "return R('EXISTS',own,far)", ":0;");
    close_fixture(&fixture);
}

static void an_owner_that_cannot_prepare_fails_the_whole_run(void **state)
{
    fixture_t fixture;
    open_impatient_fixture(&fixture);
    assert_script(&fixture, "R('INCR',own) return R('SETRANGE',far,200000,'x')", ":200001;");
    shard_led_by(&fixture.site, 3, 3)->runner->defaults[CAKE__SETTING_MAX_MEMORY] = 100000;
    assert_script(&fixture, "R('INCR',own) return R('INCR',other)", "-OOM command not allowed when used memor;");
    assert_script(&fixture, "return R('MGET',own,other)", "*2$11$-1;");
    close_fixture(&fixture);
}

/* A client changes the key after the run has got its time, and before the owner has begun. */
static void a_run_reads_no_write_from_its_future(void **state)
{
    fixture_t fixture;
    direct_write_t write;
    char command[48];
    test_key_t value;
    open_impatient_fixture(&fixture);
    move_nodes_apart(&fixture.site);
    test_pipeline_t *pipeline =
        start_script(&fixture, "local t=R('TIME') R('INCR',own) return t[1]*1000+t[2]/1000>=(R('GET',far) or 0)+0");
    while (pipeline->route == NULL || pipeline->route->hosting.exclusivity.run == NULL)
        wait_ms(&fixture.site.test, 1);
    wait_ms(&fixture.site.test, ROUND_TRIP_MS / 4);
    (void)snprintf(command, sizeof command, "SET %s", fixture.far.text);
    (void)snprintf(value.text, sizeof value.text, "%llu",
                   (unsigned long long)cake__cluster_time_ms(consistent_of(&fixture.site, 3)->groups));
    start_direct_write(&fixture, &write, 3, command, value);
    finish(&fixture, pipeline, ":1;");
    assert_int_equal(count_runs(&fixture), 2);
    close_fixture(&fixture);
}

static void a_run_waits_for_the_time_of_its_node(void **state)
{
    fixture_t fixture;
    open_impatient_fixture(&fixture);
    cake_groups_t *groups = consistent_of(&fixture.site, 1)->groups;
    cake__cluster_time_t *time = &groups->peers->time;
    test_pipeline_t *pipeline = start_script(&fixture, "R('INCR',own) return R('INCR',far)");
    for (; !pipeline->is_done; wait_ms(&fixture.site.test, 1))
        time->goal_ms = time->epoch_ms = time->own_epoch_ms + 300;
    finish(&fixture, pipeline, ":1;");
    assert_in_range(count_runs(&fixture), 1, 2);
    close_fixture(&fixture);
}

static void a_unit_that_starts_again_undoes_the_run(void **state)
{
    fixture_t fixture;
    open_impatient_fixture(&fixture);
    test_pipeline_t *pipeline = start_script(&fixture, COUNT);
    await_dialog(&fixture, 3);
    state_on(&fixture, 3)->dialog.sequence = 0;
    finish(&fixture, pipeline, ":1;");
    assert_int_equal(count_runs(&fixture), 2);
    assert_script(&fixture, "return R('MGET',own,far)", "*2$299$299;");
    close_fixture(&fixture);
}

static void repeat_run_after_a_crash(int id)
{
    fixture_t fixture;
    open_impatient_fixture(&fixture);
    test_pipeline_t *pipeline = start_script(&fixture, COUNT);
    await_dialog(&fixture, id);
    crash_node(&fixture.site.test, id);
    finish(&fixture, pipeline, ":1;");
    assert_true(count_runs(&fixture) >= 2);
    assert_script(&fixture, "return R('MGET',own,far)", "*2$299$299;");
    test_close(&fixture.site.test);
}

static void a_run_is_repeated_if_its_host_fails(void **state)
{
    repeat_run_after_a_crash(2);
}

static void a_run_is_repeated_if_an_owner_fails(void **state)
{
    repeat_run_after_a_crash(3);
}

static void the_leaders_undo_the_run_of_a_silent_node(void **state)
{
    fixture_t fixture;
    open_impatient_fixture(&fixture);
    test_pipeline_t *pipeline = start_script(&fixture, ENDLESS);
    await_dialog(&fixture, 3);
    cake__host_t *host = cake__world_host(fixture.site.test.voting.cluster.world, 1);
    cake__host_pause(host);
    wait_ms(&fixture.site.test, CAKE__LOCK_PATIENCE_MS + 100);
    for (int id = 2; id <= NODES; id++) {
        const cake__dataset_t *dataset = cake__executor_state(&shard_led_by(&fixture.site, id, id)->executor);
        assert_non_null(dataset);
        assert_int_equal(dataset->dbs[0]->objects.count, 0);
    }
    cake__host_resume(host);
    (void)finish_pipeline(&fixture.site, pipeline);
    free_pipeline(pipeline);
    test_close(&fixture.site.test);
}

static void other_clients_run_between_many_runs(void **state)
{
    fixture_t fixture;
    test_pipeline_t *pipelines[30];
    open_impatient_fixture(&fixture);
    for (size_t i = 0; i < CAKE_COUNT_OF(pipelines); i++)
        pipelines[i] = start_script(&fixture, "for i=1,20 do R('GET',far) end R('INCR',own) R('DBSIZE')");
    await_dialog(&fixture, 3);
    const uint64_t runs = count_runs(&fixture);
    test_pipeline_t *write = new_pipeline(&fixture.site);
    write->consistent = consistent_of(&fixture.site, 3);
    queue_script(&fixture, write,
                 "R('DEL',own..1) R('PERSIST',own) return R('INCRBY',other,R('INCRBY',other,R('INCR',other)))");
    assert_replies(&fixture.site, write, ":4;");
    assert_in_range(count_runs(&fixture) - runs, 1, 3);
    for (size_t i = 0; i < CAKE_COUNT_OF(pipelines); i++)
        assert_replies(&fixture.site, pipelines[i], "$-1;");
    assert_script(&fixture, "return R('GET',own)", "$230;");
    close_fixture(&fixture);
}

static void the_runs_of_all_nodes_take_turns(void **state)
{
    fixture_t fixture;
    test_pipeline_t *pipelines[3 * NODES];
    open_fixture(&fixture);
    for (size_t i = 0; i < CAKE_COUNT_OF(pipelines); i++) {
        pipelines[i] = new_pipeline(&fixture.site);
        pipelines[i]->consistent = consistent_of(&fixture.site, 1 + (int)i % NODES);
        pipelines[i]->consistent->sharding.poor_rounds_max = 0;
        queue_script(&fixture, pipelines[i], "R('SET',far,R('INCR',own)+(R('GET',far) or 0))");
        start_pipeline(pipelines[i]);
    }
    for (size_t i = 0; i < CAKE_COUNT_OF(pipelines); i++)
        assert_replies(&fixture.site, pipelines[i], "$-1;");
    assert_script(&fixture, "return R('GET',far)", "$245;");
    close_fixture(&fixture);
}

static void a_script_that_waits_too_long_for_its_turn_says_so(void **state)
{
    fixture_t fixture;
    cake__routing_t holder;
    open_impatient_fixture(&fixture);
    sharding_of(&fixture)->exclusive_route = &holder;
    test_pipeline_t *pipeline = start_script(&fixture, "R('INCR',own) R('INCR',far)");
    assert_in_range(finish_pipeline(&fixture.site, pipeline), 5000, 6000);
    assert_replies(&fixture.site, pipeline, NOT_RUN);
    close_fixture(&fixture);
}

/* Changes of leaders can undo several runs of a script, which then needs another turn late in its time. */
static void a_script_whose_run_was_undone_may_wait_longer(void **state)
{
    fixture_t fixture;
    cake__routing_t holder;
    open_impatient_fixture(&fixture);
    sharding_of(&fixture)->exclusive_route = &holder;
    test_pipeline_t *pipeline = start_script(&fixture, "R('INCR',own) return R('INCR',far)");
    wait_ms(&fixture.site.test, 1000);
    pipeline->route->hosting.exclusivity.rest_ns = 1;
    wait_ms(&fixture.site.test, 6000);
    sharding_of(&fixture)->exclusive_route = NULL;
    finish(&fixture, pipeline, ":1;");
    close_fixture(&fixture);
}

/* The decider of the lock does not exist, so the lock stays. */
static void only_a_run_that_needs_an_overdue_lock_waits_for_it(void **state)
{
    fixture_t fixture;
    char command[64];
    open_impatient_fixture(&fixture);
    cake__shard_t *owner = shard_led_by(&fixture.site, 3, 1);
    (void)snprintf(command, sizeof command, "SET %s 7\r\n", fixture.other.text);
    (void)call_shard(&fixture.site, owner,
                     (cake__envelope_t){CAKE__VERB_PREPARE, .id = 5, .peer = 99, .patience_ms = 1}, command);
    assert_script(&fixture, "R('INCR',own) return R('INCR',far)", ":1;");
    test_pipeline_t *pipeline = start_script(&fixture, "R('INCR',own) return R('INCR',other)");
    wait_ms(&fixture.site.test, 3000);
    assert_int_equal(count_runs(&fixture), 2);
    assert_script(&fixture, "R('INCR',far) return R('INCR',own)", ":2;");
    (void)call_shard(&fixture.site, owner, (cake__envelope_t){CAKE__VERB_COMMIT, .id = 5}, "");
    finish(&fixture, pipeline, ":8;");
    close_fixture(&fixture);
}

/* A transfer holds the key without a queue, so only a run can find that obstacle. */
static void the_shards_serve_others_between_undone_runs(void **state)
{
    fixture_t fixture;
    open_impatient_fixture(&fixture);
    assert_script(&fixture, "R('INCR',own) return R('SETRANGE',other,900000,'x')", ":900001;");
    move_nodes_apart(&fixture.site);
    test_pipeline_t *rename = new_pipeline(&fixture.site);
    queue_command(rename, "RENAME %s %s", fixture.other.text, key_on(&fixture.site, 1, 5).text);
    start_pipeline(rename);
    while (state_on(&fixture, 3)->transfers.held_until_ns == 0)
        wait_ms(&fixture.site.test, 1);
    test_pipeline_t *pipeline =
        start_script(&fixture, "for i=1,9 do R('INCR',own) R('INCR',far) end return R('EXISTS',other)");
    while (sharding_of(&fixture)->stops[1].runs == 0)
        wait_ms(&fixture.site.test, 1);
    wait_ms(&fixture.site.test, sharding_of(&fixture)->stops[1].duration_ns / CAKE_NS_PER_MS - 10);
    assert_null(pipeline->route->hosting.exclusivity.run);
    finish(&fixture, pipeline, ":0;");
    assert_replies(&fixture.site, rename, "+OK;");
    test_close(&fixture.site.test);
}

static void rounds_continue_while_a_node_is_older(void **state)
{
    fixture_t fixture;
    open_impatient_fixture(&fixture);
    consistent_of(&fixture.site, 1)->store->node->version.features &= ~(UINT64_C(1) << CAKE__FEATURE_EXCLUSIVE_RUNS);
    assert_script(&fixture, "R('INCR',own) return R('INCR',far)", ":1;");
    assert_int_equal(count_runs(&fixture), 0);
    close_fixture(&fixture);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_chain_of_calls_runs_once),
        cmocka_unit_test(rounds_that_pay_continue),
        cmocka_unit_test(many_independent_calls_stay_in_their_rounds),
        cmocka_unit_test(independent_calls_after_a_chain_return_to_the_rounds),
        cmocka_unit_test(a_wide_script_keeps_its_host),
        cmocka_unit_test(a_script_need_not_be_deterministic),
        cmocka_unit_test(a_scan_sees_the_changes_of_its_own_run),
        cmocka_unit_test(large_calls_and_results_travel_in_pieces),
        cmocka_unit_test(the_results_of_a_run_are_limited),
        cmocka_unit_test(an_endless_script_reaches_its_time_limit),
        cmocka_unit_test(a_slow_run_ends_at_the_timeout),
        cmocka_unit_test(a_heavy_script_is_blamed_for_its_timeout),
        cmocka_unit_test(a_run_can_be_killed),
        cmocka_unit_test(an_owner_that_cannot_prepare_fails_the_whole_run),
        cmocka_unit_test(a_run_reads_no_write_from_its_future),
        cmocka_unit_test(a_run_waits_for_the_time_of_its_node),
        cmocka_unit_test(a_unit_that_starts_again_undoes_the_run),
        cmocka_unit_test(a_run_is_repeated_if_its_host_fails),
        cmocka_unit_test(a_run_is_repeated_if_an_owner_fails),
        cmocka_unit_test(the_leaders_undo_the_run_of_a_silent_node),
        cmocka_unit_test(other_clients_run_between_many_runs),
        cmocka_unit_test(the_runs_of_all_nodes_take_turns),
        cmocka_unit_test(a_script_that_waits_too_long_for_its_turn_says_so),
        cmocka_unit_test(a_script_whose_run_was_undone_may_wait_longer),
        cmocka_unit_test(only_a_run_that_needs_an_overdue_lock_waits_for_it),
        cmocka_unit_test(the_shards_serve_others_between_undone_runs),
        cmocka_unit_test(rounds_continue_while_a_node_is_older),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
