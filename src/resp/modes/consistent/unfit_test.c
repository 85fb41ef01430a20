/* These tests give the nodes of a consistent database wrong clocks and small disks. */
#include <datacake/consistent.h>

#include "group/log/disk_reserve.h"
#include "cluster/health/health_test.h"
#include "group/placement/fitness.h"
#include "resp/modes/consistent/site_test.h"
#include "resp/server/scene_test.h"

#define HOUR_MS    INT64_C(3600000)
#define DISK_BYTES (UINT64_C(6) << 20)
#define FULL_ERROR "-MISCONF the disk of node "

/* As in SQLite, the files of the log and of the snapshots share a disk, and never shrink. */
typedef struct small_disk {
    uint64_t total_bytes;
    struct small_file {
        cake_storage_ops_t ops; /* storage->ops leads back to this struct. */
        const cake_storage_ops_t *inner;
        struct small_disk *disk;
        uint64_t held_bytes;
    } files[2];
    uint64_t failed_writes;
    uint64_t reserve_bytes; /* As with segment files, a batch that erases a row can add this space to the disk. */
} small_disk_t;

typedef struct {
    site_t site;
    small_disk_t disks[NODES + 1];
} fixture_t;

static int add_row(void *bytes, const cake_row_t *row)
{
    *(uint64_t *)bytes += row->value.len;
    return 0;
}

static uint64_t used_bytes(cake_storage_t *storage)
{
    uint64_t bytes = 0;
    const cake_scan_t all = {.limit = 0};
    assert_int_equal(storage->ops->scan(storage, S(CAKE__WAL), &all, add_row, &bytes), 0);
    assert_int_equal(storage->ops->scan(storage, S("chunks"), &all, add_row, &bytes), 0);
    return bytes;
}

static uint64_t free_bytes(const small_disk_t *disk)
{
    return disk->total_bytes - disk->files[0].held_bytes - disk->files[1].held_bytes;
}

static int write_if_room(cake_storage_t *storage, const cake_batch_t *batch)
{
    struct small_file *file = (struct small_file *)(uintptr_t)storage->ops;
    uint64_t bytes = used_bytes(storage);
    for (size_t i = 0; i < batch->write_count; i++)
        bytes += batch->writes[i].value.len;
    if (bytes > file->held_bytes + free_bytes(file->disk) && batch->write_count > 0 &&
        batch->writes[0].kind == CAKE_WRITE_ERASE) {
        file->disk->total_bytes += file->disk->reserve_bytes;
        file->disk->reserve_bytes = 0;
    }
    if (bytes > file->held_bytes + free_bytes(file->disk)) {
        file->disk->failed_writes++;
        return CAKE_ENOSPC;
    }
    file->held_bytes = cake__max_u64(file->held_bytes, bytes);
    return file->inner->write(storage, batch);
}

static int report_space(cake_storage_t *storage, unsigned lane, cake_slice_t prefix, cake_meta_fn fn, void *arg)
{
    const struct small_file *file = (const struct small_file *)(uintptr_t)storage->ops;
    if (!cake__space_is_asked(prefix))
        return file->inner->metas(storage, lane, prefix, fn, arg);
    const cake__space_t space = {.disk_id = 1,
                                 .total_bytes = file->disk->total_bytes,
                                 .free_bytes = free_bytes(file->disk),
                                 .held_bytes = file->held_bytes,
                                 .reusable_bytes = file->held_bytes - used_bytes(storage),
                                 .path = "/small"};
    return cake__space_answer(&space, fn, arg);
}

/* The nodes from 1 to small_count get small disks, and the other nodes get larger ones. */
static site_t *open_on_disks(fixture_t *fixture, int small_count)
{
    for (int id = 1; id <= NODES; id++) {
        test_node_t *node = &fixture->site.test.nodes[id];
        small_disk_t *disk = &fixture->disks[id];
        disk->total_bytes = id <= small_count ? DISK_BYTES : 100 * DISK_BYTES;
        for (size_t i = 0; i < CAKE_COUNT_OF(disk->files); i++) {
            cake_storage_t *storage = disk_open(i == 0 ? &node->wal : &node->snapshots);
            disk->files[i] =
                (struct small_file){*storage->ops, (i == 0 ? &node->wal : &node->snapshots)->refusing.inner, disk, 0};
            disk->files[i].ops.write = write_if_room;
            disk->files[i].ops.metas = report_space;
            storage->ops = &disk->files[i].ops;
        }
    }
    open_led_site(&fixture->site);
    return &fixture->site;
}

static pipeline_t set_value(site_t *site, int id, int key, size_t len)
{
    char *command = malloc(len + 64);
    assert_non_null(command);
    const int head = snprintf(command, 64, "SET k%d ", key);
    memset(command + head, 'x', len);
    memcpy(command + (size_t)head + len, "\r\n", 3);
    const pipeline_t pipeline = send_commands(site, id, command);
    free(command);
    assert_int_equal(pipeline.err, 0);
    return pipeline;
}

static void assert_rejected(pipeline_t pipeline)
{
    assert_int_equal(pipeline.err, 0);
    assert_memory_equal(pipeline.reply, FULL_ERROR, strlen(FULL_ERROR));
    assert_non_null(strstr(pipeline.reply, "(/small)"));
}

/* Adds keys until early snapshots make no more room. Returns the number of keys. */
static int fill(site_t *site)
{
    int count = 0;
    for (int rejections = 0; rejections < 2;) {
        const pipeline_t pipeline = set_value(site, 2, count, 20000);
        assert_in_range(count, 0, DISK_BYTES / 20000);
        if (pipeline.reply[0] == '+') {
            count++;
            rejections = 0;
            continue;
        }
        assert_rejected(pipeline);
        rejections++;
        wait_ms(&site->test, 3000);
    }
    return count;
}

static cake__fitness_t fitness_of(const site_t *site, int id)
{
    return cake__groups_fitness(site->test.nodes[id].groups);
}

static int leader_seen_by(const site_t *site, int id)
{
    return cake__executor_leader(&server_on(site, id)->consistent.home.executor);
}

static void jump_clock(site_t *site, int id, int64_t by_ms)
{
    cake__host_jump_clock(site->test.voting.cluster.members[id].host, by_ms);
}

static void restart_with_clock(site_t *site, int id, int64_t by_ms)
{
    cake__host_start(site->test.voting.cluster.members[id].host);
    jump_clock(site, id, by_ms);
    restart(&site->test.voting, id);
    open_redis(site, id);
}

/* ---- Clocks ------------------------------------------------------------------------------------------------------ */

static void a_node_that_starts_with_a_wrong_clock_does_not_lead(void **state)
{
    site_t site = {0};
    open_led_site(&site);
    assert_reply(&site, 2, "SET session x EX 3600\r\n", "+OK\r\n");
    crash_node(&site.test, 1);
    restart_with_clock(&site, 1, 2 * HOUR_MS);
    wait_ms(&site.test, 15000);
    assert_in_range(leader_seen_by(&site, 1), 2, 3);
    assert_reply(&site, 1, "EXISTS session\r\n", ":1\r\n");
    assert_in_range(fitness_of(&site, 1).clock_offset_ms, 2 * HOUR_MS - 1000, 2 * HOUR_MS);
    assert_int_equal(fitness_of(&site, 2).clock_offset_ms, 0);
    assert_unready(&site.test, 1, "No majority confirms the clock of node 1");
    assert_int_equal(signal_of(&site.test, 1, CAKE_SIGNAL_SERVING).err, 0);
    assert_int_equal(signal_of(&site.test, 2, CAKE_SIGNAL_SAFE_TO_STOP).err, CAKE_ENOTENOUGHNODES);

    jump_clock(&site, 1, -2 * HOUR_MS);
    wait_ms(&site.test, 8000);
    assert_int_equal(fitness_of(&site, 1).clock_offset_ms, 0);
    assert_int_equal(leader_seen_by(&site, 2), 1);
    test_close(&site.test);
}

/* The command arrives before the next heartbeat. The smaller jump is within max_drift_ms. */
static void a_leader_whose_clock_jumps_ahead_expires_nothing(void **state)
{
    static const int64_t jumps_ms[] = {2 * HOUR_MS, 40000};
    for (size_t i = 0; i < CAKE_COUNT_OF(jumps_ms); i++) {
        site_t site = {0};
        open_led_site(&site);
        assert_reply(&site, 1, "SET session x EX 30\r\n", "+OK\r\n");
        jump_clock(&site, 1, jumps_ms[i]);
        assert_reply(&site, 1, "EXISTS session\r\n", ":1\r\n");
        assert_in_range(leader_seen_by(&site, 1), 2, 3);
        test_close(&site.test);
    }
}

static struct {
    site_t *site;
    cake__execution_outcome_t (*execute)(cake__executor_t *executor, const cake__execution_t *execution);
} late_jump;

static cake__execution_outcome_t jump_and_execute(cake__executor_t *executor, const cake__execution_t *execution)
{
    executor->execute = late_jump.execute;
    jump_clock(late_jump.site, 1, 2 * HOUR_MS);
    return executor->execute(executor, execution);
}

static void a_jump_between_the_check_and_the_command_expires_nothing(void **state)
{
    site_t site = {0};
    open_led_site(&site);
    assert_reply(&site, 1, "SET session x EX 3600\r\n", "+OK\r\n");
    cake__executor_t *executor = &server_on(&site, 1)->consistent.home.executor;
    late_jump.site = &site;
    late_jump.execute = executor->execute;
    executor->execute = jump_and_execute;
    assert_reply(&site, 1, "EXISTS session\r\n", ":1\r\n");
    assert_in_range(leader_seen_by(&site, 1), 2, 3);
    test_close(&site.test);
}

static void a_lock_outlives_the_correction_of_a_clock(void **state)
{
    site_t site = {0};
    open_led_site(&site);
    jump_clock(&site, 1, -HOUR_MS);
    assert_reply(&site, 1, "SET lock a NX EX 30\r\n", "+OK\r\n");
    assert_true(fitness_of(&site, 1).clock_offset_ms < -HOUR_MS + 1000);
    jump_clock(&site, 1, HOUR_MS);
    wait_ms(&site.test, 10000);
    assert_reply(&site, 2, "SET lock b NX EX 30\r\n", "$-1\r\n");
    wait_ms(&site.test, 21000);
    assert_reply(&site, 2, "SET lock b NX EX 30\r\n", "+OK\r\n");
    test_close(&site.test);
}

/* Node 3 lacks an entry, so only node 1 can win the election. */
static void the_only_candidate_leads_until_a_successor_has_its_log(void **state)
{
    site_t site = {0};
    open_led_site(&site);
    lead_from(&site, 2);
    cluster_cut_off(&site.test.voting.cluster, 3, true);
    wait_ms(&site.test, 2000);
    assert_reply(&site, 2, "SET session x EX 3600\r\n", "+OK\r\n");
    jump_clock(&site, 1, 2 * HOUR_MS);
    crash_node(&site.test, 2);
    const uint64_t elections = stats_on(&site.test, 1).elections_won;
    cluster_cut_off(&site.test.voting.cluster, 3, false);
    wait_ms(&site.test, 10000);
    assert_int_equal(stats_on(&site.test, 1).elections_won, elections + 1);
    assert_int_equal(leader_seen_by(&site, 1), 3);
    assert_reply(&site, 1, "EXISTS session\r\n", ":1\r\n");
    test_close(&site.test);
}

/* Node 3 has not heard node 2 since its start, so nodes 1 and 3 cannot tell whose clock is wrong. */
static void two_nodes_that_disagree_wait_for_a_third(void **state)
{
    site_t site = {0};
    open_led_site(&site);
    assert_reply(&site, 2, "SET session x EX 3600\r\n", "+OK\r\n");
    crash_node(&site.test, 2);
    crash_node(&site.test, 3);
    jump_clock(&site, 1, 2 * HOUR_MS);
    restart_with_clock(&site, 3, 0);
    wait_ms(&site.test, 10000);
    for (int id = 1; id <= 3; id += 2) {
        assert_int_equal(send_commands(&site, id, "DEL session\r\n").err, CAKE_EDRIFT);
        assert_int_equal(signal_of(&site.test, id, CAKE_SIGNAL_SERVING).err, CAKE_EDRIFT);
    }
    assert_int_not_equal(fitness_of(&site, 3).clock_offset_ms, 0);
    restart_with_clock(&site, 2, 0);
    await_ready(&site.test, 3);
    assert_reply(&site, 3, "EXISTS session\r\n", ":1\r\n");
    test_close(&site.test);
}

static void a_voter_that_is_down_remains_a_witness(void **state)
{
    site_t site = {0};
    open_led_site(&site);
    assert_reply(&site, 1, "SET session x EX 3600\r\n", "+OK\r\n");
    crash_node(&site.test, 3);
    jump_clock(&site, 1, 2 * HOUR_MS);
    assert_reply(&site, 1, "EXISTS session\r\n", ":1\r\n");
    assert_int_equal(leader_seen_by(&site, 1), 2);
    assert_int_equal(fitness_of(&site, 2).clock_offset_ms, 0);
    test_close(&site.test);
}

static void small_skews_and_common_jumps_cause_no_outage(void **state)
{
    site_t site = {0};
    open_led_site(&site);
    jump_clock(&site, 1, -20000);
    jump_clock(&site, 3, 20000);
    assert_reply(&site, 1, "SET a x EX 3600\r\n", "+OK\r\n");
    crash_node(&site.test, 2);
    assert_reply(&site, 1, "EXISTS a\r\n", ":1\r\n");
    assert_int_equal(fitness_of(&site, 1).clock_offset_ms, 0);
    cake__world_jump_clock(site.test.voting.cluster.world, 2 * HOUR_MS);
    assert_reply(&site, 1, "EXISTS a\r\n", ":0\r\n");
    test_close(&site.test);
}

/* The time of a group never decreases, so one command by a wrong clock would stop that time for hours. */
static void the_group_of_a_program_gets_no_wrong_time(void **state)
{
    test_cluster_t test = {0};
    test_open(&test, 3);
    assert_int_equal(add(&test, 1), 1);
    cake__host_jump_clock(test.voting.cluster.members[1].host, 2 * HOUR_MS);
    assert_int_equal(add(&test, 1), 2);
    wait_ms(&test, 1000);
    assert_true(group_on(&test, 2, "g")->replica->machine.time_ms <= cake__world_wall_ms(test.voting.cluster.world));
    test_close(&test);
}

/* Nodes 1 and 3 have not heard node 2 since their starts. */
static void the_group_of_a_program_continues_with_the_earlier_of_two_clocks(void **state)
{
    for (int fast = 1; fast <= 3; fast += 2) {
        test_cluster_t test = {0};
        test_open(&test, 3);
        assert_int_equal(add(&test, 1), 1);
        for (int id = 1; id <= 3; id++)
            crash_node(&test, id);
        for (int id = 1; id <= 3; id += 2) {
            cake__host_start(test.voting.cluster.members[id].host);
            cake__host_jump_clock(test.voting.cluster.members[id].host, id == fast ? 2 * HOUR_MS : 0);
            restart_node(&test, id);
        }
        wait_ms(&test, 10000);
        const uint64_t before_ms = cake__world_wall_ms(test.voting.cluster.world);
        assert_int_equal(add(&test, 1), 2);
        wait_ms(&test, 1000);
        assert_in_range(group_on(&test, 3, "g")->replica->machine.time_ms, before_ms - 1000, before_ms + 2000);
        test_close(&test);
    }
}

static void a_heartbeat_of_version_0_3_has_no_clock_and_no_limit(void **state)
{
    static const uint8_t bytes[2 + 4 + 1 + 9 * 8] = {7};
    cake__group_heartbeat_t heartbeat;
    assert_true(cake__group_heartbeat_decode(cake__slice(bytes, sizeof bytes), &heartbeat));
    assert_false(heartbeat.has_clock);
    assert_int_equal(heartbeat.room_bytes, UINT64_MAX);
}

/* ---- Replicas ---------------------------------------------------------------------------------------------------- */

static void a_stopped_replica_hands_over_and_is_reported(void **state)
{
    test_cluster_t test = {0};
    test_open(&test, 3);
    test.nodes[1].apply_err = CAKE_EINTERNAL;
    assert_int_equal(add(&test, 1), 1);
    assert_in_range(replica_on(&test, 2).leader, 2, 3);
    assert_finding(&test, 1, "group_replica_error", "The state machine has returned an error");
    assert_finding(&test, 2, "group_replica_error", NULL);
    test_close(&test);
}

/* ---- Disks ------------------------------------------------------------------------------------------------------- */

static void full_disks_reject_growth_and_deletes_make_room(void **state)
{
    fixture_t fixture = {0};
    site_t *site = open_on_disks(&fixture, NODES);
    const int count = fill(site);
    assert_true(count > (int)(DISK_BYTES / 5 / 20000));
    assert_string_equal(fitness_of(site, 1).full_disk, "/small");
    assert_unready(&site->test, 1, "The disk of node 1 is full (/small).");
    assert_int_equal(signal_of(&site->test, 1, CAKE_SIGNAL_SERVING).err, 0);
    assert_int_equal(await_signal(&site->test, 2, CAKE_SIGNAL_SAFE_TO_STOP, 1000), 0);
    assert_int_equal(leader_seen_by(site, 2), 1);
    assert_reply(site, 3, "STRLEN k0\r\n", ":20000\r\n");
    assert_rejected(send_commands(site, 3, "LPUSH list a\r\n"));
    assert_rejected(send_commands(site, 3, "EVAL \"redis.call('DEL','k0') redis.pcall('SET','a','b')\" 0\r\n"));
    assert_rejected(send_commands(site, 3, "GEORADIUS places 0 0 1 km STORE near\r\n"));
    assert_rejected(send_commands(site, 3, "FUNCTION LOAD \"#!lua name=a\\n\"\r\n"));
    assert_int_equal(cake_consistent_put(site->redis[3], 0, S("k1"), S("x"), 0, NULL, NULL), CAKE_ENOSPC);
    assert_int_equal(cake_consistent_delete(site->redis[3], 0, S("k1"), NULL), 0);
    assert_reply(site, 3, "EVAL \"return redis.call('DEL','k0')\" 0\r\n", ":1\r\n");

    for (int key = 2; key < count / 2; key++) {
        char command[32];
        (void)snprintf(command, sizeof command, "DEL k%d\r\n", key);
        assert_reply(site, 3, command, ":1\r\n");
    }
    wait_ms(&site->test, 3000);
    assert_null(fitness_of(site, 1).full_disk);
    assert_in_range(fill(site), count / 3, 2 * count);
    for (int round = 0; round < 2; round++) {
        assert_reply(site, 3, "FLUSHALL\r\n", "+OK\r\n");
        wait_ms(&site->test, 3000);
        assert_in_range(fill(site), count * 3 / 4, 2 * count);
    }
    for (int id = 1; id <= NODES; id++)
        assert_int_equal(fixture.disks[id].failed_writes, 0);
    test_close(&site->test);
}

static site_t *open_and_let_another_program_fill(fixture_t *fixture, uint64_t reserve_bytes)
{
    site_t *site = open_on_disks(fixture, NODES);
    assert_reply(site, 1, "SET small 1\r\n", OK);
    for (int id = 1; id <= NODES; id++) {
        fixture->disks[id].total_bytes -= free_bytes(&fixture->disks[id]);
        fixture->disks[id].reserve_bytes = reserve_bytes;
    }
    return site;
}

static void reads_continue_when_another_program_fills_the_disks(void **state)
{
    fixture_t fixture = {0};
    site_t *site = open_and_let_another_program_fill(&fixture, 60000);
    assert_string_equal(set_value(site, 1, 0, 50000).reply, OK);
    wait_ms(&site->test, 1000);
    assert_rejected(set_value(site, 1, 1, 50000));
    assert_reply(site, 1, "GET small\r\n", "$1\r\n1\r\n");
    test_close(&site->test);
}

static void a_timeout_names_the_disk_that_has_caused_it(void **state)
{
    fixture_t fixture = {0};
    client_t client;
    site_t *site = open_and_let_another_program_fill(&fixture, 0);
    client_open(&client, &site->test.voting.cluster, 2);
    assert_contains(&client, "SETRANGE large 50000 x", "-UNCERTAIN node 2 cannot write to its disk");
    client_close(&client);
    test_close(&site->test);
}

static void a_command_that_is_larger_than_the_room_is_rejected(void **state)
{
    fixture_t fixture = {0};
    site_t *site = open_on_disks(&fixture, NODES);
    assert_rejected(send_commands(site, 2, "SETRANGE large 7000000 x\r\n"));
    assert_reply(site, 2, "SET small x\r\nDBSIZE\r\n", ":1\r\n");
    test_close(&site->test);
}

static void a_leader_with_a_full_disk_hands_over_to_a_majority_with_room(void **state)
{
    fixture_t fixture = {0};
    site_t *site = open_on_disks(&fixture, 1);
    for (int key = 0; fitness_of(site, 1).full_disk == NULL; key++) {
        assert_in_range(key, 0, DISK_BYTES / 20000);
        assert_string_equal(set_value(site, 2, key, 20000).reply, "+OK\r\n");
        wait_ms(&site->test, 200);
    }
    for (int key = 0; key < 20; key++)
        assert_string_equal(set_value(site, 2, 1000 + key, 100).reply, "+OK\r\n");
    wait_ms(&site->test, 8000);
    assert_in_range(leader_seen_by(site, 2), 2, 3);
    assert_int_equal(fixture.disks[1].failed_writes, 0);

    /* Without the third node, every majority includes the full disk. */
    const int leader = leader_seen_by(site, 2);
    crash_node(&site->test, 5 - leader);
    wait_ms(&site->test, 3000);
    assert_rejected(set_value(site, leader, 2000, 1));
    assert_reply(site, leader, "DEL k0\r\n", ":1\r\n");
    test_close(&site->test);
}

static void a_node_whose_disk_is_too_small_resumes_on_a_larger_disk(void **state)
{
    fixture_t fixture = {0};
    site_t *site = open_on_disks(&fixture, 1);
    for (int key = 0; fitness_of(site, 1).wal_err == 0; key++) {
        assert_in_range(key, 0, 2 * DISK_BYTES / 20000);
        assert_string_equal(set_value(site, 2, key, 20000).reply, "+OK\r\n");
        wait_ms(&site->test, 100);
    }
    assert_unready(&site->test, 1, "enlarge the disk, or replace the node.");
    assert_reply(site, 1, "DEL k0\r\n", ":1\r\n");
    fixture.disks[1].total_bytes = 100 * DISK_BYTES;
    await_ready(&site->test, 1);
    test_close(&site->test);
}

/* All disks are equally unfit, which must not keep a leader with a worse problem in place. */
static void a_full_node_replaces_a_leader_with_a_wrong_clock(void **state)
{
    fixture_t fixture = {0};
    site_t *site = open_on_disks(&fixture, NODES);
    (void)fill(site);
    for (int id = 1; id <= NODES; id++)
        assert_false(cake__replica_is_crowded(server_on(site, id)->consistent.home.executor.group->replica));
    jump_clock(site, 1, HOUR_MS);
    assert_reply(site, 2, "DEL k0\r\n", ":1\r\n");
    test_close(&site->test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_node_that_starts_with_a_wrong_clock_does_not_lead),
        cmocka_unit_test(a_leader_whose_clock_jumps_ahead_expires_nothing),
        cmocka_unit_test(a_jump_between_the_check_and_the_command_expires_nothing),
        cmocka_unit_test(a_lock_outlives_the_correction_of_a_clock),
        cmocka_unit_test(the_only_candidate_leads_until_a_successor_has_its_log),
        cmocka_unit_test(two_nodes_that_disagree_wait_for_a_third),
        cmocka_unit_test(a_heartbeat_of_version_0_3_has_no_clock_and_no_limit),
        cmocka_unit_test(a_stopped_replica_hands_over_and_is_reported),
        cmocka_unit_test(a_voter_that_is_down_remains_a_witness),
        cmocka_unit_test(small_skews_and_common_jumps_cause_no_outage),
        cmocka_unit_test(the_group_of_a_program_gets_no_wrong_time),
        cmocka_unit_test(the_group_of_a_program_continues_with_the_earlier_of_two_clocks),
        cmocka_unit_test(full_disks_reject_growth_and_deletes_make_room),
        cmocka_unit_test(reads_continue_when_another_program_fills_the_disks),
        cmocka_unit_test(a_timeout_names_the_disk_that_has_caused_it),
        cmocka_unit_test(a_command_that_is_larger_than_the_room_is_rejected),
        cmocka_unit_test(a_leader_with_a_full_disk_hands_over_to_a_majority_with_room),
        cmocka_unit_test(a_node_whose_disk_is_too_small_resumes_on_a_larger_disk),
        cmocka_unit_test(a_full_node_replaces_a_leader_with_a_wrong_clock),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
