/* These tests download RDB files as redis-cli --rdb does, and disturb the transfers.
 * ctest: no-tsan: the simulated cluster has no threads */
#include "resp/server/scene_test.h"
#include "resp/modes/consistent/routes_test.h"

#include <datacake/rdb.h>

#define REPLCONF    "REPLCONF capa eof rdb-only 1"
#define MARK_BYTES  40u
#define FIRST_LINE  (sizeof "$EOF:\r\n" - 1 + MARK_BYTES)
#define FIELD_COUNT 60
#define FIELD_BYTES 100000

/* The hash is longer than several chunks of a snapshot, and than the buffers of a connection. */
static void open_filled_site(site_t *site)
{
    char command[160];
    site->omits_data_db = true;
    open_with_two_replicas(site);
    (void)snprintf(command, sizeof command,
                   "EVAL \"for i = 1, %d do redis.call('hset', 'hash', i, string.rep('x', %d)) end\" 0\r\n",
                   FIELD_COUNT, FIELD_BYTES);
    assert_reply(site, 1, command, "$-1\r\n");
    (void)snprintf(command, sizeof command,
                   "EVAL \"for i = 1, 30 do redis.call('setrange', 'k' .. i, %d, 'x') end\" 0\r\n", FIELD_BYTES);
    assert_reply(site, 1, command, "$-1\r\n");
}

static void request_file(site_t *site, client_t *client, int id)
{
    client_open(client, &site->test.voting.cluster, id);
    assert_answer(client, REPLCONF, OK);
    client_send(client, S("SYNC\r\n"));
}

static void await_bytes(client_t *client, size_t len)
{
    client->awaits = len;
    assert_true(client_wait(client, client_is_answered));
}

static bool has_final_mark(const client_t *client)
{
    return client->in.len >= FIRST_LINE + MARK_BYTES &&
           memcmp(client->in.data + strlen("$EOF:"), client->in.data + client->in.len - MARK_BYTES, MARK_BYTES) == 0;
}

static int read_file(void *arg, void *data, size_t capacity, size_t *len)
{
    *len = (size_t)cake__min_u64(capacity, cake__reader_left(arg));
    memcpy(data, cake__get_bytes(arg, *len), *len);
    return 0;
}

static int count_element(void *count, const cake_rdb_element_t *element)
{
    ++*(int *)count;
    return 0;
}

/* Waits for the end of the reply, and closes the client. Returns the number of elements, or -1 for a partial file. */
static int finish_download(client_t *client)
{
    assert_true(client_wait(client, client_is_closed));
    assert_true(client->in.len >= FIRST_LINE && memcmp(client->in.data, "$EOF:", 5) == 0);
    cake__reader_t file = cake__reader(client->in.data + FIRST_LINE, client->in.len - FIRST_LINE);
    cake_rdb_reader_t *reader;
    cake_rdb_record_t record;
    int count = 0, err = cake_rdb_reader_open(read_file, &file, NULL, &reader);
    while (err == 0 && (err = cake_rdb_next(reader, &record)) == 0 && record.kind == CAKE_RDB_KEY)
        err = cake_rdb_read_value(reader, count_element, &count);
    cake_rdb_reader_close(reader);
    assert_int_equal(has_final_mark(client), err == 0);
    client_close(client);
    return err == 0 ? count : -1;
}

static void every_node_sends_the_state_at_the_time_of_the_command(void **state)
{
    site_t site = {0};
    open_filled_site(&site);
    for (int id = 1; id <= NODES; id++) {
        client_t client;
        assert_int_equal(send_commands(&site, 2, "RPUSH list item\r\n").err, 0);
        request_file(&site, &client, id);
        await_bytes(&client, 1);
        assert_reply(&site, 1, "SET later 1\r\n", OK);
        if (id == NODES)
            lead_from(&site, 2);
        assert_int_equal(finish_download(&client), FIELD_COUNT + 30 + id);
        assert_reply(&site, 1, "DEL later\r\n", ":1\r\n");
    }
    test_close(&site.test);
}

static void offer_no_buffer(void *arg, void **data, size_t *size)
{
    *size = 0;
}

static int connect_without_reading(void *arg)
{
    static const cake_stream_handlers_t handlers = {client_connected, offer_no_buffer, client_read, client_written,
                                                    client_closed};
    client_t *client = arg;
    cake_addr_t addr;
    cake__host_addr(client->cluster->members[client->node].host, REDIS_PORT, &addr);
    return client->env->ops->connect(client->env, &addr, &handlers, client, &client->stream);
}

static void a_client_that_stalls_or_leaves_frees_the_node(void **state)
{
    site_t site = {0};
    client_t stalled, client;
    open_filled_site(&site);
    client_open(&stalled, &site.test.voting.cluster, 2);
    client_close(&stalled);
    stalled.is_closed = stalled.is_connected = false;
    cake__buf_init(&stalled.out, &cake__libc_alloc);
    assert_int_equal(cake__run_on_loop(stalled.env, connect_without_reading, &stalled), 0);
    assert_true(client_wait(&stalled, client_is_there));
    client_send(&stalled, S(REPLCONF "\r\nSYNC\r\n"));
    wait_ms(&site.test, 10000);
    client_open(&client, &site.test.voting.cluster, 2);
    assert_answer(&client, REPLCONF, OK);
    assert_contains(&client, "SYNC", "already sending an RDB file");
    client_close(&client);
    wait_ms(&site.test, 60000);
    assert_null(server_on(&site, 2)->sync);
    client_close(&stalled);

    for (size_t len = 0; len <= 1; len++) {
        request_file(&site, &client, 2);
        await_bytes(&client, len);
        client_close(&client);
        wait_ms(&site.test, 1000);
        assert_null(server_on(&site, 2)->sync);
    }
    test_close(&site.test);
}

static void a_failure_leaves_a_partial_file(void **state)
{
    site_t site = {0};
    client_t client;
    open_filled_site(&site);
    request_file(&site, &client, 2);
    await_bytes(&client, 1);
    cluster_cut_off(&site.test.voting.cluster, 1, true);
    assert_int_equal(finish_download(&client), -1);
    cluster_cut_off(&site.test.voting.cluster, 1, false);
    wait_ms(&site.test, 20000);

    request_file(&site, &client, 2);
    await_bytes(&client, 1);
    assert_int_equal(cake_redis_close(site.redis[2]), 0);
    assert_int_equal(finish_download(&client), -1);
    test_close(&site.test);
}

static void a_leader_without_a_majority_sends_no_file(void **state)
{
    site_t site = {.omits_data_db = true};
    client_t client;
    open_led_site(&site);
    client_open(&client, &site.test.voting.cluster, 1);
    assert_contains(&client, "SYNC", "SYNC cannot feed a replica");
    assert_contains(&client, "REPLCONF rdb-only 1 capa eof ack", "REPLCONF accepts only");
    assert_contains(&client, "SYNC", "SYNC cannot feed a replica");
    assert_answer(&client, REPLCONF, OK);
    site.test.nodes[2].wal.refusing.err = site.test.nodes[3].wal.refusing.err = CAKE_EIO;
    client_send(&client, S("SYNC\r\n"));
    wait_ms(&site.test, 5000);
    assert_int_equal(client.in.len, 0); /* The leader still hears its followers, so SYNC waits for the commit. */
    cluster_cut_off(&site.test.voting.cluster, 2, true);
    cluster_cut_off(&site.test.voting.cluster, 3, true);
    await_bytes(&client, 1);
    assert_memory_equal(client.in.data, "-ERR cannot copy", strlen("-ERR cannot copy"));
    client_close(&client);
    test_close(&site.test);
}

static void a_database_of_another_mode_is_never_omitted(void **state)
{
    site_t site = {0};
    client_t client;
    open_led_site(&site);
    client_open(&client, &site.test.voting.cluster, 1);
    assert_answer(&client, REPLCONF, OK);
    assert_contains(&client, "SYNC", "database 1 has another mode");
    client_close(&client);
    test_close(&site.test);
}

/* ---- Sharded databases ------------------------------------------------------------------------------------------- */

#define SHARDED_KEYS 90

static void open_filled_shards(site_t *site)
{
    client_t client;
    char command[128];
    *site = (site_t){.is_sharded = true, .omits_data_db = true};
    open_site(site);
    wait_ms(&site->test, 15000);
    client_open(&client, &site->test.voting.cluster, 1);
    for (int i = 0; i < SHARDED_KEYS; i++) {
        (void)snprintf(command, sizeof command, "SETRANGE k%d %d x", i, FIELD_BYTES - 1);
        assert_answer(&client, command, ":100000\r\n");
    }
    client_close(&client);
}

static cake__group_replica_t *leader_of_shard(const site_t *site, uint16_t number)
{
    const int id = cake__executor_leader(&cake__shards_find(consistent_of(site, 1), number)->executor);
    return cake__shards_find(consistent_of(site, id), number)->executor.group->replica;
}

static bool is_held(const cake__group_replica_t *replica)
{
    return replica->speculation->hold_ns > replica->group->groups->now_ns;
}

/* The token moves from a shard that has its snapshot to one that is late, so the file could have it twice. */
static void the_shards_send_one_point_in_time(void **state)
{
    site_t site;
    client_t mover, client;
    char command[64];
    open_filled_shards(&site);
    cake__group_replica_t *early = leader_of_shard(&site, 1), *late = leader_of_shard(&site, 3);
    const test_key_t from = key_on(&site, early->group->groups->node->id, 0);
    const test_key_t to = key_on(&site, late->group->groups->node->id, 0);
    move_nodes_apart(&site);
    client_open(&mover, &site.test.voting.cluster, 1);
    (void)snprintf(command, sizeof command, "SET %s token", from.text);
    assert_answer(&mover, command, OK);
    request_file(&site, &client, 2);
    while (!is_held(late))
        wait_ms(&site.test, 1);
    late->is_saving = true; /* The replica starts no snapshot while it seems to be saving one. */
    wait_ms(&site.test, 600);
    (void)snprintf(command, sizeof command, "RENAME %s %s\r\n", from.text, to.text);
    say(&mover, command);
    wait_ms(&site.test, 600);
    late->is_saving = false;
    assert_int_equal(finish_download(&client), SHARDED_KEYS + 1);
    assert_heard(&mover, OK);
    client_close(&mover);
    test_close(&site.test);
}

/* During a move, two shards have the same keys. */
static void download_during_moves(uint64_t delay_ms)
{
    site_t site;
    client_t client;
    open_filled_shards(&site);
    const uint16_t number = shard_led_by(&site, 3, 1)->number;
    move_nodes_apart(&site);
    assert_int_equal(cake_groups_drain(site.test.nodes[3].groups, true), 0);
    wait_ms(&site.test, delay_ms);
    for (int downloads = 0; cake__shards_own_buckets(consistent_of(&site, 1), number); downloads++) {
        assert_true(downloads < 50);
        request_file(&site, &client, 1);
        assert_int_equal(finish_download(&client), SHARDED_KEYS);
    }
    test_close(&site.test);
}

/* A key is on two shards for only a part of its move, so the downloads begin at several times. */
static void a_key_comes_only_from_its_owner(void **state)
{
    for (uint64_t delay_ms = 0; delay_ms < 1200; delay_ms += 150)
        download_during_moves(delay_ms);
}

static void a_client_may_leave_in_every_phase_of_the_freeze(void **state)
{
    site_t site;
    client_t client;
    open_filled_shards(&site);
    move_nodes_apart(&site);
    for (uint64_t ms = 20; ms < 700; ms += 30) {
        request_file(&site, &client, 2);
        wait_ms(&site.test, ms);
        client_close(&client);
        wait_ms(&site.test, 1500);
        assert_null(server_on(&site, 2)->sync);
        assert_null(consistent_of(&site, 2)->sharding.backup_lock.route);
    }
    request_file(&site, &client, 2);
    while (consistent_of(&site, 2)->sharding.backup_lock.route == NULL)
        wait_ms(&site.test, 1);
    assert_int_equal(cake_redis_close(site.redis[2]), 0);
    client_close(&client);
    test_close(&site.test);
}

static void a_shard_that_takes_no_snapshot_fails_the_download(void **state)
{
    site_t site;
    client_t client;
    open_filled_shards(&site);
    cake__group_replica_t *replica = shard_led_by(&site, 3, 3)->executor.group->replica;
    replica->snapshot_ns = CAKE_NEVER; /* The replica behaves as if its snapshot had failed. */
    request_file(&site, &client, 1);
    await_bytes(&client, 1);
    static const char error[] = "-ERR cannot copy a snapshot from the leader: a leader cannot write";
    assert_memory_equal(client.in.data, error, sizeof error - 1);
    client_close(&client);
    replica->snapshot_ns = 0;
    request_file(&site, &client, 1);
    assert_int_equal(finish_download(&client), SHARDED_KEYS);
    test_close(&site.test);
}

static void a_slow_download_keeps_the_snapshots_of_the_later_shards(void **state)
{
    site_t site;
    client_t client;
    open_filled_shards(&site);
    move_nodes_apart(&site);
    cake__group_replica_t *slow = leader_of_shard(&site, 2), *last = leader_of_shard(&site, 3);
    request_file(&site, &client, 1);
    await_bytes(&client, 1);
    assert_false(slow->is_saving);
    slow->is_saving = true; /* The leader seems to need longer for its snapshot than a hold lasts. */
    wait_ms(&site.test, 20000);
    assert_true(is_held(last));
    slow->is_saving = false;
    assert_int_equal(finish_download(&client), SHARDED_KEYS);
    test_close(&site.test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(every_node_sends_the_state_at_the_time_of_the_command),
        cmocka_unit_test(a_client_that_stalls_or_leaves_frees_the_node),
        cmocka_unit_test(a_failure_leaves_a_partial_file),
        cmocka_unit_test(a_leader_without_a_majority_sends_no_file),
        cmocka_unit_test(a_database_of_another_mode_is_never_omitted),
        cmocka_unit_test(the_shards_send_one_point_in_time),
        cmocka_unit_test(a_key_comes_only_from_its_owner),
        cmocka_unit_test(a_client_may_leave_in_every_phase_of_the_freeze),
        cmocka_unit_test(a_shard_that_takes_no_snapshot_fails_the_download),
        cmocka_unit_test(a_slow_download_keeps_the_snapshots_of_the_later_shards),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
