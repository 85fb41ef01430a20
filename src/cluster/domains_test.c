/* These tests check where replicas go: to other failure domains, and to disks with room. ctest: no-tsan: one thread */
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

static int report_full_disk(cake_storage_t *storage, unsigned lane, cake_slice_t prefix, cake_meta_fn fn, void *arg)
{
    if (!cake__space_is_asked(prefix))
        return ((const refusing_t *)storage->ops)->inner->metas(storage, lane, prefix, fn, arg);
    return cake__space_answer(&(cake__space_t){.total_bytes = 1 << 30, .path = "/full"}, fn, arg);
}

static void a_drain_checks_the_disk_of_its_successor(void **state)
{
    test_cluster_t test = {0};
    open_cluster(&test, 3);
    (void)disk_open(&test.nodes[4].wal);
    (void)disk_open(&test.nodes[4].snapshots);
    test.nodes[4].wal.refusing.ops.metas = test.nodes[4].snapshots.refusing.ops.metas = report_full_disk;
    add_node(&test, 4);
    wait_ms(&test, 5000);
    assert_true(expect(&test, 1, drain(3, false), CAKE_ECONFLICT, "node 4 could receive"));
    assert_false(cake__is_departing(registers_on(&test, 1), 3));
    expect(&test, 1, drain(3, true), 0, "was removed");
    test_close(&test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(voters_move_to_machines_that_join_later),
        cmocka_unit_test(a_successor_is_on_another_machine),
        cmocka_unit_test(a_restarting_node_keeps_its_machine),
        cmocka_unit_test(the_machines_of_version_0_4_0_count),
        cmocka_unit_test(an_order_delays_the_spreading),
        cmocka_unit_test(five_nodes_in_three_data_centers_have_five_voters),
        cmocka_unit_test(shards_of_keyspaces_warn_until_they_are_spread),
        cmocka_unit_test(a_drain_checks_the_disk_of_its_successor),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
