/* The databases of a running port change their modes. Database 0 stays consistent, and its clients notice nothing. */
#include "resp/clients_test.h"
#include "resp/modes/consistent/site_test.h"

#define OK      "+OK\r\n"
#define CHANGED 3u /* The databases 1 to 3 change. */
#define ROUNDS  24u

typedef enum { ABSENT, DATA, QUORUM, CACHE, STRONG, CONSISTENT, MODE_COUNT } db_mode_t;

typedef struct {
    db_mode_t of_db[CHANGED + 1];
    bool has_prefix;
} modes_t;

static void set_modes(site_t *site, int id, const modes_t *modes)
{
    static const char *const keyspaces[] = {"zero", "one", "two", "three"}, *const prefixes[] = {"lock:"};
    cake_redis_db_t dbs[CHANGED + 1];
    cake_redis_options_t options = {sizeof options,
                                    .dbs = dbs,
                                    .registers = site->test.voting.nodes[id].registers,
                                    .strong_prefixes = prefixes,
                                    .strong_prefix_count = modes->has_prefix,
                                    .groups = site->test.nodes[id].groups};
    for (unsigned db = 0; db <= CHANGED; db++) {
        const db_mode_t mode = db == 0 ? CONSISTENT : modes->of_db[db];
        if (mode != ABSENT)
            dbs[options.db_count++] = (cake_redis_db_t){db, keyspaces[db], mode == CACHE,
                                                        mode == QUORUM ? CAKE_QUORUM : CAKE_NONE, mode == STRONG};
        options.consistent_dbs |= (uint32_t)(mode == CONSISTENT) << db;
    }
    assert_int_equal(cake__redis_set_modes(site->redis[id], &options), 0);
}

static void connect_to(client_t *client, site_t *site, int id, unsigned db)
{
    char select[16];
    client_open(client, &site->test.voting.cluster, id);
    (void)snprintf(select, sizeof select, "SELECT %u\r\n", db);
    client_send(client, S(select));
}

static bool has_received(client_t *client, const char *text)
{
    cake__put_u8(&client->in, 0);
    client->in.len--;
    return strstr((const char *)client->in.data, text) != NULL;
}

/* Each mode replies to these three commands in its own way. */
static void assert_mode(site_t *site, int id, unsigned db, const modes_t *modes)
{
    const db_mode_t mode = modes->of_db[db];
    const bool is_merging = mode == DATA || mode == QUORUM;
    client_t client;
    connect_to(&client, site, id, db);
    if (mode != ABSENT)
        client_send(&client, S("SETNX plain 1\r\nXLEN stream\r\nHLEN lock:a\r\n"));
    wait_ms(&site->test, 500);
    assert_int_equal(has_received(&client, "out of range"), mode == ABSENT);
    assert_false(has_received(&client, "MISCONF"));
    assert_int_equal(has_received(&client, OK "-"), is_merging);
    assert_int_equal(has_received(&client, ":0\r\n:0\r\n"), mode == CONSISTENT);
    assert_int_equal(has_received(&client, "'hlen' is not supported on strong keys"),
                     mode == STRONG || (modes->has_prefix && (is_merging || mode == CACHE)));
    client_close(&client);
}

static void random_changes_leave_the_other_databases_alone(void **state)
{
    static const char *const activities[] = {"BLPOP jobs 0\r\n",
                                             "MULTI\r\nINCR n\r\n",
                                             "WATCH n\r\nSELECT 0\r\n",
                                             "SUBSCRIBE news\r\n",
                                             "INCR n\r\nINCR n\r\nHSET h f 1\r\nINCR lock:n\r\nWAIT 2 0\r\n",
                                             "CLIENT TRACKING ON\r\nGET n\r\nKEYS *\r\n",
                                             "EVAL \"return redis.call('incr',KEYS[1])\" 1 n\r\nINFO\r\n"};
    site_t site = {0};
    client_t steady[NODES + 1], others[4];
    cake__random_t random;
    modes_t modes = {{[1] = DATA}};
    unsigned count = 0;
    (void)state;
    cake__random_init(&random, 1);
    open_led_site(&site);
    for (int id = 1; id <= NODES; id++)
        client_open(&steady[id], &site.test.voting.cluster, id);
    for (unsigned round = 0; round < ROUNDS; round++) {
        const modes_t before = modes;
        const unsigned db = 1 + (unsigned)cake__random_below(&random, CHANGED);
        modes.of_db[db] = (db_mode_t)cake__random_below(&random, MODE_COUNT);
        modes.has_prefix ^= cake__random_below(&random, 4) == 0;
        for (int id = 1; id <= NODES; id++) {
            char reply[16];
            const size_t other_count = before.of_db[db] == ABSENT ? 0 : CAKE_COUNT_OF(others);
            for (size_t i = 0; i < other_count; i++) {
                connect_to(&others[i], &site, id, db);
                client_send(&others[i], S(activities[cake__random_below(&random, CAKE_COUNT_OF(activities))]));
            }
            client_send(&steady[id], S("INCR steady\r\n"));
            wait_ms(&site.test, cake__random_below(&random, 3));
            set_modes(&site, id, &modes);
            wait_ms(&site.test, 100);
            (void)snprintf(reply, sizeof reply, ":%u\r\n", ++count);
            assert_true(has_received(&steady[id], reply));
            assert_answer(&steady[id], "PING", "+PONG\r\n");
            for (size_t i = 0; i < other_count; i++)
                client_close(&others[i]);
        }
        wait_ms(&site.test, 3000);
        assert_mode(&site, 1 + (int)(round % NODES), db, &modes);
    }
    for (int id = 1; id <= NODES; id++)
        client_close(&steady[id]);
    test_close(&site.test);
}

static void a_transaction_ends_with_a_database_that_it_has_visited(void **state)
{
    site_t site = {.has_second_db = true};
    client_t visitor, local;
    (void)state;
    open_led_site(&site);
    client_open(&visitor, &site.test.voting.cluster, 1);
    client_open(&local, &site.test.voting.cluster, 1);
    assert_answer(&visitor, "MULTI\r\nSELECT 1\r\nINCR n\r\nSELECT 0", OK "+QUEUED\r\n+QUEUED\r\n+QUEUED\r\n");
    assert_answer(&local, "MULTI\r\nINCR n", OK "+QUEUED\r\n");
    set_modes(&site, 1, &(modes_t){{[1] = ABSENT}});
    assert_true(client_wait(&visitor, client_is_closed));
    assert_answer(&local, "EXEC", "*1\r\n:1\r\n");
    client_close(&visitor);
    client_close(&local);
    test_close(&site.test);
}

/* Node 2 gives the new mode a majority, but node 3 learns of that only by gossip. */
static void a_new_mode_waits_for_the_nodes_with_the_old_one(void **state)
{
    const modes_t strong = {{[1] = STRONG}};
    site_t site = {0};
    client_t client;
    (void)state;
    open_led_site(&site);
    set_modes(&site, 1, &strong);
    client_open(&client, &site.test.voting.cluster, 2);
    client_send(&client, S("BLPOP pause 1\r\nSELECT 1\r\nSET lock 1 NX\r\n"));
    set_modes(&site, 2, &strong);
    assert_true(has_received(&client, "-MISCONF database 1 is changing its mode"));
    cake__buf_clear(&client.in);
    assert_answer(&client, "SET lock 1 NX", OK);
    client_close(&client);
    test_close(&site.test);
}

/* A conversion opens such a port. */
static void a_private_port_leaves_the_receipts_of_the_public_one_intact(void **state)
{
    const cake_redis_db_t db = {.keyspace = "private"};
    const cake_redis_options_t options = {sizeof options, .dbs = &db, .db_count = 1, .is_private = true};
    site_t site = {0};
    cake_redis_t *port;
    client_t client;
    (void)state;
    open_led_site(&site);
    client_open(&client, &site.test.voting.cluster, 1);
    assert_answer(&client, "SELECT 1", OK);
    assert_int_equal(cake_redis_open(site.test.voting.cluster.members[1].store, &options, &port), 0);
    assert_answer(&client, "SET a 1\r\nWAIT 2 200", OK ":2\r\n");
    assert_int_equal(cake_redis_close(port), 0);
    assert_answer(&client, "SET a 2\r\nWAIT 2 200", OK ":2\r\n");
    client_close(&client);
    test_close(&site.test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {cmocka_unit_test(random_changes_leave_the_other_databases_alone),
                                       cmocka_unit_test(a_transaction_ends_with_a_database_that_it_has_visited),
                                       cmocka_unit_test(a_new_mode_waits_for_the_nodes_with_the_old_one),
                                       cmocka_unit_test(a_private_port_leaves_the_receipts_of_the_public_one_intact)};
    return cmocka_run_group_tests(tests, NULL, NULL);
}
