/* These tests cover requests, failover, placement and state machines that misbehave.
 * ctest: no-tsan: the simulated cluster has no threads */
#include "base/random.h"
#include "group/cluster_test.h"
#include "group/wire_test.h"

static void every_node_submits_and_queries(void **state)
{
    test_cluster_t test = {.nodes[4].lacks_kind = true};
    test_open(&test, 5); /* Node 5 never opens its groups, like a node of an older version. */
    open_groups(&test, 4);
    for (int i = 1; i <= 12; i++) {
        assert_int_equal(add(&test, i % 4 + 1), i);
        assert_int_equal(count_on(&test, (i + 1) % 4 + 1), i);
    }
    assert_int_equal(add_to(&test, 4, "other"), 1);
    assert_int_equal(stats_on(&test, 4).replicas, 0);
    test_close(&test);
}

static void invalid_requests_change_nothing(void **state)
{
    static uint8_t large[CAKE_GROUP_DATA_MAX + 1];
    test_cluster_t test = {0};
    cake_group_t *group;
    test_open(&test, 4);
    open_groups(&test, 4);
    assert_int_equal(cake_group_submit(group_on(&test, 2, "g"), large, sizeof large, NULL), CAKE_ETOOBIG);
    assert_int_equal(cake_group_open(test.nodes[1].groups, "", "tally", NULL, &group), CAKE_EINVAL);
    assert_int_equal(cake_group_open(test.nodes[1].groups, "g", "queue", NULL, &group), CAKE_ECONFLICT);
    assert_int_equal(cake_group_open(test.nodes[4].groups, "g", "queue", NULL, &group), 0);
    assert_int_equal(cake_group_submit(group, "add", 3, NULL), CAKE_ECONFLICT);
    assert_int_equal(cake_group_open(test.nodes[4].groups, "missing", NULL, NULL, &group), 0);
    assert_int_equal(cake_group_submit(group, "add", 3, NULL), CAKE_ENOTFOUND);
    assert_int_equal(cake_group_transfer(group_on(&test, 2, "g"), 4), CAKE_EUNAVAILABLE);
    assert_int_equal(cake_group_rescue(group_on(&test, 2, "g")), CAKE_ECONFLICT);
    assert_int_equal(cake_group_submit(group_on(&test, 2, "g"), large, sizeof large - 1, NULL), 0);
    assert_int_equal(count_on(&test, 4), 1);
    test_close(&test);
}

static void expect_next(int err, cake_slice_t result, void *arg)
{
    uint64_t *count = arg;
    ++*count;
    assert_int_equal(err, 0);
    assert_memory_equal(result.data, count, sizeof *count);
}

/* Node 4 never gets the first reply. It resends to a leader that knows the command only from its snapshot. */
static void a_resent_command_returns_its_first_result(void **state)
{
    test_cluster_t test = {.options = {.snapshot_after_bytes = 1, .timeout_ms = 120000}, .nodes[4].lacks_kind = true};
    uint64_t count = 1;
    test_open(&test, 4);
    open_groups(&test, 4);
    assert_int_equal(add(&test, 4), 1);
    test.nodes[2].wal.refusing.err = test.nodes[3].wal.refusing.err = CAKE_EIO;
    assert_int_equal(cake_group_submit_async(group_on(&test, 4, "g"), "add", 3, expect_next, &count), 0);
    wait_ms(&test, 100);
    cluster_cut_off(&test.voting.cluster, 4, true);
    wait_ms(&test, 3000);
    test.nodes[2].wal.refusing.err = test.nodes[3].wal.refusing.err = 0;
    add_until(&test, 1, 20);
    for (int id = 1; id <= 3; id++)
        crash_node(&test, id);
    restart_node(&test, 2);
    restart_node(&test, 3);
    assert_int_equal(count, 1);
    cluster_cut_off(&test.voting.cluster, 4, false);
    assert_int_equal(add(&test, 4), 21);
    assert_int_equal(count, 2);
    test_close(&test);
}

static size_t run_one_command(cake__group_machine_t *machine, uint64_t run, uint64_t generation)
{
    const cake__group_request_t request = {
        .node_id = 1, .run = run, .generation = generation, .sequence = 1, .items = {"\0", 1}};
    cake__buf_t scratch = {.alloc = machine->alloc};
    cake__group_reply_t reply;
    assert_int_equal(cake__group_machine_run(machine, &request, 0, &scratch, &reply), 0);
    cake__buf_free(&scratch);
    return machine->command_count;
}

static void a_restarted_node_fences_its_previous_run(void **state)
{
    test_node_t node = {.alloc = &cake__libc_alloc};
    const cake_machine_t kind = {
        .version = 1, .arg = &node, .create = tally_create, .destroy = tally_destroy, .apply = tally_apply};
    cake__group_machine_t machine = {.kind = &kind, .alloc = node.alloc};
    assert_int_equal(cake__group_machine_load(&machine, "g", NULL), 0);
    assert_int_equal(run_one_command(&machine, 'A', 1), 1);
    assert_int_equal(run_one_command(&machine, 'B', 1), 1);
    assert_int_equal(run_one_command(&machine, 'B', 2), 2);
    assert_int_equal(run_one_command(&machine, 'A', 1), 2);
    assert_int_equal(run_one_command(&machine, 'B', 2), 2);
    cake__group_machine_destroy(&machine);
}

static int deliver_reply_of_another_run(void *arg)
{
    cake_group_t *group = arg;
    const uint8_t result[16] = {[4] = 8, [8] = 99};
    const cake__group_reply_t reply = {.node_id = group->groups->node->id,
                                       .run = group->groups->wal->position.run + 1,
                                       .sequence = cake__group_client_sequence(group, CAKE__GROUP_SUBMIT),
                                       .results = {result, sizeof result}};
    cake__group_send_reply(group, &reply);
    return reply.sequence == 0;
}

/* Every run numbers its requests from 1, so a delayed reply can have the number of a current request. */
static void a_reply_to_another_run_is_ignored(void **state)
{
    test_cluster_t test = {0};
    uint64_t count = 1;
    test_open(&test, 3);
    assert_int_equal(add(&test, 2), 1);
    cluster_cut_off(&test.voting.cluster, 1, true);
    assert_int_equal(cake_group_submit_async(group_on(&test, 2, "g"), "add", 3, expect_next, &count), 0);
    wait_ms(&test, 100);
    assert_int_equal(cake__groups_run(test.nodes[2].groups, deliver_reply_of_another_run, group_on(&test, 2, "g")), 0);
    assert_int_equal(add(&test, 2), 3);
    test_close(&test);
}

static void random_records_are_rejected_or_decoded_faithfully(void **state)
{
    cake__random_t random;
    unsigned accepted = 0;
    cake__random_init(&random, 1);
    for (int round = 0; round < 20000; round++) {
        uint8_t bytes[96];
        for (size_t i = 0; i < sizeof bytes; i++)
            bytes[i] = (uint8_t)cake__random_below(&random, cake__random_below(&random, 4) == 0 ? 256 : 2);
        accepted += check_group_records(cake__slice(bytes, cake__random_below(&random, sizeof bytes)));
    }
    assert_in_range(accepted, 5000, 50000);
}

static void large_results_split_a_batch_in_order(void **state)
{
    test_cluster_t test = {0};
    uint64_t count = 0;
    for (int id = 1; id <= 3; id++)
        test.nodes[id] = (test_node_t){.pads_results = true, .padding_bytes = 600u << 10};
    test_open(&test, 3);
    cake_group_t *group = group_on(&test, 2, "g");
    for (int i = 0; i < 7; i++)
        assert_int_equal(cake_group_submit_async(group, "add", 3, expect_next, &count), 0);
    assert_int_equal(add(&test, 2), 8);
    assert_int_equal(count, 7);
    test.nodes[1].padding_bytes = CAKE_GROUP_DATA_MAX;
    assert_int_equal(count_on(&test, 2), CAKE_ETOOBIG);
    test_close(&test);
}

static void an_isolated_leader_neither_answers_nor_removes_members(void **state)
{
    test_cluster_t test = {.options.replace_after_ms = 1};
    test_open(&test, 3);
    assert_int_equal(add(&test, 1), 1);
    cluster_cut_off(&test.voting.cluster, 1, true);
    assert_int_equal(add(&test, 2), 2);
    assert_int_equal(replica_on(&test, 1).leader, 1);
    assert_int_equal(count_on(&test, 1), CAKE_ENOTENOUGHNODES);
    assert_int_equal(replica_on(&test, 1).leader, 0);
    assert_int_equal(add(&test, 1), CAKE_ENOTENOUGHNODES);
    assert_int_equal(replica_on(&test, 1).member_count, 3);
    cluster_cut_off(&test.voting.cluster, 1, false);
    assert_int_equal(count_on(&test, 1), 2);
    test_close(&test);
}

static void idle_groups_are_silent_and_spread_their_leaders(void **state)
{
    test_cluster_t test = {0};
    char name[16];
    test_open(&test, 3);
    for (int i = 1; i < 60; i++) {
        snprintf(name, sizeof name, "idle-%d", i);
        assert_int_equal(add_to(&test, 1, name), 1);
    }
    crash_node(&test, 3);
    wait_ms(&test, 3000);
    assert_int_equal(stats_on(&test, 1).leaders + stats_on(&test, 2).leaders, 60);
    restart_node(&test, 3);
    wait_ms(&test, 15000);
    for (int id = 1; id <= 3; id++) {
        const cake_groups_stats_t before = stats_on(&test, id);
        wait_ms(&test, 10000);
        assert_in_range(before.leaders, 8, 32);
        assert_int_equal(stats_on(&test, id).messages_sent, before.messages_sent);
        assert_int_equal(stats_on(&test, id).wal_writes, before.wal_writes);
    }
    test_close(&test);
}

static int step_down_silently(void *arg)
{
    cake__group_replica_t *replica = arg;
    replica->seen_leader = 0;
    replica->group->groups->peers->are_hashes_stale = true;
    replica->election_ns = CAKE_NEVER;
    return cake__replica_step(replica, (cake__raft_event_t){.kind = CAKE__RAFT_LEADER_LOST});
}

static void an_idle_group_notices_a_leader_that_has_stepped_down(void **state)
{
    test_cluster_t test = {0};
    test_open(&test, 3);
    wait_ms(&test, 1000);
    const uint64_t term = replica_on(&test, 2).term;
    assert_int_equal(cake__groups_run(test.nodes[1].groups, step_down_silently, group_on(&test, 1, "g")->replica), 0);
    wait_ms(&test, 3000);
    assert_true(replica_on(&test, 2).term > term);
    test_close(&test);
}

static void dead_and_draining_members_are_replaced(void **state)
{
    test_cluster_t test = {.options.replace_after_ms = 5000};
    test_open(&test, 4);
    open_groups(&test, 4);
    assert_int_equal(add(&test, 1), 1);
    crash_node(&test, 3);
    wait_ms(&test, 10000);
    assert_three_healthy_voters(&test, 4);
    restart_node(&test, 3);
    wait_ms(&test, 10000);
    assert_int_equal(stats_on(&test, 3).replicas, 0);
    assert_int_equal(cake_groups_drain(test.nodes[1].groups, true), 0);
    wait_ms(&test, 10000);
    assert_int_equal(stats_on(&test, 1).replicas, 0);
    assert_three_healthy_voters(&test, 3);
    assert_int_equal(add(&test, 1), 2);
    test_close(&test);
}

static void a_failed_machine_stops_only_its_replica(void **state)
{
    test_cluster_t test = {.nodes[1].apply_err = CAKE_EINTERNAL};
    test_open(&test, 3);
    assert_int_equal(cake_group_transfer(group_on(&test, 1, "other"), 1), 0);
    assert_int_equal(add(&test, 1), 1);
    assert_int_equal(replica_on(&test, 1).err, CAKE_EINTERNAL);
    assert_int_equal(add_to(&test, 1, "other"), 1);
    assert_int_equal(stats_on(&test, 1).leaders, 1);

    /* After a failed allocation, a replica discards the half-applied command and rebuilds its state. */
    test.nodes[2].apply_err = test.nodes[3].apply_err = CAKE_ENOMEM;
    assert_int_equal(add(&test, 1), CAKE_EUNCERTAIN);
    test.nodes[2].apply_err = test.nodes[3].apply_err = 0;
    assert_int_equal(add(&test, 1), 3);
    test_close(&test);
}

static void a_diverged_replica_reports_it_and_does_not_lead(void **state)
{
    test_cluster_t test = {.nodes[3].skew = 1};
    test_open(&test, 3);
    add_until(&test, 1, 2);
    wait_ms(&test, 1000);
    assert_int_equal(replica_on(&test, 2).err, 0);
    assert_int_equal(replica_on(&test, 3).err, CAKE_ECONFLICT);
    (void)cake_group_transfer(group_on(&test, 2, "g"), 3);
    assert_int_equal(count_on(&test, 3), 2);
    crash_node(&test, 1);
    assert_int_equal(add(&test, 3), 3);
    test_close(&test);
}

static void repair_node(test_cluster_t *test, int id)
{
    crash_node(test, id);
    test->nodes[id].skew = 0;
    disk_lose(&test->nodes[id].wal);
    disk_lose(&test->nodes[id].snapshots);
    restart_node(test, id);
    wait_ms(test, 20000);
}

/* This test and the next one follow the remedies in docs/operations/groups.md. */
static void a_diverged_follower_is_replaced(void **state)
{
    test_cluster_t test = {.nodes[3].skew = 1};
    test_open(&test, 3);
    add_until(&test, 1, 2);
    wait_ms(&test, 1000);
    assert_int_equal(replica_on(&test, 3).err, CAKE_ECONFLICT);
    repair_node(&test, 3);
    for (int id = 1; id <= 3; id++)
        assert_three_healthy_voters(&test, id);
    test_close(&test);
}

static void a_diverged_leader_is_replaced(void **state)
{
    test_cluster_t test = {.options.snapshot_after_bytes = 2000, .nodes[1].skew = 100};
    test_open(&test, 3);
    assert_int_equal(add(&test, 1), 101);
    assert_int_equal(add(&test, 1), 102);
    wait_ms(&test, 1000);
    for (int id = 1; id <= 3; id++)
        assert_int_equal(replica_on(&test, id).err, id == 1 ? 0 : CAKE_ECONFLICT);
    repair_node(&test, 1);
    assert_int_equal(add(&test, 2), 3);
    const uint64_t last_index = replica_on(&test, 2).last_index;
    for (int id = 1; id <= 3; id++) {
        while (replica_on(&test, id).snapshot_index < last_index)
            assert_in_range(add(&test, 2), 4, 100);
    }
    for (int id = 1; id <= 3; id++) {
        crash_node(&test, id);
        restart_node(&test, id);
        wait_ms(&test, 10000);
    }
    for (int id = 1; id <= 3; id++)
        assert_three_healthy_voters(&test, id);
    test_close(&test);
}

/* A simulated callback cannot hang, so this function marks the first workers as if their jobs had just started. */
static void occupy_workers(test_cluster_t *test, int id, size_t count, uint64_t stall_after_ms)
{
    cake_groups_t *groups = test->nodes[id].groups;
    for (size_t i = 0; i < CAKE__GROUP_WORKERS_MAX; i++)
        groups->workers[i].stall_ns = i < count ? cake__deadline_ns(groups->env, stall_after_ms) : 0;
}

static void stalled_workers_do_not_block_other_groups(void **state)
{
    test_cluster_t test = {0};
    test_open(&test, 3);
    assert_int_equal(add(&test, 1), 1);
    wait_ms(&test, 3000);
    const uint64_t term = replica_on(&test, 1).term;
    occupy_workers(&test, 1, CAKE__GROUP_WORKERS, 1000);
    assert_int_equal(add(&test, 1), 2);
    assert_int_equal(replica_on(&test, 1).term, term);

    occupy_workers(&test, 1, CAKE__GROUP_WORKERS_MAX, 0);
    assert_int_equal(add(&test, 1), 3);
    assert_int_equal(replica_on(&test, 1).err, CAKE_EBUSY);
    assert_int_equal(stats_on(&test, 1).unhealthy, 1);
    assert_in_range(replica_on(&test, 1).leader, 2, 3);

    occupy_workers(&test, 1, 0, 0);
    assert_int_equal(add(&test, 1), 4);
    wait_ms(&test, 10000);
    assert_three_healthy_voters(&test, 1);
    assert_int_equal(replica_on(&test, 1).leader, 1);
    test_close(&test);
}

static void a_follower_relays_requests_around_a_broken_link(void **state)
{
    test_cluster_t test = {.nodes[4].lacks_kind = true};
    test_open(&test, 4);
    open_groups(&test, 4);
    assert_int_equal(add(&test, 4), 1);
    cake__world_cut_both(test.voting.cluster.world, 1, 3, true);
    cake__world_cut_both(test.voting.cluster.world, 1, 4, true);
    for (int i = 2; i <= 5; i++) {
        assert_int_equal(add(&test, 3 + i % 2), i);
        assert_int_equal(count_on(&test, 4 - i % 2), i);
    }
    assert_int_equal(replica_on(&test, 2).leader, 1);
    test_close(&test);
}

static void expect_cause(const cake_group_state_t *state, void *arg)
{
    assert_non_null(strstr(state->why, cake_strerror(state->err)));
}

static void the_log_stops_growing_while_snapshots_fail(void **state)
{
    test_cluster_t test = {.options.snapshot_after_bytes = 100};
    int64_t count = 0;
    for (int id = 1; id <= 3; id++)
        test.nodes[id].save_err = CAKE_EPARSE;
    test_open(&test, 3);
    while (add(&test, 1) > 0)
        assert_in_range(++count, 1, 100);
    assert_int_equal(replica_on(&test, 1).err, CAKE_EPARSE);
    assert_int_equal(cake_groups_list(test.nodes[1].groups, expect_cause, NULL), 0);
    assert_int_equal(add_to(&test, 1, "other"), 1);
    for (int id = 1; id <= 3; id++)
        test.nodes[id].save_err = 0;
    assert_in_range(add(&test, 1), count + 1, count + 2);
    test_close(&test);
}

static void a_leader_with_a_full_disk_hands_over(void **state)
{
    test_cluster_t test = {0};
    test_open(&test, 3);
    test.nodes[1].wal.refusing.err = CAKE_ENOSPC;
    assert_int_equal(add(&test, 2), 1);
    wait_ms(&test, 3000);
    assert_int_equal(replica_on(&test, 1).err, CAKE_ENOSPC);
    assert_in_range(replica_on(&test, 2).leader, 2, 3);
    test.nodes[2].wal.refusing.err = CAKE_ENOSPC;
    assert_int_equal(add(&test, 2), CAKE_EUNCERTAIN);
    test.nodes[1].wal.refusing.err = test.nodes[2].wal.refusing.err = 0;
    assert_int_equal(add(&test, 2), 3);
    test_close(&test);
}

/* The group has four voters. Node 4 is down, and nodes 2 and 3 reach only the leader, so neither could win. */
static void a_leader_hands_over_only_to_a_voter_with_a_quorum(void **state)
{
    test_cluster_t test = {0};
    cake_group_t *group;
    test_open(&test, 4);
    open_groups(&test, 4);
    wait_ms(&test, 3000);
    const cake_group_options_t options = {.size = sizeof options, .replicas = 4};
    assert_int_equal(cake_group_open(test.nodes[1].groups, "four", "tally", &options, &group), 0);
    assert_int_equal(cake_group_transfer(group, 1), 0);
    crash_node(&test, 4);
    cake__world_cut_both(test.voting.cluster.world, 2, 3, true);
    wait_ms(&test, 3000);
    const cake__raft_t *raft = &group->replica->raft;
    const uint64_t term = raft->hard.term;
    assert_int_equal(cake_groups_drain(test.nodes[1].groups, true), 0);
    wait_ms(&test, 3000);
    assert_int_equal(raft->hard.term, term);
    assert_int_equal(add_to(&test, 2, "four"), 1);
    cake__world_cut_both(test.voting.cluster.world, 2, 3, false);
    wait_ms(&test, 5000);
    assert_in_range(cake__raft_node_of(raft->leader), 2, 3);
    test_close(&test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(every_node_submits_and_queries),
        cmocka_unit_test(invalid_requests_change_nothing),
        cmocka_unit_test(a_resent_command_returns_its_first_result),
        cmocka_unit_test(a_restarted_node_fences_its_previous_run),
        cmocka_unit_test(a_reply_to_another_run_is_ignored),
        cmocka_unit_test(random_records_are_rejected_or_decoded_faithfully),
        cmocka_unit_test(large_results_split_a_batch_in_order),
        cmocka_unit_test(an_isolated_leader_neither_answers_nor_removes_members),
        cmocka_unit_test(idle_groups_are_silent_and_spread_their_leaders),
        cmocka_unit_test(an_idle_group_notices_a_leader_that_has_stepped_down),
        cmocka_unit_test(dead_and_draining_members_are_replaced),
        cmocka_unit_test(a_failed_machine_stops_only_its_replica),
        cmocka_unit_test(a_diverged_replica_reports_it_and_does_not_lead),
        cmocka_unit_test(a_diverged_follower_is_replaced),
        cmocka_unit_test(a_diverged_leader_is_replaced),
        cmocka_unit_test(stalled_workers_do_not_block_other_groups),
        cmocka_unit_test(a_follower_relays_requests_around_a_broken_link),
        cmocka_unit_test(the_log_stops_growing_while_snapshots_fail),
        cmocka_unit_test(a_leader_with_a_full_disk_hands_over),
        cmocka_unit_test(a_leader_hands_over_only_to_a_voter_with_a_quorum),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
