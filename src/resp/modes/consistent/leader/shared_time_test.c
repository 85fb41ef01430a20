/* These tests check the cluster time, and that all shards of a transaction use the same reading of it. */
#include "cluster/health/health_test.h"
#include "group/peers.h"
#include "group/replica.h"
#include "resp/modes/consistent/cross_shard_test.h"

#define READ_TIME "local t=R('TIME') t=t[1]*1000+t[2]/1000 "

static void shift_clock(fixture_t *fixture, int id, int64_t by_ms)
{
    cake__host_jump_clock(fixture->site.test.voting.cluster.members[id].host, by_ms);
}

/* Moves the time of one node, as an error of its estimate would. The next heartbeats repair that error. */
static void shift_time(fixture_t *fixture, int id, int64_t by_ms)
{
    cake__cluster_time_t *time = &consistent_of(&fixture->site, id)->groups->peers->time;
    time->goal_ms = time->epoch_ms += by_ms;
    time->latest_ms = 0;
}

static int64_t error_of(fixture_t *fixture, int id)
{
    return (int64_t)cake__cluster_time_ms(consistent_of(&fixture->site, id)->groups) -
           (int64_t)cake__world_wall_ms(fixture->site.test.voting.cluster.world);
}

static void assert_command(fixture_t *fixture, const char *name, test_key_t key, const char *rest, const char *reply)
{
    test_pipeline_t *pipeline = new_pipeline(&fixture->site);
    queue_command(pipeline, "%s %s %s", name, key.text, rest);
    assert_replies(&fixture->site, pipeline, reply);
}

/* ---- The cluster time -------------------------------------------------------------------------------------------- */

static void one_wrong_clock_changes_no_time(void **state)
{
    static const int64_t errors_ms[] = {900, -900, 30000, -30000, 3600000, -3600000};
    fixture_t fixture;
    open_fixture(&fixture);
    for (size_t i = 0; i < CAKE_COUNT_OF(errors_ms); i++) {
        shift_clock(&fixture, 1 + (int)(i % NODES), errors_ms[i]);
        for (unsigned step = 0; step < 20; step++, wait_ms(&fixture.site.test, 50)) {
            for (int id = 1; id <= NODES; id++)
                assert_true(llabs(error_of(&fixture, id)) <= 3);
        }
        shift_clock(&fixture, 1 + (int)(i % NODES), -errors_ms[i]);
        wait_ms(&fixture.site.test, 1000);
    }
    test_close(&fixture.site.test);
}

static void the_time_follows_the_majority_without_running_backward(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    cake_groups_t *groups = consistent_of(&fixture.site, 1)->groups;
    shift_clock(&fixture, 2, 2000);
    shift_clock(&fixture, 3, 2000);
    wait_ms(&fixture.site.test, 500);
    assert_in_range(error_of(&fixture, 1), 1990, 2010);
    shift_clock(&fixture, 2, -2000);
    for (uint64_t step = 0, last_ms = cake__cluster_time_ms(groups); step < 50; step++) {
        wait_ms(&fixture.site.test, 100);
        assert_in_range(cake__cluster_time_ms(groups), last_ms + 40, last_ms + 110);
        last_ms = cake__cluster_time_ms(groups);
    }
    assert_int_equal(error_of(&fixture, 1), 0);

    shift_clock(&fixture, 1, -20000);
    shift_clock(&fixture, 2, -20000);
    wait_ms(&fixture.site.test, 500);
    assert_true(llabs(error_of(&fixture, 3) + 20000) <= 10);
    test_close(&fixture.site.test);
}

static void clocks_without_a_majority_change_no_time(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    shift_clock(&fixture, 2, 3600000);
    shift_clock(&fixture, 3, 7200000);
    wait_ms(&fixture.site.test, 1000);
    for (int id = 1; id <= NODES; id++)
        assert_true(llabs(error_of(&fixture, id)) <= 3);
    test_close(&fixture.site.test);
}

/* Node 2 forgets the time and the clock of node 3, as after a restart while that node is down. */
static void a_node_that_lacks_a_voter_follows_the_other_timekeepers(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    cake_groups_t *groups = consistent_of(&fixture.site, 2)->groups;
    cake__host_pause(fixture.site.test.voting.cluster.members[3].host);
    shift_clock(&fixture, 2, -900);
    wait_ms(&fixture.site.test, 500);
    cake__group_peer_find(groups, 3)->clock = (cake__peer_clock_t){CAKE__CLOCK_UNKNOWN};
    groups->peers->time = (cake__cluster_time_t){0};
    wait_ms(&fixture.site.test, 500);
    assert_true(llabs(error_of(&fixture, 2)) <= 5);
    cake__host_resume(fixture.site.test.voting.cluster.members[3].host);
    test_close(&fixture.site.test);
}

static void restart_with_redis(fixture_t *fixture, int id)
{
    start_registers(&fixture->site.test, id);
    open_redis(&fixture->site, id);
}

/* Restarts the cluster with one wrong clock and without node 3, whose clock would break the tie. Then takes a lock. */
static void open_site_without_node_3(fixture_t *fixture, int wrong_id, int64_t error_ms)
{
    open_led_site(&fixture->site);
    shift_clock(fixture, wrong_id, error_ms);
    for (int id = 1; id <= NODES; id++)
        crash_node(&fixture->site.test, id);
    restart_with_redis(fixture, 1);
    restart_with_redis(fixture, 2);
    wait_ms(&fixture->site.test, 10000);
    assert_reply(&fixture->site, 2, "SET lock a NX PX 30000\r\n", "+OK\r\n");
}

/* Node 3 reveals the wrong clock after its return. */
static void open_lagging_site(fixture_t *fixture, int slow_id)
{
    open_site_without_node_3(fixture, slow_id, -40000);
    restart_with_redis(fixture, 3);
}

static void return_late(int slow_id)
{
    fixture_t fixture = {0};
    open_lagging_site(&fixture, slow_id);
    wait_ms(&fixture.site.test, 29000);
    assert_reply(&fixture.site, 3, "EXISTS lock\r\n", ":1\r\n");
    for (int id = 1; id <= NODES; id++)
        assert_in_range(error_of(&fixture, id) + 40000, 200, 400);
    wait_ms(&fixture.site.test, 1100);
    assert_reply(&fixture.site, 3, "EXISTS lock\r\n", ":0\r\n");
    assert_finding(&fixture.site.test, 2, "cluster_time_lags", "up to 40 s behind");

    cake__world_jump_clock(fixture.site.test.voting.cluster.world, 3600000);
    wait_ms(&fixture.site.test, 1000);
    assert_true(llabs(error_of(&fixture, 2)) <= 5);
    assert_finding(&fixture.site.test, 2, "cluster_time_lags", NULL);
    test_close(&fixture.site.test);
}

/* Node 3 hears either the slow clock or the correct one first. */
static void the_return_of_a_voter_shortens_no_lease(void **state)
{
    return_late(1);
    return_late(2);
}

/* Restarts all nodes but one, which may be 0, and changes the clock of node 1 meanwhile. The time must neither skip
 * anything, nor lose more than the second after its last record. */
static void restart_and_check_time(fixture_t *fixture, int *missing_id, int next_missing_id, int64_t shift_ms)
{
    const int64_t before_ms = error_of(fixture, *missing_id == 2 ? 3 : 2);
    for (int id = 1; id <= NODES; id++) {
        if (id != *missing_id)
            crash_node(&fixture->site.test, id);
    }
    shift_clock(fixture, 1, shift_ms);
    *missing_id = next_missing_id;
    for (int id = 1; id <= NODES; id++) {
        if (id != *missing_id)
            restart_with_redis(fixture, id);
    }
    wait_ms(&fixture->site.test, 5000);
    for (int id = 1; id <= NODES; id++) {
        if (id != *missing_id)
            assert_in_range(error_of(fixture, id) - before_ms + 2000, 0, 2100);
    }
}

/* Node 1 has a slow or a fast clock, which stays or changes at the second restart. Each restart may lack any node. */
static void no_sequence_of_restarts_steps_the_time(void **state)
{
    for (int sequence = 0; sequence < 2 * 3 * (NODES + 1) * (NODES + 1); sequence++) {
        const int64_t error_ms = sequence % 2 == 0 ? -25000 : 25000, shift_ms = -error_ms * (sequence / 2 % 3);
        fixture_t fixture = {0};
        int missing_id = 3;
        open_site_without_node_3(&fixture, 1, error_ms);
        restart_and_check_time(&fixture, &missing_id, sequence / 6 % (NODES + 1), shift_ms);
        restart_and_check_time(&fixture, &missing_id, sequence / 6 / (NODES + 1), 0);
        test_close(&fixture.site.test);
    }
}

/* After an outage, the cluster time is behind both running nodes' clocks. Fixing the slow clock must cause no jump. */
static void a_corrected_clock_adds_to_the_lag(void **state)
{
    fixture_t fixture = {0};
    open_site_without_node_3(&fixture, 1, -40000);
    crash_node(&fixture.site.test, 1);
    crash_node(&fixture.site.test, 2);
    wait_ms(&fixture.site.test, 50000);
    restart_with_redis(&fixture, 1);
    restart_with_redis(&fixture, 2);
    wait_ms(&fixture.site.test, 5000);
    const int64_t before_ms = error_of(&fixture, 2);
    shift_clock(&fixture, 1, 40000);
    wait_ms(&fixture.site.test, 5000);
    assert_in_range(error_of(&fixture, 2) - before_ms, 20, 50);
    test_close(&fixture.site.test);
}

/* The cluster time is 40 s behind, although all clocks are right again. Each outage of 2,560 s removes 20 s of that. */
static void a_lag_shrinks_while_all_nodes_are_down(void **state)
{
    fixture_t fixture = {0};
    open_lagging_site(&fixture, 1);
    wait_ms(&fixture.site.test, 2000);
    shift_clock(&fixture, 1, 40000);
    for (int64_t lag_ms = 40000; lag_ms >= 0; lag_ms -= 20000) {
        for (int id = 1; id <= NODES; id++)
            crash_node(&fixture.site.test, id);
        cake__world_jump_clock(fixture.site.test.voting.cluster.world, lag_ms == 40000 ? 0 : 20000 * 128);
        for (int id = 1; id <= NODES; id++)
            restart_with_redis(&fixture, id);
        wait_ms(&fixture.site.test, 5000);
        assert_in_range(error_of(&fixture, 2) + lag_ms, 0, 150);
    }
    assert_int_equal(consistent_of(&fixture.site, 2)->groups->wal->lag.end_ms, 0);
    test_close(&fixture.site.test);
}

/* A shard grants a lock while the home group has no leader. After the next restart, the slow clock is outvoted. */
static void a_lock_of_a_shard_has_a_lag_record(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    shift_clock(&fixture, 1, -40000);
    for (int id = 1; id <= NODES; id++)
        crash_node(&fixture.site.test, id);
    for (int id = 1; id <= 2; id++) {
        restart_with_redis(&fixture, id);
        consistent_of(&fixture.site, id)->groups->database->replica->election_ns = CAKE_NEVER;
    }
    wait_ms(&fixture.site.test, 5000);
    assert_command(&fixture, "SET", fixture.far, "a NX PX 30000", "+OK;");
    assert_int_equal(consistent_of(&fixture.site, 2)->groups->database->replica->raft.leader, 0);
    crash_node(&fixture.site.test, 1);
    crash_node(&fixture.site.test, 2);
    for (int id = 1; id <= NODES; id++)
        restart_with_redis(&fixture, id);
    wait_ms(&fixture.site.test, 5000);
    assert_command(&fixture, "EXISTS", fixture.far, "", ":1;");
    test_close(&fixture.site.test);
}

static void the_other_voters_replace_a_damaged_lag_record(void **state)
{
    const cake_slice_t name = cake__slice_str(CAKE__LAG_ROW);
    const uint8_t garbage[32] = {[7] = 1, [15] = 1};
    for (size_t len = 8; len <= sizeof garbage; len += 8) {
        fixture_t fixture = {0};
        open_lagging_site(&fixture, 1);
        wait_ms(&fixture.site.test, 2000);
        for (int id = 1; id <= NODES; id++)
            crash_node(&fixture.site.test, id);
        const cake_write_t write = cake__group_row_write(CAKE__LAG_ROW, name, cake__slice(garbage, len));
        cake_storage_t *storage = fixture.site.test.nodes[2].wal.storage;
        assert_int_equal(storage->ops->write(storage, &(cake_batch_t){.writes = &write, .write_count = 1}), 0);
        for (int id = 1; id <= NODES; id++)
            restart_with_redis(&fixture, id);
        wait_ms(&fixture.site.test, 5000);
        assert_in_range(error_of(&fixture, 2) + 42000, 0, 2100);
        test_close(&fixture.site.test);
    }
}

static void a_late_heartbeat_keeps_the_lag(void **state)
{
    fixture_t fixture = {0};
    open_lagging_site(&fixture, 1);
    wait_ms(&fixture.site.test, 1000);
    for (unsigned i = 0; i < 3; i++) {
        cake__host_pause(fixture.site.test.voting.cluster.members[3].host);
        wait_ms(&fixture.site.test, 600);
        cake__host_resume(fixture.site.test.voting.cluster.members[3].host);
        wait_ms(&fixture.site.test, 400);
    }
    assert_in_range(error_of(&fixture, 2) + 40000, 10, 50);
    test_close(&fixture.site.test);
}

/* Node 3 knows the time, but no stored lag, as if a change of the voters had just raised the median. */
static void a_new_timekeeper_keeps_the_lag(void **state)
{
    fixture_t fixture = {0};
    open_lagging_site(&fixture, 1);
    wait_ms(&fixture.site.test, 2000);
    cake_groups_t *groups = consistent_of(&fixture.site, 3)->groups;
    cake__cluster_time_t *time = &groups->peers->time;
    time->voters = time->lag_until_ms = groups->wal->lag.end_ms = 0;
    CAKE__GROUP_PEERS_FOR_EACH(peer, groups)
    peer->clock.lag.end_ms = 0;
    cake__cluster_time_correct(groups);
    wait_ms(&fixture.site.test, 2000);
    assert_in_range(error_of(&fixture, 2) + 40000, 10, 50);
    assert_true(time->is_timekeeper && time->has_reported_lag);
    test_close(&fixture.site.test);
}

/* Makes node 1 the only voter in the node's Raft configuration, updates the time, and restores the configuration. */
static void pass_sole_voter(fixture_t *fixture, int id)
{
    cake_groups_t *groups = consistent_of(&fixture->site, id)->groups;
    cake__raft_config_t *config = &cake__group_active(groups->database)->raft.config, current = *config;
    for (unsigned i = 0; i < current.count; i++) {
        if (cake__raft_node_of(current.members[i].id) == 1)
            *config = (cake__raft_config_t){{current.members[i]}, .count = 1, .old_voters = 1, .new_voters = 1};
    }
    cake__cluster_time_correct(groups);
    *config = current;
}

/* A new replica can install a snapshot with an old Raft configuration. Here, its only voter has a wrong clock. */
static void an_old_configuration_changes_no_time(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    shift_clock(&fixture, 1, 3600000);
    wait_ms(&fixture.site.test, 1000);
    pass_sole_voter(&fixture, 3);
    assert_true(llabs(error_of(&fixture, 3)) <= 3);
    test_close(&fixture.site.test);
}

static void a_change_of_the_voters_keeps_the_lag(void **state)
{
    fixture_t fixture = {0};
    open_lagging_site(&fixture, 1);
    wait_ms(&fixture.site.test, 2000);
    pass_sole_voter(&fixture, 1);
    wait_ms(&fixture.site.test, 2000);
    assert_in_range(error_of(&fixture, 1) + 40000, 10, 50);
    test_close(&fixture.site.test);
}

/* After a partition, a round trip can seem to take seconds, so node 1 has only a rough estimate of a peer's clock. Its
 * own wrong clock fits that estimate, but node 1 must not follow it. */
static void a_slow_round_trip_excuses_no_wrong_clock(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    cake_groups_t *groups = consistent_of(&fixture.site, 1)->groups;
    cake__peer_clock_t *clock = &cake__group_peer_find(groups, 2)->clock;
    clock->trip_ns = 5000 * CAKE_NS_PER_MS;
    clock->epoch.latest_ms += 5000;
    shift_clock(&fixture, 1, 900);
    assert_true(llabs(error_of(&fixture, 1)) <= 3);
    test_close(&fixture.site.test);
}

static void a_slow_clock_leaves_no_lag_if_all_voters_start_together(void **state)
{
    fixture_t fixture = {0};
    open_led_site(&fixture.site);
    shift_clock(&fixture, 1, -40000);
    for (int id = 1; id <= NODES; id++)
        crash_node(&fixture.site.test, id);
    for (int id = 1; id <= NODES; id++) {
        restart_with_redis(&fixture, id);
        wait_ms(&fixture.site.test, id == 2 ? 150 : 0);
    }
    wait_ms(&fixture.site.test, 5000);
    for (int id = 1; id <= NODES; id++)
        assert_true(llabs(error_of(&fixture, id)) <= 5);
    test_close(&fixture.site.test);
}

/* A fast monotonic clock carries the time of an isolated voter ahead. */
static void one_timekeeper_pulls_no_other_node_forward(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    shift_time(&fixture, 3, 3000);
    wait_ms(&fixture.site.test, 1000);
    assert_int_equal(error_of(&fixture, 1), 0);
    test_close(&fixture.site.test);
}

static void a_node_without_a_replica_follows_the_timekeepers(void **state)
{
    fixture_t fixture = {0};
    open_with_two_replicas(&fixture.site);
    consistent_of(&fixture.site, 3)->groups->peers->time = (cake__cluster_time_t){0};
    shift_clock(&fixture, 3, 900);
    wait_ms(&fixture.site.test, 500);
    assert_false(consistent_of(&fixture.site, 3)->groups->peers->time.is_timekeeper);
    assert_true(llabs(error_of(&fixture, 3)) <= 5);
    shift_clock(&fixture, 1, 2000);
    shift_clock(&fixture, 2, 2000);
    wait_ms(&fixture.site.test, 1000);
    assert_in_range(error_of(&fixture, 3), 1990, 2010);
    test_close(&fixture.site.test);
}

static void a_leader_starts_no_earlier_than_its_predecessor(void **state)
{
    fixture_t fixture = {0};
    open_led_site(&fixture.site);
    assert_reply(&fixture.site, 1, "SET a 1 PX 60000\r\n", "+OK\r\n");
    const uint64_t written_ms = consistent_of(&fixture.site, 1)->home.runner->wall_ms;
    wait_ms(&fixture.site.test, 50); /* No heartbeat is in flight afterward. */
    for (int id = 1; id <= NODES; id++) {
        shift_clock(&fixture, id, -4000);
        shift_time(&fixture, id, -4000);
        CAKE__GROUP_PEERS_FOR_EACH(peer, consistent_of(&fixture.site, id)->groups)
        peer->clock.epoch =
            (cake__epoch_range_t){peer->clock.epoch.earliest_ms - 4000, peer->clock.epoch.latest_ms - 4000};
    }
    lead_from(&fixture.site, 2);
    assert_reply(&fixture.site, 2, "INCR a\r\n", ":2\r\n");
    assert_in_range(cake__cluster_time_ms(consistent_of(&fixture.site, 2)->groups), 0, written_ms - 1);
    assert_int_equal(consistent_of(&fixture.site, 2)->home.runner->wall_ms, written_ms);
    test_close(&fixture.site.test);
}

/* ---- Transactions ------------------------------------------------------------------------------------------------ */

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
    move_nodes_apart(&fixture.site);
    shift_clock(&fixture, 3, 2000);
    assert_script(&fixture, "R('INCR',own) R('INCR',own) return R('SET',other,R('XADD',far,'*','a',1))", "+OK;");
    assert_script(&fixture, "return R('GET',other)==R('XRANGE',far,'-','+')[1][1]", ":1;");
    close_fixture(&fixture);
}

/* Another client stores a later time in a key of the owner or of the host, after the script has read its own time.
 * The first run skips those keys, so it pins neither. */
static void a_script_reads_no_write_from_its_future(void **state)
{
    for (int id = 2; id <= 3; id++) {
        fixture_t fixture;
        direct_write_t write;
        open_fixture(&fixture);
        assert_command(&fixture, "SET", fixture.other, "5", "+OK;");
        move_nodes_apart(&fixture.site);
        test_pipeline_t *pipeline = start_script(
            &fixture, READ_TIME
            "R('INCR','{'..own..'}n') return R('INCR',other)>5 and t>=math.max(R('GET',far) or 0,R('GET',own) or 0)");
        while (pipeline->route == NULL || pipeline->route->hosting.rounds == 0)
            wait_ms(&fixture.site.test, 1);
        char command[48];
        (void)snprintf(command, sizeof command, "SET %s", id == 2 ? fixture.own.text : fixture.far.text);
        test_key_t value;
        (void)snprintf(value.text, sizeof value.text, "%llu",
                       (unsigned long long)cake__cluster_time_ms(consistent_of(&fixture.site, id)->groups));
        start_direct_write(&fixture, &write, id, command, value);
        finish(&fixture, pipeline, ":1;");
        close_fixture(&fixture);
    }
}

static void a_shard_waits_for_a_time_that_a_client_may_have_seen(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    shift_time(&fixture, 2, 40);
    assert_command(&fixture, "INCR", fixture.own, "", ":1;");
    const uint64_t seen_ms = shard_led_by(&fixture.site, 2, 2)->runner->wall_ms;
    assert_command(&fixture, "INCR", fixture.other, "", ":1;");
    assert_true(shard_led_by(&fixture.site, 3, 3)->runner->wall_ms >= seen_ms);
    close_fixture(&fixture);
}

/* The time of the client's node stays ahead for longer than the timeout. */
static void a_script_outlasts_a_host_whose_time_lags(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    test_pipeline_t *pipeline = start_script(&fixture, "R('INCR',own) return R('INCRBY',far,R('INCR',other))");
    while (!pipeline->is_done) {
        shift_time(&fixture, 1, 300 - error_of(&fixture, 1));
        wait_ms(&fixture.site.test, 1);
    }
    assert_replies(&fixture.site, pipeline, ":1;");
    test_close(&fixture.site.test);
}

static cake__shard_refusal_t read_at(fixture_t *fixture, test_key_t key, int64_t from_now_ms, unsigned flags)
{
    char command[64];
    const uint64_t now_ms = cake__wall_ms(consistent_of(&fixture->site, 1)->store->env);
    const cake__envelope_t envelope = {CAKE__VERB_RUN, CAKE__IS_TIMED | flags, .begun_ms = now_ms,
                                       .clock_ms = now_ms + (uint64_t)from_now_ms};
    (void)snprintf(command, sizeof command, "GET %s\r\n", key.text);
    return call_shard(&fixture->site, shard_led_by(&fixture->site, 3, 1), envelope, command).refusal;
}

static void a_shard_neither_adopts_nor_ignores_a_distant_cluster_time(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    assert_int_equal(read_at(&fixture, fixture.far, 0, CAKE__HAS_LEAST_TIME), CAKE__ACCEPTED);
    assert_int_equal(read_at(&fixture, fixture.far, 100, CAKE__HAS_LEAST_TIME), CAKE__REFUSED_LOCKED);
    assert_int_equal(read_at(&fixture, fixture.far, -2000, CAKE__HAS_LEAST_TIME), CAKE__REFUSED_CHANGED);
    close_fixture(&fixture);
}

/* The envelope is that of version 0.5.0. */
static cake__shard_refusal_t read_as_of(fixture_t *fixture, test_key_t key, int64_t from_now_ms)
{
    return read_at(fixture, key, from_now_ms, 0);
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

static void a_clock_that_is_ahead_expires_no_lock_early(void **state)
{
    fixture_t fixture;
    open_fixture(&fixture);
    shift_clock(&fixture, 1, 900);
    assert_command(&fixture, "SET", fixture.far, "held PX 850", "+OK;");
    assert_command(&fixture, "MGET", fixture.far, fixture.own.text, "*2$4held$-1;");
    assert_int_equal(read_as_of(&fixture, fixture.far, 0), CAKE__REFUSED_LOCKED);
    shift_clock(&fixture, 1, -900);
    wait_ms(&fixture.site.test, 300);
    shift_clock(&fixture, 3, 900);
    assert_command(&fixture, "SET", fixture.far, "other NX", "$-1;");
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
        cmocka_unit_test(one_wrong_clock_changes_no_time),
        cmocka_unit_test(the_time_follows_the_majority_without_running_backward),
        cmocka_unit_test(clocks_without_a_majority_change_no_time),
        cmocka_unit_test(a_node_that_lacks_a_voter_follows_the_other_timekeepers),
        cmocka_unit_test(the_return_of_a_voter_shortens_no_lease),
        cmocka_unit_test(no_sequence_of_restarts_steps_the_time),
        cmocka_unit_test(a_corrected_clock_adds_to_the_lag),
        cmocka_unit_test(a_lag_shrinks_while_all_nodes_are_down),
        cmocka_unit_test(a_lock_of_a_shard_has_a_lag_record),
        cmocka_unit_test(the_other_voters_replace_a_damaged_lag_record),
        cmocka_unit_test(a_late_heartbeat_keeps_the_lag),
        cmocka_unit_test(a_new_timekeeper_keeps_the_lag),
        cmocka_unit_test(an_old_configuration_changes_no_time),
        cmocka_unit_test(a_change_of_the_voters_keeps_the_lag),
        cmocka_unit_test(a_slow_round_trip_excuses_no_wrong_clock),
        cmocka_unit_test(a_slow_clock_leaves_no_lag_if_all_voters_start_together),
        cmocka_unit_test(one_timekeeper_pulls_no_other_node_forward),
        cmocka_unit_test(a_node_without_a_replica_follows_the_timekeepers),
        cmocka_unit_test(a_leader_starts_no_earlier_than_its_predecessor),
        cmocka_unit_test(all_shards_use_the_same_time),
        cmocka_unit_test(a_delay_does_not_change_the_shared_time),
        cmocka_unit_test(a_clock_that_is_ahead_does_not_fail_a_script),
        cmocka_unit_test(a_script_reads_no_write_from_its_future),
        cmocka_unit_test(a_shard_waits_for_a_time_that_a_client_may_have_seen),
        cmocka_unit_test(a_script_outlasts_a_host_whose_time_lags),
        cmocka_unit_test(a_shard_neither_adopts_nor_ignores_a_distant_cluster_time),
        cmocka_unit_test(a_shard_refuses_a_time_before_an_expiry_and_ignores_a_wrong_clock),
        cmocka_unit_test(a_clock_that_is_ahead_expires_no_lock_early),
        cmocka_unit_test(expiries_refuse_no_other_keys_and_none_is_forgotten),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
