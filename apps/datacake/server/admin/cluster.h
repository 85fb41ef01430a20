/* admin/cluster.h declares the routes below /cluster/, which run cake_cluster_operate. */
#ifndef DATACAKE_APP_SERVER_ADMIN_CLUSTER_H
#define DATACAKE_APP_SERVER_ADMIN_CLUSTER_H

#include "server/http/request.h"

httpd_next_t cluster_forget(request_t *request);
httpd_next_t cluster_replicas(request_t *request);
httpd_next_t cluster_recover(request_t *request);
httpd_next_t cluster_create_keyspace(request_t *request);
void cluster_end_operation(request_t *request);

#endif
