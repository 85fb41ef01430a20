/* This target opens a state of a shard service with a damaged position, and also reads its input as a request.
 *
 *     input   selector u8, damage (simulation.h)
 *
 * Bit 0 of the selector chooses the keyspace. With bit 1, the service lists its keys. */
#include "shard_cluster.h"
#include "store/services/services.h"

#define SERVICE_NS (UINT64_C(20) * CAKE_NS_PER_MS)

/* All shards share one position, so most of them also get the position of another shard. */
static int open_state(void *position, uint32_t shard, void **state, cake_shard_output_t *out)
{
    const cake_slice_t bytes = cake__buf_slice(position);
    *state = position;
    return cake_shard_write(out, bytes.data, bytes.len);
}

static int apply(void *state, const cake_change_t *const *changes, size_t count, cake_slice_t position,
                 cake_shard_output_t *out)
{
    cake__buf_clear(state);
    cake__put_bytes(state, position.data, position.len);
    return 0;
}

static int write_nothing(void *state, cake_slice_t input, cake_shard_output_t *out)
{
    return 0;
}

static void run_service(cluster_t *cluster, const cake_shard_service_t *service)
{
    int err = cake_shard_service_add(cluster->stores[1], service);
    cake__world_run_for(cluster->world, SERVICE_NS);
    err = err != 0 ? err : cake_shard_service_remove(cluster->stores[1], service->keyspace, service->name);
    CAKE_ASSERT(err == 0);
}

static void run(cluster_t *cluster)
{
    cake__buf_t position = {.alloc = &cake__libc_alloc};
    const cake_shard_service_t service = {.size = sizeof service,
                                          .name = "s",
                                          .keyspace = (cluster->selector & 1) != 0 ? WHOLE_KEYSPACE : KEYSPACE,
                                          .threads = 1,
                                          .open = open_state,
                                          .apply = apply,
                                          .query = write_nothing,
                                          .keys = (cluster->selector & 2) != 0 ? write_nothing : NULL,
                                          .arg = &position};
    damage_t damage = read_damage(cluster->bytes);
    const int err = cake_store_put(cluster->stores[1], service.keyspace, cake_key_str("a"), "1", 1, CAKE_ALL);
    CAKE_ASSERT(err == 0);
    run_service(cluster, &service);
    CAKE_ASSERT(position.len > 0);
    damage.skips = 0;
    apply_damage(&damage, &position);
    run_service(cluster, &service);
    cake__buf_free(&position);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    cake__reader_t reader = cake__reader(data, size);
    cake__service_request_t request;
    if (cake__service_request_decode(&reader, &request) == 0)
        CAKE_ASSERT(((const char *)request.body.data)[request.body.len] == '\0');
    return run_in_cluster(data, size, run);
}
