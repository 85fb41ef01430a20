/* This header provides three simulated nodes whose database 0 is consistent, and sends commands to their leader. */
#ifndef CAKE_RESP_CONSISTENT_SITE_TEST_H
#define CAKE_RESP_CONSISTENT_SITE_TEST_H

#include "group/cluster_test.h"
#include "resp/modes/consistent/leader/runner.h"
#include "resp/server/server.h"

#ifndef NODES
#define NODES 3
#endif
#define S cake_slice_str

typedef struct {
    test_cluster_t test;            /* test.options applies to the groups of all nodes. */
    cake_redis_t *redis[NODES + 1]; /* The index is the node ID. */
    bool omits_data_db;             /* Otherwise database 1 has the mode data. */
    unsigned cluster_nodes;         /* If bit N is set, the port of node N is a Cluster port. */
    bool is_sharded;
    bool has_second_db; /* Database 1 has the mode consistent, as database 0 always does. */
    bool has_third_db;  /* Databases 1 and 2 have the mode consistent. */
    bool is_second_db_sharded;
} site_t;

/* A pipeline consists of commands in the inline format of RESP. */
typedef struct {
    cake__resp_server_t *server;
    cake__item_t item;
    bool is_done;
    int err;
    size_t count;      /* This many commands have run. */
    char reply[128];   /* This is the beginning of the last reply. */
    uint8_t uses[128]; /* These bytes describe the keys that the commands have watched. */
    size_t uses_len;
    uint64_t logged_bytes;
} pipeline_t;

static inline void open_redis(site_t *site, int id)
{
    static const cake_redis_db_t dbs[] = {
        {.number = 0, .keyspace = "zero"}, {.number = 1, .keyspace = "one"}, {.number = 2, .keyspace = "two"}};
    cake_machine_t machine = *cake_redis_machine(), shard_machine = *cake_redis_shard_machine();
    const cake_machine_t *machines[] = {&machine, &shard_machine};
    machine.arg = &site->test.voting.cluster.members[id].node->env->alloc; /* A crash frees the heap of the host. */
    shard_machine.arg = machine.arg;
    test_node_t *node = &site->test.nodes[id];
    cake_groups_options_t groups = site->test.options;
    groups.size = sizeof groups;
    groups.registers = site->test.voting.nodes[id].registers;
    groups.wal = disk_open(&node->wal);
    groups.snapshots = disk_open(&node->snapshots);
    groups.machines = machines;
    groups.machine_count = site->is_sharded ? 2 : 1;
    assert_int_equal(cake_groups_open(site->test.voting.cluster.members[id].node, &groups, &node->groups), 0);
    char addr[32];
    (void)snprintf(addr, sizeof addr, "10.0.0.%d:6379", id);
    const bool is_cluster = (site->cluster_nodes >> id & 1) != 0;
    const cake_redis_options_t options = {sizeof options,
                                          is_cluster ? NULL : addr,
                                          dbs,
                                          CAKE_COUNT_OF(dbs) - !site->has_third_db - site->omits_data_db,
                                          .trusts_network = true,
                                          .cluster_addr = is_cluster ? addr : NULL,
                                          .groups = node->groups,
                                          .consistent_dbs = site->has_third_db    ? 7
                                                            : site->has_second_db ? 3
                                                                                  : 1,
                                          .sharded_dbs = site->is_second_db_sharded ? 3 : site->is_sharded};
    assert_int_equal(cake_redis_open(site->test.voting.cluster.members[id].store, &options, &site->redis[id]), 0);
}

static inline cake__resp_server_t *server_on(const site_t *site, int id)
{
    return (cake__resp_server_t *)site->redis[id];
}

static inline cake_group_t *redis_group_on(const site_t *site, int id)
{
    return server_on(site, id)->consistent.home.executor.group;
}

static inline cake__dataset_t *dataset_on(const site_t *site, int id)
{
    cake__dataset_t *dataset = cake__executor_state(&server_on(site, id)->consistent.home.executor);
    assert_non_null(dataset);
    return dataset;
}

static inline void keep_result(int err, cake_slice_t bytes, void *arg)
{
    pipeline_t *pipeline = arg;
    cake__item_result_t result;
    pipeline->is_done = true;
    if ((pipeline->err = err) != 0)
        return;
    assert_true(cake__item_result_decode(bytes, &result) && result.uses.len <= sizeof pipeline->uses);
    memcpy(pipeline->uses, result.uses.data, pipeline->uses_len = result.uses.len);
    cake__reader_t replies = cake__reader(result.replies.data, result.replies.len);
    for (; cake__reader_left(&replies) > 0; pipeline->count++) {
        const cake_slice_t reply = cake__get_string(&replies, SIZE_MAX);
        (void)snprintf(pipeline->reply, sizeof pipeline->reply, "%.*s", (int)reply.len, (const char *)reply.data);
    }
}

static inline void submit_pipeline(void *arg)
{
    pipeline_t *pipeline = arg;
    assert_int_equal(cake__consistent_submit(&pipeline->server->consistent, &pipeline->item, keep_result, pipeline), 0);
}

static inline pipeline_t send_item(site_t *site, int id, cake__item_t item)
{
    pipeline_t pipeline = {.server = server_on(site, id), .item = item};
    cake_post_t post = {.fn = submit_pipeline, .arg = &pipeline};
    pipeline.item.protocol = 2;
    pipeline.server->store->env->ops->post(pipeline.server->store->env, &post);
    while (!pipeline.is_done)
        wait_ms(&site->test, 1);
    return pipeline;
}

static inline pipeline_t send_commands(site_t *site, int id, const char *commands)
{
    return send_item(site, id, (cake__item_t){CAKE__ITEM_COMMANDS, .body = S(commands)});
}

static inline void assert_reply(site_t *site, int id, const char *commands, const char *last_reply)
{
    const pipeline_t pipeline = send_commands(site, id, commands);
    assert_int_equal(pipeline.err, 0);
    assert_string_equal(pipeline.reply, last_reply);
}

static inline void lead_from(site_t *site, int id)
{
    assert_int_equal(cake_group_transfer(redis_group_on(site, id), (uint16_t)id), 0);
}

static inline void open_site(site_t *site)
{
    voting_open(&site->test.voting, NODES);
    for (int id = 1; id <= NODES; id++)
        open_redis(site, id);
    wait_ms(&site->test, 10000);
}

/* Node 1 leads three voters. */
static inline void open_led_site(site_t *site)
{
    open_site(site);
    assert_reply(site, 1, "DBSIZE\r\n", ":0\r\n");
    wait_ms(&site->test, 3000);
    lead_from(site, 1);
}

/* Node 1 leads, and node 3 has no replica. */
static inline void open_with_two_replicas(site_t *site)
{
    voting_open(&site->test.voting, NODES);
    for (int id = 1; id <= NODES; id++) {
        open_redis(site, id);
        redis_group_on(site, id)->opened_replicas = 2;
    }
    assert_int_equal(cake_groups_drain(site->test.nodes[3].groups, true), 0);
    wait_ms(&site->test, 10000);
    lead_from(site, 1);
}

#endif
