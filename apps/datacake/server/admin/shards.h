/* admin/shards.h serves /cluster/shards, which describes the shards, and pauses or resumes the moves. */
#ifndef DATACAKE_APP_SERVER_ADMIN_SHARDS_H
#define DATACAKE_APP_SERVER_ADMIN_SHARDS_H

#include "server/http/request.h"

httpd_next_t shards_get(request_t *request);
httpd_next_t shards_pause(request_t *request);
httpd_next_t shards_resume(request_t *request);

/* Describes the sharded databases. Returns NULL if memory is short or the node is stopping. */
json_t *shards_describe(const http_options_t *options);

#endif
