/* Commands are atomic although the application writes to their keyspace concurrently. */
#include "resp/modes/merging/stall_test.h"

#define APPEND_SCRIPT(pause)                                                                                           \
    "EVAL \"local v = redis.call('get', 'k') or '' " pause "redis.call('set', 'k', v .. '+')\" 0"

static cake_store_t *store_of(scene_t *scene)
{
    return scene->cluster.members[1].store;
}

static void expect_success(const cake_result_t *result, void *arg)
{
    assert_int_equal(result->err, 0);
}

static void start_put(scene_t *scene, const char *key, const char *value, cake_done_fn done)
{
    assert_int_equal(
        cake_store_put_async(store_of(scene), "cache", cake_key_str(key), value, strlen(value), CAKE_NONE, done, scene),
        0);
}

static bool has_script_run(void *server)
{
    return is_script_running(server) && ((cake__resp_server_t *)server)->context.txn.count > 0;
}

static bool is_locked(void *server)
{
    return ((cake__resp_server_t *)server)->merging.isolation.locked_dbs != 0;
}

static bool is_lock_pending(void *server)
{
    return ((cake__resp_server_t *)server)->merging.isolation.pending_locks > 0;
}

static void a_long_script_does_not_overwrite_a_concurrent_write(void **state)
{
    ((scene_t *)*state)->options.script_timeout_ms = 100;
    scene_t *scene = scene_open(state, 1);
    client_t *client = scene_client(scene, 1);
    say(client, APPEND_SCRIPT(LONG_LOOP) "\r\nGET k\r\n");
    run_until(scene, has_script_run);
    start_put(scene, "k", "b", expect_success);
    assert_heard(client, NIL "$2\r\nb+\r\n");
}

/* The commands read before the put is visible, and their write is queued after it. */
static void race_with_put(scene_t *scene, client_t *client, const char *key, const char *commands)
{
    assert_contains(client, "DEL k j", ":");
    scene_pass(scene, 100);
    store_of(scene)->lanes->all[0].is_busy = true;
    start_put(scene, key, "b", expect_success);
    stall_write(scene, client, commands);
    scene_pass(scene, 1);
    resume_write(scene);
}

static void no_command_overwrites_a_queued_write_that_it_has_not_seen(void **state)
{
    static const char *const cases[][2] = {
        {APPEND_SCRIPT("") "\r\nGET k\r\n", NIL "$2\r\nb+\r\n"},
        {"APPEND k +\r\n", ":2\r\n"},
        {"SET k v EX 9 NX\r\n", NIL},
        {"MSETNX j v k v\r\n", ":0\r\n"},
        {"MSETEX 2 j v k v EX 9 NX\r\n", ":0\r\n"},
        {"MULTI\r\nDBSIZE\r\nINCR j\r\nEXEC\r\n", OK QUEUED QUEUED "*2\r\n:1\r\n:1\r\n"},
        {"WATCH k\r\nMULTI\r\nSET j v\r\nEXEC\r\n", OK OK QUEUED "*-1\r\n"},
        {"SELECT 0\r\nWATCH k\r\nSELECT 3\r\nMULTI\r\nSET j v\r\nEXEC\r\n", OK OK OK OK QUEUED "*-1\r\n"}};
    scene_t *scene = scene_open(state, 1);
    client_t *client = scene_client(scene, 1);
    for (size_t i = 0; i < CAKE_COUNT_OF(cases); i++) {
        race_with_put(scene, client, "k", cases[i][0]);
        assert_heard(client, cases[i][1]);
    }
}

static void a_write_of_another_key_is_no_conflict(void **state)
{
    scene_t *scene = scene_open(state, 1);
    client_t *client = scene_client(scene, 1);
    race_with_put(scene, client, "j", "APPEND k +\r\n");
    assert_heard(client, ":1\r\n");
    assert_contains(client, "INFO commandstats", "cmdstat_append:calls=1,");
}

static void a_conflict_does_not_restart_the_timeout_of_a_blocked_command(void **state)
{
    scene_t *scene = scene_open(state, 1);
    client_t *client = scene_client(scene, 1), *other = scene_client(scene, 1);
    assert_answer(client, "SET k a", OK);
    say(client, "BLPOP none 1\r\nAPPEND k +\r\n");
    scene_pass(scene, 900);
    store_of(scene)->lanes->all[0].is_busy = true;
    start_put(scene, "k", "b", expect_success);
    scene_pass(scene, 300);
    resume_write(scene);
    scene_pass(scene, 300);
    assert_answer(other, "GET k", "$2\r\nb+\r\n");
}

static void a_drop_is_a_conflict(void **state)
{
    scene_t *scene = scene_open(state, 1);
    client_t *client = scene_client(scene, 1);
    assert_answer(client, "SET k old", OK);
    scene_pass(scene, 100);
    store_of(scene)->lanes->all[0].is_busy = true;
    assert_int_equal(cake_store_drop_async(store_of(scene), "cache", NULL, expect_success, NULL), 0);
    stall_write(scene, client, "APPEND k +\r\n");
    resume_write(scene);
    assert_heard(client, ":1\r\n");
}

static void a_write_during_the_second_attempt_follows_it(void **state)
{
    scene_t *scene = scene_open(state, 1);
    client_t *client = scene_client(scene, 1);
    race_with_put(scene, client, "k", "APPEND k +\r\n");
    run_until(scene, is_locked);
    start_put(scene, "k", "last", expect_success);
    assert_heard(client, ":2\r\n");
    scene_pass(scene, 100);
    assert_answer(client, "GET k", "$4\r\nlast\r\n");
}

static void put_again(const cake_result_t *result, void *arg)
{
    scene_t *scene = arg;
    if (result->err == 0)
        (void)cake_store_put_async(store_of(scene), "cache", cake_key_str("k"), "b", 1, CAKE_NONE, put_again, scene);
}

/* The simulator cannot commit a write in the middle of a command, so this test counts the attempts. */
static void a_read_of_a_key_that_keeps_changing_is_repeated_once(void **state)
{
    scene_t *scene = scene_open(state, 1);
    client_t *client = scene_client(scene, 1);
    start_put(scene, "k", "b", put_again);
    assert_answer(client, "MGET j k", "*2\r\n" NIL "$1\r\nb\r\n");
    assert_contains(client, "INFO commandstats", "cmdstat_mget:calls=2,");
}

static void the_port_closes_while_it_waits_for_a_lock(void **state)
{
    scene_t *scene = scene_open(state, 1);
    start_put(scene, "k", "b", put_again);
    say(scene_client(scene, 1), "MGET j k\r\n");
    run_until(scene, is_lock_pending);
    assert_int_equal(cake_redis_close(scene->redis[1]), 0);
    assert_int_equal(cake_store_put(store_of(scene), "cache", cake_key_str("j"), "v", 1, CAKE_NONE), 0);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        ON_BOTH(a_long_script_does_not_overwrite_a_concurrent_write),
        ON_BOTH(no_command_overwrites_a_queued_write_that_it_has_not_seen),
        ON_DISK(a_write_of_another_key_is_no_conflict),
        ON_BOTH(a_conflict_does_not_restart_the_timeout_of_a_blocked_command),
        ON_BOTH(a_drop_is_a_conflict),
        ON_DISK(a_write_during_the_second_attempt_follows_it),
        ON_DISK(a_read_of_a_key_that_keeps_changing_is_repeated_once),
        ON_DISK(the_port_closes_while_it_waits_for_a_lock),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
