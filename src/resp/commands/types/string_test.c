/* These tests cover MSETEX, DELEX and DIGEST in a cache and in a consistent database.
 * ctest: no-tsan: the simulated cluster has no threads */
#include "resp/server/scene_test.h"
#include "resp/modes/consistent/site_test.h"

#define YES    ":1\r\n"
#define NO     ":0\r\n"
#define SYNTAX "-ERR syntax error"
#define HELLO  "b6acb9d84a38ff74" /* The documentation of Redis gives this digest for "Hello world". */

/* Each command must get a reply that contains the text after it. */
static const char *const steps[][2] = {
    {"MSETEX 2 a 1 b 2 EX 100", YES},
    {"MGET a b", "$1\r\n1\r\n$1\r\n2\r\n"},
    {"TTL b", ":100\r\n"},
    {"MSETEX 2 c 3 b 3 NX", NO},
    {"MSETEX 2 a 3 c 3 XX", NO},
    {"MGET a b c", "$1\r\n1\r\n$1\r\n2\r\n$-1\r\n"},
    {"MSETEX 2 c 4 b 4 KEEPTTL", YES},
    {"TTL b", ":100\r\n"},
    {"TTL c", ":-1\r\n"},
    {"MSETEX 2 nx 5 ex 5 NX", YES},
    {"MSETEX 2 a 5 a 6 XX", YES},
    {"GET a", "\n6\r\n"},
    {"TTL a", ":-1\r\n"},
    {"MSETEX 2 a 7 b 7 PXAT 1", YES},
    {"EXISTS a b", NO},
    {"MSETEX 0 a 1", "-ERR invalid numkeys"},
    {"MSETEX 2 a 1 b", SYNTAX},
    {"MSETEX 9223372036854775807 a 1", SYNTAX},
    {"MSETEX 1 a 1 GET", SYNTAX},
    {"MSETEX 1 a 1 NX XX", SYNTAX},
    {"MSETEX 1 a 1 EX 0", "-ERR invalid expire time in 'msetex'"},
    {"DIGEST a", "$-1\r\n"},
    {"DELEX a IFNE x", NO},
    {"DELEX a IFDNE " HELLO, NO},
    {"SET a \"Hello world\"", OK},
    {"DIGEST a", "$16\r\n" HELLO "\r\n"},
    {"DELEX a IFEQ x", NO},
    {"DELEX a IFNE \"Hello world\"", NO},
    {"DELEX a IFDNE " HELLO, NO},
    {"DELEX a IFDEQ 0000000000000000", NO},
    {"DELEX a IFDNE b6ac", "16 hexadecimal"},
    {"DELEX a IFDNE b6acb9d84a38ff7x", "16 hexadecimal"},
    {"DELEX a IF x", SYNTAX},
    {"DELEX a IFEQ", "wrong number of arguments"},
    {"DELEX a IFDEQ B6ACB9D84A38FF74", YES},
    {"DELEX c IFEQ 4", YES},
    {"DELEX nx IFNE 4", YES},
    {"DELEX ex IFDNE " HELLO, YES},
    {"EXISTS a c nx ex", NO},
    {"SET a 1 IFDEQ " HELLO, "$-1\r\n"},
    {"SET a 1 IFDNE b6ac", "16 hexadecimal"},
    {"SET a \"Hello world\" IFNE 1", OK},
    {"SET a 1 IFDNE " HELLO, "$-1\r\n"},
    {"SET a 1 IFDEQ " HELLO " GET", "Hello world"},
    {"SET a 2 IFNE 1", "$-1\r\n"},
    {"SET a 2 IFNE 2 IFEQ 1", SYNTAX},
    {"SET a 2 IFDNE " HELLO " EX 100", OK},
    {"GETDEL a", "\n2\r\n"},
    {"RPUSH list 1", YES},
    {"SET list 1 IFNE 1", "-WRONGTYPE"},
    {"DIGEST list", "-WRONGTYPE"},
    {"DELEX list IFNE 1", "-WRONGTYPE"},
    {"DELEX list", YES},
    {"DELEX list", NO},
};

static void run_steps(client_t *client)
{
    for (size_t i = 0; i < CAKE_COUNT_OF(steps); i++)
        assert_contains(client, steps[i][0], steps[i][1]);
}

static void the_commands_work_in_a_cache(void **state)
{
    run_steps(scene_client(scene_open(state, 1), 1));
}

static void the_commands_work_on_a_follower(void **state)
{
    site_t site = {0};
    client_t client;
    open_led_site(&site);
    client_open(&client, &site.test.voting.cluster, 2);
    run_steps(&client);
    client_close(&client);
    test_close(&site.test);
}

#define EVENT(key, name) "*3\r\n$7\r\nmessage\r\n$16\r\n__keyspace@0__:" key "\r\n" name "\r\n"

static void each_changed_key_gets_its_events(void **state)
{
    site_t site = {0};
    client_t client, listener;
    open_led_site(&site);
    client_open(&client, &site.test.voting.cluster, 2);
    client_open(&listener, &site.test.voting.cluster, 3);
    assert_answer(&client, "CONFIG SET notify-keyspace-events KA", OK);
    assert_contains(&listener, "SUBSCRIBE __keyspace@0__:a __keyspace@0__:b", "subscribe");
    wait_ms(&site.test, 1000);
    assert_answer(&client, "MSETEX 2 a 1 b 1 EX 100\r\nMSETEX 1 a 2 NX\r\nDELEX a IFEQ 2\r\nDELEX b IFEQ 1",
                  YES NO NO YES);
    assert_heard(&listener, EVENT("a", "$3\r\nset") EVENT("a", "$6\r\nexpire") EVENT("b", "$3\r\nset")
                                EVENT("b", "$6\r\nexpire") EVENT("b", "$3\r\ndel"));
    client_close(&listener);
    client_close(&client);
    test_close(&site.test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        IN_MEMORY(the_commands_work_in_a_cache),
        cmocka_unit_test(the_commands_work_on_a_follower),
        cmocka_unit_test(each_changed_key_gets_its_events),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
