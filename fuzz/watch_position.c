/* This target resumes a watch of shard_cluster.h from a damaged position. Clients keep such positions, and can send any
 * bytes instead.
 *
 *     input   selector u8, damage (simulation.h)
 *
 * Bit 0 of the selector chooses the keyspace. With bit 1, the position is taken while changes are still missing. */
#include "shard_cluster.h"

#define WATCH_NS (UINT64_C(2) * CAKE_NS_PER_MS)

static void on_change(void *arg, const cake_change_t *change)
{
}

static void run(cluster_t *cluster)
{
    cake_watch_options_t options = {.size = sizeof options,
                                    .keyspace = (cluster->selector & 1) != 0 ? WHOLE_KEYSPACE : KEYSPACE};
    cake__buf_t damaged = {.alloc = &cake__libc_alloc};
    damage_t damage = read_damage(cluster->bytes);
    cake_position_t position = {0};
    cake_watch_t *watch;
    int err = cake_store_put(cluster->stores[1], options.keyspace, cake_key_str("a"), "1", 1, CAKE_NONE);
    err = err != 0 ? err : cake_store_watch_from(cluster->stores[1], &options, on_change, NULL, &watch);
    CAKE_ASSERT(err == 0);
    if ((cluster->selector & 2) == 0)
        cake__world_run_for(cluster->world, WATCH_NS);
    err = cake_watch_position(watch, &position);
    CAKE_ASSERT(err == 0);
    cake_watch_stop(watch);

    cake__put_bytes(&damaged, position.data, position.len);
    damage.skips = 0;
    apply_damage(&damage, &damaged);
    options.position = cake__buf_slice(&damaged);
    if (cake_store_watch_from(cluster->stores[1], &options, on_change, NULL, &watch) == 0) {
        cake__world_run_for(cluster->world, WATCH_NS);
        cake_watch_stop(watch);
    }
    cake_position_free(&position);
    cake__buf_free(&damaged);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    return run_in_cluster(data, size, run);
}
