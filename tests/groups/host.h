/* host.h runs a node with groups on SQLite, as a user's program would. Its state machine counts commands. */
#ifndef CAKE_TESTS_GROUPS_HOST_H
#define CAKE_TESTS_GROUPS_HOST_H

#include <stdatomic.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <unistd.h>

#include <datacake/group.h>
#include <datacake/segments.h>
#include <datacake/sqlite.h>

#include "base/wait_test.h"

/* A callback blocks at a barrier while the barrier is closed. */
typedef struct {
    atomic_bool is_closed;
    atomic_bool has_waiter;
} host_barrier_t;

typedef struct {
    cake_node_t *node;
    cake_storage_t *register_storage;
    cake_registers_t *registers;
    cake_groups_t *groups;
    host_barrier_t apply; /* This barrier affects only the group "slow apply". */
    host_barrier_t save;  /* This barrier affects only the group "slow save". */
} host_t;

typedef struct {
    uint64_t count;
    host_barrier_t *apply;
    host_barrier_t *save;
} tally_t;

typedef struct {
    char text[512];
} host_path_t;

static inline void pass_barrier(host_barrier_t *barrier)
{
    if (barrier == NULL || !barrier->is_closed)
        return;
    barrier->has_waiter = true;
    WAIT_UNTIL(!barrier->is_closed);
}

static inline int tally_copy(void *tally, void **copy)
{
    if ((*copy = malloc(sizeof(tally_t))) == NULL)
        return CAKE_ENOMEM;
    memcpy(*copy, tally, sizeof(tally_t));
    return 0;
}

static inline int tally_create(void *arg, const char *group, void **state)
{
    host_t *host = arg;
    tally_t tally = {.apply = strcmp(group, "slow apply") == 0 ? &host->apply : NULL,
                     .save = strcmp(group, "slow save") == 0 ? &host->save : NULL};
    return tally_copy(&tally, state);
}

static inline int tally_query(void *tally, cake_slice_t query, cake_output_t *result)
{
    return cake_output_write(result, &((tally_t *)tally)->count, sizeof(uint64_t));
}

static inline int tally_apply(void *state, const cake_entry_t *entry, cake_output_t *result)
{
    tally_t *tally = state;
    pass_barrier(tally->apply);
    return ++tally->count == entry->index ? 0 : CAKE_EINTERNAL;
}

static inline int tally_save(void *view, cake_output_t *snapshot)
{
    tally_t *tally = view;
    pass_barrier(tally->save);
    return cake_output_write(snapshot, &tally->count, sizeof tally->count);
}

static inline int tally_load(void *tally, cake_input_t *snapshot)
{
    return cake_input_read(snapshot, &((tally_t *)tally)->count, sizeof(uint64_t));
}

static inline void host_check(int err, const char *action)
{
    if (err == 0)
        return;
    fprintf(stderr, "cannot %s: %s\n", action, cake_strerror(err));
    exit(1);
}

static inline host_path_t host_path(const host_t *host, const char *prefix, const char *name)
{
    host_path_t path;
    snprintf(path.text, sizeof path.text, "%.400s/node-%u/%.20s", prefix, cake_node_id(host->node), name);
    return path;
}

/* The node keeps its data below the directory prefix, in the layout of a backup. seed may be NULL. */
static inline void host_start(host_t *host, uint16_t id, const char *cluster_id, const char *seed, const char *prefix)
{
    const cake_machine_t machine = {.size = sizeof machine,
                                    .kind = "tally",
                                    .arg = host,
                                    .create = tally_create,
                                    .destroy = free,
                                    .apply = tally_apply,
                                    .query = tally_query,
                                    .save = tally_save,
                                    .load = tally_load,
                                    .freeze = tally_copy,
                                    .release = free};
    const cake_machine_t *machines[] = {&machine};
    const cake_node_config_t config = {.size = sizeof config,
                                       .node_id = id,
                                       .listen_addr = "127.0.0.1:0",
                                       .seeds = &seed,
                                       .seed_count = seed != NULL,
                                       .cluster_id = cluster_id};
    const cake_registers_options_t manual = {.size = sizeof manual, .is_manual = true};
    cake_groups_options_t options = {.size = sizeof options,
                                     .machines = machines,
                                     .machine_count = 1,
                                     .timeout_ms = 120000,
                                     .snapshot_after_bytes = 4096};
    host_check(cake_node_start(&config, &host->node), "start the node");
    host_check(cake_sqlite_open(host_path(host, prefix, "registers").text, NULL, &host->register_storage),
               "open the storage of the registers");
    host_check(cake_segments_open(host_path(host, prefix, "wal").text, NULL, &options.wal), "open the write-ahead log");
    host_check(cake_segments_open(host_path(host, prefix, "snapshots").text, NULL, &options.snapshots),
               "open the snapshots");
    host_check(cake_registers_open(host->node, host->register_storage, &manual, &host->registers),
               "open the registers");
    options.registers = host->registers;
    host_check(cake_groups_open(host->node, &options, &host->groups), "open the groups");
}

static inline cake_group_t *host_group(host_t *host, const char *name)
{
    const cake_group_options_t options = {.size = sizeof options, .min_replicas = 3};
    cake_group_t *group;
    host_check(cake_group_open(host->groups, name, "tally", &options, &group), "open a group");
    return group;
}

#endif
