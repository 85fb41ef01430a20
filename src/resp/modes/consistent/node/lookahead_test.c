/* These tests check that a mixed pipeline needs one log entry, and has the replies of its single commands.
 * ctest: no-tsan: the simulated cluster has no threads */
#include "resp/server/scene_test.h"
#include "node/features.h"
#include "resp/modes/consistent/site_test.h"

#define REPEATS       20
#define PONG          "+PONG\r\n"
#define INVALIDATE(k) ">2\r\n$10\r\ninvalidate\r\n*1\r\n$1\r\n" k "\r\n"

/* Node 1 leads, and both clients use node 2. */
typedef struct {
    site_t site;
    client_t client, other;
} mixed_t;

static int open_mixed(void **state)
{
    mixed_t *mixed = *state = calloc(1, sizeof *mixed);
    open_led_site(&mixed->site);
    client_open(&mixed->client, &mixed->site.test.voting.cluster, 2);
    client_open(&mixed->other, &mixed->site.test.voting.cluster, 2);
    assert_answer(&mixed->client, "SET session 1", OK);
    wait_ms(&mixed->site.test, 1000);
    return 0;
}

static int close_mixed(void **state)
{
    mixed_t *mixed = *state;
    client_close(&mixed->client);
    client_close(&mixed->other);
    test_close(&mixed->site.test);
    free(mixed);
    return 0;
}

/* The node receives the lines together, unlike those of assert_answer. */
static void assert_pipeline(client_t *client, const char *commands, const char *replies)
{
    char lines[256];
    (void)snprintf(lines, sizeof lines, "%s\r\n", commands);
    say(client, lines);
    assert_heard(client, replies);
}

static uint64_t count_entries(const mixed_t *mixed)
{
    return redis_group_on(&mixed->site, 1)->replica->raft.log.last;
}

/* Returns the number of log entries that the repeated commands need. */
static uint64_t repeat(mixed_t *mixed, const char *commands, const char *replies)
{
    const uint64_t before = count_entries(mixed);
    cake__buf_t expected = {.alloc = &cake__libc_alloc};
    for (int i = 0; i < REPEATS; i++)
        cake__put_bytes(&expected, replies, strlen(replies));
    cake__put_u8(&expected, 0);
    say_often(&mixed->client, commands, REPEATS);
    assert_heard(&mixed->client, (const char *)expected.data);
    cake__buf_free(&expected);
    return count_entries(mixed) - before;
}

static void track(mixed_t *mixed, const char *command)
{
    assert_contains(&mixed->client, "HELLO 3", "proto");
    assert_pipeline(&mixed->client, command, OK);
}

static void transactions_and_local_commands_share_an_entry(void **state)
{
    assert_int_equal(repeat(*state, "MULTI\r\nSET a 1\r\nPING\r\nEXEC\r\n", OK QUEUED QUEUED "*2\r\n" OK PONG), 1);
    assert_int_equal(repeat(*state, "SET a 1\r\nPING\r\nECHO x\r\n", OK PONG "$1\r\nx\r\n"), 1);
    assert_int_equal(repeat(*state, "DEL a\r\nPING\r\nMULTI\r\nINCR a\r\nBLPOP none 0\r\nEXEC\r\nGET a\r\n",
                            ":1\r\n" PONG OK QUEUED QUEUED "*2\r\n:1\r\n*-1\r\n$1\r\n1\r\n"),
                     1);
}

static void a_transaction_that_the_session_rejects_does_not_run(void **state)
{
    static const char *const faults[] = {"GET", "NOSUCH", "XGROUP NOSUCH a", "MULTI", "WATCH a", "DISCARD"};
    mixed_t *mixed = *state;
    for (size_t i = 0; i < CAKE_COUNT_OF(faults); i++) {
        char commands[128];
        (void)snprintf(commands, sizeof commands, "SET b 1\r\nMULTI\r\nINCR a\r\n%s\r\nEXEC\r\nSET b 2", faults[i]);
        assert_contains(&mixed->client, commands, "-E");
        wait_ms(&mixed->site.test, 100);
        cake__buf_clear(&mixed->client.in);
        assert_answer(&mixed->other, "MGET a b", "*2\r\n" NIL "$1\r\n2\r\n");
    }
}

static void the_rights_of_the_user_apply_before_the_item_is_sent(void **state)
{
    mixed_t *mixed = *state;
    assert_answer(&mixed->other, "ACL SETUSER clerk on >secret ~a ~b +@all -ping", OK);
    assert_pipeline(&mixed->client, "AUTH clerk secret", OK);
    assert_pipeline(&mixed->client, "SET b 1\r\nMULTI\r\nINCR a\r\nINCR c\r\nEXEC\r\nEXISTS a\r\nPING\r\nEXISTS a",
                    OK OK QUEUED "-NOPERM User clerk has no permissions to access the 'c' key\r\n"
                                 "-EXECABORT Transaction discarded because of previous errors.\r\n:0\r\n"
                                 "-NOPERM User clerk has no permissions to run the 'ping' command\r\n:0\r\n");
}

static void a_transaction_keeps_its_watches_and_its_database(void **state)
{
    mixed_t *mixed = *state;
    assert_pipeline(&mixed->client, "WATCH a", OK);
    assert_pipeline(&mixed->client, "SET a 1\r\nMULTI\r\nINCR a\r\nEXEC\r\nGET a", OK OK QUEUED "*-1\r\n$1\r\n1\r\n");
    assert_pipeline(&mixed->client, "SET a 1\r\nMULTI\r\nINCR a\r\nCLIENT SETNAME n\r\nEXEC\r\nCLIENT GETNAME",
                    OK OK QUEUED QUEUED "*2\r\n:2\r\n" OK "$1\r\nn\r\n");
}

static void every_unit_of_a_failed_item_gets_one_error(void **state)
{
    mixed_t *mixed = *state;
    size_t errors = 0;
    cluster_cut_off(&mixed->site.test.voting.cluster, 2, true);
    say(&mixed->client, "MULTI\r\nINCR a\r\nINCR a\r\nEXEC\r\nECHO x\r\nINCR a\r\nMULTI\r\nINCR a\r\nEXEC\r\n");
    wait_ms(&mixed->site.test, 11000);
    cake__put_u8(&mixed->client.in, 0);
    for (const char *at = (const char *)mixed->client.in.data; (at = strstr(at, "\n-UNCERTAIN ")) != NULL; at++)
        errors++;
    assert_int_equal(errors, 3);
}

static void a_pop_after_a_transaction_leaves_the_element_to_a_blocked_client(void **state)
{
    mixed_t *mixed = *state;
    say(&mixed->other, "BLPOP jobs 0\r\n");
    wait_ms(&mixed->site.test, 100);
    say(&mixed->client, "MULTI\r\nRPUSH jobs a\r\nEXEC\r\nPING\r\nLPOP jobs\r\n");
    assert_heard(&mixed->client, OK QUEUED "*1\r\n:1\r\n" PONG NIL);
    assert_heard(&mixed->other, "*2\r\n$4\r\njobs\r\n$1\r\na\r\n");
}

static void client_unblock_ignores_a_blocking_command_in_a_transaction(void **state)
{
    mixed_t *mixed = *state;
    char unblock[64];
    say(&mixed->client, "CLIENT ID\r\n");
    assert_true(client_wait(&mixed->client, has_line));
    (void)snprintf(unblock, sizeof unblock, "CLIENT UNBLOCK %.*s", (int)mixed->client.in.len - 3,
                   (const char *)mixed->client.in.data + 1);
    cake__buf_clear(&mixed->client.in);
    cake__world_slow_link(mixed->site.test.voting.cluster.world, 2, 1, 100 * CAKE_NS_PER_MS);
    say(&mixed->client, "INCR a\r\nMULTI\r\nBLPOP jobs 0\r\nEXEC\r\n");
    wait_ms(&mixed->site.test, 10);
    assert_answer(&mixed->other, unblock, ":0\r\n");
    assert_heard(&mixed->client, ":1\r\n" OK QUEUED "*1\r\n*-1\r\n");
    say(&mixed->client, "MULTI\r\nINCR a\r\nEXEC\r\nBLPOP jobs 0\r\n");
    wait_ms(&mixed->site.test, 10);
    assert_answer(&mixed->other, unblock, ":1\r\n");
    assert_heard(&mixed->client, OK QUEUED "*1\r\n:2\r\n*-1\r\n");
}

/* ---- Caching clients --------------------------------------------------------------------------------------------- */

static void the_commands_of_a_caching_client_share_an_entry(void **state)
{
    mixed_t *mixed = *state;
    track(mixed, "CLIENT TRACKING ON OPTIN");
    assert_int_equal(repeat(mixed, "SET a 1\r\nPING\r\nEXISTS b\r\n", OK PONG ":0\r\n"), 1);
    assert_answer(&mixed->other, "SET b 1", OK);
    assert_int_equal(
        repeat(mixed, "SET a 1\r\nCLIENT CACHING YES\r\nMULTI\r\nEXISTS c\r\nEXEC\r\n", OK OK OK QUEUED "*1\r\n:0\r\n"),
        1);
    assert_answer(&mixed->other, "SET c 1", OK);
    assert_heard(&mixed->client, INVALIDATE("c"));
}

/* An older leader would not report whether an item with cached reads has effects. */
static void a_caching_client_sends_single_commands_to_an_older_cluster(void **state)
{
    mixed_t *mixed = *state;
    track(mixed, "CLIENT TRACKING ON");
    server_on(&mixed->site, 2)->store->node->version.features &= ~(UINT64_C(1) << CAKE__FEATURE_PIPELINES);
    assert_int_equal(repeat(mixed, "SET a 1\r\nEXISTS b\r\n", OK ":0\r\n"), REPEATS);
}

/* Node 2 receives the reply long before it applies the write. */
static void a_write_beside_a_cached_read_is_acknowledged_with_its_invalidation(void **state)
{
    mixed_t *mixed = *state;
    track(mixed, "CLIENT TRACKING ON");
    assert_pipeline(&mixed->client, "EXISTS a", ":0\r\n");
    cake__group_replica_t *replica = redis_group_on(&mixed->site, 2)->replica;
    replica->phase = CAKE__MACHINE_BUSY;
    replica->phase_ns = CAKE_NEVER;
    say(&mixed->client, "EXISTS b\r\nSET a 1\r\n");
    wait_ms(&mixed->site.test, 100);
    assert_int_equal(mixed->client.in.len, 0);
    replica->phase = CAKE__MACHINE_IDLE;
    assert_answer(&mixed->other, "SET other 1", OK);
    wait_ms(&mixed->site.test, 100);
    cake__put_u8(&mixed->client.in, 0);
    assert_non_null(strstr((const char *)mixed->client.in.data, INVALIDATE("a")));
}

static void a_ping_follows_the_invalidations_of_its_item(void **state)
{
    mixed_t *mixed = *state;
    track(mixed, "CLIENT TRACKING ON");
    assert_pipeline(&mixed->client, "EXISTS a", ":0\r\n");
    assert_pipeline(&mixed->client, "SET a 1\r\nPING\r\nSET b 1", OK INVALIDATE("a") PONG OK);
    assert_pipeline(&mixed->client, "EXISTS c\r\nSET c 1\r\nPING\r\nEXISTS d",
                    ":0\r\n" OK INVALIDATE("c") PONG ":0\r\n");
    assert_pipeline(&mixed->client, "EXISTS e\r\nSET b 2\r\nPING\r\nEXISTS f", ":0\r\n" OK PONG ":0\r\n");
    assert_pipeline(&mixed->client, "PING", PONG);
}

static void a_key_that_is_read_before_a_blocked_command_is_tracked(void **state)
{
    mixed_t *mixed = *state;
    track(mixed, "CLIENT TRACKING ON");
    assert_pipeline(&mixed->client, "EXISTS a\r\nBLPOP jobs 0", ":0\r\n");
    assert_answer(&mixed->other, "SET a 1", OK);
    assert_heard(&mixed->client, INVALIDATE("a"));
}

#define MIXED(test) cmocka_unit_test_setup_teardown(test, open_mixed, close_mixed)

int main(void)
{
    const struct CMUnitTest tests[] = {
        MIXED(transactions_and_local_commands_share_an_entry),
        MIXED(a_transaction_that_the_session_rejects_does_not_run),
        MIXED(the_rights_of_the_user_apply_before_the_item_is_sent),
        MIXED(a_transaction_keeps_its_watches_and_its_database),
        MIXED(every_unit_of_a_failed_item_gets_one_error),
        MIXED(a_pop_after_a_transaction_leaves_the_element_to_a_blocked_client),
        MIXED(client_unblock_ignores_a_blocking_command_in_a_transaction),
        MIXED(the_commands_of_a_caching_client_share_an_entry),
        MIXED(a_caching_client_sends_single_commands_to_an_older_cluster),
        MIXED(a_write_beside_a_cached_read_is_acknowledged_with_its_invalidation),
        MIXED(a_ping_follows_the_invalidations_of_its_item),
        MIXED(a_key_that_is_read_before_a_blocked_command_is_tracked),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
