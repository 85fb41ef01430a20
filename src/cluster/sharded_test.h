/* A simulated cluster with registers, in which the keyspace "ks" is sharded. */
#ifndef CAKE_CLUSTER_SHARDED_TEST_H
#define CAKE_CLUSTER_SHARDED_TEST_H

#include <datacake/cluster.h>

#include "register/cluster_test.h"
#include "store/sharding/shards.h"

static inline cake_store_t *store_at(voting_t *voting, int id)
{
    return voting->cluster.members[id].store;
}

static inline cake__sharded_t *sharded_at(voting_t *voting, int id)
{
    return cake__sharded_find(store_at(voting, id), cake__slice_str("ks"));
}

static inline int create_keyspace(voting_t *voting, const char *name, unsigned shards, unsigned replicas,
                                  cake_cluster_outcome_t *outcome)
{
    cake_cluster_operation_t operation = CAKE_CLUSTER_OPERATION_INIT;
    operation.action = CAKE_CLUSTER_CREATE_KEYSPACE;
    operation.keyspace = name;
    operation.shards = shards;
    operation.count = replicas;
    return cake_cluster_operate(voting->cluster.members[1].node, &operation, outcome);
}

/* data_centers has one name for each node, or is NULL. */
static inline void sharded_open(voting_t *voting, int nodes, unsigned shards, unsigned replicas,
                                const char *const *data_centers)
{
    voting->options.size = sizeof voting->options;
    cluster_open(&voting->cluster, nodes, 1, data_centers);
    for (int id = 1; id <= nodes; id++)
        open_registers(voting, id);
    assert_int_equal(create_keyspace(voting, "ks", shards, replicas, NULL), 0);
}

static inline int add_node(voting_t *voting)
{
    cluster_add(&voting->cluster);
    cluster_start(&voting->cluster, voting->cluster.count);
    open_registers(voting, voting->cluster.count);
    return voting->cluster.count;
}

/* Returns a number that grows while any running node has an unfinished move or a copy that it does not need. */
static inline uint64_t sharding_activity(voting_t *voting, bool *is_stable)
{
    uint64_t versions = 0;
    for (int id = 1; id <= voting->cluster.count; id++) {
        const cake__store_sharding_t *sharding = store_at(voting, id) == NULL ? NULL : store_at(voting, id)->sharding;
        for (size_t number = 0; sharding != NULL && number < sharding->shard_count; number++) {
            const cake__store_shard_t *shard = sharding->shards[number];
            *is_stable &=
                shard->layout.phase == CAKE__SHARD_STABLE && cake__shard_has_copy(shard) == cake__shard_is_local(shard);
        }
        versions += sharding == NULL ? 0 : sharding->version;
    }
    return versions;
}

/* Runs the cluster until the plan has not changed for three seconds, and no move is pending. */
static inline void await_placement(voting_t *voting)
{
    uint64_t before = UINT64_MAX;
    for (int round = 0; round < 100; round++) {
        bool is_stable = true;
        const uint64_t versions = sharding_activity(voting, &is_stable);
        if (is_stable && versions == before)
            return;
        before = versions;
        pass_ms(voting, 3000);
    }
    fail_msg("the shards are still moving");
}

#endif
