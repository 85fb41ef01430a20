/* These tests check that the signals are honest, and that the findings name the causes. */
#include "cluster/health/health.h"
#include "cluster/health/health_test.h"
#include "sim/env/world.h"

static void open_ready(test_cluster_t *test)
{
    test_open(test, 3);
    add_until(test, 1, 3);
    for (int id = 1; id <= 3; id++)
        await_ready(test, id);
}

static void start_node(test_cluster_t *test, int id)
{
    start_registers(test, id);
    open_groups(test, id);
}

static int await_safety(test_cluster_t *test, int id)
{
    return await_signal(test, id, CAKE_SIGNAL_SAFE_TO_STOP, 1000);
}

static void a_healthy_cluster_gives_all_signals(void **state)
{
    test_cluster_t test = {0};
    open_ready(&test);
    for (int id = 1; id <= 3; id++) {
        cake_health_t health = CAKE_HEALTH_INIT;
        assert_int_equal(cake_cluster_health(node_on(&test, id), &health, NULL, NULL), 0);
        assert_int_equal(health.signals[CAKE_SIGNAL_SERVING].err, 0);
        assert_int_equal(health.signals[CAKE_SIGNAL_SAFE_TO_STOP].err, CAKE_EUNCERTAIN);
        assert_true(health.store.failure_tolerance == 1 && health.registers.failure_tolerance == 1);
        assert_int_equal(await_safety(&test, id), 0);
        assert_finding(&test, id, NULL, NULL);
    }
    assert_int_equal(await_signal(&test, 1, (cake_signal_t)CAKE_SIGNAL_COUNT, 1000), CAKE_EINVAL);
    assert_int_equal(cake_cluster_health(node_on(&test, 1), &(cake_health_t){0}, NULL, NULL), CAKE_EINVAL);
    assert_int_equal(cake_cluster_health(NULL, &(cake_health_t)CAKE_HEALTH_INIT, NULL, NULL), CAKE_EINVAL);
    test_close(&test);
}

/* ---- Readiness --------------------------------------------------------------------------------------------------- */

static void a_replaced_node_is_ready_once_it_votes(void **state)
{
    test_cluster_t test = {.options.snapshot_after_bytes = 1};
    for (int id = 1; id <= 3; id++)
        test.nodes[id].padding_bytes = 2u << 20;
    open_ready(&test);
    wait_ms(&test, 3000);
    for (int id = 1; id <= 3; id++) {
        erase_node(&test, id);
        cake__host_limit_line(test.voting.cluster.members[id].host, 100000);
        start_node(&test, id);
        await_ready(&test, id);
        assert_three_healthy_voters(&test, id);
        cake__host_limit_line(test.voting.cluster.members[id].host, 0);
    }
    assert_int_equal(add(&test, 1), 4);
    test_close(&test);
}

static void a_replaced_node_is_ready_once_it_votes_in_the_registers(void **state)
{
    test_cluster_t test = {0};
    voting_open(&test.voting, 3);
    assert_int_equal(put_if(&test.voting, 1, "key", "value", 0, NULL), 0);
    for (int id = 1; id <= 3; id++) {
        erase_node(&test, id);
        start_registers(&test, id);
        await_ready(&test, id);
    }
    assert_register(&test.voting, 3, "key", "value");
    test_close(&test);
}

/* Node 3 lacks the state machine, so it gets no invitation. Only the other nodes know that the group needs it. */
static void a_replaced_node_is_not_ready_before_its_invitation(void **state)
{
    test_cluster_t test = {0};
    open_ready(&test);
    erase_node(&test, 3);
    test.nodes[3].lacks_kind = true;
    start_node(&test, 3);
    assert_int_equal(await_signal(&test, 3, CAKE_SIGNAL_READY, 20000), CAKE_ETIMEDOUT);
    assert_unready(&test, 3, "Group g is waiting for a replica on node 3.");
    test_close(&test);
}

/* The test keeps the leader from reviewing its members, so the learner catches up but is not promoted. */
static void a_learner_is_not_ready(void **state)
{
    test_cluster_t test = {0};
    voting_open(&test.voting, 3);
    for (int id = 1; id <= 2; id++)
        open_groups(&test, id);
    wait_ms(&test, 3000);
    cake_group_t *group;
    const cake_group_options_t options = {sizeof options, .replicas = 3, .min_replicas = 1};
    assert_int_equal(cake_group_open(test.nodes[1].groups, "g", "tally", &options, &group), 0);
    assert_int_equal(cake_group_transfer(group, 1), 0);
    await_ready(&test, 3);
    open_groups(&test, 3);
    while (group->replica->raft.config.count < 3)
        assert_true(cake__world_step(test.voting.cluster.world));
    for (const uint64_t end_ms = now_ms(&test.voting) + 3000; now_ms(&test.voting) < end_ms;) {
        group->replica->review_ns = CAKE_NEVER;
        assert_true(cake__world_step(test.voting.cluster.world));
    }
    assert_int_equal(replica_on(&test, 3).applied_index, replica_on(&test, 1).applied_index);
    assert_unready(&test, 3, "Node 3 is copying group g, and does not vote yet.");
    assert_int_equal(signal_of(&test, 3, CAKE_SIGNAL_SAFE_TO_STOP).err, CAKE_EBUSY);
    group->replica->review_ns = 0;
    assert_int_equal(add(&test, 1), 1);
    await_ready(&test, 3);
    test_close(&test);
}

static void a_restarted_node_is_ready_once_it_has_loaded_its_data(void **state)
{
    test_cluster_t test = {0};
    open_ready(&test);
    const uint64_t applied = replica_on(&test, 1).applied_index;
    crash_node(&test, 3);
    start_node(&test, 3);
    cake__group_replica_t *replica = group_on(&test, 3, "g")->replica;
    while (replica->phase != CAKE__MACHINE_IDLE)
        assert_true(cake__world_step(test.voting.cluster.world));
    assert_true(replica->applied < applied);
    replica->phase = CAKE__MACHINE_UNLOADED;
    replica->phase_ns = CAKE_NEVER;
    assert_int_equal(await_signal(&test, 3, CAKE_SIGNAL_READY, 10000), CAKE_ETIMEDOUT);
    assert_unready(&test, 3, "Node 3 is loading the data of group g.");
    assert_int_equal(signal_of(&test, 3, CAKE_SIGNAL_SERVING).err, 0);
    assert_int_equal(signal_of(&test, 1, CAKE_SIGNAL_READY).err, 0);
    assert_int_equal(await_safety(&test, 1), CAKE_ETIMEDOUT);
    replica->phase_ns = 0;
    assert_int_equal(add(&test, 1), 4);
    await_ready(&test, 3);
    assert_true(replica_on(&test, 3).applied_index >= applied);
    assert_int_equal(await_safety(&test, 1), 0);
    test_close(&test);
}

static void a_restarted_node_is_ready_once_it_has_the_missed_documents(void **state)
{
    static char value[200000];
    for (size_t i = 0; i + 1 < sizeof value; i++)
        value[i] = (char)('0' + cake__mix64(i) % 64);
    test_cluster_t test = {0};
    cluster_t *cluster = &test.voting.cluster;
    voting_open(&test.voting, 3);
    crash_node(&test, 3);
    assert_int_equal(put_text(cluster, 1, "key", value, CAKE_QUORUM), 0);
    wait_ms(&test, 30000);
    cake__host_limit_line(cluster->members[3].host, 100000);
    start_registers(&test, 3);
    await_ready(&test, 3);
    assert_text(cluster, 3, "key", value);
    test_close(&test);
}

static void a_later_replica_does_not_make_a_node_unready(void **state)
{
    test_cluster_t test = {0};
    test_open(&test, 4);
    open_groups(&test, 4);
    await_ready(&test, 4);
    assert_int_equal(replica_on(&test, 4).err, CAKE_ENOTFOUND);
    assert_int_equal(cake_groups_drain(test.nodes[3].groups, true), 0);
    for (int i = 0; i < 5000; i++, wait_ms(&test, 1))
        assert_int_equal(signal_of(&test, 4, CAKE_SIGNAL_READY).err, 0);
    assert_three_healthy_voters(&test, 4);
    test_close(&test);
}

/* The group cannot replace the voter while nodes 1 and 2 do not reach each other. */
static void a_replaced_node_keeps_waiting_while_the_other_voters_are_briefly_unreachable(void **state)
{
    test_cluster_t test = {0};
    open_ready(&test);
    cake__world_t *world = test.voting.cluster.world;
    crash_node(&test, 3);
    disk_lose(&test.nodes[3].wal);
    disk_lose(&test.nodes[3].snapshots);
    cake__world_cut_both(world, 1, 2, true);
    wait_ms(&test, 3000);
    start_node(&test, 3);
    assert_int_equal(await_signal(&test, 3, CAKE_SIGNAL_READY, 4000), CAKE_ETIMEDOUT);
    assert_unready(&test, 3, "Group g is waiting for a replica on node 3.");
    cake__world_cut_both(world, 1, 3, true);
    cake__world_cut_both(world, 2, 3, true);
    assert_int_equal(await_signal(&test, 3, CAKE_SIGNAL_READY, 4000), CAKE_ETIMEDOUT);
    const cake__health_t *health = cake__node_extension_arg(test.voting.cluster.members[3].node, "datacake.health");
    assert_false(health->has_group_votes);
    test_close(&test);
}

typedef enum { IS_CUT_OFF, IS_DOWN, IS_LOADING } voter_state_t;

/* Nodes 3 to 5 hold the group. Node 5 gets a new disk, cannot reach node 4, and finds node 3 in the given state. */
static void assert_silence_hides_no_group(voter_state_t third, const char *cause)
{
    test_cluster_t test = {0};
    cake_group_t *group;
    const cake_group_options_t options = {sizeof options, .replicas = 3, .min_replicas = 3};
    voting_open(&test.voting, 5);
    cake__world_t *world = test.voting.cluster.world;
    for (int id = 3; id <= 5; id++)
        open_groups(&test, id);
    wait_ms(&test, 3000);
    assert_int_equal(cake_group_open(test.nodes[3].groups, "g", "tally", &options, &group), 0);
    crash_node(&test, 5);
    disk_lose(&test.nodes[5].wal);
    disk_lose(&test.nodes[5].snapshots);
    if (third != IS_CUT_OFF)
        crash_node(&test, 3);
    if (third == IS_LOADING) {
        start_registers(&test, 3);
        assert_int_equal(cake_node_publish(node_on(&test, 3), CAKE_GROUPS_PUBLISHED, "", 1), 0);
    }
    wait_ms(&test, 20000);
    cake__world_cut_both(world, 3, 5, third == IS_CUT_OFF);
    cake__world_cut_both(world, 4, 5, true);
    start_node(&test, 5);
    assert_int_equal(await_signal(&test, 5, CAKE_SIGNAL_READY, 30000), CAKE_ETIMEDOUT);
    assert_unready(&test, 5, cause);
    cake__world_cut_both(world, 4, 5, false);
    await_ready(&test, 5);
    test_close(&test);
}

static void a_replaced_node_is_not_ready_while_silent_members_may_hide_its_group(void **state)
{
    assert_silence_hides_no_group(IS_CUT_OFF, "no list of the groups on nodes 3 and 4,");
    assert_silence_hides_no_group(IS_DOWN, "no list of the groups on node 4,");
    assert_silence_hides_no_group(IS_LOADING, "no list of the groups on nodes 3 and 4,");
}

static void silent_members_without_groups_keep_no_node_unready(void **state)
{
    test_cluster_t test = {0};
    voting_open(&test.voting, 5);
    for (uint32_t id = 4; id <= 5; id++)
        cake__world_cut_both(test.voting.cluster.world, 1, id, true);
    open_groups(&test, 1);
    await_ready(&test, 1);
    test_close(&test);
}

/* An operator who trusted an early signal would erase the next disk, and the group would lose its majority for good. */
static void a_replaced_node_is_not_ready_while_its_group_briefly_lacks_a_majority(void **state)
{
    test_cluster_t test = {0};
    open_ready(&test);
    crash_node(&test, 3);
    disk_lose(&test.nodes[3].wal);
    disk_lose(&test.nodes[3].snapshots);
    cake__world_cut_both(test.voting.cluster.world, 1, 2, true);
    wait_ms(&test, 3000);
    start_node(&test, 3);
    assert_int_equal(await_signal(&test, 3, CAKE_SIGNAL_READY, 4500), CAKE_ETIMEDOUT);
    assert_unready(&test, 3, "Group g is waiting for a replica on node 3.");
    cake__world_cut_both(test.voting.cluster.world, 1, 2, false);
    await_ready(&test, 3);
    crash_node(&test, 1);
    wait_ms(&test, 10000);
    assert_finding(&test, 2, "group_no_leader", NULL);
    test_close(&test);
}

static void a_group_without_a_majority_is_critical_but_does_not_block_readiness(void **state)
{
    test_cluster_t test = {0};
    open_ready(&test);
    for (int id = 2; id <= 3; id++) {
        crash_node(&test, id);
        disk_lose(&test.nodes[id].wal);
        disk_lose(&test.nodes[id].snapshots);
    }
    for (int id = 2; id <= 3; id++)
        start_node(&test, id);
    wait_ms(&test, 10000);
    for (int id = 1; id <= 3; id++)
        await_ready(&test, id);
    assert_finding(&test, 1, "group_no_leader",
                   "critical: Group g has no leader and is unavailable, because its data on nodes 2 and 3 is lost");
    assert_finding(&test, 1, "group_no_leader", "run: datacake recover");
    assert_int_equal(await_safety(&test, 1), CAKE_ETIMEDOUT);
    test_close(&test);
}

static void lost_registers_block_readiness_only_if_they_were_used(void **state)
{
    for (int is_used = 0; is_used <= 1; is_used++) {
        test_cluster_t test = {0};
        voting_open(&test.voting, 3);
        if (is_used)
            assert_int_equal(put_if(&test.voting, 1, "key", "value", 0, NULL), 0);
        erase_node(&test, 2);
        erase_node(&test, 3);
        start_registers(&test, 2);
        start_registers(&test, 3);
        assert_int_equal(await_signal(&test, 2, CAKE_SIGNAL_READY, 30000), is_used ? CAKE_ETIMEDOUT : 0);
        assert_finding(&test, 2, "registers_unavailable", "their data on nodes 2 and 3 is lost");
        test_close(&test);
    }
}

static void a_node_that_has_lost_only_its_registers_waits_for_the_voters(void **state)
{
    test_cluster_t test = {0};
    voting_open(&test.voting, 3);
    assert_int_equal(put_if(&test.voting, 1, "key", "value", 0, NULL), 0);
    wait_ms(&test, 3000);
    for (int id = 1; id <= 3; id++)
        crash_node(&test, id);
    for (int id = 1; id <= 2; id++) {
        lose_disk(&test.voting, id);
        start_registers(&test, id);
    }
    assert_int_equal(await_signal(&test, 1, CAKE_SIGNAL_READY, 30000), CAKE_ETIMEDOUT);
    assert_unready(&test, 1, "knows no voters");
    test_close(&test);
}

static void ignore_outcome(int err, const cake_cluster_outcome_t *outcome, void *arg)
{
}

static void a_drained_node_first_becomes_unready_and_then_stops_serving(void **state)
{
    const cake_cluster_operation_t drain = {sizeof drain, CAKE_CLUSTER_FORGET, .node_id = 3, .drain = true};
    test_cluster_t test = {0};
    voting_open(&test.voting, 4);
    await_ready(&test, 3);
    assert_int_equal(cake_cluster_operate_async(node_on(&test, 1), &drain, ignore_outcome, NULL), 0);
    for (int i = 0; i < 30000 && signal_of(&test, 3, CAKE_SIGNAL_READY).err == 0; i++)
        wait_ms(&test, 1);
    assert_unready(&test, 3, "Node 3 is being removed");
    assert_int_equal(signal_of(&test, 3, CAKE_SIGNAL_SERVING).err, 0);
    wait_ms(&test, 30000);
    assert_finding(&test, 3, "node_removed", "critical: Node 3 has been removed");
    assert_int_equal(signal_of(&test, 3, CAKE_SIGNAL_SERVING).err, CAKE_ECLOSED);
    test_close(&test);
}

static void an_empty_node_says_why_it_waits_and_a_minority_of_seeds_is_advice(void **state)
{
    test_cluster_t test = {0};
    voting_open(&test.voting, 5);
    assert_finding(&test, 2, "minority_bootstrap", "advice: A minority of the nodes would create a second cluster");
    erase_node(&test, 2);
    cluster_cut_off(&test.voting.cluster, 2, true);
    test.voting.cluster.members[2].bootstrap_expect = CAKE_BOOTSTRAP_NEVER;
    start_registers(&test, 2);
    wait_ms(&test, 5000);
    assert_unready(&test, 2, "--bootstrap-expect is 0");
    wait_ms(&test, 20000);
    assert_unready(&test, 2, "cannot use the seed 10.0.0.1:");
    assert_finding(&test, 2, "seed_failed", "critical: Node 2 has not joined a cluster");
    cluster_cut_off(&test.voting.cluster, 2, false);
    await_ready(&test, 2);
    assert_finding(&test, 2, "minority_bootstrap", NULL);
    assert_finding(&test, 2, "seed_failed", NULL);
    test_close(&test);
}

static void open_single(test_cluster_t *test)
{
    const cake_group_options_t options = {sizeof options, .replicas = 1};
    cake_group_t *group;
    voting_begin(&test->voting, 1, NULL);
    open_groups(test, 1);
    await_ready(test, 1);
    assert_int_equal(cake_group_open(test->nodes[1].groups, "g", "tally", &options, &group), 0);
    assert_int_equal(cake_group_transfer(group, 1), 0);
    add_until(test, 1, 1);
    assert_int_equal(signal_of(test, 1, CAKE_SIGNAL_READY).err, 0);
}

static void a_single_node_with_a_stopped_replica_is_not_ready(void **state)
{
    test_cluster_t test = {0};
    open_single(&test);
    test.nodes[1].apply_err = CAKE_EINVAL;
    assert_true(add(&test, 1) < 0);
    assert_unready(&test, 1, "The state machine has returned an error");
    test_close(&test);
}

static void a_single_node_that_cannot_write_its_log_is_not_ready(void **state)
{
    test_cluster_t test = {0};
    open_single(&test);
    test.nodes[1].wal.refusing.err = CAKE_EIO;
    assert_true(add(&test, 1) < 0);
    assert_unready(&test, 1, "Node 1 cannot write the log of its groups");
    test.nodes[1].wal.refusing.err = 0;
    await_ready(&test, 1);
    test_close(&test);
}

/* ---- Safety of a stop -------------------------------------------------------------------------------------------- */

static void a_node_of_a_small_cluster_is_never_safe_to_stop(void **state)
{
    for (int count = 1; count <= 2; count++) {
        test_cluster_t test = {0};
        voting_begin(&test.voting, count, NULL);
        await_ready(&test, 1);
        assert_int_equal(await_signal(&test, 1, CAKE_SIGNAL_SAFE_TO_STOP, 60000), CAKE_ECONFLICT);
        test_close(&test);
    }
}

/* A draining node gets no new replicas, and keeps its replica of "g" for lack of a successor. */
static void a_probe_does_not_fetch_the_other_groups_of_the_voters(void **state)
{
    enum { GROUPS = 200, REPORT_BYTES_MIN = 50 };
    test_cluster_t test = {0};
    open_ready(&test);
    (void)cake_groups_drain(test.nodes[1].groups, true);
    wait_ms(&test, 1000);
    for (int i = 0; i < GROUPS; i++) {
        const cake_group_options_t options = {sizeof options, .replicas = 2};
        cake_group_t *group;
        cake_doc_t *result;
        char name[32];
        snprintf(name, sizeof name, "other-%d", i);
        assert_int_equal(cake_group_open(test.nodes[2].groups, name, "tally", &options, &group), 0);
        assert_int_equal(number_of(cake_group_submit(group, "", 0, &result), &result), 1);
        cake_group_close(group);
    }
    wait_ms(&test, 10000);
    cake__host_t *host = test.voting.cluster.members[1].host;
    cake__host_limit_line(host, 100000000);
    assert_int_equal(await_safety(&test, 1), 0);
    print_message("the probe has received %zu bytes\n", (size_t)host->line_in.bytes);
    assert_in_range(host->line_in.bytes, 1, GROUPS * REPORT_BYTES_MIN);
    test_close(&test);
}

/* Gossip still considers node 3 alive, so only the missing confirmation keeps node 1 from being safe to stop. */
static void assert_unconfirmed(test_cluster_t *test)
{
    assert_int_equal(await_signal(test, 1, CAKE_SIGNAL_SAFE_TO_STOP, 500), CAKE_ETIMEDOUT);
    assert_int_equal(signal_of(test, 1, CAKE_SIGNAL_SAFE_TO_STOP).err, CAKE_EUNCERTAIN);
}

static void a_replica_of_the_store_that_has_just_failed_does_not_count(void **state)
{
    test_cluster_t test = {0};
    cluster_open(&test.voting.cluster, 3, 1, NULL);
    assert_int_equal(await_safety(&test, 1), 0);
    cluster_cut_off(&test.voting.cluster, 3, true);
    assert_unconfirmed(&test);
    test_close(&test);
}

static void a_replica_with_a_wrong_clock_does_not_count(void **state)
{
    for (int sign = -1; sign <= 1; sign += 2) {
        test_cluster_t test = {0};
        cluster_open(&test.voting.cluster, 3, 1, NULL);
        cake__host_jump_clock(test.voting.cluster.members[3].host, sign * 3600000);
        wait_ms(&test, 15000);
        assert_int_equal(await_safety(&test, 1), CAKE_ETIMEDOUT);
        assert_non_null(strstr(signal_of(&test, 1, CAKE_SIGNAL_SAFE_TO_STOP).why, "Check node 3"));
        assert_int_equal(await_safety(&test, 3), 0);
        cake__host_mend_clock(test.voting.cluster.members[3].host);
        assert_int_equal(await_signal(&test, 1, CAKE_SIGNAL_SAFE_TO_STOP, 60000), 0);
        test_close(&test);
    }
}

/* The store of five nodes survives two failures, so only the registers or the group are at risk. */
static void a_voter_of_the_registers_that_has_just_failed_does_not_count(void **state)
{
    test_cluster_t test = {0};
    voting_open(&test.voting, 5);
    assert_int_equal(await_safety(&test, 1), 0);
    cluster_cut_off(&test.voting.cluster, 3, true);
    assert_unconfirmed(&test);
    assert_int_equal(await_safety(&test, 4), 0);
    test_close(&test);
}

static void a_voter_of_a_group_that_has_just_failed_does_not_count(void **state)
{
    test_cluster_t test = {0};
    test_open(&test, 5);
    assert_int_equal(change_to(&test.voting, 1, "145"), 0);
    wait_ms(&test, 3000);
    assert_int_equal(await_safety(&test, 1), 0);
    cluster_cut_off(&test.voting.cluster, 3, true);
    assert_unconfirmed(&test);
    test_close(&test);
}

static void a_stop_is_safe_only_after_an_erased_voter_has_caught_up(void **state)
{
    test_cluster_t test = {0};
    open_ready(&test);
    assert_int_equal(put_if(&test.voting, 1, "key", "value", 0, NULL), 0);
    for (int id = 1; id <= 3; id++) {
        assert_int_equal(await_signal(&test, id, CAKE_SIGNAL_SAFE_TO_STOP, 60000), 0);
        erase_node(&test, id);
        start_node(&test, id);
    }
    assert_int_equal(add(&test, 1), 4);
    assert_register(&test.voting, 1, "key", "value");
    test_close(&test);
}

static void voters_that_cannot_reach_each_other_do_not_count(void **state)
{
    test_cluster_t test = {0};
    open_ready(&test);
    cake__world_cut_both(test.voting.cluster.world, 2, 3, true);
    wait_ms(&test, 3000);
    assert_int_equal(await_safety(&test, 1), CAKE_ETIMEDOUT);
    test_close(&test);
}

/* ---- Findings ---------------------------------------------------------------------------------------------------- */

static void failures_turn_from_warnings_into_critical_findings(void **state)
{
    test_cluster_t test = {0};
    open_ready(&test);
    crash_node(&test, 3);
    wait_ms(&test, 20000);
    assert_int_equal(signal_of(&test, 1, CAKE_SIGNAL_READY).err, 0);
    assert_int_equal(signal_of(&test, 1, CAKE_SIGNAL_SAFE_TO_STOP).err, CAKE_ENOTENOUGHNODES);
    assert_finding(&test, 1, "node_down", "warning: Node 3 at 10.0.0.3:7000 is down or unreachable.");
    assert_finding(&test, 1, "registers_redundancy",
                   "warning: Only 2 of 3 voters are up, so registers and locks cannot survive another failure. Start "
                   "node 3.");
    assert_finding(&test, 1, "group_redundancy", "warning: Only 2 of 3 voters of group g are up");
    crash_node(&test, 2);
    wait_ms(&test, 20000);
    assert_unready(&test, 1, "only 1 of 3 replicas are up");
    assert_finding(&test, 1, "no_quorum", "Start nodes 2 and 3");
    assert_finding(&test, 1, "registers_unavailable", "critical: Registers and locks are unavailable, because only 1");
    assert_finding(&test, 1, "group_no_leader", "because only 1 of 3 voters are up");
    test_close(&test);
}

/* Only two of the four previous disks are up, so the replicas cannot settle while node 2 is down. */
static void an_erased_replica_does_not_hide_a_lost_majority(void **state)
{
    test_cluster_t test = {0};
    cluster_t *cluster = &test.voting.cluster;
    cluster_open(cluster, 4, 1, NULL);
    cluster_crash(cluster, 2);
    wait_ms(&test, 20000);
    assert_finding(&test, 1, "no_quorum", NULL);
    cluster_crash(cluster, 4);
    cake_storage_close(cluster->members[4].storage);
    cluster->members[4].storage = NULL;
    cluster_start(cluster, 4);
    wait_ms(&test, 60000);
    assert_int_not_equal(put_text(cluster, 1, "key", "value", CAKE_QUORUM), 0);
    assert_finding(&test, 1, "no_quorum", "critical: There is no majority: 3 of 4 replicas are up, but node");
    assert_int_equal(cake_store_forget(cluster->members[1].store, 2), 0);
    await_ready(&test, 4);
    assert_finding(&test, 1, "no_quorum", NULL);
    assert_int_equal(put_text(cluster, 1, "key", "value", CAKE_QUORUM), 0);
    test_close(&test);
}

static void a_lagging_replica_is_named(void **state)
{
    test_cluster_t test = {0};
    open_ready(&test);
    test.nodes[3].wal.refusing.err = CAKE_EIO;
    add_until(&test, 1, 10100);
    assert_finding(&test, 1, "group_lag", "warning: Node 3 lags");
    assert_finding(&test, 3, "group_replica_error", "The write-ahead log cannot be written");
    assert_int_equal(await_safety(&test, 1), CAKE_ETIMEDOUT);
    test.nodes[3].wal.refusing.err = 0;
    test_close(&test);
}

static void no_failed_allocation_makes_a_stop_safe(void **state)
{
    test_cluster_t test = {0};
    open_ready(&test);
    cake__world_cut_both(test.voting.cluster.world, 2, 3, true);
    wait_ms(&test, 3000);
    for (uint64_t nth = 1; nth < 100; nth++) {
        cake__host_fail_alloc(test.voting.cluster.members[1].host, nth, false);
        assert_int_not_equal(await_signal(&test, 1, CAKE_SIGNAL_SAFE_TO_STOP, 60), 0);
    }
    cake__host_fail_alloc(test.voting.cluster.members[1].host, 0, false);
    test_close(&test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_healthy_cluster_gives_all_signals),
        cmocka_unit_test(a_replaced_node_is_ready_once_it_votes),
        cmocka_unit_test(a_replaced_node_is_ready_once_it_votes_in_the_registers),
        cmocka_unit_test(a_replaced_node_is_not_ready_before_its_invitation),
        cmocka_unit_test(a_learner_is_not_ready),
        cmocka_unit_test(a_restarted_node_is_ready_once_it_has_loaded_its_data),
        cmocka_unit_test(a_restarted_node_is_ready_once_it_has_the_missed_documents),
        cmocka_unit_test(a_later_replica_does_not_make_a_node_unready),
        cmocka_unit_test(a_replaced_node_keeps_waiting_while_the_other_voters_are_briefly_unreachable),
        cmocka_unit_test(a_replaced_node_is_not_ready_while_silent_members_may_hide_its_group),
        cmocka_unit_test(silent_members_without_groups_keep_no_node_unready),
        cmocka_unit_test(a_replaced_node_is_not_ready_while_its_group_briefly_lacks_a_majority),
        cmocka_unit_test(a_group_without_a_majority_is_critical_but_does_not_block_readiness),
        cmocka_unit_test(lost_registers_block_readiness_only_if_they_were_used),
        cmocka_unit_test(a_node_that_has_lost_only_its_registers_waits_for_the_voters),
        cmocka_unit_test(a_drained_node_first_becomes_unready_and_then_stops_serving),
        cmocka_unit_test(an_empty_node_says_why_it_waits_and_a_minority_of_seeds_is_advice),
        cmocka_unit_test(a_single_node_with_a_stopped_replica_is_not_ready),
        cmocka_unit_test(a_single_node_that_cannot_write_its_log_is_not_ready),
        cmocka_unit_test(a_node_of_a_small_cluster_is_never_safe_to_stop),
        cmocka_unit_test(a_probe_does_not_fetch_the_other_groups_of_the_voters),
        cmocka_unit_test(a_replica_of_the_store_that_has_just_failed_does_not_count),
        cmocka_unit_test(a_replica_with_a_wrong_clock_does_not_count),
        cmocka_unit_test(a_voter_of_the_registers_that_has_just_failed_does_not_count),
        cmocka_unit_test(a_voter_of_a_group_that_has_just_failed_does_not_count),
        cmocka_unit_test(a_stop_is_safe_only_after_an_erased_voter_has_caught_up),
        cmocka_unit_test(voters_that_cannot_reach_each_other_do_not_count),
        cmocka_unit_test(failures_turn_from_warnings_into_critical_findings),
        cmocka_unit_test(an_erased_replica_does_not_hide_a_lost_majority),
        cmocka_unit_test(a_lagging_replica_is_named),
        cmocka_unit_test(no_failed_allocation_makes_a_stop_safe),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
