/* groups.h serves /groups, which lists the Raft groups and runs operations on them. */
#ifndef DATACAKE_APP_SERVER_ADMIN_GROUPS_H
#define DATACAKE_APP_SERVER_ADMIN_GROUPS_H

#include "server/http/request.h"

void groups_begin_list(request_t *request);
httpd_next_t groups_list(request_t *request);
void groups_end_list(request_t *request);
httpd_next_t groups_transfer(request_t *request);
httpd_next_t groups_drain(request_t *request);
httpd_next_t groups_backup(request_t *request);
httpd_next_t groups_rescue(request_t *request);
httpd_next_t groups_delete(request_t *request);
httpd_next_t groups_keep(request_t *request);
httpd_next_t groups_snapshot(request_t *request);
void groups_end_operation(request_t *request);

#endif
