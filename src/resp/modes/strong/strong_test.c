/* Keys that are registers, on three acceptors. */
#include "register/cluster_test.h"
#include "resp/modes/merging/stall_test.h"

#define RELEASE "EVAL \"if redis.call('get',KEYS[1])==ARGV[1] then return redis.call('del',KEYS[1]) end return 0\" 1 "
#define COUNT   "EVAL \"local n=(redis.call('get',KEYS[1]) or 0)+1 redis.call('set',KEYS[1],n) return n\" 1 n\r\n"
#define EACH    20u

/* A client on each node, in the strong database. Keys that begin with lock: are strong in all. */
typedef struct trio {
    voting_t voting;
    client_t clients[4];
    cake_redis_t *ports[4];
} trio_t;

static int open_trio(void **state)
{
    static const char *const prefixes[] = {"token:", "lock:"};
    trio_t *trio = *state = calloc(1, sizeof *trio);
    voting_open(&trio->voting, 3);
    for (int id = 1; id <= 3; id++) {
        cake_redis_options_t options = CAKE_REDIS_OPTIONS_INIT;
        options.registers = trio->voting.nodes[id].registers;
        options.strong_prefixes = prefixes;
        options.strong_prefix_count = CAKE_COUNT_OF(prefixes);
        trio->ports[id] = cluster_answer_with(&trio->voting.cluster, id, options);
        client_open(&trio->clients[id], &trio->voting.cluster, id);
        assert_answer(&trio->clients[id], "SELECT 4", OK);
    }
    return 0;
}

static int close_trio(void **state)
{
    trio_t *trio = *state;
    for (int id = 1; id <= 3; id++)
        client_close(&trio->clients[id]);
    voting_close(&trio->voting);
    free(trio);
    return 0;
}

/* Node 3 starts again with other prefixes, so it must not grant a lock that is a register on the other nodes. */
static void a_node_with_other_strong_keys_rejects_commands(void **state)
{
    static const char *const same_keys[] = {"lock:", "lock:a", "token:"}, *const other_keys[] = {"token:"};
    trio_t *trio = *state;
    for (int differs = 0; differs <= 1; differs++) {
        cake_redis_options_t options = CAKE_REDIS_OPTIONS_INIT;
        options.registers = trio->voting.nodes[3].registers;
        options.strong_prefixes = differs ? other_keys : same_keys;
        options.strong_prefix_count = differs ? CAKE_COUNT_OF(other_keys) : CAKE_COUNT_OF(same_keys);
        client_close(&trio->clients[3]);
        assert_int_equal(cake_node_remove_extension(trio->voting.cluster.members[3].store->node, "datacake.redis"), 0);
        (void)cluster_answer_with(&trio->voting.cluster, 3, options);
        cake__world_run_for(trio->voting.cluster.world, 3000 * CAKE_NS_PER_MS); /* Gossip spreads the modes. */
        client_open(&trio->clients[3], &trio->voting.cluster, 3);
        assert_contains(&trio->clients[3], "GET lock:a", differs ? "-MISCONF database 0 has other strong keys" : NIL);
    }
    assert_answer(&trio->clients[1], "GET lock:a", NIL);
}

/* Each round makes up a verdict, which the next comparison must correct whichever allocation fails. */
static void modes_are_compared_again_after_a_failed_allocation(void **state)
{
    trio_t *trio = *state;
    cluster_t *cluster = &trio->voting.cluster;
    cake__resp_server_t *server = (cake__resp_server_t *)trio->ports[3];
    cake__world_run_for(cluster->world, 3000 * CAKE_NS_PER_MS);
    for (unsigned nth = 1; nth <= 6; nth++) {
        atomic_store(&server->modes.overruled_by[0], 1);
        cake__host_fail_alloc(cluster->members[3].host, nth, false);
        const int err = cake__redis_set_sharded(trio->ports[3], 0);
        cake__world_run_for(cluster->world, 1000 * CAKE_NS_PER_MS);
        assert_true(err != 0 || cake__overruled_dbs(server) == 0);
    }
}

static client_t *on(void **state, int id)
{
    return &((trio_t *)*state)->clients[id];
}

static voting_t *voting_of(void **state)
{
    return &((trio_t *)*state)->voting;
}

static const char *heard(client_t *client)
{
    cake__put_u8(&client->in, 0);
    client->in.len = 0;
    return (const char *)client->in.data;
}

static void commands_answer_as_redis_does_on_whichever_node(void **state)
{
    static const char *const lines[][2] = {{"GET k", NIL},
                                           {"SET k a XX", NIL},
                                           {"EXPIRE k 5", ":0\r\n"},
                                           {"SET k a NX EX 100", OK},
                                           {"SETNX k b", ":0\r\n"},
                                           {"SET k b KEEPTTL", OK},
                                           {"APPEND k c", ":2\r\n"},
                                           {"TTL k", ":100\r\n"},
                                           {"EXPIRE k 50 GT", ":0\r\n"},
                                           {"EXPIRE k 200", ":1\r\n"},
                                           {"TTL k", ":200\r\n"},
                                           {"INCR k", "-ERR value is not an integer or out of range\r\n"},
                                           {"SET k d IFEQ 0", NIL},
                                           {"SET k d IFEQ bc GET", "$2\r\nbc\r\n"},
                                           {"TTL k", ":-1\r\n"},
                                           {"GETEX k EX 30", "$1\r\nd\r\n"},
                                           {"PERSIST k", ":1\r\n"},
                                           {"PERSIST k", ":0\r\n"},
                                           {"DELIFEQ k e", ":0\r\n"},
                                           {"TYPE k", "+string\r\n"},
                                           {"DELIFEQ k d", ":1\r\n"},
                                           {"DEL k", ":0\r\n"},
                                           {"MSETEX 1 k a XX", ":0\r\n"},
                                           {"MSETEX 1 k a NX EX 40", ":1\r\n"},
                                           {"MSETEX 1 k b NX", ":0\r\n"},
                                           {"MSETEX 1 k c KEEPTTL", ":1\r\n"},
                                           {"TTL k", ":40\r\n"},
                                           {"DELEX k IFNE c", ":0\r\n"},
                                           {"DELEX k IFEQ c", ":1\r\n"},
                                           {"MSETEX 1 k a", ":1\r\n"},
                                           {"DELEX k", ":1\r\n"},
                                           {"DELEX k", ":0\r\n"},
                                           {"SETEX k 60 9223372036854775806", OK},
                                           {"INCR k", ":9223372036854775807\r\n"},
                                           {"INCR k", "-ERR increment or decrement would overflow\r\n"},
                                           {"TTL k", ":60\r\n"},
                                           {"SET k v NX PXAT 1", NIL},
                                           {"GETSET k \"\"", "$19\r\n9223372036854775807\r\n"},
                                           {"GETDEL k", "$0\r\n\r\n"},
                                           {"DECRBY k 3", ":-3\r\n"},
                                           {"EXPIRE k -1", ":1\r\n"},
                                           {"EXISTS k", ":0\r\n"},
                                           {"SET k v NX XX", "-ERR syntax error\r\n"},
                                           {"SET k v", OK}};
    for (size_t i = 0; i < CAKE_COUNT_OF(lines); i++)
        assert_answer(on(state, 1 + (int)(i % 3)), lines[i][0], lines[i][1]);
    assert_register(voting_of(state), 2, "k", "v");
}

static void plain_commands_are_one_call_each(void **state)
{
    say(on(state, 1), "SET k 1 NX PX 9000\r\nSET k 2 NX\r\nSET k 3\r\nINCR k\r\nEXPIRE k 9\r\nGET k\r\nDEL k\r\n");
    assert_heard(on(state, 1), OK NIL OK ":4\r\n:1\r\n$1\r\n4\r\n:1\r\n");
    assert_int_equal(state_of(voting_of(state), 1).reads, 1);
    assert_int_equal(state_of(voting_of(state), 1).changes, 6);
}

static void of_two_nodes_one_gets_the_lock(void **state)
{
    for (int round = 0; round < 20; round++) {
        say(on(state, 1), "SET lock 1 NX PX 60000\r\n");
        say(on(state, 2), "SET lock 2 NX PX 60000\r\n");
        pass_ms(voting_of(state), 1000);
        bool is_first = strcmp(heard(on(state, 1)), OK) == 0;
        assert_string_equal(heard(on(state, 2)), is_first ? NIL : OK);
        assert_answer(on(state, 3), is_first ? RELEASE "lock 2" : RELEASE "lock 1", ":0\r\n");
        assert_answer(on(state, 3), is_first ? RELEASE "lock 1" : RELEASE "lock 2", ":1\r\n");
    }
}

/* Each node sends one of these many times, at once. skipped: what comes before each number */
static void assert_each_number_once(void **state, const char *const lines[3], const char *const skipped[3])
{
    bool is_given[3 * EACH + 1] = {true};
    for (size_t i = 0; i < (size_t)3 * EACH; i++)
        say(on(state, 1 + (int)(i % 3)), lines[i % 3]);
    pass_ms(voting_of(state), 10000);
    for (int id = 1; id <= 3; id++) {
        const char *at = heard(on(state, id));
        for (unsigned long i = 0, last = 0; i < EACH; i++) {
            char *end;
            assert_memory_equal(at, skipped[id - 1], strlen(skipped[id - 1]));
            unsigned long number = strtoul(at + strlen(skipped[id - 1]), &end, 10);
            assert_true(number > last && number < CAKE_COUNT_OF(is_given) && !is_given[number]);
            is_given[last = number] = true;
            at = end + 2;
        }
    }
}

static void incr_gives_each_number_once(void **state)
{
    assert_each_number_once(state, (const char *[]){"INCR n\r\n", "INCR n\r\n", "INCR n\r\n"},
                            (const char *[]){":", ":", ":"});
}

static void scripts_and_transactions_run_again_when_overtaken(void **state)
{
    assert_each_number_once(
        state, (const char *[]){COUNT, COUNT, "MULTI\r\nEXISTS n\r\nDISCARD\r\nMULTI\r\nINCR n\r\nEXEC\r\n"},
        (const char *[]){":", ":", OK QUEUED OK OK QUEUED "*1\r\n:"});
    assert_true(state_of(voting_of(state), 1).conflicts + state_of(voting_of(state), 2).conflicts > 0);
}

static void a_lease_ends_late_never_early(void **state)
{
    voting_t *voting = voting_of(state);
    uint64_t began_ms = now_ms(voting);
    assert_answer(on(state, 1), "SET lock a NX PX 3000", OK);
    cake__host_jump_clock(voting->cluster.members[3].host, 2000); /* for this node it has one second left */
    assert_answer(on(state, 3), "APPEND lock b", ":2\r\n");
    do {
        assert_true(now_ms(voting) < began_ms + 6000);
        say(on(state, 2), "SETNX lock c\r\n");
        assert_true(client_wait(on(state, 2), has_line));
    } while (strcmp(heard(on(state, 2)), ":0\r\n") == 0 && (pass_ms(voting, 20), true));
    assert_true(now_ms(voting) >= began_ms + 3000);
    assert_register(voting, 1, "lock", "c");
}

static void watch_sees_changes_on_any_node(void **state)
{
    static const char *const changes[] = {"SET k 1", "SET k 1", "EXPIRE k 100", "DEL k"};
    for (size_t i = 0; i < CAKE_COUNT_OF(changes); i++) {
        assert_answer(on(state, 1), "WATCH k", OK);
        assert_answer(on(state, 2), changes[i], i < 2 ? OK : ":1\r\n");
        assert_answer(on(state, 1), "MULTI\r\nSET k 2\r\nEXEC", OK QUEUED "*-1\r\n");
    }
    assert_answer(on(state, 1), "WATCH k\r\nMULTI\r\nINCR k\r\nPING\r\nEXPIRE k 50\r\nEXEC\r\nTTL k",
                  OK OK QUEUED QUEUED QUEUED "*3\r\n:1\r\n+PONG\r\n:1\r\n:50\r\n");
}

/* In either order the later deadline stays. */
static void expire_overtakes_what_has_read_the_deadline(void **state)
{
    for (int i = 0; i < 6; i++) {
        client_t *careful = on(state, 1 + i % 3), *plain = on(state, 1 + (i + 1 + i / 3) % 3);
        assert_answer(plain, "SET k v EX 10", OK);
        say(careful, "EXPIRE k 100 GT\r\n");
        assert_answer(plain, "EXPIRE k 1000", ":1\r\n");
        assert_true(client_wait(careful, has_line));
        (void)heard(careful);
        assert_answer(plain, "TTL k\r\nGET k", ":1000\r\n$1\r\nv\r\n");
    }
}

static void what_spans_keys_or_is_no_string_is_refused(void **state)
{
    static const char *const lines[][2] = {
        {"MSET a 1 b 2", "-CROSSSLOT"},
        {"HSET a f v", "not supported on strong keys"},
        {"KEYS *", "not supported on strong keys"},
        {"FLUSHALL", "not supported on strong keys"},
        {"SET \"\" v", "1 to 508 bytes"},
        {"SETRANGE a 1048576 v", "1 MiB"},
        {"EVAL \"return redis.call('set','b',1)\" 1 a", "-CROSSSLOT"},
        {"EVAL \"return redis.call('set','a',1)\" 0", "-CROSSSLOT"},
        {"EVAL \"redis.call('set','a',1) while true do end\" 1 a", "nothing was written"},
        {"MULTI\r\nSET a 1\r\nSET b 1", "-CROSSSLOT"},
        {"EXEC", "-EXECABORT"},
        {"CLIENT TRACKING on\r\nGET a", "TRACKING cannot"}};
    for (size_t i = 0; i < CAKE_COUNT_OF(lines); i++)
        assert_contains(on(state, 1), lines[i][0], lines[i][1]);
    assert_answer(on(state, 2), "WATCH b\r\nMULTI\r\nSET a 1", OK OK QUEUED);
    assert_contains(on(state, 2), "EXEC", "-CROSSSLOT");
    assert_answer(on(state, 2), "EXISTS a\r\nEXISTS b", ":0\r\n:0\r\n");
}

static void a_prefix_makes_keys_strong_among_others(void **state)
{
    assert_answer(on(state, 1), "SELECT 2\r\nSET a 1\r\nSETNX lock:a 1\r\nINCR a\r\nKEYS *",
                  OK OK ":1\r\n:2\r\n*1\r\n$1\r\na\r\n");
    assert_answer(on(state, 2), "SETNX lock:a 2\r\nSELECT 2\r\nSETNX lock:a 2\r\n" RELEASE "lock:a 1",
                  ":1\r\n" OK ":0\r\n:1\r\n");
    assert_contains(on(state, 1), "SETNX b 1", "mode consistent");
    assert_contains(on(state, 1), "DEL a lock:a", "-CROSSSLOT");
    assert_contains(on(state, 1), "SORT list STORE lock:a", "not supported on strong keys");
    assert_contains(on(state, 1), "EVAL \"return redis.call('get','lock:a')\" 1 a", "-CROSSSLOT");
    assert_contains(on(state, 1), "EVAL \"return redis.call('get','a')\" 1 lock:a", "-CROSSSLOT");
}

static void a_message_of_a_script_comes_once_it_has_happened(void **state)
{
    client_t listener;
    client_open(&listener, &voting_of(state)->cluster, 1);
    assert_answer(&listener, "SUBSCRIBE c", "*3\r\n$9\r\nsubscribe\r\n$1\r\nc\r\n:1\r\n");
    say(on(state, 1), "EVAL \"redis.call('publish','c',redis.call('incr',KEYS[1]))\" 1 n\r\n");
    assert_heard(&listener, "*3\r\n$7\r\nmessage\r\n$1\r\nc\r\n$1\r\n1\r\n");
    assert_heard(on(state, 1), NIL);
    client_close(&listener);
}

/* The node is cut off ever later after the command. */
static void an_error_says_whether_it_may_have_happened(void **state)
{
    voting_t *voting = voting_of(state);
    unsigned uncertain = 0;
    for (uint64_t us = 0, is_done = false; !is_done; us += 200) {
        say(on(state, 1), "INCR n\r\n");
        cake__world_run_for(voting->cluster.world, us * 1000);
        cluster_cut_off(&voting->cluster, 1, true);
        assert_true(client_wait(on(state, 1), has_line));
        cluster_cut_off(&voting->cluster, 1, false);
        pass_ms(voting, 5000);
        const char *text = heard(on(state, 1));
        is_done = strcmp(text, ":1\r\n") == 0;
        bool is_uncertain = strstr(text, "-UNCERTAIN ") == text;
        assert_true(is_done || is_uncertain || strstr(text, "-NOREPLICAS ") == text);
        uncertain += is_uncertain;
        say(on(state, 2), "GETDEL n\r\n");
        assert_true(client_wait(on(state, 2), has_line));
        text = heard(on(state, 2));
        assert_true(strcmp(text, NIL) == 0 ? !is_done : (is_done || is_uncertain) && strcmp(text, "$1\r\n1\r\n") == 0);
    }
    assert_true(uncertain > 0);
}

static void while_one_waits_others_go_on(void **state)
{
    voting_t *voting = voting_of(state);
    client_t other;
    client_open(&other, &voting->cluster, 1);
    cluster_cut_off(&voting->cluster, 1, true);
    say(on(state, 1), "GET n\r\nPING\r\n");
    assert_answer(&other, "SET a 1", OK);
    assert_int_equal(on(state, 1)->in.len, 0);
    pass_ms(voting, 5000);
    const char *text = heard(on(state, 1));
    assert_memory_equal(text, "-NOREPLICAS ", 12);
    assert_non_null(strstr(text, "\r\n+PONG\r\n"));
    say(&other, "SET lock:a 1\r\n"); /* its client goes, and then its node, while the call is out */
    client_close(&other);
    say(on(state, 1), "INCR n\r\n");
    pass_ms(voting, 10);
    cluster_stop(&voting->cluster, 1);
}

static void send_and_close(void **state, const char *commands)
{
    client_t client;
    client_open(&client, &voting_of(state)->cluster, 1);
    say(&client, commands);
    client_close(&client);
}

static void the_delayed_commands_of_a_closed_connection_are_dropped(void **state)
{
    voting_t *voting = voting_of(state);
    send_and_close(state, "INCR lock:a\r\nINCR lock:a\r\n");
    pass_ms(voting, 500);
    assert_answer(on(state, 2), "SELECT 0\r\nGET lock:a", OK "$1\r\n2\r\n");
    cluster_cut_off(&voting->cluster, 1, true);
    send_and_close(state, "APPEND lock:a 0\r\nINCR lock:a\r\n");
    pass_ms(voting, 1200);
    cluster_cut_off(&voting->cluster, 1, false);
    pass_ms(voting, 10000);
    assert_answer(on(state, 2), "GET lock:a", "$1\r\n2\r\n");
}

#define ON_THREE(test) cmocka_unit_test_setup_teardown(test, open_trio, close_trio)

static void exec_fails_if_the_client_has_seen_a_key_that_is_gone_again(void **state)
{
    assert_answer(on(state, 1), "WATCH k\r\nGET k\r\nDEL k\r\nSET k v XX\r\nMULTI\r\nEXEC\r\nWATCH k",
                  OK NIL ":0\r\n" NIL OK "*0\r\n" OK);
    assert_answer(on(state, 2), "SET k v", OK);
    assert_answer(on(state, 1), "GET k", "$1\r\nv\r\n");
    assert_answer(on(state, 2), "DEL k", ":1\r\n");
    assert_answer(on(state, 1), "MULTI\r\nDEL k\r\nEXEC", OK QUEUED "*-1\r\n");
}

static void a_long_script_gets_the_configured_time(void **state)
{
    client_t *client = on(state, 1);
    assert_answer(client, "CONFIG SET lua-time-limit 100", OK);
    assert_answer(client, "EVAL \"redis.call('incr', KEYS[1]) " LONG_LOOP "return 7\" 1 n", ":7\r\n");
    assert_answer(client, "MULTI\r\nINCR n\r\nEVAL \"" LONG_LOOP "return 7\" 1 n\r\nEXEC",
                  OK QUEUED QUEUED "*2\r\n:2\r\n:7\r\n");
    assert_answer(client, "EVAL \"redis.call('incr', KEYS[1]) while true do end\" 1 n\r\nGET n",
                  "-ERR the script exceeded the time limit of 100 ms; nothing was written\r\n$1\r\n2\r\n");
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        ON_THREE(exec_fails_if_the_client_has_seen_a_key_that_is_gone_again),
        ON_THREE(commands_answer_as_redis_does_on_whichever_node),
        ON_THREE(a_long_script_gets_the_configured_time),
        ON_THREE(plain_commands_are_one_call_each),
        ON_THREE(of_two_nodes_one_gets_the_lock),
        ON_THREE(a_node_with_other_strong_keys_rejects_commands),
        ON_THREE(modes_are_compared_again_after_a_failed_allocation),
        ON_THREE(incr_gives_each_number_once),
        ON_THREE(scripts_and_transactions_run_again_when_overtaken),
        ON_THREE(a_lease_ends_late_never_early),
        ON_THREE(watch_sees_changes_on_any_node),
        ON_THREE(expire_overtakes_what_has_read_the_deadline),
        ON_THREE(what_spans_keys_or_is_no_string_is_refused),
        ON_THREE(a_prefix_makes_keys_strong_among_others),
        ON_THREE(a_message_of_a_script_comes_once_it_has_happened),
        ON_THREE(an_error_says_whether_it_may_have_happened),
        ON_THREE(while_one_waits_others_go_on),
        ON_THREE(the_delayed_commands_of_a_closed_connection_are_dropped),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
