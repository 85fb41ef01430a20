/* These tests remove nodes and change replica counts in simulated clusters. ctest: no-tsan: one thread */
#include "cluster/placement_test.h"

/* ---- Timers ------------------------------------------------------------------------------------------------------ */

static void a_lost_disk_is_replaced_immediately_and_a_silent_node_later(void **state)
{
    test_cluster_t test = {.voting.options.replace_after_ms = 60000};
    open_cluster(&test, 5);
    assert_voters(&test, "123");
    wipe_node(&test, 2);
    add_node(&test, 2);
    wait_ms(&test, 8000);
    assert_voters(&test, "123");
    assert_true(cake__voter_facts(registers_on(&test, 2)).is_voter);
    crash_node(&test, 1);
    wait_ms(&test, 55000);
    assert_voters(&test, "231");
    wait_ms(&test, 20000);
    assert_voters(&test, "234");
    assert_int_equal(stats_on(&test, 5).replicas, (group_voters(&test, "g") >> 5) & 1);
    test_close(&test);
}

static void a_node_with_only_registers_votes_late(void **state)
{
    test_cluster_t test = {.voting.options.replace_after_ms = 60000};
    open_cluster(&test, 2);
    member_t *member = &test.voting.cluster.members[3];
    cluster_add(&test.voting.cluster);
    cluster_start(&test.voting.cluster, 3);
    assert_int_equal(cake_store_close(member->store), 0);
    member->store = NULL;
    open_registers(&test.voting, 3);
    wait_ms(&test, 50000);
    assert_voters(&test, "12");
    assert_false(cake__voter_facts(registers_on(&test, 3)).awaits_vote);
    wait_ms(&test, 20000);
    assert_int_equal(register_voters(&test, 1), set_of("123"));
    test_close(&test);
}

static void nodes_that_an_order_has_left_out_return_late(void **state)
{
    test_cluster_t test = {.voting.options.replace_after_ms = 60000};
    open_cluster(&test, 3);
    assert_int_equal(change_to(&test.voting, 3, "2"), 0);
    wait_ms(&test, 50000);
    assert_int_equal(register_voters(&test, 1), set_of("2"));
    assert_int_equal(group_voters(&test, DATABASE), set_of("123"));
    wait_ms(&test, 20000);
    assert_voters(&test, "123");
    test_close(&test);
}

static void the_database_follows_an_order(void **state)
{
    test_cluster_t test = {0};
    open_cluster(&test, 5);
    assert_int_equal(change_to(&test.voting, 1, "345"), 0);
    wait_ms(&test, 10000);
    assert_voters(&test, "345");
    test_close(&test);
}

/* Only nodes 3 to 5 have groups when the database is created, as can happen in version 0.3.0. */
static void the_registers_first_move_to_the_database(void **state)
{
    test_cluster_t test = {.voting.options.size = sizeof test.voting.options};
    cluster_open(&test.voting.cluster, 5, 1, NULL);
    for (int id = 1; id <= 5; id++) {
        open_registers(&test.voting, id);
        if (id >= 3)
            open_groups(&test, id);
    }
    wait_ms(&test, 40000);
    assert_int_equal(register_voters(&test, 1), set_of("123"));
    assert_int_equal(add_to(&test, 3, DATABASE), 1);
    open_groups(&test, 1);
    wait_ms(&test, 10000);
    assert_voters(&test, "345");
    test_close(&test);
}

static int refuse_write(cake_storage_t *storage, const cake_batch_t *batch)
{
    return CAKE_EIO;
}

static void a_node_votes_only_after_it_has_stored_its_disk_id(void **state)
{
    test_cluster_t test = {0};
    open_cluster(&test, 1);
    const uint64_t epoch = cake__configuration(registers_on(&test, 1))->epoch;
    make_disk(&test.voting, 2);
    test.voting.nodes[2].refusing.ops.write = refuse_write;
    add_node(&test, 2);
    wait_ms(&test, 8000);
    assert_int_equal(cake__configuration(registers_on(&test, 1))->epoch, epoch);
    crash_node(&test, 2);
    test.voting.nodes[2].refusing.ops.write = write_or_refuse;
    restart_node(&test, 2);
    wait_ms(&test, 8000);
    assert_voters(&test, "12");
    test_close(&test);
}

/* ---- Removing ---------------------------------------------------------------------------------------------------- */

static void the_votes_of_a_forgotten_node_move(void **state)
{
    for (int is_released = 0; is_released <= 1; is_released++) {
        test_cluster_t test = {0};
        open_cluster(&test, 4);
        const int gone = __builtin_ctz(group_voters(&test, "g") & set_of("23"));
        expect(&test, 1, forget(gone, false), CAKE_ECONFLICT, "stop it first, or add --drain");
        expect(&test, 1, forget(7, false), CAKE_ENOTFOUND, "there is no such replica");
        kill_node(&test, gone);
        if (is_released) {
            assert_int_equal(cake_store_forget(test.voting.cluster.members[4].store, (uint16_t)gone), 0);
            wait_ms(&test, 5000);
        } else {
            expect(&test, 4, forget(gone, false), 0, "was removed from the cluster");
        }
        assert_voters(&test, gone == 2 ? "413" : "412");
        assert_int_equal(group_voters(&test, "g"), set_of("1234") & ~(1u << gone));
        kill_node(&test, 1);
        assert_int_equal(add_to(&test, 4, DATABASE), 2);
        test_close(&test);
    }
}

static void a_stopped_node_shrinks_the_quorums_only_with_confirm(void **state)
{
    test_cluster_t test = {0};
    open_cluster(&test, 3);
    kill_node(&test, 3);
    expect(&test, 2, forget(3, false), 0, "repeat with --confirm");
    wait_ms(&test, 400000);
    assert_int_equal(store_replicas(&test, 1), 2);
    assert_voters(&test, "123");
    expect(&test, 2, forget(3, true), 0, "node 3 was removed");
    assert_voters(&test, "21");
    assert_int_equal(group_voters(&test, "g"), set_of("12"));
    restart_node(&test, 3);
    wait_ms(&test, 10000);
    assert_voters(&test, "123");
    assert_int_equal(cake__record(registers_on(&test, 2))->count, 0);
    test_close(&test);
}

static void a_confirmed_drain_also_ends_the_votes_of_removed_nodes(void **state)
{
    for (int is_released = 0; is_released <= 1; is_released++) {
        test_cluster_t test = {0};
        open_cluster(&test, 3);
        kill_node(&test, 3);
        if (is_released)
            assert_int_equal(cake_store_forget(test.voting.cluster.members[1].store, 3), 0);
        else
            expect(&test, 1, forget(3, false), 0, "repeat with --confirm");
        expect(&test, 1, drain(2, true), 0, "node 2 was removed");
        assert_voters(&test, "1");
        assert_int_equal(group_voters(&test, "g"), set_of("1"));
        test_close(&test);
    }
}

static void without_a_majority_only_the_store_changes(void **state)
{
    test_cluster_t test = {0};
    open_cluster(&test, 3);
    kill_node(&test, 3);
    expect(&test, 1, drain(2, true), CAKE_ENOTENOUGHNODES, "would have no majority without node 2");
    kill_node(&test, 2);
    expect(&test, 1, forget(3, true), 0, "datacake recover");
    expect(&test, 1, replicas(1, NULL), CAKE_ENOTENOUGHNODES, "datacake recover");
    assert_int_equal(store_replicas(&test, 1), 2);
    assert_int_equal(register_voters(&test, 1), set_of("123"));
    test_close(&test);
}

static void a_removal_without_a_majority_asks_for_its_repetition(void **state)
{
    test_cluster_t test = {0};
    open_cluster(&test, 3);
    crash_node(&test, 2);
    kill_node(&test, 3);
    expect(&test, 1, forget(3, true), 0,
           "only the store has changed: start the other nodes and repeat this command, or run datacake recover");
    restart_node(&test, 2);
    wait_ms(&test, 60000);
    assert_voters(&test, "123"); /* The first command could not store its confirmation. */
    expect(&test, 1, forget(3, true), 0, "node 3 was removed");
    assert_voters(&test, "12");
    test_close(&test);
}

static void a_cluster_grows_from_one_node_to_five_and_back(void **state)
{
    test_cluster_t test = {0};
    open_cluster(&test, 1);
    assert_int_equal(put_if(&test.voting, 1, "a", "kept", 0, NULL), 0);
    expect(&test, 1, drain(1, true), CAKE_ENOTENOUGHNODES, "would have no majority");
    add_node(&test, 2);
    add_node(&test, 3);
    wait_ms(&test, 8000);
    assert_voters(&test, "123");
    expect(&test, 1, replicas(5, NULL), CAKE_ENOTENOUGHNODES, "only 3 can vote");
    add_node(&test, 4);
    add_node(&test, 5);
    wait_ms(&test, 8000);
    assert_voters(&test, "123");
    expect(&test, 4, replicas(5, NULL), 0, "the replica count is 5");
    assert_voters(&test, "45123");
    expect(&test, 2, replicas(3, NULL), 0, "the replica count is 3");
    assert_voters(&test, "213");
    for (int id = 1; id <= 4; id++) {
        if (id >= 3)
            assert_true(expect(&test, 5, drain(id, false), CAKE_ECONFLICT, "repeat with --confirm"));
        expect(&test, id == 2 ? id : 5, drain(id, id >= 3), 0, "was removed from the cluster");
        kill_node(&test, id);
        assert_int_equal(store_replicas(&test, 5), 5 - id);
        assert_voters(&test, id == 1 ? "234" : &"12345"[id]);
    }
    assert_int_equal(group_voters(&test, "g"), set_of("5"));
    assert_int_equal(add(&test, 5), 2);
    assert_int_equal(add_to(&test, 5, DATABASE), 2);
    assert_register(&test.voting, 5, "a", "kept");
    test_close(&test);
}

static void a_drained_node_delivers_its_writes_and_never_returns(void **state)
{
    test_cluster_t test = {0};
    open_cluster(&test, 4);
    member_t *members = test.voting.cluster.members;
    refusing_t refusing[4];
    for (int id = 1; id <= 3; id++)
        refuse_documents(members[id].storage, &refusing[id], CAKE_EIO);
    assert_int_equal(put_text(&test.voting.cluster, 4, "a", "x", CAKE_NONE), 0);
    expect(&test, 1, drain(4, false), CAKE_ETIMEDOUT, "waiting for node 4 to deliver its writes");
    assert_true(cake__voter_facts(registers_on(&test, 4)).is_draining);
    assert_int_equal(put_text(&test.voting.cluster, 4, "a", "x", CAKE_NONE), CAKE_ENOTJOINED);
    kill_node(&test, 4);
    expect(&test, 1, drain(4, false), CAKE_ETIMEDOUT, "may have undelivered writes");
    cluster_cut_off(&test.voting.cluster, 4, true); /* Only its disk can tell node 4 about the drain. */
    restart_node(&test, 4);
    assert_int_equal(put_text(&test.voting.cluster, 4, "a", "y", CAKE_NONE), CAKE_ENOTJOINED);
    cluster_cut_off(&test.voting.cluster, 4, false);
    wait_ms(&test, 20000);
    for (int id = 1; id <= 3; id++)
        refusing[id].err = 0;
    wait_ms(&test, 60000);
    assert_true(cake__voter_facts(registers_on(&test, 4)).is_removed);
    assert_int_equal(store_replicas(&test, 2), 3);
    assert_text(&test.voting.cluster, 2, "a", "x");
    refuse_documents(members[4].storage, &refusing[0], 0);
    refusing[0].ops.close = keep_open;
    assert_int_equal(cake_groups_close(test.nodes[4].groups), 0);
    assert_int_equal(cake_registers_close(registers_on(&test, 4)), 0);
    assert_int_equal(cake_store_close(members[4].store), 0);
    assert_int_equal(cake_store_open(members[4].node, members[4].storage, NULL, &members[4].store), CAKE_ENOTJOINED);
    refusing[0].inner->close(members[4].storage);
    test_close(&test);
}

static void a_node_whose_drain_was_abandoned_accepts_writes_again(void **state)
{
    test_cluster_t test = {0};
    refusing_t refusing[4];
    open_cluster(&test, 4);
    for (int id = 1; id <= 3; id++)
        refuse_documents(test.voting.cluster.members[id].storage, &refusing[id], CAKE_EIO);
    assert_int_equal(put_text(&test.voting.cluster, 4, "a", "x", CAKE_NONE), 0);
    expect(&test, 1, drain(4, false), CAKE_ETIMEDOUT, "waiting for node 4 to deliver its writes");
    cluster_cut_off(&test.voting.cluster, 4, true);
    wait_ms(&test, 20000);
    expect(&test, 1, forget(4, false), 0, "node 4 was removed");
    for (int id = 1; id <= 3; id++)
        refusing[id].err = 0;
    cluster_cut_off(&test.voting.cluster, 4, false);
    wait_ms(&test, 60000);
    assert_false(cake__voter_facts(registers_on(&test, 4)).is_draining);
    kill_node(&test, 4);
    cluster_cut_off(&test.voting.cluster, 4, true);
    restart_node(&test, 4);
    assert_int_equal(put_text(&test.voting.cluster, 4, "c", "z", CAKE_NONE), 0);
    cluster_cut_off(&test.voting.cluster, 4, false);
    wait_ms(&test, 20000);

    for (int id = 1; id <= 3; id++) /* A second drain must also deliver the later write. */
        refusing[id].err = CAKE_EIO;
    assert_int_equal(put_text(&test.voting.cluster, 4, "b", "y", CAKE_NONE), 0);
    expect(&test, 1, drain(4, false), CAKE_ETIMEDOUT, "waiting for node 4 to deliver its writes");
    test_close(&test);
}

static void a_node_that_has_closed_its_replicas_does_not_leave(void **state)
{
    test_cluster_t test = {0};
    open_cluster(&test, 4);
    assert_int_equal(cake_groups_close(test.nodes[3].groups), 0);
    expect(&test, 1, drain(3, false), CAKE_ETIMEDOUT, "node 3");
    assert_false(test.voting.cluster.members[3].store->is_retired);
    crash_node(&test, 3);
    cluster_start(&test.voting.cluster, 3);
    open_registers(&test.voting, 3);
    expect(&test, 1, drain(3, false), CAKE_ETIMEDOUT, "node 3");
    assert_false(test.voting.cluster.members[3].store->is_retired);
    open_groups(&test, 3);
    expect(&test, 1, drain(3, false), 0, "node 3 was removed");
    test_close(&test);
}

static void a_drain_waits_for_a_node_that_is_down(void **state)
{
    test_cluster_t test = {0};
    open_cluster(&test, 4);
    kill_node(&test, 4);
    expect(&test, 1, drain(4, false), CAKE_ETIMEDOUT, "may have undelivered writes");
    assert_int_equal(store_replicas(&test, 1), 4);
    restart_node(&test, 4);
    crash_node(&test, 1);
    add_node(&test, 1);
    expect(&test, 1, drain(4, false), 0, "node 4 was removed");
    assert_true(test.voting.cluster.members[4].store->is_retired);
    expect(&test, 2, drain(4, false), 0, "node 4 was removed");
    expect(&test, 2, drain(9, false), CAKE_ENOTFOUND, "no such replica");
    test_close(&test);
}

/* ---- Replica counts ---------------------------------------------------------------------------------------------- */

static void a_group_keeps_its_own_count(void **state)
{
    test_cluster_t test = {0};
    open_cluster(&test, 5);
    expect(&test, 1, replicas(0, NULL), CAKE_EINVAL, "1 to 7");
    expect(&test, 1, replicas(5, DATABASE), CAKE_EINVAL, "omit the group");
    expect(&test, 1, replicas(5, "h"), CAKE_ENOTFOUND, "there is no group h");
    expect(&test, 1, replicas(7, "g"), CAKE_ENOTENOUGHNODES, "fewer than 7 nodes");
    expect(&test, 1, replicas(5, "g"), 0, "of group g is 5");
    assert_int_equal(group_voters(&test, "g"), set_of("12345"));
    assert_voters(&test, "123");
    expect(&test, 2, replicas(1, "g"), 0, "of group g is 1");
    expect(&test, 2, replicas(1, NULL), 0, "the replica count is 1");
    const uint64_t epoch = state_of(&test.voting, 1).epoch;
    for (int id = 1; id <= 5; id++)
        crash_node(&test, id);
    for (int id = 5; id >= 1; id--)
        add_node(&test, id);
    wait_ms(&test, 20000);
    assert_int_equal(__builtin_popcount(group_voters(&test, "g")), 1);
    assert_voters(&test, "1");
    assert_int_equal(state_of(&test.voting, 1).epoch, epoch);
    assert_int_equal(add(&test, 3), 2);
    test_close(&test);
}

static void the_record_waits_for_the_last_upgrade(void **state)
{
    test_cluster_t test = {0};
    open_cluster(&test, 4);
    cluster_add(&test.voting.cluster);
    test.voting.cluster.members[5].is_released = true;
    cluster_start(&test.voting.cluster, 5);
    wait_ms(&test, 10000);
    expect(&test, 1, drain(2, true), CAKE_EVERSION, "node 5");
    kill_node(&test, 5);
    expect(&test, 1, replicas(1, NULL), CAKE_EVERSION, "node 5");
    expect(&test, 1, replicas(1, "g"), CAKE_EVERSION, "node 5");
    kill_node(&test, 2);
    expect(&test, 1, forget(2, true), 0, "upgrade that node");
    assert_int_equal(cake__record(registers_on(&test, 1))->count, 0);
    expect(&test, 1, forget(5, false), 0, "node 5 was removed");
    expect(&test, 1, replicas(1, NULL), 0, "the replica count is 1");
    test_close(&test);
}

/* ---- Rivals and crashes ------------------------------------------------------------------------------------------ */

static void refuse_false_alarm(const char *progress, void *arg)
{
    assert_null(strstr(progress, "is down"));
}

static void a_node_that_has_finished_its_drain_is_not_reported_as_down(void **state)
{
    test_cluster_t test = {0};
    open_cluster(&test, 5);
    for (int id = 5; id > 1; id--) {
        cake_cluster_operation_t operation = drain(id, true);
        operation.on_progress = refuse_false_alarm;
        expect(&test, 1, operation, 0, "was removed");
    }
    test_close(&test);
}

static int withdraw_version(void *node)
{
    return cake__features_withdraw(node);
}

static int publish_version(void *node)
{
    return cake__features_publish(node);
}

static void an_operation_waits_for_the_version_of_a_starting_node(void **state)
{
    test_cluster_t test = {0};
    operated_t operated;
    open_cluster(&test, 4);
    assert_int_equal(cake__node_call(node_of(&test, 4), withdraw_version, node_of(&test, 4)), 0);
    wait_ms(&test, 3000);
    start(&test, 1, drain(2, false), &operated);
    wait_ms(&test, 1000);
    assert_int_equal(cake__node_call(node_of(&test, 4), publish_version, node_of(&test, 4)), 0);
    await(&test, &operated);
    assert_int_equal(operated.err, 0);
    test_close(&test);
}

static void two_operators_do_not_share_one_successor(void **state)
{
    test_cluster_t test = {0};
    operated_t first, second;
    open_cluster(&test, 4);
    start(&test, 1, drain(2, false), &first);
    start(&test, 4, drain(3, false), &second);
    await(&test, &first);
    await(&test, &second);
    assert_int_equal(first.err + second.err, CAKE_ECONFLICT);
    assert_true(first.outcome.needs_confirm || second.outcome.needs_confirm);
    assert_voters(&test, first.err == 0 ? "134" : "124");
    test_close(&test);
}

static void a_drain_whose_successor_is_gone_asks_to_confirm(void **state)
{
    test_cluster_t test = {0};
    operated_t first;
    open_cluster(&test, 4);
    start(&test, 2, drain(1, false), &first);
    while (cake__record(registers_on(&test, 2))->count == 0)
        assert_true(cake__world_step(test.voting.cluster.world));
    crash_node(&test, 4);
    await(&test, &first);
    assert_true(first.outcome.needs_confirm);
    expect(&test, 2, forget(4, true), 0, "node 4 was removed");
    expect(&test, 2, drain(1, true), 0, "node 1 was removed");
    assert_voters(&test, "23");
    test_close(&test);
}

static void of_two_counts_one_wins(void **state)
{
    test_cluster_t test = {0};
    operated_t first, second;
    open_cluster(&test, 5);
    start(&test, 2, replicas(5, NULL), &first);
    start(&test, 4, replicas(1, NULL), &second);
    await(&test, &first);
    await(&test, &second);
    wait_ms(&test, 5000);
    assert_int_equal(first.err + second.err, CAKE_ECONFLICT);
    assert_voters(&test, first.err == 0 ? "12345" : "1");
    test_close(&test);
}

/* The count returns to 3 after the coordinator has decided to shrink, but before the configuration changes. */
static void an_overtaken_shrink_is_undone_immediately(void **state)
{
    test_cluster_t test = {0};
    operated_t operated;
    open_cluster(&test, 3);
    start(&test, 1, replicas(1, NULL), &operated);
    while (registers_on(&test, 1)->controller->choice.own_epoch == 0)
        assert_true(cake__world_step(test.voting.cluster.world));
    registers_on(&test, 1)->controller->copy.record.replicas = 3;
    await(&test, &operated);
    wait_ms(&test, 10000);
    assert_true(state_of(&test.voting, 1).epoch > 1);
    assert_int_equal(register_voters(&test, 1), set_of("123"));
    test_close(&test);
}

static int record_own_drain(void *arg)
{
    cake_registers_t *registers = arg;
    cake__record_t record = *cake__record(registers);
    const cake__decommission_t decommission = {registers->acceptor_status.storage, CAKE__IS_DRAINING,
                                               registers->node->id, true};
    assert_true(cake__record_put(&record, decommission));
    cake__record_sync(registers, &record);
    return 0;
}

static int record_own_removal(void *arg)
{
    cake_registers_t *registers = arg;
    cake__record_t record = *cake__record(registers);
    assert_true(cake__record_put(
        &record, (cake__decommission_t){registers->acceptor_status.storage, CAKE__IS_REMOVED, registers->node->id}));
    cake__record_sync(registers, &record);
    return 0;
}

/* Node 3 has become a voter just as its drain was ending. */
static void a_removed_node_with_a_vote_asks_to_confirm(void **state)
{
    test_cluster_t test = {0};
    open_cluster(&test, 3);
    assert_int_equal(cake__registers_run(registers_on(&test, 3), record_own_removal, registers_on(&test, 3)), 0);
    wait_ms(&test, 2000);
    expect(&test, 1, drain(3, false), CAKE_ECONFLICT, "repeat with --confirm");
    expect(&test, 1, drain(3, true), 0, "node 3 was removed");
    assert_voters(&test, "12");
    test_close(&test);
}

static int leave_membership(void *node)
{
    cake__membership_leave(node);
    return 0;
}

/* Node 4 leaves like a drained node and keeps running, but a partition hides its farewell from all other nodes. */
static void an_unheard_decommission_ends_the_membership(void **state)
{
    (void)state;
    test_cluster_t test = {0};
    open_cluster(&test, 4);
    cluster_cut_off(&test.voting.cluster, 4, true);
    assert_int_equal(cake__run_on_loop(node_of(&test, 4)->env, leave_membership, node_of(&test, 4)), 0);
    wait_ms(&test, 2500);
    cluster_cut_off(&test.voting.cluster, 4, false);
    wait_ms(&test, 30000);
    assert_false(cake__member_is_live(cake__node_told(node_of(&test, 1), 4)));
    test_close(&test);
}

static void a_concurrent_intent_does_not_overwrite_the_record(void **state)
{
    test_cluster_t test = {0};
    open_cluster(&test, 3);
    const uint64_t version = registers_on(&test, 2)->controller->copy.version;
    expect(&test, 1, replicas(3, NULL), 0, "the replica count is 3");
    wait_ms(&test, 3000);
    cake__record_copy_t *copy = &registers_on(&test, 2)->controller->copy;
    copy->version = version; /* Node 2 has not heard of the count yet. */
    copy->record.replicas = 0;
    assert_int_equal(cake__registers_run(registers_on(&test, 2), record_own_drain, registers_on(&test, 2)), 0);
    wait_ms(&test, 5000);
    assert_int_equal(cake__record(registers_on(&test, 3))->replicas, 3);
    assert_int_equal(cake__record(registers_on(&test, 3))->count, 0);
    test_close(&test);
}

/* Node 3 fails just after the operation has checked that nodes 1 and 3 can continue without node 2. */
static void a_shrink_waits_for_a_majority_of_the_remaining_voters(void **state)
{
    test_cluster_t test = {0};
    open_cluster(&test, 3);
    kill_node(&test, 3);
    assert_int_equal(cake__registers_run(registers_on(&test, 2), record_own_drain, registers_on(&test, 2)), 0);
    wait_ms(&test, 10000);
    assert_int_equal(put_if(&test.voting, 1, "a", "x", 0, NULL), 0);
    assert_int_equal(add(&test, 1), 2);
    restart_node(&test, 3);
    wait_ms(&test, 15000);
    assert_voters(&test, "13");
    assert_true(cake__voter_facts(registers_on(&test, 2)).is_removed);
    test_close(&test);
}

/* Node 1 is the coordinator, node 2 is being drained, and node 4 runs the operation and is the successor. */
static void a_drain_resumes_after_any_crash(void **state)
{
    for (int round = 0; round < 27; round++) {
        test_cluster_t test = {0};
        operated_t operated;
        const int victim = 1 << (round % 3);
        open_cluster(&test, 4);
        start(&test, 4, drain(2, false), &operated);
        wait_ms(&test, 40u + (uint64_t)(round / 3 * (round / 3)) * 30u);
        const bool has_left = test.voting.cluster.members[2].store->is_retired;
        crash_node(&test, victim);
        if (victim != 2 || !has_left)
            add_node(&test, victim);
        wait_ms(&test, 30000);
        if (cake__record(registers_on(&test, 3))->count == 0)
            expect(&test, 3, drain(2, false), 0, "node 2 was removed");
        wait_ms(&test, 10000);
        assert_voters(&test, "134");
        assert_int_equal(group_voters(&test, "g"), set_of("134"));
        assert_int_equal(store_replicas(&test, 3), 3);
        assert_int_equal(add_to(&test, 3, DATABASE), 2);
        test_close(&test);
    }
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_lost_disk_is_replaced_immediately_and_a_silent_node_later),
        cmocka_unit_test(a_node_with_only_registers_votes_late),
        cmocka_unit_test(nodes_that_an_order_has_left_out_return_late),
        cmocka_unit_test(the_database_follows_an_order),
        cmocka_unit_test(the_registers_first_move_to_the_database),
        cmocka_unit_test(a_node_votes_only_after_it_has_stored_its_disk_id),
        cmocka_unit_test(the_votes_of_a_forgotten_node_move),
        cmocka_unit_test(a_confirmed_drain_also_ends_the_votes_of_removed_nodes),
        cmocka_unit_test(a_stopped_node_shrinks_the_quorums_only_with_confirm),
        cmocka_unit_test(without_a_majority_only_the_store_changes),
        cmocka_unit_test(a_removal_without_a_majority_asks_for_its_repetition),
        cmocka_unit_test(a_cluster_grows_from_one_node_to_five_and_back),
        cmocka_unit_test(a_drained_node_delivers_its_writes_and_never_returns),
        cmocka_unit_test(a_node_whose_drain_was_abandoned_accepts_writes_again),
        cmocka_unit_test(a_node_that_has_closed_its_replicas_does_not_leave),
        cmocka_unit_test(a_drain_waits_for_a_node_that_is_down),
        cmocka_unit_test(a_group_keeps_its_own_count),
        cmocka_unit_test(two_operators_do_not_share_one_successor),
        cmocka_unit_test(a_drain_whose_successor_is_gone_asks_to_confirm),
        cmocka_unit_test(of_two_counts_one_wins),
        cmocka_unit_test(a_removed_node_with_a_vote_asks_to_confirm),
        cmocka_unit_test(an_unheard_decommission_ends_the_membership),
        cmocka_unit_test(an_overtaken_shrink_is_undone_immediately),
        cmocka_unit_test(the_record_waits_for_the_last_upgrade),
        cmocka_unit_test(a_node_that_has_finished_its_drain_is_not_reported_as_down),
        cmocka_unit_test(an_operation_waits_for_the_version_of_a_starting_node),
        cmocka_unit_test(a_concurrent_intent_does_not_overwrite_the_record),
        cmocka_unit_test(a_shrink_waits_for_a_majority_of_the_remaining_voters),
        cmocka_unit_test(a_drain_resumes_after_any_crash),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
