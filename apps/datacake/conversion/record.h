/* record.h keeps track of the modes in which a node has served its databases, so that no start hides keys silently.
 *
 * The files "consistent" and "strong" of the data directory list the databases whose keys are in that mode. The keys of
 * the modes data and cache need no file, because the store counts them. Version 0.3.0 had no file
 * "strong", and no file lists the keys under --redis-strong, so a node also looks into its copy of the registers.
 *
 * While `datacake config` makes a database consistent, the cluster's settings also store the old mode. Every node then
 * holds the database until the keys have arrived, even if that node has none of them. */
#ifndef DATACAKE_APP_CONVERSION_RECORD_H
#define DATACAKE_APP_CONVERSION_RECORD_H

#include "server/options/http_options.h"
#include "server/options/redis_flags.h"

/* A conversion calls this method on every node. The two bytes of the body are a mode_change_t and the database. */
#define RECORD_PATH "/datacake.server/record-mode"

/* While the settings store this value, the databases in the modes data and cache are held, so that no client writes a
 * key whose prefix is about to change (prefixes.h). */
#define CHECKS_PREFIXES "checks-prefixes"

typedef enum mode_change {
    CHANGE_FROM_STORE,     /* The database is now consistent, and was in mode data or cache. */
    CHANGE_FROM_REGISTERS, /* The database is now consistent, and was in mode strong. */
    CHANGE_TO_STORE,
    CHANGE_TO_REGISTERS,
    CHANGE_DELETING_SOURCE, /* The copy is verified, and the conversion is about to delete the original keys. */
    CHANGE_OPEN_SHARDS,     /* The node opens its replica port (private_port.h). Version 0.4.0 rejects this change. */
    CHANGE_CLOSE_SHARDS,    /* The node closes that port. */
    CHANGE_COUNT
} mode_change_t;

/* A server has one such struct, which starts as zeros. */
typedef struct mode_record {
    /* Bit N is set if the keyspace of the consistent database N had registers at the start, and if some of those were
     * under a --redis-strong prefix. */
    uint32_t with_registers, with_prefixed_registers;
    /* This member counts CHANGE_DELETING_SOURCE. A backup copies the modes one after the other, so the moved keys can
     * be missing from both copies if the number changes meanwhile. */
    atomic_uint deletions;
    /* Bit N is set while the settings store data, or strong, as the old mode of database N. */
    _Atomic uint32_t stored_data, stored_strong;
    atomic_bool checks_prefixes;
    cake_redis_t *_Atomic replica_port; /* The pointer is NULL unless private_port.h has opened that port. */
    /* The change of a mode that runs on this node reports its progress in these members. Otherwise they are 0. */
    _Atomic uint64_t copied_keys;
    _Atomic uint32_t returning_buckets;
} mode_record_t;

/* Looks for strong keys before the registers open their backend. Returns 0 or an error of the backend. */
int record_find_registers(mode_record_t *record, cake_storage_t *storage, const redis_flags_t *redis);

/* Adds the old mode of a database to the stored values, or removes it if `mode` is NULL. Returns false if there is no
 * memory. */
bool record_store_mode(json_t *values, unsigned db, const char *mode);
void record_read_stored_modes(mode_record_t *record, const json_t *values);
/* Returns the old mode that the settings store, or NULL. */
const char *record_stored_mode(const mode_record_t *record, unsigned db);
/* Returns the mode whose keys the database is waiting for, or NULL. */
const char *record_awaited_mode(const http_options_t *node, unsigned db);
/* Ends the hold of each database in `dbs` whose old mode the new values no longer store. A node that has joined during
 * a conversion may have missed its last step. Returns 0 or a CAKE_E code. */
int record_release_converted(const http_options_t *node, const json_t *values, uint32_t dbs);

/* Forgets the strong databases that the new modes lack. Only an empty database can be removed from a running node.
 * Returns 0 or a CAKE_E code. */
int record_removals(const http_options_t *node, const redis_modes_t *next);

/* Logs the keys that the modes of this start hide, sets redis->held_dbs, and records the modes of the other databases.
 * dir is NULL if the data is in memory. Returns 0, or prints an error and returns the exit status. */
int record_start(const args_t *args, const char *dir, cake_store_t *store, const mode_record_t *record,
                 redis_flags_t *redis, const log_t *log);

/* Records a change on this node, and ends the node's hold of the database. Returns 0 or a CAKE_E code. */
int record_change(const http_options_t *node, mode_change_t change, unsigned db);

/* Returns the member "modes" of the node's report (server/admin/report.h). */
json_t *record_report(const http_options_t *node, bool is_converting);

#endif
