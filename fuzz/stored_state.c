/* This target starts a simulated node from storage backends that return one damaged record. The start may fail.
 *
 *     input   backend u8, number of records to skip u8, damage (simulation.h)
 *
 * The first start fills the backends. They ignore all later writes, so every input finds the same records. */
#include <datacake/group.h>
#include <datacake/registers.h>
#include <datacake/store.h>

#include "sim/env/simenv.h"
#include "simulation.h"

#define FILL_NS (UINT64_C(15000) * CAKE_NS_PER_MS)

enum { STORE, REGISTERS, WAL, SNAPSHOTS, BACKENDS };

static cake_storage_t *backends[BACKENDS];
static cake_storage_ops_t real_ops, ops;
static const cake_storage_t *damaged_backend;
static damage_t damage;

/* ---- The backends ------------------------------------------------------------------------------------------------ */

typedef struct {
    cake_meta_fn on_meta;
    cake_row_fn on_row;
    void *arg;
} visit_t;

static cake__buf_t copy_with_damage(cake_slice_t value)
{
    cake__buf_t copy = {.alloc = &cake__libc_alloc};
    cake__put_bytes(&copy, value.data, value.len);
    apply_damage(&damage, &copy);
    return copy;
}

static int pass_meta(void *arg, cake_slice_t name, cake_slice_t value)
{
    const visit_t *visit = arg;
    cake__buf_t copy = copy_with_damage(value);
    const int err = visit->on_meta(visit->arg, name, cake__buf_slice(&copy));
    cake__buf_free(&copy);
    return err;
}

static int pass_row(void *arg, const cake_row_t *original)
{
    const visit_t *visit = arg;
    cake__buf_t copy = copy_with_damage(original->value);
    cake_row_t row = *original;
    row.value = cake__buf_slice(&copy);
    const int err = visit->on_row(visit->arg, &row);
    cake__buf_free(&copy);
    return err;
}

static int read_metas(cake_storage_t *storage, unsigned lane, cake_slice_t prefix, cake_meta_fn fn, void *arg)
{
    if (storage != damaged_backend)
        return real_ops.metas(storage, lane, prefix, fn, arg);
    return real_ops.metas(storage, lane, prefix, pass_meta, &(visit_t){.on_meta = fn, .arg = arg});
}

static int scan(cake_storage_t *storage, cake_slice_t keyspace, const cake_scan_t *range, cake_row_fn fn, void *arg)
{
    if (storage != damaged_backend)
        return real_ops.scan(storage, keyspace, range, fn, arg);
    return real_ops.scan(storage, keyspace, range, pass_row, &(visit_t){.on_row = fn, .arg = arg});
}

static int ignore_write(cake_storage_t *storage, const cake_batch_t *batch)
{
    return 0;
}

static void keep_open(cake_storage_t *storage)
{
}

static void open_backends(void)
{
    for (size_t i = 0; i < BACKENDS; i++) {
        const int err = cake_memory_open(&backends[i]);
        CAKE_ASSERT(err == 0);
        real_ops = *backends[i]->ops;
        backends[i]->ops = &ops;
    }
    ops = real_ops;
    ops.metas = read_metas;
    ops.scan = scan;
    ops.close = keep_open;
}

/* ---- The node ---------------------------------------------------------------------------------------------------- */

static void fill(cake__world_t *world, cake_store_t *store, cake_registers_t *registers, cake_groups_t *groups)
{
    static const cake_redis_db_t db = {.number = 0, .keyspace = "consistent"};
    const cake_redis_options_t options = {
        .size = sizeof options, .dbs = &db, .db_count = 1, .groups = groups, .consistent_dbs = 1};
    cake_redis_t *port = NULL;
    bool is_done = false;
    int err = cake_redis_open(store, &options, &port);
    cake__world_run_for(world, FILL_NS);
    err = err != 0 ? err : cake_store_put(store, "ks", cake_key_str("a"), "1", 1, CAKE_NONE);
    err = err != 0 ? err : cake_store_del(store, "ks", cake_key_str("b"), CAKE_NONE);
    err = err != 0 ? err : cake_register_put(registers, "ks", cake_key_str("a"), "1", 1, NULL);
    err = err != 0 ? err : start_commands(port, 0, cake__slice_str("SET a 1\n"), &is_done);
    cake__world_run_for(world, FILL_NS);
    CAKE_ASSERT(err == 0 && is_done);
}

static void run_node(bool is_first)
{
    const cake_machine_t *machine = cake_redis_machine();
    cake_registers_options_t of_registers = CAKE_REGISTERS_OPTIONS_INIT;
    cake_groups_options_t of_groups = {.size = sizeof of_groups,
                                       .wal = backends[WAL],
                                       .snapshots = backends[SNAPSHOTS],
                                       .machines = &machine,
                                       .machine_count = 1};
    cake_node_config_t config = CAKE_NODE_CONFIG_INIT;
    cake__world_t *world;
    cake_node_t *node;
    cake_groups_t *groups;
    cake__heap_stats_t heap;
    int err = cake__world_new(&(cake__world_options_t){.seed = 1}, &world);
    CAKE_ASSERT(err == 0);
    config.env = cake__host_env(cake__world_add_host(world));
    config.node_id = 1;
    config.listen_addr = "10.0.0.1:7000";
    err = cake_node_start(&config, &node);
    CAKE_ASSERT(err == 0);

    err = cake_store_open(node, backends[STORE], NULL, &of_registers.store);
    err = err != 0 ? err : cake_registers_open(node, backends[REGISTERS], &of_registers, &of_groups.registers);
    err = err != 0 ? err : cake_groups_open(node, &of_groups, &groups);
    CAKE_ASSERT(err == 0 || (!is_first && !damage.is_pending));
    if (is_first)
        fill(world, of_registers.store, of_groups.registers, groups);

    err = cake_node_stop(node);
    cake__host_heap_stats(cake__world_host(world, 1), &heap);
    CAKE_ASSERT(err == 0 && heap.live_blocks == 0);
    cake__world_free(world);
}

int LLVMFuzzerTestOneInput(const uint8_t *data, size_t size)
{
    if (backends[STORE] == NULL) {
        open_backends();
        run_node(true);
        ops.write = ignore_write;
    }
    if (size < 2)
        return 0;
    damaged_backend = backends[data[0] % BACKENDS];
    damage = read_damage(cake__slice(data + 2, size - 2));
    damage.skips = data[1];
    run_node(false);
    return 0;
}
