/* This test opens a port that waits for its admission, as the server's port does until the settings apply.
 * ctest: no-tsan: the simulated cluster has no threads */
#include "resp/clients_test.h"
#include "resp/server/for_server.h"

static void a_command_waits_for_the_admission(void **state)
{
    cluster_t cluster = {0};
    client_t client;
    cake_redis_t *redis;
    char addr[32];
    (void)snprintf(addr, sizeof addr, "10.0.0.1:%d", REDIS_PORT);
    const cake_redis_db_t db = {0, "data"};
    const cake_redis_options_t options = {
        .size = sizeof options, .listen_addr = addr, .trusts_network = true, .dbs = &db, .db_count = 1};
    cluster_open(&cluster, 1, 1, NULL);
    assert_int_equal(cake__redis_open_with(cluster.members[1].store, &options,
                                           &(cake__redis_extras_t){.awaits_admission = true}, &redis),
                     0);
    client_open(&client, &cluster, 1);
    client_send(&client, cake__slice_str("CLIENT UNPAUSE\r\nSET key value\r\n"));
    cake__world_run_for(cluster.world, 30 * SECOND_NS);
    assert_int_equal(client.in.len, 0);
    assert_int_equal(cake__redis_admit_clients(redis), 0);
    client.awaits = strlen("+OK\r\n+OK\r\n");
    assert_true(client_wait(&client, client_is_answered));
    assert_answer(&client, "GET key", "$5\r\nvalue\r\n");
    client_close(&client);
    cluster_close(&cluster);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(a_command_waits_for_the_admission)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
