/* These tests script the windows of client.c and slots.h, with a counter as the state. All times are simulated.
 * ctest: no-tsan: the simulated cluster has no threads */
#include "group/cluster_test.h"
#include "node/features.h"
#include "sim/env/world.h"

#define KIND      CAKE__EXECUTED_KINDS "tally"
#define TRIP_MS   UINT64_C(40)
#define CALLS_MAX 64u
#define STRANGER  9 /* No node has this ID, so nobody acknowledges its replies. */

typedef struct {
    cake__executor_t base;
    cake_groups_t *groups;
    const char *items;                 /* submit_items sends each letter as a call. */
    const cake__group_request_t *copy; /* deliver_copy passes this request to the replica. */
    char history[CALLS_MAX + 1];       /* This leader has run these items. */
    size_t run_count;
    uint64_t turns[CALLS_MAX];  /* The items have run in these turns. */
    int64_t results[CALLS_MAX]; /* These counts and errors have arrived, in this order. */
    size_t result_count;
    size_t call_count;
} counter_t;

typedef struct {
    test_cluster_t cluster;
    counter_t counters[4];
} window_test_t;

/* 'a' increments the count, 'g' reads it, and 'r' increments it only if it is odd. 'l' reads the count with a result
 * that fills a batch, and 'w' reads it on a worker. A request stops before its second increment. */
static cake__execution_outcome_t execute_item(cake__executor_t *executor, const cake__execution_t *execution)
{
    counter_t *counter = CAKE_CONTAINER_OF(executor, counter_t, base);
    tally_t *tally = execution->state;
    const char verb = *(const char *)execution->item.data;
    if (execution->effects->len > 0 || (verb == 'w' && !execution->is_on_worker))
        return CAKE__POSTPONED;
    if (verb == 'a' || (verb == 'r' && tally->count % 2 == 1)) {
        tally->count++;
        cake__put_u8(execution->effects, 1);
    }
    assert_in_range(counter->run_count, 0, CALLS_MAX - 1);
    counter->turns[counter->run_count] = counter->groups->turn_count;
    counter->history[counter->run_count++] = verb;
    cake__put_u64(execution->result, tally->count);
    if (verb == 'l')
        memset(cake__buf_extend(execution->result, execution->batch_bytes), 0, execution->batch_bytes);
    return CAKE__EXECUTED;
}

static void ignore_effects(cake__executor_t *executor, uint64_t number, cake_slice_t effects)
{
}

static void ignore_idle(cake__executor_t *executor)
{
}

static void keep_result(int err, cake_slice_t result, void *arg)
{
    counter_t *counter = arg;
    counter->results[counter->result_count++] = err != 0 ? err : (int64_t)cake__load_le(result.data, 8);
}

static int attach_counter(void *arg)
{
    counter_t *counter = arg;
    return cake__executor_attach(&counter->base, counter->groups, KIND, KIND, NULL);
}

static int detach_counter(void *counter)
{
    cake__executor_detach(&((counter_t *)counter)->base);
    return 0;
}

static int submit_items(void *arg)
{
    counter_t *counter = arg;
    for (const char *item = counter->items; *item != '\0'; item++, counter->call_count++)
        assert_int_equal(cake__executor_submit(&counter->base, cake__slice(item, 1), keep_result, counter), 0);
    return 0;
}

static int deliver_copy(void *arg)
{
    const counter_t *counter = arg;
    cake__replica_queue_execution(counter->base.group->replica, counter->copy);
    return 0;
}

static void run_on(window_test_t *test, int id, cake__loop_fn fn)
{
    assert_int_equal(cake__groups_run(test->counters[id].groups, fn, &test->counters[id]), 0);
}

/* The pause gives the next items a request of their own. */
static void submit(window_test_t *test, int id, const char *items)
{
    test->counters[id].items = items;
    run_on(test, id, submit_items);
    wait_ms(&test->cluster, 5);
}

/* Returns the milliseconds until the last result. */
static uint64_t await_results(window_test_t *test, int id)
{
    uint64_t ms = 0;
    for (; test->counters[id].result_count < test->counters[id].call_count; ms++)
        wait_ms(&test->cluster, 1);
    return ms;
}

#define ASSERT_RESULTS(test, id, ...)                                                                                  \
    assert_results(test, id, (const int64_t[]){__VA_ARGS__}, sizeof((const int64_t[]){__VA_ARGS__}) / sizeof(int64_t))

static void assert_results(window_test_t *test, int id, const int64_t *expected, size_t count)
{
    counter_t *counter = &test->counters[id];
    (void)await_results(test, id);
    assert_int_equal(counter->result_count, count);
    for (size_t i = 0; i < count; i++)
        assert_int_equal(counter->results[i], expected[i]);
    counter->result_count = counter->call_count = 0;
}

static const cake__group_queue_t *queue_of(const window_test_t *test, int id)
{
    return &test->counters[id].base.group->client.calls->queues[CAKE__GROUP_EXECUTE];
}

static cake__host_t *host_of(const window_test_t *test, int id)
{
    return test->cluster.voting.cluster.members[id].host;
}

/* Node 1 leads, nodes 1 and 2 have a session, and the count is 2. */
static void open_test(window_test_t *test, uint64_t trip_ms)
{
    test->cluster.kind = KIND;
    voting_open(&test->cluster.voting, 3);
    for (int id = 1; id <= 3; id++) {
        open_groups(&test->cluster, id);
        test->counters[id] =
            (counter_t){.base = {.execute = execute_item, .on_committed = ignore_effects, .on_idle = ignore_idle},
                        .groups = test->cluster.nodes[id].groups};
        run_on(test, id, attach_counter);
    }
    wait_ms(&test->cluster, 3000);
    assert_int_equal(cake_group_transfer(test->counters[1].base.group, 1), 0);
    for (int id = 1; id <= 2; id++) {
        submit(test, id, "a");
        ASSERT_RESULTS(test, id, id);
    }
    for (int from = 1; from <= 3; from++) {
        for (int to = 1; to <= 3; to++)
            cake__world_slow_link(host_of(test, 1)->world, cake__host_number(host_of(test, from)),
                                  cake__host_number(host_of(test, to)), trip_ms * CAKE_NS_PER_MS / 2);
    }
    wait_ms(&test->cluster, 3000);
    test->counters[1].run_count = 0;
    memset(test->counters[1].history, 0, sizeof test->counters[1].history);
}

static void close_test(window_test_t *test)
{
    for (int id = 1; id <= 3; id++) {
        if (test->cluster.nodes[id].groups != NULL)
            run_on(test, id, detach_counter);
    }
    test_close(&test->cluster);
}

/* ---- Opening a window -------------------------------------------------------------------------------------------- */

static void a_call_does_not_wait_for_the_previous_request(void **state)
{
    window_test_t test = {0};
    open_test(&test, TRIP_MS);
    for (int id = 1; id <= 2; id++) {
        submit(&test, id, "a");
        submit(&test, id, "g");
        submit(&test, id, "a");
        assert_in_range(await_results(&test, id), 0, (uint64_t)id * TRIP_MS + TRIP_MS / 4);
        ASSERT_RESULTS(&test, id, 2 * id + 1, 2 * id + 1, 2 * id + 2);
    }
    close_test(&test);
}

/* The disks of the followers fail, so the first request stays in flight. */
static void a_fast_network_gets_no_window(void **state)
{
    window_test_t test = {0};
    open_test(&test, 0);
    test.cluster.nodes[2].wal.refusing.err = test.cluster.nodes[3].wal.refusing.err = CAKE_EIO;
    submit(&test, 1, "a");
    submit(&test, 1, "a");
    assert_int_equal(queue_of(&test, 1)->sent_count, 1);
    close_test(&test);
}

static int publish_earlier_version(void *counter)
{
    cake_node_t *node = ((counter_t *)counter)->groups->node;
    node->version.features &= ~(UINT64_C(1) << CAKE__FEATURE_PIPELINES);
    return cake__features_publish(node);
}

static void a_follower_of_an_earlier_version_prevents_windows(void **state)
{
    window_test_t test = {0};
    open_test(&test, TRIP_MS);
    run_on(&test, 3, publish_earlier_version);
    wait_ms(&test.cluster, 5000);
    submit(&test, 2, "a");
    assert_int_equal(queue_of(&test, 2)->window_end, 0);
    ASSERT_RESULTS(&test, 2, 3);
    close_test(&test);
}

/* ---- The leader -------------------------------------------------------------------------------------------------- */

static void a_request_that_stops_early_continues_before_the_next_one(void **state)
{
    window_test_t test = {0};
    open_test(&test, TRIP_MS);
    submit(&test, 1, "alwaa");
    submit(&test, 1, "ga");
    assert_in_range(await_results(&test, 1), 0, 3 * TRIP_MS / 2);
    ASSERT_RESULTS(&test, 1, 3, 3, 3, 4, 5, 5, 6);
    assert_string_equal(test.counters[1].history, "alwaaga");
    close_test(&test);
}

static void a_window_gets_one_attempt_in_each_turn(void **state)
{
    window_test_t test = {0};
    open_test(&test, TRIP_MS);
    submit(&test, 1, "aaa");
    ASSERT_RESULTS(&test, 1, 3, 4, 5);
    const uint64_t *turns = test.counters[1].turns;
    assert_true(turns[0] < turns[1] && turns[1] < turns[2]);
    close_test(&test);
}

/* Each item has a length of one byte. Without items, the request is an acknowledgment. */
static void deliver_and_expect(window_test_t *test, uint64_t sequence, const char *items, const char *history)
{
    const cake__group_request_t request = {.kind = CAKE__GROUP_EXECUTE,
                                           .node_id = STRANGER,
                                           .generation = 1,
                                           .sequence = sequence,
                                           .term = test->counters[1].base.group->replica->raft.hard.term,
                                           .items = cake__slice_str(items),
                                           .is_windowed = true};
    test->counters[1].copy = &request;
    run_on(test, 1, deliver_copy);
    test->counters[1].copy = NULL;
    wait_ms(&test->cluster, 200);
    assert_string_equal(test->counters[1].history, history);
}

static void lost_and_delayed_requests_do_not_change_the_order(void **state)
{
    window_test_t test = {0};
    open_test(&test, 0);
    deliver_and_expect(&test, 100, "", "");
    deliver_and_expect(&test, 102, "\1a", "");
    deliver_and_expect(&test, 100, "\1r\1g", "rg");
    deliver_and_expect(&test, 100, "", "rg");
    deliver_and_expect(&test, 100, "\1r\1g", "rg");
    deliver_and_expect(&test, 102, "\1a", "rga");
    deliver_and_expect(&test, 200, "", "rga");
    deliver_and_expect(&test, 103, "", "rga");
    deliver_and_expect(&test, 103, "\1a", "rga");
    deliver_and_expect(&test, 200, "\1g", "rgag");
    close_test(&test);
}

static void unacknowledged_replies_pause_a_window(void **state)
{
    window_test_t test = {0};
    open_test(&test, 0);
    deliver_and_expect(&test, 100, "", "");
    deliver_and_expect(&test, 100, "\1l\1l\1l\1l\1l\1l", "lll");
    deliver_and_expect(&test, 106, "\1g", "lll");
    deliver_and_expect(&test, 102, "", "lllll");
    deliver_and_expect(&test, 105, "", "llllllg");
    close_test(&test);
}

static void a_client_without_new_calls_acknowledges_large_replies(void **state)
{
    window_test_t test = {0};
    open_test(&test, TRIP_MS);
    submit(&test, 1, "llllllllllllllllllll");
    assert_in_range(await_results(&test, 1), TRIP_MS, 5 * TRIP_MS / 2);
    close_test(&test);
}

static int deliver_two_windows(void *arg)
{
    counter_t *counter = arg;
    cake__group_replica_t *replica = counter->base.group->replica;
    cake__group_request_t request = {
        .kind = CAKE__GROUP_EXECUTE, .generation = 1, .term = replica->raft.hard.term, .is_windowed = true};
    for (request.node_id = STRANGER; request.node_id <= STRANGER + 1; request.node_id++) {
        request.items = cake__slice_str(request.node_id == STRANGER ? "\1w\1w\1w" : "\1g");
        cake__replica_queue_execution(replica, &request);
    }
    return 0;
}

static void a_window_of_slow_calls_lets_other_nodes_in(void **state)
{
    window_test_t test = {0};
    open_test(&test, 0);
    run_on(&test, 1, deliver_two_windows);
    wait_ms(&test.cluster, 200);
    assert_string_equal(test.counters[1].history, "wgww");
    close_test(&test);
}

/* ---- Resending --------------------------------------------------------------------------------------------------- */

/* Node 2 sends each letter in a request of its own. Nodes 1 and 3 commit the requests, but no reply arrives. */
static void commit_without_replies(window_test_t *test, const char *items)
{
    open_test(test, TRIP_MS);
    cake__world_cut(host_of(test, 1)->world, cake__host_number(host_of(test, 1)), cake__host_number(host_of(test, 2)),
                    true);
    for (const char *item = items; *item != '\0'; item++)
        submit(test, 2, (const char[]){*item, '\0'});
    wait_ms(&test->cluster, 4 * TRIP_MS);
    assert_string_equal(test->counters[1].history, items);
    assert_int_equal(test->counters[2].result_count, 0);
}

static void replace_leader(window_test_t *test)
{
    run_on(test, 1, detach_counter);
    crash_node(&test->cluster, 1);
}

static void assert_count(window_test_t *test, int64_t count)
{
    submit(test, 3, "g");
    ASSERT_RESULTS(test, 3, count);
}

/* Each 'r' has found an even count, and would increment an odd one if it ran again. */
static void the_next_leader_answers_all_requests_from_the_session(void **state)
{
    window_test_t test = {0};
    commit_without_replies(&test, "raarag");
    replace_leader(&test);
    ASSERT_RESULTS(&test, 2, 2, 3, 4, 4, 5, 5);
    assert_count(&test, 5);
    close_test(&test);
}

static int request_snapshot(void *counter)
{
    cake__executor_request_snapshot(&((counter_t *)counter)->base, UINT64_MAX);
    return 0;
}

static int rebuild_machine(void *counter)
{
    cake__replica_rebuild_machine(((counter_t *)counter)->base.group->replica, 0);
    return 0;
}

static void a_snapshot_has_the_results_of_a_window(void **state)
{
    window_test_t test = {0};
    commit_without_replies(&test, "aaa");
    run_on(&test, 3, request_snapshot);
    wait_ms(&test.cluster, 100);
    const cake__raft_t *raft = &test.counters[3].base.group->replica->raft;
    assert_int_equal(raft->snapshot.index, raft->log.last);
    run_on(&test, 3, rebuild_machine);
    replace_leader(&test);
    ASSERT_RESULTS(&test, 2, 3, 4, 5);
    close_test(&test);
}

static void a_read_whose_result_the_log_omits_runs_again(void **state)
{
    window_test_t test = {0};
    commit_without_replies(&test, "alaa");
    replace_leader(&test);
    ASSERT_RESULTS(&test, 2, 3, 4, 5, 5);
    assert_count(&test, 5);
    close_test(&test);
}

/* The marker from the log arrives before the leader's reply. */
static void a_window_ignores_the_results_in_the_log(void **state)
{
    window_test_t test = {0};
    open_test(&test, TRIP_MS);
    submit(&test, 2, "l");
    const cake__group_queue_t *queue = queue_of(&test, 2);
    cake_group_t *group = test.counters[2].base.group;
    const uint8_t repeat[8] = {CAKE__GROUP_REPEAT};
    cake__group_client_receive(group, &(cake__group_reply_t){2,
                                                             group->groups->wal->position.run,
                                                             queue->sequence,
                                                             group->client.generation,
                                                             {repeat, sizeof repeat},
                                                             0});
    ASSERT_RESULTS(&test, 2, 2);
    assert_string_equal(test.counters[1].history, "l");
    close_test(&test);
}

/* The client ignores the first replies, because it awaits other numbers meanwhile. */
static void lose_replies_and_resend(window_test_t *test)
{
    submit(test, 2, "a");
    submit(test, 2, "a");
    cake__group_queue_t *queue = &test->counters[2].base.group->client.calls->queues[CAKE__GROUP_EXECUTE];
    queue->sequence += CALLS_MAX;
    queue->extend_ns = CAKE_NEVER;
    wait_ms(&test->cluster, 3 * TRIP_MS);
    queue->sequence -= CALLS_MAX;
    queue->extend_ns = 0;
    assert_int_equal(test->counters[2].result_count, 0);
    ASSERT_RESULTS(test, 2, 3, 4);
    assert_string_equal(test->counters[1].history, "aa");
}

static void a_lost_reply_is_sent_again(void **state)
{
    window_test_t test = {0};
    open_test(&test, TRIP_MS);
    lose_replies_and_resend(&test);
    close_test(&test);
}

/* A heartbeat that has waited for the end of a partition makes the round trip look longer than the timeout. */
static void a_delayed_heartbeat_does_not_prevent_resending(void **state)
{
    window_test_t test = {0};
    open_test(&test, TRIP_MS);
    cake__group_peer_find(test.counters[2].groups, 1)->clock.trip_ns = 12000 * CAKE_NS_PER_MS;
    lose_replies_and_resend(&test);
    close_test(&test);
}

/* Like a replica of version 0.4.0, node 3 keeps only the results of the latest entry. */
static void forget_earlier_results(window_test_t *test)
{
    cake__group_replica_t *replica = test->counters[3].base.group->replica;
    cake__group_request_t header;
    cake__group_outcome_t outcome;
    assert_int_equal(replica->applied, replica->raft.log.last);
    assert_true(
        cake__group_entry_decode(cake__raft_log_at(&replica->raft.log, replica->applied), &header, &(uint64_t){0}));
    assert_true(cake__group_outcome_decode(header.items, &outcome));
    header.previous_sequence = 0;
    assert_int_equal(cake__group_machine_record(&replica->machine, &header, &outcome), 0);
}

static void calls_whose_results_the_session_has_lost_are_uncertain(void **state)
{
    window_test_t test = {0};
    commit_without_replies(&test, "aaa");
    forget_earlier_results(&test);
    replace_leader(&test);
    ASSERT_RESULTS(&test, 2, CAKE_EUNCERTAIN, CAKE_EUNCERTAIN, 5);
    assert_count(&test, 5);
    close_test(&test);
}

/* Node 3 only claims to have the earlier version, and would answer the window. */
static void a_leader_of_an_earlier_version_gets_no_call_of_a_window(void **state)
{
    window_test_t test = {0};
    commit_without_replies(&test, "aa");
    run_on(&test, 3, publish_earlier_version);
    while (cake__node_understands(test.counters[2].groups->node, 3, CAKE__FEATURE_PIPELINES))
        wait_ms(&test.cluster, 10);
    replace_leader(&test);
    ASSERT_RESULTS(&test, 2, CAKE_EUNCERTAIN, CAKE_EUNCERTAIN);
    assert_count(&test, 4);
    close_test(&test);
}

static void a_window_that_has_used_its_numbers_is_followed_by_another_one(void **state)
{
    window_test_t test = {0};
    open_test(&test, TRIP_MS);
    test.counters[2].groups->peers->limits.window_calls = 3;
    submit(&test, 2, "aa");
    submit(&test, 2, "aaaaa");
    assert_int_equal(queue_of(&test, 2)->sent_count, 3);
    ASSERT_RESULTS(&test, 2, 3, 4, 5, 6, 7, 8, 9);
    close_test(&test);
}

/* The session has the two results of a plain request, whose sequence number directly precedes the window. */
static void a_window_does_not_get_the_results_of_a_plain_request(void **state)
{
    window_test_t test = {0};
    open_test(&test, TRIP_MS);
    cake__group_limits_t *limits = &test.counters[2].groups->peers->limits;
    limits->long_trip_ns = CAKE_NEVER;
    submit(&test, 2, "ga");
    ASSERT_RESULTS(&test, 2, 2, 3);
    *limits = cake__group_limits(1);
    submit(&test, 2, "a");
    ASSERT_RESULTS(&test, 2, 4);
    close_test(&test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_call_does_not_wait_for_the_previous_request),
        cmocka_unit_test(a_fast_network_gets_no_window),
        cmocka_unit_test(a_follower_of_an_earlier_version_prevents_windows),
        cmocka_unit_test(a_request_that_stops_early_continues_before_the_next_one),
        cmocka_unit_test(a_window_gets_one_attempt_in_each_turn),
        cmocka_unit_test(lost_and_delayed_requests_do_not_change_the_order),
        cmocka_unit_test(unacknowledged_replies_pause_a_window),
        cmocka_unit_test(a_client_without_new_calls_acknowledges_large_replies),
        cmocka_unit_test(a_window_of_slow_calls_lets_other_nodes_in),
        cmocka_unit_test(the_next_leader_answers_all_requests_from_the_session),
        cmocka_unit_test(a_snapshot_has_the_results_of_a_window),
        cmocka_unit_test(a_read_whose_result_the_log_omits_runs_again),
        cmocka_unit_test(a_window_ignores_the_results_in_the_log),
        cmocka_unit_test(a_lost_reply_is_sent_again),
        cmocka_unit_test(a_delayed_heartbeat_does_not_prevent_resending),
        cmocka_unit_test(calls_whose_results_the_session_has_lost_are_uncertain),
        cmocka_unit_test(a_leader_of_an_earlier_version_gets_no_call_of_a_window),
        cmocka_unit_test(a_window_that_has_used_its_numbers_is_followed_by_another_one),
        cmocka_unit_test(a_window_does_not_get_the_results_of_a_plain_request),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
