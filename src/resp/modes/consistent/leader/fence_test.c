/* Tests of the fences of datacake/redis.h on three simulated nodes. */
#include "cluster/health/health_test.h"
#include "resp/clients_test.h"
#include "resp/modes/consistent/leader/for_server.h"
#include "resp/modes/consistent/site_test.h"

#include <datacake/consistent.h>

static uint64_t swap_fence(site_t *site, int id, uint64_t expected, uint64_t desired)
{
    uint64_t current = UINT64_MAX;
    assert_int_equal(cake_redis_swap_fence(site->redis[id], 0, expected, desired, &current), 0);
    return current;
}

/* Returns the first byte of the reply to a command of a conversion. */
static char present_fence(site_t *site, uint64_t fence, const char *command)
{
    const cake__item_t item = {CAKE__ITEM_COMMANDS, .author = CAKE__CONVERSION_BIT | fence, .body = S(command)};
    return send_item(site, 3, item).reply[0];
}

static void a_fence_keeps_clients_away_across_a_failover(void **state)
{
    site_t site = {0};
    open_led_site(&site);
    assert_int_equal(swap_fence(&site, 2, 0, 5), 5);
    assert_int_equal(swap_fence(&site, 3, 0, 6), 5);
    lead_from(&site, 2);
    assert_non_null(strstr(send_commands(&site, 1, "SET k client\r\n").reply, "-MISCONF database 0 is changing"));
    assert_int_equal(cake_consistent_put(site.redis[1], 0, S("k"), S("api"), 0, NULL, NULL), CAKE_EUNAVAILABLE);
    assert_int_equal(present_fence(&site, 5, "APPEND k copy\r\n"), ':');
    assert_int_equal(swap_fence(&site, 1, 5, 0), 0);
    assert_reply(&site, 1, "GET k\r\n", "$4\r\ncopy\r\n");
    test_close(&site.test);
}

static void a_delayed_command_of_an_earlier_conversion_is_rejected(void **state)
{
    site_t site = {0};
    open_led_site(&site);
    assert_int_equal(swap_fence(&site, 1, 0, 5), 5);
    assert_int_equal(swap_fence(&site, 2, 5, 6), 6);
    assert_int_equal(present_fence(&site, 5, "SET k stale\r\n"), '-');
    assert_int_equal(swap_fence(&site, 2, 6, 0), 0);
    assert_int_equal(present_fence(&site, 6, "SET k stale\r\n"), '-');
    assert_reply(&site, 1, "DBSIZE\r\n", ":0\r\n");
    test_close(&site.test);
}

static void a_fence_is_a_finding_but_leaves_the_nodes_ready(void **state)
{
    site_t site = {0};
    open_led_site(&site);
    assert_int_equal(swap_fence(&site, 1, 0, 0x15), 0x15);
    wait_ms(&site.test, 1000);
    for (int id = 1; id <= NODES; id++) {
        assert_finding(&site.test, id, "conversion_unfinished", "critical: Redis database 0 rejects commands");
        await_ready(&site.test, id);
    }
    assert_int_equal(swap_fence(&site, 1, 0x15, 0x16), 0x16);
    wait_ms(&site.test, 1000);
    assert_finding(&site.test, 2, "conversion_unfinished", NULL);
    assert_finding(&site.test, 2, "conversion_awaits_restart", "Restart each node");
    assert_int_equal(swap_fence(&site, 1, 0x16, 0), 0);
    wait_ms(&site.test, 1000);
    assert_finding(&site.test, 2, NULL, NULL);
    test_close(&site.test);
}

static void only_a_restore_makes_a_missing_entry_pending(void **state)
{
    site_t site = {0};
    open_led_site(&site);
    assert_reply(&site, 1, "XGROUP CREATE s g 0 MKSTREAM\r\n", "+OK\r\n");
    assert_int_equal(swap_fence(&site, 1, 0, CAKE__LOAD_MARKS), CAKE__LOAD_MARKS);
    assert_int_equal(present_fence(&site, CAKE__LOAD_MARKS, "XCLAIM s g c 0 1-1 RESTORING\r\n"), '*');
    assert_int_equal(swap_fence(&site, 1, CAKE__LOAD_MARKS, 0), 0);
    assert_reply(&site, 2, "XCLAIM s g c 0 2-2 RESTORING\r\n", "-ERR Unrecognized XCLAIM option 'RESTORING'\r\n");
    assert_reply(&site, 2, "XACK s g 1-1 2-2\r\n", ":1\r\n");
    test_close(&site.test);
}

static void a_restore_adds_no_pending_entry_above_maxmemory(void **state)
{
    site_t site = {0};
    client_t admin;
    open_led_site(&site);
    client_open(&admin, &site.test.voting.cluster, 2);
    assert_answer(&admin, "XGROUP CREATE s g 0 MKSTREAM\r\nCONFIG SET maxmemory 1", "+OK\r\n+OK\r\n");
    assert_int_equal(swap_fence(&site, 1, 0, CAKE__LOAD_MARKS), CAKE__LOAD_MARKS);
    char command[64];
    (void)snprintf(command, sizeof command, "CLIENT RESTORING %llu", (unsigned long long)CAKE__LOAD_MARKS);
    assert_answer(&admin, command, "+OK\r\n");
    assert_answer(&admin, "XCLAIM s g c 0 1-1 RESTORING", "-" CAKE__OVER_MAXMEMORY "\r\n");
    assert_answer(&admin, "MULTI\r\nXCLAIM s g c 0 1-1 RESTORING\r\nEXEC",
                  "+OK\r\n+QUEUED\r\n-EXECABORT Transaction discarded because of: " CAKE__OVER_MAXMEMORY "\r\n");
    assert_answer(&admin, "XCLAIM s g restoring 0 1-1 FORCE", "*0\r\n");
    client_close(&admin);
    test_close(&site.test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_fence_keeps_clients_away_across_a_failover),
        cmocka_unit_test(a_delayed_command_of_an_earlier_conversion_is_rejected),
        cmocka_unit_test(a_fence_is_a_finding_but_leaves_the_nodes_ready),
        cmocka_unit_test(only_a_restore_makes_a_missing_entry_pending),
        cmocka_unit_test(a_restore_adds_no_pending_entry_above_maxmemory),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
