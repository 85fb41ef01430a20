/* admin/load.h serves POST /cluster/load and POST /cluster/copy, which fill sharded keyspaces, and
 * POST /cluster/load/databases, which changes the load fences of sharded databases. */
#ifndef DATACAKE_APP_SERVER_ADMIN_LOAD_H
#define DATACAKE_APP_SERVER_ADMIN_LOAD_H

#include <datacake/backup.h>

#include "server/http/request.h"

/* These functions are the finish and end handlers of the routes. */
httpd_next_t load_chunk(request_t *request);
httpd_next_t load_databases(request_t *request);
httpd_next_t load_copy(request_t *request);
void load_end(request_t *request);

#endif
