/* datacake/redis.h: a store for the clients that people have for Redis: strings, numbers, hashes, sets and lists, on
 * every node at the same time (docs/redis.md).
 *
 *   const cake_redis_db_t dbs[] = {{.number = 0, .keyspace = "web"}, {.number = 1, .keyspace = "page", .is_cache = 1}};
 *   cake_redis_options_t options = CAKE_REDIS_OPTIONS_INIT;
 *   options.dbs = dbs;
 *   options.db_count = 2;
 *   err = cake_redis_open(store, &options, &redis);
 *
 * It ends with its node. Who closes the store or the registers alone has to close this first. */
#ifndef DATACAKE_REDIS_H
#define DATACAKE_REDIS_H

#include <datacake/registers.h>
#include <datacake/store.h>
#include <datacake/users.h>

#ifdef __cplusplus
extern "C" {
#endif

typedef struct cake_redis cake_redis_t;

/* What clients select by its number. In a cache this node alone decides what only one client may win (SET NX, SPOP); in
 * a strong one a majority does; in others such commands are refused, since two nodes could both say yes. */
typedef struct cake_redis_db {
    unsigned number; /* below CAKE_REDIS_DBS_MAX */
    const char *keyspace;
    bool is_cache;
    cake_consistency_t level; /* that a write has reached when it is answered */
    bool is_strong;           /* its keys are the registers of that keyspace. It is no cache, and has no level */
} cake_redis_db_t;

#define CAKE_REDIS_DBS_MAX 16u

/* Of the process, for INFO. */
typedef struct cake_redis_usage {
    uint64_t resident_bytes; /* 0: unknown */
    uint64_t user_us, system_us;
} cake_redis_usage_t;

typedef struct cake_redis_options {
    size_t size;
    const char *listen_addr; /* (127.0.0.1:6379) port 0: any. */
    const cake_redis_db_t *dbs;
    size_t db_count;
    uint32_t max_clients; /* (10,000) */
    /* Who may do what; retained. NULL: whoever connects may do anything. Then listen_addr has to be one of this machine
     * only, unless trusts_network. */
    cake_users_t *users;
    bool trusts_network;
    const char *cert_file, *key_file;       /* PEM; with them, clients have to speak TLS 1.3 */
    const char *events;                     /* notify-keyspace-events, to begin with; NULL: none */
    void (*usage)(cake_redis_usage_t *out); /* on any thread of the node; NULL: INFO leaves that out */
    cake_registers_t *registers;            /* the node's; needed for strong keys */
    const char *const *strong_prefixes;     /* keys that begin with one are strong in every database */
    size_t strong_prefix_count;
} cake_redis_options_t;

#define CAKE_REDIS_OPTIONS_INIT CAKE_SIZED(cake_redis_options_t)

/* CAKE_EADDRINUSE; CAKE_EDUPLICATE: this node has one already; CAKE_ENOTFOUND, CAKE_EPARSE: the files of TLS */
CAKE_API int cake_redis_open(cake_store_t *store, const cake_redis_options_t *options, cake_redis_t **redis);
CAKE_API void cake_redis_addr(const cake_redis_t *redis, cake_addr_t *out); /* where it listens */
CAKE_API int cake_redis_close(cake_redis_t *redis);                         /* not needed before cake_node_stop */

/* Connections go on with their users' new rights. Those end whose user is gone or has another password. */
CAKE_API int cake_redis_set_users(cake_redis_t *redis, cake_users_t *users);
/* For new connections. After an error the certificate stays as it is. CAKE_EINVAL: it was opened without TLS. */
CAKE_API int cake_redis_reload_tls(cake_redis_t *redis, const char *cert_file, const char *key_file);

#ifdef __cplusplus
}
#endif

#endif
