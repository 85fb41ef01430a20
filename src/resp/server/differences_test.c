/* These tests cover rare cases in which a consistent database has to behave like one Redis server.
 * ctest: no-tsan: the simulated cluster has no threads */
#include "resp/modes/consistent/site_test.h"
#include "resp/server/ids_test.h"
#include "resp/session/changes.h"

#define ROUNDS  50u
#define RAN     OK "*0\r\n"
#define ABORTED OK "*-1\r\n"

/* The watcher is on node 2, and the writer is on node 3. */
typedef struct {
    site_t site;
    client_t watcher, writer;
} pair_t;

static int open_pair(void **state)
{
    pair_t *pair = *state = calloc(1, sizeof *pair);
    open_led_site(&pair->site);
    client_open(&pair->watcher, &pair->site.test.voting.cluster, 2);
    client_open(&pair->writer, &pair->site.test.voting.cluster, 3);
    return 0;
}

static int close_pair(void **state)
{
    pair_t *pair = *state;
    client_close(&pair->watcher);
    client_close(&pair->writer);
    test_close(&pair->site.test);
    free(pair);
    return 0;
}

static void assert_watch(pair_t *pair, const char *commands, const char *part_of_reply, const char *outcome)
{
    assert_answer(&pair->watcher, "WATCH key", OK);
    assert_contains(&pair->writer, commands, part_of_reply);
    wait_ms(&pair->site.test, 100);
    cake__buf_clear(&pair->writer.in);
    assert_answer(&pair->watcher, "MULTI\r\nEXEC", outcome);
}

static void watch_notices_a_key_that_was_created_and_flushed(void **state)
{
    assert_watch(*state, "SET key 1\r\nFLUSHDB", OK, ABORTED);
    assert_watch(*state, "SET other 1\r\nFLUSHALL", OK, RAN);
    assert_watch(*state, "SETRANGE large 1000000 x\r\nSET key 1\r\nFLUSHDB", ":1000001",
                 OK "-EXECABORT Transaction discarded because the history of a watched key is no longer available; "
                    "repeat it from WATCH\r\n");
}

static void watch_ignores_consumer_groups_but_not_entries(void **state)
{
    pair_t *pair = *state;
    assert_answer(&pair->writer, "XGROUP CREATE key group 0 MKSTREAM\r\nXADD key 1-1 f v", OK "$3\r\n1-1\r\n");
    assert_watch(pair, "XREADGROUP GROUP group worker STREAMS key >", "1-1", RAN);
    assert_watch(pair, "XACK key group 1-1", ":1", RAN);
    assert_watch(pair, "XADD key 2-1 f v", "2-1", ABORTED);
    assert_watch(pair, "XDEL key 2-1", ":1", ABORTED);
    assert_watch(pair, "EXPIRE key 1000", ":1", ABORTED);
    assert_watch(pair, "DEL key\r\nXGROUP CREATE key group 0 MKSTREAM", ":1", ABORTED);
}

static void a_script_keeps_no_ids_of_a_read_that_found_nothing(void **state)
{
    pair_t *pair = *state;
    assert_answer(&pair->writer, "XADD a 9-1 f v\r\nXADD b 1-1 f v", "$3\r\n9-1\r\n$3\r\n1-1\r\n");
    assert_contains(&pair->writer,
                    "EVAL \"redis.pcall('XREAD','BLOCK',1,'STREAMS','a','$') "
                    "return redis.call('XREAD','STREAMS','b','0')\" 0",
                    "1-1");
}

static void a_field_obeys_the_limit_on_values(void **state)
{
    pair_t *pair = *state;
    assert_answer(&pair->writer, "HSET hash old 123456789", ":1\r\n");
    server_on(&pair->site, 1)->store->options.max_value_bytes = 8;
    assert_contains(&pair->writer, "HSET hash a 1 b 123456789", "--max-value-mib");
    assert_answer(&pair->writer, "HSET hash a 12345678", ":1\r\n");
    assert_answer(&pair->writer, "HEXPIRE hash 100 FIELDS 1 old", "*1\r\n:1\r\n");
    server_on(&pair->site, 1)->store->options.max_value_bytes = 1u << 20;
}

/* The leader runs no item meanwhile, as during a long command. */
static void set_leader_busy(pair_t *pair, bool is_busy)
{
    server_on(&pair->site, 1)->consistent.home.executor.is_busy = is_busy;
}

/* The watcher's pipeline is still on its way when CLIENT UNBLOCK arrives from another node. */
static void assert_unblocked(pair_t *pair, const char *pipeline, const char *command, const char *replies)
{
    const uint64_t id = id_of(&pair->watcher);
    set_leader_busy(pair, true);
    say(&pair->watcher, pipeline);
    wait_ms(&pair->site.test, 100);
    assert_answer(&pair->writer, WITH_ID(command, id), strstr(pipeline, "BL") != NULL ? ":1\r\n" : ":0\r\n");
    set_leader_busy(pair, false);
    assert_heard(&pair->watcher, replies);
}

static void unblock_ends_a_command_on_its_way_to_the_leader(void **state)
{
    pair_t *pair = *state;
    assert_unblocked(pair, "BLPOP jobs 0\r\n", "CLIENT UNBLOCK #", "*-1\r\n");
    assert_unblocked(pair, "SET k 1\r\nXREAD BLOCK 0 STREAMS s $\r\n", "CLIENT UNBLOCK # ERROR",
                     OK "-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n");
    assert_unblocked(pair, "XREAD STREAMS s 0\r\n", "CLIENT UNBLOCK #", "*-1\r\n");
    assert_unblocked(pair, "RPUSH jobs a\r\nBLPOP jobs 0\r\n", "CLIENT UNBLOCK # ERROR",
                     ":1\r\n*2\r\n$4\r\njobs\r\n$1\r\na\r\n");
    say(&pair->watcher, "BLPOP jobs 0\r\n");
    wait_ms(&pair->site.test, 1000);
    assert_int_equal(pair->watcher.in.len, 0);
    assert_answer(&pair->writer, "MULTI\r\nSET k 2\r\nCLIENT KILL TYPE normal\r\nGET k\r\nEXEC",
                  OK QUEUED QUEUED QUEUED "*3\r\n" OK ":1\r\n$1\r\n2\r\n");
}

static void a_busy_leader_is_not_reported_as_unreachable(void **state)
{
    pair_t *pair = *state;
    set_leader_busy(pair, true);
    assert_contains(&pair->watcher, "DBSIZE", "-NOREPLICAS the leader is reachable");
    assert_contains(&pair->watcher, "SET k 1", "-UNCERTAIN the leader is reachable");
    set_leader_busy(pair, false);
    cluster_cut_off(&pair->site.test.voting.cluster, 2, true);
    assert_contains(&pair->watcher, "GET k", "-NOREPLICAS a majority of the replicas is not reachable");
}

/* The subscriber is on a follower, which learns of a commit later than the publisher does. */
static void unsubscribe_follows_the_messages_that_were_counted(void **state)
{
    pair_t *pair = *state;
    client_t publisher;
    client_open(&publisher, &pair->site.test.voting.cluster, 1);
    for (int round = 0; round < 20; round++) {
        assert_answer(&pair->watcher, "SUBSCRIBE c", "*3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n");
        cake__world_cut_both(publisher.cluster->world, 1, 2, round == 0);
        assert_answer(round % 2 == 0 ? &publisher : &pair->writer, "PUBLISH c m", ":1\r\n");
        cake__world_heal(publisher.cluster->world);
        say(&pair->watcher, "UNSUBSCRIBE c\r\n");
        assert_heard(&pair->watcher, "*3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$1\r\nm\r\n"
                                     "*3\r\n$11\r\nunsubscribe\r\n$1\r\nc\r\n:0\r\n");
    }
    assert_contains(&pair->watcher, "SUBSCRIBE c", "subscribe");
    set_leader_busy(pair, true);
    assert_contains(&pair->watcher, "UNSUBSCRIBE", "unsubscribe");
    set_leader_busy(pair, false);
    client_close(&publisher);
}

static void a_pause_delays_neither_a_timeout_nor_unblock(void **state)
{
    pair_t *pair = *state;
    client_t other;
    client_open(&other, &pair->site.test.voting.cluster, 2);
    const uint64_t id = id_of(&pair->watcher);
    say(&pair->watcher, "BLPOP jobs 0\r\n");
    say(&other, "BLPOP jobs 1\r\n");
    wait_ms(&pair->site.test, 100);
    client_t pauser;
    client_open(&pauser, &pair->site.test.voting.cluster, 2);
    assert_answer(&pauser, "CLIENT PAUSE 60000 WRITE", OK);
    assert_answer(&pair->writer, WITH_ID("CLIENT UNBLOCK #", id), ":1\r\n");
    wait_ms(&pair->site.test, 2000);
    assert_true(pair->watcher.in.len > 0 && other.in.len > 0);
    assert_heard(&pair->watcher, "*-1\r\n");
    assert_heard(&other, "*-1\r\n");
    client_close(&pauser);
    client_close(&other);
}

#define INVALIDATION ">2\r\n$10\r\ninvalidate\r\n*1\r\n$3\r\nkey\r\n"

/* The watcher's node misses the write, and learns of it only after the leader has retransmitted it. */
static void write_unnoticed(pair_t *pair, const char *reply, const char *commands_of_watcher)
{
    cake__world_t *world = pair->site.test.voting.cluster.world;
    cake__world_cut_both(world, 1, 2, true);
    cake__world_cut_both(world, 3, 2, true);
    assert_answer(&pair->writer, "INCR key", reply);
    say(&pair->watcher, commands_of_watcher);
    wait_ms(&pair->site.test, 20);
    cake__world_heal(world);
}

static void ping_follows_the_invalidations_of_acknowledged_writes(void **state)
{
    pair_t *pair = *state;
    assert_contains(&pair->watcher, "HELLO 3", "proto");
    write_unnoticed(pair, ":1\r\n", "CLIENT TRACKING ON BCAST\r\nPING\r\n");
    assert_heard(&pair->watcher, OK "+PONG\r\n");
    write_unnoticed(pair, ":2\r\n", "PING\r\n");
    assert_heard(&pair->watcher, INVALIDATION "+PONG\r\n");
    set_leader_busy(pair, true);
    assert_answer(&pair->watcher, "PING", ">2\r\n$10\r\ninvalidate\r\n_\r\n+PONG\r\n");
    set_leader_busy(pair, false);
}

/* Streams arrive in random segments, so node 2 sometimes reads the result of a write before the new commit index. The
 * function returns as soon as that node has sent bytes to the watcher. */
static void write_in_segments(pair_t *pair, const char *command)
{
    cake__world_t *world = pair->site.test.voting.cluster.world;
    const cake__resp_server_t *server = server_on(&pair->site, 2);
    const uint64_t sent = server->bytes_out;
    cake__world_set_faults(world, &(cake__faults_t){.segment_rate = 1});
    say(&pair->watcher, command);
    while (server->bytes_out == sent)
        cake__world_step(world);
    cake__world_set_faults(world, NULL);
}

static void a_write_is_acknowledged_together_with_its_invalidation(void **state)
{
    pair_t *pair = *state;
    assert_contains(&pair->watcher, "HELLO 3", "proto");
    assert_answer(&pair->watcher, "CLIENT TRACKING ON BCAST", OK);
    for (uint64_t round = 0; round < ROUNDS; round++) {
        const uint64_t sent = server_on(&pair->site, 2)->bytes_out;
        write_in_segments(pair, "SET key 1\r\n");
        assert_true(server_on(&pair->site, 2)->bytes_out >= sent + strlen(INVALIDATION));
        wait_ms(&pair->site.test, 20);
        assert_int_equal(pair->watcher.in.len, strlen(OK INVALIDATION));
        cake__buf_clear(&pair->watcher.in);
    }
}

static void a_push_wakes_a_local_client_before_it_is_acknowledged(void **state)
{
    pair_t *pair = *state;
    const cake__waiters_t *waiters = &server_on(&pair->site, 2)->context.waiters;
    client_t worker;
    client_open(&worker, &pair->site.test.voting.cluster, 2);
    for (uint64_t round = 0; round < ROUNDS; round++) {
        say(&worker, "BLPOP jobs 0\r\n");
        wait_ms(&pair->site.test, 20);
        write_in_segments(pair, "RPUSH jobs a\r\n");
        assert_true(cake__waiters_need_dispatch(waiters) || waiters->wakeups > round);
        assert_heard(&pair->watcher, ":1\r\n");
        assert_heard(&worker, "*2\r\n$4\r\njobs\r\n$1\r\na\r\n");
    }
    client_close(&worker);
}

/* Reports the latest write to the watcher's node again, as if its effects had arrived only now. */
static void note_write(void *arg)
{
    cake__consistent_t *consistent = &server_on(&((pair_t *)arg)->site, 2)->consistent;
    cake__changed_encode(&(cake__changed_t){S("key"), .is_rewrite = true, .number = consistent->home.noted},
                         &consistent->changes);
    consistent->has_notices = true;
    cake__resp_context_request_step(consistent->context);
}

static void a_write_does_not_invalidate_a_read_that_has_seen_it(void **state)
{
    pair_t *pair = *state;
    assert_contains(&pair->watcher, "HELLO 3", "proto");
    assert_answer(&pair->watcher, "CLIENT TRACKING ON", OK);
    assert_answer(&pair->writer, "INCR key", ":1\r\n");
    wait_ms(&pair->site.test, 100);
    assert_answer(&pair->watcher, "GET key", "$1\r\n1\r\n");
    cake_post_t post = {.fn = note_write, .arg = pair};
    cake_env_t *env = server_on(&pair->site, 2)->store->env;
    env->ops->post(env, &post);
    assert_answer(&pair->watcher, "PING", "+PONG\r\n");
    assert_answer(&pair->writer, "INCR key", ":2\r\n");
    say(&pair->watcher, "PING\r\n"); /* The invalidation may have arrived before the reply to the write. */
    assert_heard(&pair->watcher, INVALIDATION "+PONG\r\n");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test_setup_teardown(watch_notices_a_key_that_was_created_and_flushed, open_pair, close_pair),
        cmocka_unit_test_setup_teardown(watch_ignores_consumer_groups_but_not_entries, open_pair, close_pair),
        cmocka_unit_test_setup_teardown(a_script_keeps_no_ids_of_a_read_that_found_nothing, open_pair, close_pair),
        cmocka_unit_test_setup_teardown(a_field_obeys_the_limit_on_values, open_pair, close_pair),
        cmocka_unit_test_setup_teardown(unblock_ends_a_command_on_its_way_to_the_leader, open_pair, close_pair),
        cmocka_unit_test_setup_teardown(a_busy_leader_is_not_reported_as_unreachable, open_pair, close_pair),
        cmocka_unit_test_setup_teardown(unsubscribe_follows_the_messages_that_were_counted, open_pair, close_pair),
        cmocka_unit_test_setup_teardown(a_pause_delays_neither_a_timeout_nor_unblock, open_pair, close_pair),
        cmocka_unit_test_setup_teardown(ping_follows_the_invalidations_of_acknowledged_writes, open_pair, close_pair),
        cmocka_unit_test_setup_teardown(a_write_is_acknowledged_together_with_its_invalidation, open_pair, close_pair),
        cmocka_unit_test_setup_teardown(a_push_wakes_a_local_client_before_it_is_acknowledged, open_pair, close_pair),
        cmocka_unit_test_setup_teardown(a_write_does_not_invalidate_a_read_that_has_seen_it, open_pair, close_pair),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
