#include "resp/scripts/script_test.h"

#define COUNTER                                                                                                        \
    "#!lua name=counting\nlocal calls = 0\n"                                                                           \
    "redis.register_function('add', function(keys, args) return redis.call('incrby', keys[1], args[1]) end)\n"         \
    "redis.register_function{function_name = 'calls', flags = {'no-writes'},"                                          \
    " callback = function() calls = calls + 1 return calls end}"
#define ONE(library, function)                                                                                         \
    "#!lua name=" library "\nredis.register_function('" function "', function() return 1 end)"

static void a_library_is_loaded_whole_or_not_at_all(void **state)
{
    client_t *client = client_of(state);
    assert_begins(client, "FUNCTION LOAD", COUNTER, "", "$8\r\ncounting\r\n");
    assert_begins(client, "FUNCTION LOAD", COUNTER, "", "-ERR Library 'counting' already exists\r\n");
    assert_begins(client, "FUNCTION LOAD", ONE("other", "ADD"), "", "-ERR Function ADD already exists\r\n");
    assert_begins(client, "FUNCTION LOAD REPLACE", ONE("counting", "one") " redis.call('ping')", "",
                  "-ERR Error registering");
    assert_begins(client, "FUNCTION LOAD REPLACE", ONE("counting", "one") " while true do end", "", TOO_LONG);
    assert_answer(client, "FCALL one 0", "-ERR Function not found\r\n");
    assert_answer(client, "FCALL_RO add 1 n 2",
                  "-ERR Can not execute a script with write flag using *_ro command.\r\n");
    assert_answer(client, "FCALL add 1 n x",
                  "-ERR value is not an integer or out of range script: add, on @user_function:3.\r\n");
    assert_answer(client, "FCALL_RO calls 0", ":1\r\n");
    assert_answer(client, "FCALL calls 0", ":1\r\n");
    assert_begins(client, "FUNCTION LOAD REPLACE", ONE("counting", "one"), "", "$8\r\ncounting\r\n");
    assert_answer(client, "FCALL add 1 n 2", "-ERR Function not found\r\n");
    assert_answer(
        client, "FUNCTION LIST LIBRARYNAME c*",
        "*1\r\n*6\r\n$12\r\nlibrary_name\r\n$8\r\ncounting\r\n$6\r\nengine\r\n$3\r\nLUA\r\n$9\r\nfunctions\r\n"
        "*1\r\n*6\r\n$4\r\nname\r\n$3\r\none\r\n$11\r\ndescription\r\n$-1\r\n$5\r\nflags\r\n*0\r\n");
    assert_answer(client, "FUNCTION FLUSH", "+OK\r\n");
    assert_answer(client, "FCALL one 0", "-ERR Function not found\r\n");
}

static void all_nodes_and_databases_have_a_library(void **state)
{
    (void)state;
    cluster_t cluster = {0};
    client_t first, second;
    cluster_open(&cluster, 2, 1, NULL);
    cluster_answer(&cluster, 1);
    client_open(&first, &cluster, 1);
    assert_begins(&first, "FUNCTION LOAD", COUNTER, "", "$8\r\ncounting\r\n");
    assert_answer(&first, "FLUSHALL", "+OK\r\n");
    cluster_wait(&cluster, cluster_is_equal, 60000);
    cluster_crash(&cluster, 2);
    cluster_start(&cluster, 2);
    cluster_answer(&cluster, 2);
    cluster_wait(&cluster, cluster_has_joined, 60000);
    cluster_wait(&cluster, cluster_is_equal, 60000);
    client_open(&second, &cluster, 2);
    assert_answer(&second, "SELECT 1", "+OK\r\n");
    assert_answer(&second, "FCALL add 1 n 2", ":2\r\n");
    assert_answer(&second, "FUNCTION DELETE counting", "+OK\r\n");
    cluster_wait(&cluster, cluster_is_equal, 60000);
    assert_answer(&first, "FCALL add 1 n 2", "-ERR Function not found\r\n");
    client_close(&first);
    client_close(&second);
    cluster_close(&cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        ON_A_NODE(a_library_is_loaded_whole_or_not_at_all),
        cmocka_unit_test(all_nodes_and_databases_have_a_library),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
