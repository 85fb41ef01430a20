/* These tests cover restarts, compaction, damaged disks and rescues.
 * ctest: no-tsan: the simulated cluster has no threads */
#include "group/cluster_test.h"
#include "store/found.h"

typedef enum { FLIP_BIT, TRUNCATE_VALUE, ERASE_ROW } damage_t;

typedef struct {
    size_t count;
    cake_doc_t *last[2]; /* These are the last row and the row before it. */
} row_scan_t;

static int note_row(void *arg, const cake_row_t *row)
{
    row_scan_t *scan = arg;
    scan->count++;
    cake_doc_free(scan->last[1]);
    scan->last[1] = scan->last[0];
    scan->last[0] = cake_doc_new(NULL, row->key, row->value, row->hlc, row->dot);
    return 0;
}

static row_scan_t scan_rows(cake_storage_t *storage, const char *keyspace)
{
    row_scan_t scan = {0};
    assert_int_equal(
        storage->ops->scan(storage, cake__slice_str(keyspace), &(cake_scan_t){.limit = 0}, note_row, &scan), 0);
    return scan;
}

static size_t finish_scan(row_scan_t scan)
{
    cake_doc_free(scan.last[0]);
    cake_doc_free(scan.last[1]);
    return scan.count;
}

static void damage_row(cake_storage_t *storage, const char *keyspace, size_t from_end, damage_t damage)
{
    const row_scan_t scan = scan_rows(storage, keyspace);
    cake_slice_t value = cake_doc_value(scan.last[from_end]);
    assert_true(value.len > 0);
    ((uint8_t *)(uintptr_t)value.data)[value.len / 2] ^= 4;
    value.len = damage == FLIP_BIT ? value.len : damage == TRUNCATE_VALUE ? value.len / 2 : 0;
    const cake_write_t write = cake__group_row_write(keyspace, cake_doc_key(scan.last[from_end]), value);
    assert_int_equal(storage->ops->write(storage, &(cake_batch_t){.writes = &write, .write_count = 1}), 0);
    (void)finish_scan(scan);
}

static void compaction_keeps_the_vote_and_entries_of_an_idle_group(void **state)
{
    test_cluster_t test = {.options.snapshot_after_bytes = 1000};
    test_open(&test, 3);
    assert_int_equal(add_to(&test, 1, "idle"), 1);
    wait_ms(&test, 6000);
    const cake__raft_hard_state_t hard = group_on(&test, 2, "idle")->replica->raft.hard;
    add_until(&test, 1, 1000);
    wait_ms(&test, 1000);
    for (int id = 1; id <= 3; id++) {
        assert_in_range(count_rows(&test.nodes[id].wal, CAKE__WAL), 1, 300);
        assert_int_equal(count_rows(&test.nodes[id].snapshots, "chunks"), 1);
    }
    for (int id = 1; id <= 3; id++)
        crash_node(&test, id);
    restart_node(&test, 2);
    assert_int_not_equal(hard.voted_for, 0);
    assert_memory_equal(&group_on(&test, 2, "idle")->replica->raft.hard, &hard, sizeof hard);
    restart_node(&test, 3);
    assert_int_equal(add(&test, 2), 1001);
    assert_int_equal(add_to(&test, 2, "idle"), 2);
    test_close(&test);
}

static void a_follower_gets_a_snapshot_even_if_the_stored_one_is_damaged(void **state)
{
    test_cluster_t test = {.options.snapshot_after_bytes = 1000};
    test_open(&test, 3);
    crash_node(&test, 3);
    add_until(&test, 1, 100);
    wait_ms(&test, 1000);
    damage_row(test.nodes[1].snapshots.storage, "chunks", 0, FLIP_BIT);
    test.nodes[1].padding_bytes = 3u << 20;
    restart_node(&test, 3);
    wait_ms(&test, 5000);
    assert_int_equal(stats_on(&test, 3).snapshots_received, 1);
    assert_int_equal(count_rows(&test.nodes[3].snapshots, "chunks"), 4);
    assert_int_equal(cake_group_transfer(group_on(&test, 3, "g"), 3), 0);
    assert_int_equal(count_on(&test, 3), 100);
    test_close(&test);
}

/* These functions imitate SQLite with a damaged index: a scan ends at one row, and a lookup misses that row. */
typedef struct {
    refusing_t refusing; /* This member is first, so that storage->ops leads back to the struct. */
    const cake_storage_ops_t *intact;
    uint64_t hidden_row;
    uint64_t hidden_count; /* A lookup misses this many rows from hidden_row on. */
} broken_index_t;

typedef struct {
    uint64_t end;
    cake_row_fn fn;
    void *arg;
} short_scan_t;

static int pass_early_row(void *arg, const cake_row_t *row)
{
    const short_scan_t *scan = arg;
    return cake__load_be(row->key.data, 8) < scan->end ? scan->fn(scan->arg, row) : 0;
}

static int scan_broken(cake_storage_t *storage, cake_slice_t keyspace, const cake_scan_t *range, cake_row_fn fn,
                       void *arg)
{
    const broken_index_t *index = (const broken_index_t *)storage->ops;
    return index->intact->scan(storage, keyspace, range, pass_early_row, &(short_scan_t){index->hidden_row, fn, arg});
}

static int get_broken(cake_storage_t *storage, cake_slice_t keyspace, cake_slice_t key, cake_doc_t **doc)
{
    const broken_index_t *index = (const broken_index_t *)storage->ops;
    const bool is_hidden = key.len == 8 && cake__load_be(key.data, 8) - index->hidden_row < index->hidden_count;
    return is_hidden ? CAKE_ENOTFOUND : index->intact->get(storage, keyspace, key, doc);
}

static int check_broken(cake_storage_t *storage, char *report, size_t size)
{
    return CAKE_ECORRUPT;
}

static void break_index(broken_index_t *index, cake_storage_t *storage, uint64_t row, uint64_t count)
{
    *index = (broken_index_t){*(const refusing_t *)storage->ops, storage->ops, row, count};
    index->refusing.ops.scan = scan_broken;
    index->refusing.ops.get = get_broken;
    index->refusing.ops.check = check_broken;
    storage->ops = &index->refusing.ops;
}

/* Version 0.3.0 does not record the last row. */
static void forget_last_row(cake_storage_t *storage)
{
    const cake_meta_write_t meta = {cake__slice_str(CAKE__WAL), cake__slice_str("1")};
    assert_int_equal(storage->ops->write(storage, &(cake_batch_t){.metas = &meta, .meta_count = 1}), 0);
}

static cake__wal_position_t position_on(const test_cluster_t *test, int id)
{
    return test->nodes[id].groups->wal->position;
}

static void damage_node(test_node_t *node, int how)
{
    if (how == 0 || how == 1)
        disk_lose(&node->wal);
    if (how == 0 || how == 2)
        disk_lose(&node->snapshots);
    if (how == 3)
        damage_row(node->wal.storage, CAKE__WAL, 0, FLIP_BIT);
    if (how == 4)
        damage_row(node->wal.storage, CAKE__WAL, 1, ERASE_ROW);
    if (how == 5)
        damage_row(node->snapshots.storage, "chunks", 0, TRUNCATE_VALUE);
    if (how == 6)
        damage_row(node->snapshots.storage, "manifests", 0, FLIP_BIT);
}

/* Only nodes 1 and 2 have the commands. If node 2 voted after losing them, it would elect node 3. */
static void a_damaged_member_does_not_vote_and_is_replaced(void **state)
{
    for (int how = 0; how <= 6; how++) {
        test_cluster_t test = {.options.snapshot_after_bytes = 1000};
        test_open(&test, 3);
        crash_node(&test, 3);
        add_until(&test, 1, 20);
        wait_ms(&test, 1000);
        crash_node(&test, 1);
        crash_node(&test, 2);
        damage_node(&test.nodes[2], how);
        restart_node(&test, 2);
        restart_node(&test, 3);
        assert_int_equal(count_on(&test, 3), CAKE_ENOTENOUGHNODES);
        restart_node(&test, 1);
        assert_int_equal(count_on(&test, 3), 20);
        wait_ms(&test, 5000);
        assert_three_healthy_voters(&test, 2);
        test_close(&test);
    }
}

typedef enum { ERASED_TAIL, BROKEN_INDEX, BROKEN_INDEX_OF_0_3_0, TAIL_DAMAGES } tail_damage_t;

/* Node 3 is down during the commands, so it cannot tell node 2 which rows that node has had. */
static void a_member_that_has_lost_its_last_rows_does_not_vote(void **state)
{
    for (tail_damage_t damage = 0; damage < TAIL_DAMAGES; damage++) {
        test_cluster_t test = {0};
        broken_index_t index;
        test_open(&test, 3);
        crash_node(&test, 3);
        add_until(&test, 1, 20);
        const uint64_t last_row = position_on(&test, 2).row;
        cake_storage_t *wal = test.nodes[2].wal.storage;
        crash_node(&test, 1);
        crash_node(&test, 2);
        if (damage == BROKEN_INDEX_OF_0_3_0)
            forget_last_row(wal);
        for (int i = 0; damage == ERASED_TAIL && i < 10; i++)
            damage_row(wal, CAKE__WAL, 0, ERASE_ROW);
        if (damage != ERASED_TAIL)
            break_index(&index, wal, last_row - 10, 1);
        restart_node(&test, 2);
        restart_node(&test, 3);
        assert_int_equal(count_on(&test, 3), CAKE_ENOTENOUGHNODES);
        restart_node(&test, 1);
        assert_int_equal(count_on(&test, 3), 20);
        wait_ms(&test, 5000);
        assert_three_healthy_voters(&test, 2);
        test_close(&test);
    }
}

static void open_single_replica(test_cluster_t *test)
{
    const cake_group_options_t options = {sizeof options, .replicas = 1};
    cake_group_t *group;
    voting_open(&test->voting, 3);
    open_groups(test, 1);
    assert_int_equal(cake_group_open(test->nodes[1].groups, "g", "tally", &options, &group), 0);
    assert_int_equal(cake_group_submit(group, "add", 3, NULL), 0);
    add_until(test, 1, 20);
}

/* The damage stays, so the later scans never reach the rows that follow the rescue. */
static void a_single_replica_serves_a_shortened_log_only_after_a_rescue(void **state)
{
    test_cluster_t test = {0};
    broken_index_t index;
    open_single_replica(&test);
    const uint64_t last_row = position_on(&test, 1).row;
    crash_node(&test, 1);
    break_index(&index, test.nodes[1].wal.storage, last_row - 4, 5);
    restart_node(&test, 1);
    assert_int_equal(count_on(&test, 1), CAKE_ENOTENOUGHNODES);
    assert_int_equal(replica_on(&test, 1).err, CAKE_ECORRUPT);
    assert_int_equal(cake_group_rescue(group_on(&test, 1, "g")), 0);
    assert_int_equal(add(&test, 1), 16);
    crash_node(&test, 1);
    restart_node(&test, 1);
    assert_int_equal(count_on(&test, 1), 16);
    test_close(&test);
}

static void rows_that_reappear_do_not_restore_the_old_storage_id(void **state)
{
    test_cluster_t test = {0};
    broken_index_t index;
    open_single_replica(&test);
    const cake__wal_position_t before = position_on(&test, 1);
    crash_node(&test, 1);
    break_index(&index, test.nodes[1].wal.storage, before.row - 9, 10);
    restart_node(&test, 1);
    wait_ms(&test, 1000);
    const cake__wal_position_t after = position_on(&test, 1);
    assert_int_not_equal(after.storage, before.storage);
    crash_node(&test, 1);
    test.nodes[1].wal.storage->ops = index.intact;
    restart_node(&test, 1);
    assert_int_equal(position_on(&test, 1).storage, after.storage);
    test_close(&test);
}

static void an_intact_log_of_version_0_3_0_keeps_its_vote(void **state)
{
    test_cluster_t test = {0};
    open_single_replica(&test);
    crash_node(&test, 1);
    forget_last_row(test.nodes[1].wal.storage);
    restart_node(&test, 1);
    assert_int_equal(count_on(&test, 1), 20);
    test_close(&test);
}

static void an_acceptor_with_a_damaged_index_does_not_open(void **state)
{
    test_cluster_t test = {0};
    broken_index_t index;
    cake_registers_t *registers;
    test_open(&test, 3);
    crash_node(&test, 2);
    break_index(&index, test.voting.nodes[2].storage, 0, 0);
    cluster_start(&test.voting.cluster, 2);
    assert_int_equal(
        cake_registers_open(test.voting.cluster.members[2].node, test.voting.nodes[2].storage, NULL, &registers),
        CAKE_ECORRUPT);
    test_close(&test);
}

static void a_leader_appends_no_entry_above_the_limit(void **state)
{
    static const uint8_t command[1000];
    test_cluster_t test = {0};
    test_open(&test, 3);
    assert_int_equal(add(&test, 1), 1);
    const uint64_t last_index = replica_on(&test, 1).last_index;
    test.nodes[1].groups->peers->limits.entry_bytes = sizeof command;
    assert_int_not_equal(cake_group_submit(group_on(&test, 1, "g"), command, sizeof command, NULL), 0);
    assert_int_equal(replica_on(&test, 1).last_index, last_index);
    assert_int_equal(add(&test, 1), 2);
    test_close(&test);
}

/* The log does not record its last row here, as after the rollback of a whole disk. */
static void a_peer_notices_that_the_last_row_is_lost(void **state)
{
    test_cluster_t test = {0};
    test_open(&test, 3);
    add_until(&test, 1, 5);
    wait_ms(&test, 1000);
    const cake__raft_id_t member = group_on(&test, 2, "g")->member;
    crash_node(&test, 2);
    damage_row(test.nodes[2].wal.storage, CAKE__WAL, 0, ERASE_ROW);
    forget_last_row(test.nodes[2].wal.storage);
    restart_node(&test, 2);
    wait_ms(&test, 10000);
    assert_true(group_on(&test, 2, "g")->member > member);
    assert_three_healthy_voters(&test, 2);
    test_close(&test);
}

static void a_rescue_continues_from_a_copy(void **state)
{
    test_cluster_t test = {0};
    test_open(&test, 3);
    add_until(&test, 1, 5);
    wait_ms(&test, 1000);
    crash_node(&test, 2);
    add_until(&test, 1, 9);
    crash_node(&test, 1);
    crash_node(&test, 3);
    restart_node(&test, 1);
    test.options.place = 1;
    restart_node(&test, 2);
    restart_node(&test, 3);
    assert_int_equal(count_on(&test, 2), CAKE_ENOTENOUGHNODES);
    assert_int_equal(replica_on(&test, 2).err, CAKE_ECORRUPT);
    assert_int_equal(cake_group_rescue(group_on(&test, 2, "g")), 0);
    assert_true(replica_on(&test, 2).lacks_voters);
    assert_int_equal(add(&test, 2), 6);
    crash_node(&test, 2);
    restart_node(&test, 2);
    wait_ms(&test, 10000);
    assert_three_healthy_voters(&test, 1);
    assert_int_equal(cake_group_transfer(group_on(&test, 1, "g"), 1), 0);
    assert_int_equal(add(&test, 1), 7);
    assert_false(replica_on(&test, 1).lacks_voters);
    test_close(&test);
}

/* A gap has the form {node, command}. The log of that node loses the row with that command. All nodes are down then. */
static void damage_logs(test_cluster_t *test, const int gaps[][2], size_t gap_count)
{
    uint64_t rows[8];
    test_open(test, 3);
    add_until(test, 1, 600);
    wait_ms(test, 1000);
    for (size_t i = 0; i < gap_count; i++) {
        const cake__raft_log_t *log = &group_on(test, gaps[i][0], "g")->replica->raft.log;
        rows[i] = cake__raft_log_at(log, log->last - 600 + (uint64_t)gaps[i][1])->row;
    }
    for (int id = 1; id <= 3; id++)
        crash_node(test, id);
    for (size_t i = 0; i < gap_count; i++)
        erase_log_row(test, gaps[i][0], rows[i]);
}

static int purge_log(void *arg)
{
    cake_groups_t *groups = arg;
    (void)cake__wal_purge(groups, groups->wal->position.row);
    return 0;
}

static void damaged_logs_repair_each_other(void **state)
{
    static const int gaps[][2] = {{1, 10}, {1, 500}, {2, 20}, {2, 400}, {3, 30}, {3, 400}, {3, 590}};
    test_cluster_t test = {0};
    damage_logs(&test, gaps, CAKE_COUNT_OF(gaps));
    for (int start = 0; start < 2; start++) { /* The stranded entries must survive the first start. */
        restart_node(&test, 1);
        wait_ms(&test, 6000);
        assert_int_equal(cake__groups_run(test.nodes[1].groups, purge_log, test.nodes[1].groups), 0);
        wait_ms(&test, 2000);
        if (start == 0)
            crash_node(&test, 1);
    }
    restart_node(&test, 2);
    restart_node(&test, 3);
    wait_ms(&test, 6000);
    const uint64_t last_index = replica_on(&test, 3).last_index;
    assert_in_range(last_index, 600, 610);
    crash_node(&test, 3);
    restart_node(&test, 3);
    assert_int_equal(replica_on(&test, 3).last_index, last_index);
    wait_ms(&test, 6000);
    assert_int_equal(cake_group_rescue(group_on(&test, 3, "g")), 0);
    assert_int_equal(add(&test, 3), 601);
    wait_ms(&test, 20000);
    assert_three_healthy_voters(&test, 3);
    test_close(&test);
}

/* Node 2 starts just before the rescue, so node 1 has not asked that node yet. */
static void a_rescue_waits_for_stranded_entries(void **state)
{
    static const int gaps[][2] = {{1, 200}, {2, 100}};
    test_cluster_t test = {0};
    int err;
    damage_logs(&test, gaps, CAKE_COUNT_OF(gaps));
    restart_node(&test, 1);
    wait_ms(&test, 20000);
    restart_node(&test, 2);
    while (!cake__group_peer_find(test.nodes[1].groups, 2)->is_up)
        wait_ms(&test, 1);
    while ((err = cake_group_rescue(group_on(&test, 1, "g"))) == CAKE_EBUSY)
        wait_ms(&test, 10);
    assert_int_equal(err, 0);
    assert_int_equal(add(&test, 1), 601);
    test_close(&test);
}

/* Only the regular log of node 3 has the entry that node 1 lacks, and only node 1 has the later entries. */
static void a_lagging_replica_fills_a_gap(void **state)
{
    test_cluster_t test = {0};
    test_open(&test, 3);
    add_until(&test, 1, 20);
    wait_ms(&test, 1000);
    const cake__raft_log_t *log = &group_on(&test, 1, "g")->replica->raft.log;
    const uint64_t row = cake__raft_log_at(log, log->last - 10)->row;
    crash_node(&test, 3);
    wait_ms(&test, 5000);
    add_until(&test, 1, 40);
    wait_ms(&test, 1000);
    crash_node(&test, 1);
    crash_node(&test, 2);
    erase_log_row(&test, 1, row);
    restart_node(&test, 1);
    restart_node(&test, 3);
    wait_ms(&test, 6000);
    assert_int_equal(cake_group_rescue(group_on(&test, 1, "g")), 0);
    assert_int_equal(add(&test, 1), 41);
    test_close(&test);
}

static void a_rescue_waits_for_a_member_that_replies_too_late(void **state)
{
    static const int gaps[][2] = {{1, 200}, {2, 100}};
    test_cluster_t test = {0};
    damage_logs(&test, gaps, CAKE_COUNT_OF(gaps));
    restart_node(&test, 1);
    wait_ms(&test, 6000);
    restart_node(&test, 2);
    while (!cake__group_peer_find(test.nodes[1].groups, 2)->is_up)
        wait_ms(&test, 1);
    cake__host_slow_disk(test.voting.cluster.members[2].host, 2 * CAKE__SALVAGE_TIMEOUT_MS * CAKE_NS_PER_MS);
    assert_int_equal(cake_group_rescue(group_on(&test, 1, "g")), CAKE_EBUSY);
    test_close(&test);
}

static void a_rescue_ends_at_an_entry_without_an_intact_copy(void **state)
{
    static const int gaps[][2] = {{1, 200}, {1, 300}, {2, 100}, {2, 300}, {3, 50}, {3, 300}};
    test_cluster_t test = {0};
    damage_logs(&test, gaps, CAKE_COUNT_OF(gaps));
    for (int id = 1; id <= 3; id++)
        restart_node(&test, id);
    wait_ms(&test, 6000);
    assert_int_equal(cake_group_rescue(group_on(&test, 1, "g")), 0);
    assert_int_equal(add(&test, 1), 300);
    test_close(&test);
}

static void a_new_cluster_does_not_continue_from_a_log_with_a_gap(void **state)
{
    static const int gaps[][2] = {{1, 10}};
    const cake_meta_write_t meta = {cake__slice_str(CAKE_JOINED_META), cake__slice_str(CAKE__JOINED_FOUNDER)};
    test_cluster_t test = {0};
    damage_logs(&test, gaps, CAKE_COUNT_OF(gaps));
    cake_storage_t *storage = test.nodes[1].wal.storage;
    assert_int_equal(storage->ops->write(storage, &(cake_batch_t){.metas = &meta, .meta_count = 1}), 0);
    restart_node(&test, 1);
    wait_ms(&test, 6000);
    assert_int_equal(replica_on(&test, 1).err, CAKE_ECORRUPT);
    test_close(&test);
}

/* Each rescue raises the member IDs by a random step. Node 2 misses two rescues, and two steps exceed any single one.
 * A rescue from the log of node 2 alone would therefore choose a lower ID than node 3 already has. */
static void a_rescue_replaces_the_members_of_rescues_that_it_has_missed(void **state)
{
    test_cluster_t test = {0};
    test_open(&test, 3);
    add_until(&test, 1, 5);
    wait_ms(&test, 1000);
    crash_node(&test, 2);
    for (int round = 0; round < 3; round++) {
        const int rescuer = round < 2 ? 1 : 2;
        crash_node(&test, 1);
        crash_node(&test, 3);
        test.options.place++;
        restart_node(&test, rescuer);
        restart_node(&test, 3);
        wait_ms(&test, 6000);
        assert_int_equal(cake_group_rescue(group_on(&test, rescuer, "g")), 0);
        wait_ms(&test, 10000);
        assert_int_equal(replica_on(&test, 3).err, 0);
        assert_int_equal(replica_on(&test, 3).leader, replica_on(&test, rescuer).leader);
    }
    assert_int_equal(add(&test, 3), 6);
    test_close(&test);
}

static void write_sealed(cake_storage_t *storage, const char *keyspace, const cake_doc_t *row, size_t at,
                         uint8_t change)
{
    cake__buf_t value = {.alloc = &cake__libc_alloc};
    cake__put_bytes(&value, cake_doc_value(row).data, cake_doc_value(row).len - sizeof(uint64_t));
    value.data[at] ^= change;
    cake__group_row_seal(cake_doc_key(row), &value);
    const cake_write_t write = cake__group_row_write(keyspace, cake_doc_key(row), cake__buf_slice(&value));
    assert_int_equal(storage->ops->write(storage, &(cake_batch_t){.writes = &write, .write_count = 1}), 0);
    cake__buf_free(&value);
}

/* The node already has open groups, so an attempt that reads all data ends with CAKE_EDUPLICATE and writes nothing. */
static void recover_each_variant(test_cluster_t *test, cake_storage_t *storage, const char *keyspace,
                                 const cake_doc_t *row)
{
    static const uint8_t changes[] = {0x01, 0x80, 0xff, 0};
    for (size_t at = 0; at + sizeof(uint64_t) < cake_doc_value(row).len; at++) {
        for (size_t i = 0; i < sizeof changes; i++) {
            write_sealed(storage, keyspace, row, at, changes[i]);
            const int err = try_open_groups(test, 1, test->nodes[1].wal.storage, test->nodes[1].snapshots.storage);
            const bool is_rejected = err == CAKE_ECORRUPT || err == CAKE_EVERSION || err == CAKE_ECONFLICT;
            assert_true(err == CAKE_EDUPLICATE || (is_rejected && changes[i] != 0));
        }
    }
}

static void malformed_rows_with_valid_checksums_are_handled(void **state)
{
    test_cluster_t test = {.options.snapshot_after_bytes = 1};
    test_open(&test, 3);
    add_until(&test, 1, 3);
    wait_ms(&test, 1000);
    cake_storage_t *wal = test.nodes[1].wal.storage, *snapshots = test.nodes[1].snapshots.storage;
    const row_scan_t rows = scan_rows(wal, CAKE__WAL), manifests = scan_rows(snapshots, "manifests");
    recover_each_variant(&test, wal, CAKE__WAL, rows.last[0]);
    recover_each_variant(&test, wal, CAKE__WAL, rows.last[1]);
    recover_each_variant(&test, snapshots, "manifests", manifests.last[0]);
    assert_true(finish_scan(rows) + finish_scan(manifests) >= 3);
    test_close(&test);
}

static void the_data_of_another_owner_is_rejected(void **state)
{
    test_cluster_t test = {0};
    test_open(&test, 4);
    crash_node(&test, 3);
    cake_storage_t *empty = disk_open(&test.nodes[4].wal);
    assert_int_equal(try_open_groups(&test, 4, test.nodes[3].wal.storage, empty), CAKE_ECONFLICT);
    assert_int_equal(try_open_groups(&test, 4, empty, test.nodes[3].wal.storage), CAKE_ECONFLICT);
    assert_int_equal(try_open_groups(&test, 4, test.voting.nodes[3].storage, empty), CAKE_ECONFLICT);
    assert_int_equal(try_open_groups(&test, 4, empty, empty), CAKE_EINVAL);
    test_close(&test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(compaction_keeps_the_vote_and_entries_of_an_idle_group),
        cmocka_unit_test(a_follower_gets_a_snapshot_even_if_the_stored_one_is_damaged),
        cmocka_unit_test(a_damaged_member_does_not_vote_and_is_replaced),
        cmocka_unit_test(a_member_that_has_lost_its_last_rows_does_not_vote),
        cmocka_unit_test(a_single_replica_serves_a_shortened_log_only_after_a_rescue),
        cmocka_unit_test(rows_that_reappear_do_not_restore_the_old_storage_id),
        cmocka_unit_test(an_intact_log_of_version_0_3_0_keeps_its_vote),
        cmocka_unit_test(an_acceptor_with_a_damaged_index_does_not_open),
        cmocka_unit_test(a_leader_appends_no_entry_above_the_limit),
        cmocka_unit_test(a_peer_notices_that_the_last_row_is_lost),
        cmocka_unit_test(a_rescue_continues_from_a_copy),
        cmocka_unit_test(damaged_logs_repair_each_other),
        cmocka_unit_test(a_rescue_waits_for_stranded_entries),
        cmocka_unit_test(a_lagging_replica_fills_a_gap),
        cmocka_unit_test(a_rescue_waits_for_a_member_that_replies_too_late),
        cmocka_unit_test(a_rescue_ends_at_an_entry_without_an_intact_copy),
        cmocka_unit_test(a_new_cluster_does_not_continue_from_a_log_with_a_gap),
        cmocka_unit_test(a_rescue_replaces_the_members_of_rescues_that_it_has_missed),
        cmocka_unit_test(malformed_rows_with_valid_checksums_are_handled),
        cmocka_unit_test(the_data_of_another_owner_is_rejected),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
