/* These tests check how requests wait for locked keys on three shards.
 * ctest: no-tsan: the simulated cluster has no threads */
#include "resp/server/scene_test.h"
#include "node/features.h"
#include "resp/modes/consistent/locks_test.h"
#include "resp/modes/consistent/routing/route_parts.h"
#include "store/frontend.h"

/* The key `hot` is on the shard of node 2, and is locked. The key `cold` is on the shard of node 3, and `own` on that
 * of node 1. */
typedef struct {
    site_t site;
    test_key_t own, hot, cold;
} fixture_t;

static cake__claims_t *claims_on(const fixture_t *fixture, int id)
{
    return &shard_led_by(&fixture->site, id, id)->runner->shard_state.claims;
}

static void open_unlocked(fixture_t *fixture)
{
    site_t *site = &fixture->site;
    open_shards(site);
    (void)call_shard(site, &consistent_of(site, 1)->home, (cake__envelope_t){CAKE__VERB_PAUSE, .is_paused = 1}, "");
    move_nodes_apart(site);
    fixture->own = key_on(site, 1, 0);
    fixture->hot = key_on(site, 2, 1);
    fixture->cold = key_on(site, 3, 2);
}

static void open_fixture(fixture_t *fixture)
{
    open_unlocked(fixture);
    (void)lock_key(&fixture->site, 2, fixture->hot);
}

/* No claim may have to wait for the end of its lease. */
static void close_fixture(fixture_t *fixture)
{
    wait_ms(&fixture->site.test, 3 * ROUND_TRIP_MS);
    for (int id = 1; id <= NODES; id++)
        assert_true(cake__list_is_empty(&claims_on(fixture, id)->list));
    test_close(&fixture->site.test);
}

/* The transaction appends the mark to all three keys. */
static test_pipeline_t *start_transaction(fixture_t *fixture, int id, char mark)
{
    test_pipeline_t *pipeline = new_pipeline(&fixture->site);
    pipeline->consistent = consistent_of(&fixture->site, id);
    queue_command(pipeline, "MULTI");
    queue_command(pipeline, "APPEND %s %c", fixture->own.text, mark);
    queue_command(pipeline, "APPEND %s %c", fixture->hot.text, mark);
    queue_command(pipeline, "APPEND %s %c", fixture->cold.text, mark);
    queue_command(pipeline, "EXEC");
    start_pipeline(pipeline);
    return pipeline;
}

/* Returns whether a new request may use the key on the shard that the node leads. A prepare is aborted again. */
static bool may_use(fixture_t *fixture, int id, cake__shard_verb_t verb, const char *name, test_key_t key)
{
    char command[64];
    cake__shard_t *shard = shard_led_by(&fixture->site, id, id);
    (void)snprintf(command, sizeof command, "%s %s\r\n", name, key.text);
    const cake__envelope_t envelope = {verb, .id = 8, .patience_ms = 1000};
    const bool is_accepted = call_shard(&fixture->site, shard, envelope, command).refusal == CAKE__ACCEPTED;
    if (is_accepted && verb == CAKE__VERB_PREPARE)
        (void)call_shard(&fixture->site, shard, (cake__envelope_t){CAKE__VERB_ABORT, .id = 8}, "");
    return is_accepted;
}

/* Returns just after the route has begun another wait, so that its timer will not run for a while. */
static void await_retry(fixture_t *fixture, const test_pipeline_t *pipeline)
{
    wait_ms(&fixture->site.test, 1);
    for (const unsigned waits = pipeline->route->waits; pipeline->route->waits == waits;)
        wait_ms(&fixture->site.test, 1);
}

/* Ends the lock without a network hop, and does not wait for the commit. */
static void start_unlock(fixture_t *fixture, test_envelope_t *call, cake_post_t *post)
{
    *call = (test_envelope_t){shard_led_by(&fixture->site, 2, 2), {CAKE__VERB_ABORT, .id = LOCK_ID}, ""};
    *post = (cake_post_t){.fn = post_envelope, .arg = call};
    call->shard->consistent->store->env->ops->post(call->shard->consistent->store->env, post);
}

static void transactions_get_a_key_in_the_order_of_their_age(void **state)
{
    fixture_t fixture;
    test_pipeline_t *pipelines[6];
    char reply[32];
    open_fixture(&fixture);
    for (int i = 0; i < (int)CAKE_COUNT_OF(pipelines); i++) {
        pipelines[i] = start_transaction(&fixture, NODES - i % NODES, (char)('a' + i));
        wait_ms(&fixture.site.test, 3 * ROUND_TRIP_MS);
    }
    (void)end_lock(&fixture.site, 2, CAKE__VERB_ABORT);
    for (int i = 0; i < (int)CAKE_COUNT_OF(pipelines); i++) {
        (void)snprintf(reply, sizeof reply, "*3:%d:%d:%d;", i + 1, i + 1, i + 1);
        assert_replies(&fixture.site, pipelines[i], reply);
    }
    close_fixture(&fixture);
}

static void a_free_claim_is_used_within_two_round_trips(void **state)
{
    fixture_t fixture;
    test_envelope_t unlock;
    cake_post_t post;
    open_fixture(&fixture);
    test_pipeline_t *pipeline = start_transaction(&fixture, 1, 'a');
    wait_ms(&fixture.site.test, 1000);
    await_retry(&fixture, pipeline);
    assert_in_range(pipeline->route->waits, 1, 5);
    start_unlock(&fixture, &unlock, &post);
    wait_ms(&fixture.site.test, 2 * ROUND_TRIP_MS);
    assert_true(cake__list_is_empty(&claims_on(&fixture, 2)->list));
    assert_replies(&fixture.site, pipeline, "*3:1:1:1;");
    close_fixture(&fixture);
}

static void a_waiting_transaction_holds_back_younger_locks_but_no_commands(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    test_pipeline_t *pipeline = start_transaction(&fixture, 1, 'a');
    await_retry(&fixture, pipeline);
    wait_ms(&fixture.site.test, 2 * ROUND_TRIP_MS);
    assert_true(may_use(&fixture, 3, CAKE__VERB_RUN, "DEL", fixture.cold));
    assert_false(may_use(&fixture, 3, CAKE__VERB_PREPARE, "DEL", fixture.cold));
    const cake__envelope_t lock_all = {CAKE__VERB_PREPARE, CAKE__LOCKS_ALL, .id = 8};
    assert_int_equal(call_shard(&fixture.site, shard_led_by(&fixture.site, 3, 3), lock_all, "").refusal,
                     CAKE__REFUSED_LOCKED);
    assert_true(may_use(&fixture, 3, CAKE__VERB_PREPARE, "DEL", key_on(&fixture.site, 3, 3)));
    (void)end_lock(&fixture.site, 2, CAKE__VERB_ABORT);
    assert_replies(&fixture.site, pipeline, "*3:1:1:1;");
    close_fixture(&fixture);
}

/* One round trip for each write would be a convoy, which further writes could keep alive forever. */
static void waiting_writes_continue_together(void **state)
{
    fixture_t fixture;
    test_pipeline_t *pipelines[20];
    open_fixture(&fixture);
    for (size_t i = 0; i < CAKE_COUNT_OF(pipelines); i++) {
        pipelines[i] = new_pipeline(&fixture.site);
        for (size_t j = 0; j <= i % 2; j++)
            queue_command(pipelines[i], "SET %s 1", fixture.hot.text);
        start_pipeline(pipelines[i]);
    }
    wait_ms(&fixture.site.test, 1000);
    await_retry(&fixture, pipelines[0]);
    assert_in_range(pipelines[1]->route->waits, 1, 5);
    (void)end_lock(&fixture.site, 2, CAKE__VERB_ABORT);
    wait_ms(&fixture.site.test, 3 * ROUND_TRIP_MS);
    for (size_t i = 0; i < CAKE_COUNT_OF(pipelines); i++) {
        assert_true(pipelines[i]->is_done);
        assert_replies(&fixture.site, pipelines[i], i % 2 == 0 ? "+OK;" : "+OK;+OK;");
    }
    close_fixture(&fixture);
}

/* The leader forgets its claims, as after an election. */
static void a_request_survives_a_lost_wakeup(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    test_pipeline_t *pipeline = start_transaction(&fixture, 1, 'a');
    await_retry(&fixture, pipeline);
    cake__claims_clear(claims_on(&fixture, 2));
    (void)end_lock(&fixture.site, 2, CAKE__VERB_ABORT);
    assert_in_range(finish_pipeline(&fixture.site, pipeline), 1, CAKE__CLAIM_MS);
    assert_replies(&fixture.site, pipeline, "*3:1:1:1;");
    close_fixture(&fixture);
}

/* Returns for how long the claim of a transaction that never retries delays a younger transaction. */
static uint64_t abandon_claim(unsigned flags)
{
    fixture_t fixture;
    char command[64];
    open_fixture(&fixture);
    (void)snprintf(command, sizeof command, "DEL %s\r\n", fixture.hot.text);
    const cake__envelope_t envelope = {CAKE__VERB_PREPARE, CAKE__KNOWS_HOSTS | flags, .id = 9, .route = 1,
                                       .patience_ms = 900};
    const cake__shard_verdict_t verdict =
        call_shard(&fixture.site, shard_led_by(&fixture.site, 2, 1), envelope, command);
    assert_true(verdict.refusal == CAKE__REFUSED_LOCKED && verdict.notes == CAKE__IS_QUEUED);
    (void)end_lock(&fixture.site, 2, CAKE__VERB_ABORT);
    test_pipeline_t *pipeline = start_transaction(&fixture, 1, 'a');
    const uint64_t delay_ms = finish_pipeline(&fixture.site, pipeline);
    assert_replies(&fixture.site, pipeline, "*3:1:1:1;");
    close_fixture(&fixture);
    return delay_ms;
}

static void the_claim_of_a_failed_node_expires(void **state)
{
    assert_in_range(abandon_claim(CAKE__AWAITS_WAKEUP), 600, 1500);
    assert_in_range(abandon_claim(0), 1, 500);
}

static void a_request_that_times_out_ends_its_claims(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    test_pipeline_t *pipeline = new_pipeline(&fixture.site);
    for (int i = 0; i < 2; i++)
        queue_command(pipeline, "MSET %s 1 %s 1 %s 1", fixture.own.text, fixture.hot.text, fixture.cold.text);
    assert_replies(&fixture.site, pipeline, "failed;failed;");
    close_fixture(&fixture);
}

/* The decider of the lock does not exist, so its shard never learns the outcome. A write waits for that lock. */
static void await_overdue_lock(const char *name)
{
    fixture_t fixture;
    char command[64];
    open_unlocked(&fixture);
    (void)snprintf(command, sizeof command, "%s %s 0\r\n", name, fixture.hot.text);
    const cake__envelope_t lock = {CAKE__VERB_PREPARE, .id = LOCK_ID, .peer = 999, .patience_ms = 500};
    (void)call_shard(&fixture.site, shard_led_by(&fixture.site, 2, 1), lock, command);
    test_pipeline_t *write = new_pipeline(&fixture.site);
    queue_command(write, "SET %s \"\"", fixture.hot.text);
    start_pipeline(write);
    wait_ms(&fixture.site.test, 2 * ROUND_TRIP_MS);
    test_pipeline_t *pipeline = start_transaction(&fixture, 1, 'a');
    wait_ms(&fixture.site.test, 1500);
    await_retry(&fixture, pipeline);
    assert_in_range(pipeline->route->waits, 1, 7);
    wait_ms(&fixture.site.test, 3 * ROUND_TRIP_MS);
    assert_true(cake__list_is_empty(&claims_on(&fixture, 3)->list));
    assert_false(cake__list_is_empty(&claims_on(&fixture, 2)->list));
    (void)end_lock(&fixture.site, 2, CAKE__VERB_ABORT);
    assert_replies(&fixture.site, write, "+OK;");
    assert_replies(&fixture.site, pipeline, "*3:1:1:1;");
    close_fixture(&fixture);
}

static void a_request_frees_its_other_keys_while_it_awaits_an_overdue_lock(void **state)
{
    await_overdue_lock("SET");
    await_overdue_lock("GETBIT");
}

/* The shard of `hot` has taken the bucket of `cold` after the first attempt, and refuses the time of that attempt. */
static void a_transaction_forgets_its_time_when_a_move_gathers_its_keys(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    test_pipeline_t *pipeline = new_pipeline(&fixture.site);
    queue_command(pipeline, "MSETNX %s 1 %s 1", fixture.cold.text, fixture.hot.text);
    start_pipeline(pipeline);
    await_retry(&fixture, pipeline);
    cake__shard_t *source = shard_led_by(&fixture.site, 3, 3);
    const cake__bucket_set_t buckets = cake__buckets_of(&source->runner->shard_state.maps, 0, source->number);
    const cake__envelope_t survey = {CAKE__VERB_SURVEY, .peer = shard_led_by(&fixture.site, 2, 2)->number, .id = 9,
                                     .dbs = 1, .sets = {&buckets, sizeof buckets}};
    (void)call_shard(&fixture.site, source, survey, "");
    while (source->mover.id == 0 || !source->mover.has_ended)
        wait_ms(&fixture.site.test, 1);
    (void)end_lock(&fixture.site, 2, CAKE__VERB_ABORT);
    assert_replies(&fixture.site, pipeline, ":1;");
    close_fixture(&fixture);
}

/* The node knows the script as one that stays in its slot. The second call finds an undeclared key locked, and then
 * runs again as a child of the pipeline. */
static void a_script_does_not_wait_for_the_claim_of_its_pipeline(void **state)
{
    static const char call[] = "EVAL \"return redis.call('INCR',ARGV[1])\" 1";
    fixture_t fixture;
    open_fixture(&fixture);
    const test_key_t declared = key_on(&fixture.site, 2, 4);
    test_pipeline_t *pipeline = new_pipeline(&fixture.site);
    queue_command(pipeline, "%s %s %s", call, declared.text, declared.text);
    assert_replies(&fixture.site, pipeline, ":1;");
    pipeline = new_pipeline(&fixture.site);
    queue_command(pipeline, "%s %s %s", call, declared.text, fixture.hot.text);
    queue_command(pipeline, "EXISTS %s", declared.text);
    start_pipeline(pipeline);
    wait_ms(&fixture.site.test, 2 * ROUND_TRIP_MS);
    assert_non_null(cake__claims_find(claims_on(&fixture, 2), pipeline->route->ticket));
    wait_ms(&fixture.site.test, CAKE__CLAIM_MS / 2 + ROUND_TRIP_MS);
    assert_null(cake__claims_find(claims_on(&fixture, 2), pipeline->route->ticket));
    (void)end_lock(&fixture.site, 2, CAKE__VERB_ABORT);
    assert_replies(&fixture.site, pipeline, ":1;:1;");
    close_fixture(&fixture);
}

/* The transaction waits for `hot`, and has a claim on `cold`. A script that passed that claim would start its rounds,
 * and lose their work to the older transaction. */
static void a_script_starts_no_rounds_on_a_claimed_key(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    test_pipeline_t *older = start_transaction(&fixture, 1, 'a'), *script = new_pipeline(&fixture.site);
    await_retry(&fixture, older);
    wait_ms(&fixture.site.test, 2 * ROUND_TRIP_MS);
    queue_command(script, "EVAL \"return redis.call('SET',ARGV[1],redis.call('APPEND',KEYS[1],'b'),'GET')\" 1 %s %s",
                  fixture.cold.text, key_on(&fixture.site, 1, 5).text);
    start_pipeline(script);
    wait_ms(&fixture.site.test, 1000);
    assert_true(!script->is_done && script->route->hosting.rounds == 0);
    (void)end_lock(&fixture.site, 2, CAKE__VERB_ABORT);
    assert_replies(&fixture.site, older, "*3:1:1:1;");
    assert_replies(&fixture.site, script, "$-1;");
    close_fixture(&fixture);
}

static void a_node_polls_until_all_nodes_send_wakeups(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    server_on(&fixture.site, 1)->store->node->version.features &= ~(UINT64_C(1) << CAKE__FEATURE_WAKEUPS);
    test_pipeline_t *pipeline = start_transaction(&fixture, 1, 'a');
    wait_ms(&fixture.site.test, 1000);
    assert_in_range(pipeline->route->waits, 7, 30);
    (void)end_lock(&fixture.site, 2, CAKE__VERB_ABORT);
    assert_replies(&fixture.site, pipeline, "*3:1:1:1;");
    close_fixture(&fixture);
}

/* A node that cannot use hosts gets no notes, so each leader looks like one without claims. */
static void a_transaction_keeps_its_lower_locks_if_leaders_have_no_claims(void **state)
{
    fixture_t fixture;
    open_unlocked(&fixture);
    int highest = 1;
    for (int id = 2; id <= NODES; id++) {
        const uint16_t number = shard_led_by(&fixture.site, id, id)->number;
        highest = number > shard_led_by(&fixture.site, highest, highest)->number ? id : highest;
    }
    (void)lock_key(&fixture.site, highest, (test_key_t[]){fixture.own, fixture.hot, fixture.cold}[highest - 1]);
    server_on(&fixture.site, 1)->store->node->version.features &= ~(UINT64_C(1) << CAKE__FEATURE_CROSS_SHARD);
    test_pipeline_t *pipeline = start_transaction(&fixture, 1, 'a');
    wait_ms(&fixture.site.test, 10 * ROUND_TRIP_MS);
    const uint64_t id = pipeline->route->id;
    wait_ms(&fixture.site.test, 5 * ROUND_TRIP_MS);
    assert_int_equal(pipeline->route->id, id);
    (void)end_lock(&fixture.site, highest, CAKE__VERB_ABORT);
    assert_replies(&fixture.site, pipeline, "*3:1:1:1;");
    close_fixture(&fixture);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(transactions_get_a_key_in_the_order_of_their_age),
        cmocka_unit_test(a_free_claim_is_used_within_two_round_trips),
        cmocka_unit_test(a_waiting_transaction_holds_back_younger_locks_but_no_commands),
        cmocka_unit_test(waiting_writes_continue_together),
        cmocka_unit_test(a_request_survives_a_lost_wakeup),
        cmocka_unit_test(the_claim_of_a_failed_node_expires),
        cmocka_unit_test(a_request_that_times_out_ends_its_claims),
        cmocka_unit_test(a_request_frees_its_other_keys_while_it_awaits_an_overdue_lock),
        cmocka_unit_test(a_transaction_forgets_its_time_when_a_move_gathers_its_keys),
        cmocka_unit_test(a_script_does_not_wait_for_the_claim_of_its_pipeline),
        cmocka_unit_test(a_script_starts_no_rounds_on_a_claimed_key),
        cmocka_unit_test(a_node_polls_until_all_nodes_send_wakeups),
        cmocka_unit_test(a_transaction_keeps_its_lower_locks_if_leaders_have_no_claims),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
