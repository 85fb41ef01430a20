/* This target sends any bytes from one simulated node to another, as a message about shards.
 *
 *     input   selector u8, bytes
 *
 * The low half of the selector names a method of the store, whose request gets a valid hail, or else the kind of a
 * forwarded request, whose body the bytes are. Bit 4 names the shard of that request, and bit 5 adds a read barrier.
 * Node 1 receives everything. It is the only replica of shard 0, and shares shard 1 with node 2.
 *
 * A new cluster costs as much as hundreds of messages, so several inputs share one. If an input does not repeat its
 * failure alone, run it together with the corpus. The nodes must stop without a leak. */
#include <stdlib.h>

#include "sim/env/simenv.h"
#include "store/sharding/forward.h"
#include "store/wire/wire.h"
#include "types/api/service.h"

#define NODES          2u
#define CLUSTER_INPUTS 500u
#define TIMEOUT_MS     3u /* A refused request is repeated until its timeout, which is costly. */
#define WAIT_NS        (UINT64_C(60000) * CAKE_NS_PER_MS)
#define STEP_NS        100000u
#define KEYSPACE       "ks"

static const char *const methods[] = {"forward", "poll", "plan", "survey", "sizes", "signal", "read", "digest"};

typedef struct {
    cake__world_t *world;
    cake_node_t *nodes[NODES];
    cake_store_t *stores[NODES];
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

/* ---- The cluster ------------------------------------------------------------------------------------------------- */

static void start_node(cluster_t *cluster, unsigned index)
{
    static const char *const addresses[NODES] = {"10.0.0.1:7000", "10.0.0.2:7000"};
    const cake_store_options_t options = {.size = sizeof options, .timeout_ms = TIMEOUT_MS};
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
    CAKE_ASSERT(err == 0);
}

static void close_cluster(cluster_t *cluster)
{
    for (unsigned i = 0; i < NODES; i++) {
        cake__heap_stats_t heap;
        const int err = cake_node_stop(cluster->nodes[i]);
        cake__host_heap_stats(cake__world_host(cluster->world, i + 1), &heap);
        CAKE_ASSERT(err == 0 && heap.live_blocks == 0);
    }
    cake__world_free(cluster->world);
    *cluster = (cluster_t){0};
}

/* ---- One message ------------------------------------------------------------------------------------------------- */

static void on_reply(cake_reply_t *reply, void *arg)
{
    ((cluster_t *)arg)->has_reply = true;
    cake_reply_free(reply);
}

static int call_method(cluster_t *cluster, const char *method)
{
    cake_store_t *store = cluster->stores[1];
    cake__buf_t out = {.alloc = store->alloc};
    cake__put_hail(store, &out);
    cake__put_bytes(&out, cluster->bytes.data, cluster->bytes.len);
    const cake_slice_t body = cake__buf_slice(&out);
    const int err = cake__store_call(store, 1, method, &body, 1, TIMEOUT_MS, on_reply, cluster);
    cake__buf_free(&out);
    return err;
}

static void on_forwarded(const cake__forward_outcome_t *outcome, void *arg)
{
    ((cluster_t *)arg)->has_reply = true;
}

static int send_input(void *arg)
{
    cluster_t *cluster = arg;
    const unsigned choice = cluster->selector & 15;
    if (choice < CAKE_COUNT_OF(methods))
        return call_method(cluster, methods[choice]);
    const cake__forward_request_t request = {
        .kind = (cake__forward_kind_t)(CAKE__FORWARD_WRITE + choice - CAKE_COUNT_OF(methods)),
        .body = cluster->bytes,
        .timeout_ms = TIMEOUT_MS,
        .preferred = 1,
        .read_level = (cluster->selector & 32) != 0 ? CAKE_QUORUM : CAKE_NONE};
    return cake__shard_forward(cluster->stores[1]->sharding->shards[cluster->selector >> 4 & 1], &request, on_forwarded,
                               cluster);
}

static bool has_reply(void *arg)
{
    return ((const cluster_t *)arg)->has_reply;
}

/* An input reaches thousands of edges, so libFuzzer's entropic schedule would take most of the time. The cluster keeps
 * memory between inputs, so the search for leaks after each input would be as costly. */
int LLVMFuzzerInitialize(int *argc, char ***argv)
{
    static char schedule[] = "-entropic=0", leaks[] = "-detect_leaks=0";
    static char **arguments;
    arguments = calloc((size_t)*argc + 3, sizeof *arguments);
    CAKE_ASSERT(arguments != NULL);
    memcpy(arguments, *argv, (size_t)*argc * sizeof *arguments);
    arguments[(*argc)++] = schedule;
    arguments[(*argc)++] = leaks;
    *argv = arguments;
    return 0;
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    static cluster_t cluster;
    if (size == 0)
        return 0;
    if (cluster.world == NULL)
        open_cluster(&cluster);
    cluster.selector = data[0];
    cluster.bytes = cake__slice(data + 1, size - 1);
    cluster.has_reply = false;
    if (cake__store_run(cluster.stores[1], send_input, &cluster) == 0)
        wait_until(&cluster, has_reply);
    if (++cluster.inputs == CLUSTER_INPUTS)
        close_cluster(&cluster);
    return 0;
}
