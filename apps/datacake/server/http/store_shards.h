/* http/store_shards.h describes the sharded keyspaces of the store, for /cluster/shards and /kv. */
#ifndef DATACAKE_APP_HTTP_STORE_SHARDS_H
#define DATACAKE_APP_HTTP_STORE_SHARDS_H

#include "server/http/request.h"

#include <datacake/shards.h>

/* Returns true if the request now waits for a survey of the nodes. The route then runs again, and finds a cake_shards_t
 * in request->own, or an error in request->answer. Without sharded keyspaces, request->own stays NULL. */
bool store_shards_await(request_t *request);
void store_shards_end(request_t *request);

/* Returns NULL if memory is short. shards may be NULL. */
json_t *store_shards_describe(const cake_shards_t *shards);

#endif
