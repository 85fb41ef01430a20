/* These tests cover registers that have lost the names of groups, and the groups that are split or lost as a result.
 * ctest: no-tsan: the simulated cluster has no threads */
#include "group/inventory/inventory_test.h"
#include "group/remote/remote.h"
#include "group/replica.h"
#include "register/calls.h"

#define SETTLE_MS 6000u

static void forget_node(test_cluster_t *test, int id, uint16_t removed)
{
    assert_int_equal(cake_store_forget(test->voting.cluster.members[id].store, removed), 0);
}

static void assert_delay(test_cluster_t *test, int id, const char *text)
{
    const cake_groups_stats_t stats = stats_on(test, id);
    assert_non_null(strstr(stats.inventory_delay, text));
}

static cake_doc_t *read_register(test_cluster_t *test, int id)
{
    cake_doc_t *doc;
    assert_int_equal(cake_register_get(test->voting.nodes[id].registers, CAKE__GROUPS, cake_key_str("g"), &doc), 0);
    return doc;
}

static void write_register(test_cluster_t *test, int id, cake_slice_t value)
{
    cake_registers_t *registers = test->voting.nodes[id].registers;
    assert_int_equal(cake_register_put(registers, CAKE__GROUPS, cake_key_str("g"), value.data, value.len, NULL), 0);
}

static void write_tombstone(test_cluster_t *test, int id, uint64_t incarnation)
{
    cake__buf_t value = {.alloc = &cake__libc_alloc};
    cake__group_descriptor_encode(&(cake__group_descriptor_t){.incarnation = incarnation}, &value);
    write_register(test, id, cake__buf_slice(&value));
    cake__buf_free(&value);
}

static int operate(test_cluster_t *test, int id, cake_groups_action_t action, uint64_t group_id)
{
    const cake_groups_operation_t operation = {sizeof operation, action, .group = "g", .group_id = group_id};
    return cake_groups_operate(test->voting.cluster.members[id].node, &operation, NULL);
}

static uint64_t count_replicas(test_cluster_t *test, int count)
{
    uint64_t replicas = 0;
    for (int id = 1; id <= count; id++)
        replicas += stats_on(test, id).replicas;
    return replicas;
}

/* ---- The inventory ----------------------------------------------------------------------------------------------- */

static void a_new_node_finds_the_group_after_a_rescue_of_the_registers(void **state)
{
    test_cluster_t test = {0};
    open_with_one_acceptor(&test, 4);
    lose_registers(&test, 4);
    assert_int_equal(add(&test, 4), 6);
    assert_int_equal(add_to(&test, 4, "other"), 1);
    assert_int_equal(count_replicas(&test, 4), 6);
    test_close(&test);
}

static void keep_error(const cake_register_result_t *result, void *err)
{
    *(int *)err = result->err;
}

/* Node 4 has read a missing register before the group was created, and its write is still waiting for the acceptor. */
static void a_creation_that_began_before_a_rescue_does_not_succeed_after_it(void **state)
{
    test_cluster_t test = {0};
    int err = 1, lock_err = 1;
    const cake__register_extras_t extras = {.ends_with_rescue = true};
    const cake_register_request_t creation = {.size = sizeof creation,
                                              .verb = CAKE_REGISTER_PUT,
                                              .condition = CAKE_REGISTER_IF_VERSION,
                                              .keyspace = CAKE__GROUPS,
                                              .key = cake_key_str("g"),
                                              .value = cake_slice_str("second"),
                                              .timeout_ms = 60000};
    cake_register_request_t lock = creation;
    lock.keyspace = CAKE_LOCKS;
    open_with_one_acceptor(&test, 5);
    cake_registers_t *registers = test.voting.nodes[4].registers;
    crash_replicas(&test);
    crash_node(&test, 5);
    assert_int_equal(cake__register_start(registers, &creation, extras, keep_error, &err), 0);
    assert_int_equal(cake_register_async(registers, &lock, keep_error, &lock_err), 0);
    lose_disk(&test.voting, 5);
    restart_node(&test, 5);
    assert_int_equal(err, 1);
    assert_int_equal(cake_registers_rescue(test.voting.nodes[5].registers, NULL), 0);
    wait_ms(&test, SETTLE_MS);
    assert_true(err == CAKE_EUNCERTAIN || err == CAKE_ENOTENOUGHNODES);
    assert_int_equal(lock_err, 0);
    test_close(&test);
}

static const cake__register_call_t *find_conditional_call(const cake_registers_t *registers)
{
    CAKE_LIST_FOR_EACH(link, &registers->calls->all)
    {
        const cake__register_call_t *call = CAKE_CONTAINER_OF(link, cake__register_call_t, all_link);
        if (call->change.condition == CAKE__PAXOS_IF_VERSION)
            return call;
    }
    return NULL;
}

static void ignore_result(int err, cake_slice_t result, void *arg)
{
}

static void the_write_of_a_descriptor_is_marked_to_end_with_a_rescue(void **state)
{
    test_cluster_t test = {0};
    const cake__register_call_t *call = NULL;
    open_with_one_acceptor(&test, 4);
    assert_int_equal(cake_group_submit_async(group_on(&test, 1, "other"), "", 0, ignore_result, NULL), 0);
    for (int step = 0; step < 100000 && call == NULL; step++) {
        cake__world_run_for(test.voting.cluster.world, 10000);
        call = find_conditional_call(test.voting.nodes[1].registers);
    }
    assert_true(call != NULL && call->ends_with_rescue);
    test_close(&test);
}

static void a_member_that_is_down_blocks_creation_until_it_returns(void **state)
{
    test_cluster_t test = {0};
    open_with_one_acceptor(&test, 5);
    crash_replicas(&test);
    lose_registers(&test, 5);
    assert_int_equal(add(&test, 4), CAKE_ENOTENOUGHNODES);
    assert_delay(&test, 4, "node 1 is down");
    for (int id = 1; id <= 3; id++)
        restart_node(&test, id);
    assert_int_equal(add(&test, 4), 6);
    test_close(&test);
}

/* Node 4 knows the rescued voters, but restarts before its empty store has learned of any member. */
static void an_empty_node_does_not_take_the_inventory_alone(void **state)
{
    test_cluster_t test = {0};
    open_with_one_acceptor(&test, 5);
    crash_replicas(&test);
    lose_registers(&test, 5);
    wait_ms(&test, SETTLE_MS);
    crash_node(&test, 4);
    crash_node(&test, 5);
    cake_storage_close(test.voting.cluster.members[4].storage);
    test.voting.cluster.members[4].storage = NULL;
    disk_lose(&test.nodes[4].wal);
    restart_node(&test, 4);
    wait_ms(&test, SETTLE_MS);
    assert_delay(&test, 4, "node 5 is down");
    for (int id = 1; id <= 3; id++)
        restart_node(&test, id);
    restart_node(&test, 5);
    assert_int_equal(add(&test, 4), 6);
    test_close(&test);
}

/* Node 4 is the only voter after its rescue, and restarts with a store that has not learned of any member. */
static void an_empty_voter_takes_no_inventory_before_it_has_joined(void **state)
{
    test_cluster_t test = {0};
    open_with_one_acceptor(&test, 4);
    crash_node(&test, 4);
    lose_disk(&test.voting, 4);
    cluster_start(&test.voting.cluster, 4);
    open_registers(&test.voting, 4);
    wait_ms(&test, SETTLE_MS);
    crash_replicas(&test);
    assert_int_equal(cake_registers_rescue(test.voting.nodes[4].registers, NULL), 0);
    wait_ms(&test, 1000);
    crash_node(&test, 4);
    cake_storage_close(test.voting.cluster.members[4].storage);
    test.voting.cluster.members[4].storage = NULL;
    disk_lose(&test.nodes[4].wal);
    restart_node(&test, 4);
    wait_ms(&test, SETTLE_MS);
    assert_delay(&test, 4, "node 4 has not joined");
    for (int id = 1; id <= 3; id++)
        restart_node(&test, id);
    assert_int_equal(add(&test, 4), 6);
    test_close(&test);
}

static void a_removed_member_and_later_failures_do_not_block_creation(void **state)
{
    test_cluster_t test = {0};
    open_with_one_acceptor(&test, 5);
    crash_node(&test, 3);
    wait_ms(&test, 20000);
    lose_registers(&test, 5);
    assert_int_equal(add(&test, 4), 6);
    assert_int_equal(add_to(&test, 4, "other"), CAKE_ENOTENOUGHNODES);
    forget_node(&test, 4, 3);
    assert_int_equal(add_to(&test, 4, "other"), 1);
    wait_ms(&test, 1000);
    crash_node(&test, 2);
    crash_node(&test, 4);
    restart_node(&test, 4);
    assert_int_equal(add_to(&test, 4, "third"), 1);
    test_close(&test);
}

/* Nodes 1 to 3 respond, but seem too busy for further calls to the registers. */
static void creation_waits_until_the_replicas_have_written_their_descriptors(void **state)
{
    test_cluster_t test = {0};
    open_with_one_acceptor(&test, 5);
    for (int id = 1; id <= 3; id++)
        test.nodes[id].groups->lookup_count += 1000;
    lose_registers(&test, 5);
    assert_int_equal(add(&test, 4), CAKE_ENOTENOUGHNODES);
    assert_delay(&test, 4, "is checking which of its groups exist");
    for (int id = 1; id <= 3; id++)
        test.nodes[id].groups->lookup_count -= 1000;
    assert_int_equal(add(&test, 4), 6);
    test_close(&test);
}

static void a_member_that_is_still_opening_its_groups_blocks_creation(void **state)
{
    for (int has_announced = 0; has_announced <= 1; has_announced++) {
        test_cluster_t test = {.options.timeout_ms = has_announced ? 30000 : 3000};
        open_with_one_acceptor(&test, 5);
        crash_replicas(&test);
        lose_registers(&test, 5);
        for (int id = 1; id <= 3; id++) {
            restart(&test.voting, id);
            if (has_announced)
                assert_int_equal(cake_node_publish(test.voting.cluster.members[id].node, CAKE__GROUPS, "", 1), 0);
        }
        assert_int_equal(add(&test, 4), CAKE_ENOTENOUGHNODES);
        assert_delay(&test, 4, "may still be opening its groups");
        for (int id = 1; id <= 3; id++)
            open_groups(&test, id);
        wait_ms(&test, SETTLE_MS);
        assert_int_equal(add(&test, 4), 6);
        test_close(&test);
    }
}

/* All nodes lose their registers and choose new acceptors. The replicas restart before the inventory has seen them. */
static void a_member_that_restarts_after_a_new_bootstrap_blocks_creation(void **state)
{
    for (int restarts_too = 0; restarts_too <= 1; restarts_too++) {
        test_cluster_t test = {.options.timeout_ms = 3000};
        open_with_one_acceptor(&test, 4);
        for (int id = 1; id <= 4; id++) {
            crash_node(&test, id);
            lose_disk(&test.voting, id);
        }
        for (int id = 1; id <= 3; id++) {
            restart(&test.voting, id);
            assert_int_equal(cake_node_publish(test.voting.cluster.members[id].node, CAKE__GROUPS, "", 1), 0);
        }
        restart_node(&test, 4);
        wait_ms(&test, SETTLE_MS);
        assert_int_equal(change_to(&test.voting, 4, "4"), 0);
        wait_ms(&test, 1000);
        for (int id = 1; id <= 3 + restarts_too; id++)
            crash_node(&test, id);
        for (int id = 1; id <= 3 + restarts_too; id++)
            restart(&test.voting, id);
        wait_ms(&test, 3000);
        if (restarts_too)
            open_groups(&test, 4);
        assert_int_equal(add(&test, 4), CAKE_ENOTENOUGHNODES);
        assert_delay(&test, 4, "may still be opening its groups");
        for (int id = 1; id <= 3; id++)
            open_groups(&test, id);
        wait_ms(&test, SETTLE_MS);
        assert_int_equal(add(&test, 4), 6);
        test_close(&test);
    }
}

/* A stopping node closes its Raft groups while it is still a member. The request waits for 30 s, which exceeds the
 * 10 s after which the inventory assumes that a member has no groups. */
static void a_member_that_has_closed_its_replicas_blocks_creation(void **state)
{
    test_cluster_t test = {.options.timeout_ms = 30000};
    open_with_one_acceptor(&test, 5);
    for (int id = 1; id <= 3; id++)
        assert_int_equal(cake_groups_close(test.nodes[id].groups), 0);
    lose_registers(&test, 5);
    assert_int_equal(add(&test, 5), CAKE_ENOTENOUGHNODES);
    assert_delay(&test, 5, "has closed its groups");
    test_close(&test);
}

static void a_member_that_has_closed_no_replica_permits_creation(void **state)
{
    test_cluster_t test = {.options.timeout_ms = 30000};
    open_with_one_acceptor(&test, 5);
    assert_int_equal(cake_groups_close(test.nodes[4].groups), 0);
    lose_registers(&test, 5);
    assert_int_equal(add_to(&test, 5, "other"), 1);
    test_close(&test);
}

static cake_node_t *opening_node;

static bool has_announced_groups(cake_node_t *node)
{
    size_t len = 0;
    return cake_node_published(node, node->id, CAKE__GROUPS, NULL, &len) != CAKE_ENOTFOUND;
}

static int fail_if_announced(cake_storage_t *storage, unsigned lane, cake_slice_t prefix, cake_meta_fn fn, void *arg)
{
    return has_announced_groups(opening_node) ? CAKE_EIO : CAKE_EINVAL;
}

static void a_node_announces_its_groups_while_it_reads_its_log(void **state)
{
    test_cluster_t test = {0};
    cake_storage_t *wal, *snapshots;
    test_open(&test, 4);
    opening_node = test.voting.cluster.members[4].node;
    assert_int_equal(cake_memory_open(&wal), 0);
    assert_int_equal(cake_memory_open(&snapshots), 0);
    cake_storage_ops_t ops = *wal->ops;
    ops.metas = fail_if_announced;
    wal->ops = &ops;
    assert_int_equal(try_open_groups(&test, 4, wal, snapshots), CAKE_EIO);
    assert_false(has_announced_groups(opening_node));
    assert_int_equal(cake_node_published(opening_node, 4, CAKE__GROUPS ".closed", NULL, &(size_t){0}), CAKE_ETOOBIG);
    wal->ops->close(wal);
    snapshots->ops->close(snapshots);
    test_close(&test);
}

/* The register is as old as a backup from before the deletion, or from between the deletion and the creation. */
static void a_group_that_was_created_again_replaces_an_outdated_register(void **state)
{
    for (int has_tombstone = 0; has_tombstone <= 1; has_tombstone++) {
        test_cluster_t test = {0};
        open_with_one_acceptor(&test, 4);
        cake_doc_t *deleted = read_register(&test, 4);
        assert_int_equal(cake_group_delete(group_on(&test, 1, "g")), 0);
        add_until(&test, 1, 2);
        if (has_tombstone)
            write_tombstone(&test, 4, 1);
        else
            write_register(&test, 4, cake_doc_value(deleted));
        cake_doc_free(deleted);
        for (int id = 1; id <= 4; id++) {
            crash_node(&test, id);
            restart_node(&test, id);
            if (id == 2)
                wait_ms(&test, SETTLE_MS);
        }
        for (int id = 1; id <= 4; id++)
            assert_int_equal(add(&test, id), 2 + id);
        assert_int_equal(count_replicas(&test, 4), 3);
        test_close(&test);
    }
}

static void a_replica_that_missed_a_deletion_yields_to_the_next_group(void **state)
{
    test_cluster_t test = {0};
    open_with_one_acceptor(&test, 4);
    crash_node(&test, 3);
    assert_int_equal(cake_group_delete(group_on(&test, 1, "g")), 0);
    add_until(&test, 1, 2);
    for (int id = 1; id <= 2; id++)
        crash_node(&test, id);
    crash_node(&test, 4);
    lose_disk(&test.voting, 4);
    disk_lose(&test.nodes[4].wal);
    disk_lose(&test.nodes[4].snapshots);
    restart_node(&test, 4);
    restart_node(&test, 3);
    wait_ms(&test, 20000);
    restart_node(&test, 1);
    assert_int_equal(cake_registers_rescue(test.voting.nodes[4].registers, NULL), 0);
    restart_node(&test, 2);
    wait_ms(&test, SETTLE_MS);
    assert_int_equal(add(&test, 3), 3);
    test_close(&test);
}

/* Behind a port mapping, a node may be unable to connect to its own public address. */
static void nodes_that_cannot_call_themselves_create_a_group(void **state)
{
    test_cluster_t test = {0};
    voting_open(&test.voting, 3);
    for (int id = 1; id <= 3; id++) {
        cake__world_cut(test.voting.cluster.world, (uint32_t)id, (uint32_t)id, true);
        open_groups(&test, id);
    }
    wait_ms(&test, 3000);
    assert_int_equal(add(&test, 1), 1);
    test_close(&test);
}

static void count_result(int err, cake_slice_t result, void *count)
{
    *(int *)count += err == 0;
}

static uint64_t count_register_calls(test_cluster_t *test)
{
    uint64_t calls = 0;
    for (int id = 1; id <= 4; id++)
        calls += state_of(&test->voting, id).reads + state_of(&test->voting, id).changes;
    return calls;
}

/* A creation needs two reads and one write. The groups outnumber the checks that may run concurrently. */
static void many_groups_share_one_inventory(void **state)
{
    enum { COUNT = 200 };
    test_cluster_t test = {0};
    char name[16];
    int done = 0;
    open_with_one_acceptor(&test, 4);
    const uint64_t calls = count_register_calls(&test), census_ns = test.nodes[1].groups->inventory->census.started_ns;
    for (int i = 0; i < COUNT; i++) {
        snprintf(name, sizeof name, "job-%d", i);
        assert_int_equal(cake_group_submit_async(group_on(&test, 1, name), "add", 3, count_result, &done), 0);
        wait_ms(&test, 1);
    }
    wait_ms(&test, 3000);
    assert_int_equal(done, COUNT);
    assert_int_equal(count_register_calls(&test) - calls, 3 * COUNT);
    assert_int_equal(test.nodes[1].groups->inventory->census.started_ns, census_ns);
    lose_registers(&test, 4);
    assert_int_equal(add_to(&test, 4, "other"), 1);
    for (int i = 0; i < COUNT; i += 10) {
        snprintf(name, sizeof name, "job-%d", i);
        assert_int_equal(add_to(&test, 4, name), 2);
    }
    test_close(&test);
}

/* The reply lists one replica of "g" without a leader or members, in the format of version 0.3.0. */
static void serve_old_inspection(cake_rpc_call_t *call, void *arg)
{
    static const uint8_t reply[] = {12,  0,   1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 28, 2, 'g', 0, 6, 't', 'a', 'l',
                                    'l', 'y', 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0,  0, 0,   0, 0, 0,   0,   0};
    assert_int_equal(cake_rpc_reply(call, reply, sizeof reply), 0);
}

static void a_node_of_the_previous_version_blocks_only_the_names_of_its_replicas(void **state)
{
    static const cake_rpc_method_t method = {"inspect", serve_old_inspection, 0};
    const cake_rpc_service_t service = {.name = CAKE__GROUPS, .methods = &method, .count = 1};
    test_cluster_t test = {0};
    char why[CAKE__GROUP_OBSTACLE_BYTES];
    voting_open(&test.voting, 4);
    assert_int_equal(cake_node_add_service(test.voting.cluster.members[4].node, &service), 0);
    for (int id = 1; id <= 3; id++)
        open_groups(&test, id);
    assert_int_equal(add_to(&test, 1, "other"), 1);
    assert_int_equal(add(&test, 1), CAKE_ENOTENOUGHNODES);
    assert_true(cake__group_obstacle(group_on(&test, 1, "g"), why));
    assert_non_null(strstr(why, "node 4 has a replica"));
    test_close(&test);
}

static void a_losing_descriptor_starts_no_second_group_after_a_rescue(void **state)
{
    test_cluster_t test = {0};
    open_with_one_acceptor(&test, 4);
    crash_node(&test, 4);
    lose_disk(&test.voting, 4);
    restart_node(&test, 4);
    wait_ms(&test, SETTLE_MS);
    crash_replicas(&test);
    assert_int_equal(cake_registers_rescue(test.voting.nodes[4].registers, NULL), 0);
    write_unstarted_descriptor(&test, 4);
    assert_int_equal(add(&test, 4), CAKE_ENOTENOUGHNODES);
    for (int id = 1; id <= 3; id++)
        restart_node(&test, id);
    wait_ms(&test, SETTLE_MS);
    assert_int_equal(add(&test, 4), 6);
    assert_int_equal(count_replicas(&test, 4), 3);
    test_close(&test);
}

/* The creator may have crashed before it could invite the first members. */
static void a_descriptor_without_a_rival_starts_its_group_after_a_rescue(void **state)
{
    test_cluster_t test = {0};
    test.voting.options.is_manual = true;
    voting_open(&test.voting, 3);
    assert_int_equal(change_to(&test.voting, 1, "3"), 0);
    for (int id = 1; id <= 3; id++)
        open_groups(&test, id);
    lose_registers(&test, 3);
    write_unstarted_descriptor(&test, 3);
    assert_int_equal(add(&test, 1), 1);
    assert_int_equal(group_on(&test, 1, "g")->id, 77);
    test_close(&test);
}

/* ---- Lost groups ------------------------------------------------------------------------------------------------- */

static void a_lost_group_is_created_again_only_after_its_deletion(void **state)
{
    test_cluster_t test = {0};
    open_with_one_acceptor(&test, 5);
    crash_replicas(&test);
    assert_int_equal(add(&test, 4), CAKE_ENOTENOUGHNODES);
    assert_int_equal(stats_on(&test, 4).lost, 0);
    assert_int_equal(operate(&test, 5, CAKE_GROUPS_DELETE, 0), CAKE_ENOTFOUND);
    for (uint16_t id = 1; id <= 3; id++)
        forget_node(&test, 4, id);
    lose_registers(&test, 5);
    assert_int_equal(add(&test, 5), CAKE_ENOTENOUGHNODES);
    assert_int_equal(stats_on(&test, 5).lost, 1);
    assert_int_equal(operate(&test, 5, CAKE_GROUPS_RESCUE, 0), CAKE_ENOTFOUND);
    assert_int_equal(operate(&test, 5, CAKE_GROUPS_DELETE, 0), 0);
    assert_int_equal(add(&test, 5), 1);
    assert_int_equal(add(&test, 4), 2);
    assert_int_equal(stats_on(&test, 4).lost + stats_on(&test, 5).lost, 0);
    test_close(&test);
}

/* ---- Splits ------------------------------------------------------------------------------------------------------ */

typedef struct {
    uint64_t first;  /* This group has 5 commands, and its replicas are on nodes 1 to 3. */
    uint64_t second; /* This group has 1 command. */
} split_ids_t;

static void announce_kinds(test_cluster_t *test, const char *kinds, size_t len)
{
    for (int id = 1; id <= 3; id++)
        assert_int_equal(cake_node_publish(test->voting.cluster.members[id].node, CAKE__GROUPS, kinds, len), 0);
    wait_ms(test, 3000);
}

/* A group replaces a member without its state machine, unless that member has only just started. */
static void hide_kinds(test_cluster_t *test)
{
    for (int id = 1; id <= 3; id++) {
        for (uint16_t peer = 1; peer <= 3; peer++)
            cake__group_peer_find(test->nodes[id].groups, peer)->changed_ns = cake__now_ns(test->nodes[id].groups->env);
    }
    announce_kinds(test, "", 1);
}

/* Frees the name without an inventory, as a rescue of the registers did in 0.3.0, and lets node 4 create a group. With
 * four nodes, some nodes hold both groups. With six nodes, nodes 4 to 6 hold the second group. With the incarnation 1,
 * the register looks as if a second group had been created and deleted before. The restart stands for the upgrade. */
static split_ids_t split_group(test_cluster_t *test, int count, uint64_t incarnation)
{
    open_with_one_acceptor(test, count);
    split_ids_t ids = {.first = replica_on(test, 1).id};
    if (count == 6)
        hide_kinds(test);
    write_tombstone(test, 4, incarnation);
    assert_int_equal(add(test, 4), 1);
    ids.second = group_on(test, 4, "g")->id;
    announce_kinds(test, "tally\0", sizeof "tally\0");
    crash_node(test, 1);
    restart_node(test, 1);
    wait_ms(test, SETTLE_MS);
    return ids;
}

static void assert_split(test_cluster_t *test, int count)
{
    for (int id = 1; id <= count; id++) {
        assert_int_equal(add(test, id), CAKE_ECONFLICT);
        assert_int_equal(cake_group_delete(group_on(test, id, "g")), CAKE_ECONFLICT);
        assert_int_equal(stats_on(test, id).unhealthy, stats_on(test, id).replicas);
    }
    assert_int_equal(operate(test, 4, CAKE_GROUPS_DELETE, 0), CAKE_ECONFLICT);
    assert_int_equal(count_on(test, 2), 5);
    assert_int_equal(count_on(test, 4), 1);
    assert_int_equal(count_replicas(test, count), 6);
}

static void keep_side(int count, uint64_t incarnation, bool keeps_first)
{
    test_cluster_t test = {0};
    const split_ids_t ids = split_group(&test, count, incarnation);
    const uint64_t kept = keeps_first ? ids.first : ids.second;
    int64_t total = keeps_first ? 5 : 1;
    assert_split(&test, count);
    assert_int_equal(operate(&test, 2, CAKE_GROUPS_KEEP, kept + 2), CAKE_ENOTFOUND);
    assert_int_equal(operate(&test, 2, CAKE_GROUPS_KEEP, kept), 0);
    for (int id = 1; id <= count; id++)
        assert_int_equal(add(&test, id), ++total);
    for (int id = 1; id <= count; id++) {
        crash_node(&test, id);
        restart_node(&test, id);
        wait_ms(&test, SETTLE_MS);
        assert_int_equal(add(&test, id), ++total);
    }
    assert_int_equal(count_replicas(&test, count), 3);
    assert_int_equal(operate(&test, 2, CAKE_GROUPS_KEEP, kept), CAKE_ECONFLICT);
    test_close(&test);
}

static void a_split_rejects_writes_until_one_side_is_kept(void **state)
{
    for (int keeps_first = 0; keeps_first <= 1; keeps_first++) {
        keep_side(4, 0, keeps_first);
        keep_side(6, 0, keeps_first);
    }
}

static void the_deletion_of_a_second_group_does_not_erase_the_first(void **state)
{
    keep_side(6, 1, true);
    keep_side(6, 1, false);
}

/* Nodes 2 and 3 are members long before they have opened their groups. */
static void a_slow_start_does_not_erase_the_earlier_side_of_a_split(void **state)
{
    test_cluster_t test = {0};
    (void)split_group(&test, 6, 1);
    crash_replicas(&test);
    for (int id = 1; id <= 3; id++)
        restart(&test.voting, id);
    for (int id = 1; id <= 3; id++) {
        open_groups(&test, id);
        wait_ms(&test, id == 1 ? 15000 : 2000);
    }
    wait_ms(&test, SETTLE_MS);
    assert_int_equal(count_replicas(&test, 6), 6);
    assert_int_equal(count_on(&test, 2), 5);
    test_close(&test);
}

static int receive_old_notice(void *group)
{
    cake__group_on_deleted(group, cake__slice("", 0));
    return 0;
}

static void a_notice_of_the_previous_version_does_not_erase_a_working_group(void **state)
{
    test_cluster_t test = {0};
    open_with_one_acceptor(&test, 4);
    write_tombstone(&test, 4, 1);
    for (int id = 1; id <= 3; id++)
        assert_int_equal(cake__groups_run(test.nodes[id].groups, receive_old_notice, group_on(&test, id, "g")), 0);
    wait_ms(&test, SETTLE_MS);
    assert_true(replica_on(&test, 1).is_split);
    assert_int_equal(count_on(&test, 1), 5);
    test_close(&test);
}

static void a_split_outlasts_an_outage_and_ends_when_one_side_is_removed(void **state)
{
    test_cluster_t test = {0};
    (void)split_group(&test, 6, 0);
    assert_int_equal(change_to(&test.voting, 1, "123"), 0);
    for (int id = 4; id <= 6; id++)
        crash_node(&test, id);
    wait_ms(&test, 20000);
    assert_int_equal(add(&test, 1), CAKE_ECONFLICT);
    for (uint16_t id = 4; id <= 6; id++)
        forget_node(&test, 1, id);
    wait_ms(&test, SETTLE_MS);
    for (int id = 1; id <= 3; id++)
        assert_int_equal(add(&test, id), 5 + id);
    test_close(&test);
}

static void the_side_that_the_register_names_stays_split_while_the_other_is_down(void **state)
{
    test_cluster_t test = {0};
    (void)split_group(&test, 6, 0);
    crash_replicas(&test);
    assert_int_equal(add(&test, 4), CAKE_ECONFLICT);
    test_close(&test);
}

static void restart_nodes(test_cluster_t *test, int first, int last)
{
    for (int id = first; id <= last; id++)
        crash_node(test, id);
    for (int id = first; id <= last; id++)
        restart_node(test, id);
}

/* No census can find the split again, because the other side is down. */
static void a_restart_does_not_end_a_split(void **state)
{
    test_cluster_t test = {0};
    (void)split_group(&test, 6, 0);
    crash_replicas(&test);
    restart_nodes(&test, 4, 6);
    assert_int_equal(add(&test, 4), CAKE_ECONFLICT);
    wait_ms(&test, SETTLE_MS);
    assert_int_equal(add(&test, 4), CAKE_ECONFLICT);
    for (uint16_t id = 1; id <= 3; id++)
        forget_node(&test, 4, id);
    wait_ms(&test, 4 * SETTLE_MS);
    assert_int_equal(add(&test, 4), 2);
    test_close(&test);
}

static void a_restart_does_not_bring_back_a_split_that_has_ended(void **state)
{
    test_cluster_t test = {0};
    const split_ids_t ids = split_group(&test, 6, 0);
    assert_int_equal(operate(&test, 2, CAKE_GROUPS_KEEP, ids.second), 0);
    crash_replicas(&test);
    restart_nodes(&test, 4, 6);
    wait_ms(&test, SETTLE_MS);
    assert_int_equal(add(&test, 4), 2);
    test_close(&test);
}

static void note_result(int err, cake_slice_t result, void *out)
{
    *(int *)out = err;
}

/* Nodes 2 and 3 are live, but open their groups a second after node 1 has begun to create the database. */
static void the_database_starts_with_all_of_its_voters(void **state)
{
    test_cluster_t test = {0};
    const cake_group_options_t options = {sizeof options, .replicas = 3, .min_replicas = 1};
    cake_group_t *database;
    int err = 1;
    test_open(&test, 3);
    for (int id = 2; id <= 3; id++)
        assert_int_equal(cake_groups_close(test.nodes[id].groups), 0);
    wait_ms(&test, 1000);
    assert_int_equal(cake_group_open(test.nodes[1].groups, CAKE__DATABASE_GROUP, "tally", &options, &database), 0);
    assert_int_equal(cake_group_submit_async(database, "", 0, note_result, &err), 0);
    wait_ms(&test, 1000);
    assert_int_equal(err, 1);
    for (int id = 2; id <= 3; id++)
        open_groups(&test, id);
    while (err == 1)
        wait_ms(&test, 1);
    assert_int_equal(err, 0);
    assert_int_equal(database->replica->raft.config.old_voters, 7);
    test_close(&test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_new_node_finds_the_group_after_a_rescue_of_the_registers),
        cmocka_unit_test(a_creation_that_began_before_a_rescue_does_not_succeed_after_it),
        cmocka_unit_test(the_write_of_a_descriptor_is_marked_to_end_with_a_rescue),
        cmocka_unit_test(an_empty_node_does_not_take_the_inventory_alone),
        cmocka_unit_test(an_empty_voter_takes_no_inventory_before_it_has_joined),
        cmocka_unit_test(a_member_that_is_down_blocks_creation_until_it_returns),
        cmocka_unit_test(a_removed_member_and_later_failures_do_not_block_creation),
        cmocka_unit_test(creation_waits_until_the_replicas_have_written_their_descriptors),
        cmocka_unit_test(a_member_that_is_still_opening_its_groups_blocks_creation),
        cmocka_unit_test(a_member_that_restarts_after_a_new_bootstrap_blocks_creation),
        cmocka_unit_test(a_member_that_has_closed_its_replicas_blocks_creation),
        cmocka_unit_test(a_member_that_has_closed_no_replica_permits_creation),
        cmocka_unit_test(a_node_announces_its_groups_while_it_reads_its_log),
        cmocka_unit_test(a_group_that_was_created_again_replaces_an_outdated_register),
        cmocka_unit_test(a_replica_that_missed_a_deletion_yields_to_the_next_group),
        cmocka_unit_test(nodes_that_cannot_call_themselves_create_a_group),
        cmocka_unit_test(the_database_starts_with_all_of_its_voters),
        cmocka_unit_test(many_groups_share_one_inventory),
        cmocka_unit_test(a_node_of_the_previous_version_blocks_only_the_names_of_its_replicas),
        cmocka_unit_test(a_losing_descriptor_starts_no_second_group_after_a_rescue),
        cmocka_unit_test(a_descriptor_without_a_rival_starts_its_group_after_a_rescue),
        cmocka_unit_test(a_lost_group_is_created_again_only_after_its_deletion),
        cmocka_unit_test(a_split_rejects_writes_until_one_side_is_kept),
        cmocka_unit_test(the_deletion_of_a_second_group_does_not_erase_the_first),
        cmocka_unit_test(a_slow_start_does_not_erase_the_earlier_side_of_a_split),
        cmocka_unit_test(a_notice_of_the_previous_version_does_not_erase_a_working_group),
        cmocka_unit_test(a_split_outlasts_an_outage_and_ends_when_one_side_is_removed),
        cmocka_unit_test(the_side_that_the_register_names_stays_split_while_the_other_is_down),
        cmocka_unit_test(a_restart_does_not_end_a_split),
        cmocka_unit_test(a_restart_does_not_bring_back_a_split_that_has_ended),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
