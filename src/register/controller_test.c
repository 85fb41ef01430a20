/* There is one set of acceptors, which mends itself, and in which no copy of a disk votes. ctest: no-tsan: one
 * thread */
#include "register/calls.h"
#include "register/cluster_test.h"
#include "register/controller.h"
#include "register/view.h"
#include "register/voters.h"

static void assert_acceptors(voting_t *voting, int id, const char *digits)
{
    const cake_registers_state_t state = state_of(voting, id);
    assert_int_equal(state.count, strlen(digits));
    for (size_t i = 0; i < state.count; i++) {
        assert_non_null(strchr(digits, '0' + state.acceptors[i].node_id));
        assert_false(state.acceptors[i].is_lost || state.acceptors[i].is_joining || state.acceptors[i].is_leaving);
    }
}

static void assert_refused(voting_t *voting, int id, int err, const char *words)
{
    const cake_register_request_t get = {.size = sizeof get, .keyspace = "ks", .key = cake_key_str("a")};
    cake_register_result_t result;
    assert_int_equal(cake_register_call(voting->nodes[id].registers, &get, &result), err);
    assert_non_null(strstr(result.message, words));
}

static void on_put(const cake_register_result_t *result, void *arg)
{
    *(int *)arg += result->err == 0;
}

static void put_later(voting_t *voting, int id, cake_key_t key, int *done)
{
    const cake_register_request_t put = {.size = sizeof put,
                                         .verb = CAKE_REGISTER_PUT,
                                         .condition = CAKE_REGISTER_IF_VERSION,
                                         .keyspace = "ks",
                                         .key = key,
                                         .value = {"x", 1}};
    assert_int_equal(cake_register_async(voting->nodes[id].registers, &put, on_put, done), 0);
}

static void wipe(voting_t *voting, int id)
{
    crash(voting, id);
    lose_disk(voting, id);
    cake_storage_close(voting->cluster.members[id].storage);
    assert_int_equal(cake_memory_open(&voting->cluster.members[id].storage), 0);
}

/* ---- forming ----------------------------------------------------------------------------------------------------- */

static void first_uses_at_once_form_one_set(void **state)
{
    static const char *const centers[] = {"a", "a", "a", "a", "b", "c"};
    for (int count = 1; count <= 6; count++) {
        static const char *const acceptors[] = {"1", "12", "123", "123", "125", "12356"};
        voting_t voting = {0};
        int winners = 0;
        voting_begin(&voting, count, centers);
        pass_ms(&voting, 2 * PATIENCE_MS);
        for (int id = 1; id <= count; id++)
            put_later(&voting, id, cake_key_str("a"), &winners);
        pass_ms(&voting, 2000);
        assert_int_equal(winners, 1);
        for (int id = 1; id <= count; id++) {
            assert_int_equal(state_of(&voting, id).set, state_of(&voting, 1).set);
            assert_acceptors(&voting, id, acceptors[count - 1]);
        }
        voting_close(&voting);
    }
}

/* An older program has a store, and no registers. */
static void a_cluster_that_is_upgraded_node_by_node_has_one_set(void **state)
{
    voting_t voting = {.options = {.size = sizeof voting.options, .patience_ms = PATIENCE_MS}};
    cluster_open(&voting.cluster, 3, 1, NULL);
    pass_ms(&voting, 2 * PATIENCE_MS);
    for (int id = 3; id >= 1; id--) {
        crash(&voting, id);
        restart(&voting, id);
        pass_ms(&voting, PATIENCE_MS);
        assert_int_equal(put_if(&voting, id, "a", "first", 0, NULL), id == 3 ? 0 : CAKE_ECONFLICT);
        assert_acceptors(&voting, id, "3");
        assert_int_equal(state_of(&voting, id).set, state_of(&voting, 3).set);
    }
    pass_ms(&voting, 22 * PATIENCE_MS);
    assert_acceptors(&voting, 1, "123");
    crash(&voting, 3);
    assert_register(&voting, 1, "a", "first");
    voting_close(&voting);
}

static void nothing_is_formed_while_a_replica_is_missing(void **state)
{
    voting_t voting = {0};
    voting_begin(&voting, 4, NULL);
    crash(&voting, 4);
    pass_ms(&voting, 20 * 60000); /* gossip has forgotten it */
    assert_refused(&voting, 1, CAKE_ENOTENOUGHNODES, "waiting for node 4");
    assert_int_equal(cake_store_forget(voting.cluster.members[1].store, 4), 0);
    pass_ms(&voting, PATIENCE_MS);
    assert_acceptors(&voting, 2, "123");
    voting_close(&voting);
}

/* To it they look like nodes without registers, as do those whose news have not come yet. */
static void nor_by_an_isolated_node_that_knows_nothing_of_the_others(void **state)
{
    voting_t voting = {.options = {.size = sizeof voting.options, .patience_ms = 9000}};
    int done = 0;
    cluster_open(&voting.cluster, 4, 1, NULL);
    cluster_cut_off(&voting.cluster, 4, true);
    open_registers(&voting, 4);
    put_later(&voting, 4, cake_key_str("a"), &done);
    pass_ms(&voting, 60000);
    assert_int_equal(state_of(&voting, 4).set, 0);
    voting_close(&voting);
}

static void seeds_that_have_lost_their_disks_form_no_second_set(void **state)
{
    voting_t voting = {0};
    voting.options.patience_ms = 60000;
    voting_begin(&voting, 5, NULL);
    assert_int_equal(change_to(&voting, 1, "345"), 0);
    assert_int_equal(put_if(&voting, 1, "a", "first", 0, NULL), 0);
    for (int id = 1; id <= 2; id++) {
        wipe(&voting, id);
        for (int other = 3; other <= 5; other++)
            cake__world_cut_both(voting.cluster.world, (uint32_t)id, (uint32_t)other, true);
    }
    restart(&voting, 1);
    restart(&voting, 2);
    assert_int_equal(put_if(&voting, 1, "a", "second", 0, NULL), CAKE_ENOTENOUGHNODES);
    cake__world_heal(voting.cluster.world);
    pass_ms(&voting, 60000);
    assert_int_equal(put_if(&voting, 1, "a", "second", 0, NULL), CAKE_ECONFLICT);
    assert_acceptors(&voting, 2, "345");
    voting_close(&voting);
}

static void on_ordered(const cake_register_result_t *result, void *arg)
{
    *(int *)arg = result->err;
}

/* Its set would be the earlier one, and stop the one that has answered calls. */
static void who_is_cut_off_after_an_order_forms_nothing_without_the_named(void **state)
{
    voting_t voting = {.options.is_manual = true};
    int err = 0;
    voting_begin(&voting, 3, NULL);
    cluster_cut_off(&voting.cluster, 1, true);
    assert_int_equal(cake_registers_change_async(voting.nodes[1].registers, (uint16_t[]){1, 2, 3}, 3, on_ordered, &err),
                     0);
    pass_ms(&voting, 45000);
    assert_int_equal(state_of(&voting, 1).set, 0);
    assert_int_equal(err, CAKE_ETIMEDOUT);
    assert_int_equal(change_to(&voting, 2, "23"), 0);
    assert_int_equal(put_if(&voting, 2, "a", "first", 0, NULL), 0);
    cluster_cut_off(&voting.cluster, 1, false);
    pass_ms(&voting, 30000);
    assert_register(&voting, 1, "a", "first");
    voting_close(&voting);
}

static void of_two_sets_that_meet_the_later_stops(void **state)
{
    voting_t voting = {0};
    voting.options.is_manual = true;
    voting.cluster.members[3].is_released = true; /* A node with a cluster UUID would adopt the earlier set. */
    voting_begin(&voting, 3, NULL);
    pass_ms(&voting, PATIENCE_MS);
    assert_refused(&voting, 1, CAKE_ENOTENOUGHNODES, "choose them with");
    cluster_cut_off(&voting.cluster, 3, true);
    pass_ms(&voting, 30000);
    assert_int_equal(change_to(&voting, 1, "13"), CAKE_ENOTENOUGHNODES);
    assert_int_equal(change_to(&voting, 1, "12"), 0);
    assert_int_equal(change_to(&voting, 3, "3"), 0);
    pass_ms(&voting, 1000);
    cluster_cut_off(&voting.cluster, 3, false);
    pass_ms(&voting, 30000);
    assert_int_equal(put_if(&voting, 1, "a", "earlier", 0, NULL), 0);
    crash(&voting, 3);
    cluster_cut_off(&voting.cluster, 3, true);
    restart(&voting, 3);
    assert_refused(&voting, 3, CAKE_EDUPLICATE, "an older set");
    voting_close(&voting);
}

/* ---- changing ---------------------------------------------------------------------------------------------------- */

static int count_row(void *arg, const cake_row_t *row)
{
    ++*(int *)arg;
    return 0;
}

typedef struct counting {
    cake_storage_t *storage;
    int rows;
} counting_t;

static int count_keyspace(void *arg, const char *name)
{
    counting_t *counting = arg;
    return counting->storage->ops->metadata(counting->storage, cake__slice_str(name), count_row, &counting->rows);
}

static int rows_of(voting_t *voting, int id)
{
    counting_t counting = {voting->nodes[id].storage, 0};
    assert_int_equal(counting.storage->ops->keyspaces(counting.storage, count_keyspace, &counting), 0);
    return counting.rows;
}

static void all_rows_move_when_all_acceptors_change(void **state)
{
    enum { ROWS = 2500 };
    voting_t voting = {0};
    int done = 0;
    voting_open(&voting, 6);
    for (uint64_t i = 0; i < ROWS; i++) {
        put_later(&voting, 1, cake_key_u64(i), &done);
        if (i == ROWS / 2) { /* half of them lack on one, and another is not there for the move */
            pass_ms(&voting, 500);
            crash(&voting, 3);
            pass_ms(&voting, 500);
        }
    }
    pass_ms(&voting, 500);
    assert_int_equal(done, ROWS);
    restart(&voting, 3);
    crash(&voting, 2);
    assert_int_equal(change_to(&voting, 5, "456"), 0);
    pass_ms(&voting, 3000);
    assert_int_equal(rows_of(&voting, 1) + rows_of(&voting, 3), 0);
    for (uint64_t i = 0; i < ROWS; i++)
        put_later(&voting, 1, cake_key_u64(i), &done);
    pass_ms(&voting, 500);
    assert_int_equal(done, ROWS);
    assert_int_equal(state_of(&voting, 1).conflicts, ROWS);
    voting_close(&voting);
}

static void acceptors_are_replaced_in_their_time(void **state)
{
    voting_t voting = {0};
    voting_open(&voting, 5);
    assert_int_equal(put_if(&voting, 1, "a", "kept", 0, NULL), 0);
    for (int id = 1; id <= 3; id++) {
        wipe(&voting, id);
        restart(&voting, id);
        assert_true(state_of(&voting, 4).acceptors[0].is_lost);
        pass_ms(&voting, PATIENCE_MS);
        assert_acceptors(&voting, 4, "123");
    }
    crash(&voting, 1);
    pass_ms(&voting, 29 * PATIENCE_MS);
    assert_acceptors(&voting, 2, "123");
    pass_ms(&voting, 3 * PATIENCE_MS);
    assert_acceptors(&voting, 2, "234");
    crash(&voting, 2);
    pass_ms(&voting, 20000);
    assert_int_equal(cake_store_forget(voting.cluster.members[3].store, 2), 0);
    pass_ms(&voting, 2 * PATIENCE_MS);
    assert_acceptors(&voting, 3, "345");
    crash(&voting, 3);
    assert_register(&voting, 5, "a", "kept");
    voting_close(&voting);
}

static void a_set_grows_by_itself_unless_it_is_manual(void **state)
{
    for (int is_manual = 0; is_manual <= 1; is_manual++) {
        voting_t voting = {.options.is_manual = is_manual};
        voting_begin(&voting, 3, NULL);
        assert_int_equal(change_to(&voting, 1, "2"), 0);
        pass_ms(&voting, 9 * PATIENCE_MS);
        assert_acceptors(&voting, 1, "2");
        pass_ms(&voting, 2 * PATIENCE_MS);
        assert_acceptors(&voting, 1, is_manual ? "2" : "123");
        voting_close(&voting);
    }
}

/* ---- copies ------------------------------------------------------------------------------------------------------ */

static int copy_meta(void *to, cake_slice_t name, cake_slice_t value)
{
    cake_storage_t *storage = to;
    return storage->ops->write(storage, &(cake_batch_t){.metas = &(cake_meta_write_t){name, value}, .meta_count = 1});
}

static void a_disk_that_is_put_back_helps_no_second_winner(void **state)
{
    voting_t voting = {.options.is_manual = true};
    cake_storage_t *snapshot;
    voting_open(&voting, 3);
    assert_int_equal(cake_memory_open(&snapshot), 0);
    assert_int_equal(snapshot->ops->metas(voting.nodes[1].storage, 0, cake__slice("", 0), copy_meta, snapshot), 0);
    for (int i = 0; i < 3; i++)
        assert_int_equal(cake_register_add(voting.nodes[3].registers, "ks", cake_key_str("b"), 1, NULL), 0);
    crash(&voting, 3);
    assert_int_equal(put_if(&voting, 1, "a", "first", 0, NULL), 0);
    crash(&voting, 2);
    crash(&voting, 1);
    lose_disk(&voting, 1);
    make_disk(&voting, 1);
    assert_int_equal(snapshot->ops->metas(snapshot, 0, cake__slice("", 0), copy_meta, voting.nodes[1].storage), 0);
    cake_storage_close(snapshot);
    restart(&voting, 1);
    restart(&voting, 3);
    assert_refused(&voting, 1, CAKE_ENOTENOUGHNODES, "no majority");
    assert_int_equal(put_if(&voting, 1, "a", "second", 0, NULL), CAKE_ENOTENOUGHNODES);
    restart(&voting, 2);
    assert_int_equal(put_if(&voting, 1, "a", "second", 0, NULL), CAKE_ECONFLICT);
    assert_true(state_of(&voting, 3).acceptors[0].is_lost);
    voting_close(&voting);
}

static void copies_of_all_disks_go_on_only_by_a_rescue(void **state)
{
    voting_t voting = {0};
    char message[CAKE_REGISTER_MESSAGE_MAX];
    voting_open(&voting, 3);
    assert_int_equal(put_if(&voting, 1, "a", "kept", 0, NULL), 0);
    assert_int_equal(cake_registers_rescue(voting.nodes[1].registers, NULL), CAKE_ECONFLICT);
    pass_ms(&voting, 100);
    voting.options.place = 7;
    for (int id = 1; id <= 3; id++)
        crash(&voting, id);
    lose_disk(&voting, 3);
    for (int id = 1; id <= 3; id++)
        restart(&voting, id);
    pass_ms(&voting, 2 * PATIENCE_MS);
    assert_refused(&voting, 2, CAKE_ENOTENOUGHNODES, "run on restored copies");
    assert_int_equal(cake_registers_rescue(voting.nodes[3].registers, message), 0);
    assert_non_null(strstr(message, "2 of 3"));
    assert_register(&voting, 3, "a", "kept");
    pass_ms(&voting, 11 * PATIENCE_MS);
    assert_acceptors(&voting, 1, "123");
    voting_close(&voting);
}

static void a_storage_is_of_one_node_and_of_registers_alone(void **state)
{
    voting_t voting = {0};
    cake_registers_t *registers;
    voting_open(&voting, 3);
    const member_t *one = &voting.cluster.members[1];
    assert_int_equal(cake_registers_open(one->node, voting.nodes[1].storage, NULL, &registers), CAKE_EDUPLICATE);
    assert_int_equal(cake_registers_close(voting.nodes[1].registers), 0);
    assert_int_equal(cake_registers_open(one->node, voting.nodes[2].storage, NULL, &registers), CAKE_ECONFLICT);
    assert_int_equal(cake_registers_open(one->node, one->storage, NULL, &registers), CAKE_ECONFLICT);
    open_registers(&voting, 1);
    assert_int_equal(put_if(&voting, 1, "a", "x", 0, NULL), 0);
    voting_close(&voting);
}

static int suggest_four_voters(void *registers)
{
    cake__order_suggest(registers, (const uint16_t[]){1, 2, 3, 4}, 4);
    return 0;
}

/* Scripts for version 0.3.0 run `datacake acceptors --set auto` right after a start. That request must succeed even if
 * the node has just begun to change the voters automatically. */
static void an_automatic_change_does_not_refuse_an_order(void **state)
{
    for (uint64_t delay_ms = 0; delay_ms < 12; delay_ms += 2) {
        voting_t voting = {0};
        voting_open(&voting, 4);
        cake_registers_t *registers = voting.nodes[1].registers;
        assert_int_equal(cake__registers_run(registers, suggest_four_voters, registers), 0);
        pass_ms(&voting, delay_ms);
        assert_int_equal(change_to(&voting, 1, ""), 0);
        voting_close(&voting);
    }
}

static void a_delayed_suggestion_does_not_undo_a_later_change(void **state)
{
    voting_t voting = {0};
    voting_open(&voting, 5);
    assert_int_equal(change_to(&voting, 1, "123"), 0);
    pass_ms(&voting, 2000);
    cluster_cut_off(&voting.cluster, 3, true);
    assert_int_equal(cake__registers_run(voting.nodes[3].registers, suggest_four_voters, voting.nodes[3].registers), 0);
    assert_int_equal(change_to(&voting, 1, "125"), 0);
    cluster_cut_off(&voting.cluster, 3, false);
    pass_ms(&voting, 15000);
    assert_acceptors(&voting, 1, "125");
    voting_close(&voting);
}

static void ignore_result(const cake_register_result_t *result, void *arg)
{
}

typedef struct proposal {
    cake_registers_t *registers;
    cake__configuration_t next;
} proposal_t;

static proposal_t make_proposal(const voting_t *voting, const char *digits)
{
    cake_registers_t *registers = voting->nodes[1].registers;
    cake__voter_entry_t voters[CAKE__ACCEPTORS_MAX];
    unsigned count = 0;
    for (; digits[count] != 0; count++) {
        const uint16_t id = (uint16_t)(digits[count] - '0');
        voters[count] = (cake__voter_entry_t){id, voting->nodes[id].registers->acceptor_status.storage};
    }
    return (proposal_t){registers, cake__configuration_joint(cake__configuration(registers), voters, count)};
}

/* The function stores the proposal as a coordinator would, but never reads the result. */
static int store_proposal(void *arg)
{
    const proposal_t *proposal = arg;
    cake_registers_t *registers = proposal->registers;
    const cake__configuration_t *now = cake__configuration(registers);
    char name[CAKE__SUCCESSOR_NAME_LEN];
    cake__buf_t value = {.alloc = registers->alloc};
    cake__put_configuration(&value, &proposal->next);
    const int err = cake__register_own(registers, CAKE__CALL_PLAIN, cake__successor_name(now->epoch, name),
                                       &(cake__paxos_change_t){CAKE__PAXOS_PUT, .value = cake__buf_slice(&value)},
                                       ignore_result, NULL);
    cake__buf_free(&value);
    return err;
}

static void propose_silently(voting_t *voting, proposal_t proposal)
{
    assert_int_equal(cake__registers_run(proposal.registers, store_proposal, &proposal), 0);
    pass_ms(voting, 1000);
}

/* The proposal would otherwise take effect at the next change, when node 4 may have lost its disk. */
static void a_restarted_coordinator_completes_its_interrupted_proposal(void **state)
{
    voting_t voting = {0};
    voting_open(&voting, 4);
    propose_silently(&voting, make_proposal(&voting, "1234"));
    assert_acceptors(&voting, 1, "123");
    crash(&voting, 1);
    restart(&voting, 1);
    pass_ms(&voting, 5000);
    assert_acceptors(&voting, 1, "1234");
    voting_close(&voting);
}

/* ---- Reverting a change ------------------------------------------------------------------------------------------ */

/* Two of the new voters 1, 2 and 4 lose their disks, but two of the old voters 1, 2 and 3 keep theirs. */
static void a_change_whose_new_voters_lose_their_disks_is_reverted(void **state)
{
    for (int is_manual = 0; is_manual <= 1; is_manual++) {
        voting_t voting = {.options.is_manual = is_manual};
        voting_open(&voting, 4);
        assert_int_equal(put_if(&voting, 1, "a", "kept", 0, NULL), 0);
        propose_silently(&voting, make_proposal(&voting, "124"));
        wipe(&voting, 4);
        wipe(&voting, 1);
        restart(&voting, 4);
        restart(&voting, 1);
        pass_ms(&voting, 3 * PATIENCE_MS);
        assert_int_equal(put_if(&voting, 4, "a", "second", 0, NULL), CAKE_ECONFLICT);
        assert_int_equal(state_of(&voting, 1).epoch, is_manual ? 3 : 5); /* Node 1 replaces its disk automatically. */
        assert_int_equal(change_to(&voting, 2, "124"), 0);
        assert_register(&voting, 1, "a", "kept");
        voting_close(&voting);
    }
}

static int stall_in_joint_epoch(void *arg)
{
    const proposal_t *proposal = arg;
    proposal->registers->controller->is_busy = true;
    cake__configuration_learn(proposal->registers, &proposal->next);
    return 0;
}

/* The voters change from 1, 2 and 3 to 1, 4 and 5. The coordinator does not continue until it is restarted. */
static proposal_t begin_stalled_change(voting_t *voting)
{
    voting_open(voting, 5);
    proposal_t proposal = make_proposal(voting, "145");
    propose_silently(voting, proposal);
    assert_int_equal(cake__registers_run(proposal.registers, stall_in_joint_epoch, &proposal), 0);
    pass_ms(voting, 2000);
    return proposal;
}

static void a_change_waits_for_new_voters_until_they_would_be_replaced(void **state)
{
    for (int is_manual = 0; is_manual <= 1; is_manual++) {
        voting_t voting = {.options.is_manual = is_manual};
        (void)begin_stalled_change(&voting);
        crash(&voting, 3);
        assert_int_equal(put_if(&voting, 2, "a", "written in the joint epoch", 0, NULL), 0);
        restart(&voting, 3);
        crash(&voting, 4);
        crash(&voting, 5);
        crash(&voting, 1);
        pass_ms(&voting, 28 * PATIENCE_MS);
        assert_int_equal(state_of(&voting, 2).epoch, 2);
        pass_ms(&voting, 7 * PATIENCE_MS); /* This includes the time that gossip needs to notice the crashes. */
        assert_int_equal(state_of(&voting, 2).epoch, is_manual ? 2 : 3);
        if (!is_manual)
            assert_register(&voting, 3, "a", "written in the joint epoch");
        voting_close(&voting);
    }
}

/* The new voters may have acknowledged writes in the final epoch, which the old voters do not have. */
static void a_change_that_has_been_completed_is_not_reverted(void **state)
{
    voting_t voting = {0};
    proposal_t proposal = begin_stalled_change(&voting);
    proposal.next = cake__configuration_final(&proposal.next);
    propose_silently(&voting, proposal);
    wipe(&voting, 4);
    wipe(&voting, 5);
    restart(&voting, 4);
    restart(&voting, 5);
    crash(&voting, 1);
    restart(&voting, 1);
    pass_ms(&voting, PATIENCE_MS);
    assert_int_equal(state_of(&voting, 2).epoch, 3);
    assert_refused(&voting, 2, CAKE_ENOTENOUGHNODES, "voters 4, 5 have lost their disks");
    voting_close(&voting);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(first_uses_at_once_form_one_set),
        cmocka_unit_test(a_cluster_that_is_upgraded_node_by_node_has_one_set),
        cmocka_unit_test(nothing_is_formed_while_a_replica_is_missing),
        cmocka_unit_test(nor_by_an_isolated_node_that_knows_nothing_of_the_others),
        cmocka_unit_test(seeds_that_have_lost_their_disks_form_no_second_set),
        cmocka_unit_test(who_is_cut_off_after_an_order_forms_nothing_without_the_named),
        cmocka_unit_test(of_two_sets_that_meet_the_later_stops),
        cmocka_unit_test(all_rows_move_when_all_acceptors_change),
        cmocka_unit_test(acceptors_are_replaced_in_their_time),
        cmocka_unit_test(a_set_grows_by_itself_unless_it_is_manual),
        cmocka_unit_test(a_disk_that_is_put_back_helps_no_second_winner),
        cmocka_unit_test(copies_of_all_disks_go_on_only_by_a_rescue),
        cmocka_unit_test(a_storage_is_of_one_node_and_of_registers_alone),
        cmocka_unit_test(an_automatic_change_does_not_refuse_an_order),
        cmocka_unit_test(a_delayed_suggestion_does_not_undo_a_later_change),
        cmocka_unit_test(a_restarted_coordinator_completes_its_interrupted_proposal),
        cmocka_unit_test(a_change_whose_new_voters_lose_their_disks_is_reverted),
        cmocka_unit_test(a_change_waits_for_new_voters_until_they_would_be_replaced),
        cmocka_unit_test(a_change_that_has_been_completed_is_not_reverted),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
