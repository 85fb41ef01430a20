/* settings_service.h changes settings for the programs of the cluster and for this node's Redis clients. Both send the
 * request that src/cluster/settings_request.h describes. */
#ifndef DATACAKE_APP_SERVER_ADMIN_SETTINGS_SERVICE_H
#define DATACAKE_APP_SERVER_ADMIN_SETTINGS_SERVICE_H

#include "server/http/http.h"

/* Returns the result of cake_node_add_service. */
int settings_service_start(http_t *http);
/* Waits for the calls in progress. Call this function between http_quiesce and http_stop. http may be NULL. */
void settings_service_stop(http_t *http);

#endif
