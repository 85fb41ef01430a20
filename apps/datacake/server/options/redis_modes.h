/* redis_modes.h has the databases and the strong prefixes with which the Redis port runs.
 *
 * The modes change while requests read them, so a struct never changes, and lives until the server stops. A server has
 * one struct for each distinct configuration with which it has run. */
#ifndef DATACAKE_APP_SERVER_OPTIONS_REDIS_MODES_H
#define DATACAKE_APP_SERVER_OPTIONS_REDIS_MODES_H

#include "server/options/redis_flags.h"

typedef struct redis_modes {
    cake_redis_db_t dbs[CAKE_REDIS_DBS_MAX]; /* The databases are in the order of the flags. */
    size_t db_count;
    uint32_t consistent_dbs; /* Bit N is set if database N is consistent. */
    const char *prefixes[REDIS_PREFIXES_MAX];
    size_t prefix_count;
    struct redis_modes *older;
    char strings[];
} redis_modes_t;

/* Returns the modes of the flags from the list, after adding them if necessary. Returns NULL if there is no memory. */
const redis_modes_t *redis_modes_keep(redis_modes_t **list, const redis_flags_t *flags);
void redis_modes_free(redis_modes_t *list);

/* Both functions return NULL if the port has no such database. */
const cake_redis_db_t *redis_modes_find(const redis_modes_t *modes, unsigned number);
const cake_redis_db_t *redis_modes_find_keyspace(const redis_modes_t *modes, const char *keyspace);

/* The database may be NULL. */
static inline bool redis_modes_is_consistent(const redis_modes_t *modes, const cake_redis_db_t *db)
{
    return db != NULL && (modes->consistent_dbs >> db->number & 1) != 0;
}

/* Returns "consistent", "strong", "cache" or "data". */
const char *redis_modes_name(const redis_modes_t *modes, const cake_redis_db_t *db);
bool redis_modes_has_strong_prefix(const redis_modes_t *modes, cake_slice_t key);

/* Returns whether the key begins with one of the prefixes. */
bool key_has_prefix(cake_slice_t key, const char *const *prefixes, size_t count);

/* Writes and returns the name of the keyspace that a database has without the option keyspace=. */
const char *redis_default_keyspace(unsigned db, char out[CAKE_KEYSPACE_NAME_MAX + 1]);

#endif
