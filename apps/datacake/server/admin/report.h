/* report.h describes the local node for a diagnosis. A report is JSON, also between nodes, so a later version can add
 * members. A member that does not apply to the node is missing.
 *
 *   {"findings": [the node's findings from cake_cluster_health, with "group" and "is_local"],
 *    "configuration": see configuration.h,
 *    "store": {"error": a CAKE_E code or 0, "why": "...", "replicas": 3, "replicas_down": 0},
 *    "lag_ms": {"2": 0, "3": 17000},
 *    "resources": {"disk_free_bytes", "disk_total_bytes", "memory_bytes", "memory_limit_bytes", "open_files",
 *                  "max_files", "damaged_documents"},
 *    "quotas": {"--max-connections": {"used": 3, "limit": 1024}, ...},
 *    "certificates": {"--http-cert": the seconds until it expires},
 *    "registers": {"why": "..." if they are unavailable, "acceptors": 3, "down": [3], "failure_tolerance": 0},
 *                 or {"is_disabled": true},
 *    "groups": {"datacake.redis": {"leader": 1, "term": 2, "error": a CAKE_E code or 0, "why": "..." unless 0,
 *                                  "is_split": false,
 *                                  "members": [{"id": 1, "is_voter": true, "is_reachable": true, "lag": 0}]}},
 *    "group_host": {"has_diverged": false},
 *    "redis": {"is_leaderless": false, "rejects_databases": false},
 *    "backups": {"interval_s": 86400, "age_s": the age of the latest complete scheduled backup,
 *                "has_failed": whether an attempt of this node has failed since then},
 *    "settings": {"overridden": [names], "is_rotating": false, "has_problem": false},
 *    "modes": {"other_dbs": the mask of the databases that are not consistent, "is_converting": false,
 *              "checks_prefixes": whether a change of the strong prefixes has closed databases,
 *              "hidden": [{"db": 0, "mode": "data", "advice": "...", "is_held": true}]}}
 *
 * A program that embeds the library sends no "modes".
 * Version 0.3.0 sends no findings, and derives its own from "store", "registers", "groups" and "redis". */
#ifndef DATACAKE_APP_SERVER_ADMIN_REPORT_H
#define DATACAKE_APP_SERVER_ADMIN_REPORT_H

#include "server/http/http.h"

/* Other nodes request a report by calling this path without a body. */
#define REPORT_PATH "/datacake.server/report"
/* Other nodes start and read a shard check through this path (admin/shard_check.h). */
#define SHARD_CHECK_PATH "/datacake.server/shard-check"

/* Other nodes check a change of the settings through this path (admin/settings_change.h). */
#define SETTINGS_CHECK_PATH "/datacake.server/settings-check"

/* A function of this type returns the response to a call, or NULL if the process is out of memory. `body` is NULL if
 * the call has no body. The caller must be inside http_enter. */
typedef json_t *(*report_fn)(http_t *http, const json_t *body);

/* Returns the report, and ignores the body. */
json_t *report_create(http_t *http, const json_t *body);

/* Starts to serve reports to other nodes. Returns the result of cake_node_add_service. */
int report_service_start(http_t *http);

/* Stops serving reports, and waits for the calls in progress. Call it before http_stop. http may be NULL. */
void report_service_stop(http_t *http);

#endif
