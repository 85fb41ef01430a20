#include "server/http_redis.h"

httpd_next_t redis_run_commands(request_t *request)
{
    return request_error(request, CAKE_EUNAVAILABLE, "PLACEHOLDER");
}

void redis_end_commands(request_t *request)
{
    (void)request;
}
