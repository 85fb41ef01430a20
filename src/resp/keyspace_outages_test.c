/* Tests of the Redis clients of a sharded keyspace whose shard is silent or lost. The only shard of "ks" is on nodes 4
 * and 5, and the clients use node 1. */
#include "cluster/sharded_test.h"

#include <stdlib.h>

#include <datacake/health.h>

#include "resp/clients_test.h"
#include "resp/session/outage.h"

#define NODES 5
#define FLUSH ">2\r\n$10\r\ninvalidate\r\n_\r\n"

enum { WRITER, CACHER, WORKER, LAST_WORKER = WORKER + 2, EVENTS, PATTERN, NEWS, CLIENTS };

typedef struct {
    voting_t voting;
    cake_redis_db_t db;
    client_t clients[CLIENTS];
} site_t;

static void open_port(site_t *site, int id)
{
    cake_redis_options_t options = CAKE_REDIS_OPTIONS_INIT;
    cake_redis_t *redis;
    char addr[32];
    snprintf(addr, sizeof addr, "10.0.0.%d:%d", id, REDIS_PORT);
    options.listen_addr = addr;
    options.trusts_network = true;
    options.dbs = &site->db;
    options.db_count = 1;
    assert_int_equal(cake_redis_open(store_at(&site->voting, id), &options, &redis), 0);
}

/* Returns whether the client has received the text since the previous call. */
static bool has_received(client_t *client, const char *text)
{
    cake__put_u8(&client->in, 0);
    client->in.len = 0;
    return strstr((const char *)client->in.data, text) != NULL;
}

static void ask(site_t *site, int client, const char *commands, const char *reply)
{
    client_send(&site->clients[client], cake__slice_str(commands));
    pass_ms(&site->voting, 1500);
    if (!has_received(&site->clients[client], reply))
        fail_msg("the reply to %s is %s", commands, site->clients[client].in.data);
}

static void open_site(site_t *site, bool is_cache)
{
    site->db = (cake_redis_db_t){0, "ks", is_cache, CAKE_NONE};
    voting_open(&site->voting, NODES);
    site->voting.cluster.options.capacity_bytes = 1000;
    for (int id = 1; id <= NODES; id++) {
        store_at(&site->voting, id)->options.capacity_bytes = id <= 3 ? 1 : 1000;
        open_port(site, id);
    }
    assert_int_equal(create_keyspace(&site->voting, "ks", 1, 2, NULL), 0);
    await_placement(&site->voting);
    for (int i = 0; i < CLIENTS; i++)
        client_open(&site->clients[i], &site->voting.cluster, 1);
    ask(site, WRITER, "CONFIG SET notify-keyspace-events KA\nSET k v\n", "+OK\r\n+OK\r\n");
    ask(site, EVENTS, "SUBSCRIBE __keyspace@0__:k\n", ":1");
    ask(site, PATTERN, "PSUBSCRIBE *:k\n", ":1");
    ask(site, NEWS, "SUBSCRIBE news\nPSUBSCRIBE news.*\n", ":2");
    ask(site, CACHER, "HELLO 3\nCLIENT TRACKING ON\nGET k\n", "$1\r\nv\r\n");
    for (int worker = WORKER; is_cache && worker <= LAST_WORKER; worker++)
        client_send(&site->clients[worker], cake__slice_str("BLPOP jobs 0\n"));
    pass_ms(&site->voting, 3 * CAKE__OUTAGE_MS);
    for (int i = 0; i < CLIENTS; i++)
        assert_true(!site->clients[i].is_closed && site->clients[i].in.len == 0);
}

static void close_site(site_t *site)
{
    for (int i = 0; i < CLIENTS; i++)
        client_close(&site->clients[i]);
    voting_close(&site->voting);
}

static void assert_notified(site_t *site)
{
    assert_true(has_received(&site->clients[CACHER], FLUSH));
    assert_true(site->clients[EVENTS].is_closed && site->clients[PATTERN].is_closed);
    assert_false(site->clients[NEWS].is_closed || site->clients[WRITER].is_closed || site->clients[CACHER].is_closed);
}

static void replace_replicas(site_t *site)
{
    for (int id = 4; id <= NODES; id++) {
        crash(&site->voting, id);
        cake_storage_close(site->voting.cluster.members[id].storage);
        assert_int_equal(cake_memory_open(&site->voting.cluster.members[id].storage), 0);
        lose_disk(&site->voting, id);
    }
    for (int id = 4; id <= NODES; id++) {
        cluster_start(&site->voting.cluster, id);
        open_registers(&site->voting, id);
        open_port(site, id);
    }
    pass_ms(&site->voting, CAKE__OUTAGE_MS - 2000);
}

static void append_code(const cake_finding_t *finding, void *codes)
{
    snprintf((char *)codes + strlen(codes), 512 - strlen(codes), "%s ", finding->code);
}

static bool has_finding(site_t *site, const char *code)
{
    cake_health_t health = CAKE_HEALTH_INIT;
    char codes[512] = "";
    assert_int_equal(cake_cluster_health(site->voting.cluster.members[1].node, &health, append_code, codes), 0);
    return strstr(codes, code) != NULL;
}

static void the_clients_of_a_silent_shard_are_notified(void **state)
{
    site_t site = {0};
    open_site(&site, true);
    cluster_cut_off(&site.voting.cluster, 4, true);
    cluster_cut_off(&site.voting.cluster, 5, true);
    pass_ms(&site.voting, CAKE__OUTAGE_MS - 1000);
    assert_false(site.clients[EVENTS].is_closed);
    pass_ms(&site.voting, 8000);
    assert_notified(&site);
    for (int worker = WORKER; worker <= LAST_WORKER; worker++)
        assert_true(has_received(&site.clients[worker], "shard 0 of keyspace ks"));

    ask(&site, NEWS, "SUBSCRIBE __keyspace@0__:k\n", ":3");
    pass_ms(&site.voting, 2 * CAKE__OUTAGE_MS);
    assert_false(site.clients[NEWS].is_closed);
    assert_true(has_received(&site.clients[CACHER], FLUSH));
    close_site(&site);
}

static void the_loss_of_one_replica_disconnects_no_client(void **state)
{
    site_t site = {0};
    open_site(&site, true);
    crash(&site.voting, 4);
    pass_ms(&site.voting, 3 * CAKE__OUTAGE_MS);
    for (int i = 0; i < CLIENTS; i++)
        assert_false(site.clients[i].is_closed);
    close_site(&site);
}

static void a_lost_shard_of_data_waits_and_notifies_its_clients(void **state)
{
    site_t site = {0};
    open_site(&site, false);
    replace_replicas(&site);
    assert_notified(&site);
    ask(&site, WRITER, "GET k\n", "nobody has confirmed the loss");
    assert_true(has_finding(&site, "shard_lost"));
    close_site(&site);
}

static void a_lost_shard_of_a_cache_continues_and_reports_its_loss(void **state)
{
    site_t site = {0};
    open_site(&site, true);
    replace_replicas(&site);
    ask(&site, WRITER, "GET k\nSET k w\n", "$-1\r\n+OK\r\n");
    assert_notified(&site);
    assert_true(has_finding(&site, "shard_data_lost") && !has_finding(&site, "shard_lost"));
    close_site(&site);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(the_clients_of_a_silent_shard_are_notified),
        cmocka_unit_test(the_loss_of_one_replica_disconnects_no_client),
        cmocka_unit_test(a_lost_shard_of_data_waits_and_notifies_its_clients),
        cmocka_unit_test(a_lost_shard_of_a_cache_continues_and_reports_its_loss),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
