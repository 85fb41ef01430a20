/* The rules of docs/internals/paxos.md that rest on disks, epochs and answers, each in the one order of events that
 * needs it. Where that takes a proposer that dies half way, the test speaks to acceptors itself. All is about the key
 * "a".
 * ctest: no-tsan: one thread */
#include "register/calls.h"
#include "register/cluster_test.h"
#include "register/controller.h"
#include "register/view.h"

#define NAME cake__slice("ks\0a", 4)

typedef struct asking {
    cake_registers_t *registers;
    cake__register_item_t item;
    uint64_t epoch;
    cake__buf_t items;
    cake__verdict_t verdict;
    cake__paxos_change_t change;
    cake__configuration_t configuration;
    int err;
    bool has_ended;
} asking_t;

static bool has_ended(void *asking)
{
    return ((asking_t *)asking)->has_ended;
}

static void run_at(voting_t *voting, int id, cake__loop_fn fn, asking_t *asking)
{
    cake__world_t *world = voting->cluster.world;
    asking->registers = voting->nodes[id].registers;
    assert_int_equal(cake__registers_run(asking->registers, fn, asking), 0);
    assert_true(cake__world_run_until(world, has_ended, asking, cake__world_now_ns(world) + 5000 * CAKE_NS_PER_MS));
}

/* ---- as a proposer ------------------------------------------------------------------------------------------------*/

static void on_answers(void *arg, cake_slice_t answers)
{
    asking_t *asking = arg;
    cake__reader_t reader = cake__reader(answers.data, answers.len);
    const cake__register_answer_t answer = cake__get_register_answer(&reader);
    asking->verdict = answer.verdict;
    asking->has_ended = true;
    cake__buf_free(&asking->items);
}

static int serve(void *arg)
{
    asking_t *asking = arg;
    cake_registers_t *registers = asking->registers;
    cake__register_head_t head = {.target = registers->acceptor_status.storage,
                                  .configuration = *cake__configuration(registers)};
    head.configuration.epoch = asking->epoch != 0 ? asking->epoch : head.configuration.epoch;
    asking->item.name = NAME;
    cake__buf_init(&asking->items, &cake__libc_alloc);
    cake__put_register_item(&asking->items, &asking->item);
    return cake__serve(registers, CAKE__WAY_WRITE, &head, cake__buf_slice(&asking->items), on_answers, asking);
}

/* Above all floors. */
static cake__ballot_t new_ballot(const voting_t *voting)
{
    return (cake__ballot_t){cake_hlc_from_parts(cake__world_wall_ms(voting->cluster.world) + 10000, 0), 2};
}

static bool promises(voting_t *voting, int id, cake__ballot_t ballot, uint64_t epoch)
{
    asking_t asking = {.item = {.kind = CAKE__ITEM_PREPARE, .ballot = ballot}, .epoch = epoch};
    run_at(voting, id, serve, &asking);
    return asking.verdict == CAKE__SAYS_YES;
}

/* Its version is above the number of the ballot. */
static bool takes(voting_t *voting, int id, cake__ballot_t ballot, const char *value)
{
    cake__paxos_change_t put = {.verb = CAKE__PAXOS_PUT, .value = cake__slice_str(value)}, *changes = &put;
    cake__buf_t row;
    cake__buf_init(&row, &cake__libc_alloc);
    cake__paxos_row_make(&(cake__paxos_making_t){.base.is_deleted = true, .gone = ballot.number, .ballot = ballot},
                         &changes, 1, &row);
    asking_t asking = {.item = {.kind = CAKE__ITEM_ACCEPT, .row = cake__buf_slice(&row)}};
    run_at(voting, id, serve, &asking);
    cake__buf_free(&row);
    return asking.verdict == CAKE__SAYS_YES;
}

/* ---- as a caller --------------------------------------------------------------------------------------------------*/

static void on_result(const cake_register_result_t *result, void *arg)
{
    asking_t *asking = arg;
    cake_doc_free(result->doc);
    asking->err = result->err;
    asking->has_ended = true;
}

static int propose(void *arg)
{
    asking_t *asking = arg;
    return cake__register_own(asking->registers, CAKE__CALL_HERE, NAME, &asking->change, on_result, asking);
}

/* By a round of this node. Three in a row leave it with a promise for the next. */
static int put_here(voting_t *voting, int id, const char *value, int times)
{
    asking_t asking;
    do {
        asking = (asking_t){.change = {.verb = CAKE__PAXOS_PUT, .value = cake__slice_str(value)}};
        run_at(voting, id, propose, &asking);
    } while (--times > 0);
    return asking.err;
}

static void cut(voting_t *voting, uint32_t a, uint32_t b, bool is_cut)
{
    cake__world_cut_both(voting->cluster.world, a, b, is_cut);
}

/* ---- acceptors ----------------------------------------------------------------------------------------------------*/

static void a_promise_outlives_a_crash(void **state)
{
    voting_t voting = {0};
    voting_open(&voting, 3);
    const cake__ballot_t earlier = new_ballot(&voting);
    assert_true(promises(&voting, 3, (cake__ballot_t){earlier.number + 1, 2}, 0));
    crash(&voting, 3);
    restart(&voting, 3);
    assert_false(takes(&voting, 3, earlier, "x"));
    voting_close(&voting);
}

static void after_a_failed_write_nothing_is_promised_before_another_has_succeeded(void **state)
{
    voting_t voting = {0};
    voting_open(&voting, 3);
    const cake__ballot_t ballot = new_ballot(&voting);
    assert_true(promises(&voting, 3, ballot, 0));
    voting.nodes[3].refusing.err = CAKE_EIO;
    assert_false(takes(&voting, 3, ballot, "x"));
    const uint64_t commits = state_of(&voting, 3).commits;
    if (promises(&voting, 3, (cake__ballot_t){ballot.number + 1, 2}, 0))
        assert_true(state_of(&voting, 3).commits > commits);
    voting_close(&voting);
}

static void an_empty_disk_has_no_vote(void **state)
{
    voting_t voting = {0};
    cake_doc_t *doc;
    voting_open(&voting, 3);
    crash(&voting, 3);
    assert_int_equal(put_if(&voting, 1, "a", "x", 0, NULL), 0);
    crash(&voting, 1);
    crash(&voting, 2);
    lose_disk(&voting, 2);
    restart(&voting, 2);
    restart(&voting, 3);
    assert_int_equal(cake_register_get(voting.nodes[3].registers, "ks", cake_key_str("a"), &doc), CAKE_ENOTENOUGHNODES);
    voting_close(&voting);
}

static void an_epoch_that_is_over_stays_so(void **state)
{
    voting_t voting = {0};
    voting_open(&voting, 4);
    const uint64_t first = state_of(&voting, 1).epoch;
    assert_int_equal(change_to(&voting, 1, "124"), 0);
    pass_ms(&voting, 1000);
    assert_false(promises(&voting, 4, new_ballot(&voting), first));
    for (int id = 1; id <= 4; id++)
        crash(&voting, id);
    restart(&voting, 2);
    assert_int_equal(state_of(&voting, 2).epoch, first + 2);
    voting_close(&voting);
}

/* ---- proposers ----------------------------------------------------------------------------------------------------*/

static void what_was_read_is_read_again_by_any_majority(void **state)
{
    voting_t voting = {0};
    voting_open(&voting, 3);
    crash(&voting, 3);
    assert_true(takes(&voting, 2, new_ballot(&voting), "x"));
    assert_register(&voting, 1, "a", "x");
    crash(&voting, 2);
    restart(&voting, 3);
    assert_register(&voting, 1, "a", "x");
    voting_close(&voting);
}

static void no_read_is_answered_by_what_a_proposer_wrote_last(void **state)
{
    voting_t voting = {0};
    voting_open(&voting, 3);
    assert_int_equal(put_here(&voting, 1, "x", 3), 0);
    assert_int_equal(put_here(&voting, 2, "y", 1), 0);
    assert_register(&voting, 1, "a", "y");
    voting_close(&voting);
}

static void a_ballot_that_has_timed_out_is_not_used_again(void **state)
{
    voting_t voting = {0};
    voting_open(&voting, 3);
    assert_int_equal(put_here(&voting, 1, "x", 3), 0);
    cake__host_pause(voting.cluster.members[2].host);
    cake__host_pause(voting.cluster.members[3].host);
    assert_int_equal(put_here(&voting, 1, "y", 1), CAKE_EUNCERTAIN);
    cake__host_resume(voting.cluster.members[2].host);
    cake__host_resume(voting.cluster.members[3].host);
    pass_ms(&voting, 1000);
    assert_int_equal(put_here(&voting, 1, "z", 1), 0);
    assert_register(&voting, 2, "a", "z");
    voting_close(&voting);
}

/* The promises for the first call are late, and tell of the time before the second. */
static void no_call_is_refused_by_answers_that_are_older_than_itself(void **state)
{
    voting_t voting = {0};
    asking_t first = {.change.verb = CAKE__PAXOS_DELETE}, second = first;
    voting_open(&voting, 3);
    pass_ms(&voting, 5000);
    assert_register(&voting, 1, "a", NULL);
    first.registers = second.registers = voting.nodes[1].registers;
    for (uint32_t id = 2; id <= 3; id++)
        cake__world_cut(voting.cluster.world, id, 1, true);
    assert_int_equal(cake__registers_run(first.registers, propose, &first), 0);
    pass_ms(&voting, 20);
    const cake__ballot_t ballot = new_ballot(&voting);
    assert_true(takes(&voting, 2, ballot, "x") && takes(&voting, 3, ballot, "x"));
    assert_int_equal(cake__registers_run(second.registers, propose, &second), 0);
    cake__world_heal(voting.cluster.world);
    pass_ms(&voting, 2100);
    assert_true(first.err == 0 || second.err == 0);
    assert_register(&voting, 1, "a", NULL);
    voting_close(&voting);
}

static int learn(void *arg)
{
    asking_t *asking = arg;
    cake__configuration_learn(asking->registers, &asking->configuration);
    return 0;
}

/* Node 1 lacks the row, and has the place in the old configuration that node 2 has in the new. */
static void answers_count_for_the_acceptors_that_were_asked(void **state)
{
    voting_t voting = {0};
    voting_open(&voting, 4);
    assert_register(&voting, 4, "a", NULL);
    const cake__ballot_t ballot = new_ballot(&voting);
    assert_true(takes(&voting, 2, ballot, "x") && takes(&voting, 3, ballot, "x"));
    cut(&voting, 4, 2, true);
    cut(&voting, 4, 3, true);
    asking_t get = {.configuration = *cake__configuration(voting.nodes[4].registers)};
    get.configuration.voters[0] = get.configuration.voters[1];
    get.configuration.count = get.configuration.old = 1;
    get.configuration.epoch += 2;
    const cake_register_request_t request = {.size = sizeof request, .keyspace = "ks", .key = cake_key_str("a")};
    assert_int_equal(cake_register_async(voting.nodes[4].registers, &request, on_result, &get), 0);
    cake__world_run_for(voting.cluster.world, 50000);
    run_at(&voting, 4, learn, &get);
    assert_int_equal(get.err, CAKE_ENOTENOUGHNODES);
    voting_close(&voting);
}

/* The proposer cannot tell whether the caller has tried it elsewhere meanwhile, and sends it back. */
static void a_change_that_is_older_than_the_history_is_forwarded_again(void **state)
{
    voting_t voting = {0};
    voting_open(&voting, 4);
    assert_register(&voting, 4, "a", NULL);
    const cake__ballot_t ahead = {new_ballot(&voting).number + CAKE__PAXOS_SECOND, 2};
    for (int id = 1; id <= 3; id++)
        assert_true(takes(&voting, id, ahead, "x"));
    assert_int_equal(cake_register_put(voting.nodes[4].registers, "ks", cake_key_str("a"), "y", 1, NULL), 0);
    assert_register(&voting, 1, "a", "y");
    voting_close(&voting);
}

/* ---- the set ------------------------------------------------------------------------------------------------------*/

static void many_that_form_a_set_far_apart_do_not_stop_each_other_for_ever(void **state)
{
    voting_t voting = {0};
    asking_t asked[CLUSTER_MAX + 1];
    const cake_register_request_t get = {.size = sizeof get, .keyspace = "ks", .key = cake_key_str("a")};
    voting_begin(&voting, CLUSTER_MAX, NULL);
    cake__world_set_faults(voting.cluster.world,
                           &(cake__faults_t){.stall_rate = 1, .stall_max_ns = 700 * CAKE_NS_PER_MS});
    assert_int_equal(state_of(&voting, 1).set, 0);
    for (int id = 1; id <= CLUSTER_MAX; id++)
        assert_int_equal(cake_register_async(voting.nodes[id].registers, &get, on_result, &asked[id]), 0);
    pass_ms(&voting, 90000);
    assert_int_not_equal(state_of(&voting, 1).set, 0);
    voting_close(&voting);
}

static void the_set_changes_although_callers_would_not_wait_for_it(void **state)
{
    voting_t voting = {.options.timeout_ms = 1};
    voting_open(&voting, 4);
    assert_int_equal(change_to(&voting, 1, "4"), 0);
    voting_close(&voting);
}

static void a_row_moves_that_only_one_of_those_in_reach_has(void **state)
{
    voting_t voting = {0};
    voting_open(&voting, 4);
    const cake__ballot_t ballot = new_ballot(&voting);
    assert_true(takes(&voting, 2, ballot, "x") && takes(&voting, 3, ballot, "x"));
    crash(&voting, 3);
    assert_int_equal(change_to(&voting, 1, "4"), 0);
    assert_register(&voting, 4, "a", "x");
    /* The mark of that row would put the recent IDs of all missing keys in doubt. */
    assert_true(voting.nodes[4].registers->serving->acceptor.gone < ballot.number);
    voting_close(&voting);
}

/* The other acceptors may have refused the row because they are full, so the move must not need to write it. */
static void a_row_that_a_majority_lacks_does_not_move(void **state)
{
    voting_t voting = {0};
    voting_open(&voting, 4);
    assert_true(takes(&voting, 1, new_ballot(&voting), "x"));
    assert_int_equal(change_to(&voting, 1, "4"), 0);
    assert_register(&voting, 4, "a", NULL);
    voting_close(&voting);
}

static bool has_listed(void *registers)
{
    return ((cake_registers_t *)registers)->controller->moving.is_copying;
}

/* Node 3 has removed the tombstone that node 1 never had. Nodes 1 and 2 list their rows, but nodes 1 and 3 respond to
 * the read. */
static void versions_increase_if_a_move_finds_a_listed_row_removed(void **state)
{
    voting_t voting = {0};
    voting_open(&voting, 4);
    cake__world_t *world = voting.cluster.world;
    const cake__ballot_t ballot = new_ballot(&voting);
    const uint64_t removed_mark = ballot.number + 1;
    asking_t raise = {.item = {.kind = CAKE__ITEM_RAISE, .ballot.run = removed_mark}}, change = {0};
    run_at(&voting, 3, serve, &raise);
    assert_true(takes(&voting, 2, ballot, "x"));
    cut(&voting, 1, 3, true);
    const uint64_t until_ns = cake__world_now_ns(world) + 60000 * CAKE_NS_PER_MS;
    assert_int_equal(cake_registers_change_async(voting.nodes[1].registers, (uint16_t[]){4}, 1, on_result, &change), 0);
    assert_true(cake__world_run_until(world, has_listed, voting.nodes[1].registers, until_ns));
    crash(&voting, 2);
    cut(&voting, 1, 3, false);
    assert_true(cake__world_run_until(world, has_ended, &change, until_ns));
    assert_int_equal(change.err, 0);
    uint64_t version;
    assert_int_equal(put_if(&voting, 4, "a", "y", 0, &version), 0);
    assert_true(version > removed_mark);
    voting_close(&voting);
}

/* A row of that ballot may be at an acceptor that stays, and was not asked. */
static void what_the_old_have_promised_binds_the_new(void **state)
{
    voting_t voting = {0};
    voting_open(&voting, 4);
    const cake__ballot_t earlier = new_ballot(&voting), promised = {earlier.number + 1, 2};
    assert_true(promises(&voting, 1, promised, 0) && promises(&voting, 2, promised, 0));
    assert_int_equal(change_to(&voting, 4, "4"), 0);
    assert_false(takes(&voting, 4, earlier, "x"));
    voting_close(&voting);
}

static void a_row_that_was_not_chosen_is_not_copied(void **state)
{
    voting_t voting = {0};
    voting_open(&voting, 5);
    const cake__ballot_t ballot = new_ballot(&voting);
    assert_true(takes(&voting, 1, ballot, "x") && takes(&voting, 3, (cake__ballot_t){ballot.number + 1, 2}, "y"));
    voting.nodes[3].refusing.err = CAKE_ENOSPC;
    cut(&voting, 1, 3, true);
    assert_int_equal(change_to(&voting, 1, "345"), 0);
    voting.nodes[3].refusing.err = 0;
    crash(&voting, 3);
    assert_register(&voting, 4, "a", "x");
    crash(&voting, 5);
    restart(&voting, 3);
    assert_register(&voting, 4, "a", "x");
    voting_close(&voting);
}

static void who_joins_again_has_the_rows_of_now_and_no_others(void **state)
{
    voting_t voting = {0};
    uint64_t version;
    voting_open(&voting, 4);
    assert_int_equal(put_if(&voting, 1, "a", "x", 0, &version), 0);
    assert_int_equal(change_to(&voting, 4, "4"), 0);
    assert_int_equal(cake_register_del_if(voting.nodes[4].registers, "ks", cake_key_str("a"), version), 0);
    assert_int_equal(put_if(&voting, 4, "b", "y", 0, NULL), 0);
    pass_ms(&voting, 11000);
    assert_int_equal(state_of(&voting, 4).collected, 1);
    assert_int_equal(change_to(&voting, 4, "123"), 0);
    assert_register(&voting, 4, "a", NULL);
    assert_register(&voting, 4, "b", "y");
    voting_close(&voting);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_promise_outlives_a_crash),
        cmocka_unit_test(after_a_failed_write_nothing_is_promised_before_another_has_succeeded),
        cmocka_unit_test(an_empty_disk_has_no_vote),
        cmocka_unit_test(an_epoch_that_is_over_stays_so),
        cmocka_unit_test(what_was_read_is_read_again_by_any_majority),
        cmocka_unit_test(no_read_is_answered_by_what_a_proposer_wrote_last),
        cmocka_unit_test(a_ballot_that_has_timed_out_is_not_used_again),
        cmocka_unit_test(no_call_is_refused_by_answers_that_are_older_than_itself),
        cmocka_unit_test(answers_count_for_the_acceptors_that_were_asked),
        cmocka_unit_test(a_change_that_is_older_than_the_history_is_forwarded_again),
        cmocka_unit_test(many_that_form_a_set_far_apart_do_not_stop_each_other_for_ever),
        cmocka_unit_test(the_set_changes_although_callers_would_not_wait_for_it),
        cmocka_unit_test(a_row_moves_that_only_one_of_those_in_reach_has),
        cmocka_unit_test(a_row_that_a_majority_lacks_does_not_move),
        cmocka_unit_test(versions_increase_if_a_move_finds_a_listed_row_removed),
        cmocka_unit_test(what_the_old_have_promised_binds_the_new),
        cmocka_unit_test(a_row_that_was_not_chosen_is_not_copied),
        cmocka_unit_test(who_joins_again_has_the_rows_of_now_and_no_others),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
