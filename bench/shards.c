/* This benchmark measures the plan, the idle traffic and the notifications of a large sharded cluster. The nodes run on
 * simulated hosts in virtual time, so the byte counts do not depend on the machine. They exclude packet headers.
 *
 *   bench-shards [nodes (10)] [sharded (1)]
 *
 * With `sharded` 0, the database is consistent but not sharded. */
#include <stdio.h>
#include <stdlib.h>

#include <datacake/consistent.h>
#include <datacake/datacake.h>

#include "bench.h"
#include "resp/server/server.h"
#include "sim/env/simenv.h"

#define NODES_MAX   1000u
#define NODE_PORT   7000u
#define REDIS_PORT  6379u
#define SECOND_NS   (1000 * CAKE_NS_PER_MS)
#define SETTLING_S  600u
#define MEASURED_S  4u
#define WRITES      400u
#define VALUE_BYTES 100u

typedef struct {
    cake__host_t *host;
    cake_redis_t *redis;
    uint64_t sent_bytes;
    cake_stream_t *client; /* This connection blocks on a list that stays empty. */
    cake_post_t dial;
} member_t;

typedef struct {
    cake__world_t *world;
    unsigned count;
    bool is_sharded;
    member_t members[NODES_MAX];
} cluster_t;

/* The nodes have the first hosts. */
static void count_flight(void *arg, uint32_t from, uint32_t to, uint64_t arrives_ns, size_t bytes, bool is_stream)
{
    cluster_t *cluster = arg;
    if (from <= cluster->count && to <= cluster->count && from != to)
        cluster->members[from - 1].sent_bytes += bytes;
}

static void format_address(const cake__host_t *host, uint16_t port, char out[CAKE_ADDR_TEXT_MAX])
{
    cake_addr_t addr;
    cake__host_addr(host, port, &addr);
    cake_addr_format(&addr, out);
}

static cake_storage_t *open_storage(void)
{
    cake_storage_t *storage;
    check(cake_memory_open(&storage), "storage");
    return storage;
}

static void start_member(cluster_t *cluster, unsigned index)
{
    member_t *member = &cluster->members[index];
    char address[CAKE_ADDR_TEXT_MAX], seed[CAKE_ADDR_TEXT_MAX];
    const char *seeds[] = {seed};
    const cake_machine_t *machines[] = {cake_redis_machine(), cake_redis_shard_machine()};
    cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    cake_node_t *node;
    cake_store_t *store;
    cake_groups_options_t groups = {.size = sizeof groups, .machines = machines, .machine_count = 2};
    member->host = cake__world_add_host(cluster->world);
    format_address(member->host, NODE_PORT, address);
    format_address(cluster->members[0].host, NODE_PORT, seed);
    config.env = cake__host_env(member->host);
    config.node_id = (uint16_t)(index + 1);
    config.listen_addr = address;
    config.seeds = seeds;
    config.seed_count = index > 0;
    check(cake_node_start(&config, &node), "node");
    check(cake_store_open(node, open_storage(), NULL, &store), "store");
    const cake_registers_options_t registers = {.size = sizeof registers, .store = store};
    check(cake_registers_open(node, open_storage(), &registers, &groups.registers), "registers");
    groups.wal = open_storage();
    groups.snapshots = open_storage();
    cake_redis_options_t redis = {.size = sizeof redis,
                                  .listen_addr = address,
                                  .dbs = &(cake_redis_db_t){.keyspace = "redis"},
                                  .db_count = 1,
                                  .trusts_network = true,
                                  .consistent_dbs = 1,
                                  .sharded_dbs = cluster->is_sharded};
    check(cake_groups_open(node, &groups, &redis.groups), "groups");
    format_address(member->host, REDIS_PORT, address);
    check(cake_redis_open(store, &redis, &member->redis), "Redis port");
}

static const cake__sharding_t *sharding_of(const cluster_t *cluster)
{
    return &((const cake__resp_server_t *)cluster->members[0].redis)->consistent.sharding;
}

static bool is_balanced(const cluster_t *cluster)
{
    const cake__sharding_t *sharding = sharding_of(cluster);
    for (size_t i = 1; i < sharding->plan.count; i++) {
        const cake__bucket_set_t owned = cake__buckets_of(&sharding->maps, 0, sharding->plan.shards[i].number);
        if ((cake__bucket_set_count(&owned) + 1) * cluster->count <= CAKE__BUCKETS)
            return false;
    }
    const cake__bucket_set_t left = cake__buckets_of(&sharding->maps, 0, CAKE__HOME);
    return sharding->plan.count == cluster->count + 1 && cake__bucket_set_count(&left) == 0;
}

static void await_balance(const cluster_t *cluster)
{
    cake__buf_t plan = {.alloc = &cake__libc_alloc}, maps = plan;
    while (!is_balanced(cluster)) {
        check(cake__world_now_ns(cluster->world) < SETTLING_S * SECOND_NS ? 0 : CAKE_ETIMEDOUT, "balancing");
        cake__world_run_for(cluster->world, SECOND_NS);
    }
    cake__plan_encode(&sharding_of(cluster)->plan, &plan);
    cake__bucket_maps_encode(&sharding_of(cluster)->maps, &maps);
    printf("%u shards are balanced after %llu s; the plan has %zu bytes, and the bucket map %zu\n", cluster->count,
           (unsigned long long)(cake__world_now_ns(cluster->world) / SECOND_NS), plan.len, maps.len);
    cake__buf_free(&plan);
    cake__buf_free(&maps);
}

/* ---- Blocked clients --------------------------------------------------------------------------------------------- */

static cake_env_t *client_env;

static void on_connect(void *arg, int err)
{
    const member_t *member = arg;
    char command[32];
    const cake_slice_t bytes = {command,
                                (size_t)sprintf(command, "BLPOP queue%u 0\r\n", cake__host_number(member->host))};
    check(err != 0 ? err : client_env->ops->stream_write(member->client, &bytes, 1), "BLPOP");
}

static void on_buffer(void *arg, void **data, size_t *size)
{
    check(CAKE_EUNAVAILABLE, "blocking");
}

static void on_read(void *arg, void *data, intptr_t len)
{
    check(CAKE_EUNAVAILABLE, "blocking");
}

static void on_written(void *arg, int err)
{
    check(err, "BLPOP");
}

static void on_closed(void *arg)
{
}

static void dial(void *arg)
{
    static const cake_stream_handlers_t handlers = {on_connect, on_buffer, on_read, on_written, on_closed};
    member_t *member = arg;
    cake_addr_t addr;
    cake__host_addr(member->host, REDIS_PORT, &addr);
    check(client_env->ops->connect(client_env, &addr, &handlers, member, &member->client), "connect");
}

static void block_clients(cluster_t *cluster)
{
    client_env = cake__host_env(cake__world_add_host(cluster->world));
    for (member_t *member = cluster->members; member < cluster->members + cluster->count; member++) {
        member->dial = (cake_post_t){.fn = dial, .arg = member};
        client_env->ops->post(client_env, &member->dial);
    }
    cake__world_run_for(cluster->world, 2 * SECOND_NS);
}

/* ---- Measuring --------------------------------------------------------------------------------------------------- */

static void measure(cluster_t *cluster, const char *name, unsigned writes)
{
    const uint64_t start_ns = cake__world_now_ns(cluster->world);
    uint64_t sum = 0, most = 0;
    char key[32], value[VALUE_BYTES] = "";
    const unsigned count = cluster->count;
    CAKE_ASSERT(count > 0);
    for (unsigned i = 0; i < cluster->count; i++)
        cluster->members[i].sent_bytes = 0;
    for (unsigned i = 0; i < writes; i++) {
        const cake_slice_t slice = {key, (size_t)sprintf(key, "key:%06u", i)};
        check(cake_consistent_put(cluster->members[i % count].redis, 0, slice, cake__slice(value, sizeof value), 0,
                                  NULL, NULL),
              "put");
    }
    const uint64_t end_ns = cake__max_u64(start_ns + MEASURED_S * SECOND_NS, cake__world_now_ns(cluster->world));
    cake__world_run_for(cluster->world, end_ns - cake__world_now_ns(cluster->world));
    for (unsigned i = 0; i < cluster->count; i++) {
        sum += cluster->members[i].sent_bytes;
        most = cake__max_u64(most, cluster->members[i].sent_bytes);
    }
    const double seconds = (double)(end_ns - start_ns) / SECOND_NS;
    printf("%-42s %12.0f %12.0f\n", name, (double)sum / cluster->count / seconds, (double)most / seconds);
    fflush(stdout);
}

int main(int argc, char **argv)
{
    static cluster_t cluster;
    const cake__world_options_t options = {.seed = 1, .flight = count_flight, .flight_arg = &cluster};
    cluster.count = argc > 1 ? (unsigned)strtoul(argv[1], NULL, 10) : 10;
    cluster.is_sharded = argc <= 2 || strtoul(argv[2], NULL, 10) != 0;
    check(cluster.count >= 1 && cluster.count <= NODES_MAX ? 0 : CAKE_EINVAL, "the number of nodes");
    check(cake__world_new(&options, &cluster.world), "world");
    for (unsigned i = 0; i < cluster.count; i++)
        start_member(&cluster, i);
    if (cluster.is_sharded)
        await_balance(&cluster);
    cake__world_run_for(cluster.world, 8 * SECOND_NS);
    printf("%-42s %12s %12s\n", "bytes per second that a node sends", "mean", "maximum");
    measure(&cluster, "idle", 0);
    measure(&cluster, "100 writes per second", WRITES);
    block_clients(&cluster);
    measure(&cluster, "idle, blocked clients", 0);
    measure(&cluster, "100 writes per second, blocked clients", WRITES);
    return 0;
}
