/* record.h keeps track of the modes in which a node has served its databases, so that no start hides keys silently.
 *
 * The files "consistent" and "strong" of the data directory list the databases whose keys are in that mode. The keys of
 * the modes data and cache need no file, because the store counts them. */
#ifndef DATACAKE_APP_CONVERSION_RECORD_H
#define DATACAKE_APP_CONVERSION_RECORD_H

#include "server/http/http.h"
#include "server/redis.h"

/* A conversion calls this method on every node. The two bytes of the body are a mode_change_t and the database. */
#define RECORD_PATH "/datacake.server/record-mode"

typedef enum mode_change {
    CHANGE_FROM_STORE,     /* The database is now consistent, and was in mode data or cache. */
    CHANGE_FROM_REGISTERS, /* The database is now consistent, and was in mode strong. */
    CHANGE_TO_STORE,
    CHANGE_TO_REGISTERS,
    CHANGE_COUNT
} mode_change_t;

/* Logs the keys that the modes of this start hide, sets redis->held_dbs, and records the modes of the other databases.
 * dir is NULL if the data is in memory. Returns 0, or prints an error and returns the exit status. */
int record_start(const args_t *args, const char *dir, cake_store_t *store, redis_flags_t *redis, const log_t *log);

/* Records a change on this node, and ends the node's hold of the database. Returns 0 or a CAKE_E code. */
int record_change(const http_options_t *node, mode_change_t change, unsigned db);

/* Returns the member "modes" of the node's report (diagnosis/report.h). */
json_t *record_report(const http_options_t *node, bool is_converting);

#endif
