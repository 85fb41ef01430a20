#include "datadir/start.h"

#include "base/base.h"
#include "datadir/place.h"
#include "group/inventory/inventory.h"
#include "group/log/stored.h"
#include "node/node.h"
#include "node/start.h"

#include <stdio.h>

#include <datacake/segments.h>

static int open_store_backend(cake__start_t *start)
{
    start->step = CAKE__START_STORE_BACKEND;
    if (start->open_store != NULL)
        return start->open_store(&start->store_storage, start->arg);
    return start->directory == NULL
               ? cake_memory_open_with(start->store_memory, &start->store_storage)
               : cake__open_backend(start->backend, start->directory->store_path, &start->store_storage);
}

static int open_register_backend(cake__start_t *start)
{
    cake__backend_options_t backend = start->backend;
    backend.lanes = backend.lanes != 0; /* The registers use one lane. */
    start->step = CAKE__START_REGISTER_BACKEND;
    if (start->register_storage != NULL)
        return 0;
    return start->directory == NULL
               ? cake_memory_open_with(start->register_memory, &start->register_storage)
               : cake__open_register_backend(backend, start->directory->registers_path, &start->register_storage);
}

static int open_group_backends(cake__start_t *start)
{
    const char *dir = start->directory != NULL ? start->directory->path : NULL;
    start->step = CAKE__START_GROUP_BACKENDS;
    return start->groups.wal != NULL ? 0 : cake__open_group_backends(dir, start->backend.log, &start->groups);
}

static void close_group_backends(cake__start_t *start)
{
    cake_storage_close(start->groups.wal);
    cake_storage_close(start->groups.snapshots);
    start->groups.wal = start->groups.snapshots = NULL;
}

/* A node that does not open its groups blocks the inventory only if its disk may have a replica, which could be the
 * last one of its group. Files in an older format count as replicas, because opening them would migrate them. */
static void announce_closed_groups(cake__start_t *start)
{
    const char *dir = start->directory != NULL ? start->directory->path : NULL;
    bool may_have_replicas =
        dir != NULL && (cake__datadir_has(dir, CAKE__DATADIR_WAL) || cake__datadir_has(dir, CAKE__DATADIR_SNAPSHOTS));
    char wal[CAKE__DATADIR_PATH_MAX + 16];
    cake__census_withdraw(start->parts.node, may_have_replicas);
    if (!may_have_replicas)
        return;
    snprintf(wal, sizeof wal, "%s/" CAKE__DATADIR_WAL, dir);
    if (cake_segments_exist(wal) && cake__open_group_backends(dir, start->backend.log, &start->groups) == 0)
        may_have_replicas = cake__groups_may_be_stored(start->groups.wal, start->groups.snapshots);
    close_group_backends(start);
    cake__census_withdraw(start->parts.node, may_have_replicas);
    if (may_have_replicas)
        cake__log(start->backend.log, CAKE_LOG_WARN,
                  "this node starts without its Raft groups, but %s may have replicas of them; after a loss of the "
                  "registers, no group can be created until this node opens its groups or is removed",
                  dir);
}

/* Opening the data can take minutes. An inventory must not pass over the node in that time (inventory.h). */
static int announce_groups(cake__start_t *start)
{
    if (start->checks_groups)
        return cake_node_publish(start->parts.node, CAKE_GROUPS_PUBLISHED, "", 1);
    announce_closed_groups(start);
    return 0;
}

static int open_existing_backends(cake__start_t *start)
{
    const char *dir = start->directory->path;
    const int err = cake__datadir_has(dir, "registers") ? open_register_backend(start) : 0;
    return err == 0 && start->checks_groups && cake__datadir_has(dir, CAKE__DATADIR_WAL) ? open_group_backends(start)
                                                                                         : err;
}

/* A copy of a directory must not vote, because the original may have voted after the copy. */
static int find_place(cake__start_t *start, cake__start_step_t step, const char *name, uint64_t *number)
{
    char path[CAKE__DATADIR_PATH_MAX + 16];
    cake__place_t place = {0};
    start->step = step;
    *number = 0;
    if (start->directory == NULL)
        return 0;
    snprintf(path, sizeof path, "%s/%s", start->directory->path, name);
    const int err = cake__place_find(path, &place);
    if (err == 0 && step == CAKE__START_REGISTER_PLACE && place.marks.born_ns == 0 && place.marks.inode == 0)
        cake__log(start->backend.log, CAKE_LOG_INFO,
                  "on this file system, the node cannot tell %s from a copy of it; copy it only with datacake backup",
                  path);
    *number = place.number;
    return err;
}

/* The directory records its owner only after the store has checked the node ID of its data. */
static int open_store(cake__start_t *start)
{
    int err = start->store_storage == NULL ? open_store_backend(start) : 0;
    if (err != 0)
        return err;
    start->step = CAKE__START_STORE;
    err = cake_store_open(start->parts.node, start->store_storage, start->store, &start->parts.store);
    if (err != 0)
        return err;
    start->store_storage = NULL;
    start->step = CAKE__START_OWNER;
    return start->directory != NULL ? cake__datadir_own(start->directory) : 0;
}

static int open_registers(cake__start_t *start)
{
    int err = open_register_backend(start);
    if (err == 0 && start->on_registers != NULL) {
        start->step = CAKE__START_REGISTER_RECORDS;
        err = start->on_registers(start->register_storage, start->arg);
    }
    if (err != 0 || (err = find_place(start, CAKE__START_REGISTER_PLACE, "registers", &start->registers.place)) != 0)
        return err;
    start->step = CAKE__START_REGISTERS;
    start->registers.store = start->parts.store;
    err = cake_registers_open(start->parts.node, start->register_storage, &start->registers, &start->parts.registers);
    start->register_storage = err == 0 ? NULL : start->register_storage;
    return err;
}

/* A custom backend opens just before the store, so that a refused directory leaves the program's data untouched. */
int cake__start_node(cake__start_t *start)
{
    int err = start->open_store == NULL ? open_store_backend(start) : 0;
    if (err != 0)
        return err;
    start->step = CAKE__START_NODE;
    err = cake__node_start_with_log(&start->node, start->backend.log, &start->parts.node);
    if (err != 0)
        return err;
    start->parts.node->is_preparing = true;
    err = start->on_node != NULL ? start->on_node(start->arg) : 0;
    if (err == 0)
        err = announce_groups(start);
    if (err == 0 && start->directory != NULL)
        err = open_existing_backends(start);
    if (err != 0 || (err = open_store(start)) != 0)
        return err;
    const bool lacks_room = start->directory != NULL && !cake__datadir_has_room_for_registers(start->directory);
    if (!start->may_omit_registers || !lacks_room)
        return open_registers(start);
    if (start->checks_groups) /* The groups require the registers. */
        announce_closed_groups(start);
    return 0;
}

int cake__start_groups(cake__start_t *start)
{
    CAKE_ASSERT(start->parts.registers != NULL && start->parts.groups == NULL);
    start->groups.registers = start->parts.registers;
    if (start->groups.diverged_dir == NULL && start->directory != NULL)
        start->groups.diverged_dir = start->directory->diverged_path;
    int err = open_group_backends(start);
    if (err != 0 || (err = find_place(start, CAKE__START_GROUP_PLACE, CAKE__DATADIR_WAL, &start->groups.place)) != 0)
        return err;
    start->step = CAKE__START_GROUPS;
    err = cake_groups_open(start->parts.node, &start->groups, &start->parts.groups);
    if (err == 0)
        start->groups.wal = start->groups.snapshots = NULL;
    close_group_backends(start);
    return err;
}

void cake__start_end(cake__start_t *start)
{
    cake_storage_close(start->store_storage);
    cake_storage_close(start->register_storage);
    start->store_storage = start->register_storage = NULL;
    close_group_backends(start);
}
