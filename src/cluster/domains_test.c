/* These tests check where replicas go: to other failure domains, and to disks with room. ctest: no-tsan: one thread */
#include "cluster/operations/for_server.h"
#include "cluster/placement_test.h"
#include "storage/space.h"

/* ---- Failure domains --------------------------------------------------------------------------------------------- */

static void add_node_on(test_cluster_t *test, int id, const char *machine)
{
    test->nodes[id].machine_name = machine;
    add_node(test, id);
}

static void open_on_one_machine(test_cluster_t *test)
{
    for (int id = 1; id <= 3; id++)
        test->nodes[id].machine_name = "a";
    open_cluster(test, 3);
}

static void keep_crowding(const cake_finding_t *finding, void *text)
{
    if (strcmp(finding->code, "failure_domain") == 0 && finding->severity == CAKE_SEVERITY_WARNING)
        snprintf((char *)text + strlen(text), 1024 - strlen(text), "%s\n", finding->cause);
}

/* Returns whether a warning of a running node about failure domains contains the words. */
static bool warns(test_cluster_t *test, const char *words)
{
    bool is_found = false;
    for (int id = 1; id <= test->voting.cluster.count; id++) {
        char text[1024] = "";
        cake_health_t health = {.size = sizeof health};
        if (node_of(test, id) != NULL)
            assert_int_equal(cake_cluster_health(node_of(test, id), &health, keep_crowding, text), 0);
        is_found |= strstr(text, words) != NULL;
    }
    return is_found;
}

static void voters_move_to_machines_that_join_later(void **state)
{
    test_cluster_t test = {0};
    open_on_one_machine(&test);
    add_node_on(&test, 4, "a");
    wait_ms(&test, 30000);
    assert_voters(&test, "123");
    assert_false(warns(&test, "share"));
    add_node_on(&test, 5, "b");
    add_node_on(&test, 6, "c");
    wait_ms(&test, 3000);
    assert_true(warns(&test, "The voters of the registers share a machine on nodes 1, 2 and 3, although node 5"));
    assert_true(warns(&test, "The voters of group g share a machine"));
    wait_ms(&test, 30000);
    assert_voters(&test, "156");
    assert_int_equal(group_voters(&test, "g") & set_of("56"), set_of("56"));
    assert_false(warns(&test, "share"));
    for (int id = 1; id <= 4; id++)
        crash_node(&test, id);
    wait_ms(&test, 5000);
    assert_int_equal(add_to(&test, 5, DATABASE), 2);
    assert_int_equal(add(&test, 6), 2);
    test_close(&test);
}

static void a_pause_keeps_a_group_on_its_machine(void **state)
{
    const cake_cluster_operation_t pause = {sizeof pause, CAKE_CLUSTER_PAUSE_MOVES};
    const cake_cluster_operation_t resume = {sizeof resume, CAKE_CLUSTER_RESUME_MOVES};
    test_cluster_t test = {0};
    operated_t paused = {0}, resumed = {0};
    open_on_one_machine(&test);
    assert_int_equal(cake_cluster_operate_async(node_of(&test, 1), &pause, on_operated, &paused), 0);
    await(&test, &paused);
    add_node_on(&test, 4, "b");
    wait_ms(&test, 30000);
    assert_int_equal(group_voters(&test, "g"), set_of("123"));
    assert_int_equal(cake_cluster_operate_async(node_of(&test, 1), &resume, on_operated, &resumed), 0);
    wait_ms(&test, 30000);
    assert_int_equal(group_voters(&test, "g") & set_of("4"), set_of("4"));
    test_close(&test);
}

static void a_successor_is_on_another_machine(void **state)
{
    static const char *const machines[] = {"a", "b", "c", "a", "c"};
    test_cluster_t test = {0};
    for (int id = 1; id <= 5; id++)
        test.nodes[id].machine_name = machines[id - 1];
    open_cluster(&test, 5);
    wait_ms(&test, 10000);
    assert_voters(&test, "123");
    expect(&test, 1, drain(3, false), 0, "was removed");
    assert_int_equal(register_voters(&test, 1), set_of("125"));
    test_close(&test);
}

static void a_restarting_node_keeps_its_machine(void **state)
{
    test_cluster_t test = {0};
    open_on_one_machine(&test);
    crash_node(&test, 3);
    restart(&test.voting, 3);
    wait_ms(&test, 5000);
    assert_int_equal(cake__groups_domain_of(test.nodes[1].groups, 3).machine, cake__machine_hash("a"));
    test_close(&test);
}

/* Nodes of version 0.4.0 name their machines only in the announcement of their groups. */
static void the_machines_of_version_0_4_0_count(void **state)
{
    test_cluster_t test = {0};
    open_on_one_machine(&test);
    add_node(&test, 4);
    wait_ms(&test, 30000);
    assert_voters(&test, "123"); /* A node without a named machine may be on any. */
    assert_int_equal(cake_node_publish(node_of(&test, 4), CAKE_GROUPS_PUBLISHED,
                                       "tally\0\2"
                                       "00000000abcdef09\0",
                                       25),
                     0);
    wait_ms(&test, 30000);
    assert_int_equal(cake__node_domain(node_of(&test, 1), 4).machine, 0xabcdef09);
    assert_voters(&test, "124");
    test_close(&test);
}

static void an_order_delays_the_spreading(void **state)
{
    test_cluster_t test = {.voting.options.replace_after_ms = 60000};
    open_on_one_machine(&test);
    add_node_on(&test, 4, "b");
    wait_ms(&test, 30000);
    assert_voters(&test, "124");
    assert_int_equal(change_to(&test.voting, 1, "123"), 0);
    wait_ms(&test, 50000);
    assert_voters(&test, "123");
    assert_true(warns(&test, "The voters of the registers share a machine"));
    wait_ms(&test, 30000);
    assert_voters(&test, "124");
    test_close(&test);
}

/* The database keeps its replica count, and so uses only three of the five voters. */
static void five_nodes_in_three_data_centers_have_five_voters(void **state)
{
    test_cluster_t test = {0};
    open_cluster(&test, 3);
    for (int id = 4; id <= 5; id++) {
        cluster_add(&test.voting.cluster);
        test.voting.cluster.members[id].data_center = id == 4 ? "dc-2" : "dc-3";
        add_node(&test, id);
    }
    wait_ms(&test, 30000);
    assert_int_equal(register_voters(&test, 1), set_of("12345"));
    assert_int_equal(__builtin_popcount(group_voters(&test, DATABASE)), 3);
    assert_int_equal(group_voters(&test, DATABASE) & set_of("45"), set_of("45"));
    assert_false(warns(&test, "share"));
    test_close(&test);
}

static void shards_of_keyspaces_warn_until_they_are_spread(void **state)
{
    const cake_cluster_operation_t creation = {
        .action = CAKE_CLUSTER_CREATE_KEYSPACE, .keyspace = "ks", .shards = 1, .count = 3};
    test_cluster_t test = {0};
    bool has_warned = false;
    open_cluster(&test, 3);
    expect(&test, 1, creation, 0, "");
    cluster_add(&test.voting.cluster);
    test.voting.cluster.members[4].data_center = "dc-2";
    add_node(&test, 4);
    for (int i = 0; i < 600; i++) {
        wait_ms(&test, 50);
        has_warned |= warns(&test, "The replicas of shard 0 of keyspace ks share a data center");
    }
    assert_true(has_warned);
    assert_false(warns(&test, "share"));
    test_close(&test);
}

/* ---- Room -------------------------------------------------------------------------------------------------------- */

#define MIB (UINT64_C(1) << 20)

static int report_full_disk(cake_storage_t *storage, unsigned lane, cake_slice_t prefix, cake_meta_fn fn, void *arg)
{
    if (!cake__space_is_asked(prefix))
        return ((const refusing_t *)storage->ops)->inner->metas(storage, lane, prefix, fn, arg);
    return cake__space_answer(&(cake__space_t){.total_bytes = 1 << 30, .path = "/full"}, fn, arg);
}

static void add_full_node(test_cluster_t *test, int id)
{
    (void)disk_open(&test->nodes[id].wal);
    (void)disk_open(&test->nodes[id].snapshots);
    test->nodes[id].wal.refusing.ops.metas = test->nodes[id].snapshots.refusing.ops.metas = report_full_disk;
    add_node(test, id);
    wait_ms(test, 5000);
}

static void assert_lack(test_cluster_t *test, int id, const char *words)
{
    assert_false(expect(test, 1, drain(id, false), CAKE_ECONFLICT, words));
    assert_false(expect(test, 1, drain(id, true), CAKE_ECONFLICT, words));
    assert_false(cake__is_departing(registers_on(test, 1), (uint16_t)id));
}

static void assert_risk(test_cluster_t *test, int id, const char *words)
{
    assert_true(expect(test, 1, drain(id, false), CAKE_ECONFLICT, words));
    assert_false(cake__is_departing(registers_on(test, 1), (uint16_t)id));
}

static void a_drain_checks_the_disk_of_its_successor(void **state)
{
    test_cluster_t test = {0};
    open_cluster(&test, 3);
    add_full_node(&test, 4);
    assert_lack(&test, 3, "node 4 would receive");
    add_full_node(&test, 5);
    assert_lack(&test, 3, "the other nodes would receive");
    add_node(&test, 6);
    wait_ms(&test, 5000);
    assert_risk(&test, 3, "could receive");
    expect(&test, 1, drain(3, true), 0, "was removed");
    test_close(&test);
}

/* The store of a node reports that it uses 120 MiB of this disk, whose reserve is 100 MiB. */
typedef struct {
    refusing_t refusing;
    uint64_t room_mib;
} store_disk_t;

static int report_store_disk(cake_storage_t *storage, unsigned lane, cake_slice_t prefix, cake_meta_fn fn, void *arg)
{
    const store_disk_t *disk = (const store_disk_t *)storage->ops;
    const cake__space_t space = {
        .total_bytes = 2000 * MIB, .held_bytes = 120 * MIB, .free_bytes = (100 + disk->room_mib) * MIB};
    if (!cake__space_is_asked(prefix))
        return disk->refusing.inner->metas(storage, lane, prefix, fn, arg);
    return cake__space_answer(&space, fn, arg);
}

static void set_rooms(test_cluster_t *test, store_disk_t *disks, uint64_t room_mib)
{
    for (int id = 1; id <= test->voting.cluster.count; id++)
        disks[id].room_mib = room_mib;
    wait_ms(test, 3000);
}

/* Creates the sharded keyspace "ks" with 1,200 documents. */
static void fill_shards(test_cluster_t *test, store_disk_t *disks, unsigned replica_count)
{
    const cake_cluster_operation_t creation = {
        .action = CAKE_CLUSTER_CREATE_KEYSPACE, .keyspace = "ks", .shards = 24, .count = replica_count};
    char key[16];
    for (int id = 1; id <= test->voting.cluster.count; id++) {
        refuse_documents(test->voting.cluster.members[id].storage, &disks[id].refusing, 0);
        disks[id].refusing.ops.metas = report_store_disk;
        disks[id].room_mib = 1000;
    }
    expect(test, 1, creation, 0, "");
    for (int i = 0; i < 1200; i++) {
        (void)snprintf(key, sizeof key, "key-%d", i);
        assert_int_equal(put_text(&test->voting.cluster, 1, key, "v", CAKE_ALL), 0);
    }
}

/* Each shard has only one possible successor, and each node would receive about 40 MiB. */
static void a_drain_checks_the_room_of_each_forced_successor(void **state)
{
    test_cluster_t test = {0};
    store_disk_t disks[5];
    open_cluster(&test, 4);
    fill_shards(&test, disks, 3);
    disks[2].room_mib = 30;
    wait_ms(&test, 3000);
    assert_lack(&test, 4, "of sharded keyspaces from node 4, but its disk has room for 30.0 MiB");
    set_rooms(&test, disks, 50);
    expect(&test, 1, drain(4, false), 0, "was removed");
    test_close(&test);
}

static void a_drain_checks_the_total_room_for_keyspaces(void **state)
{
    test_cluster_t test = {0};
    store_disk_t disks[5];
    open_cluster(&test, 4);
    fill_shards(&test, disks, 1);
    set_rooms(&test, disks, 30);
    assert_lack(&test, 4, "120.0 MiB of sharded keyspaces from node 4, but their disks have room for 90.0 MiB");
    disks[3].room_mib = 1000;
    wait_ms(&test, 3000);
    assert_risk(&test, 4, "but has room for about 30.0 MiB");
    expect(&test, 1, drain(4, true), 0, "was removed");
    test_close(&test);
}

/* A single unsharded document could account for nearly all used bytes of the draining node. */
static void a_drain_checks_a_rough_size_only_without_confirmation(void **state)
{
    test_cluster_t test = {0};
    store_disk_t disks[5];
    open_cluster(&test, 4);
    fill_shards(&test, disks, 3);
    cake_store_t *store = test.voting.cluster.members[1].store;
    assert_int_equal(cake_store_put(store, "plain", cake_key_str("large"), "v", 1, CAKE_ALL), 0);
    set_rooms(&test, disks, 30);
    assert_risk(&test, 4, "could receive");
    expect(&test, 1, drain(4, true), 0, "was removed");
    test_close(&test);
}

/* Node 5 would receive all shards of node 4, because no other node shares their data center. */
static void a_drain_checks_the_room_in_the_data_center(void **state)
{
    test_cluster_t test = {0};
    store_disk_t disks[6];
    open_cluster(&test, 3);
    for (int id = 4; id <= 5; id++) {
        cluster_add(&test.voting.cluster);
        test.voting.cluster.members[id].data_center = "dc-2";
        add_node(&test, id);
    }
    wait_ms(&test, 30000);
    fill_shards(&test, disks, 2);
    set_rooms(&test, disks, 100);
    assert_risk(&test, 4, "node 5 could receive 120.0 MiB");
    test_close(&test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(voters_move_to_machines_that_join_later),
        cmocka_unit_test(a_pause_keeps_a_group_on_its_machine),
        cmocka_unit_test(a_successor_is_on_another_machine),
        cmocka_unit_test(a_restarting_node_keeps_its_machine),
        cmocka_unit_test(the_machines_of_version_0_4_0_count),
        cmocka_unit_test(an_order_delays_the_spreading),
        cmocka_unit_test(five_nodes_in_three_data_centers_have_five_voters),
        cmocka_unit_test(shards_of_keyspaces_warn_until_they_are_spread),
        cmocka_unit_test(a_drain_checks_the_disk_of_its_successor),
        cmocka_unit_test(a_drain_checks_the_room_of_each_forced_successor),
        cmocka_unit_test(a_drain_checks_the_total_room_for_keyspaces),
        cmocka_unit_test(a_drain_checks_a_rough_size_only_without_confirmation),
        cmocka_unit_test(a_drain_checks_the_room_in_the_data_center),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
