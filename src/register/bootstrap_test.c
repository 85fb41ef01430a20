/* These tests check the rule of node/bootstrap.h for the store and the registers together.
 * ctest: no-tsan: one thread */
#include "register/cluster_test.h"
#include "register/controller.h"

#define LIMIT_MS 2000u /* A new cluster serves within this time. */

static void make_new(voting_t *voting, int count, uint64_t seed, uint64_t expect)
{
    *voting = (voting_t){.options = CAKE_REGISTERS_OPTIONS_INIT};
    cluster_make_new(&voting->cluster, count, seed);
    voting->cluster.members[1].has_no_seeds = count == 1;
    for (int id = 1; id <= count; id++)
        voting->cluster.members[id].bootstrap_expect = expect;
}

static void start(voting_t *voting, int id)
{
    cluster_start(&voting->cluster, id);
    open_registers(voting, id);
}

static void start_all(voting_t *voting)
{
    for (int id = 1; id <= voting->cluster.count; id++)
        start(voting, id);
}

static void erase(voting_t *voting, int id)
{
    crash(voting, id);
    lose_disk(voting, id);
    cake_storage_close(voting->cluster.members[id].storage);
    assert_int_equal(cake_memory_open(&voting->cluster.members[id].storage), 0);
}

static void assert_serves(voting_t *voting, int id)
{
    assert_int_equal(cake_register_put(voting->nodes[id].registers, "ks", cake_key_str("a"), "x", 1, NULL), 0);
    assert_int_equal(put_text(&voting->cluster, id, "a", "x", CAKE_QUORUM), 0);
}

static void assert_waits(voting_t *voting, int id, const char *words)
{
    const cake_registers_state_t state = state_of(voting, id);
    cake_readiness_t readiness = CAKE_READINESS_INIT;
    assert_int_equal(state.set, 0);
    assert_non_null(strstr(state.why, words));
    assert_int_equal(cake_store_readiness(voting->cluster.members[id].store, &readiness), 0);
    assert_int_not_equal(readiness.err, 0);
    assert_non_null(strstr(readiness.why, words));
}

/* ---- New clusters ------------------------------------------------------------------------------------------------ */

static void a_new_cluster_serves_within_two_seconds_of_its_last_start(void **state)
{
    for (uint64_t seed = 0; seed < 18; seed++) {
        const int count = 1 + 2 * (int)(seed % 3);
        voting_t voting;
        make_new(&voting, count, seed, 0);
        for (int id = count; id >= 1; id--) {
            pass_ms(&voting, seed < 15 ? seed / 3 * 730 : 40000); /* The longest gap outlasts join_timeout_ms. */
            start(&voting, id);
        }
        const uint64_t started_ms = now_ms(&voting);
        pass_ms(&voting, LIMIT_MS - 200);
        for (int id = 1; id <= count; id++) {
            assert_int_equal(state_of(&voting, id).count, count == 1 ? 1 : 3);
            assert_int_equal(state_of(&voting, id).set, state_of(&voting, 1).set);
            assert_serves(&voting, id);
        }
        assert_in_range(now_ms(&voting) - started_ms, 0, LIMIT_MS);
        voting_close(&voting);
    }
}

static void a_missing_seed_is_awaited(void **state)
{
    voting_t voting;
    make_new(&voting, 3, 1, 0);
    start(&voting, 1);
    start(&voting, 3);
    pass_ms(&voting, 120000);
    assert_waits(&voting, 1, "seed 10.0.0.2:7000");
    voting_close(&voting);
}

static void the_expected_number_of_nodes_is_awaited(void **state)
{
    for (int has_no_seeds = 0; has_no_seeds <= 1; has_no_seeds++) {
        voting_t voting;
        make_new(&voting, 3, 1, 3);
        voting.cluster.members[1].has_no_seeds = has_no_seeds;
        start(&voting, 1);
        start(&voting, 2);
        pass_ms(&voting, 120000);
        assert_waits(&voting, 1, "requires 3 empty nodes, and this node sees 2");
        start(&voting, 3);
        pass_ms(&voting, LIMIT_MS);
        assert_int_equal(state_of(&voting, 1).count, 3);
        assert_serves(&voting, 1);
        voting_close(&voting);
    }
}

static void a_set_patience_keeps_its_period(void **state)
{
    voting_t voting;
    make_new(&voting, 3, 1, 0);
    voting.options.patience_ms = 20000;
    start_all(&voting);
    pass_ms(&voting, 9900);
    assert_int_equal(state_of(&voting, 1).set, 0);
    pass_ms(&voting, 1000);
    assert_int_equal(state_of(&voting, 1).count, 3);
    voting_close(&voting);
}

static void the_smallest_number_of_founders_follows_the_seeds_and_the_option(void **state)
{
    static const uint64_t expects[] = {0, 0, 0, 5, CAKE_BOOTSTRAP_NEVER};
    static const uint64_t founders[] = {1, 2, 3, 5, CAKE_BOOTSTRAP_NEVER};
    voting_t voting;
    make_new(&voting, 5, 1, 0);
    voting.cluster.members[1].has_no_seeds = true;
    for (int id = 1; id <= 5; id++) {
        voting.cluster.members[id].bootstrap_expect = expects[id - 1];
        start(&voting, id);
        assert_int_equal(cake__bootstrap_min_founders(voting.cluster.members[id].node), founders[id - 1]);
    }
    voting_close(&voting);
}

/* ---- Lost disks -------------------------------------------------------------------------------------------------- */

/* Returns the set of a new cluster of three nodes. */
static uint64_t form(voting_t *voting, uint64_t seed)
{
    make_new(voting, 3, seed, 0);
    start_all(voting);
    pass_ms(voting, 5000);
    assert_serves(voting, 3);
    return state_of(voting, 3).set;
}

/* Node 3 considers the seeds alive, suspect or dead when they return. */
static void emptied_seeds_join_a_single_survivor(void **state)
{
    for (uint64_t down_ms = 0; down_ms < 25000; down_ms += 830) {
        voting_t voting;
        const uint64_t set = form(&voting, down_ms);
        erase(&voting, 1);
        erase(&voting, 2);
        voting.cluster.members[1].has_no_seeds = down_ms % 4 != 0;
        pass_ms(&voting, down_ms);
        start(&voting, 1);
        if (!voting.cluster.members[1].has_no_seeds)
            start(&voting, 2);
        pass_ms(&voting, 3000);
        assert_int_equal(state_of(&voting, 1).set, set);
        assert_text(&voting.cluster, 1, "a", "x");
        voting_close(&voting);
    }
}

static void an_emptied_node_does_not_count_a_pause_as_listening(void **state)
{
    voting_t voting;
    const uint64_t set = form(&voting, 1);
    erase(&voting, 1);
    voting.cluster.members[1].has_no_seeds = true;
    cluster_cut_off(&voting.cluster, 1, true);
    start(&voting, 1);
    pass_ms(&voting, 100);
    cake__host_pause(voting.cluster.members[1].host);
    pass_ms(&voting, 30000);
    cake__host_resume(voting.cluster.members[1].host);
    pass_ms(&voting, 100);
    assert_int_equal(state_of(&voting, 1).set, 0);
    cluster_cut_off(&voting.cluster, 1, false);
    pass_ms(&voting, 3000);
    assert_int_equal(state_of(&voting, 1).set, set);
    voting_close(&voting);
}

/* Node 3 knows only the seed that starts later. */
static void the_quiet_period_restarts_for_each_new_member(void **state)
{
    voting_t voting;
    const uint64_t set = form(&voting, 1);
    erase(&voting, 1);
    erase(&voting, 2);
    cluster_cut_off(&voting.cluster, 3, true);
    start(&voting, 1);
    pass_ms(&voting, 20000);
    start(&voting, 2);
    pass_ms(&voting, 450);
    assert_int_equal(state_of(&voting, 1).set, 0);
    cake__world_cut_both(voting.cluster.world, 2, 3, false);
    pass_ms(&voting, 3000);
    assert_int_equal(state_of(&voting, 2).set, set);
    voting_close(&voting);
}

static void nodes_that_may_not_bootstrap_outlast_a_partition(void **state)
{
    voting_t voting;
    const uint64_t set = form(&voting, 1);
    cluster_cut_off(&voting.cluster, 3, true);
    for (int id = 1; id <= 2; id++) {
        erase(&voting, id);
        voting.cluster.members[id].bootstrap_expect = CAKE_BOOTSTRAP_NEVER;
        voting.cluster.members[id].has_no_seeds = id == 1;
    }
    start(&voting, 1);
    start(&voting, 2);
    pass_ms(&voting, 120000);
    assert_waits(&voting, 1, "--bootstrap-expect is 0");
    assert_waits(&voting, 2, "--bootstrap-expect is 0");
    cluster_cut_off(&voting.cluster, 3, false);
    pass_ms(&voting, 5000);
    assert_int_equal(state_of(&voting, 1).set, set);
    assert_text(&voting.cluster, 2, "a", "x");
    voting_close(&voting);
}

static void a_member_that_is_still_opening_its_registers_is_awaited(void **state)
{
    voting_t voting;
    make_new(&voting, 3, 1, 0);
    start(&voting, 1);
    start(&voting, 2);
    cluster_start(&voting.cluster, 3);
    assert_int_equal(put_if(&voting, 1, "a", "x", 0, NULL), CAKE_ENOTENOUGHNODES);
    pass_ms(&voting, 25000);
    assert_int_equal(state_of(&voting, 1).set, 0);
    open_registers(&voting, 3);
    pass_ms(&voting, LIMIT_MS);
    assert_int_equal(state_of(&voting, 1).count, 3);
    voting_close(&voting);
}

/* The nodes may have replicas of groups, and may still be opening them. */
static void nodes_that_have_lost_only_their_registers_are_not_new(void **state)
{
    voting_t voting;
    (void)form(&voting, 1);
    for (int id = 1; id <= 3; id++) {
        crash(&voting, id);
        lose_disk(&voting, id);
    }
    start_all(&voting);
    pass_ms(&voting, 29000);
    assert_int_equal(state_of(&voting, 1).set, 0);
    pass_ms(&voting, 3000);
    assert_serves(&voting, 1);
    voting_close(&voting);
}

static int refuse_batch(cake_storage_t *storage, const cake_batch_t *batch)
{
    return CAKE_EIO;
}

/* The store saves the UUID of the new cluster, but the registers never save their voters. */
static void a_node_that_crashes_while_forming_resumes_without_the_long_wait(void **state)
{
    voting_t voting;
    make_new(&voting, 1, 1, 0);
    start(&voting, 1);
    while (voting.nodes[1].registers->acceptor_status.configuration.set == 0)
        assert_true(cake__world_step(voting.cluster.world));
    voting.nodes[1].refusing.ops.write = refuse_batch;
    pass_ms(&voting, 500);
    crash(&voting, 1);
    voting.nodes[1].refusing.ops.write = write_or_refuse;
    restart(&voting, 1);
    assert_int_not_equal(state_of(&voting, 1).set, 0);
    assert_serves(&voting, 1);
    voting_close(&voting);
}

static void an_emptied_node_that_has_adopted_a_uuid_is_not_new(void **state)
{
    voting_t voting;
    (void)form(&voting, 1);
    erase(&voting, 1);
    for (int id = 2; id <= 3; id++) {
        crash(&voting, id);
        lose_disk(&voting, id);
    }
    start_all(&voting);
    pass_ms(&voting, 29000);
    assert_int_equal(state_of(&voting, 1).set, 0);
    voting_close(&voting);
}

static void restored_stores_continue_although_bootstrapping_is_forbidden(void **state)
{
    voting_t voting;
    (void)form(&voting, 1);
    for (int id = 1; id <= 3; id++) {
        member_t *member = &voting.cluster.members[id];
        const cake_meta_write_t copied = {cake__slice_str(CAKE_JOINED_META), cake__slice("\2", 1)};
        const cake_batch_t batch = {.metas = &copied, .meta_count = 1};
        crash(&voting, id);
        assert_int_equal(member->storage->ops->write(member->storage, &batch), 0);
        member->bootstrap_expect = CAKE_BOOTSTRAP_NEVER;
    }
    start_all(&voting);
    assert_true(voting.cluster.members[1].store->is_alone);
    pass_ms(&voting, 5000);
    assert_serves(&voting, 1);
    voting_close(&voting);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_new_cluster_serves_within_two_seconds_of_its_last_start),
        cmocka_unit_test(a_missing_seed_is_awaited),
        cmocka_unit_test(the_expected_number_of_nodes_is_awaited),
        cmocka_unit_test(a_set_patience_keeps_its_period),
        cmocka_unit_test(the_smallest_number_of_founders_follows_the_seeds_and_the_option),
        cmocka_unit_test(emptied_seeds_join_a_single_survivor),
        cmocka_unit_test(an_emptied_node_does_not_count_a_pause_as_listening),
        cmocka_unit_test(the_quiet_period_restarts_for_each_new_member),
        cmocka_unit_test(nodes_that_may_not_bootstrap_outlast_a_partition),
        cmocka_unit_test(a_member_that_is_still_opening_its_registers_is_awaited),
        cmocka_unit_test(nodes_that_have_lost_only_their_registers_are_not_new),
        cmocka_unit_test(a_node_that_crashes_while_forming_resumes_without_the_long_wait),
        cmocka_unit_test(an_emptied_node_that_has_adopted_a_uuid_is_not_new),
        cmocka_unit_test(restored_stores_continue_although_bootstrapping_is_forbidden),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
