/* raft-stories runs scripted scenarios. The checkers of check.c watch every step, and the cluster must heal after each
 * story. CAKE_TEST_ONLY selects stories by a pattern.
 *
 * ctest: no-tsan: it has one thread */
#include <setjmp.h>
#include <stdarg.h>
#include <stdlib.h>
#include <cmocka.h>

#include "raft/model/cluster.h"

#define ADVANCE_UNTIL(nodes, condition)                                                                                \
    while (!(condition))                                                                                               \
    assert_true(cluster_advance(nodes) || (condition))

static void lose_packets(void)
{
    cluster.packet_count = 0;
}

static raft_packet_t intercept_packet(unsigned from, unsigned to)
{
    size_t at = 0;
    while (at < cluster.packet_count && (cluster.packets[at].from != from || cluster.packets[at].to != to))
        at++;
    return network_take(at);
}

static void deliver_packet(unsigned from, unsigned to)
{
    network_deliver(intercept_packet(from, to));
}

/* Stops as soon as the candidate wins. The first attempt may only teach the candidate the current term. */
static bool run_campaign(unsigned candidate, unsigned voters)
{
    FOR_EACH_NODE(name, candidate | voters)
    {
        STEP(name, LEADER_LOST);
    }
    for (unsigned attempt = 0; attempt < 2 && !is_leader(candidate); attempt++) {
        node_time_out(candidate);
        while (!is_leader(candidate) && cluster_advance(candidate | voters))
            continue;
    }
    return is_leader(candidate);
}

static void elect_leader(unsigned candidate, unsigned voters)
{
    assert_true(run_campaign(candidate, voters));
    cluster_settle(candidate | voters);
}

/* Afterwards, A leads term 1 and has committed its no-op entry at index 1. */
static void start_led_by_a(unsigned voters)
{
    cluster_start(voters);
    elect_leader(A, voters);
}

static void replicate_commands(unsigned leader, unsigned followers, unsigned count)
{
    for (unsigned i = 0; i < count; i++)
        assert_int_equal(node_propose(leader), 0);
    cluster_settle(leader | followers);
}

static void add_learner(unsigned leader, unsigned learner)
{
    assert_int_equal(node_add_learner(leader, learner), 0);
    cluster_settle(ALL);
}

static void reconnect_follower(unsigned leader, unsigned follower)
{
    assert_int_equal(STEP(leader, RECONNECT, .member = raft_of(follower)->self), 0);
}

static const cake__raft_progress_t *progress_of(unsigned leader, unsigned follower)
{
    return &raft_of(leader)->leading->progress[__builtin_ctz(node_positions(leader, follower))];
}

/* ---- Elections --------------------------------------------------------------------------------------------------- */

static void pre_vote_keeps_an_isolated_member_from_deposing_the_leader(void **state)
{
    start_led_by_a(A | B | C);
    assert_false(run_campaign(C, 0));
    cluster_settle(ALL);
    assert_int_equal(raft_of(C)->hard.term, 1);
    assert_int_equal(raft_of(C)->leader, raft_of(A)->self);
}

static void a_vote_survives_a_restart(void **state)
{
    cluster_start(A | B | C);
    node_time_out(C);
    ADVANCE_UNTIL(B | C, raft_of(C)->role == CAKE__RAFT_CANDIDATE);
    node_sync(C);
    const raft_packet_t rival_request = intercept_packet(C, B);
    assert_true(run_campaign(A, B));
    node_restart(B);
    network_deliver(rival_request);
    cluster_settle(B | C);
    assert_false(is_leader(C));
}

static void compaction_keeps_the_vote(void **state)
{
    start_led_by_a(A | B | C);
    replicate_commands(A, ALL, 1);
    node_snapshot(B);
    node_restart(B);
    assert_int_equal(raft_of(B)->snapshot.term, 1);
    assert_int_equal(raft_of(B)->hard.voted_for, raft_of(A)->self);
}

/* TiKV 16429: an idle group elected no leader after a partial partition. */
static void check_quorum_releases_the_last_follower_of_a_leader(void **state)
{
    start_led_by_a(ALL);
    STEP(D, LEADER_LOST);
    node_time_out(C);
    cluster_settle(B | C | D);
    assert_false(is_leader(C)); /* B still hears from A, and E is down. */

    STEP(A, CHECK_QUORUM, .reachable = node_positions(A, B));
    assert_false(is_leader(A));
    node_time_out(A);
    cluster_settle(A | B);
    node_time_out(C);
    cluster_settle(B | C | D);
    assert_true(is_leader(C));
}

/* ---- Replication ------------------------------------------------------------------------------------------------- */

static void figure_8_an_old_entry_on_a_majority_is_not_committed(void **state)
{
    /* (a) A replicates index 2 to B only. */
    start_led_by_a(ALL);
    replicate_commands(A, B, 1);

    /* (b) E wins term 2 and stores a different entry at index 2. */
    assert_true(run_campaign(E, C | D));
    cluster_settle(E);

    /* (c) A wins term 3 and copies its old entry to a majority. */
    assert_true(run_campaign(A, B | C));
    ADVANCE_UNTIL(A | B | C, progress_of(A, B)->match >= 2 && progress_of(A, C)->match == 2);
    lose_packets();

    /* (d) E can still win, and overwrites that entry. */
    elect_leader(E, C | D);
    assert_int_equal(raft_of(A)->commit, 1);
    assert_int_equal(cluster.history[2].entry_term, 2);
}

static void unsynced_copies_do_not_count(void **state)
{
    start_led_by_a(A | B | C);
    cluster.stalled = A | C;
    replicate_commands(A, ALL, 1);
    assert_int_equal(raft_of(C)->log.last, 2);
    assert_int_equal(raft_of(A)->commit, 1);
    cluster.stalled = A;
    cluster_settle(ALL);
    assert_int_equal(raft_of(A)->commit, 2);
}

/* etcd 15247 and TiKV 18916: a leader with a stalled disk kept leading. */
static void a_stalled_disk_does_not_keep_a_leader_in_office(void **state)
{
    start_led_by_a(A | B | C);
    cluster.stalled = A;
    replicate_commands(A, ALL, 1);
    assert_true(run_campaign(B, C));
    cluster_settle(ALL);
    assert_int_equal(node_propose(A), CAKE_EUNAVAILABLE);
    assert_int_equal(raft_of(B)->commit, 3);
}

/* RedisRaft 14: followers never applied entries. */
static void followers_apply_the_last_entry_without_another_write(void **state)
{
    start_led_by_a(A | B | C);
    replicate_commands(A, ALL, 3);
    STEP(A, RETRY);
    STEP(A, RETRY);
    cluster_settle(ALL);
    assert_int_equal(node_of(B)->applied, 4);
    assert_int_equal(cake__raft_lagging(raft_of(A)), 0);
}

/* RedisRaft 23: a client got a definite error for a write that committed. */
static void an_entry_can_commit_after_its_leader_has_stepped_down(void **state)
{
    start_led_by_a(A | B | C);
    node_propose(A);
    deliver_packet(A, B);
    STEP(A, CHECK_QUORUM, .reachable = 0);
    elect_leader(B, C);
    assert_int_equal(cluster.history[2].entry_term, 1);
}

/* Jepsen, NATS 2.12.1: acknowledged writes were lost when the power failed on all nodes. */
static void a_power_failure_loses_no_committed_entry(void **state)
{
    start_led_by_a(A | B | C);
    replicate_commands(A, B, 3);
    FOR_EACH_NODE(name, ALL)
    {
        node_restart(name);
    }
    assert_false(run_campaign(C, ALL));
    elect_leader(B, C);
    assert_int_equal(node_of(B)->applied, 5);
}

/* Redpanda 11840: state beyond the commit index was visible. */
static void a_deposed_leader_never_applies_its_uncommitted_entries(void **state)
{
    start_led_by_a(A | B | C);
    replicate_commands(A, B, 1);
    replicate_commands(A, 0, 20);
    elect_leader(B, C);
    replicate_commands(B, C, 20);
    elect_leader(C, B);
    assert_int_equal(node_of(A)->applied, 2);

    /* One rejection skips all conflicting entries. */
    reconnect_follower(C, A);
    deliver_packet(C, A);
    deliver_packet(A, C);
    assert_int_equal(progress_of(C, A)->next, 3);
}

static void flow_control_limits_the_entries_in_flight(void **state)
{
    start_led_by_a(A | B | C);
    cluster.stalled = C;
    replicate_commands(A, ALL, 20);
    assert_int_equal(raft_of(A)->commit, 21);
    assert_int_equal(raft_of(C)->log.last, 1 + WINDOW_ENTRIES);
    cluster.stalled = 0;
    cluster_settle(ALL);
    assert_int_equal(raft_of(C)->log.last, 21);
}

static void retransmissions_back_off(void **state)
{
    start_led_by_a(A | B);
    replicate_commands(A, 0, 1);
    for (unsigned tick = 0; tick < 48; tick++)
        STEP(A, RETRY);
    assert_int_equal(cluster.packet_count, 6);
}

/* ---- Reads ------------------------------------------------------------------------------------------------------- */

/* RedisRaft 18 and 19, etcd 7331: reads were empty or stale after a restart or an election. */
static void a_new_leader_reads_only_after_its_no_op_commits(void **state)
{
    start_led_by_a(A | B | C);
    replicate_commands(A, ALL, 1);
    node_restart(B);
    assert_true(run_campaign(B, C));
    cluster.stalled = B;
    node_read(B);
    cluster_settle(B | C);
    assert_int_equal(cake__raft_confirmed_round(raft_of(B)), 1);
    assert_int_equal(cluster.counts.reads, 0);
    cluster.stalled = 0;
    node_sync(B);
    assert_int_equal(cluster.counts.reads, 1);
}

/* etcd 20418: a delayed reply confirmed a retried read. */
static void a_delayed_reply_does_not_confirm_a_later_read(void **state)
{
    start_led_by_a(A | B | C);
    node_read(A);
    deliver_packet(A, B);
    const raft_packet_t delayed = intercept_packet(B, A);
    elect_leader(B, C);
    node_read(A);
    network_deliver(delayed);
    cluster_settle(ALL);
    assert_int_equal(cluster.counts.reads, 0);
    assert_false(is_leader(A));
}

static void reads_need_no_disk(void **state)
{
    start_led_by_a(A | B | C);
    cluster.stalled = ALL;
    node_propose(A);
    node_read(A);
    cluster_settle(ALL);
    assert_int_equal(cluster.counts.reads, 1);
}

/* ---- Membership -------------------------------------------------------------------------------------------------- */

static void a_learner_receives_the_log_but_is_in_no_quorum(void **state)
{
    start_led_by_a(A | B | C);
    add_learner(A, D);
    node_read(A);
    replicate_commands(A, D, 1);
    assert_int_equal(raft_of(D)->log.stable, 3);
    assert_int_equal(raft_of(A)->commit, 2);
    assert_int_equal(cluster.counts.reads, 0);
    assert_false(run_campaign(D, ALL));
}

/* TiKV 9505: an idle group elected no leader after the roles of its members had changed. */
static void a_learner_that_missed_its_promotion_still_votes(void **state)
{
    start_led_by_a(A | B | C);
    add_learner(A, D);
    node_set_voters(A, A | B | D);
    cluster_settle(A | B | C);
    node_time_out(D);
    node_time_out(B);
    cluster_settle(B | D);
    assert_true(is_leader(B));
}

/* A and B are a majority of the committed voters. A needs the vote of D, whose log is newer, and B needs that of A. */
static void a_learner_that_blocks_every_voter_campaigns(void **state)
{
    start_led_by_a(A | B | C);
    add_learner(A, D);
    assert_int_equal(node_set_voters(A, A | C | D), 0);
    cluster_settle(A);
    lose_packets();
    assert_true(run_campaign(C, B));
    cluster_settle(C | D);
    lose_packets();
    node_restart(A);
    assert_false(run_campaign(B, A | D));
    assert_false(run_campaign(A, B | D));
    assert_true(run_campaign(D, A | B));
    cluster_settle(A | B | D);
    assert_true(is_leader(A) || is_leader(B));
}

static void joint_consensus_requires_both_majorities(void **state)
{
    const unsigned single_majorities[] = {A | D | E, A | B | C};
    for (size_t i = 0; i < CAKE_COUNT_OF(single_majorities); i++) {
        start_led_by_a(A | B | C);
        add_learner(A, D);
        add_learner(A, E);
        assert_int_equal(node_set_voters(A, A | D | E), 0);
        cluster_settle(single_majorities[i]);
        assert_int_equal(raft_of(A)->commit, 3);
        assert_false(run_campaign(A, single_majorities[i]));
        elect_leader(A, B | D);
        assert_int_equal(node_positions(A, B | C), 0);
    }
}

/* RedisRaft 17: an isolated leader removed members until it was a majority. */
static void an_isolated_leader_cannot_remove_the_majority(void **state)
{
    start_led_by_a(A | B | C);
    assert_int_equal(node_set_voters(A, A), 0);
    replicate_commands(A, 0, 1);
    assert_int_equal(node_set_voters(A, A), CAKE_EBUSY);
    assert_int_equal(raft_of(A)->commit, 1);
    elect_leader(B, C);
    cluster_heal();
    assert_int_equal(raft_of(A)->config.new_voters, node_positions(A, ALL));
}

/* RedisRaft 94: the leader was removed while reads were pending. */
static void a_removed_leader_hands_over_with_a_read_pending(void **state)
{
    start_led_by_a(A | B | C);
    node_set_voters(A, B | C);
    ADVANCE_UNTIL(ALL, node_positions(A, A) == 0);
    node_read(A);
    ADVANCE_UNTIL(A | B, progress_of(A, B)->round == 1);
    assert_int_equal(cluster.counts.reads, 0); /* A no longer counts itself. */
    cluster_settle(ALL);
    assert_int_equal(STEP(A, READ), CAKE_EUNAVAILABLE);
    assert_true(is_leader(B) || is_leader(C));
}

static void a_leader_that_crashes_during_its_removal_completes_it(void **state)
{
    start_led_by_a(A | B);
    node_set_voters(A, B);
    ADVANCE_UNTIL(ALL, node_positions(A, A) == 0);
    cluster_settle(A);
    node_restart(A);
    assert_false(run_campaign(B, A)); /* B needs the vote of A, whose log is longer. */
    elect_leader(A, B);
    assert_true(is_leader(B));
}

/* dragonboat 256: a member returned with an empty directory. */
static void a_node_with_an_empty_disk_does_not_vote_as_its_predecessor(void **state)
{
    start_led_by_a(A | B | C);
    replicate_commands(A, C, 1);
    cake__raft_config_t future = raft_of(A)->config;
    node_join(cake__raft_config_add(&future, C, 0));
    assert_false(run_campaign(B, C));
    node_set_voters(A, A | B);
    cluster_settle(ALL);
    add_learner(A, C);
    assert_int_equal(raft_of(C)->log.last, raft_of(A)->log.last);
}

static void an_idle_group_leaves_joint_consensus_after_memory_returns(void **state)
{
    start_led_by_a(A | B);
    node_set_voters(A, A);
    node_sync(A);
    deliver_packet(A, B);
    node_sync(B);

    /* Every attempt to append the final configuration fails until B has acknowledged the commit index. */
    cluster.failing_allocation = 1;
    deliver_packet(B, A);
    cluster.failing_allocation = 1;
    reconnect_follower(A, B);
    deliver_packet(A, B);
    cluster.failing_allocation = 1;
    deliver_packet(B, A);
    assert_true(cake__raft_config_is_joint(&raft_of(A)->config));
    assert_int_not_equal(cake__raft_lagging(raft_of(A)), 0);
}

static void invalid_configurations_are_rejected(void **state)
{
    start_led_by_a(A | B | C);
    node_set_voters(A, A | B);
    cluster_settle(ALL);
    const cake__raft_config_t good = raft_of(A)->config;
    cake__raft_config_t bad[] = {good, good, good, good, good, good};
    bad[0].new_voters = 0;
    bad[1].old_voters = bad[1].new_voters = 1;            /* The joint phase is missing. */
    bad[2].new_voters = UINT8_MAX;                        /* Some voters are not members. */
    bad[3].last_serial--;                                 /* The next member would reuse an ID. */
    bad[4].members[bad[4].count++].id = raft_of(C)->self; /* A removed member returns. */
    bad[5].members[bad[5].count++].id = raft_of(B)->self; /* A member appears twice. */
    for (size_t i = 0; i < CAKE_COUNT_OF(bad); i++)
        assert_int_equal(STEP(A, RECONFIGURE, .config = &bad[i]), CAKE_EINVAL);
}

static void a_rescue_continues_from_a_minority(void **state)
{
    start_led_by_a(A | B | C);
    replicate_commands(A, ALL, 2);
    assert_false(run_campaign(C, 0));
    cake__raft_config_t alone = raft_of(C)->config;
    assert_int_equal(STEP(C, RESCUE, .config = &alone), CAKE_EINVAL);
    cake__raft_config_remove(&alone, UINT8_MAX);
    node_of(C)->disk.self = cake__raft_config_add(&alone, C, 0);
    alone.old_voters = alone.new_voters = 1;
    assert_int_equal(STEP(C, RESCUE, .config = &alone), 0);
    cluster_settle(C);
    assert_int_equal(node_of(C)->applied, 5);

    /* The old members cannot disturb the rescued group, and their nodes can join as new members. */
    assert_false(run_campaign(A, C));
    node_restart(C);
    elect_leader(C, 0);
    add_learner(C, A);
    add_learner(C, B);
}

/* ---- Leadership transfer ----------------------------------------------------------------------------------------- */

static void a_transfer_waits_until_the_transferee_has_caught_up(void **state)
{
    start_led_by_a(A | B | C);
    replicate_commands(A, B, 3);
    assert_int_equal(STEP(A, TRANSFER, .member = raft_of(C)->self), 0);
    assert_int_equal(node_propose(A), CAKE_EBUSY);
    reconnect_follower(A, C);
    cluster_settle(ALL);
    assert_true(is_leader(C));
    assert_int_equal(raft_of(C)->hard.term, 2);
}

static void a_cancelled_transfer_lets_writes_resume(void **state)
{
    start_led_by_a(A | B | C);
    STEP(A, TRANSFER, .member = raft_of(C)->self);
    lose_packets();
    STEP(A, TRANSFER, .member = 0);
    assert_int_equal(node_propose(A), 0);
}

static void only_a_voter_that_stays_can_be_the_transferee(void **state)
{
    start_led_by_a(A | B | C);
    add_learner(A, D);
    node_set_voters(A, A | B);
    FOR_EACH_NODE(name, A | C | D)
    {
        assert_int_equal(STEP(A, TRANSFER, .member = raft_of(name)->self), CAKE_EINVAL);
    }
}

/* ---- Snapshots --------------------------------------------------------------------------------------------------- */

/* Afterwards, A and B have snapshots at index 5, and have compacted entries that C lacks. */
static void compact_without_c(void)
{
    start_led_by_a(A | B | C);
    for (unsigned i = 0; i < 2; i++) {
        replicate_commands(A, B, 2);
        reconnect_follower(A, B);
        cluster_settle(A | B);
        node_snapshot(A);
        node_snapshot(B);
    }
}

static void start_storing_second_chunk(void)
{
    compact_without_c();
    reconnect_follower(A, C);
    ADVANCE_UNTIL(A | C, node_of(C)->storing.number == 1);
}

static size_t count_intercepted_entries(unsigned from, unsigned to)
{
    const raft_packet_t packet = intercept_packet(from, to);
    cake__reader_t reader = cake__reader(packet.bytes, packet.len);
    cake__raft_decoded_t decoded;
    cake__raft_message_decode(&reader, &decoded);
    assert_true(reader.err == 0 && decoded.message.kind == CAKE__RAFT_APPEND_ENTRIES);
    return decoded.message.entry_count;
}

static void a_repeated_probe_carries_no_entry(void **state)
{
    start_led_by_a(A | B | C);
    elect_leader(B, C);
    reconnect_follower(B, A);
    assert_int_equal(count_intercepted_entries(B, A), 1);
    STEP(B, RETRY);
    STEP(B, RETRY);
    assert_int_equal(count_intercepted_entries(B, A), 0);
}

static void a_snapshot_transfer_resumes_after_a_lost_message(void **state)
{
    start_storing_second_chunk();
    cluster_settle(C);
    STEP(A, RETRY);
    STEP(A, RETRY);
    ADVANCE_UNTIL(A | C, raft_of(C)->is_storing_chunk);
    assert_int_equal(node_of(C)->storing.number, 2);
}

static void a_failed_chunk_restarts_the_transfer(void **state)
{
    start_storing_second_chunk();
    node_finish_chunk(C, false);
    reconnect_follower(A, C);
    cluster_settle(ALL);
    assert_int_equal(node_of(C)->applied, 5);
}

static void chunks_of_two_leaders_are_never_mixed(void **state)
{
    start_storing_second_chunk();
    elect_leader(B, C);
    assert_int_equal(raft_of(C)->snapshot.index, 5);
    assert_int_equal(node_of(C)->stored.author, raft_of(B)->self);
}

/* RedisRaft 43: the snapshot and the log did not fit together after a crash. */
static void replay_skips_a_log_that_conflicts_with_the_snapshot(void **state)
{
    start_led_by_a(A | B | C);
    replicate_commands(A, 0, 10);
    elect_leader(B, C);
    node_snapshot(B);
    replicate_commands(B, C, 1);
    node_snapshot(B);
    cluster_settle(ALL);
    reconnect_follower(B, A);
    cluster_settle(ALL);
    node_restart(A);
    assert_int_equal(raft_of(A)->log.last, 3);
    assert_int_equal(node_of(A)->state, node_of(B)->state);
}

/* Redpanda 23811: a snapshot named the wrong index. */
static void a_slow_snapshot_has_the_configuration_of_its_own_index(void **state)
{
    start_led_by_a(A | B | C);
    add_learner(A, D);
    node_snapshot_at(A, 1);
    node_restart(A);
    assert_int_equal(raft_of(A)->snapshot.config.count, 3);
    assert_int_equal(raft_of(A)->config.count, 4);
}

static void no_snapshot_reaches_the_disk_before_the_term(void **state)
{
    compact_without_c();
    elect_leader(B, A);
    cluster.stalled = C;
    reconnect_follower(B, C);
    cluster_settle(ALL);
    assert_int_equal(raft_of(C)->snapshot.index, 0);

    /* C must not be able to take a snapshot of its own either. */
    start_led_by_a(A | B | C);
    cluster.stalled = C;
    elect_leader(B, ALL);
    replicate_commands(B, ALL, 1);
    assert_int_equal(raft_of(C)->commit, 0);
}

static int heal_and_free(void **state)
{
    cluster_heal();
    cluster_free();
    return 0;
}

#define STORY(name) cmocka_unit_test_teardown(name, heal_and_free)

int main(void)
{
    const struct CMUnitTest tests[] = {
        STORY(pre_vote_keeps_an_isolated_member_from_deposing_the_leader),
        STORY(a_vote_survives_a_restart),
        STORY(compaction_keeps_the_vote),
        STORY(check_quorum_releases_the_last_follower_of_a_leader),
        STORY(figure_8_an_old_entry_on_a_majority_is_not_committed),
        STORY(unsynced_copies_do_not_count),
        STORY(a_stalled_disk_does_not_keep_a_leader_in_office),
        STORY(followers_apply_the_last_entry_without_another_write),
        STORY(an_entry_can_commit_after_its_leader_has_stepped_down),
        STORY(a_power_failure_loses_no_committed_entry),
        STORY(a_deposed_leader_never_applies_its_uncommitted_entries),
        STORY(flow_control_limits_the_entries_in_flight),
        STORY(retransmissions_back_off),
        STORY(a_new_leader_reads_only_after_its_no_op_commits),
        STORY(a_delayed_reply_does_not_confirm_a_later_read),
        STORY(reads_need_no_disk),
        STORY(a_learner_receives_the_log_but_is_in_no_quorum),
        STORY(a_learner_that_missed_its_promotion_still_votes),
        STORY(a_learner_that_blocks_every_voter_campaigns),
        STORY(joint_consensus_requires_both_majorities),
        STORY(an_isolated_leader_cannot_remove_the_majority),
        STORY(a_removed_leader_hands_over_with_a_read_pending),
        STORY(a_leader_that_crashes_during_its_removal_completes_it),
        STORY(a_node_with_an_empty_disk_does_not_vote_as_its_predecessor),
        STORY(an_idle_group_leaves_joint_consensus_after_memory_returns),
        STORY(invalid_configurations_are_rejected),
        STORY(a_rescue_continues_from_a_minority),
        STORY(a_transfer_waits_until_the_transferee_has_caught_up),
        STORY(a_cancelled_transfer_lets_writes_resume),
        STORY(only_a_voter_that_stays_can_be_the_transferee),
        STORY(a_repeated_probe_carries_no_entry),
        STORY(a_snapshot_transfer_resumes_after_a_lost_message),
        STORY(a_failed_chunk_restarts_the_transfer),
        STORY(chunks_of_two_leaders_are_never_mixed),
        STORY(replay_skips_a_log_that_conflicts_with_the_snapshot),
        STORY(a_slow_snapshot_has_the_configuration_of_its_own_index),
        STORY(no_snapshot_reaches_the_disk_before_the_term),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
