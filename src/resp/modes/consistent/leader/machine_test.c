/* These tests make the datasets of simulated replicas differ, and check the repairs that
 * group/executor/state_checksum.h describes. */
#include "resp/modes/consistent/site_test.h"
#include "types/dataset/checksum.h"

#define SETTLE_MS 60000u

static cake__group_replica_t *redis_replica_on(const site_t *site, int id)
{
    return redis_group_on(site, id)->replica;
}

static cake__repair_stage_t stage_on(const site_t *site, int id)
{
    return redis_replica_on(site, id)->speculation->checksums.stage;
}

static bool has_key(const site_t *site, int id, const char *key)
{
    return cake__dataset_find(dataset_on(site, id), 0, S(key)) != NULL;
}

/* Changes the memory of one replica, which can notice the change without the other replicas. */
static void change_secretly(const site_t *site, int id, cake__effect_type_t type, const char *key)
{
    assert_int_equal(cake__dataset_change(dataset_on(site, id), &(cake__effect_t){type, 0, S(key)}), 0);
    cake__dataset_commit(dataset_on(site, id));
}

/* Such a change looks like a part of the latest entry, so only the other replicas can notice it. */
static void corrupt_memory(const site_t *site, int id, cake__effect_type_t type, const char *key)
{
    change_secretly(site, id, type, key);
    redis_replica_on(site, id)->machine.checks->summary.checksum = cake__dataset_checksum(dataset_on(site, id));
}

static void touch_group(void *group)
{
    cake__group_touch(group);
}

static void corrupt_snapshot(site_t *site, int id, cake__effect_type_t type, const char *key)
{
    cake__group_replica_t *replica = redis_replica_on(site, id);
    cake_env_t *env = site->test.nodes[id].groups->env;
    cake_post_t post = {.fn = touch_group, .arg = replica->group};
    corrupt_memory(site, id, type, key);
    replica->is_snapshot_due = true;
    env->ops->post(env, &post);
    wait_ms(&site->test, 1000);
    assert_int_equal(replica->raft.snapshot.index, replica->raft.log.last);
}

static int copy_wal(cake_storage_t *storage, const char *dir)
{
    test_node_t *node = CAKE_CONTAINER_OF((void *)(uintptr_t)storage->ops, test_node_t, wal.refusing.ops);
    if ((uint64_t)(dir[strlen("kept/")] - '0') <= node->copy_count)
        return CAKE_ECONFLICT;
    node->copy_count++;
    return 0;
}

static int copy_snapshots(cake_storage_t *storage, const char *dir)
{
    return 0;
}

static uint64_t *copies_on(site_t *site, int id)
{
    return &site->test.nodes[id].copy_count;
}

/* The large value gives a snapshot several chunks. */
static void open_filled_site(site_t *site)
{
    site->test.options.diverged_dir = "kept";
    open_led_site(site);
    for (int id = 1; id <= NODES; id++) {
        site->test.nodes[id].wal.refusing.ops.backup = copy_wal;
        site->test.nodes[id].snapshots.refusing.ops.backup = copy_snapshots;
    }
    assert_reply(site, 1, "SETRANGE large 2500000 x\r\nSET key 1\r\n", "+OK\r\n");
    wait_ms(&site->test, 1000);
}

static void write_and_settle(site_t *site, int id)
{
    assert_reply(site, id, "SET trigger 1\r\n", "+OK\r\n");
    wait_ms(&site->test, SETTLE_MS);
}

/* Only the culprit has raised an alert, and it has kept this many copies. */
static void assert_repaired(site_t *site, int culprit, uint64_t copies)
{
    for (int id = 1; id <= NODES; id++) {
        assert_true(has_key(site, id, "key") && has_key(site, id, "trigger"));
        assert_int_equal(cake__dataset_checksum(dataset_on(site, id)), cake__dataset_checksum(dataset_on(site, 1)));
        assert_int_equal(stats_on(&site->test, id).unhealthy, 0);
        assert_int_equal(stats_on(&site->test, id).divergences, id == culprit);
        assert_int_equal(*copies_on(site, id), id == culprit ? copies : 0);
    }
}

static void equal_replicas_raise_no_alert_and_stay_idle(void **state)
{
    site_t site = {0};
    open_filled_site(&site);
    crash_node(&site.test, 1);
    write_and_settle(&site, 2);
    restart(&site.test.voting, 1);
    open_redis(&site, 1);
    wait_ms(&site.test, SETTLE_MS);
    const uint64_t index = redis_replica_on(&site, 1)->raft.log.last;
    wait_ms(&site.test, SETTLE_MS);
    assert_int_equal(redis_replica_on(&site, 1)->raft.log.last, index);
    assert_repaired(&site, 0, 0);
    test_close(&site.test);
}

static void repeat_vote_of_node_2(void *site)
{
    const cake__group_replica_t *follower = redis_replica_on(site, 2);
    const cake__state_checksum_message_t vote = {
        CAKE__CHECKSUM_VOTE, .number = follower->speculation->checksums.voted_number,
        .checksum = redis_replica_on(site, 1)->speculation->checksums.poll.votes[0].checksum};
    cake__state_checksum_send(follower, follower->raft.leader, vote, NULL);
    cake__group_touch(follower->group);
}

/* The vote of node 3 gets the ID of a member that the configuration lacks, as after a replacement. */
static void the_vote_of_a_removed_member_does_not_outvote_the_leader(void **state)
{
    site_t site = {0};
    open_filled_site(&site);
    cake__state_checksum_poll_t *poll = &redis_replica_on(&site, 1)->speculation->checksums.poll;
    cake_env_t *env = site.test.nodes[2].groups->env;
    cake_post_t post = {.fn = repeat_vote_of_node_2, .arg = &site};
    assert_int_equal(poll->count, NODES);
    poll->votes[cake__raft_node_of(poll->votes[1].member) == 3 ? 1 : 2].member += 1u << 20;
    env->ops->post(env, &post);
    wait_ms(&site.test, 1000);
    write_and_settle(&site, 1);
    assert_repaired(&site, 0, 0);
    test_close(&site.test);
}

static void a_follower_with_wrong_memory_reloads(void **state)
{
    site_t site = {0};
    open_filled_site(&site);
    corrupt_memory(&site, 2, CAKE__EFFECT_DELETE, "key");
    write_and_settle(&site, 1);
    assert_repaired(&site, 2, 0);
    test_close(&site.test);
}

static void a_leader_notices_an_unlogged_change_before_a_client_does(void **state)
{
    site_t site = {0};
    open_filled_site(&site);
    change_secretly(&site, 1, CAKE__EFFECT_DELETE, "key");
    assert_reply(&site, 2, "EXISTS key\r\n", ":1\r\n");
    write_and_settle(&site, 1);
    assert_repaired(&site, 1, 0);
    test_close(&site.test);
}

static void a_leader_with_wrong_memory_is_outvoted(void **state)
{
    site_t site = {0};
    open_filled_site(&site);
    corrupt_memory(&site, 1, CAKE__EFFECT_DELETE, "key");
    write_and_settle(&site, 1);
    assert_repaired(&site, 1, 0);
    test_close(&site.test);
}

static void a_follower_with_a_wrong_snapshot_keeps_a_copy_and_fetches_another(void **state)
{
    site_t site = {0};
    open_filled_site(&site);
    corrupt_snapshot(&site, 3, CAKE__EFFECT_DELETE, "key");
    write_and_settle(&site, 1);
    assert_repaired(&site, 3, 1);
    crash_node(&site.test, 3);
    restart(&site.test.voting, 3);
    open_redis(&site, 3);
    write_and_settle(&site, 1);
    assert_true(has_key(&site, 3, "key") && stats_on(&site.test, 3).divergences == 0);
    test_close(&site.test);
}

/* No client writes until the replicas are equal, so only the checkpoint of the new term can show the difference. */
static void a_new_leader_does_not_spread_its_wrong_snapshot(void **state)
{
    site_t site = {0};
    open_filled_site(&site);
    corrupt_snapshot(&site, 2, CAKE__EFFECT_DELETE, "key");
    (void)cake_group_transfer(redis_group_on(&site, 1), 2);
    wait_ms(&site.test, SETTLE_MS);
    assert_true(has_key(&site, 2, "key"));
    write_and_settle(&site, 1);
    assert_repaired(&site, 2, 1);
    test_close(&site.test);
}

static void nothing_is_replaced_without_a_majority(void **state)
{
    site_t site = {0};
    open_filled_site(&site);
    corrupt_snapshot(&site, 1, CAKE__EFFECT_DELETE, "key");
    cluster_cut_off(&site.test.voting.cluster, 3, true);
    write_and_settle(&site, 1);
    assert_true(has_key(&site, 2, "key") && stage_on(&site, 2) == CAKE__REPAIR_RELOADED);
    assert_int_equal(stats_on(&site.test, 2).unhealthy, 1);
    assert_reply(&site, 2, "INCR count\r\n", ":1\r\n");
    cluster_cut_off(&site.test.voting.cluster, 3, false);
    wait_ms(&site.test, 2 * SETTLE_MS);
    for (int id = 1; id <= NODES; id++) {
        assert_true(has_key(&site, id, "key") && has_key(&site, id, "count"));
        assert_int_equal(*copies_on(&site, id), id == 1);
    }
    test_close(&site.test);
}

static void a_leader_without_a_majority_checks_its_own_files(void **state)
{
    site_t site = {0};
    open_filled_site(&site);
    cluster_cut_off(&site.test.voting.cluster, 3, true);
    corrupt_memory(&site, 1, CAKE__EFFECT_DELETE, "key");
    write_and_settle(&site, 1);
    assert_reply(&site, 2, "EXISTS key\r\n", ":1\r\n");
    assert_true(stage_on(&site, 1) == CAKE__REPAIR_NONE && stage_on(&site, 2) == CAKE__REPAIR_NONE);
    test_close(&site.test);
}

/* The leader changes as soon as the copy is complete, and all replicas take snapshots meanwhile. */
static void a_repair_survives_writes_and_a_change_of_the_leader(void **state)
{
    site_t site = {0};
    bool has_changed_leader = false;
    open_filled_site(&site);
    assert_reply(&site, 1, "DEL large\r\n", ":1\r\n");
    wait_ms(&site.test, 1000);
    corrupt_snapshot(&site, 3, CAKE__EFFECT_DELETE, "key");
    for (int id = 1; id <= NODES; id++)
        site.test.nodes[id].groups->options.snapshot_after_bytes = 1;
    for (int writes = 0; writes < 10000 && !(has_changed_leader && stage_on(&site, 3) == CAKE__REPAIR_NONE); writes++) {
        assert_reply(&site, 2, "SET trigger 1\r\n", "+OK\r\n");
        if (has_changed_leader || stage_on(&site, 3) < CAKE__REPAIR_COPIED)
            continue;
        lead_from(&site, 2);
        has_changed_leader = stage_on(&site, 3) != CAKE__REPAIR_NONE;
    }
    assert_true(has_changed_leader && stage_on(&site, 3) == CAKE__REPAIR_NONE);
    wait_ms(&site.test, 1000);
    assert_repaired(&site, 3, 1);
    test_close(&site.test);
}

static void the_leader_decides_if_all_replicas_differ(void **state)
{
    static const char *const keys[NODES + 1] = {NULL, "one", "two", "three"};
    site_t site = {0};
    open_filled_site(&site);
    for (int id = 1; id <= NODES; id++)
        corrupt_snapshot(&site, id, CAKE__EFFECT_SET, keys[id]);
    write_and_settle(&site, 1);
    for (int id = 1; id <= NODES; id++) {
        assert_true(has_key(&site, id, "one") && !has_key(&site, id, "two") && !has_key(&site, id, "three"));
        assert_int_equal(*copies_on(&site, id), id != 1);
        assert_int_equal(stats_on(&site.test, id).unhealthy, 0);
    }
    test_close(&site.test);
}

static void a_repair_waits_until_it_can_keep_a_copy(void **state)
{
    site_t site = {0};
    open_filled_site(&site);
    *copies_on(&site, 3) = 3;
    corrupt_snapshot(&site, 3, CAKE__EFFECT_SET, "only");
    write_and_settle(&site, 1);
    assert_true(has_key(&site, 3, "only") && *copies_on(&site, 3) == 3);
    assert_int_equal(stats_on(&site.test, 3).unhealthy, 1);
    assert_int_equal(cake_group_transfer(redis_group_on(&site, 1), 3), CAKE_EUNAVAILABLE);
    *copies_on(&site, 3) = 0;
    wait_ms(&site.test, 2 * SETTLE_MS);
    assert_repaired(&site, 3, 1);
    test_close(&site.test);
}

static int copy_to_full_disk(cake_storage_t *storage, const char *dir)
{
    return CAKE_ENOSPC;
}

/* The disk has room for a copy of the log, but at first not for a copy of the snapshots. */
static void a_failed_copy_is_completed_in_its_directory(void **state)
{
    site_t site = {0};
    open_filled_site(&site);
    site.test.nodes[3].snapshots.refusing.ops.backup = copy_to_full_disk;
    corrupt_snapshot(&site, 3, CAKE__EFFECT_SET, "only");
    write_and_settle(&site, 1);
    assert_true(has_key(&site, 3, "only"));
    site.test.nodes[3].snapshots.refusing.ops.backup = copy_snapshots;
    wait_ms(&site.test, 2 * SETTLE_MS);
    assert_repaired(&site, 3, 1);
    test_close(&site.test);
}

static int load_wrongly(void *state, cake_input_t *snapshot)
{
    const int err = cake_redis_machine()->load(state, snapshot);
    assert_int_equal(cake__dataset_change(state, &(cake__effect_t){CAKE__EFFECT_SET, 0, S("wrong")}), 0);
    cake__dataset_commit(state);
    return err;
}

static void a_replica_that_cannot_be_repaired_gives_up(void **state)
{
    site_t site = {0};
    open_filled_site(&site);
    site.test.nodes[3].groups->kinds[0].load = load_wrongly;
    corrupt_snapshot(&site, 3, CAKE__EFFECT_SET, "wrong");
    write_and_settle(&site, 1);
    write_and_settle(&site, 1);
    const cake_groups_stats_t stats = stats_on(&site.test, 3);
    assert_int_equal(stage_on(&site, 3), CAKE__REPAIR_FAILED);
    assert_true(stats.unhealthy == 1 && stats.divergences == 1 && stats.snapshots_received == 1);
    assert_int_equal(*copies_on(&site, 3), 1);
    test_close(&site.test);
}

static int apply_wrongly(void *state, const cake_entry_t *entry, cake_output_t *result)
{
    const int err = cake_redis_machine()->apply(state, entry, result);
    if (cake__dataset_find(state, 0, S("trigger")) != NULL)
        assert_int_equal(cake__dataset_change(state, &(cake__effect_t){CAKE__EFFECT_SET, 0, S("wrong")}), 0);
    cake__dataset_commit(state);
    return err;
}

/* Each reload passes entries that match before it meets the difference again. */
static void matches_before_the_difference_do_not_restart_the_repair(void **state)
{
    site_t site = {0};
    open_filled_site(&site);
    site.test.nodes[3].groups->kinds[0].apply = apply_wrongly;
    *copies_on(&site, 3) = 3;
    write_and_settle(&site, 1);
    wait_ms(&site.test, SETTLE_MS);
    assert_int_equal(stats_on(&site.test, 3).divergences, 1);
    test_close(&site.test);
}

/* The leader loses a key as version 0.3.0 did. The followers then get a list element for a key that is a string. */
static void a_log_with_an_effect_that_does_not_fit_opens(void **state)
{
    site_t site = {0};
    open_filled_site(&site);
    corrupt_memory(&site, 1, CAKE__EFFECT_DELETE, "key");
    assert_reply(&site, 1, "RPUSH key job\r\n", ":1\r\n");
    for (int id = 1; id <= NODES; id++)
        crash_node(&site.test, id);
    for (int id = 1; id <= NODES; id++) {
        restart(&site.test.voting, id);
        open_redis(&site, id);
    }
    wait_ms(&site.test, SETTLE_MS);
    assert_reply(&site, 2, "LRANGE key 0 -1\r\n", "*1\r\n$3\r\njob\r\n");
    for (int id = 1; id <= NODES; id++)
        assert_true(stats_on(&site.test, id).divergences == 1 && stats_on(&site.test, id).unhealthy == 0);
    test_close(&site.test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(equal_replicas_raise_no_alert_and_stay_idle),
        cmocka_unit_test(the_vote_of_a_removed_member_does_not_outvote_the_leader),
        cmocka_unit_test(a_follower_with_wrong_memory_reloads),
        cmocka_unit_test(a_leader_notices_an_unlogged_change_before_a_client_does),
        cmocka_unit_test(a_leader_with_wrong_memory_is_outvoted),
        cmocka_unit_test(a_follower_with_a_wrong_snapshot_keeps_a_copy_and_fetches_another),
        cmocka_unit_test(a_new_leader_does_not_spread_its_wrong_snapshot),
        cmocka_unit_test(nothing_is_replaced_without_a_majority),
        cmocka_unit_test(a_leader_without_a_majority_checks_its_own_files),
        cmocka_unit_test(a_repair_survives_writes_and_a_change_of_the_leader),
        cmocka_unit_test(the_leader_decides_if_all_replicas_differ),
        cmocka_unit_test(a_repair_waits_until_it_can_keep_a_copy),
        cmocka_unit_test(a_failed_copy_is_completed_in_its_directory),
        cmocka_unit_test(a_replica_that_cannot_be_repaired_gives_up),
        cmocka_unit_test(matches_before_the_difference_do_not_restart_the_repair),
        cmocka_unit_test(a_log_with_an_effect_that_does_not_fit_opens),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
