/* This header provides a simulated cluster with a database and a group, and runs operations on it. */
#ifndef CAKE_CLUSTER_PLACEMENT_TEST_H
#define CAKE_CLUSTER_PLACEMENT_TEST_H

#include "cluster/cluster.h"
#include "group/cluster_test.h"
#include "group/placement/placement.h"
#include "register/controller.h"

#define DATABASE CAKE__DATABASE_GROUP

static inline cake_registers_t *registers_on(test_cluster_t *test, int id)
{
    return test->voting.nodes[id].registers;
}

static inline cake_node_t *node_of(test_cluster_t *test, int id)
{
    return test->voting.cluster.members[id].node;
}

static inline void add_node(test_cluster_t *test, int id)
{
    if (id > test->voting.cluster.count)
        cluster_add(&test->voting.cluster);
    cluster_start(&test->voting.cluster, id);
    open_registers(&test->voting, id);
    open_groups(test, id);
}

/* The nodes have the default timers, the database and the group "g". */
static inline void open_cluster(test_cluster_t *test, int count)
{
    const cake_group_options_t options = {sizeof options, .min_replicas = 1};
    cake_group_t *group;
    test->voting.options.size = sizeof test->voting.options;
    cluster_open(&test->voting.cluster, count, 1, NULL);
    for (int id = 1; id <= count; id++) {
        open_registers(&test->voting, id);
        open_groups(test, id);
    }
    wait_ms(test, 4000);
    for (int i = 0; i < 2; i++) {
        const char *name = i == 0 ? DATABASE : "g";
        cake_doc_t *result;
        assert_int_equal(cake_group_open(test->nodes[1].groups, name, "tally", &options, &group), 0);
        assert_int_equal(number_of(cake_group_submit(group, "add", 3, &result), &result), 1);
    }
    wait_ms(test, 2000);
}

/* The set has bit N for node N. */
static inline unsigned set_of(const char *digits)
{
    unsigned set = 0;
    for (; *digits != 0; digits++)
        set |= 1u << (*digits - '0');
    return set;
}

/* Returns the voters according to the group's leader, whose members must all vote. */
static inline unsigned group_voters(test_cluster_t *test, const char *name)
{
    unsigned set = 0;
    for (int id = 1; id <= CLUSTER_MAX; id++) {
        cake_groups_t *groups = test->nodes[id].groups;
        const cake_group_t *group = groups == NULL ? NULL : cake__map_get(&groups->by_name, cake__slice_str(name));
        if (group == NULL || group->replica == NULL || !cake__replica_leads(group->replica))
            continue;
        const cake__raft_config_t *config = &group->replica->raft.config;
        assert_int_equal(__builtin_popcount(config->old_voters & config->new_voters), config->count);
        for (unsigned i = 0; i < config->count; i++)
            set |= 1u << cake__raft_node_of(config->members[i].id);
    }
    return set;
}

static inline unsigned register_voters(test_cluster_t *test, int id)
{
    const cake_registers_state_t state = state_of(&test->voting, id);
    unsigned set = 0;
    for (size_t i = 0; i < state.count; i++) {
        assert_false(state.acceptors[i].is_lost || state.acceptors[i].is_joining || state.acceptors[i].is_leaving);
        set |= 1u << state.acceptors[i].node_id;
    }
    return set;
}

static inline void assert_voters(test_cluster_t *test, const char *digits)
{
    assert_int_equal(register_voters(test, digits[0] - '0'), set_of(digits));
    assert_int_equal(group_voters(test, DATABASE), set_of(digits));
}

typedef struct {
    int err;
    bool is_done;
    cake_cluster_outcome_t outcome;
} operated_t;

static inline void on_operated(int err, const cake_cluster_outcome_t *outcome, void *arg)
{
    *(operated_t *)arg = (operated_t){err, true, *outcome};
}

static inline void start(test_cluster_t *test, int id, cake_cluster_operation_t operation, operated_t *operated)
{
    operation.size = sizeof operation;
    operation.timeout_ms = operation.timeout_ms != 0 ? operation.timeout_ms : 30000;
    *operated = (operated_t){.is_done = false};
    assert_int_equal(cake_cluster_operate_async(node_of(test, id), &operation, on_operated, operated), 0);
}

static inline void await(test_cluster_t *test, const operated_t *operated)
{
    while (!operated->is_done)
        wait_ms(test, 50);
}

static inline bool expect(test_cluster_t *test, int id, cake_cluster_operation_t operation, int err, const char *words)
{
    operated_t operated;
    start(test, id, operation, &operated);
    await(test, &operated);
    if (operated.err != err || strstr(operated.outcome.message, words) == NULL)
        fail_msg("expected \"%s\", but got %s: %s", words, cake_err_name(operated.err), operated.outcome.message);
    return operated.outcome.needs_confirm;
}

static inline cake_cluster_operation_t forget(int id, bool confirm)
{
    return (cake_cluster_operation_t){.action = CAKE_CLUSTER_FORGET, .node_id = (uint16_t)id, .confirm = confirm};
}

static inline cake_cluster_operation_t drain(int id, bool confirm)
{
    cake_cluster_operation_t operation = forget(id, confirm);
    operation.drain = true;
    return operation;
}

static inline cake_cluster_operation_t replicas(uint32_t count, const char *group)
{
    return (cake_cluster_operation_t){.action = CAKE_CLUSTER_REPLICAS, .count = count, .group = group};
}

static inline void kill_node(test_cluster_t *test, int id)
{
    crash_node(test, id);
    wait_ms(test, 20000);
}

static inline void wipe_node(test_cluster_t *test, int id)
{
    member_t *member = &test->voting.cluster.members[id];
    crash_node(test, id);
    lose_disk(&test->voting, id);
    disk_lose(&test->nodes[id].wal);
    disk_lose(&test->nodes[id].snapshots);
    cake_storage_close(member->storage);
    assert_int_equal(cake_memory_open(&member->storage), 0);
}

static inline uint64_t store_replicas(test_cluster_t *test, int id)
{
    cake_store_stats_t stats;
    assert_int_equal(cake_store_stats(test->voting.cluster.members[id].store, &stats), 0);
    return stats.replicas;
}

#endif
