/* query.h sends the requests whose failure a command reports in its own words, and reads common responses. */
#ifndef DATACAKE_APP_CLIENT_QUERY_H
#define DATACAKE_APP_CLIENT_QUERY_H

#include "client/client.h"

#define QUERY_WHY_MAX 512u
#define FENCES_PATH   "/cluster/load/databases" /* This route reads and changes the load fences of the databases. */

/* Sends a request without a body. Returns 0 if the response has status 200. Otherwise, the function explains the
 * failure in `why`, and returns an exit status. Call response_free in any case. */
int query_send(client_t *client, const char *method, const char *path, response_t *response, char why[QUERY_WHY_MAX]);

/* Works like query_send for the node of --http, and stores the response, which the caller releases. Returns
 * EXIT_NOT_FOUND if the node is too old to have the route. */
int query_json(const args_t *args, const char *method, const char *path, json_t **root, char why[QUERY_WHY_MAX]);

/* Stores the mask of the databases that are waiting for `datacake restore --shards`. Fails like query_send. */
int query_waiting_dbs(const args_t *args, uint32_t *dbs, char why[QUERY_WHY_MAX]);

/* Returns a setting from the response to GET /cluster/settings, or NULL. */
const json_t *query_find_setting(const json_t *response, const char *name);

/* Returns the group of a shard of GET /cluster/shards among the groups of GET /groups, or NULL. */
const json_t *query_find_shard_group(const json_t *groups, const json_t *shard);

#endif
