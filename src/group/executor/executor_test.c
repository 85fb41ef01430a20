/* These tests script the rare cases of speculative execution, with a counter as the state. */
#include "group/cluster_test.h"

#define KIND    CAKE__EXECUTED_KINDS "tally"
#define PENDING INT64_MAX

typedef struct counting_executor {
    cake__executor_t base;
    uint64_t committed; /* This is the number of the latest effects that were reported as committed. */
    int64_t result;     /* This is the count or the error of this node's latest call. */
    cake_groups_t *groups;
    cake_timer_t timer;
    const char *item;                  /* submit_item sends this item. */
    const cake__group_request_t *copy; /* deliver_copy passes this request to the replica. */
} counting_executor_t;

typedef struct executor_test {
    test_cluster_t cluster;
    counting_executor_t executors[4];
} executor_test_t;

/* "add" increments the count, "get" reads it, and "round" increments it only if it is odd. */
static cake__execution_outcome_t execute_item(cake__executor_t *executor, const cake__execution_t *execution)
{
    tally_t *tally = execution->state;
    const char verb = *(const char *)execution->item.data;
    if (verb == 'a' || (verb == 'r' && tally->count % 2 == 1)) {
        tally->count++;
        cake__put_u8(execution->effects, 1);
    }
    cake__put_u64(execution->result, tally->count);
    return CAKE__EXECUTED;
}

static void on_committed(cake__executor_t *executor, uint64_t number, cake_slice_t effects)
{
    CAKE_CONTAINER_OF(executor, counting_executor_t, base)->committed = number;
}

static void on_result(int err, cake_slice_t result, void *executor)
{
    ((counting_executor_t *)executor)->result = err != 0 ? err : (int64_t)cake__load_le(result.data, 8);
}

static void attach_executor(void *arg)
{
    counting_executor_t *executor = arg;
    assert_int_equal(cake__executor_attach(&executor->base, executor->groups, KIND, KIND, NULL), 0);
}

static void detach_executor(void *executor)
{
    cake__executor_detach(&((counting_executor_t *)executor)->base);
}

static void submit_item(void *arg)
{
    counting_executor_t *executor = arg;
    assert_int_equal(cake__executor_submit(&executor->base, cake__slice_str(executor->item), on_result, executor), 0);
}

static void deliver_copy(void *arg)
{
    const counting_executor_t *executor = arg;
    cake__replica_queue_execution(executor->base.group->replica, executor->copy);
}

static void run_on_loop(executor_test_t *test, int id, cake_event_fn fn)
{
    cake_env_t *env = test->executors[id].groups->env;
    cake_post_t post = {.fn = fn, .arg = &test->executors[id]};
    env->ops->post(env, &post);
    wait_ms(&test->cluster, 10);
}

/* Returns the result, or PENDING if there is none after this time. */
static int64_t run_for_ms(executor_test_t *test, int id, const char *item, uint64_t ms)
{
    counting_executor_t *executor = &test->executors[id];
    executor->result = PENDING;
    executor->item = item;
    run_on_loop(test, id, submit_item);
    for (; executor->result == PENDING && ms > 0; ms--)
        wait_ms(&test->cluster, 1);
    return executor->result;
}

static int64_t run_item(executor_test_t *test, int id, const char *item)
{
    return run_for_ms(test, id, item, 60000);
}

static void transfer_to(executor_test_t *test, int id)
{
    assert_int_equal(cake_group_transfer(test->executors[id].base.group, (uint16_t)id), 0);
}

/* Node 1 leads, and every node has a session. */
static void open_test(executor_test_t *test)
{
    test->cluster.kind = KIND;
    voting_open(&test->cluster.voting, 3);
    for (int id = 1; id <= 3; id++) {
        open_groups(&test->cluster, id);
        test->executors[id].base = (cake__executor_t){.execute = execute_item, .on_committed = on_committed};
        test->executors[id].groups = test->cluster.nodes[id].groups;
        run_on_loop(test, id, attach_executor);
    }
    wait_ms(&test->cluster, 3000);
    transfer_to(test, 1);
    for (int id = 1; id <= 3; id++)
        assert_int_equal(run_item(test, id, "add"), id);
}

static void close_test(executor_test_t *test)
{
    for (int id = 1; id <= 3; id++)
        run_on_loop(test, id, detach_executor);
    test_close(&test->cluster);
}

/* The followers still confirm the leadership, but cannot store the entry. */
static void nothing_reveals_effects_before_their_commit(void **state)
{
    executor_test_t test = {0};
    open_test(&test);
    test.cluster.nodes[2].wal.refusing.err = test.cluster.nodes[3].wal.refusing.err = CAKE_EIO;
    assert_int_equal(run_for_ms(&test, 1, "add", 20), PENDING);
    assert_int_equal(run_for_ms(&test, 2, "get", 200), PENDING);
    assert_int_equal(test.executors[1].committed, 3);
    test.cluster.nodes[2].wal.refusing.err = test.cluster.nodes[3].wal.refusing.err = 0;
    wait_ms(&test.cluster, 3000);
    assert_int_equal(test.executors[1].result, 4);
    assert_int_equal(test.executors[1].committed, 4);
    close_test(&test);
}

static void an_isolated_leader_answers_no_read(void **state)
{
    executor_test_t test = {0};
    open_test(&test);
    cluster_cut_off(&test.cluster.voting.cluster, 1, true);
    assert_int_equal(run_item(&test, 2, "add"), 4);
    assert_int_equal(cake__executor_leader(&test.executors[1].base), 1);
    assert_int_equal(run_item(&test, 1, "get"), CAKE_EUNCERTAIN);
    close_test(&test);
}

static void an_isolated_leader_discards_its_overwritten_effects(void **state)
{
    executor_test_t test = {0};
    open_test(&test);
    cluster_cut_off(&test.cluster.voting.cluster, 1, true);
    assert_int_equal(run_item(&test, 1, "add"), CAKE_EUNCERTAIN);
    assert_int_equal(run_item(&test, 2, "get"), 3);
    cluster_cut_off(&test.cluster.voting.cluster, 1, false);
    wait_ms(&test.cluster, 10000);
    assert_int_equal(((const tally_t *)cake__executor_state(&test.executors[1].base))->count, 3);
    close_test(&test);
}

/* The snapshots of node 1 fail at first, so that a snapshot becomes due while the node speculates. */
static void a_snapshot_omits_uncommitted_effects(void **state)
{
    executor_test_t test = {.cluster.options.snapshot_after_bytes = 1};
    open_test(&test);
    wait_ms(&test.cluster, 3000);
    test.cluster.nodes[1].snapshots.refusing.err = CAKE_EIO;
    assert_int_equal(run_item(&test, 1, "add"), 4);
    test.cluster.nodes[2].wal.refusing.err = test.cluster.nodes[3].wal.refusing.err = CAKE_EIO;
    assert_int_equal(run_for_ms(&test, 1, "add", 20), PENDING);
    test.cluster.nodes[1].snapshots.refusing.err = 0;
    const uint64_t saved_index = test.executors[1].base.group->replica->raft.snapshot.index;
    wait_ms(&test.cluster, 10000);
    const cake__group_replica_t *replica = test.executors[1].base.group->replica;
    assert_true(cake__replica_is_speculating(replica) && saved_index < replica->applied);
    assert_int_equal(replica->raft.snapshot.index, saved_index);
    close_test(&test);
}

static void a_delayed_copy_of_a_request_without_effects_does_not_run(void **state)
{
    executor_test_t test = {0};
    open_test(&test);
    assert_int_equal(run_item(&test, 1, "add"), 4);
    assert_int_equal(run_item(&test, 2, "round"), 4);
    const cake_group_t *sender = test.executors[2].base.group;
    const cake__group_request_t copy = {.kind = CAKE__GROUP_EXECUTE,
                                        .node_id = 2,
                                        .run = sender->groups->wal->position.run,
                                        .generation = sender->client.generation,
                                        .sequence = sender->groups->last_sequence,
                                        .term = sender->replica->raft.hard.term,
                                        .items = cake__slice_str("\5round")};
    assert_int_equal(run_item(&test, 1, "add"), 5);
    for (int leader = 1; leader <= 3; leader += 2) {
        transfer_to(&test, leader);
        test.executors[leader].copy = &copy;
        run_on_loop(&test, leader, deliver_copy);
        wait_ms(&test.cluster, 1000);
        assert_int_equal(run_item(&test, 1, "get"), 5);
    }
    close_test(&test);
}

/* A copy of a request runs again, and increments the odd count, only after the leader has dropped its slot. */
static void the_leader_remembers_four_runs_of_a_node(void **state)
{
    executor_test_t test = {0};
    open_test(&test);
    const uint64_t term = test.executors[1].base.group->replica->raft.hard.term;
    cake__group_request_t copy = {.kind = CAKE__GROUP_EXECUTE, .node_id = 9, .generation = 1, .sequence = 1};
    copy.term = term;
    test.executors[1].copy = &copy;
    for (uint64_t run = 1; run <= 5; run++) {
        copy.run = run;
        copy.items = cake__slice_str("\3get");
        run_on_loop(&test, 1, deliver_copy);
        copy.run = 1;
        copy.items = cake__slice_str("\5round");
        run_on_loop(&test, 1, deliver_copy);
        assert_int_equal(run_item(&test, 1, "get"), run <= 4 ? 3 : 4);
    }
    close_test(&test);
}

static void submit_seven(void *executor)
{
    for (int i = 0; i < 7; i++)
        submit_item(executor);
}

/* One client sends its next call immediately, and seven other clients follow a moment later. */
static void submit_staggered(int err, cake_slice_t result, void *arg)
{
    counting_executor_t *executor = arg;
    cake_env_t *env = executor->groups->env;
    submit_item(executor);
    executor->timer = CAKE_TIMER_INIT(submit_seven, executor);
    env->ops->timer_arm(env, &executor->timer, cake__now_ns(env) + 100000);
}

static void submit_first_round(void *arg)
{
    counting_executor_t *executor = arg;
    submit_seven(executor);
    assert_int_equal(cake__executor_submit(&executor->base, cake__slice_str("add"), submit_staggered, executor), 0);
}

static void clients_that_were_answered_together_share_the_next_entry(void **state)
{
    executor_test_t test = {0};
    open_test(&test);
    const cake__raft_log_t *log = &test.executors[1].base.group->replica->raft.log;
    const uint64_t last = log->last;
    test.executors[1].item = "add";
    run_on_loop(&test, 1, submit_first_round);
    wait_ms(&test.cluster, 50);
    assert_int_equal(test.executors[1].result, 3 + 16);
    assert_int_equal(log->last, last + 2);
    assert_int_equal(test.executors[2].committed, 3 + 2);
    close_test(&test);
}

static void expect_huge_value(void *arg)
{
    const counting_executor_t *executor = arg;
    cake__executor_expect_copies(&executor->base, executor->groups->env, 512u << 20);
}

/* To its peers, a leader that copies for seconds looks like one that is cut off. */
static void a_leader_that_has_announced_a_huge_value_may_be_silent(void **state)
{
    executor_test_t test = {0};
    open_test(&test);
    run_on_loop(&test, 1, expect_huge_value);
    wait_ms(&test.cluster, 300);
    cluster_cut_off(&test.cluster.voting.cluster, 1, true);
    wait_ms(&test.cluster, 3000);
    assert_int_equal(cake__executor_leader(&test.executors[2].base), 1);
    cluster_cut_off(&test.cluster.voting.cluster, 1, false);
    wait_ms(&test.cluster, 25000);
    cluster_cut_off(&test.cluster.voting.cluster, 1, true);
    wait_ms(&test.cluster, 3000);
    assert_in_range(cake__executor_leader(&test.executors[2].base), 2, 3);
    close_test(&test);
}

/* Every record counts as large, so every turn ends early. */
static void requests_complete_although_each_copy_ends_a_turn(void **state)
{
    executor_test_t test = {0};
    open_test(&test);
    for (int id = 1; id <= 3; id++)
        test.executors[id].groups->peers->limits.copy_bytes = 1;
    for (int id = 1; id <= 3; id++)
        assert_int_equal(run_for_ms(&test, id, "add", 1000), 3 + id);
    close_test(&test);
}

static void request_snapshot(void *arg)
{
    const counting_executor_t *executor = arg;
    cake__executor_request_snapshot(&executor->base, executor->committed);
}

static cake__snapshot_report_t request_and_report(executor_test_t *test, int id)
{
    cake__snapshot_report_t report;
    wait_ms(&test->cluster, 1000);
    run_on_loop(test, id, request_snapshot);
    wait_ms(&test->cluster, 500);
    assert_true(cake__executor_report_snapshots(&test->executors[id].base, &report));
    return report;
}

static void a_requested_snapshot_is_taken_once_and_retried_after_a_failure(void **state)
{
    executor_test_t test = {0};
    open_test(&test);
    for (int id = 1; id <= 2; id++) {
        const cake__snapshot_report_t report = request_and_report(&test, id);
        assert_true(report.number == 3 && report.save_count == 1 && report.stored_ms != 0 && !report.is_saving);
        assert_int_equal(request_and_report(&test, id).save_count, 1);
    }
    assert_int_equal(run_item(&test, 1, "add"), 4);
    test.cluster.nodes[2].snapshots.refusing.err = CAKE_EIO;
    cake__snapshot_report_t report = request_and_report(&test, 2);
    assert_true(report.has_failed && report.number == 3);
    test.cluster.nodes[2].snapshots.refusing.err = 0;
    report = request_and_report(&test, 2);
    assert_true(!report.has_failed && report.number == 4 && report.save_count == 2);
    close_test(&test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(nothing_reveals_effects_before_their_commit),
        cmocka_unit_test(an_isolated_leader_answers_no_read),
        cmocka_unit_test(an_isolated_leader_discards_its_overwritten_effects),
        cmocka_unit_test(a_snapshot_omits_uncommitted_effects),
        cmocka_unit_test(a_delayed_copy_of_a_request_without_effects_does_not_run),
        cmocka_unit_test(the_leader_remembers_four_runs_of_a_node),
        cmocka_unit_test(a_leader_that_has_announced_a_huge_value_may_be_silent),
        cmocka_unit_test(requests_complete_although_each_copy_ends_a_turn),
        cmocka_unit_test(clients_that_were_answered_together_share_the_next_entry),
        cmocka_unit_test(a_requested_snapshot_is_taken_once_and_retried_after_a_failure),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
