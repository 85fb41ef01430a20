/* Promises of steps, transactions and connections. */
#include "resp/server/ids_test.h"

static void transactions_in_a_pipeline_are_written_together(void **state)
{
    scene_t *scene = scene_open(state, 1);
    client_t *client = scene_client(scene, 1);
    const cake_store_t *store = scene->cluster.members[1].store;
    uint64_t writes = store->stats.writes;
    say_often(client, "SELECT 1\r\nMULTI\r\nSET a 1\r\nSET b 2\r\nEXEC\r\n", 100);
    client->awaits = 100 * strlen(OK OK QUEUED QUEUED "*2\r\n" OK OK);
    assert_true(client_wait(client, client_is_answered));
    assert_int_equal(client->in.len, client->awaits);
    assert_in_range(store->stats.writes - writes, 1, 10);
}

static void commands_about_connections_have_their_places_in_a_transaction(void **state)
{
    client_t *client = scene_client(scene_open(state, 1), 1);
    assert_answer(client,
                  "MULTI\r\nCLIENT SETNAME ada\r\nINCR n\r\nCLIENT GETNAME\r\nINCR n\r\nWAIT 1 0\r\nEXEC\r\nGET n",
                  OK QUEUED QUEUED QUEUED QUEUED QUEUED "*5\r\n" OK ":1\r\n$3\r\nada\r\n:2\r\n:0\r\n$1\r\n2\r\n");
    assert_answer(client, "CLIENT REPLY OFF\r\nMULTI\r\nINCR n\r\nCLIENT SETNAME b\r\nEXEC\r\nCLIENT REPLY ON", OK);
    assert_answer(client, "CLIENT GETNAME\r\nGET n", "$1\r\nb\r\n$1\r\n3\r\n");
}

static void a_transaction_has_one_database(void **state)
{
    client_t *client = scene_client(scene_open(state, 1), 1);
    assert_answer(client, "MULTI\r\nSELECT 1\r\nSET k one\r\nSELECT 0\r\nEXEC\r\nGET k\r\nSELECT 1\r\nGET k",
                  OK QUEUED QUEUED QUEUED "*3\r\n" OK OK OK NIL OK "$3\r\none\r\n");
    assert_answer(client, "MULTI\r\nSET k two\r\nSELECT 0", OK QUEUED QUEUED);
    assert_contains(client, "SET k three", "-ERR all keys of a transaction must be in the same database");
    assert_contains(client, "EXEC", "-EXECABORT");
    assert_answer(client, "MULTI\r\nSET k four", OK QUEUED);
    assert_contains(client, "FLUSHDB", "-ERR FLUSHDB and FLUSHALL cannot share a transaction with other");
    assert_answer(client, "DISCARD\r\nGET k", OK "$3\r\none\r\n");
    assert_answer(client, "SET j 1\r\nMULTI\r\nFLUSHDB\r\nEXEC\r\nSET i 1\r\nDBSIZE",
                  OK OK QUEUED "*1\r\n" OK OK ":1\r\n");
}

static void a_write_that_fails_takes_only_its_own_command(void **state)
{
    scene_t *scene = scene_open(state, 1);
    client_t *client = scene_client(scene, 1), *reader = scene_client(scene, 1);
    assert_contains(reader, "SUBSCRIBE c", "subscribe");
    assert_answer(client, "SET k old", OK);
    scene->storages[1].err = CAKE_EIO;
    assert_answer(client,
                  "GET k\r\nPUBLISH c 1\r\nMULTI\r\nSET k new\r\nPUBLISH c 2\r\nCLIENT SETNAME x\r\nEXEC\r\n"
                  "GET k\r\nSELECT 1\r\nGET k\r\nCLIENT GETNAME",
                  "$3\r\nold\r\n:1\r\n" OK QUEUED QUEUED QUEUED
                  "-MISCONF input/output error\r\n$3\r\nold\r\n" OK NIL NIL);
    scene->storages[1].err = CAKE_ENOSPC;
    assert_contains(client, "SET k v", scene->is_on_disk ? "-MISCONF " : "-OOM ");
    scene->storages[1].err = 0;
    scene_pass(scene, 100);
    assert_heard(reader, "*3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$1\r\n1\r\n");
}

static void a_write_that_fails_has_no_answer_if_that_is_skipped(void **state)
{
    scene_t *scene = scene_open(state, 1);
    client_t *client = scene_client(scene, 1);
    scene->storages[1].err = CAKE_ENOSPC;
    assert_answer(client, "CLIENT REPLY SKIP\r\nSET k v\r\nPING", "+PONG\r\n");
    scene->storages[1].err = 0;
}

static int write_or_refuse_once(cake_storage_t *storage, const cake_batch_t *batch)
{
    int err = write_or_refuse(storage, batch);
    if (err != 0)
        ((refusing_t *)(uintptr_t)storage->ops)->err = 0;
    return err;
}

static void what_a_disk_has_refused_does_not_run_again(void **state)
{
    scene_t *scene = scene_open(state, 2);
    client_t *client = scene_client(scene, 1);
    assert_answer(client, "RPUSH l a", ":1\r\n");
    scene_pass(scene, 1000);
    scene->storages[1].ops.write = write_or_refuse_once;
    scene->storages[1].err = CAKE_EIO;
    assert_answer(client, "RPUSH l b\r\nPING",
                  scene->is_on_disk ? "-MISCONF input/output error\r\n+PONG\r\n" : ":2\r\n+PONG\r\n");
    assert_contains(client, "RPUSH l c", ":");
}

static void of_those_that_watch_a_key_one_wins(void **state)
{
    scene_t *scene = scene_open(state, 1);
    size_t winners = 0;
    for (size_t i = 0; i < 8; i++)
        assert_answer(scene_client(scene, 1), "WATCH k\r\nMULTI\r\nINCR k", OK OK QUEUED);
    client_t *other = scene_client(scene, 1);
    assert_answer(other, "CLIENT PAUSE 1000", OK); /* so that all come in one step */
    for (size_t i = 0; i < 8; i++)
        say(&scene->clients[i], "EXEC\r\n");
    scene_pass(scene, 2000);
    for (size_t i = 0; i < 8; i++)
        winners += memcmp(scene->clients[i].in.data, "*1", 2) == 0;
    assert_int_equal(winners, 1);
    assert_answer(other, "SET k 5\r\nWATCH k\r\nMULTI\r\nINCR k\r\nEXEC", OK OK OK QUEUED "*1\r\n:6\r\n");
    assert_answer(other, "WATCH k\r\nSET k 7\r\nMULTI\r\nINCR k\r\nEXEC", OK OK OK QUEUED "*-1\r\n");
    assert_answer(other, "SET k 1 PX 500\r\nWATCH k", OK OK);
    scene_pass(scene, 1000);
    assert_answer(other, "MULTI\r\nEXEC", OK "*-1\r\n");
}

static void those_that_wait_are_served_in_order(void **state)
{
    scene_t *scene = scene_open(state, 1);
    client_t *first = scene_client(scene, 1), *second = scene_client(scene, 1), *pusher = scene_client(scene, 1);
    say(first, "BLPOP jobs 0\r\n");
    scene_pass(scene, 100);
    say(second, "BLPOP jobs 5\r\n");
    scene_pass(scene, 100);
    assert_answer(pusher, "RPUSH jobs a\r\nLPOP jobs", ":1\r\n" NIL);
    assert_heard(first, "*2\r\n$4\r\njobs\r\n$1\r\na\r\n");
    assert_heard(second, "*-1\r\n");
    const uint64_t id = id_of(first);
    say(first, "BLPOP jobs 0\r\n");
    scene_pass(scene, 100);
    assert_answer(pusher, WITH_ID("CLIENT UNBLOCK # ERROR", id), ":1\r\n");
    assert_heard(first, "-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n");
    assert_int_equal(scene_server(scene, 1)->context.interests.by_key.count, 0);
}

static int stop_reading(void *client)
{
    ((client_t *)client)->env->ops->stream_pause(((client_t *)client)->stream);
    return 0;
}

static int read_again(void *client)
{
    ((client_t *)client)->env->ops->stream_resume(((client_t *)client)->stream);
    return 0;
}

static uint64_t heap_bytes(scene_t *scene)
{
    cake__heap_stats_t heap;
    cake__host_heap_stats(scene->cluster.members[1].host, &heap);
    return heap.live_bytes;
}

static void who_does_not_read_waits_and_subscribers_are_cut(void **state)
{
    ((scene_t *)*state)->options.output_buffer_limits = "pubsub 8mb 0 0";
    scene_t *scene = scene_open(state, 1);
    client_t *slow = scene_client(scene, 1), *reader = scene_client(scene, 1), *other = scene_client(scene, 1);
    assert_answer(other, "SETRANGE big 99999 x", ":100000\r\n");
    assert_contains(reader, "SUBSCRIBE c", "subscribe");
    uint64_t before = heap_bytes(scene);
    assert_int_equal(cake__run_on_loop(slow->env, stop_reading, slow), 0);
    say_often(slow, "GET big\r\n", 200);
    scene_pass(scene, 1000);
    assert_answer(other, "PING", "+PONG\r\n");
    assert_in_range(heap_bytes(scene) - before, 1 << 20, 4 << 20);
    assert_int_equal(cake__run_on_loop(slow->env, read_again, slow), 0);
    slow->awaits = 200 * (100000 + strlen("$100000\r\n\r\n"));
    assert_true(client_wait(slow, client_is_answered) && !slow->is_closed);
    scene_pass(scene, 100);
    assert_true(heap_bytes(scene) < before + (1 << 18));
    assert_int_equal(cake__run_on_loop(reader->env, stop_reading, reader), 0);
    say_often(other, "EVAL \"redis.call('publish', 'c', redis.call('get', 'big'))\" 0\r\n", 200);
    scene_pass(scene, 1000);
    assert_int_equal(scene_server(scene, 1)->context.by_id.count, 2);
    assert_int_equal(cake__run_on_loop(reader->env, read_again, reader), 0);
}

static void what_is_announced_takes_no_memory_and_has_limits(void **state)
{
    static const char *const refused[][2] = {
        {"*2\r\n$3\r\nGET\r\n$10000000000", "-ERR Protocol error: invalid bulk length\r\n"},
        {"*2\r\n$3\r\nGET\r\n$100000000", "-ERR Protocol error: the command is too long\r\n"},
        {"*3000000", "-ERR Protocol error: invalid multibulk length\r\n"},
        {"SET a 1\r\n*1\r\nx", OK "-ERR Protocol error: expected '$', got 'x'\r\n"}};
    scene_t *scene = scene_open(state, 1);
    uint64_t before = heap_bytes(scene);
    say(scene_client(scene, 1), "*1000000\r\n$3\r\nSET\r\n$60000000\r\nhalf");
    scene_pass(scene, 100);
    assert_true(heap_bytes(scene) < before + (1 << 18));
    for (size_t i = 0; i < CAKE_COUNT_OF(refused); i++) {
        client_t *client = scene_client(scene, 1);
        assert_answer(client, refused[i][0], refused[i][1]);
        assert_true(client_wait(client, client_is_closed));
    }
}

static void a_connection_has_a_limit_for_subscriptions(void **state)
{
    client_t *client = scene_client(scene_open(state, 1), 1);
    assert_contains(client, "SUBSCRIBE first", "subscribe");
    say(client, "*65537\r\n$9\r\nSUBSCRIBE\r\n");
    say_often(client, "$1\r\nc\r\n", 65536);
    assert_heard(client, "-ERR too many subscriptions: the limit is 65536 per connection\r\n");
}

static void say_exists(client_t *client, size_t keys)
{
    char head[32];
    snprintf(head, sizeof head, "*%zu\r\n$6\r\nEXISTS\r\n", keys + 1);
    say(client, head);
    say_often(client, "$1\r\nk\r\n", keys);
}

static void what_runs_in_one_piece_has_a_limit_for_words(void **state)
{
    client_t *client = scene_client(scene_open(state, 1), 1);
    say_exists(client, 65537);
    assert_heard(client, "-ERR too many arguments for 'exists' command: the limit is 65536\r\n");
    assert_answer(client, "SET k v", OK);
    say_exists(client, 65536);
    assert_heard(client, ":65536\r\n");
    assert_answer(client, "MULTI", OK);
    for (int i = 0; i < 4; i++) {
        say_exists(client, 65535);
        assert_heard(client, QUEUED);
    }
    assert_answer(client, "PING",
                  "-ERR the transaction is too large: the limit is 262144 arguments, including command names\r\n");
    assert_contains(client, "EXEC", "-EXECABORT ");
}

static void a_long_answer_is_not_taken_for_messages_that_are_not_read(void **state)
{
    client_t *client = scene_client(scene_open(state, 1), 1);
    assert_answer(client, "SETRANGE big 8999999 x", ":9000000\r\n");
    assert_contains(client, "HELLO 3\r\nSUBSCRIBE c", "subscribe");
    say(client, "MULTI\r\nGET big\r\nPUBLISH c m\r\nEXEC\r\n");
    client->awaits = 9000000;
    assert_true(client_wait(client, client_is_answered) && !client->is_closed);
}

static int end_sending(void *client)
{
    ((client_t *)client)->env->ops->stream_shutdown(((client_t *)client)->stream);
    return 0;
}

static void who_has_said_all_gets_all_answers(void **state)
{
    client_t *client = scene_client(scene_open(state, 1), 1);
    say_often(client, "SET k v\r\n", 3000);
    assert_int_equal(cake__run_on_loop(client->env, end_sending, client), 0);
    assert_true(client_wait(client, client_is_closed));
    assert_int_equal(client->in.len, 3000 * strlen(OK));
}

static void one_client_too_many_is_told_so(void **state)
{
    ((scene_t *)*state)->options.max_clients = 1;
    scene_t *scene = scene_open(state, 1);
    client_t *first = scene_client(scene, 1);
    assert_answer(first, "PING", "+PONG\r\n");
    assert_heard(scene_client(scene, 1), "-ERR max number of clients reached\r\n");
    assert_answer(first, "QUIT", OK);
    scene_pass(scene, 100);
    assert_answer(scene_client(scene, 1), "PING", "+PONG\r\n");
}

static void a_node_that_has_not_joined_is_loading(void **state)
{
    scene_t *scene = *state;
    scene_prepare(scene, 2);
    scene_start(scene, 2);
    client_t *client = scene_client(scene, 2);
    assert_contains(client, "GET k", "-LOADING ");
    assert_contains(client, "INFO", "loading:1");
    assert_answer(client, "SENTINEL get-master-addr-by-name mymaster", "*-1\r\n");
    assert_contains(client, "SENTINEL masters", "s_down");
    assert_contains(client, "MULTI\r\nGET k\r\nEXEC\r\nPING", "+PONG");
    scene_start(scene, 1);
    cluster_wait(&scene->cluster, cluster_has_joined, 60000);
    assert_answer(client, "GET k", NIL);
}

static void tools_are_told_what_has_happened(void **state)
{
    scene_t *scene = scene_open(state, 1);
    client_t *client = scene_client(scene, 1), *monitor = scene_client(scene, 1);
    assert_answer(monitor, "MONITOR", OK);
    assert_answer(client, "CONFIG SET slowlog-log-slower-than 0\r\nSET k \"a\\nb\"", OK OK);
    assert_contains(client, "LPUSH k x", "-WRONGTYPE");
    assert_contains(client, "INFO commandstats", "cmdstat_lpush:calls=1,");
    assert_contains(client, "INFO", "errorstat_WRONGTYPE:count=1\r\n");
    assert_contains(client, "SLOWLOG GET", "*3\r\n$5\r\nLPUSH\r\n$1\r\nk\r\n$1\r\nx\r\n");
    assert_contains(monitor, "PING", "] \"SET\" \"k\" \"a\\nb\"\r\n");
    assert_contains(client, "INFO keyspace", "db0:keys=1,expires=0,avg_ttl=0\r\n");
    assert_answer(client, "HSET h a 1 b 2\r\nEXPIRE h 100", ":2\r\n:1\r\n");
    assert_contains(client, "INFO keyspace", "db0:keys=2,expires=1,avg_ttl=");
    assert_contains(client, "INFO", "maxmemory_policy:noeviction\r\n");
    assert_contains(client, "CONFIG SET maxmemory 1000000", "-ERR CONFIG SET failed");
    assert_answer(client, "CONFIG SET maxmemory 0 hash-max-listpack-entries 9 lua-time-limit 100", OK);
    assert_answer(client, "COMMAND LIST FILTERBY PATTERN migrate", "*0\r\n");
    assert_answer(client, "COMMAND GETKEYS SORT a BY store STORE b", "*2\r\n$1\r\na\r\n$1\r\nb\r\n");
    assert_contains(client, "MEMORY STATS", "dataset.bytes\r\n:");
    assert_answer(client, "LATENCY LATEST\r\nMODULE LIST", "*0\r\n*0\r\n");
    assert_contains(client, "CLIENT LIST", "flags=O db=0");
    assert_answer(client, "COMMAND GETKEYS EVAL x 1 a b", "*1\r\n$1\r\na\r\n");
    assert_answer(client, "SENTINEL get-master-addr-by-name any", "*2\r\n$8\r\n10.0.0.1\r\n$4\r\n6379\r\n");
    assert_contains(client, "CONFIG SET requirepass x", "-ERR changing users requires registers");
    assert_contains(client, "SLOWLOG GET 1", "requirepass\r\n$10\r\n(redacted)");
    assert_contains(client, "MIGRATE host 1 key 0 1 AUTH secret", "not supported");
    assert_contains(client, "SLOWLOG GET 1", "(redacted)\r\n$10\r\n(redacted)\r\n$10\r\n(redacted)");
    assert_answer(client, "CLIENT KILL TYPE normal", ":1\r\n");
    assert_true(client_wait(monitor, client_is_closed));
}

/* Whichever allocation fails, the client is answered or cut, the node goes on, and nothing stays on its heap. */
static void each_allocation_may_fail(void **state)
{
    scene_t *scene = scene_open(state, 1);
    cake__host_t *host = scene->cluster.members[1].host;
    cake__heap_stats_t heap = {.failed = 1};
    for (uint64_t nth = 1, failed = 0; heap.failed > failed; nth++) {
        client_t client;
        cake__host_heap_stats(host, &heap);
        failed = heap.failed;
        client_open(&client, &scene->cluster, 1);
        cake__host_fail_alloc(host, nth, false);
        say(&client,
            "HELLO 3\r\nCLIENT TRACKING ON\r\nSUBSCRIBE c\r\nWATCH w\r\nGET k\r\nMULTI\r\nSET k v\r\nINFO\r\n"
            "PUBLISH c m\r\nEXEC\r\nBLPOP l 0.01\r\nSELECT 3\r\nSET k v\r\nCLIENT LIST\r\nPUBSUB NUMSUB c\r\nQUIT\r\n");
        assert_true(client_wait(&client, client_is_closed));
        cake__host_fail_alloc(host, 0, false);
        client_close(&client);
        cake__host_heap_stats(host, &heap);
    }
    assert_answer(scene_client(scene, 1), "GET k", "$1\r\nv\r\n");
}

static void watch_aborts_exactly_when_a_command_has_changed_the_key(void **state)
{
    static const struct {
        const char *command;
        bool aborts;
    } cases[] = {{"MULTI\r\nSET n 1\r\nDEL n\r\nEXEC", true},
                 {"SADD s a", false},
                 {"SREM s b", false},
                 {"SADD s b", true},
                 {"SREM s b", true},
                 {"ZADD z 1 a", false},
                 {"ZADD z 2 a", true},
                 {"HDEL n a", false},
                 {"INCR n", true}};
    scene_t *scene = scene_open(state, 1);
    client_t *watcher = scene_client(scene, 1), *other = scene_client(scene, 1);
    assert_answer(other, "SADD s a\r\nZADD z 1 a", ":1\r\n:1\r\n");
    for (size_t i = 0; i < CAKE_COUNT_OF(cases); i++) {
        assert_answer(watcher, "WATCH n s z\r\nMULTI", OK OK);
        assert_contains(other, cases[i].command, ":");
        assert_answer(watcher, "EXEC", cases[i].aborts ? "*-1\r\n" : "*0\r\n");
    }
    assert_contains(other, "MULTI\r\nSET c 1\r\nCLIENT NOSUCH\r\nEXEC", "-EXECABORT");
}

static cake_redis_stats_t stats_of(const scene_t *scene)
{
    cake_redis_stats_t stats = CAKE_REDIS_STATS_INIT;
    assert_int_equal(cake_redis_stats(scene->redis[1], &stats), 0);
    return stats;
}

static void all_buffers_together_have_a_limit(void **state)
{
    ((scene_t *)*state)->options.client_memory_bytes = 4 << 20;
    scene_t *scene = scene_open(state, 1);
    client_t *publisher = scene_client(scene, 1);
    for (int i = 0; i < 6; i++) {
        client_t *subscriber = scene_client(scene, 1);
        assert_contains(subscriber, "SUBSCRIBE c", "subscribe");
        assert_int_equal(cake__run_on_loop(subscriber->env, stop_reading, subscriber), 0);
    }
    assert_answer(publisher, "EVAL \"for i = 1, 30 do redis.call('publish', 'c', ('x'):rep(1e5)) end\" 0", NIL);
    scene_pass(scene, 100);
    assert_int_equal(stats_of(scene).disconnected_clients, 4);
    assert_int_equal(stats_of(scene).clients, 3);
    assert_answer(publisher, "CLIENT KILL TYPE pubsub", ":2\r\n");
    scene_pass(scene, 100);
    assert_int_equal(stats_of(scene).client_memory_bytes, 0);
}

static void a_pipeline_whose_replies_are_never_read_is_disconnected(void **state)
{
    ((scene_t *)*state)->options.client_memory_bytes = 4 << 20;
    scene_t *scene = scene_open(state, 1);
    client_t *client = scene_client(scene, 1);
    char filler[4096] = "";
    memset(filler, '\n', sizeof filler - 1);
    assert_answer(client, "SETRANGE big 999999 x", ":1000000\r\n");
    assert_int_equal(cake__run_on_loop(client->env, stop_reading, client), 0);
    say_often(client, "GET big\r\n", 10);
    say_often(client, filler, 18000);
    assert_int_equal(stats_of(scene).disconnected_clients, 1);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        IN_MEMORY(a_pipeline_whose_replies_are_never_read_is_disconnected),
        IN_MEMORY(all_buffers_together_have_a_limit),
        ON_BOTH(watch_aborts_exactly_when_a_command_has_changed_the_key),
        ON_BOTH(transactions_in_a_pipeline_are_written_together),
        ON_BOTH(commands_about_connections_have_their_places_in_a_transaction),
        ON_BOTH(a_transaction_has_one_database),
        ON_BOTH(a_write_that_fails_takes_only_its_own_command),
        ON_BOTH(a_write_that_fails_has_no_answer_if_that_is_skipped),
        ON_BOTH(what_a_disk_has_refused_does_not_run_again),
        ON_BOTH(of_those_that_watch_a_key_one_wins),
        ON_BOTH(those_that_wait_are_served_in_order),
        IN_MEMORY(who_does_not_read_waits_and_subscribers_are_cut),
        ON_BOTH(what_is_announced_takes_no_memory_and_has_limits),
        IN_MEMORY(a_connection_has_a_limit_for_subscriptions),
        IN_MEMORY(what_runs_in_one_piece_has_a_limit_for_words),
        IN_MEMORY(a_long_answer_is_not_taken_for_messages_that_are_not_read),
        ON_BOTH(who_has_said_all_gets_all_answers),
        IN_MEMORY(one_client_too_many_is_told_so),
        IN_MEMORY(a_node_that_has_not_joined_is_loading),
        IN_MEMORY(tools_are_told_what_has_happened),
        ON_BOTH(each_allocation_may_fail),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
