/* These tests cover shards: their preferred members, their listeners, their ring, and older nodes. */
#include "group/placement/ring.h"

#include "group/cluster_test.h"
#include "node/features.h"

#define KIND  "datacake.shard"
#define NODES 5

typedef struct {
    cake__executor_t base;
    cake_groups_t *groups;
    uint64_t effect_count;
    int err;
} shard_t;

typedef struct {
    test_cluster_t cluster;
    shard_t shards[NODES + 1];
} shard_test_t;

static cake__execution_outcome_t execute_item(cake__executor_t *executor, const cake__execution_t *execution)
{
    ((tally_t *)execution->state)->count++;
    cake__put_u8(execution->effects, 1);
    return CAKE__EXECUTED;
}

static void count_effects(cake__executor_t *executor, uint64_t number, cake_slice_t effects)
{
    ((shard_t *)executor)->effect_count++;
}

static bool wants_nothing(cake__executor_t *executor)
{
    return false;
}

static void note_result(int err, cake_slice_t result, void *shard)
{
    ((shard_t *)shard)->err = err;
}

static int attach(void *arg)
{
    shard_t *shard = arg;
    return cake__executor_attach(&shard->base, shard->groups, CAKE__SHARD_PREFIX "1", NULL, NULL);
}

static int detach(void *shard)
{
    cake__executor_detach(shard);
    return 0;
}

static int submit(void *shard)
{
    return cake__executor_submit(shard, cake__slice_str("add"), note_result, shard);
}

static int permit_creation(void *shard)
{
    cake__executor_create(shard, KIND);
    return 0;
}

static int listen_now(void *shard)
{
    cake__executor_listen_now(shard);
    return 0;
}

static void run_on(shard_test_t *test, int id, cake__loop_fn fn)
{
    assert_int_equal(cake__groups_run(test->shards[id].groups, fn, &test->shards[id]), 0);
}

static int write_on(shard_test_t *test, int id)
{
    test->shards[id].err = 1;
    run_on(test, id, submit);
    while (test->shards[id].err == 1)
        wait_ms(&test->cluster, 1);
    return test->shards[id].err;
}

typedef struct {
    shard_t *shard;
    const char *nodes;
} preference_t;

static int set_preference(void *arg)
{
    const preference_t *preference = arg;
    uint16_t ids[NODES];
    const size_t count = strlen(preference->nodes);
    for (size_t i = 0; i < count; i++)
        ids[i] = (uint16_t)(preference->nodes[i] - '0');
    cake__executor_prefer(&preference->shard->base, ids, count);
    return 0;
}

/* Each digit is a node ID. */
static void prefer(shard_test_t *test, const char *nodes)
{
    for (int id = 1; id <= NODES; id++) {
        if (test->cluster.nodes[id].groups != NULL)
            (void)cake__groups_run(test->shards[id].groups, set_preference, &(preference_t){&test->shards[id], nodes});
    }
}

/* The first of the nodes leads, and the configuration stays the same for a while. */
static void assert_settles_on(shard_test_t *test, const char *nodes)
{
    wait_ms(&test->cluster, 15000);
    const cake__group_replica_t *replica = test->shards[nodes[0] - '0'].base.group->replica;
    assert_true(replica != NULL && cake__replica_leads(replica));
    const uint64_t last = replica->raft.log.last;
    assert_int_equal(replica->raft.config.count, strlen(nodes));
    for (unsigned i = 0; i < replica->raft.config.count; i++)
        assert_non_null(strchr(nodes, '0' + cake__raft_node_of(replica->raft.config.members[i].id)));
    wait_ms(&test->cluster, 10000);
    assert_int_equal(replica->raft.log.last, last);
}

static void open_shard(shard_test_t *test, const char *nodes)
{
    test->cluster.kind = KIND;
    test->cluster.options.replace_after_ms = 8000;
    voting_open(&test->cluster.voting, NODES);
    for (int id = 1; id <= NODES; id++) {
        open_groups(&test->cluster, id);
        test->shards[id] =
            (shard_t){{.execute = execute_item, .on_committed = count_effects, .wants_effects = wants_nothing},
                      .groups = test->cluster.nodes[id].groups};
        run_on(test, id, attach);
    }
    wait_ms(&test->cluster, 3000);
    assert_int_equal(write_on(test, 1), CAKE_ENOTFOUND);
    prefer(test, nodes);
    run_on(test, 1, permit_creation);
    assert_int_equal(write_on(test, 1), 0);
    assert_settles_on(test, nodes);
}

static void close_shard(shard_test_t *test)
{
    for (int id = 1; id <= NODES; id++) {
        if (test->cluster.nodes[id].groups != NULL)
            run_on(test, id, detach);
    }
    test_close(&test->cluster);
}

static void a_shard_moves_to_its_preferred_nodes(void **state)
{
    shard_test_t test = {0};
    open_shard(&test, "2");
    prefer(&test, "324");
    assert_settles_on(&test, "324");
    prefer(&test, "514");
    assert_settles_on(&test, "514");
    prefer(&test, "");
    assert_settles_on(&test, "514");
    prefer(&test, "1"); /* An outdated plan does not lower the redundancy. */
    assert_settles_on(&test, "145");
    close_shard(&test);
}

static void a_shard_replaces_a_preferred_node_that_is_gone(void **state)
{
    shard_test_t test = {0};
    open_shard(&test, "345");
    const cake_groups_t *groups = test.shards[3].groups;
    assert_int_equal(cake__groups_host_state(groups, 5, KIND), CAKE__HOST_READY);
    assert_int_equal(cake__groups_host_state(groups, 5, "other"), CAKE__HOST_GONE);
    for (int id = 1; id <= 5; id += 4) {
        run_on(&test, id, detach);
        crash_node(&test.cluster, id);
    }
    wait_ms(&test.cluster, 3000);
    assert_int_equal(cake__groups_host_state(groups, 5, KIND), CAKE__HOST_AWAY);
    assert_settles_on(&test, "324");
    assert_int_equal(cake__groups_host_state(groups, 5, KIND), CAKE__HOST_GONE);
    close_shard(&test);
}

static void a_shard_waits_for_the_plan_before_it_replaces_a_draining_voter(void **state)
{
    shard_test_t test = {0};
    open_shard(&test, "123");
    const cake__raft_t *raft = &test.shards[1].base.group->replica->raft;
    const uint64_t last = raft->log.last;
    assert_int_equal(cake_groups_drain(test.shards[3].groups, true), 0);
    wait_ms(&test.cluster, 1500);
    assert_int_equal(raft->log.last, last);
    prefer(&test, "125");
    assert_settles_on(&test, "125");
    assert_int_equal(cake_groups_drain(test.shards[5].groups, true), 0); /* The plan of a leaving shard stays. */
    assert_settles_on(&test, "124");
    close_shard(&test);
}

static void only_a_listener_gets_the_effects_of_a_shard(void **state)
{
    shard_test_t test = {0};
    open_shard(&test, "123");
    assert_int_equal(cake__executor_leader(&test.shards[5].base), 1);
    assert_int_equal(write_on(&test, 1), 0);
    run_on(&test, 4, listen_now);
    wait_ms(&test.cluster, 50);
    assert_int_equal(test.shards[4].effect_count, 1);
    assert_int_equal(write_on(&test, 1), 0);
    wait_ms(&test.cluster, 50);
    assert_int_equal(test.shards[4].effect_count, 2);
    assert_int_equal(test.shards[5].effect_count, 0);
    close_shard(&test);
}

static void a_late_call_does_not_create_a_deleted_shard(void **state)
{
    shard_test_t test = {0};
    open_shard(&test, "123");
    assert_int_equal(cake_group_delete(test.shards[2].base.group), 0);
    wait_ms(&test.cluster, 1000);
    assert_int_equal(write_on(&test, 1), CAKE_ENOTFOUND);
    close_shard(&test);
}

static int attach_database(void *arg)
{
    shard_t *shard = arg;
    const cake_group_options_t options = {sizeof options, .replicas = 3};
    return cake__executor_attach(&shard->base, shard->groups, CAKE__DATABASE_GROUP, KIND, &options);
}

static int forget_shards(void *arg)
{
    cake_node_t *node = ((shard_t *)arg)->groups->node;
    node->version.features &= ~(UINT64_C(1) << CAKE__FEATURE_SHARDS);
    return cake__features_publish(node);
}

static int count_meta(void *count, cake_slice_t name, cake_slice_t value)
{
    ++*(int *)count;
    return 0;
}

static bool is_marked(const shard_test_t *test, int id)
{
    cake_storage_t *wal = test->cluster.nodes[id].wal.storage;
    int count = 0;
    assert_int_equal(wal->ops->metas(wal, 0, cake__slice_str(CAKE_SHARDS_META), count_meta, &count), 0);
    return count > 0;
}

static void an_older_node_takes_no_part_in_a_sharded_database(void **state)
{
    shard_test_t test = {.cluster.kind = KIND};
    voting_open(&test.cluster.voting, 3);
    for (int id = 1; id <= 3; id++) {
        open_groups(&test.cluster, id);
        test.shards[id] = (shard_t){{.execute = execute_item, .on_committed = count_effects},
                                    .groups = test.cluster.nodes[id].groups};
        run_on(&test, id, attach_database);
    }
    wait_ms(&test.cluster, 3000);
    assert_int_equal(cake_group_transfer(test.shards[3].base.group, 3), 0);
    run_on(&test, 3, forget_shards);
    assert_false(is_marked(&test, 1));
    test.shards[1].base.needs_shards = test.shards[2].base.needs_shards = true;
    wait_ms(&test.cluster, 10000);
    assert_int_equal(write_on(&test, 1), 0);
    assert_int_not_equal(cake__executor_leader(&test.shards[1].base), 3);
    assert_int_equal(test.shards[3].base.group->replica->machine.command_count, 0);
    assert_true(is_marked(&test, 1));
    test.shards[1].base.needs_shards = test.shards[2].base.needs_shards = false;
    wait_ms(&test.cluster, 20000);
    assert_int_equal(test.shards[3].base.group->replica->machine.command_count, 1);
    assert_false(is_marked(&test, 1));
    close_shard(&test);
}

/* Nodes 1 and 2 share a machine, and so do nodes 3 and 4. */
static void followers_are_on_other_machines(void **state)
{
    static const char *const machines[] = {"a", "a", "b", "b", "c", "c"};
    test_cluster_t test = {0};
    voting_open(&test.voting, NODES);
    for (int id = 1; id <= NODES; id++) {
        test.nodes[id].machine_name = machines[id - 1];
        open_groups(&test, id);
    }
    wait_ms(&test, 3000);
    const cake_groups_t *groups = test.nodes[2].groups;
    uint16_t ring[] = {5, 4, 3, 2, 1}, smaller[] = {2, 4, 1, 3}, members[3];
    assert_int_equal(cake__groups_ring(groups, ring, 5), 5);
    assert_memory_equal(ring, ((uint16_t[]){1, 3, 5, 2, 4}), sizeof ring);
    assert_int_equal(cake__groups_ring(groups, smaller, 4), 4);
    assert_memory_equal(smaller, ((uint16_t[]){1, 3, 2, 4}), sizeof smaller);
    for (size_t position = 0; position < 5; position++) {
        assert_int_equal(cake__groups_choose_members(groups, ring, 5, position, 3, members), 3);
        assert_int_equal(members[0], ring[position]);
        for (size_t i = 0; i < 3; i++)
            assert_string_not_equal(machines[members[i] - 1], machines[members[(i + 1) % 3] - 1]);
    }
    assert_int_equal(cake__groups_choose_members(groups, ring, 2, 1, 3, members), 2);
    test_close(&test);
}

int main(void)
{
    const struct CMUnitTest tests[] = {
        cmocka_unit_test(a_shard_moves_to_its_preferred_nodes),
        cmocka_unit_test(a_shard_replaces_a_preferred_node_that_is_gone),
        cmocka_unit_test(a_shard_waits_for_the_plan_before_it_replaces_a_draining_voter),
        cmocka_unit_test(only_a_listener_gets_the_effects_of_a_shard),
        cmocka_unit_test(a_late_call_does_not_create_a_deleted_shard),
        cmocka_unit_test(an_older_node_takes_no_part_in_a_sharded_database),
        cmocka_unit_test(followers_are_on_other_machines),
    };
    cmocka_set_test_filter(getenv("CAKE_TEST_ONLY"));
    return cmocka_run_group_tests(tests, NULL, NULL);
}
