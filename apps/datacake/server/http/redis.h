/* http/redis.h: the route that runs Redis commands with the rights of the HTTP user. */
#ifndef DATACAKE_APP_HTTP_REDIS_H
#define DATACAKE_APP_HTTP_REDIS_H

#include "server/http/request.h"

httpd_next_t redis_run_commands(request_t *request);

#endif
