/* reader.h reads the keys of a database in any mode, in pages and chunks of bounded size. */
#ifndef DATACAKE_APP_CONVERSION_READER_H
#define DATACAKE_APP_CONVERSION_READER_H

#include "conversion/port.h"
#include "redis_client/fingerprint.h"
#include "server/options/redis_modes.h"

#include <datacake/registers.h>

typedef struct stored_key {
    cake_slice_t name;
    bool exists; /* read_values skips a key for which this member is false. */
    cake_rdb_type_t type;
    uint64_t length;           /* This is the number of bytes of a string, or of elements of a collection. */
    uint64_t bytes;            /* read_values sets this estimate of the size of the value. */
    fingerprint_t fingerprint; /* probe_keys sets the expiry time, and read_values adds the value. */
} stored_key_t;

/* The keys of a database are those that SCAN returns, and the registers that have one of the prefixes. */
typedef struct key_source {
    port_t *port;
    bool can_scan;
    cake_registers_t *registers;
    const char *keyspace;
    const char *const *prefixes;
    size_t prefix_count;
} key_source_t;

/* A mode keeps its keys in one of these storages. A database that does not exist has STORAGE_NONE. */
typedef enum key_storage {
    STORAGE_NONE,
    STORAGE_STORE,     /* The modes data and cache use a keyspace of the store, and registers for strong prefixes. */
    STORAGE_REGISTERS, /* The mode strong uses only registers. */
    STORAGE_DATASET    /* The mode consistent uses the replicated state of a Raft group. */
} key_storage_t;

/* The database may be NULL. */
key_storage_t running_storage(const redis_modes_t *modes, const cake_redis_db_t *db);

/* Describes the keys that the port reaches in a storage. Only the strong prefixes of the modes are used. */
key_source_t source_in_storage(key_storage_t storage, const char *keyspace, const redis_modes_t *modes,
                               cake_registers_t *registers, port_t *port);

/* Describes the keys of the port's database, which must be among the modes. */
key_source_t running_source(const redis_modes_t *modes, cake_registers_t *registers, port_t *port);

/* Receives keys of which only the names are set. The result false ends the walk. */
typedef bool (*key_page_fn)(void *arg, stored_key_t *keys, size_t count);

/* Receives a string, or an array with the next elements in the format of LRANGE, SMEMBERS, HGETALL or ZRANGE
 * WITHSCORES. The elements of a hash or a set can repeat. The chunk is NULL after the last elements of the key. The
 * result false ends the read. */
typedef bool (*chunk_fn)(void *arg, stored_key_t *key, const redisReply *chunk);

/* Visits every key at least once. Returns false after a problem, or if `visit` has returned false. */
bool walk_keys(const key_source_t *source, key_page_fn visit, void *arg);

/* Sets all members of the keys from their names, except for the size and the value in the fingerprint. */
bool probe_keys(port_t *port, stored_key_t *keys, size_t count);

/* Reads the values of probed keys, except for streams. `visit` may be NULL. */
bool read_values(port_t *port, stored_key_t *keys, size_t count, chunk_fn visit, void *arg);

/* Returns the number of replies that one element of the type has in a chunk. */
static inline size_t element_width(cake_rdb_type_t type)
{
    return type == CAKE_RDB_HASH || type == CAKE_RDB_ZSET ? 2 : 1;
}

#endif
