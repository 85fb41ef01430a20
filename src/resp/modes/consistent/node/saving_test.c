/* These tests send BGSAVE through the leader, a follower and a node without a replica, as a backup script would.
 * ctest: no-tsan: the simulated cluster has no threads */
#include "resp/server/scene_test.h"
#include "resp/modes/consistent/site_test.h"

#define STARTED "+Background saving started\r\n"

static uint64_t number_after(client_t *client, const char *command, const char *prefix)
{
    say(client, command);
    assert_true(client_wait(client, has_line));
    cake__put_u8(&client->in, 0);
    const char *at = strstr((const char *)client->in.data, prefix);
    assert_non_null(at);
    const uint64_t number = strtoull(at + strlen(prefix), NULL, 10);
    cake__buf_clear(&client->in);
    return number;
}

static uint64_t persistence_field(client_t *client, const char *name)
{
    return number_after(client, "INFO persistence\r\n", name);
}

static void wait_for_save(site_t *site, client_t *client)
{
    for (int polls = 0; persistence_field(client, "rdb_bgsave_in_progress:") == 1; polls++) {
        assert_true(polls < 1000);
        wait_ms(&site->test, 5);
    }
}

/* The storage backends of the simulated nodes are in memory. */
static void pretend_disks(const site_t *site)
{
    for (int id = 1; id <= NODES; id++)
        server_on(site, id)->consistent.home.runner->is_durable = true;
}

static uint64_t snapshot_index(const site_t *site, int id)
{
    return redis_group_on(site, id)->replica->raft.snapshot.index;
}

static void every_node_forces_and_reports_a_snapshot(void **state)
{
    site_t site = {0};
    open_with_two_replicas(&site);
    pretend_disks(&site);
    for (int id = 1; id <= NODES; id++) {
        client_t client;
        client_open(&client, &site.test.voting.cluster, id);
        assert_answer(&client, "SET key value", OK);
        wait_ms(&site.test, 2000);
        const uint64_t written = redis_group_on(&site, 1)->replica->applied;
        const uint64_t before = number_after(&client, "LASTSAVE\r\n", ":");
        assert_true(persistence_field(&client, "rdb_changes_since_last_save:") > 0);
        assert_answer(&client, id == 2 ? "BGSAVE SCHEDULE" : "BGSAVE", STARTED);
        wait_for_save(&site, &client);
        assert_true(snapshot_index(&site, id == 3 ? 1 : id) >= written);
        const uint64_t after = number_after(&client, "LASTSAVE\r\n", ":");
        assert_true(after > before && after == persistence_field(&client, "rdb_last_save_time:"));
        assert_int_equal(persistence_field(&client, "rdb_changes_since_last_save:"), 0);
        wait_ms(&site.test, 2000);
        assert_true(snapshot_index(&site, 1) >= written && snapshot_index(&site, 2) >= written);
        assert_int_equal(persistence_field(&client, "rdb_saves:"), id);
        client_close(&client);
    }
    test_close(&site.test);
}

static void a_failure_is_reported_until_a_retry_succeeds(void **state)
{
    site_t site = {0};
    client_t client;
    open_led_site(&site);
    pretend_disks(&site);
    client_open(&client, &site.test.voting.cluster, 2);
    const uint64_t before = number_after(&client, "LASTSAVE\r\n", ":");
    site.test.nodes[2].snapshots.refusing.err = CAKE_EIO;
    assert_answer(&client, "BGSAVE", STARTED);
    wait_for_save(&site, &client);
    assert_contains(&client, "INFO persistence", "rdb_last_bgsave_status:err");
    assert_int_equal(number_after(&client, "LASTSAVE\r\n", ":"), before);
    site.test.nodes[2].snapshots.refusing.err = 0;
    wait_ms(&site.test, 2000);
    assert_contains(&client, "INFO persistence", "rdb_last_bgsave_status:ok");
    assert_true(number_after(&client, "LASTSAVE\r\n", ":") > before);
    client_close(&client);
    test_close(&site.test);
}

static void a_refused_bgsave_saves_nothing_and_a_queued_one_works(void **state)
{
    site_t site = {0};
    client_t client;
    open_led_site(&site);
    client_open(&client, &site.test.voting.cluster, 2);
    assert_contains(&client, "BGSAVE", "-ERR the leader keeps its data only in memory");
    pretend_disks(&site);
    assert_answer(&client, "BGSAVE NOW", "-ERR syntax error\r\n");
    wait_ms(&site.test, 1000);
    assert_int_equal(persistence_field(&client, "rdb_saves:"), 0);
    assert_answer(&client, "MULTI\r\nSET a 1\r\nBGSAVE\r\nEXEC",
                  OK QUEUED QUEUED "*2\r\n" OK "+Background saving scheduled\r\n");
    wait_for_save(&site, &client);
    assert_int_equal(persistence_field(&client, "rdb_saves:"), 1);
    assert_contains(&client, "EVAL \"return redis.call('info', 'replication')\" 0", "role:master");
    client_close(&client);
    test_close(&site.test);
}

static void bgsave_fails_without_a_majority(void **state)
{
    site_t site = {0};
    client_t client;
    open_led_site(&site);
    pretend_disks(&site);
    client_open(&client, &site.test.voting.cluster, 1);
    site.test.nodes[2].wal.refusing.err = site.test.nodes[3].wal.refusing.err = CAKE_EIO;
    assert_contains(&client, "BGSAVE", "-UNCERTAIN");
    assert_int_equal(persistence_field(&client, "rdb_saves:"), 0);
    client_close(&client);
    test_close(&site.test);
}

static void a_script_cannot_call_lastsave(void **state)
{
    site_t site = {0};
    open_led_site(&site);
    assert_reply(&site, 2, "EVAL \"return redis.pcall('lastsave')\" 0\r\n",
                 "-ERR This command is not allowed from script\r\n");
    test_close(&site.test);
}

static void the_other_modes_have_no_snapshot(void **state)
{
    scene_t *scene = scene_open(state, 1);
    client_t *client = scene_client(scene, 1);
    const uint64_t started = number_after(client, "LASTSAVE\r\n", ":");
    scene_pass(scene, 2000);
    assert_contains(client, "BGSAVE", "-ERR only consistent databases have snapshots");
    assert_true(started > 0 && persistence_field(client, "rdb_last_save_time:") == started);
}

/* A leader of version 0.3.0 sends the numbers before snapshot_request. */
static void the_status_of_an_older_leader_has_no_snapshots(void **state)
{
    const uint8_t bytes[44] = {[43] = 1};
    cake__dataset_status_t status = {.snapshot_request = 7};
    assert_false(cake__dataset_status_decode(cake__slice(bytes, sizeof bytes - 1), &status));
    assert_true(cake__dataset_status_decode(cake__slice(bytes, sizeof bytes), &status));
    assert_true(status.quorum == 1 && status.snapshot_request == 0);
}

static void a_save_ends_only_after_the_local_replicas_of_the_shards(void **state)
{
    site_t site = {.is_sharded = true};
    client_t client;
    open_site(&site);
    wait_ms(&site.test, 15000);
    pretend_disks(&site);
    client_open(&client, &site.test.voting.cluster, 2);
    assert_answer(&client, "MSET a 1 b 2 c 3", OK);
    cake__group_replica_t *replica = cake__shards_find(&server_on(&site, 2)->consistent, 1)->executor.group->replica;
    replica->is_saving = true; /* The replica starts no snapshot while it seems to be saving one. */
    assert_answer(&client, "BGSAVE", STARTED);
    wait_ms(&site.test, 3000);
    assert_int_equal(persistence_field(&client, "rdb_bgsave_in_progress:"), 1);
    replica->is_saving = false;
    wait_for_save(&site, &client);
    assert_true(replica->report.save_count > 0);
    assert_contains(&client, "INFO persistence", "rdb_last_bgsave_status:ok");
    replica->snapshot_ns = CAKE_NEVER; /* The replica behaves as if its snapshot had failed. */
    assert_answer(&client, "BGSAVE", STARTED);
    wait_ms(&site.test, 3000);
    assert_contains(&client, "INFO persistence", "rdb_last_bgsave_status:err");
    client_close(&client);
    test_close(&site.test);
}

static void the_count_of_changes_includes_the_shards(void **state)
{
    site_t site = {.is_sharded = true};
    client_t client;
    open_site(&site);
    wait_ms(&site.test, 15000);
    pretend_disks(&site);
    client_open(&client, &site.test.voting.cluster, 2);
    const uint64_t before = persistence_field(&client, "rdb_changes_since_last_save:");
    assert_answer(&client, "CLIENT PIPELINE-ORDER SLOT", OK); /* A two-phase commit would count several times. */
    assert_answer(&client, "SET a 1\r\nSET b 1\r\nSET c 1\r\nDEL d", OK OK OK ":0\r\n");
    assert_int_equal(persistence_field(&client, "rdb_changes_since_last_save:"), before + 3);
    assert_answer(&client, "BGSAVE", STARTED);
    wait_for_save(&site, &client);
    wait_ms(&site.test, 1000); /* The leaders of the shards may begin their snapshots after the local replicas. */
    assert_int_equal(persistence_field(&client, "rdb_changes_since_last_save:"), 0);
    client_close(&client);
    test_close(&site.test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_script_cannot_call_lastsave),
        cmocka_unit_test(every_node_forces_and_reports_a_snapshot),
        cmocka_unit_test(a_save_ends_only_after_the_local_replicas_of_the_shards),
        cmocka_unit_test(the_count_of_changes_includes_the_shards),
        cmocka_unit_test(a_failure_is_reported_until_a_retry_succeeds),
        cmocka_unit_test(a_refused_bgsave_saves_nothing_and_a_queued_one_works),
        cmocka_unit_test(bgsave_fails_without_a_majority),
        cmocka_unit_test(the_status_of_an_older_leader_has_no_snapshots),
        IN_MEMORY(the_other_modes_have_no_snapshot),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
