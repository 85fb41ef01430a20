/* admin/cluster.h declares the routes that run an operation of the cluster. */
#ifndef DATACAKE_APP_SERVER_ADMIN_CLUSTER_H
#define DATACAKE_APP_SERVER_ADMIN_CLUSTER_H

#include "server/http/request.h"

httpd_next_t cluster_forget(request_t *request);
httpd_next_t cluster_replicas(request_t *request);
httpd_next_t cluster_recover(request_t *request);
httpd_next_t cluster_create_keyspace(request_t *request);
httpd_next_t cluster_alter_keyspace(request_t *request);
httpd_next_t cluster_delete_keyspace(request_t *request);
httpd_next_t cluster_verify_registers(request_t *request);
void cluster_end_operation(request_t *request);

#endif
