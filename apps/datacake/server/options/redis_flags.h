/* redis_flags.h: the settings of the Redis port, which server/redis.h reads from the flags. */
#ifndef DATACAKE_APP_SERVER_OPTIONS_REDIS_FLAGS_H
#define DATACAKE_APP_SERVER_OPTIONS_REDIS_FLAGS_H

#include <datacake/group.h>
#include <datacake/redis.h>
#include <datacake/registers.h>
#include <datacake/users.h>

#define REDIS_PREFIXES_MAX 16u

typedef struct redis_flags {
    const char *address;         /* NULL: none */
    const char *socket_path;     /* This is NULL if there is no Unix socket. */
    const char *cluster_address; /* This is NULL if there is no Cluster port. */
    unsigned socket_mode;        /* The value 0 lets the umask decide. */
    cake_redis_db_t dbs[CAKE_REDIS_DBS_MAX];
    size_t db_count;
    const char *overridden_db;  /* This value of --redis-db, or an option in it, is overridden. It may be NULL. */
    uint64_t client_memory_mib; /* The value 0 selects the default. */
    uint64_t script_timeout_ms, max_clients;
    uint64_t io_threads;
    bool has_default_threads; /* The flag --redis-io-threads is missing. */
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
    /* The cluster stores the modes of these databases. Every live node has checked them against its records, so they
     * override the record of a node that has started in the meantime. */
    uint32_t stored_dbs;
    bool keeps_groups; /* See KEEPS_GROUPS in setting_table.h. */
} redis_flags_t;

static inline bool redis_is_enabled(const redis_flags_t *flags)
{
    return flags->address != NULL || flags->cluster_address != NULL || flags->socket_path != NULL;
}

static inline bool redis_has_strong_keys(const redis_flags_t *flags)
{
    bool has_strong_keys = flags->prefix_count > 0;
    for (size_t i = 0; i < flags->db_count; i++)
        has_strong_keys |= flags->dbs[i].is_strong;
    return has_strong_keys;
}

#endif
