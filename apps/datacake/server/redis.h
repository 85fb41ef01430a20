/* redis.h: --redis and its flags: for clients of Redis. */
#ifndef DATACAKE_APP_REDIS_H
#define DATACAKE_APP_REDIS_H

#include <datacake/group.h>
#include <datacake/redis.h>
#include <datacake/registers.h>
#include <datacake/users.h>

#include "command.h"
#include "common/text.h"
#include "server/log.h"

#define REDIS_PREFIXES_MAX 16u

typedef struct redis_flags {
    const char *address;         /* NULL: none */
    const char *socket_path;     /* This is NULL if there is no Unix socket. */
    const char *cluster_address; /* This is NULL if there is no Cluster port. */
    unsigned socket_mode;        /* The value 0 lets the umask decide. */
    cake_redis_db_t dbs[CAKE_REDIS_DBS_MAX];
    size_t db_count;
    uint64_t client_memory_mib, script_timeout_ms; /* The value 0 selects the default. */
    uint64_t max_clients;
    uint64_t io_threads;
    char keyspaces[CAKE_REDIS_DBS_MAX][CAKE_KEYSPACE_NAME_MAX + 1];
    const char *prefixes[REDIS_PREFIXES_MAX + 1]; /* of strong keys */
    size_t prefix_count;
    uint32_t consistent_dbs;                       /* Bit N is set if database N is consistent. */
    uint32_t sharded_dbs;                          /* Bit N is set if database N has the option "sharded". */
    uint64_t replicas;                             /* The value 0 selects the default. */
    uint64_t max_memory_mib;                       /* The value 0 means no limit. */
    const char *max_memory_policy;                 /* NULL selects the default. */
    cake_groups_t *groups;                         /* The groups are open only if a database is consistent. */
    cake_registers_t *registers;                   /* borrowed; NULL: none */
    cake_users_t *users;                           /* borrowed; NULL: none */
    cake_redis_t *redis;                           /* once it is open */
    char open_cluster_address[CAKE_ADDR_TEXT_MAX]; /* The open Cluster port listens on this address. */
    uint64_t max_string_mib;
    bool trusts_network; /* The port may listen on any address without users. */
    uint32_t held_dbs;   /* Bit N is set if database N awaits `datacake convert` (conversion/record.h). */
} redis_flags_t;

static inline bool redis_is_enabled(const redis_flags_t *flags)
{
    return flags->address != NULL || flags->cluster_address != NULL || flags->socket_path != NULL;
}

/* 0, or EXIT_USAGE, and then it has said why. */
int redis_read(const args_t *args, redis_flags_t *out);
/* Fails if another process listens on the Unix socket, so that the node exits before it writes to its data directory or
 * joins a cluster. Returns 0 or the exit status. */
int redis_check_socket_is_free(const args_t *args, const redis_flags_t *flags);
/* 0, or the exit status. address: where it listens, for people */
int redis_open(const args_t *args, redis_flags_t *flags, cake_store_t *store, log_t *log,
               char address[CAKE_ADDR_TEXT_MAX]);
/* On SIGHUP, when flags->users may be others. Returns true if the port has reloaded its certificate. */
bool redis_reload(const args_t *args, redis_flags_t *flags, const log_t *log);
/* Returns how many file descriptors the Redis port needs for max_clients. */
uint64_t redis_count_files(const redis_flags_t *flags);
/* Lowers max_clients to this number of file descriptors if necessary. Returns how many the Redis port may use. */
uint64_t redis_limit_clients(redis_flags_t *flags, uint64_t files, const log_t *log);

#endif
