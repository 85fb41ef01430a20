/* These tests cover the recovery of a cluster that has lost a majority, a group, or the uniqueness of a group.
 * ctest: no-tsan: the simulated cluster has no threads */
#include "cluster/health/health_test.h"
#include "cluster/operations/operation.h"
#include "cluster/operations/recover_test.h"
#include "cluster/shard_port.h"
#include "group/remote/remote.h"
#include "group/replica.h"
#include "node/identity.h"

#include <inttypes.h>

static cake__identity_t identity_on(test_cluster_t *test, int id)
{
    assert_non_null(cake__identity(node_of(test, id)));
    return *cake__identity(node_of(test, id));
}

static bool has_uuid(test_cluster_t *test, int id, const cake__identity_t *identity)
{
    return cake__uuid_equal(&cake__identity(node_of(test, id))->uuid, &identity->uuid);
}

static void replace_node(test_cluster_t *test, int id)
{
    member_t *member = &test->voting.cluster.members[id];
    cake_storage_close(member->storage);
    assert_int_equal(cake_memory_open(&member->storage), 0);
    lose_disk(&test->voting, id);
    disk_lose(&test->nodes[id].wal);
    disk_lose(&test->nodes[id].snapshots);
    restart_node(test, id);
}

static void assert_serving(test_cluster_t *test, int id, int64_t count)
{
    assert_int_equal(add(test, id), count + 1);
    assert_register(&test->voting, id, "lock", "held");
    assert_text(&test->voting.cluster, id, "doc", "old");
    assert_int_equal(put_text(&test->voting.cluster, id, "new", "new", CAKE_QUORUM), 0);
}

static int remove_node_3(void *arg)
{
    cake__group_replica_t *replica = arg;
    cake__raft_config_t next = replica->raft.config;
    for (unsigned i = 0; i < next.count; i++) {
        if (cake__raft_node_of(next.members[i].id) == 3)
            next.new_voters &= (cake__raft_set_t)~cake__raft_bit(i);
    }
    return cake__replica_step(replica, (cake__raft_event_t){CAKE__RAFT_RECONFIGURE, .config = &next});
}

/* The voters change from 1, 2 and 3 to 1 and 2. Two of the three old voters survive, but only one new voter. */
static void a_change_of_voters_that_cannot_end_is_reported_and_recovered(void **state)
{
    test_cluster_t test = {0};
    open_with_data(&test, 3);
    cake__group_replica_t *leader = group_on(&test, 1, "g")->replica;
    crash_node(&test, 2);
    assert_int_equal(cake__run_on_loop(leader->group->groups->env, remove_node_3, leader), 0);
    wait_ms(&test, 30000);
    assert_finding(&test, 1, "group_no_leader", "a majority of both the old and the new voters");
    recover(&test, 1, true, 0, 0, "\"g\" continues");
    assert_int_equal(add(&test, 3), 6);
    test_close(&test);
}

static void one_of_three_nodes_continues_after_the_confirmation(void **state)
{
    test_cluster_t test = {0};
    open_with_data(&test, 3);
    const cake__identity_t before = identity_on(&test, 1);
    crash_nodes(&test, 2, 3);
    const recovery_run_t plan = recover(&test, 1, false, 0, CAKE_ECONFLICT, "would be removed: 2, 3.");
    assert_true(plan.outcome.needs_confirm);
    assert_non_null(strstr(plan.outcome.message, "\"g\" would continue from node 1"));
    assert_non_null(strstr(plan.outcome.message, "or group without a replica on a live node, even if"));
    assert_true(has_uuid(&test, 1, &before));
    assert_int_equal(state_of(&test.voting, 1).count, 3);
    assert_int_equal(replica_on(&test, 1).member_count, 3);
    assert_int_equal(put_text(&test.voting.cluster, 1, "new", "new", CAKE_QUORUM), CAKE_ENOTENOUGHNODES);

    recover(&test, 1, true, 0, 0, "\"g\" continues");
    crash_node(&test, 1);
    restart_node(&test, 1);
    assert_false(has_uuid(&test, 1, &before));
    assert_serving(&test, 1, 5);
    recover(&test, 1, true, 0, 0, "needs no recovery");
    for (int id = 2; id <= 3; id++)
        replace_node(&test, id);
    wait_ms(&test, 3 * SETTLE_MS);
    assert_three_healthy_voters(&test, 3);
    assert_serving(&test, 3, 6);
    assert_finding(&test, 3, "registers_data_lost", "may have lost their latest changes");
    assert_finding(&test, 3, "group_data_lost", "1 group or shard may have lost");
    test_close(&test);
}

/* The surviving replica counts as split until it has taken its register back. */
static void a_losing_descriptor_does_not_stop_a_recovery(void **state)
{
    test_cluster_t test = {0};
    open_with_data(&test, 3);
    write_unstarted_descriptor(&test, 1);
    crash_nodes(&test, 2, 3);
    recover(&test, 1, true, 0, 0, "\"g\" continues");
    assert_serving(&test, 1, 5);
    test_close(&test);
}

static void a_group_that_has_kept_its_majority_drops_the_removed_nodes(void **state)
{
    test_cluster_t test = {0};
    open_with_data(&test, 4);
    const cake_group_state_t replica = replica_on(&test, replica_on(&test, 1).member_count > 0 ? 1 : 2);
    const int first = replica.members[0].node_id, second = replica.members[1].node_id;
    for (int id = 1; id <= 4; id++) {
        if (id != first && id != second)
            crash_node(&test, id);
    }
    recover(&test, first, true, 0, 0, "These nodes were removed");
    wait_ms(&test, SETTLE_MS);
    assert_int_equal(replica_on(&test, first).member_count, 2);
    assert_serving(&test, second, 5);
    test_close(&test);
}

static cake_registers_t *failing_registers;

static int fail_after_the_rescue(cake_storage_t *storage, const cake_batch_t *batch)
{
    return cake__configuration(failing_registers)->epoch >> 32 != 0 ? CAKE_EIO : write_or_refuse(storage, batch);
}

static void a_recovery_waits_until_the_voters_are_stored(void **state)
{
    test_cluster_t test = {0};
    recovery_run_t run;
    open_with_data(&test, 3);
    crash_nodes(&test, 2, 3);
    wait_ms(&test, DEATH_MS);
    failing_registers = test.voting.nodes[1].registers;
    test.voting.nodes[1].refusing.ops.write = fail_after_the_rescue;
    start_recovery(&test, 1, true, 0, &run);
    wait_ms(&test, SETTLE_MS);
    assert_int_equal(state_of(&test.voting, 1).count, 1);
    assert_int_equal(run.err, 1);
    test.voting.nodes[1].refusing.ops.write = write_or_refuse;
    assert_outcome(&test, &run, 0, "Registers and locks continue");
    crash_node(&test, 1);
    restart_node(&test, 1);
    assert_serving(&test, 1, 5);
    test_close(&test);
}

static void a_recovery_is_refused_while_a_majority_is_up(void **state)
{
    test_cluster_t test = {0};
    open_with_data(&test, 3);
    const cake__identity_t before = identity_on(&test, 2);
    recover(&test, 2, true, 0, 0, "needs no recovery");
    recover(&test, 2, true, 42, CAKE_ENOTFOUND, "000000000000002a");
    crash_node(&test, 1);
    assert_false(recover(&test, 2, true, 0, CAKE_ECONFLICT, "a majority is up").outcome.needs_confirm);
    assert_true(has_uuid(&test, 2, &before));
    restart_node(&test, 1);
    assert_serving(&test, 1, 5);
    test_close(&test);
}

/* The node has not found the other nodes yet, and later they have not opened their registers and groups. */
static void a_recovery_waits_for_nodes_that_are_starting(void **state)
{
    test_cluster_t test = {0};
    recovery_run_t run;
    open_with_data(&test, 3);
    const cake__identity_t before = identity_on(&test, 1);
    crash_nodes(&test, 1, 3);
    cluster_start(&test.voting.cluster, 1);
    open_registers(&test.voting, 1);
    open_groups(&test, 1);
    start_recovery(&test, 1, true, 0, &run);
    wait_ms(&test, 500);
    for (int id = 2; id <= 3; id++) {
        cluster_start(&test.voting.cluster, id);
        assert_int_equal(cake_node_publish(node_of(&test, id), CAKE_GROUPS_PUBLISHED, "", 1), 0);
    }
    wait_ms(&test, 2 * SETTLE_MS);
    for (int id = 2; id <= 3; id++) {
        open_registers(&test.voting, id);
        open_groups(&test, id);
    }
    assert_outcome(&test, &run, 0, "needs no recovery");
    assert_true(has_uuid(&test, 1, &before));
    test_close(&test);
}

/* The store loads the identity before it finds the damaged list of replicas. */
static void a_store_that_has_failed_to_open_does_not_delay_a_recovery(void **state)
{
    test_cluster_t test = {0};
    const cake_meta_write_t damage = {cake__slice_str("replica/9"), cake__slice_str("?")};
    open_with_data(&test, 3);
    member_t *member = &test.voting.cluster.members[4];
    cake_storage_t *storage;
    cake_store_t *store;
    assert_int_equal(cake_memory_open(&storage), 0);
    assert_int_equal(storage->ops->write(storage, &(cake_batch_t){.metas = &damage, .meta_count = 1}), 0);
    cluster_add(&test.voting.cluster);
    cluster_start(&test.voting.cluster, 4);
    wait_ms(&test, SETTLE_MS);
    assert_int_equal(cake_store_close(member->store), 0);
    member->store = NULL;
    assert_int_equal(cake_store_open(member->node, storage, NULL, &store), CAKE_ECORRUPT);
    cake_storage_close(storage);
    crash_nodes(&test, 2, 3);
    recover(&test, 1, true, 0, 0, "new UUID");
    test_close(&test);
}

static bool survey_slowly(void *node, uint64_t since_ns)
{
    return cake__now_ns(((cake_node_t *)node)->env) > since_ns + 3000 * CAKE_NS_PER_MS;
}

static cake__shard_damage_t assess_no_shards(void *node)
{
    return (cake__shard_damage_t){0};
}

static bool repair_no_shards(void *node, cake__operation_t *operation)
{
    return true;
}

/* Each survey takes three seconds while a shard has a leader but does not respond. */
static void a_recovery_ends_although_its_surveys_are_slow(void **state)
{
    static const cake__shard_port_ops_t ops = {survey_slowly, assess_no_shards, .repair = repair_no_shards};
    test_cluster_t test = {0};
    open_with_data(&test, 3);
    crash_nodes(&test, 2, 3);
    wait_ms(&test, DEATH_MS);
    assert_int_equal(cake__shard_port_set(node_of(&test, 1), (cake__shard_port_t){&ops, node_of(&test, 1)}), 0);
    recover(&test, 1, true, 0, 0, "\"g\" continues");
    assert_serving(&test, 1, 5);
    test_close(&test);
}

static void count_conflict(const cake_finding_t *finding, void *count)
{
    assert_string_equal(finding->code, "cluster_conflict");
    ++*(int *)count;
}

static void old_nodes_that_return_stop_serving(void **state)
{
    test_cluster_t test = {0};
    open_with_data(&test, 3);
    crash_nodes(&test, 2, 3);
    recover(&test, 1, true, 0, 0, "");
    assert_serving(&test, 1, 5);
    for (int id = 2; id <= 3; id++)
        restart_node(&test, id);
    wait_ms(&test, SETTLE_MS);
    for (int id = 2; id <= 3; id++) {
        assert_true(cake__identity_is_stopped(node_of(&test, id)));
        assert_true(add(&test, id) < 0);
    }
    cake_health_t health = CAKE_HEALTH_INIT;
    int conflicts = 0;
    assert_int_equal(cake_cluster_health(node_of(&test, 2), &health, count_conflict, &conflicts), 0);
    assert_int_equal(conflicts, 1);
    recover(&test, 2, true, 0, CAKE_ECONFLICT, "another cluster has a majority");
    assert_serving(&test, 1, 6);
    test_close(&test);
}

typedef struct {
    cake_storage_t *store;
    struct voting_node registers;
    test_disk_t wal, snapshots;
} spare_disks_t;

/* Restarts a node with the spare disks, which are empty at first. The node's previous disks become the spare ones. */
static void swap_all_disks(test_cluster_t *test, int id, spare_disks_t *spare)
{
    cake_storage_t **store = &test->voting.cluster.members[id].storage;
    const spare_disks_t previous = {*store, test->voting.nodes[id], test->nodes[id].wal, test->nodes[id].snapshots};
    if (spare->store == NULL)
        assert_int_equal(cake_memory_open(&spare->store), 0);
    *store = spare->store;
    test->voting.nodes[id] = spare->registers;
    test->nodes[id].wal = spare->wal;
    test->nodes[id].snapshots = spare->snapshots;
    *spare = previous;
    restart_node(test, id);
}

/* Nodes 2 and 3 take part in the recovery with empty disks, so their IDs belong to survivors. */
static void old_disks_of_survivors_stop_serving(void **state)
{
    test_cluster_t test = {0};
    spare_disks_t spare[2] = {0};
    open_with_data(&test, 3);
    for (int round = 0; round < 2; round++) {
        crash_nodes(&test, 2, 3);
        for (int id = 2; id <= 3; id++)
            swap_all_disks(&test, id, &spare[id - 2]);
        wait_ms(&test, DEATH_MS);
        if (round == 0) {
            recover(&test, 1, true, 0, 0, "\"g\" continues");
            wait_ms(&test, 3 * SETTLE_MS);
            assert_serving(&test, 2, 5);
        }
    }
    for (int id = 2; id <= 3; id++) {
        assert_true(cake__identity_is_stopped(node_of(&test, id)));
        assert_true(add(&test, id) < 0);
        crash_node(&test, id);
        swap_all_disks(&test, id, &spare[id - 2]);
    }
    wait_ms(&test, DEATH_MS);
    assert_serving(&test, 3, 6);
    test_close(&test);
    for (spare_disks_t *old = spare; old < spare + 2; old++) {
        cake_storage_close(old->store);
        old->registers.refusing.inner->close(old->registers.storage);
        disk_lose(&old->wal);
        disk_lose(&old->snapshots);
    }
}

/* Restarts nodes 2 and 3 with other disks for their groups. The previous disks take the place of those in `spare`. */
static void swap_group_disks(test_cluster_t *test, test_disk_t spare[2][2])
{
    crash_nodes(test, 2, 3);
    for (int id = 2; id <= 3; id++) {
        const test_disk_t wal = test->nodes[id].wal, snapshots = test->nodes[id].snapshots;
        test->nodes[id].wal = spare[id - 2][0];
        test->nodes[id].snapshots = spare[id - 2][1];
        spare[id - 2][0] = wal;
        spare[id - 2][1] = snapshots;
        restart_node(test, id);
    }
    wait_ms(test, DEATH_MS);
}

/* The other disks of nodes 2 and 3 have the new UUID, so the old disks of the groups do not stop those nodes. */
static void a_majority_of_old_disks_does_not_hide_a_lost_majority(void **state)
{
    test_cluster_t test = {0};
    test_disk_t spare[2][2] = {0};
    open_with_data(&test, 3);
    swap_group_disks(&test, spare);
    recover(&test, 1, true, 0, 0, "\"g\" continues");
    add_until(&test, 1, 8);
    wait_ms(&test, SETTLE_MS);
    crash_node(&test, 1);
    swap_group_disks(&test, spare);
    restart_node(&test, 1);
    wait_ms(&test, DEATH_MS);
    assert_int_not_equal(replica_on(&test, 2).leader, 0);
    recover(&test, 1, false, 0, CAKE_ECONFLICT, "\"g\" would continue from node 1");
    recover(&test, 1, true, 0, 0, "\"g\" continues");
    wait_ms(&test, SETTLE_MS);
    for (int id = 1; id <= 3; id++)
        assert_int_equal(add(&test, id), 8 + id);
    for (int i = 0; i < 4; i++)
        disk_lose(&spare[i / 2][i % 2]);
    test_close(&test);
}

/* Nodes 1, 4 and 5 are lost. Nodes 2 and 3 have replicas that cannot vote, and that of node 2 lacks commands. */
static void lose_three_of_five(test_cluster_t *test)
{
    test->voting.options.is_manual = true;
    test_open(test, 5);
    assert_int_equal(change_to(&test->voting, 1, "12345"), 0);
    assert_int_equal(put_if(&test->voting, 1, "lock", "held", 0, NULL), 0);
    assert_int_equal(put_text(&test->voting.cluster, 1, "doc", "old", CAKE_ALL), 0);
    add_until(test, 1, 2);
    assert_int_equal(cake_groups_close(test->nodes[2].groups), 0);
    add_until(test, 1, 5);
    crash_node(test, 1);
    crash_nodes(test, 3, 5);
    test->options.place = 7;
    open_groups(test, 2);
    restart_node(test, 3);
    wait_ms(test, DEATH_MS);
}

static void a_recovery_can_be_repeated_after_a_crash_at_any_moment(void **state)
{
    bool has_finished = false;
    for (uint64_t crash_ms = 0; !has_finished; crash_ms += 70) {
        test_cluster_t test = {0};
        recovery_run_t run;
        lose_three_of_five(&test);
        start_recovery(&test, 2, true, 0, &run);
        wait_ms(&test, crash_ms);
        has_finished = run.err != 1;
        const int victim = crash_ms / 70 % 2 == 0 ? 2 : 3;
        crash_node(&test, victim);
        restart_node(&test, victim);
        recover(&test, 3, true, 0, 0, "");
        wait_ms(&test, SETTLE_MS);
        const cake__identity_t identity = identity_on(&test, 3);
        assert_true(has_uuid(&test, 2, &identity));
        assert_serving(&test, 3, 5);
        test_close(&test);
    }
}

static void a_recovery_does_not_continue_without_a_survivor(void **state)
{
    test_cluster_t test = {0};
    recovery_run_t run;
    lose_three_of_five(&test);
    const cake__identity_t before = identity_on(&test, 2);
    start_recovery(&test, 2, true, 0, &run);
    while (has_uuid(&test, 2, &before))
        wait_ms(&test, 1);
    crash_node(&test, 3);
    assert_outcome(&test, &run, CAKE_ETIMEDOUT, "node 3 has failed during the recovery");
    restart_node(&test, 3);
    recover(&test, 2, true, 0, 0, "of node 3");
    assert_serving(&test, 3, 5);
    test_close(&test);
}

static void two_recoveries_continue_from_the_same_newest_replica(void **state)
{
    for (uint64_t delay_ms = 0; delay_ms <= 900; delay_ms += 150) {
        test_cluster_t test = {0};
        recovery_run_t first, second;
        lose_three_of_five(&test);
        start_recovery(&test, 2, true, 0, &first);
        wait_ms(&test, delay_ms);
        start_recovery(&test, 3, true, 0, &second);
        assert_outcome(&test, &first, 0, "");
        assert_outcome(&test, &second, 0, "");
        wait_ms(&test, SETTLE_MS);
        const cake__identity_t identity = identity_on(&test, 3);
        assert_true(has_uuid(&test, 2, &identity));
        assert_serving(&test, 2, 5);
        assert_serving(&test, 3, 6);
        test_close(&test);
    }
}

static void two_replaced_nodes_join_the_recovery(void **state)
{
    test_cluster_t test = {0};
    open_with_data(&test, 3);
    crash_nodes(&test, 2, 3);
    for (int id = 2; id <= 3; id++)
        replace_node(&test, id);
    recover(&test, 3, true, 0, 0, "of node 1");
    wait_ms(&test, 3 * SETTLE_MS);
    for (int id = 1; id <= 3; id++)
        assert_serving(&test, id, 4 + id);
    test_close(&test);
}

static void a_copy_of_a_single_node_comes_back(void **state)
{
    test_cluster_t test = {0};
    open_with_data(&test, 3);
    crash_nodes(&test, 2, 3);
    recover(&test, 1, true, 0, 0, "");
    crash_node(&test, 1);
    test.options.place = test.voting.options.place = 7;
    restart_node(&test, 1);
    assert_true(add(&test, 1) < 0);
    recover(&test, 1, false, 0, CAKE_ECONFLICT, "would continue with the surviving voters");
    recover(&test, 1, true, 0, 0, "\"g\" continues");
    assert_serving(&test, 1, 5);
    test_close(&test);
}

/* Node 2 is a seed, so the registers would never bootstrap again. */
static void a_survivor_without_registers_gets_new_voters(void **state)
{
    test_cluster_t test = {0};
    open_with_data(&test, 3);
    crash_nodes(&test, 1, 3);
    lose_disk(&test.voting, 1);
    restart_node(&test, 1);
    recover(&test, 1, false, 0, CAKE_ECONFLICT, "no voter has survived");
    recover(&test, 1, true, 0, 0, "\"g\" continues");
    assert_int_equal(put_if(&test.voting, 1, "lock", "held", 0, NULL), 0);
    assert_serving(&test, 1, 5);
    test_close(&test);
}

static void a_group_without_replicas_starts_again_empty(void **state)
{
    test_cluster_t test = {.voting.options.is_manual = true};
    open_with_data(&test, 4);
    open_groups(&test, 4);
    assert_int_equal(count_on(&test, 4), 5);
    crash_nodes(&test, 1, 3);
    const recovery_run_t plan = recover(&test, 4, false, 0, CAKE_ECONFLICT, "would lose all its data");
    assert_non_null(strstr(plan.outcome.message, "no voter has survived"));
    const recovery_run_t result = recover(&test, 4, true, 0, 0, "\"g\" was lost");
    assert_non_null(strstr(result.outcome.message, "Registers and locks start again empty"));
    for (int id = 1; id <= 2; id++)
        replace_node(&test, id);
    wait_ms(&test, SETTLE_MS);
    assert_int_equal(add(&test, 4), 1);
    test_close(&test);
}

static void lose_snapshots(test_cluster_t *test, int first, int last)
{
    crash_nodes(test, first, last);
    for (int id = first; id <= last; id++) {
        disk_lose(&test->nodes[id].snapshots);
        restart_node(test, id);
    }
}

static void a_group_with_only_damaged_replicas_starts_again_empty(void **state)
{
    for (int survivors = 1; survivors <= 3; survivors++) {
        test_cluster_t test = {.options.snapshot_after_bytes = 1000};
        test_open(&test, 3);
        add_until(&test, 1, 100);
        wait_ms(&test, 1000);
        crash_nodes(&test, survivors + 1, 3);
        lose_snapshots(&test, 1, survivors);
        const recovery_run_t plan = recover(&test, 1, false, 0, CAKE_ECONFLICT, "would lose all its data");
        assert_true(plan.outcome.needs_confirm);
        assert_non_null(strstr(plan.outcome.message, "Its replicas on these nodes would be erased: 1"));
        assert_int_equal(replica_on(&test, 1).err, CAKE_ECORRUPT);
        recover(&test, 1, true, 0, 0, "\"g\" was lost");
        for (int id = survivors + 1; id <= 3; id++)
            replace_node(&test, id);
        wait_ms(&test, SETTLE_MS);
        assert_int_equal(add(&test, 1), 1);
        test_close(&test);
    }
}

/* Node 1 has the newest log, but the plan must name the older replica from which the group can continue. */
static void a_plan_skips_a_damaged_replica(void **state)
{
    test_cluster_t test = {.options.snapshot_after_bytes = 1000};
    test_open(&test, 3);
    add_until(&test, 1, 100);
    crash_node(&test, 3);
    add_until(&test, 1, 200);
    wait_ms(&test, 1000);
    crash_node(&test, 2);
    cake__replica_mark_damaged(group_on(&test, 1, "g")->replica);
    restart_node(&test, 3);
    recover(&test, 1, false, 0, CAKE_ECONFLICT, "would continue from node 3");
    recover(&test, 1, true, 0, 0, "of node 3");
    test_close(&test);
}

static void a_confirmation_does_not_cover_a_later_damage(void **state)
{
    test_cluster_t test = {0};
    recovery_run_t run;
    open_with_data(&test, 3);
    const cake__identity_t before = identity_on(&test, 1);
    crash_nodes(&test, 2, 3);
    start_recovery(&test, 1, true, 0, &run);
    while (has_uuid(&test, 1, &before))
        wait_ms(&test, 1);
    cake__replica_mark_damaged(group_on(&test, 1, "g")->replica);
    assert_outcome(&test, &run, CAKE_ECORRUPT, "repeat the recovery");
    assert_non_null(group_on(&test, 1, "g")->replica);
    recover(&test, 1, true, 0, 0, "\"g\" was lost");
    test_close(&test);
}

/* Such a request is late, or repeats one whose reply was lost, so the name belongs to a new group. */
static void the_deletion_of_a_lost_group_spares_a_group_with_replicas(void **state)
{
    test_cluster_t test = {0};
    const cake_groups_operation_t deletion = {sizeof deletion, CAKE_GROUPS_DELETE, .group = "g"};
    cake__buf_t request = {.alloc = &cake__libc_alloc};
    cake_channel_t *channel;
    cake_reply_t *reply;
    int result;
    open_with_data(&test, 3);
    cake__groups_operation_encode(&deletion, &request);
    cake__groups_deletion_restrict(&request);
    assert_int_equal(cake_node_channel(node_of(&test, 1), 2, &channel), 0);
    assert_int_equal(cake_channel_call(channel, CAKE__GROUPS_OPERATE_PATH, request.data, request.len, NULL, &reply), 0);
    assert_int_equal(cake__groups_result_decode(cake_reply_body(reply), &result), 0);
    assert_int_equal(result, CAKE_EUNAVAILABLE);
    assert_int_equal(add(&test, 3), 6);
    cake_reply_free(reply);
    cake__buf_free(&request);
    test_close(&test);
}

static void a_long_plan_names_every_group(void **state)
{
    test_cluster_t test = {0};
    test_open(&test, 3);
    for (char name[] = "a"; name[0] <= 'z'; name[0]++)
        assert_int_equal(add_to(&test, 1, name), 1);
    crash_nodes(&test, 2, 3);
    const recovery_run_t plan = recover(&test, 1, false, 0, CAKE_ECONFLICT, "receives all lines.\nNothing has been");
    assert_true(plan.outcome.needs_confirm);
    assert_non_null(strstr(plan.outcome.message, "would be removed: 2, 3."));
    for (char words[] = "\"a\" would continue"; words[1] <= 'z'; words[1]++)
        assert_non_null(strstr(plan.lines, words));
    test_close(&test);
}

static void the_groups_that_lose_all_their_data_are_listed_first(void **state)
{
    const cake_group_options_t single = {sizeof single, .replicas = 1};
    test_cluster_t test = {0};
    cake_group_t *group;
    cake_doc_t *result;
    test_open(&test, 3);
    for (char name[] = "a"; name[0] <= 'c'; name[0]++)
        assert_int_equal(add_to(&test, 2, name), 1);
    assert_int_equal(cake_group_open(test.nodes[2].groups, "lost", "tally", &single, &group), 0);
    assert_int_equal(number_of(cake_group_submit(group, "add", 3, &result), &result), 1);
    const int survivor = cake__group_active(group_on(&test, 1, "lost")) == NULL ? 1 : 3;
    assert_int_equal(add_to(&test, survivor, "lost"), 2);
    crash_node(&test, 2);
    crash_node(&test, 4 - survivor);
    const recovery_run_t plan = recover(&test, survivor, false, 0, CAKE_ECONFLICT, "\"lost\" has no replica");
    assert_non_null(strstr(strstr(plan.lines, "\"lost\""), "\"a\" would continue"));
    test_close(&test);
}

/* ---- Splits ------------------------------------------------------------------------------------------------------ */

static void announce_kinds(test_cluster_t *test, const char *kinds, size_t len)
{
    for (int id = 1; id <= 3; id++)
        assert_int_equal(cake_node_publish(node_of(test, id), CAKE__GROUPS, kinds, len), 0);
    wait_ms(test, 3000);
}

/* A group replaces a member without its state machine, unless that member has only just started. */
static void hide_kinds(test_cluster_t *test)
{
    for (int id = 1; id <= 3; id++) {
        for (uint16_t peer = 1; peer <= 3; peer++)
            cake__group_peer_find(test->nodes[id].groups, peer)->changed_ns = cake__now_ns(test->nodes[id].groups->env);
    }
    announce_kinds(test, "", 1);
}

/* Frees the name, as a rescue of the registers did in 0.3.0, and lets nodes 4 to 6 create a second group. */
static void split_group(test_cluster_t *test)
{
    cake__buf_t tombstone = {.alloc = &cake__libc_alloc};
    open_with_data(test, 6);
    for (int id = 4; id <= 6; id++)
        open_groups(test, id);
    hide_kinds(test);
    cake__group_descriptor_encode(&(cake__group_descriptor_t){.incarnation = 0}, &tombstone);
    assert_int_equal(cake_register_put(test->voting.nodes[4].registers, CAKE__GROUPS, cake_key_str("g"), tombstone.data,
                                       tombstone.len, NULL),
                     0);
    cake__buf_free(&tombstone);
    assert_int_equal(add(test, 4), 1);
    announce_kinds(test, "tally\0", sizeof "tally\0");
    crash_node(test, 1);
    restart_node(test, 1);
    wait_ms(test, SETTLE_MS);
}

typedef struct {
    refusing_t refusing; /* This member is first, so that storage->ops leads back to the struct. */
    int err;
    unsigned count;
} saving_disk_t;

static int save_copy(cake_storage_t *storage, const char *dir)
{
    saving_disk_t *disk = (saving_disk_t *)(uintptr_t)storage->ops;
    assert_non_null(strstr(dir, "/diverged/split-"));
    disk->count += disk->err == 0;
    return disk->err;
}

static void let_save(saving_disk_t *disk, cake_storage_t *storage, int err)
{
    *disk = (saving_disk_t){.refusing = *(const refusing_t *)storage->ops, .err = err};
    disk->refusing.ops.backup = save_copy;
    storage->ops = &disk->refusing.ops;
}

static void a_split_ends_after_the_other_side_has_been_saved(void **state)
{
    test_cluster_t test = {.options.diverged_dir = "/diverged", .voting.options.is_manual = true};
    saving_disk_t wals[7], snapshots[7];
    recovery_run_t run;
    char side[64];
    split_group(&test);
    const cake__identity_t before = identity_on(&test, 2);
    const uint64_t kept = replica_on(&test, 2).id;
    for (int id = 1; id <= 6; id++) {
        let_save(&wals[id], test.nodes[id].wal.storage, id == 5 ? CAKE_ENOSPC : 0);
        let_save(&snapshots[id], test.nodes[id].snapshots.storage, 0);
    }
    snprintf(side, sizeof side, "Side %016" PRIx64, kept);
    assert_false(recover(&test, 2, true, 0, CAKE_ECONFLICT, side).outcome.needs_confirm);
    run = recover(&test, 2, false, kept, CAKE_ECONFLICT, "would keep side");
    assert_true(run.outcome.needs_confirm);
    assert_int_equal(strspn(strrchr(run.outcome.message, ':'), ": 456,"), strlen(": 4, 5, 6")); /* in any order */
    assert_int_equal(count_on(&test, 4), 1);

    start_recovery(&test, 2, true, kept, &run);
    wait_ms(&test, SETTLE_MS);
    assert_int_equal(run.err, 1);
    assert_int_equal(replica_on(&test, 5).err, CAKE_ECONFLICT);
    wals[5].err = 0;
    assert_outcome(&test, &run, 0, "continues with side");
    for (int id = 1; id <= 6; id++) {
        assert_int_equal(wals[id].count > 0, id >= 4);
        assert_int_equal(add(&test, id), 5 + id);
    }
    assert_true(has_uuid(&test, 2, &before));
    recover(&test, 2, true, kept, 0, "needs no recovery");
    test_close(&test);
}

/* The end of a split needs no new UUID, so a rescue would leave the majority behind the partition serving. */
static void a_partition_while_a_split_ends_causes_no_rescue(void **state)
{
    test_cluster_t test = {.options.diverged_dir = "/diverged", .voting.options.is_manual = true};
    saving_disk_t wals[7], snapshots[7];
    const cake_group_options_t options = {.size = sizeof options, .replicas = 6, .min_replicas = 6};
    cake_group_t *healthy;
    recovery_run_t run;
    split_group(&test);
    const uint64_t kept = replica_on(&test, 2).id;
    assert_int_equal(cake_group_open(test.nodes[2].groups, "h", "tally", &options, &healthy), 0);
    assert_int_equal(cake_group_transfer(healthy, 1), 0);
    for (int id = 1; id <= 6; id++) {
        let_save(&wals[id], test.nodes[id].wal.storage, id == 5 ? CAKE_ENOSPC : 0);
        let_save(&snapshots[id], test.nodes[id].snapshots.storage, 0);
    }
    start_recovery(&test, 2, true, kept, &run);
    wait_ms(&test, SETTLE_MS);
    cluster_cut_off(&test.voting.cluster, 2, true);
    wait_ms(&test, 60000);
    assert_int_equal(healthy->replica->raft.config.count, 6);
    assert_outcome(&test, &run, CAKE_ECONFLICT, "has lost a majority during the recovery");
    test_close(&test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_change_of_voters_that_cannot_end_is_reported_and_recovered),
        cmocka_unit_test(one_of_three_nodes_continues_after_the_confirmation),
        cmocka_unit_test(a_losing_descriptor_does_not_stop_a_recovery),
        cmocka_unit_test(a_group_that_has_kept_its_majority_drops_the_removed_nodes),
        cmocka_unit_test(a_recovery_waits_until_the_voters_are_stored),
        cmocka_unit_test(a_recovery_is_refused_while_a_majority_is_up),
        cmocka_unit_test(a_recovery_waits_for_nodes_that_are_starting),
        cmocka_unit_test(a_store_that_has_failed_to_open_does_not_delay_a_recovery),
        cmocka_unit_test(a_recovery_ends_although_its_surveys_are_slow),
        cmocka_unit_test(old_disks_of_survivors_stop_serving),
        cmocka_unit_test(a_majority_of_old_disks_does_not_hide_a_lost_majority),
        cmocka_unit_test(old_nodes_that_return_stop_serving),
        cmocka_unit_test(a_recovery_can_be_repeated_after_a_crash_at_any_moment),
        cmocka_unit_test(a_recovery_does_not_continue_without_a_survivor),
        cmocka_unit_test(two_recoveries_continue_from_the_same_newest_replica),
        cmocka_unit_test(two_replaced_nodes_join_the_recovery),
        cmocka_unit_test(a_copy_of_a_single_node_comes_back),
        cmocka_unit_test(a_survivor_without_registers_gets_new_voters),
        cmocka_unit_test(a_group_without_replicas_starts_again_empty),
        cmocka_unit_test(a_group_with_only_damaged_replicas_starts_again_empty),
        cmocka_unit_test(a_plan_skips_a_damaged_replica),
        cmocka_unit_test(a_confirmation_does_not_cover_a_later_damage),
        cmocka_unit_test(the_deletion_of_a_lost_group_spares_a_group_with_replicas),
        cmocka_unit_test(a_long_plan_names_every_group),
        cmocka_unit_test(the_groups_that_lose_all_their_data_are_listed_first),
        cmocka_unit_test(a_split_ends_after_the_other_side_has_been_saved),
        cmocka_unit_test(a_partition_while_a_split_ends_causes_no_rescue),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
