/* This header provides a sharded database on six simulated nodes, which a test can damage and recover. */
#ifndef CAKE_RESP_MODES_CONSISTENT_DISASTER_TEST_H
#define CAKE_RESP_MODES_CONSISTENT_DISASTER_TEST_H

#define NODES 6

#include "resp/modes/consistent/control/control.h"
#include "resp/server/scene_test.h"
#include "resp/modes/consistent/site_test.h"

#include <datacake/cluster.h>
#include <datacake/health.h>

#define COUNTERS 48
#define DEATH_MS 20000u /* Gossip has declared a crashed node dead after this time. */

#define REGISTER_VOTERS (1u << 1 | 1u << 2 | 1u << 3)
#define FIRST_SCRIPT    "930269f31393d0be681588b6ab08dccee7d6bb67" /* This is the hash of "return(1)". */
#define SECOND_SCRIPT   "572625a1039fb30b308c236ab7091a2bd7724d22"

typedef struct {
    site_t site;
    unsigned live;               /* Bit N is set while node N runs. */
    uint16_t owners[COUNTERS];   /* These shards have owned the keys before the failure. */
    unsigned holders[NODES + 1]; /* Bit N is set if node N had a replica of the shard with this number. */
    uint64_t counts[COUNTERS];   /* Each key has at least this value, unless it is lost. */
    int err;                     /* This is 1 while a recovery runs. */
    cake_cluster_outcome_t outcome;
} disaster_t;

typedef struct {
    pipeline_t pipeline;
    cake__routing_t *route;
    uint16_t failed_shard;
} routed_t;

static inline cake__consistent_t *consistent_on(const disaster_t *disaster, int id)
{
    return &server_on(&disaster->site, id)->consistent;
}

static inline cake_node_t *node_of(const disaster_t *disaster, int id)
{
    return disaster->site.test.voting.cluster.members[id].node;
}

static inline int first_of(unsigned nodes)
{
    assert_int_not_equal(nodes, 0);
    return __builtin_ctz(nodes);
}

static inline void run_on(disaster_t *disaster, int id, cake_event_fn fn, void *arg)
{
    cake_post_t post = {.fn = fn, .arg = arg};
    node_of(disaster, id)->env->ops->post(node_of(disaster, id)->env, &post);
    wait_ms(&disaster->site.test, 1);
}

/* ---- Commands ---------------------------------------------------------------------------------------------------- */

static inline void keep_routed_result(int err, cake_slice_t bytes, void *arg)
{
    routed_t *routed = arg;
    keep_result(err, bytes, &routed->pipeline);
    routed->failed_shard = cake__route_failed_shard(routed->route);
    cake__route_release(routed->route);
}

static inline void start_route(void *arg)
{
    routed_t *routed = arg;
    const cake__route_caller_t caller = {.fn = keep_routed_result, .arg = routed};
    pipeline_t *pipeline = &routed->pipeline;
    assert_int_equal(cake__route_start(&pipeline->server->consistent, &pipeline->item, &caller, &routed->route), 0);
}

static inline void start_command(disaster_t *disaster, int id, const char *text, routed_t *routed)
{
    *routed =
        (routed_t){{server_on(&disaster->site, id), {CAKE__ITEM_COMMANDS, .protocol = 2, .count = 1, .body = S(text)}}};
    run_on(disaster, id, start_route, routed);
}

static inline routed_t run_on_key(disaster_t *disaster, int id, const char *command, int key, const char *rest)
{
    char text[64];
    routed_t routed;
    (void)snprintf(text, sizeof text, "%s key:%d %s\r\n", command, key, rest);
    start_command(disaster, id, text, &routed);
    while (!routed.pipeline.is_done)
        wait_ms(&disaster->site.test, 1);
    return routed;
}

static inline void assert_contains_on(disaster_t *disaster, const char *command, const char *part)
{
    client_t client;
    client_open(&client, &disaster->site.test.voting.cluster, first_of(disaster->live));
    assert_contains(&client, command, part);
    client_close(&client);
}

static inline unsigned bucket_of_key(int key)
{
    char name[16];
    (void)snprintf(name, sizeof name, "key:%d", key);
    return cake__bucket_of(S(name));
}

static inline bool has_survived(const disaster_t *disaster, int key)
{
    return (disaster->holders[disaster->owners[key]] & disaster->live) != 0;
}

static inline uint64_t read_count(disaster_t *disaster, int id, int key)
{
    const routed_t routed = run_on_key(disaster, id, "INCRBY", key, "0");
    assert_int_equal(routed.pipeline.err, 0);
    assert_int_equal(routed.pipeline.reply[0], ':');
    return strtoull(routed.pipeline.reply + 1, NULL, 10);
}

/* A command with an unknown outcome may have raised a count. */
static inline void assert_keys(disaster_t *disaster, unsigned survivors)
{
    for (int id = 1; id <= NODES; id++) {
        for (int key = 0; (disaster->live >> id & 1) != 0 && key < COUNTERS; key++) {
            if ((disaster->holders[disaster->owners[key]] & survivors) != 0)
                assert_in_range(read_count(disaster, id, key), disaster->counts[key], UINT32_MAX);
            else
                assert_int_equal(read_count(disaster, id, key), 0);
        }
    }
}

/* ---- The cluster ------------------------------------------------------------------------------------------------- */

static inline void open_variant(disaster_t *disaster, unsigned variant)
{
    *disaster = (disaster_t){.site = {.test.voting.variant = variant, .is_sharded = true}, .live = (2u << NODES) - 2};
    open_site(&disaster->site);
    wait_ms(&disaster->site.test, 30000);
    for (int key = 0; key < COUNTERS; key++) {
        assert_string_equal(run_on_key(disaster, 1, "SET", key, "1000").pipeline.reply, "+OK\r\n");
        disaster->owners[key] = cake__bucket_owner(&consistent_on(disaster, 1)->sharding.maps, 0, bucket_of_key(key));
        disaster->counts[key] = 1000;
        assert_in_range(disaster->owners[key], 1, NODES);
    }
    wait_ms(&disaster->site.test, 5000);
    for (int id = 1; id <= NODES; id++) {
        CAKE__SHARDS_FOR_EACH(shard, &consistent_on(disaster, id)->sharding)
        disaster->holders[shard->number] |= (unsigned)(shard->executor.group->replica != NULL) << id;
    }
}

static inline void open_disaster(disaster_t *disaster)
{
    open_variant(disaster, 0);
}

/* The placement of replicas is random. This function opens clusters until one has a shard that fits, and returns the
 * number of that shard. */
static inline uint16_t open_disaster_with(disaster_t *disaster, bool (*fits)(const disaster_t *, unsigned holders))
{
    for (unsigned variant = 0;; variant++) {
        assert_in_range(variant, 0, 100);
        open_variant(disaster, variant);
        for (int key = 0; key < COUNTERS; key++) {
            if (fits(disaster, disaster->holders[disaster->owners[key]]))
                return disaster->owners[key];
        }
        test_close(&disaster->site.test);
    }
}

static inline void crash_nodes(disaster_t *disaster, unsigned nodes)
{
    for (int id = 1; id <= NODES; id++) {
        if ((nodes >> id & 1) != 0)
            crash_node(&disaster->site.test, id);
    }
    disaster->live &= ~nodes;
}

static inline void start_nodes(disaster_t *disaster, unsigned nodes)
{
    for (int id = 1; id <= NODES; id++) {
        if ((nodes >> id & 1) == 0)
            continue;
        cluster_start(&disaster->site.test.voting.cluster, id);
        open_registers(&disaster->site.test.voting, id);
        open_redis(&disaster->site, id);
    }
    disaster->live |= nodes;
}

static inline void lose_nodes(disaster_t *disaster, unsigned lost, bool restarts)
{
    const unsigned survivors = disaster->live & ~lost;
    crash_nodes(disaster, restarts ? disaster->live : lost);
    start_nodes(disaster, restarts ? survivors : 0);
    wait_ms(&disaster->site.test, DEATH_MS);
}

static inline void keep_outcome(int err, const cake_cluster_outcome_t *outcome, void *arg)
{
    disaster_t *disaster = arg;
    disaster->err = err;
    disaster->outcome = *outcome;
}

static inline void start_recovery_on(disaster_t *disaster, int id, bool confirm)
{
    const cake_cluster_operation_t operation = {
        .size = sizeof operation, .action = CAKE_CLUSTER_RECOVER, .confirm = confirm, .timeout_ms = 90000};
    disaster->err = 1;
    assert_int_equal(cake_cluster_operate_async(node_of(disaster, id), &operation, keep_outcome, disaster), 0);
}

static inline void start_recovery(disaster_t *disaster, bool confirm)
{
    start_recovery_on(disaster, first_of(disaster->live), confirm);
}

static inline void assert_outcome(disaster_t *disaster, int err, const char *text)
{
    while (disaster->err == 1)
        wait_ms(&disaster->site.test, 1);
    if (disaster->err != err || strstr(disaster->outcome.message, text) == NULL)
        fail_msg("expected %d and \"%s\", but got %d and \"%s\"", err, text, disaster->err, disaster->outcome.message);
}

static inline void recover(disaster_t *disaster, bool confirm, int err, const char *text)
{
    start_recovery(disaster, confirm);
    assert_outcome(disaster, err, text);
}

static inline void note_finding(const cake_finding_t *finding, void *code)
{
    if (*(const char **)code != NULL && strcmp(finding->code, *(const char **)code) == 0)
        *(const char **)code = NULL;
}

static inline unsigned count_findings(disaster_t *disaster, const char *code)
{
    unsigned count = 0;
    for (int id = 1; id <= NODES; id++) {
        cake_health_t health = CAKE_HEALTH_INIT;
        const char *missing = code;
        if ((disaster->live >> id & 1) != 0)
            assert_int_equal(cake_cluster_health(node_of(disaster, id), &health, note_finding, (void *)&missing), 0);
        count += missing == NULL;
    }
    return count;
}

static inline void stop_ticks(void *arg)
{
    cake__consistent_t *consistent = arg;
    consistent->store->env->ops->timer_cancel(consistent->store->env, &consistent->timer);
}

/* ---- Orders to shards -------------------------------------------------------------------------------------------- */

typedef struct {
    cake__consistent_t *consistent;
    uint16_t number;
    cake__shard_verb_t verb;
    cake__buf_t data;
} order_t;

static inline void send_order(void *arg)
{
    order_t *order = arg;
    const cake__envelope_t envelope = {order->verb, .data = cake__buf_slice(&order->data)};
    assert_int_equal(cake__shard_call(cake__shards_find(order->consistent, order->number), &envelope, NULL, NULL), 0);
}

static inline void give_order(disaster_t *disaster, order_t order)
{
    run_on(disaster, 1, send_order, &order);
    cake__buf_free(&order.data);
}

static inline order_t hand_out(disaster_t *disaster, uint16_t from, uint16_t to, uint16_t receiver, uint32_t step)
{
    order_t order = {consistent_on(disaster, 1), receiver, CAKE__VERB_RECONCILE, {.alloc = &cake__libc_alloc}};
    cake__bucket_map_t map = *order.consistent->sharding.maps.dbs[0];
    for (unsigned bucket = 0; bucket < CAKE__BUCKETS; bucket++) {
        map.epochs[bucket] = map.owners[bucket] == from ? map.epochs[bucket] + step : 0;
        map.owners[bucket] = to;
    }
    cake__bucket_map_encode(&map, 0, &order.data);
    return order;
}

#endif
