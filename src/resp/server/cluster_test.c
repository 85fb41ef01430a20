/* These tests follow the Cluster port through elections and failures.
 * ctest: no-tsan: the simulated cluster has no threads */
#include "resp/server/scene_test.h"
#include "resp/modes/consistent/site_test.h"

#define NULL_REPLY "$-1\r\n"

/* Nodes 1 and 2 have a Cluster port, node 1 leads, and the client is on node 2. */
static void open_with_client(site_t *site, client_t *client)
{
    *site = (site_t){.cluster_nodes = 1 << 1 | 1 << 2};
    open_led_site(site);
    wait_ms(&site->test, 2000);
    client_open(client, &site->test.voting.cluster, 2);
    assert_answer(client, "GET a", "-MOVED 15495 10.0.0.1:6379\r\n");
}

static void close_with_client(site_t *site, client_t *client)
{
    client_close(client);
    test_close(&site->test);
}

static void a_new_leader_gets_clients_after_a_second(void **state)
{
    site_t site;
    client_t client;
    open_with_client(&site, &client);
    lead_from(&site, 2);
    wait_ms(&site.test, 2000);
    assert_answer(&client, "GET a", NULL_REPLY);
    lead_from(&site, 1);
    wait_ms(&site.test, 500);
    assert_contains(&client, "CLUSTER NODES", "10.0.0.1:6379@0 master - 0 0 1 connected 0-16383");
    assert_answer(&client, "GET a", NULL_REPLY);
    wait_ms(&site.test, 1000);
    assert_contains(&client, "GET a", "-MOVED ");
    close_with_client(&site, &client);
}

static void a_leader_without_the_port_gets_forwarded_commands(void **state)
{
    site_t site;
    client_t client;
    open_with_client(&site, &client);
    lead_from(&site, 3);
    wait_ms(&site.test, 2000);
    assert_contains(&client, "CLUSTER NODES", "10.0.0.1:6379@0 master - 0 0 1 connected 0-16383");
    assert_answer(&client, "GET a", NULL_REPLY);
    close_with_client(&site, &client);
}

static void a_node_without_a_majority_replies_clusterdown(void **state)
{
    site_t site;
    client_t client;
    open_with_client(&site, &client);
    crash_node(&site.test, 1);
    crash_node(&site.test, 3);
    wait_ms(&site.test, 30000);
    assert_contains(&client, "CLUSTER INFO", "cluster_state:fail");
    assert_contains(&client, "CLUSTER NODES", "myself,master - 0 0 2 connected 0-16383");
    assert_contains(&client, "GET a", "-CLUSTERDOWN a majority");
    close_with_client(&site, &client);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_new_leader_gets_clients_after_a_second),
        cmocka_unit_test(a_leader_without_the_port_gets_forwarded_commands),
        cmocka_unit_test(a_node_without_a_majority_replies_clusterdown),
    };
    return cmocka_run_group_tests(tests, NULL, NULL);
}
