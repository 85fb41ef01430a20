/* record.h keeps track of the modes in which a node has served its databases, so that no start hides keys silently.
 *
 * The files "consistent" and "strong" of the data directory list the databases whose keys are in that mode. The keys of
 * the modes data and cache need no file, because the store counts them. Version 0.3.0 had no file
 * "strong", and no file lists the keys under --redis-strong, so a node also looks into its copy of the registers. */
#ifndef DATACAKE_APP_CONVERSION_RECORD_H
#define DATACAKE_APP_CONVERSION_RECORD_H

#include "server/options/http_options.h"
#include "server/options/redis_flags.h"

/* A conversion calls this method on every node. The two bytes of the body are a mode_change_t and the database. */
#define RECORD_PATH "/datacake.server/record-mode"

typedef enum mode_change {
    CHANGE_FROM_STORE,     /* The database is now consistent, and was in mode data or cache. */
    CHANGE_FROM_REGISTERS, /* The database is now consistent, and was in mode strong. */
    CHANGE_TO_STORE,
    CHANGE_TO_REGISTERS,
    CHANGE_DELETING_SOURCE, /* The copy is verified, and the conversion is about to delete the original keys. */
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
} mode_record_t;

/* Looks for strong keys before the registers open their backend. Returns 0 or an error of the backend. */
int record_find_registers(mode_record_t *record, cake_storage_t *storage, const redis_flags_t *redis);

/* Logs the keys that the modes of this start hide, sets redis->held_dbs, and records the modes of the other databases.
 * dir is NULL if the data is in memory. Returns 0, or prints an error and returns the exit status. */
int record_start(const args_t *args, const char *dir, cake_store_t *store, const mode_record_t *record,
                 redis_flags_t *redis, const log_t *log);

/* Records a change on this node, and ends the node's hold of the database. Returns 0 or a CAKE_E code. */
int record_change(const http_options_t *node, mode_change_t change, unsigned db);

/* Returns the member "modes" of the node's report (server/admin/report.h). */
json_t *record_report(const http_options_t *node, bool is_converting);

#endif
