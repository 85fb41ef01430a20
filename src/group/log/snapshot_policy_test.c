/* These tests check when the sizes of an executor's state lead to a snapshot, and when they slow writers down.
 * ctest: no-tsan: the simulated cluster has no threads */
#include "group/cluster_test.h"

#define KIND        CAKE__EXECUTED_KINDS "heap"
#define BLOCK_BYTES (256u << 10)

/* The state is a number of blocks. The effects 'a', 'o' and 'f' add a block, overwrite one, and free all blocks. */
typedef struct {
    uint64_t blocks;
    uint64_t held_blocks;
    uint64_t frozen_blocks;
    bool is_frozen;
    bool has_left_loop; /* A worker has applied effects. */
    cake__executor_t executor;
    cake_groups_t *groups;
    char verb;
    bool is_done;
} heap_t;

typedef struct {
    test_cluster_t cluster;
    heap_t heaps[4];
} heap_test_t;

static const uint8_t block[BLOCK_BYTES];

static int create_heap(void *heap, const char *group, void **state)
{
    ((heap_t *)heap)->blocks = 0;
    *state = heap;
    return 0;
}

static void destroy_heap(void *heap)
{
}

static void change_heap(heap_t *heap, char verb)
{
    heap->blocks = verb == 'f' ? 0 : heap->blocks + (verb == 'a');
    heap->held_blocks += verb == 'o' && heap->is_frozen;
}

static int apply_to_heap(void *state, const cake_entry_t *entry, cake_output_t *result)
{
    heap_t *heap = state;
    heap->has_left_loop |= !heap->groups->env->ops->on_loop(heap->groups->env);
    if (entry->command.len > 0)
        change_heap(heap, *(const char *)entry->command.data);
    return 0;
}

static int summarize_heap(void *state, cake_slice_t query, cake_output_t *result)
{
    const heap_t *heap = state;
    const uint64_t numbers[] = {heap->blocks, 0, heap->blocks * BLOCK_BYTES, heap->held_blocks * BLOCK_BYTES};
    uint8_t bytes[sizeof numbers];
    for (size_t i = 0; i < CAKE_COUNT_OF(numbers); i++)
        cake__store_le(bytes + 8 * i, numbers[i], 8);
    return cake_output_write(result, bytes, sizeof bytes);
}

static int freeze_heap(void *state, void **view)
{
    heap_t *heap = *view = state;
    heap->frozen_blocks = heap->blocks;
    heap->is_frozen = true;
    return 0;
}

static void release_heap(void *view)
{
    heap_t *heap = view;
    heap->is_frozen = false;
    heap->held_blocks = 0;
}

static int save_heap(void *view, cake_output_t *snapshot)
{
    const heap_t *heap = view;
    int err = 0;
    for (uint64_t i = 0; i < heap->frozen_blocks && err == 0; i++)
        err = cake_output_write(snapshot, block, sizeof block);
    return err;
}

static int load_heap(void *heap, cake_input_t *snapshot)
{
    ((heap_t *)heap)->blocks = cake_input_left(snapshot) / BLOCK_BYTES;
    return 0;
}

static cake__execution_outcome_t execute_verb(cake__executor_t *executor, const cake__execution_t *execution)
{
    const char verb = *(const char *)execution->item.data;
    change_heap(execution->state, verb);
    cake__put_u8(execution->effects, (uint8_t)verb);
    cake__put_bytes(execution->effects, block, verb == 'a' || verb == 'o' ? sizeof block : 0);
    return CAKE__EXECUTED;
}

static void ignore_effects(cake__executor_t *executor, uint64_t number, cake_slice_t effects)
{
}

static void note_result(int err, cake_slice_t result, void *heap)
{
    assert_int_equal(err, 0);
    ((heap_t *)heap)->is_done = true;
}

static int attach_heap(void *arg)
{
    heap_t *heap = arg;
    return cake__executor_attach(&heap->executor, heap->groups, KIND, KIND, NULL);
}

static int detach_heap(void *heap)
{
    cake__executor_detach(&((heap_t *)heap)->executor);
    return 0;
}

static int submit_verb(void *arg)
{
    heap_t *heap = arg;
    heap->is_done = false;
    return cake__executor_submit(&heap->executor, cake__slice(&heap->verb, 1), note_result, heap);
}

/* Returns the milliseconds that the last command has taken. */
static uint64_t run_verb(heap_test_t *test, char verb, int count)
{
    heap_t *heap = &test->heaps[1];
    uint64_t ms = 0;
    heap->verb = verb;
    while (count-- > 0) {
        assert_int_equal(cake__groups_run(heap->groups, submit_verb, heap), 0);
        for (ms = 0; !heap->is_done; ms++)
            wait_ms(&test->cluster, 1);
    }
    return ms;
}

static cake__group_replica_t *replica_of(const heap_test_t *test, int id)
{
    return test->heaps[id].executor.group->replica;
}

static void open_heap(heap_test_t *test, int id)
{
    heap_t *heap = &test->heaps[id];
    test_node_t *node = &test->cluster.nodes[id];
    const cake_machine_t machine = {sizeof machine,
                                    .kind = KIND,
                                    .arg = heap,
                                    .create = create_heap,
                                    .destroy = destroy_heap,
                                    .apply = apply_to_heap,
                                    .query = summarize_heap,
                                    .save = save_heap,
                                    .load = load_heap,
                                    .freeze = freeze_heap,
                                    .release = release_heap,
                                    .is_nonblocking = true};
    const cake_machine_t *machines[] = {&machine};
    const cake_groups_options_t options = {sizeof options,
                                           .registers = test->cluster.voting.nodes[id].registers,
                                           .wal = disk_open(&node->wal),
                                           .snapshots = disk_open(&node->snapshots),
                                           .machines = machines,
                                           .machine_count = 1};
    assert_int_equal(cake_groups_open(test->cluster.voting.cluster.members[id].node, &options, &node->groups), 0);
    *heap = (heap_t){.executor = {.execute = execute_verb, .on_committed = ignore_effects}, .groups = node->groups};
    assert_int_equal(cake__groups_run(heap->groups, attach_heap, heap), 0);
}

static void open_test(heap_test_t *test)
{
    voting_open(&test->cluster.voting, 3);
    for (int id = 1; id <= 3; id++)
        open_heap(test, id);
    wait_ms(&test->cluster, 3000);
    assert_int_equal(cake_group_transfer(test->heaps[1].executor.group, 1), 0);
}

static void close_test(heap_test_t *test)
{
    for (int id = 1; id <= 3; id++)
        assert_int_equal(cake__groups_run(test->heaps[id].groups, detach_heap, &test->heaps[id]), 0);
    test_close(&test->cluster);
}

static uint64_t stored_bytes(heap_test_t *test, int id)
{
    return replica_of(test, id)->file.bytes + stats_on(&test->cluster, id).wal_bytes;
}

static void new_data_needs_no_snapshot_and_deletes_free_the_disk(void **state)
{
    heap_test_t test = {0};
    open_test(&test);
    (void)run_verb(&test, 'a', 70);
    assert_int_equal(stats_on(&test.cluster, 1).snapshots_taken, 0);
    (void)run_verb(&test, 'f', 1);
    wait_ms(&test.cluster, 2000);
    for (int id = 1; id <= 3; id++)
        assert_in_range(stored_bytes(&test, id), 0, BLOCK_BYTES);
    close_test(&test);
}

static void a_quiet_replica_frees_its_garbage_once(void **state)
{
    heap_test_t test = {0};
    open_test(&test);
    (void)run_verb(&test, 'a', 8);
    (void)run_verb(&test, 'o', 8);
    assert_int_equal(stats_on(&test.cluster, 1).snapshots_taken, 0);
    wait_ms(&test.cluster, 5000);
    assert_in_range(stored_bytes(&test, 2), 8 * BLOCK_BYTES, 9 * BLOCK_BYTES);
    (void)run_verb(&test, 'o', 1);
    wait_ms(&test.cluster, 5000);
    assert_int_equal(stats_on(&test.cluster, 2).snapshots_taken, 1);
    close_test(&test);
}

static void a_purge_erases_even_little_garbage(void **state)
{
    heap_test_t test = {0};
    open_test(&test);
    (void)run_verb(&test, 'a', 1);
    for (int id = 1; id <= 2; id++) {
        assert_int_equal(cake__groups_purge(test.heaps[id].groups), 0);
        (void)run_verb(&test, 'a', 1);
        (void)run_verb(&test, 'f', 1);
        assert_int_equal(cake__groups_purge(test.heaps[id].groups), 0);
        assert_in_range(stored_bytes(&test, id), 0, BLOCK_BYTES / 2);
        assert_int_equal(count_rows(&test.cluster.nodes[id].snapshots, "chunks"), 1);
    }
    close_test(&test);
}

/* A simulated save cannot take long while the test continues, so the replica only believes that it is saving. */
static void block_save(heap_test_t *test, int id)
{
    (void)run_verb(test, 'a', 2);
    test->heaps[id].is_frozen = replica_of(test, id)->is_saving = true;
}

static void unblock_save(heap_test_t *test, int id)
{
    release_heap(&test->heaps[id]);
    replica_of(test, id)->is_saving = false;
    wait_ms(&test->cluster, 1000);
}

static void a_leader_hurries_its_save_and_then_delays_requests(void **state)
{
    heap_test_t test = {0};
    open_test(&test);
    block_save(&test, 1);
    const uint64_t normal_ms = run_verb(&test, 'o', 15);
    assert_false(atomic_load(&replica_of(&test, 1)->is_save_urgent));
    assert_in_range(run_verb(&test, 'o', 15), 0, normal_ms + 20);
    assert_true(atomic_load(&replica_of(&test, 1)->is_save_urgent));
    assert_in_range(run_verb(&test, 'o', 20), 150, normal_ms + 250);
    unblock_save(&test, 1);
    assert_in_range(run_verb(&test, 'o', 2), 0, normal_ms + 20);
    close_test(&test);
}

static void a_follower_delays_its_applies(void **state)
{
    heap_test_t test = {0};
    open_test(&test);
    block_save(&test, 2);
    (void)run_verb(&test, 'o', 70);
    assert_in_range(test.heaps[2].held_blocks, 33, 60);
    unblock_save(&test, 2);
    assert_int_equal(replica_of(&test, 2)->applied, replica_of(&test, 1)->applied);
    close_test(&test);
}

static void a_follower_applies_slow_effects_on_a_worker(void **state)
{
    heap_test_t test = {0};
    open_test(&test);
    (void)run_verb(&test, 'f', 1);
    wait_ms(&test.cluster, 100);
    assert_false(test.heaps[2].has_left_loop);
    (void)run_verb(&test, CAKE__EXECUTED_SLOW, 1);
    wait_ms(&test.cluster, 100);
    assert_true(test.heaps[2].has_left_loop);
    close_test(&test);
}

/* Node 3 returns with empty disks, and becomes a new member. */
static void replace_third_replica(heap_test_t *test)
{
    assert_int_equal(cake__groups_run(test->heaps[3].groups, detach_heap, &test->heaps[3]), 0);
    crash_node(&test->cluster, 3);
    disk_lose(&test->cluster.nodes[3].wal);
    disk_lose(&test->cluster.nodes[3].snapshots);
    restart(&test->cluster.voting, 3);
    open_heap(test, 3);
    wait_ms(&test->cluster, 20000);
    assert_int_equal(test->heaps[3].blocks, test->heaps[1].blocks);
}

static void a_new_member_gets_a_snapshot_instead_of_a_long_log(void **state)
{
    heap_test_t test = {0};
    open_test(&test);
    (void)run_verb(&test, 'a', 4);
    replace_third_replica(&test);
    assert_int_equal(stats_on(&test.cluster, 3).snapshots_received, 0);
    replica_of(&test, 1)->is_snapshot_due = true; /* Without a measured snapshot, new data would count as garbage. */
    (void)run_verb(&test, 'a', 30);
    wait_ms(&test.cluster, 10000);
    assert_int_equal(stats_on(&test.cluster, 1).snapshots_taken, 1);
    replace_third_replica(&test);
    assert_int_equal(stats_on(&test.cluster, 1).snapshots_taken, 2);
    assert_int_equal(stats_on(&test.cluster, 3).snapshots_received, 1);
    assert_in_range(stats_on(&test.cluster, 3).wal_bytes, 0, BLOCK_BYTES);
    close_test(&test);
}

static void a_new_member_gets_the_log_if_snapshots_fail(void **state)
{
    heap_test_t test = {0};
    open_test(&test);
    (void)run_verb(&test, 'a', 30);
    for (int id = 1; id <= 2; id++)
        test.cluster.nodes[id].snapshots.refusing.err = CAKE_EIO;
    replace_third_replica(&test);
    close_test(&test);
}

static void a_new_member_gets_the_log_while_a_backup_holds_the_snapshot(void **state)
{
    heap_test_t test = {0};
    open_test(&test);
    (void)run_verb(&test, 'a', 30);
    replica_of(&test, 1)->speculation->hold_ns = CAKE_NEVER;
    replace_third_replica(&test);
    close_test(&test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(new_data_needs_no_snapshot_and_deletes_free_the_disk),
        cmocka_unit_test(a_quiet_replica_frees_its_garbage_once),
        cmocka_unit_test(a_purge_erases_even_little_garbage),
        cmocka_unit_test(a_leader_hurries_its_save_and_then_delays_requests),
        cmocka_unit_test(a_follower_delays_its_applies),
        cmocka_unit_test(a_follower_applies_slow_effects_on_a_worker),
        cmocka_unit_test(a_new_member_gets_a_snapshot_instead_of_a_long_log),
        cmocka_unit_test(a_new_member_gets_the_log_if_snapshots_fail),
        cmocka_unit_test(a_new_member_gets_the_log_while_a_backup_holds_the_snapshot),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
