/* start.h is the start sequence of a node, which the server and instances share:
 *
 *   backend of the store ─▶ node ─▶ existing backends of the registers and groups ─▶ store ─▶ registers ─▶ groups
 *
 * An operator erases a directory that the node refuses as damaged, so such a node must not have acknowledged anything.
 * The node is therefore *preparing* until its caller has opened the remaining parts, applied the settings, and called
 * cake__cluster_admit_peers. A preparing node gossips, so that a slow start causes no replacement. */
#ifndef CAKE_DATADIR_START_H
#define CAKE_DATADIR_START_H

#include <datacake/instance.h>

#include "datadir/backends.h"
#include "datadir/datadir.h"

typedef enum cake__start_step {
    CAKE__START_STORE_BACKEND,
    CAKE__START_NODE,
    CAKE__START_REGISTER_BACKEND,
    CAKE__START_GROUP_BACKENDS,
    CAKE__START_STORE,
    CAKE__START_OWNER, /* After a failure of this step, the directory has the message. */
    CAKE__START_REGISTER_RECORDS,
    CAKE__START_REGISTER_PLACE, /* After a failure of this step or of CAKE__START_GROUP_PLACE, errno has the cause. */
    CAKE__START_REGISTERS,
    CAKE__START_GROUP_PLACE,
    CAKE__START_GROUPS,
} cake__start_step_t;

typedef struct cake__start {
    /* The caller sets the members of this group. The sequence adds the backends, the places and the earlier parts. */
    cake__datadir_t *directory; /* The directory is open. If it is NULL, all data is in memory. */
    cake__backend_options_t backend;
    const cake_memory_options_t *store_memory, *register_memory; /* These options apply without a directory. */
    cake_node_config_t node;
    const cake_store_options_t *store;
    cake_registers_options_t registers;
    cake_groups_options_t groups;
    bool checks_groups;      /* The node will open its groups, so it announces them and checks their files. */
    bool may_omit_registers; /* On a nearly full disk, the node starts without registers. */
    /* Each callback may be NULL, and ends the start by returning an error. */
    int (*open_store)(cake_storage_t **storage, void *arg);
    int (*on_node)(void *arg);                               /* The node runs, but has no part yet. */
    int (*on_registers)(cake_storage_t *storage, void *arg); /* The store is open, and the registers are next. */
    void *arg;

    cake_instance_t parts;                            /* The caller closes these parts, even after an error. */
    cake__start_step_t step;                          /* This step has run last. */
    cake_storage_t *store_storage, *register_storage; /* The sequence owns a backend until its part has opened. */
} cake__start_t;

/* Runs the sequence up to the registers. */
int cake__start_node(cake__start_t *start);

/* Opens the groups, which a server can also do long after its start. A failed call can be repeated. */
int cake__start_groups(cake__start_t *start);

/* Closes the backends that no part has taken. */
void cake__start_end(cake__start_t *start);

#endif
