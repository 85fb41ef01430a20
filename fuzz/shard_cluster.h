/* shard_cluster.h is the simulated cluster of the targets shard_*.c. Node 1 is the only replica of shard 0 of the
 * keyspace, and shares shard 1 with node 2. Both nodes serve that keyspace as Redis database 0, and a keyspace without
 * shards as database 1.
 *
 * A new cluster costs as much as hundreds of messages, so several inputs share one. If an input does not repeat its
 * failure alone, run it together with the corpus. The nodes must stop without a leak. */
#ifndef CAKE_FUZZ_SHARD_CLUSTER_H
#define CAKE_FUZZ_SHARD_CLUSTER_H

#include <datacake/types.h>

#include "sim/env/simenv.h"
#include "simulation.h"
#include "store/sharding/forward.h"
#include "store/wire/wire.h"
#include "types/api/service.h"

#define NODES          2u
#define CLUSTER_INPUTS 500u
#define TIMEOUT_MS     3u /* A refused request is repeated until its timeout, which is costly. */
#define WAIT_NS        (UINT64_C(60000) * CAKE_NS_PER_MS)
#define STEP_NS        100000u
#define KEYSPACE       "ks"
#define WHOLE_KEYSPACE "whole"
#define STRING_BYTES   (1u << 20) /* A short command can pad a string to this size. */

typedef struct {
    cake__world_t *world;
    cake_node_t *nodes[NODES];
    cake_store_t *stores[NODES];
    cake_redis_t *ports[NODES];
    cake_types_t *types; /* The handle belongs to node 2. */
    unsigned inputs;
    unsigned selector;
    cake_slice_t bytes;
    bool has_reply;
} cluster_t;

static void wait_until(cluster_t *cluster, bool (*holds)(void *cluster))
{
    const bool is_in_time =
        cake__world_run_until(cluster->world, holds, cluster, cake__world_now_ns(cluster->world) + WAIT_NS);
    CAKE_ASSERT(is_in_time);
}

static void start_node(cluster_t *cluster, unsigned index)
{
    static const char *const addresses[NODES] = {"10.0.0.1:7000", "10.0.0.2:7000"};
    const cake_store_options_t options = {
        .size = sizeof options, .timeout_ms = TIMEOUT_MS, .max_value_bytes = STRING_BYTES};
    cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    cake_storage_t *storage = NULL;
    config.env = cake__host_env(cake__world_add_host(cluster->world));
    config.node_id = (uint16_t)(index + 1);
    config.listen_addr = addresses[index];
    config.seeds = addresses;
    config.seed_count = index;
    int err = cake_node_start(&config, &cluster->nodes[index]);
    err = err != 0 ? err : cake_memory_open(&storage);
    err = err != 0 ? err : cake_store_open(cluster->nodes[index], storage, &options, &cluster->stores[index]);
    CAKE_ASSERT(err == 0);
}

static bool has_formed(void *arg)
{
    const cluster_t *cluster = arg;
    return cake__own_disk(cluster->stores[0]) != 0 && cake__own_disk(cluster->stores[1]) != 0;
}

static int adopt_plan(void *arg)
{
    const cluster_t *cluster = arg;
    cake__planned_keyspace_t keyspace = {.name = KEYSPACE, .created = 1, .replicas = NODES, .shard_count = NODES};
    cake__layout_t layouts[NODES] = {{.epoch = 1, .count = 1}, {.epoch = 1, .count = NODES}};
    const cake__store_plan_t plan = {
        .version = 1, .keyspaces = &keyspace, .keyspace_count = 1, .layouts = layouts, .layout_count = NODES};
    cake__buf_t out = {.alloc = &cake__libc_alloc};
    for (unsigned i = 0; i < NODES; i++)
        layouts[0].members[i] = layouts[1].members[i] = (cake__shard_member_t){
            cake__own_disk(cluster->stores[i]), cluster->stores[i]->sharding->zone, i + 1, CAKE__MEMBER_CURRENT};
    cake__store_plan_encode(&plan, &out);
    const int err = cake__plan_adopt(cluster->stores[0], cake__buf_slice(&out));
    cake__buf_free(&out);
    return err != 0 ? err : cake__types_serve(cluster->stores[0]);
}

static bool has_shards(void *arg)
{
    const cake__store_sharding_t *sharding = ((const cluster_t *)arg)->stores[1]->sharding;
    return sharding->shard_count == NODES && cake__shard_is_local(sharding->shards[1]);
}

static void open_port(cluster_t *cluster, unsigned index)
{
    static const cake_redis_db_t dbs[] = {{.number = 0, .keyspace = KEYSPACE, .is_cache = true},
                                          {.number = 1, .keyspace = WHOLE_KEYSPACE, .is_cache = true}};
    const cake_redis_options_t options = {.size = sizeof options, .dbs = dbs, .db_count = CAKE_COUNT_OF(dbs)};
    const int err = cake_redis_open(cluster->stores[index], &options, &cluster->ports[index]);
    CAKE_ASSERT(err == 0);
}

static void open_cluster(cluster_t *cluster)
{
    const cake__world_options_t options = {.seed = 1,
                                           .latency_min_ns = STEP_NS,
                                           .latency_max_ns = STEP_NS,
                                           .lane_min_ns = STEP_NS,
                                           .lane_max_ns = STEP_NS};
    int err = cake__world_new(&options, &cluster->world);
    CAKE_ASSERT(err == 0);
    for (unsigned i = 0; i < NODES; i++)
        start_node(cluster, i);
    wait_until(cluster, has_formed);
    err = cake__store_run(cluster->stores[0], adopt_plan, cluster);
    wait_until(cluster, has_shards);
    for (char key[] = "a"; err == 0 && key[0] < 'i'; key[0]++)
        err = cake_store_put(cluster->stores[0], KEYSPACE, cake_key_str(key), "1", 1, CAKE_ALL);
    for (unsigned i = 0; i < NODES; i++)
        open_port(cluster, i);
    err = err != 0 ? err : cake_types_open(cluster->stores[1], KEYSPACE, NULL, &cluster->types);
    CAKE_ASSERT(err == 0);
}

static void close_cluster(cluster_t *cluster)
{
    (void)cake_types_close(cluster->types);
    for (unsigned i = 0; i < NODES; i++) {
        cake__heap_stats_t heap;
        const int err = cake_node_stop(cluster->nodes[i]);
        cake__host_heap_stats(cake__world_host(cluster->world, i + 1), &heap);
        CAKE_ASSERT(err == 0 && heap.live_blocks == 0);
    }
    cake__world_free(cluster->world);
    *cluster = (cluster_t){0};
}

/* ---- Requests of node 2 ------------------------------------------------------------------------------------------ */

static bool has_reply(void *arg)
{
    return ((const cluster_t *)arg)->has_reply;
}

/* Calls `send` on the event loop of node 2. Unless that fails, the function waits until has_reply is set. */
static inline void send_and_wait(cluster_t *cluster, int (*send)(void *cluster))
{
    cluster->has_reply = false;
    if (cake__store_run(cluster->stores[1], send, cluster) == 0)
        wait_until(cluster, has_reply);
}

static inline void on_forwarded(const cake__forward_outcome_t *outcome, void *arg)
{
    ((cluster_t *)arg)->has_reply = true;
}

static inline void run_commands(cluster_t *cluster, unsigned db, cake_slice_t text)
{
    if (start_commands(cluster->ports[1], db, text, &cluster->has_reply) == 0)
        wait_until(cluster, has_reply);
}

/* ---- Inputs ------------------------------------------------------------------------------------------------------ */

/* Runs an input, whose first byte is the selector. */
static int run_in_cluster(const uint8_t *data, size_t size, void (*run)(cluster_t *cluster))
{
    static cluster_t cluster;
    if (size == 0)
        return 0;
    if (cluster.world == NULL)
        open_cluster(&cluster);
    cluster.selector = data[0];
    cluster.bytes = cake__slice(data + 1, size - 1);
    run(&cluster);
    if (++cluster.inputs == CLUSTER_INPUTS)
        close_cluster(&cluster);
    return 0;
}

#endif
