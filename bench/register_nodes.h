/* register_nodes.h: a three-node cluster with registers, for the benchmarks of registers and groups. */
#ifndef CAKE_BENCH_REGISTER_NODES_H
#define CAKE_BENCH_REGISTER_NODES_H

#include <string.h>

#include <datacake/lmdb.h>
#include <datacake/registers.h>
#include <datacake/segments.h>
#include <datacake/sqlite.h>

#include "bench.h"

/* Opens a storage backend. kind is "memory", "lmdb" or "sqlite". */
static inline cake_storage_t *open_storage(const char *kind, const char *dir)
{
    cake_storage_t *storage;
    check(strcmp(kind, "memory") == 0 ? cake_memory_open(&storage)
          : strcmp(kind, "lmdb") == 0 ? cake_lmdb_open(dir, NULL, &storage)
                                      : cake_sqlite_open(dir, NULL, &storage),
          "a storage");
    return storage;
}

/* Opens the log or the snapshots of groups as the server does: in segment files, unless kind is "memory". */
static inline cake_storage_t *open_group_storage(const char *kind, const char *dir)
{
    cake_storage_t *storage;
    check(strcmp(kind, "memory") == 0 ? cake_memory_open(&storage) : cake_segments_open(dir, NULL, &storage),
          "a storage");
    return storage;
}

/* Starts a node on a free port and opens its registers. seed may be NULL. */
static inline cake_node_t *start_node(const char *kind, const char *dir, uint16_t id, const char *seed,
                                      cake_registers_t **registers)
{
    cake_node_config_t config = {
        .size = sizeof config, .node_id = id, .listen_addr = "127.0.0.1:0", .seeds = &seed, .seed_count = seed != NULL};
    const cake_registers_options_t options = {.size = sizeof options, .is_manual = true};
    cake_node_t *node;
    check(cake_node_start(&config, &node), "a node");
    check(cake_registers_open(node, open_storage(kind, dir), &options, registers), "registers");
    return node;
}

/* Waits until nodes 1, 2 and 3 have published their registers, and makes these nodes the acceptors. */
static inline void form_acceptors(cake_node_t *node, cake_registers_t *registers)
{
    static const uint16_t ids[] = {1, 2, 3};
    const double end_s = seconds() + 60;
    int err;
    check(cake_node_wait_for(node, ids, 3, 60000), "the other nodes");
    while ((err = cake_registers_change(registers, ids, 3, NULL)) == CAKE_ENOTENOUGHNODES && seconds() < end_s)
        nanosleep(&(struct timespec){.tv_nsec = 10000000}, NULL);
    check(err, "the acceptors");
}

#endif
