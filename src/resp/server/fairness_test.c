/* Every command finishes whatever other clients do, and delays them as little as possible. */
#include "resp/modes/merging/stall_test.h"

static void reads_of_other_keys_do_not_wait_for_a_write(void **state)
{
    scene_t *scene = scene_open(state, 1);
    client_t *writer = scene_client(scene, 1), *reader = scene_client(scene, 1);
    assert_answer(writer, "SET k v\r\nRPUSH l a\r\nRPUSH m a", OK ":1\r\n:1\r\n");
    stall_write(scene, writer, "RPUSH l b\r\nLLEN l\r\n");
    assert_answer(reader, "PING\r\nGET k\r\nLLEN m\r\nSELECT 1\r\nLLEN l\r\nSELECT 0",
                  "+PONG\r\n$1\r\nv\r\n:1\r\n" OK ":0\r\n" OK);
    assert_answer(reader, "MULTI\r\nLLEN m\r\nEXEC", OK QUEUED "*1\r\n:1\r\n");
    assert_int_equal(writer->in.len, 0);
    resume_write(scene);
    assert_heard(writer, ":2\r\n:2\r\n");
}

static void scripts_watch_and_info_do_not_wait_for_a_write(void **state)
{
    scene_t *scene = scene_open(state, 1);
    client_t *writer = scene_client(scene, 1), *reader = scene_client(scene, 1);
    assert_answer(writer, "SET k v", OK);
    stall_write(scene, writer, "SET j w\r\n");
    assert_answer(reader, "EVAL \"return redis.call('get', 'k')\" 0", "$1\r\nv\r\n");
    assert_answer(reader, "EVAL_RO \"return redis.call('get', KEYS[1])\" 1 k", "$1\r\nv\r\n");
    assert_contains(reader, "INFO", "db0:keys=1,");
    assert_answer(reader, "WATCH k\r\nUNWATCH\r\nWATCH k", OK OK OK);
    resume_write(scene);
    assert_heard(writer, OK);
    assert_answer(writer, "SET k w", OK);
    assert_answer(reader, "MULTI\r\nEXEC", OK "*-1\r\n");
}

static void scripts_that_cannot_overtake_run_once_after_the_write(void **state)
{
    static const char *const scripts[][2] = {
        {"EVAL \"return select(2, pcall(redis.call, 'get', 'j'))\" 0\r\n", "$1\r\nw\r\n"},
        {"EVAL \"return redis.pcall('incr', 'n')\" 0\r\nGET n\r\n", ":1\r\n$1\r\n1\r\n"},
        {"EVAL \"return redis.call('publish', 'c', 'm')\" 0\r\n", ":0\r\n"},
        {"EVAL \"" LONG_LOOP "return 7\" 0\r\n", ":7\r\n"}};
    ((scene_t *)*state)->options.script_timeout_ms = 100;
    scene_t *scene = scene_open(state, 1);
    stall_write(scene, scene_client(scene, 1), "SET j w\r\n");
    for (size_t i = 0; i < CAKE_COUNT_OF(scripts); i++) {
        say(scene_client(scene, 1), scripts[i][0]);
        scene_pass(scene, 100);
        assert_int_equal(scene->clients[i + 1].in.len, 0);
    }
    resume_write(scene);
    for (size_t i = 0; i < CAKE_COUNT_OF(scripts); i++)
        assert_heard(&scene->clients[i + 1], scripts[i][1]);
}

/* The first watcher makes the server note the change, which is not delivered until the write has finished. */
static void an_overtaking_watch_ignores_earlier_changes(void **state)
{
    scene_t *scene = scene_open(state, 1);
    client_t *early = scene_client(scene, 1), *late = scene_client(scene, 1);
    assert_answer(early, "WATCH k", OK);
    stall_write(scene, scene_client(scene, 1), "SET j w\r\n");
    cake__watcher_on_change(&scene_server(scene, 1)->context.dbs[0], &(cake_change_t){.key = cake__slice_str("k")});
    assert_answer(late, "WATCH k", OK);
    resume_write(scene);
    assert_answer(early, "MULTI\r\nEXEC", OK "*-1\r\n");
    assert_answer(late, "MULTI\r\nEXEC", OK "*0\r\n");
}

static void no_read_sees_a_write_that_fails_afterward(void **state)
{
    scene_t *scene = scene_open(state, 1);
    client_t *writer = scene_client(scene, 1), *reader = scene_client(scene, 1);
    assert_answer(writer, "RPUSH l a", ":1\r\n");
    stall_write(scene, writer, "RPUSH l b\r\nLLEN l\r\n");
    say(reader, "LLEN l\r\n");
    say(scene_client(scene, 1), "MULTI\r\nGET k\r\nLLEN l\r\nEXEC\r\n");
    scene_pass(scene, 100);
    scene->storages[1].err = CAKE_EIO;
    resume_write(scene);
    assert_heard(reader, ":1\r\n");
    assert_heard(&scene->clients[2], OK QUEUED QUEUED "*2\r\n" NIL ":1\r\n");
    assert_heard(writer, "-MISCONF input/output error\r\n:1\r\n");
    scene->storages[1].err = 0;
}

/* The first client that has connected has the number 1. */
static const cake__session_t *session_of(const cake__resp_server_t *server, unsigned number)
{
    cake__list_t *link = server->context.sessions.next;
    while (--number > 0)
        link = link->next;
    return CAKE_CONTAINER_OF(link, cake__session_t, link);
}

static bool has_second_client_finished(void *server)
{
    return session_of(server, 2)->state.commands > 0 && session_of(server, 2)->status != CAKE__SESSION_RUNNING;
}

/* The disturber's pipeline needs one step for each repetition, so it outlasts a command that makes progress. */
static void assert_finishes_first(scene_t *scene, const char *command, const char *reply, const char *disturbance)
{
    client_t *client = scene_client(scene, 1), *disturber = scene_client(scene, 1);
    assert_answer(disturber, "CLIENT PAUSE 500", OK);
    say(client, command);
    say_often(disturber, disturbance, 40);
    run_until(scene, has_second_client_finished);
    assert_in_range(session_of(scene_server(scene, 1), 3)->state.commands, 1, 39);
    assert_heard(client, reply);
}

static void a_paused_command_survives_the_failures_of_others(void **state)
{
    scene_t *scene = scene_open(state, 1);
    assert_answer(scene_client(scene, 1), "EVAL \"for i = 1, 9000 do redis.call('set', i, i) end\" 0", NIL);
    assert_finishes_first(scene, "DBSIZE\r\n", ":9000\r\n", "GET k\r\nEVAL \"string.rep('x', 1e9)\" 0\r\n");
}

static void a_writer_cannot_keep_a_rank_index_from_loading(void **state)
{
    static const char fill[] = "EVAL \"for i = 1, 4100 do redis.call('sadd', 's', i) end\" 0\r\n";
    scene_t *scene = scene_open(state, 1);
    assert_answer(scene_client(scene, 1), fill, NIL);
    assert_finishes_first(scene, "SCARD s\r\n", ":4100\r\n", fill);
}

/* The failed write drops the rank index, so the command pauses before it fails again. */
static void a_command_that_pauses_and_then_fails_gets_its_error(void **state)
{
    scene_t *scene = scene_open(state, 1);
    assert_answer(scene_client(scene, 1), "EVAL \"for i = 1, 5000 do redis.call('sadd', 's', i) end\" 0", NIL);
    scene->storages[1].err = CAKE_EIO;
    assert_finishes_first(scene, "SPOP s 4900\r\n", "-MISCONF input/output error\r\n", "GET k\r\nCLIENT ID\r\n");
    scene->storages[1].err = 0;
}

static void a_long_script_runs_once_on_its_own_thread(void **state)
{
    ((scene_t *)*state)->options.script_timeout_ms = 100;
    scene_t *scene = scene_open(state, 1);
    client_t *client = scene_client(scene, 1);
    say(client, "INCR n\r\nEVAL \"redis.call('incr', 'n') " LONG_LOOP "return 7\" 0\r\nGET n\r\n");
    run_until(scene, is_on_script_thread);
    assert_heard(client, ":1\r\n:7\r\n$1\r\n2\r\n");
    assert_answer(client, "EVAL \"redis.call('incr', 'n') while true do end\" 0\r\nGET n",
                  "-ERR the script exceeded the time limit of 100 ms; nothing was written\r\n$1\r\n2\r\n");
}

static void a_write_during_a_long_transaction_aborts_it(void **state)
{
    ((scene_t *)*state)->options.script_timeout_ms = 100;
    scene_t *scene = scene_open(state, 1);
    client_t *client = scene_client(scene, 1);
    assert_answer(client, "WATCH k\r\nMULTI\r\nEVAL \"" LONG_LOOP "\" 0\r\nSET k mine", OK OK QUEUED QUEUED);
    say(client, "EXEC\r\nGET k\r\n");
    run_until(scene, is_script_running);
    assert_int_equal(cake_store_put(scene->cluster.members[1].store, "cache", cake_key_str("k"), "v", 1, CAKE_NONE), 0);
    assert_heard(client, "*-1\r\n$1\r\nv\r\n");
}

static int refuse_to_copy(cake_storage_t *storage, cake_slice_t keyspace, cake_slice_t key, cake_doc_t **doc)
{
    return CAKE_EIO;
}

static void small_replies_do_not_copy_a_large_string(void **state)
{
    scene_t *scene = scene_open(state, 1);
    client_t *client = scene_client(scene, 1);
    assert_answer(client, "SETRANGE k 99999 x\r\nEXPIRE k 100\r\nSTRLEN k", ":100000\r\n:1\r\n:100000\r\n");
    scene->storages[1].ops.get = refuse_to_copy;
    assert_answer(client, "STRLEN k\r\nGETRANGE k -1 -1\r\nGETBIT k 799993\r\nTTL k\r\nTYPE k\r\nEXISTS k none",
                  ":100000\r\n$1\r\nx\r\n:1\r\n:100\r\n+string\r\n:1\r\n");
    assert_answer(client, "MULTI\r\nSET j v\r\nSTRLEN j\r\nEXEC", OK QUEUED QUEUED "*2\r\n" OK ":1\r\n");
    scene_pass(scene, 101000);
    assert_answer(client, "STRLEN k", ":0\r\n");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        ON_BOTH(small_replies_do_not_copy_a_large_string),
        IN_MEMORY(a_write_during_a_long_transaction_aborts_it),
        ON_DISK(reads_of_other_keys_do_not_wait_for_a_write),
        ON_DISK(scripts_watch_and_info_do_not_wait_for_a_write),
        ON_DISK(scripts_that_cannot_overtake_run_once_after_the_write),
        ON_DISK(an_overtaking_watch_ignores_earlier_changes),
        ON_DISK(no_read_sees_a_write_that_fails_afterward),
        ON_DISK(a_paused_command_survives_the_failures_of_others),
        ON_DISK(a_writer_cannot_keep_a_rank_index_from_loading),
        IN_MEMORY(a_command_that_pauses_and_then_fails_gets_its_error),
        ON_BOTH(a_long_script_runs_once_on_its_own_thread),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
