/* These tests check that a confirmation is bound to the listing of its losses.
 * ctest: no-tsan: the simulated cluster has no threads */
#include "cluster/operations/recover_test.h"
#include "node/identity.h"

static uint32_t token_of(const recovery_run_t *listing)
{
    static const char label[] = "The token of this listing is ";
    const char *text = strstr(listing->outcome.message, label);
    assert_non_null(text);
    return (uint32_t)strtoul(text + strlen(label), NULL, 16);
}

static recovery_run_t confirm_token(test_cluster_t *test, int id, uint32_t token, int err, const char *text)
{
    const cake_cluster_operation_t operation = {sizeof operation, CAKE_CLUSTER_RECOVER, .confirm = true,
                                                .token = token};
    recovery_run_t run = {.err = 1};
    assert_int_equal(cake_cluster_operate_async(node_of(test, id), &operation, keep_outcome, &run), 0);
    assert_outcome(test, &run, err, text);
    return run;
}

/* Node 3 prints the listing, and then fails itself. */
static void a_confirmation_accepts_no_loss_that_was_not_listed(void **state)
{
    test_cluster_t test = {0};
    open_with_data(&test, 6);
    crash_nodes(&test, 4, 6);
    recover(&test, 3, false, 0, CAKE_ECONFLICT, "would be removed: 4, 5, 6.");
    wait_ms(&test, 2000);
    crash_node(&test, 3);
    const recovery_run_t refusal = recover(&test, 1, true, 0, CAKE_ECONFLICT, "The confirmation is refused");
    assert_true(refusal.outcome.needs_confirm);
    assert_non_null(strstr(refusal.outcome.message, "would be removed: 3, 4, 5, 6."));
    assert_int_equal(cake__identity(node_of(&test, 1))->era, 0);

    restart_node(&test, 3);
    wait_ms(&test, SETTLE_MS);
    recover(&test, 2, true, 0, 0, "only with an empty data directory: 4, 5, 6.");
    wait_ms(&test, 2000);
    crash_nodes(&test, 2, 3);
    recover(&test, 1, true, 0, 0, "only with an empty data directory: 2, 3.");
    test_close(&test);
}

static void a_token_outlasts_its_listing(void **state)
{
    test_cluster_t test = {0};
    open_with_data(&test, 4);
    crash_nodes(&test, 3, 4);
    const recovery_run_t listing = recover(&test, 2, false, 0, CAKE_ECONFLICT, "would be removed: 3, 4.");
    crash_nodes(&test, 1, 2);
    restart_node(&test, 1);
    wait_ms(&test, DEATH_MS);
    confirm_token(&test, 1, token_of(&listing), CAKE_ECONFLICT, "would be removed: 2, 3, 4.");
    restart_node(&test, 2);
    wait_ms(&test, DEATH_MS);
    confirm_token(&test, 1, token_of(&listing), 0, "only with an empty data directory: 3, 4.");
    test_close(&test);
}

/* The same node would continue the group, but its log has lost the last write since the listing. */
static void a_confirmation_accepts_no_shorter_log(void **state)
{
    test_cluster_t test = {0};
    open_with_data(&test, 3);
    add_until(&test, 1, count_on(&test, 1) + 3);
    wait_ms(&test, 1000);
    crash_nodes(&test, 2, 3);
    const recovery_run_t listing = recover(&test, 1, false, 0, CAKE_ECONFLICT, "would continue from node 1");
    const cake__raft_log_t *log = &group_on(&test, 1, "g")->replica->raft.log;
    const uint64_t row = cake__raft_log_at(log, log->last)->row;
    crash_node(&test, 1);
    erase_log_row(&test, 1, row);
    restart_node(&test, 1);
    wait_ms(&test, SETTLE_MS);
    confirm_token(&test, 1, token_of(&listing), CAKE_ECONFLICT, "The confirmation is refused");
    test_close(&test);
}

static void a_listing_counts_the_entries_after_a_gap(void **state)
{
    test_cluster_t test = {0};
    open_with_data(&test, 3);
    add_until(&test, 1, count_on(&test, 1) + 5);
    wait_ms(&test, 1000);
    const cake__raft_log_t *log = &group_on(&test, 1, "g")->replica->raft.log;
    const uint64_t row = cake__raft_log_at(log, log->last - 3)->row;
    crash_nodes(&test, 1, 3);
    erase_log_row(&test, 1, row);
    restart_node(&test, 1);
    wait_ms(&test, DEATH_MS);
    recover(&test, 1, false, 0, CAKE_ECONFLICT, "At least 4 entries would be lost");
    test_close(&test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_confirmation_accepts_no_loss_that_was_not_listed),
        cmocka_unit_test(a_token_outlasts_its_listing),
        cmocka_unit_test(a_confirmation_accepts_no_shorter_log),
        cmocka_unit_test(a_listing_counts_the_entries_after_a_gap),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
