/* These tests check that old entries leave the memory, and that every reader gets them back.
 * ctest: no-tsan: the simulated cluster has no threads */
#include "group/cluster_test.h"

#define COMMAND_BYTES 20000
#define COMMANDS      40 /* The commands fill most of the log between two snapshots. */
#define THRESHOLD     1000000

static cake__group_replica_t *replica_of(test_cluster_t *test, int id)
{
    return group_on(test, id, "g")->replica;
}

static size_t resident_bytes(test_cluster_t *test, int id)
{
    const cake__raft_log_t *log = &replica_of(test, id)->raft.log;
    size_t bytes = 0;
    for (uint64_t index = log->base + 1; index <= log->last; index++) {
        const cake__raft_entry_t *entry = cake__raft_log_at(log, index);
        bytes += entry->kind == CAKE__RAFT_COMMAND && !cake__raft_is_evicted(entry) ? entry->data.len : 0;
    }
    return bytes;
}

static void add_large(test_cluster_t *test, const char *name, int count)
{
    static const uint8_t command[COMMAND_BYTES];
    for (int i = 0; i < count; i++)
        assert_int_equal(cake_group_submit(group_on(test, 1, name), command, sizeof command, NULL), 0);
}

static void open_test(test_cluster_t *test)
{
    test->options.snapshot_after_bytes = THRESHOLD;
    test_open(test, 3);
}

static void damage_old_entry(test_cluster_t *test, int id)
{
    const cake__raft_log_t *log = &replica_of(test, id)->raft.log;
    cake_storage_t *storage = test->nodes[id].wal.storage;
    uint8_t key[8];
    cake__store_be(key, cake__raft_log_at(log, log->last - COMMANDS / 2)->row, sizeof key);
    const cake_write_t write =
        cake__group_row_write(CAKE__WAL, cake__slice(key, sizeof key), cake__slice_str("a damaged row"));
    assert_int_equal(storage->ops->write(storage, &(cake_batch_t){.writes = &write, .write_count = 1}), 0);
}

static void only_the_recent_log_stays_in_memory(void **state)
{
    test_cluster_t test = {0};
    open_test(&test);
    add_large(&test, "g", COMMANDS);
    for (int id = 1; id <= 3; id++)
        assert_in_range(resident_bytes(&test, id), COMMAND_BYTES, THRESHOLD / 4);
    wait_ms(&test, 3000);
    for (int id = 1; id <= 3; id++) {
        assert_int_equal(resident_bytes(&test, id), 0);
        assert_int_equal(stats_on(&test, id).snapshots_taken, 0);
    }
    test_close(&test);
}

static void a_follower_catches_up_from_the_disk_of_the_leader(void **state)
{
    test_cluster_t test = {0};
    open_test(&test);
    crash_node(&test, 3);
    add_large(&test, "g", COMMANDS);
    wait_ms(&test, 3000);
    restart_node(&test, 3);
    wait_ms(&test, 8000);
    assert_int_equal(replica_on(&test, 3).applied_index, replica_on(&test, 1).last_index);
    assert_int_equal(stats_on(&test, 3).snapshots_received, 0);
    assert_int_equal(resident_bytes(&test, 1), 0);
    assert_non_null(test.nodes[1].groups->wal->refetch_lane);
    test_close(&test);
}

static void restart_first_node_with_long_log(test_cluster_t *test)
{
    open_test(test);
    add_large(test, "g", COMMANDS);
    for (int id = 1; id <= 3; id++)
        crash_node(test, id);
    restart_node(test, 1);
}

static void a_restart_reads_the_log_in_parts(void **state)
{
    test_cluster_t test = {0};
    restart_first_node_with_long_log(&test);
    assert_in_range(resident_bytes(&test, 1), 0, THRESHOLD / 8);
    restart_node(&test, 2);
    assert_int_equal(add(&test, 1), COMMANDS + 1);
    test_close(&test);
}

static void an_idle_group_copies_its_evicted_entries_forward(void **state)
{
    test_cluster_t test = {0};
    open_test(&test);
    add_large(&test, "g", 3);
    wait_ms(&test, 3000);
    const cake__raft_log_t *log = &replica_of(&test, 1)->raft.log;
    const uint64_t row = cake__raft_log_at(log, log->last)->row;
    assert_int_equal(resident_bytes(&test, 1), 0);
    add_large(&test, "busy", 10 * COMMANDS);
    wait_ms(&test, 1000);
    assert_true(test.nodes[1].groups->wal->rows[test.nodes[1].groups->wal->first_row].number > row);
    for (int id = 1; id <= 3; id++)
        crash_node(&test, id);
    for (int id = 1; id <= 3; id++)
        restart_node(&test, id);
    assert_int_equal(add(&test, 1), 4);
    test_close(&test);
}

static void a_snapshot_replaces_a_damaged_row_for_a_follower(void **state)
{
    test_cluster_t test = {0};
    open_test(&test);
    crash_node(&test, 3);
    add_large(&test, "g", COMMANDS);
    wait_ms(&test, 3000);
    damage_old_entry(&test, 1);
    restart_node(&test, 3);
    wait_ms(&test, 8000);
    assert_int_equal(stats_on(&test, 3).snapshots_received, 1);
    assert_three_healthy_voters(&test, 3);
    test_close(&test);
}

static void a_replica_that_needs_a_damaged_row_is_replaced(void **state)
{
    test_cluster_t test = {0};
    open_test(&test);
    add_large(&test, "g", COMMANDS);
    wait_ms(&test, 3000);
    const cake__raft_id_t member = replica_of(&test, 3)->raft.self;
    damage_old_entry(&test, 3);
    test.nodes[3].apply_err = CAKE_ENOMEM;
    assert_int_equal(add(&test, 1), COMMANDS + 1);
    wait_ms(&test, 500);
    test.nodes[3].apply_err = 0;
    wait_ms(&test, 30000);
    assert_int_not_equal(replica_of(&test, 3)->raft.self, member);
    assert_three_healthy_voters(&test, 3);
    test_close(&test);
}

static int fail_to_read(cake_storage_t *storage, cake_slice_t keyspace, cake_slice_t key, cake_doc_t **doc)
{
    *doc = NULL;
    return CAKE_EIO;
}

static void a_replica_that_cannot_read_its_log_does_not_lead(void **state)
{
    test_cluster_t test = {0};
    restart_first_node_with_long_log(&test);
    cake_storage_ops_t *ops = &test.nodes[1].wal.refusing.ops, working = *ops;
    ops->get = fail_to_read;
    restart_node(&test, 2);
    restart_node(&test, 3);
    wait_ms(&test, 10000);
    (void)cake_group_transfer(group_on(&test, 2, "g"), 1);
    assert_int_equal(add(&test, 2), COMMANDS + 1);
    assert_int_equal(replica_on(&test, 1).err, CAKE_EIO);
    ops->get = working.get;
    wait_ms(&test, 5000);
    assert_three_healthy_voters(&test, 1);
    test_close(&test);
}

/* The 300 small entries weigh less than the snapshot, and their metadata would otherwise pile up. */
static void many_small_entries_lead_to_a_snapshot(void **state)
{
    test_cluster_t test = {.options.snapshot_after_bytes = 1000, .nodes[1].padding_bytes = 400000};
    test_open(&test, 3);
    add_until(&test, 1, 300);
    assert_in_range(stats_on(&test, 1).snapshots_taken, 3, 5);
    test_close(&test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(only_the_recent_log_stays_in_memory),
        cmocka_unit_test(a_follower_catches_up_from_the_disk_of_the_leader),
        cmocka_unit_test(a_restart_reads_the_log_in_parts),
        cmocka_unit_test(an_idle_group_copies_its_evicted_entries_forward),
        cmocka_unit_test(a_snapshot_replaces_a_damaged_row_for_a_follower),
        cmocka_unit_test(a_replica_that_needs_a_damaged_row_is_replaced),
        cmocka_unit_test(a_replica_that_cannot_read_its_log_does_not_lead),
        cmocka_unit_test(many_small_entries_lead_to_a_snapshot),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
