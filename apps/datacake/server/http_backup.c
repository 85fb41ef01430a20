#include "server/http_backup.h"

httpd_next_t backup_send(request_t *request)
{
    return request_error(request, CAKE_EUNAVAILABLE, "PLACEHOLDER");
}

void backup_end(request_t *request)
{
    (void)request;
}
