/* Locks have one holder, as far as any clock can say, and tokens that grow. ctest: no-tsan: one thread */
#include "register/calls.h"
#include "register/cluster_test.h"

#include <datacake/lock.h>

#define LEASE_MS 3000u

static void count_loss(void *arg)
{
    ++*(int *)arg;
}

static int take(voting_t *voting, int id, uint64_t wait_ms, int *losses, cake_lock_t **lock)
{
    const char holder = (char)('0' + id);
    cake_lock_options_t options = {
        .size = sizeof options, .lease_ms = LEASE_MS, .wait_ms = wait_ms, .holder = {&holder, 1}, .lost = count_loss};
    options.arg = losses;
    return cake_lock_take(voting->nodes[id].registers, "job", &options, lock);
}

static void a_lock_is_kept_until_it_is_released(void **state)
{
    voting_t voting = {0};
    cake_lock_t *first, *second;
    cake_doc_t *holder;
    int losses = 0;
    voting_open(&voting, 4);
    assert_int_equal(cake_lock_holder(voting.nodes[2].registers, "job", 0, 500, &holder), CAKE_ENOTFOUND);
    assert_int_equal(take(&voting, 4, 0, &losses, &first), 0);
    const uint64_t token = cake_lock_token(first);
    crash(&voting, 1);
    assert_int_equal(take(&voting, 2, 0, &losses, &second), CAKE_ECONFLICT);
    assert_int_equal(take(&voting, 2, 5 * LEASE_MS, &losses, &second), CAKE_ECONFLICT);
    assert_true(cake_lock_is_held(first));
    assert_int_equal(cake_lock_holder(voting.nodes[3].registers, "job", 0, 500, &holder), 0);
    assert_string_equal(cake_doc_value(holder).data, "4");
    assert_int_equal(cake_doc_timestamp(holder), token);
    cake_doc_free(holder);
    assert_int_equal(cake_lock_release(first), 0);
    assert_int_equal(take(&voting, 2, 0, &losses, &second), 0);
    assert_true(cake_lock_token(second) > token);
    assert_int_equal(losses, 0);
    voting_close(&voting); /* frees the second */
}

static void who_is_cut_off_knows_it_before_the_next_has_the_lock(void **state)
{
    voting_t voting = {0};
    cake_lock_t *first, *second;
    int losses = 0;
    voting_open(&voting, 3);
    assert_int_equal(take(&voting, 1, 0, &losses, &first), 0);
    cake__host_jump_clock(voting.cluster.members[2].host, 3600000);
    pass_ms(&voting, LEASE_MS / 3 + 50);
    cluster_cut_off(&voting.cluster, 1, true);
    const uint64_t cut_ms = now_ms(&voting);
    assert_int_equal(take(&voting, 2, CAKE_NO_TIMEOUT, &losses, &second), 0);
    assert_in_range(now_ms(&voting) - cut_ms, LEASE_MS, LEASE_MS + LEASE_MS / 10 + 500);
    assert_int_equal(losses, 1);
    assert_false(cake_lock_is_held(first));
    assert_true(cake_lock_token(second) > cake_lock_token(first));
    cluster_cut_off(&voting.cluster, 1, false);
    pass_ms(&voting, 20000);
    assert_int_equal(cake_lock_release(first), CAKE_ECONFLICT);
    assert_true(cake_lock_is_held(second));
    assert_int_equal(cake_lock_release(second), 0);
    assert_int_equal(losses, 1);
    voting_close(&voting);
}

static void who_was_paused_has_lost_it_when_it_wakes(void **state)
{
    voting_t voting = {0};
    cake_lock_t *first, *second;
    int losses = 0;
    voting_open(&voting, 3);
    assert_int_equal(take(&voting, 3, 0, &losses, &first), 0);
    cake__host_pause(voting.cluster.members[3].host);
    assert_int_equal(take(&voting, 1, 2 * LEASE_MS, &losses, &second), 0);
    assert_false(cake_lock_is_held(first));
    cake__host_resume(voting.cluster.members[3].host);
    pass_ms(&voting, 2 * LEASE_MS);
    assert_int_equal(losses, 1);
    assert_true(cake_lock_is_held(second) && !cake_lock_is_held(first));
    voting_close(&voting);
}

static void a_taker_waits_for_the_first_acceptors(void **state)
{
    voting_t voting = {0};
    cake_lock_t *lock;
    int losses = 0;
    voting_begin(&voting, 3, NULL);
    const cake_lock_options_t short_lease = {.size = sizeof short_lease, .lease_ms = CAKE_LOCK_LEASE_MIN_MS - 1};
    assert_int_equal(cake_lock_take(voting.nodes[1].registers, "job", &short_lease, &lock), CAKE_EINVAL);
    assert_int_equal(cake_lock_take(voting.nodes[1].registers, "", NULL, &lock), CAKE_EINVAL);
    assert_int_equal(take(&voting, 1, PATIENCE_MS, &losses, &lock), 0);
    assert_true(cake_lock_is_held(lock));
    voting_close(&voting);
}

static void heal(void *world)
{
    cake__world_heal(world);
}

static void a_lock_that_ended_on_its_way_is_taken_again(void **state)
{
    voting_t voting = {0};
    cake_lock_t *lock;
    const cake_lock_options_t options = {.size = sizeof options, .lease_ms = CAKE_LOCK_LEASE_MIN_MS, .wait_ms = 20000};
    voting_open(&voting, 4);
    cake__world_t *world = voting.cluster.world;
    for (uint32_t id = 1; id <= 3; id++)
        cake__world_slow_link(world, 4, id, 2 * options.lease_ms * CAKE_NS_PER_MS);
    cake__world_at(world, (now_ms(&voting) + 2000) * CAKE_NS_PER_MS, heal, world);
    assert_int_equal(cake_lock_take(voting.nodes[4].registers, "job", &options, &lock), 0);
    assert_true(cake_lock_is_held(lock));
    voting_close(&voting);
}

static void who_may_have_taken_it_is_not_told_that_nothing_has_changed(void **state)
{
    voting_t voting = {0};
    cake_lock_t *lock;
    cake_doc_t *holder;
    const cake_lock_options_t options = {.size = sizeof options, .lease_ms = 60000, .wait_ms = 10000};
    voting_open(&voting, 4);
    for (uint32_t id = 1; id <= 3; id++)
        cake__world_cut(voting.cluster.world, id, 4, true);
    const int err = cake_lock_take(voting.nodes[4].registers, "job", &options, &lock);
    assert_int_equal(cake_lock_holder(voting.nodes[1].registers, "job", 0, 0, &holder), 0);
    cake_doc_free(holder);
    assert_int_equal(err, CAKE_EUNCERTAIN);
    voting_close(&voting);
}

/* The acceptor that is asked in this place to propose for the lock. */
static int proposer(voting_t *voting, unsigned rank)
{
    const cake__configuration_t *configuration = cake__configuration(voting->nodes[1].registers);
    unsigned voter = 0;
    while (cake__proposer_rank(configuration, cake__slice(CAKE_LOCKS "\0job", sizeof CAKE_LOCKS + 3), voter) != rank)
        voter++;
    return configuration->voters[voter].node_id;
}

/* The first renewal gets to one disk only, and the second to the two others. Then the first comes again, by a slow way:
 * that acceptor must not count its lease from when it first saw it. */
static void a_renewal_that_is_late_does_not_shorten_the_next(void **state)
{
    voting_t voting = {0};
    cake_lock_t *first, *second;
    const cake_lock_options_t options = {.size = sizeof options, .lease_ms = 6000, .wait_ms = 20000};
    voting_open(&voting, 4);
    const int slow = proposer(&voting, 0), other = proposer(&voting, 1), early = proposer(&voting, 2);
    assert_int_equal(cake_lock_holder(voting.nodes[4].registers, "job", 0, 0, &(cake_doc_t *){NULL}), CAKE_ENOTFOUND);
    assert_int_equal(cake_lock_take(voting.nodes[4].registers, "job", &options, &first), 0);
    pass_ms(&voting, 1900);
    cake__world_slow_link(voting.cluster.world, 4, (uint32_t)slow, 3000 * CAKE_NS_PER_MS);
    voting.nodes[slow].refusing.err = voting.nodes[other].refusing.err = CAKE_ENOSPC;
    pass_ms(&voting, 2200);
    voting.nodes[slow].refusing.err = voting.nodes[other].refusing.err = 0;
    voting.nodes[early].refusing.err = CAKE_ENOSPC;
    cake__host_pause(voting.cluster.members[early].host);
    pass_ms(&voting, 800);
    cake__host_resume(voting.cluster.members[early].host);
    pass_ms(&voting, 700);
    voting.nodes[early].refusing.err = 0;
    cluster_cut_off(&voting.cluster, 4, true);
    pass_ms(&voting, 1000);
    assert_true(cake_lock_is_held(first));
    assert_int_equal(cake_lock_take(voting.nodes[other].registers, "job", &options, &second), 0);
    assert_false(cake_lock_is_held(first));
    voting_close(&voting);
}

/* What a node has deleted while its clock was ahead is newer than any id that the others can make. */
static void a_clock_that_was_ahead_keeps_nobody_from_a_lock(void **state)
{
    voting_t voting = {0};
    cake_lock_t *lock;
    uint64_t version;
    int losses = 0;
    voting_open(&voting, 4);
    cake__host_jump_clock(voting.cluster.members[4].host, 3600000);
    assert_int_equal(put_if(&voting, 4, "other", "x", 0, &version), 0);
    assert_int_equal(cake_register_del_if(voting.nodes[4].registers, "ks", cake_key_str("other"), version), 0);
    cake__host_jump_clock(voting.cluster.members[4].host, -3600000);
    pass_ms(&voting, 11000);
    for (int id = 1; id <= 4; id++) {
        assert_int_equal(take(&voting, id, 0, &losses, &lock), 0);
        assert_int_equal(cake_lock_release(lock), 0);
    }
    voting_close(&voting);
}

typedef struct {
    voting_t *voting;
    uint64_t at_ns;
} cancellation_t;

static bool is_canceled(void *arg)
{
    const cancellation_t *cancellation = arg;
    return cake__world_now_ns(cancellation->voting->cluster.world) >= cancellation->at_ns;
}

/* Node 4 waits for the lock without a timeout, and the wait is canceled after delay_ns. */
static int take_and_cancel(voting_t *voting, uint64_t delay_ns)
{
    cancellation_t cancellation = {voting, cake__world_now_ns(voting->cluster.world) + delay_ns};
    const cake_lock_options_t options = {.size = sizeof options,
                                         .lease_ms = 60000,
                                         .wait_ms = CAKE_NO_TIMEOUT,
                                         .is_canceled = is_canceled,
                                         .arg = &cancellation};
    cake_lock_t *lock;
    const int err = cake_lock_take(voting->nodes[4].registers, "job", &options, &lock);
    assert_null(lock);
    return err;
}

static void a_wait_ends_soon_after_its_cancellation(void **state)
{
    voting_t voting = {0};
    cake_lock_t *lock;
    int losses = 0;
    voting_open(&voting, 4);
    assert_int_equal(take(&voting, 1, 0, &losses, &lock), 0);
    uint64_t started_ms = now_ms(&voting);
    assert_int_equal(take_and_cancel(&voting, 5000 * CAKE_NS_PER_MS), CAKE_ECANCELED);
    assert_in_range(now_ms(&voting) - started_ms, 5000, 5101);
    assert_true(cake_lock_is_held(lock));

    cluster_cut_off(&voting.cluster, 4, true);
    pass_ms(&voting, 20000);
    started_ms = now_ms(&voting);
    assert_int_equal(take_and_cancel(&voting, 5000 * CAKE_NS_PER_MS), CAKE_ECANCELED);
    assert_in_range(now_ms(&voting) - started_ms, 5000, 5101);
    voting_close(&voting);
}

static void a_lock_that_arrives_after_the_cancellation_is_released(void **state)
{
    voting_t voting = {0};
    cake_doc_t *holder;
    voting_open(&voting, 4);
    assert_int_equal(take_and_cancel(&voting, 0), CAKE_ECANCELED);
    assert_int_equal(state_of(&voting, 4).changes, 0);
    for (uint32_t id = 1; id <= 3; id++)
        cake__world_slow_link(voting.cluster.world, 4, id, 300 * CAKE_NS_PER_MS);
    assert_int_equal(take_and_cancel(&voting, 150 * CAKE_NS_PER_MS), CAKE_ECANCELED);
    assert_int_equal(state_of(&voting, 4).changes, 2);
    assert_int_equal(cake_lock_holder(voting.nodes[1].registers, "job", 0, 0, &holder), CAKE_ENOTFOUND);
    voting_close(&voting);
}

static void a_cancellation_does_not_hide_an_unknown_outcome(void **state)
{
    voting_t voting = {0};
    voting_open(&voting, 4);
    for (uint32_t id = 1; id <= 3; id++)
        cake__world_cut(voting.cluster.world, id, 4, true);
    assert_int_equal(take_and_cancel(&voting, 150 * CAKE_NS_PER_MS), CAKE_EUNCERTAIN);
    voting_close(&voting);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_lock_is_kept_until_it_is_released),
        cmocka_unit_test(who_is_cut_off_knows_it_before_the_next_has_the_lock),
        cmocka_unit_test(who_was_paused_has_lost_it_when_it_wakes),
        cmocka_unit_test(a_taker_waits_for_the_first_acceptors),
        cmocka_unit_test(a_lock_that_ended_on_its_way_is_taken_again),
        cmocka_unit_test(who_may_have_taken_it_is_not_told_that_nothing_has_changed),
        cmocka_unit_test(a_renewal_that_is_late_does_not_shorten_the_next),
        cmocka_unit_test(a_clock_that_was_ahead_keeps_nobody_from_a_lock),
        cmocka_unit_test(a_wait_ends_soon_after_its_cancellation),
        cmocka_unit_test(a_lock_that_arrives_after_the_cancellation_is_released),
        cmocka_unit_test(a_cancellation_does_not_hide_an_unknown_outcome),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
