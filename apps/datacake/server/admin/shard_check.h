/* admin/shard_check.h serves /cluster/shards/check, which runs a shard check on all nodes and adds up their results. */
#ifndef DATACAKE_APP_SERVER_ADMIN_SHARD_CHECK_H
#define DATACAKE_APP_SERVER_ADMIN_SHARD_CHECK_H

#include "server/http/request.h"

#define SHARD_CHECK_DEFAULT_S 60u

httpd_next_t shard_check_start(request_t *request);
httpd_next_t shard_check_get(request_t *request);
void shard_check_end(request_t *request);

/* Returns this node's results, or NULL if the process is out of memory. If the body of the call is {"db", "seconds"},
 * the node first starts a check. */
json_t *shard_check_serve(http_t *http, const json_t *body);

#endif
