/* groups.h opens the Raft groups of a server that has consistent Redis databases. Other servers host no groups. */
#ifndef DATACAKE_APP_GROUPS_H
#define DATACAKE_APP_GROUPS_H

#include <datacake/group.h>

#include "command.h"
#include "common/log.h"
#include "server/redis.h"

/* This struct holds the parts of a server that the groups depend on. */
typedef struct groups_setup {
    const args_t *args;
    log_t *log;
    /* The storage backends log through this hook, which must outlive them. */
    const cake_log_t *hook;
    cake_node_t *node;
    const char *machine_name;
    /* This is NULL if the node has no registers. */
    cake_registers_t *registers;
    /* This struct has the backends from groups_open_storages until groups_open takes them. */
    cake_groups_options_t *storages;
    /* This is the data directory, or NULL to keep the log and the snapshots in memory. */
    const char *dir;
    /* A replica that differs keeps its data here, unless dir is NULL. The string must outlive the groups. */
    const char *diverged_dir;
    /* Without a Redis port, the server only hands the restored groups of programs over to those programs. */
    bool has_redis_port;
    /* One of the databases of that port is consistent. */
    bool has_databases;
} groups_setup_t;

/* Compares the modes of the databases with those of earlier starts in dir (see conversion/record.h).
 * Returns 0, or prints an error and returns the exit status. */
int groups_check_modes(const args_t *args, const char *dir, const redis_flags_t *redis, const log_t *log);

/* Opens the backends of the groups, unless they are open. Returns 0, or prints an error and returns the exit status. */
int groups_open_storages(const groups_setup_t *setup);

/* Opens the groups, and logs what is durable. Returns 0, or prints an error and returns the exit status. */
int groups_open(const groups_setup_t *setup, cake_groups_t **groups);

#endif
