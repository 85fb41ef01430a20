/* http/backup.h serves GET /backup, which responds with a backup of this node as a tar archive. */
#ifndef DATACAKE_APP_HTTP_BACKUP_H
#define DATACAKE_APP_HTTP_BACKUP_H

#include "server/http/request.h"

/* These functions are the finish and end handlers of the route. */
httpd_next_t backup_send(request_t *request);
void backup_end(request_t *request);

#endif
