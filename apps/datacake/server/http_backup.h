/* PLACEHOLDER */
#ifndef DATACAKE_APP_HTTP_BACKUP_H
#define DATACAKE_APP_HTTP_BACKUP_H

#include "server/http_request.h"

httpd_next_t backup_send(request_t *request);
void backup_end(request_t *request);

#endif
