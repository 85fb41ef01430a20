/* http/shard_map.h serves /shards/{keyspace} and /shards/{keyspace}/{key}, which say where shards are. */
#ifndef DATACAKE_APP_HTTP_SHARD_MAP_H
#define DATACAKE_APP_HTTP_SHARD_MAP_H

#include "server/http/request.h"

httpd_next_t shard_map_get(request_t *request);

#endif
