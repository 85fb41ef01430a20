/* These tests check that errors are true, and what happens to the commands of clients that have gone.
 * ctest: no-tsan: the simulated cluster has no threads */
#include "resp/server/scene_test.h"
#include "resp/modes/consistent/node/forward.h"
#include "resp/modes/consistent/site_test.h"

#include <datacake/consistent.h>

/* Node 1 leads. The index of each array is the node ID. */
typedef struct {
    site_t base;
    client_t clients[NODES + 1];
} forward_site_t;

static cluster_t *cluster_of(forward_site_t *site)
{
    return &site->base.test.voting.cluster;
}

static int open_clients(void **state)
{
    forward_site_t *site = *state = calloc(1, sizeof *site);
    open_site(&site->base);
    for (int id = 1; id <= NODES; id++) {
        client_open(&site->clients[id], cluster_of(site), id);
        assert_answer(&site->clients[id], "SET session 1", OK);
    }
    wait_ms(&site->base.test, 5000);
    lead_from(&site->base, 1);
    wait_ms(&site->base.test, 1000);
    return 0;
}

static int close_clients(void **state)
{
    forward_site_t *site = *state;
    for (int id = 1; id <= NODES; id++)
        client_close(&site->clients[id]);
    test_close(&site->base.test);
    free(site);
    return 0;
}

static void send_and_close(forward_site_t *site, int id, const char *commands)
{
    client_t client;
    client_open(&client, cluster_of(site), id);
    say(&client, commands);
    wait_ms(&site->base.test, 5);
    client_close(&client);
}

/* While the followers cannot write, the leader keeps leading, but commits nothing. */
static void stall_followers(forward_site_t *site, bool is_stalled)
{
    site->base.test.nodes[2].wal.refusing.err = site->base.test.nodes[3].wal.refusing.err = is_stalled ? CAKE_EIO : 0;
}

static void heal(forward_site_t *site, int id)
{
    cluster_cut_off(cluster_of(site), id, false);
    wait_ms(&site->base.test, 15000);
}

/* ---- Errors ------------------------------------------------------------------------------------------------------ */

/* Sends the commands through the leader while it is being cut off, and returns whether the last reply has the code. */
static bool fails_with(forward_site_t *site, const char *commands, const char *code)
{
    client_t *client = &site->clients[1];
    cluster_cut_off(cluster_of(site), 1, true);
    say(client, commands);
    wait_ms(&site->base.test, 11000);
    heal(site, 1);
    cake__put_u8(&client->in, 0);
    const bool has_code = strstr((const char *)client->in.data, code) != NULL;
    cake__buf_clear(&client->in);
    lead_from(&site->base, 1);
    return has_code;
}

static void a_sent_command_is_uncertain_unless_it_has_no_effects(void **state)
{
    static const char *const with_effects[] = {"EVAL_RO \"return redis.call('PUBLISH','c','m')\" 0\r\n",
                                               "FCALL_RO f 0\r\n",
                                               "SCRIPT FLUSH\r\n",
                                               "GEORADIUS g 0 0 1 km STORE h\r\n",
                                               "MULTI\r\nCONFIG SET maxmemory 1gb\r\nGET k\r\nEXEC\r\n",
                                               "MULTI\r\nSCRIPT LOAD return\r\nEXEC\r\n"};
    static const char *const without_effects[] = {"GET k\r\n", "WATCH k\r\n", "MULTI\r\nGET k\r\nPING\r\nEXEC\r\n"};
    for (size_t i = 0; i < CAKE_COUNT_OF(with_effects); i++)
        assert_true(fails_with(*state, with_effects[i], "-UNCERTAIN "));
    for (size_t i = 0; i < CAKE_COUNT_OF(without_effects); i++)
        assert_true(fails_with(*state, without_effects[i], "-NOREPLICAS "));
}

/* SELECT ends an item. A command that arrives after the errors gets its full time again. */
static void the_items_of_a_pipeline_do_not_time_out_one_after_the_other(void **state)
{
    forward_site_t *site = *state;
    client_t *client = &site->clients[3];
    size_t errors = 0;
    cluster_cut_off(cluster_of(site), 3, true);
    wait_ms(&site->base.test, 3000);
    say(client, "SET k v\r\nSELECT 0\r\nSET k v\r\nSELECT 0\r\nSET k v\r\n");
    wait_ms(&site->base.test, 13000);
    for (size_t i = 0; i < client->in.len; i++)
        errors += client->in.data[i] == '-';
    assert_int_equal(errors, 3);
    cake__buf_clear(&client->in);
    say(client, "INCR k\r\n");
    wait_ms(&site->base.test, 3000);
    heal(site, 3);
    assert_heard(client, ":1\r\n");
}

static void a_write_that_was_never_sent_has_not_run(void **state)
{
    forward_site_t *site = *state;
    cluster_cut_off(cluster_of(site), 3, true);
    wait_ms(&site->base.test, 3000);
    assert_contains(&site->clients[3], "SET k v", "-NOREPLICAS ");
    heal(site, 3);
    assert_answer(&site->clients[3], "GET k", NIL);
}

static void an_outcome_that_fits_into_no_entry_fails_and_changes_nothing(void **state)
{
    forward_site_t *site = *state;
    assert_answer(&site->clients[2], "SETRANGE first 60000 x\r\nSETRANGE second 60000 x", ":60001\r\n:60001\r\n");
    for (int id = 1; id <= NODES; id++)
        site->base.test.nodes[id].groups->peers->limits = cake__group_limits(4096);
    assert_contains(&site->clients[2], "EVAL \"redis.call('set', 'large', string.rep('x', 200000))\" 0", "-ERR ");
    assert_contains(&site->clients[1], "MGET first second", "-ERR ");
    assert_answer(&site->clients[2], "EXISTS large\r\nSET small 1", ":0\r\n" OK);
}

/* ---- Clients that have gone -------------------------------------------------------------------------------------- */

/* The commands have to wait behind the request of another client, and the transaction is an item of its own. */
static void a_healthy_node_runs_the_commands_of_a_closed_connection(void **state)
{
    forward_site_t *site = *state;
    stall_followers(site, true);
    say(&site->clients[1], "INCR n\r\n");
    send_and_close(site, 1, "CLIENT REPLY OFF\r\nINCR n\r\nINCR n\r\nMULTI\r\nINCR n\r\nEXEC\r\n");
    stall_followers(site, false);
    wait_ms(&site->base.test, 2000);
    assert_answer(&site->clients[2], "GET n", "$1\r\n4\r\n");
}

static void a_node_that_is_cut_off_drops_the_commands_of_a_closed_connection(void **state)
{
    forward_site_t *site = *state;
    cluster_cut_off(cluster_of(site), 3, true);
    wait_ms(&site->base.test, 2500);
    say(&site->clients[3], "INCR patient\r\n");
    send_and_close(site, 3, "BRPOP jobs 1\r\nMULTI\r\nRPOP jobs\r\nEXEC\r\n");
    assert_answer(&site->clients[1], "LPUSH jobs a b", ":2\r\n");
    wait_ms(&site->base.test, 300);
    assert_int_equal(server_on(&site->base, 3)->context.by_id.count, 1);
    heal(site, 3);
    assert_heard(&site->clients[3], ":1\r\n");
    assert_answer(&site->clients[1], "LLEN jobs", ":2\r\n");
}

static void commands_behind_a_stuck_request_are_dropped_with_their_successors(void **state)
{
    forward_site_t *site = *state;
    stall_followers(site, true);
    say(&site->clients[1], "LPUSH jobs a b\r\n");
    send_and_close(site, 1, "CLIENT REPLY OFF\r\nRPOP jobs\r\nCLIENT SETNAME a\r\nMULTI\r\nRPOP jobs\r\nEXEC\r\n");
    wait_ms(&site->base.test, 1100);
    stall_followers(site, false);
    assert_heard(&site->clients[1], ":2\r\n");
    wait_ms(&site->base.test, 2000);
    assert_answer(&site->clients[1], "LLEN jobs", ":2\r\n");
}

/* The leader has a request with the items of two clients when it is cut off. The next leader gets that request. */
static void a_resent_request_omits_the_commands_of_a_closed_connection(void **state)
{
    forward_site_t *site = *state;
    client_t worker, patient;
    client_open(&worker, cluster_of(site), 1);
    client_open(&patient, cluster_of(site), 1);
    stall_followers(site, true);
    say(&site->clients[1], "INCR first\r\n");
    wait_ms(&site->base.test, 5);
    say(&worker, "BRPOP jobs 0\r\n");
    wait_ms(&site->base.test, 5);
    say(&patient, "INCR patient\r\n");
    wait_ms(&site->base.test, 5);
    stall_followers(site, false);
    const cake__group_calls_t *calls = redis_group_on(&site->base, 1)->client.calls;
    while (calls->queues[CAKE__GROUP_EXECUTE].sent_count != 2)
        cake__world_run_for(cluster_of(site)->world, 10000);
    cluster_cut_off(cluster_of(site), 1, true);
    client_close(&worker);
    assert_answer(&site->clients[2], "LPUSH jobs a", ":1\r\n");
    wait_ms(&site->base.test, 2000);
    heal(site, 1);
    assert_heard(&patient, ":1\r\n");
    assert_answer(&site->clients[2], "LLEN jobs", ":1\r\n");
    client_close(&patient);
}

/* The timeout of the worker passes, and its last attempt waits briefly behind the push. */
static void a_blocked_command_of_a_closed_connection_is_not_repeated(void **state)
{
    forward_site_t *site = *state;
    client_t worker;
    client_open(&worker, cluster_of(site), 1);
    say(&worker, "BRPOP jobs 0.2\r\n");
    wait_ms(&site->base.test, 100);
    stall_followers(site, true);
    say(&site->clients[1], "LPUSH jobs a\r\n");
    wait_ms(&site->base.test, 200);
    client_close(&worker);
    wait_ms(&site->base.test, 5);
    stall_followers(site, false);
    assert_heard(&site->clients[1], ":1\r\n");
    wait_ms(&site->base.test, 2000);
    assert_answer(&site->clients[2], "LLEN jobs", ":1\r\n");
}

/* The first attempt of a pop waits behind the push when the socket of its worker times out. */
static void a_queued_blocking_pop_of_a_closed_connection_is_not_sent(void **state)
{
    forward_site_t *site = *state;
    stall_followers(site, true);
    say(&site->clients[1], "LPUSH jobs a b\r\n");
    wait_ms(&site->base.test, 5);
    send_and_close(site, 1, "BRPOP jobs 1\r\n");
    say(&site->clients[1], "BRPOP jobs 1\r\n");
    wait_ms(&site->base.test, 50);
    stall_followers(site, false);
    assert_heard(&site->clients[1], ":2\r\n*2\r\n$4\r\njobs\r\n$1\r\na\r\n");
    assert_answer(&site->clients[2], "LLEN jobs", ":1\r\n");
}

typedef struct {
    bool has_gone;
    int err;
} caller_t;

static bool has_caller_gone(void *caller)
{
    return ((const caller_t *)caller)->has_gone;
}

static void on_request_done(int err, cake_consistent_result_t *result, void *caller)
{
    ((caller_t *)caller)->err = err;
    cake_consistent_result_free(result);
}

static void on_batch_done(int err, cake_slice_t replies, void *caller)
{
    ((caller_t *)caller)->err = err;
}

static void start_calls(forward_site_t *site, const char *key, caller_t *caller)
{
    const cake_consistent_operation_t put = {CAKE_CONSISTENT_PUT, cake_slice_str(key), cake_slice_str("1")};
    const cake_consistent_request_t request = {sizeof request, .operations = &put, .operation_count = 1,
                                               .is_abandoned = has_caller_gone};
    const cake_slice_t words[] = {cake_slice_str("INCR"), cake_slice_str(key)};
    const cake_redis_command_t command = {words, CAKE_COUNT_OF(words)};
    const cake_redis_batch_t batch = {sizeof batch, .commands = &command, .count = 1, .is_abandoned = has_caller_gone};
    assert_int_equal(cake_consistent_async(site->base.redis[3], &request, on_request_done, caller), 0);
    assert_int_equal(cake_redis_run_async(site->base.redis[3], &batch, on_batch_done, caller), 0);
}

static void only_abandoned_requests_and_batches_are_dropped(void **state)
{
    forward_site_t *site = *state;
    caller_t gone = {.has_gone = true}, patient = {.err = CAKE_EINTERNAL};
    cluster_cut_off(cluster_of(site), 3, true);
    wait_ms(&site->base.test, 2500);
    start_calls(site, "gone", &gone);
    start_calls(site, "patient", &patient);
    wait_ms(&site->base.test, 1500);
    heal(site, 3);
    assert_int_equal(patient.err, 0);
    assert_answer(&site->clients[1], "MGET gone patient", "*2\r\n" NIL "$1\r\n2\r\n");
}

/* ---- Results that do not fit their command ----------------------------------------------------------------------- */

static bool has_result(void *session)
{
    return cake__forward_has_result(session);
}

/* Sends the commands through node 3, and stops the world before that node uses their result. */
static forward_t *await_result(forward_site_t *site, const char *commands)
{
    cake__world_t *world = cluster_of(site)->world;
    cake__session_t *session =
        CAKE_CONTAINER_OF(server_on(&site->base, 3)->context.sessions.next, cake__session_t, link);
    say(&site->clients[3], commands);
    assert_true(cake__world_run_until(world, has_result, session, cake__world_now_ns(world) + 1000 * CAKE_NS_PER_MS));
    return session->consistent->forward;
}

static void assert_uncertain(forward_site_t *site)
{
    client_t *client = &site->clients[3];
    wait_ms(&site->base.test, 100);
    cake__put_u8(&client->in, 0);
    assert_non_null(strstr((const char *)client->in.data, "-UNCERTAIN "));
    cake__buf_clear(&client->in);
    assert_answer(client, "GET session", "$1\r\n1\r\n");
}

static void a_missing_reply_does_not_block_an_ordinary_command(void **state)
{
    forward_t *forward = await_result(*state, "INCR k\r\n");
    (void)cake__get_string(&forward->replies, SIZE_MAX);
    assert_uncertain(*state);
}

/* The real gap has the offset 8 in the reply, and the offset 21 in the transaction. */
static void a_gap_must_lie_in_the_reply_and_name_a_local_command(void **state)
{
    static const uint64_t wrong_gaps[][2] = {{9, 21}, {8, 0}, {8, 22}, {8, 1000}};
    for (size_t i = 0; i < CAKE_COUNT_OF(wrong_gaps); i++) {
        uint8_t gap[sizeof wrong_gaps[i]];
        forward_t *forward = await_result(*state, "MULTI\r\nINCR k\r\nCLIENT GETNAME\r\nEXEC\r\n");
        cake__reader_t real = cake__reader(forward->result.gaps.data, forward->result.gaps.len);
        assert_int_equal(cake__get_u64(&real), 8);
        assert_int_equal(cake__get_u64(&real), 21);
        cake__store_le(gap, wrong_gaps[i][0], sizeof(uint64_t));
        cake__store_le(gap + sizeof(uint64_t), wrong_gaps[i][1], sizeof(uint64_t));
        forward->result.gaps = cake__slice(gap, sizeof gap);
        assert_uncertain(*state);
    }
}

#define ON_SITE(test) cmocka_unit_test_setup_teardown(test, open_clients, close_clients)

int main(void)
{
    const struct CMUnitTest tests[] = {
        ON_SITE(a_sent_command_is_uncertain_unless_it_has_no_effects),
        ON_SITE(a_write_that_was_never_sent_has_not_run),
        ON_SITE(the_items_of_a_pipeline_do_not_time_out_one_after_the_other),
        ON_SITE(an_outcome_that_fits_into_no_entry_fails_and_changes_nothing),
        ON_SITE(a_healthy_node_runs_the_commands_of_a_closed_connection),
        ON_SITE(a_node_that_is_cut_off_drops_the_commands_of_a_closed_connection),
        ON_SITE(commands_behind_a_stuck_request_are_dropped_with_their_successors),
        ON_SITE(a_resent_request_omits_the_commands_of_a_closed_connection),
        ON_SITE(a_blocked_command_of_a_closed_connection_is_not_repeated),
        ON_SITE(a_queued_blocking_pop_of_a_closed_connection_is_not_sent),
        ON_SITE(only_abandoned_requests_and_batches_are_dropped),
        ON_SITE(a_missing_reply_does_not_block_an_ordinary_command),
        ON_SITE(a_gap_must_lie_in_the_reply_and_name_a_local_command),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
